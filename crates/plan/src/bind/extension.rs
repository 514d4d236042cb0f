//! CREATE EXTENSION and DROP EXTENSION.
//!
//! What an extension brings is there in every database, or nowhere. That one was made is remembered, for catalogs and dumps to tell;
//! one that is not there is refused by its name.

use std::collections::BTreeMap;

use meridian_catalog::{EXTENSIONS, Extension, ObjectId, SchemaId, TableId, extension_of_type};
use meridian_datum::func::{SetDef, all_set_functions, extension_of_function};
use meridian_datum::inverted::Class;
use meridian_datum::{DataType, FunctionDef, ResolvedFunction, Result, SqlError, SqlState, lookup_operator};
use sqlparser::ast;

use super::schema::undefined_schema;
use super::{At, Binder, name_of, pos};
use crate::ddl::Ddl;

const DROP_HINT: &str = "Drop the objects first. DROP EXTENSION without CASCADE lists them.";

impl Binder<'_> {
    pub(super) fn create_extension(&mut self, c: &ast::CreateExtension) -> Result<Ddl> {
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
            self.notices.push(format!("{message}, skipping"));
            return Ok(Ddl::Nothing);
        }
        made.insert(name, self.extension_schema(c.schema.as_ref())?);
        self.have_extensions(made)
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

    /// Whether the session's database has a built-in type: those of extensions have to be made, in the schema that is named or in
    /// one of the search path.
    pub(super) fn has_type(&self, ty: &DataType, schema: Option<&str>) -> bool {
        let Some(extension) = extension_of_type(ty).filter(|_| !self.is_fixed()) else { return true };
        let snapshot = self.ctx.snapshot;
        let made = snapshot.extension_schema(self.ctx.database, extension);
        let Some(own) = made.and_then(|id| snapshot.schema_by_id(id)) else { return false };
        schema.map_or_else(|| self.ctx.search_path.contains(&own.name), |schema| own.name == schema)
    }

    /// Whether a text is bound that means the same in every session. What it names was there when it was stored.
    fn is_fixed(&self) -> bool {
        self.ctx.database.is_empty()
    }

    pub(super) fn has_extension(&self, extension: &Extension) -> bool {
        self.is_fixed()
            || extension.oid.is_some()
            || self.ctx.snapshot.extension_schema(self.ctx.database, extension).is_some()
    }

    /// Whether the session's database has a function or an operator. Stored expressions keep what they were made with.
    pub(super) fn has_function(&self, def: &FunctionDef) -> bool {
        let is_its = |e: &&Extension| e.name == def.extension;
        def.extension.is_empty()
            || self.stored.is_some()
            || EXTENSIONS.iter().find(is_its).is_some_and(|e| self.has_extension(e))
    }

    /// Refuses an operator that does not lie in the schema that is named: those of extensions lie where these were made.
    pub(super) fn check_operator_schema(
        &self,
        schema: &str,
        symbol: &str,
        [left, right]: [&DataType; 2],
    ) -> Result<()> {
        let found = lookup_operator(symbol, Some(left), right)?;
        let extension = extension_of_operator(&found);
        let snapshot = self.ctx.snapshot;
        let made = extension.and_then(|e| snapshot.extension_schema(self.ctx.database, e));
        if made.and_then(|id| snapshot.schema_by_id(id)).is_some_and(|own| own.name == schema) {
            return Ok(());
        }
        let types = [left, right].map(DataType::without_modifier);
        let message = format!("operator does not exist: {} {schema}.{symbol} {}", types[0], types[1]);
        Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message).with_hint(
            "No operator matches the given name and argument types. You might need to add explicit type casts.",
        ))
    }

    /// Refuses an operator class of an extension that was not made.
    pub(super) fn check_class(&self, class: Option<u32>) -> Result<()> {
        let Some(class) = class.and_then(Class::by_oid) else { return Ok(()) };
        let extension = class.extension().and_then(|oid| EXTENSIONS.iter().find(|e| e.object == oid));
        if extension.is_none_or(|extension| self.has_extension(extension)) {
            return Ok(());
        }
        let message = format!("operator class \"{}\" does not exist for access method \"gin\"", class.name);
        Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
    }

    /// Whether a name of a function is that of an extension that was not made. Users may give it to their own.
    pub(super) fn is_free_name(&self, name: &str) -> bool {
        let of_function = extension_of_function(name);
        let extension =
            extension_of_rows(name).or_else(|| EXTENSIONS.iter().find(|e| Some(e.name) == of_function));
        extension.is_some_and(|e| !self.has_extension(e))
    }

    fn made_extensions(&self) -> BTreeMap<String, SchemaId> {
        let database = self.ctx.snapshot.database(self.ctx.database);
        database.map(|d| d.notes.extensions.clone()).unwrap_or_default()
    }

    fn have_extensions(&self, extensions: BTreeMap<String, SchemaId>) -> Result<Ddl> {
        let database = self.ctx.snapshot.database(self.ctx.database);
        let database = database.ok_or_else(|| SqlError::internal("the session's database is there"))?.id;
        Ok(Ddl::Extensions { database, extensions })
    }

    pub(super) fn drop_extensions(&mut self, d: &ast::DropExtension) -> Result<Ddl> {
        let mut made = self.made_extensions();
        let mut gone = Vec::new();
        for ident in &d.names {
            let name = name_of(ident);
            if EXTENSIONS.iter().any(|e| e.name == name && e.oid.is_some()) {
                let message = format!("cannot drop extension {name} because the database system requires it");
                return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
            }
            if made.remove(&name).is_some() {
                let extension = EXTENSIONS.iter().find(|e| e.name == name);
                gone.extend(extension.map(|e| ObjectId(e.object)));
                continue;
            }
            let message = format!("extension \"{name}\" does not exist");
            if !d.if_exists {
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
            }
            self.notices.push(format!("{message}, skipping"));
        }
        let cascade = matches!(d.cascade_or_restrict, Some(ast::ReferentialAction::Cascade));
        if let Err(error) = self.with_users(&gone, false) {
            let message = "DROP EXTENSION ... CASCADE of what other objects depend on";
            return Err(if cascade { SqlError::unsupported(message).with_hint(DROP_HINT) } else { error });
        }
        if made == self.made_extensions() { Ok(Ddl::Nothing) } else { self.have_extensions(made) }
    }

    /// Whether something lies in the session's database. What extensions bring is in each of them.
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

fn extension_of_operator(operator: &ResolvedFunction) -> Option<&'static Extension> {
    let by_name = EXTENSIONS.iter().find(|e| e.name == operator.def.extension);
    // Operators on arrays of an extension's type are built in.
    let is_on_arrays = operator.arg_types.iter().any(|ty| ty.is_array() && ty.extension().is_some());
    by_name.or_else(|| operator.arg_types.iter().find_map(extension_of_type).filter(|_| !is_on_arrays))
}

/// The symbol of a built-in infix operator in stored SQL.
pub(super) fn stored_operator(symbol: &str, left: &DataType, right: &DataType) -> String {
    let extension =
        lookup_operator(symbol, Some(left), right).ok().and_then(|found| extension_of_operator(&found));
    extension.map_or_else(|| symbol.to_owned(), |extension| extension.marked(symbol))
}

/// The extension that a set-returning function comes from.
pub(super) fn extension_of_rows(name: &str) -> Option<&'static Extension> {
    let of_type = |def: &SetDef| def.args.iter().find_map(|ty| extension_of_type(&ty.data_type()?));
    let mut sets = all_set_functions().filter(|def| def.name == name).map(of_type);
    sets.next().flatten().filter(|_| sets.all(|e| e.is_some()))
}
