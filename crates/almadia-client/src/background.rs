//! Reads a stream on its own thread, regardless of what blocks the command.

use tokio::sync::oneshot;

use crate::cluster::Cluster;
use crate::error::CommandError;
use crate::foreground::Foreground;

/// A running task. Dropping it cancels the task and closes its connections.
pub(crate) struct BackgroundTask {
    _cancel: oneshot::Sender<()>,
}

impl BackgroundTask {
    /// Starts `work` with its own client of the cluster.
    pub(crate) async fn spawn(
        cluster: &Cluster,
        work: impl AsyncFnOnce(Cluster) + Send + 'static,
    ) -> Result<Self, CommandError> {
        let cluster = cluster.again_at_last_member();
        let ((cancel, cancelled), (failure, failed)) = (oneshot::channel(), oneshot::channel());
        let run = move || match Foreground::new() {
            Err(error) => drop(failure.send(error)),
            Ok(runtime) => runtime.block_on(async {
                drop(failure);
                tokio::select! {
                    () = work(cluster) => {}
                    _ = cancelled => {}
                }
            }),
        };
        std::thread::Builder::new()
            .spawn(run)
            .map_err(|error| CommandError::failed(format!("cannot start a thread: {error}")))?;
        failed.await.map_or(Ok(Self { _cancel: cancel }), Err)
    }
}
