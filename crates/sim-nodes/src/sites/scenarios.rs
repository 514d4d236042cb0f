//! Directed runs. Each opens a window that random faults seldom hit; [`super::Scenario`] describes them.

use std::time::Duration;

use meridian_keys::{SystemKey, TableId, table_span, user_span};
use meridian_kv_api::{Kv, KvError, KvTxn, KvWrite, Locking, ReadWriteOptions};
use meridian_rpc::site::proto::RoleSwitch;
use meridian_rpc::site::proto::role_request::Kind as Command;
use meridian_standby::FrontierRecord;
use meridian_types::{Key, Span, Timestamp, VersionsRequest};

use super::pair::{Pair, rejoin};
use super::{EAST, WEST};
use crate::time::absolute;

/// Virtual milliseconds after which a view lease has ended, and a permitted promotion is done.
const FAILOVER_MS: u64 = 18_000;

/// The shortest retention, and the virtual milliseconds after which horizons have followed it.
const FORGET_PAST: &str = "SET CLUSTER SETTING gc.ttl = '10s'";
const FORGOTTEN_MS: u64 = 25_000;

const COUNT_LEDGER: &str = "SELECT count(*) FROM ledger";

fn create(pair: &mut Pair, table: &str, rows: u32) -> Result<(), String> {
    pair.execute(EAST, &format!("CREATE TABLE {table} (k int PRIMARY KEY, v text)"))?;
    pair.execute(EAST, &format!("INSERT INTO {table} SELECT k, k::text FROM generate_series(1, {rows}) k"))?;
    pair.catch_up()
}

pub(super) fn cut_off(pair: &mut Pair, is_synchronous: bool) -> Result<(), String> {
    pair.execute(EAST, "CREATE SEQUENCE tickets")?;
    pair.set_synchronous(is_synchronous)?;
    pair.await_traffic()?;
    pair.lossy.extend((!is_synchronous).then_some(1));
    pair.wan.isolate(EAST);
    // The statement begins within the lease. Its sequence commits after the lease, in a transaction of its own.
    let late = pair.send(EAST, "SELECT nextval('tickets') FROM pg_sleep(13)");
    pair.await_commits(WEST)?;
    // The statement fails at its end in any case, so only the engine shows whether the sequence has committed.
    let _failed = pair.join("a late statement", late)?;
    let lease_end = pair.status(EAST).lease_end.unwrap_or_default();
    match pair.stored(EAST, &Span::ALL, lease_end, Timestamp::MAX) {
        Some(key) => Err(format!("S-2: east has written {key:?} beyond its lease")),
        None => Ok(()),
    }
}

pub(super) fn dies_alone(pair: &mut Pair) -> Result<(), String> {
    pair.set_synchronous(true)?;
    pair.wan.separate(EAST, WEST);
    pair.await_commits(EAST)?;
    if pair.status(EAST).lossless {
        return Err("S-3: east answers alone, and claims to be lossless".to_owned());
    }
    pair.kill(EAST);
    pair.wait(FAILOVER_MS);
    Ok(())
}

pub(super) fn unfinished_round(pair: &mut Pair) -> Result<(), String> {
    let frontier = pair.retry("to stall a round that has rows", |pair| {
        pair.set_synchronous(true)?;
        // An older transaction's lock delays the frontier's commit, as a slow system shard would.
        let locked = pair.spawn_at(WEST, |gateway| async move {
            let txn = gateway.begin(ReadWriteOptions::default());
            let record = txn.get(SystemKey::Frontier.encode(), Locking::EXCLUSIVE).await.ok()??;
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(1_200)).await;
                txn.rollback().await;
            });
            FrontierRecord::decode(&record)
        });
        let frontier = pair.join("the frontier's lock", locked)?.ok_or("no frontier")?.frontier;
        pair.wait(1_000);
        if pair.stored(WEST, &user_span(), frontier, Timestamp::MAX).is_some() {
            return Ok(frontier);
        }
        pair.wait(500);
        Err("the round was empty".to_owned())
    })?;
    // The run plays a node that has read the same round, and stalls before it ingests the rows.
    let until = absolute(pair.now());
    let round =
        VersionsRequest { span: user_span(), after: Some(frontier), until, resume: None, max_bytes: 1 << 20 };
    pair.kill(WEST);
    let page = pair.spawn_at(EAST, |gateway| async move { gateway.versions(round).await });
    let page = pair.join("a round", page)?.map_err(|error| error.to_string())?;
    pair.kill(EAST);
    pair.revive(WEST);
    pair.await_commits(WEST)?;
    let late = pair.spawn_at(WEST, |gateway| async move { gateway.ingest(page.versions, until).await });
    let _refused = pair.join("a late ingest", late)?;
    pair.check_rewound(WEST)
}

pub(super) fn lagging_replica(pair: &mut Pair) -> Result<(), String> {
    let nodes = pair.worlds[WEST].node_ids();
    for turn in 0..3 * nodes.len() {
        let node = turn % nodes.len();
        pair.catch_up()?;
        // A round's answer is held up until the replicas' safe time has passed its timestamp.
        pair.wan.cut(EAST, WEST);
        pair.wait(700);
        pair.worlds[WEST].network.starve(Some(nodes[node]));
        // The frontier then moves to that timestamp, and no further.
        pair.wan.mend();
        pair.wan.cut(WEST, EAST);
        pair.wait(200);
        let comparison = pair.start_comparison(node, COUNT_LEDGER);
        pair.wait(100);
        pair.worlds[WEST].network.starve(None);
        pair.wan.mend();
        pair.join(COUNT_LEDGER, comparison)??;
        pair.await_traffic()?;
    }
    Ok(())
}

pub(super) fn backlog(pair: &mut Pair) -> Result<(), String> {
    create(pair, "cargo", 0)?;
    let rows = "INSERT INTO cargo SELECT k, repeat('x', 1500) FROM generate_series(1, 2000) k";
    pair.execute(EAST, rows)?;
    let end = pair.now() + 1_000;
    while pair.now() < end {
        pair.compare("SELECT k FROM cargo WHERE k IN (1, 1000, 2000) ORDER BY k")?;
    }
    Ok(())
}

pub(super) fn backfill(pair: &mut Pair) -> Result<(), String> {
    create(pair, "cargo", 200)?;
    // A slow job lets the frontier pass the timestamp at which it fills.
    pair.execute(EAST, "SET CLUSTER SETTING schema_changes.rest = '1s'")?;
    pair.wait(1_500);
    pair.execute(EAST, "CREATE INDEX ON cargo (v)")?;
    pair.catch_up()?;
    pair.check_equal()?;
    pair.insist(EAST, &Command::Switch(RoleSwitch {}))?;
    pair.await_commits(WEST)
}

pub(super) fn long_outage(pair: &mut Pair) -> Result<(), String> {
    pair.execute(EAST, FORGET_PAST)?;
    pair.catch_up()?;
    pair.wan.separate(EAST, WEST);
    pair.wait(1_000);
    let before = pair.query(WEST, COUNT_LEDGER)?;
    pair.wait(FORGOTTEN_MS);
    let after = pair.query(WEST, COUNT_LEDGER);
    if after.as_ref() != Ok(&before) {
        return Err(format!("S-1: the frontier had {before:?} rows, and now gives {after:?}"));
    }
    pair.wan.mend();
    pair.until("the standby to learn that it is lost", |pair| pair.status(WEST).state == "lost")?;
    pair.insist(WEST, &rejoin())
}

pub(super) fn lost_work(pair: &mut Pair) -> Result<(), String> {
    create(pair, "cargo", 10)?;
    create(pair, "dropped", 200)?;
    let row = any_row(pair, "cargo").ok_or("the table has no row")?;
    // SQL would need 16 MB of writes to hide them. The deletion lies below the cut, and is shown above it.
    let load = pair.spawn_at(EAST, |gateway| async move {
        let txn = gateway.begin(ReadWriteOptions::default());
        txn.write(vec![KvWrite { key: row, value: None }]).await?;
        txn.send_buffer().await?;
        Ok::<Box<dyn KvTxn>, KvError>(txn)
    });
    let load = pair.join("a load", load)?.map_err(|error| error.to_string())?;
    pair.wait(100);
    pair.catch_up()?;
    pair.lossy.insert(1);
    pair.wan.isolate(EAST);
    let commit = pair.spawn_at(EAST, |_| async move { load.commit().await });
    pair.join("the load's commit", commit)?.map_err(|error| error.to_string())?;
    pair.execute(EAST, "INSERT INTO cargo VALUES (0, 'overboard')")?;
    pair.execute(EAST, "DROP TABLE dropped")?;
    pair.await_commits(WEST)?;
    pair.recover()?;
    if !pair.lost.0.lock().values().any(|file| String::from_utf8_lossy(file).contains("overboard")) {
        return Err("the rejoin has not written a lost row out".to_owned());
    }
    if pair.status(EAST).first_copy != Timestamp::ZERO {
        return Err("the rejoin has copied everything anew".to_owned());
    }
    pair.compare("SELECT count(*) FROM cargo")?;
    pair.execute(WEST, FORGET_PAST)?;
    pair.wait(FORGOTTEN_MS);
    pair.compare("SELECT count(*) FROM dropped")
}

fn any_row(pair: &mut Pair, table: &str) -> Option<Key> {
    let catalog = pair.faces(EAST)[0].member.catalog.latest();
    let storage = catalog.tables().find(|known| known.name == table)?.storage;
    pair.stored(EAST, &table_span(TableId::new(storage.0.into())), Timestamp::ZERO, Timestamp::MAX)
}
