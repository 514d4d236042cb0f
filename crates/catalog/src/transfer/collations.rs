//! Tables that are restored into a database with another default collation.
//!
//! Plain keys carry their collators, and stay right. Expressions follow the database, so they may now give other results
//! for the same rows.

use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::choose::Chooser;
use crate::collation::DEFAULT;
use crate::descriptor::{ColumnDesc, IndexDesc, TableDesc};
use crate::ids::{DatabaseId, TableId};
use crate::not_null::NOT_NULL_CHECK;
use crate::partition::{PartitionKey, Strategy};
use crate::snapshot::CatalogSnapshot;

impl Chooser<'_> {
    /// Refuses the keys that the rows may violate in the database, and marks such checks as not valid.
    pub(super) fn check_default_collation(&mut self, into: DatabaseId) -> Result<()> {
        let (old, here) = (self.old, self.now.database_by_id(into).map(|database| database.collation()));
        let made = self.choice.made.iter().filter_map(|id| old.table(TableId(*id)));
        let tables: Vec<_> = made.filter(|table| old.default_collation(table.schema) != here).collect();
        for table in tables {
            if let Some(key) = collated_key(old, table) {
                let message = format!("table \"{}\" is from a database with another collation", table.name);
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message)
                    .with_detail(format!("Its rows may violate {key} here."))
                    .with_hint("Restore it into a database with the locale of the backup."));
            }
            let checks = table.checks.iter().filter(|c| c.validated && !c.name.starts_with(NOT_NULL_CHECK));
            for check in checks.filter(|check| reads_text(old, table, &check.expr)) {
                self.choice.unproven.push(check.oid);
                self.choice.notices.push(format!(
                    "check \"{}\" of table \"{}\" is not valid yet: the database has another collation",
                    check.name, table.name
                ));
            }
        }
        Ok(())
    }
}

/// Describes a unique index, an exclusion or a partition key whose verdict depends on the default collation.
fn collated_key(catalog: &CatalogSnapshot, table: &TableDesc) -> Option<String> {
    let is_collated = |index: &&IndexDesc| {
        let mut texts = index.expressions.iter().map(|e| e.text.as_str()).chain(index.predicate.as_deref());
        (index.unique || index.excluded.is_some()) && texts.any(|text| reads_text(catalog, table, text))
    };
    if let Some(index) = table.indexes.iter().find(is_collated) {
        return Some(format!("index \"{}\"", index.name));
    }
    let partitioning = table.partitioning.as_ref()?;
    let is_collated = |key: &PartitionKey| match key {
        PartitionKey::Column(id) => {
            partitioning.strategy == Strategy::Range
                && table.columns.iter().any(|column| column.id == *id && has_text(catalog, table, column))
        }
        PartitionKey::Expression { text, .. } => reads_text(catalog, table, text),
    };
    partitioning.keys.iter().any(is_collated).then(|| "the bounds of its partitions".to_owned())
}

/// `true` if an expression may name a column with text in the default collation.
fn reads_text(catalog: &CatalogSnapshot, table: &TableDesc, expr: &str) -> bool {
    table.columns.iter().any(|column| has_text(catalog, table, column) && may_name(expr, column))
}

/// `true` if an expression has the column's name as a word.
pub(super) fn may_name(expr: &str, column: &ColumnDesc) -> bool {
    let is_in_word = |c: char| c.is_alphanumeric() || c == '_';
    let name = column.name.replace('"', "\"\"");
    expr.match_indices(&name)
        .any(|(at, _)| !expr[..at].ends_with(is_in_word) && !expr[at + name.len()..].starts_with(is_in_word))
}

fn has_text(catalog: &CatalogSnapshot, table: &TableDesc, column: &ColumnDesc) -> bool {
    let base = column.ty.base();
    catalog.column_collation(&table.notes, column.id, &column.ty) == DEFAULT
        || matches!(base, DataType::Json | DataType::Jsonb)
        || !base.fields().is_empty()
}
