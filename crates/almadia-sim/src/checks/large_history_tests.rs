//! Checks a history of a million calls, with and without one wrong response.
//!
//! The check takes seconds. It accepts the valid history and detects the wrong response in the middle.
#![allow(clippy::unwrap_used, reason = "a test may fail by it")]

use crate::checks::{Invariant, LeaseBounds, check_all};
use crate::history::*;
use almadia_test_support::TestRng;
use bytes::Bytes;
use std::collections::BTreeMap;

const CALLS: u64 = 1_000_000;
const KEYS: u64 = 50;
/// Maximum call duration, chosen so that most calls overlap with others.
const LASTING_US_MAX: u64 = 60;

/// A seeded model of a fault-free cluster.
struct HistoryGenerator {
    rng: TestRng,
    keys: BTreeMap<Bytes, KeyValue>,
    revision: Revision,
    history: History,
}

impl HistoryGenerator {
    fn key(&mut self) -> Bytes {
        format!("k{:02}", self.rng.below(KEYS)).into()
    }

    /// Creates a revision with one event.
    fn change(&mut self, kind: EventType, kv: KeyValue) {
        self.revision += 1;
        let event = Event {
            r#type: kind.into(),
            kv: Some(KeyValue {
                mod_revision: self.revision,
                ..kv
            }),
            prev_kv: None,
        };
        self.history.changes.push(Change {
            member: 1,
            revision: self.revision,
            events: vec![event],
        });
    }

    fn put(&mut self, number: u64) -> (Request, Response) {
        let (key, value) = (self.key(), Bytes::from(number.to_string()));
        let prev_kv = self.keys.get(&key).cloned();
        let created = prev_kv.as_ref().map(|kv| kv.create_revision);
        let kv = KeyValue {
            key: key.clone(),
            value: value.clone(),
            create_revision: created.unwrap_or(self.revision + 1),
            mod_revision: self.revision + 1,
            version: prev_kv.as_ref().map_or(0, |kv| kv.version) + 1,
            lease: 0,
        };
        self.keys.insert(key.clone(), kv.clone());
        self.change(EventType::Put, kv);
        let request = PutRequest {
            key,
            value,
            prev_kv: true,
            ..PutRequest::default()
        };
        let header = None;
        (request.into(), PutResponse { prev_kv, header }.into())
    }

    fn delete(&mut self) -> (Request, Response) {
        let key = self.key();
        let gone: Vec<KeyValue> = self.keys.remove(&key).into_iter().collect();
        if !gone.is_empty() {
            let kv = KeyValue {
                key: key.clone(),
                ..KeyValue::default()
            };
            self.change(EventType::Delete, kv);
        }
        let request = DeleteRangeRequest {
            key,
            prev_kv: true,
            ..DeleteRangeRequest::default()
        };
        let response = DeleteRangeResponse {
            deleted: gone.len() as i64,
            prev_kvs: gone,
            header: None,
        };
        (request.into(), response.into())
    }

    fn read(&mut self) -> (Request, Response) {
        let (request, kvs) = match self.rng.below(10) {
            0 => {
                let found = self.keys.range(Bytes::from("k1")..Bytes::from("k2"));
                (range_of("k1", "k2"), found.map(|(_, kv)| kv.clone()).collect())
            }
            _ => {
                let key = self.key();
                let found: Vec<KeyValue> = self.keys.get(&key).cloned().into_iter().collect();
                (range_of(key, ""), found)
            }
        };
        let response = RangeResponse {
            count: kvs.len() as i64,
            kvs,
            ..RangeResponse::default()
        };
        (request.into(), response.into())
    }

    fn step(&mut self, number: u64) {
        let (request, response) = match self.rng.below(20) {
            0..=8 => self.put(number),
            9 => self.delete(),
            _ => self.read(),
        };
        let moment = 1000 + number * 10;
        let (before, after) = (self.rng.below(LASTING_US_MAX), self.rng.below(LASTING_US_MAX));
        let revision = self.revision;
        let outcome = match self.rng.below(50) {
            0 => Outcome::Unknown,
            _ => Outcome::Done(NormalizedResponse { revision, response }),
        };
        self.history.calls.push(Call {
            client: number % 16,
            member: None,
            invoked_us: moment - before,
            returned_us: moment + after,
            request,
            outcome,
        });
    }
}

#[test]
fn detects_one_wrong_response_in_a_million_calls() {
    let mut world = HistoryGenerator {
        rng: TestRng::new(7),
        keys: BTreeMap::new(),
        revision: 1,
        history: History::default(),
    };
    (0..CALLS).for_each(|number| world.step(number));
    let mut history = world.history;
    let started = std::time::Instant::now();
    assert_eq!(check_all(&history, LeaseBounds::default()), vec![]);
    println!(
        "{CALLS} calls, {} revisions checked in {:.1} s",
        history.changes.len(),
        started.elapsed().as_secs_f64()
    );
    // One read of one key, in the middle, returns the previous value.
    let planted = history.calls[CALLS as usize / 2..]
        .iter_mut()
        .find_map(|call| match &mut call.outcome {
            Outcome::Done(NormalizedResponse {
                response: Response::Range(range),
                ..
            }) => range.kvs.first_mut(),
            _ => None,
        });
    planted.unwrap().version -= 1;
    let promises: Vec<Invariant> = check_all(&history, LeaseBounds::default())
        .iter()
        .map(|finding| finding.promise)
        .collect();
    assert_eq!(promises, [Invariant::Linear]);
}
