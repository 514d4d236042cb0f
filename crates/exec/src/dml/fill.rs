//! The rows of CREATE TABLE AS and of materialized views.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_catalog::{CatalogSnapshot, TableId};
use meridian_datum::{Datum, Result, SqlError};
use meridian_plan::Plan;
use meridian_plan::modify::{InsertSource, Modify, ModifyAction};

use super::{Inserter, Target};
use crate::context::Statement;
use crate::ops;

/// Inserts the rows of `query` into a table, and returns their number. `catalog` includes the transaction's own schema
/// changes, because the statement's catalog may not have the table yet.
pub fn fill_table<'a>(
    statement: &'a Statement,
    catalog: Arc<CatalogSnapshot>,
    table: TableId,
    query: &'a Plan,
) -> BoxFuture<'a, Result<u64>> {
    Box::pin(async move {
        let table = catalog
            .table(table)
            .ok_or_else(|| SqlError::internal("a table was made and is not there"))?
            .clone();
        let width = table.columns.len();
        let modify = Modify {
            table: table.clone(),
            action: ModifyAction::Insert { source: InsertSource::Rows(Vec::new()), on_conflict: None },
            checks: Vec::new(),
            returning: None,
            parent: None,
            children: Vec::new(),
            has_keys: false,
            routing: None,
        };
        let ctx = statement.ctx();
        let target = Target::on(statement.ctx(), &modify, &catalog)?;
        let mut inserter = Inserter::new(&target, None);
        let mut rows = ops::build(ctx, query)?;
        let mut none = Vec::new();
        while let Some(batch) = rows.next().await? {
            statement.checkpoint().await?;
            for r in 0..batch.len() {
                let mut row = batch.row(r);
                // The hidden row id comes last.
                while row.len() < width {
                    row.push(Datum::Int(statement.eval.next_row_id()));
                }
                inserter.push(row, &mut none).await?;
            }
        }
        inserter.finish(&mut none).await
    })
}
