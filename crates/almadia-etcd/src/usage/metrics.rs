//! Writes the usage and the limits of the prefixes that have a quota.
//!
//! `/metrics` is unauthenticated, so no other key name may appear in it.

use almadia_metrics::MetricsWriter;
use almadia_store::QuotaTable;

/// Writes the metrics of each quota, if there are any.
#[rustfmt::skip] // One metric a line.
pub(crate) fn write_quota_metrics(quotas: &QuotaTable, writer: &mut MetricsWriter) {
    for status in quotas.iter() {
        let prefix = printable(&status.quota.prefix);
        let labels = &[("prefix", prefix.as_str())];
        writer.gauge_of("almadia_quota_used_bytes", "Length of the live keys and values with a prefix that has a quota.", labels, status.used_bytes);
        writer.gauge_of("almadia_quota_used_keys", "Number of live keys with a prefix that has a quota.", labels, status.used_keys);
        if let Some(bytes) = status.quota.bytes {
            writer.gauge_of("almadia_quota_limit_bytes", "Maximum length of the live keys and values with a prefix.", labels, bytes);
        }
        if let Some(keys) = status.quota.keys {
            writer.gauge_of("almadia_quota_limit_keys", "Maximum number of live keys with a prefix.", labels, keys);
        }
    }
}

/// Escapes a prefix as one printable line. Distinct prefixes stay distinct, to avoid duplicate Prometheus series.
pub(crate) fn printable(prefix: &[u8]) -> String {
    let escaped = |chunk: std::str::Utf8Chunk<'_>| {
        format!(
            "{}{}",
            chunk.valid().escape_debug(),
            chunk.invalid().escape_ascii()
        )
    };
    prefix.utf8_chunks().map(escaped).collect()
}
