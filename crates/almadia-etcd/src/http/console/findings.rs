//! Serves `/console/findings`: what `almadia doctor` reports, as far as this member sees it.

use crate::backend::ApiBackend;
use crate::context::{Caller, ServiceContext};
use crate::error::ApiError;
use crate::proto::almadia_v1 as pb;
use crate::services::{admin, diagnosis, history::retention};
use almadia_diagnosis::Finding;
use almadia_proto::message;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

/// After this time, the rules do without the leader's view.
const LEADER_VIEW_MAX: Duration = Duration::from_secs(2);

pub(super) async fn json<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
) -> Result<String, Status> {
    let (facts, leader_view, retention) = tokio::join!(
        diagnosis::inspect(
            shared,
            caller.clone(),
            message!(pb::InspectRequest { peers: true })
        ),
        timeout(
            LEADER_VIEW_MAX,
            admin::cluster(shared, caller.clone(), pb::ClusterRequest {})
        ),
        retention::get(
            shared,
            caller,
            message!(pb::RetentionGetRequest { serializable: true })
        ),
    );
    let mut facts = facts?.answer.0;
    facts.leader_view = leader_view
        .ok()
        .and_then(Result::ok)
        .map(|response| response.answer.0);
    facts.retention = retention.ok().map(|response| response.answer.0);
    let findings = tokio::task::spawn_blocking(move || almadia_diagnosis::findings(&facts));
    let findings = findings.await.map_err(|_| ApiError::Stopped)?;
    Ok(json!({ "findings": Value::from_iter(findings.iter().map(Finding::to_json)) }).to_string())
}
