//! Rebuilds TLS settings when their files change.
//!
//! New connections use the latest valid settings, and open connections are unaffected. Files are polled periodically
//! and never read during a handshake, so a slow disk cannot delay connections.

use super::TlsError;
use super::certificate::now;
use super::pem::{ConfiguredFile, FileError};
use super::validity::ValidityPeriods;
use arc_swap::ArcSwap;
use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};
use tokio::task::JoinSet;
use tracing::{info, warn};

/// Polling interval for file changes.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Age below which a file's timestamps are unreliable, because it may have been rewritten within their resolution.
const TIMES_TELL_AFTER: Duration = Duration::from_secs(2);

/// A value that is built from files.
pub(super) struct Reloadable<T> {
    files: Vec<ConfiguredFile>,
    make: BuildFn<T>,
    current: ArcSwap<T>,
    seen: Mutex<LoadedState<T>>,
}

type BuildFn<T> = Box<dyn Fn(&FileContents) -> Result<(T, ValidityPeriods), TlsError> + Send + Sync>;

/// The state of the files at the last check.
struct LoadedState<T> {
    /// The file metadata, or `None` while the timestamps are too recent to be reliable.
    stamps: Option<Vec<FileFingerprint>>,
    contents: Result<FileContents, FileError>,
    /// The validity periods of the value in use.
    validity: ValidityPeriods,
    /// A reloaded value that is held back because its certificates are expired or not yet valid.
    waiting: Option<(T, ValidityPeriods)>,
    /// The validity errors that have already been logged.
    logged: Vec<FileError>,
}

/// The metadata that reveals a file change: timestamps in nanoseconds, length and inode number.
#[derive(Debug, PartialEq, Eq)]
struct FileFingerprint(Option<(i128, i128, u64, u64)>);

/// The contents of all files, in configuration order.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FileContents(Vec<(ConfiguredFile, Vec<u8>)>);

impl FileContents {
    fn read(files: &[ConfiguredFile]) -> Result<Self, FileError> {
        let each = files.iter().map(|named| Ok((named.clone(), named.read()?)));
        each.collect::<Result<_, _>>().map(Self)
    }

    /// Returns the file configured by `flag`, with its contents.
    pub(super) fn get(&self, flag: &str) -> Option<(&ConfiguredFile, &[u8])> {
        let found = self.0.iter().find(|(named, _)| named.flag == flag);
        found.map(|(named, bytes)| (named, bytes.as_slice()))
    }
}

impl<T> fmt::Debug for Reloadable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Live")
            .field("files", &self.files)
            .finish_non_exhaustive()
    }
}

/// A value that may need to be rebuilt.
pub(super) trait Refresh: Send + Sync + 'static {
    /// Checks for changes, and reloads the value if the new files are valid.
    fn look(&self);
}

impl<T> Reloadable<T> {
    /// Reads the files and builds the initial value, even if a certificate is outside its validity period.
    pub(super) fn open(
        files: Vec<ConfiguredFile>,
        make: impl Fn(&FileContents) -> Result<(T, ValidityPeriods), TlsError> + Send + Sync + 'static,
    ) -> Result<Self, TlsError> {
        let stamps = stamps(&files);
        let contents = FileContents::read(&files)?;
        let (first, validity) = make(&contents)?;
        Ok(Self {
            files,
            make: Box::new(make),
            current: ArcSwap::from_pointee(first),
            seen: Mutex::new(LoadedState {
                stamps,
                contents: Ok(contents),
                validity,
                waiting: None,
                logged: Vec::new(),
            }),
        })
    }

    /// The newest valid value.
    pub(super) fn current(&self) -> Arc<T> {
        self.current.load_full()
    }

    /// Returns an error for each loaded file that is expired or not yet valid.
    pub(super) fn problems(&self) -> Vec<FileError> {
        self.seen().validity.problems(now())
    }

    /// Reloads changed files, and warns about the validity of those in use. Each state is logged once.
    pub(super) fn look(&self) {
        self.look_at(now());
    }

    pub(super) fn look_at(&self, now: i64) {
        let seen = &mut *self.seen();
        if let Some(made) = self.rebuild(seen) {
            let error = match &made {
                Ok((_, validity)) => validity
                    .regression(&seen.validity, now)
                    .map(|error| error.to_string()),
                Err(error) => Some(error.to_string()),
            };
            if let Some(error) = error {
                warn!(%error, files = %self.names(), "failed to reload the changed TLS files; still using the \
                    previous certificates");
            }
            seen.waiting = made.ok();
        }
        // A certificate from a machine whose clock is ahead becomes valid without another change of its file.
        let ready = seen
            .waiting
            .take_if(|(_, validity)| validity.regression(&seen.validity, now).is_none());
        if let Some((value, validity)) = ready {
            self.current.store(Arc::new(value));
            seen.validity = validity;
            info!(files = %self.names(), "reloaded the TLS files; new connections use the new certificates");
        }
        let problems = seen.validity.problems(now);
        for error in problems.iter().filter(|problem| !seen.logged.contains(problem)) {
            warn!(%error, "TLS certificate is expired or not yet valid; new connections that use it will fail");
        }
        seen.logged = problems;
    }

    /// Builds a value if the files have changed since the last check.
    fn rebuild(&self, seen: &mut LoadedState<T>) -> Option<Result<(T, ValidityPeriods), TlsError>> {
        let stamps = stamps(&self.files);
        if stamps.is_some() && stamps == seen.stamps {
            return None;
        }
        let contents = FileContents::read(&self.files);
        seen.stamps = stamps;
        if contents == seen.contents {
            return None;
        }
        seen.contents = contents;
        Some(match &seen.contents {
            Ok(contents) => (self.make)(contents),
            Err(error) => Err(error.clone().into()),
        })
    }

    fn seen(&self) -> MutexGuard<'_, LoadedState<T>> {
        self.seen
            .lock()
            .expect("no task panics while reading certificates")
    }

    fn names(&self) -> String {
        let names: Vec<String> = self
            .files
            .iter()
            .map(|named| named.path.display().to_string())
            .collect();
        names.join(", ")
    }
}

/// Returns the metadata of all files, or `None` if a timestamp is too recent to be reliable.
fn stamps(files: &[ConfiguredFile]) -> Option<Vec<FileFingerprint>> {
    let now = SystemTime::now();
    let mut stamps = Vec::with_capacity(files.len());
    for named in files {
        let metadata = std::fs::metadata(&named.path).ok();
        let is_young = metadata.as_ref().is_some_and(|metadata| {
            let written = metadata.modified().unwrap_or(now);
            now.duration_since(written)
                .is_ok_and(|age| age < TIMES_TELL_AFTER)
        });
        if is_young {
            return None;
        }
        let nanoseconds = |seconds: i64, rest: i64| i128::from(seconds) * 1_000_000_000 + i128::from(rest);
        stamps.push(FileFingerprint(metadata.map(|metadata| {
            (
                nanoseconds(metadata.mtime(), metadata.mtime_nsec()),
                nanoseconds(metadata.ctime(), metadata.ctime_nsec()),
                metadata.len(),
                metadata.ino(),
            )
        })));
    }
    Some(stamps)
}

/// Polls the watched values for changes every second, until dropped.
#[derive(Debug, Default)]
pub(super) struct ReloadWatcher {
    tasks: JoinSet<()>,
}

impl ReloadWatcher {
    /// Adds a value to the watch list.
    pub(super) fn watch(&mut self, changing: Arc<impl Refresh>) {
        self.tasks.spawn(async move {
            let mut interval = tokio::time::interval(LOOK_EVERY);
            interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            loop {
                interval.tick().await;
                let changing = changing.clone();
                // The runtime has reported a panic in there; the next check may succeed.
                let _ = tokio::task::spawn_blocking(move || changing.look()).await;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn text_of(path: &Path) -> Reloadable<String> {
        let make = |contents: &FileContents| {
            let (named, bytes) = contents.get("--file").expect("named");
            let text = String::from_utf8(bytes.to_vec()).map_err(|_| named.error("no text"))?;
            Ok((text, ValidityPeriods::default()))
        };
        Reloadable::open(vec![ConfiguredFile::new("--file", path)], make).expect("readable")
    }

    /// Valid contents are loaded at the next check, even if a file is written twice within its timestamp resolution.
    /// Invalid contents leave the old value in use.
    #[test]
    fn latest_valid_contents_are_used() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let write = |bytes: &[u8]| std::fs::write(&path, bytes).unwrap();
        write(b"one");
        let live = text_of(&path);
        for text in ["two", "six", "ten"] {
            write(text.as_bytes());
            live.look();
            assert_eq!(*live.current(), text);
        }
        write(b"\xff");
        live.look();
        assert_eq!(*live.current(), "ten");
        std::fs::remove_file(&path).unwrap();
        live.look();
        assert_eq!(*live.current(), "ten");
        write(b"new");
        live.look();
        assert_eq!(*live.current(), "new");
    }

    /// Old timestamps are trusted, and a change to them triggers a reload.
    #[test]
    fn old_timestamps_are_used_for_change_detection() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        std::fs::write(&path, "old").unwrap();
        let age = |seconds| {
            let file = std::fs::File::options().write(true).open(&path).unwrap();
            file.set_modified(SystemTime::now() - Duration::from_secs(seconds))
                .unwrap();
        };
        age(100);
        let named = [ConfiguredFile::new("--file", &path)];
        let first = stamps(&named);
        assert!(first.is_some());
        assert_eq!(first, stamps(&named));
        age(90);
        assert_ne!(first, stamps(&named));
        age(0);
        assert_eq!(stamps(&named), None);
    }

    /// A certificate outside its validity period allows startup, but replaces a valid one only once it becomes valid.
    #[test]
    fn reload_respects_certificate_validity_period() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let at = |year| rcgen::date_time_ymd(year, 6, 1).unix_timestamp();
        let write = |from, to| {
            let mut params = rcgen::CertificateParams::default();
            params.not_before = rcgen::date_time_ymd(from, 1, 1);
            params.not_after = rcgen::date_time_ymd(to, 1, 1);
            let text = params
                .self_signed(&rcgen::KeyPair::generate().unwrap())
                .unwrap()
                .pem();
            std::fs::write(&path, &text).unwrap();
            text.into_bytes()
        };
        write(1990, 1991);
        let live = Reloadable::open(vec![ConfiguredFile::new("--file", &path)], |contents| {
            let file = contents.get("--file");
            Ok((file.unwrap().1.to_vec(), ValidityPeriods::read(file, None)?))
        })
        .unwrap();
        let check = |year, expected: &[u8], warning: Option<&str>| {
            live.look_at(at(year));
            assert_eq!(*live.current(), expected, "{year}");
            let logged = live.seen().logged.clone();
            assert_eq!(logged.len(), usize::from(warning.is_some()), "{logged:?}");
            assert!(
                warning.is_none_or(|warning| logged[0].reason.contains(warning)),
                "{logged:?}"
            );
        };
        // Nothing gets worse, and the other files of the set may have changed too.
        check(2000, &write(1992, 1993), Some("expired on"));
        check(2000, &write(2001, 2002), Some("is not valid before"));
        let valid = write(2000, 2010);
        check(2000, &valid, None);
        write(1990, 1991);
        check(2000, &valid, None);
        let early = write(2002, 2020);
        check(2001, &valid, None);
        check(2002, &early, None);
        check(2020, &early, Some("expired on"));
    }

    #[test]
    fn error_names_missing_file() {
        let missing = Reloadable::open(
            vec![ConfiguredFile::new("--cert-file", Path::new("/no/such"))],
            |_| Ok(((), ValidityPeriods::default())),
        );
        assert_eq!(
            missing.unwrap_err().to_string(),
            "--cert-file /no/such: no such file"
        );
    }
}
