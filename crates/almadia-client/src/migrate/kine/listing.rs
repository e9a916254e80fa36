//! Holds kine's keys at one revision, in the form that the target stores.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use almadia_command::ImportedLease;
use almadia_proto::mvccpb::KeyValue;
use almadia_snapshot::internal::SpaceGuard;
use bytes::Bytes;
use tokio::time::Instant;

use crate::error::CommandError;

/// The key in which kine records its compactions. Newer releases list the API server's record under the same name.
/// Neither applies to the target, and the API server recreates the key.
pub(super) const COMPACTION_KEY: &[u8] = b"compact_rev_key";

/// The first revision that a key can have in etcd.
const REVISION_MIN: i64 = 2;

/// The keys of kine at one revision. kine lists by key but the target imports by revision, so the values are buffered
/// in an anonymous file, which is removed even if the process crashes.
pub(super) struct KineListing {
    pub(super) revision: i64,
    /// When `revision` was current.
    pub(super) taken_at: Instant,
    entries: BTreeMap<Bytes, Entry>,
    values: File,
    values_bytes: u64,
    space: SpaceGuard<()>,
}

struct Entry {
    create_revision: i64,
    mod_revision: i64,
    /// kine's lease ID is the key's TTL in seconds.
    ttl: i64,
    value_offset: u64,
    value_bytes: usize,
}

impl KineListing {
    pub(super) fn new(revision: i64) -> Result<Self, CommandError> {
        Ok(Self {
            revision,
            taken_at: Instant::now(),
            entries: BTreeMap::new(),
            values: tempfile::tempfile().map_err(|error| file_failed(&error))?,
            values_bytes: 0,
            space: SpaceGuard::new((), &std::env::temp_dir()),
        })
    }

    /// Adds pairs, skipping keys that are already listed.
    pub(super) fn add(&mut self, pairs: &[KeyValue]) -> Result<(), CommandError> {
        for pair in pairs {
            if pair.key == COMPACTION_KEY || self.entries.contains_key(&pair.key) {
                continue;
            }
            self.space
                .admit(pair.value.len() as u64)
                .and_then(|()| self.values.write_all_at(&pair.value, self.values_bytes))
                .map_err(|error| file_failed(&error))?;
            let is_possible = (REVISION_MIN..=pair.mod_revision).contains(&pair.create_revision);
            let entry = Entry {
                create_revision: if is_possible {
                    pair.create_revision
                } else {
                    pair.mod_revision
                },
                mod_revision: pair.mod_revision,
                ttl: pair.lease.max(0),
                value_offset: self.values_bytes,
                value_bytes: pair.value.len(),
            };
            self.values_bytes += pair.value.len() as u64;
            // A slice of the response would keep all its values in memory.
            self.entries.insert(Bytes::copy_from_slice(&pair.key), entry);
        }
        Ok(())
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns each key with its mod revision.
    pub(super) fn revisions(&self) -> impl Iterator<Item = (i64, Bytes)> {
        self.entries
            .iter()
            .map(|(key, entry)| (entry.mod_revision, key.clone()))
    }

    pub(super) fn get(&self, key: &Bytes) -> Result<Option<KeyValue>, CommandError> {
        let Some(entry) = self.entries.get(key) else {
            return Ok(None);
        };
        let mut value = vec![0; entry.value_bytes];
        self.values
            .read_exact_at(&mut value, entry.value_offset)
            .map_err(|error| file_failed(&error))?;
        Ok(Some(KeyValue {
            key: key.clone(),
            create_revision: entry.create_revision,
            mod_revision: entry.mod_revision,
            // kine does not count versions, and 0 would mean that the key does not exist.
            version: 1,
            value: value.into(),
            lease: entry.ttl,
        }))
    }

    /// Returns one lease per distinct TTL. kine does not report remaining TTLs, and itself resets them on restart.
    pub(super) fn leases(&self) -> Vec<ImportedLease> {
        let ttls: BTreeSet<i64> = self.entries.values().map(|entry| entry.ttl).collect();
        let lease = |ttl| ImportedLease {
            id: ttl,
            ttl,
            remaining_ttl: 0,
        };
        ttls.into_iter().filter(|ttl| *ttl > 0).map(lease).collect()
    }
}

fn file_failed(error: &io::Error) -> CommandError {
    CommandError::failed(format!(
        "cannot use a temporary file in {}: {error}; set TMPDIR to a writable directory with space for all \
         values in kine",
        std::env::temp_dir().display()
    ))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Builds a newly created key-value pair as kine would return it.
    pub(in crate::migrate::kine) fn pair(key: &str, revision: i64, lease: i64) -> KeyValue {
        KeyValue {
            key: key.to_owned().into(),
            create_revision: revision,
            mod_revision: revision,
            version: 0,
            value: format!("{key} at {revision}").into(),
            lease,
        }
    }

    #[test]
    fn key_is_assigned_version_and_valid_create_revision() {
        for (listed, stored) in [(0, 9), (1, 9), (2, 2), (9, 9), (10, 9)] {
            let (mut listing, mut pair) = (KineListing::new(20).unwrap(), pair("/a", 9, 60));
            pair.create_revision = listed;
            listing.add(std::slice::from_ref(&pair)).unwrap();
            (pair.create_revision, pair.version) = (stored, 1);
            assert_eq!(listing.get(&pair.key).unwrap(), Some(pair));
        }
    }

    #[test]
    fn each_positive_ttl_becomes_one_lease() {
        let mut listing = KineListing::new(20).unwrap();
        let ttls = [("/a", 3660), ("/b", 0), ("/c", 15), ("/d", 3660), ("/e", -1)];
        listing.add(&ttls.map(|(key, ttl)| pair(key, 5, ttl))).unwrap();
        let leases: Vec<_> = listing
            .leases()
            .iter()
            .map(|lease| (lease.id, lease.ttl))
            .collect();
        assert_eq!(leases, [(15, 15), (3660, 3660)]);
        assert_eq!(listing.get(&"/e".into()).unwrap().unwrap().lease, 0);
    }
}
