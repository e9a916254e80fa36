//! Introduces a member to its peers in the first frame of every connection.

use crate::hello::{Hello, HelloRefusal, PROTOCOL_VERSION, admit, check, protocol_version_min};
use almadia_command::{ClusterId, ClusterVersion, GroupId, MemberId};
use almadia_consensus::{Lane, PeerAddress};
use almadia_identity::Identity;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

/// A member's identity in handshakes, and the peers' verdicts on it. Clones share their state.
#[derive(Clone)]
pub struct PeerIdentity {
    group: GroupId,
    name: Arc<str>,
    /// Changes once at most, when a cluster admits the member under an id that was allotted to it.
    member: Arc<AtomicU64>,
    /// 0 until the member belongs to one. Set once.
    cluster: Arc<AtomicU64>,
    /// A peer has said that this member was removed from the cluster.
    removed: watch::Sender<bool>,
    knows_removed: Arc<OnceLock<KnowsRemoved>>,
    cluster_version: Arc<OnceLock<ReadsVersion>>,
}

/// Returns the cluster version that the member has applied.
type ReadsVersion = Box<dyn Fn() -> ClusterVersion + Send + Sync>;

/// Whether an id belonged to the cluster once and does not any more.
type KnowsRemoved = Box<dyn Fn(MemberId) -> bool + Send + Sync>;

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
    /// The member as its identity file has it.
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

    /// From now on the member belongs to `cluster`, as `member`.
    ///
    /// # Panics
    /// When it belonged to another one.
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

    /// The member's id.
    pub fn member(&self) -> MemberId {
        MemberId(self.member.load(Ordering::Relaxed))
    }

    /// The member's cluster; 0 while it has none.
    pub fn cluster(&self) -> ClusterId {
        ClusterId(self.cluster.load(Ordering::Relaxed))
    }

    /// The first frame to the peer `to`; to a peer that has dialed, 0 and no name.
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

    /// Both sides of a handshake in a network without sockets: `peer` has dialed this member, looking for `to`.
    ///
    /// # Errors
    /// [`HelloRefusal`] of either side.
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

    /// From now on connections of the peers that `knows_removed` knows are refused, and the peers told why.
    ///
    /// # Panics
    /// When it was called before.
    pub fn refuse_removed(&self, knows_removed: impl Fn(MemberId) -> bool + Send + Sync + 'static) {
        let is_new = self.knows_removed.set(Box::new(knows_removed)).is_ok();
        assert!(is_new, "a process has one member");
    }

    /// From now on peers are refused if their release does not support the version that `read` returns.
    pub(super) fn require_version(&self, read: impl Fn() -> ClusterVersion + Send + Sync + 'static) {
        self.cluster_version.get_or_init(|| Box::new(read));
    }

    /// Whether this peer was removed from the cluster.
    pub fn knows_removed(&self, peer: MemberId) -> bool {
        let known = self.knows_removed.get();
        known.is_some_and(|knows_removed| knows_removed(peer))
    }

    /// Notes that a peer has said that this member was removed from the cluster.
    pub fn was_removed(&self) {
        self.removed.send_replace(true);
    }

    /// Returns once a peer has said so.
    pub async fn removed(&self) {
        // The sender lives as long as this.
        let _ = self.removed.subscribe().wait_for(|removed| *removed).await;
    }
}
