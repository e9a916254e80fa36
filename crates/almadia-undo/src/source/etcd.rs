//! Reads the uncompacted history of etcd, which has no times, authors or events.

use almadia_archive::key_range::contains;
use almadia_archive::point::RequestedPoint;
use almadia_client::cluster::{Cluster, RetryPolicy};
use almadia_client::error::CommandError;
use almadia_client::etcd_history::{RevisionWatch, current_header, is_compacted};
use almadia_client::key_range::{KeyRange, prefix_range};
use almadia_proto::almadia_v1::RevisionAtResponse;
use almadia_proto::etcdserverpb::RangeRequest;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::message;

use super::live::compaction_notice;
use super::{HistoryItem, HistoryQuery, HistoryVisitor, pager, tell_limits};

/// Answers in place of `RevisionAt`. The oldest revision is looked up only if the target is before it.
pub(super) async fn look_up(
    cluster: &Cluster,
    target: RequestedPoint,
) -> Result<RevisionAtResponse, CommandError> {
    let (current_revision, mut oldest_revision) = (current_header(cluster).await?.revision, 1);
    match target {
        RequestedPoint::Revision(revision)
            if revision < current_revision && is_compacted(cluster, revision).await? =>
        {
            oldest_revision = self::oldest_revision(cluster, &prefix_range(b"")).await?;
        }
        RequestedPoint::Revision(_) | RequestedPoint::Age(0) => {}
        RequestedPoint::Time(_) | RequestedPoint::Age(_) => return Err(no_times()),
    }
    Ok(message!(RevisionAtResponse {
        current_revision,
        oldest_revision
    }))
}

/// Returns the oldest readable revision, which only a watch reveals. It needs permission for no more than `keys`.
pub(super) async fn oldest_revision(cluster: &Cluster, keys: &KeyRange) -> Result<i64, CommandError> {
    let probe = RangeRequest {
        key: keys.key.clone(),
        revision: 1,
        ..RangeRequest::default()
    };
    match cluster.ask(RetryPolicy::Freely, probe, KvClient::range).await {
        Err(error) if pager::is_compacted(&error) => {
            let mut watch = RevisionWatch::open(cluster, keys, 1, false).await?;
            watch.next_past().await?.err().ok_or(error)
        }
        outcome => outcome.map(|_| 1),
    }
}

/// Passes the changes to `visit`, with a notice where some were compacted.
pub(super) async fn changes(
    cluster: &Cluster,
    query: &HistoryQuery,
    visit: HistoryVisitor<'_>,
) -> Result<(), CommandError> {
    if query.has_times() {
        return Err(no_times());
    }
    tell_limits(
        "etcd records only changes to keys, so times, authors and changes to users or leases are unknown",
    );
    let Some(keys) = &query.keys else { return Ok(()) };
    let last = query.last_revision.min(current_header(cluster).await?.revision);
    let (mut reached, mut open) = ((query.first_revision - 1).max(1), None);
    while reached < last {
        let watch = match &mut open {
            Some(watch) => watch,
            // One revision early, because etcd serves the compacted revision itself, but not all of it.
            closed => closed.insert(RevisionWatch::open(cluster, keys, reached, query.previous).await?),
        };
        let revisions = match watch.next_past().await? {
            Ok(revisions) => revisions,
            Err(compacted) if visit(HistoryItem::Notice(&compaction_notice(compacted)))?.is_break() => break,
            Err(compacted) => {
                (reached, open) = (compacted, None);
                continue;
            }
        };
        for mut revision in revisions
            .into_iter()
            .filter(|one| (reached + 1..=last).contains(&one.revision))
        {
            revision
                .changes
                .retain(|change| change.kv.as_ref().is_some_and(|pair| contains(keys, &pair.key)));
            if !revision.changes.is_empty() && visit(HistoryItem::Revision(&revision))?.is_break() {
                return Ok(());
            }
        }
        reached = watch.reached();
    }
    Ok(())
}

fn no_times() -> CommandError {
    CommandError::failed(
        "etcd does not record when a key changed: omit the time or specify a revision, or use --from to read an archive \
         that 'almadia backup follow' writes",
    )
}
