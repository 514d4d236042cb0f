//! One line of the audit log: a JSON object whose strings can't end the line or the object.

use std::collections::BTreeSet;
use std::fmt::{Display, Write};

use chrono::{SecondsFormat, Utc};

/// Bytes of a string that are written. Clients choose names and statements of any length.
const TEXT_BYTES_MAX: usize = 8 << 10;

/// A line that is being built. Field names are constants, and need no escapes.
#[derive(Clone, Debug)]
pub struct Line(String);

impl Line {
    pub(crate) fn new(class: &str, event: &str, node: u64) -> Line {
        let now = Utc::now().to_rfc3339_opts(SecondsFormat::Micros, true);
        let line = Line(format!("{{\"timestamp\":\"{now}\""));
        line.text("class", class).text("event", event).number("node", node)
    }

    pub fn text(mut self, name: &'static str, value: &str) -> Line {
        self.name(name);
        self.string(value);
        self
    }

    pub(crate) fn number(mut self, name: &'static str, value: impl Into<i128>) -> Line {
        self.name(name);
        self.display(value.into());
        self
    }

    pub(crate) fn list(mut self, name: &'static str, values: &BTreeSet<String>) -> Line {
        self.name(name);
        self.0.push('[');
        for (at, value) in values.iter().enumerate() {
            self.0.push_str(if at == 0 { "" } else { "," });
            self.string(value);
        }
        self.0.push(']');
        self
    }

    pub(crate) fn finish(self) -> String {
        self.text("target", "audit").0 + "}\n"
    }

    fn name(&mut self, name: &'static str) {
        self.display(format_args!(",\"{name}\":"));
    }

    fn display(&mut self, value: impl Display) {
        write!(self.0, "{value}").expect("a string takes any text");
    }

    fn string(&mut self, value: &str) {
        self.0.push('"');
        for c in value[..value.floor_char_boundary(TEXT_BYTES_MAX)].chars() {
            match c {
                '"' => self.0.push_str("\\\""),
                '\\' => self.0.push_str("\\\\"),
                '\n' => self.0.push_str("\\n"),
                // JSON allows some of these, but readers end lines at them, and terminals obey or reorder by them.
                _ if c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') => {
                    self.display(format_args!("\\u{:04x}", u32::from(c)));
                }
                _ => self.0.push(c),
            }
        }
        self.0.push('"');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_stays_within_its_field_and_its_line() {
        let line =
            Line::new("ddl", "statement", 1).text("user", "a\",\"b\\\n\r\u{1b}\u{85}\u{2028}é").finish();
        let right = r#""user":"a\",\"b\\\n\u000d\u001b\u0085\u2028é","target":"audit"}"#;
        assert!(line.ends_with(&format!("{right}\n")), "{line}");
    }
}
