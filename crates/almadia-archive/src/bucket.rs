//! Uploads and downloads files in one S3 bucket folder, using bounded memory.

mod http;
pub(crate) mod settings;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::fs::File;
use std::io::{Read, Seek, Write};
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use almadia_client::error::CommandError;
use almadia_snapshot::internal::{SpaceGuard, check_space};
use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path as Key;
use object_store::{GetResult, ObjectStore, ObjectStoreExt, PutMode, PutPayload, RetryConfig};

use crate::cannot_use;

const PART_BYTES_MIN: u64 = 16 << 20;

/// S3's maximum number of parts per upload.
const PARTS_MAX: u64 = 10_000;

/// Lowercase error substrings which indicate that a checksum is required, as for a bucket with Object Lock.
const CHECKSUM_DEMANDS: [&str; 3] = ["content-md5", "contentmd5", "x-amz-checksum"];

/// Lowercase error substrings which indicate that the store or the library rejects conditional writes.
const CONDITION_REFUSALS: [&str; 4] = [
    "notimplemented",
    "not implemented",
    "not yet implemented",
    "if-none-match",
];

/// Lowercase error substrings which indicate that an object is locked against deletion.
const LOCK_REFUSALS: [&str; 6] = [
    "object lock",
    "objectlock",
    "retention",
    "legal hold",
    "worm protected",
    "immutable",
];

/// The outcome of deleting a backup.
pub enum DeleteOutcome {
    /// The object no longer exists.
    Deleted,
    /// The object is under retention. Contains the store's reason.
    Locked(String),
}

/// An S3 client and a path in its bucket.
pub struct Bucket {
    store: AmazonS3,
    settings: Box<AmazonS3Builder>,
    name: String,
    folder: Key,
    /// The request style for [`Bucket::put`] that the store has accepted so far.
    put_style: RefCell<PutStyle>,
}

#[derive(Clone)]
struct PutStyle {
    store: AmazonS3,
    has_checksums: bool,
    is_conditional: bool,
}

impl Bucket {
    /// Opens `BUCKET/FOLDER`, configured from environment variables.
    pub(crate) fn open(place: &str, retry_for: Duration) -> Result<Self, CommandError> {
        let mut parts = place.split('/').filter(|part| !part.is_empty());
        let is_name = |name: &&str| {
            name.bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        };
        let name = parts.next().filter(is_name).ok_or_else(|| {
            CommandError::usage(
                "invalid bucket name: expected s3://BUCKET/FOLDER; set the endpoint and credentials \
                 in the AWS_* environment variables",
            )
        })?;
        let folder = Key::parse(Vec::from_iter(parts).join("/")).map_err(CommandError::usage)?;
        let retry = RetryConfig {
            retry_timeout: retry_for,
            max_retries: 1000,
            ..RetryConfig::default()
        };
        let settings = settings::for_bucket(name)?.with_retry(retry);
        let store = settings.clone().build().map_err(CommandError::usage)?;
        Ok(Self {
            put_style: RefCell::new(PutStyle {
                store: store.clone(),
                has_checksums: settings.get_config_value(&Setting::Checksum).is_some(),
                is_conditional: true,
            }),
            store,
            settings: Box::new(settings),
            name: name.to_owned(),
            folder,
        })
    }

    pub(crate) fn subfolder(&self, name: &str) -> Self {
        Self {
            store: self.store.clone(),
            settings: self.settings.clone(),
            name: self.name.clone(),
            folder: self.key(name),
            put_style: self.put_style.clone(),
        }
    }

    /// Lists the names and sizes of the files that start with `prefix`. Filtering is server-side, because the S3
    /// library fails the whole listing if an unrelated key is not a valid path, such as `FOLDER//old.db`.
    pub(crate) async fn list(&self, prefix: &str) -> Result<BTreeMap<String, u64>, CommandError> {
        let prefix = format!("{}/{prefix}", self.folder);
        let (prefix, mut files, mut page_token) = (prefix.trim_start_matches('/'), BTreeMap::new(), None);
        loop {
            let options = PaginatedListOptions {
                delimiter: Some("/".into()),
                page_token,
                ..PaginatedListOptions::default()
            };
            let page = self.store.list_paginated(Some(prefix), options).await;
            let page = page.map_err(self.cannot("list"))?;
            let objects = page.result.objects.iter();
            files.extend(
                objects.filter_map(|object| Some((object.location.filename()?.to_owned(), object.size))),
            );
            page_token = page.page_token.filter(|token| !token.is_empty());
            if page_token.is_none() {
                return Ok(files);
            }
        }
    }

    /// Uploads a file. Sends checksums only if required, because some stores reject S3's checksum headers.
    pub(crate) async fn upload(&self, path: &Path, name: &str) -> Result<(), CommandError> {
        let has_checksums = self.settings.get_config_value(&Setting::Checksum).is_some();
        match self.upload_with(&self.store, path, name).await {
            Err(error) if !has_checksums && mentions(&error.to_string(), &CHECKSUM_DEMANDS) => {
                self.upload_with(&self.with_checksums()?, path, name).await
            }
            outcome => outcome,
        }
    }

    /// Stores an object in one request. Never overwrites an object if the store supports conditional writes.
    pub(crate) async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), CommandError> {
        let (key, payload) = (self.key(name), PutPayload::from_iter(parts));
        loop {
            let mut style = self.put_style.borrow().clone();
            let mode = if style.is_conditional {
                PutMode::Create
            } else {
                PutMode::Overwrite
            };
            let Err(error) = style.store.put_opts(&key, payload.clone(), mode.into()).await else {
                return Ok(());
            };
            // The library reports every conflict this way, also one with a write that may still fail.
            if matches!(error, object_store::Error::AlreadyExists { .. })
                && self.list(name).await?.contains_key(name)
            {
                return Ok(());
            }
            if style.is_conditional && mentions(&error.to_string(), &CONDITION_REFUSALS) {
                style.is_conditional = false;
            } else if !style.has_checksums && mentions(&error.to_string(), &CHECKSUM_DEMANDS) {
                (style.store, style.has_checksums) = (self.with_checksums()?, true);
            } else {
                return Err(self.cannot("write to")(error));
            }
            self.put_style.replace(style);
        }
    }

    fn with_checksums(&self) -> Result<AmazonS3, CommandError> {
        let settings = self.settings.clone().with_checksum_algorithm(Checksum::SHA256);
        settings.build().map_err(CommandError::usage)
    }

    async fn upload_with(&self, store: &AmazonS3, path: &Path, name: &str) -> Result<(), CommandError> {
        let file = File::open(path).map_err(cannot_use(path))?;
        let bytes = file.metadata().map_err(cannot_use(path))?.len();
        let part_bytes = bytes.div_ceil(PARTS_MAX).max(PART_BYTES_MIN);
        let cannot = self.cannot("write to");
        let mut upload = store.put_multipart(&self.key(name)).await.map_err(&cannot)?;
        let outcome = async {
            for _ in 0..bytes.div_ceil(part_bytes) {
                let mut part = Vec::with_capacity(part_bytes as usize);
                (&file)
                    .take(part_bytes)
                    .read_to_end(&mut part)
                    .map_err(cannot_use(path))?;
                upload.put_part(part.into()).await.map_err(&cannot)?;
            }
            upload.complete().await.map(drop).map_err(&cannot)
        }
        .await;
        if outcome.is_err() {
            // Uploaded parts use space until the upload is aborted. Only the first error matters.
            let _ = upload.abort().await;
        }
        outcome
    }

    /// Downloads the file `name`, or by default the object at the folder path itself. Returns `None` if not found.
    pub(crate) async fn download(
        &self,
        name: Option<&str>,
        directory: &Path,
    ) -> Result<Option<PathBuf>, CommandError> {
        let key = name.map_or(self.folder.clone(), |name| self.key(name));
        let Some(path) = key.filename().map(|name| directory.join(name)) else {
            return Ok(None);
        };
        let Some(object) = self.if_found(self.store.get(&key).await)? else {
            return Ok(None);
        };
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)
            .map_err(cannot_use(&path))?;
        self.copy(object, &mut file, &path).await?;
        Ok(Some(path))
    }

    /// Downloads an object to an anonymous temporary file, which is removed even if the process crashes.
    pub(crate) async fn download_unnamed(
        &self,
        name: Option<&str>,
        directory: &Path,
    ) -> Result<Option<File>, CommandError> {
        let key = name.map_or(self.folder.clone(), |name| self.key(name));
        if key.filename().is_none() {
            return Ok(None);
        }
        let mut file = tempfile::tempfile_in(directory).map_err(cannot_use(directory))?;
        let Some(object) = self.if_found(self.store.get(&key).await)? else {
            return Ok(None);
        };
        self.copy(object, &mut file, directory).await?;
        file.rewind().map_err(cannot_use(directory))?;
        Ok(Some(file))
    }

    /// Whether the path names an object, and not a folder.
    pub(crate) async fn is_object(&self) -> Result<bool, CommandError> {
        // Unlike that of HEAD, the response to GET has the reason for a failure.
        Ok(self.folder.filename().is_some() && self.if_found(self.store.get(&self.folder).await)?.is_some())
    }

    /// Reads a byte range of an object, or returns `None` if it does not exist.
    pub(crate) async fn read(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, CommandError> {
        self.if_found(self.store.get_range(&self.key(name), range).await)
    }

    /// Streams an object into `file`. `path` is used in error messages.
    async fn copy(&self, object: GetResult, file: &mut File, path: &Path) -> Result<(), CommandError> {
        check_space(path, object.meta.size).map_err(cannot_use(path))?;
        let (mut pieces, mut file) = (object.into_stream(), SpaceGuard::new(file, path));
        while let Some(piece) = pieces.try_next().await.map_err(self.cannot("read"))? {
            file.write_all(&piece).map_err(cannot_use(path))?;
        }
        Ok(())
    }

    fn if_found<T>(&self, outcome: object_store::Result<T>) -> Result<Option<T>, CommandError> {
        match outcome {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            outcome => outcome.map(Some).map_err(self.cannot("read")),
        }
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<DeleteOutcome, CommandError> {
        match self.store.delete(&self.key(name)).await {
            // Some stores answer a repeated request with 404.
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(DeleteOutcome::Deleted),
            Err(error) => match reason(&error) {
                // The store's message may repeat the object's path, which may have any of those words.
                why if mentions(
                    &why.replace(&format!("{}/{}", self.name, self.key(name)), ""),
                    &LOCK_REFUSALS,
                ) =>
                {
                    Ok(DeleteOutcome::Locked(why))
                }
                _ => Err(self.cannot("delete old backups in")(error)),
            },
        }
    }

    fn key(&self, name: &str) -> Key {
        self.folder.clone().join(name)
    }

    fn cannot(&self, verb: &'static str) -> impl Fn(object_store::Error) -> CommandError {
        move |error| CommandError::failed(format!("cannot {verb} {self}: {}", reason(&error)))
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(format!("s3://{}/{}", self.name, self.folder).trim_end_matches('/'))
    }
}

fn mentions(message: &str, words: &[&str]) -> bool {
    let message = message.to_ascii_lowercase();
    words.iter().any(|word| message.contains(word))
}

/// Returns the store's error code and message, or the root cause. The rest of the response may echo the request's
/// token.
pub fn reason(error: &(dyn Error + 'static)) -> String {
    let text = std::iter::successors(Some(error), |&error| error.source())
        .last()
        .unwrap_or(error)
        .to_string();
    let element = |name| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    match element("Code") {
        Some(code) => format!("{code}: {}", element("Message").unwrap_or_default()),
        None => text.lines().next().unwrap_or_default().to_owned(),
    }
}
