//! From the values of a sample to what the planner knows of a column.
//!
//! The measures are PostgreSQL's, so that `pg_stats` says the same of the same rows.

use meridian_catalog::ColumnStatistics;
use meridian_datum::large::StandIn;
use meridian_datum::{DataType, Datum, is_key_type};

/// Longer values are neither common values nor bounds: they would make the statistics large.
const WIDE: usize = 1024;
/// A column with more distinct values than this part of the rows gets new ones with new rows.
const GROWS: f64 = 0.1;

/// How often a value came.
struct Run {
    value: usize,
    count: usize,
}

/// What `values`, those of a sample in the order of the primary key, say of a column of a table of `total` rows.
pub(super) fn of_column(
    ty: &DataType,
    values: Vec<Datum>,
    total: f64,
    target: usize,
    may_be_common: &dyn Fn(&Datum) -> bool,
) -> ColumnStatistics {
    let sampled = values.len() as f64;
    let mut present: Vec<(Datum, usize)> =
        values.into_iter().enumerate().map(|(at, v)| (v, at)).filter(|(v, _)| !v.is_null()).collect();
    let null_fraction = if sampled > 0.0 { 1.0 - present.len() as f64 / sampled } else { 0.0 };
    if present.is_empty() {
        let width = fixed_width(ty).unwrap_or_default() as f64;
        return ColumnStatistics { null_fraction, width, ..ColumnStatistics::default() };
    }
    let width = present.iter().map(|(v, _)| width(ty, v)).sum::<usize>() as f64 / present.len() as f64;
    let mut found = ColumnStatistics { null_fraction, width, ..ColumnStatistics::default() };
    if !is_key_type(ty) {
        return found;
    }
    let all = present.len();
    // Correlation is about positions among the values that there are.
    present.iter_mut().enumerate().for_each(|(at, (_, position))| *position = at);
    present.retain(|(v, _)| v.heap_size() <= WIDE && StandIn::of(v).is_none());
    let wide = all - present.len();
    present.sort();
    let runs = runs(&present);
    let repeated = runs.iter().filter(|r| r.count > 1).count();
    let once = runs.len() - repeated + wide;
    found.distinct = estimate(runs.len() + wide, once, all as f64, sampled, total, null_fraction);
    let mut common: Vec<&Run> =
        runs.iter().filter(|r| r.count > 1 && may_be_common(&present[r.value].0)).collect();
    common.sort_by_key(|r| std::cmp::Reverse(r.count));
    let is_whole = common.len() == runs.len() && wide == 0 && found.distinct > 0.0 && common.len() <= target;
    common.truncate(target);
    if !is_whole {
        let counts: Vec<usize> = common.iter().map(|r| r.count).collect();
        let distinct = found.distinct_of(total);
        common.truncate(significant(&counts, distinct, null_fraction, sampled, total));
    }
    found.common = common.iter().map(|r| (present[r.value].0.clone(), r.count as f64 / sampled)).collect();
    let is_common: Vec<usize> = common.iter().map(|r| r.value).collect();
    found.bounds = bounds(&present, &runs, &is_common, target);
    found.correlation = correlation(&present);
    found
}

/// Distinct rows of a sample of a table of `total` rows, as [`ColumnStatistics::distinct`] has them.
pub(super) fn distinct(mut rows: Vec<Vec<Datum>>, total: f64) -> f64 {
    let sampled = rows.len() as f64;
    rows.sort();
    let (mut distinct, mut once) = (0, 0);
    for run in rows.chunk_by(|a, b| a == b) {
        distinct += 1;
        once += usize::from(run.len() == 1);
    }
    estimate(distinct, once, sampled, sampled, total, 0.0)
}

/// Equal values of sorted ones.
fn runs(sorted: &[(Datum, usize)]) -> Vec<Run> {
    let mut value = 0;
    let chunks = sorted.chunk_by(|a, b| a.0 == b.0);
    chunks
        .map(|run| {
            let first = value;
            value += run.len();
            Run { value: first, count: run.len() }
        })
        .collect()
}

/// Distinct values of the table, from those of its sample and from how many of these came once.
fn estimate(distinct: usize, once: usize, present: f64, sampled: f64, total: f64, null_fraction: f64) -> f64 {
    if once == distinct {
        // No value came twice: they are a key, or nearly.
        return -(1.0 - null_fraction);
    }
    as_stored(haas_stokes(distinct, once, present, total * present / sampled), total)
}

/// The estimator Duj1 of Haas and Stokes, for a sample of `present` out of `all` values.
pub(super) fn haas_stokes(distinct: usize, once: usize, present: f64, all: f64) -> f64 {
    let (d, f1) = (distinct as f64, once as f64);
    (present * d / ((present - f1) + f1 * present / all)).clamp(d, all.max(d)).round()
}

/// A number of distinct values as [`ColumnStatistics::distinct`] has it.
pub(super) fn as_stored(distinct: f64, total: f64) -> f64 {
    if distinct > GROWS * total { -(distinct / total) } else { distinct }
}

/// How many of the most common values of a sample are more common than the others beyond chance: by two standard deviations
/// of how often a value of that frequency is drawn.
fn significant(counts: &[usize], distinct: f64, null_fraction: f64, sampled: f64, total: f64) -> usize {
    if sampled >= total || total <= 1.0 {
        return counts.len();
    }
    let mut kept = counts.len();
    let mut sum: usize = counts.iter().sum();
    while let Some(&last) = counts[..kept].last() {
        sum -= last;
        let others = (distinct - (kept as f64 - 1.0)).max(1.0);
        let average = (1.0 - sum as f64 / sampled - null_fraction).clamp(0.0, 1.0) / others;
        let in_table = total * last as f64 / sampled;
        let variance =
            sampled * in_table * (total - in_table) * (total - sampled) / (total * total * (total - 1.0));
        if last as f64 > average * sampled + 2.0 * variance.max(0.0).sqrt() + 0.5 {
            break;
        }
        kept -= 1;
    }
    kept
}

/// Values that divide those that are not common into `target` parts.
fn bounds(sorted: &[(Datum, usize)], runs: &[Run], common: &[usize], target: usize) -> Vec<Datum> {
    let others: Vec<&Run> = runs.iter().filter(|r| !common.contains(&r.value)).collect();
    let count = others.len().min(target + 1);
    if count < 2 {
        return Vec::new();
    }
    let values: Vec<usize> = others.iter().flat_map(|r| r.value..r.value + r.count).collect();
    (0..count).map(|at| sorted[values[at * (values.len() - 1) / (count - 1)]].0.clone()).collect()
}

/// How far the order of the values is that of their positions.
fn correlation(sorted: &[(Datum, usize)]) -> Option<f64> {
    let n = sorted.len() as f64;
    if sorted.len() < 2 {
        return None;
    }
    // Both are the numbers from 0 to n - 1 in some order, so that their sums are known.
    let sum = (n - 1.0) * n / 2.0;
    let squares = (n - 1.0) * n * (2.0 * n - 1.0) / 6.0;
    let products: f64 =
        sorted.iter().enumerate().map(|(at, (_, position))| at as f64 * *position as f64).sum();
    Some((n * products - sum * sum) / (n * squares - sum * sum))
}

/// Bytes of a value as PostgreSQL stores it.
fn width(ty: &DataType, value: &Datum) -> usize {
    let of_bytes = |n: usize| n + if n < 127 { 1 } else { 4 };
    if let Some(large) = StandIn::of(value) {
        return of_bytes(large.reference.bytes());
    }
    fixed_width(ty).unwrap_or_else(|| match value {
        Datum::Text(s) | Datum::Char(s) => of_bytes(s.len()),
        Datum::Bytea(b) => of_bytes(b.len()),
        Datum::Numeric(d) => 3 + 2 * groups_of_digits(&d.to_string()),
        other => other.heap_size().max(4),
    })
}

/// Bytes of every value of a type; `None` where they differ.
fn fixed_width(ty: &DataType) -> Option<usize> {
    Some(match ty.base() {
        DataType::Bool | DataType::InternalChar => 1,
        DataType::Int2 => 2,
        DataType::Int4 | DataType::Float4 | DataType::Date | DataType::Oid => 4,
        DataType::Int8 | DataType::Float8 | DataType::Time | DataType::Timestamp | DataType::TimestampTz => 8,
        DataType::Uuid | DataType::Interval => 16,
        DataType::Name => 64,
        _ => return None,
    })
}

/// Groups of four digits, counted from the point, without those of zeros at either end.
fn groups_of_digits(number: &str) -> usize {
    let (whole, fraction) = number.trim_start_matches('-').split_once('.').unwrap_or((number, ""));
    let fraction = fraction.trim_end_matches('0');
    let whole = whole.trim_start_matches(['0', '-']);
    if fraction.is_empty() {
        let zeros = whole.len() - whole.trim_end_matches('0').len();
        return whole.len().div_ceil(4) - (zeros / 4).min(whole.len().div_ceil(4));
    }
    whole.len().div_ceil(4) + fraction.len().div_ceil(4)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ints(values: impl IntoIterator<Item = i64>) -> Vec<Datum> {
        values.into_iter().map(Datum::Int).collect()
    }

    #[test]
    fn a_key_has_bounds_and_no_common_values() {
        let found = of_column(&DataType::Int4, ints(1..=1000), 1000.0, 100, &|_| true);
        assert_eq!((found.distinct, found.correlation, found.common.len()), (-1.0, Some(1.0), 0));
        assert_eq!(found.bounds.len(), 101);
        assert_eq!((&found.bounds[0], &found.bounds[100]), (&Datum::Int(1), &Datum::Int(1000)));
        let back = of_column(&DataType::Int4, ints((1..=1000).rev()), 1000.0, 100, &|_| true);
        assert_eq!(back.correlation, Some(-1.0));
    }

    #[test]
    fn few_values_are_all_common() {
        let mut values = ints((0..1000).map(|n| i64::from(n % 4 == 0)));
        values.extend(vec![Datum::Null; 1000]);
        let found = of_column(&DataType::Int4, values, 2000.0, 100, &|_| true);
        assert_eq!((found.distinct, found.null_fraction), (2.0, 0.5));
        assert_eq!(found.common, [(Datum::Int(0), 0.375), (Datum::Int(1), 0.125)]);
        assert!(found.bounds.is_empty());
    }

    /// A sample of a tenth: each of 1000 values came about three times, none is more common than others.
    #[test]
    fn values_that_are_alike_are_not_common() {
        let found =
            of_column(&DataType::Int4, ints((0..3000).map(|n| n * 7 % 1000)), 30_000.0, 100, &|_| true);
        assert_eq!((found.distinct, found.common.len()), (1000.0, 0));
        let half = ints((0..3000).map(|n| if n % 2 == 0 { -1 } else { n }));
        let found = of_column(&DataType::Int4, half, 30_000.0, 100, &|_| true);
        assert_eq!(found.common, [(Datum::Int(-1), 0.5)]);
        // The sample has 1,500 values once, of a tenth of the rows.
        assert_eq!(found.distinct, 2729.0);
    }

    #[test]
    fn columns_together_have_distinct_values_too() {
        let rows = (0..100).map(|n| ints([n % 2, n % 5])).collect();
        assert_eq!(distinct(rows, 100.0), 10.0);
        assert_eq!(distinct((0..100).map(|n| ints([n, 0])).collect(), 100.0), -1.0);
    }
}
