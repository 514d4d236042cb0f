//! A statement's side of `nextval`: which draws may share a message, and what a value's order rests on
//! (docs/decisions/0040 and 0187).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use meridian_catalog::{Counter, SequenceDesc, TableId};
use meridian_datum::Result;
use meridian_kv_api::ReadLock;
use meridian_plan::CommandTag;
use meridian_types::Timestamp;

use crate::context::Statement;

/// A draw's place among the rows that its statement has in hand.
#[derive(Clone, Copy, Debug)]
pub struct Series {
    /// The number of rows that follow.
    pub more: u64,
    /// The statement has run nothing since its last draw that could wait for another session.
    pub continues: bool,
}

/// The transaction's locks at a draw. A client may rely on them to order its values like its commits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Basis {
    /// The newest version among the rows that it has locked to change them. For a statement that is no plain insert,
    /// rows under shared locks count too.
    pub newest: Timestamp,
    /// The number of rows that clauses such as FOR UPDATE have locked.
    pub row_locks: usize,
    pub table_locks: u64,
    pub advisory_calls: u64,
    /// The client's own statement draws, as an INSERT or COPY that names no other table.
    pub is_plain_insert: bool,
}

/// The state behind [`Series`].
#[derive(Default)]
pub(crate) struct Draws {
    rows_to_come: AtomicU64,
    continues: AtomicBool,
}

impl Statement {
    /// Announces how many rows follow the next one, so that `nextval()` can get their values in one request.
    pub(crate) fn expect_rows(&self, rows: u64) {
        if rows >= self.expected_rows() {
            // Another batch begins, whose rows may have waited for locks.
            self.end_series();
        }
        self.draws.rows_to_come.store(rows, Relaxed);
    }

    pub(crate) fn expected_rows(&self) -> u64 {
        self.draws.rows_to_come.load(Relaxed)
    }

    /// Marks work that may wait for another session. No value that was drawn before it is given after it.
    pub(crate) fn end_series(&self) {
        self.draws.continues.store(false, Relaxed);
    }

    /// Counts a draw.
    pub(crate) fn next_in_series(&self) -> Series {
        Series { more: self.expected_rows(), continues: self.draws.continues.swap(true, Relaxed) }
    }

    /// The counter behind a sequence's `last_value`.
    pub(crate) async fn shown_counter(&self, of: Arc<SequenceDesc>) -> Result<Counter> {
        let of = self.session.shown_sequence(of, &self.catalog);
        self.session.counter(&of, &self.cancel).await
    }

    /// The present basis of a draw.
    pub(crate) fn basis(&self) -> Basis {
        let mut tables = self.planned.uses.iter().filter(|id| self.catalog.table(TableId(id.0)).is_some());
        let is_point = matches!(self.planned.plan, meridian_plan::StatementPlan::PointInsert(_));
        let is_plain_insert = self.depth == 0
            && matches!(self.planned.tag, CommandTag::Insert | CommandTag::Copy)
            && (is_point || tables.nth(1).is_none());
        let weakest = if is_plain_insert { ReadLock::NoKeyExclusive } else { ReadLock::Shared };
        let newest = self.txn.newest_under(weakest);
        self.deferred.footprint(|footprint| Basis {
            newest,
            row_locks: footprint.held().len(),
            table_locks: footprint.table_locks,
            advisory_calls: footprint.advisory_calls,
            is_plain_insert,
        })
    }
}
