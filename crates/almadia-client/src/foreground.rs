//! Runs a command's futures on the main thread, one at a time.
//!
//! Futures are boxed to limit monomorphization. tokio has a separate polling loop for each runtime flavor, so without
//! boxing the commands were compiled three times, which added a megabyte to the binary.

use std::pin::Pin;

use tokio::runtime::{Builder, Runtime};

use super::error::CommandError;

/// A runtime on the calling thread.
pub struct Foreground(Runtime);

impl Foreground {
    /// Creates a single-threaded runtime.
    ///
    /// # Errors
    /// Fails if the timer or I/O driver cannot be created.
    pub fn new() -> Result<Self, CommandError> {
        Self::on(&mut Builder::new_current_thread())
    }

    /// Creates a runtime with `threads_count` worker threads.
    ///
    /// # Errors
    /// Fails if the threads, the timer or the I/O driver cannot be created.
    pub fn with_threads(threads_count: usize) -> Result<Self, CommandError> {
        Self::on(Builder::new_multi_thread().worker_threads(threads_count))
    }

    fn on(builder: &mut Builder) -> Result<Self, CommandError> {
        let built = builder.enable_all().build();
        built
            .map(Self)
            .map_err(|error| CommandError::failed(format!("cannot start the async runtime: {error}")))
    }

    /// Runs a future to completion.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let boxed: Pin<Box<dyn Future<Output = T> + '_>> = Box::pin(future);
        self.0.block_on(boxed)
    }
}
