//! Finds the keys that differ between source and target, one page at a time.

use std::collections::BTreeSet;

use almadia_proto::etcdserverpb::RangeRequest;
use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;

use super::target::RangePageStream;
use super::{MigrationError, UNBOUNDED, between, range};
use crate::cluster::Cluster;

/// Maximum number of keys per response from the source.
const PAGE_KEYS_MAX: i64 = 1024;

/// A comparison of all keys. Page bounds come from the target, because etcd would count all remaining keys for each page.
pub(super) struct KeyComparison<'a> {
    source: &'a Cluster,
    revision: i64,
    pages: RangePageStream,
    /// The keys of the target's current page that are not compared yet.
    copies: Vec<KeyValue>,
    /// The start of the keys that are not compared yet, or `None` at the end.
    from: Option<Bytes>,
    /// The number of the target's keys that are compared.
    pub(super) compared_count: u64,
}

impl<'a> KeyComparison<'a> {
    /// Begins a comparison at `revision`. With 0, each page of the source is read at its current revision.
    pub(super) async fn begin(
        source: &'a Cluster,
        target: &Cluster,
        revision: i64,
    ) -> Result<Self, MigrationError> {
        let pages = RangePageStream::open(target, revision, false).await?;
        Ok(Self {
            source,
            revision,
            pages,
            copies: Vec::new(),
            from: Some(UNBOUNDED),
            compared_count: 0,
        })
    }

    /// Returns the differing keys of the next page, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<BTreeSet<Bytes>>, MigrationError> {
        let Some(from) = self.from.take() else {
            return Ok(None);
        };
        while self.copies.is_empty()
            && let Some(page) = self.pages.next().await?
        {
            self.copies = page;
        }
        let end = self.copies.last().map(successor);
        let request = RangeRequest {
            limit: PAGE_KEYS_MAX,
            revision: self.revision,
            ..between(from, end.clone().unwrap_or(UNBOUNDED))
        };
        let response = range(self.source, request).await?;
        self.from = response
            .kvs
            .last()
            .filter(|_| response.more)
            .map(successor)
            .or(end);
        let count = self
            .copies
            .partition_point(|copy| self.from.as_ref().is_none_or(|next| copy.key < *next));
        self.compared_count += count as u64;
        Ok(Some(differing_keys(
            &response.kvs,
            self.copies.drain(..count).as_slice(),
        )))
    }
}

/// Returns the keys that differ between two lists sorted by key.
pub(super) fn differing_keys(originals: &[KeyValue], copies: &[KeyValue]) -> BTreeSet<Bytes> {
    let mut keys = BTreeSet::new();
    for (one, other) in [(originals, copies), (copies, originals)] {
        let differs =
            |pair: &&KeyValue| other.get(other.partition_point(|it| it.key < pair.key)) != Some(pair);
        keys.extend(
            one.iter()
                .filter(differs)
                .map(|pair| Bytes::copy_from_slice(&pair.key)),
        );
    }
    keys
}

fn successor(pair: &KeyValue) -> Bytes {
    [&pair.key[..], b"\0"].concat().into()
}
