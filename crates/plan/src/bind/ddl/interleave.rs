//! `INTERLEAVE IN` of tables and indexes, and `SET NO INTERLEAVE` (docs/decisions/0192).

use meridian_catalog::{
    FamilyObstacle, IndexColumn, IndexDesc, IndexId, Interleave, KeyAction, TableDesc, TableId, TableRef,
    family_obstacle, quote_ident,
};
use meridian_datum::commit_timestamp::misplaced;
use meridian_datum::{Result, SqlError, SqlState};
use meridian_types::Gate;

use super::DdlBinder;
use crate::bind::definition::{Definition, new_columns};
use crate::ddl::{AlterAction, Ddl, FamilyChange, NewForeignKey, NewIndex, NewInterleave, NewLayout};
use crate::parse::ddl::{CreateTableSyntax, InterleaveClause, TableBody};

fn set_family(table: &TableRef, change: FamilyChange) -> Ddl {
    Ddl::AlterTable { table: table.clone(), actions: vec![AlterAction::SetFamily(change)] }
}

fn lacks_key_of(table: &str, parent: &TableDesc) -> SqlError {
    let message = format!(
        "the primary key of \"{table}\" must begin with the whole primary key of its parent \"{}\"",
        parent.name
    );
    SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)
}

fn other_column(own: &str, parent: &TableDesc, at: usize) -> SqlError {
    let message = format!(
        "column \"{own}\" of the primary key must be column \"{}\" of the parent \"{}\", of the same type",
        parent.part_name(parent.key_ordinals()[at]),
        parent.name
    );
    SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)
}

/// Checks that a new table's key begins with so many columns of the parent's.
fn check_key(d: &Definition, primary: &NewIndex, parent: &TableDesc, shared: usize) -> Result<()> {
    if primary.buckets > 0 || parent.primary.buckets > 0 {
        return Err(SqlError::unsupported("INTERLEAVE IN PARENT with a primary key USING HASH"));
    }
    if parent.row_region.is_some() {
        return Err(SqlError::unsupported("INTERLEAVE IN a PARENT that is REGIONAL BY ROW")
            .with_hint("Make this table REGIONAL BY ROW too, with a foreign key."));
    }
    if shared > primary.columns.len() || parent.hides_key() || !primary.is_constraint {
        return Err(lacks_key_of(&d.table, parent));
    }
    for (at, (ordinal, direction)) in primary.columns.iter().take(shared).enumerate() {
        let (own, collator) =
            (&d.columns[*ordinal], primary.parts.get(at).and_then(|part| part.collation?.collator));
        if !parent.encodes_key_like(at, &own.ty, *direction, collator) {
            return Err(other_column(&own.name, parent, at));
        }
    }
    Ok(())
}

/// A nested table also needs the very columns of its parent's key, and one more.
fn check_nesting(d: &Definition, primary: &NewIndex, parent: &TableDesc) -> Result<()> {
    for (at, ((ordinal, _), part)) in primary.columns.iter().zip(&parent.primary.columns).enumerate() {
        let (own, theirs) = (&d.columns[*ordinal], &parent.columns[parent.ordinal(part.column)]);
        let collator = primary.parts.get(at).and_then(|part| part.collation?.collator);
        if own.name != theirs.name || !own.ty.same_type(&theirs.ty) || collator != part.collator() {
            return Err(other_column(&own.name, parent, at));
        }
    }
    if primary.columns.len() == parent.primary.columns.len() {
        return Err(SqlError::unsupported("INTERLEAVE IN PARENT with only the parent's primary key")
            .with_hint("Make the parent the root of a family first, or use a foreign key."));
    }
    Ok(())
}

/// A commit timestamp is unknown when a foreign key is checked.
fn check_referable(parent: &TableDesc) -> Result<()> {
    let stamped = parent.commit_timestamps().find(|at| parent.key_ordinals().contains(at));
    stamped.map_or(Ok(()), |at| Err(misplaced(&parent.columns[at].name, "an interleaving key")))
}

impl DdlBinder<'_> {
    fn check_families_gate(&self) -> Result<()> {
        if self.ctx.snapshot.has(Gate::Families) {
            return Ok(());
        }
        let gated = meridian_catalog::CatalogError::Gated { feature: "a family of tables" };
        Err(gated.into_sql(|error| SqlError::internal(error.to_string())))
    }

    fn check_family(&self, table: &TableDesc, root: &TableDesc) -> Result<()> {
        self.check_families_gate()?;
        family_obstacle(self.ctx.snapshot, table, root)
            .map_or(Ok(()), |obstacle| Err(obstacle.error(&table.name)))
    }

    /// The change that makes a table a root for another to join, unless it is in a family.
    fn founding(&mut self, root: &TableRef) -> Option<Ddl> {
        root.family().is_none().then(|| {
            self.effects
                .notices
                .push(format!("table \"{}\" is rewritten as the root of a new family", root.name));
            set_family(root, FamilyChange::Found)
        })
    }

    /// Binds the clause of CREATE TABLE. Also returns the change that must come before the table.
    pub(super) fn new_interleave(
        &mut self,
        clause: &InterleaveClause,
        c: &CreateTableSyntax,
        d: &Definition,
        primary: &NewIndex,
    ) -> Result<(NewInterleave, Option<Ddl>)> {
        let InterleaveClause { is_enforced, cascade, .. } = *clause;
        let parent = self.resolver.stored_table(&clause.parent, clause.position)?;
        let shared_columns = if is_enforced { parent.primary.columns.len() } else { parent.tenant().len() };
        check_key(d, primary, &parent, shared_columns)?;
        let joining = self.check_new_member(c, d, &parent);
        let nesting = (is_enforced && parent.family().is_none()).then(|| check_nesting(d, primary, &parent));
        let layout = match (nesting, joining) {
            (Some(Ok(())), Ok(())) => NewLayout::FamilyIfEmpty,
            (Some(nesting), Err(_)) if c.options.partition_by.is_none() && parent.partitioning.is_none() => {
                nesting.map(|()| NewLayout::Nested)?
            }
            (_, joining) => joining.map(|()| NewLayout::Family)?,
        };
        if is_enforced && layout == NewLayout::Family {
            check_referable(&parent)?;
        }
        let founding = if layout == NewLayout::Family { self.founding(&parent) } else { None };
        Ok((NewInterleave { parent: parent.id, shared_columns, is_enforced, cascade, layout }, founding))
    }

    fn check_new_member(&self, c: &CreateTableSyntax, d: &Definition, parent: &TableDesc) -> Result<()> {
        self.check_family(parent, parent)?;
        let kinds = [
            (d.is_temporary, "is temporary"),
            (c.options.partition_by.is_some(), "is partitioned"),
            (matches!(c.body, TableBody::Partition(_)), "is a partition"),
            (c.options.available.is_some(), "is available"),
        ];
        let kind = kinds
            .into_iter()
            .find(|(is_so, _)| *is_so)
            .map(|(_, what)| FamilyObstacle::Kind { table: d.table.clone(), what });
        let nested = parent.interleave.map(|_| FamilyObstacle::Nested(parent.name.clone()));
        kind.or(nested).map_or(Ok(()), |obstacle| Err(obstacle.error(&d.table)))
    }

    /// `ALTER TABLE ... SET INTERLEAVE IN`
    pub(super) fn join_family(&mut self, table: &TableRef, clause: &InterleaveClause) -> Result<Ddl> {
        let root = self.resolver.stored_table(&clause.parent, clause.position)?;
        self.owner_of(root.id.into())?;
        self.check_family(table, &root)?;
        self.guard(table);
        // The key comes first, because writers would wait for its validation on rewritten rows.
        let mut changes = Vec::new();
        if clause.is_enforced {
            changes.extend(self.refer_to_parent(table, &root, clause.cascade)?);
        }
        if root.id == table.id {
            changes.extend(table.family().is_none().then(|| set_family(table, FamilyChange::Found)));
        } else if table.family().is_none() || table.family() != root.family() {
            changes.extend(self.founding(&root));
            changes.push(set_family(table, FamilyChange::Join(root.id)));
        }
        Ok(if changes.len() > 1 { Ddl::Several(changes) } else { changes.pop().unwrap_or(Ddl::Nothing) })
    }

    /// Adds the foreign key of `SET INTERLEAVE IN PARENT`, unless the table has it.
    fn refer_to_parent(&self, table: &TableRef, parent: &TableRef, cascade: bool) -> Result<Option<Ddl>> {
        if table.id == parent.id {
            return Err(SqlError::new(
                SqlState::INVALID_TABLE_DEFINITION,
                "a table cannot be its own parent",
            )
            .with_hint("Leave out PARENT to make it the root of a family."));
        }
        let shared_columns = parent.primary.columns.len();
        if !table.begins_like(parent, shared_columns) {
            return Err(lacks_key_of(&table.name, parent));
        }
        check_referable(parent)?;
        let key = Interleave { parent: parent.id, shared_columns, cascade }.foreign_key(table, parent, 0);
        let known = table.enforced_keys().find(|own| {
            (own.parent, &own.columns, &own.referenced) == (key.parent, &key.columns, &key.referenced)
        });
        let (mut actions, mut name) = (Vec::new(), table.parent_key_name());
        match known {
            Some(own) if (own.on_delete == KeyAction::Cascade) == cascade => return Ok(None),
            Some(own) if own.interleaves || own.name == key.name => {
                actions.push(AlterAction::DropForeignKey { table: table.id, oid: own.oid });
                name.clone_from(&own.name);
            }
            Some(own) => {
                let message = format!("foreign key \"{}\" has ON DELETE {}", own.name, own.on_delete.words());
                return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)
                    .with_hint("Leave out PARENT to keep that key, or drop it first."));
            }
            None => {}
        }
        let new = self.copy_of_key(table, &key, &new_columns(table));
        let new = new.ok_or_else(|| SqlError::internal("a key has a parent"))?;
        actions.push(AlterAction::AddForeignKey(NewForeignKey { name, ..new }));
        Ok(Some(Ddl::AlterTable { table: table.clone(), actions }))
    }

    /// `ALTER TABLE ... SET NO INTERLEAVE`
    pub(super) fn leave_family(&mut self, table: &TableRef) -> Result<Ddl> {
        self.guard(table);
        if table.family().is_none() && table.interleave.is_none() {
            return Ok(Ddl::Nothing);
        }
        self.check_families_gate()?;
        if table.id.is_temporary() {
            return Err(SqlError::unsupported("SET NO INTERLEAVE of a temporary table"));
        }
        if let Some(child) = self.ctx.snapshot.children(table.id).next() {
            return Err(SqlError::unsupported("SET NO INTERLEAVE of a table with nested tables in it")
                .with_hint(format!(
                    "Run ALTER TABLE {} SET NO INTERLEAVE first.",
                    quote_ident(&child.name)
                )));
        }
        Ok(set_family(table, FamilyChange::Leave))
    }

    /// An index joins its table's family unasked. `INTERLEAVE IN` makes it an error if it cannot.
    pub(super) fn check_interleaved_index(
        &mut self,
        table: &TableDesc,
        new: &NewIndex,
        clause: &InterleaveClause,
    ) -> Result<()> {
        let root = self.resolver.stored_table(&clause.parent, clause.position)?;
        self.check_family(table, &root)?;
        let invalid = |message: String| SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message);
        if table.family().is_none() || table.family() != root.family() {
            let (own, named) = (quote_ident(&table.name), quote_ident(&root.name));
            return Err(invalid(format!("table \"{}\" is not interleaved in \"{}\"", table.name, root.name))
                .with_hint(format!("Run ALTER TABLE {own} SET INTERLEAVE IN {named} first.")));
        }
        let columns = new.columns.iter().enumerate().map_while(|(at, (ordinal, direction))| {
            let (column, collation) =
                (table.columns.get(*ordinal)?.id, new.parts.get(at).and_then(|part| part.collation));
            Some(IndexColumn { column, direction: *direction, class: None, nulls_apart: false, collation })
        });
        let index = IndexDesc {
            id: IndexId(table.next_index),
            method: new.method,
            buckets: new.buckets,
            columns: columns.collect(),
            ..table.primary.clone()
        };
        if table.family_for(&index).is_none() {
            return Err(invalid(format!(
                "index \"{}\" cannot be interleaved in \"{}\"",
                new.name, root.name
            ))
            .with_hint("It must be a btree that begins with the tenant, as the primary key does."));
        }
        Ok(())
    }

    /// Checks the right to move a table, and so its whole family. The owner of a parent may move its children.
    pub(super) fn may_move_family(&self, table: TableId) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let mut tables =
            snapshot.placed_with(table).into_iter().filter(|one| snapshot.parent_key(one).is_none());
        tables.try_for_each(|one| self.owner_of(one.id.into()))
    }
}
