//! The conflicts of `merging.cases`, between two copies that are cut off and a strict session.

use std::time::Duration;

use meridian_kv_api::{Kv, MemoryCopies};
use meridian_types::{NodeId, Timestamp};

use super::{World, run_block};
use crate::available::committer::{Bug, PLANTED};
use crate::available::merging::trim_conflicts;
use crate::session::Session;

const COPIES: [NodeId; 2] = [NodeId::new(1), NodeId::new(2)];

/// Long enough for a commit, a lease and a new base. The clock is paused, so it costs little.
const SETTLE: Duration = Duration::from_secs(10);

fn lines() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = include_str!("merging.cases").lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split_once(": "))
}

/// Runs a line, and describes its answer if that is not the expected one.
async fn fault(session: &mut Session, line: &str) -> Option<String> {
    let (sql, expected) = line.split_once(" => ").unwrap_or((line, ""));
    let out = run_block(session, sql).await;
    let rows = out.lines().skip_while(|line| !line.starts_with('[')).skip(1);
    let rows: Vec<&str> =
        rows.take_while(|line| !line.starts_with("SELECT ") && !line.starts_with("UPDATE ")).collect();
    let fits = match out.find("ERROR ") {
        Some(at) => out[at..at + 11] == *expected,
        None => expected.is_empty() || rows.join("; ") == expected,
    };
    (!fits).then(|| format!("{line}\n{out}"))
}

async fn faults(order: [NodeId; 2]) -> Vec<String> {
    let world = World::new().await;
    let (mut strict, mut faults) = (world.session().await, Vec::new());
    faults.extend(fault(&mut strict, "ALTER DATABASE defaultdb SET AVAILABLE").await);
    for (_, line) in lines().filter(|(who, _)| *who == "before") {
        faults.extend(fault(&mut strict, line).await);
    }
    let network = MemoryCopies::new(&world.kv);
    network.place(world.factory.shared.catalog.latest().database("defaultdb").unwrap().id.0.into(), &COPIES);
    let (mut copies, mut catalogs) = (Vec::new(), Vec::new());
    for node in COPIES {
        let copy = World::node(network.kv(node)).await;
        copy.factory.start_background(Box::pin(std::future::pending()));
        tokio::time::sleep(SETTLE).await;
        network.set_side(node, node.get());
        let mut session = copy.session().await;
        faults.extend(fault(&mut session, "SET consistency = available").await);
        copies.push(session);
        catalogs.push(copy.factory.shared.catalog.clone());
    }
    for (who, line) in lines() {
        let session = match who {
            "a" => &mut copies[0],
            "b" => &mut copies[1],
            "strict" => &mut strict,
            _ => continue,
        };
        faults.extend(fault(session, line).await);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // The store in memory announces no schema change to other nodes.
    for catalog in catalogs {
        catalog.refresh().await.unwrap();
    }
    for node in order {
        network.set_side(node, 0);
        tokio::time::sleep(SETTLE).await;
    }
    trim_conflicts(&world.kv, Timestamp::ZERO).await.unwrap();
    for session in copies.iter_mut().chain([&mut strict]) {
        for (_, line) in lines().filter(|(who, _)| *who == "after") {
            faults.extend(fault(session, line).await);
        }
    }
    for table in ["cart", "show", "seat", "item"] {
        faults.extend(fault(&mut strict, &format!("SELECT meridian.check_table('{table}') => t")).await);
    }
    trim_conflicts(&world.kv, world.kv.now().unwrap().latest()).await.unwrap();
    faults.extend(fault(&mut strict, "SELECT count(*) FROM meridian.conflicts => 0").await);
    faults
}

#[tokio::test(start_paused = true)]
async fn conflicts_are_merged_or_rejected() {
    assert_eq!(faults(COPIES).await.join("\n"), "");
}

#[tokio::test(start_paused = true)]
async fn the_result_is_the_same_if_the_later_writes_commit_first() {
    assert_eq!(faults([COPIES[1], COPIES[0]]).await.join("\n"), "");
}

#[tokio::test(start_paused = true)]
async fn a_committer_that_skips_constraints_is_found() {
    PLANTED.set(Some(Bug::SkipsConstraints));
    let faults = faults(COPIES).await;
    PLANTED.set(None);
    assert!(faults.iter().any(|fault| fault.contains("FROM seat")), "{faults:?}");
}

#[tokio::test(start_paused = true)]
async fn a_revoked_role_that_commits_is_found() {
    PLANTED.set(Some(Bug::RevokedRoleCommits));
    let faults = faults(COPIES).await;
    PLANTED.set(None);
    assert!(faults.iter().any(|fault| fault.contains("FROM till")), "{faults:?}");
}
