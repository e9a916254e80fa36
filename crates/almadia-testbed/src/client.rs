//! Sends requests to a single member, without retries or failover.

use almadia_client::cluster::{Service, connect, patient_request};
use almadia_client::global::{Address, address};
use almadia_client::login::{self, Connection, Login};
use almadia_client::tls::Security;
use almadia_proto::etcdserverpb::cluster_client::ClusterClient;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_proto::etcdserverpb::{
    Member, MemberListRequest, PutRequest, RangeRequest, StatusRequest, StatusResponse,
};
use almadia_proto::mvccpb::KeyValue;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Response, Status};

/// Number of keys per page, small enough to stay within message size limits.
const PAGE_KEYS: i64 = 1000;

/// Timeout for connecting, and for logging in.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// A connection to one member.
#[derive(Clone)]
pub struct MemberClient {
    /// The member's name in error messages.
    name: String,
    channel: Channel,
    connection: Connection,
}

/// All key-value pairs under a prefix at one revision.
#[derive(Debug, Clone, PartialEq)]
pub struct Contents {
    /// The revision at which all pages were read.
    pub revision: i64,
    /// The pairs, in key order.
    pub pairs: Vec<KeyValue>,
}

impl MemberClient {
    /// Connects to the member at this URL.
    ///
    /// # Errors
    /// Fails if the member is unreachable.
    pub async fn connect(url: &str) -> Result<Self, String> {
        let address = address(url, &Security::default()).map_err(|error| error.to_string())?;
        Self::connect_as(&address.authority, &address, None).await
    }

    /// Connects as a user. `name` identifies the member in errors.
    ///
    /// # Errors
    /// Fails if the member is unreachable or the login fails.
    pub async fn connect_as(name: &str, address: &Address, login: Option<&Login>) -> Result<Self, String> {
        let named = |reason: &str| format!("{name}: {reason}");
        let channel = connect(address, CONNECT_MAX).await;
        let channel = channel.map_err(|reason| named(&reason))?;
        let connected = tokio::time::timeout(CONNECT_MAX, login::connection(login, &channel)).await;
        let connected = connected.map_err(|_| named("timed out waiting for a response"))?;
        Ok(Self {
            name: name.to_owned(),
            connection: connected.map_err(|status| named(status.message()))?,
            channel,
        })
    }

    /// Returns the underlying channel.
    pub fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Returns the connection, which carries the user's auth token.
    pub fn connection(&self) -> Connection {
        self.connection.clone()
    }

    fn kv(&self) -> KvClient<Connection> {
        KvClient::on(self.connection())
    }

    fn answer<T>(&self, answer: Result<Response<T>, Status>) -> Result<T, String> {
        answer
            .map(Response::into_inner)
            .map_err(|status| format!("{}: {}", self.name, status.message()))
    }

    /// Writes one key and returns the revision.
    ///
    /// # Errors
    /// Returns the member's error message.
    pub async fn put(&self, key: &str, value: &str) -> Result<i64, String> {
        let put = PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..PutRequest::default()
        };
        let answer = self.answer(self.kv().put(patient_request(put)).await)?;
        Ok(answer.header.map_or(0, |header| header.revision))
    }

    /// Reads one key with a linearizable read.
    ///
    /// # Errors
    /// Returns the member's error message.
    pub async fn get(&self, key: &str) -> Result<Option<KeyValue>, String> {
        let range = RangeRequest {
            key: key.to_owned().into(),
            ..RangeRequest::default()
        };
        let answer = self.answer(self.kv().range(patient_request(range)).await)?;
        Ok(answer.kvs.into_iter().next())
    }

    /// Reads all pairs under a prefix in pages. The first page is linearizable and fixes the revision.
    ///
    /// # Errors
    /// Returns the member's error message.
    pub async fn contents(&self, prefix: &str) -> Result<Contents, String> {
        self.contents_at(prefix, 0).await
    }

    /// Reads all pairs under a prefix at `revision`, where 0 is the current one.
    ///
    /// # Errors
    /// Returns the member's error message.
    pub async fn contents_at(&self, prefix: &str, revision: i64) -> Result<Contents, String> {
        let mut contents = Contents {
            revision,
            pairs: Vec::new(),
        };
        let mut from = prefix.as_bytes().to_vec();
        loop {
            let range = RangeRequest {
                key: from.clone().into(),
                range_end: after_prefix(prefix).into(),
                limit: PAGE_KEYS,
                revision: contents.revision,
                ..RangeRequest::default()
            };
            let answer = self.answer(self.kv().range(patient_request(range)).await)?;
            if contents.revision == 0 {
                contents.revision = answer.header.map_or(0, |header| header.revision);
            }
            contents.pairs.extend(answer.kvs);
            let Some(last) = contents.pairs.last().filter(|_| answer.more) else {
                return Ok(contents);
            };
            // The smallest key after the last one.
            from = last.key.to_vec();
            from.push(0);
        }
    }

    /// Returns the member list, confirmed by a quorum.
    ///
    /// # Errors
    /// Returns the member's error message.
    pub async fn members(&self) -> Result<Vec<Member>, String> {
        let mut client = ClusterClient::new(self.connection());
        let request = MemberListRequest { linearizable: true };
        let answer = self.answer(client.member_list(request).await)?;
        Ok(answer.members)
    }

    /// Returns the member's status.
    ///
    /// # Errors
    /// Returns the member's error message.
    pub async fn status(&self) -> Result<StatusResponse, String> {
        let mut client = MaintenanceClient::new(self.connection());
        self.answer(client.status(StatusRequest {}).await)
    }
}

/// Returns the exclusive range end for `prefix`, whose last byte must not be 0xff.
pub fn after_prefix(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().expect("a prefix has a letter") += 1;
    end
}
