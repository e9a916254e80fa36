//! Tests which voters a round queries and which responses confirm it.

use super::*;
use proptest::prelude::*;
use std::cell::RefCell;
use tokio::time::Instant;

const SILENT: Duration = Duration::from_secs(3600);

/// Runs a round and returns its result, the voters queried and its duration. `answer` gives each voter's delay and
/// whether it is in the leader's term.
async fn round(
    rounds: &ReadRounds,
    voters: &[BTreeSet<u64>],
    in_term: &[u64],
    answer: impl Fn(u64) -> (Duration, bool),
) -> (bool, Vec<u64>, Duration) {
    let (asked, started_at) = (RefCell::new(Vec::new()), Instant::now());
    let has_term = |voter| {
        asked.borrow_mut().push(voter);
        let (delay, has_term) = answer(voter);
        async move {
            tokio::time::sleep(delay).await;
            has_term
        }
    };
    let is_confirmed = rounds
        .confirm(voters, in_term.iter().copied().collect(), has_term)
        .await;
    (is_confirmed, asked.into_inner(), started_at.elapsed())
}

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

#[tokio::test(start_paused = true)]
async fn queries_only_the_fastest_voters() {
    let (rounds, three, five) = (ReadRounds::default(), [(1..=3).collect()], [(1..=5).collect()]);
    let last_is_quickest = |voter| (ms(6 - voter), true);
    let asked = async |voters, in_term| round(&rounds, voters, in_term, last_is_quickest).await.1;
    assert_eq!(asked(&five, &[1]).await, [2, 3, 4, 5], "the first round asks all");
    assert_eq!(asked(&five, &[1]).await, [5, 4]);
    assert_eq!(asked(&five, &[1, 2]).await, [5]);
    assert_eq!(asked(&five, &[1, 5]).await, [4]);
    assert_eq!(asked(&three, &[1, 3]).await, [0_u64; 0]);
}

#[tokio::test(start_paused = true)]
async fn failed_voter_delays_only_one_round() {
    for (failure, delay) in [((SILENT, true), FAN_OUT_DELAY), ((ms(1), false), ms(1))] {
        let (rounds, three) = (ReadRounds::default(), [(1..=3).collect()]);
        round(&rounds, &three, &[1], |voter| (ms(voter), true)).await;
        let answer = |voter| if voter == 2 { failure } else { (ms(3), true) };
        assert_eq!(
            round(&rounds, &three, &[1], answer).await,
            (true, vec![2, 3], delay + ms(3))
        );
        assert_eq!(round(&rounds, &three, &[1], answer).await, (true, vec![3], ms(3)));
    }
}

#[tokio::test(start_paused = true)]
async fn discovers_new_fastest_voter() {
    let (rounds, three) = (ReadRounds::default(), [(1..=3).collect()]);
    round(&rounds, &three, &[1], |voter| (ms(voter), true)).await;
    let answer = |voter| (ms(4 - voter), true);
    for _ in 0..FAN_OUT_EVERY {
        round(&rounds, &three, &[1], answer).await;
    }
    assert_eq!(round(&rounds, &three, &[1], answer).await, (true, vec![3], ms(1)));
}

#[tokio::test(start_paused = true)]
async fn rounds_beyond_the_limit_are_queued() {
    let (rounds, three, started_at) = (ReadRounds::default(), [(1..=3).collect()], Instant::now());
    let many = (0..3 * ROUNDS_MAX).map(|_| round(&rounds, &three, &[1], |_| (ms(1), true)));
    let done = futures_util::future::join_all(many).await;
    assert!(done.iter().all(|(is_confirmed, ..)| *is_confirmed));
    assert_eq!(started_at.elapsed(), ms(3));
}

proptest! {
    /// Covers joint consensus, a leader that is no longer a voter, and reads from a learner.
    #[test]
    fn confirmation_requires_majority_of_each_voter_set(
        voters in prop::collection::vec(prop::collection::btree_set(0..7_u64, 1..6), 1..3),
        in_term in prop::collection::vec(0..8_u64, 1..3),
        answers in prop::array::uniform8((0..20_u64, any::<bool>())),
    ) {
        let has_term = |id: &&u64| in_term.contains(id) || answers[**id as usize].1;
        let expected = voters.iter().all(|set| set.iter().filter(has_term).count() > set.len() / 2);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let (runtime, rounds) = (runtime.unwrap(), ReadRounds::default());
        let answer = |voter| (ms(answers[voter as usize].0), answers[voter as usize].1);
        // Only the first round queries all voters at once.
        for _ in 0..2 {
            prop_assert_eq!(runtime.block_on(round(&rounds, &voters, &in_term, answer)).0, expected);
        }
    }
}
