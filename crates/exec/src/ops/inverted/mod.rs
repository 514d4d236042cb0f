//! Finds rows by their tokens.
//!
//! ```text
//!   doc @> '{"size": 3, "tag": "new"}'
//!     token #3      entries of rows  2  5  9  14 ...  |
//!     token anew                     5  7  9  22 ...  | merged: 5  9 ...
//!     token ksize                    1  2  3  4 ...     on too many rows to be worth reading
//! ```
//! The entries of a token lie in the order of the primary key, so that lists are merged page by page, and rows come in that
//! order. Each page is a scan of the store like any other: what was read is proved when the transaction commits, the gaps
//! between entries included. So a row that gets a token meanwhile is noticed, be it new or changed; one that changes in
//! between is noticed by the operator that has read it.

mod merge;
mod nearest;

use futures::future::{BoxFuture, FutureExt, try_join_all};
use meridian_datum::inverted::{Class, Search};
use meridian_datum::{Batch, Result};
use meridian_keys::KeyBuilder;
use meridian_kv_api::{ScanPage, ScanRequest};
use meridian_plan::physical::{InvertedScan, Sought};
use meridian_tuning::tunable;
use meridian_types::{Span, limits};

use self::merge::{List, Merge, Node};
use self::nearest::Nearest;
use super::scan::{ScanOp, index_of};
use super::{Next, Operator};
use crate::context::Ctx;
use crate::table::{
    Decoded, IndexReader, IndexWriter, Narrowing, Prefix, in_region, push_token, push_token_start,
};

tunable! {
    /// Entries in the first page of each list. Rare tokens have no more, and it shows which are rare.
    const FIRST_PAGE_ROWS: usize = 256, small = 2;
}
/// Each page is so many times as long as the one before.
const PAGE_GROWTH: usize = 4;
tunable! {
    /// Lists that are read at a time.
    const LISTS_AT_A_TIME: usize = 16, small = 2;
    /// With more lists than this all rows are looked at: a page of each is kept in memory.
    const LISTS_MAX: usize = 1_024, small = 8;
}

/// Yields the primary keys of rows that may be meant.
pub(super) struct InvertedScanOp<'a> {
    ctx: Ctx<'a>,
    scan: &'a InvertedScan,
    reader: IndexReader,
    /// An operator above locks the rows.
    finds: bool,
    state: State<'a>,
    page_rows: usize,
}

enum State<'a> {
    New,
    /// What is sought has no tokens.
    Whole(Box<ScanOp<'a>>),
    /// One merge for each region, the next one last.
    Lists(Vec<Merge>),
    Nearest(Box<Nearest>, Vec<KeyBuilder>),
    Done,
}

impl<'a> InvertedScanOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, scan: &'a InvertedScan) -> Result<Self> {
        let table = &scan.whole.table;
        let index = index_of(table, scan.index)?;
        let reader = IndexReader::new(&ctx.stmt.catalog, table, index, &scan.whole.columns)?;
        Ok(InvertedScanOp {
            ctx,
            scan,
            reader,
            finds: false,
            state: State::New,
            page_rows: FIRST_PAGE_ROWS.get(),
        })
    }

    /// Entries whose rows are read, and locked, by an operator above.
    pub(super) fn entries(ctx: Ctx<'a>, scan: &'a InvertedScan) -> Result<Self> {
        Ok(InvertedScanOp { finds: true, ..Self::new(ctx, scan)? })
    }

    async fn start(&mut self) -> Result<State<'a>> {
        let (ctx, whole) = (self.ctx, &self.scan.whole);
        let index = index_of(&whole.table, self.scan.index)?;
        ctx.stmt.note_lookups(&whole.table, index.id, 1, 0);
        if let (Sought::Nearest { query, wanted }, Some(near)) = (&self.scan.sought, &index.near) {
            let starts = self.starts().await?;
            return match Nearest::new(ctx, &near.lists, (query, wanted)).await? {
                Some(nearest) => Ok(State::Nearest(Box::new(nearest), starts)),
                None => self.whole(),
            };
        }
        let classes: Vec<&Class> =
            index.token_classes(&whole.table).into_iter().map(|(_, class)| class).collect();
        let search = search(ctx, &classes, &self.scan.sought).await?;
        if search == Search::Nothing {
            return Ok(State::Done);
        }
        let (mut merges, is_regional) = (Vec::new(), whole.table.is_regional(index));
        for prefix in self.starts().await?.into_iter().rev() {
            let mut lists = Vec::new();
            let node = node(search.clone(), &mut |token, is_start| {
                let (mut key, mut start) = (prefix.clone(), prefix.clone());
                push_token(&mut key, token);
                push_token_start(&mut start, token);
                let (key, start) = (key.finish(), start.finish());
                lists.push(match is_start {
                    true => List::of_several(Span::prefix(&start), key, is_regional),
                    false => List::new(key),
                });
                lists.len() - 1
            });
            let Some(node) = node.filter(|_| !LISTS_MAX.is_exceeded_by(lists.len())) else {
                return self.whole();
            };
            merges.push(Merge::new(node, lists));
        }
        Ok(State::Lists(merges))
    }

    /// What the keys of the index begin with, in each region that has to be asked.
    async fn starts(&self) -> Result<Vec<KeyBuilder>> {
        let (catalog, whole) = (&self.ctx.stmt.catalog, &self.scan.whole);
        let index = index_of(&whole.table, self.scan.index)?;
        let start = Prefix::of(catalog, &whole.table, index)?.start();
        if !whole.table.is_regional(index) {
            return Ok(vec![start]);
        }
        let (writer, bare) = (IndexWriter::new(catalog, &whole.table, index)?, start.finish());
        let narrowing = Narrowing::by_filter(self.ctx, &writer, whole.filter.as_ref(), &whole.columns).await;
        let start = |region: &str| Ok(KeyBuilder::from_prefix(in_region(&bare, region)?.as_bytes()));
        narrowing.regions(&[], &[])?.into_iter().map(start).collect()
    }

    fn whole(&self) -> Result<State<'a>> {
        let (ctx, scan) = (self.ctx, &self.scan.whole);
        let scan = if self.finds { ScanOp::entries(ctx, scan)? } else { ScanOp::new(ctx, scan)? };
        Ok(State::Whole(Box::new(scan)))
    }

    /// Reads until the lists can be merged some way. False where there are too many entries to go on, which shows before
    /// the first row.
    async fn read(&mut self) -> Result<bool> {
        let State::Lists(merges) = &mut self.state else { return Ok(true) };
        let stmt = self.ctx.stmt;
        let locking = self.scan.whole.locking;
        let locking = if self.finds { locking.to_find() } else { locking };
        let is_first = self.page_rows == FIRST_PAGE_ROWS.get();
        stmt.read_nearby(&self.scan.whole.table, self.scan.index);
        loop {
            let mut wanted: Vec<((usize, usize), Span)> = Vec::new();
            for (region, merge) in merges.iter().enumerate() {
                wanted.extend(merge.wanted().map(|(list, span)| ((region, list), span)));
            }
            if wanted.is_empty() {
                break;
            }
            if self.page_rows > FIRST_PAGE_ROWS.get() {
                FIRST_PAGE_ROWS.note_crossing();
            }
            // Statements that write or lock read one list after the other, so that they act in an order.
            let together = if stmt.planned.is_read_only {
                LISTS_AT_A_TIME.piece_of(wanted.len().div_ceil(merges.len()))
            } else {
                1
            };
            for chunk in wanted.chunks(together * merges.len()) {
                stmt.checkpoint().await?;
                let read = chunk.iter().map(|(_, span)| {
                    let span = span.clone();
                    stmt.wait(stmt.rows().scan(ScanRequest {
                        span,
                        reverse: false,
                        limit: self.page_rows,
                        locking,
                    }))
                });
                let pages: Vec<ScanPage> = try_join_all(read).await?;
                for (((region, list), _), page) in chunk.iter().zip(pages) {
                    if !merges[*region].add(*list, page.rows, page.resume)? {
                        return Ok(false);
                    }
                }
            }
            self.page_rows = (self.page_rows * PAGE_GROWTH).min(limits::SCAN_PAGE_ROWS);
        }
        if is_first {
            merges.iter_mut().for_each(Merge::thin);
        }
        Ok(true)
    }

    /// The next rows that have the tokens, as far as the lists were read; `None` at the end.
    fn merged(&mut self) -> Result<Option<Batch>> {
        let State::Lists(merges) = &mut self.state else { return Ok(None) };
        let Some(merge) = merges.last_mut() else { return Ok(None) };
        let mut batch = self.reader.batch(FIRST_PAGE_ROWS.get());
        let mut failure = Ok(());
        let goes_on = merge.next(&mut |key, value| {
            if failure.is_ok() {
                failure = self.reader.read(key, value, &mut batch).map(|_: Decoded| ());
            }
        });
        failure?;
        self.ctx.stmt.note_lookups(&self.scan.whole.table, self.scan.index, 0, batch.len());
        if !goes_on {
            merges.pop();
        }
        Ok((!merges.is_empty()).then_some(batch))
    }
}

/// What tokens the rows have that are sought.
fn search<'s>(ctx: Ctx<'s>, classes: &'s [&Class], sought: &'s Sought) -> BoxFuture<'s, Result<Search>> {
    async move {
        let (parts, is_all) = match sought {
            Sought::Term { place, operator, query } => {
                return classes[*place].search(*place, operator, &ctx.constant(query).await?);
            }
            Sought::Nearest { .. } => return Ok(Search::All),
            Sought::All(parts) => (parts, true),
            Sought::Any(parts) => (parts, false),
        };
        let mut found = Vec::with_capacity(parts.len());
        for part in parts {
            found.push(search(ctx, classes, part).await?);
        }
        Ok(if is_all { Search::every(found) } else { Search::any(found) })
    }
    .boxed()
}

/// The same over lists, which `list` makes of tokens and of what tokens begin with; `None` where any row may be meant.
fn node(search: Search, list: &mut dyn FnMut(&[u8], bool) -> usize) -> Option<Node> {
    Some(match search {
        Search::All | Search::Nothing => return None,
        Search::Token(token) => Node::List(list(&token, false)),
        Search::Prefix(start) => Node::List(list(&start, true)),
        Search::AtLeast(least, parts) => {
            let parts = parts.into_iter().map(|part| node(part, list)).collect::<Option<_>>()?;
            Node::AtLeast(least, parts)
        }
    })
}

impl Operator for InvertedScanOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            if matches!(self.state, State::New) {
                self.state = self.start().await?;
            }
            loop {
                match &mut self.state {
                    State::Whole(scan) => return scan.next().await,
                    State::Nearest(nearest, starts) => {
                        self.ctx.stmt.read_nearby(&self.scan.whole.table, self.scan.index);
                        return nearest.next(self.ctx, starts, &self.reader).await;
                    }
                    _ => {}
                }
                if !self.read().await? {
                    self.state = self.whole()?;
                    continue;
                }
                match self.merged()? {
                    Some(batch) if batch.is_empty() => {}
                    Some(batch) => return Ok(Some(batch)),
                    None => {
                        self.state = State::Done;
                        return Ok(None);
                    }
                }
            }
        })
    }
}
