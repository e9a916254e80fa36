//! Decides how long a batch of writes, reads or renewals waits for the previous one.
//!
//! Most costs are per batch, so requests that arrive while one batch is in flight form the next. Batches grow with
//! concurrency, and a single client never waits. With high network or disk latency, this would add a full round to each
//! request, so slow batches are pipelined instead.

use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Time after which the next round may overlap a slow one. It grows with each round in flight, to spread rounds over a
/// long round trip.
const OVERLAP_AFTER: Duration = Duration::from_micros(500);

/// Maximum number of rounds in flight. At this limit, the next round waits for one of them.
const ROUNDS_MAX: usize = 16;

/// Runs rounds of requests to the leader one after another, or overlaps them while they are slow.
#[derive(Debug, Default)]
pub(crate) struct OverlappingRounds {
    overlap: BatchOverlap,
    slow_rounds: JoinSet<()>,
}

impl OverlappingRounds {
    /// Starts a round, and returns when the next one may start.
    pub(crate) async fn run(&mut self, round: impl Future<Output = ()> + Send + 'static) {
        let mut round = Box::pin(round);
        let limit = OVERLAP_AFTER * (1 + self.slow_rounds.len() as u32);
        if !self.overlap.wait(limit, &mut round).await {
            self.slow_rounds.spawn(round);
        }
        while self.slow_rounds.try_join_next().is_some() {}
        if self.slow_rounds.len() >= ROUNDS_MAX {
            self.slow_rounds.join_next().await;
        }
    }
}

/// Tracks whether the batches of one queue should overlap.
#[derive(Debug, Default)]
pub(crate) struct BatchOverlap {
    /// Whether the last batch exceeded its limit. A timer is set only then, as it costs a syscall and often a wake-up.
    is_slow: bool,
}

impl BatchOverlap {
    /// Waits for `done`, with a timeout of `limit` if the previous batch was slow. Returns false on timeout.
    pub(crate) async fn wait(&mut self, limit: Duration, done: impl Future) -> bool {
        let started_at = Instant::now();
        let is_done = if self.is_slow {
            tokio::time::timeout(limit, done).await.is_ok()
        } else {
            done.await;
            true
        };
        self.is_slow = started_at.elapsed() >= limit;
        is_done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn batches_overlap_only_after_a_slow_batch() {
        let (mut overlap, mut waits) = (BatchOverlap::default(), Vec::new());
        for ms in [1, 9, 9, 9, 1, 9] {
            let (started_at, batch) = (Instant::now(), tokio::time::sleep(Duration::from_millis(ms)));
            let is_done = overlap.wait(Duration::from_millis(2), batch).await;
            waits.push((started_at.elapsed().as_millis(), is_done));
        }
        assert_eq!(
            waits,
            [(1, true), (9, true), (2, false), (2, false), (1, true), (9, true)]
        );
    }
}
