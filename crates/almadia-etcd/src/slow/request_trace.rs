//! Records a request's timestamps and key for the slow request log.
//!
//! The trace is task-local. Nothing is recorded outside its scope, such as in an established stream or a test.

use almadia_command::LogIndex;
use bytes::Bytes;
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;
use tokio::time::Instant;

tokio::task_local! {
    static TRACE: RefCell<RequestTrace>;
}

/// The timing trace of one request.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestTrace {
    /// The request's first key.
    pub(crate) key: Bytes,
    /// The log index of the request's command.
    pub(super) index: Option<LogIndex>,
    /// Start and end of the wait for the read barrier.
    pub(super) confirmed: Option<(Instant, Instant)>,
    /// Whether the response is chunked.
    pub(super) is_large: bool,
    /// Time spent in phases that the log's timestamps do not cover.
    pub(super) spent: LocalDurations,
    /// Time spent in bcrypt, which is slow by design. Excludes time spent queueing.
    pub(crate) hashing: Duration,
    /// Whether the request waits by design, for a lock or for space, and so never counts as slow.
    pub(crate) waits: bool,
}

impl RequestTrace {
    /// Returns whether the request has a log entry.
    pub(crate) fn is_logged(&self) -> bool {
        self.index.is_some()
    }

    /// Returns when the read barrier completed, if there was one.
    pub(crate) fn confirmed_at(&self) -> Option<Instant> {
        self.confirmed.map(|(_, at)| at)
    }
}

/// Time that a request spent outside of replication and read barriers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LocalDurations {
    /// Hashing a password.
    pub(crate) password: Duration,
    /// Changing the membership or the leader.
    pub(crate) change: Duration,
    /// Waiting for a response from the leader or another member.
    pub(crate) leader: Duration,
    /// Waiting for this member to catch up after its start, or for memory or a thread that other requests hold.
    pub(crate) queued: Duration,
    /// Waiting for the client to send the rest of the request.
    pub(crate) receiving: Duration,
}

/// The part of a [`RequestTrace`] that spans are built from. It omits the key, which shares its memory with the value.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TraceSnapshot {
    pub(crate) index: Option<LogIndex>,
    pub(crate) confirmed: Option<(Instant, Instant)>,
    pub(crate) spent: LocalDurations,
    pub(crate) waits: bool,
}

/// Returns the progress of the current request so far.
pub(crate) fn progress() -> TraceSnapshot {
    let read = |trace: &RequestTrace| TraceSnapshot {
        index: trace.index,
        confirmed: trace.confirmed,
        spent: trace.spent,
        waits: trace.waits,
    };
    TRACE.try_with(|trace| read(&trace.borrow())).unwrap_or_default()
}

/// Runs a request's future with a task-local trace, and returns the result with the trace.
pub(crate) async fn followed<A>(answer: impl Future<Output = A>) -> (A, RequestTrace) {
    TRACE
        .scope(RefCell::default(), async {
            let answer = answer.await;
            (answer, TRACE.with(RefCell::take))
        })
        .await
}

fn note(change: impl FnOnce(&mut RequestTrace)) {
    // Without a trace there is nothing to record.
    let _ = TRACE.try_with(|trace| change(&mut trace.borrow_mut()));
}

/// Records the request's key.
pub(crate) fn about(key: &Bytes) {
    note(|trace| trace.key = key.clone());
}

/// Records the log index of the applied command.
pub(crate) fn decided(index: LogIndex) {
    note(|trace| trace.index = Some(index));
}

/// Records that the read barrier has just completed.
pub(crate) fn confirmed(since: Instant) {
    note(|trace| trace.confirmed = Some((since, Instant::now())));
}

/// Marks the response as chunked.
pub(crate) fn is_large() {
    note(|trace| trace.is_large = true);
}

/// Marks the request as waiting by design, so that it never counts as slow.
pub(crate) fn waits() {
    note(|trace| trace.waits = true);
}

/// Attributes the future's duration to password handling.
pub(crate) async fn on_password<A>(work: impl Future<Output = A>) -> A {
    timed(work, |trace| &mut trace.spent.password).await
}

/// Attributes the future's duration to bcrypt.
pub(crate) async fn hashing<A>(work: impl Future<Output = A>) -> A {
    timed(work, |trace| &mut trace.hashing).await
}

/// Attributes the future's duration to a membership or leader change.
pub(crate) async fn on_change<A>(work: impl Future<Output = A>) -> A {
    timed(work, |trace| &mut trace.spent.change).await
}

/// Attributes the future's duration to a request to the leader or another member.
pub(crate) async fn on_leader<A>(work: impl Future<Output = A>) -> A {
    timed(work, |trace| &mut trace.spent.leader).await
}

/// Attributes the future's duration to queueing on this member.
pub(crate) fn queued<F: Future>(wait: Pin<&mut F>) -> impl Future<Output = F::Output> {
    timed_if_pending(wait, |spent| &mut spent.queued)
}

/// Attributes the future's duration to waiting for the client.
pub(crate) fn receiving<F: Future>(wait: Pin<&mut F>) -> impl Future<Output = F::Output> {
    timed_if_pending(wait, |spent| &mut spent.receiving)
}

/// Times a future only if it is pending, so that most requests read no clock and their future does not grow.
fn timed_if_pending<F: Future>(
    mut wait: Pin<&mut F>,
    part: fn(&mut LocalDurations) -> &mut Duration,
) -> impl Future<Output = F::Output> {
    let mut started_at = None;
    poll_fn(move |context| {
        let polled = wait.as_mut().poll(context);
        if polled.is_pending() {
            started_at.get_or_insert_with(Instant::now);
        } else if let Some(started_at) = started_at {
            note(|trace| *part(&mut trace.spent) += Instant::now() - started_at);
        }
        polled
    })
}

async fn timed<A>(work: impl Future<Output = A>, part: impl FnOnce(&mut RequestTrace) -> &mut Duration) -> A {
    let begun = Instant::now();
    let answer = work.await;
    note(|trace| *part(trace) += begun.elapsed());
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn trace_is_scoped_to_its_request() {
        about(&Bytes::from_static(b"nobody's"));
        let (answer, trace) = followed(async {
            about(&Bytes::from_static(b"k"));
            let (_, inner) = followed(async { decided(LogIndex(7)) }).await;
            assert_eq!((inner.index, inner.key.len()), (Some(LogIndex(7)), 0));
            42
        })
        .await;
        assert_eq!((answer, &trace.key[..], trace.index), (42, &b"k"[..], None));
    }
}
