//! Lists the served methods, each with a valid request and its permitted users.
//!
//! The requests use keys that `ann` may use. No method is called here.

use super::*;
use almadia_etcd::proto::{grpc_health_v1, grpc_reflection_v1, v3electionpb, v3lockpb};

/// The Watch method. It reports rejections within the stream, so `calls.rs` tests it separately.
pub const WATCH: &str = "etcdserverpb.Watch/Watch";

/// The users that may call a method.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum AllowedUsers {
    /// Any client, even with an invalid token.
    Anything,
    /// Any client without a token.
    Everybody,
    /// Any user.
    Users,
    /// Users with the root role.
    Root,
}

/// The form of a method's errors.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ErrorStyle {
    /// A status code and message, as defined by etcd's client.
    Clients,
    /// The same message without a specific code, as returned by the Lock and Election services.
    Uncoded,
}

/// A method and a sample request for it.
#[derive(Clone)]
pub struct MethodCase {
    /// `package.Service/Method`.
    pub method: &'static str,
    pub request: Vec<u8>,
    pub open: AllowedUsers,
    pub words: ErrorStyle,
    /// The error that authorized users are expected to get, if any.
    pub comes_to: Option<&'static str>,
}

impl MethodCase {
    fn comes_to(self, text: &'static str) -> Self {
        Self {
            comes_to: Some(text),
            ..self
        }
    }
}

fn case(method: &'static str, request: &impl Message, open: AllowedUsers) -> MethodCase {
    let words = match method.starts_with("v3") {
        true => ErrorStyle::Uncoded,
        false => ErrorStyle::Clients,
    };
    MethodCase {
        method,
        request: request.encode_to_vec(),
        open,
        words,
        comes_to: None,
    }
}

/// Returns all methods except [`WATCH`], in dependency order.
pub fn all() -> Vec<MethodCase> {
    let [kv, leases, members] = [kv(), leases(), members()];
    [
        kv,
        leases,
        members,
        maintenance(),
        own(),
        open(),
        users(),
        roles(),
    ]
    .concat()
}

/// Returns the cases for methods that check key permissions themselves. `lease` is queued under `name`.
pub fn of_names(name: &'static str, lease: i64) -> Vec<MethodCase> {
    let key = format!("{name}/{lease:x}");
    let leader = || {
        Some(v3electionpb::LeaderKey {
            name: name.into(),
            key: key.clone().into(),
            rev: 1,
            lease,
        })
    };
    let lock = v3lockpb::LockRequest {
        name: name.into(),
        lease,
    };
    let unlock = v3lockpb::UnlockRequest {
        key: key.clone().into(),
    };
    let proclaim = v3electionpb::ProclaimRequest {
        leader: leader(),
        value: "w".into(),
    };
    let asked = v3electionpb::LeaderRequest { name: name.into() };
    let resign = v3electionpb::ResignRequest { leader: leader() };
    vec![
        range_stream(name, ""),
        case("v3lockpb.Lock/Lock", &lock, AllowedUsers::Users),
        case("v3lockpb.Lock/Unlock", &unlock, AllowedUsers::Users),
        campaign(name, lease),
        // The key was created at another revision.
        case("v3electionpb.Election/Proclaim", &proclaim, AllowedUsers::Users)
            .comes_to("election: not leader"),
        case("v3electionpb.Election/Leader", &asked, AllowedUsers::Users),
        case("v3electionpb.Election/Observe", &asked, AllowedUsers::Users),
        case("v3electionpb.Election/Resign", &resign, AllowedUsers::Users),
    ]
}

/// Builds a Campaign case.
pub fn campaign(name: &'static str, lease: i64) -> MethodCase {
    let campaign = v3electionpb::CampaignRequest {
        name: name.into(),
        lease,
        value: "v".into(),
    };
    case("v3electionpb.Election/Campaign", &campaign, AllowedUsers::Users)
}

/// Builds a RangeStream case.
pub fn range_stream(key: &'static str, range_end: &'static str) -> MethodCase {
    let range = pb::RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..Default::default()
    };
    case("etcdserverpb.KV/RangeStream", &range, AllowedUsers::Users)
}

fn kv() -> Vec<MethodCase> {
    let range = pb::RangeRequest {
        key: "a".into(),
        ..Default::default()
    };
    let put = pb::PutRequest {
        key: "a".into(),
        ..Default::default()
    };
    let delete = pb::DeleteRangeRequest {
        key: "a".into(),
        ..Default::default()
    };
    let compact = pb::CompactionRequest {
        revision: 1,
        physical: false,
    };
    vec![
        case("etcdserverpb.KV/Range", &range, AllowedUsers::Users),
        case("etcdserverpb.KV/Put", &put, AllowedUsers::Users),
        case("etcdserverpb.KV/DeleteRange", &delete, AllowedUsers::Users),
        case(
            "etcdserverpb.KV/Txn",
            &pb::TxnRequest::default(),
            AllowedUsers::Users,
        ),
        case("etcdserverpb.KV/Compact", &compact, AllowedUsers::Root),
    ]
}

/// Returns the cases for leases and their attached keys.
fn leases() -> Vec<MethodCase> {
    let grant = pb::LeaseGrantRequest { ttl: 60, id: 5 };
    let keep = pb::LeaseKeepAliveRequest { id: 5 };
    let left = pb::LeaseTimeToLiveRequest { id: 5, keys: true };
    let list = pb::LeaseLeasesRequest {};
    let revoke = pb::LeaseRevokeRequest { id: 5 };
    let mut cases = vec![
        case("etcdserverpb.Lease/LeaseGrant", &grant, AllowedUsers::Users),
        case("etcdserverpb.Lease/LeaseKeepAlive", &keep, AllowedUsers::Users),
    ];
    cases.extend(of_names("b", 5));
    cases.extend([
        case("etcdserverpb.Lease/LeaseTimeToLive", &left, AllowedUsers::Users),
        case("etcdserverpb.Lease/LeaseLeases", &list, AllowedUsers::Users),
        case("etcdserverpb.Lease/LeaseRevoke", &revoke, AllowedUsers::Users),
    ]);
    cases
}

fn members() -> Vec<MethodCase> {
    let list = pb::MemberListRequest { linearizable: false };
    let urls = || vec!["http://127.0.0.1:1".to_owned()];
    let add = pb::MemberAddRequest {
        peer_ur_ls: urls(),
        is_learner: true,
    };
    let update = pb::MemberUpdateRequest {
        id: 7,
        peer_ur_ls: urls(),
    };
    let promote = pb::MemberPromoteRequest { id: 7 };
    let remove = pb::MemberRemoveRequest { id: 7 };
    vec![
        case("etcdserverpb.Cluster/MemberList", &list, AllowedUsers::Users),
        case("etcdserverpb.Cluster/MemberAdd", &add, AllowedUsers::Root),
        case("etcdserverpb.Cluster/MemberUpdate", &update, AllowedUsers::Root),
        case("etcdserverpb.Cluster/MemberPromote", &promote, AllowedUsers::Root),
        case("etcdserverpb.Cluster/MemberRemove", &remove, AllowedUsers::Root),
    ]
}

fn maintenance() -> Vec<MethodCase> {
    let alarm = |action| pb::AlarmRequest {
        action,
        alarm: 1,
        member_id: 9,
    };
    let hash_kv = pb::HashKvRequest { revision: 0 };
    let downgrade = pb::DowngradeRequest {
        action: 0,
        version: "3.6.0".to_owned(),
    };
    let to_another = pb::MoveLeaderRequest { target_id: 7 };
    let empty = |method, open| case(method, &pb::StatusRequest {}, open);
    vec![
        empty("etcdserverpb.Maintenance/Status", AllowedUsers::Users),
        empty("etcdserverpb.Maintenance/Alarm", AllowedUsers::Users),
        case("etcdserverpb.Maintenance/Alarm", &alarm(1), AllowedUsers::Root),
        case("etcdserverpb.Maintenance/Alarm", &alarm(2), AllowedUsers::Root),
        empty("etcdserverpb.Maintenance/Defragment", AllowedUsers::Root),
        empty("etcdserverpb.Maintenance/Hash", AllowedUsers::Root),
        case("etcdserverpb.Maintenance/HashKV", &hash_kv, AllowedUsers::Root),
        empty("etcdserverpb.Maintenance/Snapshot", AllowedUsers::Root),
        case(
            "etcdserverpb.Maintenance/Downgrade",
            &downgrade,
            AllowedUsers::Root,
        ),
        case(
            "etcdserverpb.Maintenance/MoveLeader",
            &to_another,
            AllowedUsers::Root,
        )
        .comes_to("etcdserver: bad leader transferee"),
    ]
}

/// Returns the cases for Almadia-specific methods.
fn own() -> Vec<MethodCase> {
    let admin = |method, open| case(method, &pb::StatusRequest {}, open);
    let disabled = "fault injection is not enabled on this member; start it with --enable-fault-injection (do not use it in production)";
    vec![
        admin("almadia.v1.Admin/Log", AllowedUsers::Root).comes_to("a double has no log"),
        admin("almadia.v1.Admin/Cluster", AllowedUsers::Users).comes_to("there is no leader"),
        admin("almadia.v1.Admin/Slow", AllowedUsers::Root),
        admin("almadia.v1.Admin/ReportBackup", AllowedUsers::Root),
        admin("almadia.v1.Admin/Import", AllowedUsers::Root)
            .comes_to(almadia_store::ImportRefusal::NotEmpty.text()),
        admin("almadia.v1.Admin/Faults", AllowedUsers::Root),
        admin("almadia.v1.Admin/Isolate", AllowedUsers::Root).comes_to(disabled),
        admin("almadia.v1.Admin/Heal", AllowedUsers::Root).comes_to(disabled),
        admin("almadia.v1.Admin/Crash", AllowedUsers::Root).comes_to(disabled),
        admin("almadia.v1.MemberHealth/Get", AllowedUsers::Users),
        admin("almadia.v1.Diagnosis/Inspect", AllowedUsers::Root),
        admin("almadia.v1.History/Changes", AllowedUsers::Users),
        admin("almadia.v1.History/RevisionAt", AllowedUsers::Users),
        admin("almadia.v1.Retention/Get", AllowedUsers::Users),
        admin("almadia.v1.Retention/Set", AllowedUsers::Root).comes_to("the policy is missing"),
        admin("almadia.v1.Usage/DiskUsage", AllowedUsers::Root),
        admin("almadia.v1.Usage/Top", AllowedUsers::Root),
        admin("almadia.v1.Quotas/Set", AllowedUsers::Root).comes_to("the quota is missing"),
        admin("almadia.v1.Quotas/Delete", AllowedUsers::Root).comes_to("no quota is set for prefix \"\""),
        admin("almadia.v1.Quotas/List", AllowedUsers::Root),
    ]
}

/// Returns the cases for methods that clients call before logging in.
fn open() -> Vec<MethodCase> {
    let health = grpc_health_v1::HealthCheckRequest::default();
    let question = grpc_reflection_v1::server_reflection_request::MessageRequest::ListServices(String::new());
    let reflection = grpc_reflection_v1::ServerReflectionRequest {
        message_request: Some(question),
        ..Default::default()
    };
    let login = pb::AuthenticateRequest {
        name: "ann".to_owned(),
        password: "a".to_owned(),
    };
    let status = pb::AuthStatusRequest {};
    vec![
        case("grpc.health.v1.Health/Check", &health, AllowedUsers::Anything),
        case("grpc.health.v1.Health/Watch", &health, AllowedUsers::Anything),
        case(
            "grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
            &reflection,
            AllowedUsers::Anything,
        ),
        case("etcdserverpb.Auth/Authenticate", &login, AllowedUsers::Anything),
        case("etcdserverpb.Auth/AuthStatus", &status, AllowedUsers::Everybody),
    ]
}

/// Returns the user management cases, ordered so that root's calls succeed together with [`roles`].
fn users() -> Vec<MethodCase> {
    let add = pb::AuthUserAddRequest {
        name: "n".into(),
        ..Default::default()
    };
    let change = pb::AuthUserChangePasswordRequest {
        name: "n".into(),
        ..Default::default()
    };
    let get = pb::AuthUserGetRequest { name: "root".into() };
    vec![
        case(
            "etcdserverpb.Auth/AuthEnable",
            &pb::AuthEnableRequest {},
            AllowedUsers::Root,
        ),
        case("etcdserverpb.Auth/UserAdd", &add, AllowedUsers::Root),
        case(
            "etcdserverpb.Auth/UserList",
            &pb::AuthUserListRequest {},
            AllowedUsers::Root,
        ),
        case("etcdserverpb.Auth/UserGet", &get, AllowedUsers::Root),
        case(
            "etcdserverpb.Auth/UserChangePassword",
            &change,
            AllowedUsers::Root,
        ),
    ]
}

fn roles() -> Vec<MethodCase> {
    let name = || "n".to_owned();
    let permission = authpb::Permission {
        perm_type: 0,
        key: "x".into(),
        range_end: Bytes::new(),
    };
    let grant = pb::AuthRoleGrantPermissionRequest {
        name: name(),
        perm: Some(permission),
    };
    let revoke = pb::AuthRoleRevokePermissionRequest {
        role: name(),
        key: "x".into(),
        range_end: Bytes::new(),
    };
    let give = pb::AuthUserGrantRoleRequest {
        user: name(),
        role: name(),
    };
    let take = pb::AuthUserRevokeRoleRequest {
        name: name(),
        role: name(),
    };
    vec![
        case(
            "etcdserverpb.Auth/RoleAdd",
            &pb::AuthRoleAddRequest { name: name() },
            AllowedUsers::Root,
        ),
        case(
            "etcdserverpb.Auth/RoleList",
            &pb::AuthRoleListRequest {},
            AllowedUsers::Root,
        ),
        case(
            "etcdserverpb.Auth/RoleGet",
            &pb::AuthRoleGetRequest { role: name() },
            AllowedUsers::Root,
        ),
        case("etcdserverpb.Auth/UserGrantRole", &give, AllowedUsers::Root),
        case("etcdserverpb.Auth/UserRevokeRole", &take, AllowedUsers::Root),
        case(
            "etcdserverpb.Auth/RoleGrantPermission",
            &grant,
            AllowedUsers::Root,
        ),
        case(
            "etcdserverpb.Auth/RoleRevokePermission",
            &revoke,
            AllowedUsers::Root,
        ),
        case(
            "etcdserverpb.Auth/RoleDelete",
            &pb::AuthRoleDeleteRequest { role: name() },
            AllowedUsers::Root,
        ),
        case(
            "etcdserverpb.Auth/UserDelete",
            &pb::AuthUserDeleteRequest { name: name() },
            AllowedUsers::Root,
        ),
        case(
            "etcdserverpb.Auth/AuthDisable",
            &pb::AuthDisableRequest {},
            AllowedUsers::Root,
        ),
    ]
}
