//! Ordered-set aggregates: `percentile_cont(0.5) WITHIN GROUP (ORDER BY x)` and its kin.
//!
//! ```text
//!   percentile_cont, percentile_disc, mode    sorted values come in; the fraction stands before them
//!   rank, dense_rank, percent_rank, cume_dist    where a row would stand that is not there: rows are counted as they come
//! ```
//! The arguments of a row are the direct ones, then those that are ordered by.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use crate::agg::registry::{AggregateFn, Kind};
use crate::agg::state::State;
use crate::array::ArrayValue;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::{add_spans, resolve_common_type, scaled_by};
use crate::state::SqlState;
use crate::types::DataType;

/// Which of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum OrderedSet {
    /// `percentile_disc`: a value that is there.
    Discrete,
    /// `percentile_cont`: one between two of them.
    Continuous,
    /// The most frequent value.
    Mode,
    Rank,
    DenseRank,
    PercentRank,
    CumeDist,
}

/// The direction of a key: descending, and NULLs first.
pub(crate) type KeyOrder = (bool, bool);

/// Where a row would stand among others.
#[derive(Clone, Debug, Default)]
pub(super) struct Standing {
    before: i64,
    peers: i64,
    all: i64,
    /// The different rows before it, where they are asked for.
    distinct: BTreeSet<Vec<Datum>>,
}

impl Standing {
    pub(super) fn heap_size(&self) -> usize {
        self.distinct.iter().flatten().map(|d| d.heap_size() + size_of::<Datum>()).sum()
    }
}

fn kind(name: &str) -> Option<(OrderedSet, &'static str)> {
    Some(match name {
        "percentile_disc" => (OrderedSet::Discrete, "percentile_disc"),
        "percentile_cont" => (OrderedSet::Continuous, "percentile_cont"),
        "mode" => (OrderedSet::Mode, "mode"),
        "rank" => (OrderedSet::Rank, "rank"),
        "dense_rank" => (OrderedSet::DenseRank, "dense_rank"),
        "percent_rank" => (OrderedSet::PercentRank, "percent_rank"),
        "cume_dist" => (OrderedSet::CumeDist, "cume_dist"),
        _ => return None,
    })
}

/// Whether a name is always that of an ordered-set aggregate. `rank` and its kin are window functions, too.
pub fn is_ordered_set(name: &str) -> bool {
    matches!(name, "percentile_disc" | "percentile_cont" | "mode")
}

/// The aggregate that a call with WITHIN GROUP means, by the types of its direct arguments and of its keys.
///
/// # Errors
/// 42883 where there is none.
pub fn lookup_ordered_set(
    name: &str,
    direct: &[DataType],
    keys: &[DataType],
    order: Vec<KeyOrder>,
) -> Result<AggregateFn> {
    use DataType as D;
    let missing = |hint: String| {
        let list: Vec<String> = direct.iter().chain(keys).map(|a| a.without_modifier().to_string()).collect();
        let message = format!("function {name}({}) does not exist", list.join(", "));
        SqlError::new(SqlState::UNDEFINED_FUNCTION, message).with_hint(hint)
    };
    let usual =
        "No function matches the given name and argument types. You might need to add explicit type casts.";
    let Some((set, name)) = kind(name) else { return Err(missing(usual.to_owned())) };
    let made = |arg_types, result_type| {
        Ok(AggregateFn { kind: Kind::OrderedSet(set), name, arg_types, result_type, order: order.clone() })
    };
    let plain = |ty: &DataType| if *ty == D::Unknown { D::Text } else { ty.without_modifier() };
    let of_many = |result: DataType, is_many: bool| if is_many { D::array(result) } else { result };
    match (set, direct, keys) {
        (OrderedSet::Mode, [], [key]) => made(vec![plain(key)], plain(key)),
        (OrderedSet::Discrete | OrderedSet::Continuous, [fraction], [key]) => {
            let is_many = fraction.is_array();
            let is_number = |ty: &DataType| ty.is_number() || *ty == D::Unknown;
            if !is_many && !is_number(fraction) {
                return Err(missing(usual.to_owned()));
            }
            let key = match set {
                OrderedSet::Discrete => plain(key),
                _ if matches!(key, D::Interval | D::Time) => D::Interval,
                _ if is_number(key) => D::Float8,
                _ => return Err(missing(usual.to_owned())),
            };
            made(vec![of_many(D::Float8, is_many), key.clone()], of_many(key, is_many))
        }
        (OrderedSet::Discrete | OrderedSet::Continuous | OrderedSet::Mode, ..) => {
            Err(missing(usual.to_owned()))
        }
        (_, direct, keys) if direct.len() != keys.len() => Err(missing(format!(
            "To use the hypothetical-set aggregate {name}, the number of hypothetical direct arguments (here {}) must \
             match the number of ordering columns (here {}).",
            direct.len(),
            keys.len()
        ))),
        (_, direct, keys) => {
            // Without a common type, the caller's cast to the key's type reports the mismatch.
            let common = |(key, value): (&DataType, &DataType)| {
                let both = resolve_common_type("WITHIN GROUP", &[key.clone(), value.clone()]);
                plain(both.as_ref().unwrap_or(key))
            };
            let keys: Vec<DataType> = keys.iter().zip(direct).map(common).collect();
            let result = match set {
                OrderedSet::Rank | OrderedSet::DenseRank => D::Int8,
                _ => D::Float8,
            };
            made([keys.clone(), keys].concat(), result)
        }
    }
}

fn compare(a: &[Datum], b: &[Datum], order: &[KeyOrder]) -> Ordering {
    for ((a, b), (descending, nulls_first)) in a.iter().zip(b).zip(order) {
        let by_key = match (a.is_null(), b.is_null()) {
            (true, true) => Ordering::Equal,
            (true, false) if *nulls_first => Ordering::Less,
            (true, false) => Ordering::Greater,
            (false, true) if *nulls_first => Ordering::Greater,
            (false, true) => Ordering::Less,
            (false, false) if *descending => b.cmp(a),
            (false, false) => a.cmp(b),
        };
        if by_key != Ordering::Equal {
            return by_key;
        }
    }
    Ordering::Equal
}

impl AggregateFn {
    pub(super) fn ordered_state(set: OrderedSet) -> State {
        match set {
            OrderedSet::Discrete | OrderedSet::Continuous | OrderedSet::Mode => State::Values(Vec::new()),
            _ => State::Standing(Box::default()),
        }
    }

    /// Takes a row: of sorted values after their fraction, which is kept once.
    pub(super) fn gather(values: &mut Vec<Datum>, args: &[Datum]) {
        let (value, direct) = args.split_last().expect("an ordered set has values");
        if value.is_null() {
            return;
        }
        if values.is_empty() {
            values.extend_from_slice(direct);
        }
        values.push(value.clone());
    }

    pub(super) fn count(&self, set: OrderedSet, standing: &mut Standing, args: &[Datum]) {
        let (imagined, row) = args.split_at(args.len() / 2);
        standing.all += 1;
        match compare(row, imagined, &self.order) {
            Ordering::Less if set == OrderedSet::DenseRank => {
                standing.distinct.insert(row.to_vec());
            }
            Ordering::Less => standing.before += 1,
            Ordering::Equal => standing.peers += 1,
            Ordering::Greater => {}
        }
    }
}

pub(super) fn stand(set: OrderedSet, standing: &Standing) -> Datum {
    let Standing { before, peers, all, distinct } = standing;
    match set {
        OrderedSet::DenseRank => Datum::Int(distinct.len() as i64 + 1),
        OrderedSet::PercentRank if *all == 0 => Datum::Float8(0.0),
        OrderedSet::PercentRank => Datum::Float8(*before as f64 / *all as f64),
        OrderedSet::CumeDist => Datum::Float8((before + peers + 1) as f64 / (all + 1) as f64),
        _ => Datum::Int(before + 1),
    }
}

/// What sorted values have at a fraction, or which of them is the most frequent.
pub(super) fn pick(set: OrderedSet, values: &[Datum], key: &DataType) -> Result<Datum> {
    if set == OrderedSet::Mode {
        let runs = values.chunk_by(|a, b| a == b);
        // Of several the first in the order.
        let best = runs.reduce(|best, run| if run.len() > best.len() { run } else { best });
        return Ok(best.map_or(Datum::Null, |run| run[0].clone()));
    }
    let (fraction, values) = values.split_first().expect("the fraction comes before the values");
    let at = |fraction: &Datum| match fraction {
        Datum::Float8(fraction) => at_fraction(set, values, *fraction),
        _ => Ok(Datum::Null),
    };
    match fraction {
        Datum::Array(fractions) => {
            let picked = fractions.elements().iter().map(at).collect::<Result<Vec<_>>>()?;
            let dimensions = fractions.dimensions().to_vec();
            Ok(Datum::Array(ArrayValue::with_dimensions(key.clone(), dimensions, picked).into()))
        }
        one => at(one),
    }
}

fn at_fraction(set: OrderedSet, values: &[Datum], fraction: f64) -> Result<Datum> {
    if !(0.0..=1.0).contains(&fraction) {
        let message = format!("percentile value {fraction} is not between 0 and 1");
        return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
    }
    if set == OrderedSet::Discrete {
        let place = (fraction * values.len() as f64).ceil() as usize;
        return Ok(values[place.saturating_sub(1)].clone());
    }
    let place = fraction * (values.len() - 1) as f64;
    let (low, high) = (&values[place.floor() as usize], &values[place.ceil() as usize]);
    let part = place - place.floor();
    Ok(match (low, high) {
        (Datum::Float8(low), Datum::Float8(high)) if part > 0.0 => Datum::Float8(low + part * (high - low)),
        (Datum::Interval(low), Datum::Interval(high)) if part > 0.0 => {
            let gap = add_spans(*high, scaled_by(*low, -1.0)?)?;
            Datum::Interval(add_spans(*low, scaled_by(gap, part)?)?)
        }
        _ => low.clone(),
    })
}
