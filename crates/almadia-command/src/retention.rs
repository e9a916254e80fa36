//! Defines which history the members keep after a compaction.

use bytes::Bytes;
use prost::Message;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Maximum number of prefixes in a policy. Every change is compared with each of them.
const PREFIXES_MAX: usize = 64;
const PREFIX_BYTES_MAX: usize = 1024;

/// A member writes up to one file a minute, and lists all of them in memory.
const DURATION_MS_MAX: u64 = 30 * DAY_MS;

/// The rest of the space absorbs the writes between two checks.
const DISK_PERCENT_MAX: u32 = 75;

/// The keys whose changes are retained, and the limits of their history.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct RetentionPolicy {
    /// How long a change is retained; 0 retains nothing.
    #[prost(uint64, tag = "1")]
    pub duration_ms: u64,
    /// The prefixes of the retained keys.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub prefixes: Vec<Bytes>,
    /// Exceptions from `prefixes`.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub excluded: Vec<Bytes>,
    /// The share of a member's spare disk space that the history may use.
    #[prost(uint32, tag = "4")]
    pub disk_percent: u32,
}

/// Replaces the retention policy, erases the retained history, or both.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct RetentionChange {
    /// The new policy. If it selects other keys, the retained history is discarded.
    #[prost(message, optional, tag = "1")]
    pub policy: Option<RetentionPolicy>,
    /// Whether to discard the retained history, and never to retain the changes made so far.
    #[prost(bool, tag = "2")]
    pub erase: bool,
}

impl RetentionPolicy {
    /// The policy of a new cluster: a day of Kubernetes objects. It is part of the state machine, so changing it needs
    /// a new cluster version.
    pub fn initial() -> Self {
        let excluded = ["events", "leases", "masterleases", "peerserverleases"];
        Self {
            duration_ms: DAY_MS,
            prefixes: vec!["/registry/".into()],
            excluded: Vec::from(excluded.map(|resource| format!("/registry/{resource}/").into())),
            disk_percent: 25,
        }
    }

    /// Whether anything is retained.
    pub fn is_enabled(&self) -> bool {
        self.duration_ms > 0
    }

    /// Whether the prefixes select `key`.
    pub fn selects(&self, key: &[u8]) -> bool {
        let is_under = |prefixes: &[Bytes]| prefixes.iter().any(|prefix| key.starts_with(prefix));
        is_under(&self.prefixes) && !is_under(&self.excluded)
    }

    /// Whether the history that was retained under `earlier` stays valid under this policy.
    pub fn continues(&self, earlier: &Self) -> bool {
        (self.is_enabled(), &self.prefixes, &self.excluded)
            == (earlier.is_enabled(), &earlier.prefixes, &earlier.excluded)
    }

    /// Checks the limits.
    ///
    /// # Errors
    /// Describes the first violation.
    pub fn check(&self) -> Result<(), String> {
        let mut all = self.prefixes.iter().chain(&self.excluded);
        Err(if self.duration_ms > DURATION_MS_MAX {
            let days = DURATION_MS_MAX / DAY_MS;
            format!("the duration must be at most {days} days; use 'almadia backup follow' for longer")
        } else if !(1..=DISK_PERCENT_MAX).contains(&self.disk_percent) {
            format!("the share of the disk must be between 1 and {DISK_PERCENT_MAX} percent")
        } else if self.prefixes.len() + self.excluded.len() > PREFIXES_MAX {
            format!("a policy can have at most {PREFIXES_MAX} prefixes and exclusions")
        } else if all.any(|prefix| prefix.len() > PREFIX_BYTES_MAX) {
            format!("a prefix must not be longer than {PREFIX_BYTES_MAX} bytes")
        } else if self.prefixes.is_empty() || !self.prefixes.iter().all(|prefix| self.selects(prefix)) {
            "a policy needs at least one prefix, and no exclusion may cover a whole prefix".to_owned()
        } else {
            return Ok(());
        })
    }
}

impl std::fmt::Display for RetentionChange {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let list = |prefixes: &[Bytes]| {
            let quoted = prefixes
                .iter()
                .map(|prefix| format!("\"{}\"", prefix.escape_ascii()));
            Vec::from_iter(quoted).join(", ")
        };
        let set = self.policy.as_ref().map(|policy| match policy.is_enabled() {
            true => format!(
                "retain the history of [{}] except [{}] for {} s, in {} % of the spare disk space",
                list(&policy.prefixes),
                list(&policy.excluded),
                policy.duration_ms / 1000,
                policy.disk_percent
            ),
            false => "retain no history".to_owned(),
        });
        let erase = self.erase.then(|| "erase the retained history".to_owned());
        formatter.write_str(&Vec::from_iter(erase.into_iter().chain(set)).join("; "))
    }
}
