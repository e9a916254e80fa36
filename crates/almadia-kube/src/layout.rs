//! Converts between the names of objects and their keys.

use std::fmt;

use crate::openshift::{self, OPENSHIFT_PREFIXES};
use crate::{DEFINITIONS, Kind, NAMESPACES};

/// The key layout under an API server's `--etcd-prefix`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    prefix: String,
    /// The kinds under OpenShift's second prefix, if the layout includes it.
    aggregated: &'static [Kind],
}

/// The components of an object's key. Displays in kubectl's syntax, unescaped and without the namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct ObjectKey<'a> {
    /// The directory of the kind: `secrets`, `services/specs` or `example.com/widgets`.
    pub resource: &'a str,
    /// `None` for a cluster-scoped object.
    pub namespace: Option<&'a str>,
    /// The object's `metadata.name`.
    pub name: &'a str,
}

/// Returns the layout with both prefixes of OpenShift.
pub fn openshift_layout() -> Layout {
    Layout {
        aggregated: &openshift::KINDS,
        ..Layout::new(OPENSHIFT_PREFIXES[0])
    }
}

/// Returns all prefixes of a layout, in key order.
pub fn prefixes(layout: &Layout) -> impl Iterator<Item = &str> {
    [layout.prefix()]
        .into_iter()
        .chain(layout.aggregated.first().map(|_| OPENSHIFT_PREFIXES[1]))
}

/// Returns the kinds of a layout that are neither built in nor custom resources.
pub fn aggregated_kinds(layout: &Layout) -> &'static [Kind] {
    layout.aggregated
}

impl Layout {
    /// Creates a layout. Leading and trailing slashes in `prefix` are optional, as in the API server.
    pub fn new(prefix: &str) -> Self {
        let prefix = match prefix.trim().trim_matches('/') {
            "" => "/".to_owned(),
            prefix => format!("/{prefix}/"),
        };
        Self {
            prefix,
            aggregated: &[],
        }
    }

    /// Returns the prefix of all keys, with a slash at both ends.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the prefix of all objects of a kind.
    pub fn directory(&self, resource: &str) -> String {
        match self.aggregated.iter().any(|kind| kind.resource == resource) {
            true => format!("{}{resource}/", OPENSHIFT_PREFIXES[1]),
            false => format!("{}{resource}/", self.prefix),
        }
    }

    /// Returns the key of an object.
    pub fn key(&self, object: ObjectKey<'_>) -> String {
        let directory = self.directory(object.resource);
        match object.namespace {
            Some(namespace) => format!("{directory}{namespace}/{}", object.name),
            None => directory + object.name,
        }
    }

    /// Returns the keys of the object's namespace and CustomResourceDefinition, which need not exist. Deleting either
    /// deletes the object.
    pub fn containers(&self, object: ObjectKey<'_>) -> impl DoubleEndedIterator<Item = String> + use<> {
        let key = |resource, name: &str| self.key(ObjectKey::new(resource, None, name));
        let custom = object
            .resource
            .split_once('/')
            .filter(|(group, _)| group.contains('.'));
        let definition = custom.map(|(group, plural)| key(DEFINITIONS, &format!("{plural}.{group}")));
        object
            .namespace
            .map(|name| key(NAMESPACES, name))
            .into_iter()
            .chain(definition)
    }

    /// Returns the key of the object that owns this one by its name alone: the Service of an Endpoints object.
    pub fn owner_by_name(&self, object: ObjectKey<'_>) -> Option<String> {
        (object.resource == "services/endpoints")
            .then(|| self.key(ObjectKey::new("services/specs", object.namespace, object.name)))
    }

    /// Returns the keys of all objects whose deletion removes this one because of its key, the nearest first.
    pub fn parents(&self, object: ObjectKey<'_>) -> impl Iterator<Item = String> + use<> {
        self.owner_by_name(object)
            .into_iter()
            .chain(self.containers(object).rev())
    }

    /// Splits a key; `None` if it cannot be the key of an object.
    pub fn parse<'a>(&self, key: &'a [u8]) -> Option<ObjectKey<'a>> {
        let (resource, rest) = self.split_directory(str::from_utf8(key).ok()?)?;
        let (namespace, name) = rest
            .split_once('/')
            .map_or((None, rest), |(namespace, name)| (Some(namespace), name));
        (!name.is_empty() && !name.contains('/')).then_some(ObjectKey::new(resource, namespace, name))
    }

    fn split_directory<'a>(&self, key: &'a str) -> Option<(&'a str, &'a str)> {
        let Some(path) = key.strip_prefix(&self.prefix) else {
            let path = key.strip_prefix(OPENSHIFT_PREFIXES[1])?;
            return self.aggregated.iter().find_map(|kind| {
                Some((
                    &*kind.resource,
                    path.strip_prefix(&kind.resource)?.strip_prefix('/')?,
                ))
            });
        };
        let (first, mut rest) = path.split_once('/')?;
        // Only API groups contain a dot, so GROUP/PLURAL/NAME is a cluster-scoped object whatever PLURAL is.
        if first == "services" || first.contains('.') {
            rest = rest.split_once('/')?.1;
        }
        Some((&path[..path.len() - rest.len() - 1], rest))
    }
}

impl<'a> ObjectKey<'a> {
    /// Creates a key from its components without validating them.
    pub fn new(resource: &'a str, namespace: Option<&'a str>, name: &'a str) -> Self {
        Self {
            resource,
            namespace,
            name,
        }
    }

    /// Returns the kind as kubectl accepts it: `deployment` or `widgets.example.com`.
    pub fn kind_name(&self) -> String {
        if let Some(kind) = openshift::KINDS
            .iter()
            .find(|kind| kind.resource == self.resource)
        {
            return kind.full_name();
        }
        let built_in = Kind::built_in()
            .iter()
            .find(|kind| kind.resource == self.resource);
        match (built_in, self.resource.split_once('/')) {
            (Some(kind), _) => kind.kind.to_lowercase(),
            (None, Some((group, plural))) => format!("{plural}.{group}"),
            (None, None) => self.resource.to_owned(),
        }
    }
}

impl fmt::Display for ObjectKey<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.kind_name(), self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_keys_round_trip() {
        let layout = Layout::new(" registry/\n");
        for (path, namespace, shown) in [
            ("namespaces/shop", None, "namespace/shop"),
            ("minions/a.b", None, "node/a.b"),
            ("secrets/namespaces/a.b", Some("namespaces"), "secret/a.b"),
            ("services/specs/specs/web", Some("specs"), "service/web"),
            ("services/endpoints/shop/web", Some("shop"), "endpoints/web"),
            (
                "example.com/widgets/shop/w",
                Some("shop"),
                "widgets.example.com/w",
            ),
            ("example.com/widgets/shop", None, "widgets.example.com/shop"),
            (
                "apiregistration.k8s.io/apiservices/v1.apps",
                None,
                "apiservice/v1.apps",
            ),
            ("novelties/shop/n", Some("shop"), "novelties/n"),
        ] {
            let key = format!("/registry/{path}");
            let object = layout.parse(key.as_bytes()).unwrap();
            assert_eq!((object.namespace, &*object.to_string()), (namespace, shown));
            assert_eq!(layout.key(object), key);
        }
        for key in [
            "/registry/tenant/secrets/shop/a",
            "/registry/health",
            "/registry/pods/",
            "/registry2/pods/a/b",
        ] {
            assert_eq!(layout.parse(key.as_bytes()), None, "{key}");
        }
        assert_eq!(Layout::new("/").directory("pods"), "/pods/");
    }
}
