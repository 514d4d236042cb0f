//! Random numbers. After `setseed`, they are the numbers that PostgreSQL gives for that seed.

use num_bigint::BigInt;

use super::access::{f8, int, num};
use super::registry::Ty::{Float8, Int4, Int8, Numeric, Void};
use super::registry::{FunctionDef, def};
use crate::context::{EvalContext, Input};
use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::{Result, SqlError};

fn bits(ctx: &EvalContext) -> u64 {
    let unseeded = ctx.next_random();
    ctx.draws.as_ref().and_then(|draws| draws.seeded_bits()).unwrap_or(unseeded)
}

/// Uniform in [0, 1).
fn fraction(ctx: &EvalContext) -> f64 {
    (bits(ctx) >> 12) as f64 / (1u64 << 52) as f64
}

/// Uniform in `0..=most`, by rejection.
pub(super) fn up_to(ctx: &EvalContext, most: u64) -> u64 {
    if most == 0 {
        return 0;
    }
    loop {
        let value = bits(ctx) >> most.leading_zeros();
        if value <= most {
            return value;
        }
    }
}

fn set_seed(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let seed = f8(&a[0]);
    if !(-1.0..=1.0).contains(&seed) {
        let shown = super::string::output_f64(seed);
        return Err(SqlError::invalid_parameter(format!(
            "setseed parameter {shown} is out of allowed range [-1,1]"
        )));
    }
    ctx.note(Input::Session);
    let draws = ctx.draws.as_ref().ok_or_else(|| SqlError::unsupported("setseed in this place"))?;
    draws.seed((((1u64 << 52) - 1) as f64 * seed) as i64 as u64);
    Ok(Datum::void())
}

/// The Box-Muller transform.
fn normal(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let (radius, turn) = (1.0 - fraction(ctx), 1.0 - fraction(ctx));
    let standard = (-2.0 * radius.ln()).sqrt() * (std::f64::consts::TAU * turn).sin();
    Ok(Datum::Float8(a.get(1).map_or(1.0, f8) * standard + a.first().map_or(0.0, f8)))
}

fn check_order(a: &[Datum]) -> Result<()> {
    if a[0] > a[1] {
        return Err(SqlError::invalid_parameter("lower bound must be less than or equal to upper bound"));
    }
    Ok(())
}

fn integer(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    check_order(a)?;
    let (least, most) = (int(&a[0]), int(&a[1]));
    Ok(Datum::Int(least.wrapping_add_unsigned(up_to(ctx, most.abs_diff(least)))))
}

fn numeric(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let (least, most) = (num(&a[0]), num(&a[1]));
    for (bound, which) in [(least, "lower"), (most, "upper")] {
        if !bound.is_finite() {
            let what = if bound.is_nan() { "NaN" } else { "infinity" };
            return Err(SqlError::invalid_parameter(format!("{which} bound cannot be {what}")));
        }
    }
    check_order(a)?;
    let (width, scale) =
        most.sub(least)?.parts().ok_or_else(|| SqlError::internal("the bounds are finite"))?;
    least.add(&Decimal::from_big(big_up_to(ctx, &width, scale)?, scale)).map(Datum::Numeric)
}

/// Uniform in `0..=most`. The digits are drawn in PostgreSQL's groups, which are aligned to the decimal point.
fn big_up_to(ctx: &EvalContext, most: &BigInt, scale: u32) -> Result<BigInt> {
    let digits = most.to_string();
    // The last group of four lacks so many digits.
    let lacking = ((4 - scale % 4) % 4) as usize;
    let rest = (digits.len() + lacking).div_ceil(4).saturating_sub(4);
    let (whole, last) = if lacking > 0 && rest > 0 { (rest - 1, 4 - lacking) } else { (rest, 0) };
    let head = digits[..digits.len() - 4 * whole - last].bytes().fold(0, |n, d| n * 10 + u64::from(d - b'0'));
    loop {
        meridian_budget::tick(digits.len());
        let mut drawn = up_to(ctx, head).to_string();
        for _ in 0..whole / 4 {
            let groups = up_to(ctx, 10u64.pow(16) - 1);
            drawn.extend((0..4).map(|at| format!("{:04}", groups / 10_000u64.pow(at) % 10_000)));
        }
        drawn.extend((0..whole % 4).map(|_| format!("{:04}", up_to(ctx, 9_999))));
        if last > 0 {
            drawn.push_str(&format!("{:0last$}", up_to(ctx, 10u64.pow(last as u32) - 1)));
        }
        let value: BigInt = drawn.parse().map_err(|_| SqlError::internal("digits are a number"))?;
        if value <= *most {
            return Ok(value);
        }
    }
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("random", &[], Float8, |ctx, _| Ok(Datum::Float8(fraction(ctx)))).volatile(),
    def("random", &[Int4, Int4], Int4, integer).volatile(),
    def("random", &[Int8, Int8], Int8, integer).volatile(),
    def("random", &[Numeric, Numeric], Numeric, numeric).volatile(),
    def("random_normal", &[], Float8, normal).volatile(),
    def("random_normal", &[Float8], Float8, normal).volatile(),
    def("random_normal", &[Float8, Float8], Float8, normal).volatile(),
    def("setseed", &[Float8], Void, set_seed).volatile(),
];
