//! The tables that hold a database's rows. Partitions and children are tables of their own, and are read with ONLY.

use std::collections::BTreeMap;

use crate::error::Result;
use crate::findings::Findings;
use crate::server::Server;
use crate::sql::{LABEL, ident, user_relations};

/// The schema and the name of a relation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name(String, String);

impl Name {
    pub(crate) fn new(schema: String, name: String) -> Name {
        Name(schema, name)
    }

    /// Both parts are quoted, since the two sides may reserve different words.
    pub(crate) fn sql(&self) -> String {
        format!("{}.{}", ident(&self.0), ident(&self.1))
    }
}

pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) is_generated: bool,
}

pub(crate) struct Table {
    /// The name as a user writes it.
    pub(crate) label: String,
    pub(crate) is_logged: bool,
    pub(crate) columns: Vec<Column>,
}

pub(crate) type Tables = BTreeMap<Name, Table>;

impl Table {
    /// All columns, as a list for a statement.
    pub(crate) fn all_columns(&self) -> String {
        self.columns.iter().map(|column| ident(&column.name)).collect::<Vec<_>>().join(", ")
    }

    /// The columns that are not generated, as a list for a statement.
    pub(crate) fn written_columns(&self) -> String {
        let written = self.columns.iter().filter(|column| !column.is_generated);
        written.map(|column| ident(&column.name)).collect::<Vec<_>>().join(", ")
    }
}

/// A table never stays behind.
pub(crate) fn require(wanted: &Tables, created: &Tables, findings: &mut Findings) {
    for (_, table) in wanted.iter().filter(|(name, _)| !created.contains_key(*name)) {
        findings.obstacle(format!(
            "table {} can't be created: change it, or create it in the target by hand after `start`",
            table.label
        ));
    }
}

pub(crate) async fn list(server: &mut Server) -> Result<Tables> {
    let sql = format!(
        "SELECT t.nspname, t.relname, t.label, t.relpersistence, a.attname, a.attgenerated
         FROM (SELECT o.oid, n.nspname, o.relname, {LABEL} AS label, o.relpersistence FROM {} AND o.relkind = 'r') t
         LEFT JOIN pg_attribute a ON a.attrelid = t.oid AND a.attnum > 0 AND NOT a.attisdropped
         ORDER BY a.attnum",
        user_relations()
    );
    let mut tables = Tables::new();
    for [schema, name, label, persistence, column, generated] in server.rows::<6>(&sql).await? {
        let empty = Table { label, is_logged: persistence == "p", columns: Vec::new() };
        let table = tables.entry(Name(schema, name)).or_insert(empty);
        if !column.is_empty() {
            table.columns.push(Column { name: column, is_generated: !generated.is_empty() });
        }
    }
    Ok(tables)
}
