//! Serves `/metrics` for the API layer, the member and any additional sources.

use crate::backend::ApiBackend;
use crate::context::ServiceContext;
use crate::metrics::Metrics;
use crate::proto::etcdserverpb::AlarmType;
use almadia_member::Phase;
use almadia_metrics::MetricsWriter;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Response, header};

/// Returns the response to a scrape.
pub(super) fn respond<B: ApiBackend>(shared: &ServiceContext<B>) -> Response<Body> {
    response(collect(shared))
}

pub(crate) fn collect<B: ApiBackend>(shared: &ServiceContext<B>) -> MetricsWriter {
    let mut writer = MetricsWriter::default();
    shared.metrics.write_edge(&mut writer);
    write_connections(shared, &mut writer);
    write_member(shared, &mut writer);
    shared.backend.write_quota_metrics(&mut writer);
    let watches = shared.metrics.bounds.watches.get();
    writer.gauge(
        "etcd_debugging_mvcc_slow_watcher_total",
        "Total number of unsynced slow watchers.",
        watches.saturating_sub(shared.backend.live_watch_count() as u64),
    );
    for source in &shared.config.sources.0 {
        source.write(&mut writer);
    }
    writer
}

/// Responds to a scrape during startup with the member's phase and the API layer's metrics.
pub(super) fn respond_starting(metrics: &Metrics, phase: Phase) -> Response<Body> {
    let mut writer = MetricsWriter::default();
    metrics.write_edge(&mut writer);
    phase.write(&mut writer);
    response(writer)
}

fn response(writer: MetricsWriter) -> Response<Body> {
    let mut response = Response::new(Body::new(writer.into_text()));
    let kind = HeaderValue::from_static(MetricsWriter::CONTENT_TYPE);
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

#[rustfmt::skip] // One metric a line.
fn write_connections<B: ApiBackend>(shared: &ServiceContext<B>, writer: &mut MetricsWriter) {
    let ((received, sent), (requests, busiest)) = (shared.connections.bytes(), shared.connections.requests());
    writer.counter("etcd_network_client_grpc_received_bytes_total", "The total number of bytes received from clients.", received);
    writer.counter("etcd_network_client_grpc_sent_bytes_total", "The total number of bytes sent to clients.", sent);
    writer.gauge("almadia_client_requests", "Number of client requests and streams in flight.", requests);
    writer.gauge("almadia_client_requests_busiest_connection", "Number of requests and streams in flight on the busiest client connection.", busiest);
}

/// Writes the member's metrics, and the etcd version and alarms that only the API layer knows.
#[rustfmt::skip] // One metric a line.
fn write_member<B: ApiBackend>(shared: &ServiceContext<B>, writer: &mut MetricsWriter) {
    shared.backend.write_metrics(writer);
    let version = shared.config.version.as_str();
    let cluster_version = version.rsplit_once('.').map_or(version, |(start, _)| start);
    writer.gauge_of("etcd_server_version", "Which version is running. 1 for 'server_version' label with current version.", &[("server_version", version)], true);
    writer.gauge_of("etcd_cluster_version", "Which version is running. 1 for 'cluster_version' label with current cluster version", &[("cluster_version", cluster_version)], true);
    for alarm in shared.backend.active_alarms() {
        let kind = AlarmType::try_from(alarm.kind).map_or("UNKNOWN", |kind| kind.as_str_name());
        let labels = [("server_id", &*alarm.member.to_string()), ("alarm_type", kind)];
        writer.gauge_of("etcd_debugging_server_alarms", "Alarms for every member in cluster. 1 for 'server_id' label with current ID. 2 for 'alarm_type' label with type of this alarm", &labels, true);
    }
}
