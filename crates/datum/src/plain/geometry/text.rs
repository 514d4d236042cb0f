//! How shapes are written: `(1,2)`, `[(1,2),(3,4)]`, `<(1,2),3>`, with fewer parentheses where nothing is unclear.

use super::shapes::{Circle, Line, Path, Point, Polygon, Rect, Segment};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::write_text;
use crate::state::SqlState;
use crate::types::DataType;

/// A text that is being read.
struct Reader<'a> {
    name: &'static str,
    text: &'a str,
    rest: &'a str,
}

impl<'a> Reader<'a> {
    fn new(name: &'static str, text: &'a str) -> Self {
        let mut reader = Reader { name, text, rest: text };
        reader.skip_blanks();
        reader
    }

    fn invalid(&self) -> SqlError {
        SqlError::invalid_text(self.name, self.text)
    }

    fn skip_blanks(&mut self) {
        self.rest = self.rest.trim_start_matches(|c: char| c.is_ascii_whitespace() || c == '\x0b');
    }

    fn take(&mut self, sign: char) -> bool {
        let behind = self.rest.strip_prefix(sign);
        self.rest = behind.unwrap_or(self.rest);
        behind.is_some()
    }

    fn expect(&mut self, sign: char) -> Result<()> {
        if self.take(sign) { Ok(()) } else { Err(self.invalid()) }
    }

    fn end(&self) -> Result<()> {
        if self.rest.is_empty() { Ok(()) } else { Err(self.invalid()) }
    }

    /// Whether this is the only parenthesis that opens.
    fn opens_once(&self) -> bool {
        self.rest.rfind('(') == Some(0)
    }

    fn number(&mut self) -> Result<f64> {
        self.skip_blanks();
        let len = number_len(self.rest);
        let (digits, rest) = self.rest.split_at(len);
        let value: f64 = digits.parse().map_err(|_| self.invalid())?;
        let is_finite = !digits.contains(['i', 'I', 'n', 'N']);
        let mantissa = digits.split(['e', 'E']).next().unwrap_or(digits);
        let is_small = value == 0.0 && mantissa.contains(|c: char| ('1'..='9').contains(&c));
        if is_finite && (value.is_infinite() || is_small) {
            let message = format!("\"{digits}\" is out of range for type double precision");
            return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        self.rest = rest;
        self.skip_blanks();
        Ok(value)
    }

    fn point(&mut self) -> Result<Point> {
        self.skip_blanks();
        let is_enclosed = self.take('(');
        let x = self.number()?;
        self.expect(',')?;
        let y = self.number()?;
        if is_enclosed {
            self.expect(')')?;
            self.skip_blanks();
        }
        Ok(Point { x, y })
    }

    /// Points, and whether they stand in square brackets.
    fn points(&mut self, count: usize, may_be_open: bool) -> Result<(bool, Vec<Point>)> {
        self.skip_blanks();
        let is_open = self.take('[');
        if is_open && !may_be_open {
            return Err(self.invalid());
        }
        let mut is_enclosed = is_open;
        if !is_open && self.rest.starts_with('(') {
            let behind = self.rest[1..].trim_start();
            if behind.starts_with('(') || self.opens_once() {
                self.rest = behind;
                is_enclosed = true;
            }
        }
        let mut points = Vec::with_capacity(count);
        for _ in 0..count {
            points.push(self.point()?);
            self.take(',');
        }
        if is_enclosed {
            if !(self.take(')') || is_open && self.take(']')) {
                return Err(self.invalid());
            }
            self.skip_blanks();
        }
        Ok((is_open, points))
    }

    /// How many points there are, by the commas.
    fn count(&self) -> Result<usize> {
        let commas = self.text.matches(',').count();
        if commas % 2 == 1 { Ok(commas.div_ceil(2)) } else { Err(self.invalid()) }
    }
}

/// How long the number is that a text begins with.
fn number_len(text: &str) -> usize {
    let bytes = text.as_bytes();
    let sign = usize::from(matches!(bytes.first(), Some(b'+' | b'-')));
    let word = text[sign..].bytes().take_while(u8::is_ascii_alphabetic).count();
    if ["infinity", "inf", "nan"].iter().any(|name| text[sign..sign + word].eq_ignore_ascii_case(name)) {
        return sign + word;
    }
    let digits = |from: usize| bytes[from..].iter().take_while(|b| b.is_ascii_digit()).count();
    let mut len = sign + digits(sign);
    if bytes.get(len) == Some(&b'.') {
        len += 1 + digits(len + 1);
    }
    if matches!(bytes.get(len), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(bytes.get(len + 1), Some(b'+' | b'-')));
        let exponent = if len + 1 + sign <= bytes.len() { digits(len + 1 + sign) } else { 0 };
        if exponent > 0 {
            len += 1 + sign + exponent;
        }
    }
    len
}

pub(super) fn read_point(text: &str) -> Result<Point> {
    let mut reader = Reader::new("point", text);
    let point = reader.point()?;
    reader.end()?;
    Ok(point)
}

fn read_two(name: &'static str, text: &str, may_be_open: bool) -> Result<(Point, Point)> {
    let mut reader = Reader::new(name, text);
    let (_, points) = reader.points(2, may_be_open)?;
    reader.end()?;
    Ok((points[0], points[1]))
}

pub(super) fn read_segment(text: &str) -> Result<Segment> {
    read_two("lseg", text, true).map(|(from, to)| Segment(from, to))
}

pub(super) fn read_rect(text: &str) -> Result<Rect> {
    read_two("box", text, false).map(|(a, b)| Rect::between(a, b))
}

fn no_line(message: &'static str) -> SqlError {
    SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
}

pub(super) fn read_line(text: &str) -> Result<Line> {
    let mut reader = Reader::new("line", text);
    if !reader.take('{') {
        let (a, b) = read_two("line", text, true)?;
        if a.is(b) {
            return Err(no_line("invalid line specification: must be two distinct points"));
        }
        return Line::through(a, b);
    }
    let a = reader.number()?;
    reader.expect(',')?;
    let b = reader.number()?;
    reader.expect(',')?;
    let c = reader.number()?;
    reader.expect('}')?;
    reader.skip_blanks();
    reader.end()?;
    let line = Line { a, b, c };
    if line.is_flat() && line.is_upright() {
        return Err(no_line("invalid line specification: A and B cannot both be zero"));
    }
    Ok(line)
}

pub(super) fn read_path(text: &str) -> Result<Path> {
    let mut reader = Reader::new("path", text);
    let count = reader.count()?;
    let is_enclosed = reader.opens_once() && reader.take('(');
    let (is_open, points) = reader.points(count, true)?;
    if is_enclosed {
        reader.expect(')')?;
        reader.skip_blanks();
    }
    reader.end()?;
    Ok(Path { is_closed: !is_open, points })
}

pub(super) fn read_polygon(text: &str) -> Result<Polygon> {
    let mut reader = Reader::new("polygon", text);
    let count = reader.count()?;
    let (_, points) = reader.points(count, false)?;
    reader.end()?;
    Ok(Polygon(points))
}

pub(super) fn read_circle(text: &str) -> Result<Circle> {
    let mut reader = Reader::new("circle", text);
    let is_angled = reader.take('<');
    let mut is_enclosed = is_angled;
    if !is_angled && reader.rest.starts_with('(') {
        let behind = reader.rest[1..].trim_start();
        if behind.starts_with('(') {
            reader.rest = behind;
            is_enclosed = true;
        }
    }
    let center = reader.point()?;
    reader.take(',');
    let radius = reader.number()?;
    if radius < 0.0 {
        return Err(reader.invalid());
    }
    if is_enclosed {
        if !(reader.take(')') || is_angled && reader.take('>')) {
            return Err(reader.invalid());
        }
        reader.skip_blanks();
    }
    reader.end()?;
    Ok(Circle { center, radius })
}

/// A text that is being written.
pub(super) struct Writer<'a> {
    ctx: &'a EvalContext,
    out: Vec<u8>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(ctx: &'a EvalContext) -> Self {
        Writer { ctx, out: Vec::new() }
    }

    pub(super) fn sign(mut self, sign: char) -> Self {
        self.out.push(sign as u8);
        self
    }

    pub(super) fn number(mut self, number: f64) -> Self {
        write_text(self.ctx, &Datum::Float8(number), &DataType::Float8, &mut self.out);
        self
    }

    pub(super) fn point(self, point: Point) -> Self {
        self.sign('(').number(point.x).sign(',').number(point.y).sign(')')
    }

    pub(super) fn points(self, points: &[Point]) -> Self {
        let mut first = true;
        points.iter().fold(self, |writer, point| {
            let writer = if std::mem::take(&mut first) { writer } else { writer.sign(',') };
            writer.point(*point)
        })
    }

    pub(super) fn finish(self) -> String {
        String::from_utf8(self.out).expect("numbers and signs are ASCII")
    }
}
