//! RETURN, RETURN NEXT and RETURN QUERY.

use std::sync::Arc;

use meridian_catalog::collation::DEFAULT;
use meridian_catalog::{CatalogSnapshot, Returns, with_earlier_fields, with_version};
use meridian_datum::cast::is_no_op;
use meridian_datum::{DataType, Datum, Field, RecordValue, Result, SqlError, SqlState};
use meridian_plan::routine::syntax::Sql;
use meridian_plan::routine::{Routine, Variables, unassigned};

use super::assign::Assigned;
use super::is_void;
use super::plans::{Calls, Form, Usage};
use super::sql::Rows;
use super::steps::{Flow, Run};
use super::variables::{Fields, Held, Place};

impl Run<'_, '_> {
    /// The row of the parameters that go out, as they are now.
    pub(super) async fn outputs(&mut self) -> Result<Vec<Datum>> {
        let routine = self.routine.expect("only routines have parameters");
        self.follow_row_types()?;
        let mut values: Vec<Datum> =
            self.output_slots.iter().map(|&slot| self.frame.value_at(Place { slot, field: None })).collect();
        if self.may_hold_old_rows {
            Box::pin(self.fit_outputs(routine, &mut values)).await?;
        }
        Ok(match values.as_mut_slice() {
            // A function's only parameter is its result. The caller may have defined the columns of a `record`.
            [only] if routine.result == DataType::Record => {
                let row = Assigned::Value(std::mem::take(only), DataType::Record);
                Box::pin(self.result_row(row)).await?
            }
            // The fields of a composite one are the columns.
            [only] if routine.gives_rows() && routine.desc.returns != Returns::Value(DataType::Record) => {
                match only {
                    Datum::Record(fields) => fields.to_vec(),
                    _ => Vec::new(),
                }
            }
            _ => values,
        })
    }

    /// Gives the rows among the output parameters the fields that the caller will read. A function's caller goes on with a
    /// plan that knows the earlier ones. A procedure's caller asks each value for its version.
    async fn fit_outputs(&mut self, routine: &Routine, values: &mut [Datum]) -> Result<()> {
        let declared = Variables::parameters_of(&routine.desc).filter(|p| p.mode.is_output());
        for ((p, slot), value) in declared.zip(self.output_slots.clone()).zip(values) {
            let own = self.frame.slot(slot).held_type();
            let Some(own) = own.filter(|own| p.ty.holds_rows() && !own.is_identical(&p.ty)) else { continue };
            *value = if routine.desc.is_procedure {
                let present = self.host.statement().catalog.present_type(&p.ty);
                with_version(&self.convert(std::mem::take(value), &own, &present).await?, &present)
            } else {
                with_earlier_fields(&self.host.statement().eval, value, &own, &p.ty)?
            };
        }
        Ok(())
    }

    /// Charges rows of the result to the statement's memory.
    pub(super) fn hold(&mut self, rows: &[Vec<Datum>]) -> Result<()> {
        let memory = self.memory.get_or_insert_with(|| self.host.statement().memory.reservation());
        memory.grow(rows.iter().flatten().map(|d| d.heap_size() + size_of::<Datum>()).sum())
    }

    pub(super) async fn return_next(&mut self, value: Option<&Sql>) -> Result<()> {
        let variable = value.and_then(|sql| self.frame.named_by(&sql.text)).map(|slot| self.frame.slot(slot));
        let width = self.routine.map_or(0, |routine| routine.columns.len());
        let mut row = match variable {
            Some(slot) if matches!(slot.held, Held::Row(None)) => return Err(unassigned(&slot.name)),
            _ => self.row_to_return(value).await?,
        };
        // Unlike RETURN, it gives a row of NULLs for NULL.
        if row.is_empty() {
            row.resize(width, Datum::Null);
        }
        self.hold(std::slice::from_ref(&row))?;
        self.rows.push(row);
        Ok(())
    }

    pub(super) async fn returned(&mut self, value: Option<&Sql>) -> Result<Flow> {
        if self.routine.as_ref().is_some_and(|r| r.desc.returns == Returns::Trigger) {
            return self.row_of_trigger(value).await.map(Flow::Return);
        }
        let Some(routine) = self.routine else {
            return match value {
                None => Ok(Flow::Return(Vec::new())),
                Some(_) => Err(cannot_return("RETURN cannot have a parameter in function returning void")),
            };
        };
        if routine.desc.returns_set {
            return match value {
                None => Ok(Flow::Return(Vec::new())),
                Some(_) => Err(cannot_return("RETURN cannot have a parameter in function returning set")
                    .with_hint("Use RETURN NEXT or RETURN QUERY.")),
            };
        }
        if is_void(routine) {
            return match value {
                None => Ok(Flow::Return(vec![Datum::void()])),
                Some(sql) if sql.text.eq_ignore_ascii_case("null") => Ok(Flow::Return(vec![Datum::void()])),
                Some(_) => Err(cannot_return("RETURN cannot have a parameter in function returning void")),
            };
        }
        self.row_to_return(value).await.map(Flow::Return)
    }

    /// The row that RETURN or RETURN NEXT gives. It has no values if it is NULL as a whole.
    async fn row_to_return(&mut self, value: Option<&Sql>) -> Result<Vec<Datum>> {
        let routine = self.routine.expect("only functions return rows");
        let Some(sql) = value else {
            if routine.has_outputs() {
                return self.outputs().await;
            }
            return Err(cannot_return("missing expression of RETURN"));
        };
        if routine.has_outputs() {
            return Err(cannot_return("RETURN cannot have a parameter in function with OUT parameters"));
        }
        if !routine.gives_rows() {
            let planned = self.planned(sql, Usage::Expression)?;
            if let Form::Value(value) = &planned.form
                && value.calls == Calls::Nothing
                && is_no_op(&value.ty, &routine.result)
                && !value.ty.holds_rows()
            {
                return Ok(vec![self.at_once(value)?]);
            }
        }
        let assigned = self.assigned(sql).await?;
        let is_no_row = routine.gives_rows()
            && matches!(&assigned, Assigned::Value(value, _) if !matches!(value, Datum::Record(_)));
        let row = if routine.gives_rows() {
            self.result_row(assigned).await
        } else {
            let (value, from) = assigned.value();
            self.convert(value, &from, &routine.result).await.map(|value| vec![value])
        };
        // PostgreSQL converts the value of RETURN outside all blocks. RETURN itself only asks whether it is a row.
        self.is_result_refused = row.is_err() && !routine.desc.returns_set && !is_no_row;
        row
    }

    /// A row in the columns of the function's result.
    async fn result_row(&mut self, assigned: Assigned) -> Result<Vec<Datum>> {
        let routine = self.routine.expect("only functions return rows");
        let wanted = routine.output_types();
        let (values, fields) = match assigned {
            Assigned::NullRow(_) | Assigned::Value(Datum::Null, _) => return Ok(Vec::new()),
            Assigned::Row(row) if routine.columns.is_empty() => {
                let catalog = &self.host.statement().catalog;
                return Ok(vec![match row.fields.row_type() {
                    Some(_) => row.into_datum(),
                    None => described(catalog, row.values, &row.fields),
                }]);
            }
            Assigned::Value(row @ Datum::Record(_), ty) if routine.columns.is_empty() => {
                return Ok(vec![with_type(&self.host.statement().catalog, row, &ty)]);
            }
            Assigned::Row(row) => (row.values, row.fields),
            Assigned::Value(Datum::Record(values), ty) => (values.to_vec(), Fields::of_value(&values, &ty)),
            Assigned::Value(..) => {
                let message = "cannot return non-composite value from function returning composite type";
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
            }
        };
        if values.len() != wanted.len() {
            return Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                "returned record type does not match expected record type",
            )
            .with_detail(format!(
                "Number of returned columns ({}) does not match expected column count ({}).",
                values.len(),
                wanted.len()
            )));
        }
        // PostgreSQL converts no field here. Earlier releases did, and programs of theirs run under 15.
        if self.profile.postgres_version.is_18() {
            check_types(&fields, &wanted, "returned record type does not match expected record type")?;
        }
        let mut row = Vec::with_capacity(wanted.len());
        for ((value, (_, from)), to) in values.into_iter().zip(fields.iter()).zip(&wanted) {
            row.push(self.convert(value, from, to).await?);
        }
        Ok(row)
    }

    pub(super) async fn return_rows(&mut self, mut rows: Rows) -> Result<()> {
        let Some(routine) = self.routine.filter(|r| r.desc.returns_set) else {
            return Err(cannot_return("cannot use RETURN QUERY in a non-SETOF function"));
        };
        if !rows.has_rows {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "query does not return tuples"));
        }
        let wanted = routine.output_types();
        if rows.fields.len() != wanted.len() {
            let message = "structure of query does not match function result type";
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_detail(format!(
                "Number of returned columns ({}) does not match expected column count ({}).",
                rows.fields.len(),
                wanted.len()
            )));
        }
        check_types(&rows.fields, &wanted, "structure of query does not match function result type")?;
        for (at, ((_, from), to)) in rows.fields.iter().zip(&wanted).enumerate() {
            // The caller relies on the domains, lengths and precisions of the columns, as when it stores the rows.
            let base = to.base();
            let needs_check = to.is_domain() && from != to && !to.is_commit_timestamp();
            let needs_fit = base != base.without_modifier() && !is_no_op(&from.base(), &base);
            let has_other_fields = from.holds_rows() && from == to && !from.is_identical(to);
            if needs_check || needs_fit || has_other_fields || is_named_by(from, to) {
                let to = if needs_fit && !needs_check { &base } else { to };
                for row in &mut rows.rows {
                    row[at] = self.convert(std::mem::take(&mut row[at]), from, to).await?;
                }
            }
        }
        self.hold(&rows.rows)?;
        self.rows.extend(rows.rows);
        Ok(())
    }
}

/// `true` for `regclass` and its like.
pub(super) fn is_name(ty: &DataType) -> bool {
    ty.is_oid_like() && *ty != DataType::Oid
}

/// `true` between `text` and `regclass` or its like. Functions from before release 0.5 may return one for the other.
fn is_named_by(from: &DataType, to: &DataType) -> bool {
    from.base() == DataType::Text && is_name(&to.base()) || is_name(&from.base()) && *to == DataType::Text
}

/// Refuses fields whose types are not those of a function's result.
fn check_types(fields: &Fields, wanted: &[DataType], message: &'static str) -> Result<()> {
    for (((_, from), to), position) in fields.iter().zip(wanted).zip(1..) {
        if !from.same_type(to) && *from != DataType::Unknown && !is_named_by(from, to) {
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_detail(format!(
                "Returned type {from} does not match expected type {to} in column {position}."
            )));
        }
    }
    Ok(())
}

/// A row that leaves a function as `record`, with the names and types that `ty` gives its fields.
pub(super) fn with_type(catalog: &CatalogSnapshot, row: Datum, ty: &DataType) -> Datum {
    match row {
        // The name lets the row follow a later change of its type.
        Datum::Record(values) if ty.is_composite() && ty.oid() != DataType::Record.oid() => {
            Datum::Record(RecordValue::of_type(values.to_vec(), ty.clone()))
        }
        Datum::Record(values) if !ty.fields().is_empty() => {
            described(catalog, values.to_vec(), &Fields::of(ty.fields()))
        }
        other => other,
    }
}

/// A row that knows the names, the types and the collations of its fields.
pub(super) fn described(catalog: &CatalogSnapshot, values: Vec<Datum>, fields: &Fields) -> Datum {
    let field = |((name, ty), collation): (&(Arc<str>, DataType), Option<u32>)| Field {
        collation: collation.or_else(|| Some(catalog.type_collation(ty)).filter(|oid| *oid > DEFAULT)),
        ..Field::new(&**name, ty.of_values())
    };
    let ty = DataType::record_of(fields.iter().zip(fields.collations()).map(field).collect());
    Datum::Record(RecordValue::of_type(values, ty))
}

fn cannot_return(message: &'static str) -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, message)
}
