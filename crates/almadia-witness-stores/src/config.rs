//! Validates the settings of a witness, and opens its store.

use crate::etcd::EtcdBackend;
use crate::s3::S3Backend;
use crate::url::{WitnessUrl, authority_of};
use crate::worker;
use almadia_client::internal::named_path;
use almadia_witness::WitnessStore;
use std::path::PathBuf;
use std::sync::Arc;

/// The certificates and the user for an `etcd://` witness.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
#[non_exhaustive]
pub struct WitnessCredentials {
    /// Connect to an etcd:// witness with TLS, and verify it with this CA bundle (PEM).
    #[arg(long, env = "ALMADIA_WITNESS_CACERT", value_name = "FILE", value_parser = named_path())]
    pub witness_cacert: Option<PathBuf>,
    /// Client certificate for an etcd:// witness (PEM).
    #[arg(long, env = "ALMADIA_WITNESS_CERT", value_name = "FILE", value_parser = named_path())]
    pub witness_cert: Option<PathBuf>,
    /// Private key of --witness-cert (PEM).
    #[arg(
        long,
        env = "ALMADIA_WITNESS_KEY",
        hide_env_values = true,
        value_name = "FILE",
        value_parser = named_path()
    )]
    pub witness_key: Option<PathBuf>,
    /// User name for an etcd:// witness.
    #[arg(
        long,
        env = "ALMADIA_WITNESS_USER",
        hide_env_values = true,
        value_name = "NAME"
    )]
    pub witness_user: Option<String>,
    /// File with the password of --witness-user.
    #[arg(
        long,
        env = "ALMADIA_WITNESS_PASSWORD_FILE",
        hide_env_values = true,
        value_name = "FILE",
        value_parser = named_path()
    )]
    pub witness_password_file: Option<PathBuf>,
}

/// The validated settings of a witness.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WitnessConfig {
    url: WitnessUrl,
    credentials: WitnessCredentials,
}

impl WitnessConfig {
    /// Validates the settings without any I/O.
    ///
    /// # Errors
    /// Names the cause, and quotes no value.
    pub fn new(url: &str, credentials: WitnessCredentials) -> Result<Self, String> {
        let (url, user) = (WitnessUrl::parse(url)?, credentials.witness_user.as_deref());
        let conflict = if matches!(url, WitnessUrl::S3 { .. }) && credentials != WitnessCredentials::default()
        {
            "the --witness-* flags apply only to etcd://; for S3, set the AWS_* variables, and SSL_CERT_FILE for a \
             private CA"
        } else if credentials.witness_cert.is_some() != credentials.witness_key.is_some() {
            "--witness-cert and --witness-key must be used together"
        } else if user.is_some_and(|user| user.contains(':')) {
            "--witness-user must not contain ':'; put the password in --witness-password-file"
        } else if user.is_some() != credentials.witness_password_file.is_some() {
            "--witness-user and --witness-password-file must be used together"
        } else {
            return Ok(Self { url, credentials });
        };
        Err(conflict.to_owned())
    }

    /// Returns whether this client URL is one of the witness's endpoints.
    pub fn has_endpoint(&self, client_url: &str) -> bool {
        match &self.url {
            WitnessUrl::Etcd { endpoints, .. } => {
                authority_of(client_url).is_some_and(|own| endpoints.contains(&own))
            }
            WitnessUrl::S3 { .. } => false,
        }
    }

    /// Reads the credentials and starts the store's thread. It sends no request, so the store may be down.
    ///
    /// # Errors
    /// A file is unreadable, or an `AWS_*` variable is missing or invalid.
    pub fn open(self) -> Result<Arc<dyn WitnessStore>, String> {
        match self.url {
            WitnessUrl::S3 { bucket, prefix } => worker::start(S3Backend::open(&bucket, prefix)?),
            WitnessUrl::Etcd { endpoints, prefix } => worker::start(EtcdBackend::open(
                Vec::from_iter(endpoints),
                prefix,
                self.credentials,
            )?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records contain the location, so another spelling would invalidate them.
    #[test]
    fn location_of_etcd_is_stable() {
        let config = WitnessConfig::new("etcd://B:1,a/x/", WitnessCredentials::default()).unwrap();
        assert_eq!(config.open().unwrap().location(), "etcd://a:2379,b:1/x");
    }
}
