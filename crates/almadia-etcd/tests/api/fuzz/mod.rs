//! Sends random requests to every method: none may cause a panic or hang.
//!
//! The requests are generated from the proto files.
//!
//! Each service has a fuzz target backed by a standalone store. Services that call into the member have a second target
//! backed by a real member with an in-memory disk. Each runs for `ALMADIA_FUZZ_SECONDS` (default 1, 8 in CI) with the
//! seed `ALMADIA_FUZZ_SEED` (from the clock by default; printed with each finding).

mod gateway;
mod generate;

use crate::raw::RawCodec;
use almadia_etcd::{ApiService, Config};
use almadia_test_cluster::TestCluster;
use almadia_test_server::{FakeApi, FakeBackend};
use almadia_test_support::TestRng;
use bytes::Bytes;
use generate::{Method, ProtoSchema};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, Once};
use std::time::{Duration, Instant, SystemTime};
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::tokio_stream;

/// Number of requests after which the store is replaced, to bound its size.
const REQUESTS_PER_STORE: usize = 500;

/// Maximum number of messages sent per stream.
const MESSAGES_MAX: u64 = 8;

/// Maximum number of responses read per stream.
const ANSWERS_MAX: usize = 16;

/// Timeout after which a blocking call (a lock or a watch) is cancelled. The test clock is paused, so it is instant.
const PATIENCE: Duration = Duration::from_millis(200);

/// The message of a panic on any task.
static PANIC: Mutex<Option<String>> = Mutex::new(None);
static HOOK: Once = Once::new();

fn listen_for_panics() {
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            before(panic);
            // The hook is process-wide. The thread of a test has the test's name, unlike the runtime's threads.
            let is_other_test = |name: &str| name.contains("::") && !name.starts_with("fuzz::");
            if !std::thread::current().name().is_some_and(is_other_test)
                && let Ok(mut heard) = PANIC.lock()
            {
                heard.get_or_insert_with(|| panic.to_string());
            }
        }));
    });
}

/// Takes the recorded panic message. Releases the lock first, because the panic hook needs it if the caller panics.
fn take_panic() -> Option<String> {
    PANIC.lock().unwrap().take()
}

fn number_from(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

/// The backend under test.
#[derive(Clone, Copy, Debug)]
enum FuzzBackend {
    /// A bare store, which responds immediately.
    FakeBackend,
    /// A single-member cluster. Requests may add nonexistent peers or remove the member.
    Member,
}

/// The API layer over either backend.
trait Api: GrpcService<Body, ResponseBody = Body, Error = Infallible> + Clone {}

impl<T: GrpcService<Body, ResponseBody = Body, Error = Infallible> + Clone> Api for T {}

/// A fuzzing run against one service.
struct FuzzRun {
    protocol: ProtoSchema,
    methods: Vec<Method>,
    rng: TestRng,
    seed: u64,
    requests: usize,
    served: usize,
}

impl FuzzRun {
    /// Sends one batch of `REQUESTS_PER_STORE` requests to the backend.
    async fn on(&mut self, edge: impl Api) {
        for _ in 0..REQUESTS_PER_STORE {
            let method = &self.methods[self.rng.below(self.methods.len() as u64) as usize];
            let messages = messages_for(&self.protocol, method, &mut self.rng);
            self.served += usize::from(call(&edge, method, &messages).await);
            self.requests += 1;
            if let Some(panic) = take_panic() {
                panic!(
                    "seed {}: a panic, in this target or in one beside it, when {} was asked {messages:02x?}: {panic}",
                    self.seed, method.path
                );
            }
        }
    }
}

fn fuzz(service: &str, behind: FuzzBackend) {
    listen_for_panics();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let seed = number_from("ALMADIA_FUZZ_SEED").unwrap_or(now.as_nanos() as u64);
    let end = Instant::now() + Duration::from_secs(number_from("ALMADIA_FUZZ_SECONDS").unwrap_or(1));
    let protocol = ProtoSchema::read();
    let methods = protocol.methods_of(service);
    assert!(!methods.is_empty(), "{service} has methods");
    let mut attack = FuzzRun {
        protocol,
        methods,
        rng: TestRng::new(seed),
        seed,
        requests: 0,
        served: 0,
    };
    while Instant::now() < end {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(async {
            match behind {
                FuzzBackend::FakeBackend => {
                    attack
                        .on(FakeApi::new(FakeBackend::new(), Config::default()))
                        .await
                }
                FuzzBackend::Member => {
                    let world = TestCluster::new(1);
                    world.start_all().await;
                    world.leader().await;
                    let id = world.ids()[0];
                    let member = Arc::new(almadia_etcd::internal::MemberBackend(world.member(id)));
                    attack.on(ApiService::new(member, Config::default())).await;
                    world.crash(id).await;
                }
            }
        });
    }
    let FuzzRun { requests, served, .. } = attack;
    assert!(
        served > 0,
        "seed {seed}: nothing of {requests} requests to {service} was carried out"
    );
    println!("{service} of a {behind:?}: {requests} requests, {served} carried out, seed {seed}");
}

fn messages_for(protocol: &ProtoSchema, method: &Method, rng: &mut TestRng) -> Vec<Bytes> {
    let count = if method.takes_stream {
        1 + rng.below(MESSAGES_MAX)
    } else {
        1
    };
    (0..count)
        .map(|_| protocol.message(&method.input, rng).into())
        .collect()
}

/// Returns whether the call succeeded. Error responses are acceptable.
async fn call(edge: &impl Api, method: &Method, messages: &[Bytes]) -> bool {
    let path = PathAndQuery::try_from(method.path.as_str()).unwrap();
    let mut client = Grpc::new(edge.clone());
    let answered = async {
        client.ready().await.unwrap();
        let request = tonic::Request::new(tokio_stream::iter(messages.to_vec()));
        let mut answers = match client.streaming(request, path, RawCodec).await {
            Ok(answers) => answers.into_inner(),
            Err(_) => return false,
        };
        for taken in 0..ANSWERS_MAX {
            match answers.message().await {
                Ok(Some(_)) => {}
                Ok(None) => return taken > 0,
                Err(_) => return false,
            }
        }
        true
    };
    // Cancelled while it waits: the server had at least accepted it.
    tokio::time::timeout(PATIENCE, answered).await.unwrap_or(true)
}

macro_rules! targets {
    ($($name:ident: $service:literal, $behind:ident;)*) => {$(
        #[test]
        fn $name() {
            fuzz($service, FuzzBackend::$behind);
        }
    )*};
}

targets! {
    kv: "etcdserverpb.KV", FakeBackend;
    watch: "etcdserverpb.Watch", FakeBackend;
    lease: "etcdserverpb.Lease", FakeBackend;
    cluster: "etcdserverpb.Cluster", FakeBackend;
    maintenance: "etcdserverpb.Maintenance", FakeBackend;
    auth: "etcdserverpb.Auth", FakeBackend;
    lock: "v3lockpb.Lock", FakeBackend;
    election: "v3electionpb.Election", FakeBackend;
    health: "grpc.health.v1.Health", FakeBackend;
    reflection: "grpc.reflection.v1.ServerReflection", FakeBackend;
    admin: "almadia.v1.Admin", FakeBackend;
    member_health: "almadia.v1.MemberHealth", FakeBackend;
    diagnosis: "almadia.v1.Diagnosis", FakeBackend;
    history: "almadia.v1.History", FakeBackend;
    usage: "almadia.v1.Usage", FakeBackend;
    retention: "almadia.v1.Retention", FakeBackend;
    quotas: "almadia.v1.Quotas", FakeBackend;
    leases_of_a_member: "etcdserverpb.Lease", Member;
    cluster_of_a_member: "etcdserverpb.Cluster", Member;
    maintenance_of_a_member: "etcdserverpb.Maintenance", Member;
    admin_of_a_member: "almadia.v1.Admin", Member;
}

/// These requests crash etcd 3.5.
#[test]
fn requests_that_crash_etcd_return_errors() {
    use almadia_etcd::proto::etcdserverpb as pb;
    use pb::request_op::Request;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    runtime.block_on(async {
        let mut kv = pb::kv_client::KvClient::new(FakeApi::new(FakeBackend::new(), Config::default()));
        let range = pb::RangeRequest {
            key: "k".into(),
            sort_target: 5,
            ..pb::RangeRequest::default()
        };
        assert!(kv.range(range).await.is_err());
        let put = |ignore_value| pb::PutRequest {
            key: "k".into(),
            ignore_value,
            ignore_lease: !ignore_value,
            ..pb::PutRequest::default()
        };
        kv.put(pb::PutRequest {
            key: "k".into(),
            ..pb::PutRequest::default()
        })
        .await
        .unwrap();
        for ignore_value in [true, false] {
            let delete = pb::DeleteRangeRequest {
                key: "a".into(),
                range_end: Bytes::from_static(&[0]),
                ..pb::DeleteRangeRequest::default()
            };
            let operations = [
                Request::RequestDeleteRange(delete),
                Request::RequestPut(put(ignore_value)),
            ];
            let success = operations.map(|request| pb::RequestOp {
                request: Some(request),
            });
            let txn = pb::TxnRequest {
                success: success.to_vec(),
                ..pb::TxnRequest::default()
            };
            assert!(kv.txn(txn).await.is_err());
        }
        let all = pb::RangeRequest {
            key: "k".into(),
            ..pb::RangeRequest::default()
        };
        assert_eq!(
            kv.range(all).await.unwrap().into_inner().count,
            1,
            "nothing was done"
        );
    });
}
