//! Reads plaintext byte ranges of an object without downloading all of it.

use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;

use almadia_client::error::CommandError;
use bytes::Bytes;

use crate::encryption::{DecryptionError, Identities};
use crate::location::BackupLocation;

/// Plaintext size of an age encryption frame. Each frame is followed by an authentication tag.
const FRAME_BYTES: u64 = 64 << 10;
const TAG_BYTES: u64 = 16;

/// Size of the initial read. It usually covers a chunk's index or, if encrypted, the age header and first frame.
const FRONT_BYTES: u64 = 32 << 10;
const ENCRYPTED_FRONT_BYTES: u64 = 96 << 10;

/// Why an object cannot be read.
#[derive(Debug)]
pub(crate) enum ReadError {
    /// The object was deleted after the listing, usually because a larger chunk replaced it.
    Missing,
    Damaged(String),
    /// The decryption key is missing or wrong.
    Locked(DecryptionError),
    /// A failure that is unrelated to the object itself.
    Failed(CommandError),
}

/// An object that is open for reading.
pub(super) struct ObjectReader<'a> {
    place: &'a BackupLocation,
    name: String,
    fetched: FetchedParts,
    /// For an encrypted object, the keys and the offset of the first frame.
    encryption: Option<(&'a Identities, u64)>,
}

/// The fetched parts of an object, readable like a file.
struct FetchedParts {
    bytes: u64,
    /// The fetched parts with their offsets. The first is the start of the object.
    parts: Vec<(u64, Bytes)>,
    offset: u64,
}

impl From<CommandError> for ReadError {
    fn from(error: CommandError) -> Self {
        Self::Failed(error)
    }
}

impl From<String> for ReadError {
    fn from(why: String) -> Self {
        Self::Damaged(why)
    }
}

impl From<DecryptionError> for ReadError {
    fn from(error: DecryptionError) -> Self {
        match error {
            DecryptionError::InvalidHeader => Self::damaged("its age header is invalid"),
            error => Self::Locked(error),
        }
    }
}

impl ReadError {
    pub(crate) fn damaged(why: impl ToString) -> Self {
        Self::Damaged(why.to_string())
    }
}

impl<'a> ObjectReader<'a> {
    /// Opens an object by fetching its first bytes. The object is treated as encrypted if `identities` is set.
    pub(super) async fn open(
        place: &'a BackupLocation,
        name: String,
        bytes: u64,
        identities: Option<&'a Identities>,
    ) -> Result<Self, ReadError> {
        if bytes == 0 {
            return Err(ReadError::damaged("it is empty"));
        }
        let mut object = Self {
            place,
            name,
            fetched: FetchedParts {
                bytes,
                parts: Vec::new(),
                offset: 0,
            },
            encryption: None,
        };
        let front = identities.map_or(FRONT_BYTES, |_| ENCRYPTED_FRONT_BYTES);
        object.fetch(0..front.min(bytes)).await?;
        if let Some(identities) = identities {
            identities.decrypt(&mut object.fetched)?;
            object.encryption = Some((identities, object.fetched.offset));
        }
        Ok(object)
    }

    /// Returns the plaintext length.
    pub(super) fn plain_bytes(&self) -> u64 {
        let Some((_, start)) = self.encryption else {
            return self.fetched.bytes;
        };
        let frames = self.fetched.bytes - start;
        frames.saturating_sub(frames.div_ceil(FRAME_BYTES + TAG_BYTES) * TAG_BYTES)
    }

    /// Reads a non-empty range with at most one request.
    pub(super) async fn read(&mut self, range: Range<u64>) -> Result<Bytes, ReadError> {
        if range.end > self.plain_bytes() {
            return Err(ReadError::damaged("it is truncated"));
        }
        self.fetched.parts.truncate(1);
        let Some((identities, start)) = self.encryption else {
            return self.fetch(range).await;
        };
        // A seek to the beginning of a frame would make age read the object's last frame.
        let from = range
            .start
            .saturating_sub(u64::from(range.start.is_multiple_of(FRAME_BYTES)));
        let frame_at = |frame: u64| (start + frame * (FRAME_BYTES + TAG_BYTES)).min(self.fetched.bytes);
        let frames = frame_at(from / FRAME_BYTES)..frame_at(range.end.div_ceil(FRAME_BYTES));
        self.fetch(frames).await?;
        self.fetched.offset = 0;
        let mut reader = identities.decrypt(&mut self.fetched)?;
        let mut plain = vec![0; (range.end - from) as usize];
        reader.seek(SeekFrom::Start(from)).map_err(ReadError::damaged)?;
        reader.read_exact(&mut plain).map_err(ReadError::damaged)?;
        self.fetched.parts.truncate(1);
        Ok(Bytes::from(plain).slice((range.start - from) as usize..))
    }

    async fn fetch(&mut self, range: Range<u64>) -> Result<Bytes, ReadError> {
        let front = self.fetched.parts.first().map(|(_, front)| front);
        if let Some(front) = front.filter(|front| range.end <= front.len() as u64) {
            return Ok(front.slice(range.start as usize..range.end as usize));
        }
        let part = self.place.read(&self.name, range.clone()).await?;
        let part = part.ok_or(ReadError::Missing)?;
        if part.len() as u64 != range.end - range.start {
            return Err(ReadError::damaged("it is truncated"));
        }
        self.fetched.parts.push((range.start, part.clone()));
        Ok(part)
    }
}

impl Read for FetchedParts {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.offset >= self.bytes {
            return Ok(0);
        }
        let rest = self.parts.iter().find_map(|(start, part)| {
            let rest = part.get(usize::try_from(self.offset.checked_sub(*start)?).ok()?..);
            rest.filter(|rest| !rest.is_empty())
        });
        let count = rest.ok_or(io::ErrorKind::InvalidData)?.read(out)?;
        self.offset += count as u64;
        Ok(count)
    }
}

impl Seek for FetchedParts {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let offset = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::Current(step) => self.offset.checked_add_signed(step),
            SeekFrom::End(step) => self.bytes.checked_add_signed(step),
        };
        self.offset = offset.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.offset)
    }
}
