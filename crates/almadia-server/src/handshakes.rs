//! Runs a limited number of concurrent handshakes for one listening socket.
//!
//! At the limit, the oldest handshake is aborted, so that stalled connections cannot lock out others. The caller
//! supplies the handshake future.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout_at};

/// Age at which a handshake counts as stalled, and may be aborted even during a burst.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// Maximum duration of a burst. Beyond it, the load is a flood, until the limit has not been reached for as long.
const BURST_MAX: Duration = Duration::from_secs(10);

/// The handshakes in progress. Dropping this aborts them.
pub(crate) struct PendingHandshakes {
    count_max: usize,
    tasks: JoinSet<()>,
    oldest_first: VecDeque<PendingHandshake>,
    /// When the current burst or flood first reached the limit, and when it last did.
    full: Option<(Instant, Instant)>,
}

pub(crate) struct PendingHandshake {
    task: AbortHandle,
    begun_at: Instant,
    pub(crate) from: Option<SocketAddr>,
}

impl PendingHandshakes {
    /// Creates an empty set that runs up to `count_max` handshakes concurrently.
    pub(crate) fn new(count_max: usize) -> Self {
        Self {
            count_max,
            tasks: JoinSet::new(),
            oldest_first: VecDeque::new(),
            full: None,
        }
    }

    /// Starts a handshake, aborting the oldest one if the limit is reached.
    pub(crate) fn begin(&mut self, handshake: impl Future<Output = ()> + Send + 'static) {
        self.begin_from(None, handshake);
    }

    /// Like [`PendingHandshakes::begin`], but returns the aborted handshake.
    pub(crate) fn begin_from(
        &mut self,
        from: Option<SocketAddr>,
        handshake: impl Future<Output = ()> + Send + 'static,
    ) -> Option<PendingHandshake> {
        let oldest = if self.is_full() {
            self.oldest_first.pop_front()
        } else {
            None
        };
        self.oldest_first.push_back(PendingHandshake {
            task: self.tasks.spawn(handshake),
            begun_at: Instant::now(),
            from,
        });
        oldest.inspect(|oldest| oldest.task.abort())
    }

    /// Waits for a free slot during a burst, such as all clients reconnecting, so that only stalled handshakes are
    /// aborted. It does not wait during a flood, which would fill the kernel's backlog and lock out other clients.
    pub(crate) async fn wait_during_burst(&mut self) {
        while self.is_full() {
            let now = Instant::now();
            let ongoing = self.full.filter(|(_, last)| now - *last < BURST_MAX);
            let first = ongoing.map_or(now, |(first, _)| first);
            self.full = Some((first, now));
            let deadline = (self.oldest_first[0].begun_at + STALLED_AFTER).min(first + BURST_MAX);
            if deadline <= now || timeout_at(deadline, self.tasks.join_next()).await.is_err() {
                return;
            }
        }
    }

    fn is_full(&mut self) -> bool {
        while self.tasks.try_join_next().is_some() {}
        if self.oldest_first.len() >= self.count_max {
            self.oldest_first.retain(|pending| !pending.task.is_finished());
        }
        self.oldest_first.len() >= self.count_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNT_MAX: usize = 8;

    #[tokio::test]
    async fn only_oldest_handshake_is_aborted_at_limit() {
        let mut handshakes = PendingHandshakes::new(COUNT_MAX);
        let mut gone = Vec::new();
        for _ in 0..COUNT_MAX {
            let (held, dropped) = tokio::sync::oneshot::channel::<()>();
            gone.push(dropped);
            handshakes.begin(async move {
                let _held = held;
                std::future::pending::<()>().await;
            });
        }
        assert_eq!(handshakes.tasks.len(), COUNT_MAX);
        handshakes.begin(std::future::pending());
        assert!(gone.remove(0).await.is_err(), "the first was dropped");
        assert!(gone.iter_mut().all(|held| held.try_recv().is_err_and(is_held)));
        assert_eq!(handshakes.oldest_first.len(), COUNT_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn burst_waits_but_flood_is_aborted() {
        for (took, is_flood) in [(STALLED_AFTER / 100, false), (BURST_MAX, true)] {
            let (mut handshakes, start) = (PendingHandshakes::new(COUNT_MAX), Instant::now());
            for number in 0..100 * COUNT_MAX {
                handshakes.wait_during_burst().await;
                let aborted = handshakes.begin_from(None, tokio::time::sleep(took));
                assert_eq!(aborted.is_some(), is_flood && number >= COUNT_MAX);
            }
            assert!(start.elapsed() <= BURST_MAX);
        }
    }

    fn is_held(error: tokio::sync::oneshot::error::TryRecvError) -> bool {
        error == tokio::sync::oneshot::error::TryRecvError::Empty
    }

    #[tokio::test]
    async fn finished_handshakes_free_their_slots() {
        let mut handshakes = PendingHandshakes::new(COUNT_MAX);
        let (held, mut dropped) = tokio::sync::oneshot::channel::<()>();
        handshakes.begin(async move {
            let _held = held;
            std::future::pending::<()>().await;
        });
        for _ in 0..3 * COUNT_MAX {
            let (over, is_over) = tokio::sync::oneshot::channel::<()>();
            handshakes.begin(async move { drop(over) });
            let _ = is_over.await;
            tokio::task::yield_now().await;
        }
        assert!(dropped.try_recv().is_err_and(is_held));
    }
}
