//! Proposes membership changes that apply only if the membership is unchanged since it was read.
//!
//! The caller chooses the change. openraft rejects it while the previous change is uncommitted, or before the leader
//! has committed an entry of its own term. Majorities always overlap, because voters change one at a time or through
//! joint consensus.

use crate::error::{ConsensusStopped, ended};
use crate::membership::{self, ClusterMember};
use crate::raft::{
    CommittedLeader, RaftLogId, RaftMembership, RaftNode, RaftStoredMembership, TypeConfig, to_index,
    to_position,
};
use crate::raft_handle::RaftHandle;
use crate::transfer::wait_for_replication;
use crate::voters::lag_max;
use almadia_command::membership::MemberInfo;
use almadia_command::planted::Mutant;
use almadia_command::{ClusterVersion, ControlKind, LogIndex, MemberId, MembershipAnnouncement, Term};
use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::entry::RaftPayload;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::impls::ChangeMembers;
use openraft::raft::Precondition;
use openraft::{EntryPayload, Instant};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};

/// What the second voter of a pair may lack at its promotion, unless it has just acknowledged more in time.
const PROMOTION_BACKLOG_BYTES: u64 = 32 * 1024;

/// The latest membership, committed or not, with replication progress if this member is the leader.
#[derive(Clone, Debug)]
pub struct MembershipView {
    /// The members in order of their ids.
    pub members: Vec<MemberProgress>,
    /// The last entry of the leader's log.
    pub last: LogIndex,
    /// The index of the membership entry.
    pub index: LogIndex,
    term: Term,
    stored: RaftStoredMembership,
}

/// A member and its replication progress.
#[derive(Clone, Debug)]
pub struct MemberProgress {
    /// The member's ID, addresses and role.
    pub member: ClusterMember,
    /// Highest index known to match the leader's log.
    pub matched: Option<LogIndex>,
    /// Time since the member last responded to the leader, or `None` if it never has. Zero for the leader itself.
    pub silent_for: Option<Duration>,
}

/// An applied membership entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedMembership {
    /// Index of the entry. The bootstrap membership has the lowest.
    pub index: LogIndex,
    /// Whether a [`MemberChange::Swap`] has left the cluster in joint consensus.
    pub is_joint: bool,
    /// The members in order of their ids.
    pub members: Vec<ClusterMember>,
}

/// A single membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a member as a non-voter.
    Add(MemberId, MemberInfo),
    /// Removes a member. The leader must not remove itself: it transfers its leadership first.
    Remove(MemberId),
    /// Replaces a member's name and addresses.
    SetInfo(MemberId, MemberInfo),
    /// Promotes a non-voter to voter.
    GiveVote(MemberId),
    /// Replaces voter `dead` with `new` through joint consensus, which lasts until [`MemberChange::Settle`].
    Swap {
        /// The non-voter to promote.
        new: MemberId,
        /// The voter to replace, which must not be the leader.
        dead: MemberId,
    },
    /// Leaves joint consensus and removes the replaced voter.
    Settle,
}

/// An error from a membership change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This member is not, or no longer, the leader. The change may still be applied.
    #[error("this member is not the leader, or lost leadership during the membership change")]
    NotLeader,
    /// The change conflicted with another one and was not appended. Read the membership again and retry.
    #[error("another membership change is in progress; retry later: {0}")]
    Again(String),
    /// Consensus has stopped.
    #[error(transparent)]
    Ended(#[from] ConsensusStopped),
}

impl MembershipView {
    /// Returns whether a [`MemberChange::Swap`] has left the cluster in joint consensus.
    pub fn is_joint(&self) -> bool {
        self.stored.membership().get_joint_config().len() > 1
    }

    /// Returns whether both views were taken in the same term.
    pub fn is_of_term_of(&self, other: &MembershipView) -> bool {
        self.term == other.term
    }
}

/// Returns the newest membership with the replication progress of each member.
pub(crate) fn membership_view(handle: &RaftHandle) -> MembershipView {
    let metrics = handle.raft.metrics();
    let metrics = metrics.borrow_watched().clone();
    let matched = metrics.replication.unwrap_or_default();
    let acked_at = metrics.heartbeat.unwrap_or_default();
    let last = metrics.last_log_index.map_or(LogIndex(0), to_index);
    let member_progress = |member: ClusterMember| {
        let id = member.id.0;
        if id == metrics.id {
            return MemberProgress {
                member,
                matched: Some(last),
                silent_for: Some(Duration::ZERO),
            };
        }
        let matched = matched.get(&id).and_then(Option::as_ref);
        let acked_at = acked_at.get(&id).and_then(Option::as_ref);
        // A member with a stalled disk responds to heartbeats, but is of no use to a majority.
        let reported = handle.liveness.contacts.heartbeat(id, handle.liveness.lease);
        let stalled = reported
            .and_then(|last| last.health)
            .filter(|health| health.is_stalled);
        let stalled_for = stalled.map_or(Duration::ZERO, |health| health.sync_latency);
        MemberProgress {
            member,
            matched: matched.map(|matched| to_position(Some(matched)).0),
            silent_for: acked_at.map(|acked_at| acked_at.elapsed().max(stalled_for)),
        }
    };
    let stored = metrics.membership_config.as_ref().clone();
    let members = membership::list(stored.membership());
    MembershipView {
        members: members.into_iter().map(member_progress).collect(),
        last,
        index: to_position(stored.log_id().as_ref()).0,
        term: Term(metrics.vote.leader_id.term),
        stored,
    }
}

/// Appends a change and waits until it is applied. `changing` is the lock that is shared with version upgrades.
pub(crate) async fn propose(
    handle: &RaftHandle,
    saved_term: Term,
    changing: &Mutex<()>,
    author: Bytes,
    seen: &MembershipView,
    change: MemberChange,
) -> Result<LogIndex, ChangeError> {
    let _changing = begin(handle, saved_term, changing, seen)?;
    let (mut now, mut log_id) = (seen.stored.membership().clone(), *seen.stored.log_id());
    if matches!(next_membership(&now, &change)?, MembershipUpdate::Replace(next) if must_detach(&now, &next))
    {
        let nodes = with_witness(&now, 0);
        now = RaftMembership::new(now.get_joint_config().clone(), nodes.clone())
            .expect("the voters are members");
        log_id = Some(write_confirmed(handle, seen, nodes).await?);
    }
    let update = next_membership(&now, &change)?;
    announce(handle, author, seen.term, &change).await?;
    if let MemberChange::GiveVote(id) = change
        && handle.liveness.witness.own().is_some()
        && now.voter_ids().eq([handle.own.0])
        && !Mutant::CaughtUpByCount.is_planted()
    {
        confirm_second_voter(handle, id).await?;
    }
    Ok(to_index(write(handle, seen.term, log_id, update).await?.index))
}

/// Makes `peer`, the other of two voters, a pending voter without asking the witness.
pub(crate) async fn demote(
    handle: &RaftHandle,
    saved_term: Term,
    changing: &Mutex<()>,
    seen: &MembershipView,
    peer: u64,
) -> Result<(), ChangeError> {
    let _changing = begin(handle, saved_term, changing, seen)?;
    let now = seen.stored.membership();
    if *now.get_joint_config() != [BTreeSet::from([handle.own.0, peer])] {
        return Err(ChangeError::Again("the voters have changed".to_owned()));
    }
    // Both commit the detachment first, because the peer could otherwise claim the witness when it restarts.
    let nodes = with_witness(&without_vote(now, peer), 0);
    let log_id = write_confirmed(handle, seen, nodes.clone()).await?;
    let next = RaftMembership::new(vec![BTreeSet::from([handle.own.0])], nodes).expect("a voter is a member");
    write(handle, seen.term, Some(log_id), MembershipUpdate::Replace(next))
        .await
        .map(drop)
}

/// Makes one of two voters a pending voter, which a leader promotes once it has caught up.
pub(crate) fn without_vote(membership: &RaftMembership, id: u64) -> RaftMembership {
    let mut nodes: BTreeMap<_, _> = membership.nodes().map(|(id, node)| (*id, node.clone())).collect();
    let info = std::sync::Arc::make_mut(&mut nodes.get_mut(&id).expect("a voter is a member").info);
    (info.voter_to_be, info.is_unattended) = (true, false);
    // An empty data directory could claim the ID of a pending voter that has no instance.
    if info.instance == 0 {
        info.instance = id;
    }
    let voters = membership.voter_ids().filter(|voter| *voter != id).collect();
    RaftMembership::new(vec![voters], nodes).expect("a voter is a member")
}

/// Attaches the witness `id` to the two voters of `seen`, or with 0, detaches it.
pub(crate) async fn set_witness(
    handle: &RaftHandle,
    saved_term: Term,
    changing: &Mutex<()>,
    seen: &MembershipView,
    id: u64,
) -> Result<(), ChangeError> {
    let _changing = begin(handle, saved_term, changing, seen)?;
    write_confirmed(handle, seen, with_witness(seen.stored.membership(), id))
        .await
        .map(drop)
}

/// One change at a time, so that each follows its own announcement, and none overtakes a new cluster version.
fn begin<'a>(
    handle: &RaftHandle,
    saved_term: Term,
    changing: &'a Mutex<()>,
    seen: &MembershipView,
) -> Result<MutexGuard<'a, ()>, ChangeError> {
    let again = |reason: &str| ChangeError::Again(reason.to_owned());
    let changing = changing.try_lock();
    let changing = changing.map_err(|_| again("the leader is changing the membership or the version"))?;
    if handle.view().applied().1 < saved_term || seen.index > handle.progress().committed {
        return Err(again("earlier entries are not applied yet"));
    }
    Ok(changing)
}

/// Replaces the members' attributes if the other voter keeps up. A leader that has appended a detachment cannot take over.
async fn write_confirmed(
    handle: &RaftHandle,
    seen: &MembershipView,
    nodes: BTreeMap<u64, RaftNode>,
) -> Result<RaftLogId, ChangeError> {
    if let Some(peer) = seen.stored.voter_ids().find(|id| *id != handle.own.0) {
        confirm_caught_up(handle, MemberId(peer)).await?;
    }
    write(
        handle,
        seen.term,
        *seen.stored.log_id(),
        MembershipUpdate::Nodes(nodes),
    )
    .await
}

/// Checks that the promotion of a pair's second voter will commit promptly, because every write will wait for it.
///
/// The sole voter accepts writes during a confirmation, and the promotion follows them in the log. The confirmation is
/// repeated while that backlog grows, which ends when the peer cannot acknowledge it in time.
async fn confirm_second_voter(handle: &RaftHandle, id: MemberId) -> Result<(), ChangeError> {
    let (syncs, mut confirmed_bytes) = (&handle.liveness.syncs, PROMOTION_BACKLOG_BYTES);
    loop {
        let before = syncs.submitted_bytes();
        confirm_caught_up(handle, id).await?;
        let backlog_bytes = syncs.submitted_bytes() - before;
        if backlog_bytes <= confirmed_bytes || Mutant::PromotionIgnoresBacklog.is_planted() {
            return Ok(());
        }
        confirmed_bytes = backlog_bytes;
    }
}

/// Checks that a member promptly responds to a new heartbeat, and acknowledges all that has been proposed.
async fn confirm_caught_up(handle: &RaftHandle, id: MemberId) -> Result<(), ChangeError> {
    // The published end of the log may lack the latest proposal.
    let last = handle
        .raft
        .with_raft_state(|state| to_position(state.log_ids.last()).0);
    let replicated = wait_for_replication(handle, id, last.await.map_err(ended)?);
    let confirmed = tokio::time::timeout(lag_max(handle, id), replicated).await;
    confirmed.map_err(|_| ChangeError::Again("the other member does not keep up".to_owned()))
}

fn must_detach(now: &RaftMembership, next: &RaftMembership) -> bool {
    let pair: BTreeSet<u64> = now
        .nodes()
        .filter(|(_, node)| node.witness != 0)
        .map(|(id, _)| *id)
        .collect();
    let keeps_pair = pair.iter().all(|id| next.get_node(id).is_some());
    almadia_witness::must_detach(
        &pair,
        [now.get_joint_config(), next.get_joint_config()],
        keeps_pair,
    )
}

/// Returns all members. The voters carry the witness `id`, and the others none.
fn with_witness(membership: &RaftMembership, id: u64) -> BTreeMap<u64, RaftNode> {
    let updated = |(member, node): (&u64, &RaftNode)| {
        let witness = if membership.voter_ids().any(|voter| voter == *member) {
            id
        } else {
            0
        };
        (
            *member,
            RaftNode {
                witness,
                ..node.clone()
            },
        )
    };
    membership.nodes().map(updated).collect()
}

/// Appends a membership after the one at `previous` as the leader of `term`, and waits until it is applied.
async fn write(
    handle: &RaftHandle,
    term: Term,
    previous: Option<RaftLogId>,
    update: MembershipUpdate,
) -> Result<RaftLogId, ChangeError> {
    let conditions = [
        Precondition::LastMembershipLogId {
            last_membership_log_id: previous,
        },
        Precondition::CommittedLeaderId {
            committed_leader_id: CommittedLeader::new(term.0),
        },
    ];
    let conditions = match Mutant::StaleRoster.is_planted() {
        true => Vec::new(),
        false => conditions.to_vec(),
    };
    let written = match update {
        MembershipUpdate::Replace(membership) => {
            let payload = EntryPayload::blank();
            handle
                .raft
                .append_membership(membership, payload, conditions)
                .await
        }
        // The only way to change a member's attributes. It takes one entry too, since the voters do not change.
        MembershipUpdate::Nodes(nodes) => {
            let changes = ChangeMembers::SetNodes(nodes);
            handle.raft.change_membership_if(changes, true, conditions).await
        }
    };
    match written {
        Ok(response) => Ok(response.log_id),
        Err(RaftError::Fatal(error)) => Err(ConsensusStopped(error.to_string()).into()),
        Err(RaftError::APIError(error)) => Err(to_change_error(error)),
    }
}

/// Appends an entry with the timestamp and author of the next membership change, if the cluster version allows it.
async fn announce(
    handle: &RaftHandle,
    author: Bytes,
    term: Term,
    change: &MemberChange,
) -> Result<(), ConsensusStopped> {
    if handle.view().cluster_version() < ClusterVersion::HISTORY {
        return Ok(());
    }
    let mut announcement = MembershipAnnouncement::default();
    announcement.member = match change {
        MemberChange::Add(id, _)
        | MemberChange::Remove(id)
        | MemberChange::SetInfo(id, _)
        | MemberChange::GiveVote(id)
        | MemberChange::Swap { new: id, .. } => id.0,
        MemberChange::Settle => 0,
    };
    let time_ms = handle.clock().stamp_ms(term).await;
    let kind = ControlKind::AnnounceMembership(announcement);
    handle.append_control(term, kind, author, time_ms).await.map(drop)
}

/// The membership to write for a change.
enum MembershipUpdate {
    Replace(RaftMembership),
    Nodes(BTreeMap<u64, RaftNode>),
}

fn next_membership(now: &RaftMembership, change: &MemberChange) -> Result<MembershipUpdate, ChangeError> {
    let sets = now.get_joint_config();
    let mut members: BTreeMap<u64, RaftNode> = now.nodes().map(|(id, node)| (*id, node.clone())).collect();
    let mut voters: BTreeSet<u64> = match (sets.as_slice(), change) {
        ([voters], _) => voters.clone(),
        ([before @ .., voters], MemberChange::Settle) => {
            let has_lost = |id: &u64| before.iter().any(|set| set.contains(id)) && !voters.contains(id);
            members.retain(|id, _| !has_lost(id) || Mutant::DeadStays.is_planted());
            voters.clone()
        }
        _ => {
            return Err(ChangeError::Again("the cluster is in joint consensus".to_owned()));
        }
    };
    match change {
        // Outside joint consensus there is nothing to do.
        MemberChange::Settle => {}
        MemberChange::Swap { new, dead } => {
            assert!(
                members.contains_key(&new.0) && voters.contains(&dead.0) && !voters.contains(&new.0),
                "a swap replaces a voter with a non-voting member"
            );
            let before = voters.clone();
            voters.remove(&dead.0);
            voters.insert(new.0);
            if Mutant::SwapNotJoint.is_planted() {
                return replace_membership(vec![voters], members);
            }
            return replace_membership(vec![before, voters], members);
        }
        MemberChange::Add(id, info) => {
            assert!(!members.contains_key(&id.0), "member IDs are never reused");
            members.insert(id.0, info.clone().into());
        }
        MemberChange::Remove(id) => {
            voters.remove(&id.0);
            members.remove(&id.0);
            if Mutant::ShrinksAtOnce.is_planted()
                && voters.len() > 2
                && let Some(other) = voters.pop_last()
            {
                members.remove(&other);
            }
        }
        MemberChange::GiveVote(id) => {
            assert!(
                members.contains_key(&id.0),
                "only a member can be promoted to voter"
            );
            voters.insert(id.0);
        }
        MemberChange::SetInfo(id, info) => {
            let mut node = members
                .remove(&id.0)
                .expect("only an existing member can be updated");
            node.info = info.clone().into();
            return Ok(MembershipUpdate::Nodes(BTreeMap::from([(id.0, node)])));
        }
    }
    assert!(!voters.is_empty(), "the last voter is never removed");
    replace_membership(vec![voters], members)
}

fn replace_membership(
    voters: Vec<BTreeSet<u64>>,
    members: BTreeMap<u64, RaftNode>,
) -> Result<MembershipUpdate, ChangeError> {
    RaftMembership::new(voters, members)
        .map(MembershipUpdate::Replace)
        .map_err(|error| ChangeError::Again(error.to_string()))
}

fn to_change_error(error: ClientWriteError<TypeConfig>) -> ChangeError {
    match error {
        ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_) => {
            ChangeError::NotLeader
        }
        ClientWriteError::ChangeMembershipError(error) => ChangeError::Again(error.to_string()),
        ClientWriteError::PreconditionFailed(error) => ChangeError::Again(error.to_string()),
    }
}
