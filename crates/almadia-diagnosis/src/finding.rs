//! Defines a finding: a cause, its evidence and its remedy.

use serde_json::{Value, json};

use crate::facts::MemberState;
use crate::text::without_controls;

/// How urgent a finding is, from the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Severity {
    /// Clients are affected, or will be after the next failure.
    Problem,
    /// It may be intended, or it can wait.
    Warning,
    /// A fact that needs no action.
    Note,
}

impl Severity {
    /// Returns the name in the output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Problem => "problem",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

/// The result of a rule. Its message, advice and commands contain no control characters.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Finding {
    /// The name of the rule, which is part of the JSON output.
    pub kind: &'static str,
    /// How urgent it is.
    pub severity: Severity,
    /// The name of the affected member, or `None` for the whole cluster.
    pub member: Option<String>,
    /// That member's client address.
    pub endpoint: Option<String>,
    /// The cause and its evidence.
    pub message: String,
    /// What to do; may be empty.
    pub advice: String,
    /// Shell commands that carry out the advice, in order. Each begins with `almadia`, or with `etcdctl` for etcd.
    pub commands: Vec<String>,
    /// The members that a quorum should not depend on: one member, or the two ends of a link.
    pub(crate) impaired: Vec<u64>,
    /// A member that stops now may be unable to connect again.
    pub(crate) endangers_restart: bool,
}

impl Finding {
    /// Creates a finding about the whole cluster.
    pub(crate) fn new(severity: Severity, kind: &'static str, message: impl AsRef<str>) -> Self {
        Self {
            kind,
            severity,
            member: None,
            endpoint: None,
            message: without_controls(message.as_ref()),
            advice: String::new(),
            commands: Vec::new(),
            impaired: Vec::new(),
            endangers_restart: false,
        }
    }

    pub(crate) fn advise(mut self, advice: impl AsRef<str>) -> Self {
        self.advice = without_controls(advice.as_ref());
        self
    }

    /// Adds a command, whose arguments must be quoted.
    pub(crate) fn run(self, arguments: impl AsRef<str>) -> Self {
        self.run_with("almadia", arguments)
    }

    pub(crate) fn run_with(mut self, program: &str, arguments: impl AsRef<str>) -> Self {
        self.commands.push(format!("{program} {}", arguments.as_ref()));
        self
    }

    pub(crate) fn impairing(mut self, member: &MemberState<'_>) -> Self {
        self.impaired.push(member.id);
        self
    }

    pub(crate) fn endangering_restart(mut self) -> Self {
        self.endangers_restart = true;
        self
    }

    /// Returns the finding as `doctor` and the console encode it.
    pub fn to_json(&self) -> Value {
        json!({
            "kind": self.kind,
            "severity": self.severity.name(),
            "member": self.member,
            "endpoint": self.endpoint,
            "message": self.message,
            "advice": self.advice,
            "commands": self.commands,
        })
    }
}

impl MemberState<'_> {
    /// Creates a finding whose message has this member as its subject.
    pub(crate) fn finding(
        &self,
        severity: Severity,
        kind: &'static str,
        predicate: impl AsRef<str>,
    ) -> Finding {
        let (name, endpoint) = (&self.name, &self.facts.endpoint);
        let message = match endpoint.is_empty() || endpoint == name {
            true => format!("{name} {}", predicate.as_ref()),
            false => format!("{name} ({endpoint}) {}", predicate.as_ref()),
        };
        Finding {
            member: Some(name.clone()),
            endpoint: (!endpoint.is_empty()).then(|| endpoint.clone()),
            ..Finding::new(severity, kind, message)
        }
    }

    /// Creates a problem that impairs this member.
    pub(crate) fn fault(&self, kind: &'static str, predicate: impl AsRef<str>) -> Finding {
        self.finding(Severity::Problem, kind, predicate).impairing(self)
    }
}
