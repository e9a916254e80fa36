//! Defines the flags of `almadia undo` and `almadia kube undo`.

use std::path::PathBuf;
use std::time::Duration;

use almadia_archive::point::{self, PointArguments};
use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_kube::{KindError, Layout, NAMESPACES, ObjectKey};
use bytes::Bytes;

use super::kubernetes::NamedObject;
use super::kubernetes::helm::RELEASES;
use super::request::{IntervalSelection, UndoRequest, UndoSelection};
use super::revisions::{self, RevisionInterval};
use super::step::{ExpiredLeasePolicy, LiveLeasePolicy};
use crate::installation::{Installation, InstallationArguments};
use crate::kube::object::ObjectArguments;
use crate::kube::selector::SelectorArguments;
use crate::source::selection::SelectionArguments;
use crate::source::{HistorySource, SourceArguments};

/// The flags of `kube undo` that only an interval has.
const INTERVAL_FLAGS: [&str; 8] = [
    "since",
    "written_in",
    "until",
    "kind",
    "selector",
    "field_manager",
    "controllers",
    "delete_created",
];

/// The arguments of `almadia undo`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Without --yes, the command only shows its plan. With --yes, it writes the earlier values as new revisions. A key that
changes after the plan was made is reported as a conflict and left alone, and the exit code is 1. To resume an
interrupted undo, run the same command again. Without a point, one key goes back to just before its last change.

Examples:
  almadia undo /app/config
  almadia undo --prefix /app/ --to-time 10m
  almadia undo --prefix /app/ --to-time 10m --from s3://backups/prod --yes
  almadia undo /app/config --to-revision 4711 --yes
  almadia undo --kubernetes-namespace shop --from s3://backups/prod --yes")]
pub struct UndoArguments {
    #[command(flatten)]
    keys: SelectionArguments,
    /// Restore the objects of this deleted Kubernetes namespace, by default as they were before its deletion began.
    #[arg(
        long,
        value_name = "NAME",
        conflicts_with_all = ["key", "prefix", "from_key", "delete_created", "expired_leases", "written_in"]
    )]
    kubernetes_namespace: Option<String>,
    #[command(flatten)]
    installation: InstallationArguments,
    #[command(flatten)]
    options: KeyOptions,
    #[command(flatten)]
    common: CommonArguments,
}

/// The arguments of `almadia kube undo`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
With --since or --written-in, the command restores what was deleted in the interval, with its dependents, and reverts
what was changed. An object that somebody changed again is a conflict. `kube changes` prints such commands.

With an object, it goes back to just before that object's deletion or last change, or to --to-time or --to-revision.
release/NAME is an uninstalled Helm release. Without --yes, the command only shows its plan.

Examples:
  almadia kube undo --since 2026-03-01T14:05:00Z --until 2026-03-01T14:06:00Z
  almadia kube undo --since 10m --kind node --field-manager kubectl --yes
  almadia kube undo deployment/web -n shop
  almadia kube undo namespace/shop --from s3://backups/prod --yes
  almadia kube undo release/web -n shop --yes
  almadia kube undo crd/widgets.example.com --yes
  almadia kube undo configmap/settings -n shop --to-time 2h --yes")]
#[command(
    mut_arg("object", |object| object.required(false)),
    mut_arg("namespace", |flag| flag.help("The namespace [default: default for an object, and all for an interval]")),
    group = clap::ArgGroup::new("interval").multiple(true).args(INTERVAL_FLAGS)
        .conflicts_with_all(["object", "no_dependents", "to_time", "to_revision"])
)]
pub(crate) struct KubeUndoArguments {
    #[command(flatten)]
    object: ObjectArguments,
    /// Do not restore the object's dependents, or the objects of a namespace or of a CustomResourceDefinition.
    #[arg(long)]
    no_dependents: bool,
    #[command(flatten)]
    selector: SelectorArguments,
    /// Also delete the objects that were created in the interval.
    #[arg(long)]
    delete_created: bool,
    #[command(flatten)]
    pub(super) common: CommonArguments,
}

/// The flags for a range of keys.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct KeyOptions {
    /// Also delete the keys that were created after the point.
    #[arg(long)]
    pub delete_created: bool,
    /// What to do with a key whose lease has expired or was revoked.
    #[arg(long, value_name = "POLICY", value_enum, default_value = "skip")]
    pub expired_leases: ExpiredLeasePolicy,
    /// Undo only the keys that these revisions wrote, such as 12-15,17. A key that changed again is a conflict.
    #[arg(long, value_name = "REVISIONS", value_delimiter = ',', value_parser = revisions::parse_interval)]
    pub written_in: Vec<RevisionInterval>,
}

/// The flags of both commands.
#[derive(Debug, clap::Args)]
pub(super) struct CommonArguments {
    #[command(flatten)]
    pub point: PointArguments,
    #[command(flatten)]
    pub source: SourceArguments,
    /// What to do with a key that a live lease holds or has held, such as a lock or a leader key.
    #[arg(long, value_name = "POLICY", value_enum, default_value = "skip")]
    pub live_leases: LiveLeasePolicy,
    /// Also write the Kubernetes objects that would be kept although they differ, such as a Secret that was created again.
    #[arg(long)]
    pub overwrite: bool,
    /// Write Kubernetes objects with this encryption key or API version, such as aescbc:v1:key1, although no stored
    /// object uses it. If the API server cannot read them, it fails to list their resource. Can be repeated.
    #[arg(long, value_name = "FORMAT")]
    pub assume_readable: Vec<String>,
    /// Undo although the API server appears to keep related objects in another store (--etcd-servers-overrides). Those
    /// objects do not come back, and references to owners among them are dropped.
    #[arg(long)]
    pub allow_partial: bool,
    /// Use an archive, a snapshot or a saved plan although its content shows another cluster or another history.
    #[arg(long)]
    pub allow_other_cluster: bool,
    /// Write although the plan may exhaust a member's storage quota. etcd then rejects the puts of all clients.
    #[arg(long)]
    pub ignore_quota: bool,
    /// Let this API server check Kubernetes objects: dry-run each revert, read each write back, and roll back what it
    /// cannot read. Needs kubectl in PATH.
    #[arg(long, value_name = "FILE", value_parser = almadia_client::internal::named_path())]
    pub kubeconfig: Option<PathBuf>,
    /// List every Kubernetes object and whole diffs, instead of ten objects with the same action and reason. JSON output
    /// always lists every object.
    #[arg(long)]
    pub full: bool,
    /// How long written Kubernetes objects must stay before the command ends [default: 5s, or 20s if a controller may
    /// still be deleting].
    #[arg(long, value_name = "TIME", value_parser = almadia_client::parse::duration)]
    pub settle: Option<Duration>,
    /// Treat every change after this revision as a conflict [default: the revision when the plan was made].
    #[arg(long, value_name = "REVISION", value_parser = point::revision)]
    pub plan_revision: Option<i64>,
    /// Refuse a snapshot in --from other than the one with this fingerprint, which the plan's command includes.
    #[arg(long, value_name = "HEX", requires = "from", value_parser = |text: &str| u64::from_str_radix(text.trim(), 16))]
    pub plan_snapshot: Option<u64>,
    /// Make a new plan, instead of continuing one that was shown or interrupted.
    #[arg(long)]
    pub replan: bool,
    /// Apply the plan.
    #[arg(short, long)]
    pub yes: bool,
}

impl CommonArguments {
    /// Whether `--to-time` or `--to-revision` is given.
    pub fn has_point(&self) -> bool {
        self.point.to_time.is_some() || self.point.to_revision.is_some()
    }
}

impl UndoArguments {
    /// Checks the selection, and finds the Kubernetes cluster that it belongs to, if any.
    pub(super) async fn installation(&self, cluster: &Cluster) -> Result<Installation, CommandError> {
        match self.subject(&Layout::new("/"))? {
            UndoSelection::Keys(range) => self.installation.open_at(cluster, &range.key).await,
            _ => self.installation.open(&[&HistorySource::Live(cluster)]).await,
        }
    }

    pub(super) fn request(&self, layout: Installation) -> Result<UndoRequest<'_>, CommandError> {
        Ok(UndoRequest {
            subject: self.subject(&layout)?,
            layout,
            keys: self.options.clone(),
            connection: Vec::new(),
            allows_other_cluster: self.common.allow_other_cluster,
            common: &self.common,
        })
    }

    fn subject(&self, layout: &Layout) -> Result<UndoSelection, CommandError> {
        if let Some(given) = &self.kubernetes_namespace {
            return Ok(UndoSelection::Object(NamedObject {
                key: layout
                    .key(ObjectKey::new(NAMESPACES, None, namespace_name(given)?))
                    .into(),
                has_dependents: true,
                is_deletion_only: true,
            }));
        }
        let range = self.keys.range()?.ok_or_else(|| {
            CommandError::usage("specify what to undo: a key, --prefix PREFIX or --kubernetes-namespace NAME")
        })?;
        if !range.end.is_empty() && !self.common.has_point() && self.common.source.from.is_none() {
            return Err(no_point());
        }
        Ok(UndoSelection::Keys(range))
    }
}

impl KubeUndoArguments {
    /// The key of the object or Helm release. A custom kind that is called `release` has precedence over Helm.
    async fn key(&self, source: &HistorySource<'_>, layout: &Installation) -> Result<Bytes, CommandError> {
        let (kind, name) = self.object.kind_and_name()?;
        let kind = kind.to_lowercase();
        let release = layout.key(ObjectKey::new(RELEASES, Some(self.object.namespace()), name));
        let is_unknown = |error: &CommandError| {
            error
                .to_string()
                .contains(&KindError::Unknown(kind.clone()).to_string())
        };
        match (&*kind, self.object.key(source, layout).await) {
            ("release.helm.sh" | "releases.helm.sh", _) => Ok(release.into()),
            ("release" | "releases", Err(error)) if is_unknown(&error) => Ok(release.into()),
            (_, key) => key,
        }
    }

    async fn subject(
        &self,
        source: &HistorySource<'_>,
        layout: &Installation,
    ) -> Result<UndoSelection, CommandError> {
        if self.object.object.is_some() {
            return Ok(UndoSelection::Object(NamedObject {
                key: self.key(source, layout).await?,
                has_dependents: !self.no_dependents,
                is_deletion_only: false,
            }));
        }
        let (arguments, namespace) = (self.selector.clone(), self.object.namespace.as_deref());
        if arguments.times.since.is_none() && arguments.written_in.is_empty() {
            return Err(CommandError::usage(
                "specify an object, or an interval with --since or --written-in; 'almadia kube changes' prints such commands",
            ));
        }
        let selector = arguments.resolve(namespace, source, layout).await?;
        Ok(UndoSelection::Interval(Box::new(IntervalSelection {
            arguments,
            selector,
        })))
    }

    pub(super) async fn request(
        &self,
        source: &HistorySource<'_>,
        cluster: &Cluster,
        connection: &[String],
    ) -> Result<UndoRequest<'_>, CommandError> {
        let layout = self
            .object
            .installation
            .open(&[&HistorySource::Live(cluster), source])
            .await?;
        Ok(UndoRequest {
            subject: self.subject(source, &layout).await?,
            layout,
            keys: KeyOptions {
                delete_created: self.delete_created,
                ..KeyOptions::default()
            },
            connection: connection.to_vec(),
            allows_other_cluster: self.common.allow_other_cluster,
            common: &self.common,
        })
    }
}

pub(super) fn no_point() -> CommandError {
    CommandError::usage(
        "specify the point to go back to with --to-time or --to-revision; only one key needs none",
    )
}

/// Parses a namespace name, including the `namespace/NAME` form that kubectl prints.
fn namespace_name(given: &str) -> Result<&str, CommandError> {
    let name = match given.trim().split_once('/') {
        Some(("namespace" | "namespaces" | "ns", name)) => name,
        _ => given.trim(),
    };
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if name.is_empty() || !name.bytes().all(is_allowed) {
        return Err(CommandError::usage(format!(
            "'{given}' is not the name of a namespace, which consists of lower-case letters, digits and '-'"
        )));
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::undo::saved::SavedPlan;
    use clap::Parser;

    #[derive(Parser)]
    struct UndoTestCli {
        #[command(flatten)]
        undo: UndoArguments,
    }

    fn parse(line: &str) -> UndoArguments {
        UndoTestCli::try_parse_from(line.split(' ')).unwrap().undo
    }

    fn request(arguments: &UndoArguments) -> Result<UndoRequest<'_>, CommandError> {
        arguments.request(arguments.installation.with_layout(Layout::new("/k"))?)
    }

    #[test]
    fn reverse_command_is_checked_by_the_same_api_server() {
        let mut reporter = crate::undo::Reporter::new(almadia_client::global::Output::Text, true, false);
        reporter.revisions.insert(7);
        let command = request(&parse("undo a --kubeconfig admin.conf"))
            .unwrap()
            .reverse_command(&reporter);
        assert!(command.unwrap().contains(" --kubeconfig admin.conf"));
    }

    #[test]
    fn namespace_names_are_checked() {
        assert_eq!(namespace_name("namespace/shop\n").unwrap(), "shop");
        assert!(
            ["", "Shop", "a/b", "a.b"]
                .iter()
                .all(|name| namespace_name(name).is_err())
        );
    }

    #[test]
    fn suggested_commands_select_the_same_keys() {
        let plan = SavedPlan {
            to_revision: 5,
            to_time_ms: 0,
            timeline: None,
            plan_revision: 9,
            snapshot: None,
            is_object_only: false,
            is_started: false,
            last_revision: None,
            saved_at_ms: 0,
        };
        for keys in [
            "a",
            "a c",
            "--prefix a/",
            "a --from-key",
            "-- -a",
            "--prefix=-a",
            "--kubernetes-namespace a --kubernetes-prefix /k",
        ] {
            let first = parse(&format!("undo --to-time 10m --from archive {keys}"));
            let command = request(&first).unwrap().apply_command(&plan);
            assert!(command.contains(" --kubernetes-prefix /k "));
            let second = parse(command.strip_prefix("almadia ").unwrap());
            assert_eq!(
                request(&second).unwrap().range(),
                request(&first).unwrap().range(),
                "{command}"
            );
            assert_eq!(
                (
                    second.common.point.to_revision,
                    second.common.plan_revision,
                    second.common.yes
                ),
                (Some(5), Some(9), true)
            );
            assert_eq!(second.common.source.from, first.common.source.from);
        }
        assert!(request(&parse("undo a b")).is_err() && request(&parse("undo --to-time 10m")).is_err());
    }
}
