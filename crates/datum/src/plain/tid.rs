//! `tid`: the name of a row, as a block and an offset.
//!
//! PostgreSQL has 32 bits for the block and 16 for the offset. A `ctid` is made of the primary key or of the
//! [row id](row_id) here, and two rows must never share one. A key that 48 bits can't hold therefore gets a *wide*
//! value: two numbers of 64 bits, of which the first has its highest bit set. Wide values have no binary form for
//! clients, and count as rows of the first page when they meet a range of pages.

use std::cmp::Ordering;

use super::{Cast, PlainType, comparisons, expect_plain, in_parentheses, keep, malformed};
use crate::cast::CastContext::Implicit;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::{FunctionDef, ScalarFn, Ty, def};
use crate::row_id;
use crate::types::{DataType, TypeCategory, TypeInfo};

pub(crate) static TID: PlainType = PlainType {
    info: TypeInfo {
        oid: 27,
        array_oid: 1010,
        name: "tid",
        array_name: "_tid",
        sql_name: "tid",
        len: 6,
        by_value: false,
        align: 's',
        storage: 'p',
        category: TypeCategory::User,
        preferred: false,
    },
    default_modifier: -1,
    has_hidden: false,
    read: |_, text| read(text).ok_or_else(|| SqlError::invalid_text("tid", text)),
    write: |_, bytes| write(bytes),
    receive: |wire| match wire.len() {
        6 => Ok([&[0; 4], &wire[..4], &[0; 6], &wire[4..]].concat()),
        16 if parts(wire).0 >= WIDE => Ok(wire.to_vec()),
        _ => Err(malformed("tid")),
    },
    send: |bytes| if parts(bytes).0 >= WIDE { bytes.to_vec() } else { [&bytes[4..8], &bytes[14..]].concat() },
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

pub(super) const T: Ty = Ty::Plain(&TID);
const TIDS: Ty = Ty::PlainArray(&TID);

/// The first block of wide values.
pub(super) const WIDE: u64 = 1 << 63;

/// The size of blocks. Offsets count from 1, because drivers take 0 for no row.
#[derive(Clone, Copy)]
pub(crate) struct Blocks {
    pub(super) rows: i64,
    /// Integer keys from this magnitude on are wide.
    pub(super) keys: i64,
    /// Keys below 1, and pairs that overflow a block, have the odd blocks. Otherwise they have the upper half of all
    /// blocks, which no size of a table could cover.
    alternates: bool,
    /// No row has offset 1 in a block after the first. Programs bound ranges of pages by such values, and a query does
    /// not tell whether its bound is a page or a row. Offsets then go up to `rows + 1`.
    spares_starts: bool,
}

/// Offsets have 15 bits, because some drivers read them with a sign, and would then name a row of the block before.
pub(crate) const LOW: Blocks =
    Blocks { rows: 32_766, keys: 32_766 * (NEGATIVE - 2), alternates: true, spares_starts: true };
/// The blocks of clusters at version 5.
pub(crate) const SHORT: Blocks = Blocks { rows: 32_767, keys: 32_767 * (NEGATIVE - 2), ..LONG };
/// The blocks of clusters before version 5.
pub(crate) const LONG: Blocks =
    Blocks { rows: 65_535, keys: 1 << 46, alternates: false, spares_starts: false };

/// A block and an offset.
pub(super) type Place = (u64, u64);

impl Blocks {
    /// Block `number` of the first or the second series.
    fn block(self, number: i64, is_second: bool) -> u64 {
        let (step, second) = if self.alternates { (2, 1) } else { (1, NEGATIVE) };
        (number * step + i64::from(is_second) * second) as u64
    }

    /// Moves a row from the start of its block to the end of the block before. The order of rows stays.
    fn off_start(self, place: Place) -> Place {
        match place {
            (block @ 1..WIDE, 1) if self.spares_starts => (block - 1, self.rows as u64 + 1),
            _ => place,
        }
    }

    /// Undoes [`Self::off_start`].
    fn unmoved(self, (block, offset): Place) -> Place {
        let is_moved = self.spares_starts && block < WIDE && offset == self.rows as u64 + 1;
        if is_moved { (block + 1, 1) } else { (block, offset) }
    }

    /// The place of a key of one integer.
    pub(super) fn of_integer(self, n: i64) -> Place {
        let Blocks { rows, keys, .. } = self;
        self.off_start(match n {
            1.. if n < keys => (self.block((n - 1) / rows, false), ((n - 1) % rows + 1) as u64),
            ..1 if n >= -keys => (self.block(-n / rows, true), (1 - n % rows) as u64),
            _ => (WIDE, n as u64),
        })
    }

    /// The place of a key of two integers; `None` if it is wide.
    pub(super) fn of_pair(self, a: i64, b: i64) -> Option<Place> {
        let fits = (0..NEGATIVE).contains(&a) && (0..65_535.min(2 * self.rows)).contains(&b);
        // A block has the rows of one `a` only, so that its range reads no others.
        let first = 1 + i64::from(self.spares_starts);
        let place = fits.then(|| (self.block(a, b >= self.rows), (b % self.rows + first) as u64));
        place.filter(|(block, _)| *block < u64::from(u32::MAX))
    }

    /// The place of a row of a table without a primary key.
    pub(super) fn of_row_id(self, id: i64) -> Place {
        self.off_start(row_id::place(id, self.rows as u64).unwrap_or((WIDE, id as u64)))
    }
}

pub(super) fn stored(block: u64, offset: u64) -> Vec<u8> {
    [block.to_be_bytes(), offset.to_be_bytes()].concat()
}

pub(super) fn parts(bytes: &[u8]) -> Place {
    let whole = u128::from_be_bytes(bytes.try_into().expect("a tid has sixteen bytes"));
    ((whole >> 64) as u64, whole as u64)
}

fn write(bytes: &[u8]) -> String {
    let (block, offset) = parts(bytes);
    format!("({block},{offset})")
}

fn read(text: &str) -> Option<Vec<u8>> {
    let (block, offset) = text.split_once('(')?.1.split_once(')')?.0.split_once(',')?;
    let block = block.trim_start();
    let block = block.parse::<u64>().ok().or_else(|| Some(u64::from(block.parse::<i32>().ok()? as u32)))?;
    let offset: u64 = offset.trim_start().parse().ok()?;
    let is_narrow = u32::try_from(block).is_ok() && u16::try_from(offset).is_ok();
    (is_narrow || block >= WIDE).then(|| stored(block, offset))
}

/// The `ctid` of a row. `digest` stands for keys that are not small whole numbers.
pub(crate) fn of_key(key: &[Datum], blocks: Blocks, digest: fn(&[Datum]) -> u128) -> Datum {
    let place = match *key {
        [Datum::Null, ..] => return Datum::Null,
        [Datum::Int(n)] => Some(blocks.of_integer(n)),
        [Datum::Int(a), Datum::Int(b)] => blocks.of_pair(a, b),
        _ => None,
    };
    let (block, offset) = place.unwrap_or_else(|| {
        let digest = digest(key);
        ((digest >> 64) as u64 | WIDE, digest as u64)
    });
    TID.value(stored(block, offset))
}

/// The `ctid` of a row of a table without a primary key.
fn of_row_id(id: &Datum, blocks: Blocks) -> Datum {
    let Some(id) = id.expect_int() else { return Datum::Null };
    let (block, offset) = blocks.of_row_id(id);
    TID.value(stored(block, offset))
}

/// The only row id that a row with this `ctid` can have.
fn row_id_of(value: &Datum, blocks: Blocks) -> i64 {
    match blocks.unmoved(parts(expect_plain(value).bytes())) {
        (WIDE.., offset) => offset as i64,
        (block, offset) => row_id::at(block, offset, blocks.rows as u64),
    }
}

/// Refuses to send a wide `tid` to a client in the binary format, also within an array or a row. Drivers read six bytes
/// of it, and would then name another row or none.
///
/// # Errors
/// 0A000.
#[inline]
pub fn check_binary_tids(value: &Datum) -> Result<()> {
    match value {
        Datum::Plain(tid) if tid.is_of(&TID) && parts(tid.bytes()).0 >= WIDE => {
            Err(SqlError::unsupported("the binary format of a ctid that does not fit six bytes")
                .with_hint("Select ctid::text, or use a table with an integer primary key or a new one without a primary key."))
        }
        Datum::Array(array) => array.elements().iter().try_for_each(check_binary_tids),
        Datum::Record(fields) => fields.iter().try_for_each(check_binary_tids),
        _ => Ok(()),
    }
}

/// The order of `<` and `>`. Programs cut a table into ranges of pages, and exactly one range must have each row.
pub(super) fn order(left: Place, right: Place) -> Result<Ordering> {
    match (left.0 >= WIDE, right.0 >= WIDE) {
        (true, false) if right <= (0, 1) => Ok(Ordering::Greater),
        // No row has such a value, so it is the bound of a range.
        (true, false) if matches!(right.1, 0 | 65_535) || right.0 == u64::from(u32::MAX) => {
            Ok(Ordering::Less)
        }
        // It may also be the last row of a batch in the order of ORDER BY, where wide values come last.
        (true, false) => {
            Err(SqlError::unsupported("comparing a ctid that does not fit six bytes with one that does")
                .with_hint("Bound ranges by pages, as in ctid < '(100,0)', or go on from a primary key."))
        }
        (false, true) => order(right, left).map(Ordering::reverse),
        _ => Ok(left.cmp(&right)),
    }
}

/// The order for [`LOW`] blocks. Their rows leave offset 1 free, so a wide value takes it for the bound of a range too.
pub(super) fn cut(left: Place, right: Place) -> Result<Ordering> {
    let beside = |place: Place, other: Place| match place {
        (block @ 1..WIDE, 1) if other.0 >= WIDE => (block, 0),
        _ => place,
    };
    order(beside(left, right), beside(right, left))
}

/// Like [`cut`], but it never fails. A value inside a page may be a row's, which ORDER BY puts before the wide ones. If
/// the table has only wide rows, that value can only be a bound, and the rows lie before it.
fn rank(left: &Datum, right: &Datum, only_wide: &Datum) -> Datum {
    if left.is_null() || right.is_null() {
        return Datum::Null;
    }
    let [left, right] = [left, right].map(|value| parts(expect_plain(value).bytes()));
    let inside = if only_wide.expect_bool() == Some(true) { right.cmp(&left) } else { left.cmp(&right) };
    Datum::Int(cut(left, right).unwrap_or(inside) as i64)
}

/// The number of blocks in each series.
pub(super) const NEGATIVE: i64 = 1 << 31;

/// The only key of one whole number that a row with this `ctid` can have.
fn key_of(value: &Datum, blocks: Blocks) -> i64 {
    let Blocks { rows, alternates, .. } = blocks;
    let (block, offset) = blocks.unmoved(parts(expect_plain(value).bytes()));
    let (number, is_second) = match block as i64 {
        ..0 => return offset as i64,
        block if alternates => (block / 2, block % 2 == 1),
        block => (block % NEGATIVE, block >= NEGATIVE),
    };
    if is_second { 1 - number * rows - offset as i64 } else { number * rows + offset as i64 }
}

/// Unlike in PostgreSQL the cast is implicit, because programs for release 0.2 use `ctid` as text.
pub(super) const CASTS: &[Cast] = &[Cast {
    from: T,
    to: Ty::Text,
    context: Implicit,
    eval: |_, v, _| Ok(Datum::text(write(expect_plain(v).bytes()))),
}];

comparisons!(&[T, T]);

/// The implicit cast would make `||` with a text ambiguous.
pub(super) const OPERATORS: &[FunctionDef] =
    &[def("||", &[T, Ty::Text], Ty::Text, JOIN), def("||", &[Ty::Text, T], Ty::Text, JOIN)];

const JOIN: ScalarFn = |_, parts| {
    let text = |part: &Datum| match part {
        Datum::Plain(tid) => write(tid.bytes()),
        text => text.expect_str().unwrap_or_default().to_owned(),
    };
    Ok(Datum::text(parts.iter().map(text).collect::<String>()))
};

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("meridian_low_ctid_key", &[T], Ty::Int8, |_, a| Ok(Datum::Int(key_of(&a[0], LOW)))),
    def("meridian_low_row_ctid", &[Ty::Int8], T, |_, a| Ok(of_row_id(&a[0], LOW))),
    def("meridian_low_row_ctid_key", &[T], Ty::Int8, |_, a| Ok(Datum::Int(row_id_of(&a[0], LOW)))),
    // Only for `ctid::text::point`: the offset of a wide value fits no page.
    def("meridian_tid_on_page", &[T], T, |_, a| {
        let (block, offset) = parts(expect_plain(&a[0]).bytes());
        Ok(TID.value(stored(if block >= WIDE { 0 } else { block }, offset)))
    }),
    def("meridian_tid_cut", &[T, T], Ty::Int4, |_, a| {
        let [left, right] = [0, 1].map(|at| parts(expect_plain(&a[at]).bytes()));
        cut(left, right).map(|order| Datum::Int(order as i64))
    }),
    def("meridian_tid_rank", &[T, T, Ty::Bool], Ty::Int4, |_, a| Ok(rank(&a[0], &a[1], &a[2]))),
    // ANY and ALL of an empty array have an answer for NULL too.
    def("meridian_tid_ranks", &[TIDS, T, Ty::Bool], Ty::Int4Array, |_, a| {
        let Datum::Array(bounds) = &a[0] else { return Ok(Datum::Null) };
        Ok(Datum::Array(bounds.mapped(DataType::Int4, |bound| rank(bound, &a[1], &a[2])).into()))
    })
    .on_null(),
    def("meridian_short_ctid_key", &[T], Ty::Int8, |_, a| Ok(Datum::Int(key_of(&a[0], SHORT)))),
    def("meridian_short_row_ctid", &[Ty::Int8], T, |_, a| Ok(of_row_id(&a[0], SHORT))),
    def("meridian_short_row_ctid_key", &[T], Ty::Int8, |_, a| Ok(Datum::Int(row_id_of(&a[0], SHORT)))),
    def("meridian_ctid_key", &[T], Ty::Int8, |_, a| Ok(Datum::Int(key_of(&a[0], LONG)))),
    def("meridian_row_ctid", &[Ty::Int8], T, |_, a| Ok(of_row_id(&a[0], LONG))),
    def("meridian_row_ctid_key", &[T], Ty::Int8, |_, a| Ok(Datum::Int(row_id_of(&a[0], LONG)))),
    def("meridian_tid_order", &[T, T], Ty::Int4, |_, a| {
        order(parts(expect_plain(&a[0]).bytes()), parts(expect_plain(&a[1]).bytes()))
            .map(|order| Datum::Int(order as i64))
    }),
    // The newest version of a row has the `ctid` of the older ones.
    def("currtid2", &[Ty::Text, T], T, |_, a| Ok(a[1].clone())),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_found_again_by_its_ctid() {
        for blocks @ Blocks { rows, keys, .. } in [LOW, SHORT, LONG] {
            for edge in [0, rows, -rows, keys, -keys, i64::MAX - 2, i64::MIN + 2] {
                for n in edge - 2..=edge + 2 {
                    assert_eq!(key_of(&of_key(&[Datum::Int(n)], blocks, |_| 0), blocks), n);
                }
            }
        }
    }

    #[test]
    fn no_row_starts_a_later_block() {
        for n in 1..3 * LOW.rows {
            let id = row_id::narrow(0, n as u64);
            assert_eq!(row_id_of(&of_row_id(&Datum::Int(id), LOW), LOW), id);
            let places = [LOW.of_integer(n), LOW.of_integer(1 - n), LOW.of_row_id(id)];
            for (block, offset) in places.into_iter().chain(LOW.of_pair(1, n - 1)) {
                assert!((1..=32_767).contains(&offset) && (block == 0 || offset > 1), "{n}");
            }
        }
    }
}
