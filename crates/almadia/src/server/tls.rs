//! Parses the TLS settings and validates each individually.
//!
//! Their consistency is checked with the other server settings. It opens no file.

use super::ConfigError;
use super::values::RawSettings;
use almadia_client::parse;
use almadia_net::tls::{CipherSuite, Scope, TlsFiles, TlsSettings, Version};
use std::path::PathBuf;

/// Maximum validity of a self-signed certificate, in years.
const YEARS_MAX: u32 = 100;

/// The names of the settings for clients or peers, where they differ by more than the prefix `peer-`.
struct TlsFlagNames {
    scope: Scope,
    prefix: &'static str,
    revoked: &'static str,
    allowed_hosts: &'static str,
}

const CLIENT: TlsFlagNames = TlsFlagNames {
    scope: Scope::Client,
    prefix: "",
    revoked: "client-crl-file",
    allowed_hosts: "client-cert-allowed-hostname",
};

const PEER: TlsFlagNames = TlsFlagNames {
    scope: Scope::Peer,
    prefix: "peer-",
    revoked: "peer-crl-file",
    allowed_hosts: "peer-cert-allowed-hostname",
};

/// Parses all TLS settings.
pub fn settings(values: &RawSettings, warnings: &mut Vec<String>) -> Result<TlsSettings, ConfigError> {
    let defaults = TlsSettings::default();
    let (cipher_suites, weak) = values.parsed("cipher-suites", suites)?.unwrap_or_default();
    if !weak.is_empty() {
        let weak = weak.join(", ");
        warnings.push(format!(
            "--cipher-suites: ignoring insecure suites, and TLS 1.3 suites, which are always enabled: {weak}"
        ));
    }
    let self_signed_years = match values.number("self-signed-cert-validity", 0..=u64::MAX)? {
        // As in etcd's config file.
        None | Some(0) => defaults.self_signed_years,
        Some(years) => u32::try_from(years).map_or(YEARS_MAX, |years| years.min(YEARS_MAX)),
    };
    Ok(TlsSettings {
        client: files(values, &CLIENT)?,
        peer: files(values, &PEER)?,
        version_min: version(values, "tls-min-version", defaults.version_min)?,
        version_max: version(values, "tls-max-version", defaults.version_max)?,
        cipher_suites,
        self_signed_years,
    })
}

fn files(values: &RawSettings, names: &TlsFlagNames) -> Result<TlsFiles, ConfigError> {
    let name = |name: &str| format!("{}{name}", names.prefix);
    let path = |setting: &str| values.written(setting).map(PathBuf::from);
    let list = |setting: &str| parse::list(values.written(setting).unwrap_or_default());
    // etcd's client certificate for dialing is for its gateway, which dials its own client port; Almadia never does.
    let dials = names.scope == Scope::Peer;
    Ok(TlsFiles {
        scope: names.scope,
        certificate: path(&name("cert-file")),
        key: path(&name("key-file")),
        client_certificate: path(&name("client-cert-file")).filter(|_| dials),
        client_key: path(&name("client-key-file")).filter(|_| dials),
        trusted_ca: path(&name("trusted-ca-file")),
        revoked: path(names.revoked),
        requires_client_certificate: values.switch(&name("client-cert-auth"), false)?,
        allowed_names: if dials {
            list("peer-cert-allowed-cn")
        } else {
            Vec::new()
        },
        allowed_hosts: list(names.allowed_hosts),
        is_automatic: values.switch(&name("auto-tls"), false)?,
        skips_origin: dials && values.switch("peer-skip-client-san-verification", false)?,
    })
}

fn version(values: &RawSettings, name: &str, default: Version) -> Result<Version, ConfigError> {
    let parse = |text: &str| Version::parse(text).ok_or("must be TLS1.2 or TLS1.3");
    Ok(values.parsed(name, parse)?.unwrap_or(default))
}

/// Returns the offered cipher suites, and the requested ones that are not supported.
fn suites(text: &str) -> Result<(Vec<CipherSuite>, Vec<String>), String> {
    let wrong = |what: &str| format!("{what}; the supported suites are {}", CipherSuite::names());
    let (suites, weak) =
        CipherSuite::parse_list(text).map_err(|unknown| wrong(&format!("unknown cipher suite {unknown}")))?;
    if suites.is_empty() && !weak.is_empty() {
        return Err(wrong("none of these suites is supported for TLS 1.2"));
    }
    Ok((suites, weak))
}
