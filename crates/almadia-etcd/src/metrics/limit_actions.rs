//! Counts and logs each time that a transport limit acts on a client.
//!
//! `docs/reference/connection-limits.md` describes every limit.

use super::symptoms::RecentSymptoms;
use crate::proto::almadia_v1::SymptomKind;
use almadia_metrics::{Counter, Family, metrics};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Within this time, a limit logs each host once, and at most [`LOGGED_HOSTS_MAX`] hosts. The rest is logged at debug level.
const LOG_INTERVAL: Duration = Duration::from_secs(30);
const LOGGED_HOSTS_MAX: usize = 10;

macro_rules! limits {
    ($($variant:ident => $name:literal, $action:literal, $flag:expr;)*) => {
        /// A limit of the transport or of the HTTP libraries, with its action.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Limit {
            $($variant),*
        }

        /// The name, action and flag of each [`Limit`].
        const LIMITS: &[(&str, &str, Option<&str>)] = &[$(($name, $action, $flag)),*];
    };
}

limits! {
    ConnectionEvicted => "connections", "close", Some("--max-client-connections");
    ConnectionRefused => "connections", "reject", Some("--max-client-connections");
    Startup => "startup", "close", None;
    HeaderTimeout => "header_timeout", "close", Some("--client-header-timeout");
    IdleTimeout => "idle_timeout", "close", Some("--client-idle-timeout");
    PingTimeout => "ping_timeout", "close", Some("--grpc-keepalive-timeout");
    HalfCloseTimeout => "half_close_timeout", "close", None;
    Cancellations => "cancellations", "close", Some("--max-cancelled-requests");
    TotalCancellations => "total_cancellations", "pause", None;
    UnreadResponse => "unread_response", "reset", Some("--client-body-timeout");
    UnreadConnection => "unread_response", "close", Some("--client-body-timeout");
    StreamsReached => "streams", "pause", Some("--max-concurrent-streams");
    StreamRefused => "streams", "reset", Some("--max-concurrent-streams");
    TotalStreams => "total_streams", "reject", None;
    MessageSize => "message_size", "reject", Some("--max-request-bytes");
    MessageTimeout => "message_timeout", "reject", Some("--client-body-timeout");
    PartialMessages => "partial_messages", "reject", Some("--max-unfinished-bytes");
    HeaderSize => "header_size", "close", None;
    EmptyFrames => "empty_frames", "close", None;
    StreamErrors => "stream_errors", "close", None;
    StreamProtocol => "stream_protocol", "reset", None;
    Protocol => "protocol", "close", None;
}

impl Limit {
    /// The other limits act on dead clients and port scanners.
    fn symptom(self) -> Option<SymptomKind> {
        match self {
            Self::ConnectionRefused => Some(SymptomKind::ConnectionRefused),
            Self::Cancellations
            | Self::MessageSize
            | Self::MessageTimeout
            | Self::PartialMessages
            | Self::UnreadResponse
            | Self::UnreadConnection
            | Self::StreamsReached
            | Self::StreamRefused
            | Self::TotalStreams => Some(SymptomKind::Refused),
            _ => None,
        }
    }
}

metrics! {
    #[derive(Clone, Debug)]
    struct ActionMetrics {
        actions: Family<Counter> = Family::new(&["limit", "action"], Counter::default)
            => "almadia_client_limit_actions_total", "Total number of times that a transport limit closed or paused a client connection, or reset or rejected a request.";
    }
}

/// The counters and log throttles of all limits. Clones share state.
#[derive(Clone, Debug)]
pub(crate) struct LimitActions {
    metrics: ActionMetrics,
    by_limit: Arc<[(Counter, Mutex<LoggedHosts>)]>,
    pub(super) symptoms: RecentSymptoms,
}

#[derive(Debug, Default)]
struct LoggedHosts(Vec<(Option<IpAddr>, Instant)>);

impl Default for LimitActions {
    fn default() -> Self {
        let metrics = ActionMetrics::default();
        let counters = LIMITS
            .iter()
            .map(|(name, action, _)| metrics.actions.with(&[name, action]));
        Self {
            by_limit: counters.map(|counter| (counter, Mutex::default())).collect(),
            metrics,
            symptoms: RecentSymptoms::default(),
        }
    }
}

impl LimitActions {
    /// Counts and logs an action against `client`, which is `None` on a Unix socket.
    pub(crate) fn note(&self, which: Limit, client: Option<SocketAddr>) {
        let (counter, logged) = &self.by_limit[which as usize];
        counter.inc();
        let is_due = logged
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(client.map(|client| client.ip()), Instant::now());
        let (limit, action, flag) = LIMITS[which as usize];
        if let Some(kind) = which.symptom() {
            self.symptoms.note(
                kind,
                format!("reached the limit {}", flag.unwrap_or(limit)),
                client,
            );
        }
        let client = client.map(tracing::field::display);
        match which {
            _ if !is_due => tracing::debug!(client, limit, action, flag, "client reached a limit"),
            // No request is lost, and the client connects again.
            Limit::IdleTimeout | Limit::Startup => {
                tracing::info!(client, limit, action, flag, "client reached a limit");
            }
            _ => tracing::warn!(client, limit, action, flag, "client reached a limit"),
        }
    }

    pub(super) fn write(&self, writer: &mut almadia_metrics::MetricsWriter) {
        self.metrics.write(writer, &[]);
    }
}

impl LoggedHosts {
    /// Returns whether an action against `host` is logged now.
    fn insert(&mut self, host: Option<IpAddr>, now: Instant) -> bool {
        self.0.retain(|(_, at)| now - *at < LOG_INTERVAL);
        let is_due = self.0.len() < LOGGED_HOSTS_MAX && self.0.iter().all(|(logged, _)| *logged != host);
        self.0.extend(is_due.then_some((host, now)));
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_names_each_host_once_and_is_bounded() {
        let (mut logged, start) = (LoggedHosts::default(), Instant::now());
        for now in [start, start + LOG_INTERVAL] {
            let hosts = (0..200).map(|number| number / 2);
            let due = hosts.filter(|host| logged.insert(Some([10, 0, 0, *host].into()), now));
            assert!(due.map(usize::from).eq(0..LOGGED_HOSTS_MAX));
        }
    }

    #[test]
    fn manual_lists_every_limit() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../docs/reference/connection-limits.md"
        );
        let page = std::fs::read_to_string(path).unwrap();
        for (name, action, flag) in LIMITS {
            let start = format!("| `{name}` | {action} |");
            let is_its_row = |row: &str| row.starts_with(&start) && row.contains(flag.unwrap_or(""));
            assert!(page.lines().any(is_its_row), "{start}");
        }
    }
}
