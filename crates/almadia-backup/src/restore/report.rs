//! Reports which cluster a restore created, and what the restored state omits.

use almadia_archive::archive::{
    ASSUMED_TTL_SECONDS, Archive, ChangeQuery, HistoryItem, HistoryWindow, RestorePoint, RestoreSummary,
    Timeline, WalkItem,
};
use almadia_archive::point::format_time;
use almadia_client::error::CommandError;
use almadia_client::output::{Report, escaped, tell_line, without_controls};
use almadia_identity::{Identity, InitialMember};
use almadia_proto::almadia_v1::{EventKind, JournalEvent};
use serde_json::{Value, json};

/// Maximum number of auth changes to list. Further ones are only counted.
const LISTED_CHANGES_MAX: usize = 20;

/// The archived auth changes after the restore point.
#[derive(Default)]
struct LaterAuthChanges {
    listed: Vec<JournalEvent>,
    count: usize,
    /// The reason why the list may be incomplete.
    unread: Option<String>,
}

/// Builds the report common to all restores. `json` is the output of `snapshot restore`.
pub(super) fn of_cluster(mut json: Value, identity: &Identity, directory: &str) -> Report {
    let entry = |member: &InitialMember| format!("{}={}", member.name, member.peer_urls.join(","));
    let members = match &Vec::from_iter(identity.initial.iter().map(entry))[..] {
        [only] => format!(
            "it is a single-member cluster: {only}; to restore several members, list them in --initial-cluster"
        ),
        all => format!(
            "its members are {}; the restore of each must print the same cluster ID",
            all.join(", ")
        ),
    };
    let lines = [
        format!(
            "{directory}: restored at revision {} with {} keys",
            json["revision"], json["keys"]
        ),
        format!(
            "this is member {} of the new cluster {}",
            identity.name, identity.cluster
        ),
        members,
    ];
    let member = |one: &InitialMember| json!({ "name": one.name, "member_id": one.id.to_string(), "peer_urls": one.peer_urls });
    json["data_dir"] = directory.into();
    json["members"] = identity.initial.iter().map(member).collect();
    Report::new(lines.map(|line| without_controls(&line) + "\n").concat(), json)
}

/// Adds the restored archive point to the report, and prints any warnings.
pub(super) async fn add_point(
    report: &mut Report,
    archive: &Archive,
    point: RestorePoint,
    restored: &RestoreSummary,
    bump: u64,
) {
    let excluded = Vec::from_iter(restored.excluded.iter().map(|prefix| escaped(prefix)));
    let mut text = format!(
        "the state is that of {point} in timeline {}\n",
        point.timeline.number
    );
    if !excluded.is_empty() {
        text += &format!(
            "keys with these excluded prefixes were not restored: {}\n",
            excluded.join(", ")
        );
    }
    let mut later = LaterAuthChanges::default();
    if !point.timeline.is_etcd()
        && let Err(error) = later.read(archive, point).await
    {
        later.unread = Some(error.to_string());
    }
    let warnings = [warnings(archive, point, restored, bump), later.warnings(point)].concat();
    for warning in &warnings {
        tell_line(&format!("almadia: warning: {warning}"));
    }
    report.text.extend(text.bytes());
    report.json["point"] = json!({
        "timeline": point.timeline.number,
        "cluster_id": format!("{:016x}", point.timeline.cluster_id),
        "revision": point.revision,
        "time": format_time(point.time_ms),
    });
    report.json["excluded_prefixes"] = excluded.into();
    report.json["later_access_changes"] = later.count.into();
    report.json["warnings"] = warnings.into();
}

fn warnings(archive: &Archive, point: RestorePoint, restored: &RestoreSummary, bump: u64) -> Vec<String> {
    let catalog = archive.catalog();
    let own = catalog
        .chunks
        .iter()
        .filter(|chunk| chunk.timeline.cluster_id == point.timeline.cluster_id);
    let highest = own
        .map(|chunk| chunk.end.position.revision)
        .fold(point.revision, i64::max);
    let is_too_small = bump > 0 && point.revision.saturating_add_unsigned(bump) <= highest;
    let small_bump = is_too_small.then(|| {
        format!("the old cluster reached revision {highest}, so with this --bump-revision its clients see revisions twice")
    });
    let leases = (restored.dropped_events > 0).then(|| {
        format!(
            "up to {} grants and revocations of leases before this point were not archived; all keys are \
             restored, and a lease with keys whose grant is missing has a TTL of {ASSUMED_TTL_SECONDS} s",
            restored.dropped_events
        )
    });
    let of_etcd = restored.etcd_snapshot.map(|snapshot| format!(
            "etcd does not report changes to users, roles and leases, so they are those of the snapshot at {snapshot}"));
    let assumed = (restored.assumed_leases > 0).then(|| format!(
            "{} later lease(s) with keys are restored with a TTL of {ASSUMED_TTL_SECONDS} s, because theirs is unknown", restored.assumed_leases));
    let damages = archive.damages().into_iter();
    let damages = damages.map(|damage| format!("{damage}; the restore did not need it"));
    damages
        .chain(archive.unfinished())
        .chain(small_bump)
        .chain(leases)
        .chain(of_etcd)
        .chain(assumed)
        .collect()
}

impl LaterAuthChanges {
    async fn read(&mut self, archive: &Archive, point: RestorePoint) -> Result<(), CommandError> {
        let is_related =
            |other: Timeline| other.is_related(point.timeline.cluster_id, point.timeline.lineage);
        let (query, mut is_own) = (ChangeQuery::events(), false);
        let mut walk = archive
            .walk(is_related, HistoryWindow::since(point.time_ms), &query)
            .await?;
        while let Some(walked) = walk.next().await? {
            match walked {
                WalkItem::Start(start) => is_own = start.timeline == point.timeline,
                WalkItem::Missing(why) => self.unread = Some(why),
                // A restored cluster uses sequence numbers again.
                WalkItem::Item(HistoryItem::Event(event))
                    if event.kind() == EventKind::Auth
                        && (event.sequence > point.sequence || !is_own && event.time_ms > point.time_ms) =>
                {
                    self.count += 1;
                    self.listed
                        .extend((self.count <= LISTED_CHANGES_MAX).then_some(event));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn warnings(&self, point: RestorePoint) -> Vec<String> {
        let line = |event: &JournalEvent| {
            format!(
                "a later change to access control is not restored: {} ({})",
                event.description,
                format_time(event.time_ms)
            )
        };
        let mut lines = Vec::from_iter(self.listed.iter().map(line));
        if self.count > self.listed.len() {
            lines.push(format!(
                "{} more changes to access control are not restored; 'almadia history --events --from LOCATION' lists them",
                self.count - self.listed.len()
            ));
        }
        if self
            .listed
            .first()
            .is_some_and(|event| event.revision == point.revision)
        {
            lines.push(
                "such changes make no revision: to include one, restore with --to-time and its time"
                    .to_owned(),
            );
        }
        lines.extend(
            self.unread
                .iter()
                .map(|why| format!("not all later changes to access control are known: {why}")),
        );
        lines
    }
}
