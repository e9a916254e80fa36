//! Checks that a member that reported protection takes over in time when its peer fails.
//!
//! From then on it is a majority, to which the ordinary checks apply.

use super::store::StoreState;
use crate::world::World;
use crate::world::host::Host;
use almadia_command::{MemberId, Term};
use almadia_member::{Member, WitnessState};
use std::collections::{BTreeMap, BTreeSet};

const LOOK_MS: u64 = 20;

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
    /// The time allowed for the peer's current failure, and its start.
    peer_failure: Option<(u64, u64)>,
    is_cut_off: bool,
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
    ) -> Result<(), String> {
        let now_ms = world.now_ms();
        let Some(witness) = world.witness.as_ref().filter(|_| now_ms.is_multiple_of(LOOK_MS)) else {
            return Ok(());
        };
        if !world
            .hosts
            .iter()
            .filter_map(Host::member)
            .all(|member| is_of_pair(&member))
        {
            self.0.clear();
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
            // A link that heals delivers the heartbeats that it has held, even if their sender has died since.
            let is_cut_off = peer.is_some_and(|(_, peer)| world.net.is_cut(peer.index, host.index));
            if std::mem::replace(&mut obligation.is_cut_off, is_cut_off) && !is_cut_off {
                obligation.peer_failure = None;
            }
            let limit_ms = peer.and_then(|(_, peer)| time_allowed_ms(world, host, peer));
            let unchanged = obligation
                .peer_failure
                .filter(|(before_ms, _)| Some(*before_ms) == limit_ms);
            obligation.peer_failure = unchanged.or(limit_ms.map(|limit_ms| (limit_ms, now_ms)));
            if let (Some((limit_ms, since_ms)), Some(_)) = (obligation.peer_failure, obligation.promise)
                && now_ms > obligation.recovered_at_ms.max(since_ms + limit_ms)
            {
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
            self.recovered_at_ms = now_ms + RECOVERY_MS;
        }
        match member.filter(|_| reports_protection(host)) {
            None => self.unprotected_at_ms = now_ms,
            Some(_) if now_ms < self.unprotected_at_ms + PROTECTED_MS => {}
            Some(member) => self.promise = Some(member.view().applied().1).zip(store.created_at_ms),
        }
        self.promise.take_if(|(term, created_at_ms)| {
            let is_superseded = store
                .claim
                .is_some_and(|(claimed, holder)| claimed >= *term && holder != id);
            is_superseded || store.created_at_ms != Some(*created_at_ms)
        });
    }
}

fn time_allowed_ms(world: &World, own: &Host, peer: &Host) -> Option<u64> {
    let cuts = (
        world.net.is_cut(own.index, peer.index),
        world.net.is_cut(peer.index, own.index),
    );
    if !world.net.is_fair() {
        None
    } else if !peer.is_awake(world.now_ms()) || cuts.1 {
        Some(SILENT_MS)
    } else {
        (peer.sync_ms_max() >= HUNG_MS && !cuts.0).then_some(HUNG_MS)
    }
}

fn is_of_pair(member: &Member) -> bool {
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
