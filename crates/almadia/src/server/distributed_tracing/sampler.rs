//! Samples requests as etcd does: by the caller's decision, or else at the configured rate.

use super::config::MILLION;
use super::queue::{SampledRequest, SpanQueue};
use almadia_etcd::spans::{Span, SpanSink, Tracer};
use opentelemetry::Context;
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{SpanContext, SpanKind, TraceContextExt, TraceId};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{IdGenerator, RandomIdGenerator, Sampler, SamplingDecision, ShouldSample};
use tonic::codegen::http::HeaderMap;

/// A longer `traceparent` or `tracestate` is ignored, because every span has a copy of the state. This is the length
/// that <https://www.w3.org/TR/trace-context/#tracestate-limits> asks to propagate.
const HEADER_BYTES_MAX: usize = 512;

/// Continues the W3C trace context of a request, or begins a trace.
#[derive(Debug)]
pub(super) struct ParentBasedTracer {
    sampler: Sampler,
    queue: SpanQueue,
}

impl ParentBasedTracer {
    pub(super) fn new(samples_per_million: u32, queue: SpanQueue) -> Self {
        let by_rate = Sampler::TraceIdRatioBased(f64::from(samples_per_million) / f64::from(MILLION));
        Self {
            sampler: Sampler::ParentBased(Box::new(by_rate)),
            queue,
        }
    }
}

impl Tracer for ParentBasedTracer {
    fn sample(&self, metadata: &HeaderMap) -> Option<Box<dyn SpanSink>> {
        let context =
            TraceContextPropagator::new().extract_with_context(&Context::new(), &HeaderExtractor(metadata));
        let caller = context.span();
        let parent = caller.span_context();
        let trace_id = match parent.is_valid() {
            true => parent.trace_id(),
            false => RandomIdGenerator::default().new_trace_id(),
        };
        let result = self
            .sampler
            .should_sample(Some(&context), trace_id, "", &SpanKind::Server, &[], &[]);
        if result.decision != SamplingDecision::RecordAndSample {
            return None;
        }
        Some(Box::new(QueueSink {
            trace_id,
            parent: parent.clone(),
            queue: self.queue.clone(),
        }))
    }
}

struct QueueSink {
    trace_id: TraceId,
    parent: SpanContext,
    queue: SpanQueue,
}

impl SpanSink for QueueSink {
    fn submit(self: Box<Self>, spans: Vec<Span>) {
        self.queue.push(SampledRequest {
            trace_id: self.trace_id,
            parent: self.parent,
            spans,
        });
    }
}

struct HeaderExtractor<'a>(&'a HeaderMap);

impl Extractor for HeaderExtractor<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        let value = self.0.get(key).filter(|value| value.len() <= HEADER_BYTES_MAX)?;
        value.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(|name| name.as_str()).collect()
    }
}
