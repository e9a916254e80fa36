//! Builds the runtimes of a member, with named threads.

use super::ServerError;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{io, thread};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

/// Thread count of the peer and consensus runtime.
pub(super) const PEER_THREADS: usize = 1;

/// The name of that thread. Its runtime's blocking threads, which resolve names and write large frames, are called `peer`.
pub(super) const RAFT_THREAD: &str = "raft";

const APPLY_THREAD: &str = "apply";

/// Builds a runtime with named threads. A thread count of 0 means one per core.
pub(super) fn runtime(
    name: &'static str,
    threads_count: usize,
    blocking_threads_max: Option<usize>,
) -> Result<Runtime, ServerError> {
    let mut builder = Builder::new_multi_thread();
    if threads_count > 0 {
        builder.worker_threads(threads_count);
    }
    if let Some(count) = blocking_threads_max {
        builder.max_blocking_threads(count);
    }
    // Workers start first.
    let started_count = AtomicUsize::new(0);
    builder.thread_name_fn(
        move || match (name, started_count.fetch_add(1, Ordering::Relaxed)) {
            (RAFT_THREAD, PEER_THREADS..) => "peer".to_owned(),
            _ => name.to_owned(),
        },
    );
    builder.enable_all().build().map_err(thread_error)
}

pub(super) fn thread_error(cause: io::Error) -> ServerError {
    ServerError::System {
        what: "threads",
        cause,
    }
}

/// A runtime whose tasks stay on one thread, even while they wait for the disk. Dropping it stops it without waiting.
///
/// A multi-threaded runtime would hand its worker to another thread at each read, and start one if none is idle. A
/// transaction can read thousands of values, and the allocator keeps memory for each thread that has applied entries.
pub(super) struct ApplyRuntime {
    handle: Handle,
    _running: oneshot::Sender<()>,
}

impl ApplyRuntime {
    pub(super) fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread()
            .thread_name(APPLY_THREAD)
            .enable_all()
            .build()?;
        let (handle, (_running, dropped)) = (runtime.handle().clone(), oneshot::channel());
        thread::Builder::new()
            .name(APPLY_THREAD.to_owned())
            .spawn(move || {
                let _ = runtime.block_on(dropped);
                runtime.shutdown_background();
            })?;
        Ok(Self { handle, _running })
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.handle
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::wait_for_disk;
    use std::collections::HashSet;
    use std::time::Duration;

    #[tokio::test]
    async fn apply_stays_on_one_thread_across_disk_reads() {
        let (apply, mut threads) = (ApplyRuntime::start().unwrap(), HashSet::new());
        for _ in 0..10 {
            let read = apply.handle().spawn(async {
                wait_for_disk(&mut || thread::sleep(Duration::from_millis(5)));
                thread::current().id()
            });
            threads.insert(read.await.unwrap());
        }
        assert_eq!(threads.len(), 1);
    }
}
