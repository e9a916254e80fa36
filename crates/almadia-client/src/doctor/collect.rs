//! Collects the facts of all members within one and a half times `--timeout`.
//!
//! Each member is asked directly. One also asks its peers, which covers members that only the cluster can reach. What a
//! member cannot or may not report is read from its older services and from `/metrics`, which needs no login.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use almadia_diagnosis::internal::{READ_TEST_MAX, cluster_id};
use almadia_diagnosis::{is_running, member_id};
use almadia_proto::almadia_v1::admin_client::AdminClient;
use almadia_proto::almadia_v1::diagnosis_client::DiagnosisClient;
use almadia_proto::almadia_v1::member_health_client::MemberHealthClient;
use almadia_proto::almadia_v1::retention_client::RetentionClient;
use almadia_proto::almadia_v1::usage_client::UsageClient;
use almadia_proto::almadia_v1::{
    ClusterFacts, ClusterRequest, InspectRequest, MemberFacts, MemberHealthRequest, RetentionGetRequest,
    SlowRequest, TopRequest,
};
use almadia_proto::etcdserverpb::cluster_client::ClusterClient;
use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_proto::etcdserverpb::{Member, MemberListRequest, StatusRequest};
use almadia_proto::internal::ServerError;
use almadia_proto::message;
use futures_util::future::{join_all, select_ok};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Code, Response, Status};

use super::observe;
use crate::cluster::Cluster;
use crate::dial::when_serving;
use crate::error::CommandError;
use crate::error_class::without_origin;
use crate::global::Address;
use crate::login::{self, Connection};
use crate::members::client_addresses;
use crate::request_failure::{NO_RESPONSE, RequestFailure};
use crate::{broadcast, startup_probe};

/// A longer response is discarded. It may have the metrics of all members.
pub(super) const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// A member that is cut off would wait for the leader's view until the timeout.
const LEADER_VIEW_MAX: Duration = Duration::from_secs(2);

/// What one endpoint has reported: its own facts, and what it knows about the cluster.
#[derive(Default)]
struct EndpointReport {
    own: MemberFacts,
    cluster: ClusterFacts,
    listed: Vec<Member>,
}

pub(super) async fn facts(cluster: &Cluster) -> Result<ClusterFacts, CommandError> {
    let (relay, listed) = discover(cluster).await?.unzip();
    let mut addresses = cluster.addresses().to_vec();
    for address in client_addresses(&listed.unwrap_or_default(), cluster.security()) {
        if addresses.iter().all(|known| known.authority != address.authority) {
            addresses.push(address);
        }
    }
    let reports = addresses
        .iter()
        .map(|address| examine(cluster, address, relay.as_ref() == Some(&address.authority)));
    let mut facts = merge(cluster, join_all(reports).await);
    facts.time_ms = SystemTime::UNIX_EPOCH
        .elapsed()
        .map_or(0, |time| time.as_millis() as u64);
    Ok(facts)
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

async fn examine(cluster: &Cluster, address: &Address, relays: bool) -> EndpointReport {
    let deadline = Instant::now() + cluster.timeout();
    let ask = async {
        let channel = tokio::select! {
            channel = when_serving(address, cluster.timeout()) => channel?,
            Some(reason) = startup_probe::why(address) => return Err(reason),
        };
        // Another login would wait for a quorum again.
        let login = cluster.login().filter(|login| !login.is_pending());
        let connection = login::connection(login.as_deref(), &channel).await;
        let connection = connection.map_err(|status| RequestFailure::from(&status))?;
        Ok(ask_services(cluster, connection, relays, deadline).await)
    };
    let (report, scrape) = tokio::join!(ask, observe::scrape(address, deadline));
    let mut report = report.unwrap_or_else(|failure| EndpointReport {
        own: message!(MemberFacts {
            error: failure.message,
            error_cause: failure.cause.into()
        }),
        ..EndpointReport::default()
    });
    report.own.endpoint.clone_from(&address.authority);
    if report.own.symptom_window_ms == 0 {
        observe::complete(&mut report.own, address, scrape, deadline).await;
    }
    if !is_running(&report.own) && report.own.error.is_empty() {
        report.own.error = std::mem::take(&mut report.own.inspection_error);
        report.own.error_cause = std::mem::take(&mut report.own.inspection_error_cause);
    }
    report
}

async fn ask_services(
    cluster: &Cluster,
    connection: Connection,
    peers: bool,
    deadline: Instant,
) -> EndpointReport {
    macro_rules! call {
        ($client:ident.$method:ident($request:expr)) => {
            until(deadline, async {
                let mut client =
                    $client::new(connection.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
                client.$method($request).await
            })
        };
    }
    let (inspected, status, health, activity, slow, retention, leader_view, listed) = tokio::join!(
        call!(DiagnosisClient.inspect(message!(InspectRequest { peers }))),
        call!(MaintenanceClient.status(StatusRequest {})),
        call!(MemberHealthClient.get(MemberHealthRequest::default())),
        call!(UsageClient.top(message!(TopRequest { limit: 10 }))),
        call!(AdminClient.slow(SlowRequest {})),
        call!(RetentionClient.get(message!(RetentionGetRequest { serializable: true }))),
        timeout(LEADER_VIEW_MAX, call!(AdminClient.cluster(ClusterRequest {}))),
        until(deadline, list(connection.clone())),
    );
    let mut report = EndpointReport {
        listed: listed.unwrap_or_default(),
        ..EndpointReport::default()
    };
    match inspected {
        Ok(facts) => {
            (report.own, report.cluster) = (facts.members.first().cloned().unwrap_or_default(), facts)
        }
        Err(status) => {
            (report.own.health, report.own.activity) = (health.ok(), activity.ok());
            report.own.inspection_error = explain(cluster, &status).to_owned();
            report.own.inspection_error_cause = RequestFailure::from(&status).cause.into();
        }
    }
    (report.own.status, report.own.slow_requests) = (status.ok(), slow.ok());
    // A read that is cut short would prove nothing.
    let has_time = deadline - Instant::now() >= READ_TEST_MAX.min(cluster.timeout() / 2);
    // A learner rejects linearizable reads, and a member list too.
    if report.own.read_test.is_none() && !report.listed.is_empty() && has_time {
        report.own.read_test = observe::test_read(connection, deadline).await;
    }
    report.cluster.retention = retention.ok();
    report.cluster.leader_view = leader_view.ok().and_then(Result::ok);
    report
}

pub(super) async fn until<T>(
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
        let address = client_addresses(std::slice::from_ref(&member), cluster.security()).pop();
        let endpoint = address.map(|address| address.authority).unwrap_or_default();
        let is_own = |facts: &mut MemberFacts| {
            member_id(facts).map_or(facts.endpoint == endpoint, |id| id == member.id)
        };
        let own = direct
            .extract_if(.., is_own)
            .max_by_key(|facts| (is_running(facts), facts.endpoint == endpoint));
        let mut own = own.unwrap_or_else(|| message!(MemberFacts { endpoint }));
        let mut relayed = views.iter().flat_map(|view| &view.members);
        if own.host.is_none()
            && let Some(relayed) = relayed.find(|facts| member_id(facts) == Some(member.id))
        {
            let direct = std::mem::replace(&mut own, relayed.clone());
            (own.endpoint, own.error, own.status) = (direct.endpoint, direct.error, direct.status);
            own.error_cause = direct.error_cause;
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
        retention: crate::retention::shortest_reach(views.iter().filter_map(|view| view.retention.clone())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::global::GlobalOptions;
    use crate::login::{Login, LoginArguments};
    use almadia_proto::almadia_v1::FailureCause;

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
        let own = ask_services(&cluster, connection, false, Instant::now() + cluster.timeout())
            .await
            .own;
        assert!(own.inspection_error.starts_with("no login has succeeded"));
        assert_eq!(own.inspection_error_cause(), FailureCause::Timeout);
    }
}
