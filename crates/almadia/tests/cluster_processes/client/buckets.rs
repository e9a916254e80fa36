//! Runs `almadia backup` against S3 stores that differ from AWS's defaults.
//!
//! `scripts/interop/backup.sh` tests against a real S3 store.

use std::process::Command;

use crate::client::fake_s3::FakeS3;
use almadia_test_server::FakeMember;

const SNAPSHOT: &[u8] = b"a snapshot";

/// Runs `backup create` and returns its combined output, as `Err` if the command failed.
fn create(store: &FakeS3, arguments: &str, variables: &[(&str, &str)]) -> Result<String, String> {
    let member = FakeMember::start();
    member.set_snapshot(SNAPSHOT, Some(SNAPSHOT));
    let output = Command::new(env!("CARGO_BIN_EXE_almadia"))
        .args([
            "--endpoints",
            &member.address,
            "--timeout=1m",
            "backup",
            "create",
            "--retry-for=0s",
        ])
        .args(arguments.split(' '))
        .env_clear()
        .envs([
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_ENDPOINT_URL", &store.url),
        ])
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() {
        Ok(printed)
    } else {
        Err(printed)
    }
}

/// Returns a store with three old backups whose keys begin with `folder`.
fn with_backups(folder: &str) -> FakeS3 {
    let store = FakeS3::start();
    let keys = (1..=3).map(|day| format!("{folder}/almadia-2020010{day}T000000.000Z.db"));
    store.state().objects.extend(keys.map(|key| (key, Vec::new())));
    store
}

/// `--keep` must work without bulk deletes, and must ignore other programs' objects.
#[test]
fn only_old_backups_are_deleted_one_by_one() {
    for folder in ["bucket/folder", "bucket"] {
        let store = with_backups(folder);
        let foreign = [
            "/old.db",
            "../old.db",
            "almadia-old//a.db",
            "almadia-mine.db",
            "a\tb",
            "",
        ];
        let foreign = foreign.map(|name| format!("{folder}/{name}"));
        store
            .state()
            .objects
            .extend(foreign.clone().map(|key| (key, Vec::new())));
        let printed = create(&store, &format!("s3://{folder} --keep 1"), &[]).unwrap();
        assert!(printed.contains("3 older backup(s) deleted"), "{printed}");
        let keys = store.keys();
        assert!(
            keys.len() == foreign.len() + 1 && foreign.iter().all(|key| keys.contains(key)),
            "{keys:?}"
        );
    }
}

/// Stores that require checksums and stores that reject them must both work without configuration.
#[test]
fn checksums_are_sent_on_demand() {
    for wants_checksums in [true, false] {
        let store = FakeS3::start();
        store.state().wants_checksums = Some(wants_checksums);
        create(&store, "s3://bucket/folder", &[]).unwrap();
        assert!(store.state().objects.pop_first().unwrap().1.starts_with(SNAPSHOT));
    }
}

/// A locked or vanished backup does not fail the command. A missing permission does, and the error says what was
/// stored.
#[test]
fn locked_backup_is_kept_with_warning() {
    for (error, succeeds, expected) in [
        (
            (403, "Access Denied because object protected by object lock"),
            true,
            "is locked",
        ),
        (
            (403, "is subject to bucket's retention policy"),
            true,
            "0 older backup(s) deleted",
        ),
        ((404, "no such key"), true, "3 older backup(s) deleted"),
        (
            (403, "Access Denied"),
            false,
            "was stored, but removing old backups failed: cannot delete",
        ),
    ] {
        let store = with_backups("bucket/retention");
        store.state().deletion_error = Some(error);
        let outcome = create(&store, "s3://bucket/retention --keep 1", &[]);
        let (Ok(printed) | Err(printed)) = &outcome;
        assert!(
            outcome.is_ok() == succeeds && printed.contains(expected),
            "{outcome:?}"
        );
        assert_eq!(store.keys().len(), 4);
    }
}

/// The backup must arrive in the named bucket, or not be sent at all.
#[test]
fn virtual_host_style_addresses_named_bucket() {
    let style = ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "True");
    for endpoint in ["http://store.invalid", "http://bucket.store.invalid/"] {
        let store = with_backups("bucket/folder");
        let variables = [
            style,
            ("AWS_ENDPOINT_URL", endpoint),
            ("AWS_PROXY_URL", &store.url),
        ];
        create(&store, "s3://bucket/folder --keep 1", &variables).unwrap();
        let keys = store.keys();
        assert!(
            keys.len() == 1 && keys[0].starts_with("bucket/folder/almadia-"),
            "{keys:?}"
        );
    }
    let store = FakeS3::start();
    let error = create(&store, "s3://bucket/folder", &[style]).unwrap_err();
    assert!(error.contains(style.0) && store.keys().is_empty(), "{error}");
}

#[test]
fn backup_works_without_system_ca_bundle() {
    let (store, empty) = (FakeS3::start(), tempfile::tempdir().unwrap());
    create(
        &store,
        "s3://bucket/folder",
        &[("SSL_CERT_DIR", empty.path().to_str().unwrap())],
    )
    .unwrap();
    assert_eq!(store.keys().len(), 1);
}
