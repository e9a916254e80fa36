//! Implements compare-and-swap with the conditional writes of S3.

use crate::worker::Backend;
use almadia_archive::{s3_error_reason, s3_settings};
use almadia_witness::{StoredValue, VALUE_BYTES_MAX};
use bytes::Bytes;
use object_store::aws::{AmazonS3, AmazonS3ConfigKey as Setting};
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, RetryConfig, UpdateVersion};
use reqwest::Url;

pub(crate) struct S3Backend {
    client: AmazonS3,
    prefix: String,
    location: String,
}

impl S3Backend {
    pub(crate) fn open(bucket: &str, prefix: String) -> Result<Self, String> {
        let settings = s3_settings(bucket).map_err(|error| error.to_string())?;
        let endpoint = [Setting::S3Endpoint, Setting::Endpoint]
            .iter()
            .find_map(|key| settings.get_config_value(key));
        // A repeated write would fail on its own success, and report that its condition was false.
        let retry = RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        };
        Ok(Self {
            client: settings.with_retry(retry).build().map_err(reason)?,
            location: location(bucket, &prefix, endpoint.as_deref()),
            prefix,
        })
    }

    fn path(&self, key: &str) -> Path {
        Path::from(format!("{}/{key}", self.prefix))
    }
}

impl Backend for S3Backend {
    fn location(&self) -> &str {
        &self.location
    }

    async fn read(&self, key: &str) -> Result<Option<StoredValue>, String> {
        let object = match self.client.get(&self.path(key)).await {
            // A missing bucket and a proxy without a route also cause status 404.
            Err(error) if has_code(&error, "NoSuchKey") => return Ok(None),
            object => object.map_err(reason)?,
        };
        if object.meta.size > VALUE_BYTES_MAX as u64 {
            return Err(format!("the object {key} is too large to be a record; delete it"));
        }
        let version = object
            .meta
            .e_tag
            .clone()
            .ok_or("the store's response has no ETag")?;
        Ok(Some(StoredValue::new(
            object.bytes().await.map_err(reason)?,
            version,
        )))
    }

    async fn write(&self, key: &str, value: Bytes, expected: Option<String>) -> Result<bool, String> {
        let mode = match expected {
            None => PutMode::Create,
            e_tag => PutMode::Update(UpdateVersion { e_tag, version: None }),
        };
        match self
            .client
            .put_opts(&self.path(key), value.into(), mode.into())
            .await
        {
            Ok(_) => Ok(true),
            // The library reports every status 404 of an update as a failed precondition.
            Err(error) if has_code(&error, "NoSuchBucket") => Err(reason(error)),
            Err(Error::Precondition { .. } | Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(reason(error)),
        }
    }

    async fn delete(&self, key: &str) -> Result<(), String> {
        self.client.delete(&self.path(key)).await.map_err(reason)
    }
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
