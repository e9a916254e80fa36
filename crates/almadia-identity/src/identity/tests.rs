//! Tests the identity file's format, error handling and crash safety.

use super::*;
use almadia_disk::{MemDisk, PowerLossMode};
use proptest::prelude::*;

fn founded() -> Identity {
    Identity {
        group: GroupId([9; 16]),
        cluster: ClusterId(0xc),
        member: MemberId(0xa),
        name: "a".into(),
        initial: vec![InitialMember {
            id: MemberId(0xa),
            name: "a".into(),
            peer_urls: vec!["p".into()],
            client_urls: vec!["c".into()],
            is_awaited: false,
        }],
    }
}

fn counter(mut from: u64) -> impl FnMut() -> u64 {
    move || {
        from += 1;
        from - 1
    }
}

fn open(disk: &MemDisk, from: u64) -> Result<Identity, IdentityError> {
    Identity::open(disk, GroupId([9; 16]), "a", &mut counter(from))
}

/// The file format must stay compatible. These bytes are from version 0.1.
#[test]
fn golden_bytes() {
    let bytes = encode(&founded());
    let mut golden = b"ALMIDENT\x01\0\0\0\x3b\0\0\0\x0a\x10".to_vec();
    golden.extend([9; 16]);
    golden.extend(b"\x11\x0c\0\0\0\0\0\0\0\x19\x0a\0\0\0\0\0\0\0\x22\x01a");
    golden.extend(b"\x2a\x12\x09\x0a\0\0\0\0\0\0\0\x12\x01a\x1a\x01p\x22\x01c");
    golden.extend(crc32c::crc32c(&golden).to_le_bytes());
    assert_eq!(bytes, golden);
    assert_eq!(decode(&bytes).unwrap(), founded());
}

/// The ID is generated once for an empty directory, is never 0, and survives restarts.
#[test]
fn member_id_is_generated_once() {
    let disk = MemDisk::new();
    let first = open(&disk, 0).unwrap();
    assert_eq!(first.member, MemberId(1), "0 is nobody and was drawn again");
    assert!(!first.is_founded());
    disk.power_loss(PowerLossMode::DropUnsynced);
    assert_eq!(open(&disk, 50).unwrap(), first);
    assert_eq!(
        open(&MemDisk::new(), 50).unwrap().member,
        MemberId(50),
        "an empty directory is a new member"
    );
}

/// Peers know a member by its ID and group, so neither may change with its configuration.
#[test]
fn identity_survives_name_and_token_change() {
    let disk = MemDisk::new();
    founded().save(&disk).unwrap();
    let other = GroupId([1; 16]);
    let expected = Identity {
        name: "b".into(),
        ..founded()
    };
    let opened = Identity::open_renaming(&disk, other, "b", &mut counter(50)).unwrap();
    assert_eq!(opened, expected);
    disk.power_loss(PowerLossMode::DropUnsynced);
    assert_eq!(Identity::load(&disk).unwrap(), Some(expected));
    let refused = Identity::open(&disk, other, "a", &mut counter(50));
    assert!(
        matches!(&refused, Err(IdentityError::AnotherName { found, .. }) if found == "b"),
        "a name that says which member it is: {refused:?}"
    );
}

/// Peers may be bootstrapping a cluster from this directory's earlier responses, so its old ID must not be used again.
#[test]
fn name_or_token_change_before_bootstrap_creates_new_id() {
    for (group, name) in [(GroupId([1; 16]), "a"), (GroupId([9; 16]), "b")] {
        let disk = MemDisk::new();
        assert_eq!(open(&disk, 5).unwrap().member, MemberId(5));
        let opened = Identity::open_renaming(&disk, group, name, &mut counter(50)).unwrap();
        assert_eq!(opened.member, MemberId(50));
        assert_eq!((opened.group, opened.name.as_str()), (group, name));
        assert_eq!(Identity::load(&disk).unwrap(), Some(opened));
    }
}

#[test]
fn log_without_identity_is_rejected() {
    let disk = MemDisk::new();
    disk.create_dir("wal").unwrap();
    assert!(open(&disk, 1).is_ok());
    let disk = MemDisk::new();
    disk.create_dir("wal").unwrap();
    disk.create("wal/1.wal").unwrap();
    assert!(matches!(
        open(&disk, 1),
        Err(IdentityError::Missing { directory: "wal" })
    ));
}

#[test]
fn newer_format_version_is_reported() {
    let mut bytes = encode(&founded());
    bytes[8] = 2;
    assert!(matches!(
        decode(&bytes),
        Err(IdentityError::NewerFormat { found: 2 })
    ));
}

#[test]
fn every_bit_flip_is_detected() {
    let bytes = encode(&founded());
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(decode(&flipped).is_err(), "bit {bit}");
    }
}

/// A power loss at any moment leaves the old identity or the new one, and it can be replaced again.
#[test]
fn save_is_atomic_across_power_loss() {
    let disk = MemDisk::new();
    let before = open(&disk, 5).unwrap();
    let after = Identity {
        cluster: ClusterId(7),
        ..before.clone()
    };
    disk.start_recording();
    after.save(&disk).unwrap();
    let recording = disk.recording().unwrap();
    for step in 0..=recording.steps() {
        for loss in (0..20)
            .map(PowerLossMode::Seeded)
            .chain([PowerLossMode::DropUnsynced, PowerLossMode::KeepAll])
        {
            let image = recording.image_at_step(step, loss);
            let read = Identity::load(&image).unwrap().unwrap();
            assert!(read == before || read == after, "step {step}: {read:?}");
            after.save(&image).unwrap();
            assert_eq!(Identity::load(&image).unwrap(), Some(after.clone()));
        }
    }
    let image = recording.image_at_step(recording.steps(), PowerLossMode::DropUnsynced);
    assert_eq!(
        Identity::load(&image).unwrap(),
        Some(after),
        "what was saved is durable"
    );
}

/// A power loss during a wipe leaves either all data or an empty directory, never an identity without its log.
#[test]
fn wipe_is_atomic_across_power_loss() {
    check_wipe_is_atomic(|disk| Identity::retire(disk).unwrap());
}

#[test]
fn wipe_resumed_from_unsynced_marker_is_atomic() {
    check_wipe_is_atomic(|disk| {
        disk.create(RETIRED_FILE).unwrap();
        open(disk, 50).unwrap();
    });
}

fn check_wipe_is_atomic(wipe: impl Fn(&MemDisk)) {
    let disk = MemDisk::new();
    let before = open(&disk, 5).unwrap();
    let files = ["wal/1.wal", "wal/2.wal", "seg/1.seg", "MANIFEST-1"];
    for directory in ["wal", "seg"] {
        disk.create_dir(directory).unwrap();
    }
    for name in files {
        disk.create(name).unwrap().sync_all().unwrap();
    }
    for directory in ["wal", "seg", ""] {
        disk.sync_dir(directory).unwrap();
    }
    disk.start_recording();
    wipe(&disk);
    let recording = disk.recording().unwrap();
    for step in 0..=recording.steps() {
        for loss in (0..20)
            .map(PowerLossMode::Seeded)
            .chain([PowerLossMode::DropUnsynced, PowerLossMode::KeepAll])
        {
            let image = recording.image_at_step(step, loss);
            let opened = open(&image, 50).unwrap();
            let count = |directory| image.list(directory).unwrap().len();
            let manifests = image.list("").unwrap();
            let manifests = manifests
                .iter()
                .filter(|name| name.starts_with("MANIFEST"))
                .count();
            let left = count("wal") + count("seg") + manifests;
            let expected = if opened == before { files.len() } else { 0 };
            assert_eq!(left, expected, "step {step}: {opened:?}");
            assert!(opened == before || opened.member == MemberId(50));
        }
    }
    Identity::retire(&disk).unwrap();
    assert!(Identity::load(&disk).unwrap().is_none(), "it can be said again");
}

/// The store, or a wipe that was killed, may have removed a file without syncing its directory.
#[test]
fn no_file_returns_after_wipe_and_power_loss() {
    let mut returned = Vec::new();
    for directory in ["wal", "seg", "retained", "snap-in", "snap-out"] {
        for is_removed in [false, true] {
            let (disk, name) = (MemDisk::new(), format!("{directory}/1"));
            disk.start_recording();
            open(&disk, 5).unwrap();
            disk.create_dir(directory).unwrap();
            disk.create(&name).unwrap().sync_all().unwrap();
            disk.sync_dir(directory).unwrap();
            if is_removed {
                disk.remove(&name).unwrap();
            }
            Identity::retire(&disk).unwrap();
            let recording = disk.recording().unwrap();
            let image = recording.image_at_step(recording.steps(), PowerLossMode::DropUnsynced);
            if !image.list(directory).unwrap().is_empty() {
                returned.push((directory, is_removed));
            }
        }
    }
    assert_eq!(returned, []);
}

proptest! {
    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        prop_assert!(decode(&bytes).is_err());
    }

    #[test]
    fn single_byte_corruption_is_detected(at in any::<usize>(), change in 1u8..) {
        let mut bytes = encode(&founded());
        let at = at % bytes.len();
        bytes[at] ^= change;
        prop_assert!(decode(&bytes).is_err());
    }

    #[test]
    fn arbitrary_body_with_valid_checksum_does_not_panic(body in proptest::collection::vec(any::<u8>(), 0..80)) {
        let mut bytes = b"ALMIDENT\x01\0\0\0".to_vec();
        bytes.extend(u32::try_from(body.len()).unwrap().to_le_bytes());
        bytes.extend(body);
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        let _ = decode(&bytes);
    }
}
