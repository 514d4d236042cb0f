//! Statements about triggers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_catalog::{
    Enabled, Memo, Notes, Object, ObjectId, Part, Privileges, Relation, Returns, TableId, TableRef,
    TriggerDesc, TriggerEvent, TriggerTime, must_be_owner, permission_denied, quote_ident,
    trigger_arguments_min, trigger_function_named,
};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use meridian_types::Gate;
use sqlparser::ast;

use super::DdlBinder;
use crate::bind::Binder;
use crate::bind::expr::{Clause, Cx};
use crate::bind::scope::Scope;
use crate::bind::text::Rows;
use crate::ddl::Ddl;
use crate::expr::Expr;
use crate::parse::{CreateTrigger, RoutineName, TableName, TriggerAction, TriggerSyntax};

fn undefined(name: &str, table: &TableRef) -> SqlError {
    let message = format!("trigger \"{name}\" for table \"{}\" does not exist", table.name);
    SqlError::new(SqlState::UNDEFINED_OBJECT, message)
}

impl DdlBinder<'_> {
    /// Resolves a table, or a view presented as a table. Also returns its kind, for messages.
    pub(super) fn with_triggers(&self, name: &TableName) -> Result<(TableRef, &'static str)> {
        match self.resolver.relation(&name.parts, name.position)? {
            Relation::Object(Object::View(view)) => Ok((Arc::new(view.as_table()), "view")),
            _ => {
                let table = self.resolver.stored_table(&name.parts, name.position)?;
                if table.materialized.is_some() {
                    let message = format!("relation \"{}\" cannot have triggers", table.name);
                    return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                        .with_detail("This operation is not supported for materialized views."));
                }
                Ok((table, "table"))
            }
        }
    }

    pub(super) fn trigger_statement(&mut self, s: &TriggerSyntax) -> Result<Ddl> {
        let (table, kind) = match self.with_triggers(&s.table) {
            Err(e)
                if matches!(
                    s.action,
                    TriggerAction::Drop { if_exists: true, .. }
                        | TriggerAction::Enable { if_exists: true, .. }
                ) && super::drop::is_missing(&e) =>
            {
                self.effects.notices.push(format!("{}, skipping", e.message));
                return Ok(Ddl::Nothing);
            }
            found => found?,
        };
        let who = self.resolver.authority();
        if let TriggerAction::Create(new) = &s.action {
            refuse_kind(new, &table, kind)?;
            // Partitions inherit row triggers.
            let snapshot = self.ctx.snapshot;
            let partitions = snapshot.partition_tree(table.id).into_iter().filter(|_| new.is_of_rows);
            for table in std::iter::once(&table).chain(partitions) {
                if !who.is_superuser()
                    && !who.may(snapshot, table.id.into(), Part::Whole).has(Privileges::TRIGGER)
                {
                    return Err(permission_denied(kind, &table.name));
                }
            }
            refuse_form(new, &table, kind)?;
            return self.create_trigger(new, &table);
        }
        if !who.is(&table.owner) {
            return Err(must_be_owner(kind, &table.name));
        }
        let mut notes = table.notes.clone();
        let triggers = &mut notes.triggers;
        match &s.action {
            TriggerAction::Create(_) => {}
            TriggerAction::Rename { name, to } => {
                if let Some(above) = self.bequeathing(name, &table) {
                    let message = format!("cannot rename trigger \"{name}\" on table \"{}\"", table.name);
                    let hint =
                        format!("Rename the trigger on the partitioned table \"{}\" instead.", above.name);
                    return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(hint));
                }
                let at =
                    triggers.iter().position(|t| t.name == *name).ok_or_else(|| undefined(name, &table))?;
                if triggers.iter().any(|t| t.name == *to) {
                    return Err(taken(to, &table));
                }
                self.check_free_in_partitions(to, triggers[at].is_of_rows, &table)?;
                triggers[at].name.clone_from(to);
            }
            TriggerAction::Drop { name, if_exists } => {
                if let Some(above) =
                    self.bequeathing(name, &table).and(self.ctx.snapshot.partitioned_parent(&table))
                {
                    let on =
                        |table: &TableRef| format!("trigger {name} on table {}", quote_ident(&table.name));
                    let message = format!("cannot drop {} because {} requires it", on(&table), on(above));
                    return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                        .with_hint(format!("You can drop {} instead.", on(above))));
                }
                let before = triggers.len();
                triggers.retain(|t| t.name != *name);
                if triggers.len() == before {
                    let undefined = undefined(name, &table);
                    if *if_exists {
                        let message = format!(
                            "trigger \"{name}\" for relation \"{}\" does not exist, skipping",
                            table.name
                        );
                        self.effects.notices.push(message);
                        return Ok(Ddl::Nothing);
                    }
                    return Err(undefined);
                }
            }
            TriggerAction::Enable { enabled, .. } if kind == "view" => {
                let action = if *enabled == Enabled::Never { "DISABLE" } else { "ENABLE" };
                let message = format!(
                    "ALTER action {action} TRIGGER cannot be performed on relation \"{}\"",
                    table.name
                );
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                    .with_detail("This operation is not supported for views."));
            }
            TriggerAction::Enable { name, enabled, with_keys, only, .. } => {
                let has_keys = !table.foreign_keys.is_empty()
                    || !self.ctx.snapshot.keys_to(table.id).is_empty()
                    || !self.ctx.snapshot.keys_to_rows(&table).is_empty();
                if *with_keys && has_keys && !who.is_superuser() {
                    let message = "permission denied: the triggers of foreign keys are system triggers";
                    return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
                        .with_hint("TRIGGER USER means all others."));
                }
                if *with_keys && !has_keys {
                    (notes.skips_keys, notes.skipped_keys) = (false, BTreeSet::new());
                }
                let mut meant = self.ctx.snapshot.triggers(&table).into_owned();
                meant.retain(|t| name.as_ref().is_none_or(|name| t.name == *name));
                if let Some(name) = name.as_ref().filter(|_| meant.is_empty()) {
                    return Err(undefined(name, &table));
                }
                for trigger in &meant {
                    match triggers.iter_mut().find(|own| own.oid == trigger.oid) {
                        Some(own) => own.enabled = *enabled,
                        None => drop(notes.switched.insert(trigger.oid, *enabled)),
                    }
                }
                meant.retain(|t| t.is_of_rows);
                let mut below = self.switch_below(&table, &meant, *only);
                let disables = *enabled == Enabled::Never;
                if *with_keys && who.is_superuser() {
                    for (other, keys) in self.switch_keys(&table, *only, disables) {
                        let own = if other.id == table.id {
                            &mut notes
                        } else {
                            &mut below
                                .entry(other.id)
                                .or_insert_with(|| (other.clone(), other.notes.clone()))
                                .1
                        };
                        (own.skips_keys, own.skipped_keys) = (keys.skips_keys, keys.skipped_keys);
                    }
                }
                if !below.is_empty() {
                    let mut changes: Vec<Ddl> =
                        below.into_values().map(|(other, notes)| changed(&other, notes)).collect();
                    changes.push(changed(&table, notes));
                    return Ok(Ddl::Several(changes));
                }
            }
        }
        Ok(changed(&table, notes))
    }

    /// The new notes of partitions when their ancestor's row triggers are enabled or disabled. With ONLY, the
    /// partitions keep their previous state.
    fn switch_below(
        &self,
        table: &TableRef,
        before: &[TriggerDesc],
        is_only: bool,
    ) -> BTreeMap<TableId, (TableRef, Notes)> {
        let snapshot = self.ctx.snapshot;
        let below = if is_only { snapshot.partitions(table.id) } else { snapshot.partition_tree(table.id) };
        let change = |partition: &TableRef| {
            let mut notes = partition.notes.clone();
            for trigger in before {
                if is_only {
                    notes.switched.entry(trigger.oid).or_insert(trigger.enabled);
                } else {
                    notes.switched.remove(&trigger.oid);
                }
            }
            (notes.switched != partition.notes.switched).then(|| (partition.id, (partition.clone(), notes)))
        };
        below.into_iter().filter_map(change).collect()
    }

    /// The tables whose notes on foreign keys `ENABLE` or `DISABLE TRIGGER ALL` changes, each with its new notes.
    fn switch_keys(&self, table: &TableRef, is_only: bool, disables: bool) -> Vec<(TableRef, Notes)> {
        let snapshot = self.ctx.snapshot;
        let (has_lists, above) = (snapshot.has(Gate::Sql6), snapshot.partition_ancestors(table));
        let below = if is_only { Vec::new() } else { snapshot.partition_tree(table.id) };
        let mut switched: BTreeMap<TableId, (TableRef, Notes)> = BTreeMap::new();
        let mut set = |other: &TableRef, skips_keys: bool, skipped_keys: BTreeSet<u32>| {
            let notes = Notes { skips_keys, skipped_keys, ..other.notes.clone() };
            switched.insert(other.id, (other.clone(), notes));
        };
        if !disables {
            // A switch without a list covers all partitions, so that of an ancestor moves down to those that stay disabled.
            for whole in above.iter().filter(|whole| whole.notes.skips_all_keys()) {
                for other in snapshot.partition_tree(whole.id) {
                    set(other, true, BTreeSet::new());
                }
            }
            if snapshot.skips_all_keys(table) {
                for whole in &above {
                    set(whole, false, BTreeSet::new());
                }
            }
        }
        for other in std::iter::once(table).chain(below) {
            let (reached, before) = (snapshot.switched_keys(table, other), &other.notes.skipped_keys);
            if !disables {
                let is_left = |oid: &u32| other.id != table.id && !reached.contains(oid);
                let left: BTreeSet<u32> = before.iter().copied().filter(is_left).collect();
                set(other, !left.is_empty(), left);
            } else if has_lists && !other.notes.skips_all_keys() {
                let all: BTreeSet<u32> = before.union(&reached).copied().collect();
                set(other, !all.is_empty(), all);
            } else if other.id == table.id && !reached.is_empty() {
                set(other, true, BTreeSet::new());
            }
        }
        switched.into_values().filter(|(other, notes)| other.notes != *notes).collect()
    }

    /// The ancestor of a partition that has a row trigger of this name.
    fn bequeathing(&self, name: &str, table: &TableRef) -> Option<&TableRef> {
        let has_it = |above: &&TableRef| above.notes.triggers.iter().any(|t| t.is_of_rows && t.name == name);
        self.ctx.snapshot.partition_ancestors(table).into_iter().find(has_it)
    }

    /// Partitions inherit row triggers, so a name must be unique among ancestors and partitions.
    pub(super) fn check_free_in_partitions(
        &self,
        name: &str,
        is_of_rows: bool,
        table: &TableRef,
    ) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        if self.bequeathing(name, table).is_some() {
            return Err(taken(name, table));
        }
        let has_it = |below: &&TableRef| is_of_rows && below.notes.triggers.iter().any(|t| t.name == name);
        snapshot
            .partition_tree(table.id)
            .into_iter()
            .find(has_it)
            .map_or(Ok(()), |below| Err(taken(name, below)))
    }

    /// The function that a trigger names.
    fn called_by_trigger(&self, new: &CreateTrigger) -> Result<ObjectId> {
        let name = &new.function;
        let snapshot = self.ctx.snapshot;
        let (own, schema) = name.parts.split_last().expect("a name has a part");
        let built_in = trigger_function_named(own).filter(|function| {
            let home = match meridian_catalog::extensions::needed_extension(*function) {
                Some(extension) => {
                    let made = snapshot.extension_schema(self.ctx.database, extension);
                    made.and_then(|id| snapshot.schema_by_id(id)).map(|home| home.name.as_str())
                }
                None => Some("pg_catalog"),
            };
            home.is_some_and(|home| schema.iter().all(|written| written == home))
        });
        if let Some(function) = built_in {
            if new.arguments.len() < trigger_arguments_min(function) {
                let message = format!("function {} needs more arguments", name.parts.join("."));
                return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
            }
            return Ok(function);
        }
        let name = RoutineName { name: name.clone(), arguments: Some(Vec::new()) };
        let function = self.routine("FUNCTION", &name)?;
        if function.returns != Returns::Trigger {
            let message = format!("function {} must return type trigger", function.head.name);
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        self.may_use(function.head.id, Privileges::EXECUTE)?;
        Ok(function.head.id)
    }

    /// Checks the WHEN condition of a new trigger, and returns the text to store.
    fn condition_text(&mut self, e: &ast::Expr, new: &CreateTrigger, table: &TableRef) -> Result<String> {
        let refused = |message| Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        let is_about = |event: TriggerEvent| new.events & event as u32 != 0;
        let rows = [("new", TriggerEvent::Delete), ("old", TriggerEvent::Insert)].into_iter();
        let rows = rows.filter(|(_, lacking)| new.is_of_rows && !is_about(*lacking));
        let rows: Vec<_> = rows.map(|(name, _)| (name, self.draft.new_cols(table.columns.len()))).collect();
        let scope = self.with_binder(|b| b.trigger_scope((table, table), &rows));
        let bound = match self.with_binder(|b| b.condition(e, &mut Cx::new(&scope, Clause::Check))) {
            Err(e) if !new.is_of_rows && e.state == SqlState::UNDEFINED_TABLE => {
                return refused("statement trigger's WHEN condition cannot reference column values");
            }
            Err(e) if e.state == SqlState::UNDEFINED_TABLE && e.message.ends_with("\"old\"") => {
                return refused("INSERT trigger's WHEN condition cannot reference OLD values");
            }
            Err(e) if e.state == SqlState::UNDEFINED_TABLE && e.message.ends_with("\"new\"") => {
                return refused("DELETE trigger's WHEN condition cannot reference NEW values");
            }
            bound => bound?,
        };
        if new.time == TriggerTime::Before {
            refuse_generated(table, &scope, &bound)?;
        }
        let bind = |b: &mut Binder<'_>, e: &ast::Expr| b.condition(e, &mut Cx::new(&scope, Clause::Select));
        self.with_binder(|b| b.define(e, (Rows::Trigger, &DataType::Bool), bind))
    }

    fn create_trigger(&mut self, new: &CreateTrigger, table: &TableRef) -> Result<Ddl> {
        let replaces_below = new.or_replace && new.is_of_rows;
        self.check_free_in_partitions(&new.name, new.is_of_rows && !replaces_below, table)?;
        // The partitions' own triggers of this name give way to the inherited one.
        let mut changes = Vec::new();
        for partition in self.ctx.snapshot.partition_tree(table.id).into_iter().filter(|_| replaces_below) {
            let mut notes = partition.notes.clone();
            // The new trigger is enabled in all partitions.
            let old = table.notes.triggers.iter().find(|t| t.name == new.name);
            let was_switched = old.is_some_and(|old| notes.switched.remove(&old.oid).is_some());
            let Some(at) = notes.triggers.iter().position(|t| t.name == new.name) else {
                if was_switched {
                    changes.push(changed(partition, notes));
                }
                continue;
            };
            if notes.triggers.remove(at).constraint.is_some() {
                return Err(taken(&new.name, partition));
            }
            changes.push(changed(partition, notes));
        }
        let function = self.called_by_trigger(new)?;
        let mut columns = Vec::with_capacity(new.columns.len());
        for name in &new.columns {
            let found = table.column_by_name(name).filter(|(_, c)| !c.hidden);
            let (_, column) = found.ok_or_else(|| {
                let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
                SqlError::new(SqlState::UNDEFINED_COLUMN, message)
            })?;
            if columns.contains(&column.id) {
                let message = format!("column \"{name}\" specified more than once");
                return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
            }
            columns.push(column.id);
        }
        let condition = new.condition.as_ref().map(|e| self.condition_text(e, new, table)).transpose()?;
        let named = |is_new: bool| {
            new.transitions.iter().find(|t| t.is_new == is_new).map(|transition| transition.name.clone())
        };
        let mut triggers = table.notes.triggers.clone();
        let mut oid = 0;
        if let Some(at) = triggers.iter().position(|t| t.name == new.name) {
            if !new.or_replace {
                return Err(taken(&new.name, table));
            }
            if triggers[at].constraint.is_some() {
                let message = format!(
                    "trigger \"{}\" for relation \"{}\" is a constraint trigger",
                    new.name, table.name
                );
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
            oid = triggers.remove(at).oid;
        }
        triggers.push(TriggerDesc {
            oid,
            name: new.name.clone(),
            function,
            time: new.time,
            events: new.events,
            columns,
            is_of_rows: new.is_of_rows,
            condition,
            arguments: new.arguments.clone(),
            enabled: Enabled::AtOrigin,
            old_table: named(false),
            new_table: named(true),
            constraint: new.constraint,
            sees_empty_actions: !new.is_of_rows && self.ctx.snapshot.has(meridian_types::Gate::Catalog4),
            memo: Memo::default(),
        });
        let own = changed(table, Notes { triggers, ..table.notes.clone() });
        if changes.is_empty() {
            return Ok(own);
        }
        changes.push(own);
        Ok(Ddl::Several(changes))
    }
}

/// Refuses a condition that reads a generated column of NEW, which is computed after the BEFORE triggers.
fn refuse_generated(table: &TableRef, scope: &Scope<'_>, condition: &Expr) -> Result<()> {
    let read = condition.cols();
    let new = scope.from.tables.iter().filter(|row| &*row.alias == "new").flat_map(|row| &row.columns);
    let mut columns = table.columns.iter().zip(new);
    let found = columns.find(|(desc, c)| desc.generated && !desc.hidden && c.expr.cols().intersects(&read));
    let Some((column, _)) = found else { return Ok(()) };
    let message = "BEFORE trigger's WHEN condition cannot reference NEW generated columns";
    Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)
        .with_detail(format!("Column \"{}\" is a generated column.", column.name)))
}

/// Refuses a trigger that this kind of relation cannot have.
fn refuse_kind(new: &CreateTrigger, table: &TableRef, kind: &str) -> Result<()> {
    let has_rows = new.is_of_rows && new.time != TriggerTime::Instead;
    let detail = match kind {
        "view" if has_rows => "Views cannot have row-level BEFORE or AFTER triggers.",
        "view" if new.events & TriggerEvent::Truncate as u32 != 0 => "Views cannot have TRUNCATE triggers.",
        "table" if new.time == TriggerTime::Instead => "Tables cannot have INSTEAD OF triggers.",
        "table" if table.partitioning.is_some() && new.is_of_rows && !new.transitions.is_empty() => {
            let message = format!("\"{}\" is a partitioned table", table.name);
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(
                "ROW triggers with transition tables are not supported on partitioned tables.",
            ));
        }
        _ => return Ok(()),
    };
    let message = format!("\"{}\" is a {kind}", table.name);
    Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).with_detail(detail))
}

/// Refuses invalid combinations of trigger options.
fn refuse_form(new: &CreateTrigger, table: &TableRef, kind: &str) -> Result<()> {
    let is_about = |event: TriggerEvent| new.events & event as u32 != 0;
    let unsupported = |message: &'static str| Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    let invalid = |message: &'static str| Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
    if new.is_of_rows && is_about(TriggerEvent::Truncate) {
        return unsupported("TRUNCATE FOR EACH ROW triggers are not supported");
    }
    if new.time == TriggerTime::Instead {
        if !new.is_of_rows {
            return unsupported("INSTEAD OF triggers must be FOR EACH ROW");
        }
        if new.condition.is_some() {
            return unsupported("INSTEAD OF triggers cannot have WHEN conditions");
        }
        if !new.columns.is_empty() {
            return unsupported("INSTEAD OF triggers cannot have column lists");
        }
    }
    for (at, transition) in new.transitions.iter().enumerate() {
        if !transition.is_table {
            let message = "ROW variable naming in the REFERENCING clause is not supported";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Use OLD TABLE or NEW TABLE for naming transition tables."));
        }
        if kind == "view" {
            let message = format!("\"{}\" is a view", table.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                .with_detail("Triggers on views cannot have transition tables."));
        }
        if new.is_of_rows && !table.notes.lineage.parents.is_empty() {
            return unsupported(
                "ROW triggers with transition tables are not supported on inheritance children",
            );
        }
        if new.is_of_rows && table.partition.is_some() {
            return unsupported("ROW triggers with transition tables are not supported on partitions");
        }
        if new.time != TriggerTime::After {
            return invalid("transition table name can only be specified for an AFTER trigger");
        }
        if is_about(TriggerEvent::Truncate) {
            return unsupported("TRUNCATE triggers with transition tables are not supported");
        }
        if new.events.count_ones() != 1 {
            return unsupported(
                "transition tables cannot be specified for triggers with more than one event",
            );
        }
        if !new.columns.is_empty() {
            return unsupported("transition tables cannot be specified for triggers with column lists");
        }
        let is_second = new.transitions[..at].iter().any(|other| other.is_new == transition.is_new);
        match transition.is_new {
            true if is_about(TriggerEvent::Delete) => {
                return invalid("NEW TABLE can only be specified for an INSERT or UPDATE trigger");
            }
            false if is_about(TriggerEvent::Insert) => {
                return invalid("OLD TABLE can only be specified for a DELETE or UPDATE trigger");
            }
            true if is_second => return invalid("NEW TABLE cannot be specified multiple times"),
            false if is_second => return invalid("OLD TABLE cannot be specified multiple times"),
            _ => {}
        }
    }
    if let [one, other] = new.transitions.as_slice()
        && one.name == other.name
    {
        return invalid("OLD TABLE name and NEW TABLE name cannot be the same");
    }
    Ok(())
}

pub(super) fn taken(name: &str, table: &TableRef) -> SqlError {
    let message = format!("trigger \"{name}\" for relation \"{}\" already exists", table.name);
    SqlError::new(SqlState::DUPLICATE_OBJECT, message)
}

/// Triggers fire in the order of their names.
fn changed(table: &TableRef, Notes { mut triggers, switched, skips_keys, skipped_keys, .. }: Notes) -> Ddl {
    triggers.sort_by(|a, b| a.name.cmp(&b.name));
    Ddl::Triggers { table: table.id.into(), triggers, switched, skips_keys, skipped_keys }
}
