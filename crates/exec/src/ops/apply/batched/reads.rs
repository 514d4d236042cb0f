//! The operators that read tables, with one request for many owners.

use meridian_catalog::{IndexId, TableDesc};
use meridian_datum::{Batch, DataType, Result};
use meridian_kv_api::{Locking, SpansRequest};
use meridian_plan::Expr;
use meridian_plan::physical::{IndexJoin, JoinKind, LookupJoin, Scan, SpanBound, SpanKey, SpanRange, Spans};
use meridian_types::{Key, Span};

use super::{Grouped, OWNER_ROWS_MAX, Run, given_up};
use crate::ops::groups::columns_of;
use crate::ops::lookup::Inner;
use crate::ops::pairs::Pairs;
use crate::ops::points::{POINTS_MAX, PointReader, by_value};
use crate::ops::scan::index_of;
use crate::table::{Homes, IndexReader, KeySpans, Prefix, evaluate_spans};

/// The keys or spans that a scan reads for its owners, in the order of its output. Only one of the lists is used.
#[derive(Default)]
struct Places {
    keys: Vec<Key>,
    /// Unique values of a regional index, each with the keys that it may have.
    values: Vec<Vec<Key>>,
    spans: Vec<Span>,
    owners: Vec<usize>,
}

/// The positions among the outer values, if the spans are just one key or key prefix made of such values.
fn outer_prefix(spans: &Spans) -> Option<Vec<usize>> {
    let is_open = |range: &SpanRange| {
        matches!((&range.lower, &range.upper), (SpanBound::Unbounded, SpanBound::Unbounded))
    };
    let columns = match spans {
        Spans::Points(points) if points.len() == 1 => &points[0],
        Spans::Ranges(ranges) if ranges.len() == 1 && is_open(&ranges[0]) => &ranges[0].equal,
        _ => return None,
    };
    let position = |column: &SpanKey| match column {
        SpanKey::Value(Expr::Outer { index, .. }) => Some(*index),
        _ => None,
    };
    columns.iter().map(position).collect()
}

impl<'a> Run<'a> {
    async fn places(self, scan: &'a Scan) -> Result<Places> {
        let (catalog, index) = (&self.ctx.stmt.catalog, index_of(&scan.table, scan.index)?);
        let prefix = Prefix::of(catalog, &scan.table, index)?;
        let simple = outer_prefix(&scan.spans)
            .filter(|of| prefix.buckets() == 0 && !prefix.is_regional() && of.len() <= index.columns.len());
        let mut places = Places::default();
        for (owner, args) in self.args.iter().enumerate() {
            match &simple {
                Some(positions) if positions.iter().any(|at| args[*at].is_null()) => {}
                Some(positions) => {
                    let mut key = prefix.start();
                    for (position, at) in positions.iter().enumerate() {
                        prefix.before_column(&mut key, position);
                        prefix.push(&mut key, position, &args[*at], index.columns[position].direction);
                    }
                    let key = key.finish();
                    if matches!(scan.spans, Spans::Points(_)) {
                        places.keys.push(key);
                    } else {
                        places.spans.push(prefix.span_of(&key));
                    }
                }
                None => match evaluate_spans(self.ctx_of(owner), scan).await? {
                    KeySpans::Points(keys) if prefix.is_regional() => {
                        places.values.extend(by_value(&prefix, keys, scan.reverse)?);
                    }
                    KeySpans::Points(keys) if scan.reverse => places.keys.extend(keys.into_iter().rev()),
                    KeySpans::Points(keys) => places.keys.extend(keys),
                    KeySpans::Ranges(spans) if scan.reverse => places.spans.extend(spans.into_iter().rev()),
                    KeySpans::Ranges(spans) => places.spans.extend(spans),
                },
            }
            places.owners.resize(places.keys.len() + places.values.len() + places.spans.len(), owner);
            self.check_size(places.owners.len(), 0)?;
        }
        if (places.keys.is_empty() && places.values.is_empty()) || places.spans.is_empty() {
            Ok(places)
        } else {
            Err(given_up())
        }
    }

    pub(super) async fn scan(self, scan: &'a Scan, wanted: usize) -> Result<Grouped> {
        let stmt = self.ctx.stmt;
        let reader =
            IndexReader::new(&stmt.catalog, &scan.table, index_of(&scan.table, scan.index)?, &scan.columns)?;
        // Rows that grow much when they are decoded need the pacing of an ordinary scan.
        if !POINTS_MAX.is_reached_by(reader.page_rows()) {
            return Err(given_up());
        }
        let (_, most) = self.bounds(None, scan.limit.as_ref()).await?;
        let Places { keys, values, mut spans, owners } = self.places(scan).await?;
        let mut out = Grouped { rows: reader.batch(owners.len()), ..Grouped::empty(&[], self.args.len()) };
        let (mut points, mut next) = (PointReader::new(), 0);
        stmt.read_nearby(&scan.table, scan.index);
        while next < keys.len() {
            let chunk = &keys[next..keys.len().min(next + points.at_once())];
            let values = points.read(stmt, chunk, scan.locking).await?;
            for (key, value) in chunk.iter().zip(values) {
                reader.read_all(value.iter().map(|value| (key.as_bytes(), &value[..])), &mut out.rows)?;
                out.claim(owners[next]);
                next += 1;
            }
            self.check_size(out.rows.len(), out.rows.heap_size())?;
        }
        while next < values.len() {
            let chunk = &values[next..values.len().min(next + points.at_once())];
            for hit in points.find(stmt, &Homes::of(stmt, &scan.table), chunk, scan.locking).await? {
                reader
                    .read_all(hit.iter().map(|(key, value)| (key.as_bytes(), &value[..])), &mut out.rows)?;
                out.claim(owners[next]);
                next += 1;
            }
            self.check_size(out.rows.len(), out.rows.heap_size())?;
        }
        let limit =
            self.before_filter(wanted.min(most), scan.filter.is_some()).clamp(1, OWNER_ROWS_MAX.get());
        while !spans.is_empty() {
            let later = spans.split_off(spans.len().min(POINTS_MAX.get()));
            let request = SpansRequest {
                spans: std::mem::replace(&mut spans, later),
                reverse: scan.reverse,
                limit,
                locking: scan.locking,
            };
            for page in stmt.wait(stmt.rows().scan_spans(request)).await? {
                let owner = owners[next];
                next += 1;
                if !out.is_cut[owner] {
                    reader.read_all(page.rows.iter(), &mut out.rows)?;
                    out.claim(owner);
                    out.is_cut[owner] = page.resume.is_some();
                }
            }
            self.check_size(out.rows.len(), out.rows.heap_size())?;
        }
        stmt.note_scan(scan, self.args.len(), out.rows.len());
        Ok(self.filter(out, scan.filter.as_ref()).await?.limited(0, most))
    }

    /// The rows of an index for each row of `values`, which are keys or key prefixes.
    async fn look_up(
        self,
        table: &TableDesc,
        index: IndexId,
        columns: &[usize],
        values: &Batch,
        is_point: bool,
    ) -> Result<(Batch, Pairs)> {
        let (stmt, key_columns) = (self.ctx.stmt, columns_of(values));
        let mut inner = Inner::new(&stmt.catalog, table, index, columns, false)?;
        // An index join has the region behind the primary key.
        if index == IndexId::PRIMARY && key_columns.len() > table.primary.columns.len() {
            inner.named.extend(table.region_ordinal());
        }
        let mut found = Batch::with_capacity(columns.iter().map(|at| table.part_type(*at)), 0);
        let (mut pairs, mut next) = (Pairs::default(), 0);
        stmt.read_nearby(table, index);
        while next < values.len() {
            let end = values.len().min(next + inner.keys_at_once());
            let lefts: Vec<usize> =
                (next..end).filter(|row| !key_columns.iter().any(|c| c.is_null(*row))).collect();
            let (rows, matches) =
                inner.fetch(stmt, (&key_columns[..], &lefts[..]), is_point, Locking::PLAIN).await?;
            inner.points.learn(end - next, rows.heap_size());
            for (left, rights) in lefts.into_iter().zip(matches) {
                pairs.right.extend(rights.map(|row| row + found.len() as u32));
                pairs.left.resize(pairs.right.len(), left as u32);
            }
            found.append(&rows);
            self.check_size(found.len(), found.heap_size())?;
            next = end;
        }
        Ok((found, pairs))
    }

    pub(super) async fn index_join(self, join: &'a IndexJoin, wanted: usize) -> Result<Grouped> {
        let entries = self.rows(&join.input, self.before_filter(wanted, join.filter.is_some())).await?;
        let keys = entries.rows.project(&join.key);
        let (rows, pairs) = self.look_up(&join.table, IndexId::PRIMARY, &join.columns, &keys, true).await?;
        let owners = pairs.left.iter().map(|entry| entries.owners[*entry as usize]).collect();
        self.filter(Grouped { rows, owners, is_cut: entries.is_cut }, join.filter.as_ref()).await
    }

    pub(super) async fn lookup_join(
        self,
        join: &'a LookupJoin,
        types: &[DataType],
        wanted: usize,
    ) -> Result<Grouped> {
        let left = self.rows(&join.input, self.before_filter(wanted, join.kind != JoinKind::Left)).await?;
        let keys = self.project(&left, &join.key).await?;
        let (right, pairs) =
            self.look_up(&join.table, join.index, &join.columns, &keys, join.is_point).await?;
        self.ctx.stmt.note_lookups(&join.table, join.index, keys.len(), right.len());
        self.join(left, &right, pairs, (join.kind, join.on.as_ref()), types).await
    }
}
