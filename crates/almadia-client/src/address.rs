//! Parses the client addresses of members.

use super::error::CommandError;
use super::parse::{ClientUrl, UrlError};
use super::security::Security;

/// A member's client address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// The endpoint as the user specified it.
    pub given: String,
    /// The URL with its scheme: `http://host:port`, `unix://path`, or their TLS variants.
    pub url: String,
    /// `host:port`, or the URL of a unix socket.
    pub authority: String,
    /// Whether the scheme is `https` or `unixs`.
    pub is_tls: bool,
    /// The TLS settings.
    pub security: Security,
}

impl Address {
    /// Returns the host that the server's certificate must match, which is `localhost` for a Unix socket.
    pub fn host(&self) -> &str {
        if self.socket_path().is_some() {
            return "localhost";
        }
        let host = self
            .authority
            .rsplit_once(':')
            .map_or(self.authority.as_str(), |(host, _)| host);
        host.trim_start_matches('[').trim_end_matches(']')
    }

    /// Returns the path if the address is a Unix socket.
    pub(crate) fn socket_path(&self) -> Option<&str> {
        self.url
            .strip_prefix("unix://")
            .or_else(|| self.url.strip_prefix("unixs://"))
    }
}

/// Fails if every address needs a TLS file that is unusable. The files are read once, so no retry can help.
pub fn check_tls_files(addresses: &[Address]) -> Result<(), CommandError> {
    match addresses {
        [first, ..] if addresses.iter().all(|address| address.is_tls) => first.security.connector().map(drop),
        _ => Ok(()),
    }
}

/// Parses a list of endpoints.
pub fn addresses(endpoints: &[String], security: &Security) -> Result<Vec<Address>, CommandError> {
    let addresses = endpoints
        .iter()
        .map(|endpoint| endpoint.trim())
        .filter(|endpoint| !endpoint.is_empty())
        .map(|endpoint| address(endpoint, security))
        .collect::<Result<Vec<_>, _>>()?;
    if addresses.is_empty() {
        return Err(CommandError::usage(
            "no endpoint specified; use, for example, --endpoints 127.0.0.1:2379",
        ));
    }
    Ok(addresses)
}

/// Parses an endpoint. The scheme defaults to `http://`, or to `https://` if certificates are set.
pub fn address(endpoint: &str, security: &Security) -> Result<Address, CommandError> {
    let endpoint = &super::login::without_user(endpoint);
    let bad = |why: &dyn std::fmt::Display| {
        CommandError::usage(format!(
            "invalid endpoint '{endpoint}': {why}; expected http://HOST:PORT, https://HOST:PORT, HOST:PORT or \
             unix://PATH"
        ))
    };
    let given = endpoint.trim();
    let is_local = given
        .split_once(':')
        .is_some_and(|(scheme, _)| ["unix", "unixs"].contains(&scheme.to_ascii_lowercase().as_str()));
    let with_scheme = match (is_local || given.contains("://"), security.is_default()) {
        (true, _) => given.to_owned(),
        (false, true) => format!("https://{given}"),
        (false, false) => format!("http://{given}"),
    };
    // As in Go, `:2379` is a port of this machine.
    let with_scheme = match with_scheme.split_once("://:") {
        Some((scheme, port)) if !is_local && !port.contains(':') => format!("{scheme}://127.0.0.1:{port}"),
        _ => with_scheme,
    };
    let (url, authority, is_tls) = match ClientUrl::parse(&with_scheme).map_err(|error| bad(&error))? {
        ClientUrl::Unix { is_tls, path } => {
            let scheme = if is_tls { "unixs" } else { "unix" };
            let url = format!("{scheme}://{}", path.display());
            (url.clone(), url, is_tls)
        }
        ClientUrl::Net(url) if url.port == 0 => return Err(bad(&UrlError::Port)),
        ClientUrl::Net(url) => {
            let text = url.to_string();
            let authority = text
                .split_once("://")
                .map_or(text.as_str(), |(_, authority)| authority);
            (text.clone(), authority.to_owned(), url.is_tls)
        }
    };
    Ok(Address {
        given: given.to_owned(),
        url,
        authority,
        is_tls,
        security: security.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_unix_socket_with_optional_tls() {
        for (endpoint, path, is_tls) in [
            ("unix:///run/kine.sock", "/run/kine.sock", false),
            ("unixs:///run/kine.sock", "/run/kine.sock", true),
            ("unixs:/run/kine.sock", "/run/kine.sock", true),
            ("unixs://kine.sock", "kine.sock", true),
        ] {
            let address = address(endpoint, &Security::default()).unwrap();
            assert_eq!(
                (address.socket_path(), address.host(), address.is_tls),
                (Some(path), "localhost", is_tls)
            );
        }
    }
}
