//! Observes a member from outside, if it has not tested itself. It only reads.

use std::time::Duration;

use almadia_diagnosis::internal::{READ_TEST_KEY, READ_TEST_MAX, add_second_scrape};
use almadia_diagnosis::{is_running, metric_samples};
use almadia_net::tls::certificate::CertificateInfo;
use almadia_proto::almadia_v1::{FailureCause, MemberFacts, TestResult};
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::{Member, RangeRequest};
use almadia_proto::internal::ServerError;
use almadia_proto::message;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Code;
use tonic::transport::Channel;

use super::{RESPONSE_BYTES_MAX, until};
use crate::error_class::without_origin;
use crate::global::Address;
use crate::login::{self, Login};
use crate::request_failure::NO_RESPONSE;
use crate::security::Security;
use crate::startup_probe;

/// The time between two scrapes, unless the timeout is too short for it.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(2);

/// When the metrics were read, and their samples.
pub(super) type Scrape = (Instant, Vec<String>);

pub(crate) async fn scrape(address: &Address, deadline: Instant) -> Option<Scrape> {
    let response = timeout_at(
        deadline,
        startup_probe::get(address, "/metrics", RESPONSE_BYTES_MAX as u64),
    )
    .await
    .ok()??;
    let (_, text) = response.split_once("\r\n\r\n")?;
    // The last line may be cut.
    let (text, _) = text.rsplit_once('\n')?;
    (text.contains("# TYPE etcd_") || text.contains("# TYPE almadia_"))
        .then(|| (Instant::now(), metric_samples(text)))
}

/// Reads the metrics of `almadia backup follow`. There are none if it does not respond.
pub(crate) async fn backup_job(address: &Address, limit: Duration) -> MemberFacts {
    let (_, metrics) = scrape(address, Instant::now() + limit).await.unzip();
    message!(MemberFacts {
        endpoint: address.authority.clone(),
        metrics: metrics.unwrap_or_default()
    })
}

/// Adds the metrics, what a second scrape reveals, and the expiry of the certificate.
pub(super) async fn complete(
    facts: &mut MemberFacts,
    address: &Address,
    first: Option<Scrape>,
    deadline: Instant,
) {
    if let Some((began, metrics)) = first {
        facts.metrics = metrics;
        if !is_running(facts) {
            return;
        }
        sleep_until(began + SCRAPE_INTERVAL.min((deadline - began) / 2)).await;
        if let Some((ended, metrics)) = scrape(address, deadline).await {
            add_second_scrape(facts, metrics, ended - began);
        }
    }
    let is_etcd = facts.status.is_some() && facts.health.is_none();
    if address.is_tls && (is_etcd || facts.error_cause() == FailureCause::Tls) {
        facts.certificate_expiry_seconds = timeout_at(deadline, certificate_expiry(address))
            .await
            .ok()
            .flatten();
    }
}

/// Returns `None` if the member rejects the read without trying it, for lack of a login.
pub(super) async fn test_read(
    login: Option<&Login>,
    channel: &Channel,
    deadline: Instant,
) -> Option<TestResult> {
    let limit = || deadline.min(Instant::now() + READ_TEST_MAX);
    // A login that has failed so far is part of the test. The copy keeps its token from the other calls.
    let pending = login.filter(|login| login.is_pending()).map(Login::without_token);
    let Ok(connection) = timeout_at(limit(), login::connection(pending.as_ref().or(login), channel)).await
    else {
        let error = format!("the login {NO_RESPONSE}");
        return Some(message!(TestResult { error }));
    };
    let request = RangeRequest {
        key: READ_TEST_KEY.into(),
        count_only: true,
        ..RangeRequest::default()
    };
    let error = match until(limit(), KvClient::new(connection.ok()?).range(request)).await {
        Ok(_) => String::new(),
        // The permissions are checked after the member has caught up.
        Err(status) if status.code() == Code::PermissionDenied => String::new(),
        Err(status) if ServerError::LoginRequired.matches(status.message()) => return None,
        Err(status) if login::is_outdated(status.message()) => return None,
        Err(status) => without_origin(status.message()).to_owned(),
    };
    Some(message!(TestResult { error }))
}

/// Peers often have a CA of their own. With TLS 1.3, the handshake completes before etcd rejects this client.
pub(super) async fn peer_certificate_expiry(
    member: &Member,
    security: &Security,
    deadline: Instant,
) -> Option<i64> {
    let url = member.peer_ur_ls.iter().find(|url| url.starts_with("https:"))?;
    let address = crate::global::address(url, security).ok()?;
    timeout_at(
        deadline.min(Instant::now() + SCRAPE_INTERVAL),
        certificate_expiry(&address),
    )
    .await
    .ok()?
}

/// It does not verify the certificate, which may have expired, and sends no request.
async fn certificate_expiry(address: &Address) -> Option<i64> {
    let stream = TcpStream::connect(&address.authority).await.ok()?;
    let connector = address.security.without_verification().connector().ok()?;
    let stream = connector
        .connect(address.host(), stream, &[b"h2", b"http/1.1"])
        .await
        .ok()?;
    Some(
        CertificateInfo::read(stream.get_ref().1.peer_certificates()?.first()?)
            .ok()?
            .not_after,
    )
}
