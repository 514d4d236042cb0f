//! Changes of the fields of composite types and of row types.
//!
//! Stored values have their fields by position. A field that is added at the end reads as NULL in them, and a name can
//! change. DROP ATTRIBUTE rewrites the columns of the type. Any other change is refused while there are such columns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_catalog::{
    ColumnId, CompositeDesc, Object, ObjectId, Part, TableId, TableRef, TypeDesc, TypeKind, quote_ident,
};
use meridian_datum::{DataType, Field, Result, SqlError, SqlState};
use meridian_types::Gate;

use super::DdlBinder;
use crate::bind::definition::definition_of;
use crate::bind::expr::Clause;
use crate::bind::name_of;
use crate::ddl::{AlterAction, Ddl};
use crate::parse::FieldChange;
use crate::parse::ddl::{ColumnChange, ColumnOption, TableAction};

/// The comments of a type that loses the field at a position. Those on fields go by position.
fn without_field(comments: &BTreeMap<Part, String>, dropped: u32) -> BTreeMap<Part, String> {
    let moved = |part: Part| match part {
        Part::Column(ColumnId(at)) if at > dropped => Part::Column(ColumnId(at - 1)),
        other => other,
    };
    let kept = comments.iter().filter(|(part, _)| **part != Part::Column(ColumnId(dropped)));
    kept.map(|(part, text)| (moved(*part), text.clone())).collect()
}

/// A composite type without some fields. A rewrite checks the new rows against it.
fn narrowed(ty: &DataType, is_dropped: &dyn Fn(&Field) -> bool) -> DataType {
    ty.with_fields(ty.fields().iter().filter(|field| !is_dropped(field)).cloned().collect())
}

impl DdlBinder<'_> {
    /// `ALTER TYPE ... ATTRIBUTE`, with the same change of the tables that are `OF` the type.
    pub(super) fn alter_fields(&mut self, mut desc: TypeDesc, changes: &[FieldChange]) -> Result<Ddl> {
        let (id, name) = (desc.head.id, desc.head.name.clone());
        self.owner_of(id)?;
        let TypeKind::Composite(composite) = &mut desc.kind else {
            return Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("\"{name}\" is not a composite type"),
            ));
        };
        let mut actions: Vec<TableAction> = changes.iter().map(|change| change.action.clone()).collect();
        actions.sort_by_key(|action| !matches!(action, TableAction::DropColumn { .. }));
        let mut all = Vec::from_iter(self.drop_field_users(id, composite, changes)?);
        all.extend(self.without_dropped_fields(id, &composite.fields, &actions)?);
        let mut collations = (0..composite.fields.len()).map(|at| desc.head.field_collation(at)).collect();
        for action in &actions {
            if let TableAction::DropColumn { column, .. } = action
                && let Some(at) = composite.fields.iter().position(|f| f.name == name_of(column))
            {
                desc.head.notes.comments = without_field(&desc.head.notes.comments, at as u32 + 1);
            }
            self.alter_field(id, &name, &mut composite.fields, &mut collations, action)?;
        }
        desc.head.set_field_collations(collations);
        all.push(Ddl::ReplaceObject(Object::Type(Arc::new(desc))));
        for table in self.ctx.snapshot.typed_tables(id) {
            if changes.iter().any(|change| !change.cascade) {
                let message = format!("cannot alter type \"{name}\" because it is the type of a typed table");
                return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .with_hint("Use ALTER ... CASCADE to alter the typed tables too."));
            }
            let altered = self.alter_with_tables_below(table.clone(), &actions, false)?;
            all.push(self.with_dropped_parts(altered)?);
        }
        Ok(if all.len() == 1 { all.remove(0) } else { Ddl::Several(all) })
    }

    /// Retires the numbers of the fields that are dropped, and drops the objects that need them.
    ///
    /// # Errors
    /// 2BP01 where CASCADE was not said.
    fn drop_field_users(
        &mut self,
        id: ObjectId,
        composite: &mut CompositeDesc,
        changes: &[FieldChange],
    ) -> Result<Option<Ddl>> {
        let snapshot = self.ctx.snapshot;
        let (columns, mut users) = (snapshot.row_columns(id), BTreeSet::new());
        for change in changes {
            let TableAction::DropColumn { column, .. } = &change.action else { continue };
            let Some(&(number, name)) = columns.iter().find(|(_, name)| *name == name_of(column)) else {
                continue;
            };
            let own = self.column_users(id, number);
            if !own.is_empty() && !change.cascade {
                let field = format!("column {name} of composite {}", self.describe((id, Part::Whole)));
                let needed: Vec<String> =
                    own.iter().map(|r| format!("{} depends on {field}", self.describe(r.from))).collect();
                let message = format!("cannot drop {field} because other objects depend on it");
                return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .with_detail(needed.join("\n"))
                    .with_hint(super::drop::CASCADE_HINT));
            }
            users.extend(own.iter().map(|user| user.from));
            if snapshot.has(Gate::Catalog4) {
                composite.dropped.push(number.0);
            }
        }
        if users.is_empty() {
            return Ok(None);
        }
        let notices: Vec<String> =
            users.iter().map(|user| format!("drop cascades to {}", self.describe(*user))).collect();
        self.effects.notices.extend(notices);
        let (wholes, parts): (Vec<_>, Vec<_>) = users.into_iter().partition(|(_, part)| *part == Part::Whole);
        let mut dropped = self.with_users(&wholes.iter().map(|(id, _)| *id).collect::<Vec<_>>(), true)?;
        dropped.parts.extend(parts);
        // The executor takes the parts of one object together.
        dropped.parts.sort_unstable();
        Ok(Some(Ddl::Drop(dropped)))
    }

    /// Rewrites the stored values of a type without the fields that the actions drop.
    ///
    /// The type changes only afterwards, so nothing may compute with the new values meanwhile: a column that has a default, or that an
    /// index, a constraint or a view uses, is refused. So are values within arrays and other types.
    fn without_dropped_fields(
        &mut self,
        id: ObjectId,
        fields: &[Field],
        actions: &[TableAction],
    ) -> Result<Vec<Ddl>> {
        let is_dropped = |f: &Field| {
            actions
                .iter()
                .any(|a| matches!(a, TableAction::DropColumn { column, .. } if name_of(column) == f.name))
        };
        for field in fields.iter().filter(|field| is_dropped(field)) {
            self.refuse_field_drop(&self.with_types_over(id), &field.name)?;
        }
        self.without_fields(id, fields, &is_dropped)
    }

    /// [`Self::without_dropped_fields`] for any type with fields.
    pub(super) fn without_fields(
        &mut self,
        id: ObjectId,
        fields: &[Field],
        is_dropped: &dyn Fn(&Field) -> bool,
    ) -> Result<Vec<Ddl>> {
        let snapshot = self.ctx.snapshot;
        if !fields.iter().any(is_dropped) {
            return Ok(Vec::new());
        }
        let containers = self.with_types_over(id);
        let mut rewrites = Vec::new();
        for table in containers.iter().filter_map(|id| snapshot.table(TableId(id.0))) {
            let (d, mut actions) = (definition_of(snapshot, table), Vec::new());
            for (column, desc) in table.columns.iter().enumerate() {
                if !desc.ty.user_type().is_some_and(|t| containers.contains(&ObjectId(t.oid))) {
                    continue;
                }
                let (indexes, checks) = self.users_of_column(table, column)?;
                // Tentative writes have values of the type too, which no rewrite reaches.
                let is_plain = desc.ty.oid() == id.0
                    && !table.is_available()
                    && desc.default.is_none()
                    && indexes.is_empty()
                    && checks.is_empty()
                    && !table.key_ordinals().contains(&column)
                    && table.materialized.is_none()
                    && super::alter_rename::generated_over(snapshot, table, &desc.name)?.is_empty();
                if !is_plain {
                    return Err(SqlError::unsupported(format!(
                        "dropping an attribute from the values of column \"{}.{}\"",
                        table.name, desc.name
                    )));
                }
                self.refuse_new_type(table, desc)?;
                let name = quote_ident(&desc.name);
                let kept: Vec<String> = fields
                    .iter()
                    .filter(|f| !is_dropped(f))
                    .map(|f| format!("({name}).{}", quote_ident(&f.name)))
                    .collect();
                let text =
                    format!("CASE WHEN pg_catalog.num_nulls({name}) = 0 THEN ROW({}) END", kept.join(", "));
                let using = self.with_binder(|b| {
                    b.load(&text, None, |b, e| b.bind_stored(e, &d, Clause::IndexExpression))
                })?;
                // The value stays a record, because the catalog's type still has all its fields.
                let (ty, text) = (narrowed(&desc.ty, is_dropped), Some(text));
                actions.push(AlterAction::SetType { column, ty, using, text, is_relabel: false });
            }
            rewrites.push(Ddl::AlterTable { table: table.clone(), actions });
        }
        Ok(rewrites)
    }

    fn alter_field(
        &mut self,
        id: ObjectId,
        own: &str,
        fields: &mut Vec<Field>,
        collations: &mut Vec<Option<String>>,
        action: &TableAction,
    ) -> Result<()> {
        let error = |state, name: &str, what: &str| {
            SqlError::new(state, format!("column \"{name}\" of relation \"{own}\" {what}"))
        };
        let find = |name: &str| {
            fields
                .iter()
                .position(|f| f.name == name)
                .ok_or_else(|| error(SqlState::UNDEFINED_COLUMN, name, "does not exist"))
        };
        let unused = |name: String| match find(&name) {
            Ok(_) => Err(error(SqlState::DUPLICATE_COLUMN, &name, "already exists")),
            Err(_) => Ok(name),
        };
        match action {
            TableAction::RenameColumn { from, to } => {
                let (at, name) = (find(&name_of(from))?, unused(name_of(to))?);
                self.refuse_field_rename(id, &fields[at].name)?;
                self.refuse_namesake_in_join(id, Some(&fields[at].name), &name)?;
                self.keep_spelling(id)?;
                fields[at].name = name;
            }
            TableAction::AddColumn { column, .. } => {
                let field = self.new_field(&[], &unused(name_of(&column.name))?, &column.data_type)?;
                super::column::room_for_column(fields.len())?;
                self.refuse_namesake_in_join(id, None, &field.name)?;
                self.keep_spelling(id)?;
                self.refuse_own_member(id, own, &field.ty)?;
                let named = if let [ColumnOption::Collation(name)] = column.options.as_slice() {
                    Some(name)
                } else {
                    None
                };
                collations.push(self.field_collation(named, &field)?);
                fields.push(field);
            }
            TableAction::DropColumn { column, if_exists, .. } => match find(&name_of(column)) {
                Err(missing) if *if_exists => {
                    self.effects.notices.push(format!("{}, skipping", missing.message))
                }
                found => {
                    let at = found?;
                    fields.remove(at);
                    collations.remove(at);
                }
            },
            TableAction::AlterColumn {
                column,
                change: ColumnChange::SetType { data_type, collation, .. },
            } => {
                let at = find(&name_of(column))?;
                fields[at] = self.new_field(&[], &name_of(column), data_type)?;
                collations[at] = self.field_collation(collation.as_ref(), &fields[at])?;
                self.refuse_own_member(id, own, &fields[at].ty)?;
                self.refuse_stored(id, &[])?;
                self.refuse_computed(id, own)?;
            }
            _ => return Err(SqlError::internal("this action is not one of a type")),
        }
        Ok(())
    }

    /// Refuses the actions of ALTER TABLE that stored values of the table's row type could not follow.
    pub(super) fn check_row_type(&self, table: &TableRef, actions: &[AlterAction]) -> Result<()> {
        let id = table.id.into();
        self.refuse_renames_in_text(table, actions)?;
        for action in actions {
            let (ty, changes_values) = match action {
                AlterAction::AddColumn { column, default } => (Some(&column.ty), default.is_some()),
                AlterAction::SetType { ty, .. } => (Some(ty), true),
                AlterAction::DropColumn { .. } => {
                    self.refuse_row_constants(id)?;
                    (None, true)
                }
                _ => continue,
            };
            ty.map_or(Ok(()), |ty| self.refuse_own_member(id, &table.name, ty))?;
            if changes_values {
                self.refuse_stored(id, &[])?;
            }
        }
        Ok(())
    }

    /// An object, and transitively the dependents that `follows` selects.
    pub(super) fn with_dependents(
        &self,
        id: ObjectId,
        follows: impl Fn(Option<&Object>, Part) -> bool,
    ) -> Vec<ObjectId> {
        let snapshot = self.ctx.snapshot;
        let (mut found, mut next) = (vec![id], 0);
        while let Some(&id) = found.get(next) {
            next += 1;
            for (user, part) in snapshot.users(id).iter().map(|r| r.from) {
                if follows(snapshot.object(user), part) && !found.contains(&user) {
                    found.push(user);
                }
            }
        }
        found
    }

    /// A type, and the types and tables that contain it.
    fn with_types_over(&self, id: ObjectId) -> Vec<ObjectId> {
        self.with_dependents(id, |object, part| {
            matches!((object, part), (Some(Object::Type(_)), Part::Whole) | (None, Part::Column(_)))
        })
    }

    fn refuse_own_member(&self, id: ObjectId, name: &str, member: &DataType) -> Result<()> {
        if member.user_type().is_some_and(|t| self.with_types_over(id).contains(&ObjectId(t.oid))) {
            let message = format!("composite type {name} cannot be made a member of itself");
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        Ok(())
    }

    /// Fails if a table stores values of the type, be it within others. Tables that are `gone` do not count.
    pub(super) fn refuse_stored(&self, id: ObjectId, gone: &[ObjectId]) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let users = self.with_types_over(id).into_iter().flat_map(|id| snapshot.users(id));
        let stored = users.filter(|user| !gone.contains(&user.from.0)).find_map(|user| {
            let table = snapshot.table(TableId(user.from.0.0))?;
            Some((table, table.columns.iter().find(|c| Part::Column(c.id) == user.from.1)?))
        });
        let Some((table, column)) = stored else { return Ok(()) };
        let (kind, name, _) = snapshot.owned(id).unwrap_or_default();
        let used = if snapshot.object(id).is_some() { "it" } else { "its row type" };
        let message = format!(
            "cannot alter {kind} \"{name}\" because column \"{}.{}\" uses {used}",
            table.name, column.name
        );
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
    }

    /// Fails if a view or an index computes with the type, because these have noted the types of their results.
    fn refuse_computed(&self, id: ObjectId, name: &str) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let sources = self
            .with_dependents(id, |object, _| matches!(object, Some(Object::Type(_) | Object::Routine(_))));
        let computes = |(id, part): &(ObjectId, Part)| match snapshot.table(TableId(id.0)) {
            Some(table) => table.materialized.is_some() || matches!(part, Part::Index(_)),
            None => matches!(snapshot.object(*id), Some(Object::View(_))),
        };
        let of_field = snapshot.users(id).iter().find(|r| matches!(r.to.1, Part::Column(_))).map(|r| r.from);
        let mut users = sources.iter().flat_map(|id| snapshot.users(*id)).map(|r| r.from);
        let Some(user) = users.find(computes).or(of_field) else {
            return Ok(());
        };
        let message = format!("cannot alter type \"{name}\" because {} uses it", self.describe(user));
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
    }
}
