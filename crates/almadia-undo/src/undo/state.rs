//! Folds the versions of keys into their final state, sorted by key, in bounded memory.
//!
//! It is an external merge sort in which a later version of a key replaces an earlier one.

use std::collections::BTreeMap;

use almadia_client::error::CommandError;
use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;

use super::spool::{Spool, SpoolWriter};

/// Memory limit above which buffered versions are spilled to disk as a sorted run.
const RUN_BYTES_MAX: usize = 8 << 20;
/// Estimated memory overhead per version, excluding its key and value.
const OVERHEAD_BYTES: usize = 256;
/// When this many runs of one level exist, they are merged into one run of the next level.
const LEVEL_RUNS_MAX: usize = 16;

/// Builds the final state of each key from its versions, which must be added oldest first.
pub(super) struct StateBuilder {
    recent: BTreeMap<Bytes, KeyValue>,
    recent_bytes: usize,
    run_bytes_max: usize,
    /// Sorted runs with their levels, oldest first. The levels never increase.
    runs: Vec<(u32, Spool<KeyValue>)>,
}

impl StateBuilder {
    /// Creates an empty builder.
    pub fn new() -> Self {
        Self {
            recent: BTreeMap::new(),
            recent_bytes: 0,
            run_bytes_max: RUN_BYTES_MAX,
            runs: Vec::new(),
        }
    }

    /// Adds a version. Version 0 deletes the key.
    pub fn push(&mut self, pair: &KeyValue) -> Result<(), CommandError> {
        let size = |pair: &KeyValue| pair.key.len() + pair.value.len() + OVERHEAD_BYTES;
        // A slice would keep the whole block that it was decoded from in memory.
        let pair = KeyValue {
            key: Bytes::copy_from_slice(&pair.key),
            value: Bytes::copy_from_slice(&pair.value),
            ..*pair
        };
        self.recent_bytes += size(&pair);
        self.recent_bytes -= self.recent.remove(&pair.key).as_ref().map_or(0, size);
        self.recent.insert(pair.key.clone(), pair);
        if self.recent_bytes > self.run_bytes_max {
            // On disk, because small runs would add up in memory.
            self.write_run(SpoolWriter::with_memory(0))?;
        }
        Ok(())
    }

    /// Returns the last version of every live key, in key order.
    pub fn finish(mut self) -> Result<Spool<KeyValue>, CommandError> {
        self.write_run(SpoolWriter::new())?;
        merge(self.runs, |pair| pair.version > 0)
    }

    fn write_run(&mut self, mut run: SpoolWriter<KeyValue>) -> Result<(), CommandError> {
        for pair in std::mem::take(&mut self.recent).values() {
            run.push(pair)?;
        }
        self.recent_bytes = 0;
        self.runs.push((0, run.finish()?));
        while let Some(first) = self.runs.len().checked_sub(LEVEL_RUNS_MAX)
            && let level = self.runs[first].0
            && level == self.runs[self.runs.len() - 1].0
        {
            let merged = merge(self.runs.split_off(first), |_| true)?;
            self.runs.push((level + 1, merged));
        }
        Ok(())
    }
}

/// Builds a [`KeyTable`] from unordered inserts. The last value for a key wins.
pub(super) struct KeyTableBuilder(StateBuilder);

/// A sorted map from keys to integers. Lookups must be in ascending key order.
pub(super) struct KeyTable {
    rows: Spool<KeyValue>,
    next: Option<KeyValue>,
}

impl KeyTableBuilder {
    /// Creates an empty builder.
    pub fn new() -> Self {
        Self(StateBuilder::new())
    }

    /// Sets the value for `key`.
    pub fn insert(&mut self, key: &Bytes, number: i64) -> Result<(), CommandError> {
        self.0.push(&KeyValue {
            key: key.clone(),
            version: 1,
            mod_revision: number,
            ..KeyValue::default()
        })
    }

    /// Sorts the table.
    pub fn finish(self) -> Result<KeyTable, CommandError> {
        let mut rows = self.0.finish()?;
        Ok(KeyTable {
            next: rows.read()?,
            rows,
        })
    }
}

impl KeyTable {
    /// Looks up `key`, which must not sort before the key of the previous lookup.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<i64>, CommandError> {
        while self.next.as_ref().is_some_and(|row| &row.key[..] < key) {
            self.next = self.rows.read()?;
        }
        Ok(self
            .next
            .as_ref()
            .filter(|row| row.key == key)
            .map(|row| row.mod_revision))
    }

    /// Starts again at the first key.
    pub fn rewind(&mut self) -> Result<(), CommandError> {
        self.rows.seek(0)?;
        self.next = self.rows.read()?;
        Ok(())
    }
}

fn merge(
    mut runs: Vec<(u32, Spool<KeyValue>)>,
    is_kept: fn(&KeyValue) -> bool,
) -> Result<Spool<KeyValue>, CommandError> {
    let heads: Result<Vec<_>, _> = runs.iter_mut().map(|(_, run)| run.read()).collect();
    let (mut heads, mut merged) = (heads?, SpoolWriter::new());
    while let Some(key) = heads.iter().flatten().map(|pair| &pair.key).min().cloned() {
        let mut newest = None;
        for (head, (_, run)) in heads.iter_mut().zip(&mut runs) {
            if head.as_ref().is_some_and(|pair| pair.key == key) {
                newest = std::mem::replace(head, run.read()?);
            }
        }
        if let Some(pair) = newest.filter(is_kept) {
            merged.push(&pair)?;
        }
    }
    merged.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result matches a map, regardless of how often runs are spilled and merged.
    #[test]
    fn last_version_of_each_key_wins() {
        for run_bytes_max in [0, 1000, RUN_BYTES_MAX] {
            let mut builder = StateBuilder {
                run_bytes_max,
                ..StateBuilder::new()
            };
            let mut expected = BTreeMap::new();
            for revision in 1..=600_i64 {
                let pair = KeyValue {
                    key: format!("k{}", revision * revision % 101).into(),
                    value: revision.to_string().into(),
                    version: revision % 3,
                    ..KeyValue::default()
                };
                builder.push(&pair).unwrap();
                assert!(builder.runs.len() < 3 * LEVEL_RUNS_MAX);
                expected.insert(pair.key.clone(), pair);
            }
            let mut state = builder.finish().unwrap();
            let found = Vec::from_iter(std::iter::from_fn(|| state.read().unwrap()));
            assert_eq!(
                found,
                Vec::from_iter(expected.into_values().filter(|pair| pair.version > 0))
            );
        }
    }
}
