//! Validates the settings of `almadia server`, individually and in combination.
//!
//! Each error is one line that names the setting and the allowed values. It changes no file and opens no socket.

use super::auth_token::AuthToken;
use super::distributed_tracing::TracingConfig;
use super::log::{LogFormat, LogOutput};
use super::retention::InitialRetention;
use super::table::{self, SettingSupport};
use super::values::{RawSettings, asks_for_nothing};
use super::{ConfigError, data_dir, discovery, leader_priority, ordinals, read_replica, tls, witness};
use almadia_client::parse;
use almadia_command::{ClusterVersion, GroupId};
use almadia_etcd::proto::almadia_v1::Quota;
use almadia_etcd::quota_preset;
use almadia_etcd::{AuthConfig, AutoCompaction, Limits, TokenKind};
use almadia_member::bootstrap::{InitialPeer, InitialState};
use almadia_member::node::ForceNewCluster;
use almadia_member::{COMMAND_BYTES_MAX, ChangeRules};
use almadia_net::url::Url;
use almadia_server::config::{
    BatchDelay, CheckedConfig, ELECTION_MS_MAX, ServerConfig, group_from_token, parse_group,
    parse_initial_cluster,
};
use almadia_server::discovery::SrvDiscovery;
use almadia_witness_stores::WitnessConfig;
use std::path::PathBuf;
use std::time::Duration;

/// Maximum request size. A request is encoded as a command of about the same size.
const REQUEST_BYTES_MAX: usize = COMMAND_BYTES_MAX;

/// Number of election timeouts without a leader before require-leader streams are closed, as in etcd.
const LEADERLESS_ELECTIONS: u64 = 3;

/// etcd's minimum for `--watch-progress-notify-interval`.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// etcd's minimum election timeout. Its ratio to the heartbeat interval is validated separately.
const ELECTION_MS_MIN: u64 = 5;
const HEARTBEAT_MS_MAX: u64 = ELECTION_MS_MAX / 5;

/// Minimum retention period for periodic compaction.
const COMPACTION_AGE_MIN: Duration = Duration::from_secs(1);

/// Maximum number of concurrent over-limit connections that are accepted only to be rejected.
const CONNECTIONS_REFUSED_MAX: usize = 256;

/// Base request timeout. As in etcd, twice the election timeout is added to it.
const REQUEST_LIMIT: Duration = Duration::from_secs(5);

/// Represents etcd's 0 for "never". It outlasts any connection and does not overflow timers.
const NEVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Default lifetime of an unused simple token in seconds, as in etcd.
const TOKEN_TTL: u64 = 300;
/// Maximum token lifetime. A token that lasted longer would effectively be a password.
const TOKEN_TTL_MAX: u64 = 365 * 24 * 60 * 60;

/// The costs that bcrypt supports.
const BCRYPT_COSTS: std::ops::RangeInclusive<u32> = 4..=31;

/// The settings for the slow request threshold: Almadia's own, then etcd's equivalents.
const SLOW_REQUEST_SETTINGS: [&str; 3] = [
    "slow-request-threshold",
    "warning-unary-request-duration",
    "warning-apply-duration",
];

/// The startup warning for `--enable-fault-injection`.
const FAULT_INJECTION: &str = "FAULT INJECTION IS ENABLED (--enable-fault-injection): clients can isolate this \
    member from its peers and kill it; do not use this flag in production";

/// The validated settings of a member, grouped by component.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Settings of the member and its listeners.
    pub server: ServerConfig,
    /// Settings of the API layer.
    pub edge: almadia_etcd::Config,
    /// The token type, which is copied to `edge` once its keys have been read.
    pub auth_token: AuthToken,
    /// The minimum log level.
    pub log_level: tracing::Level,
    /// The format of log lines.
    pub log_format: LogFormat,
    /// The log destinations.
    pub log_outputs: Vec<LogOutput>,
    /// Whether clients may isolate or kill the member through the fault injection API.
    pub fault_injection: bool,
    /// Warnings for the operator, one line each.
    pub warnings: Vec<String>,
    /// The checked form of [`Settings::server`].
    pub checked: CheckedConfig,
    pub witness: Option<WitnessConfig>,
    pub discovery: Option<SrvDiscovery>,
    /// The WAL directory of an etcd member to import, from `--wal-dir`.
    pub etcd_wal_dir: Option<PathBuf>,
    /// The quotas of `--initial-quota-preset`.
    pub initial_quotas: Option<Vec<Quota>>,
    pub retention: InitialRetention,
    /// `None` if distributed tracing is disabled.
    pub tracing: Option<TracingConfig>,
    /// The explicit settings, for support bundles.
    pub redacted: Vec<String>,
}

impl Settings {
    /// Validates the raw values.
    ///
    /// # Errors
    /// Describes the first invalid setting in one line.
    pub fn from_values(values: &RawSettings) -> Result<Self, ConfigError> {
        refuse(values)?;
        let discovery = discovery::read(values)?;
        let mut warnings = values.warnings.clone();
        warnings.extend(ignored(values));
        let mut server = server(values, &mut warnings)?;
        read_replica::check(values, &server)?;
        let edge = edge(values, &server, &mut warnings)?;
        // The listener accepts extra connections, so that the API layer can evict an idle one or return an error.
        server.client_connections_max = edge
            .limits
            .connections_max
            .saturating_add(CONNECTIONS_REFUSED_MAX);
        let wal_dir = values.written("wal-dir").map(PathBuf::from);
        let checked = server
            .check()
            .map_err(|error| ConfigError::new(error.to_string()))?
            .with_read_replica(values.switch("read-replica", false)?)
            .with_force_new_cluster(force_new_cluster(values)?)
            .with_wal_dir(wal_dir.clone())
            .with_batch_delay(batch_delay(values)?)
            .with_max_cluster_version(max_cluster_version(values, &mut warnings)?)
            .with_leader_priority(leader_priority::read(values, &server.name)?);
        let auth_token = auth_token(values, &mut warnings)?;
        warnings.extend(checked.warnings());
        let fault_injection = values.switch("enable-fault-injection", false)?;
        if fault_injection {
            warnings.push(FAULT_INJECTION.to_owned());
        }
        let tracing = TracingConfig::read(values, &mut warnings);
        Ok(Self {
            edge,
            auth_token,
            log_level: log_level(values)?,
            log_format: LogFormat::of(values)?,
            log_outputs: log_outputs(values),
            fault_injection,
            warnings,
            retention: InitialRetention::read(values, &server.data_dir)?,
            witness: witness::read(values, &server)?,
            server,
            checked,
            discovery,
            etcd_wal_dir: wal_dir,
            redacted: super::redaction::settings(values),
            initial_quotas: values.parsed("initial-quota-preset", quota_preset::named)?,
            tracing,
        })
    }
}

/// Reads the keys that `--auth-token` names into the settings of the API layer.
pub fn read_keys(
    auth_token: &AuthToken,
    edge: &mut almadia_etcd::Config,
    read: impl Fn(&str) -> std::io::Result<Vec<u8>>,
) -> Result<(), ConfigError> {
    let TokenKind::Simple { ttl } = edge.auth.tokens else {
        return Ok(());
    };
    let tokens = auth_token.load(ttl, read);
    edge.auth.tokens = tokens.map_err(|error| ConfigError::new(format!("--auth-token: {error}")))?;
    Ok(())
}

fn auth_token(values: &RawSettings, warnings: &mut Vec<String>) -> Result<AuthToken, ConfigError> {
    let name = "auth-token";
    let unknown = values.written(name).map(AuthToken::unknown).unwrap_or_default();
    if !unknown.is_empty() {
        warnings.push(format!(
            "--{name}: ignoring unknown options: {}",
            unknown.join(", ")
        ));
    }
    Ok(values
        .parsed(name, AuthToken::parse)?
        .unwrap_or(AuthToken::Simple))
}

fn auth(values: &RawSettings, warnings: &mut Vec<String>) -> Result<AuthConfig, ConfigError> {
    let defaults = AuthConfig::default();
    let ttl = match values.number("auth-token-ttl", 0..=u64::MAX)? {
        // In etcd 0 means the default.
        None | Some(0) => TOKEN_TTL,
        Some(ttl) => ttl.min(TOKEN_TTL_MAX),
    };
    let failures = values.number("max-failed-logins", 0..=u32::MAX)?;
    Ok(AuthConfig {
        tokens: TokenKind::Simple {
            ttl: Duration::from_secs(ttl),
        },
        bcrypt_cost: bcrypt_cost(values, warnings)?.unwrap_or(defaults.bcrypt_cost),
        failed_logins_max: failures.unwrap_or(defaults.failed_logins_max),
    })
}

/// Parses `--bcrypt-cost`. As in etcd, an out-of-range value is ignored with a warning.
fn bcrypt_cost(values: &RawSettings, warnings: &mut Vec<String>) -> Result<Option<u32>, ConfigError> {
    let Some(given) = values.number("bcrypt-cost", 0..=u64::MAX)? else {
        return Ok(None);
    };
    let cost = u32::try_from(given)
        .ok()
        .filter(|cost| BCRYPT_COSTS.contains(cost));
    if cost.is_none() {
        warnings.push(format!(
            "--bcrypt-cost={given} is outside the range 4 to 31; using the default"
        ));
    }
    Ok(cost)
}

fn server(values: &RawSettings, warnings: &mut Vec<String>) -> Result<ServerConfig, ConfigError> {
    let defaults = ServerConfig::default();
    let tls = tls::settings(values, warnings)?;
    let set = ordinals::read(values, &tls)?;
    let name = match &set {
        Some(set) => set.name.clone(),
        None => values.written("name").unwrap_or(&defaults.name).to_owned(),
    };
    let data_dir = match values.written("data-dir") {
        Some(path) => PathBuf::from(path),
        None => data_dir::default_path(&name, warnings)?,
    };
    let listen = set.as_ref().map(|set| &set.listen);
    let listen_peer = listen.map_or(&defaults.listen_peer_urls, |listen| &listen.peer);
    let listen_peer_urls = urls(values, "listen-peer-urls", listen_peer);
    let listen_client = listen.map_or(&defaults.listen_client_urls, |listen| &listen.client);
    let listen_client_urls = urls(values, "listen-client-urls", listen_client);
    let cluster = match &set {
        Some(set) => Some(set.initial_cluster()),
        None => listed(values)?,
    };
    let advertise_peer_urls = advertise_peer(values, &name, cluster.as_deref(), &listen_peer_urls);
    let client_url = set.as_ref().map(|set| set.client_url(&listen_client_urls));
    let client_urls = client_url.map_or_else(|| reachable(values, &listen_client_urls), |url| vec![url]);
    let advertise_client_urls = urls(values, "advertise-client-urls", &client_urls);
    let own = InitialPeer {
        name: name.clone(),
        peer_urls: advertise_peer_urls.clone(),
    };
    let election_ms = values.number("election-timeout", ELECTION_MS_MIN..=ELECTION_MS_MAX)?;
    let election_ms = election_ms.unwrap_or(defaults.election_ms);
    let heartbeat_ms = values.number("heartbeat-interval", 1..=HEARTBEAT_MS_MAX)?;
    Ok(ServerConfig {
        name,
        data_dir,
        listen_peer_urls,
        listen_client_urls,
        listen_client_http_urls: urls(values, "listen-client-http-urls", &[]),
        listen_metrics_urls: urls(values, "listen-metrics-urls", &[]),
        advertise_peer_urls,
        advertise_client_urls,
        initial_cluster: cluster.unwrap_or_else(|| vec![own]),
        initial_state: initial_state(values, set.as_ref().is_none_or(|set| set.ordinals.is_founder()))?,
        is_unattended: values.switch("unattended-admission", set.is_some())?,
        change_rules: change_rules(values)?,
        leader_label: ordinals::leader_label(values)?,
        ordinals: set.map(|set| set.ordinals),
        group: checked_group(values)?,
        heartbeat_ms: heartbeat_ms.unwrap_or(defaults.heartbeat_ms),
        election_ms,
        tls,
        request_limit: REQUEST_LIMIT + Duration::from_millis(2 * election_ms),
        quota_bytes: quota(values)?,
        memory_bytes_max: values.bytes("memory-budget-bytes", 0..=u64::MAX)?,
        ..defaults
    })
}

fn force_new_cluster(values: &RawSettings) -> Result<ForceNewCluster, ConfigError> {
    let mut force = ForceNewCluster::default();
    force.is_set = values.switch("force-new-cluster", false)?;
    force.from = values.parsed("force-new-cluster-from", str::parse)?;
    Ok(force)
}

fn batch_delay(values: &RawSettings) -> Result<BatchDelay, ConfigError> {
    let Some(delay) = values.duration("max-batch-delay")? else {
        return Ok(BatchDelay::default());
    };
    BatchDelay::new(delay)
        .ok_or_else(|| ConfigError::new(format!("--max-batch-delay must be at most {:?}", BatchDelay::MAX)))
}

fn max_cluster_version(
    values: &RawSettings,
    warnings: &mut Vec<String>,
) -> Result<ClusterVersion, ConfigError> {
    // Not an error: a unit file may pass an empty value on purpose once the upgrade is finished.
    if values.text("max-cluster-version").is_some_and(str::is_empty) {
        let message =
            "--max-cluster-version is empty: the cluster version may rise, which prevents a rollback";
        warnings.push(message.to_owned());
    }
    let range = ClusterVersion::INITIAL.0..=ClusterVersion::LATEST.0;
    let version = values.number("max-cluster-version", range)?;
    Ok(version.map_or(ClusterVersion::LATEST, ClusterVersion))
}

/// Parses `--strict-reconfig-check` and `--max-learners`.
fn change_rules(values: &RawSettings) -> Result<ChangeRules, ConfigError> {
    let learners = values.number("max-learners", 1..=u32::MAX)?;
    Ok(ChangeRules {
        is_strict: values.switch("strict-reconfig-check", true)?,
        learners_max: learners.unwrap_or(ChangeRules::default().learners_max),
    })
}

/// Parses `--initial-cluster`.
fn listed(values: &RawSettings) -> Result<Option<Vec<InitialPeer>>, ConfigError> {
    let cluster = values
        .written("initial-cluster")
        .map(parse_initial_cluster)
        .transpose();
    let cluster = cluster.map_err(|error| ConfigError::new(error.to_string()))?;
    if cluster.iter().flatten().any(|peer| peer.name.is_empty()) {
        return Err(values.complain("initial-cluster", "every member needs a name (NAME=URL)"));
    }
    Ok(cluster)
}

/// Parses `--quota-backend-bytes`. A negative value disables the quota, as in etcd. So does 0 (2 GiB in etcd).
fn quota(values: &RawSettings) -> Result<Option<u64>, ConfigError> {
    let quota = values.parsed("quota-backend-bytes", |text| match parse::signed(text) {
        Ok(..=0) => Ok(None),
        _ => parse::size(text).map(Some),
    });
    Ok(quota?.flatten())
}

/// Returns 1.5 election timeouts, rounded up to seconds as in etcd. A shorter lease could expire during an election.
fn lease_ttl_min(election_ms: u64) -> i64 {
    let seconds = (election_ms.saturating_mul(3) / 2).div_ceil(1000);
    i64::try_from(seconds).expect("an election timeout is at most 50 s")
}

fn edge(
    values: &RawSettings,
    server: &ServerConfig,
    warnings: &mut Vec<String>,
) -> Result<almadia_etcd::Config, ConfigError> {
    let defaults = almadia_etcd::Config::default();
    let request_bytes = request_bytes(values, warnings)?;
    let operations = values.number("max-txn-ops", 0..=usize::MAX)?;
    let (keepalive_interval, keepalive_timeout) = keepalive(values, &defaults)?;
    Ok(almadia_etcd::Config {
        auth: auth(values, warnings)?,
        request_bytes_max: request_bytes.unwrap_or(defaults.request_bytes_max),
        txn_operations_max: operations.unwrap_or(defaults.txn_operations_max),
        limits: limits(values, defaults.limits.clone())?,
        auto_compaction: auto_compaction(values)?,
        keepalive_interval,
        keepalive_timeout,
        progress_interval: progress_interval(values, defaults.progress_interval)?,
        request_timeout: server.request_limit,
        lease_ttl_min: lease_ttl_min(server.election_ms),
        leaderless_max: Duration::from_millis(LEADERLESS_ELECTIONS * server.election_ms),
        quota_bytes: server
            .quota_bytes
            .map_or(0, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX)),
        slow_request_threshold: slow_request_threshold(values, defaults.slow_request_threshold)?,
        json_gateway: values.switch("enable-grpc-gateway", defaults.json_gateway)?,
        console: values.switch("enable-console", defaults.console)?,
        cors: values.written("cors").map_or(defaults.cors, parse::list),
        host_whitelist: values
            .written("host-whitelist")
            .map_or(defaults.host_whitelist, parse::list),
        ..defaults
    })
}

/// Parses `--max-request-bytes`. etcd has no upper limit, so an excessive value is clamped with a warning.
fn request_bytes(values: &RawSettings, warnings: &mut Vec<String>) -> Result<Option<usize>, ConfigError> {
    let bytes = values.bytes("max-request-bytes", 1..=usize::MAX)?;
    if bytes.is_some_and(|bytes| bytes > REQUEST_BYTES_MAX) {
        warnings.push(format!(
            "--max-request-bytes was lowered to {REQUEST_BYTES_MAX}, the largest request that members can replicate"
        ));
    }
    Ok(bytes.map(|bytes| bytes.min(REQUEST_BYTES_MAX)))
}

/// Returns the first of [`SLOW_REQUEST_SETTINGS`] that is set; `None` for 0, which disables the log.
fn slow_request_threshold(
    values: &RawSettings,
    default: Option<Duration>,
) -> Result<Option<Duration>, ConfigError> {
    let mut threshold = default;
    for name in SLOW_REQUEST_SETTINGS.into_iter().rev() {
        threshold = values.duration(name)?.or(threshold);
    }
    Ok(threshold.filter(|time| !time.is_zero()))
}

/// Parses the retention: an age such as `30m` or `8` (hours), a number of revisions, or `0` to disable compaction.
fn auto_compaction(values: &RawSettings) -> Result<AutoCompaction, ConfigError> {
    let (mode, retention) = ("auto-compaction-mode", "auto-compaction-retention");
    let by_revision = match values.written(mode).unwrap_or("periodic") {
        "periodic" => false,
        "revision" => true,
        _ => return Err(values.complain(mode, "must be periodic or revision")),
    };
    let Some(text) = values.written(retention) else {
        return Ok(AutoCompaction::WhenFull);
    };
    // Hours and revisions are decimal in etcd, so "08" is valid.
    let number: Option<i64> = text.parse().or_else(|_| parse::signed(text)).ok();
    let number = number.filter(|number| *number >= 0);
    // As in etcd, a duration counts as nanoseconds where revisions are asked for.
    let nanoseconds = parse::nanoseconds(text)
        .ok()
        .map(|nanoseconds| nanoseconds.max(0));
    match (by_revision, number, nanoseconds) {
        (_, Some(0), _) | (_, None, Some(0)) => Ok(AutoCompaction::Off),
        (true, Some(revisions), _) | (true, None, Some(revisions)) => {
            Ok(AutoCompaction::Revisions(revisions))
        }
        (false, Some(hours), _) => Ok(AutoCompaction::Age(
            Duration::from_secs(hours.unsigned_abs().saturating_mul(3600)).min(NEVER),
        )),
        (false, None, Some(age)) => Ok(AutoCompaction::Age(
            Duration::from_nanos(age.unsigned_abs()).max(COMPACTION_AGE_MIN),
        )),
        (_, None, None) => Err(values.complain(retention,
            "must be a number of hours, a duration such as 30m or, with --auto-compaction-mode=revision, a number \
             of revisions",
        )),
    }
}

/// Parses the client resource limits.
fn limits(values: &RawSettings, defaults: Limits) -> Result<Limits, ConfigError> {
    let range = || 1..=u32::MAX as usize;
    let count = |name, default| Ok::<_, ConfigError>(values.number(name, range())?.unwrap_or(default));
    let bytes = |name, default| Ok::<_, ConfigError>(values.bytes(name, range())?.unwrap_or(default));
    let time = |name, default| {
        let time = values.duration(name)?.unwrap_or(default);
        // etcd's 0 for "never".
        Ok::<_, ConfigError>(if time.is_zero() { NEVER } else { time })
    };
    let cancelled = values.number("max-cancelled-requests", 1..=u32::MAX)?;
    Ok(Limits {
        connections_max: count("max-client-connections", defaults.connections_max)?,
        streams_max: match values.number("max-concurrent-streams", 0..=u32::MAX)? {
            // Any number, as in etcd.
            Some(0) => u32::MAX,
            streams => streams.unwrap_or(defaults.streams_max),
        },
        header_timeout: time("client-header-timeout", defaults.header_timeout)?,
        body_timeout: time("client-body-timeout", defaults.body_timeout)?,
        idle_timeout: time("client-idle-timeout", defaults.idle_timeout)?,
        watches_max: count("max-watches", defaults.watches_max)?,
        stream_watches_max: count("max-watches-per-stream", defaults.stream_watches_max)?,
        leases_max: count("max-leases", defaults.leases_max)?,
        answer_bytes_max: bytes("max-answer-bytes", defaults.answer_bytes_max)?,
        unfinished_bytes_max: bytes("max-unfinished-bytes", defaults.unfinished_bytes_max)?,
        cancelled_per_second_max: cancelled.unwrap_or(defaults.cancelled_per_second_max),
        ..defaults
    })
}

/// Rejects unsupported settings that must not be ignored.
fn refuse(values: &RawSettings) -> Result<(), ConfigError> {
    for (setting, text) in values.iter() {
        if let SettingSupport::Refused(reason) = setting.treatment
            && !asks_for_nothing(setting, text)
        {
            return Err(values.complain(setting.name, reason));
        }
        // Left empty by a script, it would admit every certificate.
        if setting.name.contains("-allowed-") && !text.is_empty() && parse::list(text).is_empty() {
            return Err(values.complain(setting.name, "the list must contain at least one name"));
        }
    }
    Ok(())
}

/// Returns a warning that lists the configured settings without effect, if any.
fn ignored(values: &RawSettings) -> Option<String> {
    let ignored: Vec<String> = table::settings()
        .filter(|setting| {
            values
                .text(setting.name)
                .is_some_and(|text| !asks_for_nothing(setting, text))
        })
        .filter_map(|setting| match setting.treatment {
            SettingSupport::Ignored(reason) => Some(format!("--{} ({reason})", setting.name)),
            SettingSupport::Used | SettingSupport::Refused(_) => None,
        })
        .collect();
    (!ignored.is_empty()).then(|| {
        format!(
            "ignoring etcd settings that have no effect in Almadia: {}",
            ignored.join(", ")
        )
    })
}

fn checked_group(values: &RawSettings) -> Result<GroupId, ConfigError> {
    match values.written("group") {
        Some(text) => parse_group(text).map_err(|_| values.complain("group", "must be a UUID")),
        None => Ok(group_from_token(
            values.written("initial-cluster-token").unwrap_or("etcd-cluster"),
        )),
    }
}

/// Parses `--initial-cluster-state`. A member that may not bootstrap always joins an existing cluster.
fn initial_state(values: &RawSettings, may_found: bool) -> Result<InitialState, ConfigError> {
    match values.written("initial-cluster-state").unwrap_or("new") {
        "new" if may_found && !values.switch("read-replica", false)? => Ok(InitialState::New),
        "new" => Ok(InitialState::Existing),
        "existing" => Ok(InitialState::Existing),
        _ => Err(values.complain("initial-cluster-state", "must be new or existing")),
    }
}

fn urls(values: &RawSettings, name: &str, default: &[String]) -> Vec<String> {
    values
        .written(name)
        .map_or_else(|| default.to_vec(), parse::split_urls)
}

/// Derives advertised URLs from listen URLs. As in etcd, a wildcard becomes the address of the default route.
fn reachable(values: &RawSettings, listen: &[String]) -> Vec<String> {
    let host = values.host.as_deref().unwrap_or("localhost");
    let named = |text: &String| match Url::parse(text) {
        Ok(url) if url.is_wildcard() => Url {
            host: host.to_owned(),
            ..url
        }
        .to_string(),
        _ => text.clone(),
    };
    listen.iter().map(named).collect()
}

/// Returns the advertised peer URLs from the flag, else the initial cluster, else the listen URLs if their port is
/// fixed.
fn advertise_peer(
    values: &RawSettings,
    own_name: &str,
    cluster: Option<&[InitialPeer]>,
    listen: &[String],
) -> Vec<String> {
    let listed = cluster.and_then(|cluster| cluster.iter().find(|peer| peer.name == own_name));
    let has_port = |text: &String| Url::parse(text).is_ok_and(|url| url.port != 0);
    let default = match listed {
        Some(own) => own.peer_urls.clone(),
        None if listen.iter().all(has_port) => reachable(values, listen),
        None => ServerConfig::default().advertise_peer_urls,
    };
    urls(values, "initial-advertise-peer-urls", &default)
}

/// Parses `--watch-progress-notify-interval`. As in etcd, 0 selects the default and low values are clamped.
fn progress_interval(values: &RawSettings, default: Duration) -> Result<Duration, ConfigError> {
    let interval = values.duration("watch-progress-notify-interval")?;
    let interval = interval.filter(|interval| !interval.is_zero());
    Ok(interval.map_or(default, |interval| interval.max(PROGRESS_INTERVAL_MIN)))
}

/// Returns the keepalive interval and timeout. A 0 for either disables keepalive pings.
fn keepalive(
    values: &RawSettings,
    defaults: &almadia_etcd::Config,
) -> Result<(Duration, Duration), ConfigError> {
    let interval = values
        .duration("grpc-keepalive-interval")?
        .unwrap_or(defaults.keepalive_interval);
    let timeout = values
        .duration("grpc-keepalive-timeout")?
        .unwrap_or(defaults.keepalive_timeout);
    Ok(if interval.is_zero() || timeout.is_zero() {
        (NEVER, defaults.keepalive_timeout)
    } else {
        (interval, timeout)
    })
}

fn log_level(values: &RawSettings) -> Result<tracing::Level, ConfigError> {
    // etcd accepts uppercase too.
    match values
        .written("log-level")
        .unwrap_or("info")
        .to_ascii_lowercase()
        .as_str()
    {
        "debug" => Ok(tracing::Level::DEBUG),
        "info" => Ok(tracing::Level::INFO),
        "warn" | "warning" => Ok(tracing::Level::WARN),
        // etcd's two levels above error mean "only what ends the process", which is an error here.
        "error" | "dpanic" | "panic" | "fatal" => Ok(tracing::Level::ERROR),
        _ => Err(values.complain("log-level", "must be debug, info, warn or error")),
    }
}

fn log_outputs(values: &RawSettings) -> Vec<LogOutput> {
    let text = values.written("log-outputs").unwrap_or("default");
    parse::list(text)
        .iter()
        .map(|output| LogOutput::parse(output))
        .collect()
}
