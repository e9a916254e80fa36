//! Opens and closes simulated connections, mirroring the production transport.
//!
//! The production transport requires real sockets, so its rules (`docs/internals/peers.md`) are reimplemented here.

use super::{DirectedLink, HostIndex, LOOK, Net, NetworkState, PendingVoteRequests, SimListener};
use almadia_command::MemberId;
use almadia_consensus::{DialError, DialFuture, Lane, PeerAddress, PeerNetwork, Pipe};
use almadia_member::node::PeerIdentity;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

/// Connect timeout, as in the server.
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// Timeout for unacknowledged data, after which the connection is closed, as in the server.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(10);

/// Connects one incarnation of a process to its peers.
#[derive(Clone)]
pub struct SimDialer {
    /// Index of the local machine.
    pub host: HostIndex,
    /// Identity of the local process.
    pub identity: PeerIdentity,
    /// The simulated network.
    pub net: Net,
}

impl PeerNetwork for SimDialer {
    fn dial(&self, to: PeerAddress, lane: Lane) -> DialFuture {
        let (give, take) = oneshot::channel();
        let (wire, name) = (self.clone(), to.name.clone());
        self.net.handle.spawn(async move {
            // The dialer may be gone by now.
            let _ = give.send(wire.connect(&to, lane).await);
        });
        Box::pin(async move {
            take.await.unwrap_or(Err(DialError::Unreachable {
                name,
                url: String::new(),
                reason: "the machine is gone".to_owned(),
            }))
        })
    }
}

impl SimDialer {
    async fn connect(&self, to: &PeerAddress, lane: Lane) -> Result<Pipe, DialError> {
        match self.connect_by_url(to, lane).await {
            Ok(pipe) => Ok(pipe),
            Err(error) => self.connect_in_reverse(to, lane).await.ok_or(error),
        }
    }

    fn resolve(&self, to: &PeerAddress) -> Option<HostIndex> {
        to.urls.iter().find_map(|url| self.net.host_of(self.host, url))
    }

    async fn connect_by_url(&self, to: &PeerAddress, lane: Lane) -> Result<Pipe, DialError> {
        let target = self
            .resolve(to)
            .ok_or_else(|| unreachable(to, "no such machine"))?;
        let door = self.shake_hands(target, to, lane).await?;
        let cluster = self.identity.cluster();
        if cluster.get() != 0 && cluster == door.identity.cluster() {
            self.net.lock().dialed.insert((self.host, target));
        }
        Ok(self.open(target, &door, lane))
    }

    /// Uses the reverse connection that a peer offers to each member that it has dialed. If the peer's URL is correct,
    /// the fault that blocked the dial blocks that connection too.
    async fn connect_in_reverse(&self, to: &PeerAddress, lane: Lane) -> Option<Pipe> {
        let target = {
            let state = self.net.lock();
            let has_offered = |host: &HostIndex| state.dialed.contains(&(*host, self.host));
            state.host_of_member(to.member).filter(has_offered)?
        };
        if self.resolve(to) == Some(target) {
            return None;
        }
        let door = self.shake_hands(target, to, lane).await.ok()?;
        let text = format!("m{} reaches m{target} over a reverse connection", self.host);
        self.net.tell(text);
        Some(self.open(target, &door, lane))
    }

    async fn shake_hands(
        &self,
        target: HostIndex,
        to: &PeerAddress,
        lane: Lane,
    ) -> Result<SimListener, DialError> {
        let (net, began) = (&self.net, Instant::now());
        let delay = |from, to| net.draw(from, to, lane).unwrap_or_default();
        let there_and_back = delay(self.host, target) + delay(target, self.host);
        sleep(there_and_back).await;
        while net.is_cut(self.host, target) || net.is_cut(target, self.host) || net.is_silent(target) {
            if began.elapsed() > CONNECT_MAX {
                return Err(unreachable(to, "no connection in time"));
            }
            sleep(LOOK).await;
        }
        let door = net.lock().doors.get(&target).cloned();
        let door = door.ok_or_else(|| unreachable(to, "connection refused"))?;
        let shaken = door.identity.shake_hands(&self.identity, to, lane);
        shaken.map_err(|refusal| DialError::Refused {
            name: to.name.clone(),
            reason: refusal.to_string(),
        })?;
        Ok(door)
    }

    fn open(&self, target: HostIndex, door: &SimListener, lane: Lane) -> Pipe {
        let (near, near_end) = Pipe::pair();
        let (far, far_end) = Pipe::pair();
        let own = (self.host, self.identity.member());
        let peer = (target, door.identity.member());
        let directions = [
            (own, peer, near_end.receive, far.send),
            (peer, own, far.receive, near_end.send),
        ];
        let asked = PendingVoteRequests::default();
        for ((from, from_member), (to, to_member), receive, send) in directions {
            let road = DirectedLink {
                from,
                to,
                from_member,
                to_member,
                lane,
                is_outward: from == self.host,
                asked: asked.clone(),
                disk: self.net.lock().disk(from),
            };
            self.net.carry(road, receive, send);
        }
        door.acceptor.accept(lane, self.identity.member(), far_end);
        near
    }
}

impl Net {
    /// Waits until the other end notices that a connection has closed. During a partition, this takes a timeout or the
    /// discovery of the member on another machine.
    pub(super) async fn wait_for_close(&self, road: &DirectedLink) {
        let (from, to, began) = (road.from, road.to, Instant::now());
        while (self.is_silent(from) || self.is_silent(to) || self.is_cut(from, to))
            && began.elapsed() < UNCONFIRMED_MAX
        {
            if self.lock().knows_of_move(from, road.to_member, to) {
                return self.tell(format!(
                    "m{from} closes a connection to m{to}, whose member has moved"
                ));
            }
            if self.lock().knows_of_move(to, road.from_member, from) {
                return;
            }
            sleep(LOOK).await;
        }
    }
}

impl NetworkState {
    fn host_of_member(&self, member: MemberId) -> Option<HostIndex> {
        let mut doors = self.doors.iter().filter(|_| member.get() != 0);
        doors.find_map(|(host, door)| (door.identity.member() == member).then_some(*host))
    }

    /// Returns whether `own` has been connected to the member on a machine other than `old`, and resolves a name to it.
    fn knows_of_move(&self, own: HostIndex, member: MemberId, old: HostIndex) -> bool {
        self.host_of_member(member).is_some_and(|new| {
            let has_met = self.dialed.contains(&(own, new)) || self.dialed.contains(&(new, own));
            let mut names = self.names.iter();
            new != old && has_met && names.any(|((dialer, _), host)| (*dialer, *host) == (own, new))
        })
    }
}

fn unreachable(to: &PeerAddress, reason: &str) -> DialError {
    DialError::Unreachable {
        name: to.name.clone(),
        url: to.urls.first().cloned().unwrap_or_default(),
        reason: reason.to_owned(),
    }
}
