//! The changes of published tables, in order of their commits, as messages for a subscriber.
//!
//! ```text
//!   (seen, until]  --where versions of the catalog begin-->  stretches  --tables of the version-->  merge  -->  messages
//! ```
//! A stretch is a piece of time in which one version of the catalog is in force. What takes effect at T was committed at T - 1 at the
//! latest (docs/decisions/0022), so that this moment is a stretch of its own: rows that came with a new table belong to it.
//!
//! TRUNCATE removes rows like DELETE, and says so by a mark ([`SystemKey::Truncation`]). Marks are the first source of every merge, so
//! that they are known before the rows.
//!
//! Invariant: whoever goes on at [`ChangeStream::seen`], on whatever node, is given the same messages.

mod moved;
mod tables;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use futures::future::join_all;
use meridian_catalog::{CatalogCache, CatalogStore, DatabaseId, TableId};
use meridian_datum::Result;
use meridian_keys::SystemKey;
use meridian_kv_api::Kv;
use meridian_stream::{Encoder, Freed, Lsn, Merge, Next, Piece, Relation, RowChange, in_order};
use meridian_types::{Key, Span, Timestamp};

use crate::kv_error::sql_error;
pub(crate) use moved::WrittenTables;
pub(crate) use tables::rows_span;
use tables::{PublishedTable, PublishedTables, Wanted};

/// About so much is read at once. A transaction that is larger is sent in three passes.
const PIECE_BYTES: usize = 16 << 20;

/// The source of a merge that has the marks of truncated tables.
const MARKS: usize = 0;

/// Tables are followed by themselves up to so many; beyond, neighbours are followed together.
const SOURCES_MAX: usize = 64;

/// A message with its place in the stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamMessage {
    /// Where it is.
    pub place: Lsn,
    /// What the plugin says.
    pub body: Vec<u8>,
}

/// See the module.
pub struct ChangeStream {
    kv: Arc<dyn Kv>,
    catalog: Arc<CatalogCache>,
    wanted: Wanted,
    encoder: Encoder,
    /// What is sent by the catalog in force after `seen`, and the number of its version.
    published: (u64, Arc<PublishedTables>),
    seen: Timestamp,
    stretches: VecDeque<Stretch>,
    running: Option<Running>,
    /// What the subscriber knows of tables.
    told: HashMap<u32, Arc<Relation>>,
    /// The transaction whose beginning was sent and whose end was not, and how many rows of it were.
    open: Option<(Timestamp, u64)>,
    /// The unique values that the transaction at hand gives up, where it is sent in passes.
    freed: Freed,
    /// Up to where the last call was to go, if it has ended with nothing to send before it was there.
    paused: Option<Timestamp>,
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
        let at_once = stretch.tables.len().div_ceil(SOURCES_MAX);
        let mut tables = stretch.tables.clone();
        tables.sort_by(|a, b| a.span.start.cmp(&b.span.start));
        for table in tables {
            match sources.last_mut() {
                // Interleaved tables lie in one span.
                Some((span, others))
                    if span.overlaps(&table.span) || (1..at_once).contains(&others.len()) =>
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
        let merge = Merge::new(spans, stretch.after, stretch.until, PIECE_BYTES);
        Running { stretch, merge, sources, truncated: Vec::new() }
    }
}

impl ChangeStream {
    /// What these publications of a database send after a moment.
    pub fn new(
        (kv, catalog): (Arc<dyn Kv>, Arc<CatalogCache>),
        database: DatabaseId,
        publications: Vec<String>,
        after: Timestamp,
        encoder: Encoder,
    ) -> Self {
        ChangeStream {
            kv,
            catalog,
            wanted: Wanted { database, publications },
            encoder,
            published: Default::default(),
            seen: after,
            stretches: VecDeque::new(),
            running: None,
            told: HashMap::new(),
            open: None,
            freed: Freed::default(),
            paused: None,
        }
    }

    /// Everything up to here has been given out.
    pub fn seen(&self) -> Timestamp {
        self.seen
    }

    /// The next messages; `None` once all are out of what was committed up to a moment that has passed. There are
    /// no messages where much was read that is not sent, so that the caller can show the subscriber a sign of life.
    ///
    /// # Errors
    /// Changes are not there any more, or a publication is not.
    pub async fn next(&mut self, until: Timestamp) -> Result<Option<Vec<StreamMessage>>> {
        let until = self.paused.take().unwrap_or(until);
        let mut unsent_bytes = 0;
        loop {
            let messages = if let Some(running) = &mut self.running {
                match running.merge.proceed() {
                    Next::Read(requests) => {
                        let kv = &self.kv;
                        let reads = requests
                            .into_iter()
                            .map(|(source, request)| async move { (source, kv.changes(request).await) });
                        for (source, page) in join_all(reads).await {
                            running.merge.answer(source, page.map_err(sql_error)?);
                        }
                        continue;
                    }
                    Next::Piece(piece) => {
                        unsent_bytes += piece.changes.iter().map(|(_, change)| change.bytes()).sum::<usize>();
                        self.piece(piece)?
                    }
                    Next::End => self.end_stretch(),
                }
            } else if let Some(stretch) = self.stretches.pop_front() {
                self.running = Some(Running::new(stretch));
                continue;
            } else if until > self.seen {
                self.plan(until).await?;
                continue;
            } else {
                return Ok(None);
            };
            if !messages.is_empty() {
                return Ok(Some(messages));
            }
            if unsent_bytes >= PIECE_BYTES {
                self.paused = Some(until);
                return Ok(Some(messages));
            }
        }
    }

    /// Cuts the time up to `until` into stretches.
    async fn plan(&mut self, until: Timestamp) -> Result<()> {
        let catalog = self.catalog.clone();
        let catalog_at = async |at: Timestamp| catalog.at(at).await.map_err(|e| e.into_sql(sql_error));
        if self.published.0 == 0 {
            let catalog = catalog_at(self.seen.next()).await?;
            self.published = (catalog.version(), Arc::new(PublishedTables::of(&catalog, &self.wanted)?));
        }
        let mut from = self.seen;
        if catalog_at(until.next()).await?.version() != self.published.0 {
            let moments = CatalogStore::moments(&*self.kv, self.seen, until).await;
            for moment in moments.map_err(|e| e.into_sql(sql_error))? {
                let catalog = catalog_at(moment.next()).await?;
                let next = (catalog.version(), Arc::new(PublishedTables::of(&catalog, &self.wanted)?));
                let (_, before) = std::mem::replace(&mut self.published, next);
                if moment.prev() > from {
                    self.stretches.push_back(Stretch::new(from, moment.prev(), before.tables.clone()));
                }
                self.stretches.push_back(Stretch::between(&before, &self.published.1, moment));
                from = moment;
            }
        }
        if until > from {
            self.stretches.push_back(Stretch::new(from, until, self.published.1.tables.clone()));
        }
        Ok(())
    }

    fn end_stretch(&mut self) -> Vec<StreamMessage> {
        let Running { stretch, .. } = self.running.take().expect("it has just ended");
        let mut messages = Vec::new();
        if matches!(stretch.pass, Pass::All | Pass::Inserts) {
            self.seen = stretch.until;
            self.freed = Freed::default();
            self.commit(&mut messages);
        }
        messages
    }

    fn piece(&mut self, piece: Piece) -> Result<Vec<StreamMessage>> {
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
            return Ok(Vec::new());
        }
        if piece.is_first {
            let marks = piece.changes.iter().take_while(|(source, _)| *source == MARKS);
            running.truncated = marks.filter_map(|(_, mark)| truncated_table(&mark.key)).collect();
        }
        let mut rows = Vec::with_capacity(piece.changes.len());
        for (source, change) in &piece.changes {
            for table in &running.sources[*source] {
                if table.span.contains(change.key.as_bytes())
                    && let Some(row) = table.row_change(change, &running.truncated, &self.encoder.context)?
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
        let mut messages = Vec::with_capacity(rows.len() + 2);
        if piece.is_first && matches!(pass, Pass::All | Pass::Deletes) {
            let is_truncated =
                |table: &&Arc<PublishedTable>| table.changes.truncates && table.loses_all(&running.truncated);
            let tables = running.stretch.tables.iter().filter(is_truncated);
            let mut relations: Vec<Arc<Relation>> = tables.map(|table| table.relation.clone()).collect();
            // Partitions may be sent as one table.
            relations.sort_by_key(|relation| relation.oid);
            relations.dedup_by_key(|relation| relation.oid);
            self.truncate(piece.at, &relations, &mut messages);
        }
        for row in in_order(rows) {
            self.row(piece.at, &row, &mut messages);
        }
        if pass == Pass::All && piece.is_last {
            self.commit(&mut messages);
        }
        Ok(messages)
    }

    fn message(&mut self, at: Timestamp, write: impl FnOnce(&Encoder, &mut Vec<u8>)) -> StreamMessage {
        let message = self.remark(at, write);
        self.open.get_or_insert((at, 0)).1 += 1;
        message
    }

    /// A message that shares the place of the next one. Tables and types are described once in each connection, and a row has to
    /// have the same place in all of them.
    fn remark(&self, at: Timestamp, write: impl FnOnce(&Encoder, &mut Vec<u8>)) -> StreamMessage {
        let mut body = Vec::new();
        write(&self.encoder, &mut body);
        StreamMessage { place: Lsn::of_row(at, self.open.map_or(0, |(_, rows)| rows)), body }
    }

    fn begin(&mut self, at: Timestamp, messages: &mut Vec<StreamMessage>) {
        if self.open.is_none() {
            messages.push(self.message(at, |encoder, out| encoder.begin(out, at)));
        }
    }

    fn introduce(&mut self, at: Timestamp, relation: &Arc<Relation>, messages: &mut Vec<StreamMessage>) {
        let known = self.told.get(&relation.oid);
        if known.is_some_and(|known| Arc::ptr_eq(known, relation) || known == relation) {
            return;
        }
        self.told.insert(relation.oid, relation.clone());
        for name in &relation.types {
            messages.push(self.remark(at, |encoder, out| encoder.type_name(out, name)));
        }
        messages.push(self.remark(at, |encoder, out| encoder.relation(out, relation)));
    }

    fn row(&mut self, at: Timestamp, row: &RowChange, messages: &mut Vec<StreamMessage>) {
        self.begin(at, messages);
        self.introduce(at, &row.relation, messages);
        messages.push(self.message(at, |encoder, out| match (&row.before, &row.after) {
            (None, Some(after)) => encoder.insert(out, &row.relation, after),
            (Some(before), Some(after)) => encoder.update(out, &row.relation, before, after),
            (Some(before), None) => encoder.delete(out, &row.relation, before),
            (None, None) => unreachable!("a change has a row before or after"),
        }));
    }

    fn truncate(&mut self, at: Timestamp, relations: &[Arc<Relation>], messages: &mut Vec<StreamMessage>) {
        if relations.is_empty() {
            return;
        }
        self.begin(at, messages);
        for relation in relations {
            self.introduce(at, relation, messages);
        }
        let oids: Vec<u32> = relations.iter().map(|relation| relation.oid).collect();
        messages.push(self.message(at, |encoder, out| encoder.truncate(out, &oids)));
    }

    fn commit(&mut self, messages: &mut Vec<StreamMessage>) {
        if let Some((at, _)) = self.open.take() {
            let mut body = Vec::new();
            self.encoder.commit(&mut body, at);
            messages.push(StreamMessage { place: Lsn::after(at), body });
        }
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
