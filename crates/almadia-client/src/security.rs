//! Reads the TLS flags and variables of the client commands.
//!
//! The flags and their variables are etcdctl's. Files are read when the first `https://` address is used.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use almadia_net::tls::{ClientFiles, Connector, Trust, certificate};

use super::error::CommandError;
use super::file_argument::named_path;

/// The flags.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct TlsArguments {
    /// Verify the members' certificates with this CA bundle (PEM) [default: the system's trusted CAs].
    #[arg(
        id = "tls_cacert",
        long = "cacert",
        global = true,
        env = "ALMADIA_CACERT",
        value_name = "FILE",
        help_heading = "Client options",
        value_parser = named_path()
    )]
    pub cacert: Option<PathBuf>,
    /// Client certificate for TLS authentication (PEM).
    #[arg(
        id = "tls_cert",
        long = "cert",
        global = true,
        env = "ALMADIA_CERT",
        value_name = "FILE",
        help_heading = "Client options",
        value_parser = named_path()
    )]
    pub cert: Option<PathBuf>,
    /// Private key of --cert (PEM).
    #[arg(
        id = "tls_key",
        long = "key",
        global = true,
        env = "ALMADIA_KEY",
        value_name = "FILE",
        help_heading = "Client options",
        value_parser = named_path()
    )]
    pub key: Option<PathBuf>,
    /// Skip verification of the members' certificates. This is insecure: it allows man-in-the-middle attacks.
    #[arg(
        long,
        global = true,
        env = "ALMADIA_INSECURE_SKIP_TLS_VERIFY",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL",
        help_heading = "Client options"
    )]
    pub insecure_skip_tls_verify: Option<bool>,
    /// Use plain HTTP for endpoints without a scheme [default: true, unless a TLS flag is set].
    #[arg(
        long,
        global = true,
        env = "ALMADIA_INSECURE_TRANSPORT",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL",
        help_heading = "Client options"
    )]
    pub insecure_transport: Option<bool>,
}

/// A client's TLS settings. Clones share the loaded files.
#[derive(Clone)]
pub struct Security {
    files: ClientFiles,
    is_default: bool,
    connector: Arc<OnceLock<Result<Arc<Connector>, String>>>,
}

impl fmt::Debug for Security {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Security")
            .field("files", &self.files)
            .finish_non_exhaustive()
    }
}

impl PartialEq for Security {
    fn eq(&self, other: &Self) -> bool {
        self.files == other.files && self.is_default == other.is_default
    }
}

impl Eq for Security {}

impl Default for Security {
    fn default() -> Self {
        Self::of(&TlsArguments::default(), |_| None)
    }
}

impl Security {
    /// Builds the settings from the flags, falling back to etcdctl's environment variables.
    pub fn new(arguments: &TlsArguments) -> Self {
        Self::of(arguments, |name| std::env::var(name).ok())
    }

    /// Builds the settings from the flags alone, for a cluster that etcdctl's variables do not describe.
    pub fn ignoring_environment(arguments: &TlsArguments) -> Self {
        Self::of(arguments, |_| None)
    }

    /// Returns settings for looking at a server's certificate. No request may be sent with them.
    pub(crate) fn without_verification(&self) -> Self {
        Self {
            files: ClientFiles {
                trust: Trust::Anybody,
                ..self.files.clone()
            },
            is_default: true,
            connector: Arc::default(),
        }
    }

    fn of(arguments: &TlsArguments, variable: impl Fn(&str) -> Option<String>) -> Self {
        let variable = |name: &str| variable(name).filter(|text| !text.is_empty());
        let path =
            |given: &Option<PathBuf>, name: &str| given.clone().or_else(|| variable(name).map(PathBuf::from));
        let switch = |given: Option<bool>, name: &str| {
            given.or_else(|| variable(name).and_then(|text| text.parse().ok()))
        };
        let authorities = path(&arguments.cacert, "ETCDCTL_CACERT");
        let certificate = path(&arguments.cert, "ETCDCTL_CERT");
        let key = path(&arguments.key, "ETCDCTL_KEY");
        let skips = switch(
            arguments.insecure_skip_tls_verify,
            "ETCDCTL_INSECURE_SKIP_TLS_VERIFY",
        ) == Some(true);
        let is_said = authorities.is_some() || certificate.is_some() || key.is_some() || skips;
        let is_plain = switch(arguments.insecure_transport, "ETCDCTL_INSECURE_TRANSPORT");
        let trust = match authorities {
            _ if skips => Trust::Anybody,
            Some(path) => Trust::File(path),
            None => Trust::System,
        };
        Self {
            files: ClientFiles {
                trust,
                certificate,
                key,
            },
            // etcdctl's default is "insecure", but certificates change it.
            is_default: is_said || is_plain == Some(false),
            connector: Arc::default(),
        }
    }

    /// Whether an address without scheme means `https://`.
    pub fn is_default(&self) -> bool {
        self.is_default
    }

    /// The user that the client certificate stands for.
    pub(crate) fn common_name(&self) -> Option<String> {
        let chain = certificate::read_chain(self.files.certificate.as_ref()?).ok()?;
        chain.into_iter().next()?.common_name
    }

    /// Returns the TLS connector, loading the files on first use.
    pub fn connector(&self) -> Result<Arc<Connector>, CommandError> {
        let made = self.connector.get_or_init(|| {
            let made = Connector::for_clients(&self.files).map_err(|error| error.to_string());
            made.map(Arc::new)
        });
        made.clone().map_err(CommandError::usage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// etcdctl's variables are honored, but Almadia's variables and the flags take precedence.
    #[test]
    fn flags_take_precedence_over_environment() {
        let variables = |name: &str| match name {
            "ETCDCTL_CACERT" => Some("/ca".to_owned()),
            "ETCDCTL_CERT" => Some("/cert".to_owned()),
            "ETCDCTL_KEY" => Some(String::new()),
            _ => None,
        };
        let security = Security::of(&TlsArguments::default(), variables);
        assert_eq!(
            security.files,
            ClientFiles {
                trust: Trust::File("/ca".into()),
                certificate: Some("/cert".into()),
                key: None,
            }
        );
        assert!(security.is_default());
        let flags = TlsArguments {
            cacert: Some("/other".into()),
            ..TlsArguments::default()
        };
        assert_eq!(
            Security::of(&flags, variables).files.trust,
            Trust::File("/other".into())
        );
        let complaint = security.connector().unwrap_err().to_string();
        assert!(
            complaint.contains("--cert and --key must be used together"),
            "{complaint}"
        );
    }

    #[test]
    fn certificates_are_verified_by_default() {
        assert_eq!(Security::default().files.trust, Trust::System);
        assert!(!Security::default().is_default(), "http:// as ever");
        let skipping = TlsArguments {
            insecure_skip_tls_verify: Some(true),
            ..TlsArguments::default()
        };
        assert_eq!(Security::of(&skipping, |_| None).files.trust, Trust::Anybody);
        let secure = TlsArguments {
            insecure_transport: Some(false),
            ..TlsArguments::default()
        };
        assert!(Security::of(&secure, |_| None).is_default());
    }
}
