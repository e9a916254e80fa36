//! Finds a kind by any of the names that kubectl accepts.

use std::sync::LazyLock;

use crate::encoding::{decode, items, text};

/// The key directory of CustomResourceDefinitions.
pub const DEFINITIONS: &str = "apiextensions.k8s.io/customresourcedefinitions";
/// The key directory of Namespaces.
pub const NAMESPACES: &str = "namespaces";

/// The built-in kinds whose key directory differs from their plural name.
const DIRECTORIES: [(&str, &str); 7] = [
    ("apiservices", "apiregistration.k8s.io/apiservices"),
    ("customresourcedefinitions", DEFINITIONS),
    ("endpoints", "services/endpoints"),
    ("ingresses", "ingress"),
    ("nodes", "minions"),
    ("replicationcontrollers", "controllers"),
    ("services", "services/specs"),
];

/// kubectl's short names, which the schema lacks. `scripts/kubernetes/read.py` checks them against an API server.
const SHORT_NAMES: [(&str, &str); 29] = [
    ("certificatesigningrequests", "csr"),
    ("configmaps", "cm"),
    ("cronjobs", "cj"),
    ("customresourcedefinitions", "crd"),
    ("customresourcedefinitions", "crds"),
    ("daemonsets", "ds"),
    ("deployments", "deploy"),
    ("endpoints", "ep"),
    ("events", "ev"),
    ("horizontalpodautoscalers", "hpa"),
    ("ingresses", "ing"),
    ("ipaddresses", "ip"),
    ("limitranges", "limits"),
    ("namespaces", "ns"),
    ("networkpolicies", "netpol"),
    ("nodes", "no"),
    ("persistentvolumeclaims", "pvc"),
    ("persistentvolumes", "pv"),
    ("poddisruptionbudgets", "pdb"),
    ("pods", "po"),
    ("priorityclasses", "pc"),
    ("replicasets", "rs"),
    ("replicationcontrollers", "rc"),
    ("resourcequotas", "quota"),
    ("serviceaccounts", "sa"),
    ("services", "svc"),
    ("statefulsets", "sts"),
    ("storageclasses", "sc"),
    ("volumeattributesclasses", "vac"),
];

static BUILT_IN: LazyLock<Vec<Kind>> = LazyLock::new(|| {
    let mut kinds = Vec::<Kind>::new();
    for line in crate::schema::rows(include_str!("../schema/kinds.txt")) {
        let kind = Kind::parse(line).expect("the generator writes valid lines");
        match kinds
            .iter_mut()
            .find(|known| known.full_name() == kind.full_name())
        {
            Some(known) => known.versions.extend(kind.versions),
            None => kinds.push(kind),
        }
    }
    kinds
});

/// A built-in or custom kind.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Kind {
    /// The API group, which is empty for the core group.
    pub group: String,
    /// The kind name, such as `NetworkPolicy`.
    pub kind: String,
    /// The plural name used in URLs, such as `networkpolicies`.
    pub plural: String,
    /// The key directory under which objects of this kind are stored.
    pub resource: String,
    /// Whether its objects belong to a namespace.
    pub is_namespaced: bool,
    /// The defined versions, served or not.
    pub versions: Vec<String>,
    /// The singular and the short names.
    pub(crate) aliases: Vec<String>,
}

/// An unknown or ambiguous kind name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KindError {
    /// No kind has this name.
    #[error("'{0}' is neither a built-in kind nor the kind of a stored CustomResourceDefinition")]
    Unknown(String),
    /// The name matches several kinds. Contains the name and the full names of the matches.
    #[error("the kind '{}' is ambiguous: specify {}", .0, .1.join(" or "))]
    Ambiguous(String, Vec<String>),
}

impl Kind {
    /// Returns the built-in kinds from the schema.
    pub fn built_in() -> &'static [Self] {
        &BUILT_IN
    }

    /// Returns the kind that a stored CustomResourceDefinition defines.
    pub fn from_definition(value: &[u8]) -> Option<Self> {
        let definition = decode(value).ok()?;
        let (spec, names) = (&definition["spec"], &definition["spec"]["names"]);
        let (group, plural) = (spec["group"].as_str()?, names["plural"].as_str()?);
        Some(Self {
            group: group.to_owned(),
            kind: text(&names["kind"]),
            plural: plural.to_owned(),
            resource: format!("{group}/{plural}"),
            is_namespaced: spec["scope"] != "Cluster",
            versions: items(&spec["versions"])
                .iter()
                .map(|version| text(&version["name"]))
                .collect(),
            aliases: items(&names["shortNames"])
                .iter()
                .chain(names.get("singular"))
                .map(text)
                .collect(),
        })
    }

    /// Finds `NAME`, `NAME.GROUP` or `NAME.VERSION.GROUP` case-insensitively, where the group may be abbreviated. A
    /// built-in kind has precedence, as in kubectl, unless it is not yet stable and thus disabled by default.
    pub fn find<'a>(text: &str, custom: &'a [Self]) -> Result<&'a Self, KindError> {
        let text = text.trim().to_lowercase();
        let (name, suffix) = text.split_once('.').unwrap_or((&text, ""));
        let built_in = Self::built_in()
            .iter()
            .map(|kind| (if kind.is_stable() { 0 } else { 2 }, kind));
        let all = built_in.chain(custom.iter().map(|kind| (1, kind)));
        let named = all.filter(|(_, kind)| kind.has_name(name));
        let ranked = named.filter_map(|(rank, kind)| Some(((kind.abbreviates_group(suffix)?, rank), kind)));
        let mut found = Vec::from_iter(ranked);
        found.sort_by_key(|(rank, kind)| (*rank, &kind.resource));
        found.dedup_by_key(|(_, kind)| &kind.resource);
        match found.chunk_by(|one, next| one.0 == next.0).next() {
            None => Err(KindError::Unknown(text)),
            Some([(_, kind)]) => Ok(kind),
            Some(best) => Err(KindError::Ambiguous(
                text,
                best.iter().map(|(_, kind)| kind.full_name()).collect(),
            )),
        }
    }

    /// Returns whether the kind has a version that is neither alpha nor beta.
    pub fn is_stable(&self) -> bool {
        self.versions
            .iter()
            .any(|version| !version.contains("alpha") && !version.contains("beta"))
    }

    fn has_name(&self, name: &str) -> bool {
        let mut names = [&self.kind, &self.plural].into_iter().chain(&self.aliases);
        names.any(|own| own.eq_ignore_ascii_case(name))
    }

    /// Returns whether `[VERSION.]GROUP` abbreviates this kind's group, or `None` if it does not match at all.
    fn abbreviates_group(&self, suffix: &str) -> Option<bool> {
        let (first, rest) = suffix.split_once('.').unwrap_or((suffix, ""));
        let group = if self.versions.iter().any(|version| version == first) {
            rest
        } else {
            suffix
        };
        self.group
            .starts_with(group)
            .then_some(!group.is_empty() && group != self.group)
    }

    pub(crate) fn full_name(&self) -> String {
        format!("{}.{}", self.plural, self.group)
    }

    pub(crate) fn parse(line: &str) -> Option<Self> {
        let [group, version, kind, plural, scope] = Vec::from_iter(line.split(' ')).try_into().ok()?;
        let own = |(name, value): &(&str, &str)| (*name == plural).then(|| (*value).to_owned());
        Some(Self {
            group: group.to_owned(),
            kind: kind.to_owned(),
            plural: plural.to_owned(),
            resource: DIRECTORIES
                .iter()
                .find_map(own)
                .unwrap_or_else(|| plural.to_owned()),
            is_namespaced: scope == "Namespace",
            versions: vec![version.to_owned()],
            aliases: SHORT_NAMES.iter().filter_map(own).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_lookup_matches_kubectl() {
        let custom = [
            ("Widget", "a.io"),
            ("Widget", "a.io.example"),
            ("Service", "a.io"),
            ("Workload", "a.io"),
        ];
        let custom = custom.map(|(kind, group)| {
            let names = serde_json::json!({"kind": kind, "plural": kind.to_lowercase() + "s", "shortNames": [&kind[..2]]});
            let spec = serde_json::json!({"group": group, "names": names, "versions": [{"name": "v2"}]});
            Kind::from_definition(format!(r#"{{"metadata": {{}}, "spec": {spec}}}"#).as_bytes()).unwrap()
        });
        for (names, resource) in [
            (
                "deploy,Deployment, DEPLOYMENTS.apps\r\n,deployment.v1.apps,deploy.apps",
                "deployments",
            ),
            ("svc,service,services.v1.", "services/specs"),
            ("ev,events.events.k8s.io", "events"),
            ("ing,ingress.networking", "ingress"),
            ("crd", DEFINITIONS),
            ("service.a.io,se", "a.io/services"),
            ("widget.a.io,wi.v2.a.io", "a.io/widgets"),
            ("workload", "a.io/workloads"),
        ] {
            for name in names.split(',') {
                assert_eq!(Kind::find(name, &custom).unwrap().resource, resource, "{name}");
            }
        }
        let error = |name| Kind::find(name, &custom).unwrap_err().to_string();
        assert!(error("widget").ends_with("specify widgets.a.io.example or widgets.a.io"));
        assert!(
            ["", "deploy.batch", "deplo"]
                .iter()
                .all(|name| error(name).contains("neither"))
        );
    }
}
