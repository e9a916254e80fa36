//! Raises the cluster version when every member accepts a higher one.
//!
//! Members report their maximum version in heartbeat responses. The leader holds the membership change lock from its
//! decision until the new version is applied. Every member is therefore either included in the decision or added later,
//! when the peer handshake rejects earlier releases.

mod rules;

use crate::membership::{self, ClusterMember};
use crate::raft_handle::RaftHandle;
use almadia_command::{Author, Cause, ClusterVersion, ControlKind, LogIndex, Term};
use rules::{UpgradeBlocker, VersionSupport};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Intervals between the leader's checks, normally and while writes wait for the result.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const FIRST_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// A cluster is new below this log index. Its first writes wait for the version upgrade so that they get timestamps.
const NEW_CLUSTER_INDEX_MAX: LogIndex = LogIndex(32);

/// Maximum time that the first writes wait for an unresponsive member, which is then named in a log message.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(2);

/// The cluster version as one member sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterVersionStatus {
    /// The version that this member has applied.
    pub version: ClusterVersion,
    /// The highest version that this member accepts.
    pub version_max: ClusterVersion,
    /// A human-readable reason why the upgrade is blocked. Available only on the leader.
    pub hold: Option<String>,
}

/// Raises the cluster version on the leader, and delays the first writes of a new cluster until then.
pub(crate) struct VersionUpgrader {
    handle: RaftHandle,
    pub(crate) version_max: ClusterVersion,
    /// Held by the leader while it changes the membership or the version.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// Proposals wait until this leader has checked the version for the first time.
    delays_writes: watch::Sender<bool>,
    hold: Mutex<Option<UpgradeBlocker>>,
}

impl VersionUpgrader {
    pub(crate) fn new(handle: RaftHandle, version_max: ClusterVersion) -> Self {
        Self {
            handle,
            version_max: version_max.clamp(ClusterVersion::INITIAL, ClusterVersion::LATEST),
            changing: tokio::sync::Mutex::default(),
            delays_writes: watch::Sender::new(true),
            hold: Mutex::default(),
        }
    }

    fn admit_writes(&self) {
        self.delays_writes.send_replace(false);
    }

    fn hold(&self) -> MutexGuard<'_, Option<UpgradeBlocker>> {
        self.hold.lock().expect("no panic while the hold is locked")
    }

    pub(crate) fn status(&self) -> ClusterVersionStatus {
        ClusterVersionStatus {
            version: self.handle.view().cluster_version(),
            version_max: self.version_max,
            hold: self.hold().as_ref().map(UpgradeBlocker::to_string),
        }
    }

    /// Delays a new cluster's writes until the version is decided, or this member loses leadership of `term`.
    pub(crate) async fn wait_for_first_version(&self, term: Term) {
        if !*self.delays_writes.borrow() || self.is_latest_version() {
            return;
        }
        let (mut standing, mut delays) = (self.handle.standing.clone(), self.delays_writes.subscribe());
        tokio::select! {
            biased;
            _ = standing.wait_for(|standing| !standing.leading || standing.term != term) => {}
            _ = delays.wait_for(|delays| !delays) => {}
        }
    }

    /// Raises the version whenever this member leads, until it is the latest or consensus ends.
    pub(crate) async fn run(self: Arc<Self>) {
        while !self.is_latest_version()
            && let Some(term) = self.handle.next_leadership().await
        {
            self.raise_version_in(term).await;
            *self.hold() = None;
        }
        self.admit_writes();
    }

    async fn raise_version_in(&self, term: Term) {
        let elected_at = Instant::now();
        if self.handle.progress().last > NEW_CLUSTER_INDEX_MAX {
            self.admit_writes();
        } else if !self.is_latest_version() {
            self.handle.send_heartbeats().await;
        }
        let mut logged = None;
        while self.handle.leads_in(term) && !self.is_latest_version() {
            let hold = self.next_version(term, &self.handle.members()).err();
            if hold.is_none() {
                *self.hold() = None;
                // The next check tries again if this fails.
                let _ = self.raise_version(term).await;
            }
            let is_overdue = elected_at.elapsed() >= RESPONSE_WAIT_MAX;
            if let Some(reason) = hold.as_ref().filter(|hold| is_overdue || !hold.may_be_brief()) {
                self.admit_writes();
                if logged != hold {
                    let version = self.handle.view().cluster_version();
                    tracing::info!(%version, %reason, "the cluster version is not raised yet");
                    logged.clone_from(&hold);
                }
            }
            *self.hold() = hold;
            let is_urgent = !is_overdue && *self.delays_writes.borrow();
            sleep(if is_urgent {
                FIRST_CHECK_INTERVAL
            } else {
                CHECK_INTERVAL
            })
            .await;
        }
    }

    /// Rechecks under the lock, appends the entry and waits until it is applied. Returns `None` if a retry is needed.
    async fn raise_version(&self, term: Term) -> Option<()> {
        let _changing = self.changing.lock().await;
        // Entries of earlier leaders may raise the version or enable a downgrade.
        if self.handle.view().applied().1 != term {
            return None;
        }
        let time_ms = self.handle.clock().stamp_ms(term).await;
        // The metrics may lack the newest membership entry.
        let members = self
            .handle
            .raft
            .with_raft_state(|state| membership::list(state.membership_state.effective().membership()));
        let members = members.await.ok()?;
        let version = self.next_version(term, &members).ok()?;
        let (raise, author) = (ControlKind::RaiseVersion(version.0), Author::from(Cause::Cluster));
        let rejection = self
            .handle
            .append_control(term, raise, author.encode_bytes(), time_ms);
        let rejection = rejection.await.ok()?;
        self.admit_writes();
        while self.handle.view().cluster_version() < version {
            if !self.handle.leads_in(term) || rejection.has_happened() {
                return None;
            }
            sleep(FIRST_CHECK_INTERVAL).await;
        }
        Some(())
    }

    fn next_version(&self, term: Term, members: &[ClusterMember]) -> Result<ClusterVersion, UpgradeBlocker> {
        let named = |member: &ClusterMember| match member.info.name.as_str() {
            "" => (member.id.to_string(), self.support_of(member, term)),
            name => (name.to_owned(), self.support_of(member, term)),
        };
        let own = members.iter().find(|member| member.id == self.handle.own);
        let unlisted = || {
            (
                self.handle.own.to_string(),
                VersionSupport::UpTo(self.version_max),
            )
        };
        let mut supports = vec![own.map_or_else(unlisted, named)];
        supports.extend(
            members
                .iter()
                .filter(|member| member.id != self.handle.own)
                .map(named),
        );
        let view = self.handle.view();
        let is_downgrading = !view.downgrade().target().is_empty();
        rules::next_version(view.cluster_version(), is_downgrading, &supports)
    }

    fn support_of(&self, member: &ClusterMember, term: Term) -> VersionSupport {
        if member.id == self.handle.own {
            return VersionSupport::UpTo(self.version_max);
        }
        let info = &member.info;
        let is_unclaimed = (info.voter_to_be || !member.votes) && info.instance == 0;
        match self.handle.last_heartbeat(member.id.0, term) {
            Some(response) => response
                .version_max
                .map_or(VersionSupport::EarlierRelease, VersionSupport::UpTo),
            None if is_unclaimed && info.client_urls.is_empty() => VersionSupport::NotStarted,
            None => VersionSupport::Unreachable,
        }
    }

    fn is_latest_version(&self) -> bool {
        self.handle.view().cluster_version() >= ClusterVersion::LATEST
    }
}
