//! Records and fields of the text and CSV formats.

use meridian_datum::{Result, SqlError, SqlState, client_text};
use meridian_plan::ddl::{CopyFormat, CopyKind};

/// Takes records out of a byte stream, as PostgreSQL does: the first line's end tells how all lines end.
#[derive(Debug)]
pub(super) struct Records {
    buffer: Vec<u8>,
    /// Where the next record starts.
    start: usize,
    /// How far the search for its end has come, and whether that is inside quotes.
    scanned: usize,
    in_quotes: bool,
    /// Inside quotes: the byte before was an escape that counts.
    is_escaped: bool,
    line_end: Option<LineEnd>,
    /// Lines so far, with those that end within quotes.
    line: u64,
    /// `\.` was seen: what follows is ignored.
    is_ended: bool,
    is_csv: bool,
    /// See [`CopyFormat::has_strict_end`].
    has_strict_end: bool,
    quote: u8,
    /// CSV: where it is another byte than the quote.
    escape: Option<u8>,
    /// The bytes that decide nothing.
    is_plain: Box<[bool; 256]>,
}

/// Room for the largest value in hexadecimal digits, and for the rest of its row.
const RECORD_BYTES_MAX: usize = 2 * meridian_datum::large::LARGE_BYTES_MAX + (64 << 20);

const NOT_ALONE: &str = "end-of-copy marker is not alone on its line";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LineEnd {
    Lf,
    Cr,
    CrLf,
}

/// What a byte is for the search.
enum Step {
    /// Part of the record; so many bytes further it goes on.
    Data(usize),
    /// The record ends before, and the next one starts so many bytes further.
    End(usize),
    /// The stream ends before.
    Stop,
    /// The bytes that decide have not arrived.
    Unknown,
}

impl Records {
    pub(super) fn new(format: &CopyFormat) -> Self {
        let is_quoting = |b: u8| format.kind == CopyKind::Csv && (b == format.quote || b == format.escape);
        let is_plain = |b: u8| !matches!(b, b'\n' | b'\r' | b'\\') && !is_quoting(b);
        Records {
            is_plain: Box::new(std::array::from_fn(|b| is_plain(b as u8))),
            buffer: Vec::new(),
            start: 0,
            scanned: 0,
            in_quotes: false,
            is_escaped: false,
            line_end: None,
            line: 0,
            is_ended: false,
            is_csv: format.kind == CopyKind::Csv,
            has_strict_end: format.has_strict_end,
            quote: format.quote,
            escape: (format.escape != format.quote).then_some(format.escape),
        }
    }

    /// Adds bytes; forgets the records that were taken.
    pub(super) fn feed(&mut self, data: &[u8]) {
        if self.is_ended {
            return;
        }
        self.buffer.drain(..self.start);
        self.scanned -= self.start;
        self.start = 0;
        self.buffer.extend_from_slice(data);
    }

    /// Where the next record is, without its end of line. `at_end`: what is left is a record too.
    pub(super) fn next(&mut self, at_end: bool) -> Result<Option<std::ops::Range<usize>>> {
        while !self.is_ended && self.scanned < self.buffer.len() {
            let at = self.scanned;
            let plain = self.buffer[at..].iter().take_while(|b| self.is_plain[usize::from(**b)]).count();
            if plain > 0 {
                self.scanned += plain;
                self.is_escaped = false;
                continue;
            }
            match self.step(at, at_end).inspect_err(|_| self.line += 1)? {
                Step::Data(bytes) => self.scanned = (at + bytes).min(self.buffer.len()),
                Step::End(bytes) => return Ok(Some(self.take(at, at + bytes))),
                Step::Stop => {
                    self.is_ended = true;
                    return Ok((at > self.start).then(|| self.take(at, self.buffer.len())));
                }
                Step::Unknown => return Ok(None),
            }
        }
        if !self.is_ended && self.buffer.len() - self.start > RECORD_BYTES_MAX {
            self.line += 1;
            let message = format!("line exceeds the limit of {RECORD_BYTES_MAX} bytes");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let is_last = at_end && !self.is_ended && self.start < self.buffer.len();
        Ok(is_last.then(|| self.take(self.buffer.len(), self.buffer.len())))
    }

    fn step(&mut self, at: usize, at_end: bool) -> Result<Step> {
        let b = self.buffer[at];
        let next = self.buffer.get(at + 1).copied();
        if self.is_csv && (self.in_quotes || b == self.quote) {
            self.quoted(b);
            return Ok(Step::Data(1));
        }
        match b {
            b'\r' if next.is_none() && !at_end => Ok(Step::Unknown),
            b'\r' => self.carriage_return(next == Some(b'\n')),
            b'\n' if matches!(self.line_end, Some(LineEnd::Cr | LineEnd::CrLf)) => {
                Err(self.odd_line_end("newline", "\\n"))
            }
            b'\n' => {
                self.line_end = Some(LineEnd::Lf);
                Ok(Step::End(1))
            }
            // In CSV only a line that begins with the mark ends the stream.
            b'\\' if !self.is_csv || at == self.start && !self.has_strict_end => match next {
                None if !at_end => Ok(Step::Unknown),
                Some(b'.') if self.has_strict_end && at > self.start => {
                    Err(SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, NOT_ALONE))
                }
                Some(b'.') => self.end_mark(at + 2, at_end),
                _ if self.is_csv => Ok(Step::Data(1)),
                // What is escaped does not end the line.
                _ => Ok(Step::Data(2)),
            },
            _ => Ok(Step::Data(1)),
        }
    }

    /// A byte of a quoted field, or the quote that begins one.
    fn quoted(&mut self, b: u8) {
        if self.in_quotes && Some(b) == self.escape {
            self.is_escaped = !self.is_escaped;
        }
        if b == self.quote && !self.is_escaped {
            self.in_quotes = !self.in_quotes;
        }
        if Some(b) != self.escape {
            self.is_escaped = false;
        }
        let ends_line = if self.line_end == Some(LineEnd::Lf) { b'\n' } else { b'\r' };
        self.line += u64::from(self.in_quotes && b == ends_line);
    }

    fn carriage_return(&mut self, has_newline: bool) -> Result<Step> {
        match (self.line_end, has_newline) {
            (None | Some(LineEnd::CrLf), true) => {
                self.line_end = Some(LineEnd::CrLf);
                Ok(Step::End(2))
            }
            (None | Some(LineEnd::Cr), _) => {
                self.line_end = Some(LineEnd::Cr);
                Ok(Step::End(1))
            }
            _ => Err(self.odd_line_end("carriage return", "\\r")),
        }
    }

    /// What follows `\.`: the end of the line, or else the mark is wrong. In CSV it is data then.
    fn end_mark(&self, mut at: usize, at_end: bool) -> Result<Step> {
        let wrong = |message: &'static str| {
            if self.is_csv {
                return Ok(Step::Data(1));
            }
            Err(SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message))
        };
        let style = "end-of-copy marker does not match previous newline style";
        let corrupt = if self.has_strict_end { NOT_ALONE } else { "end-of-copy marker corrupt" };
        if self.line_end == Some(LineEnd::CrLf) {
            match self.buffer.get(at) {
                Some(b'\r') => at += 1,
                Some(b'\n') => return wrong(style),
                Some(_) => return wrong(corrupt),
                None => {}
            }
        }
        match (self.buffer.get(at), self.line_end) {
            (None, _) => Ok(if at_end { Step::Stop } else { Step::Unknown }),
            (Some(b'\n'), Some(LineEnd::Cr)) | (Some(b'\r'), Some(LineEnd::Lf | LineEnd::CrLf)) => {
                wrong(style)
            }
            (Some(b'\n' | b'\r'), _) => Ok(Step::Stop),
            _ => wrong(corrupt),
        }
    }

    #[cold]
    fn odd_line_end(&self, what: &str, escape: &str) -> SqlError {
        let (kind, hint) = if self.is_csv {
            ("unquoted", format!("Use quoted CSV field to represent {what}."))
        } else {
            ("literal", format!("Use \"{escape}\" to represent {what}."))
        };
        SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, format!("{kind} {what} found in data")).with_hint(hint)
    }

    fn take(&mut self, end: usize, next: usize) -> std::ops::Range<usize> {
        let from = std::mem::replace(&mut self.start, next);
        self.scanned = next;
        self.line += 1;
        from..end
    }

    pub(super) fn bytes(&self, range: std::ops::Range<usize>) -> &[u8] {
        &self.buffer[range]
    }

    /// The number of the line at which the last record ended.
    pub(super) fn line(&self) -> u64 {
        self.line
    }
}

/// The fields of one record: text with its escapes resolved, `None` for NULL.
#[derive(Debug, Default)]
pub(super) struct Fields {
    text: Vec<u8>,
    ends: Vec<(usize, bool)>,
    /// The indexes of the fields that are the marker of `DEFAULT`.
    defaults: Vec<usize>,
}

impl Fields {
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn get(&self, index: usize) -> Result<Option<&str>> {
        let (end, is_null) = self.ends[index];
        if is_null {
            return Ok(None);
        }
        let start = if index == 0 { 0 } else { self.ends[index - 1].0 };
        client_text(&self.text[start..end]).map(Some)
    }

    /// The text of all fields, unless something is wrong with it: to look at it once takes less than field by field.
    pub(super) fn all(&self) -> Option<&str> {
        client_text(&self.text).ok()
    }

    /// As [`Fields::get`], where the format says what NULL is for the column.
    pub(super) fn get_forced<'a>(
        &'a self,
        index: usize,
        all: Option<&'a str>,
        format: &'a CopyFormat,
    ) -> Result<Option<&'a str>> {
        let is_forced = |columns: &[bool]| columns.get(index) == Some(&true);
        let (start, (end, is_null)) =
            (index.checked_sub(1).map_or(0, |before| self.ends[before].0), self.ends[index]);
        let field = match all.and_then(|all| all.get(start..end)) {
            Some(text) if !is_null => Some(text),
            _ => self.get(index)?,
        };
        Ok(match field {
            None if is_forced(&format.force_not_null) => Some(&format.null),
            Some(text) if is_forced(&format.force_null) && text == format.null => None,
            field => field,
        })
    }

    /// `true` if the field asks for its column's default.
    pub(super) fn is_default(&self, index: usize) -> bool {
        self.defaults.contains(&index)
    }

    fn end(&mut self, is_null: bool) {
        self.ends.push((self.text.len(), is_null));
    }

    /// Splits a record.
    pub(super) fn split(&mut self, record: &[u8], format: &CopyFormat) -> Result<()> {
        self.text.clear();
        self.ends.clear();
        self.defaults.clear();
        match format.kind {
            CopyKind::Csv => self.split_csv(record, format),
            _ => {
                self.split_text(record, format);
                Ok(())
            }
        }
    }

    fn split_text(&mut self, record: &[u8], format: &CopyFormat) {
        let null = format.null.as_bytes();
        // A backslash at the end of the stream escapes nothing, and PostgreSQL drops it.
        let backslashes = record.iter().rev().take_while(|b| **b == b'\\').count();
        let record = &record[..record.len() - backslashes % 2];
        for raw in (Unescaped { rest: Some(record), delimiter: format.delimiter }) {
            // NULL is recognised before escapes are resolved.
            if raw == null {
                self.end(true);
                continue;
            }
            if format.default.as_ref().is_some_and(|default| raw == default.as_bytes()) {
                self.defaults.push(self.ends.len());
            }
            if raw.contains(&b'\\') {
                self.unescape(raw);
            } else {
                self.text.extend_from_slice(raw);
            }
            self.end(false);
        }
    }

    fn unescape(&mut self, raw: &[u8]) {
        let mut at = 0;
        while at < raw.len() {
            let b = raw[at];
            at += 1;
            if b != b'\\' || at == raw.len() {
                self.text.push(b);
                continue;
            }
            let c = raw[at];
            at += 1;
            self.text.push(match c {
                b'b' => 0x08,
                b'f' => 0x0c,
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'v' => 0x0b,
                b'0'..=b'7' => {
                    let mut value = u32::from(c - b'0');
                    let last = (at + 2).min(raw.len());
                    while at < last && matches!(raw[at], b'0'..=b'7') {
                        value = value * 8 + u32::from(raw[at] - b'0');
                        at += 1;
                    }
                    value as u8
                }
                b'x' if raw.get(at).is_some_and(u8::is_ascii_hexdigit) => {
                    let mut value = 0;
                    let last = (at + 2).min(raw.len());
                    while at < last && raw[at].is_ascii_hexdigit() {
                        value = value * 16 + (raw[at] as char).to_digit(16).expect("a hexadecimal digit");
                        at += 1;
                    }
                    value as u8
                }
                other => other,
            });
        }
    }

    fn split_csv(&mut self, record: &[u8], format: &CopyFormat) -> Result<()> {
        let mut at = 0;
        loop {
            let start = self.text.len();
            let mut quoted = false;
            let mut inside = false;
            while at < record.len() {
                let other = if inside { format.escape } else { format.delimiter };
                let plain = record[at..].iter().take_while(|b| **b != format.quote && **b != other).count();
                self.text.extend_from_slice(&record[at..at + plain]);
                at += plain;
                let Some(&b) = record.get(at) else { break };
                if inside {
                    let next = record.get(at + 1).copied();
                    if b == format.escape && next.is_some_and(|n| n == format.quote || n == format.escape) {
                        self.text.extend(next);
                        at += 2;
                        continue;
                    }
                    if b == format.quote {
                        inside = false;
                    } else {
                        self.text.push(b);
                    }
                } else if b == format.delimiter {
                    break;
                } else {
                    (quoted, inside) = (true, true);
                }
                at += 1;
            }
            if inside {
                return Err(SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, "unterminated CSV quoted field"));
            }
            if !quoted
                && format.default.as_ref().is_some_and(|default| self.text[start..] == *default.as_bytes())
            {
                self.defaults.push(self.ends.len());
            }
            self.end(!quoted && self.text[start..] == *format.null.as_bytes());
            if at >= record.len() {
                return Ok(());
            }
            at += 1;
        }
    }
}

/// The raw fields of a line of the text format: split at delimiters that no backslash precedes.
struct Unescaped<'a> {
    rest: Option<&'a [u8]>,
    delimiter: u8,
}

impl<'a> Iterator for Unescaped<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let rest = self.rest?;
        let mut at = 0;
        while at < rest.len() {
            match rest[at] {
                b'\\' => at += 2,
                b if b == self.delimiter => {
                    self.rest = Some(&rest[at + 1..]);
                    return Some(&rest[..at]);
                }
                _ => at += 1,
            }
        }
        self.rest = None;
        Some(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format(kind: CopyKind) -> CopyFormat {
        CopyFormat::of(kind)
    }

    /// All records of a stream that arrives in pieces of `size` bytes.
    fn records(format: &CopyFormat, stream: &str, size: usize) -> Vec<Vec<Option<String>>> {
        let mut records = Records::new(format);
        let mut fields = Fields::default();
        let mut out = Vec::new();
        let mut take = |records: &mut Records, at_end| {
            while let Some(range) = records.next(at_end).unwrap() {
                fields.split(records.bytes(range), format).unwrap();
                out.push((0..fields.len()).map(|i| fields.get(i).unwrap().map(str::to_owned)).collect());
            }
        };
        for piece in stream.as_bytes().chunks(size) {
            records.feed(piece);
            take(&mut records, false);
        }
        take(&mut records, true);
        out
    }

    fn expect(rows: &[&[Option<&str>]]) -> Vec<Vec<Option<String>>> {
        rows.iter().map(|r| r.iter().map(|f| f.map(str::to_owned)).collect()).collect()
    }

    #[test]
    fn text_escapes_and_nulls_in_pieces_of_any_size() {
        let stream = "1\ta\\tb\t\\N\n2\tx\\\\y\t\\x41\\101\n3\t\tend\\\nof";
        let rows = expect(&[
            &[Some("1"), Some("a\tb"), None],
            &[Some("2"), Some("x\\y"), Some("AA")],
            &[Some("3"), Some(""), Some("end\nof")],
        ]);
        for size in [1, 2, 3, 7, 100] {
            assert_eq!(records(&format(CopyKind::Text), stream, size), rows, "pieces of {size}");
        }
    }

    #[test]
    fn csv_quotes_in_pieces_of_any_size() {
        let stream = "1,\"a,\"\"b\"\"\nc\",\n2,\"\",x\n,y\"z\",\n";
        let rows = expect(&[
            &[Some("1"), Some("a,\"b\"\nc"), None],
            &[Some("2"), Some(""), Some("x")],
            &[None, Some("yz"), None],
        ]);
        for size in [1, 2, 5, 100] {
            assert_eq!(records(&format(CopyKind::Csv), stream, size), rows, "pieces of {size}");
        }
    }

    /// The lines of a stream, or the message of its error.
    fn lines(kind: CopyKind, stream: &str, size: usize) -> Result<Vec<String>, String> {
        let mut records = Records::new(&format(kind));
        let mut out = Vec::new();
        let pieces = stream.as_bytes().chunks(size).map(|piece| (piece, false)).chain([(&b""[..], true)]);
        for (piece, at_end) in pieces {
            records.feed(piece);
            while let Some(range) = records.next(at_end).map_err(|e| e.message.to_string())? {
                out.push(String::from_utf8(records.bytes(range).to_vec()).unwrap());
            }
        }
        Ok(out)
    }

    #[test]
    fn since_18_the_end_mark_is_data_in_csv() {
        let strict = CopyFormat { has_strict_end: true, ..format(CopyKind::Csv) };
        assert_eq!(records(&strict, "a\n\\.\nb\n", 1), expect(&[&[Some("a")], &[Some("\\.")], &[Some("b")]]));
    }

    #[test]
    fn data_behind_the_end_mark_is_not_kept() {
        let mut records = Records::new(&format(CopyKind::Text));
        records.feed(b"\\.\n");
        assert_eq!(records.next(false).unwrap(), None);
        let held = records.buffer.len();
        records.feed(b"more\n");
        assert_eq!(records.next(true).unwrap(), None);
        assert_eq!(records.buffer.len(), held);
    }

    #[test]
    fn the_first_line_tells_how_lines_end() {
        let all = ["a", "b", "c"].map(str::to_owned).to_vec();
        for size in [1, 2, 100] {
            for kind in [CopyKind::Text, CopyKind::Csv] {
                for stream in
                    ["a\nb\nc", "a\rb\rc\r", "a\r\nb\r\nc\r\n", "a\nb\nc\n\\.\nd\n", "a\rb\rc\r\\.\r"]
                {
                    assert_eq!(lines(kind, stream, size), Ok(all.clone()), "{stream:?} by {size}");
                }
            }
            let text = |stream| lines(CopyKind::Text, stream, size).unwrap_err();
            assert_eq!(text("a\nb\rc\n"), "literal carriage return found in data");
            assert_eq!(text("a\rb\nc"), "literal newline found in data");
            assert_eq!(text("a\n\\.x\n"), "end-of-copy marker corrupt");
            assert_eq!(text("a\n\\.\r"), "end-of-copy marker does not match previous newline style");
            assert_eq!(
                lines(CopyKind::Csv, "a\r\nb\n", size),
                Err("unquoted newline found in data".to_owned())
            );
            assert_eq!(lines(CopyKind::Csv, "\\.x\n", size), Ok(vec!["\\.x".to_owned()]));
        }
    }
}
