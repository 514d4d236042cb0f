//! The refusal of a schema change while a cursor or a running query of the same transaction uses its object.

use meridian_catalog::{CatalogSnapshot, Object, TableId, TableRef, TypeDesc, TypeKind};
use meridian_datum::{SqlError, SqlState};
use meridian_plan::PlannedStatement;
use meridian_plan::ddl::{AlterAction, Ddl};

use crate::run::portals::Portals;
use crate::txn::Txn;

/// Fails with 55006 if the change would take a table or a field away from under a plan.
pub(crate) fn check_unused(
    catalog: &CatalogSnapshot,
    txn: &Txn,
    portals: &Portals,
    ddl: &Ddl,
) -> Result<(), SqlError> {
    let cursors = || portals.all().filter_map(|(_, portal)| portal.open_plan());
    let keeps_row_types =
        matches!(ddl, Ddl::Truncate { .. } | Ddl::CreateIndex { .. } | Ddl::DropIndex { .. });
    let uses = |planned: &PlannedStatement, table: TableId| {
        planned.uses.contains(&table.into())
            && !(keeps_row_types && planned.only_types.contains(&table.into()))
    };
    // A query may route rows to any partition of its table.
    let parent = |id: &TableId| Some(catalog.table(*id)?.partition.as_ref()?.parent);
    let is_used = |table: &&TableRef| {
        let mut queries = txn.open().into_iter().flat_map(|t| t.calls.waiting_plans());
        cursors().any(|planned| uses(planned, table.id))
            || queries
                .any(|planned| std::iter::successors(Some(table.id), parent).any(|id| uses(planned, id)))
    };
    let (what, tables) = tables_to_itself(ddl);
    if let Some(table) = tables.into_iter().find(is_used) {
        return Err(in_use(what, &table.name));
    }
    // A cursor keeps its plan, but the functions that it calls are planned at the fetch.
    for ty in reshaped_types(catalog, ddl) {
        let users = catalog.with_dependents([ty.head.id.0]);
        if cursors().any(|planned| planned.uses.iter().any(|id| users.contains(&id.0))) {
            return Err(in_use("ALTER TYPE", &ty.head.name));
        }
    }
    Ok(())
}

fn in_use(what: &str, name: &str) -> SqlError {
    let message =
        format!("cannot {what} \"{name}\" because it is being used by active queries in this session");
    SqlError::new(SqlState::OBJECT_IN_USE, message)
}

/// The composite types of which the change drops or retypes a field.
fn reshaped_types<'a>(catalog: &CatalogSnapshot, ddl: &'a Ddl) -> Vec<&'a TypeDesc> {
    let fields = |ty: &TypeDesc| match &ty.kind {
        TypeKind::Composite(own) => own.numbers().zip(own.fields.iter().map(|f| f.ty.oid())).collect(),
        _ => Vec::new(),
    };
    match ddl {
        Ddl::Several(changes) => changes.iter().flat_map(|change| reshaped_types(catalog, change)).collect(),
        Ddl::ReplaceObject(Object::Type(new)) => match catalog.object(new.head.id) {
            Some(Object::Type(old)) if !fields(new).starts_with(&fields(old)) => vec![new],
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

/// The tables that a change must not find in use, and the words that say what it does. Names may change under a cursor.
fn tables_to_itself(ddl: &Ddl) -> (&'static str, Vec<&TableRef>) {
    match ddl {
        Ddl::Several(changes) => {
            let tables = changes.iter().flat_map(|change| tables_to_itself(change).1);
            ("ALTER TABLE", tables.collect())
        }
        Ddl::Truncate { tables, .. } => ("TRUNCATE", tables.iter().collect()),
        Ddl::Drop(dropped) => ("DROP TABLE", dropped.tables.iter().collect()),
        Ddl::DropIndex { indexes } => ("DROP INDEX", indexes.iter().map(|(table, _)| table).collect()),
        Ddl::CreateIndex { table, .. } => ("CREATE INDEX", vec![table]),
        Ddl::AlterTable { table, actions } => {
            let is_name = |action: &AlterAction| {
                matches!(
                    action,
                    AlterAction::RenameTable { .. }
                        | AlterAction::RenameColumn { .. }
                        | AlterAction::RenameConstraint { .. }
                        | AlterAction::SetSchema { .. }
                )
            };
            let table = (!actions.iter().all(is_name)).then_some(table);
            ("ALTER TABLE", table.into_iter().collect())
        }
        _ => ("", Vec::new()),
    }
}
