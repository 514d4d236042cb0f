//! The values that a transaction's writes to temporary tables have replaced. Rollbacks put them back, and sights read them.

use std::collections::BTreeMap;

use bytes::Bytes;
use meridian_kv_api::{ScanPage, ScanRequest, Sight, WriteSeq};
use meridian_types::{Key, Span};

/// Invariant: `positions` lists every entry of `log` since the oldest open sight.
#[derive(Default)]
pub(super) struct Undo {
    /// Each written key with its former value.
    log: Vec<(Key, Option<Bytes>)>,
    /// Each open sight with the length of the log when it was opened.
    sights: Vec<(WriteSeq, usize)>,
    /// The ascending positions of each key in the log.
    positions: BTreeMap<Key, Vec<usize>>,
}

impl Undo {
    pub(super) fn len(&self) -> usize {
        self.log.len()
    }

    pub(super) fn push(&mut self, key: Key, old: Option<Bytes>) {
        if !self.sights.is_empty() {
            self.positions.entry(key.clone()).or_default().push(self.log.len());
        }
        self.log.push((key, old));
    }

    /// Cuts the log to a length, and returns the rest.
    pub(super) fn take_from(&mut self, length: usize) -> Vec<(Key, Option<Bytes>)> {
        let rest = self.log.split_off(length.min(self.log.len()));
        for (key, _) in &rest {
            if let Some(positions) = self.positions.get_mut(key) {
                positions.truncate(positions.partition_point(|at| *at < length));
            }
        }
        self.sights.iter_mut().for_each(|(_, start)| *start = length.min(*start));
        rest
    }

    /// Opens a sight beside that of the store. A read-only transaction of the store numbers none.
    pub(super) fn open_sight(&mut self, stores: Sight) -> Sight {
        let end = match stores {
            Sight::Before(end) => end,
            Sight::Latest => self.sights.last().map_or(WriteSeq::FIRST, |(last, _)| last.next()),
        };
        self.sights.push((end, self.log.len()));
        Sight::Before(end)
    }

    pub(super) fn close_sight(&mut self, sight: Sight) {
        self.sights.retain(|(end, _)| Sight::Before(*end) != sight);
        if self.sights.is_empty() {
            self.positions.clear();
        }
    }

    /// The position of the first write that a sight hides; `None` if it hides none.
    fn start(&self, sight: Sight) -> Option<usize> {
        let (_, start) = self.sights.iter().rfind(|(end, _)| Sight::Before(*end) == sight)?;
        (*start < self.log.len()).then_some(*start)
    }

    fn first_from(&self, positions: &[usize], start: usize) -> Option<&Option<Bytes>> {
        positions.get(positions.partition_point(|at| *at < start)).map(|at| &self.log[*at].1)
    }

    /// The value that a sight shows, if the key has been written since.
    pub(super) fn replaced(&self, key: &Key, sight: Sight) -> Option<&Option<Bytes>> {
        let start = self.start(sight)?;
        self.first_from(self.positions.get(key)?, start)
    }

    /// Turns a page of the present rows into one of those that the request's sight shows.
    pub(super) fn set_back(&self, page: ScanPage, request: &ScanRequest) -> ScanPage {
        let Some(start) = self.start(request.locking.sight) else { return page };
        page.overlaid(&request.span, request.reverse, request.limit, |covered: &Span| {
            let written = covered.entries(&self.positions);
            written
                .filter_map(move |(key, positions)| Some((key, self.first_from(positions, start)?.as_ref())))
        })
    }
}
