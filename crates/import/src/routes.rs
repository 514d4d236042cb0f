//! Decides for each table whether the stream can carry it.
//!
//! PostgreSQL refuses updates and deletions of a published table whose replica identity is not sent whole. So a wrong
//! decision here would fail the live application.

use crate::error::Result;
use crate::findings::Findings;
use crate::server::Server;
use crate::sql::user_relations;
use crate::tables::{Name, Table, Tables};

/// The SQLSTATE of DISTINCT on a type without equality.
const NO_EQUALITY: &str = "42883";

/// How a table's rows are told apart.
struct Identity {
    is_full: bool,
    /// The replica identity is an index.
    is_index: bool,
    has_generated_key: bool,
    has_primary_key: bool,
}

/// Returns the tables to publish. The others are obstacles, or are copied by `finish`.
pub(crate) async fn published(
    source: &mut Server,
    tables: &Tables,
    findings: &mut Findings,
) -> Result<Vec<Name>> {
    let usable = "pg_index i WHERE i.indrelid = o.oid AND i.indisvalid AND i.indimmediate";
    let index = format!(
        "{usable} AND CASE o.relreplident WHEN 'd' THEN i.indisprimary WHEN 'i' THEN i.indisreplident END"
    );
    let sql = format!(
        "SELECT n.nspname, o.relname, o.relreplident = 'f', EXISTS (SELECT FROM {index}),
                EXISTS (SELECT FROM pg_attribute a, {index}
                        AND a.attrelid = o.oid AND a.attnum = ANY (i.indkey) AND a.attgenerated <> ''),
                EXISTS (SELECT FROM {usable} AND i.indisprimary)
         FROM {} AND o.relkind = 'r' ORDER BY 1, 2",
        user_relations()
    );
    let mut published = Vec::new();
    for [schema, name, full, index, generated, primary] in source.rows::<6>(&sql).await? {
        let name = Name::new(schema, name);
        let Some(table) = tables.get(&name) else { continue };
        let identity = Identity {
            is_full: full == "t",
            is_index: index == "t",
            has_generated_key: generated == "t",
            has_primary_key: primary == "t",
        };
        let label = &table.label;
        if let Some(why) = hindrance(source, &name, table, &identity).await? {
            findings.note(format!("table {label} is copied by `finish`, because {why}"));
        } else if identity.is_full || identity.is_index {
            published.push(name);
        } else {
            findings.obstacle(format!(
                "table {label} has no replica identity. On the source, run:\n    ALTER TABLE {label} REPLICA IDENTITY FULL;"
            ));
        }
    }
    Ok(published)
}

/// Why the stream can't carry a table, even with `REPLICA IDENTITY FULL`.
async fn hindrance(
    source: &mut Server,
    name: &Name,
    table: &Table,
    identity: &Identity,
) -> Result<Option<&'static str>> {
    let columns = table.written_columns();
    // PostgreSQL 18 counts generated columns as a part of a full identity.
    let has_generated = source.major() >= 18 && table.columns.iter().any(|column| column.is_generated);
    if !table.is_logged {
        return Ok(Some("it is unlogged"));
    }
    if columns.is_empty() {
        return Ok(Some("it has no column to send"));
    }
    if identity.has_generated_key || (has_generated && !identity.is_index) {
        return Ok(Some("its replica identity has a generated column"));
    }
    if identity.is_index || identity.has_primary_key {
        return Ok(None);
    }
    match source.run(&format!("SELECT DISTINCT {columns} FROM ONLY {} LIMIT 0", name.sql())).await {
        Err(error) if error.state() == Some(NO_EQUALITY) => {
            Ok(Some("it has no key, and a column of a type without equality"))
        }
        // Missing rights are a finding of their own.
        Err(error) if error.state().is_none() => Err(error),
        _ => Ok(None),
    }
}
