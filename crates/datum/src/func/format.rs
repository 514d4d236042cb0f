//! `format()`: `%s`, `%I`, `%L`, with positions and widths.

use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::{parse_text, to_text};
use crate::func::access::{int, text};
use crate::func::registry::Ty::{Any, Text};
use crate::func::registry::{FunctionDef, ResolvedFunction, typed};
use crate::func::string::{quote_identifier, quote_literal};
use crate::state::SqlState;
use crate::types::DataType;

/// The longest text that PostgreSQL makes.
const LENGTH_MAX: usize = (1 << 30) - 1;

fn out_of_range() -> SqlError {
    SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "number is out of range")
}

fn bad_specifier(message: String) -> SqlError {
    SqlError::invalid_parameter(message).with_hint("For a single \"%\" use \"%%\".")
}

/// What is left of the format string, and the arguments.
struct Reader<'a> {
    rest: &'a str,
    args: &'a [Datum],
    types: &'a [DataType],
    /// The argument of a specifier that names none.
    next: usize,
}

impl<'a> Reader<'a> {
    fn skip(&mut self, c: char) -> bool {
        self.rest.strip_prefix(c).map(|rest| self.rest = rest).is_some()
    }

    fn number(&mut self) -> Result<Option<i32>> {
        let (digits, rest) = self.rest.split_at(self.rest.bytes().take_while(u8::is_ascii_digit).count());
        self.rest = rest;
        if digits.is_empty() { Ok(None) } else { digits.parse().map(Some).map_err(|_| out_of_range()) }
    }

    /// The text of an argument; `None` for NULL.
    fn argument(&mut self, ctx: &EvalContext, position: Option<i32>) -> Result<Option<String>> {
        if position == Some(0) {
            let message = "format specifies argument 0, but arguments are numbered from 1";
            return Err(SqlError::invalid_parameter(message));
        }
        let at = position.map_or(self.next, |position| position as usize);
        self.next = at + 1;
        let value =
            self.args.get(at).ok_or_else(|| SqlError::invalid_parameter("too few arguments for format()"))?;
        Ok((!value.is_null()).then(|| to_text(ctx, value, &self.types[at])))
    }

    /// `-`, then `10`, `*` or `*2$`. Answers the width, and `true` if the text stands at the left.
    fn width(&mut self, ctx: &EvalContext) -> Result<(u32, bool)> {
        let mut is_left = false;
        while self.skip('-') {
            is_left = true;
        }
        let width = if self.skip('*') {
            let position = self.number()?;
            if position.is_some() && !self.skip('$') {
                return Err(SqlError::invalid_parameter("width argument position must be ended by \"$\""));
            }
            match self.argument(ctx, position)? {
                None => 0,
                Some(width) => int(&parse_text(ctx, &width, &DataType::Int4)?) as i32,
            }
        } else {
            self.number()?.unwrap_or(0)
        };
        Ok((width.checked_abs().ok_or_else(out_of_range)? as u32, is_left || width < 0))
    }

    /// Writes what a specifier stands for. Its `%` has been read.
    fn specifier(&mut self, ctx: &EvalContext, out: &mut String) -> Result<()> {
        let (position, (width, is_left)) = match self.number()? {
            Some(width) if !self.skip('$') => (None, (width as u32, false)),
            position => (position, self.width(ctx)?),
        };
        let kind = self.rest.chars().next();
        let kind = kind.ok_or_else(|| bad_specifier("unterminated format() type specifier".to_owned()))?;
        if !matches!(kind, 's' | 'I' | 'L') {
            return Err(bad_specifier(format!("unrecognized format() type specifier \"{kind}\"")));
        }
        self.skip(kind);
        let shown = match (kind, self.argument(ctx, position)?) {
            ('s', shown) => shown.unwrap_or_default(),
            ('I', None) => {
                let message = "null values cannot be formatted as an SQL identifier";
                return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
            }
            ('I', Some(name)) => quote_identifier(ctx, &name),
            (_, None) => "NULL".to_owned(),
            (_, Some(value)) => quote_literal(&value),
        };
        let padding = (width as usize).saturating_sub(shown.chars().count());

        if out.len() + shown.len() + padding > LENGTH_MAX {
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "requested length too large"));
        }
        ctx.allow(out.len() + shown.len() + padding)?;
        let padding = " ".repeat(padding);
        out.extend(if is_left { [shown, padding] } else { [padding, shown] });
        Ok(())
    }
}

fn format(ctx: &EvalContext, call: &ResolvedFunction, args: &[Datum]) -> Result<Datum> {
    if args[0].is_null() {
        return Ok(Datum::Null);
    }
    let mut out = String::new();
    let mut reader = Reader { rest: text(&args[0]), args, types: &call.arg_types, next: 1 };
    while let Some((plain, rest)) = reader.rest.split_once('%') {
        out.push_str(plain);
        reader.rest = rest;
        if reader.skip('%') {
            out.push('%');
        } else {
            reader.specifier(ctx, &mut out)?;
        }
    }
    Ok(Datum::from(out + reader.rest))
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    typed("format", &[Text], Text, format).on_null().stable(),
    typed("format", &[Text, Any], Text, format).variadic().on_null().stable(),
];
