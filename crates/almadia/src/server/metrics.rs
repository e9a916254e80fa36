//! Exports metrics for the process and the member's underlying components.

use almadia_member::Member;
use almadia_metrics::{MetricsWriter, Source};
use almadia_server::ServerMetrics;
use almadia_server::peers::{LocalPeer, PeerIsolation};
use rustix::process::{Resource, getrlimit};

/// Collects process-level metrics.
pub struct ProcessMetrics {
    pub member: Member,
    pub server: ServerMetrics,
    /// Provides the peers that fault injection has isolated the member from.
    pub who: LocalPeer,
}

impl Source for ProcessMetrics {
    #[rustfmt::skip] // One metric a line.
    fn write(&self, writer: &mut MetricsWriter) {
        self.server.write(self.member.id(), writer);
        writer.gauge("almadia_isolated", "Whether fault injection isolates this member from some or all of its peers. 1 if isolated, 0 otherwise.", self.who.cut() != PeerIsolation::None);
        writer.counter("almadia_log_messages_lost_total", "The total number of log messages dropped because the log output was blocked or failed.", super::log::lost());
        writer.gauge_of("almadia_build_info", "A metric with a constant value of 1, labeled with the Almadia version.", &[("version", env!("CARGO_PKG_VERSION"))], true);
        writer.gauge("almadia_unretained_kubernetes_prefixes", "Number of prefixes whose Kubernetes objects are not retained, although no operator has decided that.", almadia_etcd::internal::unretained_prefixes(&self.member.view()).len());
        write_process(writer);
    }
}

/// Writes the process metrics, skipping any that cannot be read.
#[rustfmt::skip] // One metric a line.
fn write_process(writer: &mut MetricsWriter) {
    let read = |path| std::fs::read_to_string(path).ok();
    if let Some(stat) = read("/proc/self/stat").and_then(|text| ProcStat::read(&text)) {
        let ticks = rustix::param::clock_ticks_per_second() as f64;
        let resident_bytes = stat.resident_pages * rustix::param::page_size() as u64;
        writer.counter("process_cpu_seconds_total", "Total user and system CPU time spent in seconds.", stat.cpu_ticks as f64 / ticks);
        writer.gauge("process_resident_memory_bytes", "Resident memory size in bytes.", resident_bytes);
        writer.gauge("process_virtual_memory_bytes", "Virtual memory size in bytes.", stat.virtual_bytes);
        writer.gauge("process_threads", "Number of OS threads in the process.", stat.threads);
        if let Some(boot) = boot_time() {
            writer.gauge("process_start_time_seconds", "Start time of the process since unix epoch in seconds.", boot as f64 + stat.start_ticks as f64 / ticks);
        }
    }
    let virtual_max = getrlimit(Resource::As).current.unwrap_or(u64::MAX);
    writer.gauge("process_virtual_memory_max_bytes", "Maximum amount of virtual memory available in bytes.", virtual_max);
    if let Some((received, sent)) = read("/proc/self/net/netstat").and_then(|text| network_bytes(&text)) {
        writer.counter("process_network_receive_bytes_total", "Number of bytes received by the process over the network.", received);
        writer.counter("process_network_transmit_bytes_total", "Number of bytes sent by the process over the network.", sent);
    }
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        writer.gauge("process_max_fds", "Maximum number of open file descriptors.", limit);
        writer.gauge("os_fd_limit", "The file descriptor limit.", limit);
    }
    if let Some(open) = open_files() {
        writer.gauge("process_open_fds", "Number of open file descriptors.", open);
        writer.gauge("os_fd_used", "The number of used file descriptors.", open);
    }
}

/// Fields of `/proc/self/stat`.
#[derive(Debug, PartialEq, Eq)]
struct ProcStat {
    cpu_ticks: u64,
    threads: u64,
    start_ticks: u64,
    virtual_bytes: u64,
    resident_pages: u64,
}

impl ProcStat {
    fn read(text: &str) -> Option<Self> {
        // The name, in parentheses, may hold anything.
        let (_, rest) = text.rsplit_once(')')?;
        let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
        // Numbered from 3 on in the kernel's manual.
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        Some(Self {
            cpu_ticks: field(14)? + field(15)?,
            threads: field(20)?,
            start_ticks: field(22)?,
            virtual_bytes: field(23)?,
            resident_pages: field(24)?,
        })
    }
}

/// Parses the received and sent bytes. As in etcd, they cover the process's whole network namespace.
fn network_bytes(text: &str) -> Option<(u64, u64)> {
    let mut lines = text.lines().filter_map(|line| line.strip_prefix("IpExt: "));
    let (names, values) = (lines.next()?, lines.next()?);
    let find = |wanted: &str| {
        let mut pairs = names.split(' ').zip(values.split(' '));
        pairs.find(|(name, _)| *name == wanted)?.1.parse().ok()
    };
    Some((find("InOctets")?, find("OutOctets")?))
}

/// Returns the system boot time, in seconds since the Unix epoch.
fn boot_time() -> Option<u64> {
    static BOOT: std::sync::OnceLock<Option<u64>> = std::sync::OnceLock::new();
    *BOOT.get_or_init(|| {
        let text = std::fs::read_to_string("/proc/stat").ok()?;
        let line = text.lines().find_map(|line| line.strip_prefix("btime "))?;
        line.trim().parse().ok()
    })
}

/// Returns the number of open file descriptors, which newer kernels report as the size of their directory.
fn open_files() -> Option<u64> {
    let size = std::fs::metadata("/proc/self/fd").ok()?.len();
    if size > 0 {
        return Some(size);
    }
    Some(std::fs::read_dir("/proc/self/fd").ok()?.count() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_proc_stat_with_any_process_name() {
        let line = "42 (a) b) (c) S 1 42 42 0 -1 4194560 100 0 0 0 70 30 0 0 20 0 9 0 12345 1000000 250 18446744073709551615";
        let expected = ProcStat {
            cpu_ticks: 100,
            threads: 9,
            start_ticks: 12345,
            virtual_bytes: 1_000_000,
            resident_pages: 250,
        };
        assert_eq!(ProcStat::read(line), Some(expected));
        assert_eq!(ProcStat::read("42 (short) S 1"), None);
    }

    #[test]
    fn parses_network_bytes_by_column_name() {
        let text =
            "TcpExt: A InOctets\nTcpExt: 1 2\nIpExt: InNoRoutes InOctets OutOctets New\nIpExt: 3 4 5 6\n";
        assert_eq!(network_bytes(text), Some((4, 5)));
        assert_eq!(network_bytes("IpExt: InOctets\n"), None);
    }

    #[test]
    fn reads_stats_of_current_process() {
        let text = std::fs::read_to_string("/proc/self/stat").unwrap();
        assert!(ProcStat::read(&text).unwrap().resident_pages > 0);
        assert!(open_files().unwrap() > 2);
        assert!(boot_time().unwrap() > 1_000_000_000);
    }
}
