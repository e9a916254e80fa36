//! Collects metrics for WAL latency, peer traffic and certificate expiry.

use crate::config::ServerConfig;
use almadia_command::MemberId;
use almadia_metrics::{Counter, Gauge, Histogram, MetricsWriter, metrics};
use almadia_net::tls::{auto, certificate};
use almadia_wal::{GroupStats, Observer};
use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Time for which certificate expiry times are cached.
const CERTIFICATES_KEPT: Duration = Duration::from_secs(30);

metrics! {
    /// WAL write and sync latencies. Clones share their state.
    #[derive(Clone, Debug)]
    pub struct WalLatencies {
        pub writes: Histogram = Histogram::of_disk()
            => "etcd_disk_wal_write_duration_seconds", "The latency distributions of write called by WAL.";
        pub syncs: Histogram = Histogram::of_disk()
            => "etcd_disk_wal_fsync_duration_seconds", "The latency distributions of fsync called by WAL.";
    }
}

metrics! {
    /// Counters for peer connections that have not completed the handshake.
    #[derive(Debug)]
    pub struct UnidentifiedConnections {
        pub open: Gauge
            => "almadia_peer_strangers", "The current number of connections on the peer port that have not completed the handshake.";
        pub refused: Counter
            => "almadia_peer_strangers_refused_total", "The total number of connections on the peer port that were closed because the handshake failed or timed out.";
    }
}

/// A member's disk, network and certificate metrics, including [`WalLatencies`]. Clones share their state.
#[derive(Clone, Debug)]
pub struct ServerMetrics {
    log: WalLatencies,
    /// Peer traffic counters.
    pub traffic: Traffic,
    certificates: Arc<CertificateExpiryCache>,
}

/// The name used by earlier releases.
#[doc(hidden)]
pub use ServerMetrics as BodyVitals;

/// The purpose and expiry of each certificate, in Unix seconds.
pub type CertificateExpiries = Vec<(&'static str, i64)>;

/// Traffic counters for all peers. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Traffic {
    peers: Arc<Mutex<BTreeMap<MemberId, Arc<PeerTraffic>>>>,
    /// Counters for connections whose peer was not identified.
    pub strangers: Arc<UnidentifiedConnections>,
}

/// A guard for a connection during its handshake. Dropping it before the peer is identified counts as a rejection.
#[derive(Debug)]
pub(crate) struct UnidentifiedConnection {
    all: Arc<UnidentifiedConnections>,
    is_peer: bool,
}

/// Byte and connection counters for one peer.
#[derive(Debug, Default)]
pub struct PeerTraffic {
    /// Frame bytes sent.
    pub sent: AtomicU64,
    /// Frame bytes received.
    pub received: AtomicU64,
    /// The number of open connections.
    pub open: AtomicU64,
    /// The number of times that the open connection count dropped to zero.
    pub disconnected: AtomicU64,
}

/// A connection to a peer, counted as open until this is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionGuard(Arc<PeerTraffic>);

#[derive(Debug)]
struct CertificateExpiryCache {
    /// The purpose and path of each certificate file.
    files: Vec<(&'static str, PathBuf)>,
    /// The cached expiry times, and when they were read.
    read: Mutex<Option<(Instant, CertificateExpiries)>>,
}

impl Traffic {
    fn peers(&self) -> std::sync::MutexGuard<'_, BTreeMap<MemberId, Arc<PeerTraffic>>> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a new connection whose peer is not identified yet.
    pub(crate) fn stranger(&self) -> UnidentifiedConnection {
        self.strangers.open.inc();
        UnidentifiedConnection {
            all: self.strangers.clone(),
            is_peer: false,
        }
    }

    /// Returns the traffic counters of each peer.
    pub fn read(&self) -> Vec<(MemberId, Arc<PeerTraffic>)> {
        let peers = self.peers();
        peers.iter().map(|(id, traffic)| (*id, traffic.clone())).collect()
    }

    /// Records an open connection to `peer`.
    pub(crate) fn connect(&self, peer: MemberId) -> ConnectionGuard {
        let traffic = self.peers().entry(peer).or_default().clone();
        traffic.open.fetch_add(1, Ordering::Relaxed);
        ConnectionGuard(traffic)
    }
}

impl UnidentifiedConnection {
    pub(crate) fn end_as_peer(mut self) {
        self.is_peer = true;
    }
}

impl Drop for UnidentifiedConnection {
    fn drop(&mut self) {
        self.all.open.dec();
        if !self.is_peer {
            self.all.refused.inc();
        }
    }
}

impl ConnectionGuard {
    pub(crate) fn note_sent(&self, bytes: usize) {
        self.0.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn note_received(&self, bytes: usize) {
        self.0.received.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        if self.0.open.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.0.disconnected.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Deref for ServerMetrics {
    type Target = WalLatencies;

    fn deref(&self) -> &WalLatencies {
        &self.log
    }
}

impl ServerMetrics {
    pub(crate) fn new(config: &ServerConfig, log: WalLatencies, traffic: Traffic) -> Self {
        let (client, peer) = (&config.tls.client, &config.tls.peer);
        let named = [
            ("client", auto::certificate_of(client, &config.data_dir)),
            ("peer", auto::certificate_of(peer, &config.data_dir)),
            ("peer-client", peer.client_certificate.clone()),
            ("client-ca", client.trusted_ca.clone()),
            ("peer-ca", peer.trusted_ca.clone()),
        ];
        let files = named
            .into_iter()
            .filter_map(|(purpose, path)| Some((purpose, path?)))
            .collect();
        let certificates = CertificateExpiryCache {
            files,
            read: Mutex::default(),
        };
        Self {
            log,
            traffic,
            certificates: Arc::new(certificates),
        }
    }

    /// Writes all server metrics. `own` is this member's ID.
    #[rustfmt::skip] // One metric a line.
    pub fn write(&self, own: MemberId, writer: &mut MetricsWriter) {
        self.log.write(writer, &[]);
        self.traffic.strangers.write(writer, &[]);
        for (purpose, end) in self.certificates_end() {
            writer.gauge_of("almadia_certificate_expiry_timestamp_seconds", "Expiry time of each TLS certificate in use, in seconds since the Unix epoch. For a CA file, the latest expiry time in the file.", &[("purpose", purpose)], end);
        }
        // A member that is not known by its id yet is 0.
        for (id, peer) in self.traffic.read().into_iter().filter(|(id, _)| id.get() != 0) {
            let (own, id, is_active) = (own.to_string(), id.to_string(), peer.open.load(Ordering::Relaxed) > 0);
            let ends = [("Local", own.as_str()), ("Remote", id.as_str())];
            writer.counter_of("etcd_network_peer_sent_bytes_total", "The total number of bytes sent to peers.", &[("To", &id)], &peer.sent);
            writer.counter_of("etcd_network_peer_received_bytes_total", "The total number of bytes received from peers.", &[("From", &id)], &peer.received);
            writer.gauge_of("etcd_network_active_peers", "The current number of active peer connections.", &ends, is_active);
            writer.counter_of("etcd_network_disconnected_peers_total", "The total number of disconnected peers.", &ends, &peer.disconnected);
        }
    }

    /// Returns the expiry times of this member's certificates, and the latest expiry in each CA file.
    pub fn certificates_end(&self) -> CertificateExpiries {
        let certificates = &self.certificates;
        let mut read = certificates.read.lock().unwrap_or_else(PoisonError::into_inner);
        let known = read.as_ref().filter(|(at, _)| at.elapsed() < CERTIFICATES_KEPT);
        if let Some((_, ends)) = known {
            return ends.clone();
        }
        let end = |purpose: &str, path: &PathBuf| {
            let chain = certificate::read_chain(path).ok()?;
            let mut ends = chain.iter().map(|facts| facts.not_after);
            if purpose.ends_with("-ca") {
                ends.max()
            } else {
                ends.next()
            }
        };
        let files = certificates.files.iter();
        let ends: CertificateExpiries = files
            .filter_map(|(purpose, path)| Some((*purpose, end(purpose, path)?)))
            .collect();
        *read = Some((Instant::now(), ends.clone()));
        ends
    }
}

/// Measures write and sync latency on the WAL thread.
pub(crate) struct LogTimer {
    times: WalLatencies,
    begun: Option<Instant>,
}

impl LogTimer {
    pub(crate) fn new(times: WalLatencies) -> Self {
        Self { times, begun: None }
    }
}

impl Observer for LogTimer {
    fn write_begins(&mut self) {
        self.begun = Some(Instant::now());
    }

    fn sync_begins(&mut self) {
        let now = Instant::now();
        if let Some(begun) = self.begun.replace(now) {
            self.times.writes.note(now - begun);
        }
    }

    fn group_ends(&mut self, _: GroupStats) {
        if let Some(begun) = self.begun.take() {
            self.times.syncs.note(begun.elapsed());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_net::tls::issue;

    #[test]
    fn peer_is_disconnected_when_last_connection_closes() {
        let traffic = Traffic::default();
        let (first, second) = (traffic.connect(MemberId(7)), traffic.connect(MemberId(7)));
        first.note_sent(3);
        second.note_sent(4);
        second.note_received(5);
        drop(first);
        let (id, counted) = traffic.read().remove(0);
        let load = |number: &AtomicU64| number.load(Ordering::Relaxed);
        assert_eq!(
            (id, load(&counted.sent), load(&counted.received)),
            (MemberId(7), 7, 5)
        );
        assert_eq!((load(&counted.open), load(&counted.disconnected)), (1, 0));
        drop(second);
        assert_eq!((load(&counted.open), load(&counted.disconnected)), (0, 1));
    }

    /// The metric is exported only with TLS, and omits unreadable files.
    #[test]
    fn certificate_expiry_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("server.crt");
        let issued = issue::authority("somebody", Duration::from_secs(3600)).unwrap();
        issue::save(&path, &issued.certificate, false, false).unwrap();
        let mut config = ServerConfig::default();
        config.tls.client.certificate = Some(path);
        config.tls.peer.certificate = Some(directory.path().join("not there"));
        let metrics = ServerMetrics::new(&config, WalLatencies::default(), Traffic::default());
        let ends = metrics.certificates_end();
        assert_eq!(ends.len(), 1);
        let (purpose, end) = ends[0];
        let left = end - certificate::now();
        assert!(
            purpose == "client" && (3500..=3700).contains(&left),
            "{purpose} {left}"
        );
    }

    /// An expired CA also triggers the expiry alert, unless the file contains a newer CA.
    #[test]
    fn ca_file_reports_latest_expiry() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ca.crt");
        let bundle = [1, 3, 2].map(|hours| {
            issue::authority("ca", Duration::from_secs(hours * 3600))
                .unwrap()
                .certificate
        });
        issue::save(&path, &bundle.concat(), false, false).unwrap();
        let last = certificate::read_chain(&path).unwrap()[1].not_after;
        let mut config = ServerConfig::default();
        config.tls.peer.trusted_ca = Some(path);
        let metrics = ServerMetrics::new(&config, WalLatencies::default(), Traffic::default());
        assert_eq!(metrics.certificates_end(), [("peer-ca", last)]);
    }

    #[test]
    fn wal_writes_and_syncs_are_timed() {
        let times = WalLatencies::default();
        let counts = || [&times.writes, &times.syncs].map(|times| times.read().count());
        let mut timer = LogTimer::new(times.clone());
        timer.group_ends(GroupStats::default());
        assert_eq!(counts(), [0, 0], "nothing was written");
        timer.write_begins();
        timer.sync_begins();
        assert_eq!(counts(), [1, 0]);
        timer.group_ends(GroupStats::default());
        assert_eq!(counts(), [1, 1]);
    }
}
