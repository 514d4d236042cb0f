//! The times that an expression of constants may be, whatever the session's time zone.
//!
//! `date '2025-01-01'` as an instant, or an instant plus a day, is no constant, and a kept plan must serve every zone. But
//! all its values lie close together, which rules out most partitions before they are planned.

use meridian_datum::calendar::US_PER_DAY;
use meridian_datum::{DataType, Datum};

use crate::expr::Expr;

/// A zone is less than so many days off UTC. A POSIX rule may have an offset of up to a week.
const ZONE_DAYS: i64 = 8;

/// The mean length of a month.
const US_PER_MONTH: i64 = 2_629_746_000_000;

/// Any number of months is less than so many days off its mean length.
const MONTH_DAYS: i64 = 10;

/// The least and the greatest value of `e` as it compares with values of `ty`; `None` if they are unknown.
pub(super) fn time_range(e: &Expr, ty: &DataType) -> Option<(Datum, Datum)> {
    let (us, days) = around(e)?;
    let slack = (days + zone_days(&e.ty(), ty)).checked_mul(US_PER_DAY)?;
    let (low, high) = (us.checked_sub(slack)?, us.checked_add(slack)?);
    let day = |us: i64| i32::try_from(us.div_euclid(US_PER_DAY)).ok();
    if ty.same_type(&DataType::Date) {
        Some((Datum::Date(day(low)?), Datum::Date(day(high)? + 1)))
    } else if ty.same_type(&DataType::Timestamp) {
        Some((Datum::Timestamp(low), Datum::Timestamp(high)))
    } else {
        is_instant(ty).then_some((Datum::TimestampTz(low), Datum::TimestampTz(high)))
    }
}

fn is_instant(ty: &DataType) -> bool {
    ty.same_type(&DataType::TimestampTz)
}

fn is_time(ty: &DataType) -> bool {
    is_instant(ty) || ty.same_type(&DataType::Timestamp) || ty.same_type(&DataType::Date)
}

fn zone_days(from: &DataType, to: &DataType) -> i64 {
    if is_instant(from) == is_instant(to) { 0 } else { ZONE_DAYS }
}

/// A time in microseconds, and the days by which the value of `e` may be off it.
fn around(e: &Expr) -> Option<(i64, i64)> {
    match e {
        Expr::Const(Datum::Timestamp(i64::MIN | i64::MAX) | Datum::TimestampTz(i64::MIN | i64::MAX), _) => {
            None
        }
        Expr::Const(Datum::Timestamp(us) | Datum::TimestampTz(us), _) => Some((*us, 0)),
        // The infinities overflow.
        Expr::Const(Datum::Date(day), _) => Some((i64::from(*day).checked_mul(US_PER_DAY)?, 0)),
        // A cast may also cut off the time of day, or round it.
        Expr::Cast { input, from, to, .. } if is_time(from) && is_time(to) => {
            around(input).map(|(us, days)| (us, days + zone_days(from, to) + 1))
        }
        Expr::Call { function, args } if matches!(function.def.name, "+" | "-") => {
            let [time, Expr::Const(Datum::Interval(span), _)] = args.as_slice() else { return None };
            let (us, mut days) = around(time)?;
            // Months and days are each added in local time.
            let local = if is_instant(&time.ty()) { 2 * ZONE_DAYS } else { 0 };
            days += if span.months == 0 { 0 } else { local + MONTH_DAYS };
            days += if span.days == 0 { 0 } else { local };
            let length = i64::from(span.months)
                .checked_mul(US_PER_MONTH)?
                .checked_add(i64::from(span.days).checked_mul(US_PER_DAY)?)?
                .checked_add(span.us)?;
            let moved =
                if function.def.name == "+" { us.checked_add(length) } else { us.checked_sub(length) };
            Some((moved?, days))
        }
        _ => None,
    }
}
