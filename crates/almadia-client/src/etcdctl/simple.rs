//! Prints etcdctl's simple format: raw keys and values, one per line.

use almadia_proto::authpb::Permission;
use almadia_proto::authpb::permission::Type;
use almadia_proto::etcdserverpb::response_op::Response;
use almadia_proto::etcdserverpb::{
    AuthRoleGetResponse, DeleteRangeResponse, LeaseTimeToLiveResponse, PutResponse, RangeResponse,
    TxnResponse,
};
use almadia_proto::mvccpb::KeyValue;

use super::response::PrintableResponse;
use super::{go, table};
use crate::key_range::prefix_end;
use crate::text::alarm_name;

/// The role that implicitly has all permissions.
const ROOT: &str = "root";

/// Collects lines of bytes.
struct LineBuffer {
    bytes: Vec<u8>,
    hex: bool,
}

/// Formats a response.
pub fn render(answer: &PrintableResponse, hex: bool) -> Vec<u8> {
    let mut lines = LineBuffer {
        bytes: Vec::new(),
        hex,
    };
    match answer {
        PrintableResponse::Put(answer) => lines.put(answer),
        PrintableResponse::Get(answer) => lines.pairs(&answer.kvs),
        PrintableResponse::Values(answer) => answer.kvs.iter().for_each(|pair| lines.key(&pair.value)),
        PrintableResponse::Del(answer) => lines.deleted(answer),
        PrintableResponse::Txn(answer) => lines.transaction(answer),
        PrintableResponse::Watch(answer) => {
            for event in &answer.events {
                lines.line(if event.r#type == 0 { "PUT" } else { "DELETE" });
                event
                    .prev_kv
                    .iter()
                    .chain(&event.kv)
                    .for_each(|pair| lines.pair(pair));
            }
        }
        PrintableResponse::Grant(answer) => {
            lines.line(&format!(
                "lease {:016x} granted with TTL({}s)",
                answer.id, answer.ttl
            ));
        }
        PrintableResponse::KeepAlive(answer) => {
            lines.line(&format!(
                "lease {:016x} keepalived with TTL({})",
                answer.id, answer.ttl
            ));
        }
        PrintableResponse::TimeToLive(answer, with_keys) => lines.time_to_live(answer, *with_keys),
        PrintableResponse::Leases(answer) => {
            lines.line(&format!("found {} leases", answer.leases.len()));
            for lease in &answer.leases {
                lines.line(&format!("{:016x}", lease.id));
            }
        }
        PrintableResponse::Members(answer) if answer.text.is_empty() => {
            lines.rows(table::members(&answer.members))
        }
        PrintableResponse::Members(answer) => lines.bytes.extend_from_slice(answer.text.as_bytes()),
        PrintableResponse::Statuses(answers) => lines.rows(answers.iter().map(table::status).collect()),
        PrintableResponse::Hashes(answers) => lines.rows(answers.iter().map(table::hash).collect()),
        PrintableResponse::Healths(healths) => healths.iter().for_each(|health| lines.line(&health.line())),
        PrintableResponse::Alarms(answer) => {
            for one in &answer.alarms {
                lines.line(&format!(
                    "memberID:{} alarm:{}",
                    one.member_id,
                    alarm_name(one.alarm)
                ));
            }
        }
        PrintableResponse::Role(name, answer) => lines.role(name, answer),
        PrintableResponse::AuthStatus(answer) => {
            lines.line(&format!("Authentication Status: {}", answer.enabled));
            lines.line(&format!("AuthRevision: {}", answer.auth_revision));
        }
        PrintableResponse::Names { text, .. }
        | PrintableResponse::Done { text, .. }
        | PrintableResponse::Text(text) => {
            lines.bytes.extend_from_slice(text.as_bytes());
        }
    }
    lines.bytes
}

impl LineBuffer {
    fn line(&mut self, text: &str) {
        self.bytes.extend_from_slice(text.as_bytes());
        self.bytes.push(b'\n');
    }

    fn key(&mut self, bytes: &[u8]) {
        if self.hex {
            self.bytes.extend_from_slice(go::hex(bytes).as_bytes());
        } else {
            self.bytes.extend_from_slice(bytes);
        }
        self.bytes.push(b'\n');
    }

    fn pair(&mut self, pair: &KeyValue) {
        self.key(&pair.key);
        self.key(&pair.value);
    }

    fn pairs(&mut self, pairs: &[KeyValue]) {
        pairs.iter().for_each(|pair| self.pair(pair));
    }

    fn rows(&mut self, rows: Vec<Vec<String>>) {
        rows.iter().for_each(|row| self.line(&row.join(", ")));
    }

    fn put(&mut self, answer: &PutResponse) {
        self.line("OK");
        answer.prev_kv.iter().for_each(|pair| self.pair(pair));
    }

    fn deleted(&mut self, answer: &DeleteRangeResponse) {
        self.line(&answer.deleted.to_string());
        self.pairs(&answer.prev_kvs);
    }

    fn transaction(&mut self, answer: &TxnResponse) {
        self.line(if answer.succeeded { "SUCCESS" } else { "FAILURE" });
        for operation in &answer.responses {
            self.line("");
            match &operation.response {
                Some(Response::ResponsePut(answer)) => self.put(answer),
                Some(Response::ResponseRange(RangeResponse { kvs, .. })) => self.pairs(kvs),
                Some(Response::ResponseDeleteRange(answer)) => self.deleted(answer),
                Some(Response::ResponseTxn(answer)) => self.transaction(answer),
                None => {}
            }
        }
    }

    fn time_to_live(&mut self, answer: &LeaseTimeToLiveResponse, with_keys: bool) {
        if answer.ttl == -1 {
            return self.line(&format!("lease {:016x} already expired", answer.id));
        }
        let text = format!(
            "lease {:016x} granted with TTL({}s), remaining({}s)",
            answer.id, answer.granted_ttl, answer.ttl
        );
        self.bytes.extend_from_slice(text.as_bytes());
        if with_keys {
            self.bytes.extend_from_slice(b", attached keys([");
            self.bytes.extend_from_slice(&answer.keys.join(&b' '));
            self.bytes.extend_from_slice(b"])");
        }
        self.line("");
    }

    fn role(&mut self, name: &str, answer: &AuthRoleGetResponse) {
        self.line(&format!("Role {name}"));
        for (title, access) in [("KV Read:", Type::Read), ("KV Write:", Type::Write)] {
            self.line(title);
            if name == ROOT && answer.perm.is_empty() {
                self.line("\t[, <open ended>");
            }
            let is_granted = |permission: &&Permission| {
                [access, Type::Readwrite]
                    .map(i32::from)
                    .contains(&permission.perm_type)
            };
            for permission in answer.perm.iter().filter(is_granted) {
                self.bytes.push(b'\t');
                self.range(permission);
            }
        }
    }

    fn range(&mut self, Permission { key, range_end, .. }: &Permission) {
        let parts: [&[u8]; 5] = match &range_end[..] {
            b"" => [key, b"", b"", b"", b""],
            b"\0" => [b"[", key, b", <open ended>", b"", b""],
            end => [b"[", key, b", ", end, b")"],
        };
        self.bytes.extend(parts.concat());
        if !key.is_empty() && prefix_end(key) == range_end {
            self.bytes.extend([b" (prefix ", &key[..], b")"].concat());
        }
        self.line("");
    }
}
