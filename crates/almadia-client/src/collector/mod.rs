//! Collects the facts of members for `doctor`, `status` and `health`.
//!
//! Each member is asked directly, over one connection. For `doctor`, one also asks its peers, which covers members that
//! only the cluster can reach, and what a member cannot or may not report is read from `/metrics`, which needs no login.

mod observe;

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use almadia_diagnosis::internal::cluster_id;
use almadia_diagnosis::{is_running, member_id};
use almadia_proto::almadia_v1::admin_client::AdminClient;
use almadia_proto::almadia_v1::diagnosis_client::DiagnosisClient;
use almadia_proto::almadia_v1::member_health_client::MemberHealthClient;
use almadia_proto::almadia_v1::retention_client::RetentionClient;
use almadia_proto::almadia_v1::usage_client::UsageClient;
use almadia_proto::almadia_v1::{
    ClusterFacts, ClusterRequest, ClusterResponse, FailureCause, InspectRequest, MemberFacts,
    MemberHealthRequest, RetentionGetRequest, SlowRequest, TopRequest,
};
use almadia_proto::etcdserverpb::cluster_client::ClusterClient;
use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_proto::etcdserverpb::{Member, MemberListRequest, MemberListResponse, StatusRequest};
use almadia_proto::internal::ServerError;
use almadia_proto::message;
use futures_util::future::{join_all, select_ok};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

pub(crate) use self::observe::{backup_job, scrape};
use crate::broadcast::EndpointResponse;
use crate::cluster::{Cluster, RetryPolicy};
use crate::dial::when_serving;
use crate::error::CommandError;
use crate::error_class::without_origin;
use crate::global::Address;
use crate::login::{self, Connection};
use crate::members::client_addresses;
use crate::request_failure::{NO_RESPONSE, RequestFailure};
use crate::retention::shortest_reach;
use crate::{broadcast, startup_probe};

/// A longer response is discarded. It may have the metrics of all members.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// A member that is cut off would wait for the leader's view until the timeout.
const LEADER_VIEW_MAX: Duration = Duration::from_secs(2);

/// How much a member is asked. Each scope includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    Health,
    /// Slow requests and the reach of undo.
    Summary,
    /// All other facts, for which the member runs its tests.
    Tests,
    /// The facts of its peers.
    Peers,
}

/// What one endpoint has reported: its own facts, and what it knows about the cluster.
#[derive(Default)]
struct EndpointReport {
    own: MemberFacts,
    cluster: ClusterFacts,
    listed: Vec<Member>,
}

/// Collects all facts of all members, within one and a half times `--timeout`.
pub(crate) async fn inspect(cluster: &Cluster) -> Result<ClusterFacts, CommandError> {
    let (relay, listed) = discover(cluster).await?.unzip();
    let mut addresses = cluster.addresses().to_vec();
    for address in client_addresses(&listed.unwrap_or_default(), cluster.security()) {
        if addresses.iter().all(|known| known.authority != address.authority) {
            addresses.push(address);
        }
    }
    let reports = addresses
        .iter()
        .map(|address| match relay.as_ref() == Some(&address.authority) {
            true => examine(cluster, address, Scope::Peers),
            false => examine(cluster, address, Scope::Tests),
        });
    let mut facts = merge(cluster, join_all(reports).await);
    facts.time_ms = SystemTime::UNIX_EPOCH
        .elapsed()
        .map_or(0, |time| time.as_millis() as u64);
    Ok(facts)
}

/// Returns the facts of the endpoints that a command has asked, in their order. Only those that have responded are
/// asked again, and what does not arrive within `limit` is left out.
pub(crate) async fn complete<T>(
    cluster: &Cluster,
    asked: &[EndpointResponse<T>],
    listed: &[Member],
    scope: Scope,
    limit: Duration,
) -> ClusterFacts {
    let reports = asked
        .iter()
        .map(async |EndpointResponse { address, answer, .. }| {
            let mut report = match answer {
                Ok(_) => ask(cluster, address, scope, limit).await.unwrap_or_default(),
                Err(failure) => failed(failure.clone()),
            };
            report.own.endpoint.clone_from(&address.authority);
            let is_own = |member: &&Member| belongs_to(cluster, &report.own, member);
            report.own.member = listed.iter().find(is_own).cloned();
            (report.own, report.cluster.retention)
        });
    let (members, reaches): (Vec<_>, Vec<_>) = join_all(reports).await.into_iter().unzip();
    message!(ClusterFacts {
        members,
        retention: shortest_reach(reaches.into_iter().flatten())
    })
}

/// Fetches the leader's view through any of the endpoints. Returns `None` for etcd.
pub(crate) async fn leader_view(cluster: &Cluster) -> Option<ClusterResponse> {
    let response = cluster.call(RetryPolicy::Freely, |channel| async move {
        AdminClient::new(channel).cluster(ClusterRequest {}).await
    });
    Some(timeout(LEADER_VIEW_MAX, response).await.ok()?.ok()?.into_inner())
}

/// Returns the first endpoint that lists the members, and its list. Only a wrong password is an error.
async fn discover(cluster: &Cluster) -> Result<Option<(String, Vec<Member>)>, CommandError> {
    let attempts = cluster.addresses().iter().map(|address| {
        Box::pin(async move {
            let asked = broadcast::ask(
                vec![address.clone()],
                cluster.timeout() / 2,
                cluster.login(),
                list,
            );
            let asked = asked.await.pop().expect("one was asked");
            match asked.answer {
                Ok(members) => Ok(Ok((address.authority.clone(), members))),
                Err(failure) if ServerError::AuthFailed.matches(&failure.message) => {
                    failure.as_rejection().map(Err).ok_or(())
                }
                _ => Err(()),
            }
        })
    });
    select_ok(attempts).await.ok().map(|(first, _)| first).transpose()
}

async fn list(connection: Connection) -> Result<Response<Vec<Member>>, Status> {
    let response = ClusterClient::new(connection)
        .member_list(MemberListRequest::default())
        .await?;
    Ok(response.map(|response| response.members))
}

async fn examine(cluster: &Cluster, address: &Address, scope: Scope) -> EndpointReport {
    let deadline = Instant::now() + cluster.timeout();
    let (report, scrape) = tokio::join!(
        ask(cluster, address, scope, cluster.timeout()),
        scrape(address, deadline)
    );
    let mut report = report.unwrap_or_else(failed);
    report.own.endpoint.clone_from(&address.authority);
    if report.own.symptom_window_ms == 0 {
        // Only etcd has a status but no health, and no metric of its certificates.
        let etcd_id = member_id(&report.own).filter(|_| report.own.health.is_none());
        let etcd = report.listed.iter().find(|member| Some(member.id) == etcd_id);
        ((), report.own.peer_certificate_expiry_seconds) = tokio::join!(
            observe::complete(&mut report.own, address, scrape, deadline),
            async { observe::peer_certificate_expiry(etcd?, cluster.security(), deadline).await }
        );
    }
    if !is_running(&report.own) && report.own.error.is_empty() {
        report.own.error = std::mem::take(&mut report.own.inspection_error);
        report.own.error_cause = std::mem::take(&mut report.own.inspection_error_cause);
    }
    report
}

fn failed(failure: RequestFailure) -> EndpointReport {
    let mut report = EndpointReport::default();
    (report.own.error, report.own.error_cause) = (failure.message, failure.cause.into());
    report
}

async fn ask(
    cluster: &Cluster,
    address: &Address,
    scope: Scope,
    limit: Duration,
) -> Result<EndpointReport, RequestFailure> {
    let deadline = Instant::now() + limit;
    let channel = tokio::select! {
        channel = when_serving(address, limit) => channel?,
        Some(reason) = startup_probe::why(address) => return Err(reason),
    };
    // Another login would wait for a quorum again.
    let login = cluster.login().filter(|login| !login.is_pending());
    let connection = login::connection(login.as_deref(), &channel).await;
    let connection = connection.map_err(|status| RequestFailure::from(&status))?;
    Ok(Box::pin(ask_services(cluster, &channel, connection, scope, deadline)).await)
}

async fn ask_services(
    cluster: &Cluster,
    channel: &Channel,
    connection: Connection,
    scope: Scope,
    deadline: Instant,
) -> EndpointReport {
    macro_rules! call {
        ($scope:ident: $client:ident.$method:ident($request:expr)) => {
            until(deadline, async {
                if scope < Scope::$scope {
                    return Err(Status::cancelled("not requested"));
                }
                let mut client =
                    $client::new(connection.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
                client.$method($request).await
            })
        };
    }
    let peers = scope == Scope::Peers;
    // The read does not wait for the other calls, which hang whenever etcd's disk hangs during a commit.
    let tests = async {
        let (inspected, listed) = tokio::join!(
            call!(Tests: DiagnosisClient.inspect(message!(InspectRequest { peers }))),
            call!(Tests: ClusterClient.member_list(MemberListRequest::default())),
        );
        let read_test = match needs_read(&inspected, &listed) && Instant::now() < deadline {
            true => observe::test_read(cluster.login().as_deref(), channel, deadline).await,
            false => None,
        };
        (inspected, listed, read_test)
    };
    let ((inspected, listed, read_test), status, health, activity, slow, retention, leader_view) = tokio::join!(
        tests,
        call!(Tests: MaintenanceClient.status(StatusRequest {})),
        call!(Health: MemberHealthClient.get(MemberHealthRequest::default())),
        call!(Tests: UsageClient.top(message!(TopRequest { limit: 10 }))),
        call!(Summary: AdminClient.slow(SlowRequest {})),
        call!(Summary: RetentionClient.get(message!(RetentionGetRequest { serializable: true }))),
        timeout(
            LEADER_VIEW_MAX,
            call!(Tests: AdminClient.cluster(ClusterRequest {}))
        ),
    );
    let mut report = EndpointReport::default();
    match inspected {
        Ok(facts) => {
            (report.own, report.cluster) = (facts.members.first().cloned().unwrap_or_default(), facts)
        }
        Err(_) if scope < Scope::Tests => report.own.health = health.ok(),
        Err(refusal) => {
            // These calls replace the inspection, so their timeout is its timeout.
            let mut failures = status.as_ref().err().into_iter().chain(listed.as_ref().err());
            let late = failures.find(|failure| failure.code() == Code::DeadlineExceeded);
            let failure = late.unwrap_or(&refusal);
            (report.own.health, report.own.activity) = (health.ok(), activity.ok());
            report.own.inspection_error = explain(cluster, failure).to_owned();
            report.own.inspection_error_cause = RequestFailure::from(failure).cause.into();
        }
    }
    (report.own.status, report.own.slow_requests) = (status.ok(), slow.ok());
    report.own.read_test = read_test.or(report.own.read_test);
    report.listed = listed.unwrap_or_default().members;
    report.cluster.retention = retention.ok();
    report.cluster.leader_view = leader_view.ok().and_then(Result::ok);
    report
}

/// A learner rejects linearizable reads, which would count as failed requests, and it rejects a member list too.
fn needs_read(inspected: &Result<ClusterFacts, Status>, listed: &Result<MemberListResponse, Status>) -> bool {
    let own = inspected.as_ref().ok().and_then(|facts| facts.members.first());
    let failure = listed.as_ref().err();
    own.is_none_or(|own| own.read_test.is_none())
        && failure.is_none_or(|failure| ServerError::LoginRequired.matches(failure.message()))
}

async fn until<T>(
    deadline: Instant,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    let response = timeout_at(deadline, Box::pin(call)).await;
    Ok(response
        .map_err(|_| Status::deadline_exceeded(NO_RESPONSE))??
        .into_inner())
}

fn explain<'a>(cluster: &Cluster, status: &'a Status) -> &'a str {
    match status.code() {
        Code::Unimplemented => "that release has no such tests",
        _ if cluster.login().is_some_and(|login| login.is_pending()) => {
            "no login has succeeded; a password login needs a quorum, unlike a client certificate"
        }
        Code::PermissionDenied => "the tests require the role root",
        _ if ServerError::LoginRequired.matches(status.message()) => {
            "authentication is enabled; log in with --user root"
        }
        _ => without_origin(status.message()),
    }
}

/// Returns a member's client address, which is empty if it has never started.
fn advertised(cluster: &Cluster, member: &Member) -> String {
    let address = client_addresses(std::slice::from_ref(member), cluster.security()).pop();
    address.map(|address| address.authority).unwrap_or_default()
}

fn belongs_to(cluster: &Cluster, facts: &MemberFacts, member: &Member) -> bool {
    member_id(facts).map_or(facts.endpoint == advertised(cluster, member), |id| {
        id == member.id
    })
}

/// Removes the reports of all clusters but the one with the most responding members, and returns their facts.
fn extract_foreign(reports: &mut Vec<EndpointReport>) -> Vec<MemberFacts> {
    let sizes = reports.iter().filter_map(|report| {
        let id = cluster_id(&report.own)?;
        let same = reports.iter().filter(|other| cluster_id(&other.own) == Some(id));
        Some((
            BTreeSet::from_iter(same.map(|other| member_id(&other.own))).len(),
            report.listed.len(),
            id,
        ))
    });
    let largest = sizes.max().map(|(.., id)| id);
    let foreign = reports.extract_if(.., |report| {
        cluster_id(&report.own).is_some_and(|id| Some(id) != largest)
    });
    foreign.map(|report| report.own).collect()
}

/// Completes a member's facts with those that a peer has relayed, which hide no failure that this client has seen.
fn with_relayed(direct: MemberFacts, mut facts: MemberFacts) -> MemberFacts {
    if direct.inspection_error_cause() == FailureCause::Timeout {
        facts.inspection_error_cause = direct.inspection_error_cause;
        facts.inspection_error = direct.inspection_error;
    }
    let failed_read = direct.read_test.filter(|test| !test.error.is_empty());
    facts.read_test = failed_read.or(facts.read_test);
    (facts.endpoint, facts.status) = (direct.endpoint, direct.status);
    (facts.error, facts.error_cause) = (direct.error, direct.error_cause);
    facts
}

/// Returns one entry for each member, followed by the endpoints that belong to none.
fn merge(cluster: &Cluster, mut reports: Vec<EndpointReport>) -> ClusterFacts {
    let foreign = extract_foreign(&mut reports);
    // The most advanced member has the current membership.
    reports.sort_by_key(|report| {
        std::cmp::Reverse(
            report
                .own
                .status
                .as_ref()
                .map(|status| (status.leader != 0, status.raft_index)),
        )
    });
    let listed = reports
        .iter()
        .map(|report| &report.listed)
        .find(|listed| !listed.is_empty());
    let mut listed = listed.cloned().unwrap_or_default();
    listed.sort_by(|one, other| one.name.cmp(&other.name));
    let (mut direct, views): (Vec<_>, Vec<_>) = reports
        .into_iter()
        .map(|report| (report.own, report.cluster))
        .unzip();
    let mut members = Vec::new();
    for member in listed {
        let endpoint = advertised(cluster, &member);
        let at_advertised = direct.iter().find(|facts| facts.endpoint == endpoint);
        let advertised_error = at_advertised.map(|facts| facts.error.clone()).unwrap_or_default();
        let own = direct
            .extract_if(.., |facts| belongs_to(cluster, facts, &member))
            .max_by_key(|facts| (is_running(facts), facts.endpoint == endpoint));
        let mut own = own.unwrap_or_else(|| message!(MemberFacts { endpoint }));
        let mut relayed = views.iter().flat_map(|view| &view.members);
        if own.host.is_none()
            && let Some(relayed) = relayed.find(|facts| member_id(facts) == Some(member.id))
        {
            own = with_relayed(own, relayed.clone());
        }
        if own.error.is_empty() {
            own.advertised_error = advertised_error;
        }
        own.member = Some(member);
        members.push(own);
    }
    for mut stray in direct.into_iter().chain(foreign) {
        stray.member = None;
        if member_id(&stray).is_none_or(|id| members.iter().all(|known| member_id(known) != Some(id))) {
            members.push(stray);
        }
    }
    let mut leader_views = views.iter().filter_map(|view| view.leader_view.clone());
    message!(ClusterFacts {
        members,
        leader_view: leader_views.find(|view| !view.members.is_empty()),
        retention: shortest_reach(views.iter().filter_map(|view| view.retention.clone())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::global::GlobalOptions;
    use crate::login::{Login, LoginArguments};
    use almadia_proto::almadia_v1::TestResult;

    /// `--can-stop` counts no member with this cause as healthy, although the message is about the login.
    #[tokio::test(start_paused = true)]
    async fn inspection_that_times_out_during_the_login_keeps_its_cause() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap());
        let global = GlobalOptions::of(vec![url.clone()], Duration::from_secs(1), Default::default());
        let user = LoginArguments {
            user: Some("root:secret".to_owned()),
            ..LoginArguments::default()
        };
        let cluster = Cluster::new(&global)
            .unwrap()
            .with_login(Login::new(&user).unwrap());
        let channel = tonic::transport::Endpoint::from_shared(url)
            .unwrap()
            .connect_lazy();
        let connection = login::connection(None, &channel).await.unwrap();
        let own = ask_services(
            &cluster,
            &channel,
            connection,
            Scope::Tests,
            Instant::now() + cluster.timeout(),
        )
        .await
        .own;
        assert!(own.inspection_error.starts_with("no login has succeeded"));
        assert_eq!(own.inspection_error_cause(), FailureCause::Timeout);
    }

    #[test]
    fn relayed_facts_hide_no_direct_failure() {
        let tested = |error: &str| {
            Some(message!(TestResult {
                error: error.to_owned()
            }))
        };
        let relayed = message!(MemberFacts {
            read_test: tested("")
        });
        let mut direct = message!(MemberFacts {
            inspection_error: "the tests require the role root".to_owned()
        });
        assert_eq!(with_relayed(direct.clone(), relayed.clone()), relayed);
        direct.inspection_error = NO_RESPONSE.to_owned();
        direct.set_inspection_error_cause(FailureCause::Timeout);
        direct.read_test = tested(NO_RESPONSE);
        assert_eq!(with_relayed(direct.clone(), relayed), direct);
    }
}
