//! Names that a column, an index or a constraint has taken while its schema change may still fail.

use meridian_catalog::{IndexState, Relation, SchemaId, TableDesc, TableRef};
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use crate::ddl::Ddl;

impl DdlBinder<'_> {
    /// The outcome of a statement whose name another relation has: `error`, or else nothing. If that relation is an
    /// unfinished index, the outcome waits for its job.
    pub(super) fn name_taken(&self, schema: SchemaId, name: &str, error: Option<SqlError>) -> Result<Ddl> {
        if let Some(Relation::Index(table, id)) = self.ctx.snapshot.relation_in(schema, name)
            && table.index(id).is_some_and(|index| index.state != IndexState::Public)
        {
            return Ok(Ddl::Doubtful { table, error });
        }
        error.map_or(Ok(Ddl::Nothing), Err)
    }
}

/// Defers the answer that a name is taken until the table's job has ended. Migrations take that answer for success.
/// `names_unfinished` tells that the statement adds the very name that a job may be adding.
pub(super) fn doubt(table: TableRef, names_unfinished: bool, bound: Result<Ddl>) -> Result<Ddl> {
    let duplicates = [SqlState::DUPLICATE_OBJECT, SqlState::DUPLICATE_TABLE, SqlState::DUPLICATE_COLUMN];
    match bound {
        Ok(Ddl::Nothing) if names_unfinished => Ok(Ddl::Doubtful { table, error: None }),
        Err(error) if duplicates.contains(&error.state) && (names_unfinished || has_unfinished(&table)) => {
            Ok(Ddl::Doubtful { table, error: Some(error) })
        }
        other => other,
    }
}

fn has_unfinished(table: &TableDesc) -> bool {
    let mut oids =
        table.checks.iter().map(|check| check.oid).chain(table.foreign_keys.iter().map(|key| key.oid));
    oids.any(|oid| table.is_unfinished(oid))
        || table.indexes.iter().any(|index| index.state != IndexState::Public)
}
