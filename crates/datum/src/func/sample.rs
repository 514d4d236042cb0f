//! Which rows `TABLESAMPLE` takes.

use std::hash::{DefaultHasher, Hash, Hasher};

use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::registry::{FunctionDef, Ty, def};
use crate::state::SqlState;

/// Takes a row by chance: the percentage.
pub static SAMPLE: FunctionDef = def("table_sample", &[], Ty::Bool, sample).on_null().volatile();

/// Takes the same rows for the same number: the percentage, the number, and what tells the row from others.
pub static SAMPLE_AGAIN: FunctionDef = def("table_sample_repeatable", &[], Ty::Bool, sample_again).on_null();

/// Checks the argument of `SYSTEM_ROWS`, and returns it.
pub static SAMPLE_SIZE: FunctionDef = def("table_sample_size", &[], Ty::Int8, |_, a| {
    let message = match a[0].expect_int() {
        Some(0..) => return Ok(a[0].clone()),
        Some(_) => "sample size must not be negative",
        None => "TABLESAMPLE parameter cannot be null",
    };
    Err(SqlError::new(SqlState::INVALID_TABLESAMPLE_ARGUMENT, message))
})
.on_null();

/// Whether `random` is below the percentage.
fn is_taken(percentage: &Datum, random: u64) -> Result<Datum> {
    let percentage = match percentage {
        Datum::Float4(p) => f64::from(*p),
        _ => {
            let message = "TABLESAMPLE parameter cannot be null";
            return Err(SqlError::new(SqlState::INVALID_TABLESAMPLE_ARGUMENT, message));
        }
    };
    if !(0.0..=100.0).contains(&percentage) {
        let message = "sample percentage must be between 0 and 100";
        return Err(SqlError::new(SqlState::INVALID_TABLESAMPLE_ARGUMENT, message));
    }
    // As many bits as a double has.
    let place = (random >> 11) as f64 / (1u64 << 53) as f64;
    Ok(Datum::Bool(place * 100.0 < percentage))
}

fn sample(ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
    is_taken(&args[0], ctx.next_random())
}

fn sample_again(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let Datum::Float8(number) = &args[1] else {
        let message = "TABLESAMPLE REPEATABLE parameter cannot be null";
        return Err(SqlError::new(SqlState::INVALID_TABLESAMPLE_REPEAT, message));
    };
    let mut hasher = DefaultHasher::new();
    number.to_bits().hash(&mut hasher);
    args[2..].hash(&mut hasher);
    is_taken(&args[0], hasher.finish())
}
