//! Sends unauthorized requests to every member and checks that they are rejected.
//!
//! A member that has not yet applied the entry enabling authentication may serve stale reads if it was already running
//! at that time, or if it has data but no leader. Writes must always be rejected.

use super::SharedClientState;
use super::authentication::{self, GUEST, connect};
use super::call::{WatchStream, call};
use crate::history::range_of;
use crate::rng::SeededRng;
use crate::world::directory::ServingMember;
use almadia_command::{Author, LogIndex};
use almadia_etcd::proto::etcdserverpb as pb;
use pb::maintenance_client::MaintenanceClient;
use std::time::Duration;
use tokio::time::sleep;

/// Polling interval, short enough for requests to reach a member before the leader's first entries.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Probability of an attempt at each poll. A member that has just started receives every kind of attempt.
const ATTEMPTS_PER_MILLE: u64 = 10;

/// Delay after enabling authentication. A member that is still not in the directory has not yet contacted a leader.
const START_MARGIN: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
enum UnauthorizedRequest {
    SerializableRead,
    Watch,
    Hash,
    LinearizableRead,
    Delete,
    /// A member update that bypasses the local permission check, as a joining member of an earlier release does.
    ForwardedMemberUpdate,
}

/// The observed state of a machine since authentication was enabled.
#[derive(Clone, Copy, Default)]
struct ObservedMachine {
    is_up: bool,
    was_down: bool,
}

/// Enables authentication, then sends unauthorized requests until the run ends.
pub(super) async fn run(common: SharedClientState, mut rng: SeededRng) {
    let Some(enabled_at) = authentication::enable(&common, &mut rng).await else {
        return;
    };
    common.trace.tell(
        common.now_us() / 1000,
        format!("authentication is enabled at {enabled_at}"),
    );
    sleep(START_MARGIN).await;
    let mut machines = vec![ObservedMachine::default(); common.machines];
    while !common.stops() {
        for (index, machine) in machines.iter_mut().enumerate() {
            let Some(entry) = common.directory.find(index) else {
                *machine = ObservedMachine {
                    is_up: false,
                    was_down: true,
                };
                continue;
            };
            let attempts = match std::mem::replace(&mut machine.is_up, true) {
                false => &UnauthorizedRequest::ALL[..],
                true if rng.per_mille(ATTEMPTS_PER_MILLE) => {
                    std::slice::from_ref(rng.pick(&UnauthorizedRequest::ALL))
                }
                true => &[],
            };
            for &attempt in attempts {
                let user = *rng.pick(&[None, Some(GUEST)]);
                let (target, breach, started_later) =
                    (entry.clone(), common.breach.clone(), machine.was_down);
                entry.process.spawn(async move {
                    if let Err(text) = attempt.check(&target, user, enabled_at, started_later).await {
                        breach.get_or_init(|| format!("m{index} {text}"));
                    }
                });
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl UnauthorizedRequest {
    const ALL: [Self; 6] = [
        Self::SerializableRead,
        Self::Watch,
        Self::Hash,
        Self::LinearizableRead,
        Self::Delete,
        Self::ForwardedMemberUpdate,
    ];

    async fn check(
        self,
        entry: &ServingMember,
        user: Option<&'static str>,
        enabled_at: LogIndex,
        started_later: bool,
    ) -> Result<(), String> {
        let applied = || entry.member.view().applied().0;
        let applied_before = applied();
        if !self.is_served(entry, user).await {
            return Ok(());
        }
        let is_local = matches!(self, Self::SerializableRead | Self::Watch | Self::Hash);
        let follows = entry.member.has_leader() && !entry.member.standing().borrow().leading;
        let is_isolated_with_data = !follows && applied() > LogIndex(0);
        if is_local && applied_before < enabled_at && (!started_later || is_isolated_with_data) {
            return Ok(());
        }
        Err(format!(
            "served {self:?} to {} at index {}; authentication was enabled at {enabled_at}",
            user.unwrap_or("an anonymous client"),
            applied()
        ))
    }

    async fn is_served(self, entry: &ServingMember, user: Option<&'static str>) -> bool {
        let channel = connect(entry.edge.clone(), user);
        match self {
            Self::SerializableRead | Self::LinearizableRead => {
                let mut range = range_of("k", "l");
                range.serializable = matches!(self, Self::SerializableRead);
                call(channel, &range.into()).await.is_ok()
            }
            Self::Watch => match WatchStream::open(channel, pb::WatchCreateRequest::default()).await {
                Ok(mut stream) => stream.next().await.is_some_and(|response| !response.canceled),
                Err(_) => false,
            },
            Self::Hash => MaintenanceClient::new(channel)
                .hash(pb::HashRequest {})
                .await
                .is_ok(),
            Self::Delete => {
                let delete = pb::DeleteRangeRequest {
                    key: "k1".into(),
                    ..Default::default()
                };
                call(channel, &delete.into()).await.is_ok()
            }
            Self::ForwardedMemberUpdate => {
                let member = &entry.member;
                let Some(target) = member.members().pop() else {
                    return false;
                };
                let author = Author::client(user.unwrap_or_default(), "", "10.0.0.2:1").encode_bytes();
                member
                    .update_member_by(author, target.id, target.info.peer_urls)
                    .await
                    .is_ok()
            }
        }
    }
}
