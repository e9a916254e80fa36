//! Runs the bootstrap: asks the peers, answers their questions, persists before it replies.
//!
//! It never decides: [`super::BootstrapState`] does. The only disk access is the replacement of one small file, made directly from the
//! task, because nothing else runs before a member has its identity.

use super::ballot::Acceptor;
use super::keeping::KeepingError;
use super::message::{Admitted, Answer, Ask, Found, FoundAck, Frame};
use super::rules::{Step, WaitReason};
use super::state::{Asking, BootstrapState};
use super::{InitialPeer, InitialState};
use almadia_command::{ClusterId, MemberId};
use almadia_consensus::{Lane, PeerAddress, PeerNetwork, Pipe};
use almadia_disk::Disk;
use almadia_identity::{Identity, IdentityError, draw_id};
use almadia_pacing::{Backoff, LogThrottle};
use std::collections::BTreeSet;
use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{debug, info, warn};

/// One conversation with a peer takes this long at most, including the dial.
const CONVERSATION_MAX: Duration = Duration::from_secs(5);

/// The pause between two rounds of questions, at the start and after each change.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// The pause grows to this while nothing changes.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The pause grows to this while a cluster is expected at any moment.
const PAUSE_FOUNDER_MAX: Duration = Duration::from_millis(250);

/// After a failed attempt, the next one follows at a random time within this.
const PAUSE_BALLOT_MS_MAX: u64 = 1000;

/// A round ends without the peers that have not answered by then; their conversations go on beside the next round.
const ROUND_MAX: Duration = Duration::from_millis(500);

/// A turn of waiting for silent members; it begins again with each member that appears.
const TURN: Duration = Duration::from_secs(2);

/// A normal bootstrap is over before this: the first reason for waiting is logged only then.
const QUIET: Duration = Duration::from_secs(3);

/// The options of a bootstrap.
pub struct BootstrapOptions {
    /// The disk with the identity.
    pub disk: Arc<dyn Disk>,
    /// Reaches the peers.
    pub network: Arc<dyn PeerNetwork>,
    /// The member's identity, as [`Identity::open`] returned it.
    pub identity: Identity,
    /// `--initial-cluster-state`.
    pub state: InitialState,
    /// `--initial-cluster`, including the member itself.
    pub initial: Vec<InitialPeer>,
    /// `--advertise-client-urls`.
    pub client_urls: Vec<String>,
    /// Evenly distributed numbers, for the cluster's id.
    pub random: Box<dyn FnMut() -> u64 + Send>,
}

impl fmt::Debug for BootstrapOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BootstrapOptions")
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

/// Admits empty data directories to an existing cluster.
pub trait Admission: Send + Sync + 'static {
    /// Returns the id that was allotted to the asking instance, if there is one; else why it must wait.
    fn admit(&self, ask: Ask) -> Admitting<'_>;
}

/// An admission under way.
pub type Admitting<'a> = Pin<Box<dyn Future<Output = Admittance> + Send + 'a>>;

/// The result for an empty data directory that asks for admission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admittance {
    /// The instance has this id from now on.
    Given(MemberId),
    /// Not admitted yet; the reason, for people.
    Waits(String),
    /// There is no leader to ask. This id was allotted to the member when the cluster was bootstrapped without it, and is free as far as is
    /// known.
    Leaderless(MemberId),
}

/// Why a member cannot take part in a bootstrap.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// The identity could not be persisted.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The promises to the other members cannot be persisted or read.
    #[error(transparent)]
    Keeping(#[from] KeepingError),
    /// The list does not name the member itself.
    #[error("this member ({name}) is not listed in --initial-cluster; add it, or correct --name")]
    NotListed {
        /// The member's name.
        name: String,
    },
}

/// Answers bootstrap questions, before and after the member belongs to a cluster. Clones share one service.
#[derive(Clone)]
pub struct BootstrapService {
    pub(super) inner: Arc<Inner>,
}

impl fmt::Debug for BootstrapService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BootstrapService")
            .field("identity", self.bootstrap_state().identity())
            .finish_non_exhaustive()
    }
}

pub(super) struct Inner {
    /// Locked during the replacement of the identity file, never over an await.
    bootstrap_state: Mutex<BootstrapState>,
    pub(super) random: Mutex<Box<dyn FnMut() -> u64 + Send>>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) network: Arc<dyn PeerNetwork>,
    /// Set once the member runs.
    admission: OnceLock<Arc<dyn Admission>>,
    /// A majority of the list may bootstrap a cluster.
    needs_majority: AtomicBool,
    /// Wakes the rounds: a peer has just started, or has news.
    pub(super) stirred: Notify,
    /// Why the member waits, as of the last round of questions.
    waits: Mutex<Option<WaitReason>>,
}

/// Bootstraps a cluster or joins the one that other members bootstrap. Returns when the member belongs to a cluster, durably; at once if it
/// did before. Waits without limit and logs the reason.
///
/// # Errors
/// [`BootstrapError`]: the disk fails, or the configuration leaves the member out.
pub async fn establish(context: BootstrapOptions) -> Result<Identity, BootstrapError> {
    BootstrapService::new(context)?.establish().await
}

impl BootstrapService {
    /// Creates a service that answers, but asks only after [`BootstrapService::establish`].
    ///
    /// # Errors
    /// [`BootstrapError::NotListed`].
    pub fn new(context: BootstrapOptions) -> Result<Self, BootstrapError> {
        let name = &context.identity.name;
        let listed = context.initial.iter().any(|peer| peer.name == *name);
        if !context.identity.is_founded() && !listed {
            return Err(BootstrapError::NotListed { name: name.clone() });
        }
        let keeps_promises = keeps_promises(&context.identity);
        let mut bootstrap_state = BootstrapState::new(
            context.identity,
            context.state,
            context.initial,
            context.client_urls,
        );
        if keeps_promises {
            bootstrap_state.take_acceptor(Acceptor::load(&*context.disk)?);
        }
        let inner = Inner {
            bootstrap_state: Mutex::new(bootstrap_state),
            random: Mutex::new(context.random),
            disk: context.disk,
            network: context.network,
            admission: OnceLock::new(),
            needs_majority: AtomicBool::new(false),
            stirred: Notify::new(),
            waits: Mutex::new(None),
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    /// Makes these members witnesses: they must answer, too, before a cluster is made.
    pub fn ask_also(&self, witnesses: Vec<InitialPeer>) {
        self.bootstrap_state().ask_also(witnesses);
    }

    /// Lets a majority of the list bootstrap a cluster when the others stay silent; without this, all must answer.
    pub fn found_by_majority(&self) {
        self.inner.needs_majority.store(true, Ordering::Relaxed);
    }

    /// Begins to admit other members.
    ///
    /// # Panics
    /// When called twice.
    pub fn admit_by(&self, admission: Arc<dyn Admission>) {
        let is_new = self.inner.admission.set(admission).is_ok();
        assert!(is_new, "a process has one member");
    }

    /// The member's identity now.
    pub fn identity(&self) -> Identity {
        self.bootstrap_state().identity().clone()
    }

    /// See [`establish`].
    ///
    /// # Errors
    /// [`BootstrapError::Identity`] and [`BootstrapError::Keeping`] when the disk fails.
    pub async fn establish(&self) -> Result<Identity, BootstrapError> {
        let (mut wait_log, mut round) = (WaitLog::new(), Round::default());
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX).with_growth_percent(50);
        loop {
            if let Some(identity) = self.founded() {
                if !keeps_promises(&identity) {
                    Acceptor::forget(&*self.inner.disk)?;
                }
                return Ok(identity);
            }
            self.ask_all(&mut round).await?;
            self.count_turns(&mut round);
            let Some(reason) = self.act().await? else { continue };
            *self.waits() = Some(reason.clone());
            if wait_log.note(&reason) {
                backoff.reset();
            }
            let pause = backoff.advance();
            let pause = match reason {
                // Two that try at the same time must not do so for ever.
                WaitReason::Ballot => Duration::from_millis(self.draw() % PAUSE_BALLOT_MS_MAX),
                WaitReason::Founder { .. } | WaitReason::View { .. } | WaitReason::Absent { .. } => {
                    pause.min(PAUSE_FOUNDER_MAX)
                }
                _ => pause,
            };
            let _ = timeout(pause, self.inner.stirred.notified()).await;
        }
    }

    /// Why the member has no cluster yet, as of the last round of questions; `None` before the first one.
    pub fn waits_for(&self) -> Option<WaitReason> {
        self.waits().clone()
    }

    /// Greets every peer once and hangs up. A peer that knows this member as removed answers so in the handshake.
    pub async fn show_itself(&self) {
        let peers: Vec<InitialPeer> = self.bootstrap_state().peers().cloned().collect();
        let mut shown = JoinSet::new();
        for peer in peers {
            let dialed = self.inner.network.dial(address_of(&peer), Lane::Founding);
            shown.spawn(async move { drop(timeout(CONVERSATION_MAX, dialed).await) });
        }
        while shown.join_next().await.is_some() {}
    }

    /// Answers the questions on one accepted pipe of [`Lane::Founding`]; returns when the conversation is over.
    pub async fn serve(&self, pipe: Pipe) {
        match timeout(CONVERSATION_MAX, self.converse(pipe)).await {
            Ok(Ok(())) => {}
            Ok(Err(reason)) => debug!(%reason, "bootstrap exchange with peer failed"),
            Err(_) => debug!("bootstrap exchange with peer timed out"),
        }
    }

    /// Asks all peers at the same time, except those that still owe an answer. Ends early when a configuration has been taken over.
    async fn ask_all(&self, round: &mut Round) -> Result<(), BootstrapError> {
        let peers: Vec<InitialPeer> = self.bootstrap_state().peers().cloned().collect();
        for peer in peers {
            if round.asked.insert(peer.name.clone()) {
                let service = self.clone();
                round
                    .conversations
                    .spawn(async move { (peer.name.clone(), service.ask(&peer).await) });
            }
        }
        let end = Instant::now() + ROUND_MAX;
        while let Ok(Some(ended)) = timeout_at(end, round.conversations.join_next()).await {
            let (peer, asked) =
                ended.expect("a conversation neither panics nor is cancelled while it is waited for");
            round.asked.remove(&peer);
            asked?;
            if self.founded().is_some() {
                break;
            }
        }
        Ok(())
    }

    /// Updates for how many turns the silent members were waited for.
    fn count_turns(&self, round: &mut Round) {
        if !self.inner.needs_majority.load(Ordering::Relaxed) {
            return;
        }
        let mut bootstrap_state = self.bootstrap_state();
        let count = bootstrap_state.newcomers_count();
        let since = match round.newest {
            Some((before, since)) if before == count => since,
            _ => Instant::now(),
        };
        round.newest = Some((count, since));
        let turns = since.elapsed().as_millis() / TURN.as_millis();
        bootstrap_state.wait_for_silent(u32::try_from(turns).unwrap_or(u32::MAX));
    }

    /// Bootstraps a cluster if the rules allow it; else returns the reason to wait.
    async fn act(&self) -> Result<Option<WaitReason>, BootstrapError> {
        let members = {
            let mut bootstrap_state = self.bootstrap_state();
            if bootstrap_state.identity().is_founded() {
                return Ok(None);
            }
            match bootstrap_state.decide() {
                Step::Wait(reason) => return Ok(Some(reason)),
                Step::Propose(members) => members,
                Step::Join(admitted) => {
                    let identity = bootstrap_state.join(admitted);
                    identity.save(&*self.inner.disk)?;
                    bootstrap_state.take_identity(identity);
                    let Admitted { cluster, member } = admitted;
                    info!(%cluster, %member, "joining a cluster that was bootstrapped without this member");
                    return Ok(None);
                }
                Step::Found(members) => {
                    let cluster = ClusterId(self.draw());
                    let identity = bootstrap_state.found(&members, cluster);
                    identity.save(&*self.inner.disk)?;
                    bootstrap_state.take_identity(identity);
                    info!(%cluster, members = members.len(), "bootstrapped a new cluster");
                    return Ok(None);
                }
            }
        };
        self.propose(&members).await
    }

    pub(super) fn draw(&self) -> u64 {
        let random = self.inner.random.lock();
        draw_id(&mut **random.expect("no task panics while drawing a number"))
    }

    async fn ask(&self, peer: &InitialPeer) -> Result<(), BootstrapError> {
        match timeout(CONVERSATION_MAX, self.question(peer)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(Broken::Disk(error))) => Err(error.into()),
            Ok(Err(Broken::Keeping(error))) => Err(error.into()),
            Ok(Err(Broken::World(reason))) => {
                self.bootstrap_state().hear_nothing(&peer.name, reason);
                Ok(())
            }
            Err(_) => {
                self.bootstrap_state()
                    .hear_nothing(&peer.name, "timed out waiting for a response".to_owned());
                Ok(())
            }
        }
    }

    async fn question(&self, peer: &InitialPeer) -> Result<(), Broken> {
        let dialed = self.inner.network.dial(address_of(peer), Lane::Founding).await;
        let mut pipe = dialed.map_err(|error| Broken::World(error.to_string()))?;
        // Another peer may have admitted us meanwhile.
        if self.founded().is_some() {
            return Ok(());
        }
        let (asking, ask) = self.bootstrap_state().ask(&peer.name);
        say(&pipe, Frame::Ask(ask)).await?;
        let Frame::Answer(answer) = listen(&mut pipe).await? else {
            return Err(Broken::nonsense());
        };
        if !answer.offers && !answer.admits {
            let mut bootstrap_state = self.bootstrap_state();
            let known = bootstrap_state.know(answer.cluster);
            bootstrap_state.hear(&asking, answer);
            if let Some(acceptor) = known {
                self.keep(&mut bootstrap_state, acceptor)?;
            }
            return Ok(());
        }
        let ack = match listen(&mut pipe).await? {
            Frame::Found(found) if answer.offers => self.take(&asking, &answer.name, &found)?,
            Frame::Admitted(admitted) if answer.admits => self.join(&asking, &answer, admitted)?,
            _ => return Err(Broken::nonsense()),
        };
        say(&pipe, Frame::FoundAck(ack)).await?;
        // The peer hangs up once it has read the message; if we hung up first, the message could be lost.
        let _ = pipe.receive.recv().await;
        Ok(())
    }

    /// Takes an offered configuration over: persists it first, then shows it to the rest of the member.
    pub(super) fn take(&self, asking: &Asking, from: &str, found: &Found) -> Result<FoundAck, Broken> {
        let mut bootstrap_state = self.bootstrap_state();
        let identity = bootstrap_state
            .accept(asking, found)
            .map_err(|refusal| Broken::World(refusal.to_string()))?;
        identity.save(&*self.inner.disk).map_err(Broken::Disk)?;
        let ack = FoundAck {
            cluster: identity.cluster,
            member: identity.member,
        };
        info!(cluster = %identity.cluster, from, "received the initial cluster configuration from a peer");
        bootstrap_state.take_identity(identity);
        Ok(ack)
    }

    /// Takes the allotted id over: persists it first, then shows it to the rest of the member.
    fn join(&self, asking: &Asking, answer: &Answer, admitted: Admitted) -> Result<FoundAck, Broken> {
        let mut bootstrap_state = self.bootstrap_state();
        let identity = bootstrap_state
            .accept_admission(asking, admitted)
            .map_err(|refusal| Broken::World(refusal.to_string()))?;
        identity.save(&*self.inner.disk).map_err(Broken::Disk)?;
        let Admitted { cluster, member } = admitted;
        info!(%cluster, %member, from = %answer.name, "joined an existing cluster");
        bootstrap_state.take_identity(identity);
        Ok(FoundAck { cluster, member })
    }

    async fn converse(&self, mut pipe: Pipe) -> Result<(), Broken> {
        let ask = match listen(&mut pipe).await? {
            Frame::Ask(ask) => ask,
            Frame::Prepare(prepare) => return self.vote(pipe, prepare).await,
            _ => return Err(Broken::nonsense()),
        };
        let (mut answer, offer) = self.answer(&ask)?;
        let admittance = match &offer {
            None => self.admittance(&ask, answer.cluster).await,
            Some(_) => None,
        };
        let mut admitted = None;
        match admittance {
            Some(Admittance::Given(member)) => {
                let cluster = answer.cluster;
                admitted = Some(Admitted { cluster, member });
            }
            Some(Admittance::Waits(reason)) => answer.says = reason,
            Some(Admittance::Leaderless(member)) => self.vouch(&mut answer, member, &ask)?,
            None => {}
        }
        answer.admits = admitted.is_some();
        say(&pipe, Frame::Answer(answer)).await?;
        let follows = offer.map(Frame::Found).or(admitted.map(Frame::Admitted));
        let Some(follows) = follows else { return Ok(()) };
        say(&pipe, follows).await?;
        let Frame::FoundAck(ack) = listen(&mut pipe).await? else {
            return Err(Broken::nonsense());
        };
        info!(peer = %ask.name, member = %ack.member, cluster = %ack.cluster, "peer confirmed its membership in the cluster");
        Ok(())
    }

    /// Grants an id to the asking member; it takes the id when enough members grant it.
    fn vouch(&self, answer: &mut Answer, member: MemberId, ask: &Ask) -> Result<(), KeepingError> {
        let mut bootstrap_state = self.bootstrap_state();
        let Some(acceptor) = bootstrap_state.vouch(member, ask) else {
            answer.says = format!(
                "member ID {member} is already assigned to another data directory with the same member name"
            );
            return Ok(());
        };
        self.keep(&mut bootstrap_state, acceptor)?;
        answer.says = "the cluster has no reachable leader".to_owned();
        answer.vouches = member;
        Ok(())
    }

    async fn admittance(&self, ask: &Ask, cluster: ClusterId) -> Option<Admittance> {
        let admission = self.inner.admission.get().filter(|_| cluster.get() != 0)?;
        Some(admission.admit(ask.clone()).await)
    }

    /// Persists promises before any other member learns of them.
    pub(super) fn keep(
        &self,
        bootstrap_state: &mut BootstrapState,
        acceptor: Acceptor,
    ) -> Result<(), KeepingError> {
        acceptor.save(&*self.inner.disk)?;
        bootstrap_state.take_acceptor(acceptor);
        Ok(())
    }

    fn answer(&self, ask: &Ask) -> Result<(Answer, Option<Found>), Broken> {
        let mut bootstrap_state = self.bootstrap_state();
        if let Some(acceptor) = bootstrap_state.bind(ask) {
            self.keep(&mut bootstrap_state, acceptor)?;
        }
        if !bootstrap_state.has_heard(&ask.name, ask.member) {
            self.inner.stirred.notify_one();
        }
        Ok(bootstrap_state.answer(ask))
    }

    pub(super) fn founded(&self) -> Option<Identity> {
        let bootstrap_state = self.bootstrap_state();
        bootstrap_state
            .identity()
            .is_founded()
            .then(|| bootstrap_state.identity().clone())
    }

    fn waits(&self) -> MutexGuard<'_, Option<WaitReason>> {
        self.inner
            .waits
            .lock()
            .expect("no task panics while noting a reason")
    }

    pub(super) fn bootstrap_state(&self) -> MutexGuard<'_, BootstrapState> {
        self.inner
            .bootstrap_state
            .lock()
            .expect("no task panics while holding the state")
    }
}

/// True while a member's promises still count: until it belongs to a cluster, and after that as long as others may claim their places.
fn keeps_promises(identity: &Identity) -> bool {
    !identity.is_founded() || identity.initial.iter().any(|member| member.is_awaited)
}

/// Addresses the peer by its name; its id is unknown.
pub(super) fn address_of(peer: &InitialPeer) -> PeerAddress {
    PeerAddress {
        member: MemberId(0),
        name: peer.name.clone(),
        urls: peer.peer_urls.clone(),
    }
}

/// Why a conversation ended early.
pub(super) enum Broken {
    /// The peer is unreachable, hung up or sent an unexpected message: ask again later.
    World(String),
    /// Our own disk failed: give up.
    Disk(IdentityError),
    /// The same, for the promises.
    Keeping(KeepingError),
}

impl From<KeepingError> for Broken {
    fn from(error: KeepingError) -> Self {
        Self::Keeping(error)
    }
}

impl Broken {
    pub(super) fn nonsense() -> Self {
        Self::World("received an unexpected bootstrap message".to_owned())
    }
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::World(reason) => f.write_str(reason),
            Self::Disk(error) => write!(f, "{error}"),
            Self::Keeping(error) => write!(f, "{error}"),
        }
    }
}

pub(super) async fn say(pipe: &Pipe, frame: Frame) -> Result<(), Broken> {
    pipe.send
        .send(frame.encode())
        .await
        .map_err(|_| Broken::World("connection closed by peer".to_owned()))
}

pub(super) async fn listen(pipe: &mut Pipe) -> Result<Frame, Broken> {
    let bytes = pipe
        .receive
        .recv()
        .await
        .ok_or_else(|| Broken::World("connection closed by peer".to_owned()))?;
    Frame::decode(bytes).map_err(|error| Broken::World(error.to_string()))
}

/// The peers with a question under way, and since when no new member has appeared.
#[derive(Default)]
struct Round {
    conversations: JoinSet<(String, Result<(), BootstrapError>)>,
    asked: BTreeSet<String>,
    newest: Option<(u64, Instant)>,
}

/// Logs the reason for a long wait when it changes, and repeats it only rarely.
struct WaitLog {
    began: Option<Instant>,
    last: Option<WaitReason>,
    throttle: LogThrottle<WaitReason>,
}

impl WaitLog {
    fn new() -> Self {
        Self {
            began: None,
            last: None,
            throttle: LogThrottle::new(1),
        }
    }

    /// True when the reason is a new one.
    fn note(&mut self, reason: &WaitReason) -> bool {
        if self.is_due(reason, Instant::now()) {
            warn!(%reason, "waiting to bootstrap or join a cluster");
        }
        let is_new = self.last.as_ref() != Some(reason);
        if is_new {
            self.last = Some(reason.clone());
        }
        is_new
    }

    fn is_due(&mut self, reason: &WaitReason, now: Instant) -> bool {
        let began = *self.began.get_or_insert(now);
        now - began >= QUIET && self.throttle.is_due(reason, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A normal bootstrap logs nothing; a slow one logs its reason after 3 s, at each change, and every 30 s.
    #[tokio::test(start_paused = true)]
    async fn waiting_is_logged_when_it_lasts() {
        let reason = |name: &str| WaitReason::Founder {
            peer: name.to_owned(),
        };
        let mut log = WaitLog::new();
        let start = Instant::now();
        let new = ["a", "a", "b", "b"].map(|name| log.note(&reason(name)));
        assert_eq!(new, [true, false, true, false]);
        let due = [
            (2, "b"),
            (3, "b"),
            (3, "b"),
            (3, "a"),
            (3, "b"),
            (32, "b"),
            (33, "b"),
        ]
        .map(|(seconds, name)| log.is_due(&reason(name), start + Duration::from_secs(seconds)));
        assert_eq!(due, [false, true, false, true, true, false, true]);
    }
}
