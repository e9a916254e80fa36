//! Logs the cluster version, and warns if it already exceeds `--max-cluster-version`.

use almadia_command::ClusterVersion;
use almadia_consensus::Consensus;

/// The version that was logged last.
#[derive(Default)]
pub(super) struct VersionLog(ClusterVersion);

impl VersionLog {
    /// Logs each cluster version above the initial one, once per process.
    pub(super) fn observe(&mut self, consensus: &Consensus) {
        let version = consensus.view().cluster_version();
        if std::mem::replace(&mut self.0, version) >= version {
            return;
        }
        tracing::info!(%version, "the cluster version is raised; releases that do not support it can no longer be members");
        let max_cluster_version = consensus.cluster_version_status().version_max;
        if max_cluster_version < version {
            tracing::warn!(
                %version,
                %max_cluster_version,
                "--max-cluster-version has no effect: the cluster version is already higher and never decreases, so a \
                 rollback is not possible. Remove the flag"
            );
        }
    }
}
