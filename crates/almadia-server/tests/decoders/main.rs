//! Fuzzes the decoders of files, frames and flags, which must not panic.
//!
//! API decoders are fuzzed in `almadia-etcd/tests/api/fuzz`, and peer message decoders in the `fuzz.rs` next to them.
//!
//! Inputs are mutated from valid seeds and from previously accepted inputs. Each target runs for `ALMADIA_FUZZ_SECONDS`
//! (default 1), seeded by `ALMADIA_FUZZ_SEED`. File checksums are recomputed after mutation, so that inputs get past
//! checksum validation.
#![allow(clippy::unwrap_used, reason = "a test may fail by it")]

mod corpus;

use almadia_command::{Command, Proposal};
use almadia_disk::{Disk, DiskFile, MemDisk};
use almadia_identity::{IDENT_FILE, Identity};
use almadia_member::bootstrap::Frame;
use almadia_member::handshake;
use almadia_member::name_pattern::{MEMBERS_MAX, MemberNamePattern};
use almadia_server::target_size::{size_after, size_of};
use almadia_server::url::ClientUrl;
use almadia_store::View;
use almadia_store::disk::{Archive, DiskStore, Options, SnapshotSink};
use almadia_test_support::fuzz;
use almadia_wal::Wal;
use bytes::Bytes;
use crc32c::crc32c;
use std::sync::Arc;

#[test]
fn command_decoder_does_not_panic() {
    fuzz("command", corpus::commands(), |bytes| {
        Command::decode_bytes(Bytes::copy_from_slice(bytes)).is_ok()
    });
}

#[test]
fn proposal_decoder_does_not_panic() {
    fuzz("proposal", corpus::proposals(), |bytes| {
        let proposal = Proposal::from_parts(Bytes::copy_from_slice(bytes), crc32c(bytes));
        proposal.is_ok_and(|proposal| proposal.command().len() <= bytes.len())
    });
}

#[test]
fn handshake_decoder_does_not_panic() {
    fuzz("first frame", corpus::hellos(), |bytes| {
        handshake::decode(bytes).is_ok()
    });
}

#[test]
fn bootstrap_frame_decoder_does_not_panic() {
    fuzz("founding frame", corpus::founding_frames(), |bytes| {
        Frame::decode(Bytes::copy_from_slice(bytes)).is_ok()
    });
}

#[test]
fn identity_file_decoder_does_not_panic() {
    fuzz("identity file", corpus::identities(), |bytes| {
        let disk = MemDisk::new();
        write(&disk, IDENT_FILE, &with_checksum(bytes));
        Identity::load(&disk).is_ok_and(|identity| identity.is_some())
    });
}

#[test]
fn snapshot_header_decoder_does_not_panic() {
    fuzz("snapshot header", corpus::manifests(), |bytes| {
        SnapshotSink::begin(Arc::new(MemDisk::new()), &with_checksum(bytes)).is_ok()
    });
}

/// Sends arbitrary chunks after a valid header. An invalid chunk is rejected without ending the transfer, and the
/// receiver ends up with either the sender's state or its own.
#[test]
fn snapshot_stream_is_installed_atomically() {
    let (header, stream, sent) = corpus::snapshot();
    let hash = |view: &View| (view.applied(), view.hash_at(view.revision()).unwrap());
    fuzz("snapshot stream", vec![stream], |bytes| {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let (mut keeper, store) = DiskStore::open(disk.clone(), corpus::store_options()).unwrap();
        let mut sink = SnapshotSink::begin(disk.clone(), &header).unwrap();
        for (file, offset, piece) in corpus::pieces(bytes) {
            let _ = sink.write(file, offset, piece);
        }
        let taken = sink.finish(&mut keeper);
        let expected = if taken.is_ok() {
            hash(&sent)
        } else {
            hash(&store.views().load())
        };
        drop(keeper);
        let (_keeper, store) = DiskStore::open(disk, corpus::store_options()).unwrap();
        assert_eq!(hash(&store.views().load()), expected);
        taken.is_ok()
    });
}

/// Reads every block and record in the backup's segments.
#[test]
fn backup_reader_does_not_panic() {
    fuzz("backup", corpus::backups(), |bytes| {
        let Ok(archive) = Archive::open(bytes) else {
            return false;
        };
        let options = Options {
            load_threads: 1,
            reserve_bytes_max: 0,
            ..Options::default()
        };
        archive
            .unpack(Arc::new(MemDisk::new()), options, None, |_| {})
            .is_ok()
    });
}

/// Reading a WAL file yields entries, a torn tail or a corruption error.
#[test]
fn log_file_reader_does_not_panic() {
    let (disk, name) = corpus::log();
    let valid = vec![disk.contents(&name).unwrap()[..3 * 4096].to_vec()];
    fuzz("log file", valid, |bytes| {
        let disk = MemDisk::new();
        disk.create_dir("wal").unwrap();
        write(&disk, &name, bytes);
        let Ok((wal, _writer, recovered)) = Wal::open(Arc::new(disk), corpus::log_options()) else {
            return false;
        };
        let last = recovered.last.map_or(0, |last| last.index.0);
        last == 0 || wal.read(1.into(), (last + 1).into(), usize::MAX).is_ok()
    });
}

/// Uses manifests that have a valid checksum but do not match the segments.
#[test]
fn manifest_reader_does_not_panic() {
    let (disk, manifest, _) = corpus::checkpoint();
    fuzz("manifest", corpus::manifests(), |bytes| {
        let disk = disk.copy();
        write(&disk, &manifest, &with_checksum(bytes));
        is_taken_whole(disk)
    });
}

/// Uses segments that do not match the manifest.
#[test]
fn segment_reader_does_not_panic() {
    let (disk, _, segment) = corpus::checkpoint();
    let valid = disk.contents(&segment).unwrap();
    fuzz("segment", vec![valid.clone()], |bytes| {
        let disk = disk.copy();
        disk.remove(&segment).unwrap();
        write(&disk, &segment, bytes);
        let is_taken = is_taken_whole(disk);
        assert!(!is_taken || bytes == valid, "a changed segment is taken");
        is_taken
    });
}

#[test]
fn url_parser_does_not_panic() {
    fuzz("url", corpus::urls(), |bytes| {
        std::str::from_utf8(bytes).is_ok_and(|text| ClientUrl::parse(text).is_ok())
    });
}

/// Fuzzes pod names and patterns. An accepted pattern must yield a name for every ordinal, including the pod's own.
#[test]
fn accepted_name_pattern_covers_every_ordinal() {
    fuzz("names by pattern", corpus::patterns(), |bytes| {
        let Some((name, pattern)) = std::str::from_utf8(bytes)
            .ok()
            .and_then(|text| text.split_once(' '))
        else {
            return false;
        };
        let Ok(naming) = MemberNamePattern::new(name, pattern) else {
            return false;
        };
        for (ordinal, peer) in (0..).zip(naming.first(MEMBERS_MAX)) {
            assert_eq!(naming.ordinal(&peer.name), Some(ordinal), "{name} {pattern}");
        }
        naming.own(name).is_ok_and(|own| own < MEMBERS_MAX)
    });
}

/// Covers the API's responses to the StatefulSet request and to the watch.
#[test]
fn statefulset_parser_does_not_panic() {
    fuzz("statefulset", corpus::statefulsets(), |bytes| {
        size_of(bytes).is_ok_and(|size| size <= MEMBERS_MAX)
    });
}

#[test]
fn statefulset_event_parser_does_not_panic() {
    let events = corpus::statefulsets().into_iter().map(|object| {
        let text = String::from_utf8(object).unwrap();
        format!("{{\"type\":\"MODIFIED\",\"object\":{text}}}\n").into_bytes()
    });
    fuzz("statefulset event", events.collect(), |bytes| {
        size_after(bytes).is_ok_and(|size| size.is_none_or(|size| size <= MEMBERS_MAX))
    });
}

/// Returns true if a store opens without falling back to its previous state.
fn is_taken_whole(disk: MemDisk) -> bool {
    let opened = DiskStore::open(Arc::new(disk), corpus::store_options());
    opened.is_ok_and(|(keeper, _)| keeper.damages().is_empty())
}

/// Replaces the last four bytes with the checksum of the preceding bytes.
fn with_checksum(bytes: &[u8]) -> Vec<u8> {
    let body = &bytes[..bytes.len().saturating_sub(4)];
    [body, &crc32c(body).to_le_bytes()].concat()
}

fn write(disk: &MemDisk, name: &str, bytes: &[u8]) {
    // An existing file is replaced, with the new length.
    if disk.contents(name).is_some() {
        disk.remove(name).unwrap();
    }
    let file: Box<dyn DiskFile> = disk.create(name).unwrap();
    file.write_at(0, bytes).unwrap();
    file.sync_all().unwrap();
    let (directory, _) = name.rsplit_once('/').unwrap_or_default();
    disk.sync_dir(directory).unwrap();
}
