//! Sets how long the allocator keeps freed memory.
//!
//! A longer delay causes fewer page faults, but a small budget has no room for what large writes free meanwhile.

use mimalloc::sys::{mi_option_arena_purge_mult, mi_option_purge_delay};

/// Shortens the delay for a small memory budget, unless the operator has set `MIMALLOC_PURGE_DELAY`.
pub(super) fn fit_to_budget(budget_bytes: u64) {
    // By default, mimalloc waits four times the delay.
    mimalloc::option_set(mi_option_arena_purge_mult, 1);
    if std::env::var_os("MIMALLOC_PURGE_DELAY").is_none() {
        let delay_ms = match budget_bytes >> 20 {
            ..128 => 0,
            128..256 => 10,
            256.. => 1000,
        };
        mimalloc::option_set(mi_option_purge_delay, delay_ms);
    }
    let delay_ms =
        mimalloc::option_get(mi_option_purge_delay) * mimalloc::option_get(mi_option_arena_purge_mult);
    tracing::debug!("the allocator returns freed memory after {delay_ms} ms");
}
