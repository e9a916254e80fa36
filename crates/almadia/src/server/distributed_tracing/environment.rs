//! Reads OpenTelemetry's environment variables as etcd does, and warns about those without effect.
//!
//! Warnings never contain a value, because headers carry tokens.

use super::export::EXPORT_TIMEOUT;
use crate::server::ConfigError;
use almadia_net::tls::{ClientFiles, Trust};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::codegen::http::{HeaderMap, HeaderName, HeaderValue};

/// Prefixes of the variables that configure tracing in OpenTelemetry's SDKs. Kubernetes sets other `OTEL_` variables
/// for a Service named `otel-collector`.
const TRACING_PREFIXES: [&str; 10] = [
    "OTEL_ATTRIBUTE_",
    "OTEL_BSP_",
    "OTEL_EVENT_",
    "OTEL_EXPORTER_OTLP_",
    "OTEL_LINK_",
    "OTEL_PROPAGATORS",
    "OTEL_SDK_",
    "OTEL_SERVICE_NAME",
    "OTEL_SPAN_",
    "OTEL_TRACES_",
];

type Variables = BTreeMap<String, String>;

/// The tracing settings that have no flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OtelSettings {
    /// `None` for a plaintext connection.
    pub(super) tls: Option<ClientFiles>,
    pub(super) headers: HeaderMap,
    pub(super) resource: BTreeMap<String, String>,
    pub(super) timeout: Duration,
}

/// Returns the `OTEL_` variables, trimmed. A blank one counts as unset.
pub(in crate::server) fn variables(environment: &[(String, String)]) -> Variables {
    let set = environment
        .iter()
        .filter(|(name, text)| name.starts_with("OTEL_") && !text.trim().is_empty());
    set.map(|(name, text)| (name.clone(), text.trim().to_owned()))
        .collect()
}

impl OtelSettings {
    /// Fails only for incomplete TLS settings, which must not lead to a plaintext connection.
    pub(super) fn read(
        mut variables: Variables,
        is_https: bool,
        warnings: &mut Vec<String>,
    ) -> Result<Self, ConfigError> {
        let tls = take_tls(&mut variables, is_https)?;
        let headers = pairs(take(&mut variables, "HEADERS"), header, warnings);
        let attribute = |key: &str, value: Vec<u8>| Some((key.to_owned(), String::from_utf8(value).ok()?));
        let resource = pairs(
            variables.remove_entry("OTEL_RESOURCE_ATTRIBUTES"),
            attribute,
            warnings,
        );
        let timeout_ms = take(&mut variables, "TIMEOUT").and_then(|(name, text)| {
            let ms = text.parse::<u32>().ok().filter(|ms| *ms > 0);
            if ms.is_none() {
                warnings.push(format!(
                    "ignoring {name}: must be a positive number of milliseconds"
                ));
            }
            ms
        });
        let is_insecure = if tls.is_some() { "false" } else { "true" };
        for (option, actual) in [
            ("COMPRESSION", "none"),
            ("PROTOCOL", "grpc"),
            ("INSECURE", is_insecure),
        ] {
            let differing =
                take(&mut variables, option).filter(|(_, text)| !text.eq_ignore_ascii_case(actual));
            variables.extend(differing);
        }
        variables.retain(|name, _| TRACING_PREFIXES.iter().any(|prefix| name.starts_with(prefix)));
        if !variables.is_empty() {
            let names: Vec<String> = variables.into_keys().collect();
            warnings.push(format!(
                "distributed tracing ignores these environment variables: {}",
                names.join(", ")
            ));
        }
        Ok(Self {
            tls,
            headers: headers.into_iter().collect(),
            resource: resource.into_iter().collect(),
            timeout: timeout_ms.map_or(EXPORT_TIMEOUT, |ms| Duration::from_millis(ms.into())),
        })
    }
}

/// Removes both variables of an exporter option, and returns the name and value of the one that applies.
fn take(variables: &mut Variables, option: &str) -> Option<(String, String)> {
    let general = variables.remove_entry(&format!("OTEL_EXPORTER_OTLP_{option}"));
    variables
        .remove_entry(&format!("OTEL_EXPORTER_OTLP_TRACES_{option}"))
        .or(general)
}

fn take_tls(variables: &mut Variables, is_https: bool) -> Result<Option<ClientFiles>, ConfigError> {
    let [ca, certificate, key] =
        ["CERTIFICATE", "CLIENT_CERTIFICATE", "CLIENT_KEY"].map(|option| take(variables, option));
    if let (Some((name, _)), None) | (None, Some((name, _))) = (&certificate, &key) {
        return Err(ConfigError::new(format!(
            "{name}: the client certificate and its key must be set together"
        )));
    }
    Ok((is_https || ca.is_some() || key.is_some()).then(|| ClientFiles {
        trust: ca.map_or(Trust::System, |(_, path)| Trust::File(path.into())),
        certificate: certificate.map(|(_, path)| path.into()),
        key: key.map(|(_, path)| path.into()),
    }))
}

/// Parses `key=value,...` with percent-encoded values. Skips an invalid item with a warning.
fn pairs<T>(
    variable: Option<(String, String)>,
    convert: impl Fn(&str, Vec<u8>) -> Option<T>,
    warnings: &mut Vec<String>,
) -> Vec<T> {
    let (name, text) = variable.unwrap_or_default();
    let mut pairs = Vec::new();
    for (number, item) in (1..)
        .zip(text.split(','))
        .filter(|(_, item)| !item.trim().is_empty())
    {
        let pair = item.trim().split_once('=').filter(|(key, _)| !key.is_empty());
        match pair.and_then(|(key, value)| convert(key.trim(), percent_decode(value.trim()))) {
            Some(pair) => pairs.push(pair),
            None => warnings.push(format!(
                "ignoring item {number} of {name}: it is not a valid KEY=VALUE"
            )),
        }
    }
    pairs
}

fn header(name: &str, value: Vec<u8>) -> Option<(HeaderName, HeaderValue)> {
    let name: HeaderName = name.parse().ok()?;
    let mut value = match name.as_str().ends_with("-bin") {
        // gRPC sends binary metadata in base64.
        true => HeaderValue::try_from(STANDARD_NO_PAD.encode(value)).ok()?,
        false => HeaderValue::from_bytes(value.trim_ascii()).ok()?,
    };
    value.set_sensitive(true);
    Some((name, value))
}

/// Decodes `%XX`. Text with any other `%` is taken literally.
fn percent_decode(text: &str) -> Vec<u8> {
    let mut bytes = text.bytes();
    let digit = |byte: Option<u8>| char::from(byte?).to_digit(16);
    let decoded = std::iter::from_fn(|| {
        Some(match bytes.next()? {
            b'%' => digit(bytes.next())
                .zip(digit(bytes.next()))
                .and_then(|(high, low)| u8::try_from(high * 16 + low).ok()),
            byte => Some(byte),
        })
    });
    decoded.collect::<Option<_>>().unwrap_or_else(|| text.into())
}
