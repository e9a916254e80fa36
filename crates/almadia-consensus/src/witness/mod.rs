//! Lets one of two voters continue alone, with the permission of a witness.
//!
//! `detector.rs` decides when to try, and `takeover.rs` does it. Only the latter and `change.rs` affect safety, through
//! the rules in `almadia-witness`. `docs/internals/witness.md` describes the protocol.

mod detector;
mod local;
mod maintenance;
mod promotion;
mod register;
mod status;
pub(crate) mod takeover;

pub(crate) use local::LocalState;

use crate::cluster_version::VersionUpgrader;
use crate::elections::RestartVoteDelay;
use crate::error::ConsensusStopped;
use crate::idle::Ticker;
use crate::raft_handle::RaftHandle;
use crate::saved_term::SavedTerm;
use crate::state_machine::Raft;
use almadia_command::{ClusterId, MemberId};
use almadia_store::View;
use almadia_wal::Wal;
use almadia_witness::{PairRole, WitnessStore};
use promotion::PromotionGate;
use register::Register;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Interval between two checks of the local state.
const TICK: Duration = Duration::from_millis(100);

/// Maximum time for which the witness may delay the start or the stop of a member.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// The witness of a member.
#[derive(Clone)]
#[non_exhaustive]
pub struct WitnessOptions {
    store: Arc<dyn WitnessStore>,
    cluster: ClusterId,
    random: Arc<dyn Fn() -> u64 + Send + Sync>,
}

impl WitnessOptions {
    /// Creates the options. `random` provides the IDs of records.
    pub fn new(
        store: Arc<dyn WitnessStore>,
        cluster: ClusterId,
        random: Arc<dyn Fn() -> u64 + Send + Sync>,
    ) -> Self {
        Self {
            store,
            cluster,
            random,
        }
    }

    /// Stops a sole voter before its election if the witness shows that its data was rolled back.
    pub(crate) async fn check_start(
        &self,
        raft: &Raft,
        own: MemberId,
        view: &View,
    ) -> Result<(), ConsensusStopped> {
        let local = LocalState::load(raft, own, view).await?;
        if let PairRole::SoleVoter(id) = local.claimant.role
            && let Ok(Ok(stored)) = timeout(DELAY_MAX, Register::new(self.clone()).read(id)).await
            && let Err(rolled_back) = local.check_not_rolled_back(&stored.record)
        {
            // The rollback is the error to report.
            let _ = raft.shutdown().await;
            return Err(rolled_back);
        }
        Ok(())
    }
}

/// The parts of consensus that the witness's tasks use.
pub(crate) struct WitnessDependencies {
    pub(crate) handle: RaftHandle,
    pub(crate) wal: Wal,
    pub(crate) saved_term: SavedTerm,
    pub(crate) versions: Arc<VersionUpgrader>,
    pub(crate) ticker: Ticker,
    pub(crate) vote_delay: RestartVoteDelay,
    /// True while this member's state has diverged.
    pub(crate) rejects_entries: watch::Receiver<bool>,
}

/// The state that the witness's tasks share.
pub(crate) struct Witness {
    parts: WitnessDependencies,
    register: Register,
    promotion: PromotionGate,
    takeovers: AtomicU64,
    is_stopping: AtomicBool,
    /// Why the witness has stopped consensus.
    pub(crate) fatal: OnceLock<ConsensusStopped>,
}

impl Witness {
    /// Starts the tasks, which end with consensus.
    pub(crate) fn start(options: WitnessOptions, parts: WitnessDependencies) -> Arc<Self> {
        let mut standing = parts.handle.standing.clone();
        let witness = Arc::new(Self {
            parts,
            register: Register::new(options),
            promotion: PromotionGate::default(),
            takeovers: AtomicU64::new(0),
            is_stopping: AtomicBool::new(false),
            fatal: OnceLock::new(),
        });
        let running = witness.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = standing.wait_for(|_| false) => {}
                () = running.report_status() => {}
                () = running.take_over_when_needed() => {}
                () = running.maintain_record() => {}
                () = running.register.test_store() => {}
            }
        });
        witness
    }

    /// Stops this member from taking over, and asks its peer to. Returns false if it has asked before.
    pub(crate) fn announce_stop(&self) -> bool {
        let is_new = !self.is_stopping.swap(true, Ordering::Relaxed);
        self.publish_report(&self.local());
        is_new
    }

    /// Waits briefly for the peer to take over, which spares clients the time to detect the stop.
    pub(crate) async fn wait_for_takeover(&self) {
        let deadline = Instant::now() + DELAY_MAX;
        let is_expected =
            |local: LocalState| local.is_paired() && self.parts.handle.can_take_over(local.peer());
        while is_expected(self.local()) && Instant::now() < deadline {
            sleep(TICK / 10).await;
        }
    }

    fn local(&self) -> LocalState {
        LocalState::published(&self.parts.handle, &self.parts.wal)
    }

    /// Why this member must not claim, whatever the record says. Its claim would lock out a peer that can serve.
    fn impediment(&self) -> Option<&'static str> {
        let health = self.parts.handle.liveness.health();
        if self.is_stopping.load(Ordering::Relaxed) {
            Some("is stopping")
        } else if *self.parts.rejects_entries.borrow() {
            Some("is being repaired")
        } else {
            (!health.is_ready() || health.cannot_write).then_some("has a stalled or full disk")
        }
    }
}
