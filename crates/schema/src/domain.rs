//! ALTER DOMAIN with a new constraint: writers enforce it first, and then all columns of the domain are checked.
//!
//! No job completes this if the node dies, so a CHECK is `NOT VALID` until the end, and such a CHECK stands in for NOT
//! NULL. The last step changes only this constraint, because other statements may have altered the domain in between.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use meridian_catalog::{CatalogChange, DomainCheck, DomainDesc, Object, TypeKind};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_exec::for_schema::Row;
use meridian_exec::{Statement, is_retry, outdated_plan, sql_error};
use meridian_kv_api::Locking;
use meridian_plan::ddl::AlteredDomain;
use meridian_plan::{Expr, PlannedStatement};

use crate::activate::not_retryable;
use crate::rows::RowPages;
use crate::{ATTEMPTS_MAX, DdlServices, catalog_error};

/// The check that refuses new NULLs while SET NOT NULL looks for old ones.
fn not_null_check() -> DomainCheck {
    DomainCheck {
        name: "meridian_not_null".to_owned(),
        expr: "(VALUE IS NOT NULL)".to_owned(),
        validated: false,
    }
}

/// Changes a domain outside of transaction blocks.
pub(crate) async fn online(
    services: &DdlServices,
    altered: &AlteredDomain,
    planned: &Arc<PlannedStatement>,
) -> Result<()> {
    let sets_not_null = is_not_null(&altered.after) && !is_not_null(&altered.before);
    let stand_in = not_null_check();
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
    services.unrecorded().change(vec![CatalogChange::ReplaceObject(enforced)]).await?;
    let checked = async {
        let statement = services.reading(planned).await?;
        check(&statement, altered).await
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

/// Looks at all values of the domain.
///
/// # Errors
/// 23514, or 23502 for a NULL that is refused now.
pub(crate) async fn check(statement: &Statement, altered: &AlteredDomain) -> Result<()> {
    for of in &altered.columns {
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
                        return Err(violation(altered, &table.columns[ordinal].name, &table.name));
                    }
                }
            }
        }
    }
    Ok(())
}

async fn meets(statement: &Statement, altered: &AlteredDomain, value: &Datum) -> Result<bool> {
    let row = Row::Values(std::slice::from_ref(value));
    Ok(statement.ctx().value(&altered.condition, row).await?.as_bool() != Some(false))
}

fn violation(altered: &AlteredDomain, column: &str, table: &str) -> SqlError {
    let column = format!("column \"{column}\" of table \"{table}\"");
    if matches!(altered.condition, Expr::IsNull { negated: true, .. }) {
        return SqlError::new(SqlState::NOT_NULL_VIOLATION, format!("{column} contains null values"));
    }
    let message = format!("{column} contains values that violate the new constraint");
    SqlError::new(SqlState::CHECK_VIOLATION, message)
}
