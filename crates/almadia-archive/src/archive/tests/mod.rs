//! Writes archives of generated histories, and compares what the reader returns with those histories.

mod chains;
mod reading;
mod restore;
mod walking;

use std::path::PathBuf;

use almadia_proto::almadia_v1::{Author, JournalEvent, KeyChange, RevisionChanges};
use almadia_proto::message;
use almadia_proto::mvccpb::KeyValue;
use tempfile::TempDir;

use super::*;
use crate::encryption::{RecipientArguments, tests::key_pair};

/// The time of revision 1.
const START_MS: u64 = 1_772_357_400_000;

/// A seeded generator (SplitMix64).
struct Rng(u64);

impl Rng {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) as usize % limit
    }
}

/// One event or change in a generated history, with the resulting mark. The initial step has no item.
struct HistoryStep {
    item: Option<HistoryItem>,
    mark: TimedPosition,
}

/// Generates a history that can be split into chunks after any step, even within a revision.
fn history(rng: &mut Rng, steps_count: usize, value_bytes: usize) -> Vec<HistoryStep> {
    let mut mark = TimedPosition {
        position: TimelinePosition::new(1, 0),
        time_ms: START_MS,
    };
    let mut steps = vec![HistoryStep { item: None, mark }];
    while steps.len() < steps_count || mark.position.sub > 0 {
        let TimelinePosition {
            revision,
            sequence,
            sub,
        } = mark.position;
        mark.time_ms += if sub == 0 { rng.below(3) as u64 * 10 } else { 0 };
        let item = if sub == 0 && rng.below(5) == 0 {
            mark.position.sequence += 1;
            HistoryItem::Event(message!(JournalEvent {
                sequence: sequence + 1,
                revision,
                time_ms: mark.time_ms,
            }))
        } else {
            mark.position = match rng.below(3) {
                0 => TimelinePosition {
                    sub: sub + 1,
                    ..mark.position
                },
                _ => TimelinePosition::new(revision + 1, sequence),
            };
            HistoryItem::Revision(change(rng, revision + 1, sub, mark.time_ms, value_bytes))
        };
        steps.push(HistoryStep {
            item: Some(item),
            mark,
        });
    }
    steps
}

/// Generates keys, some of which differ only beyond the prefix stored in the index.
fn key(number: usize) -> Bytes {
    format!("/{}{}/{number}", number % 4, "long".repeat(number % 2 * 80)).into()
}

fn change(rng: &mut Rng, revision: i64, sub: u32, time_ms: u64, value_bytes: usize) -> RevisionChanges {
    let pair = KeyValue {
        key: key(rng.below(20)),
        mod_revision: revision,
        version: rng.below(3) as i64,
        value: (0..value_bytes).map(|_| rng.below(256) as u8).collect(),
        ..KeyValue::default()
    };
    let change = message!(KeyChange {
        sub,
        value_size: value_bytes as u64,
        kv: Some(pair),
    });
    message!(RevisionChanges {
        revision,
        time_ms,
        author: Some(message!(Author {
            user: format!("user{}", revision % 3)
        })),
        changes: vec![change],
    })
}

/// A backup location in a temporary directory.
struct TestLocation {
    root: TempDir,
    excluded: Vec<Bytes>,
    awaits_snapshot: bool,
    /// Set for a job without a retention.
    first_snapshot: Option<Snapshot>,
    clock_ms: u64,
    timeline: Timeline,
    keys: (RecipientArguments, IdentityArguments),
}

impl TestLocation {
    fn new(is_encrypted: bool) -> Self {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join(FOLDER)).unwrap();
        Self {
            timeline: Timeline {
                number: 1,
                cluster_id: 0xa,
                lineage: 7,
                settings: 0,
                is_encrypted,
            },
            keys: if is_encrypted {
                key_pair(root.path())
            } else {
                Default::default()
            },
            root,
            excluded: vec!["/skipped/".into()],
            awaits_snapshot: false,
            first_snapshot: None,
            clock_ms: 0,
        }
    }

    /// Starts the next timeline.
    fn change_settings(&mut self, excluded: &[&'static str]) {
        self.timeline.number += 1;
        self.timeline.settings += 1;
        self.excluded = excluded.iter().map(|prefix| Bytes::from(*prefix)).collect();
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(FOLDER).join(name)
    }

    /// Stores a chunk with the changes of all given steps except the first.
    fn put_chunk(&self, steps: &[HistoryStep]) -> PathBuf {
        let chunk = Chunk {
            timeline: self.timeline,
            start: steps[0].mark,
            end: steps[steps.len() - 1].mark,
            clock_ms: self.clock_ms,
            ..Chunk::default()
        };
        let mut records = EncodedRecords::default();
        for item in steps[1..].iter().filter_map(|step| step.item.clone()) {
            match item {
                HistoryItem::Revision(revision) => records.push_revision(revision),
                HistoryItem::Event(event) => records.push_event(&event),
            }
        }
        let parts = match &self.first_snapshot {
            Some(first) => encode_permanent_chunk(&chunk.name(), &self.excluded, first, &[records]),
            None => encode_chunk(&chunk.name(), &self.excluded, self.awaits_snapshot, &[records]),
        };
        let parts = self.keys.0.load().unwrap().encrypt_parts(parts).unwrap();
        std::fs::write(self.path(&chunk.name()), parts.concat()).unwrap();
        self.path(&chunk.name())
    }

    /// Stores the whole history in chunks of random lengths, as one job would.
    fn put_chunks(&self, rng: &mut Rng, steps: &[HistoryStep], length_max: usize) {
        let mut start = 0;
        while start + 1 < steps.len() {
            let end = (start + 1 + rng.below(length_max)).min(steps.len() - 1);
            self.put_chunk(&steps[start..=end]);
            start = end;
        }
    }

    /// Stores a dummy snapshot, of which only the name is used.
    fn put_snapshot(&self, mark: TimedPosition) -> PathBuf {
        let snapshot = Snapshot {
            timeline: self.timeline,
            mark,
            written_ms: mark.time_ms,
            ..Snapshot::default()
        };
        std::fs::write(self.path(&snapshot.name()), "").unwrap();
        self.path(&snapshot.name())
    }

    async fn open(&self) -> Archive {
        Archive::open(self.root.path(), &self.keys.1, Duration::ZERO)
            .await
            .unwrap()
    }
}

/// Reads the items between two steps, split into one item per change.
async fn read(
    archive: &Archive,
    from: &HistoryStep,
    to: &HistoryStep,
    query: &ChangeQuery,
) -> Result<Vec<HistoryItem>, CommandError> {
    let timeline = archive.catalog().snapshots[0].timeline;
    let mut changes = archive.changes(
        RestorePoint::at(timeline, from.mark),
        RestorePoint::at(timeline, to.mark),
        query,
    );
    let (mut items, mut unfinished) = (Vec::new(), None);
    while let Some(item) = changes.next().await? {
        let HistoryItem::Revision(mut revision) = item else {
            assert_eq!(unfinished, None);
            items.push(item);
            continue;
        };
        assert!(unfinished.is_none_or(|number| number == revision.revision));
        unfinished = std::mem::take(&mut revision.is_partial).then_some(revision.revision);
        for change in std::mem::take(&mut revision.changes) {
            let mut one = revision.clone();
            one.changes.push(change);
            items.push(HistoryItem::Revision(one));
        }
    }
    assert_eq!(unfinished, None);
    Ok(items)
}

fn items(steps: &[HistoryStep]) -> Vec<HistoryItem> {
    steps[1..].iter().filter_map(|step| step.item.clone()).collect()
}
