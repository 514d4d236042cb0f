//! `money`: cents. Amounts are written as in the locale C, `$1,234.56`.

use super::{Cast, PlainType, comparisons, expect_plain, in_parentheses, keep, malformed, number, ordered};
use crate::cast::CastContext::Assignment;
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::{Result, SqlError};
use crate::func::{FunctionDef, Ty, def};
use crate::state::SqlState;
use crate::types::{TypeCategory, TypeInfo};

pub(crate) static MONEY: PlainType = PlainType {
    info: TypeInfo {
        oid: 790,
        array_oid: 791,
        name: "money",
        array_name: "_money",
        sql_name: "money",
        len: 8,
        by_value: true,
        align: 'd',
        storage: 'p',
        category: TypeCategory::Numeric,
        preferred: false,
    },
    default_modifier: -1,
    has_hidden: false,
    read: |_, text| Ok(ordered(read(text)?).to_vec()),
    write: |_, bytes| write(number(bytes)),
    receive: |bytes| {
        let bytes: [u8; 8] = bytes.try_into().map_err(|_| malformed("money"))?;
        Ok(ordered(i64::from_be_bytes(bytes)).to_vec())
    },
    send: |bytes| number(bytes).to_be_bytes().to_vec(),
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

const M: Ty = Ty::Plain(&MONEY);

fn out_of_range(text: &str) -> SqlError {
    let message = format!("value \"{text}\" is out of range for type money");
    SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message)
}

fn after_currency(text: &str) -> &str {
    let text = text.trim_start();
    text.strip_prefix('$').unwrap_or(text).trim_start()
}

/// `cash_in`: a sign or parentheses, a currency sign, digits with commas, two more behind the point.
/// All of these may be missing, so an empty text is zero.
fn read(text: &str) -> Result<i64> {
    let invalid = || SqlError::invalid_text("money", text);
    // The currency may stand on either side of the sign.
    let rest = after_currency(text);
    let mut is_negative = rest.starts_with(['-', '(']);
    let rest = after_currency(rest.strip_prefix(['-', '(', '+']).unwrap_or(rest));
    let mut value: i128 = 0;
    let mut behind_point: Option<u32> = None;
    let mut end = rest.len();
    for (at, c) in rest.char_indices() {
        match c {
            '0'..='9' if behind_point.is_some_and(|n| n >= 2) => {
                // The first digit too many rounds.
                if behind_point == Some(2) && c >= '5' {
                    value += 1;
                }
                behind_point = Some(3);
            }
            '0'..='9' => {
                value = value * 10 + i128::from(c as u8 - b'0');
                if value > i128::from(i64::MAX) * 1000 {
                    return Err(out_of_range(text));
                }
                behind_point = behind_point.map(|n| n + 1);
            }
            '.' if behind_point.is_none() => behind_point = Some(0),
            ',' => {}
            _ => {
                end = at;
                break;
            }
        }
    }
    for _ in behind_point.unwrap_or(0)..2 {
        value *= 10;
    }
    if !rest[end..].chars().all(|c| matches!(c, ')' | '-' | '+' | '$') || c.is_whitespace()) {
        return Err(invalid());
    }
    is_negative |= rest[end..].contains('-');
    i64::try_from(if is_negative { -value } else { value }).map_err(|_| out_of_range(text))
}

fn write(cents: i64) -> String {
    let (units, rest) = (cents.unsigned_abs() / 100, cents.unsigned_abs() % 100);
    let digits = units.to_string();
    let mut grouped = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i) % 3 == 0 {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    let sign = if cents < 0 { "-" } else { "" };
    format!("{sign}${grouped}.{rest:02}")
}

fn cents(value: &Datum) -> i64 {
    number(expect_plain(value).bytes())
}

fn money(cents: i64) -> Datum {
    MONEY.value(ordered(cents))
}

fn amount(cents: i64) -> Decimal {
    Decimal::from_parts(i128::from(cents), 2)
}

fn from_number(_: &EvalContext, value: &Datum, _: i32) -> Result<Datum> {
    let number = match value {
        Datum::Int(v) => Decimal::from(*v),
        Datum::Numeric(v) => v.clone(),
        other => panic!("a number was expected, found {other:?}"),
    };
    if !number.is_finite() {
        let message =
            format!("cannot convert {} to bigint", if number.is_nan() { "NaN" } else { "infinity" });
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let cents = number.mul(&Decimal::from(100))?.round(0).to_i64();
    cents.map(money).ok_or_else(|| SqlError::out_of_range("bigint"))
}

fn float(value: &Datum) -> f64 {
    match value {
        Datum::Float4(v) => f64::from(*v),
        Datum::Float8(v) => *v,
        Datum::Int(v) => *v as f64,
        other => panic!("a number was expected, found {other:?}"),
    }
}

fn checked(cents: Option<i64>) -> Result<Datum> {
    cents.map(money).ok_or_else(|| SqlError::out_of_range("money"))
}

/// `None` for NaN too.
fn rounded(cents: f64) -> Option<i64> {
    let cents = cents.round_ties_even();
    (i64::MIN as f64..i64::MAX as f64).contains(&cents).then_some(cents as i64)
}

fn times(money_value: &Datum, factor: &Datum) -> Result<Datum> {
    checked(match factor {
        Datum::Int(v) => cents(money_value).checked_mul(*v),
        factor => rounded(cents(money_value) as f64 * float(factor)),
    })
}

fn divided(a: &[Datum]) -> Result<Datum> {
    if float(&a[1]) == 0.0 {
        return Err(SqlError::division_by_zero());
    }
    checked(match &a[1] {
        Datum::Int(v) => cents(&a[0]).checked_div(*v),
        divisor => rounded(cents(&a[0]) as f64 / float(divisor)),
    })
}

pub(super) const CASTS: &[Cast] = &[
    Cast {
        from: M,
        to: Ty::Numeric,
        context: Assignment,
        eval: |_, v, _| Ok(Datum::Numeric(amount(cents(v)))),
    },
    Cast { from: Ty::Numeric, to: M, context: Assignment, eval: from_number },
    Cast { from: Ty::Int4, to: M, context: Assignment, eval: from_number },
    Cast { from: Ty::Int8, to: M, context: Assignment, eval: from_number },
];

comparisons!(&[M, M]);

pub(super) const OPERATORS: &[FunctionDef] = &[
    def("+", &[M, M], M, |_, a| checked(cents(&a[0]).checked_add(cents(&a[1])))),
    def("-", &[M, M], M, |_, a| checked(cents(&a[0]).checked_sub(cents(&a[1])))),
    def("*", &[M, Ty::Int2], M, |_, a| times(&a[0], &a[1])),
    def("*", &[M, Ty::Int4], M, |_, a| times(&a[0], &a[1])),
    def("*", &[M, Ty::Int8], M, |_, a| times(&a[0], &a[1])),
    def("*", &[M, Ty::Float4], M, |_, a| times(&a[0], &a[1])),
    def("*", &[M, Ty::Float8], M, |_, a| times(&a[0], &a[1])),
    def("*", &[Ty::Int2, M], M, |_, a| times(&a[1], &a[0])),
    def("*", &[Ty::Int4, M], M, |_, a| times(&a[1], &a[0])),
    def("*", &[Ty::Int8, M], M, |_, a| times(&a[1], &a[0])),
    def("*", &[Ty::Float4, M], M, |_, a| times(&a[1], &a[0])),
    def("*", &[Ty::Float8, M], M, |_, a| times(&a[1], &a[0])),
    def("/", &[M, Ty::Int2], M, |_, a| divided(a)),
    def("/", &[M, Ty::Int4], M, |_, a| divided(a)),
    def("/", &[M, Ty::Int8], M, |_, a| divided(a)),
    def("/", &[M, Ty::Float4], M, |_, a| divided(a)),
    def("/", &[M, Ty::Float8], M, |_, a| divided(a)),
    def("/", &[M, M], Ty::Float8, |_, a| {
        if cents(&a[1]) == 0 {
            return Err(SqlError::division_by_zero());
        }
        Ok(Datum::Float8(cents(&a[0]) as f64 / cents(&a[1]) as f64))
    }),
];

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("cashlarger", &[M, M], M, |_, a| Ok(money(cents(&a[0]).max(cents(&a[1]))))),
    def("cashsmaller", &[M, M], M, |_, a| Ok(money(cents(&a[0]).min(cents(&a[1]))))),
    def("cash_words", &[M], Ty::Text, |_, a| Ok(Datum::from(words(cents(&a[0]), "and ")))),
];

/// Before cluster version 6, no "and" followed the hundreds.
pub(super) const EARLIER: &[FunctionDef] =
    &[def("cash_words", &[M], Ty::Text, |_, a| Ok(Datum::from(words(cents(&a[0]), ""))))];

/// A number below a thousand in words. `and` stands between the hundreds and a rest below twenty.
fn small(value: u64, and: &str) -> String {
    const ONES: [&str; 28] = [
        "zero",
        "one",
        "two",
        "three",
        "four",
        "five",
        "six",
        "seven",
        "eight",
        "nine",
        "ten",
        "eleven",
        "twelve",
        "thirteen",
        "fourteen",
        "fifteen",
        "sixteen",
        "seventeen",
        "eighteen",
        "nineteen",
        "twenty",
        "thirty",
        "forty",
        "fifty",
        "sixty",
        "seventy",
        "eighty",
        "ninety",
    ];
    let below_hundred = |value: u64| match value {
        0..=20 => ONES[value as usize].to_owned(),
        _ if value.is_multiple_of(10) => ONES[18 + value as usize / 10].to_owned(),
        _ => format!("{} {}", ONES[18 + value as usize / 10], ONES[value as usize % 10]),
    };
    match (value / 100, value % 100) {
        (0, rest) => below_hundred(rest),
        (hundreds, 0) => format!("{} hundred", ONES[hundreds as usize]),
        (hundreds, rest @ 1..20) => {
            format!("{} hundred {and}{}", ONES[hundreds as usize], below_hundred(rest))
        }
        (hundreds, rest) => format!("{} hundred {}", ONES[hundreds as usize], below_hundred(rest)),
    }
}

/// `cash_words`
fn words(cents: i64, and: &str) -> String {
    let (units, rest) = (cents.unsigned_abs() / 100, cents.unsigned_abs() % 100);
    let mut out = if cents < 0 { "minus ".to_owned() } else { String::new() };
    let scales = [
        (1_000_000_000_000_000, " quadrillion "),
        (1_000_000_000_000, " trillion "),
        (1_000_000_000, " billion "),
        (1_000_000, " million "),
        (1000, " thousand "),
        (1, ""),
    ];
    for (scale, name) in scales {
        let part = units / scale % 1000;
        if part > 0 {
            out.push_str(&small(part, and));
            out.push_str(name);
        }
    }
    if units == 0 {
        out.push_str("zero");
    }
    out.push_str(if units == 1 { " dollar and " } else { " dollars and " });
    out.push_str(&small(rest, and));
    out.push_str(if rest == 1 { " cent" } else { " cents" });
    let mut letters = out.chars();
    let first = letters.next().map(|c| c.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}
