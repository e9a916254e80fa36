//! Parses listen and advertise URLs for TCP and Unix sockets.
//!
//! Only client URLs may refer to a Unix socket. URLs are normalized, so different spellings of an address compare
//! equal. Host names are resolved on each connection, not here.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;

#[doc(hidden)]
pub use self::ConfiguredUrl as GivenUrl;

/// An address to listen on or to dial.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Url {
    /// Whether the scheme is `https://`.
    pub is_tls: bool,
    /// A lowercase host name or a canonical IP address, without IPv6 brackets.
    pub host: String,
    /// The port. Port 0 is valid only for listening, and selects a free port.
    pub port: u16,
}

/// A client URL, which refers to a TCP address or a Unix socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientUrl {
    /// `http://` or `https://`.
    Net(Url),
    /// `unix://PATH`, or `unixs://PATH` for TLS. As in etcd, the path is relative unless the URL has the form
    /// `unix:///PATH` or `unix:/PATH`.
    Unix {
        /// Whether the scheme is `unixs://`.
        is_tls: bool,
        /// The socket path.
        path: PathBuf,
    },
}

impl ClientUrl {
    /// Parses a client URL.
    ///
    /// # Errors
    /// [`UrlError`] if the URL is invalid.
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let (is_tls, path) = match split_scheme(text) {
            Some(("unix", path)) => (false, path),
            Some(("unixs", path)) => (true, path),
            _ => return Url::parse(text).map(Self::Net),
        };
        let path = path.strip_prefix("//").unwrap_or(path);
        if path.is_empty() || path.ends_with('/') || path.contains(['\0', '?', '#']) {
            return Err(UrlError::Path);
        }
        Ok(Self::Unix {
            is_tls,
            path: path.into(),
        })
    }

    /// Returns true if connections begin with a TLS handshake.
    pub fn is_tls(&self) -> bool {
        match self {
            Self::Net(url) => url.is_tls,
            Self::Unix { is_tls, .. } => *is_tls,
        }
    }
}

/// A parsed URL with its original text, for use in messages.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConfiguredUrl {
    /// The URL as written.
    pub text: String,
    /// The parsed URL.
    pub url: ClientUrl,
}

impl ConfiguredUrl {
    /// Parses a list of URLs. `error` is called with the first invalid URL and the reason.
    pub fn parse_all<E>(texts: &[String], error: impl Fn(String, UrlError) -> E) -> Result<Vec<Self>, E> {
        let parse = |text: String| match ClientUrl::parse(&text) {
            Ok(url) => Ok(Self { text, url }),
            Err(reason) => Err(error(text, reason)),
        };
        texts.iter().cloned().map(parse).collect()
    }

    /// See [`ClientUrl::is_tls`].
    pub fn is_tls(&self) -> bool {
        self.url.is_tls()
    }

    /// Returns the TCP URL, or `None` for a Unix socket.
    pub fn net(&self) -> Option<&Url> {
        match &self.url {
            ClientUrl::Net(url) => Some(url),
            ClientUrl::Unix { .. } => None,
        }
    }
}

/// An error from parsing a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// The scheme is neither `http://` nor `https://`.
    #[error("the URL must begin with http:// or https://")]
    Scheme,
    /// The URL contains a path, a query or user information.
    #[error("the URL must contain only a scheme, host and port")]
    Extra,
    /// The host is missing.
    #[error("the host is missing")]
    Host,
    /// The port is missing or not a number from 0 to 65535.
    #[error("the port is missing or is not a number from 0 to 65535")]
    Port,
    /// A `unix://` URL has no socket path.
    #[error("the socket path is missing after unix://")]
    Path,
}

impl Url {
    /// Parses `http://host:port`, with an optional trailing `/`.
    ///
    /// # Errors
    /// [`UrlError`] if the URL is invalid.
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let (is_tls, rest) = match split_scheme(text) {
            Some(("http", rest)) => (false, rest),
            Some(("https", rest)) => (true, rest),
            _ => return Err(UrlError::Scheme),
        };
        let rest = rest.strip_prefix("//").ok_or(UrlError::Scheme)?;
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        if rest.contains(['/', '?', '#', '@', ' ']) {
            return Err(UrlError::Extra);
        }
        let (host, port) = rest.rsplit_once(':').ok_or(UrlError::Port)?;
        let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(inside) => inside,
            None if host.contains([':', '[', ']']) => return Err(UrlError::Host),
            None => host,
        };
        if host.is_empty() {
            return Err(UrlError::Host);
        }
        // Parsing a number would also accept "+80".
        if !port.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(UrlError::Port);
        }
        let port = port.parse().map_err(|_| UrlError::Port)?;
        Ok(Self {
            is_tls,
            host: normal_host(host),
            port,
        })
    }

    /// Returns true if the host is a wildcard address, which other machines cannot dial.
    pub fn is_wildcard(&self) -> bool {
        matches!(self.host.as_str(), "0.0.0.0" | "::")
    }
}

/// Splits a comma-separated URL list, trimming whitespace and a `/` after the port, lowercasing schemes and removing
/// duplicates. Invalid URLs are kept for [`Url::parse`] to reject.
pub fn split_urls(text: &str) -> Vec<String> {
    let mut urls = Vec::new();
    for url in text.split(',').map(trimmed) {
        if !url.is_empty() && !urls.contains(&url) {
            urls.push(url);
        }
    }
    urls
}

/// Normalizes one URL as described in [`split_urls`].
pub fn trimmed(text: &str) -> String {
    let text = text.trim();
    match split_scheme(text) {
        Some((scheme @ ("http" | "https"), rest)) => {
            format!("{scheme}:{}", rest.strip_suffix('/').unwrap_or(rest))
        }
        Some((scheme, rest)) => format!("{scheme}:{rest}"),
        None => text.to_owned(),
    }
}

/// Splits a URL into its case-insensitive scheme and the text after the colon.
fn split_scheme(text: &str) -> Option<(&'static str, &str)> {
    let (scheme, rest) = text.trim().split_once(':')?;
    let known = ["http", "https", "unix", "unixs"]
        .into_iter()
        .find(|known| known.eq_ignore_ascii_case(scheme))?;
    Some((known, rest))
}

/// Normalizes a host, because names are case-insensitive and IPv6 addresses have many spellings.
fn normal_host(host: &str) -> String {
    match host.parse::<Ipv6Addr>().map(|address| address.to_canonical()) {
        Ok(IpAddr::V4(address)) => address.to_string(),
        Ok(IpAddr::V6(address)) => address.to_string(),
        Err(_) => host.to_ascii_lowercase(),
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_tls { "https" } else { "http" };
        if self.host.contains(':') {
            write!(f, "{scheme}://[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{scheme}://{}:{}", self.host, self.port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parses_network_urls() {
        let check = |text: &str, expected: Result<(bool, &str, u16), UrlError>| {
            let read = Url::parse(text);
            let expected = expected.map(|(is_tls, host, port)| Url {
                is_tls,
                host: host.to_owned(),
                port,
            });
            assert_eq!(read, expected, "{text}");
        };
        check("http://a:2380", Ok((false, "a", 2380)));
        check(
            "https://almadia-0.almadia.ns.svc:2380/",
            Ok((true, "almadia-0.almadia.ns.svc", 2380)),
        );
        check("http://[::1]:0", Ok((false, "::1", 0)));
        check("http://[0:0:0:0:0:0:0:1]:1", Ok((false, "::1", 1)));
        check("http://[FD00::0A]:1", Ok((false, "fd00::a", 1)));
        check("http://[::ffff:10.0.0.1]:1", Ok((false, "10.0.0.1", 1)));
        check(
            " HTTPS://Node-1.Example:2380/ ",
            Ok((true, "node-1.example", 2380)),
        );
        check("http:a:2380", Err(UrlError::Scheme));
        check("a:2380", Err(UrlError::Scheme));
        check("unix://x:1", Err(UrlError::Scheme));
        check("http://a:2380/path", Err(UrlError::Extra));
        check("http://user@a:2380", Err(UrlError::Extra));
        check("http://a", Err(UrlError::Port));
        check("http://a:70000", Err(UrlError::Port));
        check("http://a:+80", Err(UrlError::Port));
        check("http://:2380", Err(UrlError::Host));
        check("http://::1:2380", Err(UrlError::Host));
    }

    #[test]
    fn parses_unix_socket_urls() {
        let unix = |is_tls, path: &str| {
            Ok(ClientUrl::Unix {
                is_tls,
                path: path.into(),
            })
        };
        assert_eq!(ClientUrl::parse("unix:///run/a.sock"), unix(false, "/run/a.sock"));
        assert_eq!(
            ClientUrl::parse("unixs://localhost:m0"),
            unix(true, "localhost:m0")
        );
        assert_eq!(ClientUrl::parse("unix:/run/a.sock"), unix(false, "/run/a.sock"));
        assert_eq!(ClientUrl::parse("unix://"), Err(UrlError::Path));
        assert_eq!(ClientUrl::parse("unix:///run/"), Err(UrlError::Path));
        assert_eq!(ClientUrl::parse("ftp://a:1"), Err(UrlError::Scheme));
        assert!(ClientUrl::parse("https://a:1").unwrap().is_tls());
    }

    #[test]
    fn splits_url_lists() {
        assert_eq!(
            split_urls("http://Node:1, HTTP://b:2/ ,,unix:///run/A/, nonsense,http://b:2"),
            ["http://Node:1", "http://b:2", "unix:///run/A/", "nonsense"]
        );
    }

    proptest! {
        /// Also checks that the parser never panics.
        #[test]
        fn display_and_parse_round_trip(text in "(http://|HTTPS://|)[a-zA-Z0-9:./\\[\\]@-]{0,30}") {
            if let Ok(url) = Url::parse(&text) {
                prop_assert_eq!(Url::parse(&url.to_string()), Ok(url));
            }
        }
    }
}
