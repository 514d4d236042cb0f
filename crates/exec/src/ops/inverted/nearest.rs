//! Finds vectors that are near.
//!
//! ```text
//!   the nearest lists  -->  a sketch of each vector in them  -->  the keys of all rows that may be among the nearest
//!   the last lists still had near vectors?  -->  as many lists again
//! ```
//! An operator above reads the rows of a whole batch, looks at their conditions, and stops when it has enough. So a search with
//! a condition that few rows meet reads on, through all lists if need be.

use std::collections::VecDeque;

use futures::future::try_join_all;
use meridian_datum::plain::near::{Distance, Estimate, Lists, Query};
use meridian_datum::{Batch, Datum, Result};
use meridian_keys::KeyBuilder;
use meridian_kv_api::{ScanPage, ScanRequest};
use meridian_plan::Expr;
use meridian_types::{Key, Span};

use super::LISTS_AT_A_TIME;
use crate::context::Ctx;
use crate::memory::Reservation;
use crate::ops::PAGE_ROWS;
use crate::table::{Decoded, IndexReader, list_token, push_token, sketch_of};

/// Rows whose distances are computed for each that is wanted, and some more: conditions may drop some.
const FACTOR: usize = 2;
const MORE: usize = 32;

/// A search ends when its last round has found no more than one in so many of the nearest vectors.
const STRAGGLERS: usize = 32;

/// Lists ignore lengths. If squared lengths differ by more than this factor, any list may have the greatest product.
const LENGTHS_ALIKE: f32 = 1.2;

/// An entry that may be near.
struct Candidate {
    estimate: Estimate,
    /// The key and the value; `None` once the row has been given.
    entry: Option<(Key, Vec<u8>)>,
}

/// The entries of an index of vectors, from the nearest on.
pub(super) struct Nearest {
    query: Query,
    distance: Distance,
    /// The lists that were not read yet.
    lists: VecDeque<u16>,
    lists_read: usize,
    /// How many lists the first round reads.
    first_lists: usize,
    /// `false` if `ivfflat.probes` says how many lists are enough.
    adapts: bool,
    /// The entries of the lists that were read, in that order.
    found: Vec<Candidate>,
    /// The place in `found` at which the last round begins.
    last_round: usize,
    /// After the next batch, so many of the nearest entries found have certainly been given.
    wanted: usize,
    /// It also has so many by their estimates. Invariant: no fewer than `wanted`.
    depth: usize,
    /// How many more rows `hnsw.max_scan_tuples` allows. The batch that reaches it is given whole.
    rows_left: usize,
    memory: Reservation,
}

impl Nearest {
    /// `None` where nothing can be near: the query is NULL.
    pub(super) async fn new(
        ctx: Ctx<'_>,
        lists: &Lists,
        (query, wanted): (&Expr, &Expr),
    ) -> Result<Option<Nearest>> {
        let query = ctx.constant(query).await?;
        if query.is_null() {
            return Ok(None);
        }
        let wanted = match ctx.constant(wanted).await? {
            Datum::Int(n) => usize::try_from(n).unwrap_or_default().max(1),
            _ => usize::MAX,
        };
        let settings = &ctx.stmt.eval.formats;
        let adapts = settings.near_lists.is_none() || !lists.is_learnt();
        // An adapting search has two rounds at least. `ivfflat.probes` is meant for lists that come from rows.
        let first_lists = match (adapts, lists.is_learnt()) {
            (true, true) => lists.searched(None).div_ceil(2),
            (true, false) => lists.count(),
            (false, _) => lists.searched(settings.near_lists),
        };
        let lists_max = settings.near_lists_max.map_or(usize::MAX, |most| most.max(first_lists));
        Ok(Some(Nearest {
            query: Query::new(lists.distance(), &query),
            distance: lists.distance(),
            lists: lists.from_nearest(&query).into_iter().take(lists_max).collect(),
            lists_read: 0,
            first_lists,
            adapts,
            found: Vec::new(),
            last_round: 0,
            wanted,
            depth: wanted.saturating_mul(FACTOR).saturating_add(MORE).max(settings.near_rows),
            rows_left: settings.near_rows_max.unwrap_or(usize::MAX),
            memory: ctx.stmt.memory.reservation(),
        }))
    }

    /// The next primary keys; `None` at the end. `starts` begin the keys of the index, in each of its regions.
    pub(super) async fn next(
        &mut self,
        ctx: Ctx<'_>,
        starts: &[KeyBuilder],
        reader: &IndexReader,
    ) -> Result<Option<Batch>> {
        while self.rows_left > 0 {
            while !self.lists.is_empty() && !self.has_read_enough() {
                // Empty or short lists prove nothing, so such a round goes on.
                if self.is_round_whole() {
                    self.last_round = self.found.len();
                }
                self.read(ctx, starts, reader).await?;
            }
            if self.found.iter().all(|candidate| candidate.entry.is_none()) {
                return Ok(None);
            }
            let (certain, likely) = self.limits();
            let mut batch = reader.batch(self.depth.min(self.found.len()));
            for candidate in &mut self.found {
                let is_near = candidate.estimate.least() <= certain || candidate.estimate.distance <= likely;
                if let Some((key, value)) = candidate.entry.take_if(|_| is_near) {
                    let _: Decoded = reader.read(key.as_bytes(), &value, &mut batch)?;
                }
            }
            (self.wanted, self.depth) = (self.depth, self.depth.saturating_mul(2));
            if !batch.is_empty() {
                self.rows_left = self.rows_left.saturating_sub(batch.len());
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    /// A distance that the `wanted` nearest entries certainly do not exceed, and the estimate of the one at `depth`.
    fn limits(&self) -> (f32, f32) {
        let nth = |rank: usize, measure: fn(Estimate) -> f32| {
            if rank > self.found.len() {
                return f32::INFINITY;
            }
            let mut all: Vec<f32> = self.found.iter().map(|candidate| measure(candidate.estimate)).collect();
            *all.select_nth_unstable_by(rank - 1, f32::total_cmp).1
        };
        (nth(self.wanted, Estimate::most), nth(self.depth, |estimate| estimate.distance))
    }

    /// `true` if the last round has read at least a third of the entries.
    fn is_round_whole(&self) -> bool {
        2 * (self.found.len() - self.last_round) >= self.last_round
    }

    /// `true` if further lists are unlikely to have one of the nearest rows.
    fn has_read_enough(&self) -> bool {
        if self.found.iter().all(|candidate| candidate.entry.is_none()) {
            return false;
        }
        if !self.adapts {
            return true;
        }
        if !self.is_round_whole() || self.distance == Distance::InnerProduct && !self.are_lengths_alike() {
            return false;
        }
        let (certain, likely) = self.limits();
        let fresh = || self.found[self.last_round..].iter().map(|candidate| candidate.estimate);
        self.last_round > 0
            && fresh().filter(|estimate| estimate.least() <= certain).count() <= self.wanted / STRAGGLERS
            && fresh().filter(|estimate| estimate.distance <= likely).count() <= self.depth / STRAGGLERS
    }

    fn are_lengths_alike(&self) -> bool {
        let squares = || self.found.iter().map(|candidate| candidate.estimate.squares).filter(|s| *s > 0.0);
        squares().fold(0.0, f32::max) <= LENGTHS_ALIKE * squares().fold(f32::INFINITY, f32::min)
    }

    /// Reads as many lists as were read before.
    async fn read(&mut self, ctx: Ctx<'_>, starts: &[KeyBuilder], reader: &IndexReader) -> Result<()> {
        let stmt = ctx.stmt;
        let count = self.lists_read.max(self.first_lists).min(self.lists.len());
        let lists: Vec<u16> = self.lists.drain(..count).collect();
        self.lists_read += count;
        let mut spans: VecDeque<Span> = VecDeque::new();
        for list in lists {
            for mut key in starts.iter().cloned() {
                push_token(&mut key, &list_token(list));
                spans.push_back(Span::prefix(&key.finish()));
            }
        }
        while !spans.is_empty() {
            stmt.checkpoint().await?;
            let together = spans.len().min(LISTS_AT_A_TIME.get() * starts.len());
            let read = spans.drain(..together).map(|span| {
                let (limit, locking) = (PAGE_ROWS.get(), meridian_kv_api::Locking::PLAIN);
                stmt.wait(stmt.rows().scan(ScanRequest { span, reverse: false, limit, locking }))
            });
            let pages: Vec<ScanPage> = try_join_all(read).await?;
            for page in pages {
                let mut bytes = 0;
                for (key, value) in page.rows.iter() {
                    let estimate = self.query.estimate(sketch_of(value)?.0);
                    // The key says it all, unless it has numbers that may be written in several ways.
                    let value = if reader.needs_values() { value.to_vec() } else { Vec::new() };
                    bytes += size_of::<Candidate>() + key.len() + value.len() + 32;
                    self.found.push(Candidate { estimate, entry: Some((Key::copy_from(key), value)) });
                }
                self.memory.grow(bytes)?;
                spans.extend(page.resume);
            }
        }
        Ok(())
    }
}
