//! Random keys whose claims lie in the gateway's region (docs/decisions/0133).

use std::sync::Arc;

use meridian_catalog::{ColumnDesc, TableDesc, in_buckets};
use meridian_datum::{Code, DataType, FunctionDef, ResolvedFunction, Ty, Volatility};
use meridian_introspection::CatalogFunction;

use crate::expr::Expr;

static IN_BUCKETS: FunctionDef = FunctionDef {
    name: "in_buckets",
    args: &[],
    variadic: false,
    result: Ty::Int8,
    strict: true,
    volatility: Volatility::Volatile,
    eval: Code::Plain(|_, args| {
        let bounds = args[1].expect_array().map_or(&[][..], |array| array.elements());
        let bound =
            |at: usize| bounds.get(at).and_then(|bound| bound.expect_int()).unwrap_or_default() as u32;
        Ok(in_buckets(&args[0], bound(0)..bound(1)))
    }),
    kernel: None,
    extension: "",
};

/// Makes a column's random default draw from the gateway's buckets, if the column begins a key with claims.
pub(super) fn at_home(table: &TableDesc, column: &ColumnDesc, default: Expr) -> Expr {
    let is_claimed = table.row_region.is_some()
        && table.all_indexes().any(|index| index.columns[0].column == column.id && table.has_claims(index));
    // A view may have put another default in its place.
    let is_drawn = matches!(&default, Expr::Call { args, .. } if args.is_empty()) && default.is_volatile();
    if !is_claimed || !is_drawn || !column.has_random_default() {
        return default;
    }
    let buckets = Expr::Session { function: CatalogFunction::GatewayBuckets, args: Vec::new() };
    let arg_types = vec![default.ty(), DataType::array(DataType::Int4)];
    let function = ResolvedFunction { def: &IN_BUCKETS, arg_types, result_type: default.ty() };
    Expr::Call { function: Arc::new(function), args: vec![default, buckets] }
}
