//! Reads and checks `--witness` and its credentials.

use super::ConfigError;
use super::table;
use super::values::RawSettings;
use almadia_server::config::ServerConfig;
use almadia_witness_stores::{WitnessConfig, WitnessCredentials};
use std::path::PathBuf;

/// Returns `None` without `--witness`.
pub(super) fn read(
    values: &RawSettings,
    server: &ServerConfig,
) -> Result<Option<WitnessConfig>, ConfigError> {
    let Some(url) = values.written("witness") else {
        let mut names = table::settings().map(|setting| setting.name);
        let unused = names.find(|name| name.starts_with("witness-") && values.written(name).is_some());
        return unused.map_or(Ok(None), |name| {
            Err(ConfigError::new(format!("--{name} requires --witness")))
        });
    };
    let path = |name| values.written(name).map(PathBuf::from);
    let mut credentials = WitnessCredentials::default();
    credentials.witness_cacert = path("witness-cacert");
    credentials.witness_cert = path("witness-cert");
    credentials.witness_key = path("witness-key");
    credentials.witness_user = values.written("witness-user").map(|user| user.trim().to_owned());
    credentials.witness_password_file = path("witness-password-file");
    let config = WitnessConfig::new(url, credentials).map_err(invalid)?;
    // The store recognizes this cluster's other addresses by the cluster ID in their responses.
    let mut own_urls = server
        .listen_client_urls
        .iter()
        .chain(&server.advertise_client_urls);
    match own_urls.find(|url| config.has_endpoint(url)) {
        Some(url) => Err(invalid(format!(
            "{url} is this member itself; a witness must be independent of both members"
        ))),
        None => Ok(Some(config)),
    }
}

/// Unlike the errors of other settings, this one omits the value, which may contain a password.
pub(super) fn invalid(reason: String) -> ConfigError {
    ConfigError::new(format!("--witness: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::super::tests::complaint;

    #[test]
    fn errors_name_the_cause_and_no_secret() {
        for (line, cause) in [
            ("--witness=etcd://u:hunter2@a/x", "must not contain credentials"),
            ("--witness=etcd://LOCALHOST/x", "this member itself"),
            ("--witness-password-file=hunter2", "requires --witness"),
            (
                "--witness=etcd://a/x --witness-user=u",
                "--witness-password-file must be",
            ),
            (
                "--witness=etcd://a/x --witness-user=u:hunter2",
                "must not contain ':'",
            ),
            ("--witness=etcd://a/x --witness-key=hunter2", "--witness-cert and"),
            ("--witness=s3://b/x --witness-cacert=ca", "SSL_CERT_FILE"),
        ] {
            assert!(!complaint(line, cause).contains("hunter2"), "{line}");
        }
    }
}
