//! Functions as `pg_proc` lists them: PostgreSQL's from their listing, and from the registries those of extensions and
//! Meridian's own.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use meridian_catalog::objects::derived_oid;
use meridian_catalog::{CatalogSnapshot, EXTENSIONS, FIRST_USER_OID, Mode, Object, ObjectId, quote_ident};
use meridian_datum::absent::{self, Kind};
use meridian_datum::func::all_functions;
use meridian_datum::{DataType, FunctionDef, PostgresVersion, Ty, Volatility};

use super::listing::{AGGREGATES, FUNCTIONS, Line};
use crate::functions::signatures;
use crate::pg_catalog::{PG_CATALOG, type_text};

/// The oids of Meridian's own functions. PostgreSQL's releases leave them free, and tools take higher ones for users'.
const OWN_OIDS: std::ops::Range<u32> = 8000..10_000;

/// A function.
#[derive(Clone, Debug)]
pub(crate) struct Proc {
    pub(crate) oid: u32,
    pub(crate) name: &'static str,
    /// Oids of types.
    pub(crate) args: Vec<u32>,
    pub(crate) result: u32,
    /// `i`, `s` or `v`.
    pub(crate) volatility: &'static str,
    pub(crate) strict: bool,
    /// The type of a repeated last argument, or 0.
    pub(crate) variadic: u32,
    /// The number of the extension that it comes with.
    pub(crate) extension: Option<u32>,
    /// Its row, if it is one of PostgreSQL's own.
    pub(crate) line: Option<Line>,
}

/// A parameter of a function.
pub(crate) struct Parameter {
    /// Empty where it has none.
    pub(crate) name: &'static str,
    pub(crate) ty: u32,
    pub(crate) mode: Mode,
    pub(crate) default: Option<&'static str>,
}

impl Proc {
    pub(crate) fn exists_in(&self, version: PostgresVersion) -> bool {
        self.line.is_none_or(|line| line.exists_in(version))
    }

    pub(crate) fn schema(&self) -> &'static str {
        let is_standard = self.line.is_some_and(|line| line.number("pronamespace") != PG_CATALOG);
        if is_standard { "information_schema" } else { "pg_catalog" }
    }

    /// The name as a statement has to write it.
    pub(crate) fn written_name(&self) -> String {
        match self.schema() {
            "pg_catalog" => quote_ident(self.name),
            schema => format!("{schema}.{}", quote_ident(self.name)),
        }
    }

    pub(crate) fn returns_set(&self) -> bool {
        self.line.is_some_and(|line| line.flag("proretset"))
    }

    /// The reason of the class of a kind that it is in.
    pub(crate) fn class(&self, kind: Kind) -> Option<&'static str> {
        self.line?;
        let types: Vec<String> = self.args.iter().map(|ty| type_text(*ty)).collect();
        absent::reason(kind, self.name)
            .or_else(|| absent::reason(kind, &format!("{}({})", self.name, types.join(","))))
    }

    /// `false` for a function of PostgreSQL that is missing here.
    pub(crate) fn is_listed(&self) -> bool {
        self.class(Kind::Function).is_none()
    }

    /// All parameters in order, also those that go out.
    pub(crate) fn parameters(&self) -> Vec<Parameter> {
        let plain = |ty: &u32| Parameter { name: "", ty: *ty, mode: Mode::In, default: None };
        let Some(line) = self.line else { return self.args.iter().map(plain).collect() };
        let types = if line.get("proallargtypes").is_some() { "proallargtypes" } else { "proargtypes" };
        let mut all: Vec<Parameter> = line.numbers(types).iter().map(plain).collect();
        all.iter_mut().zip(line.elements("proargnames")).for_each(|(p, name)| p.name = name);
        for (parameter, letter) in all.iter_mut().zip(line.elements("proargmodes")) {
            let modes = [Mode::Out, Mode::InOut, Mode::Variadic, Mode::Table];
            parameter.mode = modes.into_iter().find(|mode| mode.letter() == letter).unwrap_or(Mode::In);
        }
        let defaults = line.get("proargdefaults").into_iter().flat_map(|all| all.rsplit(", "));
        let inputs = all.iter_mut().rev().filter(|p| p.mode.is_input());
        inputs.zip(defaults).for_each(|(p, default)| p.default = Some(default));
        all
    }

    /// The parameters as `\df` shows them.
    pub(crate) fn arguments(&self, has_defaults: bool) -> String {
        let text = |p: &Parameter| {
            let mode = match p.mode {
                Mode::In | Mode::Table => "",
                Mode::Out => "OUT ",
                Mode::InOut => "INOUT ",
                Mode::Variadic => "VARIADIC ",
            };
            let name = if p.name.is_empty() { String::new() } else { format!("{} ", quote_ident(p.name)) };
            let default = p.default.filter(|_| has_defaults).map(|value| format!(" DEFAULT {value}"));
            format!("{mode}{name}{}{}", type_text(p.ty), default.unwrap_or_default())
        };
        let all: Vec<String> = self.parameters().iter().map(text).collect();
        match AGGREGATES.line(self.oid).filter(|line| line.text("aggkind") != "n") {
            Some(line) => {
                let direct = line.number("aggnumdirectargs") as usize;
                // A variadic parameter stands for the direct arguments and for the sorted ones.
                let sorted = &all[direct.min(all.len() - 1)..];
                format!("{} ORDER BY {}", all[..direct].join(", "), sorted.join(", ")).trim_start().to_owned()
            }
            None => all.join(", "),
        }
    }

    /// The result as `\df` shows it.
    pub(crate) fn result_text(&self) -> String {
        format!("{}{}", if self.returns_set() { "SETOF " } else { "" }, type_text(self.result))
    }

    /// The statement that `\sf` shows.
    pub(crate) fn definition(&self) -> String {
        let volatility = match self.volatility {
            "i" => " IMMUTABLE",
            "s" => " STABLE",
            _ => "",
        };
        let parallel = match self.line.map_or("s", |line| line.text("proparallel")) {
            "s" => " PARALLEL SAFE",
            "r" => " PARALLEL RESTRICTED",
            _ => "",
        };
        let strict = if self.strict { " STRICT" } else { "" };
        let leakproof =
            if self.line.is_some_and(|line| line.flag("proleakproof")) { " LEAKPROOF" } else { "" };
        let options = [volatility, parallel, strict, leakproof].concat();
        format!(
            "CREATE OR REPLACE FUNCTION {}.{}({})\n RETURNS {}\n LANGUAGE internal\n{options}{}AS $function${}$function$\n",
            self.schema(),
            quote_ident(self.name),
            self.arguments(true),
            self.result_text(),
            if options.is_empty() { "" } else { "\n" },
            self.line.map_or(self.name, |line| line.text("prosrc")),
        )
    }

    /// The oid that a function of an extension has, and that all had up to release 0.3.
    fn derived_oid(&self) -> u32 {
        let signature: Vec<u8> = self.args.iter().flat_map(|a| a.to_be_bytes()).collect();
        derived_oid("function", &[self.name.as_bytes(), &signature])
    }
}

/// The functions of both versions, by name. Those that are missing here are among them.
pub(crate) fn all() -> &'static [Proc] {
    static ALL: LazyLock<Vec<Proc>> = LazyLock::new(|| {
        let mut all: Vec<Proc> = FUNCTIONS.lines().map(listed).collect();
        let names: HashSet<&str> = all.iter().map(|p| p.name).collect();
        // The registries have other overloads of PostgreSQL's names than it has, since they know no defaults.
        all.extend(registered().iter().filter(|p| p.extension.is_some() || !names.contains(p.name)).cloned());
        all.sort_by_key(|p| p.name);
        let mut taken = HashSet::new();
        for own in all.iter_mut().filter(|p| p.line.is_none() && p.extension.is_none()) {
            let wanted = OWN_OIDS.start + own.oid % (OWN_OIDS.end - OWN_OIDS.start);
            let mut tried = (wanted..OWN_OIDS.end).chain(OWN_OIDS);
            own.oid = tried.find(|oid| taken.insert(*oid)).expect("there are more oids than functions");
        }
        all
    });
    &ALL
}

pub(super) fn listed(line: Line) -> Proc {
    Proc {
        oid: line.number("oid"),
        name: line.text("proname"),
        args: line.numbers("proargtypes"),
        result: line.number("prorettype"),
        volatility: line.text("provolatile"),
        strict: line.flag("proisstrict"),
        variadic: line.number("provariadic"),
        extension: None,
        line: Some(line),
    }
}

/// The functions that have code in Rust, under the signatures of that code.
fn registered() -> &'static [Proc] {
    static ALL: LazyLock<Vec<Proc>> = LazyLock::new(|| {
        let of_catalog = signatures().map(|(name, args, result)| Proc {
            oid: 0,
            name,
            args: args.iter().map(DataType::oid).collect(),
            result: result.oid(),
            volatility: "s",
            strict: true,
            variadic: 0,
            extension: None,
            line: None,
        });
        // Other names belong to the schema `meridian`, or stand for syntax.
        let is_plain = |p: &Proc| p.name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
        let of_types = DataType::all_scalars().iter().flat_map(type_functions).flatten();
        let all = of_catalog.chain(all_functions().map(scalar)).chain(of_types).filter(is_plain);
        let mut seen = HashSet::new();
        all.map(|p| Proc { oid: p.derived_oid(), ..p }).filter(|p| seen.insert(p.oid)).collect()
    });
    &ALL
}

/// The input, output, receive and send functions of an extension's type, as far as it has them in PostgreSQL. They are
/// only listed: drivers choose their codecs by these names.
fn type_functions(ty: &DataType) -> [Option<Proc>; 4] {
    const CSTRING: u32 = 2275;
    const INTERNAL: u32 = 2281;
    let (own, bytea) = (ty.oid(), DataType::Bytea.oid());
    let kinds = [("in", CSTRING, own), ("out", own, CSTRING), ("recv", INTERNAL, own), ("send", own, bytea)];
    kinds.map(|(kind, argument, result)| {
        let extension = meridian_catalog::extension_of_type(ty)?;
        let name = extension.declared(&match &*ty.pg_name() {
            "citext" => format!("citext{kind}"),
            "ltxtquery" => format!("ltxtq_{kind}"),
            "query_int" => format!("bqarr_{kind}"),
            name => format!("{name}_{kind}"),
        })?;
        let (args, extension) = (vec![argument], Some(extension.object));
        Some(Proc {
            oid: 0,
            name,
            args,
            result,
            volatility: "i",
            strict: true,
            variadic: 0,
            extension,
            line: None,
        })
    })
}

/// The oids of those functions, with 0 for one that the type lacks.
pub(crate) fn of_type(ty: &DataType) -> [u32; 4] {
    type_functions(ty).map(|function| function.map_or(0, |function| function.derived_oid()))
}

/// `true` if `pg_catalog` has a function or an aggregate of this name, and with these arguments if there are any.
pub fn is_built_in_function(name: &str, args: Option<&[DataType]>) -> bool {
    let fits = |p: &Proc| args.is_none_or(|args| args.iter().map(DataType::oid).eq(p.args.iter().copied()));
    by_name(name).any(|p| p.extension.is_none() && fits(p))
}

pub(super) fn type_oid(ty: Ty) -> u32 {
    ty.data_type().map_or_else(
        || match ty {
            Ty::AnyElement => 2283,
            Ty::AnyArray => 2277,
            Ty::AnyEnum => 3500,
            Ty::AnyNonArray => 2776,
            // `"any"`
            _ => 2276,
        },
        |t| t.oid(),
    )
}

/// The number of the extension that a function or an operator comes with, which a type of its signature may tell.
pub(super) fn extension_of(def: &FunctionDef) -> Option<u32> {
    let of_types = def.args.iter().chain([&def.result]).find_map(|ty| ty.data_type()?.extension());
    let named = || EXTENSIONS.iter().find(|e| e.name == def.extension || e.functions.contains(&def.name));
    of_types.or_else(|| named().map(|e| e.object))
}

fn scalar(def: &'static FunctionDef) -> Proc {
    let args: Vec<u32> = def.args.iter().map(|t| type_oid(*t)).collect();
    Proc {
        oid: 0,
        name: def.name,
        variadic: if def.variadic { args.last().copied().unwrap_or(0) } else { 0 },
        args,
        result: type_oid(def.result),
        volatility: match def.volatility {
            Volatility::Immutable => "i",
            Volatility::Stable => "s",
            Volatility::Volatile => "v",
        },
        strict: def.strict,
        extension: extension_of(def),
        line: None,
    }
}

/// The names and defaults of the parameters that callers give.
type NamedParameters = Vec<(&'static str, Option<&'static str>)>;

/// Each of PostgreSQL's functions, in either version, whose arguments can be given by name.
pub fn named_parameters() -> impl Iterator<Item = (&'static str, NamedParameters)> {
    all().iter().filter(|p| p.line.is_some_and(|line| line.get("proargnames").is_some())).filter_map(|p| {
        let inputs = p.parameters().into_iter().filter(|own| own.mode.is_input());
        let named: NamedParameters = inputs.map(|own| (own.name, own.default)).collect();
        named.iter().any(|(name, _)| !name.is_empty()).then_some((p.name, named))
    })
}

/// The qualified name and the argument types of a function that gives one value.
pub fn callable(snapshot: &CatalogSnapshot, oid: u32) -> Option<(String, Vec<u32>)> {
    let Some(Object::Routine(routine)) = snapshot.object(ObjectId(oid)) else {
        let found = by_oid(oid, PostgresVersion::V15).filter(|p| !p.returns_set())?;
        return Some((format!("{}.{}", found.schema(), quote_ident(found.name)), found.args.clone()));
    };
    let parts = [&snapshot.schema_by_id(routine.head.schema)?.name, &routine.head.name];
    let name = parts.map(|part| quote_ident(part)).join(".");
    (!routine.returns_set).then(|| (name, routine.inputs().map(|p| p.ty.oid()).collect()))
}

/// The function with this oid, as a version has it, or else as the other one has.
pub(crate) fn by_oid(oid: u32, version: PostgresVersion) -> Option<&'static Proc> {
    type ByOid = HashMap<u32, Vec<&'static Proc>>;
    static OVERLOADS: LazyLock<Vec<Proc>> = LazyLock::new(|| super::earlier::overloads().collect());
    static BY_OID: LazyLock<ByOid> = LazyLock::new(|| {
        let mut by_oid = ByOid::new();
        all().iter().chain(OVERLOADS.iter()).for_each(|p| by_oid.entry(p.oid).or_default().push(p));
        by_oid
    });
    // Definitions and rows of earlier releases may hold these.
    static EARLIER: LazyLock<HashMap<u32, &'static Proc>> = LazyLock::new(|| {
        registered().iter().chain(all()).chain(OVERLOADS.iter()).map(|p| (p.derived_oid(), p)).collect()
    });
    match BY_OID.get(&oid) {
        Some(found) => found.iter().find(|p| p.exists_in(version)).or(found.first()).copied(),
        None if oid < FIRST_USER_OID => None,
        None => EARLIER.get(&oid).copied(),
    }
}

/// The functions without a row of PostgreSQL: those of the extension with this number, or Meridian's own.
pub(crate) fn of_extension(extension: Option<u32>) -> impl Iterator<Item = &'static Proc> {
    static UNLISTED: LazyLock<Vec<&'static Proc>> =
        LazyLock::new(|| all().iter().filter(|p| p.line.is_none()).collect());
    UNLISTED.iter().copied().filter(move |p| p.extension == extension)
}

/// The functions of this name in both versions, also those that are missing here.
pub(crate) fn by_name(name: &str) -> impl Iterator<Item = &'static Proc> + use<> {
    let from = all().partition_point(|p| p.name < name);
    let to = from + all()[from..].partition_point(|p| p.name == name);
    all()[from..to].iter()
}
