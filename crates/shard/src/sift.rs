//! Divides a locking read of many keys into the keys that memory answers, and the few that need the disk.
//!
//! The check that new keys are free is answered by bloom filters, but for about one key in a request. Without sifting,
//! that key would send all the others to the readers' threads too.

use bytes::Bytes;
use meridian_mvcc::{Rows, Seen};
use meridian_storage::Reader;
use meridian_tuning::{shortcut, tunable};
use meridian_types::Key;

use crate::{ReadOp, ReadResult, Response, Serve};

tunable! {
    /// Fewer keys share no cursor, so a second look at them saves little.
    const KEYS_MIN: usize = 16, small = 2;

    /// Sifting ends once more keys have missed than a few, and one in so many.
    const MISSES_FREE: usize = 4, small = 0;
}
const KEYS_PER_MISS: usize = 8;

shortcut! {
    const SIFT;
}

/// The part of a read's answer that memory has given.
#[derive(Debug)]
pub struct Sifted {
    /// By the position of the key; `None` for those of the rest.
    results: Vec<Option<ReadResult>>,
    overlay: Vec<(usize, Option<Bytes>)>,
}

impl Serve {
    /// Reads what `memory` has, and returns it with a read of the other keys, which may be none. `None` unless this is a
    /// locking read of many single keys.
    pub fn sift(&self, memory: &dyn Reader) -> Option<(Sifted, Serve)> {
        let is_of_keys = self.ops.iter().all(|op| matches!(op, ReadOp::Get(_)));
        if self.registration.is_none()
            || self.picked.is_some()
            || !is_of_keys
            || !KEYS_MIN.is_reached_by(self.ops.len())
            || !SIFT.is_allowed()
        {
            return None;
        }
        let mut rows = None;
        Some(self.sift_by(|key| {
            // A cursor that has failed is not used again.
            let mut own = rows.take().unwrap_or_else(|| Rows::new(memory, self.marks.as_deref()));
            let seen = own.look(key.as_bytes(), self.at).ok()?;
            rows = Some(own);
            Some(seen)
        }))
    }

    /// `look` returns `None` for a key that needs the disk.
    fn sift_by(&self, mut look: impl FnMut(&Key) -> Option<Option<Seen>>) -> (Sifted, Serve) {
        let mut rest = Serve::at(self.id, Vec::new(), self.at, self.marks.clone());
        (rest.registration, rest.newest) = (self.registration, self.newest);
        let (mut results, mut is_cold) = (Vec::with_capacity(self.ops.len()), false);
        for (at, op) in self.ops.iter().enumerate() {
            is_cold |= MISSES_FREE.is_exceeded_by(rest.ops.len().saturating_sub(at / KEYS_PER_MISS));
            let found = match op {
                ReadOp::Get(key) if !is_cold => look(key),
                _ => None,
            };
            match &found {
                Some(Some(seen)) => rest.newest = rest.newest.max(seen.since),
                Some(None) => {}
                None => rest.ops.push(op.clone()),
            }
            results.push(found.map(|seen| ReadResult::Value(seen.and_then(|seen| seen.value))));
        }
        (Sifted { results, overlay: self.overlay.clone() }, rest)
    }
}

impl Sifted {
    /// The answer to the whole read, given the answer to its rest.
    pub fn complete(self, rest: Response) -> Response {
        let Response::Read { results, read_ts, registration, was_queued } = rest else {
            unreachable!("a read was answered with {rest:?}")
        };
        let mut late = results.into_iter();
        let result =
            |known: Option<ReadResult>| known.or_else(|| late.next()).expect("the rest has each other key");
        let mut results: Vec<ReadResult> = self.results.into_iter().map(result).collect();
        for (at, value) in self.overlay {
            results[at] = ReadResult::Value(value);
        }
        Response::Read { results, read_ts, registration, was_queued }
    }
}

#[cfg(test)]
mod tests {
    use meridian_storage::{Durability, Engine, MemoryEngine, WriteBatch};
    use meridian_types::Timestamp;

    use super::*;
    use crate::{RequestId, serve};

    #[test]
    fn a_sifted_read_has_the_answer_of_the_whole() {
        let (engine, mut batch) = (MemoryEngine::new(), WriteBatch::new());
        for n in (0..60_u8).filter(|n| n % 3 > 0) {
            let value = (n % 3 == 1).then_some([n]);
            let at = Timestamp::from_nanos(n.into());
            meridian_mvcc::write_version(&mut batch, &[n], at, value.as_ref().map(|value| &value[..]));
        }
        engine.write(batch, Durability::Buffered).expect("memory has room");
        let ops = (0..60_u8).map(|n| ReadOp::Get(Key::copy_from(&[n]))).collect();
        let mut read = Serve::at(RequestId(1), ops, Timestamp::from_nanos(99), None);
        read.overlay = vec![(1, None), (19, Some(Bytes::from_static(b"proposed")))];
        for (misses_every, left, newest) in [(100, 0, 59), (20, 3, 58), (1, 60, 0)] {
            let (sifted, rest) = read.sift_by(|key| {
                let seen = meridian_mvcc::look(&engine, key.as_bytes(), Timestamp::from_nanos(99), None).ok();
                seen.filter(|_| key.as_bytes()[0] % misses_every < misses_every - 1)
            });
            assert_eq!(rest.ops.len(), left);
            assert_eq!(rest.newest, Timestamp::from_nanos(newest));
            assert_eq!(serve(&engine, &rest).map(|answer| sifted.complete(answer)), serve(&engine, &read));
        }
    }
}
