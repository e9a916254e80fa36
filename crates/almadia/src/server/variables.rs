//! Reads the environment, and handles variables that are not known settings.

use super::suggestion::{self, concerns_safety};
use super::table::{self, EnvPrefix};
use super::{ConfigError, root_password};

/// Maximum edit distance at which an unknown variable is treated as a typo. Bitnami's image defines `ETCD_CONF_FILE`,
/// which is only two edits from `ETCD_CONFIG_FILE`.
const TYPOS_MAX: usize = 1;

/// The variables of the client commands, which often share a shell or a container with the server.
const CLIENT_VARIABLES: &[&str] = &[
    "ALMADIA_AUTH_JWT_TOKEN",
    "ALMADIA_BENCH_MEMBER",
    "ALMADIA_CACERT",
    "ALMADIA_CERT",
    "ALMADIA_ENDPOINTS",
    "ALMADIA_ETCD_REPLAY_MAX",
    "ALMADIA_INSECURE_SKIP_TLS_VERIFY",
    "ALMADIA_INSECURE_TRANSPORT",
    "ALMADIA_KEY",
    "ALMADIA_MIN_FREE_SPACE",
    "ALMADIA_PASSWORD",
    "ALMADIA_PASSWORD_FILE",
    "ALMADIA_TIMEOUT",
    "ALMADIA_USER",
];

/// Returns the variables of this process that are valid UTF-8.
pub(super) fn environment() -> Vec<(String, String)> {
    let text = |text: std::ffi::OsString| text.into_string().ok();
    std::env::vars_os()
        .filter_map(|(name, value)| Some((text(name)?, text(value)?)))
        .collect()
}

/// Warns about setting variables that are not valid UTF-8, or fails if one is security-related.
pub(super) fn check_encoding(warnings: &mut Vec<String>) -> Result<(), ConfigError> {
    for (key, _) in std::env::vars_os().filter(|(_, value)| value.to_str().is_none()) {
        let key = key.to_string_lossy();
        match split(&key).filter(|_| !CLIENT_VARIABLES.contains(&&*key)) {
            Some((_, name)) if concerns_safety(&name) => {
                return Err(ConfigError::new(format!("{key}: the value is not valid UTF-8")));
            }
            None if !key.starts_with("OTEL_") => {}
            _ => warnings.push(format!("ignoring {key}: the value is not valid UTF-8")),
        }
    }
    Ok(())
}

/// Splits a variable name into its prefix and the corresponding flag name.
pub(super) fn split(key: &str) -> Option<(EnvPrefix, String)> {
    let (prefix, name) = key.split_once('_')?;
    let prefix = [EnvPrefix::Etcd, EnvPrefix::Almadia]
        .into_iter()
        .find(|known| known.text() == prefix)?;
    Some((prefix, name.to_lowercase().replace('_', "-")))
}

/// Returns whether an unknown variable needs no warning. Unlike in etcd, Kubernetes Service variables are exempt.
pub(super) fn is_expected(prefix: EnvPrefix, key: &str, text: &str) -> bool {
    match prefix {
        EnvPrefix::Etcd => root_password::VARIABLES.contains(&key),
        EnvPrefix::Almadia => CLIENT_VARIABLES.contains(&key) || is_of_a_service(key, text),
    }
}

/// Detects a Kubernetes Service variable, such as `ETCD_PEER_PORT=tcp://10.0.0.1:2380` for the Service `etcd-peer`.
pub(super) fn is_of_a_service(key: &str, text: &str) -> bool {
    let is_port = |text: &str| text.parse::<u16>().is_ok();
    match key.split('_').collect::<Vec<_>>()[..] {
        [.., "SERVICE", "HOST"] => true,
        [.., "PORT"] if text.contains("://") => true,
        [.., "PORT", port, "TCP" | "UDP" | "SCTP"]
        | [
            ..,
            "PORT",
            port,
            "TCP" | "UDP" | "SCTP",
            "PROTO" | "PORT" | "ADDR",
        ] => is_port(port),
        _ => key.contains("_SERVICE_PORT") && is_port(text),
    }
}

/// Rejects an unknown variable that is probably meant to restrict access, unless the setting that it resembles
/// `is_set`. Images have variables of their own with etcd's prefix, so those count only if they resemble a setting.
pub(super) fn check_unknown(key: &str, is_set: impl Fn(&str) -> bool) -> Result<(), ConfigError> {
    let Some((prefix, name)) = split(key) else {
        return Ok(());
    };
    let advice = match suggestion::meant(&name, TYPOS_MAX).and_then(table::find) {
        Some(meant) if is_set(meant.name) || !concerns_safety(meant.name) => return Ok(()),
        Some(meant) => format!("did you mean {}?", meant.environment()),
        None if strsim::osa_distance(&name, "root-password") <= TYPOS_MAX => {
            match is_set("root-password-file") {
                true => return Ok(()),
                false => "did you mean ETCD_ROOT_PASSWORD?".to_owned(),
            }
        }
        None if prefix == EnvPrefix::Almadia && concerns_safety(&name) => {
            "it seems to concern TLS or authentication, so correct or remove it".to_owned()
        }
        None => return Ok(()),
    };
    Err(ConfigError::new(format!(
        "unknown environment variable {key}; {advice}"
    )))
}

#[cfg(test)]
mod tests {
    use super::super::tests::load_all;
    use super::super::values::RawSettings;
    use super::*;

    fn warnings(key: &str, text: &str) -> Result<String, String> {
        let settings = load_all("", &[(key, text)], "").map_err(|error| error.to_string())?;
        Ok(settings.warnings.concat())
    }

    #[test]
    fn unknown_variable_warns_or_fails_if_security_related() {
        for key in [
            "ALMADIA_SURPRISE",
            "ALMADIA_NAME",
            "ALMADIA_MAX_WATCHS",
            "ALMADIA_PORT",
        ] {
            assert!(warnings(key, "1").unwrap().contains(key));
            let beside_file = load_all("--config-file f", &[(key, "1")], "name: a").unwrap();
            assert!(beside_file.warnings.concat().contains(key));
        }
        for key in [
            "ALMADIA_CLIENT_CERT_AUTH",
            "ALMADIA_ROOT_PASSWORD",
            "ALMADIA_ROOT_PASWORD_FILE",
            "ALMADIA_ENABLE_TLS",
            "ETCD_ROOT_PASWORD",
        ] {
            let error = warnings(key, "s3cret").unwrap_err();
            assert!(error.contains(key) && !error.contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn service_and_client_variables_do_not_warn() {
        for service in ["ALMADIA", "ALMADIA_PEER", "ALMADIA_TLS"] {
            for (suffix, text) in [
                ("SERVICE_HOST", "10.0.0.1"),
                ("SERVICE_PORT", "2379"),
                ("SERVICE_PORT_CLIENT_TLS", "2379"),
                ("PORT", "tcp://10.0.0.1:2379"),
                ("PORT_2379_TCP", "tcp://10.0.0.1:2379"),
                ("PORT_2379_TCP_PROTO", "tcp"),
                ("PORT_2379_TCP_PORT", "2379"),
                ("PORT_2379_TCP_ADDR", "10.0.0.1"),
            ] {
                assert_eq!(warnings(&format!("{service}_{suffix}"), text), Ok(String::new()));
            }
        }
        let reference = std::fs::read_to_string("../../docs/reference/commands.md").unwrap();
        let words = reference.split(|letter: char| !letter.is_ascii_uppercase() && letter != '_');
        for key in words.filter(|word| word.starts_with("ALMADIA_") && !word.ends_with('_')) {
            let is_setting = table::settings().any(|setting| setting.environment() == key);
            assert!(is_setting || warnings(key, "x") == Ok(String::new()), "{key}");
        }
    }

    #[test]
    fn empty_root_password_causes_warning() {
        for key in [
            "ETCD_ROOT_PASSWORD",
            "ETCD_ROOT_PASSWORD_FILE",
            "ALMADIA_ROOT_PASSWORD_FILE",
        ] {
            let (environment, mut warnings) = ([(key.to_owned(), String::new())], Vec::new());
            let values = RawSettings::gather(&[].into(), &environment, |_| Ok(Vec::new())).unwrap();
            let setting = root_password::RootPasswordSetting::load(&values, &environment, 4, &mut warnings);
            assert!(setting.unwrap().is_none());
            assert!(warnings.concat().contains(&format!("{key} is empty")));
        }
    }

    #[test]
    fn read_replica_variable_accepts_both_prefixes() {
        for key in ["ALMADIA_READ_REPLICA", "ETCD_READ_REPLICA"] {
            let environment = [(key.to_owned(), "true".to_owned())];
            let values = RawSettings::gather(&[].into(), &environment, |_| Ok(Vec::new())).unwrap();
            assert_eq!(values.text("read-replica"), Some("true"));
        }
    }
}
