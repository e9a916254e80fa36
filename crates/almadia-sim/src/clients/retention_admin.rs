//! Retains the history of the workload's keys, and sometimes changes the policy or erases it.

use super::SharedClientState;
use crate::rng::SeededRng;
use almadia_command::{Control, ControlKind, RetentionChange, RetentionPolicy};
use std::time::Duration;
use tokio::time::sleep;

/// Changes the policy until the run ends.
pub(super) async fn administer(common: SharedClientState, mut rng: SeededRng) {
    let mut policy = RetentionPolicy::initial();
    policy.prefixes = vec!["k".into()];
    while !common.stops() {
        sleep(Duration::from_millis(rng.between(200, 4_000))).await;
        policy.duration_ms = if rng.per_mille(50) { 10_000 } else { 3_600_000 };
        if rng.per_mille(20) {
            policy.excluded = vec![format!("k{}", rng.below(4)).into()];
        }
        let mut change = RetentionChange::default();
        (change.policy, change.erase) = (Some(policy.clone()), rng.per_mille(20));
        let machine = rng.below(common.machines as u64) as usize;
        common
            .beside(machine, Control::from(ControlKind::Retention(change)).into())
            .await;
    }
}
