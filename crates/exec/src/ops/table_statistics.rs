//! `meridian.table_statistics`: the size, the use and the place of each table in all databases.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, TableDesc, TableId};
use meridian_datum::{ArrayValue, DataType, Datum, Result};
use meridian_kv_api::ShardInfo;
use meridian_types::Span;

use super::cluster::{int, text};
use crate::context::Statement;
use crate::monitors::Sums;

/// The columns of `pg_stat_all_tables` that are shown under their own names.
const COUNTS: [&str; 7] =
    ["seq_scan", "seq_tup_read", "idx_scan", "idx_tup_fetch", "n_tup_ins", "n_tup_upd", "n_tup_del"];

/// The shards that can hold the table's rows or index entries, by number. `shards` are in the order of their keys.
fn shards_of<'s>(
    table: &TableDesc,
    catalog: &CatalogSnapshot,
    shards: &'s [ShardInfo],
) -> BTreeMap<u64, &'s ShardInfo> {
    let root = catalog.nest_root(table);
    let apart = |storage: TableId| {
        let storage = meridian_keys::TableId::new(u64::from(storage.0));
        let span = meridian_keys::table_span(storage);
        // A shard that ends where the primary index begins has none of the table's keys.
        let start = meridian_keys::index_span(storage, meridian_keys::IndexId::PRIMARY).start;
        span.starting_at(start)
    };
    let spans: Vec<Span> = match table.family() {
        Some(_) => table.all_indexes().map(|index| table.index_span(index)).collect(),
        None => vec![apart(root.storage), apart(table.storage)],
    };
    let mut found = BTreeMap::new();
    for span in spans {
        let first = shards.partition_point(|shard| shard.end.as_ref().is_some_and(|end| *end <= span.start));
        let within = |shard: &&ShardInfo| span.end.as_ref().is_none_or(|end| shard.start < *end);
        found.extend(shards[first..].iter().take_while(within).map(|shard| (shard.group, shard)));
    }
    found
}

pub(super) async fn rows(stmt: &Statement) -> Result<Vec<Vec<Datum>>> {
    let sums = Sums::of(stmt).await?;
    let mut shards = stmt.wait(stmt.cluster.shards()).await?;
    shards.sort_by(|a, b| a.start.cmp(&b.start));
    let nodes = stmt.wait(stmt.cluster.nodes()).await?;
    let catalog = &*stmt.catalog;
    let mut rows = Vec::new();
    for table in catalog.tables() {
        let Some(schema) = catalog.schema_by_id(table.schema) else { continue };
        let Some(database) = catalog.database_by_id(schema.database) else { continue };
        let counted = |column: &str| sums.of_table(stmt, table.id.0, column);
        let live = counted("n_live_tup").and_then(|rows| rows.expect_int()).unwrap_or_default();
        let (row_bytes, entry_bytes) = meridian_introspection::bytes_per_row(table, catalog);
        let own = shards_of(table, catalog, &shards);
        let holders: BTreeSet<_> = own.values().flat_map(|shard| shard.replicas.iter().copied()).collect();
        let regions: BTreeSet<&str> = nodes
            .iter()
            .filter(|node| holders.contains(&node.node))
            .map(|node| node.region.as_str())
            .collect();
        let regions = ArrayValue::new(DataType::Text, regions.into_iter().map(text).collect());
        let mut row = vec![
            text(&database.name),
            text(&schema.name),
            text(&table.name),
            Datum::Int(live),
            Datum::Int(meridian_introspection::in_pages(live.saturating_mul(row_bytes))),
            Datum::Int(live.saturating_mul(entry_bytes)),
            int(table.indexes.len() as u64),
            int(own.len() as u64),
            Datum::Array(Arc::new(regions)),
            if database.notes.regions.is_some() || catalog.lies_on_every_node(table) {
                text(catalog.locality_of(table).to_string())
            } else {
                Datum::Null
            },
            Datum::Bool(catalog.statistics(table.id).is_some()),
            counted("last_analyze").max(counted("last_autoanalyze")).unwrap_or_default(),
        ];
        row.extend(COUNTS.map(|column| counted(column).unwrap_or_default()));
        rows.push(row);
    }
    Ok(rows)
}
