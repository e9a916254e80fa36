//! Defines the flags of `almadia undo`, and writes the commands that it suggests.

use std::os::unix::ffi::OsStrExt;

use almadia_client::error::CommandError;
use almadia_client::key_range::{KeyRange, prefix_end};

use super::kubernetes::layout::Namespace;
use super::report::{Reporter, shell_word};
use super::revisions::{self, Interval};
use super::saved::SavedPlan;
use super::step::{ExpiredLeases, LiveLeases};
use crate::point::{self, PointArguments};
use crate::source::SourceArguments;
use crate::source::selection::SelectionArguments;

const KUBERNETES_PREFIX: &str = "/registry";
const OVERWRITE_LEASES: &str = "--live-leases overwrite";

/// The arguments of `almadia undo`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Without --yes, the command only shows its plan. With --yes, it writes the earlier values as new revisions. A key that
changes after the plan was made is reported as a conflict and left alone, and the exit code is 1. To resume an
interrupted undo, run the same command again.

Examples:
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
    /// The --etcd-prefix of the Kubernetes API server.
    #[arg(long, value_name = "PREFIX", default_value = KUBERNETES_PREFIX)]
    pub(super) kubernetes_prefix: String,
    #[command(flatten)]
    pub(super) point: PointArguments,
    #[command(flatten)]
    pub(super) source: SourceArguments,
    /// Also delete the keys that were created after the point.
    #[arg(long)]
    pub(super) delete_created: bool,
    /// What to do with a key whose lease has expired or was revoked.
    #[arg(long, value_name = "POLICY", value_enum, default_value = "skip")]
    pub(super) expired_leases: ExpiredLeases,
    /// What to do with a key that a live lease holds or has held, such as a lock or a leader key.
    #[arg(long, value_name = "POLICY", value_enum, default_value = "skip")]
    pub(super) live_leases: LiveLeases,
    /// Undo only the keys that these revisions wrote, such as 12-15,17. A key that changed again is a conflict.
    #[arg(long, value_name = "REVISIONS", value_delimiter = ',', value_parser = revisions::parse_interval)]
    pub(super) written_in: Vec<Interval>,
    /// Treat every change after this revision as a conflict [default: the revision when the plan was made].
    #[arg(long, value_name = "REVISION", value_parser = point::revision)]
    pub(super) plan_revision: Option<i64>,
    /// Make a new plan, instead of continuing one that was shown or interrupted.
    #[arg(long)]
    pub(super) replan: bool,
    /// Apply the plan.
    #[arg(short, long)]
    pub(super) yes: bool,
}

/// The keys that an undo is about.
pub(super) enum Subject {
    Keys(KeyRange),
    Namespace(Namespace),
}

impl Subject {
    /// A range that includes all its keys.
    pub fn range(&self) -> KeyRange {
        match self {
            Self::Keys(range) => range.clone(),
            Self::Namespace(namespace) => namespace.registry(),
        }
    }
}

impl UndoArguments {
    pub(super) fn subject(&self) -> Result<Subject, CommandError> {
        if let Some(name) = &self.kubernetes_namespace {
            return Namespace::new(&self.kubernetes_prefix, name).map(Subject::Namespace);
        }
        let range = self.keys.range()?.ok_or_else(|| {
            CommandError::usage("specify what to undo: a key, --prefix PREFIX or --kubernetes-namespace NAME")
        })?;
        if self.point.to_time.is_none() && self.point.to_revision.is_none() {
            return Err(CommandError::usage(
                "specify the point to go back to with --to-time or --to-revision",
            ));
        }
        Ok(Subject::Keys(range))
    }

    /// Identifies the runs that share a plan: those with the same cluster, keys, source and point.
    pub(super) fn identity(&self, subject: &Subject, cluster_id: u64) -> String {
        let mut flags = self.source_flags(self.point.timeline);
        flags.extend(
            self.point
                .to_time
                .iter()
                .map(|time| format!("--to-time {}", shell_word(time.as_bytes()))),
        );
        flags.extend(
            self.point
                .to_revision
                .map(|revision| format!("--to-revision {revision}")),
        );
        flags.extend(revisions::flags(&self.written_in));
        format!("{cluster_id:x}: {}", self.command(subject, &flags))
    }

    /// The command that applies exactly this plan, on any machine and at any time.
    pub(super) fn apply_command(&self, subject: &Subject, plan: &SavedPlan) -> String {
        let mut flags = self.plan_flags(plan);
        flags.insert(1, format!("--plan-revision {}", plan.plan_revision));
        flags.extend(revisions::flags(&self.written_in));
        flags.push("--yes".to_owned());
        self.command(subject, &flags)
    }

    /// The command that shows a new plan for the same point.
    pub(super) fn replan_command(&self, subject: &Subject, plan: &SavedPlan) -> String {
        self.command(subject, &self.plan_flags(plan))
    }

    fn plan_flags(&self, plan: &SavedPlan) -> Vec<String> {
        let mut flags = vec![format!("--to-revision {}", plan.to_revision)];
        flags.extend(self.source_flags(plan.timeline));
        flags.extend(
            self.source
                .identity
                .files()
                .iter()
                .map(|path| format!("--identity {}", shell_word(path.as_os_str().as_bytes()))),
        );
        flags.extend(self.delete_created.then(|| "--delete-created".to_owned()));
        flags.extend(
            (self.expired_leases == ExpiredLeases::Detach).then(|| "--expired-leases detach".to_owned()),
        );
        flags.extend((self.live_leases == LiveLeases::Overwrite).then(|| OVERWRITE_LEASES.to_owned()));
        flags
    }

    /// The command that takes back the reported writes, if there are any.
    pub(super) fn reverse_command(&self, subject: &Subject, reporter: &Reporter) -> Option<String> {
        let mut flags = vec![format!("--to-revision {}", reporter.revisions.first()? - 1)];
        flags.extend(revisions::flags(&revisions::intervals(&reporter.revisions)));
        flags.push("--delete-created".to_owned());
        let has_leases = reporter.has_leases || self.live_leases == LiveLeases::Overwrite;
        flags.extend(has_leases.then(|| OVERWRITE_LEASES.to_owned()));
        Some(self.command(subject, &flags))
    }

    fn source_flags(&self, timeline: Option<u32>) -> Vec<String> {
        let from = self
            .source
            .from
            .iter()
            .map(|from| format!("--from {}", shell_word(from.as_os_str().as_bytes())));
        from.chain(timeline.map(|number| format!("--timeline {number}")))
            .collect()
    }

    fn command(&self, subject: &Subject, flags: &[String]) -> String {
        let mut flags = flags.join(" ");
        if self.kubernetes_prefix != KUBERNETES_PREFIX {
            flags = format!(
                "--kubernetes-prefix {} {flags}",
                shell_word(self.kubernetes_prefix.as_bytes())
            );
        }
        let range = match subject {
            Subject::Namespace(namespace) => {
                return format!("almadia undo --kubernetes-namespace {} {flags}", namespace.name);
            }
            Subject::Keys(range) => range,
        };
        let key = shell_word(&range.key);
        let (flag, operands) = match &range.end[..] {
            _ if range.is_everything() => ("--prefix ", "''".to_owned()),
            [] => ("", key),
            [0] => ("--from-key ", key),
            end if end == prefix_end(&range.key) => ("--prefix ", key),
            end => ("", format!("{key} {}", shell_word(end))),
        };
        match range.key.starts_with(b"-") || flag.is_empty() && range.end.starts_with(b"-") {
            true => format!("almadia undo {flags} {flag}-- {operands}"),
            false => format!("almadia undo {flag}{operands} {flags}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        undo: UndoArguments,
    }

    fn parse(line: &str) -> UndoArguments {
        Line::try_parse_from(line.split(' ')).unwrap().undo
    }

    /// Promise: a suggested command selects the same keys as the command that suggests it.
    #[test]
    fn suggested_commands_select_the_same_keys() {
        let plan = SavedPlan {
            to_revision: 5,
            to_time_ms: 0,
            timeline: None,
            plan_revision: 9,
            is_started: false,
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
            let command = first.apply_command(&first.subject().unwrap(), &plan);
            let second = parse(command.strip_prefix("almadia ").unwrap());
            assert_eq!(
                second.subject().unwrap().range(),
                first.subject().unwrap().range(),
                "{command}"
            );
            assert_eq!(
                (second.point.to_revision, second.plan_revision, second.yes),
                (Some(5), Some(9), true)
            );
            assert_eq!(second.source.from, first.source.from);
        }
        assert!(parse("undo a").subject().is_err() && parse("undo --to-time 10m").subject().is_err());
    }
}
