//! Maps gateway paths to gRPC methods according to the annotations in etcd's proto files.
//!
//! Paths are matched literally, without percent-decoding or normalization.

use crate::services::reflection;
use prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorPool, MessageDescriptor, MethodDescriptor};
use std::collections::HashMap;
use std::sync::LazyLock;

/// The current path prefix of the gateway and its two legacy prefixes.
pub(super) const PREFIXES: [&str; 3] = ["/v3/", "/v3beta/", "/v3alpha/"];

/// A method name and its HTTP paths, relative to the version prefix.
type MethodPaths = (&'static str, &'static [&'static str]);

/// The gateway routes, grouped by service.
const PATHS: [(&str, &[MethodPaths]); 8] = [
    (
        "etcdserverpb.KV",
        &[
            ("Range", &["kv/range"]),
            ("Put", &["kv/put"]),
            ("DeleteRange", &["kv/deleterange"]),
            ("Txn", &["kv/txn"]),
            ("Compact", &["kv/compaction"]),
        ],
    ),
    ("etcdserverpb.Watch", &[("Watch", &["watch"])]),
    (
        "etcdserverpb.Lease",
        &[
            ("LeaseGrant", &["lease/grant"]),
            ("LeaseRevoke", &["lease/revoke", "kv/lease/revoke"]),
            ("LeaseKeepAlive", &["lease/keepalive"]),
            ("LeaseTimeToLive", &["lease/timetolive", "kv/lease/timetolive"]),
            ("LeaseLeases", &["lease/leases", "kv/lease/leases"]),
        ],
    ),
    (
        "etcdserverpb.Cluster",
        &[
            ("MemberAdd", &["cluster/member/add"]),
            ("MemberRemove", &["cluster/member/remove"]),
            ("MemberUpdate", &["cluster/member/update"]),
            ("MemberList", &["cluster/member/list"]),
            ("MemberPromote", &["cluster/member/promote"]),
        ],
    ),
    (
        "etcdserverpb.Maintenance",
        &[
            ("Alarm", &["maintenance/alarm"]),
            ("Status", &["maintenance/status"]),
            ("Defragment", &["maintenance/defragment"]),
            ("Hash", &["maintenance/hash"]),
            ("HashKV", &["maintenance/hashkv"]),
            ("Snapshot", &["maintenance/snapshot"]),
            ("MoveLeader", &["maintenance/transfer-leadership"]),
            ("Downgrade", &["maintenance/downgrade"]),
        ],
    ),
    (
        "etcdserverpb.Auth",
        &[
            ("AuthEnable", &["auth/enable"]),
            ("AuthDisable", &["auth/disable"]),
            ("AuthStatus", &["auth/status"]),
            ("Authenticate", &["auth/authenticate"]),
            ("UserAdd", &["auth/user/add"]),
            ("UserGet", &["auth/user/get"]),
            ("UserList", &["auth/user/list"]),
            ("UserDelete", &["auth/user/delete"]),
            ("UserChangePassword", &["auth/user/changepw"]),
            ("UserGrantRole", &["auth/user/grant"]),
            ("UserRevokeRole", &["auth/user/revoke"]),
            ("RoleAdd", &["auth/role/add"]),
            ("RoleGet", &["auth/role/get"]),
            ("RoleList", &["auth/role/list"]),
            ("RoleDelete", &["auth/role/delete"]),
            ("RoleGrantPermission", &["auth/role/grant"]),
            ("RoleRevokePermission", &["auth/role/revoke"]),
        ],
    ),
    (
        "v3lockpb.Lock",
        &[("Lock", &["lock/lock"]), ("Unlock", &["lock/unlock"])],
    ),
    (
        "v3electionpb.Election",
        &[
            ("Campaign", &["election/campaign"]),
            ("Proclaim", &["election/proclaim"]),
            ("Leader", &["election/leader"]),
            ("Observe", &["election/observe"]),
            ("Resign", &["election/resign"]),
        ],
    ),
];

/// A gRPC method that the gateway exposes.
pub(super) struct Route {
    /// The gRPC method path.
    pub(super) method: String,
    pub(super) input: MessageDescriptor,
    pub(super) output: MessageDescriptor,
    pub(super) takes_stream: bool,
    pub(super) gives_stream: bool,
}

static ROUTES: LazyLock<HashMap<&'static str, Route>> = LazyLock::new(build);

/// Looks up a route by its path without the version prefix.
pub(super) fn find(path: &str) -> Option<&'static Route> {
    ROUTES.get(path)
}

fn build() -> HashMap<&'static str, Route> {
    let pool = pool();
    let mut routes = HashMap::new();
    for (service, methods) in PATHS {
        let described = pool
            .get_service_by_name(service)
            .expect("the table names services of the protocol files");
        for (name, paths) in methods {
            let method = described
                .methods()
                .find(|method| method.name() == *name)
                .expect("the table names methods of the protocol files");
            for path in *paths {
                routes.insert(*path, Route::of(service, &method));
            }
        }
    }
    routes
}

impl Route {
    fn of(service: &str, method: &MethodDescriptor) -> Self {
        Self {
            method: format!("/{service}/{}", method.name()),
            input: method.input(),
            output: method.output(),
            takes_stream: method.is_client_streaming(),
            gives_stream: method.is_server_streaming(),
        }
    }
}

/// Returns a pool of the embedded proto file descriptors, in dependency order.
fn pool() -> DescriptorPool {
    let mut pool = DescriptorPool::new();
    for bytes in reflection::files() {
        let mut file = FileDescriptorProto::decode(bytes).expect("the build encodes the descriptors");
        // The positions and comments take most of the memory, and only reflection needs them.
        file.source_code_info = None;
        pool.add_file_descriptor_proto(file)
            .expect("the build lays down whole protocol files, each after those it imports");
    }
    pool
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::METHODS;
    use prost_reflect::Kind;

    /// The routes match those of etcd's gateway, which has none for RangeStream either.
    #[test]
    fn every_method_has_a_route() {
        for &(service, methods) in METHODS {
            for (name, _) in methods {
                let grpc = format!("/{service}/{name}");
                let found = ROUTES.values().filter(|route| route.method == grpc).count();
                let is_etcds = service.starts_with("etcdserverpb.") || service.starts_with("v3");
                let expected = is_etcds && *name != "RangeStream";
                assert_eq!(found > 0, expected, "{grpc}");
            }
        }
        assert_eq!(ROUTES.len(), 51, "three methods have two paths");
    }

    #[test]
    fn json_reader_supports_all_request_field_types() {
        let mut left: Vec<MessageDescriptor> = ROUTES.values().map(|route| route.input.clone()).collect();
        let mut seen = Vec::new();
        while let Some(message) = left.pop() {
            if seen.contains(&message) {
                continue;
            }
            for field in message.fields() {
                assert!(!field.is_map(), "{}", field.full_name());
                match field.kind() {
                    Kind::Message(inner) => left.push(inner),
                    Kind::Int64
                    | Kind::Int32
                    | Kind::Uint64
                    | Kind::Uint32
                    | Kind::Bool
                    | Kind::String
                    | Kind::Bytes
                    | Kind::Enum(_) => {}
                    other => panic!("{} is {other:?}", field.full_name()),
                }
            }
            seen.push(message);
        }
    }
}
