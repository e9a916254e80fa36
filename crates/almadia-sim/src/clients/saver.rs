//! Downloads backups in chunks from members that may crash during the transfer.
//!
//! The backups are restored and verified at the end of the run.

use super::SharedClientState;
use crate::rng::SeededRng;
use almadia_member::Member;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Maximum number of backups per run.
const BACKUPS_MAX: usize = 4;

/// Size of one read.
const PIECE_BYTES: usize = 4096;

/// Timeout for one backup.
const PATIENCE: Duration = Duration::from_secs(10);

/// Takes backups until the run ends.
pub(super) async fn save_on(common: SharedClientState, mut rng: SeededRng) {
    for _ in 0..BACKUPS_MAX {
        sleep(Duration::from_millis(rng.between(2_000, 9_000))).await;
        if common.stops() {
            return;
        }
        let machine = rng.below(common.machines as u64) as usize;
        let Some(entry) = common.directory.find(machine) else {
            continue;
        };
        let asked = entry.process.spawn(whole(entry.member));
        let saved = timeout(PATIENCE, asked).await;
        sleep(common.net.client_delay()).await;
        if let Ok(Ok(Ok(bytes))) = saved {
            common.trace.note(&[machine as u64, bytes.len() as u64]);
            common.recorder.backup(bytes);
        }
    }
}

async fn whole(member: Member) -> Result<Vec<u8>, String> {
    member.recovered().await.map_err(|error| error.to_string())?;
    let backup = member.backup().await?;
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < backup.bytes() {
        let piece = backup.read(bytes.len() as u64, PIECE_BYTES).await?;
        if piece.is_empty() {
            return Err("it ends too early".to_owned());
        }
        bytes.extend_from_slice(&piece);
        // Yield between chunks, so that other tasks run and the member can crash.
        sleep(Duration::from_millis(1)).await;
    }
    Ok(bytes)
}
