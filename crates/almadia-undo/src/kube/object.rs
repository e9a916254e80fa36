//! Resolves a kubectl-style object name to its storage key.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use almadia_client::error::CommandError;
use almadia_client::key_range::{KeyRange, prefix_range};
use almadia_kube::internal::aggregated_kinds;
use almadia_kube::{DEFINITIONS, Kind, KindError, ObjectKey};
use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;

use super::window::all_values;
use crate::installation::{Installation, InstallationArguments};
use crate::source::{HistoryItem, HistoryQuery, HistorySource};

/// An object on the command line.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ObjectArguments {
    /// The object, with its kind as kubectl accepts it: deploy/web, deployments.apps/web or widget/small.
    #[arg(value_name = "KIND/NAME", required = true, index = 1)]
    pub object: Option<String>,
    /// The name of the object, if the first argument is only its kind.
    #[arg(index = 2)]
    name: Option<String>,
    /// Namespace of the object; ignored for a cluster-scoped kind [default: default].
    #[arg(short, long, value_parser = namespace)]
    pub namespace: Option<String>,
    #[command(flatten)]
    pub installation: InstallationArguments,
}

impl ObjectArguments {
    /// The object's key. The object need not exist, and the definition of a custom kind may have been deleted.
    pub(crate) async fn key(
        &self,
        source: &HistorySource<'_>,
        layout: &Installation,
    ) -> Result<Bytes, CommandError> {
        let (kind, name) = self.kind_and_name()?;
        let (resource, is_namespaced) = find_resource(kind, source, layout).await?;
        let namespace = is_namespaced.map_or(self.namespace.as_deref(), |is_namespaced| {
            is_namespaced.then(|| self.namespace())
        });
        Ok(layout.key(ObjectKey::new(&resource, namespace, name)).into())
    }

    /// Returns a range that contains only the object's key.
    pub(super) async fn range(
        &self,
        source: &HistorySource<'_>,
        layout: &Installation,
    ) -> Result<KeyRange, CommandError> {
        Ok(KeyRange {
            key: self.key(source, layout).await?,
            end: Bytes::new(),
        })
    }

    /// The namespace of the object, if its kind is namespaced.
    pub(crate) fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or("default")
    }

    pub(crate) fn kind_and_name(&self) -> Result<(&str, &str), CommandError> {
        let words = self.object.iter().chain(&self.name);
        match Vec::from_iter(words.flat_map(|word| word.split('/')).map(str::trim))[..] {
            [kind, name] if !kind.is_empty() && !name.is_empty() => Ok((kind, name)),
            _ => Err(CommandError::usage(
                "specify one object as KIND/NAME and its namespace with -n, as in: deployment/web -n shop",
            )),
        }
    }
}

/// Returns the key directory of a kind, and whether its objects have a namespace, if that is known.
pub(super) async fn find_resource(
    kind: &str,
    source: &HistorySource<'_>,
    layout: &Installation,
) -> Result<(String, Option<bool>), CommandError> {
    let custom = custom_kinds(kind, source, layout).await?;
    match (Kind::find(kind, &custom), kind.trim().split_once('.')) {
        (Ok(kind), _) => Ok((kind.resource.clone(), Some(kind.is_namespaced))),
        // The full name of a custom kind needs no definition, which may be encrypted or excluded from an archive.
        (Err(KindError::Unknown(_)), Some((plural, group))) if group.contains('.') => {
            Ok((format!("{group}/{plural}").to_lowercase(), None))
        }
        (Err(error), _) => Err(CommandError::usage(error.to_string())),
    }
}

/// Parses the name of a namespace, which is always in lower case.
pub(super) fn namespace(text: &str) -> Result<String, &'static str> {
    let name = text.trim().to_ascii_lowercase();
    let is_valid = !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_valid
        .then_some(name)
        .ok_or("the name of a namespace consists of letters, digits and '-'")
}

/// Loads custom resource kinds as needed to resolve `wanted`, trying current definitions before deleted ones.
async fn custom_kinds(
    wanted: &str,
    source: &HistorySource<'_>,
    layout: &Installation,
) -> Result<Vec<Kind>, CommandError> {
    if Kind::find(wanted, &[]).is_ok_and(Kind::is_stable) {
        return Ok(Vec::new());
    }
    let range = prefix_range(layout.directory(DEFINITIONS).as_bytes());
    let define = |pair: &KeyValue| {
        (
            pair.key.to_vec(),
            Kind::from_definition(&layout.decrypt_pair(pair).value),
        )
    };
    // A stored definition replaces such a kind, as that of Routes does in MicroShift.
    let mut kinds = BTreeMap::from_iter(aggregated_kinds(layout).iter().map(|kind| {
        let name = format!("{}.{}", kind.plural, kind.group);
        ([&range.key, name.as_bytes()].concat(), Some(kind.clone()))
    }));
    let mut visit = |pair: &KeyValue| {
        kinds.extend([define(pair)]);
        Ok(())
    };
    source
        .state(source.latest().await?, &range, None, &mut visit)
        .await?;
    let current = Vec::from_iter(kinds.values().flatten().cloned());
    // A custom kind that was deleted has the same precedence over a built-in one as before.
    if Kind::find(wanted, &current) != Kind::find(wanted, &[]) {
        return Ok(current);
    }
    let mut visit = |item: HistoryItem<'_>| {
        if let HistoryItem::Revision(revision) = item {
            let pairs = revision
                .changes
                .iter()
                .flat_map(|change| change.previous.iter().chain(&change.kv));
            kinds.extend(pairs.map(define).filter(|(_, kind)| kind.is_some()));
        }
        Ok(ControlFlow::Continue(()))
    };
    source
        .changes(
            &HistoryQuery {
                previous: true,
                ..all_values(range)
            },
            &mut visit,
        )
        .await?;
    Ok(kinds.into_values().flatten().collect())
}
