//! The claims of existing rows (W-2), for an index that is being built or a table that is being rewritten.
//!
//! A backfill writes claims like entries, beneath the writers. That is not enough: equal values in two regions have two
//! entries, so the comparison with the table passes them. Nor does a wrong claim prove a duplicate, since a row that
//! came and went in another region leaves its claim above the backfill's. So each wrong claim is settled under locks.

use meridian_catalog::{CatalogSnapshot, IndexId, TableDesc, TableId};
use meridian_datum::{Datum, Result};
use meridian_exec::for_schema::{Check, Unclaimed};
use meridian_exec::table::{Entries, IndexWriter, corrupted};
use meridian_exec::{Statement, sql_error};
use meridian_keys as keys;
use meridian_keys::regional::{self, Claim};
use meridian_kv_api::{KvTxn, KvWrite, Locking};
use meridian_types::{Key, Span};

use crate::backfill::duplicated;
use crate::jobs::{Directive, Running};

/// The claims and the flags of an index.
pub(crate) fn spans(storage: TableId, index: IndexId) -> [Span; 2] {
    let (table, index) = (keys::TableId::new(storage.0.into()), keys::IndexId::new(index.0));
    [regional::claims_span(table, index), regional::flags_span(table, index)]
}

/// The claims of an index, if it has any.
pub(crate) fn span_of(entries: &Entries<'_>) -> Option<Span> {
    let [claims, _] = spans(entries.table.storage, entries.index.id);
    entries.table.has_claims(entries.index).then_some(claims)
}

/// The claim of a row's entry, if it needs one.
pub(crate) fn of_row(index: &IndexWriter, row: &[Datum]) -> Result<Option<KvWrite>> {
    if !index.has_claims() {
        return Ok(None);
    }
    index.constrained_key(row)?.map_or(Ok(None), |entry| index.claim_of(&entry))
}

/// Makes W-2 hold for complete indexes whose writers take claims.
///
/// # Errors
/// 23505 for equal values in two regions.
pub(crate) async fn settle(
    running: &Running,
    statement: &Statement,
    table: &TableDesc,
    indexes: Vec<Entries<'_>>,
) -> Result<Directive> {
    if indexes.is_empty() {
        return Ok(Directive::Go);
    }
    let check = Check::new(statement, &*statement.txn, table, indexes)?;
    let mut rest = Some(check.row_span());
    while let Some(span) = rest {
        if running.directive() != Directive::Go {
            return Ok(running.directive());
        }
        let (unclaimed, next) = check.unclaimed(span).await?;
        for Unclaimed { index, row, bare } in unclaimed {
            let entries = check.entries_of(index);
            let mut step = running.step();
            loop {
                let writes =
                    match claims_of_holders(step.txn(), &statement.catalog, table, &entries.writer, &bare)
                        .await
                    {
                        Ok(claims) if claims.len() > 1 => {
                            let error = duplicated(statement, entries, &row);
                            Err(if table.key_index().is_some() {
                                statement.name_row(error, table, &row)
                            } else {
                                error
                            })
                        }
                        writes => writes,
                    };
                if step.commit(writes).await? {
                    break;
                }
            }
        }
        rest = next;
    }
    Ok(Directive::Go)
}

/// Locks a value's claim and its places in all regions. Returns the claim that each of its entries needs.
async fn claims_of_holders(
    txn: &dyn KvTxn,
    catalog: &CatalogSnapshot,
    table: &TableDesc,
    index: &IndexWriter,
    bare: &Key,
) -> Result<Vec<KvWrite>> {
    let key = index.claim_key(bare)?;
    txn.get(key.clone(), Locking::EXCLUSIVE).await.map_err(sql_error)?;
    let regions: Vec<&String> =
        catalog.regions_of(table).into_iter().flat_map(|regions| &regions.all).collect();
    let places = regions.iter().map(|region| regional::in_region(bare, region).map_err(corrupted));
    let places = places.collect::<Result<Vec<Key>>>()?;
    let found = txn.multi_get(places, Locking::SHARED).await.map_err(sql_error)?;
    let claim = |region: &String| Claim { region: region.clone(), is_flagged: false }.encode().into();
    let holders = regions.into_iter().zip(found).filter(|(_, entry)| entry.is_some());
    Ok(holders.map(|(region, _)| KvWrite { key: key.clone(), value: Some(claim(region)) }).collect())
}
