//! From the planner's spans to spans of keys.

use meridian_catalog::{Direction, IndexDesc};
use meridian_datum::{Datum, Result};
use meridian_keys::KeyBuilder;
use meridian_plan::physical::{Scan, SpanBound, SpanKey, SpanRange, Spans};
use meridian_tuning::tunable;
use meridian_types::{Key, Span};

use super::key::{Prefix, key_direction};
use super::{IndexWriter, Narrowing, in_region, narrow_by_parents};
use crate::context::Ctx;
use crate::ops::index_of;

tunable! {
    /// The most keys that several arrays are multiplied out to.
    const COMBINATIONS_MAX: usize = 16_384, small = 3;
}

/// What is to be read of an index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum KeySpans {
    /// Single keys, ascending, distinct.
    Points(Vec<Key>),
    /// Ranges, ascending, disjoint.
    Ranges(Vec<Span>),
}

/// Evaluates a scan's spans. Those of a regional index lie in each region that can have rows.
pub(crate) async fn evaluate(ctx: Ctx<'_>, scan: &Scan) -> Result<KeySpans> {
    let index = index_of(&scan.table, scan.index)?;
    let builder = Builder { ctx, prefix: Prefix::of(&ctx.stmt.catalog, &scan.table, index)?, index };
    if builder.prefix.is_regional() {
        return Box::pin(builder.in_regions(scan)).await;
    }
    match &scan.spans {
        Spans::Empty => Ok(KeySpans::Ranges(Vec::new())),
        Spans::All => Ok(KeySpans::Ranges(vec![builder.prefix.span()])),
        Spans::Points(points) => {
            let mut keys = Vec::with_capacity(points.len());
            let mut wider = Vec::new();
            for point in points {
                if let Some(fewer) = builder.fewer(point, points.len()).await? {
                    wider.extend(
                        builder
                            .prefixes(fewer)
                            .await?
                            .into_iter()
                            .map(|key| builder.prefix.span_of(&key.finish())),
                    );
                    continue;
                }
                keys.extend(builder.prefixes(point).await?.into_iter().map(KeyBuilder::finish));
            }
            if !wider.is_empty() {
                wider.extend(keys.iter().map(|key| builder.prefix.span_of(key)));
                return Ok(KeySpans::Ranges(merge(wider)));
            }
            keys.sort_unstable();
            keys.dedup();
            Ok(KeySpans::Points(keys))
        }
        Spans::Ranges(ranges) => {
            let mut out = Vec::with_capacity(ranges.len());
            for range in ranges {
                match builder.fewer(&range.equal, ranges.len()).await? {
                    Some(fewer) => out.extend(
                        builder
                            .prefixes(fewer)
                            .await?
                            .into_iter()
                            .map(|key| builder.prefix.span_of(&key.finish())),
                    ),
                    None => builder.range(range, &mut out).await?,
                }
            }
            Ok(KeySpans::Ranges(merge(out)))
        }
    }
}

/// Sorts spans and joins those that touch.
fn merge(mut spans: Vec<Span>) -> Vec<Span> {
    spans.retain(|s| !s.is_empty());
    spans.sort_unstable_by(|a, b| a.start.cmp(&b.start));
    let mut out: Vec<Span> = Vec::with_capacity(spans.len());
    for span in spans {
        if let Some(last) = out.last_mut()
            && last.end.as_ref().is_none_or(|end| *end >= span.start)
        {
            if last.end.as_ref().is_some_and(|a| span.end.as_ref().is_none_or(|b| b > a)) {
                last.end = span.end;
            }
            continue;
        }
        out.push(span);
    }
    out
}

struct Builder<'a> {
    ctx: Ctx<'a>,
    prefix: Prefix,
    index: &'a IndexDesc,
}

/// An evaluated bound of a range.
enum Bound {
    Open { nulls: bool },
    Included(Datum),
    Excluded(Datum),
}

impl Builder<'_> {
    /// The first of some key columns, where the arrays of all would multiply to more than [`COMBINATIONS_MAX`] keys, together
    /// with `lists` others like them. The planner has kept the conditions on the others in the filter.
    async fn fewer<'k>(&self, columns: &'k [SpanKey], lists: usize) -> Result<Option<&'k [SpanKey]>> {
        let (mut product, mut is_multiplied) = (lists, lists > 1);
        for (at, column) in columns.iter().enumerate() {
            let SpanKey::AnyOf(e) = column else { continue };
            let is_alone =
                !is_multiplied && !columns[at + 1..].iter().any(|c| matches!(c, SpanKey::AnyOf(_)));
            if is_alone {
                break;
            }
            product = product
                .saturating_mul(self.ctx.constant(e).await?.expect_array().map_or(0, |array| array.len()));
            if is_multiplied && COMBINATIONS_MAX.is_exceeded_by(product) {
                return Ok(Some(&columns[..at]));
            }
            is_multiplied = true;
        }
        Ok(None)
    }

    /// Every combination of the values of leading key columns; none where one of them can match nothing. Where entries are
    /// spread over buckets, that is one key in each bucket that can have them.
    async fn prefixes(&self, columns: &[SpanKey]) -> Result<Vec<KeyBuilder>> {
        if self.prefix.buckets() > 0 {
            return self.prefixes_in_buckets(columns).await;
        }
        let mut keys = vec![self.prefix.start()];
        for (position, column) in columns.iter().enumerate() {
            let direction = self.direction(position);
            for key in &mut keys {
                self.prefix.before_column(key, position);
            }
            match column {
                SpanKey::Value(e) => {
                    let value = self.ctx.constant(e).await?;
                    if value.is_null() {
                        return Ok(Vec::new());
                    }
                    for key in &mut keys {
                        self.prefix.push(key, position, &value, direction);
                    }
                }
                SpanKey::Null => {
                    for key in &mut keys {
                        self.prefix.push(key, position, &Datum::Null, direction);
                    }
                }
                SpanKey::AnyOf(e) => {
                    let array = self.ctx.constant(e).await?;
                    let Some(array) = array.expect_array() else { return Ok(Vec::new()) };
                    let mut next = Vec::with_capacity(keys.len() * array.len());
                    for value in array.elements().iter().filter(|v| !v.is_null()) {
                        for key in &keys {
                            let mut key = key.clone();
                            self.prefix.push(&mut key, position, value, direction);
                            next.push(key);
                        }
                    }
                    keys = next;
                }
            }
        }
        Ok(keys)
    }

    async fn prefixes_in_buckets(&self, columns: &[SpanKey]) -> Result<Vec<KeyBuilder>> {
        let mut keys = Vec::new();
        for row in self.combinations(columns).await? {
            self.push_prefixes(&row, &mut keys)?;
        }
        Ok(keys)
    }

    /// The values behind [`Self::prefixes`].
    async fn combinations(&self, columns: &[SpanKey]) -> Result<Vec<Vec<Datum>>> {
        let mut rows: Vec<Vec<Datum>> = vec![Vec::with_capacity(columns.len())];
        for column in columns {
            let values = match column {
                SpanKey::Value(e) => vec![self.ctx.constant(e).await?],
                SpanKey::Null => {
                    rows.iter_mut().for_each(|row| row.push(Datum::Null));
                    continue;
                }
                SpanKey::AnyOf(e) => {
                    let array = self.ctx.constant(e).await?;
                    array.expect_array().map(|array| array.elements().to_vec()).unwrap_or_default()
                }
            };
            let with =
                |row: &Vec<Datum>, value: &Datum| [row.as_slice(), std::slice::from_ref(value)].concat();
            let values = values.iter().filter(|value| !value.is_null());
            rows = values.flat_map(|value| rows.iter().map(move |row| with(row, value))).collect();
        }
        Ok(rows)
    }

    /// Appends the key prefix of some values, once for each bucket that can have them. The index is not interleaved.
    fn push_prefixes(&self, row: &[Datum], keys: &mut Vec<KeyBuilder>) -> Result<()> {
        let columns = row.iter().enumerate().map(|(at, value)| (value, self.direction(at)));
        let buckets = match self.prefix.bucket_of(columns.clone())? {
            Some(bucket) => bucket..bucket + 1,
            None => 0..self.prefix.buckets().max(1),
        };
        for bucket in buckets {
            let mut key = self.prefix.start();
            if self.prefix.buckets() > 0 {
                self.prefix.push_bucket(&mut key, bucket);
            }
            for (position, (value, direction)) in columns.clone().enumerate() {
                self.prefix.push(&mut key, position, value, direction);
            }
            keys.push(key);
        }
        Ok(())
    }

    /// The spans of a regional index without their regions, each with the values that its keys begin with. Also tells
    /// whether each span is one whole key.
    async fn bare_spans(&self, spans: &Spans) -> Result<(Vec<(Vec<Datum>, Vec<Span>)>, bool)> {
        let lists: Vec<(&[SpanKey], Option<&SpanRange>)> = match spans {
            Spans::Empty => Vec::new(),
            Spans::All => vec![(&[][..], None)],
            Spans::Points(points) => points.iter().map(|point| (&point[..], None)).collect(),
            Spans::Ranges(ranges) => ranges.iter().map(|range| (&range.equal[..], Some(range))).collect(),
        };
        let (mut found, mut are_points) = (Vec::new(), matches!(spans, Spans::Points(_)));
        for &(columns, range) in &lists {
            let fewer = self.fewer(columns, lists.len()).await?;
            are_points &= fewer.is_none();
            let bounds = match range.filter(|_| fewer.is_none()) {
                Some(range) => self.bound(&range.lower).await?.zip(self.bound(&range.upper).await?),
                None => Some((Bound::Open { nulls: true }, Bound::Open { nulls: true })),
            };
            let Some(bounds) = bounds else { continue };
            for row in self.combinations(fewer.unwrap_or(columns)).await? {
                let (mut prefixes, mut spans) = (Vec::new(), Vec::new());
                self.push_prefixes(&row, &mut prefixes)?;
                self.push_ranges(prefixes, row.len(), &bounds, &mut spans)?;
                found.push((row, spans));
            }
        }
        Ok((found, are_points))
    }

    async fn in_regions(&self, scan: &Scan) -> Result<KeySpans> {
        let writer = IndexWriter::new(&self.ctx.stmt.catalog, &scan.table, self.index)?;
        let narrowing = Narrowing::by_filter(self.ctx, &writer, scan.filter.as_ref(), &scan.columns).await;
        let (bare, are_points) = self.bare_spans(&scan.spans).await?;
        let (start, mut out) = (self.prefix.start().finish(), Vec::new());
        let mut regions =
            bare.iter().map(|(values, _)| narrowing.regions(values, &[])).collect::<Result<Vec<_>>>()?;
        if !are_points {
            let searches: Vec<&[Datum]> = bare.iter().map(|(values, _)| &values[..]).collect();
            narrow_by_parents(self.ctx.stmt, (scan.table.id, scan.index), &searches, &mut regions).await?;
        }
        for ((_, spans), regions) in bare.iter().zip(regions) {
            for region in regions {
                for span in spans {
                    let end =
                        match span.end.as_ref().filter(|end| end.as_bytes().starts_with(start.as_bytes())) {
                            Some(end) => Some(in_region(end, region)?),
                            None => in_region(&start, region)?.prefix_end(),
                        };
                    out.push(Span::new(in_region(&span.start, region)?, end));
                }
            }
        }
        if !are_points {
            return Ok(KeySpans::Ranges(merge(out)));
        }
        let mut keys: Vec<Key> = out.into_iter().map(|span| span.start).collect();
        keys.sort_unstable();
        keys.dedup();
        Ok(KeySpans::Points(keys))
    }

    fn direction(&self, position: usize) -> Direction {
        // Beyond the index's own columns comes the primary key, ascending.
        self.index.columns.get(position).map_or(Direction::Ascending, |c| c.direction)
    }

    async fn bound(&self, b: &SpanBound) -> Result<Option<Bound>> {
        Ok(match b {
            SpanBound::Unbounded => Some(Bound::Open { nulls: true }),
            SpanBound::NotNull => Some(Bound::Open { nulls: false }),
            SpanBound::Prefix(e) => self.ctx.constant(e).await?.expect_str().map(|prefix| {
                let after = meridian_plan::text_after(prefix);
                after.map_or(Bound::Open { nulls: false }, |after| Bound::Excluded(Datum::text(after)))
            }),
            SpanBound::Included(e) => {
                Some(self.ctx.constant(e).await?).filter(|d| !d.is_null()).map(Bound::Included)
            }
            SpanBound::Excluded(e) => {
                Some(self.ctx.constant(e).await?).filter(|d| !d.is_null()).map(Bound::Excluded)
            }
        })
    }

    async fn range(&self, range: &SpanRange, out: &mut Vec<Span>) -> Result<()> {
        let (Some(lower), Some(upper)) = (self.bound(&range.lower).await?, self.bound(&range.upper).await?)
        else {
            return Ok(());
        };
        self.push_ranges(self.prefixes(&range.equal).await?, range.equal.len(), &(lower, upper), out)
    }

    /// Appends for each prefix the keys whose column `position` is within the bounds.
    fn push_ranges(
        &self,
        prefixes: Vec<KeyBuilder>,
        position: usize,
        (lower, upper): &(Bound, Bound),
        out: &mut Vec<Span>,
    ) -> Result<()> {
        let direction = self.direction(position);
        for mut prefix in prefixes {
            if matches!((lower, upper), (Bound::Open { nulls: true }, Bound::Open { nulls: true })) {
                out.push(self.prefix.span_of(&prefix.finish()));
                continue;
            }
            let whole = Span::prefix(&prefix.to_key());
            self.prefix.before_column(&mut prefix, position);
            // In key order: where the range starts and ends, and on which side the NULLs lie.
            let (first, last) = match direction {
                Direction::Ascending => (lower, upper),
                Direction::Descending => (upper, lower),
            };
            let nulls_first = key_direction(direction).1 == meridian_keys::Nulls::First;
            let with = |d: &Datum| -> Result<Key> {
                let mut key = prefix.clone();
                self.prefix.push_bound(&mut key, position, d, direction);
                Ok(key.finish())
            };
            let start = match first {
                Bound::Included(d) => Some(with(d)?),
                Bound::Excluded(d) => with(d)?.prefix_end(),
                Bound::Open { .. } if nulls_first => with(&Datum::Null)?.prefix_end(),
                Bound::Open { .. } => Some(prefix.to_key()),
            };
            let end = match last {
                Bound::Included(d) => with(d)?.prefix_end(),
                Bound::Excluded(d) => Some(with(d)?),
                Bound::Open { .. } if nulls_first => whole.end.clone(),
                Bound::Open { .. } => Some(with(&Datum::Null)?),
            };
            let start = start.expect("a key of the user keyspace has a successor");
            out.push(self.prefix.between(start, end));
        }
        Ok(())
    }
}
