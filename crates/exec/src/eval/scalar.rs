//! Evaluation of one row at a time: key expressions, values of INSERT, and the rare forms of expression that have no
//! vectorised code.

use std::cmp::Ordering;
use std::sync::Arc;

use meridian_datum::{
    ArrayValue, Batch, DataType, Datum, ResolvedFunction, Result, SqlError, SqlState, cast,
};
use meridian_plan::Expr;
use meridian_tuning::Variant;
use smallvec::SmallVec;

use super::Scope;
use super::expansions::is_expansion;
use super::membership::{SHORT, is_membership};
use super::rows::Constructor;

/// Values that an expression reads where they lie.
pub trait Columns: std::fmt::Debug + Sync {
    /// The value of a column.
    fn column(&self, index: usize) -> &Datum;
}

/// The row that an expression's columns refer to.
#[derive(Clone, Copy, Debug)]
pub enum Row<'a> {
    /// No columns.
    None,
    /// A row of a batch.
    Batch(&'a Batch, usize),
    /// A row of columns that are in no batch.
    Columns(&'a [&'a meridian_datum::Column], usize),
    /// Values.
    Values(&'a [Datum]),
    /// Two rows side by side: the columns of the first, then those of the second.
    Pair(&'a [Datum], &'a [Datum]),
    /// The variables of a routine.
    Variables(&'a dyn Columns),
}

impl Row<'_> {
    fn get(&self, index: usize) -> Datum {
        match self {
            Row::None => panic!("an expression without input mentions column {index}"),
            Row::Batch(batch, row) => batch.get(index, *row),
            Row::Columns(columns, row) => columns[index].get(*row),
            Row::Values(values) => values[index].clone(),
            Row::Variables(variables) => variables.column(index).clone(),
            Row::Pair(a, b) => match a.get(index) {
                Some(d) => d.clone(),
                None => b[index - a.len()].clone(),
            },
        }
    }
}

impl Scope<'_> {
    /// The value of an expression for a row.
    pub fn datum(&self, e: &Expr, row: Row<'_>) -> Result<Datum> {
        self.eval.interruptible(|| self.scalar(e, row))
    }

    /// Computes a fleeting function, whatever answers it has. Its operands take theirs.
    pub(super) fn fresh_value(&self, e: &Expr, row: Row<'_>) -> Result<Datum> {
        self.eval.interruptible(|| self.any_form(e, row))
    }

    /// `true` if a row meets a condition. Unlike the value of AND, this is decided by the first part that is NULL.
    pub(crate) fn holds(&self, condition: &Expr, row: Row<'_>) -> Result<bool> {
        for part in condition.conjuncts() {
            if self.datum(part, row)?.expect_bool() != Some(true) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    #[inline]
    pub(super) fn scalar(&self, e: &Expr, row: Row<'_>) -> Result<Datum> {
        if Variant::Checked.is_on() { self.checked_scalar(e, row) } else { self.unchecked_scalar(e, row) }
    }

    #[cold]
    fn checked_scalar(&self, e: &Expr, row: Row<'_>) -> Result<Datum> {
        let value = self.unchecked_scalar(e, row)?;
        crate::checked::value(e, &value).map(|()| value)
    }

    /// Leaves and operators are apart from the other forms, whose large stack frame they would pay for.
    #[inline]
    fn unchecked_scalar(&self, e: &Expr, row: Row<'_>) -> Result<Datum> {
        match e {
            Expr::Const(Datum::Int(n), _) => Ok(Datum::Int(*n)),
            Expr::Column { index, .. } => Ok(row.get(*index)),
            _ if self.resolved.covers(e) => {
                self.answer(super::subquery::address(e), row).unwrap_or_else(|| self.any_form(e, row))
            }
            Expr::Call { function, args } if is_expansion(function, args) => self.expansion(function, args),
            Expr::Call { function, args } if args.len() == 2 => {
                self.binary(function, &args[0], &args[1], row)
            }
            _ => self.any_form(e, row),
        }
    }

    fn binary(&self, function: &ResolvedFunction, left: &Expr, right: &Expr, row: Row<'_>) -> Result<Datum> {
        let args = [self.scalar(left, row)?, self.scalar(right, row)?];
        match args {
            // Arithmetic and comparisons of integers take no memory that would have to be announced.
            [Datum::Int(_), Datum::Int(_)] if function.def.kernel.is_some() => {
                meridian_budget::tick(8);
                function.evaluate(self.eval, &args)
            }
            _ => function.call(self.present_eval(), &args),
        }
    }

    fn any_form(&self, e: &Expr, row: Row<'_>) -> Result<Datum> {
        match e {
            Expr::Const(d, _) => Ok(d.clone()),
            Expr::Column { index, .. } => Ok(row.get(*index)),
            Expr::Param { index, .. } => Ok(self.param(*index)),
            Expr::Outer { index, .. } => Ok(self.outer[*index].clone()),
            // An operand may change the settings, so they are looked up behind it.
            Expr::Call { function, args } => match &args[..] {
                [only] => {
                    let value = self.scalar(only, row)?;
                    function.call(self.present_eval(), &[value])
                }
                _ => {
                    let values = self.datums(args, row)?;
                    function.call(self.present_eval(), &values)
                }
            },
            Expr::Session { .. } => self.session_value(e, row),
            Expr::Routine { routine, args } => self
                .answer(super::subquery::address(e), row)
                .unwrap_or_else(|| self.run_program(routine, self.datums(args, row)?.to_vec())),
            Expr::Cast { input, from, to, context } => match Constructor::of(e) {
                Some(constructor) => constructor.value(self, row),
                None => {
                    let value = self.scalar(input, row)?;
                    cast(self.present_eval(), value, from, to, *context)
                }
            },
            Expr::Domain { input, rules } => {
                // Where its checks call functions, they were looked at before.
                if let Some(value) = self.answer(super::subquery::address(e), row) {
                    return value;
                }
                let value = self.scalar(input, row)?;
                super::domain::outcome(self.check_domain(&value, rules), value, rules)
            }
            Expr::Shared { input, .. } => {
                self.answer(super::subquery::address(e), row).unwrap_or_else(|| self.datum(input, row))
            }
            Expr::And(args) => self.kleene(args, row, false),
            Expr::Or(args) => self.kleene(args, row, true),
            Expr::Not(input) => {
                Ok(self.scalar(input, row)?.expect_bool().map_or(Datum::Null, |b| Datum::Bool(!b)))
            }
            Expr::IsNull { input, negated } => {
                Ok(Datum::Bool(self.scalar(input, row)?.is_null() != *negated))
            }
            Expr::IsBool { input, value, negated } => {
                let is = self.scalar(input, row)?.expect_bool() == Some(*value);
                Ok(Datum::Bool(is != *negated))
            }
            Expr::IsDistinct { left, right, negated } => {
                let distinct = self.scalar(left, row)? != self.scalar(right, row)?;
                Ok(Datum::Bool(distinct != *negated))
            }
            Expr::Case { branches, otherwise, .. } => {
                for (condition, value) in branches {
                    if self.scalar(condition, row)?.expect_bool() == Some(true) {
                        return self.scalar(value, row);
                    }
                }
                self.scalar(otherwise, row)
            }
            Expr::Coalesce { args, .. } => {
                for a in args {
                    let d = self.scalar(a, row)?;
                    if !d.is_null() {
                        return Ok(d);
                    }
                }
                Ok(Datum::Null)
            }
            Expr::NullIf { value, equal } => match self.scalar(equal, row)?.expect_bool() {
                Some(true) => Ok(Datum::Null),
                _ => self.scalar(value, row),
            },
            Expr::Extremum { greatest, args, .. } => self.extremum(*greatest, args, row),
            Expr::InSet { input, set, has_null, negated } => {
                Ok(in_set(&self.scalar(input, row)?, set, *has_null, *negated))
            }
            Expr::AnyAll { .. } | Expr::Array { .. } | Expr::Subscript { .. } | Expr::Row(_) => {
                self.container(e, row)
            }
            Expr::Subquery(s) => self.subquery_value(s, row),
            Expr::Unplanned(_) => panic!("subqueries are planned before they are executed"),
        }
    }

    fn datums(&self, args: &[Expr], row: Row<'_>) -> Result<SmallVec<[Datum; 4]>> {
        args.iter().map(|a| self.scalar(a, row)).collect()
    }

    /// AND (`decisive` is false) and OR (`decisive` is true).
    fn kleene(&self, args: &[Expr], row: Row<'_>, decisive: bool) -> Result<Datum> {
        let mut unknown = false;
        for a in args {
            match self.scalar(a, row)?.expect_bool() {
                Some(b) if b == decisive => return Ok(Datum::Bool(decisive)),
                Some(_) => {}
                None => unknown = true,
            }
        }
        Ok(if unknown { Datum::Null } else { Datum::Bool(!decisive) })
    }

    fn extremum(&self, greatest: bool, args: &[Expr], row: Row<'_>) -> Result<Datum> {
        let wanted = if greatest { Ordering::Greater } else { Ordering::Less };
        let mut best = Datum::Null;
        for a in args {
            let d = self.scalar(a, row)?;
            if !d.is_null() && (best.is_null() || d.cmp(&best) == wanted) {
                best = d;
            }
        }
        Ok(best)
    }

    fn container(&self, e: &Expr, row: Row<'_>) -> Result<Datum> {
        match e {
            Expr::AnyAll { all, function, left, array } => {
                let left = self.scalar(left, row)?;
                let Datum::Array(values) = self.scalar(array, row)? else { return Ok(Datum::Null) };
                if SHORT.is_exceeded_by(values.len())
                    && is_membership(function, *all)
                    && array.is_row_independent()
                    && let Some(members) = self.members(&values, 1)
                {
                    return Ok(members.test(&left, *all).into());
                }
                self.search(function, *all, left, &values).map(Datum::from)
            }
            Expr::Array { elements, ty } => {
                let values = elements.iter().map(|x| self.scalar(x, row)).collect::<Result<Vec<_>>>()?;
                reserve_all(&values);
                // Arrays that are all NULL make an empty array, and no elements that are NULL.
                let are_missing =
                    values.iter().all(Datum::is_null) && elements.iter().all(|x| x.ty().same_type(ty));
                array_of(if are_missing { Vec::new() } else { values }, ty)
            }
            Expr::Subscript { array, subscripts, .. } => {
                let array = self.scalar(array, row)?;
                let mut at: SmallVec<[i64; 2]> = SmallVec::new();
                for s in subscripts {
                    match self.scalar(s, row)?.expect_int() {
                        Some(i) => at.push(i),
                        None => return Ok(Datum::Null),
                    }
                }
                Ok(array.expect_array().and_then(|a| a.get(&at)).cloned().unwrap_or(Datum::Null))
            }
            _ => Constructor::of(e).expect("only containers are evaluated here").value(self, row),
        }
    }
}

/// Announces the parts of a container. They may share one allocation until the container is printed or stored.
pub(super) fn reserve_all(values: &[Datum]) {
    meridian_budget::reserve(values.iter().map(Datum::heap_size).sum());
}

/// `x [NOT] IN (sorted set)`.
pub(super) fn in_set(d: &Datum, set: &[Datum], has_null: bool, negated: bool) -> Datum {
    if d.is_null() {
        return if set.is_empty() && !has_null { Datum::Bool(negated) } else { Datum::Null };
    }
    if set.binary_search(d).is_ok() {
        return Datum::Bool(!negated);
    }
    if has_null { Datum::Null } else { Datum::Bool(negated) }
}

/// `ARRAY[...]`: of scalars, or of arrays of equal dimensions, which become one array of one dimension more.
pub(super) fn array_of(values: Vec<Datum>, ty: &DataType) -> Result<Datum> {
    let element = ty.element().unwrap_or(DataType::Unknown);
    // An element of a domain over an array is an array itself, and adds no dimension.
    let is_level = |a: &ArrayValue| !element.base().is_array() || a.element_type().base().is_array();
    let nested = values.iter().any(|v| matches!(v, Datum::Array(a) if is_level(a)));
    if !nested {
        return Ok(Datum::Array(Arc::new(ArrayValue::new(element, values))));
    }
    // Among empty arrays, NULL counts as one more.
    if values.iter().all(|v| v.expect_array().is_none_or(|a| a.elements().is_empty())) {
        return Ok(Datum::Array(Arc::new(ArrayValue::new(element, Vec::new()))));
    }
    let mismatch = || {
        SqlError::new(
            SqlState::ARRAY_SUBSCRIPT_ERROR,
            "multidimensional arrays must have array expressions with matching dimensions",
        )
    };
    let mut inner: Option<Vec<meridian_datum::Dimension>> = None;
    let mut flat = Vec::new();
    for v in &values {
        let Datum::Array(a) = v else { return Err(mismatch()) };
        match &inner {
            None => inner = Some(a.dimensions().to_vec()),
            Some(d) if d == a.dimensions() => {}
            Some(_) => return Err(mismatch()),
        }
        flat.extend_from_slice(a.elements());
    }
    let mut dimensions = vec![meridian_datum::Dimension { len: values.len() as i32, lower: 1 }];
    dimensions.extend(inner.unwrap_or_default());
    meridian_datum::array::check_dimensions(dimensions.len())?;
    Ok(Datum::Array(Arc::new(ArrayValue::with_dimensions(element, dimensions, flat))))
}

impl Scope<'_> {
    fn session_value(&self, e: &Expr, row: Row<'_>) -> Result<Datum> {
        let Expr::Session { function, args } = e else { panic!("only catalog functions are evaluated here") };
        if function.is_awaited()
            && let Some(answer) = self.answer(super::subquery::address(e), row)
        {
            return answer;
        }
        let args = self.datums(args, row)?;
        meridian_budget::tick(256);
        if let Some(input) = super::inputs::of_call(*function, &args) {
            self.stmt().eval.note(input);
            if let (meridian_datum::Input::Setting(name), Some(used)) =
                (input, self.stmt().deferred.used_rights())
            {
                used.note_setting(self.stmt(), name);
            }
        }
        match function {
            meridian_introspection::CatalogFunction::CursorValue => return self.stmt().cursor_value(&args),
            meridian_introspection::CatalogFunction::CursorKey => return self.stmt().cursor_key(&args),
            _ => {}
        }
        // A function of this statement may have created the object that is asked about.
        let present = self.stmt().present();
        let catalog = present.as_ref().map_or(&self.stmt().catalog, |present| &present.catalog);
        // Some of these functions change the session.
        meridian_budget::shielded(|| {
            let value = meridian_introspection::evaluate(
                *function,
                &args,
                catalog,
                &*self.stmt().session,
                meridian_plan::pretty,
            );
            if crate::later_formats::is_set_config(e) {
                self.stmt().follow_settings();
            }
            value
        })
    }
}
