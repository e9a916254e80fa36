//! Rejects the commands whose net effect grows a prefix beyond its quota.
//!
//! Most commands fit even if every put creates a key, and cost one lookup. Any other command is applied and then undone if
//! it exceeded a quota, so that deletions, overwrites and branches count exactly as they were executed.

use super::{QuotaRule, QuotaTable, QuotaUsage, allowance};
use crate::apply::ResponseMode;
use crate::outcome::{CommandResponse, Refusal};
use crate::view::View;
use almadia_command::planted::Mutant;
use almadia_command::{AlarmKind, Kind, LogIndex, OperationKind, Put, Txn};
use bytes::Bytes;
use std::fmt;

/// Maximum number of rejections that a view remembers. For older ones, the quota is inferred from the command's keys.
const REJECTIONS_MAX: usize = 4096;

/// The quota that rejected a command.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuotaExceeded {
    /// The prefix of the quota.
    pub prefix: Bytes,
    limit: u64,
    unit: &'static str,
}

impl fmt::Display for QuotaExceeded {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("quota exceeded for prefix \"")?;
        for chunk in self.prefix.utf8_chunks() {
            write!(
                formatter,
                "{}{}",
                chunk.valid().escape_debug(),
                chunk.invalid().escape_ascii()
            )?;
        }
        let plural = if self.limit == 1 { "" } else { "s" };
        write!(formatter, "\": the limit is {} {}{plural}", self.limit, self.unit)
    }
}

/// Applies a put or a transaction with `execute`, and restores the earlier state if that exceeded a quota.
#[inline]
pub(crate) fn enforce(
    state: &mut View,
    kind: &Kind,
    heard: ResponseMode,
    execute: impl FnOnce(&mut View) -> Result<CommandResponse, Refusal>,
) -> Result<CommandResponse, Refusal> {
    if state.quotas.is_empty() {
        return execute(state);
    }
    let at_risk = state.quotas.at_risk(kind);
    if at_risk.is_empty() {
        return execute(state);
    }
    allowance::lower_baselines(state, &at_risk);
    let before = state.clone();
    let answer = execute(state)?;
    let exceeded = |rule: &QuotaRule| {
        let after = state.quotas.rules[&rule.quota.prefix[..]].used;
        rule.exceeded(after)
            .filter(|_| !allowance::covers(&before, rule, after, kind))
    };
    let Some(exceeded) = at_risk.iter().find_map(exceeded) else {
        return Ok(answer);
    };
    *state = before;
    if heard == ResponseMode::Yes {
        let rejections = &mut state.quotas.rejections;
        if rejections.len() == REJECTIONS_MAX {
            rejections.pop_front();
        }
        rejections.push_back((state.applied.0, exceeded));
    }
    Err(Refusal::NoSpace)
}

impl View {
    /// The quota that caused a [`Refusal::NoSpace`], given the command's log index, the command, or both. `None` if the
    /// NOSPACE alarm caused it. The view must include the command.
    pub fn exceeded_quota(&self, index: Option<LogIndex>, kind: Option<&Kind>) -> Option<QuotaExceeded> {
        let rejections = &self.quotas.rejections;
        let found = index.and_then(|index| rejections.binary_search_by_key(&index, |(at, _)| *at).ok());
        if let Some(at) = found {
            return Some(rejections[at].1.clone());
        }
        if self.alarms.is_raised(AlarmKind::NoSpace) {
            return None;
        }
        let kind = kind?;
        let mut recent = rejections.iter().rev().map(|(_, exceeded)| exceeded);
        let covers_a_put = |exceeded: &&QuotaExceeded| {
            let mut covers = false;
            for_each_put(kind, &mut |put| covers |= put.key.starts_with(&exceeded.prefix));
            covers
        };
        recent.find(covers_a_put).cloned().or_else(|| {
            let rule = self.quotas.at_risk(kind).into_iter().next()?;
            rule.exceeded(rule.used_at_most(growth_max(kind)))
        })
    }
}

impl QuotaTable {
    /// The rules that the command would exceed if all its puts created keys below them; inner rules first.
    pub(super) fn at_risk(&self, kind: &Kind) -> Vec<QuotaRule> {
        let (growth, mut at_risk) = (growth_max(kind), Vec::new());
        for_each_put(kind, &mut |put| {
            let is_at_risk = |rule: &&QuotaRule| rule.exceeded(rule.used_at_most(growth)).is_some();
            at_risk.extend(self.rules_for(&put.key).filter(is_at_risk).cloned());
        });
        at_risk
    }
}

impl QuotaRule {
    fn used_at_most(&self, growth: QuotaUsage) -> QuotaUsage {
        let used = self.used;
        QuotaUsage {
            bytes: used.bytes + growth.bytes,
            keys: used.keys + growth.keys,
        }
    }

    /// Returns the limit that the rule would exceed with usage `after`. Usage that does not grow never exceeds a
    /// limit.
    fn exceeded(&self, after: QuotaUsage) -> Option<QuotaExceeded> {
        let quota = &self.quota;
        let keys = (quota.keys).filter(|limit| after.keys > *limit && after.keys > self.used.keys);
        let bytes = (quota.bytes).filter(|limit| after.bytes > *limit && after.bytes > self.used.bytes);
        let (limit, unit) = keys.zip(Some("key")).or(bytes.zip(Some("byte")))?;
        Some(QuotaExceeded {
            prefix: quota.prefix.clone(),
            limit,
            unit,
        })
    }
}

/// Returns an upper bound on the growth of any prefix. A put that reuses an existing key's value adds nothing.
fn growth_max(kind: &Kind) -> QuotaUsage {
    let mut growth = QuotaUsage::default();
    for_each_put(kind, &mut |put| {
        if Mutant::QuotaChecksPutsAlone.is_planted() {
            growth = QuotaUsage::default();
        }
        growth.bytes += (put.key.len() + put.value.len()) as u64;
        growth.keys += 1;
    });
    growth
}

/// Calls `see` for each put in any branch. The decoder limits the recursion depth.
/// Visits the puts of a command, in both branches of a transaction.
pub fn for_each_put(kind: &Kind, see: &mut impl FnMut(&Put)) {
    fn in_txn(txn: &Txn, see: &mut impl FnMut(&Put)) {
        for operation in txn.success.iter().chain(&txn.failure) {
            match &operation.kind {
                Some(OperationKind::Put(put)) => see(put),
                Some(OperationKind::Txn(nested)) => in_txn(nested, see),
                Some(OperationKind::Range(_) | OperationKind::DeleteRange(_)) | None => {}
            }
        }
    }
    match kind {
        Kind::Put(put) => see(put),
        Kind::Txn(txn) => in_txn(txn, see),
        _ => {}
    }
}
