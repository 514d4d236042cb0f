//! `macaddr` and `macaddr8`: addresses of network cards, of six and of eight bytes.

use super::{Cast, PlainType, comparisons, expect_plain, in_parentheses, keep, malformed};
use crate::cast::CastContext::Implicit;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::{FunctionDef, Ty, def};
use crate::state::SqlState;
use crate::types::{TypeCategory, TypeInfo};

const fn info(oid: u32, array_oid: u32, name: &'static str, array_name: &'static str, len: i16) -> TypeInfo {
    TypeInfo {
        oid,
        array_oid,
        name,
        array_name,
        sql_name: name,
        len,
        by_value: false,
        align: 'i',
        storage: 'p',
        category: TypeCategory::User,
        preferred: false,
    }
}

pub(crate) static MACADDR: PlainType = PlainType {
    info: info(829, 1040, "macaddr", "_macaddr", 6),
    default_modifier: -1,
    has_hidden: false,
    read: |_, text| read6(text),
    write: |_, bytes| hex(bytes),
    receive: |bytes| if bytes.len() == 6 { Ok(bytes.to_vec()) } else { Err(malformed("macaddr")) },
    send: <[u8]>::to_vec,
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

pub(crate) static MACADDR8: PlainType = PlainType {
    info: info(774, 775, "macaddr8", "_macaddr8", 8),
    default_modifier: -1,
    has_hidden: false,
    read: |_, text| read8(text),
    write: |_, bytes| hex(bytes),
    receive: |bytes| match bytes.len() {
        6 => Ok(widened(bytes)),
        8 => Ok(bytes.to_vec()),
        _ => Err(malformed("macaddr8")),
    },
    send: <[u8]>::to_vec,
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

const M6: Ty = Ty::Plain(&MACADDR);
const M8: Ty = Ty::Plain(&MACADDR8);

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect::<Vec<_>>().join(":")
}

/// The forms that `macaddr_in` reads: groups of one, two, three or six bytes between these signs.
fn read6(text: &str) -> Result<Vec<u8>> {
    let invalid = || SqlError::invalid_text("macaddr", text);
    let trimmed = text.trim();
    for (separator, groups) in [(':', 6), ('-', 6), (':', 2), ('-', 2), ('.', 3), ('-', 3)] {
        let parts: Vec<&str> = trimmed.split(separator).collect();
        if parts.len() != groups {
            continue;
        }
        let mut bytes = Vec::with_capacity(6);
        for part in &parts {
            let digits = 12 / groups;
            if part.is_empty() || !part.bytes().all(|b| b.is_ascii_hexdigit()) {
                return Err(invalid());
            }
            if groups == 6 {
                let value = u32::from_str_radix(part, 16).map_err(|_| invalid())?;
                bytes.push(u8::try_from(value).map_err(|_| {
                    let message = format!("invalid octet value in \"macaddr\" value: \"{text}\"");
                    SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message)
                })?);
            } else if part.len() == digits {
                bytes.extend(pairs(part));
            } else {
                return Err(invalid());
            }
        }
        return Ok(bytes);
    }
    if trimmed.len() == 12 && trimmed.bytes().all(|b| b.is_ascii_hexdigit()) {
        return Ok(pairs(trimmed).collect());
    }
    Err(invalid())
}

fn pairs(digits: &str) -> impl Iterator<Item = u8> + '_ {
    (0..digits.len() / 2)
        .map(|i| u8::from_str_radix(&digits[2 * i..2 * i + 2], 16).expect("hexadecimal digits"))
}

/// `macaddr8_in`: pairs of digits with one kind of sign between them, or none.
fn read8(text: &str) -> Result<Vec<u8>> {
    let invalid = || SqlError::invalid_text("macaddr8", text);
    let mut bytes = Vec::with_capacity(8);
    let mut rest = text.trim();
    let mut separator = None;
    while !rest.is_empty() {
        let pair = rest.get(..2).filter(|p| p.bytes().all(|b| b.is_ascii_hexdigit())).ok_or_else(invalid)?;
        bytes.extend(pairs(pair));
        rest = &rest[2..];
        if let Some(sign) = rest.chars().next().filter(|c| matches!(c, ':' | '-' | '.')) {
            if *separator.get_or_insert(sign) != sign || rest.len() == 1 {
                return Err(invalid());
            }
            rest = &rest[1..];
        }
    }
    match bytes.len() {
        6 => Ok(widened(&bytes)),
        8 => Ok(bytes),
        _ => Err(invalid()),
    }
}

fn widened(six: &[u8]) -> Vec<u8> {
    [&six[..3], &[0xff, 0xfe], &six[3..]].concat()
}

fn narrowed(eight: &[u8]) -> Result<Datum> {
    if eight[3..5] != [0xff, 0xfe] {
        let message = "macaddr8 data out of range to convert to macaddr";
        return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message).with_hint(
            "Only addresses that have FF and FE as values in the 4th and 5th bytes from the left, for example xx:xx:xx:ff:fe:xx:xx:xx, are eligible to be converted from macaddr8 to macaddr.",
        ));
    }
    Ok(MACADDR.value([&eight[..3], &eight[5..]].concat()))
}

fn joined(a: &[Datum], of: &'static PlainType, join: fn(u8, u8) -> u8) -> Result<Datum> {
    let pairs = expect_plain(&a[0]).bytes().iter().zip(expect_plain(&a[1]).bytes());
    Ok(of.value(pairs.map(|(x, y)| join(*x, *y)).collect::<Vec<u8>>()))
}

fn inverted(a: &[Datum], of: &'static PlainType) -> Result<Datum> {
    Ok(of.value(expect_plain(&a[0]).bytes().iter().map(|b| !b).collect::<Vec<u8>>()))
}

/// The maker's part.
fn truncated(a: &[Datum], of: &'static PlainType) -> Result<Datum> {
    let bytes = expect_plain(&a[0]).bytes().iter().enumerate();
    Ok(of.value(bytes.map(|(i, b)| if i < 3 { *b } else { 0 }).collect::<Vec<u8>>()))
}

pub(super) const CASTS: &[Cast] = &[
    Cast {
        from: M6,
        to: M8,
        context: Implicit,
        eval: |_, v, _| Ok(MACADDR8.value(widened(expect_plain(v).bytes()))),
    },
    Cast { from: M8, to: M6, context: Implicit, eval: |_, v, _| narrowed(expect_plain(v).bytes()) },
];

comparisons!(&[M6, M6], &[M8, M8]);

pub(super) const OPERATORS: &[FunctionDef] = &[
    def("~", &[M6], M6, |_, a| inverted(a, &MACADDR)),
    def("&", &[M6, M6], M6, |_, a| joined(a, &MACADDR, |x, y| x & y)),
    def("|", &[M6, M6], M6, |_, a| joined(a, &MACADDR, |x, y| x | y)),
    def("~", &[M8], M8, |_, a| inverted(a, &MACADDR8)),
    def("&", &[M8, M8], M8, |_, a| joined(a, &MACADDR8, |x, y| x & y)),
    def("|", &[M8, M8], M8, |_, a| joined(a, &MACADDR8, |x, y| x | y)),
];

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("trunc", &[M6], M6, |_, a| truncated(a, &MACADDR)),
    def("trunc", &[M8], M8, |_, a| truncated(a, &MACADDR8)),
    def("macaddr8_set7bit", &[M8], M8, |_, a| {
        let mut bytes = expect_plain(&a[0]).bytes().to_vec();
        bytes[0] |= 2;
        Ok(MACADDR8.value(bytes))
    }),
];
