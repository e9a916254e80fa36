//! Waits until a read index is applied.

use almadia_command::LogIndex;
use almadia_consensus::LeaderState;
use std::time::Duration;
use tokio::sync::watch;

/// Interval between requests for a lower index. The leader has one if its followers fail to sync an announced entry.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(250);

/// The result of waiting until a read index is applied.
#[derive(PartialEq, Eq)]
pub(crate) enum ApplyWaitResult {
    Applied,
    /// The entry at the read index may have been lost with the previous leader.
    LeaderChanged,
    /// The member is stopping.
    Stopped,
}

/// Waits for `index`, or for a lower one from `ask_again`. Any index that was requested after a read began is valid for it.
pub(crate) async fn wait_until_applied<F: Future<Output = Option<LogIndex>>>(
    mut index: LogIndex,
    applied: &watch::Receiver<LogIndex>,
    standing: &mut watch::Receiver<LeaderState>,
    ask_again: impl Fn() -> F,
) -> ApplyWaitResult {
    while *applied.borrow() < index {
        let mut applied = applied.clone();
        let another = async {
            tokio::time::sleep(ASK_AGAIN_AFTER).await;
            Box::pin(ask_again()).await
        };
        let another = tokio::select! {
            biased;
            is_running = async { applied.wait_for(|applied| *applied >= index).await.is_ok() } => match is_running {
                true => break,
                false => return ApplyWaitResult::Stopped,
            },
            changed = standing.changed() => {
                return changed.map_or(ApplyWaitResult::Stopped, |()| ApplyWaitResult::LeaderChanged);
            }
            another = another => another,
        };
        index = index.min(another.unwrap_or(index));
    }
    ApplyWaitResult::Applied
}
