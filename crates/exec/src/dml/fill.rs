//! The rows of CREATE TABLE AS and of materialized views.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_catalog::{CatalogSnapshot, TableId, TableRef};
use meridian_datum::{Datum, Result, SqlError};
use meridian_kv_api::{ReadBound, ReadOnlyOptions};
use meridian_plan::Plan;
use meridian_plan::modify::{InsertSource, Modify, ModifyAction};

use super::{Inserter, Target};
use crate::context::{Environment, Statement};
use crate::ops;
use crate::restricted::Restricted;

/// Inserts the rows of `query` into a table, and returns their number. `catalog` includes the transaction's own schema
/// changes, because the statement's catalog may not have the table yet. The query of a materialized view is restricted,
/// so that a view which can be created can also be refreshed.
pub fn fill_table<'a>(
    statement: &'a Statement,
    catalog: Arc<CatalogSnapshot>,
    table: TableId,
    query: &'a Plan,
) -> BoxFuture<'a, Result<u64>> {
    Box::pin(async move {
        let table = made_table(&catalog, table)?;
        if table.materialized.is_none() {
            statement.begin_writes();
            let rows = fill_from(statement, statement, &catalog, table, query).await?;
            if statement.planned.writes_in_with {
                crate::run::finish_writes(statement).await?;
            }
            statement.close_sight();
            return Ok(rows);
        }
        let operation = Restricted::begin(statement, &table.owner)?;
        operation.statement.open_sight();
        let rows = fill_from(&operation.statement, &operation.statement, &catalog, table, query).await?;
        operation.end().map(|()| rows)
    })
}

/// Like [`fill_table`], for REFRESH. Where it can, the query reads a snapshot outside of the transaction: the view only
/// promises the rows of one moment, and a commit that validated them would lose against every writer.
pub fn refill_table<'a>(
    statement: &'a Statement,
    catalog: Arc<CatalogSnapshot>,
    table: TableId,
    query: &'a Plan,
) -> BoxFuture<'a, Result<u64>> {
    Box::pin(async move {
        if statement.planned.writes_by_calls || statement.txn.may_have_written(&meridian_keys::user_span()) {
            return fill_table(statement, catalog, table, query).await;
        }
        let table = made_table(&catalog, table)?;
        let operation = Restricted::begin(statement, &table.owner)?;
        let owner = &operation.statement;
        let bound = owner.txn.read_timestamp().map_or(ReadBound::Strong, ReadBound::At);
        let txn = owner.kv.begin_read_only(ReadOnlyOptions { bound, single_operation: false }).into();
        let env = Environment { txn, ..owner.within(owner.params.clone()) };
        let reader = owner.nested(owner.planned.clone(), env, owner.depth);
        let rows = fill_from(&reader, owner, &catalog, table, query).await?;
        operation.end().map(|()| rows)
    })
}

fn made_table(catalog: &CatalogSnapshot, table: TableId) -> Result<&TableRef> {
    catalog.table(table).ok_or_else(|| SqlError::internal("a table was made and is not there"))
}

fn fill_from<'a>(
    reader: &'a Statement,
    statement: &'a Statement,
    catalog: &'a Arc<CatalogSnapshot>,
    table: &'a TableRef,
    query: &'a Plan,
) -> BoxFuture<'a, Result<u64>> {
    Box::pin(async move {
        let width = table.columns.len();
        let modify = Modify {
            table: table.clone(),
            action: ModifyAction::Insert { source: InsertSource::Rows(Vec::new()), on_conflict: None },
            checks: Vec::new(),
            returning: None,
            returns_old: None,
            parent: None,
            children: Vec::new(),
            has_keys: false,
            routing: None,
        };
        let ctx = reader.ctx();
        let target = Target::on(statement.ctx(), &modify, catalog)?;
        let mut inserter = Inserter::new(&target, None);
        let mut rows = ops::build(ctx, query)?;
        let mut none = Vec::new();
        let region = Datum::from(target.writer.primary.homes(statement).own());
        while let Some(batch) = rows.next().await? {
            statement.checkpoint().await?;
            for r in 0..batch.len() {
                let mut row = batch.row(r);
                // The hidden row id and the hidden region come last.
                for column in &table.columns[row.len().min(width)..] {
                    row.push(match table.is_region_column(column.id) {
                        true => region.clone(),
                        false => Datum::Int(statement.eval.next_row_id()),
                    });
                }
                inserter.push(row, &mut none).await?;
            }
        }
        inserter.finish(&mut none).await
    })
}
