//! Names, lists, stores, reads and deletes the files of a directory or a bucket.

use std::collections::BTreeMap;
use std::io::{Read, Seek, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs, io};

use almadia_client::error::CommandError;
use almadia_client::internal::choose_snapshot;
use almadia_client::output::tell_line;
use almadia_snapshot::internal::{copy_snapshot, is_stream, snapshots_in};
use bytes::Bytes;
use chrono::{NaiveDateTime, Utc};
use tempfile::NamedTempFile;

use crate::archive::Catalog;
use crate::bucket::{Bucket, DeleteOutcome};
use crate::encryption::SUFFIX;
use crate::{cannot_use, sync_directory};

/// The format of backup file names, which sort chronologically.
const NAME: &str = "almadia-%Y%m%dT%H%M%S%.3fZ.db";

/// The prefix of every backup file name.
const NAME_PREFIX: &str = "almadia-";

const UNFINISHED: &str = ".almadia-unfinished-";

/// Time after which an unmodified temporary file is considered abandoned by a killed process.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

/// A backup location.
pub enum BackupLocation {
    /// A local path.
    Directory(PathBuf),
    /// A path in an S3 bucket.
    Bucket(Bucket),
}

/// Returns a backup file name for the current time.
pub fn new_name() -> String {
    Utc::now().format(NAME).to_string()
}

/// Parses the creation time (on the job's clock) from a backup name. Returns `None` for other file names.
pub fn time_ms(name: &str) -> Option<i64> {
    let time = NaiveDateTime::parse_from_str(name.strip_suffix(SUFFIX).unwrap_or(name), NAME);
    Some(time.ok()?.and_utc().timestamp_millis())
}

impl BackupLocation {
    /// Opens a path or an `s3://` URL.
    pub fn open(place: &Path, retry_for: Duration) -> Result<Self, CommandError> {
        let text = place.to_string_lossy();
        match text.trim().split_once(":/") {
            // As restic and rclone write it.
            None if text.trim().to_ascii_lowercase().starts_with("s3:") => Err(CommandError::usage(
                "invalid backup location: expected s3://BUCKET/FOLDER, with both slashes",
            )),
            None => Ok(Self::Directory(place.components().collect())),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") => {
                Bucket::open(rest, retry_for).map(Self::Bucket)
            }
            Some((scheme, _)) => Err(CommandError::usage(format!(
                "unsupported backup location {scheme}://; specify a directory, or s3://BUCKET/FOLDER with the \
                 object store's address in AWS_ENDPOINT_URL"
            ))),
        }
    }

    /// The location of a folder inside this one.
    pub fn subfolder(&self, name: &str) -> Self {
        match self {
            Self::Directory(path) => Self::Directory(path.join(name)),
            Self::Bucket(bucket) => Self::Bucket(bucket.subfolder(name)),
        }
    }

    /// Lists the backups with their sizes, oldest first.
    pub async fn list(&self) -> Result<BTreeMap<String, u64>, CommandError> {
        let mut files = self.files(NAME_PREFIX).await?;
        files.retain(|name, _| time_ms(name).is_some());
        Ok(files)
    }

    /// Lists the files whose names begin with `prefix`, with their sizes.
    pub async fn files(&self, prefix: &str) -> Result<BTreeMap<String, u64>, CommandError> {
        match self {
            Self::Directory(path) => {
                let files = files_in(path).map_err(cannot_use(path))?.into_iter();
                let files = files.filter(|(name, _)| name.starts_with(prefix));
                Ok(files.map(|(name, file)| (name, file.len())).collect())
            }
            Self::Bucket(bucket) => bucket.list(prefix).await,
        }
    }

    /// Creates an empty staging file for [`BackupLocation::store`], readable only by its owner.
    pub fn stage(&self) -> Result<NamedTempFile, CommandError> {
        let directory = match self {
            Self::Directory(path) => path.clone(),
            Self::Bucket(_) => std::env::temp_dir(),
        };
        let cannot = cannot_use(&directory);
        almadia_disk::create_directories(&directory, 0o777).map_err(&cannot)?;
        for (name, file) in files_in(&directory).map_err(&cannot)? {
            let age = file.modified().map_err(&cannot)?.elapsed().unwrap_or_default();
            if name.starts_with(UNFINISHED) && age > ABANDONED_AFTER {
                // It may be another user's.
                let _ = fs::remove_file(directory.join(name));
            }
        }
        NamedTempFile::with_prefix_in(UNFINISHED, &directory).map_err(cannot)
    }

    /// Stores a staged file atomically.
    pub async fn store(&self, file: NamedTempFile, name: &str) -> Result<(), CommandError> {
        match self {
            Self::Directory(path) => persist(file, path.clone(), name.to_owned()).await,
            Self::Bucket(bucket) => bucket.upload(file.path(), name).await,
        }
    }

    /// Atomically stores a file from memory. An existing file is kept, because equal names imply equal content.
    pub async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), CommandError> {
        match self {
            Self::Directory(path) if path.join(name).exists() => Ok(()),
            Self::Directory(path) => {
                let cannot = cannot_use(path);
                almadia_disk::create_directories(path, 0o777).map_err(&cannot)?;
                let mut file = NamedTempFile::with_prefix_in(UNFINISHED, path).map_err(&cannot)?;
                parts
                    .into_iter()
                    .try_for_each(|part| file.write_all(&part))
                    .map_err(cannot)?;
                persist(file, path.clone(), name.to_owned()).await
            }
            Self::Bucket(bucket) => bucket.put(name, parts).await,
        }
    }

    /// Reads a byte range, truncated at the end of the file. Returns `None` if the file does not exist.
    pub async fn read(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, CommandError> {
        match self {
            Self::Directory(path) => {
                let read = |mut file: fs::File| {
                    let mut bytes = Vec::with_capacity((range.end - range.start) as usize);
                    file.seek(io::SeekFrom::Start(range.start))?;
                    file.take(range.end - range.start).read_to_end(&mut bytes)?;
                    Ok(bytes.into())
                };
                let path = path.join(name);
                if_found(fs::File::open(&path).and_then(read), &path)
            }
            Self::Bucket(bucket) => bucket.read(name, range).await,
        }
    }

    /// Opens a file, copying it to an anonymous file in `scratch` if it is in a bucket. Returns `None` if it does not
    /// exist.
    pub(crate) async fn open_file(
        &self,
        name: &str,
        scratch: &Path,
    ) -> Result<Option<fs::File>, CommandError> {
        match self {
            Self::Directory(path) => if_found(fs::File::open(path.join(name)), &path.join(name)),
            Self::Bucket(bucket) => bucket.download_unnamed(Some(name), scratch).await,
        }
    }

    /// Deletes a file. Succeeds if it does not exist.
    pub async fn delete(&self, name: &str) -> Result<DeleteOutcome, CommandError> {
        match self {
            Self::Directory(path) => {
                if_found(fs::remove_file(path.join(name)), path).map(|_| DeleteOutcome::Deleted)
            }
            Self::Bucket(bucket) => bucket.delete(name).await,
        }
    }

    /// Returns the newest backup, or else the file that the location itself refers to, downloading it to `scratch` if
    /// needed.
    pub async fn fetch(&self, scratch: &Path) -> Result<PathBuf, CommandError> {
        let newest = self.list().await?.into_keys().next_back();
        let newest =
            match newest.inspect(|name| tell_line(&format!("almadia: the newest backup is {self}/{name}"))) {
                None => self.foreign_snapshot().await?,
                newest => newest,
            };
        let file = match self {
            Self::Directory(path) if is_stream(path) => {
                let copy = NamedTempFile::with_prefix_in("input-", scratch).and_then(|copy| Ok(copy.keep()?));
                let (copy, name) = copy.map_err(cannot_use(scratch))?;
                copy_snapshot(path, copy, scratch).map_err(cannot_use(path))?;
                Some(name)
            }
            Self::Directory(path) => {
                Some(newest.map_or(path.clone(), |name| path.join(name))).filter(|file| file.is_file())
            }
            Self::Bucket(bucket) => bucket.download(newest.as_deref(), scratch).await?,
        };
        file.ok_or_else(|| {
            CommandError::failed(format!(
                "no backup found at {self}; specify a snapshot, a folder of snapshots, or a backup location"
            ))
        })
    }

    /// Chooses among the snapshots that another program has stored. Returns `None` if the location is not a folder.
    pub(crate) async fn foreign_snapshot(&self) -> Result<Option<String>, CommandError> {
        let names = match self {
            Self::Directory(path) if path.is_dir() => snapshots_in(path).map_err(cannot_use(path))?,
            Self::Bucket(bucket) if !bucket.is_object().await? => {
                let files = bucket.list("").await?.into_iter();
                files
                    .filter_map(|(name, bytes)| (bytes > 0).then_some(name))
                    .collect()
            }
            _ => return Ok(None),
        };
        // Its snapshots lack the latest changes.
        if !Catalog::of(names.iter().map(|name| (name.clone(), 0)))
            .snapshots
            .is_empty()
        {
            return Err(CommandError::failed(format!(
                "{self} is the inside of an archive; specify the folder above it, or one of its .db files"
            )));
        }
        choose_snapshot(&self.to_string(), names)
    }
}

impl fmt::Display for BackupLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(f),
            Self::Bucket(bucket) => bucket.fmt(f),
        }
    }
}

/// Syncs on another thread: a large file takes seconds, during which the job must keep storing changes.
async fn persist(file: NamedTempFile, directory: PathBuf, name: String) -> Result<(), CommandError> {
    let persist = move || {
        file.as_file().sync_all().map_err(cannot_use(&directory))?;
        file.persist(directory.join(name))
            .map_err(|error| cannot_use(&directory)(error.error))?;
        sync_directory(&directory)
    };
    tokio::task::spawn_blocking(persist)
        .await
        .map_err(CommandError::failed)?
}

fn if_found<T>(outcome: io::Result<T>, path: &Path) -> Result<Option<T>, CommandError> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some).map_err(cannot_use(path)),
    }
}

fn files_in(directory: &Path) -> io::Result<Vec<(String, fs::Metadata)>> {
    if !directory.is_dir() {
        return Ok(Vec::new());
    }
    let entries = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
    // A file may vanish meanwhile.
    Ok(entries
        .iter()
        .filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.metadata().ok()?)))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::SystemTime;

    fn open(path: impl AsRef<Path>) -> Result<BackupLocation, CommandError> {
        BackupLocation::open(path.as_ref(), Duration::ZERO)
    }

    #[tokio::test]
    async fn lists_only_complete_backups_and_fetches_newest() {
        let root = tempfile::tempdir().unwrap();
        let place = open(root.path()).unwrap();
        let (old, new) = ("almadia-20200101T000000.000Z.db", new_name());
        for name in [&new, old, "almadia-mine.db", &format!("{old}.gz")] {
            place.store(place.stage().unwrap(), name).await.unwrap();
        }
        let _unfinished = place.stage().unwrap();
        assert_eq!(
            Vec::from_iter(place.list().await.unwrap().into_keys()),
            [old, &new]
        );
        assert_eq!(place.fetch(root.path()).await.unwrap(), root.path().join(new));
        let mine = root.path().join("almadia-mine.db");
        assert_eq!(open(&mine).unwrap().fetch(root.path()).await.unwrap(), mine);
    }

    #[test]
    fn abandoned_temp_file_is_removed_and_active_one_is_kept() {
        let root = tempfile::tempdir().unwrap();
        let place = open(root.path()).unwrap();
        let (killed, running) = (place.stage().unwrap(), place.stage().unwrap());
        killed.as_file().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        place.stage().unwrap();
        assert!(!killed.path().exists() && running.path().exists());
    }

    #[test]
    fn url_is_never_treated_as_directory() {
        for place in [
            "https://user:hidden@store/bucket",
            "gs://bucket",
            "s3://",
            "s3:bucket/folder",
            "s3://key:hidden@bucket",
            "s3://key:hid/den@bucket",
        ] {
            let error = open(place).err().expect(place).to_string();
            assert!(
                error.contains("s3://BUCKET/FOLDER") && !error.contains("hid"),
                "{error}"
            );
        }
    }
}
