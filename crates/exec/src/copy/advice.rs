//! Hints for files that are not what the command says: people see at once what the server can only guess.

use meridian_catalog::TableDesc;
use meridian_datum::SqlError;
use meridian_plan::ddl::{CopyFormat, CopyHeader, CopyKind};

/// Separators that files of this kind have, with the words for them.
const SEPARATORS: [(u8, &str, &str); 4] = [
    (b';', "semicolons", "DELIMITER ';'"),
    (b'\t', "tabs", "DELIMITER E'\\t'"),
    (b'|', "vertical bars", "DELIMITER '|'"),
    (b',', "commas", "FORMAT csv"),
];

/// What is known about a record that could not be read.
pub(super) struct Suspect<'a> {
    pub(super) table: &'a TableDesc,
    pub(super) columns: &'a [usize],
    pub(super) format: &'a CopyFormat,
    /// The line that HEADER has skipped; empty without one.
    pub(super) header: &'a [u8],
    pub(super) line: u64,
    pub(super) record: &'a [u8],
}

impl Suspect<'_> {
    /// The error with a hint, where the record tells what is wrong with the file.
    pub(super) fn advise(&self, e: SqlError) -> SqlError {
        if e.hint.is_some() {
            return e;
        }
        match self.hint() {
            Some(hint) => e.with_hint(hint),
            None => e,
        }
    }

    fn hint(&self) -> Option<String> {
        let wanted = self.columns.len();
        let record = self.record.strip_prefix("\u{feff}".as_bytes()).unwrap_or(self.record);
        let has_mark = record.len() < self.record.len();
        if self.format.kind != CopyKind::Binary && std::str::from_utf8(record).is_err() {
            return Some(
                "The line is not UTF-8. Name the file's encoding, for example with ENCODING 'WIN1252'."
                    .to_owned(),
            );
        }
        if record.iter().all(|b| b.is_ascii_whitespace() || *b == self.format.delimiter) {
            return Some(format!("Line {} is empty. Remove empty lines from the data.", self.line));
        }
        if self.is_header(record) && !(has_mark && self.format.header == CopyHeader::Match) {
            return Some(match self.format.header {
                CopyHeader::Absent => {
                    "The line holds the names of the columns. Use the option HEADER to skip it.".to_owned()
                }
                _ => format!(
                    "Line {} holds the names of the columns, and HEADER skips only line 1. Remove the lines above it.",
                    self.line
                ),
            });
        }
        let count = |b: u8| record.iter().filter(|c| **c == b).count();
        let others = SEPARATORS.iter().filter(|(b, ..)| *b != self.format.delimiter);
        let other =
            others.max_by_key(|(b, ..)| count(*b)).filter(|(b, ..)| wanted > 1 && count(*b) + 1 >= wanted);
        if let Some((_, name, option)) = other.filter(|_| count(self.format.delimiter) + 1 < wanted) {
            return Some(format!("The line has {name} between its fields. Use the option {option}."));
        }
        if has_mark {
            return Some(
                "The data begins with a byte order mark. Save the file as UTF-8 without one.".to_owned(),
            );
        }
        let is_alone = !record.contains(&self.format.delimiter);
        if is_alone && wanted > 1 && self.line <= 10 {
            return Some(format!(
                "Line {} has one field. Remove titles and remarks above the data.",
                self.line
            ));
        }
        self.other_columns()
    }

    /// A header that names some of the columns, but not these in this order. HEADER only skips it.
    fn other_columns(&self) -> Option<String> {
        let header = String::from_utf8_lossy(self.header);
        let fields = header.trim_start_matches('\u{feff}').split(char::from(self.format.delimiter));
        let fields: Vec<&str> = fields.map(|f| f.trim().trim_matches('"')).collect();
        let names: Vec<&str> = self.columns.iter().map(|o| self.table.columns[*o].name.as_str()).collect();
        let place = |field: &str| names.iter().position(|name| name.eq_ignore_ascii_case(field));
        let is_misplaced = fields.iter().enumerate().any(|(at, f)| place(f).is_some_and(|own| own != at));
        let is_uneven = fields.len() != names.len() && fields.iter().any(|f| place(f).is_some());
        (is_misplaced || is_uneven).then(|| {
            format!(
                "The header has {} fields ({}), and COPY reads {} columns in the order ({}). List the file's columns behind the table's name.",
                fields.len(),
                fields.join(", "),
                names.len(),
                names.join(", ")
            )
        })
    }

    /// Whether the fields are the columns' names, whatever separates them.
    fn is_header(&self, record: &[u8]) -> bool {
        let text = String::from_utf8_lossy(record);
        let is_separator =
            |c: char| c == char::from(self.format.delimiter) || matches!(c, ';' | '\t' | ',' | '|');
        let mut fields = text.split(is_separator).map(|f| f.trim().trim_matches('"').trim());
        let mut names = self.columns.iter().map(|o| self.table.columns[*o].name.as_str());
        let is_same = names.by_ref().all(|name| {
            let same = |field: &str| {
                field.eq_ignore_ascii_case(name) || field.replace(' ', "_").eq_ignore_ascii_case(name)
            };
            fields.next().is_some_and(same)
        });
        is_same && !self.columns.is_empty() && self.format.kind != CopyKind::Binary
    }
}
