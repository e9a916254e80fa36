//! Defines the keys, counts and values of the simulated Kubernetes objects.

use super::KubernetesArguments;
use crate::workload::values::{SplitMix64, ValueSource};
use crate::workload::{self, STAMP_BYTES};

/// The prefix of all objects.
pub const PREFIX: &[u8] = b"almadia-bench-kubernetes/";
/// The exclusive end of the prefix range.
pub const PREFIX_END: &[u8] = b"almadia-bench-kubernetes0";

const PODS_PER_NODE: u64 = 2;
const NODE_LEASE_BYTES: usize = 600;
const EVENT_BYTES: usize = 500;
/// Number of digits that `workload::key` writes.
const NUMBER_DIGITS: usize = 10;

/// A kind of object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    NodeLease,
    Pod,
    Event,
    /// An object that is listed and read, but never changed.
    Filler,
}

impl Resource {
    /// The resources that exist before the load starts.
    pub const PRELOADED: [Self; 3] = [Self::Filler, Self::Pod, Self::NodeLease];

    fn prefix(self) -> &'static [u8] {
        match self {
            Self::NodeLease => b"almadia-bench-kubernetes/leases/node-",
            Self::Pod => b"almadia-bench-kubernetes/pods/default/pod-",
            Self::Event => b"almadia-bench-kubernetes/events/default/pod-",
            Self::Filler => b"almadia-bench-kubernetes/secrets/default/",
        }
    }

    /// The number of preloaded objects.
    pub fn count(self, arguments: &KubernetesArguments) -> u64 {
        match self {
            Self::NodeLease => arguments.nodes,
            Self::Pod => arguments.nodes * PODS_PER_NODE,
            Self::Event => 0,
            Self::Filler => arguments
                .objects
                .saturating_sub(arguments.nodes * (1 + PODS_PER_NODE)),
        }
    }

    /// The size of each value, including its timestamp.
    pub fn value_bytes(self, arguments: &KubernetesArguments) -> usize {
        match self {
            Self::NodeLease => NODE_LEASE_BYTES,
            Self::Pod => arguments.pod_bytes as usize,
            Self::Event => EVENT_BYTES,
            Self::Filler => arguments.object_bytes as usize,
        }
    }

    /// Replaces `key` with an object's key. Like a generated name it has a random suffix, which limits prefix compression.
    pub fn write_key(self, number: u64, key: &mut Vec<u8>) {
        key.clear();
        workload::key(key, self.prefix(), number);
        key.push(b'-');
        key.extend(
            SplitMix64(number)
                .next()
                .to_le_bytes()
                .map(|byte| b'a' + byte % 26),
        );
    }

    /// Like `write_key`, but allocates.
    pub fn key(self, number: u64) -> Vec<u8> {
        let mut key = Vec::new();
        self.write_key(number, &mut key);
        key
    }

    /// Parses the object number from a key. Returns `None` for a key of another resource.
    pub fn number_of(self, key: &[u8]) -> Option<u64> {
        let digits = key.strip_prefix(self.prefix())?.get(..NUMBER_DIGITS)?;
        str::from_utf8(digits).ok()?.parse().ok()
    }
}

/// Caches the mod revisions of mutable objects, as an API server does. 0 means that the object does not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevisionCache {
    node_leases: Vec<u64>,
    pods: Vec<u64>,
}

impl RevisionCache {
    /// Creates a cache with all objects marked as nonexistent.
    pub fn new(arguments: &KubernetesArguments) -> Self {
        Self {
            node_leases: vec![0; Resource::NodeLease.count(arguments) as usize],
            pods: vec![0; Resource::Pod.count(arguments) as usize],
        }
    }

    /// Returns the cached mod revision, or 0 for an immutable object.
    pub fn get(&mut self, resource: Resource, number: u64) -> u64 {
        self.slot(resource, number).map_or(0, |revision| *revision)
    }

    /// Caches a mod revision. Does nothing for an immutable object.
    pub fn set(&mut self, resource: Resource, number: u64, revision: u64) {
        if let Some(slot) = self.slot(resource, number) {
            *slot = revision;
        }
    }

    fn slot(&mut self, resource: Resource, number: u64) -> Option<&mut u64> {
        match resource {
            Resource::NodeLease => self.node_leases.get_mut(number as usize),
            Resource::Pod => self.pods.get_mut(number as usize),
            Resource::Event | Resource::Filler => None,
        }
    }
}

/// Fills a value with `stamp` and random bytes. A compressible value is half random, so it cannot compress better than 2:1.
pub fn fill_value(value: &mut [u8], stamp: u64, is_compressible: bool, random: &mut SplitMix64) {
    let constant_len = if is_compressible {
        value.len() / 2
    } else {
        STAMP_BYTES
    };
    let (constant, rest) = value.split_at_mut(constant_len);
    constant.fill(b' ');
    constant[..STAMP_BYTES].copy_from_slice(&stamp.to_le_bytes());
    ValueSource::Random.fill(random, rest);
}

/// Returns the timestamp embedded in a value, or 0 if the value is too short.
pub fn stamp_of(value: &[u8]) -> u64 {
    value.first_chunk().map_or(0, |stamp| u64::from_le_bytes(*stamp))
}
