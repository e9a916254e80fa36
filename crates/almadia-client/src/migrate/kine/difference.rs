//! Computes the differences between kine and the target, and the records that reconcile them.

use std::collections::BTreeSet;

use almadia_command::Revision;
use almadia_proto::mvccpb::KeyValue;
use almadia_snapshot::etcd::record_of;
use almadia_store::Record;
use bytes::Bytes;

use super::listing::KineListing;
use crate::error::CommandError;
use crate::output::escaped;

/// Maximum number of keys listed in a message. The rest are only counted.
const NAMED_KEYS_MAX: usize = 5;

pub(super) struct KeyspaceDiff {
    /// The keys that are missing or different in the target, ordered by their kine revision.
    written: BTreeSet<(i64, Bytes)>,
    /// The keys without a TTL that only the target has.
    deleted: Vec<Bytes>,
    /// The keys with a TTL that only the target has. kine expires these itself, so they do not imply a running client.
    expired: Vec<Bytes>,
}

impl KeyspaceDiff {
    /// The difference from an empty target. Pass all the target's keys to [`Self::compare`].
    pub(super) fn from_empty(listing: &KineListing) -> Self {
        Self {
            written: listing.revisions().collect(),
            deleted: Vec::new(),
            expired: Vec::new(),
        }
    }

    pub(super) fn compare(&mut self, listing: &KineListing, copies: &[KeyValue]) -> Result<(), CommandError> {
        for copy in copies {
            match listing.get(&copy.key)? {
                Some(original) if original == *copy => {
                    self.written.remove(&(original.mod_revision, original.key));
                }
                Some(_) => {}
                None if copy.lease == 0 => self.deleted.push(Bytes::copy_from_slice(&copy.key)),
                None => self.expired.push(Bytes::copy_from_slice(&copy.key)),
            }
        }
        Ok(())
    }

    pub(super) fn len(&self) -> usize {
        self.written.len() + self.deleted.len() + self.expired.len()
    }

    /// Describes the keys that clients have changed, or returns `None` if there are none.
    pub(super) fn describe_writes(&self) -> Option<String> {
        let keys = self.written.iter().map(|(_, key)| key).chain(&self.deleted);
        let named: Vec<String> = keys
            .take(NAMED_KEYS_MAX)
            .map(|key| format!("{:.200}", escaped(key)))
            .collect();
        match self.written.len() + self.deleted.len() - named.len() {
            _ if named.is_empty() => None,
            0 => Some(named.join(", ")),
            others => Some(format!("{} and {others} more", named.join(", "))),
        }
    }

    /// Checks that changes after the target's revision `copied`, up to kine's revision `current`, explain the difference.
    pub(super) fn check_continues(&self, copied: i64, current: i64) -> Result<(), CommandError> {
        let unexplained = match self.written.first() {
            Some((revision, key)) if *revision <= copied => Some(key),
            _ if current == copied => self.deleted.iter().chain(&self.expired).next(),
            _ => None,
        };
        let reason = match unexplained {
            _ if current < copied => format!("kine is at revision {current}"),
            Some(key) => format!("{:.200} differs without a later change in kine", escaped(key)),
            None => return Ok(()),
        };
        Err(CommandError::failed(format!(
            "revision {copied} was already copied, but {reason}. kine's database was restored or replaced, or \
             it committed a write very late; migrate into a new, empty cluster"
        )))
    }

    /// The records that follow the target's revision `copied`, in order.
    ///
    /// A listing does not reveal when a key was deleted, so tombstones are assigned the next revision. Reads cannot
    /// observe this, because all revisions before that of the listing are compacted.
    pub(super) fn records(
        &self,
        listing: &KineListing,
        copied: i64,
    ) -> impl Iterator<Item = Result<Record, CommandError>> {
        let tombstones = self
            .deleted
            .iter()
            .chain(&self.expired)
            .map(move |key| (copied + 1, key, true));
        let puts = self.written.iter().map(|(revision, key)| (*revision, key, false));
        let mut next = (0, 0);
        tombstones.chain(puts).map(move |(revision, key, is_tombstone)| {
            let sub = if revision == next.0 { next.1 } else { 0 };
            next = (revision, sub + 1);
            let pair = listing.get(key)?.unwrap_or_else(|| KeyValue {
                key: key.clone(),
                ..KeyValue::default()
            });
            record_of((Revision(revision), sub), is_tombstone, &pair).ok_or_else(|| {
                CommandError::failed(format!("kine returned an empty key at revision {revision}"))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migrate::kine::listing::tests::pair;

    /// Computes the difference between two key sets, in which each key has a revision and a TTL.
    fn between(kine: &[(&str, i64, i64)], target: &[(&str, i64, i64)]) -> (KineListing, KeyspaceDiff) {
        let pairs = |keys: &[(&str, i64, i64)]| -> Vec<KeyValue> {
            let stored = |&(key, revision, ttl): &(&str, i64, i64)| KeyValue {
                version: 1,
                ..pair(key, revision, ttl)
            };
            keys.iter().map(stored).collect()
        };
        let mut listing = KineListing::new(100).unwrap();
        listing.add(&pairs(kine)).unwrap();
        let mut difference = KeyspaceDiff::from_empty(&listing);
        difference.compare(&listing, &pairs(target)).unwrap();
        (listing, difference)
    }

    #[test]
    fn records_are_ordered_by_revision_and_begin_with_the_tombstones() {
        let (listing, difference) = between(
            &[("/new", 30, 0), ("/same", 4, 0), ("/updated", 11, 0)],
            &[
                ("/deleted", 2, 0),
                ("/expired", 3, 15),
                ("/same", 4, 0),
                ("/updated", 5, 0),
            ],
        );
        let describe = |record: Result<Record, CommandError>| {
            let record = record.unwrap();
            let kind = if record.is_tombstone() { "delete" } else { "put" };
            format!(
                "{}.{} {kind} {}",
                record.mod_revision(),
                record.sub(),
                escaped(record.key())
            )
        };
        assert_eq!(
            Vec::from_iter(difference.records(&listing, 10).map(describe)),
            [
                "11.0 delete /deleted",
                "11.1 delete /expired",
                "11.2 put /updated",
                "30.0 put /new"
            ]
        );
    }

    #[test]
    fn all_changes_except_expiry_count_as_writes() {
        let writes = |kine, target| between(kine, target).1.describe_writes();
        assert_eq!(writes(&[("/a", 2, 0)], &[("/a", 2, 0), ("/b", 3, 15)]), None);
        assert_eq!(writes(&[], &[("/a", 2, 0)]).unwrap(), "/a");
        assert_eq!(writes(&[("/a", 2, 15)], &[]).unwrap(), "/a");
        assert_eq!(writes(&[("/a", 3, 15)], &[("/a", 2, 15)]).unwrap(), "/a");
        let many = ["/a", "/b", "/c", "/d", "/e", "/f", "/g"].map(|key| (key, 2, 0));
        assert_eq!(writes(&many, &[]).unwrap(), "/a, /b, /c, /d, /e and 2 more");
    }

    #[test]
    fn detects_different_value_at_same_revision() {
        let (listing, mut difference) = between(&[("/a", 2, 0)], &[]);
        let mut copy = listing.get(&"/a".into()).unwrap().unwrap();
        copy.value = "other".into();
        difference.compare(&listing, &[copy]).unwrap();
        assert_eq!(difference.describe_writes().unwrap(), "/a");
    }

    #[test]
    fn diverged_source_is_rejected() {
        let check = |kine, target, current| {
            let checked = between(kine, target).1.check_continues(10, current);
            checked.map_err(|error| error.to_string())
        };
        assert_eq!(check(&[("/a", 11, 0)], &[("/b", 2, 0)], 12), Ok(()));
        assert_eq!(check(&[("/a", 2, 0)], &[("/a", 2, 0)], 10), Ok(()));
        assert!(check(&[], &[], 9).unwrap_err().contains("kine is at revision 9"));
        assert!(
            check(&[("/late", 10, 0)], &[], 12)
                .unwrap_err()
                .contains("/late differs")
        );
        assert!(
            check(&[], &[("/gone", 2, 15)], 10)
                .unwrap_err()
                .contains("/gone differs")
        );
    }
}
