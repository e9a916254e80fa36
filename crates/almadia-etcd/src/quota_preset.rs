//! Applies a quota preset to a cluster without quotas.

use crate::messages::translate;
use crate::proto::almadia_v1::Quota;
use almadia_command::{Actor, ClusterVersion, Control, ControlKind, Entry, QuotaList};
use almadia_member::internal::propose;
use almadia_member::{ClientId, Member};
use almadia_proto::message;
pub use almadia_proto::quota_preset::{KUBERNETES_PREFIX, kubernetes, named};
use std::time::Duration;

/// Interval between checks whether this member can apply the initial quotas.
const PAUSE: Duration = Duration::from_millis(200);

/// Proposes `quotas` in one log entry if this member is the leader. Returns once any quota has been set.
pub async fn apply_initial(member: Member, quotas: Vec<Quota>) {
    let list = message!(QuotaList {
        quotas: quotas.iter().map(translate::quota).collect()
    });
    let mut entry = Entry::from(Control::from(ControlKind::InitialQuotas(list)));
    entry.command.actor = Some(Actor::internal());
    while !member.view().quotas().is_configured() {
        if member.view().cluster_version() >= ClusterVersion::HISTORY && member.status().is_leader {
            let applied = propose(&member, entry.clone(), ClientId::default(), None).await;
            if applied.is_ok_and(|applied| applied.outcome.result.is_ok()) {
                tracing::info!(quotas = quotas.len(), "applied the initial quota preset");
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}
