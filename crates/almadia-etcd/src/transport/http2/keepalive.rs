//! Pings a silent client, and closes its connection if it stays silent.

use crate::transport::activity::{Activity, CloseReason};
use h2::{Ping, PingPong};
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

/// Number of checks for received bytes per interval, which spares each read a look at the clock.
const CHECKS_PER_INTERVAL: u32 = 4;

pub(super) async fn run(
    mut pings: PingPong,
    activity: &Activity,
    interval: Duration,
    timeout: Duration,
) -> Infallible {
    'open: loop {
        wait_for_silence(activity, interval).await;
        let mut pong = pin!(pings.ping(Ping::opaque()));
        loop {
            let read = activity.seen().read;
            match tokio::time::timeout(timeout, &mut pong).await {
                Ok(Ok(_)) => break,
                Ok(Err(_)) => break 'open,
                // As in grpc-go, any frame shows that the client is alive. Its response may be queued after them.
                Err(_) if activity.seen().read != read => {}
                Err(_) => {
                    activity.end(CloseReason::PingTimeout);
                    break 'open;
                }
            }
        }
    }
    std::future::pending().await
}

async fn wait_for_silence(activity: &Activity, interval: Duration) {
    let mut silent_count = 0;
    while silent_count < CHECKS_PER_INTERVAL {
        let read = activity.seen().read;
        tokio::time::sleep(interval / CHECKS_PER_INTERVAL).await;
        silent_count = if activity.seen().read == read {
            silent_count + 1
        } else {
            0
        };
    }
}
