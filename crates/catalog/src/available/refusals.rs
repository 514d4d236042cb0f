//! Definitions and changes that an available table cannot have. Descriptors are checked, and not statements, so that
//! the rules cover every way to a definition.

use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::MergeRule;
use crate::collation::DEFAULT;
use crate::{CatalogSnapshot, ColumnDesc, SchemaId, TableDesc, TableId};

/// The collations that sort by bytes.
const BYTE_ORDERS: [&str; 3] = ["C", "POSIX", "ucs_basic"];

fn refused(what: &str) -> SqlError {
    SqlError::unsupported(format!("an available table {what}"))
}

impl CatalogSnapshot {
    /// Checks a new table, or the next version of one.
    ///
    /// # Errors
    /// 0A000 for what merging cannot keep, and 42P16 or 42804 for a rule that does not fit its column.
    pub fn check_available(&self, old: Option<&TableDesc>, table: &TableDesc) -> Result<()> {
        let is_available = table.is_available();
        let was_available = old.is_some_and(TableDesc::is_available);
        let differs =
            |id: TableId| id != table.id && self.table(id).is_some_and(|t| t.is_available() != is_available);
        let changes_kind = old.is_some() && is_available != was_available;
        if table.enforced_keys().any(|key| differs(key.parent))
            || changes_kind && self.keys_to_rows(table).iter().any(|(child, _)| differs(child.id))
        {
            return Err(SqlError::unsupported(
                "a foreign key between an available table and an ordinary one",
            ));
        }
        if table.interleave.is_some_and(|i| is_available || differs(i.parent))
            || changes_kind && self.children(table.id).next().is_some()
            || is_available && old.unwrap_or(table).family().is_some()
        {
            return Err(refused("with interleaving"));
        }
        if table.notes.lineage.parents.iter().any(|parent| is_available || differs(*parent))
            || changes_kind && self.has_heirs(table.id)
        {
            return Err(refused("with inheritance"));
        }
        table.columns.iter().try_for_each(|column| self.check_rule(table, column))?;
        if !is_available {
            return Ok(());
        }
        // A table of an earlier release keeps such a rule, and can still be altered.
        for column in table.columns.iter().filter(|c| old.is_none_or(|old| old.merge_rule(c.id).is_none())) {
            if matches!(table.merge_rule(column.id), Some(MergeRule::Max | MergeRule::Min))
                && !self.fields_sort_by_bytes(table.schema, &column.ty)
            {
                return Err(SqlError::unsupported(format!(
                    "MERGE MAX or MIN of column \"{}\", whose text fields lack COLLATE \"C\",",
                    column.name
                )));
            }
        }
        if let Some(old) = old.filter(|_| was_available) {
            check_change(old, table)?;
        }
        let faults = [
            (table.schema == SchemaId::TEMPORARY, "that is temporary"),
            (table.partition.is_some() || table.partitioning.is_some(), "with partitions"),
            (table.key_index().is_none(), "without a primary key"),
            (table.hides_key() || table.row_region.is_some(), "with a region for each row"),
            (self.super_region_of(table).is_some(), "in a super region"),
        ];
        faults.into_iter().find(|(is, _)| *is).map_or(Ok(()), |(_, what)| Err(refused(what)))
    }

    fn check_rule(&self, table: &TableDesc, column: &ColumnDesc) -> Result<()> {
        let Some(rule) = table.merge_rule(column.id) else { return Ok(()) };
        let needs = |state, what: &str| {
            Err(SqlError::new(
                state,
                format!("MERGE {} of column \"{}\" needs {what}", rule.word(), column.name),
            ))
        };
        let (invalid, mismatch) = (SqlState::INVALID_TABLE_DEFINITION, SqlState::DATATYPE_MISMATCH);
        let ty = column.ty.base();
        match rule {
            _ if !table.is_available() => needs(invalid, "a table with LOCALITY AVAILABLE"),
            _ if column.generated => needs(invalid, "a column that is not generated"),
            _ if table.primary.columns.iter().any(|key| key.column == column.id) => {
                needs(invalid, "a column outside the primary key")
            }
            MergeRule::Counter if !ty.is_integer() && !matches!(ty, DataType::Numeric(_)) => {
                needs(mismatch, "an integer or numeric type")
            }
            MergeRule::Counter if column.nullable => needs(invalid, "NOT NULL"),
            MergeRule::Set if !ty.is_array() => needs(mismatch, "an array type"),
            MergeRule::Siblings if ty.is_array() => needs(mismatch, "a type that is no array"),
            MergeRule::Max | MergeRule::Min | MergeRule::Set if !ty.is_comparable() => {
                needs(mismatch, "a type with an order")
            }
            MergeRule::Max | MergeRule::Min if !self.sorts_by_bytes(table, column) => {
                needs(SqlState::FEATURE_NOT_SUPPORTED, "COLLATE \"C\"")
            }
            _ => Ok(()),
        }
    }

    /// `true` unless a composite type has a field, at any depth, that sorts in the order of a language.
    fn fields_sort_by_bytes(&self, schema: SchemaId, ty: &DataType) -> bool {
        let ty = ty.base();
        let row = ty.element().unwrap_or(ty);
        row.fields().iter().all(|field| {
            match field.collation.unwrap_or_else(|| self.type_collation(&field.ty)) {
                0 => self.fields_sort_by_bytes(schema, &field.ty),
                DEFAULT => self.default_collation(schema).is_none_or(|c| c.collator.is_none()),
                oid => self.collation(oid).is_some_and(|(name, _)| BYTE_ORDERS.contains(&name)),
            }
        })
    }

    /// The order of a language may differ between the builds of two copies.
    fn sorts_by_bytes(&self, table: &TableDesc, column: &ColumnDesc) -> bool {
        let ty = column.ty.base();
        match table.collation(column.id) {
            _ if !ty.element().unwrap_or(ty).is_string() => true,
            Some(name) => BYTE_ORDERS.contains(&name.as_str()),
            None => {
                !column.ty.is_domain()
                    && self.default_collation(table.schema).is_none_or(|c| c.collator.is_none())
            }
        }
    }
}

/// `true` if every value of `narrow` is a value of `wide` with the same encoding. Writes and siblings then stay valid.
fn is_within(narrow: &DataType, wide: &DataType) -> bool {
    use DataType::{Array, Int2, Int4, Int8, Numeric, Text, Varchar};
    match (narrow, wide) {
        (Int2, Int4 | Int8)
        | (Int4, Int8)
        | (Varchar(_) | Text, Varchar(None) | Text)
        | (Numeric(_), Numeric(None)) => true,
        (Varchar(Some(narrow)), Varchar(Some(wide))) => narrow <= wide,
        (Numeric(Some(narrow)), Numeric(Some(wide))) => {
            narrow.scale == wide.scale && narrow.precision <= wide.precision
        }
        (Array(narrow), Array(wide)) => is_within(narrow, wide),
        _ => narrow == wide,
    }
}

/// Refuses changes that the writes of a cut-off copy could not follow.
fn check_change(old: &TableDesc, new: &TableDesc) -> Result<()> {
    let changed = |what: &str| Err(SqlError::unsupported(format!("changing {what} of an available table")));
    if old.primary.oid != new.primary.oid {
        return changed("the primary key");
    }
    for before in &old.columns {
        let Some(after) = new.columns.iter().find(|column| column.id == before.id) else { continue };
        let has_function = matches!(new.merge_rule(before.id), Some(MergeRule::Using(_)));
        if !is_within(&before.ty, &after.ty) || has_function && !before.ty.same_type(&after.ty) {
            let hint = "An integer, numeric or varchar column can only become wider.";
            return changed("a column's type").map_err(|error| error.with_hint(hint));
        }
        if old.merge_rule(before.id).unwrap_or_default() != new.merge_rule(before.id).unwrap_or_default() {
            return changed("a merge rule");
        }
    }
    Ok(())
}
