//! Suggests the closest known setting for a misspelled name.

use super::file::SECTIONS;
use super::table;

/// Names up to this length allow an edit distance of only one, because short names resemble each other.
const SHORT_LEN: usize = 8;

/// Keywords that identify security-related settings.
const SAFETY: [&str; 11] = [
    "tls", "cert", "auth", "crl", "trusted", "secur", "cipher", "allowed", "ca-file", "key-file", "passw",
];

/// Returns whether the name suggests an access control or encryption setting.
pub fn concerns_safety(name: &str) -> bool {
    SAFETY.iter().any(|part| name.contains(part))
}

/// Returns the setting or config section within an edit distance of `typos_max`. An edit inserts, deletes or replaces a
/// letter, or swaps two.
pub fn meant(name: &str, typos_max: usize) -> Option<&'static str> {
    let name = name.strip_prefix("experimental-").unwrap_or(name);
    let typos_max = if name.len() <= SHORT_LEN {
        typos_max.min(1)
    } else {
        typos_max
    };
    let settings = table::settings().map(|setting| setting.name);
    settings
        .chain(SECTIONS.iter().map(|(section, _)| *section))
        .filter(|known| known.len() > 2)
        .map(|known| (strsim::osa_distance(name, known), known))
        .min()
        .filter(|(typos, _)| *typos <= typos_max)
        .map(|(_, meant)| meant)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_closest_setting() {
        for (name, expected) in [
            ("client-cert-atuh", Some("client-cert-auth")),
            ("peer-client-cert-auht", Some("peer-client-cert-auth")),
            ("trusted-ca-flie", Some("trusted-ca-file")),
            ("listen-client-url", Some("listen-client-urls")),
            ("experimental-corrupt-chek-time", Some("corrupt-check-time")),
            ("nmae", Some("name")),
            ("client_transport_security", Some("client-transport-security")),
            ("cert-key", None),
            ("port", None),
            ("surprise", None),
        ] {
            assert_eq!(meant(name, 2), expected, "{name}");
        }
        assert_eq!(meant("conf-file", 1), None, "Bitnami's");
    }

    #[test]
    fn identifies_security_settings() {
        for name in [
            "client-cert-auth",
            "peer-crl-file",
            "auto-tls",
            "clientcertauth",
            "key-file",
        ] {
            assert!(concerns_safety(name), "{name}");
        }
        for name in ["name", "cluster-size", "peer-port", "initial-cluster"] {
            assert!(!concerns_safety(name), "{name}");
        }
    }
}
