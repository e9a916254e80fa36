//! Compares an eagerly evicting store with the model while its segments are being corrupted.

use super::*;
use almadia_command::Entry;
use almadia_disk::{Disk, MemDisk};
use almadia_store::PagingBudget;
use almadia_store::disk::{ArchiveSource, DiskStore, Options};

/// A maintenance action that follows a command.
#[derive(Clone, Copy, Debug)]
pub(super) enum MaintenanceAction {
    Nothing,
    Checkpoint,
    Garbage,
    Defragment,
    Restart,
    Rot(usize),
}

pub(super) fn chore() -> impl Strategy<Value = MaintenanceAction> {
    prop_oneof![
        3 => Just(MaintenanceAction::Nothing),
        6 => Just(MaintenanceAction::Checkpoint),
        3 => Just(MaintenanceAction::Garbage),
        2 => Just(MaintenanceAction::Defragment),
        1 => Just(MaintenanceAction::Restart),
        2 => any::<usize>().prop_map(MaintenanceAction::Rot),
    ]
}

pub(super) struct Member {
    disk: MemDisk,
    disk_store: DiskStore,
    pub(super) store: Store,
    /// Every record ever written, standing in for the records that peers could supply.
    records: Vec<Record>,
}

impl Member {
    pub(super) fn open(disk: MemDisk, records: Vec<Record>) -> Self {
        let options = Options {
            segment_bytes: 200,
            block_bytes: 40,
            small_segments_max: 3,
            ..Options::deterministic()
        };
        let (disk_store, store) =
            DiskStore::open_paged(Arc::new(disk.clone()), options, Some(&PagingBudget::eager(1)))
                .expect("the state opens");
        assert_eq!(disk_store.damages(), []);
        Self {
            disk,
            disk_store,
            store,
            records,
        }
    }

    fn apply(
        &mut self,
        index: LogIndex,
        command: &Command,
    ) -> Result<NormalizedResponse, almadia_store::Refusal> {
        self.apply_entry(index, &command.clone().into())
    }

    /// Applies an entry. A command that encounters corruption has no effect, and applies normally after the repair.
    pub(super) fn apply_entry(
        &mut self,
        index: LogIndex,
        entry: &Entry,
    ) -> Result<NormalizedResponse, almadia_store::Refusal> {
        let before = self.store.revision();
        let outcome = self
            .store
            .try_apply_entry(index, TERM, entry, true)
            .unwrap_or_else(|_| {
                self.repair();
                self.store.apply_entry(index, TERM, entry)
            });
        self.records
            .extend(self.store.publish().records_after(before).cloned());
        self.repair();
        let mut answer = outcome.result?;
        self.store.publish().load_answer(&mut answer)?;
        Ok(NormalizedResponse::from(&answer))
    }

    pub(super) fn backup(&mut self) -> Vec<u8> {
        let snapshot = self.disk_store.snapshot(&self.store.publish());
        let (archive, mut bytes) = (ArchiveSource::new(snapshot.expect("the disk works")), Vec::new());
        while (bytes.len() as u64) < archive.bytes() {
            bytes.extend(archive.read(bytes.len() as u64, 1 << 20).expect("the disk works"));
        }
        bytes
    }

    pub(super) fn repair(&mut self) {
        let view = self.store.publish();
        while self.disk_store.scrub_all(&view).is_err() || view.has_damage() {
            assert!(view.has_damage(), "a scrub reports what it cannot repair");
            let missing = self
                .disk_store
                .repair_damaged(&view, Vec::new())
                .expect("the disk works");
            let supplied = self
                .records
                .iter()
                .filter(|record| missing.contains(&record.position()));
            assert_eq!(
                self.disk_store
                    .repair_damaged(&view, supplied.cloned().collect())
                    .expect("the disk works"),
                []
            );
        }
        self.store.compact_slice(0);
    }

    pub(super) fn after(mut self, chore: MaintenanceAction) -> Self {
        let view = self.store.publish();
        if !matches!(chore, MaintenanceAction::Nothing) {
            self.disk_store.checkpoint(&view).expect("the disk works");
        }
        match chore {
            MaintenanceAction::Nothing | MaintenanceAction::Checkpoint => {}
            MaintenanceAction::Garbage => {
                while self.disk_store.collect_garbage(&view).expect("the disk works") {}
            }
            MaintenanceAction::Defragment => {
                while self
                    .disk_store
                    .defragment(&view, view.compacted())
                    .expect("the disk works")
                {}
            }
            MaintenanceAction::Restart => return Self::open(self.disk, self.records),
            MaintenanceAction::Rot(choice) => {
                finish_compaction(&mut self.store);
                let names = self.disk.list("seg").expect("the disk works");
                if let Some(name) = names.get(choice % names.len().max(1)) {
                    self.disk
                        .flip_bit(&format!("seg/{name}"), (choice >> 8) as u64 % 80, 0);
                }
            }
        }
        self
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// Eviction affects no outcome or read. Corruption causes an error, never a wrong response, and repair is lossless.
    #[test]
    fn eviction_does_not_affect_results(steps in steps(), chores in vec(chore(), 60), reads in reads(), defers in any::<bool>()) {
        let (mut member, mut model, mut kept) = (Member::open(MemDisk::new(), Vec::new()), ReferenceStore::new(), Vec::new());
        for ((step, chore), index) in steps.iter().zip(chores).zip(1..) {
            if defers {
                member.store.enable_range_tombstones();
            }
            prop_assert_eq!(member.apply(LogIndex(index), &step.command), model.apply(&step.command));
            member = member.after(chore);
            member.store.compact_slice(step.slice);
            let view = member.store.publish();
            if let MaintenanceAction::Rot(_) = chore {
                kept.clear();
                for range in &reads.ranges {
                    let said = said_range(&view, range);
                    prop_assert!(said == model.read(range) || said == Err(almadia_store::Refusal::Corrupt));
                }
            } else if step.keep {
                kept.push((view, model.clone(), member.records.len()));
            }
        }
        member.repair();
        let check = if defers { check_records } else { check_view };
        check(&member.store.publish(), &model, &member.records, &reads);
        for (view, model, made) in &kept {
            check(view, model, &member.records[..*made], &reads);
        }
        let mut member = member.after(MaintenanceAction::Restart);
        let view = member.store.publish();
        prop_assert_eq!(view.memory().record_bytes, 0);
        check_view(&view, &model, &member.records, &reads);
        // A watch may start at the compacted revision.
        let watched = member.records.iter().filter(|record| record.mod_revision() >= view.compacted());
        prop_assert!(view.records_after(Revision(0)).eq(watched));
    }
}
