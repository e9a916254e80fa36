//! Configures the S3 client from the `AWS_…` variables.

use std::time::Duration;

use almadia_client::error::CommandError;
use almadia_client::parse;
use object_store::ClientOptions;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting};
use reqwest::Url;

use super::http::S3Connector;

/// Timeout for uploading a part, and between two chunks of a download.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// The settings of each authentication method. Without any, the library would spend minutes requesting an EC2 role.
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

/// Builds the client configuration for the given bucket.
pub fn for_bucket(name: &str) -> Result<AmazonS3Builder, CommandError> {
    let settings = from_environment()?.with_bucket_name(name);
    let value = |setting| settings.get_config_value(&setting);
    let is_virtual =
        value(Setting::VirtualHostedStyleRequest).is_some_and(|value| parse::boolean(&value) == Ok(true));
    let endpoint = value(Setting::S3Endpoint).or_else(|| value(Setting::Endpoint));
    let Some(endpoint) = endpoint.filter(|_| is_virtual) else {
        return Ok(settings);
    };
    // The library uses such an endpoint as it is, and never sends the bucket's name.
    let endpoint = virtual_endpoint(&endpoint, name).ok_or_else(|| {
        CommandError::usage(format!(
            "AWS_VIRTUAL_HOSTED_STYLE_REQUEST is set, but bucket '{name}' and endpoint {endpoint} do not form \
             a valid host name; unset it, or set AWS_ENDPOINT_URL to the DNS name of the object store"
        ))
    })?;
    Ok(settings.with_config(Setting::S3Endpoint, endpoint))
}

/// Prepends the bucket name to the endpoint's host, unless the endpoint already includes it.
fn virtual_endpoint(endpoint: &str, bucket: &str) -> Option<String> {
    let mut url = Url::parse(endpoint).ok()?;
    let is_in_path = url.path().trim_end_matches('/').ends_with(&format!("/{bucket}"));
    let is_in_host = |host| format!("{host}.").starts_with(&format!("{bucket}."));
    if !is_in_path && !url.domain().is_some_and(is_in_host) {
        let host = format!("{bucket}.{}", url.domain()?);
        url.set_host(Some(&host)).ok()?;
        // A host has no capital letters, and without them the name is another bucket's.
        if url.domain() != Some(&host) {
            return None;
        }
    }
    Some(url.as_str().trim_end_matches('/').to_owned())
}

fn from_environment() -> Result<AmazonS3Builder, CommandError> {
    let client = ClientOptions::new()
        .with_allow_http(true)
        .with_timeout_disabled()
        .with_read_timeout(SILENCE_MAX);
    // Every store has DELETE; Google Cloud Storage and others lack the bulk request.
    let mut settings = AmazonS3Builder::new()
        .with_client_options(client)
        .with_disable_bulk_delete(true);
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
            "no S3 credentials found: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        ));
    }
    let connector = S3Connector::new(&settings)?;
    Ok(settings.with_http_connector(connector))
}

/// Rejects values that are invalid in a request, on which the library would panic.
fn check(setting: Setting, value: &str) -> Result<(), &'static str> {
    let is_word = value
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let is_address = value
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_.:/[]".contains(&byte))
        && value.contains("://")
        && Url::parse(value).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
    match setting {
        Setting::Endpoint | Setting::S3Endpoint if !is_address => {
            Err("must be https://HOST[:PORT] or http://HOST[:PORT]")
        }
        Setting::Region | Setting::DefaultRegion if !is_word => {
            Err("must be a region name such as eu-west-1")
        }
        _ if value.contains(char::is_control) => Err("must not contain line breaks or control characters"),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No virtual-hosted-style request may be sent without the bucket name.
    #[test]
    fn virtual_endpoint_always_includes_bucket() {
        for (endpoint, bucket, expected) in [
            ("https://s3.example", "b", Some("https://b.s3.example")),
            (
                "http://S3.example:9000/",
                "a.b",
                Some("http://a.b.s3.example:9000"),
            ),
            ("https://b.s3.example/", "b", Some("https://b.s3.example")),
            ("https://b2.example", "b", Some("https://b.b2.example")),
            ("https://b.example", "b.example", Some("https://b.example")),
            ("http://127.0.0.1:9000/b/", "b", Some("http://127.0.0.1:9000/b")),
            ("http://127.0.0.1:9000", "b", None),
            ("http://127.0.0.1:9000", "127", None),
            ("http://[::1]:9000", "b", None),
            ("https://s3.example", "Backups", None),
        ] {
            assert_eq!(
                virtual_endpoint(endpoint, bucket).as_deref(),
                expected,
                "{endpoint} {bucket}"
            );
        }
    }
}
