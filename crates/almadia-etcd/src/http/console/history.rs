//! Serves `/console/history`: the versions and deletions of one key, newest first, in pages.
//!
//! The caller needs read permission on the key. Unlike a range request, this also shows the uncompacted history of a
//! deleted key.

use super::parameter;
use crate::auth::base64;
use crate::backend::Backend;
use crate::context::{Caller, ServiceContext};
use crate::error::ApiError;
use almadia_command::{Author, Cause, Revision};
use almadia_member::access::Freshness;
use almadia_store::{Record, RequiredPermission, View};
use prost::Message;
use serde_json::{Value, json};
use tonic::Status;

/// Maximum number of changes per page, exceeded only to complete the last revision.
const PAGE_MAX: usize = 10;

/// Maximum number of value bytes shown.
const VALUE_BYTES_MAX: usize = 4096;

/// The query parameters: a key and an exclusive upper revision.
#[derive(Debug, PartialEq, Eq)]
struct HistoryQuery {
    key: Vec<u8>,
    below: Option<Revision>,
}

impl HistoryQuery {
    /// Parses `key` (URL-safe base64) and `below` (a revision).
    fn of(query: &str) -> Result<Self, Status> {
        let key = parameter(query, "key")
            .and_then(base64::decode_url)
            .filter(|key| !key.is_empty());
        let key = key.ok_or_else(|| {
            Status::invalid_argument("parameter key is required and must be base64url-encoded")
        })?;
        let below = parameter(query, "below")
            .map(|below| below.parse().map(Revision))
            .transpose();
        let below =
            below.map_err(|_| Status::invalid_argument("parameter below must be a revision number"))?;
        Ok(Self { key, below })
    }
}

/// Returns a page of the key's history.
pub(super) async fn json<B: Backend>(
    shared: &ServiceContext<B>,
    caller: &Caller,
    query: &str,
) -> Result<String, Status> {
    let asked = HistoryQuery::of(query)?;
    let need = RequiredPermission::Read {
        key: &asked.key,
        range_end: b"",
    };
    let view = shared.authorize(caller, Freshness::Linearizable, need).await?;
    Ok(page(&view, &asked)?.to_string())
}

fn page(view: &View, asked: &HistoryQuery) -> Result<Value, ApiError> {
    let mut versions = view.history(&asked.key, asked.below).peekable();
    let mut changes = Vec::new();
    let (mut last, mut next) = (None, None);
    while let Some(record) = versions.peek() {
        let record = record.as_ref().map_err(|refusal| *refusal)?;
        let revision = record.mod_revision();
        // The changes of one transaction stay together: the next page begins below a revision.
        if changes.len() >= PAGE_MAX && last != Some(revision) {
            next = Some(change(record));
            break;
        }
        last = Some(revision);
        changes.push(with_provenance(change(record), view, revision));
        versions.next();
    }
    let mut page = json!({ "compacted": view.compacted().get(), "changes": changes, "more": next.is_some() });
    // The oldest change of the page is compared with the first one of the next page.
    if let Some(next) = next {
        page["next"] = next;
    }
    Ok(page)
}

/// Adds the timestamp and author of a revision, if known.
fn with_provenance(mut change: Value, view: &View, revision: Revision) -> Value {
    let provenance = view.provenance(revision);
    if provenance.time_ms != 0 {
        change["time_ms"] = provenance.time_ms.into();
    }
    if !provenance.author.is_empty()
        && let Ok(author) = Author::decode(provenance.author)
    {
        let cause = match author.cause() {
            Cause::LeaseExpiry => "lease expiry",
            Cause::Import => "import",
            Cause::Cluster => "cluster",
            _ => "request",
        };
        change["author"] = json!({
            "user": author.user,
            "certificate": author.certificate,
            "address": author.address,
            "cause": cause,
        });
    }
    change
}

fn change(record: &Record) -> Value {
    let revision = record.mod_revision().get();
    if record.is_tombstone() {
        return json!({ "revision": revision, "deleted": true });
    }
    let value = record.value();
    let lease = record.lease().0;
    json!({
        "revision": revision,
        "deleted": false,
        "version": record.version(),
        "lease": (lease != 0).then(|| format!("{lease:x}")),
        "bytes": value.len(),
        "value": base64::encode_url(shown(value)),
    })
}

/// Truncates a value at a UTF-8 character boundary.
fn shown(value: &[u8]) -> &[u8] {
    let goes_on = |at: usize| value.get(at).is_some_and(|byte| byte & 0xc0 == 0x80);
    let within = (0..4).find(|back| !goes_on(VALUE_BYTES_MAX - back)).unwrap_or(0);
    &value[..value.len().min(VALUE_BYTES_MAX - within)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_truncated_at_char_boundary() {
        assert_eq!(shown(b"short"), b"short");
        assert_eq!(shown(&[b'x'; VALUE_BYTES_MAX + 1]).len(), VALUE_BYTES_MAX);
        for before in 0..4 {
            let text = format!(
                "{}{}",
                "x".repeat(before),
                "\u{1f6f6}".repeat(VALUE_BYTES_MAX / 4 + 1)
            );
            let cut = std::str::from_utf8(shown(text.as_bytes())).expect("whole letters");
            assert!(cut.len() > VALUE_BYTES_MAX - 4 && text.starts_with(cut));
        }
        // Binary data is truncated at the exact limit.
        assert_eq!(shown(&[0x80; VALUE_BYTES_MAX + 9]).len(), VALUE_BYTES_MAX);
    }

    #[test]
    fn parses_key_and_revision_from_query() {
        let asked = |key: &[u8], below: Option<i64>| HistoryQuery {
            key: key.to_vec(),
            below: below.map(Revision),
        };
        let of = |query| HistoryQuery::of(query).expect("it can be read");
        assert_eq!(of("key=Zm9v"), asked(b"foo", None));
        assert_eq!(of("below=7&key=__8"), asked(b"\xff\xff", Some(7)));
        for wrong in ["", "key=", "key=*", "key=Zm9v&below=x", "below=3"] {
            assert!(HistoryQuery::of(wrong).is_err(), "{wrong}");
        }
    }
}
