//! Traces one request: timestamps and key, for the log of slow requests.
//!
//! The trace belongs to the request's task; without one (a stream that has begun, tests) nothing is recorded.

use almadia_command::LogIndex;
use bytes::Bytes;
use std::cell::RefCell;
use std::time::Duration;
use tokio::time::Instant;

tokio::task_local! {
    static TRACE: RefCell<RequestTrace>;
}

/// The trail of one request.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestTrace {
    /// Its key, or the first of them.
    pub(super) key: Bytes,
    /// The log index of its command.
    pub(super) index: Option<LogIndex>,
    /// It waited for the confirmation that it reads the newest from then until then.
    pub(super) confirmed: Option<(Instant, Instant)>,
    /// Its response is chunked.
    pub(super) is_large: bool,
    /// Time with a name that the log's timestamps do not give.
    pub(super) spent: Spent,
    /// Time in bcrypt, which is slow on purpose; the wait for a turn is not part of it.
    pub(super) hashing: Duration,
    /// It was asked to wait, for a turn or for space: that says nothing about this member.
    pub(crate) waits: bool,
}

impl RequestTrace {
    /// Whether its command is in the log.
    pub(crate) fn is_logged(&self) -> bool {
        self.index.is_some()
    }

    /// Since when it could read the newest, if it had that confirmed.
    pub(crate) fn confirmed_at(&self) -> Option<Instant> {
        self.confirmed.map(|(_, at)| at)
    }
}

/// Time that a request spent on something that is neither a place in the log nor a confirmation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Spent {
    /// Hashing a password.
    pub(crate) password: Duration,
    /// Changing the membership or the leader.
    pub(crate) change: Duration,
    /// Asking the leader for what only it knows.
    pub(crate) leader: Duration,
}

/// Carries a request's trail while it is answered.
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

/// The request is about this key.
pub(crate) fn about(key: &Bytes) {
    note(|trace| trace.key = key.clone());
}

/// Its command was applied.
pub(crate) fn decided(index: LogIndex) {
    note(|trace| trace.index = Some(index));
}

/// Its read was confirmed just now.
pub(crate) fn confirmed(since: Instant) {
    note(|trace| trace.confirmed = Some((since, Instant::now())));
}

/// The response is chunked.
pub(crate) fn is_large() {
    note(|trace| trace.is_large = true);
}

/// It waits because it was asked to, and is not slow however long that takes.
pub(crate) fn waits() {
    note(|trace| trace.waits = true);
}

/// Spends its time on a password.
pub(crate) async fn on_password<A>(work: impl Future<Output = A>) -> A {
    timed(work, |trace| &mut trace.spent.password).await
}

/// Spends its time in bcrypt.
pub(crate) async fn hashing<A>(work: impl Future<Output = A>) -> A {
    timed(work, |trace| &mut trace.hashing).await
}

/// Spends its time on a change of the cluster.
pub(crate) async fn on_change<A>(work: impl Future<Output = A>) -> A {
    timed(work, |trace| &mut trace.spent.change).await
}

/// Spends its time on a question to the leader.
pub(crate) async fn on_leader<A>(work: impl Future<Output = A>) -> A {
    timed(work, |trace| &mut trace.spent.leader).await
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
    async fn a_trail_belongs_to_its_request() {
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
