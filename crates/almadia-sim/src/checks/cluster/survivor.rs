//! Checks snapshots and forced recovery on the only surviving member of a cluster.
//!
//! The disk of a running member is copied twice in each run. At the end a member starts alone on each copy, first
//! normally and then with `--force-new-cluster`. The run itself is not affected.

use super::Observation;
use super::commit::CommittedTerms;
use super::state::Reference;
use crate::rng::{SeededRng, mix};
use crate::world::host::{Host, seeded_runtime};
use almadia_command::{ClusterId, GroupId};
use almadia_consensus::{DialError, DialFuture, Lane, PeerAddress, PeerNetwork, StorageHandle};
use almadia_disk::{MemDisk, PowerLossMode};
use almadia_member::node::{ForceNewCluster, Node, NodeOptions, Random, StorageDriver, WalExitFuture};
use almadia_store::View;
use almadia_store::disk::DiskStore;
use almadia_wal::{LogId, Options, Wal, Writer};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Time range in which disks are copied. Even the shortest runs cover it.
const DUE_MS: std::ops::Range<u64> = 3_000..15_000;

/// Startup timeout for a member on an in-memory disk.
const START_MAX: Duration = Duration::from_secs(5);

/// A copy of a member's disk, with the cluster's state at the time of the copy.
struct DiskImage {
    disk: MemDisk,
    group: GroupId,
    name: String,
    cluster: ClusterId,
    at_ms: u64,
    /// Last entry of the synced log.
    last: LogId,
    /// Minimum index that the member's snapshot must cover.
    applied_min: u64,
    /// Highest commit index of any member.
    committed: u64,
}

/// The disk images taken during a run.
#[derive(Default)]
pub struct SurvivorImages {
    /// Image of a member killed after applying its whole log, so that no later entry carries the commit index.
    killed: Option<DiskImage>,
    /// Image of a member that lost power with entries it did not know to be committed.
    powerless: Option<DiskImage>,
}

impl SurvivorImages {
    /// Copies the member's disk if a copy is due and the member is in a suitable state.
    pub fn look(&mut self, observation: &Observation, host: &Host, committed: &CommittedTerms, now_ms: u64) {
        let Some(last) = observation.wal.last() else {
            return;
        };
        let applied = observation.view.applied().0.0;
        let has_tail = last.index.0 > observation.committed;
        let slot = if has_tail {
            &mut self.powerless
        } else {
            &mut self.killed
        };
        let due_ms =
            DUE_MS.start + mix(observation.cluster.0 ^ u64::from(has_tail)) % (DUE_MS.end - DUE_MS.start);
        let is_due = slot.is_none() && now_ms >= due_ms && (has_tail || applied == last.index.0);
        // A member that is a majority by itself cannot lose quorum.
        let needs_peers =
            |member: almadia_member::Member| member.members().iter().filter(|one| one.votes).count() >= 3;
        if !(is_due
            && observation.is_log_settled
            && host.is_sound(now_ms)
            && host.member().is_some_and(needs_peers))
        {
            return;
        }
        *slot = Some(DiskImage {
            disk: match has_tail {
                true => host.disk.after_power_loss(PowerLossMode::Seeded(now_ms)),
                false => host.disk.copy(),
            },
            group: host.flags.group,
            name: host.flags.name.clone(),
            cluster: observation.cluster,
            at_ms: now_ms,
            last,
            // A failed write of the commit index is not fatal; the snapshot's warning covers that case.
            applied_min: if has_tail || host.has_had_disk_errors {
                0
            } else {
                applied
            },
            committed: committed.len(),
        });
    }

    /// Starts a member on each copy.
    pub fn check(&self, committed: &CommittedTerms, reference: &Reference) -> Result<(), String> {
        self.killed.iter().chain(&self.powerless).try_for_each(|image| {
            let checked = seeded_runtime(image.at_ms).block_on(image.check(committed, reference));
            checked.map_err(|text| {
                format!(
                    "{} alone, with its disk of {} ms: {text}",
                    image.name, image.at_ms
                )
            })
        })
    }
}

impl DiskImage {
    async fn check(&self, committed: &CommittedTerms, reference: &Reference) -> Result<(), String> {
        // A fault may have silently corrupted the disk. Other checks verify that members start.
        let Ok(restarted) = self.start(false).await else {
            return Ok(());
        };
        let view = restarted.member().view();
        let applied = view.applied().0.0;
        if !(self.applied_min..=self.committed).contains(&applied) {
            return Err(format!(
                "its snapshot is of entry {applied}; it had served {}, and {} were committed",
                self.applied_min, self.committed
            ));
        }
        is_state_after(applied, &view, reference)?;
        if restarted.member().confirm_snapshot().await.is_ok() {
            return Err("it reports its snapshot as complete without a quorum".to_owned());
        }
        self.check_forced(committed, reference)
            .await
            .map_err(|text| format!("forced, {text}"))
    }

    async fn check_forced(&self, committed: &CommittedTerms, reference: &Reference) -> Result<(), String> {
        let forced = self.start(true).await?;
        let (member, last) = (forced.member(), self.last);
        let view = member.view();
        let rows = member.log(last.index, 1).await?.rows;
        let is_replaced = rows
            .iter()
            .any(|row| row.index == last.index && row.term != last.term);
        if is_replaced || view.applied().0 <= last.index {
            return Err(format!(
                "it has not kept and applied its log up to entry {}",
                last.index
            ));
        }
        if committed.term_at(last.index.0) == Some(last.term.0) {
            is_state_after(last.index.0, &view, reference)?;
        }
        if member.cluster() == self.cluster || member.members().len() != 1 {
            return Err(format!(
                "it is in cluster {} with {:?}",
                member.cluster(),
                member.members()
            ));
        }
        member
            .read_barrier()
            .await
            .map_err(|error| format!("it serves no read: {error}"))
    }

    async fn start(&self, is_forced: bool) -> Result<Node, String> {
        let mut force = ForceNewCluster::default();
        force.is_set = is_forced;
        let rng = Mutex::new(SeededRng::new(self.at_ms, "survivor"));
        let random: Random = Arc::new(move || rng.lock().expect("drawing a number does not panic").draw());
        let options = NodeOptions::new(self.group, self.name.clone());
        let start = async {
            let opened = Node::open_with(options, Arc::new(self.disk.copy()), random, &force)?;
            let target_size = Box::new(watch::channel(None).1);
            opened
                .connect(Arc::new(IsolatedHost))?
                .start(target_size, Box::new(IsolatedHost))
                .await
        };
        let started = timeout(START_MAX, start)
            .await
            .map_err(|_| "it does not start".to_owned())?;
        started.map_err(|error| format!("it does not start: {error}"))
    }
}

/// Checks that a view has the keys and the history of the committed entries up to `index`.
fn is_state_after(index: u64, view: &View, reference: &Reference) -> Result<(), String> {
    let wanted = reference.revision_after(index);
    if wanted != Some(view.revision().0) {
        return Err(format!(
            "it is at revision {} after entry {index}, wanted {wanted:?}",
            view.revision()
        ));
    }
    reference.check_whole(view)
}

/// A machine without peers and without faults.
struct IsolatedHost;

impl PeerNetwork for IsolatedHost {
    fn dial(&self, to: PeerAddress, _: Lane) -> DialFuture {
        Box::pin(std::future::ready(Err(DialError::Unreachable {
            name: to.name,
            url: to.urls.join(","),
            reason: "lost for good".to_owned(),
        })))
    }
}

impl StorageDriver for IsolatedHost {
    fn log_options(&mut self, life: Box<dyn FnMut() -> u64 + Send>) -> Options {
        crate::world::incarnation::log_options(life)
    }

    fn drive_log(&mut self, _: &Wal, mut writer: Writer) -> io::Result<()> {
        tokio::spawn(async move {
            while writer.step().is_ok() {
                sleep(Duration::from_millis(1)).await;
            }
        });
        Ok(())
    }

    fn drive_store(&mut self, keeper: DiskStore) -> io::Result<StorageHandle> {
        Ok(StorageHandle::spawn_inline(keeper))
    }

    fn log_end(&mut self) -> WalExitFuture {
        Box::pin(std::future::ready(Ok(())))
    }
}
