//! Simulates the CPU time and memory limit of a process.

use almadia_consensus::{ApplyPace, ApplyThread};
use almadia_member::MemoryBudget;
use almadia_store::ViewHandle;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::sleep;

/// Time to visit one key, which is the unit of [`almadia_store::Store::cost`].
const TIME_PER_COST: Duration = Duration::from_micros(2);

/// Resolution of tokio's timers. Shorter work accumulates until it reaches this duration.
const SLEEP_MIN: Duration = Duration::from_millis(1);

/// Minimum apply time at which an entry delays clients noticeably.
const BUSY_MIN: Duration = Duration::from_millis(100);

const MEMORY_BYTES: u64 = 1 << 30;

/// The simulated CPU and memory load of one process. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct ProcessLoad(Arc<Mutex<LoadState>>);

#[derive(Default)]
pub(crate) struct LoadState {
    /// Injected fault that hangs the apply thread at its next entry, like a read from a hung disk.
    pub(crate) blocks_apply: bool,
    /// Injected fault that simulates memory exhaustion.
    pub(crate) lacks_memory: bool,
    /// Whether the apply thread is currently hung.
    pub(crate) is_hung: bool,
    /// Whether an expensive entry is being applied.
    pub(crate) is_busy: bool,
    /// Whether the process is spending time on any entry.
    pub(crate) is_applying: bool,
    /// The longest time for which one entry has occupied the Raft thread.
    pub(crate) raft_time_max: Duration,
    unspent: Duration,
    /// The store's views, if its memory is measured.
    pub(super) views: Option<ViewHandle>,
    store_bytes_max: u64,
}

impl LoadState {
    /// Measures the store's memory, and returns the highest value since the process started.
    pub(crate) fn measure_store(&mut self) -> u64 {
        if let Some(views) = &self.views {
            let memory = views.load().memory();
            let bytes = memory.index_bytes + memory.record_bytes + memory.cache_bytes;
            self.store_bytes_max = self.store_bytes_max.max(bytes);
        }
        self.store_bytes_max
    }
}

impl ProcessLoad {
    pub(crate) fn state(&self) -> MutexGuard<'_, LoadState> {
        self.0.lock().expect("no panic while the load is locked")
    }

    pub(crate) fn has_fault(&self) -> bool {
        let state = self.state();
        state.blocks_apply || state.lacks_memory
    }

    pub(super) fn memory_budget(&self) -> MemoryBudget {
        let load = self.clone();
        MemoryBudget {
            bytes_max: MEMORY_BYTES,
            used: Box::new(move || {
                Some(if load.state().lacks_memory {
                    MEMORY_BYTES
                } else {
                    0
                })
            }),
        }
    }

    pub(super) fn apply_pace(&self) -> ApplyPace {
        let load = self.clone();
        Arc::new(move |cost, thread| Box::pin(load.clone().apply(TIME_PER_COST * cost as u32, thread)))
    }

    async fn apply(self, time: Duration, thread: ApplyThread) {
        while thread == ApplyThread::Apply && self.state().blocks_apply {
            self.state().is_hung = true;
            sleep(BUSY_MIN).await;
        }
        let due = {
            let mut state = self.state();
            // A whole replay may fit between two steps.
            state.measure_store();
            if thread == ApplyThread::Raft {
                state.raft_time_max = state.raft_time_max.max(time);
            }
            (state.is_hung, state.is_busy) = (false, time >= BUSY_MIN);
            state.unspent += time;
            (state.unspent >= SLEEP_MIN).then(|| std::mem::take(&mut state.unspent))
        };
        if let Some(due) = due {
            self.state().is_applying = true;
            sleep(due).await;
            let mut state = self.state();
            (state.is_applying, state.is_busy) = (false, false);
        }
    }
}
