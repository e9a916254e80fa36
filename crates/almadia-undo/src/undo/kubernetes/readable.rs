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
use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;
use serde_json::Value;

use super::content::field;
use super::inventory::Entry;
use super::planner::Planner;
use crate::installation::{Installation, Provider};
use crate::source::pager::RangePager;
use crate::undo::apply::is_denied;
use crate::undo::shell_word;
use crate::undo::step::{UndoAction, UndoStep};

/// The EncryptionConfiguration provider name for unencrypted objects.
const PLAIN: &str = "identity";

/// Reads the current objects of each resource once for each question.
struct StoredFormats<'a> {
    cluster: &'a Cluster,
    layout: &'a Installation,
    /// Whether a resource has an object in a format; `None` if it has no objects.
    formats: HashMap<(&'a str, String), Option<bool>>,
    providers: Vec<((&'a str, &'a Provider), ProviderUse<'a>)>,
}

/// What the objects of a resource show about a provider.
#[derive(Clone, Copy, Default)]
struct ProviderUse<'a> {
    is_used: bool,
    /// The revision of the last write, and its provider if that is known.
    newest: (i64, Option<&'a Provider>),
}

/// A format that must not be written, and why.
struct FormatObjection {
    format: String,
    action: UndoAction,
    reason: String,
}

/// Returns steps for selected objects whose storage format may no longer be supported and is not in `assumed`.
pub(super) async fn retired(
    cluster: &Cluster,
    planner: &Planner,
    assumed: &[String],
) -> Result<HashMap<Bytes, UndoStep>, CommandError> {
    let mut stored = StoredFormats {
        cluster,
        layout: &planner.earlier.scope.layout,
        formats: HashMap::new(),
        providers: Vec::new(),
    };
    let mut skipped = HashMap::new();
    for entry in planner.selected.iter().filter_map(|key| planner.earlier.get(key)) {
        let Some(own) = format_of(&entry.resource, &entry.metadata) else {
            continue;
        };
        let is_assumed = |objection: &FormatObjection| {
            assumed
                .iter()
                .map(|name| name.trim())
                .any(|name| name == objection.format || entry.is_encrypted() && is_same_key(name, own))
        };
        let mut objections = stored.objections(entry, own).await?.into_iter();
        if let Some(FormatObjection {
            format,
            action,
            reason,
        }) = objections.find(|objection| !is_assumed(objection))
        {
            let word = shell_word(format.as_bytes());
            let advice = format!("If the API server can still read {word}, add --assume-readable {word}.");
            skipped.insert(
                entry.key.clone(),
                UndoStep::new(&entry.key, action, &reason).advising(&advice),
            );
        }
    }
    Ok(skipped)
}

/// Encrypts an edited `entry` with the API server's first provider, which [`retired`] has checked for selected objects.
/// Under a KMS, and for any other object, it keeps the provider that is stored.
pub(super) fn encrypt(planner: &Planner, entry: &Entry, value: Bytes) -> Result<Bytes, CommandError> {
    let layout = &planner.current.scope.layout;
    let Some(own) = layout.reader(&entry.key, &entry.stored()?) else {
        return Ok(value);
    };
    let provider = match planner.current.get(&entry.key) {
        Some(current) if !planner.selected.contains(&entry.key) || std::ptr::eq(current, entry) => {
            layout.reader(&entry.key, &current.stored()?)
        }
        _ => layout.writer(&entry.resource),
    };
    Ok(provider.unwrap_or(own).encrypt(&entry.key, value))
}

/// Whether the object is encrypted at rest with a known key.
pub(super) fn is_decrypted(entry: &Entry) -> Result<bool, CommandError> {
    Ok(entry.value()? != entry.stored()?)
}

impl<'a> StoredFormats<'a> {
    async fn objections(
        &mut self,
        entry: &'a Entry,
        format: &str,
    ) -> Result<Vec<FormatObjection>, CommandError> {
        let (stored, mut objections) = (entry.stored()?, Vec::new());
        let (reader, writer) = (
            self.layout.reader(&entry.key, &stored),
            self.layout.writer(&entry.resource),
        );
        let mut object = |format: &str, action, reason| {
            objections.push(FormatObjection {
                format: format.to_owned(),
                action,
                reason,
            })
        };
        match (reader, writer) {
            (None, Some(_)) if !format.starts_with("kms:") => object(
                format,
                UndoAction::Fail,
                format!("the encryption configuration lacks its key {format}, or has another secret for it"),
            ),
            (None, _) | (Some(Provider::Identity), None) => {}
            (Some(reader), _) => {
                let name = writer.unwrap_or(reader).name();
                if !self.is_loaded(entry, reader, writer).await? {
                    object(
                        name,
                        UndoAction::Fail,
                        format!(
                            "no stored object shows that the API server has {name} of this encryption configuration"
                        ),
                    );
                }
                if format == PLAIN {
                    return Ok(objections);
                }
            }
        }
        let format = &with_key_id(format, &stored);
        let what = if entry.is_encrypted() {
            "encryption key"
        } else {
            "storage format"
        };
        match self.has_format(&entry.resource, format).await? {
            Some(false) => object(
                format,
                UndoAction::Skip,
                format!("its {what} {format} is no longer in use"),
            ),
            None if format != PLAIN => object(
                format,
                UndoAction::Fail,
                format!("no stored object shows that its {what} {format} is still in use"),
            ),
            _ => {}
        }
        Ok(objections)
    }

    /// Whether the API server has the provider that would write the entry. The file may be outdated or another cluster's,
    /// so a provider that no object uses yet counts only if the file has the key of the resource's last write.
    async fn is_loaded(
        &mut self,
        entry: &'a Entry,
        reader: &'a Provider,
        writer: Option<&'a Provider>,
    ) -> Result<bool, CommandError> {
        let found = self
            .provider_use(&entry.resource, writer.unwrap_or(reader))
            .await?;
        let newest = if found.newest.0 > entry.mod_revision {
            found.newest.1
        } else {
            Some(reader)
        };
        Ok(match (writer, newest) {
            _ if found.is_used => true,
            (Some(Provider::Identity), Some(Provider::Identity)) => true,
            (Some(_), Some(Provider::Key(_))) => !self.is_outdated().await?,
            _ => false,
        })
    }

    /// Whether the Secrets have moved on to a key that the file lacks. Another resource may have no object to show that.
    async fn is_outdated(&mut self) -> Result<bool, CommandError> {
        let Some(writer) = self.layout.writer("secrets") else {
            return Ok(false);
        };
        let found = self.provider_use("secrets", writer).await?;
        Ok(!found.is_used && matches!(found.newest, (1.., None)))
    }

    async fn provider_use(
        &mut self,
        resource: &'a str,
        provider: &'a Provider,
    ) -> Result<ProviderUse<'a>, CommandError> {
        if let Some((_, known)) = self
            .providers
            .iter()
            .find(|(case, _)| *case == (resource, provider))
        {
            return Ok(*known);
        }
        let mut found = ProviderUse::default();
        self.read_until(resource, |pair| {
            let reader = self.layout.reader(&pair.key, &pair.value);
            if pair.mod_revision > found.newest.0 {
                found.newest = (pair.mod_revision, reader);
            }
            found.is_used = reader == Some(provider);
            found.is_used
        })
        .await?;
        self.providers.push(((resource, provider), found));
        Ok(found)
    }

    async fn has_format(&mut self, resource: &'a str, format: &str) -> Result<Option<bool>, CommandError> {
        let (case, mut is_used) = ((resource, format.to_owned()), None);
        if let Some(known) = self.formats.get(&case) {
            return Ok(*known);
        }
        self.read_until(resource, |pair| {
            // A decrypted object shows its API version, but not that the API server reads plain objects.
            let pair = if format == PLAIN {
                pair
            } else {
                &self.layout.decrypt_pair(pair)
            };
            is_used = format_of(resource, &Metadata::parse(&pair.value))
                .map(|found| is_same_key(&with_key_id(found, &pair.value), format))
                .or(is_used);
            is_used == Some(true)
        })
        .await?;
        self.formats.insert(case, is_used);
        Ok(is_used)
    }

    async fn read_until(
        &self,
        resource: &str,
        mut is_done: impl FnMut(&KeyValue) -> bool,
    ) -> Result<(), CommandError> {
        let range = prefix_range(self.layout.directory(resource).as_bytes());
        let mut pager = RangePager::new(self.cluster, &range, 0, false);
        loop {
            match pager.next().await {
                Ok(Some(pair)) if !is_done(&pair) => {}
                Err(error) if !is_denied(&error) => return Err(error),
                _ => return Ok(()),
            }
        }
    }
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
