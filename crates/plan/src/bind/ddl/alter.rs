//! ALTER TABLE.

use meridian_catalog::{CheckDesc, Hint, IndexId, NamedPart, TableDesc, TableRef, quote_ident};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast;

use super::DdlBinder;
use super::alter_order::{fold_validations, foreign_key_of, in_binding_order};
use super::alter_rename::{free_row_id, generated_over, rename_column, renamed};
use super::column::refuse_system_name;
use super::parameters::check_parameter;
use super::stored::{plain_ident, reads_column};
use super::table::hidden_key;
use crate::bind::definition::{Definition, definition_of};
use crate::bind::resolver::undefined_schema;
use crate::bind::system_column::is_system_column;
use crate::bind::target::no_column;
use crate::bind::{At, name_of, undefined_table};
use crate::ddl::{AlterAction, Ddl};
use crate::parse::ddl::{
    AlterTable, ColumnChange, ColumnDef, ColumnOption, Constraint, ConstraintKind, TableAction,
};
use crate::parse::{AlterSyntax, Category, IdentityChange, TableName};

/// `true` if a statement only replaces the primary key, and a unique index of the old key's columns takes over the foreign
/// keys. PostgreSQL would drop those, and leave the rows unchecked until they are added again.
fn passes_keys_on(table: &TableRef, dropped: &str, operations: &[TableAction]) -> bool {
    let adds_key = |op: &TableAction| matches!(op, TableAction::AddConstraint { constraint, .. } if matches!(constraint.kind, ConstraintKind::PrimaryKey(_)));
    operations.len() == 2
        && operations.iter().any(adds_key)
        && dropped == table.primary.name
        && table.has_twin_of_key()
}

impl DdlBinder<'_> {
    pub(super) fn alter_table(&mut self, a: &AlterTable) -> Result<Ddl> {
        let name = &a.table.name;
        if let Some(other) = self.alter_other(name, &a.actions)? {
            return Ok(other);
        }
        let Some(table) = self.altered(&name.parts, name.position, a.if_exists)? else {
            return Ok(Ddl::Nothing);
        };
        if a.says_drop_ttl && table.ttl().is_some() && table.visible_column("ttl").is_none() {
            let reset = vec![(meridian_catalog::Ttl::EXPRESSION.to_owned(), None)];
            return self.alter_command(name, false, &AlterSyntax::SetParameters(reset));
        }
        a.actions.iter().try_for_each(|op| super::typed_table::refuse_own_columns(&table, op))?;
        // A column is hidden while its job runs.
        let adds_hidden = a.actions.iter().any(|op| match op {
            TableAction::AddColumn { column, .. } => {
                table.columns.iter().any(|own| own.hidden && own.name == name_of(&column.name))
            }
            _ => false,
        });
        let bound = self.alter_with_tables_below(table.clone(), &fold_validations(&a.actions), a.table.only);
        let ddl = super::doubtful::doubt(table, adds_hidden, bound)?;
        let cascade = a.actions.iter().any(|op| matches!(op, TableAction::DropColumn { cascade: true, .. }));
        self.with_sequence_users(ddl, cascade).and_then(|ddl| self.with_dropped_parts(ddl))
    }

    /// Binds the actions for a table, and for its partitions or descendants.
    pub(super) fn alter_with_tables_below(
        &mut self,
        table: TableRef,
        operations: &[TableAction],
        is_only: bool,
    ) -> Result<Ddl> {
        let operations: Vec<TableAction> = operations
            .iter()
            .map(|op| self.as_not_null(&table, op, is_only).unwrap_or_else(|| op.clone()))
            .collect();
        if operations.iter().any(super::guarded::action_guards) {
            self.guard(&table);
        }
        let ddl = if table.partition.is_some() || table.partitioning.is_some() {
            self.alter_partitioned(table.clone(), &operations, is_only)?
        } else if !table.notes.lineage.parents.is_empty() || self.ctx.snapshot.has_heirs(table.id) {
            self.alter_family(table.clone(), &operations, is_only)?
        } else {
            let actions = self.alter_actions(&table, &operations)?;
            if actions.is_empty() { Ddl::Nothing } else { Ddl::AlterTable { table: table.clone(), actions } }
        };
        self.pass_on_not_nulls(&table, &operations, ddl, is_only)
    }

    /// Binds the actions for one table, without its partitions.
    pub(super) fn alter_actions(
        &mut self,
        table: &TableRef,
        operations: &[TableAction],
    ) -> Result<Vec<AlterAction>> {
        let mut d = definition_of(self.ctx.snapshot, table);
        if table.materialized.is_some() {
            operations.iter().try_for_each(|op| super::materialized::check_action(table, op))?;
        }
        let mut actions = Vec::with_capacity(operations.len());
        let (early, late) = in_binding_order(operations, table);
        let mut keys: Vec<&Constraint> = Vec::new();
        for op in early {
            let width = d.columns.len();
            match op {
                TableAction::DropConstraint { name, cascade: false, .. }
                    if passes_keys_on(table, name, operations) =>
                {
                    let what = format!("constraint {name} on table {}", table.name);
                    self.drop_grouping_views(table, &what, false, &mut actions)?;
                    actions.extend(self.drop_constraint(table, name, false, &mut d)?);
                }
                _ => self.alter_action(table, op, &mut d, &mut actions)?,
            }
            // A column that IF NOT EXISTS skips brings no key.
            if let TableAction::AddColumn { column, .. } = op
                && d.columns.len() > width
            {
                keys.extend(column.options.iter().filter_map(foreign_key_of));
            }
        }
        keys.into_iter().try_for_each(|key| self.add_constraint(table, key, false, &mut d, &mut actions))?;
        late.into_iter().try_for_each(|op| self.alter_action(table, op, &mut d, &mut actions))?;
        if table.notes.skips_all_keys() && actions.iter().any(|a| matches!(a, AlterAction::AddForeignKey(_)))
        {
            let message = format!(
                "writes to table \"{}\" skip the new foreign key too, until ENABLE TRIGGER ALL",
                table.name
            );
            self.effects.tell(SqlState::WARNING, message);
        }
        super::users::drop_users_once(actions.iter_mut());
        super::row_region::check_region_stays(table, &actions)?;
        super::alter_skip::keep_primary_key(table, &mut actions);
        self.read_again(table, &d, &mut actions)?;
        self.skip_needless_work(table, &d, &mut actions)?;
        self.check_row_type(table, &actions)?;
        self.alter_ttl(table, &d, &mut actions)?;
        Ok(actions)
    }

    pub(super) fn altered(&mut self, parts: &[String], at: u32, if_exists: bool) -> Result<Option<TableRef>> {
        match self.resolver.find_relation(parts)? {
            None if if_exists => {
                self.effects
                    .notices
                    .push(format!("relation \"{}\" does not exist, skipping", parts.join(".")));
                Ok(None)
            }
            None => Err(undefined_table(parts).at(at)),
            Some(_) => self
                .resolver
                .stored_table(parts, at)
                .and_then(|t| self.owner_of(t.id.into()).map(|()| Some(t))),
        }
    }

    /// Binds an action that must be the only one of its statement.
    pub(crate) fn alter_command(
        &mut self,
        name: &TableName,
        if_exists: bool,
        action: &AlterSyntax,
    ) -> Result<Ddl> {
        if let Some(other) = self.alter_other_by_command(name, action)? {
            return Ok(other);
        }
        let Some(table) = self.altered(&name.parts, name.position, if_exists)? else {
            return Ok(Ddl::Nothing);
        };
        let action = match action {
            AlterSyntax::SetParameters(list) => {
                if table.partitioning.is_some() {
                    self.refuse_partitioned_parameters(
                        list.iter().filter(|(_, v)| v.is_some()).map(|(n, _)| n),
                    )?;
                }
                for (n, v) in list {
                    check_parameter(n, v.as_deref())?;
                }
                if super::guarded::parameters_guard(list) {
                    self.guard(&table);
                }
                let mut actions = vec![AlterAction::SetStorageParameters(list.clone())];
                self.alter_ttl(&table, &definition_of(self.ctx.snapshot, &table), &mut actions)?;
                return Ok(Ddl::AlterTable { table, actions });
            }
            AlterSyntax::Interleave(Some(clause)) => {
                return self.join_family(&table, clause).at(clause.position);
            }
            AlterSyntax::Interleave(None) => return self.leave_family(&table).at(name.position),
            AlterSyntax::SetSchema(name) => {
                let snapshot = self.ctx.snapshot;
                let schema = snapshot.database(self.ctx.database).and_then(|d| snapshot.schema(d.id, name));
                let Some(schema) = schema else { return Err(undefined_schema(name)) };
                if schema.id != table.schema && snapshot.relation_in(schema.id, &table.name).is_some() {
                    let message = format!("relation \"{}\" already exists in schema \"{name}\"", table.name);
                    return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
                }
                AlterAction::SetSchema { schema: schema.id }
            }
        };
        Ok(Ddl::AlterTable { table, actions: vec![action] })
    }

    fn alter_action(
        &mut self,
        table: &TableRef,
        op: &TableAction,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        match op {
            TableAction::AddColumn { column, if_not_exists } => {
                self.add_column(table, column, *if_not_exists, d, out)
            }
            TableAction::DropColumn { column, if_exists, cascade } => {
                self.drop_users(table, column, *cascade, out)?;
                self.drop_generated(table, column, *cascade, d, out)?;
                self.drop_column(table, column, *if_exists, *cascade, d, out)
            }
            TableAction::AddConstraint { constraint, not_valid } => {
                self.add_constraint(table, constraint, *not_valid, d, out)
            }
            TableAction::DropConstraint { name, if_exists, cascade } => {
                let dropped = self.drop_constraint(table, name, *if_exists, d)?;
                self.drop_keys_on(table, dropped.as_ref(), *cascade, out)?;
                out.extend(dropped);
                Ok(())
            }
            TableAction::RenameTable { to } => {
                let name = to.clone();
                if d.taken.contains(&name) {
                    let message = format!("relation \"{name}\" already exists");
                    return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
                }
                out.push(AlterAction::RenameTable { name });
                Ok(())
            }
            TableAction::RenameColumn { from, to } => {
                let column = column_of(table, from, d)?;
                crate::bind::refuse_key_word(to, &[Category::Reserved, Category::TypeOrFunction])?;
                let name = name_of(to);
                refuse_system_name(&name)?;
                free_row_id(table, &name, d, out)?;
                if d.columns.iter().any(|c| c.name == name) {
                    let message = format!("column \"{name}\" of relation \"{}\" already exists", table.name);
                    return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
                }
                rename_column(table, column, name, d, out)
            }
            TableAction::RenameConstraint { from, to } => {
                let (from, to) = (from.clone(), to.clone());
                if !d.constraints.contains(&from) {
                    let message =
                        format!("constraint \"{from}\" for table \"{}\" does not exist", table.name);
                    return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
                }
                let has_index = table.all_indexes().any(|i| i.name == from && i.constraint_oid.is_some());
                if d.constraints.contains(&to) || has_index && d.taken.contains(&to) {
                    let message =
                        format!("constraint \"{to}\" for relation \"{}\" already exists", table.name);
                    return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
                }
                out.push(AlterAction::RenameConstraint { from, to });
                Ok(())
            }
            TableAction::NotNull { column, change } => self.alter_not_null(table, (column, change), d, out),
            TableAction::AlterConstraint { name, .. } | TableAction::SetKeyIndex { name, .. }
                if !self.has_constraint(table, name, d) =>
            {
                Err(no_constraint(table, name))
            }
            TableAction::SetKeyIndex { name, is_on, position } => {
                super::foreign_key::set_key_index(table, name, *is_on, out).map_err(|e| e.at(*position))
            }
            TableAction::AlterConstraint { name, timing: None, enforced: None, .. } => {
                let message = format!(
                    "constraint \"{name}\" of relation \"{}\" is not a not-null constraint",
                    table.name
                );
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
            }
            TableAction::AlterConstraint { inherits: Some(_), .. } => Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                "only a not-null constraint can be altered to be NO INHERIT",
            )),
            TableAction::AlterConstraint { name, timing, enforced, .. } => {
                self.alter_key(table, name, (*timing, *enforced), d, out)
            }
            TableAction::ValidateConstraint { name } => {
                let name = name.clone();
                if table.check_named(&name).is_some_and(|check| !check.enforced)
                    || table.foreign_keys.iter().any(|key| key.name == name && !key.enforced)
                {
                    let message = "cannot validate NOT ENFORCED constraint";
                    return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
                }
                if table.all_indexes().any(|index| index.name == name && index.constraint_oid.is_some()) {
                    let message =
                        format!("cannot validate constraint \"{name}\" of relation \"{}\"", table.name);
                    return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                        .with_detail("This operation is not supported for this type of constraint."));
                }
                if table.foreign_keys.iter().any(|k| k.name == name) {
                    out.push(AlterAction::ValidateForeignKey { name });
                    return Ok(());
                }
                let check = table
                    .checks
                    .iter()
                    .find(|c| c.name == name)
                    .ok_or_else(|| no_constraint(table, &name))?;
                let (condition, _) = self.with_binder(|b| b.stored_check(&check.expr, d))?;
                out.push(AlterAction::ValidateCheck { name, condition });
                Ok(())
            }
            TableAction::AlterColumn { column, change } => self.alter_column(table, column, change, d, out),
            TableAction::Inherit(parent) => self.add_parent(table, parent, d, out),
            TableAction::NoInherit(parent) => self.drop_parent(table, parent, d, out),
            TableAction::OfType(ty) => {
                self.set_table_type(table, ty.as_ref(), d).map(|action| out.push(action))
            }
            TableAction::RowSecurity { enabled, forced } => {
                // An older node that took over the statement's job would lose the switch.
                if !self.ctx.snapshot.has(meridian_types::Gate::Sql6) {
                    let what = "ROW LEVEL SECURITY together with other actions during an upgrade";
                    return Err(SqlError::unsupported(what)
                        .with_hint("Upgrade all nodes, then run SET CLUSTER SETTING version = 6."));
                }
                out.push(AlterAction::SetRowSecurity { enabled: *enabled, forced: *forced });
                Ok(())
            }
            TableAction::Hint(part, hint, value) => {
                super::hint::check_hint(table, d, part, *hint, value.as_deref())?;
                out.push(AlterAction::SetHint(part.clone(), *hint, value.clone()));
                Ok(())
            }
            TableAction::Parameters(Some(column), changes) => {
                let ordinal = column_of(table, column, d)?;
                super::hint::column_options(self.ctx.snapshot, table, &d.columns[ordinal], changes, out)
                    .map(|action| out.push(action))
            }
            TableAction::Parameters(None, changes) => {
                out.push(AlterAction::SetStorageParameters(changes.clone()));
                changes.iter().try_for_each(|(name, value)| check_parameter(name, value.as_deref()))
            }
            TableAction::Unsupported { what, position } => Err(SqlError::unsupported(what).at(*position)),
        }
    }

    fn has_constraint(&self, table: &TableRef, name: &str, d: &Definition) -> bool {
        d.constraints.iter().any(|own| own == name)
            || self.names_not_nulls() && table.not_nulls().iter().any(|own| own.name == name)
    }

    fn add_constraint(
        &mut self,
        table: &TableRef,
        constraint: &Constraint,
        not_valid: bool,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        if let ConstraintKind::PrimaryKey(key) = &constraint.kind {
            self.prepare_primary_key(key, constraint.timing, d, out)?;
        }
        let ConstraintKind::UsingIndex { index, is_primary } = &constraint.kind else {
            self.constraint(constraint, not_valid, d)?;
            self.may_create_indexes(table, d)?;
            return flush_constraints(table, d, out);
        };
        let (index, name) = self.adopted_index(table, constraint, index, d, out)?;
        if !is_primary {
            let name = self.constraint_name(Some(name), &[], "key", d)?;
            out.push(AlterAction::AdoptIndex { index: index.id, name });
            return Ok(());
        }
        // Rows are stored in primary key order, so the table is rewritten and the index becomes redundant.
        let key: Vec<_> = index.columns.iter().map(|c| (table.ordinal(c.column), c.direction)).collect();
        let storing: Vec<usize> = index.storing.iter().map(|id| table.ordinal(*id)).collect();
        // Since PostgreSQL 16.
        if index.nulls_equal && self.postgres_version().is_18() {
            return Err(SqlError::new(
                SqlState::INVALID_TABLE_DEFINITION,
                "primary keys cannot use NULLS NOT DISTINCT indexes",
            ));
        }
        self.primary_key(Some(name.clone()), &key, &storing, d)?;
        out.push(AlterAction::DropUnique { index: index.id });
        for hint in [Hint::Identity, Hint::Clustered] {
            let is_stated = out.iter().any(|a| matches!(a, AlterAction::SetHint(_, own, _) if *own == hint));
            let value = table.hint(&NamedPart::Index(index.name.clone()), hint).filter(|_| !is_stated);
            d.set_hint(&NamedPart::Index(name.clone()), hint, value.cloned());
        }
        flush_constraints(table, d, out)
    }

    fn add_column(
        &mut self,
        table: &TableRef,
        c: &ColumnDef,
        if_not_exists: bool,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let name = name_of(&c.name);
        free_row_id(table, &name, d, out)?;
        if d.columns.iter().any(|k| k.name == name) {
            let message = format!("column \"{name}\" of relation \"{}\" already exists", table.name);
            if if_not_exists {
                self.effects.tell(SqlState::DUPLICATE_COLUMN, format!("{message}, skipping"));
                return Ok(());
            }
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
        }
        // The constraints of a virtual column must see its expression, wherever that stands.
        let mut options: Vec<&ColumnOption> =
            c.options.iter().filter(|option| foreign_key_of(option).is_none()).collect();
        options.sort_by_key(|option| !matches!(option, ColumnOption::Generated { is_virtual: true, .. }));
        self.column_def(c, &options, d)?;
        let column = d.columns.last().expect("column_def has added it").clone();
        let default = match &column.default {
            _ if column.is_virtual => None,
            Some(text) if column.generated => {
                Some(self.with_binder(|b| b.generated_value(text, &column, d))?)
            }
            Some(text) => Some(self.with_binder(|b| b.stored_default_value(text, &column))?),
            None => self.with_binder(|b| b.value_of_domain(&column))?,
        };
        let default = match default {
            Some(value) if column.ty.is_commit_timestamp() => {
                Some(crate::bind::commit_timestamp::default_for_existing_rows(value)?)
            }
            other => other,
        };
        out.push(AlterAction::AddColumn { column, default });
        self.look_for_virtual_nulls(d.columns.len() - 1, d, out)?;
        self.may_create_indexes(table, d)?;
        flush_constraints(table, d, out)
    }

    /// Drops the generated columns that read a dropped column, or fails without CASCADE.
    pub(super) fn drop_generated(
        &mut self,
        table: &TableRef,
        ident: &ast::Ident,
        cascade: bool,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let name = name_of(ident);
        let mut readers = generated_over(self.ctx.snapshot, table, &name)?;
        // An earlier action of the statement may have dropped the generated column, or its expression.
        readers
            .retain(|(ordinal, reader)| d.columns[*ordinal].name == *reader && d.columns[*ordinal].generated);
        if !readers.is_empty() && !cascade {
            let whole = format!("table {}", quote_ident(&table.name));
            let message = format!("cannot drop column {name} of {whole} because other objects depend on it");
            let needs = |(_, reader): &(usize, String)| {
                format!("column {reader} of {whole} depends on column {name} of {whole}")
            };
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_detail(readers.iter().map(needs).collect::<Vec<_>>().join("\n"))
                .with_hint(super::drop::CASCADE_HINT));
        }
        self.effects.notices.extend(match readers.as_slice() {
            [] => None,
            [(_, reader)] => {
                Some(format!("drop cascades to column {reader} of table {}", quote_ident(&table.name)))
            }
            all => Some(format!("drop cascades to {} other objects", all.len())),
        });
        for (_, reader) in readers {
            self.drop_users(table, &plain_ident(&reader), true, out)?;
            self.drop_column(table, &plain_ident(&reader), false, true, d, out)?;
        }
        Ok(())
    }

    fn drop_column(
        &mut self,
        table: &TableRef,
        ident: &ast::Ident,
        if_exists: bool,
        cascade: bool,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let ordinal = match column_of(table, ident, d) {
            Ok(ordinal) => ordinal,
            Err(missing) if if_exists && missing.state == SqlState::UNDEFINED_COLUMN => {
                self.effects.notices.push(format!("{}, skipping", missing.message));
                return Ok(());
            }
            Err(missing) => return Err(missing),
        };
        let column = &table.columns[ordinal];
        // PostgreSQL drops columns before it changes types, so the type change would not find this column.
        if out
            .iter()
            .any(|action| matches!(action, AlterAction::SetType { column, .. } if *column == ordinal))
        {
            let message = format!("column \"{}\" of relation \"{}\" does not exist", column.name, table.name);
            return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
        }
        self.drop_keys_of_column(table, column, cascade, d, out)?;
        // Dropping a column of the primary key drops the key.
        let mut of_key = table.primary.columns.iter().map(|c| &c.column).chain(&table.primary.storing);
        if of_key.any(|id| *id == column.id) && !drops_primary_key(out) {
            let dropped = self.drop_constraint(table, &table.primary.name, false, d)?;
            // What needs the key does not name a column that it only includes.
            if table.primary.storing.contains(&column.id) {
                self.drop_keys_on(table, dropped.as_ref(), cascade, out)?;
            }
            out.extend(dropped);
        }
        let (indexes, checks) = self.users_of_dropped_column(table, ordinal)?;
        for index in &indexes {
            self.drop_keys_on(table, Some(&AlterAction::DropUnique { index: *index }), cascade, out)?;
        }
        indexes.iter().filter_map(|id| table.index(*id)).for_each(|i| d.free_relation(&i.name));
        let checks: Vec<String> = checks.into_iter().map(|k| k.name.clone()).collect();
        d.constraints.retain(|c| !checks.contains(c));
        d.columns[ordinal].name = DROPPED.to_owned();
        (d.columns[ordinal].hidden, d.columns[ordinal].is_virtual) = (true, false);
        out.push(AlterAction::DropColumn { column: ordinal, indexes, checks });
        Ok(())
    }

    /// The indexes and checks that go with a column. A check of the whole row stays.
    ///
    /// # Errors
    /// 0A000 for an index of the whole row, whose entries would change.
    pub(super) fn users_of_dropped_column<'t>(
        &mut self,
        table: &'t TableDesc,
        ordinal: usize,
    ) -> Result<(Vec<IndexId>, Vec<&'t CheckDesc>)> {
        let column = &table.columns[ordinal];
        let lacks_name = |text: &str| matches!(renamed(text, &column.name, &column.name), Ok(None));
        let (indexes, mut checks) = self.users_of_column(table, ordinal)?;
        checks.retain(|check| !lacks_name(&check.expr));
        for index in indexes.iter().filter_map(|id| table.index(*id)) {
            let mut texts =
                index.expressions.iter().map(|e| e.text.as_str()).chain(index.predicate.as_deref());
            let is_stored =
                index.columns.iter().any(|c| c.column == column.id) || index.storing.contains(&column.id);
            if !is_stored && texts.all(lacks_name) {
                let what = format!("dropping a column while index \"{}\" reads the whole row", index.name);
                return Err(SqlError::unsupported(what)
                    .with_hint("Drop the index first, and create it again afterwards."));
            }
        }
        Ok((indexes, checks))
    }

    /// The indexes and checks that depend on a column.
    pub(super) fn users_of_column<'t>(
        &mut self,
        table: &'t TableDesc,
        ordinal: usize,
    ) -> Result<(Vec<IndexId>, Vec<&'t CheckDesc>)> {
        let column = &table.columns[ordinal];
        let mut indexes = Vec::new();
        for i in &table.indexes {
            if i.columns.iter().any(|c| c.column == column.id)
                || i.storing.contains(&column.id)
                || reads_column(self.ctx.snapshot, table, i, ordinal)?
            {
                indexes.push(i.id);
            }
        }
        let mut checks = Vec::new();
        let before = definition_of(self.ctx.snapshot, table);
        for k in &table.checks {
            let (_, used) = self.with_binder(|b| b.stored_check(&k.expr, &before))?;
            if used.contains(&ordinal) {
                checks.push(k);
            }
        }
        Ok((indexes, checks))
    }

    fn drop_constraint(
        &mut self,
        table: &TableRef,
        name: &str,
        if_exists: bool,
        d: &mut Definition,
    ) -> Result<Option<AlterAction>> {
        if table.checks.iter().any(|c| c.name == name) {
            d.constraints.retain(|taken| taken != name);
            return Ok(Some(AlterAction::DropCheck { name: name.to_owned() }));
        }
        if let Some(key) = table.foreign_keys.iter().find(|k| k.name == name) {
            d.constraints.retain(|taken| taken != name);
            return Ok(Some(AlterAction::DropForeignKey { table: table.id, oid: key.oid }));
        }
        if let Some(i) = table.indexes.iter().find(|i| i.name == name && i.constraint_oid.is_some()) {
            if table.is_key(i) {
                return Err(SqlError::unsupported("dropping the primary key of a REGIONAL BY ROW table"));
            }
            d.free_relation(name);
            return Ok(Some(AlterAction::DropUnique { index: i.id }));
        }
        if table.primary.name == name && table.primary.constraint_oid.is_some() {
            if table.is_available() {
                return Err(SqlError::unsupported("changing the primary key of an available table"));
            }
            d.free_relation(name);
            d.has_primary = false;
            let index = hidden_key(d);
            let row_id = d.columns.last().expect("hidden_key has added it").clone();
            let text = row_id.default.as_deref().expect("row ids are made by default");
            let default = self.with_binder(|b| b.stored_default_value(text, &row_id))?;
            return Ok(Some(AlterAction::DropPrimaryKey { row_id, default, index }));
        }
        if if_exists {
            let message =
                format!("constraint \"{name}\" of relation \"{}\" does not exist, skipping", table.name);
            self.effects.notices.push(message);
            return Ok(None);
        }
        Err(no_constraint(table, name))
    }

    fn alter_column(
        &mut self,
        table: &TableRef,
        ident: &ast::Ident,
        op: &ColumnChange,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let column = column_of(table, ident, d)?;
        match op {
            ColumnChange::SetNotNull => self.refuse_null(column, d, out)?,
            ColumnChange::DropNotNull => self.allow_null(table, column, d, out)?,
            ColumnChange::SetExpression(value) => self.set_expression(table, column, value, d, out)?,
            ColumnChange::Identity(change @ IdentityChange::Set { .. }) => {
                self.change_identity(table, column, change, d, out)?
            }
            ColumnChange::SetDefault(_) | ColumnChange::DropDefault | ColumnChange::Identity(_)
                if out.iter().any(|action| action.gives_each_row_its_own(&d.columns[column].name)) =>
            {
                let what = "another default for a column that the same statement adds \
                            with one that differs from row to row";
                return Err(SqlError::unsupported(what));
            }
            ColumnChange::Identity(change) => self.change_identity(table, column, change, d, out)?,
            ColumnChange::SetDefault(_) | ColumnChange::DropDefault
                if d.columns[column].identity.is_some() =>
            {
                let name = &d.columns[column].name;
                let message =
                    format!("column \"{name}\" of relation \"{}\" is an identity column", table.name);
                let e = SqlError::new(SqlState::SYNTAX_ERROR, message);
                let is_drop = matches!(op, ColumnChange::DropDefault);
                return Err(if is_drop {
                    e.with_hint("Use ALTER TABLE ... ALTER COLUMN ... DROP IDENTITY instead.")
                } else {
                    e
                });
            }
            ColumnChange::SetDefault(_) | ColumnChange::DropDefault if d.columns[column].generated => {
                let name = &d.columns[column].name;
                let message =
                    format!("column \"{name}\" of relation \"{}\" is a generated column", table.name);
                let e = SqlError::new(SqlState::SYNTAX_ERROR, message);
                let is_drop = matches!(op, ColumnChange::DropDefault);
                let verb = if is_drop { "DROP" } else { "SET" };
                let hint = format!("Use ALTER TABLE ... ALTER COLUMN ... {verb} EXPRESSION instead.");
                let has_remedy =
                    if is_drop { !d.columns[column].is_virtual } else { self.postgres_version().is_18() };
                return Err(if has_remedy { e.with_hint(hint) } else { e });
            }
            ColumnChange::SetDefault(value) => {
                let default = self.storing_if(true, |b| b.default_text(value, &d.columns[column]))?;
                d.columns[column].default.clone_from(&default);
                out.push(AlterAction::SetDefault { column, default });
            }
            ColumnChange::DropDefault => {
                d.columns[column].default = None;
                out.push(AlterAction::SetDefault { column, default: None });
            }
            // USING could change the values even where the type stays.
            ColumnChange::SetType { using: Some(_), .. } if table.is_available() => {
                return Err(SqlError::unsupported(
                    "changing a column's type of an available table with USING",
                ));
            }
            ColumnChange::SetType { data_type, collation, using } => {
                let action = self.set_type(table, column, (data_type, using.as_deref()), d, out)?;
                out.push(action);
                let part = NamedPart::Column(name_of(ident));
                let of_old_type = [Hint::Storage, Hint::Compression]
                    .into_iter()
                    .filter(|hint| table.hint(&part, *hint).is_some());
                out.extend(of_old_type.map(|hint| AlterAction::SetHint(part.clone(), hint, None)));
                out.extend(self.retype_identity(table, column, &d.columns[column].ty)?);
                if let Some(name) = collation {
                    let collation = self.resolver.collate_clause(name, &d.columns[column].ty)?;
                    d.columns[column].collation.clone_from(&collation);
                    out.push(AlterAction::SetCollation { column, collation });
                }
                if d.columns[column].is_virtual {
                    self.check_again(table, column, d, out)?;
                }
            }
            ColumnChange::AddIdentity(kind, options) => {
                super::not_null::check_identity_column(&d.columns[column], &table.name)?;
                out.push(self.add_identity(table, column, *kind, options, d)?)
            }
        }
        Ok(())
    }
}

/// The name given to a dropped column, which keeps its ordinal until the statement ends. No user's name equals it.
const DROPPED: &str = "\0";

/// Resolves a column name as the statement's earlier actions have left the table.
fn column_of(table: &TableRef, ident: &ast::Ident, d: &Definition) -> Result<usize> {
    let name = name_of(ident);
    d.columns.iter().position(|c| c.name == name && !c.hidden).ok_or_else(|| {
        if is_system_column(&name) {
            SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, format!("cannot alter system column \"{name}\""))
        } else {
            no_column(table, ident)
        }
    })
}

/// Turns the constraints that were just added to the definition into actions.
fn flush_constraints(table: &TableRef, d: &mut Definition, out: &mut Vec<AlterAction>) -> Result<()> {
    if let Some(index) = d.primary.take() {
        let has_one =
            table.key_index().is_some_and(|key| key.constraint_oid.is_some()) && !drops_primary_key(out);
        if has_one || out.iter().any(|action| matches!(action, AlterAction::AddPrimaryKey { .. })) {
            return Err(super::constraint::multiple_primary_keys(&table.name));
        }
        if table.hides_key() && !table.has_row_id() {
            return Err(SqlError::unsupported("ADD PRIMARY KEY to a REGIONAL BY ROW table"));
        }
        out.push(AlterAction::AddPrimaryKey { index });
    }
    out.extend(d.indexes.drain(..).map(|index| AlterAction::AddUnique { index }));
    out.extend(d.checks.drain(..).map(AlterAction::AddCheck));
    out.extend(d.hints.drain(..).map(|(part, hint, value)| AlterAction::SetHint(part, hint, Some(value))));
    out.extend(d.foreign_keys.drain(..).map(AlterAction::AddForeignKey));
    Ok(())
}

fn drops_primary_key(actions: &[AlterAction]) -> bool {
    actions.iter().any(|action| action.drops_index(IndexId::PRIMARY))
}

fn no_constraint(table: &TableRef, name: &str) -> SqlError {
    let message = format!("constraint \"{name}\" of relation \"{}\" does not exist", table.name);
    SqlError::new(SqlState::UNDEFINED_OBJECT, message)
}
