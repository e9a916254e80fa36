//! Lists and verifies the contents of a location: `almadia backup list` and `verify`.

use almadia_archive::archive::{Archive, IntervalTransition, RestorableInterval};
use almadia_archive::cannot_use;
use almadia_archive::encryption::IdentityArguments;
use almadia_archive::location::BackupLocation;
use almadia_archive::point::format_time;
use almadia_client::error::CommandError;
use almadia_client::output::{Report, size, table, tell_line};
use almadia_client::snapshot::status;
use almadia_snapshot::internal::is_stream;
use serde_json::{Value, json};
use tempfile::TempDir;

const INTERVAL_TITLES: [&str; 8] = [
    "TIMELINE",
    "CLUSTER",
    "FROM REVISION",
    "TO REVISION",
    "FROM",
    "TO",
    "SIZE",
    "NOTE",
];

/// Lists a location. This reads only names, so it needs no private key.
pub(crate) async fn list(place: &BackupLocation) -> Result<Report, CommandError> {
    let backups = place.list().await?;
    let row = |(name, bytes): (&String, &u64)| vec![name.clone(), size(bytes.cast_signed())];
    let mut text = table(&["NAME", "SIZE"], &Vec::from_iter(backups.iter().map(row)));
    let mut json = Vec::from_iter(
        backups
            .iter()
            .map(|(name, bytes)| json!({ "name": name, "bytes": bytes })),
    );
    if let Some(archive) = Archive::find(place, &IdentityArguments::default()).await? {
        let intervals = archive.intervals();
        text = if backups.is_empty() {
            String::new()
        } else {
            text + "\n"
        };
        text += &intervals_table(&intervals);
        json.extend(intervals.iter().map(interval_json));
        let holes = archive.catalog().holes().into_iter().map(|hole| hole.to_string());
        let timelines = archive.catalog().timelines().into_iter();
        for warning in holes.chain(timelines.filter_map(|timeline| archive.incompleteness(timeline))) {
            tell_line(&format!("almadia: warning: {warning}"));
        }
    }
    Ok(Report::new(text, json.into()))
}

/// Verifies the whole archive, and the newest backup.
pub(crate) async fn verify(
    place: &BackupLocation,
    identity: &IdentityArguments,
) -> Result<Report, CommandError> {
    let Some(archive) = Archive::find(place, identity).await? else {
        return verify_backup(place, identity).await;
    };
    let (count, warnings) = archive.verify().await?;
    for warning in &warnings {
        tell_line(&format!("almadia: warning: {warning}"));
    }
    let mut report = if place.list().await?.is_empty() {
        Report::new("", json!({}))
    } else {
        let mut report = verify_backup(place, identity).await?;
        report.text.push(b'\n');
        report
    };
    let intervals = archive.intervals();
    let verdict = match warnings.is_empty() {
        true => format!("all {count} objects of the archive are intact"),
        false => format!("{count} objects of the archive are readable, but others may be missing"),
    };
    let text = format!("{}{archive}: {verdict}\n", intervals_table(&intervals));
    report.text.extend(text.bytes());
    let intervals = Vec::from_iter(intervals.iter().map(interval_json));
    report.json["archive"] = json!({ "objects": count, "intervals": intervals, "warnings": warnings });
    Ok(report)
}

async fn verify_backup(place: &BackupLocation, identity: &IdentityArguments) -> Result<Report, CommandError> {
    let identities = identity.load()?;
    // Only a download, a stream and a decrypted copy need a temporary directory.
    let needs_scratch =
        !matches!(place, BackupLocation::Directory(path) if !is_stream(path)) || !identities.is_empty();
    let scratch = needs_scratch.then(TempDir::new).transpose();
    let scratch = scratch.map_err(cannot_use(&std::env::temp_dir()))?;
    let scratch = scratch.as_ref().map_or(".".as_ref(), TempDir::path);
    let file = identities.decrypt_file(place.fetch(scratch).await?, scratch)?;
    let report = status::run(&status::StatusArguments { file })?;
    if report.json["sha256"].is_null() {
        place.warn_without_digest(place.list().await?.keys().next_back().map(String::as_str));
    }
    Ok(report)
}

fn intervals_table(intervals: &[RestorableInterval]) -> String {
    let row = |(&RestorableInterval { first, last, bytes }, transition)| {
        let change = match transition {
            IntervalTransition::First => None,
            IntervalTransition::Settings => Some("other settings"),
            IntervalTransition::Gap => Some("after a gap"),
            IntervalTransition::Rollback => Some("after a rollback"),
            IntervalTransition::Restore => Some("after a restore"),
            IntervalTransition::OtherCluster => Some("another cluster"),
        };
        let notes = change
            .into_iter()
            .chain(first.timeline.is_etcd().then_some("etcd (times of arrival)"))
            .chain(first.timeline.is_encrypted.then_some("encrypted"));
        vec![
            first.timeline.number.to_string(),
            format!("{:016x}", first.timeline.cluster_id),
            first.revision.to_string(),
            last.revision.to_string(),
            format_time(first.time_ms),
            format_time(last.time_ms),
            size(bytes.cast_signed()),
            Vec::from_iter(notes).join(", "),
        ]
    };
    table(
        &INTERVAL_TITLES,
        &Vec::from_iter(
            intervals
                .iter()
                .zip(IntervalTransition::of_each(intervals))
                .map(row),
        ),
    )
}

/// Formats an interval as JSON, with a name and a size like a backup.
fn interval_json(&RestorableInterval { first, last, bytes }: &RestorableInterval) -> Value {
    json!({
        "name": format!("timeline {}", first.timeline.number),
        "bytes": bytes,
        "timeline": first.timeline.number,
        "cluster_id": format!("{:016x}", first.timeline.cluster_id),
        "encrypted": first.timeline.is_encrypted,
        "from_revision": first.revision,
        "to_revision": last.revision,
        "from_time": format_time(first.time_ms),
        "to_time": format_time(last.time_ms),
    })
}
