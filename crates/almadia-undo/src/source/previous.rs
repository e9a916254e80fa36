//! Caches the latest version of each key, because archived changes omit previous versions.

use std::collections::HashMap;

use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;

/// Maximum cache size. Further versions are dropped, so the next change to those keys has no previous version.
const BYTES_MAX: usize = 64 << 20;
/// Estimated memory overhead per version, excluding its key and value.
const OVERHEAD_BYTES: usize = 256;
pub(super) const OVERFLOW_NOTICE: &str =
    "some previous values are not shown because of their total size; select fewer keys";

/// A cache of the latest version of each key, including tombstones.
#[derive(Default)]
pub(super) struct LatestVersions {
    versions: HashMap<Bytes, KeyValue>,
    bytes: usize,
    /// Whether a version was dropped.
    pub has_overflowed: bool,
}

impl LatestVersions {
    /// Whether a version of the key is known.
    pub fn knows(&self, key: &[u8]) -> bool {
        self.versions.contains_key(key)
    }

    /// Records a version unless a later one is known. Returns the version that it replaces, if the key existed.
    pub fn replace(&mut self, pair: &KeyValue) -> Option<KeyValue> {
        let size = |pair: &KeyValue| pair.key.len() + pair.value.len() + OVERHEAD_BYTES;
        if self
            .versions
            .get(&pair.key)
            .is_some_and(|known| known.mod_revision > pair.mod_revision)
        {
            return None;
        }
        let previous = self.versions.remove(&pair.key);
        self.bytes -= previous.as_ref().map_or(0, size);
        if self.bytes + size(pair) > BYTES_MAX {
            self.has_overflowed = true;
        } else {
            // A slice would keep the whole block that it was decoded from in memory.
            let copy = KeyValue {
                key: Bytes::copy_from_slice(&pair.key),
                value: Bytes::copy_from_slice(&pair.value),
                ..*pair
            };
            self.bytes += size(pair);
            self.versions.insert(copy.key.clone(), copy);
        }
        previous.filter(|previous| previous.version > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn previous_version_is_never_misidentified() {
        let pair = |mod_revision, version, bytes| KeyValue {
            key: "k".into(),
            value: vec![0; bytes].into(),
            mod_revision,
            version,
            ..KeyValue::default()
        };
        let mut latest = LatestVersions::default();
        let mut replace = |pair: KeyValue| latest.replace(&pair).map(|previous| previous.mod_revision);
        assert_eq!(replace(pair(5, 1, 1)), None);
        assert_eq!(replace(pair(2, 1, 1)), None);
        assert_eq!(replace(pair(6, 0, 0)), Some(5));
        assert_eq!(replace(pair(7, 1, 1)), None);
        assert_eq!(replace(pair(8, 2, BYTES_MAX)), Some(7));
        assert_eq!(replace(pair(9, 3, 1)), None);
    }
}
