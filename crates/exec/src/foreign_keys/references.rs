//! The parents that new rows refer to, gathered so that they are looked for together.
//!
//! A lookup is cheapest right after that of a neighbouring key, in the lock table and in the engine. So a load gathers
//! the references of a whole lot, and checks them in the order of their keys.

use std::sync::Arc;

use meridian_datum::{Datum, Result};
use meridian_kv_api::Locking;
use meridian_plan::PlanMethod;
use meridian_tuning::tunable;
use meridian_types::Key;

use super::{Cause, KeyChange, Link, Side, pick, push};
use crate::context::Statement;
use crate::dml::TableRow;

tunable! {
    /// The most keys of one request. A leader locks them in one step.
    const KEYS_AT_ONCE: usize = 4_096, small = 2;
}

struct Reference<'w> {
    /// `None` for a period, which has no single parent, and where no parent can have the values.
    key: Option<Key>,
    link: &'w Arc<Link>,
    values: Vec<Datum>,
}

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct References<'w> {
    wanted: Vec<Reference<'w>>,
    /// A link has more than one row.
    has_many_rows: bool,
}

fn sort_distinct(references: &mut Vec<Reference<'_>>) {
    references.sort_by(|a, b| a.key.cmp(&b.key));
    references.dedup_by(|a, b| a.key.is_some() && a.key == b.key && Arc::ptr_eq(a.link, b.link));
}

impl<'w> References<'w> {
    /// Adds the parents of rows by one foreign key.
    pub(super) fn add(&mut self, stmt: &Statement, link: &'w Arc<Link>, rows: &[&TableRow]) -> Result<()> {
        let mut own = Vec::with_capacity(rows.len());
        for row in rows {
            let values = pick(row, link.from());
            // A later write may still complete the key, so it counts as one without a parent.
            if link.mixes_nulls(&values) && !link.key().has_period {
                own.push(Reference { key: None, link, values });
                continue;
            }
            let Some(values) = link.reference_of(stmt, values)? else { continue };
            let key = if link.key().has_period { None } else { link.parent_key(stmt, Side::Child, &values)? };
            own.push(Reference { key, link, values });
        }
        // Many rows often have few parents.
        sort_distinct(&mut own);
        self.wanted.append(&mut own);
        self.has_many_rows |= rows.len() > 1;
        Ok(())
    }

    /// Locks the parents. The missing ones are looked for again when the statement ends.
    pub(crate) async fn check(mut self, stmt: &Statement) -> Result<()> {
        if self.wanted.is_empty() {
            return Ok(());
        }
        sort_distinct(&mut self.wanted);
        let mut there = Vec::new();
        for locking in [Locking::KEY_SHARE, Locking::GLOBAL_PARENT, Locking::GLOBAL_PARENT_OF_LOCKED] {
            let mut keys: Vec<Key> = self
                .wanted
                .iter()
                .filter(|reference| reference.link.parent_locking() == locking)
                .filter_map(|reference| reference.key.clone())
                .collect();
            keys.dedup();
            let mut exists = Vec::with_capacity(keys.len());
            if self.has_many_rows && !stmt.is_enabled(PlanMethod::BatchedForeignKeys) {
                for key in &keys {
                    exists.push(stmt.written_at(key.clone(), locking).await?.is_some());
                }
            } else {
                for keys in keys.chunks(KEYS_AT_ONCE.piece_of(keys.len())) {
                    let found = stmt.written(keys.to_vec(), locking).await?;
                    exists.extend(found.iter().map(Option::is_some));
                }
            }
            there.extend(keys.into_iter().zip(exists).filter_map(|(key, exists)| exists.then_some(key)));
        }
        there.sort_unstable();
        let mut there = there.iter().peekable();
        for Reference { key, link, values } in self.wanted {
            let is_there = key.is_some_and(|key| {
                while there.next_if(|found| **found < key).is_some() {}
                there.peek().is_some_and(|found| **found == key)
            });
            if !is_there {
                push(stmt, link, Cause::Referring, vec![KeyChange { key: values, next: None }])?;
            }
        }
        Ok(())
    }
}
