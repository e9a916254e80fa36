//! Keeps the recent warnings and errors of the log for `almadia doctor`.

use almadia_pacing::internal::RecentCounts;
use std::fmt::{Debug, Write};
use std::sync::OnceLock;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// A longer message is cut.
const CHARACTERS_MAX: usize = 300;

/// The other fields, such as keys and durations, would make each occurrence a message of its own.
const FIELDS: [&str; 4] = ["error", "limit", "problem", "reason"];

/// Slow requests are a symptom of their own, which leaves out those of `doctor` itself.
const SLOW_LOG: &str = "almadia_etcd::slow";

static WARNINGS: OnceLock<RecentCounts<String>> = OnceLock::new();

pub(super) struct WarningRecorder;

/// Returns the warnings since the first call, which leaves out those about the settings at startup.
pub(crate) fn record_warnings() -> &'static RecentCounts<String> {
    WARNINGS.get_or_init(RecentCounts::default)
}

impl<S: Subscriber> Layer<S> for WarningRecorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let is_recorded =
            *event.metadata().level() <= Level::WARN && !event.metadata().target().starts_with(SLOW_LOG);
        let Some(warnings) = WARNINGS.get().filter(|_| is_recorded) else {
            return;
        };
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(text, "{value:?}"),
                name if FIELDS.contains(&name) => write!(text, " {name}={value:?}"),
                _ => Ok(()),
            };
        });
        warnings.note(
            text.chars().take(CHARACTERS_MAX).collect(),
            tokio::time::Instant::now(),
        );
    }
}
