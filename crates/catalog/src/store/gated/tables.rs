//! Keeps the tables and domains of PostgreSQL 16 to 18 out of the catalog until [`Gate::Sql4`] opens. Older nodes would
//! drop their new fields, and then store a virtual column or enforce a constraint that is not enforced.
//!
//! [`Gate::Sql4`]: meridian_types::Gate::Sql4

use super::{CatalogChange, CatalogError, Descriptor};
use crate::{Excluded, Object, TableDesc};

pub(super) fn refuse_later_tables(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    let feature = |change: &CatalogChange| {
        if let CatalogChange::SetJob(job) = change {
            return in_table(&job.transition.as_ref()?.after);
        }
        match change.descriptor()?.1? {
            Descriptor::Table(table) => in_table(&table),
            Descriptor::Object(Object::Statistics(s)) => {
                (s.target.is_some() || !s.expressions.is_empty()).then_some("this statistics object")
            }
            Descriptor::Object(Object::Type(ty)) => {
                ty.domain()?.not_null_name.as_ref().map(|_| NAMED_NOT_NULL)
            }
            _ => None,
        }
    };
    changes.iter().find_map(feature).map_or(Ok(()), |feature| Err(CatalogError::Gated { feature }))
}

const NAMED_NOT_NULL: &str = "NOT NULL as a constraint of its own";

fn in_table(table: &TableDesc) -> Option<&'static str> {
    let features = [
        (table.has_virtual_columns(), "a virtual generated column"),
        (
            table.indexes.iter().any(|i| matches!(i.excluded, Some(Excluded::DuplicateKey(_)))),
            "a deferrable primary key",
        ),
        (table.columns.iter().any(|c| c.not_null.is_some()), NAMED_NOT_NULL),
        (
            table.checks.iter().any(|c| !c.enforced) || table.foreign_keys.iter().any(|k| !k.enforced),
            "NOT ENFORCED",
        ),
        (
            table.indexes.iter().any(|i| i.is_temporal()) || table.foreign_keys.iter().any(|k| k.has_period),
            "a temporal key",
        ),
        (
            table.partitioning.is_some()
                && table.indexes.iter().any(|i| i.excluded.is_some() && !i.is_shown_unique()),
            "EXCLUDE on a partitioned table",
        ),
    ];
    let own = features.into_iter().find_map(|(is_there, feature)| is_there.then_some(feature));
    own.or_else(|| in_table(&table.successor.as_ref()?.table))
}
