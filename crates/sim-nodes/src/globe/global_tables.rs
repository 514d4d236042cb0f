//! Scripts for GLOBAL tables beside regional ones (docs/decisions/0132).

use meridian_types::NodeId;

use super::{AMERICA, ASIA, EUROPE, Globe, GlobeOptions, Reply, Sql, globe};
use crate::planted::Planted;
use crate::run::Violation;

const LEVELS: [&str; 3] = ["SERIALIZABLE", "REPEATABLE READ", "READ COMMITTED"];

/// The shortest round trip between two regions takes longer.
const LOCAL_MS: u64 = 80;

/// Makes the GLOBAL table `part`, and `usage` in Europe, which refers to it. Returns a session in America.
fn factory(globe: &mut Globe) -> Result<Sql, String> {
    let admin = globe.connect(AMERICA, "defaultdb")?;
    let regions = format!(r#"PRIMARY REGION "{AMERICA}" REGIONS "{EUROPE}", "{ASIA}""#);
    globe.run(&admin, &format!("CREATE DATABASE factory {regions}"))?;
    let admin = globe.connect(AMERICA, "factory")?;
    let tables = format!(
        r#"CREATE TABLE part (id int PRIMARY KEY, weight int) LOCALITY GLOBAL;
           CREATE TABLE usage (id int PRIMARY KEY, part int REFERENCES part, count int)
           LOCALITY REGIONAL BY TABLE IN "{EUROPE}""#
    );
    globe.run(&admin, &tables)?;
    globe
        .run(&admin, "INSERT INTO part SELECT generate_series(1, 20), 1; INSERT INTO usage VALUES (0, 1)")?;
    globe.settle()?;
    Ok(admin)
}

/// A session whose node has learned where the tables are.
fn warm(globe: &mut Globe, node: NodeId) -> Result<Sql, String> {
    let session = globe.connect_to(node, "factory")?;
    for _ in 0..2 {
        globe.run(&session, "SET send_statements = off; SELECT count(*) FROM part, usage")?;
        globe.pass(300);
    }
    Ok(session)
}

fn fails(what: &str, answer: Result<Reply, String>, state: &str) -> Result<(), String> {
    match answer {
        Err(error) if error.starts_with(state) => Ok(()),
        other => Err(format!("{what} should fail with {state}: {other:?}")),
    }
}

fn run_all(globe: &mut Globe, session: &Sql, statements: &[&str]) -> Result<u64, String> {
    statements.iter().map(|sql| globe.run(session, sql).map(|reply| reply.millis)).sum()
}

fn is_local(globe: &mut Globe, session: &Sql, statements: &[&str]) -> Result<(), String> {
    let millis = run_all(globe, session, statements)?;
    if millis < LOCAL_MS { Ok(()) } else { Err(format!("{statements:?} took {millis} ms")) }
}

/// Children in Europe meet transactions in America that delete, lock or change their parents.
///
/// # Errors
/// A child has outlived its parent, or has passed a lock on it.
pub fn global_parents(seed: u64, planted: Planted) -> Result<(), Violation> {
    globe(seed, GlobeOptions { nodes_per_region: 1, planted, ..GlobeOptions::default() }, |globe| {
        let us = factory(globe)?;
        let node = globe.nodes_in(EUROPE)[0];
        let eu = warm(globe, node)?;

        run_all(globe, &us, &["BEGIN", "DELETE FROM part WHERE id = 2"])?;
        let child = globe.send(&eu, "INSERT INTO usage VALUES (2, 2)");
        globe.pass(500);
        globe.run(&us, "COMMIT")?;
        fails("a child that has waited", globe.receive(child), "23503")?;

        run_all(globe, &eu, &["BEGIN", "INSERT INTO usage VALUES (3, 3)"])?;
        globe.run(&us, "DELETE FROM part WHERE id = 3")?;
        fails("the preparation of an orphan", globe.run(&eu, "PREPARE TRANSACTION 'orphan'"), "23503")?;

        // The child is the older transaction, and waits all the same.
        for (id, level) in (4..).zip(LEVELS) {
            let insert = format!("INSERT INTO usage VALUES ({id}, {id})");
            run_all(globe, &eu, &[&format!("BEGIN ISOLATION LEVEL {level}"), &insert])?;
            run_all(globe, &us, &["BEGIN", &format!("DELETE FROM part WHERE id = {id}")])?;
            let commit = globe.send(&eu, "COMMIT");
            globe.pass(500);
            globe.run(&us, "COMMIT")?;
            fails("the commit of an open child", globe.receive(commit), "23503")?;
        }

        for (id, lock) in (10..).zip(["SELECT FROM part WHERE id = 10 FOR UPDATE", "LOCK TABLE part"]) {
            run_all(globe, &us, &["BEGIN", lock])?;
            let child = globe.send(&eu, &format!("INSERT INTO usage VALUES ({id}, 10)"));
            globe.pass(1_000);
            if globe.is_done(&child) {
                return Err(format!("a child has passed `{lock}`: {:?}", globe.receive(child)));
            }
            globe.run(&us, "COMMIT")?;
            globe.receive(child)?;
        }

        // The block's last write precedes the GLOBAL commit that it then reads.
        run_all(globe, &eu, &["BEGIN", "UPDATE usage SET count = 1 WHERE id = 0"])?;
        globe.run(&us, "UPDATE part SET weight = 2 WHERE id = 14")?;
        run_all(globe, &eu, &["SELECT weight FROM part WHERE id = 14", "COMMIT"])?;
        let at = globe.run(&eu, "SHOW commit_timestamp")?.text();
        let then =
            globe.run(&eu, &format!("SELECT weight FROM part AS OF SYSTEM TIME '{at}' WHERE id = 14"))?;
        if then.text() != "2" {
            return Err("a block has committed before a row that it has read".to_owned());
        }

        for changed in [13, 12] {
            run_all(globe, &eu, &["BEGIN", "SELECT weight FROM part WHERE id = 12"])?;
            globe.run(&eu, &format!("INSERT INTO usage VALUES ({changed}, 1)"))?;
            globe.run(&us, &format!("UPDATE part SET weight = 2 WHERE id = {changed}"))?;
            match globe.run(&eu, "COMMIT") {
                answer if changed == 12 => fails("a block whose read has changed", answer, "40001")?,
                answer => drop(answer?),
            }
        }

        // A child that is rolled back needs no parent. One from before the savepoint still does.
        for (kept, deleted) in [(15, 16), (17, 17)] {
            let (first, second) =
                (format!("INSERT INTO usage VALUES ({kept}, {kept})"), "INSERT INTO usage VALUES (99, 1)");
            let undone = format!("INSERT INTO usage VALUES (98, {deleted})");
            run_all(globe, &eu, &["BEGIN", &first, "SAVEPOINT s", second, &undone, "ROLLBACK TO s"])?;
            globe.run(&us, &format!("DELETE FROM part WHERE id = {deleted}"))?;
            match globe.run(&eu, "COMMIT") {
                answer if kept == deleted => fails("a child from before a savepoint", answer, "23503")?,
                answer => drop(answer?),
            }
        }
        Ok(())
    })
}

/// Each node reads GLOBAL rows in its region, and goes on reading their past when America is cut off.
///
/// # Errors
/// A statement has waited for another region.
pub fn global_reads(seed: u64) -> Result<(), Violation> {
    globe(seed, GlobeOptions::default(), |globe| {
        let us = factory(globe)?;
        let (read, join) = (
            "SELECT weight FROM part WHERE id = 1",
            "SELECT weight FROM usage JOIN part p ON p.id = usage.part",
        );
        for node in globe.nodes_in(ASIA) {
            let session = warm(globe, node)?;
            is_local(globe, &session, &[read, "BEGIN", read, "SELECT sum(weight) FROM part", "COMMIT"])?;
        }
        let (mut ids, mut sessions) = (1.., Vec::new());
        for node in globe.nodes_in(EUROPE) {
            let session = warm(globe, node)?;
            is_local(globe, &session, &[join])?;
            for (level, id) in LEVELS.into_iter().zip(&mut ids) {
                let begin = format!("BEGIN ISOLATION LEVEL {level}");
                let (first, second) = (
                    format!("INSERT INTO usage VALUES ({id}, 2)"),
                    format!("INSERT INTO usage VALUES (-{id}, 3)"),
                );
                is_local(globe, &session, &[&begin, read, &first, "COMMIT"])?;
                is_local(globe, &session, &[&second])?;
            }
            sessions.push(session);
        }

        let write = globe.run(&us, "UPDATE part SET weight = 7 WHERE id = 1")?.millis;
        if !(120..220).contains(&write) {
            return Err(format!("a GLOBAL write took {write} ms"));
        }
        globe.pass(500);
        globe.cut_off(AMERICA);
        globe.pass(10_000);
        for session in &sessions {
            globe.run(session, "SET read_staleness = 'max 60s'")?;
            for sql in [read.to_owned(), format!("{join} WHERE usage.id = 0")] {
                let weight = globe.run(session, &sql)?.text();
                if weight != "7" {
                    return Err(format!("`{sql}` has read {weight} after the cut"));
                }
            }
        }
        Ok(())
    })
}
