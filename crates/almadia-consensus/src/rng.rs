//! Provides openraft with a seedable random number generator.
//!
//! openraft uses randomness only for election timeouts. It gets its generator from the runtime type, which has no
//! instance, so the seed is global. It is either per process, mixed at each member's startup, or per thread in a
//! simulation.

use futures_util::FutureExt;
use openraft::OptionalSend;
use openraft::impls::TokioRuntime;
use openraft::rt::AsyncRuntime;
use openraft::rt::deterministic_rng::DeterministicRng;
use std::cell::Cell;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// openraft's deterministic runtime, which supplies the generator.
type SeededRuntime = DeterministicRng<TokioRuntime>;
type Generator = <SeededRuntime as AsyncRuntime>::ThreadLocalRng;

/// Increment of the Weyl sequence that seeds the generators.
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

static PROCESS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// The per-thread seed, set only in simulations.
    static THREAD: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Seeds all consensus instances on this thread, for simulations that run whole clusters on one thread.
pub fn seed_rng(seed: u64) {
    THREAD.set(Some(seed));
}

/// Mixes a process-specific number into the global seed.
pub fn stir_rng(number: u64) {
    PROCESS.fetch_add(number, Ordering::Relaxed);
}

fn generator() -> Generator {
    let seed = match THREAD.get() {
        Some(state) => {
            THREAD.set(Some(state.wrapping_add(STEP)));
            state
        }
        None => PROCESS.fetch_add(STEP, Ordering::Relaxed),
    };
    let drawn = SeededRuntime::scope(seed, async { SeededRuntime::thread_rng() }).now_or_never();
    drawn.expect("making a generator never waits")
}

/// openraft's tokio runtime adapter, with a seeded random number generator.
#[derive(Debug)]
pub struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = Generator;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Generator {
        generator()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the states of two new generators, which determine their output.
    fn drawn() -> [String; 2] {
        [(); 2].map(|()| format!("{:?}", generator()))
    }

    #[test]
    fn seeded_generators_are_reproducible_and_distinct() {
        seed_rng(7);
        let first = drawn();
        assert_ne!(first[0], first[1]);
        assert_ne!(drawn(), first);
        seed_rng(7);
        assert_eq!(drawn(), first);
    }

    #[test]
    fn unseeded_generators_differ_after_mixing() {
        let before = drawn();
        stir_rng(99);
        assert_ne!(drawn(), before);
    }
}
