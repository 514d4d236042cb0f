//! `time with time zone`: a time of day and the offset of its zone.
//!
//! Values sort by the moment in UTC, then from east to west.

use super::{Cast, PlainType, comparisons, expect_plain, malformed, number, ordered};
use crate::calendar::{US_PER_DAY, US_PER_SECOND};
use crate::cast::CastContext::{Assignment, Implicit};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::{parse_timetz, write_timetz};
use crate::func::{FunctionDef, Ty, def, of_timetz, zone_named};
use crate::state::SqlState;
use crate::types::{TypeCategory, TypeInfo};

pub(crate) static TIMETZ: PlainType = PlainType {
    info: TypeInfo {
        oid: 1266,
        array_oid: 1270,
        name: "timetz",
        array_name: "_timetz",
        sql_name: "time with time zone",
        len: 12,
        by_value: false,
        align: 'd',
        storage: 'p',
        category: TypeCategory::DateTime,
        preferred: false,
    },
    default_modifier: -1,
    has_hidden: false,
    read: |ctx, text| parse_timetz(ctx, text).map(|(us, offset)| bytes(us, offset)),
    write: |_, bytes| {
        let (us, offset) = parts(bytes);
        write_timetz(us, offset)
    },
    receive: |wire| {
        let (us, west) = wire.split_first_chunk::<8>().ok_or_else(|| malformed("timetz"))?;
        let west: [u8; 4] = west.try_into().map_err(|_| malformed("timetz"))?;
        let (us, west) = (i64::from_be_bytes(*us), i32::from_be_bytes(west));
        if !(0..=US_PER_DAY).contains(&us) || west.unsigned_abs() >= 16 * 3600 {
            return Err(SqlError::datetime_out_of_range("time"));
        }
        Ok(bytes(us, -west))
    },
    send: |bytes| {
        let (us, offset) = parts(bytes);
        [us.to_be_bytes().to_vec(), (-offset).to_be_bytes().to_vec()].concat()
    },
    fit: |bytes_of, digits, _| {
        let (us, offset) = parts(bytes_of);
        let unit = 10i64.pow(6 - digits.clamp(0, 6) as u32);
        Ok(bytes((us + unit / 2) / unit * unit, offset))
    },
    family: None,
    suffix: |digits| format!("({digits})"),
};

const Z: Ty = Ty::Plain(&TIMETZ);

/// The bytes of a time of day, and the seconds that its zone is east of UTC.
fn bytes(us: i64, offset: i32) -> Vec<u8> {
    let utc = us - i64::from(offset) * US_PER_SECOND;
    [ordered(utc), ordered(-i64::from(offset))].concat()
}

fn parts(bytes: &[u8]) -> (i64, i32) {
    let offset = -number(&bytes[8..]);
    (number(bytes) + offset * US_PER_SECOND, offset as i32)
}

fn of(value: &Datum) -> (i64, i32) {
    parts(expect_plain(value).bytes())
}

fn timetz(us: i64, offset: i32) -> Datum {
    TIMETZ.value(bytes(us, offset))
}

fn moved(value: &Datum, by: &Datum, sign: i64) -> Result<Datum> {
    let Datum::Interval(by) = by else { panic!("an interval was expected") };
    let (us, offset) = of(value);
    Ok(timetz((us + crate::func::time_shift(*by, sign < 0)?).rem_euclid(US_PER_DAY), offset))
}

#[cold]
fn out_of_range() -> SqlError {
    SqlError::new(SqlState::INVALID_TIME_ZONE_DISPLACEMENT_VALUE, "time zone displacement out of range")
}

/// The same moment in another zone.
fn in_zone(value: &Datum, offset: i32) -> Datum {
    let (us, own) = of(value);
    let utc = us - i64::from(own) * US_PER_SECOND;
    timetz((utc + i64::from(offset) * US_PER_SECOND).rem_euclid(US_PER_DAY), offset)
}

fn on_date(date: &Datum, time: &Datum) -> Result<Datum> {
    let Datum::Date(days) = date else { panic!("a date was expected") };
    let (us, offset) = of(time);
    let midnight = crate::cast::date_to_timestamp(*days)?;
    if midnight == i64::MIN || midnight == i64::MAX {
        return Ok(Datum::TimestampTz(midnight));
    }
    let at = midnight.checked_add(us - i64::from(offset) * US_PER_SECOND);
    crate::calendar::check_timestamp(at).map(Datum::TimestampTz)
}

fn named_zone(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let zone = zone_named(ctx, a[0].expect_str().unwrap_or_default())?;
    Ok(in_zone(&a[1], zone.offset_at(ctx.now())))
}

pub(super) const CASTS: &[Cast] = &[
    Cast {
        from: Ty::Time,
        to: Z,
        context: Implicit,
        eval: |ctx, v, _| {
            let Datum::Time(us) = v else { panic!("a time was expected") };
            Ok(timetz(*us, ctx.time_zone.offset_at(ctx.now())))
        },
    },
    Cast { from: Z, to: Ty::Time, context: Assignment, eval: |_, v, _| Ok(Datum::Time(of(v).0)) },
    Cast {
        from: Ty::TimestampTz,
        to: Z,
        context: Assignment,
        eval: |ctx, v, _| {
            let Datum::TimestampTz(at) = v else { panic!("a timestamp was expected") };
            if *at == i64::MIN || *at == i64::MAX {
                return Ok(Datum::Null);
            }
            let us = ctx.time_zone.to_local(*at).rem_euclid(US_PER_DAY);
            Ok(timetz(us, ctx.time_zone.offset_at(*at)))
        },
    },
];

/// A value as a number in the type's order, for frames of windows: its microseconds in UTC, less a fraction for its zone.
pub static TIMETZ_PLACE: FunctionDef = def("timetz_place", &[Z], Ty::Numeric, |_, a| {
    let (us, offset) = of(&a[0]);
    let place = i128::from(us - i64::from(offset) * US_PER_SECOND) * 1_000_000 - i128::from(offset);
    Ok(Datum::Numeric(crate::Decimal::from_parts(place, 6)))
});

/// An interval in the same unit. Its months and days do not move a time.
pub static TIMETZ_DISTANCE: FunctionDef = def("timetz_distance", &[Ty::Interval], Ty::Numeric, |_, a| {
    let Datum::Interval(by) = &a[0] else { panic!("an interval was expected") };
    if by.us < 0 {
        let message = "invalid preceding or following size in window function";
        return Err(SqlError::new(SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE, message));
    }
    Ok(Datum::Numeric(by.us.into()))
});

comparisons!(&[Z, Z]);

pub(super) const OPERATORS: &[FunctionDef] = &[
    def("+", &[Z, Ty::Interval], Z, |_, a| moved(&a[0], &a[1], 1)),
    def("+", &[Ty::Interval, Z], Z, |_, a| moved(&a[1], &a[0], 1)),
    def("-", &[Z, Ty::Interval], Z, |_, a| moved(&a[0], &a[1], -1)),
    def("+", &[Ty::Date, Z], Ty::TimestampTz, |_, a| on_date(&a[0], &a[1])),
    def("+", &[Z, Ty::Date], Ty::TimestampTz, |_, a| on_date(&a[1], &a[0])),
];

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("timezone", &[Z], Z, |ctx, a| Ok(in_zone(&a[0], ctx.time_zone.offset_at(ctx.now())))).stable(),
    def("timezone", &[Ty::Text, Z], Z, named_zone).stable(),
    def("timezone", &[Ty::Interval, Z], Z, |_, a| {
        let Datum::Interval(by) = &a[0] else { panic!("an interval was expected") };
        crate::func::check_finite_zone(*by)?;
        if by.months != 0 || by.days != 0 {
            return Err(SqlError::invalid_parameter("interval time zone must not include months or days"));
        }
        // PostgreSQL makes values of others that it can't read again.
        let offset = i32::try_from(by.us / US_PER_SECOND).ok().filter(|s| s.abs() < 16 * 3600);
        Ok(in_zone(&a[1], offset.ok_or_else(out_of_range)?))
    }),
    def("extract", &[Ty::Text, Z], Ty::Numeric, |_, a| {
        let (us, offset) = of(&a[1]);
        of_timetz(a[0].expect_str().unwrap_or_default(), us, offset)
    }),
    def("date_part", &[Ty::Text, Z], Ty::Float8, |_, a| {
        let (us, offset) = of(&a[1]);
        Ok(match of_timetz(a[0].expect_str().unwrap_or_default(), us, offset)? {
            Datum::Numeric(v) => Datum::Float8(v.to_f64()),
            other => other,
        })
    }),
    def("timestamptz", &[Ty::Date, Z], Ty::TimestampTz, |_, a| on_date(&a[0], &a[1])),
];
