//! Reports a change of the CPU limit, which the thread pools cannot follow.
//!
//! A tokio runtime has a fixed number of workers. Starting one for every core of the machine instead would use up a
//! small quota early in each period, and the kernel would then stall the Raft thread too.

use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Logs each change of the number of usable CPUs. Runs until dropped.
pub(super) async fn report_changes() {
    let read = || std::thread::available_parallelism().ok().map(usize::from);
    let Some(cpus_at_start) = read() else { return };
    let mut cpus = cpus_at_start;
    loop {
        cpus = next_change(cpus, read).await;
        if cpus != cpus_at_start {
            tracing::warn!(
                cpus,
                cpus_at_start,
                "CPU limit changed; restart the member to resize its thread pools"
            );
        }
    }
}

async fn next_change(known: usize, mut read: impl FnMut() -> Option<usize>) -> usize {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Some(cpus) = read().filter(|cpus| *cpus != known) {
            return cpus;
        }
    }
}

#[cfg(test)]
mod tests {
    #[tokio::test(start_paused = true)]
    async fn same_or_unreadable_limit_is_no_change() {
        let mut readings = [Some(2), None, Some(2), Some(4)].into_iter();
        assert_eq!(super::next_change(2, || readings.next().unwrap()).await, 4);
    }
}
