//! The changes of many tables as one sequence of transactions.
//!
//! Each source, which is a span of keys, tells its changes page by page. A change is taken once every source has told what comes next
//! there, so that a transaction is whole however many sources it has written to.

use std::collections::VecDeque;

use meridian_types::{Change, ChangePosition, ChangesPage, ChangesRequest, Labels, Span, Timestamp};

/// Changes between two moments.
///
/// Invariant: a source has pages up to `seen`, of which `page` is left.
#[derive(Debug)]
pub struct Merge {
    until: Timestamp,
    sources: Vec<Source>,
    /// Of the transaction that is being gathered.
    gathered: Vec<SourceChange>,
    bytes: usize,
    /// The transaction that is being gathered, and whether a part of it was given out.
    open: Option<(Timestamp, bool)>,
    piece_bytes_max: usize,
    labels: Labels,
}

#[derive(Debug)]
struct Source {
    span: Span,
    seen: ChangePosition,
    page: VecDeque<Change>,
}

/// A change with the number of its source.
pub type SourceChange = (usize, Change);

/// Changes of one transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Piece {
    /// When it was committed.
    pub at: Timestamp,
    /// In the order of sources and keys.
    pub changes: Vec<SourceChange>,
    /// No part of the transaction came before.
    pub is_first: bool,
    /// No part comes after.
    pub is_last: bool,
}

/// What a merge can do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Next {
    /// These pages are needed, each for the source with that number.
    Read(Vec<(usize, ChangesRequest)>),
    /// A transaction, or a part of one that is larger than a piece may be.
    Piece(Piece),
    /// There is nothing more.
    End,
}

impl Merge {
    /// Changes of `spans`, which do not overlap, after one moment and up to another. A piece has about `piece_bytes_max` bytes at
    /// most, and the pages that wait have twice as many in all.
    pub fn new(spans: Vec<Span>, after: Timestamp, until: Timestamp, piece_bytes_max: usize) -> Merge {
        let source = |span| Source { span, seen: ChangePosition::end_of(after), page: VecDeque::new() };
        Merge {
            until,
            sources: spans.into_iter().map(source).collect(),
            gathered: Vec::new(),
            bytes: 0,
            open: None,
            piece_bytes_max,
            labels: Labels::default(),
        }
    }

    /// Lets the sources leave out the changes that `labels` do not want.
    #[must_use]
    pub fn wanting(self, labels: Labels) -> Merge {
        Merge { labels, ..self }
    }

    /// Takes a page that [`Next::Read`] has asked for.
    pub fn answer(&mut self, source: usize, page: ChangesPage) {
        let source = &mut self.sources[source];
        assert!(source.page.is_empty() && page.seen >= source.seen, "pages come one after another");
        source.seen = page.seen;
        source.page = page.changes.into();
    }

    /// Goes on as far as the pages reach.
    pub fn proceed(&mut self) -> Next {
        let requests = self.requests();
        if !requests.is_empty() {
            return Next::Read(requests);
        }
        loop {
            let fronts = self.sources.iter().enumerate();
            let fronts = fronts.filter_map(|(number, source)| Some((source.page.front()?.at, number)));
            let Some((at, number)) = fronts.min() else {
                return match self.open.take() {
                    Some(open) => self.piece(open, true),
                    None => Next::End,
                };
            };
            match self.open {
                Some(open) if open.0 != at => {
                    self.open = None;
                    return self.piece(open, true);
                }
                Some(open) if self.bytes >= self.piece_bytes_max => {
                    self.open = Some((at, true));
                    return self.piece(open, false);
                }
                Some(_) => {}
                None => self.open = Some((at, false)),
            }
            let source = &mut self.sources[number];
            let change = source.page.pop_front().expect("the front was seen");
            let is_empty = source.page.is_empty();
            self.bytes += change.bytes();
            self.gathered.push((number, change));
            if is_empty && self.sources[number].seen < ChangePosition::end_of(self.until) {
                return Next::Read(self.requests());
            }
        }
    }

    fn piece(&mut self, (at, has_begun): (Timestamp, bool), is_last: bool) -> Next {
        self.bytes = 0;
        let changes = std::mem::take(&mut self.gathered);
        Next::Piece(Piece { at, changes, is_first: !has_begun, is_last })
    }

    fn requests(&self) -> Vec<(usize, ChangesRequest)> {
        let end = ChangePosition::end_of(self.until);
        let needs = |(_, source): &(usize, &Source)| source.page.is_empty() && source.seen < end;
        // Most sources have little to tell, and the others ask again with all the room that is left.
        let asking = self.sources.iter().enumerate().filter(needs).count();
        let max_bytes = (self.piece_bytes_max / asking.max(1)).max(1);
        let request = |(number, source): (usize, &Source)| {
            let (span, after) = (source.span.clone(), source.seen.clone());
            (
                number,
                ChangesRequest { span, after, until: self.until, max_bytes, labels: self.labels.clone() },
            )
        };
        self.sources.iter().enumerate().filter(needs).map(request).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use meridian_types::{FirstChanges, Key, SeededRng};

    use super::*;

    fn change(at: u64, key: u8) -> Change {
        let value = Some(Bytes::from(vec![key; 40]));
        Change { at: Timestamp::from_nanos(at), key: Key::copy_from(&[key]), value, before: None }
    }

    /// Answers as the store does.
    fn read(all: &[Change], request: ChangesRequest) -> ChangesPage {
        let end = ChangePosition::end_of(request.until);
        let mut page = FirstChanges::new(request.after, end, request.max_bytes);
        all.iter().filter(|c| request.span.contains(c.key.as_bytes())).for_each(|c| page.push(c.clone()));
        page.finish()
    }

    #[test]
    fn transactions_are_whole_however_they_are_read() {
        for seed in 0..200 {
            let mut rng = SeededRng::new(seed);
            let all: BTreeMap<(u64, u8), Change> = (0..rng.below(60))
                .map(|_| (10 + rng.below(8), rng.below(90) as u8))
                .map(|(at, key)| ((at, key), change(at, key)))
                .collect();
            let all: Vec<Change> = all.into_values().collect();
            let (after, until) = (9 + rng.below(5), 13 + rng.below(6));
            let key = |first: u8| Key::copy_from(&[first]);
            let spans = (0..3).map(|i| Span::new(key(i * 30), Some(key(i * 30 + 30)))).collect();
            let piece_bytes = 1 + rng.below(2000) as usize;
            let moment = Timestamp::from_nanos;
            let mut merge = Merge::new(spans, moment(after), moment(until), piece_bytes);
            let (mut told, mut open) = (Vec::new(), None);
            loop {
                match merge.proceed() {
                    Next::Read(requests) => {
                        assert!(!requests.is_empty());
                        requests.into_iter().for_each(|(n, request)| merge.answer(n, read(&all, request)));
                    }
                    Next::Piece(piece) => {
                        assert_eq!(open, (!piece.is_first).then_some(piece.at), "seed {seed}");
                        open = (!piece.is_last).then_some(piece.at);
                        assert!(piece.changes.iter().all(|(_, c)| c.at == piece.at));
                        told.extend(piece.changes.into_iter().map(|(_, c)| c));
                    }
                    Next::End => break,
                }
            }
            assert_eq!(open, None);
            let expected: Vec<Change> =
                all.into_iter().filter(|c| c.at > moment(after) && c.at <= moment(until)).collect();
            assert_eq!(told, expected, "seed {seed}");
        }
    }
}
