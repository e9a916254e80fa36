//! Tests that snapshot transfers resume after interruptions and are installed atomically.

use std::sync::Arc;

use crate::disk::common::{Member, ObservableState, noise, open, put, small, state_of};
use almadia_disk::{Disk, Failure, Fault, Operation};
use almadia_store::disk::{SnapshotSink, SnapshotSource, StorageError};

const CHUNK_BYTES: usize = 333;

fn sender() -> (Member, SnapshotSource, ObservableState) {
    let mut member = Member::new(small());
    for revision in 0..90 {
        member.apply(put(&format!("key-{}", revision % 40), &noise(revision, 60)));
    }
    let view = member.view();
    let source = member.disk_store.snapshot(&view).unwrap();
    assert!(source.files().len() > 2, "{:?}", source.files());
    (member, source, state_of(&view))
}

fn receiver() -> (Member, ObservableState) {
    let mut member = Member::new(small());
    member.apply(put("mine", b"before"));
    let state = member.checkpoint().unwrap();
    (member, state)
}

fn begin(member: &Member, source: &SnapshotSource) -> SnapshotSink {
    SnapshotSink::begin(Arc::new(member.disk.clone()), source.header()).unwrap()
}

/// Sends up to `chunks` chunks. Returns true if the transfer is complete.
fn send(source: &SnapshotSource, sink: &mut SnapshotSink, chunks: usize) -> bool {
    for _ in 0..chunks {
        let Some((file, offset)) = sink.next() else {
            return true;
        };
        let bytes = source.read(file, offset, CHUNK_BYTES).unwrap();
        sink.write(file, offset, &bytes).unwrap();
    }
    sink.next().is_none()
}

fn received_file(member: &Member, ending: &str) -> String {
    let mut names = member.disk.list("snap-in").unwrap().into_iter();
    format!("snap-in/{}", names.find(|name| name.ends_with(ending)).unwrap())
}

fn chunk_count(source: &SnapshotSource) -> usize {
    source
        .files()
        .iter()
        .map(|file| (file.bytes as usize).div_ceil(CHUNK_BYTES))
        .sum()
}

/// The connection breaks after each chunk, and the sink reports where to resume.
#[test]
fn interrupted_transfer_resumes() {
    let (_sender, source, sent) = sender();
    let (mut member, _) = receiver();
    let mut sink = begin(&member, &source);
    let mut connections = 0;
    while !send(&source, &mut sink, 1) {
        connections += 1;
    }
    assert!(connections > 10);
    member.store = sink.finish(&mut member.disk_store).unwrap();
    assert_eq!(member.state(), sent);
    assert_eq!(
        member.disk_store.purgeable(),
        sent.applied,
        "the state before is no fallback"
    );
    assert_eq!(
        member
            .disk
            .list("")
            .unwrap()
            .iter()
            .filter(|name| name.starts_with("MANIFEST"))
            .count(),
        1
    );
    member.log = _sender.log.clone();
    assert_eq!(member.restart(), sent);
    member.apply(put("more", b"later"));
    let more = member.checkpoint().unwrap();
    assert_eq!(member.restart(), more);
}

/// The receiver may stop after any number of chunks: its state is unchanged, and no files remain.
#[test]
fn aborted_transfer_preserves_old_state() {
    let (_sender, source, _) = sender();
    for chunks in 0..chunk_count(&source) {
        let (mut member, before) = receiver();
        let mut sink = begin(&member, &source);
        assert!(!send(&source, &mut sink, chunks));
        let error = sink.finish(&mut member.disk_store).unwrap_err();
        assert!(matches!(error, StorageError::Transfer(_)), "{error}");
        assert!(member.disk.list("snap-in").unwrap().is_empty());
        assert_eq!(member.restart(), before);
    }
}

/// Any corrupt byte is detected, and the receiver's state is unchanged.
#[test]
fn corrupt_transfer_is_rejected() {
    let (_sender, source, _) = sender();
    for at in (0..source.bytes()).step_by(97) {
        let (mut member, before) = receiver();
        let mut sink = begin(&member, &source);
        send(&source, &mut sink, usize::MAX);
        let mut left = at;
        let file = source.files().iter().position(|file| {
            let is_here = left < file.bytes;
            if !is_here {
                left -= file.bytes;
            }
            is_here
        });
        let ending = format!("-{:08x}.seg", source.files()[file.unwrap()].checksum);
        member.disk.flip_bit(&received_file(&member, &ending), left, 1);
        let error = sink.finish(&mut member.disk_store).unwrap_err();
        assert!(matches!(error, StorageError::Damaged(_)), "byte {at}: {error}");
        member.apply(put("still", b"works"));
        member.checkpoint().unwrap();
        member.log.truncate(1);
        assert_ne!(member.restart(), before);
        assert_eq!(member.disk_store.segment_count(), 2);
    }
}

#[test]
fn misplaced_chunks_are_rejected_without_effect() {
    let (_sender, source, _) = sender();
    let (member, _) = receiver();
    let mut sink = begin(&member, &source);
    let first = source.read(0, 0, 100).unwrap();
    sink.write(0, 0, &first).unwrap();
    for (file, offset, bytes) in [
        (0, 0, 100),
        (0, 101, 1),
        (0, 100, 1_000_000),
        (99, 0, 1),
        (1, u64::MAX, 1),
    ] {
        let error = sink.write(file, offset, &vec![0; bytes]).unwrap_err();
        assert!(matches!(error, StorageError::Transfer(_)), "{error}");
        assert_eq!(sink.received(0), Some(100));
    }
    assert!(source.read(0, u64::MAX, 1).is_err() && source.read(99, 0, 1).is_err());
    assert!(SnapshotSink::begin(Arc::new(member.disk.clone()), b"garbage").is_err());
}

/// Received segments may have the same names as local ones, which must stay intact until the snapshot is installed.
#[test]
fn transfer_does_not_overwrite_files_with_same_name() {
    let (mut member, mut other) = (Member::new(small()), Member::new(small()));
    for at in 0..90 {
        member.apply(put(&format!("key-{at}"), &noise(at, 60)));
        other.apply(put(&format!("key-{at}"), &noise(at + 1000, 60)));
    }
    let before = member.checkpoint().unwrap();
    let view = other.view();
    let source = other.disk_store.snapshot(&view).unwrap();
    assert_eq!(member.disk.list("seg").unwrap(), other.disk.list("seg").unwrap());
    let mut sink = begin(&member, &source);
    send(&source, &mut sink, usize::MAX);
    member.disk.inject(Fault {
        operation: Operation::Create,
        prefix: "MANIFEST".to_owned(),
        skip: 0,
        failure: Failure::NoSpace,
        forever: false,
    });
    assert!(sink.finish(&mut member.disk_store).unwrap_err().is_no_space());
    assert_eq!(member.restart(), before);
    assert!(member.disk_store.damages().is_empty());
}

/// The state must never regress, because the log up to an acknowledged checkpoint may have been purged.
#[test]
fn older_snapshot_is_rejected() {
    let (mut member, source, _) = sender();
    member.apply(put("newer", b"entry"));
    let newer = member.checkpoint().unwrap();
    let mut sink = begin(&member, &source);
    send(&source, &mut sink, usize::MAX);
    let error = sink.finish(&mut member.disk_store).unwrap_err();
    assert!(matches!(error, StorageError::Transfer(_)), "{error}");
    assert_eq!(member.restart(), newer);
}

/// A snapshot stays readable while the sender rewrites and drops all its segments. Its hard links are removed with it, or at the next
/// start.
#[test]
fn snapshot_outlives_its_segments() {
    let (mut member, source, sent) = sender();
    member.apply(crate::disk::common::delete_all());
    member.compact(member.state_revision());
    member.checkpoint().unwrap();
    member.collect_garbage();
    member.apply(put("a", b"b"));
    member.checkpoint().unwrap();
    for file in 0..source.files().len() {
        assert!(!source.read(file, 0, usize::MAX).unwrap().is_empty());
    }
    let (mut other, _) = receiver();
    let mut sink = begin(&other, &source);
    send(&source, &mut sink, usize::MAX);
    other.store = sink.finish(&mut other.disk_store).unwrap();
    assert_eq!(other.state(), sent);
    assert_eq!(member.disk.list("snap-out").unwrap().len(), source.files().len());
    let copy = member.disk.copy();
    open(&copy, small()).unwrap();
    assert!(copy.list("snap-out").unwrap().is_empty());
    drop(source);
    assert!(member.disk.list("snap-out").unwrap().is_empty());
}

/// Without hard links, a snapshot still outlives its segments, and dropping it removes no segment.
#[test]
fn snapshot_works_without_hard_links() {
    let (mut member, linked, sent) = sender();
    drop(linked);
    member.disk.inject(Fault {
        forever: true,
        ..Fault::once(Operation::Link, 0, Failure::Io)
    });
    let view = member.view();
    drop(member.disk_store.snapshot(&view).unwrap());
    let source = member.disk_store.snapshot(&view).unwrap();
    assert!(member.disk.list("snap-out").unwrap().is_empty());
    member.apply(crate::disk::common::delete_all());
    member.compact(member.state_revision());
    member.checkpoint().unwrap();
    member.collect_garbage();
    member.apply(put("a", b"b"));
    member.checkpoint().unwrap();
    let (mut other, _) = receiver();
    let mut sink = begin(&other, &source);
    assert!(send(&source, &mut sink, usize::MAX));
    other.store = sink.finish(&mut other.disk_store).unwrap();
    assert_eq!(other.state(), sent);
}

/// Neither a lost connection nor a restart of the receiver causes a chunk to be resent.
#[test]
fn resumed_transfer_sends_each_chunk_once() {
    let (_sender, source, sent) = sender();
    let (mut member, before) = receiver();
    for attempt in 1..chunk_count(&source) {
        let mut sink = member.disk_store.resume(source.header()).unwrap();
        assert!(!send(&source, &mut sink, 1));
        drop(sink);
        if attempt % 2 == 0 {
            assert_eq!(member.restart(), before);
        }
    }
    let mut sink = member.disk_store.resume(source.header()).unwrap();
    assert!(send(&source, &mut sink, 1));
    member.store = sink.finish(&mut member.disk_store).unwrap();
    assert_eq!(member.state(), sent);
    assert!(member.disk.list("snap-in").unwrap().is_empty());
}

/// The leader sends its newest state each time, so a transfer under load resumes with another snapshot.
#[test]
fn newer_snapshot_transfers_only_new_files() {
    let (mut leader, first, _) = sender();
    let (mut member, _) = receiver();
    send(
        &first,
        &mut member.disk_store.resume(first.header()).unwrap(),
        usize::MAX,
    );
    leader.apply(put("newer", b"entry"));
    let view = leader.view();
    let second = leader.disk_store.snapshot(&view).unwrap();
    let mut sink = member.disk_store.resume(second.header()).unwrap();
    assert_eq!(sink.next(), Some((first.files().len(), 0)));
    send(&second, &mut sink, usize::MAX);
    member.store = sink.finish(&mut member.disk_store).unwrap();
    assert_eq!(member.state(), state_of(&view));
}

/// A partial file is not synced, so a power loss may corrupt it.
#[test]
fn corrupt_partial_file_is_resent() {
    let (_sender, source, sent) = sender();
    let (mut member, _) = receiver();
    send(
        &source,
        &mut member.disk_store.resume(source.header()).unwrap(),
        1,
    );
    member.disk.flip_bit(&received_file(&member, ".part"), 100, 0);
    let mut sink = member.disk_store.resume(source.header()).unwrap();
    let rest = source.read(0, CHUNK_BYTES as u64, usize::MAX).unwrap();
    let error = sink.write(0, CHUNK_BYTES as u64, &rest).unwrap_err();
    assert!(matches!(error, StorageError::Damaged(_)), "{error}");
    drop(sink);
    let mut sink = member.disk_store.resume(source.header()).unwrap();
    assert_eq!(sink.next(), Some((0, 0)));
    send(&source, &mut sink, usize::MAX);
    member.store = sink.finish(&mut member.disk_store).unwrap();
    assert_eq!(member.state(), sent);
}

#[test]
fn received_files_are_removed_after_catching_up_from_log() {
    let (_sender, source, _) = sender();
    let (mut member, _) = receiver();
    send(
        &source,
        &mut member.disk_store.resume(source.header()).unwrap(),
        10,
    );
    member.restart();
    while (member.log.len() as u64) < source.applied().0.0 {
        assert!(!member.disk.list("snap-in").unwrap().is_empty());
        member.apply(put("key", b"from the log"));
        member.checkpoint().unwrap();
    }
    assert!(member.disk.list("snap-in").unwrap().is_empty());
}

#[test]
fn space_shortage_is_predicted_and_accounts_for_received_files() {
    let (_sender, source, _) = sender();
    let (mut member, _) = receiver();
    let space = member.disk.space().unwrap();
    let used_bytes = space.total_bytes - space.free_bytes;
    member.disk.set_capacity(used_bytes + source.bytes() - 1);
    let shortage = member
        .disk_store
        .resume(source.header())
        .unwrap()
        .shortage()
        .unwrap();
    assert_eq!(shortage.snapshot_bytes, source.bytes());
    assert!((source.bytes() / 10 * 9..source.bytes()).contains(&shortage.available_bytes));
    member.disk.set_capacity(used_bytes + source.bytes() / 10 * 11);
    send(
        &source,
        &mut member.disk_store.resume(source.header()).unwrap(),
        15,
    );
    assert_eq!(
        member.disk_store.resume(source.header()).unwrap().shortage(),
        None
    );
}
