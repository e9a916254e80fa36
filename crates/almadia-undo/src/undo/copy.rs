//! Keeps a shown plan's values in a file, so that it survives a compaction.
//!
//! The file is a sequence of frames: a section (1 byte), the length and the CRC-32C of the payload (4 bytes each,
//! little-endian), and a `KeyValue`. The checksum is seeded with the section. The last frame identifies the plan, so a
//! truncated file is never used. Only its owner can read the file.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use almadia_client::error::CommandError;
use almadia_proto::almadia_v1::RetentionPolicy;
use almadia_proto::mvccpb::KeyValue;
use almadia_snapshot::internal::SpaceGuard;
use bytes::Bytes;
use prost::Message;
use tempfile::NamedTempFile;

use super::spool::{Spool, SpoolWriter};
use crate::source::HistoryPoint;

const FORMAT_VERSION: i64 = 1;
/// Maximum size of a copy. A larger plan has none, and says that a compaction ends it.
const COPY_BYTES_MAX: usize = 256 << 20;

/// Where an undo reads the state that it goes back to.
pub(super) enum EarlierState {
    History(HistoryPoint),
    Copy(Box<PlanCopy>),
}

/// The meaning of a frame.
#[derive(Clone, Copy)]
pub(super) enum CopySection {
    EarlierKeys = 0,
    EarlierObjects = 1,
    PlannedObjects = 2,
    /// Has the identity as its key, the format as its version, and the two revisions of the plan. Its value is a
    /// `RetentionPolicy` with the excluded prefixes, so that a release that would ignore them rejects the file.
    Trailer = 3,
}

/// The content of a copy.
pub(super) struct PlanCopy {
    to_revision: i64,
    pub plan_revision: i64,
    /// The prefixes whose earlier state is unknown.
    pub excluded: Vec<Bytes>,
    /// The selected range at the target revision, until the comparison takes it.
    pub earlier_keys: Spool<KeyValue>,
    /// The Kubernetes objects at the target revision and at the plan's revision. Version 0 is a missing object.
    pub earlier_objects: Spool<KeyValue>,
    pub planned_objects: Spool<KeyValue>,
}

/// The file for one selection and target revision.
pub(super) struct CopyFile {
    pub path: PathBuf,
    identity: String,
    to_revision: i64,
}

/// A copy that is being written.
pub(super) struct CopyWriter {
    file: BufWriter<SpaceGuard<NamedTempFile>>,
    size_bytes: usize,
    /// See [`PlanCopy::excluded`].
    pub excluded: Vec<Bytes>,
}

impl EarlierState {
    /// The target revision.
    pub fn revision(&self) -> i64 {
        match self {
            Self::History(point) => point.revision,
            Self::Copy(copy) => copy.to_revision,
        }
    }
}

impl CopyFile {
    /// Locates the file, without opening it.
    pub fn new(directory: &Path, identity: String, to_revision: i64) -> Self {
        let name = format!("{:08x}-{to_revision}.values", crc32c::crc32c(identity.as_bytes()));
        Self {
            path: directory.join(name),
            identity,
            to_revision,
        }
    }

    /// Replaces the file atomically with what `fill` writes. The directory must exist.
    pub fn save(
        &self,
        plan_revision: i64,
        fill: impl FnOnce(&mut CopyWriter) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let file = NamedTempFile::new_in(self.path.with_file_name("")).map_err(failed)?;
        let mut writer = CopyWriter {
            file: BufWriter::new(SpaceGuard::new(file, &self.path)),
            size_bytes: 0,
            excluded: Vec::new(),
        };
        fill(&mut writer)?;
        let exclude_prefixes = std::mem::take(&mut writer.excluded);
        let policy = almadia_proto::message!(RetentionPolicy { exclude_prefixes });
        writer.push(CopySection::Trailer, &self.trailer(plan_revision, &policy))?;
        let file = writer
            .file
            .into_inner()
            .map_err(|error| failed(error.into_error()))?
            .into_inner();
        file.as_file().sync_all().map_err(failed)?;
        file.persist(&self.path)
            .map(drop)
            .map_err(|error| failed(error.error))
    }

    /// Reads the copy; `None` if it is missing, damaged or belongs to another plan.
    pub fn load(&self) -> Result<Option<PlanCopy>, CommandError> {
        let Ok(mut file) = File::open(&self.path).map(BufReader::new) else {
            return Ok(None);
        };
        let mut sections = [(); CopySection::Trailer as usize].map(|()| SpoolWriter::new());
        while let Some((section, pair)) = read_frame(&mut file) {
            if let Some(spool) = sections.get_mut(usize::from(section)) {
                spool.push(&pair)?;
            } else if let Ok(policy) = RetentionPolicy::decode(&pair.value[..])
                && pair == self.trailer(pair.mod_revision, &policy)
            {
                let [keys, earlier, planned] = sections.map(SpoolWriter::finish);
                return Ok(Some(PlanCopy {
                    to_revision: self.to_revision,
                    plan_revision: pair.mod_revision,
                    excluded: policy.exclude_prefixes,
                    earlier_keys: keys?,
                    earlier_objects: earlier?,
                    planned_objects: planned?,
                }));
            }
        }
        Ok(None)
    }

    /// Deletes the copy.
    pub fn remove(&self) {
        // A plan that was never shown has no copy.
        let _ = std::fs::remove_file(&self.path);
    }

    fn trailer(&self, plan_revision: i64, policy: &RetentionPolicy) -> KeyValue {
        KeyValue {
            key: self.identity.clone().into(),
            value: policy.encode_to_vec().into(),
            version: FORMAT_VERSION,
            create_revision: self.to_revision,
            mod_revision: plan_revision,
            ..KeyValue::default()
        }
    }
}

impl CopyWriter {
    /// Appends a version of a key.
    pub fn push(&mut self, section: CopySection, pair: &KeyValue) -> Result<(), CommandError> {
        let payload = pair.encode_to_vec();
        let [len, checksum] = [
            payload.len() as u32,
            crc32c::crc32c_append(section as u32, &payload),
        ]
        .map(u32::to_le_bytes);
        let frame = [&[section as u8][..], &len, &checksum, &payload].concat();
        self.size_bytes += frame.len();
        if self.size_bytes > COPY_BYTES_MAX {
            return Err(CommandError::failed(format!(
                "they exceed {} MiB",
                COPY_BYTES_MAX >> 20
            )));
        }
        self.file.write_all(&frame).map_err(failed)
    }
}

fn read_frame(file: &mut impl Read) -> Option<(u8, KeyValue)> {
    let (mut section, mut numbers, mut payload) = ([0], [[0; 4]; 2], Vec::new());
    file.read_exact(&mut section).ok()?;
    file.read_exact(numbers.as_flattened_mut()).ok()?;
    let [len, checksum] = numbers.map(u32::from_le_bytes);
    file.take(len.into()).read_to_end(&mut payload).ok()?;
    let is_intact =
        payload.len() == len as usize && crc32c::crc32c_append(section[0].into(), &payload) == checksum;
    Some((
        section[0],
        KeyValue::decode(is_intact.then_some(&payload[..])?).ok()?,
    ))
}

fn failed(error: io::Error) -> CommandError {
    CommandError::failed(error.to_string())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn copy_is_private_and_used_only_if_intact() {
        let directory = tempfile::tempdir().unwrap();
        let [file, other] = ["a", "b"].map(|name| CopyFile::new(directory.path(), name.to_owned(), 5));
        let pair = KeyValue {
            key: "k".into(),
            ..KeyValue::default()
        };
        file.save(9, |copy| copy.push(CopySection::EarlierObjects, &pair))
            .unwrap();
        assert_eq!(file.path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let mut copy = file.load().unwrap().unwrap();
        assert_eq!(
            (copy.plan_revision, copy.earlier_objects.read().unwrap()),
            (9, Some(pair))
        );
        let bytes = std::fs::read(&file.path).unwrap();
        assert_eq!(bytes, b"\x01\x03\0\0\0\xe2\xfd\xf6\x59\x0a\x01k\x03\x09\0\0\0\x17\x66\xf3\x86\x0a\x01a\x10\x05\x18\x09\x20\x01");
        std::fs::write(&other.path, &bytes).unwrap();
        assert!(other.load().unwrap().is_none());
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            for damaged in [&flipped[..], &bytes[..at]] {
                std::fs::write(&file.path, damaged).unwrap();
                assert!(file.load().unwrap().is_none(), "{at}");
            }
        }
    }
}
