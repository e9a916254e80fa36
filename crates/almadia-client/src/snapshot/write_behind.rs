//! Flushes snapshot files incrementally to avoid disk stalls.

use std::fs::File;
use std::io::{self, Write};

/// Number of bytes written between writeback requests.
const WRITEBACK_BYTES: usize = 1024 * 1024;

/// A writer that flushes a large file incrementally and evicts it from the page cache. Otherwise the final sync would
/// saturate the disk for seconds, stalling any member that shares it.
pub struct WriteBehind<'a> {
    file: &'a File,
    pending_bytes: usize,
}

impl<'a> WriteBehind<'a> {
    /// Appends to `file`.
    pub fn new(file: &'a File) -> Self {
        Self {
            file,
            pending_bytes: 0,
        }
    }
}

impl Write for WriteBehind<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.pending_bytes += written;
        if self.pending_bytes >= WRITEBACK_BYTES {
            self.pending_bytes = 0;
            // Linux starts to write the dirty pages and drops the clean ones. It is only a hint, so errors do not matter.
            #[cfg(target_os = "linux")]
            let _ = rustix::fs::fadvise(self.file, 0, None, rustix::fs::Advice::DontNeed);
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
