//! Writes that lie hidden until their transaction ends (`loads.rs`).

use super::*;

fn hide(txn: TxnRef, chunk: u32, layer: u32, writes: Vec<Write>) -> Request {
    Request::Hide { txn, chunk, layer, writes, into_void: false }
}

/// A load of one chunk.
fn load(shard: &mut Shard, age: u64, writes: Vec<Write>) -> TxnRef {
    let Ok(Response::Staged { registration }) = shard.call(hide(blind(age), 0, 0, writes)) else {
        panic!("not hidden")
    };
    TxnRef { id: txn(age), registration: Some(registration) }
}

fn value(found: &Option<Bytes>) -> Option<&str> {
    found.as_deref().map(|v| std::str::from_utf8(v).unwrap())
}

#[test]
fn a_load_is_seen_by_itself_alone_until_it_commits_at_one_timestamp() {
    let mut shard = Shard::new();
    let before = shard.commit(blind(1), vec![put("a", "old")]).unwrap();
    let load = load(&mut shard, 10, vec![put("a", "1"), put("b", "1")]);
    shard.call(hide(load, 1, 0, vec![put("c", "1"), put("a", "2")])).unwrap();
    assert_eq!(value(&shard.strong("a").0), Some("old"));
    assert_eq!(shard.strong("b").0, None);
    let own = shard.lock(load, LockMode::Exclusive, get("a"));
    assert_eq!(shard.locked(own).0, [ReadResult::Value(Some(Bytes::from("2")))]);
    let s = shard.commit(load, vec![]).unwrap();
    for (key, expected) in [("a", "2"), ("b", "1"), ("c", "1")] {
        assert_eq!(value(&shard.strong(key).0), Some(expected));
    }
    let mut then = |at| {
        let ops = ["a", "b"].map(|k| ReadOp::Get(key(k))).to_vec();
        match shard.call(Request::Read { mode: ReadMode::At(at), ops }) {
            Ok(Response::Read { results, .. }) => results,
            other => panic!("{other:?}"),
        }
    };
    let values = |a: &str, b: Option<&str>| {
        [Some(a), b].map(|v| ReadResult::Value(v.map(|v| Bytes::copy_from_slice(v.as_bytes())))).to_vec()
    };
    assert_eq!(then(before), values("old", None));
    assert_eq!(then(s.prev()), values("old", None), "nothing is seen from when it was written");
    assert_eq!(then(s), values("2", Some("1")));
}

#[test]
fn a_load_reads_below_one_of_its_layers() {
    let mut shard = Shard::new();
    shard.commit(blind(1), vec![put("a", "old")]).unwrap();
    let load = load(&mut shard, 10, vec![put("a", "first")]);
    shard.call(hide(load, 1, 1, vec![put("a", "second")])).unwrap();
    for (below_layer, expected) in
        [(Some(0), "old"), (Some(1), "first"), (Some(2), "second"), (None, "second")]
    {
        let mode =
            ReadMode::Locking { txn: load, mode: LockMode::Shared, wait: WaitPolicy::Wait, below_layer };
        let read = shard.ask(Request::Read { mode, ops: get("a") });
        assert_eq!(shard.locked(read).0, [ReadResult::Value(Some(Bytes::from(expected)))]);
    }
}

#[test]
fn a_late_copy_of_a_chunk_undoes_nothing() {
    let mut shard = Shard::new();
    let load = load(&mut shard, 10, vec![put("a", "1")]);
    shard.call(hide(load, 1, 0, vec![put("a", "2")])).unwrap();
    shard.call(hide(load, 0, 0, vec![put("a", "1")])).unwrap();
    shard.commit(load, vec![]).unwrap();
    assert_eq!(value(&shard.strong("a").0), Some("2"));
}

#[test]
fn a_hidden_version_is_a_lock() {
    let mut shard = Shard::new();
    let first = load(&mut shard, 10, vec![put("a", "load")]);
    // The younger one waits for the end.
    let younger = shard.ask(commit_of(blind(20), vec![put("a", "younger")]));
    let scan = ReadOp::Scan { span: Span::ALL, reverse: false, limit_rows: 9, limit_bytes: 99 };
    let scanning = shard.lock(blind(21), LockMode::Shared, vec![scan]);
    shard.pass(Duration::from_secs(2));
    assert!(shard.answers.is_empty());
    let nowait = ReadMode::Locking {
        txn: blind(23),
        mode: LockMode::Shared,
        wait: WaitPolicy::NoWait,
        below_layer: None,
    };
    assert_eq!(shard.call(Request::Read { mode: nowait, ops: get("a") }), Err(ShardError::WouldBlock));
    let id = shard.ask(commit_of(first, vec![]));
    shard.pass(Duration::from_millis(100));
    let s = shard.committed(id);
    assert!(shard.committed(younger) > s);
    assert!(matches!(shard.answer(scanning), Ok(Response::Read { .. })));
    assert_eq!(value(&shard.strong("a").0), Some("younger"));
    // The older one does not.
    shard.call(Request::Rollback { id: txn(21) }).unwrap();
    let second = load(&mut shard, 40, vec![put("a", "lost")]);
    shard.commit(blind(30), vec![put("a", "older")]).unwrap();
    assert_eq!(shard.commit(second, vec![]), Err(aborted(AbortReason::Wounded { by: txn(30), key: None })));
    assert_eq!(value(&shard.strong("a").0), Some("older"));
}

#[test]
fn what_ends_without_effect_is_erased() {
    let mut shard = Shard::new();
    shard.commit(blind(1), vec![put("a", "old")]).unwrap();
    let load = load(&mut shard, 10, vec![put("a", "1"), put("b", "1")]);
    shard.call(Request::Rollback { id: load.id }).unwrap();
    shard.pass(Duration::from_millis(100));
    assert!(!shard.replica.hides_anything());
    assert_eq!(recover(&shard.engine, GROUP).unwrap().unwrap().marks, vec![]);
    assert_eq!(meridian_mvcc::versions(&shard.engine, b"a").unwrap().len(), 1);
    assert_eq!(meridian_mvcc::versions(&shard.engine, b"b").unwrap().len(), 0);
    assert_eq!(shard.commit(load, vec![]), Err(aborted(AbortReason::LocksLost)));
}

#[test]
fn a_layer_that_is_withdrawn_is_seen_by_nobody_and_still_a_lock() {
    let mut shard = Shard::new();
    let load = load(&mut shard, 10, vec![put("a", "kept")]);
    shard.call(hide(load, 1, 1, vec![put("a", "undone"), put("b", "undone")])).unwrap();
    shard.call(Request::Withdraw { txn: load, layers: 1..2 }).unwrap();
    let own = shard.lock(load, LockMode::Shared, get("a"));
    assert_eq!(shard.locked(own).0, [ReadResult::Value(Some(Bytes::from("kept")))]);
    let waits = shard.ask(commit_of(blind(20), vec![put("b", "younger")]));
    shard.pass(Duration::from_millis(100));
    assert!(shard.answers.is_empty(), "the load may have read that there is no b");
    shard.call(hide(load, 2, 2, vec![put("c", "new")])).unwrap();
    shard.commit(load, vec![]).unwrap();
    shard.pass(Duration::from_millis(100));
    shard.committed(waits);
    assert_eq!(value(&shard.strong("a").0), Some("kept"));
    assert_eq!(value(&shard.strong("b").0), Some("younger"));
    assert_eq!(value(&shard.strong("c").0), Some("new"));
    assert!(!shard.replica.hides_anything());
}

#[test]
fn the_horizon_waits_for_a_load_and_settles_it() {
    let mut shard = Shard::new();
    shard.commit(blind(1), vec![put("a", "old")]).unwrap();
    let load = load(&mut shard, 10, vec![put("a", "1")]);
    shard.pass(Duration::from_secs(1));
    let present = |shard: &Shard| shard.time.saturating_sub(Duration::from_millis(10));
    shard.step(Input::Collect(present(&shard)));
    assert!(shard.replica.gc_horizon() < present(&shard).saturating_sub(Duration::from_millis(900)));
    let s = shard.commit(load, vec![]).unwrap();
    shard.pass(Duration::from_secs(1));
    shard.step(Input::Collect(present(&shard)));
    assert!(shard.replica.gc_horizon() > s);
    assert_eq!(recover(&shard.engine, GROUP).unwrap().unwrap().marks, vec![]);
    assert_eq!(value(&shard.strong("a").0), Some("1"));
}

#[test]
fn a_row_of_a_settled_load_is_not_said_to_be_older_than_its_commit() {
    let mut shard = Shard::new();
    let load = load(&mut shard, 10, vec![put("a", "1")]);
    shard.pass(Duration::from_secs(1));
    let s = shard.commit(load, vec![]).unwrap();
    shard.pass(Duration::from_secs(1));
    shard.step(Input::Collect(shard.time.saturating_sub(Duration::from_millis(10))));
    let mode = ReadMode::Locking {
        txn: blind(20),
        mode: LockMode::Exclusive,
        wait: WaitPolicy::Wait,
        below_layer: None,
    };
    let Ok(Response::Read { read_ts, .. }) = shard.call(Request::Read { mode, ops: get("a") }) else {
        panic!("not read")
    };
    assert!(read_ts >= s, "a snapshot from before the commit would be taken to have shown the row");
}

#[test]
fn a_prepared_load_outlives_its_leader_and_one_that_is_not_does_not() {
    let mut shard = Shard::new();
    let prepared = load(&mut shard, 10, vec![put("a", "1")]);
    load(&mut shard, 11, vec![put("b", "1")]);
    shard.prepare(prepared, vec![]).unwrap();
    let mut recovered = recover(&shard.engine, GROUP).unwrap().unwrap();
    recovered.hard = shard.hard.clone();
    recovered.entries = shard.log.values().cloned().collect();
    let mut shard = Shard::restarted(shard.engine, recovered);
    let blocked = shard.ask(commit_of(blind(5), vec![put("a", "older")]));
    shard.commit(blind(20), vec![put("b", "other")]).unwrap();
    assert!(shard.answers.is_empty(), "whoever is prepared is not wounded");
    let outcome = Outcome::Committed(shard.time);
    shard.call(Request::Resolve { id: txn(10), outcome, key: Some(key("a")) }).unwrap();
    shard.pass(Duration::from_millis(100));
    shard.committed(blocked);
    assert_eq!(value(&shard.strong("a").0), Some("older"));
    assert_eq!(value(&shard.strong("b").0), Some("other"));
}

#[test]
fn nothing_is_filled_in_above_what_a_load_has_hidden() {
    let mut shard = Shard::new();
    let load = load(&mut shard, 10, vec![put("a", "load")]);
    shard.pass(Duration::from_millis(50));
    let (at, until) = (shard.time, shard.time + Duration::from_secs(60));
    shard.pass(Duration::from_millis(50));
    let fill = |at, k| Request::Fill { at, until, writes: vec![put(k, "fill")] };
    assert_eq!(shard.call(fill(at, "a")), Err(ShardError::Overloaded));
    assert!(shard.call(fill(at, "b")).is_ok());
    let s = shard.commit(load, vec![]).unwrap();
    assert_eq!(shard.call(fill(at, "a")), Err(aborted(AbortReason::NoTimestamp)));
    shard.pass(Duration::from_millis(50));
    assert!(shard.call(fill(s.next(), "a")).is_ok());
}

#[test]
fn a_chunk_for_a_void_is_refused_where_any_row_lies_between_its_keys() {
    let mut shard = Shard::new();
    shard.commit(blind(1), vec![put("m", "old")]).unwrap();
    let load = load(&mut shard, 10, vec![put("x", "1")]);
    let into_void = |chunk, keys: [&str; 2]| {
        let writes = keys.map(|key| put(key, "new")).to_vec();
        Request::Hide { txn: load, chunk, layer: 0, writes, into_void: true }
    };
    for keys in [["l", "m"], ["l", "n"], ["w", "x"]] {
        assert_eq!(shard.call(into_void(1, keys)), Err(ShardError::WouldBlock), "{keys:?}");
    }
    shard.call(into_void(1, ["a", "l"])).unwrap();
    shard.call(into_void(1, ["a", "l"])).expect("a second copy is answered as the first");
    assert_eq!(shard.call(into_void(2, ["l", "l2"])), Err(ShardError::WouldBlock));
    shard.commit(load, vec![]).unwrap();
    let values = ["l", "m", "n", "w"].map(|key| shard.strong(key).0);
    assert_eq!(values.each_ref().map(value), [Some("new"), Some("old"), None, None]);
}

fn open_mark(shard: &mut Shard, txn: TxnRef, keys: [&str; 2]) -> Result<(TxnRef, Timestamp), ShardError> {
    let keys = Span::new(key(keys[0]), Some(key(keys[1]).next()));
    match shard.call(Request::OpenMark { txn, chunk: 0, layer: 0, keys })? {
        Response::MarkOpened { registration, mark } => {
            Ok((TxnRef { registration: Some(registration), ..txn }, mark))
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_hold_refuses_files_around_its_key_and_lets_chunks_pass() {
    let mut shard = Shard::new();
    let opened = open_mark(&mut shard, blind(20), ["a", "z"]).unwrap();
    let (holder, _) = shard.reads(10, "m");
    shard.call(Request::Hold { txn: holder, keys: Span::ALL }).unwrap();
    assert_eq!(shard.call(Request::EndReads { txn: holder }), Ok(Response::Done));

    assert_eq!(open_mark(&mut shard, blind(30), ["a", "z"]), Err(ShardError::WouldBlock));
    assert_eq!(shard.call(hide_file(opened, 1, ["a", "z"])), Err(ShardError::WouldBlock));
    let writes = vec![put("a", "1"), put("z", "1")];
    let chunk = Request::Hide { txn: opened.0, chunk: 2, layer: 0, writes, into_void: true };
    assert!(matches!(shard.call(chunk), Ok(Response::Staged { .. })));
}

/// A file of two rows.
fn hide_file((txn, mark): (TxnRef, Timestamp), chunk: u32, keys: [&str; 2]) -> Request {
    let mut left = keys.iter();
    let file = MemoryEngine::new().sorted_file(usize::MAX, &mut |row, stored| {
        let push =
            |k: &&str| meridian_mvcc::push_hidden((row, stored), k.as_bytes(), (mark, mark), Some(b"file"));
        left.next().map(push).is_some()
    });
    let keys = Span::new(key(keys[0]), Some(key(keys[1]).next()));
    Request::HideFile { txn, chunk, mark, keys, file: file.unwrap() }
}

#[test]
fn the_rows_of_a_file_are_hidden_and_locked_as_those_of_a_chunk() {
    let mut shard = Shard::new();
    let opened @ (load, _) = open_mark(&mut shard, blind(10), ["a", "z"]).unwrap();
    shard.call(hide_file(opened, 1, ["a", "c"])).unwrap();
    shard.call(hide_file(opened, 1, ["a", "c"])).expect("a second copy is answered as the first");
    shard.call(hide(load, 2, 0, vec![put("c", "later")])).unwrap();
    assert_eq!(shard.strong("a").0, None);
    let mode = ReadMode::Locking {
        txn: blind(20),
        mode: LockMode::Shared,
        wait: WaitPolicy::NoWait,
        below_layer: None,
    };
    assert_eq!(shard.call(Request::Read { mode, ops: get("a") }), Err(ShardError::WouldBlock));
    shard.commit(blind(30), vec![put("b", "between")]).expect("what is not in the file is not locked");
    shard.commit(load, vec![]).unwrap();
    let values = ["a", "b", "c"].map(|key| shard.strong(key).0);
    assert_eq!(values.each_ref().map(value), [Some("file"), Some("between"), Some("later")]);
}

#[test]
fn a_file_is_refused_where_others_have_come_since_its_mark_was_opened() {
    let mut shard = Shard::new();
    let opened @ (load, _) = open_mark(&mut shard, blind(10), ["a", "w"]).unwrap();
    shard.commit(blind(20), vec![put("b", "other")]).unwrap();
    let read = shard.lock(blind(30), LockMode::Shared, get("n"));
    shard.locked(read);
    for (keys, why) in [(["a", "c"], "a row"), (["m", "o"], "a lock"), (["w", "x"], "beyond the mark")] {
        assert_eq!(shard.call(hide_file(opened, 1, keys)), Err(ShardError::WouldBlock), "{why}");
    }
    assert_eq!(open_mark(&mut shard, load, ["a", "c"]), Err(ShardError::WouldBlock));
    shard.call(hide_file(opened, 1, ["d", "e"])).unwrap();
    shard.call(Request::Withdraw { txn: load, layers: 0..1 }).unwrap();
    assert_eq!(shard.call(hide_file(opened, 2, ["f", "g"])), Err(ShardError::WouldBlock), "it is withdrawn");
    shard.commit(load, vec![]).unwrap();
    assert_eq!(["a", "d", "f"].map(|key| shard.strong(key).0), [None, None, None]);
}

#[test]
fn a_shard_splits_only_beyond_what_a_load_has() {
    let mut shard = Shard::new();
    let load = load(&mut shard, 10, vec![put("a", "1"), put("f", "1")]);
    let read = shard.lock(load, LockMode::Shared, get("k"));
    shard.locked(read);
    let split =
        |at| Request::Split { at: key(at), new_group: GroupId::new(8), generation: None, is_lean: true };
    assert_eq!(shard.call(split("c")), Err(ShardError::WouldBlock), "it has written there");
    assert_eq!(shard.call(split("h")), Err(ShardError::WouldBlock), "it has read there");
    shard.call(split("m")).unwrap();
    let beyond = shard.call(hide(load, 1, 0, vec![put("g", "1"), put("x", "1")]));
    assert!(matches!(beyond, Err(ShardError::WrongShard { .. })), "{beyond:?}");
    shard.call(hide(load, 2, 0, vec![put("g", "2")])).unwrap();
    shard.commit(load, vec![]).unwrap();
    assert_eq!(value(&shard.strong("f").0), Some("1"));
    assert_eq!(value(&shard.strong("g").0), Some("2"));
}

#[test]
fn a_load_reads_its_writes_over_a_snapshot_and_locks_nothing() {
    let mut shard = Shard::new();
    let at = shard.commit(blind(1), ["a", "b", "c", "d"].map(|k| put(k, "old")).to_vec()).unwrap();
    let delete = |k: &str| Write { key: key(k), value: None };
    let txn = load(&mut shard, 10, vec![put("a", "own"), delete("b"), put("e", "own")]);
    shard.call(hide(txn, 1, 1, vec![put("a", "later")])).unwrap();
    let mode = ReadMode::Own { txn, at, below_layer: 1 };
    let expected = ["a=own", "c=old", "d=old", "e=own"];
    let rivals = [vec![put("zzz", "new")], vec![put("c", "new"), put("cc", "new"), delete("d")]];
    for (age, writes) in (20..).zip(rivals) {
        shard.commit(blind(age), writes).unwrap();
        let mut read = |op: ReadOp| match shard.call(Request::Read { mode, ops: vec![op] }) {
            Ok(Response::Read { mut results, .. }) => results.remove(0),
            other => panic!("{other:?}"),
        };
        for (k, found) in [("a", Some("own")), ("b", None), ("cc", None), ("d", Some("old"))] {
            assert_eq!(read(ReadOp::Get(key(k))), ReadResult::Value(found.map(Bytes::from)), "{k}");
        }
        for (reverse, limit_rows) in [(false, 1), (false, 2), (false, 9), (true, 1), (true, 2), (true, 9)] {
            let (mut rest, mut found) = (Some(Span::new(key("a"), Some(key("zz")))), Vec::<String>::new());
            while let Some(span) = rest {
                let op = ReadOp::Scan { span, reverse, limit_rows, limit_bytes: 1 << 20 };
                let ReadResult::Rows { rows, resume } = read(op) else { panic!("no rows") };
                assert!(rows.len() <= limit_rows);
                found.extend(rows.iter().map(|(k, v)| format!("{}={}", k.escape_ascii(), v.escape_ascii())));
                rest = resume;
            }
            if reverse {
                found.reverse();
            }
            assert_eq!(found, expected);
        }
    }
    shard.call(Request::Rollback { id: txn.id }).unwrap();
    let lost = shard.call(Request::Read { mode, ops: get("a") });
    assert_eq!(lost.err(), Some(aborted(AbortReason::LocksLost)));
}

#[test]
fn a_short_scan_of_a_load_passes_many_newer_rows_in_one_request() {
    let mut shard = Shard::new();
    let at = shard.commit(blind(1), vec![put("k", "old")]).unwrap();
    let txn = load(&mut shard, 10, vec![put("l", "own")]);
    let newer = ["a", "x"].into_iter().flat_map(|side| (10..60).map(move |n| format!("{side}{n}")));
    shard.commit(blind(20), newer.map(|k| put(&k, "new")).collect()).unwrap();
    for (reverse, first) in [(false, "k"), (true, "l")] {
        let span = Span::new(key("a"), Some(key("zz")));
        let ops = vec![ReadOp::Scan { span, reverse, limit_rows: 1, limit_bytes: 1 << 20 }];
        let answer = shard.call(Request::Read { mode: ReadMode::Own { txn, at, below_layer: 1 }, ops });
        let Ok(Response::Read { mut results, .. }) = answer else { panic!("the read has failed") };
        let ReadResult::Rows { rows, .. } = results.remove(0) else { panic!("no rows") };
        let found: Vec<Key> = rows.iter().map(|(k, _)| Key::copy_from(k)).collect();
        assert_eq!(found, [key(first)]);
    }
}

/// Each row has its own history: five writers in turn leave it alone, write it or delete it, by the digits of its number.
#[test]
fn a_load_reads_every_history_of_a_row_as_its_snapshot_and_layers_have_it() {
    let numbers = || 0..3_u32.pow(5);
    let row = |n: u32| key(&format!("k{n:03}"));
    let change = |n: u32, writer: u32| match n / 3_u32.pow(writer) % 3 {
        0 => None,
        1 => Some(Some(Bytes::from(format!("by {writer}")))),
        _ => Some(None),
    };
    let writes = |writer: u32| -> Vec<Write> {
        numbers().filter_map(|n| Some(Write { key: row(n), value: change(n, writer)? })).collect()
    };
    let mut shard = Shard::new();
    shard.commit(blind(1), writes(0)).unwrap();
    // The rival's versions lie below the snapshot, and are shown above it.
    let rival = load(&mut shard, 2, writes(1));
    let at = shard.commit(blind(3), vec![put("z", "snapshot")]).unwrap();
    shard.commit(rival, vec![]).unwrap();
    let own = load(&mut shard, 10, writes(2));
    shard.call(hide(own, 1, 1, writes(3))).unwrap();
    shard.call(Request::Withdraw { txn: own, layers: 1..2 }).unwrap();
    shard.call(hide(own, 2, 2, writes(4))).unwrap();
    load(&mut shard, 20, vec![put("k000", "open"), put("k001", "open")]);

    let seen: [&[u32]; 4] = [&[0], &[0, 2], &[0, 2], &[0, 2, 4]];
    for (below_layer, writers) in (0..).zip(seen) {
        let expected = |n: u32| writers.iter().rev().find_map(|writer| change(n, *writer)).flatten();
        let mut read = |ops: Vec<ReadOp>| {
            let id = shard.ask(Request::Read { mode: ReadMode::Own { txn: own, at, below_layer }, ops });
            match shard.answer(id) {
                Ok(Response::Read { results, .. }) => results,
                other => panic!("{other:?}"),
            }
        };
        let values: Vec<ReadResult> = numbers().map(|n| ReadResult::Value(expected(n))).collect();
        assert_eq!(read(numbers().map(|n| ReadOp::Get(row(n))).collect()), values, "below {below_layer}");

        let all: Vec<(Key, Bytes)> = numbers().filter_map(|n| Some((row(n), expected(n)?))).collect();
        for (limit_rows, limit_bytes) in [(1, 1 << 20), (7, 1 << 20), (999, 20), (999, 1 << 20)] {
            for reverse in [false, true] {
                let mut rest = Some(Span::new(key("k"), Some(key("l"))));
                let mut found: Vec<(Key, Bytes)> = Vec::new();
                while let Some(span) = rest {
                    let page = read(vec![ReadOp::Scan { span, reverse, limit_rows, limit_bytes }]).remove(0);
                    let ReadResult::Rows { rows, resume } = page else { panic!("no rows") };
                    assert!(rows.len() <= limit_rows);
                    found.extend(rows.iter().map(|(k, v)| (Key::copy_from(k), Bytes::copy_from_slice(v))));
                    rest = resume;
                }
                if reverse {
                    found.reverse();
                }
                assert_eq!(
                    found, all,
                    "below {below_layer}: {limit_rows} rows, {limit_bytes} bytes, {reverse}"
                );
            }
        }
    }
}
