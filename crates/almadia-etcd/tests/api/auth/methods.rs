//! Lists the served methods, each with a valid request and its permitted users.
//!
//! The requests use keys that `ann` may use. No method is called here.

use super::*;
use almadia_etcd::proto::{grpc_health_v1, grpc_reflection_v1, v3electionpb, v3lockpb};

/// Watches are rejected in their own way, on the stream: `calls.rs` tests them separately.
pub const WATCH: &str = "etcdserverpb.Watch/Watch";

/// The users that may call a method.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Open {
    /// Any client, even with an invalid token.
    Anything,
    /// Any client without a token.
    Everybody,
    /// Any user.
    Users,
    /// Users with the role root.
    Root,
}

/// The form of a method's errors.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Words {
    /// With a code, as in etcd's client.
    Clients,
    /// The client's text without a code, as from locks and elections.
    Uncoded,
}

/// A method with a request.
#[derive(Clone)]
pub struct Case {
    /// `package.Service/Method`.
    pub method: &'static str,
    pub request: Vec<u8>,
    pub open: Open,
    pub words: Words,
    /// The expected error for users that may call it, when it is not a success.
    pub comes_to: Option<&'static str>,
}

impl Case {
    fn comes_to(self, text: &'static str) -> Self {
        Self {
            comes_to: Some(text),
            ..self
        }
    }
}

fn case(method: &'static str, request: &impl Message, open: Open) -> Case {
    let words = match method.starts_with("v3") {
        true => Words::Uncoded,
        false => Words::Clients,
    };
    Case {
        method,
        request: request.encode_to_vec(),
        open,
        words,
        comes_to: None,
    }
}

/// Returns all methods except [`WATCH`], in dependency order.
pub fn all() -> Vec<Case> {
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
pub fn of_names(name: &'static str, lease: i64) -> Vec<Case> {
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
        case("v3lockpb.Lock/Lock", &lock, Open::Users),
        case("v3lockpb.Lock/Unlock", &unlock, Open::Users),
        campaign(name, lease),
        // The key was created at another revision.
        case("v3electionpb.Election/Proclaim", &proclaim, Open::Users).comes_to("election: not leader"),
        case("v3electionpb.Election/Leader", &asked, Open::Users),
        case("v3electionpb.Election/Observe", &asked, Open::Users),
        case("v3electionpb.Election/Resign", &resign, Open::Users),
    ]
}

/// Builds a Campaign case.
pub fn campaign(name: &'static str, lease: i64) -> Case {
    let campaign = v3electionpb::CampaignRequest {
        name: name.into(),
        lease,
        value: "v".into(),
    };
    case("v3electionpb.Election/Campaign", &campaign, Open::Users)
}

/// Builds a RangeStream case.
pub fn range_stream(key: &'static str, range_end: &'static str) -> Case {
    let range = pb::RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..Default::default()
    };
    case("etcdserverpb.KV/RangeStream", &range, Open::Users)
}

fn kv() -> Vec<Case> {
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
        case("etcdserverpb.KV/Range", &range, Open::Users),
        case("etcdserverpb.KV/Put", &put, Open::Users),
        case("etcdserverpb.KV/DeleteRange", &delete, Open::Users),
        case("etcdserverpb.KV/Txn", &pb::TxnRequest::default(), Open::Users),
        case("etcdserverpb.KV/Compact", &compact, Open::Root),
    ]
}

/// Leases, and the keys on them.
fn leases() -> Vec<Case> {
    let grant = pb::LeaseGrantRequest { ttl: 60, id: 5 };
    let keep = pb::LeaseKeepAliveRequest { id: 5 };
    let left = pb::LeaseTimeToLiveRequest { id: 5, keys: true };
    let list = pb::LeaseLeasesRequest {};
    let revoke = pb::LeaseRevokeRequest { id: 5 };
    let mut cases = vec![
        case("etcdserverpb.Lease/LeaseGrant", &grant, Open::Users),
        case("etcdserverpb.Lease/LeaseKeepAlive", &keep, Open::Users),
    ];
    cases.extend(of_names("b", 5));
    cases.extend([
        case("etcdserverpb.Lease/LeaseTimeToLive", &left, Open::Users),
        case("etcdserverpb.Lease/LeaseLeases", &list, Open::Users),
        case("etcdserverpb.Lease/LeaseRevoke", &revoke, Open::Users),
    ]);
    cases
}

fn members() -> Vec<Case> {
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
        case("etcdserverpb.Cluster/MemberList", &list, Open::Users),
        case("etcdserverpb.Cluster/MemberAdd", &add, Open::Root),
        case("etcdserverpb.Cluster/MemberUpdate", &update, Open::Root),
        case("etcdserverpb.Cluster/MemberPromote", &promote, Open::Root),
        case("etcdserverpb.Cluster/MemberRemove", &remove, Open::Root),
    ]
}

fn maintenance() -> Vec<Case> {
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
        empty("etcdserverpb.Maintenance/Status", Open::Users),
        empty("etcdserverpb.Maintenance/Alarm", Open::Users),
        case("etcdserverpb.Maintenance/Alarm", &alarm(1), Open::Root),
        case("etcdserverpb.Maintenance/Alarm", &alarm(2), Open::Root),
        empty("etcdserverpb.Maintenance/Defragment", Open::Root),
        empty("etcdserverpb.Maintenance/Hash", Open::Root),
        case("etcdserverpb.Maintenance/HashKV", &hash_kv, Open::Root),
        empty("etcdserverpb.Maintenance/Snapshot", Open::Root),
        case("etcdserverpb.Maintenance/Downgrade", &downgrade, Open::Root),
        case("etcdserverpb.Maintenance/MoveLeader", &to_another, Open::Root)
            .comes_to("etcdserver: bad leader transferee"),
    ]
}

/// Almadia's own methods.
fn own() -> Vec<Case> {
    let admin = |method, open| case(method, &pb::StatusRequest {}, open);
    let disabled = "fault injection is not enabled on this member; start it with --enable-fault-injection (do not use it in production)";
    vec![
        admin("almadia.v1.Admin/Log", Open::Root).comes_to("a double has no log"),
        admin("almadia.v1.Admin/Cluster", Open::Users).comes_to("there is no leader"),
        admin("almadia.v1.Admin/Slow", Open::Root),
        admin("almadia.v1.Admin/ReportBackup", Open::Root),
        admin("almadia.v1.Admin/Import", Open::Root).comes_to(almadia_store::ImportRefusal::NotEmpty.text()),
        admin("almadia.v1.Admin/Faults", Open::Root),
        admin("almadia.v1.Admin/Isolate", Open::Root).comes_to(disabled),
        admin("almadia.v1.Admin/Heal", Open::Root).comes_to(disabled),
        admin("almadia.v1.Admin/Crash", Open::Root).comes_to(disabled),
        admin("almadia.v1.MemberHealth/Get", Open::Users),
        admin("almadia.v1.History/Changes", Open::Users),
        admin("almadia.v1.History/RevisionAt", Open::Users),
        admin("almadia.v1.Usage/DiskUsage", Open::Root),
        admin("almadia.v1.Usage/Top", Open::Root),
        admin("almadia.v1.Quotas/Set", Open::Root).comes_to("the quota is missing"),
        admin("almadia.v1.Quotas/Delete", Open::Root).comes_to("no quota is set for prefix \"\""),
        admin("almadia.v1.Quotas/List", Open::Root),
    ]
}

/// Methods that clients call before a login.
fn open() -> Vec<Case> {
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
        case("grpc.health.v1.Health/Check", &health, Open::Anything),
        case("grpc.health.v1.Health/Watch", &health, Open::Anything),
        case(
            "grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
            &reflection,
            Open::Anything,
        ),
        case("etcdserverpb.Auth/Authenticate", &login, Open::Anything),
        case("etcdserverpb.Auth/AuthStatus", &status, Open::Everybody),
    ]
}

/// Returns the user management cases, ordered so that root's calls succeed together with [`roles`].
fn users() -> Vec<Case> {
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
            Open::Root,
        ),
        case("etcdserverpb.Auth/UserAdd", &add, Open::Root),
        case(
            "etcdserverpb.Auth/UserList",
            &pb::AuthUserListRequest {},
            Open::Root,
        ),
        case("etcdserverpb.Auth/UserGet", &get, Open::Root),
        case("etcdserverpb.Auth/UserChangePassword", &change, Open::Root),
    ]
}

fn roles() -> Vec<Case> {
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
            Open::Root,
        ),
        case(
            "etcdserverpb.Auth/RoleList",
            &pb::AuthRoleListRequest {},
            Open::Root,
        ),
        case(
            "etcdserverpb.Auth/RoleGet",
            &pb::AuthRoleGetRequest { role: name() },
            Open::Root,
        ),
        case("etcdserverpb.Auth/UserGrantRole", &give, Open::Root),
        case("etcdserverpb.Auth/UserRevokeRole", &take, Open::Root),
        case("etcdserverpb.Auth/RoleGrantPermission", &grant, Open::Root),
        case("etcdserverpb.Auth/RoleRevokePermission", &revoke, Open::Root),
        case(
            "etcdserverpb.Auth/RoleDelete",
            &pb::AuthRoleDeleteRequest { role: name() },
            Open::Root,
        ),
        case(
            "etcdserverpb.Auth/UserDelete",
            &pb::AuthUserDeleteRequest { name: name() },
            Open::Root,
        ),
        case(
            "etcdserverpb.Auth/AuthDisable",
            &pb::AuthDisableRequest {},
            Open::Root,
        ),
    ]
}
