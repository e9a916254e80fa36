//! Generates writes during a fault, and verifies that every member has the acknowledged ones.

use std::time::{Duration, Instant};

use super::cluster::TestCluster;
use crate::writers::Writers;
use almadia_client::cluster::Cluster;

/// Number of concurrent clients.
const WRITERS: usize = 4;
/// Maximum number of failure reasons to report.
const REASONS_MAX: usize = 3;

/// A group of running writers.
pub struct WriteLoad {
    writers: Writers,
    prefix: String,
}

/// Statistics of a verified write load.
#[derive(Debug)]
pub struct LoadStats {
    /// Writes that were acknowledged.
    pub acknowledged: usize,
    /// Writes of unknown outcome.
    pub unknown: usize,
    /// The longest time without an acknowledged write.
    pub silence: Option<Duration>,
}

impl WriteLoad {
    /// Starts the clients. Each uses all members except `spared`, starting with a different one.
    pub fn start(cluster: &TestCluster, name: &str, spared: Option<usize>) -> Self {
        let prefix = cluster.key(name);
        let members = cluster.others(spared.as_slice());
        let client = |writer: usize| -> Cluster {
            let mut addresses: Vec<_> = members
                .iter()
                .map(|member| cluster.members[*member].address.clone())
                .collect();
            let by = writer % addresses.len();
            addresses.rotate_left(by);
            cluster.client.at(addresses)
        };
        Self {
            writers: Writers::start_on((0..WRITERS).map(client).collect(), &prefix),
            prefix,
        }
    }

    /// Stops the clients and compares the acknowledged writes with each member's data.
    pub async fn judge(self, cluster: &TestCluster, from: Instant) -> Result<LoadStats, String> {
        let history = self.writers.stop().await;
        if let Some(violation) = history.violations.first() {
            return Err(format!("consistency violation: {violation}"));
        }
        if !history.refused.is_empty() {
            let reasons: Vec<&str> = history
                .refused
                .keys()
                .map(String::as_str)
                .take(REASONS_MAX)
                .collect();
            return Err(format!("clients received errors: {}", reasons.join("; ")));
        }
        let prefix = format!("{}/", self.prefix);
        cluster.remote().holds(&history, &prefix).await?;
        Ok(LoadStats {
            acknowledged: history.acknowledged.len(),
            unknown: history.unknown.len(),
            silence: history.longest_silence_after(from),
        })
    }
}
