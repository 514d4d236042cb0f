//! Assignments: how values and rows get into variables and their parts.

use std::sync::Arc;

use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_plan::routine::syntax::{Sql, Target};
use meridian_plan::session::SessionStatement;
use meridian_plan::{StatementPlan, VariableType};

use super::sql::Rows;
use super::steps::Run;
use super::variables::{Place, RowValue};

impl Run<'_, '_> {
    /// Gives a row to the variables of INTO: to one record, or field by field.
    pub(super) async fn put_row(&mut self, targets: &[Target], mut row: RowValue) -> Result<()> {
        if let [one] = targets {
            let (place, _) = self.frame.place_and_fields(one)?;
            if self.frame.is_row(place) {
                if let VariableType::Row(fields) = &self.frame.slot(place.slot).ty {
                    self.check_width(fields.len(), &row)?;
                }
                return self.put_whole(place.slot, row).await;
            }
        }
        self.check_width(targets.len(), &row)?;
        for (at, target) in targets.iter().enumerate() {
            let value = row.values.get_mut(at).map(std::mem::take).unwrap_or_default();
            let ty = row.fields.get(at).map_or(DataType::Text, |(_, ty)| ty.clone());
            self.give(target, Assigned::Value(value, ty)).await?;
        }
        Ok(())
    }

    /// Gives the output parameters of a CALL to the variables that were its arguments. `false` for other statements.
    pub(super) async fn put_outputs(&mut self, rows: &Rows) -> Result<bool> {
        let StatementPlan::Session(statement) = &rows.query.1.plan else { return Ok(false) };
        let SessionStatement::Call { targets, .. } = &**statement else { return Ok(false) };
        for ((path, (name, ty)), value) in targets.iter().zip(&*rows.fields).zip(rows.rows.concat()) {
            let path = path.clone().ok_or_else(|| {
                let message = format!(
                    "procedure parameter \"{name}\" is an output parameter but corresponding argument is not writable"
                );
                SqlError::new(SqlState::SYNTAX_ERROR, message)
            })?;
            self.give(&Target { path, subscripts: Vec::new() }, Assigned::Value(value, ty.clone())).await?;
        }
        Ok(true)
    }

    fn check_width(&mut self, targets: usize, row: &RowValue) -> Result<()> {
        let message = "number of source and target fields in assignment does not match";
        let error = || SqlError::new(SqlState::DATATYPE_MISMATCH, message);
        if targets == row.values.len() { Ok(()) } else { self.extra_check("strict_multi_assignment", error) }
    }

    async fn put_whole(&mut self, slot: usize, mut row: RowValue) -> Result<()> {
        let VariableType::Row(fields) = self.frame.slot(slot).ty.clone() else {
            self.frame.set_row(slot, row);
            return Ok(());
        };
        let mut values = Vec::with_capacity(fields.len());
        for (at, (_, ty)) in fields.iter().enumerate() {
            let value = row.values.get_mut(at).map(std::mem::take).unwrap_or_default();
            let from = row.fields.get(at).map_or(DataType::Text, |(_, ty)| ty.clone());
            values.push(self.convert(value, &from, ty).await?);
        }
        self.frame.set_row(slot, RowValue { fields, values });
        Ok(())
    }

    /// What an expression gives to an assignment. A record alone gives its row with the names of its fields.
    pub(super) async fn assigned(&mut self, sql: &Sql) -> Result<Assigned> {
        if let Some(slot) = self.frame.find(&sql.text)
            && let Some(row) = self.frame.row_at(slot)
        {
            return Ok(if self.frame.slot(slot).is_absent {
                Assigned::NullRow(row.clone())
            } else {
                Assigned::Row(row.clone())
            });
        }
        let (value, ty) = self.value(sql).await?;
        Ok(Assigned::Value(value, ty))
    }

    pub(super) async fn give(&mut self, target: &Target, value: Assigned) -> Result<()> {
        let (place, fields) = self.frame.place_and_fields(target)?;
        if fields.is_empty() && target.subscripts.is_empty() {
            return self.put(place, value).await;
        }
        Box::pin(self.give_part(place, fields, &target.subscripts, value.value())).await
    }

    pub(super) async fn put(&mut self, place: Place, value: Assigned) -> Result<()> {
        if !self.frame.is_row(place) {
            let (value, from) = value.value();
            let to = self.frame.type_at(place).unwrap_or(DataType::Text);
            let value = self.convert(value, &from, &to).await?;
            return self.frame.set(place, value);
        }
        let row = match value {
            Assigned::Row(row) => row,
            Assigned::NullRow(row) if self.frame.slot(place.slot).ty == VariableType::Record => {
                self.frame.set_row(place.slot, row);
                self.frame.clear_row(place.slot);
                return Ok(());
            }
            Assigned::NullRow(_) | Assigned::Value(Datum::Null, _) => {
                self.frame.clear_row(place.slot);
                return Ok(());
            }
            Assigned::Value(Datum::Record(values), ty) => {
                let known = values.type_within(&ty).fields();
                let field = |(at, value): (usize, &Datum)| match known.get(at) {
                    Some(f) => (Arc::from(f.name.as_str()), f.ty.clone()),
                    None => (Arc::from(format!("f{}", at + 1)), meridian_datum::natural_type(value)),
                };
                let fields: super::variables::Fields = values.iter().enumerate().map(field).collect();
                let fields = fields.with_collations(known.iter().map(|f| f.collation));
                RowValue { fields, values: values.to_vec() }
            }
            Assigned::Value(..) => {
                let message = "cannot assign non-composite value to a record variable";
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
            }
        };
        self.put_whole(place.slot, row).await
    }
}

/// What is assigned.
pub(super) enum Assigned {
    Value(Datum, DataType),
    Row(RowValue),
    /// NULL with the fields of a row.
    NullRow(RowValue),
}

impl Assigned {
    pub(super) fn value(self) -> (Datum, DataType) {
        match self {
            Assigned::Value(value, ty) => (value, ty),
            Assigned::NullRow(_) => (Datum::Null, DataType::Record),
            Assigned::Row(row) => (Datum::Record(row.values.into()), DataType::Record),
        }
    }
}
