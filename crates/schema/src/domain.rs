//! ALTER DOMAIN that asks more of the values that are there: writers heed it first, then all columns of the domain are
//! looked at. Where one has a value that does not do, the domain becomes what it was.

use std::sync::Arc;

use meridian_catalog::CatalogChange;
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_exec::Statement;
use meridian_exec::for_schema::Row;
use meridian_kv_api::Locking;
use meridian_plan::ddl::AlteredDomain;
use meridian_plan::{Expr, PlannedStatement};

use crate::DdlServices;
use crate::rows::RowPages;

/// Changes a domain outside of transaction blocks.
pub(crate) async fn online(
    services: &DdlServices,
    altered: &AlteredDomain,
    planned: &Arc<PlannedStatement>,
) -> Result<()> {
    services.change(vec![CatalogChange::ReplaceObject(altered.after.clone())]).await?;
    let checked = async {
        let statement = services.reading(planned).await?;
        check(&statement, altered).await
    };
    if let Err(error) = checked.await {
        // The change must be taken back even if the statement was cancelled.
        services.detached().change(vec![CatalogChange::ReplaceObject(altered.before.clone())]).await?;
        return Err(error);
    }
    Ok(())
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
