//! Simulates the peer network with delays, stalls, broken connections, and one-way or two-way partitions.
//!
//! Connections are ordered and reliable, as the peer protocol requires. Packet loss causes a stall or a disconnect, and
//! frames are never skipped or duplicated. Frames may be reordered across connections, including successive ones.

mod dial;

pub use dial::SimDialer;

use crate::rng::SeededRng;
use crate::trace::Trace;
use almadia_command::{LogIndex, MemberId, Term};
use almadia_consensus::internal::announced_position;
use almadia_consensus::{Lane, PIPE_FRAMES_MAX, brings_own_term, vote_given, vote_question};
use almadia_member::node::{PeerAcceptor, PeerIdentity};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};

#[doc(hidden)]
pub use self::{GrantedVote as VoteGiven, SimListener as Door};

#[doc(hidden)]
pub use self::SimDialer as Wire;

/// Polling interval for a partitioned link.
const LOOK: Duration = Duration::from_millis(20);

/// Zero-based index of a machine.
pub type HostIndex = usize;

/// The additional delay in milliseconds, by sender, receiver and lane.
pub(crate) type LinkDelays = BTreeMap<(HostIndex, HostIndex, Lane), u64>;

/// Latency and loss parameters of the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkConditions {
    /// Minimum delay of a frame.
    pub delay_ms: u64,
    /// Maximum additional random delay.
    pub spread_ms: u64,
    /// Probability, per mille, that a frame is lost and retransmitted.
    pub loss_per_mille: u64,
    /// Additional delay of a retransmitted frame.
    pub resend_ms: u64,
    /// Probability, per mille, that a lost frame breaks the connection.
    pub break_per_mille: u64,
    /// Whether to hold back a leader's frames, starting with the first that has an entry of its own term.
    pub holds_own: bool,
}

impl Default for NetworkConditions {
    fn default() -> Self {
        Self {
            delay_ms: 0,
            spread_ms: 4,
            loss_per_mille: 0,
            resend_ms: 200,
            break_per_mille: 0,
            holds_own: false,
        }
    }
}

/// The simulated network. Clones share their state.
#[derive(Clone)]
pub struct Net {
    handle: Handle,
    base: Instant,
    trace: Trace,
    state: Arc<Mutex<NetworkState>>,
}

struct NetworkState {
    rng: SeededRng,
    network_conditions: NetworkConditions,
    /// The bandwidth of each connection that carries entries or snapshots.
    bytes_per_ms: Option<u64>,
    link_delays: LinkDelays,
    doors: BTreeMap<HostIndex, SimListener>,
    /// Maps (dialer, pod ordinal) to the resolved machine. Names are resolved on each dial and may be stale.
    names: BTreeMap<(HostIndex, u32), HostIndex>,
    /// Machines without power. Their peers receive nothing, not even connection resets.
    silent: BTreeSet<HostIndex>,
    /// Partitioned (sender, receiver) pairs.
    cut: BTreeSet<(HostIndex, HostIndex)>,
    /// (Dialer, listener) pairs that have completed a handshake since their last restart or connection reset.
    dialed: BTreeSet<(HostIndex, HostIndex)>,
    pumps: Vec<ForwardingTask>,
    frames: u64,
    given: Vec<GrantedVote>,
    announcements: Vec<SentAnnouncement>,
    /// Number of disk replacements per machine.
    disks: BTreeMap<HostIndex, u64>,
}

/// A member's listener for peer connections.
#[derive(Clone)]
pub struct SimListener {
    /// The member's identity.
    pub identity: PeerIdentity,
    /// Handles accepted connections.
    pub acceptor: PeerAcceptor,
}

impl NetworkState {
    fn disk(&self, host: HostIndex) -> u64 {
        self.disks.get(&host).copied().unwrap_or_default()
    }
}

/// The task that forwards one direction of a connection.
struct ForwardingTask {
    from: HostIndex,
    to: HostIndex,
    /// Whether the direction is from dialer to listener.
    is_outward: bool,
    lane: Lane,
    /// Number of frames delivered.
    delivered: Arc<AtomicU64>,
    handle: AbortHandle,
}

/// A vote that a member on this machine has sent to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrantedVote {
    /// The voter's machine.
    pub host: HostIndex,
    /// The term of the vote.
    pub term: Term,
    /// The candidate.
    pub member: MemberId,
}

/// A position up to which a leader on this machine has let a follower commit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SentAnnouncement {
    pub(crate) host: HostIndex,
    pub(crate) leader: MemberId,
    pub(crate) follower: MemberId,
    pub(crate) index: LogIndex,
    pub(crate) term: Term,
}

/// IDs of the vote requests sent over one connection, for matching responses.
type PendingVoteRequests = Arc<Mutex<BTreeSet<u64>>>;

/// One direction of a connection.
struct DirectedLink {
    from: HostIndex,
    to: HostIndex,
    from_member: MemberId,
    to_member: MemberId,
    lane: Lane,
    /// Whether the direction is from dialer to listener.
    is_outward: bool,
    asked: PendingVoteRequests,
    /// The sender's disk generation. Frames queue during a partition and may outlive the disk.
    disk: u64,
}

impl Net {
    /// Creates a network on the given runtime, whose clock started at `base`.
    pub fn new((handle, base): (Handle, Instant), rng: SeededRng, trace: Trace) -> Self {
        let state = NetworkState {
            rng,
            network_conditions: NetworkConditions::default(),
            bytes_per_ms: None,
            link_delays: LinkDelays::new(),
            doors: BTreeMap::new(),
            names: BTreeMap::new(),
            silent: BTreeSet::new(),
            cut: BTreeSet::new(),
            dialed: BTreeSet::new(),
            pumps: Vec::new(),
            frames: 0,
            given: Vec::new(),
            announcements: Vec::new(),
            disks: BTreeMap::new(),
        };
        Self {
            handle,
            base,
            trace,
            state: Arc::new(Mutex::new(state)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, NetworkState> {
        self.state
            .lock()
            .expect("nobody panics while holding the network")
    }

    /// The URL of a machine.
    pub fn url(host: HostIndex) -> String {
        format!("sim://m{host}")
    }

    /// Makes `dialer` resolve the pod with this ordinal to machine `to`.
    pub fn point(&self, dialer: HostIndex, ordinal: u32, to: HostIndex) {
        self.lock().names.insert((dialer, ordinal), to);
    }

    /// Returns the machine to which `dialer` resolves the pod with this ordinal.
    pub fn finds(&self, dialer: HostIndex, ordinal: u32) -> Option<HostIndex> {
        self.lock().names.get(&(dialer, ordinal)).copied()
    }

    /// Returns whether `dialer` has an open outbound connection to `to`.
    pub fn is_connected(&self, dialer: HostIndex, to: HostIndex) -> bool {
        self.lock().pumps.iter().any(|pump| {
            (pump.from, pump.to, pump.is_outward) == (dialer, to, true) && !pump.handle.is_finished()
        })
    }

    /// Returns the number of frames that a machine has received in an ongoing snapshot transfer.
    pub(crate) fn snapshot_frames(&self, to: HostIndex) -> Option<u64> {
        let state = self.lock();
        let transfers = state.pumps.iter().filter(|pump| {
            (pump.to, pump.lane, pump.is_outward) == (to, Lane::Snapshot, true) && !pump.handle.is_finished()
        });
        transfers.map(|pump| pump.delivered.load(Ordering::Relaxed)).max()
    }

    fn host_of(&self, dialer: HostIndex, url: &str) -> Option<HostIndex> {
        let name = url.strip_prefix("sim://m")?;
        match name.strip_prefix('-') {
            Some(ordinal) => self.finds(dialer, ordinal.parse().ok()?),
            None => name.parse().ok(),
        }
    }

    /// Starts accepting connections to this machine.
    pub fn listen(&self, host: HostIndex, door: SimListener) {
        let mut state = self.lock();
        state.silent.remove(&host);
        state.doors.insert(host, door);
    }

    /// Stops listening on a machine. Its connections are closed, unless it is silent because it lost power.
    pub fn leave(&self, host: HostIndex, is_silent: bool) {
        let mut state = self.lock();
        state.doors.remove(&host);
        state.dialed.retain(|(one, other)| *one != host && *other != host);
        if is_silent {
            state.silent.insert(host);
        }
    }

    /// Closes all listeners.
    pub fn close(&self) {
        // Dropping a listener may drop a member, which locks the network, so release the lock first.
        let doors = std::mem::take(&mut self.lock().doors);
        drop(doors);
    }

    /// Blocks or unblocks traffic in one direction of a link.
    pub fn cut(&self, from: HostIndex, to: HostIndex, is_cut: bool) {
        let mut state = self.lock();
        if is_cut {
            state.cut.insert((from, to));
        } else {
            state.cut.remove(&(from, to));
        }
    }

    /// Removes all partitions and restores normal conditions.
    pub fn heal(&self) {
        let mut state = self.lock();
        state.cut.clear();
        state.link_delays.clear();
        state.bytes_per_ms = None;
        state.network_conditions = NetworkConditions::default();
    }

    /// Returns whether frames from `from` to `to` are blocked.
    pub fn is_cut(&self, from: HostIndex, to: HostIndex) -> bool {
        self.lock().cut.contains(&(from, to))
    }

    /// Whether the network has normal conditions.
    pub fn is_fair(&self) -> bool {
        self.has_normal_latency() && !self.is_throttled()
    }

    pub(crate) fn has_normal_latency(&self) -> bool {
        let state = self.lock();
        state.network_conditions == NetworkConditions::default() && state.link_delays.is_empty()
    }

    pub(crate) fn set_link_delays(&self, delays: LinkDelays) {
        self.lock().link_delays = delays;
    }

    pub(crate) fn throttle(&self, bytes_per_ms: Option<u64>) {
        self.lock().bytes_per_ms = bytes_per_ms;
    }

    pub(crate) fn is_throttled(&self) -> bool {
        self.lock().bytes_per_ms.is_some()
    }

    fn transmission_time(&self, lane: Lane, frame: &Bytes) -> Duration {
        let rate = self
            .lock()
            .bytes_per_ms
            .filter(|_| matches!(lane, Lane::Append | Lane::Snapshot));
        Duration::from_micros(rate.map_or(0, |rate| frame.len() as u64 * 1000 / rate))
    }

    /// Returns the maximum round-trip time, or `None` while frames are being lost or withheld.
    pub(crate) fn round_trip_ms_max(&self) -> Option<u64> {
        let conditions = self.lock().network_conditions;
        let delivers = conditions.loss_per_mille == 0 && !conditions.holds_own && !self.is_throttled();
        let link_ms = self.lock().link_delays.values().copied().max().unwrap_or(0);
        delivers.then_some(2 * (conditions.delay_ms + conditions.spread_ms + link_ms))
    }

    /// Sets the network conditions.
    pub fn set_weather(&self, network_conditions: NetworkConditions) {
        self.lock().network_conditions = network_conditions;
    }

    /// Resets the connections selected by `hit`, like a firewall that loses its state.
    pub fn break_connections(&self, hit: impl Fn(HostIndex, HostIndex) -> bool) {
        let is_hit = |one, other| hit(one, other) || hit(other, one);
        let mut state = self.lock();
        state.dialed.retain(|(one, other)| !is_hit(*one, *other));
        state.pumps.retain(|pump| {
            if is_hit(pump.from, pump.to) {
                pump.handle.abort();
                return false;
            }
            !pump.handle.is_finished()
        });
    }

    /// Returns the number of frames delivered so far.
    pub fn frames(&self) -> u64 {
        self.lock().frames
    }

    /// Returns a random delay for a client message.
    pub fn client_delay(&self) -> Duration {
        let mut state = self.lock();
        let spread = state.network_conditions.spread_ms;
        Duration::from_millis(state.rng.between(0, spread))
    }

    /// Returns the delay of the next frame, or `None` if it breaks the connection.
    fn draw(&self, from: HostIndex, to: HostIndex, lane: Lane) -> Option<Duration> {
        let mut state = self.lock();
        let network_conditions = state.network_conditions;
        let mut ms = network_conditions.delay_ms + state.rng.below(network_conditions.spread_ms + 1);
        ms += state.link_delays.get(&(from, to, lane)).unwrap_or(&0);
        if network_conditions.loss_per_mille > 0 && state.rng.per_mille(network_conditions.loss_per_mille) {
            if state.rng.per_mille(network_conditions.break_per_mille) {
                return None;
            }
            ms += network_conditions.resend_ms;
        }
        Some(Duration::from_millis(ms))
    }

    /// Records that a machine's disk was replaced.
    pub fn has_other_disk(&self, host: HostIndex) {
        *self.lock().disks.entry(host).or_default() += 1;
    }

    /// Takes the votes that were sent since the last call.
    pub fn take_given(&self) -> Vec<GrantedVote> {
        std::mem::take(&mut self.lock().given)
    }

    pub(crate) fn take_announcements(&self) -> Vec<SentAnnouncement> {
        std::mem::take(&mut self.lock().announcements)
    }

    /// Inspects an outgoing frame for votes and announcements.
    fn overhear(&self, road: &DirectedLink, frame: &Bytes) {
        if road.lane == Lane::Append
            && road.is_outward
            && let Some((index, term)) = announced_position(frame)
        {
            self.lock().announcements.push(SentAnnouncement {
                host: road.from,
                leader: road.from_member,
                follower: road.to_member,
                index,
                term,
            });
        }
        if road.lane != Lane::Control {
            return;
        }
        let mut asked = road
            .asked
            .lock()
            .expect("nobody panics while holding what was asked");
        if road.is_outward {
            asked.extend(vote_question(frame));
        } else if !asked.is_empty()
            && let Some((number, term, member)) = vote_given(frame)
            && asked.remove(&number)
        {
            let host = road.from;
            let mut state = self.lock();
            if state.disk(host) == road.disk {
                state.given.push(GrantedVote { host, term, member });
            }
        }
    }

    fn tell(&self, text: String) {
        self.trace.tell(self.base.elapsed().as_millis() as u64, text);
    }

    fn is_silent(&self, host: HostIndex) -> bool {
        self.lock().silent.contains(&host)
    }

    /// Returns whether the next frame is held back because of its contents.
    fn is_held(&self, way: &DirectedLink, next: Option<&(Instant, Bytes)>) -> bool {
        way.lane == Lane::Append
            && way.is_outward
            && self.lock().network_conditions.holds_own
            && next.is_some_and(|(_, frame)| brings_own_term(frame))
    }

    fn carried(&self, from: HostIndex, to: HostIndex, lane: Lane, frame: &Bytes) {
        self.lock().frames += 1;
        let sum = u64::from(crc32c::crc32c(frame));
        self.trace
            .note(&[from as u64, to as u64, lane as u64, frame.len() as u64, sum]);
    }

    /// Forwards frames in one direction of a connection.
    async fn pump(
        self,
        way: DirectedLink,
        mut receive: mpsc::Receiver<Bytes>,
        send: mpsc::Sender<Bytes>,
        delivered: Arc<AtomicU64>,
    ) {
        let DirectedLink { from, to, lane, .. } = way;
        let mut road: VecDeque<(Instant, Bytes)> = VecDeque::new();
        let mut last = Instant::now();
        let mut has_ended = false;
        let sends_snapshot = lane == Lane::Snapshot && way.is_outward;
        if sends_snapshot {
            self.tell(format!("m{from} begins to send m{to} a snapshot"));
        }
        // Run until the sender has closed and all frames are delivered. Even an idle receiver sees the close.
        while !(has_ended && road.is_empty()) {
            let due = road.front().map(|(at, _)| *at);
            let room = !has_ended && road.len() < PIPE_FRAMES_MAX;
            tokio::select! {
                biased;
                () = send.closed() => break,
                () = sleep_until(due.unwrap_or(last)), if due.is_some() => {
                    if self.is_cut(from, to) || self.is_silent(to) || self.is_held(&way, road.front()) {
                        sleep(LOOK).await;
                        continue;
                    }
                    let Some((_, frame)) = road.pop_front() else { continue };
                    self.carried(from, to, lane, &frame);
                    delivered.fetch_add(1, Ordering::Relaxed);
                    if send.send(frame).await.is_err() {
                        break;
                    }
                }
                frame = receive.recv(), if room => match frame {
                    Some(frame) => {
                        self.overhear(&way, &frame);
                        let Some(delay) = self.draw(from, to, lane) else {
                            self.break_connections(|one, other| (one, other) == (from, to));
                            return;
                        };
                        last = last.max(Instant::now() + delay) + self.transmission_time(lane, &frame);
                        road.push_back((last, frame));
                    }
                    None => has_ended = true,
                },
            }
        }
        if sends_snapshot {
            self.tell(format!("m{from} sends m{to} no more of a snapshot"));
        }
        self.wait_for_close(&way).await;
    }

    fn carry(&self, road: DirectedLink, receive: mpsc::Receiver<Bytes>, send: mpsc::Sender<Bytes>) {
        let (from, to, is_outward, lane) = (road.from, road.to, road.is_outward, road.lane);
        let delivered = Arc::<AtomicU64>::default();
        let pump = self.clone().pump(road, receive, send, Arc::clone(&delivered));
        let pump = self.handle.spawn(pump);
        let mut state = self.lock();
        // Each handle keeps its task's memory alive until it is dropped.
        state.pumps.retain(|pump| !pump.handle.is_finished());
        state.pumps.push(ForwardingTask {
            from,
            to,
            is_outward,
            lane,
            delivered,
            handle: pump.abort_handle(),
        });
    }
}
