//! Which expressions can fail, and the order in which conditions therefore run (docs/decisions/0170).
//!
//! An expression counts as able to fail unless all its parts are on the lists below.

use meridian_datum::{DataType, Datum, ResolvedFunction};

use crate::expr::Expr;

/// The ways in which an expression can fail for one row and not for another. Conditions run in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Risk {
    None,
    /// Only by a result beyond the range of its type.
    Overflow,
    Any,
}

/// Functions and operators besides comparisons that have a result for all arguments.
const TOTAL: &str = "->> -> #>> #> ? ?| ?& @> <@ && ^@ starts_with sort_key lower upper btrim ltrim \
    rtrim left right strpos char_length octet_length cardinality array_length jsonb_typeof json_typeof isfinite \
    sign floor ceil md5 reverse initcap isempty";

/// Operators that fail for a wrong pattern, but for no text.
const MATCHES: [&str; 9] = ["regexp_like", "~", "~*", "!~", "!~*", "~~", "~~*", "!~~", "!~~*"];

fn risk_of_call(function: &ResolvedFunction, last: Option<&Expr>) -> Risk {
    let (name, types) = (function.def.name, &function.arg_types);
    match name {
        "=" | "<>" | "<" | "<=" | ">" | ">=" => Risk::None,
        // No practical value reaches the 131,072 digits of `numeric`.
        "+" | "-" | "*" | "abs" if matches!(function.result_type, DataType::Numeric(_)) => Risk::None,
        "+" | "-" | "*" | "abs" if function.result_type.is_number() => Risk::Overflow,
        "/" | "%" if matches!(last, Some(Expr::Const(Datum::Int(1..), _))) => Risk::None,
        "length" | "||" if types.iter().all(DataType::is_string) => Risk::None,
        _ if MATCHES.contains(&name) && types.len() == 2 && last.is_some_and(Expr::is_fixed) => Risk::None,
        _ if TOTAL.split(' ').any(|total| total == name) => Risk::None,
        _ => Risk::Any,
    }
}

fn risk_of_cast(from: &DataType, to: &DataType) -> Risk {
    use DataType as T;
    match (from, to) {
        (_, T::Text | T::Varchar(None)) | (T::Int2, T::Int4) | (T::Timestamp | T::TimestampTz, T::Date) => {
            Risk::None
        }
        (_, T::Int8 | T::Numeric(None) | T::Float4 | T::Float8) if from.is_integer() => Risk::None,
        (T::Float4, T::Float8) => Risk::None,
        _ if meridian_datum::cast::is_no_op(from, to) => Risk::None,
        (T::Numeric(_), T::Float8) | (T::Date | T::Timestamp, T::Timestamp | T::TimestampTz) => {
            Risk::Overflow
        }
        _ => Risk::Any,
    }
}

impl Expr {
    /// The risk of this node, without that of its operands.
    fn own_risk(&self) -> Risk {
        match self {
            Expr::Routine { .. } | Expr::Subquery(_) | Expr::Unplanned(_) => Risk::Any,
            Expr::Call { function, args } => risk_of_call(function, args.last()),
            Expr::AnyAll { function, array, .. } => risk_of_call(function, Some(array)),
            Expr::Cast { from, to, .. } => risk_of_cast(from, to),
            Expr::Array { elements, .. } if elements.iter().any(|e| e.ty().is_array()) => Risk::Any,
            Expr::Session { .. } | Expr::Domain { .. } | Expr::Shared { .. } => Risk::Any,
            Expr::Const(..)
            | Expr::Column { .. }
            | Expr::Outer { .. }
            | Expr::Param { .. }
            | Expr::And(_)
            | Expr::Or(_)
            | Expr::Not(_)
            | Expr::IsNull { .. }
            | Expr::IsBool { .. }
            | Expr::IsDistinct { .. }
            | Expr::Case { .. }
            | Expr::Coalesce { .. }
            | Expr::NullIf { .. }
            | Expr::Extremum { .. }
            | Expr::InSet { .. }
            | Expr::Array { .. }
            | Expr::Subscript { .. }
            | Expr::Row(_) => Risk::None,
        }
    }

    pub(super) fn risk(&self) -> Risk {
        if let Some((text, ..)) = crate::collated::as_label(self) {
            return text.risk();
        }
        let mut risk = self.own_risk();
        // No condition on the row protects a value that is the same for all rows.
        if risk != Risk::None && !matches!(self, Expr::Routine { .. }) && self.is_fixed() {
            risk = Risk::None;
        }
        if risk != Risk::Any {
            self.for_each_child(&mut |child| risk = risk.max(child.risk()));
        }
        risk
    }

    /// `true` if the expression has no error at all, not even one that is the same for all rows.
    pub(crate) fn is_total(&self) -> bool {
        !self.any(&mut |e| e.own_risk() != Risk::None && crate::collated::as_label(e).is_none())
    }

    /// Calls `f` with the expression and all its parts, and with `true` for those that an evaluation may skip.
    pub(crate) fn for_each_part(&self, is_guarded: bool, f: &mut dyn FnMut(&Expr, bool)) {
        f(self, is_guarded);
        let may_stop = matches!(self, Expr::Case { .. } | Expr::Coalesce { .. } | Expr::And(_) | Expr::Or(_));
        let mut is_guarded = is_guarded;
        self.for_each_child(&mut |child| {
            child.for_each_part(is_guarded, f);
            is_guarded |= may_stop;
        });
    }
}
