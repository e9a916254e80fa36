//! Checks that every watch delivers every event exactly once and in order.
//!
//! An acknowledged write and each watcher report a fingerprint for a revision, and all reports must be equal. A watcher
//! that skips a revision reports it as empty, so other clients may write to other keys. Lease expiry has no
//! acknowledgement, so the final object count derived from the events must also match the store.

use std::collections::{BTreeMap, VecDeque};

use super::objects::stamp_of;
use crate::message::DetailedEvent;
use crate::workload::values::SplitMix64;

/// The number of revisions whose fingerprints are kept, in 32 MiB. A report for an earlier revision fails the check.
const REVISIONS_MAX: u64 = 1 << 23;
/// Maximum number of violations to describe. Further ones are only counted.
const EXAMPLES_MAX: usize = 10;
const UNREPORTED: u32 = 0;
const EMPTY: u32 = 1;

/// Identifies an event. `stamp` is `None` for a deletion.
pub fn fingerprint(key: &[u8], stamp: Option<u64>, previous_revision: u64) -> u32 {
    let (words, rest) = key.as_chunks();
    let words = words.iter().map(|word| u64::from_le_bytes(*word));
    let rest = rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
    let all = words.chain([rest, stamp.unwrap_or(u64::MAX), previous_revision]);
    all.fold(0, |hash, word| SplitMix64(hash ^ word).next()) as u32
}

/// The reasons why the check has failed.
#[derive(Debug, Default)]
pub struct Violations {
    pub count: u64,
    pub examples: Vec<String>,
}

impl Violations {
    fn add(&mut self, description: std::fmt::Arguments<'_>) {
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(description.to_string());
        }
    }
}

#[derive(Clone, Copy)]
struct WatcherState {
    /// The last revision that the watcher has received.
    revision: u64,
    /// The object count derived from the watcher's events, or `None` if it lost events to a compaction.
    objects_count: Option<u64>,
}

/// The state of the check for all watchers.
pub struct WatchCheck {
    /// The first fingerprint reported for each revision, starting at `first_revision`.
    fingerprints: VecDeque<u32>,
    first_revision: u64,
    acknowledged_revision: u64,
    watchers: Vec<WatcherState>,
    violations: Violations,
}

impl WatchCheck {
    /// Starts the check for watchers that have listed `objects_count` objects at `revision`.
    pub fn new(watchers_count: usize, revision: u64, objects_count: u64) -> Self {
        Self {
            fingerprints: VecDeque::new(),
            first_revision: revision.saturating_add(1),
            acknowledged_revision: revision,
            watchers: vec![
                WatcherState {
                    revision,
                    objects_count: Some(objects_count)
                };
                watchers_count
            ],
            violations: Violations::default(),
        }
    }

    /// The violations found so far.
    pub fn violations(&self) -> &Violations {
        &self.violations
    }

    /// The highest revision of an acknowledged write.
    pub fn acknowledged_revision(&self) -> u64 {
        self.acknowledged_revision
    }

    /// The revision from which a watcher resumes.
    pub fn next_revision(&self, watcher: usize) -> u64 {
        self.watchers[watcher].revision.saturating_add(1)
    }

    /// The number of acknowledged revisions that a watcher has yet to receive.
    pub fn backlog(&self, watcher: usize) -> u64 {
        self.acknowledged_revision
            .saturating_sub(self.watchers[watcher].revision)
    }

    /// The backlog of the slowest watcher.
    pub fn backlog_max(&self) -> u64 {
        (0..self.watchers.len())
            .map(|watcher| self.backlog(watcher))
            .max()
            .unwrap_or(0)
    }

    /// Records a write that every watcher must receive.
    pub fn acknowledge(&mut self, revision: u64, fingerprint: u32) {
        self.acknowledged_revision = self.acknowledged_revision.max(revision);
        self.report(revision, Some(fingerprint));
    }

    /// Checks the events of one watch response, which never splits a revision.
    pub fn receive<'a>(&mut self, watcher: usize, changes: impl Iterator<Item = DetailedEvent<'a>>) {
        let mut changes = changes.peekable();
        while let Some(revision) = changes.peek().map(|change| change.pair.mod_revision) {
            let (mut sum, mut growth) = (0_u32, 0);
            while let Some(change) = changes.next_if(|change| change.pair.mod_revision == revision) {
                let stamp = (!change.is_delete).then(|| stamp_of(change.pair.value));
                sum = sum.wrapping_add(fingerprint(change.pair.key, stamp, change.previous_revision));
                growth += if change.is_delete {
                    -1
                } else {
                    i64::from(change.previous_revision == 0)
                };
            }
            let state = &mut self.watchers[watcher];
            let last = state.revision;
            if revision <= last {
                self.violations.add(format_args!(
                    "watcher {watcher} received revision {revision} after {last}: duplicated or reordered"
                ));
                continue;
            }
            state.revision = revision;
            state.objects_count = state.objects_count.map(|count| count.wrapping_add_signed(growth));
            for skipped in (last + 1..revision).take(REVISIONS_MAX as usize) {
                self.report(skipped, None);
            }
            self.report(revision, Some(sum));
        }
    }

    /// Records that a watcher fell behind a compaction and resumes from the newest revisions.
    pub fn overtake(&mut self, watcher: usize, compact_revision: u64) {
        let next = self.next_revision(watcher);
        self.violations.add(format_args!(
            "watcher {watcher} was too slow: it needed revision {next}, but {compact_revision} was compacted"
        ));
        self.watchers[watcher] = WatcherState {
            revision: compact_revision.max(self.acknowledged_revision),
            objects_count: None,
        };
    }

    /// Ends the check. `count_at` returns the number of stored objects at a revision.
    pub fn finish(&mut self, count_at: impl Fn(u64) -> Result<u64, String>) {
        let mut counts = BTreeMap::new();
        for (
            watcher,
            &WatcherState {
                revision,
                objects_count,
            },
        ) in self.watchers.iter().enumerate()
        {
            if revision < self.acknowledged_revision {
                self.violations.add(format_args!(
                    "watcher {watcher} ended at revision {revision}, but {} was acknowledged",
                    self.acknowledged_revision
                ));
                continue;
            }
            let Some(expected) = objects_count else { continue };
            match counts.entry(revision).or_insert_with(|| count_at(revision)) {
                Ok(stored) if *stored == expected => {}
                Ok(stored) => self.violations.add(format_args!(
                    "the events of watcher {watcher} add up to {expected} objects, but revision {revision} has {stored}"
                )),
                Err(reason) => self.violations.add(format_args!("failed to count the objects: {reason}")),
            }
        }
    }

    fn report(&mut self, revision: u64, fingerprint: Option<u32>) {
        let reported = fingerprint.map_or(EMPTY, |fingerprint| fingerprint.max(EMPTY + 1));
        let problem = match self.slot(revision) {
            Some(slot) if *slot == UNREPORTED || *slot == reported => {
                *slot = reported;
                return;
            }
            Some(slot) if *slot == EMPTY || reported == EMPTY => "was missed by a watcher",
            Some(_) => "differs between a watcher and the write or another watcher",
            None => "arrived too late to be checked",
        };
        self.violations.add(format_args!("revision {revision} {problem}"));
    }

    fn slot(&mut self, revision: u64) -> Option<&mut u32> {
        let excess = revision
            .checked_sub(self.first_revision)?
            .saturating_sub(REVISIONS_MAX - 1);
        self.fingerprints
            .drain(..self.fingerprints.len().min(excess as usize));
        self.first_revision += excess;
        let at = (revision - self.first_revision) as usize;
        if at >= self.fingerprints.len() {
            self.fingerprints.resize(at + 1, UNREPORTED);
        }
        self.fingerprints.get_mut(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::KeyValueRef;

    fn put(key: &'static [u8], mod_revision: u64, previous_revision: u64) -> DetailedEvent<'static> {
        DetailedEvent {
            is_delete: false,
            pair: KeyValueRef {
                key,
                mod_revision,
                value: &[],
            },
            previous_revision,
        }
    }

    #[test]
    fn check_requires_complete_ordered_history() {
        // Revision 12 is another client's, and at 14 a lease expires.
        let writes @ [a, b, c] = [put(b"a", 11, 0), put(b"b", 13, 5), put(b"a", 15, 11)];
        let expiry = DetailedEvent {
            is_delete: true,
            ..put(b"e", 14, 6)
        };
        for (events, expected) in [
            (vec![a, b, expiry, c], ""),
            (vec![a, expiry, c], "revision 13 was missed"),
            (vec![a, b, expiry], "ended at revision 14"),
            (vec![a, b, c], "add up to 3 objects"),
            (vec![a, b, b, expiry, c], "revision 13 differs"),
            (vec![a, b, a, expiry, c], "revision 11 after 13"),
            (vec![b, a, expiry, c], "revision 11 after 13"),
            (vec![a, put(b"x", 13, 5), expiry, c], "revision 13 differs"),
            (vec![a, put(b"b", 13, 4), expiry, c], "revision 13 differs"),
        ] {
            // Events may arrive before or after the responses to their writes.
            for (early, late) in [(&events[..], &[][..]), (&[][..], &events[..])] {
                let mut check = WatchCheck::new(1, 10, 2);
                check.receive(0, early.iter().copied());
                for write in writes {
                    let fingerprint = fingerprint(write.pair.key, Some(0), write.previous_revision);
                    check.acknowledge(write.pair.mod_revision, fingerprint);
                }
                check.receive(0, late.iter().copied());
                check.finish(|_| Ok(2));
                let found = check.violations.examples.join("; ");
                assert!(
                    found.contains(expected) && found.is_empty() == expected.is_empty(),
                    "{expected}: {found}"
                );
            }
        }
    }

    #[test]
    fn watchers_must_agree_on_unacknowledged_writes() {
        let mut check = WatchCheck::new(2, 10, 1);
        check.receive(0, [put(b"a", 11, 5), put(b"a", 12, 11)].into_iter());
        check.receive(1, [put(b"a", 12, 11)].into_iter());
        assert_eq!(check.violations.examples, ["revision 11 was missed by a watcher"]);
    }

    #[test]
    fn only_the_newest_revisions_are_kept() {
        let mut check = WatchCheck::new(1, 0, 0);
        for (revision, fingerprint) in [(1, 7), (2, 8), (REVISIONS_MAX + 1, 9), (2, 8), (1, 7)] {
            check.acknowledge(revision, fingerprint);
        }
        assert_eq!(check.fingerprints.len() as u64, REVISIONS_MAX);
        assert_eq!(
            check.violations.examples,
            ["revision 1 arrived too late to be checked"]
        );
    }
}
