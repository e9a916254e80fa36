//! Holds responses for etcdctl's output formats.
//!
//! These are etcd's response messages, plus any output text that they do not contain.

use almadia_proto::etcdserverpb::{
    AlarmResponse, AuthRoleGetResponse, AuthStatusResponse, DeleteRangeResponse, HashKvResponse,
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseTimeToLiveResponse, Member,
    MemberAddResponse, MemberListResponse, PutResponse, RangeResponse, ResponseHeader, StatusResponse,
    TxnResponse, WatchResponse,
};
use prost::Message;

/// A response to print in one of etcdctl's formats.
#[derive(Clone, Debug, PartialEq)]
pub enum PrintableResponse {
    /// The response to a put.
    Put(PutResponse),
    /// Keys with their values.
    Get(RangeResponse),
    /// A range response, of which the simple format prints only the values.
    Values(RangeResponse),
    /// The response to a delete.
    Del(DeleteRangeResponse),
    /// The response to a transaction.
    Txn(TxnResponse),
    /// A watch response.
    Watch(WatchResponse),
    /// A new lease.
    Grant(LeaseGrantResponse),
    /// A renewed lease.
    KeepAlive(LeaseKeepAliveResponse),
    /// The remaining TTL of a lease, and whether its keys were requested.
    TimeToLive(LeaseTimeToLiveResponse, bool),
    /// All leases.
    Leases(LeaseLeasesResponse),
    /// The member list, possibly after a change.
    Members(MembersResponse),
    /// The status of each endpoint.
    Statuses(Vec<(String, StatusResponse)>),
    /// The health of each endpoint.
    Healths(Vec<Health>),
    /// The KV hash of each endpoint.
    Hashes(Vec<(String, HashKvResponse)>),
    /// A list of alarms.
    Alarms(AlarmResponse),
    /// The permissions of a role.
    Role(String, AuthRoleGetResponse),
    /// Names of users or roles.
    Names {
        /// The output for the simple format.
        text: String,
        /// The message's field: `users` or `roles`.
        field: &'static str,
        /// The message's header.
        header: Option<ResponseHeader>,
        /// The user or role names.
        names: Vec<String>,
    },
    /// Whether authentication is enabled.
    AuthStatus(AuthStatusResponse),
    /// The response to a change, which has only a header.
    Done {
        /// The output for the simple format.
        text: String,
        /// The message's header.
        header: Option<ResponseHeader>,
        /// The cluster's version, if the message has one.
        version: String,
    },
    /// Text that is the same in every format.
    Text(String),
}

/// The response to a member command.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MembersResponse {
    /// The output for the simple format. Empty for `member list`.
    pub text: String,
    /// The message's header.
    pub header: Option<ResponseHeader>,
    /// The member that was added.
    pub member: Option<Member>,
    /// All members of the cluster.
    pub members: Vec<Member>,
}

/// The health of an endpoint.
#[derive(Clone, Debug, PartialEq)]
pub struct Health {
    /// The endpoint as the user specified it.
    pub endpoint: String,
    /// The duration of the request.
    pub took: std::time::Duration,
    /// The error, or an empty string if the endpoint is healthy.
    pub error: String,
}

impl Health {
    /// Formats the endpoint's line for the simple format.
    pub(crate) fn line(&self) -> String {
        let (endpoint, took) = (&self.endpoint, super::go::duration(self.took));
        match self.error.as_str() {
            "" => format!("{endpoint} is healthy: successfully committed proposal: took = {took}"),
            error => format!("{endpoint} is unhealthy: failed to commit proposal: {error}"),
        }
    }
}

impl PrintableResponse {
    /// Creates the response for a successful change.
    pub fn done(text: String, header: Option<ResponseHeader>) -> Self {
        let version = String::new();
        Self::Done {
            text,
            header,
            version,
        }
    }

    /// Returns the protobuf encoding, or `None` if the response has no etcd message.
    pub fn encode(&self) -> Option<Vec<u8>> {
        Some(match self {
            Self::Put(answer) => answer.encode_to_vec(),
            Self::Get(answer) | Self::Values(answer) => answer.encode_to_vec(),
            Self::Del(answer) => answer.encode_to_vec(),
            Self::Txn(answer) => answer.encode_to_vec(),
            Self::Watch(answer) => answer.encode_to_vec(),
            Self::Grant(answer) => answer.encode_to_vec(),
            Self::KeepAlive(answer) => answer.encode_to_vec(),
            Self::TimeToLive(answer, _) => answer.encode_to_vec(),
            Self::Leases(answer) => answer.encode_to_vec(),
            Self::Alarms(answer) => answer.encode_to_vec(),
            Self::Role(_, answer) => answer.encode_to_vec(),
            Self::AuthStatus(answer) => answer.encode_to_vec(),
            Self::Members(answer) => answer.encode(),
            // Lists of users and of roles have the same layout: the names follow the header.
            Self::Names { header, names, .. } => almadia_proto::etcdserverpb::AuthUserListResponse {
                header: *header,
                users: names.clone(),
            }
            .encode_to_vec(),
            Self::Done { header, version, .. } => almadia_proto::etcdserverpb::DowngradeResponse {
                header: *header,
                version: version.clone(),
            }
            .encode_to_vec(),
            Self::Statuses(_) | Self::Healths(_) | Self::Hashes(_) | Self::Text(_) => return None,
        })
    }
}

impl MembersResponse {
    fn encode(&self) -> Vec<u8> {
        let (header, members) = (self.header, self.members.clone());
        match &self.member {
            Some(member) => MemberAddResponse {
                header,
                member: Some(member.clone()),
                members,
            }
            .encode_to_vec(),
            None => MemberListResponse { header, members }.encode_to_vec(),
        }
    }
}
