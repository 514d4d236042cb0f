//! Writes that go to the shards ahead of the commit and lie hidden there (docs/decisions/0037). Some are first written wrong, and
//! undone as if a savepoint had been returned to. Some are offered as sorted files first, which only keys without versions take.

use meridian_storage::{Engine, MemoryEngine};

use super::*;

/// One request of a load.
#[derive(Clone, Debug)]
enum Part {
    Hide { key: Key, value: Bytes, layer: u32, way: Way },
    Withdraw { key: Key, from: u32 },
    Read { key: Key, below_layer: u32 },
}

/// How a write is sent next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Way {
    OpenMark,
    File(Timestamp),
    Chunk,
}

/// A gateway may take this long to make a file. Others can commit a write of its key meanwhile, since a mark locks nothing.
const SORTING_MAX: Duration = Duration::from_millis(200);

/// A file of one write.
fn file_of(key: &Key, mark: Timestamp, value: &[u8]) -> Bytes {
    let mut keys = std::iter::once(key.as_bytes());
    let file = MemoryEngine::new().sorted_file(usize::MAX, &mut |row, stored| {
        keys.next()
            .map(|key| meridian_mvcc::push_hidden((row, stored), key, (mark, mark), Some(value)))
            .is_some()
    });
    file.expect("memory has room")
}

/// What of a transaction's writes is hidden.
#[derive(Debug, Default)]
pub(super) struct Load {
    is_planned: bool,
    /// The last one comes first.
    parts: Vec<Part>,
    chunk: u32,
    /// Where each key was hidden.
    keys: BTreeMap<Key, GroupId>,
    /// The layer of each key's lasting write.
    layers: BTreeMap<Key, u32>,
    /// What plain reads have found where they had to show a hidden write.
    pub(super) seen: Observed,
}

impl Load {
    pub(super) fn group_of(&self, key: &Key) -> Option<GroupId> {
        self.keys.get(key).copied()
    }

    /// `true` if a read below this layer must show the key's hidden write.
    pub(super) fn shows(&self, key: &Key, below_layer: u32) -> bool {
        self.layers.get(key).is_some_and(|layer| *layer < below_layer)
    }

    /// True for a shard that has something to show, or to drop, at the end.
    pub(super) fn is_in(&self, group: GroupId) -> bool {
        self.keys.values().any(|known| *known == group)
    }
}

impl Client {
    /// Hides some of the writes, if that was not done yet. False when the transaction may end.
    pub(super) fn begin_load(&mut self, w: &mut World<'_>) -> bool {
        let txn = self.txn();
        if std::mem::replace(&mut txn.load.is_planned, true) || w.rng.chance(1, 2) {
            return false;
        }
        let mut parts = Vec::new();
        for (layer, step) in (0..).step_by(2).zip(&txn.steps) {
            let Some(value) = step.write.clone().filter(|_| w.rng.chance(2, 3)) else { continue };
            let key = step.key.clone();
            // A key that was read and had a value would be refused anyway. Files come where gateways vanish, which leaves
            // marks without versions, too; the other runs keep their loads short.
            let has_value = txn.reads.iter().any(|(read, found)| *read == key && found.is_some());
            let way = if w.vanishes && !has_value { Way::OpenMark } else { Way::Chunk };
            if w.rng.chance(1, 4) {
                parts.push(Part::Hide { key: key.clone(), value: Bytes::from_static(b"undone"), layer, way });
                parts.push(Part::Withdraw { key: key.clone(), from: layer });
                if w.has_own_reads && w.rng.chance(1, 2) {
                    parts.push(Part::Read { key: key.clone(), below_layer: layer + 1 });
                }
            }
            parts.push(Part::Hide { key: key.clone(), value, layer: layer + 1, way });
            txn.load.layers.insert(key.clone(), layer + 1);
            if w.has_own_reads && w.rng.chance(1, 2) {
                // The lower bound is that of the writing statement itself, and the higher one that of the next.
                parts.push(Part::Read { key, below_layer: layer + 1 + u32::from(w.rng.chance(1, 2)) });
            }
        }
        parts.reverse();
        txn.load.parts = parts;
        txn.stage = Stage::Hiding;
        self.hide_next(w)
    }

    fn hide_next(&mut self, w: &mut World<'_>) -> bool {
        if self.may_vanish(w) {
            return true;
        }
        let txn = self.txn();
        let Some(part) = txn.load.parts.last().cloned() else { return false };
        let (Part::Hide { key, .. } | Part::Withdraw { key, .. } | Part::Read { key, .. }) = &part;
        let key = key.clone();
        let group = txn.load.group_of(&key).unwrap_or_else(|| w.group_of(&key));
        let reference = txn.reference(group);
        let request = match part {
            Part::Hide { key, value, layer, way } => {
                txn.load.chunk += 1;
                let (txn, chunk, keys) = (reference, txn.load.chunk, Span::point(&key));
                match way {
                    Way::OpenMark => Request::OpenMark { txn, chunk, layer, keys },
                    Way::File(mark) => {
                        Request::HideFile { txn, chunk, mark, keys, file: file_of(&key, mark, &value) }
                    }
                    Way::Chunk => {
                        let writes = vec![Write { key, value: Some(value) }];
                        Request::Hide { txn, chunk, layer, writes, into_void: false }
                    }
                }
            }
            Part::Withdraw { from, .. } => Request::Withdraw { txn: reference, layers: from..from + 1 },
            Part::Read { key, below_layer } => {
                // The transaction's start is the oldest snapshot that it can have, so most commits lie above it.
                let mode = ReadMode::Own { txn: reference, at: txn.begin, below_layer };
                Request::Read { mode, ops: vec![own_reads::op_around(key, w)] }
            }
        };
        self.call_group(group, &key, request, Route::Leader, w);
        true
    }

    pub(super) fn on_hidden(&mut self, call: &Call, answer: Result<Response, ShardError>, w: &mut World<'_>) {
        let txn = self.txn();
        let next = match answer {
            Ok(Response::MarkOpened { mark, .. }) => Some(Way::File(mark)),
            Err(ShardError::WouldBlock) => Some(Way::Chunk),
            _ => None,
        };
        match answer {
            Ok(Response::Staged { registration } | Response::MarkOpened { registration, .. }) => {
                let known = txn.registrations.entry(call.group).or_insert((registration, call.key.clone()));
                if known.0 != registration {
                    return self.abort(w);
                }
                txn.load.keys.insert(call.key.clone(), call.group);
            }
            Ok(Response::Closed { .. }) | Err(ShardError::WouldBlock) => {}
            _ => return self.abort(w),
        }
        match (next, txn.load.parts.last_mut()) {
            (Some(next), Some(Part::Hide { way, .. })) if *way != Way::Chunk => *way = next,
            (Some(_), _) => return self.abort(w),
            (None, _) => return self.end_part(w),
        }
        if matches!(next, Some(Way::File(_))) && w.rng.chance(1, 4) {
            let pause = Duration::from_micros(w.rng.below(SORTING_MAX.as_micros()));
            self.txn().stage = Stage::Sorting(w.now + pause);
            return w.sleep(pause);
        }
        self.continue_load(w);
    }

    pub(super) fn send_file(&mut self, w: &mut World<'_>) {
        self.txn().stage = Stage::Hiding;
        self.continue_load(w);
    }

    pub(super) fn end_part(&mut self, w: &mut World<'_>) {
        self.txn().load.parts.pop();
        self.continue_load(w);
    }

    fn continue_load(&mut self, w: &mut World<'_>) {
        if self.hide_next(w) {
            return;
        }
        // Others take snapshots meanwhile. Longer loads would overlap, and hold the horizon back.
        match w.hesitate(10) {
            Some(until) => self.txn().stage = Stage::Thinking(until),
            None => self.finish_txn(w),
        }
    }
}
