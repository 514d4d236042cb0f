//! Types and what hangs on them: operator classes, and the rows of those that come with extensions.

use std::sync::LazyLock;

use meridian_catalog::extensions::types_of;
use meridian_catalog::objects::derived_oid;
use meridian_catalog::{AccessMethod, Extension, VirtualTable};
use meridian_datum::inverted::Class;
use meridian_datum::plain::near::NearClass;
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState, TypeCategory};

use super::maker::{Maker, flag, int, oid, text};
use super::{PG_CATALOG, ROOT_OID, Rows};
use crate::built_in::listing::{CLASSES, Line, TYPES};
use crate::built_in::procs;
use crate::functions::UTF8;

/// The types of extensions that have an order, each with its class of btree.
pub(crate) const OF_EXTENSIONS: &[(&str, &str)] = &[
    ("citext", "citext_ops"),
    ("hstore", "btree_hstore_ops"),
    ("ltree", "ltree_ops"),
    ("vector", "vector_ops"),
    ("halfvec", "halfvec_ops"),
    ("sparsevec", "sparsevec_ops"),
    ("cube", "cube_ops"),
];

struct OpclassRow {
    oid: u32,
    method: u32,
    name: &'static str,
    ty: u32,
    is_default: bool,
}

/// The built-in classes of a method.
fn classes_of(method: AccessMethod) -> impl Iterator<Item = &'static OpclassRow> {
    static ROWS: LazyLock<Vec<OpclassRow>> = LazyLock::new(|| {
        let row = |line: Line| OpclassRow {
            oid: line.number("oid"),
            method: line.number("opcmethod"),
            name: line.text("opcname"),
            ty: line.number("opcintype"),
            is_default: line.flag("opcdefault"),
        };
        CLASSES.lines().map(row).collect()
    });
    ROWS.iter().filter(move |row| row.method == method.oid())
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
    classes_of(AccessMethod::Brin).filter(move |r| r.ty == wanted)
}

/// The collation of a column of this type, 0 where it has none.
pub(super) fn collation_of(ty: &DataType) -> u32 {
    // Each column of each table asks.
    static COLLATABLE: LazyLock<Vec<(u32, u32)>> = LazyLock::new(|| {
        let all = TYPES.lines().map(|line| (line.number("oid"), line.number("typcollation")));
        all.filter(|(_, collation)| *collation != 0).collect()
    });
    let ty = ty.base();
    if let DataType::Array(element) = &ty {
        return collation_of(element);
    }
    if ty.extension().is_some() && ty.category() == TypeCategory::String {
        return meridian_catalog::collation::DEFAULT;
    }
    let oid = ty.oid();
    COLLATABLE.iter().find(|(own, _)| *own == oid).map_or(0, |(_, collation)| *collation)
}

/// The functions that write values of a built-in type: output, send.
pub(super) fn output_functions(ty: &DataType) -> [u32; 2] {
    let [_, output, _, send] = procs::of_type(ty);
    TYPES.line(ty.oid()).map_or([output, send], |line| [line.number("typoutput"), line.number("typsend")])
}

/// The operator class that a column of this type has in an index that names none, 0 where there is none.
pub(crate) fn opclass_of(method: AccessMethod, ty: &DataType) -> u32 {
    if method == AccessMethod::Ivfflat {
        return NearClass::ALL[0].oid;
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
    if let Some((_, name)) =
        OF_EXTENSIONS.iter().find(|(own, _)| ty.extension().is_some() && *own == ty.pg_name())
    {
        return derived_class(name);
    }
    const ANY_ARRAY: u32 = 2277;
    const ANY_ENUM: u32 = 3500;
    const TEXT: u32 = 25;
    const RECORD: u32 = 2249;
    const ANY_RANGE: u32 = 3831;
    const ANY_MULTIRANGE: u32 = 4537;
    const CIDR: u32 = 650;
    const INET: u32 = 869;
    let wanted = match &ty.base() {
        DataType::Array(_) => ANY_ARRAY,
        row if row.is_composite() => RECORD,
        DataType::User(_) => ANY_ENUM,
        many if meridian_datum::plain::range_in(many).is_some() => ANY_MULTIRANGE,
        range if range.category() == TypeCategory::Range => ANY_RANGE,
        // As in PostgreSQL, varchar has no class of its own that is the default.
        DataType::Varchar(_) => TEXT,
        other if other.oid() == CIDR => INET,
        other => other.oid(),
    };
    let hashing = classes_of(AccessMethod::Hash).filter(|_| method == AccessMethod::Hash);
    hashing
        .chain(classes_of(AccessMethod::Btree))
        .find(|r| r.is_default && r.ty == wanted)
        .map_or(0, |r| r.oid)
}

/// The oid of an extension's class of btree, and of its family.
fn derived_class(name: &str) -> u32 {
    derived_oid("operator class", &[name.as_bytes()])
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
        let is_named =
            |class: &NearClass| class.name == name && (method == AccessMethod::Hnsw || class.is_of_ivfflat());
        let Some(class) = NearClass::ALL.into_iter().find(is_named) else {
            let message =
                format!("operator class \"{name}\" does not exist for access method \"{}\"", method.name());
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        };
        if !class.takes(ty) {
            return Err(not_accepted(name, ty));
        }
        let is_usual = method == AccessMethod::Ivfflat && class == NearClass::ALL[0];
        return Ok((!is_usual).then_some(class.oid));
    }
    if method == AccessMethod::Brin && classes_of(method).any(|r| r.name == name) {
        let row = brin_classes(ty).find(|r| r.name == name).ok_or_else(|| not_accepted(name, ty))?;
        return Ok((!row.is_default).then_some(row.oid));
    }
    if OF_EXTENSIONS.contains(&(ty.base().info().name, name)) {
        return Ok(None);
    }
    let Some(row) = classes_of(AccessMethod::Btree).find(|r| r.name == name) else {
        let message = format!("operator class \"{name}\" does not exist for access method \"btree\"");
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
    };
    // A hash index has the entries of a btree, and stores its classes.
    if row.oid == opclass_of(if method == AccessMethod::Hash { AccessMethod::Btree } else { method }, ty) {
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
    let ordered = CLASSES.line(oid).map(|line| line.text("opcname"));
    let near = || NearClass::by_oid(oid).map(|class| class.name);
    ordered.or_else(|| Class::by_oid(oid).map(|class| class.name)).or_else(near).unwrap_or_default()
}

/// The types that an extension has brought, and the arrays over them.
pub(super) fn of_extension(table: &VirtualTable, extension: &'static Extension, schema: u32) -> Rows {
    const OF_ARRAYS: [u32; 6] = [750, 751, 2400, 2401, 3816, 6179];
    let mut rows = Maker::new(
        table,
        "oid typname typnamespace typowner typlen typbyval typtype typcategory typispreferred typisdefined typdelim \
         typelem typarray typinput typoutput typreceive typsend typanalyze typsubscript typalign typstorage typtypmod \
         typcollation",
    );
    for ty in types_of(extension).flat_map(|ty| [ty.clone(), DataType::array(ty.clone())]) {
        let (info, element) = (ty.info(), ty.element());
        let is_array = element.is_some();
        let [input, output, receive, send] = procs::of_type(&ty);
        let functions = if is_array { OF_ARRAYS } else { [input, output, receive, send, 0, 0] };
        let [input, output, receive, send, analyze, subscript] = functions.map(oid);
        rows.push([
            oid(ty.oid()),
            text(&*ty.pg_name()),
            oid(schema),
            oid(ROOT_OID),
            int(ty.len()),
            flag(!is_array && info.by_value),
            text("b"),
            text(ty.category().letter().to_string()),
            flag(ty.is_preferred()),
            flag(true),
            text(ty.delimiter().to_string()),
            oid(element.map_or(0, |element| element.oid())),
            oid(if is_array { 0 } else { info.array_oid }),
            input,
            output,
            receive,
            send,
            analyze,
            subscript,
            text((if is_array && info.align != 'd' { 'i' } else { info.align }).to_string()),
            text((if is_array { 'x' } else { info.storage }).to_string()),
            int(-1),
            oid(collation_of(&ty)),
        ]);
    }
    rows.finish()
}

/// An operator class that comes with an extension.
struct ExtensionClass {
    oid: u32,
    name: &'static str,
    method: AccessMethod,
    family: (u32, &'static str),
    input: u32,
    is_default: bool,
    key: u32,
}

/// The classes of the extensions that the session's database has.
fn extensions_classes(ctx: super::Context<'_>) -> Vec<ExtensionClass> {
    let mut all = Vec::new();
    for (extension, ..) in super::databases::extensions(ctx) {
        for class in Class::all().filter(|class| class.extension() == Some(extension.object)) {
            let &Class { oid, name, family, input, is_default, key, .. } = class;
            all.push(ExtensionClass { oid, name, method: method_of(class), family, input, is_default, key });
        }
        for ty in types_of(extension) {
            let class = |oid: u32, name: &'static str, method: AccessMethod| ExtensionClass {
                oid,
                name,
                method,
                family: (oid, name),
                input: ty.oid(),
                is_default: method == AccessMethod::Btree,
                key: 0,
            };
            let ordered = OF_EXTENSIONS.iter().filter(|(own, _)| *own == ty.info().name);
            all.extend(ordered.map(|&(_, name)| class(derived_class(name), name, AccessMethod::Btree)));
            let near = NearClass::ALL.into_iter().filter(|near| near.takes(ty));
            all.extend(near.map(|near| class(near.oid, near.name, AccessMethod::Hnsw)));
        }
    }
    all
}

fn method_of(class: &Class) -> AccessMethod {
    let mut methods = AccessMethod::ALL.into_iter().chain([AccessMethod::Bloom]);
    methods.find(|method| method.inverted() == Some(class.method)).expect("every class belongs to a method")
}

/// The classes of extensions are listed in `pg_catalog`, which keeps them out of dumps.
pub(super) fn pg_opclass(ctx: super::Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid opcmethod opcname opcnamespace opcowner opcfamily opcintype opcdefault opckeytype",
    );
    for class in extensions_classes(ctx) {
        rows.push([
            oid(class.oid),
            oid(class.method.oid()),
            text(class.name),
            oid(PG_CATALOG),
            oid(ROOT_OID),
            oid(class.family.0),
            oid(class.input),
            flag(class.is_default),
            oid(class.key),
        ]);
    }
    [super::listed::rows(ctx, table), rows.finish()].concat()
}

pub(super) fn pg_opfamily(ctx: super::Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid opfmethod opfname opfnamespace opfowner");
    let mut families: Vec<_> =
        extensions_classes(ctx).iter().map(|class| (class.family, class.method.oid())).collect();
    families.sort_unstable();
    families.dedup();
    for ((id, name), method) in families {
        rows.push([oid(id), oid(method), text(name), oid(PG_CATALOG), oid(ROOT_OID)]);
    }
    [super::listed::rows(ctx, table), rows.finish()].concat()
}

/// The encoding of every database.
pub(super) fn encoding() -> Datum {
    Datum::Int(UTF8)
}
