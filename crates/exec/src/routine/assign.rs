//! Assignments: how values and rows get into variables and their parts.

use meridian_datum::{DataType, Datum, Field, RecordValue, Result, SqlError, SqlState};
use meridian_plan::routine::syntax::{Sql, Target};
use meridian_plan::session::SessionStatement;
use meridian_plan::{StatementPlan, VariableType};

use super::plans::{Form, Usage};
use super::sql::Rows;
use super::steps::Run;
use super::variables::{Fields, Place, RowValue};

impl Run<'_, '_> {
    /// Gives a row to the variables of INTO: to one record, or field by field.
    pub(super) async fn put_row(&mut self, targets: &[Target], row: RowValue) -> Result<()> {
        self.follow_row_types()?;
        let mut row = self.reshaped_row(row);
        if let [one] = targets {
            let (place, deeper) = self.frame.place_and_fields(one)?;
            if self.frame.is_row(place) {
                if let VariableType::Row(fields) = &self.frame.slot(place.slot).ty {
                    self.check_width(fields.len(), &row)?;
                }
                return self.put_whole(place.slot, row).await;
            }
            let is_whole = place.field.is_none() && deeper.is_empty() && one.subscripts.is_empty();
            if is_whole
                && let Some(ty @ DataType::User(_)) = self.frame.declared_at(place)
                && ty.base().is_composite()
                && !row.fields.is_one_row()
            {
                return Box::pin(self.put_composite(place, &ty, row)).await;
            }
        }
        self.check_width(targets.len(), &row)?;
        for (at, target) in targets.iter().enumerate() {
            let value = row.values.get_mut(at).map(std::mem::take).unwrap_or_default();
            // A variable's domain checks even a value of that domain, which is NULL if there was no row.
            let ty = row.fields.get(at).map_or(DataType::Text, |(_, ty)| ty.of_values());
            self.give(target, Assigned::Value(value, ty)).await?;
        }
        Ok(())
    }

    /// Gives the output parameters of a CALL to the variables that were its arguments. `false` for other statements.
    pub(super) async fn put_outputs(&mut self, rows: &Rows) -> Result<bool> {
        let StatementPlan::Session(statement) = &rows.query.1.plan else { return Ok(false) };
        let SessionStatement::Call { targets, .. } = &**statement else { return Ok(false) };
        for ((path, (name, ty)), value) in targets.iter().zip(&*rows.fields).zip(rows.rows.concat()) {
            let path = path.clone().ok_or_else(|| not_writable(name))?;
            self.give(&Target { path, subscripts: Vec::new() }, Assigned::Value(value, ty.clone())).await?;
        }
        Ok(true)
    }

    /// Refuses a CALL, before it runs, if an output parameter has no variable.
    pub(super) fn check_outputs(&mut self, call: &Sql) -> Result<()> {
        let planned = self.planned(call, Usage::Statement)?;
        if let Form::Statement(query) = &planned.form
            && let StatementPlan::Session(statement) = &query.planned.plan
            && let SessionStatement::Call { targets, .. } = &**statement
            && let Some((_, (name, _))) = targets.iter().zip(&*query.fields).find(|(path, _)| path.is_none())
        {
            return Err(not_writable(name));
        }
        Ok(())
    }

    /// Gives a row, field by field, to a variable that holds it as one value: an output parameter, or one of a domain.
    async fn put_composite(&mut self, place: Place, ty: &DataType, row: RowValue) -> Result<()> {
        let base = ty.base();
        self.check_width(base.fields().len(), &row)?;
        let values = self.converted_row(row, &Fields::of(base.fields())).await?;
        self.put(place, Assigned::Value(Datum::Record(RecordValue::of_type(values, base.clone())), base))
            .await
    }

    /// The values of a row in the types of `fields`. Missing ones are NULL, and further ones are left out.
    async fn converted_row(&mut self, mut row: RowValue, fields: &Fields) -> Result<Vec<Datum>> {
        let mut values = Vec::with_capacity(fields.len());
        for (at, (_, ty)) in fields.iter().enumerate() {
            let value = row.values.get_mut(at).map(std::mem::take).unwrap_or_default();
            let from = row.fields.get(at).map_or(DataType::Text, |(_, ty)| ty.clone());
            values.push(self.convert(value, &from, ty).await?);
        }
        Ok(values)
    }

    fn check_width(&mut self, targets: usize, row: &RowValue) -> Result<()> {
        let message = "number of source and target fields in assignment does not match";
        let error = || SqlError::new(SqlState::DATATYPE_MISMATCH, message);
        if targets == row.values.len() { Ok(()) } else { self.extra_check("strict_multi_assignment", error) }
    }

    async fn put_whole(&mut self, slot: usize, row: RowValue) -> Result<()> {
        self.frame.slot(slot).check_assignment(false)?;
        let VariableType::Row(fields) = self.frame.slot(slot).ty.clone() else {
            self.frame.set_row(slot, row);
            return Ok(());
        };
        let values = self.converted_row(row, &fields).await?;
        self.frame.set_row(slot, RowValue { fields, values });
        Ok(())
    }

    /// What an expression gives to an assignment. A record alone gives its row with the names of its fields.
    pub(super) async fn assigned(&mut self, sql: &Sql) -> Result<Assigned> {
        self.follow_row_types()?;
        if let Some(slot) = self.frame.named_by(&sql.text)
            && let Some(row) = self.frame.row_at(slot)
        {
            return Ok(if self.frame.slot(slot).is_absent {
                Assigned::NullRow(row.clone())
            } else {
                Assigned::Row(row.clone())
            });
        }
        let planned = self.planned(sql, Usage::Expression)?;
        let (value, ty) = self.value_by(&planned).await?;
        if let (Datum::Record(values), DataType::Record) = (&value, &ty)
            && let Form::Value(planned) = &planned.form
            && let Some(fields) = &planned.row
        {
            return Ok(Assigned::Row(RowValue { fields: fields.clone(), values: values.to_vec() }));
        }
        Ok(Assigned::Value(value, ty))
    }

    pub(super) async fn give(&mut self, target: &Target, value: Assigned) -> Result<()> {
        self.follow_row_types()?;
        let (place, fields) = self.frame.place_and_fields(target)?;
        if fields.is_empty() && target.subscripts.is_empty() {
            return self.put(place, value).await;
        }
        if self.frame.slot(place.slot).retyped(place.field).is_some() {
            let what = "assigning to a part of a value from before a field's change of type";
            return Err(SqlError::unsupported(what).with_hint("Assign the whole variable first."));
        }
        self.partly_assigned = Some(place.slot);
        let done = Box::pin(self.give_part(place, fields, &target.subscripts, value.value())).await;
        self.partly_assigned = None;
        done
    }

    pub(super) async fn put(&mut self, place: Place, value: Assigned) -> Result<()> {
        if !self.frame.is_row(place) {
            let (value, from) = value.value();
            let to = self.frame.declared_at(place).unwrap_or(DataType::Text);
            // An output parameter takes a row of another width, as a row variable does.
            if let (Datum::Record(values), DataType::Record, None) = (&value, &from, place.field)
                && to.base().is_composite()
                && values.len() != to.base().fields().len()
            {
                let row = self.reshaped_row(RowValue::of(values, &from));
                return Box::pin(self.put_composite(place, &to, row)).await;
            }
            let value = self.convert(value, &from, &to).await?;
            return self.frame.set(place, value);
        }
        let is_null = matches!(value, Assigned::NullRow(_) | Assigned::Value(Datum::Null, _));
        self.frame.slot(place.slot).check_assignment(is_null)?;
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
            Assigned::Value(Datum::Record(values), ty) => RowValue::of(&values, &ty),
            Assigned::Value(Datum::Text(text), from)
                if self.frame.slot(place.slot).ty != VariableType::Record =>
            {
                let VariableType::Row(fields) = &self.frame.slot(place.slot).ty else {
                    return Err(SqlError::internal("a variable with fields is a row or a record"));
                };
                let ty = DataType::record_of(
                    fields.iter().map(|(name, ty)| Field::new(&**name, ty.base())).collect(),
                );
                let Datum::Record(values) = self.convert(Datum::Text(text), &from, &ty).await? else {
                    return Err(SqlError::internal("the text of a row is a row"));
                };
                RowValue { fields: Fields::of(ty.fields()), values: values.to_vec() }
            }
            Assigned::Value(..) => {
                let message = "cannot assign non-composite value to a record variable";
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
            }
        };
        self.put_whole(place.slot, self.reshaped_row(row)).await
    }
}

fn not_writable(parameter: &str) -> SqlError {
    let message = format!(
        "procedure parameter \"{parameter}\" is an output parameter but corresponding argument is not writable"
    );
    SqlError::new(SqlState::SYNTAX_ERROR, message)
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
            Assigned::Row(row) => (row.into_datum(), DataType::Record),
        }
    }
}
