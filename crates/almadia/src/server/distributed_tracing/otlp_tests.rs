//! Tests OpenTelemetry's environment variables and the connection to the collector.

use super::export::SpanExporter;
use super::otlp::{OtlpExporter, resource, retry_delay};
use super::tests::{ENABLE, load};
use almadia_net::tls::issue::Purpose;
use almadia_net::tls::testing::TestCa;
use almadia_net::tls::{Acceptor, Scope};
use std::time::Duration;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

#[test]
fn variables_apply_beside_config_file() {
    let environment = [
        (
            "OTEL_RESOURCE_ATTRIBUTES",
            " a = x%2Cy=z ,b=100%,service.name=n,service.instance.id=i,",
        ),
        ("OTEL_EXPORTER_OTLP_HEADERS", "general=1"),
        (
            "OTEL_EXPORTER_OTLP_TRACES_HEADERS",
            "Authorization=Basic%20secret==,id-bin=%00",
        ),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "250"),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", " "),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
        ("OTEL_COLLECTOR_SERVICE_PORT", "4317"),
    ];
    let (config, warnings) = load(
        "--config-file=a",
        &environment,
        "enable-distributed-tracing: true",
    );
    let config = config.unwrap();
    assert!(warnings.is_empty(), "{warnings:?}");
    let mut attributes: Vec<_> = resource(&config)
        .iter()
        .map(|(key, value)| format!("{key} {value}"))
        .collect();
    attributes.sort();
    assert_eq!(
        attributes,
        ["a x,y=z", "b 100%", "service.instance.id i", "service.name etcd"]
    );
    let headers: Vec<_> = config.otel.headers.values().collect();
    assert_eq!(headers, ["Basic secret==", "AA"]);
    assert!(!format!("{config:?}").contains("secret"));
    assert_eq!((config.otel.timeout.as_millis(), config.otel.tls), (250, None));
}

#[test]
fn variable_without_effect_is_named_in_warning() {
    for (name, value, is_enabled) in [
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip", true),
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "https://secret", true),
        ("OTEL_EXPORTER_OTLP_INSECURE", "false", true),
        ("OTEL_EXPORTER_OTLP_HEADERS", "a b=secret", true),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "5s", true),
        ("OTEL_RESOURCE_ATTRIBUTES", "a=1,secret", true),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "1", true),
        ("OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY", "key", false),
    ] {
        let (config, warnings) = load(ENABLE, &[(name, value)], "");
        assert_eq!((config.is_some(), warnings.len()), (is_enabled, 1), "{name}");
        assert!(
            warnings[0].contains(name) && !warnings[0].contains("secret"),
            "{warnings:?}"
        );
    }
}

#[tokio::test]
async fn certificate_variables_enable_mutual_tls() {
    let ca = TestCa::new();
    ca.issue("both", &["127.0.0.1"], Purpose::Peer);
    let collector = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let line = format!(
        "{ENABLE} --distributed-tracing-address={}",
        collector.local_addr().unwrap()
    );
    let paths = ["ca.crt", "both.crt", "both.key"].map(|name| ca.path(name).display().to_string());
    let environment = [
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", paths[0].as_str()),
        ("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", &paths[1]),
        ("OTEL_EXPORTER_OTLP_CLIENT_KEY", &paths[2]),
    ];
    let config = load(&line, &environment, "").0.unwrap();
    let mut exporter = OtlpExporter::new(&config).unwrap();
    tokio::spawn(async move { exporter.export(Vec::new()).await });
    let acceptor = Acceptor::for_tests(ca.mutual(Scope::Peer, "both"));
    let accepted = acceptor.accept(collector.accept().await.unwrap().0).await;
    assert!(accepted.unwrap().certificate.is_some());

    // etcd falls back to plaintext here.
    ca.write("ca.crt", "");
    let error = OtlpExporter::new(&config).err().unwrap();
    assert!(error.contains("OTEL_EXPORTER_OTLP_CERTIFICATE"), "{error}");
}

#[test]
fn only_transient_errors_are_retried() {
    let [backoff, requested] = [1, 2].map(Duration::from_secs);
    let throttled = ErrorDetails::with_retry_info(Some(requested));
    for (status, expected) in [
        (Status::unavailable(""), Some(backoff)),
        (Status::unauthenticated(""), None),
        (Status::resource_exhausted(""), None),
        (
            Status::with_error_details(Code::ResourceExhausted, "", throttled),
            Some(requested),
        ),
    ] {
        assert_eq!(retry_delay(&status, backoff), expected, "{status}");
    }
}
