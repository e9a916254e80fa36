//! Identifies a member to its peers in the handshake of every connection.

use crate::handshake::{Hello, HelloRefusal, PROTOCOL_VERSION, admit, check, protocol_version_min};
use almadia_command::{ClusterId, ClusterVersion, GroupId, MemberId};
use almadia_consensus::{Lane, PeerAddress};
use almadia_identity::Identity;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

/// A member's handshake identity, and whether a peer has reported its removal. Clones share their state.
#[derive(Clone)]
pub struct PeerIdentity {
    group: GroupId,
    name: Arc<str>,
    /// The member ID. It changes at most once, when a cluster admits the member under an assigned ID.
    member: Arc<AtomicU64>,
    /// The cluster ID, or 0 until the member joins a cluster. Set once.
    cluster: Arc<AtomicU64>,
    /// Whether a peer has reported that this member was removed from the cluster.
    removed: watch::Sender<bool>,
    knows_removed: Arc<OnceLock<RemovalCheck>>,
    cluster_version: Arc<OnceLock<ClusterVersionReader>>,
}

/// Returns the cluster version that the member has applied.
type ClusterVersionReader = Box<dyn Fn() -> ClusterVersion + Send + Sync>;

/// Returns true for the ID of a removed member.
type RemovalCheck = Box<dyn Fn(MemberId) -> bool + Send + Sync>;

impl fmt::Debug for PeerIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerIdentity")
            .field("member", &self.member)
            .field("name", &self.name)
            .field("cluster", &self.cluster)
            .finish_non_exhaustive()
    }
}

impl PeerIdentity {
    /// Creates the handshake identity from the persisted identity.
    pub fn new(identity: &Identity) -> Self {
        Self {
            group: identity.group,
            name: identity.name.as_str().into(),
            member: Arc::new(AtomicU64::new(identity.member.get())),
            cluster: Arc::new(AtomicU64::new(identity.cluster.get())),
            removed: watch::Sender::new(false),
            knows_removed: Arc::default(),
            cluster_version: Arc::default(),
        }
    }

    /// Records that the member has joined `cluster` with the ID `member`.
    ///
    /// # Panics
    /// If it already belongs to another cluster.
    pub fn belongs_to(&self, cluster: ClusterId, member: MemberId) {
        self.member.store(member.get(), Ordering::Relaxed);
        let before = self.cluster.swap(cluster.get(), Ordering::Relaxed);
        assert!(
            before == 0 || before == cluster.get(),
            "a member belongs to one cluster"
        );
    }

    /// The member's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the member ID.
    pub fn member(&self) -> MemberId {
        MemberId(self.member.load(Ordering::Relaxed))
    }

    /// Returns the cluster ID, or 0 if the member has not joined a cluster.
    pub fn cluster(&self) -> ClusterId {
        ClusterId(self.cluster.load(Ordering::Relaxed))
    }

    /// Builds the hello for the peer `to`. A listener passes ID 0 and an empty name.
    pub fn hello(&self, to: MemberId, to_name: &str, lane: u8) -> Hello {
        let cluster_version = self.cluster_version.get().map(|read| read());
        Hello {
            version: PROTOCOL_VERSION,
            version_min: protocol_version_min(cluster_version.unwrap_or_default(), lane),
            group: self.group,
            cluster: self.cluster(),
            from: self.member(),
            from_name: self.name.to_string(),
            to,
            to_name: to_name.to_owned(),
            lane,
        }
    }

    /// Runs both sides of a handshake in an in-memory network, where `peer` dialed `to` and reached this member.
    ///
    /// # Errors
    /// [`HelloRefusal`] from either side.
    pub fn shake_hands(&self, peer: &Self, to: &PeerAddress, lane: Lane) -> Result<(), HelloRefusal> {
        let theirs = peer.hello(to.member, &to.name, lane as u8);
        let ours = self.hello(MemberId(0), "", lane as u8);
        let admitted = admit(&ours, &theirs, |id| self.knows_removed(id));
        if let Err(HelloRefusal::Removed { .. }) = &admitted {
            peer.was_removed();
        }
        admitted?;
        check(&theirs, &ours)
    }

    /// Rejects future connections from peers for which `knows_removed` returns true, and sends them the reason.
    ///
    /// # Panics
    /// If called twice.
    pub fn refuse_removed(&self, knows_removed: impl Fn(MemberId) -> bool + Send + Sync + 'static) {
        let is_new = self.knows_removed.set(Box::new(knows_removed)).is_ok();
        assert!(is_new, "a process has one member");
    }

    /// Rejects future connections from peers whose release does not support the version that `read` returns.
    pub(super) fn require_version(&self, read: impl Fn() -> ClusterVersion + Send + Sync + 'static) {
        self.cluster_version.get_or_init(|| Box::new(read));
    }

    /// Whether this peer was removed from the cluster.
    pub fn knows_removed(&self, peer: MemberId) -> bool {
        let known = self.knows_removed.get();
        known.is_some_and(|knows_removed| knows_removed(peer))
    }

    /// Records a peer's report that this member was removed from the cluster.
    pub fn was_removed(&self) {
        self.removed.send_replace(true);
    }

    /// Waits until a peer reports that this member was removed.
    pub async fn removed(&self) {
        // The sender lives as long as `self`.
        let _ = self.removed.subscribe().wait_for(|removed| *removed).await;
    }
}
