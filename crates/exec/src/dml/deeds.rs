//! Keeps the changes of a MERGE until its input has ended, on disk if they are many.

use meridian_datum::{Batch, DataType, Datum, Result};
use meridian_plan::modify::Modify;

use super::merge::Deed;
use super::{ROWS_AT_ONCE, TableRow};
use crate::context::Statement;
use crate::ops::BATCH_BYTES;
use crate::spill::{RowStore, StoredRows};

/// A stored deed begins with its clause and the lengths of its two rows. The padded rows and the rest follow.
const HEAD: usize = 3;

impl Deed {
    pub(super) fn size(&self) -> usize {
        let values = self.old.iter().chain(&self.new).flatten().chain(&self.rest);
        values.map(|value| size_of::<Datum>() + value.heap_size()).sum()
    }
}

/// Collects deeds in their order.
pub(super) struct DeedStore {
    types: Vec<DataType>,
    width: usize,
    earlier: RowStore,
    has_earlier: bool,
    last: Vec<Deed>,
    last_bytes: usize,
}

/// All deeds of a statement.
pub(super) enum Deeds {
    Few(Vec<Deed>),
    Many(StoredDeeds),
}

pub(super) struct StoredDeeds {
    rows: StoredRows,
    width: usize,
}

impl DeedStore {
    /// `input` are the types of the statement's input.
    pub(super) fn new(stmt: &Statement, plan: &Modify, input: &[DataType]) -> DeedStore {
        let (row, width) = (plan.row_types(), plan.width());
        let rest = if plan.returning.is_some() { &input[width..] } else { &[] };
        let types = [&[const { DataType::Int8 }; HEAD][..], &row, &row, rest].concat();
        DeedStore {
            types,
            width,
            earlier: RowStore::new(stmt),
            has_earlier: false,
            last: Vec::new(),
            last_bytes: 0,
        }
    }

    pub(super) async fn push(&mut self, stmt: &Statement, deed: Deed) -> Result<()> {
        if ROWS_AT_ONCE.is_reached_by(self.last.len())
            || self.last_bytes >= BATCH_BYTES.get().min(stmt.memory.least_share())
        {
            self.store_last(stmt).await?;
        }
        self.last_bytes += deed.size();
        self.last.push(deed);
        Ok(())
    }

    async fn store_last(&mut self, stmt: &Statement) -> Result<()> {
        let mut batch = Batch::with_capacity(&self.types, self.last.len());
        let length =
            |row: &Option<TableRow>| row.as_ref().map_or(Datum::Null, |row| Datum::Int(row.len() as i64));
        for Deed { clause, old, new, rest } in self.last.drain(..) {
            let mut values = vec![Datum::Int(clause as i64), length(&old), length(&new)];
            for row in [old, new] {
                values
                    .extend(row.into_iter().flatten().chain(std::iter::repeat(Datum::Null)).take(self.width));
            }
            values.extend(rest);
            batch.push_row(&values);
        }
        (self.last_bytes, self.has_earlier) = (0, true);
        self.earlier.push(stmt, batch).await
    }

    pub(super) async fn finish(mut self, stmt: &Statement) -> Result<Deeds> {
        if !self.has_earlier {
            return Ok(Deeds::Few(self.last));
        }
        self.store_last(stmt).await?;
        Ok(Deeds::Many(StoredDeeds { rows: self.earlier.finish(stmt).await?, width: self.width }))
    }
}

impl StoredDeeds {
    /// A portion by its number, with the deeds of one clause or of all. `None` behind the last portion.
    pub(super) async fn get(
        &self,
        stmt: &Statement,
        at: usize,
        only: Option<usize>,
    ) -> Result<Option<Vec<Deed>>> {
        stmt.checkpoint().await?;
        let Some(batch) = self.rows.get(stmt, at).await? else { return Ok(None) };
        let deed = |row: usize| {
            let number = |column: usize| batch.get(column, row).expect_int().map(|n| n as usize);
            let values =
                |from: usize, to: usize| (from..to).map(|column| batch.get(column, row)).collect::<Vec<_>>();
            let (new, rest) = (HEAD + self.width, HEAD + 2 * self.width);
            Some(Deed {
                clause: number(0).filter(|clause| only.is_none_or(|only| only == *clause))?,
                old: number(1).map(|len| values(HEAD, HEAD + len)),
                new: number(2).map(|len| values(new, new + len)),
                rest: values(rest, batch.columns().len()),
            })
        };
        Ok(Some((0..batch.len()).filter_map(deed).collect()))
    }
}
