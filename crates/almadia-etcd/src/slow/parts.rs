//! Breaks a request's duration down into phases.
//!
//! The caller supplies all timestamps.

use super::request_trace::LocalDurations;
use super::write_stages::stage_times;
use almadia_member::Stages;
use std::time::Duration;
use tokio::time::Instant;

/// The breakdown of a request's duration. The phases sum to the total.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Parts {
    /// Waiting locally: in the proposal queue, for the member to catch up after startup, or for response memory.
    pub queue: Duration,
    /// Waiting for the entry to be synced to this member's disk.
    pub disk: Duration,
    /// Waiting for a quorum to replicate the entry or confirm the leader, or for the leader's response.
    pub quorum: Duration,
    /// Waiting for the entry to be applied.
    pub apply: Duration,
    /// Reading the data.
    pub read: Duration,
    /// Hashing a password, including the wait for a CPU.
    pub password: Duration,
    /// Changing the membership or the leader.
    pub change: Duration,
    /// Receiving the request, encoding the response, and waiting for the client to read a large response.
    pub send: Duration,
}

/// The name of a request phase in logs and metrics.
pub type Part = &'static str;

/// All phases, in chronological order.
pub const PARTS: [Part; 8] = [
    "queue", "disk", "quorum", "apply", "read", "password", "change", "send",
];

impl Parts {
    /// Returns the breakdown for a write that has a log entry.
    pub(super) fn of_write(begun: Instant, stages: &Stages, ended: Instant) -> Self {
        let [queue, forward, disk, replication, apply, send] = stage_times(begun, stages, ended);
        Self {
            queue,
            disk,
            quorum: forward + replication,
            apply,
            send,
            ..Self::default()
        }
    }

    /// Returns the breakdown for a read; `answered` is when its response was ready.
    pub(super) fn of_read(
        begun: Instant,
        confirmed: (Instant, Instant),
        answered: Instant,
        ended: Instant,
    ) -> Self {
        Self {
            queue: confirmed.0.saturating_duration_since(begun),
            quorum: confirmed.1.saturating_duration_since(confirmed.0),
            read: answered.saturating_duration_since(confirmed.1),
            send: ended.saturating_duration_since(answered),
            ..Self::default()
        }
    }

    /// Returns the breakdown without a log entry or read barrier: quorum time if the request failed, else read time.
    pub(super) fn of_other(begun: Instant, answered: Instant, ended: Instant, failed: bool) -> Self {
        let until_answered = answered.saturating_duration_since(begun);
        let send = ended.saturating_duration_since(answered);
        if failed {
            Self {
                quorum: until_answered,
                send,
                ..Self::default()
            }
        } else {
            Self {
                read: until_answered,
                send,
                ..Self::default()
            }
        }
    }

    /// Reassigns separately measured durations to their own phases. The timestamps alone would attribute them to the
    /// queue, read or quorum phase.
    pub(super) fn but_for(mut self, spent: LocalDurations) -> Self {
        // The request arrives before anything else happens.
        self.send += take(
            spent.receiving,
            [&mut self.queue, &mut self.read, &mut self.quorum],
        );
        let [password, change, leader, queued] = [spent.password, spent.change, spent.leader, spent.queued]
            .map(|time| take(time, [&mut self.read, &mut self.queue, &mut self.quorum]));
        self.password += password;
        self.change += change;
        self.quorum += leader;
        self.queue += queued;
        self
    }

    /// Returns the name and duration of each phase, in order.
    pub fn each(&self) -> [(Part, Duration); PARTS.len()] {
        let times = [
            self.queue,
            self.disk,
            self.quorum,
            self.apply,
            self.read,
            self.password,
            self.change,
            self.send,
        ];
        std::array::from_fn(|at| (PARTS[at], times[at]))
    }

    /// Returns the name of the longest phase.
    pub fn longest(&self) -> Part {
        let longest = self.each().into_iter().max_by_key(|(_, time)| *time);
        longest.map_or(PARTS[0], |(part, _)| part)
    }
}

/// Subtracts up to `time` from `parts` in order, and returns the total subtracted.
fn take(time: Duration, parts: [&mut Duration; 3]) -> Duration {
    let mut left = time;
    for part in parts {
        let taken = left.min(*part);
        *part -= taken;
        left -= taken;
    }
    time - left
}

/// Returns a human-readable cause for a slow request whose longest phase is `part`.
pub fn in_words(part: Part) -> &'static str {
    match part {
        "queue" => "the member had no leader, was still catching up, or was busy with other requests",
        "disk" => "this member's disk was slow to sync the WAL",
        "quorum" => "the leader or a majority of members was slow to respond",
        "apply" => {
            "a large request, this one or an earlier one, was slow to apply, or the member lacked CPU time"
        }
        "read" => "the read covered many keys or large values",
        "password" => "password hashing was slow (high --bcrypt-cost or many concurrent logins)",
        "change" => "a membership change or leader transfer was in progress",
        _ => "the request or response was large, or the client was slow",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[track_caller]
    fn check(stages: [Option<u64>; 5], ended: u64, expected: [u64; 6]) {
        let [queue, disk, quorum, apply, read, send] = expected;
        let expected = [queue, disk, quorum, apply, read, 0, 0, send];
        let begun = Instant::now();
        let at = |moment: Option<u64>| moment.map(|after| begun + ms(after));
        let stages = Stages {
            entered: at(stages[0]),
            received: at(stages[1]),
            persisted: at(stages[2]),
            committed: at(stages[3]),
            applied: at(stages[4]),
        };
        let parts = Parts::of_write(begun, &stages, begun + ms(ended));
        assert_eq!(parts.each().map(|(_, time)| time), expected.map(ms));
        let total: Duration = parts.each().iter().map(|(_, time)| *time).sum();
        assert_eq!(total, ms(ended), "nothing is lost");
    }

    #[test]
    fn write_duration_is_split_by_stage() {
        check(
            [Some(5), Some(5), Some(25), Some(125), Some(126)],
            130,
            [5, 20, 100, 1, 0, 4],
        );
        // The majority was quicker than this member's own disk.
        check(
            [Some(5), Some(5), Some(300), Some(25), Some(26)],
            30,
            [5, 20, 0, 1, 0, 4],
        );
        // On a follower: the leader was silent for 400 ms before it sent the entry.
        check(
            [Some(5), Some(405), Some(410), Some(430), Some(431)],
            432,
            [5, 5, 420, 1, 0, 1],
        );
        // A stage without a timestamp is attributed to the next one.
        check(
            [None, None, None, Some(100), Some(101)],
            102,
            [0, 0, 100, 1, 0, 1],
        );
        check([None, None, None, None, None], 50, [0, 0, 50, 0, 0, 0]);
        // A long apply backlog has evicted the earlier timestamps.
        check([None, None, None, None, Some(6000)], 6001, [0, 0, 0, 6000, 0, 1]);
        // The request's batch started before the request arrived.
        check(
            [Some(0), Some(0), Some(0), Some(2), Some(400)],
            401,
            [0, 0, 2, 398, 0, 1],
        );
    }

    #[test]
    fn read_duration_is_split_by_stage() {
        let begun = Instant::now();
        let at = |after| begun + ms(after);
        let parts = Parts::of_read(begun, (at(1), at(51)), at(52), at(60));
        assert_eq!(
            parts.each().map(|(_, time)| time),
            [1, 0, 50, 0, 1, 0, 0, 8].map(ms)
        );
        assert_eq!(parts.longest(), "quorum");
        let failed = Parts::of_other(begun, at(7000), at(7000), true);
        assert_eq!((failed.quorum, failed.longest()), (ms(7000), "quorum"));
        assert_eq!(Parts::of_other(begun, at(9), at(10), false).longest(), "read");
    }

    /// Hashing and membership changes are not counted as disk, quorum or read time, and the phases sum to the total.
    #[test]
    fn hashing_and_membership_changes_are_attributed_separately() {
        let begun = Instant::now();
        let at = |after| begun + ms(after);
        let spent = |password, change, leader| LocalDurations {
            password: ms(password),
            change: ms(change),
            leader: ms(leader),
            ..LocalDurations::default()
        };
        let times = |parts: Parts| parts.each().map(|(_, time)| time);
        // A login: confirmed, then hashed.
        let login = Parts::of_read(begun, (at(1), at(3)), at(203), at(204)).but_for(spent(198, 0, 0));
        assert_eq!(times(login), [1, 0, 2, 0, 2, 198, 0, 1].map(ms));
        assert_eq!(login.longest(), "password");
        // A new user: hashed, then proposed.
        let stages = Stages {
            entered: Some(at(151)),
            received: Some(at(151)),
            persisted: Some(at(153)),
            committed: Some(at(155)),
            applied: Some(at(155)),
        };
        let user = Parts::of_write(begun, &stages, at(156)).but_for(spent(150, 0, 0));
        assert_eq!(times(user), [1, 2, 2, 0, 0, 150, 0, 1].map(ms));
        // A membership change, both successful and rejected.
        for failed in [false, true] {
            let change = Parts::of_other(begun, at(500), at(501), failed).but_for(spent(0, 500, 0));
            assert_eq!(times(change), [0, 0, 0, 0, 0, 0, 500, 1].map(ms));
        }
        let left = Parts::of_other(begun, at(300), at(300), false).but_for(spent(0, 0, 299));
        assert_eq!(times(left), [0, 0, 299, 0, 1, 0, 0, 0].map(ms));
        // The parts never exceed the total duration.
        let more = Parts::of_other(begun, at(5), at(5), false).but_for(spent(9, 9, 9));
        assert_eq!(times(more), [0, 0, 0, 0, 0, 5, 0, 0].map(ms));
    }

    #[test]
    fn queue_time_is_not_counted_as_read_time() {
        let begun = Instant::now();
        let at = |after| begun + ms(after);
        let spent = LocalDurations {
            receiving: ms(100),
            queued: ms(400),
            ..LocalDurations::default()
        };
        let times = |parts: Parts| parts.but_for(spent).each().map(|(_, time)| time);
        let serializable = Parts::of_other(begun, at(507), at(507), false);
        assert_eq!(times(serializable), [400, 0, 0, 0, 7, 0, 0, 100].map(ms));
        let linearizable = Parts::of_read(begun, (at(100), at(103)), at(510), at(510));
        assert_eq!(times(linearizable), [400, 0, 3, 0, 7, 0, 0, 100].map(ms));
    }

    #[test]
    fn every_phase_has_distinct_description() {
        let words: std::collections::BTreeSet<_> = PARTS.into_iter().map(in_words).collect();
        assert_eq!(words.len(), PARTS.len());
    }
}
