//! Attributes requests and watch events to their keys and clients, for `almadia top`.

use super::{Caller, ServiceContext};
use crate::backend::ApiBackend;
use crate::usage::{RequestKind, RequestUsage, Sample};
use bytes::Bytes;

/// Request size above which the key is copied, because a slice would pin the whole request until it is applied.
const SHARED_BYTES_MAX: usize = 4096;

/// Records a request when dropped. The request counts as rejected unless [`UsageGuard::answered`] was called.
pub(crate) struct UsageGuard<'a, B: ApiBackend> {
    shared: &'a ServiceContext<B>,
    caller: &'a Caller,
    key: Bytes,
    measures: RequestUsage,
}

impl<B: ApiBackend> ServiceContext<B> {
    /// Starts tracking a read.
    pub(crate) fn note_read<'a>(&'a self, caller: &'a Caller, key: Bytes) -> UsageGuard<'a, B> {
        UsageGuard::new(self, caller, RequestKind::Read, key, 0)
    }

    /// Starts tracking a write request of the given size.
    pub(crate) fn note_write<'a>(
        &'a self,
        caller: &'a Caller,
        key: Bytes,
        bytes: usize,
    ) -> UsageGuard<'a, B> {
        let key = match bytes {
            ..=SHARED_BYTES_MAX => key,
            _ => Bytes::copy_from_slice(&key),
        };
        UsageGuard::new(self, caller, RequestKind::Write, key, bytes)
    }

    /// Counts a message of a stream. `key` is called only if the message is sampled.
    pub(crate) fn note_sent<'k>(
        &self,
        caller: &Caller,
        (kind, count, bytes): (RequestKind, u64, usize),
        key: impl FnOnce() -> &'k [u8],
    ) {
        let measures = RequestUsage {
            kind,
            count,
            bytes: bytes as u64,
            is_rejected: false,
        };
        self.recent
            .note(measures, || self.sample(caller, measures, key()));
    }

    fn sample(&self, caller: &Caller, measures: RequestUsage, key: &[u8]) -> Sample {
        let principal = self.principal(caller);
        Sample::new(measures, key, &principal.name, principal.address)
    }
}

impl<'a, B: ApiBackend> UsageGuard<'a, B> {
    fn new(
        shared: &'a ServiceContext<B>,
        caller: &'a Caller,
        kind: RequestKind,
        key: Bytes,
        bytes: usize,
    ) -> Self {
        let measures = RequestUsage {
            kind,
            count: 1,
            bytes: bytes as u64,
            is_rejected: true,
        };
        Self {
            shared,
            caller,
            key,
            measures,
        }
    }

    /// Marks the request as successful. For a read, `read_bytes` is the response size.
    pub(crate) fn answered(mut self, read_bytes: usize) {
        self.measures.bytes += read_bytes as u64;
        self.measures.is_rejected = false;
    }
}

impl<B: ApiBackend> Drop for UsageGuard<'_, B> {
    fn drop(&mut self) {
        let sample = || self.shared.sample(self.caller, self.measures, &self.key);
        self.shared.recent.note(self.measures, sample);
    }
}
