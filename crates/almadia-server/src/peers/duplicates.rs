//! Tracks the processes that use each member ID, and rejects copies of a member.
//!
//! The process that answers at a member's registered peer URLs is the member, and any other one is a duplicate. While
//! none answers there, the member may have moved, so its connections are accepted. `dialer/verify.rs` does the dialing.

use super::refusal::DUPLICATE_PREFIX;
use almadia_command::MemberId;
use almadia_member::handshake::{Hello, PeerProcess};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

/// Maximum time that a suspected duplicate's handshake waits for verification. If confirmed later, it is disconnected.
const VERDICT_WAIT_MAX: Duration = Duration::from_millis(800);

/// Time since the last handshake after which a process without connections is removed from the table.
const UNUSED_MAX: Duration = Duration::from_secs(10);

/// Maximum number of tracked processes. Further ones are not verified, and the oldest duplicate location is dropped.
const TRACKED_MAX: usize = 256;

/// A process that claims to be a member.
pub(super) type MemberClaim = (MemberId, PeerProcess);

/// Receives the verification result. Each connection holds one, so the receiver count is the connection count.
pub(super) type VerdictReceiver = watch::Receiver<VerificationResult>;

/// The result of dialing a member's registered peer URLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum VerificationResult {
    Pending,
    Unreachable,
    /// This process responded at the registered URL.
    Registered,
    /// Another process answered at this URL. The verdict is final.
    Duplicate(String),
}

/// The reason for rejecting a process as a duplicate member.
#[derive(Debug, thiserror::Error)]
pub(super) enum DuplicateError {
    #[error("{DUPLICATE_PREFIX}{name} has the ID of member {member}, which is already running at {url}")]
    Running {
        name: String,
        member: MemberId,
        url: String,
    },
    #[error(
        "{name} advertises the peer URLs of an earlier duplicate of member {member}, and does not answer at the \
         registered ones. If the member has moved, run \"almadia member update {member} --peer-urls=...\""
    )]
    Restarted { name: String, member: MemberId },
}

/// The processes that recently completed a handshake with this member.
#[derive(Debug, Default)]
pub(super) struct ProcessTable {
    state: Mutex<ProcessTableState>,
    arrived: Notify,
}

#[derive(Debug, Default)]
struct ProcessTableState {
    claims: BTreeMap<MemberClaim, Entry>,
    /// The claims whose verification has not started.
    new: Vec<MemberClaim>,
    /// Locations of known duplicates, so that one is not mistaken for a moved member if it and the original restart.
    duplicate_locations: VecDeque<(MemberId, u32)>,
}

#[derive(Debug)]
struct Entry {
    verdict: watch::Sender<VerificationResult>,
    last_handshake: Instant,
}

impl ProcessTable {
    /// Records a handshake. Returns `None` for a peer that cannot be verified.
    pub(super) fn track(&self, hello: &Hello, process: PeerProcess) -> Option<VerdictReceiver> {
        let (claim, state) = ((hello.from, process), &mut *self.state());
        let is_full = state.claims.len() >= TRACKED_MAX && !state.claims.contains_key(&claim);
        if hello.cluster.get() == 0 || is_full {
            return None;
        }
        let entry = state.claims.entry(claim).or_insert_with(|| {
            state.new.push(claim);
            self.arrived.notify_one();
            Entry {
                verdict: watch::Sender::new(VerificationResult::Pending),
                last_handshake: Instant::now(),
            }
        });
        entry.last_handshake = Instant::now();
        Some(entry.verdict.subscribe())
    }

    /// Like [`ProcessTable::track`], for inbound connections. Only suspected duplicates wait for verification.
    pub(super) async fn admit(
        &self,
        hello: &Hello,
        process: PeerProcess,
    ) -> Result<Option<VerdictReceiver>, DuplicateError> {
        let Some(mut receiver) = self.track(hello, process) else {
            return Ok(None);
        };
        let (name, member) = (hello.from_name.clone(), hello.from);
        let location = (member, process.location);
        let was_duplicate = self.state().duplicate_locations.contains(&location);
        let has_rival = self.state().has_rival((member, process));
        if was_duplicate || has_rival {
            let decided = receiver.wait_for(|verdict| *verdict != VerificationResult::Pending);
            let _ = timeout(VERDICT_WAIT_MAX, decided).await;
        }
        let verdict = receiver.borrow().clone();
        match verdict {
            VerificationResult::Duplicate(url) => {
                let locations = &mut self.state().duplicate_locations;
                locations.retain(|known| *known != location);
                locations.push_front(location);
                locations.truncate(TRACKED_MAX);
                Err(DuplicateError::Running { name, member, url })
            }
            VerificationResult::Pending | VerificationResult::Unreachable if was_duplicate => {
                Err(DuplicateError::Restarted { name, member })
            }
            _ => Ok(Some(receiver)),
        }
    }

    /// Waits for new claims to verify. Cancel safe.
    pub(super) async fn new_claims(&self) -> Vec<MemberClaim> {
        self.arrived.notified().await;
        std::mem::take(&mut self.state().new)
    }

    /// Whether the claim's verdict may change.
    pub(super) fn is_in_doubt(&self, claim: MemberClaim) -> bool {
        let state = self.state();
        state
            .claims
            .get(&claim)
            .is_some_and(|entry| match *entry.verdict.borrow() {
                VerificationResult::Pending | VerificationResult::Unreachable => true,
                // `member update` may have registered the rival.
                VerificationResult::Registered => state.has_rival(claim),
                VerificationResult::Duplicate(_) => false,
            })
    }

    pub(super) fn decide(&self, claim: MemberClaim, verdict: VerificationResult) {
        if let Some(entry) = self.state().claims.get(&claim) {
            entry.verdict.send_replace(verdict);
        }
    }

    /// Removes a process that appears to have exited. Returns whether it was removed.
    pub(super) fn forget_unused(&self, claim: MemberClaim) -> bool {
        let claims = &mut self.state().claims;
        let is_unused =
            |entry: &Entry| entry.verdict.is_closed() && entry.last_handshake.elapsed() >= UNUSED_MAX;
        claims.get(&claim).is_some_and(is_unused) && claims.remove(&claim).is_some()
    }

    fn state(&self) -> MutexGuard<'_, ProcessTableState> {
        self.state
            .lock()
            .expect("no task panics while it holds the table")
    }
}

impl ProcessTableState {
    /// Whether another process is connected under the same member ID.
    fn has_rival(&self, (member, process): MemberClaim) -> bool {
        let mut claims = self.claims.iter();
        claims.any(|(other, entry)| other.0 == member && other.1 != process && !entry.verdict.is_closed())
    }
}

/// Waits until the remote process is identified as a duplicate.
pub(super) async fn exposed(verdict: Option<VerdictReceiver>) {
    let is_duplicate = |verdict: &VerificationResult| matches!(verdict, VerificationResult::Duplicate(_));
    if let Some(mut verdict) = verdict
        && verdict.wait_for(is_duplicate).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}
