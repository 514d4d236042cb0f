//! `meridian.partitions`: one query for each shard of a table, all at one timestamp, for engines that read in parallel.
//!
//! The conditions are ranges between ascending borders, so they select each row once, however the shards change later.

use std::collections::HashMap;

use meridian_catalog::{Direction, TableDesc, TableId, extension_of_type, permission_denied, quote_ident};
use meridian_datum::{DataType, Datum, EvalContext, Result, SqlError, SqlState, read_key, to_text};
use meridian_keys::IndexKey;
use meridian_plan::planned::AsOf;
use meridian_types::{Key, NodeId, Span, Timestamp};

use super::cluster::{int, text};
use crate::context::Statement;
use crate::disclosure::reads_all;
use crate::table::{Prefix, key_direction};

/// A range of a primary key.
struct Range {
    /// The first columns of its first key; empty for the first range.
    start: Vec<Datum>,
    nodes: Vec<NodeId>,
}

/// The leading values of a shard's first key, as far as a row comparison orders them like the key.
fn border(table: &TableDesc, prefix: &Prefix, key: &Key) -> Vec<Datum> {
    let Ok(IndexKey { columns: mut reader, .. }) = IndexKey::parse(key.as_bytes()) else { return Vec::new() };
    let (parts, mut values) = (&table.primary.columns, Vec::new());
    for (position, part) in parts.iter().enumerate() {
        let ty = table.part_type(table.ordinal(part.column));
        // No COLLATE can give the order of bytes to the texts within a row or a document.
        let has_parts = ty.base().is_array() || ty.base().is_composite() || ty.base() == DataType::Jsonb;
        let is_plain =
            prefix.buckets() == 0 && !prefix.is_regional() && part.collator().is_none() && !has_parts;
        if !is_plain
            || part.direction != parts[0].direction
            || !prefix.enter(&mut reader, position).unwrap_or(false)
        {
            break;
        }
        match read_key(&mut reader, ty, key_direction(part.direction).0) {
            Ok(value) if !value.is_null() => values.push(value),
            _ => break,
        }
    }
    values
}

/// The name of a built-in type or of an extension's, which means the same under any search path.
fn type_name(stmt: &Statement, ty: &DataType) -> String {
    let schema = extension_of_type(ty)
        .and_then(|extension| stmt.catalog.extension_schema(stmt.session.database(), extension))
        .and_then(|schema| stmt.catalog.schema_by_id(schema));
    let qualifier = schema.map(|schema| quote_ident(&schema.name) + ".").unwrap_or_default();
    qualifier + &ty.name_in_cast()
}

/// A literal that means the same under all settings.
fn literal(stmt: &Statement, value: &Datum, ty: &DataType) -> String {
    if let (Datum::Int(value), true) = (value, ty.is_integer()) {
        return value.to_string();
    }
    let text = to_text(&EvalContext::default(), value, ty).replace('\'', "''");
    let quoted =
        if text.contains('\\') { format!("E'{}'", text.replace('\\', "\\\\")) } else { format!("'{text}'") };
    // The key is in the order of bytes, whatever the column's collation is.
    if matches!(ty, DataType::Text | DataType::Varchar(_) | DataType::Char(_)) {
        quoted + " COLLATE \"C\""
    } else if matches!(ty, DataType::Plain(_)) && ty.is_collatable() {
        format!("{quoted}::{} COLLATE \"C\"", type_name(stmt, ty))
    } else {
        quoted
    }
}

fn comparison(stmt: &Statement, table: &TableDesc, operator: &str, values: &[Datum]) -> Option<String> {
    let pair = |(ordinal, value): (usize, &Datum)| {
        let column = &table.columns[ordinal];
        (quote_ident(&column.name), literal(stmt, value, &column.ty.base()))
    };
    let (names, values): (Vec<String>, Vec<String>) =
        table.key_ordinals().into_iter().zip(values).map(pair).unzip();
    match names.len() {
        0 => None,
        1 => Some(format!("{} {operator} {}", names[0], values[0])),
        _ => Some(format!("({}) {operator} ({})", names.join(", "), values.join(", "))),
    }
}

fn condition(stmt: &Statement, table: &TableDesc, start: &[Datum], end: &[Datum]) -> String {
    let (from, before) =
        if table.primary.columns[0].direction == Direction::Ascending { (">=", "<") } else { ("<=", ">") };
    let bounds: Vec<String> = comparison(stmt, table, from, start)
        .into_iter()
        .chain(comparison(stmt, table, before, end))
        .collect();
    if bounds.is_empty() { "true".to_owned() } else { bounds.join(" AND ") }
}

async fn ranges(stmt: &Statement, table: &TableDesc) -> Result<Vec<Range>> {
    let prefix = Prefix::of(&stmt.catalog, table, &table.primary)?;
    let mut ranges: Vec<Range> = Vec::new();
    for shard in stmt.wait(stmt.cluster.holders(prefix.span(), true)).await? {
        let start = border(table, &prefix, &shard.span.start);
        // A shortened border may not lie behind the one before it.
        if ranges.last().is_none_or(|last| !last.start.starts_with(&start)) {
            ranges.push(Range { start, nodes: shard.nodes });
        }
    }
    Ok(ranges)
}

/// The transaction's snapshot, once no node can take it for the future.
async fn snapshot(stmt: &Statement, table: &TableDesc) -> Result<Timestamp> {
    let prefix = Prefix::of(&stmt.catalog, table, &table.primary)?;
    let no_row = [Span::point(&prefix.start().finish()).of_member(prefix.member())];
    let shared = stmt.cancel.guard(stmt.txn.share_snapshot(&no_row)).await?;
    let mut now = stmt.kv.now().map_err(crate::sql_error)?;
    let at = shared.or_else(|| stmt.txn.read_timestamp()).unwrap_or(now.latest());
    while at > now.earliest() {
        stmt.cancel.guard(tokio::time::sleep(at.since(now.earliest()).into())).await?;
        now = stmt.kv.now().map_err(crate::sql_error)?;
    }
    Ok(at)
}

/// The function's rows for a `regclass`. Partitions and inheriting tables are listed with their parent.
pub(super) async fn rows(stmt: &Statement, relation: &Datum) -> Result<Vec<Vec<Datum>>> {
    let (catalog, Datum::Int(oid)) = (&stmt.catalog, relation) else { return Ok(Vec::new()) };
    let root = catalog
        .table(TableId(*oid as u32))
        .filter(|table| !catalog.is_elsewhere(table.id.0, stmt.session.database()))
        .filter(|table| !catalog.schema_name(table).starts_with("pg_temp"));
    let root = root.ok_or_else(|| {
        SqlError::new(
            SqlState::WRONG_OBJECT_TYPE,
            "meridian.partitions needs a permanent table or a materialized view",
        )
    })?;
    let mut tables = [vec![root], catalog.partition_tree(root.id), catalog.descendants(root.id)].concat();
    // The conditions show values of keys.
    if let Some(table) = tables.iter().find(|table| !reads_all(&stmt.authority(), catalog, table)) {
        return Err(permission_denied("table", &table.name));
    }
    tables.retain(|table| table.partitioning.is_none());
    let columns: Vec<String> =
        root.columns.iter().filter(|c| !c.hidden).map(|c| quote_ident(&c.name)).collect();
    let (columns, at) = (columns.join(", "), snapshot(stmt, root).await?);
    let nodes = stmt.wait(stmt.cluster.nodes()).await?;
    let (mut rows, mut load) = (Vec::new(), HashMap::<NodeId, usize>::new());
    for table in tables {
        let name = format!("{}.{}", quote_ident(catalog.schema_name(table)), quote_ident(&table.name));
        let ranges = ranges(stmt, table).await?;
        for (number, range) in ranges.iter().enumerate() {
            let condition =
                condition(stmt, table, &range.start, ranges.get(number + 1).map_or(&[], |next| &next.start));
            let node = range.nodes.iter().copied().min_by_key(|node| load.get(node).copied());
            let node = node.unwrap_or(stmt.cluster.local_node());
            *load.entry(node).or_default() += 1;
            let query = format!(
                "SELECT {columns} FROM ONLY {name} AS OF SYSTEM TIME {} WHERE {condition}",
                at.as_nanos()
            );
            rows.push(vec![
                int(rows.len() as u64 + 1),
                text(&name),
                text(condition),
                int(at.as_nanos()),
                text(AsOf::snapshot_name(at)),
                int(node.get().into()),
                nodes
                    .iter()
                    .find(|info| info.node == node)
                    .map_or(Datum::Null, |info| text(&info.sql_address)),
                text(query),
            ]);
        }
    }
    Ok(rows)
}
