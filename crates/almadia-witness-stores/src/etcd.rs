//! Implements compare-and-swap with transactions on another etcd or Almadia cluster.

use crate::config::WitnessCredentials;
use crate::etcd_session::EtcdSession;
use crate::hedge;
use crate::worker::Backend;
use almadia_client::cluster::{RetryPolicy, request};
use almadia_client::error_class::without_origin;
use almadia_command::ClusterId;
use almadia_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::request_op::Request;
use almadia_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use almadia_proto::internal::ServerError;
use almadia_witness::StoredValue;
use bytes::Bytes;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;

/// A write without a more recent read makes one first, to find a working endpoint.
const READ_AGE_MAX: Duration = Duration::from_secs(10);

/// The advice of the client commands, and its equivalent for a witness.
const ADVICE: [(&str, &str); 5] = [
    ("use an https:// URL and ", ""),
    ("--cacert", "--witness-cacert"),
    ("--cert", "--witness-cert"),
    ("--key", "--witness-key"),
    (
        "user name is empty",
        "the store requires a user; set --witness-user and --witness-password-file",
    ),
];

pub(crate) struct EtcdBackend {
    prefix: String,
    location: String,
    session: EtcdSession,
    /// The endpoint that the next read asks first. It advances unless a read succeeds, so logins go to each in turn.
    first_endpoint: AtomicUsize,
    last_read: watch::Sender<Option<ServedRead>>,
}

#[derive(Clone, Copy)]
struct ServedRead {
    endpoint: usize,
    cluster: ClusterId,
    at: Instant,
}

impl ServedRead {
    /// The key of a record begins with the ID of the cluster that it arbitrates for.
    fn check_independent(self, key: &str) -> Result<Self, String> {
        match key.starts_with(&format!("{}/", self.cluster)) {
            true => {
                Err("it is this cluster itself; a witness must be independent of both members".to_owned())
            }
            false => Ok(self),
        }
    }
}

impl EtcdBackend {
    pub(crate) fn open(
        endpoints: Vec<String>,
        prefix: String,
        credentials: WitnessCredentials,
    ) -> Result<Self, String> {
        Ok(Self {
            location: format!("etcd://{}/{prefix}", endpoints.join(",")),
            session: EtcdSession::new(endpoints, credentials)?,
            first_endpoint: AtomicUsize::new(0),
            last_read: watch::Sender::new(None),
            prefix,
        })
    }

    fn full_key(&self, key: &str) -> Bytes {
        format!("{}/{key}", self.prefix).into()
    }

    async fn get(&self, key: &str) -> Result<(ServedRead, Option<StoredValue>), String> {
        let range = &RangeRequest {
            key: self.full_key(key),
            serializable: false,
            ..RangeRequest::default()
        };
        let send = |connection| async move { KvClient::new(connection).range(request(range.clone())).await };
        let count = self.session.endpoint_count();
        let ask = |endpoint| self.session.call(endpoint, RetryPolicy::Freely, send);
        let served = hedge::first_response(
            self.first_endpoint.fetch_add(1, Ordering::Relaxed) % count,
            count,
            ask,
        )
        .await;
        let (endpoint, mut response) = served.map_err(|status| self.describe(&status))?;
        let served = ServedRead {
            endpoint,
            cluster: ClusterId(response.header.unwrap_or_default().cluster_id),
            at: Instant::now(),
        };
        self.first_endpoint.store(endpoint, Ordering::Relaxed);
        self.last_read.send_replace(Some(served));
        let value = response
            .kvs
            .pop()
            .map(|pair| StoredValue::new(pair.value, pair.mod_revision.to_string()));
        Ok((served.check_independent(key)?, value))
    }

    /// Returns whether the condition held.
    async fn commit(
        &self,
        key: &str,
        condition: Option<Compare>,
        operation: Request,
    ) -> Result<bool, String> {
        let txn = &TxnRequest {
            compare: Vec::from_iter(condition),
            success: vec![RequestOp {
                request: Some(operation),
            }],
            failure: Vec::new(),
        };
        let send = |connection| async move { KvClient::new(connection).txn(request(txn.clone())).await };
        let recent = self
            .last_read
            .borrow()
            .filter(|read| read.at.elapsed() < READ_AGE_MAX);
        let served = match recent {
            Some(read) => read.check_independent(key)?,
            None => self.get(key).await?.0,
        };
        let response = self
            .session
            .call(served.endpoint, RetryPolicy::OnlyIfNotCarriedOut, send)
            .await;
        Ok(response.map_err(|status| self.describe(&status))?.succeeded)
    }

    fn describe(&self, status: &Status) -> String {
        match without_origin(status.message()).to_owned() {
            cause if ServerError::PermissionDenied.matches(&cause) => {
                format!(
                    "{cause}; the user of --witness-user or --witness-cert needs readwrite on the prefix {}/",
                    self.prefix
                )
            }
            cause => ADVICE
                .iter()
                .fold(cause, |cause, (general, own)| cause.replace(general, own)),
        }
    }
}

impl Backend for EtcdBackend {
    fn location(&self) -> &str {
        &self.location
    }

    async fn read(&self, key: &str) -> Result<Option<StoredValue>, String> {
        Ok(self.get(key).await?.1)
    }

    async fn write(&self, key: &str, value: Bytes, expected: Option<String>) -> Result<bool, String> {
        let revision = match expected {
            Some(version) => version
                .parse()
                .map_err(|_| "the expected version is not a revision")?,
            None => 0,
        };
        let condition = Compare {
            key: self.full_key(key),
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(revision)),
            ..Compare::default()
        };
        let put = PutRequest {
            key: self.full_key(key),
            value,
            ..PutRequest::default()
        };
        self.commit(key, Some(condition), Request::RequestPut(put)).await
    }

    async fn delete(&self, key: &str) -> Result<(), String> {
        let delete = DeleteRangeRequest {
            key: self.full_key(key),
            ..DeleteRangeRequest::default()
        };
        self.commit(key, None, Request::RequestDeleteRange(delete))
            .await
            .map(drop)
    }
}
