//! Checks that no leader lease is used once a later term has a leader.
//!
//! Clients would notice a violation only if a read happened to coincide with it.

use super::Observation;
use crate::world::World;

/// Checks one member's leader lease. `newest_term` is the highest term that has had a leader.
pub(super) fn check(world: &World, observation: &Observation, newest_term: u64) -> Result<(), String> {
    let (host, term) = (&world.hosts[observation.host], observation.standing.term.0);
    // The lease assumes that no clock jumps.
    if term >= newest_term || world.hosts.iter().any(|host| host.has_leapt(world.now_ms())) {
        return Ok(());
    }
    let (Some(member), Some(runtime)) = (host.member(), host.runtime()) else {
        return Ok(());
    };
    // The lease is read from the member's own clock.
    let _clock = runtime.enter();
    match member.holds_leader_lease() {
        true => Err(format!(
            "holds the lease of term {term}, but term {newest_term} has a leader"
        )),
        false => Ok(()),
    }
}
