//! Finds the largest and the fastest-growing prefix, for logging when the store fills up.

use super::groups::segment_end;
use crate::view::View;

/// Number of keys sampled at equal byte offsets, enough to detect a prefix that holds a quarter of its parent.
const SIZE_SAMPLES: u64 = 256;

/// Maximum number of recent changes examined to find the fastest-growing prefix.
const RECENT_RECORDS_MAX: u64 = 2048;

/// Maximum prefix length to examine, which bounds the work and the length of the log line.
const PREFIX_BYTES_MAX: usize = 256;

/// The prefixes that consume the most space, formatted as escaped text with their shares.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpaceConsumers {
    /// The prefix with the most live and history bytes.
    pub largest: String,
    /// The prefix that received the most bytes in the most recent changes.
    pub fastest_growing: String,
}

/// A key and its weight.
type Sample<'a> = (&'a [u8], u64);

impl View {
    /// Finds the largest and the fastest-growing prefix. Takes a few milliseconds regardless of the store's size.
    pub fn space_consumers(&self) -> SpaceConsumers {
        let total = self.index.usage(&[]).bytes();
        let offsets = (0..SIZE_SAMPLES).map(|number| (2 * number + 1) * total / (2 * SIZE_SAMPLES));
        let keys: Vec<Vec<u8>> = offsets.filter_map(|at| self.index.key_at_byte(at)).collect();
        let (largest, _) = dominant(keys.iter().map(|key| (&key[..], 1)).collect());

        let first = self.revlog.end().saturating_sub(RECENT_RECORDS_MAX);
        let recent = self.revlog.iter_from(first.max(self.revlog.start()));
        let recent: Vec<Sample<'_>> = recent
            .map(|record| (record.key(), record.encoded_len()))
            .collect();
        let written = weight(&recent);
        let (growing, growth) = dominant(recent);
        SpaceConsumers {
            largest: describe(largest, self.index.usage(largest).bytes(), total, "the store"),
            fastest_growing: describe(growing, growth, written, "recent writes"),
        }
    }
}

fn describe(prefix: &[u8], part: u64, total: u64, whole: &str) -> String {
    if prefix.is_empty() {
        return "none stands out".to_owned();
    }
    let percent = part * 100 / total.max(1);
    format!("\"{}\" ({percent}% of {whole})", prefix.escape_ascii())
}

/// Returns the longest dominant prefix and its weight. Descends by path segment while one has a quarter of its parent's
/// weight or, for keys without such a segment, by byte while one has three quarters.
fn dominant(mut samples: Vec<Sample<'_>>) -> Sample<'_> {
    for (key, _) in &mut samples {
        *key = &key[..key.len().min(PREFIX_BYTES_MAX)];
    }
    samples.sort_unstable();
    let by_segments = descend(&samples, 1, |key, start| segment_end(key, start, b'/'));
    if by_segments.0.is_empty() {
        return descend(&samples, 3, |key, start| (start < key.len()).then_some(start + 1));
    }
    by_segments
}

/// Extends the prefix to `next_end` while the heaviest extension has at least `quarters` of the weight.
fn descend<'a>(
    mut samples: &[Sample<'a>],
    quarters: u64,
    next_end: impl Fn(&[u8], usize) -> Option<usize>,
) -> Sample<'a> {
    let mut prefix: &'a [u8] = &[];
    loop {
        let extend = |key: &'a [u8]| next_end(key, prefix.len()).map(|end| &key[..end]);
        let heaviest = samples
            .chunk_by(|one, other| extend(one.0) == extend(other.0))
            .filter_map(|group| Some((extend(group[0].0)?, group)))
            .max_by_key(|(_, group)| weight(group));
        match heaviest {
            Some((longer, group)) if 4 * weight(group) >= quarters * weight(samples) => {
                (prefix, samples) = (longer, group);
            }
            _ => return (prefix, weight(samples)),
        }
    }
}

fn weight(samples: &[Sample<'_>]) -> u64 {
    samples.iter().map(|(_, weight)| weight).sum()
}
