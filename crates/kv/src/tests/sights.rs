//! A sight shows what a copy of the rows from its opening would show, wherever the writes are by now.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use meridian_kv_api::{KvError, KvTxn, KvWrite, Locking, Savepoint, ScanRequest, Sight};
use meridian_types::{ClusterVersion, Gate, Key, SeededRng, Span};

use super::fake::{begin, k, put, settle, v, warm_cluster};
use crate::Gateway;

type Rows = BTreeMap<Key, Bytes>;

const KEYS: u64 = 12;

/// The keys lie in two shards.
fn key(number: u64) -> Key {
    Key::copy_from(&[b'c' + number as u8])
}

/// From this version on, leaders can read below a layer of a load.
fn open_the_gate(gateway: &Gateway) {
    let known = ClusterVersion::default();
    known.learn(Gate::Replication6.version()).unwrap();
    gateway.set_version(Arc::new(known));
}

/// A nested statement or an exception handler, with the rows at its start.
enum Scope {
    Sight(Sight, Rows),
    Savepoint(Savepoint, Rows),
}

async fn check(txn: &dyn KvTxn, sight: Sight, rows: &Rows, rng: &mut SeededRng, seed: u64) {
    let (locking, one) = (Locking { sight, ..Locking::SHARED }, key(rng.below(KEYS)));
    assert_eq!(txn.get(one.clone(), locking).await.unwrap().as_ref(), rows.get(&one), "seed {seed}");
    let (reverse, limit) = (rng.chance(1, 2), 1 + rng.below(6) as usize);
    let (mut rest, mut found) = (Some(Span::new(key(0), Some(key(KEYS)))), Vec::new());
    while let Some(span) = rest {
        let page = txn.scan(ScanRequest { span, reverse, limit, locking }).await.unwrap();
        found.extend(page.rows);
        rest = page.resume;
    }
    if reverse {
        found.reverse();
    }
    assert_eq!(found, Vec::from_iter(rows.clone()), "seed {seed}");
}

async fn write(txn: &dyn KvTxn, rows: &mut Rows, rng: &mut SeededRng) {
    let (key, value) = (key(rng.below(KEYS)), Bytes::from(rng.next_u64().to_string()));
    let value = rng.chance(3, 4).then_some(value);
    match &value {
        Some(value) => rows.insert(key.clone(), value.clone()),
        None => rows.remove(&key),
    };
    txn.write(vec![KvWrite { key, value }]).await.unwrap();
}

async fn leave(txn: &dyn KvTxn, scope: Scope, rows: &mut Rows, fails: bool) {
    match scope {
        Scope::Sight(sight, _) => txn.close_sight(sight),
        Scope::Savepoint(mark, before) => {
            if fails {
                txn.rollback_to(mark).await.unwrap();
                *rows = before;
            }
            txn.release(mark);
        }
    }
}

async fn statement(txn: &dyn KvTxn, rows: &mut Rows, rng: &mut SeededRng, seed: u64) {
    txn.begin_statement();
    let (before, mut scopes) = (rows.clone(), Vec::new());
    for _ in 0..30 {
        match rng.below(16) {
            0..=2 => scopes.push(Scope::Sight(txn.open_sight(), rows.clone())),
            3 | 4 => scopes.push(Scope::Savepoint(txn.savepoint(), rows.clone())),
            5..=7 => {
                if let Some(scope) = scopes.pop() {
                    leave(txn, scope, rows, rng.chance(1, 2)).await;
                }
            }
            8 if seed.is_multiple_of(2) => txn.send_buffer().await.unwrap(),
            _ => write(txn, rows, rng).await,
        }
        check(txn, Sight::Latest, rows, rng, seed).await;
        for scope in &scopes {
            if let Scope::Sight(sight, rows) = scope {
                check(txn, *sight, rows, rng, seed).await;
            }
        }
    }
    while let Some(scope) = scopes.pop() {
        leave(txn, scope, rows, false).await;
    }
    if rng.chance(1, 3) {
        txn.undo_statement().await.unwrap();
        *rows = before;
    }
}

#[tokio::test(start_paused = true)]
async fn sights_savepoints_and_undone_statements_agree_with_copies_of_the_rows() {
    for seed in 0..80 {
        let ((_fake, gateway), mut rng, mut rows) = (warm_cluster().await, SeededRng::new(seed), Rows::new());
        let first = begin(&gateway);
        for _ in 0..rng.below(KEYS) {
            write(&*first, &mut rows, &mut rng).await;
        }
        // The fake serves only the commits of earlier versions, so the gate opens after this one.
        first.commit().await.unwrap();
        settle().await;
        open_the_gate(&gateway);

        let txn = begin(&gateway);
        let outer = rng.chance(1, 2).then(|| txn.savepoint());
        for _ in 0..3 {
            statement(&*txn, &mut rows, &mut rng, seed).await;
        }
        outer.into_iter().for_each(|mark| txn.release(mark));
        txn.begin_statement();
        check(&*txn, Sight::Latest, &rows, &mut rng, seed).await;
        assert_eq!(txn.held_bytes(), txn.written_bytes(), "seed {seed}: replaced values are freed");
    }
}

#[tokio::test(start_paused = true)]
async fn a_sight_outlasts_the_buffer_if_all_leaders_heed_layers() {
    let (_fake, gateway) = warm_cluster().await;
    let txn = begin(&gateway);
    txn.write(put("b", "earlier")).await.unwrap();
    let sighted = Locking { sight: txn.open_sight(), ..Locking::SHARED };
    txn.write(put("b", "later")).await.unwrap();
    assert_eq!(txn.get(k("b"), sighted).await, Ok(Some(v("earlier"))));

    txn.send_buffer().await.unwrap();
    assert_eq!(txn.get(k("b"), sighted).await, Err(KvError::SightOvertaken));

    open_the_gate(&gateway);
    assert_eq!(txn.get(k("b"), sighted).await, Ok(Some(v("earlier"))));
    assert_eq!(txn.get(k("b"), Locking::SHARED).await, Ok(Some(v("later"))));
}
