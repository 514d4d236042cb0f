//! Tables and functions of the `meridian` schema, and virtual tables in general.

use std::collections::HashMap;
use std::sync::Arc;

use meridian_catalog::{
    ClusterTable, IndexId, Relation, SessionTable, TableId, TableRef, VirtualSource, VirtualTable,
};
use meridian_datum::{
    ArrayValue, CastContext, DataType, Datum, Interval, Result, SqlError, SqlState, TimeZone, cast,
};
use meridian_kv_api::{ClockInfo, LockInfo, MoveInfo, ShardInfo};
use meridian_plan::physical::ClusterFunction;
use meridian_types::{Key, NodeId, Timestamp};

use crate::context::Statement;
use crate::disclosure::{KeyViewer, reads_all};
use crate::table::{IndexWriter, corrupted};

/// The rows of a virtual table, all columns in order.
pub(crate) async fn virtual_rows(stmt: &Statement, table: &VirtualTable) -> Result<Vec<Vec<Datum>>> {
    let mut rows = match table.source {
        VirtualSource::Catalog => meridian_introspection::virtual_rows(table, &stmt.catalog, &*stmt.session)?,
        VirtualSource::Session(SessionTable::Settings) => stmt.session.settings_rows(table),
        VirtualSource::Session(t) => stmt.session.session_rows(t, table),
        VirtualSource::Cluster(t) => cluster_rows(stmt, t).await?,
    };
    crate::monitors::fill(stmt, table, &mut rows).await?;
    rows.extend(crate::large_object::rows(stmt, table).await?);
    // A source may know fewer columns than the table has; what it does not know has its default, or is NULL.
    Ok(rows
        .into_iter()
        .map(|mut row| {
            row.truncate(table.columns.len());
            row.extend(
                table.columns[row.len()..].iter().map(|column| column.default.clone().unwrap_or_default()),
            );
            row
        })
        .collect())
}

pub(super) fn int(v: u64) -> Datum {
    Datum::Int(v as i64)
}

pub(super) fn text(v: impl AsRef<str>) -> Datum {
    Datum::from(v.as_ref())
}

/// A timestamp as decimal nanoseconds, the form that AS OF SYSTEM TIME takes.
fn nanos(t: Timestamp) -> Datum {
    int(t.as_nanos())
}

/// A timestamp as SQL sees it.
pub fn timestamptz(t: Timestamp) -> Datum {
    const EPOCH_MICROS: i64 = 946_684_800_000_000;
    Datum::TimestampTz((t.as_nanos() / 1000) as i64 - EPOCH_MICROS)
}

/// The name of the table in which a shard begins. A family goes by its root, or else by its oldest table.
pub(super) fn table_at(stmt: &Statement, start: &Key) -> Datum {
    let Ok(parsed) = meridian_keys::IndexKey::parse(start.as_bytes()) else { return Datum::Null };
    let storage = parsed.table.get();
    let is_below_root = |table: &&TableRef| {
        table.family().is_some_and(|family| family.tenant_columns < table.primary.columns.len())
    };
    let table = match parsed.index == meridian_keys::family::INDEX {
        true => stmt.catalog.family_tables(TableId(storage as u32)).min_by_key(is_below_root),
        false => stmt.catalog.table_of_storage(storage),
    };
    table.map_or(Datum::Null, |t| text(&t.name))
}

fn shard_row(stmt: &Statement, viewer: &KeyViewer<'_>, s: ShardInfo) -> Vec<Datum> {
    let replicas = s.replicas.iter().map(|n| Datum::Int(i64::from(n.get()))).collect();
    vec![
        int(s.group),
        viewer.show(Some(&s.start)),
        viewer.show(s.end.as_ref()),
        table_at(stmt, &s.start),
        int(s.generation),
        Datum::Array(Arc::new(ArrayValue::new(DataType::Int8, replicas))),
        s.leader.map_or(Datum::Null, |n| Datum::Int(i64::from(n.get()))),
        int(s.bytes),
    ]
}

fn move_row(m: MoveInfo) -> Vec<Datum> {
    vec![
        int(m.group),
        m.from.map_or(Datum::Null, |from| int(from.get().into())),
        int(m.to.get().into()),
        text(m.why),
        int(m.bytes),
        timestamptz(m.begun),
        m.ended.map_or(Datum::Null, timestamptz),
        m.error.map_or(Datum::Null, text),
    ]
}

fn replica_rows(s: &ShardInfo) -> Vec<Vec<Datum>> {
    let row = |(node, kind): (&meridian_types::NodeId, &&'static str)| {
        vec![int(s.group), Datum::Int(i64::from(node.get())), text(kind), (s.leader == Some(*node)).into()]
    };
    s.replicas.iter().zip(&s.kinds).map(row).collect()
}

fn clock_rows(c: ClockInfo) -> Vec<Vec<Datum>> {
    let mut head = vec![Datum::Int(i64::from(c.node.get()))];
    match c.interval {
        Some((earliest, latest, epsilon)) => head.extend([nanos(earliest), nanos(latest), int(epsilon)]),
        None => head.extend([Datum::Null, Datum::Null, Datum::Null]),
    }
    head.push(if c.unsure.is_empty() { Datum::Null } else { text(&c.unsure) });
    let mut tail: Vec<Datum> = match c.parts {
        Some(parts) => vec![int(parts.masters_ns), int(parts.network_ns), int(parts.drift_ns)],
        None => vec![Datum::Null; 3],
    };
    tail.extend([int(c.drift_faults), c.detects_migrations.into()]);
    if c.sources.is_empty() {
        head.extend(vec![Datum::Null; 9]);
        head.extend(tail);
        return vec![head];
    }
    c.sources
        .iter()
        .map(|s| {
            let mut row = head.clone();
            let reason = if s.reason.is_empty() { Datum::Null } else { text(&s.reason) };
            row.extend([
                text(&s.master),
                Datum::Int(s.low_ns),
                Datum::Int(s.high_ns),
                s.accepted.into(),
                reason,
                int(s.round_trip_ns),
                int(s.uncertainty_ns),
                int(s.age_ns),
                int(s.failures),
            ]);
            row.extend(tail.iter().cloned());
            row
        })
        .collect()
}

fn truetime_row(stmt: &Statement) -> Result<Vec<Datum>> {
    let now = stmt.kv.now().map_err(crate::kv_error::sql_error)?;
    Ok(vec![nanos(now.earliest()), nanos(now.latest()), int(now.epsilon().as_nanos())])
}

async fn cluster_rows(stmt: &Statement, table: ClusterTable) -> Result<Vec<Vec<Datum>>> {
    let cluster = &stmt.cluster;
    Ok(match table {
        ClusterTable::Nodes => stmt
            .wait(cluster.nodes())
            .await?
            .into_iter()
            .map(|n| {
                vec![
                    Datum::Int(i64::from(n.node.get())),
                    text(n.address),
                    text(n.sql_address),
                    text(n.http_address),
                    text(n.region),
                    text(n.zone),
                    n.is_live.into(),
                    text(n.version),
                ]
            })
            .collect(),
        ClusterTable::Shards => {
            let viewer = KeyViewer::of(stmt);
            stmt.wait(cluster.shards()).await?.into_iter().map(|s| shard_row(stmt, &viewer, s)).collect()
        }
        ClusterTable::Replicas => stmt.wait(cluster.shards()).await?.iter().flat_map(replica_rows).collect(),
        ClusterTable::Regions => super::regions::region_rows(stmt).await?,
        ClusterTable::DatabaseRegions => super::regions::database_rows(stmt).await?,
        ClusterTable::Localities => super::regions::locality_rows(stmt),
        ClusterTable::AvailableTables => crate::available::table_rows(stmt),
        ClusterTable::MergeConflicts => crate::available::conflict_rows(stmt).await?,
        ClusterTable::Placements => super::regions::placement_rows(stmt),
        ClusterTable::Families => super::families::member_rows(stmt),
        ClusterTable::LocalityAdvice => super::advice::rows(stmt).await?,
        ClusterTable::TimeZones => {
            TimeZone::all().map(|zone| zone_row(&zone, stmt.eval.transaction_timestamp)).collect()
        }
        ClusterTable::ZoneAbbreviations => {
            let now = stmt.eval.transaction_timestamp;
            let row = |(name, offset, is_summer): (&str, i32, bool)| {
                vec![
                    text(name),
                    Datum::Interval(Interval::new(0, 0, i64::from(offset) * 1_000_000)),
                    is_summer.into(),
                ]
            };
            stmt.eval.formats.abbreviations.all(now).map(row).collect()
        }
        ClusterTable::SubscriptionProgress => super::subscriptions::progress_rows(stmt).await?,
        ClusterTable::HotRanges => super::hot::rows(stmt).await?,
        ClusterTable::RoleUsage => stmt.session.cluster_table(table),
        ClusterTable::Scrubs => super::scrubs::rows(stmt).await?,
        ClusterTable::Standby => vec![super::standby::row(stmt)?],
        ClusterTable::Moves => stmt.wait(cluster.moves()).await?.into_iter().map(move_row).collect(),
        ClusterTable::Leases => stmt
            .wait(cluster.leases())
            .await?
            .into_iter()
            .map(|l| {
                vec![
                    int(l.group),
                    Datum::Int(i64::from(l.leader.get())),
                    int(l.round),
                    timestamptz(l.lease_end),
                    timestamptz(l.safe_time),
                    int(l.committed),
                    int(l.applied),
                ]
            })
            .collect(),
        ClusterTable::Locks => {
            let locks = stmt.wait(cluster.locks()).await?;
            let pids = if locks.is_empty() { HashMap::new() } else { super::sessions::pids(stmt).await? };
            let viewer = KeyViewer::of(stmt);
            let row = |l: LockInfo| {
                let pid = pids.get(&l.txn).map_or(Datum::Null, |pid| Datum::Int(i64::from(*pid)));
                let (start, end) = (viewer.show(Some(&l.start)), viewer.show(l.end.as_ref()));
                let table =
                    super::sessions::table_of(stmt, &l).map_or(Datum::Null, |(table, _)| text(&table.name));
                vec![int(l.group), start, end, text(l.txn), text(l.mode), l.granted.into(), table, pid]
            };
            locks.into_iter().map(row).collect()
        }
        ClusterTable::Transactions => stmt
            .wait(cluster.transactions())
            .await?
            .into_iter()
            .map(|t| {
                let gateway = Datum::Int(i64::from(t.gateway.get()));
                vec![text(t.txn), gateway, timestamptz(t.started), int(t.buffered_bytes)]
            })
            .collect(),
        ClusterTable::Clock => stmt.wait(cluster.clocks()).await?.into_iter().flat_map(clock_rows).collect(),
        ClusterTable::Encryption => super::encryption::rows(stmt).await?,
        ClusterTable::TrueTime => vec![truetime_row(stmt)?],
        ClusterTable::Sessions => super::sessions::rows(stmt).await?,
        ClusterTable::Activity => super::sessions::activity_rows(stmt).await?,
        ClusterTable::Jobs => super::jobs::job_rows(stmt).await?,
        ClusterTable::SchemaChanges => super::jobs::schema_change_rows(stmt).await?,
        ClusterTable::PgLocks => super::sessions::lock_rows(stmt).await?,
        ClusterTable::Sequences => super::sequences::rows(stmt).await?,
        ClusterTable::StatStatements => crate::statements::extension_rows(stmt).await?,
        ClusterTable::PreparedXacts => crate::two_phase::rows(stmt).await?,
        ClusterTable::WaitEvents => super::sessions::wait_event_rows(),
        ClusterTable::ReplicationSlots => super::slots::rows(stmt).await?,
        ClusterTable::SlotReaders => super::slots::reader_rows(stmt).await?,
        ClusterTable::Subscriptions => super::subscriptions::rows(stmt).await?,
        ClusterTable::SubscribedTables => super::subscriptions::table_rows(stmt).await?,
        ClusterTable::SubscriptionStates => super::subscriptions::state_rows(stmt).await?,
        ClusterTable::Statements => crate::statements::rows(stmt).await?,
        ClusterTable::StatementPlans => crate::statements::plan_rows(stmt).await?,
        ClusterTable::TableStatistics => super::table_statistics::rows(stmt).await?,
        ClusterTable::IndexProgress => super::index_progress::rows(stmt).await?,
        ClusterTable::Copies | ClusterTable::Conflicts | ClusterTable::Settings => {
            stmt.session.cluster_table(table)
        }
    })
}

fn integer(d: &Datum, what: &str) -> Result<u64> {
    let value = match d {
        Datum::Int(v) => u64::try_from(*v).ok(),
        _ => None,
    };
    value.ok_or_else(|| SqlError::invalid_parameter(format!("{what} must be a number that is not negative")))
}

/// A table, or an index with its table, by its name as text, qualified or not.
fn find_stored(stmt: &Statement, name: &Datum) -> Result<(TableRef, Option<IndexId>)> {
    let Some(name) = name.expect_str() else {
        return Err(SqlError::invalid_parameter("a table's name is needed"));
    };
    let (schema, table) = match name.split_once('.') {
        Some((s, t)) => (Some(s), t),
        None => (None, name),
    };
    // The name may also be spelled as in SQL, as a `regclass` prints it.
    let as_in_sql = || match meridian_introspection::split_name(name).ok()?.as_slice() {
        [table] => stmt.session.resolve(&stmt.catalog, None, table),
        [schema, table] => stmt.session.resolve(&stmt.catalog, Some(schema.as_str()), table),
        _ => None,
    };
    match stmt.session.resolve(&stmt.catalog, schema, table).or_else(as_in_sql) {
        Some(Relation::Table(table)) => Ok((table, None)),
        Some(Relation::Index(table, index)) => Ok((table, Some(index))),
        _ => Err(no_relation(name)),
    }
}

fn no_relation(name: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist"))
}

fn find_table(stmt: &Statement, name: &Datum) -> Result<TableRef> {
    match find_stored(stmt, name)? {
        (table, None) => Ok(table),
        _ => Err(no_relation(name.expect_str().unwrap_or_default())),
    }
}

/// The keys that the arguments of `split_at` or `merge_at` name, one for each region. Without values, an index names
/// its start. A bare tenant names the start of its directory, whichever member is named.
fn borders(stmt: &Statement, function: &str, args: &[Datum], types: &[DataType]) -> Result<Vec<Key>> {
    let (table, named) = find_stored(stmt, args.first().unwrap_or(&Datum::Null))?;
    let index = named.and_then(|id| table.index(id)).unwrap_or(&table.primary);
    if named.is_some() && table.partitioning.is_some() {
        let message = format!("\"{}\" is a partitioned index", index.name);
        return Err(
            SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).with_hint("Name the index of a partition.")
        );
    }
    let is_secondary = index.id != IndexId::PRIMARY;
    if is_secondary && args.len() == 1 {
        return Ok(vec![table.index_span(index).start]);
    }
    // The keys of other indexes begin with a token.
    let columns = if index.is_inverted() || index.near.is_some() { &[] } else { &index.columns[..] };
    if args.len() < 2 || args.len() - 1 > columns.len() {
        let (least, kind, name) =
            if is_secondary { (0, "index", &index.name) } else { (1, "table", &table.name) };
        let message =
            format!("{function} needs {least} to {} key values of {kind} \"{name}\"", columns.len());
        return Err(SqlError::invalid_parameter(message));
    }
    let mut values = Vec::with_capacity(args.len() - 1);
    for ((value, from), column) in args[1..].iter().zip(&types[1..]).zip(columns) {
        let to = table.part_type(table.ordinal(column.column));
        values.push(cast(&stmt.eval, value.clone(), from, to, CastContext::Explicit)?);
    }
    let writer = IndexWriter::new(&stmt.catalog, &table, index)?;
    if index.family.is_some_and(|family| family.tenant_columns == values.len()) {
        return Ok(vec![meridian_keys::root_row(writer.bare_key(&values)?.as_bytes()).map_err(corrupted)?]);
    }
    writer.places(&writer.homes(stmt), &values)
}

fn zone_row(zone: &TimeZone, now: i64) -> Vec<Datum> {
    let offset = Interval::new(0, 0, i64::from(zone.offset_at(now)) * 1_000_000);
    vec![
        text(zone.name()),
        text(zone.abbreviation_at(now)),
        Datum::Interval(offset),
        zone.is_summer(now).into(),
    ]
}

fn node(value: &Datum) -> Result<NodeId> {
    let node = u32::try_from(integer(value, "the node")?);
    node.map(NodeId::new).map_err(|_| SqlError::invalid_parameter("no such node"))
}

/// Calls a function that changes the cluster.
pub(super) async fn cluster_function(
    stmt: &Statement,
    function: ClusterFunction,
    args: &[Datum],
    types: &[DataType],
) -> Result<Datum> {
    match function {
        ClusterFunction::SplitAt | ClusterFunction::MergeAt => {
            let splits = function == ClusterFunction::SplitAt;
            for at in borders(stmt, if splits { "split_at" } else { "merge_at" }, args, types)? {
                stmt.wait(if splits { stmt.cluster.split_at(at) } else { stmt.cluster.merge_at(at) }).await?;
            }
        }
        ClusterFunction::CheckTable => {
            let table = find_table(stmt, args.first().unwrap_or(&Datum::Null))?;
            // The findings contain keys of rows.
            if !reads_all(&stmt.authority(), &stmt.catalog, &table) {
                return Err(meridian_catalog::permission_denied("table", &table.name));
            }
            crate::check::check_table(stmt, &table).await?;
            for partition in stmt.catalog.partition_tree(table.id) {
                crate::check::check_table(stmt, partition).await?;
            }
        }
        ClusterFunction::TransferLeader => {
            let group = integer(&args[0], "the shard")?;
            stmt.wait(stmt.cluster.transfer_leader(group, node(&args[1])?)).await?;
        }
        ClusterFunction::Scrub => {
            let group = args.first().map(|shard| integer(shard, "the shard")).transpose()?;
            return stmt.wait(stmt.cluster.scrub(group)).await.map(Datum::Bool);
        }
        ClusterFunction::MoveReplica => {
            let group = integer(&args[0], "the shard")?;
            let (from, to) = (node(&args[1])?, node(&args[2])?);
            stmt.wait(stmt.cluster.move_replica(group, from, to)).await?;
        }
        ClusterFunction::ChangeReplica(change) => {
            let group = integer(&args[0], "the shard")?;
            stmt.wait(stmt.cluster.change_replica(group, node(&args[1])?, change)).await?;
        }
    }
    Ok(Datum::Bool(true))
}
