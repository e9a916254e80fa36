//! Describes an undo request, and builds the follow-up commands that it suggests.

use almadia_client::key_range::{KeyRange, prefix_end};
use almadia_kube::{Layout, NAMESPACES, ObjectKey};

use super::arguments::{CommonArguments, KeyOptions};
use super::flags::{self, with_value};
use super::kubernetes::helm::RELEASES;
use super::kubernetes::{NamedObject, registry};
use super::report::{Reporter, shell_word};
use super::revisions::{self, RevisionInterval};
use super::saved::SavedPlan;
use super::step::{ExpiredLeasePolicy, LiveLeasePolicy};
use crate::history::diff::printable;
use crate::installation::Installation;
use crate::kube::selector::{ChangeSelector, SelectorArguments};

const OVERWRITE_LEASES: &str = "--live-leases overwrite";

/// The checked arguments of `almadia undo` or `almadia kube undo`.
#[derive(Clone)]
pub(super) struct UndoRequest<'a> {
    pub subject: UndoSelection,
    pub layout: Installation,
    pub keys: KeyOptions,
    /// The flags with which printed commands reach the cluster.
    pub connection: Vec<String>,
    /// Whether the user has accepted a source with another history.
    pub allows_other_cluster: bool,
    pub common: &'a CommonArguments,
}

/// The keys that an undo targets.
#[derive(Clone)]
pub(super) enum UndoSelection {
    Keys(KeyRange),
    Object(NamedObject),
    Interval(Box<IntervalSelection>),
}

/// The changes that `kube undo` selects without an object.
#[derive(Clone)]
pub(super) struct IntervalSelection {
    pub arguments: SelectorArguments,
    pub selector: ChangeSelector,
}

impl IntervalSelection {
    /// The interval of a plan in revisions, which keep their meaning.
    pub fn revisions(&self, plan: &SavedPlan) -> Vec<RevisionInterval> {
        match plan.last_revision.filter(|_| self.selector.revisions.is_empty()) {
            Some(last) => vec![RevisionInterval::new(plan.to_revision + 1, last)],
            None => self.selector.revisions.clone(),
        }
    }
}

/// Describes the object at a key for display.
pub(crate) fn describe(layout: &Layout, key: &[u8]) -> String {
    let name = layout.parse(key).map(|object| match object.namespace {
        Some(namespace) => format!("{object} in namespace {namespace}"),
        None => object.to_string(),
    });
    printable(name.as_ref().map_or(key, String::as_bytes))
}

/// Describes the first of these keys, and counts the rest.
pub(crate) fn describe_some(layout: &Layout, keys: &[&[u8]]) -> String {
    let (shown, rest) = keys.split_at(keys.len().min(20));
    let mut names = Vec::from_iter(shown.iter().map(|key| describe(layout, key)));
    names.extend((!rest.is_empty()).then(|| format!("and {} more", rest.len())));
    names.join(", ")
}

impl UndoRequest<'_> {
    /// A range that includes all keys of the subject.
    pub fn range(&self) -> KeyRange {
        match &self.subject {
            UndoSelection::Keys(range) => range.clone(),
            UndoSelection::Object(_) | UndoSelection::Interval(_) => registry(&self.layout),
        }
    }

    /// Describes the subject for display.
    pub fn describe(&self) -> String {
        match &self.subject {
            UndoSelection::Keys(range) => printable(&range.key),
            UndoSelection::Object(named) => describe(&self.layout, &named.key),
            UndoSelection::Interval(_) => "the interval".to_owned(),
        }
    }

    /// Whether the subject is a namespace.
    pub fn is_namespace(&self) -> bool {
        self.object().is_some_and(|object| object.resource == NAMESPACES)
    }

    /// Whether the subject is a Helm release.
    pub fn is_release(&self) -> bool {
        self.object().is_some_and(|object| object.resource == RELEASES)
    }

    /// Identifies the runs that select the same keys on the same cluster.
    pub fn selection_identity(&self, cluster_id: u64) -> String {
        let has_dependents = matches!(&self.subject, UndoSelection::Object(named) if named.has_dependents);
        format!("{cluster_id:x} {has_dependents}: {}", self.command(&[]))
    }

    /// Identifies the runs that share a plan: those with the same cluster, keys, source and point.
    pub fn identity(&self, cluster_id: u64) -> String {
        let point = &self.common.point;
        let mut flags = flags::source(&self.common.source, point.timeline);
        if let UndoSelection::Interval(interval) = &self.subject {
            flags.push(format!("{:?}", interval.arguments));
        }
        flags.extend(
            point
                .to_time
                .iter()
                .map(|time| format!("--to-time {}", shell_word(time.as_bytes()))),
        );
        flags.extend(
            point
                .to_revision
                .map(|revision| format!("--to-revision {revision}")),
        );
        flags.extend(revisions::flags(&self.keys.written_in));
        format!("{cluster_id:x}: {}", self.command(&flags))
    }

    /// The command that applies exactly this plan, on any machine and at any time.
    pub fn apply_command(&self, plan: &SavedPlan) -> String {
        let mut flags = self.plan_flags(plan);
        flags.insert(1, format!("--plan-revision {}", plan.plan_revision));
        flags.extend(
            plan.snapshot
                .map(|snapshot| format!("--plan-snapshot {snapshot:016x}")),
        );
        flags.extend(revisions::flags(&self.keys.written_in));
        flags.extend(
            self.common
                .settle
                .map(|settle| format!("--settle {}ms", settle.as_millis())),
        );
        flags.push("--yes".to_owned());
        self.command(&flags)
    }

    /// The command that shows a new plan for the same point.
    pub fn replan_command(&self, plan: &SavedPlan) -> String {
        self.command(&self.plan_flags(plan))
    }

    /// Returns the command that reverses the reported writes, if there are any.
    pub fn reverse_command(&self, reporter: &Reporter) -> Option<String> {
        let point = format!("--to-revision {}", reporter.revisions.first()? - 1);
        let mut flags = Vec::from_iter(revisions::flags(&revisions::intervals(&reporter.revisions)));
        flags.push("--delete-created".to_owned());
        let has_leases = reporter.has_leases || self.common.live_leases == LiveLeasePolicy::Overwrite;
        flags.extend(has_leases.then(|| OVERWRITE_LEASES.to_owned()));
        flags.extend(self.common.overwrite.then(|| "--overwrite".to_owned()));
        flags.extend(self.access_flags());
        Some(match self.subject {
            UndoSelection::Interval(_) => format!("almadia kube undo --controllers {}", self.join(&flags)),
            _ => self.range_command(&[vec![point], flags].concat()),
        })
    }

    /// The command that shows a plan for the changes in these revisions.
    pub fn interval_command(&self, intervals: &[RevisionInterval], plan: &SavedPlan) -> String {
        let flags = Vec::from_iter(revisions::flags(intervals).chain(self.option_flags(plan)));
        format!("almadia kube undo {}", self.join(&flags))
    }

    /// The command that deletes the named object again.
    pub fn delete_command(&self) -> Option<String> {
        let command = self.object().map(|object| match self.is_namespace() {
            true => format!("kubectl delete namespace {}", shell_word(object.name.as_bytes())),
            false if self.is_release() => {
                let [name, namespace] = [object.name, object.namespace.unwrap_or_default()]
                    .map(|word| shell_word(word.as_bytes()));
                format!("helm uninstall {name} -n {namespace}")
            }
            false => format!("kubectl delete {}", operands(object)),
        })?;
        Some(
            self.kubeconfig_flag()
                .iter()
                .fold(command, |command, flag| format!("{command} {flag}")),
        )
    }

    fn object(&self) -> Option<ObjectKey<'_>> {
        match &self.subject {
            UndoSelection::Keys(_) | UndoSelection::Interval(_) => None,
            UndoSelection::Object(named) => self.layout.parse(&named.key),
        }
    }

    fn plan_flags(&self, plan: &SavedPlan) -> Vec<String> {
        let mut flags = match &self.subject {
            UndoSelection::Interval(interval) => revisions::flags(&interval.revisions(plan)).collect(),
            _ => vec![format!("--to-revision {}", plan.to_revision)],
        };
        flags.extend(self.option_flags(plan));
        let is_alone = matches!(&self.subject, UndoSelection::Object(named) if !named.has_dependents);
        flags.extend(is_alone.then(|| "--no-dependents".to_owned()));
        flags
    }

    fn option_flags(&self, plan: &SavedPlan) -> Vec<String> {
        let (common, mut flags) = (self.common, flags::source(&self.common.source, plan.timeline));
        flags.extend(flags::identities(&common.source));
        let formats = common.assume_readable.iter();
        flags.extend(formats.map(|format| format!("--assume-readable {}", shell_word(format.as_bytes()))));
        flags.extend(self.access_flags());
        let switches = [
            (self.keys.delete_created, "--delete-created"),
            (
                self.keys.expired_leases == ExpiredLeasePolicy::Detach,
                "--expired-leases detach",
            ),
            (common.live_leases == LiveLeasePolicy::Overwrite, OVERWRITE_LEASES),
            (common.overwrite, "--overwrite"),
            (common.allow_partial, "--allow-partial"),
            (self.allows_other_cluster, "--allow-other-cluster"),
            (common.ignore_quota, "--ignore-quota"),
        ];
        flags.extend(
            switches
                .into_iter()
                .filter(|(is_set, _)| *is_set)
                .map(|(_, flag)| flag.to_owned()),
        );
        flags
    }

    fn access_flags(&self) -> impl Iterator<Item = String> {
        self.kubeconfig_flag()
            .into_iter()
            .chain(self.connection.iter().cloned())
    }

    fn kubeconfig_flag(&self) -> Option<String> {
        Some(with_value("--kubeconfig", self.common.kubeconfig.as_ref()?))
    }

    fn join(&self, flags: &[String]) -> String {
        [self.layout.flags(), flags].concat().join(" ")
    }

    fn command(&self, flags: &[String]) -> String {
        match (&self.subject, self.object()) {
            (UndoSelection::Object(named), Some(object)) if named.is_deletion_only => {
                format!(
                    "almadia undo --kubernetes-namespace {} {}",
                    object.name,
                    self.join(flags)
                )
            }
            (_, Some(object)) => format!("almadia kube undo {} {}", operands(object), self.join(flags)),
            (UndoSelection::Interval(interval), _) => {
                let filters = interval
                    .arguments
                    .object_flags(interval.selector.objects.namespace.as_deref());
                format!("almadia kube undo {}", self.join(&[&filters, flags].concat()))
            }
            (_, None) => self.range_command(flags),
        }
    }

    fn range_command(&self, flags: &[String]) -> String {
        let (range, flags) = (self.range(), self.join(flags));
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

/// Returns the arguments that identify an object to kubectl and `almadia kube`.
fn operands(object: ObjectKey<'_>) -> String {
    let namespace = object
        .namespace
        .map(|name| format!(" -n {}", shell_word(name.as_bytes())));
    shell_word(object.to_string().as_bytes()) + &namespace.unwrap_or_default()
}
