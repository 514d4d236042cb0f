//! Plain reads of a transaction: without locks, and proved at its end (docs/decisions/0041).
//!
//! What is proved is in one shard with all that the transaction has written, or it is locked and compared before, by lot.

use super::*;

impl Txn {
    /// Every shard that it would have to do with at its end.
    fn groups(&self, w: &World<'_>) -> BTreeSet<GroupId> {
        let written = self.steps.iter().filter(|step| step.write.is_some()).map(|step| w.group_of(&step.key));
        let noted = self.noted.iter().map(|span| w.group_of(&span.start));
        self.registrations.keys().copied().chain(written).chain(noted).collect()
    }

    /// What its commit proves.
    pub(super) fn read_set(&self) -> ReadSet {
        ReadSet {
            since: self.snapshot.unwrap_or_default(),
            spans: self.noted.clone(),
            expected: self.checks.values().flat_map(|checks| checks.expected.clone()).collect(),
        }
    }
}

impl Client {
    /// One or two keys that are read at the transaction's snapshot.
    pub(super) fn plain_span(first: &Key, w: &mut World<'_>) -> Span {
        let number = std::str::from_utf8(&first.as_bytes()[1..]).expect("a key is a letter and a number");
        let number: u64 = number.parse().expect("a key is a letter and a number");
        Span::new(first.clone(), Some(key(number + 1 + w.rng.below(2))))
    }

    pub(super) fn read_plainly(&mut self, span: Span, w: &mut World<'_>) {
        let Some(tt) = w.tt else { return self.abort(w) };
        let txn = self.txn();
        let at = match &mut txn.weak {
            Some(weak) => weak.snapshot(tt.latest(), w.now),
            None => *txn.snapshot.get_or_insert(tt.latest()),
        };
        let first = span.start.clone();
        let op = ReadOp::Scan { span, reverse: false, limit_rows: 10, limit_bytes: 1 << 20 };
        let route = if w.rng.chance(1, 4) { Route::Any } else { Route::Leader };
        self.call(&first, Request::Read { mode: ReadMode::At(at), ops: vec![op] }, route, w);
    }

    pub(super) fn on_plain(&mut self, call: &Call, answer: Result<Response, ShardError>, w: &mut World<'_>) {
        let Request::Read { ops, .. } = &call.request else { panic!("a read was asked for") };
        let Some(ReadOp::Scan { span, .. }) = ops.first() else { panic!("plain reads are scans") };
        let Ok(Response::Read { mut results, .. }) = answer else { return self.abort(w) };
        let ReadResult::Rows { rows, .. } = results.remove(0) else { panic!("a scan found a value") };
        let keys = (0..w.keys).map(key).filter(|key| span.contains(key.as_bytes()));
        let found = |key: &Key| rows.iter().find(|(k, _)| *k == key.as_bytes());
        let seen: Vec<_> =
            keys.map(|key| (key.clone(), found(&key).map(|(_, v)| Bytes::copy_from_slice(v)))).collect();
        let latest = w.latest();
        let txn = self.txn();
        if let Some(weak) = &mut txn.weak {
            let writes = txn.steps[txn.at].write.is_some();
            let (at, begin) = weak.read(span.clone(), writes);
            txn.at += usize::from(!writes);
            w.stats.weak_reads += 1;
            w.history.push(Op::Read { begin, end: w.now, at, is_present: true, reads: seen });
            return self.hesitate(w);
        }
        txn.reads.extend(seen);
        txn.noted.push(span.clone());
        txn.since = latest;
        txn.at += 1;
        self.hesitate(w);
    }

    /// Goes on to the next read, at once unless the run asks for old snapshots.
    fn hesitate(&mut self, w: &mut World<'_>) {
        match w.hesitate(1) {
            Some(until) => self.txn().stage = Stage::Hesitating(until),
            None => self.next_read(w),
        }
    }

    /// Has what was read locked and compared, unless the commit does it. False where there is nothing to do.
    pub(super) fn compares(&mut self, w: &mut World<'_>) -> bool {
        let txn = self.txn();
        if let Some(weak) = &txn.weak {
            let at = weak.at();
            return at > Timestamp::ZERO && self.waits_past(at, w);
        }
        let Some(at) = txn.snapshot.filter(|_| !txn.noted.is_empty()) else { return false };
        let has_index = txn.guard.as_ref().is_some_and(|g| Maintenance::of(g.snapshot()).is_some());
        let is_one = txn.groups(w).len() == 1 && !has_index;
        let proves = *txn.proves.get_or_insert_with(|| w.rng.chance(2, 3));
        if proves && is_one {
            return false;
        }
        if proves && w.is_thrifty {
            return self.waits_past(at, w);
        }
        if !self.waits_past(at, w) {
            self.compare(w);
        }
        true
    }

    /// Waits until a snapshot has passed: a shard that is only written knows nothing of it. False when it has.
    fn waits_past(&mut self, at: Timestamp, w: &mut World<'_>) -> bool {
        if w.tt.is_some_and(|tt| tt.after(at)) {
            return false;
        }
        let pause = w.tt.map_or(Duration::from_millis(5), |tt| at.next().since(tt.earliest()));
        self.txn().stage = Stage::Thinking(w.now + pause);
        w.sleep(pause);
        true
    }

    pub(super) fn compare(&mut self, w: &mut World<'_>) {
        let txn = self.txn();
        txn.stage = Stage::Comparing;
        let since = txn.snapshot.expect("it has read at one");
        for span in std::mem::take(&mut txn.noted) {
            let first = span.start.clone();
            let txn = self.txn().reference(w.group_of(&first));
            let mode =
                ReadMode::Locking { txn, mode: LockMode::Shared, wait: WaitPolicy::Wait, below_layer: None };
            let ops = vec![ReadOp::Changed { span, since }];
            self.call(&first, Request::Read { mode, ops }, Route::Leader, w);
        }
    }

    pub(super) fn on_compared(
        &mut self,
        call: &Call,
        answer: Result<Response, ShardError>,
        w: &mut World<'_>,
    ) {
        let Ok(Response::Read { results, registration: Some(registration), .. }) = answer else {
            return self.abort(w);
        };
        let is_over = self.calls.is_empty();
        let known = self.txn().registrations.entry(call.group).or_insert((registration, call.key.clone()));
        if known.0 != registration || results != [ReadResult::Changed(false)] {
            return self.abort(w);
        }
        if is_over {
            self.finish_txn(w);
        }
    }
}
