//! Tests the links to peers, and carries diagnostic queries between the members' API layers.
//!
//! Queries and responses are opaque to the member. Nothing here runs unless an operator asks.

use super::{ReportOptions, ReportedEvent, address_of};
use crate::forward::wire;
use crate::leader::{LeaderRequestKind, LeaderResponse, LeaderResponseKind};
use crate::member::{Inner, Member};
use almadia_consensus::{ClusterMember, DialCause, Lane, Pipe};
use bytes::Bytes;
use std::pin::Pin;
use std::sync::Weak;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A link test ends with a round trip this fast. After slower ones it continues until its time limit, because they may
/// have waited for a busy member.
const FAST_ROUND_TRIP: Duration = Duration::from_millis(20);

/// A link test begins with this query, which no release knows. It exceeds a jumbo frame, so it reveals a link that
/// carries heartbeats but no entries, and it fits TCP's initial window, so it costs no round trip.
static PADDING: [u8; 10 << 10] = [0; _];

/// An encoded response, or `None` if there is none.
pub type InspectionFuture = Pin<Box<dyn Future<Output = Option<Bytes>> + Send>>;

/// Responds to a peer's query. It is called on the Raft runtime, so it must do its work elsewhere.
pub type QueryHandler = Box<dyn Fn(Bytes) -> InspectionFuture + Send + Sync>;

/// Examines the machine of a member that has these peers.
pub type HostInspector = Box<dyn Fn(Vec<ClusterMember>) -> InspectionFuture + Send + Sync>;

/// The diagnostic operations of a member.
pub struct MemberInspector(Member);

impl Member {
    /// Returns the diagnostic operations.
    pub fn inspector(&self) -> MemberInspector {
        MemberInspector(self.clone())
    }
}

impl MemberInspector {
    /// Registers the handler of [`MemberInspector::query`]. Only the first call has an effect.
    pub fn set_query_handler(&self, handler: QueryHandler) {
        self.0.inner.overview.query_handler.get_or_init(|| handler);
    }

    /// Registers the source of [`MemberInspector::host`]. Only the first call has an effect.
    pub fn set_host_inspector(&self, inspector: HostInspector) {
        self.0.inner.overview.host_inspector.get_or_init(|| inspector);
    }

    /// Examines this member's machine.
    pub async fn host(&self, peers: Vec<ClusterMember>) -> Option<Bytes> {
        self.0.inner.overview.host_inspector.get()?(peers).await
    }

    /// Updates [`Member::witness_status`] within `limit`.
    pub async fn test_witness(&self, limit: Duration) {
        self.0.consensus().probe_witness(limit).await;
    }

    /// Returns the whole event log, oldest first.
    pub fn events(&self) -> Vec<ReportedEvent> {
        self.0.reported_events(0, crate::event_log::EVENTS_MAX)
    }

    /// Sends a query to a peer. Returns `None` if the peer is unreachable or runs an earlier release. The caller must
    /// apply a timeout.
    pub async fn query(&self, peer: &ClusterMember, query: Bytes) -> Option<Bytes> {
        let mut pipe = self.dial(peer).await.ok()?;
        match wire::ask(&mut pipe, 1, LeaderRequestKind::Inspect(query)).await? {
            LeaderResponseKind::Inspection(response) => Some(response),
            _ => None,
        }
    }

    /// Opens a new connection to a peer, and returns its shortest round-trip time.
    ///
    /// # Errors
    /// Says why the peer did not respond within `limit`.
    pub async fn test_link(&self, peer: &ClusterMember, limit: Duration) -> Result<Duration, String> {
        let (mut times, mut is_connected) = (Vec::new(), false);
        let test = async {
            let mut pipe = self.dial(peer).await?;
            is_connected = true;
            wire::send_request(
                &mut pipe,
                1,
                LeaderRequestKind::Inspect(Bytes::from_static(&PADDING)),
            )
            .await;
            for number in 2.. {
                let began = Instant::now();
                let request = LeaderRequestKind::StatusQuery(ReportOptions::default());
                let response = wire::ask(&mut pipe, number, request).await;
                response.ok_or("the peer closed the connection")?;
                times.push(began.elapsed());
                if began.elapsed() <= FAST_ROUND_TRIP {
                    break;
                }
            }
            Ok::<(), String>(())
        };
        let error = match timeout(limit, test).await {
            Ok(Err(error)) => error,
            _ if is_connected => format!("connected, but a large message had no response within {limit:?}"),
            _ => format!("no response within {limit:?}"),
        };
        times.into_iter().min().ok_or(error)
    }

    async fn dial(&self, peer: &ClusterMember) -> Result<Pipe, String> {
        let dialed = self
            .0
            .inner
            .overview
            .network()
            .dial_new(address_of(peer), Lane::Forward);
        dialed.await.map_err(|error| error.to_string())
    }
}

/// Returns why [`MemberInspector::test_link`] could not connect to a peer.
pub fn dial_cause(inspector: &MemberInspector, peer: &ClusterMember) -> Option<DialCause> {
    inspector.0.inner.overview.network().dial_cause(peer.id)
}

/// Reads the data files that a restart needs. Returns `None` if the member is stopping.
pub async fn test_data_files(inspector: &MemberInspector) -> Option<Result<(), String>> {
    crate::file_test::run(&inspector.0).await
}

/// Handles a peer's query.
pub(crate) async fn handle_query(member: &Weak<Inner>, query: Bytes) -> Option<LeaderResponse> {
    let response = member.upgrade()?.overview.query_handler.get()?(query);
    let kind = Some(LeaderResponseKind::Inspection(response.await?));
    Some(LeaderResponse { kind })
}
