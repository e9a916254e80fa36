//! Proposes a cluster to the initial members, and responds to other proposers.
//!
//! A ballot uses a single exchange with each peer. The bootstrap state decides which responses are allowed.

use super::InitialPeer;
use super::acceptor::ChosenCluster;
use super::ballot::{Choice, Proposer};
use super::message::{Accepted, Frame, InitialConfigAck, Prepare};
use super::persistence::AcceptorStorageError;
use super::rules::WaitReason;
use super::service::{BootstrapError, BootstrapService, ExchangeError, address_of, listen, say};
use almadia_command::{ClusterId, MemberId};
use almadia_consensus::{Lane, Pipe};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{debug, info};

/// Timeout of each Paxos phase. Slower peers are treated as unreachable.
const HALF_MAX: Duration = Duration::from_secs(2);

/// The name of a participating peer and the pipe to it.
type Participant = (String, Pipe);

impl BootstrapService {
    /// Runs one ballot for a cluster of `members`. Returns the reason to wait if the proposal was not accepted.
    pub(super) async fn propose(
        &self,
        members: &[(String, Option<MemberId>)],
    ) -> Result<Option<WaitReason>, BootstrapError> {
        let (mut proposer, prepare) = self.begin_ballot(members)?;
        let partners = self.gather_promises(members, &mut proposer, prepare).await;
        let found = match proposer.choose() {
            Choice::Value(found) => found,
            Choice::TooFew => return Ok(Some(self.lost())),
            Choice::Known(cluster) => {
                let mut bootstrap_state = self.bootstrap_state();
                if let Some(acceptor) = bootstrap_state.know(cluster) {
                    self.keep(&mut bootstrap_state, acceptor)?;
                }
                return Ok(Some(bootstrap_state.waits_for_known(cluster)));
            }
        };
        let accepted = Accepted {
            ballot: proposer.ballot(),
            found: found.clone(),
        };
        if !self.accept(&accepted)? {
            return Ok(Some(self.lost()));
        }
        let mut is_fact = proposer.count(&self.identity().name);
        let mut accepting = JoinSet::new();
        for partner in partners {
            accepting.spawn(have_accepted(partner, accepted.clone()));
        }
        let (end, mut partners) = (Instant::now() + HALF_MAX, Vec::new());
        while let Ok(Some(ended)) = timeout_at(end, accepting.join_next()).await {
            if let Some((name, pipe)) = ended.expect("asking a peer does not panic") {
                is_fact = proposer.count(&name);
                partners.push((name, pipe));
            }
        }
        if is_fact && self.learn(&accepted)? {
            for (name, pipe) in partners {
                tokio::spawn(timeout(HALF_MAX, tell(name, pipe, accepted.clone())));
            }
        }
        // Otherwise, another member bootstraps the cluster and sends us the configuration.
        Ok(self.founded().is_none().then(|| self.lost()))
    }

    /// Handles a peer's ballot as an acceptor.
    pub(super) async fn vote(&self, mut pipe: Pipe, prepare: Prepare) -> Result<(), ExchangeError> {
        let (asking, promise) = {
            let mut bootstrap_state = self.bootstrap_state();
            let (acceptor, promise) = bootstrap_state.promise(&prepare);
            if let Some(acceptor) = acceptor {
                self.keep(&mut bootstrap_state, acceptor)?;
            }
            (bootstrap_state.ask(&prepare.name).0, promise)
        };
        let is_given = promise.is_given;
        say(&pipe, Frame::Promise(promise)).await?;
        if !is_given {
            return Ok(());
        }
        let Frame::Accepted(accepted) = listen(&mut pipe).await? else {
            return Err(ExchangeError::nonsense());
        };
        if !self.accept(&accepted)? {
            return Ok(());
        }
        let ballot = accepted.ballot;
        say(&pipe, Frame::Accepted(accepted)).await?;
        let Frame::Found(found) = listen(&mut pipe).await? else {
            return Err(ExchangeError::nonsense());
        };
        if !self.bootstrap_state().stands_by(ballot) {
            // If the cluster is viable, one of its members responds to our next query.
            self.inner.stirred.notify_one();
            return Ok(());
        }
        let ack = self.take(&asking, &prepare.name, &found);
        // The peer may have adopted an earlier proposal, or may not be an initial member, so don't wait for its next
        // query.
        self.inner.stirred.notify_one();
        say(&pipe, Frame::FoundAck(ack?)).await
    }

    fn begin_ballot(
        &self,
        members: &[(String, Option<MemberId>)],
    ) -> Result<(Proposer, Prepare), BootstrapError> {
        let cluster = ClusterId(self.draw());
        let mut bootstrap_state = self.bootstrap_state();
        let (acceptor, proposer, prepare) =
            bootstrap_state.propose(members, cluster, || MemberId(self.draw()));
        self.keep(&mut bootstrap_state, acceptor)?;
        debug!(round = prepare.ballot.round, "attempting to bootstrap a cluster");
        Ok((proposer, prepare))
    }

    async fn gather_promises(
        &self,
        members: &[(String, Option<MemberId>)],
        proposer: &mut Proposer,
        prepare: Prepare,
    ) -> Vec<Participant> {
        let present = |peer: &InitialPeer| {
            members
                .iter()
                .any(|(name, id)| *name == peer.name && id.is_some())
        };
        let peers: Vec<InitialPeer> = self
            .bootstrap_state()
            .peers()
            .filter(|peer| present(peer))
            .cloned()
            .collect();
        let mut preparing = JoinSet::new();
        for peer in peers {
            let dialed = self.inner.network.dial(address_of(&peer), Lane::Founding);
            let prepare = prepare.clone();
            preparing.spawn(async move {
                let mut pipe = dialed.await.ok()?;
                say(&pipe, Frame::Prepare(prepare)).await.ok()?;
                match listen(&mut pipe).await {
                    Ok(Frame::Promise(promise)) => Some((peer.name, pipe, promise)),
                    _ => None,
                }
            });
        }
        let (end, mut partners) = (Instant::now() + HALF_MAX, Vec::new());
        while let Ok(Some(ended)) = timeout_at(end, preparing.join_next()).await {
            let Some((name, pipe, promise)) = ended.expect("asking a peer does not panic") else {
                continue;
            };
            self.bootstrap_state().hear_promise(&name, &promise);
            if promise.is_given {
                partners.push((name.clone(), pipe));
            }
            proposer.hear(&name, promise);
        }
        partners
    }

    /// Accepts a proposal and persists it. Returns false if the proposal must be rejected.
    fn accept(&self, accepted: &Accepted) -> Result<bool, AcceptorStorageError> {
        let mut bootstrap_state = self.bootstrap_state();
        let Some(acceptor) = bootstrap_state.accept_ballot(accepted) else {
            return Ok(false);
        };
        self.keep(&mut bootstrap_state, acceptor)?;
        Ok(true)
    }

    /// Records that a majority accepted the proposal. Returns false if this member has since promised a higher ballot
    /// or joined a cluster.
    fn learn(&self, accepted: &Accepted) -> Result<bool, BootstrapError> {
        let mut bootstrap_state = self.bootstrap_state();
        if !bootstrap_state.stands_by(accepted.ballot) {
            return Ok(false);
        }
        match bootstrap_state.learn(&accepted.found) {
            Some(ChosenCluster::Belongs(identity)) => {
                identity.save(&*self.inner.disk)?;
                bootstrap_state.take_identity(identity);
                let silent = accepted.found.initial.iter().filter(|member| member.is_awaited);
                let (cluster, members) = (accepted.found.cluster, accepted.found.initial.len());
                info!(%cluster, members, silent = silent.count(), "bootstrapped a new cluster");
            }
            Some(ChosenCluster::Knows(acceptor)) => self.keep(&mut bootstrap_state, acceptor)?,
            None => return Ok(false),
        }
        Ok(true)
    }

    /// Returns the reason to wait after a failed ballot, preferring a more specific one from recent responses.
    fn lost(&self) -> WaitReason {
        let bootstrap_state = self.bootstrap_state();
        if bootstrap_state.identity().is_founded() {
            return WaitReason::Ballot;
        }
        match bootstrap_state.decide() {
            super::Step::Wait(reason) => reason,
            _ => WaitReason::Ballot,
        }
    }
}

/// Sends an accept request, and returns the peer if it accepts.
async fn have_accepted((name, mut pipe): Participant, accepted: Accepted) -> Option<Participant> {
    say(&pipe, Frame::Accepted(accepted.clone())).await.ok()?;
    match listen(&mut pipe).await {
        Ok(Frame::Accepted(answer)) if answer == accepted => Some((name, pipe)),
        _ => None,
    }
}

/// Notifies a peer of the chosen cluster. A peer that misses this message queries again later.
async fn tell(name: String, mut pipe: Pipe, accepted: Accepted) {
    let told = say(&pipe, Frame::Found(accepted.found)).await;
    if let (Ok(()), Ok(Frame::FoundAck(InitialConfigAck { member, cluster }))) =
        (told, listen(&mut pipe).await)
    {
        info!(peer = %name, %member, %cluster, "peer confirmed its membership in the cluster");
    }
}
