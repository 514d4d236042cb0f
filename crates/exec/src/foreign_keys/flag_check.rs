//! Compares the flags of a foreign key with the rows that are there: to check W-3, to establish it, and to sweep.

use async_trait::boxed;
use meridian_catalog::{CatalogSnapshot, ForeignKeyDesc, IndexDesc, IndexId, TableDesc, TableRef};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_kv_api::{Locking, ScanRequest};
use meridian_types::{Key, Span};

use super::flags::{Children, read, region_of};
use super::link::{Link, Side, broken};
use super::pick;
use crate::context::Statement;
use crate::dml::WRITE_ROWS;
use crate::table::{IndexReader, Prefix};

/// The children of a foreign key whose writers keep flags.
#[derive(Debug)]
pub struct FlagCheck {
    link: Link,
    /// Reads `ordinals` from the index that finds the children.
    reader: IndexReader,
    ordinals: Vec<usize>,
    span: Span,
}

impl FlagCheck {
    pub fn new(catalog: &CatalogSnapshot, child: &TableRef, key: &ForeignKeyDesc) -> Result<Self> {
        let link = Link::new(catalog, child, key)?;
        let index = link.searched_index().ok_or_else(|| broken(key, "its index"))?;
        // An entry yields each column once.
        let mut ordinals: Vec<usize> = link.from().iter().copied().chain(child.region_ordinal()).collect();
        ordinals.sort_unstable();
        ordinals.dedup();
        Ok(FlagCheck {
            reader: IndexReader::new(catalog, child, index, &ordinals)?,
            span: Prefix::of(catalog, child, index)?.span(),
            link,
            ordinals,
        })
    }

    /// The keys of all children.
    pub fn span(&self) -> Span {
        self.span.clone()
    }

    /// Reads a page of children. Returns those that break W-3, the number of rows read, and the rest of the span.
    #[boxed]
    pub async fn unflagged(
        &self,
        stmt: &Statement,
        span: Span,
    ) -> Result<(Vec<Children>, usize, Option<Span>)> {
        stmt.checkpoint().await?;
        let request = ScanRequest { span, reverse: false, limit: WRITE_ROWS.get(), locking: Locking::SHARED };
        let page = stmt.wait(stmt.txn.scan(request)).await?;
        let (mut all, mut row) = (Vec::new(), vec![Datum::Null; self.link.child().columns.len()]);
        for (key, value) in page.rows.iter() {
            for (at, datum) in self.ordinals.iter().zip(self.reader.read_row(key, value)?) {
                row[*at] = datum;
            }
            let key = pick(&row, self.link.from());
            if !key.iter().any(Datum::is_null) {
                all.push(self.link.children_of(&row, key));
            }
        }
        all.dedup_by(|a, b| a.region == b.region && self.link.is_same_key(&a.key, &b.key));
        let lacking = self.link.look(stmt, Side::Child, &all, false).await?.lacking;
        Ok((lacking.into_iter().map(|(at, _)| all[at].clone()).collect(), page.rows.len(), page.resume))
    }

    /// Sets the flags of children as their writer would.
    #[boxed]
    pub async fn flag(&self, stmt: &Statement, children: Vec<Children>) -> Result<()> {
        self.link.adopt(stmt, Side::Child, children).await.map(drop)
    }
}

/// `meridian.check_table`: fails with XX002 unless W-3 holds for the table's keys, and for those that refer to it.
pub(crate) async fn check_flags(stmt: &Statement, table: &TableDesc) -> Result<()> {
    let catalog = &stmt.catalog;
    let own = catalog
        .table(table.id)
        .into_iter()
        .flat_map(|own| own.foreign_keys.iter().map(move |key| (own, key)));
    let pointing = catalog.keys_to(table.id).into_iter().filter(|(child, _)| child.id != table.id);
    let keys: Vec<_> = own.chain(pointing).filter(|(child, key)| catalog.flags_hold(child, key)).collect();
    for (child, key) in keys {
        // The claim of a parent that this transaction has removed is not flagged while its check is deferred.
        if stmt.deferred.has_keys_of(key.oid) {
            continue;
        }
        let check = FlagCheck::new(catalog, child, key)?;
        let mut rest = Some(check.span());
        while let Some(span) = rest {
            let (unflagged, _, next) = check.unflagged(stmt, span).await?;
            if let Some(Children { key: values, region }) = unflagged.first() {
                let message = format!(
                    "the flags of foreign key \"{}\" do not agree with table \"{}\"",
                    key.name, child.name
                );
                let (text, region) =
                    (check.link.text(stmt, Side::Child, values), region.as_deref().unwrap_or_default());
                return Err(SqlError::new(SqlState::INDEX_CORRUPTED, message)
                    .with_detail(format!(
                        "{text} has rows in region \"{region}\", but neither its parent there nor a flag."
                    ))
                    .with_table(catalog.schema_name(child), child.name.clone())
                    .with_constraint(key.name.clone()));
            }
            rest = next;
        }
    }
    Ok(())
}

/// For each of these entries of a parent's index, whether W-3 needs its flag. With `locks`, the answers hold until the
/// statement's transaction ends.
#[boxed]
pub async fn needed_flags(
    stmt: &Statement,
    parent: &TableDesc,
    index: IndexId,
    entries: &[Key],
    locks: bool,
) -> Result<Vec<bool>> {
    let catalog = &stmt.catalog;
    let values =
        read(stmt, entries.to_vec(), if locks { Locking::EXCLUSIVE } else { Locking::SHARED }).await?;
    let mut needed = vec![false; entries.len()];
    for (child, key) in catalog.keys_to(parent.id) {
        let is_own = |own: &&IndexDesc| own.id == index;
        let Some(unique) = key.flagged_index(child, parent).filter(is_own) else { continue };
        // The key's index may be incomplete.
        if child.is_unfinished(key.oid) {
            return Ok(vec![true; entries.len()]);
        }
        let link = Link::new(catalog, child, key)?;
        let reader = IndexReader::new(catalog, parent, unique, link.to())?;
        // The children of a missing parent have flagged its claim.
        let (mut positions, mut parents) = (Vec::new(), Vec::new());
        for (at, (entry, value)) in entries.iter().zip(&values).enumerate() {
            if let Some(value) = value.as_ref().filter(|_| !needed[at]) {
                positions.push(at);
                parents.push((reader.read_row(entry.as_bytes(), value)?, region_of(entry)?));
            }
        }
        for (at, has) in
            positions.into_iter().zip(link.finder(stmt)?.have_rows_elsewhere(stmt, &parents).await?)
        {
            needed[at] |= has;
        }
    }
    Ok(needed)
}
