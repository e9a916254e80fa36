//! Routes peer connections to the bootstrap service, or to the member once it runs.

use crate::bootstrap::BootstrapService;
use crate::member::Member;
use crate::membership::removal_check::watch_for_removal;
use almadia_command::MemberId;
use almadia_consensus::{Lane, Pipe};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::runtime::Handle;
use tracing::debug;

/// Maximum number of pipes queued during startup: two per lane and peer. Further pipes are closed and redialed.
const WAITING_MAX: usize = 64;

/// Dispatches inbound peer pipes. Clones share the same member.
#[derive(Clone)]
pub struct PeerAcceptor {
    bootstrap: BootstrapService,
    runtime: Handle,
    state: Arc<Mutex<PeerAcceptorState>>,
}

enum PeerAcceptorState {
    /// The member is starting. Its peers may be voting already, so their pipes are queued.
    Starting(Vec<(Lane, MemberId, Pipe)>),
    Running(Member),
    Stopped,
}

impl PeerAcceptor {
    pub(super) fn new(bootstrap: BootstrapService, runtime: Handle) -> Self {
        let state = Arc::new(Mutex::new(PeerAcceptorState::Starting(Vec::new())));
        Self {
            bootstrap,
            runtime,
            state,
        }
    }

    /// Returns the bootstrap service, which talks to peers before the member starts.
    pub fn bootstrap(&self) -> &BootstrapService {
        &self.bootstrap
    }

    /// Dispatches an incoming peer connection. Does not block.
    pub fn accept(&self, lane: Lane, from: MemberId, pipe: Pipe) {
        match &mut *self.state() {
            PeerAcceptorState::Stopped => {}
            _ if lane == Lane::Founding => {
                let bootstrap = self.bootstrap.clone();
                self.runtime.spawn(async move { bootstrap.serve(pipe).await });
            }
            PeerAcceptorState::Running(member) => member.accept(lane, from, pipe),
            PeerAcceptorState::Starting(waiting) if waiting.len() < WAITING_MAX => {
                waiting.push((lane, from, pipe))
            }
            PeerAcceptorState::Starting(_) => {
                debug!(peer = %from, "closed peer connection: too many connections are waiting for this member to start")
            }
        }
    }

    /// Routes all queued and future pipes to the member.
    pub(super) fn hand_over(&self, member: &Member) {
        let before = std::mem::replace(&mut *self.state(), PeerAcceptorState::Running(member.clone()));
        let PeerAcceptorState::Starting(waiting) = before else {
            panic!("a process has one member")
        };
        self.bootstrap.admit_by(Arc::new(member.clone()));
        self.runtime
            .spawn(watch_for_removal(member.clone(), self.bootstrap.clone()));
        for (lane, from, pipe) in waiting {
            member.accept(lane, from, pipe);
        }
    }

    /// Rejects all future pipes.
    pub(super) fn close(&self) {
        let before = std::mem::replace(&mut *self.state(), PeerAcceptorState::Stopped);
        // Drop outside the lock, because the member's destructors may access it.
        drop(before);
    }

    fn state(&self) -> MutexGuard<'_, PeerAcceptorState> {
        self.state.lock().expect("handing a pipe on does not panic")
    }
}
