//! Adds, removes and replaces members like an external operator.
//!
//! It sends requests to any available member and retries indefinitely: a full power outage can outlast any number of
//! attempts, and a member that starts without having been added waits forever.

use crate::trace::Trace;
use crate::world::directory::Directory;
use crate::world::net::Net;
use almadia_command::MemberId;
use almadia_member::internal::{MembershipChange, RequestError, change_membership};
use almadia_member::{Member, MembershipRefusal};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Timeout for one attempt.
const ATTEMPT_MAX: Duration = Duration::from_secs(8);

/// Delay between attempts.
const PAUSE: Duration = Duration::from_millis(300);

/// A membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipJob {
    /// Adds a member with an empty disk on this machine, replacing the machine's lost member if there is one.
    Replace(usize, Option<MemberId>),
    /// Removes the member of a machine.
    Remove(usize, MemberId),
}

/// An action that the operator requests from the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorAction {
    /// Starts this machine's process so that it joins the cluster.
    Start(usize),
}

/// The operator's pending jobs and actions.
#[derive(Default)]
struct OperatorQueue {
    jobs: VecDeque<MembershipJob>,
    wishes: Vec<OperatorAction>,
    is_busy: bool,
}

/// Changes the membership. Clones share their state.
#[derive(Clone)]
pub struct Operator {
    desk: Arc<Mutex<OperatorQueue>>,
    directory: Directory,
    trace: Trace,
    /// The machine whose member is added as a learner.
    replica: Option<usize>,
}

impl Operator {
    /// Creates an operator that sends requests to the members in `directory`.
    pub fn new(directory: Directory, trace: Trace, replica: Option<usize>) -> Self {
        Self {
            desk: Arc::default(),
            directory,
            trace,
            replica,
        }
    }

    fn desk(&self) -> MutexGuard<'_, OperatorQueue> {
        self.desk
            .lock()
            .expect("no task panics while holding the operator's jobs")
    }

    /// Enqueues a job.
    pub fn wants(&self, job: MembershipJob) {
        self.desk().jobs.push_back(job);
    }

    /// Takes the pending actions.
    pub fn wishes(&self) -> Vec<OperatorAction> {
        std::mem::take(&mut self.desk().wishes)
    }

    /// Returns whether all jobs have finished.
    pub fn is_idle(&self) -> bool {
        let desk = self.desk();
        !desk.is_busy && desk.jobs.is_empty()
    }

    /// Processes jobs forever on the clients' runtime.
    pub async fn run(self) {
        loop {
            let job = {
                let mut desk = self.desk();
                let job = desk.jobs.pop_front();
                desk.is_busy = job.is_some();
                job
            };
            match job {
                None => sleep(PAUSE).await,
                Some(job) => self.work(job).await,
            }
        }
    }

    async fn work(&self, job: MembershipJob) {
        match job {
            MembershipJob::Remove(_, id) => self.remove(id).await,
            MembershipJob::Replace(machine, old) => {
                if let Some(old) = old {
                    self.remove(old).await;
                }
                self.add(machine).await;
                self.desk().wishes.push(OperatorAction::Start(machine));
            }
        }
    }

    /// Removes a member, retrying until the removal is confirmed.
    async fn remove(&self, id: MemberId) {
        for attempt in 0.. {
            let up = self.directory.up();
            if let Some(machine) = up.get(attempt % up.len().max(1))
                && let Some(entry) = self.directory.find(*machine)
            {
                let asked = entry.process.spawn(async move {
                    change_membership(&entry.member, Bytes::new(), MembershipChange::Remove(id)).await
                });
                match timeout(ATTEMPT_MAX, asked).await {
                    Ok(Ok(Ok(_)))
                    | Ok(Ok(Err(RequestError::Membership(MembershipRefusal::MemberNotFound)))) => {
                        self.trace.note(&[id.0, attempt as u64]);
                        return;
                    }
                    _ => {}
                }
            }
            sleep(PAUSE).await;
        }
    }

    async fn add(&self, machine: usize) {
        for attempt in 0.. {
            let up = self.directory.up();
            if let Some(asked) = up.get(attempt % up.len().max(1))
                && let Some(entry) = self.directory.find(*asked)
            {
                let asked = entry.process.spawn(add_once(
                    entry.member,
                    vec![Net::url(machine)],
                    self.replica == Some(machine),
                ));
                let answered = timeout(ATTEMPT_MAX, asked).await;
                if let Ok(Ok(Ok(()) | Err(RequestError::Membership(MembershipRefusal::PeerUrlTaken)))) =
                    answered
                {
                    self.trace.note(&[machine as u64, attempt as u64]);
                    return;
                }
            }
            sleep(PAUSE).await;
        }
    }
}

/// Makes one attempt to add a member.
///
/// Reads the member list first, because an earlier response may have been lost and a retry may be rejected for an
/// unrelated reason. The read must be linearizable, because a stale list may contain a removed member with the same
/// URL.
async fn add_once(member: Member, urls: Vec<String>, is_learner: bool) -> Result<(), RequestError> {
    if member.read_barrier().await.is_ok() && member.members().iter().any(|one| one.info.peer_urls == urls) {
        return Ok(());
    }
    let change = MembershipChange::Add {
        peer_urls: urls,
        is_learner,
    };
    change_membership(&member, Bytes::new(), change).await.map(|_| ())
}
