//! Reads the settings of distributed tracing.

use super::environment::OtelSettings;
use crate::server::ConfigError;
use crate::server::values::RawSettings;
use almadia_net::url::Url;

/// The sampling rate at which every request is traced.
pub(super) const MILLION: u32 = 1_000_000;

const ADDRESS: &str = "distributed-tracing-address";

/// etcd's defaults.
const DEFAULT_ADDRESS: &str = "localhost:4317";
const DEFAULT_SERVICE_NAME: &str = "etcd";

/// The distributed tracing settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::server) struct TracingConfig {
    /// The collector, as `http://HOST:PORT`, `https://HOST:PORT` or `unix://PATH`.
    pub(super) endpoint: String,
    pub(super) service_name: String,
    pub(super) instance_id: Option<String>,
    /// The sampling rate for requests without a trace context.
    pub(super) samples_per_million: u32,
    pub(super) otel: OtelSettings,
}

impl TracingConfig {
    /// Returns `None` if tracing is disabled.
    ///
    /// An invalid setting disables it with a warning. Earlier releases ignored these settings, so an error would keep
    /// a member from starting after an upgrade.
    pub(in crate::server) fn read(values: &RawSettings, warnings: &mut Vec<String>) -> Option<Self> {
        Self::parse(values, warnings).unwrap_or_else(|error| {
            warnings.push(format!("distributed tracing is disabled: {error}"));
            None
        })
    }

    fn parse(values: &RawSettings, warnings: &mut Vec<String>) -> Result<Option<Self>, ConfigError> {
        if !values.switch("enable-distributed-tracing", false)? {
            return Ok(None);
        }
        let text = |name| values.text(name).map(str::trim).filter(|text| !text.is_empty());
        // The error omits the address, which may contain a password.
        let endpoint = endpoint(text(ADDRESS).unwrap_or(DEFAULT_ADDRESS))
            .map_err(|reason| ConfigError::new(format!("--{ADDRESS}: {reason}")))?;
        let service_name = text("distributed-tracing-service-name").unwrap_or(DEFAULT_SERVICE_NAME);
        let rate = values.number("distributed-tracing-sampling-rate", 0..=MILLION)?;
        let otel = OtelSettings::read(values.otel.clone(), endpoint.starts_with("https:"), warnings)?;
        let endpoint = match endpoint.strip_prefix("http:") {
            Some(rest) if otel.tls.is_some() => format!("https:{rest}"),
            _ => endpoint,
        };
        Ok(Some(Self {
            endpoint,
            otel,
            service_name: service_name.to_owned(),
            instance_id: text("distributed-tracing-instance-id").map(str::to_owned),
            samples_per_million: rate.unwrap_or(0),
        }))
    }
}

/// Converts an address to a URL. etcd passes the address to gRPC, which also accepts `dns:///`, `unix:` and `:PORT`.
fn endpoint(address: &str) -> Result<String, &'static str> {
    const EXPECTED: &str = "must be HOST:PORT or unix://PATH";
    let (scheme, rest) = address.split_once(':').ok_or(EXPECTED)?;
    let authority = match (scheme.to_ascii_lowercase().as_str(), rest.strip_prefix("//")) {
        ("unix", path) => {
            let path = Some(path.unwrap_or(rest)).filter(|path| !path.is_empty());
            return path.map(|path| format!("unix://{path}")).ok_or(EXPECTED);
        }
        ("http" | "https" | "dns" | "passthrough", Some(authority)) => authority.trim_start_matches('/'),
        _ => address,
    };
    let host = if authority.starts_with(':') {
        "localhost"
    } else {
        ""
    };
    let is_tls = address.to_ascii_lowercase().starts_with("https://");
    let scheme = if is_tls { "https" } else { "http" };
    let url = Url::parse(&format!("{scheme}://{host}{authority}")).ok();
    let url = url.filter(|url| url.port != 0).map(|url| url.to_string());
    url.filter(|url| url.parse::<tonic::transport::Uri>().is_ok())
        .ok_or(EXPECTED)
}
