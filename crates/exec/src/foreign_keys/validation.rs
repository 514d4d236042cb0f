//! Validates a foreign key against the rows that were there before it.
//!
//! Writers enforce the key meanwhile. So a parent that is found once stays for as long as any row refers to it, and
//! each distinct key needs one look-up. The key's index has equal keys side by side, which lets a scan skip them.

use async_trait::boxed;
use meridian_catalog::{CatalogSnapshot, ForeignKeyDesc, IndexDesc, IndexId, IndexState, TableRef};
use meridian_datum::{Batch, Datum, Result};
use meridian_kv_api::{Locking, ScanRequest};
use meridian_types::Span;

use super::follow::{Cause, violation};
use super::link::{Link, Side, broken};
use crate::context::Statement;
use crate::table::{Decoded, IndexReader};

/// The check of one foreign key on existing rows.
#[derive(Debug)]
pub struct KeyValidation(Link);

impl KeyValidation {
    pub fn new(catalog: &CatalogSnapshot, child: &TableRef, key: &ForeignKeyDesc) -> Result<Self> {
        let mut link = Link::new(catalog, child, key)?;
        link.validates = true;
        Ok(KeyValidation(link))
    }

    /// The table that has the key.
    pub fn child(&self) -> &TableRef {
        self.0.child()
    }

    /// The complete secondary index that begins with the key's columns, if there is one.
    pub fn index(&self) -> Option<&IndexDesc> {
        // An entry yields each column once.
        let from = self.0.from();
        let is_plain =
            self.child().interleave.is_none() && (1..from.len()).all(|at| !from[..at].contains(&from[at]));
        // A scan skips equal entries, so these must have one parent.
        let heeds_case = (0..from.len()).any(|at| self.0.heeds_case(at));
        let index = self.child().finder(self.0.key()).filter(|_| is_plain && !heeds_case);
        index.filter(|index| index.id != IndexId::PRIMARY && index.state == IndexState::Public)
    }

    /// Looks for the parents of whole rows.
    ///
    /// # Errors
    /// 23503 for a row that has none.
    #[boxed]
    pub async fn check_rows(&self, stmt: &Statement, rows: Batch) -> Result<()> {
        let values = |row| self.0.from().iter().map(|column| rows.get(*column, row)).collect();
        self.check_keys(stmt, (0..rows.len()).map(values).collect()).await
    }

    /// Looks for the parents of up to `limit` entries of [`Self::index`]. Returns the number of entries read, and the
    /// rest of the span, without further entries of the last key.
    ///
    /// # Errors
    /// 23503 for an entry that has none.
    #[boxed]
    pub async fn check_entries(
        &self,
        stmt: &Statement,
        span: Span,
        limit: usize,
    ) -> Result<(usize, Option<Span>)> {
        let link = &self.0;
        let index = self.index().ok_or_else(|| broken(link.key(), "its index"))?;
        let reader = IndexReader::new(&stmt.catalog, link.child(), index, link.from())?;
        let request = ScanRequest { span, reverse: false, limit, locking: Locking::SHARED };
        let page = stmt.wait(stmt.txn.scan(request)).await?;
        let (mut keys, mut values) = (Vec::new(), vec![Datum::Null; link.from().len()]);
        for (key, value) in page.rows.iter() {
            values.fill(Datum::Null);
            if reader.read_datums(key, value, &mut values)? == Decoded::Row && keys.last() != Some(&values) {
                keys.push(values.clone());
            }
        }
        let mut rest = page.resume;
        if let (Some(last), Some(left)) = (keys.last(), &mut rest)
            && let spans = link.finder(stmt)?.spans_of(stmt, Side::Child, last)?
            && let Some(same) = spans.into_iter().find(|same| same.encloses(left.start.as_bytes()))
            && let Some(end) = same.end
        {
            left.start = end;
        }
        self.check_keys(stmt, keys).await?;
        Ok((page.rows.len(), rest.filter(|rest| !rest.is_empty())))
    }

    async fn check_keys(&self, stmt: &Statement, all: Vec<Vec<Datum>>) -> Result<()> {
        let (link, mut keys) = (&self.0, Vec::with_capacity(all.len()));
        for values in all {
            keys.extend(link.reference_of(stmt, values)?);
        }
        keys.sort_unstable();
        keys.dedup_by(|a, b| link.is_same_key(a, b));
        let orphans = link.without_parent(stmt, Side::Child, keys).await?;
        orphans.first().map_or(Ok(()), |key| Err(violation(stmt, link, Cause::Referring, key)))
    }
}
