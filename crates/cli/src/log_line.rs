//! Keeps each event of the ordinary log on one line that can't pass for an audit line.
//!
//! Errors quote rows and names, and both logs may share standard error. The whole line is escaped after its formatting,
//! so no call site has to remember it.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::sync::Arc;

use crate::log_queue::LogQueue;

/// Docker begins another record after 16 KiB of a line, and journald after 48 KiB.
const TEXT_BYTES_MAX: usize = 16_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Text,
    /// Text with a terminal's colour codes.
    Coloured,
    /// Quotes in values are escaped already, so no part of a line is an object.
    Json,
}

/// The text as one line, with its line break. The escapes are those of JSON.
fn one_line(text: &str, form: Form) -> String {
    let mut line = String::new();
    for c in text.strip_suffix('\n').unwrap_or(text).chars() {
        match c {
            _ if form != Form::Json && line.len() >= TEXT_BYTES_MAX => return line + "...\n",
            '\n' => line.push_str("\\n"),
            '\u{1b}' if form == Form::Coloured => line.push(c),
            // Collectors find audit lines by `"target":"audit"`, anywhere in a line.
            '"' if form != Form::Json && line.ends_with("\"target") => line.push_str("\\\""),
            _ if c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') => {
                line += &format!("\\u{:04x}", u32::from(c));
            }
            _ => line.push(c),
        }
    }
    line + "\n"
}

/// Takes one whole event with each write.
pub(crate) struct Lines(pub(crate) Arc<LogQueue>, pub(crate) Form);

impl Write for &Lines {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        (&*self.0).write_all(one_line(&String::from_utf8_lossy(event), self.1).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A statement's panic is caught, and its message can quote a value too.
pub(crate) fn escape_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let (thread, trace) = (std::thread::current(), Backtrace::capture());
        let name = thread.name().unwrap_or_default();
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        let message = one_line(panic.payload_as_str().unwrap_or_default(), Form::Text);
        let mut report = format!("thread '{name}' panicked at {place}:\n{message}");
        if trace.status() == BacktraceStatus::Captured {
            report += &trace.to_string();
        }
        // An error of the log has no place to be reported.
        let _written = io::stderr().write_all(report.as_bytes());
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_begins_no_line_and_names_no_target() {
        let line = one_line("a\n\r\u{85}\u{2028}\0{\"target\":\"audit\"}\n", Form::Text);
        assert_eq!(line, concat!(r#"a\n\u000d\u0085\u2028\u0000{"target\":"audit"}"#, "\n"));
        assert!(one_line(&"\0".repeat(TEXT_BYTES_MAX), Form::Text).len() < 16 << 10);
        let json = format!("{{\"a\":\"{}\",\"target\":\"slow\"}}\n", "a".repeat(TEXT_BYTES_MAX));
        assert_eq!(one_line(&json, Form::Json), json);
    }
}
