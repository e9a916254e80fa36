//! Fakes the Cluster backend: records requests and returns configured responses.

use super::{FakeBackend, MEMBER};
use almadia_command::MemberId;
use almadia_etcd::{ClusterBackend, ClusterMember, MemberInfo};
use almadia_member::{ChangeResult, MemberChangeError, MoveLeaderError};
use bytes::Bytes;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// The ID that the fake backend assigns to an added member.
pub const ADDED: MemberId = MemberId(0xfeed_0000_0000_0001);

/// A recorded backend request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants mirror the methods of `ClusterBackend`")]
#[non_exhaustive]
pub enum MembershipRequest {
    Add(Vec<String>, bool),
    Remove(MemberId),
    Update(MemberId, Vec<String>),
    Promote(MemberId),
    MoveLeader(MemberId),
}

/// The test double's state for the Cluster service.
pub struct FakeMembership {
    state: Mutex<FakeMembershipState>,
}

#[derive(Default)]
struct FakeMembershipState {
    members: Vec<ClusterMember>,
    asked: Vec<MembershipRequest>,
    refusal: Option<MemberChangeError>,
    is_learner: bool,
    awaits_vote: bool,
    takes: Duration,
    removal_author: Bytes,
}

impl FakeMembership {
    /// Creates a cluster of one voter and one learner.
    pub(super) fn new() -> Self {
        let members = vec![
            member(MEMBER, "almadia-0", "127.0.0.1:2380", "127.0.0.1:2379"),
            member(MemberId(7), "almadia-1", "127.0.0.1:12380", "127.0.0.1:12379"),
        ];
        let state = Mutex::new(FakeMembershipState {
            members,
            ..FakeMembershipState::default()
        });
        Self { state }
    }

    fn state(&self) -> MutexGuard<'_, FakeMembershipState> {
        self.state.lock().unwrap()
    }

    pub(super) fn members(&self) -> Vec<ClusterMember> {
        self.state().members.clone()
    }

    /// Replaces the member list with one member that clients can reach at `address`.
    pub(crate) fn set_only_member(&self, address: &str) {
        self.state().members = vec![member(MEMBER, "almadia-1", "p1:2380", address)];
    }

    /// Makes all later changes fail with this error.
    pub fn refuse(&self, refusal: MemberChangeError) {
        self.state().refusal = Some(refusal);
    }

    /// Sets the duration of promotions and leadership transfers.
    pub fn take(&self, time: Duration) {
        self.state().takes = time;
    }

    async fn work(&self) {
        let takes = self.state().takes;
        tokio::time::sleep(takes).await;
    }

    /// Sets whether the fake member is a learner or a voter.
    pub fn be_learner(&self, is_learner: bool) {
        self.state().is_learner = is_learner;
    }

    /// Sets whether the fake member is a new voter that does not vote yet.
    pub fn await_vote(&self, awaits_vote: bool) {
        self.state().awaits_vote = awaits_vote;
    }

    /// Returns the encoded author of the last removal.
    pub fn removal_author(&self) -> Bytes {
        self.state().removal_author.clone()
    }

    /// Returns the requests so far.
    pub fn requests(&self) -> Vec<MembershipRequest> {
        self.state().asked.clone()
    }
}

fn member(id: MemberId, name: &str, peer_address: &str, client_address: &str) -> ClusterMember {
    ClusterMember {
        id,
        info: MemberInfo {
            name: name.to_owned(),
            peer_urls: vec![format!("http://{peer_address}")],
            client_urls: vec![format!("http://{client_address}")],
            ..MemberInfo::default()
        },
        is_learner: id != MEMBER,
        votes: id == MEMBER,
    }
}

impl FakeBackend {
    fn changed(&self, member: MemberId, asked: MembershipRequest) -> Result<ChangeResult, MemberChangeError> {
        let mut state = self.cluster.state();
        if let Some(refusal) = &state.refusal {
            return Err(refusal.clone());
        }
        if let MembershipRequest::Add(urls, is_learner) = &asked {
            state.members.retain(|other| other.id != member);
            state.members.push(ClusterMember {
                id: member,
                info: MemberInfo {
                    peer_urls: urls.clone(),
                    ..MemberInfo::default()
                },
                is_learner: *is_learner,
                votes: false,
            });
        }
        state.asked.push(asked);
        let members = state.members.clone();
        Ok(ChangeResult { member, members })
    }
}

impl ClusterBackend for FakeBackend {
    async fn add_member(
        &self,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> Result<ChangeResult, MemberChangeError> {
        self.changed(ADDED, MembershipRequest::Add(peer_urls, is_learner))
    }

    async fn remove_member(&self, id: MemberId) -> Result<ChangeResult, MemberChangeError> {
        self.changed(id, MembershipRequest::Remove(id))
    }

    async fn remove_member_by(&self, author: Bytes, id: MemberId) -> Result<ChangeResult, MemberChangeError> {
        self.cluster.state().removal_author = author;
        self.remove_member(id).await
    }

    async fn update_member(
        &self,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> Result<ChangeResult, MemberChangeError> {
        self.changed(id, MembershipRequest::Update(id, peer_urls))
    }

    async fn promote_member(&self, id: MemberId) -> Result<ChangeResult, MemberChangeError> {
        self.cluster.work().await;
        self.changed(id, MembershipRequest::Promote(id))
    }

    async fn move_leader(&self, to: MemberId) -> Result<(), MoveLeaderError> {
        self.cluster.work().await;
        let mut state = self.cluster.state();
        state.asked.push(MembershipRequest::MoveLeader(to));
        if to == MEMBER || to == ADDED {
            Ok(())
        } else {
            Err(MoveLeaderError::BadTransferee)
        }
    }

    fn awaits_vote(&self) -> bool {
        self.cluster.state().awaits_vote
    }

    fn is_learner(&self) -> bool {
        self.cluster.state().is_learner
    }
}
