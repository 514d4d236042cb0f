//! Built-in functions whose bodies are SQL. They are called like those of users, with the rights of the caller.
//!
//! `definitions.sql` has only the bodies, and describes its format. The parameters, results and strictness are those of
//! PostgreSQL's rows of `pg_proc`.

use std::sync::{Arc, LazyLock};

use meridian_catalog::{
    Head, Language, ObjectId, Parameter, Planning, Returns, RoutineDesc, RoutineVolatility, SchemaId,
};
use meridian_datum::absent::Kind;
use meridian_datum::{CastContext, DataType, PostgresVersion, Result, SqlError, can_cast};

use super::listing::{CASTS, FAMILIES, SUPPORT_FUNCTIONS, TYPES};
use super::procs::{self, Proc};
use super::types::{fixed_type, of_values};
use crate::pg_catalog::PG_CATALOG;

/// A body, and one of the functions that have it.
struct Definition {
    /// A function's name, or a role such as `@output`.
    name: &'static str,
    /// The number of arguments, where the body is not that of all overloads.
    count: Option<usize>,
    /// The text that replaces `{}` in the body.
    filler: &'static str,
    body: &'static str,
}

const TEXTS: [&str; 5] = [
    include_str!("definitions.sql"),
    include_str!("addresses.sql"),
    include_str!("generated.sql"),
    include_str!("xml.sql"),
    include_str!("xml_schema.sql"),
];

static DEFINITIONS: LazyLock<Vec<Definition>> = LazyLock::new(|| {
    let mut all = Vec::new();
    for paragraph in TEXTS.iter().flat_map(|text| text.split("\n\n")) {
        let Some(at) = paragraph.find("\n    ") else { continue };
        let (heads, body) = paragraph.split_at(at);
        for line in heads.lines().filter(|line| !line.starts_with("--")) {
            let words = line.split(' ').map(|word| word.split_once('=').unwrap_or((word, "")));
            for (name, filler) in line.split_once(": ").map_or_else(|| words.collect(), |one| vec![one]) {
                let (name, count) = name.split_once('/').unwrap_or((name, ""));
                all.push(Definition { name, count: count.parse().ok(), filler, body: body.trim() });
            }
        }
    }
    all.sort_by_key(|definition| definition.name);
    all
});

fn definitions(name: &str) -> &'static [Definition] {
    let all = DEFINITIONS.as_slice();
    let from = all.partition_point(|d| d.name < name);
    &all[from..from + all[from..].partition_point(|d| d.name == name)]
}

/// PostgreSQL's functions that a name in a statement means. The name has no `pg_catalog` in front.
fn functions(name: &str) -> impl Iterator<Item = &'static Proc> + use<> {
    let short = name.strip_prefix("information_schema.");
    let schema = if short.is_some() { "information_schema" } else { "pg_catalog" };
    procs::by_name(short.unwrap_or(name)).filter(move |p| p.line.is_some() && p.schema() == schema)
}

/// `true` if a function of this name has a body of its own in SQL.
pub fn has_definition(name: &str) -> bool {
    !name.starts_with('@') && !definitions(name).is_empty()
}

/// `true` if such a function has exactly these arguments, and PostgreSQL 15 has it.
pub fn is_defined_with(name: &str, args: &[DataType]) -> bool {
    let has_these = |p: &Proc| p.args.iter().copied().eq(args.iter().map(DataType::oid));
    has_definition(name) && functions(name).any(|p| p.exists_in(PostgresVersion::V15) && has_these(p))
}

/// `true` if such a function returns rows.
pub fn is_defined_set(name: &str) -> bool {
    has_definition(name) && functions(name).any(Proc::returns_set)
}

/// What the other catalogs use a function for, and the type that it serves.
fn role_of(function: &Proc) -> Option<(&'static str, u32)> {
    const BTREE: u32 = 403;
    let oid = function.oid;
    let of_types = [
        ("typinput", "@input"),
        ("typoutput", "@output"),
        ("typmodin", "@modifier_input"),
        ("typmodout", "@modifier_output"),
    ];
    let of_type = of_types.into_iter().find_map(|(column, role)| {
        // Arrays share some functions with their elements.
        let own = || TYPES.lines().filter(|line| line.number(column) == oid);
        let found = own().find(|line| !line.text("typname").starts_with('_')).or_else(|| own().next());
        found.map(|line| (role, line.number("oid")))
    });
    let of_cast = || {
        let cast = CASTS.lines().find(|line| line.number("castfunc") == oid && function.args.len() > 1)?;
        Some(("@modifier_cast", cast.number("casttarget")))
    };
    let of_order = || {
        let is_btree = |family| FAMILIES.line(family).is_some_and(|line| line.number("opfmethod") == BTREE);
        let mut lines = SUPPORT_FUNCTIONS.lines();
        match lines
            .find(|l| l.number("amproc") == oid && is_btree(l.number("amprocfamily")))?
            .text("amprocnum")
        {
            "1" => Some(("@comparison", 0)),
            "3" => Some(("@in_range", 0)),
            _ => None,
        }
    };
    of_type.or_else(of_cast).or_else(of_order)
}

fn body_of(name: &str, function: &Proc) -> Option<String> {
    let fitting = |name: &str| {
        definitions(name).iter().find(|d| d.count.is_none_or(|count| count == function.args.len()))
    };
    let body = match fitting(name) {
        Some(own) => own.body.replace("{}", own.filler),
        None => {
            let (role, ty) = role_of(function)?;
            let ty = TYPES.line(ty).map_or("", |line| line.text("typname"));
            fitting(role)?.body.replace("{}", &format!("pg_catalog.\"{ty}\""))
        }
    };
    if !body.starts_with("FROM") {
        return Some(body);
    }
    let outputs = function.parameters().into_iter().filter(|p| p.mode.is_output());
    let columns: Vec<String> = outputs.map(|p| format!("\"{}\"", p.name)).collect();
    Some(format!("SELECT {} {body}", columns.join(", ")))
}

/// The type of a parameter or a result in a body.
fn declared(oid: u32) -> Option<DataType> {
    // The row types of `pg_attribute` and `pg_type`, and `"any"`.
    let stand_in = match oid {
        75 | 2276 => "anyelement",
        71 => "anycompatible",
        _ => return of_values(oid).or_else(|| DataType::polymorphic_with(oid)),
    };
    DataType::polymorphic_named(stand_in)
}

fn routine(name: &str, function: &Proc) -> Option<RoutineDesc> {
    let body = body_of(name, function)?;
    let is_procedural = body.starts_with("BEGIN") || body.starts_with("DECLARE");
    let moves_cursor = body.contains("FETCH ");
    let parameter = |p: procs::Parameter| {
        let ty = declared(p.ty)?;
        Some(Parameter { name: p.name.to_owned(), ty, mode: p.mode, default: p.default.map(str::to_owned) })
    };
    let parameters: Vec<Parameter> =
        function.parameters().into_iter().map(parameter).collect::<Option<_>>()?;
    let result = declared(function.result)?;
    Some(RoutineDesc {
        head: Head {
            id: ObjectId(function.oid),
            schema: SchemaId(PG_CATALOG),
            name: function.name.to_owned(),
            owner: String::new(),
            notes: Default::default(),
        },
        is_procedure: false,
        parameters,
        returns: Returns::Value(result),
        returns_set: function.returns_set(),
        language: if is_procedural { Language::PlPgSql } else { Language::Sql },
        body,
        // PostgreSQL calls more of them volatile, but these only read.
        volatility: if moves_cursor { RoutineVolatility::Volatile } else { RoutineVolatility::Stable },
        is_strict: function.strict,
        is_definer: false,
        settings: Vec::new(),
        planning: Planning::default(),
        aggregate: None,
        atomic: None,
        memo: Default::default(),
    })
}

/// The functions of a name that are defined in SQL, as a version has them. One that it lacks is taken from the other.
pub fn built_in_routines(name: &str, version: PostgresVersion) -> Vec<Arc<RoutineDesc>> {
    let is_in_version = functions(name).any(|p| p.exists_in(version));
    let wanted = functions(name).filter(|p| p.exists_in(version) || !is_in_version);
    let usable = wanted.filter(|p| p.is_listed() && p.class(Kind::Support).is_none());
    usable.filter_map(|p| routine(name, p)).map(Arc::new).collect()
}

/// Refuses a call that has found no function here, and would find one in PostgreSQL.
///
/// # Errors
/// 0A000 with the function's name, and the reason of its class as the detail.
pub fn refuse_absent_function(name: &str, args: &[DataType]) -> Result<()> {
    let takes = |(given, wanted): (&DataType, &u32)| {
        fixed_type(*wanted).is_none_or(|ty| can_cast(given, &ty, CastContext::Implicit))
    };
    let fits = |p: &&Proc| {
        let needed = p.args.len() - p.line.map_or(0, |line| line.number("pronargdefaults") as usize);
        let fixed = p.args.len() - usize::from(p.variadic != 0);
        args.len() >= needed
            && (args.len() <= fixed || p.variadic != 0)
            && args.iter().zip(&p.args[..fixed]).all(takes)
    };
    match functions(name)
        .filter(fits)
        .find_map(|p| p.class(Kind::Function).or_else(|| p.class(Kind::Support)))
    {
        Some(reason) => Err(SqlError::unsupported(format!("function {name}")).with_detail(reason)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_definition_is_that_of_a_function() {
        for definition in DEFINITIONS.iter().filter(|d| !d.name.starts_with('@')) {
            let routines = built_in_routines(definition.name, PostgresVersion::V18);
            assert!(!routines.is_empty(), "{}", definition.name);
        }
    }
}
