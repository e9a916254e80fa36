//! Reads and checks the settings of a read replica.

use super::ConfigError;
use super::values::RawSettings;
use almadia_client::parse;
use almadia_member::bootstrap::InitialPeer;
use almadia_server::config::ServerConfig;

const FLAG: &str = "read-replica";

/// Returns the name and peer URLs of a read replica in a self-managed cluster; `None` for other members.
pub(super) fn own_peer(values: &RawSettings, name: &str) -> Result<Option<InitialPeer>, ConfigError> {
    if !values.switch(FLAG, false)? {
        return Ok(None);
    }
    let peer_urls = parse::split_urls(values.written("initial-advertise-peer-urls").unwrap_or_default());
    if peer_urls.is_empty() {
        return Err(values.complain(FLAG, "requires --initial-advertise-peer-urls"));
    }
    Ok(Some(InitialPeer {
        name: name.to_owned(),
        peer_urls,
    }))
}

/// Rejects the settings that would make a read replica a voter.
pub(super) fn check(values: &RawSettings, server: &ServerConfig) -> Result<(), ConfigError> {
    if !values.switch(FLAG, false)? {
        return Ok(());
    }
    if server.is_unattended && server.ordinals.is_none() {
        let reason = "requires --peer-domain or --peer-pattern when --unattended-admission is set";
        return Err(values.complain(FLAG, reason));
    }
    let survivor = values
        .written("force-new-cluster-from")
        .and_then(|text| text.trim().rsplit_once('@'));
    if values.switch("force-new-cluster", false)? || survivor.is_some_and(|(name, _)| name == server.name) {
        return Err(values.complain(FLAG, "cannot be combined with --force-new-cluster"));
    }
    Ok(())
}
