//! Checks the privileges for a schema change. Its plan is never cached, so they are checked while binding.

use std::collections::BTreeSet;

use meridian_catalog::{
    ColumnId, IndexId, Object, ObjectId, Part, Privileges, Returns, SchemaId, Securable, TableId, TableRef,
    must_be_owner, permission_denied,
};
use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::DdlBinder;
use crate::bind::definition::Definition;
use crate::ddl::{AlterAction, Ddl, NewForeignKey};
use crate::needs::Need;
use crate::partition::DEFAULT_PARTITION_CHECK;

/// The types of an object's columns, parameters and result. Its statement need not name them.
fn signature_types(object: &Object) -> Vec<&DataType> {
    match object {
        Object::View(view) => view.columns.iter().map(|column| &column.ty).collect(),
        Object::Operator(operator) => operator.operands.iter().chain([&operator.result]).collect(),
        Object::Routine(routine) => {
            let result = if let Returns::Value(ty) = &routine.returns { Some(ty) } else { None };
            routine.parameters.iter().map(|parameter| &parameter.ty).chain(result).collect()
        }
        _ => Vec::new(),
    }
}

/// `true` for a change that needs no privilege on the tables and functions in its SQL. As in PostgreSQL, whoever later
/// runs a view, a default or a policy needs them.
pub(super) fn only_stores_sql(ddl: &Ddl) -> bool {
    match ddl {
        Ddl::AlterTable { .. }
        | Ddl::CreateIndex { .. }
        | Ddl::AlterDomain(_)
        | Ddl::CreateTableAs { .. }
        | Ddl::Refresh { .. }
        | Ddl::Truncate { .. } => false,
        // The functions of an operator or an aggregate need EXECUTE when they are named.
        Ddl::CreateObject(object) | Ddl::ReplaceObject(object) => match object {
            Object::Operator(_) => false,
            Object::Routine(routine) => routine.aggregate.is_none(),
            _ => true,
        },
        Ddl::Several(changes) => changes.iter().all(only_stores_sql),
        _ => true,
    }
}

impl DdlBinder<'_> {
    /// Refuses an object that the role lacks a privilege on.
    pub(super) fn may_use(&self, id: ObjectId, wanted: Privileges) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        if self.resolver.authority().may(snapshot, id, Part::Whole).has(wanted) {
            return Ok(());
        }
        let (kind, name, _) = snapshot.owned(id).unwrap_or_default();
        Err(permission_denied(kind, name))
    }

    /// Binds an expression. If the statement only stores it, whoever runs it later needs the privileges instead.
    pub(super) fn storing_if<T>(
        &mut self,
        only_stores: bool,
        bind: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let before = self.effects.needs.len();
        let bound = bind(self);
        if only_stores {
            self.effects.needs.truncate(before);
        }
        bound
    }

    /// Binds an expression whose functions need EXECUTE even if the statement [only stores SQL](only_stores_sql).
    pub(super) fn executing<T>(&mut self, bind: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let before = self.effects.needs.len();
        let bound = bind(self)?;
        self.may_execute_since(before).map(|()| bound)
    }

    /// Checks EXECUTE at once, for the functions among the needs from `first` on.
    pub(super) fn may_execute_since(&self, first: usize) -> Result<()> {
        for need in &self.effects.needs[first..] {
            if let Need::On(function, wanted) = need
                && wanted.has(Privileges::EXECUTE)
            {
                self.may_use(*function, Privileges::EXECUTE)?;
            }
        }
        Ok(())
    }

    /// Refuses a definition with a type that the role may not use: one that the statement names, or one of a new column
    /// or signature.
    fn may_use_types(&self, ddl: &Ddl) -> Result<()> {
        let mut types = self.resolver.types_used.borrow().clone();
        match ddl {
            Ddl::CreateTable(table) | Ddl::CreateTableAs { table, .. } => {
                types.extend(table.columns.iter().filter_map(|c| Some(ObjectId(c.ty.user_type()?.oid))));
            }
            Ddl::CreateObject(object) | Ddl::ReplaceObject(object) => {
                let known = self.ctx.snapshot.object(object.id()).map(signature_types).unwrap_or_default();
                let new = signature_types(object).into_iter().skip(known.len());
                types.extend(new.filter_map(|ty| Some(ObjectId(ty.user_type()?.oid))));
            }
            Ddl::AlterTable { .. } => {}
            _ => return Ok(()),
        }
        types.retain(|id| matches!(self.ctx.snapshot.object(*id), Some(Object::Type(_))));
        let ranges: Vec<ObjectId> = types.iter().filter_map(|id| self.governing_range(*id)).collect();
        types.into_iter().chain(ranges).try_for_each(|id| self.may_use(id, Privileges::USAGE))
    }

    pub(super) fn owner_of(&self, id: ObjectId) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        // A cast belongs to the owners of its types, whichever role has created it.
        if let Some(Object::Cast(cast)) = snapshot.object(id) {
            return self.may_define_cast(cast);
        }
        let who = self.resolver.authority();
        match snapshot.owned(id) {
            Some((kind, name, owner)) if !who.is(owner) => Err(must_be_owner(kind, name)),
            _ => Ok(()),
        }
    }

    pub(super) fn may_create(&self, id: ObjectId) -> Result<()> {
        match self.ctx.snapshot.database(self.ctx.database).filter(|_| id == SchemaId::TEMPORARY.into()) {
            Some(database) => self.may_use(database.id.into(), Privileges::TEMPORARY).map_err(|_| {
                let message =
                    format!("permission denied to create temporary tables in database \"{}\"", database.name);
                SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
            }),
            None => self.may_use(id, Privileges::CREATE),
        }
    }

    /// Refuses the indexes of new constraints without CREATE on their schema. Those that a change only rebuilds, or
    /// that an attached partition gets, need none.
    pub(super) fn may_create_indexes(&self, table: &TableRef, d: &Definition) -> Result<()> {
        if d.primary.is_none() && d.indexes.is_empty() {
            Ok(())
        } else {
            self.may_create(table.schema.into())
        }
    }

    /// Refuses a foreign key to a table that the role may not refer to. A partition needs no privilege for the
    /// keys that it gets from the table `above`.
    fn may_refer(&self, key: &NewForeignKey, above: Option<&TableRef>) -> Result<()> {
        let Some(parent) = &key.parent else { return Ok(()) };
        let columns: Vec<ColumnId> = key.referenced.iter().map(|o| parent.columns[*o].id).collect();
        let (who, snapshot, id) = (self.resolver.authority(), self.ctx.snapshot, parent.id.into());
        let may = who.may(snapshot, id, Part::Whole).has(Privileges::REFERENCES);
        let is_inherited = above.is_some_and(|above| {
            above.foreign_keys.iter().any(|own| own.parent == parent.id && own.referenced == columns)
        });
        if may || is_inherited || who.may_with_columns(snapshot, id, &columns, Privileges::REFERENCES) {
            return Ok(());
        }
        Err(permission_denied("table", &parent.name))
    }

    /// Refuses a new partition of another role's table, or one that inherits a trigger that the role could not create.
    fn may_add_partition(&self, parent: TableId) -> Result<()> {
        self.owner_of(parent.into())?;
        let snapshot = self.ctx.snapshot;
        let Some(parent) = snapshot.table(parent) else { return Ok(()) };
        for trigger in snapshot.triggers(parent).iter() {
            // A built-in function has no descriptor.
            if trigger.is_of_rows && snapshot.object(trigger.function).is_some() {
                self.may_use(trigger.function, Privileges::EXECUTE)?;
            }
        }
        Ok(())
    }

    /// Refuses a DROP of what is somebody else's. Who owns a schema may drop what is in it.
    pub(super) fn may_drop(&self, roots: &[ObjectId]) -> Result<()> {
        let who = self.resolver.authority();
        let snapshot = self.ctx.snapshot;
        for &id in roots {
            // A cast has its database's id in the place of a schema's.
            let schema = self.schema_of(id).filter(|schema| snapshot.schema_by_id(*schema).is_some());
            let in_own = schema.is_some_and(|schema| who.owns(snapshot, schema.into()));
            if !in_own {
                self.owner_of(id)?;
            }
        }
        Ok(())
    }

    /// Refuses a schema change that the role may not make. DROP has looked at its objects, GRANT and the statements about
    /// roles, owners and extensions at theirs.
    pub(super) fn permit(&self, ddl: &Ddl) -> Result<()> {
        let who = self.resolver.authority();
        if who.is_superuser() {
            return Ok(());
        }
        self.may_use_types(ddl)?;
        let denied = |message: &'static str| Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        let owns_index = |table: &TableRef, id: IndexId| {
            let name = table.index(id).map_or("", |i| i.name.as_str());
            if who.is(&table.owner) { Ok(()) } else { Err(must_be_owner("index", name)) }
        };
        match ddl {
            Ddl::CreateDatabase { .. } if !who.attributes.create_db => {
                denied("permission denied to create database")
            }
            Ddl::RenameDatabase { .. } if !who.attributes.create_db => {
                denied("permission denied to rename database")
            }
            Ddl::RenameDatabase { database, .. } | Ddl::DropDatabase { database, .. } => {
                self.owner_of((*database).into())
            }
            Ddl::CreateSchema { database, .. } => self.may_create((*database).into()),
            Ddl::RenameSchema { schema, .. } => {
                self.owner_of(schema.id.into())?;
                self.may_create(schema.database.into())
            }
            Ddl::Comment { object, .. } => self.owner_of(*object),
            Ddl::Regions { database, .. } => self.owner_of((*database).into()),
            Ddl::Locality { table: object, .. } | Ddl::Placement { object, part: Part::Whole, .. } => {
                self.owner_of(*object)?;
                self.may_move_family(TableId(object.0))
            }
            Ddl::Placement { object, .. } => self.owner_of(*object),
            Ddl::AlterDomain(altered) => self.owner_of(altered.before.id()),
            Ddl::AlterSequence { sequence, .. } => self.owner_of(sequence.head.id),
            Ddl::CreateObject(Object::Cast(cast)) => self.may_define_cast(cast),
            Ddl::CreateObject(object) => {
                let mut schemas =
                    [object.head().schema].into_iter().chain(super::range_type::multirange_schema(object));
                schemas.try_for_each(|schema| self.may_create(schema.into()))
            }
            Ddl::ReplaceObject(object) => {
                self.owner_of(object.id())?;
                let schema = object.head().schema;
                let old = self.ctx.snapshot.object(object.id()).map(Object::head);
                // As in PostgreSQL, a type is renamed without CREATE. An object of the database has no schema.
                let is_exempt = matches!(object, Object::Type(_)) || object.database().is_some();
                if old
                    .is_some_and(|old| old.schema == schema && (is_exempt || old.name == object.head().name))
                {
                    Ok(())
                } else {
                    self.may_create(schema.into())
                }
            }
            Ddl::CreateTable(table) | Ddl::CreateTableAs { table, .. } => {
                self.may_create(table.schema.into())?;
                let above = table.partition.as_ref().and_then(|(parent, _)| self.ctx.snapshot.table(*parent));
                table.foreign_keys.iter().try_for_each(|key| self.may_refer(key, above))?;
                table.partition.as_ref().map_or(Ok(()), |(parent, _)| self.may_add_partition(*parent))?;
                table.interleave.as_ref().map_or(Ok(()), |i| self.owner_of(i.parent.into()))
            }
            Ddl::Truncate { tables, restart, .. } => {
                tables.iter().try_for_each(|t| {
                    let may = who.may(self.ctx.snapshot, t.id.into(), Part::Whole);
                    // The privilege on a partitioned table covers its partitions, and that on a parent its children.
                    let mut parents = t.partition.iter().map(|p| &p.parent).chain(&t.notes.lineage.parents);
                    let is_covered = parents.any(|parent| tables.iter().any(|other| other.id == *parent));
                    let is_allowed = is_covered || may.has(Privileges::TRUNCATE);
                    if is_allowed { Ok(()) } else { Err(permission_denied(Securable::Table.word(), &t.name)) }
                })?;
                restart.iter().try_for_each(|sequence| self.owner_of(sequence.head.id))
            }
            Ddl::Refresh { table, .. } if self.may_use(table.id.into(), Privileges::MAINTAIN).is_ok() => {
                Ok(())
            }
            Ddl::CreateIndex { table, .. } | Ddl::Refresh { table, .. } => self.owner_of(table.id.into()),
            Ddl::DropIndex { indexes } => indexes
                .iter()
                .filter(|(t, _)| !who.owns(self.ctx.snapshot, t.schema.into()))
                .try_for_each(|(t, id)| owns_index(t, *id)),
            Ddl::RenameIndex { table, index, .. } => {
                owns_index(table, *index)?;
                self.may_create(table.schema.into())
            }
            Ddl::AlterTable { table, actions } => {
                // The owner of a partitioned table decides which partitions it has, also those of other roles.
                let is_for_parent = match actions.as_slice() {
                    [AlterAction::Detach { .. }] => true,
                    [AlterAction::LookAtRows { name, .. }] => name == DEFAULT_PARTITION_CHECK,
                    _ => false,
                };
                if !is_for_parent {
                    self.owner_of(table.id.into())?;
                }
                let above = actions.iter().find_map(|action| match action {
                    AlterAction::Attach { parent, .. } => Some(parent),
                    _ => None,
                });
                actions.iter().try_for_each(|action| match action {
                    AlterAction::SetSchema { schema } => self.may_create((*schema).into()),
                    AlterAction::RenameTable { .. } | AlterAction::SetIdentity { sequence: Some(_), .. } => {
                        self.may_create(table.schema.into())
                    }
                    AlterAction::AddColumn { column, .. } if column.sequence.is_some() => {
                        self.may_create(table.schema.into())
                    }
                    AlterAction::AddForeignKey(key) => self.may_refer(key, above),
                    AlterAction::Attach { parent, .. } => self.may_add_partition(parent.id),
                    AlterAction::Detach { parent } => self.owner_of(parent.id.into()),
                    _ => Ok(()),
                })
            }
            Ddl::Several(changes) => {
                // The owner of a partitioned table indexes other roles' partitions too. An index's expressions
                // read no table and write nothing, so they cannot use the rights of a partition's writers.
                let below: BTreeSet<TableId> = match changes.last() {
                    Some(Ddl::CreateIndex { table, .. }) if table.partitioning.is_some() => {
                        self.owner_of(table.id.into())?;
                        self.ctx
                            .snapshot
                            .partition_tree(table.id)
                            .into_iter()
                            .map(|partition| partition.id)
                            .collect()
                    }
                    _ => BTreeSet::new(),
                };
                changes.iter().try_for_each(|change| match change {
                    Ddl::CreateIndex { table, .. } if below.contains(&table.id) => Ok(()),
                    _ => self.permit(change),
                })
            }
            Ddl::Nothing
            | Ddl::Doubtful { .. }
            | Ddl::CreateDatabase { .. }
            | Ddl::Drop(_)
            | Ddl::DropOwned { .. }
            | Ddl::ChangeOwner { .. }
            | Ddl::Grant(_)
            | Ddl::Extensions { .. }
            | Ddl::Secure { .. }
            | Ddl::Triggers { .. }
            | Ddl::Hint { .. }
            | Ddl::Roles(_) => Ok(()),
        }
    }
}
