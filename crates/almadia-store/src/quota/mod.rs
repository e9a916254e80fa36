//! Stores per-prefix quotas and tracks their usage.
//!
//! Only the quotas are stored. Their usage is derived from the keys: it is read from the index when a quota is set, and
//! updated by every version that enters the index, including during loading.

mod allowance;
mod enforce;
mod preview;
#[cfg(test)]
mod tests;

use crate::bounds::{KeyBounds, prefix_end};
use crate::index::{Index, RangeTombstone, UsageChange};
use crate::outcome::Refusal;
use crate::table::{MetadataTable, TableError};
use crate::view::View;
use almadia_command::planted::Mutant;
use almadia_command::{ClusterVersion, LogIndex, Priority, Quota};
use bytes::Bytes;
use imbl::{OrdMap, Vector};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;

pub use enforce::QuotaExceeded;
pub(crate) use enforce::enforce;

/// All quotas. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct QuotaTable {
    /// The rules, sorted by prefix, so that each follows the rules that enclose it.
    rules: Arc<Vec<QuotaRule>>,
    /// The usage of each rule. Separate from the rules, so that a write copies little.
    used: Vector<QuotaUsage>,
    /// The usage at which the allowance begins, for each prefix whose byte limit was set below its usage.
    baselines: OrdMap<Bytes, u64>,
    is_configured: bool,
    /// Recent rejections of commands from this member's clients. Not part of the replicated state.
    rejections: Vector<(LogIndex, QuotaExceeded)>,
}

/// A quota with the usage of its prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuotaStatus<'a> {
    /// The quota.
    pub quota: &'a Quota,
    /// Total size of the live keys and their values.
    pub used_bytes: u64,
    /// The number of live keys.
    pub used_keys: u64,
}

#[derive(Clone, Debug)]
struct QuotaRule {
    quota: Quota,
    /// The position of the innermost rule that encloses this one.
    parent: Option<usize>,
}

#[derive(Clone, Copy, Debug, Default)]
struct QuotaUsage {
    bytes: u64,
    keys: u64,
}

impl QuotaTable {
    /// Maximum number of quotas. It is limited because every manifest contains all of them.
    pub const QUOTAS_MAX: usize = 10_000;

    /// Maximum length of a quota's prefix.
    pub const PREFIX_BYTES_MAX: usize = 1024;

    /// Returns true if there are no quotas.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// The number of quotas.
    pub fn len(&self) -> usize {
        self.rules.len()
    }

    /// Whether a quota has ever been set, even if it was deleted since.
    pub fn is_configured(&self) -> bool {
        self.is_configured
    }

    /// All quotas, in the order of their prefixes.
    pub fn iter(&self) -> impl Iterator<Item = QuotaStatus<'_>> {
        (0..self.len()).map(|at| self.status(at))
    }

    /// The quota of exactly this prefix.
    pub fn get(&self, prefix: &[u8]) -> Option<QuotaStatus<'_>> {
        self.find(prefix).ok().map(|at| self.status(at))
    }

    /// The quotas that apply to `key`, from the longest prefix to the shortest.
    pub fn covering(&self, key: &[u8]) -> impl Iterator<Item = &Quota> {
        covering(&self.rules, key).map(|at| &self.rules[at].quota)
    }

    /// Returns the priority of the longest prefix of `key` that has a priority set.
    pub fn priority(&self, key: &[u8]) -> Priority {
        let number = self.covering(key).find_map(|quota| quota.priority);
        number
            .and_then(|number| number.try_into().ok())
            .unwrap_or_default()
    }

    /// Whether any prefix has high priority.
    pub fn has_high_priority(&self) -> bool {
        self.rules
            .iter()
            .any(|rule| rule.quota.priority == Some(Priority::High as i32))
    }

    /// Updates quota usage for a new version of `key`.
    #[inline]
    pub(crate) fn account(&mut self, key: &[u8], UsageChange { added, removed }: &UsageChange) {
        let is_unchanged = (added.keys, added.live_bytes) == (removed.keys, removed.live_bytes);
        if self.is_empty() || is_unchanged || added.keys == 0 && Mutant::QuotaIgnoresDeletes.is_planted() {
            return;
        }
        for at in covering(&self.rules, key) {
            let used = &mut self.used[at];
            used.bytes = used.bytes + added.live_bytes - removed.live_bytes;
            used.keys = used.keys + added.keys - removed.keys;
        }
    }

    /// Releases the usage of the keys that `tombstone` is about to delete from `index`.
    pub(crate) fn account_range_tombstone(&mut self, tombstone: &RangeTombstone, index: &Index) {
        let first_key = tombstone.first().key();
        let up_to = |key: &[u8]| self.rules.partition_point(|rule| rule.quota.prefix[..] <= *key);
        for at in covering(&self.rules, first_key).chain(up_to(first_key)..up_to(tombstone.last_key())) {
            let prefix = &self.rules[at].quota.prefix;
            let ranks = tombstone.ranks(KeyBounds::new(prefix, &prefix_end(prefix)));
            let used = &mut self.used[at];
            used.keys -= ranks.end - ranks.start;
            used.bytes -= index.live_bytes_of(tombstone, ranks);
        }
    }

    fn status(&self, at: usize) -> QuotaStatus<'_> {
        QuotaStatus {
            quota: &self.rules[at].quota,
            used_bytes: self.used[at].bytes,
            used_keys: self.used[at].keys,
        }
    }

    fn find(&self, prefix: &[u8]) -> Result<usize, usize> {
        self.rules
            .binary_search_by(|rule| rule.quota.prefix[..].cmp(prefix))
    }

    /// Modifies the rules and recomputes their parents.
    fn edit(&mut self, change: impl FnOnce(&mut Vec<QuotaRule>)) {
        self.is_configured = true;
        let rules = Arc::make_mut(&mut self.rules);
        change(rules);
        for at in 0..rules.len() {
            let parent = innermost(&rules[..at], &rules[at].quota.prefix);
            rules[at].parent = parent;
        }
    }
}

impl View {
    /// The quotas and their usage.
    pub fn quotas(&self) -> &QuotaTable {
        &self.quotas
    }
}

/// Creates or replaces a quota. It may be below the present usage.
pub(crate) fn set(state: &mut View, quota: &Quota) -> Result<(), Refusal> {
    if quota.prefix.len() > QuotaTable::PREFIX_BYTES_MAX {
        return Err(Refusal::KeyTooLong);
    }
    let mut quota = quota.clone();
    // A slice would keep the whole buffer of its log entry in memory.
    quota.prefix = Bytes::copy_from_slice(&quota.prefix);
    state.expand_within(KeyBounds::new(&quota.prefix, &prefix_end(&quota.prefix)));
    let usage = state.index.usage(&quota.prefix);
    let is_exceeded = quota.bytes.is_some_and(|limit| usage.live_bytes > limit);
    let has_allowance = state.cluster_version() >= ClusterVersion::QUOTA_ALLOWANCE;
    let (table, prefix) = (&mut state.quotas, quota.prefix.clone());
    match table.find(&prefix) {
        Ok(at) => Arc::make_mut(&mut table.rules)[at].quota = quota,
        Err(_) if table.len() >= QuotaTable::QUOTAS_MAX => return Err(Refusal::NoSpace),
        Err(at) => {
            let used = QuotaUsage {
                bytes: usage.live_bytes,
                keys: usage.keys,
            };
            // Rebuilt, because insertions in the middle would leave the vector unbalanced and slower to index.
            let (before, after) = (table.used.iter().take(at), table.used.iter().skip(at));
            table.used = before.chain([&used]).chain(after).copied().collect();
            table.edit(|rules| rules.insert(at, QuotaRule { quota, parent: None }));
        }
    }
    if is_exceeded && has_allowance {
        table.baselines.insert(prefix, usage.live_bytes);
    } else {
        table.baselines.remove(&prefix);
    }
    Ok(())
}

/// Deletes the quota of exactly this prefix.
pub(crate) fn delete(state: &mut View, prefix: &[u8]) -> Result<(), Refusal> {
    let table = &mut state.quotas;
    let at = table.find(prefix).map_err(|_| Refusal::KeyNotFound)?;
    let (before, after) = (table.used.iter().take(at), table.used.iter().skip(at + 1));
    table.used = before.chain(after).copied().collect();
    table.edit(|rules| drop(rules.remove(at)));
    table.baselines.remove(prefix);
    Ok(())
}

/// Returns the indices of the rules that apply to `key`, longest prefix first.
fn covering<'a>(rules: &'a [QuotaRule], key: &[u8]) -> impl Iterator<Item = usize> + use<'a> {
    std::iter::successors(innermost(rules, key), |at| rules[*at].parent)
}

/// Finds the rule with the longest prefix of `key`. Any string that sorts between a key and its prefix shares that
/// prefix, so the result is the last rule at or before `key`, or one of that rule's ancestors.
fn innermost(rules: &[QuotaRule], key: &[u8]) -> Option<usize> {
    let last = rules
        .partition_point(|rule| rule.quota.prefix[..] <= *key)
        .checked_sub(1);
    std::iter::successors(last, |at| rules[*at].parent).find(|at| key.starts_with(&rules[*at].quota.prefix))
}

#[derive(Clone, PartialEq, Message)]
struct WireQuotas {
    #[prost(message, repeated, tag = "1")]
    quotas: Vec<Quota>,
    #[prost(bool, tag = "2")]
    is_configured: bool,
    /// The baselines by quota index. Empty below cluster version 4.
    #[prost(btree_map = "uint32, uint64", tag = "3")]
    baselines: BTreeMap<u32, u64>,
}

impl MetadataTable for QuotaTable {
    const SECTION: &'static str = "quotas";

    fn encode(&self) -> Bytes {
        let wire = WireQuotas {
            quotas: self.rules.iter().map(|rule| rule.quota.clone()).collect(),
            is_configured: self.is_configured,
            baselines: (0..)
                .zip(self.rules.iter())
                .filter_map(|(at, rule)| Some((at, *self.baselines.get(&rule.quota.prefix)?)))
                .collect(),
        };
        wire.encode_to_vec().into()
    }

    /// Decodes the table with zero usage, so it must be called before the records are inserted.
    fn decode(bytes: Bytes) -> Result<Self, TableError> {
        let wire = WireQuotas::decode(&bytes[..]).map_err(|error| TableError::new(Self::SECTION, error))?;
        if !wire.quotas.is_sorted_by(|one, next| one.prefix < next.prefix) {
            return Err(TableError::new(Self::SECTION, "the prefixes are out of order"));
        }
        let mut table = Self {
            used: wire.quotas.iter().map(|_| QuotaUsage::default()).collect(),
            baselines: (0..)
                .zip(&wire.quotas)
                .filter_map(|(at, quota)| Some((quota.prefix.clone(), *wire.baselines.get(&at)?)))
                .collect(),
            ..Self::default()
        };
        let unlinked = wire
            .quotas
            .into_iter()
            .map(|quota| QuotaRule { quota, parent: None });
        table.edit(|rules| rules.extend(unlinked));
        table.is_configured = wire.is_configured;
        Ok(table)
    }
}
