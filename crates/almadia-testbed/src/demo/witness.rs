//! Runs `almadia demo --witness`: a takeover, a stale member that waits, and the recovery.

use super::show::DemoRun;
use crate::local::{LocalCluster, Plan};
use crate::remote::retry;
use almadia_client::cluster::request;
use almadia_proto::almadia_v1::MemberHealthRequest;
use almadia_proto::almadia_v1::member_health_client::MemberHealthClient;
use almadia_proto::etcdserverpb::PutRequest;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use std::io;
use std::time::Duration;

/// Timeout for reaching a state. It exceeds the longest delay of a promotion.
const STATE_LIMIT: Duration = Duration::from_secs(90);

/// Starts a one-member cluster, and changes `plan` to a pair that has it as its witness.
pub(super) fn start(plan: &mut Plan) -> io::Result<LocalCluster> {
    let directory = plan.directory.join("witness");
    std::fs::create_dir(&directory)?;
    let mut witness = LocalCluster::new(Plan {
        directory,
        members: 1,
        ..plan.clone()
    })?;
    witness.start_all()?;
    plan.members = 2;
    plan.arguments.push(format!("--witness={}", url(&witness)));
    Ok(witness)
}

pub(super) fn url(witness: &LocalCluster) -> String {
    format!(
        "{}/demo",
        witness.members()[0].client_url.replace("http:", "etcd:")
    )
}

impl DemoRun {
    pub(super) async fn show_protection(&mut self) -> Result<(), String> {
        self.screen.step("Checking that either member could take over");
        self.show_state(0, "protected").await?;
        self.show_state(1, "protected").await
    }

    /// Shows that the member that has missed writes does not serve without its peer. Leaves the peer stopped.
    pub(super) async fn restart_alone(&mut self, stale: usize, survivor: usize) -> Result<(), String> {
        self.show_state(survivor, "degraded").await?;
        self.screen.step(format!(
            "Killing almadia-{survivor} too, and restarting almadia-{stale}, which has missed writes"
        ));
        self.cluster.kill(&[survivor]);
        self.cluster
            .start(stale)
            .map_err(|error| format!("cannot start almadia-{stale}: {error}"))?;
        self.show_state(stale, "waiting").await?;
        let put = PutRequest {
            key: "demo/stale".into(),
            ..PutRequest::default()
        };
        let mut client = KvClient::new(self.members.client(stale).await?.connection());
        let rejection = client
            .put(request(put))
            .await
            .err()
            .ok_or("the stale member accepted a write")?;
        self.screen.good(format!(
            "almadia-{stale} rejects a write: {}",
            rejection.message()
        ));
        Ok(())
    }

    async fn show_state(&mut self, ordinal: usize, state: &str) -> Result<(), String> {
        self.screen.progress(format!("waiting for the state '{state}'…"));
        let description = self.wait_for_state(ordinal, state).await?;
        self.screen
            .good(format!("almadia-{ordinal} reports: {description}"));
        Ok(())
    }

    /// Returns the member's description of the state.
    pub(super) async fn wait_for_state(&self, ordinal: usize, state: &str) -> Result<String, String> {
        let ask = || async {
            let mut client = MemberHealthClient::new(self.members.client(ordinal).await?.connection());
            let health = client.get(MemberHealthRequest::default()).await;
            match health.map_err(|status| status.message().to_owned())?.into_inner() {
                health if health.witness_state == state => Ok(health.witness_description),
                health => Err(health.witness_description),
            }
        };
        retry(STATE_LIMIT, ask)
            .await
            .map_err(|last| format!("almadia-{ordinal} is not {state} after {STATE_LIMIT:?}: {last}"))
    }
}
