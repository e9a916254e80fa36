//! Decides whether the API server can still read an earlier object.
//!
//! One unreadable object fails every list of its resource. The API server's configuration is not in the store, so a
//! format counts as supported while another object of the same resource is stored in it.

use std::collections::HashMap;

use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::key_range::prefix_range;
use almadia_kube::internal::kms_key_id;
use almadia_kube::{DecodeError, Kind, Metadata, is_same_key};
use bytes::Bytes;
use serde_json::Value;

use super::content::field;
use super::inventory::Entry;
use super::planner::Planner;
use crate::source::pager::RangePager;
use crate::undo::apply::is_denied;
use crate::undo::shell_word;
use crate::undo::step::{UndoAction, UndoStep};

/// The EncryptionConfiguration provider name for unencrypted objects.
const PLAIN: &str = "identity";

/// Returns steps for selected objects whose storage format may no longer be supported and is not in `assumed`.
pub(super) async fn retired(
    cluster: &Cluster,
    planner: &Planner,
    assumed: &[String],
) -> Result<HashMap<Bytes, UndoStep>, CommandError> {
    let (mut verdicts, mut skipped) = (HashMap::new(), HashMap::new());
    for entry in planner.selected.iter().filter_map(|key| planner.earlier.get(key)) {
        let Some(provider) = format_of(&entry.resource, &entry.metadata) else {
            continue;
        };
        let format = &with_key_id(provider, &entry.value()?);
        if assumed
            .iter()
            .any(|name| name.trim() == format || is_same_key(name.trim(), provider))
        {
            continue;
        }
        let case = (&entry.resource, format.clone());
        if !verdicts.contains_key(&case) {
            let directory = planner.earlier.scope.layout.directory(&entry.resource);
            verdicts.extend([(
                case.clone(),
                is_used(cluster, &directory, &entry.resource, format).await?,
            )]);
        }
        let what = if entry.is_encrypted() {
            "encryption key"
        } else {
            "storage format"
        };
        let (action, reason) = match verdicts[&case] {
            Some(false) => (
                UndoAction::Skip,
                format!("its {what} {format} is no longer in use"),
            ),
            None if format != PLAIN => (
                UndoAction::Fail,
                format!("no stored object shows that its {what} {format} is still in use"),
            ),
            _ => continue,
        };
        let word = shell_word(format.as_bytes());
        let advice = format!("If the API server can still read {word}, add --assume-readable {word}.");
        skipped.insert(
            entry.key.clone(),
            UndoStep::new(&entry.key, action, &reason).advising(&advice),
        );
    }
    Ok(skipped)
}

/// Returns the encryption key, or else an API version that Kubernetes may remove. `None` for a corrupt value.
fn format_of<'a>(resource: &str, metadata: &'a Result<Metadata, DecodeError>) -> Option<&'a str> {
    // A definition lists the versions of a custom resource, and is itself always stored as v1beta1.
    let is_removable = |version: &str| {
        !resource.contains('.') && ["alpha", "beta"].iter().any(|level| version.contains(level))
    };
    match metadata {
        Ok(metadata) if is_removable(&metadata.api_version) => Some(&metadata.api_version),
        Ok(_) => Some(PLAIN),
        Err(DecodeError::Encrypted { provider, .. }) => Some(provider),
        Err(_) => None,
    }
}

/// A KMS rotates its keys under one provider name, so only the key ID tells them apart.
fn with_key_id(format: &str, value: &[u8]) -> String {
    kms_key_id(value).map_or_else(|| format.to_owned(), |id| format!("{format}:{id}"))
}

/// Returns whether any stored object of the resource uses the format, or `None` if there are no objects.
async fn is_used(
    cluster: &Cluster,
    directory: &str,
    resource: &str,
    format: &str,
) -> Result<Option<bool>, CommandError> {
    let (mut pager, mut is_used) = (
        RangePager::new(cluster, &prefix_range(directory.as_bytes()), 0, false),
        None,
    );
    while is_used != Some(true) {
        match pager.next().await {
            Ok(Some(pair)) => {
                is_used = format_of(resource, &Metadata::parse(&pair.value))
                    .map(|found| is_same_key(&with_key_id(found, &pair.value), format))
                    .or(is_used);
            }
            Err(error) if !is_denied(&error) => return Err(error),
            _ => break,
        }
    }
    Ok(is_used)
}

/// The API versions that a CRD supports, checked against the `storedVersions` of another revision of that CRD.
pub(super) struct CrdVersions {
    kind: Kind,
    /// A stored API version that this definition does not support, if any.
    pub missing_version: Option<String>,
}

impl CrdVersions {
    /// Parses a definition, or returns `None` if it is unreadable.
    pub fn new(value: &[u8], other: &[u8]) -> Option<Self> {
        let (kind, stored) = (
            Kind::from_definition(value)?,
            field(other, "/status/storedVersions"),
        );
        let mut stored = stored
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .map(str::to_owned);
        Some(Self {
            missing_version: stored.find(|version| !kind.versions.contains(version)),
            kind,
        })
    }

    /// Returns the reason, if any, why the API server could not read this custom resource.
    pub fn objection(&self, entry: &Entry) -> Option<String> {
        if self.kind.is_namespaced != entry.namespace.is_some() {
            return Some("its definition now has another scope".to_owned());
        }
        let version = match &entry.metadata {
            Ok(metadata) => metadata.api_version.rsplit_once('/')?.1,
            Err(_) => self.missing_version.as_ref()?,
        };
        let is_known = self.kind.versions.iter().any(|known| known == version);
        (!is_known).then(|| format!("its definition no longer has the version {version}"))
    }
}
