//! Functions as `pg_proc` lists them: the registry of scalar functions, aggregates, the catalog's functions, and those
//! input and output functions that drivers ask for by name.

use std::collections::{HashMap, HashSet};
use std::sync::OnceLock;

use meridian_catalog::CatalogSnapshot;
use meridian_catalog::objects::derived_oid;
use meridian_datum::func::{all_functions, all_operators};
use meridian_datum::{DataType, FunctionDef, Ty, Volatility, lookup_aggregate};

use crate::functions::signatures;
use crate::pg_catalog::type_text;

/// A function.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Proc {
    pub(crate) oid: u32,
    pub(crate) name: &'static str,
    /// Oids of types.
    pub(crate) args: Vec<u32>,
    pub(crate) result: u32,
    /// `i`, `s` or `v`.
    pub(crate) volatility: &'static str,
    pub(crate) strict: bool,
    /// `f` function, `a` aggregate.
    pub(crate) kind: &'static str,
    /// The type of a repeated last argument, or 0.
    pub(crate) variadic: u32,
    /// The extension that it comes with, where no type of its signature tells.
    extension: Option<u32>,
}

/// An operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Operator {
    pub(crate) name: &'static str,
    /// Oids of one type or two.
    pub(crate) args: Vec<u32>,
    pub(crate) result: u32,
}

impl Proc {
    /// The number of the extension that it comes with.
    pub(crate) fn extension(&self) -> Option<u32> {
        extension_of_types(self.args.iter().copied().chain([self.result])).or(self.extension)
    }

    /// The types of the arguments, as `\df` shows them.
    pub(crate) fn arguments(&self) -> String {
        self.args.iter().map(|t| type_text(*t)).collect::<Vec<_>>().join(", ")
    }
}

const IO_FUNCTIONS: &str = include_str!("pg_catalog/io_functions.txt");

/// All functions, by name.
pub(crate) fn all() -> &'static [Proc] {
    static ALL: OnceLock<Vec<Proc>> = OnceLock::new();
    ALL.get_or_init(|| {
        let mut all: Vec<Proc> = IO_FUNCTIONS.lines().filter(|l| !l.starts_with('#')).map(parse).collect();
        // Functions of the schema `meridian` are no part of `pg_catalog`.
        all.extend(signatures().filter(|(name, ..)| !name.starts_with("meridian.")).map(
            |(name, args, result)| {
                let args = args.iter().map(DataType::oid).collect();
                derived(Proc { result: result.oid(), volatility: "s", ..plain(name, args) })
            },
        ));
        all.extend(all_functions().map(scalar));
        all.extend(aggregates());
        // Tools follow each type of a function into `pg_type`, which lacks some pseudo-types.
        let is_typed = |oid: &u32| {
            DataType::from_oid(*oid, -1).is_some()
                || crate::pg_catalog::pseudo_type(&type_text(*oid)).is_some()
        };
        let behind = crate::operator_functions::all().iter().filter(|f| f.operands.iter().all(is_typed));
        all.extend(behind.map(|f| derived(Proc { result: f.result, ..plain(f.name, f.operands.clone()) })));
        all.extend(statistics());
        all.sort_by(|a, b| (a.name, &a.args).cmp(&(b.name, &b.args)));
        all.dedup_by(|a, b| a.name == b.name && a.args == b.args);
        all
    })
}

/// All operators.
pub(crate) fn operators() -> impl Iterator<Item = Operator> {
    all_operators().map(|def| Operator {
        name: def.name,
        args: def.args.iter().map(|t| type_oid(*t)).collect(),
        result: type_oid(def.result),
    })
}

fn plain(name: &'static str, args: Vec<u32>) -> Proc {
    Proc {
        oid: 0,
        name,
        args,
        result: 0,
        volatility: "i",
        strict: true,
        kind: "f",
        variadic: 0,
        extension: None,
    }
}

fn type_oid(ty: Ty) -> u32 {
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

fn scalar(def: &'static FunctionDef) -> Proc {
    let args: Vec<u32> = def.args.iter().map(|t| type_oid(*t)).collect();
    let variadic = if def.variadic { args.last().copied().unwrap_or(0) } else { 0 };
    let volatility = match def.volatility {
        Volatility::Immutable => "i",
        Volatility::Stable => "s",
        Volatility::Volatile => "v",
    };
    let result = type_oid(def.result);
    let extension = meridian_catalog::EXTENSIONS
        .iter()
        .find(|e| e.name == def.extension || e.functions.contains(&def.name));
    derived(Proc {
        result,
        volatility,
        strict: def.strict,
        variadic,
        extension: extension.map(|e| e.object),
        ..plain(def.name, args)
    })
}

/// `anyarray`
const ANY_ARRAY: u32 = 2277;

/// Aggregates are not a table of signatures, so every type is tried.
fn aggregates() -> impl Iterator<Item = Proc> {
    const NAMES: [&str; 18] = [
        "count",
        "sum",
        "avg",
        "min",
        "max",
        "bool_and",
        "bool_or",
        "every",
        "bit_and",
        "bit_or",
        "bit_xor",
        "array_agg",
        "variance",
        "var_samp",
        "var_pop",
        "stddev",
        "stddev_samp",
        "stddev_pop",
    ];
    NAMES.into_iter().flat_map(|name| {
        DataType::all_scalars()
            .iter()
            .filter(|t| **t != DataType::Unknown && t.extension().is_none())
            .filter_map(move |ty| {
                let found = lookup_aggregate(name, std::slice::from_ref(ty)).ok()?;
                let proc = plain(name, vec![ty.oid()]);
                // There are no arrays of void.
                let result = match found.result_type.oid() {
                    0 => ANY_ARRAY,
                    oid => oid,
                };
                Some(derived(Proc { result, kind: "a", strict: false, ..proc }))
            })
    })
}

/// The aggregates of two variables.
fn statistics() -> impl Iterator<Item = Proc> {
    const NAMES: &str = "corr covar_pop covar_samp regr_avgx regr_avgy regr_count regr_intercept regr_r2 regr_slope \
        regr_sxx regr_sxy regr_syy";
    NAMES.split(' ').filter_map(|name| {
        let found = lookup_aggregate(name, &[DataType::Float8, DataType::Float8]).ok()?;
        let proc = plain(name, found.arg_types.iter().map(DataType::oid).collect());
        Some(derived(Proc { result: found.result_type.oid(), kind: "a", strict: false, ..proc }))
    })
}

/// The extension that brings a type of a signature, by its number.
pub(crate) fn extension_of_types(types: impl IntoIterator<Item = u32>) -> Option<u32> {
    types.into_iter().find_map(|oid| {
        let ty = DataType::from_oid(oid, -1)?;
        ty.element().unwrap_or(ty).extension()
    })
}

/// The qualified name and the argument types of a function that gives one value.
pub fn callable(snapshot: &CatalogSnapshot, oid: u32) -> Option<(String, Vec<u32>)> {
    let Some(meridian_catalog::Object::Routine(routine)) = snapshot.object(meridian_catalog::ObjectId(oid))
    else {
        return by_oid(oid)
            .map(|p| (format!("pg_catalog.{}", meridian_catalog::quote_ident(p.name)), p.args.clone()));
    };
    let parts = [&snapshot.schema_by_id(routine.head.schema)?.name, &routine.head.name];
    let name = parts.map(|part| meridian_catalog::quote_ident(part)).join(".");
    (!routine.returns_set).then(|| (name, routine.inputs().map(|p| p.ty.oid()).collect()))
}

/// The function with this oid.
pub(crate) fn by_oid(oid: u32) -> Option<&'static Proc> {
    static BY_OID: OnceLock<HashMap<u32, &'static Proc>> = OnceLock::new();
    BY_OID.get_or_init(|| all().iter().map(|p| (p.oid, p)).collect()).get(&oid).copied()
}

/// The functions of the extension with this number, or those that belong to none.
pub(crate) fn of_extension(extension: Option<u32>) -> impl Iterator<Item = &'static Proc> {
    static GROUPS: OnceLock<HashMap<Option<u32>, Vec<&'static Proc>>> = OnceLock::new();
    let groups = GROUPS.get_or_init(|| {
        let mut groups: HashMap<_, Vec<_>> = HashMap::new();
        all().iter().for_each(|p| groups.entry(p.extension()).or_default().push(p));
        groups
    });
    groups.get(&extension).into_iter().flatten().copied()
}

/// Whether there is a built-in operator between exactly these types.
pub(crate) fn has_operator(name: &str, args: [u32; 2]) -> bool {
    static ALL: OnceLock<HashSet<(&'static str, Vec<u32>)>> = OnceLock::new();
    ALL.get_or_init(|| operators().map(|o| (o.name, o.args)).collect()).contains(&(name, args.to_vec()))
}

/// The functions of this name.
pub(crate) fn by_name(name: &str) -> impl Iterator<Item = &'static Proc> + use<> {
    let from = all().partition_point(|p| p.name < name);
    let to = from + all()[from..].partition_point(|p| p.name == name);
    all()[from..to].iter()
}

fn derived(proc: Proc) -> Proc {
    let signature: Vec<u8> = proc.args.iter().flat_map(|a| a.to_be_bytes()).collect();
    Proc { oid: derived_oid("function", &[proc.name.as_bytes(), &signature]), ..proc }
}

fn parse(line: &'static str) -> Proc {
    let mut words = line.split(' ');
    let mut word = || words.next().expect("a function's line is complete");
    let number = |w: &str| w.parse().expect("an oid is a number");
    let (oid, name, result) = (number(word()), word(), number(word()));
    let volatility = word();
    let args = words.filter(|w| !w.is_empty()).map(number).collect();
    Proc { oid, result, volatility, ..plain(name, args) }
}
