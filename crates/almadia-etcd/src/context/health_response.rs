//! Builds the health report that the MemberHealth and Diagnosis services return.

use super::GuardedBackend;
use crate::backend::{ApiBackend, Health};
use crate::proto::almadia_v1 as pb;
use almadia_member::access::Permit;
use std::time::Duration;

impl<B: ApiBackend> GuardedBackend<B> {
    pub(crate) fn health_response(&self, _: &Permit) -> pb::MemberHealthResponse {
        self.unguarded_health_response()
    }

    pub(super) fn unguarded_health_response(&self) -> pb::MemberHealthResponse {
        let mut response = response(self.health());
        response.member_id = self.identity().member.get();
        response.is_migrating = self.unchecked.view().is_importing();
        response.leadership_age_ms = self.unchecked.leadership_age().map(millis);
        if let Some(status) = self.cluster_version_status() {
            response.cluster_version = status.version.0;
            response.max_cluster_version = status.version_max.0;
            response.cluster_version_hold = status.hold.unwrap_or_default();
        }
        if let Some(state) = self.witness_state() {
            response.witness_state = state.name().to_owned();
            response.witness_description = state.to_string();
        }
        response
    }
}

fn response(health: Health) -> pb::MemberHealthResponse {
    let texts = health
        .problem
        .map(|problem| (problem.name().to_owned(), problem.to_string()));
    // The message is non-exhaustive, so it has no struct expression outside its crate.
    let mut response = pb::MemberHealthResponse::default();
    (response.problem, response.description) = texts.unwrap_or_default();
    response.fails_readiness = !health.is_ready();
    response.unsynced_age_ms = millis(health.unsynced_age);
    response.sync_latency_ms = millis(health.sync_latency);
    response.low_on_space = health.low_on_space;
    response.low_on_memory = health.low_on_memory;
    response.leader_priority = health.leader_priority;
    response
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
