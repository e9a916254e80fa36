//! Implements compare-and-swap with transactions on another etcd or Almadia cluster.

use crate::config::WitnessCredentials;
use crate::hedge;
use crate::worker::Backend;
use almadia_client::cluster::{Cluster, RetryPolicy, request};
use almadia_client::error::CommandError;
use almadia_client::global::{GlobalOptions, address};
use almadia_client::login::{Login, LoginArguments};
use almadia_client::tls::{Security, TlsArguments};
use almadia_command::ClusterId;
use almadia_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::request_op::Request;
use almadia_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use almadia_proto::internal::ServerError;
use almadia_proto::password::password_in;
use almadia_witness::StoredValue;
use bytes::Bytes;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Timeout per endpoint. It is shorter than the caller's, so that the cause is reported and the connection replaced.
const ENDPOINT_TIMEOUT: Duration = Duration::from_millis(2300);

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
    endpoints: Vec<String>,
    prefix: String,
    location: String,
    credentials: WitnessCredentials,
    /// One client per endpoint. They share a login, which they renew when it has expired.
    clients: watch::Sender<Arc<[Cluster]>>,
    /// The endpoint that served the latest read, and receives the writes.
    preferred: AtomicUsize,
}

impl EtcdBackend {
    pub(crate) fn open(
        endpoints: Vec<String>,
        prefix: String,
        credentials: WitnessCredentials,
    ) -> Result<Self, String> {
        Ok(Self {
            clients: watch::Sender::new(clients(&endpoints, &credentials).map_err(CommandError::into_cause)?),
            location: format!("etcd://{}/{prefix}", endpoints.join(",")),
            preferred: AtomicUsize::new(0),
            endpoints,
            prefix,
            credentials,
        })
    }

    fn full_key(&self, key: &str) -> Bytes {
        format!("{}/{key}", self.prefix).into()
    }

    /// Returns whether the condition held.
    async fn commit(&self, condition: Option<Compare>, operation: Request) -> Result<bool, String> {
        let txn = &TxnRequest {
            compare: Vec::from_iter(condition),
            success: vec![RequestOp {
                request: Some(operation),
            }],
            failure: Vec::new(),
        };
        let send = |connection| async move { KvClient::new(connection).txn(request(txn.clone())).await };
        let clients = self.clients.borrow().clone();
        let client = &clients[self.preferred.load(Ordering::Relaxed)];
        let response = client.call(RetryPolicy::OnlyIfNotCarriedOut, send).await;
        Ok(response
            .map_err(|error| self.handle_failure(error))?
            .get_ref()
            .succeeded)
    }

    /// Returns the cause, and reloads the password and the certificates if they may have been rotated.
    fn handle_failure(&self, error: CommandError) -> String {
        if matches!(
            error,
            CommandError::Refused { .. } | CommandError::Unreachable { .. }
        ) {
            match clients(&self.endpoints, &self.credentials) {
                Ok(clients) => drop(self.clients.send_replace(clients)),
                Err(unreadable) => return unreadable.into_cause(),
            }
        }
        match error.into_cause() {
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
        let range = &RangeRequest {
            key: self.full_key(key),
            serializable: false,
            ..RangeRequest::default()
        };
        let send = |connection| async move { KvClient::new(connection).range(request(range.clone())).await };
        let clients = self.clients.borrow().clone();
        let ask = |endpoint: usize| clients[endpoint].call(RetryPolicy::Freely, send);
        let served = hedge::first_response(self.preferred.load(Ordering::Relaxed), clients.len(), ask).await;
        let (endpoint, response) = served.map_err(|error| self.handle_failure(error))?;
        self.preferred.store(endpoint, Ordering::Relaxed);
        let mut response = response.into_inner();
        // The key of a record begins with the ID of the cluster that it arbitrates for.
        if key.starts_with(&format!(
            "{}/",
            ClusterId(response.header.unwrap_or_default().cluster_id)
        )) {
            return Err(
                "it is this cluster itself; a witness must be independent of both members".to_owned(),
            );
        }
        Ok(response
            .kvs
            .pop()
            .map(|pair| StoredValue::new(pair.value, pair.mod_revision.to_string())))
    }

    async fn write(&self, key: &str, value: Bytes, expected: Option<String>) -> Result<bool, String> {
        let revision = match expected {
            Some(version) => version
                .parse()
                .map_err(|_| "the expected version is not a revision")?,
            // Only an update follows a read, which selects the endpoint and checks the cluster.
            None => self.read(key).await.map(|_| 0)?,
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
        self.commit(Some(condition), Request::RequestPut(put)).await
    }

    async fn delete(&self, key: &str) -> Result<(), String> {
        let delete = DeleteRangeRequest {
            key: self.full_key(key),
            ..DeleteRangeRequest::default()
        };
        self.commit(None, Request::RequestDeleteRange(delete))
            .await
            .map(drop)
    }
}

/// Certificates are validated only when connecting, so that an expired one does not stop a member from starting.
fn clients(endpoints: &[String], credentials: &WitnessCredentials) -> Result<Arc<[Cluster]>, CommandError> {
    let readable = |flag, path: &Option<PathBuf>| read_file(flag, path.as_ref()).map(|_| path.clone());
    let tls = TlsArguments {
        cacert: readable("--witness-cacert", &credentials.witness_cacert)?,
        cert: readable("--witness-cert", &credentials.witness_cert)?,
        key: readable("--witness-key", &credentials.witness_key)?,
        ..TlsArguments::default()
    };
    let flag = "--witness-password-file";
    let content = read_file(flag, credentials.witness_password_file.as_ref())?;
    let password = content
        .map(|content| password_in(&content).map(str::to_owned))
        .transpose();
    let login = Login::new(&LoginArguments {
        user: credentials.witness_user.clone(),
        password: password.map_err(|reason| CommandError::usage(format!("{flag}: {reason}")))?,
    })?;
    let security = Security::ignoring_environment(&tls);
    let cluster =
        Cluster::new(&GlobalOptions::of(endpoints.to_vec(), ENDPOINT_TIMEOUT, tls))?.with_login(login);
    endpoints
        .iter()
        .map(|endpoint| Ok(cluster.at(vec![address(endpoint, &security)?])))
        .collect()
}

/// The error omits the path, which may be the secret itself, given by mistake.
fn read_file(flag: &str, path: Option<&PathBuf>) -> Result<Option<Vec<u8>>, CommandError> {
    let content = path.map(std::fs::read).transpose();
    content.map_err(|error| CommandError::usage(format!("cannot read {flag}: {error}")))
}
