//! Evaluation of whole batches.
//!
//! An expression is evaluated on a [`View`]: a batch, or some of its rows. Columns of a view with picked rows are
//! gathered when they are mentioned and not before, so that a lazily evaluated branch costs what its rows cost.
//! AND, OR, CASE and COALESCE evaluate each argument on the rows that still need it: `x <> 0 AND 1 / x > 2` never
//! divides by zero.

use std::borrow::Cow;
use std::sync::Arc;

use meridian_datum::column::kernels::{self, Comparison, Kernel, TextTest};
use meridian_datum::{
    ArrayValue, Batch, Column, DataType, Datum, Nulls, Operand, ResolvedFunction, Result, Vector, Volatility,
    cast_column,
};
use meridian_plan::{Expr, as_sort_key};
use meridian_tuning::{Variant, shortcut, tunable};
use smallvec::SmallVec;

use super::Scope;
use super::membership::{SHORT, as_list, is_membership};
use super::rows::Constructor;
use super::scalar::{Row, in_set};

shortcut! {
    /// An expression is evaluated for all rows of a batch at once.
    const WHOLE_COLUMNS;
}

tunable! {
    /// The columns on the way to a result may take this much, or [`VECTORISED_ROW_BYTES`] for each row of a very long batch.
    const VECTORISED_BYTES: usize = 4 * crate::ops::BATCH_BYTES.usual(), small = 4 << 10;
}
const VECTORISED_ROW_BYTES: usize = 128;

/// The columns that a view picks its rows from.
#[derive(Clone, Copy, Debug)]
enum Home<'a> {
    Batch(&'a Batch),
    /// Borrowed columns, and their length.
    Columns(&'a [&'a Column], usize),
}

impl<'a> Home<'a> {
    fn len(self) -> usize {
        match self {
            Home::Batch(batch) => batch.len(),
            Home::Columns(_, len) => len,
        }
    }

    fn column(self, index: usize) -> &'a Column {
        match self {
            Home::Batch(batch) => batch.column(index),
            Home::Columns(columns, _) => columns[index],
        }
    }

    fn row(self, row: usize) -> Row<'a> {
        match self {
            Home::Batch(batch) => Row::Batch(batch, row),
            Home::Columns(columns, _) => Row::Columns(columns, row),
        }
    }
}

/// Some rows of a batch.
#[derive(Clone, Copy, Debug)]
struct View<'a> {
    /// The rows' home.
    batch: Home<'a>,
    /// Which; `None` is all.
    rows: Option<&'a [u32]>,
}

impl<'a> View<'a> {
    /// All rows of a batch.
    fn all(batch: &'a Batch) -> Self {
        View { batch: Home::Batch(batch), rows: None }
    }

    /// How many rows.
    fn len(&self) -> usize {
        self.rows.map_or(self.batch.len(), <[u32]>::len)
    }

    /// Whether there are none.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn home(&self, row: usize) -> usize {
        self.rows.map_or(row, |r| r[row] as usize)
    }

    /// The rows of the batch that rows of this view are.
    fn narrow(&self, rows: &[u32]) -> Vec<u32> {
        match self.rows {
            None => rows.to_vec(),
            Some(mine) => rows.iter().map(|&r| mine[r as usize]).collect(),
        }
    }
}

/// The value of an expression for the rows of a view.
#[derive(Debug)]
enum Values<'a> {
    /// One per row.
    Column(Cow<'a, Column>),
    /// The same in every row.
    Constant(Datum),
}

impl Values<'_> {
    /// As an argument of a function.
    fn operand(&self) -> Operand<'_> {
        match self {
            Values::Column(c) => Operand::Column(c),
            Values::Constant(d) => Operand::Constant(d),
        }
    }

    /// As a column of `rows` rows.
    fn into_column(self, ty: &DataType, rows: usize) -> Column {
        match self {
            Values::Column(c) => c.into_owned(),
            Values::Constant(d) => Column::constant(ty, &d, rows),
        }
    }

    /// The value of a row.
    fn get(&self, row: usize) -> Datum {
        match self {
            Values::Column(c) => c.get(row),
            Values::Constant(d) => d.clone(),
        }
    }

    fn bool_at(&self, row: usize) -> Option<bool> {
        match self {
            Values::Constant(d) => d.expect_bool(),
            Values::Column(c) => match c.as_ref() {
                Column::Bool(v) => v.get(row),
                other => other.get(row).expect_bool(),
            },
        }
    }
}

/// `true` if an expression has one value for all rows of a batch. Answers of calls are left out, as they are kept by row.
fn is_constant(e: &Expr) -> bool {
    e.is_row_independent() && !e.is_volatile() && !super::calls(e)
}

/// `true` if a call cannot fail, and computing it for the few other rows costs less than copying the view's arguments.
fn is_cheaper_for_all(function: &ResolvedFunction, args: &[Expr], view: View<'_>) -> bool {
    let ([Expr::Column { index, ty }, Expr::Const(..) | Expr::Param { .. }], Some(rows)) = (args, view.rows)
    else {
        return false;
    };
    2 * rows.len() > view.batch.len()
        && match function.def.kernel {
            Some(Kernel::JsonText) => true,
            Some(Kernel::Compare(_) | Kernel::Text(TextTest::Like { .. }, _)) => {
                ty.is_enum() || matches!(view.batch.column(*index), Column::Text(_) | Column::Char(_))
            }
            _ => false,
        }
}

fn owned<'a>(column: Column) -> Values<'a> {
    Values::Column(Cow::Owned(column))
}

impl Scope<'_> {
    /// The column of an expression over a batch.
    pub fn column(&self, e: &Expr, batch: &Batch) -> Result<Column> {
        match self.vectorised(batch.len(), || self.whole_column(e, batch))? {
            Some(column) => Ok(column),
            None => self.eval.interruptible(|| self.row_by_row(e, View::all(batch))),
        }
    }

    /// The columns of expressions over a batch; `None` if they are too large to be computed for all rows at once.
    pub(crate) fn narrow_columns(&self, exprs: &[Expr], batch: &Batch) -> Result<Option<Vec<Column>>> {
        self.vectorised(batch.len(), || exprs.iter().map(|e| self.whole_column(e, batch)).collect())
    }

    fn whole_column(&self, e: &Expr, batch: &Batch) -> Result<Column> {
        let column = self.values(e, View::all(batch))?.into_column(&e.ty(), batch.len());
        meridian_budget::tick(batch.len());
        Ok(column)
    }

    /// Evaluates for all rows at once, and gives up when the columns on the way become large. The caller then goes row by row.
    /// Calls of routines and sequences were made before, and are not repeated by that.
    fn vectorised<T>(&self, len: usize, work: impl FnOnce() -> Result<T>) -> Result<Option<T>> {
        match len {
            _ if self.resolved.has_fleeting => Ok(None),
            0 | 1 => self.eval.interruptible(work).map(Some),
            _ if !WHOLE_COLUMNS.is_allowed() => Ok(None),
            rows => {
                let done =
                    meridian_datum::attempt(VECTORISED_BYTES.get().max(rows * VECTORISED_ROW_BYTES), work)?;
                if done.is_none() {
                    VECTORISED_BYTES.note_crossing();
                }
                Ok(done)
            }
        }
    }

    /// The rows of a batch for which a condition is true.
    pub fn filter(&self, condition: &Expr, batch: &Batch) -> Result<Vec<u32>> {
        self.filter_view(condition, View::all(batch))
    }

    /// The same for borrowed columns of some length, and only among `rows` if these are given.
    pub(crate) fn filter_columns(
        &self,
        condition: &Expr,
        (columns, len): (&[&Column], usize),
        rows: Option<&[u32]>,
    ) -> Result<Vec<u32>> {
        self.filter_view(condition, View { batch: Home::Columns(columns, len), rows })
    }

    /// The passing rows of a view, numbered as in its home.
    fn filter_view(&self, condition: &Expr, view: View<'_>) -> Result<Vec<u32>> {
        // A row's other operands must see the setting that this row has made.
        if condition.any(&mut crate::later_formats::is_set_config) {
            return self.eval.interruptible(|| self.filter_row_by_row(condition, view));
        }
        match self.vectorised(view.len(), || self.filter_parts(condition, view))? {
            Some(rows) => Ok(rows),
            None => self.eval.interruptible(|| self.filter_row_by_row(condition, view)),
        }
    }

    /// Like [`Self::filter_parts`], it does not evaluate a part for a row that an earlier part has dropped as NULL.
    fn filter_row_by_row(&self, condition: &Expr, view: View<'_>) -> Result<Vec<u32>> {
        let mut kept = Vec::new();
        for row in (0..view.len()).map(|row| view.home(row)) {
            meridian_budget::tick(32);
            if self.holds(condition, view.batch.row(row))? {
                kept.push(row as u32);
            }
        }
        Ok(kept)
    }

    fn filter_parts(&self, condition: &Expr, whole: View<'_>) -> Result<Vec<u32>> {
        let parts =
            if let Expr::And(parts) = condition { &parts[..] } else { std::slice::from_ref(condition) };
        let mut rows: Option<Vec<u32>> = None;
        for part in parts {
            let view = View { batch: whole.batch, rows: rows.as_deref().or(whole.rows) };
            if view.is_empty() {
                break;
            }
            let kept = self.true_rows(part, view)?;
            rows = Some(if view.rows.is_some() { view.narrow(&kept) } else { kept });
        }
        Ok(rows.unwrap_or_else(|| (0..whole.len()).map(|row| whole.home(row) as u32).collect()))
    }

    /// The rows of a view (numbered within it) for which a condition is true.
    fn true_rows(&self, condition: &Expr, view: View<'_>) -> Result<Vec<u32>> {
        Ok(match self.values(condition, view)? {
            Values::Column(c) => c.expect_true_rows(),
            Values::Constant(d) if d.expect_bool() == Some(true) => (0..view.len() as u32).collect(),
            Values::Constant(_) => Vec::new(),
        })
    }

    /// The value of an expression for the rows of a view.
    #[inline]
    fn values<'b>(&self, e: &Expr, view: View<'b>) -> Result<Values<'b>> {
        if Variant::Checked.is_on() { self.checked_values(e, view) } else { self.unchecked_values(e, view) }
    }

    #[cold]
    fn checked_values<'b>(&self, e: &Expr, view: View<'b>) -> Result<Values<'b>> {
        let values = self.unchecked_values(e, view)?;
        match &values {
            Values::Column(column) => crate::checked::column(e, column)?,
            Values::Constant(value) => crate::checked::value(e, value)?,
        }
        Ok(values)
    }

    fn unchecked_values<'b>(&self, e: &Expr, view: View<'b>) -> Result<Values<'b>> {
        let len = view.len();
        meridian_budget::tick(len);
        match e {
            Expr::Const(d, _) => Ok(Values::Constant(d.clone())),
            Expr::Param { index, .. } => Ok(Values::Constant(self.param(*index))),
            Expr::Outer { index, .. } => Ok(Values::Constant(self.outer[*index].clone())),
            Expr::Column { index, .. } => {
                let column = view.batch.column(*index);
                Ok(Values::Column(match view.rows {
                    None => Cow::Borrowed(column),
                    Some(rows) => Cow::Owned(column.gather(rows)),
                }))
            }
            // A large value that is only a step on the way is made for one row at a time, and not for a column of them.
            Expr::Call { args, .. } if len > 1 && args.iter().any(|a| a.expands() && !is_constant(a)) => {
                self.without_kernel(e, view)
            }
            Expr::Call { function, args } if is_cheaper_for_all(function, args, view) => {
                Ok(match (self.values(e, View { batch: view.batch, rows: None })?, view.rows) {
                    (Values::Column(all), Some(rows)) => owned(all.gather(rows)),
                    (all, _) => all,
                })
            }
            Expr::Call { function, args } => {
                if let Some(column) = self.collated_comparison(function, args, view)? {
                    return Ok(owned(column));
                }
                let args: SmallVec<[Values<'b>; 3]> =
                    args.iter().map(|a| self.values(a, view)).collect::<Result<_>>()?;
                if len > 0
                    && function.def.volatility != Volatility::Volatile
                    && args.iter().all(|a| matches!(a, Values::Constant(_)))
                {
                    let constants: SmallVec<[Datum; 3]> = args.iter().map(|a| a.get(0)).collect();
                    return function.call(self.eval, &constants).map(Values::Constant);
                }
                let operands: SmallVec<[Operand<'_>; 3]> = args.iter().map(Values::operand).collect();
                Ok(owned(function.call_columns(self.eval, &operands, len)?))
            }
            Expr::Cast { .. } if Constructor::of(e).is_some() => self.without_kernel(e, view),
            Expr::Cast { input, from, to, context } => Ok(match self.values(input, view)? {
                Values::Constant(d) if len > 0 => {
                    Values::Constant(self.cast_constant(d, from, to, *context)?)
                }
                Values::Constant(_) => owned(Column::new(to)),
                Values::Column(c) => owned(cast_column(self.eval, &c, from, to, *context)?),
            }),
            Expr::And(args) => self.kleene_column(args, view, false).map(owned),
            Expr::Or(args) => match self.list_column(args, view)? {
                Some(column) => Ok(owned(column)),
                None => self.kleene_column(args, view, true).map(owned),
            },
            Expr::AnyAll { all, function, left, array } => {
                let (left, array) = (self.values(left, view)?, self.values(array, view)?);
                self.quantified_column(function, *all, &left, &array, len).map(owned)
            }
            Expr::Case { .. } | Expr::Coalesce { .. } if is_constant(e) => self.without_kernel(e, view),
            Expr::Not(input) => Ok(match self.values(input, view)? {
                Values::Constant(d) => {
                    Values::Constant(d.expect_bool().map_or(Datum::Null, |b| Datum::Bool(!b)))
                }
                Values::Column(c) => owned(negate(c.into_owned())),
            }),
            Expr::IsNull { input, negated } => Ok(match self.values(input, view)? {
                Values::Constant(d) => Values::Constant(Datum::Bool(d.is_null() != *negated)),
                Values::Column(c) => owned(null_test(&c, *negated)),
            }),
            Expr::IsBool { input, value, negated } => {
                let v = self.values(input, view)?;
                let bits = (0..len).map(|r| (v.bool_at(r) == Some(*value)) != *negated).collect();
                Ok(owned(Column::Bool(Vector::from_values(bits))))
            }
            Expr::Case { branches, otherwise, ty } => {
                self.case_column(branches, otherwise, ty, view).map(owned)
            }
            Expr::Coalesce { args, ty } => self.coalesce_column(args, ty, view).map(owned),
            Expr::InSet { input, set, has_null, negated } => {
                let v = self.values(input, view)?;
                if let (Values::Column(column), false) = (&v, *has_null || set.is_empty())
                    && let Some(found) = column.is_among(set)
                {
                    return Ok(owned(if *negated { negate(found) } else { found }));
                }
                let mut out = Vector::with_capacity(len);
                for row in 0..len {
                    out.push(in_set(&v.get(row), set, *has_null, *negated).expect_bool());
                }
                Ok(owned(Column::Bool(out)))
            }
            _ => self.without_kernel(e, view),
        }
    }

    /// Compares the sort keys of texts with a constant key, without making them. `None` for other calls.
    fn collated_comparison(
        &self,
        function: &ResolvedFunction,
        args: &[Expr],
        view: View<'_>,
    ) -> Result<Option<Column>> {
        let [left, right] = args else { return Ok(None) };
        let ((text, collator), other, is_turned) = match (as_sort_key(left), as_sort_key(right)) {
            _ if view.len() < 2 => return Ok(None),
            (Some(key), _) if is_constant(right) => (key, right, false),
            (_, Some(key)) if is_constant(left) => (key, left, true),
            _ => return Ok(None),
        };
        let comparison = match function.def.name {
            "=" => Comparison::Eq,
            "<>" => Comparison::Ne,
            "<" => Comparison::Lt,
            "<=" => Comparison::Le,
            ">" => Comparison::Gt,
            ">=" => Comparison::Ge,
            _ => return Ok(None),
        };
        let Values::Constant(key @ Datum::Plain(_)) = self.values(other, view)? else { return Ok(None) };
        let Values::Column(texts) = self.values(text, view)? else { return Ok(None) };
        let mut out = Vector::with_capacity(view.len());
        for row in 0..view.len() {
            let order = (!texts.is_null(row)).then(|| collator.compare_row(&texts, row, &key));
            out.push(order.map(|order| comparison.test(if is_turned { order.reverse() } else { order })));
        }
        Ok(Some(Column::Bool(out)))
    }

    fn without_kernel<'b>(&self, e: &Expr, view: View<'b>) -> Result<Values<'b>> {
        let is_answered = matches!(e, Expr::Routine { .. }) && self.resolved.is_constant(e);
        if !view.is_empty() && (is_answered || is_constant(e)) {
            return self.scalar(e, view.batch.row(view.home(0))).map(Values::Constant);
        }
        self.row_by_row(e, view).map(owned)
    }

    /// Evaluates a disjunction as one lookup, if it is a long list of values.
    fn list_column(&self, parts: &[Expr], view: View<'_>) -> Result<Option<Column>> {
        let Some((function, left, items)) = as_list(parts) else { return Ok(None) };
        // A cast that fails is an error only for the rows that get as far.
        let Ok(values) = items.iter().map(|item| self.scalar(item, Row::None)).collect::<Result<Vec<_>>>()
        else {
            return Ok(None);
        };
        let array = Values::Constant(Datum::Array(Arc::new(ArrayValue::new(left.ty(), values))));
        self.quantified_column(function, false, &self.values(left, view)?, &array, view.len()).map(Some)
    }

    /// ANY or ALL of a comparison with the elements of an array.
    fn quantified_column(
        &self,
        function: &ResolvedFunction,
        all: bool,
        left: &Values<'_>,
        array: &Values<'_>,
        len: usize,
    ) -> Result<Column> {
        let mut out = Vector::with_capacity(len);
        if let Values::Constant(Datum::Array(array)) = array {
            if is_membership(function, all)
                && let Some(members) = self.members(array, len)
            {
                (0..len).for_each(|row| out.push(members.test(&left.get(row), all)));
                return Ok(Column::Bool(out));
            }
            if function.def.kernel.is_some() && SHORT.is_exceeded_by(len) {
                let start = Column::Bool(Vector::from_values(vec![all; len]));
                let found = array.elements().iter().try_fold(start, |found, element| {
                    meridian_budget::tick(len);
                    let part = function
                        .call_columns(self.eval, &[left.operand(), Operand::Constant(element)], len)
                        .ok()?;
                    Some(if all { kernels::and(&found, &part) } else { kernels::or(&found, &part) })
                });
                // After an error, the search below tells whether any row gets as far as that element.
                if let Some(found) = found {
                    return Ok(found);
                }
            }
        }
        for row in 0..len {
            out.push(match array.get(row).expect_array() {
                Some(array) => self.search(function, all, left.get(row), array)?,
                None => None,
            });
        }
        Ok(Column::Bool(out))
    }

    fn row_by_row(&self, e: &Expr, view: View<'_>) -> Result<Column> {
        let mut out = Column::with_capacity(&e.ty(), view.len());
        // The rows of a batch share one type.
        let constructor = Constructor::of(e);
        for row in 0..view.len() {
            let row = view.batch.row(view.home(row));
            let value = match &constructor {
                Some(constructor) => constructor.value(self, row)?,
                None => self.scalar(e, row)?,
            };
            meridian_budget::tick(32);
            out.push(value);
        }
        Ok(out)
    }

    /// AND (`decisive` is false) and OR (`decisive` is true): arguments are evaluated on the undecided rows.
    fn kleene_column(&self, args: &[Expr], view: View<'_>, decisive: bool) -> Result<Column> {
        let len = view.len();
        let mut values = vec![!decisive; len];
        let mut unknown = vec![false; len];
        let mut open: Option<Vec<u32>> = None;
        for a in args {
            let part_rows = open.as_ref().map(|o| view.narrow(o));
            let part = match &part_rows {
                None => view,
                Some(rows) => View { batch: view.batch, rows: Some(rows) },
            };
            if part.is_empty() {
                break;
            }
            let v = self.values(a, part)?;
            let mut still_open = Vec::with_capacity(part.len());
            for row in 0..part.len() {
                let at = open.as_ref().map_or(row, |o| o[row] as usize);
                match v.bool_at(row) {
                    Some(b) if b == decisive => {
                        values[at] = decisive;
                        unknown[at] = false;
                        continue;
                    }
                    Some(_) => {}
                    None => unknown[at] = true,
                }
                still_open.push(at as u32);
            }
            open = Some(still_open);
        }
        let mut nulls = Nulls::none(len);
        for (row, _) in unknown.iter().enumerate().filter(|(_, u)| **u) {
            nulls.set_null(row);
        }
        Ok(Column::Bool(Vector::new(values, nulls)))
    }

    fn case_column(
        &self,
        branches: &[(Expr, Expr)],
        otherwise: &Expr,
        ty: &DataType,
        view: View<'_>,
    ) -> Result<Column> {
        let mut parts = Parts::new(view.len());
        let mut open: Vec<u32> = (0..view.len() as u32).collect();
        for (condition, value) in branches {
            if open.is_empty() {
                break;
            }
            let home = view.narrow(&open);
            let hits = self.true_rows(condition, View { batch: view.batch, rows: Some(&home) })?;
            if hits.is_empty() {
                continue;
            }
            let taken: Vec<u32> = hits.iter().map(|&h| open[h as usize]).collect();
            let home = view.narrow(&taken);
            parts.add(self.values(value, View { batch: view.batch, rows: Some(&home) })?, ty, &taken);
            let mut hit = hits.iter().peekable();
            let mut at = 0;
            open.retain(|_| {
                let is_hit = hit.next_if(|&&h| h == at).is_some();
                at += 1;
                !is_hit
            });
        }
        if !open.is_empty() {
            let home = view.narrow(&open);
            parts.add(self.values(otherwise, View { batch: view.batch, rows: Some(&home) })?, ty, &open);
        }
        Ok(parts.assemble(ty))
    }

    fn coalesce_column(&self, args: &[Expr], ty: &DataType, view: View<'_>) -> Result<Column> {
        let mut parts = Parts::new(view.len());
        let mut open: Vec<u32> = (0..view.len() as u32).collect();
        for a in args {
            if open.is_empty() {
                break;
            }
            let home = view.narrow(&open);
            let v =
                self.values(a, View { batch: view.batch, rows: Some(&home) })?.into_column(ty, open.len());
            let is_null = |i: usize| v.is_null(i);
            let null_rows = (0..open.len()).filter(|&i| is_null(i)).map(|i| open[i]).collect();
            parts.add(Values::Column(Cow::Owned(v)), ty, &open);
            open = null_rows;
        }
        Ok(parts.assemble(ty))
    }
}

/// Results of branches, to be put into one column.
struct Parts {
    columns: Vec<Column>,
    /// Where each row's value is: part and row in it. A later part overrides an earlier one.
    places: Vec<(u32, u32)>,
}

const NOWHERE: u32 = u32::MAX;

impl Parts {
    fn new(len: usize) -> Self {
        Parts { columns: Vec::new(), places: vec![(NOWHERE, 0); len] }
    }

    fn add(&mut self, values: Values<'_>, ty: &DataType, rows: &[u32]) {
        let part = self.columns.len() as u32;
        self.columns.push(values.into_column(ty, rows.len()));
        for (i, &row) in rows.iter().enumerate() {
            self.places[row as usize] = (part, i as u32);
        }
    }

    fn assemble(mut self, ty: &DataType) -> Column {
        if self.columns.len() == 1 && self.places.iter().enumerate().all(|(i, p)| *p == (0, i as u32)) {
            return self.columns.swap_remove(0);
        }
        let mut out = Column::with_capacity(ty, self.places.len());
        for (part, row) in self.places {
            if part == NOWHERE {
                out.push_null();
            } else {
                out.append_range(&self.columns[part as usize], row as usize..row as usize + 1);
            }
        }
        out
    }
}

fn negate(column: Column) -> Column {
    match column {
        Column::Bool(mut v) => {
            for b in &mut v.values {
                *b = !*b;
            }
            Column::Bool(v)
        }
        other => {
            let mut out = Vector::with_capacity(other.len());
            for row in 0..other.len() {
                out.push(other.get(row).expect_bool().map(|b| !b));
            }
            Column::Bool(out)
        }
    }
}

fn null_test(column: &Column, negated: bool) -> Column {
    if negated { kernels::is_not_null(column) } else { kernels::is_null(column) }
}
