//! Types and what hangs on them: `pg_type`, `pg_cast`, `pg_opclass`, `pg_opfamily`.

use std::sync::OnceLock;

use meridian_catalog::extensions::types_of;
use meridian_catalog::{AccessMethod, Extension, VirtualTable, near_class};
use meridian_datum::inverted::Class;
use meridian_datum::plain::near::Distance;
use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState, TypeCategory, can_cast};

use super::maker::{Maker, flag, int, oid, text};
use super::{PG_CATALOG, ROOT_OID, Rows};
use crate::functions::UTF8;

/// Casts have numbers from here on.
const FIRST_CAST: u32 = 10_000;

/// A line of `types.txt`.
struct TypeRow {
    oid: u32,
    name: &'static str,
    kind: &'static str,
    /// input, output, receive, send, modifier input, modifier output, analyze, subscript
    functions: [u32; 8],
    collation: u32,
}

struct OpclassRow {
    oid: u32,
    name: &'static str,
    family: u32,
    family_name: &'static str,
    ty: u32,
    is_default: bool,
    key: u32,
}

fn lines(file: &'static str) -> impl Iterator<Item = Vec<&'static str>> {
    file.lines().filter(|l| !l.starts_with('#')).map(|l| l.split(' ').collect())
}

fn number(word: &str) -> u32 {
    word.parse().expect("an oid is a number")
}

fn type_rows() -> &'static [TypeRow] {
    static ROWS: OnceLock<Vec<TypeRow>> = OnceLock::new();
    ROWS.get_or_init(|| {
        let mut rows: Vec<TypeRow> = lines(include_str!("types.txt"))
            .map(|w| TypeRow {
                oid: number(w[0]),
                name: w[1],
                kind: w[2],
                functions: std::array::from_fn(|i| number(w[3 + i])),
                collation: number(w[11]),
            })
            .collect();
        rows.sort_by_key(|r| r.oid);
        rows
    })
}

fn opclass_rows() -> &'static [OpclassRow] {
    static ROWS: OnceLock<Vec<OpclassRow>> = OnceLock::new();
    ROWS.get_or_init(|| read_opclasses(include_str!("opclasses.txt")))
}

fn brin_rows() -> &'static [OpclassRow] {
    static ROWS: OnceLock<Vec<OpclassRow>> = OnceLock::new();
    ROWS.get_or_init(|| read_opclasses(include_str!("brin_classes.txt")))
}

/// The classes whose indexes keep their entries in the order of the key.
fn ordered_classes() -> impl Iterator<Item = (AccessMethod, &'static OpclassRow)> {
    opclass_rows()
        .iter()
        .map(|r| (AccessMethod::Btree, r))
        .chain(brin_rows().iter().map(|r| (AccessMethod::Brin, r)))
}

/// The classes of brin that take a type.
fn brin_classes(ty: &DataType) -> impl Iterator<Item = &'static OpclassRow> {
    const ANY_RANGE: u32 = 3831;
    const INET: u32 = 869;
    let wanted = match ty.base() {
        DataType::Varchar(_) => DataType::Text.oid(),
        other if other.category() == TypeCategory::Range => ANY_RANGE,
        other if other.category() == TypeCategory::Network => INET,
        other => other.oid(),
    };
    brin_rows().iter().filter(move |r| r.ty == wanted)
}

fn read_opclasses(file: &'static str) -> Vec<OpclassRow> {
    lines(file)
        .map(|w| OpclassRow {
            oid: number(w[0]),
            name: w[1],
            family: number(w[2]),
            family_name: w[3],
            ty: number(w[4]),
            is_default: w[5] == "t",
            key: number(w[6]),
        })
        .collect()
}

/// A type that only signatures mention, by its name: `anyelement`, `trigger`.
pub(crate) fn pseudo_type(name: &str) -> Option<u32> {
    let name = name.strip_prefix("pg_catalog.").unwrap_or(name).trim_matches('"');
    type_rows().iter().find(|r| r.kind == "p" && r.name.eq_ignore_ascii_case(name)).map(|r| r.oid)
}

/// The SQL name of such a type.
pub(super) fn pseudo_type_name(oid: u32) -> Option<String> {
    type_rows().iter().find(|r| r.kind == "p" && r.oid == oid).map(|r| meridian_catalog::quote_ident(r.name))
}

/// The collation of a column of this type, 0 where it has none.
pub(super) fn collation_of(ty: &DataType) -> u32 {
    let oid = ty.base().oid();
    let rows = type_rows();
    rows.binary_search_by_key(&oid, |r| r.oid).map_or(0, |at| rows[at].collation)
}

/// The functions that write values of a built-in type: output, send.
pub(super) fn output_functions(ty: &DataType) -> [u32; 2] {
    let rows = type_rows();
    let found = rows.binary_search_by_key(&ty.oid(), |r| r.oid);
    found.map_or([0; 2], |at| [rows[at].functions[1], rows[at].functions[3]])
}

/// The operator class that a column of this type has in an index that names none, 0 where there is none.
pub(crate) fn opclass_of(method: AccessMethod, ty: &DataType) -> u32 {
    if method == AccessMethod::Ivfflat {
        return near_class(Distance::Euclidean);
    }
    if method == AccessMethod::Brin
        && let Some(row) = brin_classes(ty).find(|r| r.is_default)
    {
        return row.oid;
    }
    // A constraint may have columns that its method knows no class of.
    if let Some(class) = method.inverted().and_then(|method| Class::default_of(method, ty)) {
        return class.oid;
    }
    const ANY_ARRAY: u32 = 2277;
    const ANY_ENUM: u32 = 3500;
    const TEXT: u32 = 25;
    const CIDR: u32 = 650;
    const INET: u32 = 869;
    let wanted = match &ty.base() {
        DataType::Array(_) => ANY_ARRAY,
        DataType::User(_) => ANY_ENUM,
        // As in PostgreSQL, varchar has no class of its own that is the default.
        DataType::Varchar(_) => TEXT,
        other if other.oid() == CIDR => INET,
        other => other.oid(),
    };
    opclass_rows().iter().find(|r| r.is_default && r.ty == wanted).map_or(0, |r| r.oid)
}

/// The type that the tokens of a column's values are listed with.
pub(super) fn token_type(class: &Class, column: &DataType) -> DataType {
    DataType::from_oid(class.key, -1).or_else(|| column.of_values().element()).unwrap_or(DataType::Text)
}

/// The operator class of this name for a column of a type; `None` where it is the usual one.
///
/// # Errors
/// 42704 where there is none, 42804 where it is one for other types.
pub fn operator_class(method: AccessMethod, name: &str, ty: &DataType) -> Result<Option<u32>> {
    if let Some(method) = method.inverted() {
        return Class::named(method, name, ty).map(|class| (!class.is_default).then_some(class.oid));
    }
    if matches!(method, AccessMethod::Hnsw | AccessMethod::Ivfflat) {
        let Some(distance) = Distance::ALL.into_iter().find(|distance| distance.class() == name) else {
            meridian_datum::plain::refuse_absent_of_pgvector("operator class", name)?;
            let message =
                format!("operator class \"{name}\" does not exist for access method \"{}\"", method.name());
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        };
        let is_usual = method == AccessMethod::Ivfflat && distance == Distance::Euclidean;
        return Ok((!is_usual).then(|| near_class(distance)));
    }
    if method == AccessMethod::Brin && brin_rows().iter().any(|r| r.name == name) {
        let row = brin_classes(ty).find(|r| r.name == name).ok_or_else(|| not_accepted(name, ty))?;
        return Ok((!row.is_default).then_some(row.oid));
    }
    // The usual ones of types of extensions.
    let usual = [
        ("citext", "citext_ops"),
        ("hstore", "btree_hstore_ops"),
        ("ltree", "ltree_ops"),
        ("vector", "vector_ops"),
    ];
    if usual.contains(&(ty.base().info().name, name)) {
        return Ok(None);
    }
    let Some(row) = opclass_rows().iter().find(|r| r.name == name) else {
        let message = format!("operator class \"{name}\" does not exist for access method \"btree\"");
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
    };
    if row.oid == opclass_of(method, ty) {
        return Ok(None);
    }
    let own = DataType::from_oid(row.ty, -1);
    // Texts and varchars are the same to operators.
    let is_text = |ty: &DataType| {
        matches!(ty, DataType::Text | DataType::Varchar(_))
            || ty.extension().is_some() && ty.category() == TypeCategory::String
    };
    if own.is_some_and(|own| own.same_type(ty) || is_text(&own) && is_text(ty)) {
        return Ok(Some(row.oid));
    }
    Err(not_accepted(name, ty))
}

fn not_accepted(name: &str, ty: &DataType) -> SqlError {
    let message = format!("operator class \"{name}\" does not accept data type {}", ty.without_modifier());
    SqlError::new(SqlState::DATATYPE_MISMATCH, message)
}

/// The name of an operator class.
pub fn opclass_name(oid: u32) -> &'static str {
    let ordered = ordered_classes().find(|(_, r)| r.oid == oid).map(|(_, r)| r.name);
    let near =
        || Distance::ALL.into_iter().find(|distance| near_class(*distance) == oid).map(Distance::class);
    ordered.or_else(|| Class::by_oid(oid).map(|class| class.name)).or_else(near).unwrap_or_default()
}

const TYPE_COLUMNS: &str = "oid typname typnamespace typowner typlen typbyval typtype typcategory typispreferred typisdefined typdelim \
     typelem typarray typinput typoutput typreceive typsend typmodin typmodout typanalyze typsubscript typalign \
     typstorage typtypmod typcollation";

pub(super) fn pg_type(table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, TYPE_COLUMNS);
    type_rows().iter().for_each(|r| push_type(&mut rows, r, PG_CATALOG));
    rows.finish()
}

/// The types that an extension has brought, and the arrays over them.
pub(super) fn of_extension(table: &VirtualTable, extension: &'static Extension, schema: u32) -> Rows {
    const OF_ARRAYS: [u32; 8] = [750, 751, 2400, 2401, 0, 0, 3816, 6179];
    let mut rows = Maker::new(table, TYPE_COLUMNS);
    for ty in types_of(extension) {
        let info = ty.info();
        let collation =
            if ty.category() == TypeCategory::String { meridian_catalog::collation::DEFAULT } else { 0 };
        for (oid, name, functions) in
            [(info.oid, info.name, [0; 8]), (info.array_oid, info.array_name, OF_ARRAYS)]
        {
            push_type(&mut rows, &TypeRow { oid, name, kind: "b", functions, collation }, schema);
        }
    }
    rows.finish()
}

fn push_type(rows: &mut Maker, r: &TypeRow, schema: u32) {
    let ty = DataType::from_oid(r.oid, -1);
    // Pseudo-types that only signatures mention are passed like C strings or words.
    let info = ty.as_ref().map(DataType::info);
    let is_array = matches!(ty, Some(DataType::Array(_)));
    let align = match info {
        Some(i) if is_array && i.align != 'd' => 'i',
        Some(i) => i.align,
        None => 'i',
    };
    let storage = if is_array { 'x' } else { info.map_or('p', |i| i.storage) };
    let element = ty.as_ref().and_then(|ty| ty.element().or_else(|| ty.part()));
    let delimiter = match &element {
        Some(element) if is_array => element.delimiter(),
        _ => ty.as_ref().map_or(',', DataType::delimiter),
    };
    let element = element.map_or(0, |e| e.oid());
    let array = if is_array { 0 } else { info.map_or(0, |i| i.array_oid) };
    let [input, output, receive, send, modin, modout, analyze, subscript] = r.functions.map(oid);
    rows.push([
        oid(r.oid),
        text(r.name),
        oid(schema),
        oid(ROOT_OID),
        int(ty.as_ref().map_or(4, DataType::len)),
        flag(!is_array && info.is_none_or(|i| i.by_value)),
        text(r.kind),
        text(ty.as_ref().map_or('P', |t| t.category().letter()).to_string()),
        flag(ty.as_ref().is_some_and(DataType::is_preferred)),
        flag(true),
        text(delimiter.to_string()),
        oid(element),
        oid(array),
        input,
        output,
        receive,
        send,
        modin,
        modout,
        analyze,
        subscript,
        text(align.to_string()),
        text(storage.to_string()),
        int(-1),
        oid(r.collation),
    ]);
}

/// Casts, but for those through the text form, which PostgreSQL does not list either.
pub(super) fn pg_cast(table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid castsource casttarget castcontext castmethod");
    let allowed = |from: &DataType, to: &DataType| {
        [(CastContext::Implicit, "i"), (CastContext::Assignment, "a"), (CastContext::Explicit, "e")]
            .into_iter()
            .find(|(context, _)| can_cast(from, to, *context))
            .map(|(_, letter)| letter)
    };
    // Dumps take what has a larger number than built-in objects for a user's.
    let mut id = FIRST_CAST;
    let types = || DataType::all_scalars().iter().filter(|ty| ty.extension().is_none());
    for from in types() {
        for to in types() {
            let pseudo =
                [from, to].iter().any(|t| matches!(t, DataType::Unknown | DataType::Record | DataType::Void));
            if from == to || pseudo || from.is_string() != to.is_string() {
                continue;
            }
            let Some(letter) = allowed(from, to) else { continue };
            let binary = from.is_oid_like() && to.is_oid_like();
            let method = text(if binary { "b" } else { "i" });
            id += 1;
            rows.push([oid(id), oid(from.oid()), oid(to.oid()), text(letter), method]);
        }
    }
    rows.finish()
}

pub(super) fn pg_opclass(ctx: super::Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid opcmethod opcname opcnamespace opcowner opcfamily opcintype opcdefault opckeytype",
    );
    for (method, r) in ordered_classes() {
        rows.push([
            oid(r.oid),
            oid(method.oid()),
            text(r.name),
            oid(PG_CATALOG),
            oid(ROOT_OID),
            oid(r.family),
            oid(r.ty),
            flag(r.is_default),
            oid(r.key),
        ]);
    }
    // The types of extensions are listed in `pg_catalog` too, which keeps them out of dumps.
    let is_made = |number| super::databases::extensions(ctx).any(|(e, ..)| e.object == number);
    for class in Class::all().filter(|class| class.extension().is_none_or(is_made)) {
        rows.push([
            oid(class.oid),
            oid(method_of(class)),
            text(class.name),
            oid(PG_CATALOG),
            oid(ROOT_OID),
            oid(class.family.0),
            oid(class.input),
            flag(class.is_default),
            oid(class.key),
        ]);
    }
    rows.finish()
}

fn method_of(class: &Class) -> u32 {
    let method = AccessMethod::ALL
        .into_iter()
        .chain([AccessMethod::Bloom])
        .find(|method| method.inverted() == Some(class.method));
    method.expect("every class belongs to a method").oid()
}

pub(super) fn pg_opfamily(table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid opfmethod opfname opfnamespace opfowner");
    let ordered = ordered_classes().map(|(method, r)| (r.family, r.family_name, method.oid()));
    let inverted = Class::built_in().map(|class| (class.family.0, class.family.1, method_of(class)));
    let mut families: Vec<(u32, &str, u32)> = ordered.chain(inverted).collect();
    families.sort_unstable();
    families.dedup();
    for (id, name, method) in families {
        rows.push([oid(id), oid(method), text(name), oid(PG_CATALOG), oid(ROOT_OID)]);
    }
    rows.finish()
}

/// The encoding of every database.
pub(super) fn encoding() -> Datum {
    Datum::Int(UTF8)
}
