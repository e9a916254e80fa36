//! Defines the interface of a store with compare-and-swap.

use bytes::Bytes;
use std::fmt;
use std::pin::Pin;
use std::time::Duration;

/// Time after which a request is abandoned. A write may still take effect later.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Size above which a store need not read a value.
pub const VALUE_BYTES_MAX: usize = 64 * 1024;

/// A request in progress. Its error names the cause and contains no secret.
pub type StoreFuture<T> = Pin<Box<dyn Future<Output = Result<T, String>> + Send>>;

/// A value and the token that a write must present to replace it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredValue {
    /// The value.
    pub bytes: Bytes,
    /// An ETag or a revision.
    pub version: String,
}

impl StoredValue {
    /// Pairs a value with its version.
    pub fn new(bytes: Bytes, version: String) -> Self {
        Self { bytes, version }
    }
}

/// A linearizable store. Keys are relative to its prefix.
///
/// The futures are polled on the Raft thread, so they must do their work elsewhere. They may be dropped at any time.
pub trait WitnessStore: fmt::Debug + Send + Sync + 'static {
    /// The canonical URL, without secrets. Two members use the same store only if their locations are equal.
    fn location(&self) -> &str;

    /// Reads a value. `None` means that the store has confirmed its absence.
    fn read(&self, key: &str) -> StoreFuture<Option<StoredValue>>;

    /// Writes if the value has the version `expected`, or for `None`, if there is no value. Returns whether the
    /// condition held. After an error, the outcome is unknown.
    fn write(&self, key: &str, value: Bytes, expected: Option<String>) -> StoreFuture<bool>;

    /// Deletes a value.
    fn delete(&self, key: &str) -> StoreFuture<()>;
}

/// Waits up to [`REQUEST_TIMEOUT`] for a request.
///
/// # Errors
/// The request's error, or a timeout.
pub async fn with_timeout<T>(request: StoreFuture<T>) -> Result<T, String> {
    let response = tokio::time::timeout(REQUEST_TIMEOUT, request).await;
    response.unwrap_or_else(|_| Err(format!("no response within {} s", REQUEST_TIMEOUT.as_secs())))
}
