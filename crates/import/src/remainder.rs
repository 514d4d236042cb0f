//! Copies what logical replication does not carry. Each part replaces what an earlier attempt has copied.

use crate::compare::{self, Sequences};
use crate::error::Result;
use crate::programs;
use crate::renames::Renames;
use crate::server::Server;
use crate::sql::literal;
use crate::tables::{Name, Table};

/// So many large objects are unlinked or given away in one transaction.
const AT_ONCE: usize = 1_000;

pub(crate) async fn copy_table(
    source: &mut Server,
    target: &mut Server,
    name: &Name,
    table: &Table,
) -> Result<()> {
    let (name, columns) = (name.sql(), table.written_columns());
    // Generated columns are computed in the time zone of the database. The copied instants have their offsets.
    target.run("BEGIN; SET LOCAL import_rows = on; SET LOCAL timezone TO DEFAULT").await?;
    target.run(&format!("DELETE FROM ONLY {name}")).await?;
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
pub(crate) async fn copy_large_objects(
    source: &mut Server,
    target: &mut Server,
    renames: &Renames,
) -> Result<()> {
    for oids in target.column("SELECT oid FROM pg_largeobject_metadata").await?.chunks(AT_ONCE) {
        target.run(&format!("SELECT lo_unlink(id) FROM unnest('{{{}}}'::oid[]) id", oids.join(","))).await?;
    }
    let (owner, grantee) = (renames.sql("pg_get_userbyid(lomowner)"), renames.sql("r.rolname"));
    let sql = format!(
        "SELECT concat(format('ALTER LARGE OBJECT %s OWNER TO %I;', o.oid, {owner}),
                       CASE WHEN lomacl IS NOT NULL THEN format('REVOKE ALL ON LARGE OBJECT %s FROM %I;', o.oid, {owner}) END,
                       (SELECT string_agg(format('GRANT %s ON LARGE OBJECT %s TO %s%s;', g.privilege_type, o.oid,
                                                 coalesce(quote_ident({grantee}), 'PUBLIC'),
                                                 CASE WHEN g.is_grantable THEN ' WITH GRANT OPTION' END), '' ORDER BY ordinality)
                        FROM aclexplode(lomacl) WITH ORDINALITY g LEFT JOIN pg_roles r ON r.oid = g.grantee))
         FROM pg_largeobject_metadata o"
    );
    let rights = source.column(&sql).await?;
    if rights.is_empty() {
        return Ok(());
    }
    let snapshot = format!("--snapshot={}", source.value("SELECT pg_export_snapshot()").await?);
    let part = ["--data-only", "--blobs", "--exclude-schema=*", snapshot.as_str()];
    programs::transfer(&source.address, &target.address, &part).await?;
    for statements in rights.chunks(AT_ONCE) {
        target.run(&statements.concat()).await?;
    }
    println!("large objects copied: {}", rights.len());
    Ok(())
}
