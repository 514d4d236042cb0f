//! Set-returning functions: one in FROM or in a SELECT list, or several of a SELECT list that step together.

use meridian_catalog::{RoleId, explode};
use meridian_datum::{
    Batch, Column, DataType, Datum, EvalContext, ResolvedFunction, Result, SqlError, SqlState, json_records,
    lookup_operator,
};
use meridian_plan::physical::{SetFunction, TableFunction};

use super::cluster::cluster_function;
use super::{BATCH_ROWS, Next, Operator, sequences, virtual_rows};
use crate::context::Ctx;
use crate::eval::Row;
use crate::moment::MomentRows;

/// Yields the rows of a set-returning function.
pub(super) struct TableFunctionOp<'a> {
    ctx: Ctx<'a>,
    plan: &'a TableFunction,
    types: &'a [DataType],
    /// One for each function.
    rows: Option<Vec<Rows>>,
    /// How many columns each function has.
    widths: Vec<usize>,
    ordinal: i64,
}

enum Rows {
    Series(Series),
    Moment(Box<MomentRows>),
    List(std::vec::IntoIter<Vec<Datum>>),
    /// Arrays side by side, padded with NULL, and the places that are left.
    Elements(Vec<Datum>, std::ops::Range<usize>),
}

impl Rows {
    fn next(&mut self, eval: &EvalContext) -> Result<Option<Vec<Datum>>> {
        match self {
            Rows::Series(series) => Ok(series.take(eval)?.map(|d| vec![d])),
            Rows::Moment(rows) => Ok(rows.take()),
            Rows::List(rows) => Ok(rows.next()),
            Rows::Elements(arrays, places) => Ok(places
                .next()
                .map(|at| arrays.iter().map(|a| elements(a).get(at).cloned().unwrap_or_default()).collect())),
        }
    }
}

/// `generate_series`.
struct Series {
    next: Option<Datum>,
    stop: Datum,
    step: Datum,
    /// The zone by whose calendar the step counts, if the call names one.
    zone: Option<Datum>,
    descending: bool,
    add: ResolvedFunction,
}

fn zero_step() -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, "step size cannot equal zero")
}

impl Series {
    fn new(eval: &EvalContext, ty: &DataType, args: &[Datum]) -> Result<Option<Series>> {
        let [start, stop, step, zone @ ..] = args else {
            return Err(SqlError::internal("generate_series is planned with three arguments"));
        };
        if args.iter().any(Datum::is_null) {
            return Ok(None);
        }
        for (value, what) in [(start, "start value"), (stop, "stop value"), (step, "step size")] {
            if let Datum::Numeric(n) = value
                && !n.is_finite()
            {
                let name = if n.is_nan() { "NaN" } else { "infinity" };
                return Err(SqlError::invalid_parameter(format!("{what} cannot be {name}")));
            }
        }
        if matches!(step, Datum::Interval(step) if !step.is_finite()) {
            return Err(SqlError::invalid_parameter("step size cannot be infinite"));
        }
        let (step_type, zero) = match step {
            Datum::Int(_) => (ty.clone(), Datum::Int(0)),
            Datum::Numeric(_) => (ty.clone(), Datum::Numeric(meridian_datum::Decimal::from_parts(0, 0))),
            _ => (DataType::Interval, Datum::Interval(meridian_datum::Interval::default())),
        };
        let descending = match step.cmp(&zero) {
            std::cmp::Ordering::Equal => return Err(zero_step()),
            order => order.is_lt(),
        };
        // 64-bit addition for every integer type: the end of the range ends the series.
        let (left, step_type) =
            if step_type.is_integer() { (DataType::Int8, DataType::Int8) } else { (ty.clone(), step_type) };
        let add = match zone {
            [] => lookup_operator("+", Some(&left), &step_type)?,
            _ => meridian_datum::lookup_function("date_add", &[left, step_type, DataType::Text])?,
        };
        if let [zone] = zone {
            // An unknown zone is an error even if the series is empty.
            add.call(eval, &[Datum::TimestampTz(0), zero, zone.clone()])?;
        }
        Ok(Some(Series {
            next: Some(start.clone()),
            stop: stop.clone(),
            step: step.clone(),
            zone: zone.first().cloned(),
            descending,
            add,
        }))
    }

    fn take(&mut self, eval: &EvalContext) -> Result<Option<Datum>> {
        let Some(value) = self.next.take() else { return Ok(None) };
        let past = if self.descending { value < self.stop } else { value > self.stop };
        if past {
            return Ok(None);
        }
        self.next = match (&value, &self.step, &self.zone) {
            (_, step, Some(zone)) => Some(self.add.call(eval, &[value.clone(), step.clone(), zone.clone()])?),
            (Datum::Int(v), Datum::Int(s), None) => v.checked_add(*s).map(Datum::Int),
            _ => Some(self.add.call(eval, &[value.clone(), self.step.clone()])?),
        };
        Ok(Some(value))
    }
}

fn elements(array: &Datum) -> &[Datum] {
    array.expect_array().map_or(&[], |a| a.elements())
}

fn unnest(arrays: &[Datum]) -> Rows {
    Rows::Elements(arrays.to_vec(), 0..arrays.iter().map(|a| elements(a).len()).max().unwrap_or(0))
}

/// Refuses a record that does not match a column definition list.
fn check_fields(values: &meridian_datum::RecordValue, columns: &[DataType]) -> Result<()> {
    let mismatch = |detail: String| {
        let message = "function return row and query-specified return row do not match";
        Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_detail(detail))
    };
    if values.len() != columns.len() {
        let (found, wanted) = (values.len(), columns.len());
        return mismatch(format!("Returned row contains {found} attributes, but query expects {wanted}."));
    }
    for (at, ((value, found), wanted)) in values.typed(&DataType::Record).zip(columns).enumerate() {
        let fits = match (value, wanted) {
            (Datum::Null, _) | (Datum::Int(_), DataType::Int8) | (Datum::Text(_), DataType::Varchar(_)) => {
                true
            }
            (Datum::Text(_), DataType::Text) => found.base().is_string(),
            (Datum::Int(n), DataType::Int4) => i32::try_from(*n).is_ok(),
            (Datum::Int(n), DataType::Int2) => i16::try_from(*n).is_ok(),
            _ => found.same_type(wanted),
        };
        if !fits {
            return mismatch(format!(
                "Returned type {found} at ordinal position {}, but query expects {wanted}.",
                at + 1
            ));
        }
    }
    Ok(())
}

fn subscripts(array: &Datum, dimension: Option<i64>) -> Vec<Vec<Datum>> {
    let (Some(array), Some(dimension)) = (array.expect_array(), dimension) else { return Vec::new() };
    let Some(d) = usize::try_from(dimension - 1).ok().and_then(|i| array.dimensions().get(i)) else {
        return Vec::new();
    };
    let lower = i64::from(d.lower);
    (lower..lower + i64::from(d.len)).map(|i| vec![Datum::Int(i)]).collect()
}

/// Starts a function that needs nothing but its arguments.
fn computed(eval: &EvalContext, function: &SetFunction, args: &[Datum], types: &[DataType]) -> Result<Rows> {
    let rows = match function {
        SetFunction::GenerateSeries(ty) => {
            return Ok(match Series::new(eval, ty, args)? {
                Some(series) => Rows::Series(series),
                None => Rows::List(Vec::new().into_iter()),
            });
        }
        SetFunction::GenerateSubscripts => subscripts(&args[0], args[1].expect_int()),
        SetFunction::Unnest => return Ok(unnest(args)),
        SetFunction::UnnestCall(function) => {
            let array = eval.interruptible(|| function.call(eval, args))?;
            return Ok(unnest(&[array]));
        }
        SetFunction::Rows(def) => eval.interruptible(|| def.call(eval, args))?,
        SetFunction::JsonRecords { name, fields, is_set } => {
            eval.interruptible(|| json_records(eval, name, &args[1], &args[0], fields, *is_set))?
        }
        SetFunction::Given(columns) => {
            // A record is a row of its own.
            let is_untyped = matches!(types, [_, DataType::Bool]);
            let rows = args[..args.len() - usize::from(is_untyped)].iter().flat_map(|rows| match rows {
                Datum::Record(_) => std::slice::from_ref(rows),
                rows => rows.expect_array().map_or(&[][..], |rows| rows.elements()),
            });
            let values = |row: &Datum| match row {
                Datum::Record(values) if is_untyped => {
                    check_fields(values, columns).map(|()| values.to_vec())
                }
                Datum::Record(values) => Ok(values.to_vec()),
                _ => Ok(vec![Datum::Null; columns.len()]),
            };
            rows.map(values).collect::<Result<_>>()?
        }
        _ => return Err(SqlError::internal("this set-returning function needs a statement")),
    };
    Ok(Rows::List(rows.into_iter()))
}

/// All rows of such a function.
pub(crate) fn computed_rows(
    eval: &EvalContext,
    function: &SetFunction,
    args: &[Datum],
    types: &[DataType],
) -> Result<Vec<Vec<Datum>>> {
    let (mut source, mut rows) = (computed(eval, function, args, types)?, Vec::new());
    while let Some(row) = source.next(eval)? {
        meridian_datum::tick(16);
        rows.push(row);
    }
    Ok(rows)
}

impl<'a> TableFunctionOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, plan: &'a TableFunction, types: &'a [DataType]) -> Self {
        let mut widths = Vec::new();
        if matches!(plan.function, SetFunction::Lockstep(_)) {
            plan.function
                .each(&plan.args, &mut |function, args| widths.push(function.output_types(args).len()));
        }
        TableFunctionOp { ctx, plan, types, rows: None, widths, ordinal: 0 }
    }

    /// The rows of each function.
    async fn start(&self) -> Result<Vec<Rows>> {
        let resolved = self.ctx.resolve_row(&self.plan.args, Row::None).await?;
        let scope = self.ctx.scope_with(&resolved);
        let args = self.plan.args.iter().map(|e| scope.datum(e, Row::None)).collect::<Result<Vec<_>>>()?;
        let types: Vec<DataType> = self.plan.args.iter().map(meridian_plan::Expr::ty).collect();
        let mut calls = Vec::new();
        let typed: Vec<(Datum, DataType)> = args.into_iter().zip(types).collect();
        self.plan.function.each(&typed, &mut |function, own| calls.push((function, own)));
        let mut all = Vec::with_capacity(calls.len());
        for (function, own) in calls {
            let (args, types): (Vec<Datum>, Vec<DataType>) = own.iter().cloned().unzip();
            all.push(self.call(function, &args, &types).await?);
        }
        Ok(all)
    }

    async fn call(&self, function: &SetFunction, args: &[Datum], types: &[DataType]) -> Result<Rows> {
        let eval = self.ctx.stmt.present_eval();
        if !is_self_contained(function) {
            eval.note(meridian_datum::Input::VirtualTable);
        }
        let rows = match function {
            SetFunction::Scalar(e) => {
                let resolved = self.ctx.resolve_row([e], Row::None).await?;
                vec![vec![self.ctx.scope_with(&resolved).datum(e, Row::None)?]]
            }
            SetFunction::Routine(routine) => {
                crate::routine::rows(self.ctx.stmt, routine, args.to_vec()).await?
            }
            SetFunction::Moment(query) => {
                return Ok(Rows::Moment(Box::new(MomentRows::start(self.ctx.stmt, query, args)?)));
            }
            SetFunction::DdlReport(report) => crate::ddl_event::rows(self.ctx.stmt, *report)?,
            SetFunction::SlotChanges { consumes, is_binary } => {
                Box::pin(super::slots::changes(self.ctx.stmt, args, *consumes, *is_binary)).await?
            }
            SetFunction::Counter(id) => vec![sequences::row(self.ctx.stmt, *id).await?],
            SetFunction::AccessItems => {
                let roles = self.ctx.stmt.catalog.roles();
                let items = args.iter().filter_map(Datum::expect_array).flat_map(|list| list.elements());
                let entries = items.filter_map(Datum::expect_str).flat_map(|item| explode(item, roles));
                let row = |(by, to, privilege, is_option): (RoleId, RoleId, &str, bool)| {
                    vec![
                        Datum::Int(i64::from(by.0)),
                        Datum::Int(i64::from(to.0)),
                        Datum::from(privilege),
                        Datum::Bool(is_option),
                    ]
                };
                entries.map(row).collect()
            }
            SetFunction::Partitions => Box::pin(super::partitions::rows(self.ctx.stmt, &args[0])).await?,
            SetFunction::NodeOf => Box::pin(super::families::node_rows(self.ctx.stmt, args, types)).await?,
            SetFunction::BrokenStatements => {
                Box::pin(crate::statements::broken_rows(self.ctx.stmt, args.first())).await?
            }
            SetFunction::Virtual(table) => virtual_rows(self.ctx.stmt, table).await?,
            SetFunction::Cluster(function) => {
                vec![vec![cluster_function(self.ctx.stmt, *function, args, types).await?]]
            }
            SetFunction::StoredExpressions => super::stored_expressions::rows(self.ctx.stmt)?,
            _ => return computed(eval, function, args, types),
        };
        Ok(Rows::List(rows.into_iter()))
    }

    fn take(&mut self) -> Result<Option<Vec<Datum>>> {
        let eval = &self.ctx.stmt.eval;
        match self.rows.as_mut().expect("the function has started").as_mut_slice() {
            [only] => only.next(eval),
            several => {
                let mut row = Vec::with_capacity(several.len());
                let mut is_end = true;
                for (rows, width) in several.iter_mut().zip(&self.widths) {
                    match rows.next(eval)? {
                        Some(value) => {
                            is_end = false;
                            row.extend(value);
                        }
                        None => row.resize(row.len() + width, Datum::Null),
                    }
                }
                Ok((!is_end).then_some(row))
            }
        }
    }

    /// Appends up to `most` rows. Returns their size, and whether the function has ended.
    pub(super) async fn append_to(&mut self, out: &mut Batch, most: usize) -> Result<(usize, bool)> {
        if self.rows.is_none() {
            self.rows = Some(self.start().await?);
        }
        let (end, mut bytes) = (out.len() + most, 0);
        while out.len() < end && !super::BATCH_BYTES.is_reached_by(bytes) {
            if let Some([Rows::Moment(rows)]) = self.rows.as_deref_mut()
                && rows.is_spent()
            {
                rows.refill().await?;
            }
            let Some(mut row) = self.take()? else { return Ok((bytes, true)) };
            bytes += row.iter().map(Datum::heap_size).sum::<usize>();
            if self.plan.ordinality {
                self.ordinal += 1;
                row.push(Datum::Int(self.ordinal));
            }
            out.push_with(|columns: &mut [Column]| {
                for (c, d) in columns.iter_mut().zip(row) {
                    c.push(d);
                }
                Ok::<(), SqlError>(())
            })?;
        }
        Ok((bytes, false))
    }
}

impl Operator for TableFunctionOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            self.ctx.stmt.checkpoint().await?;
            // Most calls give few rows.
            let mut out = Batch::with_capacity(self.types, 16);
            self.append_to(&mut out, BATCH_ROWS.get()).await?;
            Ok((!out.is_empty()).then_some(out))
        })
    }
}

/// `true` if the function computes its rows from its arguments and the catalog, or reports other inputs itself.
fn is_self_contained(function: &SetFunction) -> bool {
    use SetFunction as F;
    matches!(
        function,
        F::GenerateSeries(_)
            | F::GenerateSubscripts
            | F::Unnest
            | F::UnnestCall(_)
            | F::Rows(_)
            | F::JsonRecords { .. }
            | F::Scalar(_)
            | F::Routine(_)
            | F::Given(_)
            | F::AccessItems
    )
}
