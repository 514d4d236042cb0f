//! Which rows a partition has, as a condition on them.

use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::registry::Ty::{Any, Bool, Int4, Oid, Record};
use crate::func::registry::{FunctionDef, ResolvedFunction, def, typed};
use crate::partition_hash::{has_partition_hash, partition_hash};

/// `meridian_hash_partition(modulus, remainder, key, ...)`
fn is_in(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let [modulus, remainder, key @ ..] = args else {
        return Err(SqlError::internal("a hash partition has a modulus and a remainder"));
    };
    let number = |value: &Datum| value.expect_int().and_then(|n| u64::try_from(n).ok());
    let (Some(modulus @ 1..), Some(remainder)) = (number(modulus), number(remainder)) else {
        return Err(SqlError::invalid_parameter(
            "modulus for hash partition must be an integer value greater than zero",
        ));
    };
    Ok(Datum::Bool(partition_hash(key) % modulus == remainder))
}

/// `satisfies_hash_partition(table, modulus, remainder, key, ...)`. A value has one hash in all tables.
fn satisfies(ctx: &EvalContext, call: &ResolvedFunction, args: &[Datum]) -> Result<Datum> {
    if args[..3].iter().any(Datum::is_null) {
        return Ok(Datum::Bool(false));
    }
    let has_hash = |ty: &crate::DataType| has_partition_hash(&ty.of_values()) || ty.is_oid_like();
    if let Some((_, ty)) = call.typed(args).skip(3).find(|(value, ty)| !value.is_null() && !has_hash(ty)) {
        return Err(SqlError::unsupported(format!("a hash of type {ty}")));
    }
    if args[1] > Datum::Int(0) && !(Datum::Int(0) <= args[2] && args[2] < args[1]) {
        return Err(SqlError::invalid_parameter("remainder for hash partition must be less than modulus"));
    }
    is_in(ctx, &args[1..])
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("meridian_hash_partition", &[Int4, Int4, Any], Bool, is_in).variadic().on_null(),
    // The planner does not know the field of this row, and so compares its stored bytes.
    def("meridian_stored_order", &[Any], Record, |_, a| Ok(Datum::Record(a.to_vec().into()))),
    typed("satisfies_hash_partition", &[Oid, Int4, Int4, Any], Bool, satisfies).variadic().on_null(),
];
