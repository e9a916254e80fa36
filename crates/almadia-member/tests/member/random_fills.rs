//! Tests that deleting and compacting free volumes that were filled with random data.
//!
//! `ALMADIA_FILL_SEEDS=0..200` selects other seeds than the default ones.

use almadia_command::{
    Command, Compact, DeleteRange, Kind, LeaseGrant, LeaseRevoke, Operation, OperationKind, Put, Txn,
};
use almadia_disk::{Disk, MemDisk};
use almadia_member::{Member, ProposeError};
use almadia_store::PagingBudget;
use almadia_test_cluster::{TestCluster, TestStorage, put};
use almadia_test_support::TestRng;
use bytes::Bytes;
use std::time::Duration;
use tokio::time::sleep;

const MIB: u64 = 1024 * 1024;

/// Consecutive keys belong to different groups. A group has a prefix and a lease of its own.
const GROUPS: u8 = 4;

#[derive(Clone, Copy, Debug)]
enum Deletion {
    OneRange,
    RangePerGroup,
    SingleKeys,
    Revocation,
}

#[derive(Debug)]
struct Scenario {
    members: u64,
    has_wal_dir: bool,
    volume_bytes: u64,
    key_bytes: usize,
    /// Compressible bytes at the end of each key.
    padding_bytes: usize,
    value_bytes: usize,
    /// Whether each value is copied by a put with `ignore_value`.
    copies_values: bool,
    pause: Duration,
    deletion: Deletion,
    deleted_groups: u8,
}

impl Scenario {
    fn draw(rng: &mut TestRng) -> Self {
        use Deletion::{OneRange, RangePerGroup, Revocation, SingleKeys};
        let has_wal_dir = rng.one_in(2);
        let record_bytes = rng.pick(&[1_500, 4_000, 10_000, 30_000]);
        let key_bytes = (record_bytes * rng.pick(&[0, 10, 50, 85, 100]) / 100).max(8);
        Self {
            members: rng.pick(&[1, 1, 3]),
            has_wal_dir,
            volume_bytes: (if has_wal_dir { 3 } else { 5 } + rng.below(4)) * MIB,
            key_bytes,
            padding_bytes: rng.pick(&[0, 0, key_bytes]),
            value_bytes: record_bytes - key_bytes,
            copies_values: rng.one_in(4),
            pause: Duration::from_millis(rng.pick(&[0, 10, 40])),
            deletion: rng.pick(&[OneRange, OneRange, RangePerGroup, SingleKeys, Revocation]),
            deleted_groups: rng.pick(&[1, 2, GROUPS, GROUPS]),
        }
    }

    async fn start(&self) -> TestCluster {
        let mut world = TestCluster::new(self.members);
        for id in world.ids() {
            world.disk(id).set_capacity(self.volume_bytes);
            if self.has_wal_dir {
                let wal = MemDisk::new();
                wal.set_capacity(16 * MIB);
                world.wal_disks.insert(id, wal);
            }
            let paging = PagingBudget::new(1024 * MIB, |work| work());
            world
                .start_with(id, TestStorage::paged(paging).with_small_wal())
                .await;
        }
        world
    }

    fn keys_per_txn(&self) -> usize {
        64_000 / (self.key_bytes + self.padding_bytes + self.value_bytes)
    }

    /// Writes until puts stay rejected, and returns the keys.
    async fn fill(&self, member: &Member, rng: &mut TestRng) -> Vec<Bytes> {
        for id in 1..=GROUPS.into() {
            let grant = LeaseGrant { id, ttl: 100_000 };
            member.propose(Kind::LeaseGrant(grant).into()).await.unwrap();
        }
        let mut keys = Vec::new();
        loop {
            let puts = Vec::from_iter((keys.len()..).take(self.keys_per_txn()).map(|number| {
                let group = number as u8 % GROUPS + 1;
                let key = [
                    vec![group],
                    rng.bytes(self.key_bytes),
                    vec![0; self.padding_bytes],
                ];
                Put {
                    key: key.concat().into(),
                    value: rng.bytes(self.value_bytes).into(),
                    lease: group.into(),
                    ..Put::default()
                }
            }));
            if !is_accepted(member, txn(puts.iter().cloned().map(OperationKind::Put)), 2).await {
                return keys;
            }
            keys.extend(puts.iter().map(|put| put.key.clone()));
            if self.copies_values {
                let copies = puts.into_iter().map(|put| Put {
                    value: Bytes::new(),
                    ignore_value: true,
                    ..put
                });
                is_accepted(member, txn(copies.map(OperationKind::Put)), 1).await;
            }
            sleep(self.pause).await;
        }
    }

    fn deletions(&self, mut keys: Vec<Bytes>) -> Vec<Command> {
        let groups = 1..=self.deleted_groups;
        keys.retain(|key| groups.contains(&key[0]));
        let single = |key: &Bytes| {
            OperationKind::DeleteRange(DeleteRange {
                key: key.clone(),
                ..DeleteRange::default()
            })
        };
        match self.deletion {
            Deletion::OneRange => vec![delete_range(&[1], &[self.deleted_groups + 1])],
            Deletion::RangePerGroup => groups.map(|group| delete_range(&[group], &[group + 1])).collect(),
            Deletion::SingleKeys => keys
                .chunks(self.keys_per_txn())
                .map(|keys| txn(keys.iter().map(single)))
                .collect(),
            Deletion::Revocation => groups
                .map(|group| {
                    Kind::LeaseRevoke(LeaseRevoke {
                        id: group.into(),
                        ..LeaseRevoke::default()
                    })
                    .into()
                })
                .collect(),
        }
    }

    async fn run(&self, rng: &mut TestRng) -> Result<(), String> {
        let world = self.start().await;
        let describe = |id| {
            let (member, disk) = (world.member(id), world.disk(id));
            let status = member.status();
            format!(
                "{:?}",
                (
                    status.applied,
                    status.last_log,
                    member.health(),
                    disk.space(),
                    disk.list("wal")
                )
            )
        };
        let result = self.fill_and_free(&world, rng).await;
        result.map_err(|failure| {
            format!(
                "{failure}: {:#?}",
                Vec::from_iter(world.ids().into_iter().map(describe))
            )
        })
    }

    async fn fill_and_free(&self, world: &TestCluster, rng: &mut TestRng) -> Result<(), &'static str> {
        let member = world.member(world.leader().await);
        let keys = self.fill(&member, rng).await;
        for deletion in self.deletions(keys) {
            if !is_accepted(&member, deletion, 5).await {
                return Err("a deletion is rejected");
            }
            sleep(self.pause).await;
        }
        sleep(Duration::from_secs(rng.below(2))).await;
        if !is_accepted(&member, compact_all(&member), 5).await {
            return Err("the compaction is rejected");
        }
        let is_writable = |id| {
            let other = world.member(id);
            !other.status().no_space && other.view().compacted() == member.view().compacted()
        };
        for _ in 0..15 {
            sleep(Duration::from_secs(1)).await;
            if world.ids().into_iter().all(is_writable) && member.propose(put("probe", "")).await.is_ok() {
                return Ok(());
            }
        }
        Err("a member stays full")
    }
}

pub fn delete_range(key: &[u8], end: &[u8]) -> Command {
    Kind::DeleteRange(DeleteRange {
        key: Bytes::copy_from_slice(key),
        range_end: Bytes::copy_from_slice(end),
        prev_kv: false,
    })
    .into()
}

pub fn compact_all(member: &Member) -> Command {
    Kind::Compact(Compact {
        revision: member.view().revision().0,
        physical: false,
    })
    .into()
}

fn txn(operations: impl Iterator<Item = OperationKind>) -> Command {
    Kind::Txn(Txn {
        success: operations.map(|kind| Operation { kind: Some(kind) }).collect(),
        ..Txn::default()
    })
    .into()
}

/// Retries a command for `seconds` while it is rejected for lack of space.
async fn is_accepted(member: &Member, command: Command, seconds: u64) -> bool {
    for _ in 0..seconds * 10 {
        match member.propose(command.clone()).await {
            Err(ProposeError::NoSpace) => sleep(Duration::from_millis(100)).await,
            result => return result.is_ok(),
        }
    }
    false
}

#[test]
fn deleting_and_compacting_makes_full_members_writable() {
    let seeds = std::env::var("ALMADIA_FILL_SEEDS").unwrap_or_else(|_| "0..8".to_owned());
    let (first, end) = seeds.split_once("..").expect("a range of seeds");
    let failures = (first.parse().unwrap()..end.parse().unwrap()).filter_map(|seed: u64| {
        let mut rng = TestRng::new(seed);
        let scenario = Scenario::draw(&mut rng);
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        let failure = runtime.block_on(scenario.run(&mut rng)).err()?;
        Some(format!("seed {seed}: {failure}: {scenario:?}"))
    });
    let failures = Vec::from_iter(failures);
    assert!(
        failures.is_empty(),
        "{} fills failed:\n{}",
        failures.len(),
        failures.join("\n")
    );
}
