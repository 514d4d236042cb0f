//! ALTER TABLE.

use meridian_catalog::{CheckDesc, Identity, IndexId, TableDesc, TableRef, quote_ident};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast::{self, AlterColumnOperation, AlterTableOperation};

use super::DdlBinder;
use super::alter_rename::{generated_over, renamed_checks, renamed_generated, renamed_texts};
use super::parameters::check_parameter;
use super::stored::{plain_ident, reads_column};
use super::table::hidden_key;
use crate::bind::definition::{Definition, definition_of};
use crate::bind::expr::Clause;
use crate::bind::resolver::undefined_schema;
use crate::bind::target::no_column;
use crate::bind::{At, name_of, names_of, position_of, undefined_table};
use crate::ddl::{AlterAction, Ddl, RenamedText};
use crate::expr::Expr;
use crate::parse::{AlterSyntax, Category, TableName, identity_change, new_collation};

impl DdlBinder<'_> {
    pub(super) fn alter_table(&mut self, a: &ast::AlterTable) -> Result<Ddl> {
        let parts = names_of(&a.name)?;
        let name = TableName { parts, position: position_of(&a.name) };
        if let Some(other) = self.alter_other(&name, &a.operations)? {
            return Ok(other);
        }
        let Some(table) = self.altered(&name.parts, name.position, a.if_exists)? else {
            return Ok(Ddl::Nothing);
        };
        if table.partition.is_some() || table.partitioning.is_some() {
            let is_only = a.only || self.is_only(position_of(&a.name));
            return self.alter_partitioned(table, &a.operations, is_only);
        }
        let actions = self.alter_actions(&table, &a.operations)?;
        Ok(if actions.is_empty() { Ddl::Nothing } else { Ddl::AlterTable { table, actions } })
    }

    /// The actions that operations are for a table.
    pub(super) fn alter_actions(
        &mut self,
        table: &TableRef,
        operations: &[AlterTableOperation],
    ) -> Result<Vec<AlterAction>> {
        let mut d = definition_of(self.ctx.snapshot, table);
        if table.materialized.is_some() {
            operations.iter().try_for_each(|op| super::materialized::check_action(table, op))?;
        }
        let mut actions = Vec::with_capacity(operations.len());
        let mut operations: Vec<&AlterTableOperation> = operations.iter().collect();
        operations.sort_by_key(|op| rank(op, table));
        for op in operations {
            self.alter_action(table, op, &mut d, &mut actions)?;
        }
        self.read_again(table, &d, &mut actions)?;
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

    /// The actions that sqlparser does not read.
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
                for (n, v) in list {
                    check_parameter(n, v.as_deref())?;
                }
                AlterAction::SetStorageParameters(list.clone())
            }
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
            AlterSyntax::SetTiming(name, timing) => {
                if !table.foreign_keys.iter().any(|k| k.name == *name) {
                    let is_other = definition_of(self.ctx.snapshot, &table).constraints.contains(name);
                    if !is_other {
                        return Err(no_constraint(&table, name));
                    }
                    let message = format!(
                        "constraint \"{name}\" of relation \"{}\" is not a foreign key constraint",
                        table.name
                    );
                    return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
                }
                AlterAction::SetTiming { name: name.clone(), timing: *timing }
            }
        };
        // Partitions have the foreign keys of their parent under the same names.
        let is_shared = |partition: &&TableRef| matches!(&action, AlterAction::SetTiming { name, .. } if partition.foreign_keys.iter().any(|key| key.name == *name));
        let below = self.ctx.snapshot.partition_tree(table.id).into_iter().filter(is_shared).cloned();
        let mut changes: Vec<Ddl> = below
            .chain([table])
            .map(|table| Ddl::AlterTable { table, actions: vec![action.clone()] })
            .collect();
        Ok(if changes.len() == 1 { changes.remove(0) } else { Ddl::Several(changes) })
    }

    fn alter_action(
        &mut self,
        table: &TableRef,
        op: &AlterTableOperation,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        use AlterTableOperation as O;
        match op {
            O::AddColumn { if_not_exists, column_def, .. } => {
                self.add_column(table, column_def, *if_not_exists, d, out)
            }
            O::DropColumn { column_names, if_exists, drop_behavior, .. } => {
                let cascade = matches!(drop_behavior, Some(ast::DropBehavior::Cascade));
                for n in column_names {
                    self.drop_users(table, n, cascade, out)?;
                    self.drop_generated(table, n, cascade, d, out)?;
                    self.drop_column(table, n, *if_exists, cascade, d, out)?;
                }
                Ok(())
            }
            O::AddConstraint { constraint: ast::TableConstraint::UniqueUsingIndex(u), .. } => {
                let (index, name) = self.adopted_index(table, u, d, out)?;
                let name = self.constraint_name(Some(name), &[], "key", d)?;
                out.push(AlterAction::AdoptIndex { index: index.id, name });
                Ok(())
            }
            O::AddConstraint { constraint: ast::TableConstraint::PrimaryKeyUsingIndex(u), .. } => {
                // Rows lie in the order of their primary key, so that they move, and the index is no longer needed.
                let (index, name) = self.adopted_index(table, u, d, out)?;
                let key: Vec<_> =
                    index.columns.iter().map(|c| (table.ordinal(c.column), c.direction)).collect();
                let storing: Vec<usize> = index.storing.iter().map(|id| table.ordinal(*id)).collect();
                self.primary_key(Some(name), &key, &storing, d)?;
                out.push(AlterAction::DropUnique { index: index.id });
                add_constraints(table, d, out)
            }
            O::AddConstraint { constraint, not_valid } => {
                self.constraint(constraint, *not_valid, d)?;
                add_constraints(table, d, out)
            }
            O::DropConstraint { if_exists, name, drop_behavior } => {
                let cascade = matches!(drop_behavior, Some(ast::DropBehavior::Cascade));
                let dropped = self.drop_constraint(table, &name_of(name), *if_exists, d)?;
                self.drop_keys_on(table, dropped.as_ref(), cascade, out)?;
                out.extend(dropped);
                Ok(())
            }
            O::RenameTable { table_name } => {
                let (ast::RenameTableNameKind::To(name) | ast::RenameTableNameKind::As(name)) = table_name;
                let name = names_of(name)?.pop().unwrap_or_default();
                if d.taken.contains(&name) {
                    let message = format!("relation \"{name}\" already exists");
                    return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
                }
                out.push(AlterAction::RenameTable { name });
                Ok(())
            }
            O::RenameColumn { old_column_name, new_column_name } => {
                let column = column_of(table, old_column_name, d)?;
                crate::bind::refuse_key_word(
                    new_column_name,
                    &[Category::Reserved, Category::TypeOrFunction],
                )?;
                let name = name_of(new_column_name);
                super::definition::refuse_system_name(&name)?;
                if d.columns.iter().any(|c| c.name == name) {
                    let message = format!("column \"{name}\" of relation \"{}\" already exists", table.name);
                    return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
                }
                let Some(from) = table.columns.get(column).map(|c| &c.name) else {
                    return Err(SqlError::unsupported("renaming a column that the same statement adds"));
                };
                let (mut checks, mut indexes) =
                    (renamed_checks(table, from, &name)?, renamed_texts(table, from, &name)?);
                let mut generated = renamed_generated(table, from, &name)?;
                let triggers = super::alter_rename::renamed_conditions(table, from, &name)?;
                d.columns[column].name.clone_from(&name);
                // They are written as PostgreSQL would, again.
                checks.iter_mut().for_each(|(_, text)| self.rewrite(text, d, Clause::Check));
                generated.iter_mut().for_each(|(_, text)| self.rewrite(text, d, Clause::Generated));
                for renamed in &mut indexes {
                    match renamed {
                        RenamedText::Predicate(_, text) => self.rewrite(text, d, Clause::IndexPredicate),
                        RenamedText::Expression(_, text) => self.rewrite(text, d, Clause::IndexExpression),
                    }
                }
                out.push(AlterAction::RenameColumn { column, name, generated, checks, indexes, triggers });
                Ok(())
            }
            O::RenameConstraint { old_name, new_name } => {
                let (from, to) = (name_of(old_name), name_of(new_name));
                if !d.constraints.contains(&from) {
                    let message =
                        format!("constraint \"{from}\" for table \"{}\" does not exist", table.name);
                    return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
                }
                if d.constraints.contains(&to) || d.taken.contains(&to) {
                    let message =
                        format!("constraint \"{to}\" for relation \"{}\" already exists", table.name);
                    return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
                }
                out.push(AlterAction::RenameConstraint { from, to });
                Ok(())
            }
            O::ValidateConstraint { name } => {
                let name = name_of(name);
                if table.foreign_keys.iter().any(|k| k.name == name) {
                    out.push(AlterAction::ValidateForeignKey { name });
                    return Ok(());
                }
                let check = table
                    .checks
                    .iter()
                    .find(|c| c.name == name)
                    .ok_or_else(|| no_constraint(table, &name))?;
                let ast = crate::parse::parse_expression(&check.expr)?;
                let (condition, _) = self.with_binder(|b| b.row_condition(&ast, d))?;
                out.push(AlterAction::ValidateCheck { name, condition });
                Ok(())
            }
            O::AlterColumn { column_name, op } => self.alter_column(table, column_name, op, d, out),
            O::OwnerTo { new_owner } => Err(SqlError::unsupported(format!("OWNER TO {new_owner}"))),
            other => Err(SqlError::unsupported(format!("ALTER TABLE {other}"))),
        }
    }

    fn add_column(
        &mut self,
        table: &TableRef,
        c: &ast::ColumnDef,
        if_not_exists: bool,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let name = name_of(&c.name);
        if d.columns.iter().any(|k| k.name == name) {
            let message = format!("column \"{name}\" of relation \"{}\" already exists", table.name);
            if if_not_exists {
                self.effects.notices.push(format!("{message}, skipping"));
                return Ok(());
            }
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
        }
        self.column_def(c, d)?;
        let column = d.columns.last().expect("column_def has added it").clone();
        let default = match &column.default {
            Some(text) if column.generated => {
                let value = self
                    .with_binder(|b| b.generated_value(&crate::parse::parse_expression(text)?, &column, d))?;
                let is_new =
                    |e: &Expr| matches!(e, Expr::Column { index, .. } if *index >= table.columns.len());
                if value.any(&mut |e| is_new(e)) {
                    return Err(SqlError::unsupported(
                        "a generated column over one that the same statement adds",
                    ));
                }
                Some(value)
            }
            Some(text) => {
                let ast = crate::parse::parse_expression(text)?;
                Some(self.with_binder(|b| b.default_value(&ast, &column))?)
            }
            None => self.with_binder(|b| b.value_of_domain(&column))?,
        };
        out.push(AlterAction::AddColumn { column, default });
        add_constraints(table, d, out)
    }

    /// Drops the generated columns that read a column, or refuses to drop that.
    fn drop_generated(
        &mut self,
        table: &TableRef,
        ident: &ast::Ident,
        cascade: bool,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let name = name_of(ident);
        let mut readers = generated_over(self.ctx.snapshot, table, &name)?;
        // The statement may have dropped one before.
        readers.retain(|(ordinal, reader)| d.columns[*ordinal].name == *reader);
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
        for (_, reader) in readers {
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
            Err(missing) if if_exists => {
                self.effects.notices.push(format!("{}, skipping", missing.message));
                return Ok(());
            }
            Err(missing) => return Err(missing),
        };
        let column = &table.columns[ordinal];
        // Drops count before changes of type, which are bound first.
        if out
            .iter()
            .any(|action| matches!(action, AlterAction::SetType { column, .. } if *column == ordinal))
        {
            let message = format!("column \"{}\" of relation \"{}\" does not exist", column.name, table.name);
            return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
        }
        self.drop_keys_of_column(table, column, cascade, d, out)?;
        // The key goes with any of its columns.
        let mut of_key = table.primary.columns.iter().map(|c| &c.column).chain(&table.primary.storing);
        if of_key.any(|id| *id == column.id) && !drops_primary_key(out) {
            out.extend(self.drop_constraint(table, &table.primary.name, false, d)?);
        }
        let (indexes, checks) = self.users_of_column(table, ordinal)?;
        indexes.iter().filter_map(|id| table.index(*id)).for_each(|i| d.free_relation(&i.name));
        let checks: Vec<String> = checks.into_iter().map(|k| k.name.clone()).collect();
        d.constraints.retain(|c| !checks.contains(c));
        d.columns[ordinal].name = DROPPED.to_owned();
        d.columns[ordinal].hidden = true;
        out.push(AlterAction::DropColumn { column: ordinal, indexes, checks });
        Ok(())
    }

    /// The indexes and checks that need a column.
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
            let ast = crate::parse::parse_expression(&k.expr)?;
            let (_, used) = self.with_binder(|b| b.row_condition(&ast, &before))?;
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
            d.free_relation(name);
            let index = hidden_key(d);
            let row_id = d.columns.last().expect("hidden_key has added it").clone();
            let text = row_id.default.as_deref().expect("row ids are made by default");
            let default =
                self.with_binder(|b| b.default_value(&crate::parse::parse_expression(text)?, &row_id))?;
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
        op: &AlterColumnOperation,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let column = column_of(table, ident, d)?;
        match op {
            AlterColumnOperation::SetNotNull => {
                d.columns[column].nullable = false;
                out.push(AlterAction::SetNullable { column, nullable: false });
            }
            AlterColumnOperation::SetDefault { value } if new_collation(value).is_some() => {
                let name = new_collation(value).expect("it was just seen");
                let collation = crate::bind::collation::of_column(name, &d.columns[column].ty)?;
                out.push(AlterAction::SetCollation { column, collation });
            }
            AlterColumnOperation::DropNotNull => {
                if d.columns[column].identity.is_some() {
                    let name = &d.columns[column].name;
                    let message =
                        format!("column \"{name}\" of relation \"{}\" is an identity column", table.name);
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
                }
                if is_in_primary_key(table, column, out) {
                    let message = format!("column \"{}\" is in a primary key", d.columns[column].name);
                    return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
                }
                d.columns[column].nullable = true;
                out.push(AlterAction::SetNullable { column, nullable: true });
            }
            AlterColumnOperation::SetDefault { .. } | AlterColumnOperation::DropDefault
                if out.iter().any(|action| action.gives_each_row_its_own(&d.columns[column].name)) =>
            {
                let what = "another default for a column that the same statement adds with one that differs from row to row";
                return Err(SqlError::unsupported(what));
            }
            AlterColumnOperation::SetDefault { value } if identity_change(value).is_some() => {
                let change = identity_change(value).and_then(|n| self.clauses.identity_changes.get(n));
                let change =
                    change.ok_or_else(|| SqlError::internal("a change was taken out and is gone"))?;
                self.change_identity(table, column, change, d, out)?;
            }
            AlterColumnOperation::SetDefault { .. } | AlterColumnOperation::DropDefault
                if d.columns[column].identity.is_some() =>
            {
                let name = &d.columns[column].name;
                let message =
                    format!("column \"{name}\" of relation \"{}\" is an identity column", table.name);
                let e = SqlError::new(SqlState::SYNTAX_ERROR, message);
                let is_drop = matches!(op, AlterColumnOperation::DropDefault);
                return Err(if is_drop {
                    e.with_hint("Use ALTER TABLE ... ALTER COLUMN ... DROP IDENTITY instead.")
                } else {
                    e
                });
            }
            AlterColumnOperation::SetDefault { .. } | AlterColumnOperation::DropDefault
                if d.columns[column].generated =>
            {
                let name = &d.columns[column].name;
                let message =
                    format!("column \"{name}\" of relation \"{}\" is a generated column", table.name);
                let e = SqlError::new(SqlState::SYNTAX_ERROR, message);
                let is_drop = matches!(op, AlterColumnOperation::DropDefault);
                let hint = "Use ALTER TABLE ... ALTER COLUMN ... DROP EXPRESSION instead.";
                return Err(if is_drop { e.with_hint(hint) } else { e });
            }
            AlterColumnOperation::SetDefault { value } => {
                let default = self.default_text(value, &d.columns[column])?;
                out.push(AlterAction::SetDefault { column, default });
            }
            AlterColumnOperation::DropDefault => {
                d.columns[column].default = None;
                out.push(AlterAction::SetDefault { column, default: None });
            }
            AlterColumnOperation::SetDataType { data_type, using, .. } => {
                out.push(self.set_type(table, column, data_type, using.as_ref(), d)?);
                out.extend(self.retype_identity(table, column, &d.columns[column].ty)?);
            }
            AlterColumnOperation::AddGenerated { generated_as, sequence_options } => {
                let always = *generated_as == Some(ast::GeneratedAs::Always);
                let identity = if always { Identity::Always } else { Identity::ByDefault };
                let options = self.identity_options(sequence_options.as_deref().unwrap_or(&[]));
                out.push(self.add_identity(table, column, identity, &options, d)?);
            }
        }
        Ok(())
    }
}

/// The name of a column that the statement drops, whose place others keep counting. No client can write it, since text holds
/// no zero byte.
const DROPPED: &str = "\0";

/// A column by the name that it has by now: one that the statement has dropped is not there, one that it has added is.
fn column_of(table: &TableRef, ident: &ast::Ident, d: &Definition) -> Result<usize> {
    let name = name_of(ident);
    d.columns.iter().position(|c| c.name == name && !c.hidden).ok_or_else(|| no_column(table, ident))
}

/// Moves what was defined last to the actions.
fn add_constraints(table: &TableRef, d: &mut Definition, out: &mut Vec<AlterAction>) -> Result<()> {
    if let Some(index) = d.primary.take() {
        let has_one =
            table.key_index().is_some_and(|key| key.constraint_oid.is_some()) && !drops_primary_key(out);
        if has_one || out.iter().any(|action| matches!(action, AlterAction::AddPrimaryKey { .. })) {
            let message = format!("multiple primary keys for table \"{}\" are not allowed", table.name);
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        if table.hides_key() && !table.has_row_id() {
            return Err(SqlError::unsupported("ADD PRIMARY KEY to a REGIONAL BY ROW table"));
        }
        out.push(AlterAction::AddPrimaryKey { index });
    }
    out.extend(d.indexes.drain(..).map(|index| AlterAction::AddUnique { index }));
    out.extend(d.checks.drain(..).map(AlterAction::AddCheck));
    out.extend(d.foreign_keys.drain(..).map(AlterAction::AddForeignKey));
    Ok(())
}

/// As in PostgreSQL, what else is in the statement sees the columns' new types, and takes the place of constraints and columns
/// that go.
fn rank(op: &AlterTableOperation, table: &TableRef) -> u8 {
    match op {
        // A default that is of no other type goes first.
        AlterTableOperation::AlterColumn { op: AlterColumnOperation::DropDefault, column_name }
            if table.column_by_name(&name_of(column_name)).is_some() =>
        {
            0
        }
        AlterTableOperation::AlterColumn { op: AlterColumnOperation::SetDataType { .. }, .. } => 1,
        AlterTableOperation::DropConstraint { .. } => 2,
        AlterTableOperation::DropColumn { .. } => 3,
        AlterTableOperation::AddConstraint { constraint: ast::TableConstraint::ForeignKey(_), .. } => 5,
        _ => 4,
    }
}

/// Whether a column is in the primary key that the statement has left or made.
fn is_in_primary_key(table: &TableRef, column: usize, actions: &[AlterAction]) -> bool {
    let added = actions.iter().find_map(|action| match action {
        AlterAction::AddPrimaryKey { index } => Some(index),
        _ => None,
    });
    match added {
        Some(index) => index.columns.iter().any(|(ordinal, _)| *ordinal == column),
        None if drops_primary_key(actions) => false,
        None => table.primary.columns.iter().any(|c| table.ordinal(c.column) == column),
    }
}

/// Whether the statement takes the primary key away.
fn drops_primary_key(actions: &[AlterAction]) -> bool {
    actions.iter().any(|action| action.drops_index(IndexId::PRIMARY))
}

fn no_constraint(table: &TableRef, name: &str) -> SqlError {
    let message = format!("constraint \"{name}\" of relation \"{}\" does not exist", table.name);
    SqlError::new(SqlState::UNDEFINED_OBJECT, message)
}
