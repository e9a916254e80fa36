//! Checks that a reachable voter is never replaced by an empty pod with its name.

use crate::world::World;
use crate::world::host::Host;
use crate::world::set::leader;
use almadia_command::MemberId;
use std::collections::BTreeMap;

/// Time that a member must be reachable from one leader to count as alive: twice the failure detection timeout.
const HEARD_MS: u64 = 3_000;

/// Polling interval, which is shorter than any fault.
const LOOK_MS: u64 = 20;

/// Tracks how long each member has been running and reachable from the same leader, either by name or over a connection
/// opened before the name moved to another pod.
#[derive(Default)]
pub struct ReachabilityTracker {
    since_ms: BTreeMap<MemberId, u64>,
    leader: Option<MemberId>,
}

impl ReachabilityTracker {
    /// Samples a self-managed cluster. Static clusters are skipped, because their members are replaced manually.
    pub fn look(&mut self, world: &World) {
        let now_ms = world.now_ms();
        if world.set.is_none() || !now_ms.is_multiple_of(LOOK_MS) {
            return;
        }
        let leads = leader(&world.hosts).map(|leader| leader.id());
        if leads != self.leader {
            self.leader = leads;
            self.since_ms.clear();
        }
        let is_leader = |host: &&Host| leads.is_some() && host.member_id() == leads;
        let Some(at) = world.hosts.iter().find(is_leader) else {
            self.since_ms.clear();
            return;
        };
        if !at.is_awake(now_ms) {
            self.since_ms.clear();
            return;
        }
        let is_open =
            |one: usize, other: usize| !world.net.is_cut(one, other) && !world.net.is_cut(other, one);
        let is_found = |host: &Host| {
            let ordinal = host.flags.set.as_ref().map(|set| set.own);
            host.index == at.index
                || ordinal.is_some_and(|own| world.net.finds(at.index, own) == Some(host.index))
                || world.net.is_connected(at.index, host.index)
        };
        let running = world
            .hosts
            .iter()
            .filter(|host| host.is_awake(now_ms) && is_open(at.index, host.index) && is_found(host));
        let running: Vec<MemberId> = running.filter_map(|host| Some(host.member()?.id())).collect();
        self.since_ms.retain(|id, _| running.contains(id));
        for id in running {
            self.since_ms.entry(id).or_insert(now_ms);
        }
    }

    /// Checks that a member that was replaced as a voter was unreachable.
    pub fn is_dead(&self, id: MemberId, now_ms: u64) -> Result<(), String> {
        match self.since_ms.get(&id) {
            Some(since_ms) if since_ms + HEARD_MS <= now_ms => Err(format!(
                "member {id} lost its vote to another one, though it could be heard since {since_ms} ms"
            )),
            _ => Ok(()),
        }
    }
}
