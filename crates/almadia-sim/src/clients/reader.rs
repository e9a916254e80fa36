//! Reads continuously from one machine.
//!
//! Serializable readers verify that a member's revision never decreases. Linearizable readers verify that a deposed
//! leader does not serve stale data.

use super::SharedClientState;
use crate::history::{RangeRequest, range_of};
use crate::rng::SeededRng;
use std::time::Duration;
use tokio::time::sleep;

/// Client ID of the first reader.
const FIRST: u64 = 200;

/// Maximum pause between reads.
const PAUSE_MS_MAX: u64 = 40;

/// Sends reads until the run ends.
pub(super) async fn read_on(common: SharedClientState, number: u64, mut rng: SeededRng) {
    let machine = number as usize % common.machines;
    while !common.stops() {
        let read = RangeRequest {
            serializable: !common.manner.readers_confirm,
            ..range_of(format!("k{}", rng.below(10)), "")
        };
        common.call(FIRST + number, machine, read).await;
        sleep(Duration::from_millis(rng.between(1, PAUSE_MS_MAX))).await;
    }
}
