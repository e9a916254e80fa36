//! Runs members for tests on in-memory disks, connected by pipes that can be cut.
//!
//! Everything runs on one thread with tokio's paused clock, so a test's seconds take no time and a busy machine changes
//! nothing. The log's writer and the keeper are tasks here, not threads.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

mod storage;

pub use storage::{SyncTime, TestStorage};

use almadia_command::{ClusterId, ClusterVersion, Command, DeleteRange, GroupId, Kind, MemberId, Put, Range};
use almadia_consensus::{DialError, Dialing, FRAME_BYTES_MAX, Lane, PeerAddress, PeerNetwork, Pipe};
use almadia_disk::{Disk, MemDisk, SplitDisk};
use almadia_member::identity::{Identity, InitialMember};
use almadia_member::node::{ForceNewCluster, Node, NodeError, NodeOptions, PeerIdentity, Random};
use almadia_member::{Limits, Member, Standing, WallClock};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The deployment of all members.
pub const GROUP: GroupId = GroupId([7; 16]);

/// The members that are up, and the links that are cut.
#[derive(Default)]
pub struct Links {
    up: BTreeMap<MemberId, Node>,
    /// Crashed members: a test that holds one still gets its answers.
    down: Vec<Node>,
    cut: BTreeSet<(MemberId, MemberId)>,
    pumps: Vec<(MemberId, MemberId, JoinHandle<()>)>,
    /// Where members are reached that do not take any address.
    addresses: BTreeMap<MemberId, String>,
    /// The frames that went over the pipes, when a test records them.
    carried: Option<Vec<RecordedFrame>>,
    /// Each frame of this lane takes so long.
    slow: Option<(Lane, Duration)>,
    /// The bandwidth of each pipe, if it is limited.
    bytes_per_ms: Option<usize>,
    /// Between members, on connections that are opened from now on.
    round_trip: Duration,
    /// Machines that are gone: a dial to them gets no answer for a long time.
    vanished: BTreeSet<MemberId>,
}

impl Links {
    fn transfer_time(&self, lane: Lane, bytes: usize) -> Option<Duration> {
        let slow = self.slow.filter(|(slow, _)| *slow == lane);
        let ms = self.bytes_per_ms.map(|rate| bytes / rate).filter(|ms| *ms > 0);
        let throttled = ms.map(|ms| Duration::from_millis(ms as u64));
        slow.map(|(_, pause)| pause).or(throttled)
    }
}

/// A dial to a machine that is gone gives up after this time.
const DIAL_MAX: Duration = Duration::from_secs(5);

/// A frame that went from one member to another.
#[derive(Clone, Copy, Debug)]
pub struct RecordedFrame {
    /// The lane of the connection.
    pub lane: Lane,
    /// The sender.
    pub from: MemberId,
    /// The receiver.
    pub to: MemberId,
    /// The size of the frame.
    pub bytes: usize,
}

type Shared = Arc<Mutex<Links>>;

/// One member's way to the others.
struct Wire {
    own: MemberId,
    links: Shared,
}

impl PeerNetwork for Wire {
    fn dial(&self, to: PeerAddress, lane: Lane) -> Dialing {
        let (own, links) = (self.own, self.links.clone());
        Box::pin(async move {
            if links.lock().unwrap().vanished.contains(&to.member) {
                tokio::time::sleep(DIAL_MAX).await;
            }
            let mut shared = links.lock().unwrap();
            let unreachable = || DialError::Unreachable {
                name: to.name.clone(),
                url: "pipe".to_owned(),
                reason: "down or cut".to_owned(),
            };
            let is_cut = shared.cut.contains(&(own, to.member)) || shared.cut.contains(&(to.member, own));
            let target = shared
                .up
                .get(&to.member)
                .filter(|_| !is_cut)
                .ok_or_else(unreachable)?
                .member()
                .clone();
            let address = shared.addresses.get(&to.member);
            if target.is_removed(own) || address.is_some_and(|address| !to.urls.contains(address)) {
                return Err(unreachable());
            }
            let (near, near_end) = Pipe::pair();
            let (far, far_end) = Pipe::pair();
            for (from, to, receive, send) in [
                (own, to.member, near_end.receive, far.send),
                (to.member, own, far.receive, near_end.send),
            ] {
                // Frames cross by a task that is stopped when the link is cut.
                let seen = links.clone();
                let mut receive = delayed(receive, shared.round_trip / 2);
                let pump = tokio::spawn(async move {
                    while let Some(frame) = receive.recv().await {
                        let bytes = frame.len();
                        assert!(
                            bytes <= FRAME_BYTES_MAX,
                            "a socket would not carry {bytes} bytes at once"
                        );
                        let pause = {
                            let mut seen = seen.lock().unwrap();
                            if let Some(carried) = &mut seen.carried {
                                carried.push(RecordedFrame {
                                    lane,
                                    from,
                                    to,
                                    bytes,
                                });
                            }
                            seen.transfer_time(lane, bytes)
                        };
                        if let Some(pause) = pause {
                            tokio::time::sleep(pause).await;
                        }
                        if send.send(frame).await.is_err() {
                            return;
                        }
                    }
                });
                shared.pumps.push((from, to, pump));
            }
            drop(shared);
            target.accept(lane, own, far_end);
            Ok(near)
        })
    }
}

/// Passes each frame on after `delay`, however many are on their way.
fn delayed(mut frames: mpsc::Receiver<Bytes>, delay: Duration) -> mpsc::Receiver<Bytes> {
    if delay.is_zero() {
        return frames;
    }
    let (depart, mut on_their_way) = mpsc::unbounded_channel();
    let (arrive, arrived) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Some(frame) = frames.recv().await {
            depart.send((Instant::now() + delay, frame)).ok()?;
        }
        Some(())
    });
    tokio::spawn(async move {
        while let Some((due, frame)) = on_their_way.recv().await {
            tokio::time::sleep_until(due).await;
            arrive.send(frame).await.ok()?;
        }
        Some(())
    });
    arrived
}

/// A cluster in one process.
pub struct TestCluster {
    links: Shared,
    disks: BTreeMap<MemberId, MemDisk>,
    /// For members with `--wal-dir`.
    pub wal_disks: BTreeMap<MemberId, MemDisk>,
    random: Random,
    /// Each member's limits at its next start.
    limits: Mutex<BTreeMap<MemberId, Limits>>,
    /// Each member's `--max-cluster-version` at its next start.
    versions_max: Mutex<BTreeMap<MemberId, ClusterVersion>>,
    wall_clocks: Mutex<BTreeMap<MemberId, WallClock>>,
    identities: Mutex<BTreeMap<MemberId, PeerIdentity>>,
}

impl TestCluster {
    /// A world with this many members, none of them started.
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
            links: Shared::default(),
            disks,
            wal_disks: BTreeMap::new(),
            random: random(),
            limits: Mutex::default(),
            versions_max: Mutex::default(),
            wall_clocks: Mutex::default(),
            identities: Mutex::default(),
        }
    }

    /// The same members on these disks, none of them started.
    pub fn on_disks(&self, disks: BTreeMap<MemberId, MemDisk>) -> Self {
        Self {
            random: self.random.clone(),
            ..Self::on(disks)
        }
    }

    /// A disk on which nothing is but the identity of a member of the cluster.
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

    /// Bounds what a member may hold, at its next start only.
    pub fn limit(&self, id: MemberId, limits: Limits) {
        self.limits.lock().unwrap().insert(id, limits);
    }

    /// Makes a member hold the cluster version back, at its next start only.
    pub fn hold_version(&self, id: MemberId) {
        self.versions_max
            .lock()
            .unwrap()
            .insert(id, ClusterVersion::INITIAL);
    }

    /// Gives a member a wall clock, from its next start on.
    pub fn set_wall_clock(&self, id: MemberId, clock: WallClock) {
        self.wall_clocks.lock().unwrap().insert(id, clock);
    }

    /// What a member says in handshakes.
    pub fn peer_identity(&self, id: MemberId) -> PeerIdentity {
        self.identities.lock().unwrap()[&id].clone()
    }

    /// An empty disk for a member that was admitted under this id; it is started like the others.
    pub fn admit(&mut self, id: MemberId) {
        self.install(id, &[]);
    }

    /// From now on only peers that know this address reach the member.
    pub fn move_to(&self, id: MemberId, url: &str) {
        self.links.lock().unwrap().addresses.insert(id, url.to_owned());
        self.break_pumps(|from, to| from == id || to == id);
    }

    /// A member's disk.
    pub fn disk(&self, id: MemberId) -> &MemDisk {
        &self.disks[&id]
    }

    /// Gives a stopped member another disk.
    pub fn replace_disk(&mut self, id: MemberId, disk: MemDisk) {
        self.disks.insert(id, disk);
    }

    /// All members' ids.
    pub fn ids(&self) -> Vec<MemberId> {
        self.disks.keys().copied().collect()
    }

    /// Starts all members.
    pub async fn start_all(&self) {
        for id in self.ids() {
            self.start(id).await;
        }
    }

    /// Starts a member on whatever its disk holds.
    pub async fn start(&self, id: MemberId) -> Member {
        self.start_with(id, TestStorage::default()).await
    }

    /// Starts a member with the given storage driver.
    pub async fn start_with(&self, id: MemberId, tasks: TestStorage) -> Member {
        let force = ForceNewCluster::default();
        let started = self.try_start(id, tasks, &force);
        started.await.unwrap()
    }

    /// The same with a request for a new cluster, and with the error of a failed start.
    pub async fn try_start(
        &self,
        id: MemberId,
        tasks: TestStorage,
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
        let identity = opened.peer_identity().clone();
        self.identities.lock().unwrap().insert(id, identity);
        let joining = opened.connect(Arc::new(Wire {
            own: id,
            links: self.links.clone(),
        }));
        let target_size = Box::new(watch::channel(None).1);
        let node = joining?.start(target_size, Box::new(tasks)).await?;
        let member = node.member().clone();
        self.links.lock().unwrap().up.insert(id, node);
        Ok(member)
    }

    /// A member that is up.
    pub fn member(&self, id: MemberId) -> Member {
        self.links.lock().unwrap().up[&id].member().clone()
    }

    /// Stops a member as a crash would: its peers see every connection break.
    pub async fn crash(&self, id: MemberId) {
        let node = self.links.lock().unwrap().up.remove(&id);
        self.break_pumps(|from, to| from == id || to == id);
        if let Some(node) = node {
            node.member().abandon().await;
            self.links.lock().unwrap().down.push(node);
        }
    }

    /// Stops a member in order, as SIGTERM does.
    pub async fn stop(&self, id: MemberId) {
        let node = self.links.lock().unwrap().up.remove(&id);
        node.unwrap().shutdown().await.unwrap();
    }

    /// Crashes a member's whole machine: it does not even refuse connections.
    pub async fn vanish(&self, id: MemberId) {
        self.links.lock().unwrap().vanished.insert(id);
        self.crash(id).await;
    }

    /// Isolates a member so that a dial to it hangs, as to a paused process, or ends that.
    pub fn silence(&self, id: MemberId, is_silent: bool) {
        self.isolate(id, is_silent);
        let vanished = &mut self.links.lock().unwrap().vanished;
        if is_silent {
            vanished.insert(id);
        } else {
            vanished.remove(&id);
        }
    }

    /// Sets the round trip between members; call it before they start.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.links.lock().unwrap().round_trip = round_trip;
    }

    /// From now on each frame of a lane takes so long.
    pub fn slow_down(&self, lane: Lane, pause: Duration) {
        self.links.lock().unwrap().slow = Some((lane, pause));
    }

    /// Limits the bandwidth of each pipe from now on.
    pub fn throttle(&self, bytes_per_ms: usize) {
        self.links.lock().unwrap().bytes_per_ms = Some(bytes_per_ms);
    }

    /// Cuts or heals both directions between a member and all others.
    pub fn isolate(&self, id: MemberId, cut: bool) {
        {
            let mut links = self.links.lock().unwrap();
            for other in self.disks.keys().filter(|other| **other != id) {
                if cut {
                    links.cut.insert((id, *other));
                } else {
                    links.cut.remove(&(id, *other));
                }
            }
        }
        if cut {
            self.break_pumps(|from, to| from == id || to == id);
        }
    }

    /// Cuts or heals both directions between two members.
    pub fn part(&self, one: MemberId, other: MemberId, cut: bool) {
        {
            let mut links = self.links.lock().unwrap();
            for pair in [(one, other), (other, one)] {
                if cut {
                    links.cut.insert(pair);
                } else {
                    links.cut.remove(&pair);
                }
            }
        }
        if cut {
            self.break_pumps(|from, to| [(one, other), (other, one)].contains(&(from, to)));
        }
    }

    fn break_pumps(&self, hit: impl Fn(MemberId, MemberId) -> bool) {
        let mut links = self.links.lock().unwrap();
        links.pumps.retain(|(from, to, pump)| {
            if hit(*from, *to) {
                pump.abort();
            }
            !pump.is_finished() && !hit(*from, *to)
        });
    }

    /// From now on frames are written down.
    pub fn record_frames(&self) {
        self.links.lock().unwrap().carried = Some(Vec::new());
    }

    /// The traffic recorded so far.
    pub fn recorded_frames(&self) -> Vec<RecordedFrame> {
        self.links.lock().unwrap().carried.clone().unwrap_or_default()
    }

    /// Waits for a leader that all members see that are up and not cut off.
    pub async fn leader(&self) -> MemberId {
        let limit = Duration::from_secs(20);
        let search = async {
            loop {
                let standings: Vec<_> = {
                    let up = &self.links.lock().unwrap().up;
                    up.values()
                        .map(|node| *node.member().standing().borrow())
                        .collect()
                };
                let newest = standings.iter().map(|standing| standing.term).max();
                let leads = |standing: &&Standing| standing.leading && Some(standing.term) == newest;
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

/// Random numbers, the same in each run. Each is lower than the one before: the harder case for comparing the tickets of two
/// starts.
pub fn random() -> Random {
    let drawn = AtomicU32::new(0);
    Arc::new(move || {
        let drawn = drawn.fetch_add(1, Ordering::Relaxed);
        u64::from(u32::MAX - drawn) << 32 | u64::from(drawn.wrapping_mul(0x9e37_79b9))
    })
}

/// Drops the log behind a checkpoint, for good: as long as a follower that has just gone may still be read for, consensus keeps it.
pub async fn drop_log(member: &Member) {
    for round in 0..3 {
        member.propose(put("dropped", &round.to_string())).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        member.checkpoint_and_purge_all().await.unwrap();
    }
}

/// A put.
pub fn put(key: &str, value: &str) -> Command {
    let (key, value) = (
        Bytes::copy_from_slice(key.as_bytes()),
        Bytes::copy_from_slice(value.as_bytes()),
    );
    Kind::Put(Put {
        key,
        value,
        ..Put::default()
    })
    .into()
}

/// A command that deletes one key.
pub fn delete(key: &str) -> Command {
    Kind::DeleteRange(DeleteRange {
        key: Bytes::copy_from_slice(key.as_bytes()),
        ..DeleteRange::default()
    })
    .into()
}

/// A linearizable get through one member.
pub async fn get(member: &Member, key: &str) -> Option<Vec<u8>> {
    member.read_barrier().await.expect("a read is confirmed");
    let range = Range {
        key: Bytes::copy_from_slice(key.as_bytes()),
        ..Range::default()
    };
    let answer = member
        .view()
        .range(&range)
        .expect("a range of the present is readable");
    answer.records.first().map(|record| record.value().to_vec())
}
