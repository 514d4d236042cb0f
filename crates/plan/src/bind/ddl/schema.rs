//! CREATE SCHEMA and ALTER SCHEMA.

use meridian_catalog::SchemaDesc;
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use crate::bind::At;
use crate::bind::resolver::undefined_schema;
use crate::ddl::Ddl;
use crate::parse::ddl::SchemaElement;
use crate::parse::{RoleName, TableName};

impl DdlBinder<'_> {
    pub(super) fn create_schema(
        &mut self,
        name: Option<&str>,
        owner: Option<&RoleName>,
        if_not_exists: bool,
        elements: &[SchemaElement],
    ) -> Result<Ddl> {
        let owner = owner.map(|owner| self.new_owner(owner)).transpose()?;
        let name = name.or(owner.as_deref()).unwrap_or_default().to_owned();
        if let Err(e) = self.check_schema_name(&name) {
            if if_not_exists && e.state == SqlState::DUPLICATE_SCHEMA {
                self.effects.tell(SqlState::DUPLICATE_SCHEMA, format!("{}, skipping", e.message));
                return Ok(Ddl::Nothing);
            }
            return Err(e);
        }
        let database = self.ctx.snapshot.database(self.ctx.database).map(|d| d.id).ok_or_else(|| {
            let message = format!("database \"{}\" does not exist", self.ctx.database);
            SqlError::new(SqlState::INVALID_CATALOG_NAME, message)
        })?;
        if let Some(other) =
            elements.iter().filter_map(|(_, schema)| schema.as_ref()).find(|other| **other != name)
        {
            let message =
                format!("CREATE specifies a schema ({other}) different from the one being created ({name})");
            return Err(SqlError::new(SqlState::INVALID_SCHEMA_DEFINITION, message));
        }
        let statements = elements.iter().map(|(statement, _)| statement.clone()).collect();
        let schema = Ddl::CreateSchema { database, name, owner, elements: statements };
        // Several changes share one transaction.
        Ok(if elements.is_empty() { schema } else { Ddl::Several(vec![schema]) })
    }

    /// Refuses a schema name that is reserved or taken.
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

    pub(super) fn rename_schema(&mut self, from: &TableName, to: &str) -> Result<Ddl> {
        let (old, name) = (from.parts.join("."), to.to_owned());
        let snapshot = self.ctx.snapshot;
        let found = snapshot.database(self.ctx.database).and_then(|d| snapshot.schema(d.id, &old));
        let Some(schema) = found else { return Err(undefined_schema(&old).at(from.position)) };
        self.check_schema_name(&name)?;
        Ok(Ddl::RenameSchema { schema: SchemaDesc::clone(schema), name })
    }
}
