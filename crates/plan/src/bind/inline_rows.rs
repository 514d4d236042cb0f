//! SQL functions in FROM whose body is one query: the query takes the place of the call, as that of a view does.
//!
//! Conditions, joins and limits around the call then reach the function's tables.

use std::sync::Arc;

use meridian_catalog::Language;
use meridian_datum::{CastContext, DataType};

use super::inline::variables_of;
use super::{Binder, BoundQuery, Scope, variables_scope};
use crate::expr::Expr;
use crate::logical::{ColId, Rel};
use crate::routine::Routine;
use crate::{PlanContext, PlanMethod};

impl Binder<'_> {
    /// The function's rows under the ids `cols`. `None` if it has to be called, which also reports a body's errors.
    pub(super) fn inlined_rows(
        &mut self,
        routine: &Routine,
        args: &[Expr],
        cols: &[ColId],
        outputs: &[(Arc<str>, DataType)],
    ) -> Option<Rel> {
        if !self.may_inline_rows(routine) || !args.iter().all(is_copyable) {
            return None;
        }
        let statements = crate::parse::parse(&self.ctx.body_rules.code(&routine.desc).ok()?).ok()?;
        let [statement] = statements.as_slice() else { return None };
        let query = statement
            .query()
            .filter(|_| !statement.is_deep && statement.spanner_hints.is_empty() && !statement.has_as_of())?;
        let variables = variables_of(&routine.desc, routine.collation);
        let types = variables.types();
        // The values that steer the plan are those of the statement's parameters, not of the function's.
        let steering = crate::steering::Steering { values: &[], ..self.ctx.steering };
        let ctx = PlanContext {
            unquoted_body: crate::routine::BodyNames::of(&routine.desc),
            steering,
            param_types: &types,
            variables: &variables,
            ..self.ctx.clone()
        };
        let mut inner = Binder::for_statement(&ctx, statement);
        inner.nesting = self.nesting.for_inlined(routine.desc.head.id);
        let (first_col, ctes) = (self.draft.next_col, self.draft.ctes.len());
        let postponed = std::mem::take(&mut self.draft.postponed);
        inner.draft = std::mem::take(&mut self.draft);
        let bound = inner.query(query, &Scope { from: variables_scope(&variables), ..Scope::default() });
        let rel = bound.ok().and_then(|bound| inner.returned(bound, cols, outputs));
        self.draft = std::mem::take(&mut inner.draft);
        self.draft.postponed = postponed;
        // A materialized WITH query is computed once for the statement, and so can't depend on arguments.
        let is_whole = self.draft.ctes.len() == ctes && inner.params.types.len() == args.len();
        self.draft.ctes.truncate(ctes);
        let effects = inner.finish().effects;
        let mut rel = rel.filter(|rel| is_whole && rel.may_replace_call())?;
        if !put_arguments(&mut rel, args) {
            return None;
        }
        self.draft.size.view(&rel).ok()?;
        self.draft.never_locked.extend(first_col..self.draft.next_col);
        self.effects.absorb(effects);
        Some(rel)
    }

    fn may_inline_rows(&self, routine: &Routine) -> bool {
        let desc = &routine.desc;
        // Stored SQL is bound without the search path and the role that the call will have.
        let is_stored = self.only_defines
            || self.findings.is_some()
            || self.ctx.search_path.is_empty()
            || self.acting_as.is_some();
        desc.language == Language::Sql
            && desc.returns_set
            && routine.may_inline_rows()
            && !(desc.is_definer || desc.is_strict || is_stored)
            && desc.settings.is_empty()
            && self.nesting.can_inline(desc.head.id)
            && self.ctx.steering.enabled.has(PlanMethod::FunctionInlining)
    }

    /// The body's columns as the function's, if they have its types.
    fn returned(
        &mut self,
        bound: BoundQuery,
        cols: &[ColId],
        outputs: &[(Arc<str>, DataType)],
    ) -> Option<Rel> {
        if bound.columns.len() != outputs.len() {
            return None;
        }
        let mut exprs = Vec::with_capacity(cols.len());
        for ((col, given), (_, ty)) in cols.iter().zip(&bound.columns).zip(outputs) {
            // A single composite column may be the whole row.
            if given.untyped.is_some() || outputs.len() == 1 && given.ty.is_composite() {
                return None;
            }
            let value = Expr::column(given.col, given.ty.clone());
            exprs.push((*col, self.coerce(value, ty, CastContext::Assignment, 0).ok()?));
        }
        Some(Rel::Project { input: Box::new(bound.rel), exprs })
    }
}

/// An argument is evaluated at each mention, or never. Nested calls multiply its size.
fn is_copyable(arg: &Expr) -> bool {
    const PARTS_MAX: usize = 50;
    let mut parts = 0;
    arg.may_copy()
        && !arg.any(&mut |e| {
            parts += 1;
            parts > PARTS_MAX || matches!(e, Expr::Unplanned(_) | Expr::Domain { .. })
        })
}

/// Replaces the parameters. `false` if the query locks, writes or has windows, whose frames the walk does not reach.
fn put_arguments(rel: &mut Rel, args: &[Expr]) -> bool {
    fn put(e: &mut Expr, args: &[Expr], is_plain: &mut bool) {
        match e {
            Expr::Param { index, .. } => {
                *e = args[*index].clone();
                return;
            }
            Expr::Unplanned(u) => {
                *is_plain &= put_arguments(&mut u.rel, args);
                u.condition.iter_mut().for_each(|c| put(c, args, is_plain));
            }
            _ => {}
        }
        e.for_each_child_mut(&mut |child| put(child, args, is_plain));
    }
    let mut is_plain = !rel.any(&|rel| matches!(rel, Rel::Window { .. } | Rel::Lock { .. } | Rel::Modify(_)));
    rel.for_each_expr_mut(&mut |e| put(e, args, &mut is_plain));
    is_plain
}
