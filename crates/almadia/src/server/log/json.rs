//! Formats messages as etcd's logger does: one JSON object per line.
//!
//! Event fields are at the top level, alongside `level`, `ts`, `caller` and `msg`.

use std::fmt::{self, Debug, Write};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// Reserved keys. An event field with one of these names gets a `_` suffix.
const KEYS: [&str; 4] = ["level", "ts", "caller", "msg"];

/// The JSON log formatter.
pub struct JsonFormatter;

impl<S, N> FormatEvent<S, N> for JsonFormatter
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut fields = EventFields::default();
        event.record(&mut fields);
        let metadata = event.metadata();
        write!(writer, "{{\"level\":\"{}\",\"ts\":\"", level(*metadata.level()))?;
        // In UTC with microseconds, as etcd writes it.
        SystemTime.format_time(&mut writer)?;
        let (caller, message) = (quoted(&caller(metadata)), quoted(&fields.message));
        writeln!(
            writer,
            "\",\"caller\":{caller},\"msg\":{message}{}}}",
            fields.others
        )
    }
}

fn level(level: Level) -> &'static str {
    match level {
        Level::ERROR => "error",
        Level::WARN => "warn",
        Level::INFO => "info",
        Level::DEBUG | Level::TRACE => "debug",
    }
}

/// Returns the crate, file and line.
fn caller(metadata: &Metadata<'_>) -> String {
    let file = metadata.file().unwrap_or("unknown");
    let line = metadata.line().unwrap_or(0);
    let parts = file.rsplit_once("/src/").map(|(above, file)| {
        let name = above.rsplit_once('/').map_or(above, |(_, name)| name);
        format!("{name}/{file}:{line}")
    });
    parts.unwrap_or_else(|| format!("{file}:{line}"))
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// An event's message and its other serialized fields.
#[derive(Default)]
struct EventFields {
    message: String,
    others: String,
}

impl EventFields {
    fn put(&mut self, field: &Field, value: impl Into<serde_json::Value>) {
        let name = field.name().strip_prefix("r#").unwrap_or(field.name());
        let end = if KEYS.contains(&name) { "_" } else { "" };
        let key = quoted(&format!("{name}{end}"));
        write!(self.others, ",{key}:{}", value.into()).expect("a text takes everything");
    }
}

impl Visit for EventFields {
    fn record_f64(&mut self, field: &Field, value: f64) {
        self.put(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.put(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, value);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "message" {
            value.clone_into(&mut self.message);
        } else {
            self.put(field, value);
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;
    use std::sync::{Arc, Mutex};

    #[derive(Clone, Default)]
    struct MemoryWriter(Arc<Mutex<Vec<u8>>>);

    impl io::Write for MemoryWriter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Log parsers for etcd rely on the same keys, top-level fields and timestamp format.
    #[test]
    fn line_format_matches_etcd() {
        let memory = MemoryWriter::default();
        let writer = memory.clone();
        let subscriber = tracing_subscriber::fmt()
            .event_format(JsonFormatter)
            .with_writer(move || writer.clone())
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            let error = io::Error::other("not \"this\"\n");
            tracing::warn!(%error, count = 3, took = 0.5, is_late = true, name = ?"a", level = 7, "it {}", "says");
        });
        let text = String::from_utf8(memory.0.lock().unwrap().clone()).unwrap();
        let (start, rest) = text.split_once(",\"ts\":\"").unwrap();
        assert_eq!(start, "{\"level\":\"warn\"");
        let (time, rest) = rest.split_once("\",").unwrap();
        let form: String = time
            .chars()
            .map(|c| if c.is_ascii_digit() { '0' } else { c })
            .collect();
        assert_eq!(form, "0000-00-00T00:00:00.000000Z");
        let (caller, rest) = rest.split_once(',').unwrap();
        let line = caller
            .strip_prefix("\"caller\":\"almadia/server/log/json.rs:")
            .unwrap();
        assert!(line.trim_end_matches('"').parse::<u32>().is_ok(), "{caller}");
        assert_eq!(
            rest,
            "\"msg\":\"it says\",\"error\":\"not \\\"this\\\"\\n\",\"count\":3,\"took\":0.5,\"is_late\":true,\
             \"name\":\"\\\"a\\\"\",\"level_\":7}\n"
        );
    }
}
