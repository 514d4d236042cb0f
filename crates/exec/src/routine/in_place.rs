//! Assignments whose place and conversion are worked out once, and those that append to a variable without copying it.

use meridian_datum::cast::is_no_op;
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState, Ty};
use meridian_plan::Expr;
use meridian_plan::routine::syntax::{Sql, Target};
use meridian_tuning::shortcut;

use super::assign::Assigned;
use super::plans::{Calls, Form, Planned, Usage, Value};
use super::steps::Run;
use super::variables::Place;

shortcut! {
    /// An assignment keeps its place and its conversion, and may append without a copy.
    const PLANNED_ASSIGNMENT;
}

/// The longest string, as in PostgreSQL.
const TEXT_BYTES_MAX: usize = (1 << 30) - 5;

/// An assignment of an expression without queries to a variable or a field.
pub(super) struct Assignment {
    place: Place,
    change: Change,
    /// The appended part, which is computed instead of the whole expression.
    part: Option<Value>,
}

enum Change {
    Set,
    /// The coercion to the type of the place.
    Coerce(Expr),
    /// `s := s || x || y`
    Text,
    /// `a := a || x`
    Element,
    /// `a := a || b`
    Elements,
}

/// A chain of `||` with an empty string instead of its first operand, if that is the target.
fn appended_text(e: &Expr, is_target: &dyn Fn(&Expr) -> bool) -> Option<Expr> {
    let Expr::Call { function, args } = e else { return None };
    let ("||", [Ty::Text, Ty::Text | Ty::AnyNonArray], [left, right]) =
        (function.def.name, function.def.args, &args[..])
    else {
        return None;
    };
    let left = match is_target(left) {
        true if function.def.args[1] == Ty::Text => return Some(right.clone()),
        true => Expr::Const(Datum::from(""), DataType::Text),
        false => appended_text(left, is_target)?,
    };
    Some(Expr::Call { function: function.clone(), args: vec![left, right.clone()] })
}

/// The elements that an expression appends to the target array.
fn appended_elements(e: &Expr, is_target: &dyn Fn(&Expr) -> bool) -> Option<(Change, Expr)> {
    let Expr::Call { function, args } = e else { return None };
    let change = match (function.def.name, function.def.args) {
        ("||" | "array_append", [Ty::AnyArray, Ty::AnyElement]) => Change::Element,
        ("||" | "array_cat", [Ty::AnyArray, Ty::AnyArray]) => Change::Elements,
        _ => return None,
    };
    is_target(&args[0]).then(|| (change, args[1].clone()))
}

impl Run<'_, '_> {
    fn plan_assignment(&self, target: &Target, planned: &Planned, value: &Value) -> Option<Assignment> {
        let place = self
            .frame
            .place(target)
            .ok()
            .filter(|_| target.subscripts.is_empty() && PLANNED_ASSIGNMENT.is_allowed())?;
        let to = self
            .frame
            .type_at(place)
            .filter(|_| self.frame.slot(place.slot).retyped(place.field).is_none())?;
        // Unless a plain `record` is a `ROW(...)`, only its value tells its width, and the version of its type.
        let has_width = value.row.as_ref().is_some_and(|row| row.len() == to.base().fields().len());
        if value.ty == DataType::Record && to.holds_rows() && !has_width {
            return None;
        }
        if !is_no_op(&value.ty, &to) {
            let from = if value.is_literal { DataType::Unknown } else { value.ty.clone() };
            // The general way checks privileges, waits for calls, and reports errors.
            let (coercion, _) = self.plan_coercion(&from, &to).ok().filter(|(c, _)| c.needs.is_empty())?;
            let Value { expr, calls: Calls::Nothing, .. } = Value::new(coercion.expr) else { return None };
            return Some(Assignment { place, change: Change::Coerce(expr), part: None });
        }
        let is_target = |e: &Expr| {
            let e = match e {
                Expr::Cast { input, from, to, .. } if is_no_op(from, to) => &**input,
                _ => e,
            };
            matches!(e, Expr::Column { index, .. } if planned.layout.places.get(*index) == Some(&place))
        };
        let text = appended_text(&value.expr, &is_target).filter(|_| place.field.is_none());
        let appended =
            text.map(|part| (Change::Text, part)).or_else(|| appended_elements(&value.expr, &is_target));
        Some(match appended {
            Some((change, part)) => Assignment { place, change, part: Some(Value::new(part)) },
            None => Assignment { place, change: Change::Set, part: None },
        })
    }

    /// An assignment's plan with its whole expression; `None` if it takes the general way.
    #[inline]
    fn assignment<'p>(&self, target: &Target, planned: &'p Planned) -> Option<(&'p Assignment, &'p Value)> {
        let Form::Value(value) = &planned.form else { return None };
        let assignment = planned.assignment.get_or_init(|| self.plan_assignment(target, planned, value));
        Some((assignment.as_ref()?, value))
    }

    /// Does an assignment unless it might have to wait. Returns `true` if it is done.
    pub(super) fn assign_at_once(&mut self, target: &Target, sql: &Sql) -> Result<bool> {
        let planned = self.planned(sql, Usage::Expression)?;
        match self.assignment(target, &planned) {
            Some((assignment, whole)) if whole.calls == Calls::Nothing => {
                if whole.is_integral
                    && whole.ty.is_integer()
                    && matches!(assignment.change, Change::Set)
                    && let Some(word) = self.frame.word(&whole.expr)
                {
                    return self.frame.set_integer(assignment.place, word).map(|()| true);
                }
                let value = self.at_once(assignment.part.as_ref().unwrap_or(whole))?;
                self.apply(assignment, whole, value).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    /// Does any assignment.
    pub(super) async fn assign(&mut self, target: &Target, sql: &Sql) -> Result<()> {
        let planned = self.planned(sql, Usage::Expression)?;
        let Some((assignment, whole)) = self.assignment(target, &planned) else {
            let mut value = self.assigned(sql).await?;
            if let (Form::Value(Value { is_literal: true, .. }), Assigned::Value(_, ty)) =
                (&planned.form, &mut value)
            {
                *ty = DataType::Unknown;
            }
            return self.give(target, value).await;
        };
        let value = self.computed(assignment.part.as_ref().unwrap_or(whole)).await?;
        self.apply(assignment, whole, value)
    }

    #[inline]
    fn apply(&mut self, assignment: &Assignment, whole: &Value, value: Datum) -> Result<()> {
        let value = match &assignment.change {
            Change::Set => value,
            Change::Coerce(coercion) => self.coerce_at_once(coercion, value)?,
            Change::Text => return self.append_text(assignment.place, &value),
            Change::Element | Change::Elements => return self.append_elements(assignment, whole, value),
        };
        self.frame.set(assignment.place, value)
    }

    fn append_text(&mut self, place: Place, more: &Datum) -> Result<()> {
        let (Some(text), Some(more)) = (self.frame.text_mut(place.slot), more.expect_str()) else {
            return self.frame.set(place, Datum::Null);
        };
        let len = text.len() + more.len();
        if len > TEXT_BYTES_MAX {
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "requested length too large"));
        }
        if len > text.capacity() {
            let eval = &self.host.statement().eval;
            eval.interruptible(|| eval.allow(len))?;
        }
        text.push_str(more);
        Ok(())
    }

    fn append_elements(&mut self, assignment: &Assignment, whole: &Value, value: Datum) -> Result<()> {
        let more = match assignment.change {
            Change::Element => Some(std::slice::from_ref(&value)),
            _ => value
                .expect_array()
                .filter(|array| array.dimensions().len() <= 1)
                .map(|array| array.elements()),
        };
        let eval = &self.host.statement().eval;
        if let Some(more) = more
            && let Some(array) = self.frame.array_mut(assignment.place)
            && eval.interruptible(|| Ok(array.try_extend(more)))?
        {
            self.meter.note_shared(value.heap_size());
            return Ok(());
        }
        let Expr::Call { function, .. } = &whole.expr else {
            return Err(SqlError::internal("only a call appends"));
        };
        let args = [self.frame.value_at(assignment.place), value];
        self.frame.set(assignment.place, eval.interruptible(|| function.call(eval, &args))?)
    }
}
