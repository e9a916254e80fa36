//! Tests which batches reach the peer, and which answers reach openraft.

use super::*;
use crate::outbound::commit_delay::COMMIT_DELAY_MAX;
use crate::raft::{Payload, RaftEntry, from_position, from_vote};
use crate::wire::append::{decode_batch, encode_answer};
use almadia_command::{LogIndex, Proposal, Term, Ticket};
use futures_util::stream;
use openraft::EntryPayload;
use tokio::time::timeout;

const A_WHILE: Duration = Duration::from_secs(1);
const POSTDATING_MAX: Duration = Duration::from_millis(30);
const LEADER: MemberId = MemberId(1);
const PEER: MemberId = MemberId(2);

fn at(index: u64) -> RaftLogId {
    from_position(LogIndex(index), Term(3)).expect("a position")
}

/// All before it is committed.
fn batch(after: u64, count: u64) -> AppendEntriesRequest<Types> {
    batch_from(LEADER, after, count)
}

fn batch_from(origin: MemberId, after: u64, count: u64) -> AppendEntriesRequest<Types> {
    let entry = |index| RaftEntry {
        log_id: at(index),
        payload: EntryPayload::Normal(Payload(Proposal::new(origin, Ticket(index), &Bytes::new()))),
    };
    AppendEntriesRequest {
        vote: from_vote(&almadia_wal::Vote {
            term: Term(3),
            member: LEADER,
            committed: true,
        }),
        prev_log_id: Some(at(after)),
        leader_commit: Some(at(after)),
        entries: (after + 1..=after + count).map(entry).collect(),
    }
}

fn apart(
    pause: Duration,
    batches: &[AppendEntriesRequest<Types>],
) -> Vec<(Duration, AppendEntriesRequest<Types>)> {
    batches.iter().map(|batch| (pause, batch.clone())).collect()
}

/// The results that openraft sees while the peer answers these positions one after the other; none where it sees nothing. The batches were
/// all taken before, each after its pause.
async fn told(batches: Vec<(Duration, AppendEntriesRequest<Types>)>, answered: &[u64]) -> Vec<Option<u64>> {
    let (mut home, (pipe, mut peer)) = (None, Pipe::pair());
    let mut batches = batches.into_iter();
    let (_, first) = batches.next().expect("a batch");
    let input = stream::iter(batches).then(|(pause, batch)| async move {
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        batch
    });
    let input = input.chain(stream::pending()).boxed();
    let session = Session::begin(
        &mut home,
        (PEER, pipe),
        (first, input),
        Default::default(),
        POSTDATING_MAX,
    );
    let mut answers = std::pin::pin!(stream::unfold(Some(session), next));
    assert!(
        timeout(A_WHILE, answers.next()).await.is_err(),
        "nothing is answered"
    );
    let mut told = Vec::new();
    for position in answered {
        assert!(peer.receive.recv().await.is_some(), "all was sent");
        let answer = encode_answer(&Ok(Some(at(*position))));
        peer.send.send(answer).await.expect("the stream lives");
        let answer = timeout(A_WHILE, answers.next()).await.ok();
        told.push(answer.map(|answer| {
            let matching = answer
                .expect("it goes on")
                .expect("no error")
                .expect("no conflict");
            to_position(matching.as_ref()).0.0
        }));
    }
    told
}

/// A batch without entries was sent long after it: openraft would count this answer for that batch.
#[tokio::test(start_paused = true)]
async fn an_answer_waits_for_that_of_a_later_batch_that_ends_where_it_does() {
    let batches = [batch(8, 2), batch(10, 0), batch(10, 0)];
    assert_eq!(
        told(apart(POSTDATING_MAX, &batches), &[10, 10, 10]).await,
        [None, None, Some(10)]
    );
}

/// Otherwise a write would wait up to a round trip more whenever an earlier one is committed meanwhile.
#[tokio::test(start_paused = true)]
async fn an_answer_counts_while_all_batches_with_its_end_followed_soon() {
    let batches = apart(POSTDATING_MAX / 2, &[batch(8, 2), batch(10, 0), batch(10, 0)]);
    assert_eq!(told(batches[..2].to_vec(), &[10]).await, [Some(10)]);
    assert_eq!(told(batches, &[10, 10]).await, [None, Some(10)]);
}

#[tokio::test(start_paused = true)]
async fn an_answer_is_told_at_once_when_later_batches_go_beyond() {
    let batches = [batch(8, 2), batch(10, 1), batch(11, 4)];
    assert_eq!(
        told(apart(POSTDATING_MAX, &batches), &[10, 11, 15]).await,
        [Some(10), Some(11), Some(15)]
    );
}

/// The second and third commit travel with entries. openraft has noted batches for them all the same.
#[tokio::test(start_paused = true)]
async fn a_slow_peer_shows_progress_but_confirms_no_batch_that_was_never_sent() {
    let batches = [(8, 1), (9, 0), (9, 1), (10, 0), (10, 1), (11, 0), (11, 1)];
    let pause = |count| {
        if count == 0 {
            POSTDATING_MAX
        } else {
            Duration::ZERO
        }
    };
    let batches = batches
        .map(|(after, count)| (pause(count), batch(after, count)))
        .to_vec();
    assert_eq!(
        told(batches, &[9, 9, 10, 11, 12]).await,
        [None, Some(9), None, Some(10), Some(12)]
    );
}

/// Gives each batch after its pause. Returns the commit index of each frame without entries, and how long after its batch it was sent.
async fn lone_commits(batches: Vec<(Duration, AppendEntriesRequest<Types>)>) -> Vec<(u64, Duration)> {
    let (mut home, (pipe, mut peer)) = (None, Pipe::pair());
    let given = Arc::new(std::sync::Mutex::new(Instant::now()));
    let noted = given.clone();
    let input = stream::iter(batches).then(move |(pause, batch)| {
        let noted = noted.clone();
        async move {
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            *noted.lock().unwrap() = Instant::now();
            batch
        }
    });
    let first = (batch(8, 1), input.boxed());
    let session = Session::begin(&mut home, (PEER, pipe), first, Default::default(), POSTDATING_MAX);
    let mut commits = Vec::new();
    let answering = async {
        while let Some(frame) = peer.receive.recv().await {
            let batch = decode_batch(frame).unwrap();
            let last = batch.entries.last().map(|entry| entry.log_id);
            if last.is_none() {
                let index = to_position(batch.leader_commit.as_ref()).0.0;
                commits.push((index, given.lock().unwrap().elapsed()));
            }
            let answer = encode_answer(&Ok(last.or(batch.prev_log_id)));
            peer.send.send(answer).await.unwrap();
        }
    };
    tokio::select! {
        _ = stream::unfold(Some(session), next).count() => {}
        () = answering => {}
    }
    commits
}

#[tokio::test(start_paused = true)]
async fn a_commit_waits_only_while_entries_follow_closely_and_the_peer_does_not_await_it() {
    let now = Duration::ZERO;
    let rounds = |pause, origin| {
        let rounds = (9..12).flat_map(move |at| [(now, batch(at, 0)), (pause, batch_from(origin, at, 1))]);
        rounds.chain([(now, batch(12, 0))]).collect::<Vec<_>>()
    };
    let each_at_once = [(9, now), (10, now), (11, now), (12, now)];
    assert_eq!(
        lone_commits(rounds(now, LEADER)).await,
        [(9, now), (12, COMMIT_DELAY_MAX)]
    );
    assert_eq!(lone_commits(rounds(A_WHILE, LEADER)).await, each_at_once);
    assert_eq!(lone_commits(rounds(now, PEER)).await, each_at_once);
}

#[tokio::test(start_paused = true)]
async fn a_silent_peer_is_given_up() {
    let (mut home, (pipe, _peer)) = (None, Pipe::pair());
    let session = Session::begin(
        &mut home,
        (PEER, pipe),
        (batch(8, 2), stream::pending()),
        Default::default(),
        POSTDATING_MAX,
    );
    let mut answers = std::pin::pin!(stream::unfold(Some(session), next));
    assert!(timeout(ANSWER_LIMIT / 2, answers.next()).await.is_err());
    let answer = answers.next().await.expect("it is told");
    assert!(answer.is_err());
    assert!(answers.next().await.is_none(), "and the stream ends");
}

/// All was answered: the next stream goes over the same connection.
#[tokio::test(start_paused = true)]
async fn a_pipe_without_open_questions_is_kept() {
    let (mut home, (pipe, mut peer)) = (None, Pipe::pair());
    let session = Session::begin(
        &mut home,
        (PEER, pipe),
        (batch(8, 2), stream::empty()),
        Default::default(),
        POSTDATING_MAX,
    );
    {
        let mut answers = std::pin::pin!(stream::unfold(Some(session), next));
        let answering = async {
            peer.receive.recv().await.expect("it was sent");
            let answer = encode_answer(&Ok(Some(at(10))));
            peer.send.send(answer).await.expect("the stream lives");
        };
        let (answer, ()) = tokio::join!(answers.next(), answering);
        assert!(answer.expect("it is told").is_ok());
        assert!(answers.next().await.is_none());
    }
    assert!(home.is_some());
}
