//! Tests data directories against etcd's operational procedures and against crashes after every step.

use super::*;
use std::fs;
use tempfile::TempDir;

/// The files of a test member. Each contains a label that identifies the data set.
const FILES: [&str; 4] = ["IDENT", "MANIFEST-1", "seg/1.seg", "wal/1.wal"];

/// Creates an empty directory, in memory if possible, because syncs are slow and irrelevant to a process kill.
pub(super) fn empty() -> TempDir {
    tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .unwrap()
}

pub(super) fn put(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

pub(super) fn writing(data: &str) -> impl FnOnce(&Arc<dyn Disk>) -> Result<(), MemberRestoreError> {
    move |disk| {
        ["seg", "wal"]
            .into_iter()
            .try_for_each(|name| disk.create_dir(name))?;
        for name in FILES {
            disk.create(name)?.write_at(0, data.as_bytes())?;
        }
        Ok(())
    }
}

/// Creates a data directory in the layout of release 0.1, without a marker.
pub(super) fn unmarked(data: &str) -> TempDir {
    let directory = empty();
    FILES
        .iter()
        .for_each(|name| put(&directory.path().join(name), data));
    directory
}

fn marked(data: &str) -> TempDir {
    let directory = unmarked(data);
    drop(start(directory.path()).unwrap());
    directory
}

fn swap_in_etcd(root: &Path) {
    let _ = fs::remove_file(root.join(MEMBER));
    put(&root.join("member/snap/db"), "etcd");
}

/// Runs the startup steps that precede opening the log.
fn start(root: &Path) -> Result<Marker, String> {
    if needs_import(root) {
        import(root, writing("imported")).unwrap();
    }
    let disk = Arc::new(RealDisk::open(root).unwrap());
    prepare(root, InitialState::New).map_err(|error| error.to_string())?;
    Ok(Marker::write(root, disk))
}

/// Returns the label of a directory's data set, asserting that it is complete and not mixed.
#[track_caller]
fn data(root: &Path) -> String {
    let found = FILES.map(|name| fs::read_to_string(root.join(name)).unwrap());
    assert!(found.iter().all(|data| *data == found[0]), "{found:?}");
    found[0].clone()
}

fn served(root: &Path) -> Result<String, String> {
    start(root).map(|_| data(root))
}

#[track_caller]
fn assert_refused(root: &Path, words: &str) {
    let before = listing::names_in(root).unwrap();
    let error = served(root).unwrap_err();
    assert!(error.contains(words), "{error}");
    assert_eq!(listing::names_in(root).unwrap(), before);
}

fn delete_marker_and_id(root: &Path) {
    for name in DataDirListing::read(root).unwrap().id_files().chain([MEMBER]) {
        let _ = fs::remove_file(root.join(name));
    }
}

/// Gardener's validation deletes the data directory if `member/wal` is not found, but aborts on any other error.
#[test]
fn release_0_1_directory_gets_a_marker() {
    let placeholders: [fn(&Path); 3] = [
        |_| {},
        |root| put(&root.join(MEMBER), ""),
        |root| fs::create_dir_all(root.join("member/wal")).unwrap(),
    ];
    for placeholder in placeholders {
        let directory = unmarked("old");
        placeholder(directory.path());
        assert_eq!(served(directory.path()).unwrap(), "old");
        let error = fs::metadata(directory.path().join("member/wal")).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotADirectory);
    }
}

#[test]
fn removed_marker_blocks_startup() {
    let directory = marked("old");
    let root = directory.path();
    fs::remove_file(root.join(MEMBER)).unwrap();
    assert_refused(root, "\"member\" was removed");
    fs::create_dir(root.join(MEMBER)).unwrap();
    assert_refused(root, "\"member\" was removed");
    delete_marker_and_id(root);
    assert_eq!(served(root).unwrap(), "old");
}

#[test]
fn marker_removed_at_runtime_is_not_recreated() {
    let directory = unmarked("old");
    let running = start(directory.path()).unwrap();
    fs::remove_file(directory.path().join(MEMBER)).unwrap();
    drop(running);
    assert_refused(directory.path(), "\"member\" was removed");
}

#[test]
fn removed_marker_allows_join_and_restore() {
    let directory = marked("old");
    let root = directory.path();
    put(&root.join("backup.db"), "the operator's");
    assert!(matches!(
        restore(root, writing("new")),
        Err(MemberRestoreError::NotEmpty(_))
    ));
    fs::remove_file(root.join(MEMBER)).unwrap();
    restore(root, writing("new")).unwrap();
    assert_eq!(served(root).unwrap(), "new");

    fs::remove_file(root.join(MEMBER)).unwrap();
    prepare(root, InitialState::Existing).unwrap();
    assert_eq!(listing::names_in(root).unwrap(), ["LOCK", "backup.db", SET_ASIDE]);
    assert_eq!(served(&root.join("set-aside/almadia-1")).unwrap(), "old");
    assert_eq!(served(&root.join("set-aside/almadia-2")).unwrap(), "new");
}

#[test]
fn marker_from_another_directory_is_rejected() {
    for directory in [marked("old"), unmarked("old"), empty()] {
        let beside = empty();
        restore(beside.path(), writing("new")).unwrap();
        put(&directory.path().join("LOCK"), "");
        fs::rename(beside.path().join(MEMBER), directory.path().join(MEMBER)).unwrap();
        assert_refused(directory.path(), "from another directory");
    }
}

/// etcd operators may restore an old copy of `member` as a backup.
#[test]
fn outdated_marker_is_rejected() {
    let directory = marked("old");
    let (root, path) = (directory.path(), directory.path().join(MEMBER));
    let while_stopped = fs::read(&path).unwrap();
    let running = start(root).unwrap();
    let while_running = fs::read(&path).unwrap();
    drop(running);
    for copy in [while_stopped, while_running] {
        fs::write(&path, copy).unwrap();
        assert_refused(root, "an older copy");
    }
    delete_marker_and_id(root);
    assert_eq!(served(root).unwrap(), "old");
}

#[test]
fn merged_directories_are_rejected() {
    let (directory, other) = (marked("old"), marked("new"));
    let listing = DataDirListing::read(other.path()).unwrap();
    for name in listing.id_files().chain([MEMBER]).chain(FILES) {
        fs::copy(other.path().join(name), directory.path().join(name)).unwrap();
    }
    assert_refused(directory.path(), "copied over another");
}

#[test]
fn etcd_files_next_to_unmarked_data_are_rejected() {
    let directory = unmarked("old");
    put(&directory.path().join("LOCK"), "");
    swap_in_etcd(directory.path());
    assert_refused(directory.path(), "either could be newer");
}

#[test]
fn restore_keeps_unrelated_directory_with_a_staging_name() {
    for name in [INCOMPLETE, COMPLETE] {
        let directory = empty();
        let file = directory.path().join(name).join("notes");
        put(&file, "mine");
        let refused = restore(directory.path(), writing("new"));
        assert!(matches!(refused, Err(MemberRestoreError::NotEmpty(found)) if found == name));
        assert!(file.exists());
    }
}

#[test]
fn cleanup_after_failed_restore_removes_only_an_empty_directory() {
    let directory = empty();
    for (name, file, remains) in [("a", LOCK, false), ("b", "photos/1", true)] {
        let root = directory.path().join(name);
        put(&root.join(file), "");
        remove_if_empty(&root);
        assert_eq!([root.exists(), root.join(file).exists()], [remains; 2]);
    }
}

#[test]
fn failed_import_changes_nothing() {
    let directory = marked("old");
    let root = directory.path();
    swap_in_etcd(root);
    let before = listing::names_in(root).unwrap();
    let failing = |disk: &Arc<dyn Disk>| {
        writing("half")(disk)?;
        Err::<(), _>(unusable(root, "the disk is full").into())
    };
    import(root, failing).unwrap_err();
    assert_eq!(
        (listing::names_in(root).unwrap(), data(root)),
        (before, "old".into())
    );
}

#[test]
fn marker_is_removed_from_emptied_directory() {
    let directory = marked("old");
    let running = start(directory.path()).unwrap();
    fs::remove_file(directory.path().join("IDENT")).unwrap();
    drop(running);
    let listing = DataDirListing::read(directory.path()).unwrap();
    assert!(
        !listing
            .names()
            .any(|name| name.starts_with(MEMBER) || name.starts_with(ID_FILE_PREFIX))
    );
}

/// Runs steps until `budget` is exhausted. Returns false if any remain.
fn run_some(root: &Path, steps: &[steps::FileOperation], budget: &mut usize) -> bool {
    let count = steps.len().min(*budget);
    steps::run(root, &steps[..count]).unwrap();
    *budget -= count;
    count == steps.len()
}

/// Like [`replace`], but interrupted after `budget` commit steps. Returns false if it did not finish.
fn replace_killed(root: &Path, data: &str, mut budget: usize) -> bool {
    let staged = marked(data);
    fs::rename(staged.path(), root.join(INCOMPLETE)).unwrap();
    run_some(
        root,
        &steps::commit(root, &DataDirListing::read(root).unwrap()).unwrap(),
        &mut budget,
    ) && run_some(root, &steps::move_in(root).unwrap(), &mut budget)
}

#[test]
fn marker_update_recovers_from_two_crashes_at_any_step() {
    for make in [unmarked, marked] {
        for budgets in (0..5).flat_map(|first| (0..6).map(move |second| [first, second])) {
            let directory = make("old");
            let root = directory.path();
            for mut budget in budgets {
                prepare(root, InitialState::New).unwrap();
                run_some(
                    root,
                    &steps::mark(&DataDirListing::read(root).unwrap(), &new_id().unwrap()),
                    &mut budget,
                );
            }
            assert_eq!(served(root).unwrap(), "old", "{budgets:?}");
        }
    }
}

#[test]
fn import_survives_a_kill_at_any_step() {
    for budget in 0.. {
        let directory = marked("old");
        let root = directory.path();
        swap_in_etcd(root);
        let is_finished = replace_killed(root, "imported", budget);
        assert_eq!(served(root).unwrap(), "imported", "{budget}");
        assert_eq!(
            listing::names_in(&root.join(SET_ASIDE)).unwrap(),
            ["almadia-1", "etcd-1"]
        );
        assert_eq!(data(&root.join("set-aside/almadia-1")), "old");
        assert!(root.join("set-aside/etcd-1/snap/db").exists() && !needs_import(root));
        if is_finished {
            break;
        }
    }
}

#[test]
fn interrupted_restore_is_safe_and_repeatable() {
    for has_old_data in [false, true] {
        for budget in 0.. {
            let directories = [marked("old"), marked("old")];
            let [started, repeated] = [0, 1].map(|at| match has_old_data {
                true => directories[at].path().to_owned(),
                false => directories[at].path().join("new"),
            });
            let [is_finished, _] = [&started, &repeated].map(|root| {
                fs::create_dir_all(root).unwrap();
                let _ = fs::remove_file(root.join(MEMBER));
                replace_killed(root, "first", budget)
            });
            match served(&started) {
                Ok(data) => assert_eq!(data, "first"),
                Err(error) => assert!(error.contains("Run the restore again"), "{budget}: {error}"),
            }
            if is_finished {
                break;
            }
            restore(&repeated, writing("second")).unwrap();
            assert_eq!(served(&repeated).unwrap(), "second", "{budget}");
            if has_old_data {
                assert_eq!(data(&repeated.join("set-aside/almadia-1")), "old");
            }
        }
    }
}
