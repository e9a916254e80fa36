//! Schedules the writing of the retained history, and closes its gaps from peers.
//!
//! A member has gaps after it has joined, received a snapshot, or found a corrupt file. Maintenance removes old files.

pub(crate) mod removal;

use crate::forward::wire::ask;
use crate::leader::{LeaderRequestKind, LeaderResponse, LeaderResponseKind};
use crate::member::{Inner, Member};
use crate::overview::address_of;
use crate::start::MemberOptions;
use almadia_consensus::{BOOTSTRAP_POSITION, BackgroundJob, Lane, PeerAddress, Urgency};
use almadia_pacing::Backoff;
use almadia_store::View;
use almadia_store::disk::{DiskStore, HistoryChunkRequest};
use std::sync::Weak;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Polling interval for compactions that have overtaken the files.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Interval between files. It is below Kubernetes' compaction delay, and most changes are still in memory.
const WRITE_INTERVAL: Duration = Duration::from_secs(60);

/// Polling interval for gaps, and the longest delay before the peers are asked for the same gap again.
const GAP_INTERVAL: Duration = Duration::from_secs(2);
const GAP_RETRY_MAX: Duration = Duration::from_secs(120);

/// Timeout for a connection or a chunk, after which the next peer is tried.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// What a member knows about its retained history beyond the files.
pub(crate) struct RetentionState {
    is_cluster_new: bool,
    /// The last gap that could not be closed.
    failed: watch::Sender<Option<(HistoryChunkRequest, CopyFailure)>>,
}

/// Why a gap stays open. Among the results of several peers, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CopyFailure {
    /// The peer does not have the changes.
    Absent,
    Interrupted,
    /// This member cannot store the peer's file.
    Rejected,
}

impl RetentionState {
    pub(crate) fn new(options: &MemberOptions) -> Self {
        let is_log_new = options
            .wal
            .last()
            .is_none_or(|last| last.index <= BOOTSTRAP_POSITION.0);
        Self {
            is_cluster_new: is_log_new && !options.founders.is_empty(),
            failed: watch::Sender::new(None),
        }
    }
}

/// Whether the cluster began with this start of the member: by a bootstrap, a restore or an import.
pub fn is_cluster_new(member: &Member) -> bool {
    member.inner.retention.is_cluster_new
}

/// Whether a peer may have retained history that this member lacks.
pub fn is_history_incomplete(member: &Member) -> bool {
    member.members().len() > 1 && missing_unless(member, CopyFailure::Absent).is_some()
}

/// Runs until consensus stops.
pub(crate) async fn run(member: Member) {
    tokio::select! {
        biased;
        _ = member.consensus().ended() => {}
        _ = write(&member) => {}
        _ = close_gaps(&member) => {}
        _ = discard_diverged(&member) => {}
    }
}

/// Runs a job on the storage thread with the latest view. Returns `None` if the member is stopping.
async fn on_storage<T: Send + 'static>(
    member: &Member,
    urgency: Urgency,
    job: impl FnOnce(&mut DiskStore, &View) -> T + Send + 'static,
) -> Option<T> {
    let newest = member.consensus().newest_view();
    let done = member
        .inner
        .storage
        .keeper()
        .run(move |files| job(files, &newest.load()));
    member
        .scheduler()
        .run(BackgroundJob::RetainedHistory, urgency, done)
        .await
        .ok()
}

async fn write(member: &Member) -> Option<()> {
    let (mut written_at, mut has_more) = (Instant::now(), false);
    loop {
        if !has_more {
            member.consensus().next_tick(POLL_INTERVAL).await;
        }
        let is_overdue = member.view().is_history_overdue();
        if has_more || is_overdue || written_at.elapsed() >= WRITE_INTERVAL {
            written_at = Instant::now();
            let urgency = if is_overdue { Urgency::High } else { Urgency::Low };
            let has_work = is_overdue || member.view().retains_history();
            has_more = has_work && on_storage(member, urgency, DiskStore::retain_history).await?;
        }
    }
}

/// The history of a member whose state has diverged may be wrong too.
async fn discard_diverged(member: &Member) -> Option<()> {
    loop {
        member.fenced().await;
        let mut is_fenced = true;
        while is_fenced {
            member.consensus().next_tick(POLL_INTERVAL).await;
            is_fenced = member.is_fenced();
            if member.view().retains_history() {
                on_storage(member, Urgency::High, |files, _| files.discard_retained_history()).await?;
            }
        }
    }
}

fn missing(member: &Member) -> Option<HistoryChunkRequest> {
    let missing = member.view().missing_history(member.now_ms().unwrap_or(0));
    missing.filter(|_| !member.is_fenced())
}

fn missing_unless(member: &Member, failure: CopyFailure) -> Option<HistoryChunkRequest> {
    missing(member).filter(|gap| *member.inner.retention.failed.borrow() != Some((*gap, failure)))
}

async fn close_gaps(member: &Member) -> Option<()> {
    let mut backoff = Backoff::new(GAP_INTERVAL, GAP_RETRY_MAX);
    let (mut unavailable, mut retry_at) = (None, Instant::now());
    loop {
        member.consensus().next_tick(GAP_INTERVAL).await;
        match missing(member) {
            None => continue,
            gap if gap != unavailable => backoff.reset(),
            _ if Instant::now() < retry_at => continue,
            _ => {}
        }
        unavailable = missing(member);
        let mut failure = CopyFailure::Absent;
        for peer in member
            .consensus()
            .members()
            .iter()
            .filter(|peer| peer.id != member.id())
        {
            let own = copy_from(member, address_of(peer)).await;
            failure = failure.max(own.unwrap_or(CopyFailure::Interrupted));
        }
        if failure != CopyFailure::Interrupted {
            member
                .inner
                .retention
                .failed
                .send_replace(unavailable.map(|gap| (gap, failure)));
        }
        on_storage(member, Urgency::Low, |files, _| files.abandon_history_copy()).await?;
        retry_at = Instant::now() + backoff.advance();
    }
}

/// Copies files, newest first, until none is missing or the peer cannot supply the next one.
async fn copy_from(member: &Member, peer: PeerAddress) -> Option<CopyFailure> {
    let mut gap = missing(member)?;
    let network = member.inner.overview.network();
    let mut pipe = timeout(PEER_TIMEOUT, network.dial(peer, Lane::Forward))
        .await
        .ok()?
        .ok()?;
    let mut request = gap;
    for number in 1.. {
        let asked = ask(&mut pipe, number, LeaderRequestKind::ReadHistory(request));
        let Some(LeaderResponseKind::History(chunk)) = timeout(PEER_TIMEOUT, asked).await.ok()? else {
            return (number == 1 && !pipe.receive.is_closed()).then_some(CopyFailure::Absent);
        };
        let write =
            move |files: &mut DiskStore, view: &View| files.write_history_chunk(view, &request, &chunk);
        match on_storage(member, Urgency::Normal, write).await? {
            Ok(Some(next)) => request = next,
            Ok(None) => {
                gap = missing(member).filter(|next| *next != gap)?;
                request = gap;
            }
            Err(error) => {
                tracing::debug!(%error, "failed to copy retained history from a peer");
                return Some(CopyFailure::Rejected);
            }
        }
    }
    None
}

/// Tells a peer which file this member has yet to copy, if any.
pub(crate) fn send_gap(member: &Weak<Inner>) -> Option<LeaderResponse> {
    let inner = member.upgrade()?;
    let gap = missing_unless(&Member { inner }, CopyFailure::Rejected)?;
    Some(LeaderResponse {
        kind: Some(LeaderResponseKind::HistoryGap(gap)),
    })
}

/// Handles a peer's request. A diverged member sends nothing.
pub(crate) async fn send_chunk(member: &Weak<Inner>, request: HistoryChunkRequest) -> Option<LeaderResponse> {
    let member = Some(Member {
        inner: member.upgrade()?,
    })
    .filter(|member| !member.is_fenced())?;
    let chunk = on_storage(&member, Urgency::Normal, move |files, _| {
        files.read_history_chunk(&request)
    })
    .await??;
    Some(LeaderResponse {
        kind: Some(LeaderResponseKind::History(chunk)),
    })
}
