//! Moves files to and from one folder of an S3 bucket, in bounded memory.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use almadia_client::error::CommandError;
use futures_util::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting};
use object_store::path::Path as Key;
use object_store::{Certificate, ClientOptions, ObjectStore, ObjectStoreExt, RetryConfig};

use crate::cannot_use;

const PART_BYTES_MIN: u64 = 16 << 20;

/// S3's limit for one upload.
const PARTS_MAX: u64 = 10_000;

/// For a part on its way to the store, and between two pieces of a download.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// Each is a way to log in. Without any, the library would ask for an EC2 role for minutes.
const LOGINS: [&[Setting]; 5] = [
    &[Setting::AccessKeyId, Setting::SecretAccessKey],
    &[Setting::WebIdentityTokenFile, Setting::RoleArn],
    &[
        Setting::ContainerCredentialsFullUri,
        Setting::ContainerAuthorizationTokenFile,
    ],
    &[Setting::ContainerCredentialsRelativeUri],
    &[Setting::MetadataEndpoint],
];

pub(crate) struct Bucket {
    store: AmazonS3,
    name: String,
    folder: Key,
}

impl Bucket {
    /// Opens `BUCKET/FOLDER` with the settings of the environment.
    pub(crate) fn open(place: &str, retry_for: Duration) -> Result<Self, CommandError> {
        let mut parts = place.split('/').filter(|part| !part.is_empty());
        let is_name = |name: &&str| {
            name.bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        };
        let name = parts.next().filter(is_name).ok_or_else(|| {
            CommandError::usage("write s3://BUCKET/FOLDER; address and credentials go into AWS_… variables")
        })?;
        let folder = Key::parse(Vec::from_iter(parts).join("/")).map_err(CommandError::usage)?;
        let retry = RetryConfig {
            retry_timeout: retry_for,
            max_retries: 1000,
            ..RetryConfig::default()
        };
        let store = settings()?
            .with_bucket_name(name)
            .with_retry(retry)
            .build()
            .map_err(CommandError::usage)?;
        Ok(Self {
            store,
            name: name.to_owned(),
            folder,
        })
    }

    pub(crate) async fn list(&self) -> Result<BTreeMap<String, u64>, CommandError> {
        let listed = self
            .store
            .list_with_delimiter(Some(&self.folder))
            .await
            .map_err(self.cannot("list"))?;
        Ok(listed
            .objects
            .iter()
            .filter_map(|object| Some((object.location.filename()?.to_owned(), object.size)))
            .collect())
    }

    pub(crate) async fn upload(&self, path: &Path, name: &str) -> Result<(), CommandError> {
        let file = File::open(path).map_err(cannot_use(path))?;
        let bytes = file.metadata().map_err(cannot_use(path))?.len();
        let part_bytes = bytes.div_ceil(PARTS_MAX).max(PART_BYTES_MIN);
        let cannot = self.cannot("write to");
        let mut upload = self.store.put_multipart(&self.key(name)).await.map_err(&cannot)?;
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
            // Parts take room until then. Only the first error matters.
            let _ = upload.abort().await;
        }
        outcome
    }

    /// Downloads a file of the folder, or the object that the folder's own name stands for. `None` if there is none.
    pub(crate) async fn download(
        &self,
        name: Option<&str>,
        directory: &Path,
    ) -> Result<Option<PathBuf>, CommandError> {
        let key = name.map_or(self.folder.clone(), |name| self.key(name));
        let Some(path) = key.filename().map(|name| directory.join(name)) else {
            return Ok(None);
        };
        let mut pieces = match self.store.get(&key).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            object => object.map_err(self.cannot("read"))?.into_stream(),
        };
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)
            .map_err(cannot_use(&path))?;
        while let Some(piece) = pieces.try_next().await.map_err(self.cannot("read"))? {
            file.write_all(&piece).map_err(cannot_use(&path))?;
        }
        Ok(Some(path))
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), CommandError> {
        self.store
            .delete(&self.key(name))
            .await
            .map_err(self.cannot("delete old backups in"))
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

fn settings() -> Result<AmazonS3Builder, CommandError> {
    let mut client = ClientOptions::new()
        .with_allow_http(true)
        .with_timeout_disabled()
        .with_read_timeout(SILENCE_MAX);
    // The image has no authorities of its own.
    if !Path::new("/etc/ssl").exists() {
        for root in webpki_root_certs::TLS_SERVER_ROOT_CERTS {
            client = client.with_root_certificate(Certificate::from_der(root).map_err(CommandError::failed)?);
        }
    }
    let mut settings = AmazonS3Builder::new().with_client_options(client);
    for (name, value) in std::env::vars_os() {
        let (name, value) = (name.to_string_lossy(), value.to_string_lossy());
        // Secrets made from files end with a line break.
        let value = value.trim_start_matches('\u{feff}').trim();
        if let (true, false, Ok(setting)) = (
            name.starts_with("AWS_"),
            value.is_empty(),
            name.to_ascii_lowercase().parse(),
        ) {
            check(setting, value).map_err(|reason| CommandError::usage(format!("{name} {reason}")))?;
            settings = settings.with_config(setting, value);
        }
    }
    if !LOGINS.iter().any(|login| {
        login
            .iter()
            .all(|setting| settings.get_config_value(setting).is_some())
    }) {
        return Err(CommandError::usage(
            "there are no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        ));
    }
    Ok(settings)
}

/// The library panics at values that cannot stand in a request.
fn check(setting: Setting, value: &str) -> Result<(), &'static str> {
    let is_word = value
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let is_address = value
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_.:/[]".contains(&byte))
        && value.contains("://")
        && reqwest::Url::parse(value).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
    match setting {
        Setting::Endpoint | Setting::S3Endpoint if !is_address => {
            Err("must be https://HOST[:PORT] or http://HOST[:PORT]")
        }
        Setting::Region | Setting::DefaultRegion if !is_word => Err("must be a name such as eu-west-1"),
        _ if value.contains(char::is_control) => Err("must be one line"),
        _ => Ok(()),
    }
}

/// The store's code and message, or the root cause. The rest of its answer may repeat the request's token.
fn reason(error: &(dyn Error + 'static)) -> String {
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
