//! Keeps the names from earlier releases for backward compatibility.

pub use crate::config::TargetSizeSource as WishedSource;
pub use crate::peers::{LocalPeer as Who, PeerIsolation as Cut};
pub use crate::target_size as wished;
pub use crate::target_size::TargetSizeWatch as WishedSize;
pub use crate::{MemberHandles as Started, StartupHandles as Starting};
pub use almadia_data_dir::rng as chance;
pub use almadia_identity::NOT_YET;
pub use almadia_net::url;

/// Moved to `almadia_data_dir`.
pub mod data_dir {
    pub use almadia_data_dir::{import, needs_import, restore};
}

/// Moved to `almadia_net::tls`.
pub mod tls {
    pub use almadia_net::tls::{
        AcceptedStream as Handshaken, Acceptor, CipherSuite, ClientFiles, Connector, FileError,
        HandshakeFailure, Scope, TlsConnectError as NotConnected, TlsError, TlsFiles, TlsSettings, Trust,
        Version, certificate, issue, server_name, wording,
    };
}

use crate::clients::ClientListener;
use crate::config::{ConfigError, OwnUrls, ServerConfig};
use crate::metrics::ServerMetrics;
use crate::peers::LocalPeer;
use crate::server::{ServerError, run_from_start};
use crate::signals::Stop;
use crate::starting::StartupHandles;
use almadia_member::Member;
use std::pin::Pin;

#[doc(hidden)]
impl ServerConfig {
    /// Like [`ServerConfig::check`], but discards the validated configuration.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.check().map(drop)
    }

    /// Returns the certificate warnings for a valid configuration.
    pub fn tls_warnings(&self) -> Vec<String> {
        OwnUrls::parse(self).map_or_else(|_| self.tls.warnings(), |urls| urls.tls_warnings(&self.tls))
    }

    /// Returns the advertised address warnings for a valid configuration.
    pub fn address_warnings(&self) -> Vec<String> {
        OwnUrls::parse(self).map_or_else(|_| Vec::new(), |urls| urls.address_warnings())
    }
}

/// The handles that a program needs to serve clients with a running member.
pub struct Serving {
    /// The running member.
    pub member: Member,
    /// The client listener, which is already accepting.
    pub clients: ClientListener,
    /// The handle for isolating the member from its peers.
    pub who: LocalPeer,
    /// The disk, network and certificate metrics.
    pub vitals: ServerMetrics,
    /// The shutdown signal.
    pub stop: Stop,
}

/// A callback that serves clients. It is boxed so that the server is compiled in this crate rather than the caller's.
pub type Serve<'a> = Box<dyn FnOnce(Serving) -> Pin<Box<dyn Future<Output = ()> + 'a>> + 'a>;

/// Like [`run_from_start`], but serves clients only after the member has started.
///
/// # Errors
/// [`ServerError`].
pub fn run(config: &ServerConfig, serve: Serve<'_>) -> Result<(), ServerError> {
    let serve_later = |starting: StartupHandles| -> Pin<Box<dyn Future<Output = ()> + '_>> {
        Box::pin(async move {
            // An error means that the start has failed, which ends this too.
            if let Ok(started) = starting.started.await {
                serve(Serving {
                    member: started.member,
                    clients: starting.clients,
                    who: started.who,
                    vitals: started.metrics,
                    stop: starting.stop,
                })
                .await;
            }
        })
    };
    run_from_start(config, Box::new(serve_later))
}
