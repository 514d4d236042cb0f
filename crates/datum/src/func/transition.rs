//! The steps of PostgreSQL's own aggregates as functions, which users name in `CREATE AGGREGATE`.

use std::sync::Arc;

use super::access::{array, f8, float, int, num};
use super::registry::Ty::{Any, Bool, Float4, Float8, Float8Array, Int2, Int4, Int8, Int8Array, Numeric};
use super::registry::{FunctionDef, ScalarFn, def};
use crate::agg::{Pairs, Statistic};
use crate::array::ArrayValue;
use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::{Result, SqlError};
use crate::types::DataType;

/// The elements of a state, which are `N` values without NULL.
fn state<T, const N: usize>(value: &Datum, read: fn(&Datum) -> T) -> Result<[T; N]> {
    let array = array(value);
    let elements = array.elements();
    if array.dimensions().len() != 1 || elements.len() != N || elements.iter().any(Datum::is_null) {
        return Err(SqlError::invalid_parameter(format!(
            "expected {N}-element {} array",
            array.element_type().pg_name()
        )));
    }
    Ok(std::array::from_fn(|i| read(&elements[i])))
}

fn floats(values: &[f64]) -> Datum {
    let elements = values.iter().copied().map(Datum::Float8).collect();
    Datum::Array(Arc::new(ArrayValue::new(DataType::Float8, elements)))
}

/// Number, sum, and the sum of squared deviations of one variable.
fn moments(value: &Datum) -> Result<[f64; 3]> {
    state(value, f8)
}

const ACCUMULATE: ScalarFn = |_, a| {
    let ([before, old_sum, mut squares], value) = (moments(&a[0])?, float(&a[1]));
    let (n, sum) = (before + 1.0, old_sum + value);
    if before > 0.0 {
        let deviation = value * n - sum;
        squares += deviation * deviation / (n * before);
        if sum.is_infinite() || squares.is_infinite() {
            if !old_sum.is_infinite() && !value.is_infinite() {
                return Err(SqlError::float_overflow());
            }
            squares = f64::NAN;
        }
    } else if !value.is_finite() {
        squares = f64::NAN;
    }
    Ok(floats(&[n, sum, squares]))
};

const COMBINE: ScalarFn = |_, a| {
    let pairs = |value| moments(value).map(|[n, sx, sxx]| Pairs::of_sums([n, sx, sxx, 0.0, 0.0, 0.0]));
    Ok(floats(&pairs(&a[0])?.merged(pairs(&a[1])?)?.sums()[..3]))
};

/// The variance with `lost` degrees of freedom less, given to `then`.
fn variance(value: &Datum, lost: f64, then: fn(f64) -> f64) -> Result<Datum> {
    let [n, _, squares] = moments(value)?;
    Ok((n > lost).then(|| then(squares / (n - lost))).into())
}

fn pairs(value: &Datum) -> Result<Pairs> {
    state(value, f8).map(Pairs::of_sums)
}

fn plus(a: i64, b: i64) -> Result<i64> {
    a.checked_add(b).ok_or_else(|| SqlError::out_of_range("bigint"))
}

/// Adds to the number and the sum of integers.
fn counted(value: &Datum, [count, sum]: [i64; 2]) -> Result<Datum> {
    let [old_count, old_sum] = state(value, int)?;
    let elements = vec![Datum::Int(plus(old_count, count)?), Datum::Int(plus(old_sum, sum)?)];
    Ok(Datum::Array(Arc::new(ArrayValue::new(DataType::Int8, elements))))
}

const COUNT_IN: ScalarFn = |_, a| counted(&a[0], [1, int(&a[1])]);
const COUNT_OUT: ScalarFn = |_, a| counted(&a[0], [-1, -int(&a[1])]);
const INCREMENT: ScalarFn = |_, a| plus(int(&a[0]), 1).map(Datum::Int);
const DECREMENT: ScalarFn = |_, a| plus(int(&a[0]), -1).map(Datum::Int);

/// A sum begins as NULL, and passes over NULL.
const SUM: ScalarFn = |_, a| match (a[0].expect_int(), a[1].expect_int()) {
    (Some(sum), Some(value)) => plus(sum, value).map(Datum::Int),
    (sum, value) => Ok(sum.or(value).into()),
};

const WIDE_SUM: ScalarFn = |_, a| match (&a[0], a[1].expect_int().map(Decimal::from)) {
    (Datum::Numeric(sum), Some(value)) => sum.add(&value).map(Datum::Numeric),
    (_, Some(value)) => Ok(Datum::Numeric(value)),
    (sum, None) => Ok(sum.clone()),
};

macro_rules! statistic {
    ($name:literal, $wanted:ident) => {
        def($name, &[Float8Array], Float8, |_, a| Ok(pairs(&a[0])?.statistic(Statistic::$wanted)))
    };
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("booland_statefunc", &[Bool, Bool], Bool, |_, a| Ok(a[0].clone().min(a[1].clone()))),
    def("boolor_statefunc", &[Bool, Bool], Bool, |_, a| Ok(a[0].clone().max(a[1].clone()))),
    def("float4_accum", &[Float8Array, Float4], Float8Array, ACCUMULATE),
    def("float8_accum", &[Float8Array, Float8], Float8Array, ACCUMULATE),
    def("float8_combine", &[Float8Array, Float8Array], Float8Array, COMBINE),
    def("float8_avg", &[Float8Array], Float8, |_, a| {
        moments(&a[0]).map(|[n, sum, _]| (n != 0.0).then(|| sum / n).into())
    }),
    def("float8_var_pop", &[Float8Array], Float8, |_, a| variance(&a[0], 0.0, |v| v)),
    def("float8_var_samp", &[Float8Array], Float8, |_, a| variance(&a[0], 1.0, |v| v)),
    def("float8_stddev_pop", &[Float8Array], Float8, |_, a| variance(&a[0], 0.0, f64::sqrt)),
    def("float8_stddev_samp", &[Float8Array], Float8, |_, a| variance(&a[0], 1.0, f64::sqrt)),
    def("float8_regr_accum", &[Float8Array, Float8, Float8], Float8Array, |_, a| {
        let mut pairs = pairs(&a[0])?;
        pairs.add(f8(&a[1]), f8(&a[2]))?;
        Ok(floats(&pairs.sums()))
    }),
    def("float8_regr_combine", &[Float8Array, Float8Array], Float8Array, |_, a| {
        Ok(floats(&pairs(&a[0])?.merged(pairs(&a[1])?)?.sums()))
    }),
    statistic!("float8_corr", Corr),
    statistic!("float8_covar_pop", CovarPop),
    statistic!("float8_covar_samp", CovarSamp),
    statistic!("float8_regr_avgx", AvgX),
    statistic!("float8_regr_avgy", AvgY),
    statistic!("float8_regr_intercept", Intercept),
    statistic!("float8_regr_r2", R2),
    statistic!("float8_regr_slope", Slope),
    statistic!("float8_regr_sxx", Sxx),
    statistic!("float8_regr_sxy", Sxy),
    statistic!("float8_regr_syy", Syy),
    def("int2_sum", &[Int8, Int2], Int8, SUM).on_null(),
    def("int4_sum", &[Int8, Int4], Int8, SUM).on_null(),
    def("int8_sum", &[Numeric, Int8], Numeric, WIDE_SUM).on_null(),
    def("int2_avg_accum", &[Int8Array, Int2], Int8Array, COUNT_IN),
    def("int4_avg_accum", &[Int8Array, Int4], Int8Array, COUNT_IN),
    def("int2_avg_accum_inv", &[Int8Array, Int2], Int8Array, COUNT_OUT),
    def("int4_avg_accum_inv", &[Int8Array, Int4], Int8Array, COUNT_OUT),
    def("int4_avg_combine", &[Int8Array, Int8Array], Int8Array, |_, a| counted(&a[0], state(&a[1], int)?)),
    def("int8_avg", &[Int8Array], Numeric, |_, a| match state(&a[0], int)? {
        [0, _] => Ok(Datum::Null),
        [count, sum] => Decimal::from(sum).div(&Decimal::from(count)).map(Datum::Numeric),
    }),
    def("int2int4_sum", &[Int8Array], Int8, |_, a| {
        state(&a[0], int).map(|[count, sum]| (count != 0).then_some(sum).into())
    }),
    def("int4inc", &[Int4], Int4, |_, a| {
        i32::try_from(int(&a[0]) + 1).map(Datum::from).map_err(|_| SqlError::out_of_range("integer"))
    }),
    def("int8inc", &[Int8], Int8, INCREMENT),
    def("int8inc_any", &[Int8, Any], Int8, INCREMENT),
    def("int8inc_float8_float8", &[Int8, Float8, Float8], Int8, INCREMENT),
    def("int8dec", &[Int8], Int8, DECREMENT),
    def("int8dec_any", &[Int8, Any], Int8, DECREMENT),
    def("numeric_inc", &[Numeric], Numeric, |_, a| num(&a[0]).add(&Decimal::from(1)).map(Datum::Numeric)),
];
