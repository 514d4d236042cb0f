//! NUMERIC arithmetic and functions.

use crate::cast::{CastContext, cast};
use crate::column::kernels::{Kernel, NumericOp};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::{Result, SqlError};
use crate::func::access::{int, num};
use crate::func::integer::identity;
use crate::func::registry::Ty::{Int4, Numeric};
use crate::func::registry::{FunctionDef, Ty, def};
use crate::state::SqlState;
use crate::types::DataType;

fn binary(a: &[Datum], f: impl Fn(&Decimal, &Decimal) -> Result<Decimal>) -> Result<Datum> {
    f(num(&a[0]), num(&a[1])).map(Datum::Numeric)
}

fn unary(a: &[Datum], f: impl Fn(&Decimal) -> Decimal) -> Result<Datum> {
    Ok(Datum::Numeric(f(num(&a[0]))))
}

fn power(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    binary(a, |base, exponent| base.pow(exponent, ctx.postgres_version()))
}

pub(super) const OPERATORS: &[FunctionDef] = &[
    def("+", &[Numeric, Numeric], Numeric, |_, a| binary(a, Decimal::add))
        .kernel(Kernel::Numeric(NumericOp::Add)),
    def("-", &[Numeric, Numeric], Numeric, |_, a| binary(a, Decimal::sub))
        .kernel(Kernel::Numeric(NumericOp::Sub)),
    def("*", &[Numeric, Numeric], Numeric, |_, a| binary(a, Decimal::mul))
        .kernel(Kernel::Numeric(NumericOp::Mul)),
    def("/", &[Numeric, Numeric], Numeric, |_, a| binary(a, Decimal::div)),
    def("%", &[Numeric, Numeric], Numeric, |_, a| binary(a, Decimal::rem)),
    def("^", &[Numeric, Numeric], Numeric, power),
    def("-", &[Numeric], Numeric, |_, a| unary(a, Decimal::neg)),
    def("+", &[Numeric], Numeric, identity),
    def("@", &[Numeric], Numeric, |_, a| unary(a, Decimal::abs)),
];

/// The scale argument of `round` and `trunc`, within what a result may have.
fn scale(d: &Datum) -> i32 {
    int(d).clamp(i32::MIN.into(), i32::MAX.into()) as i32
}

fn sign(v: &Decimal) -> Decimal {
    if v.is_nan() { Decimal::NAN } else { Decimal::from(v.signum()) }
}

fn ten() -> Decimal {
    Decimal::from(10)
}

fn least_scale(v: &Decimal) -> Datum {
    if v.is_finite() { Datum::Int(i64::from(v.normalized().scale())) } else { Datum::Null }
}

fn gcd(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let (mut x, mut y) = (num(&a[0]).abs(), num(&a[1]).abs());
    if !x.is_finite() || !y.is_finite() {
        return Ok(Datum::Numeric(Decimal::NAN));
    }
    let scale = x.scale().max(y.scale()) as i32;
    while !y.is_zero() {
        meridian_budget::tick(64);
        let r = x.rem(&y)?;
        (x, y) = (y, r);
    }
    Ok(Datum::Numeric(x.round(scale)))
}

/// The greatest number whose factorial is a numeric.
const FACTORIAL_MAX: i64 = 32_177;

fn factorial(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let n = a[0].expect_int().unwrap_or_default();
    if n < 0 {
        let message = "factorial of a negative number is undefined";
        return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
    }
    if n > FACTORIAL_MAX {
        let message = "value overflows numeric format";
        return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
    }
    let product = (2..=n).try_fold(Decimal::from(1), |product, n| {
        meridian_budget::tick(64);
        product.mul(&Decimal::from(n))
    })?;
    Ok(Datum::Numeric(product))
}

fn lcm(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let (x, y) = (num(&a[0]), num(&a[1]));
    let Datum::Numeric(divisor) = gcd(ctx, a)? else { return Ok(Datum::Null) };
    let scale = x.scale().max(y.scale()) as i32;
    if !x.is_finite() || !y.is_finite() {
        return Ok(Datum::Numeric(Decimal::NAN));
    }
    if x.is_zero() || y.is_zero() {
        return Ok(Datum::Numeric(Decimal::from(0).round(scale)));
    }
    Ok(Datum::Numeric(x.div_trunc(&divisor)?.mul(y)?.abs().round(scale)))
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("factorial", &[Ty::Int8], Numeric, factorial),
    def("int4", &[Numeric], Int4, |ctx, a| {
        cast(ctx, a[0].clone(), &DataType::Numeric(None), &DataType::Int4, CastContext::Explicit)
    }),
    def("lcm", &[Numeric, Numeric], Numeric, lcm),
    def("abs", &[Numeric], Numeric, |_, a| unary(a, Decimal::abs)),
    def("ceil", &[Numeric], Numeric, |_, a| unary(a, Decimal::ceil)),
    def("ceiling", &[Numeric], Numeric, |_, a| unary(a, Decimal::ceil)),
    def("floor", &[Numeric], Numeric, |_, a| unary(a, Decimal::floor)),
    def("round", &[Numeric], Numeric, |_, a| num(&a[0]).round(0).checked().map(Datum::Numeric)),
    def("round", &[Numeric, Int4], Numeric, |_, a| match scale(&a[1]) {
        // Half a unit of this place is more than any number.
        ..-131_072 => unary(a, |v| v.trunc(i32::MIN)),
        scale => num(&a[0]).round(scale).checked().map(Datum::Numeric),
    }),
    def("trunc", &[Numeric], Numeric, |_, a| unary(a, |v| v.trunc(0))),
    def("trunc", &[Numeric, Int4], Numeric, |_, a| unary(a, |v| v.trunc(scale(&a[1])))),
    def("sign", &[Numeric], Numeric, |_, a| unary(a, sign)),
    def("mod", &[Numeric, Numeric], Numeric, |_, a| binary(a, Decimal::rem)),
    def("div", &[Numeric, Numeric], Numeric, |_, a| binary(a, Decimal::div_trunc)),
    def("gcd", &[Numeric, Numeric], Numeric, gcd),
    def("sqrt", &[Numeric], Numeric, |_, a| num(&a[0]).sqrt().map(Datum::Numeric)),
    def("exp", &[Numeric], Numeric, |_, a| num(&a[0]).exp().map(Datum::Numeric)),
    def("ln", &[Numeric], Numeric, |_, a| num(&a[0]).ln().map(Datum::Numeric)),
    def("log", &[Numeric], Numeric, |_, a| num(&a[0]).log(&ten()).map(Datum::Numeric)),
    def("log10", &[Numeric], Numeric, |_, a| num(&a[0]).log(&ten()).map(Datum::Numeric)),
    def("log", &[Numeric, Numeric], Numeric, |_, a| binary(a, |base, v| v.log(base))),
    def("power", &[Numeric, Numeric], Numeric, power),
    def("pow", &[Numeric, Numeric], Numeric, power),
    def("scale", &[Numeric], Int4, |_, a| {
        let v = num(&a[0]);
        Ok(if v.is_finite() { Datum::Int(i64::from(v.scale())) } else { Datum::Null })
    }),
    def("min_scale", &[Numeric], Int4, |_, a| Ok(least_scale(num(&a[0])))),
    def("trim_scale", &[Numeric], Numeric, |_, a| unary(a, Decimal::normalized)),
];
