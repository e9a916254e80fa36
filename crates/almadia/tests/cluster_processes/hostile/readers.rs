//! Tests memory usage when many clients read the entire keyspace concurrently.

use super::{KIB, MemberUnderAttack, request, sized};
use almadia_etcd::proto::etcdserverpb::kv_client::KvClient;
use almadia_etcd::proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest, request_op};
use almadia_test_server::http2::{
    DATA, END_STREAM, HEADERS, RST_STREAM, WINDOW_UPDATE, frame, greeting, hear,
};
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// Bytes charged against `--max-answer-bytes` for each key in a response.
const KEY_BYTES: usize = 16;

/// Maximum additional memory per response: its connection, HTTP/2's send buffer (64 KiB), and chunks in flight.
const ANSWER_BYTES_MAX: u64 = 1536 * KIB;

/// The size of the store, the number of concurrent readers, and the responses allowed at once.
struct ReaderLoad {
    keys: usize,
    readers: usize,
    at_once: usize,
}

impl ReaderLoad {
    /// A full-size run allows as many concurrent responses as the default of `--max-answer-bytes`.
    fn new() -> Self {
        let (keys, readers, at_once) = sized((20_000, 8, 2), (1_000_000, 100, 16));
        Self {
            keys,
            readers,
            at_once,
        }
    }

    /// Returns a memory budget for the allowed number of responses, plus half a response.
    fn budget_bytes(&self) -> usize {
        self.keys * KEY_BYTES * self.at_once + self.keys * KEY_BYTES / 2
    }

    async fn victim(&self) -> MemberUnderAttack {
        let budget = self.budget_bytes().to_string();
        let victim = MemberUnderAttack::with(&["--max-answer-bytes", &budget]).await;
        let mut kv = KvClient::new(victim.client().await.channel());
        for batch in 0..self.keys / 100 {
            let puts = (0..100).map(|key| put_op(format!("all/{:08}", batch * 100 + key), vec![b'v'; 1000]));
            let txn = TxnRequest {
                success: puts.collect(),
                ..Default::default()
            };
            kv.txn(txn).await.expect("there is room");
        }
        victim
    }

    /// Sends `request` from all clients concurrently. Responses must be complete and respect the concurrency limit.
    async fn attacks(&self, victim: &MemberUnderAttack, what: &str, request: impl Fn(usize) -> Vec<u8>) {
        let address = victim.address();
        let attack = async {
            let mut reading = JoinSet::new();
            for reader in 0..self.readers {
                let (address, request) = (address.clone(), request(reader));
                reading.spawn(async move { read_and_drop(&address, &request).await });
            }
            let (mut bytes, mut large, mut waiting) = (0, 0.0f64, 0.0f64);
            while !reading.is_empty() {
                large = large.max(victim.gauge("almadia_large_answers ").await);
                waiting = waiting.max(victim.gauge("almadia_large_answers_waiting ").await);
                while let Some(read) = reading.try_join_next() {
                    bytes += read.unwrap();
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            (bytes, large, waiting)
        };
        let attack_bytes = self.budget_bytes() as u64 + self.readers as u64 * ANSWER_BYTES_MAX;
        // A limit as large as all responses together would prove nothing.
        assert!(attack_bytes < (self.readers * self.keys * 1000) as u64 / 4);
        let (_, (bytes, large, waiting)) = victim.watched(what, attack_bytes, Instant::now(), attack).await;
        println!("{large} answers at once, {waiting} waited");
        assert!(
            bytes >= (self.keys * self.readers) as u64 * 1000,
            "every answer is whole: {bytes} bytes"
        );
        assert!(large <= self.at_once as f64, "{large} answers at once");
        assert!(waiting > 0.0, "some had to wait");
    }
}

fn put_op(key: String, value: Vec<u8>) -> RequestOp {
    RequestOp {
        request: Some(request_op::Request::RequestPut(PutRequest {
            key: key.into(),
            value: value.into(),
            ..Default::default()
        })),
    }
}

fn everything() -> RangeRequest {
    RangeRequest {
        key: "all/".into(),
        range_end: "all0".into(),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_full_scans_use_bounded_memory() {
    let crowd = ReaderLoad::new();
    let victim = crowd.victim().await;
    let what = format!("{} readers of {} keys of 1 kB", crowd.readers, crowd.keys);
    let request = |_| request("/etcdserverpb.KV/Range", 1, &everything());
    crowd.attacks(&victim, &what, request).await;
}

/// These transactions also write, so they pass through the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_scans_in_write_txns_use_bounded_memory() {
    let crowd = ReaderLoad::new();
    let victim = crowd.victim().await;
    let what = format!(
        "{} transactions that write, and read {} keys of 1 kB",
        crowd.readers, crowd.keys
    );
    let request = |reader| {
        let read = RequestOp {
            request: Some(request_op::Request::RequestRange(everything())),
        };
        let txn = TxnRequest {
            success: vec![put_op(format!("written/{reader}"), b"v".to_vec()), read],
            ..Default::default()
        };
        request("/etcdserverpb.KV/Txn", 1, &txn)
    };
    crowd.attacks(&victim, &what, request).await;
}

/// Sends a request on a new connection with maximum flow control windows. Discards the response and returns its size.
async fn read_and_drop(address: &str, request: &[u8]) -> u64 {
    let mut connection = TcpStream::connect(address).await.unwrap();
    let mut greeting = greeting();
    greeting.extend(request);
    connection.write_all(&greeting).await.unwrap();
    let mut total = 0;
    loop {
        let received = hear(&mut connection).await.expect("the answer comes whole");
        let len = received.payload.len() as u32;
        match received.kind {
            DATA if len > 0 => {
                total += u64::from(len);
                let updates = [0, 1].map(|stream| frame(WINDOW_UPDATE, 0, stream, &len.to_be_bytes()));
                connection.write_all(&updates.concat()).await.unwrap();
            }
            HEADERS if received.flags & END_STREAM != 0 => return total,
            RST_STREAM => panic!("the answer is taken away"),
            _ => {}
        }
    }
}
