//! Arguments by name, and VARIADIC arrays.

use std::sync::LazyLock;

use meridian_datum::{
    CastContext, Code, DataType, Datum, EvalContext, FunctionDef, ResolvedFunction, Result, SqlError,
    SqlState, Ty, Volatility, lookup_function,
};
use sqlparser::ast;

use super::func::CallSyntax;
use super::{At, Binder};
use crate::expr::Expr;

/// A built-in function whose parameters have names.
struct Overload {
    name: &'static str,
    /// Each parameter with its default.
    parameters: Vec<(&'static str, Option<ast::Expr>)>,
}

/// The overloads of a name. Only a call with a named argument asks.
fn overloads(function: &str) -> impl Iterator<Item = &'static Overload> {
    static ALL: LazyLock<Vec<Overload>> = LazyLock::new(|| {
        let parsed =
            |text: &str| crate::parse::parse_expression(text).expect("a listed default is an expression");
        let all = meridian_introspection::named_parameters();
        all.map(|(name, own)| Overload {
            name,
            parameters: own.into_iter().map(|(name, default)| (name, default.map(parsed))).collect(),
        })
        .collect()
    });
    ALL.iter().filter(move |overload| overload.name == function)
}

/// An argument with the name that it was given, and where that stands.
pub(super) type Named<'f> = (Option<(String, u32)>, &'f ast::Expr);

/// Whether a function that is built in has parameters with names.
pub(super) fn has_parameters(function: &str) -> bool {
    overloads(function).next().is_some()
}

fn no_parameter(function: &str, name: &str) -> SqlError {
    let message = format!("function {function}({name} => ...) does not exist");
    SqlError::new(SqlState::UNDEFINED_FUNCTION, message).with_hint(
        "No function matches the given name and argument types. You might need to add explicit type casts.",
    )
}

/// The arguments in the order of the parameters.
pub(super) fn in_order<'f>(function: &str, args: Vec<Named<'f>>, at: u32) -> Result<Vec<&'f ast::Expr>> {
    if args.iter().all(|(name, _)| name.is_none()) {
        return Ok(args.into_iter().map(|(_, e)| e).collect());
    }
    let syntax = |message: String, at| Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at));
    // Of several overloads, the first that has a place for each argument, and a default for each other parameter.
    let is_given = |place: usize, parameter: &str| {
        args.iter()
            .enumerate()
            .any(|(at, (name, _))| name.as_ref().map_or(at == place, |(name, _)| name == parameter))
    };
    let fits = |overload: &&Overload| {
        let places = || overload.parameters.iter().enumerate();
        places().filter(|(place, (name, _))| is_given(*place, name)).count() == args.len()
            && places().all(|(place, (name, default))| default.is_some() || is_given(place, name))
    };
    let known = overloads(function).find(fits).or_else(|| overloads(function).last());
    let parameters = known.map_or(&[][..], |overload| &overload.parameters[..]);
    let mut out: Vec<Option<&'f ast::Expr>> = Vec::with_capacity(parameters.len());
    let mut is_named = false;
    for (name, e) in args {
        let Some((name, at)) = name else {
            if is_named {
                return syntax(
                    "positional argument cannot follow named argument".to_owned(),
                    super::expr::position(e),
                );
            }
            out.push(Some(e));
            continue;
        };
        is_named = true;
        let Some(place) = parameters.iter().position(|(own, _)| *own == name) else {
            return Err(no_parameter(function, &name).at(at));
        };
        if out.len() <= place {
            out.resize(place + 1, None);
        }
        if out[place].replace(e).is_some() {
            return syntax(format!("argument name \"{name}\" used more than once"), at);
        }
    }
    // Positional arguments beyond the parameters are left for the call to refuse.
    let defaults = parameters.iter().map(|(_, default)| default.as_ref()).chain(std::iter::repeat(None));
    let filled: Option<Vec<_>> = out.into_iter().zip(defaults).map(|(e, default)| e.or(default)).collect();
    filled.ok_or_else(|| {
        let message = format!("function {function}() does not exist with these arguments");
        SqlError::new(SqlState::UNDEFINED_FUNCTION, message).at(at)
    })
}

/// The arguments of a function in FROM without the word VARIADIC, and whether it stood before the last.
pub(super) fn without_variadic(mut args: Vec<&ast::Expr>) -> (Vec<&ast::Expr>, bool) {
    match args.last().copied() {
        Some(ast::Expr::Prefixed { prefix, value }) if prefix.value == crate::parse::VARIADIC => {
            args.pop();
            args.push(&**value);
            (args, true)
        }
        _ => (args, false),
    }
}

impl Binder<'_> {
    /// Refuses names in a call of a built-in function over rows, which would take its arguments in their written order.
    pub(super) fn refuse_names(&self, call: &CallSyntax<'_>) -> Result<()> {
        let Some(name) = call.names.iter().flatten().next() else { return Ok(()) };
        let is_over_rows = call.over.is_some()
            || !call.within_group.is_empty()
            || self.names_aggregate(&call.written)
            || super::table_function::is_set_returning(&call.name);
        if is_over_rows && self.resolver.routines_named(&call.written).is_empty() {
            return Err(no_parameter(&call.name, name).at(call.position));
        }
        Ok(())
    }

    /// Like [`Self::variadic_call`] for a built-in function in FROM.
    pub(super) fn variadic_rows(
        &mut self,
        name: &str,
        args: Vec<Expr>,
        at: u32,
    ) -> Result<super::table_function::Rows> {
        if let Some(rows) = self.rows_defined_in_sql(name, &args, true, at)? {
            return Ok(rows);
        }
        let call = self.variadic_call(name, args, at)?;
        let call = self.settle(call)?;
        let outputs = vec![(name.into(), call.ty())];
        Ok((crate::physical::SetFunction::Scalar(call), Vec::new(), outputs))
    }

    /// A call whose last argument is an array of what comes last.
    pub(super) fn variadic_call(&mut self, name: &str, mut args: Vec<Expr>, at: u32) -> Result<Expr> {
        let array = args.pop().expect("VARIADIC stands before an argument");
        let array = if array.ty() == DataType::Unknown {
            self.coerce(array, &DataType::array(DataType::Text), CastContext::Implicit, at)?
        } else {
            array
        };
        let Some(element) = array.ty().element() else {
            let message = "VARIADIC argument must be an array";
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(at));
        };
        if let Some(call) = args.is_empty().then(|| self.count_in_array(name, &array, at)).flatten() {
            return call;
        }
        match (name, args.len()) {
            ("concat", 0) => {
                let nothing = Expr::Const(Datum::text(""), DataType::Text);
                return self.call_named("array_to_string", vec![array, nothing], at);
            }
            ("concat_ws", 1) => {
                let separator = args.pop().expect("there is one");
                return self.call_named("array_to_string", vec![array, separator], at);
            }
            ("format", 1) => {
                let picture = self.coerce(args.remove(0), &DataType::Text, CastContext::Implicit, at)?;
                let arg_types = vec![DataType::Text, array.ty()];
                let function =
                    ResolvedFunction { def: &FORMAT_ARRAY, arg_types, result_type: DataType::Text };
                return self.call(function, vec![picture, array], at);
            }
            _ => {}
        }
        let is_written_out = match &array {
            Expr::Array { elements, .. } => {
                !elements.is_empty() && !elements.iter().any(|e| e.ty().is_array())
            }
            Expr::Const(value, _) => value.expect_array().is_none_or(|array| !array.is_empty()),
            _ => false,
        };
        if !is_written_out && let Some(call) = self.json_variadic(name, &args, &array, at)? {
            self.check_stored_call(&format!("VARIADIC with such an array, for function {name}"), at)?;
            return Ok(call);
        }
        match array {
            Expr::Const(Datum::Null, _) => {
                let two = vec![Expr::Const(Datum::text(""), DataType::Text); 2];
                return Ok(Expr::null(self.call_named(name, [args, two].concat(), at)?.ty()));
            }
            Expr::Array { elements, .. } => args.extend(elements),
            Expr::Const(Datum::Array(a), _) => {
                args.extend(a.elements().iter().map(|d| Expr::Const(d.clone(), element.clone())));
            }
            _ => {
                let what = format!("VARIADIC with an array that is no constant, for function {name}");
                return Err(SqlError::unsupported(what).at(at));
            }
        }
        self.call_named(name, args, at)
    }
}

/// `format(picture, VARIADIC texts)`
static FORMAT_ARRAY: FunctionDef = FunctionDef {
    name: "format",
    args: &[],
    variadic: false,
    result: Ty::Text,
    strict: false,
    volatility: Volatility::Stable,
    eval: Code::Plain(format_array),
    kernel: None,
    extension: "",
};

fn format_array(ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let (mut all, mut types) = (vec![args[0].clone()], vec![DataType::Text]);
    if let Some(array) = args[1].expect_array() {
        all.extend_from_slice(array.elements());
        types.resize(all.len(), array.element_type().clone());
    }
    lookup_function("format", &types)?.call(ctx, &all)
}
