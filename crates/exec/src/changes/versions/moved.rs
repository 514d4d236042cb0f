//! Transactions that move the rows of a published table, and write some of them.
//!
//! A stream reads such a transaction from where the rows lay before it, with the columns that they had: in the new place written rows
//! can't be told from moved ones. What it would miss so is refused.

use std::collections::BTreeSet;

use meridian_catalog::{CatalogSnapshot, TableDesc, TableId};
use meridian_datum::{Result, SqlError, SqlState};

/// The tables whose rows a transaction has written: each with the storage and the next column id that it had then.
#[derive(Clone, Debug, Default)]
pub(crate) struct WrittenTables(BTreeSet<(TableId, TableId, u32)>);

fn form(table: &TableDesc) -> (TableId, TableId, u32) {
    (table.id, table.storage, table.next_column)
}

impl WrittenTables {
    pub(crate) fn has(&self, table: &TableDesc) -> bool {
        self.0.contains(&form(table))
    }

    pub(crate) fn note(&mut self, table: &TableDesc) {
        self.0.insert(form(table));
    }

    /// Refuses a transaction that turns one catalog into another, where subscribers would not get all that it has written.
    pub(crate) fn check(&self, before: &CatalogSnapshot, after: &CatalogSnapshot) -> Result<()> {
        for written in &self.0 {
            let (Some(old), Some(new)) = (before.table(written.0), after.table(written.0)) else { continue };
            let is_missed = old.storage != new.storage && *written != form(old);
            if is_missed && before.is_published(old) && after.is_published(new) {
                let message = format!(
                    "cannot rewrite published table \"{}\" and change its rows in one transaction",
                    new.name
                );
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                    .with_detail(
                        "Subscribers would not be sent what was written after the table was altered.",
                    )
                    .with_hint(
                        "Use two transactions, or finish the upgrade with SET CLUSTER SETTING version = 3.",
                    ));
            }
        }
        Ok(())
    }
}
