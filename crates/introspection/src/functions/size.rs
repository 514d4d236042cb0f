//! Sizes.
//!
//! The catalog does not know how many bytes the shards hold. What it answers is an estimate: the rows that ANALYZE
//! counted times the widths that it found of their columns. The executor raises `pg_relation_size` to the pages of the
//! rows.

use meridian_catalog::objects::RelationRef;
use meridian_catalog::{
    CatalogSnapshot, DatabaseId, IndexDesc, Part, Privileges, TableDesc, permission_denied,
};
use meridian_datum::{DataType, Datum, Decimal, Result, SqlError, SqlState};

use super::visible::resolve_class;
use super::{CatalogFunction, Scope};

/// The setting `block_size`.
pub const PAGE_BYTES: u64 = 8192;

/// Width that is assumed of a value without fixed length, as PostgreSQL's planner does.
const VARIABLE_WIDTH: i64 = 32;
/// Key prefix and timestamp of one version.
const ROW_OVERHEAD: i64 = 24;
/// Restored statistics may state any width, and the product with the rows must not overflow.
const ROW_BYTES_MAX: i64 = 1 << 20;

fn width(ty: &DataType) -> i64 {
    let len = i64::from(ty.len());
    if len > 0 { len } else { VARIABLE_WIDTH }
}

fn rows(table: &TableDesc, scope: Scope<'_>) -> i64 {
    scope.snapshot.statistics(table.id).map_or(0, |s| s.rows as i64)
}

fn row_bytes(table: &TableDesc, snapshot: &CatalogSnapshot) -> i64 {
    let statistics = snapshot.statistics(table.id);
    let widths = table.columns.iter().map(|column| match statistics.and_then(|s| s.column(column)) {
        Some(found) => (found.width * (1.0 - found.null_fraction)).ceil() as i64,
        None => width(&column.ty),
    });
    (ROW_OVERHEAD + widths.sum::<i64>()).clamp(0, ROW_BYTES_MAX)
}

fn entry_bytes(table: &TableDesc, index: &IndexDesc) -> i64 {
    let columns = index.columns.iter().map(|c| c.column).chain(index.storing.iter().copied());
    let key: i64 = columns.map(|c| width(table.part_type(table.ordinal(c)))).sum();
    let row_key: i64 = table.key_ordinals().iter().map(|o| width(&table.columns[*o].ty)).sum();
    ROW_OVERHEAD + key + row_key
}

/// The estimated bytes of one row, and of its entries in all secondary indexes.
pub fn bytes_per_row(table: &TableDesc, snapshot: &CatalogSnapshot) -> (i64, i64) {
    (row_bytes(table, snapshot), table.indexes.iter().map(|index| entry_bytes(table, index)).sum())
}

/// Rounds a table's bytes up to whole pages.
pub fn in_pages(bytes: i64) -> i64 {
    i64::try_from((bytes.max(0) as u64).next_multiple_of(PAGE_BYTES)).unwrap_or(i64::MAX)
}

fn table_bytes(table: &TableDesc, scope: Scope<'_>) -> i64 {
    in_pages(rows(table, scope) * row_bytes(table, scope.snapshot))
}

fn index_bytes(table: &TableDesc, index: &IndexDesc, scope: Scope<'_>) -> i64 {
    rows(table, scope) * entry_bytes(table, index)
}

fn indexes_bytes(table: &TableDesc, scope: Scope<'_>) -> i64 {
    table.indexes.iter().map(|i| index_bytes(table, i, scope)).sum()
}

fn database_bytes(id: Option<DatabaseId>, scope: Scope<'_>) -> i64 {
    let inside = |t: &TableDesc| {
        let schema = scope.snapshot.schema_by_id(t.schema);
        id.is_none_or(|id| schema.is_some_and(|s| s.database == id))
    };
    let tables = scope.snapshot.tables().filter(|t| inside(t));
    tables.map(|t| table_bytes(t, scope) + indexes_bytes(t, scope)).sum()
}

pub(super) fn evaluate(function: CatalogFunction, args: &[Datum], scope: Scope<'_>) -> Result<Datum> {
    use CatalogFunction as F;
    let of = |f: &dyn Fn(RelationRef<'_>) -> i64| Ok(resolve_class(&args[0], scope)?.map(f).into());
    match function {
        F::RelationSize if !is_main_fork(args.get(1))? => of(&|_| 0),
        F::RelationSize | F::TableSize => of(&|o| match o {
            RelationRef::Table(t) => table_bytes(t, scope),
            RelationRef::Index(t, i) if i.id == t.primary.id => 0,
            RelationRef::Index(t, i) => index_bytes(t, i, scope),
            RelationRef::Virtual(_) | RelationRef::Object(_) => 0,
        }),
        F::IndexesSize => of(&|o| match o {
            RelationRef::Table(t) => indexes_bytes(t, scope),
            RelationRef::Index(..) | RelationRef::Virtual(_) | RelationRef::Object(_) => 0,
        }),
        F::TotalRelationSize => of(&|o| match o {
            RelationRef::Table(t) => table_bytes(t, scope) + indexes_bytes(t, scope),
            RelationRef::Index(t, i) => index_bytes(t, i, scope),
            RelationRef::Virtual(_) | RelationRef::Object(_) => 0,
        }),
        F::DatabaseSize => {
            let database = match &args[0] {
                Datum::Int(oid) => scope.snapshot.databases().find(|d| i64::from(d.id.0) == *oid),
                name => {
                    let name = name.expect_str().unwrap_or_default();
                    let found = scope.snapshot.database(name);
                    if found.is_none() {
                        let message = format!("database \"{name}\" does not exist");
                        return Err(SqlError::new(SqlState::INVALID_CATALOG_NAME, message));
                    }
                    found
                }
            };
            let who = scope.authority();
            if let Some(database) = database
                && !who.may(scope.snapshot, database.id.into(), Part::Whole).has(Privileges::CONNECT)
                && !who.is_member_of(scope.snapshot, "pg_read_all_stats")
            {
                return Err(permission_denied("database", &database.name));
            }
            Ok(database.map(|d| database_bytes(Some(d.id), scope)).into())
        }
        F::TablespaceSize => Ok(Datum::Int(database_bytes(None, scope))),
        F::SizePretty => {
            let text = match &args[0] {
                Datum::Numeric(n) => pretty_numeric(n)?,
                other => pretty(other.expect_int().unwrap_or_default()),
            };
            Ok(Datum::from(text))
        }
        F::SizeBytes => size_bytes(args[0].expect_str().unwrap_or_default()).map(Datum::Int),
        other => panic!("{other:?} is not about sizes"),
    }
}

/// `false` for the other files that PostgreSQL has of a relation.
fn is_main_fork(fork: Option<&Datum>) -> Result<bool> {
    match fork.and_then(Datum::expect_str) {
        None | Some("main") => Ok(true),
        Some("fsm" | "vm" | "init") => Ok(false),
        Some(_) => Err(SqlError::invalid_parameter("invalid fork name")
            .with_hint("Valid fork names are \"main\", \"fsm\", \"vm\", and \"init\".")),
    }
}

/// `pg_size_bytes`: a number, and a unit or none.
fn size_bytes(text: &str) -> Result<i64> {
    const UNITS: [(&str, u32); 8] =
        [("bytes", 0), ("b", 0), ("kb", 10), ("mb", 20), ("gb", 30), ("tb", 40), ("pb", 50), ("", 0)];
    let invalid = || SqlError::invalid_parameter(format!("invalid size: \"{text}\""));
    let trimmed = text.trim();
    let mut end = 0;
    for (at, c) in trimmed.char_indices() {
        let before = &trimmed[..at];
        let is_part = c.is_ascii_digit()
            || matches!(c, '+' | '-') && (at == 0 || before.ends_with(['e', 'E']))
            || c == '.' && !before.contains(['.', 'e', 'E'])
            || matches!(c, 'e' | 'E')
                && !before.contains(['e', 'E'])
                && trimmed[at + 1..].starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-'));
        if !is_part {
            break;
        }
        end = at + c.len_utf8();
    }
    let number: Decimal = trimmed[..end].parse().map_err(|_| invalid())?;
    let unit = trimmed[end..].trim();
    let found = UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit));
    let (_, bits) = found.ok_or_else(|| {
        invalid()
            .with_detail(format!("Invalid size unit: \"{unit}\"."))
            .with_hint("Valid units are \"bytes\", \"B\", \"kB\", \"MB\", \"GB\", \"TB\", and \"PB\".")
    })?;
    let bytes = number.mul(&Decimal::from(1i64 << bits))?.round(0).to_big_integer();
    bytes.and_then(|b| i64::try_from(b).ok()).ok_or_else(|| SqlError::out_of_range("bigint"))
}

/// PostgreSQL's `pg_size_pretty`: a unit takes over at 10240 of the one below, rounded half up.
fn pretty(bytes: i64) -> String {
    const UNITS: [&str; 6] = ["bytes", "kB", "MB", "GB", "TB", "PB"];
    const LIMIT: u64 = 10 * 1024;
    let sign = if bytes < 0 { "-" } else { "" };
    let mut size = bytes.unsigned_abs();
    if size < LIMIT {
        return format!("{sign}{size} bytes");
    }
    // One more bit is kept than is shown, for rounding.
    size >>= 9;
    let mut unit = 1;
    while size >= 2 * LIMIT - 1 && unit + 1 < UNITS.len() {
        size >>= 10;
        unit += 1;
    }
    format!("{sign}{} {}", size.div_ceil(2), UNITS[unit])
}

/// The same of a numeric, which has no largest size, and whose bytes are shown with their fraction.
fn pretty_numeric(bytes: &Decimal) -> Result<String> {
    const UNITS: [&str; 6] = ["bytes", "kB", "MB", "GB", "TB", "PB"];
    let (mut size, mut limit) = (bytes.clone(), 10 * 1024);
    for (at, unit) in UNITS.iter().enumerate() {
        if size.abs() < Decimal::from(limit) || at + 1 == UNITS.len() {
            if at > 0 {
                // One more bit was kept for rounding.
                size = size.add(&Decimal::from(size.signum()))?.div_trunc(&Decimal::from(2))?;
            }
            return Ok(format!("{size} {unit}"));
        }
        size = size.div_trunc(&Decimal::from(if at == 0 { 1 << 9 } else { 1 << 10 }))?;
        limit = 20 * 1024 - 1;
    }
    panic!("the largest unit has no limit")
}

#[cfg(test)]
mod tests {
    use super::{pretty, pretty_numeric};

    #[test]
    fn numeric_sizes_read_like_postgres() {
        // Answers of PostgreSQL 15.
        for (bytes, shown) in [
            ("10.5", "10.5 bytes"),
            ("-10239.9", "-10239.9 bytes"),
            ("10240", "10 kB"),
            ("11528652096115048447", "10239 PB"),
            ("11528652096115048448", "10240 PB"),
            ("-123456789012345678901234567890", "-109651655766237 PB"),
        ] {
            assert_eq!(pretty_numeric(&bytes.parse().unwrap()).unwrap(), shown, "{bytes}");
        }
    }

    #[test]
    fn sizes_read_like_postgres() {
        // Answers of PostgreSQL 15.
        for (bytes, shown) in [
            (0, "0 bytes"),
            (10_239, "10239 bytes"),
            (10_240, "10 kB"),
            (-10_240, "-10 kB"),
            (10_485_247, "10239 kB"),
            (10_485_248, "10 MB"),
            (1_000_000_000_000, "931 GB"),
            (i64::MAX, "8192 PB"),
        ] {
            assert_eq!(pretty(bytes), shown);
        }
    }
}
