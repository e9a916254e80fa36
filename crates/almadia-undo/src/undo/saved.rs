//! Persists a plan's revisions between runs of the same command.
//!
//! `--to-time 10m` names a later point every time it is run. With the saved revisions, `--yes` applies the plan that
//! was shown, and an interrupted undo continues to the same point. The file contains no values.

use std::fs::DirBuilder;
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use serde_json::{Value, json};

/// Maximum age of a displayed plan that `--yes` applies. An older plan is recomputed.
pub(super) const SHOWN_MS_MAX: u64 = 15 * 60_000;
/// Maximum age at which an interrupted undo is resumed.
pub(super) const STARTED_MS_MAX: u64 = 24 * 3_600_000;

/// The revisions that determine a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SavedPlan {
    /// The target revision and its time, which is 0 if unknown.
    pub to_revision: i64,
    pub to_time_ms: u64,
    /// The last revision of the interval that is undone.
    pub last_revision: Option<i64>,
    /// The archive timeline that contains the target revision.
    pub timeline: Option<u32>,
    /// The cluster's revision when the plan was made.
    pub plan_revision: i64,
    /// The fingerprint of the snapshot that contains the target revision.
    pub snapshot: Option<u64>,
    /// Whether the plan undoes a change of a named object, which involves no dependents.
    pub is_object_only: bool,
    /// Whether a run has begun to write.
    pub is_started: bool,
    pub saved_at_ms: u64,
}

impl SavedPlan {
    /// Whether a run at `now_ms` continues this plan. Only `--yes` continues a plan that was merely shown.
    pub fn is_continued(&self, applies: bool, now_ms: u64) -> bool {
        let age_ms = now_ms.abs_diff(self.saved_at_ms);
        match self.is_started {
            true => age_ms <= STARTED_MS_MAX,
            false => applies && age_ms <= SHOWN_MS_MAX,
        }
    }
}

/// The directory of saved plans, or `None` if there is no home directory.
pub(super) fn state_directory() -> Option<PathBuf> {
    let state_home = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let state_home = state_home.filter(|path| path.is_absolute());
    let state_home = state_home.or_else(|| Some(std::env::home_dir()?.join(".local/state")));
    state_home.map(|path| path.join("almadia/undo"))
}

/// Deletes the files of plans that have expired.
pub(super) fn remove_expired() {
    let entries = state_directory().and_then(|directory| std::fs::read_dir(directory).ok());
    for entry in entries.into_iter().flatten().flatten() {
        let age = entry
            .metadata()
            .and_then(|metadata| metadata.modified())
            .map(|time| time.elapsed());
        if matches!(age, Ok(Ok(age)) if age.as_millis() > STARTED_MS_MAX.into()) {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

/// The file for the plan of one command on one cluster.
pub(super) struct PlanFile {
    /// The state directory, or `None` if there is no home directory.
    directory: Option<PathBuf>,
    /// The cluster and the arguments that determine the plan.
    identity: String,
}

impl PlanFile {
    /// Locates the plan file in the user's state directory, without opening it.
    pub fn new(identity: String) -> Self {
        Self {
            directory: state_directory(),
            identity,
        }
    }

    fn path(&self) -> Option<PathBuf> {
        let name = format!("{:08x}.json", crc32c::crc32c(self.identity.as_bytes()));
        Some(self.directory.as_ref()?.join(name))
    }

    /// Loads the saved plan, or returns `None` if it is missing or corrupt.
    pub fn load(&self) -> Option<SavedPlan> {
        let saved: Value = serde_json::from_slice(&std::fs::read(self.path()?).ok()?).ok()?;
        (saved["identity"] == self.identity).then_some(SavedPlan {
            to_revision: saved["to_revision"].as_i64()?,
            to_time_ms: saved["to_time_ms"].as_u64()?,
            timeline: saved["timeline"]
                .as_u64()
                .and_then(|number| number.try_into().ok()),
            last_revision: saved["last_revision"].as_i64(),
            plan_revision: saved["plan_revision"].as_i64()?,
            snapshot: saved["snapshot"].as_u64(),
            is_object_only: saved["is_object_only"] == true,
            is_started: saved["is_started"].as_bool()?,
            saved_at_ms: saved["saved_at_ms"].as_u64()?,
        })
    }

    /// Replaces the file atomically.
    pub fn save(&self, plan: &SavedPlan) -> io::Result<()> {
        let missing = || io::Error::other("there is no home directory");
        let (directory, path) = self.directory.as_ref().zip(self.path()).ok_or_else(missing)?;
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let saved = json!({
            "identity": self.identity,
            "to_revision": plan.to_revision,
            "to_time_ms": plan.to_time_ms,
            "timeline": plan.timeline,
            "last_revision": plan.last_revision,
            "plan_revision": plan.plan_revision,
            "snapshot": plan.snapshot,
            "is_object_only": plan.is_object_only,
            "is_started": plan.is_started,
            "saved_at_ms": plan.saved_at_ms,
        });
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        writeln!(file, "{saved}")?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    }

    /// Deletes the saved plan.
    pub fn remove(&self) {
        if let Some(path) = self.path() {
            // The file usually does not exist.
            let _ = std::fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHOWN: SavedPlan = SavedPlan {
        to_revision: 5,
        to_time_ms: 900,
        timeline: Some(2),
        plan_revision: 9,
        snapshot: Some(u64::MAX),
        is_object_only: true,
        is_started: false,
        last_revision: Some(7),
        saved_at_ms: 1000,
    };

    #[test]
    fn plan_is_loaded_only_by_matching_command() {
        let directory = tempfile::tempdir().unwrap();
        let file = |identity: &str| PlanFile {
            directory: Some(directory.path().join("undo")),
            identity: identity.to_owned(),
        };
        file("a").save(&SHOWN).unwrap();
        assert_eq!((file("a").load(), file("b").load()), (Some(SHOWN), None));
        std::fs::write(file("b").path().unwrap(), "{").unwrap();
        file("a").remove();
        assert_eq!((file("a").load(), file("b").load()), (None, None));
    }

    #[test]
    fn plans_expire() {
        let started = SavedPlan {
            is_started: true,
            ..SHOWN
        };
        assert!(SHOWN.is_continued(true, 2000) && !SHOWN.is_continued(false, 2000));
        assert!(!SHOWN.is_continued(true, 2000 + SHOWN_MS_MAX));
        assert!(started.is_continued(false, 2000 + SHOWN_MS_MAX));
        assert!(!started.is_continued(true, 2000 + STARTED_MS_MAX));
    }
}
