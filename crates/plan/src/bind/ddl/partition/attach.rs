//! `ATTACH PARTITION` and `DETACH PARTITION`.

use meridian_catalog::{
    ColumnId, IndexId, NamedPart, Reader, Relation, TableDesc, TableRef, TriggerDesc, ValueBound,
};
use meridian_datum::{Result, SqlError, SqlState};

use super::{invalid, not_partitioned};
use crate::bind::ddl::DdlBinder;
use crate::bind::ddl::inherit::conflicting_check;
use crate::bind::ddl::trigger::taken;
use crate::bind::ddl::{generated, not_null};
use crate::bind::definition::{definition_of, new_columns};
use crate::bind::{At, undefined_table};
use crate::ddl::{AlterAction, Ddl, NewForeignKey};
use crate::expr::Expr;
use crate::parse::{BoundSyntax, PartitionAction, TableName};
use crate::partition::PARTITION_CHECK;

fn differs(message: String) -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, message)
}

impl DdlBinder<'_> {
    pub(in crate::bind::ddl) fn partition_command(
        &mut self,
        name: &TableName,
        if_exists: bool,
        action: &PartitionAction,
    ) -> Result<Ddl> {
        let Some(parent) = self.altered(&name.parts, name.position, if_exists)? else {
            return Ok(Ddl::Nothing);
        };
        if parent.partitioning.is_none() {
            // PostgreSQL 18 has another SQLSTATE.
            let error = not_partitioned(&parent);
            let is_18 = self.postgres_version().is_18();
            return Err(if is_18 {
                SqlError::new(SqlState::WRONG_OBJECT_TYPE, error.message.clone())
            } else {
                error
            });
        }
        let other = match action {
            PartitionAction::Attach { partition, .. } | PartitionAction::Detach { partition, .. } => {
                partition
            }
        };
        let table = self.resolver.stored_table(&other.parts, other.position)?;
        match action {
            PartitionAction::Attach { bound, .. } => self.attach(&parent, &table, bound),
            PartitionAction::Detach { finalize, .. } => {
                if table.partition.as_ref().is_none_or(|p| p.parent != parent.id) {
                    let message = format!(
                        "relation \"{}\" is not a partition of relation \"{}\"",
                        table.name, parent.name
                    );
                    return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message));
                }
                if *finalize {
                    let message = format!("cannot complete detaching partition \"{}\"", table.name);
                    return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                        .with_detail("There's no pending concurrent detach."));
                }
                let mut changes = self.none_refers_to(&table)?;
                let mut next = TableDesc::clone(&parent);
                next.forget_parts_of(table.id);
                let hints = Some(next.notes.hints).filter(|hints| *hints != parent.notes.hints);
                let forgotten = hints.map(|hints| Ddl::Hint { table: parent.id.into(), hints });
                changes.push(Ddl::AlterTable { table, actions: vec![AlterAction::Detach { parent }] });
                changes.extend(forgotten);
                Ok(Ddl::Several(changes))
            }
        }
    }

    fn attach(&mut self, parent: &TableRef, table: &TableRef, written: &BoundSyntax) -> Result<Ddl> {
        if table.is_available() {
            return Err(SqlError::unsupported("an available table as a partition"));
        }
        if table.partition.is_some() {
            let message = format!("\"{}\" is already a partition", table.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        self.owner_of(table.id.into())?;
        super::check_persistence("attach", table.id.is_temporary(), parent)?;
        let roles = [
            (table.notes.lineage.of_type.is_some(), "a typed table"),
            (!table.notes.lineage.parents.is_empty(), "inheritance child"),
            (self.ctx.snapshot.has_heirs(table.id), "inheritance parent"),
        ];
        if let Some((_, what)) = roles.iter().find(|(holds, _)| *holds) {
            return Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("cannot attach {what} as partition"),
            ));
        }
        if table.materialized.is_some() || table.interleave.is_some() || table.family().is_some() {
            return Err(SqlError::unsupported(format!(
                "an interleaved table or a {} as a partition",
                table.kind()
            )));
        }
        if table.hides_key() && !table.has_row_id() {
            return Err(SqlError::unsupported("a partition that is REGIONAL BY ROW"));
        }
        if table.region_ordinal().is_some_and(|at| table.columns[at].hidden) {
            crate::bind::ddl::row_region::check_hidden_region(parent)?;
        }
        let has_transitions =
            |t: &&TriggerDesc| t.is_of_rows && (t.old_table.is_some() || t.new_table.is_some());
        if let Some(trigger) = table.notes.triggers.iter().find(has_transitions) {
            let message = format!(
                "trigger \"{}\" prevents table \"{}\" from becoming a partition",
                trigger.name, table.name
            );
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_detail("ROW triggers with transition tables are not supported on partitions."));
        }
        for inherited in self.ctx.snapshot.triggers(parent).iter().filter(|t| t.is_of_rows) {
            let own = table.notes.triggers.iter().any(|t| t.name == inherited.name);
            if own {
                return Err(taken(&inherited.name, table));
            }
            self.check_free_in_partitions(&inherited.name, true, table)?;
        }
        let above = self.ctx.snapshot.partition_ancestors(parent);
        if table.id == parent.id || above.iter().any(|t| t.id == table.id) {
            let message = "circular inheritance not allowed";
            return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message)
                .with_detail(format!("\"{}\" is already a child of \"{}\".", parent.name, table.name)));
        }
        let is_known = |name: &str| parent.columns.iter().any(|c| !c.hidden && c.name == name);
        if let Some(extra) = table.columns.iter().find(|c| !c.hidden && !is_known(&c.name)) {
            let message = format!(
                "table \"{}\" contains column \"{}\" not found in parent \"{}\"",
                table.name, extra.name, parent.name
            );
            return Err(differs(message)
                .with_detail("The new partition may contain only the columns present in parent."));
        }
        let bound = self.bound(parent, &table.name, written)?;
        // Since PostgreSQL 17, a partition has the identity of its parent.
        if let Some(own) =
            table.columns.iter().find(|c| c.identity.is_some() && self.postgres_version().is_18())
        {
            let message = format!(
                "table \"{}\" being attached contains an identity column \"{}\"",
                table.name, own.name
            );
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_detail("The new partition may not contain an identity column."));
        }
        check_columns(parent, table)?;
        let mut changes = Vec::new();
        let mut actions = self.needed_of(parent, table, &mut changes)?;
        let text = self.attached_condition(parent, &bound)?;
        let kept = parent.partitioning.as_ref().map(|p| p.kept(parent, &bound));
        let kept = kept.ok_or_else(|| not_partitioned(parent))?;

        for below in self.ctx.snapshot.partition_tree(table.id) {
            let mut own = self.needed_of(parent, below, &mut changes)?;
            if let (Some(text), None) = (&text, &below.partitioning) {
                let condition = self.with_binder(|b| b.table_condition(below, text))?;
                own.push(looked_at(condition, text));
            }
            own.extend(self.layout_under(parent, below)?);
            if !own.is_empty() {
                changes.push(Ddl::AlterTable { table: below.clone(), actions: own });
            }
        }
        if let (Some(text), None) = (&text, &table.partitioning) {
            let condition = self.with_binder(|b| b.table_condition(table, text))?;
            actions.push(looked_at(condition, text));
        }
        actions.extend(self.layout_under(parent, table)?);
        actions.push(AlterAction::Attach { parent: parent.clone(), bound: kept });
        changes.extend(self.rest_of_default(parent, &bound)?);
        changes.push(Ddl::AlterTable { table: table.clone(), actions });
        self.name_indexes_apart(table.id, &mut changes);
        Ok(Ddl::Several(changes))
    }

    /// What rows must be like to lie below a table by a bound of it, and those of the tables above.
    fn attached_condition(&self, parent: &TableRef, bound: &ValueBound) -> Result<Option<String>> {
        let snapshot = self.ctx.snapshot;
        let mut parts: Vec<String> =
            snapshot.partition_condition(parent, Reader::Planner)?.into_iter().collect();
        parts.extend(snapshot.bound_condition(parent, bound, Reader::Planner)?);
        Ok((!parts.is_empty()).then(|| parts.join(" AND ")))
    }

    /// The constraints and indexes of a partitioned table that a partition to be does not have. Plain indexes are changes of their
    /// own.
    fn needed_of(
        &mut self,
        parent: &TableRef,
        table: &TableRef,
        changes: &mut Vec<Ddl>,
    ) -> Result<Vec<AlterAction>> {
        let snapshot = self.ctx.snapshot;
        for check in &parent.checks {
            match table.checks.iter().find(|own| own.name == check.name) {
                None => return Err(differs(format!("child table is missing constraint \"{}\"", check.name))),
                Some(own)
                    if !crate::bind::stored::is_same_check(snapshot, table, [&own.expr, &check.expr]) =>
                {
                    let message = format!(
                        "child table \"{}\" has different definition for check constraint \"{}\"",
                        table.name, check.name
                    );
                    return Err(differs(message));
                }
                Some(own) if check.enforced && !own.enforced => {
                    return Err(invalid(format!(
                        "constraint \"{}\" conflicts with NOT ENFORCED constraint on child table \"{}\"",
                        own.name, table.name
                    )));
                }
                Some(own) if !table.passes_on(&NamedPart::Check(own.name.clone())) => {
                    return Err(conflicting_check(&own.name, "non-inherited", &table.name));
                }
                Some(own) if check.validated && !own.validated => {
                    return Err(conflicting_check(&own.name, "NOT VALID", &table.name));
                }
                Some(_) => {}
            }
        }
        let mut d = definition_of(snapshot, table);
        let place = |c: &meridian_catalog::ColumnDesc| -> Option<(ColumnId, usize)> {
            Some((c.id, table.column_by_name(&c.name)?.0))
        };
        let places: Vec<_> = parent.columns.iter().filter(|c| !c.hidden).filter_map(place).collect();
        let mut actions = Vec::new();
        for index in parent.all_indexes().filter(|i| parent.is_named(i)) {
            if snapshot.index_of_partition(parent, index.id, table).is_some() {
                continue;
            }
            if index.id == IndexId::PRIMARY && table.primary.constraint_oid.is_some() {
                let message = format!("multiple primary keys for table \"{}\" are not allowed", table.name);
                return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
            }
            self.like_index((parent, index), &places, &mut d)?;
        }
        d.primary.iter().try_for_each(|index| self.check_key(table, "PRIMARY KEY", index))?;
        for index in d.indexes.drain(..) {
            if index.unique || index.excluded.is_some() {
                self.check_key(table, "UNIQUE", &index)?;
            }
            if index.is_constraint {
                actions.push(AlterAction::AddUnique { index });
                continue;
            }
            let (more, if_not_exists) = (Vec::new(), false);
            changes.push(Ddl::CreateIndex { table: table.clone(), index, more, if_not_exists });
        }
        for key in &parent.foreign_keys {
            let Some(new) = self.copy_of_key(parent, key, &d.columns) else { continue };
            match super::alter::alike_key(parent, key, table) {
                None => {
                    let numbered = (1u32..).map(|number| format!("{}_{number}", key.name));
                    let name = std::iter::once(key.name.clone())
                        .chain(numbered)
                        .find(|name| !d.constraints.contains(name));
                    actions.push(AlterAction::AddForeignKey(NewForeignKey {
                        name: name.unwrap_or_default(),
                        ..new
                    }));
                }
                Some(own) if own.enforced != new.enforced => {
                    return Err(invalid(format!(
                        "constraint \"{}\" enforceability conflicts with constraint \"{}\" on relation \"{}\"",
                        new.name, own.name, table.name
                    )));
                }
                Some(own) if !own.validated && !new.not_valid => {
                    actions.push(AlterAction::ValidateForeignKey { name: own.name.clone() })
                }
                Some(_) => {}
            }
        }
        actions.extend(d.primary.take().map(|index| AlterAction::AddPrimaryKey { index }));
        Ok(actions)
    }

    /// `ALTER INDEX ... ATTACH PARTITION`. Only the parent's descriptor changes.
    pub(in crate::bind::ddl) fn attach_index(
        &mut self,
        index: &TableName,
        partition: &TableName,
    ) -> Result<Ddl> {
        let (parent, id) = self.index_named(index)?;
        let (table, own) = self.index_named(partition)?;
        let name = |table: &TableDesc, id| table.index(id).map_or_else(String::new, |i| i.name.clone());
        if !self.resolver.authority().is(&parent.owner) {
            return Err(meridian_catalog::must_be_owner("index", &name(&parent, id)));
        }
        let refused = |state: SqlState, detail: String| {
            let message = format!(
                "cannot attach index \"{}\" as a partition of index \"{}\"",
                name(&table, own),
                name(&parent, id)
            );
            Err(SqlError::new(state, message).with_detail(detail))
        };
        let (snapshot, unready) = (self.ctx.snapshot, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
        if table.partition.as_ref().is_none_or(|p| p.parent != parent.id) {
            let detail = format!(
                "Index \"{}\" is not an index on any partition of table \"{}\".",
                name(&table, own),
                parent.name
            );
            return refused(unready, detail);
        }
        match snapshot.index_of_partition(&parent, id, &table) {
            Some(found) if found.id == own => return Ok(Ddl::Nothing),
            Some(_) => {
                let detail = format!("Another index is already attached for partition \"{}\".", table.name);
                return refused(unready, detail);
            }
            None => {}
        }
        if snapshot.index_of_parent(&table, own).is_some() {
            let detail = format!("Index \"{}\" is already attached to another index.", name(&table, own));
            return refused(unready, detail);
        }
        let mut next = TableDesc::clone(&parent);
        if !next.attach_index(id, &table, own) {
            let detail = "The index definitions do not match.".to_owned();
            return refused(SqlState::INVALID_OBJECT_DEFINITION, detail);
        }
        Ok(Ddl::Hint { table: parent.id.into(), hints: next.notes.hints })
    }

    fn index_named(&self, name: &TableName) -> Result<(TableRef, IndexId)> {
        match self.resolver.find_relation(&name.parts)? {
            Some(Relation::Index(table, id)) => Ok((table, id)),
            Some(_) => {
                let message = format!("\"{}\" is not an index", name.parts.last().map_or("", String::as_str));
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
            }
            None => Err(undefined_table(&name.parts).at(name.position)),
        }
    }
}

/// All rows must lie within the bound.
fn looked_at(condition: Expr, text: &str) -> AlterAction {
    AlterAction::LookAtRows { name: PARTITION_CHECK.to_owned(), condition, text: text.to_owned() }
}

/// Refuses a table that has not all columns of its parent to be.
fn check_columns(parent: &TableDesc, table: &TableDesc) -> Result<()> {
    let columns = new_columns(table);
    for (column, above) in parent.columns.iter().zip(new_columns(parent)).filter(|(c, _)| !c.hidden) {
        let Some((ordinal, own)) = table.column_by_name(&column.name).filter(|(_, own)| !own.hidden) else {
            return Err(differs(format!("child table is missing column \"{}\"", column.name)));
        };
        if own.ty != column.ty {
            let message =
                format!("child table \"{}\" has different type for column \"{}\"", table.name, column.name);
            return Err(differs(message));
        }
        if table.collation(own.id) != parent.collation(column.id) {
            let message = format!(
                "child table \"{}\" has different collation for column \"{}\"",
                table.name, column.name
            );
            return Err(SqlError::new(SqlState::COLLATION_MISMATCH, message));
        }
        not_null::check_child_column(&above, &columns[ordinal], &table.name)?;
        generated::check_generated_alike(&above, &columns[ordinal])?;
    }
    Ok(())
}
