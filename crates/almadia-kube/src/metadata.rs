//! Reads the metadata of a stored object without decoding the rest.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::num::NonZeroU64;
use std::sync::LazyLock;

use serde_json::Value;

use crate::encoding::{EncodedObject, Result, items, text};
use crate::schema::{self, OBJECT_META};
use crate::wire;

const OWNERSHIP_FIELDS: [&str; 3] = ["uid", "deletionTimestamp", "ownerReferences"];
const OTHER_FIELDS: [&str; 6] = [
    "name",
    "namespace",
    "generation",
    "finalizers",
    "labels",
    "annotations",
];

/// The type and the metadata of an object. A missing field is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are those of the Kubernetes API")]
pub struct Metadata {
    /// The version in which the object is stored.
    pub api_version: String,
    pub kind: String,
    pub name: String,
    pub namespace: String,
    pub uid: String,
    pub generation: i64,
    pub owners: Vec<OwnerReference>,
    /// Whether the object has a `deletionTimestamp`.
    pub is_terminating: bool,
    pub finalizers: Vec<String>,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
}

/// An item of `ownerReferences`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are those of the Kubernetes API")]
pub struct OwnerReference {
    pub api_version: String,
    pub kind: String,
    pub name: String,
    pub uid: String,
    pub is_controller: bool,
}

/// The metadata needed to determine why an object was deleted. Cheap enough to parse and keep for millions of versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ownership {
    /// A hash of the UID, valid within this process.
    pub uid: Option<NonZeroU64>,
    /// The same hash of the last owner's UID. The garbage collector removes the references to deleted owners as long
    /// as another owner exists, so any owner that remains explains a deletion.
    pub owner: Option<NonZeroU64>,
    /// Whether the object has a `deletionTimestamp`.
    pub is_terminating: bool,
}

impl Metadata {
    /// Parses the metadata of a stored value.
    pub fn parse(value: &[u8]) -> Result<Self> {
        let head = EncodedObject::new(value)?.head(&[&OWNERSHIP_FIELDS[..], &OTHER_FIELDS].concat())?;
        let owner = |owner: &Value| OwnerReference {
            api_version: text(&owner["apiVersion"]),
            kind: text(&owner["kind"]),
            name: text(&owner["name"]),
            uid: text(&owner["uid"]),
            is_controller: owner["controller"] == true,
        };
        let map = |name: &str| {
            let entries = head[name].as_object().into_iter().flatten();
            entries.map(|(key, value)| (key.clone(), text(value))).collect()
        };
        Ok(Self {
            api_version: text(&head["apiVersion"]),
            kind: text(&head["kind"]),
            name: text(&head["name"]),
            namespace: text(&head["namespace"]),
            uid: text(&head["uid"]),
            generation: head["generation"].as_i64().unwrap_or(0),
            owners: items(&head["ownerReferences"]).iter().map(owner).collect(),
            is_terminating: head["deletionTimestamp"].is_string(),
            finalizers: items(&head["finalizers"]).iter().map(text).collect(),
            labels: map("labels"),
            annotations: map("annotations"),
        })
    }

    /// Returns the service account of a token Secret. The Secret is deleted with it, without an owner reference.
    pub fn token_account(&self) -> Option<OwnerReference> {
        let annotation = |name| {
            self.annotations
                .get(name)
                .filter(|_| self.kind == "Secret")
                .cloned()
        };
        Some(OwnerReference {
            name: annotation("kubernetes.io/service-account.name")?,
            uid: annotation("kubernetes.io/service-account.uid")?,
            api_version: "v1".to_owned(),
            kind: "ServiceAccount".to_owned(),
            is_controller: false,
        })
    }

    /// Returns whether one of the owners is the object's controller.
    pub fn is_controlled(&self) -> bool {
        self.owners.iter().any(|owner| owner.is_controller)
    }
}

impl Ownership {
    /// Makes the service account of a token Secret its owner, unless it has another one.
    #[must_use]
    pub fn with_token_account(self, value: &[u8]) -> Self {
        let account = || hash(Metadata::parse(value).ok()?.token_account()?.uid.as_bytes());
        Self {
            owner: self.owner.or_else(account),
            ..self
        }
    }

    /// Parses the ownership metadata of a stored value. Does not allocate for protobuf.
    pub fn parse(value: &[u8]) -> Result<Self> {
        let head = match EncodedObject::new(value)? {
            EncodedObject::Protobuf(envelope) => return Self::from_protobuf(envelope.metadata),
            document => document.head(&OWNERSHIP_FIELDS)?,
        };
        let uid = |holder: &Value| hash(holder["uid"].as_str()?.as_bytes());
        Ok(Self {
            uid: uid(&head),
            owner: items(&head["ownerReferences"]).last().and_then(uid),
            is_terminating: head["deletionTimestamp"].is_string(),
        })
    }

    fn from_protobuf(metadata: &[u8]) -> Result<Self> {
        static FIELDS: LazyLock<[u32; 3]> =
            LazyLock::new(|| OWNERSHIP_FIELDS.map(|name| number(OBJECT_META, name)));
        static OWNER_UID: LazyLock<u32> = LazyLock::new(|| number("meta.v1.ownerreference", "uid"));
        let [uid, deleted_at, owner] = wire::pick(metadata, *FIELDS)?;
        let [owner] = wire::pick(wire::bytes(owner)?, [*OWNER_UID])?;
        Ok(Self {
            uid: hash(wire::bytes(uid)?),
            owner: hash(wire::bytes(owner)?),
            is_terminating: !wire::bytes(deleted_at)?.is_empty(),
        })
    }
}

pub(crate) fn number(message: &str, name: &str) -> u32 {
    let field = schema::fields(message).iter().find(|field| field.name == name);
    field.expect("the metadata of Kubernetes is stable").number
}

fn hash(uid: &[u8]) -> Option<NonZeroU64> {
    let mut hasher = DefaultHasher::new();
    hasher.write(uid);
    NonZeroU64::new(hasher.finish()).filter(|_| !uid.is_empty())
}
