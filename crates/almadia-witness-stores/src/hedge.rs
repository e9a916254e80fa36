//! Sends a read to further endpoints while the earlier ones have not responded.
//!
//! No request is abandoned for the next, so a frozen endpoint costs little and a distant one still works.

use almadia_client::error_class::is_refusal;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::time::Duration;
use tonic::Status;

/// Time after which the next endpoint is asked too.
const HEDGE_DELAY: Duration = Duration::from_millis(150);

/// Asks `count` endpoints, beginning at `first`. Returns the first response with its endpoint, or else the first error.
pub(crate) async fn first_response<T, F: Future<Output = Result<T, Status>>>(
    first: usize,
    count: usize,
    ask: impl Fn(usize) -> F,
) -> Result<(usize, T), Status> {
    let mut requests = FuturesUnordered::new();
    for (turn, endpoint) in (0..).zip((first..count).chain(0..first)) {
        let request = ask(endpoint);
        requests.push(async move {
            tokio::time::sleep(HEDGE_DELAY * turn).await;
            Ok((endpoint, request.await?))
        });
    }
    let mut first_error = None;
    while let Some(outcome) = requests.next().await {
        match outcome {
            Err(error) if !is_refusal(&error) => first_error = first_error.or(Some(error)),
            // Every endpoint would repeat a refusal.
            outcome => return outcome,
        }
    }
    Err(first_error.expect("a witness has an endpoint"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn frozen_and_failed_endpoints_are_skipped_and_slow_ones_awaited() {
        const FROZEN: Option<u64> = Some(60_000);
        for (latencies_ms, first, expected) in [
            ([Some(10), Some(10), Some(10)], 1, (1, 10)),
            ([Some(10), None, FROZEN], 1, (0, 310)),
            ([Some(900), FROZEN, None], 0, (0, 900)),
        ] {
            let ask = |endpoint: usize| async move {
                let latency_ms = latencies_ms[endpoint].ok_or(Status::unavailable("down"))?;
                sleep(Duration::from_millis(latency_ms)).await;
                Ok(())
            };
            let start = Instant::now();
            let (endpoint, ()) = first_response(first, 3, ask).await.unwrap();
            assert_eq!((endpoint, start.elapsed().as_millis()), expected);
        }
    }
}
