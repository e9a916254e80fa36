//! Rate-limits repeated log messages.

use std::borrow::Borrow;
use std::time::Duration;
use tokio::time::Instant;

/// Minimum interval between identical messages.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// Tracks recently logged messages. A new message is never suppressed.
#[derive(Debug)]
#[non_exhaustive]
pub struct LogThrottle<M> {
    logged: Vec<(M, Instant)>,
    remembered_max: usize,
}

impl<M> LogThrottle<M> {
    /// Creates a throttle that resets beyond `remembered_max` messages. With 1, every change of message is logged.
    pub fn new(remembered_max: usize) -> Self {
        Self {
            logged: Vec::new(),
            remembered_max,
        }
    }

    /// Returns whether the message should be logged now, and if so records it as logged.
    pub fn is_due<Q>(&mut self, message: &Q, now: Instant) -> bool
    where
        Q: PartialEq + ToOwned<Owned = M> + ?Sized,
        M: Borrow<Q>,
    {
        match self
            .logged
            .iter_mut()
            .find(|(logged, _)| logged.borrow() == message)
        {
            Some((_, logged_at)) if now - *logged_at < REPEAT_INTERVAL => return false,
            Some((_, logged_at)) => *logged_at = now,
            None => {
                if self.logged.len() >= self.remembered_max {
                    self.logged.clear();
                }
                self.logged.push((message.to_owned(), now));
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suppresses_repeats_with_bounded_memory() {
        let (mut throttle, start) = (LogThrottle::<String>::new(8), Instant::now());
        let due = ["a", "a", "b", "a"].map(|message| throttle.is_due(message, start));
        assert_eq!(due, [true, false, true, false]);
        let later = start + REPEAT_INTERVAL;
        assert!(throttle.is_due("a", later) && !throttle.is_due("a", later));
        for number in 0..100 {
            assert!(throttle.is_due(number.to_string().as_str(), later));
            assert!(throttle.logged.len() <= 8);
        }
    }

    #[test]
    fn capacity_of_one_logs_every_change() {
        let (mut throttle, now) = (LogThrottle::<u8>::new(1), Instant::now());
        assert_eq!(
            [1, 1, 2, 1].map(|message| throttle.is_due(&message, now)),
            [true, false, true, true]
        );
    }
}
