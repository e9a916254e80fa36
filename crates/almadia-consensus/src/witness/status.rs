//! Tells the peer and the operator whether the pair would survive a failure.

use super::local::LocalState;
use super::{TICK, Witness};
use crate::liveness::WitnessReport;
use almadia_command::ClusterVersion;
use almadia_witness::{Ineligible, WitnessState, WitnessStatus};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// Time for which a state must last to be logged.
const LOGGED_AFTER: Duration = Duration::from_secs(2);

impl Witness {
    pub(crate) fn status(&self) -> WitnessStatus {
        let local = self.local();
        let is_reachable = self.register.store_error().is_none();
        WitnessStatus::new(
            self.state(&local),
            is_reachable,
            self.takeovers.load(Ordering::Relaxed),
        )
    }

    pub(super) async fn report_status(&self) {
        let mut ticks = self.parts.ticker.ticks(TICK);
        let (mut persisted, mut logged, mut current) = (None, None, (None, Instant::now()));
        loop {
            ticks.tick().await;
            let local = self.local();
            let applied = Some((local.claimant.applied_role, local.claimant.applied.0));
            if local.is_paired() && std::mem::replace(&mut persisted, applied) != applied {
                // Eligibility depends on the applied entries, and must survive a power loss.
                self.parts.wal.sync_committed();
            }
            self.publish_report(&local);
            let state = Some(self.state(&local));
            if current.0 != state {
                current = (state, Instant::now());
            } else if logged != state && current.1.elapsed() >= LOGGED_AFTER {
                logged = state.inspect(log);
            }
        }
    }

    pub(super) fn publish_report(&self, local: &LocalState) {
        self.parts.handle.liveness.witness.set_own(WitnessReport {
            location: self.location_checksum(),
            can_take_over: self.check_own(local).is_ok(),
            is_stopping: self.is_stopping.load(Ordering::Relaxed),
        });
    }

    fn state(&self, local: &LocalState) -> WitnessState {
        let (liveness, claimant) = (&self.parts.handle.liveness, &local.claimant);
        let (own, peer) = (local.name_of(claimant.member.0), local.name_of(local.peer()));
        let has_contact = liveness.witness.has_contact(local.peer(), liveness.lease);
        let record = claimant
            .role
            .witness()
            .and_then(|id| self.register.newest.get(id));
        let obstacle = record.and_then(|record| claimant.check_eligible(&record).err());
        let is_stale = matches!(obstacle, Some(Ineligible::Superseded | Ineligible::BelowFloor));
        match local.membership.voter_ids().count() {
            _ if local.is_sole_voter() => WitnessState::Degraded(own),
            _ if local.is_pending() && has_contact => WitnessState::Degraded(peer),
            _ if (is_stale || local.is_pending()) && !has_contact => WitnessState::Waiting(peer),
            _ if local.is_one_of_two() => self
                .check_pair(local)
                .map_or_else(WitnessState::NoFailover, |()| WitnessState::Protected),
            1 if self.register.is_replaced_open() => WitnessState::NoFailover(
                "the witness has not confirmed that the replaced cluster is closed, so its other member would serve too".to_owned(),
            ),
            1 => WitnessState::NoFailover(
                "a witness needs two voters, and the cluster has one; add a member".to_owned(),
            ),
            count @ 3.. => {
                WitnessState::Unused(format!("a witness needs two voters, and the cluster has {count}"))
            }
            _ => WitnessState::Unused(format!("{own} is not a voter")),
        }
    }

    fn check_pair(&self, local: &LocalState) -> Result<(), String> {
        self.check_store(local)?;
        let report = self.check_peer_settings(local)?;
        self.check_own(local)?;
        match report.can_take_over {
            true => Ok(()),
            false => Err(format!(
                "{} cannot take over; its own status has the reason",
                local.name_of(local.peer())
            )),
        }
    }

    pub(super) fn check_peer_settings(&self, local: &LocalState) -> Result<WitnessReport, String> {
        let (liveness, peer) = (&self.parts.handle.liveness, local.peer());
        let problem = match self.peer_report(local) {
            Some(report) if report.location == self.location_checksum() => return Ok(report),
            Some(_) => format!("has another --witness than {}", self.register.location()),
            None if liveness.witness.has_contact(peer, liveness.lease) => "has no --witness".to_owned(),
            None => "is not reachable".to_owned(),
        };
        Err(format!("{} {problem}", local.name_of(peer)))
    }

    fn check_store(&self, local: &LocalState) -> Result<(), String> {
        let id = local.claimant.role.witness();
        let lost = || Some(self.register.last_read(id)?.err()?.to_string());
        self.register
            .store_error()
            .or_else(lost)
            .map_or(Ok(()), |reason| {
                let (own, location) = (local.name_of(local.claimant.member.0), self.register.location());
                Err(format!("{own} cannot use the witness {location}: {reason}"))
            })
    }

    pub(super) fn check_own(&self, local: &LocalState) -> Result<(), String> {
        self.check_store(local)?;
        let (version, needed) = (
            self.parts.handle.view().cluster_version(),
            ClusterVersion::WITNESS,
        );
        if version < needed {
            return Err(format!(
                "a witness needs cluster version {needed}, and the cluster has {version}"
            ));
        }
        let record = self.register.last_read(local.claimant.role.witness());
        let record = record
            .and_then(Result::ok)
            .ok_or("the witness is not attached yet")?;
        let is_behind = local.claimant.check_eligible(&record).is_err();
        match self.impediment().or(is_behind.then_some("has not caught up yet")) {
            Some(problem) => Err(format!("{} {problem}", local.name_of(local.claimant.member.0))),
            None => Ok(()),
        }
    }

    fn location_checksum(&self) -> u32 {
        crc32c::crc32c(self.register.location().as_bytes())
    }
}

fn log(state: &WitnessState) {
    match state {
        WitnessState::Protected => tracing::info!(%state, "witness state changed"),
        _ => tracing::warn!(%state, "witness state changed"),
    }
}
