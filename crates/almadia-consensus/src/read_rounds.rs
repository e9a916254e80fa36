//! Chooses the voters that confirm a read: only enough for a majority, fastest first.

use crate::liveness;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Time to wait for the initially queried voters before querying the rest.
const FAN_OUT_DELAY: Duration = Duration::from_millis(5);

/// Interval, in rounds, at which all voters are queried to find the fastest ones.
const FAN_OUT_EVERY: u64 = 64;

/// Maximum number of rounds in flight. It leaves room on each link for pending requests of completed rounds.
const ROUNDS_MAX: usize = crate::network::PIPE_FRAMES_MAX / 2;

/// The next event in a round.
enum RoundEvent {
    /// This voter is still in the leader's term.
    Confirmed(u64),
    /// A voter has another term or cannot be reached, or [`FAN_OUT_DELAY`] has passed.
    FanOut,
    /// No request is in flight any more.
    Exhausted,
}

/// Chooses the voters that each round queries.
#[derive(Debug)]
pub(crate) struct ReadRounds {
    in_flight: Semaphore,
    count: AtomicU64,
    /// Voters in order of preference, starting with those that most recently completed a majority.
    fastest: Mutex<Vec<u64>>,
}

impl Default for ReadRounds {
    fn default() -> Self {
        Self {
            in_flight: Semaphore::new(ROUNDS_MAX),
            count: AtomicU64::new(0),
            fastest: Mutex::default(),
        }
    }
}

impl ReadRounds {
    /// Queries voters until `in_term` is a majority. Returns false if all have responded without forming one.
    pub(crate) async fn confirm<F: Future<Output = bool>>(
        &self,
        voters: &[BTreeSet<u64>],
        mut in_term: BTreeSet<u64>,
        has_term: impl Fn(u64) -> F,
    ) -> bool {
        if is_majority(voters, &in_term) {
            return true;
        }
        let _permit = self.in_flight.acquire().await;
        let mut remaining = self.fastest_first(voters, &in_term).into_iter();
        let request = |voter| {
            let response = has_term(voter);
            async move {
                match response.await {
                    true => RoundEvent::Confirmed(voter),
                    false => RoundEvent::FanOut,
                }
            }
        };
        let mut responses = FuturesUnordered::new();
        let fans_out = self
            .count
            .fetch_add(1, Ordering::Relaxed)
            .is_multiple_of(FAN_OUT_EVERY);
        let mut expected = in_term.clone();
        while (fans_out || !is_majority(voters, &expected))
            && let Some(voter) = remaining.next()
        {
            expected.insert(voter);
            responses.push(request(voter));
        }
        let mut fan_out_timer = pin!(tokio::time::sleep(FAN_OUT_DELAY));
        let mut confirmed_by = Vec::new();
        while !is_majority(voters, &in_term) {
            let event = tokio::select! {
                biased;
                event = responses.next() => event.unwrap_or(RoundEvent::Exhausted),
                () = &mut fan_out_timer, if remaining.len() > 0 => RoundEvent::FanOut,
            };
            match event {
                RoundEvent::Confirmed(voter) => {
                    in_term.insert(voter);
                    confirmed_by.push(voter);
                }
                RoundEvent::FanOut => responses.extend(remaining.by_ref().map(request)),
                RoundEvent::Exhausted => return false,
            }
        }
        let mut fastest = self.fastest();
        let is_voter = |id: &u64| voters.iter().any(|set| set.contains(id));
        fastest.retain(|voter| is_voter(voter) && !confirmed_by.contains(voter));
        fastest.splice(..0, confirmed_by);
        true
    }

    fn fastest_first(&self, voters: &[BTreeSet<u64>], except: &BTreeSet<u64>) -> Vec<u64> {
        let fastest = self.fastest();
        let mut others: Vec<u64> = voters
            .iter()
            .flat_map(|set| set.difference(except))
            .copied()
            .collect();
        let rank = |voter| fastest.iter().position(|id| *id == voter).unwrap_or(usize::MAX);
        others.sort_unstable_by_key(|voter| (rank(*voter), *voter));
        others.dedup();
        others
    }

    fn fastest(&self) -> MutexGuard<'_, Vec<u64>> {
        self.fastest.lock().expect("no panic while it is locked")
    }
}

fn is_majority(voters: &[BTreeSet<u64>], members: &BTreeSet<u64>) -> bool {
    liveness::is_majority(voters, |id| members.contains(&id))
}

#[cfg(test)]
mod tests;
