//! Logs the first slow request of each method and cause, and summarises the following ones.
//!
//! When all requests are slow, logging each one would obscure the messages that explain the cause.

use super::{Part, SlowRequest, in_words};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;

/// Interval between summaries of a cause. After an interval with no occurrence, the next one is logged in full.
const PERIOD: Duration = Duration::from_secs(30);

/// Aggregates slow requests by cause between log messages. Clones share state.
#[derive(Clone, Debug, Default)]
pub(super) struct SlowLogSummarizer(Arc<Mutex<BTreeMap<Part, CauseState>>>);

#[derive(Debug, Default)]
struct CauseState {
    /// Methods already logged in full, so that each method is logged once. Bounded, as only known methods are traced.
    methods: BTreeSet<String>,
    summary: SlowRequestSummary,
}

#[derive(Debug, Default)]
struct SlowRequestSummary {
    count: u64,
    slowest: Duration,
    slowest_method: String,
}

/// Details that are logged in addition to a [`SlowRequest`].
#[derive(Debug)]
pub(super) struct LogDetails {
    /// The portion of the quorum phase before the entry reached this member's log.
    pub(super) forward: Duration,
    /// The background jobs that ran on this member during the request.
    pub(super) background: Vec<&'static str>,
}

impl SlowLogSummarizer {
    pub(super) fn log(&self, request: &SlowRequest, details: &LogDetails) {
        let cause = request.parts.longest();
        // A response that is dropped outside a runtime belongs to a process that is ending.
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        let mut causes = self.causes();
        let is_new_cause = !causes.contains_key(cause);
        let logged = causes.entry(cause).or_default();
        if logged.methods.contains(&request.method) {
            return logged.summary.add(request);
        }
        logged.methods.insert(request.method.clone());
        drop(causes);
        log_in_full(request, details);
        if is_new_cause {
            runtime.spawn(self.clone().summarize(cause));
        }
    }

    async fn summarize(self, cause: Part) {
        loop {
            tokio::time::sleep(PERIOD).await;
            let Some(summary) = self.end_period(cause) else {
                return;
            };
            tracing::warn!(
                count = summary.count,
                period_s = PERIOD.as_secs(),
                slowest_ms = millis(summary.slowest),
                slowest_method = %summary.slowest_method,
                "more slow requests: {}",
                in_words(cause)
            );
        }
    }

    /// Returns and resets the summary for the period. Removes the cause if it had no requests.
    fn end_period(&self, cause: Part) -> Option<SlowRequestSummary> {
        let mut causes = self.causes();
        let summary = std::mem::take(&mut causes.get_mut(cause)?.summary);
        if summary.count == 0 {
            causes.remove(cause);
            return None;
        }
        Some(summary)
    }

    fn causes(&self) -> MutexGuard<'_, BTreeMap<Part, CauseState>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SlowRequestSummary {
    fn add(&mut self, request: &SlowRequest) {
        self.count += 1;
        if request.took >= self.slowest {
            self.slowest = request.took;
            self.slowest_method.clone_from(&request.method);
        }
    }
}

fn log_in_full(request: &SlowRequest, details: &LogDetails) {
    let [queue, disk, quorum, apply, read, password, change, send] =
        request.parts.each().map(|(_, time)| millis(time));
    tracing::warn!(
        method = %request.method,
        key = %request.key,
        client = %request.client,
        took_ms = millis(request.took),
        queue_ms = queue,
        disk_ms = disk,
        quorum_ms = quorum,
        apply_ms = apply,
        read_ms = read,
        password_ms = password,
        change_ms = change,
        send_ms = send,
        forward_ms = millis(details.forward),
        background = details.background.join(","),
        "slow request: {}",
        in_words(request.parts.longest())
    );
}

fn millis(time: Duration) -> String {
    format!("{:.1}", time.as_secs_f64() * 1000.0)
}

#[cfg(test)]
mod tests {
    use super::super::tests::request;
    use super::*;
    use std::fmt::Write;
    use tracing::field::Field;
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Event, Metadata};

    /// Collects each event as one line.
    #[derive(Clone, Default)]
    struct CapturedLog(Arc<Mutex<Vec<String>>>);

    impl tracing::Subscriber for CapturedLog {
        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }

        fn event(&self, event: &Event<'_>) {
            let mut line = String::new();
            event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| {
                write!(line, "{field}={value:?} ").unwrap();
            });
            self.0.lock().unwrap().push(line);
        }

        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }

        fn record(&self, _: &Id, _: &Record<'_>) {}
        fn record_follows_from(&self, _: &Id, _: &Id) {}
        fn enter(&self, _: &Id) {}
        fn exit(&self, _: &Id) {}
    }

    impl CapturedLog {
        /// Asserts that exactly one line was logged since the last call, and that it contains these substrings.
        #[track_caller]
        fn expect_one(&self, parts: &[&str]) {
            let lines = std::mem::take(&mut *self.0.lock().unwrap());
            let is_expected = lines.len() == 1 && parts.iter().all(|part| lines[0].contains(part));
            assert!(is_expected, "{lines:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_method_and_cause_is_logged_once_and_then_summarized() {
        let lines = CapturedLog::default();
        let _guard = tracing::subscriber::set_default(lines.clone());
        let summarizer = SlowLogSummarizer::default();
        let details = LogDetails {
            forward: Duration::from_millis(7),
            background: vec!["snapshot", "scrub"],
        };
        let disk = |ms| request(Duration::from_millis(ms));

        for ms in [150, 200, 900, 300] {
            summarizer.log(&disk(ms), &details);
        }
        lines.expect_one(&["slow request: this member's disk", "disk_ms=\"150.0\""]);

        let mut txn = disk(120);
        txn.method = "etcdserverpb.KV/Txn".to_owned();
        summarizer.log(&txn, &details);
        lines.expect_one(&[
            "slow request: this member's disk",
            "KV/Txn",
            "forward_ms=\"7.0\"",
            "snapshot,scrub",
        ]);

        let mut quorum = disk(1);
        quorum.parts.quorum = Duration::from_secs(1);
        summarizer.log(&quorum, &details);
        lines.expect_one(&["slow request: the leader or a majority"]);

        tokio::time::sleep(PERIOD + Duration::from_secs(1)).await;
        lines.expect_one(&["more slow requests: this member's disk", "count=3 ", "\"900.0\""]);

        summarizer.log(&disk(400), &details);
        tokio::time::sleep(PERIOD).await;
        lines.expect_one(&["more slow requests", "count=1 ", "\"400.0\""]);

        tokio::time::sleep(PERIOD).await;
        summarizer.log(&disk(500), &details);
        lines.expect_one(&["slow request: this member's disk", "disk_ms=\"500.0\""]);
    }
}
