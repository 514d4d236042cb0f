//! Ingests and rewinds of another site's versions (`standby`).

use meridian_keys::SystemKey;
use meridian_types::KeyVersion;

use super::*;

fn version(k: &str, at: Timestamp, value: Option<&'static str>) -> KeyVersion {
    KeyVersion { key: key(k), at, value: value.map(Bytes::from) }
}

fn rewrite(how: Rewrite) -> Request {
    Request::Rewrite { keys: Span::ALL, lease_end: Timestamp::MAX, how }
}

fn rewind(cut: Timestamp, upto: Timestamp, is_full: bool) -> Request {
    rewrite(Rewrite::Rewind { cut, upto, is_full })
}

fn versions(shard: &mut Shard, after: impl Into<Option<Timestamp>>) -> Result<Vec<KeyVersion>, ShardError> {
    let op = ReadOp::Versions {
        span: Span::ALL,
        after: after.into(),
        first_until: Timestamp::MAX,
        max_bytes: 9_999,
    };
    let answer = shard.call(Request::Read { mode: ReadMode::At(shard.time), ops: vec![op] })?;
    let Response::Read { mut results, .. } = answer else { panic!("{answer:?}") };
    let Some(ReadResult::Versions(page)) = results.pop() else { panic!("no versions") };
    assert_eq!(page.resume, None);
    Ok(page.versions)
}

fn is_unchanged(shard: &mut Shard, after: Timestamp) -> bool {
    let now = shard.now();
    shard.replica.promise_unchanged(after, shard.time, now)
}

fn collect_all(shard: &mut Shard) {
    shard.step(Input::Collect(shard.time.saturating_sub(Duration::from_millis(5))));
}

#[test]
fn an_ingest_counts_as_a_commit_and_ends_with_its_lease() {
    let mut shard = Shard::new();
    let before = shard.time;
    let at = before + Duration::from_millis(5);
    let ingested = vec![version("a", at, Some("2")), version("a", at.prev(), None)];
    let late =
        Request::Rewrite { keys: Span::ALL, lease_end: before, how: Rewrite::Ingest(ingested.clone()) };
    assert_eq!(shard.call(late), Err(aborted(AbortReason::NoTimestamp)));
    let far = before + Duration::from_secs(60);
    let early = rewrite(Rewrite::Ingest(vec![version("a", far, None)]));
    assert_eq!(shard.call(early), Err(ShardError::InFuture { at: far }));
    assert!(is_unchanged(&mut shard, before));
    for _ in 0..2 {
        shard.call(rewrite(Rewrite::Ingest(ingested.clone()))).unwrap();
    }
    assert_eq!(shard.strong("a"), (Some(Bytes::from("2")), at));
    assert_eq!(versions(&mut shard, before), Ok(ingested));
    assert!(!is_unchanged(&mut shard, before) && is_unchanged(&mut shard, at));
}

#[test]
fn a_rewind_waits_for_ingests_and_spares_site_keys_and_the_next_view() {
    let mut shard = Shard::new();
    let cut = shard.commit(blind(1), vec![put("a", "kept")]).unwrap();
    let site = SystemKey::Site.encode();
    shard.commit(blind(2), vec![Write { key: site.clone(), value: Some(Bytes::new()) }]).unwrap();
    assert!(is_unchanged(&mut shard, cut), "site keys are not followed");
    // Commit wait keeps this ingest in flight.
    let upto = shard.time + Duration::from_millis(5);
    shard.ask(rewrite(Rewrite::Ingest(vec![version("a", upto, None)])));
    assert!(!is_unchanged(&mut shard, cut));
    assert_eq!(shard.call(rewind(cut, upto, false)), Err(ShardError::Overloaded));
    shard.call(rewind(cut, upto, false)).unwrap();
    assert_eq!(shard.strong("a").0, Some(Bytes::from("kept")));

    shard.call(rewrite(Rewrite::IngestFile { newest: upto, file: file(upto, &["b"]) })).unwrap();
    let next = shard.commit(blind(3), vec![put("b", "next")]).unwrap();
    shard.call(rewind(cut, upto, false)).unwrap();
    let left = vec![version("a", cut, Some("kept")), version("b", next, Some("next"))];
    assert_eq!(versions(&mut shard, Timestamp::ZERO), Ok(left));
    shard.call(rewrite(Rewrite::Clear)).unwrap();
    assert_eq!(versions(&mut shard, Timestamp::ZERO), Ok(Vec::new()));
    assert_eq!(meridian_mvcc::versions(&shard.engine, site.as_bytes()).unwrap().len(), 1);
}

#[test]
fn a_former_primary_loses_loads_fills_holds_and_abandonments_above_the_cut() {
    let mut shard = Shard::new();
    shard.commit(blind(1), vec![put("a", "kept"), put("d", "dropped")]).unwrap();
    let hide =
        Request::Hide { txn: blind(2), chunk: 0, layer: 0, writes: vec![put("a", "lost")], into_void: false };
    let Ok(Response::Staged { registration }) = shard.call(hide) else { panic!("not hidden") };
    let abandon = |k, at| Request::Abandon { span: Span::point(&key(k)), at, unread: false };
    let cut = shard.time;
    shard.call(abandon("d", cut)).unwrap();

    let shown = shard.commit(TxnRef { id: txn(2), registration: Some(registration) }, vec![]).unwrap();
    assert_eq!(versions(&mut shard, cut), Ok(vec![version("a", shown, Some("lost"))]));
    let at = shard.time;
    shard
        .call(Request::FillFile {
            at,
            until: Timestamp::MAX,
            keys: Span::point(&key("f")),
            file: file(at, &["f"]),
        })
        .unwrap();
    shard.call(abandon("a", at)).unwrap();
    let (holder, _) = shard.reads(3, "h");
    shard.call(Request::Hold { txn: holder, keys: Span::ALL }).unwrap();
    shard.call(Request::EndReads { txn: holder }).unwrap();
    shard.prepare(blind(4), vec![put("p", "undecided")]).unwrap();

    assert_eq!(shard.call(rewrite(Rewrite::Reset { cut })), Err(ShardError::Overloaded));
    shard.call(Request::Resolve { id: txn(4), outcome: Outcome::Aborted, key: Some(key("p")) }).unwrap();
    shard.call(rewrite(Rewrite::Reset { cut })).unwrap();
    shard.call(rewind(cut, Timestamp::MAX, true)).unwrap();
    let stored = recover(&shard.engine, GROUP).unwrap().unwrap();
    assert_eq!(stored.abandoned, [(cut, Span::point(&key("d")))]);
    assert!(
        stored.holds.is_empty() && shard.replica.locks().is_empty() && shard.engine.is_empty(Family::Files)
    );
    collect_all(&mut shard);
    assert_eq!(["a", "d", "f"].map(|k| shard.strong(k).0), [Some(Bytes::from("kept")), None, None]);
}

#[test]
fn a_first_copy_leaves_out_abandoned_keys() {
    let mut shard = Shard::new();
    let at = shard.commit(blind(1), ["a", "b", "c", "d"].map(|k| put(k, "1")).to_vec()).unwrap();
    for span in [Span::point(&key("b")), Span::new(key("d"), None)] {
        shard.call(Request::Abandon { span, at: shard.time, unread: false }).unwrap();
    }
    assert_eq!(versions(&mut shard, None).unwrap(), ["a", "c"].map(|k| version(k, at, Some("1"))));
}

#[test]
fn an_abandon_that_outlasts_its_lease_erases_nothing() {
    let mut shard = Shard::new();
    let at = shard.commit(blind(1), vec![put("a", "1")]).unwrap();
    let abandon = |lease_end| Request::Rewrite {
        keys: Span::ALL,
        lease_end,
        how: Rewrite::Abandon { at, unread: true },
    };
    assert_eq!(shard.call(abandon(at)), Err(aborted(AbortReason::NoTimestamp)));
    assert!(shard.strong("a").0.is_some());
    assert!(matches!(shard.call(abandon(Timestamp::MAX)), Ok(Response::Closed { .. })));
    assert_eq!(shard.strong("a").0, None);
}

#[test]
fn nothing_is_copied_or_rewound_from_below_the_horizon() {
    let mut shard = Shard::new();
    let cut = shard.commit(blind(1), vec![put("a", "1")]).unwrap();
    shard.commit(blind(2), vec![put("a", "2")]).unwrap();
    collect_all(&mut shard);
    let refused = ShardError::BelowHorizon { at: cut, horizon: shard.replica.gc_horizon() };
    assert_eq!(versions(&mut shard, cut), Err(refused.clone()));
    assert_eq!(shard.call(rewind(cut, Timestamp::MAX, true)), Err(refused));
}

#[test]
fn nothing_is_rewound_from_below_a_horizon_in_flight() {
    let mut shard = Shard::new();
    let cut = shard.commit(blind(1), vec![put("a", "1")]).unwrap();
    shard.commit(blind(2), vec![put("a", "2")]).unwrap();
    shard.held_log = Some(None);
    collect_all(&mut shard);
    assert!(shard.replica.gc_horizon() < cut, "the horizon is only proposed");
    let rewinding = shard.ask(rewind(cut, Timestamp::MAX, true));
    let token = shard.held_log.take().flatten().unwrap();
    shard.step(Input::Persisted(token));
    assert!(matches!(shard.answer(rewinding), Err(ShardError::BelowHorizon { .. })));
}
