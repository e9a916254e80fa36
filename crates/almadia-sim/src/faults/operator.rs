//! Adds, removes and replaces members, as an operator does from outside.
//!
//! It asks any member that answers, as a client would, and never gives up: power may be off everywhere for longer than any number
//! of attempts, and a member that starts without having been added waits for ever.

use crate::trace::Trace;
use crate::world::directory::Directory;
use crate::world::net::Net;
use almadia_command::MemberId;
use almadia_member::{Member, MemberChangeError, MembershipRefusal};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The longest that one attempt may take.
const ATTEMPT_MAX: Duration = Duration::from_secs(8);

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(300);

/// A change of the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    /// Replaces the lost member of a machine, if it had one, by a new member with an empty disk.
    Replace(usize, Option<MemberId>),
    /// Removes the member of a machine.
    Remove(usize, MemberId),
}

/// What the simulated cluster has to do now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wish {
    /// Start this machine's process, to join.
    Start(usize),
}

/// The open jobs and wishes.
#[derive(Default)]
struct Desk {
    jobs: VecDeque<Job>,
    wishes: Vec<Wish>,
    is_busy: bool,
}

/// Changes the membership. Clones share their state.
#[derive(Clone)]
pub struct Operator {
    desk: Arc<Mutex<Desk>>,
    directory: Directory,
    trace: Trace,
    /// The machine whose member is added as a learner.
    replica: Option<usize>,
}

impl Operator {
    /// Creates an operator that asks the members in this directory.
    pub fn new(directory: Directory, trace: Trace, replica: Option<usize>) -> Self {
        Self {
            desk: Arc::default(),
            directory,
            trace,
            replica,
        }
    }

    fn desk(&self) -> MutexGuard<'_, Desk> {
        self.desk
            .lock()
            .expect("no task panics while holding the operator's jobs")
    }

    /// Adds a job.
    pub fn wants(&self, job: Job) {
        self.desk().jobs.push_back(job);
    }

    /// Takes what the simulated cluster has to do now.
    pub fn wishes(&self) -> Vec<Wish> {
        std::mem::take(&mut self.desk().wishes)
    }

    /// Whether no job is left.
    pub fn is_idle(&self) -> bool {
        let desk = self.desk();
        !desk.is_busy && desk.jobs.is_empty()
    }

    /// Works off the jobs for ever, on the clients' runtime.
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

    async fn work(&self, job: Job) {
        match job {
            Job::Remove(_, id) => self.remove(id).await,
            Job::Replace(machine, old) => {
                if let Some(old) = old {
                    self.remove(old).await;
                }
                self.add(machine).await;
                self.desk().wishes.push(Wish::Start(machine));
            }
        }
    }

    /// Removes a member; returns when that is certain.
    async fn remove(&self, id: MemberId) {
        for attempt in 0.. {
            let up = self.directory.up();
            if let Some(machine) = up.get(attempt % up.len().max(1))
                && let Some(entry) = self.directory.get(*machine)
            {
                let asked = entry
                    .process
                    .spawn(async move { entry.member.remove_member(id).await });
                match timeout(ATTEMPT_MAX, asked).await {
                    Ok(Ok(Ok(_)))
                    | Ok(Ok(Err(MemberChangeError::Refused(MembershipRefusal::MemberNotFound)))) => {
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
                && let Some(entry) = self.directory.get(*asked)
            {
                let asked = entry.process.spawn(add_once(
                    entry.member,
                    vec![Net::url(machine)],
                    self.replica == Some(machine),
                ));
                let answered = timeout(ATTEMPT_MAX, asked).await;
                if let Ok(Ok(Ok(()) | Err(MemberChangeError::Refused(MembershipRefusal::PeerUrlTaken)))) =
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

/// Asks one member to add a member.
///
/// The response to an earlier request may be lost, and a repeated request may be rejected for another reason than that the member
/// is there already: so this reads the list first. Only an up-to-date list counts: an old one may still hold a removed member with
/// the same URL.
async fn add_once(member: Member, urls: Vec<String>, is_learner: bool) -> Result<(), MemberChangeError> {
    if member.read_barrier().await.is_ok() && member.members().iter().any(|one| one.info.peer_urls == urls) {
        return Ok(());
    }
    member.add_member(urls, is_learner).await.map(|_| ())
}
