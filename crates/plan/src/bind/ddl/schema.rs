//! CREATE SCHEMA and ALTER SCHEMA.

use meridian_catalog::SchemaDesc;
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast;

use super::DdlBinder;
use crate::bind::resolver::undefined_schema;
use crate::bind::{At, name_of, names_of, pos, position_of};
use crate::ddl::Ddl;
use crate::parse::RoleName;

impl DdlBinder<'_> {
    pub(super) fn create_schema(&mut self, name: &ast::SchemaName, if_not_exists: bool) -> Result<Ddl> {
        let (name, owner) = match name {
            ast::SchemaName::Simple(name) => (Some(name), None),
            ast::SchemaName::UnnamedAuthorization(owner) => (None, Some(owner)),
            ast::SchemaName::NamedAuthorization(name, owner) => (Some(name), Some(owner)),
        };
        let owner = owner.map(|owner| self.new_owner(&role_word(owner))).transpose()?;
        let name = match name {
            Some(name) => names_of(name)?.pop().unwrap_or_default(),
            // It is called like its owner.
            None => owner.clone().unwrap_or_default(),
        };
        if let Err(e) = self.check_schema_name(&name) {
            if if_not_exists && e.state == SqlState::DUPLICATE_SCHEMA {
                self.effects.notices.push(format!("{}, skipping", e.message));
                return Ok(Ddl::Nothing);
            }
            return Err(e);
        }
        let database = self.ctx.snapshot.database(self.ctx.database).map(|d| d.id).ok_or_else(|| {
            let message = format!("database \"{}\" does not exist", self.ctx.database);
            SqlError::new(SqlState::INVALID_CATALOG_NAME, message)
        })?;
        Ok(Ddl::CreateSchema { database, name, owner })
    }

    /// Whether a schema can have this name.
    fn check_schema_name(&self, name: &str) -> Result<()> {
        if name.starts_with("pg_") {
            let message = format!("unacceptable schema name \"{name}\"");
            return Err(SqlError::new(SqlState::RESERVED_NAME, message)
                .with_detail("The prefix \"pg_\" is reserved for system schemas."));
        }
        if self.ctx.snapshot.has_schema(self.ctx.database, name) {
            let message = format!("schema \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_SCHEMA, message));
        }
        Ok(())
    }

    pub(super) fn alter_schema(&mut self, a: &ast::AlterSchema) -> Result<Ddl> {
        let [ast::AlterSchemaOperation::Rename { name: new }] = a.operations.as_slice() else {
            let what: Vec<String> = a.operations.iter().map(ToString::to_string).collect();
            return Err(SqlError::unsupported(format!("ALTER SCHEMA {}", what.join(" "))));
        };
        if a.if_exists {
            return Err(SqlError::unsupported("ALTER SCHEMA IF EXISTS"));
        }
        let (old, name) = (names_of(&a.name)?.join("."), names_of(new)?.join("."));
        let snapshot = self.ctx.snapshot;
        let found = snapshot.database(self.ctx.database).and_then(|d| snapshot.schema(d.id, &old));
        let Some(schema) = found else { return Err(undefined_schema(&old).at(position_of(&a.name))) };
        self.check_schema_name(&name)?;
        Ok(Ddl::RenameSchema { schema: SchemaDesc::clone(schema), name })
    }
}

/// A role that sqlparser has read as a name.
fn role_word(ident: &ast::Ident) -> RoleName {
    match ident.value.to_ascii_uppercase().as_str() {
        "CURRENT_USER" | "CURRENT_ROLE" if ident.quote_style.is_none() => RoleName::Current,
        "SESSION_USER" if ident.quote_style.is_none() => RoleName::Session,
        _ => RoleName::Named(name_of(ident), pos(ident.span)),
    }
}
