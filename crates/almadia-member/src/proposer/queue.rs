//! Queues commands for the proposer, and waits for their outcomes.

use super::backlog::{Backlog, QueuedCommand};
use crate::admission::{Admission, WriteClass};
use crate::fair_queue::ClientId;
use crate::member::AppliedCommand;
use crate::metrics::RequestMetrics;
use crate::request_error::RequestError;
use crate::waiters::{ProposalResult, ProposalWaiters};
use almadia_command::planted::Mutant;
use almadia_command::{Command, Entry};
use almadia_consensus::OwnOutcome;
use almadia_metrics::Gauge;
use bytes::Bytes;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// Delay before retrying a proposal lost in a leader change, which gives the new leader time to become ready.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// An encoded command, with its waiting caller and the time at which it was queued.
#[derive(Debug)]
pub(super) struct QueuedProposal {
    pub(super) bytes: Bytes,
    pub(super) tx: oneshot::Sender<ProposalResult>,
    pub(super) since: Instant,
    pub(super) class: WriteClass,
}

/// The state that the callers share with the proposer.
#[derive(Debug, Default)]
pub(super) struct ProposerInbox {
    backlog: Mutex<Backlog<QueuedProposal>>,
    pub(super) admission: Arc<Admission>,
    pub(super) window_bytes: Gauge,
}

impl ProposerInbox {
    pub(super) fn backlog(&self) -> MutexGuard<'_, Backlog<QueuedProposal>> {
        self.backlog
            .lock()
            .expect("no task panics while holding the backlog")
    }

    /// Drops all queued commands, so that their callers learn that the member has stopped.
    pub(super) fn clear(&self) {
        *self.backlog() = Backlog::default();
    }
}

/// Proposes single commands and waits for their outcomes. Cheap to clone.
#[derive(Clone)]
pub struct ProposalQueue {
    pub(super) inbox: Arc<ProposerInbox>,
    /// Wakes the proposer, which exits when the last clone is dropped.
    pub(super) wake: mpsc::Sender<()>,
    pub(super) timeout: Duration,
    pub(super) waiters: Arc<ProposalWaiters>,
}

impl ProposalQueue {
    /// The number of commands in the queue.
    pub fn queued(&self) -> usize {
        self.inbox.backlog().len()
    }

    /// Returns the number of proposed commands that are waiting for an outcome.
    pub fn undecided(&self) -> usize {
        self.waiters.undecided()
    }

    /// The current limit on the bytes in flight.
    pub(crate) fn window_bytes(&self) -> u64 {
        self.inbox.window_bytes.get()
    }

    /// Returns the metrics of commands and reads.
    pub fn metrics(&self) -> &RequestMetrics {
        &self.waiters.metrics
    }

    /// The checks that a client's command must pass before it is queued.
    pub(crate) fn admission(&self) -> &Arc<Admission> {
        &self.inbox.admission
    }

    /// Proposes a client's command. It is rejected if the queue overflows and this client has the largest backlog.
    pub(crate) async fn try_propose(
        &self,
        bytes: &Bytes,
        client: ClientId,
        class: WriteClass,
        timeout: Duration,
    ) -> Result<AppliedCommand, RequestError> {
        let attempts = async {
            loop {
                match await_result(self.enqueue(bytes, client, class)).await {
                    Some(ProposalResult::Applied(OwnOutcome {
                        outcome, index, term, ..
                    })) => return Ok(AppliedCommand { outcome, index, term }),
                    Some(ProposalResult::Lost) => self.waiters.metrics.proposals_lost.inc(),
                    // The cluster's own commands bound their number themselves, so they wait.
                    Some(ProposalResult::Rejected(RequestError::Busy)) if client == ClientId::CLUSTER => {}
                    Some(ProposalResult::Rejected(error)) => return Err(error),
                    Some(ProposalResult::Unknown) => return Err(RequestError::TimedOut),
                    None => return Err(RequestError::Stopped),
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        let outcome = tokio::time::timeout(timeout, attempts).await;
        if Mutant::TimeoutAsRefusal.is_planted() && outcome.is_err() {
            return Err(RequestError::Busy);
        }
        let outcome = outcome.unwrap_or(Err(RequestError::TimedOut));
        if outcome.is_err() {
            self.waiters.metrics.proposals_failed.inc();
        }
        outcome
    }

    /// Proposes an internal command. Fair queueing treats internal commands as a separate user.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn propose(&self, command: &Command) -> Result<AppliedCommand, RequestError> {
        let bytes = Entry::from(command.clone()).encode_bytes();
        self.try_propose(&bytes, ClientId::CLUSTER, WriteClass::default(), self.timeout)
            .await
    }

    /// Returns true if the member is stopping.
    pub fn is_closed(&self) -> bool {
        self.wake.is_closed()
    }

    fn enqueue(
        &self,
        bytes: &Bytes,
        client: ClientId,
        class: WriteClass,
    ) -> oneshot::Receiver<ProposalResult> {
        let (tx, rx) = oneshot::channel();
        let queued = QueuedCommand {
            priority: class.priority,
            client,
            bytes: bytes.len() as u64,
            visited_keys: class.visited_keys,
            produced_bytes: class.produced_bytes,
            command: QueuedProposal {
                bytes: bytes.clone(),
                tx,
                since: Instant::now(),
                class,
            },
        };
        let (shed, is_ready) = {
            let mut backlog = self.inbox.backlog();
            (backlog.push(queued), backlog.is_ready())
        };
        for queued in shed {
            let _ = queued
                .command
                .tx
                .send(ProposalResult::Rejected(RequestError::Busy));
        }
        if is_ready && let Err(mpsc::error::TrySendError::Closed(())) = self.wake.try_send(()) {
            self.inbox.clear();
        }
        rx
    }
}

/// Waits for the result of one attempt. Returns `None` if the command was dropped while queued. A command with a ticket
/// always gets a result, even if the [`ProposalWaiters`] are dropped.
async fn await_result(rx: oneshot::Receiver<ProposalResult>) -> Option<ProposalResult> {
    if Mutant::RetryUnknown.is_planted() {
        let result = tokio::time::timeout(Duration::from_millis(200), rx).await;
        return result.unwrap_or(Ok(ProposalResult::Lost)).ok();
    }
    rx.await.ok()
}
