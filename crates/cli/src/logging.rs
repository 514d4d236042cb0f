//! Logs go to standard error; standard output is for what was asked for.

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::time::Duration;

use chrono::{SecondsFormat, Utc};
use meridian_server::AuditLog;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, fmt};

use crate::args::Cli;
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

/// Starts logging. A filter that can't be parsed is reported and replaced by `warn`. The audit log has a setting of its own,
/// and is in JSON whatever the rest is in. It must lose no line, so it has a queue of its own.
pub(crate) fn start(cli: &Cli) -> io::Result<Log> {
    let queue = LogQueue::start(io::stderr())?;
    let audit = AuditLog::install(io::stderr())?;
    let filter = EnvFilter::try_new(&cli.log).unwrap_or_else(|error| {
        eprintln!("meridian: log filter '{}' is ignored: {error}", cli.log);
        EnvFilter::new("warn")
    });
    // Colour codes in a file would hide `ERROR node=1` from a search for it.
    let is_terminal = io::stderr().is_terminal();
    let log = fmt::layer().with_timer(UtcTime).with_writer(queue.clone()).with_ansi(is_terminal);
    let log = match cli.log_format.as_str() {
        "json" => log.json().and_then(Recent).with_filter(filter).boxed(),
        _ => log.and_then(Recent).with_filter(filter).boxed(),
    };
    tracing_subscriber::registry().with(log).init();
    Ok(Log(queue, audit))
}
