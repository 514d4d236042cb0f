//! ALTER TABLE: computes the new descriptor and the work on existing rows.

mod family;
mod layout;
mod names;

use std::sync::Arc;

use meridian_catalog::{
    Bond, CatalogChange, CatalogSnapshot, CheckDesc, ColumnDesc, ColumnId, ForeignKeyDesc, IndexId,
    IndexState, Numbered, Part, PartitionOf, SequenceDesc, Source, Successor, TableDesc, TableId, TableRef,
};
use meridian_datum::{Batch, Column, DataType, Datum, PostgresVersion, Result, SqlError};
use meridian_exec::{Ctx, Statement};
use meridian_plan::Expr;
use meridian_plan::ddl::{AlterAction, Dropped, NewColumn, relabelled};
use meridian_types::Gate;

use crate::failed_row::naming_row;
use crate::violations::{has_nulls, is_violated};
use crate::{DdlServices, create, foreign_key, index, replace, rewrite, sequence};

/// The combined effect of the actions of one ALTER TABLE.
#[derive(Clone, Debug)]
pub(crate) struct Alteration {
    old: TableRef,
    /// The next version of the descriptor.
    pub(crate) table: TableDesc,
    /// All old columns, dropped ones included, and then the added ones. Expressions refer to columns by slot.
    slots: Vec<Slot>,
    /// Rows move to another storage.
    pub(crate) rewrites: bool,
    /// Conditions that every row must meet.
    pub(crate) checks: Vec<(String, Expr)>,
    /// Slots that must not be NULL in any row.
    not_null: Vec<usize>,
    /// Indexes to backfill. Empty if the table is rewritten.
    pub(crate) new_indexes: Vec<IndexId>,
    pub(crate) dropped_indexes: Vec<IndexId>,
    /// Oids of the foreign keys to validate against existing rows.
    pub(crate) keys: Vec<u32>,
    /// Foreign keys and policies of other tables that are dropped with the column or key that they refer to.
    foreign: Vec<(TableId, Part)>,
    /// New versions of other tables: those that lose such a part, newly referenced ones, and partitioned parents.
    pub(crate) related: Vec<CatalogChange>,
    /// Views and other dependents that DROP COLUMN ... CASCADE removes.
    dropped: Dropped,
    /// Publications that lose this table because they named a dropped column.
    publications: Vec<CatalogChange>,
    /// Sequences of new serial and identity columns.
    new_sequences: Vec<Arc<SequenceDesc>>,
    /// Changes of existing sequences that the table's columns own.
    sequences: Vec<CatalogChange>,
    /// Tables that gain or lose this one as a partition or a child.
    parents: Vec<TableRef>,
}

#[derive(Clone, Debug)]
struct Slot {
    /// `None` if the statement drops the column.
    column: Option<ColumnDesc>,
    /// The value of an added column, or of a stored one that gets another generation expression.
    default: Option<Expr>,
    is_added: bool,
    /// The USING expression of ALTER TYPE, and its SQL text.
    using: Option<(Expr, Option<String>)>,
}

impl Slot {
    /// How a rewrite computes this column.
    fn source(&self) -> Source {
        let column = self.column.as_ref();
        match (&self.using, &self.default, column.and_then(|c| c.missing.as_ref())) {
            (_, Some(_), _) if !self.is_added => Source::Generated,
            (Some((value, text)), ..) => {
                let text = text.clone().expect("without a text, writers wait");
                if value.ty() == DataType::Record { Source::Fields(text) } else { Source::Using(text) }
            }
            _ if !self.is_added => Source::Same,
            (_, Some(_), None) if column.is_some_and(|c| c.generated) => {
                Source::Using(column.and_then(|c| c.default.clone()).unwrap_or_default())
            }
            (.., Some(value)) => Source::Value(value.clone()),
            (_, Some(e), _) if e.is_volatile() || e.is_refused_null() => Source::Default,
            _ => Source::Value(Datum::Null),
        }
    }
}

impl Alteration {
    /// `true` if no row has to be read or written.
    pub(crate) fn is_metadata_only(&self) -> bool {
        !self.rewrites
            && self.checks.is_empty()
            && self.not_null.is_empty()
            && self.new_indexes.is_empty()
            && self.keys.is_empty()
    }

    /// The expressions that a rewrite evaluates for existing rows: their new values, and the
    /// [parts of checks](replace::text_parts) that may depend on a format.
    pub(crate) fn conversions(&self) -> impl Iterator<Item = &Expr> {
        let values =
            self.slots.iter().flat_map(|slot| slot.using.iter().map(|(e, _)| e).chain(&slot.default));
        values.chain(self.checks.iter().flat_map(|(_, condition)| replace::text_parts(condition)))
    }

    /// All catalog changes of the statement, with the jobs that delete the old storage or the dropped indexes.
    pub(crate) async fn changes(
        &self,
        services: &DdlServices,
        old: &TableDesc,
    ) -> Result<Vec<CatalogChange>> {
        let mut changes = vec![CatalogChange::ReplaceTable(Box::new(self.table.clone()))];
        changes.extend(self.related.iter().cloned());
        changes.extend(services.drop_tables(&self.dropped.tables).await?);
        changes.extend(self.dropped.objects.iter().map(|object| CatalogChange::DropObject(object.id())));
        changes.extend(self.publications.iter().cloned());
        changes.extend(self.sequences());
        changes.extend(self.stale_statistics(services));
        if self.rewrites {
            changes.push(services.clean_storage_later(old).await?);
            return Ok(changes);
        }
        changes.extend(crate::pieces::remove_later(services, old, &self.table).await?);
        for id in &self.dropped_indexes {
            changes.push(services.clean_table_later(old, Some(*id)).await?);
        }
        Ok(changes)
    }

    /// The sequence changes to commit together with the table.
    pub(crate) fn sequences(&self) -> impl Iterator<Item = CatalogChange> + '_ {
        self.new_sequences.iter().cloned().map(sequence::create).chain(self.sequences.iter().cloned())
    }

    /// The change that forgets the statistics of converted columns, to commit together with the table.
    pub(crate) fn stale_statistics(&self, services: &DdlServices) -> Option<CatalogChange> {
        let converted =
            self.slots.iter().filter(|slot| slot.using.is_some()).filter_map(|s| s.column.as_ref());
        forget_converted(services, (&*self.old, &self.table), converted.map(|column| column.id).collect())
    }

    /// The new serial and identity columns, in the order of their ids.
    pub(crate) fn numbered(&self) -> Vec<Numbered> {
        let of = |sequence: &Arc<SequenceDesc>| {
            Some(Numbered { column: sequence.owned_by?.1, sequence: sequence.clone() })
        };
        self.new_sequences.iter().filter_map(of).collect()
    }

    /// Gives the new sequences the ids that they had in an earlier attempt, whose numbers are in the rows. Returns
    /// `false` if they differ in anything else.
    pub(crate) fn adopt_sequences(&mut self, earlier: &[Numbered]) -> bool {
        for (new, old) in self.new_sequences.iter_mut().zip(earlier) {
            let default = Some(sequence::default_of(new.head.id));
            Arc::make_mut(new).head.id = old.sequence.head.id;
            for column in self.table.columns.iter_mut().filter(|column| column.default == default) {
                column.default = Some(sequence::default_of(new.head.id));
            }
        }
        self.numbered() == earlier
    }

    /// Lets `statement` evaluate defaults that use the new sequences.
    pub(crate) fn register_sequences(&self, statement: &Statement) {
        statement.add_sequences(&self.new_sequences);
    }

    /// The columns that must be shown to have no NULL.
    pub(crate) fn not_null_columns(&self) -> impl Iterator<Item = ColumnId> + '_ {
        self.not_null.iter().filter_map(|slot| Some(self.slots[*slot].column.as_ref()?.id))
    }

    /// `true` if rows are checked or rewritten, for which a transaction block must lock them.
    pub(crate) fn needs_lock(&self) -> bool {
        self.rewrites || !self.checks.is_empty() || !self.not_null.is_empty()
    }

    /// Converts rows of the old table to the new one, and checks the constraints that they may not meet yet.
    pub(crate) async fn map(&self, ctx: Ctx<'_>, old: Batch) -> Result<Batch> {
        naming_row(ctx.stmt, &self.old, &old, |rows| self.convert(ctx, rows)).await
    }

    async fn convert(&self, ctx: Ctx<'_>, old: Batch) -> Result<Batch> {
        let len = old.len();
        let mut columns: Vec<Column> = old.into_columns();
        for slot in self.slots.iter().filter(|s| s.is_added) {
            let Some(column) = slot.column.as_ref() else {
                // A hidden row id that one action added, and that a later ADD PRIMARY KEY dropped again.
                columns.push(Column::constant(&DataType::Int8, &Datum::Null, len));
                continue;
            };
            columns.push(match (&column.missing, &slot.default) {
                (Some(value), _) => Column::constant(&column.ty, value, len),
                (None, None) => Column::constant(&column.ty, &Datum::Null, len),
                (None, Some(_)) if column.generated => Column::constant(&column.ty, &Datum::Null, len),
                (None, Some(e)) => {
                    // A volatile default, such as `nextval()`, is evaluated for each row.
                    let rows = Batch::new(columns.clone(), len);
                    let resolved = ctx.resolve([e], &rows).await?;
                    ctx.scope_with(&resolved).column(e, &rows)?
                }
            });
        }
        let mut slots = Batch::new(columns, len);
        if self.slots.iter().any(|s| s.using.is_some()) {
            // All USING expressions see the old values.
            let mut changed = slots.columns().to_vec();
            for (at, (e, _)) in
                self.slots.iter().enumerate().filter_map(|(at, s)| Some((at, s.using.as_ref()?)))
            {
                changed[at] = ctx.column(e, &slots).await?;
            }
            slots = Batch::new(changed, len);
        }
        // New generation expressions read the others in their new types.
        for (at, slot) in self.slots.iter().enumerate() {
            let is_generated = slot.column.as_ref().is_some_and(|c| c.generated && c.missing.is_none());
            if let Some(e) = slot.default.as_ref().filter(|_| is_generated) {
                let value = ctx.column(e, &slots).await?;
                let mut columns = slots.into_columns();
                columns[at] = value;
                slots = Batch::new(columns, len);
            }
        }
        self.check(ctx, &slots).await?;
        self.check_regions(&ctx.stmt.catalog, &slots)?;
        let columns = slots.into_columns().into_iter().zip(&self.slots);
        Ok(Batch::new(columns.filter(|(_, s)| s.column.is_some()).map(|(c, _)| c).collect(), len))
    }

    /// Describes the row conversion for the writers on all nodes. It includes the settings, the time and the random
    /// seed, so that they all compute the same values.
    pub(crate) fn successor(&self, services: &DdlServices, catalog: &CatalogSnapshot) -> Successor {
        let version = services.context.profile.postgres_version;
        Successor {
            table: self.table.clone(),
            sources: self.slots.iter().filter(|s| s.column.is_some()).map(Slot::source).collect(),
            checks: self.checks.iter().map(|(name, _)| name.clone()).collect(),
            time_zone: services.mandate.time_zone.clone(),
            date_style: services.mandate.date_style.clone(),
            postgres_version: if catalog.has(Gate::Sql6) { version } else { PostgresVersion::V15 },
            now: services.context.clock.transaction,
            seed: services.random,
            memo: Default::default(),
        }
    }

    async fn check(&self, ctx: Ctx<'_>, slots: &Batch) -> Result<()> {
        // A conversion may yield NULL for a column that has had none.
        let refuses_null = |slot: &Slot| slot.column.as_ref().is_some_and(|c| !c.nullable);
        let converted = self.slots.iter().enumerate().filter(|(_, s)| s.using.is_some() && refuses_null(s));
        for slot in converted.map(|(at, _)| at).chain(self.not_null.iter().copied()) {
            let column = slots.column(slot);
            if (0..slots.len()).any(|r| column.is_null(r)) {
                let name = self.slots[slot].column.as_ref().map_or("", |c| c.name.as_str());
                return Err(has_nulls(ctx.stmt, &self.table, name));
            }
        }
        for (name, condition) in &self.checks {
            let result = ctx.column(condition, slots).await?;
            if (0..slots.len()).any(|r| result.get(r).expect_bool() == Some(false)) {
                return Err(is_violated(ctx.stmt, &self.table, name));
            }
        }
        Ok(())
    }
}

/// Forgets the statistics of some columns if a USING leads from one descriptor to the other. A plain cast keeps them.
pub(crate) fn forget_converted(
    services: &DdlServices,
    (old, new): (&TableDesc, &TableDesc),
    columns: Vec<ColumnId>,
) -> Option<CatalogChange> {
    let catalog = services.catalog.latest();
    let known = catalog.stored_statistics(old.id).filter(|known| known.has_columns())?;
    (old.notes.conversions != new.notes.conversions)
        .then(|| CatalogChange::SetStatistics(old.id, known.forgetting(&columns)))
}

/// Computes the effect of the actions. A default of a new column that is the same for all rows is evaluated here, once.
pub(crate) async fn plan(
    services: &DdlServices,
    statement: &Statement,
    table: &TableRef,
    actions: &[AlterAction],
) -> Result<Alteration> {
    let slot = |c: &ColumnDesc| Slot { column: Some(c.clone()), default: None, is_added: false, using: None };
    let mut a = Alteration {
        old: table.clone(),
        table: table.next(),
        slots: table.columns.iter().map(slot).collect(),
        rewrites: false,
        checks: Vec::new(),
        not_null: Vec::new(),
        new_indexes: Vec::new(),
        dropped_indexes: Vec::new(),
        keys: Vec::new(),
        foreign: Vec::new(),
        related: Vec::new(),
        dropped: Dropped::default(),
        publications: Vec::new(),
        new_sequences: Vec::new(),
        sequences: Vec::new(),
        parents: Vec::new(),
    };
    for action in actions {
        a.apply(services, statement, action).await?;
    }
    a.table.columns = a.slots.iter().filter_map(|s| s.column.clone()).collect();
    for action in actions {
        if let AlterAction::SetHint(part, hint, value) = action {
            a.table.set_hint(part, *hint, value.clone());
        }
    }
    for action in actions {
        if let AlterAction::Attach { parent, .. } = action {
            a.table.share_not_nulls(parent);
        }
    }
    a.settle_keys(services, &statement.catalog, table).await?;
    if statement.catalog.has(Gate::Migrations5) && actions.iter().any(AlterAction::converts_values) {
        a.table.notes.conversions += 1;
    }
    if a.rewrites {
        a.table.storage = services.allocate_table(table.schema).await?;
        a.table.columns.iter_mut().for_each(|c| c.missing = None);
        a.table.renew_collators()?;
        // The rewrite builds all indexes, so none needs a backfill of its own.
        a.new_indexes.clear();
    }
    a.lay_out(services, &statement.catalog, actions).await?;
    statement.catalog.check_available(Some(table), &a.table)?;
    crate::check_sound(&a.table)?;
    Ok(a)
}

impl Alteration {
    fn column_mut(&mut self, slot: usize) -> Result<&mut ColumnDesc> {
        self.slots[slot].column.as_mut().ok_or_else(|| SqlError::internal("a dropped column is altered"))
    }

    /// Column ids by slot, for indexes; a dropped column's place is filled with an id that no index names.
    pub(crate) fn ids(&self) -> Vec<ColumnId> {
        self.slots.iter().map(|s| s.column.as_ref().map_or(ColumnId(0), |c| c.id)).collect()
    }

    async fn apply(
        &mut self,
        services: &DdlServices,
        statement: &Statement,
        action: &AlterAction,
    ) -> Result<()> {
        self.rewrites |= action.rewrites();
        match action {
            AlterAction::RebuildIndex(old) => {
                if let Some(new) = index::renew(services, statement, &mut self.table, *old).await? {
                    self.new_indexes.push(new);
                    self.dropped_indexes.push(*old);
                }
            }
            AlterAction::DropUsers(dropped) => self.drop_users(&statement.catalog, dropped),
            AlterAction::AddColumn { column, default } => {
                let missing = match default {
                    Some(e) if !action.rewrites() => {
                        let row = Batch::new(Vec::new(), 1);
                        Some(statement.ctx().column(e, &row).await?.get(0)).filter(|value| !value.is_null())
                    }
                    _ => None,
                };
                self.add_column(column, default.as_ref(), missing);
                let (schema, table, owner) = (self.table.schema, self.table.id, self.table.owner.clone());
                let slot = self.slots.last_mut().expect("a column has just been added");
                let desc = slot.column.as_mut().expect("it is not dropped yet");
                if let Some(shared) = sequence::of_ancestor(&statement.catalog, &self.table, column) {
                    // A partition stores nothing of the identity that it shares.
                    let is_identity = desc.identity.take().is_some();
                    desc.default = (!is_identity).then(|| format!("nextval('{shared}'::regclass)"));
                    slot.default = slot.default.take().map(|e| sequence::with_sequence(e, shared));
                    return Ok(());
                }
                let sequence =
                    services.sequence_of(column.sequence.as_deref(), schema, table, &owner, desc).await?;
                if let Some(sequence) = sequence {
                    let planned = slot.default.take();
                    slot.default = planned.map(|e| sequence::with_sequence(e, sequence.head.id));
                    self.new_sequences.push(sequence);
                }
            }
            AlterAction::SetIdentity { column, identity, sequence } => {
                let (schema, table, owner) = (self.table.schema, self.table.id, self.table.owner.clone());
                let desc = self.column_mut(*column)?;
                desc.identity = *identity;
                let new = services.sequence_of(sequence.as_deref(), schema, table, &owner, desc).await?;
                if identity.is_none() {
                    desc.default = None;
                    // Sequences that are only OWNED BY the column stay.
                    let own = statement.catalog.sequences_of(table, desc.id);
                    let own = own.filter(|s| s.owned_by.is_some_and(|(.., bond)| bond == Bond::Internal));
                    self.sequences.extend(own.map(|s| CatalogChange::DropObject(s.head.id)));
                }
                self.new_sequences.extend(new);
            }
            AlterAction::SetSchema { schema } => {
                self.table.schema = *schema;
                self.sequences.extend(sequence::moved_with(&statement.catalog, self.table.id, *schema));
            }
            AlterAction::AlterSequence { sequence, restart } => {
                self.sequences.push(services.alter_sequence(sequence, *restart).await?);
            }
            AlterAction::DropColumn { column, indexes, checks } => {
                let id = self.slots[*column].column.as_ref().map(|c| c.id);
                let dropped = sequence::dropped_with(&statement.catalog, self.table.id, id.as_slice());
                self.sequences.extend(dropped);
                let gone = self.slots[*column].column.take();
                if let Some(gone) = gone.filter(|_| statement.catalog.has(meridian_types::Gate::Catalog4)) {
                    self.table.notes.note_dropped(&gone);
                }
                self.table.indexes.retain(|i| !indexes.contains(&i.id));
                self.table.checks.retain(|c| !checks.contains(&c.name));
                self.dropped_indexes.extend(indexes);
            }
            AlterAction::AddPrimaryKey { index } => {
                self.table.set_index_parameters(IndexId::PRIMARY, &index.parameters);
                self.table
                    .notes
                    .hints
                    .remove(&(Part::Index(IndexId::PRIMARY), meridian_catalog::Hint::Parts));
                for (slot, _) in &index.columns {
                    if self.column_mut(*slot)?.nullable {
                        self.column_mut(*slot)?.set_nullable(false);
                        self.not_null.push(*slot);
                    }
                }
                let ids = self.ids();
                self.table.primary =
                    create::index(services, index, IndexId::PRIMARY, &ids, IndexState::Public).await?;
                for (at, slot) in self.slots.iter_mut().enumerate() {
                    if slot.column.as_ref().is_some_and(|c| c.hidden && !self.table.is_region_column(c.id)) {
                        slot.column = None;
                        self.not_null.retain(|slot| *slot != at);
                    }
                }
            }
            AlterAction::DropPrimaryKey { row_id, default, index } => {
                self.table.notes.hints.remove(&(
                    meridian_catalog::Part::Index(IndexId::PRIMARY),
                    meridian_catalog::Hint::Parameters,
                ));
                self.add_column(row_id, Some(default), None);
                let ids = self.ids();
                self.table.primary =
                    create::index(services, index, IndexId::PRIMARY, &ids, IndexState::Public).await?;
            }
            AlterAction::AddUnique { index } => {
                let mut ids = self.ids();
                ids.extend(index::expression_columns(&mut self.table, index));
                let id = IndexId(self.table.next_index);
                self.table.set_index_parameters(id, &index.parameters);
                self.table.next_index += 1;
                self.table.indexes.push(create::index(services, index, id, &ids, IndexState::Public).await?);
                self.new_indexes.push(id);
            }
            AlterAction::AdoptIndex { index, name } => {
                let oid = services.allocate().await?;
                let adopted = self.table.indexes.iter_mut().filter(|i| i.id == *index);
                adopted.for_each(|i| (i.constraint_oid, i.name) = (Some(oid), name.clone()));
            }
            AlterAction::AddCheck(new) => {
                let oid = services.allocate().await?;
                let (name, expr) = (new.name.clone(), new.expr.clone());
                self.table.checks.push(CheckDesc {
                    oid,
                    name: name.clone(),
                    expr,
                    validated: !new.not_valid,
                    enforced: new.enforced,
                });
                if !new.not_valid {
                    self.checks.push((name, new.condition.clone()));
                }
            }
            AlterAction::ValidateCheck { name, condition } => {
                self.table.checks.iter_mut().filter(|c| c.name == *name).for_each(|c| c.validated = true);
                self.checks.push((name.clone(), condition.clone()));
            }
            AlterAction::LookAtRows { name, condition, .. } => {
                self.checks.push((name.clone(), condition.clone()));
            }
            AlterAction::Attach { parent, bound } => {
                let of = PartitionOf { parent: parent.id, bound: bound.clone() };
                self.table.partition = Some(Box::new(of));
                self.parents.push(parent.clone());
            }
            AlterAction::SetHint(..) => {}
            AlterAction::SetLineage(lineage) => {
                self.table.notes.lineage = lineage.clone();
                self.parents.extend(statement.catalog.parents_of(&self.table).cloned());
            }
            AlterAction::Detach { parent } => {
                statement.catalog.detach(&mut self.table);
                self.table.notes.switched.clear();
                self.parents.push(parent.clone());
            }
            AlterAction::DropCheck { name } => self.table.checks.retain(|c| c.name != *name),
            AlterAction::AddForeignKey(new) => {
                let key = foreign_key::desc(services, new, self.table.id, &self.ids()).await?;
                self.keys.extend(key.validated.then_some(key.oid));
                // ALTER CONSTRAINT replaces a key to change its enforcement.
                if let Some(old) = self
                    .old
                    .foreign_keys
                    .iter()
                    .find(|old| old.name == key.name && old.enforced != key.enforced)
                {
                    self.table.notes.pass_on(Part::Constraint(old.oid), Part::Constraint(key.oid));
                }
                self.table.foreign_keys.push(key);
            }
            AlterAction::ValidateForeignKey { name } => {
                let mut keys = self.table.foreign_keys.iter_mut();
                if let Some(key) = keys.find(|k| k.name == *name && !k.validated) {
                    key.validated = true;
                    self.keys.push(key.oid);
                }
            }
            AlterAction::SetKeyIndex { name, is_on } => {
                let keys = self.table.foreign_keys.iter_mut().filter(|k| k.name == *name);
                keys.for_each(|k| k.is_unindexed = !*is_on);
            }
            AlterAction::SetRowSecurity { enabled, forced } => {
                let notes = &mut self.table.notes;
                notes.security.enabled = enabled.unwrap_or(notes.security.enabled);
                notes.security.forced = forced.unwrap_or(notes.security.forced);
                notes.revocations += 1;
            }
            AlterAction::SetTiming { name, timing } => {
                let keys = self.table.foreign_keys.iter_mut().filter(|k| k.name == *name);
                keys.for_each(|k| k.timing = *timing);
            }
            AlterAction::DropForeignKey { table, oid } if *table == self.table.id => {
                self.table.foreign_keys.retain(|k| k.oid != *oid);
            }
            AlterAction::DropForeignKey { table, oid } => self.foreign.push((*table, Part::Constraint(*oid))),
            AlterAction::DropUnique { index } => {
                self.table.indexes.retain(|i| i.id != *index);
                self.dropped_indexes.push(*index);
            }
            AlterAction::SetType { column, ty, using, text, is_relabel } => {
                let desc = self.column_mut(*column)?;
                let missing = desc.missing.take().filter(|_| *is_relabel);
                (desc.ty, desc.missing) = (ty.clone(), missing.map(|v| relabelled(v, ty)).transpose()?);
                let id = desc.id;
                self.table.set_collation(id, None);
                self.slots[*column].using = (!is_relabel).then(|| (using.clone(), text.clone()));
            }
            AlterAction::SetCollation { column, collation } => {
                let id = self.column_mut(*column)?.id;
                self.table.set_collation(id, collation.clone());
            }
            AlterAction::SetKeyCollation { index, part, collation } => {
                let indexes = std::iter::once(&mut self.table.primary).chain(&mut self.table.indexes);
                let parts = indexes.filter(|i| i.oid == *index).map(|i| &mut i.columns[*part]);
                parts.for_each(|c| c.collation = *collation);
            }
            AlterAction::Reindex | AlterAction::SetFamily(_) => {}
            AlterAction::HideRegion { column } => self.hide_region(*column)?,
            AlterAction::SetLayout { locality, region, copied } => {
                self.set_layout(locality.clone(), region.as_ref(), *copied)?;
                let latest = services.catalog.latest();
                self.table.notes.is_on_every_node =
                    latest.puts_on_every_node(locality.as_ref(), latest.regions_of(&self.table));
            }
            AlterAction::SetExpressionType { expression, ty } => {
                let expressions = self.table.indexes.iter_mut().flat_map(|i| &mut i.expressions);
                expressions.filter(|e| e.id == *expression).for_each(|e| e.ty = ty.clone());
            }
            AlterAction::SetNullable { column, nullable, is_proven } => {
                let desc = self.column_mut(*column)?;
                let may_have_null = desc.nullable && !desc.is_virtual && !is_proven;
                desc.set_nullable(*nullable);
                if may_have_null && !nullable {
                    self.not_null.push(*column);
                }
            }
            AlterAction::SetNotNull { column, constraint } => {
                self.column_mut(*column)?.not_null = Some(constraint.clone())
            }
            AlterAction::SetExpression { column, text, value } => {
                self.set_expression(*column, text, value.as_ref())?
            }
            _ => self.rename(action)?,
        }
        Ok(())
    }

    /// Gives a generated column another expression. A stored one gets its `value`, which must meet its constraints.
    fn set_expression(&mut self, slot: usize, text: &str, value: Option<&Expr>) -> Result<()> {
        let column = self.column_mut(slot)?;
        (column.default, column.missing) = (Some(text.to_owned()), None);
        let (id, nullable) = (column.id, column.nullable);
        self.slots[slot].default = value.cloned();
        self.not_null.extend((!nullable).then_some(slot));
        let keys = self.table.foreign_keys.iter().filter(|key| key.validated && key.columns.contains(&id));
        self.keys.extend(keys.map(|key| key.oid));
        Ok(())
    }

    fn drop_users(&mut self, catalog: &CatalogSnapshot, dropped: &Dropped) {
        self.dropped.tables.extend(dropped.tables.iter().cloned());
        self.dropped.objects.extend(dropped.objects.iter().cloned());
        self.publications.extend(crate::without_members(catalog, &dropped.parts));
        for (id, policy) in dropped.parts.iter().filter(|(_, part)| matches!(part, Part::Policy(_))) {
            match TableId(id.0) {
                own if own == self.table.id => self.table.remove(*policy),
                other => self.foreign.push((other, *policy)),
            }
        }
    }

    /// Adds and drops the internal indexes that foreign keys need, and fills `related`.
    async fn settle_keys(
        &mut self,
        services: &DdlServices,
        catalog: &CatalogSnapshot,
        old: &TableDesc,
    ) -> Result<()> {
        foreign_key::check_own(&self.table)?;
        let idle = self.table.idle_finders();
        self.table.indexes.retain(|i| !idle.contains(&i.id));
        self.dropped_indexes.extend(idle);
        self.new_indexes.extend(foreign_key::add_finders(services, &mut self.table).await?);
        let is_new = |k: &&ForeignKeyDesc| old.foreign_keys.iter().all(|o| o.oid != k.oid);
        let new = self.table.foreign_keys.iter().filter(is_new);
        self.related = foreign_key::related(services, catalog, new, &self.foreign, old.id).await?;
        for whole in &self.parents {
            let is_there =
                |c: &CatalogChange| matches!(c, CatalogChange::ReplaceTable(t) if t.id == whole.id);
            if !self.related.iter().any(is_there) {
                self.related.push(CatalogChange::ReplaceTable(Box::new(whole.next())));
            }
        }
        Ok(())
    }

    fn add_column(&mut self, new: &NewColumn, default: Option<&Expr>, missing: Option<Datum>) {
        let id = self.table.next_column;
        self.table.next_column += 1;
        self.table.set_collation(ColumnId(id), new.collation.clone());
        // Existing rows read the column as `missing`, which is never NULL if present.
        let may_be_null = missing.is_none() && !new.is_virtual;
        self.slots.push(Slot {
            column: Some(ColumnDesc { missing, ..create::column(new, id) }),
            default: default.cloned(),
            is_added: true,
            using: None,
        });
        if !new.nullable && may_be_null {
            self.not_null.push(self.slots.len() - 1);
        }
    }
}

/// Checks, rewrites and backfills the table's rows inside the statement's own transaction.
pub(crate) async fn rows_in_transaction(
    statement: &Statement,
    catalog: Arc<CatalogSnapshot>,
    old: &TableRef,
    alteration: &Alteration,
) -> Result<()> {
    if alteration.needs_lock() {
        alteration.register_sequences(statement);
        rewrite::in_transaction(statement, &catalog, old, alteration).await?;
    }
    index::backfill_in_transaction(statement, &catalog, &alteration.table, &alteration.new_indexes).await?;
    foreign_key::check_in_transaction(statement, &catalog, &alteration.table, &alteration.keys).await
}
