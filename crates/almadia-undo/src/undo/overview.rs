//! Shortens the text output for many Kubernetes objects, and counts them by kind.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::step::{UndoAction, UndoStep};
use crate::history::diff::printable;
use crate::history::render::indented;

/// Maximum number of objects listed with the same action and reason. The others are only counted.
const SIMILAR_STEPS_MAX: usize = 10;
/// Maximum number of lines shown of a diff. The others are only counted.
const DETAIL_LINES_MAX: usize = 40;

/// The objects that a run has reported.
#[derive(Default)]
pub(super) struct ObjectOverview {
    /// Whether nothing is left out.
    is_full: bool,
    by_kind: BTreeMap<String, BTreeMap<UndoAction, u64>>,
    by_reason: HashMap<(i32, String), usize>,
    unlisted_count: u64,
}

impl ObjectOverview {
    /// Creates an empty overview.
    pub fn new(is_full: bool) -> Self {
        Self {
            is_full,
            ..Self::default()
        }
    }

    /// Counts a step. Returns the text below its line, or `None` if the step is not listed.
    pub fn add(&mut self, step: &UndoStep) -> Option<String> {
        let Some(kind) = &step.kind else {
            return Some(String::new());
        };
        *self
            .by_kind
            .entry(kind.clone())
            .or_default()
            .entry(step.action())
            .or_default() += 1;
        if self.is_full || step.is_missing || matches!(step.action(), UndoAction::Conflict | UndoAction::Fail)
        {
            return Some(indented(&step.details));
        }
        let similar = self
            .by_reason
            .entry((step.action, step.reason.clone()))
            .or_default();
        *similar += 1;
        if *similar > SIMILAR_STEPS_MAX {
            self.unlisted_count += 1;
            return None;
        }
        Some(match step.details.split_at_checked(DETAIL_LINES_MAX) {
            Some((shown, rest @ [_, ..])) => format!(
                "{}      ({} more lines; --full shows them)\n",
                indented(shown),
                rest.len()
            ),
            _ => indented(&step.details),
        })
    }

    /// Takes back the count of an object that was reported with `action`.
    pub fn retract(&mut self, step: &UndoStep, action: UndoAction) {
        if let Some(count) = step
            .kind
            .as_ref()
            .and_then(|kind| self.by_kind.get_mut(kind)?.get_mut(&action))
        {
            *count -= 1;
        }
    }

    /// Returns the table of kinds and actions; nothing for a single object.
    pub fn lines(&self, action_name: impl Fn(UndoAction) -> &'static str) -> Vec<String> {
        let counts = || self.by_kind.values().flatten().filter(|(_, count)| **count > 0);
        if counts().map(|(_, count)| count).sum::<u64>() < 2 {
            return Vec::new();
        }
        let actions = BTreeSet::from_iter(counts().map(|(action, _)| *action));
        let width = self
            .by_kind
            .keys()
            .map(String::len)
            .fold("KIND".len(), usize::max);
        let row = |kind: &str, cell: &dyn Fn(UndoAction) -> String| {
            let cells = String::from_iter(actions.iter().map(|action| format!("{:>10}", cell(*action))));
            format!("{:<width$}{cells}", printable(kind.as_bytes()))
        };
        let mut lines = Vec::from_iter(
            (self.unlisted_count > 0)
                .then(|| format!("and {} similar lines; --full lists them", self.unlisted_count)),
        );
        lines.extend([
            String::new(),
            row("KIND", &|action| action_name(action).to_uppercase()),
        ]);
        for (kind, counts) in &self.by_kind {
            lines.push(row(kind, &|action| {
                counts.get(&action).map_or("-".to_owned(), u64::to_string)
            }));
        }
        lines.push(String::new());
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_steps_are_counted_but_failures_and_warnings_are_listed() {
        let step = |kind: &str, action, reason| UndoStep {
            kind: Some(kind.to_owned()),
            ..UndoStep::new(&"k".into(), action, reason)
        };
        let mut steps = vec![step("secret", UndoAction::Restore, ""); 30];
        steps.extend(vec![step("secret", UndoAction::Fail, ""); 12]);
        steps.push(step("job", UndoAction::Restore, "warning"));
        for (is_full, listed) in [(false, 23), (true, 43)] {
            let mut overview = ObjectOverview::new(is_full);
            assert_eq!(steps.iter().filter_map(|step| overview.add(step)).count(), listed);
            overview.retract(&steps[0], UndoAction::Restore);
            let text = Vec::from_iter(overview.lines(|_| "a").join(" ").split_whitespace()).join(" ");
            assert!(text.ends_with("KIND A A job 1 - secret 29 12"), "{text}");
            assert_eq!(text.starts_with("and 20 similar"), !is_full);
        }
    }
}
