//! Set-returning functions in a select list.
//!
//! A function stands for a column wherever it is written, also within an expression. Its rows are joined to those of the
//! query below the projection. Functions of one level step together, and one whose argument is another comes a level above
//! it, as in PostgreSQL.

use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast;

use super::expr::Cx;
use super::func::CallSyntax;
use super::json::JsonRows;
use super::table_function::is_set_returning;
use super::{At, Binder, name_of, pos, row};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Rel};
use crate::physical::{JoinKind, SetFunction};

/// The set-returning functions of a select list.
#[derive(Default)]
pub(crate) struct SetFunctions(Vec<SetCall>);

struct SetCall {
    function: SetFunction,
    args: Vec<Expr>,
    cols: Vec<ColId>,
    /// How many functions stand within each other here.
    level: usize,
}

impl SetCall {
    fn is_among(&self, cols: &ColSet) -> bool {
        self.cols.iter().any(|col| cols.contains(*col))
    }
}

impl SetFunctions {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn args_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        self.0.iter_mut().flat_map(|c| &mut c.args)
    }

    /// The functions' columns.
    pub(super) fn cols(&self) -> ColSet {
        ColSet::from_cols(self.0.iter().flat_map(|c| c.cols.iter().copied()))
    }

    /// Joins those functions to the rows whose columns are wanted below.
    pub(super) fn join_before(&mut self, rel: Rel, wanted: &ColSet) -> Rel {
        let (below, above) = std::mem::take(&mut self.0).into_iter().partition(|c| c.is_among(wanted));
        self.0 = above;
        SetFunctions(below).join(rel)
    }

    /// Joins the functions to the rows.
    pub(super) fn join(self, mut rel: Rel) -> Rel {
        let levels = self.0.iter().map(|c| c.level + 1).max().unwrap_or(0);
        let mut calls = self.0;
        for level in 0..levels {
            let (now, later): (Vec<_>, Vec<_>) = calls.into_iter().partition(|c| c.level == level);
            calls = later;
            rel = step_together(rel, now);
        }
        rel
    }
}

fn step_together(rel: Rel, mut calls: Vec<SetCall>) -> Rel {
    let (function, args, cols) = match calls.len() {
        0 => return rel,
        1 => {
            let only = calls.remove(0);
            (only.function, only.args, only.cols)
        }
        _ => {
            let cols = calls.iter().flat_map(|c| c.cols.iter().copied()).collect();
            let mut all = Vec::new();
            let mut each = Vec::with_capacity(calls.len());
            for call in calls {
                match call.function {
                    SetFunction::Lockstep(inner) => each.extend(inner),
                    function => each.push((function, call.args.len())),
                }
                all.extend(call.args);
            }
            (SetFunction::Lockstep(each), all, cols)
        }
    };
    let right = Rel::Function { function, args, ordinality: false, cols };
    // Run for each row, so that the rows keep their order.
    Rel::Join {
        kind: JoinKind::Inner,
        left: Box::new(rel),
        right: Box::new(right),
        on: Vec::new(),
        lateral: true,
    }
}

impl Binder<'_> {
    /// `true` if a call with these arguments yields rows. The overloads of a name may differ in that.
    pub(super) fn gives_set(&self, call: &CallSyntax<'_>, args: &[(Expr, u32)]) -> Result<bool> {
        let is_set = is_set_returning(&call.name) && !self.resolver.is_free_name(&call.name);
        let is_built_in = is_set || JsonRows::named(&call.name).is_some_and(JsonRows::needs_rows);
        if !is_built_in && !self.yields_rows(&call.written) {
            return Ok(false);
        }
        let (mut args, mut names) = (args.to_vec(), call.names.clone());
        super::params::drop_out_placeholders(&mut args, &mut names);
        let mut given = Vec::with_capacity(args.len());
        for (at, (value, _)) in args.iter().enumerate() {
            let domain = call.args.get(at).and_then(|written| self.domain_of(written));
            let ty = domain.filter(|domain| domain.same_type(&value.ty())).unwrap_or_else(|| value.ty());
            given.push((names.get(at).cloned().flatten(), ty));
        }
        let chosen = self.resolver.chosen_routine(&call.written, &given, call.variadic)?;
        Ok(chosen.map_or(is_built_in, |routine| routine.returns_set))
    }

    /// A call of a set-returning function, which only a select list can gather.
    pub(super) fn set_returning(
        &mut self,
        call: &CallSyntax<'_>,
        args: Vec<(Expr, u32)>,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        if cx.functions.is_none() {
            return Err(misplaced(cx, call.position));
        }
        let base = args.first().map(|(a, _)| a.ty()).filter(|_| JsonRows::named(&call.name).is_some());
        let (mut function, args, outputs) = self.function_rows(
            &call.written,
            args,
            (&call.args, &call.names, call.variadic),
            None,
            call.position,
        )?;
        let mut cols = self.draft.new_cols(outputs.len());
        let mut witness = None;
        if let SetFunction::Routine(routine) = &mut function {
            self.note_unseen_reads(routine);
            self.declare_users_call();
            if !routine.columns.is_empty() {
                std::sync::Arc::make_mut(routine).has_witness = true;
                cols.push(self.draft.new_col());
                witness = Some([Expr::column(cols[outputs.len()], DataType::Bool)]);
            }
        }
        self.note_function(&function, &args, &cols)?;
        let mut values: Vec<Expr> =
            cols.iter().zip(&outputs).map(|(col, (_, ty))| Expr::column(*col, ty.clone())).collect();
        // Several columns are one row here, which is missing where the function has ended before others of the list.
        let declared = match &function {
            SetFunction::Routine(routine) => Some(routine.result.base()),
            _ => base,
        };
        let mut value = match declared.filter(DataType::is_composite) {
            Some(ty) if matches!(function, SetFunction::JsonRecords { .. }) => {
                let row = self.check_fields(row::packed(values, ty.clone()), &ty)?;
                match args.first() {
                    Some(Expr::Domain { rules, .. }) => {
                        Expr::Domain { input: Box::new(row), rules: rules.clone() }
                    }
                    _ => row,
                }
            }
            Some(ty) => {
                row::optional(witness.as_ref().map_or(&values[..], |own| &own[..]), values.clone(), ty)
            }
            None if values.len() == 1 => values.remove(0),
            None => row::optional(&values, values.clone(), row::of_columns(&outputs)),
        };
        if let SetFunction::Routine(routine) = &function
            && routine.result.is_domain()
            && routine.gives_rows()
        {
            value = self.make_domain(value, &routine.result, meridian_datum::CastContext::Implicit, 0)?;
            self.declare_result(&routine.result);
        }
        let functions = cx.functions.as_mut().expect("checked above");
        let mut used = ColSet::new();
        args.iter().for_each(|a| a.collect_cols(&mut used));
        let below = functions.0.iter().filter(|c| c.is_among(&used)).map(|c| c.level + 1).max();
        functions.0.push(SetCall { function, args, cols, level: below.unwrap_or(0) });
        Ok(value)
    }

    /// `t.f` in a select list, as a call of the set-returning function `f(t)`.
    pub(super) fn set_as_field(&mut self, parts: &[ast::Ident], cx: &mut Cx<'_, '_>) -> Option<Expr> {
        let [table, function] = parts else { return None };
        let (name, at) = (name_of(function), pos(table.span));
        if cx.functions.is_none() || !self.yields_rows(&name) {
            return None;
        }
        // The table's name must stand for its row.
        if !matches!(self.find_column(cx.scope, &name_of(table), at), Ok(None)) {
            return None;
        }
        let row = ast::Expr::Identifier(table.clone());
        let call = CallSyntax {
            written: name.clone(),
            name,
            args: vec![&row],
            star: false,
            names: vec![None],
            variadic: false,
            distinct: false,
            follows_jsonb: false,
            order_by: &[],
            within_group: &[],
            filter: None,
            over: None,
            position: at,
        };
        let args = vec![(self.expr(&row, cx).ok()?, at)];
        self.set_returning(&call, args, cx).ok()
    }

    /// Binds operands that may not be evaluated for a row, among which no function can add rows.
    pub(super) fn without_sets<'c, 's, T>(
        &mut self,
        what: &'static str,
        cx: &mut Cx<'c, 's>,
        bind: impl FnOnce(&mut Self, &mut Cx<'c, 's>) -> Result<T>,
    ) -> Result<T> {
        let functions = cx.functions.take();
        let before = cx.refuses_sets.replace(what);
        let bound = bind(self, cx);
        cx.functions = functions;
        cx.refuses_sets = before;
        bound
    }
}

/// The error of a set-returning function that has no place for its rows.
fn misplaced(cx: &Cx<'_, '_>, at: u32) -> SqlError {
    use super::expr::Clause;
    let message = match (cx.refuses_sets, cx.clause) {
        (Some(what), _) => format!("set-returning functions are not allowed in {what}"),
        (None, Clause::AggregateArgument) => {
            "aggregate function calls cannot contain set-returning function calls".to_owned()
        }
        // PostgreSQL takes them there.
        (None, Clause::GroupBy | Clause::FromFunction) => {
            "set-returning functions are not allowed in this context".to_owned()
        }
        (None, clause) => format!("set-returning functions are not allowed in {}", clause.name()),
    };
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(at)
}
