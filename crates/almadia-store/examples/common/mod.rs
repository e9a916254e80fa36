//! Reads resource usage and generates keys for the benchmarks of the store.
#![expect(
    clippy::disallowed_methods,
    reason = "a measurement reads the kernel's counters from /proc"
)]

use bytes::Bytes;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Nanoseconds of CPU that this thread has used.
pub fn cpu_ns() -> u64 {
    let stat =
        std::fs::read_to_string("/proc/thread-self/schedstat").expect("Linux tells a thread's CPU time");
    stat.split(' ')
        .next()
        .and_then(|ns| ns.parse().ok())
        .expect("the first number is nanoseconds")
}

/// Returns the resident set size of this process.
pub fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux tells the resident size");
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))
        .expect("the resident size is listed");
    line.trim()
        .trim_end_matches(" kB")
        .parse::<u64>()
        .expect("it is a number")
        * 1024
}

/// Returns the key of a Kubernetes pod.
pub fn key(number: u64) -> Bytes {
    format!("/registry/pods/namespace-{:05}/pod-{number:010x}", number / 500).into()
}
