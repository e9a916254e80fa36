//! Tests the lease table in isolation: sharing between views, and decoding arbitrary bytes.

use super::*;
use crate::store::Store;
use almadia_command::{Command, Kind, LeaseRemaining, Put};
use proptest::collection::vec;
use proptest::prelude::*;

const TERM: Term = Term(3);

fn grant(id: i64, ttl: i64) -> Command {
    Kind::LeaseGrant(LeaseGrant { id, ttl }).into()
}

fn put(key: &'static str, lease: i64) -> Command {
    let put = Put {
        key: Bytes::from_static(key.as_bytes()),
        lease,
        ..Put::default()
    };
    Kind::Put(put).into()
}

fn note(term: u64, id: i64, remaining_ms: i64) -> Command {
    let leases = vec![LeaseRemaining {
        id,
        remaining_ms,
        granted: 0,
    }];
    Kind::LeaseCheckpoint(LeaseCheckpoint { leases, term }).into()
}

/// A test store that applies commands sequentially.
struct LeaseFixture(Store);

impl LeaseFixture {
    fn of(commands: impl IntoIterator<Item = Command>) -> Self {
        let mut run = Self(Store::empty());
        for command in commands {
            let result = run.apply(&command);
            assert!(result.is_ok(), "{command:?}: {result:?}");
        }
        run
    }

    fn apply(&mut self, command: &Command) -> Result<CommandResponse, Refusal> {
        let index = self.0.publish().applied().0.next();
        self.0.apply(index, TERM, command).result
    }

    fn table(&mut self) -> LeaseTable {
        self.0.publish().leases().clone()
    }
}

#[test]
fn changes_since_reports_only_lease_changes() {
    let mut run = LeaseFixture::of([grant(1, 10), grant(2, 20)]);
    let before = run.table();
    run.apply(&put("k", 1)).unwrap();
    let with_key = run.table();
    assert_eq!(with_key.changes_since(&before).count(), 0);
    assert_ne!(with_key, before);
    run.apply(&note(TERM.0, 1, 4000)).unwrap();
    run.apply(
        &Kind::LeaseRevoke(LeaseRevoke {
            id: 2,
            expired_in_term: 0,
            granted: 0,
        })
        .into(),
    )
    .unwrap();
    run.apply(&grant(2, 20)).unwrap();
    run.apply(&grant(-5, 7)).unwrap();
    let after = run.table();
    let lease = |ttl, remaining_ms, granted| Lease {
        ttl,
        remaining_ms,
        granted: LogIndex(granted),
    };
    let changes: Vec<LeaseChange> = after.changes_since(&before).collect();
    let expected = [
        LeaseChange::Granted(LeaseId(-5), lease(7, 0, 7)),
        LeaseChange::Noted(LeaseId(1), lease(10, 4000, 1)),
        // The same id, another lease.
        LeaseChange::Granted(LeaseId(2), lease(20, 0, 6)),
    ];
    assert_eq!(changes, expected);
    let back: Vec<LeaseChange> = before.changes_since(&after).collect();
    assert_eq!(back[0], LeaseChange::Ended(LeaseId(-5)));
    assert_eq!(back.len(), 3);
}

/// Lease timing reported by the leader of an earlier term has no effect.
#[test]
fn commands_from_stale_term_are_rejected() {
    let mut run = LeaseFixture::of([grant(1, 10), put("k", 1)]);
    for term in [2, 4, 0] {
        assert_eq!(run.apply(&note(term, 1, 5)), Err(Refusal::StaleTerm));
    }
    for expired_in_term in [2, 4] {
        let revoke = LeaseRevoke {
            id: 1,
            expired_in_term,
            granted: 0,
        };
        assert_eq!(
            run.apply(&Kind::LeaseRevoke(revoke).into()),
            Err(Refusal::StaleTerm)
        );
    }
    assert_eq!(run.table().get(LeaseId(1)).unwrap().remaining_ms, 0);
    let revoke = LeaseRevoke {
        id: 1,
        expired_in_term: TERM.0,
        granted: 0,
    };
    assert_eq!(
        run.apply(&Kind::LeaseRevoke(revoke).into()),
        Ok(CommandResponse::LeaseRevoke)
    );
    assert!(run.table().is_empty());
}

/// The other leases in the checkpoint are still updated.
#[test]
fn checkpoint_skips_revoked_leases() {
    let mut run = LeaseFixture::of([grant(1, 10)]);
    let leases = [(9, 1), (1, 2)].map(|(id, remaining_ms)| LeaseRemaining {
        id,
        remaining_ms,
        granted: 0,
    });
    let noted = LeaseCheckpoint {
        leases: leases.to_vec(),
        term: TERM.0,
    };
    assert_eq!(
        run.apply(&Kind::LeaseCheckpoint(noted).into()),
        Ok(CommandResponse::LeaseCheckpoint)
    );
    assert_eq!(run.table().get(LeaseId(1)).unwrap().remaining_ms, 2);
    assert_eq!(run.table().len(), 1);
}

/// The encoding must remain compatible with version 0.2.
#[test]
fn golden_bytes() {
    let mut run = LeaseFixture::of([grant(-2, 10), note(TERM.0, -2, 300)]);
    let golden = [
        10, 16, 9, 254, 255, 255, 255, 255, 255, 255, 255, 16, 10, 24, 172, 2, 32, 1,
    ];
    let table = run.table();
    assert_eq!(table.encode().as_ref(), golden);
    assert_eq!(LeaseTable::decode(Bytes::copy_from_slice(&golden)), Ok(table));
}

#[test]
fn put_with_same_lease_leaves_table_unchanged() {
    let mut run = LeaseFixture::of([grant(1, 10), put("k", 1)]);
    let before = run.table();
    run.apply(&put("k", 1)).unwrap();
    let after = run.table();
    assert_eq!(after, before);
    assert!(after.leases.ptr_eq(&before.leases));
}

proptest! {
    #[test]
    fn decode_does_not_panic_on_arbitrary_bytes(bytes in vec(any::<u8>(), 0..80)) {
        let _ = LeaseTable::decode(bytes.into());
    }

    /// A table round-trips, and decoding corrupt bytes does not panic.
    #[test]
    fn table_round_trips(
        leases in vec((1_i64..40, 1_i64..100, 0_i64..2000, any::<u64>()), 0..30),
        at in any::<prop::sample::Index>(),
        with in any::<u8>(),
    ) {
        let mut table = LeaseTable::default();
        for (id, ttl, remaining_ms, granted) in leases {
            table.leases.insert(LeaseId(id), Lease { ttl, remaining_ms, granted: LogIndex(granted) });
        }
        let bytes = table.encode();
        prop_assert_eq!(LeaseTable::decode(bytes.clone()), Ok(table));
        if !bytes.is_empty() {
            let mut damaged = bytes.to_vec();
            let at = at.index(damaged.len());
            damaged[at] = with;
            let _ = LeaseTable::decode(damaged.into());
        }
    }
}

/// A leader's command for an old lease must not affect a newly granted lease with the same ID.
#[test]
fn reused_id_identifies_a_new_lease() {
    let mut run = LeaseFixture::of([grant(7, 10)]);
    let granted = run.table().get(LeaseId(7)).unwrap().granted.0;
    let end = |granted, expired_in_term| {
        let revoke = LeaseRevoke {
            id: 7,
            expired_in_term,
            granted,
        };
        Kind::LeaseRevoke(revoke).into()
    };
    run.apply(&end(0, 0)).unwrap();
    run.apply(&grant(7, 10)).unwrap();
    assert_eq!(run.apply(&end(granted, TERM.0)), Err(Refusal::LeaseNotFound));
    let leases = vec![LeaseRemaining {
        id: 7,
        remaining_ms: 1,
        granted,
    }];
    let note = Kind::LeaseCheckpoint(LeaseCheckpoint { leases, term: TERM.0 });
    run.apply(&note.into()).unwrap();
    let lease = run.table().get(LeaseId(7)).unwrap();
    assert_eq!(lease.remaining_ms, 0);
    assert_eq!(
        run.apply(&end(lease.granted.0, TERM.0)),
        Ok(CommandResponse::LeaseRevoke)
    );
}

#[test]
fn leases_and_their_keys_count_as_index_memory() {
    let index_bytes = |run: &mut LeaseFixture| run.0.publish().memory().index_bytes;
    let [plain, attached] = [0, 7].map(|lease| {
        let puts = (1..=100).map(|byte| {
            let key = vec![byte; 1000].into();
            Kind::Put(Put {
                key,
                lease,
                ..Put::default()
            })
            .into()
        });
        index_bytes(&mut LeaseFixture::of([grant(7, 60)].into_iter().chain(puts)))
    });
    assert!(attached >= plain + 100_000, "{attached} and {plain}");
    assert!(index_bytes(&mut LeaseFixture::of((1..=100).map(|id| grant(id, 60)))) > 10_000);
}
