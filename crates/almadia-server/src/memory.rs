//! Reads this process's memory limit and usage from `/proc` and `/sys/fs/cgroup`.
//!
//! The store evicts records to stay within its budget. If the process still nears its limit, the member rejects puts.

use almadia_member::MemoryBudget;
use almadia_store::PagingBudget;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};

/// The default budget as a percentage of the available memory. The rest is for the page cache, connections and other
/// processes.
const SHARE_PERCENT: u64 = 60;

/// Polling interval for memory usage and limit, because Kubernetes can resize a running pod.
const LIMIT_PAUSE: Duration = Duration::from_secs(1);

/// Maximum number of blocking disk read threads per core. Further reads are queued.
const DISK_THREADS_PER_CORE: usize = 8;

/// The budget also limits their number, because the allocator keeps several MiB for each thread that loads large values.
const BUDGET_BYTES_PER_DISK_THREAD: u64 = 8 << 20;
const DISK_THREADS_MIN: u64 = 4;

/// Returns the memory budget for a value of `--memory-budget-bytes` on this machine; `u64::MAX` if it is unlimited.
pub fn memory_budget_bytes(asked_bytes: Option<u64>) -> u64 {
    MemoryLimits::read(asked_bytes, Path::new("/"))
        .paging
        .budget_bytes()
}

/// Returns the maximum number of blocking threads for client requests.
pub(crate) fn disk_threads_max(asked_bytes: Option<u64>) -> usize {
    let for_cores = DISK_THREADS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from);
    let for_budget = memory_budget_bytes(asked_bytes) / BUDGET_BYTES_PER_DISK_THREAD;
    for_budget.clamp(DISK_THREADS_MIN, for_cores as u64) as usize
}

/// The store's memory budget and the process memory limit.
pub(crate) struct MemoryLimits {
    /// `--memory-budget-bytes`: `None` selects the default percentage, and 0 means unlimited.
    asked_bytes: Option<u64>,
    /// The process memory limit, or `u64::MAX` if the system reports none.
    limit_bytes: AtomicU64,
    pub(crate) paging: Arc<PagingBudget>,
}

impl MemoryLimits {
    /// Reads the memory limit, and polls it on the current runtime while the result or [`MemoryLimits::of_process`] is held.
    pub(crate) fn follow(asked_bytes: Option<u64>) -> Arc<Self> {
        let budgets = Self::read(asked_bytes, Path::new("/"));
        let weak = Arc::downgrade(&budgets);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(LIMIT_PAUSE).await;
                let Some(budgets) = weak.upgrade() else { return };
                budgets.paging.note_process_bytes(resident_bytes().unwrap_or(0));
                if let Some(limit_bytes) = budgets.refresh(Path::new("/")) {
                    tracing::info!(
                        limit_bytes,
                        budget_bytes = budgets.paging.budget_bytes(),
                        "process memory limit changed"
                    );
                }
            }
        });
        budgets
    }

    /// Returns a budget fixed at the initial limit. If the limit changes, the reported usage is scaled to compensate.
    pub(crate) fn of_process(self: Arc<Self>) -> Option<MemoryBudget> {
        let bytes_max = self.limit_bytes.load(Ordering::Relaxed);
        (bytes_max < u64::MAX && self.asked_bytes != Some(0)).then(|| MemoryBudget {
            bytes_max,
            used: Box::new(move || {
                let scaled = u128::from(resident_bytes()?) * u128::from(bytes_max);
                scaled
                    .checked_div(self.limit_bytes.load(Ordering::Relaxed).into())?
                    .try_into()
                    .ok()
            }),
        })
    }

    fn read(asked_bytes: Option<u64>, root: &Path) -> Arc<Self> {
        let paging = PagingBudget::new(
            asked_bytes.filter(|bytes| *bytes > 0).unwrap_or(u64::MAX),
            wait_for_disk,
        );
        let budgets = Self {
            asked_bytes,
            limit_bytes: u64::MAX.into(),
            paging,
        };
        budgets.refresh(root);
        Arc::new(budgets)
    }

    /// Re-reads the memory limit and returns it if it has changed.
    fn refresh(&self, root: &Path) -> Option<u64> {
        let limit = available_bytes(root)?;
        if self.asked_bytes.is_none() {
            self.paging.set_budget_bytes(limit / 100 * SHARE_PERCENT);
        }
        (self.limit_bytes.swap(limit, Ordering::Relaxed) != limit).then_some(limit)
    }
}

/// Runs blocking `work`. A multi-threaded runtime first moves this worker's other tasks to another thread.
pub(crate) fn wait_for_disk(work: &mut dyn FnMut()) {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Returns the resident set size of this process.
fn resident_bytes() -> Option<u64> {
    bytes_after("VmRSS:", &std::fs::read_to_string("/proc/self/status").ok()?)
}

/// Returns the minimum of physical memory and this process's cgroup limits, reading the files under `root`.
fn available_bytes(root: &Path) -> Option<u64> {
    let read = |path: &str| std::fs::read_to_string(root.join(path)).ok();
    let machine = bytes_after("MemTotal:", &read("proc/meminfo")?)?;
    let groups = read("proc/self/cgroup").unwrap_or_default();
    let bounds = bound_files(&groups);
    let bounds = bounds.iter().filter_map(|file| parse_limit(&read(file)?));
    Some(bounds.fold(machine, u64::min))
}

/// Parses a file that has only a limit, or cgroup v1's `memory.stat`, whose limit includes ancestors that a container
/// cannot see.
fn parse_limit(text: &str) -> Option<u64> {
    let inherited = text
        .lines()
        .find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    inherited.unwrap_or(text).trim().parse().ok()
}

/// Parses the KiB value on the line that starts with `name`, and returns it in bytes.
fn bytes_after(name: &str, text: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kibibytes: u64 = line.split_ascii_whitespace().next()?.parse().ok()?;
    Some(kibibytes * 1024)
}

/// Returns the memory limit files of the cgroups in `/proc/self/cgroup` and their ancestors. A file that is missing or
/// contains "max" sets no limit.
fn bound_files(groups: &str) -> Vec<String> {
    let mut files = Vec::new();
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(group)) = (parts.next(), parts.next()) else {
            continue;
        };
        let (mount, names): (&str, &[&str]) = match controllers {
            // Above `memory.high` the kernel stalls the process, which is as bad for a member as being killed.
            "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", &["memory.limit_in_bytes", "memory.stat"])
            }
            _ => continue,
        };
        let mut group = group.trim_end_matches('/');
        loop {
            files.extend(names.iter().map(|name| format!("{mount}{group}/{name}")));
            let Some((above, _)) = group.rsplit_once('/') else {
                break;
            };
            group = above;
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_memory_limit_applies() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        assert_eq!(available_bytes(root.path()), None);
        write("proc/meminfo", "MemTotal:       1000 kB\nMemFree: 1 kB\n");
        assert_eq!(available_bytes(root.path()), Some(1_024_000));
        write("proc/self/cgroup", "4:hugetlb,memory:/task/container\n");
        write(
            "sys/fs/cgroup/memory/memory.stat",
            "rss 1\nhierarchical_memory_limit 600000\nhierarchical_memsw_limit 700000\n",
        );
        assert_eq!(available_bytes(root.path()), Some(600_000));
        write("proc/self/cgroup", "0::/a/b\n3:cpu:/x\nbroken\n");
        write("sys/fs/cgroup/a/b/memory.max", "max\n");
        assert_eq!(available_bytes(root.path()), Some(1_024_000));
        write("sys/fs/cgroup/a/memory.max", "500000\n");
        assert_eq!(available_bytes(root.path()), Some(500_000));
        write("sys/fs/cgroup/a/b/memory.max", "400000\n");
        assert_eq!(available_bytes(root.path()), Some(400_000));
        for group in ["a", "a/b"] {
            let high = format!("sys/fs/cgroup/{group}/memory.high");
            write(&high, "300000\n");
            assert_eq!(available_bytes(root.path()), Some(300_000));
            write(&high, "max\n");
        }

        // The pod is resized.
        let [default, asked] = [None, Some(7)].map(|asked| MemoryLimits::read(asked, root.path()));
        assert_eq!(default.paging.budget_bytes(), 240_000);
        write("sys/fs/cgroup/a/b/memory.max", "100000\n");
        assert_eq!(
            [&default, &asked, &asked].map(|budgets| budgets.refresh(root.path())),
            [Some(100_000), Some(100_000), None]
        );
        assert_eq!(
            [default, asked].map(|budgets| budgets.paging.budget_bytes()),
            [60_000, 7]
        );
    }

    #[test]
    fn supports_cgroup_v1_and_v2() {
        assert_eq!(
            bound_files("4:memory:/c\n0::/\n"),
            [
                "sys/fs/cgroup/memory/c/memory.limit_in_bytes",
                "sys/fs/cgroup/memory/c/memory.stat",
                "sys/fs/cgroup/memory/memory.limit_in_bytes",
                "sys/fs/cgroup/memory/memory.stat",
                "sys/fs/cgroup/memory.max",
                "sys/fs/cgroup/memory.high",
            ]
        );
    }

    #[test]
    fn process_has_budget_unless_disabled() {
        let budget = |asked| MemoryLimits::read(asked, Path::new("/")).of_process();
        let default = budget(None).expect("Linux tells");
        let used = (default.used)().expect("Linux tells");
        assert!(used > 0 && used < default.bytes_max);
        assert_eq!(
            budget(Some(7)).map(|budget| budget.bytes_max),
            Some(default.bytes_max)
        );
        assert!(budget(Some(0)).is_none());
    }
}
