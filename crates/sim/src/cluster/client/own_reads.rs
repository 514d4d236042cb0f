//! Plain reads of a load, which lay its hidden writes over a snapshot (docs/decisions/0199).
//!
//! The checker gets each answer as two reads. The keys whose hidden writes it must show count as read at the commit's
//! timestamp, where these writes are the newest versions. All other keys count as read at the snapshot.

use std::ops::Bound;

use super::*;

/// A read of `middle`, or a scan of all keys of its shard in either direction.
pub(super) fn op_around(middle: Key, w: &mut World<'_>) -> ReadOp {
    if w.rng.chance(1, 3) {
        return ReadOp::Get(middle);
    }
    let (start, _) = w.shards.range::<Key, _>(..=&middle).next_back().expect("some shard holds every key");
    let end = w.shards.range::<Key, _>((Bound::Excluded(&middle), Bound::Unbounded)).next();
    let shard = Span::new(start.clone(), end.map(|(end, _)| end.clone()));
    let span = shard.intersect(&Span::new(key(0), Some(key(w.keys))));
    let limit_rows = 1 + w.rng.below(8) as usize;
    ReadOp::Scan { span, reverse: w.rng.chance(1, 2), limit_rows, limit_bytes: 1 << 20 }
}

/// The keys that an answer covers, each with the value that it shows.
fn observed(op: &ReadOp, result: ReadResult, keys: u64) -> Observed {
    match (op, result) {
        (ReadOp::Get(read), ReadResult::Value(value)) => vec![(read.clone(), value)],
        (ReadOp::Scan { span, .. }, ReadResult::Rows { rows, resume }) => {
            let is_left = |key: &Key| resume.as_ref().is_some_and(|rest| rest.contains(key.as_bytes()));
            let covered = (0..keys).map(key).filter(|key| span.contains(key.as_bytes()) && !is_left(key));
            let found = |key: &Key| rows.iter().find(|(k, _)| *k == key.as_bytes());
            covered.map(|key| (key.clone(), found(&key).map(|(_, v)| Bytes::copy_from_slice(v)))).collect()
        }
        (op, result) => panic!("{op:?} found {result:?}"),
    }
}

impl Client {
    pub(super) fn on_own_read(
        &mut self,
        call: &Call,
        answer: Result<Response, ShardError>,
        w: &mut World<'_>,
    ) {
        let Request::Read { mode: ReadMode::Own { at, below_layer, .. }, ops } = &call.request else {
            panic!("a load reads in no other mode");
        };
        // No write depends on the read, so the load goes on without it. The commit finds any lost locks.
        let Ok(Response::Read { mut results, .. }) = answer else { return self.end_part(w) };
        let txn = self.txn();
        let mut reads = Observed::new();
        for (key, value) in observed(&ops[0], results.remove(0), w.keys) {
            if !txn.load.shows(&key, *below_layer) {
                reads.push((key, value));
            } else if txn.load.group_of(&key) == Some(call.group) {
                // The registration that the read names vouches only for what was hidden at this shard.
                txn.load.seen.push((key, value));
            }
        }
        w.stats.own_reads += 1;
        w.history.push(Op::Read { begin: txn.begin, end: w.now, at: *at, is_present: false, reads });
        self.end_part(w);
    }

    /// Has the checker compare the hidden writes that reads have shown with the commit at `s`. The reads of an aborted
    /// load promise nothing, because its versions may have been erased under them.
    pub(super) fn record_own_writes(&mut self, s: Timestamp, w: &mut World<'_>) {
        let txn = self.txn();
        let reads = std::mem::take(&mut txn.load.seen);
        if !reads.is_empty() {
            w.stats.own_writes_read += reads.len() as u64;
            w.history.push(Op::Read { begin: txn.begin, end: w.now, at: s, is_present: false, reads });
        }
    }
}
