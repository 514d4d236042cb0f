//! Foreign keys in schema changes.
//!
//! The parent's duties change with a child's key: it gets another version in the same change, so that nobody deletes a parent
//! past its children on an older plan.

use std::collections::BTreeSet;

use meridian_catalog::collation::{self, KeyCollation};
use meridian_catalog::{
    AccessMethod, CatalogChange, CatalogSnapshot, ColumnId, Direction, ForeignKeyDesc, IndexColumn,
    IndexDesc, IndexId, IndexState, Part, TableDesc, TableId, TableRef,
};
use meridian_datum::{Batch, Result, SqlError, SqlState};
use meridian_exec::for_schema::KeyValidation;
use meridian_exec::{Statement, outdated_plan};
use meridian_kv_api::Locking;
use meridian_plan::ddl::{AlterAction, Ddl, Dropped, NewForeignKey, NewIndex};
use meridian_types::{Gate, Span};

use crate::alter::Alteration;
use crate::failed_row::naming_row;
use crate::rows::RowPages;
use crate::scaffold::compare_alike;
use crate::{DdlServices, backfill};

/// The descriptor of a foreign key to be made, of a table whose columns have these ids by ordinal.
pub(crate) async fn desc(
    services: &DdlServices,
    new: &NewForeignKey,
    table: TableId,
    ids: &[ColumnId],
) -> Result<ForeignKeyDesc> {
    let of_parent = |o: &usize| new.parent.as_ref().map_or_else(|| ids[*o], |parent| parent.columns[*o].id);
    let referenced: Vec<ColumnId> = new.referenced.iter().map(of_parent).collect();
    Ok(ForeignKeyDesc {
        oid: services.allocate().await?,
        name: new.name.clone(),
        columns: new.columns.iter().map(|o| ids[*o]).collect(),
        parent: new.parent.as_ref().map_or(table, |parent| parent.id),
        equalities: new.parent.as_ref().map_or_else(Vec::new, |parent| parent.equalities(&referenced)),
        referenced,
        matching: new.matching,
        on_update: new.on_update,
        on_delete: new.on_delete,
        set_columns: new.set_columns.iter().map(|o| ids[*o]).collect(),
        timing: new.timing,
        validated: !new.not_valid,
        enforced: new.enforced,
        has_period: new.has_period,
        is_unindexed: new.is_unindexed,
        interleaves: false,
        flags: None,
    })
}

/// Gives each foreign key an index that finds its rows, where the table has none; those that were made.
pub(crate) async fn add_finders(services: &DdlServices, table: &mut TableDesc) -> Result<Vec<IndexId>> {
    let mut made = Vec::new();
    for at in 0..table.foreign_keys.len() {
        // A key of the table itself may be as new as the foreign key.
        if table.foreign_keys[at].parent == table.id {
            table.foreign_keys[at].equalities = table.equalities(&table.foreign_keys[at].referenced);
        }
        let key = &table.foreign_keys[at];
        if !key.enforced || key.is_unindexed || table.finder(key).is_some() {
            continue;
        }
        let column = |id: &ColumnId| IndexColumn {
            column: *id,
            direction: Direction::Ascending,
            class: None,
            nulls_apart: false,
            collation: key.equality(*id).map(|collator| KeyCollation {
                oid: collation::DEFAULT,
                is_named: true,
                collator: Some(collator),
            }),
        };
        let index = IndexDesc {
            id: IndexId(table.next_index),
            oid: services.allocate().await?,
            name: key.name.clone(),
            method: AccessMethod::Btree,
            unique: false,
            constraint_oid: None,
            columns: key.columns.iter().map(column).collect(),
            expressions: Vec::new(),
            storing: Vec::new(),
            predicate: None,
            buckets: 0,
            excluded: None,
            near: None,
            nulls_equal: false,
            settings: Default::default(),
            is_global: false,
            family: None,
            is_internal: true,
            state: IndexState::Public,
            memo: Default::default(),
        };
        made.push(index.id);
        table.next_index += 1;
        table.indexes.push(index);
    }
    Ok(made)
}

/// Gives an index that was made for a foreign key the name of one that is to be made and would be the same.
pub(crate) fn name_finder(table: &mut TableDesc, new: &NewIndex) -> bool {
    let is_plain = new.method == AccessMethod::Btree
        && !new.unique
        && new.expressions.is_empty()
        && new.storing.is_empty()
        && new.parts.iter().all(|part| part.collation.is_none() && part.class.is_none() && !part.nulls_apart)
        && new.predicate.is_none()
        && new.parameters.is_empty()
        && new.buckets == 0;
    if !is_plain {
        return false;
    }
    let column = |(o, direction): &(usize, Direction)| (table.columns[*o].id, *direction);
    let key: Vec<(ColumnId, Direction)> = new.columns.iter().map(column).collect();
    let is_same = |i: &&mut IndexDesc| {
        let own = i.columns.iter().map(|c| (c.column, c.direction));
        i.is_internal
            && i.method == AccessMethod::Btree
            && i.state == IndexState::Public
            && own.eq(key.iter().copied())
            && i.columns.iter().all(|c| c.collation.is_none() && c.class.is_none() && !c.nulls_apart)
    };
    let Some(index) = table.indexes.iter_mut().find(is_same) else { return false };
    (index.is_internal, index.name) = (false, new.name.clone());
    true
}

/// Removes the hidden indexes from `next` whose foreign keys can use a declared index instead. Returns the jobs that
/// delete their entries.
pub(crate) async fn drop_replaced_finders(
    services: &DdlServices,
    next: &mut TableDesc,
) -> Result<Vec<CatalogChange>> {
    let mut changes = Vec::new();
    for id in replaced_finders(next) {
        changes.push(services.clean_table_later(next, Some(id)).await?);
        next.indexes.retain(|index| index.id != id);
    }
    Ok(changes)
}

pub(crate) fn replaced_finders(table: &TableDesc) -> Vec<IndexId> {
    if !table.indexes.iter().any(|index| index.is_internal) {
        return Vec::new();
    }
    // DROP ... CASCADE of a type, function or collation takes dependent indexes along, and would have to build
    // a replacement.
    let is_plain = |id: ColumnId| {
        table
            .columns
            .iter()
            .any(|c| c.id == id && !c.generated && !c.ty.is_array() && c.ty.user_type().is_none())
    };
    let lasts = |index: &IndexDesc| {
        !index.is_internal
            && index.state == IndexState::Public
            && index.method == AccessMethod::Btree
            && index.excluded.is_none()
            && index.storing.iter().all(|id| is_plain(*id))
            && index.columns.iter().all(|c| c.collation.is_none() && is_plain(c.column))
    };
    let mut declared = table.clone();
    declared.indexes.retain(lasts);
    let is_replaced = |index: &&IndexDesc| {
        let mut keys = table
            .foreign_keys
            .iter()
            .filter(|key| table.finder(key).is_some_and(|own| own.id == index.id))
            .peekable();
        index.is_internal
            && index.state == IndexState::Public
            && keys.peek().is_some()
            && keys.all(|key| declared.finder(key).is_some())
    };
    table.indexes.iter().filter(is_replaced).map(|index| index.id).collect()
}

/// Removes an index that the user drops. One that a foreign key needs stays, and is in no listing any more.
pub(crate) fn remove_index(table: &mut TableDesc, id: IndexId) -> bool {
    let Some(at) = table.indexes.iter().position(|i| i.id == id) else { return false };
    let mut index = table.indexes.remove(at);
    let needing = table.indexed_keys().find(|k| table.finder(k).is_none());
    let Some(key) = needing else { return true };
    (index.is_internal, index.name) = (true, key.name.clone());
    table.indexes.insert(at, index);
    false
}

/// The changes that give each foreign key an index again, on the catalog that a DROP ... CASCADE has left.
pub(crate) fn new_finders(catalog: &CatalogSnapshot, dropped: &Dropped) -> Vec<Ddl> {
    let indexes = dropped.parts.iter().filter(|(_, part)| matches!(part, Part::Index(_)));
    let tables: BTreeSet<TableId> = indexes.map(|(id, _)| TableId(id.0)).collect();
    let change = |table: &TableRef| {
        let bare = table.indexed_keys().filter(|key| table.finder(key).is_none());
        let actions: Vec<_> =
            bare.map(|key| AlterAction::SetKeyIndex { name: key.name.clone(), is_on: true }).collect();
        (!actions.is_empty()).then(|| Ddl::AlterTable { table: table.clone(), actions })
    };
    tables.into_iter().filter_map(|id| change(catalog.table(id)?)).collect()
}

/// Refuses a table whose foreign keys refer to what is not unique, or not any more.
pub(crate) fn check_own(table: &TableDesc) -> Result<()> {
    let is_sound = |k: &&ForeignKeyDesc| k.parent != table.id || table.key_for(k, &k.referenced).is_some();
    if table.foreign_keys.iter().all(|k| is_sound(&k)) {
        return Ok(());
    }
    let message =
        format!("there is no unique constraint matching given keys for referenced table \"{}\"", table.name);
    Err(SqlError::new(SqlState::INVALID_FOREIGN_KEY, message))
}

/// Checks that a new key's parent is `now` as it was when the key was planned. Nodes below cluster version 6
/// do not heed the job's hold on it.
pub(crate) fn check_parent(
    key: &ForeignKeyDesc,
    then: &CatalogSnapshot,
    now: &CatalogSnapshot,
) -> Result<()> {
    let old = then.table(key.parent).ok_or_else(|| SqlError::internal("a new key has a parent"))?;
    let Some(new) = now.table(key.parent) else {
        return Err(SqlError::new(
            SqlState::UNDEFINED_TABLE,
            format!("relation \"{}\" was dropped", old.name),
        ));
    };
    if compare_alike(old, new, &key.referenced)
        && new.without_scaffold().key_for(key, &key.referenced).is_some()
    {
        return Ok(());
    }
    let message = format!("the key of referenced table \"{}\" was changed meanwhile", new.name);
    Err(SqlError::new(SqlState::INVALID_FOREIGN_KEY, message).with_hint("Run the statement again."))
}

/// The next versions of the parents of some foreign keys, but for a table that has its own already.
pub(crate) fn parents<'a>(
    catalog: &CatalogSnapshot,
    keys: impl IntoIterator<Item = &'a ForeignKeyDesc>,
    but: TableId,
) -> Result<Vec<CatalogChange>> {
    let ids: BTreeSet<TableId> = keys.into_iter().map(|k| k.parent).filter(|id| *id != but).collect();
    let next = |id| {
        let parent = catalog.table(id).ok_or_else(outdated_plan)?;
        Ok(CatalogChange::ReplaceTable(Box::new(parent.next())))
    };
    ids.into_iter().map(next).collect()
}

/// The same, together with tables that lose foreign keys or policies which need the one that changes.
pub(crate) async fn related<'a>(
    services: &DdlServices,
    catalog: &CatalogSnapshot,
    keys: impl IntoIterator<Item = &'a ForeignKeyDesc>,
    dropped: &[(TableId, Part)],
    changed: TableId,
) -> Result<Vec<CatalogChange>> {
    let mut changes = parents(catalog, keys, changed)?;
    let tables: BTreeSet<TableId> = dropped.iter().map(|(table, _)| *table).collect();
    for id in tables {
        let table = catalog.table(id).ok_or_else(outdated_plan)?;
        changes.retain(|change| !matches!(change, CatalogChange::ReplaceTable(t) if t.id == id));
        let mut next = table.next();
        let own = dropped.iter().filter(|(table, _)| *table == id);
        own.for_each(|(_, part)| next.remove(*part));
        for index in table.indexes.iter().filter(|i| next.index(i.id).is_none()) {
            changes.push(services.clean_table_later(table, Some(index.id)).await?);
        }
        changes.push(CatalogChange::ReplaceTable(Box::new(next)));
    }
    Ok(changes)
}

/// Makes the indexes that a change needs for its foreign keys before the change itself: whoever deletes a parent from then on
/// must find its children. The table as it is then; `None` where there is nothing to make. An index of columns that come with
/// the change is made with it. Once the upgrade is finalized, the job that adds a key builds its index instead.
pub(crate) async fn make_finders(
    services: &DdlServices,
    table: &TableRef,
    alteration: &Alteration,
) -> Result<Option<TableRef>> {
    let is_old = |i: &&IndexDesc| i.columns.iter().all(|c| table.columns.iter().any(|k| k.id == c.column));
    let new = alteration.table.indexes.iter().filter(|i| alteration.new_indexes.contains(&i.id));
    let needed: Vec<&IndexDesc> = new.filter(|i| i.is_internal).filter(is_old).collect();
    let adds_key =
        alteration.table.foreign_keys.iter().any(|k| table.foreign_keys.iter().all(|b| b.oid != k.oid));
    if needed.is_empty()
        || alteration.rewrites
        || !adds_key
        || services.catalog.latest().has(Gate::Migrations4)
    {
        return Ok(None);
    }
    let mut desc = table.next();
    let first = IndexId(desc.next_index);
    for index in needed {
        let id = IndexId(desc.next_index);
        desc.next_index += 1;
        desc.indexes.push(IndexDesc { id, state: IndexState::WriteOnly, ..index.clone() });
    }
    crate::index::make(services, table, desc, first).await?;
    services.current(Some(table.id)).await?.map(Some).ok_or_else(outdated_plan)
}

/// Looks for the parents of all rows of a table that the statement's transaction changes. The rows are locked, and the gaps
/// between them.
///
/// # Errors
/// 23503 for one that has none.
pub(crate) async fn check_in_transaction(
    statement: &Statement,
    catalog: &CatalogSnapshot,
    table: &TableDesc,
    keys: &[u32],
) -> Result<()> {
    if keys.is_empty() {
        return Ok(());
    }
    let parents = Parents::new(catalog, table.id, keys)?;
    let mut pages = RowPages::new(statement, table, Locking::SHARED)?;
    while let Some((_, batch)) = pages.next().await? {
        parents.check(statement, &batch).await?;
    }
    Ok(())
}

/// The parents that rows from before must have.
pub(crate) struct Parents(Vec<KeyValidation>);

impl Parents {
    pub(crate) fn new(catalog: &CatalogSnapshot, table: TableId, keys: &[u32]) -> Result<Parents> {
        let table = catalog.table(table).ok_or_else(outdated_plan)?;
        let own = table.foreign_keys.iter().filter(|k| keys.contains(&k.oid));
        Ok(Parents(own.map(|key| KeyValidation::new(catalog, table, key)).collect::<Result<_>>()?))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// # Errors
    /// 23503 for a row without parent.
    pub(crate) async fn check(&self, statement: &Statement, rows: &Batch) -> Result<()> {
        for key in &self.0 {
            naming_row(statement, key.child(), rows, |rows| key.check_rows(statement, rows)).await?;
        }
        Ok(())
    }

    /// For each key, the span of its index. `None` unless every key has an index of its own.
    pub(crate) fn index_spans(&self, catalog: &CatalogSnapshot) -> Result<Option<Vec<Span>>> {
        let mut spans = Vec::new();
        for key in &self.0 {
            match index_span(catalog, key)? {
                Some(span) if !spans.contains(&span) => spans.push(span),
                _ => return Ok(None),
            }
        }
        Ok(Some(spans))
    }

    /// The key in whose index a span begins.
    pub(crate) fn key_at(&self, catalog: &CatalogSnapshot, span: &Span) -> Result<Option<&KeyValidation>> {
        for key in &self.0 {
            let has_start =
                |index: Span| index.encloses(span.start.as_bytes()) && index.member() == span.sole_member();
            if index_span(catalog, key)?.is_some_and(has_start) {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }
}

fn index_span(catalog: &CatalogSnapshot, key: &KeyValidation) -> Result<Option<Span>> {
    key.index().map(|index| backfill::whole(catalog, key.child(), index)).transpose()
}
