//! Tests what this crate relies on in openraft, in virtual time.

mod storage_contract;
mod takeover;

use crate::applier::{AppliedBatch, Applier, ApplySink};
use crate::entry::to_entry;
use crate::inbound::{install, to_snapshot};
use crate::liveness::Liveness;
use crate::log_reader::LogReader;
use crate::log_storage::LogStorage;
use crate::membership::decode_stored;
use crate::network::{DialFuture, Lane, PeerAddress, PeerNetwork, Pipe};
use crate::outbound::{OutboundSnapshotSource, PeerClientFactory};
use crate::raft::{Payload, RaftEntry, RaftLogId, RaftVote, TypeConfig, from_position, to_vote};
use crate::settings::Settings;
use crate::state_machine::{Raft, RaftSnapshot, StateMachine};
use crate::storage_thread::{NewestView, StorageHandle};
use crate::wire::WireVote;
use crate::wire::control::{self, ControlRequest, ControlResponse, ResponseKind, WireVoteResponse};
use almadia_command::membership::MemberInfo;
use almadia_command::membership::bootstrap_membership;
use almadia_command::{LogIndex, MemberId, Proposal, Term, Ticket};
use almadia_disk::MemDisk;
use almadia_store::disk::{DiskStore, Options};
use almadia_store::{Store, View};
use almadia_wal::Wal;
use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::{FutureExt, TryStreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteResponse};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, RaftLogReader};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::sleep;

const OWN: MemberId = MemberId(1);

/// Last index of the test log: a three-voter membership followed by entries of term 1, none known to be committed.
const LAST_INDEX: u64 = 10;

/// Enough time for any step that does not wait for a storage job.
const STEP: Duration = Duration::from_millis(10);

/// Duration of one storage job, such as installing a snapshot.
const JOB_TIME: Duration = Duration::from_secs(1);

/// A peer that still follows the old leader does not cancel a pre-vote round. A later term does.
#[tokio::test(start_paused = true)]
async fn committed_vote_of_current_term_does_not_cancel_pre_vote() {
    let term_after_round = async |rejection_term| {
        let peers = MockPeers {
            rejection: vote(rejection_term, 3, true),
        };
        let (raft, _) = start(peers).await;
        raft.trigger().elect(true).await.unwrap();
        sleep(10 * STEP).await;
        raft.metrics().borrow_watched().current_term
    };
    assert_eq!(term_after_round(1).await, 2, "the member campaigns");
    assert_eq!(term_after_round(5).await, 5, "the member adopts the later term");
}

/// A snapshot is installed although earlier appends are still in openraft's command queue.
#[tokio::test(start_paused = true)]
async fn snapshot_install_waits_for_queued_appends() {
    let leader = vote(2, 2, true);

    let (raft, snapshot) = start_with_queued_appends(leader).await;
    assert_eq!(install(&raft, leader, snapshot).await, Ok(leader));
    sleep(STEP).await;
    assert_eq!(raft.metrics().borrow_watched().last_applied, Some(log_id(20, 2)));
}

/// openraft reads entries for replication on the consensus thread, which must not block on the disk.
#[tokio::test(start_paused = true)]
async fn consensus_thread_reads_only_in_memory_entries() {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let reader = builder.max_blocking_threads(1).build().unwrap();
    let (release, stalled) = std::sync::mpsc::channel::<()>();
    reader.spawn_blocking(move || stalled.recv());
    let mut log = log_storage(Some(reader.handle().clone()));
    sleep(STEP).await;

    let newest = log.limited_get_log_entries(LAST_INDEX - 1, LAST_INDEX);
    assert_eq!(newest.now_or_never().unwrap().unwrap().len(), 1);
    let mut all = Box::pin(log.limited_get_log_entries(0, LAST_INDEX));
    assert!(all.as_mut().now_or_never().is_none());
    drop(release);
    assert_eq!(all.await.unwrap().len() as u64, LAST_INDEX);
    reader.shutdown_background();
}

/// openraft collects all entries of a commit, and panics if a membership change does not return its membership.
#[tokio::test(start_paused = true)]
async fn entries_to_apply_have_memberships_but_no_commands() {
    let mut log = log_storage(None);
    let command = EntryPayload::Normal(Payload(Proposal::new(OWN, Ticket(1), b"large")));
    let change = EntryPayload::Membership(decode_stored(&membership()).unwrap().membership().clone());
    let entries = [(11, command), (12, change)].map(|(index, payload)| RaftEntry {
        log_id: log_id(index, 2),
        payload,
    });
    log.append(entries, IOFlushed::noop()).await.unwrap();

    let listed: Vec<_> = log.entries_stream(9..12).await.try_collect().await.unwrap();
    let ids: Vec<_> = listed.iter().map(|entry| entry.log_id).collect();
    assert_eq!(ids, [log_id(10, 1), log_id(11, 2), log_id(12, 2)]);
    assert!(matches!(listed[1].payload, EntryPayload::Blank));
    assert!(matches!(listed[2].payload, EntryPayload::Membership(_)));
}

/// Returns a member with two appends queued behind a slow snapshot installation, and a newer snapshot.
async fn start_with_queued_appends(leader: RaftVote) -> (Raft, RaftSnapshot) {
    let (raft, keeper) = start(MockPeers { rejection: leader }).await;
    let (older, newer) = (snapshot(&keeper, 5, 1).await, snapshot(&keeper, 20, 2).await);
    let installing = raft.clone();
    tokio::spawn(async move { install(&installing, leader, older).await });
    sleep(STEP).await;
    for matching in [7, 8] {
        let request = AppendEntriesRequest {
            vote: leader,
            prev_log_id: Some(log_id(matching, 1)),
            entries: Vec::new(),
            leader_commit: None,
        };
        let raft = raft.clone();
        tokio::spawn(async move { raft.append_entries(request).await });
        sleep(STEP).await;
    }
    (raft, newer)
}

/// Builds an empty snapshot, as if `keeper` had just received it.
async fn snapshot(keeper: &StorageHandle, index: u64, term: u64) -> RaftSnapshot {
    let (mut sender, mut store) = empty_store();
    store.set_membership(LogIndex(1), Term(0), membership());
    store.note_applied(LogIndex(index), Term(term));
    let header = sender.snapshot(&store.publish()).unwrap().header().clone();
    let sink = keeper.run(move |keeper| keeper.receive(&header)).await;
    to_snapshot(sink.unwrap().unwrap()).unwrap()
}

/// Starts openraft on real storage. The member has voted for member 3 in term 1 but has not seen the election result.
async fn start(peers: MockPeers) -> (Raft, StorageHandle) {
    start_on(wal(), peers).await
}

async fn start_on(wal: Wal, peers: impl PeerNetwork) -> (Raft, StorageHandle) {
    let (keeper, store) = empty_store();
    let keeper = StorageHandle::spawn_slow(keeper, || JOB_TIME);
    let liveness = Arc::new(Liveness::new(Settings::default()));
    let (log, machine, view) = storage(wal, store, keeper.clone(), None);
    let state = OutboundSnapshotSource::new(keeper.clone(), NewestView::new(move || view.load_full()));
    let network = PeerClientFactory::new(
        OWN,
        Arc::new(peers),
        state,
        Default::default(),
        Arc::default(),
        liveness,
    );
    let config = Arc::new(Settings::default().to_openraft().validate().unwrap());
    let raft = Raft::new(OWN.0, config, network, log, machine).await.unwrap();
    (raft, keeper)
}

fn storage(
    wal: Wal,
    store: Store,
    keeper: StorageHandle,
    file_runtime: Option<Handle>,
) -> (LogStorage, StateMachine, Arc<ArcSwap<View>>) {
    let liveness = Arc::new(Liveness::new(Settings::default()));
    let applier = Applier::new(
        store,
        OWN,
        Arc::new(NoopApplySink),
        Arc::default(),
        liveness.clone(),
    );
    let reader = LogReader { wal, file_runtime };
    let (machine, view) = StateMachine::new(applier, reader.clone(), keeper, Handle::current()).unwrap();
    let checkpoint = machine.newest_checkpoint();
    let log = LogStorage::new(reader, checkpoint, Default::default(), Arc::default(), liveness);
    (log, machine, view)
}

fn log_storage(file_runtime: Option<Handle>) -> LogStorage {
    let (keeper, store) = empty_store();
    storage(wal(), store, StorageHandle::spawn_inline(keeper), file_runtime).0
}

fn open_wal(disk: MemDisk) -> Wal {
    let mut options = almadia_wal::Options::new(Box::new(|| 7), Box::new(|_| {}));
    options.tail_bytes_max = 2 * size_of::<almadia_wal::Entry>();
    let (wal, mut writer, _) = Wal::open(Arc::new(disk), options).unwrap();
    tokio::spawn(async move {
        while writer.step().is_ok() {
            sleep(Duration::from_millis(1)).await;
        }
    });
    wal
}

fn wal() -> Wal {
    let wal = open_wal(MemDisk::new());
    let first = RaftEntry {
        log_id: log_id(1, 0),
        payload: EntryPayload::Membership(decode_stored(&membership()).unwrap().membership().clone()),
    };
    let blank = |index| RaftEntry {
        log_id: log_id(index, 1),
        payload: EntryPayload::Blank,
    };
    let entries = std::iter::once(first).chain((2..=LAST_INDEX).map(blank));
    wal.save_vote(to_vote(&vote(1, 3, false)), Box::new(drop));
    wal.append(entries.map(|entry| to_entry(&entry)).collect(), Box::new(drop));
    wal
}

fn empty_store() -> (DiskStore, Store) {
    DiskStore::open(Arc::new(MemDisk::new()), Options::deterministic()).unwrap()
}

fn membership() -> Bytes {
    bootstrap_membership(&[1, 2, 3].map(|id| (MemberId(id), MemberInfo::default())))
}

fn log_id(index: u64, term: u64) -> RaftLogId {
    from_position(LogIndex(index), Term(term)).unwrap()
}

fn vote(term: u64, member: u64, committed: bool) -> RaftVote {
    WireVote {
        term,
        member,
        committed,
    }
    .into()
}

pub(crate) struct NoopApplySink;

impl ApplySink for NoopApplySink {
    fn applied(&self, _: AppliedBatch) {}

    fn may_await(&self, _: Ticket) -> bool {
        false
    }
}

/// Mock peers: member 2 rejects a pre-vote immediately, and member 3 grants it shortly afterwards.
#[derive(Clone, Copy)]
struct MockPeers {
    /// The vote in the rejection.
    rejection: RaftVote,
}

impl MockPeers {
    async fn respond(self, peer: u64) -> VoteResponse<TypeConfig> {
        let last = Some(log_id(LAST_INDEX, 1));
        if peer == 2 {
            return VoteResponse::new(self.rejection, last, false);
        }
        sleep(STEP).await;
        VoteResponse::new(vote(1, 3, false), last, true)
    }
}

impl PeerNetwork for MockPeers {
    fn dial(&self, to: PeerAddress, _: Lane) -> DialFuture {
        let (peers, (pipe, mut peer)) = (*self, Pipe::pair());
        tokio::spawn(async move {
            while let Some(frame) = peer.receive.recv().await {
                let number = control::decode::<ControlRequest>(frame).unwrap().number;
                let response = peers.respond(to.member.0).await;
                let kind = Some(ResponseKind::Vote(WireVoteResponse {
                    vote: (&response.vote).into(),
                    granted: response.vote_granted,
                    last: response.last_log_id.as_ref().into(),
                }));
                let frame = control::encode(&ControlResponse { number, kind });
                peer.send.send(frame).await.unwrap();
            }
        });
        Box::pin(async { Ok(pipe) })
    }
}
