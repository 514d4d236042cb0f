//! ALTER ... OWNER TO, REASSIGN OWNED and DROP OWNED.

use meridian_catalog::{
    Bond, Object, ObjectId, Part, Privileges, RoleDesc, SchemaId, must_be_owner, permission_denied,
};
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use crate::ddl::{Ddl, Dropped};
use crate::parse::{OwnerSyntax, RoleName, Subject};

impl DdlBinder<'_> {
    pub(super) fn owner_statement(&mut self, s: &OwnerSyntax) -> Result<Ddl> {
        match s {
            OwnerSyntax::Alter { of, if_exists, to } => self.alter_owner(of, *if_exists, to),
            OwnerSyntax::Reassign { from, to } => {
                let to = self.role(to)?;
                let who = self.resolver.authority();
                let mut objects = Vec::new();
                let mut roles = Vec::new();
                for from in from {
                    let from = self.role(from)?;
                    if !who.is_member(from.id) || !who.is_member(to.id) {
                        let message = "permission denied to reassign objects";
                        return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
                    }
                    objects.extend(self.owned_here(&from));
                    roles.push(from.id);
                }
                objects.iter().try_for_each(|id| self.check_event_trigger_owner(*id, &to))?;
                // As in PostgreSQL, relations and types pass without CREATE on their schema.
                for &id in objects.iter().filter(|_| !who.is_superuser()) {
                    if let Some(
                        Object::Routine(_)
                        | Object::Operator(_)
                        | Object::Collation(_)
                        | Object::Statistics(_)
                        | Object::TextSearch(_),
                    ) = self.ctx.snapshot.object(id)
                        && self.schema_of(id).is_some_and(|schema| !objects.contains(&schema.into()))
                    {
                        self.check_new_owner(id, &to)?;
                    }
                }
                Ok(Ddl::ChangeOwner { from: roles, objects, owner: to.name.clone() })
            }
            OwnerSyntax::Drop { of, cascade } => self.drop_owned(of, *cascade),
        }
    }

    fn alter_owner(&mut self, of: &Subject, if_exists: bool, to: &RoleName) -> Result<Ddl> {
        // ALTER TABLE takes views and sequences, too.
        let found = match of.kind {
            "TABLE" => self.relation_of_any_kind(&of.name),
            _ => self.subject(of, "OWNER TO of a").map(|(id, _)| id),
        };
        let id = match found {
            Ok(id) => id,
            Err(e) if if_exists && e.state == SqlState::UNDEFINED_TABLE => {
                self.effects.notices.push(format!("{}, skipping", e.message));
                return Ok(Ddl::Nothing);
            }
            Err(e) => return Err(e),
        };
        if self.governing_range(id).is_some() {
            let message = format!("cannot alter multirange type {}", of.name.last());
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                .with_hint("You can alter its range type, which will alter the multirange type as well."));
        }
        let to = self.role(to)?;
        self.check_event_trigger_owner(id, &to)?;
        let snapshot = self.ctx.snapshot;
        if snapshot.owned(id).is_some_and(|(.., owner)| owner == to.name) {
            self.owner_of(id)?;
            self.effects.guarded.push(id);
            return Ok(Ddl::Nothing);
        }
        self.check_new_owner(id, &to)?;
        // A column's sequence belongs to the table's owner.
        let parts = snapshot.users(id).iter().filter(|user| user.bond != Bond::Normal);
        let parts = parts.filter(|user| user.from.1 == Part::Whole).map(|user| user.from.0);
        // Partitions and statistics keep their own owners.
        let parts = parts
            .filter(|part| {
                snapshot.table(meridian_catalog::TableId(part.0)).is_none_or(|t| t.partition.is_none())
            })
            .filter(|part| !matches!(snapshot.object(*part), Some(meridian_catalog::Object::Statistics(_))));
        Ok(changed(std::iter::once(id).chain(parts).collect(), &to.name))
    }

    /// The owner that a statement gives to what it makes.
    pub(super) fn new_owner(&self, name: &RoleName) -> Result<String> {
        let owner = self.role(name)?;
        self.resolver.authority().check_gives_to(self.ctx.snapshot, &owner.name, self.postgres_version())?;
        Ok(owner.name.clone())
    }

    /// Who gives something away must own it, and must be able to own it under the new name.
    fn check_new_owner(&self, id: ObjectId, to: &RoleDesc) -> Result<()> {
        let who = self.resolver.authority();
        if who.is_superuser() {
            return Ok(());
        }
        let snapshot = self.ctx.snapshot;
        let (kind, name, owner) = snapshot.owned(id).unwrap_or_default();
        if !who.is(owner) {
            return Err(must_be_owner(kind, name));
        }
        who.check_gives_to(snapshot, &to.name, self.postgres_version())?;
        if let Some(schema) = snapshot.schema_by_id(SchemaId(id.0)) {
            return self.may_create(schema.database.into());
        }
        if snapshot.database_by_id(meridian_catalog::DatabaseId(id.0)).is_some() && !who.attributes.create_db
        {
            let message = "permission denied to change owner of database";
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        if let Some(schema) = self.schema_of(id) {
            let owner = meridian_catalog::Authority::of(snapshot, &to.name, self.ctx.database, true);
            if let Some(Object::Publication(publication)) = snapshot.object(id) {
                if !owner.may(snapshot, publication.database().into(), Part::Whole).has(Privileges::CREATE) {
                    return Err(permission_denied("database", self.ctx.database));
                }
                if (publication.all_tables || !publication.schemas.is_empty()) && !owner.is_superuser() {
                    let message = format!(
                        "permission denied to change owner of publication \"{}\"",
                        publication.head.name
                    );
                    return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
                        .with_hint("The owner of a FOR ALL TABLES or FOR TABLES IN SCHEMA publication must be a superuser."));
                }
                return Ok(());
            }
            if !owner.may(snapshot, schema.into(), Part::Whole).has(Privileges::CREATE) {
                let name = snapshot.schema_by_id(schema).map_or("", |s| s.name.as_str());
                return Err(permission_denied("schema", name));
            }
        }
        Ok(())
    }

    /// The schema in which a table or another object lies.
    pub(super) fn schema_of(&self, id: ObjectId) -> Option<SchemaId> {
        let snapshot = self.ctx.snapshot;
        let table = snapshot.table(meridian_catalog::TableId(id.0)).map(|t| t.schema);
        table.or_else(|| snapshot.object(id).map(|o| o.head().schema))
    }

    /// What a role owns in the current database, and the databases that it owns.
    fn owned_here(&self, role: &RoleDesc) -> Vec<ObjectId> {
        let snapshot = self.ctx.snapshot;
        let here = snapshot.database(self.ctx.database).map(|d| d.id);
        let is_here = |id: SchemaId| snapshot.schema_by_id(id).map(|s| s.database) == here;
        let databases = snapshot.databases().filter(|d| d.owner == role.name).map(|d| d.id.into());
        let schemas = snapshot.schemas().filter(|s| s.owner == role.name && Some(s.database) == here);
        let tables = snapshot.tables().filter(|t| t.owner == role.name && is_here(t.schema));
        let is_theirs =
            |o: &&Object| o.head().owner == role.name && here.is_some() && snapshot.database_of(o) == here;
        let objects = snapshot.objects().filter(is_theirs);
        let schemas = schemas.map(|s| s.id.into());
        databases.chain(schemas).chain(tables.map(|t| t.id.into())).chain(objects.map(|o| o.id())).collect()
    }

    fn drop_owned(&mut self, of: &[RoleName], cascade: bool) -> Result<Ddl> {
        let who = self.resolver.authority();
        let (mut roots, mut schemas, mut roles) = (Vec::new(), Vec::new(), Vec::new());
        for name in of {
            let role = self.role(name)?;
            if !who.is_member(role.id) {
                let message = "permission denied to drop objects";
                return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
            }
            for id in self.owned_here(&role) {
                if let Some(schema) = self.ctx.snapshot.schema_by_id(SchemaId(id.0)) {
                    schemas.push(schema.id);
                } else if self.schema_of(id).is_some() {
                    roots.push(id);
                }
            }
            roles.push(role.id);
        }
        let mut dropped = self.with_users(&roots, cascade)?;
        let inside = |id: SchemaId| {
            let tables = self.ctx.snapshot.tables_in(id).map(|t| t.id.into());
            tables.chain(self.ctx.snapshot.objects_in(id).map(|o| o.id()))
        };
        let is_dropped = |dropped: &Dropped, id: &ObjectId| {
            dropped.tables.iter().any(|t| ObjectId::from(t.id) == *id)
                || dropped.objects.iter().any(|o| o.id() == *id)
        };
        let left: Vec<ObjectId> =
            schemas.iter().flat_map(|id| inside(*id)).filter(|id| !is_dropped(&dropped, id)).collect();
        if let Some(first) = left.first() {
            if !cascade {
                let message = "cannot drop desired object(s) because other objects depend on them";
                return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .with_detail(format!("{} is in a schema of theirs", self.describe((*first, Part::Whole))))
                    .with_hint("Use DROP ... CASCADE to drop the dependent objects too."));
            }
            roots.extend(left);
            dropped = self.with_users(&roots, true)?;
        }
        let extensions: Vec<_> = schemas.iter().flat_map(|id| self.extensions_in(*id)).collect();
        let told = self.effects.notices.len();
        if !cascade && !extensions.is_empty() {
            roots.extend(extensions.iter().map(|extension| ObjectId(extension.object)));
            self.with_users(&roots, false)?;
        }
        self.refuse_other_users(&extensions, &dropped)?;
        self.effects.notices.truncate(told);
        let snapshot = self.ctx.snapshot;
        // Publications name schemas, too.
        let members = schemas.iter().flat_map(|id| snapshot.users((*id).into())).map(|user| user.from);
        let members: Vec<_> = members.filter(|(id, _)| !is_dropped(&dropped, id)).collect();
        dropped.parts.extend(members);
        dropped.parts.sort_unstable();
        dropped.schemas = schemas;
        let tables = snapshot.tables().map(|t| (ObjectId::from(t.id), &t.notes));
        let mut all = tables.chain(snapshot.objects().map(|o| (o.id(), &o.head().notes)));
        let is_temporary = all.any(|(id, notes)| {
            id.is_temporary() && (is_dropped(&dropped, &id) || roles.iter().any(|role| notes.mention(*role)))
        });
        Ok(Ddl::DropOwned { dropped, members: self.without_grants_by(&roles), roles, is_temporary })
    }
}

fn changed(objects: Vec<ObjectId>, owner: &str) -> Ddl {
    if objects.is_empty() {
        Ddl::Nothing
    } else {
        Ddl::ChangeOwner { objects, owner: owner.to_owned(), from: Vec::new() }
    }
}
