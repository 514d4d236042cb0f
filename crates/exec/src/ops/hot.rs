//! `meridian.hot_ranges`: what leaders are asked for most, by table, index and key, and what would help.

use meridian_catalog::types::has_marks;
use meridian_catalog::{ColumnId, Direction, IndexColumn, IndexDesc, IndexId, TableDesc, quote_ident};
use meridian_datum::{Datum, Result};
use meridian_introspection::{CatalogFunction, evaluate};
use meridian_keys::family;
use meridian_kv_api::{HotRange, LoadShape};
use meridian_types::Key;

use super::cluster::{int, table_at, text};
use crate::context::Statement;

/// The table and the index that a key is of.
fn place<'a>(stmt: &'a Statement, key: &Key) -> Option<(&'a TableDesc, &'a IndexDesc)> {
    let (storage, index) = family::owner(key.as_bytes())?;
    let table = stmt.catalog.table_of_storage(storage.get())?;
    Some((table, table.index(IndexId(index.get()))?))
}

/// A statement that spreads an index over buckets.
fn spread(stmt: &Statement, table: &TableDesc, index: &IndexDesc) -> Option<String> {
    // The row id of a table without a key is random, and expressions are told by their text.
    let named =
        |id: ColumnId| table.columns.iter().find(|c| c.id == id && !c.hidden).map(|c| quote_ident(&c.name));
    let is_nested = table.interleave.is_some() || stmt.catalog.children(table.id).next().is_some();
    if index.buckets > 0 || index.family.is_some() || is_nested {
        return None;
    }
    let schema = stmt.catalog.schema_by_id(table.schema)?;
    let name = format!("{}.{}", quote_ident(&schema.name), quote_ident(&table.name));
    with_buckets(&name, index, &named, &|stored: &str| expression(stmt, table, stored))
}

/// A stored expression as `pg_get_expr` shows it; `None` if the session has no name for one of its objects.
fn expression(stmt: &Statement, table: &TableDesc, stored: &str) -> Option<String> {
    let args = [Datum::from(stored), Datum::Int(i64::from(table.id.0))];
    let shown =
        evaluate(CatalogFunction::GetExpr, &args, &stmt.catalog, &*stmt.session, str::to_owned).ok()?;
    shown.expect_str().filter(|sql| !has_marks(sql)).map(str::to_owned)
}

/// The same index or constraint with buckets; `None` if the statement would lose a part of its definition.
fn with_buckets(
    table: &str,
    index: &IndexDesc,
    named: &dyn Fn(ColumnId) -> Option<String>,
    shown: &dyn Fn(&str) -> Option<String>,
) -> Option<String> {
    if index.excluded.is_some() || index.is_inverted() || index.is_global {
        return None;
    }
    let part = |part: &IndexColumn| {
        let is_plain =
            part.class.is_none() && !part.nulls_apart && part.collation.is_none_or(|c| !c.is_named);
        let direction = if part.direction == Direction::Descending { " DESC" } else { "" };
        named(part.column).filter(|_| is_plain).map(|name| name + direction)
    };
    let columns: Vec<String> = index.columns.iter().map(part).collect::<Option<_>>()?;
    let stored: Vec<String> = index.storing.iter().map(|id| named(*id)).collect::<Option<_>>()?;
    let include = if stored.is_empty() { String::new() } else { format!(" INCLUDE ({})", stored.join(", ")) };
    let key = format!("({}) USING HASH WITH (buckets = 16){include}", columns.join(", "));
    let nulls = if index.nulls_equal { " NULLS NOT DISTINCT" } else { "" };
    let own = quote_ident(&index.name);
    let replace = format!("ALTER TABLE {table} DROP CONSTRAINT {own}, ADD CONSTRAINT {own}");
    Some(match (index.id == IndexId::PRIMARY, index.constraint_oid) {
        (true, _) => format!("{replace} PRIMARY KEY {key}"),
        (false, Some(_)) => format!("{replace} UNIQUE{nulls} {key}"),
        (false, None) => {
            let unique = if index.unique { " UNIQUE" } else { "" };
            let predicate = match &index.predicate {
                Some(stored) => format!(" WHERE {}", shown(stored)?),
                None => String::new(),
            };
            format!("CREATE{unique} INDEX ON {table} {key}{nulls}{predicate}")
        }
    })
}

/// `meridian.hot_ranges`
pub(super) async fn rows(stmt: &Statement) -> Result<Vec<Vec<Datum>>> {
    let mut hot = stmt.wait(stmt.cluster.hot_ranges()).await?;
    hot.sort_by_key(|range| std::cmp::Reverse(range.reads + range.writes));
    Ok(hot.into_iter().map(|range| row(stmt, range)).collect())
}

fn row(stmt: &Statement, range: HotRange) -> Vec<Datum> {
    let (pattern, key, mended) = match &range.shape {
        None => (Datum::Null, None, None),
        Some(LoadShape::Key(key)) => (text("one key"), Some(key), None),
        Some(LoadShape::Rising(key)) => {
            let mended = place(stmt, key).and_then(|(table, index)| spread(stmt, table, index));
            (text("rising keys"), Some(key), mended)
        }
        Some(LoadShape::Spread(key)) => (text("spread"), Some(key), None),
    };
    let found = place(stmt, key.unwrap_or(&range.start));
    vec![
        int(range.group),
        int(range.leader.get().into()),
        found.map_or_else(|| table_at(stmt, key.unwrap_or(&range.start)), |(table, _)| text(&table.name)),
        found.map_or(Datum::Null, |(_, index)| text(&index.name)),
        crate::disclosure::KeyViewer::of(stmt).show(key),
        int(range.reads),
        int(range.writes),
        pattern,
        mended.map_or(Datum::Null, text),
    ]
}

#[cfg(test)]
mod tests {
    use meridian_catalog::{AccessMethod, Excluded, IndexState, Timing};

    use super::*;

    #[test]
    fn buckets_keep_what_an_index_enforces() {
        let shown = |stored: &str| Some(stored.replace("\"\0routine 7\"", "f")).filter(|sql| !has_marks(sql));
        let statement =
            |index: &IndexDesc| with_buckets("t", index, &|id: ColumnId| Some(format!("c{}", id.0)), &shown);
        let mut index = IndexDesc {
            id: IndexId(2),
            oid: 20_000,
            name: "once".into(),
            method: AccessMethod::Btree,
            unique: true,
            nulls_equal: true,
            constraint_oid: Some(20_001),
            columns: vec![IndexColumn {
                column: ColumnId(1),
                direction: Direction::Descending,
                class: None,
                nulls_apart: false,
                collation: None,
            }],
            expressions: Vec::new(),
            storing: vec![ColumnId(2)],
            predicate: None,
            settings: Default::default(),
            buckets: 0,
            is_global: false,
            family: None,
            excluded: None,
            near: None,
            is_internal: false,
            state: IndexState::Public,
            memo: Default::default(),
        };
        let key = "(c1 DESC) USING HASH WITH (buckets = 16) INCLUDE (c2)";
        let replace = "ALTER TABLE t DROP CONSTRAINT once, ADD CONSTRAINT once";
        assert_eq!(statement(&index), Some(format!("{replace} UNIQUE NULLS NOT DISTINCT {key}")));

        index.constraint_oid = None;
        index.predicate = Some("c2 > 0".into());
        let create = format!("CREATE UNIQUE INDEX ON t {key} NULLS NOT DISTINCT WHERE c2 > 0");
        assert_eq!(statement(&index), Some(create));

        index.predicate = Some("\"\0routine 7\"(c2)".into());
        let create = format!("CREATE UNIQUE INDEX ON t {key} NULLS NOT DISTINCT WHERE f(c2)");
        assert_eq!(statement(&index), Some(create));
        index.predicate = Some("\"\0routine 8\"(c2)".into());
        assert_eq!(statement(&index), None);

        index.predicate = None;
        index.excluded = Some(Excluded::Overlapping(Timing::Immediate));
        assert_eq!(statement(&index), None);
    }
}
