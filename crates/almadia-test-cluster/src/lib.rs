//! Runs test clusters on in-memory disks and an in-memory network that can be partitioned.
//!
//! Everything runs on one thread with tokio's paused clock, so timers fire instantly and results do not depend on
//! machine load. The WAL writer and the storage worker run as tasks instead of threads.
//!
//! [`TestCluster`] starts members that already have IDs, and [`PodCluster`] lets them bootstrap; both use the same network and storage.
//! The simulator has its own network and storage, because each recorded seed depends on their order of tasks and random draws.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

mod cluster;
mod network;
mod pods;
mod storage;

pub use cluster::TestCluster;
pub use network::{ProcessId, RecordedFrame};
pub use pods::{PodCluster, REPLICA};
pub use storage::{SyncLatency, TestStorage};

use almadia_command::{Command, DeleteRange, GroupId, Kind, Put, Range};
use almadia_member::Member;
use almadia_member::node::Random;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The group ID shared by all test members.
pub const GROUP: GroupId = GroupId([7; 16]);

/// Returns a deterministic sequence of decreasing numbers, the harder case for comparing tickets across restarts.
pub fn random() -> Random {
    let drawn = AtomicU32::new(0);
    Arc::new(move || {
        let drawn = drawn.fetch_add(1, Ordering::Relaxed);
        u64::from(u32::MAX - drawn) << 32 | u64::from(drawn.wrapping_mul(0x9e37_79b9))
    })
}

/// Purges the log up to a new checkpoint, retrying while consensus retains it for a recently disconnected follower.
pub async fn drop_log(member: &Member) {
    for round in 0..3 {
        member.propose(put("dropped", &round.to_string())).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        member.checkpoint_and_purge_all().await.unwrap();
    }
}

/// Builds a put command.
pub fn put(key: &str, value: &str) -> Command {
    let (key, value) = (
        Bytes::copy_from_slice(key.as_bytes()),
        Bytes::copy_from_slice(value.as_bytes()),
    );
    Kind::Put(Put {
        key,
        value,
        ..Put::default()
    })
    .into()
}

/// A command that deletes one key.
pub fn delete(key: &str) -> Command {
    Kind::DeleteRange(DeleteRange {
        key: Bytes::copy_from_slice(key.as_bytes()),
        ..DeleteRange::default()
    })
    .into()
}

/// Performs a linearizable read of one key through `member`.
pub async fn get(member: &Member, key: &str) -> Option<Vec<u8>> {
    member.read_barrier().await.expect("a read is confirmed");
    let range = Range {
        key: Bytes::copy_from_slice(key.as_bytes()),
        ..Range::default()
    };
    let answer = member
        .view()
        .range(&range)
        .expect("a range of the present is readable");
    answer.records.first().map(|record| record.value().to_vec())
}
