//! Expires many leases at once, each with a key, while clients write.
//!
//! The leases are granted and then all renewed in one pass, so that they expire within the duration of that pass. The
//! other leases stay idle.

use std::time::{Duration, Instant};

use super::{DisturbanceDriver, DisturbanceResult, DisturbanceRun};
use crate::slice::complete;
use crate::target::TargetCluster;
use crate::workload::leases::{BulkLeaseWorkload, LEASED_PREFIX, LEASED_PREFIX_END, LeaseAction};
use almadia_client::error::CommandError;
use almadia_client::global::Address;
use almadia_client::output::tell;

/// Number of clients that grant, attach, renew and revoke leases.
const PASS_CLIENTS: usize = 64;
/// The time to live of the leases that do not expire.
const LASTING_TTL_SECONDS: u64 = 3600;
/// A conservative estimate of how many leases per second a server can grant, attach and renew.
const PASSES_PER_SECOND: u64 = 1_500;
/// Polling interval for lease expiry.
const LOOK: Duration = Duration::from_millis(100);

/// A disturbance that expires many leases at once.
pub struct LeaseExpiry {
    /// Number of leases that do not expire.
    lasting: u64,
    /// Number of leases that expire in each round.
    due: u64,
    /// The first lease ID; the leases that do not expire come first, then those of each round.
    first: u64,
    rounds: u64,
    due_at: Option<Instant>,
}

impl LeaseExpiry {
    /// Creates a disturbance in which `due` of `leases` leases expire together. `seed` makes the IDs unique per run.
    pub fn new(leases: u64, due: u64, seed: u64) -> Self {
        Self {
            lasting: leases - due,
            due,
            first: (seed & ((1 << 50) - 1)) + 1,
            rounds: 0,
            due_at: None,
        }
    }
}

impl DisturbanceDriver for LeaseExpiry {
    fn prepare(&mut self, course: &DisturbanceRun<'_>) -> Result<(), CommandError> {
        tell(format_args!(
            "{}: granting {} leases",
            course.target.name,
            self.lasting + self.due
        ));
        if self.rounds == 0 {
            let ttl_seconds = LASTING_TTL_SECONDS;
            pass(
                LeaseAction::Grant { ttl_seconds },
                self.first,
                self.lasting,
                course.target,
                &course.places,
            )?;
        }
        let first = self.first + self.lasting + self.rounds * self.due;
        self.rounds += 1;
        let ttl_seconds = ttl_seconds(course.warm_up + course.duration, self.due);
        pass(
            LeaseAction::Grant { ttl_seconds },
            first,
            self.due,
            course.target,
            &course.places,
        )?;
        pass(
            LeaseAction::Attach,
            first,
            self.due,
            course.target,
            &course.places,
        )?;
        let renewed_from = Instant::now();
        let ttl_seconds = pass(LeaseAction::Renew, first, self.due, course.target, &course.places)?;
        let due_at = renewed_from + Duration::from_secs(ttl_seconds);
        if Instant::now() + course.warm_up + course.duration > due_at {
            return Err(CommandError::failed(format!(
                "{} renews leases too slowly: some would expire before the measurement starts; reduce --leases \
                 or --leases-due",
                course.target.name
            )));
        }
        self.due_at = Some(due_at);
        Ok(())
    }

    fn begins_at(&self) -> Option<Instant> {
        self.due_at
    }

    fn disturb(&mut self, course: &DisturbanceRun<'_>) -> Result<DisturbanceResult, CommandError> {
        let until = Instant::now() + course.done_max;
        loop {
            let keys = course.target.count((LEASED_PREFIX, LEASED_PREFIX_END));
            if course.foreground.block_on(keys)? == 0 {
                return Ok(DisturbanceResult::now());
            }
            if Instant::now() >= until {
                return Ok(DisturbanceResult::given_up());
            }
            std::thread::sleep(LOOK);
        }
    }

    fn clean_up(&mut self, target: &TargetCluster, places: &[Address]) -> Result<(), CommandError> {
        // Otherwise they would all expire together during a later measurement.
        pass(LeaseAction::Revoke, self.first, self.lasting, target, places).map(|_| ())
    }
}

/// Returns a TTL long enough to grant, attach and renew all leases, and then measure writes for `quiet`.
fn ttl_seconds(quiet: Duration, due: u64) -> u64 {
    let until_renewed = 4 + due / PASSES_PER_SECOND;
    (quiet.as_secs() + 3).max(until_renewed)
}

/// Applies an action to `count` leases, and returns the largest TTL in the responses.
fn pass(
    action: LeaseAction,
    first: u64,
    count: u64,
    target: &TargetCluster,
    places: &[Address],
) -> Result<u64, CommandError> {
    let mut pass = BulkLeaseWorkload::new(action, first, count, PASS_CLIENTS);
    let load = complete(&mut pass, target, places, PASS_CLIENTS);
    match load.failures.iter().next() {
        None => Ok(pass.ttl_seconds),
        Some((reason, count)) => Err(CommandError::failed(format!(
            "leases, {action:?}: {count} × {reason}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ttl_covers_setup_and_measurement() {
        assert_eq!(ttl_seconds(Duration::from_millis(3_500), 1_000), 6);
        assert_eq!(ttl_seconds(Duration::from_millis(3_500), 10_000), 10);
        assert_eq!(ttl_seconds(Duration::from_secs(30), 10_000), 33);
    }
}
