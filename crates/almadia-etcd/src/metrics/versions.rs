//! Counts calls by their `client-api-version` header.

use crate::error::ApiError;
use almadia_metrics::{Counter, Family, MetricsWriter, metrics};
use std::sync::OnceLock;
use tonic::codegen::http::{HeaderMap, HeaderName};

/// The header name, as in etcd.
const HEADER: HeaderName = HeaderName::from_static("client-api-version");

/// Limits on the number and length of version labels, so that clients cannot grow the list without bound.
const VERSIONS_MAX: usize = 32;
const VERSION_BYTES_MAX: usize = 32;

metrics! {
    struct VersionMetrics {
        calls: Family<Counter> = Family::new(&["client_api_version", "type"], Counter::default)
            => "etcd_server_client_requests_total", "The total number of client requests per client version.";
    }
}

/// Call counters by client API version.
pub(super) struct ClientVersionMetrics {
    metrics: VersionMetrics,
    unknown: VersionCounters,
    /// Counters for the versions that exceed the limits.
    other: VersionCounters,
    /// Counters per version, in order of first appearance.
    met: [OnceLock<(String, VersionCounters)>; VERSIONS_MAX],
}

/// The unary and stream call counters of one version.
struct VersionCounters {
    unary: Counter,
    stream: Counter,
}

impl Default for ClientVersionMetrics {
    fn default() -> Self {
        let metrics = VersionMetrics::default();
        Self {
            unknown: VersionCounters::of(&metrics, "unknown"),
            other: VersionCounters::of(&metrics, "other"),
            met: [const { OnceLock::new() }; VERSIONS_MAX],
            metrics,
        }
    }
}

impl ClientVersionMetrics {
    pub(super) fn write(&self, writer: &mut MetricsWriter) {
        self.metrics.write(writer, &[]);
    }

    /// Counts a call.
    ///
    /// # Errors
    /// Fails if the version is not valid UTF-8.
    pub(super) fn note(&self, headers: &HeaderMap, is_stream: bool) -> Result<(), ApiError> {
        let counters = match headers.get(HEADER) {
            None => &self.unknown,
            Some(version) => {
                let version =
                    std::str::from_utf8(version.as_bytes()).map_err(|_| ApiError::InvalidApiVersion)?;
                self.counters(version)
            }
        };
        if is_stream {
            counters.stream.inc();
        } else {
            counters.unary.inc();
        }
        Ok(())
    }

    fn counters(&self, version: &str) -> &VersionCounters {
        if version.is_empty() || version.len() > VERSION_BYTES_MAX {
            return &self.other;
        }
        for slot in &self.met {
            let (text, counters) =
                slot.get_or_init(|| (version.to_owned(), VersionCounters::of(&self.metrics, version)));
            if text == version {
                return counters;
            }
        }
        &self.other
    }
}

impl VersionCounters {
    fn of(metrics: &VersionMetrics, version: &str) -> Self {
        Self {
            unary: metrics.calls.with(&[version, "unary"]),
            stream: metrics.calls.with(&[version, "stream"]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::codegen::http::HeaderValue;

    fn headers(version: &[u8]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(HEADER, HeaderValue::from_bytes(version).unwrap());
        headers
    }

    #[test]
    fn version_labels_are_bounded_and_must_be_utf8() {
        let versions = ClientVersionMetrics::default();
        for _ in 0..2 {
            versions.note(&headers(b"3.5.30"), false).unwrap();
        }
        versions.note(&headers(b"3.5.30"), true).unwrap();
        versions.note(&HeaderMap::new(), true).unwrap();
        assert_eq!(
            versions.note(&headers(b"\xff"), false),
            Err(ApiError::InvalidApiVersion)
        );
        let met = versions.counters("3.5.30");
        assert_eq!(
            (met.unary.get(), met.stream.get(), versions.unknown.stream.get()),
            (2, 1, 1)
        );
        for number in 0..1000 {
            versions
                .note(&headers(format!("v{number}").as_bytes()), false)
                .unwrap();
        }
        versions.note(&headers(&[b'x'; 1000]), false).unwrap();
        let told_apart = VERSIONS_MAX as u64 - 1;
        assert_eq!(versions.other.unary.get(), 1000 - told_apart + 1);
    }
}
