//! Opens the log and the store, and checks that they are consistent.

use super::{ForcedRecovery, NodeError, Random, draw_from};
use almadia_command::planted::Mutant;
use almadia_consensus::{ApplyPace, StorageHandle};
use almadia_disk::{Disk, DiskError};
use almadia_store::disk::{Damage, DiskStore, StorageError};
use almadia_store::{MemoryPlan, PagingBudget, Store};
use almadia_wal::{LogId, Wal, WalError, Writer};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use tracing::{error, info, warn};

/// A future that resolves when the WAL writer exits, with its error if it failed.
pub type WalExitFuture = Pin<Box<dyn Future<Output = Result<(), WalError>> + Send>>;

/// Runs a member's file I/O, on threads in the server and step by step in the simulator.
pub trait StorageDriver: Send + Sync {
    /// Returns the WAL options. `life` generates the numbers that distinguish a reused segment's data from stale data.
    fn log_options(&mut self, life: Box<dyn FnMut() -> u64 + Send>) -> almadia_wal::Options;

    /// Returns the options for writing and verifying store files.
    fn store_options(&self) -> almadia_store::disk::Options {
        almadia_store::disk::Options::deterministic()
    }

    /// The store's memory budget; `None` keeps everything in memory. Called once.
    fn paging(&self) -> Option<Arc<PagingBudget>> {
        None
    }

    /// Overrides the checkpoint interval, in log bytes. Log retention scales with this value.
    fn checkpoint_bytes(&self) -> Option<u64> {
        None
    }

    /// Returns the simulated apply latency, if any. Called once.
    fn apply_pace(&self) -> Option<ApplyPace> {
        None
    }

    /// Receives the store before the log is replayed, so that a simulator can observe the replay. Called once.
    fn observe_store(&self, _store: &Store) {}

    /// Starts the WAL writer, which runs until the log is closed.
    ///
    /// # Errors
    /// Fails if a thread cannot be spawned.
    fn drive_log(&mut self, wal: &Wal, writer: Writer) -> io::Result<()>;

    /// Starts the storage thread.
    ///
    /// # Errors
    /// Fails if a thread cannot be spawned.
    fn drive_store(&mut self, keeper: DiskStore) -> io::Result<StorageHandle>;

    /// Waits for all pending WAL writes. Called once, after the log has been closed.
    fn log_end(&mut self) -> WalExitFuture;
}

pub(super) fn open(
    disk: &Arc<dyn Disk>,
    random: &Random,
    driver: &mut dyn StorageDriver,
    recovery: Option<&ForcedRecovery>,
) -> Result<(Wal, Store, StorageHandle), NodeError> {
    refuse_without_log(&**disk)?;
    let (mut options, paging) = (driver.log_options(draw_from(random)), driver.paging());
    let tail_bytes = MemoryPlan::of(paging.as_deref()).log_buffer_bytes() / 2;
    options.tail_bytes_max = options.tail_bytes_max.min(tail_bytes as usize);
    let (wal, mut writer, recovered) = Wal::open(disk.clone(), options)?;
    info!(last = ?recovered.last, "opened the WAL");
    if let Some(bit) = &recovered.mended {
        warn!(
            file = bit.file,
            offset = bit.offset,
            bit = bit.bit,
            "repaired a single-bit error in the WAL; check the disk for hardware errors"
        );
    }
    let (mut keeper, mut store) =
        DiskStore::open_paged(disk.clone(), driver.store_options(), paging.as_ref())?;
    refuse_gap(&keeper, recovered.purged)?;
    let index_bytes = store.views().load().memory().index_bytes;
    if let Some(budget_bytes) = paging
        .map(|paging| paging.budget_bytes())
        .filter(|budget| *budget < index_bytes)
    {
        if Mutant::StartRefusesIndex.is_planted() {
            return Err(NodeError::BudgetTooSmall {
                budget_bytes,
                index_bytes,
            });
        }
        // Deletions and a leader with a larger budget can cause this, and only a running member can compact.
        warn!(
            index_bytes,
            budget_bytes,
            "the key index exceeds the memory budget; this member uses more memory than configured"
        );
    }
    for damage in keeper.damages() {
        error!(%damage, "found a corrupt store file; recovering from the previous checkpoint and the WAL. Check the disk \
         for hardware errors");
    }
    info!(revision = %store.views().load().revision(), "opened the store");
    // An empty log with a vote was not lost: a new member installed a snapshot and crashed before recording the log's
    // start.
    let applied = store.views().load().applied().0.get();
    if recovered.is_blank() && applied > 0 && !Mutant::LostLogIgnored.is_planted() {
        return Err(NodeError::LogMissing {
            store: format!("entries up to {applied}"),
        });
    }
    keeper.open_retained_history(&mut store)?;
    if let Some(recovery) = recovery {
        recovery.run(&**disk, &wal, &mut writer, &store.views().load())?;
    }
    driver.observe_store(&store);
    let keeper = driver.drive_store(keeper).map_err(NodeError::Threads)?;
    driver.drive_log(&wal, writer).map_err(NodeError::Threads)?;
    Ok((wal, store, keeper))
}

/// Fails if the store exists but the WAL is missing, because the member would vote under its old ID without the entries
/// that it acknowledged. The first WAL segment is durable before the first manifest is written, so a manifest without a
/// segment means that the WAL was deleted.
fn refuse_without_log(disk: &dyn Disk) -> Result<(), NodeError> {
    let root = disk.list("")?;
    let manifest = root.into_iter().find(|name| name.starts_with("MANIFEST-"));
    match manifest {
        Some(store) if !has_segment(disk)? && !Mutant::LostLogIgnored.is_planted() => {
            Err(NodeError::LogMissing { store })
        }
        _ => Ok(()),
    }
}

/// Fails if a corrupt checkpoint forced a fallback to an older one, and the log is purged beyond it. This can happen
/// after a restore, a snapshot, or a crash that lost log entries covered by the newest checkpoint.
fn refuse_gap(keeper: &DiskStore, purged: Option<LogId>) -> Result<(), StorageError> {
    let (applied, _) = keeper.checkpointed();
    let Some(purged) = purged.filter(|purged| purged.index > applied) else {
        return Ok(());
    };
    let gap = Damage {
        name: "wal/".to_owned(),
        why: format!(
            "the log begins after entry {}, but the newest readable checkpoint ends at entry {applied}",
            purged.index
        ),
    };
    Err(StorageError::NothingValid([keeper.damages(), &[gap]].concat()))
}

/// Returns true if the WAL has a segment. Preallocated files do not count, because they hold no live data.
fn has_segment(disk: &dyn Disk) -> Result<bool, DiskError> {
    let is_segment = |name: &String| {
        let number = name.strip_suffix(".wal");
        number.is_some_and(|number| number.len() == 16 && number.bytes().all(|byte| byte.is_ascii_digit()))
    };
    Ok(disk.list("wal")?.iter().any(is_segment))
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_disk::MemDisk;

    /// A driver that does no I/O, so that the disk contains only the writes made during startup.
    struct NoopDriver;

    impl StorageDriver for NoopDriver {
        fn log_options(&mut self, life: Box<dyn FnMut() -> u64 + Send>) -> almadia_wal::Options {
            almadia_wal::Options::new(life, Box::new(|error| panic!("{error}")))
        }

        fn drive_log(&mut self, _: &Wal, _: Writer) -> io::Result<()> {
            Ok(())
        }

        fn drive_store(&mut self, keeper: DiskStore) -> io::Result<StorageHandle> {
            StorageHandle::spawn_thread(keeper)
        }

        fn log_end(&mut self) -> WalExitFuture {
            Box::pin(std::future::ready(Ok(())))
        }
    }

    fn opened(disk: &MemDisk) -> Result<(), NodeError> {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let random: Random = Arc::new(|| 7);
        open(&disk, &random, &mut NoopDriver, None).map(drop)
    }

    /// A member that lost its wal/ must not vote under its old ID, even if the store is empty.
    #[test]
    fn store_without_wal_is_rejected() {
        let disk = MemDisk::new();
        opened(&disk).unwrap();
        disk.create("MANIFEST-77").unwrap();
        let kept = disk.list("wal").unwrap();
        assert!(has_segment(&disk).unwrap(), "{kept:?}");
        for name in kept {
            disk.remove(&format!("wal/{name}")).unwrap();
        }
        disk.create("wal/spare-1.wal").unwrap();
        let refused = opened(&disk).unwrap_err();
        assert!(
            matches!(&refused, NodeError::LogMissing { store } if store.starts_with("MANIFEST-")),
            "{refused}"
        );
        assert!(!has_segment(&disk).unwrap(), "a refused start makes no new log");
    }

    /// After a restore, or a crash that lost checkpointed entries, the log does not reach the previous checkpoint.
    #[test]
    fn checkpoint_fallback_requires_contiguous_log() {
        use almadia_command::{LogIndex, Term};
        for (purged, is_usable) in [(5, true), (6, false)] {
            let disk = MemDisk::new();
            let shared: Arc<dyn Disk> = Arc::new(disk.clone());
            let (wal, mut writer, _) =
                Wal::open(shared.clone(), NoopDriver.log_options(Box::new(|| 7))).unwrap();
            wal.purge_to(almadia_wal::LogId {
                term: Term(2),
                index: LogIndex(purged),
            });
            while writer.step().unwrap() {}
            wal.close();
            let (mut keeper, mut store) = DiskStore::open(shared, NoopDriver.store_options()).unwrap();
            for applied in [5, 9] {
                store.note_applied(LogIndex(applied), Term(2));
                keeper.checkpoint(&store.publish()).unwrap();
            }
            drop((keeper, store));
            disk.flip_bit("MANIFEST-3", 20, 0);
            match opened(&disk) {
                Ok(()) => assert!(is_usable),
                Err(refused) => {
                    let text = refused.to_string();
                    assert!(!is_usable, "{text}");
                    assert!(
                        text.contains("MANIFEST-3") && text.contains("restore a backup"),
                        "{text}"
                    );
                }
            }
        }
    }

    /// A new member installed a snapshot and lost power before recording the log's start, so the log has only a vote.
    /// The member must start. Without the vote, the log was never written and is rejected.
    #[test]
    fn empty_log_with_vote_is_accepted() {
        for has_vote in [false, true] {
            let disk = MemDisk::new();
            let shared: Arc<dyn Disk> = Arc::new(disk.clone());
            let options = almadia_wal::Options::new(Box::new(|| 7), Box::new(|error| panic!("{error}")));
            let (wal, mut writer, _) = Wal::open(shared.clone(), options).unwrap();
            if has_vote {
                let vote = almadia_wal::Vote {
                    term: almadia_command::Term(2),
                    member: almadia_command::MemberId(5),
                    committed: true,
                };
                wal.save_vote(vote, Box::new(|saved| saved.unwrap()));
            }
            while writer.step().unwrap() {}
            wal.close();
            let (mut keeper, mut store) =
                DiskStore::open(shared, almadia_store::disk::Options::deterministic()).unwrap();
            store.note_applied(almadia_command::LogIndex(9), almadia_command::Term(2));
            keeper.checkpoint(&store.publish()).unwrap();
            drop((keeper, store));
            match opened(&disk) {
                Ok(()) => assert!(has_vote),
                Err(refused) => {
                    assert!(!has_vote, "{refused}");
                    assert!(matches!(refused, NodeError::LogMissing { .. }), "{refused}");
                }
            }
        }
    }
}
