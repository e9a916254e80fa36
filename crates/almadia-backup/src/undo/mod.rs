//! Returns keys of the running cluster to an earlier state, as new revisions: `almadia undo`.
//!
//! The whole plan is made, and its permissions are checked, before the first write. Two revisions determine a plan: the
//! point to go back to, and the cluster's revision when the plan was made, from which the guards are taken.

mod apply;
mod arguments;
mod keys;
mod kubernetes;
mod plan;
mod report;
mod revisions;
mod saved;
mod spool;
mod state;
mod step;

use almadia_client::cluster::{Cluster, Repeat};
use almadia_client::error::CommandError;
use almadia_client::global::Output;
use almadia_client::key_range::KeyRange;
use almadia_client::output::tell_line;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::{RangeRequest, ResponseHeader};

use crate::history::diff::printable;
use crate::point::{Target, format_point, format_time, now_ms};
use crate::source::selection::{is_within, overlaps};
use crate::source::{Point, Source};
use arguments::Subject;
pub use arguments::UndoArguments;
use keys::KeyPlan;
use report::Reporter;
use saved::{PlanFile, SavedPlan};
use spool::Spool;
use state::StateBuilder;
use step::{Action, Rules, Step};

/// Runs the command and returns its exit code.
pub(crate) async fn run(
    arguments: &UndoArguments,
    cluster: &Cluster,
    output: Output,
) -> Result<u8, CommandError> {
    let subject = arguments.subject()?;
    let header = current_header(cluster, &subject.range()).await?;
    if let Some(revision) = arguments
        .plan_revision
        .filter(|revision| *revision > header.revision)
    {
        return Err(CommandError::usage(format!(
            "--plan-revision {revision} is after the cluster's current revision, {}",
            header.revision
        )));
    }
    let mut source = Source::open(&arguments.source, cluster, arguments.point.timeline).await?;
    source.restrict_to(cluster, header.cluster_id).await?;
    let mut undo = Undo {
        file: PlanFile::new(arguments.identity(&subject, header.cluster_id)),
        reporter: Reporter::new(output, arguments.yes),
        arguments,
        cluster,
        source,
        subject,
    };
    let (point, plan) = undo.choose_revisions(header.revision).await?;
    let mut steps = undo.steps(point, &plan).await?;
    let command = match arguments.yes {
        true => undo.apply(&mut steps, plan, header.revision).await?,
        false => undo.show(steps.steps(), &plan)?,
    };
    undo.explain(&plan);
    undo.reporter.finish(&plan, command)
}

/// Reads the cluster's ID and revision. It fails unless the user may read all selected keys.
async fn current_header(cluster: &Cluster, range: &KeyRange) -> Result<ResponseHeader, CommandError> {
    let request = RangeRequest {
        key: range.key.clone(),
        range_end: range.end.clone(),
        count_only: true,
        ..RangeRequest::default()
    };
    let response = cluster.ask(Repeat::Freely, request, KvClient::range).await?;
    response
        .into_inner()
        .header
        .ok_or_else(|| CommandError::failed("the cluster's response has no header"))
}

/// What a run has to write.
enum Work {
    Keys(Box<KeyPlan>),
    Namespace(Spool<Step>),
}

impl Work {
    fn steps(&mut self) -> &mut Spool<Step> {
        match self {
            Self::Keys(keys) => &mut keys.steps,
            Self::Namespace(steps) => steps,
        }
    }
}

/// One run of the command.
struct Undo<'a> {
    arguments: &'a UndoArguments,
    cluster: &'a Cluster,
    source: Source<'a>,
    subject: Subject,
    file: PlanFile,
    reporter: Reporter,
}

impl Undo<'_> {
    /// Takes the revisions of the plan from an earlier run of the same command, or else from the arguments.
    async fn choose_revisions(&mut self, current_revision: i64) -> Result<(Point, SavedPlan), CommandError> {
        let arguments = self.arguments;
        let saved = self.file.load().filter(|saved| {
            let is_wanted = !arguments.replan && arguments.plan_revision.is_none();
            is_wanted
                && saved.plan_revision <= current_revision
                && saved.is_continued(arguments.yes, now_ms())
        });
        if let Some(saved) = saved {
            let point = self
                .source
                .resolve(Target::Revision(saved.to_revision), saved.timeline)
                .await?;
            self.reporter.notes.push(format!(
                "This run continues the plan that was {} at {}; --replan makes a new one.",
                if saved.is_started { "started" } else { "shown" },
                format_time(saved.saved_at_ms)
            ));
            return Ok((point, saved));
        }
        let point = match (arguments.point.target(), &self.subject) {
            (Ok(Some(target)), _) => self.source.resolve(target, None).await?,
            (Ok(None), Subject::Namespace(namespace)) => {
                let (point, deletion) =
                    kubernetes::find_deletion(&self.source, self.cluster, namespace).await?;
                self.reporter.notes.push(deletion);
                point
            }
            (Ok(None), Subject::Keys(_)) => unreachable!("the arguments were checked"),
            (Err(bad), _) => {
                let nearest = self.source.nearest(bad.guess).await;
                return Err(bad.into_error(nearest));
            }
        };
        let plan = SavedPlan {
            to_revision: point.revision,
            to_time_ms: point.time_ms,
            timeline: point.timeline(),
            plan_revision: arguments.plan_revision.unwrap_or(current_revision),
            is_started: false,
            saved_at_ms: now_ms(),
        };
        Ok((point, plan))
    }

    async fn steps(&mut self, point: Point, plan: &SavedPlan) -> Result<Work, CommandError> {
        let (arguments, range) = (self.arguments, self.subject.range());
        let excluded = self.source.excluded(point).await?;
        for prefix in excluded.iter().filter(|prefix| overlaps(&range, prefix)) {
            let text = format!("archive excludes the keys under {}", printable(prefix));
            if is_within(&range, prefix) {
                return Err(CommandError::failed(format!(
                    "the {text}, so they cannot be restored from it"
                )));
            }
            self.reporter
                .notes
                .push(format!("The {text}, which are left as they are."));
        }
        if let Subject::Namespace(namespace) = &self.subject {
            // Controllers have already changed the objects that an interrupted run restored, which is no conflict.
            let is_resumed = plan.is_started || arguments.plan_revision.is_some();
            let revisions = &[plan.plan_revision, 0][..1 + usize::from(is_resumed)];
            return kubernetes::plan(&self.source, self.cluster, namespace, point, revisions)
                .await
                .map(Work::Namespace);
        }
        let mut state = StateBuilder::new();
        self.source
            .state(point, &range, None, &mut |pair| state.push(pair))
            .await?;
        let mut comparison = plan::Comparison {
            state: state.finish()?,
            written: revisions::written_keys(&self.source, &range, &arguments.written_in).await?,
            range,
            excluded,
            kubernetes_prefix: kubernetes::layout::normalize_prefix(&arguments.kubernetes_prefix),
            archive_end: self.source.archive_end(),
            rules: Rules {
                deletes_created: arguments.delete_created,
                expired_leases: arguments.expired_leases,
                live_leases: arguments.live_leases,
                plan_revision: plan.plan_revision,
            },
        };
        let differences = comparison.with(self.cluster, plan.plan_revision).await?;
        if !differences.has_keys {
            return Err(no_match(&comparison.range, point));
        }
        let steps = differences.steps;
        Ok(Work::Keys(Box::new(KeyPlan { comparison, steps })))
    }

    /// Prints the plan. Returns the command that applies it, if it writes anything.
    fn show(&mut self, steps: &mut Spool<Step>, plan: &SavedPlan) -> Result<Option<String>, CommandError> {
        while let Some(step) = steps.read()? {
            self.reporter.step(&step, None)?;
        }
        if self.reporter.write_count() == 0 {
            self.file.remove();
            return Ok(None);
        }
        if let Err(error) = self.file.save(plan) {
            self.reporter.notes.push(format!(
                "The plan could not be saved ({error}), so only the command below applies exactly this plan."
            ));
        }
        Ok(Some(self.arguments.apply_command(&self.subject, plan)))
    }

    /// Applies the plan. Returns the command that reverses it, if anything was written.
    async fn apply(
        &mut self,
        work: &mut Work,
        mut plan: SavedPlan,
        current_revision: i64,
    ) -> Result<Option<String>, CommandError> {
        let (arguments, reporter) = (self.arguments, &mut self.reporter);
        apply::check_permission(self.cluster, work.steps()).await?;
        let was_started = std::mem::replace(&mut plan.is_started, true) || arguments.plan_revision.is_some();
        plan.saved_at_ms = now_ms();
        let resume = arguments.apply_command(&self.subject, &plan);
        let point = format_point(plan.to_revision, plan.to_time_ms);
        tell_line(&match self.file.save(&plan) {
            Ok(()) => {
                format!("almadia: going back to {point}; if interrupted, repeat the command or run: {resume}")
            }
            Err(error) => format!(
                "almadia: going back to {point}; the plan could not be saved ({error}), so if interrupted, run: {resume}"
            ),
        });
        let (subject, mut is_namespace_kept) = (&self.subject, false);
        let cluster = apply::patient(self.cluster);
        let started_after = if was_started {
            plan.plan_revision
        } else {
            current_revision
        };
        let outcome = match work {
            Work::Keys(keys) => keys.apply(&cluster, started_after, reporter).await,
            Work::Namespace(steps) => {
                let mut report = |step: &Step, revision| {
                    is_namespace_kept |= step.action() != Action::Restore
                        && matches!(subject, Subject::Namespace(namespace) if namespace.key() == step.key);
                    reporter.step(step, revision)
                };
                apply::apply(&cluster, steps, arguments.expired_leases, &mut report).await
            }
        };
        outcome.map_err(|error| stopped(&error, reporter.write_count()))?;
        self.file.remove();
        Ok(match subject {
            Subject::Keys(_) => arguments.reverse_command(subject, reporter),
            _ if reporter.write_count() + reporter.count(Action::Done) == 0 => None,
            // Deleting such a namespace would also delete the objects that this undo has not touched.
            _ if is_namespace_kept => Some(
                "# the namespace existed already: delete only the restored objects, with kubectl".to_owned(),
            ),
            Subject::Namespace(namespace) => Some(format!("kubectl delete namespace {}", namespace.name)),
        })
    }

    /// Adds the notes that say what to do about the keys that are not written.
    fn explain(&mut self, plan: &SavedPlan) {
        if matches!(self.subject, Subject::Namespace(_)) {
            self.reporter.notes.push(kubernetes::LIMITS.to_owned());
        }
        if self.reporter.count(Action::Conflict) == 0 {
            return;
        }
        let note = "Keys in conflict are left as they are; 'almadia history KEY' shows who changed one.";
        self.reporter.notes.push(note.to_owned());
        if self.arguments.written_in.is_empty() {
            let command = self.arguments.replan_command(&self.subject, plan);
            self.reporter
                .notes
                .push(format!("To undo those changes too, make a new plan: {command}"));
        }
    }
}

fn no_match(range: &KeyRange, point: Point) -> CommandError {
    CommandError::failed(format!(
        "no key matches {}, neither at revision {} nor now; check the spelling{}, or find the point with 'almadia history'",
        printable(&range.key),
        point.revision,
        if range.end.is_empty() {
            ", add --prefix"
        } else {
            ""
        }
    ))
}

/// The error for a failure after the first write may have been sent.
fn stopped(error: &CommandError, written_count: u64) -> CommandError {
    let progress = format!("the undo stopped after {written_count} keys and can be resumed");
    match error {
        // Their own texts say that nothing was changed.
        CommandError::Unreachable { reason, .. } | CommandError::NotServed { reason, .. } => {
            CommandError::Unknown {
                reason: format!("{progress}: {reason}"),
            }
        }
        other => CommandError::failed(format!("{progress}: {other}")),
    }
}
