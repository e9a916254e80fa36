//! Writes through one machine, and immediately depends on that write through another.
//!
//! The second machine may be a leader that has not committed the write yet.

use super::SharedClientState;
use crate::history::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest, Request, range_of,
};
use crate::rng::SeededRng;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

const CLIENT: u64 = 400;

/// The machines of the smallest cluster whose followers commit.
const MACHINES: u64 = 3;

const PAUSE_MS_MAX: u64 = 400;

/// Sends pairs of requests until the run ends.
pub(super) async fn hop_on(common: SharedClientState, mut rng: SeededRng) {
    while !common.stops() {
        let id = common.ids.fetch_add(1, Ordering::Relaxed) as i64;
        let put = PutRequest {
            key: "hop".into(),
            value: format!("hop-{id}").into(),
            ..PutRequest::default()
        };
        let renewal = Request::from(LeaseKeepAliveRequest { id });
        let pairs: [[Request; 2]; 3] = [
            [LeaseGrantRequest { id, ttl: 5 }.into(), renewal.clone()],
            [put.into(), range_of("hop", "").into()],
            [LeaseRevokeRequest { id }.into(), renewal],
        ];
        for pair in pairs {
            for request in pair {
                common.call(CLIENT, rng.below(MACHINES) as usize, request).await;
            }
            sleep(Duration::from_millis(rng.between(1, PAUSE_MS_MAX))).await;
        }
    }
}
