//! Raises the limit on the open files of this process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io;

/// macOS reports no hard limit, but may reject a soft limit above its `OPEN_MAX`.
const OPEN_MAX: u64 = 10_240;

/// Raises the soft limit as far as the system allows.
pub fn raise_open_files_limit() -> io::Result<()> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raise_to = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum });
    Ok(raise_to(maximum).or_else(|_| raise_to(current.map(|current| current.max(OPEN_MAX))))?)
}
