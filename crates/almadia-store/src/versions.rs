//! Lists the uncompacted versions of one key, newest first.
//!
//! This serves the console and operators. No command depends on it.

use crate::outcome::Refusal;
use crate::record::{Record, end_of};
use crate::view::View;
use almadia_command::Revision;
use std::borrow::Cow;

impl View {
    /// Iterates over a key's versions and tombstones, newest first. `below` is an exclusive revision limit.
    ///
    /// At or below the compacted revision there is at most one: the version that a read there sees. Each step costs a search in the key's
    /// own history, independent of the size of the database.
    pub fn history(
        &self,
        key: &[u8],
        below: Option<Revision>,
    ) -> impl Iterator<Item = Result<Cow<'_, Record>, Refusal>> {
        let compacted = self.compacted();
        let end = below.map_or(end_of(self.revision), |below| (below, 0));
        let entry = self.index.get(key).filter(|_| end.0 > compacted);
        let records = entry
            .into_iter()
            .flat_map(move |entry| entry.before(end).map(move |version| entry.record(version)));
        let mut is_last = false;
        records.map_while(move |record| {
            let is_behind = std::mem::replace(&mut is_last, record.mod_revision() <= compacted);
            // A compacted deletion no longer exists, like the versions it deleted.
            let is_gone = is_last && record.is_tombstone();
            // The index does not keep the provenance of a tombstone.
            let logged = record
                .is_tombstone()
                .then(|| self.recent_at(record.position()))
                .flatten();
            (!is_behind && !is_gone).then(|| self.load(logged.unwrap_or(record)))
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::store::Store;
    use almadia_command::{
        Command, Compact, DeleteRange, Kind, LogIndex, Operation, OperationKind, Put, Revision, Term, Txn,
    };

    struct KeyHistoryFixture {
        store: Store,
        index: u64,
    }

    impl KeyHistoryFixture {
        fn new() -> Self {
            Self {
                store: Store::empty(),
                index: 0,
            }
        }

        fn apply(&mut self, kind: Kind) {
            self.index += 1;
            let outcome = self
                .store
                .apply(LogIndex(self.index), Term(1), &Command::from(kind));
            outcome.result.expect("the script is sound");
        }

        fn put(&mut self, value: &str) {
            self.apply(Kind::Put(put(value)));
        }

        fn delete(&mut self) {
            self.apply(Kind::DeleteRange(delete()));
        }

        fn compact(&mut self, revision: i64) {
            self.apply(Kind::Compact(Compact {
                revision,
                ..Compact::default()
            }));
        }

        /// Asserts the key's history. Each version is written as its revision and value, or `-` for a deletion.
        #[track_caller]
        fn check(&mut self, below: Option<i64>, expected: &[&str]) {
            let view = self.store.publish();
            let found: Vec<String> = view
                .versions(b"k", below.map(Revision))
                .map(|record| {
                    let value = String::from_utf8_lossy(record.value()).into_owned();
                    let shown = if record.is_tombstone() {
                        "-".to_owned()
                    } else {
                        value
                    };
                    format!("{} {shown}", record.mod_revision().0)
                })
                .collect();
            assert_eq!(found, expected);
        }
    }

    fn put(value: &str) -> Put {
        Put {
            key: "k".into(),
            value: value.to_owned().into(),
            ..Put::default()
        }
    }

    fn delete() -> DeleteRange {
        DeleteRange {
            key: "k".into(),
            ..DeleteRange::default()
        }
    }

    #[test]
    fn history_includes_delete_and_recreate() {
        let mut script = KeyHistoryFixture::new();
        script.check(None, &[]);
        script.put("a");
        script.put("b");
        script.delete();
        script.check(None, &["4 -", "3 b", "2 a"]);
        script.put("c");
        script.check(None, &["5 c", "4 -", "3 b", "2 a"]);
        script.check(Some(5), &["4 -", "3 b", "2 a"]);
        script.check(Some(4), &["3 b", "2 a"]);
        script.check(Some(2), &[]);
        script.check(Some(1000), &["5 c", "4 -", "3 b", "2 a"]);
    }

    #[test]
    fn compaction_keeps_version_visible_at_compacted_revision() {
        let mut script = KeyHistoryFixture::new();
        for value in ["a", "b", "c"] {
            script.put(value);
        }
        script.compact(3);
        script.check(None, &["4 c", "3 b"]);
        script.check(Some(4), &["3 b"]);
        script.check(Some(3), &[]);
        script.delete();
        script.check(None, &["5 -", "4 c", "3 b"]);
        script.put("d");
        script.compact(5);
        script.check(None, &["6 d"]);
        script.delete();
        script.compact(7);
        script.check(None, &[]);
    }

    #[test]
    fn history_lists_delete_and_put_in_same_txn() {
        let mut script = KeyHistoryFixture::new();
        script.put("a");
        let operations = [OperationKind::DeleteRange(delete()), OperationKind::Put(put("b"))];
        script.apply(Kind::Txn(Txn {
            success: operations.map(|kind| Operation { kind: Some(kind) }).into(),
            ..Txn::default()
        }));
        script.check(None, &["3 b", "3 -", "2 a"]);
        script.check(Some(3), &["2 a"]);
    }

    /// Long histories use a different representation from short ones.
    #[test]
    fn history_lists_versions_of_frequently_written_key() {
        let mut script = KeyHistoryFixture::new();
        for number in 0..300 {
            if number % 7 == 6 {
                script.delete();
            } else {
                script.put(&number.to_string());
            }
        }
        let shown = |number: i64| {
            let value = if number % 7 == 6 {
                "-".to_owned()
            } else {
                number.to_string()
            };
            format!("{} {value}", number + 2)
        };
        let all: Vec<String> = (0..300).rev().map(shown).collect();
        let all: Vec<&str> = all.iter().map(String::as_str).collect();
        script.check(None, &all);
        script.check(Some(102), &all[200..]);
    }
}
