//! NOT NULL, CHECK and the words of constraint errors.

use meridian_catalog::{ROW_REGION, TableDesc};
use meridian_datum::{Column, Datum, Result, SqlError, SqlState, to_text};
use meridian_plan::modify::{Check, POLICY_CHECK};
use meridian_plan::partition::{PARTITION_CHECK, PARTITION_KEPT};

use super::{TableRow, table_batch};
use crate::context::{Ctx, Statement};
use crate::eval::Row;
use crate::table::{IndexWriter, misfit, unfinished_change};

/// The constraints of single rows.
#[derive(Clone, Debug)]
pub(crate) struct Constraints<'a> {
    table: &'a TableDesc,
    not_null: Vec<usize>,
    checks: &'a [Check],
}

impl<'a> Constraints<'a> {
    pub(crate) fn new(table: &'a TableDesc, checks: &'a [Check]) -> Self {
        let not_null =
            table.columns.iter().enumerate().filter(|(_, c)| !c.accepts_null()).map(|(i, _)| i).collect();
        Constraints { table, not_null, checks }
    }

    /// What a statement asks of rows that it writes to partitions: their own constraints are looked at there.
    pub(super) fn of_statement(table: &'a TableDesc, checks: &'a [Check]) -> Self {
        Constraints { table, not_null: Vec::new(), checks }
    }

    /// Checks rows, in their order. An error comes with the row that it is about.
    ///
    /// A row's first violation is its error, because one constraint may protect a later one from values that it can't
    /// take. So rows are evaluated together only while that raises nothing and has no effects.
    pub(crate) async fn check(&self, ctx: Ctx<'_>, rows: &[TableRow]) -> Result<(), (usize, SqlError)> {
        let failed = |at: usize, error: SqlError| {
            let may_pass = self.checks.iter().any(|check| is_unfinished(self.table, &check.name));
            (at, if may_pass { misfit(&self.table.name, error) } else { error })
        };
        if !self.checks.is_empty() && !rows.is_empty() {
            let conditions = self.checks.iter().map(|check| &check.condition);
            crate::commit_timestamp::check_rows("A policy or a check option", conditions, rows)
                .map_err(|e| failed(0, e))?;
        }
        let (results, raised) = match self.evaluate_together(ctx, rows).await {
            Ok(results) => (results, None),
            Err(error) if error.is_conflict || error.state == SqlState::QUERY_CANCELED => {
                return Err((0, error));
            }
            Err(error) => (Vec::new(), Some(error)),
        };
        // An imported row may be older than a NOT NULL constraint that is NOT VALID.
        let is_enforced = |at: usize| {
            let column = &self.table.columns[at];
            !column.nullable || column.refuses_null || !ctx.stmt.session.profile().imports_rows
        };
        for (at, row) in rows.iter().enumerate() {
            if let Some(&column) = self.not_null.iter().find(|&&c| row[c].is_null() && is_enforced(c)) {
                let row = self.to_show(ctx.stmt, row).await.map_err(|e| (at, e))?;
                return Err((at, not_null_violation(ctx.stmt, self.table, column, &row)));
            }
            for (number, check) in self.checks.iter().enumerate() {
                let result = match results.get(number) {
                    Some(column) => column.get(at),
                    None => ctx.value(&check.condition, Row::Values(row)).await.map_err(|e| failed(at, e))?,
                };
                if result.expect_bool() == Some(false) {
                    let row = self.to_show(ctx.stmt, row).await.map_err(|e| (at, e))?;
                    let violation = if check.of_view { view_violation } else { check_violation };
                    return Err((at, violation(ctx.stmt, self.table, &check.name, &row)));
                }
            }
        }
        raised.map_or(Ok(()), |error| Err(failed(0, error)))
    }

    /// A failing row with all its large values.
    async fn to_show(&self, stmt: &Statement, row: &[Datum]) -> Result<TableRow> {
        let mut row = row.to_vec();
        crate::large::load_row(stmt, &self.table.columns, &mut row).await?;
        Ok(row)
    }

    /// The results of each check for all rows. Empty if the rows must be evaluated one by one.
    async fn evaluate_together(&self, ctx: Ctx<'_>, rows: &[TableRow]) -> Result<Vec<Column>> {
        if self.checks.is_empty()
            || rows.len() < 2
            || self.checks.iter().any(|check| check.condition.has_effects())
        {
            return Ok(Vec::new());
        }
        let conditions = self.checks.iter().map(|check| &check.condition);
        let batch = table_batch(self.table, rows);
        let resolved = ctx.resolve(conditions, &batch).await?;
        let scope = ctx.scope_with(&resolved);
        self.checks.iter().map(|check| scope.column(&check.condition, &batch)).collect()
    }
}

/// Adds the row to an error as PostgreSQL shows it, as far as the role may read it: `(1, null, abc)`, or `(a, c) = (1, abc)`.
fn with_row(error: SqlError, stmt: &Statement, table: &TableDesc, row: &[Datum]) -> SqlError {
    const BYTES_MAX: usize = 64;
    let all: Vec<usize> = (0..table.columns.len()).filter(|at| !table.columns[*at].hidden).collect();
    let is_whole = stmt.may_show(table, all.iter().copied());
    let shown: Vec<usize> = all.into_iter().filter(|at| is_whole || stmt.may_show(table, [*at])).collect();
    let value = |at: &usize| {
        if table.columns[*at].is_virtual {
            return "virtual".to_owned();
        }
        if row[*at].is_null() {
            return "null".to_owned();
        }
        let text = to_text(&stmt.eval, &row[*at], &table.columns[*at].ty);
        if text.len() <= BYTES_MAX {
            return text;
        }
        format!("{}...", &text[..text.floor_char_boundary(BYTES_MAX)])
    };
    let values = shown.iter().map(value).collect::<Vec<_>>().join(", ");
    let names: Vec<&str> = shown.iter().map(|at| table.columns[*at].name.as_str()).collect();
    match (is_whole, names.is_empty()) {
        (true, _) => error.with_detail(format!("Failing row contains ({values}).")),
        (false, false) => {
            error.with_detail(format!("Failing row contains ({}) = ({values}).", names.join(", ")))
        }
        (false, true) => error,
    }
}

impl Statement {
    /// Names an existing row that has failed a validation, as far as the role may read it: by its primary key, or by all
    /// values if it has none. If the error has a detail already, the row goes into its context.
    #[cold]
    pub fn name_row(&self, error: SqlError, table: &TableDesc, row: &[Datum]) -> SqlError {
        let blank = SqlError::new(error.state, "");
        let named = match table.key_index().map(|key| table.index_ordinals(key)) {
            Some(key) => self.with_values(blank, table, key.iter().copied(), || {
                let names: Vec<&str> = key.iter().map(|at| table.columns[*at].name.as_str()).collect();
                let value = |at: &usize| to_text(&self.eval, &row[*at], &table.columns[*at].ty);
                let values: Vec<String> = key.iter().map(value).collect();
                format!("Failing row has key ({})=({}).", names.join(", "), values.join(", "))
            }),
            None => with_row(blank, self, table, row),
        };
        match named.detail.clone() {
            Some(text) if error.detail.is_none() => error.with_detail(text),
            Some(text) => error.with_context(|| text.into_owned()),
            None => error,
        }
    }
}

fn schema_name<'s>(stmt: &'s Statement, table: &TableDesc) -> &'s str {
    stmt.catalog.schema_name(table)
}

fn is_unfinished(table: &TableDesc, check: &str) -> bool {
    table.checks.iter().any(|own| own.name == check && table.is_unfinished(own.oid))
}

#[cold]
fn not_null_violation(stmt: &Statement, table: &TableDesc, column: usize, row: &[Datum]) -> SqlError {
    if table.columns[column].refuses_null {
        return unfinished_change(table);
    }
    let name = &table.columns[column].name;
    let message = format!(
        "null value in column \"{name}\" of relation \"{}\" violates not-null constraint",
        table.name
    );
    with_row(SqlError::new(SqlState::NOT_NULL_VIOLATION, message), stmt, table, row)
        .with_table(schema_name(stmt, table), table.name.clone())
        .with_column(name.clone())
}

#[cold]
pub(super) fn check_violation(stmt: &Statement, table: &TableDesc, check: &str, row: &[Datum]) -> SqlError {
    if is_unfinished(table, check) {
        return unfinished_change(table);
    }
    if let Some((column, _)) =
        check.strip_prefix(meridian_catalog::NOT_NULL_CHECK).and_then(|name| table.column_by_name(name))
    {
        return not_null_violation(stmt, table, column, row);
    }
    if check == POLICY_CHECK {
        // The row is not shown: it may have what the role must not see.
        let message = format!("new row violates row-level security policy for table \"{}\"", table.name);
        return SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message);
    }
    if check == PARTITION_KEPT {
        return SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "invalid ON UPDATE specification")
            .with_detail("The result tuple would appear in a different partition than the original tuple.");
    }
    if check == PARTITION_CHECK {
        let message = format!("new row for relation \"{}\" violates partition constraint", table.name);
        return with_row(SqlError::new(SqlState::CHECK_VIOLATION, message), stmt, table, row)
            .with_table(schema_name(stmt, table), table.name.clone());
    }
    let message = format!("new row for relation \"{}\" violates check constraint \"{check}\"", table.name);
    with_row(SqlError::new(SqlState::CHECK_VIOLATION, message), stmt, table, row)
        .with_table(schema_name(stmt, table), table.name.clone())
        .with_constraint(check)
}

#[cold]
fn view_violation(stmt: &Statement, table: &TableDesc, view: &str, row: &[Datum]) -> SqlError {
    let message = format!("new row violates check option for view \"{view}\"");
    with_row(SqlError::new(SqlState::WITH_CHECK_OPTION_VIOLATION, message), stmt, table, row)
}

/// `Key (a, b)=(1, 2)`, or just `Key` for a role that may not read it.
pub fn key_text(stmt: &Statement, table: &TableDesc, index: &IndexWriter, row: &[Datum]) -> String {
    if !stmt.may_show(table, index.own_columns()) {
        return "Key".to_owned();
    }
    let table = index.successor().unwrap_or(table);
    // Rows of a table that is REGIONAL BY ROW are unique in all regions.
    let is_seen =
        |o: &usize| table.columns.get(*o).is_none_or(|column| !column.hidden || column.name != ROW_REGION);
    let name = |o| meridian_catalog::readable(&table.part_name(o), &stmt.catalog);
    let names: Vec<String> = index.own_columns().filter(is_seen).map(name).collect();
    // It was written, or found to be in the way, so that its key is known.
    let row = index.convert(row).unwrap_or_default();
    let full = index.full(&row).unwrap_or_default();
    let value = |o: usize| match full.get(o) {
        None => String::new(),
        Some(Datum::Null) => "null".to_owned(),
        Some(d) => to_text(&stmt.eval, d, table.part_type(o)),
    };
    let values: Vec<String> = index.own_columns().filter(is_seen).map(value).collect();
    format!("Key ({})=({})", names.join(", "), values.join(", "))
}

/// 23505.
#[cold]
pub(crate) fn duplicate_key(
    stmt: &Statement,
    table: &TableDesc,
    index: &IndexWriter,
    row: &[Datum],
) -> SqlError {
    let message = format!("duplicate key value violates unique constraint \"{}\"", index.name);
    let error = SqlError::new(SqlState::UNIQUE_VIOLATION, message)
        .with_detail(format!("{} already exists.", key_text(stmt, table, index, row)))
        .with_table(schema_name(stmt, table), table.name.clone())
        .with_constraint(index.name.clone());
    index.refusal(error)
}
