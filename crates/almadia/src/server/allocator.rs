//! Makes the allocator return freed memory sooner if the memory budget is small.
//!
//! mimalloc keeps freed memory for a second, which adds about 50 MiB during large writes. It reads its environment
//! before `main`, and its other interface needs `unsafe`, so the process executes itself again with the variable set.

use super::{Flags, RawSettings, environment};
use std::env;
use std::io::{self, ErrorKind};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tokio::signal::unix::{SignalKind, signal};

const PURGE_DELAY_VARIABLE: &str = "MIMALLOC_PURGE_DELAY";

/// The delay in milliseconds for budgets below each size. A longer one causes fewer page faults, but even 10 ms keep
/// 10 MiB or more during large writes.
const PURGE_DELAYS: [(u64, &str); 2] = [(128 << 20, "0"), (256 << 20, "10")];

/// On Linux, replaces the process with one whose allocator suits a small budget. The process ID, name and arguments stay
/// the same. Returns if that is unnecessary or impossible. Call it before anything with a side effect.
pub fn fit_allocator_to_budget(flags: &Flags) {
    let mut arguments = env::args_os();
    if cfg!(target_os = "linux")
        && env::var_os(PURGE_DELAY_VARIABLE).is_none()
        && let Some(bytes) = budget_bytes(flags)
        && let Some((_, delay_ms)) = PURGE_DELAYS.iter().find(|(below, _)| bytes < *below)
        && let Some(name) = arguments.next()
        && let Some(program) = own_program(name.as_ref())
    {
        // The member also works with the default delay.
        let _ = Command::new(program)
            .arg0(name)
            .args(arguments)
            .env(PURGE_DELAY_VARIABLE, delay_ms)
            .exec();
        let _ = ignore_broken_pipes();
    }
}

/// Returns `None` if the settings are invalid, or come from a pipe, which can be read only once.
fn budget_bytes(flags: &Flags) -> Option<u64> {
    let read_file = |path: &str| match Path::new(path).is_file() {
        true => std::fs::read(path),
        false => Err(ErrorKind::Unsupported.into()),
    };
    let values = RawSettings::gather(&flags.given, &environment(), read_file).ok()?;
    let asked_bytes = values.bytes("memory-budget-bytes", 0..=u64::MAX).ok()?;
    Some(almadia_server::memory_budget_bytes(asked_bytes))
}

/// Finds this program under the name that started it. That may be a link such as `etcd`, which names the process.
fn own_program(name: &Path) -> Option<PathBuf> {
    let (own, search_path) = (env::current_exe().ok()?, env::var_os("PATH").unwrap_or_default());
    env::split_paths(&search_path)
        .chain([".".into()])
        .map(|directory| directory.join(name))
        .find(|path| path.canonicalize().is_ok_and(|path| path == own))
}

/// A failed `exec` leaves SIGPIPE fatal. The handler outlives the runtime.
fn ignore_broken_pipes() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    let _context = runtime.enter();
    signal(SignalKind::pipe()).map(drop)
}
