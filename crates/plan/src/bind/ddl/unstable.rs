//! Expressions whose values follow the session's settings or an enum's labels, although releases up to 0.5 have taken
//! them for immutable. Only new indexes and generated columns refuse them.

use meridian_datum::{DataType, Volatility};
use sqlparser::ast;

use crate::bind::func::call_syntax;
use crate::bind::types::is_immutable_cast;
use crate::expr::Expr;
use crate::walk::any_expr;

/// The functions that read an enum's labels. Most are bound to constants, so only the syntax shows their calls.
const OF_LABELS: [&str; 4] = ["enum_first", "enum_last", "enum_range", "enum_send"];

/// The types whose text follows `DateStyle` or `IntervalStyle`.
const STYLED: &str = "date timestamp timestamptz interval daterange datemultirange tsrange tsmultirange tstzrange \
    tstzmultirange";

/// `true` if the expression can give another value for the same row.
pub(super) fn is_unstable(written: &ast::Expr, bound: &Expr) -> bool {
    let reads_labels = |e: &ast::Expr| match e {
        ast::Expr::Function(f) => call_syntax(f).is_ok_and(|call| OF_LABELS.contains(&call.name.as_str())),
        _ => false,
    };
    any_expr(written, reads_labels)
        || bound.any(&mut |e| match e {
            Expr::Cast { from, to, .. } => is_unstable_cast(from, to),
            Expr::Call { function, args } if function.def.name == "||" => {
                function.def.volatility == Volatility::Stable
                    && args.iter().any(|arg| contains(&arg.ty(), has_unstable_text))
            }
            _ => false,
        })
}

/// `true` if a cast follows the settings or an enum's labels.
pub(in crate::bind) fn is_unstable_cast(from: &DataType, to: &DataType) -> bool {
    let (from, to) = (from.of_values(), to.of_values());
    if let (Some(from), Some(to)) = (from.element(), to.element()) {
        return !is_immutable_cast(&from, &to) || is_unstable_cast(&from, &to);
    }
    if to.is_string() {
        contains(&from, has_unstable_text)
    } else if from.is_string() {
        contains(&to, |ty| has_unstable_text(ty) || ty.names_objects() || ty.pg_name() == "timetz")
    } else if matches!(to, DataType::Json | DataType::Jsonb) {
        contains(&from, |ty| ty.is_enum() || *ty == DataType::TimestampTz)
    } else {
        from == DataType::Time && to.pg_name() == "timetz"
    }
}

fn has_unstable_text(ty: &DataType) -> bool {
    ty.is_enum() || STYLED.split(' ').any(|name| ty.pg_name() == name)
}

/// `true` if the type, its element or one of its fields is such a one.
fn contains(ty: &DataType, is_such: fn(&DataType) -> bool) -> bool {
    let ty = ty.of_values();
    is_such(&ty)
        || ty.element().is_some_and(|element| contains(&element, is_such))
        || ty.fields().iter().any(|field| contains(&field.ty, is_such))
}
