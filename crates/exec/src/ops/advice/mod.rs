//! `meridian.locality_advice`: the statements after which a tenant's transaction writes one shard.
//!
//! `tenants` finds the families that a schema suggests, by its foreign keys and its `names`. `joins` has the statements
//! that form them, and `shared` those for the rows and sequences that all tenants use. `habits` has what the
//! application's statements rely on, which no step may take away.
//!
//! Invariant: the role can run the statements in their order. While the tables' counts stay, none is listed afterwards.

mod habits;
mod joins;
mod names;
mod shared;
mod tenants;

use meridian_catalog::{
    Authority, CatalogSnapshot, ColumnId, Part, Privileges, SchemaId, TableDesc, quote_ident,
};
use meridian_datum::{Datum, Result};
use meridian_types::Gate;

use self::habits::Habits;
use super::cluster::{int, text};
use crate::context::Statement;
use crate::monitors::Sums;

struct Step {
    table: String,
    statement: String,
    reason: String,
    price: String,
}

/// The tables of the session's database, and the counts of their use.
struct Survey<'a> {
    stmt: &'a Statement,
    catalog: &'a CatalogSnapshot,
    who: Authority,
    sums: &'a Sums,
    habits: Habits,
    /// In order of id.
    tables: Vec<&'a TableDesc>,
}

impl Survey<'_> {
    /// The sum of these columns of `pg_stat_all_tables`.
    fn count(&self, table: &TableDesc, columns: &[&str]) -> i64 {
        columns
            .iter()
            .filter_map(|column| self.sums.of_table(self.stmt, table.id.0, column)?.expect_int())
            .sum()
    }

    fn rows(&self, table: &TableDesc) -> i64 {
        self.count(table, &["n_live_tup"])
    }

    fn may_in(&self, schema: SchemaId, privilege: Privileges) -> bool {
        self.who.may(self.catalog, meridian_catalog::ObjectId(schema.0), Part::Whole).has(privilege)
    }

    fn may_alter(&self, table: &TableDesc) -> bool {
        self.who.owns(self.catalog, table.id.into()) && self.may_in(table.schema, Privileges::USAGE)
    }

    fn is_nested_or_parent(&self, table: &TableDesc) -> bool {
        table.interleave.is_some() || self.catalog.children(table.id).next().is_some()
    }

    fn qualified(&self, schema: SchemaId, name: &str) -> String {
        let schema = self.catalog.schema_by_id(schema).map_or("", |schema| schema.name.as_str());
        format!("{}.{}", quote_ident(schema), quote_ident(name))
    }

    fn name(&self, table: &TableDesc) -> String {
        self.qualified(table.schema, &table.name)
    }

    fn alter(&self, table: &TableDesc, action: &str, reason: &str, price: &str) -> Step {
        Step::new(&table.name, format!("ALTER TABLE {} {action}", self.name(table)), reason, price)
    }
}

impl Step {
    fn new(table: &str, statement: String, reason: &str, price: &str) -> Step {
        Step { table: table.to_owned(), statement, reason: reason.to_owned(), price: price.to_owned() }
    }
}

fn key_of(table: &TableDesc) -> Vec<ColumnId> {
    table.primary.columns.iter().map(|part| part.column).collect()
}

fn column_list(table: &TableDesc, columns: &[ColumnId]) -> String {
    let names: Vec<String> =
        columns.iter().map(|id| quote_ident(&table.part_name(table.ordinal(*id)))).collect();
    names.join(", ")
}

/// The tenant's columns, and then the others of `columns`.
fn tenant_first(tenant: &[ColumnId], columns: &[ColumnId]) -> Vec<ColumnId> {
    tenant.iter().chain(columns.iter().filter(|id| !tenant.contains(id))).copied().collect()
}

pub(super) async fn rows(stmt: &Statement) -> Result<Vec<Vec<Datum>>> {
    let catalog = &*stmt.catalog;
    let database = catalog.database(stmt.session.database()).filter(|_| catalog.has(Gate::Families));
    let Some(database) = database else { return Ok(Vec::new()) };
    let sums = Sums::of(stmt).await?;
    let mut tables: Vec<&TableDesc> = catalog.database_tables(database.id).map(|table| &**table).collect();
    tables.retain(|table| !table.id.is_temporary() && table.materialized.is_none());
    tables.sort_by_key(|table| table.id);
    let habits = Habits::of(stmt, database.id, &tables).await?;
    let survey = Survey { stmt, catalog, who: stmt.authority(), sums, habits, tables };
    let layout = tenants::find(&survey)?;
    let steps = match layout.rivals.is_empty() {
        // The cheap steps come first, and spare the rewrites some indexes.
        true => shared::steps(&survey, &layout).into_iter().chain(joins::steps(&survey, &layout)).collect(),
        false => joins::questions(&survey, &layout.rivals),
    };
    let row = |(number, step): (u64, Step)| {
        vec![int(number), text(step.table), text(step.statement), text(step.reason), text(step.price)]
    };
    Ok((1..).zip(steps).map(row).collect())
}
