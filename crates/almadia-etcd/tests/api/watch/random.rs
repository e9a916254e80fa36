//! Compares random watches with those of a real etcd during writes and compactions.
//!
//! Each watch must receive the same events from both. Runs when `ALMADIA_ETCD_BIN` names an etcd binary;
//! `ALMADIA_ETCD_SEED` sets the first seed.

use super::like_etcd::{ScenarioStep, WatchServerUnderTest, bare};
use super::*;
use crate::reference_etcd::{Etcd, etcd_or_skip, number_from_environment};
use almadia_etcd::Backend;
use almadia_test_support::TestRng;
use std::collections::BTreeMap;

/// Number of rounds. Each performs some writes and then sends a request on the watch stream.
const ROUNDS: u64 = 40;

const KEYS: [&str; 4] = ["a", "b", "c", "d"];
const RANGES: [(&str, &str); 7] = [
    ("a", ""),
    ("b", ""),
    ("a", "c"),
    ("b", "\0"),
    ("\0", "\0"),
    ("", "c"),
    ("c", "b"),
];

/// The events of one watch in one round. How they are spread over messages is undefined.
#[derive(Debug, Default, PartialEq)]
struct ReceivedEvents {
    events: Vec<String>,
    /// All other messages.
    others: Vec<pb::WatchResponse>,
}

fn by_watch(answers: Vec<pb::WatchResponse>) -> BTreeMap<i64, ReceivedEvents> {
    let mut heard = BTreeMap::<i64, ReceivedEvents>::new();
    for answer in answers {
        let told = heard.entry(answer.watch_id).or_default();
        if answer.events.is_empty() {
            told.others.push(bare(answer));
        } else {
            let last = answer.events.last().and_then(|event| event.kv.as_ref());
            let last = last.expect("every event has a key").mod_revision;
            assert!(revision(answer.header) >= last, "the header is never behind");
            told.events.extend(answer.events.iter().map(short));
        }
    }
    heard
}

fn draw_writes(random: &mut TestRng) -> Vec<ScenarioStep> {
    let value = random.below(1000).to_string();
    (0..random.below(5))
        .map(|_| match random.below(8) {
            0..5 => ScenarioStep::Put(random.pick(&KEYS), value.clone()),
            5 => ScenarioStep::Delete(random.pick(&KEYS), ""),
            6 => ScenarioStep::Delete("a", "c"),
            _ => ScenarioStep::Txn("a", "d", "b"),
        })
        .collect()
}

fn draw_question(random: &mut TestRng, revision: i64) -> RequestUnion {
    // Few ids, so that they conflict; 0 lets the server choose.
    let watch_id = random.pick(&[0, 0, 0, 1, 2, 3, 7, -2]);
    match random.below(10) {
        0..6 => {
            let (key, end) = random.pick(&RANGES);
            let start_revision = match random.below(4) {
                0 => 0,
                1 => revision + 1 - random.below(3) as i64,
                2 => revision + 2 + random.below(5) as i64,
                _ => random.below(revision as u64 + 1) as i64,
            };
            RequestUnion::CreateRequest(pb::WatchCreateRequest {
                watch_id,
                start_revision,
                prev_kv: random.one_in(2),
                progress_notify: random.one_in(3),
                fragment: random.one_in(3),
                filters: random.pick(&[vec![], vec![], vec![], vec![0], vec![1], vec![0, 1], vec![5]]),
                ..all_between(key, end)
            })
        }
        6..8 => RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }),
        _ => RequestUnion::ProgressRequest(pb::WatchProgressRequest {}),
    }
}

/// Runs one scenario against fresh Almadia and etcd servers.
async fn course(program: &str, seed: u64) {
    let etcd = Etcd::start(program).await;
    drop(etcd.connect().await);
    let mut theirs = WatchServerUnderTest::open(crate::server::connect(&etcd.url).await).await;
    let server = TestServer::new().await;
    let mut ours = WatchServerUnderTest::open(server.channel().await).await;
    let mut random = TestRng::new(seed);
    let (mut compacted, mut events) = (0, 0);
    for round in 0..ROUNDS {
        let revision = server.backend.view().revision().get();
        let mut writes = draw_writes(&mut random);
        if random.one_in(6) && revision > compacted + 1 {
            compacted += 1 + random.below((revision - compacted) as u64) as i64;
            writes.insert(0, ScenarioStep::Compact(compacted));
        }
        // A round ends when no event is left: both sides have sent everything written before the request.
        let question = vec![ScenarioStep::Ask(draw_question(&mut random, revision))];
        for steps in [writes, question] {
            let (expected, found) = tokio::join!(theirs.run(&steps), ours.run(&steps));
            let (expected, found) = (by_watch(expected), by_watch(found));
            assert_eq!(
                found, expected,
                "seed {seed}, round {round}: left is ours, right is etcd's, after {steps:#?}"
            );
            events += found.values().map(|heard| heard.events.len()).sum::<usize>();
        }
    }
    println!("seed {seed}: {events} events the same");
    assert!(events > 0, "something was watched");
}

#[tokio::test]
async fn random_watches_match_etcd() {
    let Some(program) = etcd_or_skip("random_watches_match_etcd") else {
        return;
    };
    let seed = number_from_environment("ALMADIA_ETCD_SEED", 1);
    // The scenarios mostly wait, so run them concurrently.
    tokio::join!(
        course(&program, seed),
        course(&program, seed + 1),
        course(&program, seed + 2),
        course(&program, seed + 3)
    );
}
