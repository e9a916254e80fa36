//! Imports history into a store that evicts and restarts, and compares it with the model.

use super::paged::{MaintenanceAction, Member, chore};
use super::*;
use almadia_command::{Import, ImportBatch, ImportedLease, ImportedRecord, Kind, Put};
use almadia_disk::MemDisk;
use almadia_store::{ImportRefusal, RecordParts, Refusal};
use prost::Message;

fn apply(store: &mut Store, kind: Kind) -> Result<CommandResponse, Refusal> {
    let index = LogIndex(store.publish().applied().0.0 + 1);
    store.apply(index, TERM, &kind.into()).result
}

pub(super) fn batch(records: &[Record], revision: i64) -> ImportBatch {
    let imported = |record: &Record| ImportedRecord {
        sub: record.sub(),
        encoded: record.encoded().to_vec().into(),
    };
    ImportBatch {
        records: records.iter().map(imported).collect(),
        revision,
        ..ImportBatch::default()
    }
}

pub(super) fn step(importer: u64, step: u64, batch: &ImportBatch) -> Kind {
    Kind::Import(Import {
        source: 0,
        importer,
        step,
        part: batch.encode_to_vec().into(),
        is_last_part: true,
    })
}

fn put() -> Kind {
    Kind::Put(Put {
        key: "k".into(),
        ..Put::default()
    })
}

proptest! {
    /// Every step arrives twice, and batches arrive in parts with checkpoints and restarts between them.
    #[test]
    fn imported_store_matches_model(steps in steps(), chores in vec(chore(), 20), reads in reads()) {
        let (mut source, mut model) = (Store::empty(), ReferenceStore::new());
        for (step, index) in steps.iter().zip(1..) {
            prop_assert_eq!(source.apply_unheard(LogIndex(index), TERM, &step.command), model.apply(&step.command).is_ok());
        }
        let source = source.publish();
        let kept = kept_records(&source);
        let revisions = kept.chunk_by(|one, other| one.mod_revision().0 / 3 == other.mod_revision().0 / 3);
        let batches = revisions.map(|records| batch(records, records[records.len() - 1].mod_revision().0));
        let leases = source.leases().iter().map(|(id, lease)| ImportedLease { id: id.0, ttl: lease.ttl, remaining_ttl: 0 });
        let last = ImportBatch { is_final: true, leases: leases.collect(), ..batch(&[], model.revision) };

        let (mut member, mut import) = (Member::open(MemDisk::new(), Vec::new()), Import::default());
        let mut chores = chores.into_iter().filter(|chore| !matches!(chore, MaintenanceAction::Rot(_))).cycle();
        apply(&mut member.store, Kind::Import(import.clone()))?;
        for batch in batches.chain([last]) {
            let mut rest = Bytes::from(ImportBatch { compacted: model.compacted, ..batch }.encode_to_vec());
            while !rest.is_empty() {
                prop_assert_eq!(apply(&mut member.store, put()), Err(ImportRefusal::InProgress.into()));
                (import.step, import.part, import.is_last_part) = (import.step + 1, rest.split_to(rest.len().min(40)), rest.is_empty());
                for chore in chores.by_ref().take(2) {
                    apply(&mut member.store, Kind::Import(import.clone()))?;
                    member = member.after(chore);
                    member.store.compact_slice(1);
                }
            }
        }

        let view = member.store.publish();
        check_reads(&view, &model, &reads);
        prop_assert_eq!(kept_records(&view), kept);
        prop_assert_eq!(view.leases().len(), source.leases().len());
        for (id, lease) in source.leases().iter() {
            prop_assert_eq!(view.leases().get(id).map(|lease| lease.ttl), Some(lease.ttl.max(1)));
            prop_assert!(view.leases().keys(id).eq(source.leases().keys(id)));
        }
        apply(&mut member.store, put())?;
    }
}

/// The client relies on this when it re-enables writes on etcd.
#[test]
fn only_the_newest_importer_can_finish() {
    let (mut store, last) = (
        Store::empty(),
        ImportBatch {
            is_final: true,
            ..batch(&[], 1)
        },
    );
    let answer = |is_finished| Ok(CommandResponse::Import { is_finished });
    let superseded = Err(ImportRefusal::Superseded.into());
    for (kind, expected) in [
        (step(1, 1, &last), superseded.clone()),
        (step(1, 0, &last), answer(false)),
        (step(2, 0, &last), answer(false)),
        (step(1, 1, &last), superseded.clone()),
        (step(2, 2, &last), superseded.clone()),
        (
            Kind::Import(Import {
                source: 9,
                ..Import::default()
            }),
            Err(ImportRefusal::OtherSource.into()),
        ),
        (step(2, 1, &last), answer(true)),
        (step(2, 2, &last), superseded.clone()),
        (step(3, 0, &last), answer(true)),
        (step(3, 1, &last), superseded),
    ] {
        assert_eq!(apply(&mut store, kind), expected);
    }
}

#[test]
fn import_rejects_non_empty_store() {
    let mut store = Store::empty();
    apply(&mut store, put()).unwrap();
    assert_eq!(
        apply(&mut store, Kind::Import(Import::default())),
        Err(ImportRefusal::NotEmpty.into())
    );
}

#[test]
fn inconsistent_batch_has_no_effect() {
    let at = |main, version| {
        Record::from_parts(RecordParts {
            main: Revision(main),
            sub: 0,
            create_revision: Revision(2),
            version,
            lease: LeaseId(7),
            tombstone: version == 0,
            key: b"k",
            value: b"",
        })
    };
    let mut store = Store::empty();
    apply(&mut store, Kind::Import(Import::default())).unwrap();
    let before = store.publish();
    for wrong in [
        batch(&[at(2, 1), at(3, 3)], 3),
        batch(&[at(2, 1), at(2, 2)], 3),
        batch(&[at(2, 1), at(4, 2)], 3),
        batch(&[at(2, 0)], 2),
        ImportBatch {
            compacted: 2,
            ..batch(&[at(2, i64::MAX)], 2)
        },
        batch(&[], 0),
        batch(&[], i64::MAX),
    ] {
        assert_eq!(
            apply(&mut store, step(0, 1, &wrong)),
            Err(ImportRefusal::Inconsistent.into()),
            "{wrong:?}"
        );
        let view = store.publish();
        assert_eq!(
            (view.sizes(), view.sections()),
            (before.sizes(), before.sections())
        );
    }
    apply(&mut store, step(0, 1, &batch(&[at(2, 1), at(3, 0)], 3))).unwrap();
    assert!(
        store.publish().leases().is_empty(),
        "a placeholder goes with its last key"
    );
}
