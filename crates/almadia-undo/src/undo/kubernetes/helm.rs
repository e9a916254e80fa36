//! Recognizes the objects of a Helm release.
//!
//! Helm keeps one record for each revision of a release, in a Secret or a ConfigMap, and annotates the objects that it
//! installs. An uninstall marks the last record, deletes the objects, and then deletes the records.

use std::collections::HashMap;

use almadia_client::error::CommandError;
use almadia_client::key_range::{KeyRange, prefix_range};
use almadia_kube::{Layout, Metadata, ObjectKey};

use super::inventory::{Entry, Inventory};

/// The resource in the key that stands for a release, which is displayed as `release.helm.sh`. No such key is stored.
pub(in crate::undo) const RELEASES: &str = "helm.sh/release";
const RECORD_RESOURCES: [&str; 2] = ["secrets", "configmaps"];
const RECORD_PREFIX: &str = "sh.helm.release.v1.";

/// The identity of a release.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct HelmRelease {
    pub namespace: String,
    pub name: String,
}

/// The part that an object has in a release.
pub(super) struct ReleaseRole {
    pub release: HelmRelease,
    /// The revision of the release that the object records; `None` for an installed object.
    pub record: Option<u64>,
    /// Whether the object is a record that an uninstall has marked.
    pub is_uninstalled: bool,
}

impl HelmRelease {
    /// The release that a key stands for.
    pub fn named(layout: &Layout, key: &[u8]) -> Option<Self> {
        let object = layout.parse(key).filter(|object| object.resource == RELEASES)?;
        Some(Self::new(object.namespace?, object.name))
    }

    fn new(namespace: &str, name: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }

    /// Ranges that include the keys of all records.
    pub fn record_ranges(&self, layout: &Layout) -> [KeyRange; 2] {
        let name = format!("{RECORD_PREFIX}{}.v", self.name);
        RECORD_RESOURCES.map(|resource| {
            prefix_range(
                layout
                    .key(ObjectKey::new(resource, Some(&self.namespace), &name))
                    .as_bytes(),
            )
        })
    }

    /// The revision of this release that the key records.
    pub fn record_number(&self, layout: &Layout, key: &[u8]) -> Option<u64> {
        ReleaseRole::of(layout.parse(key)?, None)
            .filter(|role| role.release == *self)?
            .record
    }

    /// Fails if an undo would mix the records in `earlier` with newer ones.
    pub fn reject_newer_records(&self, earlier: &Inventory, later: &Inventory) -> Result<(), CommandError> {
        if let Some(last) = last_records(later).get(self) {
            let is_known = match earlier.get(&last.key) {
                Some(known) if known.uid().is_some() => known.uid() == last.uid(),
                Some(known) => {
                    known.create_revision == last.create_revision || known.value()? == last.value()?
                }
                None => false,
            };
            if !is_known {
                return Err(CommandError::failed(format!(
                    "the release {} was installed or upgraded after that point, so nothing was written; use 'helm \
                     rollback', or undo its objects by name",
                    self.name
                )));
            }
        }
        Ok(())
    }
}

impl ReleaseRole {
    /// A record is recognized by its key, so it may be encrypted.
    pub fn of(object: ObjectKey<'_>, metadata: Option<&Metadata>) -> Option<Self> {
        if let Some(rest) = object.name.strip_prefix(RECORD_PREFIX)
            && RECORD_RESOURCES.contains(&object.resource)
        {
            let (name, number) = rest.rsplit_once(".v")?;
            return Some(Self {
                release: HelmRelease::new(object.namespace?, name),
                record: Some(number.parse().ok()?),
                is_uninstalled: metadata.is_some_and(is_uninstalled),
            });
        }
        let annotation = |name| metadata?.annotations.get(name);
        Some(Self {
            release: HelmRelease::new(
                annotation("meta.helm.sh/release-namespace")?,
                annotation("meta.helm.sh/release-name")?,
            ),
            record: None,
            is_uninstalled: false,
        })
    }
}

/// Whether the object is a record with the status `uninstalling` or `uninstalled`.
pub(super) fn is_uninstalled(metadata: &Metadata) -> bool {
    metadata.name.starts_with(RECORD_PREFIX)
        && metadata
            .labels
            .get("status")
            .is_some_and(|status| status.starts_with("uninstall"))
}

/// The record of each release's last revision.
pub(super) fn last_records(state: &Inventory) -> HashMap<&HelmRelease, &Entry> {
    let roles = state
        .iter()
        .filter_map(|entry| Some((entry.release.as_ref()?, entry)));
    let mut records = Vec::from_iter(roles.filter(|(role, _)| role.record.is_some()));
    records.sort_by_key(|(role, _)| role.record);
    records
        .into_iter()
        .map(|(role, entry)| (&role.release, entry))
        .collect()
}

/// Whether the entry is a record that an uninstall has marked.
pub(super) fn is_marked(entry: &Entry) -> bool {
    entry.release.as_ref().is_some_and(|role| role.is_uninstalled)
}

/// Whether the entry is a record of a release.
pub(super) fn is_record(entry: &Entry) -> bool {
    entry.release.as_ref().is_some_and(|role| role.record.is_some())
}
