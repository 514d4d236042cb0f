//! Where the rows of a COPY come from, for the context of errors.

/// Bytes of a line or of a value that an error shows.
const SHOWN_BYTES_MAX: usize = 100;

/// The lines of the rows that wait to be added.
#[derive(Debug, Default)]
pub(super) struct Origins {
    /// The number of each row's line, and where its text ends in `text`.
    lines: Vec<(u64, usize)>,
    text: Vec<u8>,
}

impl Origins {
    pub(super) fn push(&mut self, line: u64, record: &[u8]) {
        // One byte more than is shown tells that the line goes on.
        self.text.extend_from_slice(&record[..record.len().min(SHOWN_BYTES_MAX + 4)]);
        self.lines.push((line, self.text.len()));
    }

    /// Those of some rows.
    pub(super) fn gather(&self, rows: &[u32]) -> Origins {
        let mut some = Origins::default();
        for (line, record) in rows.iter().filter_map(|row| self.get(*row as usize)) {
            some.push(line, record);
        }
        some
    }

    /// The line of a row, and its text.
    pub(super) fn get(&self, row: usize) -> Option<(u64, &[u8])> {
        let (line, end) = *self.lines.get(row)?;
        let start = row.checked_sub(1).map_or(0, |before| self.lines[before].1);
        Some((line, &self.text[start..end]))
    }
}

/// `COPY t, line 3`
pub(super) fn at_line(table: &str, line: u64) -> String {
    format!("COPY {table}, line {line}")
}

/// `COPY t, line 3: "1,2"`
pub(super) fn at_record(table: &str, line: u64, record: &[u8]) -> String {
    format!("{}: \"{}\"", at_line(table, line), shown(record))
}

/// `COPY t, line 3, column a: "x"`
pub(super) fn at_field(table: &str, line: u64, column: &str, value: Option<&str>) -> String {
    let place = format!("{}, column {column}", at_line(table, line));
    match value {
        Some(value) => format!("{place}: \"{}\"", shown(value.as_bytes())),
        None => format!("{place}: null input"),
    }
}

pub(super) fn shown(text: &[u8]) -> String {
    if text.len() <= SHOWN_BYTES_MAX {
        return String::from_utf8_lossy(text).into_owned();
    }
    let mut end = SHOWN_BYTES_MAX;
    // A byte that continues a character does not stand alone.
    while end > 0 && (text[end] as i8) < -0x40 {
        end -= 1;
    }
    format!("{}...", String::from_utf8_lossy(&text[..end]))
}
