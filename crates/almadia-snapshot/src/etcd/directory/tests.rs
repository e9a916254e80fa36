//! Tests data directory validation on synthetic directories.
//!
//! The binary's tests cover directories written by a real etcd.

use super::wal::{ConfigurationChange, Entry, LeadingFields, Record};
use super::*;
use crate::etcd::bbolt::{BucketBuilder, PageWriter};
use proptest::prelude::*;
use proptest::sample::Index;
use prost::Message;
use std::io::Cursor;

const FIRST_FILE: &str = "0000000000000000-0000000000000000.wal";

fn member(id: u64) -> String {
    format!(r#"{{"id":{id},"peerURLs":["http://m{id}:2380"],"name":"m{id}"}}"#)
}

fn database(applied: u64, member_ids: &[u64]) -> Cursor<Vec<u8>> {
    let mut pages = Vec::new();
    let mut writer = PageWriter::new(&mut pages);
    let [mut members, mut meta, mut root] = [(); 3].map(|()| BucketBuilder::default());
    for id in member_ids {
        writer
            .put(&mut members, format!("{id:x}").as_bytes(), member(*id).as_bytes())
            .unwrap();
    }
    writer
        .put(&mut meta, CONSISTENT_INDEX, &applied.to_be_bytes())
        .unwrap();
    writer.put_bucket(&mut root, MEMBERS, members).unwrap();
    writer.put_bucket(&mut root, META, meta).unwrap();
    let layout = writer.finish(root).unwrap();
    Cursor::new([layout.front(), pages].concat())
}

/// The WAL of member 1 of cluster 77.
#[derive(Clone)]
struct Wal {
    bytes: Vec<u8>,
    checksum: u32,
}

impl Wal {
    fn new(checksum: u32) -> Self {
        let wal = Self {
            bytes: Vec::new(),
            checksum,
        };
        wal.record(4, Vec::new()).numbers(1, 1, 77)
    }

    fn bootstrapped(count: u64) -> Self {
        (1..=count).fold(Self::new(0), |wal, id| {
            let member = member(id).into();
            wal.entry(1, 1, id, ConfigurationChange { member }.encode_to_vec())
        })
    }

    fn restored(count: u64) -> Self {
        Self::bootstrapped(count).numbers(3, 1, 1).numbers(5, count, 1)
    }

    /// Returns a WAL with an election and one request.
    fn used(count: u64) -> Self {
        Self::restored(count)
            .entry(0, 2, count + 1, "")
            .entry(0, 2, count + 2, "put")
    }

    fn entry(self, kind: i32, term: u64, index: u64, data: impl Into<Bytes>) -> Self {
        let data = data.into();
        self.record(
            2,
            Entry {
                kind,
                term,
                index,
                data,
            }
            .encode_to_vec(),
        )
    }

    fn numbers(self, kind: i64, first: u64, second: u64) -> Self {
        self.record(kind, LeadingFields { first, second }.encode_to_vec())
    }

    fn record(mut self, kind: i64, data: Vec<u8>) -> Self {
        self.checksum = crc32c::crc32c_append(self.checksum, &data);
        let (checksum, data) = (self.checksum, data.into());
        let record = Record { kind, checksum, data }.encode_to_vec();
        let padding = record.len().next_multiple_of(8) - record.len();
        let flags = if padding == 0 {
            0
        } else {
            (0x80 | padding as u64) << 56
        };
        self.bytes.extend((record.len() as u64 | flags).to_le_bytes());
        self.bytes.extend(record);
        self.bytes.extend(vec![0; padding]);
        self
    }
}

fn read(wal: &Wal, applied: u64, member_ids: &[u64]) -> Result<Vec<u64>, DirectoryError> {
    let preallocated = [&wal.bytes[..], &[0; 64]].concat();
    let read = EtcdMembership::read(database(applied, member_ids), FIRST_FILE, &preallocated[..])?;
    assert_eq!((read.cluster_id, read.own.name.as_str()), (77, "m1"));
    Ok(read.members.iter().map(|member| member.id.get()).collect())
}

#[test]
fn restored_directory_takes_members_from_wal() {
    assert_eq!(read(&Wal::restored(3), 3, &[8, 9]).unwrap(), [1, 2, 3]);
    assert!(matches!(
        read(&Wal::restored(10), 10, &[]),
        Err(DirectoryError::UnsupportedMembers)
    ));
}

#[test]
fn interrupted_restore_is_rejected() {
    for (wal, applied) in [
        (Wal::new(0), 0),
        (Wal::bootstrapped(3), 3),
        (Wal::restored(3), 500),
    ] {
        assert!(matches!(
            read(&wal, applied, &[1]),
            Err(DirectoryError::InterruptedRestore)
        ));
    }
}

#[test]
fn used_directory_must_be_single_member_and_fully_applied() {
    let wal = Wal::used(1);
    assert_eq!(read(&wal, 3, &[1]).unwrap(), [1]);
    assert_eq!(read(&wal.clone().entry(0, 3, 4, ""), 3, &[1]).unwrap(), [1]);
    assert!(matches!(
        read(&wal, 2, &[1]),
        Err(DirectoryError::UnappliedEntries {
            logged: 3,
            applied: 2
        })
    ));
    assert!(matches!(read(&wal, 4, &[1]), Err(DirectoryError::Mismatch)));
    assert!(matches!(read(&wal, 3, &[2]), Err(DirectoryError::Mismatch)));
    assert!(matches!(
        read(&Wal::used(3), 5, &[1, 2, 3]),
        Err(DirectoryError::SeveralMembers(3))
    ));
}

#[test]
fn empty_wal_file_inherits_last_index_of_previous_file() {
    let wal = Wal::new(0xfeed).numbers(3, 2, 1);
    let read = |applied| {
        EtcdMembership::read(
            database(applied, &[1]),
            "0000000000000003-0000000000000101.wal",
            &wal.bytes[..],
        )
    };
    read(0x100).unwrap();
    assert!(matches!(read(0xff), Err(DirectoryError::UnappliedEntries { .. })));
}

proptest! {
    /// Corruption never hides an unapplied request, except for a zeroed length, which etcd also treats as EOF.
    #[test]
    fn corrupt_wal_is_rejected(at: Index, flipped in 1..=u8::MAX) {
        let mut wal = Wal::used(1);
        let at = at.index(wal.bytes.len());
        wal.bytes[at] ^= flipped;
        prop_assume!(wal.bytes[at / 8 * 8..][..8] != [0; 8]);
        prop_assert!(read(&wal, 2, &[1]).is_err());
    }
}
