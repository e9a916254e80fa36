//! Tracks which sources have woken a task, so that it polls only those.
//!
//! A stream's task is polled again after each response. Polling all of its sources each time (a connection lock,
//! timers, channels) would cost more than the response itself.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Wake, Waker};

/// The wake flag of one source, or of a group that is polled together. It starts raised, to force the first poll.
#[derive(Debug)]
pub(crate) struct WakeFlag {
    shared: Arc<Shared>,
    waker: Waker,
}

#[derive(Debug)]
struct Shared {
    is_raised: AtomicBool,
    task: Mutex<Option<Waker>>,
}

impl Default for WakeFlag {
    fn default() -> Self {
        let shared = Arc::new(Shared {
            is_raised: AtomicBool::new(true),
            task: Mutex::new(None),
        });
        let waker = Waker::from(shared.clone());
        Self { shared, waker }
    }
}

impl WakeFlag {
    /// Registers the task to wake when the flag is raised. Call this before each check.
    pub(crate) fn register(&self, context: &Context<'_>) {
        let mut task = self.shared.task();
        match &mut *task {
            Some(task) => task.clone_from(context.waker()),
            None => *task = Some(context.waker().clone()),
        }
    }

    /// Returns whether the flag was raised since the last call. The caller must then poll until every source is pending
    /// with [`WakeFlag::waker`].
    pub(crate) fn take(&self) -> bool {
        // Load before swapping, because the flag is usually not raised.
        self.shared.is_raised.load(Ordering::Acquire) && self.shared.is_raised.swap(false, Ordering::AcqRel)
    }

    /// Raises the flag without waking the task, for use while the task is running.
    pub(crate) fn raise(&self) {
        self.shared.is_raised.store(true, Ordering::Release);
    }

    /// Returns the source's waker. It is owned, so that it does not borrow the struct that contains the flag.
    pub(crate) fn waker(&self) -> Waker {
        self.waker.clone()
    }
}

impl Shared {
    fn task(&self) -> std::sync::MutexGuard<'_, Option<Waker>> {
        self.task.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // Before the task wakes, which checks nothing else.
        self.is_raised.store(true, Ordering::Release);
        let task = self.task().clone();
        if let Some(task) = task {
            task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn flag_is_taken_once_and_wakes_last_registered_task() {
        let flag = WakeFlag::default();
        assert!(flag.take(), "at first there is something to look at");
        assert!(!flag.take());
        let (first, second) = (Arc::<Count>::default(), Arc::<Count>::default());
        let wakers = [Waker::from(first.clone()), Waker::from(second.clone())];
        flag.register(&Context::from_waker(&wakers[0]));
        flag.waker().wake_by_ref();
        flag.register(&Context::from_waker(&wakers[1]));
        flag.waker().wake();
        let counts = [&first, &second].map(|count| count.0.load(Ordering::Relaxed));
        assert_eq!(counts, [1, 1]);
        assert!(flag.take(), "two signs are one");
        assert!(!flag.take());
        flag.raise();
        assert!(flag.take());
        assert_eq!(second.0.load(Ordering::Relaxed), 1, "raising wakes no task");
    }
}
