//! Stores per-prefix quotas and tracks their usage.
//!
//! Only the quotas are stored. Their usage is derived from the keys: it is read from the index when a quota is set, and
//! updated by every version that enters the index, including during loading.

mod allowance;
pub(crate) mod enforce;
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
use std::ops::Bound;
use std::sync::Arc;

pub use enforce::QuotaExceeded;
pub(crate) use enforce::enforce;

/// All quotas. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct QuotaTable {
    /// The rules by prefix, so that each follows the rules that enclose it.
    rules: OrdMap<Arc<[u8]>, QuotaRule>,
    high_priority_count: usize,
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
    /// Shared, so that a write copies little.
    quota: Arc<Quota>,
    used: QuotaUsage,
    /// The prefix length of the innermost rule that encloses this one.
    parent_len: Option<usize>,
}

impl QuotaRule {
    fn status(&self) -> QuotaStatus<'_> {
        QuotaStatus {
            quota: &self.quota,
            used_bytes: self.used.bytes,
            used_keys: self.used.keys,
        }
    }

    fn has_high_priority(&self) -> bool {
        self.quota.priority == Some(Priority::High as i32)
    }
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
        self.rules.values().map(QuotaRule::status)
    }

    /// The quota of exactly this prefix.
    pub fn get(&self, prefix: &[u8]) -> Option<QuotaStatus<'_>> {
        self.rules.get(prefix).map(QuotaRule::status)
    }

    /// The quotas that apply to `key`, from the longest prefix to the shortest.
    pub fn covering(&self, key: &[u8]) -> impl Iterator<Item = &Quota> {
        self.rules_for(key).map(|rule| &*rule.quota)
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
        self.high_priority_count > 0
    }

    /// Updates quota usage for a new version of `key`.
    #[inline]
    pub(crate) fn account(&mut self, key: &[u8], UsageChange { added, removed }: &UsageChange) {
        let is_unchanged = (added.keys, added.live_bytes) == (removed.keys, removed.live_bytes);
        if self.is_empty() || is_unchanged || added.keys == 0 && Mutant::QuotaIgnoresDeletes.is_planted() {
            return;
        }
        let mut next_len = self.innermost(key).map(|rule| rule.quota.prefix.len());
        while let Some(len) = next_len {
            let QuotaRule { used, parent_len, .. } = &mut self.rules[&key[..len]];
            next_len = *parent_len;
            used.bytes = used.bytes + added.live_bytes - removed.live_bytes;
            used.keys = used.keys + added.keys - removed.keys;
        }
    }

    /// Releases the usage of the keys that `tombstone` is about to delete from `index`.
    pub(crate) fn account_range_tombstone(&mut self, tombstone: &RangeTombstone, index: &Index) {
        let first_key = tombstone.first().key();
        let inside = self
            .rules_after(first_key)
            .take_while(|rule| rule.quota.prefix[..] <= *tombstone.last_key());
        for prefix in prefixes(self.rules_for(first_key).chain(inside)) {
            let ranks = tombstone.ranks(KeyBounds::new(&prefix, &prefix_end(&prefix)));
            let used = &mut self.rules[&prefix[..]].used;
            used.keys -= ranks.end - ranks.start;
            used.bytes -= index.live_bytes_of(tombstone, ranks);
        }
    }

    /// Returns the rules that apply to `key`, longest prefix first.
    fn rules_for<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = &'a QuotaRule> + use<'a> {
        std::iter::successors(self.innermost(key), |rule| self.parent(rule))
    }

    /// Finds the rule with the longest prefix of `key`. Any string that sorts between a key and its prefix shares that
    /// prefix, so the result is the last rule at or before `key`, or one of that rule's ancestors.
    fn innermost(&self, key: &[u8]) -> Option<&QuotaRule> {
        let (_, mut rule) = self.rules.get_prev(key)?;
        while !key.starts_with(&rule.quota.prefix) {
            rule = self.parent(rule)?;
        }
        Some(rule)
    }

    fn parent(&self, rule: &QuotaRule) -> Option<&QuotaRule> {
        Some(&self.rules[&rule.quota.prefix[..rule.parent_len?]])
    }

    fn rules_after(&self, key: &[u8]) -> impl Iterator<Item = &QuotaRule> {
        let after = self
            .rules
            .range::<_, [u8]>((Bound::Excluded(key), Bound::Unbounded));
        after.map(|(_, rule)| rule)
    }

    /// Adds or replaces a rule. `used` is the usage of a new one.
    fn insert(&mut self, quota: Quota, used: QuotaUsage) {
        let (prefix, quota) = (Arc::<[u8]>::from(&quota.prefix[..]), Arc::new(quota));
        let rule = if let Some(earlier) = self.rules.get(&prefix) {
            self.high_priority_count -= usize::from(earlier.has_high_priority());
            QuotaRule { quota, ..*earlier }
        } else {
            self.reparent_children(&prefix, Some(prefix.len()));
            self.is_configured = true;
            let parent_len = self.innermost(&prefix).map(|rule| rule.quota.prefix.len());
            QuotaRule {
                quota,
                used,
                parent_len,
            }
        };
        self.high_priority_count += usize::from(rule.has_high_priority());
        self.rules.insert(prefix, rule);
    }

    /// Sets the parent of the outermost rules below `prefix`.
    fn reparent_children(&mut self, prefix: &[u8], parent_len: Option<usize>) {
        let below = self
            .rules_after(prefix)
            .take_while(|rule| rule.quota.prefix.starts_with(prefix));
        for child in prefixes(below.filter(|rule| rule.parent_len <= Some(prefix.len()))) {
            self.rules[&child[..]].parent_len = parent_len;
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
    if table.len() >= QuotaTable::QUOTAS_MAX && table.get(&prefix).is_none() {
        return Err(Refusal::NoSpace);
    }
    let used = QuotaUsage {
        bytes: usage.live_bytes,
        keys: usage.keys,
    };
    table.insert(quota, used);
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
    let rule = table.rules.remove(prefix).ok_or(Refusal::KeyNotFound)?;
    table.high_priority_count -= usize::from(rule.has_high_priority());
    table.reparent_children(prefix, rule.parent_len);
    table.baselines.remove(prefix);
    Ok(())
}

fn prefixes<'a>(rules: impl Iterator<Item = &'a QuotaRule>) -> Vec<Bytes> {
    rules.map(|rule| rule.quota.prefix.clone()).collect()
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
            quotas: self.iter().map(|status| status.quota.clone()).collect(),
            is_configured: self.is_configured,
            baselines: (0..)
                .zip(self.rules.values())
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
            baselines: (0..)
                .zip(&wire.quotas)
                .filter_map(|(at, quota)| Some((quota.prefix.clone(), *wire.baselines.get(&at)?)))
                .collect(),
            ..Self::default()
        };
        for quota in wire.quotas {
            table.insert(quota, QuotaUsage::default());
        }
        table.is_configured = wire.is_configured;
        Ok(table)
    }
}
