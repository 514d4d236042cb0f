//! Which aggregates exist, for which types.

use crate::agg::ordered::{KeyOrder, OrderedSet, is_ordered_set};
use crate::agg::pairs::Statistic;
use crate::cast::{CastContext, can_cast};
use crate::error::{Result, SqlError};
use crate::plain::multirange_of;
use crate::plain::signature::BITS;
use crate::state::SqlState;
use crate::types::{DataType, TypeCategory};
use crate::xml;

/// The algorithm of an aggregate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    CountRows,
    Count,
    /// Integers whose sum is a bigint.
    SumInt,
    /// Integers whose sum is a numeric.
    SumIntNumeric,
    AvgInt,
    SumFloat4,
    SumFloat8,
    AvgFloat,
    SumNumeric,
    AvgNumeric,
    SumInterval,
    AvgInterval,
    SumVector,
    AvgVector,
    Min,
    Max,
    /// The first value that is not NULL.
    AnyValue,
    BoolAnd,
    BoolOr,
    BitAnd,
    BitOr,
    BitXor,
    StringAgg,
    ByteaAgg,
    ArrayAgg,
    /// The multirange of what is in any range.
    RangeAgg,
    /// What is in all ranges, or in all multiranges.
    RangeIntersectAgg {
        of_many: bool,
    },
    /// An array or object of JSON, whose parts are JSON already.
    JsonAgg(JsonAgg),
    XmlAgg,
    /// Variance or deviation of floats.
    FloatMoment(Moment),
    /// Variance or deviation of integers and numerics.
    NumericMoment(Moment),
    /// A statistic of pairs of floats.
    Pairs(Statistic),
    /// The values joined by the operator with this symbol, whose result is of their type.
    Fold(&'static str),
    /// `WITHIN GROUP`
    OrderedSet(OrderedSet),
}

/// How JSON is put together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct JsonAgg {
    /// Keys and values in turn, not elements.
    pub(super) is_object: bool,
    /// The result is a `jsonb`.
    pub(super) is_binary: bool,
    /// Arrays and rows stand in lines of their own.
    pub(super) has_lines: bool,
    /// Values that are NULL are left out.
    pub(super) skips_nulls: bool,
    /// A key that comes twice is an error.
    pub(super) is_unique: bool,
    /// A NULL as a key has the SQLSTATE of PostgreSQL 15, which `jsonb` has kept.
    pub(super) has_old_errors: bool,
}

/// Which moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Moment {
    /// Divides by N, not by N - 1.
    pub(super) population: bool,
    /// The root of the variance.
    pub(super) deviation: bool,
}

/// An aggregate whose overload is chosen.
#[derive(Clone, Debug)]
pub struct AggregateFn {
    pub(super) kind: Kind,
    /// The name it was called by.
    pub name: &'static str,
    /// The types that the arguments must be cast to; none for `count(*)`.
    pub arg_types: Vec<DataType>,
    /// The type of the result.
    pub result_type: DataType,
    /// The order that WITHIN GROUP asks for.
    pub(super) order: Vec<KeyOrder>,
}

impl AggregateFn {
    /// How many of its arguments stand before WITHIN GROUP.
    pub fn direct_arguments(&self) -> usize {
        if self.order.is_empty() { 0 } else { self.arg_types.len() - self.order.len() }
    }

    /// The aggregate as a version of PostgreSQL has it.
    #[must_use]
    pub fn in_version(mut self, version: crate::PostgresVersion) -> AggregateFn {
        if let Kind::JsonAgg(how) = &mut self.kind {
            how.has_old_errors &= how.is_binary || !version.is_18();
        }
        self
    }

    /// Whether its states are small, and give the same digits in whichever groups its rows are merged.
    pub fn is_associative(&self) -> bool {
        use Kind as K;
        matches!(self.kind, K::CountRows | K::Count | K::SumInt | K::SumIntNumeric | K::AvgInt)
            || matches!(self.kind, K::SumNumeric | K::AvgNumeric | K::NumericMoment(_))
            || matches!(self.kind, K::SumInterval | K::AvgInterval | K::Min | K::Max)
            || matches!(self.kind, K::BoolAnd | K::BoolOr | K::BitAnd | K::BitOr | K::BitXor)
    }

    /// Whether its result is made of all its arguments, and so grows with each row.
    pub fn collects(&self) -> bool {
        matches!(
            self.kind,
            Kind::StringAgg
                | Kind::ByteaAgg
                | Kind::ArrayAgg
                | Kind::RangeAgg
                | Kind::JsonAgg(_)
                | Kind::XmlAgg
        )
    }
}

const NAMES: &[&str] = &[
    "count",
    "sum",
    "avg",
    "min",
    "max",
    "any_value",
    "bool_and",
    "bool_or",
    "every",
    "bit_and",
    "bit_or",
    "bit_xor",
    "string_agg",
    "array_agg",
    "json_agg",
    "jsonb_agg",
    "json_object_agg",
    "jsonb_object_agg",
    "json_agg_strict",
    "jsonb_agg_strict",
    "json_object_agg_strict",
    "jsonb_object_agg_strict",
    "json_object_agg_unique",
    "jsonb_object_agg_unique",
    "json_object_agg_unique_strict",
    "jsonb_object_agg_unique_strict",
    "xmlagg",
    "range_agg",
    "range_intersect_agg",
    "variance",
    "var_samp",
    "var_pop",
    "stddev",
    "stddev_samp",
    "stddev_pop",
];

/// Whether a name is an aggregate's, whatever its arguments.
pub fn is_aggregate(name: &str) -> bool {
    NAMES.contains(&name) || Statistic::named(name).is_some() || is_ordered_set(name)
}

fn moment(name: &str) -> Option<Moment> {
    Some(match name {
        "variance" | "var_samp" => Moment { population: false, deviation: false },
        "var_pop" => Moment { population: true, deviation: false },
        "stddev" | "stddev_samp" => Moment { population: false, deviation: true },
        "stddev_pop" => Moment { population: true, deviation: true },
        _ => return None,
    })
}

/// What an aggregate of one argument does for a type: its algorithm, the type it takes, the type it gives.
fn unary(name: &str, arg: &DataType) -> Option<(Kind, DataType, DataType)> {
    use DataType as D;
    if let Some(m) = moment(name) {
        return Some(match arg {
            D::Int2 | D::Int4 | D::Int8 | D::Numeric(_) => {
                (Kind::NumericMoment(m), D::Numeric(None), D::Numeric(None))
            }
            D::Float4 | D::Float8 => (Kind::FloatMoment(m), D::Float8, D::Float8),
            _ => return None,
        });
    }
    let plain = arg.without_modifier();
    Some(match (name, arg) {
        ("count", D::Unknown) => (Kind::Count, D::Text, D::Int8),
        ("count", _) => (Kind::Count, arg.clone(), D::Int8),
        ("sum", D::Int2 | D::Int4) => (Kind::SumInt, plain, D::Int8),
        ("sum", D::Int8) => (Kind::SumIntNumeric, plain, D::Numeric(None)),
        ("sum", D::Float4) => (Kind::SumFloat4, plain, D::Float4),
        ("sum", D::Float8) => (Kind::SumFloat8, plain, D::Float8),
        ("sum", D::Numeric(_)) => (Kind::SumNumeric, arg.clone(), D::Numeric(None)),
        ("sum", D::Interval | D::Time) => (Kind::SumInterval, D::Interval, D::Interval),
        ("avg", D::Int2 | D::Int4 | D::Int8) => (Kind::AvgInt, plain, D::Numeric(None)),
        ("avg", D::Float4 | D::Float8) => (Kind::AvgFloat, D::Float8, D::Float8),
        ("avg", D::Numeric(_)) => (Kind::AvgNumeric, arg.clone(), D::Numeric(None)),
        ("avg", D::Interval | D::Time) => (Kind::AvgInterval, D::Interval, D::Interval),
        ("sum", D::Plain(t)) if t.is_vector() => (Kind::SumVector, plain.clone(), plain),
        ("avg", D::Plain(t)) if t.is_vector() || t.is_halfvec() => (Kind::AvgVector, plain.clone(), plain),
        ("sum", D::Plain(t)) if t.info().name == "money" || t.is_halfvec() => {
            (Kind::Fold("+"), plain.clone(), plain)
        }
        ("bit_and" | "bit_or" | "bit_xor", D::Plain(t)) if t.info().category == TypeCategory::BitString => {
            let symbol = match name {
                "bit_and" => "&",
                "bit_or" => "|",
                _ => "#",
            };
            let bits = BITS.data_type()?;
            (Kind::Fold(symbol), bits.clone(), bits)
        }
        ("min" | "max", _) => {
            let kind = if name == "min" { Kind::Min } else { Kind::Max };
            let taken = match arg {
                D::Bool | D::Uuid | D::Json | D::Jsonb | D::JsonPath | D::Void => {
                    return None;
                }
                D::Unknown | D::Varchar(_) | D::Name | D::InternalChar => D::Text,
                _ if arg.is_oid_like() => D::Oid,
                _ => plain,
            };
            (kind, taken.clone(), taken)
        }
        ("any_value", D::Unknown) => (Kind::AnyValue, D::Text, D::Text),
        ("any_value", _) => (Kind::AnyValue, plain.clone(), plain),
        ("bool_and" | "every", D::Bool | D::Unknown) => (Kind::BoolAnd, D::Bool, D::Bool),
        ("bool_or", D::Bool | D::Unknown) => (Kind::BoolOr, D::Bool, D::Bool),
        ("bit_and", D::Int2 | D::Int4 | D::Int8) => (Kind::BitAnd, plain.clone(), plain),
        ("bit_or", D::Int2 | D::Int4 | D::Int8) => (Kind::BitOr, plain.clone(), plain),
        ("bit_xor", D::Int2 | D::Int4 | D::Int8) => (Kind::BitXor, plain.clone(), plain),
        ("range_agg", _) => (Kind::RangeAgg, plain, multirange_of(arg)?),
        ("range_intersect_agg", _) => {
            let of_many = multirange_of(arg)? == *arg;
            (Kind::RangeIntersectAgg { of_many }, plain.clone(), plain)
        }
        ("xmlagg", _) if *arg == D::Unknown || *arg == xml::data_type() => {
            (Kind::XmlAgg, xml::data_type(), xml::data_type())
        }
        ("array_agg", D::Unknown) => (Kind::ArrayAgg, D::Text, D::array(D::Text)),
        ("array_agg", D::Array(_)) => (Kind::ArrayAgg, plain.clone(), plain),
        ("array_agg", _) => (Kind::ArrayAgg, plain.clone(), D::array(plain)),
        _ => return None,
    })
}

/// The aggregate that a call means. `count(*)` has no arguments.
pub fn lookup_aggregate(name: &str, args: &[DataType]) -> Result<AggregateFn> {
    let statistic = Statistic::named(name);
    let known = NAMES.iter().find(|n| **n == name).or(statistic.as_ref().map(|(name, _)| name));
    let shown = || {
        let list: Vec<String> = args.iter().map(|a| a.without_modifier().to_string()).collect();
        format!("function {name}({})", list.join(", "))
    };
    let missing = || {
        SqlError::new(SqlState::UNDEFINED_FUNCTION, format!("{} does not exist", shown())).with_hint(
            "No function matches the given name and argument types. You might need to add explicit type casts.",
        )
    };
    let Some(name) = known.copied() else { return Err(missing()) };
    let made = |kind, arg_types, result_type| {
        Ok(AggregateFn { kind, name, arg_types, result_type, order: Vec::new() })
    };
    let json = |is_object: bool, has_lines: bool| {
        let is_binary = name.starts_with("jsonb");
        let result = if is_binary { DataType::Jsonb } else { DataType::Json };
        let (skips_nulls, is_unique) = (name.ends_with("_strict"), name.contains("_unique"));
        let has_old_errors = is_binary || !(skips_nulls || is_unique);
        let kind = Kind::JsonAgg(JsonAgg {
            is_object,
            is_binary,
            has_lines,
            skips_nulls,
            is_unique,
            has_old_errors,
        });
        made(kind, vec![DataType::Json; args.len()], result)
    };
    if let Some((_, wanted)) = statistic {
        if args.len() != 2 || !args.iter().all(|a| can_cast(a, &DataType::Float8, CastContext::Implicit)) {
            return Err(missing());
        }
        let result = if wanted == Statistic::Count { DataType::Int8 } else { DataType::Float8 };
        return made(Kind::Pairs(wanted), vec![DataType::Float8; 2], result);
    }
    match args {
        [arg] if name.starts_with("json") && !name.contains("_object_") => {
            json(false, arg.is_array() || arg.is_composite() || *arg == DataType::Record)
        }
        [_, _] if name.contains("_object_agg") => json(true, false),
        [] if name == "count" => made(Kind::CountRows, Vec::new(), DataType::Int8),
        [arg] => match unary(name, arg) {
            Some((kind, taken, result)) => made(kind, vec![taken], result),
            None if *arg == DataType::Unknown => Err(SqlError::new(
                SqlState::AMBIGUOUS_FUNCTION,
                format!("{} is not unique", shown()),
            )
            .with_hint(
                "Could not choose a best candidate function. You might need to add explicit type casts.",
            )),
            None => Err(missing()),
        },
        [value, delimiter] if name == "string_agg" => {
            let of = |t: DataType| {
                let fits = |a: &DataType| can_cast(a, &t, CastContext::Implicit);
                fits(value) && fits(delimiter)
            };
            if of(DataType::Text) {
                made(Kind::StringAgg, vec![DataType::Text; 2], DataType::Text)
            } else if of(DataType::Bytea) {
                made(Kind::ByteaAgg, vec![DataType::Bytea; 2], DataType::Bytea)
            } else {
                Err(missing())
            }
        }
        _ => Err(missing()),
    }
}
