//! Injects platform faults into a StatefulSet.
//!
//! The set is scaled, and pods move, lose their volumes, or are abandoned while running. To preserve a quorum, at most
//! one ordinal lacks its data at a time, and the set does not shrink meanwhile.

use super::Fault;
use super::apply::{Applier, RecoveryAction, leader_of};
use crate::world::World;
use crate::world::host::PowerState;
use crate::world::set::leader;

/// Interval for checking whether all pods are healthy again.
const LOOK_MS: u64 = 100;

/// Maximum time for a new pod's address to reach every machine.
const STALE_MS: u64 = 2_000;

impl Applier {
    /// Injects one fault. Returns false if it is not applicable in the current state.
    pub(super) fn apply_to_set(&mut self, fault: &Fault, world: &mut World) -> bool {
        if world.set.is_none() {
            return false;
        }
        match *fault {
            Fault::Scale { size } => self.scale(world, size),
            Fault::CancelScaleDown { within_ms, down_ms } => {
                let size = world.set.as_ref().map_or(0, |set| set.api.size());
                self.cancels = Some((size, world.now_ms() + within_ms, down_ms));
                true
            }
            Fault::LosePod { ordinal, down_ms } => self.lose_pod(world, ordinal, down_ms),
            Fault::MovePod {
                ordinal,
                down_ms,
                stale_ms,
            } => self.move_pod(world, ordinal, down_ms, stale_ms),
            Fault::Namesake {
                ordinal,
                is_cut,
                for_ms,
            } => self.namesake(world, ordinal, is_cut, for_ms),
            Fault::SwapVolumes { one, other, for_ms } => self.swap_volumes(world, one, other, for_ms),
            Fault::ApiDown { for_ms } => {
                if let Some(set) = &world.set {
                    set.api.set_down(true);
                }
                self.later(world, for_ms, RecoveryAction::Api);
                true
            }
            _ => false,
        }
    }

    /// Detects when the cluster has formed and when a pod that lost its volume has been replaced.
    pub(super) fn look_at_set(&mut self, world: &World) {
        if world.set.is_some() && !self.has_committed {
            let mut members = world.hosts.iter().filter_map(|host| host.member());
            self.has_committed = members.any(|member| member.committed().0 > 0);
        }
        if self.sick.is_some()
            && world.now_ms().is_multiple_of(LOOK_MS)
            && let Some(set) = &world.set
            && set.is_whole(&world.hosts)
        {
            self.sick = None;
        }
    }

    fn scale(&mut self, world: &mut World, size: u32) -> bool {
        let Some(set) = &mut world.set else { return false };
        let before = set.api.size();
        if size == before || (size < before && self.sick.is_some()) {
            return false;
        }
        set.api.scale(size);
        true
    }

    /// Fires a pending scale-down cancellation once a member starts to drain: kills the leader before it is notified,
    /// and restores the previous size.
    pub(super) fn look_at_drains(&mut self, world: &mut World) {
        let Some((size, until_ms, down_ms)) = self.cancels else {
            return;
        };
        let (now_ms, net) = (world.now_ms(), world.net.clone());
        let drains = world
            .hosts
            .iter()
            .position(|host| host.is_up() && host.calls().are_closed());
        if let Some(machine) = drains {
            let leader = leader_of(world);
            world.trace.tell(
                now_ms,
                format!(
                    "m{machine} drains its clients; m{leader} is killed, the target size is {size} again"
                ),
            );
            world.hosts[leader].kill(&net);
            world.hosts[leader].start_again(now_ms + down_ms);
            if let Some(set) = &world.set {
                set.api.scale(size);
            }
        }
        if drains.is_some() || until_ms <= now_ms {
            self.cancels = None;
        }
    }

    /// Returns whether the pod with this ordinal can safely lose its data now.
    fn may_lose(&self, world: &World, ordinal: usize) -> bool {
        let Some(set) = &world.set else { return false };
        // When the volumes are swapped back, the other pod would get the new disk.
        if self.has_swapped() || set.has_ghosts() || set.api.size() < 3 || set.api.size() as usize <= ordinal
        {
            return false;
        }
        if self.has_committed && !self.members.survive_loss_of(world, set.place(ordinal)) {
            return false;
        }
        match self.sick {
            Some(sick) => sick == ordinal,
            // During bootstrap no write has been acknowledged yet.
            None => set.is_whole(&world.hosts) || !self.has_committed,
        }
    }

    fn lose_pod(&mut self, world: &mut World, ordinal: usize, down_ms: u64) -> bool {
        if !self.may_lose(world, ordinal) {
            return false;
        }
        let (start_ms, net) = (world.now_ms() + down_ms, world.net.clone());
        let Some(place) = place(world, ordinal) else {
            return false;
        };
        self.sick = Some(ordinal);
        let host = &mut world.hosts[place];
        host.wipe(&net);
        host.start_again(start_ms);
        true
    }

    /// Propagates a pod's new address to each machine after a random delay.
    fn announce(&mut self, world: &World, ordinal: usize, stale_ms: u64) {
        for dialer in 0..world.hosts.len() {
            let for_ms = self.rng.between(0, stale_ms);
            self.later(world, for_ms, RecoveryAction::Name { dialer, ordinal });
        }
    }

    fn move_pod(&mut self, world: &mut World, ordinal: usize, down_ms: u64, stale_ms: u64) -> bool {
        let (start_ms, net) = (world.now_ms() + down_ms, world.net.clone());
        let Some(from) = place(world, ordinal) else {
            return false;
        };
        let Some(set) = &mut world.set else { return false };
        let is_on = matches!(world.hosts[from].power, PowerState::On { .. });
        let Some(to) = set.free(&world.hosts).filter(|_| is_on) else {
            return false;
        };
        world.hosts[from].kill(&net);
        world.hosts[from].power = PowerState::Off;
        let fresh = world.hosts[from].fresh_volume();
        let volume = world.hosts[from].exchange(fresh);
        world.hosts[to].exchange(volume);
        set.put_on(&mut world.hosts, ordinal, to, start_ms);
        self.announce(world, ordinal, stale_ms);
        true
    }

    fn namesake(&mut self, world: &mut World, ordinal: usize, is_cut: bool, for_ms: u64) -> bool {
        let now_ms = world.now_ms();
        let Some(from) = place(world, ordinal) else {
            return false;
        };
        let is_member = world.hosts[from].member_id().is_some();
        let is_whole = world.set.as_ref().is_some_and(|set| set.is_whole(&world.hosts));
        if !is_member || !is_whole || !self.may_lose(world, ordinal) {
            return false;
        }
        let Some(set) = &mut world.set else { return false };
        let Some(to) = set.free(&world.hosts) else {
            return false;
        };
        self.sick = Some(ordinal);
        set.forget(from, now_ms + for_ms + self.rng.between(0, 8_000));
        let fresh = world.hosts[to].fresh_volume();
        world.hosts[to].exchange(fresh);
        set.put_on(
            &mut world.hosts,
            ordinal,
            to,
            now_ms + self.rng.between(100, 3_000),
        );
        if is_cut {
            let others = (0..world.hosts.len()).filter(|other| *other != from);
            let cuts = others.flat_map(|other| [(from, other), (other, from)]).collect();
            self.cut(world, cuts, for_ms);
        }
        self.announce(world, ordinal, STALE_MS);
        true
    }

    fn swap_volumes(&mut self, world: &mut World, one: usize, other: usize, for_ms: u64) -> bool {
        let knows = |ordinal| {
            let identity = place(world, ordinal).and_then(|place| world.hosts[place].identity());
            identity.is_some()
        };
        if one == other || self.sick.is_some() || !knows(one) || !knows(other) {
            return false;
        }
        swap(world, one, other);
        self.later(world, for_ms, RecoveryAction::Volumes { one, other });
        true
    }
}

fn place(world: &World, ordinal: usize) -> Option<usize> {
    world.set.as_ref().map(|set| set.place(ordinal))
}

/// Updates the address to which one machine resolves a pod's name.
pub(super) fn point(world: &World, dialer: usize, ordinal: usize) {
    if let Some(place) = place(world, ordinal) {
        world.net.point(dialer, ordinal as u32, place);
    }
}

pub(super) fn api_answers(world: &World) {
    if let Some(set) = &world.set {
        set.api.set_down(false);
    }
}

/// Stops two pods and starts them with each other's volumes.
pub(super) fn swap(world: &mut World, one: usize, other: usize) {
    let Some((one, other)) = place(world, one).zip(place(world, other)) else {
        return;
    };
    let (net, start_ms) = (world.net.clone(), world.now_ms() + 200);
    for place in [one, other] {
        world.hosts[place].kill(&net);
        world.hosts[place].start_again(start_ms);
    }
    let fresh = world.hosts[one].fresh_volume();
    let first = world.hosts[one].exchange(fresh);
    let second = world.hosts[other].exchange(first);
    world.hosts[one].exchange(second);
}

/// Changes the target size after the faults have stopped.
pub fn scale(world: &mut World, size: u32) {
    let now_ms = world.now_ms();
    if let Some(set) = &world.set {
        set.api.scale(size);
        let leads = leader(&world.hosts).map(|leader| leader.id().to_string());
        let leads = leads.unwrap_or_else(|| "no member".to_owned());
        world
            .trace
            .tell(now_ms, format!("the target size is {size}; {leads} leads"));
    }
}
