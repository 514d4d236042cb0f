//! CREATE TABLE: descriptors, first rows, first shards.

use meridian_catalog::{
    CatalogChange, CatalogSnapshot, CheckDesc, ColumnDesc, ColumnId, ExpressionDesc, ForeignKeyDesc, Hint,
    IndexColumn, IndexDesc, IndexId, IndexState, NamedPart, NearDesc, NotNullConstraint, Notes, Part,
    PartitionKey, PartitionOf, Partitioning, TableDesc,
};
use meridian_datum::plain::near::Lists;
use meridian_datum::{DataType, Datum, Result};
use meridian_exec::table::{Prefix, push_datum};
use meridian_exec::{outdated_plan, sql_error};
use meridian_keys::KeyBuilder;
use meridian_plan::ddl::{CreateTable, NewColumn, NewIndex, NewPartitionKey, NewPartitioning};
use meridian_types::Key;

use crate::{DdlServices, foreign_key};

pub(crate) fn column(new: &NewColumn, id: u32) -> ColumnDesc {
    let mut column = ColumnDesc {
        id: ColumnId(id),
        name: new.name.clone(),
        ty: new.ty.clone(),
        nullable: new.nullable,
        refuses_null: false,
        default: new.default.clone(),
        identity: new.identity,
        generated: new.generated,
        is_virtual: new.is_virtual,
        not_null: new.not_null.clone(),
        missing: None,
        hidden: new.hidden,
    };
    if !new.nullable {
        column.set_nullable(false);
    }
    column
}

/// An index of a table; its columns are ordinals of `columns`, which end in the index's expressions.
pub(crate) async fn index(
    services: &DdlServices,
    new: &NewIndex,
    id: IndexId,
    columns: &[ColumnId],
    state: IndexState,
) -> Result<IndexDesc> {
    let constraint_oid = if new.is_constraint { Some(services.allocate().await?) } else { None };
    Ok(IndexDesc {
        id,
        oid: services.allocate().await?,
        name: new.name.clone(),
        method: new.method,
        unique: new.unique,
        constraint_oid,
        columns: new
            .columns
            .iter()
            .enumerate()
            .map(|(at, (ordinal, direction))| IndexColumn {
                column: columns[*ordinal],
                direction: *direction,
                class: new.parts.get(at).and_then(|part| part.class),
                nulls_apart: new.parts.get(at).is_some_and(|part| part.nulls_apart),
                collation: new.parts.get(at).and_then(|part| part.collation),
            })
            .collect(),
        storing: new.storing.iter().map(|o| columns[*o]).collect(),
        predicate: new.predicate.clone(),
        expressions: new
            .expressions
            .iter()
            .zip(&columns[columns.len() - new.expressions.len()..])
            .map(|(e, id)| ExpressionDesc {
                id: *id,
                name: e.name.clone(),
                text: e.text.clone(),
                ty: e.ty.clone(),
                is_call: e.is_call,
            })
            .collect(),
        buckets: new.buckets,
        excluded: new.excluded,
        // Who knows the rows makes better ones.
        near: new.near.map(|near| NearDesc {
            lists: Lists::of(near.distance, near.dimensions, 1, &[]),
            said: near.lists,
        }),
        nulls_equal: new.nulls_equal,
        settings: new.settings.clone(),
        is_global: new.is_global,
        family: None,
        is_internal: false,
        state,
        memo: Default::default(),
    })
}

/// The descriptor of a table to be made, and the sequences and statistics objects that come with it.
pub(crate) async fn table(
    services: &DdlServices,
    new: &CreateTable,
) -> Result<(TableDesc, Vec<CatalogChange>)> {
    let id = services.allocate_table(new.schema).await?;
    let mut columns: Vec<ColumnDesc> = new.columns.iter().zip(1..).map(|(c, id)| column(c, id)).collect();
    let mut objects = services.sequences_of(&new.columns, new.schema, id, &mut columns).await?;
    for statistics in &new.statistics {
        let mut own = statistics.clone();
        own.head.id = services.allocate_table(new.schema).await?.into();
        (own.head.owner, own.table) = (services.owner.to_string(), id);
        for (object, _) in own.expressions.iter_mut().flat_map(|sql| &mut sql.refs) {
            if object.0 == 0 {
                *object = id.into();
            }
        }
        objects.push(CatalogChange::CreateObject(meridian_catalog::Object::Statistics(own.into())));
    }
    let ids: Vec<ColumnId> = columns.iter().map(|c| c.id).collect();
    let primary = index(services, &new.primary, IndexId::PRIMARY, &ids, IndexState::Public).await?;
    let mut indexes = Vec::with_capacity(new.indexes.len());
    let mut next_column = columns.len() as u32 + 1;
    for (i, n) in new.indexes.iter().zip(2..) {
        let own = (next_column..).take(i.expressions.len()).map(ColumnId);
        let ids: Vec<ColumnId> = ids.iter().copied().chain(own).collect();
        next_column += i.expressions.len() as u32;
        indexes.push(index(services, i, IndexId(n), &ids, IndexState::Public).await?);
    }
    let mut notes =
        Notes { lineage: new.lineage.clone(), locality: new.locality.clone(), ..Notes::default() };
    let latest = services.catalog.latest();
    let regions = latest.database(&services.mandate.database).and_then(|own| own.notes.regions.as_ref());
    notes.is_on_every_node = latest.puts_on_every_node(new.locality.as_ref(), regions);

    if new.unlogged {
        notes.hints.insert((Part::Whole, Hint::Unlogged), String::new());
    }
    let mut checks = Vec::with_capacity(new.checks.len());
    for c in &new.checks {
        let oid = services.allocate().await?;
        checks.push(CheckDesc {
            oid,
            name: c.name.clone(),
            expr: c.expr.clone(),
            validated: !c.not_valid,
            enforced: c.enforced,
        });
    }
    let mut foreign_keys = Vec::with_capacity(new.foreign_keys.len());
    for key in &new.foreign_keys {
        let key = foreign_key::desc(services, key, id, &ids).await?;
        // There are no rows that could have no parents.
        foreign_keys.push(ForeignKeyDesc { validated: key.enforced, ..key });
    }
    let mut table = TableDesc {
        id,
        storage: id,
        schema: new.schema,
        name: new.name.clone(),
        owner: services.owner.to_string(),
        next_column,
        next_index: indexes.len() as u32 + 2,
        columns,
        primary,
        indexes,
        checks,
        foreign_keys,
        interleave: None,
        storage_parameters: new.storage_parameters.clone(),
        version: 1,
        valid_from: services.timestamp()?,
        dropped_at: None,
        successor: None,
        scaffold: None,
        row_region: new.row_region.as_ref().map(|region| region.with_ids(&ids)),
        notes,
        quiet_changes: 0,
        materialized: new.materialized.clone().map(Box::new),
        partition: new.partition.clone().map(|(parent, bound)| Box::new(PartitionOf { parent, bound })),
        partitioning: new.partitioning.as_ref().map(|p| Box::new(partitioning(p, &ids))),
    };
    for (column, id) in new.columns.iter().zip(&ids) {
        table.set_collation(*id, column.collation.clone());
    }
    table.set_index_parameters(IndexId::PRIMARY, &new.primary.parameters);
    for (index, id) in new.indexes.iter().zip(2..) {
        table.set_index_parameters(IndexId(id), &index.parameters);
    }
    for (part, hint, value) in &new.hints {
        table.set_hint(part, *hint, Some(value.clone()));
    }
    for (named, text) in &new.comments {
        let is_named =
            |own: &NotNullConstraint<'_>| matches!(named, NamedPart::Check(name) if *name == own.name);
        let not_null = || table.not_nulls().into_iter().find(is_named).map(|own| Part::Constraint(own.oid));
        let part = table.part_named(named).or_else(not_null);
        table.notes.comments.extend(part.map(|part| (part, text.clone())));
    }
    foreign_key::add_finders(services, &mut table).await?;
    // Its indexes may be copies of older ones.
    table.renew_collators()?;
    Ok((table, objects))
}

fn partitioning(new: &NewPartitioning, ids: &[ColumnId]) -> Partitioning {
    let part = |part: &NewPartitionKey| match part {
        NewPartitionKey::Column(ordinal) => PartitionKey::Column(ids[*ordinal]),
        NewPartitionKey::Expression(e) => {
            PartitionKey::Expression { text: e.text.clone(), ty: e.ty.clone(), is_call: e.is_call }
        }
    };
    Partitioning {
        strategy: new.strategy,
        keys: new.keys.iter().map(part).collect(),
        collations: new.collations.clone(),
    }
}

/// The changes that create a table. The `parent` that it is interleaved in gets a new version, and so do the tables that
/// it refers to. A concurrent change of those then conflicts with this one.
///
/// # Errors
/// 40001 while the parent is being rewritten.
pub(crate) fn changes(
    catalog: &CatalogSnapshot,
    mut desc: TableDesc,
    parent: Option<&TableDesc>,
) -> Result<Vec<CatalogChange>> {
    catalog.check_available(None, &desc)?;
    // A table without rows needs no flag.
    for at in 0..desc.foreign_keys.len() {
        let key = &desc.foreign_keys[at];
        let parent =
            if key.parent == desc.id { Some(&desc) } else { catalog.table(key.parent).map(|t| &**t) };
        let flags = parent.and_then(|parent| key.flagged_data(&desc, parent));
        desc.foreign_keys[at].flags = flags;
    }

    if parent.is_some_and(|parent| parent.successor.is_some()) {
        return Err(outdated_plan());
    }
    let mut changes = foreign_key::parents(catalog, &desc.foreign_keys, desc.id)?;
    let is_referenced = |parent: &TableDesc| desc.foreign_keys.iter().any(|k| k.parent == parent.id);
    // Whoever writes to a partitioned table knows all its partitions.
    if let Some(whole) = catalog.partitioned_parent(&desc).filter(|whole| !is_referenced(whole)) {
        changes.push(CatalogChange::ReplaceTable(Box::new(whole.next())));
    }
    if let Some(parent) = parent.filter(|parent| !is_referenced(parent)) {
        changes.push(CatalogChange::ReplaceTable(Box::new(parent.next())));
    }
    // Plans that read a parent must learn of its new child.
    for above in catalog.parents_of(&desc) {
        if !changes.iter().any(|c| matches!(c, CatalogChange::ReplaceTable(t) if t.id == above.id)) {
            changes.push(CatalogChange::ReplaceTable(Box::new(above.next())));
        }
    }
    changes.push(CatalogChange::CreateTable(Box::new(desc)));
    Ok(changes)
}

/// The table that the changes of a statement create.
pub(crate) fn made(changes: &[CatalogChange]) -> Option<&TableDesc> {
    changes.iter().find_map(|change| match change {
        CatalogChange::CreateTable(table) => Some(&**table),
        _ => None,
    })
}

/// Integers that tables of several shards are split at: so many apart. Benchmarks and applications number rows from 1,
/// and a shard of this many rows of ordinary size is worth having.
const INTEGERS_PER_SHARD: i64 = 100_000;

/// Splits a fresh table into as many shards as the setting says.
pub(crate) async fn split(services: &DdlServices, table: &TableDesc) -> Result<()> {
    let shards = services.shards_per_table;
    // The placer splits a regional table, by its regions.
    if shards <= 1 || table.interleave.is_some() || table.partitioning.is_some() || table.row_region.is_some()
    {
        return Ok(());
    }
    let guard = services.catalog.acquire().await.map_err(sql_error)?;
    let prefix = Prefix::of(guard.snapshot(), table, &table.primary)?;
    let mut at: Vec<Key> = vec![prefix.start().finish()];
    let first = &table.primary.columns[0];
    let ty = &table.columns[table.ordinal(first.column)].ty;
    let buckets = prefix.buckets();
    if buckets > 0 {
        for i in 1..shards.min(buckets as usize) {
            let mut key = prefix.start();
            prefix.push_bucket(&mut key, (i * buckets as usize / shards.min(buckets as usize)) as u32);
            at.push(key.finish());
        }
    }
    for i in (1..shards).take_while(|_| buckets == 0) {
        let value = match ty {
            t if t.is_integer() && !table.has_row_id() => Datum::Int(INTEGERS_PER_SHARD * i as i64),
            t if t.is_integer() => Datum::Int((i64::MAX / shards as i64) * i as i64),
            DataType::Uuid => {
                let mut uuid = [0u8; 16];
                uuid[..2].copy_from_slice(&((i * 65_536 / shards) as u16).to_be_bytes());
                Datum::Uuid(uuid)
            }
            _ => break,
        };
        let mut key: KeyBuilder = prefix.start();
        push_datum(&mut key, &value, first.direction);
        at.push(key.finish());
    }
    for key in at {
        services.cancel.guard(services.cluster.split_at(key)).await?.map_err(sql_error)?;
    }
    Ok(())
}
