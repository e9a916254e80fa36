//! Serves `/console/changes`: the latest revisions or deletions of all keys, without values.

use super::history::{below, with_provenance};
use super::scan::{BackwardSearch, off_request_path};
use super::{parameter, selector};
use crate::auth::base64;
use crate::backend::ApiBackend;
use crate::context::{Caller, ServiceContext};
use almadia_command::Revision;
use almadia_member::access::Freshness;
use almadia_store::{Change, RequiredPermission};
use bytes::Bytes;
use serde_json::{Value, json};
use tonic::Status;

/// Maximum number of revisions per page.
const PAGE_MAX: usize = 15;

/// Longer keys are truncated.
const KEY_BYTES_MAX: usize = 1024;

const INCOMPLETE: &str = "This member's history is incomplete. Another member may have earlier changes.";

/// Returns the revisions before the parameter `below`; with `deleted=true`, only those that deleted selected keys.
pub(super) async fn json<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: &Caller,
    query: &str,
) -> Result<String, Status> {
    let search = BackwardSearch {
        key: Bytes::new(),
        deletions: (parameter(query, "deleted") == Some("true"))
            .then(|| selector::parse(query))
            .transpose()?,
        below: below(query)?.unwrap_or(Revision(i64::MAX)),
        revisions_max: PAGE_MAX,
    };
    let is_incomplete = shared.backend.is_history_incomplete();
    off_request_path(
        shared,
        caller,
        Freshness::CurrentAuth,
        RequiredPermission::Root,
        move |view| {
            let (found, below) = search.run(view, summary)?;
            if is_incomplete && found.is_empty() && below.is_none() {
                return Ok(json!({ "changes": [], "below": null, "error": { "message": INCOMPLETE } }));
            }
            let changes = found.into_iter().map(|mut found| {
                found.first["count"] = found.count.into();
                found.first["is_cut"] = found.is_cut.into();
                found.first
            });
            Ok(json!({ "changes": Value::from_iter(changes), "below": below.map(Revision::get) }))
        },
    )
    .await
}

fn summary(
    Change {
        record, provenance, ..
    }: Change,
) -> Value {
    let key = record.key();
    let change = json!({
        "revision": record.mod_revision().get(),
        "key": base64::encode_url(&key[..key.len().min(KEY_BYTES_MAX)]),
        "deleted": record.is_tombstone(),
        "version": record.version(),
    });
    with_provenance(change, &provenance)
}
