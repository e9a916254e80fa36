//! Finds out whether a member has a witness, and for which peer it waits.
//!
//! Its gRPC errors must be etcd's, and a login needs a leader, so only its readiness check has the reason.

use std::time::Duration;

use almadia_proto::almadia_v1::MemberHealthRequest;
use almadia_proto::almadia_v1::member_health_client::MemberHealthClient;
use futures_util::future::join_all;

use crate::broadcast::EndpointResponse;
use crate::cluster::{Cluster, RetryPolicy};
use crate::global::Address;
use crate::request_failure::RequestFailure;
use crate::startup_probe;

/// The longest delay of an error. After it, the error lacks the explanation.
const PROBE_MAX: Duration = Duration::from_millis(300);

/// Maximum response size to read. The reason is a single line.
const RESPONSE_BYTES_MAX: u64 = 4096;

/// Returns whether the member that responded last has `--witness`, or false if it does not tell promptly.
pub(crate) async fn is_configured(cluster: &Cluster) -> bool {
    let get = |connection| async move {
        MemberHealthClient::new(connection)
            .get(MemberHealthRequest::default())
            .await
    };
    let health = tokio::time::timeout(PROBE_MAX, Box::pin(cluster.call(RetryPolicy::Freely, get))).await;
    matches!(health, Ok(Ok(health)) if !health.get_ref().witness_state.is_empty())
}

/// Appends the awaited peer, if any, to a member's error.
pub(crate) async fn explain(address: &Address, failure: &mut RequestFailure) {
    let probe = Box::pin(startup_probe::get(address, "/readyz/witness", RESPONSE_BYTES_MAX));
    if let Ok(Some(response)) = tokio::time::timeout(PROBE_MAX, probe).await
        && let Some(reason) = response
            .lines()
            .find_map(|line| line.strip_prefix("[-]witness failed: "))
    {
        failure.awaits_peer = true;
        failure.message = format!("{failure} ({})", crate::output::without_controls(reason));
    }
}

/// Applies [`explain`] to every error if no member has responded.
pub(crate) async fn explain_all<T>(asked: &mut [EndpointResponse<T>]) {
    if asked.iter().all(|one| one.answer.is_err()) {
        join_all(
            asked
                .iter_mut()
                .filter_map(|one| Some(explain(&one.address, one.answer.as_mut().err()?))),
        )
        .await;
    }
}
