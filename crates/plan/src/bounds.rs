//! Values that bound a scan although no condition names them: the fixed beginning of a pattern, and a time in the type
//! of its column. They are functions, because parameters and the time zone are known only when a plan runs.

use meridian_datum::calendar::US_PER_DAY;
use meridian_datum::{CastContext, Code, DataType, Datum, EvalContext, FunctionDef, Ty, Volatility, cast};

use crate::collated::call;
use crate::expr::Expr;

/// How a pattern is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Pattern {
    Like,
    Regex,
    /// The argument of `starts_with`.
    Start,
}

impl Pattern {
    /// The kind of a case-sensitive match, its text and its pattern.
    pub(crate) fn of(cond: &Expr) -> Option<(Pattern, &Expr, &Expr)> {
        let Expr::Call { function, args } = cond else { return None };
        let kind = match function.def.name {
            "~~" => Pattern::Like,
            "~" => Pattern::Regex,
            "^@" | "starts_with" => Pattern::Start,
            _ => return None,
        };
        let ([text, pattern], [Ty::Text | Ty::Name, Ty::Text]) = (args.as_slice(), function.def.args) else {
            return None;
        };
        Some((kind, text, pattern))
    }

    /// The common prefix of all matching texts.
    pub(crate) fn prefix(self, pattern: &Datum) -> String {
        let pattern = pattern.expect_str().unwrap_or_default();
        match self {
            Pattern::Like => like_prefix(pattern),
            Pattern::Regex => regex_prefix(pattern),
            Pattern::Start => pattern.to_owned(),
        }
    }

    /// The same as an expression.
    pub(crate) fn prefix_of(self, pattern: &Expr) -> Expr {
        match (self, pattern.as_const()) {
            (_, Some(value)) => Expr::Const(Datum::text(self.prefix(value)), DataType::Text),
            (Pattern::Like, None) => call(&LIKE_PREFIX, vec![pattern.clone()], DataType::Text),
            (Pattern::Regex, None) => call(&REGEX_PREFIX, vec![pattern.clone()], DataType::Text),
            (Pattern::Start, None) => pattern.clone(),
        }
    }
}

fn like_prefix(pattern: &str) -> String {
    let mut chars = pattern.chars();
    let next = || match chars.next()? {
        '%' | '_' => None,
        '\\' => chars.next(),
        plain => Some(plain),
    };
    std::iter::from_fn(next).collect()
}

fn regex_prefix(pattern: &str) -> String {
    let mut prefix = String::new();
    let Some(rest) = pattern.strip_prefix('^').filter(|rest| !rest.contains('|')) else { return prefix };
    // SIMILAR TO puts the whole pattern into a group.
    let group = rest.strip_prefix("(?:").or(rest.strip_prefix('(')).and_then(|rest| rest.strip_suffix(")$"));
    let mut chars = group.filter(|inner| !inner.contains(['(', ')'])).unwrap_or(rest).chars();
    while let Some(c) = chars.next() {
        match c {
            // A quantifier makes the character before it optional, also from behind a comment in parentheses.
            '*' | '?' | '{' | '(' => {
                prefix.pop();
                break;
            }
            '.' | '[' | '+' | '^' | '$' | ')' => break,
            '\\' => match chars.next().filter(char::is_ascii_punctuation) {
                Some(escaped) => prefix.push(escaped),
                None => break,
            },
            plain => prefix.push(plain),
        }
    }
    prefix
}

/// The least text above all that begin with `prefix`, in the order of bytes; `None` if there is none.
pub fn text_after(prefix: &str) -> Option<String> {
    let mut text = prefix.trim_end_matches(char::MAX).to_owned();
    let next = (text.pop()?..=char::MAX).nth(1)?;
    text.push(next);
    Some(text)
}

/// The name by which [`time_bound`] knows a type of dates or timestamps.
pub(crate) fn time_kind(ty: &DataType) -> Option<&'static str> {
    let kinds = [
        (DataType::Date, "date"),
        (DataType::Timestamp, "timestamp"),
        (DataType::TimestampTz, "timestamptz"),
    ];
    kinds.into_iter().find(|(own, _)| own.same_type(ty)).map(|(_, name)| name)
}

/// An inclusive bound of type `ty` for the times that are at least `value`, or with `is_upper` at most `value`.
pub(crate) fn time_bound(value: &Expr, ty: &DataType, is_upper: bool) -> Option<Expr> {
    time_kind(&value.ty())?;
    let args = vec![value.clone(), Expr::Const(Datum::text(time_kind(ty)?), DataType::Text)];
    Some(call(if is_upper { &LATEST } else { &EARLIEST }, args, ty.without_modifier()))
}

/// A time in the finer type `ty`. Unlike a cast it never fails: the dates beyond that type's range share one value.
pub(crate) fn finer_time(value: &Expr, ty: &DataType) -> Option<Expr> {
    time_kind(&value.ty().base())?;
    let args = vec![value.clone(), Expr::Const(Datum::text(time_kind(ty)?), DataType::Text)];
    Some(call(&FINER_TIME, args, ty.without_modifier()))
}

/// The value of [`time_bound`]. Where a conversion fails, that side of the range is open.
pub(crate) fn time_edge(eval: &EvalContext, value: &Datum, kind: &str, is_upper: bool) -> Datum {
    let us = microseconds(eval, value, kind == "timestamptz", is_upper);
    match (kind, us.unwrap_or(if is_upper { i64::MAX } else { i64::MIN })) {
        ("timestamptz", us) => Datum::TimestampTz(us),
        ("timestamp", us) => Datum::Timestamp(us),
        (_, i64::MIN) => Datum::Date(i32::MIN),
        (_, i64::MAX) => Datum::Date(i32::MAX),
        (_, us) => {
            Datum::Date(us.div_euclid(US_PER_DAY) as i32 + i32::from(!is_upper && us % US_PER_DAY != 0))
        }
    }
}

/// A time as an instant, if `is_zoned`, or else as a local time.
fn microseconds(eval: &EvalContext, value: &Datum, is_zoned: bool, is_upper: bool) -> Option<i64> {
    let local = match *value {
        Datum::Timestamp(us @ (i64::MIN | i64::MAX)) | Datum::TimestampTz(us @ (i64::MIN | i64::MAX)) => {
            return Some(us);
        }
        Datum::Date(day) => i64::from(day).checked_mul(US_PER_DAY)?,
        Datum::Timestamp(us) => us,
        Datum::TimestampTz(us) if is_zoned => return Some(us),
        Datum::TimestampTz(us) => {
            // Local times are out of order where clocks change, so the bound allows for each offset nearby.
            let local = |shift: i64| {
                let near = Datum::TimestampTz(us.checked_add(shift)?);
                match cast(eval, near, &DataType::TimestampTz, &DataType::Timestamp, CastContext::Explicit) {
                    Ok(Datum::Timestamp(local)) => local.checked_sub(shift),
                    _ => None,
                }
            };
            let all = [local(-US_PER_DAY)?, local(0)?, local(US_PER_DAY)?].into_iter();
            return if is_upper { all.max() } else { all.min() };
        }
        _ => return None,
    };
    Some(if is_zoned { eval.time_zone.to_utc(local) } else { local })
}

/// A call of a built-in function whose arguments need no casts.
pub(crate) fn built_in(name: &str, args: Vec<Expr>) -> Option<Expr> {
    let types: Vec<DataType> = args.iter().map(Expr::ty).collect();
    Some(Expr::Call { function: meridian_datum::lookup_function(name, &types).ok()?.into(), args })
}

/// The least and the greatest `inet` within a network.
pub(crate) fn network_ends(network: &Expr) -> Option<(Expr, Expr)> {
    let ty = DataType::from_name("inet").filter(|inet| network.ty() == *inet)?;
    let first = built_in("network", vec![network.clone()])?;
    let first =
        Expr::Cast { from: first.ty(), input: Box::new(first), to: ty, context: CastContext::Implicit };
    let longest = Expr::Const(Datum::Int(-1), DataType::Int4);
    Some((first, built_in("set_masklen", vec![built_in("broadcast", vec![network.clone()])?, longest])?))
}

/// The rows that LIMIT and OFFSET read together; NULL for all.
pub(crate) fn last_row(limit: &Expr, offset: &Expr) -> Expr {
    match (limit.as_const(), offset.as_const()) {
        (Some(limit), Some(offset)) => Expr::Const(sum_of_rows(limit, offset), DataType::Int8),
        _ => call(&LAST_ROW, vec![limit.clone(), offset.clone()], DataType::Int8),
    }
}

fn sum_of_rows(limit: &Datum, offset: &Datum) -> Datum {
    limit
        .expect_int()
        .map_or(Datum::Null, |rows| Datum::Int(rows.saturating_add(offset.expect_int().unwrap_or(0))))
}

static LIKE_PREFIX: FunctionDef = FunctionDef {
    name: "like_prefix",
    args: &[Ty::Text],
    variadic: false,
    result: Ty::Text,
    strict: true,
    volatility: Volatility::Immutable,
    eval: Code::Plain(|_, args| Ok(Datum::text(Pattern::Like.prefix(&args[0])))),
    kernel: None,
    extension: "",
};

static REGEX_PREFIX: FunctionDef = FunctionDef {
    name: "regex_prefix",
    eval: Code::Plain(|_, args| Ok(Datum::text(Pattern::Regex.prefix(&args[0])))),
    ..LIKE_PREFIX
};

static EARLIEST: FunctionDef = FunctionDef {
    name: "earliest",
    args: &[Ty::Any, Ty::Text],
    result: Ty::Any,
    volatility: Volatility::Stable,
    eval: Code::Plain(|eval, args| {
        Ok(time_edge(eval, &args[0], args[1].expect_str().unwrap_or_default(), false))
    }),
    ..LIKE_PREFIX
};

static LATEST: FunctionDef = FunctionDef {
    name: "latest",
    eval: Code::Plain(|eval, args| {
        Ok(time_edge(eval, &args[0], args[1].expect_str().unwrap_or_default(), true))
    }),
    ..EARLIEST
};

static FINER_TIME: FunctionDef = FunctionDef {
    name: "finer_time",
    eval: Code::Plain(|eval, args| {
        // An infinite date has no microseconds, so it becomes the open end on its own side.
        let is_upper = matches!(args[0], Datum::Date(i32::MAX));
        Ok(time_edge(eval, &args[0], args[1].expect_str().unwrap_or_default(), is_upper))
    }),
    ..EARLIEST
};

static LAST_ROW: FunctionDef = FunctionDef {
    name: "last_row",
    args: &[Ty::Int8, Ty::Int8],
    result: Ty::Int8,
    strict: false,
    eval: Code::Plain(|_, args| Ok(sum_of_rows(&args[0], &args[1]))),
    ..LIKE_PREFIX
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_anything_optional() {
        for (pattern, prefix) in [
            ("^abc", "abc"),
            ("abc", ""),
            ("^ab*", "a"),
            ("^ab|c", ""),
            (r"^a\.b\d", "a.b"),
            ("^(?:ab.*)$", "ab"),
            ("^(a)?(b)$", ""),
        ] {
            assert_eq!(regex_prefix(pattern), prefix, "{pattern}");
        }
        assert_eq!(like_prefix(r"a\%b_c"), "a%b");
    }

    #[test]
    fn the_text_after_a_prefix_is_a_text() {
        assert_eq!(text_after("a\u{d7ff}").as_deref(), Some("a\u{e000}"));
        assert_eq!(text_after("a\u{10ffff}").as_deref(), Some("b"));
        assert_eq!(text_after(""), None);
    }
}
