//! Defines the flags that all client commands share.

use std::time::Duration;

pub use super::address::{Address, address, addresses};
use super::error::CommandError;
use super::etcdctl::{EtcdctlFlags, EtcdctlFormat};
use super::security::{Security, TlsArguments};
use crate::parse;

#[doc(hidden)]
pub use self::GlobalOptions as Global;

/// Minimum and maximum command timeout. Much larger values would overflow the clock.
const TIME_MIN: Duration = Duration::from_millis(1);
const TIME_MAX: Duration = Duration::from_secs(1_000_000_000);

/// The cluster's addresses, the time limit and the output format.
#[derive(Clone, Debug, clap::Args)]
pub struct GlobalOptions {
    /// Client URLs of the members, tried in order (http://HOST:PORT, https://HOST:PORT, HOST:PORT or
    /// unix://PATH).
    #[arg(
        long,
        global = true,
        env = "ALMADIA_ENDPOINTS",
        value_name = "URL,…",
        value_delimiter = ',',
        default_value = "http://127.0.0.1:2379",
        help_heading = "Client options"
    )]
    pub endpoints: Vec<String>,
    /// Timeout for the command (for example 250ms, 5s or 1m30s).
    #[arg(
        long,
        visible_alias = "command-timeout",
        global = true,
        env = "ALMADIA_TIMEOUT",
        value_name = "TIME",
        default_value = "5s",
        value_parser = duration,
        help_heading = "Client options"
    )]
    pub timeout: Duration,
    /// Output format.
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        default_value = "text",
        help_heading = "Client options"
    )]
    pub output: Output,
    /// Flags of etcdctl.
    #[command(flatten)]
    pub etcdctl: EtcdctlFlags,
    /// Certificates.
    #[command(flatten)]
    pub tls: TlsArguments,
}

impl GlobalOptions {
    /// Creates flags with the given values and defaults for the rest.
    pub fn of(endpoints: Vec<String>, timeout: Duration, tls: TlsArguments) -> Self {
        Self {
            endpoints,
            timeout,
            output: Output::Text,
            etcdctl: EtcdctlFlags::default(),
            tls,
        }
    }

    /// Parses the endpoints, attaching the TLS settings where applicable.
    pub fn addresses(&self) -> Result<Vec<Address>, CommandError> {
        addresses(&self.endpoints, &Security::new(&self.tls))
    }

    /// Returns the output format, which is one of etcdctl's if requested.
    pub fn print_as(&self) -> Result<Output, CommandError> {
        Ok(match self.etcdctl.form()? {
            Some(form) if self.output == Output::Text => Output::Etcdctl(form),
            _ => self.output,
        })
    }
}

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    /// Human-readable text.
    Text,
    /// One JSON value, or one per line for streaming commands.
    Json,
    /// For scripts that read etcdctl's output: `--write-out`.
    #[value(skip)]
    Etcdctl(EtcdctlFormat),
}

/// Parses a positive duration such as `250ms`, `5s` or `1m30s`. A number without a unit means seconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    let wrong = "expected a duration such as 250ms, 5s or 1m30s";
    let time = match text.trim().parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).map_err(|_| wrong)?,
        Err(_) => parse::duration(text).map_err(|_| wrong)?,
    };
    if !(TIME_MIN..=TIME_MAX).contains(&time) {
        return Err("the duration must be between 1ms and 30 years".to_owned());
    }
    Ok(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses_with_and_without_scheme() {
        let good = addresses(
            &[
                "127.0.0.1:2379".into(),
                " http://almadia-0.almadia:2379/ ".into(),
                String::new(),
                "HTTP://Node:1".into(),
                ":2379".into(),
                "https://:2".into(),
            ],
            &Security::default(),
        );
        let urls: Vec<String> = good
            .expect("valid")
            .into_iter()
            .map(|address| address.url)
            .collect();
        assert_eq!(
            urls,
            [
                "http://127.0.0.1:2379",
                "http://almadia-0.almadia:2379",
                "http://node:1",
                "http://127.0.0.1:2379",
                "https://127.0.0.1:2"
            ]
        );
        let local = address("https://[::1]:2379", &Security::default()).expect("valid");
        assert_eq!(
            (local.authority.as_str(), local.host(), local.is_tls),
            ("[::1]:2379", "::1", true)
        );
    }

    #[test]
    fn invalid_addresses_report_reason() {
        for (endpoint, why) in [
            ("localhost", "the port is missing"),
            ("localhost:http", "not a number from 0 to 65535"),
            ("localhost:0", "not a number from 0 to 65535"),
            ("::1:2379", "the host is missing"),
            ("https://localhost", "the port is missing"),
            ("http://localhost:1/path", "only a scheme, host and port"),
            ("ftp://localhost:21", "must begin with http://"),
            ("unix://", "the socket path is missing"),
        ] {
            let error = address(endpoint, &Security::default())
                .expect_err("bad")
                .to_string();
            assert!(error.contains(why) && error.contains(endpoint), "{error}");
        }
        assert!(addresses(&[" ".into()], &Security::default()).is_err());
    }

    #[test]
    fn parses_durations() {
        assert_eq!(duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(duration("1.5s"), Ok(Duration::from_millis(1500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("3"), Ok(Duration::from_secs(3)));
        for bad in ["", "s", "5x", "-1s", "0s", "1e400s", "NaN"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
