//! Checks that only one cluster is bootstrapped and that member IDs never change disks.
//!
//! This ensures that a wiped member never votes under its old ID.

use super::Observation;
use almadia_command::{ClusterId, MemberId};
use std::collections::BTreeMap;

/// The cluster ID, and the volume that belongs to each member ID.
#[derive(Default)]
pub struct IdentityChecker {
    pub(super) volumes: BTreeMap<MemberId, (usize, u64)>,
    cluster: Option<ClusterId>,
}

impl IdentityChecker {
    /// Checks a member that has started.
    pub fn check(&mut self, observation: &Observation) -> Result<(), String> {
        let cluster = *self.cluster.get_or_insert(observation.cluster);
        if cluster != observation.cluster {
            return Err(format!("two clusters: {cluster} and {}", observation.cluster));
        }
        let (machine, disk) = observation.volume;
        let first = *self.volumes.entry(observation.id).or_insert(observation.volume);
        if first != observation.volume {
            return Err(format!(
                "id {} was given to disk {} of m{} and to disk {disk} of m{machine}",
                observation.id, first.1, first.0
            ));
        }
        Ok(())
    }
}
