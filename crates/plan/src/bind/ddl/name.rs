//! Chooses the schema of a new object, and names for unnamed indexes and constraints.

use meridian_catalog::SchemaId;
pub(super) use meridian_catalog::choose_name;
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use crate::bind::At;
use crate::bind::resolver::undefined_schema;
use crate::ddl::{AlterAction, Ddl};

impl DdlBinder<'_> {
    /// The schema and the unqualified name of a new object.
    pub(super) fn place_of(&self, parts: &[String]) -> Result<(SchemaId, String)> {
        let ctx = self.ctx;
        let (schema, relation) = match parts {
            [r] => (None, r),
            [s, r] => (Some(s), r),
            [d, s, r] if d == ctx.database => (Some(s), r),
            _ => {
                let full = parts.join(".");
                return Err(SqlError::unsupported(format!("cross-database reference to \"{full}\"")));
            }
        };
        let found = match schema {
            Some(s) if s == "pg_temp" => return Ok((SchemaId::TEMPORARY, relation.clone())),
            None if ctx.search_path.first().is_some_and(|s| s == "pg_temp") => {
                return Ok((SchemaId::TEMPORARY, relation.clone()));
            }
            None => ctx.snapshot.creation_schema(ctx.database, ctx.search_path, ctx.user),
            Some(s) => ctx.snapshot.database(ctx.database).and_then(|d| ctx.snapshot.schema(d.id, s)),
        };
        match (found, schema) {
            (Some(s), _) => Ok((s.id, relation.clone())),
            (None, None) => {
                let message = "no schema has been selected to create in";
                Err(SqlError::new(SqlState::INVALID_SCHEMA_NAME, message))
            }
            (None, Some(s)) if ctx.snapshot.has_schema(ctx.database, s) => {
                let message = format!("permission denied for schema {s}");
                Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
            }
            (None, Some(s)) => Err(undefined_schema(s)),
        }
    }

    /// Like [`Self::place_of`], for a relation declared TEMPORARY.
    pub(super) fn temporary_relation(&self, parts: &[String], at: u32) -> Result<(SchemaId, String)> {
        let mut parts = parts.to_vec();
        let relation = parts.pop().unwrap_or_default();
        let is_ours = |schema: &String| {
            let own = self.ctx.snapshot.schema_by_id(SchemaId::TEMPORARY);
            schema == "pg_temp" || own.is_some_and(|own| own.name == *schema)
        };
        if !parts.iter().all(is_ours) {
            let message = "cannot create temporary relation in non-temporary schema";
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message).at(at));
        }
        Ok((SchemaId::TEMPORARY, relation))
    }

    /// Refuses SET SCHEMA into or out of the temporary schema. An object's id decides whether it outlives its session.
    pub(super) fn refuse_temporary_move(&self, ddl: &Ddl) -> Result<()> {
        let crosses =
            |from: SchemaId, to: SchemaId| (from == SchemaId::TEMPORARY) != (to == SchemaId::TEMPORARY);
        let is_moved = match ddl {
            Ddl::AlterTable { table, actions } => actions
                .iter()
                .any(|a| matches!(a, AlterAction::SetSchema { schema } if crosses(table.schema, *schema))),
            Ddl::ReplaceObject(new) => self
                .ctx
                .snapshot
                .object(new.id())
                .is_some_and(|old| crosses(old.head().schema, new.head().schema)),
            _ => false,
        };
        if is_moved {
            let message = "cannot move objects into or out of temporary schemas";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(())
    }

    pub(super) fn already_exists(
        &mut self,
        schema: SchemaId,
        name: &str,
        if_not_exists: bool,
    ) -> Result<Ddl> {
        let message = format!("relation \"{name}\" already exists");
        if if_not_exists {
            self.effects.tell(SqlState::DUPLICATE_TABLE, format!("{message}, skipping"));
            return self.name_taken(schema, name, None);
        }
        self.name_taken(schema, name, Some(SqlError::new(SqlState::DUPLICATE_TABLE, message)))
    }
}
