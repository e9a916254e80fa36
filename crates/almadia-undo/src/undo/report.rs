//! Prints the steps of an undo and its summary, as text or as JSON Lines.

use std::collections::BTreeSet;

use almadia_archive::point::format_time;
use almadia_client::error::{CommandError, EXIT_FAILED, EXIT_OK};
use almadia_client::global::Output;
pub(crate) use almadia_client::output::shell_word;
use almadia_client::output::{insert_bytes, print_on};
use serde_json::{Map, json};

use super::overview::ObjectOverview;
use super::progress::ProgressFile;
use super::saved::SavedPlan;
use super::step::{UndoAction, UndoStep};
use crate::history::diff::printable;

/// Labels indexed by action: name, summary field, text in a plan, and text in a result.
const WORDS: [[&str; 4]; 8] = [
    ["restore", "restored", "to restore", "restored"],
    ["revert", "reverted", "to revert", "reverted"],
    ["delete", "deleted", "to delete", "deleted"],
    ["keep", "kept", "kept", "kept"],
    ["skip", "skipped", "skipped", "skipped"],
    ["conflict", "conflicts", "in conflict", "in conflict"],
    ["done", "already_done", "already done", "already done"],
    ["fail", "failed", "failed", "failed"],
];

/// Prints and counts steps. Ignores a closed pipe, so that `| head` cannot interrupt the writes.
pub(super) struct Reporter {
    output: Output,
    is_applied: bool,
    counts: [u64; WORDS.len()],
    missing_count: u64,
    /// The revisions that the undo wrote.
    pub revisions: BTreeSet<i64>,
    /// Keeps those revisions for a later run.
    pub progress: Option<ProgressFile>,
    /// Whether a key was written with a lease.
    pub has_leases: bool,
    /// The revision at which the result was compared with the earlier state.
    pub verified_revision: Option<i64>,
    /// Notes for the summary.
    pub notes: Vec<String>,
    /// Lines for the summary that only text output has.
    pub text_notes: Vec<String>,
    overview: ObjectOverview,
}

impl Reporter {
    /// Creates a reporter for applied writes if `is_applied`, otherwise for a plan.
    pub fn new(output: Output, is_applied: bool, is_full: bool) -> Self {
        Self {
            output,
            is_applied,
            counts: Default::default(),
            missing_count: 0,
            revisions: BTreeSet::new(),
            progress: None,
            has_leases: false,
            verified_revision: None,
            notes: Vec::new(),
            text_notes: Vec::new(),
            overview: ObjectOverview::new(is_full || output != Output::Text),
        }
    }

    /// The number of steps with this action so far.
    pub fn count(&self, action: UndoAction) -> u64 {
        self.counts[action as usize]
    }

    /// Returns the number of write steps reported so far.
    pub fn write_count(&self) -> u64 {
        self.counts[..=UndoAction::Delete as usize].iter().sum()
    }

    /// Whether a key is in conflict, has failed or stays missing.
    pub fn is_incomplete(&self) -> bool {
        self.count(UndoAction::Conflict) + self.count(UndoAction::Fail) + self.missing_count > 0
    }

    /// Decrements the count for a key that is about to be reported again.
    pub fn retract(&mut self, step: &UndoStep, action: UndoAction) {
        self.overview.retract(step, action);
        self.counts[action as usize] -= 1;
    }

    /// Prints a step, with the revision that wrote it. Only the diff of a Kubernetes object shows values.
    pub fn step(&mut self, step: &UndoStep, revision: Option<i64>) -> Result<(), CommandError> {
        self.counts[step.action() as usize] += 1;
        self.missing_count += u64::from(step.is_missing);
        if let Some(revision) = revision
            && self.revisions.insert(revision)
            && let Some(progress) = &mut self.progress
        {
            progress.push(revision);
        }
        self.has_leases |= step.lease != 0 && (step.is_write() || step.action() == UndoAction::Done);
        if !step.advice.is_empty() && !self.notes.contains(&step.advice) {
            self.notes.push(step.advice.clone());
        }
        let Some(details) = self.overview.add(step) else {
            return Ok(());
        };
        let action = WORDS[step.action() as usize][0];
        let mut text = format!("{action:<9}{}", printable(&step.key));
        let mut object = Map::from_iter([
            ("type".to_owned(), "key".into()),
            ("action".to_owned(), action.into()),
        ]);
        insert_bytes(&mut object, "key", &step.key);
        object.extend(step.is_missing.then(|| ("missing".to_owned(), true.into())));
        object.extend(revision.map(|revision| ("revision".to_owned(), revision.into())));
        if !step.reason.is_empty() {
            text += &format!(" ({})", printable(step.reason.as_bytes()));
            object.insert("reason".to_owned(), step.reason.clone().into());
        }
        print_on(self.output, &(text + "\n" + &details), &object.into()).map(drop)
    }

    /// Prints the summary with the command that applies the plan or reverses the undo, and returns the exit code.
    pub fn finish(self, plan: &SavedPlan, command: Option<String>) -> Result<u8, CommandError> {
        let counted = WORDS.iter().zip(self.counts);
        let shown = counted
            .clone()
            .enumerate()
            .filter(|(at, (_, count))| *at <= UndoAction::Revert as usize || *count > 0);
        let column = if self.is_applied { 3 } else { 2 };
        let shown = Vec::from_iter(shown.map(|(_, (words, count))| format!("{count} {}", words[column])));
        let point = almadia_archive::point::format_point(plan.to_revision, plan.to_time_ms);
        let is_incomplete = self.is_incomplete();
        let (title, field, introduction) = match self.is_applied {
            true => (
                if is_incomplete {
                    "Did not go back completely"
                } else {
                    "Went back"
                },
                "undo_command",
                "To undo this undo, run:",
            ),
            false => (
                "Plan to go back",
                "apply_command",
                "Nothing was written. To apply this plan, repeat the command with --yes, or run:",
            ),
        };
        let mut lines = self.overview.lines(|action| WORDS[action as usize][0]);
        lines.push(format!("{title} to {point}: {}.", shown.join(", ")));
        lines.extend((self.missing_count > 0).then(|| {
            format!(
                "Skipped objects that nothing else brings back: {}.",
                self.missing_count
            )
        }));
        lines.extend(self.notes.iter().chain(&self.text_notes).cloned());
        lines.push(match &command {
            Some(command) => format!("{introduction}\n  {command}\n"),
            None if is_incomplete => "Nothing was written.\n".to_owned(),
            None => "Nothing was written, and there is nothing to write.\n".to_owned(),
        });
        let mut summary = json!({
            "type": "summary",
            "applied": self.is_applied,
            "to_revision": plan.to_revision,
            "to_time": (plan.to_time_ms > 0).then(|| format_time(plan.to_time_ms)),
            "plan_revision": plan.plan_revision,
            "verified_revision": self.verified_revision,
            "notes": self.notes,
        });
        summary[field] = json!(command);
        counted.for_each(|(words, count)| summary[words[1]] = count.into());
        print_on(self.output, &lines.join("\n"), &summary)?;
        let has_failed = self.is_applied && is_incomplete;
        Ok(if has_failed { EXIT_FAILED } else { EXIT_OK })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_word_quotes_special_characters() {
        for (bytes, expected) in [
            (&b"/app/a-1.b"[..], "/app/a-1.b"),
            (b"", "''"),
            (b"it's $HOME", r"'it'\''s $HOME'"),
            (b"a'\n\xff", r"$'a\'\n\xff'"),
        ] {
            assert_eq!(shell_word(bytes), expected);
        }
    }
}
