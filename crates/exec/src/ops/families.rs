//! `meridian.families` and `meridian.node_of`.

use meridian_catalog::{IndexState, TableDesc, TableId, permission_denied, quote_ident};
use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState, cast};
use meridian_kv_api::{NodeInfo, ShardInfo};
use meridian_types::Key;

use super::cluster::{int, text};
use crate::context::Statement;
use crate::disclosure::reads_all;
use crate::table::IndexWriter;

/// `meridian.families`: a row for each member in the session's database.
pub(super) fn member_rows(stmt: &Statement) -> Vec<Vec<Datum>> {
    let catalog = &stmt.catalog;
    let Some(database) = catalog.database(stmt.session.database()) else { return Vec::new() };
    let mut rows = Vec::new();
    for table in catalog.database_tables(database.id) {
        for index in table.all_indexes().filter(|index| index.state == IndexState::Public) {
            let Some(family) = index.family else { continue };
            let ordinals = table.index_ordinals(index).into_iter().take(family.tenant_columns);
            let tenant: Vec<String> =
                ordinals.map(|ordinal| quote_ident(&table.part_name(ordinal))).collect();
            rows.push(vec![
                int(family.id.0.into()),
                text(&table.name),
                text(&index.name),
                text(tenant.join(", ")),
                text(catalog.schema_name(table)),
            ]);
        }
    }
    rows
}

/// The shards in the order of their keys, and the nodes. A statement asks for them once.
pub(crate) struct ShardMap {
    shards: Vec<ShardInfo>,
    nodes: Vec<NodeInfo>,
}

impl ShardMap {
    async fn read(stmt: &Statement) -> Result<ShardMap> {
        let mut shards = stmt.wait(stmt.cluster.shards()).await?;
        shards.sort_by(|a, b| a.start.cmp(&b.start));
        Ok(ShardMap { shards, nodes: stmt.wait(stmt.cluster.nodes()).await? })
    }

    /// During an election, any live replica stands in for the leader.
    fn leader_of(&self, key: &Key) -> Option<&NodeInfo> {
        let shard = self.shards[..self.shards.partition_point(|shard| shard.start <= *key)].last()?;
        let leader = self.nodes.iter().find(|info| Some(info.node) == shard.leader);
        leader.or_else(|| self.nodes.iter().find(|info| info.is_live && shard.replicas.contains(&info.node)))
    }
}

/// Answers give away the borders of shards, which are values of keys. Under a policy a role learns only those between
/// tenants.
fn may_locate(stmt: &Statement, table: &TableDesc, values: usize) -> bool {
    let (who, catalog) = (stmt.authority(), &*stmt.catalog);
    let is_tenant = table.family().is_some_and(|family| values <= family.tenant_columns);
    let reads_some = || table.columns.iter().any(|column| who.may_read(catalog, table.id.into(), column.id));
    reads_all(&who, catalog, table) || is_tenant && reads_some()
}

/// The first key of the rows that begin with these values.
fn first_key(stmt: &Statement, table: &TableDesc, values: &[Datum], types: &[DataType]) -> Result<Key> {
    if !may_locate(stmt, table, values.len()) {
        return Err(permission_denied("table", &table.name));
    }
    let key = table.key_ordinals();
    if values.len() > key.len() {
        let message = format!("node_of needs 1 to {} key values of table \"{}\"", key.len(), table.name);
        return Err(SqlError::invalid_parameter(message));
    }
    let mut typed = Vec::with_capacity(values.len());
    for ((value, from), ordinal) in values.iter().zip(types).zip(key) {
        typed.push(cast(&stmt.eval, value.clone(), from, table.part_type(ordinal), CastContext::Explicit)?);
    }
    IndexWriter::new(&stmt.catalog, table, &table.primary)?.bare_key(&typed)
}

/// The row of `meridian.node_of(table, key...)`; none if an argument is NULL.
pub(super) async fn node_rows(
    stmt: &Statement,
    args: &[Datum],
    types: &[DataType],
) -> Result<Vec<Vec<Datum>>> {
    let Some(oid) = args[0].expect_int().filter(|_| !args.iter().any(Datum::is_null)) else {
        return Ok(Vec::new());
    };
    let table = stmt.catalog.table(TableId(oid as u32)).filter(|table| {
        !table.id.is_temporary()
            && !table.hides_key()
            && table.partitioning.is_none()
            && table.row_region.is_none()
    });
    let table = table.ok_or_else(|| {
        SqlError::new(
            SqlState::WRONG_OBJECT_TYPE,
            "meridian.node_of needs a table that is stored by its primary key",
        )
        .with_hint("Temporary, partitioned and REGIONAL BY ROW tables are not.")
    })?;
    let key = first_key(stmt, table, &args[1..], &types[1..])?;
    let map = stmt.catalog_rows.shard_map.get_or_try_init(|| ShardMap::read(stmt)).await?;
    let row = |info: &NodeInfo| vec![int(info.node.get().into()), text(&info.sql_address)];
    Ok(vec![map.leader_of(&key).map_or_else(|| vec![Datum::Null; 2], row)])
}
