//! Copies what logical replication does not carry. Each part replaces what an earlier attempt has copied.

use crate::compare::{self, Sequences};
use crate::error::{ImportError, Result};
use crate::programs;
use crate::server::Server;
use crate::sql::{LABEL, literal, user_relations};
use crate::tables::{Name, Table};

/// So many large objects are unlinked by one statement.
const UNLINK_AT_ONCE: usize = 1_000;

pub(crate) async fn copy_table(
    source: &mut Server,
    target: &mut Server,
    name: &Name,
    table: &Table,
) -> Result<()> {
    let (name, columns) = (name.sql(), table.written_columns());
    target.run(&format!("BEGIN; DELETE FROM ONLY {name}")).await?;
    let rows = source
        .copy_to(target, &if columns.is_empty() { name } else { format!("{name} ({columns})") })
        .await?;
    target.run("COMMIT").await?;
    println!("table {} is copied; rows: {rows}", table.label);
    Ok(())
}

/// Sets the sequences that the target has. The comparison names the others.
pub(crate) async fn copy_sequences(sequences: &Sequences, target: &mut Server) -> Result<()> {
    let copies = compare::sequences(target).await?;
    for (name, sequence) in sequences {
        if copies.get(name).is_some_and(|copy| copy.state != sequence.state) {
            target.run(&format!("SELECT setval({}, {})", literal(&name.sql()), sequence.state)).await?;
        }
    }
    Ok(())
}

/// Copies the large objects in the snapshot of the source's open transaction, with their owners, rights and comments.
pub(crate) async fn copy_large_objects(source: &mut Server, target: &mut Server) -> Result<()> {
    let oids = source.column("SELECT oid FROM pg_largeobject_metadata").await?;
    if oids.is_empty() {
        return Ok(());
    }
    for oids in oids.chunks(UNLINK_AT_ONCE) {
        let oids = oids.join(", ");
        target
            .run(&format!("SELECT lo_unlink(oid) FROM pg_largeobject_metadata WHERE oid IN ({oids})"))
            .await?;
    }
    let snapshot = format!("--snapshot={}", source.value("SELECT pg_export_snapshot()").await?);
    let part = ["--data-only", "--blobs", "--exclude-schema=*", snapshot.as_str()];
    if let Some(detail) = programs::transfer(&source.address, &target.address, &part).await?.pop() {
        return Err(ImportError::Program { program: "pg_restore", detail });
    }
    println!("large objects copied: {}", oids.len());
    Ok(())
}

/// Refreshes the materialized views that are filled on the source, each after the views that it reads.
pub(crate) async fn refresh_views(source: &mut Server, target: &Server) -> Result<()> {
    let views = format!("{} AND o.relkind = 'm'", user_relations());
    // A view's depth is the length of the longest chain of views below it. The bound ends a circle of plain views.
    let sql = format!(
        "WITH RECURSIVE below (view, relation, depth) AS (
             SELECT o.oid, o.oid, 0 FROM {views}
             UNION SELECT view, d.refobjid, depth + 1
             FROM below JOIN pg_rewrite r ON r.ev_class = relation
             JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid
             WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid <> relation AND depth < 100)
         SELECT n.nspname, o.relname, {LABEL} FROM {views} AND o.relispopulated
         ORDER BY (SELECT max(depth) FROM below WHERE view = o.oid), o.oid"
    );
    // The views' queries need the database's own time zone and path, and their owners' policies.
    let mut session = target.open_another().await?;
    let existing = session.rows::<2>(&format!("SELECT n.nspname, o.relname FROM {views}")).await?;
    session.run("RESET search_path; RESET row_security").await?;
    for [schema, name, label] in source.rows::<3>(&sql).await? {
        if existing.iter().any(|[there, view]| *there == schema && *view == name) {
            session.run(&format!("REFRESH MATERIALIZED VIEW {}", Name::new(schema, name).sql())).await?;
            println!("materialized view {label} is refreshed");
        }
    }
    Ok(())
}
