//! Campaigns in an election and leads until Ctrl-C, or shows the leader: `almadia elect`.

use almadia_proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use almadia_proto::mvccpb::KeyValue;
use almadia_proto::v3electionpb::election_client::ElectionClient;
use almadia_proto::v3electionpb::{CampaignRequest, LeaderKey, LeaderRequest, LeaderResponse, ResignRequest};
use serde_json::{Map, Value};
use tonic::Streaming;

use super::cluster::{Cluster, RetryPolicy, Service, request};
use super::error::CommandError;
use super::etcdctl::PrintableResponse;
use super::follow::{NextStep, ResumableStream, follow};
use super::get;
use super::global::Output;
use super::interrupt::Interrupt;
use super::lease::lifetime;
use super::lease_keeper;
use super::output::{Report, StdoutState, insert_bytes, pair_json, pair_line, print_answer, print_on};

/// The arguments of `almadia elect`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
With VALUE, the command campaigns until it is elected, prints its key and value, and remains the leader until you
press Ctrl-C. With --listen, it prints the key and value of the current leader, and again at every change of leader.

Examples:
  almadia elect controller $(hostname)
  almadia elect controller --listen
  almadia elect controller --listen -o json | jq -r .value")]
pub struct ElectArguments {
    /// Name of the election.
    pub name: String,
    /// Value that observers see while this candidate is the leader.
    #[arg(required_unless_present = "listen", conflicts_with = "listen")]
    pub value: Option<String>,
    /// Observe the election without campaigning.
    #[arg(short, long)]
    pub listen: bool,
    /// TTL of the session lease. If this process crashes, its leadership expires within this time.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = lifetime)]
    pub ttl: i64,
}

/// Runs the command.
pub async fn run(
    arguments: &ElectArguments,
    output: Output,
    cluster: &Cluster,
) -> Result<Report, CommandError> {
    let Some(value) = &arguments.value else {
        let mut observed = ElectionObserver {
            name: arguments.name.clone(),
            output,
            last: None,
        };
        follow(&mut observed, cluster).await?;
        return Ok(Report::printed());
    };
    let mut interrupt = Interrupt::new()?;
    let granted = lease_keeper::grant(cluster, arguments.ttl, 0).await?;
    let message = CampaignRequest {
        name: arguments.name.clone().into(),
        lease: granted.id,
        value: value.clone().into(),
    };
    let mut leading = None;
    let outcome = tokio::select! {
        lost = lease_keeper::keep(cluster, granted.id, Some(granted.ttl), |_| Ok(())) => {
            Err(CommandError::failed(format!(
                "lost leadership of the election: {lost}; another candidate may now be the leader"
            )))
        }
        outcome = lead(message, output, cluster, &mut leading) => outcome,
        _ = interrupt.wait() => Ok(()),
    };
    let resigned = resign(cluster, granted.id, leading).await;
    outcome.and(resigned).map(|()| Report::printed())
}

/// Campaigns, then holds leadership indefinitely. `leading` is set as soon as the election is won.
async fn lead(
    message: CampaignRequest,
    output: Output,
    cluster: &Cluster,
    leading: &mut Option<LeaderKey>,
) -> Result<(), CommandError> {
    let answer = cluster
        .wait(|channel| {
            let message = request(message.clone());
            async move { ElectionClient::new(channel).campaign(message).await }
        })
        .await?
        .into_inner();
    let key = answer.leader.unwrap_or_default();
    let pair = KeyValue {
        key: key.key.clone(),
        value: message.value,
        ..KeyValue::default()
    };
    *leading = Some(key);
    if let Output::Etcdctl(form) = output {
        print_answer(form, &PrintableResponse::Get(key_itself(&pair, cluster).await?))?;
    } else {
        print_on(
            output,
            &pair_line(&pair, true),
            &json(&pair, answer.header.as_ref()),
        )?;
    }
    std::future::pending().await
}

/// Fetches the lock or leader key from the store, because etcdctl prints it.
pub async fn key_itself(pair: &KeyValue, cluster: &Cluster) -> Result<RangeResponse, CommandError> {
    let message = RangeRequest {
        key: pair.key.clone(),
        ..RangeRequest::default()
    };
    get::range(&message, cluster).await
}

/// Resigns. Revoking the lease removes any leftovers, such as a queued candidacy.
async fn resign(cluster: &Cluster, lease: i64, leading: Option<LeaderKey>) -> Result<(), CommandError> {
    if let Some(leader) = leading {
        let message = ResignRequest { leader: Some(leader) };
        let resigned = cluster.ask(RetryPolicy::Freely, message, ElectionClient::resign);
        // Revoking the lease has the same effect, so only that must succeed.
        let _ = resigned.await;
    }
    match lease_keeper::revoke(cluster, lease).await {
        Err(error) if !error.is_refused(tonic::Code::NotFound) => Err(CommandError::failed(format!(
            "failed to resign from the election: {error}; leadership ends when lease {lease:x} expires"
        ))),
        _ => Ok(()),
    }
}

/// Observes an election and prints each new leader.
struct ElectionObserver {
    name: String,
    output: Output,
    /// Key and revision of the last printed leader, used to skip the duplicate when the stream resumes after failover.
    last: Option<(bytes::Bytes, i64)>,
}

impl ResumableStream for ElectionObserver {
    type Message = LeaderResponse;

    async fn open(&mut self, cluster: &Cluster) -> Result<Streaming<LeaderResponse>, CommandError> {
        let message = LeaderRequest {
            name: self.name.clone().into(),
        };
        // The member responds once there is a leader, which may never happen.
        let call = |channel| {
            let message = request(message.clone());
            async move { ElectionClient::on(channel).observe(message).await }
        };
        Ok(cluster.wait(call).await?.into_inner())
    }

    fn take(&mut self, message: LeaderResponse, _: &Cluster) -> Result<NextStep, CommandError> {
        let Some(pair) = message.kv else {
            return Ok(NextStep::GoOn);
        };
        let place = Some((pair.key.clone(), pair.mod_revision));
        if self.last == place {
            return Ok(NextStep::GoOn);
        }
        self.last = place;
        let json = json(&pair, message.header.as_ref());
        let line = pair_line(&pair, true);
        let reader = match self.output {
            Output::Etcdctl(form) => {
                let answer = RangeResponse {
                    header: message.header,
                    kvs: vec![pair],
                    ..RangeResponse::default()
                };
                print_answer(form, &PrintableResponse::Get(answer))
            }
            output => print_on(output, &line, &json),
        };
        match reader? {
            StdoutState::There => Ok(NextStep::GoOn),
            StdoutState::Gone => Ok(NextStep::End),
        }
    }
}

fn json(pair: &KeyValue, header: Option<&ResponseHeader>) -> Value {
    let mut object = match pair_json(pair, true) {
        Value::Object(object) if pair.mod_revision != 0 => object,
        _ => {
            let mut object = Map::new();
            insert_bytes(&mut object, "key", &pair.key);
            insert_bytes(&mut object, "value", &pair.value);
            object
        }
    };
    object.insert(
        "revision".into(),
        header.map_or(0, |header| header.revision).into(),
    );
    Value::Object(object)
}
