//! The repairs of the schema after the keys of lost shards are given up (docs/decisions/0057).

use std::sync::Arc;

use async_trait::boxed;
use futures::future::BoxFuture;
use meridian_catalog::{
    CatalogSnapshot, Counter, CounterSite, ForeignKeyDesc, Object, SequenceDesc, StoredCounter, TableDesc,
    TableRef,
};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::for_schema::{Check, FlagCheck, KeyValidation};
use meridian_exec::{Statement, outdated_plan, sql_error};
use meridian_kv_api::{KvWrite, Locking};
use meridian_types::{Key, Span};

use crate::flags::transact;
use crate::{DdlServices, placeholder};

/// A sequence skips at most so many values. Those that follow still fit the numbers of JavaScript.
const LEAP_MAX: i128 = 1 << 40;

fn full_name(catalog: &CatalogSnapshot, table: &TableDesc) -> String {
    let database =
        catalog.schema_by_id(table.schema).and_then(|schema| catalog.database_by_id(schema.database));
    format!(
        "{}.{}.{}",
        database.map_or("", |database| &database.name),
        catalog.schema_name(table),
        table.name
    )
}

fn tables_in<'c>(catalog: &'c CatalogSnapshot, lost: &[Span]) -> Vec<&'c TableRef> {
    let is_hit = |table: &&TableRef| {
        table.partitioning.is_none()
            && table.storage_spans().any(|keys| lost.iter().any(|span| span.overlaps(&keys)))
    };
    catalog.tables().filter(is_hit).collect()
}

/// The lost parts of a sequence's counter. No record tells how far they had come, so they skip half of the values that
/// the surviving parts have left.
async fn counter_parts(
    statement: &Statement,
    sequence: &SequenceDesc,
    lost: &[Span],
) -> Result<Vec<KvWrite>> {
    let id = sequence.counter_id();
    let Some(root) = statement.wait(statement.txn.get(CounterSite::root(id), Locking::PLAIN)).await? else {
        return Ok(Vec::new());
    };
    let root = StoredCounter::decode(&root).map_err(sql_error)?;
    let is_lost = |key: &Key| lost.iter().any(|span| span.contains(key.as_bytes()));
    let (gone, left): (Vec<Key>, Vec<Key>) =
        root.site.parts(id, root.site.buckets()).into_iter().partition(is_lost);
    let mut known = root.counter;
    for part in statement.wait(statement.txn.multi_get(left, Locking::PLAIN)).await?.into_iter().flatten() {
        known = StoredCounter::decode(&part).map_err(sql_error)?.joined_with(known);
    }
    let (last, step) = (i128::from(known.last), i128::from(sequence.increment));
    let end = i128::from(if step > 0 { sequence.max } else { sequence.min });
    let last = i64::try_from(last + step * ((end - last) / step / 2).min(LEAP_MAX))
        .expect("it lies between two values of the sequence");
    let part = StoredCounter { counter: Counter { last, is_called: true, ..known }, ..root }.encode();
    Ok(gone.into_iter().map(|key| KvWrite { key, value: Some(part.clone()) }).collect())
}

impl DdlServices {
    /// The full names of the tables with keys in the `lost` spans. It reads nothing from the store.
    pub fn names_in(&self, lost: &[Span]) -> Vec<String> {
        let catalog = self.catalog.latest();
        tables_in(&catalog, lost).into_iter().map(|table| full_name(&catalog, table)).collect()
    }

    /// The keys of the `lost` spans that follow from the rest: claims, entries and counters. No writer can add to them
    /// while those spans have no shard.
    ///
    /// # Errors
    /// 55006 if a table with lost keys is being rewritten.
    #[boxed]
    pub async fn derive_lost(&self, lost: &[Span]) -> Result<Vec<KvWrite>> {
        let (statement, mut writes) = (self.reading(&Arc::new(placeholder())).await?, Vec::new());
        for table in tables_in(&statement.catalog, lost) {
            if table.successor.is_some() {
                let message = format!(
                    "the rows of table \"{}\" are being rewritten: cancel that job first",
                    table.name
                );
                return Err(SqlError::new(SqlState::OBJECT_IN_USE, message));
            }
            writes.extend(Check::of_all_indexes(&statement, table)?.derived_in(lost).await?);
        }
        for object in Vec::from_iter(statement.catalog.objects()) {
            if let Object::Sequence(sequence) = object {
                writes.extend(counter_parts(&statement, sequence, lost).await?);
            }
        }
        Ok(writes)
    }

    /// Removes the entries of lost rows, and flags the keys of lost parents (W-3). Returns a line for each foreign key that
    /// has orphans. It changes no row. It reads all tables, so that it can go on after an interruption.
    #[boxed]
    pub async fn mend_after_loss(&self) -> Result<Vec<String>> {
        let (catalog, mut lines) = (self.catalog.latest(), Vec::new());
        let tables = tables_in(&catalog, &[Span::ALL]);
        for table in &tables {
            self.remove_stray_entries(table).await?;
        }
        for table in tables {
            for key in Vec::from_iter(table.enforced_keys()) {
                if catalog.flags_hold(table, key) {
                    self.flag_again(table, key).await?;
                }
                if self.has_orphans(table, key).await? {
                    lines.push(format!(
                        "table {}: rows lack their parent by foreign key {}",
                        full_name(&catalog, table),
                        key.name
                    ));
                }
            }
        }
        Ok(lines)
    }

    async fn remove_stray_entries(&self, table: &TableRef) -> Result<()> {
        let statement = self.reading(&Arc::new(placeholder())).await?;
        let check = Check::of_all_indexes(&statement, table)?;
        let mut unread = check.entry_spans();
        while let Some(span) = unread.pop() {
            let (strays, rest) = check.removals(span.clone()).await?;
            unread.extend(rest);
            let Some((first, last)) = strays.first().zip(strays.last()) else { continue };
            // A row may have come back since the snapshot, so the entries are judged again under locks.
            let remove = |statement: Statement| -> BoxFuture<'static, Result<()>> {
                let (id, mut rest) = (table.id, Some(span.between(first.key.clone(), Some(last.key.next()))));
                Box::pin(async move {
                    let check = Check::of_all_indexes(
                        &statement,
                        statement.catalog.table(id).ok_or_else(outdated_plan)?,
                    )?;
                    while let Some(span) = rest {
                        let (removals, next) = check.removals(span).await?;
                        statement.wait(statement.txn.write(removals)).await?;
                        rest = next;
                    }
                    Ok(())
                })
            };
            transact(self, None, table.id, &remove).await?;
        }
        Ok(())
    }

    async fn flag_again(&self, table: &TableRef, key: &ForeignKeyDesc) -> Result<()> {
        let statement = self.reading(&Arc::new(placeholder())).await?;
        let check = Arc::new(FlagCheck::new(&statement.catalog, table, key)?);
        let mut rest = Some(check.span());
        while let Some(span) = rest {
            let (unflagged, _, next) = check.unflagged(&statement, span).await?;
            let flag = |statement: Statement| -> BoxFuture<'static, Result<()>> {
                let (check, unflagged) = (check.clone(), unflagged.clone());
                Box::pin(async move { check.flag(&statement, unflagged).await })
            };
            if !unflagged.is_empty() {
                transact(self, None, table.id, &flag).await?;
            }
            rest = next;
        }
        Ok(())
    }

    async fn has_orphans(&self, table: &TableRef, key: &ForeignKeyDesc) -> Result<bool> {
        let statement = self.reading(&Arc::new(placeholder())).await?;
        let (check, validation) =
            (Check::of_all_indexes(&statement, table)?, KeyValidation::new(&statement.catalog, table, key)?);
        let mut rest = Some(check.row_span());
        while let Some(span) = rest {
            let (rows, next) = check.row_batch(span).await?;
            match validation.check_rows(&statement, rows).await {
                Err(error) if error.state == SqlState::FOREIGN_KEY_VIOLATION => return Ok(true),
                checked => checked?,
            }
            rest = next;
        }
        Ok(false)
    }
}
