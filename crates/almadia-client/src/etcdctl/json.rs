//! Prints etcd's messages as Go's JSON encoder does.
//!
//! Fields are in declaration order, numbers are unquoted, bytes are base64-encoded, and zero values are omitted.

use std::fmt::Display;

use almadia_proto::authpb::Permission;
use almadia_proto::etcdserverpb::response_op::Response;
use almadia_proto::etcdserverpb::{
    DeleteRangeResponse, HashKvResponse, LeaseTimeToLiveResponse, Member, PutResponse, RangeResponse,
    ResponseHeader, ResponseOp, StatusResponse, TxnResponse, WatchResponse,
};
use almadia_proto::mvccpb::{Event, KeyValue};
use serde_json::Value;

use super::go;
use super::response::{Health, MembersResponse, PrintableResponse};
use crate::text::base64;

/// A builder for a JSON object.
#[derive(Default)]
struct JsonObjectBuilder(String);

impl JsonObjectBuilder {
    /// Adds a field, even if it has the zero value.
    fn with(mut self, name: &str, json: impl Display) -> Self {
        self.0.push(if self.0.is_empty() { '{' } else { ',' });
        self.0.push_str(&format!("\"{name}\":{json}"));
        self
    }

    fn with_some(self, name: &str, json: Option<impl Display>) -> Self {
        match json {
            Some(json) => self.with(name, json),
            None => self,
        }
    }

    fn number(self, name: &str, number: impl Display + Default + PartialEq) -> Self {
        let is_zero = number == Default::default();
        self.with_some(name, (!is_zero).then_some(number))
    }

    fn flag(self, name: &str, is_so: bool) -> Self {
        self.with_some(name, is_so.then_some(true))
    }

    fn text(self, name: &str, value: &str) -> Self {
        self.with_some(name, (!value.is_empty()).then(|| text(value)))
    }

    fn bytes(self, name: &str, value: &[u8]) -> Self {
        self.with_some(name, (!value.is_empty()).then(|| bytes(value)))
    }

    fn list(self, name: &str, items: Vec<String>) -> Self {
        self.with_some(name, (!items.is_empty()).then(|| list(items)))
    }

    /// Adds the fields of another object.
    fn and(mut self, other: Option<Self>) -> Self {
        if let Some(Self(fields)) = other.filter(|other| !other.0.is_empty()) {
            self.0.push(if self.0.is_empty() { '{' } else { ',' });
            self.0.push_str(&fields[1..]);
        }
        self
    }
}

impl Display for JsonObjectBuilder {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}}}", if self.0.is_empty() { "{" } else { &self.0 })
    }
}

fn text(value: &str) -> String {
    Value::from(value).to_string()
}

fn bytes(value: &[u8]) -> String {
    format!("\"{}\"", base64(value))
}

fn list(items: Vec<String>) -> String {
    format!("[{}]", items.join(","))
}

/// Formats a response. `hex` affects only members, as in etcdctl.
pub fn render(answer: &PrintableResponse, hex: bool) -> String {
    let with_header =
        |header: &Option<ResponseHeader>| JsonObjectBuilder::default().with_some("header", json(header));
    match answer {
        PrintableResponse::Put(answer) => put(answer).to_string(),
        PrintableResponse::Get(answer) | PrintableResponse::Values(answer) => range(answer).to_string(),
        PrintableResponse::Del(answer) => deleted(answer).to_string(),
        PrintableResponse::Txn(answer) => transaction(answer).to_string(),
        PrintableResponse::Watch(answer) => changes(answer).to_string(),
        PrintableResponse::Grant(answer) => JsonObjectBuilder::default()
            .and(json(&answer.header))
            .with("ID", answer.id)
            .with("TTL", answer.ttl)
            .with("Error", text(&answer.error))
            .to_string(),
        PrintableResponse::KeepAlive(answer) => JsonObjectBuilder::default()
            .and(json(&answer.header))
            .with("ID", answer.id)
            .with("TTL", answer.ttl)
            .to_string(),
        PrintableResponse::TimeToLive(answer, _) => time_to_live(answer).to_string(),
        PrintableResponse::Leases(answer) => {
            let leases = answer.leases.iter();
            let leases = leases.map(|lease| JsonObjectBuilder::default().with("id", lease.id).to_string());
            let header = JsonObjectBuilder::default().and(json(&answer.header));
            header.with("leases", list(leases.collect())).to_string()
        }
        PrintableResponse::Members(answer) => members(answer, hex),
        PrintableResponse::Statuses(answers) => each(answers, "Status", status),
        PrintableResponse::Hashes(answers) => each(answers, "HashKV", hash),
        PrintableResponse::Healths(healths) => list(healths.iter().map(health).collect()),
        PrintableResponse::Alarms(answer) => {
            let alarms = answer.alarms.iter().map(|alarm| {
                let member = JsonObjectBuilder::default().number("memberID", alarm.member_id);
                member.number("alarm", alarm.alarm).to_string()
            });
            with_header(&answer.header)
                .list("alarms", alarms.collect())
                .to_string()
        }
        PrintableResponse::Role(_, answer) => {
            let permissions = answer.perm.iter().map(permission).collect();
            with_header(&answer.header).list("perm", permissions).to_string()
        }
        PrintableResponse::Names {
            field, header, names, ..
        } => with_header(header)
            .list(field, names.iter().map(|name| text(name)).collect())
            .to_string(),
        PrintableResponse::AuthStatus(answer) => with_header(&answer.header)
            .flag("enabled", answer.enabled)
            .number("authRevision", answer.auth_revision)
            .to_string(),
        PrintableResponse::Done { header, version, .. } => {
            with_header(header).text("version", version).to_string()
        }
        PrintableResponse::Text(words) => text(words),
    }
}

fn json(header: &Option<ResponseHeader>) -> Option<JsonObjectBuilder> {
    header.as_ref().map(|header| {
        JsonObjectBuilder::default()
            .number("cluster_id", header.cluster_id)
            .number("member_id", header.member_id)
            .number("revision", header.revision)
            .number("raft_term", header.raft_term)
    })
}

fn pair(pair: &KeyValue) -> JsonObjectBuilder {
    JsonObjectBuilder::default()
        .bytes("key", &pair.key)
        .number("create_revision", pair.create_revision)
        .number("mod_revision", pair.mod_revision)
        .number("version", pair.version)
        .bytes("value", &pair.value)
        .number("lease", pair.lease)
}

fn pairs(pairs: &[KeyValue]) -> Vec<String> {
    pairs.iter().map(|one| pair(one).to_string()).collect()
}

fn put(answer: &PutResponse) -> JsonObjectBuilder {
    let header = JsonObjectBuilder::default().with_some("header", json(&answer.header));
    header.with_some("prev_kv", answer.prev_kv.as_ref().map(pair))
}

fn range(answer: &RangeResponse) -> JsonObjectBuilder {
    JsonObjectBuilder::default()
        .with_some("header", json(&answer.header))
        .list("kvs", pairs(&answer.kvs))
        .flag("more", answer.more)
        .number("count", answer.count)
}

fn deleted(answer: &DeleteRangeResponse) -> JsonObjectBuilder {
    JsonObjectBuilder::default()
        .with_some("header", json(&answer.header))
        .number("deleted", answer.deleted)
        .list("prev_kvs", pairs(&answer.prev_kvs))
}

fn transaction(answer: &TxnResponse) -> JsonObjectBuilder {
    let responses = answer.responses.iter().map(operation).collect();
    JsonObjectBuilder::default()
        .with_some("header", json(&answer.header))
        .flag("succeeded", answer.succeeded)
        .list("responses", responses)
}

fn operation(operation: &ResponseOp) -> String {
    let response = match &operation.response {
        Some(Response::ResponseRange(answer)) => {
            JsonObjectBuilder::default().with("response_range", range(answer))
        }
        Some(Response::ResponsePut(answer)) => JsonObjectBuilder::default().with("response_put", put(answer)),
        Some(Response::ResponseDeleteRange(answer)) => {
            JsonObjectBuilder::default().with("response_delete_range", deleted(answer))
        }
        Some(Response::ResponseTxn(answer)) => {
            JsonObjectBuilder::default().with("response_txn", transaction(answer))
        }
        None => JsonObjectBuilder::default(),
    };
    JsonObjectBuilder::default()
        .with("Response", response)
        .to_string()
}

fn changes(answer: &WatchResponse) -> JsonObjectBuilder {
    let event = |event: &Event| {
        JsonObjectBuilder::default()
            .number("type", event.r#type)
            .with_some("kv", event.kv.as_ref().map(pair))
            .with_some("prev_kv", event.prev_kv.as_ref().map(pair))
            .to_string()
    };
    let events: Vec<String> = answer.events.iter().map(event).collect();
    JsonObjectBuilder::default()
        .with("Header", json(&answer.header).unwrap_or_default())
        .with("Events", list(events))
        .with("CompactRevision", answer.compact_revision)
        .with("Canceled", answer.canceled)
        .with("Created", answer.created)
        .with("CancelReason", text(&answer.cancel_reason))
}

fn time_to_live(answer: &LeaseTimeToLiveResponse) -> JsonObjectBuilder {
    let keys: Vec<String> = answer.keys.iter().map(|key| bytes(key)).collect();
    let keys = if keys.is_empty() {
        "null".to_owned()
    } else {
        list(keys)
    };
    JsonObjectBuilder::default()
        .and(json(&answer.header))
        .with("id", answer.id)
        .with("ttl", answer.ttl)
        .with("granted-ttl", answer.granted_ttl)
        .with("keys", keys)
}

fn members(answer: &MembersResponse, hex: bool) -> String {
    let member = |member: &Member| self::member(member, hex).to_string();
    let header = match (&answer.header, hex) {
        (Some(header), true) => Some(
            JsonObjectBuilder::default()
                .with("cluster_id", format!("\"{:x}\"", header.cluster_id))
                .with("member_id", format!("\"{:x}\"", header.member_id))
                .number("revision", header.revision)
                .number("raft_term", header.raft_term),
        ),
        _ => json(&answer.header),
    };
    JsonObjectBuilder::default()
        .with_some("header", header)
        .with_some("member", answer.member.as_ref().map(member))
        .list("members", answer.members.iter().map(member).collect())
        .to_string()
}

fn member(member: &Member, hex: bool) -> JsonObjectBuilder {
    let urls = |urls: &[String]| urls.iter().map(|url| text(url)).collect();
    let id = match hex {
        true => JsonObjectBuilder::default().with("ID", format!("\"{:x}\"", member.id)),
        false => JsonObjectBuilder::default().number("ID", member.id),
    };
    id.text("name", &member.name)
        .list("peerURLs", urls(&member.peer_ur_ls))
        .list("clientURLs", urls(&member.client_ur_ls))
        .flag("isLearner", member.is_learner)
}

fn each<T>(answers: &[(String, T)], name: &str, show: fn(&T) -> JsonObjectBuilder) -> String {
    let one = |(endpoint, answer): &(String, T)| {
        let object = JsonObjectBuilder::default().with("Endpoint", text(endpoint));
        object.with(name, show(answer)).to_string()
    };
    if answers.is_empty() {
        // Go's encoding of a list to which nothing was added.
        return "null".to_owned();
    }
    list(answers.iter().map(one).collect())
}

fn status(answer: &StatusResponse) -> JsonObjectBuilder {
    let downgrade = answer.downgrade_info.as_ref().map(|downgrade| {
        let enabled = JsonObjectBuilder::default().flag("enabled", downgrade.enabled);
        enabled.text("targetVersion", &downgrade.target_version)
    });
    JsonObjectBuilder::default()
        .with_some("header", json(&answer.header))
        .text("version", &answer.version)
        .number("dbSize", answer.db_size)
        .number("leader", answer.leader)
        .number("raftIndex", answer.raft_index)
        .number("raftTerm", answer.raft_term)
        .number("raftAppliedIndex", answer.raft_applied_index)
        .list("errors", answer.errors.iter().map(|error| text(error)).collect())
        .number("dbSizeInUse", answer.db_size_in_use)
        .flag("isLearner", answer.is_learner)
        .text("storageVersion", &answer.storage_version)
        .number("dbSizeQuota", answer.db_size_quota)
        .with_some("downgradeInfo", downgrade)
}

fn hash(answer: &HashKvResponse) -> JsonObjectBuilder {
    JsonObjectBuilder::default()
        .with_some("header", json(&answer.header))
        .number("hash", answer.hash)
        .number("compact_revision", answer.compact_revision)
        .number("hash_revision", answer.hash_revision)
}

fn health(health: &Health) -> String {
    JsonObjectBuilder::default()
        .with("endpoint", text(&health.endpoint))
        .with("health", health.error.is_empty())
        .with("took", text(&go::duration(health.took)))
        .text("error", &health.error)
        .to_string()
}

fn permission(permission: &Permission) -> String {
    JsonObjectBuilder::default()
        .number("permType", permission.perm_type)
        .bytes("key", &permission.key)
        .bytes("range_end", &permission.range_end)
        .to_string()
}
