//! Lets a connection's task do its expensive steps on another thread.
//!
//! Connections run on the Raft thread, which spares small frames two thread switches. For a large write, the checksum,
//! the encryption and the system calls cost far more than that. The whole task moves, because the halves of a TLS
//! connection share a lock. It returns as soon as it has to wait, so a slow peer occupies no thread.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

/// Requests the move from within the task. Clones belong to the same task.
#[derive(Clone, Default)]
pub(super) struct Offload(Arc<AtomicBool>);

/// The task's future, until it is cancelled.
type SharedFuture<F> = Arc<Mutex<Option<Pin<Box<F>>>>>;

/// Waits for a step on another thread, whose timers would panic if the runtime stopped meanwhile.
struct CancelOnDrop<F>(SharedFuture<F>);

impl<F> Drop for CancelOnDrop<F> {
    fn drop(&mut self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

impl Offload {
    /// Continues on a blocking thread of the runtime, until the task waits for anything.
    pub(super) async fn leave_thread(&self) {
        let mut has_asked = false;
        // No wake-up is needed, because `run` sees the request when the poll returns.
        poll_fn(|_| match std::mem::replace(&mut has_asked, true) {
            true => Poll::Ready(()),
            false => {
                self.0.store(true, Ordering::Relaxed);
                Poll::Pending
            }
        })
        .await;
    }

    /// Runs a future that may call [`Offload::leave_thread`].
    pub(super) async fn run<F: Future<Output = ()> + Send + 'static>(self, future: F) {
        let future = CancelOnDrop(Arc::new(Mutex::new(Some(Box::pin(future)))));
        let until_request = |context: &mut Context<'_>| match poll(&future.0, context.waker()) {
            Poll::Pending if self.take_request() => Poll::Ready(Some(context.waker().clone())),
            polled => polled.map(|()| None),
        };
        while let Some(waker) = poll_fn(until_request).await {
            let (offload, future) = (self.clone(), future.0.clone());
            let has_ended = tokio::task::spawn_blocking(move || {
                while poll(&future, &waker).is_pending() {
                    if !offload.take_request() {
                        return false;
                    }
                }
                true
            });
            if has_ended.await.unwrap_or(true) {
                return;
            }
        }
    }

    fn take_request(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

fn poll<F: Future<Output = ()>>(future: &SharedFuture<F>, waker: &Waker) -> Poll<()> {
    let mut future = future
        .lock()
        .expect("a future that has panicked is not polled again");
    let polled = |future: &mut Pin<Box<F>>| future.as_mut().poll(&mut Context::from_waker(waker));
    future.as_mut().map_or(Poll::Ready(()), polled)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use std::thread;
    use std::time::Duration;

    #[tokio::test]
    async fn task_is_away_only_from_its_request_until_it_waits() {
        let (offload, home, (tx, rx)) = (Offload::default(), thread::current().id(), mpsc::channel());
        let record = move || tx.send(thread::current().id() == home).unwrap();
        let task = offload.clone().run(async move {
            for _ in 0..2 {
                record();
                for _ in 0..2 {
                    offload.leave_thread().await;
                    record();
                }
                tokio::task::yield_now().await;
            }
        });
        task.await;
        assert_eq!(Vec::from_iter(rx), [true, false, false, true, false, false]);
    }

    #[test]
    fn runtime_stops_while_a_step_runs_elsewhere() {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_time().build().unwrap();
        let (offload, (tx, rx)) = (Offload::default(), mpsc::channel());
        runtime.spawn(offload.clone().run(async move {
            offload.leave_thread().await;
            tx.send("began").unwrap();
            thread::sleep(Duration::from_millis(100));
            let timer = std::pin::pin!(tokio::time::sleep(Duration::from_secs(60)));
            assert!(timer.poll(&mut Context::from_waker(Waker::noop())).is_pending());
            tx.send("used a timer").unwrap();
        }));
        assert_eq!(rx.recv(), Ok("began"));
        runtime.shutdown_background();
        assert_eq!(rx.recv(), Ok("used a timer"));
    }
}
