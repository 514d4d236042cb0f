//! Whether a table and its indexes agree, at one timestamp.
//!
//! Every row has exactly one entry in every index (none where the index is partial and its condition is not true of the
//! row, one for each token where it is inverted), made of the row's own values, and every entry has its row. Rows and
//! entries are compared as multisets: sums of hashes of what the rows' entries should be, and of what the entries are.
//! That needs one pass over each, in any order, and no memory; only where the sums differ is the culprit looked for.
//! Two independent hashes of 64 bits make it as good as impossible that a difference goes unnoticed by chance.

mod losses;
mod types;

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use async_trait::boxed;
use futures::future::try_join_all;
use meridian_catalog::{CatalogSnapshot, IndexDesc, TableDesc};
use meridian_datum::{Datum, Result, SqlError, SqlState, to_text};
use meridian_keys::regional::{self, Claim};
use meridian_kv_api::{KvTxn, KvWrite, Locking, ScanPage, ScanRequest};
use meridian_types::{Key, KeyValues, Span};

use crate::context::Statement;
use crate::large::{check_pieces, inline_page};
use crate::ops::PAGE_ROWS;
use crate::table::{Decoded, Entries, IndexReader, IndexWriter, Prefix, corrupted};

/// An entry that its row does not have, or that has no row.
struct Stray {
    key: Key,
    disagreement: Disagreement,
    /// The keys that the row has in the index instead; `None` if they can't be computed.
    due: Option<Vec<Key>>,
}

/// A multiset of entries, as far as telling two of them apart goes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct Fingerprint {
    count: u64,
    sums: [u64; 2],
}

impl Fingerprint {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.count += 1;
        for (seed, sum) in self.sums.iter_mut().enumerate() {
            let mut hasher = DefaultHasher::new();
            (seed, key, value).hash(&mut hasher);
            *sum = sum.wrapping_add(hasher.finish());
        }
    }
}

/// What is wrong with an index.
#[derive(Debug)]
pub enum Disagreement {
    /// A row (all columns) whose entry is not there, or is another row's.
    NoEntry(Vec<Datum>),
    /// An entry (the columns of its index and of the primary key, by ordinal) whose row is not there, or has other
    /// values. In a successor, which one is not looked for.
    NoRow(Vec<(usize, Datum)>),
}

/// A unique entry whose claim is missing, or names another region.
#[derive(Debug)]
pub struct Unclaimed {
    /// The position of its index in the [`Check`].
    pub index: usize,
    pub row: Vec<Datum>,
    /// Its key without the region.
    pub bare: Key,
}

/// Compares a table with some of its indexes in a transaction.
pub struct Check<'a> {
    statement: &'a Statement,
    txn: &'a dyn KvTxn,
    table: &'a TableDesc,
    rows: IndexReader,
    row_span: Span,
    indexes: Vec<Index<'a>>,
}

struct Index<'a> {
    entries: Entries<'a>,
    span: Span,
    expected: Fingerprint,
}

fn span_of(catalog: &CatalogSnapshot, table: &TableDesc, index: &IndexDesc) -> Result<Span> {
    Ok(Prefix::of(catalog, table, index)?.span())
}

/// Appends a row's entries, without the pieces that follow the row of a successor.
fn entries_of(writer: &IndexWriter, row: &[Datum], out: &mut Vec<KvWrite>) -> Result<()> {
    writer.entries(row, out)?;
    while out.pop_if(|write| meridian_keys::pieces::contains(write.key.as_bytes())).is_some() {}
    Ok(())
}

impl<'a> Check<'a> {
    /// Prepares a check of these indexes, which belong to the table or to its successor.
    pub fn new(
        statement: &'a Statement,
        txn: &'a dyn KvTxn,
        table: &'a TableDesc,
        indexes: Vec<Entries<'a>>,
    ) -> Result<Self> {
        let catalog = &statement.catalog;
        let all: Vec<usize> = (0..table.columns.len()).collect();
        let index = |entries: Entries<'a>| {
            let span = span_of(catalog, entries.table, entries.index)?;
            Ok(Index { entries, span, expected: Fingerprint::default() })
        };
        Ok(Check {
            statement,
            txn,
            table,
            rows: IndexReader::new(catalog, table, &table.primary, &all)?,
            row_span: span_of(catalog, table, &table.primary)?,
            indexes: indexes.into_iter().map(index).collect::<Result<_>>()?,
        })
    }

    /// Returns the first disagreement and its index. `on_page` gets each page's row count; its error stops the check.
    pub(crate) async fn run(
        mut self,
        mut on_page: impl FnMut(u64) -> Result<()>,
    ) -> Result<Option<(Entries<'a>, Disagreement)>> {
        let mut rest = Some(self.row_span.clone());
        let mut entries = Vec::new();
        while let Some(span) = rest {
            let (page, next) = self.row_page(span).await?;
            on_page(page.len() as u64)?;
            for row in self.rows_of(&page)? {
                for index in &mut self.indexes {
                    entries.clear();
                    entries_of(&index.entries.writer, &row, &mut entries)?;
                    for KvWrite { key, value } in &entries {
                        index.expected.add(key.as_bytes(), value.as_deref().unwrap_or_default());
                    }
                }
            }
            rest = next;
        }
        for at in 0..self.indexes.len() {
            let index = &self.indexes[at];
            let mut found = Fingerprint::default();
            let mut rest = Some(index.span.clone());
            while let Some(span) = rest {
                let (page, next) = self.page(span).await?;
                on_page(0)?;
                page.iter().for_each(|(key, value)| found.add(key, value));
                rest = next;
            }
            if found != index.expected {
                let culprit = self.culprit(index).await?;
                return Ok(Some((self.indexes.swap_remove(at).entries, culprit)));
            }
        }
        Ok(None)
    }

    /// Like `run`, right after a backfill, when the only possible fault is that two rows share an entry. If every row
    /// should have exactly one entry, comparing the counts is enough to detect that.
    pub async fn find_duplicates(
        self,
        mut on_page: impl FnMut(u64) -> Result<()>,
    ) -> Result<Option<(Entries<'a>, Disagreement)>> {
        let is_total = |index: &Index<'_>| {
            index.entries.index.predicate.is_none() && index.entries.table.interleave.is_none()
        };
        if !self.indexes.iter().all(is_total) {
            return self.run(on_page).await;
        }
        let counts = self.count(&mut on_page).await?;
        if counts.iter().all(|count| *count == counts[0]) { Ok(None) } else { self.run(|_| on_page(0)).await }
    }

    /// The keys of all rows.
    pub fn row_span(&self) -> Span {
        self.row_span.clone()
    }

    /// The entries of the index at a position of [`Unclaimed`].
    pub fn entries_of(&self, at: usize) -> &Entries<'a> {
        &self.indexes[at].entries
    }

    /// Reads a page of rows. Returns the entries that break W-2, and the rest of the span.
    #[boxed]
    pub async fn unclaimed(&self, span: Span) -> Result<(Vec<Unclaimed>, Option<Span>)> {
        let (page, next) = self.row_page(span).await?;
        let (rows, mut found) = (self.rows_of(&page)?, Vec::new());
        for (index, Index { entries, .. }) in self.indexes.iter().enumerate() {
            if !entries.writer.has_claims() {
                continue;
            }
            let (mut claims, mut owners) = (Vec::new(), Vec::new());
            for row in &rows {
                let Some(entry) = entries.writer.constrained_key(row)? else { continue };
                let (region, bare) = regional::split(&entry).map_err(corrupted)?;
                claims.push(entries.writer.claim_key(&bare)?);
                owners.push((row, region, bare));
            }
            for ((row, region, bare), claim) in owners.into_iter().zip(self.values(claims).await?) {
                let claim = claim.map(|claim| Claim::decode(&claim)).transpose().map_err(corrupted)?;
                if claim.is_none_or(|claim| claim.region != region) {
                    found.push(Unclaimed { index, row: row.clone(), bare });
                }
            }
        }
        Ok((found, next))
    }

    /// The number of rows, and then that of each index's entries. All are read side by side, because each page waits for
    /// a disk or another node.
    async fn count(&self, mut on_page: impl FnMut(u64) -> Result<()>) -> Result<Vec<u64>> {
        let spans = std::iter::once(&self.row_span).chain(self.indexes.iter().map(|index| &index.span));
        let mut unread: Vec<(usize, Span)> = spans.cloned().enumerate().collect();
        let mut counts = vec![0; unread.len()];
        while !unread.is_empty() {
            let (places, reads): (Vec<_>, Vec<_>) =
                unread.drain(..).map(|(place, span)| (place, self.page(span))).unzip();
            for (place, (page, rest)) in places.into_iter().zip(try_join_all(reads).await?) {
                let are_rows = place == 0;
                on_page(if are_rows { page.len() as u64 } else { 0 })?;
                for (key, _) in page.iter() {
                    counts[place] += u64::from(!are_rows || self.rows.is_row(key)?);
                }
                unread.extend(rest.map(|span| (place, span)));
            }
        }
        Ok(counts)
    }

    async fn page(&self, span: Span) -> Result<(KeyValues, Option<Span>)> {
        self.statement.checkpoint().await?;
        let limit = PAGE_ROWS.get();
        let request = ScanRequest { span, reverse: false, limit, locking: Locking::SHARED };
        let page = self.statement.wait(self.txn.scan(request)).await?;
        Ok((page.rows, page.resume))
    }

    /// A page of the table's rows, with their large values.
    async fn row_page(&self, span: Span) -> Result<(KeyValues, Option<Span>)> {
        let (rows, resume) = self.page(span.clone()).await?;
        let page = inline_page(self.txn, &self.rows, &span, ScanPage { rows, resume });
        let page = self.statement.cancel.guard(page).await??;
        Ok((page.rows, page.resume))
    }

    fn batch_of(&self, page: &KeyValues) -> Result<meridian_datum::Batch> {
        let mut batch = self.rows.batch(page.len());
        for (key, value) in page.iter() {
            let _: Decoded = self.rows.read(key, value, &mut batch)?;
        }
        Ok(batch)
    }

    fn rows_of(&self, page: &KeyValues) -> Result<Vec<Vec<Datum>>> {
        let batch = self.batch_of(page)?;
        Ok((0..batch.len()).map(|r| batch.row(r)).collect())
    }

    async fn values(&self, keys: Vec<Key>) -> Result<Vec<Option<bytes::Bytes>>> {
        let mut out = Vec::with_capacity(keys.len());
        for chunk in keys.chunks(PAGE_ROWS.piece_of(keys.len())) {
            out.extend(self.statement.wait(self.txn.multi_get(chunk.to_vec(), Locking::SHARED)).await?);
        }
        Ok(out)
    }

    /// Looks for the row or the entry by which an index and its table differ.
    #[boxed]
    async fn culprit(&self, index: &Index<'_>) -> Result<Disagreement> {
        let writer = &index.entries.writer;
        let mut rest = Some(self.row_span.clone());
        while let Some(span) = rest {
            let (page, next) = self.row_page(span).await?;
            let rows = self.rows_of(&page)?;
            let (mut entries, mut ends) = (Vec::new(), Vec::with_capacity(rows.len()));
            for row in &rows {
                entries_of(writer, row, &mut entries)?;
                ends.push(entries.len());
            }
            let found = self.values(entries.iter().map(|e| e.key.clone()).collect()).await?;
            let wrong = entries.iter().zip(&found).position(|(entry, found)| entry.value != *found);
            if let Some(wrong) = wrong {
                let row = ends.partition_point(|end| *end <= wrong);
                return Ok(Disagreement::NoEntry(rows[row].clone()));
            }
            rest = next;
        }
        if writer.is_of_successor() {
            // Rows that differ in nothing that the successor keeps write the same key and value.
            let twin = self.twin(index).await?;
            return Ok(twin.map_or(Disagreement::NoRow(Vec::new()), Disagreement::NoEntry));
        }
        let mut rest = Some(index.span.clone());
        while let Some(span) = rest {
            let (strays, next) = self.strays(index, span).await?;
            if let Some(stray) = strays.into_iter().next() {
                return Ok(stray.disagreement);
            }
            rest = next;
        }
        Err(SqlError::internal("the sums of an index and its table differ, and each row and entry agrees"))
    }

    /// Reads a page of an index. Returns the entries that belong to no row, and the rest of the span.
    async fn strays(&self, index: &Index<'_>, span: Span) -> Result<(Vec<Stray>, Option<Span>)> {
        let Entries { table, index: desc, writer } = &index.entries;
        // A token is not a value of a column.
        let mut columns = if desc.is_inverted() { Vec::new() } else { table.index_ordinals(desc) };
        // A reader fills only the first place of a column that is named twice, so the two keys share theirs.
        let mut locator = Vec::new();
        for ordinal in table.locator_ordinals() {
            let place = columns.iter().position(|&column| column == ordinal);
            locator.push(place.unwrap_or(columns.len()));
            if place.is_none() {
                columns.push(ordinal);
            }
        }
        let reader = IndexReader::new(&self.statement.catalog, table, desc, &columns)?;
        let primary = IndexWriter::new(&self.statement.catalog, self.table, &self.table.primary)?;
        let mut strays = Vec::new();
        let (page, next) = self.page(span).await?;
        let entries = page.iter().map(|(k, v)| reader.read_row(k, v)).collect::<Result<Vec<_>>>()?;
        let mut keys = Vec::with_capacity(entries.len());
        for entry in &entries {
            let values: Vec<Datum> = locator.iter().map(|&place| entry[place].clone()).collect();
            keys.push(primary.key_of_values(&values)?);
        }
        let found = self.values(keys.clone()).await?;
        for (((entry, primary_key), value), (key, _)) in
            entries.into_iter().zip(keys).zip(found).zip(page.iter())
        {
            let row = match value {
                None => None,
                Some(value) => {
                    let page =
                        ScanPage { rows: std::iter::once((primary_key, value)).collect(), resume: None };
                    let page = inline_page(self.txn, &self.rows, &self.row_span, page).await?;
                    self.rows_of(&page.rows)?.pop()
                }
            };
            let due = row.map_or(Some(Vec::new()), |row| Some(writer.existing_keys(&row).ok()?.into_vec()));
            if !due.iter().flatten().any(|due| due.as_bytes() == key) {
                let disagreement = Disagreement::NoRow(columns.iter().copied().zip(entry).collect());
                strays.push(Stray { key: Key::copy_from(key), disagreement, due });
            }
        }
        Ok((strays, next))
    }

    /// A row that shares its entry with another one. Keys are counted by their hashes first, so that no more of them are
    /// remembered than have the hash of a shared one.
    async fn twin(&self, index: &Index<'_>) -> Result<Option<Vec<Datum>>> {
        const HASHES: usize = 1 << 16;
        let hash_of = |key: &[u8]| {
            let mut hasher = DefaultHasher::new();
            key.hash(&mut hasher);
            hasher.finish() as usize % HASHES
        };
        let mut missing = vec![0_i64; HASHES];
        let mut rest = Some(index.span.clone());
        while let Some(span) = rest {
            let (page, next) = self.page(span).await?;
            page.iter().for_each(|(key, _)| missing[hash_of(key)] -= 1);
            rest = next;
        }
        let mut entries = Vec::new();
        let mut shared = None;
        let mut seen = HashSet::new();
        for looks_for_row in [false, true] {
            let mut rest = Some(self.row_span.clone());
            while let Some(span) = rest {
                let (page, next) = self.row_page(span).await?;
                for row in self.rows_of(&page)? {
                    entries.clear();
                    entries_of(&index.entries.writer, &row, &mut entries)?;
                    for KvWrite { key, .. } in entries.drain(..) {
                        let hash = hash_of(key.as_bytes());
                        if !looks_for_row {
                            missing[hash] += 1;
                        } else if shared == Some(hash) && !seen.insert(key) {
                            return Ok(Some(row));
                        }
                    }
                }
                rest = next;
            }
            shared = missing.iter().position(|&missing| missing > 0);
            if shared.is_none() {
                return Ok(None);
            }
        }
        Ok(None)
    }
}

/// Fails with XX002 unless W-2 holds for the table's readable indexes.
async fn check_claims(statement: &Statement, table: &TableDesc) -> Result<()> {
    let indexes = table
        .all_indexes()
        .filter(|i| i.state == meridian_catalog::IndexState::Public && table.has_claims(i));
    let indexes =
        indexes.map(|index| Entries::new(&statement.catalog, table, index)).collect::<Result<_>>()?;
    let check = Check::new(statement, &*statement.txn, table, indexes)?;
    let mut rest = Some(check.row_span());
    while let Some(span) = rest {
        let (unclaimed, next) = check.unclaimed(span).await?;
        if let Some(Unclaimed { index, row, .. }) = unclaimed.first() {
            let Entries { index, writer, .. } = check.entries_of(*index);
            let message =
                format!("the claims of index \"{}\" do not agree with table \"{}\"", index.name, table.name);
            let key = crate::dml::key_text(statement, table, writer, row);
            return Err(SqlError::new(SqlState::INDEX_CORRUPTED, message)
                .with_detail(format!("{key} has no claim that names its region."))
                .with_table(statement.catalog.schema_name(table), table.name.clone())
                .with_constraint(index.name.clone()));
        }
        rest = next;
    }
    Ok(())
}

/// `meridian.check_table`: fails with XX002 where an index and the table disagree, and with XX001 for a mistyped value.
pub(crate) async fn check_table(statement: &Statement, table: &TableDesc) -> Result<()> {
    let indexes = table.indexes.iter().filter(|i| i.state == meridian_catalog::IndexState::Public);
    let indexes =
        indexes.map(|index| Entries::new(&statement.catalog, table, index)).collect::<Result<_>>()?;
    let check = Check::new(statement, &*statement.txn, table, indexes)?;
    check_pieces(statement, table, &check.rows, check.row_span.clone()).await?;
    Box::pin(check.check_types()).await?;
    let Some((found, disagreement)) = check.run(|_| Ok(())).await? else {
        if table.row_region.is_none() {
            return Ok(());
        }
        Box::pin(check_claims(statement, table)).await?;
        return Box::pin(crate::foreign_keys::check_flags(statement, table)).await;
    };
    let name = found.index.name.as_str();
    let text = |ordinal: usize, value: &Datum| {
        format!("{}={}", table.part_name(ordinal), to_text(&statement.eval, value, table.part_type(ordinal)))
    };
    let detail = match disagreement {
        Disagreement::NoEntry(row) => {
            let key: Vec<String> = table.key_ordinals().iter().map(|&o| text(o, &row[o])).collect();
            format!("The row with {} has no entry, or one that differs.", key.join(", "))
        }
        Disagreement::NoRow(entry) => {
            let entry: Vec<String> = entry.iter().map(|(o, value)| text(*o, value)).collect();
            format!("The entry with {} has no row.", entry.join(", "))
        }
    };
    let message = format!("index \"{name}\" does not agree with table \"{}\"", table.name);
    Err(SqlError::new(SqlState::INDEX_CORRUPTED, message)
        .with_detail(detail)
        .with_table(statement.catalog.schema_name(table), table.name.clone())
        .with_constraint(name))
}
