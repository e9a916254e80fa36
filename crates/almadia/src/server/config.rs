//! Checks the settings of `almadia server`: each in its range, all together.
//!
//! Each complaint is one line that names the setting and what is allowed. It opens no file and no socket.

use super::auth_token::AuthToken;
use super::log::{LogFormat, LogOutput};
use super::table::{SETTINGS, Treatment};
use super::values::{Values, asks_for_nothing};
use super::{ConfigError, ordinals, slow, tls, web};
use almadia_client::read;
use almadia_command::GroupId;
use almadia_etcd::{AuthConfig, AutoCompaction, Limits, TokenKind};
use almadia_member::bootstrap::{InitialPeer, InitialState};
use almadia_member::{COMMAND_BYTES_MAX, ChangeRules};
use almadia_server::config::{
    ELECTION_MS_MAX, ServerConfig, group_from_token, parse_group, parse_initial_cluster,
};
use almadia_server::url::Url;
use std::path::PathBuf;
use std::time::Duration;

/// A request becomes a command of about its size.
const REQUEST_BYTES_MAX: u64 = COMMAND_BYTES_MAX as u64;

/// Election timeouts without a leader after which a stream ends if its client requires a leader, as in etcd.
const LEADERLESS_ELECTIONS: u64 = 3;

/// etcd's limit of `--watch-progress-notify-interval`.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// etcd's lower bound, and the upper one of the heartbeats; that the two go together is checked with all settings.
const ELECTION_MS_MIN: u64 = 5;
const HEARTBEAT_MS_MAX: u64 = ELECTION_MS_MAX / 5;

/// History younger than that is not worth a compaction.
const COMPACTION_AGE_MIN: Duration = Duration::from_secs(1);

/// Connections beyond the bound that are being refused at the same time.
const CONNECTIONS_REFUSED_MAX: usize = 256;

/// etcd adds this to twice the election timeout to get a request's time limit.
const REQUEST_LIMIT: Duration = Duration::from_secs(5);

/// etcd's 0 for "never", as a time that no connection lives to see and every timer can hold.
const NEVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Seconds that a simple token holds after its last use, as in etcd.
const TOKEN_TTL: u64 = 300;
/// A year: a token that holds for longer is a password.
const TOKEN_TTL_MAX: u64 = 365 * 24 * 60 * 60;

/// The costs that bcrypt supports.
const BCRYPT_COSTS: std::ops::RangeInclusive<u64> = 4..=31;

/// Said once, at the start.
const FAULT_INJECTION: &str = "FAULT INJECTION IS ENABLED (--enable-fault-injection): clients may cut this member off its peers \
                               and kill it; for courses and tests, never where data matters";

/// Checked settings of one member, sorted by the part that needs them.
#[derive(Debug, Clone)]
pub struct Settings {
    /// For the member on its sockets.
    pub server: ServerConfig,
    /// For the client protocol.
    pub edge: almadia_etcd::Config,
    /// Which tokens are given out; in `edge` once its keys have been read.
    pub auth_token: AuthToken,
    /// The least important messages that are logged.
    pub log_level: tracing::Level,
    /// The format of log lines.
    pub log_format: LogFormat,
    /// Where they go.
    pub log_outputs: Vec<LogOutput>,
    /// Whether clients may cut the member off its peers and kill it.
    pub fault_injection: bool,
    /// Warnings for the operator, one line each.
    pub warnings: Vec<String>,
}

impl Settings {
    /// Checks what was written.
    ///
    /// # Errors
    /// The first thing that is wrong, in one line.
    pub fn from_values(values: &Values) -> Result<Self, ConfigError> {
        refuse(values)?;
        let mut server = server(values)?;
        server
            .validate()
            .map_err(|error| ConfigError::new(error.to_string()))?;
        let mut warnings = warnings(values);
        warnings.extend(tls::warnings(values));
        warnings.extend(server.tls_warnings());
        warnings.extend(server.address_warnings());
        let fault_injection = switch(values, "enable-fault-injection", false)?;
        if fault_injection {
            warnings.push(FAULT_INJECTION.to_owned());
        }
        let edge = edge(values, &server)?;
        // One more is accepted, to make room or to be told; the listener's own bound is only there for those.
        server.client_connections_max = edge
            .limits
            .connections_max
            .saturating_add(CONNECTIONS_REFUSED_MAX);
        Ok(Self {
            server,
            edge,
            auth_token: auth_token(values)?,
            log_level: log_level(values)?,
            log_format: LogFormat::of(values)?,
            log_outputs: log_outputs(values),
            fault_injection,
            warnings,
        })
    }
}

impl Settings {
    /// Reads the keys that `--auth-token` names.
    ///
    /// # Errors
    /// A key that cannot be read or used, in one line.
    pub fn read_keys(&mut self, read: impl Fn(&str) -> std::io::Result<Vec<u8>>) -> Result<(), ConfigError> {
        let TokenKind::Simple { ttl } = self.edge.auth.tokens else {
            return Ok(());
        };
        let tokens = self.auth_token.load(ttl, read);
        self.edge.auth.tokens = tokens.map_err(|error| ConfigError::new(format!("--auth-token: {error}")))?;
        Ok(())
    }
}

fn auth_token(values: &Values) -> Result<AuthToken, ConfigError> {
    let text = written(values, "auth-token").unwrap_or("simple");
    AuthToken::parse(text).map_err(|allowed| complain(values, "auth-token", &allowed))
}

fn auth(values: &Values) -> Result<AuthConfig, ConfigError> {
    let ttl = number(values, "auth-token-ttl", TOKEN_TTL, 0, u64::MAX)?.min(TOKEN_TTL_MAX);
    // In etcd 0 means the default.
    let ttl = Duration::from_secs(if ttl == 0 { TOKEN_TTL } else { ttl });
    let defaults = AuthConfig::default();
    let failures = u64::from(defaults.failed_logins_max);
    let failures = number(values, "max-failed-logins", failures, 0, u64::from(u32::MAX))?;
    let cost = bcrypt_cost(values)?.filter(|cost| BCRYPT_COSTS.contains(cost));
    Ok(AuthConfig {
        tokens: TokenKind::Simple { ttl },
        bcrypt_cost: cost.map_or(defaults.bcrypt_cost, |cost| {
            u32::try_from(cost).expect("at most 31")
        }),
        failed_logins_max: u32::try_from(failures).expect("bounded by u32::MAX"),
    })
}

/// `--bcrypt-cost` as it was given; as in etcd, one that cannot be is replaced by the default, with a warning.
fn bcrypt_cost(values: &Values) -> Result<Option<u64>, ConfigError> {
    let name = "bcrypt-cost";
    written(values, name)
        .map(|_| number(values, name, 0, 0, u64::MAX))
        .transpose()
}

fn server(values: &Values) -> Result<ServerConfig, ConfigError> {
    let defaults = ServerConfig::default();
    let tls = tls::settings(values)?;
    let set = ordinals::read(values, &tls)?;
    let name = match &set {
        Some(set) => set.name.clone(),
        None => written(values, "name").unwrap_or(&defaults.name).to_owned(),
    };
    let data_dir = written(values, "data-dir").map_or_else(|| format!("{name}.almadia"), str::to_owned);
    let listen = set.as_ref().map(|set| &set.listen);
    let listen_peer = listen.map_or(&defaults.listen_peer_urls, |listen| &listen.peer);
    let listen_peer_urls = urls(values, "listen-peer-urls", listen_peer);
    let listen_client = listen.map_or(&defaults.listen_client_urls, |listen| &listen.client);
    let listen_client_urls = urls(values, "listen-client-urls", listen_client);
    let cluster = match &set {
        Some(set) => Some(set.ordinals.initial_cluster()),
        None => listed(values)?,
    };
    let advertise_peer_urls = advertise_peer(values, &name, cluster.as_deref(), &listen_peer_urls);
    let client_url = set.as_ref().and_then(|set| set.client_url(&listen_client_urls));
    let client_urls = client_url.map_or_else(|| reachable(values, &listen_client_urls), |url| vec![url]);
    let advertise_client_urls = urls(values, "advertise-client-urls", &client_urls);
    let own = InitialPeer {
        name: name.clone(),
        peer_urls: advertise_peer_urls.clone(),
    };
    let election_ms = number(
        values,
        "election-timeout",
        defaults.election_ms,
        ELECTION_MS_MIN,
        ELECTION_MS_MAX,
    )?;
    Ok(ServerConfig {
        name,
        data_dir: PathBuf::from(data_dir),
        listen_peer_urls,
        listen_client_urls,
        listen_client_http_urls: urls(values, "listen-client-http-urls", &[]),
        listen_metrics_urls: urls(values, "listen-metrics-urls", &[]),
        advertise_peer_urls,
        advertise_client_urls,
        initial_cluster: cluster.unwrap_or_else(|| vec![own]),
        initial_state: initial_state(values, set.as_ref().is_none_or(|set| set.ordinals.is_founder()))?,
        is_unattended: ordinals::is_unattended(values, set.is_some())?,
        change_rules: change_rules(values)?,
        leader_label: ordinals::leader_label(values)?,
        ordinals: set.map(|set| set.ordinals),
        group: checked_group(values)?,
        heartbeat_ms: number(
            values,
            "heartbeat-interval",
            defaults.heartbeat_ms,
            1,
            HEARTBEAT_MS_MAX,
        )?,
        election_ms,
        tls,
        request_limit: REQUEST_LIMIT + Duration::from_millis(2 * election_ms),
        quota_bytes: quota(values)?,
        memory_bytes_max: memory(values)?,
        ..defaults
    })
}

/// `--strict-reconfig-check` and `--max-learners`.
fn change_rules(values: &Values) -> Result<ChangeRules, ConfigError> {
    let defaults = ChangeRules::default();
    let learners = number(
        values,
        "max-learners",
        defaults.learners_max.into(),
        1,
        u32::MAX.into(),
    )?;
    Ok(ChangeRules {
        is_strict: switch(values, "strict-reconfig-check", true)?,
        learners_max: u32::try_from(learners).expect("bounded by u32::MAX"),
    })
}

/// `--initial-cluster`.
fn listed(values: &Values) -> Result<Option<Vec<InitialPeer>>, ConfigError> {
    let cluster = written(values, "initial-cluster")
        .map(parse_initial_cluster)
        .transpose();
    let cluster = cluster.map_err(|error| ConfigError::new(error.to_string()))?;
    if cluster.iter().flatten().any(|peer| peer.name.is_empty()) {
        return Err(complain(values, "initial-cluster", "a member has no name"));
    }
    Ok(cluster)
}

/// `--quota-backend-bytes`. As in etcd a negative one means none; 0, which there means 2 GiB, means none too.
fn quota(values: &Values) -> Result<Option<u64>, ConfigError> {
    let name = "quota-backend-bytes";
    let Some(text) = written(values, name) else {
        return Ok(None);
    };
    if read::signed(text).is_ok_and(|bytes| bytes <= 0) {
        return Ok(None);
    }
    read::size(text)
        .map(Some)
        .map_err(|allowed| complain(values, name, allowed))
}

/// `--memory-budget-bytes`.
fn memory(values: &Values) -> Result<Option<u64>, ConfigError> {
    let name = "memory-budget-bytes";
    written(values, name)
        .map(|_| bytes(values, name, 0, 0, u64::MAX))
        .transpose()
}

/// As in etcd: 1.5 election timeouts, in whole seconds, rounded up; a lease that is over sooner could end before a new leader
/// is there.
fn lease_ttl_min(election_ms: u64) -> i64 {
    let seconds = (election_ms.saturating_mul(3) / 2).div_ceil(1000);
    i64::try_from(seconds).expect("an election timeout is at most 50 s")
}

fn edge(values: &Values, server: &ServerConfig) -> Result<almadia_etcd::Config, ConfigError> {
    let defaults = almadia_etcd::Config::default();
    let request_bytes = request_bytes(values, defaults.request_bytes_max as u64)?;
    let operations = defaults.txn_operations_max as u64;
    let operations = number(values, "max-txn-ops", operations, 0, u64::MAX)?;
    let (keepalive_interval, keepalive_timeout) = keepalive(values, &defaults)?;
    Ok(almadia_etcd::Config {
        auth: auth(values)?,
        request_bytes_max: usize::try_from(request_bytes.min(REQUEST_BYTES_MAX)).expect("it fits a frame"),
        txn_operations_max: usize::try_from(operations).unwrap_or(usize::MAX),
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
        slow_request_threshold: slow::threshold(values, defaults.slow_request_threshold)?,
        ..web::configure(values, defaults)?
    })
}

/// `--max-request-bytes` as it was given: etcd has no bound, so more than there can be starts all the same.
fn request_bytes(values: &Values, default: u64) -> Result<u64, ConfigError> {
    bytes(values, "max-request-bytes", default, 1, u64::MAX)
}

/// Which history is dropped by itself: `8`, `30m` by age (a bare number is hours), `1000` by revisions; `0` none.
fn auto_compaction(values: &Values) -> Result<AutoCompaction, ConfigError> {
    let (mode, retention) = ("auto-compaction-mode", "auto-compaction-retention");
    let by_revision = match written(values, mode).unwrap_or("periodic") {
        "periodic" => false,
        "revision" => true,
        _ => return Err(complain(values, mode, "allowed are periodic and revision")),
    };
    let Some(text) = written(values, retention) else {
        return Ok(AutoCompaction::WhenFull);
    };
    // Hours and revisions are decimal in etcd, so that "08" is one.
    let number: Option<i64> = text.parse().or_else(|_| read::signed(text)).ok();
    let number = number.filter(|number| *number >= 0);
    // As in etcd, a duration counts as nanoseconds where revisions are asked for.
    let nanoseconds = read::nanoseconds(text).ok().map(|nanoseconds| nanoseconds.max(0));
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
        (_, None, None) => Err(complain(
            values,
            retention,
            "allowed are hours, a duration like 30m, or with --auto-compaction-mode=revision a number of revisions",
        )),
    }
}

/// Reads the bounds on the resources that clients may use.
fn limits(values: &Values, defaults: Limits) -> Result<Limits, ConfigError> {
    let count = |name, default| number(values, name, default, 1, u64::from(u32::MAX));
    let bytes = |name, default| bytes(values, name, default, 1, u64::from(u32::MAX));
    let narrow = |number| u32::try_from(number).expect("bounded by u32::MAX");
    let wide = |number| usize::try_from(number).unwrap_or(usize::MAX);
    let time = |name: &str, default: Duration| -> Result<Duration, ConfigError> {
        let time = checked_duration(values, name, default)?;
        // etcd's 0 for "never".
        Ok(if time.is_zero() { NEVER } else { time })
    };
    Ok(Limits {
        connections_max: wide(count("max-client-connections", defaults.connections_max as u64)?),
        streams_max: streams(values, defaults.streams_max)?,
        header_timeout: time("client-header-timeout", defaults.header_timeout)?,
        body_timeout: time("client-body-timeout", defaults.body_timeout)?,
        idle_timeout: time("client-idle-timeout", defaults.idle_timeout)?,
        watches_max: wide(count("max-watches", defaults.watches_max as u64)?),
        stream_watches_max: wide(count(
            "max-watches-per-stream",
            defaults.stream_watches_max as u64,
        )?),
        leases_max: wide(count("max-leases", defaults.leases_max as u64)?),
        answer_bytes_max: wide(bytes("max-answer-bytes", defaults.answer_bytes_max as u64)?),
        unfinished_bytes_max: wide(bytes(
            "max-unfinished-bytes",
            defaults.unfinished_bytes_max as u64,
        )?),
        cancelled_per_second_max: narrow(count(
            "max-cancelled-requests",
            defaults.cancelled_per_second_max.into(),
        )?),
        ..defaults
    })
}

/// `--max-concurrent-streams`; 0 is any number, as in etcd.
fn streams(values: &Values, default: u32) -> Result<u32, ConfigError> {
    let name = "max-concurrent-streams";
    let streams = number(values, name, default.into(), 0, u32::MAX.into())?;
    let streams = if streams == 0 { u32::MAX.into() } else { streams };
    Ok(u32::try_from(streams).expect("bounded by u32::MAX"))
}

/// The text of a setting; an empty one counts as not written, as in etcd.
pub(super) fn written<'a>(values: &'a Values, name: &str) -> Option<&'a str> {
    values.text(name).filter(|text| !text.is_empty())
}

pub(super) fn complain(values: &Values, name: &str, allowed: &str) -> ConfigError {
    ConfigError::new(format!("{}: {allowed}", values.wording(name)))
}

/// Rejects unsupported settings that must not be ignored.
fn refuse(values: &Values) -> Result<(), ConfigError> {
    for (setting, text) in values.iter() {
        if let Treatment::Refused(reason) = setting.treatment
            && !asks_for_nothing(setting, text)
        {
            return Err(complain(values, setting.name, reason));
        }
        // Left empty by a script, it would admit every certificate.
        if setting.name.contains("-allowed-") && !text.is_empty() && read::list(text).is_empty() {
            return Err(complain(values, setting.name, "it names nobody"));
        }
    }
    Ok(())
}

/// Warnings for the operator: how values were read, and which of them have no effect.
fn warnings(values: &Values) -> Vec<String> {
    let mut warnings = values.warnings.clone();
    let ignored: Vec<String> = SETTINGS
        .iter()
        .filter(|setting| {
            values
                .text(setting.name)
                .is_some_and(|text| !asks_for_nothing(setting, text))
        })
        .filter_map(|setting| match setting.treatment {
            Treatment::Ignored(reason) => Some(format!("--{} ({reason})", setting.name)),
            Treatment::Used | Treatment::Refused(_) => None,
        })
        .collect();
    if let Ok(Some(cost)) = bcrypt_cost(values)
        && !BCRYPT_COSTS.contains(&cost)
    {
        warnings.push(format!(
            "--bcrypt-cost={cost} cannot be, the default is used; allowed is 4 to 31"
        ));
    }
    if request_bytes(values, 0).is_ok_and(|bytes| bytes > REQUEST_BYTES_MAX) {
        warnings.push(format!(
            "--max-request-bytes counts as {REQUEST_BYTES_MAX}: a larger request fits no frame between members"
        ));
    }
    if !ignored.is_empty() {
        warnings.push(format!(
            "settings of etcd that have no effect here: {}",
            ignored.join(", ")
        ));
    }
    warnings
}

fn checked_group(values: &Values) -> Result<GroupId, ConfigError> {
    match written(values, "group") {
        Some(text) => parse_group(text).map_err(|_| complain(values, "group", "allowed is a UUID")),
        None => Ok(group_from_token(
            written(values, "initial-cluster-token").unwrap_or("etcd-cluster"),
        )),
    }
}

/// A member that is not a bootstrap member only ever joins, whatever the setting is.
fn initial_state(values: &Values, may_found: bool) -> Result<InitialState, ConfigError> {
    match written(values, "initial-cluster-state").unwrap_or("new") {
        "new" if may_found => Ok(InitialState::New),
        "new" => Ok(InitialState::Existing),
        "existing" => Ok(InitialState::Existing),
        _ => Err(complain(
            values,
            "initial-cluster-state",
            "allowed are new and existing",
        )),
    }
}

fn urls(values: &Values, name: &str, default: &[String]) -> Vec<String> {
    written(values, name).map_or_else(|| default.to_vec(), read::split_urls)
}

/// Where others reach this member, from where it listens: instead of all addresses of the machine the one of its default route, as etcd
/// does.
fn reachable(values: &Values, listen: &[String]) -> Vec<String> {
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

/// As written; else as the cluster's list has it; else where it listens, unless only the system knows the port.
fn advertise_peer(
    values: &Values,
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

/// A switch; `default` where it is not written.
pub(super) fn switch(values: &Values, name: &str, default: bool) -> Result<bool, ConfigError> {
    let read = written(values, name).map(read::boolean);
    read.unwrap_or(Ok(default))
        .map_err(|allowed| complain(values, name, allowed))
}

pub(super) fn number(
    values: &Values,
    name: &str,
    default: u64,
    min: u64,
    max: u64,
) -> Result<u64, ConfigError> {
    let Some(text) = written(values, name) else {
        return Ok(default);
    };
    let number = read::whole(text)
        .ok()
        .filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| complain(values, name, &format!("allowed is a number from {min} to {max}")))
}

/// Like [`number`], and with `KiB`, `MiB` or `GiB` too.
fn bytes(values: &Values, name: &str, default: u64, min: u64, max: u64) -> Result<u64, ConfigError> {
    match written(values, name).map(read::size) {
        Some(Ok(bytes)) if (min..=max).contains(&bytes) => Ok(bytes),
        Some(Err(allowed)) => Err(complain(values, name, allowed)),
        None | Some(Ok(_)) => number(values, name, default, min, max),
    }
}

pub(super) fn checked_duration(
    values: &Values,
    name: &str,
    default: Duration,
) -> Result<Duration, ConfigError> {
    let Some(text) = written(values, name) else {
        return Ok(default);
    };
    // In etcd's config file a duration is a whole number of nanoseconds. A negative one means as little as 0.
    let nanoseconds = read::signed(text).ok().filter(|_| values.is_from_file(name));
    let nanoseconds = nanoseconds.map_or_else(|| read::nanoseconds(text), Ok);
    nanoseconds
        .map(|nanoseconds| Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(0)))
        .map_err(|allowed| complain(values, name, allowed))
}

/// `--watch-progress-notify-interval`; as in etcd 0 is the default, and less than there can be counts as that.
fn progress_interval(values: &Values, default: Duration) -> Result<Duration, ConfigError> {
    let interval = checked_duration(values, "watch-progress-notify-interval", default)?;
    Ok(if interval.is_zero() {
        default
    } else {
        interval.max(PROGRESS_INTERVAL_MIN)
    })
}

/// After which silence a client is asked for a sign of life, and how long it may take; a 0 for either means that none is asked.
fn keepalive(values: &Values, defaults: &almadia_etcd::Config) -> Result<(Duration, Duration), ConfigError> {
    let interval = checked_duration(values, "grpc-keepalive-interval", defaults.keepalive_interval)?;
    let timeout = checked_duration(values, "grpc-keepalive-timeout", defaults.keepalive_timeout)?;
    Ok(if interval.is_zero() || timeout.is_zero() {
        (NEVER, defaults.keepalive_timeout)
    } else {
        (interval, timeout)
    })
}

fn log_level(values: &Values) -> Result<tracing::Level, ConfigError> {
    // etcd takes capitals as well.
    match written(values, "log-level")
        .unwrap_or("info")
        .to_ascii_lowercase()
        .as_str()
    {
        "debug" => Ok(tracing::Level::DEBUG),
        "info" => Ok(tracing::Level::INFO),
        "warn" | "warning" => Ok(tracing::Level::WARN),
        // etcd's two levels above error mean "only what ends the process", which is an error here.
        "error" | "dpanic" | "panic" | "fatal" => Ok(tracing::Level::ERROR),
        _ => Err(complain(
            values,
            "log-level",
            "allowed are debug, info, warn and error",
        )),
    }
}

fn log_outputs(values: &Values) -> Vec<LogOutput> {
    let text = written(values, "log-outputs").unwrap_or("default");
    read::list(text)
        .iter()
        .map(|output| LogOutput::parse(output))
        .collect()
}
