//! Arguments by name, and VARIADIC arrays.

use std::sync::LazyLock;

use meridian_datum::{
    CastContext, DataType, Datum, EvalContext, FunctionDef, ResolvedFunction, Result, SqlError, SqlState, Ty,
    Volatility, lookup_function,
};
use sqlparser::ast::{self, Value};

use super::{At, Binder};
use crate::expr::Expr;

/// What a parameter is where it is left out.
#[derive(Clone, Copy)]
enum Or {
    /// It must be there.
    Error,
    Zero,
    One,
    True,
    False,
    /// `'{}'`
    NoVariables,
    /// `'use_json_null'`
    JsonNull,
}

/// The functions that have named parameters.
const PARAMETERS: &[(&str, &[&str], &[Or])] = {
    use Or::{Error as E, Zero as Z};
    const MATCH: &[&str] = &["string", "pattern", "flags"];
    const PATH: (&[&str], &[Or]) =
        (&["target", "path", "vars", "silent"], &[E, E, Or::NoVariables, Or::False]);
    &[
        ("make_date", &["year", "month", "day"], &[E, E, E]),
        (
            "make_interval",
            &["years", "months", "weeks", "days", "hours", "mins", "secs"],
            &[Z, Z, Z, Z, Z, Z, Z],
        ),
        ("make_time", &["hour", "min", "sec"], &[E, E, E]),
        ("make_timestamp", &["year", "month", "mday", "hour", "min", "sec"], &[E, E, E, E, E, E]),
        (
            "make_timestamptz",
            &["year", "month", "mday", "hour", "min", "sec", "timezone"],
            &[E, E, E, E, E, E, E],
        ),
        ("array_sort", &["array", "descending", "nulls_first"], &[E; 3]),
        ("random", &["min", "max"], &[E; 2]),
        ("random_normal", &["mean", "stddev"], &[Z, Or::One]),
        ("uuidv7", &["shift"], &[E]),
        ("pg_input_error_info", &["value", "type_name"], &[E; 2]),
        ("regexp_count", &["string", "pattern", "start", "flags"], &[E; 4]),
        ("regexp_instr", &["string", "pattern", "start", "N", "endoption", "flags", "subexpr"], &[E; 7]),
        ("regexp_like", MATCH, &[E; 3]),
        ("regexp_match", MATCH, &[E; 3]),
        ("regexp_matches", MATCH, &[E; 3]),
        ("regexp_replace", &["string", "pattern", "replacement", "flags"], &[E; 4]),
        ("regexp_replace", &["string", "pattern", "replacement", "start", "N", "flags"], &[E; 6]),
        ("regexp_split_to_array", MATCH, &[E; 3]),
        ("regexp_split_to_table", MATCH, &[E; 3]),
        ("regexp_substr", &["string", "pattern", "start", "N", "flags", "subexpr"], &[E; 6]),
        ("jsonb_path_exists", PATH.0, PATH.1),
        ("jsonb_path_match", PATH.0, PATH.1),
        ("jsonb_path_query", PATH.0, PATH.1),
        ("jsonb_path_query_array", PATH.0, PATH.1),
        ("jsonb_path_query_first", PATH.0, PATH.1),
        ("json_strip_nulls", &["target", "strip_in_arrays"], &[E, Or::False]),
        ("jsonb_strip_nulls", &["target", "strip_in_arrays"], &[E, Or::False]),
        ("jsonb_path_exists_tz", PATH.0, PATH.1),
        ("jsonb_path_match_tz", PATH.0, PATH.1),
        ("jsonb_path_query_tz", PATH.0, PATH.1),
        ("jsonb_path_query_array_tz", PATH.0, PATH.1),
        ("jsonb_path_query_first_tz", PATH.0, PATH.1),
        ("jsonb_set", &["jsonb_in", "path", "replacement", "create_if_missing"], &[E, E, E, Or::True]),
        ("jsonb_insert", &["jsonb_in", "path", "replacement", "insert_after"], &[E, E, E, Or::False]),
        (
            "jsonb_set_lax",
            &["jsonb_in", "path", "replacement", "create_if_missing", "null_value_treatment"],
            &[E, E, E, Or::True, Or::JsonNull],
        ),
    ]
};

impl Or {
    fn expr(self) -> Option<&'static ast::Expr> {
        static EXPRS: LazyLock<[ast::Expr; 6]> = LazyLock::new(|| {
            [
                Value::Number("0".to_owned(), false),
                Value::Boolean(true),
                Value::Boolean(false),
                Value::SingleQuotedString("{}".to_owned()),
                Value::SingleQuotedString("use_json_null".to_owned()),
                Value::Number("1".to_owned(), false),
            ]
            .map(|value| ast::Expr::Value(value.into()))
        });
        let at = match self {
            Or::Error => return None,
            Or::Zero => 0,
            Or::True => 1,
            Or::False => 2,
            Or::NoVariables => 3,
            Or::JsonNull => 4,
            Or::One => 5,
        };
        Some(&EXPRS[at])
    }
}

/// An argument with the name that it was given, and where that stands.
pub(super) type Named<'f> = (Option<(String, u32)>, &'f ast::Expr);

/// Whether a function that is built in has parameters with names.
pub(super) fn has_parameters(function: &str) -> bool {
    PARAMETERS.iter().any(|(name, ..)| *name == function)
}

/// The arguments in the order of the parameters.
pub(super) fn in_order<'f>(function: &str, args: Vec<Named<'f>>, at: u32) -> Result<Vec<&'f ast::Expr>> {
    if args.iter().all(|(name, _)| name.is_none()) {
        return Ok(args.into_iter().map(|(_, e)| e).collect());
    }
    let syntax = |message: String, at| Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at));
    // Of several overloads, the first that has a place for each argument.
    let overloads = || PARAMETERS.iter().filter(|(name, ..)| *name == function);
    let has_places = |parameters: &[&str]| {
        args.len() <= parameters.len()
            && args
                .iter()
                .filter_map(|(name, _)| name.as_ref())
                .all(|(name, _)| parameters.contains(&name.as_str()))
    };
    let known = overloads().find(|(_, parameters, _)| has_places(parameters)).or_else(|| overloads().next());
    let parameters = known.map_or(&[][..], |(_, parameters, _)| parameters);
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
        let Some(place) = parameters.iter().position(|p| *p == name) else {
            let message = format!("function {function}({name} => ...) does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message)
                .with_hint("No function matches the given name and argument types. You might need to add explicit type casts.")
                .at(at));
        };
        if out.len() <= place {
            out.resize(place + 1, None);
        }
        if out[place].replace(e).is_some() {
            return syntax(format!("argument name \"{name}\" used more than once"), at);
        }
    }
    let defaults = known.map_or(&[][..], |(.., defaults)| defaults);
    let filled: Option<Vec<_>> =
        out.into_iter().zip(defaults).map(|(e, default)| e.or_else(|| default.expr())).collect();
    filled.ok_or_else(|| {
        let message = format!("function {function}() does not exist with these arguments");
        SqlError::new(SqlState::UNDEFINED_FUNCTION, message).at(at)
    })
}

impl Binder<'_> {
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
    eval: format_array,
    kernel: None,
    extension: "",
};

fn format_array(ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let mut all = vec![args[0].clone()];
    all.extend(args[1].as_array().into_iter().flat_map(|a| a.elements().iter().cloned()));
    lookup_function("format", &vec![DataType::Text; all.len()])?.call(ctx, &all)
}
