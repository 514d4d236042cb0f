//! `FOREIGN KEY ... REFERENCES`.

use std::borrow::Cow;

use meridian_catalog::{
    ColumnDesc, Excluded, ForeignKeyDesc, IndexDesc, IndexId, KeyAction, Part, Relation, TableRef, Timing,
    quote_ident,
};
use meridian_datum::commit_timestamp::misplaced;
use meridian_datum::{CastContext, DataType, Result, SqlError, SqlState, can_cast};
use sqlparser::ast;

use super::DdlBinder;
use super::constraint::key_type;
use super::name::choose_name;
use super::temporal::referenced_period;
use crate::bind::definition::{Definition, exclusion_keys, unique_keys};
use crate::bind::stored::not_on_virtual;
use crate::bind::{At, name_of, undefined_table};
use crate::ddl::{AlterAction, Dropped, NewColumn, NewForeignKey, keeps_values};
use crate::parse::ddl::{Constraint, ForeignKey};
use crate::parse::{TableName, parse_expression};

/// The table that a foreign key refers to.
enum Parent {
    /// The table that is being defined.
    Itself,
    Other(TableRef),
}

fn invalid(message: impl Into<Cow<'static, str>>) -> SqlError {
    SqlError::new(SqlState::INVALID_FOREIGN_KEY, message)
}

impl DdlBinder<'_> {
    /// Binds a foreign key. The table's own unique keys must be bound first, since it may refer to them.
    pub(super) fn foreign_key(
        &mut self,
        k: &ForeignKey,
        c: &Constraint,
        not_valid: bool,
        d: &mut Definition,
    ) -> Result<()> {
        let columns = ordinals(&k.columns, &d.columns)?;
        let at = k.parent.position;
        let parent = self.parent(&k.parent, d)?;
        let parents: Vec<NewColumn> = match &parent {
            Parent::Itself => d.columns.clone(),
            Parent::Other(table) => crate::bind::definition::new_columns(table),
        };
        let parent_name = match &parent {
            Parent::Itself => d.table.clone(),
            Parent::Other(table) => table.name.clone(),
        };
        // If the parent has a primary key, it is the first of `keys`.
        let (keys, has_primary) = match &parent {
            Parent::Itself => (d.keys.clone(), d.has_primary),
            Parent::Other(table) => unique_keys(table),
        };
        let named = ordinals(&k.referenced, &parents)?;
        if named.iter().enumerate().any(|(at, o)| named[..at].contains(o)) {
            return Err(invalid("foreign key referenced-columns list must not contain duplicates"));
        }
        let temporal = match &parent {
            Parent::Itself => d.exclusion_keys.clone(),
            Parent::Other(table) => exclusion_keys(table),
        };
        let referenced = match referenced_period(k, &named, &temporal, &parent_name)? {
            Some(referenced) => referenced,
            None if !named.is_empty() => named,
            None if has_primary => keys[0].clone(),
            None => {
                let message = format!("there is no primary key for referenced table \"{parent_name}\"");
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message).at(at));
            }
        };
        let is_key =
            |key: &Vec<usize>| key.len() == referenced.len() && key.iter().all(|o| referenced.contains(o));
        if !k.has_period && !keys.iter().any(is_key) {
            let is_deferrable = match &parent {
                Parent::Itself => d.indexes.iter().any(|i| {
                    let columns: Vec<usize> = i.columns.iter().map(|(ordinal, _)| *ordinal).collect();
                    matches!(i.excluded, Some(Excluded::Duplicate(_) | Excluded::DuplicateKey(_)))
                        && is_key(&columns)
                }),
                Parent::Other(table) => table
                    .indexes
                    .iter()
                    .any(|i| i.is_shown_unique() && !i.unique && is_key(&table.index_ordinals(i))),
            };
            if is_deferrable {
                let message = format!(
                    "cannot use a deferrable unique constraint for referenced table \"{parent_name}\""
                );
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            let message = "there is no unique constraint matching given keys for referenced table";
            return Err(invalid(format!("{message} \"{parent_name}\"")));
        }
        if let Parent::Other(table) = &parent {
            let ids: Vec<_> = referenced.iter().map(|o| table.columns[*o].id).collect();
            // An index that was made with ONLY may be missing in some partitions.
            if table.unique_on(&ids).is_some_and(|index| !self.ctx.snapshot.is_index_whole(table, index.id)) {
                let message = "there is no unique constraint matching given keys for referenced table";
                return Err(invalid(format!("{message} \"{parent_name}\"")));
            }
        }
        if columns.len() != referenced.len() {
            return Err(invalid("number of referencing and referenced columns for foreign key disagree"));
        }
        let names: Vec<String> = columns.iter().map(|o| d.columns[*o].name.clone()).collect();
        let name = match c.name.clone() {
            Some(name) if d.constraints.contains(&name) => {
                let message = format!("constraint \"{name}\" for relation \"{}\" already exists", d.table);
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
            Some(name) => name,
            None => choose_name(&d.table, &names, "fkey", &|n| d.constraints.iter().any(|taken| taken == n)),
        };
        for (own, theirs) in
            columns.iter().map(|o| &d.columns[*o]).zip(referenced.iter().map(|o| &parents[*o]))
        {
            if let Some(column) = [own, theirs].into_iter().find(|column| column.ty.is_commit_timestamp()) {
                return Err(misplaced(&column.name, "a foreign key"));
            }
            if !can_refer(&own.ty, &theirs.ty) {
                let (from, to) = (own.ty.without_modifier(), theirs.ty.without_modifier());
                let message = format!("foreign key constraint \"{name}\" cannot be implemented");
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_detail(format!(
                    "Key columns \"{}\" and \"{}\" are of incompatible types: {from} and {to}.",
                    own.name, theirs.name
                )));
            }
            key_type(&own.ty)?;
            self.check_key_collations(&name, own, theirs)?;
        }
        let sets = |a: KeyAction| matches!(a, KeyAction::SetNull | KeyAction::SetDefault);
        let (on_update, on_delete) = (k.on_update, k.on_delete);
        if columns.iter().any(|o| d.columns[*o].generated)
            && (sets(on_update) || on_update == KeyAction::Cascade || sets(on_delete))
        {
            let event = if sets(on_update) || on_update == KeyAction::Cascade { "UPDATE" } else { "DELETE" };
            let message =
                format!("invalid ON {event} action for foreign key constraint containing generated column");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        if columns.iter().any(|o| d.columns[*o].is_virtual) {
            return Err(not_on_virtual("foreign key constraints"));
        }
        d.constraints.push(name.clone());
        d.foreign_keys.push(NewForeignKey {
            name,
            set_columns: set_columns(k, &columns, d)?,
            columns,
            parent: match parent {
                Parent::Itself => None,
                Parent::Other(table) => Some(table),
            },
            referenced,
            matching: k.matching,
            on_update,
            on_delete,
            timing: c.timing,
            enforced: c.enforced,
            has_period: k.has_period,
            is_unindexed: false,
            not_valid: not_valid || !c.enforced,
        });
        Ok(())
    }

    /// Since PostgreSQL 18, both ends of a foreign key have one collation if either is nondeterministic.
    fn check_key_collations(&mut self, name: &str, own: &NewColumn, theirs: &NewColumn) -> Result<()> {
        if !self.postgres_version().is_18() || own.collation == theirs.collation {
            return Ok(());
        }
        let oids = [own, theirs].map(|column| self.resolver.column_collation(column));
        for oid in oids.into_iter().filter(|oid| *oid != 0 && oids[0] != oids[1]) {
            if self.with_binder(|b| b.collation_rules(oid))?.collator.is_some_and(|c| !c.is_deterministic()) {
                let message = format!("foreign key constraint \"{name}\" cannot be implemented");
                return Err(SqlError::new(SqlState::COLLATION_MISMATCH, message).with_detail(format!(
                    "Key columns \"{}\" and \"{}\" have incompatible collations.",
                    own.name, theirs.name
                )));
            }
        }
        Ok(())
    }

    /// `ALTER CONSTRAINT`, unless it is about a NOT NULL constraint. `asked` has the timing and the enforcement.
    pub(super) fn alter_key(
        &self,
        table: &TableRef,
        name: &str,
        asked: (Option<Timing>, Option<bool>),
        d: &Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let (timing, enforced) = asked;
        let Some(key) = table.foreign_keys.iter().find(|key| key.name == name) else {
            let what = format!("constraint \"{name}\" of relation \"{}\"", table.name);
            let message = match timing {
                Some(_) => format!("{what} is not a foreign key constraint"),
                None => format!("cannot alter enforceability of {what}"),
            };
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
        };
        let Some(enforced) = enforced.filter(|enforced| *enforced != key.enforced) else {
            out.extend(timing.map(|timing| AlterAction::SetTiming { name: name.to_owned(), timing }));
            return Ok(());
        };
        // The key is replaced, so that it gets its index and its validation as a new one does.
        let copy = self
            .copy_of_key(table, key, &d.columns)
            .ok_or_else(|| SqlError::internal("a key has a parent"))?;
        let (parent, timing) =
            (copy.parent.clone().filter(|parent| parent.id != table.id), timing.unwrap_or(key.timing));
        out.push(AlterAction::DropForeignKey { table: table.id, oid: key.oid });
        out.push(AlterAction::AddForeignKey(NewForeignKey {
            parent,
            timing,
            enforced,
            not_valid: !enforced,
            ..copy
        }));
        Ok(())
    }

    /// A table's foreign key as a new one of a table with these columns.
    pub(super) fn copy_of_key(
        &self,
        table: &TableRef,
        k: &ForeignKeyDesc,
        columns: &[NewColumn],
    ) -> Option<NewForeignKey> {
        let own = |id: &meridian_catalog::ColumnId| {
            let name = &table.columns[table.ordinal(*id)].name;
            columns.iter().position(|c| c.name == *name && !c.hidden)
        };
        let referenced = self.ctx.snapshot.table(k.parent)?;
        Some(NewForeignKey {
            name: k.name.clone(),
            columns: k.columns.iter().filter_map(own).collect(),
            referenced: k.referenced.iter().map(|id| referenced.ordinal(*id)).collect(),
            parent: Some(referenced.clone()),
            matching: k.matching,
            on_update: k.on_update,
            on_delete: k.on_delete,
            set_columns: k.set_columns.iter().filter_map(own).collect(),
            timing: k.timing,
            enforced: k.enforced,
            has_period: k.has_period,
            is_unindexed: k.is_unindexed,
            not_valid: !k.validated,
        })
    }

    /// `true` if a name means the table that is being created, which may hide another one on the search path.
    fn names_new_table(&self, parts: &[String], d: &Definition) -> bool {
        let (ctx, path) = (self.ctx, self.ctx.search_path);
        let is_home = |schema: &str| schema == d.schema || d.is_temporary && schema == "pg_temp";
        let has_other = |schema: &str| {
            ctx.snapshot.resolve(ctx.database, path, ctx.user, Some(schema), &d.table).is_some()
        };
        match parts {
            _ if d.oid != 0 || parts.last() != Some(&d.table) => false,
            [.., schema, _] => is_home(schema),
            _ if d.is_temporary && path.iter().all(|schema| schema != "pg_temp") => true,
            _ => path
                .iter()
                .map(|schema| if schema == "$user" { ctx.user } else { schema.as_str() })
                .find(|schema| is_home(schema) || has_other(schema))
                .is_none_or(is_home),
        }
    }

    fn parent(&mut self, name: &TableName, d: &Definition) -> Result<Parent> {
        let (parts, at) = (&name.parts, name.position);
        if self.names_new_table(parts, d) {
            return Ok(Parent::Itself);
        }
        match self.resolver.find_relation(parts)? {
            Some(Relation::Table(t))
                if t.name == d.table && self.ctx.snapshot.schema_name(&t) == d.schema =>
            {
                Ok(Parent::Itself)
            }
            Some(Relation::Table(t)) if t.id.is_temporary() != d.is_temporary => {
                let kind = if d.is_temporary { "temporary" } else { "permanent" };
                let message = format!("constraints on {kind} tables may reference only {kind} tables");
                Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message).at(at))
            }
            Some(Relation::Table(t)) if t.materialized.is_none() => Ok(Parent::Other(t)),
            Some(Relation::Virtual(_)) => self.resolver.stored_table(parts, at).map(Parent::Other),
            Some(_) => {
                let message = format!(
                    "referenced relation \"{}\" is not a table",
                    parts.last().map_or("", String::as_str)
                );
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(at))
            }
            None => Err(undefined_table(parts).at(at)),
        }
    }

    /// Drops the foreign keys that contain a dropped column, and with CASCADE those that refer to it.
    pub(super) fn drop_keys_of_column(
        &mut self,
        table: &TableRef,
        column: &ColumnDesc,
        cascade: bool,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let own = table.foreign_keys.iter().filter(|k| k.columns.contains(&column.id));
        for key in own {
            d.constraints.retain(|taken| *taken != key.name);
            out.push(AlterAction::DropForeignKey { table: table.id, oid: key.oid });
        }
        let what = format!("column {} of table {}", column.name, table.name);
        self.drop_keys(table, &what, &what, |k| k.referenced.contains(&column.id), cascade, out)
    }

    /// Drops the foreign keys that depend on the index of a dropped constraint, or fails without CASCADE.
    pub(super) fn drop_keys_on(
        &mut self,
        table: &TableRef,
        dropped: Option<&AlterAction>,
        cascade: bool,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let index: Option<&IndexDesc> = match dropped {
            Some(AlterAction::DropPrimaryKey { .. }) => table.index(IndexId::PRIMARY),
            Some(AlterAction::DropUnique { index }) => table.index(*index),
            _ => None,
        };
        let Some(index) = index else { return Ok(()) };
        let what = format!("constraint {} on table {}", index.name, table.name);
        if index.id == IndexId::PRIMARY {
            self.drop_grouping_views(table, &what, cascade, out)?;
        }
        let needed = format!("index {}", index.name);
        let needs = |k: &ForeignKeyDesc| table.key_for(k, &k.referenced).is_some_and(|i| i.id == index.id);
        self.drop_keys(table, &what, &needed, needs, cascade, out)
    }

    /// The foreign keys that refer to these indexes, and so go with them. Without CASCADE a key goes on with an equal
    /// index, and the statement fails if there is none.
    pub(super) fn keys_on_indexes(
        &mut self,
        indexes: &[(TableRef, IndexId)],
        cascade: bool,
    ) -> Result<Option<Dropped>> {
        let mut actions = Vec::new();
        for (table, id) in indexes {
            let what = format!("index {}", table.index(*id).map_or("", |index| index.name.as_str()));
            let mut rest = meridian_catalog::TableDesc::clone(table);
            rest.indexes.retain(|index| !indexes.iter().any(|(t, i)| t.id == table.id && *i == index.id));
            let needs = |k: &ForeignKeyDesc| {
                table.key_for(k, &k.referenced).is_some_and(|i| i.id == *id)
                    && (cascade || rest.key_for(k, &k.referenced).is_none())
            };
            self.drop_keys(table, &what, &what, needs, cascade, &mut actions)?;
        }
        let mut dropped = Dropped::default();
        for action in actions {
            if let AlterAction::DropForeignKey { table, oid } = action {
                dropped.parts.push((table.into(), Part::Constraint(oid)));
            }
        }
        Ok((!dropped.parts.is_empty()).then_some(dropped))
    }

    /// Refuses to change the type of a foreign key column if its values could change.
    pub(super) fn keep_keys(
        &self,
        table: &TableRef,
        column: &ColumnDesc,
        ty: &DataType,
        is_converted: bool,
        earlier: &[AlterAction],
    ) -> Result<()> {
        let stays = |k: &ForeignKeyDesc| {
            !earlier
                .iter()
                .any(|action| matches!(action, AlterAction::DropForeignKey { oid, .. } if *oid == k.oid))
        };
        let refers = table.foreign_keys.iter().any(|k| k.columns.contains(&column.id) && stays(k));
        let keys = self.ctx.snapshot.keys_to(table.id);
        let is_used = refers || keys.iter().any(|(_, k)| k.referenced.contains(&column.id) && stays(k));
        if is_used && ty.is_commit_timestamp() {
            return Err(misplaced(&column.name, "a foreign key"));
        }
        let are_kept = column.ty.same_type(ty)
            || column.ty.base().is_integer() && ty.base().is_integer()
            || column.ty.is_string() && ty.is_string();
        // A value with trailing spaces finds its parent only as long as that is padded.
        let is_padded = |ty: &DataType| matches!(ty.base(), DataType::Char(_));
        let relies_on_padding = keys.iter().filter(|(_, k)| stays(k)).any(|(child, k)| {
            let mut pairs = k.columns.iter().zip(&k.referenced);
            pairs.any(|(own, theirs)| {
                *theirs == column.id && !is_padded(&child.columns[child.ordinal(*own)].ty)
            })
        });
        let loses_children = relies_on_padding && is_padded(&column.ty) && !is_padded(ty);
        if is_used && (is_converted || !are_kept || loses_children || may_round(&column.ty, ty)) {
            return Err(SqlError::unsupported("another type for a column of a foreign key")
                .with_hint("Drop the foreign key first, and add it again afterwards."));
        }
        Ok(())
    }

    /// The USING for a key's column that becomes a shorter `varchar`. The cast would cut trailing spaces in silence,
    /// so a value that is too long gets a last character at which it fails.
    pub(super) fn uncut_key(
        &self,
        table: &TableRef,
        column: &ColumnDesc,
        ty: &DataType,
    ) -> Result<Option<ast::Expr>> {
        let (DataType::Text | DataType::Varchar(_), DataType::Varchar(Some(length))) =
            (column.ty.base(), ty.base())
        else {
            return Ok(None);
        };
        let snapshot = self.ctx.snapshot;
        let is_referenced = |whole: &TableRef| {
            let own = whole.visible_column(&column.name);
            own.is_some_and(|own| {
                snapshot.keys_to(whole.id).iter().any(|(_, k)| k.referenced.contains(&own.id))
            })
        };
        let is_used = table.foreign_keys.iter().any(|key| key.columns.contains(&column.id))
            || std::iter::once(table).chain(snapshot.partition_ancestors(table)).any(is_referenced);
        if !is_used || keeps_values(&column.ty, ty, false) {
            return Ok(None);
        }
        let name = quote_ident(&column.name);
        parse_expression(&format!(
            "CASE WHEN pg_catalog.length({name}) > {length} THEN {name} || '.' ELSE {name} END"
        ))
        .map(Some)
    }

    fn drop_keys(
        &mut self,
        table: &TableRef,
        what: &str,
        needed: &str,
        needs: impl Fn(&ForeignKeyDesc) -> bool,
        cascade: bool,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let is_gone = |oid: u32| {
            out.iter()
                .any(|action| matches!(action, AlterAction::DropForeignKey { oid: gone, .. } if *gone == oid))
        };
        let keys = self.ctx.snapshot.keys_to(table.id);
        let keys: Vec<_> = keys.into_iter().filter(|(_, k)| needs(k) && !is_gone(k.oid)).collect();
        if !keys.is_empty() && !cascade {
            let users = keys.iter().map(|(child, key)| {
                format!("{} depends on {needed}", self.describe((child.id.into(), Part::Constraint(key.oid))))
            });
            let message = format!("cannot drop {what} because other objects depend on it");
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_detail(users.collect::<Vec<_>>().join("\n"))
                .with_hint(super::drop::CASCADE_HINT));
        }
        let notice = match keys.as_slice() {
            [] => None,
            [(child, key)] => Some(format!(
                "drop cascades to {}",
                self.describe((child.id.into(), Part::Constraint(key.oid)))
            )),
            all => Some(format!("drop cascades to {} other objects", all.len())),
        };
        self.effects.notices.extend(notice);
        out.extend(keys.iter().map(|(t, key)| AlterAction::DropForeignKey { table: t.id, oid: key.oid }));
        Ok(())
    }
}

fn ordinals(names: &[ast::Ident], columns: &[NewColumn]) -> Result<Vec<usize>> {
    let ordinal = |i: &ast::Ident| {
        let name = name_of(i);
        columns.iter().position(|c| c.name == name && !c.hidden).ok_or_else(|| {
            if super::column::refuse_system_name(&name).is_err() {
                return SqlError::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "system columns cannot be used in foreign keys",
                );
            }
            let message = format!("column \"{name}\" referenced in foreign key constraint does not exist");
            SqlError::new(SqlState::UNDEFINED_COLUMN, message)
        })
    };
    names.iter().map(ordinal).collect()
}

/// `true` if a cast within a family of types can turn a value into one that is not equal to it.
fn may_round(from: &DataType, to: &DataType) -> bool {
    use DataType::{Char, Numeric, Text, Varchar};
    match (from.base(), to.base()) {
        (from, to) if from == to || keeps_values(&from, &to, false) => false,
        (Numeric(Some(from)), Numeric(Some(to))) => to.scale < from.scale,
        // `uncut_key` keeps the trailing spaces.
        (_, Text | Varchar(_)) | (Char(_), Char(_)) => false,
        (_, to) => to.is_string() || to.type_modifier() >= 0,
    }
}

/// `true` if a column of type `from` can refer to one of type `to`: they compare directly or by an implicit cast.
fn can_refer(from: &DataType, to: &DataType) -> bool {
    let both = |is: &dyn Fn(&DataType) -> bool| is(&from.base()) && is(&to.base());
    both(&|t| t.is_integer())
        || both(&|t| matches!(t, DataType::Float4 | DataType::Float8))
        || can_cast(from, to, CastContext::Implicit)
}

/// The ordinals of the columns in `ON DELETE SET NULL (...)`. They must be among `columns`.
fn set_columns(key: &ForeignKey, columns: &[usize], d: &Definition) -> Result<Vec<usize>> {
    let ordinals = ordinals(&key.set_columns, &d.columns)?;
    if let Some(other) = ordinals.iter().find(|o| !columns.contains(o)) {
        let name = &d.columns[*other].name;
        let message =
            format!("column \"{name}\" referenced in ON DELETE SET action must be part of foreign key");
        return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message));
    }
    Ok(ordinals)
}

/// `ALTER CONSTRAINT name SET (index = ...)`. A key that the same statement adds never gets the index that is turned off.
pub(super) fn set_key_index(
    table: &TableRef,
    name: &str,
    is_on: bool,
    out: &mut Vec<AlterAction>,
) -> Result<()> {
    let added = out.iter_mut().find_map(|action| match action {
        AlterAction::AddForeignKey(key) if key.name == name => Some(key),
        _ => None,
    });
    let existing = table.foreign_keys.iter().find(|key| key.name == name);
    let Some(has_period) = added.as_ref().map(|key| key.has_period).or(existing.map(|key| key.has_period))
    else {
        let message =
            format!("constraint \"{name}\" of relation \"{}\" is not a foreign key constraint", table.name);
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
            .with_hint("Only a foreign key can do without its index."));
    };
    if has_period && !is_on {
        return Err(SqlError::unsupported("index = off for a foreign key with PERIOD")
            .with_hint("Leave the index on: the key compares its periods there."));
    }
    match added {
        Some(key) => key.is_unindexed = !is_on,
        None => out.push(AlterAction::SetKeyIndex { name: name.to_owned(), is_on }),
    }
    Ok(())
}
