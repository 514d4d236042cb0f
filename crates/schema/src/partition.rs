//! Changes of partitioned tables that are made while their partitions are in use.
//!
//! ```text
//!   CREATE INDEX       on one partition after the other ─ on the table itself, which has no rows
//!   ATTACH PARTITION   indexes and constraints ─ its bound as a check, enforced and then validated ─ it is a partition
//! ```
//! Each step is a change of its own, as if it had been asked for alone. What was made for nothing goes again.

use std::sync::Arc;

use meridian_catalog::{
    Bound, CatalogChange, CatalogSnapshot, CheckDesc, IndexId, PartitionOf, TableDesc, TableId, TableRef,
};
use meridian_datum::{Result, SqlError};
use meridian_exec::{is_retry, outdated_plan, sql_error};
use meridian_plan::PlannedStatement;
use meridian_plan::ddl::{AlterAction, Ddl, NewCheck};

use crate::{ATTEMPTS_MAX, DdlServices, alter, index};

/// Makes the changes one by one.
pub(crate) async fn in_steps(
    services: &DdlServices,
    changes: &[Ddl],
    planned: &Arc<PlannedStatement>,
) -> Result<()> {
    let mut made: Vec<(TableId, String)> = Vec::new();
    for change in changes {
        if let Err(error) = step(services, change, planned).await {
            for (table, name) in made.iter().rev() {
                drop_index(&for_undoing(services), *table, name).await?;
            }
            return Err(error);
        }
        if let Ddl::CreateIndex { table, index, .. } = change {
            made.push((table.id, index.name.clone()));
        }
    }
    Ok(())
}

/// The steps are undone also after a cancellation or a timeout.
fn for_undoing(services: &DdlServices) -> DdlServices {
    services.detached().unrecorded()
}

async fn now(services: &DdlServices) -> Result<Arc<CatalogSnapshot>> {
    Ok(services.catalog.acquire().await.map_err(sql_error)?.snapshot().clone())
}

/// The table as it is now, if its columns are those that the statement was planned for.
fn current(catalog: &CatalogSnapshot, planned: &TableDesc) -> Result<TableRef> {
    let is_same = |now: &&TableRef| {
        let ids = |t: &TableDesc| t.columns.iter().map(|c| c.id).collect::<Vec<_>>();
        ids(now) == ids(planned)
    };
    catalog.table(planned.id).filter(is_same).cloned().ok_or_else(outdated_plan)
}

async fn step(services: &DdlServices, change: &Ddl, planned: &Arc<PlannedStatement>) -> Result<()> {
    let catalog = now(services).await?;
    match change {
        Ddl::AlterTable { table, actions } => {
            current(&catalog, table)?;
            attach(services, table, actions, planned).await
        }
        Ddl::CreateIndex { table, .. } => {
            current(&catalog, table)?;
            Box::pin(services.run(&change.on(&catalog), planned)).await.map(drop)
        }
        _ => Err(SqlError::internal("this change is not made in steps")),
    }
}

async fn drop_index(services: &DdlServices, table: TableId, name: &str) -> Result<()> {
    let catalog = now(services).await?;
    let Some(table) = catalog.table(table) else { return Ok(()) };
    let found: Vec<(TableRef, IndexId)> =
        table.indexes.iter().filter(|i| i.name == name).map(|i| (table.clone(), i.id)).collect();
    if found.is_empty() {
        return Ok(());
    }
    let changes = index::remove(services, &found).await?;
    services.change(changes).await.map(drop)
}

/// Makes a table a partition once its rows are known to lie within its bound.
async fn attach(
    services: &DdlServices,
    table: &TableRef,
    actions: &[AlterAction],
    planned: &Arc<PlannedStatement>,
) -> Result<()> {
    let (mut checks, mut needed, mut whole) = (Vec::new(), Vec::new(), None);
    for action in actions {
        match action {
            AlterAction::LookAtRows { name, condition, text } => {
                let (name, expr, condition) = (name.clone(), text.clone(), condition.clone());
                checks.push(AlterAction::AddCheck(NewCheck {
                    name,
                    expr,
                    condition,
                    enforced: true,
                    not_valid: false,
                }));
            }
            AlterAction::Attach { parent, bound } => whole = Some((parent, bound)),
            other => needed.push(other.clone()),
        }
    }
    let Some((parent, bound)) = whole else { return Err(SqlError::internal("no partition is attached")) };
    let outcome = async {
        for actions in [&checks, &needed].into_iter().filter(|actions| !actions.is_empty()) {
            let catalog = now(services).await?;
            let table = current(&catalog, table)?;
            Box::pin(alter::online(services, &table, actions, planned)).await?;
        }
        finish(services, table.id, Some((parent, bound))).await
    };
    match outcome.await {
        Ok(()) => Ok(()),
        Err(error) => {
            finish(&for_undoing(services), table.id, None).await?;
            Err(error)
        }
    }
}

/// Takes the check away, whose place the bound takes. The parent must be as it was when the bound was compared with those of its
/// other partitions.
async fn finish(
    services: &DdlServices,
    table: TableId,
    whole: Option<(&TableRef, &Bound<Vec<u8>>)>,
) -> Result<()> {
    for attempt in 1.. {
        let catalog = now(services).await?;
        let Some(table) = catalog.table(table) else { return Err(outdated_plan()) };
        let is_check = |c: &CheckDesc| c.name.starts_with('\0');
        let mut next = table.next();
        next.checks.retain(|c| !is_check(c));
        let mut changes = Vec::new();
        match whole {
            Some((parent, bound)) => {
                let of = PartitionOf { parent: parent.id, bound: bound.clone() };
                next.partition = Some(Box::new(of));
                next.share_not_nulls(parent);
                changes.push(CatalogChange::ReplaceTable(Box::new(parent.next())));
            }
            None if !table.checks.iter().any(is_check) => return Ok(()),
            None => {}
        }
        changes.push(CatalogChange::ReplaceTable(Box::new(next)));
        match services.change(changes).await {
            Ok(_) => return Ok(()),
            Err(e) if whole.is_some() || attempt == ATTEMPTS_MAX || !is_retry(&e) => return Err(e),
            Err(_) => {}
        }
    }
    unreachable!("the loop returns")
}
