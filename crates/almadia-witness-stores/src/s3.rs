//! Implements compare-and-swap with the conditional writes of S3.

use crate::SCRATCH_PREFIX;
use crate::worker::Backend;
use almadia_archive::{s3_error_reason, s3_settings};
use almadia_witness::{StoredValue, VALUE_BYTES_MAX};
use bytes::Bytes;
use object_store::aws::{AmazonS3, AmazonS3ConfigKey as Setting};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, RetryConfig, UpdateVersion};
use reqwest::Url;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// A request outlasts its caller until then, so that the next one finds a connection to a distant store.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Time after which a request is not repeated, so that the caller still learns the cause.
const RETRY_FOR: Duration = Duration::from_millis(2400);

/// Delay after the store has closed a connection, as MinIO does after a failed condition.
const CLOSED_DELAY: Duration = Duration::from_millis(50);

/// Delay after the store has throttled a request. Some allow one write a second to a key.
const THROTTLED_DELAY: Duration = Duration::from_millis(1050);

/// The form of an ETag that the store matches in `If-Match`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ETagForm {
    AsReceived,
    /// Ceph's gateway sends quotes, but does not remove them for the comparison.
    Unquoted,
}

pub(crate) struct S3Backend {
    client: AmazonS3,
    prefix: String,
    location: String,
    e_tag_form: OnceLock<ETagForm>,
}

impl S3Backend {
    pub(crate) fn open(bucket: &str, prefix: String) -> Result<Self, String> {
        let settings = s3_settings(bucket).map_err(|error| error.to_string())?;
        let endpoint = [Setting::S3Endpoint, Setting::Endpoint]
            .iter()
            .find_map(|key| settings.get_config_value(key));
        // The library would not tell that it has repeated a write, which may then fail on its own success.
        let retry = RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        };
        Ok(Self {
            client: settings.with_retry(retry).build().map_err(reason)?,
            location: location(bucket, &prefix, endpoint.as_deref()),
            prefix,
            e_tag_form: OnceLock::new(),
        })
    }

    /// Repeats a request after a transient failure. Also returns whether it did.
    async fn send<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
        &self,
        key: &str,
        request: impl Fn(AmazonS3, Path) -> F,
    ) -> Result<(Result<T, Error>, bool), String> {
        let (path, began_at) = (Path::from(format!("{}/{key}", self.prefix)), Instant::now());
        let mut is_repeated = false;
        loop {
            let sent = tokio::spawn(timeout(
                REQUEST_TIMEOUT,
                request(self.client.clone(), path.clone()),
            ));
            let response = sent
                .await
                .ok()
                .and_then(Result::ok)
                .ok_or("timed out waiting for a response")?;
            match response.as_ref().err().and_then(retry_delay) {
                Some(delay) if began_at.elapsed() + delay < RETRY_FOR => sleep(delay).await,
                _ => return Ok((response, is_repeated)),
            }
            is_repeated = true;
        }
    }

    /// Returns whether the condition held.
    async fn put(&self, key: &str, value: &Bytes, e_tag: Option<&str>) -> Result<bool, String> {
        let mode = match e_tag.map(str::to_owned) {
            None => PutMode::Create,
            e_tag => PutMode::Update(UpdateVersion { e_tag, version: None }),
        };
        let put = |client: AmazonS3, path| {
            let (payload, options) = (value.clone().into(), mode.clone().into());
            async move { client.put_opts(&path, payload, options).await }
        };
        match self.send(key, put).await? {
            (Ok(_), _) => Ok(true),
            // The library reports every status 404 of an update as a failed precondition.
            (Err(error), _) if has_code(&error, "NoSuchBucket") => Err(reason(error)),
            (Err(Error::Precondition { .. } | Error::AlreadyExists { .. }), is_repeated) => {
                Ok(is_repeated && self.read(key).await?.is_some_and(|stored| stored.bytes == value))
            }
            (Err(error), _) => Err(reason(error)),
        }
    }

    /// Writes a scratch key, and learns from it which form of ETag the store matches.
    async fn put_and_learn(&self, key: &str, value: &Bytes, e_tag: &str) -> Result<bool, String> {
        if self.put(key, value, Some(e_tag)).await? {
            self.e_tag_form.get_or_init(|| ETagForm::AsReceived);
            return Ok(true);
        } else if self.read(key).await?.is_none_or(|stored| stored.version != e_tag) {
            return Ok(false);
        } else if self.put(key, value, Some(&"0".repeat(32))).await? {
            return Err("it rejects a valid If-Match with quotes, and ignores one without them".to_owned());
        }
        let is_written = self.put(key, value, Some(e_tag.trim_matches('"'))).await?;
        if is_written {
            self.e_tag_form.get_or_init(|| ETagForm::Unquoted);
        }
        Ok(is_written)
    }
}

impl Backend for S3Backend {
    fn location(&self) -> &str {
        &self.location
    }

    async fn read(&self, key: &str) -> Result<Option<StoredValue>, String> {
        let get = |client: AmazonS3, path| async move {
            let object = client.get(&path).await?;
            let e_tag = object.meta.e_tag.clone();
            match object.meta.size > VALUE_BYTES_MAX as u64 {
                true => Ok((None, e_tag)),
                false => Ok((Some(object.bytes().await?), e_tag)),
            }
        };
        match self.send(key, get).await?.0 {
            // A missing bucket and a proxy without a route also cause status 404.
            Err(error) if has_code(&error, "NoSuchKey") => Ok(None),
            Err(error) => Err(reason(error)),
            Ok((None, _)) => Err(format!("the object {key} is too large to be a record; delete it")),
            Ok((_, None)) => Err("the store's response has no ETag".to_owned()),
            Ok((Some(bytes), Some(e_tag))) => Ok(Some(StoredValue::new(bytes, e_tag))),
        }
    }

    async fn write(&self, key: &str, value: Bytes, expected: Option<String>) -> Result<bool, String> {
        match (expected.as_deref(), self.e_tag_form.get()) {
            (Some(e_tag), None) if key.starts_with(SCRATCH_PREFIX) => {
                self.put_and_learn(key, &value, e_tag).await
            }
            (Some(e_tag), Some(ETagForm::Unquoted)) => {
                self.put(key, &value, Some(e_tag.trim_matches('"'))).await
            }
            (e_tag, _) => self.put(key, &value, e_tag).await,
        }
    }

    async fn delete(&self, key: &str) -> Result<(), String> {
        let delete = |client: AmazonS3, path| async move { client.delete(&path).await };
        self.send(key, delete).await?.0.map_err(reason)
    }
}

fn retry_delay(error: &Error) -> Option<Duration> {
    let mut causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    if let Some(failure) = causes.find_map(|cause| cause.downcast_ref::<HttpError>()) {
        return matches!(
            failure.kind(),
            HttpErrorKind::Request | HttpErrorKind::Interrupted
        )
        .then_some(CLOSED_DELAY);
    }
    // The library exposes a status only as text.
    let text = error.to_string();
    ["status code: 429", "status code: 503"]
        .iter()
        .any(|status| text.contains(status))
        .then_some(THROTTLED_DELAY)
}

/// Includes the endpoint, because two stores may have buckets of the same name.
fn location(bucket: &str, prefix: &str, endpoint: Option<&str>) -> String {
    let url = format!("s3://{bucket}/{prefix}").trim_end_matches('/').to_owned();
    match endpoint.and_then(|endpoint| Url::parse(endpoint).ok()) {
        Some(endpoint) => format!("{url} at {}", endpoint.as_str().trim_end_matches('/')),
        None => url,
    }
}

fn has_code(error: &Error, code: &str) -> bool {
    s3_error_reason(error).split(':').next() == Some(code)
}

fn reason(error: Error) -> String {
    s3_error_reason(&error)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records contain the location, so another spelling would invalidate them.
    #[test]
    fn location_has_the_canonical_endpoint() {
        assert_eq!(location("b", "", None), "s3://b");
        assert_eq!(
            location("b", "x", Some("HTTPS://S3.example:443/")),
            "s3://b/x at https://s3.example"
        );
    }
}
