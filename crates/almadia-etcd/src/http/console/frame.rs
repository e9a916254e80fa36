//! Encodes the events of the console's stream as JSON.
//!
//! IDs are hexadecimal strings, because JavaScript numbers cannot represent them. Indexes and counts are numbers.

use super::latency::{self, Latencies};
use crate::backend::{ApiBackend, MemberObservation, Report, ReportedEvent};
use crate::context::{ServiceContext, event_kind};
use bytes::Bytes;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::time::Duration;

pub(super) const READS: [&str; 2] = ["/etcdserverpb.KV/Range", "/etcdserverpb.KV/RangeStream"];
pub(super) const WRITES: [&str; 3] = [
    "/etcdserverpb.KV/Put",
    "/etcdserverpb.KV/DeleteRange",
    "/etcdserverpb.KV/Txn",
];
const LEASES: [&str; 2] = [
    "/etcdserverpb.Lease/LeaseGrant",
    "/etcdserverpb.Lease/LeaseRevoke",
];

/// The timestamp and measurements that accompany the members' states in a message.
#[derive(Clone, Copy)]
pub(super) struct FrameContext {
    pub(super) now_ms: u64,
    pub(super) read_took: Option<Duration>,
    pub(super) latencies: Latencies,
}

/// Formats a server-sent event. Compact JSON contains no newlines, so the data fits on one line.
pub(super) fn event(name: &str, data: &Value) -> Bytes {
    format!("event: {name}\ndata: {data}\n\n").into()
}

/// Returns the initial message for a new subscriber, with this member's identity and the past events.
pub(super) fn welcome<B: ApiBackend>(shared: &ServiceContext<B>, events: &VecDeque<Value>) -> Value {
    let identity = shared.backend.identity();
    json!({
        "cluster": hex(identity.cluster.get()),
        "member": hex(identity.member.get()),
        "release": env!("CARGO_PKG_VERSION"),
        "etcd": shared.config.version,
        "gateway": shared.config.json_gateway,
        "events": events,
    })
}

/// Builds a message with the state of the whole cluster.
pub(super) fn look<B: ApiBackend>(
    shared: &ServiceContext<B>,
    seen: &[MemberObservation],
    events: &[Value],
    moment: FrameContext,
) -> Value {
    let members: Vec<Value> = seen.iter().map(member).collect();
    json!({
        "now_ms": moment.now_ms,
        "read_us": moment.read_took.map(micros),
        "members": members,
        "events": events,
        "served": served(shared, &moment.latencies),
    })
}

fn member(sighting: &MemberObservation) -> Value {
    let MemberObservation {
        member,
        report,
        round_trip,
        silent_for,
    } = sighting;
    json!({
        "id": hex(member.id.get()),
        "name": member.info.name,
        "client_urls": member.info.client_urls,
        "is_learner": member.is_learner,
        "votes": member.votes,
        "round_trip_us": round_trip.map(micros),
        "silent_ms": silent_for.map(|silent| micros(silent) / 1000),
        "report": report.as_ref().map(said),
    })
}

fn said(report: &Report) -> Value {
    let role = match report.role {
        0 => "learner",
        2 => "candidate",
        3 => "leader",
        _ => "follower",
    };
    let followers: Vec<Value> = report
        .followers
        .iter()
        .map(|one| json!({ "id": hex(one.member), "matched": one.matched, "silent_ms": one.silent_ms }))
        .collect();
    let cut_from: Vec<String> = report.cut_from.iter().copied().map(hex).collect();
    json!({
        "life": report.life,
        "term": report.term,
        "role": role,
        "leader": (report.leader != 0).then(|| hex(report.leader)),
        "last": report.last,
        "committed": report.committed,
        "applied": report.applied,
        "revision": report.revision,
        "keys": report.keys,
        "leases": report.leases,
        "live_bytes": report.live_bytes,
        "disk_bytes": report.disk_bytes,
        "no_space": report.no_space,
        "corrupt": report.corrupt,
        "watchers": report.watchers,
        "entries_written": report.entries_written,
        "syncs": report.syncs,
        "tail_terms": report.tail_terms,
        "followers": followers,
        "cut_from": cut_from,
        "isolated": report.isolated,
        "hears_leader": report.hears_leader,
        "figures": serde_json::from_str::<Value>(&report.figures).ok(),
    })
}

/// Returns the members' new events, with timestamps converted to the local clock.
pub(super) fn events(seen: &[MemberObservation], now_ms: u64) -> Vec<Value> {
    let mut events = Vec::new();
    for sighting in seen {
        let Some(report) = &sighting.report else { continue };
        let told = report
            .events
            .iter()
            .map(|event| one_event(sighting, report.life, event, now_ms));
        events.extend(told);
    }
    events
}

fn one_event(sighting: &MemberObservation, life: u32, event: &ReportedEvent, now_ms: u64) -> Value {
    json!({
        "member": hex(sighting.member.id.get()),
        "life": life,
        "number": event.number,
        "at_ms": now_ms.saturating_sub(event.age_ms),
        "kind": event_kind(event.kind),
        "term": event.term,
        "committed": event.committed,
        "subject": (event.subject != 0).then(|| hex(event.subject)),
        "words": event.words,
    })
}

/// Returns this member's request counts and resource usage.
pub(super) fn served<B: ApiBackend>(shared: &ServiceContext<B>, latencies: &Latencies) -> Value {
    let failed: u64 = READS
        .iter()
        .chain(&WRITES)
        .chain(&LEASES)
        .map(|path| shared.metrics.handled(path).1)
        .sum();
    json!({
        "reads": handled(shared, &READS),
        "writes": handled(shared, &WRITES),
        "leases": handled(shared, &LEASES),
        "failed": failed,
        "latency": latency::json(latencies),
        "connections": shared.metrics.bounds.connections.get(),
        "watches": shared.metrics.bounds.watches.get(),
    })
}

/// Counts the successful calls of these methods.
pub(super) fn handled<B: ApiBackend>(shared: &ServiceContext<B>, paths: &[&str]) -> u64 {
    paths.iter().map(|path| shared.metrics.handled(path).0).sum()
}

fn hex(id: u64) -> String {
    format!("{id:x}")
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
