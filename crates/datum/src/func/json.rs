//! Functions that make JSON. The planner converts each argument first, because it knows users' casts and objects' names.

use std::borrow::Cow;

use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::write_json;
use crate::func::registry::Ty::{Any, AnyElement, Json};
use crate::func::registry::{FunctionDef, ResolvedFunction, def, typed};
use crate::sql_json::{key_text, null_key};
use crate::types::DataType;

pub(crate) fn to_json(ctx: &EvalContext, call: &ResolvedFunction, args: &[Datum]) -> Result<Datum> {
    let mut out = String::new();
    write_json(ctx, &args[0], &call.arg_types[0], &mut out);
    Ok(Datum::text(out))
}

/// An argument with its type.
type Argument<'a> = (&'a Datum, &'a DataType);

fn json_text<'a>(ctx: &EvalContext, (value, ty): Argument<'a>) -> Cow<'a, str> {
    match value {
        Datum::Text(json) if *ty == DataType::Json => Cow::Borrowed(json),
        other => {
            let mut out = String::new();
            write_json(ctx, other, ty, &mut out);
            Cow::Owned(out)
        }
    }
}

/// `json_build_object(key, value, ...)` over JSON: PostgreSQL puts blanks around the colon and after the comma.
fn build_object<'a>(ctx: &EvalContext, args: impl Iterator<Item = Argument<'a>>) -> Result<Datum> {
    let args: Vec<Argument<'a>> = args.collect();
    if args.len() % 2 == 1 {
        return Err(SqlError::invalid_parameter("argument list must have even number of elements")
            .with_hint("The arguments of json_build_object() must consist of alternating keys and values."));
    }
    let mut out = String::from("{");
    for (i, pair) in args.chunks_exact(2).enumerate() {
        if i > 0 {
            out.push_str(", ");
        }
        if pair[0].0.is_null() {
            // PostgreSQL 16 has changed the SQLSTATE.
            if ctx.postgres_version().is_18() {
                return Err(null_key());
            }
            let message = format!("argument {} cannot be null", 2 * i + 1);
            return Err(SqlError::invalid_parameter(message).with_hint("Object keys should be text."));
        }
        out.push_str(&key_text(&json_text(ctx, pair[0])));
        out.push_str(" : ");
        out.push_str(&json_text(ctx, pair[1]));
    }
    out.push('}');
    Ok(Datum::text(out))
}

fn build_array<'a>(ctx: &EvalContext, args: impl Iterator<Item = Argument<'a>>) -> Result<Datum> {
    let items: Vec<Cow<'_, str>> = args.map(|a| json_text(ctx, a)).collect();
    Ok(Datum::text(format!("[{}]", items.join(", "))))
}

/// The elements of an array of any dimensions.
fn elements(array: &Datum) -> impl Iterator<Item = Argument<'_>> {
    let array = super::access::array(array);
    array.elements().iter().map(|element| (element, array.element_type()))
}

/// `json_build_object` or `json_build_array` of the array behind VARIADIC.
pub fn built_of_array(is_object: bool) -> &'static FunctionDef {
    static BUILDERS: [FunctionDef; 2] = [
        def("json_build_array", &[], Json, |ctx, a| build_array(ctx, elements(&a[0]))).stable(),
        def("json_build_object", &[], Json, |ctx, a| build_object(ctx, elements(&a[0]))).stable(),
    ];
    &BUILDERS[usize::from(is_object)]
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("json_build_array", &[], Json, |ctx, _| build_array(ctx, std::iter::empty())),
    typed("json_build_array", &[Any], Json, |ctx, call, a| build_array(ctx, call.typed(a)))
        .variadic()
        .on_null()
        .stable(),
    def("json_build_object", &[], Json, |ctx, _| build_object(ctx, std::iter::empty())),
    typed("json_build_object", &[Any], Json, |ctx, call, a| build_object(ctx, call.typed(a)))
        .variadic()
        .on_null()
        .stable(),
    def("to_json", &[Json], Json, |_, a| Ok(a[0].clone())),
    typed("to_json", &[AnyElement], Json, to_json).stable(),
];
