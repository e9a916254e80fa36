//! Runs a limited number of concurrent handshakes for one listening socket.
//!
//! At the limit, the oldest handshake is aborted, so that stalled connections cannot lock out others. The caller
//! supplies the handshake future.

use std::collections::VecDeque;
use tokio::task::{AbortHandle, JoinSet};

/// The handshakes in progress. Dropping this aborts them.
pub(crate) struct PendingHandshakes {
    count_max: usize,
    tasks: JoinSet<()>,
    oldest_first: VecDeque<AbortHandle>,
}

impl PendingHandshakes {
    /// Creates an empty set that runs up to `count_max` handshakes concurrently.
    pub(crate) fn new(count_max: usize) -> Self {
        Self {
            count_max,
            tasks: JoinSet::new(),
            oldest_first: VecDeque::new(),
        }
    }

    /// Starts a handshake, aborting the oldest one if the limit is reached.
    pub(crate) fn begin(&mut self, handshake: impl Future<Output = ()> + Send + 'static) {
        while self.tasks.try_join_next().is_some() {}
        if self.oldest_first.len() >= self.count_max {
            self.oldest_first.retain(|handle| !handle.is_finished());
        }
        if self.oldest_first.len() >= self.count_max
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            oldest.abort();
        }
        self.oldest_first.push_back(self.tasks.spawn(handshake));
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
