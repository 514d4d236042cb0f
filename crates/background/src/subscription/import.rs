//! The subscription of `meridian import`, whose tables are the publisher's in all respects.
//!
//! It writes under `import_rows`, so none of the tables' triggers and functions run with its owner's privileges.

use meridian_catalog::{Authority, CatalogSnapshot, Subscription, TableDesc, TableRef};
use meridian_publisher::IMPORT_PREFIX;

/// The settings of its session. A node of an older release would not know the first, so no statement is sent to one.
pub(super) const SETTINGS: [(&str, &str); 2] = [("import_rows", "on"), ("send_statements", "off")];

/// `true` for a superuser's subscription with the name of an import.
pub(super) fn is_import(subscription: &Subscription, catalog: &CatalogSnapshot) -> bool {
    subscription.name.starts_with(IMPORT_PREFIX)
        && subscription
            .owner_in(catalog)
            .is_ok_and(|owner| Authority::of(catalog, owner, "", true).is_superuser())
}

/// `true` if rows with so many columns leave one to its default, which is code of the table's owner.
pub(super) fn runs_defaults(table: &TableDesc, sent: usize) -> bool {
    let written = table.columns.iter().filter(|c| !c.generated && !c.hidden);
    sent < written.count()
}

/// Counts the names in a list of columns.
pub(super) fn count_columns(list: &str) -> usize {
    let commas: usize = list.split('"').step_by(2).map(|unquoted| unquoted.matches(',').count()).sum();
    commas + usize::from(!list.is_empty())
}

/// `true` if a foreign key could refuse a TRUNCATE of these tables. The publisher has emptied the referencing table too,
/// but its stream lacks unlogged and partitioned tables, and those that were copied later.
pub(super) fn is_referenced(catalog: &CatalogSnapshot, tables: &[TableRef]) -> bool {
    let is_outside = |child: &TableRef| tables.iter().all(|table| table.id != child.id);
    tables.iter().flat_map(|table| catalog.keys_to_rows(table)).any(|(child, _)| is_outside(child))
}
