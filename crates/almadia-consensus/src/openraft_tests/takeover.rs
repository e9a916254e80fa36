//! Tests the calls of a takeover, which openraft does not document for this purpose.

use super::*;
use crate::raft::{RaftMembership, RaftNode};
use crate::wire::control::RequestKind;
use crate::witness::LocalState;
use crate::witness::takeover::{become_sole_voter, fence};
use almadia_disk::PowerLossMode;
use std::collections::BTreeMap;

const PEER: u64 = 2;
const LEASE: Duration = Duration::from_millis(600);

/// The log has two memberships, and the newer one is not committed.
#[tokio::test(start_paused = true)]
async fn leader_and_follower_take_over_despite_power_loss_after_any_step() {
    for (leads, steps) in [true, false]
        .into_iter()
        .flat_map(|leads| (0..=2).map(move |steps| (leads, steps)))
    {
        let (raft, disk) = follower().await;
        sleep(LEASE + STEP).await;
        if leads {
            raft.trigger().elect(false).await.unwrap();
            sleep(STEP).await;
            assert!(raft.metrics().borrow_watched().state.is_leader());
        }
        if steps >= 1 {
            fence(&raft, &local(&raft).await).await.unwrap();
        }
        if steps >= 2 {
            become_sole_voter(&raft, &local(&raft).await).await.unwrap();
        }
        let image = disk.after_power_loss(PowerLossMode::DropUnsynced);
        let (restarted, _) = start_on(open_wal(image), VotingPeer).await;
        assert_eq!(heartbeat(&restarted, 1).await, steps == 0 && !leads);
        sleep(LEASE + STEP).await;
        if steps == 2 {
            assert_commits_alone(&raft).await;
            restarted.trigger().elect(false).await.unwrap();
        } else {
            fence(&restarted, &local(&restarted).await).await.unwrap();
            become_sole_voter(&restarted, &local(&restarted).await)
                .await
                .unwrap();
        }
        assert_commits_alone(&restarted).await;
    }
}

#[tokio::test(start_paused = true)]
async fn fence_waits_for_the_lease_and_then_excludes_the_peer() {
    let (raft, _) = follower().await;
    sleep(LEASE - 2 * STEP).await;
    assert!(fence(&raft, &local(&raft).await).await.is_err());
    sleep(3 * STEP).await;
    fence(&raft, &local(&raft).await).await.unwrap();
    assert!(!heartbeat(&raft, 1).await);
    let request = openraft::raft::VoteRequest::new(vote(2, PEER, false), Some(log_id(9, 1)));
    assert!(!raft.vote(request).await.unwrap().vote_granted);
}

#[tokio::test(start_paused = true)]
async fn claim_ends_with_its_term() {
    let (raft, _) = follower().await;
    sleep(LEASE + STEP).await;
    fence(&raft, &local(&raft).await).await.unwrap();
    let fenced = local(&raft).await;
    assert!(heartbeat(&raft, 3).await);
    assert!(become_sole_voter(&raft, &fenced).await.is_err());
    sleep(STEP).await;
    assert_eq!(
        raft.metrics()
            .borrow_watched()
            .membership_config
            .voter_ids()
            .count(),
        2
    );
}

/// Starts a member that has just received entries from its peer, the leader of term 1.
async fn follower() -> (Raft, MemDisk) {
    let disk = MemDisk::new();
    let (raft, _) = start_on(open_wal(disk.clone()), VotingPeer).await;
    let nodes = BTreeMap::from([OWN.0, PEER].map(|id| (id, RaftNode::default())));
    let pair = RaftMembership::new(vec![[OWN.0, PEER].into()], nodes).unwrap();
    let entry = |index| RaftEntry {
        log_id: log_id(index, 1),
        payload: EntryPayload::Membership(pair.clone()),
    };
    assert!(append(&raft, 1, vec![entry(1), entry(2)]).await);
    (raft, disk)
}

async fn heartbeat(raft: &Raft, term: u64) -> bool {
    append(raft, term, Vec::new()).await
}

async fn append(raft: &Raft, term: u64, entries: Vec<RaftEntry>) -> bool {
    let request = AppendEntriesRequest {
        vote: vote(term, PEER, true),
        prev_log_id: None,
        entries,
        leader_commit: None,
    };
    raft.append_entries(request).await.unwrap().is_ok()
}

async fn local(raft: &Raft) -> LocalState {
    LocalState::load(raft, OWN, &empty_store().1.publish())
        .await
        .unwrap()
}

async fn assert_commits_alone(raft: &Raft) {
    sleep(5 * STEP).await;
    let metrics = raft.metrics().borrow_watched().clone();
    assert!(
        metrics.state.is_leader() && metrics.membership_config.voter_ids().eq([OWN.0]),
        "{metrics}"
    );
    assert_eq!(metrics.last_applied.map(|id| id.index), metrics.last_log_index);
}

/// Grants every vote, and responds to nothing else.
pub(super) struct VotingPeer;

impl PeerNetwork for VotingPeer {
    fn dial(&self, _: PeerAddress, lane: Lane) -> DialFuture {
        let (pipe, mut peer) = Pipe::pair();
        tokio::spawn(async move {
            while let Some(frame) = peer.receive.recv().await {
                if lane == Lane::Control
                    && let Ok(ControlRequest {
                        number,
                        kind: Some(RequestKind::Vote(request)),
                    }) = control::decode(frame)
                {
                    let (vote, last) = (request.vote, request.last);
                    let kind = Some(ResponseKind::Vote(WireVoteResponse {
                        vote,
                        granted: true,
                        last,
                    }));
                    peer.send
                        .send(control::encode(&ControlResponse { number, kind }))
                        .await
                        .unwrap();
                }
            }
        });
        Box::pin(async { Ok(pipe) })
    }
}
