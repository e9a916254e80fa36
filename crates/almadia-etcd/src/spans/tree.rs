//! Builds the spans of a call, its operation and its stages from timestamps.

use super::AttributeValue::{self, Text};
use super::operation::OperationSpan;
use super::{Span, bounded_text};
use crate::slow::request_trace::TraceSnapshot;
use crate::slow::{WRITE_STAGES, stage_times};
use almadia_command::MemberId;
use almadia_member::Stages;
use std::time::SystemTime;
use tokio::time::Instant;
use tonic::{Code, Status};

/// The values of `rpc.response.status_code`, indexed by gRPC status code.
const CODE_NAMES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

/// The status codes that OpenTelemetry's gRPC conventions classify as server errors.
const SERVER_ERRORS: [Code; 6] = [
    Code::Unknown,
    Code::DeadlineExceeded,
    Code::Unimplemented,
    Code::Internal,
    Code::Unavailable,
    Code::DataLoss,
];

/// The data recorded for a sampled call.
pub(super) struct CallRecord {
    method: (&'static str, &'static str),
    is_stream: bool,
    member: MemberId,
    begun: Instant,
    /// Wall-clock start time. The system clock is read only once, so that a clock step cannot reorder the spans.
    begun_at: SystemTime,
    pub(super) operation: Option<OperationSpan>,
    pub(super) progress: TraceSnapshot,
    /// Stage timestamps of the request's log entry.
    pub(super) stages: Option<Stages>,
    /// When the response was ready, or its stream began.
    pub(super) answered: Option<Instant>,
    /// `None` if the call ended before its status was sent.
    pub(super) status: Option<Status>,
}

impl CallRecord {
    pub(super) fn begin(method: (&'static str, &'static str), is_stream: bool, member: MemberId) -> Self {
        Self {
            method,
            is_stream,
            member,
            begun: Instant::now(),
            begun_at: SystemTime::now(),
            operation: None,
            progress: TraceSnapshot::default(),
            stages: None,
            answered: None,
            status: None,
        }
    }

    /// Returns the spans, each after its parent.
    pub(super) fn take_spans(&mut self, ended: Instant) -> Vec<Span> {
        let answered = self.answered.filter(|_| !self.is_stream).unwrap_or(ended);
        let mut spans = vec![self.call_span(ended)];
        let operation = self.operation.take();
        let has_operation = operation.is_some();
        if let Some(OperationSpan { name, attributes }) = operation {
            let name = match name {
                "range" if self.is_stream => "range_streaming",
                name => name,
            };
            let span = self.span(name, Some(0), self.begun, answered);
            spans.push(Span { attributes, ..span });
        }
        // A lock or a campaign writes and reads several times, and only the last time is recorded.
        if self.progress.waits {
            return spans;
        }
        let parent = Some(spans.len() - 1);
        if let Some((start, end)) = self.progress.confirmed {
            spans.push(self.span("read_index", parent, start, end));
        }
        if let Some(stages) = &self.stages {
            let mut start = self.begun;
            for (name, time) in WRITE_STAGES.into_iter().zip(stage_times(start, stages, answered)) {
                spans.push(self.span(name, parent, start, start + time));
                start += time;
            }
        } else if let Some((_, confirmed)) = self.progress.confirmed
            && has_operation
            && self.code() == Code::Ok
        {
            spans.push(self.span("read", parent, confirmed, answered));
        }
        spans
    }

    fn call_span(&self, ended: Instant) -> Span {
        let name = format!("{}/{}", self.method.0, self.method.1);
        let code_name = CODE_NAMES.get(self.code() as usize).unwrap_or(&"UNKNOWN");
        let mut attributes = vec![
            ("rpc.system.name", Text("grpc".into())),
            ("rpc.method", Text(name.clone().into())),
            ("rpc.response.status_code", Text((*code_name).into())),
            ("almadia.member_id", Text(self.member.to_string().into())),
        ];
        if let Some(index) = self.progress.index {
            attributes.push(("almadia.log_index", AttributeValue::count(index.0)));
        }
        // Only the sums of these waits are known, so they cannot be spans.
        let spent = self.progress.spent;
        let waits = [
            ("almadia.wait.request_us", spent.receiving),
            ("almadia.wait.admission_us", spent.queued),
            ("almadia.wait.password_us", spent.password),
            ("almadia.wait.peer_us", spent.leader),
            ("almadia.wait.membership_us", spent.change),
        ];
        for (key, time) in waits.into_iter().filter(|(_, time)| !time.is_zero()) {
            attributes.push((key, AttributeValue::count(time.as_micros())));
        }
        let failure = self
            .status
            .iter()
            .find(|status| SERVER_ERRORS.contains(&status.code()));
        Span {
            name: name.into(),
            attributes,
            error: failure.map(|status| bounded_text(status.message().as_bytes())),
            ..self.span("", None, self.begun, ended)
        }
    }

    fn code(&self) -> Code {
        self.status.as_ref().map_or(Code::Cancelled, Status::code)
    }

    fn span(&self, name: &'static str, parent: Option<usize>, start: Instant, end: Instant) -> Span {
        let time = |at: Instant| self.begun_at + at.saturating_duration_since(self.begun);
        Span::new(name, parent, time(start), time(end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn answered_call(operation: &'static str, answered_ms: u64) -> CallRecord {
        let mut call = CallRecord::begin(("KV", "Call"), false, MemberId(7));
        call.operation = Some(OperationSpan {
            name: operation,
            attributes: Vec::new(),
        });
        call.answered = Some(after(&call, answered_ms));
        call.status = Some(Status::ok(""));
        call
    }

    fn after(call: &CallRecord, ms: u64) -> Instant {
        call.begun + Duration::from_millis(ms)
    }

    /// Formats each span as `parent>name start..end`, in milliseconds.
    fn outline(mut call: CallRecord, ended_ms: u64) -> Vec<String> {
        let spans = call.take_spans(after(&call, ended_ms));
        let ms = |time: SystemTime| time.duration_since(call.begun_at).unwrap().as_millis();
        let line = |span: &Span| {
            let parent = span.parent.map_or("", |parent| &spans[parent].name);
            format!("{parent}>{} {}..{}", span.name, ms(span.start), ms(span.end))
        };
        spans.iter().map(line).collect()
    }

    #[test]
    fn write_stages_cover_operation_span() {
        let mut call = answered_call("put", 130);
        let at = |ms| Some(after(&call, ms));
        call.stages = Some(Stages {
            entered: at(5),
            received: at(8),
            persisted: at(25),
            committed: at(125),
            applied: at(127),
        });
        let expected = [
            ">KV/Call 0..131",
            "KV/Call>put 0..130",
            "put>queue 0..5",
            "put>forward 5..8",
            "put>sync 8..25",
            "put>replication 25..125",
            "put>apply 125..127",
            "put>response 127..130",
        ];
        assert_eq!(outline(call, 131), expected);
    }

    #[test]
    fn read_span_follows_successful_read_barrier() {
        let read = |status| {
            let mut call = answered_call("range", 52);
            call.progress.confirmed = Some((after(&call, 1), after(&call, 50)));
            call.status = Some(status);
            outline(call, 60)
        };
        let expected = [
            ">KV/Call 0..60",
            "KV/Call>range 0..52",
            "range>read_index 1..50",
            "range>read 50..52",
        ];
        assert_eq!(read(Status::ok("")), expected);
        assert_eq!(read(Status::unavailable("no leader")), expected[..3]);
    }

    #[test]
    fn lock_wait_has_no_stage_spans() {
        let mut call = answered_call("", 9000);
        (call.operation, call.stages, call.progress.waits) = (None, Some(Stages::default()), true);
        assert_eq!(outline(call, 9000), [">KV/Call 0..9000"]);
    }
}
