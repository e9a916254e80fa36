//! Implements the Cluster service's part of the double: notes requests, answers as configured.

use super::{Double, MEMBER};
use almadia_command::MemberId;
use almadia_etcd::{Backend, ClusterBackend, ClusterMember, MemberInfo};
use almadia_member::{Changed, MemberChangeError, MoveLeaderError};
use bytes::Bytes;
use std::sync::Mutex;
use std::time::Duration;

/// The id of an added member.
pub const ADDED: MemberId = MemberId(0xfeed_0000_0000_0001);

/// A request of the service to the member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Asked {
    Add(Vec<String>, bool),
    Remove(MemberId),
    Update(MemberId, Vec<String>),
    Promote(MemberId),
    MoveLeader(MemberId),
}

/// The double's part for the Cluster service.
#[derive(Default)]
pub struct ClusterDouble {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    asked: Vec<Asked>,
    refusal: Option<MemberChangeError>,
    is_learner: bool,
    awaits_vote: bool,
    takes: Duration,
    removal_author: Bytes,
}

impl ClusterDouble {
    /// From now on every change fails with this error.
    pub fn refuse(&self, refusal: MemberChangeError) {
        self.state.lock().expect("no test panics holding it").refusal = Some(refusal);
    }

    /// From now on a promotion and a transfer of leadership take this long.
    pub fn take(&self, time: Duration) {
        self.state.lock().expect("no test panics holding it").takes = time;
    }

    async fn work(&self) {
        let takes = self.state.lock().expect("no test panics holding it").takes;
        tokio::time::sleep(takes).await;
    }

    /// Makes the double a learner, or a voter again.
    pub fn be_learner(&self, is_learner: bool) {
        self.state.lock().expect("no test panics holding it").is_learner = is_learner;
    }

    /// Makes the double a new voter that does not vote yet, or ends that.
    pub fn await_vote(&self, awaits_vote: bool) {
        self.state.lock().expect("no test panics holding it").awaits_vote = awaits_vote;
    }

    /// The encoded author of the last removal.
    pub fn removal_author(&self) -> Bytes {
        self.state
            .lock()
            .expect("no test panics holding it")
            .removal_author
            .clone()
    }

    /// The requests so far.
    pub fn asked(&self) -> Vec<Asked> {
        self.state
            .lock()
            .expect("no test panics holding it")
            .asked
            .clone()
    }
}

impl Double {
    fn changed(&self, member: MemberId, asked: Asked) -> Result<Changed, MemberChangeError> {
        let mut state = self.cluster.state.lock().expect("no test panics holding it");
        if let Some(refusal) = &state.refusal {
            return Err(refusal.clone());
        }
        let mut members = self.status().members;
        if let Asked::Add(urls, is_learner) = &asked {
            members.push(ClusterMember {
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
        Ok(Changed { member, members })
    }
}

impl ClusterBackend for Double {
    async fn add_member(
        &self,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> Result<Changed, MemberChangeError> {
        self.changed(ADDED, Asked::Add(peer_urls, is_learner))
    }

    async fn remove_member(&self, id: MemberId) -> Result<Changed, MemberChangeError> {
        self.changed(id, Asked::Remove(id))
    }

    async fn remove_member_by(&self, author: Bytes, id: MemberId) -> Result<Changed, MemberChangeError> {
        self.cluster
            .state
            .lock()
            .expect("no test panics holding it")
            .removal_author = author;
        self.remove_member(id).await
    }

    async fn update_member(
        &self,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> Result<Changed, MemberChangeError> {
        self.changed(id, Asked::Update(id, peer_urls))
    }

    async fn promote_member(&self, id: MemberId) -> Result<Changed, MemberChangeError> {
        self.cluster.work().await;
        self.changed(id, Asked::Promote(id))
    }

    async fn move_leader(&self, to: MemberId) -> Result<(), MoveLeaderError> {
        self.cluster.work().await;
        let mut state = self.cluster.state.lock().expect("no test panics holding it");
        state.asked.push(Asked::MoveLeader(to));
        if to == MEMBER {
            Ok(())
        } else {
            Err(MoveLeaderError::BadTransferee)
        }
    }

    fn awaits_vote(&self) -> bool {
        self.cluster
            .state
            .lock()
            .expect("no test panics holding it")
            .awaits_vote
    }

    fn is_learner(&self) -> bool {
        self.cluster
            .state
            .lock()
            .expect("no test panics holding it")
            .is_learner
    }
}
