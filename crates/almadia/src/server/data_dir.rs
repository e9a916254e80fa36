//! Chooses the default data directory, and imports etcd's files before the member starts.

use super::ConfigError;
use almadia_client::snapshot::unpack_progress;
use almadia_data_dir::rng::OsRng;
use almadia_identity::IDENT_FILE;
use almadia_server::config::ServerConfig;
use almadia_snapshot::etcd_directory::{self, ImportError, ImportSummary};
use std::path::{Path, PathBuf};
use std::thread;
use tracing::{info, warn};

/// Returns the default data directory: `NAME.almadia`, or `NAME.etcd` if it has data from etcd or a restore.
pub(super) fn default_path(name: &str, warnings: &mut Vec<String>) -> Result<PathBuf, ConfigError> {
    let (ours, theirs) = (format!("{name}.almadia"), format!("{name}.etcd"));
    let has_entries = std::fs::read_dir(&theirs).is_ok_and(|mut entries| entries.next().is_some());
    if !has_entries {
        return Ok(ours.into());
    }
    // An etcd that still runs is the source of a live migration.
    if etcd_directory::is_in_use(Path::new(&theirs)) {
        warnings.push(format!(
            "using the data directory {ours}, because etcd is still using {theirs}; set --data-dir to choose explicitly"
        ));
        return Ok(ours.into());
    }
    let modified = |path: &Path| path.metadata().and_then(|metadata| metadata.modified()).ok();
    let Some(ours_created) = modified(&Path::new(&ours).join(IDENT_FILE)) else {
        return Ok(theirs.into());
    };
    if modified(Path::new(&theirs)) >= Some(ours_created) {
        return Err(ConfigError::new(format!(
            "both {ours} and the newer {theirs} contain data; choose one with --data-dir"
        )));
    }
    warnings.push(format!(
        "using the data directory {ours} and ignoring the older {theirs}; set --data-dir to choose explicitly"
    ));
    Ok(ours.into())
}

/// Imports etcd's files, if the data directory has any.
pub(super) fn import_from_etcd(config: &ServerConfig, wal_dir: Option<&Path>) -> Result<(), ImportError> {
    if !almadia_data_dir::needs_import(&config.data_dir) {
        return Ok(());
    }
    // The allocator keeps freed pages for the thread that allocated them until that thread ends, and other threads load the store.
    let import = || import(config, wal_dir);
    let imported = thread::scope(|scope| {
        let importing = thread::Builder::new().name("import".to_owned());
        match importing.spawn_scoped(scope, import) {
            Ok(importing) => importing.join().expect("the import does not panic"),
            Err(_) => import(),
        }
    })?;
    info!(
        cluster = %imported.identity.cluster,
        members = imported.identity.initial.len(),
        revision = %imported.revision,
        keys = imported.keys,
        set_aside = %config.data_dir.join("set-aside").display(),
        "imported etcd's member/ directory; delete the set-aside files when they are no longer needed"
    );
    if imported.has_alarms {
        warn!(
            "the imported etcd data has active alarms; writes are rejected until you run \"almadia alarm disarm\""
        );
    }
    Ok(())
}

fn import(config: &ServerConfig, wal_dir: Option<&Path>) -> Result<ImportSummary, ImportError> {
    let root = &config.data_dir;
    let mut rng = OsRng::open().map_err(|error| ImportError::new(root, error))?;
    let random = move || rng.draw();
    etcd_directory::import(root, wal_dir, config.group, random, unpack_progress(), |write| {
        almadia_data_dir::import(root, write)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, File};
    use std::time::{Duration, SystemTime};

    #[test]
    fn default_path_prefers_directory_with_data() {
        let place = tempfile::tempdir().unwrap();
        let name = place.path().join("m1").display().to_string();
        let (ours, theirs) = (place.path().join("m1.almadia"), place.path().join("m1.etcd"));
        let choose = || {
            let mut warnings = Vec::new();
            default_path(&name, &mut warnings).map(|path| (path, warnings.len()))
        };
        assert_eq!(choose(), Ok((ours.clone(), 0)));

        fs::create_dir_all(theirs.join("member/snap")).unwrap();
        let database = File::create(theirs.join("member/snap/db")).unwrap();
        assert_eq!(choose(), Ok((theirs.clone(), 0)));
        database.lock().unwrap();
        assert_eq!(choose(), Ok((ours.clone(), 1)), "etcd runs");
        database.unlock().unwrap();

        fs::create_dir(&ours).unwrap();
        let identity = File::create(ours.join(IDENT_FILE)).unwrap();
        let hour = Duration::from_secs(3600);
        identity.set_modified(SystemTime::now() + hour).unwrap();
        assert_eq!(choose(), Ok((ours, 1)));
        identity.set_modified(SystemTime::now() - hour).unwrap();
        assert!(choose().unwrap_err().to_string().contains("--data-dir"));
    }
}
