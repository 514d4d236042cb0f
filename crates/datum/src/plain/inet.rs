//! `inet` and `cidr`: addresses of hosts and of networks.
//!
//! A value is its family (4 or 6), the address with all bits behind the mask cleared, the mask's length, and the whole address.
//! Bytes in this order sort as `network_cmp` does: by the bits that both masks cover, then by their length, then by the rest.

use std::cmp::Reverse;
use std::net::{Ipv4Addr, Ipv6Addr};

use super::{Cast, PlainType, comparisons, expect_plain, in_parentheses, keep, malformed};
use crate::cast::CastContext::{Assignment, Implicit};
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::{FunctionDef, Ty, def};
use crate::state::SqlState;
use crate::types::{TypeCategory, TypeInfo};

const fn info(
    oid: u32,
    array_oid: u32,
    name: &'static str,
    array_name: &'static str,
    preferred: bool,
) -> TypeInfo {
    TypeInfo {
        oid,
        array_oid,
        name,
        array_name,
        sql_name: name,
        len: -1,
        by_value: false,
        align: 'i',
        storage: 'm',
        category: TypeCategory::Network,
        preferred,
    }
}

pub(crate) static INET: PlainType = PlainType {
    info: info(869, 1041, "inet", "_inet", true),
    default_modifier: -1,
    has_hidden: false,
    read: |_, text| read(text, false).map(Address::bytes),
    write: |_, bytes| Address::of(bytes).show(false),
    receive: |bytes| receive(bytes, "inet"),
    send: |bytes| send(bytes, false),
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

pub(crate) static CIDR: PlainType = PlainType {
    info: info(650, 651, "cidr", "_cidr", false),
    default_modifier: -1,
    has_hidden: false,
    read: |_, text| read(text, true).map(Address::bytes),
    write: |_, bytes| Address::of(bytes).show(true),
    receive: |bytes| receive(bytes, "cidr"),
    send: |bytes| send(bytes, true),
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

const I: Ty = Ty::Plain(&INET);
const C: Ty = Ty::Plain(&CIDR);

/// An address as a number of 32 or 128 bits, and how many of them its mask covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Address {
    width: u32,
    value: u128,
    length: u32,
}

impl Address {
    fn mask(self) -> u128 {
        let all = if self.width == 128 { u128::MAX } else { (1 << self.width) - 1 };
        if self.length == 0 { 0 } else { all & (all << (self.width - self.length)) }
    }

    fn all(self) -> u128 {
        if self.width == 128 { u128::MAX } else { (1 << self.width) - 1 }
    }

    fn network(self) -> Address {
        Address { value: self.value & self.mask(), ..self }
    }

    fn bytes(self) -> Vec<u8> {
        let size = self.width as usize / 8;
        let of = |value: u128| value.to_be_bytes()[16 - size..].to_vec();
        let family = if self.width == 32 { 4 } else { 6 };
        [vec![family], of(self.value & self.mask()), vec![self.length as u8], of(self.value)].concat()
    }

    fn of(bytes: &[u8]) -> Address {
        let size = if bytes[0] == 4 { 4 } else { 16 };
        let value = bytes[2 + size..].iter().fold(0, |value, byte| value << 8 | u128::from(*byte));
        Address { width: size as u32 * 8, value, length: u32::from(bytes[1 + size]) }
    }

    fn inet(self) -> Datum {
        INET.value(self.bytes())
    }

    fn cidr(self) -> Datum {
        CIDR.value(self.bytes())
    }

    fn host(self) -> String {
        match self.width {
            32 => Ipv4Addr::from(self.value as u32).to_string(),
            // An address that begins with six zero groups ends in the dotted form.
            _ if self.value >> 32 == 0 && self.value >> 16 != 0 => {
                format!("::{}", Ipv4Addr::from(self.value as u32))
            }
            _ => Ipv6Addr::from(self.value).to_string(),
        }
    }

    fn show(self, is_network: bool) -> String {
        if is_network || self.length != self.width {
            format!("{}/{}", self.host(), self.length)
        } else {
            self.host()
        }
    }

    /// Whether the network holds another one, or an address.
    fn holds(self, other: Address) -> bool {
        self.width == other.width
            && self.length <= other.length
            && (self.value ^ other.value) & self.mask() == 0
    }
}

fn address(value: &Datum) -> Address {
    Address::of(expect_plain(value).bytes())
}

/// `text(inet)`: always with the mask.
pub(super) fn whole(value: &Datum) -> Datum {
    Datum::from(address(value).show(true))
}

fn read(text: &str, is_network: bool) -> Result<Address> {
    let name = if is_network { "cidr" } else { "inet" };
    let invalid = || SqlError::invalid_text(name, text);
    let (host, length) = match text.split_once('/') {
        Some((host, length)) => {
            let is_number =
                !length.is_empty() && length.len() <= 3 && length.bytes().all(|b| b.is_ascii_digit());
            let has_zero = host.contains(':') && length.len() > 1 && length.starts_with('0');
            let length = length.parse::<u32>().ok().filter(|_| is_number && !has_zero);
            (host, Some(length.ok_or_else(invalid)?))
        }
        None => (text, None),
    };
    let found = if host.contains(':') {
        let value = host.parse::<Ipv6Addr>().map_err(|_| invalid())?;
        Address { width: 128, value: value.into(), length: length.unwrap_or(128) }
    } else {
        let parts: Vec<&str> = host.split('.').collect();
        let part = |p: &&str| {
            let is_number = !p.is_empty() && p.bytes().all(|b| b.is_ascii_digit());
            p.parse::<u8>().ok().filter(|_| is_number)
        };
        let octets: Option<Vec<u8>> = parts.iter().map(part).collect();
        let octets = octets.filter(|o| o.len() <= 4).ok_or_else(invalid)?;
        let value = octets.iter().chain([0; 4].iter()).take(4).fold(0, |v, o| v << 8 | u128::from(*o));
        let covered = octets.len() as u32 * 8;
        let length = match length {
            Some(length)
                if length.div_ceil(8) * 8 > covered.max(8) && !is_network && length / 8 > covered / 8 =>
            {
                return Err(invalid());
            }
            Some(length) => length,
            None if octets.len() == 4 => 32,
            None if !is_network => return Err(invalid()),
            // The class of the network, or as much as was written.
            None => {
                let class = match octets[0] {
                    240.. => 32,
                    224.. => 8,
                    192.. => 24,
                    128.. => 16,
                    _ => 8,
                };
                if octets == [224] { 4 } else { class.max(covered) }
            }
        };
        Address { width: 32, value, length }
    };
    if found.length > found.width {
        return Err(invalid());
    }
    if is_network && found.network() != found {
        let message = format!("invalid cidr value: \"{text}\"");
        return Err(SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
            .with_detail("Value has bits set to right of mask."));
    }
    Ok(found)
}

/// `inet_send`: the family as systems number it, the mask, whether it is a network, and the address.
fn send(bytes: &[u8], is_network: bool) -> Vec<u8> {
    let address = Address::of(bytes);
    let size = address.width as usize / 8;
    let family = if address.width == 32 { 2 } else { 3 };
    let head = vec![family, address.length as u8, u8::from(is_network), size as u8];
    [head, address.value.to_be_bytes()[16 - size..].to_vec()].concat()
}

fn receive(bytes: &[u8], name: &str) -> Result<Vec<u8>> {
    let (head, address) = bytes.split_first_chunk::<4>().ok_or_else(|| malformed(name))?;
    let width = match (head[0], address.len()) {
        (2, 4) => 32,
        (3, 16) => 128,
        _ => return Err(malformed(name)),
    };
    let value = address.iter().fold(0, |value, byte| value << 8 | u128::from(*byte));
    let found = Address { width, value, length: u32::from(head[1]) };
    if found.length > width || (name == "cidr" && found.network() != found) {
        return Err(malformed(name));
    }
    Ok(found.bytes())
}

fn joined(a: &[Datum], name: &str, join: fn(u128, u128) -> u128) -> Result<Datum> {
    let (x, y) = (address(&a[0]), address(&a[1]));
    if x.width != y.width {
        return Err(SqlError::invalid_parameter(format!("cannot {name} inet values of different sizes")));
    }
    Ok(Address { value: join(x.value, y.value), length: x.length.max(y.length), ..x }.inet())
}

fn moved(value: &Datum, by: &Datum, sign: i128) -> Result<Datum> {
    let address = address(value);
    let by = i128::from(by.expect_int().unwrap_or_default()) * sign;
    let moved = address.value.checked_add_signed(by).filter(|value| *value <= address.all());
    let value =
        moved.ok_or_else(|| SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "result is out of range"))?;
    Ok(Address { value, ..address }.inet())
}

fn distance(a: &[Datum]) -> Result<Datum> {
    let (x, y) = (address(&a[0]), address(&a[1]));
    if x.width != y.width {
        return Err(SqlError::invalid_parameter("cannot subtract inet values of different sizes"));
    }
    let distance = if x.value >= y.value {
        i64::try_from(x.value - y.value).ok()
    } else {
        u64::try_from(y.value - x.value).ok().and_then(|apart| 0_i64.checked_sub_unsigned(apart))
    };
    distance
        .map(Datum::Int)
        .ok_or_else(|| SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "result is out of range"))
}

fn with_length(a: &[Datum]) -> Result<Address> {
    let address = address(&a[0]);
    let length = match a[1].expect_int() {
        Some(-1) => Some(address.width),
        Some(length) => u32::try_from(length).ok().filter(|length| *length <= address.width),
        None => None,
    };
    let length = length.ok_or_else(|| {
        let wanted = a[1].expect_int().unwrap_or_default();
        SqlError::invalid_parameter(format!("invalid mask length: {wanted}"))
    })?;
    Ok(Address { length, ..address })
}

/// The smallest network that holds two others.
fn merged(a: &[Datum]) -> Result<Datum> {
    let (x, y) = (address(&a[0]), address(&a[1]));
    if x.width != y.width {
        return Err(SqlError::invalid_parameter("cannot merge addresses from different families"));
    }
    let same = (x.value ^ y.value).leading_zeros() - (128 - x.width);
    let length = same.min(x.length).min(y.length);
    Ok(Address { length, ..x }.network().cidr())
}

/// `abbrev(cidr)`: without octets that are zero anyway.
fn abbreviated(address: Address) -> String {
    if address.width != 32 {
        return format!("{}/{}", abbreviated_groups(address), address.length);
    }
    let octets = address.length.div_ceil(8).max(1) as usize;
    let bytes = (address.value as u32).to_be_bytes();
    let shown: Vec<String> = bytes[..octets].iter().map(u8::to_string).collect();
    format!("{}/{}", shown.join("."), address.length)
}

/// The groups of an IPv6 network that its mask reaches, and at least two. The longest run of zeros becomes `::`.
fn abbreviated_groups(address: Address) -> String {
    let count = address.length.div_ceil(16).max(2) as usize;
    let groups = Ipv6Addr::from(address.value).segments();
    let zeros = |from: usize| groups[from..count].iter().take_while(|group| **group == 0).count();
    let start = (0..count).min_by_key(|from| Reverse(zeros(*from))).unwrap_or(0);
    let end = start + zeros(start);
    let mut parts: Vec<String> = groups[..count].iter().map(|group| format!("{group:x}")).collect();
    if start == 0 && count > 6 && (end == 6 || (end == 5 && groups[5] == 0xffff)) {
        let bytes = address.value.to_be_bytes();
        let octets = &bytes[12..address.length.div_ceil(8).max(14) as usize];
        parts.truncate(6);
        parts.push(octets.iter().map(u8::to_string).collect::<Vec<_>>().join("."));
    }
    if start == end {
        parts.join(":")
    } else {
        format!("{}::{}", parts[..start].join(":"), parts[end..].join(":"))
    }
}

/// Before cluster version 6, `abbrev` left an IPv6 network as it is.
pub(super) const EARLIER: &[FunctionDef] = &[def("abbrev", &[C], Ty::Text, |_, a| {
    let address = address(&a[0]);
    Ok(Datum::from(if address.width == 32 { abbreviated(address) } else { address.show(true) }))
})];

fn holds(a: &Datum, b: &Datum, strictly: bool) -> Result<Datum> {
    let (a, b) = (address(a), address(b));
    Ok(Datum::Bool(a.holds(b) && !(strictly && a.length == b.length)))
}

pub(super) const CASTS: &[Cast] = &[
    Cast { from: C, to: I, context: Implicit, eval: |_, v, _| Ok(INET.value(expect_plain(v).bytes())) },
    Cast { from: I, to: C, context: Assignment, eval: |_, v, _| Ok(address(v).network().cidr()) },
    Cast { from: I, to: Ty::Text, context: Assignment, eval: |_, v, _| Ok(whole(v)) },
    Cast { from: I, to: Ty::Varchar, context: Assignment, eval: |_, v, _| Ok(whole(v)) },
    Cast {
        from: I,
        to: Ty::Char,
        context: Assignment,
        eval: |_, v, _| Ok(Datum::Char(address(v).show(true).as_str().into())),
    },
    Cast { from: C, to: Ty::Text, context: Assignment, eval: |_, v, _| Ok(whole(v)) },
];

comparisons!(&[I, I]);

pub(super) const OPERATORS: &[FunctionDef] = &[
    def("<<", &[I, I], Ty::Bool, |_, a| holds(&a[1], &a[0], true)),
    def("<<=", &[I, I], Ty::Bool, |_, a| holds(&a[1], &a[0], false)),
    def(">>", &[I, I], Ty::Bool, |_, a| holds(&a[0], &a[1], true)),
    def(">>=", &[I, I], Ty::Bool, |_, a| holds(&a[0], &a[1], false)),
    def("&&", &[I, I], Ty::Bool, |_, a| {
        let (x, y) = (address(&a[0]), address(&a[1]));
        Ok(Datum::Bool(x.holds(y) || y.holds(x)))
    }),
    def("~", &[I], I, |_, a| {
        let address = address(&a[0]);
        Ok(Address { value: !address.value & address.all(), ..address }.inet())
    }),
    def("&", &[I, I], I, |_, a| joined(a, "AND", |x, y| x & y)),
    def("|", &[I, I], I, |_, a| joined(a, "OR", |x, y| x | y)),
    def("+", &[I, Ty::Int8], I, |_, a| moved(&a[0], &a[1], 1)),
    def("+", &[Ty::Int8, I], I, |_, a| moved(&a[1], &a[0], 1)),
    def("-", &[I, Ty::Int8], I, |_, a| moved(&a[0], &a[1], -1)),
    def("-", &[I, I], Ty::Int8, |_, a| distance(a)),
];

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("abbrev", &[I], Ty::Text, |_, a| Ok(Datum::from(address(&a[0]).show(false)))),
    def("abbrev", &[C], Ty::Text, |_, a| Ok(Datum::from(abbreviated(address(&a[0]))))),
    def("broadcast", &[I], I, |_, a| {
        let address = address(&a[0]);
        Ok(Address { value: address.value | (address.all() & !address.mask()), ..address }.inet())
    }),
    def("family", &[I], Ty::Int4, |_, a| Ok(Datum::Int(if address(&a[0]).width == 32 { 4 } else { 6 }))),
    def("host", &[I], Ty::Text, |_, a| Ok(Datum::from(address(&a[0]).host()))),
    def("hostmask", &[I], I, |_, a| {
        let address = address(&a[0]);
        Ok(Address { value: address.all() & !address.mask(), length: address.width, ..address }.inet())
    }),
    def("netmask", &[I], I, |_, a| {
        let address = address(&a[0]);
        Ok(Address { value: address.mask(), length: address.width, ..address }.inet())
    }),
    def("masklen", &[I], Ty::Int4, |_, a| Ok(Datum::Int(i64::from(address(&a[0]).length)))),
    def("network", &[I], C, |_, a| Ok(address(&a[0]).network().cidr())),
    def("set_masklen", &[I, Ty::Int4], I, |_, a| Ok(with_length(a)?.inet())),
    def("set_masklen", &[C, Ty::Int4], C, |_, a| Ok(with_length(a)?.network().cidr())),
    def("inet_same_family", &[I, I], Ty::Bool, |_, a| {
        Ok(Datum::Bool(address(&a[0]).width == address(&a[1]).width))
    }),
    def("inet_merge", &[I, I], C, |_, a| merged(a)),
];
