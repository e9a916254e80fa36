//! Sends log messages to the outputs in `--log-outputs`: standard error, standard output, files.
//!
//! The member continues when an output fails ([`log_writer`]). It rotates no files: a log rotator may copy and truncate
//! a file, or move it away.

mod json;
mod log_writer;
mod recent_warnings;
mod shutdown_filter;

pub(super) use recent_warnings::record_warnings;

use super::config::Settings;
use super::values::RawSettings;
use super::{ConfigError, called_as_etcd};
use log_writer::{LogFile, LogWriter};
use recent_warnings::WarningRecorder;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::panic::PanicHookInfo;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// Timeout for flushing the log at exit.
const FINAL_FLUSH_MAX: Duration = Duration::from_secs(1);

/// As in etcd, this output disables all others.
const NOWHERE: &str = "/dev/null";

/// The format of log messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable lines, or etcd's format if the binary was invoked as `etcd` without a terminal.
    AsStarted,
    /// Human-readable lines.
    Console,
    /// One JSON object per line, as etcd writes it.
    Json,
    /// One JSON object per line, with the message and its fields inside `fields`.
    JsonNested,
}

impl LogFormat {
    /// Returns the format from the setting, or from `--logger`: etcd's logger writes JSON.
    ///
    /// # Errors
    /// Returns a one-line error if the format is unknown.
    pub fn of(values: &RawSettings) -> Result<Self, ConfigError> {
        let name = "log-format";
        match values.written(name) {
            None if values.written("logger").is_some() => Ok(Self::Json),
            None => Ok(Self::AsStarted),
            Some("console") => Ok(Self::Console),
            Some("json") => Ok(Self::Json),
            Some("json-nested") => Ok(Self::JsonNested),
            Some(_) => Err(values.complain(name, "must be console, json or json-nested")),
        }
    }

    fn is_json_as_started(is_terminal: bool) -> bool {
        let program = std::env::args_os().take(1);
        !is_terminal && called_as_etcd(program).len() > 1
    }
}

/// A log destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogOutput {
    /// Standard error.
    Error,
    /// Standard output.
    Standard,
    /// A file; messages are appended.
    File(String),
}

impl LogOutput {
    /// Parses an etcd log output name. The systemd journal maps to standard error.
    pub fn parse(text: &str) -> Self {
        match text {
            "default" | "stderr" | "systemd/journal" => Self::Error,
            "stdout" => Self::Standard,
            path => Self::File(path.to_owned()),
        }
    }
}

pub(super) static SHUTDOWN_FILTER: shutdown_filter::ShutdownFilter = shutdown_filter::ShutdownFilter::new();

/// The process-wide log writers, set when logging starts.
static LOG_WRITERS: OnceLock<LogWriters> = OnceLock::new();

struct LogWriters {
    output: LogWriter,
    error: LogWriter,
    /// The outputs for log messages; these may include the two above.
    log: Vec<LogWriter>,
}

impl LogWriters {
    fn open(outputs: &[LogOutput]) -> Result<Self, ConfigError> {
        let standard = |name: &str, stream: &dyn UnbufferedStream| {
            let log_writer = stream
                .copy()
                .and_then(|file| LogWriter::start(name.to_owned(), file));
            log_writer.map_err(|error| ConfigError::new(format!("cannot log to {name}: {error}")))
        };
        let output = standard("standard output", &io::stdout())?;
        let error = standard("standard error", &io::stderr())?;
        let mut log = Vec::new();
        let is_nowhere = outputs.contains(&LogOutput::File(NOWHERE.to_owned()));
        for (at, place) in outputs.iter().enumerate() {
            if is_nowhere || outputs[..at].contains(place) {
                continue;
            }
            log.push(match place {
                LogOutput::Standard => output.clone(),
                LogOutput::Error => error.clone(),
                LogOutput::File(path) => {
                    let file = LogFile::open(Path::new(path));
                    let log_writer = file.and_then(|file| LogWriter::start(path.clone(), file));
                    log_writer.map_err(|error| {
                        ConfigError::new(format!("--log-outputs: cannot open {path}: {error}"))
                    })?
                }
            });
        }
        Ok(Self { output, error, log })
    }
}

/// Provides unbuffered access to a standard stream.
trait UnbufferedStream {
    fn copy(&self) -> io::Result<File>;
}

impl<T: AsFd> UnbufferedStream for T {
    fn copy(&self) -> io::Result<File> {
        self.as_fd().try_clone_to_owned().map(File::from)
    }
}

/// Initializes logging from the settings.
///
/// # Errors
/// A file cannot be opened.
pub fn start(settings: &Settings) -> Result<(), ConfigError> {
    let opened = LogWriters::open(&settings.log_outputs)?;
    let log_writers = LOG_WRITERS.get_or_init(|| opened);
    // openraft logs every tick at INFO and every missed heartbeat at WARN; we log the important events ourselves. After its core
    // has ended it also logs an error for each caller: that happens at every stop.
    let filter = Targets::new()
        .with_default(settings.log_level)
        .with_target("openraft", LevelFilter::ERROR)
        .with_target("openraft::raft::raft_inner", LevelFilter::OFF)
        // Logs the errors of membership changes that it also returns, such as a failed precondition that we retry.
        .with_target("openraft::raft::api::management", LevelFilter::OFF);
    let is_terminal = settings.log_outputs == [LogOutput::Error] && io::stderr().is_terminal();
    install(settings.log_format, filter, is_terminal, &log_writers.log);
    std::panic::set_hook(Box::new(tell_of_panic));
    Ok(())
}

fn install(format: LogFormat, filter: Targets, is_terminal: bool, log_writers: &'static [LogWriter]) {
    let builder = tracing_subscriber::fmt()
        .with_writer(FanOutWriter(log_writers))
        // Otherwise it would write to standard error, and panic when that fails.
        .log_internal_errors(false)
        .with_max_level(LevelFilter::TRACE)
        .with_target(false);
    let format = match format {
        LogFormat::AsStarted if LogFormat::is_json_as_started(is_terminal) => LogFormat::Json,
        format => format,
    };
    match format {
        LogFormat::Console | LogFormat::AsStarted => {
            builder
                .with_ansi(is_terminal)
                .finish()
                .with(WarningRecorder)
                .with(filter)
                .with(&SHUTDOWN_FILTER)
                .init();
        }
        LogFormat::Json => builder
            .event_format(json::JsonFormatter)
            .finish()
            .with(WarningRecorder)
            .with(filter)
            .with(&SHUTDOWN_FILTER)
            .init(),
        LogFormat::JsonNested => builder
            .json()
            .finish()
            .with(WarningRecorder)
            .with(filter)
            .with(&SHUTDOWN_FILTER)
            .init(),
    }
}

/// Prints a line to standard output, once logging has started.
pub fn print(line: &str) {
    if let Some(log_writers) = LOG_WRITERS.get() {
        log_writers.output.put(format!("{line}\n").as_bytes());
    }
}

/// Prints an optional final line to standard error, and flushes the log with a short timeout.
pub fn end(line: Option<&str>) {
    let line = line.map(|line| format!("{line}\n")).unwrap_or_default();
    let Some(log_writers) = LOG_WRITERS.get() else {
        // No client is served yet, and there is no place to report a failure.
        let _ = io::stderr().write_all(line.as_bytes());
        return;
    };
    if !line.is_empty() {
        log_writers.error.put(line.as_bytes());
    }
    let all = log_writers
        .log
        .iter()
        .chain([&log_writers.output, &log_writers.error]);
    let begun = std::time::Instant::now();
    all.for_each(|log_writer| log_writer.flush(FINAL_FLUSH_MAX.saturating_sub(begun.elapsed())));
}

/// Messages dropped because their output was blocked or failed.
pub fn lost() -> u64 {
    let Some(log_writers) = LOG_WRITERS.get() else {
        return 0;
    };
    log_writers.log.iter().map(LogWriter::lost).sum()
}

/// Reports a panic through the log, because the default panic hook would block on an unread output.
fn tell_of_panic(panic: &PanicHookInfo<'_>) {
    let place = panic.location().map(ToString::to_string).unwrap_or_default();
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("<unnamed>");
    let reason = panic.payload_as_str().unwrap_or("no message");
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        tracing::error!(%backtrace, "thread '{thread}' panicked at {place}: {reason}");
    } else {
        tracing::error!("thread '{thread}' panicked at {place}: {reason}");
    }
}

/// Writes each message to all outputs.
struct FanOutWriter(&'static [LogWriter]);

/// One message that is being formatted.
struct MessageWriter {
    log_writers: &'static [LogWriter],
    is_error: bool,
}

impl MakeWriter<'_> for FanOutWriter {
    type Writer = MessageWriter;

    fn make_writer(&self) -> MessageWriter {
        MessageWriter {
            log_writers: self.0,
            is_error: false,
        }
    }

    fn make_writer_for(&self, metadata: &Metadata<'_>) -> MessageWriter {
        MessageWriter {
            log_writers: self.0,
            is_error: *metadata.level() == Level::ERROR,
        }
    }
}

impl Write for MessageWriter {
    /// Accepts a complete message, which the logger always passes in a single call.
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        self.log_writers
            .iter()
            .for_each(|log_writer| log_writer.put(message));
        if self.is_error {
            self.log_writers.iter().for_each(LogWriter::settle);
        }
        Ok(message.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(flags: &[(&'static str, &str)], expected: Option<LogFormat>) {
        let flags = flags.iter().map(|(name, text)| (*name, (*text).to_owned()));
        let values = RawSettings::gather(&flags.collect(), &[], |_| Err(io::Error::other("no file")));
        assert_eq!(LogFormat::of(&values.unwrap()).ok(), expected);
    }

    /// The format names of earlier releases must keep working.
    #[test]
    fn format_is_selected_by_name_or_logger_flag() {
        check(&[], Some(LogFormat::AsStarted));
        check(&[("logger", "zap")], Some(LogFormat::Json));
        check(
            &[("logger", "zap"), ("log-format", "console")],
            Some(LogFormat::Console),
        );
        check(&[("log-format", "json")], Some(LogFormat::Json));
        check(&[("log-format", "json-nested")], Some(LogFormat::JsonNested));
        check(&[("log-format", "xml")], None);
        assert!(
            !LogFormat::is_json_as_started(false),
            "this program is not called etcd"
        );
    }
}
