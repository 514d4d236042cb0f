//! ALTER DOMAIN with a new constraint: writers enforce it first, and then all columns of the domain are checked.
//!
//! In a transaction, each table gets the rule as a check of a scaffold. A lone statement runs in one too, unless a
//! scaffold cannot express the rule or the upgrade is not finalized. It then changes the domain in two steps. No job
//! completes these if the node dies, so a CHECK is `NOT VALID` until the end, and such a CHECK stands in for NOT NULL.
//! The last step changes only this constraint, because other statements may have altered the domain in between.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use meridian_catalog::{CatalogChange, CatalogSnapshot, DomainCheck, DomainDesc, Object, TableId, TypeKind};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_exec::for_schema::Row;
use meridian_exec::{Statement, is_retry, outdated_plan, sql_error};
use meridian_kv_api::Locking;
use meridian_plan::ddl::{AlterAction, AlteredDomain, Ddl, DomainColumn};
use meridian_plan::{Expr, PlannedStatement};

use crate::activate::not_retryable;
use crate::rows::RowPages;
use crate::scaffold::Obstacle;
use crate::{ATTEMPTS_MAX, DdlOutcome, DdlServices, catalog_error};

/// How a transaction validates the columns of a domain.
pub(crate) struct Validation<'a> {
    /// For each committed table that a scaffold can serve, a change that only looks at its rows.
    pub(crate) changes: Vec<Ddl>,
    /// The other columns, which are read under locks.
    pub(crate) locked: Vec<&'a DomainColumn>,
}

impl<'a> Validation<'a> {
    pub(crate) fn of(altered: &'a AlteredDomain, committed: &CatalogSnapshot) -> Self {
        let mut tables: BTreeMap<TableId, Vec<&DomainColumn>> = BTreeMap::new();
        altered.columns.iter().for_each(|of| tables.entry(of.table.id).or_default().push(of));
        let (mut changes, mut locked) = (Vec::new(), Vec::new());
        for (id, columns) in tables {
            let actions: Option<Vec<AlterAction>> = columns.iter().map(|of| of.check.clone()).collect();
            match actions.filter(|_| committed.table(id).is_some()) {
                Some(actions) => changes.push(Ddl::AlterTable { table: columns[0].table.clone(), actions }),
                None => locked.extend(columns),
            }
        }
        Validation { changes, locked }
    }
}

/// Changes a domain as a part of an open transaction.
pub(crate) async fn in_transaction(
    services: &DdlServices,
    altered: &AlteredDomain,
    statement: &Statement,
    committed: &CatalogSnapshot,
) -> Result<DdlOutcome> {
    // The domain's claim comes first, and keeps other sessions from adding columns of it.
    let (mut outcome, change) = (DdlOutcome::default(), CatalogChange::ReplaceObject(altered.after.clone()));
    services.apply(statement, committed, vec![change], &mut outcome).await?;
    let Validation { changes, locked } = Validation::of(altered, committed);
    let mut catalog = outcome.catalog();
    let step = services.step_of(statement, catalog.clone(), &statement.planned);
    // The statement has its row in the history already.
    let unrecorded = DdlServices { planned_on: None, ..services.clone() };
    let validated = unrecorded.run_several(&changes, &step, committed).await;
    outcome.absorb(validated.map_err(|error| as_violation(altered, error))?, &mut catalog);
    for columns in locked.chunk_by(|a, b| a.table.id == b.table.id) {
        if let Some(table) = committed.table(columns[0].table.id) {
            services.refuse_locking(table, &Obstacle::Domain)?;
            services.announce_locking(table, &Obstacle::Domain).await?;
        }
    }
    check(statement, altered, &locked).await?;
    Ok(outcome)
}

/// Gives the failure of a table's condition the words of the domain's.
fn as_violation(altered: &AlteredDomain, error: SqlError) -> SqlError {
    let has_failed = |of: &&DomainColumn| {
        matches!(&of.check, Some(AlterAction::LookAtRows { name, .. }) if error.constraint.as_ref() == Some(name))
            && error.table.as_ref() == Some(&of.table.name)
    };
    let Some(of) = altered.columns.iter().find(has_failed) else { return error };
    let violation = violation(altered, &of.table.columns[of.column].name, &of.table.name);
    match &error.detail {
        Some(row) => violation.with_detail(row.clone()),
        None => violation,
    }
}

/// Changes a domain outside of transaction blocks.
pub(crate) async fn online(
    services: &DdlServices,
    altered: &AlteredDomain,
    planned: &Arc<PlannedStatement>,
) -> Result<()> {
    let sets_not_null = is_not_null(&altered.after) && !is_not_null(&altered.before);
    let stand_in = DomainCheck::not_null();
    let was_valid = |check: &DomainCheck| checks_of(&altered.before).contains(check);
    let new = checks_of(&altered.after).iter().find(|check| check.validated && !was_valid(check));
    let is_new =
        |check: &DomainCheck| new.is_some_and(|new| new.name == check.name && new.expr == check.expr);
    let set_valid = |domain: &mut DomainDesc, is_valid: bool| {
        domain.checks.iter_mut().filter(|check| is_new(check)).for_each(|check| check.validated = is_valid);
    };
    let enforced = changed(&altered.after, |domain| {
        set_valid(domain, false);
        if sets_not_null {
            domain.not_null = false;
            // An attempt whose node died has left its check behind.
            domain.checks.retain(|check| check.name != stand_in.name);
            domain.checks.push(stand_in.clone());
        }
    });
    // The job of a deferred statement stays open, since the rows may still fail it.
    let first = DdlServices { statement_job: None, ..services.unrecorded() };
    first.change(vec![CatalogChange::ReplaceObject(enforced)]).await?;
    let checked = async {
        let statement = services.reading(planned).await?;
        check(&statement, altered, &Vec::from_iter(&altered.columns)).await
    };
    let checked = checked.await;
    let (is_met, is_added) = (checked.is_ok(), !checks_of(&altered.before).iter().any(is_new));
    // If the check is gone, NULLs may have come in behind the search.
    let was_enforced = AtomicBool::new(true);
    let end = |domain: &mut DomainDesc| {
        if sets_not_null {
            was_enforced.store(domain.not_null || domain.checks.contains(&stand_in), Ordering::Relaxed);
            domain.not_null |= is_met && domain.checks.contains(&stand_in);
            domain.checks.retain(|check| *check != stand_in);
        } else if is_met {
            set_valid(domain, true);
        } else {
            domain.checks.retain(|check| !(is_added && is_new(check)));
        }
    };
    // The change must be taken back even if the statement was cancelled.
    let last = if is_met { services.detached() } else { services.unrecorded().detached() };
    update(&last, &altered.after, end).await.map_err(not_retryable)?;
    checked?;
    if was_enforced.into_inner() { Ok(()) } else { Err(outdated_plan()) }
}

fn is_not_null(domain: &Object) -> bool {
    matches!(domain, Object::Type(ty) if ty.domain().is_some_and(|domain| domain.not_null))
}

fn checks_of(domain: &Object) -> &[DomainCheck] {
    match domain {
        Object::Type(ty) => ty.domain().map_or(&[], |domain| &domain.checks),
        _ => &[],
    }
}

fn changed(domain: &Object, change: impl Fn(&mut DomainDesc)) -> Object {
    let mut next = domain.clone();
    if let Object::Type(ty) = &mut next
        && let TypeKind::Domain(domain) = &mut Arc::make_mut(ty).kind
    {
        change(domain);
    }
    next
}

/// Changes the current version of a domain, unless it was dropped.
async fn update(services: &DdlServices, domain: &Object, change: impl Fn(&mut DomainDesc)) -> Result<()> {
    let mut attempt = 1;
    loop {
        let catalog = services.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
        let Some(current) = catalog.object(domain.id()) else { return Ok(()) };
        let next = changed(current, &change);
        // A change that has succeeded gets its row in the history even so.
        if next == *current && services.statement_text.is_empty() {
            return Ok(());
        }
        let planned = DdlServices { planned_on: Some(catalog.version()), ..services.clone() };
        match planned.change(vec![CatalogChange::ReplaceObject(next)]).await {
            Err(e) if is_retry(&e) && attempt < ATTEMPTS_MAX => attempt += 1,
            done => return done.map(drop),
        }
        services.catalog.refresh().await.map_err(catalog_error)?;
    }
}

/// Looks at all values of some columns of the domain.
///
/// # Errors
/// 23514, or 23502 for a NULL that is refused now.
async fn check(statement: &Statement, altered: &AlteredDomain, columns: &[&DomainColumn]) -> Result<()> {
    for of in columns {
        // It may have gone, or have got more columns.
        let Some(table) = statement.catalog.table(of.table.id).cloned() else { continue };
        let id = of.table.columns[of.column].id;
        let Some(ordinal) = table.columns.iter().position(|c| c.id == id) else { continue };
        let mut pages = RowPages::new(statement, &table, Locking::SHARED)?;
        while let Some((_, batch)) = pages.next().await? {
            for row in 0..batch.len() {
                let value = batch.get(ordinal, row);
                let values = match &value {
                    Datum::Array(a) if table.columns[ordinal].ty.is_array() => a.elements(),
                    _ => std::slice::from_ref(&value),
                };
                for value in values {
                    if !meets(statement, altered, value).await? {
                        let error = violation(altered, &table.columns[ordinal].name, &table.name);
                        return Err(statement.name_row(error, &table, &batch.row(row)));
                    }
                }
            }
        }
    }
    Ok(())
}

async fn meets(statement: &Statement, altered: &AlteredDomain, value: &Datum) -> Result<bool> {
    let row = Row::Values(std::slice::from_ref(value));
    Ok(statement.ctx().value(&altered.condition, row).await?.expect_bool() != Some(false))
}

fn violation(altered: &AlteredDomain, column: &str, table: &str) -> SqlError {
    let column = format!("column \"{column}\" of table \"{table}\"");
    if matches!(altered.condition, Expr::IsNull { negated: true, .. }) {
        return SqlError::new(SqlState::NOT_NULL_VIOLATION, format!("{column} contains null values"));
    }
    let message = format!("{column} contains values that violate the new constraint");
    SqlError::new(SqlState::CHECK_VIOLATION, message)
}
