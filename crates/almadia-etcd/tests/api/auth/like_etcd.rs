//! Compares auth with a real etcd under random changes and requests.
//!
//! Both servers get the same changes of users and roles and the same requests by different users. Every response must
//! be the same, except for IDs, terms and tokens. Runs when `ALMADIA_ETCD_BIN` names an etcd binary;
//! `ALMADIA_ETCD_STEPS` sets the number of requests and `ALMADIA_ETCD_SEED` the seed.
//!
//! etcd is started with `--backend-batch-limit 1`: without it 3.5 sometimes reads old users. Deliberate differences are
//! left out: AuthStatus without a login, a second permission for the same first key, and empty transactions.

use super::*;
use crate::random::Request as Ask;
use crate::reference_etcd::{Etcd, KnownDifference, does, number_from_environment};
use almadia_test_support::TestRng;
use std::collections::BTreeMap;

const STEPS: u64 = 1500;

const USERS: [&str; 3] = ["root", "ann", "bob"];
const ROLES: [&str; 3] = ["root", "r", "s"];
/// Permission ranges, with only one range end per start key.
const RANGES: [(&str, &str); 6] = [
    ("a", ""),
    ("ab", "b"),
    ("b", "c"),
    ("c", "\0"),
    ("\0", "a"),
    ("d", "a"),
];

/// A server under test and its users' tokens.
struct AuthServerUnderTest {
    nobody: Client,
    tokens: BTreeMap<&'static str, String>,
}

/// The result of a call, without server-specific fields.
#[derive(Debug, PartialEq)]
struct Outcome(Result<Vec<u8>, (Code, String)>);

impl AuthServerUnderTest {
    fn new(nobody: Client) -> Self {
        Self {
            nobody,
            tokens: BTreeMap::new(),
        }
    }

    fn as_user(&self, user: &str) -> Client {
        match (user, self.tokens.get(user)) {
            ("nobody", _) => self.nobody.clone(),
            (_, Some(token)) => self.nobody.with(token),
            (_, None) => self.nobody.with("never.5"),
        }
    }

    async fn login(&mut self, user: &'static str, password: &str) -> Outcome {
        let login = self.nobody.login(user, password).await;
        Outcome(login.map(|client| {
            self.tokens
                .insert(user, client.token.expect("it has just logged in"));
            Vec::new()
        }))
    }

    async fn call(&self, user: &str, call: &AuthTestRequest) -> Outcome {
        let client = self.as_user(user);
        Outcome(match call {
            AuthTestRequest::Kv(Ask::Range(request)) => {
                cleaned::<pb::RangeResponse>(client.call("KV/Range", request).await, |m| &mut m.header)
            }
            AuthTestRequest::Kv(Ask::Put(request)) => {
                cleaned::<pb::PutResponse>(client.call("KV/Put", request).await, |m| &mut m.header)
            }
            AuthTestRequest::Kv(Ask::DeleteRange(request)) => {
                cleaned::<pb::DeleteRangeResponse>(client.call("KV/DeleteRange", request).await, |m| {
                    &mut m.header
                })
            }
            AuthTestRequest::Kv(Ask::Txn(request)) => {
                cleaned::<pb::TxnResponse>(client.call("KV/Txn", request).await, |m| &mut m.header)
            }
            AuthTestRequest::Kv(Ask::Compact(request)) => {
                cleaned::<pb::CompactionResponse>(client.call("KV/Compact", request).await, |m| &mut m.header)
            }
            AuthTestRequest::Grant(request) => {
                cleaned::<pb::LeaseGrantResponse>(client.call("Lease/LeaseGrant", request).await, |m| {
                    &mut m.header
                })
            }
            // All responses to changes begin with a header, and so do the lists.
            AuthTestRequest::Manage(method, request) => {
                cleaned::<GenericResponse>(client.call(method, &RawMessage(request.clone())).await, |m| {
                    &mut m.header
                })
            }
        })
    }
}

/// Any response with a header. Users, roles and permissions are always in field 2.
#[derive(Clone, PartialEq, Message)]
struct GenericResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<pb::ResponseHeader>,
    #[prost(bytes = "vec", repeated, tag = "2")]
    rest: Vec<Vec<u8>>,
}

fn cleaned<M: Message>(
    found: CallResult<M>,
    header: impl Fn(&mut M) -> &mut Option<pb::ResponseHeader>,
) -> CallResult<Vec<u8>> {
    found.map(|mut message| {
        if let Some(header) = header(&mut message) {
            (header.cluster_id, header.member_id, header.raft_term) = (0, 0, 0);
        }
        message.encode_to_vec()
    })
}

#[derive(Debug)]
enum AuthTestRequest {
    Kv(Ask),
    Grant(pb::LeaseGrantRequest),
    Manage(&'static str, Vec<u8>),
}

impl AuthTestRequest {
    fn draw(random: &mut TestRng, revision: i64) -> Self {
        if random.one_in(2) {
            loop {
                match Ask::draw(random, revision) {
                    Ask::Txn(txn) if is_hollow(&txn) => {}
                    ask => return Self::Kv(ask),
                }
            }
        }
        match random.below(24) {
            0..12 => Self::of_user(random),
            12..22 => Self::of_role(random),
            22 => Self::Grant(pb::LeaseGrantRequest {
                ttl: 6000,
                id: 1 + random.below(3) as i64,
            }),
            _ => {
                let id = 1 + random.below(3) as i64;
                Self::manage("Lease/LeaseRevoke", &pb::LeaseRevokeRequest { id })
            }
        }
    }

    fn manage(method: &'static str, request: &impl Message) -> Self {
        Self::Manage(method, request.encode_to_vec())
    }

    fn of_user(random: &mut TestRng) -> Self {
        let (user, role) = (random.pick(&USERS).to_owned(), random.pick(&ROLES).to_owned());
        match random.below(12) {
            0 => Self::manage("Auth/AuthEnable", &pb::AuthEnableRequest {}),
            1 if random.one_in(3) => Self::manage("Auth/AuthDisable", &pb::AuthDisableRequest {}),
            2 | 3 => {
                let no_password = random.one_in(8);
                let request = pb::AuthUserAddRequest {
                    password: password(&user),
                    name: user,
                    options: no_password.then_some(authpb::UserAddOptions { no_password: true }),
                    ..Default::default()
                };
                Self::manage("Auth/UserAdd", &request)
            }
            4 => Self::manage("Auth/UserDelete", &pb::AuthUserDeleteRequest { name: user }),
            5 => {
                let request = pb::AuthUserChangePasswordRequest {
                    password: password(&user),
                    name: user,
                    ..Default::default()
                };
                Self::manage("Auth/UserChangePassword", &request)
            }
            6..9 => Self::manage("Auth/UserGrantRole", &pb::AuthUserGrantRoleRequest { user, role }),
            9 => {
                let request = pb::AuthUserRevokeRoleRequest { name: user, role };
                Self::manage("Auth/UserRevokeRole", &request)
            }
            10 => Self::manage("Auth/UserGet", &pb::AuthUserGetRequest { name: user }),
            _ => Self::manage("Auth/UserList", &pb::AuthUserListRequest {}),
        }
    }

    fn of_role(random: &mut TestRng) -> Self {
        let role = random.pick(&ROLES).to_owned();
        let (key, range_end) = random.pick(&RANGES);
        let (key, range_end) = (
            Bytes::from_static(key.as_bytes()),
            Bytes::from_static(range_end.as_bytes()),
        );
        match random.below(10) {
            0 => Self::manage("Auth/RoleAdd", &pb::AuthRoleAddRequest { name: role }),
            1 if random.one_in(2) => Self::manage("Auth/RoleDelete", &pb::AuthRoleDeleteRequest { role }),
            2 => Self::manage("Auth/RoleGet", &pb::AuthRoleGetRequest { role }),
            3 => Self::manage("Auth/RoleList", &pb::AuthRoleListRequest {}),
            4 => {
                let request = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
                Self::manage("Auth/RoleRevokePermission", &request)
            }
            _ => {
                let permission = authpb::Permission {
                    perm_type: random.below(4) as i32,
                    key,
                    range_end,
                };
                let perm = (!random.one_in(20)).then_some(permission);
                let request = pb::AuthRoleGrantPermissionRequest { name: role, perm };
                Self::manage("Auth/RoleGrantPermission", &request)
            }
        }
    }
}

/// Returns whether the transaction or a nested one needs no permission. etcd serves those to any client.
fn is_hollow(txn: &pb::TxnRequest) -> bool {
    let operations = || txn.success.iter().chain(&txn.failure);
    let nested = operations().any(|operation| {
        matches!(&operation.request, Some(pb::request_op::Request::RequestTxn(nested)) if is_hollow(nested))
    });
    nested || (txn.compare.is_empty() && operations().next().is_none())
}

fn password(user: &str) -> String {
    format!("of {user}")
}

#[tokio::test]
async fn random_auth_requests_match_etcd() {
    let Some(program) = crate::reference_etcd::etcd_or_skip("auth") else {
        return;
    };
    let seed = number_from_environment("ALMADIA_ETCD_SEED", 1);
    let etcd = Etcd::start_with(&program, &["--bcrypt-cost=4", "--backend-batch-limit=1"]);
    let server = TestServer::with(config()).await;
    let (mut theirs, mut ours) = (
        AuthServerUnderTest::new(Client {
            channel: etcd.channel().await,
            token: None,
        }),
        AuthServerUnderTest::new(Client::of(&server).await),
    );
    let first = pb::CompactionRequest::default();
    let _: CallResult<pb::CompactionResponse> = theirs.nobody.call("KV/Compact", &first).await;
    for side in [&mut theirs, &mut ours] {
        for user in USERS {
            side.nobody.user_add(user, &password(user)).await;
        }
        side.nobody.user_grant("root", "root").await;
    }
    let known_orders = does(&program, KnownDifference::UnknownOrders);
    let puts_first = does(&program, KnownDifference::PutsFirst);
    let shows_roots = does(&program, KnownDifference::RootRole);
    let mut random = TestRng::new(seed);
    let (mut answered, mut refused) = (0, BTreeMap::<String, u64>::new());
    for step in 0..number_from_environment("ALMADIA_ETCD_STEPS", STEPS) {
        let revision = scene_revision(&server);
        let user = random.pick(&["root", "root", "root", "ann", "ann", "bob", "nobody", "stranger"]);
        let (expected, found, what) = if random.one_in(6) {
            let user = random.pick(&USERS);
            let password = if random.one_in(5) {
                "wrong".to_owned()
            } else {
                password(user)
            };
            (
                theirs.login(user, &password).await,
                ours.login(user, &password).await,
                format!("login of {user}"),
            )
        } else {
            let mut call = AuthTestRequest::draw(&mut random, revision);
            match &mut call {
                AuthTestRequest::Kv(ask) if known_orders => *ask = ask.clone().with_known_orders(),
                AuthTestRequest::Manage("Auth/RoleGet", _) if shows_roots => continue,
                _ => {}
            }
            (
                theirs.call(user, &call).await,
                ours.call(user, &call).await,
                format!("{user}: {call:#?}"),
            )
        };
        let are_refused = found.0.is_err() && expected.0.is_err();
        assert!(
            found == expected || puts_first && are_refused,
            "seed {seed}, step {step}: here {found:?}, on etcd {expected:?}, for {what}"
        );
        match expected.0 {
            Ok(_) => answered += 1,
            Err((_, text)) => *refused.entry(text).or_default() += 1,
        }
    }
    println!("{answered} answered; refused: {refused:#?}");
    assert!(answered > 0 && refused.contains_key(DENIED.1) && refused.contains_key(BAD_TOKEN.1));
}

fn scene_revision(server: &TestServer) -> i64 {
    use almadia_etcd::Backend;
    server.backend.view().revision().get()
}

/// A pre-encoded message, so that one function can call any method.
#[derive(Clone, PartialEq, Debug, Default)]
struct RawMessage(Vec<u8>);

impl Message for RawMessage {
    fn encode_raw(&self, into: &mut impl bytes::BufMut) {
        into.put_slice(&self.0);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: prost::encoding::WireType,
        from: &mut impl bytes::Buf,
        context: prost::encoding::DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        prost::encoding::skip_field(wire_type, tag, from, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}
