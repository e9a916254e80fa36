//! Exposes the client listener and the startup progress before the member has started.
//!
//! The binary can thus report to clients why the member is not serving yet.

use crate::clients::ClientListener;
use crate::metrics::ServerMetrics;
use crate::peers::LocalPeer;
use crate::signals::Stop;
use almadia_identity::NOT_YET;
use almadia_member::bootstrap::BootstrapService;
use almadia_member::{Member, Phase};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use tokio::sync::oneshot;

/// The handles that a program needs to serve clients during startup.
pub struct StartupHandles {
    /// The client listener, which is already accepting.
    pub clients: ClientListener,
    /// The startup progress.
    pub state: StartupState,
    /// The member, once it has started.
    pub started: oneshot::Receiver<MemberHandles>,
    /// The shutdown signal.
    pub stop: Stop,
}

/// The handles that become available once the member has started.
pub struct MemberHandles {
    /// The running member.
    pub member: Member,
    /// The handle for isolating the member from its peers.
    pub who: LocalPeer,
    /// The disk, network and certificate metrics.
    pub metrics: ServerMetrics,
}

/// A callback that serves clients. It is boxed so that the server is compiled in this crate rather than the caller's.
pub type ServeFromStart<'a> = Box<dyn FnOnce(StartupHandles) -> Pin<Box<dyn Future<Output = ()> + 'a>> + 'a>;

/// A member's startup progress. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct StartupState {
    bootstrap: Arc<OnceLock<BootstrapService>>,
    awaited: Arc<OnceLock<&'static str>>,
}

impl StartupState {
    /// Records that the bootstrap has started.
    pub(crate) fn asks(&self, bootstrap: BootstrapService) {
        let is_new = self.bootstrap.set(bootstrap).is_ok();
        assert!(is_new, "a process asks for a cluster once");
    }

    /// Records that the member is running but cannot serve yet because it is waiting for `what`.
    pub fn waits_for(&self, what: &'static str) {
        self.awaited.get_or_init(|| what);
    }

    /// Returns the member's phase, and a one-line reason why it is not serving yet.
    pub fn now(&self) -> (Phase, String) {
        if let Some(what) = self.awaited.get() {
            return (Phase::Starting, format!("{NOT_YET}waiting for {what}"));
        }
        let bootstrap = self.bootstrap.get();
        let Some(bootstrap) = bootstrap.filter(|bootstrap| !bootstrap.identity().is_founded()) else {
            return (
                Phase::Starting,
                format!("{NOT_YET}loading the store and replaying the WAL"),
            );
        };
        let reason = bootstrap.waits_for();
        let phase = match &reason {
            Some(reason) if reason.is_for_admission() => Phase::Admission,
            _ => Phase::Founding,
        };
        let why = match reason {
            Some(reason) => reason.to_string(),
            // No peer is asked before the size is known.
            None => "the target size is not known yet (--target-size)".to_owned(),
        };
        (
            phase,
            format!("{NOT_YET}waiting to bootstrap or join a cluster; {why}"),
        )
    }
}
