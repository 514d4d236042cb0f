//! Records of a COPY with `DEFAULT` or `ON_ERROR ignore`. Each is converted as a whole before it joins the batch.

use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState, cast, parse_text};
use meridian_plan::ddl::{CopySkipping, CopyVerbosity};
use meridian_plan::routine::syntax::Level;

use super::input::{Parts, bad_format};
use super::origin::{at_field, shown};
use super::record::Fields;
use crate::context::Statement;
use crate::eval::Row;

/// A value that its column's type refuses: the index of the field, and the error.
type Refusal = (usize, SqlError);

/// Converts records, and counts those that it skips.
#[derive(Default)]
pub(super) struct Converter {
    skipped: u64,
}

impl Converter {
    /// The received row for the fields of a line; `None` if it is skipped.
    pub(super) async fn row(
        &mut self,
        stmt: &Statement,
        p: &Parts<'_>,
        fields: &Fields,
        line: u64,
    ) -> Result<Option<Vec<Datum>>> {
        let (at, error) = match convert(stmt, p, fields).await? {
            Ok(row) => return Ok(Some(row)),
            Err(refusal) => refusal,
        };
        let table = &p.insert.table;
        let (name, field) = (&table.columns[p.columns[at]].name, fields.get_forced(at, None, p.format)?);
        let located = |error: SqlError| error.with_context(|| at_field(&table.name, line, name, field));
        let Some(CopySkipping { limit, verbosity }) = p.format.skipping.filter(|_| is_of_value(&error))
        else {
            return Err(located(error));
        };
        self.skipped += 1;
        if verbosity == CopyVerbosity::Verbose {
            let value =
                field.map_or("null input".to_owned(), |text| format!("\"{}\"", shown(text.as_bytes())));
            let place = format!("line {line} for column \"{name}\"");
            tell(stmt, format!("skipping row due to data type incompatibility at {place}: {value}"));
        }
        if let Some(limit) = limit.filter(|limit| self.skipped > *limit) {
            let message =
                format!("skipped more than REJECT_LIMIT ({limit}) rows due to data type incompatibility");
            return Err(located(SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)));
        }
        Ok(None)
    }

    /// Tells the client how many rows were skipped.
    pub(super) fn report(&self, stmt: &Statement, skipping: Option<CopySkipping>) {
        if self.skipped > 0 && skipping.is_some_and(|skipping| skipping.verbosity != CopyVerbosity::Silent) {
            let rows = if self.skipped == 1 { "row was" } else { "rows were" };
            tell(stmt, format!("{} {rows} skipped due to data type incompatibility", self.skipped));
        }
    }
}

fn tell(stmt: &Statement, message: String) {
    stmt.session.tell(Level::Notice, SqlError::new(SqlState::SUCCESSFUL_COMPLETION, message));
}

/// `false` for a cancellation, a lack of memory and other errors that do not depend on the value.
fn is_of_value(error: &SqlError) -> bool {
    ["22", "23", "3F", "42", "54"].iter().any(|class| error.state.code().starts_with(class))
}

/// The values of the fields, followed by their flags if the COPY has `DEFAULT`.
async fn convert(stmt: &Statement, p: &Parts<'_>, fields: &Fields) -> Result<Result<Vec<Datum>, Refusal>> {
    let table = &p.insert.table;
    let mut row = Vec::with_capacity(2 * p.columns.len());
    for (at, ordinal) in p.columns.iter().enumerate() {
        let column = &table.columns[*ordinal];
        if at >= fields.len() {
            return Err(bad_format(format!("missing data for column \"{}\"", column.name)));
        }
        if fields.is_default(at) && !p.format.has_default[at] {
            return Err(bad_format("unexpected default marker in COPY data".to_owned())
                .with_detail(format!("Column \"{}\" has no default value.", column.name)));
        }
        let text = fields.get_forced(at, None, p.format)?.filter(|_| !fields.is_default(at));
        match text.map_or(Ok(Datum::Null), |text| parse(stmt, text, &column.ty.base())) {
            Ok(value) => row.push(value),
            Err(error) => return Ok(Err((at, error))),
        }
    }
    if p.format.default.is_some() {
        row.extend((0..p.columns.len()).map(|at| Datum::Bool(fields.is_default(at))));
    }
    // The constraints of a domain are part of its input, so a row that violates one is skipped too.
    for (at, ordinal) in p.columns.iter().enumerate() {
        let ty = &table.columns[*ordinal].ty;
        if p.format.skipping.is_none()
            || fields.is_default(at)
            || !(ty.is_domain() || ty.user_type().is_some())
        {
            continue;
        }
        let (ctx, checked) = (stmt.ctx(), &p.row[*ordinal]);
        let resolved = ctx.resolve_row([checked], Row::Values(&row)).await?;
        if let Err(error) = ctx.scope_with(&resolved).datum(checked, Row::Values(&row)) {
            return Ok(Err((at, error)));
        }
    }
    Ok(Ok(row))
}

fn parse(stmt: &Statement, text: &str, ty: &DataType) -> Result<Datum> {
    cast(&stmt.eval, parse_text(&stmt.eval, text, ty)?, &ty.without_modifier(), ty, CastContext::Assignment)
}
