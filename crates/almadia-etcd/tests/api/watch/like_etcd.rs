//! Compares watch streams with those of a real etcd, step by step.
//!
//! Responses must be identical, except for IDs and terms. Runs when the environment variable `ALMADIA_ETCD_BIN` names
//! an etcd binary.

use super::*;
use crate::reference_etcd::{self, Etcd};
use crate::server::kv_client;
use ScenarioStep::{Compact, Delete, Hear, Txn};
use pb::kv_client::KvClient;

/// One step of a scenario.
#[derive(Clone, Debug)]
pub(super) enum ScenarioStep {
    /// Sends a request on the watch stream.
    Ask(RequestUnion),
    Put(&'static str, String),
    Delete(&'static str, &'static str),
    /// Two puts and a delete in one transaction.
    Txn(&'static str, &'static str, &'static str),
    Compact(i64),
    /// Waits for this many responses.
    Hear(usize),
}

fn create(request: pb::WatchCreateRequest) -> ScenarioStep {
    ScenarioStep::Ask(RequestUnion::CreateRequest(request))
}

fn cancel(watch_id: i64) -> ScenarioStep {
    ScenarioStep::Ask(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }))
}

fn progress() -> ScenarioStep {
    ScenarioStep::Ask(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}))
}

fn put(key: &'static str, value: &str) -> ScenarioStep {
    ScenarioStep::Put(key, value.to_owned())
}

/// A server under test and a watch stream to it.
pub(super) struct WatchServerUnderTest {
    kv: KvClient<Channel>,
    client: Client,
}

impl WatchServerUnderTest {
    pub(super) async fn open(channel: Channel) -> Self {
        Self {
            kv: kv_client(channel.clone()),
            client: Client::begin(&channel).await,
        }
    }

    /// Runs a scenario; returns every response on the stream, including those that come after the last step.
    pub(super) async fn run(&mut self, course: &[ScenarioStep]) -> Vec<pb::WatchResponse> {
        let mut heard = Vec::new();
        for step in course {
            match step.clone() {
                ScenarioStep::Ask(union) => self.client.send(union).await,
                ScenarioStep::Hear(count) => {
                    let start = heard.len();
                    for _ in 0..count {
                        heard.push(bare(self.client.next().await));
                    }
                    // The order between watches is undefined.
                    heard[start..].sort_by_key(|answer| answer.watch_id);
                }
                step => self.write(step).await,
            }
        }
        // etcd checks watches that are behind every 100 ms.
        let quiet = Duration::from_millis(300);
        while let Ok(answer) = timeout(quiet, self.client.next()).await {
            heard.push(bare(answer));
        }
        heard
    }

    async fn write(&mut self, step: ScenarioStep) {
        let put = |key: &str, value: String| pb::PutRequest {
            key: key.to_owned().into(),
            value: value.into(),
            ..Default::default()
        };
        let delete = |key: &str, end: &str| pb::DeleteRangeRequest {
            key: key.to_owned().into(),
            range_end: end.to_owned().into(),
            ..Default::default()
        };
        match step {
            ScenarioStep::Put(key, value) => drop(self.kv.put(put(key, value)).await.expect("well formed")),
            ScenarioStep::Delete(key, end) => {
                drop(self.kv.delete_range(delete(key, end)).await.expect("well formed"));
            }
            ScenarioStep::Compact(revision) => {
                let request = pb::CompactionRequest {
                    revision,
                    physical: true,
                };
                self.kv.compact(request).await.expect("the revision is there");
            }
            ScenarioStep::Txn(one, other, gone) => {
                use pb::request_op::Request;
                let operations = [
                    Request::RequestPut(put(one, "t".to_owned())),
                    Request::RequestDeleteRange(delete(gone, "")),
                    Request::RequestPut(put(other, "t".to_owned())),
                ];
                let success = operations.map(|operation| pb::RequestOp {
                    request: Some(operation),
                });
                let request = pb::TxnRequest {
                    success: success.to_vec(),
                    ..Default::default()
                };
                self.kv.txn(request).await.expect("well formed");
            }
            ScenarioStep::Ask(_) | ScenarioStep::Hear(_) => unreachable!("these are for the stream"),
        }
    }
}

/// Removes the server-specific fields from a response.
pub(super) fn bare(mut answer: pb::WatchResponse) -> pb::WatchResponse {
    if let Some(header) = &mut answer.header {
        header.cluster_id = 0;
        header.member_id = 0;
        header.raft_term = 0;
    }
    answer
}

fn with_prev(request: pb::WatchCreateRequest) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        prev_kv: true,
        ..request
    }
}

fn named(watch_id: i64, request: pb::WatchCreateRequest) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { watch_id, ..request }
}

fn filtered(filters: &[i32], request: pb::WatchCreateRequest) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        filters: filters.to_vec(),
        ..request
    }
}

/// A named scenario.
type WatchScenario = (&'static str, Vec<ScenarioStep>);

fn live() -> WatchScenario {
    (
        "live",
        vec![
            create(with_prev(all())),
            Hear(1),
            put("a", "1"),
            Hear(1),
            put("a", "2"),
            Hear(1),
            Txn("b", "c", "a"),
            Hear(1),
            Delete("a", "z"),
            Hear(1),
            Delete("a", "z"),
            cancel(0),
            Hear(1),
            put("a", "3"),
        ],
    )
}

fn history() -> WatchScenario {
    (
        "history",
        vec![
            put("a", "1"),
            put("b", "1"),
            put("a", "2"),
            Delete("a", "c"),
            Txn("b", "c", "x"),
            create(with_prev(from(1, all()))),
            Hear(2),
            create(from(4, one("a"))),
            Hear(2),
            create(from(6, one("c"))),
            Hear(2),
            create(from(7, one("c"))),
            Hear(1),
            put("c", "2"),
            Hear(3),
        ],
    )
}

fn ids() -> WatchScenario {
    (
        "ids",
        vec![
            create(one("k")),
            Hear(1),
            create(named(1, one("k"))),
            Hear(1),
            create(one("k")),
            Hear(1),
            create(named(2, one("k"))),
            Hear(1),
            create(named(-5, one("k"))),
            Hear(1),
            create(named(-1, one("k"))),
            Hear(1),
            cancel(2),
            Hear(1),
            cancel(2),
            cancel(77),
            create(one("k")),
            Hear(1),
            create(named(2, one("k"))),
            Hear(1),
        ],
    )
}

fn refusals() -> WatchScenario {
    (
        "refusals",
        vec![
            create(all_between("b", "a")),
            Hear(1),
            create(all_between("a", "a")),
            Hear(1),
            create(from(-1, one("k"))),
            Hear(1),
            create(from(-1, all_between("b", "a"))),
            Hear(1),
            create(named(3, from(-9, one("k")))),
            Hear(1),
            create(named(3, one("k"))),
            Hear(1),
            create(named(3, all_between("b", "a"))),
            Hear(1),
            create(named(3, from(-1, one("k")))),
            Hear(1),
            create(one("")),
            Hear(1),
            create(all_between("", "\0")),
            Hear(1),
        ],
    )
}

fn filters() -> WatchScenario {
    (
        "filters",
        vec![
            create(filtered(&[0], all())),
            Hear(1),
            put("a", "1"),
            Delete("a", ""),
            Hear(1),
            create(filtered(&[1], from(1, all()))),
            Hear(2),
            create(filtered(&[0, 1], from(1, all()))),
            Hear(1),
            put("b", "1"),
            Hear(1),
        ],
    )
}

fn future() -> WatchScenario {
    (
        "future",
        vec![
            create(from(4, all())),
            Hear(1),
            put("a", "2"),
            progress(),
            put("a", "3"),
            put("a", "4"),
            Hear(1),
            progress(),
            Hear(1),
        ],
    )
}

fn notices() -> WatchScenario {
    (
        "progress",
        vec![
            progress(),
            put("a", "1"),
            create(all()),
            Hear(1),
            progress(),
            Hear(1),
            put("a", "2"),
            Hear(1),
            progress(),
            Hear(1),
            cancel(0),
            Hear(1),
            progress(),
        ],
    )
}

fn compacted() -> WatchScenario {
    (
        "compacted",
        vec![
            put("a", "2"),
            put("b", "3"),
            Delete("a", "c"),
            put("a", "5"),
            Compact(3),
            create(with_prev(from(3, all()))),
            Hear(2),
            create(from(2, all())),
            Hear(2),
            create(named(1, one("k"))),
            Hear(1),
            progress(),
            cancel(1),
            Hear(1),
            progress(),
            Hear(0),
        ],
    )
}

fn compacted_deletion() -> WatchScenario {
    (
        "compacted deletion",
        vec![
            put("a", "2"),
            put("b", "3"),
            Delete("a", "c"),
            put("a", "5"),
            Compact(4),
            create(with_prev(from(4, all()))),
            Hear(2),
            put("b", "6"),
            Hear(1),
        ],
    )
}

fn up_to_date_while_compacted() -> WatchScenario {
    (
        "up to date while compacted",
        vec![
            create(with_prev(all())),
            Hear(1),
            put("a", "2"),
            Hear(1),
            Compact(2),
            put("a", "3"),
            Hear(1),
            Compact(3),
            progress(),
            Hear(1),
        ],
    )
}

fn fragments() -> WatchScenario {
    let large = "v".repeat(600 * 1024);
    let cut = pb::WatchCreateRequest {
        fragment: true,
        ..with_prev(filtered(&[0], all()))
    };
    (
        "fragments",
        vec![
            ScenarioStep::Put("a", large.clone()),
            ScenarioStep::Put("b", large.clone()),
            ScenarioStep::Put("c", large.clone()),
            ScenarioStep::Put("d", large),
            create(cut),
            Hear(1),
            Delete("a", "z"),
            Hear(2),
        ],
    )
}

/// Returns the scenarios; each starts with a store of its own, at revision 1.
fn courses() -> Vec<WatchScenario> {
    vec![
        live(),
        history(),
        ids(),
        refusals(),
        filters(),
        future(),
        notices(),
        compacted(),
        compacted_deletion(),
        up_to_date_while_compacted(),
        fragments(),
    ]
}

#[tokio::test]
async fn watch_scenarios_match_etcd() {
    let Some(program) = reference_etcd::etcd_or_skip("watch_scenarios_match_etcd") else {
        return;
    };
    for (name, course) in courses() {
        let etcd = Etcd::start(&program).await;
        drop(etcd.connect().await);
        let mut theirs = WatchServerUnderTest::open(crate::server::connect(&etcd.url).await).await;
        let server = TestServer::new().await;
        let mut ours = WatchServerUnderTest::open(server.channel().await).await;
        let (expected, found) = tokio::join!(theirs.run(&course), ours.run(&course));
        assert_eq!(found, expected, "{name}: left is ours, right is etcd's");
        println!("{name}: {} answers", found.len());
    }
}
