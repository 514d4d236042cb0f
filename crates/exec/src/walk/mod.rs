//! The executor's part in partitioned DML: a batch's window, and the notes of writers that change keys (`moves`).

mod moves;

use std::collections::BTreeSet;

use async_trait::boxed;
use meridian_catalog::TableId;
use meridian_datum::Result;
use meridian_kv_api::{LockWait, Locking, ScanRequest};
use meridian_plan::physical::Scan;
use meridian_tuning::tunable;
use meridian_types::{FamilyMember, Span, SpanSet};

use crate::context::Statement;
use crate::table::{IndexReader, IndexWriter, KeySpans, evaluate_spans};

pub(crate) use moves::{Moves, note_moves};

tunable! {
    /// With more spans than this in one table, a walk covers all keys between them.
    const SPANS_MAX: usize = 64, small = 2;
}

/// The rows that one batch may change. It does not apply to the statements of triggers and foreign keys.
#[derive(Clone, Debug)]
pub struct Window {
    /// The walked tables.
    pub tables: BTreeSet<TableId>,
    /// Their primary keys. They ascend and are disjoint, but within a family only those of each table do.
    pub spans: Vec<Span>,
    /// The batch's answer to a locked row.
    pub wait: LockWait,
}

impl Window {
    /// The part of a scan's spans that lies in the window.
    pub(crate) fn narrow(&self, spans: KeySpans, member: Option<FamilyMember>) -> KeySpans {
        let of_member: Option<Vec<Span>> =
            member.map(|_| self.spans.iter().filter(|own| own.sole_member() == member).cloned().collect());
        let window = of_member.as_ref().unwrap_or(&self.spans);
        let from = |start: &[u8]| {
            let passed = |own: &Span| own.end.as_ref().is_some_and(|end| end.as_bytes() <= start);
            &window[window.partition_point(passed)..]
        };
        match spans {
            KeySpans::Points(mut keys) => {
                keys.retain(|key| {
                    from(key.as_bytes()).first().is_some_and(|own| own.contains(key.as_bytes()))
                });
                KeySpans::Points(keys)
            }
            KeySpans::Ranges(ranges) => {
                let mut parts = Vec::new();
                for range in &ranges {
                    let overlapping =
                        from(range.start.as_bytes()).iter().take_while(|own| own.overlaps(range));
                    parts.extend(overlapping.map(|own| own.intersect(range)));
                }
                KeySpans::Ranges(parts)
            }
        }
    }

    /// `Key (id)=(7)` for the first row of the window; `None` if it has none, or the role may not see the key.
    #[boxed]
    pub async fn first_key(&self, stmt: &Statement) -> Result<Option<String>> {
        let mut unread: Vec<Span> = self.spans.iter().rev().cloned().collect();
        while let Some(span) = unread.pop() {
            let request = ScanRequest { span, reverse: false, limit: 1, locking: Locking::PLAIN };
            let page = stmt.wait(stmt.txn.scan(request)).await?;
            let Some((key, value)) = page.rows.last() else {
                unread.extend(page.resume.clone());
                continue;
            };
            for table in self.tables.iter().filter_map(|id| stmt.catalog.table(*id)) {
                let rows = crate::carry::row_span(&stmt.catalog, table)?;
                let all: Vec<usize> = (0..table.columns.len()).collect();
                let reader = IndexReader::new(&stmt.catalog, table, &table.primary, &all)?.with_stand_ins();
                if rows.contains(key) && reader.is_row(key)? {
                    let writer = IndexWriter::new(&stmt.catalog, table, &table.primary)?;
                    let is_shown = !table.has_row_id() && stmt.may_show(table, table.key_ordinals());
                    let row = reader.read_row(key, value)?;
                    return Ok(is_shown.then(|| crate::dml::key_text(stmt, table, &writer, &row)));
                }
            }
        }
        Ok(None)
    }
}

impl Statement {
    /// Makes the statement a batch.
    #[must_use]
    pub fn on_window(mut self, window: Window) -> Self {
        self.window = Some(Box::new(window));
        self
    }

    /// The window, if it applies to this scan.
    pub(crate) fn window_of(&self, scan: &Scan) -> Option<&Window> {
        self.window.as_deref().filter(|window| window.tables.contains(&scan.table.id))
    }
}

/// The primary keys that the statement's conditions leave of the walked tables, ordered like [`Window::spans`].
#[boxed]
pub async fn spans_to_walk(stmt: &Statement, tables: &BTreeSet<TableId>) -> Result<Vec<Span>> {
    let scans = stmt.planned.batched_write().map(|(_, scans)| scans).unwrap_or_default();
    let mut all = SpanSet::default();
    for scan in scans.iter().filter(|scan| tables.contains(&scan.table.id)) {
        let found = evaluate_spans(stmt.ctx(), scan);
        let spans: Vec<Span> = match found.await? {
            KeySpans::Points(keys) => keys.iter().map(Span::point).collect(),
            KeySpans::Ranges(ranges) => ranges,
        };
        match spans.as_slice() {
            [first, .., last] if SPANS_MAX.is_exceeded_by(spans.len()) => {
                all.insert(first.hull(last));
            }
            _ => spans.into_iter().for_each(|span| all.insert(span)),
        }
    }
    Ok(all.iter().collect())
}
