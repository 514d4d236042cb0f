//! The parts of Spanner's dialect that need names resolved (docs/decisions/0189). Its functions, types and tables are
//! tried last, so the objects in a schema `spanner` win if they are the current role's or a superuser's.

mod functions;
pub(super) mod hidden;
mod hints;

use meridian_catalog::{Authority, CatalogSnapshot, Object};
use meridian_datum::{DataType, Result, SqlError};
use meridian_types::Gate;

use super::Resolver;

pub(crate) use hints::PlacedHints;

/// `true` for the qualified name of one of Spanner's functions that Meridian has.
pub(super) fn has_function(name: &str) -> bool {
    matches!(
        name.strip_prefix("spanner."),
        Some("pending_commit_timestamp" | "generate_uuid" | "tokenize_fulltext" | "search" | "score")
    )
}

impl Resolver<'_> {
    /// `true` if an object of this owner may take a name of Spanner's. Any role that can create schemas could
    /// otherwise have its code run by all others.
    pub(super) fn may_replace_built_in(&self, owner: &str) -> bool {
        owner == self.ctx.user
            || Authority::of(self.ctx.snapshot, owner, self.ctx.database, true).is_superuser()
    }

    /// `true` for the name of one of Spanner's types that no trusted object replaces.
    pub(super) fn means_spanners_type(&self, name: &[String]) -> bool {
        let [schema, own] = name else { return false };
        if schema != "spanner" || !matches!(own.as_str(), "commit_timestamp" | "tokenlist") {
            return false;
        }
        let snapshot = self.ctx.snapshot;
        let schema =
            snapshot.database(self.ctx.database).and_then(|database| snapshot.schema(database.id, schema));
        let found = schema.and_then(|schema| snapshot.type_in(schema.id, own)).map(Object::head);
        !found.is_some_and(|head| self.may_replace_built_in(&head.owner))
    }
}

/// The type that one of Spanner's names stands for.
pub(super) fn type_named(name: &[String]) -> Option<DataType> {
    (name == ["spanner", "tokenlist"]).then(token_list)
}

pub(super) fn token_list() -> DataType {
    DataType::from_name("tsvector").expect("a built-in type")
}

/// The error for one of Spanner's system tables.
pub(super) fn absent_table(name: &[String]) -> Option<SqlError> {
    let [schema, table] = name else { return None };
    let instead = match table.split('_').next()? {
        _ if schema != "spanner_sys" => return None,
        "query" | "read" => "meridian.statements or pg_stat_statements",
        "lock" | "txn" => "pg_locks and meridian.aborts",
        "active" | "oldest" => "pg_stat_activity",
        "table" => "pg_stat_user_tables and pg_total_relation_size()",
        _ => "the tables of the schema meridian",
    };
    Some(SqlError::unsupported(format!("table {schema}.{table}")).with_hint(format!("Use {instead}.")))
}

/// Refuses what older nodes could not read in a stored definition.
fn check_gate(snapshot: &CatalogSnapshot, what: &str) -> Result<()> {
    if snapshot.has(Gate::Sql5) {
        return Ok(());
    }
    Err(SqlError::unsupported(format!("{what} below cluster version 5"))
        .with_hint("Upgrade all nodes, then run SET CLUSTER SETTING version = 5."))
}
