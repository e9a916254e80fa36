//! Tests idle connections and HTTP/2 rapid reset floods.

use super::{KIB, MIB, MemberUnderAttack, headers, is_measured, sized};
use almadia_test_server::http2::{DATA, RST_STREAM, frame, preface};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// Number of clients that reset streams. Each reconnects when it is disconnected.
const RESETTERS: usize = 25;

/// Number of requests that are started and cancelled per socket write.
const RESETS_AT_ONCE: u32 = 64;

/// Maximum number of cores that the attack may consume.
const CORES_MAX: f64 = 1.0;

/// Maximum memory that the attack may consume.
const RESETS_BYTES: u64 = 48 * MIB;

/// Maximum memory per half-open connection.
const HALF_OPEN_BYTES_MAX: u64 = 16 * KIB;

/// Bytes sent of a stalled request body, and its declared length.
const BODY_BYTES: usize = 32 * 1024;
const ANNOUNCED_BYTES: u32 = 1024 * 1024;

/// Maximum memory per stalled body: twice the received part while its buffer grows, plus the connection.
const SLOW_BODY_BYTES_MAX: u64 = 2 * BODY_BYTES as u64 + 32 * KIB;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn half_open_connections_are_closed_in_bounded_memory() {
    let victim = MemberUnderAttack::with(&["--client-header-timeout", sized("1s", "10s")]).await;
    let count = sized(500, 10_000);
    let address = victim.address();
    let attack = async {
        let mut open = Vec::new();
        for number in 0..count {
            let mut connection = TcpStream::connect(&address).await.unwrap();
            // Nothing, half of a preface, half of a request.
            let start: &[u8] = [
                &b""[..],
                b"PRI * HTTP/2.0\r\n",
                b"GET /metrics HTTP/1.1\r\nHost: x\r\n",
            ][number % 3];
            connection.write_all(start).await.unwrap();
            open.push(connection);
        }
        let mut closed = 0;
        for mut connection in open {
            let _ = connection.read_to_end(&mut Vec::new()).await;
            closed += 1;
        }
        closed
    };
    let what = format!("{count} half-open connections");
    let bytes = count as u64 * HALF_OPEN_BYTES_MAX;
    let (_, closed) = victim.watched(&what, bytes, Instant::now(), attack).await;
    assert_eq!(closed, count, "all are closed");
}

/// Each stalled body must be rejected and counted, and its memory freed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_bodies_time_out() {
    let victim = MemberUnderAttack::with(&["--client-body-timeout", sized("1s", "10s")]).await;
    let count = sized(500, 5_000);
    let mut start = preface(&[]);
    start.extend(headers("/etcdserverpb.KV/Put", 1));
    let mut body = vec![0];
    body.extend(ANNOUNCED_BYTES.to_be_bytes());
    body.resize(BODY_BYTES, 0);
    for chunk in body.chunks(16 * 1024) {
        start.extend(frame(DATA, 0, 1, chunk));
    }
    let address = victim.address();
    let attack = async {
        let mut open = Vec::new();
        for _ in 0..count {
            let mut connection = TcpStream::connect(&address).await.unwrap();
            connection.write_all(&start).await.unwrap();
            open.push(connection);
        }
        let mut refused = 0;
        for mut connection in open {
            refused += usize::from(is_refused(&mut connection).await);
        }
        refused
    };
    let what = format!("{count} bodies that stop in the middle");
    let bytes = count as u64 * SLOW_BODY_BYTES_MAX;
    let (_, refused) = victim.watched(&what, bytes, Instant::now(), attack).await;
    assert_eq!(refused, count, "each is told");
    assert_eq!(victim.gauge("almadia_late_messages_total ").await, count as f64);
}

/// Returns whether the first response is trailers-only.
async fn is_refused(connection: &mut TcpStream) -> bool {
    loop {
        let mut head = [0; 9];
        if connection.read_exact(&mut head).await.is_err() {
            return false;
        }
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        if connection.read_exact(&mut payload).await.is_err() {
            return false;
        }
        if head[3] == 1 {
            return head[4] & 1 != 0;
        }
    }
}

/// Clients that cancel their requests are throttled, and reconnect immediately if they are disconnected. The member
/// must use at most one core, keep its memory stable, and continue to serve another client's puts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reset_flood_uses_bounded_cpu_and_memory() {
    let victim = MemberUnderAttack::new().await;
    let attack_time = sized(Duration::from_secs(3), Duration::from_secs(30));
    let counts = Arc::new(ResetCounters::default());
    let address = victim.address();
    let attack = async {
        let (began, cpu_before) = (Instant::now(), victim.cpu_time());
        let mut floods = JoinSet::new();
        for _ in 0..RESETTERS {
            let (address, counts) = (address.clone(), counts.clone());
            floods.spawn(async move {
                while began.elapsed() < attack_time {
                    counts.connections.fetch_add(1, Ordering::Relaxed);
                    reset_until_thrown_out(&address, &counts, began + attack_time).await;
                }
            });
        }
        while floods.join_next().await.is_some() {}
        (victim.cpu_time() - cpu_before).as_secs_f64() / began.elapsed().as_secs_f64()
    };
    let what = format!("{RESETTERS} clients that reset their requests and come back");
    let (seen, cores) = victim.watched(&what, RESETS_BYTES, Instant::now(), attack).await;
    let connections = counts.connections.load(Ordering::Relaxed);
    println!(
        "{} requests given up on {connections} connections; {cores:.2} cores",
        counts.requests.load(Ordering::Relaxed),
    );
    assert!(!is_measured() || cores <= CORES_MAX, "{cores:.2} cores");
    // The minimum is low because the small run shares the machine with other tests.
    let puts_min = sized(1, 10) * usize::try_from(attack_time.as_secs()).unwrap();
    assert!(seen.puts >= puts_min, "{} puts of another client", seen.puts);
}

#[derive(Default)]
struct ResetCounters {
    connections: AtomicU64,
    requests: AtomicU64,
}

/// Opens and resets streams until the member closes the connection or the deadline passes.
async fn reset_until_thrown_out(address: &str, counts: &ResetCounters, until: Instant) {
    let Ok(mut connection) = TcpStream::connect(address).await else {
        return;
    };
    let _ = connection.write_all(&preface(&[])).await;
    let mut next = 0;
    while Instant::now() < until {
        let numbers = next..next + RESETS_AT_ONCE;
        let bytes: Vec<u8> = numbers.flat_map(|number| reset_request(2 * number + 1)).collect();
        if connection.write_all(&bytes).await.is_err() {
            return;
        }
        next += RESETS_AT_ONCE;
        counts
            .requests
            .fetch_add(RESETS_AT_ONCE.into(), Ordering::Relaxed);
    }
}

/// Encodes the HEADERS frame of a read request, followed by RST_STREAM.
fn reset_request(stream: u32) -> Vec<u8> {
    let cancel = frame(RST_STREAM, 0, stream, &8u32.to_be_bytes());
    [headers("/etcdserverpb.KV/Range", stream), cancel].concat()
}
