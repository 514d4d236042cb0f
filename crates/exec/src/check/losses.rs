//! Makes a table and its indexes agree again after some of their keys were lost.

use async_trait::boxed;
use meridian_catalog::{IndexState, TableDesc};
use meridian_datum::Result;
use meridian_kv_api::KvWrite;
use meridian_types::{Key, Span};

use super::{Check, Stray};
use crate::Statement;
use crate::table::Entries;

/// The parts of a span that lie outside of some ascending, disjoint ones.
fn without(span: &Span, lost: &[Span]) -> Vec<Span> {
    let starts = [Key::MIN].into_iter().chain(lost.iter().filter_map(|gap| gap.end.clone()));
    let ends = lost.iter().map(|gap| Some(gap.start.clone())).chain([None]);
    starts
        .zip(ends)
        .map(|(start, end)| Span::new(start, end).intersect(span))
        .filter(|part| !part.is_empty())
        .collect()
}

impl<'a> Check<'a> {
    /// Prepares for the primary index, which comes first, and all others that get entries.
    pub fn of_all_indexes(statement: &'a Statement, table: &'a TableDesc) -> Result<Self> {
        let written = table.indexes.iter().filter(|index| index.state != IndexState::DeleteOnly);
        let indexes = [&table.primary]
            .into_iter()
            .chain(written)
            .map(|index| Entries::new(&statement.catalog, table, index));
        Check::new(statement, &*statement.txn, table, indexes.collect::<Result<_>>()?)
    }

    /// The entries and claims that the remaining rows have had in the `lost` spans, which ascend.
    #[boxed]
    pub async fn derived_in(&self, lost: &[Span]) -> Result<Vec<KvWrite>> {
        let (mut unread, mut derived, mut all) = (without(&self.row_span, lost), Vec::new(), Vec::new());
        let mut memory = self.statement.memory.reservation();
        while let Some(span) = unread.pop() {
            let (page, rest) = self.row_page(span).await?;
            for row in self.rows_of(&page)? {
                for writer in self.indexes.iter().map(|index| &index.entries.writer) {
                    if !writer.is_table_primary() {
                        writer.entries(&row, &mut all)?;
                    }
                    all.extend(writer.new_claim(None, &row)?);
                }
            }
            for write in
                all.drain(..).filter(|write| lost.iter().any(|span| span.contains(write.key.as_bytes())))
            {
                memory.grow(
                    size_of::<KvWrite>()
                        + write.key.as_bytes().len()
                        + write.value.as_ref().map_or(0, |value| value.len()),
                )?;
                derived.push(write);
            }
            unread.extend(rest);
        }
        Ok(derived)
    }

    /// The keys of the secondary indexes.
    pub fn entry_spans(&self) -> Vec<Span> {
        self.indexes[1..].iter().map(|index| index.span.clone()).collect()
    }

    /// Reads a page of one of those. Returns the removals of its entries that belong to no row, and the rest of the span.
    #[boxed]
    pub async fn removals(&self, span: Span) -> Result<(Vec<KvWrite>, Option<Span>)> {
        let Some(index) = self.indexes.iter().find(|index| index.span.contains_span(&span)) else {
            return Ok((Vec::new(), None));
        };
        let (strays, rest) = self.strays(index, span).await?;
        let mut removals = Vec::new();
        for Stray { key, due, .. } in strays {
            // A function or a collation may give another key than it did. The entry is then the row's only one, and
            // stays.
            let Some(due) = due else { continue };
            if due.is_empty() || self.values(due).await?.iter().all(Option::is_some) {
                removals.push(KvWrite { key, value: None });
            }
        }
        Ok((removals, rest))
    }

    /// Reads a page of whole rows.
    #[boxed]
    pub async fn row_batch(&self, span: Span) -> Result<(meridian_datum::Batch, Option<Span>)> {
        let (page, rest) = self.row_page(span).await?;
        Ok((self.batch_of(&page)?, rest))
    }
}
