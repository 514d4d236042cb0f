//! CREATE EXTENSION and DROP EXTENSION.
//!
//! All extensions are built in. These statements only record which ones a database has, and in which schema.

use std::collections::BTreeMap;

use meridian_catalog::{
    AccessMethod, EXTENSIONS, Extension, ObjectId, PG_CRON, SchemaId, TableId, must_be_owner,
};
use meridian_datum::inverted::Class;
use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast;

use super::DdlBinder;
use crate::bind::resolver::undefined_schema;
use crate::bind::{At, name_of, pos};
use crate::ddl::{Ddl, Dropped};
use crate::parse::ddl::{CreateExtension, DropObjects};

const DROP_HINT: &str = "Drop the objects first. DROP EXTENSION without CASCADE lists them.";

impl DdlBinder<'_> {
    pub(super) fn create_extension(&mut self, c: &CreateExtension) -> Result<Ddl> {
        let name = name_of(&c.name);
        let Some(extension) = EXTENSIONS.iter().find(|e| e.name == name) else {
            let there: Vec<&str> = EXTENSIONS.iter().map(|e| e.name).collect();
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!("extension \"{name}\" is not available"),
            )
            .with_hint(format!("These are built in: {}.", there.join(", ")))
            .at(pos(c.name.span)));
        };
        let mut made = self.made_extensions();
        if extension.oid.is_some() || made.contains_key(&name) {
            let message = format!("extension \"{name}\" already exists");
            if !c.if_not_exists {
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
            self.effects.tell(SqlState::DUPLICATE_OBJECT, format!("{message}, skipping"));
            return Ok(Ddl::Nothing);
        }
        let schema = match &c.schema {
            // Its objects lie in the schema `cron` wherever it is made, and newer dumps make it in `pg_catalog`.
            // So do dumps with adminpack, which has no objects.
            Some(schema)
                if [PG_CRON, "adminpack"].contains(&name.as_str()) && name_of(schema) == "pg_catalog" =>
            {
                Some(ast::Ident::new("public"))
            }
            schema => schema.clone(),
        };
        self.may_change_cron(&name)?;
        if let Some(database) = self.ctx.snapshot.database(self.ctx.database) {
            self.may_create(database.id.into())?;
        }
        let schema = self.extension_schema(schema.as_ref())?;
        if let Some(required) = extension.requires().filter(|required| !made.contains_key(*required)) {
            if !c.cascade {
                let message = format!("required extension \"{required}\" is not installed");
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message)
                    .with_hint("Use CREATE EXTENSION ... CASCADE to install required extensions too."));
            }
            self.effects.notices.push(format!("installing required extension \"{required}\""));
            made.insert(required.to_owned(), schema);
        }
        if name == "adminpack" {
            let message =
                "extension \"adminpack\" has no functions here, because SQL can't reach the files of a node";
            self.effects.tell(SqlState::WARNING, message.to_owned());
        }
        made.insert(name, schema);
        self.have_extensions(made)
    }

    /// An extension of the database that the role may change.
    fn own_extension(&self, name: &str) -> Result<&'static Extension> {
        let found = EXTENSIONS
            .iter()
            .find(|e| e.name == name && (e.oid.is_some() || self.made_extensions().contains_key(name)));
        let extension = found.ok_or_else(|| {
            SqlError::new(SqlState::UNDEFINED_OBJECT, format!("extension \"{name}\" does not exist"))
        })?;
        let owner = self.ctx.snapshot.extension_owner(self.ctx.database, extension);
        if self.resolver.authority().is_member(owner) {
            Ok(extension)
        } else {
            Err(must_be_owner("extension", name))
        }
    }

    /// Extensions are built in, so each has its only version already.
    pub(super) fn update_extension(&mut self, name: &str, version: Option<&str>) -> Result<Ddl> {
        let own = self.own_extension(name)?.version;
        if let Some(other) = version.filter(|version| *version != own) {
            return Err(SqlError::invalid_parameter(format!(
                "extension \"{name}\" has no update path from version \"{own}\" to version \"{other}\""
            )));
        }
        self.effects.notices.push(format!("version \"{own}\" of extension \"{name}\" is already installed"));
        Ok(Ddl::Nothing)
    }

    pub(super) fn move_extension(&mut self, name: &str, schema: &ast::Ident) -> Result<Ddl> {
        let has_objects =
            name == PG_CRON || !self.ctx.snapshot.library_members(self.ctx.database, name).is_empty();
        if self.own_extension(name)?.oid.is_some() || has_objects {
            return Err(SqlError::unsupported(format!("SET SCHEMA of the extension {name}")));
        }
        let (schema, mut made) = (self.extension_schema(Some(schema))?, self.made_extensions());
        self.may_create(schema.into())?;
        made.insert(name.to_owned(), schema);
        self.have_extensions(made)
    }

    /// The owner of pg_cron's tables can run statements as any role.
    fn may_change_cron(&self, extension: &str) -> Result<()> {
        if extension != PG_CRON || self.resolver.authority().is_superuser() {
            return Ok(());
        }
        Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, "permission denied for extension \"pg_cron\"")
            .with_hint("Must be superuser to create or drop this extension."))
    }

    /// Refuses to drop an object that an extension's script has made, unless the extension goes too.
    pub(super) fn keep_members(&self, dropped: &Dropped) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let is_dropped = |id: &ObjectId| {
            dropped.schemas.iter().any(|schema| schema.0 == id.0)
                || dropped.tables.iter().any(|table| table.id.0 == id.0)
                || dropped.objects.iter().any(|object| object.id() == *id)
        };
        for (extension, schema) in self.made_extensions() {
            let member = snapshot.library_members(self.ctx.database, &extension).into_iter().find(is_dropped);
            if let Some(id) = member.filter(|_| !dropped.schemas.contains(&schema)) {
                let member = self.describe((id, meridian_catalog::Part::Whole));
                let message = format!("cannot drop {member} because extension {extension} requires it");
                return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .with_hint(format!("You can drop extension {extension} instead.")));
            }
        }
        let member = snapshot.cron(self.ctx.database).and_then(|cron| cron.members().find(is_dropped));
        let Some((kind, name, _)) = member.and_then(|id| snapshot.owned(id)) else { return Ok(()) };
        let schema = if name == "cron" { "" } else { "cron." };
        let message = format!("cannot drop {kind} {schema}{name} because extension pg_cron requires it");
        Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .with_hint("You can drop extension pg_cron instead."))
    }

    fn extension_schema(&self, named: Option<&ast::Ident>) -> Result<SchemaId> {
        let (snapshot, database) = (self.ctx.snapshot, self.ctx.database);
        let found = match named {
            Some(schema) => snapshot.database(database).and_then(|d| snapshot.schema(d.id, &name_of(schema))),
            None => snapshot.creation_schema(database, self.ctx.search_path, self.ctx.user),
        };
        found.map(|schema| schema.id).ok_or_else(|| match named {
            Some(schema) => undefined_schema(&name_of(schema)),
            None => SqlError::new(SqlState::INVALID_SCHEMA_NAME, "no schema has been selected to create in"),
        })
    }

    /// Refuses an operator class whose extension has not been created.
    pub(super) fn check_class(&self, method: AccessMethod, named: Option<u32>, ty: &DataType) -> Result<()> {
        let Some(class) = named.map_or_else(|| Class::default_of(method.inverted()?, ty), Class::by_oid)
        else {
            return Ok(());
        };
        let extension = class.extension().and_then(|oid| EXTENSIONS.iter().find(|e| e.object == oid));
        if extension.is_none_or(|extension| self.resolver.has_extension(extension)) {
            return Ok(());
        }
        if named.is_none() {
            return Err(super::access_method::no_default_class(method, ty));
        }
        let message = format!(
            "operator class \"{}\" does not exist for access method \"{}\"",
            class.name,
            method.name()
        );
        Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
    }

    fn made_extensions(&self) -> BTreeMap<String, SchemaId> {
        let database = self.ctx.snapshot.database(self.ctx.database);
        database.map(|d| d.notes.extensions.clone()).unwrap_or_default()
    }

    pub(super) fn extensions_in(&self, schema: SchemaId) -> Vec<&'static Extension> {
        let made = self.made_extensions();
        EXTENSIONS.iter().filter(|e| made.get(e.name) == Some(&schema)).collect()
    }

    /// Refuses to drop extensions with their schemas while they have users that do not go anyway.
    pub(super) fn refuse_other_users(&mut self, extensions: &[&Extension], dropped: &Dropped) -> Result<()> {
        let size = |of: &Dropped| (of.tables.len(), of.objects.len(), of.parts.len());
        for extension in extensions {
            let roots = [dropped.roots.as_slice(), &[ObjectId(extension.object)]].concat();
            if !self.with_users(&roots, true).is_ok_and(|all| size(&all) == size(dropped)) {
                let what = format!(
                    "dropping the schema of the extension {}, which other schemas use,",
                    extension.name
                );
                return Err(SqlError::unsupported(what).with_hint(DROP_HINT));
            }
        }
        Ok(())
    }

    fn have_extensions(&self, extensions: BTreeMap<String, SchemaId>) -> Result<Ddl> {
        let database = self.ctx.snapshot.database(self.ctx.database);
        let database = database.ok_or_else(|| SqlError::internal("the session's database is there"))?.id;
        Ok(Ddl::Extensions { database, extensions })
    }

    pub(super) fn drop_extensions(&mut self, d: &DropObjects) -> Result<Ddl> {
        let mut made = self.made_extensions();
        let mut gone = Vec::new();
        for name in &d.names {
            let name = name.parts.join(".");
            if EXTENSIONS.iter().any(|e| e.name == name && e.oid.is_some()) {
                let message = format!("cannot drop extension {name} because the database system requires it");
                return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
            }
            if made.remove(&name).is_some() {
                self.may_change_cron(&name)?;
                let extension = self.own_extension(&name)?;
                gone.push(ObjectId(extension.object));
                gone.extend(extension.trigger_function());
                continue;
            }
            let message = format!("extension \"{name}\" does not exist");
            if !d.if_exists {
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
            }
            self.effects.notices.push(format!("{message}, skipping"));
        }
        for user in EXTENSIONS {
            let lacking =
                user.requires().filter(|name| made.contains_key(user.name) && !made.contains_key(*name));
            let Some(required) = lacking else { continue };
            if !d.cascade {
                let message = format!("cannot drop extension {required} because other objects depend on it");
                return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .with_detail(format!("extension {} depends on extension {required}", user.name))
                    .with_hint("Use DROP ... CASCADE to drop the dependent objects too."));
            }
            self.effects.notices.push(format!("drop cascades to extension {}", user.name));
            made.remove(user.name);
            gone.push(ObjectId(user.object));
        }
        if let Err(error) = self.with_users(&gone, false) {
            let message = "DROP EXTENSION ... CASCADE of what other objects depend on";
            return Err(if d.cascade { SqlError::unsupported(message).with_hint(DROP_HINT) } else { error });
        }
        if made == self.made_extensions() { Ok(Ddl::Nothing) } else { self.have_extensions(made) }
    }

    /// `true` if the object is in the session's database. Built-in objects are in every database.
    pub(super) fn is_here(&self, ObjectId(id): ObjectId) -> bool {
        let snapshot = self.ctx.snapshot;
        let database = match (snapshot.table(TableId(id)), snapshot.object(ObjectId(id))) {
            (Some(table), _) => snapshot.schema_by_id(table.schema).map(|s| s.database),
            (None, Some(object)) => snapshot.database_of(object),
            (None, None) => return true,
        };
        let database = database.and_then(|id| snapshot.database_by_id(id));
        database.is_some_and(|database| database.name == self.ctx.database)
    }
}
