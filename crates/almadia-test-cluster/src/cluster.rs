//! Runs members that have preassigned IDs and dial each other by ID.

use crate::network::{Network, RecordedFrame, Route};
use crate::{GROUP, TestStorage, random};
use almadia_command::{ClusterId, ClusterVersion, MemberId};
use almadia_consensus::{Lane, PeerAddress};
use almadia_disk::{Disk, MemDisk, SplitDisk};
use almadia_identity::{Identity, InitialMember};
use almadia_member::node::{ForceNewCluster, Node, NodeError, NodeOptions, PeerIdentity, Random};
use almadia_member::{LeaderState, Limits, Member, WallClock};
use almadia_witness::MemoryStore;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// An in-process cluster.
pub struct TestCluster {
    network: Network,
    members: Arc<Mutex<ClusterTopology>>,
    disks: BTreeMap<MemberId, MemDisk>,
    /// The WAL disks of members with `--wal-dir`.
    pub wal_disks: BTreeMap<MemberId, MemDisk>,
    /// Each member's `--witness`, effective from its next start.
    pub witnesses: BTreeMap<MemberId, MemoryStore>,
    random: Random,
    /// Each member's limits at its next start.
    limits: Mutex<BTreeMap<MemberId, Limits>>,
    /// Each member's `--max-cluster-version` at its next start.
    versions_max: Mutex<BTreeMap<MemberId, ClusterVersion>>,
    wall_clocks: Mutex<BTreeMap<MemberId, WallClock>>,
    identities: Mutex<BTreeMap<MemberId, PeerIdentity>>,
}

impl TestCluster {
    /// Creates a cluster of `size` members without starting them.
    pub fn new(size: u64) -> Self {
        let ids: Vec<MemberId> = (1..=size).map(|number| MemberId(number * 11)).collect();
        let mut world = Self::on(BTreeMap::new());
        for id in &ids {
            world.install(*id, &ids);
        }
        world
    }

    fn on(disks: BTreeMap<MemberId, MemDisk>) -> Self {
        Self {
            network: Network::default(),
            members: Arc::default(),
            disks,
            wal_disks: BTreeMap::new(),
            witnesses: BTreeMap::new(),
            random: random(),
            limits: Mutex::default(),
            versions_max: Mutex::default(),
            wall_clocks: Mutex::default(),
            identities: Mutex::default(),
        }
    }

    /// Creates a cluster of the same members on other disks, without starting them.
    pub fn on_disks(&self, disks: BTreeMap<MemberId, MemDisk>) -> Self {
        Self {
            random: self.random.clone(),
            ..Self::on(disks)
        }
    }

    /// Creates a disk that contains only a member's identity.
    fn install(&mut self, id: MemberId, founders: &[MemberId]) {
        let founder = |id: &MemberId| InitialMember {
            id: *id,
            name: format!("m{id}"),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            is_awaited: false,
        };
        let identity = Identity {
            group: GROUP,
            cluster: ClusterId(1),
            member: id,
            name: format!("m{id}"),
            initial: founders.iter().map(founder).collect(),
        };
        let disk = MemDisk::new();
        identity.save(&disk).unwrap();
        self.disks.insert(id, disk);
    }

    /// Sets a member's resource limits for its next start only.
    pub fn limit(&self, id: MemberId, limits: Limits) {
        self.limits.lock().unwrap().insert(id, limits);
    }

    /// Caps the cluster version that a member supports, for its next start only.
    pub fn hold_version(&self, id: MemberId) {
        self.versions_max
            .lock()
            .unwrap()
            .insert(id, ClusterVersion::INITIAL);
    }

    /// Sets a member's wall clock, effective from its next start.
    pub fn set_wall_clock(&self, id: MemberId, clock: WallClock) {
        self.wall_clocks.lock().unwrap().insert(id, clock);
    }

    /// Returns a member's handshake identity.
    pub fn peer_identity(&self, id: MemberId) -> PeerIdentity {
        self.identities.lock().unwrap()[&id].clone()
    }

    /// Creates an empty disk for a member that was admitted with this ID.
    pub fn admit(&mut self, id: MemberId) {
        self.install(id, &[]);
    }

    /// Makes the member reachable only at this address.
    pub fn move_to(&self, id: MemberId, url: &str) {
        self.members.lock().unwrap().addresses.insert(id, url.to_owned());
        self.network.disconnect(|process, _| process == id.0);
    }

    /// A member's disk.
    pub fn disk(&self, id: MemberId) -> &MemDisk {
        &self.disks[&id]
    }

    /// Replaces a stopped member's disk.
    pub fn replace_disk(&mut self, id: MemberId, disk: MemDisk) {
        self.disks.insert(id, disk);
    }

    /// Returns the IDs of all members.
    pub fn ids(&self) -> Vec<MemberId> {
        self.disks.keys().copied().collect()
    }

    /// Starts all members.
    pub async fn start_all(&self) {
        for id in self.ids() {
            self.start(id).await;
        }
    }

    /// Starts a member from its current disk contents.
    pub async fn start(&self, id: MemberId) -> Member {
        self.start_with(id, TestStorage::default()).await
    }

    /// Starts a member with the given storage driver.
    pub async fn start_with(&self, id: MemberId, storage: TestStorage) -> Member {
        let force = ForceNewCluster::default();
        let started = self.try_start(id, storage, &force);
        started.await.unwrap()
    }

    /// Starts a member with `--force-new-cluster` options, and returns any startup error.
    pub async fn try_start(
        &self,
        id: MemberId,
        storage: TestStorage,
        force: &ForceNewCluster,
    ) -> Result<Member, NodeError> {
        let options = NodeOptions {
            limits: self.limits.lock().unwrap().remove(&id).unwrap_or_default(),
            ..NodeOptions::new(GROUP, format!("m{id}"))
        };
        let mut disk: Arc<dyn Disk> = Arc::new(self.disks[&id].clone());
        if let Some(wal) = self.wal_disks.get(&id) {
            disk = Arc::new(SplitDisk::new(disk, Arc::new(wal.clone())));
        }
        let mut opened = Node::open_with(options, disk, self.random.clone(), force)?;
        if let Some(version) = self.versions_max.lock().unwrap().remove(&id) {
            opened = opened.with_max_cluster_version(version);
        }
        if let Some(clock) = self.wall_clocks.lock().unwrap().get(&id) {
            opened = opened.with_wall_clock(clock.clone());
        }
        if let Some(store) = self.witnesses.get(&id) {
            opened = opened.with_witness(Arc::new(store.clone()));
        }
        let identity = opened.peer_identity().clone();
        self.identities.lock().unwrap().insert(id, identity);
        let members = self.members.clone();
        let route = move |to: &PeerAddress, lane| members.lock().unwrap().route(id, to, lane);
        let joining = opened.connect(self.network.dialer(route));
        let target_size = Box::new(watch::channel(None).1);
        let node = joining?.start(target_size, Box::new(storage)).await?;
        let member = node.member().clone();
        self.members.lock().unwrap().up.insert(id, node);
        Ok(member)
    }

    /// Returns a running member.
    pub fn member(&self, id: MemberId) -> Member {
        self.members.lock().unwrap().up[&id].member().clone()
    }

    /// Stops a member as a crash would: its peers see every connection break.
    pub async fn crash(&self, id: MemberId) {
        let node = self.members.lock().unwrap().up.remove(&id);
        self.network.disconnect(|process, _| process == id.0);
        if let Some(node) = node {
            node.member().abandon().await;
            self.members.lock().unwrap().down.push(node);
        }
    }

    /// Stops a member gracefully, like SIGTERM.
    pub async fn stop(&self, id: MemberId) {
        let node = self.members.lock().unwrap().up.remove(&id);
        node.unwrap().shutdown().await.unwrap();
    }

    /// Simulates a host failure: the member crashes, and connection attempts hang instead of being refused.
    pub async fn vanish(&self, id: MemberId) {
        self.network.links().vanished.insert(id);
        self.crash(id).await;
    }

    /// Sets whether a member is isolated so that connection attempts hang, as if its process were paused.
    pub fn silence(&self, id: MemberId, is_silent: bool) {
        self.isolate(id, is_silent);
        let vanished = &mut self.network.links().vanished;
        if is_silent {
            vanished.insert(id);
        } else {
            vanished.remove(&id);
        }
    }

    /// Sets the round-trip time between members. Call it before starting them.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.network.links().round_trip = round_trip;
    }

    /// Delays each frame on a lane by `pause`.
    pub fn slow_down(&self, lane: Lane, pause: Duration) {
        self.network.links().slow = Some((lane, pause));
    }

    /// Limits the bandwidth of each pipe from now on.
    pub fn throttle(&self, bytes_per_ms: usize) {
        self.network.links().bytes_per_ms = Some(bytes_per_ms);
    }

    /// Partitions a member from all others in both directions, or heals the partition.
    pub fn isolate(&self, id: MemberId, cut: bool) {
        {
            let mut members = self.members.lock().unwrap();
            for other in self.disks.keys().filter(|other| **other != id) {
                if cut {
                    members.cut.insert((id, *other));
                } else {
                    members.cut.remove(&(id, *other));
                }
            }
        }
        if cut {
            self.network.disconnect(|process, _| process == id.0);
        }
    }

    /// Partitions two members from each other in both directions, or heals the partition.
    pub fn part(&self, one: MemberId, other: MemberId, cut: bool) {
        {
            let mut members = self.members.lock().unwrap();
            for pair in [(one, other), (other, one)] {
                if cut {
                    members.cut.insert(pair);
                } else {
                    members.cut.remove(&pair);
                }
            }
        }
        if cut {
            self.network.disconnect(|from, to| (from, to) == (one.0, other.0));
        }
    }

    /// Starts recording frames.
    pub fn record_frames(&self) {
        self.network.links().recorded = Some(Vec::new());
    }

    /// The traffic recorded so far.
    pub fn recorded_frames(&self) -> Vec<RecordedFrame> {
        self.network.links().recorded.clone().unwrap_or_default()
    }

    /// Waits until all running, connected members agree on a leader.
    pub async fn leader(&self) -> MemberId {
        let limit = Duration::from_secs(20);
        let search = async {
            loop {
                let standings: Vec<_> = {
                    let up = &self.members.lock().unwrap().up;
                    up.values()
                        .map(|node| *node.member().standing().borrow())
                        .collect()
                };
                let newest = standings.iter().map(|standing| standing.term).max();
                let leads = |standing: &&LeaderState| standing.leading && Some(standing.term) == newest;
                if let Some(leader) = standings.iter().find(leads).and_then(|standing| standing.leader) {
                    return leader;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(limit, search)
            .await
            .expect("a leader within 20 s")
    }
}

/// The running members and the active network partitions.
#[derive(Default)]
struct ClusterTopology {
    up: BTreeMap<MemberId, Node>,
    /// Crashed members, kept so that a test holding a handle still gets responses.
    down: Vec<Node>,
    cut: BTreeSet<(MemberId, MemberId)>,
    /// The addresses of members that are reachable at only one address.
    addresses: BTreeMap<MemberId, String>,
}

impl ClusterTopology {
    /// A member has one process at a time, so its ID is also the process ID.
    fn route(&self, own: MemberId, to: &PeerAddress, lane: Lane) -> Option<Route> {
        let target = self.up.get(&to.member)?.member().clone();
        let is_cut = self.cut.contains(&(own, to.member)) || self.cut.contains(&(to.member, own));
        let address = self.addresses.get(&to.member);
        if is_cut || target.is_removed(own) || address.is_some_and(|address| !to.urls.contains(address)) {
            return None;
        }
        Some(Route {
            from: (own.0, own),
            to: (to.member.0, to.member),
            accept: Box::new(move |pipe| target.accept(lane, own, pipe)),
        })
    }
}
