//! Tests which clusters may use an archive for an undo.

use super::{Location, Rng, history};
use crate::point::Target;
use crate::source::archived::ArchivedHistory;

/// A copy of a cluster has the same lineage, so only the operator knows whether its archive is the right one.
#[tokio::test]
async fn the_archive_of_a_related_cluster_requires_a_timeline() {
    let (location, steps) = (Location::new(false), history(&mut Rng(1), 20, 1));
    location.put_snapshot(steps[0].mark);
    location.put_chunk(&steps);
    let resolve = async |cluster_id, timeline| {
        let mut source = ArchivedHistory::new(location.open().await, timeline).unwrap();
        source.restrict_to(cluster_id, location.timeline.lineage).unwrap();
        source.resolve(Target::Revision(2), None).await
    };
    let own = location.timeline.cluster_id;
    assert_eq!(resolve(own, None).await.unwrap().revision, 2);
    let error = resolve(own + 1, None).await.unwrap_err().to_string();
    assert!(error.contains("add --timeline 1"), "{error}");
    assert_eq!(resolve(own + 1, Some(1)).await.unwrap().revision, 2);
}
