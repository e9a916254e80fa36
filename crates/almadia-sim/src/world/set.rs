//! Simulates a StatefulSet: the controller, the volumes and the names of its pods.
//!
//! Each ordinal below the target size has a pod and a persistent volume. Pods start and stop in parallel
//! (`podManagementPolicy: Parallel`). The platform never inspects peer messages.

use super::host::{Host, PowerState};
use super::net::Net;
use crate::rng::SeededRng;
use almadia_member::Member;
use almadia_member::bootstrap::InitialState;
use almadia_member::name_pattern::MemberNamePattern;
use almadia_member::node::TargetSize;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

#[doc(hidden)]
pub use self::{PolledTargetSize as Polled, StatefulSet as Set};

/// Maximum number of pods.
pub const PODS_MAX: usize = 5;

/// Number of spare machines, which initially have no pod.
pub const SPARE: usize = 3;

/// Maximum delay of a pod's first start when starts are staggered.
const START_MS_MAX: u64 = 6_000;

/// Delay before a busy controller stops surplus pods, which lets them read the new size first.
const LATE_MS: u64 = 4_000;

/// Interval at which members poll the target size.
const POLL: Duration = Duration::from_millis(1_000);

/// The platform API from which members read the target size. Clones share their state.
#[derive(Clone, Debug)]
pub struct Api {
    size: Arc<AtomicU32>,
    is_down: Arc<AtomicBool>,
}

impl Api {
    /// Creates an API with the given target size.
    pub fn new(size: u32) -> Self {
        Self {
            size: Arc::new(AtomicU32::new(size)),
            is_down: Arc::default(),
        }
    }

    /// The target size.
    pub fn size(&self) -> u32 {
        self.size.load(Ordering::Relaxed)
    }

    /// Sets the target size.
    pub fn scale(&self, size: u32) {
        self.size.store(size, Ordering::Relaxed);
    }

    /// Sets whether the API is unavailable.
    pub fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::Relaxed);
    }

    /// Polls the target size on the calling process's runtime.
    pub fn follow(&self) -> PolledTargetSize {
        let polled = PolledTargetSize {
            api: self.clone(),
            size: watch::Sender::new(None),
        };
        let polling = polled.clone();
        tokio::spawn(async move {
            loop {
                polling.look();
                sleep(POLL).await;
            }
        });
        polled
    }
}

/// The target size as last polled by a process.
#[derive(Clone, Debug)]
pub struct PolledTargetSize {
    api: Api,
    size: watch::Sender<Option<u32>>,
}

impl PolledTargetSize {
    fn look(&self) {
        if !self.api.is_down.load(Ordering::Relaxed) {
            let now = self.api.size();
            self.size
                .send_if_modified(|known| known.replace(now) != Some(now));
        }
    }
}

impl TargetSize for PolledTargetSize {
    fn size(&self) -> watch::Receiver<Option<u32>> {
        self.size.subscribe()
    }

    fn refresh(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        self.look();
        Box::pin(std::future::ready(()))
    }
}

/// The settings that replace the peer list in a self-managed cluster.
#[derive(Clone, Debug)]
pub struct SetFlags {
    /// Naming scheme for pods and their addresses.
    pub naming: MemberNamePattern,
    /// The pod's ordinal.
    pub own: u32,
    /// Source of the target size.
    pub api: Api,
}

/// A simulated StatefulSet.
pub struct StatefulSet {
    /// Naming scheme for pods and their addresses.
    pub naming: MemberNamePattern,
    /// The platform API that members poll.
    pub api: Api,
    founders: u32,
    /// The machine of each ordinal's pod.
    places: Vec<usize>,
    /// Abandoned pods that are still running, with their end times.
    ghosts: BTreeMap<usize, u64>,
    /// Delay between a size change and the termination of surplus pods.
    late_ms: u64,
    /// The target size and the time of its last change.
    size: (usize, u64),
}

impl StatefulSet {
    /// Creates a StatefulSet whose pods start in random order.
    pub fn new(hosts: &mut [Host], founders: usize, net: &Net, seed: u64) -> Self {
        let mut rng = SeededRng::new(seed, "set");
        let mut set = Self {
            naming: MemberNamePattern::new("m-0", "sim://m-%d").expect("this name fits this pattern"),
            api: Api::new(founders as u32),
            founders: founders as u32,
            places: (0..PODS_MAX).collect(),
            ghosts: BTreeMap::new(),
            late_ms: 0,
            size: (founders, 0),
        };
        let spread_ms = *rng.pick(&[0, 0, 500, START_MS_MAX]);
        for ordinal in 0..PODS_MAX {
            set.install(&mut hosts[ordinal], ordinal);
            hosts[ordinal].power = match ordinal < founders {
                true => PowerState::On {
                    start_ms: rng.between(0, spread_ms),
                },
                false => PowerState::Off,
            };
            set.tell_all(net, hosts.len(), ordinal);
        }
        for host in &mut hosts[PODS_MAX..] {
            host.power = PowerState::Off;
        }
        set.late_ms = *rng.pick(&[0, LATE_MS]);
        set
    }

    /// Returns the machine that runs the pod with this ordinal.
    pub fn place(&self, ordinal: usize) -> usize {
        self.places[ordinal]
    }

    /// The ordinal of the pod on this machine.
    pub fn ordinal_at(&self, machine: usize) -> Option<usize> {
        self.places.iter().position(|place| *place == machine)
    }

    /// Returns a machine that has no pod, if any.
    pub fn free(&self, hosts: &[Host]) -> Option<usize> {
        let is_free = |machine: &usize| {
            self.ordinal_at(*machine).is_none()
                && !self.ghosts.contains_key(machine)
                && hosts[*machine].power == PowerState::Off
        };
        (0..hosts.len()).find(is_free)
    }

    /// Configures a machine to run the pod with this ordinal.
    fn install(&self, host: &mut Host, ordinal: usize) {
        let own = ordinal as u32;
        let mut initial = self.naming.first(self.founders);
        let is_founder = own < self.founders;
        if !is_founder {
            initial.push(self.naming.peer(own));
        }
        host.flags.name = self.naming.peer(own).name;
        host.flags.initial = initial;
        // Only the first pods may bootstrap; any other one only joins.
        host.flags.state = match is_founder {
            true => InitialState::New,
            false => InitialState::Existing,
        };
        host.flags.set = Some(SetFlags {
            naming: self.naming.clone(),
            own,
            api: self.api.clone(),
        });
    }

    fn tell_all(&self, net: &Net, machines: usize, ordinal: usize) {
        for dialer in 0..machines {
            net.point(dialer, ordinal as u32, self.places[ordinal]);
        }
    }

    /// Moves an ordinal's pod to another machine. The caller updates the names.
    pub fn put_on(&mut self, hosts: &mut [Host], ordinal: usize, machine: usize, start_ms: u64) {
        self.places[ordinal] = machine;
        self.install(&mut hosts[machine], ordinal);
        hosts[machine].power = PowerState::On { start_ms };
    }

    /// Abandons the pod on this machine. It keeps running until `until_ms`.
    pub fn forget(&mut self, machine: usize, until_ms: u64) {
        self.ghosts.insert(machine, until_ms);
    }

    /// Returns whether any abandoned pod is still running.
    pub fn has_ghosts(&self) -> bool {
        !self.ghosts.is_empty()
    }

    /// Terminates all abandoned pods.
    pub fn end_ghosts(&mut self) {
        for until_ms in self.ghosts.values_mut() {
            *until_ms = 0;
        }
    }

    /// Runs one reconciliation step, which starts missing pods and stops surplus ones.
    pub fn turn(&mut self, hosts: &mut [Host], now_ms: u64) {
        let size = self.api.size() as usize;
        if self.size.0 != size {
            self.size = (size, now_ms);
        }
        let ends = now_ms >= self.size.1 + self.late_ms;
        for (ordinal, place) in self.places.iter().enumerate() {
            let host = &mut hosts[*place];
            match host.power {
                PowerState::Off if ordinal < size => host.power = PowerState::On { start_ms: now_ms },
                PowerState::On { .. } if ordinal >= size && ends => host.end_pod(now_ms),
                _ => {}
            }
        }
        self.ghosts.retain(|machine, until_ms| {
            let host = &mut hosts[*machine];
            if *until_ms <= now_ms && matches!(host.power, PowerState::On { .. }) {
                host.end_pod(now_ms);
            }
            let is_gone = host.power == PowerState::Off;
            if is_gone {
                // The volume is deleted with the pod.
                let fresh = host.fresh_volume();
                host.exchange(fresh);
            }
            !is_gone
        });
    }

    /// Returns whether the members and running pods are exactly the ordinals below the target size, and all are voters.
    pub fn is_whole(&self, hosts: &[Host]) -> bool {
        let size = self.api.size() as usize;
        let Some(leader) = leader(hosts) else { return false };
        let members = leader.members();
        let is_right = |ordinal: usize| {
            let name = self.naming.peer(ordinal as u32).name;
            let own = hosts[self.places[ordinal]].member().map(|member| member.id());
            let mut namesakes = members.iter().filter(|one| one.info.name == name);
            namesakes
                .next()
                .is_some_and(|one| one.votes && Some(one.id) == own)
        };
        let up = hosts.iter().filter(|host| host.power != PowerState::Off).count();
        members.len() == size && up == size && (0..size).all(is_right)
    }
}

/// Returns the leader with the highest term, if any.
pub fn leader(hosts: &[Host]) -> Option<Member> {
    let leading = hosts.iter().filter_map(|host| {
        let member = host.member()?;
        let standing = *member.standing().borrow();
        standing.leading.then_some((standing.term, member))
    });
    leading.max_by_key(|(term, _)| *term).map(|(_, member)| member)
}
