//! Checks that the log time never decreases and tracks the true time where possible.
//!
//! Tracking requires that only a minority of voters have faulty wall clocks and that no monotonic clock has jumped. A
//! forward error is permanent, so tracking is no longer checked once either condition has failed.

use super::availability::Voters;
use super::state::Reference;
use crate::clients::recorder::AcknowledgedCall;
use crate::world::host::Host;
use crate::world::wall_clock::true_time_ms;
use almadia_command::{ClusterVersion, Entry, MemberId, Term};
use almadia_store::View;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum difference from the true time. It allows for 20 % monotonic clock drift during partitions and for delayed
/// heartbeats. A faulty wall clock is off by at least an hour.
const ERROR_MS_MAX: u64 = 60_000;

/// Minimum time that a leader waits for its first timestamp. Its timeout is 3 s, on a clock that may run 20 % fast.
const FIRST_TIME_MS_MAX: u64 = 2_000;

#[derive(Default)]
pub(super) struct LogTimeChecker {
    /// Time until which each term's leader is certain to wait for its first timestamp.
    waits_until_ms: BTreeMap<Term, u64>,
    /// Terms whose leader obtained a timestamp before its deadline, so that every write must have one.
    dated_terms: BTreeSet<Term>,
    /// Members that have run on a machine with a faulty wall clock.
    suspects: BTreeSet<MemberId>,
    /// Simulated time from which the log time may be wrong.
    excused_from_ms: Option<u64>,
}

impl LogTimeChecker {
    pub(super) fn note_faulty_clock(&mut self, member: MemberId) {
        self.suspects.insert(member);
    }

    pub(super) fn note_leader(&mut self, term: Term, host: &Host, now_ms: u64) {
        let until_ms = self
            .waits_until_ms
            .entry(term)
            .or_insert(now_ms + FIRST_TIME_MS_MAX);
        if host.has_leapt(now_ms) {
            *until_ms = 0;
        }
        if now_ms < *until_ms && host.member().is_some_and(|member| member.now_ms().is_some()) {
            self.dated_terms.insert(term);
        }
    }

    pub(super) fn is_excused(&self) -> bool {
        self.excused_from_ms.is_some()
    }

    pub(super) fn excuse(&mut self, now_ms: u64) {
        self.excused_from_ms.get_or_insert(now_ms);
    }

    /// Checks that the committed log time is not ahead of the true time.
    pub(super) fn check(&mut self, time_ms: u64, voters: &Voters, now_ms: u64) -> Result<(), String> {
        let is_outvoted =
            |set: &BTreeSet<MemberId>| 2 * set.intersection(&self.suspects).count() >= set.len();
        if voters.iter().any(is_outvoted) {
            self.excuse(now_ms);
        }
        let ahead_ms = time_ms.saturating_sub(true_time_ms(now_ms));
        match ahead_ms > ERROR_MS_MAX && self.excused_from_ms.is_none() {
            true => Err(format!(
                "the log time is {ahead_ms} ms ahead, with faulty clocks only on {:?}",
                self.suspects
            )),
            false => Ok(()),
        }
    }

    /// Checks that no write is timestamped long before it was sent. A log's first timestamp may be too early, because
    /// the earliest clock wins when there is no reference. A write must have a timestamp if its leader obtained one
    /// promptly, and so must the last write, which runs without faults.
    pub(super) fn finish(
        &self,
        acknowledged: &[AcknowledgedCall],
        reference: &Reference,
    ) -> Result<(), String> {
        let mut writes: Vec<&AcknowledgedCall> = acknowledged.iter().collect();
        writes.sort_by_key(|write| write.applied.index);
        let time_of = |write: &AcknowledgedCall| reference.time_of(write.applied.index.0);
        if writes.last().is_some_and(|last| time_of(last) == Some(0)) {
            return Err("the last write has no time".to_owned());
        }
        let mut dated = (writes.iter()).filter(|write| self.dated_terms.contains(&write.applied.term));
        if let Some(write) = dated.find(|write| time_of(write) == Some(0)) {
            let index = write.applied.index;
            return Err(format!("entry {index} has no time, although its leader had one"));
        }
        let excused_from_us = self.excused_from_ms.map_or(u64::MAX, |ms| ms * 1000);
        let mut lags = (writes.iter())
            .filter(|write| write.returned_us < excused_from_us)
            .filter_map(|write| {
                let time_ms = time_of(write).filter(|time_ms| *time_ms > 0)?;
                let lag_ms = true_time_ms(write.invoked_us / 1000).saturating_sub(time_ms);
                Some((write.applied.index, lag_ms))
            })
            .skip_while(|(_, lag_ms)| *lag_ms > ERROR_MS_MAX && !self.suspects.is_empty());
        match lags.find(|(_, lag_ms)| *lag_ms > ERROR_MS_MAX) {
            Some((index, lag_ms)) => Err(format!("entry {index} is dated {lag_ms} ms before it was sent")),
            None => Ok(()),
        }
    }
}

/// Checks the log time after an entry, and the timestamp and author of its revision. Returns the entry's timestamp: 0
/// if unknown, or `None` if the cluster does not record timestamps yet.
pub(super) fn check_entry(before: &View, entry: &Entry, after: &View) -> Result<Option<u64>, String> {
    if after.cluster_version() < ClusterVersion::HISTORY {
        return Ok(None);
    }
    let wanted_ms = before.time_ms().max(entry.time_ms);
    if after.time_ms() != wanted_ms {
        return Err(format!("the log time is {}, wanted {wanted_ms}", after.time_ms()));
    }
    let time_ms = if entry.time_ms == 0 { 0 } else { wanted_ms };
    if after.revision() != before.revision() {
        let found = after.provenance(after.revision());
        // Without an author the store derives a cause.
        if found.time_ms != time_ms || !entry.author.is_empty() && found.author != entry.author {
            return Err(format!(
                "its revision has {found:?}, wanted {time_ms} and {:?}",
                entry.author
            ));
        }
    }
    Ok(Some(time_ms))
}
