//! Indexes the Kubernetes objects of one state, and keeps their values in a spool.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use almadia_archive::key_range::contains;
use almadia_client::error::CommandError;
use almadia_client::key_range::KeyRange;
use almadia_kube::{DEFINITIONS, DecodeError, Layout, Metadata, NAMESPACES, ObjectKey, OwnerReference};
use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;

use crate::source::{Point, Source};
use crate::undo::spool::{Spool, SpoolWriter};
use crate::undo::state::StateBuilder;

/// A label and an annotation of the endpoints controller.
const ENDPOINTS_MARKS: [&str; 2] = [
    "endpoints.kubernetes.io/managed-by",
    "endpoints.kubernetes.io/last-change-trigger-time",
];

/// The objects that a plan looks at: the cluster-scoped ones, and those of some namespaces.
#[derive(Clone)]
pub(super) struct Scope {
    pub layout: Layout,
    /// All keys of the API server, or the part of them that the user may read.
    pub range: KeyRange,
    /// `None` for all namespaces.
    pub namespaces: Option<BTreeSet<String>>,
}

/// One version of an object.
pub(super) struct Entry {
    pub key: Bytes,
    /// As in the key: `secrets`, `services/specs`, `example.com/widgets`.
    pub resource: String,
    pub namespace: Option<String>,
    pub name: String,
    /// The keys of its namespace and of its CustomResourceDefinition, whose deletion includes the object.
    pub containers: Vec<Bytes>,
    pub create_revision: i64,
    pub mod_revision: i64,
    /// Without labels and annotations.
    pub metadata: Result<Metadata, DecodeError>,
    /// Whether a controller makes a better replacement than the stored object.
    pub is_regenerated: bool,
    values: Rc<RefCell<Spool<Bytes>>>,
    offset: u64,
}

/// The objects in a scope. A clone shares the values.
#[derive(Clone)]
pub(super) struct Inventory {
    pub scope: Scope,
    pub entries: BTreeMap<Bytes, Rc<Entry>>,
    values: Rc<RefCell<Spool<Bytes>>>,
}

impl Scope {
    fn includes(&self, key: &[u8]) -> bool {
        let object = self.layout.parse(key).filter(|_| contains(&self.range, key));
        object.is_some_and(
            |object| match (object.resource, object.namespace, &self.namespaces) {
                // Events describe what happened to objects that no longer run, and expire within an hour.
                ("events", ..) => false,
                (_, Some(namespace), Some(namespaces)) => namespaces.contains(namespace),
                _ => true,
            },
        )
    }

    /// Adds the namespaces in which the objects can have dependents. Returns whether the scope has grown.
    pub fn widen<'a>(&mut self, keys: impl IntoIterator<Item = &'a Bytes>) -> bool {
        let mut has_grown = false;
        for object in keys.into_iter().filter_map(|key| self.layout.parse(key)) {
            let own = (object.resource == NAMESPACES).then_some(object.name);
            has_grown |= match (object.namespace.or(own), &mut self.namespaces) {
                (Some(namespace), Some(namespaces)) => namespaces.insert(namespace.to_owned()),
                (_, namespaces) => namespaces.take().is_some(),
            };
        }
        has_grown
    }
}

impl Entry {
    /// Reads the stored bytes.
    pub fn value(&self) -> Result<Bytes, CommandError> {
        self.values.borrow_mut().read_at(self.offset)
    }

    /// `None` if it cannot be read.
    pub fn uid(&self) -> Option<&str> {
        Some(&*self.metadata.as_ref().ok()?.uid).filter(|uid| !uid.is_empty())
    }

    /// Empty if they cannot be read.
    pub fn owners(&self) -> &[OwnerReference] {
        self.metadata.as_ref().map_or(&[], |metadata| &metadata.owners)
    }

    /// Whether it is known to be marked for deletion.
    pub fn is_terminating(&self) -> bool {
        self.metadata
            .as_ref()
            .is_ok_and(|metadata| metadata.is_terminating)
    }

    /// Whether only the API server can read it.
    pub fn is_encrypted(&self) -> bool {
        matches!(self.metadata, Err(DecodeError::Encrypted { .. }))
    }

    /// Whether controllers create it in every namespace.
    pub fn is_automatic(&self) -> bool {
        matches!(
            (&*self.resource, &*self.name),
            ("serviceaccounts", "default") | ("configmaps", "kube-root-ca.crt")
        )
    }
}

impl Inventory {
    /// An inventory without objects.
    pub fn new(scope: &Scope) -> Result<Self, CommandError> {
        let values = Rc::new(RefCell::new(SpoolWriter::new().finish()?));
        Ok(Self {
            scope: scope.clone(),
            entries: BTreeMap::new(),
            values,
        })
    }

    /// Reads the objects as they were at `point`.
    pub async fn load(source: &Source<'_>, point: Point, scope: &Scope) -> Result<Self, CommandError> {
        // A snapshot has outdated versions of the excluded keys.
        let excluded = source.excluded(point).await?;
        let is_wanted =
            |key: &[u8]| scope.includes(key) && !excluded.iter().any(|prefix| key.starts_with(prefix));
        let mut state = StateBuilder::new();
        let mut collect = |pair: &KeyValue| match is_wanted(&pair.key) {
            true => state.push(pair),
            false => Ok(()),
        };
        // With a filter, the source reads whole directories, which may exceed a restricted range.
        let filter = (scope.range == super::registry(&scope.layout)).then_some(&is_wanted as _);
        source.state(point, &scope.range, filter, &mut collect).await?;
        let (mut state, mut inventory) = (state.finish()?, Self::new(scope)?);
        while let Some(pair) = state.read()? {
            inventory.record(&pair)?;
        }
        Ok(inventory)
    }

    /// Applies a change. Version 0 deletes the key.
    pub fn record(&mut self, pair: &KeyValue) -> Result<(), CommandError> {
        let object = self.scope.layout.parse(&pair.key);
        let Some(object) = object.filter(|_| pair.version > 0 && self.scope.includes(&pair.key)) else {
            self.entries.remove(&pair.key);
            return Ok(());
        };
        let mut metadata = Metadata::parse(&pair.value);
        let is_regenerated = metadata.as_mut().is_ok_and(|metadata| {
            let marks = [&mut metadata.labels, &mut metadata.annotations].map(std::mem::take);
            match object.resource {
                "pods" | "endpointslices" => metadata.is_controlled(),
                "services/endpoints" => marks
                    .iter()
                    .flatten()
                    .any(|(mark, _)| ENDPOINTS_MARKS.contains(&&**mark)),
                _ => false,
            }
        });
        let entry = Entry {
            // A slice would keep the value in memory.
            key: Bytes::copy_from_slice(&pair.key),
            resource: object.resource.to_owned(),
            namespace: object.namespace.map(str::to_owned),
            name: object.name.to_owned(),
            containers: containers(&self.scope.layout, object),
            create_revision: pair.create_revision,
            mod_revision: pair.mod_revision,
            metadata,
            is_regenerated,
            values: self.values.clone(),
            offset: self.values.borrow_mut().append(&pair.value)?,
        };
        self.entries.insert(entry.key.clone(), Rc::new(entry));
        Ok(())
    }

    /// The object at this key.
    pub fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.entries.get(key).map(Rc::as_ref)
    }

    /// All objects, in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values().map(Rc::as_ref)
    }

    /// Whether the object exists and is not being deleted.
    pub fn is_intact(&self, key: &[u8]) -> bool {
        self.get(key).is_some_and(|entry| !entry.is_terminating())
    }
}

/// Whether deleting an object of this resource deletes everything in it.
pub(super) fn is_container(resource: &str) -> bool {
    resource == NAMESPACES || resource == DEFINITIONS
}

/// The keys at which the object's namespace and CustomResourceDefinition would be.
pub(super) fn containers(layout: &Layout, object: ObjectKey<'_>) -> Vec<Bytes> {
    let key = |resource, name: &str| Bytes::from(layout.key(ObjectKey::new(resource, None, name)));
    let custom = object
        .resource
        .split_once('/')
        .filter(|(group, _)| group.contains('.'));
    let definition = custom.map(|(group, plural)| key(DEFINITIONS, &format!("{plural}.{group}")));
    let namespace = object.namespace.map(|name| key(NAMESPACES, name));
    namespace.into_iter().chain(definition).collect()
}
