//! Large transactions lock no more than small ones with the same writes.

use meridian_keys::{Direction, IndexId, KeyBuilder, TableId, table_span};

use super::*;

fn row(table: u64, id: i64) -> Key {
    let mut key = KeyBuilder::index(TableId::new(table), IndexId::PRIMARY);
    key.push_int(id, Direction::Ascending);
    key.finish()
}

fn rows(table: u64, ids: impl IntoIterator<Item = i64>) -> Vec<Write> {
    ids.into_iter().map(|id| Write { key: row(table, id), value: Some("v".into()) }).collect()
}

fn scan(span: Span) -> ReadOp {
    ReadOp::Scan { span, reverse: false, limit_rows: 9, limit_bytes: 999 }
}

impl Shard {
    fn hides(&mut self, age: u64, writes: Vec<Write>) {
        self.call(Request::Hide { txn: blind(age), chunk: 0, layer: 0, writes, into_void: false }).unwrap();
    }

    fn stages(&mut self, age: u64, writes: Vec<Write>) -> RequestId {
        let lock = Span::around(&writes[0].key, &writes[writes.len() - 1].key);
        self.ask(Request::Stage { txn: blind(age), chunk: 0, lock, writes, by_keys: true })
    }

    /// Asks for a lock without wounding, and runs the fetches that this takes.
    fn wants(&mut self, age: u64, mode: LockMode, op: ReadOp) -> RequestId {
        let mode = ReadMode::Locking { txn: blind(age), mode, wait: WaitPolicy::Patient, below_layer: None };
        let id = self.ask(Request::Read { mode, ops: vec![op] });
        while let Some(fetch) = self.fetches.pop() {
            self.step(Input::Fetched(fetch.run(&self.engine).unwrap()));
        }
        id
    }

    fn gets(&mut self, age: u64, mode: LockMode, op: ReadOp) -> bool {
        let id = self.wants(age, mode, op);
        self.is_granted(id)
    }

    fn is_granted(&self, id: RequestId) -> bool {
        self.answers.get(&id).is_some_and(Result::is_ok)
    }
}

#[test]
fn a_load_leaves_the_tables_between_its_own_alone() {
    let mut shard = Shard::new();
    shard.commit(blind(1), rows(101, 0..600)).unwrap();
    shard.hides(10, [rows(100, [1]), rows(102, [1])].concat());
    let (at, until) = (shard.time.saturating_sub(Duration::from_millis(5)), Timestamp::MAX);
    shard.call(Request::Fill { at, until, writes: rows(101, [700]) }).unwrap();
    assert!(shard.gets(20, LockMode::Exclusive, scan(table_span(TableId::new(101)))));
    for table in [100, 102] {
        assert!(!shard.gets(table, LockMode::Shared, scan(table_span(TableId::new(table)))));
    }
}

#[test]
fn a_long_span_between_hidden_rows_waits_only_if_it_has_one() {
    for (hidden, is_free) in [(vec![0, 2_000], true), (vec![0, 1_500, 2_000], false)] {
        let mut shard = Shard::new();
        shard.commit(blind(1), rows(100, 0..=2_000)).unwrap();
        shard.hides(10, rows(100, hidden));
        let id = shard.wants(20, LockMode::Exclusive, scan(Span::around(&row(100, 1), &row(100, 1_999))));
        assert_eq!(shard.is_granted(id), is_free);
        shard.commit(blind(10), vec![]).unwrap();
        assert!(shard.is_granted(id));
    }
}

#[test]
fn key_share_locks_pass_only_the_hidden_versions_that_keep_their_keys() {
    for has_company in [false, true] {
        let mut shard = Shard::new();
        shard.commit(blind(1), rows(100, 1..=4)).unwrap();
        let get = |id| ReadOp::Get(row(100, id));
        if has_company {
            assert!(shard.gets(5, LockMode::KeyShare, get(1)));
        }
        // Rows 1 and 2 are updated, 3 after FOR UPDATE; 4 is deleted, and 5 is new.
        for (id, mode) in
            [(1, LockMode::NoKeyExclusive), (2, LockMode::NoKeyExclusive), (3, LockMode::Exclusive)]
        {
            assert!(shard.gets(10, mode, get(id)));
        }
        assert!(shard.gets(10, LockMode::NoKeyExclusive, get(4)));
        let mut writes = rows(100, 1..=5);
        writes[3].value = None;
        shard.hides(10, writes);
        let shared = [1, 2, 3, 4, 5].map(|id| shard.gets(20, LockMode::KeyShare, get(id)));
        assert_eq!(shared, [true, true, false, false, false]);
        assert!(!shard.gets(21, LockMode::Shared, get(2)));
        assert!(!shard.gets(10, LockMode::Exclusive, get(2)), "a later DELETE waits for the child");
    }
}

#[test]
fn a_load_returns_to_its_row_while_another_transaction_waits_for_it() {
    for waits_first in [false, true] {
        let mut shard = Shard::new();
        let get = || ReadOp::Get(row(100, 1));
        assert!(shard.gets(20, LockMode::Exclusive, get()));
        let early = waits_first.then(|| shard.wants(10, LockMode::Exclusive, get()));
        shard.hides(20, rows(100, [1]));
        let waiter = early.unwrap_or_else(|| shard.wants(10, LockMode::Exclusive, get()));
        assert!(shard.gets(20, LockMode::Exclusive, get()));
        assert!(!shard.answers.contains_key(&waiter));
        shard.commit(blind(20), vec![]).unwrap();
        assert_eq!(shard.locked(waiter).0, [ReadResult::Value(Some("v".into()))]);
    }
}

#[test]
fn a_load_outlasts_a_slow_split() {
    let mut shard = Shard::new();
    shard.hides(10, vec![put("a", "1")]);
    shard.held = Some(Slot::ZERO);
    shard.ask(Request::Split { at: key("m"), new_group: GroupId::new(8), generation: None, is_lean: true });
    let chunk = || Request::Hide {
        txn: blind(10),
        chunk: 1,
        layer: 0,
        writes: vec![put("b", "1")],
        into_void: false,
    };
    let delayed = shard.ask(chunk());
    shard.pass(Duration::from_secs(2));
    let applied = shard.held.take().unwrap();
    shard.step(Input::Applied(applied));
    assert_eq!(shard.answer(delayed), Err(ShardError::Overloaded));
    shard.call(chunk()).unwrap();
    shard.commit(blind(10), vec![]).unwrap();
    assert!(shard.strong("a").0.is_some() && shard.strong("b").0.is_some());
}

#[test]
fn a_staged_chunk_neither_awaits_nor_wounds_the_holder_of_another_key() {
    for age in [5, 20] {
        for other in [row(101, 1), row(102, 2)] {
            let mut shard = Shard::new();
            assert!(shard.gets(age, LockMode::Exclusive, ReadOp::Get(other.clone())));
            let staged = shard.stages(10, [rows(100, [1]), rows(102, [1, 3])].concat());
            assert!(shard.is_granted(staged));
            assert!(shard.gets(30, LockMode::Exclusive, ReadOp::Get(row(101, 2))));
            assert!(!shard.gets(31, LockMode::Shared, ReadOp::Get(row(102, 3))));
            assert!(shard.replica.locks().iter().any(|lock| lock.txn == txn(age) && lock.granted));
        }
    }
}

#[test]
fn a_new_leader_protects_staged_keys_around_another_prepared_transaction() {
    let mut shard = Shard::new();
    shard.prepare(blind(5), rows(100, [2])).unwrap();
    let staged = shard.stages(10, rows(100, [1, 3]));
    assert!(shard.is_granted(staged));
    let mut prepare = prepare_of(blind(10), vec![]);
    if let Request::Prepare { staged_chunks, .. } = &mut prepare {
        *staged_chunks = 1;
    }
    shard.call(prepare).unwrap();
    let mut recovered = recover(&shard.engine, GROUP).unwrap().unwrap();
    recovered.hard = shard.hard.clone();
    recovered.entries = shard.log.values().cloned().collect();
    let mut shard = Shard::restarted(shard.engine, recovered);
    let waiter = shard.wants(1, LockMode::Exclusive, ReadOp::Get(row(100, 3)));
    assert!(!shard.answers.contains_key(&waiter));
    let outcome = Outcome::Committed(shard.time);
    shard.call(Request::Resolve { id: txn(10), outcome, key: Some(row(100, 1)) }).unwrap();
    assert_eq!(shard.locked(waiter).0, [ReadResult::Value(Some("v".into()))]);
}

#[test]
fn a_wait_for_a_hidden_row_is_listed_with_its_holder() {
    let ops = [ReadOp::Get(row(100, 1_500)), scan(Span::around(&row(100, 1_400), &row(100, 1_600)))];
    for op in ops.into_iter().chain([scan(Span::around(&row(100, 1), &row(100, 1_999)))]) {
        let mut shard = Shard::new();
        shard.commit(blind(1), rows(100, 0..=2_000)).unwrap();
        shard.hides(10, rows(100, [0, 1_500, 2_000]));
        assert!(!shard.gets(20, LockMode::Shared, op));
        let contested = Span::point(&row(100, 1_500));
        let locks = shard.replica.locks().into_iter().filter(|lock| lock.span == contested);
        let listed: Vec<_> = locks.map(|lock| (lock.txn, lock.mode, lock.granted)).collect();
        assert_eq!(listed, [(txn(10), LockMode::Exclusive, true), (txn(20), LockMode::Shared, false)]);
    }
}
