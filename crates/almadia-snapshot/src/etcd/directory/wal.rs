//! Reads the tail of etcd's write-ahead log from its newest file.
//!
//! The layout is that of `server/storage/wal` in <https://github.com/etcd-io/etcd> 3.7.1:
//!
//! ```text
//! name:   SEQUENCE-INDEX.wal in hexadecimal; INDEX follows the last entry of the file before
//! frame:  length u64 little-endian, record, padding; a length of 0 ends the file
//! length: the low 56 bits count the record; with the top bit set, bits 56 to 58 count the padding
//! record: kind, CRC-32C of the data of all records so far, data
//! ```
//!
//! Each file begins with the running checksum and the IDs, and all but the first repeat the Raft state.

use bytes::Bytes;
use prost::Message;
use std::io::{BufRead, BufReader, Read};

const METADATA_RECORD: i64 = 1;
const ENTRY_RECORD: i64 = 2;
const STATE_RECORD: i64 = 3;
const CHECKSUM_RECORD: i64 = 4;
const SNAPSHOT_RECORD: i64 = 5;

const CONFIGURATION_ENTRY: i32 = 1;

/// The term of the entries that a bootstrap or a restore writes. The first election begins the next one.
const FIRST_TERM: u64 = 1;

const BUFFER_BYTES: usize = 256 << 10;

/// The end of a WAL.
#[derive(Debug, Default)]
pub(super) struct WalTail {
    pub(super) member_id: u64,
    pub(super) cluster_id: u64,
    pub(super) last_index: u64,
    /// Upper bound on the index of the last non-empty entry. A new leader's empty entry does not count.
    pub(super) last_request_index: u64,
    pub(super) snapshot_index: u64,
    /// The members that were added in the first term, as JSON.
    pub(super) first_members: Vec<Bytes>,
    term: u64,
}

#[derive(Message)]
pub(super) struct Record {
    #[prost(int64, tag = "1")]
    pub(super) kind: i64,
    #[prost(uint32, tag = "2")]
    pub(super) checksum: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) data: Bytes,
}

/// The first two fields of the metadata (member id, cluster id), the Raft state (term, vote) and a snapshot (index, term).
#[derive(Message)]
pub(super) struct LeadingFields {
    #[prost(uint64, tag = "1")]
    pub(super) first: u64,
    #[prost(uint64, tag = "2")]
    pub(super) second: u64,
}

#[derive(Message)]
pub(super) struct Entry {
    #[prost(int32, tag = "1")]
    pub(super) kind: i32,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) data: Bytes,
}

#[derive(Message)]
pub(super) struct ConfigurationChange {
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) member: Bytes,
}

impl WalTail {
    /// Reads a WAL file. The error describes the problem and its location.
    pub(super) fn read(name: &str, file: impl Read) -> Result<Self, String> {
        let index = name.strip_suffix(".wal").and_then(|stem| stem.split_once('-'));
        let first_index = index.and_then(|(_, index)| u64::from_str_radix(index, 16).ok());
        let first_index = first_index.ok_or_else(|| format!("{name:?} is not the name of a WAL file"))?;
        let mut tail = Self {
            last_index: first_index.saturating_sub(1),
            last_request_index: first_index.saturating_sub(1),
            ..Self::default()
        };
        let (mut file, mut checksum) = (BufReader::with_capacity(BUFFER_BYTES, file), 0);
        for number in 1_u64.. {
            let located = |why: &dyn std::fmt::Display| format!("record {number} of {name}: {why}");
            let Some(record) = read_record(&mut file).map_err(|error| located(&error))? else {
                break;
            };
            checksum = match record.kind {
                CHECKSUM_RECORD if number == 1 => record.checksum,
                _ => crc32c::crc32c_append(checksum, &record.data),
            };
            if checksum != record.checksum {
                return Err(located(&"checksum mismatch"));
            }
            tail.add(record).map_err(|error| located(&error))?;
        }
        Ok(tail)
    }

    pub(super) fn has_had_leader(&self) -> bool {
        self.term > FIRST_TERM
    }

    fn add(&mut self, record: Record) -> Result<(), Box<dyn std::error::Error>> {
        match record.kind {
            METADATA_RECORD => {
                let ids = LeadingFields::decode(record.data)?;
                (self.member_id, self.cluster_id) = (ids.first, ids.second);
            }
            STATE_RECORD => self.term = self.term.max(LeadingFields::decode(record.data)?.first),
            SNAPSHOT_RECORD => self.snapshot_index = LeadingFields::decode(record.data)?.first,
            ENTRY_RECORD => {
                let entry = Entry::decode(record.data)?;
                // An entry replaces those at and after its index.
                self.last_index = entry.index;
                self.last_request_index = match entry.data.is_empty() {
                    true => self.last_request_index.min(entry.index.saturating_sub(1)),
                    false => entry.index,
                };
                self.term = self.term.max(entry.term);
                if entry.kind == CONFIGURATION_ENTRY && entry.term == FIRST_TERM {
                    self.first_members
                        .push(ConfigurationChange::decode(entry.data)?.member);
                }
            }
            CHECKSUM_RECORD => {}
            kind => return Err(format!("unknown record type {kind}").into()),
        }
        Ok(())
    }
}

/// Reads the next record. Returns `None` at the end of the file or of its written part.
fn read_record(file: &mut impl BufRead) -> Result<Option<Record>, Box<dyn std::error::Error>> {
    if file.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut length = [0; 8];
    file.read_exact(&mut length)?;
    let length = u64::from_le_bytes(length);
    if length == 0 {
        return Ok(None);
    }
    let record_bytes = length & ((1 << 56) - 1);
    let frame_bytes = record_bytes + if length >> 63 == 1 { length >> 56 & 7 } else { 0 };
    // The length may be corrupt, so memory grows only with what the file has.
    let mut frame = Vec::with_capacity(frame_bytes.min(BUFFER_BYTES as u64) as usize);
    if (file.take(frame_bytes).read_to_end(&mut frame)? as u64) < frame_bytes {
        return Err("the record is truncated".into());
    }
    frame.truncate(record_bytes as usize);
    Ok(Some(Record::decode(Bytes::from(frame))?))
}
