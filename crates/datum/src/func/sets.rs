//! Functions that return rows: all of a call's at once.

use crate::cast::{CastContext, can_cast};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::json_access::Document;
use crate::func::jsonb::{Caller, path_items};
use crate::func::regexp::regexp_matches;
use crate::func::registry::Ty;
use crate::jsonb::parse::Written;
use crate::jsonb::{Kind, Node};
use crate::types::DataType;

/// The rows of a call.
pub type SetRows = Vec<Vec<Datum>>;

/// A function that returns rows. A NULL among its arguments makes it return none.
#[derive(Debug)]
pub struct SetDef {
    /// Its name.
    pub name: &'static str,
    /// Its arguments.
    pub args: &'static [Ty],
    /// The columns of its rows.
    pub columns: &'static [(&'static str, Ty)],
    eval: fn(&EvalContext, &[Datum]) -> Result<SetRows>,
}

impl SetDef {
    /// Calls the function. The arguments are of its types.
    pub fn call(&self, ctx: &EvalContext, args: &[Datum]) -> Result<SetRows> {
        if args.iter().any(Datum::is_null) { Ok(Vec::new()) } else { (self.eval)(ctx, args) }
    }
}

/// The function that a call means: one with this name whose arguments can be had of these types.
pub fn lookup_set_function(name: &str, args: &[DataType]) -> Option<&'static SetDef> {
    let fits = |def: &&SetDef| {
        let mut pairs = def.args.iter().zip(args);
        def.name == name
            && def.args.len() == args.len()
            && pairs.all(|(to, from)| {
                can_cast(from, &to.data_type().expect("they are of definite types"), CastContext::Implicit)
            })
    };
    // The one that takes most arguments as they are.
    let casts = |def: &&SetDef| {
        let pairs = def.args.iter().zip(args);
        pairs.filter(|(to, from)| to.data_type().is_none_or(|to| !to.same_type(from))).count()
    };
    all_set_functions().filter(fits).min_by_key(casts)
}

/// Whether there is such a function, whatever its arguments.
pub fn is_set_function(name: &str) -> bool {
    all_set_functions().any(|def| def.name == name)
}

/// All of them, for the catalog.
pub fn all_set_functions() -> impl Iterator<Item = &'static SetDef> {
    FUNCTIONS.iter().chain(crate::plain::SETS.iter().flat_map(|sets| sets.iter()))
}

/// `json_each`, `json_each_text`
fn each<'a, D: Document<'a>>(
    name: &str,
    a: &'a [Datum],
    value: impl Fn(D) -> Result<Datum>,
) -> Result<SetRows> {
    let document = D::of(&a[0]);
    if document.kind() != Kind::Object {
        let message = match document.kind() {
            _ if name.starts_with("jsonb") => format!("cannot call {name} on a non-object"),
            Kind::Array => "cannot deconstruct an array as an object".to_owned(),
            _ => "cannot deconstruct a scalar".to_owned(),
        };
        return Err(SqlError::invalid_parameter(message));
    }
    let members = document.members()?.into_iter();
    members.map(|(key, v)| Ok(vec![Datum::from(&*key), value(v)?])).collect()
}

/// `json_array_elements`, `json_array_elements_text`
fn elements<'a, D: Document<'a>>(
    name: &str,
    a: &'a [Datum],
    value: impl Fn(D) -> Result<Datum>,
) -> Result<SetRows> {
    let document = D::of(&a[0]);
    match document.kind() {
        Kind::Array => document.items().into_iter().map(|item| Ok(vec![value(item)?])).collect(),
        Kind::Object if name.starts_with("jsonb") => {
            Err(SqlError::invalid_parameter("cannot extract elements from an object"))
        }
        Kind::Object => Err(SqlError::invalid_parameter(format!("cannot call {name} on a non-array"))),
        _ if name.starts_with("jsonb") => {
            Err(SqlError::invalid_parameter("cannot extract elements from a scalar"))
        }
        _ => Err(SqlError::invalid_parameter(format!("cannot call {name} on a scalar"))),
    }
}

fn keys<'a, D: Document<'a>>(name: &str, a: &'a [Datum]) -> Result<SetRows> {
    let document = D::of(&a[0]);
    match document.kind() {
        Kind::Object => {
            Ok(document.members()?.into_iter().map(|(key, _)| vec![Datum::from(&*key)]).collect())
        }
        Kind::Array => Err(SqlError::invalid_parameter(format!("cannot call {name} on an array"))),
        _ => Err(SqlError::invalid_parameter(format!("cannot call {name} on a scalar"))),
    }
}

fn path_query(caller: Caller<'_>, a: &[Datum]) -> Result<SetRows> {
    let items = path_items(caller, a)?;
    Ok(items.into_iter().map(|item| vec![Datum::Jsonb(item)]).collect())
}

/// `pg_options_to_table`: `name=value` in two columns.
fn options(_: &EvalContext, a: &[Datum]) -> Result<SetRows> {
    let row = |option: &str| match option.split_once('=') {
        Some((name, value)) => vec![Datum::from(name), Datum::from(value)],
        None => vec![Datum::from(option), Datum::Null],
    };
    Ok(super::access::array(&a[0]).elements().iter().filter_map(Datum::expect_str).map(row).collect())
}

pub(crate) const fn def(
    name: &'static str,
    args: &'static [Ty],
    columns: &'static [(&'static str, Ty)],
    eval: fn(&EvalContext, &[Datum]) -> Result<SetRows>,
) -> SetDef {
    SetDef { name, args, columns, eval }
}

const PATH: &[(&str, Ty)] = &[("jsonb_path_query", Ty::Jsonb)];
const PATH_TZ: &[(&str, Ty)] = &[("jsonb_path_query_tz", Ty::Jsonb)];

const MATCHES: &[(&str, Ty)] = &[("regexp_matches", Ty::TextArray)];

const FUNCTIONS: &[SetDef] = &[
    def("regexp_matches", &[Ty::Text, Ty::Text], MATCHES, regexp_matches),
    def("regexp_matches", &[Ty::Text, Ty::Text, Ty::Text], MATCHES, regexp_matches),
    def("json_each", &[Ty::Json], &[("key", Ty::Text), ("value", Ty::Json)], |_, a| {
        each::<Written<'_>>("json_each", a, |v| Ok(v.datum()))
    }),
    def("json_each_text", &[Ty::Json], &[("key", Ty::Text), ("value", Ty::Text)], |_, a| {
        each::<Written<'_>>("json_each_text", a, Document::text)
    }),
    def("jsonb_each", &[Ty::Jsonb], &[("key", Ty::Text), ("value", Ty::Jsonb)], |_, a| {
        each::<Node<'_>>("jsonb_each", a, |v| Ok(v.datum()))
    }),
    def("jsonb_each_text", &[Ty::Jsonb], &[("key", Ty::Text), ("value", Ty::Text)], |_, a| {
        each::<Node<'_>>("jsonb_each_text", a, Document::text)
    }),
    def("json_array_elements", &[Ty::Json], &[("value", Ty::Json)], |_, a| {
        elements::<Written<'_>>("json_array_elements", a, |v| Ok(v.datum()))
    }),
    def("json_array_elements_text", &[Ty::Json], &[("value", Ty::Text)], |_, a| {
        elements::<Written<'_>>("json_array_elements_text", a, Document::text)
    }),
    def("jsonb_array_elements", &[Ty::Jsonb], &[("value", Ty::Jsonb)], |_, a| {
        elements::<Node<'_>>("jsonb_array_elements", a, |v| Ok(v.datum()))
    }),
    def("jsonb_array_elements_text", &[Ty::Jsonb], &[("value", Ty::Text)], |_, a| {
        elements::<Node<'_>>("jsonb_array_elements_text", a, Document::text)
    }),
    def("json_object_keys", &[Ty::Json], &[("json_object_keys", Ty::Text)], |_, a| {
        keys::<Written<'_>>("json_object_keys", a)
    }),
    def("jsonb_object_keys", &[Ty::Jsonb], &[("jsonb_object_keys", Ty::Text)], |_, a| {
        keys::<Node<'_>>("jsonb_object_keys", a)
    }),
    def("jsonb_path_query", &[Ty::Jsonb, Ty::JsonPath], PATH, |ctx, a| path_query(Caller::Plain(ctx), a)),
    def("jsonb_path_query", &[Ty::Jsonb, Ty::JsonPath, Ty::Jsonb], PATH, |ctx, a| {
        path_query(Caller::Plain(ctx), a)
    }),
    def("jsonb_path_query", &[Ty::Jsonb, Ty::JsonPath, Ty::Jsonb, Ty::Bool], PATH, |ctx, a| {
        path_query(Caller::Plain(ctx), a)
    }),
    def(
        "pg_options_to_table",
        &[Ty::TextArray],
        &[("option_name", Ty::Text), ("option_value", Ty::Text)],
        options,
    ),
    def("jsonb_path_query_tz", &[Ty::Jsonb, Ty::JsonPath], PATH_TZ, |ctx, a| {
        path_query(Caller::Zoned(ctx), a)
    }),
    def("jsonb_path_query_tz", &[Ty::Jsonb, Ty::JsonPath, Ty::Jsonb], PATH_TZ, |ctx, a| {
        path_query(Caller::Zoned(ctx), a)
    }),
    def("jsonb_path_query_tz", &[Ty::Jsonb, Ty::JsonPath, Ty::Jsonb, Ty::Bool], PATH_TZ, |ctx, a| {
        path_query(Caller::Zoned(ctx), a)
    }),
];
