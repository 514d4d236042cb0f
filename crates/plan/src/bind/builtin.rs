//! Built-in functions whose answer depends on the type of an argument, or on the elements of a VARIADIC array.

use std::sync::Arc;

use meridian_datum::{
    ArrayValue, Code, DataType, Datum, EvalContext, FunctionDef, ResolvedFunction, Result, Ty, Volatility,
    lookup_function,
};

use super::Binder;
use crate::expr::Expr;
use crate::same::same_expr;

/// `pg_column_size` of a value whose type has one size; `None` for other calls.
pub(super) fn fixed_size(name: &str, args: &[Expr]) -> Option<Expr> {
    let ("pg_column_size", [value]) = (name, args) else { return None };
    let size = Some(value.ty().len()).filter(|size| *size > 0)?;
    let is_there = Expr::IsNull { input: Box::new(value.clone()), negated: true };
    Some(Expr::Case {
        branches: vec![(is_there, Expr::Const(Datum::Int(size.into()), DataType::Int4))],
        otherwise: Box::new(Expr::null(DataType::Int4)),
        ty: DataType::Int4,
    })
}

const fn counter(name: &'static str, eval: meridian_datum::ScalarFn) -> FunctionDef {
    let volatility = Volatility::Immutable;
    FunctionDef {
        name,
        args: &[],
        variadic: false,
        result: Ty::Int4,
        strict: true,
        volatility,
        eval: Code::Plain(eval),
        kernel: None,
        extension: "",
    }
}

static COUNTERS: [FunctionDef; 2] = [
    counter("num_nulls", |ctx, a| count("num_nulls", ctx, &a[0])),
    counter("num_nonnulls", |ctx, a| count("num_nonnulls", ctx, &a[0])),
];

fn count(name: &str, ctx: &EvalContext, array: &Datum) -> Result<Datum> {
    let elements = array.expect_array().map_or(&[][..], |array| array.elements());
    lookup_function(name, &[DataType::Text])?.call(ctx, elements)
}

/// `generate_subscripts(array, dimension, reverse)`, as an array.
pub(super) fn subscripts_of(array: DataType) -> ResolvedFunction {
    static SUBSCRIPTS: FunctionDef =
        FunctionDef { result: Ty::Int4Array, ..counter("generate_subscripts", subscripts) };
    let arg_types = vec![array, DataType::Int4, DataType::Bool];
    ResolvedFunction { def: &SUBSCRIPTS, arg_types, result_type: DataType::array(DataType::Int4) }
}

fn subscripts(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let at = a[1].expect_int().and_then(|number| usize::try_from(number - 1).ok());
    let dimension = a[0].expect_array().zip(at).and_then(|(array, at)| array.dimensions().get(at));
    let mut all: Vec<Datum> =
        dimension.into_iter().flat_map(|d| (0..d.len).map(|i| Datum::from(d.lower + i))).collect();
    if a[2].expect_bool() == Some(true) {
        all.reverse();
    }
    Ok(Datum::Array(Arc::new(ArrayValue::new(DataType::Int4, all))))
}

/// Undoes [`Binder::after_computing`] at any depth, for the arguments that `is_dropped` chooses.
pub(super) fn drop_unused_arguments(e: &mut Expr, is_dropped: &dyn Fn(&Expr) -> bool) {
    if let Expr::Unplanned(query) = e {
        query.rel.for_each_expr_mut(&mut |inner| drop_unused_arguments(inner, is_dropped));
    }
    e.for_each_child_mut(&mut |child| drop_unused_arguments(child, is_dropped));
    if let Expr::Case { branches, otherwise, .. } = e
        && let [(Expr::IsNull { input, .. }, answer)] = branches.as_slice()
        && matches!(&**input, Expr::Call { function, .. } if function.def.name == "num_nulls")
        && same_expr(answer, otherwise)
        && is_dropped(input)
    {
        *e = answer.clone();
    }
}

impl Binder<'_> {
    /// `pg_typeof` of a value with this type.
    pub(super) fn typeof_call(&mut self, value: Expr, oid: u32) -> Result<Expr> {
        self.after_computing(value, Expr::Const(Datum::Int(i64::from(oid)), DataType::RegType))
    }

    /// A call whose `answer` follows from the type of its argument. The argument keeps its effects and errors.
    pub(super) fn after_computing(&mut self, argument: Expr, answer: Expr) -> Result<Expr> {
        // A tree that is bound to be printed never runs, and the call below would mislead the printer.
        if self.findings.is_some() || (argument.is_total() && argument.may_drop()) {
            return Ok(answer);
        }
        // Unlike IS NULL, a call computes all fields of a row.
        let argument = self.settle(argument)?;
        let nulls = self.call(lookup_function("num_nulls", &[argument.ty()])?, vec![argument], 0)?;
        let branches = vec![(Expr::IsNull { input: Box::new(nulls), negated: false }, answer.clone())];
        Ok(Expr::Case { branches, ty: answer.ty(), otherwise: Box::new(answer) })
    }

    /// `num_nulls(VARIADIC array)` and `num_nonnulls(VARIADIC array)`; `None` for other names.
    pub(super) fn count_in_array(&mut self, name: &str, array: &Expr, at: u32) -> Option<Result<Expr>> {
        let def = COUNTERS.iter().find(|def| def.name == name)?;
        let function = ResolvedFunction { def, arg_types: vec![array.ty()], result_type: DataType::Int4 };
        Some(self.call(function, vec![array.clone()], at))
    }
}

/// Whether `pg_catalog` has a function with the name and the very arguments of a user's routine.
pub(super) fn has_signature_of(routine: &meridian_catalog::RoutineDesc) -> bool {
    use meridian_datum::{DataType, Ty};
    let name = routine.head.name.as_str();
    let types: Vec<DataType> = routine.inputs().map(|p| p.ty.clone()).collect();
    let are_these = |others: &[DataType]| {
        others.len() == types.len() && others.iter().zip(&types).all(|(a, b)| a.same_type(b))
    };
    let are_declared = |args: &[Ty]| {
        args.iter().map(|ty| ty.data_type()).collect::<Option<Vec<_>>>().is_some_and(|a| are_these(&a))
    };
    meridian_datum::lookup_function(name, &types)
        .is_ok_and(|f| f.def.extension.is_empty() && are_declared(f.def.args))
        || meridian_datum::lookup_aggregate(name, &types).is_ok_and(|f| are_these(&f.arg_types))
        || meridian_introspection::lookup_catalog_function(name, &types)
            .is_some_and(|(_, args)| are_these(&args))
        || meridian_datum::func::all_set_functions().any(|def| def.name == name && are_declared(def.args))
        || meridian_introspection::is_defined_with(name, &types)
        || (name == "generate_series"
            && types.len() >= 2
            && types.iter().all(|ty| ty.is_number() && *ty == types[0]))
}

/// How well a built-in function fits a call: the numbers of arguments of its very types, of those that are cast to a
/// preferred type, and of literals that become strings.
pub(super) fn score(def: &meridian_datum::FunctionDef, given: &[DataType]) -> (usize, usize, usize) {
    let (mut exact, mut preferred, mut texts) = (0, 0, 0);
    for (at, ty) in given.iter().enumerate() {
        let Some(wanted) = def.args.get(at).or(def.args.last()).and_then(|formal| formal.data_type()) else {
            continue;
        };
        if *ty == DataType::Unknown {
            texts += usize::from(wanted.is_collatable());
        } else if ty.same_type(&wanted) {
            exact += 1;
        } else {
            preferred += usize::from(wanted.is_preferred() && wanted.category() == ty.category());
        }
    }
    (exact, preferred, texts)
}
