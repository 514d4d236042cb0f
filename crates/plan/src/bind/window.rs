//! Window functions: gathered while the select list and ORDER BY are bound, computed after grouping.

use std::borrow::Cow;
use std::collections::HashMap;

use meridian_datum::plain::{TIMETZ_DISTANCE, TIMETZ_PLACE};
use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState};
use sqlparser::ast::{self, WindowFrameBound, WindowFrameUnits, WindowType};

use super::agg::Aggregates;
use super::collation::Need;
use super::expr::{Clause, Cx, position};
use super::func::{CallSyntax, is_window_function};
use super::order::direction;
use super::scope::Scope;
use super::types::{common_type, needs_equality};
use super::{At, Binder, COUNT, name_of, pos};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Order, Rel};
use crate::parse::exclusion;
use crate::physical::{
    Aggregation, FrameBound, FrameExclusion, FrameUnit, WindowCall, WindowFrame, WindowFunction,
};
use crate::same::same_expr;

/// The window functions of a query level, by partitioning and order.
#[derive(Debug, Default)]
pub(crate) struct Windows(Vec<WindowGroup>);

#[derive(Debug)]
struct WindowGroup {
    partition: Vec<Expr>,
    order: Vec<(Expr, bool, bool)>,
    functions: Vec<(ColId, WindowCall)>,
}

impl Windows {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the value of one of the functions is among these columns.
    pub(super) fn gives_any(&self, cols: &ColSet) -> bool {
        self.0.iter().flat_map(|group| &group.functions).any(|(col, _)| cols.contains(*col))
    }

    /// Puts every expression through `f`.
    pub(super) fn rewrite(&mut self, f: &mut dyn FnMut(Expr) -> Result<Expr>) -> Result<()> {
        let mut apply = |e: &mut Expr| -> Result<()> {
            *e = f(std::mem::replace(e, Expr::null(DataType::Unknown)))?;
            Ok(())
        };
        for g in &mut self.0 {
            g.partition.iter_mut().try_for_each(&mut apply)?;
            g.order.iter_mut().try_for_each(|(e, _, _)| apply(e))?;
            for (_, c) in &mut g.functions {
                c.args.iter_mut().try_for_each(&mut apply)?;
                c.filter.iter_mut().try_for_each(&mut apply)?;
            }
        }
        Ok(())
    }
}

fn find<'w>(name: &ast::Ident, windows: &'w HashMap<String, ast::WindowSpec>) -> Result<&'w ast::WindowSpec> {
    windows.get(&name_of(name)).ok_or_else(|| {
        let message = format!("window \"{}\" does not exist", name_of(name));
        SqlError::new(SqlState::UNDEFINED_OBJECT, message).at(pos(name.span))
    })
}

/// A window's definition with what it takes from the window that it names. It may add an order and a frame, and take
/// nothing back. `in_over`: the definition stands in an OVER clause.
pub(super) fn complete(
    spec: &ast::WindowSpec,
    windows: &HashMap<String, ast::WindowSpec>,
    in_over: bool,
) -> Result<ast::WindowSpec> {
    let (_, name) = exclusion(spec);
    let Some(ident) = &name else { return Ok(spec.clone()) };
    let (base, name) = (find(ident, windows)?, name_of(ident));
    let refuse = |message: String| Err(SqlError::new(SqlState::WINDOWING_ERROR, message).at(pos(ident.span)));
    if !spec.partition_by.is_empty() {
        return refuse(format!("cannot override PARTITION BY clause of window \"{name}\""));
    }
    if !spec.order_by.is_empty() && !base.order_by.is_empty() {
        return refuse(format!("cannot override ORDER BY clause of window \"{name}\""));
    }
    if base.window_frame.is_some() {
        let error = refuse(format!("cannot copy window \"{name}\" because it has a frame clause"));
        let adds_nothing = spec.order_by.is_empty() && spec.window_frame.is_none();
        return error.map_err(|e: SqlError| {
            if in_over && adds_nothing { e.with_hint("Omit the parentheses in this OVER clause.") } else { e }
        });
    }
    let order_by = if spec.order_by.is_empty() { &base.order_by } else { &spec.order_by };
    Ok(ast::WindowSpec {
        window_name: spec.window_name.as_ref().and_then(crate::parse::without_name),
        partition_by: base.partition_by.clone(),
        order_by: order_by.clone(),
        window_frame: spec.window_frame.clone(),
    })
}

/// An ORDER BY expression of a window, with its direction and the place of NULLs.
type OrderKey = (Expr, bool, bool);

/// For RANGE with an offset: what values of a type are compared as, and the type of distances between them. Integers are
/// compared as numerics, so that no sum is beyond their type; dates plus intervals are timestamps.
pub(super) fn range_types(key: &DataType) -> Result<(DataType, DataType)> {
    use DataType as T;
    Ok(match key {
        T::Int2 | T::Int4 | T::Int8 | T::Numeric(_) => (T::Numeric(None), T::Numeric(None)),
        T::Float4 | T::Float8 => (T::Float8, T::Float8),
        T::Date | T::Timestamp => (T::Timestamp, T::Interval),
        T::TimestampTz => (T::TimestampTz, T::Interval),
        T::Interval => (T::Interval, T::Interval),
        // As numbers, times do not go round at midnight.
        T::Time => (T::Numeric(None), T::Interval),
        T::Plain(_) if key.pg_name() == "timetz" => (T::Numeric(None), T::Interval),
        other => {
            let message =
                format!("RANGE with offset PRECEDING/FOLLOWING is not supported for column type {other}");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
    })
}

fn reads_only_outer_columns(offset: &Expr, scope: &Scope<'_>) -> bool {
    let is_outer = |col: ColId| {
        let mut outer = std::iter::successors(scope.parent, |level| level.parent);
        !scope.from.cols().contains(col) && outer.any(|level| level.from.cols().contains(col))
    };
    let cols = offset.cols();
    cols.iter().all(is_outer)
}

fn is_nan(distance: &Expr) -> bool {
    match distance {
        Expr::Const(Datum::Text(text), DataType::Unknown) => text.trim().eq_ignore_ascii_case("nan"),
        Expr::Const(Datum::Numeric(value), _) => value.is_nan(),
        _ => false,
    }
}

fn is_infinite(distance: &Expr) -> bool {
    distance.any(&mut |e| match e {
        Expr::Const(Datum::Float4(value), _) => value.is_infinite(),
        Expr::Const(Datum::Float8(value), _) => value.is_infinite(),
        Expr::Const(Datum::Interval(value), _) => !value.is_finite(),
        Expr::Const(Datum::Text(text), _) => text.to_ascii_lowercase().contains("infinity"),
        Expr::Const(Datum::Numeric(value), _) => value.parts().is_none() && !value.is_nan(),
        _ => false,
    })
}

impl Binder<'_> {
    pub(super) fn window_function(
        &mut self,
        call: &CallSyntax<'_>,
        over: &WindowType,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let at = call.position;
        if cx.windows.is_none() {
            let message = match cx.clause {
                Clause::AggregateArgument => {
                    "aggregate function calls cannot contain window function calls".to_owned()
                }
                c => format!("window functions are not allowed in {}", c.name()),
            };
            let state = if cx.clause == Clause::AggregateArgument {
                SqlState::GROUPING_ERROR
            } else {
                SqlState::WINDOWING_ERROR
            };
            return Err(SqlError::new(state, message).at(at));
        }
        if call.distinct {
            let message = "DISTINCT is not implemented for window functions";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(at));
        }
        if !call.order_by.is_empty() {
            let message = "aggregate ORDER BY is not implemented for window functions";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(at));
        }
        let spec = match over {
            WindowType::WindowSpec(spec) if exclusion(spec).1.is_none() => Cow::Borrowed(spec),
            _ => Cow::Owned(self.window_spec(over, cx)?),
        };
        if let (Cow::Owned(_), WindowType::WindowSpec(own)) = (&spec, over) {
            self.note_window(own, cx.scope)?;
        }
        // Arguments may hold aggregates of this level, but no window functions.
        let (function, args, ty) = self.window_call(call, cx)?;
        let filter = match call.filter {
            Some(f) => Some(self.condition(f, &mut Cx::new(cx.scope, Clause::Filter))?),
            None => None,
        };
        if filter.is_some() && !matches!(function, WindowFunction::Aggregate(_) | WindowFunction::Fold(_)) {
            let message = "FILTER is not implemented for non-aggregate window functions";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(at));
        }
        let mut wcx = Cx::new(cx.scope, Clause::WindowDefinition);
        wcx.aggregates = cx.aggregates.as_deref_mut();
        let mut partition = Vec::with_capacity(spec.partition_by.len());
        for e in &spec.partition_by {
            let key = self.typed_expr(e, &mut wcx)?;
            needs_equality(&key.ty(), position(e))?;
            partition.push(key);
        }
        let mut order = Vec::with_capacity(spec.order_by.len());
        for k in &spec.order_by {
            let (descending, nulls_first) = direction(&k.options);
            let key = self.typed_expr(&k.expr, &mut wcx)?;
            self.check_sort_key(k, &key)?;
            order.push((self.sorted_by(k, key)?, descending, nulls_first));
        }
        let mut frame = self.frame(spec.window_frame.as_ref(), &order, cx)?;
        frame.exclusion = exclusion(&spec).0;
        if frame.unit == FrameUnit::Groups && order.is_empty() {
            let message = "GROUPS mode requires an ORDER BY clause";
            return Err(SqlError::new(SqlState::WINDOWING_ERROR, message).at(at));
        }
        let col = self.draft.new_col();
        let mut args = args;
        let range = self.range_values(&frame, &order)?;
        let frame_args = range.len();
        args.extend(range);
        let mut call = WindowCall { function, args, frame_args, filter, frame, ty };
        let outcome = self.collate_window_call(&mut call).at(at)?;
        let ty = call.ty.clone();
        let mut keys = partition.iter_mut().chain(order.iter_mut().map(|(key, ..)| key));
        keys.try_for_each(|key| self.collate_key(key, Need::Order))?;
        let windows = cx.windows.as_mut().expect("checked above");
        let same = |g: &&mut WindowGroup| {
            g.partition.len() == partition.len()
                && g.partition.iter().zip(&partition).all(|(a, b)| same_expr(a, b))
                && g.order.len() == order.len()
                && g.order.iter().zip(&order).all(|(a, b)| a.1 == b.1 && a.2 == b.2 && same_expr(&a.0, &b.0))
        };
        match windows.0.iter_mut().find(same) {
            Some(g) => g.functions.push((col, call)),
            None => windows.0.push(WindowGroup { partition, order, functions: vec![(col, call)] }),
        }
        self.collated_outcome(Expr::column(col, ty), outcome)
    }

    /// Binds the definitions of named windows for their text: a window that is used is bound from a copy.
    pub(super) fn note_windows(&mut self, s: &ast::Select, scope: &Scope<'_>) -> Result<()> {
        for window in &s.named_window {
            if let ast::NamedWindowExpr::WindowSpec(spec) = &window.1 {
                self.note_window(spec, scope)?;
            }
        }
        Ok(())
    }

    fn note_window(&mut self, spec: &ast::WindowSpec, scope: &Scope<'_>) -> Result<()> {
        if self.findings.is_none() {
            return Ok(());
        }
        let mut aggregates = Aggregates::default();
        let keys = spec.order_by.iter().map(|key| &key.expr);
        for e in spec.partition_by.iter().chain(keys) {
            let mut cx = Cx::new(scope, Clause::WindowDefinition);
            cx.aggregates = Some(&mut aggregates);
            self.expr(e, &mut cx)?;
        }
        let bounds =
            spec.window_frame.iter().flat_map(|f| std::iter::once(&f.start_bound).chain(&f.end_bound));
        for bound in bounds {
            if let ast::WindowFrameBound::Preceding(Some(e)) | ast::WindowFrameBound::Following(Some(e)) =
                bound
            {
                self.expr(e, &mut Cx::new(scope, Clause::WindowDefinition))?;
            }
        }
        Ok(())
    }

    fn window_spec(&self, over: &WindowType, cx: &Cx<'_, '_>) -> Result<ast::WindowSpec> {
        match over {
            WindowType::NamedWindow(name) => find(name, &cx.scope.windows).cloned(),
            WindowType::WindowSpec(spec) => complete(spec, &cx.scope.windows, true),
        }
    }

    fn window_call(
        &mut self,
        call: &CallSyntax<'_>,
        cx: &mut Cx<'_, '_>,
    ) -> Result<(WindowFunction, Vec<Expr>, DataType)> {
        use WindowFunction as W;
        let at = call.position;
        if self.names_aggregate(&call.written) {
            let bound = self.window_aggregate(call, cx)?;
            return Ok(bound);
        }
        if !is_window_function(&call.name) {
            let message = format!(
                "OVER specified, but {} is not a window function nor an aggregate function",
                call.name
            );
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(at));
        }
        let mut args = Vec::with_capacity(call.args.len());
        for a in &call.args {
            let mut acx = Cx::new(cx.scope, cx.clause);
            acx.aggregates = cx.aggregates.as_deref_mut();
            // Counts and defaults get their types below.
            let is_value = args.is_empty() && call.name != "ntile";
            let mut bound = self.expr(a, &mut acx)?;
            // An untyped value of `lag` and `lead` takes the type of their default.
            if is_value && (call.args.len() < 3 || bound.ty() != DataType::Unknown) {
                bound = self.settle(bound)?;
            }
            args.push((bound, position(a)));
        }
        let expect = |low: usize, high: usize| -> Result<()> {
            if (low..=high).contains(&args.len()) {
                return Ok(());
            }
            let types: Vec<String> = args.iter().map(|(a, _)| a.ty().to_string()).collect();
            let message = format!("function {}({}) does not exist", call.name, types.join(", "));
            Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message).at(at))
        };
        let first = args.first().map(|(a, _)| a.ty().without_modifier());
        let (function, ty) = match call.name.as_str() {
            "row_number" | "rank" | "dense_rank" | "percent_rank" | "cume_dist" => {
                expect(0, 0)?;
                match call.name.as_str() {
                    "row_number" => (W::RowNumber, DataType::Int8),
                    "rank" => (W::Rank, DataType::Int8),
                    "dense_rank" => (W::DenseRank, DataType::Int8),
                    "percent_rank" => (W::PercentRank, DataType::Float8),
                    _ => (W::CumeDist, DataType::Float8),
                }
            }
            "ntile" => {
                expect(1, 1)?;
                (W::Ntile, DataType::Int4)
            }
            "first_value" | "last_value" => {
                expect(1, 1)?;
                let w = if call.name == "first_value" { W::FirstValue } else { W::LastValue };
                (w, first.clone().unwrap_or(DataType::Text))
            }
            "nth_value" => {
                expect(2, 2)?;
                (W::NthValue, first.clone().unwrap_or(DataType::Text))
            }
            _ => {
                expect(1, 3)?;
                let w = if call.name == "lag" { W::Lag } else { W::Lead };
                let types: Vec<DataType> = args.iter().step_by(2).map(|(a, _)| a.ty()).collect();
                (w, common_type(&call.name, &types).at(at)?.without_modifier())
            }
        };
        let args = self.window_args(&function, args, &ty)?;
        Ok((function, args, ty))
    }

    fn window_args(
        &mut self,
        f: &WindowFunction,
        args: Vec<(Expr, u32)>,
        ty: &DataType,
    ) -> Result<Vec<Expr>> {
        let mut out: Vec<Expr> = Vec::with_capacity(3);
        let counts = matches!(f, WindowFunction::Ntile);
        let shifts = matches!(f, WindowFunction::Lag | WindowFunction::Lead);
        for (i, (a, p)) in args.into_iter().enumerate() {
            out.push(match i {
                0 if counts => self.coerce(a, &DataType::Int4, CastContext::Implicit, p)?,
                0 if shifts => self.coerce(a, ty, CastContext::Implicit, p)?,
                0 => a,
                1 => self.coerce(a, &DataType::Int4, CastContext::Implicit, p)?,
                _ => self.coerce(a, ty, CastContext::Implicit, p)?,
            });
        }
        if shifts {
            if out.len() == 1 {
                out.push(Expr::Const(Datum::Int(1), DataType::Int4));
            }
            if out.len() == 2 {
                out.push(Expr::null(ty.clone()));
            }
        }
        Ok(out)
    }

    fn window_aggregate(
        &mut self,
        call: &CallSyntax<'_>,
        cx: &mut Cx<'_, '_>,
    ) -> Result<(WindowFunction, Vec<Expr>, DataType)> {
        let mut args = Vec::with_capacity(call.args.len());
        for a in &call.args {
            let mut acx = Cx::new(cx.scope, cx.clause);
            acx.aggregates = cx.aggregates.as_deref_mut();
            args.push((self.expr(a, &mut acx)?, position(a)));
        }
        if args.is_empty() && !call.star {
            let message = format!("{}(*) must be used to call a parameterless aggregate function", call.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(call.position));
        }
        let (function, args) = self.aggregation(call, args)?;
        let ty = function.result_type();
        let function = match function {
            Aggregation::BuiltIn(function) => WindowFunction::Aggregate(function),
            Aggregation::Defined(folding) => WindowFunction::Fold(folding),
        };
        Ok((function, args, ty))
    }

    fn frame(
        &mut self,
        frame: Option<&ast::WindowFrame>,
        order: &[OrderKey],
        cx: &Cx<'_, '_>,
    ) -> Result<WindowFrame> {
        let Some(f) = frame else {
            return Ok(WindowFrame {
                unit: FrameUnit::Range,
                start: FrameBound::UnboundedPreceding,
                end: FrameBound::CurrentRow,
                exclusion: FrameExclusion::None,
            });
        };
        let unit = match f.units {
            WindowFrameUnits::Rows => FrameUnit::Rows,
            WindowFrameUnits::Range => FrameUnit::Range,
            WindowFrameUnits::Groups => FrameUnit::Groups,
        };
        let start = self.frame_bound(&f.start_bound, unit, order, cx)?;
        let end = match &f.end_bound {
            Some(b) => self.frame_bound(b, unit, order, cx)?,
            None => FrameBound::CurrentRow,
        };
        let wrong = |m: &'static str| Err(SqlError::new(SqlState::WINDOWING_ERROR, m));
        match (&start, &end) {
            (FrameBound::UnboundedFollowing, _) => wrong("frame start cannot be UNBOUNDED FOLLOWING"),
            (_, FrameBound::UnboundedPreceding) => wrong("frame end cannot be UNBOUNDED PRECEDING"),
            (FrameBound::CurrentRow, FrameBound::Preceding(_)) => {
                wrong("frame starting from current row cannot have preceding rows")
            }
            (FrameBound::Following(_), FrameBound::Preceding(_) | FrameBound::CurrentRow) => {
                wrong("frame starting from following row cannot have preceding rows")
            }
            _ => Ok(WindowFrame { unit, start, end, exclusion: FrameExclusion::None }),
        }
    }

    fn frame_bound(
        &mut self,
        b: &WindowFrameBound,
        unit: FrameUnit,
        order: &[OrderKey],
        cx: &Cx<'_, '_>,
    ) -> Result<FrameBound> {
        let offset = |b: &mut Self, e: &ast::Expr| -> Result<Expr> {
            let at = position(e);
            let bound = b.expr(e, &mut Cx::new(cx.scope, Clause::WindowDefinition))?;
            if !reads_only_outer_columns(&bound, cx.scope) {
                let unit = match unit {
                    FrameUnit::Rows => "ROWS",
                    FrameUnit::Groups => "GROUPS",
                    FrameUnit::Range => "RANGE",
                };
                let message = format!("argument of {unit} must not contain variables");
                return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message).at(at));
            }
            if unit != FrameUnit::Range {
                return b.coerce(bound, &COUNT, CastContext::Assignment, at);
            }
            let [(key, ..)] = order else {
                let message = "RANGE with offset PRECEDING/FOLLOWING requires exactly one ORDER BY column";
                return Err(SqlError::new(SqlState::WINDOWING_ERROR, message).at(at));
            };
            let (_, distance) = range_types(&key.ty()).at(at)?;
            let (key, given) = (key.ty(), bound.ty());
            if is_nan(&bound) {
                let message = "invalid preceding or following size in window function";
                return Err(SqlError::new(SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE, message));
            }
            let is_time = key.same_type(&DataType::Time);
            let within_day = |mut distance: Expr| {
                if let Expr::Const(Datum::Interval(by), _) = &mut distance
                    && is_time
                    && by.is_finite()
                {
                    (by.months, by.days) = (0, 0);
                }
                distance
            };
            b.coerce(bound, &distance, CastContext::Implicit, at).map(within_day).map_err(|_| {
                let message = format!(
                    "RANGE with offset PRECEDING/FOLLOWING is not supported for column type {key} and offset type {given}"
                );
                SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                    .with_hint("Cast the offset value to an appropriate type.")
                    .at(at)
            })
        };
        Ok(match b {
            WindowFrameBound::CurrentRow => FrameBound::CurrentRow,
            WindowFrameBound::Preceding(None) => FrameBound::UnboundedPreceding,
            WindowFrameBound::Following(None) => FrameBound::UnboundedFollowing,
            WindowFrameBound::Preceding(Some(e)) => FrameBound::Preceding(offset(self, e)?),
            WindowFrameBound::Following(Some(e)) => FrameBound::Following(offset(self, e)?),
        })
    }

    /// What a frame with distances compares: the ORDER BY value, and the values at which it starts and ends.
    fn range_values(&mut self, frame: &WindowFrame, order: &[OrderKey]) -> Result<Vec<Expr>> {
        let edges = [(&frame.start, true), (&frame.end, false)].into_iter().filter_map(
            |(bound, is_start)| match bound {
                FrameBound::Preceding(distance) => Some((distance, true, is_start)),
                FrameBound::Following(distance) => Some((distance, false, is_start)),
                _ => None,
            },
        );
        let edges: Vec<(&Expr, bool, bool)> = edges.collect();
        if frame.unit != FrameUnit::Range || edges.is_empty() {
            return Ok(Vec::new());
        }
        let [(key, descending, _)] = order else {
            return Err(SqlError::internal("a frame with distances has one order"));
        };
        let (compared, distance_type) = range_types(&key.ty())?;
        let is_time = matches!(key.ty(), DataType::Time | DataType::Plain(_));
        let has_infinities = matches!(key.ty(), DataType::Float4 | DataType::Float8 | DataType::Numeric(_));
        let key = match key.ty() {
            DataType::Plain(_) => crate::collated::call(&TIMETZ_PLACE, vec![key.clone()], compared.clone()),
            DataType::Time => {
                let since_midnight =
                    self.coerce(key.clone(), &DataType::Interval, CastContext::Explicit, 0)?;
                crate::collated::call(&TIMETZ_DISTANCE, vec![since_midnight], compared.clone())
            }
            _ => self.coerce(key.clone(), &compared, CastContext::Explicit, 0)?,
        };
        let mut out = vec![key.clone()];
        for (distance, preceding, is_start) in edges {
            let symbol = if preceding == *descending { "+" } else { "-" };
            let mut distance = self.coerce(distance.clone(), &distance_type, CastContext::Explicit, 0)?;
            // The edge of an infinite key would fail before the executor checks the distance.
            if matches!(&distance, Expr::Const(Datum::Interval(by), _) if !by.is_finite() && by.us < 0) {
                let message = "invalid preceding or following size in window function";
                return Err(SqlError::new(SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE, message));
            }
            // A parameter, a subquery or an outer column may turn out to be infinite.
            let unknown = (has_infinities && distance.as_const().is_none()).then(|| distance.clone());
            let is_endless = unknown.is_some() || is_infinite(&distance);
            if is_time {
                distance = crate::collated::call(&TIMETZ_DISTANCE, vec![distance], compared.clone());
            }
            let edge = self.operator(symbol, key.clone(), distance, 0)?;
            let mut edge = self.coerce(edge, &compared, CastContext::Explicit, 0)?;
            if is_endless {
                // Infinity minus infinity is NaN. As in PostgreSQL, such an edge leaves no number out.
                let infinity = |b: &mut Self, is_positive: bool| {
                    let text = if is_positive { "infinity" } else { "-infinity" };
                    meridian_datum::parse_text(b.ctx.eval, text, &compared)
                        .map(|value| Expr::Const(value, compared.clone()))
                };
                let (opposite, outermost) =
                    (infinity(self, symbol == "-")?, infinity(self, is_start == *descending)?);
                let mut cancels = self.operator("=", key.clone(), opposite, 0)?;
                if let Some(distance) = unknown {
                    let endless = infinity(self, true)?;
                    cancels = Expr::And(vec![cancels, self.operator("=", distance, endless, 0)?]);
                }
                let branches = vec![(cancels, outermost)];
                edge = Expr::Case { branches, otherwise: Box::new(edge), ty: compared.clone() };
            }
            out.push(edge);
        }
        Ok(out)
    }

    /// Computes the window functions of a level above its rows.
    pub(super) fn window_rel(&mut self, mut rel: Rel, windows: Windows) -> Result<Rel> {
        for g in windows.0 {
            let mut extra: Vec<(ColId, Expr)> = Vec::new();
            let own = rel.col_set();
            let mut id_of = |b: &mut Self, e: Expr| match e {
                // One of an outer query is a value like others.
                Expr::Column { index, .. } if own.contains(index) => index,
                other => {
                    let id = b.draft.new_col();
                    extra.push((id, other));
                    id
                }
            };
            let partition: Vec<ColId> = g.partition.into_iter().map(|e| id_of(self, e)).collect();
            let order: Vec<Order> = g
                .order
                .into_iter()
                .map(|(e, descending, nulls_first)| Order { col: id_of(self, e), descending, nulls_first })
                .collect();
            if !extra.is_empty() {
                let mut exprs: Vec<(ColId, Expr)> =
                    rel.typed_cols().into_iter().map(|(c, t)| (c, Expr::column(c, t))).collect();
                exprs.extend(extra);
                rel = Rel::Project { input: Box::new(rel), exprs };
            }
            let mut keys: Vec<Order> =
                partition.iter().map(|c| Order { col: *c, descending: false, nulls_first: false }).collect();
            for o in &order {
                if !keys.iter().any(|k| k.col == o.col) {
                    keys.push(*o);
                }
            }
            if !keys.is_empty() {
                rel = Rel::Sort { input: Box::new(rel), keys };
            }
            rel = Rel::Window { input: Box::new(rel), partition, order, functions: g.functions };
        }
        Ok(rel)
    }
}
