//! Tests WAL directory selection at startup, including recovery from a crash at every step.

use super::first_start::{move_steps, set_aside};
use super::*;
use crate::tests::{empty, put, unmarked, writing};
use crate::{MEMBER, Marker, PREVIOUS_WAL, prepare, restore};
use almadia_identity::InitialState;
use std::fs;
use tempfile::TempDir;

const SEGMENT: &str = "wal/1.wal";

/// Starts and stops a member. It writes `text` to an empty WAL, and returns the content of its WAL.
fn run(data_dir: &Path, flag: Option<&Path>, text: &str) -> Result<String, String> {
    let data: Arc<dyn Disk> = Arc::new(RealDisk::open(data_dir).unwrap());
    prepare(data_dir, InitialState::New).unwrap();
    let separate = WalDirectory::open(data_dir, &data, flag).map_err(|error| error.to_string())?;
    let disk = separate.as_ref().map_or(data.clone(), WalDirectory::disk);
    let _marker = Marker::write(data_dir, data);
    disk.create_dir(WAL).unwrap();
    if disk.list(WAL).unwrap().is_empty() {
        disk.create(SEGMENT)
            .unwrap()
            .write_at(0, text.as_bytes())
            .unwrap();
    }
    let file = disk.open(SEGMENT).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_at(0, &mut bytes).unwrap();
    Ok(String::from_utf8(bytes).unwrap())
}

fn paired(text: &str) -> (TempDir, TempDir) {
    let (data, wal) = (empty(), empty());
    put(&data.path().join("IDENT"), text);
    run(data.path(), Some(wal.path()), text).unwrap();
    assert_eq!(fs::read_to_string(wal.path().join(SEGMENT)).unwrap(), text);
    (data, wal)
}

/// Copies a directory without `cp`, because a child process would briefly inherit the directory locks of all tests.
fn copy(from: &Path) -> TempDir {
    let to = empty();
    let in_wal = names_in(&from.join(WAL)).unwrap_or_default();
    let in_wal = in_wal.into_iter().map(|name| format!("{WAL}/{name}"));
    for name in names_in(from).unwrap().into_iter().chain(in_wal) {
        if from.join(&name).is_file() {
            put(
                &to.path().join(&name),
                &fs::read_to_string(from.join(&name)).unwrap(),
            );
        }
    }
    to
}

#[track_caller]
fn assert_refused(data_dir: &Path, flag: &Path, cause: &str) {
    let before = names_in(flag).ok();
    let error = run(data_dir, Some(flag), "lost").unwrap_err();
    assert!(error.contains(cause) && error.contains("--wal-dir"), "{error}");
    assert_eq!(names_in(flag).ok(), before, "the directory is unchanged");
}

#[test]
fn wal_is_found_without_the_flag_and_after_a_move() {
    let (data, wal) = paired("a");
    assert_eq!(run(data.path(), None, "lost").unwrap(), "a");
    let moved = copy(wal.path());
    drop(wal);
    assert!(run(data.path(), None, "lost").unwrap_err().contains("missing"));
    assert_eq!(run(data.path(), Some(moved.path()), "lost").unwrap(), "a");
    assert_eq!(run(data.path(), None, "lost").unwrap(), "a");
}

#[test]
fn missing_foreign_or_outdated_directory_is_rejected() {
    let ((data, wal), (_other_data, other_wal)) = (paired("a"), paired("b"));
    let (old_data, old_wal, unmounted) = (copy(data.path()), copy(wal.path()), empty());
    run(data.path(), Some(wal.path()), "lost").unwrap();
    assert_refused(data.path(), unmounted.path(), "missing or empty");
    assert_refused(data.path(), &unmounted.path().join("absent"), "missing or empty");
    assert_refused(data.path(), other_wal.path(), "another data directory");
    assert_refused(data.path(), unmarked("c").path(), "no valid OWNER file");
    assert_refused(data.path(), old_wal.path(), "outdated copy");
    assert_refused(old_data.path(), wal.path(), "outdated copy");
    assert_eq!(run(data.path(), Some(wal.path()), "lost").unwrap(), "a");
    put(&data.path().join("MANIFEST-1"), "a");
    fs::remove_file(wal.path().join(SEGMENT)).unwrap();
    assert_refused(data.path(), wal.path(), "wal/ is empty");
    fs::remove_dir_all(wal.path().join(WAL)).unwrap();
    assert_refused(data.path(), wal.path(), "wal/ is missing");
}

#[test]
fn copied_data_directory_cannot_use_original_wal() {
    let (data, wal) = paired("a");
    let (copied_data, copied_wal) = (copy(data.path()), copy(wal.path()));
    assert!(
        run(copied_data.path(), None, "lost")
            .unwrap_err()
            .contains("moved or copied")
    );
    assert_eq!(
        run(copied_data.path(), Some(copied_wal.path()), "lost").unwrap(),
        "a"
    );
    assert_eq!(run(data.path(), None, "lost").unwrap(), "a");
}

#[test]
fn lost_pairing_is_repaired_from_the_wal_directory() {
    let (data, wal) = paired("a");
    put(&data.path().join(WAL), "");
    assert_refused(data.path(), wal.path(), "is corrupt");
    fs::remove_file(data.path().join(WAL)).unwrap();
    assert_refused(data.path(), wal.path(), "is missing");
    fs::copy(wal.path().join(OWNER), data.path().join(WAL)).unwrap();
    assert_eq!(run(data.path(), None, "lost").unwrap(), "a");
}

#[test]
fn replaced_data_keeps_its_wal() {
    for done in 0.. {
        let (data, wal) = paired("old");
        let id = WalPairing::read(&wal.path().join(OWNER)).unwrap().unwrap().id;
        fs::remove_file(data.path().join(MEMBER)).unwrap();
        restore(data.path(), writing("restored")).unwrap();
        let steps = set_aside(wal.path(), &id);
        let Some(steps) = steps.get(..done) else { break };
        steps::run(wal.path(), steps).unwrap();
        assert_eq!(run(data.path(), Some(wal.path()), "lost").unwrap(), "restored");
        let old_data = data.path().join("set-aside/almadia-1");
        let old_wal = wal.path().join("set-aside").join(id);
        assert_eq!(run(&old_data, Some(&old_wal), "lost").unwrap(), "old");
    }
}

#[test]
fn new_member_rejects_used_wal_directory() {
    let ((other_data, other_wal), etcd) = (paired("b"), empty());
    put(&etcd.path().join("0000000000000000-0000000000000000.wal"), "etcd");
    for used in [&other_wal, &other_data, &unmarked("c"), &etcd] {
        assert_refused(empty().path(), used.path(), "does not belong");
    }
    assert_refused(empty().path(), &other_wal.path().join(OWNER), "is a file");
}

#[test]
fn volume_root_at_wal_subdirectory_is_rejected() {
    let (data, parent) = (empty(), empty());
    let volume = parent.path().join(WAL);
    fs::create_dir_all(volume.join("lost+found")).unwrap();
    assert_refused(data.path(), parent.path(), "root of a volume");
    assert_eq!(run(data.path(), Some(&volume), "a").unwrap(), "a");
}

#[test]
fn existing_member_keeps_its_wal_in_the_data_directory() {
    let (data, wal) = (unmarked("a"), empty());
    assert_eq!(run(data.path(), Some(wal.path()), "lost").unwrap(), "a");
    assert!(data.path().join(SEGMENT).exists() && names_in(wal.path()).unwrap().is_empty());
}

#[test]
fn default_paths_keep_wal_in_data_directory() {
    for name in ["", ".", "wal", "wal/", "member/wal"] {
        let data = empty();
        for _ in 0..2 {
            assert_eq!(run(data.path(), Some(&data.path().join(name)), "a").unwrap(), "a");
        }
        assert!(data.path().join(SEGMENT).exists(), "{name}");
    }
}

#[test]
fn wal_dir_inside_store_directories_is_ignored() {
    for name in ["seg", "snap-in", "snap-out/wal"] {
        let data = empty();
        assert_eq!(run(data.path(), Some(&data.path().join(name)), "a").unwrap(), "a");
        assert!(data.path().join(SEGMENT).exists(), "{name}");
    }
}

#[test]
fn wal_symlink_target_is_treated_as_default() {
    let (data, wal) = (empty(), empty());
    let link = data.path().join(WAL);
    std::os::unix::fs::symlink(wal.path(), &link).unwrap();
    for flag in [&link, wal.path()] {
        assert_eq!(run(data.path(), Some(flag), "a").unwrap(), "a");
        assert!(link.is_symlink() && data.path().join(SEGMENT).exists());
    }
}

#[test]
fn restored_wal_moves_only_at_the_first_start() {
    let (data, wal) = (empty(), empty());
    restore(data.path(), writing("restored")).unwrap();
    run(data.path(), None, "lost").unwrap();
    run(data.path(), Some(wal.path()), "lost").unwrap();
    assert!(data.path().join(SEGMENT).exists());
}

#[test]
fn interrupted_move_keeps_the_restored_wal() {
    for done in 0.. {
        let (data, wal) = (empty(), empty());
        restore(data.path(), writing("restored")).unwrap();
        let pairing = WalPairing::new("1f".into(), "token".into(), data.path(), wal.path().into());
        let steps = move_steps(data.path(), &pairing).unwrap();
        let Some(steps) = steps.get(..done) else { break };
        steps::run(data.path(), steps).unwrap();
        assert_eq!(run(data.path(), Some(wal.path()), "lost").unwrap(), "restored");
        assert!(wal.path().join(SEGMENT).exists() && !data.path().join(PREVIOUS_WAL).exists());
    }
}

#[test]
fn interrupted_renewal_leaves_a_valid_pair() {
    for done in 0.. {
        let (data, wal) = paired("a");
        let current = WalPairing::read(&wal.path().join(OWNER)).unwrap().unwrap();
        let steps = renewal(&current, &current.with_tokens(vec!["next".into()]));
        let Some(steps) = steps.get(..done) else { break };
        steps::run(data.path(), steps).unwrap();
        assert_eq!(run(data.path(), Some(wal.path()), "lost").unwrap(), "a");
    }
}

#[test]
fn pairing_format_is_stable_and_rejects_truncation() {
    let text = "This file pairs a data directory of Almadia with its WAL directory.\n\
                Copy, move or remove the two directories together.\n\
                pair-id: 1f\ntokens: 2a 3b\ndata-dir: /data\nwal-dir: /fast disk/wal\nformat: 1\n";
    let pairing = WalPairing::parse(text).unwrap();
    assert_eq!(pairing.to_string(), text);
    assert_eq!(WalPairing::parse(&text.replace('\n', "\r\n")), Some(pairing));
    assert!((0..text.len() - 1).all(|len| WalPairing::parse(&text[..len]).is_none()));
}
