//! Serves `/health`, `/livez` and `/readyz` for load balancers and supervisors.
//!
//! Each request runs the checks again, within the request timeout.

use super::{TEXT, respond, text_response};
use crate::backend::{ApiBackend, HealthProblem};
use crate::context::ServiceContext;
use crate::error::ApiError;
use crate::proto::etcdserverpb::AlarmType;
use almadia_member::WitnessState;
use serde_json::json;
use std::fmt::Write;
use tonic::body::Body;
use tonic::codegen::http::{Response, StatusCode};

/// The checks of `/livez`.
static LIVE: [ProbeCheck; 1] = [ProbeCheck::View];

/// The checks of `/readyz`.
static READY: [ProbeCheck; 7] = [
    ProbeCheck::NotStopping,
    ProbeCheck::Disk,
    ProbeCheck::Witness,
    ProbeCheck::DataCorruption,
    ProbeCheck::SerializableRead,
    ProbeCheck::LinearizableRead,
    ProbeCheck::NonLearner,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeCheck {
    NotStopping,
    /// The disk is not significantly less healthy than the disks of a majority of members.
    Disk,
    /// The member is not waiting for a peer that has taken over. The witness's store may be down.
    Witness,
    /// The member can read its own state. This needs no quorum, because quorum loss must not trigger a restart.
    View,
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

/// The check that a path selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeKind {
    /// `/health`.
    Health,
    /// `/livez`, `/readyz`, or a subpath that selects a single check.
    Checks(&'static str, &'static [ProbeCheck]),
}

impl ProbeKind {
    /// Returns the health endpoint for a path, if any.
    pub(super) fn of(path: &str) -> Option<Self> {
        if path == "/health" {
            return Some(Self::Health);
        }
        let (kind, checks, below): (_, &'static [ProbeCheck], &str) = match path.strip_prefix("/livez") {
            Some(below) => ("livez", &LIVE, below),
            None => ("readyz", &READY, path.strip_prefix("/readyz")?),
        };
        if below.is_empty() {
            return Some(Self::Checks(kind, checks));
        }
        let name = below.strip_prefix('/')?;
        let one = checks.iter().find(|check| check.name() == name)?;
        Some(Self::Checks(kind, std::slice::from_ref(one)))
    }

    /// Runs the checks and builds the response.
    pub(super) async fn answer<B: ApiBackend>(
        self,
        shared: &ServiceContext<B>,
        query: Option<&str>,
    ) -> Response<Body> {
        let query = QueryString(query.unwrap_or_default());
        match self {
            Self::Health => health(shared, query).await,
            Self::Checks(kind, checks) => probe(shared, kind, checks, query).await,
        }
    }
}

/// A query string. The relevant parameters need no percent-decoding.
#[derive(Clone, Copy)]
struct QueryString<'a>(&'a str);

impl<'a> QueryString<'a> {
    fn values(self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.split('&').filter_map(move |pair| {
            let (given, value) = pair.split_once('=').unwrap_or((pair, ""));
            (given == name).then_some(value)
        })
    }

    fn excludes(self, name: &str) -> bool {
        self.values("exclude").any(|excluded| excluded == name)
    }
}

async fn health<B: ApiBackend>(shared: &ServiceContext<B>, query: QueryString<'_>) -> Response<Body> {
    let serializable = query.values("serializable").any(|value| value == "true");
    let found = unhealthy(shared, query, serializable).await;
    shared.metrics.probes.note_health(found.is_none());
    let Some(reason) = found else {
        return answer(true, "");
    };
    tracing::warn!(%reason, "health check failed");
    answer(false, &reason)
}

pub(super) fn answer(is_healthy: bool, reason: &str) -> Response<Body> {
    let text = json!({ "health": is_healthy.to_string(), "reason": reason }).to_string();
    // Like etcd, send the JSON as plain text, with a trailing newline on failure.
    if is_healthy {
        respond(StatusCode::OK, TEXT, text)
    } else {
        text_response(StatusCode::SERVICE_UNAVAILABLE, text + "\n")
    }
}

/// Returns the reason why the member is unhealthy, using etcd's error text.
async fn unhealthy<B: ApiBackend>(
    shared: &ServiceContext<B>,
    query: QueryString<'_>,
    serializable: bool,
) -> Option<String> {
    let alarms = shared.backend.active_alarms();
    let raised = alarms
        .iter()
        .map(|alarm| AlarmType::try_from(alarm.kind).map_or("UNKNOWN", |kind| kind.as_str_name()))
        .find(|name| !query.excludes(name));
    if let Some(name) = raised {
        return Some(format!("ALARM {name}"));
    }
    // The serializable form is the liveness probe of older kubeadm releases, and a restart repairs no disk.
    if !serializable {
        if let Some(problem) = disk_problem(shared) {
            return Some(format!("DISK ERROR:{problem}"));
        }
        if !shared.backend.has_leader() {
            return Some("RAFT NO LEADER".to_owned());
        }
    }
    if let Err(error) = shared.check_readable(serializable).await {
        return Some(format!("RANGE ERROR:{}", error.code_and_text().1));
    }
    missing_vote(shared).filter(|_| !serializable)
}

/// Returns why a member that was added as a voter does not vote.
fn missing_vote<B: ApiBackend>(shared: &ServiceContext<B>) -> Option<String> {
    shared
        .backend
        .awaits_vote()
        .then(|| match shared.backend.witness_state() {
            Some(WitnessState::Degraded(peer) | WitnessState::Waiting(peer)) => {
                format!("{peer} has taken over, and this member has not regained its vote yet")
            }
            None | Some(WitnessState::Unused(_)) => "this new member does not vote yet".to_owned(),
            Some(_) => "this member's promotion to voter is in progress".to_owned(),
        })
}

/// Returns the disk problem that fails the readiness check, if any.
fn disk_problem<B: ApiBackend>(shared: &ServiceContext<B>) -> Option<HealthProblem> {
    let health = shared.backend.health();
    health.problem.filter(|_| !health.is_ready())
}

async fn probe<B: ApiBackend>(
    shared: &ServiceContext<B>,
    kind: &str,
    checks: &[ProbeCheck],
    query: QueryString<'_>,
) -> Response<Body> {
    let (mut text, mut all_right, mut has_new_failure) = (String::new(), true, false);
    for check in checks.iter().filter(|check| !query.excludes(check.name())) {
        if *check == ProbeCheck::Witness && shared.backend.witness_state().is_none() {
            continue;
        }
        let looked = check.look(shared).await;
        has_new_failure |= shared
            .metrics
            .probes
            .note_check(kind, check.name(), looked.is_ok());
        // Writing into a string never fails.
        let _ = match &looked {
            // Only worth a line when they fail: etcd has no such checks.
            Ok(())
                if matches!(
                    check,
                    ProbeCheck::NotStopping | ProbeCheck::Disk | ProbeCheck::Witness
                ) =>
            {
                Ok(())
            }
            Ok(()) => writeln!(text, "[+]{} ok", check.name()),
            Err(reason) => {
                all_right = false;
                writeln!(text, "[-]{} failed: {reason}", check.name())
            }
        };
        // The reads that follow would wait too, and the prober would time out without learning the cause.
        if looked.is_err() && matches!(check, ProbeCheck::Disk | ProbeCheck::Witness) {
            break;
        }
    }
    // Probes come every few seconds, and a line for each would bury the events that explain the failure.
    if has_new_failure {
        tracing::warn!(checks = text.trim_end(), "liveness or readiness check failed");
    }
    if !all_right {
        return text_response(StatusCode::SERVICE_UNAVAILABLE, text + "\n");
    }
    if query.values("verbose").next().is_none() {
        text.clear();
    }
    text.push_str("ok\n");
    text_response(StatusCode::OK, text)
}

impl ProbeCheck {
    fn name(self) -> &'static str {
        match self {
            Self::NotStopping => "not_stopping",
            Self::Disk => "disk",
            Self::Witness => "witness",
            Self::DataCorruption => "data_corruption",
            // etcd's name for this check.
            Self::View | Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    /// Runs the check, and returns the reason if it fails.
    async fn look<B: ApiBackend>(self, shared: &ServiceContext<B>) -> Result<(), String> {
        let text = |error: ApiError| error.code_and_text().1.to_owned();
        match self {
            Self::NotStopping if shared.backend.is_stopping() => Err("the member is stopping".to_owned()),
            Self::NotStopping => Ok(()),
            Self::Disk => disk_problem(shared).map_or(Ok(()), |problem| Err(problem.to_string())),
            Self::Witness => match shared.backend.witness_state() {
                Some(state @ WitnessState::Waiting(_)) => Err(state.to_string()),
                _ => Ok(()),
            },
            Self::View => {
                shared.current_header();
                Ok(())
            }
            Self::DataCorruption => {
                let alarms = shared.backend.active_alarms();
                if alarms.iter().any(|alarm| alarm.kind == AlarmType::Corrupt as i32) {
                    return Err("alarm activated: CORRUPT".to_owned());
                }
                Ok(())
            }
            Self::SerializableRead => shared.check_readable(true).await.map_err(text),
            Self::LinearizableRead => shared.check_readable(false).await.map_err(text),
            Self::NonLearner if shared.backend.is_restricted_learner() => {
                Err("not supported for learner".to_owned())
            }
            Self::NonLearner => missing_vote(shared).map_or(Ok(()), Err),
        }
    }
}
