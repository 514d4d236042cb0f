//! The conflicts of `merging.cases` and the other files of cases, between two copies that are cut off and a strict
//! session.

use std::sync::Arc;
use std::time::Duration;

use meridian_kv_api::{Kv, MemoryCopies, MemoryKv};
use meridian_services::available::committer::{Bug, PLANTED};
use meridian_services::available::merging::trim_conflicts;
use meridian_types::{ClusterVersion, Gate, NodeId, Timestamp};

use super::{World, run_block};
use meridian_session::Session;
use meridian_session::{ClusterSettings, ServerSettings};

const COPIES: [NodeId; 2] = [NodeId::new(1), NodeId::new(2)];

/// Long enough for a commit, a lease and a new base. The clock is paused, so it costs little.
const SETTLE: Duration = Duration::from_secs(10);

const MERGING: &str = include_str!("merging.cases");

/// The gates of the three forms of writes.
const PLAIN: Gate = Gate::Catalog3;
pub(super) const AUTHORED: Gate = Gate::Available4;
pub(super) const GUARDED: Gate = Gate::Replication6;

/// A node at the version of this gate.
pub(super) async fn node(kv: MemoryKv, gate: Gate) -> World {
    let version = ClusterVersion::default();
    version.learn(gate.version()).unwrap();
    let cluster = Arc::new(ClusterSettings::new(None, Arc::new(version)));
    World::with_settings(kv, ServerSettings { cluster, ..ServerSettings::default() }).await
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

async fn faults(cases: &str, order: [NodeId; 2], gate: Gate) -> Vec<String> {
    let lines =
        || cases.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(": "));
    let world = World::new().await;
    let (mut strict, mut faults) = (world.session().await, Vec::new());
    faults.extend(fault(&mut strict, "ALTER DATABASE defaultdb SET AVAILABLE").await);
    for (_, line) in lines().filter(|(who, _)| *who == "before") {
        faults.extend(fault(&mut strict, line).await);
    }
    let network = MemoryCopies::new(&world.kv);
    network
        .place(world.factory.services().catalog.latest().database("defaultdb").unwrap().id.0.into(), &COPIES);
    let (mut copies, mut catalogs) = (Vec::new(), Vec::new());
    for node in COPIES {
        let copy = self::node(network.kv(node), gate).await;
        meridian_background::start(&copy.factory, Box::pin(std::future::pending()));
        tokio::time::sleep(SETTLE).await;
        network.set_side(node, node.get());
        let mut session = copy.session().await;
        faults.extend(fault(&mut session, "SET consistency = available").await);
        copies.push(session);
        catalogs.push(copy.factory.services().catalog.clone());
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
    let tables = run_block(&mut strict, "SELECT table_name FROM meridian.available_tables").await;
    for table in tables.lines().skip(1).take_while(|line| !line.starts_with("SELECT ")) {
        faults.extend(fault(&mut strict, &format!("SELECT meridian.check_table('{table}') => t")).await);
    }
    trim_conflicts(&world.kv, world.kv.now().unwrap().latest()).await.unwrap();
    faults.extend(fault(&mut strict, "SELECT count(*) FROM meridian.conflicts => 0").await);
    faults
}

#[tokio::test(start_paused = true)]
async fn conflicts_are_merged_or_rejected() {
    assert_eq!(faults(MERGING, COPIES, GUARDED).await.join("\n"), "");
}

#[tokio::test(start_paused = true)]
async fn the_result_is_the_same_if_the_later_writes_commit_first() {
    assert_eq!(faults(MERGING, [COPIES[1], COPIES[0]], GUARDED).await.join("\n"), "");
}

#[tokio::test(start_paused = true)]
async fn writes_keep_their_meaning_in_either_order() {
    for order in [COPIES, [COPIES[1], COPIES[0]]] {
        assert_eq!(faults(include_str!("intents.cases"), order, GUARDED).await.join("\n"), "");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_pass_the_guards_of_strict_ones_in_either_order() {
    for order in [COPIES, [COPIES[1], COPIES[0]]] {
        assert_eq!(faults(include_str!("turn_guards.cases"), order, GUARDED).await.join("\n"), "");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_of_earlier_versions_merge_and_pass_the_guards_that_they_can() {
    for cases in [include_str!("intents.cases"), include_str!("authored_writes.cases")] {
        assert_eq!(faults(cases, COPIES, AUTHORED).await.join("\n"), "");
    }
}

#[tokio::test(start_paused = true)]
async fn plain_writes_commit_under_the_same_rights() {
    for cases in [MERGING, include_str!("plain_writes.cases")] {
        assert_eq!(faults(cases, COPIES, PLAIN).await.join("\n"), "");
    }
}

#[tokio::test(start_paused = true)]
async fn a_committer_that_skips_constraints_is_found() {
    PLANTED.set(Some(Bug::SkipsConstraints));
    let faults = faults(MERGING, COPIES, GUARDED).await;
    PLANTED.set(None);
    assert!(faults.iter().any(|fault| fault.contains("FROM seat")), "{faults:?}");
}

#[tokio::test(start_paused = true)]
async fn a_revoked_role_that_commits_is_found() {
    PLANTED.set(Some(Bug::RevokedRoleCommits));
    let faults = faults(MERGING, COPIES, GUARDED).await;
    PLANTED.set(None);
    assert!(faults.iter().any(|fault| fault.contains("FROM till")), "{faults:?}");
}
