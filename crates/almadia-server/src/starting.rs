//! Hands clients to the program from the first moment of a start.
//!
//! With them comes the reason why the member does not serve yet.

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

/// A server that starts, for the program that serves its clients.
pub struct Starting {
    /// Accepts clients already.
    pub clients: ClientListener,
    /// The progress of the start.
    pub state: StartupState,
    /// The member, once it has started.
    pub started: oneshot::Receiver<Started>,
    /// Asks to stop serving.
    pub stop: Stop,
}

/// A member that runs, for the program that serves its clients.
pub struct Started {
    /// The member.
    pub member: Member,
    /// The switch that isolates the member from its peers.
    pub who: LocalPeer,
    /// Metrics of everything below the member.
    pub metrics: ServerMetrics,
}

/// Serves clients. In boxes, so that a server is compiled with this crate and not with the program's.
pub type ServeFromStart<'a> = Box<dyn FnOnce(Starting) -> Pin<Box<dyn Future<Output = ()> + 'a>> + 'a>;

/// The progress of a member's start. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct StartupState {
    bootstrap: Arc<OnceLock<BootstrapService>>,
    awaited: Arc<OnceLock<&'static str>>,
}

impl StartupState {
    /// From now on the member asks its peers for a cluster.
    pub(crate) fn asks(&self, bootstrap: BootstrapService) {
        let is_new = self.bootstrap.set(bootstrap).is_ok();
        assert!(is_new, "a process asks for a cluster once");
    }

    /// From now on the member runs, and the program waits for this before it serves.
    pub fn waits_for(&self, what: &'static str) {
        self.awaited.get_or_init(|| what);
    }

    /// Returns the member's phase, and in one line why it does not serve yet.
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
