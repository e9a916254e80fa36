//! Implements a backend without consensus that applies every proposal immediately.

pub mod cluster;
mod lease;
mod maintenance;
pub mod overview;
mod watches;

use almadia_command::{
    ClusterId, ClusterVersion, Command, Control, ControlKind, Entry, LogIndex, MemberId, Term,
};
use almadia_etcd::{AppliedCommand, Backend, Health, Identity, ProposeError, ReadError, Status};
use almadia_member::{ClientId, SubmitError};
use almadia_store::{Store, View, ViewHandle};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::watch;

/// The cluster ID, which is above 2^63 as etcd's IDs often are.
pub const CLUSTER: ClusterId = ClusterId(0xcdf8_18b6_2fa0_6a50);
/// The member ID, which is also above 2^63.
pub const MEMBER: MemberId = MemberId(0x8e9e_05c5_2164_694d);
/// The term of every entry.
pub const TERM: Term = Term(3);

/// The faults injected into the fake backend.
#[derive(Clone, Debug, Default)]
pub struct BackendFaults {
    /// Every proposal fails with this error.
    pub propose: Option<ProposeError>,
    /// Every read barrier fails with this error.
    pub read: Option<ReadError>,
    /// Requests never complete.
    pub stuck: bool,
    /// There is no leader.
    pub no_leader: bool,
    /// The member is in quarantine.
    pub fenced: bool,
    /// The member has not caught up since its start.
    pub behind: bool,
    /// The member is out of space.
    pub no_space: bool,
    /// The health that the member reports.
    pub health: Health,
}

/// A fake member backed by an in-memory store.
pub struct FakeBackend {
    store: Mutex<(Store, LogIndex)>,
    views: ViewHandle,
    faults: watch::Sender<BackendFaults>,
    leases: lease::FakeLeaseState,
    /// The current cluster time, or 0 if it is unknown.
    time_ms: AtomicU64,
    /// The state of the Cluster service.
    pub cluster: cluster::FakeMembership,
    /// Number of read barriers requested.
    pub barriers: AtomicU64,
    /// Number of commands proposed.
    pub proposals: AtomicU64,
    /// The ID of a peer that cannot write checkpoints or its WAL, or 0.
    pub peer_unable_to_write: AtomicU64,
    /// Counters for the console's cluster state requests.
    pub monitors: Arc<overview::MonitorCounts>,
}

impl FakeBackend {
    /// Returns an empty store, with the blank entry that a new leader writes.
    pub fn new() -> Arc<Self> {
        Self::at_index(1)
    }

    /// Creates an empty store that has applied blank entries up to `index`.
    pub(crate) fn at_index(index: u64) -> Arc<Self> {
        let mut store = Store::empty();
        for index in 1..=index {
            store.note_applied(LogIndex(index), TERM);
        }
        store.publish();
        let views = store.views();
        tokio::spawn(store.watches().run());
        Arc::new(Self {
            store: Mutex::new((store, LogIndex(index))),
            views,
            faults: watch::Sender::new(BackendFaults::default()),
            leases: lease::FakeLeaseState::default(),
            time_ms: AtomicU64::new(0),
            cluster: cluster::FakeMembership::new(),
            peer_unable_to_write: AtomicU64::new(0),
            barriers: AtomicU64::new(0),
            proposals: AtomicU64::new(0),
            monitors: Arc::default(),
        })
    }

    /// Replaces the injected faults.
    pub fn set_faults(&self, faults: BackendFaults) {
        self.faults.send_replace(faults);
    }

    fn faults(&self) -> BackendFaults {
        self.faults.borrow().clone()
    }

    /// Sets the cluster clock, which does not advance by itself.
    pub fn set_time(&self, time_ms: u64) {
        self.time_ms.store(time_ms, Ordering::Relaxed);
    }

    /// Sets the cluster clock, and raises the cluster version to enable provenance.
    pub fn begin_history(&self, time_ms: u64) {
        self.set_time(time_ms);
        let mut entry = Entry::from(Control::from(ControlKind::RaiseVersion(
            ClusterVersion::HISTORY.0,
        )));
        entry.command.actor = Some(almadia_command::Actor::internal());
        self.apply(entry)
            .outcome
            .result
            .expect("the version is supported");
    }

    async fn decide(&self, entry: Entry) -> Result<AppliedCommand, ProposeError> {
        self.proposals.fetch_add(1, Ordering::Relaxed);
        if self.faults().stuck {
            std::future::pending::<()>().await;
        }
        match self.faults().propose {
            Some(error) => Err(error),
            None => Ok(self.apply(entry)),
        }
    }

    /// Applies an entry, timestamped with the cluster clock.
    pub fn apply(&self, mut entry: Entry) -> AppliedCommand {
        entry.time_ms = self.time_ms.load(Ordering::Relaxed);
        let mut guard = self.store.lock().expect("applying does not panic");
        let (store, last) = &mut *guard;
        *last = last.next();
        let outcome = store.apply_entry(*last, TERM, &entry);
        while store.compact_slice(1000) {}
        store.publish();
        AppliedCommand {
            outcome,
            index: *last,
            term: TERM,
        }
    }
}

impl Backend for FakeBackend {
    async fn log(
        &self,
        _from: almadia_command::LogIndex,
        _limit: usize,
    ) -> Result<almadia_member::log_dump::LogPage, String> {
        Err("a double has no log".to_owned())
    }

    async fn propose(&self, command: Command) -> Result<AppliedCommand, ProposeError> {
        self.decide(command.into()).await
    }

    async fn submit(&self, entry: Entry, _client: ClientId) -> Result<AppliedCommand, SubmitError> {
        self.decide(entry).await.map_err(SubmitError::Propose)
    }

    fn cluster_time_ms(&self) -> Option<u64> {
        Some(self.time_ms.load(Ordering::Relaxed)).filter(|time_ms| *time_ms > 0)
    }

    async fn read_barrier(&self) -> Result<(), ReadError> {
        self.barriers.fetch_add(1, Ordering::Relaxed);
        if self.faults().stuck {
            std::future::pending::<()>().await;
        }
        self.faults().read.map_or(Ok(()), Err)
    }

    async fn recovered(&self) -> Result<(), ReadError> {
        let mut faults = self.faults.subscribe();
        let caught_up = faults.wait_for(|faults| !faults.behind).await;
        drop(caught_up.expect("the double is there"));
        Ok(())
    }

    fn view(&self) -> Arc<View> {
        self.views.load()
    }

    fn status(&self) -> Status {
        let faults = self.faults();
        let applied = self.view().applied().0;
        Status {
            cluster: CLUSTER,
            member: MEMBER,
            name: "almadia-0".to_owned(),
            term: TERM,
            leader: (!faults.no_leader).then_some(MEMBER),
            is_leader: !faults.no_leader,
            is_learner: false,
            last_log: applied,
            committed: applied,
            applied,
            disk_bytes: 4096,
            live_bytes: 1024,
            no_space: faults.no_space,
            corrupt: false,
            members: self.cluster.members(),
        }
    }

    fn health(&self) -> Health {
        self.faults().health
    }

    async fn members_unable_to_write(&self) -> Vec<MemberId> {
        let peer = self.peer_unable_to_write.load(Ordering::Relaxed);
        Vec::from_iter((peer != 0).then_some(MemberId(peer)))
    }

    fn identity(&self) -> Identity {
        Identity {
            cluster: CLUSTER,
            member: MEMBER,
        }
    }
}
