//! `to_number`: a number read by a template.
//!
//! Each digit of the template reads what stands there, digit, point or sign, and every other pattern one character that
//! can't belong to a number.

use crate::context::EvalContext;
use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::{Result, SqlError};
use crate::func::access::text;
use crate::func::number_picture::{Locale, Node, Template};
use crate::func::registry::Ty::{Numeric, Text};
use crate::func::registry::{FunctionDef, def};
use crate::state::SqlState;
use crate::types::NumericMod;

struct Reader<'a> {
    template: &'a Template,
    rest: &'a str,
    sign: Option<char>,
    /// Digits and point.
    number: String,
    pre: usize,
    post: usize,
    pointed: bool,
}

impl Reader<'_> {
    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn pass(&mut self) {
        let mut chars = self.rest.chars();
        chars.next();
        self.rest = chars.as_str();
    }

    /// Passes characters that belong to no number.
    fn pass_others(&mut self, count: usize) {
        for _ in 0..count {
            if self.peek().is_some_and(|c| !"0123456789.,+-".contains(c)) {
                self.pass();
            }
        }
    }

    fn take_sign(&mut self) {
        if let Some(c @ ('-' | '+')) = self.peek() {
            self.sign = Some(c);
            self.pass();
        }
    }

    /// Reads what stands at the place of a digit or of the point.
    fn position(&mut self, node: Node) {
        let t = self.template;
        if self.peek() == Some(' ') {
            self.pass();
        }
        let has_digits = self.pre + self.post > 0;
        if self.sign.is_none() && node != Node::Point && !has_digits {
            if t.bracket && self.peek() == Some('<') {
                self.sign = Some('-');
                self.pass();
            } else {
                self.take_sign();
            }
        }
        let Some(c) = self.peek() else { return };
        let mut is_read = false;
        if c.is_ascii_digit() {
            if self.pointed && self.post == t.post {
                return self.pass();
            }
            self.number.push(c);
            *(if self.pointed { &mut self.post } else { &mut self.pre }) += 1;
            is_read = true;
        } else if c == '.' && t.decimal && !self.pointed {
            self.number.push('.');
            self.pointed = true;
            is_read = true;
        }
        // A sign behind the number.
        if self.sign.is_none() && self.pre + self.post > 0 {
            if t.sign != Locale::None {
                if is_read && !self.rest[1..].starts_with(|c: char| c.is_ascii_digit()) {
                    self.pass();
                    return self.take_sign();
                }
            } else if !is_read && (t.plus || t.minus) && matches!(c, '-' | '+') {
                self.sign = Some(c);
            }
        }
        self.pass();
    }

    fn read(&mut self) -> Result<()> {
        for node in &self.template.nodes {
            let Some(next) = self.peek() else { break };
            match node {
                Node::Nine | Node::Zero | Node::Point => self.position(*node),
                Node::Comma => {
                    let idle = self.template.fill && self.pre + self.post == 0;
                    if !idle && next == ',' {
                        self.pass();
                    }
                }
                Node::Currency => self.pass_others(1),
                Node::Ordinal(_) => {
                    if self.sign != Some('-') && !self.template.decimal {
                        self.pass_others(2);
                    }
                }
                Node::Minus | Node::Plus | Node::Sign => {
                    let wanted = match node {
                        Node::Minus => next == '-',
                        Node::Plus => next == '+',
                        _ => matches!(next, '-' | '+'),
                    };
                    if wanted {
                        self.sign = Some(next);
                        self.pass();
                    } else {
                        self.pass_others(1);
                    }
                }
                Node::Literal(_) => self.pass(),
                Node::Nothing | Node::Roman(_) => {}
            }
        }
        Ok(())
    }
}

/// `RN`: the Roman numeral behind the template's literal characters and any blanks. Only the usual spelling is one.
fn roman(input: &str, template: &Template) -> Result<i64> {
    const PLACES: [(i64, [&str; 9]); 4] = [
        (1000, ["M", "MM", "MMM", "", "", "", "", "", ""]),
        (100, ["C", "CC", "CCC", "CD", "D", "DC", "DCC", "DCCC", "CM"]),
        (10, ["X", "XX", "XXX", "XL", "L", "LX", "LXX", "LXXX", "XC"]),
        (1, ["I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX"]),
    ];
    let is_roman = |node: &&Node| matches!(node, Node::Roman(_));
    if template.nodes.iter().filter(is_roman).count() > 1 {
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, "cannot use \"RN\" twice"));
    }
    if template
        .nodes
        .iter()
        .any(|node| !matches!(node, Node::Roman(_) | Node::Literal(_) | Node::Nothing | Node::Nine))
    {
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, "\"RN\" is incompatible with other formats"));
    }
    let before = template.nodes.iter().take_while(|node| !is_roman(node));
    let numeral: String = input
        .chars()
        .skip(before.filter(|node| !matches!(node, Node::Nothing)).count())
        .skip_while(char::is_ascii_whitespace)
        .map(|c| c.to_ascii_uppercase())
        .take_while(|c| "IVXLCDM".contains(*c))
        .collect();
    let (mut rest, mut value) = (numeral.as_str(), 0);
    for (unit, digits) in PLACES {
        let found = digits.into_iter().zip(1i64..).filter(|(d, _)| !d.is_empty() && rest.starts_with(*d));
        if let Some((letters, digit)) = found.max_by_key(|(letters, _)| letters.len()) {
            (rest, value) = (&rest[letters.len()..], value + digit * unit);
        }
    }
    if value == 0 || !rest.is_empty() {
        return Err(SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, "invalid Roman numeral"));
    }
    Ok(value)
}

fn to_number(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let (input, format) = (text(&a[0]), text(&a[1]));
    if format.is_empty() {
        return Ok(Datum::Null);
    }
    let template = Template::parse(format)?;
    if template.scientific {
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "\"EEEE\" not supported for input"));
    }
    if template.roman {
        return roman(input, &template).map(|value| Datum::Numeric(value.into()));
    }
    let mut reader = Reader {
        template: &template,
        rest: input,
        sign: None,
        number: String::new(),
        pre: 0,
        post: 0,
        pointed: false,
    };
    reader.read()?;
    let Reader { sign, number, post, .. } = reader;
    let sign = sign.unwrap_or(' ');
    let written = format!("{sign}{}", number.strip_suffix('.').unwrap_or(&number));
    let value: Decimal = written.parse()?;
    let precision = template.pre + template.shift + post;
    let value = value.with_modifier(NumericMod { precision: precision as u16, scale: post as i16 })?;
    if !template.shifts {
        return Ok(Datum::Numeric(value));
    }
    let unit = Decimal::from(10).pow(&Decimal::from(-(template.shift as i64)), ctx.postgres_version())?;
    value.mul(&unit).map(Datum::Numeric)
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[def("to_number", &[Text, Text], Numeric, to_number).stable()];
