//! Derives changes from the versions of rows, for the time before a cluster's change log began (docs/decisions/0052).
//! Versions show only the net effect of a transaction. This module goes with the support of cluster version 2.
//!
//! ```text
//!   (seen, until]  --where versions of the catalog begin-->  stretches  --tables of the version-->  merge  -->  messages
//! ```
//! A stretch is a piece of time in which one version of the catalog is in force. What takes effect at T was committed at T - 1 at the
//! latest (docs/decisions/0022), so that this moment is a stretch of its own: rows that came with a new table belong to it.
//!
//! TRUNCATE removes rows like DELETE, and says so by a mark ([`SystemKey::Truncation`]). Marks are the first source of every merge, so
//! that they are known before the rows.

mod moved;
mod tables;

use std::collections::VecDeque;
use std::sync::Arc;

use meridian_catalog::TableId;
use meridian_datum::Result;
use meridian_keys::SystemKey;
use meridian_stream::{Freed, Merge, Next, Output, Piece, in_order};
use meridian_tuning::tunable;
use meridian_types::{Key, Span, Timestamp};

use super::{PIECE_BYTES, Progress, Stream};
pub(crate) use moved::WrittenTables;
pub(crate) use tables::rows_span;
use tables::{PublishedTable, PublishedTables};

/// The source of a merge that has the marks of truncated tables.
const MARKS: usize = 0;

tunable! {
    /// Tables are followed by themselves up to so many; beyond, neighbours are followed together.
    const SOURCES_MAX: usize = 64, small = 2;
}

#[derive(Default)]
pub(super) struct VersionReader {
    /// The version of the catalog after the last stretch, and the tables that it publishes.
    published: (u64, Arc<PublishedTables>),
    /// The change log begins after the last stretch.
    ends: bool,
    stretches: VecDeque<Stretch>,
    running: Option<Running>,
    /// The unique values that the transaction at hand gives up, where it is larger than a piece and is sent in passes.
    freed: Freed,
}

/// The changes after one moment and up to another.
struct Stretch {
    after: Timestamp,
    until: Timestamp,
    tables: Vec<Arc<PublishedTable>>,
    pass: Pass,
}

/// Which changes are sent. The order in which a subscriber can apply them is that of the passes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pass {
    All,
    Deletes,
    Updates,
    /// They end the transaction.
    Inserts,
}

struct Running {
    stretch: Stretch,
    merge: Merge,
    /// The tables whose rows may lie in a source.
    sources: Vec<Vec<Arc<PublishedTable>>>,
    /// What the transaction at hand has truncated.
    truncated: Vec<TableId>,
}

impl Running {
    fn new(stretch: Stretch) -> Self {
        let mut sources: Vec<(Span, Vec<Arc<PublishedTable>>)> = vec![(SystemKey::truncations(), Vec::new())];
        let at_once = stretch.tables.len().div_ceil(SOURCES_MAX.piece_of(stretch.tables.len()));
        let mut tables = stretch.tables.clone();
        tables.sort_by(|a, b| a.span.cmp(&b.span));
        for table in tables {
            match sources.last_mut() {
                // Nested tables lie in one span. A family's member shares its source with no other.
                Some((span, others))
                    if span.overlaps(&table.span)
                        || ((1..at_once).contains(&others.len())
                            && span.member().or(table.span.member()).is_none()) =>
                {
                    let is_longer = match (&span.end, &table.span.end) {
                        (Some(end), Some(other)) => other > end,
                        (end, other) => end.is_some() && other.is_none(),
                    };
                    if is_longer {
                        span.end.clone_from(&table.span.end);
                    }
                    others.push(table);
                }
                _ => sources.push((table.span.clone(), vec![table])),
            }
        }
        let (spans, sources) = sources.into_iter().unzip();
        let merge = Merge::new(spans, stretch.after, stretch.until, PIECE_BYTES.get());
        Running { stretch, merge, sources, truncated: Vec::new() }
    }
}

impl VersionReader {
    pub(super) fn has_reached_log(&self) -> bool {
        self.ends && self.stretches.is_empty() && self.running.is_none()
    }

    pub(super) async fn step(&mut self, stream: &mut Stream, until: Timestamp) -> Result<Progress> {
        let mut read = 0;
        if let Some(running) = &mut self.running {
            match running.merge.proceed() {
                Next::Read(requests) => stream.read_pages(&mut running.merge, requests).await?,
                Next::Piece(piece) => {
                    read = piece.changes.iter().map(|(_, change)| change.bytes()).sum();
                    self.piece(piece, &mut stream.output)?;
                }
                Next::End => self.end_stretch(stream),
            }
        } else if let Some(stretch) = self.stretches.pop_front() {
            self.running = Some(Running::new(stretch));
        } else if until > stream.seen {
            self.plan(stream, until).await?;
        } else {
            return Ok(Progress::CaughtUp);
        }
        Ok(Progress::Read(read))
    }

    /// Cuts the time up to `until`, or up to the beginning of the log, into stretches.
    async fn plan(&mut self, stream: &Stream, until: Timestamp) -> Result<()> {
        let mut from = stream.seen;
        if self.published.0 == 0 {
            let catalog = stream.catalog_after(from).await?;
            self.ends = catalog.logs_changes();
            if self.ends {
                return Ok(());
            }
            self.published = (catalog.version(), Arc::new(PublishedTables::of(&catalog, &stream.wanted)?));
        }
        if stream.catalog_after(until).await?.version() != self.published.0 {
            for moment in stream.catalog_changes(until).await? {
                let catalog = stream.catalog_after(moment).await?;
                let next = (catalog.version(), Arc::new(PublishedTables::of(&catalog, &stream.wanted)?));
                let (_, before) = std::mem::replace(&mut self.published, next);
                if moment.prev() > from {
                    self.stretches.push_back(Stretch::new(from, moment.prev(), before.tables.clone()));
                }
                self.stretches.push_back(Stretch::between(&before, &self.published.1, moment));
                (from, self.ends) = (moment, catalog.logs_changes());
                if self.ends {
                    return Ok(());
                }
            }
        }
        if until > from {
            self.stretches.push_back(Stretch::new(from, until, self.published.1.tables.clone()));
        }
        Ok(())
    }

    fn end_stretch(&mut self, stream: &mut Stream) {
        let Running { stretch, .. } = self.running.take().expect("it has just ended");
        if matches!(stretch.pass, Pass::All | Pass::Inserts) {
            stream.seen = stretch.until;
            self.freed = Freed::default();
            stream.output.commit();
        }
    }

    fn piece(&mut self, piece: Piece, out: &mut Output) -> Result<()> {
        let running = self.running.as_mut().expect("the piece is of it");
        let pass = running.stretch.pass;
        if pass == Pass::All && piece.is_first && !piece.is_last {
            // It does not fit: first all deletions are sent, and what they free can be taken in the later passes.
            let Running { stretch, .. } = self.running.take().expect("it was there");
            let (before, at) = (piece.at.prev(), piece.at);
            if stretch.until > at {
                self.stretches.push_front(Stretch::new(at, stretch.until, stretch.tables.clone()));
            }
            for pass in [Pass::Inserts, Pass::Updates, Pass::Deletes] {
                self.stretches
                    .push_front(Stretch { pass, ..Stretch::new(before, at, stretch.tables.clone()) });
            }
            return Ok(());
        }
        if piece.is_first {
            let marks = piece.changes.iter().take_while(|(source, _)| *source == MARKS);
            running.truncated = marks.filter_map(|(_, mark)| truncated_table(&mark.key)).collect();
        }
        let mut rows = Vec::with_capacity(piece.changes.len());
        for (source, change) in &piece.changes {
            for table in &running.sources[*source] {
                if table.span.contains(change.key.as_bytes())
                    && let Some(row) = table.row_change(change, &running.truncated)?
                {
                    rows.push(row);
                }
            }
        }
        match pass {
            Pass::All => {}
            Pass::Deletes => {
                rows.iter().for_each(|row| self.freed.note(row));
                rows.retain(|row| row.after.is_none());
            }
            Pass::Updates => {
                rows = rows.into_iter().filter_map(|row| self.freed.among_updates(row)).collect()
            }
            Pass::Inserts => {
                rows = rows.into_iter().filter_map(|row| self.freed.among_inserts(row)).collect()
            }
        }
        if piece.is_first && matches!(pass, Pass::All | Pass::Deletes) {
            let is_truncated =
                |table: &&Arc<PublishedTable>| table.changes.truncates && table.loses_all(&running.truncated);
            let tables = running.stretch.tables.iter().filter(is_truncated);
            out.truncate(piece.at, tables.map(|table| table.relation.clone()).collect(), false);
        }
        for row in in_order(rows) {
            out.row(piece.at, &row.relation, row.before.as_deref(), row.after.as_deref());
        }
        if pass == Pass::All && piece.is_last {
            out.commit();
        }
        Ok(())
    }
}

impl Stretch {
    fn new(after: Timestamp, until: Timestamp, tables: Vec<Arc<PublishedTable>>) -> Self {
        Stretch { after, until, tables, pass: Pass::All }
    }

    /// The moment in which one version of the catalog gives way to another.
    fn between(before: &PublishedTables, after: &PublishedTables, moment: Timestamp) -> Self {
        let tables = after.tables.iter().map(|table| match before.get(table.table.id) {
            Some(old) if old.outlasts(table) => old.clone(),
            _ => table.clone(),
        });
        Stretch::new(moment.prev(), moment, tables.collect())
    }
}

fn truncated_table(mark: &Key) -> Option<TableId> {
    match SystemKey::decode(mark.as_bytes()) {
        Ok(SystemKey::Truncation(table)) => u32::try_from(table.get()).ok().map(TableId),
        _ => None,
    }
}
