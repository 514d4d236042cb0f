//! `to_char` of numbers.
//!
//! Blanks, signs and missing digits follow PostgreSQL position by position.

use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::{Result, SqlError};
use crate::func::access::{f4, f8, int, num, text};
use crate::func::number_picture::{Locale, Node, Template};
use crate::func::picture::Case;
use crate::func::registry::Ty::{Float4, Float8, Int4, Int8, Numeric, Text};
use crate::func::registry::{FunctionDef, def};
use crate::func::to_char::ordinal_suffix;

/// One number on its way through a template.
struct Writer<'a> {
    t: &'a Template,
    negative: bool,
    /// The digits with their point.
    number: &'a [u8],
    at: usize,
    position: usize,
    /// Positions before the first digit.
    blanks: usize,
    count: usize,
    /// The last digit worth showing, with `FM`.
    last: Option<usize>,
    sign_written: bool,
    sign: Locale,
    bracket: bool,
    in_number: bool,
    out: String,
}

impl<'a> Writer<'a> {
    fn new(t: &'a Template, negative: bool, number: &'a [u8], blanks: usize) -> Writer<'a> {
        let (mut sign, mut bracket) = (t.sign, t.bracket);
        let sign_written = if t.plus || t.minus {
            !t.plus || t.minus
        } else {
            if !negative && t.fill {
                bracket = false;
            }
            if t.sign == Locale::Before && t.pre == t.digits_before_sign {
                sign = Locale::After;
            }
            !negative && t.fill && t.sign == Locale::None
        };
        let mut last = None;
        if t.fill && t.decimal {
            let point = number.iter().position(|b| *b == b'.');
            last = point.map(|p| number.iter().rposition(|b| *b != b'0').unwrap_or(p).max(p));
            if let Some(l) = last.as_mut()
                && t.zero_end > blanks
            {
                *l = (*l).max(t.zero_end - blanks);
            }
        }
        let mut count = (t.post + t.pre).saturating_sub(1);
        if !sign_written && blanks == 0 {
            count += 1;
        }
        Writer {
            t,
            negative,
            number,
            at: 0,
            position: 0,
            blanks,
            count,
            last,
            sign_written,
            sign,
            bracket,
            in_number: false,
            out: String::new(),
        }
    }

    fn current(&self) -> u8 {
        self.number.get(self.at).copied().unwrap_or(0)
    }

    /// A zero before the point that the template does not ask for.
    fn is_idle_zero(&self) -> bool {
        !self.t.zero && self.at == 0 && self.number.first() == Some(&b'0') && self.t.post != 0
    }

    fn last_is_point(&self) -> bool {
        self.last.is_some_and(|l| self.number.get(l) == Some(&b'.'))
    }

    fn write_sign(&mut self) {
        let begins = self.position >= self.blanks || (self.t.zero && self.t.zero_start == self.position);
        if self.sign_written || !begins || (self.is_idle_zero() && !self.last_is_point()) {
            return;
        }
        if self.sign != Locale::None {
            if self.sign == Locale::Before {
                self.out.push(if self.negative { '-' } else { '+' });
                self.sign_written = true;
            }
            return;
        }
        if self.bracket {
            self.out.push(if self.negative { '<' } else { ' ' });
        } else if self.negative {
            self.out.push('-');
        } else if !self.t.fill {
            self.out.push(' ');
        }
        self.sign_written = true;
    }

    fn write_digit(&mut self, node: Node) {
        self.in_number = false;
        self.write_sign();
        if self.position < self.blanks && (!self.t.zero || self.t.zero_start > self.position) {
            if !self.t.fill {
                self.out.push(' ');
            }
        } else if self.t.zero && self.position < self.blanks {
            self.out.push('0');
            self.in_number = true;
        } else {
            if self.current() == b'.' {
                if !self.last_is_point() || self.t.fill {
                    self.out.push('.');
                }
            } else if self.last.is_some_and(|l| self.at > l) && node != Node::Zero {
                // Trailing zeros are dropped.
            } else if self.is_idle_zero() {
                if !self.t.fill {
                    self.out.push(' ');
                } else if self.last_is_point() {
                    self.out.push('0');
                }
            } else if self.at < self.number.len() {
                self.out.push(char::from(self.current()));
                self.in_number = true;
            }
            if self.at < self.number.len() {
                self.at += 1;
            }
        }
        let mut end = self.count + usize::from(self.blanks > 0) + usize::from(self.t.decimal);
        if self.last == Some(self.at) {
            end = self.position;
        }
        if self.position + 1 == end {
            if self.sign_written && self.bracket {
                self.out.push(if self.negative { '>' } else { ' ' });
            } else if self.sign == Locale::After {
                self.out.push(if self.negative { '-' } else { '+' });
            }
        }
        self.position += 1;
    }

    fn run(mut self) -> String {
        for i in 0..self.t.nodes.len() {
            let node = self.t.nodes[i];
            match node {
                Node::Nine | Node::Zero | Node::Point => self.write_digit(node),
                Node::Comma if self.in_number => self.out.push(','),
                Node::Comma if self.t.fill && !self.in_number => {}
                Node::Comma | Node::Currency => self.out.push(' '),
                Node::Minus if self.negative => self.out.push('-'),
                Node::Plus if !self.negative => self.out.push('+'),
                Node::Minus | Node::Plus if self.t.fill => {}
                Node::Minus | Node::Plus => self.out.push(' '),
                Node::Sign => self.out.push(if self.negative { '-' } else { '+' }),
                Node::Ordinal(case) => {
                    if !self.negative && !self.t.decimal && self.number.first() != Some(&b'#') {
                        let digits = std::str::from_utf8(self.number).expect("digits are ASCII").to_owned();
                        self.out.push_str(ordinal_suffix(&digits, case));
                    }
                }
                Node::Literal(c) => self.out.push(c),
                Node::Nothing | Node::Roman(_) => {}
            }
        }
        self.out
    }
}

/// Writes a number by its digits.
fn write(mut template: Template, negative: bool, digits: &str) -> Datum {
    template.pre += template.shift;
    let whole = digits.find('.').unwrap_or(digits.len());
    let overflow;
    let (number, blanks) = if whole > template.pre {
        overflow = format!("{}.{}", "#".repeat(template.pre), "#".repeat(template.post));
        (overflow.as_str(), 0)
    } else {
        (digits, template.pre - whole)
    };
    Datum::from(Writer::new(&template, negative, number.as_bytes(), blanks).run())
}

/// `RN`: what lies outside of 1 to 3999 has no Roman numeral.
fn write_roman(template: &Template, value: i64) -> Datum {
    const NUMERALS: [(i64, &str); 13] = [
        (1000, "M"),
        (900, "CM"),
        (500, "D"),
        (400, "CD"),
        (100, "C"),
        (90, "XC"),
        (50, "L"),
        (40, "XL"),
        (10, "X"),
        (9, "IX"),
        (5, "V"),
        (4, "IV"),
        (1, "I"),
    ];
    let mut roman = String::new();
    if (1..=3999).contains(&value) {
        let mut rest = value;
        for (unit, letters) in NUMERALS {
            while rest >= unit {
                roman.push_str(letters);
                rest -= unit;
            }
        }
    } else {
        roman = "#".repeat(15);
    }
    let mut out = String::new();
    for node in &template.nodes {
        match node {
            Node::Roman(case) => {
                let shown = if *case == Case::Lower { roman.to_lowercase() } else { roman.clone() };
                out.push_str(&if template.fill { shown } else { format!("{shown:>15}") });
            }
            Node::Literal(c) => out.push(*c),
            Node::Currency => out.push(' '),
            Node::Comma | Node::Minus | Node::Plus if !template.fill => out.push(' '),
            // A Roman numeral has no sign, and PostgreSQL ends where one is asked for.
            Node::Sign => break,
            _ => {}
        }
    }
    Datum::from(out)
}

/// `EEEE`: a number in scientific notation, which leaves out what else the template says.
fn scientific(text: &str) -> Datum {
    let (mantissa, exponent) = text.split_once('e').expect("scientific notation has an exponent");
    let (sign, digits) = match exponent.strip_prefix('-') {
        Some(digits) => ('-', digits),
        None => ('+', exponent),
    };
    let blank = if mantissa.starts_with('-') { "" } else { " " };
    Datum::from(format!("{blank}{mantissa}e{sign}{digits:0>2}"))
}

/// What stands for a number that is none in scientific notation.
fn no_digits(template: &Template) -> Datum {
    Datum::from(format!(" {}.{}", "#".repeat(template.pre), "#".repeat(template.post + 4)))
}

fn of_numeric(ctx: &crate::EvalContext, format: &str, value: &Decimal) -> Result<Datum> {
    if format.is_empty() {
        return Ok(Datum::from(""));
    }
    let template = Template::parse(format)?;
    if template.roman {
        let whole = value.round(0).to_i64().and_then(|v| i32::try_from(v).ok());
        // Since PostgreSQL 18, such a number is shown like others that have no numeral.
        let whole = whole.or(ctx.postgres_version().is_18().then_some(0));
        let whole = whole.ok_or_else(|| SqlError::out_of_range("integer"))?;
        return Ok(write_roman(&template, whole.into()));
    }
    if template.scientific {
        let Some((coefficient, scale)) = value.parts() else { return Ok(no_digits(&template)) };
        return Ok(scientific(&scientific_digits(&coefficient.to_string(), scale, template.post)));
    }
    let shifted = match template.shift {
        0 => value.clone(),
        n => value.mul(&format!("1{}", "0".repeat(n)).parse::<Decimal>()?)?,
    };
    let text = shifted.round(template.post as i32).to_string();
    let (negative, digits) = match text.strip_prefix('-') {
        Some(d) => (true, d),
        None => (false, text.as_str()),
    };
    Ok(write(template, negative, digits))
}

/// A decimal as `d.ddde±x`, rounded half away from zero.
fn scientific_digits(coefficient: &str, scale: u32, places: usize) -> String {
    let (sign, digits) = match coefficient.strip_prefix('-') {
        Some(digits) => ("-", digits),
        None => ("", coefficient),
    };
    let exponent = if digits == "0" { 0 } else { digits.len() as i64 - 1 - i64::from(scale) };
    let mut kept: Vec<u8> = digits.bytes().chain(std::iter::repeat(b'0')).take(places + 1).collect();
    if digits.as_bytes().get(places + 1).is_some_and(|d| *d >= b'5') {
        let nines = kept.iter().rev().take_while(|d| **d == b'9').count();
        let len = kept.len();
        kept[len - nines..].fill(b'0');
        if nines == len {
            // PostgreSQL writes `10.0e+01` for 99.96.
            let point = if places > 0 { "." } else { "" };
            return format!("{sign}10{point}{}e{exponent}", "0".repeat(places));
        } else {
            kept[len - nines - 1] += 1;
        }
    }
    let text = String::from_utf8(kept).expect("digits are ASCII");
    let (lead, rest) = text.split_at(1);
    let point = if rest.is_empty() { "" } else { "." };
    format!("{sign}{lead}{point}{rest}e{exponent}")
}

fn of_float(format: &str, value: f64, significant: usize) -> Result<Datum> {
    if format.is_empty() {
        return Ok(Datum::from(""));
    }
    let mut template = Template::parse(format)?;
    if template.roman {
        let whole = value.round_ties_even();
        return Ok(write_roman(&template, whole as i64));
    }
    if template.scientific {
        return Ok(if value.is_finite() {
            // PostgreSQL computes so many places, and fills the rest with zeros. `format!` panics beyond 65,535.
            let places = template.post.min(350);
            let zeros = "0".repeat(template.post - places);
            scientific(&format!("{value:.places$e}").replace('e', &format!("{zeros}e")))
        } else {
            no_digits(&template)
        });
    }
    let factor = 10f64.powi(template.shift as i32);
    // A `real` is multiplied in its own precision.
    let is_real = significant == f32::DIGITS as usize;
    let value = if is_real { f64::from(value as f32 * factor as f32) } else { value * factor };
    if !value.is_finite() {
        let name = if value.is_nan() { "NaN" } else { "Infinity" };
        template.post = template.post.min(significant.saturating_sub(name.len()));
        return Ok(write(template, value < 0.0, name));
    }
    // Digits that the type cannot vouch for are not shown.
    let whole = format!("{:.0}", value.abs()).len();
    template.post = template.post.min(significant.saturating_sub(whole));
    let digits = format!("{:.*}", template.post, value.abs());
    let negative = value < 0.0 || (value == 0.0 && value.is_sign_negative());
    Ok(write(template, negative, &digits))
}

fn of_integer(ctx: &crate::EvalContext, format: &str, value: i64) -> Result<Datum> {
    // PostgreSQL writes an `integer` in scientific notation as a double, so a tie goes to the even digit.
    if format.contains(['E', 'e']) && Template::parse(format)?.scientific {
        return of_float(format, value as f64, 15);
    }
    of_numeric(ctx, format, &Decimal::from(value))
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("to_char", &[Int4, Text], Text, |ctx, a| of_integer(ctx, text(&a[1]), int(&a[0]))).stable(),
    def("to_char", &[Int8, Text], Text, |ctx, a| of_numeric(ctx, text(&a[1]), &Decimal::from(int(&a[0]))))
        .stable(),
    def("to_char", &[Numeric, Text], Text, |ctx, a| of_numeric(ctx, text(&a[1]), num(&a[0]))).stable(),
    def("to_char", &[Float8, Text], Text, |_, a| of_float(text(&a[1]), f8(&a[0]), 15)).stable(),
    def("to_char", &[Float4, Text], Text, |_, a| of_float(text(&a[1]), f64::from(f4(&a[0])), 6)).stable(),
];
