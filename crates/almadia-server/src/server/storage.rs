//! Runs the WAL and store threads, and adds advice to data directory errors.

use super::ServerError;
use crate::metrics::{LogTimer, WalLatencies};
use almadia_consensus::StorageHandle;
use almadia_data_dir::recorded_wal_dir;
use almadia_disk::DiskError;
use almadia_identity::IdentityError;
use almadia_member::bootstrap::BootstrapError;
use almadia_member::node::{StorageDriver, WalExitFuture};
use almadia_store::PagingBudget;
use almadia_store::disk::{DiskStore, StorageError};
use almadia_wal::{Options, Wal, WalError, WalThread, Writer, spawn_thread};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use tracing::error;

/// Runs the WAL and the store on one dedicated thread each.
pub(super) struct StorageThreads {
    paging: Arc<PagingBudget>,
    /// WAL write and sync latencies.
    pub(super) log_times: WalLatencies,
    log: Option<WalThread>,
}

impl StorageThreads {
    pub(super) fn new(paging: Arc<PagingBudget>) -> Self {
        Self {
            paging,
            log_times: WalLatencies::default(),
            log: None,
        }
    }
}

impl StorageDriver for StorageThreads {
    fn log_options(&mut self, life: Box<dyn FnMut() -> u64 + Send>) -> Options {
        Options {
            observer: Box::new(LogTimer::new(self.log_times.clone())),
            ..Options::new(life, Box::new(abort))
        }
    }

    fn store_options(&self) -> almadia_store::disk::Options {
        almadia_store::disk::Options::default()
    }

    fn paging(&self) -> Option<Arc<PagingBudget>> {
        Some(self.paging.clone())
    }

    fn drive_log(&mut self, _: &Wal, writer: Writer) -> io::Result<()> {
        self.log = Some(spawn_thread(writer)?);
        Ok(())
    }

    fn drive_store(&mut self, keeper: DiskStore) -> io::Result<StorageHandle> {
        StorageHandle::spawn_thread(keeper)
    }

    fn log_end(&mut self) -> WalExitFuture {
        let log = self.log.take().expect("a log that is driven ends once");
        Box::pin(async {
            let ended = tokio::task::spawn_blocking(|| log.join()).await;
            ended.expect("waiting for the log neither panics nor is cancelled")
        })
    }
}

/// Aborts the process, because durability cannot be guaranteed after a failed WAL write or sync. The next start
/// recovers the durable state.
fn abort(error: &WalError) {
    error!(%error, "failed to write the WAL; aborting. Check the disk, then restart the member");
    std::process::abort();
}

/// Adds advice to a data directory error if the cause is unambiguous.
pub(super) fn with_remedy(error: ServerError, directory: &Path) -> ServerError {
    let Some(failed) = disk_error(&error) else {
        return error;
    };
    if failed.name.starts_with("wal/")
        && let Some(wal_dir) = recorded_wal_dir(directory)
    {
        let cause = format!("{failed}. Check the free space and the permissions of --wal-dir");
        return ServerError::Disk(DiskError {
            action: "use the WAL directory",
            name: wal_dir.display().to_string(),
            cause: io::Error::new(failed.cause.kind(), cause),
        });
    }
    let remedy = match failed.cause.kind() {
        ErrorKind::PermissionDenied => {
            "Give this process's user read and write access, or choose another directory with --data-dir"
        }
        ErrorKind::ReadOnlyFilesystem => {
            "Mount the file system read-write, or choose another directory with --data-dir"
        }
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            "Free up disk space, or choose another directory with --data-dir"
        }
        ErrorKind::AlreadyExists | ErrorKind::NotADirectory => {
            "The path is a file; set --data-dir to a directory"
        }
        _ => return error,
    };
    ServerError::Directory {
        directory: directory.display().to_string(),
        cause: Box::new(error),
        remedy,
    }
}

fn disk_error(error: &ServerError) -> Option<&DiskError> {
    match error {
        ServerError::Disk(error)
        | ServerError::Identity(IdentityError::Disk(error))
        | ServerError::Founding(BootstrapError::Identity(IdentityError::Disk(error)))
        | ServerError::Store(StorageError::Disk(error)) => Some(error),
        ServerError::Wal(WalError::Disk(error)) => Some(error),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A fixable disk error includes advice, whichever startup step encounters it.
    #[test]
    fn fixable_disk_errors_include_advice() {
        let check = |kind: ErrorKind, advice: Option<&str>| {
            let failed = || DiskError {
                action: "create",
                name: "wal".to_owned(),
                cause: kind.into(),
            };
            let errors = [
                ServerError::Disk(failed()),
                ServerError::Identity(IdentityError::Disk(failed())),
                ServerError::Wal(failed().into()),
                ServerError::Store(failed().into()),
            ];
            for error in errors {
                let before = error.to_string();
                let told = with_remedy(error, Path::new("/data")).to_string();
                match advice {
                    None => assert_eq!(told, before),
                    Some(advice) => {
                        assert!(told.contains("/data") && told.contains(&before), "{told}");
                        assert!(told.contains(advice), "{told}");
                    }
                }
            }
        };
        check(
            ErrorKind::PermissionDenied,
            Some("Give this process's user read and write access"),
        );
        check(
            ErrorKind::ReadOnlyFilesystem,
            Some("Mount the file system read-write"),
        );
        check(ErrorKind::StorageFull, Some("Free up disk space"));
        check(ErrorKind::NotADirectory, Some("set --data-dir to a directory"));
        // The error for a locked directory contains its remedy already.
        check(ErrorKind::ResourceBusy, None);
        check(ErrorKind::InvalidData, None);
    }
}
