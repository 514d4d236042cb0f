//! The last lines of the log, without the values in them.
//!
//! An error's text can quote a row or a URL, so a line keeps only numbers and the words that are part of the program.
//! A formatter passes each literal of a format string as a slice of the program's constants, and each value as a slice
//! of the heap or the stack. So the address of a piece tells which it is.

use std::collections::VecDeque;
use std::fmt::{self, Write};
use std::ops::Range;
use std::sync::LazyLock;

use chrono::{SecondsFormat, Utc};
use parking_lot::Mutex;
use tracing::Event;
use tracing::field::{Field, Visit};

const LINES_MAX: usize = 2_000;
const LINE_BYTES_MAX: usize = 600;

/// Fields that hold an id of the cluster's own, such as `n3`.
const IDS: [&str; 7] = ["node", "peer", "to", "via", "group", "id", "job"];

/// A shorter constant with a letter or digit may come from a table of digits, and so spell a value.
const WORD_BYTES_MIN: usize = 3;

static LINES: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());

/// The addresses of the program's constants. If they can't be found, no word is kept.
static CONSTANTS: LazyLock<Range<usize>> = LazyLock::new(|| constants().unwrap_or(0..0));

fn constants() -> Option<Range<usize>> {
    let path = "/proc/self/maps";
    let maps = std::fs::read_to_string(path).ok()?;
    maps.lines().find_map(|line| {
        let (start, rest) = line.split_once('-')?;
        let (end, rights) = rest.split_once(' ')?;
        let range = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
        (rights.starts_with("r-") && range.contains(&path.as_ptr().addr())).then_some(range)
    })
}

/// Keeps the program's own words, and writes `_` for each run of other text.
struct Masked<'a>(&'a mut String);

impl Write for Masked<'_> {
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        let is_whole = piece.len() >= WORD_BYTES_MIN || !piece.contains(char::is_alphanumeric);
        if self.0.len() >= LINE_BYTES_MAX || piece.is_empty() {
            return Ok(());
        }
        if is_whole && CONSTANTS.contains(&piece.as_ptr().addr()) {
            self.0.extend(piece.chars().map(|c| if c == '\n' { ' ' } else { c }));
        } else if !self.0.ends_with('_') {
            self.0.push('_');
        }
        Ok(())
    }
}

struct Line(String);

impl Line {
    fn add(&mut self, field: &Field, value: &dyn fmt::Display) {
        self.0 += &format!(" {}={value}", field.name());
    }

    fn add_masked(&mut self, field: &Field, value: fmt::Arguments<'_>) {
        let name = field.name();
        if IDS.contains(&name) {
            let text = value.to_string();
            if text.trim_start_matches(['n', 'g']).parse::<u64>().is_ok() {
                return self.add(field, &text);
            }
        }
        self.0 += &if name == "message" { " ".to_owned() } else { format!(" {name}=") };
        // A value that can't be formatted leaves the line shorter.
        let _written = Masked(&mut self.0).write_fmt(value);
    }
}

impl Visit for Line {
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, &value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, &value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, &value);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add_masked(field, format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add_masked(field, format_args!("{value:?}"));
    }
}

/// Keeps a line of the log for `meridian debug zip`, without its values.
pub fn remember_event(event: &Event<'_>) {
    let (origin, now) = (event.metadata(), Utc::now().to_rfc3339_opts(SecondsFormat::Micros, true));
    let mut line =
        Line(format!("{now} {} {}:{}", origin.level(), origin.target(), origin.line().unwrap_or(0)));
    event.record(&mut line);
    let mut lines = LINES.lock();
    if lines.len() == LINES_MAX {
        lines.pop_front();
    }
    lines.push_back(line.0 + "\n");
}

pub(crate) fn recent_lines() -> String {
    LINES.lock().iter().map(String::as_str).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_keeps_the_words_of_the_program_and_no_value() {
        let (value, number) = (String::from("ann@example.com"), std::hint::black_box(4711));
        let mut line = String::new();
        write!(Masked(&mut line), "key {value} of shard {number} exists, as {:x?}", value.as_bytes())
            .unwrap();
        assert!(line.starts_with("key _ of shard _ exists, as ["), "{line}");
        assert!(!line.contains(|c: char| c.is_ascii_digit()), "{line}");
    }
}
