//! `FOREIGN KEY ... REFERENCES`.

use std::borrow::Cow;

use meridian_catalog::{
    ColumnDesc, ForeignKeyDesc, IndexDesc, IndexId, KeyAction, Matching, Part, Relation, TableDesc, TableRef,
    Timing,
};
use meridian_datum::{CastContext, DataType, Result, SqlError, SqlState, can_cast};
use sqlparser::ast::{self, ConstraintReferenceMatchKind as Match, DeferrableInitial, ReferentialAction};

use super::definition::{Definition, choose_name};
use super::{At, Binder, name_of, names_of, position_of, undefined_table};
use crate::ddl::{AlterAction, NewColumn, NewForeignKey};
use crate::parse::TableName;

/// The table that a foreign key refers to.
enum Parent {
    /// The one that is being defined.
    Itself,
    Other(TableRef),
}

fn invalid(message: impl Into<Cow<'static, str>>) -> SqlError {
    SqlError::new(SqlState::INVALID_FOREIGN_KEY, message)
}

impl Binder<'_> {
    /// A foreign key: of a column, or of those that it names. What it may refer to is defined already.
    pub(super) fn foreign_key(
        &mut self,
        k: &ast::ForeignKeyConstraint,
        name: Option<String>,
        column: Option<usize>,
        not_valid: bool,
        d: &mut Definition,
    ) -> Result<()> {
        let columns = match column {
            Some(column) => vec![column],
            None => ordinals(&k.columns, &d.columns)?,
        };
        let at = position_of(&k.foreign_table);
        let parent = self.parent(&k.foreign_table, d)?;
        let parents: Vec<NewColumn> = match &parent {
            Parent::Itself => d.columns.clone(),
            Parent::Other(table) => super::ddl::new_columns(table),
        };
        let parent_name = match &parent {
            Parent::Itself => d.table.clone(),
            Parent::Other(table) => table.name.clone(),
        };
        // Keys, of which the first is the primary one where there is one.
        let (keys, has_primary) = match &parent {
            Parent::Itself => (d.keys.clone(), d.has_primary),
            Parent::Other(table) => unique_keys(table),
        };
        let referenced = match k.referred_columns.as_slice() {
            [] if has_primary => keys[0].clone(),
            [] => {
                let message = format!("there is no primary key for referenced table \"{parent_name}\"");
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message).at(at));
            }
            named => ordinals(named, &parents)?,
        };
        let is_repeated = |(at, o): (usize, &usize)| referenced[..at].contains(o);
        if referenced.iter().enumerate().any(is_repeated) {
            return Err(invalid("foreign key referenced-columns list must not contain duplicates"));
        }
        let is_key =
            |key: &Vec<usize>| key.len() == referenced.len() && key.iter().all(|o| referenced.contains(o));
        if !keys.iter().any(is_key) {
            if let Parent::Other(table) = &parent
                && table
                    .indexes
                    .iter()
                    .any(|i| i.is_shown_unique() && !i.unique && is_key(&table.index_ordinals(i)))
            {
                let message = format!(
                    "cannot use a deferrable unique constraint for referenced table \"{parent_name}\""
                );
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            let message = "there is no unique constraint matching given keys for referenced table";
            return Err(invalid(format!("{message} \"{parent_name}\"")));
        }
        if columns.len() != referenced.len() {
            return Err(invalid("number of referencing and referenced columns for foreign key disagree"));
        }
        let names: Vec<String> = columns.iter().map(|o| d.columns[*o].name.clone()).collect();
        let name = match name {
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
            if !can_refer(&own.ty, &theirs.ty) {
                let (from, to) = (own.ty.without_modifier(), theirs.ty.without_modifier());
                let message = format!("foreign key constraint \"{name}\" cannot be implemented");
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_detail(format!(
                    "Key columns \"{}\" and \"{}\" are of incompatible types: {from} and {to}.",
                    own.name, theirs.name
                )));
            }
            super::definition::key_type(&own.ty)?;
        }
        let matching = match k.match_kind {
            None | Some(Match::Simple) => Matching::Simple,
            Some(Match::Full) => Matching::Full,
            Some(Match::Partial) => {
                let message = "MATCH PARTIAL not yet implemented";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(at));
            }
        };
        let sets = |a: KeyAction| matches!(a, KeyAction::SetNull | KeyAction::SetDefault);
        let (on_update, on_delete) = (action(k.on_update), action(k.on_delete));
        if columns.iter().any(|o| d.columns[*o].generated)
            && (sets(on_update) || on_update == KeyAction::Cascade || sets(on_delete))
        {
            let message = "invalid action for foreign key constraint containing generated column";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        d.constraints.push(name.clone());
        d.foreign_keys.push(NewForeignKey {
            name,
            set_columns: self.set_columns(at, &columns, d)?,
            columns,
            parent: match parent {
                Parent::Itself => None,
                Parent::Other(table) => Some(table),
            },
            referenced,
            matching,
            on_update,
            on_delete,
            timing: timing(k.characteristics.as_ref())?,
            not_valid,
        });
        Ok(())
    }

    fn parent(&mut self, name: &ast::ObjectName, d: &Definition) -> Result<Parent> {
        let (parts, at) = (names_of(name)?, position_of(name));
        let is_own = parts.last() == Some(&d.table)
            && parts.len().checked_sub(2).and_then(|schema| parts.get(schema)).is_none_or(|s| *s == d.schema);
        match self.find_relation(&parts)? {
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
            Some(Relation::Table(t)) => Ok(Parent::Other(t)),
            Some(Relation::Virtual(_)) => self.stored_table(&parts, at).map(Parent::Other),
            Some(_) => {
                let message = format!(
                    "referenced relation \"{}\" is not a table",
                    parts.last().map_or("", String::as_str)
                );
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(at))
            }
            None if is_own => Ok(Parent::Itself),
            None => Err(undefined_table(&parts).at(at)),
        }
    }

    /// The columns behind `ON DELETE SET NULL`, which the foreign key's table at `at` tells apart.
    fn set_columns(&self, at: u32, columns: &[usize], d: &Definition) -> Result<Vec<usize>> {
        let Some(set) = self.set_columns.iter().find(|s| s.table == at) else { return Ok(Vec::new()) };
        let ordinals = ordinals(&set.columns, &d.columns)?;
        if let Some(other) = ordinals.iter().find(|o| !columns.contains(o)) {
            let name = &d.columns[*other].name;
            let message =
                format!("column \"{name}\" referenced in ON DELETE SET action must be part of foreign key");
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        Ok(ordinals)
    }
}

impl Binder<'_> {
    /// The foreign keys that go with a column: the table's own, and with CASCADE those that refer to it.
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

    /// The foreign keys that need the index of a constraint which goes.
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
        let needs = |k: &ForeignKeyDesc| table.unique_on(&k.referenced).is_some_and(|i| i.id == index.id);
        self.drop_keys(table, &what, &needed, needs, cascade, out)
    }

    /// Refuses another type for a column of a foreign key, unless its values stay what they are.
    pub(super) fn keep_keys(
        &self,
        table: &TableRef,
        column: &ColumnDesc,
        ty: &DataType,
        is_converted: bool,
    ) -> Result<()> {
        let refers = table.foreign_keys.iter().any(|k| k.columns.contains(&column.id));
        let keys = self.ctx.snapshot.keys_to(table.id);
        let is_used = refers || keys.iter().any(|(_, k)| k.referenced.contains(&column.id));
        let are_kept = column.ty.same_type(ty)
            || column.ty.is_integer() && ty.is_integer()
            || column.ty.is_string() && ty.is_string();
        if is_used && (is_converted || !are_kept) {
            return Err(SqlError::unsupported("another type for a column of a foreign key")
                .with_hint("Drop the foreign key first, and add it again afterwards."));
        }
        Ok(())
    }

    /// The oids of constraints that SET CONSTRAINTS names: all of a name in the first schema that has one.
    pub(super) fn deferrable(&self, names: &[TableName]) -> Result<Vec<u32>> {
        let snapshot = self.ctx.snapshot;
        let database = snapshot.database(self.ctx.database).map(|d| d.id);
        let mut found = Vec::new();
        for wanted in names {
            let name = wanted.parts.last().map_or("", String::as_str);
            let path = self.ctx.search_path.iter().map(|s| if s == "$user" { self.ctx.user } else { s });
            let schemas: Vec<&str> = match wanted.parts.as_slice() {
                [.., schema, _] => vec![schema],
                _ => ["pg_temp"].into_iter().chain(path).collect(),
            };
            let in_schema = |schema: &str| {
                let schema = match schema {
                    "pg_temp" => meridian_catalog::SchemaId::TEMPORARY,
                    _ => snapshot.schema(database?, schema)?.id,
                };
                let tables = snapshot.tables().filter(|t| t.schema == schema);
                let of = |t: &TableRef| constraints_of(t, name);
                let constraints: Vec<(u32, bool)> = tables.flat_map(of).collect();
                (!constraints.is_empty()).then_some(constraints)
            };
            let Some(constraints) = schemas.into_iter().find_map(in_schema) else {
                let message = format!("constraint \"{}\" does not exist", wanted.parts.join("."));
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
            };
            if constraints.iter().any(|(_, is_deferrable)| !is_deferrable) {
                let message = format!("constraint \"{name}\" is not deferrable");
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            found.extend(constraints.into_iter().map(|(oid, _)| oid));
        }
        Ok(found)
    }

    fn drop_keys(
        &self,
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
        out.extend(keys.iter().map(|(t, key)| AlterAction::DropForeignKey { table: t.id, oid: key.oid }));
        Ok(())
    }
}

/// The constraints of a table with a name, and whether they are deferrable.
fn constraints_of(table: &TableRef, name: &str) -> Vec<(u32, bool)> {
    let checks = table.checks.iter().filter(|c| c.name == name).map(|c| (c.oid, false));
    let indexes = table.all_indexes().filter(|i| i.name == name);
    let indexes = indexes.filter_map(|i| Some((i.constraint_oid?, i.timing() != Timing::Immediate)));
    let keys = table.foreign_keys.iter().filter(|k| k.name == name);
    let keys = keys.map(|k| (k.oid, k.timing));
    let triggers = table.notes.triggers.iter().filter(|t| t.name == name);
    let triggers = triggers.filter_map(|t| Some((t.oid, t.constraint?)));
    let timed = keys.chain(triggers).map(|(oid, timing)| (oid, timing != Timing::Immediate));
    checks.chain(indexes).chain(timed).collect()
}

/// The unique keys of a table as ordinals, and whether the first of them is a primary key that the user knows of.
pub(super) fn unique_keys(table: &TableDesc) -> (Vec<Vec<usize>>, bool) {
    let is_key = |i: &&IndexDesc| {
        let ids: Vec<_> = i.columns.iter().map(|c| c.column).collect();
        i.unique && table.unique_on(&ids).is_some()
    };
    let key = table.key_index();
    let others = table.all_indexes().filter(|i| table.is_named(i) && !table.is_key(i));
    let keys = key.into_iter().chain(others).filter(is_key).map(|i| table.index_ordinals(i)).collect();
    (keys, key.is_some_and(|key| key.constraint_oid.is_some()))
}

fn ordinals(names: &[ast::Ident], columns: &[NewColumn]) -> Result<Vec<usize>> {
    let ordinal = |i: &ast::Ident| {
        let name = name_of(i);
        columns.iter().position(|c| c.name == name && !c.hidden).ok_or_else(|| {
            let message = format!("column \"{name}\" referenced in foreign key constraint does not exist");
            SqlError::new(SqlState::UNDEFINED_COLUMN, message)
        })
    };
    names.iter().map(ordinal).collect()
}

/// Whether values of one type can be looked for among those of another: the two can be compared as they are, or the first
/// becomes the second without being asked to.
fn can_refer(from: &DataType, to: &DataType) -> bool {
    let both = |is: &dyn Fn(&DataType) -> bool| is(from) && is(to);
    both(&|t| t.is_integer())
        || both(&|t| matches!(t, DataType::Float4 | DataType::Float8))
        || can_cast(from, to, CastContext::Implicit)
}

fn action(written: Option<ReferentialAction>) -> KeyAction {
    match written {
        None | Some(ReferentialAction::NoAction) => KeyAction::NoAction,
        Some(ReferentialAction::Restrict) => KeyAction::Restrict,
        Some(ReferentialAction::Cascade) => KeyAction::Cascade,
        Some(ReferentialAction::SetNull) => KeyAction::SetNull,
        Some(ReferentialAction::SetDefault) => KeyAction::SetDefault,
    }
}

/// `[NOT] DEFERRABLE [INITIALLY DEFERRED | IMMEDIATE]`
pub(super) fn timing(written: Option<&ast::ConstraintCharacteristics>) -> Result<Timing> {
    let Some(c) = written else { return Ok(Timing::Immediate) };
    if c.enforced.is_some() {
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, "syntax error at or near \"enforced\""));
    }
    match (c.deferrable, c.initially) {
        (Some(false), Some(DeferrableInitial::Deferred)) => {
            let message = "constraint declared INITIALLY DEFERRED must be DEFERRABLE";
            Err(SqlError::new(SqlState::SYNTAX_ERROR, message))
        }
        (_, Some(DeferrableInitial::Deferred)) => Ok(Timing::Deferred),
        (Some(true), _) => Ok(Timing::Deferrable),
        _ => Ok(Timing::Immediate),
    }
}
