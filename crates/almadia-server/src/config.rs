//! Validates a server's configuration before any resource is opened.
//!
//! The binary reads flags, environment variables and files, and passes the values here. This module only checks whether
//! the data directory already has a member, which relaxes the validation. Every error names the offending etcd flag.

mod ordinals;
mod urls;

#[doc(hidden)]
pub use crate::released::WishedSource;
pub use almadia_identity::{GroupError, group_from_token, parse_group};
pub use almadia_net::url::split_urls as parse_urls;
pub use ordinals::{ApiObject, Ordinals, OrdinalsError, TargetSizeSource};
pub(crate) use urls::OwnUrls;

use crate::first_start;
use almadia_command::{ClusterVersion, GroupId};
pub use almadia_consensus::BatchDelay;
use almadia_consensus::Settings;
use almadia_identity::MEMBERS_MAX;
use almadia_identity::NAME_BYTES_MAX;
use almadia_member::bootstrap::{InitialPeer, InitialState};
use almadia_member::node::ForceNewCluster;
use almadia_member::{ChangeRules, WitnessStore};
use almadia_net::initial_cluster::{self, InitialClusterError};
use almadia_net::tls::{PEER_CERTIFICATE_FLAGS, TlsSettings};
use almadia_net::url::{ConfiguredUrl, UrlError};
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use urls::FlagUrls;

/// Maximum number of initial members. More would slow down writes without making them safer.
pub const INITIAL_MEMBERS_MAX: usize = MEMBERS_MAX as usize;

/// Maximum `--election-timeout`, as in etcd.
pub const ELECTION_MS_MAX: u64 = 50_000;

/// All settings of a server. The defaults are etcd's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerConfig {
    /// `--name`.
    pub name: String,
    /// `--data-dir`.
    pub data_dir: PathBuf,
    /// `--listen-peer-urls`.
    pub listen_peer_urls: Vec<String>,
    /// `--listen-client-urls`.
    pub listen_client_urls: Vec<String>,
    /// `--initial-advertise-peer-urls`.
    pub advertise_peer_urls: Vec<String>,
    /// `--listen-client-http-urls`. If set, `listen_client_urls` serve only gRPC.
    pub listen_client_http_urls: Vec<String>,
    /// `--listen-metrics-urls`.
    pub listen_metrics_urls: Vec<String>,
    /// `--advertise-client-urls`.
    pub advertise_client_urls: Vec<String>,
    /// `--initial-cluster` (see [`parse_initial_cluster`]), or the list derived from the ordinals.
    pub initial_cluster: Vec<InitialPeer>,
    /// `--peer-domain` or `--peer-pattern`, or `None` if the members are listed explicitly.
    pub ordinals: Option<Ordinals>,
    /// `--unattended-admission`: whether new members with a valid name join, and dead ones are replaced, automatically.
    pub is_unattended: bool,
    /// `--strict-reconfig-check` and `--max-learners`.
    pub change_rules: ChangeRules,
    /// `--leader-label`: the pod to label while this member is the leader.
    pub leader_label: Option<ApiObject>,
    /// `--initial-cluster-state`.
    pub initial_state: InitialState,
    /// `--group`, or the ID that [`group_from_token`] derives from `--initial-cluster-token`.
    pub group: GroupId,
    /// `--heartbeat-interval` in milliseconds.
    pub heartbeat_ms: u64,
    /// `--election-timeout` in milliseconds.
    pub election_ms: u64,
    /// The TLS settings for clients and peers.
    pub tls: TlsSettings,
    /// The request timeout (etcd: 5 s plus two election timeouts).
    pub request_limit: Duration,
    /// `--quota-backend-bytes`: the maximum size of live keys and values, or `None` for no quota.
    pub quota_bytes: Option<u64>,
    /// `--memory-budget-bytes`: `None` means 60 % of the memory available to the process, and 0 means unlimited.
    pub memory_bytes_max: Option<u64>,
    /// Maximum number of concurrent client connections. Further ones wait in the kernel's backlog.
    pub client_connections_max: usize,
    /// The number of client runtime threads, or 0 for one per core.
    pub client_threads_count: usize,
}

impl Default for ServerConfig {
    fn default() -> Self {
        let urls = |url: &str| vec![url.to_owned()];
        Self {
            name: "default".to_owned(),
            data_dir: PathBuf::from("default.etcd"),
            listen_peer_urls: urls("http://localhost:2380"),
            listen_client_urls: urls("http://localhost:2379"),
            advertise_peer_urls: urls("http://localhost:2380"),
            listen_client_http_urls: Vec::new(),
            listen_metrics_urls: Vec::new(),
            advertise_client_urls: urls("http://localhost:2379"),
            initial_cluster: vec![InitialPeer {
                name: "default".to_owned(),
                peer_urls: urls("http://localhost:2380"),
            }],
            ordinals: None,
            is_unattended: false,
            change_rules: ChangeRules::default(),
            leader_label: None,
            initial_state: InitialState::New,
            group: group_from_token("etcd-cluster"),
            heartbeat_ms: 100,
            election_ms: 1000,
            tls: TlsSettings::default(),
            request_limit: Duration::from_secs(7),
            quota_bytes: None,
            memory_bytes_max: None,
            client_connections_max: 16 * 1024,
            client_threads_count: 0,
        }
    }
}

/// A validated configuration with parsed URLs, created by [`ServerConfig::check`].
#[derive(Clone, Debug)]
pub struct CheckedConfig {
    pub(crate) config: ServerConfig,
    pub(crate) urls: OwnUrls,
    /// Warnings to log when the server starts.
    pub(crate) start_warnings: Vec<String>,
    pub(crate) force_new_cluster: ForceNewCluster,
    pub(crate) leader_priority: u32,
    pub(crate) batch_delay: BatchDelay,
    pub(crate) is_read_replica: bool,
    pub(crate) wal_dir: Option<PathBuf>,
    pub(crate) cluster_version_max: ClusterVersion,
    /// The wrapper preserves the auto traits of this public type.
    pub(crate) witness: Option<Arc<AssertUnwindSafe<Arc<dyn WitnessStore>>>>,
    /// The original `--name`, if DNS discovery has replaced the name in `config`.
    pub(crate) published_name: Option<String>,
}

impl CheckedConfig {
    pub(crate) fn new(config: ServerConfig, urls: OwnUrls) -> Self {
        Self {
            config,
            urls,
            start_warnings: Vec::new(),
            force_new_cluster: ForceNewCluster::default(),
            leader_priority: 0,
            batch_delay: BatchDelay::default(),
            is_read_replica: false,
            wal_dir: None,
            cluster_version_max: ClusterVersion::LATEST,
            witness: None,
            published_name: None,
        }
    }

    /// Sets `--leader-priority`: among healthy voters, the one with the highest priority leads. The default is 0.
    #[must_use]
    pub fn with_leader_priority(mut self, priority: u32) -> Self {
        self.leader_priority = priority;
        self
    }

    /// Sets `--max-batch-delay`.
    #[must_use]
    pub fn with_batch_delay(mut self, delay: BatchDelay) -> Self {
        self.batch_delay = delay;
        self
    }

    /// Sets `--max-cluster-version`: the leader does not raise the cluster version above it. The default is the latest.
    #[must_use]
    pub fn with_max_cluster_version(mut self, version: ClusterVersion) -> Self {
        self.cluster_version_max = version;
        self
    }

    /// Sets `--read-replica`: the member serves all client requests although it is a learner.
    #[must_use]
    pub fn with_read_replica(mut self, is_read_replica: bool) -> Self {
        self.is_read_replica = is_read_replica;
        self
    }

    /// Sets `--witness`, with which either of two voters can continue alone.
    #[must_use]
    pub fn with_witness(mut self, store: Arc<dyn WitnessStore>) -> Self {
        self.witness = Some(Arc::new(AssertUnwindSafe(store)));
        self
    }

    /// Sets `--wal-dir`: the directory in which a new member creates its WAL.
    #[must_use]
    pub fn with_wal_dir(mut self, path: Option<PathBuf>) -> Self {
        self.wal_dir = path;
        self
    }

    /// Sets `--force-new-cluster`, which recovers from a lost quorum.
    #[must_use]
    pub fn with_force_new_cluster(mut self, force: ForceNewCluster) -> Self {
        self.force_new_cluster = force;
        self
    }

    /// Returns one-line warnings about certificates and advertised addresses.
    pub fn warnings(&self) -> Vec<String> {
        [
            self.urls.tls_warnings(&self.config.tls),
            self.urls.address_warnings(),
        ]
        .concat()
    }
}

/// A configuration error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A required flag has no value.
    #[error("--{flag} must not be empty")]
    Missing {
        /// The name of the flag.
        flag: &'static str,
    },
    /// The member name is invalid.
    #[error("--name {name}: must be 1 to {NAME_BYTES_MAX} bytes long and must not contain '=' or ','")]
    Name {
        /// The invalid name.
        name: String,
    },
    /// A URL is invalid.
    #[error("--{flag}: {url}: {reason}")]
    Url {
        /// The name of the flag.
        flag: &'static str,
        /// The invalid URL.
        url: String,
        /// The parse error.
        reason: UrlError,
    },
    /// A URL requires TLS, but no certificate is configured.
    #[error("--{flag}: {url} needs a certificate; set {missing}")]
    NoCertificate {
        /// The name of the flag.
        flag: &'static str,
        /// The URL that requires TLS.
        url: String,
        /// The flags that configure the certificate.
        missing: &'static str,
    },
    /// The TLS settings conflict.
    #[error("{reason}")]
    Tls {
        /// A description of the conflict.
        reason: String,
    },
    /// An entry of `--initial-cluster` is not of the form `name=url`.
    #[error("--initial-cluster: {entry}: expected name=url")]
    InitialEntry {
        /// The invalid entry.
        entry: String,
    },
    /// `--initial-cluster` does not include this member.
    #[error(
        "--initial-cluster does not include this member, {name} (--name); add it to the list or correct --name"
    )]
    NotListed {
        /// The member's name.
        name: String,
    },
    /// `--initial-cluster` lists too many members.
    #[error(
        "--initial-cluster lists {count} members, but a cluster can be bootstrapped with at most {INITIAL_MEMBERS_MAX}"
    )]
    TooMany {
        /// The number of listed members.
        count: usize,
    },
    /// Two members have the same peer URL.
    #[error("--initial-cluster: {url} is listed for two members; each member needs its own peer URL")]
    SharedUrl {
        /// The duplicate URL.
        url: String,
    },
    /// `--initial-cluster` and `--initial-advertise-peer-urls` disagree.
    #[error(
        "--initial-cluster lists {listed} for {name}, but --initial-advertise-peer-urls is {advertised}; the two must match"
    )]
    OwnUrls {
        /// The member's name.
        name: String,
        /// The URLs in `--initial-cluster`.
        listed: String,
        /// The URLs in `--initial-advertise-peer-urls`.
        advertised: String,
    },
    /// The member's ordinal or the cluster size is invalid.
    #[error("--name {name}: {reason}")]
    Ordinal {
        /// The member's name.
        name: String,
        /// The underlying error.
        reason: OrdinalsError,
    },
    /// The election timeout is invalid for the heartbeat interval.
    #[error(
        "--election-timeout {election_ms} ms must be at least five times --heartbeat-interval ({heartbeat_ms} ms, \
         minimum 1 ms) and at most {ELECTION_MS_MAX} ms"
    )]
    Timers {
        /// The election timeout.
        election_ms: u64,
        /// The heartbeat interval.
        heartbeat_ms: u64,
    },
}

impl ServerConfig {
    /// Parses the URLs and validates the configuration.
    ///
    /// # Errors
    /// Returns the first error found.
    pub fn check(&self) -> Result<CheckedConfig, ConfigError> {
        check_name(&self.name)?;
        if let Some(ordinals) = &self.ordinals
            && !self.is_replica_of_set()
        {
            ordinals.check().map_err(|reason| ConfigError::Ordinal {
                name: self.name.clone(),
                reason,
            })?;
        }
        let urls = OwnUrls::parse(self)?;
        urls.check(&self.tls)?;
        let (mut config, mut start_warnings) = (self.clone(), Vec::new());
        let listed = match self.check_initial_cluster(&urls) {
            Err(_) if first_start::is_over(self) => {
                start_warnings.push(first_start::SET_ASIDE.to_owned());
                config.set_initial_cluster_aside(&urls)
            }
            listed => listed?,
        };
        for peer in listed {
            peer.check_certificate(&self.tls.peer, PEER_CERTIFICATE_FLAGS)?;
        }
        let heartbeats_fit = self.heartbeat_ms >= 1 && self.election_ms / 5 >= self.heartbeat_ms;
        if !heartbeats_fit || self.election_ms > ELECTION_MS_MAX {
            return Err(ConfigError::Timers {
                election_ms: self.election_ms,
                heartbeat_ms: self.heartbeat_ms,
            });
        }
        start_warnings.extend(urls.loopback_warnings());
        Ok(CheckedConfig {
            start_warnings,
            ..CheckedConfig::new(config, urls)
        })
    }

    /// Returns the consensus timing settings.
    pub fn settings(&self) -> Settings {
        Settings::from_etcd(self.election_ms, self.heartbeat_ms)
    }

    /// Returns true for a read replica of a self-managed cluster. `--cluster-size` does not limit its ordinal or target
    /// size.
    pub(crate) fn is_replica_of_set(&self) -> bool {
        self.ordinals
            .as_ref()
            .is_some_and(|set| set.naming.replica_ordinal(&self.name).is_some())
    }

    /// Returns the initial members, or all possible members of a self-managed cluster.
    pub(crate) fn listed_peers(&self) -> Vec<InitialPeer> {
        let set = self.ordinals.as_ref().map(|set| set.naming.first(MEMBERS_MAX));
        set.unwrap_or_else(|| self.initial_cluster.clone())
    }

    /// Returns the hosts of the listed peers.
    pub(crate) fn hosts_of_peers(&self) -> Vec<String> {
        let peers = self.listed_peers();
        let parse =
            |peer: &InitialPeer| ConfiguredUrl::parse_all(&peer.peer_urls, |_, _| ()).unwrap_or_default();
        urls::hosts(&Vec::from_iter(peers.iter().flat_map(parse)))
    }

    /// Returns the URLs of each listed member.
    fn check_initial_cluster(&self, own: &OwnUrls) -> Result<Vec<FlagUrls>, ConfigError> {
        let (mut listed, mut seen) = (Vec::new(), Vec::new());
        for peer in &self.initial_cluster {
            check_name(&peer.name)?;
            let peer = FlagUrls::parse("initial-cluster", &peer.peer_urls)?;
            peer.check_not_empty()?;
            for ConfiguredUrl { text, url, .. } in &peer.urls {
                if seen.contains(url) {
                    return Err(ConfigError::SharedUrl { url: text.clone() });
                }
                seen.push(url.clone());
            }
            listed.push(peer);
        }
        if listed.len() > INITIAL_MEMBERS_MAX {
            return Err(ConfigError::TooMany { count: listed.len() });
        }
        let position = self
            .initial_cluster
            .iter()
            .position(|peer| peer.name == self.name);
        let position = position.ok_or_else(|| ConfigError::NotListed {
            name: self.name.clone(),
        })?;
        // A member that joins was announced to the cluster with its address, and is known by that.
        let is_known = self.initial_state == InitialState::Existing;
        if !is_known && !listed[position].may_be_same(&own.advertise_peer) {
            return Err(ConfigError::OwnUrls {
                name: self.name.clone(),
                listed: listed[position].text(),
                advertised: own.advertise_peer.text(),
            });
        }
        Ok(listed)
    }

    /// Updates this member's entry in an outdated list, dropping the others if invalid. Returns the remaining URLs.
    fn set_initial_cluster_aside(&mut self, own: &OwnUrls) -> Vec<FlagUrls> {
        self.initial_cluster = first_start::corrected_list(self);
        self.check_initial_cluster(own).unwrap_or_else(|_| {
            self.initial_cluster.truncate(1);
            vec![own.advertise_peer.clone()]
        })
    }
}

/// Parses `--initial-cluster` with [`initial_cluster::parse`].
///
/// # Errors
/// [`ConfigError::InitialEntry`] or [`ConfigError::Missing`].
pub fn parse_initial_cluster(text: &str) -> Result<Vec<InitialPeer>, ConfigError> {
    let peers = initial_cluster::parse(text).map_err(|error| match error {
        InitialClusterError::Entry(entry) => ConfigError::InitialEntry { entry },
        _ => ConfigError::Missing {
            flag: "initial-cluster",
        },
    })?;
    let peer = |(name, peer_urls)| InitialPeer { name, peer_urls };
    Ok(peers.into_iter().map(peer).collect())
}

fn check_name(name: &str) -> Result<(), ConfigError> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(['=', ',']) {
        return Err(ConfigError::Name {
            name: name.to_owned(),
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
