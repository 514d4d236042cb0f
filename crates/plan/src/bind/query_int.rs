//! Texts that become a `query_int` during an upgrade. Nodes of version 5 read `010` as ten, and indexes may hold their
//! results, so the number is octal only from cluster version 6.

use meridian_datum::{CastContext, Code, DataType, Datum, FunctionDef, ResolvedFunction, Ty, Volatility};
use meridian_types::Gate;

use super::Binder;
use crate::expr::Expr;

static DECIMAL: FunctionDef = FunctionDef {
    name: "without_leading_zeros",
    args: &[Ty::Any],
    variadic: false,
    result: Ty::Text,
    strict: true,
    volatility: Volatility::Immutable,
    eval: Code::Typed(|_, _, args| {
        Ok(Datum::from(without_leading_zeros(args[0].expect_str().unwrap_or_default())))
    }),
    kernel: None,
    extension: "",
};

fn without_leading_zeros(text: &str) -> String {
    let (mut out, mut chars) = (String::new(), text.chars().peekable());
    while let Some(c) = chars.next() {
        let is_first = !out.ends_with(|last: char| last.is_ascii_digit());
        if !(c == '0' && is_first && chars.peek().is_some_and(char::is_ascii_digit)) {
            out.push(c);
        }
    }
    out
}

impl Binder<'_> {
    /// The input of a cast, spelled so that all nodes read the same numbers.
    pub(super) fn with_decimal_query(&mut self, value: Expr, to: &DataType, context: CastContext) -> Expr {
        let is_query = |ty: &DataType| matches!(ty, DataType::Plain(_)) && ty.pg_name() == "query_int";
        if self.ctx.snapshot.has(Gate::Sql6) || !is_query(to.element().as_ref().unwrap_or(to)) {
            return value;
        }
        let from = value.ty().base();
        match value {
            Expr::Const(Datum::Text(text), ty) if from.is_string() => {
                Expr::Const(Datum::from(without_leading_zeros(&text)), ty)
            }
            _ if from.is_string() && from != DataType::Unknown && context == CastContext::Explicit => {
                let function =
                    ResolvedFunction { def: &DECIMAL, arg_types: vec![from], result_type: DataType::Text };
                self.folded(function, vec![value])
            }
            _ => value,
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn numbers_keep_their_decimal_values() {
        assert_eq!(super::without_leading_zeros("010&-0089|!(000&100)&0"), "10&-89|!(0&100)&0");
    }
}
