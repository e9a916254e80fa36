//! Defines the faults that tests inject into an in-memory disk.
//!
//! Faults are deterministic: each specifies exactly which call fails.

use std::io::{self, ErrorKind};

/// A kind of call that can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// [`crate::Disk::create`] and [`crate::Disk::create_dir`].
    Create,
    /// [`crate::Disk::open`].
    Open,
    /// [`crate::Disk::list`].
    List,
    /// [`crate::Disk::rename`], by its source name.
    Rename,
    /// [`crate::Disk::link`], by its source name.
    Link,
    /// [`crate::Disk::remove`].
    Remove,
    /// [`crate::Disk::sync_dir`].
    SyncDir,
    /// [`crate::DiskFile::read_at`].
    Read,
    /// [`crate::DiskFile::write_at`].
    Write,
    /// [`crate::DiskFile::sync_data`] and [`crate::DiskFile::sync_all`].
    Sync,
    /// [`crate::DiskFile::set_len`].
    SetLen,
}

/// How a call fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// EIO. A failed sync also marks the dirty bytes as clean, as Linux does: a later successful sync does not make them durable.
    Io,
    /// ENOSPC.
    NoSpace,
    /// A write that stores its first bytes and then fails with ENOSPC. For other calls the same as `NoSpace`.
    ShortWrite {
        /// The number of bytes that are written.
        bytes: usize,
    },
    /// A write that goes to another position of the file and reports success. For other calls the same as `Io`.
    Misdirected {
        /// Offset from the intended position, in bytes.
        by_bytes: u64,
    },
    /// A write that reports success and stores nothing. For other calls the same as `Io`.
    Lost,
}

impl Failure {
    pub(super) fn error(self) -> io::Error {
        match self {
            Failure::Io | Failure::Misdirected { .. } | Failure::Lost => {
                io::Error::other("injected input/output error")
            }
            Failure::NoSpace | Failure::ShortWrite { .. } => {
                io::Error::new(ErrorKind::StorageFull, "injected: no space left")
            }
        }
    }
}

/// An injected fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The kind of call that fails.
    pub operation: Operation,
    /// Prefix of the affected names, or `""` for all. A file is matched by the name under which it was opened.
    pub prefix: String,
    /// Number of matching calls that succeed first.
    pub skip: u64,
    /// The failure to inject.
    pub failure: Failure,
    /// Whether all later matching calls fail too.
    pub forever: bool,
}

impl Fault {
    /// Creates a fault that fires once on any file, after `skip` successful calls.
    pub fn once(operation: Operation, skip: u64, failure: Failure) -> Self {
        Self {
            operation,
            prefix: String::new(),
            skip,
            failure,
            forever: false,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Faults {
    planted: Vec<Fault>,
    /// Number of mutating calls left before the disk fails permanently.
    calls_left: Option<u64>,
}

impl Faults {
    pub(super) fn plant(&mut self, fault: Fault) {
        self.planted.push(fault);
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(super) fn die_after(&mut self, calls: u64) {
        self.calls_left = Some(calls);
    }

    pub(super) fn is_none(&self) -> bool {
        self.planted.is_empty() && self.calls_left.is_none()
    }

    pub(super) fn is_dead(&self) -> bool {
        self.calls_left == Some(0)
    }

    /// Returns the failure to inject into this call, if any, and advances the counter of each matching fault.
    pub(super) fn hit(&mut self, operation: Operation, name: &str) -> Option<Failure> {
        if self.is_dead() {
            return Some(Failure::Io);
        }
        let only_looks = matches!(operation, Operation::Open | Operation::List | Operation::Read);
        if let Some(calls) = self.calls_left.as_mut().filter(|_| !only_looks) {
            *calls -= 1;
        }
        let mut failure = None;
        self.planted.retain_mut(|fault| {
            if fault.operation != operation || !name.starts_with(&fault.prefix) {
                return true;
            }
            if fault.skip > 0 {
                fault.skip -= 1;
                return true;
            }
            failure = failure.or(Some(fault.failure));
            fault.forever
        });
        failure
    }
}
