//! Defines the flags that select changes in `kube changes`, `kube deleted` and `kube undo`.

use almadia_client::error::CommandError;

use almadia_kube::internal::{LabelSelector, ObjectSelector};

use super::object::find_resource;
use super::window::TimeArguments;
use crate::installation::{Installation, registry};
use crate::source::{HistoryQuery, HistorySource};
use crate::undo::revisions::{self, RevisionInterval};
use crate::undo::shell_word;

/// The selector on the command line, except for the namespace, which `kube undo` shares with a named object.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct SelectorArguments {
    #[command(flatten)]
    pub times: TimeArguments,
    /// Select the changes in these revisions, such as 12-15,17. Unlike times, revisions work with every source.
    #[arg(long, value_name = "REVISIONS", value_delimiter = ',', value_parser = revisions::parse_interval,
        conflicts_with_all = ["since", "until"])]
    pub written_in: Vec<RevisionInterval>,
    /// Select only objects of these kinds, such as deploy,secret.
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    kind: Vec<String>,
    /// Select only objects that have these labels before or after the change, such as app=web,tier!=db.
    #[arg(short = 'l', long, visible_alias = "labels", value_name = "LABELS")]
    selector: Option<String>,
    /// Select only the writes of these field managers, such as helm,kubectl. A deletion and the removal of a field
    /// record no manager, and count for all managers of the object.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    field_manager: Vec<String>,
    /// Also select the routine writes of controllers, such as those to the pods of a workload.
    #[arg(long)]
    controllers: bool,
}

/// Selects changes by their interval and their object.
#[derive(Clone)]
pub(crate) struct ChangeSelector {
    pub query: HistoryQuery,
    /// The selected revisions among those of the query; empty for all.
    pub revisions: Vec<RevisionInterval>,
    pub objects: ObjectSelector,
}

impl SelectorArguments {
    pub(crate) async fn resolve(
        &self,
        namespace: Option<&str>,
        source: &HistorySource<'_>,
        layout: &Installation,
    ) -> Result<ChangeSelector, CommandError> {
        let labels = self
            .selector
            .as_deref()
            .map(str::parse::<LabelSelector>)
            .transpose();
        let mut objects = ObjectSelector {
            namespace: namespace.map(str::to_owned),
            resources: Vec::new(),
            labels: labels
                .map_err(|why| CommandError::usage(format!("--selector: {why}")))?
                .unwrap_or_default(),
            managers: self.field_manager.clone(),
            includes_routine: self.controllers,
        };
        for kind in &self.kind {
            objects
                .resources
                .push(find_resource(kind, source, layout).await?.0);
        }
        let mut selector = ChangeSelector::new(self.times.query(source, registry(layout)).await?);
        selector.objects = objects;
        selector.set_revisions(self.written_in.clone());
        Ok(selector)
    }

    /// The flags that select objects, as opposed to the interval.
    pub(crate) fn object_flags(&self, namespace: Option<&str>) -> Vec<String> {
        let values = [
            ("--namespace", namespace.unwrap_or_default().to_owned()),
            ("--kind", self.kind.join(",")),
            ("--selector", self.selector.clone().unwrap_or_default()),
            ("--field-manager", self.field_manager.join(",")),
        ];
        let given = values.iter().filter(|(_, value)| !value.is_empty());
        let flags = given.map(|(flag, value)| format!("{flag} {}", shell_word(value.as_bytes())));
        flags
            .chain(self.controllers.then(|| "--controllers".to_owned()))
            .collect()
    }
}

impl ChangeSelector {
    /// Selects all changes of the query that are not routine.
    pub(crate) fn new(query: HistoryQuery) -> Self {
        Self {
            query,
            revisions: Vec::new(),
            objects: ObjectSelector::default(),
        }
    }

    /// Replaces the interval with these revisions, unless there are none.
    pub(crate) fn set_revisions(&mut self, revisions: Vec<RevisionInterval>) {
        if let Some(bounds) = revisions::hull(&revisions) {
            (self.query.first_revision, self.query.last_revision) = bounds.into_inner();
            (self.query.since_ms, self.query.until_ms, self.revisions) = (None, None, revisions);
        }
    }
}
