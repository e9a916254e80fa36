//! Sets and deletes quotas on the workload's key prefixes.
//!
//! Limits are close to the usage of the ten keys, so many writes are rejected and some quotas start out exceeded.

use super::SharedClientState;
use crate::rng::SeededRng;
use almadia_command::{Control, ControlKind, Priority, Quota};
use bytes::Bytes;
use std::time::Duration;
use tokio::time::sleep;

/// Prefixes that get quotas. The first contains the others.
const PREFIXES: [&str; 6] = ["k", "k", "k", "k1", "k2", "k3"];

/// Returns whether this seed uses quotas. Two in seven seeds do.
pub(super) fn is_in_run(seed: u64) -> bool {
    seed % 7 >= 5
}

/// Changes quotas until the run ends.
pub(super) async fn administer(common: SharedClientState, mut rng: SeededRng) {
    while !common.stops() {
        sleep(Duration::from_millis(rng.between(200, 4_000))).await;
        let machine = rng.below(common.machines as u64) as usize;
        common.beside(machine, Control::from(draw(&mut rng)).into()).await;
    }
}

fn draw(rng: &mut SeededRng) -> ControlKind {
    let prefix = Bytes::from(*rng.pick(&PREFIXES));
    if rng.per_mille(150) {
        return ControlKind::DeleteQuota(prefix);
    }
    let mut quota = Quota::default();
    quota.prefix = prefix;
    quota.keys = *rng.pick(&[None, Some(0), Some(4), Some(5), Some(6), Some(8)]);
    quota.bytes = *rng.pick(&[None, None, Some(6), Some(45), Some(3_000)]);
    let priority = *rng.pick(&[None, Some(Priority::Low), Some(Priority::High)]);
    quota.priority = priority.map(i32::from);
    quota.writes_per_second = rng.per_mille(150).then_some(3);
    ControlKind::SetQuota(quota)
}
