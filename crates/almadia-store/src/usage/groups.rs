//! Groups keys by their leading path segments, and keeps the largest groups in fixed memory.

use super::Usage;
use crate::index::UsageSink;
use crate::view::View;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Selects the prefixes of a [`UsageReport`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct UsageQuery<'a> {
    /// Only keys with this prefix are counted.
    pub prefix: &'a [u8],
    /// Maximum number of path segments after `prefix` in a reported prefix.
    pub depth: usize,
    /// The path separator. It is ignored as the first byte of a segment, so `/a/` is one segment.
    pub separator: u8,
    /// Maximum number of reported prefixes. Smaller ones are only counted.
    pub limit: usize,
}

impl<'a> UsageQuery<'a> {
    /// A query for the `limit` largest prefixes, with `/` as the separator.
    pub fn new(prefix: &'a [u8], depth: usize, limit: usize) -> Self {
        Self {
            prefix,
            depth,
            separator: b'/',
            limit,
        }
    }
}

/// The usage of a prefix and of the prefixes below it. As in `du`, each prefix includes those below it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UsageReport {
    /// The usage of the queried prefix.
    pub total: Usage,
    /// The largest prefixes by live and history bytes, in descending order.
    pub prefixes: Vec<(Vec<u8>, Usage)>,
    /// The number of prefixes beyond the limit.
    pub other_prefixes: u64,
}

impl View {
    /// Reports the largest prefixes. It visits only the leaves in which one prefix ends, but that may be all of them, so
    /// the call can take a second. Memory depends on the limit and the depth alone.
    pub fn usage_by_prefix(&self, query: UsageQuery<'_>) -> UsageReport {
        let mut groups = PrefixAggregator {
            query,
            total: Usage::default(),
            path: Vec::new(),
            open: Vec::new(),
            largest: BTreeMap::new(),
            count: 0,
        };
        self.with_expanded(query.prefix)
            .index
            .visit_usage(query.prefix, &mut groups);
        while !groups.open.is_empty() {
            groups.close();
        }
        let largest = groups.largest.into_iter();
        let prefixes: Vec<_> = largest.map(|((_, prefix), usage)| (prefix, usage)).collect();
        UsageReport {
            total: groups.total,
            other_prefixes: groups.count - prefixes.len() as u64,
            prefixes,
        }
    }
}

/// Returns the end offset of the path segment that begins at `start`, or `None` if it is unterminated.
pub(super) fn segment_end(key: &[u8], start: usize, separator: u8) -> Option<usize> {
    let rest = key.get(start + 1..)?;
    Some(start + 2 + rest.iter().position(|byte| *byte == separator)?)
}

/// Aggregates usage by prefix. Keys arrive in order, so only the prefixes of the last key are still open.
struct PrefixAggregator<'a> {
    query: UsageQuery<'a>,
    total: Usage,
    /// A buffer that starts with the innermost open prefix.
    path: Vec<u8>,
    /// The length of each open prefix and the total before its first key, from the outermost on.
    open: Vec<(usize, Usage)>,
    largest: BTreeMap<(Reverse<u64>, Vec<u8>), Usage>,
    count: u64,
}

impl PrefixAggregator<'_> {
    /// Completes the innermost open prefix.
    fn close(&mut self) {
        let Some((len, before)) = self.open.pop() else {
            return;
        };
        let (prefix, usage) = (&self.path[..len], self.total - before);
        self.count += 1;
        if self.largest.len() >= self.query.limit {
            let smallest = self.largest.last_key_value().map(|(rank, _)| rank);
            if smallest.is_none_or(|(bytes, other)| (*bytes, &other[..]) < (Reverse(usage.bytes()), prefix)) {
                return;
            }
            self.largest.pop_last();
        }
        self.largest
            .insert((Reverse(usage.bytes()), prefix.to_vec()), usage);
    }
}

impl UsageSink for PrefixAggregator<'_> {
    fn accepts_all(&self, common: &[u8]) -> bool {
        let next = |start, _| segment_end(common, start, self.query.separator);
        (0..self.query.depth)
            .try_fold(self.query.prefix.len(), next)
            .is_some()
    }

    fn distinguishes(&self, suffix: &[u8]) -> bool {
        suffix.contains(&self.query.separator)
    }

    fn add(&mut self, key: &[u8], usage: Usage) {
        while (self.open.last()).is_some_and(|(len, _)| !key.starts_with(&self.path[..*len])) {
            self.close();
        }
        while self.open.len() < self.query.depth {
            let start = self.open.last().map_or(self.query.prefix.len(), |(len, _)| *len);
            let Some(end) = segment_end(key, start, self.query.separator) else {
                break;
            };
            self.path.clear();
            self.path.extend_from_slice(&key[..end]);
            self.open.push((end, self.total));
        }
        self.total += usage;
    }
}
