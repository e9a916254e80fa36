//! Simulates the members' network: delays, stalls, broken connections, cuts in one or both directions.
//!
//! It carries frames of ordered, reliable connections, as the members' protocol requires: a lost packet is a stall or a broken connection,
//! never a gap, and a duplicate packet never reaches a member. Across connections, and from one connection to the next, frames may overtake
//! each other.

mod dial;

pub use dial::Wire;

use crate::chance::Chance;
use crate::trace::Trace;
use almadia_command::{MemberId, Term};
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

/// Time between two looks at a link that is cut.
const LOOK: Duration = Duration::from_millis(20);

/// Which machine, from 0.
pub type HostIndex = usize;

/// How frames travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkConditions {
    /// Every frame takes this long at least.
    pub delay_ms: u64,
    /// And up to this much more.
    pub spread_ms: u64,
    /// Of a thousand frames, this many are lost and sent again.
    pub loss_per_mille: u64,
    /// The delay of a frame that is sent again.
    pub resend_ms: u64,
    /// Of a thousand lost frames, this many break the connection.
    pub break_per_mille: u64,
    /// A leader's frames wait from the first one that has an entry of its own term.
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

/// The network. Clones are the same network.
#[derive(Clone)]
pub struct Net {
    handle: Handle,
    base: Instant,
    trace: Trace,
    state: Arc<Mutex<State>>,
}

struct State {
    chance: Chance,
    network_conditions: NetworkConditions,
    doors: BTreeMap<HostIndex, Door>,
    /// The machine on which a dialer finds the pod of an ordinal. Names are resolved at each dial, and may be stale.
    names: BTreeMap<(HostIndex, u32), HostIndex>,
    /// Machines without power: their peers receive nothing, not even the end of connections.
    silent: BTreeSet<HostIndex>,
    /// Pairs of sender and receiver that are cut: no frame arrives.
    cut: BTreeSet<(HostIndex, HostIndex)>,
    /// Pairs of dialer and listener: members that have shaken hands since both started, and since their connections last broke.
    dialed: BTreeSet<(HostIndex, HostIndex)>,
    pumps: Vec<Pump>,
    frames: u64,
    /// How often connections were broken.
    resets: u64,
    given: Vec<VoteGiven>,
    /// How often a machine has got another disk.
    disks: BTreeMap<HostIndex, u64>,
}

/// Where connections to a member come in.
#[derive(Clone)]
pub struct Door {
    /// The member's identity.
    pub identity: PeerIdentity,
    /// Takes accepted connections.
    pub acceptor: PeerAcceptor,
}

impl State {
    fn disk(&self, host: HostIndex) -> u64 {
        self.disks.get(&host).copied().unwrap_or_default()
    }
}

/// What carries one direction of a connection.
struct Pump {
    from: HostIndex,
    to: HostIndex,
    /// Whether it carries frames from the dialer.
    is_outward: bool,
    lane: Lane,
    /// The frames that have arrived.
    delivered: Arc<AtomicU64>,
    handle: AbortHandle,
}

/// A vote that a member on this machine has sent to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteGiven {
    /// Its machine.
    pub host: HostIndex,
    /// Its term.
    pub term: Term,
    /// The candidate.
    pub member: MemberId,
}

/// The vote requests sent over one connection, by number: answers refer to these.
type Asked = Arc<Mutex<BTreeSet<u64>>>;

/// One direction of a connection.
struct Road {
    from: HostIndex,
    to: HostIndex,
    from_member: MemberId,
    to_member: MemberId,
    lane: Lane,
    /// Whether it carries frames from the dialer.
    is_outward: bool,
    asked: Asked,
    /// The disk of the sender's machine when it sent these frames: frames wait while the link is cut, and may outlive the disk.
    disk: u64,
}

impl Net {
    /// A network that carries frames on this runtime, with a clock that was at `base` in the beginning.
    pub fn new((handle, base): (Handle, Instant), chance: Chance, trace: Trace) -> Self {
        let state = State {
            chance,
            network_conditions: NetworkConditions::default(),
            doors: BTreeMap::new(),
            names: BTreeMap::new(),
            silent: BTreeSet::new(),
            cut: BTreeSet::new(),
            dialed: BTreeSet::new(),
            pumps: Vec::new(),
            frames: 0,
            resets: 0,
            given: Vec::new(),
            disks: BTreeMap::new(),
        };
        Self {
            handle,
            base,
            trace,
            state: Arc::new(Mutex::new(state)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state
            .lock()
            .expect("nobody panics while holding the network")
    }

    /// The URL of a machine.
    pub fn url(host: HostIndex) -> String {
        format!("sim://m{host}")
    }

    /// Makes `dialer` find the pod of an ordinal there from now on.
    pub fn point(&self, dialer: HostIndex, ordinal: u32, to: HostIndex) {
        self.lock().names.insert((dialer, ordinal), to);
    }

    /// The machine on which a dialer finds the pod of an ordinal.
    pub fn finds(&self, dialer: HostIndex, ordinal: u32) -> Option<HostIndex> {
        self.lock().names.get(&(dialer, ordinal)).copied()
    }

    /// Whether a machine has an open connection to another one that it dialed.
    pub fn is_connected(&self, dialer: HostIndex, to: HostIndex) -> bool {
        self.lock().pumps.iter().any(|pump| {
            (pump.from, pump.to, pump.is_outward) == (dialer, to, true) && !pump.handle.is_finished()
        })
    }

    /// The frames that a machine has received in a snapshot transfer that is still open.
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

    /// Accepts connections to this machine from now on.
    pub fn listen(&self, host: HostIndex, door: Door) {
        let mut state = self.lock();
        state.silent.remove(&host);
        state.doors.insert(host, door);
    }

    /// Accepts no more connections there. A machine without power is silent; else its system ends the connections.
    pub fn leave(&self, host: HostIndex, is_silent: bool) {
        let mut state = self.lock();
        state.doors.remove(&host);
        state.dialed.retain(|(one, other)| *one != host && *other != host);
        if is_silent {
            state.silent.insert(host);
        }
    }

    /// Accepts no more connections anywhere.
    pub fn close(&self) {
        // Dropping a door may drop a member, which locks the network. So this must not happen under the lock.
        let doors = std::mem::take(&mut self.lock().doors);
        drop(doors);
    }

    /// Cuts or heals one direction.
    pub fn cut(&self, from: HostIndex, to: HostIndex, is_cut: bool) {
        let mut state = self.lock();
        if is_cut {
            state.cut.insert((from, to));
        } else {
            state.cut.remove(&(from, to));
        }
    }

    /// Heals everything.
    pub fn heal(&self) {
        let mut state = self.lock();
        state.cut.clear();
        state.network_conditions = NetworkConditions::default();
    }

    /// Whether frames get from one to the other.
    pub fn is_cut(&self, from: HostIndex, to: HostIndex) -> bool {
        self.lock().cut.contains(&(from, to))
    }

    /// Whether the network has normal conditions.
    pub fn is_fair(&self) -> bool {
        self.lock().network_conditions == NetworkConditions::default()
    }

    /// The longest round trip; none while frames are lost or held back.
    pub(crate) fn round_trip_ms_max(&self) -> Option<u64> {
        let conditions = self.lock().network_conditions;
        let delivers = conditions.loss_per_mille == 0 && !conditions.holds_own;
        delivers.then_some(2 * (conditions.delay_ms + conditions.spread_ms))
    }

    /// How frames travel from now on.
    pub fn set_weather(&self, network_conditions: NetworkConditions) {
        self.lock().network_conditions = network_conditions;
    }

    /// Breaks the connections between two machines, as a firewall that forgets them.
    pub fn break_connections(&self, hit: impl Fn(HostIndex, HostIndex) -> bool) {
        let is_hit = |one, other| hit(one, other) || hit(other, one);
        let mut state = self.lock();
        state.resets += 1;
        state.dialed.retain(|(one, other)| !is_hit(*one, *other));
        state.pumps.retain(|pump| {
            if is_hit(pump.from, pump.to) {
                pump.handle.abort();
                return false;
            }
            !pump.handle.is_finished()
        });
    }

    /// How often connections were broken so far.
    pub(crate) fn resets(&self) -> u64 {
        self.lock().resets
    }

    /// Frames carried so far.
    pub fn frames(&self) -> u64 {
        self.lock().frames
    }

    /// How long a client's message takes.
    pub fn client_delay(&self) -> Duration {
        let mut state = self.lock();
        let spread = state.network_conditions.spread_ms;
        Duration::from_millis(state.chance.between(0, spread))
    }

    /// How long the next frame takes; none when it breaks the connection.
    fn draw(&self) -> Option<Duration> {
        let mut state = self.lock();
        let network_conditions = state.network_conditions;
        let mut ms = network_conditions.delay_ms + state.chance.below(network_conditions.spread_ms + 1);
        if network_conditions.loss_per_mille > 0 && state.chance.per_mille(network_conditions.loss_per_mille)
        {
            if state.chance.per_mille(network_conditions.break_per_mille) {
                return None;
            }
            ms += network_conditions.resend_ms;
        }
        Some(Duration::from_millis(ms))
    }

    /// Notes that a machine has another disk.
    pub fn has_other_disk(&self, host: HostIndex) {
        *self.lock().disks.entry(host).or_default() += 1;
    }

    /// Takes the votes that were sent since the last call.
    pub fn take_given(&self) -> Vec<VoteGiven> {
        std::mem::take(&mut self.lock().given)
    }

    /// Looks for votes in a frame when a member sends it.
    fn overhear(&self, road: &Road, frame: &Bytes) {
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
                state.given.push(VoteGiven { host, term, member });
            }
        }
    }

    fn tell(&self, text: String) {
        self.trace.tell(self.base.elapsed().as_millis() as u64, text);
    }

    fn is_silent(&self, host: HostIndex) -> bool {
        self.lock().silent.contains(&host)
    }

    /// Whether the next frame on a road waits for its content.
    fn is_held(&self, way: &Road, next: Option<&(Instant, Bytes)>) -> bool {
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

    /// Carries one direction of a connection.
    async fn pump(
        self,
        way: Road,
        mut receive: mpsc::Receiver<Bytes>,
        send: mpsc::Sender<Bytes>,
        delivered: Arc<AtomicU64>,
    ) {
        let Road { from, to, lane, .. } = way;
        let mut road: VecDeque<(Instant, Bytes)> = VecDeque::new();
        let mut last = Instant::now();
        let mut has_ended = false;
        let sends_snapshot = lane == Lane::Snapshot && way.is_outward;
        if sends_snapshot {
            self.tell(format!("m{from} begins to send m{to} a snapshot"));
        }
        // Ended, and everything sent before has arrived. The other end learns of it even if it sends nothing itself.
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
                        let Some(delay) = self.draw() else {
                            self.break_connections(|one, other| (one, other) == (from, to));
                            return;
                        };
                        last = last.max(Instant::now() + delay);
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

    fn carry(&self, road: Road, receive: mpsc::Receiver<Bytes>, send: mpsc::Sender<Bytes>) {
        let (from, to, is_outward, lane) = (road.from, road.to, road.is_outward, road.lane);
        let delivered = Arc::<AtomicU64>::default();
        let pump = self.clone().pump(road, receive, send, Arc::clone(&delivered));
        let pump = self.handle.spawn(pump);
        let mut state = self.lock();
        // Each holds its task's memory until it is let go.
        state.pumps.retain(|pump| !pump.handle.is_finished());
        state.pumps.push(Pump {
            from,
            to,
            is_outward,
            lane,
            delivered,
            handle: pump.abort_handle(),
        });
    }
}
