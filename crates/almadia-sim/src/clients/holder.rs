//! Repeatedly grants a lease, attaches a key and keeps the lease alive.
//!
//! Half of these clients stay on one machine; the others fail over when a request fails.

use super::SharedClientState;
use crate::history::{
    LeaseGrantRequest, LeaseKeepAliveRequest, Outcome, PutRequest, Refusal, Request, Response,
};
use crate::rng::SeededRng;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

/// Client ID of the first lease holder.
const FIRST: u64 = 100;

/// Minimum and maximum renewal interval, less than a third of the shortest TTL.
const RENEWAL_MS: (u64, u64) = (150, 500);

/// Grants and renews leases until the run ends.
pub(super) async fn hold_on(common: SharedClientState, number: u64, mut rng: SeededRng) {
    let stays = number.is_multiple_of(2);
    let mut machine = (number / 2) as usize % common.machines;
    while !common.stops() {
        let id = common.ids.fetch_add(1, Ordering::Relaxed) as i64;
        let ttl = rng.between(2, 3) as i64;
        let put = PutRequest {
            key: format!("lease-{number}").into(),
            value: format!("held-{id}").into(),
            lease: id,
            ..PutRequest::default()
        };
        let mut next: Vec<Request> = vec![put.into(), LeaseGrantRequest { id, ttl }.into()];
        while !common.stops() {
            let request = next.pop().unwrap_or(LeaseKeepAliveRequest { id }.into());
            let outcome = common.call(FIRST + number, machine, request).await;
            match outcome {
                Outcome::Done(answer) if is_gone(&answer.response) => break,
                Outcome::Refused(Refusal::LeaseNotFound) => break,
                Outcome::Done(_) => {}
                _ if stays => {}
                _ => machine = rng.below(common.machines as u64) as usize,
            }
            let pause_ms = rng.between(RENEWAL_MS.0, RENEWAL_MS.1);
            sleep(Duration::from_millis(pause_ms)).await;
        }
    }
}

/// Returns whether a keep-alive response reports that the lease has expired.
pub(super) fn is_gone(response: &Response) -> bool {
    matches!(response, Response::LeaseKeepAlive(renewed) if renewed.ttl <= 0)
}
