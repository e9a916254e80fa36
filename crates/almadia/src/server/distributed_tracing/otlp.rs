//! Sends spans to a collector over OTLP/gRPC, with or without TLS.
//!
//! The retries follow <https://opentelemetry.io/docs/specs/otlp/#failures>.

use super::config::TracingConfig;
use super::export::SpanExporter;
use almadia_net::tls::{ClientFiles, Connector};
use almadia_net::url::Url;
use almadia_pacing::Backoff;
use hyper_util::rt::TokioIo;
use opentelemetry::KeyValue;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest,
};
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SpanData;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tonic::codegen::{BoxFuture, Service};
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Extensions, Request, Status};
use tonic_types::StatusExt;

/// Maximum number of retries of one export, after which its batch is dropped.
const RETRIES_MAX: usize = 3;
const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);

pub(super) struct OtlpExporter {
    client: TraceServiceClient<Channel>,
    metadata: MetadataMap,
    resource: ResourceAttributesWithSchema,
}

impl OtlpExporter {
    /// Reads the TLS files. The exporter connects at its first export.
    pub(super) fn new(config: &TracingConfig) -> Result<Self, String> {
        let endpoint = Endpoint::from_shared(config.endpoint.clone()).map_err(|error| error.to_string())?;
        let channel = match &config.otel.tls {
            Some(files) => endpoint.connect_with_connector_lazy(TlsDialer::new(&config.endpoint, files)?),
            None => endpoint.connect_lazy(),
        };
        Ok(Self {
            client: TraceServiceClient::new(channel),
            metadata: MetadataMap::from_headers(config.otel.headers.clone()),
            resource: (&resource(config)).into(),
        })
    }
}

impl SpanExporter for OtlpExporter {
    async fn export(&mut self, spans: Vec<SpanData>) -> Result<ExportTracePartialSuccess, String> {
        let resource_spans = group_spans_by_resource_and_scope(spans, &self.resource);
        let message = ExportTraceServiceRequest { resource_spans };
        let (mut backoff, mut retries) = (Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX), 0..RETRIES_MAX);
        loop {
            let request = Request::from_parts(self.metadata.clone(), Extensions::new(), message.clone());
            let status = match self.client.export(request).await {
                Ok(response) => return Ok(response.into_inner().partial_success.unwrap_or_default()),
                Err(status) => status,
            };
            match retries.next().and(retry_delay(&status, backoff.advance())) {
                Some(delay) => tokio::time::sleep(delay).await,
                None => return Err(describe(&status)),
            }
        }
    }
}

/// Merges the attributes. As in etcd, the flags override the environment.
pub(super) fn resource(config: &TracingConfig) -> Resource {
    let mut attributes = config.otel.resource.clone();
    attributes.insert("service.name".to_owned(), config.service_name.clone());
    attributes.extend(
        config
            .instance_id
            .clone()
            .map(|id| ("service.instance.id".to_owned(), id)),
    );
    let attributes = attributes
        .into_iter()
        .map(|(key, value)| KeyValue::new(key, value));
    Resource::builder_empty().with_attributes(attributes).build()
}

/// Returns `None` if the export must not be retried.
pub(super) fn retry_delay(status: &Status, backoff: Duration) -> Option<Duration> {
    let requested = status.get_details_retry_info();
    let requested = requested.map(|info| info.retry_delay.unwrap_or_default().max(backoff));
    match status.code() {
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => requested.or(Some(backoff)),
        Code::ResourceExhausted => requested,
        _ => None,
    }
}

/// Returns the code and the root cause, because the message of a connection failure is only "transport error".
fn describe(status: &Status) -> String {
    let root = std::iter::successors(status.source(), |&error| error.source()).last();
    let cause = root.map_or_else(|| status.message().to_owned(), ToString::to_string);
    format!("{:?}: {cause}", status.code())
}

trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

#[derive(Clone)]
struct TlsDialer {
    endpoint: String,
    connector: Arc<Connector>,
}

impl TlsDialer {
    fn new(endpoint: &str, files: &ClientFiles) -> Result<Self, String> {
        let connector = Connector::for_clients(files).map_err(|error| with_variable_names(&error))?;
        Ok(Self {
            endpoint: endpoint.to_owned(),
            connector: Arc::new(connector),
        })
    }

    async fn dial(self) -> io::Result<TokioIo<Box<dyn ByteStream>>> {
        let (host, stream): (_, Box<dyn ByteStream>) = match self.endpoint.strip_prefix("unix://") {
            Some(path) => ("localhost".to_owned(), Box::new(UnixStream::connect(path).await?)),
            None => {
                let url = Url::parse(&self.endpoint).map_err(io::Error::other)?;
                let stream = TcpStream::connect((url.host.as_str(), url.port)).await?;
                stream.set_nodelay(true)?;
                (url.host, Box::new(stream))
            }
        };
        match self
            .connector
            .connect(&host, stream, &almadia_client::tls::ALPN)
            .await
        {
            Ok(stream) => Ok(TokioIo::new(stream)),
            Err(error) => Err(io::Error::other(with_variable_names(&error))),
        }
    }
}

impl Service<Uri> for TlsDialer {
    type Response = TokioIo<Box<dyn ByteStream>>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        Box::pin(self.clone().dial())
    }
}

/// Replaces the client's flags in a connector's error.
fn with_variable_names(error: &impl Error) -> String {
    error
        .to_string()
        .replace("--cacert", "OTEL_EXPORTER_OTLP_CERTIFICATE")
        .replace("--cert", "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE")
        .replace("--key", "OTEL_EXPORTER_OTLP_CLIENT_KEY")
}
