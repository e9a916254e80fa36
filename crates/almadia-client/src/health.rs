//! Checks whether each member can serve requests: `almadia health`.
//!
//! Like etcdctl, the command sends each member a linearizable read, which requires a quorum. It writes nothing.

use std::time::Duration;

use almadia_diagnosis::internal::READ_TEST_KEY;
use almadia_proto::almadia_v1::ClusterFacts;
use almadia_proto::almadia_v1::FailureCause;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::{AlarmMember, RangeRequest, RangeResponse};
use almadia_proto::internal::ServerError;
use serde_json::{Value, json};
use tonic::{Response, Status};

use super::broadcast::{self, EndpointResponse};
use super::cluster::{Cluster, patient_request};
use super::collector::{self, Scope};
use super::defrag::took;
use super::dialect::is_called_etcdctl;
use super::error::{CommandError, EXIT_FAILED, EXIT_OK};
use super::etcdctl::{EtcdctlFormat, Health, Kind, PrintableResponse};
use super::fan_out::{self, FanOutArguments};
use super::global::Output;
use super::login::Connection;
use super::output::{Report, table};
use super::request_failure::RequestFailure;
use super::{alarm, diagnosis, members};

pub use crate::released::health::run;

/// Timeout of each step of gathering facts for warnings. Facts that are late are left out, so that probes do not wait.
const FACTS_MAX: Duration = Duration::from_millis(500);

/// The arguments of `almadia health`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Sends a linearizable read to each endpoint, which succeeds only with a quorum, and checks for alarms. The command
does not write; use 'almadia check' to test writes. Exits with code 1 if an endpoint is unhealthy or an alarm is
active, and with code 3 if no endpoint responds. The warnings of 'almadia status', such as a slow disk, are
printed too, and do not change the exit code.

Examples:
  almadia health                              only --endpoints; suitable for a probe
  almadia health --cluster")]
pub struct HealthArguments {
    /// The members.
    #[command(flatten)]
    pub each: FanOutArguments,
}

/// Runs the command with an output format. etcdctl's simple format prints unhealthy endpoints to standard error.
pub async fn run_as(
    arguments: &HealthArguments,
    output: Output,
    cluster: &Cluster,
) -> Result<Report, CommandError> {
    let addresses = fan_out::addresses(&arguments.each, cluster).await?;
    let mut asked = broadcast::ask_as(cluster, addresses, read_key).await;
    crate::witness_probe::explain_all(&mut asked).await;
    let cause = broadcast::main_failure(&asked).map(|failure| failure.cause);
    broadcast::somebody_unless_etcdctl(&asked).map_err(|error| match error {
        // The read waits for a quorum, so the endpoint may well be right.
        CommandError::Unreachable { endpoints, reason } if cause == Some(FailureCause::Timeout) => {
            CommandError::NotServed { endpoints, reason }
        }
        other => other,
    })?;
    let alarms = alarms(&mut asked, cluster).await?;
    let mut report = render(&asked, &alarms);
    if !matches!(output, Output::Etcdctl(_)) {
        diagnosis::add(&mut report, &facts(&asked, cluster).await);
    }
    let mut healths = healths(&asked, &alarms);
    if matches!(
        output,
        Output::Etcdctl(EtcdctlFormat {
            kind: Kind::Simple,
            ..
        })
    ) {
        let unhealthy = healths.extract_if(.., |health| !health.error.is_empty());
        report.complaints.extend(unhealthy.map(|health| health.line()));
    }
    if report.exit_code != EXIT_OK {
        report.complaints.push("Error: unhealthy cluster".to_owned());
    }
    Ok(report.answering(PrintableResponse::Healths(healths)))
}

/// Gathers the facts for warnings. The probe of one member asks nothing about the others.
async fn facts(asked: &[EndpointResponse<RangeResponse>], cluster: &Cluster) -> ClusterFacts {
    let (serving, mut listed, mut leader_view) = (broadcast::responders(asked), Vec::new(), None);
    if asked.len() > 1 && !serving.is_empty() {
        let serving = cluster.at(serving).with_attempt_max(FACTS_MAX, FACTS_MAX);
        let (list, view) = tokio::join!(members::list(&serving, false), collector::leader_view(&serving));
        (listed, leader_view) = (list.unwrap_or_default(), view);
    }
    let mut facts = collector::complete(cluster, asked, &listed, Scope::Health, FACTS_MAX).await;
    facts.leader_view = leader_view;
    facts
}

async fn read_key(connection: Connection) -> Result<Response<RangeResponse>, Status> {
    let message = RangeRequest {
        key: READ_TEST_KEY.into(),
        ..RangeRequest::default()
    };
    match KvClient::new(connection).range(patient_request(message)).await {
        // The error "permission denied" also proves that a majority responded.
        Err(status) if !ServerError::PermissionDenied.matches(status.message()) => Err(status),
        _ => Ok(Response::new(RangeResponse::default())),
    }
}

/// Fetches the alarms from a healthy member. When invoked as `etcdctl`, a failure marks all members as unhealthy.
async fn alarms(
    asked: &mut [EndpointResponse<RangeResponse>],
    cluster: &Cluster,
) -> Result<Vec<AlarmMember>, CommandError> {
    let is_probe = asked.len() == 1;
    let mut serving: Vec<_> = asked.iter_mut().filter(|asked| asked.answer.is_ok()).collect();
    if serving.is_empty() {
        return Ok(Vec::new());
    }
    let addresses = serving.iter().map(|asked| asked.address.clone()).collect();
    // The probe of one member must not fail because of a peer's disk.
    let cluster = cluster.at(addresses);
    let alarms = match is_probe {
        true => alarm::of_responder(&cluster).await,
        false => alarm::raised(&cluster).await,
    };
    match alarms {
        Err(_) if is_called_etcdctl() => {
            for asked in &mut serving {
                asked.answer = Err(RequestFailure::other("Unable to fetch the alarm list"));
            }
            Ok(Vec::new())
        }
        alarms => alarms,
    }
}

/// Returns each endpoint's health. As in etcdctl, any active alarm makes all members unhealthy.
fn healths(asked: &[EndpointResponse<RangeResponse>], alarms: &[AlarmMember]) -> Vec<Health> {
    let raised: String = alarms
        .iter()
        .map(|alarm| format!("{} ", alarm::name(alarm.alarm)))
        .collect();
    let health = |asked: &EndpointResponse<RangeResponse>| Health {
        endpoint: asked.address.given.clone(),
        took: asked.took,
        error: match &asked.answer {
            Err(reason) => reason.to_string(),
            Ok(_) if alarms.is_empty() => String::new(),
            Ok(_) => format!("Active Alarm(s): {raised}"),
        },
    };
    asked.iter().map(health).collect()
}

fn render(asked: &[EndpointResponse<RangeResponse>], alarms: &[AlarmMember]) -> Report {
    let row = |asked: &EndpointResponse<RangeResponse>| {
        vec![
            asked.address.authority.clone(),
            if asked.answer.is_ok() { "yes" } else { "no" }.to_owned(),
            took(asked.took),
            asked.error().unwrap_or_default().to_owned(),
        ]
    };
    let json = |asked: &EndpointResponse<RangeResponse>| {
        json!({
            "endpoint": asked.address.authority,
            "healthy": asked.answer.is_ok(),
            "took_ms": asked.took.as_secs_f64() * 1000.0,
            "error": asked.error(),
        })
    };
    let rows: Vec<Vec<String>> = asked.iter().map(row).collect();
    let mut text = table(&["ENDPOINT", "HEALTHY", "TOOK", "ERROR"], &rows);
    for alarm in alarms {
        text.push_str(&format!(
            "alarm {} is active on member {:x}; see 'almadia alarm list'\n",
            alarm::name(alarm.alarm),
            alarm.member_id
        ));
    }
    let members: Vec<Value> = asked.iter().map(json).collect();
    let alarm_names: Vec<&str> = alarms.iter().map(|alarm| alarm::name(alarm.alarm)).collect();
    let is_healthy = alarms.is_empty() && asked.iter().all(|asked| asked.answer.is_ok());
    let mut report = Report::new(
        text,
        json!({ "healthy": is_healthy, "members": members, "alarms": alarm_names }),
    );
    if !is_healthy {
        report.exit_code = EXIT_FAILED;
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::global::address;

    #[test]
    fn formats_health_report() {
        let asked = |answer| EndpointResponse {
            address: address("h:1", &crate::tls::Security::default()).expect("valid"),
            answer,
            took: Duration::from_millis(2),
        };
        let well = render(&[asked(Ok(RangeResponse::default()))], &[]);
        assert_eq!(
            (String::from_utf8_lossy(&well.text).as_ref(), well.exit_code),
            ("ENDPOINT  HEALTHY  TOOK    ERROR\nh:1       yes      2.0 ms\n", 0)
        );
        let ill = render(
            &[
                asked(Ok(RangeResponse::default())),
                asked(Err(RequestFailure::other("no leader"))),
            ],
            &[],
        );
        assert_eq!(
            (ill.exit_code, &ill.json["healthy"]),
            (EXIT_FAILED, &json!(false))
        );
        let alarm = AlarmMember {
            member_id: 0xab,
            alarm: 1,
        };
        let full = render(&[asked(Ok(RangeResponse::default()))], &[alarm]);
        assert_eq!(
            (full.exit_code, &full.json["alarms"][0]),
            (EXIT_FAILED, &json!("NOSPACE"))
        );
    }
}
