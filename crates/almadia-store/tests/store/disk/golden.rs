//! Tests that this release reads the segment and the manifest of released versions.

use crate::disk::common::{Entry, Member, TERM, delete, open, put, small, state_of};
use almadia_command::{
    AlarmChange, AlarmKind, Author, ClusterVersion, Command, Control, ControlKind, Kind, LogIndex, Revision,
};
use almadia_disk::{Disk, MemDisk};
use almadia_store::{Provenance, Store};
use bytes::Bytes;

const SEGMENT_NAME: &str = "seg/0000000000000000002-0000000000000000003-1.seg";

fn alarm() -> Command {
    let change = AlarmChange {
        raise: true,
        member: 7,
        kind: AlarmKind::NoSpace as i32,
    };
    Kind::Alarm(change).into()
}

fn written() -> Member {
    let mut member = Member::new(small());
    member.apply(put("k", b"value"));
    member.apply(delete("k"));
    member.apply(alarm());
    member.enter(Entry::Membership(Bytes::from_static(b"members")));
    member.checkpoint().unwrap();
    member
}

fn hexadecimal(bytes: &[u8]) -> String {
    let rows = bytes
        .chunks(16)
        .map(|row| row.iter().map(|byte| format!("{byte:02x}")).collect::<String>());
    rows.collect::<Vec<_>>().join("\n")
}

fn bytes_of(hexadecimal: &str) -> Vec<u8> {
    let digits: Vec<u8> = hexadecimal.bytes().filter(u8::is_ascii_hexdigit).collect();
    digits
        .chunks(2)
        .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
        .collect()
}

#[test]
fn segment_matches_golden_bytes() {
    let bytes = written().disk.contents(SEGMENT_NAME).unwrap();
    assert_eq!(hexadecimal(&bytes), SEGMENT.trim());
}

#[test]
fn manifest_matches_golden_bytes() {
    let bytes = written().disk.contents("MANIFEST-2").unwrap();
    assert_eq!(hexadecimal(&bytes), MANIFEST.trim());
}

fn open_files(segment: &str, manifest: &str) -> Store {
    let disk = MemDisk::new();
    disk.create_dir("seg").unwrap();
    for (name, bytes) in [(SEGMENT_NAME, segment), ("MANIFEST-2", manifest)] {
        disk.create(name).unwrap().write_at(0, &bytes_of(bytes)).unwrap();
    }
    open(&disk, small()).unwrap().1
}

/// Files from earlier releases must remain readable even if the current format changes.
#[test]
fn golden_files_are_readable() {
    let mut store = open_files(SEGMENT, MANIFEST);
    assert_eq!(state_of(&store.publish()), written().state());
    assert!(store.publish().alarms().is_raised(AlarmKind::NoSpace));
}

#[test]
fn format_version_2_matches_golden_bytes() {
    let (mut member, author) = (Member::new(small()), Author::client("al", "", "").encode_bytes());
    let entries = [
        (Control::from(ControlKind::RaiseVersion(3)).into(), 1000),
        (
            almadia_command::Entry::from(put("k", b"value")).with_author(author.clone()),
            2000,
        ),
        (delete("k").into(), 1500),
    ];
    for ((mut entry, time_ms), index) in entries.into_iter().zip(1..) {
        entry.time_ms = time_ms;
        member.store.apply_entry(LogIndex(index), TERM, &entry);
    }
    let state = member.checkpoint().unwrap();
    assert_eq!(
        hexadecimal(&member.disk.contents(SEGMENT_NAME).unwrap()),
        SEGMENT_2.trim()
    );
    assert_eq!(
        hexadecimal(&member.disk.contents("MANIFEST-2").unwrap()),
        MANIFEST_2.trim()
    );
    let view = open_files(SEGMENT_2, MANIFEST_2).publish();
    assert_eq!(
        (state_of(&view), view.cluster_version()),
        (state, ClusterVersion::HISTORY)
    );
    assert_eq!(view.provenance(Revision(2)), Provenance::new(2000, author));
    assert_eq!(view.provenance(Revision(3)), Provenance::new(2000, Bytes::new()));
}

const SEGMENT: &str = "
414c4d412d7365670100000018957c8a
2300000023000000f5e5872300020002
0100100a016b1002180220012a057661
6c7565010300000000050a016b180302
00000000000000030000000000000002
00000000000000230000000000000001
000000000000000c0000000000000001
00000000000000100000000000000040
000000010000001fadd97e414c4d412d
736567
";

const MANIFEST: &str = "
414c4d412d6d616e0100000002000000
00000000040000000000000003000000
00000000030000000000000000000000
00000000020000000000000007000000
6d656d62657273020000000600616c61
726d73060000000a0408011007040068
61736808000000feb1bce6a8fb8a6201
00000002000000000000000300000000
00000001000000000000009300000000
00000088e57fac020000000000000023
0000000000000001000000000000000c
000000000000000000000000000000b6
d38929
";

const SEGMENT_2: &str = "
414c4d412d73656702000000211c5ee8
2d0000002d000000ff08623602020002
010016060a016b1002180220012a0576
616c7565d00f0a02616c030300000000
07020a016b1803d00f02000000000000
00030000000000000002000000000000
00230000000000000001000000000000
000c0000000000000001000000000000
00100000000000000040000000020000
0077b9cbcb414c4d412d736567
";

const MANIFEST_2: &str = "
414c4d412d6d616e0200000002000000
00000000030000000000000003000000
00000000030000000000000000000000
00000000020000000000000000000000
030000000700636c75737465720d0000
00080310d00f180120e80730e8070400
6861736808000000feb1bce6a8fb8a62
07006a6f75726e616c10000000120e08
01100118012202e8075a020803010000
00020000000000000003000000000000
0001000000000000009d000000000000
00e2f520c40200000000000000230000
000000000001000000000000000c0000
000000000000000000000000004dc695
91
";
