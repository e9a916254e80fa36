//! Checks that a member that reported protection takes over in time when its peer fails.
//!
//! From then on it is a majority, to which the ordinary checks apply.

use super::store::StoreState;
use crate::waivers::{Waiver, WaiverTimes};
use crate::world::World;
use crate::world::host::Host;
use almadia_command::{MemberId, Term};
use almadia_member::{Member, WitnessState};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const LOOK_MS: u64 = 20;

/// The deadlines for a silent peer, and for one with a hung disk.
const SILENT_MS: u64 = 2_000;
pub(super) const HUNG_MS: u64 = 10_000;

/// The deadline after a fault of the survivor or the witness: the timeouts of two requests, and a retry.
const RECOVERY_MS: u64 = 8_000;

/// Time for which a member must report protection, so that it has synced its commit index.
const PROTECTED_MS: u64 = 200;

#[derive(Default)]
struct Obligation {
    unprotected_at_ms: u64,
    /// The member's applied term when it last reported protection, and the creation time of the record.
    promise: Option<(Term, u64)>,
    /// The time by which the member has recovered from its own faults.
    recovered_at_ms: u64,
    /// Why the last promise has ended.
    released_by: Option<Waiver>,
    peer_failure: Option<PeerFailure>,
    is_cut_off: bool,
}

#[derive(Clone, Copy)]
struct PeerFailure {
    since_ms: u64,
    allowed_ms: u64,
    /// Whether the deadline began again when a link healed.
    is_restarted: bool,
    /// Whether the deadline has applied without a waiver.
    is_demanded: bool,
}

/// The obligations, by member.
#[derive(Default)]
pub(crate) struct FailoverChecker(BTreeMap<MemberId, Obligation>);

impl FailoverChecker {
    /// `voters` is the committed membership, and `machine_of` locates a member even while it is down.
    pub(crate) fn look(
        &mut self,
        world: &World,
        voters: &[BTreeSet<MemberId>],
        machine_of: impl Fn(MemberId) -> Option<usize>,
        waivers: &mut WaiverTimes,
    ) -> Result<(), String> {
        let now_ms = world.now_ms();
        let Some(witness) = world.witness.as_ref().filter(|_| now_ms.is_multiple_of(LOOK_MS)) else {
            return Ok(());
        };
        let is_pair = world
            .hosts
            .iter()
            .filter_map(Host::member)
            .all(|member| is_of_pair(&member));
        if !is_pair {
            self.0.clear();
        }
        // A handover that detaches the witness takes a member's vote without a claim.
        for (id, obligation) in &mut self.0 {
            if !voters.iter().any(|config| config.contains(id)) && obligation.promise.take().is_some() {
                obligation.released_by = None;
            }
        }
        let located = voters
            .iter()
            .flatten()
            .filter_map(|id| Some((*id, &world.hosts[machine_of(*id)?])));
        let (voters, store): (Vec<_>, _) = (located.collect(), witness.state());
        for (id, host) in &voters {
            let obligation = self.0.entry(*id).or_insert(Obligation {
                unprotected_at_ms: now_ms,
                ..Obligation::default()
            });
            obligation.update(*id, host, &store, now_ms);
            let peer = voters.iter().find(|(other, _)| other != id);
            let is_cut_off = peer.is_some_and(|(_, peer)| world.net.is_cut(peer.index, host.index));
            let allowed_ms =
                peer.and_then(|(_, peer)| time_allowed_ms(world, host, peer, store.round_trip_ms));
            // The handover then detaches the witness.
            if (now_ms < obligation.recovered_at_ms || store.round_trip_ms > 0)
                && peer.is_some_and(|(_, peer)| peer.is_stopping())
            {
                (obligation.promise, obligation.released_by) = (None, None);
            }
            obligation.note_peer(allowed_ms.and_then(Result::ok), is_cut_off, now_ms);
            if allowed_ms.is_some() && !is_pair {
                waivers.waive(Waiver::NotAPair, LOOK_MS);
            } else if let Some(Err(waiver)) = allowed_ms {
                waivers.waive(waiver, LOOK_MS);
            } else if let Err(since_ms) = obligation.check(now_ms, waivers) {
                let status = super::state_of(host);
                return Err(format!(
                    "m{} has not taken over from a peer that failed at {since_ms} ms: {status:?}",
                    host.index
                ));
            }
        }
        Ok(())
    }
}

impl Obligation {
    fn update(&mut self, id: MemberId, host: &Host, store: &StoreState, now_ms: u64) {
        let member = host
            .member()
            .filter(|_| host.is_awake(now_ms) && host.is_sound(now_ms));
        if member.is_none() || store.faults.contains_key(&host.index) {
            self.recovered_at_ms = now_ms + RECOVERY_MS + 2 * store.round_trip_ms;
        }
        match member.filter(|_| reports_protection(host)) {
            None => self.unprotected_at_ms = now_ms,
            Some(_) if now_ms < self.unprotected_at_ms + PROTECTED_MS => {}
            Some(member) => self.promise = Some(member.view().applied().1).zip(store.created_at_ms),
        }
        let Some((term, created_at_ms)) = self.promise else {
            return;
        };
        if store
            .claim
            .is_some_and(|(claimed, holder)| claimed >= term && holder != id)
        {
            (self.promise, self.released_by) = (None, Some(Waiver::PeerClaimed));
        } else if store.created_at_ms != Some(created_at_ms) {
            (self.promise, self.released_by) = (None, Some(Waiver::RecordDeleted));
        }
    }

    fn note_peer(&mut self, allowed_ms: Option<u64>, is_cut_off: bool, now_ms: u64) {
        // A link that heals delivers the heartbeats that it has held, even if their sender has died since.
        let has_healed = std::mem::replace(&mut self.is_cut_off, is_cut_off) && !is_cut_off;
        let unchanged = self
            .peer_failure
            .filter(|failure| !has_healed && Some(failure.allowed_ms) == allowed_ms);
        self.peer_failure = unchanged.or(allowed_ms.map(|allowed_ms| PeerFailure {
            since_ms: now_ms,
            allowed_ms,
            is_restarted: has_healed,
            is_demanded: false,
        }));
    }

    /// Fails with the time of the peer's failure if the takeover is overdue.
    fn check(&mut self, now_ms: u64, waivers: &mut WaiverTimes) -> Result<(), u64> {
        let Some(failure) = &mut self.peer_failure else {
            return Ok(());
        };
        if self.promise.is_none() {
            // A member may first report protection when its peer's disk already hangs.
            failure.since_ms = now_ms;
            waivers.waive(self.released_by.unwrap_or(Waiver::Unprotected), LOOK_MS);
            return Ok(());
        }
        let due_ms = failure.since_ms + failure.allowed_ms;
        if self.recovered_at_ms > due_ms {
            waivers.waive(Waiver::Recovery, LOOK_MS);
        } else if failure.is_restarted {
            waivers.waive(Waiver::HealedLink, LOOK_MS);
        } else if !std::mem::replace(&mut failure.is_demanded, true) {
            waivers.demand_takeover();
        }
        match now_ms > due_ms.max(self.recovered_at_ms) {
            true => Err(failure.since_ms),
            false => Ok(()),
        }
    }
}

/// If the peer has failed, returns the time allowed for a takeover, or the reason why there is no deadline.
fn time_allowed_ms(world: &World, own: &Host, peer: &Host, witness_ms: u64) -> Option<Result<u64, Waiver>> {
    let is_silent = !peer.is_awake(world.now_ms()) || world.net.is_cut(peer.index, own.index);
    if !is_silent && peer.sync_ms_max() < HUNG_MS {
        None
    } else if !world.net.is_fair() || !is_silent && world.net.is_cut(own.index, peer.index) {
        Some(Err(Waiver::PairNetworkFault))
    } else {
        // A read and a write, after a read for an earlier suspicion.
        Some(Ok(3 * witness_ms + if is_silent { SILENT_MS } else { HUNG_MS }))
    }
}

pub(super) fn is_of_pair(member: &Member) -> bool {
    member.members().iter().filter(|one| !one.is_learner).count() == 2
}

fn reports_protection(host: &Host) -> bool {
    super::state_of(host).is_none_or(|state| state == WitnessState::Protected)
}

/// Whether a cluster that can use a witness reports protection.
pub(crate) fn is_protected(world: &World) -> bool {
    let must_be = |host: &&Host| {
        host.member()
            .is_some_and(|member| !member.is_learner() && is_of_pair(&member))
    };
    world.witness.is_none()
        || world.hosts.iter().any(Host::holds_version)
        || world.hosts.iter().filter(must_be).all(reports_protection)
}
