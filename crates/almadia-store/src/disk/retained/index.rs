//! Encodes and searches the index that maps a retained file's keys to its blocks.
//!
//! The leaves have the keys in order. The root describes each leaf, so that a search reads only those that can match.

use super::filter::ChangeFilter;
use crate::disk::fields::{FieldReader, put_varint};
use almadia_command::Revision;
use std::collections::BTreeMap;

/// A file ends with the revision at which its index takes this much memory.
const INDEX_BYTES: usize = 1 << 20;

/// If a single revision makes the index this large, the file gets none, and is read whole.
const INDEX_BYTES_MAX: usize = 2 * INDEX_BYTES;
const KEY_OVERHEAD_BYTES: usize = 96;
const LEAF_BYTES: usize = 4 << 10;

#[derive(Default)]
pub(super) struct IndexBuilder {
    keys: BTreeMap<Box<[u8]>, KeyChanges>,
    bytes: usize,
}

#[derive(Default)]
struct KeyChanges {
    /// For each change, its block and the revision of its previous version or 0.
    encoded: Vec<u8>,
    oldest_previous: Option<Revision>,
}

impl IndexBuilder {
    pub(super) fn push(&mut self, key: &[u8], block: usize, previous: Option<Revision>) {
        if self.bytes > INDEX_BYTES_MAX {
            return self.keys.clear();
        }
        let changes = self.keys.entry(key.into()).or_insert_with(|| {
            self.bytes += key.len() + KEY_OVERHEAD_BYTES;
            KeyChanges::default()
        });
        let len = changes.encoded.len();
        put_varint(&mut changes.encoded, block as u64);
        put_revision(previous, &mut changes.encoded);
        changes.oldest_previous = changes.oldest_previous.or(previous);
        self.bytes += changes.encoded.len() - len;
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= INDEX_BYTES
    }

    /// Returns the leaves and the root, which are empty without an index.
    pub(super) fn finish(&self) -> (Vec<Vec<u8>>, Vec<u8>) {
        let (mut leaves, mut root, mut keys) = (Vec::new(), Vec::new(), self.keys.iter().peekable());
        while let Some(&(first, _)) = keys.peek() {
            let (mut leaf, mut last, mut oldest) = (Vec::new(), first, None);
            while let Some((key, changes)) = keys.next_if(|_| leaf.len() < LEAF_BYTES) {
                put_bytes(key, &mut leaf);
                put_bytes(&changes.encoded, &mut leaf);
                (last, oldest) = (key, changes.oldest_previous.into_iter().chain(oldest).min());
            }
            put_bytes(first, &mut root);
            put_bytes(last, &mut root);
            put_revision(oldest, &mut root);
            leaves.push(leaf);
        }
        (leaves, root)
    }
}

/// Returns for each leaf whether it can have a selected change; `None` if the root is malformed.
pub(super) fn search_root(root: &[u8], filter: &ChangeFilter) -> Option<Vec<bool>> {
    let (mut fields, mut leaves) = (FieldReader(root), Vec::new());
    while !fields.is_done() {
        let (first, last) = (take_bytes(&mut fields)?, take_bytes(&mut fields)?);
        leaves.push(filter.accepts_previous(take_revision(&mut fields)?) && filter.overlaps(first, last));
    }
    Some(leaves)
}

/// Adds the blocks with selected changes; `None` if the leaf is malformed.
pub(super) fn search_leaf(leaf: &[u8], filter: &ChangeFilter, blocks: &mut Vec<usize>) -> Option<()> {
    let mut fields = FieldReader(leaf);
    while !fields.is_done() {
        let (key, mut changes) = (take_bytes(&mut fields)?, FieldReader(take_bytes(&mut fields)?));
        while !changes.is_done() {
            let block = changes.varint()?.try_into().ok()?;
            if filter.accepts_previous(take_revision(&mut changes)?) {
                if !filter.contains(key) {
                    break;
                }
                blocks.push(block);
            }
        }
    }
    Some(())
}

pub(super) fn put_bytes(bytes: &[u8], into: &mut Vec<u8>) {
    put_varint(into, bytes.len() as u64);
    into.extend_from_slice(bytes);
}

pub(super) fn take_bytes<'a>(fields: &mut FieldReader<'a>) -> Option<&'a [u8]> {
    let len = fields.varint()?;
    fields.take(len.try_into().ok()?)
}

fn put_revision(revision: Option<Revision>, into: &mut Vec<u8>) {
    put_varint(into, revision.unwrap_or_default().0.cast_unsigned());
}

fn take_revision(fields: &mut FieldReader<'_>) -> Option<Revision> {
    fields.varint()?.try_into().ok().map(Revision)
}
