//! Formats and parses the disk store's file names.

use super::segment::SegmentInfo;

pub(super) const SEGMENT_DIR: &str = "seg";
/// The staging directory for a snapshot received from a peer.
pub(super) const INCOMING_DIR: &str = "snap-in";
/// The directory with hard links to files that are being sent.
pub(super) const OUTGOING_DIR: &str = "snap-out";
/// The file that reserves space for writing a manifest on a full volume.
pub(super) const RESERVE: &str = "reserve";

const MANIFEST_PREFIX: &str = "MANIFEST-";
const TEMPORARY_SUFFIX: &str = ".tmp";
const KEYS_SUFFIX: &str = ".keys";
const MARKER_SUFFIX: &str = ".index";

/// Returns `MANIFEST-<number>`, relative to the data directory.
pub(super) fn manifest(number: u64) -> String {
    format!("{MANIFEST_PREFIX}{number}")
}

/// Parses the number from a manifest's file name.
pub(super) fn manifest_number(name: &str) -> Option<u64> {
    let number: u64 = name.strip_prefix(MANIFEST_PREFIX)?.parse().ok()?;
    // Rejects "+1" and "01": one state must not have two names.
    (manifest(number) == name).then_some(number)
}

/// Returns the temporary name that a file has until it is complete and synced.
pub(super) fn temporary(name: &str) -> String {
    format!("{name}{TEMPORARY_SUFFIX}")
}

/// True for manifests that a crash left unfinished.
pub(super) fn is_temporary_manifest(name: &str) -> bool {
    name.strip_suffix(TEMPORARY_SUFFIX)
        .is_some_and(|name| manifest_number(name).is_some())
}

/// Returns `seg/<first>-<last>-<generation>.seg`. Generations are never reused, so names are unique.
pub(super) fn segment(first: i64, last: i64, generation: u64) -> String {
    format!("{SEGMENT_DIR}/{first:019}-{last:019}-{generation}.seg")
}

/// The name of a segment while it is written.
pub(super) fn segment_temporary(generation: u64) -> String {
    format!("{SEGMENT_DIR}/{generation}{TEMPORARY_SUFFIX}")
}

/// `seg/<generation>.keys`: the key file of the segment with this generation.
pub(super) fn key_file(generation: u64) -> String {
    format!("{SEGMENT_DIR}/{generation}{KEYS_SUFFIX}")
}

/// Parses the generation from a key file's name.
pub(super) fn key_file_generation(name: &str) -> Option<u64> {
    name.strip_suffix(KEYS_SUFFIX)?.parse().ok()
}

/// Parses the generation from the name of a finished or temporary file in [`SEGMENT_DIR`].
pub(super) fn generation(name: &str) -> Option<u64> {
    let stem = name
        .strip_suffix(".seg")
        .or_else(|| name.strip_suffix(TEMPORARY_SUFFIX))?;
    stem.rsplit('-').next()?.parse().ok()
}

/// Returns the file name of a received segment in [`INCOMING_DIR`]. It is derived from the content, so a later snapshot
/// can reuse files from an interrupted one. A complete file has been verified and synced.
pub(super) fn incoming(segment: &SegmentInfo, is_complete: bool) -> String {
    let SegmentInfo {
        first,
        last,
        bytes,
        checksum,
        ..
    } = segment;
    let suffix = if is_complete { "seg" } else { "part" };
    format!("{first}-{last}-{bytes}-{checksum:08x}.{suffix}")
}

/// Returns the name of the marker that retains the files in [`INCOMING_DIR`] until a checkpoint reaches `index`.
pub(super) fn incoming_marker(index: u64) -> String {
    format!("{index}{MARKER_SUFFIX}")
}

/// Parses the log index from a marker's file name.
pub(super) fn incoming_marker_index(name: &str) -> Option<u64> {
    name.strip_suffix(MARKER_SUFFIX)?.parse().ok()
}

/// Joins a directory and a file name.
pub(super) fn inside(dir: &str, name: &str) -> String {
    format!("{dir}/{name}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Names are part of the format: a later release must find the files of this one.
    #[test]
    fn file_names_match_released_format() {
        assert_eq!(manifest(7), "MANIFEST-7");
        assert_eq!(
            segment(2, 90, 3),
            "seg/0000000000000000002-0000000000000000090-3.seg"
        );
        assert_eq!(manifest_number("MANIFEST-18"), Some(18));
        assert_eq!(manifest_number("MANIFEST-018"), None);
        assert_eq!(manifest_number("MANIFEST-18.tmp"), None);
        assert!(is_temporary_manifest("MANIFEST-18.tmp"));
        assert_eq!(
            generation("0000000000000000002-0000000000000000090-3.seg"),
            Some(3)
        );
        assert_eq!(generation("12.tmp"), Some(12));
        assert_eq!(generation("notes"), None);
    }
}
