//! Partitioned tables and partitions: rows of their own, and what other rows say of them.

use std::collections::{HashMap, HashSet};

use meridian_catalog::{
    AccessMethod, CatalogSnapshot, PartitionKey, Strategy, TableDesc, TableId, TableRef, VirtualTable,
    bound_text,
};
use meridian_datum::plain::text_search::oid_in;
use meridian_datum::{DataType, DateStyle, Datum, EvalContext, IntervalStyle, TimeZone};

use super::constraints::{self, Constraint, Kind};
use super::maker::{Maker, int, oid, text, vector};
use super::relations::listed;
use super::types::{collation_of, opclass_of};
use super::{Context, Rows};
use crate::functions::{SessionInfo, reg_text};

/// The bound of a partition, as it is written. For a session, values of `regclass` and its kin are names, so that a dump
/// finds their objects again.
fn bound_of(
    snapshot: &CatalogSnapshot,
    eval: &EvalContext,
    table: &TableDesc,
    session: Option<&dyn SessionInfo>,
) -> Option<String> {
    let parent = snapshot.partitioned_parent(table)?;
    let types = parent.partitioning.as_ref()?.types(parent);
    let bound = table.partition.as_ref()?.values(parent).ok()?;
    let Ok(named) = bound.try_map(&mut |value, at| {
        let session = session.filter(|_| types[at].names_objects());
        let name = session.and_then(|session| Some(reg_text(oid_in(value)?, &types[at], snapshot, session)));
        Ok::<_, std::convert::Infallible>(name.map_or_else(|| value.clone(), Datum::from))
    });
    Some(bound_text(eval, &named, &types))
}

/// The bound of the partition with this oid, in the session's time zone and styles.
pub(crate) fn bound_for(
    oid: Option<&Datum>,
    snapshot: &CatalogSnapshot,
    session: &dyn SessionInfo,
) -> Option<String> {
    let table = snapshot.table(TableId(u32::try_from(oid?.expect_int()?).ok()?))?;
    let mut eval = EvalContext::new(TimeZone::parse(&session.setting("TimeZone")?).ok()?, 0, 0);
    *eval.date_style = DateStyle::parse(&session.setting("DateStyle")?, DateStyle::default())?;
    eval.formats.interval_style = IntervalStyle::named(&session.setting("IntervalStyle")?)?;
    bound_of(snapshot, &eval, table, Some(session))
}

pub(super) fn pg_inherits(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "inhrelid inhparent inhseqno");
    let snapshot = ctx.scope.snapshot;
    for (t, _) in ctx.tables() {
        for (parent, number) in snapshot.parents_of(t).zip(1i64..) {
            rows.push([oid(t.id.oid()), oid(parent.id.oid()), int(number)]);
        }
        let Some(parent) = snapshot.partitioned_parent(t) else { continue };
        rows.push([oid(t.id.oid()), oid(parent.id.oid()), int(1)]);
        for index in listed(t) {
            if let Some((_, whole)) = snapshot.index_of_parent(t, index.id) {
                rows.push([oid(index.oid), oid(whole.oid), int(1)]);
            }
        }
    }
    rows.finish()
}

pub(super) fn pg_partitioned_table(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "partrelid partstrat partnatts partdefid partattrs partclass partcollation partexprs",
    );
    for (t, _) in ctx.tables() {
        let Some(partitioning) = &t.partitioning else { continue };
        let strategy = match partitioning.strategy {
            Strategy::Range => "r",
            Strategy::List => "l",
            Strategy::Hash => "h",
        };
        let is_default = |p: &&&TableRef| {
            p.partition.as_ref().is_some_and(|p| p.bound == meridian_catalog::Bound::Default)
        };
        let partitions = ctx.scope.snapshot.partitions(t.id);
        let default = partitions.iter().find(is_default).map_or(0, |p| p.id.oid());
        let number = |part: &PartitionKey| match part {
            PartitionKey::Column(id) => i64::from(t.attnum(*id)),
            PartitionKey::Expression { .. } => 0,
        };
        let texts = partitioning.keys.iter().filter_map(|part| match part {
            PartitionKey::Column(_) => None,
            PartitionKey::Expression { text, .. } => Some(text.as_str()),
        });
        let texts: Vec<&str> = texts.collect();
        let types = partitioning.types(t);
        let is_hashed = matches!(partitioning.strategy, Strategy::Hash);
        let method = if is_hashed { AccessMethod::Hash } else { AccessMethod::Btree };
        let collation = |(at, ty)| partitioning.collation(at).map_or_else(|| collation_of(ty), |own| own.oid);
        rows.push([
            oid(t.id.oid()),
            text(strategy),
            int(partitioning.keys.len()),
            oid(default),
            vector(DataType::Int2, partitioning.keys.iter().map(number)),
            vector(DataType::Oid, types.iter().map(|ty| i64::from(opclass_of(method, ty)))),
            vector(DataType::Oid, types.iter().enumerate().map(collation).map(i64::from)),
            if texts.is_empty() { Datum::Null } else { text(texts.join(", ")) },
        ]);
    }
    rows.finish()
}

/// Completes the rows of other tables where they are about partitions.
pub(super) fn with_partitions(ctx: Context<'_>, table: &VirtualTable, mut rows: Rows) -> Rows {
    let concerned = ["pg_class", "pg_index", "pg_attribute", "pg_constraint"];
    let is_any = || ctx.tables().any(|(t, _)| t.partitioning.is_some() || t.partition.is_some());
    if !concerned.contains(&table.name) || !is_any() {
        return rows;
    }
    let at = |name: &str| {
        let found = table.columns.iter().position(|c| c.name == name);
        found.unwrap_or_else(|| panic!("{} has the column {name}", table.name))
    };
    let changes = match table.name {
        "pg_class" => classes(ctx),
        "pg_index" => indexes(ctx),
        "pg_constraint" => constraints_of(ctx),
        _ => return with_inherited_columns(ctx, rows, [at("attrelid"), at("attinhcount"), at("attislocal")]),
    };
    let id = at(if table.name == "pg_index" { "indexrelid" } else { "oid" });
    for row in &mut rows {
        let own = row[id].expect_int().and_then(|oid| changes.get(&oid));
        for (column, value) in own.into_iter().flatten() {
            row[at(column)] = value.clone();
        }
    }
    rows
}

type Changes = HashMap<i64, Vec<(&'static str, Datum)>>;

fn classes(ctx: Context<'_>) -> Changes {
    let snapshot = ctx.scope.snapshot;
    let mut changes = Changes::new();
    for (t, _) in ctx.tables() {
        let mut own = Vec::new();
        if t.partitioning.is_some() {
            let tree = snapshot.partition_tree(t.id).into_iter().filter(|t| t.partitioning.is_none());
            let rows: Option<f64> = tree.map(|t| Some(snapshot.statistics(t.id)?.rows)).sum();
            // The sum of no floats is -0.
            let rows = rows.map(f64::abs).filter(|_| !snapshot.partitions(t.id).is_empty());
            own.extend([
                ("relkind", text("p")),
                ("reltuples", Datum::Float4(rows.map_or(-1.0, |rows| rows as f32))),
                ("relam", oid(0)),
                ("relfilenode", oid(0)),
                ("relhassubclass", Datum::Bool(!snapshot.partitions(t.id).is_empty())),
            ]);
        }
        if let Some(bound) = bound_of(snapshot, &EvalContext::default(), t, None) {
            own.extend([("relispartition", Datum::Bool(true)), ("relpartbound", text(bound))]);
        }
        if own.is_empty() {
            continue;
        }
        changes.insert(i64::from(t.id.oid()), own);
        for index in listed(t) {
            let mut own =
                vec![("relispartition", Datum::Bool(snapshot.index_of_parent(t, index.id).is_some()))];
            if t.partitioning.is_some() {
                let is_below = |p: &&TableRef| snapshot.index_of_partition(t, index.id, p).is_some();
                let has_parts = Datum::Bool(snapshot.partitions(t.id).iter().any(is_below));
                own.extend([("relkind", text("I")), ("relfilenode", oid(0)), ("relhassubclass", has_parts)]);
            }
            changes.insert(i64::from(index.oid), own);
        }
    }
    changes
}

/// An index of a partitioned table is valid once all partitions have theirs.
fn indexes(ctx: Context<'_>) -> Changes {
    let partitioned = ctx.tables().filter(|(t, _)| t.partitioning.is_some());
    let of = |(t, _): (&TableRef, _)| -> Vec<_> {
        let is_valid =
            |i: &meridian_catalog::IndexDesc| Datum::Bool(ctx.scope.snapshot.is_index_whole(t, i.id));
        listed(t).map(|i| (i64::from(i.oid), vec![("indisvalid", is_valid(i))])).collect()
    };
    partitioned.flat_map(of).collect()
}

/// The constraint of its parent that a partition's belongs to, and whether it is one of the parent's own at all.
pub(super) fn parent_of(ctx: Context<'_>, table: &TableRef, c: &Constraint<'_>) -> Option<u32> {
    let snapshot = ctx.scope.snapshot;
    let parent = snapshot.partitioned_parent(table)?;
    match &c.kind {
        Kind::Primary(index) | Kind::Unique(index) | Kind::Exclusion(index, _) => {
            let (_, whole) = snapshot.index_of_parent(table, index.id)?;
            constraints::of(snapshot, parent).into_iter().find(|p| p.name == whole.name).map(|p| p.oid)
        }

        Kind::Check(check) => parent.checks.iter().any(|p| p.name == check.name).then_some(0),
        Kind::Foreign { key, .. } => {
            let mut pairs = parent.keys_in_partition(table).into_iter();
            pairs.find(|(_, own)| own.oid == key.oid).map(|(above, _)| above.oid)
        }
    }
}

fn constraints_of(ctx: Context<'_>) -> Changes {
    let mut changes = Changes::new();
    for (t, _) in ctx.tables() {
        if t.partition.is_none() {
            continue;
        }
        for c in constraints::of(ctx.scope.snapshot, t) {
            let Some(parent) = parent_of(ctx, t, &c) else { continue };
            let own = vec![
                ("conparentid", oid(parent)),
                ("conislocal", Datum::Bool(false)),
                ("coninhcount", int(1)),
                ("connoinherit", Datum::Bool(false)),
            ];
            changes.insert(i64::from(c.oid), own);
        }
    }
    changes
}

fn with_inherited_columns(ctx: Context<'_>, mut rows: Rows, [id, count, is_local]: [usize; 3]) -> Rows {
    let partitions = ctx.tables().filter(|(t, _)| t.partition.is_some());
    let partitions: HashSet<i64> = partitions.map(|(t, _)| i64::from(t.id.oid())).collect();
    for row in &mut rows {
        if row[id].expect_int().is_some_and(|oid| partitions.contains(&oid)) {
            (row[count], row[is_local]) = (int(1), Datum::Bool(false));
        }
    }
    rows
}
