//! Functions that make JSON. The planner has `to_json` called on every argument of the others first, since only the type
//! tells a text from a JSON; object identifiers, which are no numbers in JSON, it makes texts before.

use std::borrow::Cow;

use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::{natural_type, write_json};
use crate::func::registry::Ty::{Any, AnyElement, Json};
use crate::func::registry::{FunctionDef, def};
use crate::sql_json::{key_text, null_key};

fn to_json(ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let mut out = String::new();
    write_json(ctx, &args[0], &natural_type(&args[0]), &mut out);
    Ok(Datum::text(out))
}

/// The text of a value that is JSON already.
fn json_text<'a>(ctx: &EvalContext, value: &'a Datum) -> Cow<'a, str> {
    match value {
        Datum::Null => Cow::Borrowed("null"),
        Datum::Text(json) => Cow::Borrowed(json),
        other => {
            let mut out = String::new();
            write_json(ctx, other, &natural_type(other), &mut out);
            Cow::Owned(out)
        }
    }
}

/// `json_build_object(key, value, ...)` over JSON: PostgreSQL puts blanks around the colon and after the comma.
fn build_object(ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
    if args.len() % 2 == 1 {
        return Err(SqlError::invalid_parameter("argument list must have even number of elements")
            .with_hint("The arguments of json_build_object() must consist of alternating keys and values."));
    }
    let mut out = String::from("{");
    for (i, pair) in args.chunks_exact(2).enumerate() {
        if i > 0 {
            out.push_str(", ");
        }
        if pair[0].is_null() {
            // PostgreSQL 16 has changed the SQLSTATE.
            if ctx.postgres_version().is_18() {
                return Err(null_key());
            }
            let message = format!("argument {} cannot be null", 2 * i + 1);
            return Err(SqlError::invalid_parameter(message).with_hint("Object keys should be text."));
        }
        out.push_str(&key_text(&json_text(ctx, &pair[0])));
        out.push_str(" : ");
        out.push_str(&json_text(ctx, &pair[1]));
    }
    out.push('}');
    Ok(Datum::text(out))
}

fn build_array(ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let items: Vec<Cow<'_, str>> = args.iter().map(|a| json_text(ctx, a)).collect();
    Ok(Datum::text(format!("[{}]", items.join(", "))))
}

/// The elements of an array of any dimensions, each as JSON.
fn json_elements(ctx: &EvalContext, array: &Datum) -> Vec<Datum> {
    let array = super::access::array(array);
    let written = |element: &Datum| {
        meridian_budget::tick(16);
        if element.is_null() {
            return Datum::Null;
        }
        let mut out = String::new();
        write_json(ctx, element, array.element_type(), &mut out);
        Datum::text(out)
    };
    array.elements().iter().map(written).collect()
}

/// `json_build_object` or `json_build_array` of the array behind VARIADIC.
pub fn built_of_array(is_object: bool) -> &'static FunctionDef {
    static BUILDERS: [FunctionDef; 2] = [
        def("json_build_array", &[], Json, |ctx, a| build_array(ctx, &json_elements(ctx, &a[0]))).stable(),
        def("json_build_object", &[], Json, |ctx, a| build_object(ctx, &json_elements(ctx, &a[0]))).stable(),
    ];
    &BUILDERS[usize::from(is_object)]
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("json_build_array", &[], Json, build_array),
    def("json_build_array", &[Any], Json, build_array).variadic().on_null().stable(),
    def("json_build_object", &[], Json, build_object),
    def("json_build_object", &[Any], Json, build_object).variadic().on_null().stable(),
    def("to_json", &[Json], Json, |_, a| Ok(a[0].clone())),
    def("to_json", &[AnyElement], Json, to_json).stable(),
];
