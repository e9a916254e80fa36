//! Measures the put latency of a well-behaved client during an attack.
//!
//! The client has its own thread and runtime, so that the attack's tasks do not distort its latency.

use super::sized;
use almadia_etcd::proto::etcdserverpb::PutRequest;
use almadia_etcd::proto::etcdserverpb::kv_client::KvClient;
use almadia_testbed::client::MemberClient;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tonic::metadata::{Ascii, MetadataValue};

/// The endpoint and credentials of the well-behaved client.
#[derive(Clone)]
pub struct ProbeTarget {
    /// The member's URL.
    pub url: String,
    /// The auth token, if authentication is enabled.
    pub token: Option<MetadataValue<Ascii>>,
}

/// Target and minimum number of baseline puts. The baseline is cut short if it would overlap the attack.
const QUIET_PUTS: usize = 200;
const QUIET_PUTS_MIN: usize = 20;

/// Put latencies and the member's peak memory usage.
pub struct PutMeasurements {
    /// The latency of each put.
    pub times: Vec<Duration>,
    /// The member's peak memory usage.
    pub bytes_max: u64,
}

impl PutMeasurements {
    /// Returns the 99th percentile.
    pub fn p99(&mut self) -> Duration {
        self.times.sort_unstable();
        self.times
            .get(self.times.len() * 99 / 100)
            .copied()
            .unwrap_or_default()
    }
}

/// A client that writes continuously until it is stopped.
pub struct LatencyProbe {
    over: Arc<AtomicBool>,
    thread: JoinHandle<PutMeasurements>,
}

impl LatencyProbe {
    /// Measures baseline put latency until `begins`, or until there are enough samples.
    pub fn in_quiet(
        who: &ProbeTarget,
        begins: Instant,
        resident_bytes: impl Fn() -> u64 + Send + 'static,
    ) -> PutMeasurements {
        let who = who.clone();
        let is_late = Instant::now() >= begins;
        let goes_on =
            move |count| count < QUIET_PUTS_MIN || count < QUIET_PUTS && (is_late || Instant::now() < begins);
        let putting = std::thread::spawn(move || put_while(&who, goes_on, resident_bytes));
        putting.join().expect("it does not panic")
    }

    /// Starts writing. In full-size runs, it also lowers the priority of the attacker threads, because real attackers
    /// would not share this machine.
    pub fn begin(who: &ProbeTarget, resident_bytes: impl Fn() -> u64 + Send + 'static) -> Self {
        let (who, over) = (who.clone(), Arc::new(AtomicBool::new(false)));
        let (tx, rx) = mpsc::channel();
        let is_over = over.clone();
        let thread = std::thread::spawn(move || {
            #[cfg(target_os = "linux")]
            let id = Some(rustix::thread::gettid());
            #[cfg(not(target_os = "linux"))]
            let id = None;
            tx.send(id).expect("the caller waits");
            put_while(&who, |_| !is_over.load(Ordering::Relaxed), resident_bytes)
        });
        let own = rx.recv().expect("it sends its id");
        if let Some(own) = own.filter(|_| sized(false, true)) {
            others_give_way(own);
        }
        Self { over, thread }
    }

    /// Stops the client and returns its measurements.
    pub fn end(self) -> PutMeasurements {
        self.over.store(true, Ordering::Relaxed);
        self.thread.join().expect("others are served")
    }
}

fn put_while(
    who: &ProbeTarget,
    goes_on: impl Fn(usize) -> bool,
    resident_bytes: impl Fn() -> u64,
) -> PutMeasurements {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let client = MemberClient::connect(&who.url).await;
        let mut kv = KvClient::new(client.expect("there is a member").channel());
        let mut puts = PutMeasurements {
            times: Vec::new(),
            bytes_max: resident_bytes(),
        };
        while goes_on(puts.times.len()) {
            let began = Instant::now();
            let mut put = tonic::Request::new(PutRequest {
                key: "served".into(),
                value: "still".into(),
                ..PutRequest::default()
            });
            if let Some(token) = &who.token {
                put.metadata_mut().insert("token", token.clone());
            }
            kv.put(put).await.expect("others are served");
            puts.times.push(began.elapsed());
            puts.bytes_max = puts.bytes_max.max(resident_bytes());
        }
        puts
    })
}

/// Lowers the priority of all threads except `but` and the main thread, which spawns the threads of the next test.
fn others_give_way(but: rustix::process::Pid) {
    let first = rustix::process::getpid();
    for task in std::fs::read_dir("/proc/self/task").expect("Linux").flatten() {
        let name = task.file_name();
        let id = name
            .to_str()
            .and_then(|id| id.parse().ok())
            .and_then(rustix::process::Pid::from_raw);
        if let Some(id) = id.filter(|id| *id != but && *id != first) {
            // The thread may have ended meanwhile.
            let _ = rustix::process::setpriority_process(Some(id), 19);
        }
    }
}
