//! Scripted schema changes between far regions (docs/decisions/0137). Each finds one planted bug.

use super::{AMERICA, ASIA, Globe, GlobeOptions, globe};
use crate::planted::Planted;
use crate::run::Violation;

fn small(planted: Planted) -> GlobeOptions {
    GlobeOptions { nodes_per_region: 1, planted, ..GlobeOptions::default() }
}

/// A node returns after its lease has lapsed, unknown to the node that changes a table. It must see each change.
///
/// # Errors
/// It plans on the old schema.
pub fn change_after_a_return(seed: u64, planted: Planted) -> Result<(), Violation> {
    globe(seed, small(planted), |globe: &mut Globe| {
        let (admin, away) = (globe.connect(AMERICA, "defaultdb")?, globe.nodes_in(ASIA)[0]);
        globe.run(&admin, "CREATE TABLE t (id int PRIMARY KEY)")?;
        globe.crash(away);
        globe.run(&admin, "ALTER TABLE t ADD COLUMN a int")?;
        globe.pass(6_000);
        globe.run(&admin, "ALTER TABLE t ADD COLUMN b int")?;
        globe.restart(away);
        globe.pass(3_000);
        globe.await_nodes()?;
        let reader = globe.connect(ASIA, "defaultdb")?;
        // A refresh may happen to precede one of the reads.
        for column in ["c", "d", "e", "f"] {
            globe.run(&admin, &format!("ALTER TABLE t ADD COLUMN {column} int"))?;
            let read = globe.run(&reader, &format!("SELECT {column} FROM t"));
            read.map_err(|error| format!("a node plans on an old schema: {error}"))?;
        }
        Ok(())
    })
}

/// A block's commit fails after its announcement. No node may show its change.
///
/// # Errors
/// One does.
pub fn change_that_fails(seed: u64, planted: Planted) -> Result<(), Violation> {
    globe(seed, small(planted), |globe: &mut Globe| {
        let (admin, writer) = (globe.connect(AMERICA, "defaultdb")?, globe.connect(AMERICA, "defaultdb")?);
        let reader = globe.connect(ASIA, "defaultdb")?;
        globe
            .run(&admin, "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u (id int PRIMARY KEY, n int)")?;
        globe.run(&writer, "INSERT INTO u VALUES (1, 0)")?;
        globe.pass(3_000);
        for sql in ["BEGIN", "SELECT n FROM u WHERE id = 1", "ALTER TABLE t ADD COLUMN c int"] {
            globe.run(&admin, sql)?;
        }
        let commit = globe.send(&admin, "COMMIT");
        globe.pass(10);
        globe.run(&writer, "UPDATE u SET n = 1 WHERE id = 1")?;
        match globe.receive(commit) {
            Err(error) if error.starts_with("40001") => {}
            other => return Err(format!("the block has read a row that changed: {other:?}")),
        }
        globe.pass(500);
        match globe.run(&reader, "SELECT c FROM t") {
            Err(error) if error.starts_with("42703") => Ok(()),
            other => Err(format!("a node plans on a schema that was never committed: {other:?}")),
        }
    })
}
