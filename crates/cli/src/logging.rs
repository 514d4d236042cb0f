//! Logs go to standard error; standard output is for what was asked for.

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::time::Duration;

use chrono::{SecondsFormat, Utc};
use meridian_server::AuditLog;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, fmt};

use crate::args::{Cli, Command, StartArgs};
use crate::audit_file::AuditFile;
use crate::log_line::{Form, Lines, escape_panics};
use crate::log_queue::LogQueue;

/// Writes the time of a log line as `2026-06-29T23:59:59.000005Z`.
struct UtcTime;

impl FormatTime for UtcTime {
    fn format_time(&self, out: &mut Writer<'_>) -> std::fmt::Result {
        out.write_str(&Utc::now().to_rfc3339_opts(SecondsFormat::Micros, true))
    }
}

/// Keeps the last lines in memory, for `meridian debug zip`.
struct Recent;

impl<S: tracing::Subscriber> Layer<S> for Recent {
    fn on_event(&self, event: &tracing::Event<'_>, _context: Context<'_, S>) {
        meridian_server::remember_event(event);
    }
}

/// Writes the last lines when it is dropped.
pub(crate) struct Log(Arc<LogQueue>, AuditLog);

impl Drop for Log {
    fn drop(&mut self) {
        self.1.drain(Duration::from_secs(2));
        self.0.drain(Duration::from_secs(2));
    }
}

/// Adds `warn` to a filter that names no level. A word such as `warning` counts as a module, and would hide all errors.
fn with_level(filter: &str) -> String {
    let is_level = |part: &str| !part.is_empty() && part.parse::<LevelFilter>().is_ok();
    if filter.split(',').all(|part| part.contains('=')) || filter.split(',').any(is_level) {
        return filter.to_owned();
    }
    format!("warn,{filter}").trim_end_matches(',').to_owned()
}

/// Starts logging. A filter that can't be parsed is reported and replaced by `warn`. The audit log has a setting of its own,
/// and is in JSON whatever the rest is in. It must lose no line, so it has a queue of its own.
pub(crate) fn start(cli: &Cli) -> io::Result<Log> {
    let queue = LogQueue::start(io::stderr())?;
    let audit = match &cli.command {
        Command::Start(StartArgs { audit_file: Some(path), .. }) => {
            AuditLog::install(AuditFile::open(path)?)?
        }
        _ => AuditLog::install(io::stderr())?,
    };
    if matches!(cli.command, Command::Start(_) | Command::Demo(_)) {
        escape_panics();
    }
    let filter = EnvFilter::try_new(with_level(&cli.log)).unwrap_or_else(|error| {
        eprintln!("meridian: log filter '{}' is ignored: {error}", cli.log);
        EnvFilter::new("warn")
    });
    // Colour codes in a file would hide `ERROR node=1` from a search for it.
    let form = match cli.log_format.as_str() {
        "json" => Form::Json,
        _ if io::stderr().is_terminal() => Form::Coloured,
        _ => Form::Text,
    };
    let lines = Arc::new(Lines(queue.clone(), form));
    let log = fmt::layer().with_timer(UtcTime).with_writer(lines).with_ansi(form == Form::Coloured);
    let log = match form {
        Form::Json => log.json().and_then(Recent).with_filter(filter).boxed(),
        _ => log.and_then(Recent).with_filter(filter).boxed(),
    };
    tracing_subscriber::registry().with(log).init();
    Ok(Log(queue, audit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_without_a_level_hides_no_warning() {
        assert_eq!(["warning", ""].map(with_level), ["warn,warning", "warn"]);
        assert_eq!(with_level("meridian_node=debug,warning"), "warn,meridian_node=debug,warning");
        for filter in ["off", "INFO", "meridian_node=debug", "meridian_node,error"] {
            assert_eq!(with_level(filter), filter);
        }
    }
}
