//! The column by which the rows of a REGIONAL BY ROW table lie (docs/decisions/0133).

use meridian_catalog::{ROW_REGION, RowRegion, TableDesc};
use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::DdlBinder;
use crate::bind::definition::Definition;
use crate::ddl::{AlterAction, NewColumn, NewRowRegion};
use crate::expr::Expr;

impl DdlBinder<'_> {
    /// Makes the `named` column of a definition the one that has the regions, and NOT NULL. Without a name, adds the
    /// hidden one.
    pub(super) fn row_region(&mut self, d: &mut Definition, named: Option<&str>) -> Result<NewRowRegion> {
        let Some(name) = named else { return hidden_region(d) };
        let Some(at) = d.columns.iter().position(|c| c.name == name && !c.hidden) else {
            let message = format!("column \"{name}\" named in the locality does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
        };
        check_type(name, &d.columns[at].ty)?;
        d.columns[at].nullable = false;
        let (d, mut inputs) = (&*d, Vec::new());
        let column = &d.columns[at];
        if column.is_virtual {
            return Err(crate::bind::stored::not_on_virtual("regions"));
        }
        if let Some(text) = column.default.as_deref().filter(|_| column.generated) {
            let value = self.with_binder(|b| b.generated_value(text, column, d))?;
            let is_read =
                |at: &usize| value.any(&mut |e| matches!(e, Expr::Column { index, .. } if index == at));
            inputs = (0..d.columns.len()).filter(is_read).collect();
        }
        Ok(NewRowRegion { column: at, inputs })
    }
}

fn hidden_region(d: &mut Definition) -> Result<NewRowRegion> {
    if d.columns.iter().any(|c| c.name == ROW_REGION) {
        let message = format!("column \"{ROW_REGION}\" of relation \"{}\" already exists", d.table);
        return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message)
            .with_hint(format!("To use it for the regions, say REGIONAL BY ROW AS {ROW_REGION}.")));
    }
    // Expressions of indexes are numbered behind all columns.
    let behind = d.columns.len();
    let places = d.indexes.iter_mut().flat_map(|i| &mut i.columns);
    places.filter(|(place, _)| *place >= behind).for_each(|(place, _)| *place += 1);
    d.columns.push(NewColumn {
        nullable: false,
        default: Some("gateway_region()".to_owned()),
        hidden: true,
        ..NewColumn::plain(ROW_REGION.to_owned(), DataType::Text)
    });
    Ok(NewRowRegion { column: behind, inputs: Vec::new() })
}

fn check_type(column: &str, ty: &DataType) -> Result<()> {
    if RowRegion::admits(ty) {
        return Ok(());
    }
    let message = format!("column \"{column}\" is of type {ty}, and cannot name the regions of rows");
    Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message)
        .with_hint("Use a column of type text or varchar."))
}

/// The name of the column that `AS` has named for a table.
pub(super) fn named_region(table: &TableDesc) -> Option<&str> {
    let column = &table.columns[table.region_ordinal()?];
    (!column.hidden).then_some(column.name.as_str())
}

/// Refuses a partition with a hidden region under a table whose rows have no place for it.
pub(super) fn check_hidden_region(parent: &TableDesc) -> Result<()> {
    if parent.row_region.is_some() && named_region(parent).is_none() {
        return Ok(());
    }
    Err(SqlError::unsupported("a partition with a hidden region column that its table lacks")
        .with_hint("Give the partitioned table the same locality, or say REGIONAL BY ROW AS a column."))
}

/// The error for a change that would leave the rows of a table without their regions.
pub(super) fn region_is_needed(table: &TableDesc, column: &str) -> SqlError {
    let message = format!("column \"{column}\" has the regions of the rows of table \"{}\"", table.name);
    SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_hint("Give the table another locality first: ALTER TABLE ... SET LOCALITY ...")
}

/// Refuses the actions of an ALTER TABLE after which the region column could not serve.
pub(super) fn check_region_stays(table: &TableDesc, actions: &[AlterAction]) -> Result<()> {
    let Some(at) = table.region_ordinal() else { return Ok(()) };
    let name = &table.columns[at].name;
    actions.iter().try_for_each(|action| match action {
        AlterAction::DropColumn { column, .. }
        | AlterAction::DropExpression { column }
        | AlterAction::SetNullable { column, nullable: true, .. }
            if *column == at =>
        {
            Err(region_is_needed(table, name))
        }
        AlterAction::SetType { column, ty, .. } if *column == at => check_type(name, ty),
        _ => Ok(()),
    })
}
