//! Writes aligned blocks of a log file with direct I/O, bypassing the page cache.
//!
//! A log is written often and rarely read. With buffered I/O, each small batch would dirty entire large pages and copy
//! data that is never read again. Writes fall back to buffered I/O if the file system does not support direct I/O or
//! rejects the alignment. Reads are always buffered, and the kernel keeps both coherent. The caller must sync.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

/// The block size for direct writes on most devices and file systems.
const BLOCK_BYTES: usize = 4096;

/// Maximum size of one direct write, and of the aligned buffer.
const CHUNK_BYTES: usize = 1024 * 1024;

thread_local! {
    /// Shared by all files, because a log keeps its full segments open and only a few threads write.
    static BUFFER: RefCell<AlignedBuffer> = RefCell::default();
}

/// Writes aligned blocks with `O_DIRECT`.
#[derive(Debug)]
pub(crate) struct DirectWriter {
    file: File,
    /// The file system has rejected a direct write, as OpenZFS does on machines with larger pages.
    is_rejected: AtomicBool,
}

impl DirectWriter {
    /// Always returns `None`, because this platform has no `O_DIRECT`.
    #[cfg(not(all(target_os = "linux", not(feature = "portable"))))]
    pub(crate) fn open(_: &Path) -> Option<Self> {
        None
    }

    /// Returns `None` if the file system does not support direct writes.
    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    pub(crate) fn open(path: &Path) -> Option<Self> {
        use std::os::unix::fs::OpenOptionsExt;
        let flags = i32::try_from(rustix::fs::OFlags::DIRECT.bits()).ok()?;
        let file = File::options().write(true).custom_flags(flags).open(path).ok()?;
        Some(Self {
            file,
            is_rejected: AtomicBool::new(false),
        })
    }

    /// Attempts a direct write. Returns false if the data is not block-aligned or the file system rejects it, in which
    /// case the caller must write all of it with buffered I/O.
    pub(crate) fn try_write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<bool> {
        let is_whole = offset.is_multiple_of(BLOCK_BYTES as u64) && bytes.len().is_multiple_of(BLOCK_BYTES);
        if !is_whole || self.is_rejected.load(Ordering::Relaxed) {
            return Ok(false);
        }
        match self.write_at(offset, bytes) {
            Ok(()) => Ok(true),
            // Both reject the request itself. Any other error may have reached the device, and is never retried.
            Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
                self.is_rejected.store(true, Ordering::Relaxed);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    fn write_at(&self, mut offset: u64, bytes: &[u8]) -> io::Result<()> {
        for chunk in bytes.chunks(CHUNK_BYTES) {
            BUFFER.with_borrow_mut(|buffer| self.file.write_all_at(buffer.aligned(chunk), offset))?;
            offset += chunk.len() as u64;
        }
        Ok(())
    }
}

/// A buffer aligned to a block, reused between writes and grown to the largest one.
#[derive(Debug, Default)]
struct AlignedBuffer(Vec<u8>);

impl AlignedBuffer {
    fn aligned(&mut self, bytes: &[u8]) -> &[u8] {
        let wanted = bytes.len() + BLOCK_BYTES;
        if self.0.len() < wanted {
            self.0 = vec![0; wanted];
        }
        let start = self.0.as_ptr().align_offset(BLOCK_BYTES);
        let place = &mut self.0[start..start + bytes.len()];
        place.copy_from_slice(bytes);
        place
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn direct_writes_are_visible_to_buffered_reads() {
        let place = tempfile::tempdir().expect("a temporary directory");
        let path = place.path().join("file");
        std::fs::write(&path, vec![7; 4 * BLOCK_BYTES]).expect("a file");
        let Some(writer) = DirectWriter::open(&path) else {
            // Directly to stderr: the test harness hides what a passing test prints.
            let mut stderr = std::io::stderr();
            let _ = writeln!(stderr, "\nSKIPPED: direct writes: this file system takes none\n");
            return;
        };
        let large: Vec<u8> = (0..3 * BLOCK_BYTES).map(|at| (at / 100) as u8).collect();
        assert!(!writer.try_write_at(4097, &large).unwrap());
        assert!(!writer.try_write_at(4096, &large[1..]).unwrap());
        assert!(writer.try_write_at(4096, &large).unwrap());
        let read = std::fs::read(&path).expect("the file");
        assert_eq!(&read[..BLOCK_BYTES], &[7; BLOCK_BYTES]);
        assert_eq!(&read[BLOCK_BYTES..], large);
    }

    /// After EINVAL, this write and all later ones use the page cache. Other errors are returned.
    #[test]
    fn rejected_direct_write_falls_back_to_page_cache() {
        let writer = |file| DirectWriter {
            file,
            is_rejected: AtomicBool::new(false),
        };
        let block = [7; BLOCK_BYTES];
        let rejecting = writer(tempfile::tempfile().unwrap());
        assert!(rejecting.try_write_at(0, &block).unwrap());
        // Every file system rejects this offset with EINVAL.
        assert!(!rejecting.try_write_at(1 << 63, &block).unwrap());
        assert!(!rejecting.try_write_at(0, &block).unwrap());

        let file = tempfile::NamedTempFile::new().unwrap();
        let read_only = writer(File::open(file.path()).unwrap());
        read_only.try_write_at(0, &block).unwrap_err();
    }

    #[test]
    fn buffer_is_aligned_at_any_size() {
        let mut buffer = AlignedBuffer::default();
        for blocks in [1, 3, 2, 9] {
            let bytes = vec![blocks as u8; blocks * BLOCK_BYTES];
            let aligned = buffer.aligned(&bytes);
            assert_eq!(aligned.as_ptr().align_offset(BLOCK_BYTES), 0);
            assert_eq!(aligned, bytes);
        }
    }
}
