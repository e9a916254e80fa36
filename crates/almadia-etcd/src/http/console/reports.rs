//! Encodes the responses of `/console/slow` and `/console/watchers` as JSON.

use crate::slow::{SlowLog, SlowRequest, in_words};
use almadia_store::WatchHub;
use almadia_store::watch::KeyRange;
use serde_json::{Map, Value, json};
use std::time::{Duration, UNIX_EPOCH};

/// Maximum number of requests shown, newest first.
const SHOWN_MAX: usize = 50;

/// Returns the slow request counts by cause, and the most recent slow requests.
pub(super) fn slow(log: &SlowLog) -> String {
    let counts = log
        .counts()
        .map(|(part, count)| json!({ "part": part, "words": in_words(part), "count": count }));
    let recent: Vec<Value> = log
        .recent()
        .into_iter()
        .take(SHOWN_MAX)
        .map(slow_request)
        .collect();
    json!({
        "threshold_ms": log.threshold().map(|threshold| threshold.as_secs_f64() * 1000.0),
        "counts": counts,
        "recent": recent,
    })
    .to_string()
}

fn slow_request(request: SlowRequest) -> Value {
    let since = request.at.duration_since(UNIX_EPOCH).unwrap_or_default();
    let parts = request.parts.each().into_iter();
    let parts: Map<String, Value> = parts
        .map(|(part, time)| (part.to_owned(), micros(time).into()))
        .collect();
    json!({
        "at_ms": u64::try_from(since.as_millis()).unwrap_or(u64::MAX),
        "method": request.method,
        "key": request.key,
        "client": request.client,
        "took_us": micros(request.took),
        "parts_us": parts,
        "words": in_words(request.parts.longest()),
    })
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Maximum number of ranges shown, most watched first.
const RANGES_MAX: usize = 100;

/// Maximum number of key bytes shown.
const KEY_BYTES_MAX: usize = 128;

/// Returns the watched ranges with their watcher counts.
pub(super) fn watchers(watches: &WatchHub) -> String {
    let ranges: Vec<Value> = watches
        .followed(RANGES_MAX)
        .into_iter()
        .map(watched_range)
        .collect();
    json!({ "live": watches.live(), "ranges": ranges }).to_string()
}

fn watched_range((range, count): (KeyRange, usize)) -> Value {
    let end = match range.range_end() {
        b"" => Value::Null,
        // An open-ended range.
        b"\0" => Value::String(String::new()),
        end => Value::String(key(end)),
    };
    json!({ "key": key(range.key()), "end": end, "watchers": count })
}

/// Converts a key to a string, replacing invalid UTF-8.
fn key(key: &[u8]) -> String {
    let cut = &key[..key.len().min(KEY_BYTES_MAX)];
    String::from_utf8_lossy(cut).into_owned()
}
