//! `ALTER TABLE ... INHERIT` and `NO INHERIT`.

use meridian_catalog::{Hint, NamedPart, TableRef, TriggerDesc};
use meridian_datum::{Result, SqlError, SqlState};

use super::define::check_alike;
use super::{conflicting_check, mismatch, wrong_kind};
use crate::bind::ddl::DdlBinder;
use crate::bind::definition::{Definition, new_columns};
use crate::ddl::AlterAction;
use crate::parse::TableName;

impl DdlBinder<'_> {
    /// Resolves a table to inherit from, and adds it to the definition's parents.
    pub(super) fn new_parent(&mut self, name: &TableName, d: &mut Definition) -> Result<TableRef> {
        let parent = self.resolver.stored_table(&name.parts, name.position)?;
        let kinds = [
            (parent.partitioning.is_some(), "partitioned table"),
            (parent.partition.is_some(), "partition"),
            (parent.materialized.is_some(), "materialized view"),
            (parent.id.is_temporary() && !d.is_temporary, "temporary relation"),
        ];
        if let Some((_, kind)) = kinds.iter().find(|(holds, _)| *holds) {
            return Err(wrong_kind(format!("cannot inherit from {kind} \"{}\"", parent.name)));
        }
        self.owner_of(parent.id.into())?;
        if parent.hides_key() && !parent.has_row_id() {
            return Err(SqlError::unsupported("inheriting from a REGIONAL BY ROW table"));
        }
        if d.lineage.parents.contains(&parent.id) {
            let message = format!("relation \"{}\" would be inherited from more than once", parent.name);
            return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
        }
        self.effects.note_table(&parent);
        d.lineage.parents.push(parent.id);
        Ok(parent)
    }

    pub(in crate::bind::ddl) fn add_parent(
        &mut self,
        table: &TableRef,
        name: &TableName,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        refuse_fixed_lineage(table, d)?;
        // A parent's column or check may have gone without the child's, which has been the child's own since.
        self.adopt_orphans(table, d, out);
        let parent = self.new_parent(name, d)?;
        if parent.id == table.id || self.ctx.snapshot.descendants(table.id).iter().any(|t| t.id == parent.id)
        {
            return Err(SqlError::new(SqlState::DUPLICATE_TABLE, "circular inheritance not allowed")
                .with_detail(format!("\"{}\" is already a child of \"{}\".", parent.name, table.name)));
        }
        let has_transitions =
            |t: &&TriggerDesc| t.is_of_rows && (t.old_table.is_some() || t.new_table.is_some());
        if let Some(trigger) = table.notes.triggers.iter().find(has_transitions) {
            let message = format!(
                "trigger \"{}\" prevents table \"{}\" from becoming an inheritance child",
                trigger.name, table.name
            );
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        check_columns(self, &parent, d)?;
        check_checks(self.ctx.snapshot, &parent, table, out)?;
        out.push(AlterAction::SetLineage(d.lineage.clone()));
        Ok(())
    }

    pub(in crate::bind::ddl) fn drop_parent(
        &mut self,
        table: &TableRef,
        name: &TableName,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        refuse_fixed_lineage(table, d)?;
        let parent = self.resolver.stored_table(&name.parts, name.position)?;
        if !d.lineage.parents.contains(&parent.id) {
            let message =
                format!("relation \"{}\" is not a parent of relation \"{}\"", parent.name, table.name);
            return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message));
        }
        d.lineage.parents.retain(|id| *id != parent.id);
        self.adopt_orphans(table, d, out);
        out.push(AlterAction::SetLineage(d.lineage.clone()));
        Ok(())
    }

    /// Makes the inherited columns and checks that no parent has any more the table's own.
    fn adopt_orphans(&self, table: &TableRef, d: &Definition, out: &mut Vec<AlterAction>) {
        for part in table.columns_and_checks().filter(|part| table.hint(part, Hint::Inherited).is_some()) {
            let mut parents = d.lineage.parents.iter().filter_map(|id| self.ctx.snapshot.table(*id));
            if !parents.any(|parent| parent.passes_on(&part)) {
                out.push(AlterAction::SetHint(part, Hint::Inherited, None));
            }
        }
    }
}

fn refuse_fixed_lineage(table: &TableRef, d: &Definition) -> Result<()> {
    let kinds = [
        (d.lineage.of_type.is_some(), "typed table"),
        (table.partition.is_some(), "a partition"),
        (table.partitioning.is_some(), "partitioned table"),
    ];
    let found = kinds.iter().find(|(holds, _)| *holds);
    found.map_or(Ok(()), |(_, kind)| Err(wrong_kind(format!("cannot change inheritance of {kind}"))))
}

fn check_columns(binder: &DdlBinder<'_>, parent: &TableRef, d: &Definition) -> Result<()> {
    for column in new_columns(parent).iter().filter(|c| !c.hidden) {
        let name = &column.name;
        let own = d.columns.iter().find(|c| c.name == *name && !c.hidden);
        let own = own.ok_or_else(|| mismatch(format!("child table is missing column \"{name}\"")))?;
        check_alike("child column", column, own)?;
        crate::bind::ddl::not_null::check_child_column(column, own, &d.table)?;
        if binder.may_redefine(column, own) {
            crate::bind::ddl::generated::check_generated_alike(column, own)?;
        } else if column.generated && (!own.generated || own.default != column.default) {
            return Err(mismatch(format!(
                "column \"{name}\" in child table must be generated like its parent's"
            )));
        }
    }
    Ok(())
}

/// Requires the parent's checks of the table, as the statement's `earlier` actions have left it.
fn check_checks(
    snapshot: &meridian_catalog::CatalogSnapshot,
    parent: &TableRef,
    table: &TableRef,
    earlier: &[AlterAction],
) -> Result<()> {
    for check in parent.inheritable_checks() {
        let name = &check.name;
        let added = earlier.iter().find_map(|action| match action {
            AlterAction::AddCheck(new) if new.name == *name => {
                Some((&new.expr, !new.not_valid, new.enforced))
            }
            _ => None,
        });
        let is_dropped = earlier.iter().any(|action| action.drops_check(name));
        let kept = table.check_named(name).filter(|own| !is_dropped && !table.is_unfinished(own.oid));
        let Some((expr, validated, enforced)) =
            added.or(kept.map(|own| (&own.expr, own.validated, own.enforced)))
        else {
            return Err(mismatch(format!("child table is missing constraint \"{name}\"")));
        };
        if !crate::bind::stored::is_same_check(snapshot, table, [expr, &check.expr]) {
            return Err(mismatch(format!(
                "child table \"{}\" has different definition for check constraint \"{name}\"",
                table.name
            )));
        }
        if kept.is_some() && !table.passes_on(&NamedPart::Check(name.clone())) {
            return Err(conflicting_check(name, "non-inherited", &table.name));
        }
        if check.enforced && !enforced {
            return Err(conflicting_check(name, "NOT ENFORCED", &table.name));
        }
        if check.validated && !validated {
            return Err(conflicting_check(name, "NOT VALID", &table.name));
        }
    }
    Ok(())
}
