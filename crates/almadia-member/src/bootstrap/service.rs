//! Runs the bootstrap protocol: queries peers, serves their requests and persists state before responding.
//!
//! [`super::BootstrapState`] makes all decisions. The only disk access is replacing one small file. That is done
//! directly in the task, because nothing else runs before the member has an identity.

use super::ballot::Acceptor;
use super::message::{
    Frame, InitialConfig, InitialConfigAck, JoinAccepted, MembershipQuery, MembershipReply,
};
use super::persistence::AcceptorStorageError;
use super::rules::{Step, WaitReason};
use super::state::{BootstrapState, PendingQuery};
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

/// Timeout of one exchange with a peer, including the dial.
const CONVERSATION_MAX: Duration = Duration::from_secs(5);

/// Initial delay between query rounds. The backoff is reset to this value after each change.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// Maximum delay between query rounds.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Maximum delay between query rounds while the bootstrap is about to complete.
const PAUSE_FOUNDER_MAX: Duration = Duration::from_millis(250);

/// Upper bound of the random delay before a failed ballot is retried.
const PAUSE_BALLOT_MS_MAX: u64 = 1000;

/// Timeout of a query round. Unfinished exchanges continue during the next round.
const ROUND_MAX: Duration = Duration::from_millis(500);

/// Length of one wait period ("turn") for unreachable members. The wait restarts whenever a new member appears.
const TURN: Duration = Duration::from_secs(2);

/// Delay before the first wait reason is logged. A normal bootstrap finishes within this time.
const QUIET: Duration = Duration::from_secs(3);

/// The options of a bootstrap.
pub struct BootstrapOptions {
    /// The disk that stores the member's identity.
    pub disk: Arc<dyn Disk>,
    /// The network used to dial peers.
    pub network: Arc<dyn PeerNetwork>,
    /// The member's identity, as [`Identity::open`] returned it.
    pub identity: Identity,
    /// `--initial-cluster-state`.
    pub state: InitialState,
    /// `--initial-cluster`, including the member itself.
    pub initial: Vec<InitialPeer>,
    /// `--advertise-client-urls`.
    pub client_urls: Vec<String>,
    /// A source of uniformly distributed random numbers, used for the cluster ID.
    pub random: Box<dyn FnMut() -> u64 + Send>,
}

impl fmt::Debug for BootstrapOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BootstrapOptions")
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

/// Admits new members to an existing cluster.
pub trait Admission: Send + Sync + 'static {
    /// Returns the ID assigned to the requesting instance, or the reason why it must wait.
    fn admit(&self, ask: MembershipQuery) -> AdmissionFuture<'_>;
}

/// The future of a pending admission.
pub type AdmissionFuture<'a> = Pin<Box<dyn Future<Output = AdmissionResult> + Send + 'a>>;

/// The result of a new member's admission request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdmissionResult {
    /// The instance was assigned this member ID.
    Given(MemberId),
    /// The instance has not been admitted yet, for the given human-readable reason.
    Waits(String),
    /// There is no leader. This ID was reserved for the member when the cluster was bootstrapped without it, and
    /// appears to be unclaimed.
    Leaderless(MemberId),
}

/// An error that prevents a member from taking part in a bootstrap.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// The identity could not be persisted.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The acceptor state could not be saved or loaded.
    #[error(transparent)]
    Keeping(#[from] AcceptorStorageError),
    /// `--initial-cluster` does not include this member.
    #[error("this member ({name}) is not listed in --initial-cluster; add it, or correct --name")]
    NotListed {
        /// The member's name.
        name: String,
    },
}

/// Serves bootstrap requests, both before and after the member joins a cluster. Clones share the same state.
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
    /// The lock is held while the identity file is replaced, but never across an await.
    bootstrap_state: Mutex<BootstrapState>,
    pub(super) random: Mutex<Box<dyn FnMut() -> u64 + Send>>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) network: Arc<dyn PeerNetwork>,
    /// The admission handler, set once the member is running.
    admission: OnceLock<Arc<dyn Admission>>,
    /// Whether a majority of the initial members is enough to bootstrap a cluster.
    needs_majority: AtomicBool,
    /// Wakes the query loop when a peer has started or changed state.
    pub(super) stirred: Notify,
    /// The wait reason from the last query round.
    waits: Mutex<Option<WaitReason>>,
}

/// Bootstraps a cluster or joins the one that other members bootstrap. Returns once the membership is persisted, or
/// immediately if it already was. Waits indefinitely, and logs the reason for waiting.
///
/// # Errors
/// [`BootstrapError`] if the disk fails or the configuration does not include this member.
pub async fn establish(context: BootstrapOptions) -> Result<Identity, BootstrapError> {
    BootstrapService::new(context)?.establish().await
}

impl BootstrapService {
    /// Creates a service that serves requests, but sends none until [`BootstrapService::establish`] is called.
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

    /// Adds peers that must also respond before a cluster is created.
    pub fn ask_also(&self, extra_peers: Vec<InitialPeer>) {
        self.bootstrap_state().ask_also(extra_peers);
    }

    /// Allows a majority of the initial members to bootstrap if the others are unreachable. By default, all must
    /// respond.
    pub fn found_by_majority(&self) {
        self.inner.needs_majority.store(true, Ordering::Relaxed);
    }

    /// Sets the handler that admits new members.
    ///
    /// # Panics
    /// When called twice.
    pub fn admit_by(&self, admission: Arc<dyn Admission>) {
        let is_new = self.inner.admission.set(admission).is_ok();
        assert!(is_new, "a process has one member");
    }

    /// Returns the member's current identity.
    pub fn identity(&self) -> Identity {
        self.bootstrap_state().identity().clone()
    }

    /// See [`establish`].
    ///
    /// # Errors
    /// [`BootstrapError::Identity`] and [`BootstrapError::Keeping`] when the disk fails.
    pub async fn establish(&self) -> Result<Identity, BootstrapError> {
        let (mut wait_log, mut round) = (WaitLog::new(), QueryRound::default());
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
                // Randomize the delay so that competing proposers do not livelock.
                WaitReason::Ballot => Duration::from_millis(self.draw() % PAUSE_BALLOT_MS_MAX),
                WaitReason::Founder { .. } | WaitReason::View { .. } | WaitReason::Absent { .. } => {
                    pause.min(PAUSE_FOUNDER_MAX)
                }
                _ => pause,
            };
            let _ = timeout(pause, self.inner.stirred.notified()).await;
        }
    }

    /// Returns the wait reason from the last query round, or `None` before the first round.
    pub fn waits_for(&self) -> Option<WaitReason> {
        self.waits().clone()
    }

    /// Connects to every peer once and disconnects. If this member was removed, the peer reports that in the handshake.
    pub async fn show_itself(&self) {
        let peers: Vec<InitialPeer> = self.bootstrap_state().peers().cloned().collect();
        let mut shown = JoinSet::new();
        for peer in peers {
            let dialed = self.inner.network.dial(address_of(&peer), Lane::Founding);
            shown.spawn(async move { drop(timeout(CONVERSATION_MAX, dialed).await) });
        }
        while shown.join_next().await.is_some() {}
    }

    /// Serves one exchange on an accepted [`Lane::Founding`] pipe.
    pub async fn serve(&self, pipe: Pipe) {
        match timeout(CONVERSATION_MAX, self.converse(pipe)).await {
            Ok(Ok(())) => {}
            Ok(Err(reason)) => debug!(%reason, "bootstrap exchange with peer failed"),
            Err(_) => debug!("bootstrap exchange with peer timed out"),
        }
    }

    /// Queries all peers concurrently, except those with a query in flight. Returns early once this member has joined.
    async fn ask_all(&self, round: &mut QueryRound) -> Result<(), BootstrapError> {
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

    /// Updates the number of turns spent waiting for unreachable members.
    fn count_turns(&self, round: &mut QueryRound) {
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

    /// Bootstraps a cluster if the rules allow it. Otherwise, returns the reason to wait.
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
                    let JoinAccepted { cluster, member } = admitted;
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
            Ok(Err(ExchangeError::Disk(error))) => Err(error.into()),
            Ok(Err(ExchangeError::Keeping(error))) => Err(error.into()),
            Ok(Err(ExchangeError::World(reason))) => {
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

    async fn question(&self, peer: &InitialPeer) -> Result<(), ExchangeError> {
        let dialed = self.inner.network.dial(address_of(peer), Lane::Founding).await;
        let mut pipe = dialed.map_err(|error| ExchangeError::World(error.to_string()))?;
        // Another peer may have admitted us meanwhile.
        if self.founded().is_some() {
            return Ok(());
        }
        let (asking, ask) = self.bootstrap_state().ask(&peer.name);
        say(&pipe, Frame::Ask(ask)).await?;
        let Frame::Answer(answer) = listen(&mut pipe).await? else {
            return Err(ExchangeError::nonsense());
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
            _ => return Err(ExchangeError::nonsense()),
        };
        say(&pipe, Frame::FoundAck(ack)).await?;
        // Wait for the peer to close the connection. If we closed it first, the message could be lost.
        let _ = pipe.receive.recv().await;
        Ok(())
    }

    /// Adopts an offered configuration, persisting it before it becomes visible.
    pub(super) fn take(
        &self,
        asking: &PendingQuery,
        from: &str,
        found: &InitialConfig,
    ) -> Result<InitialConfigAck, ExchangeError> {
        let mut bootstrap_state = self.bootstrap_state();
        let identity = bootstrap_state
            .accept(asking, found)
            .map_err(|refusal| ExchangeError::World(refusal.to_string()))?;
        identity.save(&*self.inner.disk).map_err(ExchangeError::Disk)?;
        let ack = InitialConfigAck {
            cluster: identity.cluster,
            member: identity.member,
        };
        info!(cluster = %identity.cluster, from, "received the initial cluster configuration from a peer");
        bootstrap_state.take_identity(identity);
        Ok(ack)
    }

    /// Adopts the assigned member ID, persisting it before it becomes visible.
    fn join(
        &self,
        asking: &PendingQuery,
        answer: &MembershipReply,
        admitted: JoinAccepted,
    ) -> Result<InitialConfigAck, ExchangeError> {
        let mut bootstrap_state = self.bootstrap_state();
        let identity = bootstrap_state
            .accept_admission(asking, admitted)
            .map_err(|refusal| ExchangeError::World(refusal.to_string()))?;
        identity.save(&*self.inner.disk).map_err(ExchangeError::Disk)?;
        let JoinAccepted { cluster, member } = admitted;
        info!(%cluster, %member, from = %answer.name, "joined an existing cluster");
        bootstrap_state.take_identity(identity);
        Ok(InitialConfigAck { cluster, member })
    }

    async fn converse(&self, mut pipe: Pipe) -> Result<(), ExchangeError> {
        let ask = match listen(&mut pipe).await? {
            Frame::Ask(ask) => ask,
            Frame::Prepare(prepare) => return self.vote(pipe, prepare).await,
            _ => return Err(ExchangeError::nonsense()),
        };
        let (mut answer, offer) = self.answer(&ask)?;
        let admittance = match &offer {
            None => self.admittance(&ask, answer.cluster).await,
            Some(_) => None,
        };
        let mut admitted = None;
        match admittance {
            Some(AdmissionResult::Given(member)) => {
                let cluster = answer.cluster;
                admitted = Some(JoinAccepted { cluster, member });
            }
            Some(AdmissionResult::Waits(reason)) => answer.says = reason,
            Some(AdmissionResult::Leaderless(member)) => self.vouch(&mut answer, member, &ask)?,
            None => {}
        }
        answer.admits = admitted.is_some();
        say(&pipe, Frame::Answer(answer)).await?;
        let follows = offer.map(Frame::Found).or(admitted.map(Frame::Admitted));
        let Some(follows) = follows else { return Ok(()) };
        say(&pipe, follows).await?;
        let Frame::FoundAck(ack) = listen(&mut pipe).await? else {
            return Err(ExchangeError::nonsense());
        };
        info!(peer = %ask.name, member = %ack.member, cluster = %ack.cluster, "peer confirmed its membership in the cluster");
        Ok(())
    }

    /// Grants an ID to the requester, which adopts it once enough members have granted it.
    fn vouch(
        &self,
        answer: &mut MembershipReply,
        member: MemberId,
        ask: &MembershipQuery,
    ) -> Result<(), AcceptorStorageError> {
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

    async fn admittance(&self, ask: &MembershipQuery, cluster: ClusterId) -> Option<AdmissionResult> {
        let admission = self.inner.admission.get().filter(|_| cluster.get() != 0)?;
        Some(admission.admit(ask.clone()).await)
    }

    /// Persists the acceptor state before any peer can observe it.
    pub(super) fn keep(
        &self,
        bootstrap_state: &mut BootstrapState,
        acceptor: Acceptor,
    ) -> Result<(), AcceptorStorageError> {
        acceptor.save(&*self.inner.disk)?;
        bootstrap_state.take_acceptor(acceptor);
        Ok(())
    }

    fn answer(
        &self,
        ask: &MembershipQuery,
    ) -> Result<(MembershipReply, Option<InitialConfig>), ExchangeError> {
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

/// Returns true if the acceptor state is still needed: the member has no cluster, or others may claim reserved IDs.
fn keeps_promises(identity: &Identity) -> bool {
    !identity.is_founded() || identity.initial.iter().any(|member| member.is_awaited)
}

/// Returns the address of a peer whose member ID is not known yet.
pub(super) fn address_of(peer: &InitialPeer) -> PeerAddress {
    PeerAddress {
        member: MemberId(0),
        name: peer.name.clone(),
        urls: peer.peer_urls.clone(),
    }
}

/// An error that aborts an exchange with a peer.
pub(super) enum ExchangeError {
    /// The peer is unreachable, disconnected or sent an unexpected message. The query is retried later.
    World(String),
    /// The identity could not be persisted. This is fatal.
    Disk(IdentityError),
    /// The acceptor state could not be persisted. This is fatal.
    Keeping(AcceptorStorageError),
}

impl From<AcceptorStorageError> for ExchangeError {
    fn from(error: AcceptorStorageError) -> Self {
        Self::Keeping(error)
    }
}

impl ExchangeError {
    pub(super) fn nonsense() -> Self {
        Self::World("received an unexpected bootstrap message".to_owned())
    }
}

impl fmt::Display for ExchangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::World(reason) => f.write_str(reason),
            Self::Disk(error) => write!(f, "{error}"),
            Self::Keeping(error) => write!(f, "{error}"),
        }
    }
}

pub(super) async fn say(pipe: &Pipe, frame: Frame) -> Result<(), ExchangeError> {
    pipe.send
        .send(frame.encode())
        .await
        .map_err(|_| ExchangeError::World("connection closed by peer".to_owned()))
}

pub(super) async fn listen(pipe: &mut Pipe) -> Result<Frame, ExchangeError> {
    let bytes = pipe
        .receive
        .recv()
        .await
        .ok_or_else(|| ExchangeError::World("connection closed by peer".to_owned()))?;
    Frame::decode(bytes).map_err(|error| ExchangeError::World(error.to_string()))
}

/// Tracks the in-flight queries and the time at which the last new member appeared.
#[derive(Default)]
struct QueryRound {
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

    /// Records the wait reason, and returns true if it changed.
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
    async fn wait_reason_is_logged_after_a_delay_and_throttled() {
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
