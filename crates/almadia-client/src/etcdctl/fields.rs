//! Prints etcdctl's format with one line per field: `"Name" : value`.

use std::fmt::Display;

use almadia_proto::authpb::Permission;
use almadia_proto::authpb::permission::Type;
use almadia_proto::etcdserverpb::response_op::Response;
use almadia_proto::etcdserverpb::{
    AlarmMember, DeleteRangeResponse, HashKvResponse, Member, PutResponse, RangeResponse, ResponseHeader,
    StatusResponse, TxnResponse,
};
use almadia_proto::mvccpb::KeyValue;

use super::go::{duration, quoted};
use super::response::{Health, PrintableResponse};
use crate::text::alarm_name;

struct FieldsWriter {
    text: String,
    hex: bool,
}

/// Formats a response.
pub fn render(answer: &PrintableResponse, hex: bool) -> String {
    let mut fields = FieldsWriter {
        text: String::new(),
        hex,
    };
    match answer {
        PrintableResponse::Put(answer) => fields.put(answer),
        PrintableResponse::Get(answer) | PrintableResponse::Values(answer) => fields.range(answer),
        PrintableResponse::Del(answer) => fields.deleted(answer),
        PrintableResponse::Txn(answer) => fields.transaction(answer),
        PrintableResponse::Watch(answer) => {
            fields.header(answer.header);
            for event in &answer.events {
                fields.add("Type", if event.r#type == 0 { "PUT" } else { "DELETE" });
                event.prev_kv.iter().for_each(|pair| fields.pair("Prev", pair));
                event.kv.iter().for_each(|pair| fields.pair("", pair));
            }
        }
        PrintableResponse::Grant(answer) => fields.lease(answer.header, answer.id, answer.ttl),
        PrintableResponse::KeepAlive(answer) => fields.lease(answer.header, answer.id, answer.ttl),
        PrintableResponse::TimeToLive(answer, _) => {
            fields.lease(answer.header, answer.id, answer.ttl);
            fields.add("GrantedTTL", answer.granted_ttl);
            answer.keys.iter().for_each(|key| fields.add("Key", quoted(key)));
        }
        PrintableResponse::Leases(answer) => {
            fields.header(answer.header);
            answer
                .leases
                .iter()
                .for_each(|lease| fields.lease_id("ID", lease.id));
        }
        PrintableResponse::Members(answer) => {
            fields.header(answer.header);
            answer.members.iter().for_each(|member| fields.member(member));
        }
        PrintableResponse::Statuses(answers) => answers
            .iter()
            .for_each(|(endpoint, answer)| fields.status(endpoint, answer)),
        PrintableResponse::Hashes(answers) => answers.iter().for_each(|answer| fields.hash(answer)),
        PrintableResponse::Healths(healths) => healths.iter().for_each(|health| fields.health(health)),
        PrintableResponse::Alarms(answer) => {
            fields.header(answer.header);
            answer.alarms.iter().for_each(|alarm| fields.alarm(alarm));
        }
        PrintableResponse::Role(_, answer) => {
            fields.header(answer.header);
            answer
                .perm
                .iter()
                .for_each(|permission| fields.permission(permission));
        }
        PrintableResponse::Names {
            field, header, names, ..
        } => {
            fields.header(*header);
            let names: Vec<String> = names.iter().map(|name| quoted(name.as_bytes())).collect();
            let field = if *field == "roles" { "Roles" } else { "Users" };
            fields.add(field, names.join(" "));
        }
        PrintableResponse::AuthStatus(answer) => {
            fields.header(answer.header);
            fields.add("Enabled", answer.enabled);
            fields.add("AuthRevision", answer.auth_revision);
        }
        PrintableResponse::Done { header, .. } => fields.header(*header),
        PrintableResponse::Text(text) => fields.text.push_str(text),
    }
    fields.text
}

impl FieldsWriter {
    fn add(&mut self, name: &str, value: impl Display) {
        self.text.push_str(&format!("\"{name}\" : {value}\n"));
    }

    fn id(&mut self, name: &str, id: u64) {
        if self.hex {
            self.add(name, format!("{id:x}"));
        } else {
            self.add(name, id);
        }
    }

    fn lease_id(&mut self, name: &str, id: i64) {
        if self.hex {
            self.add(name, format!("{id:016x}"));
        } else {
            self.add(name, id);
        }
    }

    fn header(&mut self, header: Option<ResponseHeader>) {
        let header = header.unwrap_or_default();
        self.id("ClusterID", header.cluster_id);
        self.id("MemberID", header.member_id);
        if header.revision > 0 {
            self.add("Revision", header.revision);
        }
        self.add("RaftTerm", header.raft_term);
    }

    fn pair(&mut self, prefix: &str, pair: &KeyValue) {
        self.add(&format!("{prefix}Key"), quoted(&pair.key));
        self.add(&format!("{prefix}CreateRevision"), pair.create_revision);
        self.add(&format!("{prefix}ModRevision"), pair.mod_revision);
        self.add(&format!("{prefix}Version"), pair.version);
        self.add(&format!("{prefix}Value"), quoted(&pair.value));
        self.lease_id(&format!("{prefix}Lease"), pair.lease);
    }

    fn put(&mut self, answer: &PutResponse) {
        self.header(answer.header);
        answer.prev_kv.iter().for_each(|pair| self.pair("Prev", pair));
    }

    fn range(&mut self, answer: &RangeResponse) {
        self.header(answer.header);
        answer.kvs.iter().for_each(|pair| self.pair("", pair));
        self.add("More", answer.more);
        self.add("Count", answer.count);
    }

    fn deleted(&mut self, answer: &DeleteRangeResponse) {
        self.header(answer.header);
        self.add("Deleted", answer.deleted);
        answer.prev_kvs.iter().for_each(|pair| self.pair("Prev", pair));
    }

    fn transaction(&mut self, answer: &TxnResponse) {
        self.header(answer.header);
        self.add("Succeeded", answer.succeeded);
        for operation in &answer.responses {
            match &operation.response {
                Some(Response::ResponsePut(answer)) => self.put(answer),
                Some(Response::ResponseRange(answer)) => self.range(answer),
                Some(Response::ResponseDeleteRange(answer)) => self.deleted(answer),
                Some(Response::ResponseTxn(answer)) => self.transaction(answer),
                None => {}
            }
        }
    }

    fn lease(&mut self, header: Option<ResponseHeader>, id: i64, ttl: i64) {
        self.header(header);
        self.lease_id("ID", id);
        self.add("TTL", ttl);
    }

    fn member(&mut self, member: &Member) {
        self.id("ID", member.id);
        self.add("Name", quoted(member.name.as_bytes()));
        for url in &member.peer_ur_ls {
            self.add("PeerURL", quoted(url.as_bytes()));
        }
        for url in &member.client_ur_ls {
            self.add("ClientURL", quoted(url.as_bytes()));
        }
        self.add("IsLearner", member.is_learner);
        self.text.push('\n');
    }

    fn hash(&mut self, (endpoint, answer): &(String, HashKvResponse)) {
        self.header(answer.header);
        self.add("Endpoint", quoted(endpoint.as_bytes()));
        self.add("Hash", answer.hash);
        self.add("HashRevision", answer.hash_revision);
        self.text.push('\n');
    }

    fn health(&mut self, health: &Health) {
        self.add("Endpoint", quoted(health.endpoint.as_bytes()));
        self.add("Health", health.error.is_empty());
        self.add("Took", duration(health.took));
        self.add("Error", &health.error);
        self.text.push('\n');
    }

    fn alarm(&mut self, raised: &AlarmMember) {
        self.id("MemberID", raised.member_id);
        self.add("AlarmType", alarm_name(raised.alarm));
        self.text.push('\n');
    }

    fn permission(&mut self, permission: &Permission) {
        let kind = Type::try_from(permission.perm_type).unwrap_or_default();
        self.add("PermType", format!(" {}", kind.as_str_name()));
        self.add("Key", quoted(&permission.key));
        self.add("RangeEnd", quoted(&permission.range_end));
    }

    fn status(&mut self, endpoint: &str, answer: &StatusResponse) {
        let downgrade = answer.downgrade_info.clone().unwrap_or_default();
        self.header(answer.header);
        self.add("Version", quoted(answer.version.as_bytes()));
        self.add("StorageVersion", quoted(answer.storage_version.as_bytes()));
        self.add("DBSize", answer.db_size);
        self.add("DBSizeInUse", answer.db_size_in_use);
        self.add("DBSizeQuota", answer.db_size_quota);
        self.add("Leader", answer.leader);
        self.add("IsLearner", answer.is_learner);
        self.add("RaftIndex", answer.raft_index);
        self.add("RaftTerm", answer.raft_term);
        self.add("RaftAppliedIndex", answer.raft_applied_index);
        self.add("Errors", format!("[{}]", answer.errors.join(" ")));
        self.add("Endpoint", quoted(endpoint.as_bytes()));
        self.add(
            "DowngradeTargetVersion",
            quoted(downgrade.target_version.as_bytes()),
        );
        self.add("DowngradeEnabled", downgrade.enabled);
        self.text.push('\n');
    }
}
