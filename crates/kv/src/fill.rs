//! Versions beneath newer ones, written to many shards: the backfill of an index.
//!
//! Few go as they are. Many are made into sorted files, which cost a shard's replicas little. They are settled when somebody is
//! to read them:
//!
//! ```text
//!   sort -> per shard: file, file, ... --FillFile--> kept by a quorum --Settle--> in place
//! ```
//! Nothing is atomic here and nothing has to be: each piece is idempotent, so whatever was not answered is sent again, and
//! so is what lies in a shard that was split or moved meanwhile.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use meridian_keys::family;
use meridian_kv_api::KvError;
use meridian_rpc::SortedFile;
use meridian_shard::{Request, Response, Write};
use meridian_types::{Key, KeyValues, SortedKeyValues, Span, Timestamp};
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::call::{Failure, Resend, Tries, unexpected};
use crate::gateway::Core;
use crate::limits::{FILES_IN_FLIGHT, FILL_BYTES, FILL_FILES_FROM, SORTED_AT_ONCE};
use crate::planted::Planted;
use crate::router::Shard;
use crate::site::Fence;

/// Some of the pairs, which all lie in one shard as far as is known.
type Part = (Arc<Shard>, Range<usize>);

/// Orders pairs by their keys. Many are ordered beside everything else, the caller's other futures included.
pub(crate) async fn sorted(pairs: Vec<KeyValues>) -> SortedKeyValues {
    let has_others = Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
    if has_others && SORTED_AT_ONCE.is_exceeded_by(pairs.iter().map(KeyValues::len).sum()) {
        let sort = tokio::task::spawn_blocking(|| SortedKeyValues::new(pairs));
        sort.await.expect("comparing keys does not panic")
    } else {
        SortedKeyValues::new(pairs)
    }
}

impl Core {
    /// Writes versions at `at`; see [`Kv::fill`](meridian_kv_api::Kv::fill).
    pub(crate) async fn fill(
        &self,
        at: Timestamp,
        fence: &Fence<'_>,
        pairs: Vec<KeyValues>,
    ) -> Result<(), KvError> {
        let pairs = Arc::new(sorted(pairs).await);
        let all = std::iter::once(0..pairs.len()).collect();
        let left = match FILL_FILES_FROM.is_reached_by(pairs.bytes()) {
            true => self.fill_files(at, fence, &pairs, all).await?,
            false => all,
        };
        self.fill_plainly(at, fence, &pairs, left).await
    }

    /// Splits ranges of pairs where another shard begins.
    async fn by_shard(
        &self,
        pairs: &SortedKeyValues,
        ranges: Vec<Range<usize>>,
        tries: &mut Tries,
    ) -> Result<Vec<Part>, KvError> {
        let mut parts = Vec::new();
        for mut range in ranges {
            while !range.is_empty() {
                let route = self.route(&Key::copy_from(pairs.key(range.start)), tries).await?;
                let end = range.start + pairs.count_in(&range, &route.span);
                assert!(end > range.start, "a shard was found for a key that it does not have");
                parts.push((route.shard, range.start..end));
                range.start = end;
            }
        }
        Ok(parts)
    }

    /// Sends files, and returns what is to be written otherwise.
    async fn fill_files(
        &self,
        at: Timestamp,
        fence: &Fence<'_>,
        pairs: &Arc<SortedKeyValues>,
        mut left: Vec<Range<usize>>,
    ) -> Result<Vec<Range<usize>>, KvError> {
        let mut tries = Tries::new();
        while !left.is_empty() {
            let parts = self.by_shard(pairs, std::mem::take(&mut left), &mut tries).await?;
            let sent = join_all(parts.iter().map(|part| self.fill_shard(at, fence, pairs, part)));
            for moved in sent.await {
                match moved? {
                    Some(moved) => left.extend(moved),
                    // A client that makes no files makes none for any shard.
                    None => return Ok(parts.into_iter().map(|(_, range)| range).collect()),
                }
            }
            if !left.is_empty() {
                tries.pause(self, "the shards of a backfill keep moving").await?;
            }
        }
        Ok(left)
    }

    /// Sends a shard's part as files. Returns what is not this shard's any more, or nothing where no files can be made.
    async fn fill_shard(
        &self,
        at: Timestamp,
        fence: &Fence<'_>,
        pairs: &Arc<SortedKeyValues>,
        (shard, range): &Part,
    ) -> Result<Option<Vec<Range<usize>>>, KvError> {
        let Some(mut files) = self.client.sorted_files(at, pairs, range.clone()) else { return Ok(None) };
        let send = async |file: SortedFile| {
            let member = family::common_member(file.pairs.clone().map(|number| pairs.key(number)));
            let keys = pairs.span(&file.pairs).expect("a file has rows").of_member(member);
            let make = |until| Request::FillFile { at, until, keys: keys.clone(), file: file.bytes.clone() };
            let sent = fence.send(shard, &make).await;
            (file.pairs, sent)
        };
        let (mut made, mut moved) = (range.start, Vec::new());
        let mut under_way = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some((file, sent)) = under_way.next(), if !under_way.is_empty() => match sent {
                    Ok(Response::Closed { .. }) => {}
                    Ok(other) => return Err(unexpected("FillFile", &other)),
                    Err(Failure::Moved) => moved.push(file),
                    Err(failure) => return Err(failure.into()),
                },
                Some(file) = files.recv(), if under_way.len() < FILES_IN_FLIGHT => {
                    made = file.pairs.end;
                    under_way.push(send(file));
                }
                else => break,
            }
        }
        if made < range.end {
            return Err(KvError::Unavailable { detail: "the node can't make sorted files".into() });
        }
        Ok(Some(moved))
    }

    /// Has every shard of a span put the files that it keeps in place.
    pub(crate) async fn settle(&self, mut keys: Span) -> Result<Timestamp, KvError> {
        if self.has(Planted::SettleFirstShard) && keys.member().is_some() {
            keys = Span::point(&keys.start);
        }
        self.ask_each(keys, &|keys| Request::Settle { keys }).await
    }

    /// See [`Kv::release_hold`](meridian_kv_api::Kv::release_hold).
    pub(crate) async fn release_hold(
        &self,
        id: meridian_types::TxnId,
        spans: Vec<Span>,
    ) -> Result<(), KvError> {
        let request = |keys| Request::Release { id, keys };
        let asks: Vec<_> = spans.into_iter().map(|span| self.ask_each(span, &request)).collect();
        join_all(asks).await.into_iter().try_for_each(|answer| answer.map(drop))
    }

    /// Asks every shard of a span for what is answered with a closed timestamp, and returns the greatest.
    pub(crate) async fn ask_each(
        &self,
        keys: Span,
        request: &(dyn Fn(Span) -> Request + Sync),
    ) -> Result<Timestamp, KvError> {
        let mut tries = Tries::new();
        let mut closed = Timestamp::ZERO;
        let mut left = vec![keys];
        while !left.is_empty() {
            let mut shards = Vec::new();
            for span in left.drain(..) {
                let mut from: Option<Key> = Some(span.start.clone());
                while let Some(key) = from.take() {
                    let route = self.route(&key, &mut tries).await?;
                    let here = span.intersect(&route.span);
                    from = here.end.clone().filter(|end| span.encloses(end.as_bytes()));
                    shards.push((route.shard, span.between(key, here.end)));
                }
            }
            let asked = join_all(shards.iter().map(|(shard, keys)| async move {
                let make = || request(keys.clone());
                self.ask(shard, &mut Tries::new(), Resend::Always, &make).await
            }));
            for ((_, keys), answer) in shards.iter().zip(asked.await) {
                match answer {
                    Ok(Response::Closed { closed: told, .. }) => closed = closed.max(told),
                    Ok(other) => return Err(unexpected("what asks a whole span", &other)),
                    Err(Failure::Moved) => left.push(keys.clone()),
                    Err(failure) => return Err(failure.into()),
                }
            }
            if !left.is_empty() {
                tries.pause(self, "the shards of a span keep moving").await?;
            }
        }
        Ok(closed)
    }

    async fn fill_plainly(
        &self,
        at: Timestamp,
        fence: &Fence<'_>,
        pairs: &SortedKeyValues,
        mut left: Vec<Range<usize>>,
    ) -> Result<(), KvError> {
        let mut tries = Tries::new();
        while !left.is_empty() {
            let parts = self.by_shard(pairs, std::mem::take(&mut left), &mut tries).await?;
            let pieces: Vec<Part> = parts.into_iter().flat_map(|part| pieces(pairs, part)).collect();
            let asked = join_all(pieces.iter().map(async |(shard, range)| {
                let make = |until| Request::Fill { at, until, writes: writes(pairs, range) };
                fence.send(shard, &make).await
            }));
            for ((_, range), answer) in pieces.iter().zip(asked.await) {
                match answer {
                    Ok(Response::Closed { .. }) => {}
                    Ok(other) => return Err(unexpected("Fill", &other)),
                    Err(Failure::Moved) => left.push(range.clone()),
                    Err(failure) => return Err(failure.into()),
                }
            }
            if !left.is_empty() {
                tries.pause(self, "the shards of a backfill keep moving").await?;
            }
        }
        Ok(())
    }
}

/// A part in pieces that are small enough for a log entry.
fn pieces(pairs: &SortedKeyValues, (shard, range): Part) -> Vec<Part> {
    let mut pieces: Vec<Part> = Vec::new();
    let mut bytes = 0;
    for at in range {
        let (key, value) = pairs.get(at);
        bytes += key.len() + value.len();
        match pieces.last_mut() {
            Some((_, piece)) if !FILL_BYTES.is_exceeded_by(bytes) => piece.end = at + 1,
            _ => {
                pieces.push((shard.clone(), at..at + 1));
                bytes = key.len() + value.len();
            }
        }
    }
    pieces
}

fn writes(pairs: &SortedKeyValues, range: &Range<usize>) -> Vec<Write> {
    let write = |(key, value): (&[u8], &[u8])| Write {
        key: Key::copy_from(key),
        value: Some(Bytes::copy_from_slice(value)),
    };
    range.clone().map(|at| write(pairs.get(at))).collect()
}
