//! Reads the changes that `kube changes` and `kube deleted` list.

use almadia_client::cluster::Cluster;
use almadia_client::error::{CommandError, EXIT_OK};
use almadia_client::output::tell_line;

use super::object::namespace;
use super::scan::{ChangeLog, ChangeScan};
use super::selector::{ChangeSelector, SelectorArguments};
use super::window::TimelineArguments;
use crate::installation::{Installation, InstallationArguments, registry};
use crate::source::HistorySource;

/// The flags of both commands.
#[derive(Debug, clap::Args)]
pub(super) struct ListingArguments {
    /// Select only this namespace and its objects [default: all namespaces].
    #[arg(short, long, value_parser = namespace)]
    namespace: Option<String>,
    #[command(flatten)]
    selector: SelectorArguments,
    #[command(flatten)]
    pub origin: TimelineArguments,
    #[command(flatten)]
    installation: InstallationArguments,
}

pub(super) struct ChangeListing<'a> {
    pub layout: Installation,
    pub selector: ChangeSelector,
    pub logs: Vec<ChangeLog>,
    source: HistorySource<'a>,
    failure: Option<CommandError>,
}

impl<'a> ChangeListing<'a> {
    /// Scans the history, and says what it lacks.
    pub(super) async fn read(
        arguments: &ListingArguments,
        cluster: &'a Cluster,
        is_deletions_only: bool,
    ) -> Result<Self, CommandError> {
        let source = arguments.origin.open(cluster).await?;
        let layout = arguments.installation.open(&[&source]).await?;
        let namespace = arguments.namespace.as_deref();
        let selector = arguments.selector.resolve(namespace, &source, &layout).await?;
        let scan = ChangeScan {
            layout: &layout,
            selector: &selector,
            is_deletions_only,
        };
        let found = scan.run(&source).await?;
        let unread = found
            .unread
            .map(|error| format!("the owners of some objects are unknown: {error}"));
        for notice in found.notices.iter().chain(&unread) {
            tell_line(&format!("almadia: {notice}"));
        }
        Ok(Self {
            layout,
            selector,
            logs: found.logs,
            source,
            failure: found.failure,
        })
    }

    /// Ends the command after its output.
    pub(super) async fn finish(self, noun: &str) -> Result<u8, CommandError> {
        self.failure.map_or(Ok(()), Err)?;
        if !self
            .logs
            .iter()
            .flat_map(|log| &log.changes)
            .any(|change| change.is_selected)
        {
            let query = &self.selector.query;
            self.source
                .require_complete(query.first_revision, query.since_ms)
                .await?;
            let reach = self.source.reach(&registry(&self.layout)).await;
            tell_line(&format!(
                "almadia: no matching {noun} under {}; the {reach}",
                self.layout.prefix()
            ));
            if !self.selector.objects.includes_routine && !self.logs.is_empty() {
                tell_line("almadia: --controllers adds the routine writes of controllers");
            }
        }
        Ok(EXIT_OK)
    }
}
