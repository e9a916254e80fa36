//! Computes the usage of a snapshot by prefix: `almadia du --from`.
//!
//! Like `snapshot status`, it keeps the selected keys in memory, but no value.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use almadia_archive::encryption::IdentityArguments;
use almadia_archive::location::BackupLocation;
use almadia_client::du::{self, DuArguments};
use almadia_client::error::CommandError;
use almadia_client::output::Report;
use almadia_proto::almadia_v1::{DiskUsageResponse, PrefixUsage};
use almadia_proto::message;
use almadia_store::{Record, Usage};
use bytes::Bytes;

use crate::source::backups::BackupSeries;

/// How long to retry each request while the object store is unreachable or busy.
const RETRY_FOR: Duration = Duration::from_secs(30);

#[derive(Default)]
struct KeyUsage {
    usage: Usage,
    /// The encoded size of the live version, which becomes history when the key changes.
    encoded_bytes: u64,
}

/// Runs `almadia du` on a snapshot file, or on the newest backup of a location.
pub async fn snapshot_usage(arguments: &DuArguments, from: &Path) -> Result<Report, CommandError> {
    let mut identity = IdentityArguments::default();
    identity.identity.clone_from(&arguments.identity);
    let place = BackupLocation::open(from, RETRY_FOR)?;
    let absent = CommandError::failed(format!(
        "no backup found at {place}; specify a snapshot file, such as a .db file of an archive, or the location that \
         'almadia backup create' writes to"
    ));
    let snapshot = BackupSeries::find(place, &identity).await?.ok_or(absent)?.newest;
    let prefix = arguments.prefix.as_deref().unwrap_or_default().as_bytes();
    let mut keys = HashMap::<Box<[u8]>, KeyUsage>::new();
    snapshot.scan(|record| {
        if record.key().starts_with(prefix) {
            keys.entry(record.key().into())
                .or_default()
                .add(record, snapshot.compacted);
        }
        Ok(())
    })?;
    let mut groups = HashMap::<&[u8], Usage>::new();
    for (key, one) in keys.iter().filter(|(_, one)| one.usage.bytes() > 0) {
        for end in segment_ends(key, prefix.len(), arguments.separator).take(arguments.depth as usize) {
            *groups.entry(&key[..end]).or_default() += one.usage;
        }
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_unstable_by_key(|(prefix, usage)| (Reverse(usage.bytes()), *prefix));
    Ok(du::render(&message!(DiskUsageResponse {
        revision: snapshot.revision,
        total: Some(row((prefix, keys.values().map(|one| one.usage).sum()))),
        other_prefixes: (groups.len() as u64).saturating_sub(arguments.limit.into()),
        prefixes: groups
            .into_iter()
            .take(arguments.limit as usize)
            .map(row)
            .collect(),
    })))
}

impl KeyUsage {
    fn add(&mut self, record: &Record, compacted: i64) {
        let (usage, encoded_bytes) = (&mut self.usage, record.encoded().len() as u64);
        usage.history_bytes += self.encoded_bytes;
        (usage.keys, usage.live_bytes, self.encoded_bytes) = if record.is_tombstone() {
            usage.history_bytes += encoded_bytes;
            (0, 0, 0)
        } else {
            (
                1,
                (record.key().len() + record.value().len()) as u64,
                encoded_bytes,
            )
        };
        // The file can still have versions that a compaction has discarded.
        if record.mod_revision().get() <= compacted {
            usage.history_bytes = 0;
        }
    }
}

/// The end offsets of the path segments after `start`. As on a member, a segment's first byte never ends it.
fn segment_ends(key: &[u8], mut start: usize, separator: u8) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        start += 2 + key.get(start + 1..)?.iter().position(|byte| *byte == separator)?;
        Some(start)
    })
}

fn row((prefix, usage): (&[u8], Usage)) -> PrefixUsage {
    message!(PrefixUsage {
        prefix: Bytes::copy_from_slice(prefix),
        keys: usage.keys,
        live_bytes: usage.live_bytes,
        history_bytes: usage.history_bytes,
    })
}
