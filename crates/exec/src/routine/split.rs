//! Decides which expressions of a query are [postponed](Postponed), and takes them out of its plan.
//!
//! A call may change what the rest of its row reads. So the conditions behind it and all computed items of the select list
//! wait with it. Only those that read tables can't, because a fetch does not have the query's snapshot.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, RoutineVolatility};
use meridian_datum::{DataType, Datum};
use meridian_plan::routine::KEY_COLUMN;
use meridian_plan::{CommandTag, Expr, Operator, Plan, PlannedStatement, StatementPlan};

use super::Wanted;
use super::postponed::Postponed;
use crate::later_formats::is_set_config;

impl Postponed {
    /// Takes the calls with effects out of a query, with all that has to follow them. `None` if it has none, or they can't
    /// wait.
    pub fn split(
        planned: &PlannedStatement,
        params: &[Datum],
        catalog: &CatalogSnapshot,
        wanted: Wanted,
    ) -> Option<(PlannedStatement, Postponed)> {
        let StatementPlan::Query(plan) = &planned.plan else { return None };
        let only_selects = planned.tag == CommandTag::Select && !planned.writes_in_with;
        let is_asked = wanted == Wanted::AsFetched || wanted == Wanted::AsAsked && only_selects;
        let has_calls = planned.has_effects || planned.calls_volatile;
        if !is_asked || !has_calls {
            return None;
        }
        let (input, exprs) = select_list(plan).unwrap_or((plan, &[][..]));
        let can_wait = |e: &Expr| !is_tied(e) && !reads_tables(e, catalog);
        let (shown, all_wait) = (shown_columns(planned), exprs.iter().all(can_wait));
        // A cursor that locks its rows counts those that it skips before it makes any call.
        let locks = planned.cursors.keys.as_ref().is_some_and(|keys| keys.are_locked);
        let with_has_effects = planned.ctes.iter().any(Plan::has_effects);
        let source: &Plan = if let Operator::Project { input, .. } = &plan.op { input } else { plan };
        let mut conditions = late_conditions(source)
            .filter(|_| !with_has_effects)
            .filter(|late| only_selects && !locks && shown > 0 && all_wait && late.iter().all(can_wait))
            .unwrap_or_default();
        let has_conditions = !conditions.is_empty();
        // The effects that stay in the query have happened for all rows when the first one is fetched.
        let follows_effects = !has_conditions && (input.has_effects() || with_has_effects);
        let stays = |e: &Expr| !e.is_volatile() && is_computed(e) && (follows_effects || !can_wait(e));
        let (has_effects, sets) =
            (exprs.iter().any(Expr::has_effects), exprs.iter().any(|e| may_set(e, catalog)));
        let misses_setting_early = sets && exprs.iter().any(|e| !e.is_volatile() && is_computed(e));
        let calls_wait_alone = wanted == Wanted::AsFetched && has_effects && !misses_setting_early;
        if !has_conditions {
            let is_exact = all_wait && !follows_effects;
            let misses_setting = sets && exprs.iter().any(stays);
            if !has_effects
                || exprs.iter().any(is_tied)
                || misses_setting
                || !is_exact && wanted != Wanted::AsFetched
            {
                return None;
            }
        }

        let mut rest = planned.clone();
        let StatementPlan::Query(plan) = &mut rest.plan else { return None };
        if has_conditions {
            drop_conditions(plan, conditions.len());
        }
        let (mut taken, mut inputs) = (Vec::new(), Vec::new());
        conditions.iter_mut().for_each(|condition| take_inputs(condition, params, &mut inputs));
        replace_items(plan, &mut |at, e| {
            let waits = e.is_volatile() || at < shown && is_computed(e) && !stays(e);
            // The first column also carries the inputs of the conditions.
            (waits || at == 0 && has_conditions).then(|| {
                let mut item = e.clone();
                take_inputs(&mut item, params, &mut inputs);
                taken.push((at, item));
                std::mem::take(&mut inputs)
            })
        });
        Some((rest, Postponed::new(conditions, taken, calls_wait_alone)))
    }

    /// For rows that are too many to wait for their conditions: what is done as they are read, and what still waits.
    pub(super) fn in_two_steps(&self) -> (Postponed, Option<Postponed>) {
        let (mut first, mut later) = (self.exprs.to_vec(), Vec::new());
        if self.calls_wait_alone {
            for (at, e) in &mut first {
                let mut inputs = Vec::new();
                if e.is_volatile() {
                    take_inputs(e, &[], &mut inputs);
                } else {
                    // The plan has a row of inputs in this column, so the finished value is passed on in one.
                    let field = Expr::column(0, e.ty());
                    inputs.push(std::mem::replace(e, field));
                }
                later.push((*at, std::mem::replace(e, Expr::Row(inputs))));
            }
        }
        let later = self.calls_wait_alone.then(|| Postponed::new(Vec::new(), later, false));
        (Postponed::new(self.conditions.to_vec(), first, false), later)
    }
}

/// The number of columns before those of a cursor's keys.
pub(super) fn shown_columns(planned: &PlannedStatement) -> usize {
    let columns = planned.columns.as_deref().unwrap_or_default();
    columns.iter().take_while(|column| !column.name.starts_with(KEY_COLUMN)).count()
}

fn is_computed(e: &Expr) -> bool {
    !matches!(e, Expr::Column { .. } | Expr::Const(..) | Expr::Param { .. })
}

/// `true` for a volatile expression that can't be computed apart from its query.
fn is_tied(e: &Expr) -> bool {
    let mut is_shared = |e: &Expr| matches!(e, Expr::Shared { id, .. } if *id >= Expr::SHARED_BY_LIST);
    e.is_volatile() && (e.has_subquery() || e.any(&mut is_shared))
}

/// `true` if an expression may read under the query's snapshot. A volatile routine takes its own.
pub(super) fn reads_tables(e: &Expr, catalog: &CatalogSnapshot) -> bool {
    e.any(&mut |part| match part {
        Expr::Subquery(_) => true,
        Expr::Routine { routine, .. } if routine.desc.volatility != RoutineVolatility::Volatile => {
            let reach = catalog.reach(routine.desc.head.id);
            reach.is_dynamic() || reach.tables().next().is_some()
        }
        _ => false,
    })
}

/// `true` if an expression names `set_config`, or a volatile routine that uses the session's state.
fn may_set(e: &Expr, catalog: &CatalogSnapshot) -> bool {
    e.any(&mut |part| match part {
        Expr::Routine { routine, .. } if routine.desc.volatility == RoutineVolatility::Volatile => {
            catalog.reach(routine.desc.head.id).shares_session_state
        }
        _ => is_set_config(part),
    })
}

/// The input and the expressions that give a query's rows. OFFSET makes calls for rows that it does not give.
fn select_list(plan: &Plan) -> Option<(&Plan, &[Expr])> {
    match &plan.op {
        Operator::Project { input, exprs } => Some((&**input, &exprs[..])),
        Operator::Limit { input, offset: None, .. } => select_list(input),
        _ => None,
    }
}

/// The conditions of the filters at the top of a plan, from the first with effects on. Those below a LIMIT are needed to
/// count its rows.
///
/// They keep their order behind all others, so none sees a row that a policy or a security barrier before it rejects.
fn late_conditions(source: &Plan) -> Option<Vec<Expr>> {
    let condition = match &source.op {
        Operator::Filter { input, condition } if input.has_effects() => {
            let mut late = late_conditions(input)?;
            late.extend_from_slice(condition.conjuncts());
            return Some(late);
        }
        Operator::Filter { condition, .. } => condition,
        Operator::Scan(scan) if scan.limit.is_none() && !scan.for_update => scan.filter.as_ref()?,
        _ => return None,
    };
    let parts = condition.conjuncts();
    Some(parts[parts.iter().position(Expr::has_effects)?..].to_vec())
}

/// Removes the `count` [`late_conditions`] of a plan, and gives it a select list if it has none.
fn drop_conditions(plan: &mut Plan, count: usize) {
    if !matches!(plan.op, Operator::Project { .. }) {
        let exprs = plan.types.iter().enumerate().map(|(at, ty)| Expr::column(at, ty.clone())).collect();
        plan.op = Operator::Project { input: Box::new(plan.clone()), exprs };
    }
    if let Operator::Project { input, .. } = &mut plan.op {
        drop_last(input, count);
    }
}

/// Removes the last `count` conditions of the filters at the top of a plan.
fn drop_last(source: &mut Plan, count: usize) {
    let earlier = |condition: &Expr| {
        let parts = condition.conjuncts();
        match &parts[..parts.len().saturating_sub(count)] {
            [] => None,
            [only] => Some(only.clone()),
            several => Some(Expr::And(several.to_vec())),
        }
    };
    match &mut source.op {
        Operator::Filter { input, condition } => {
            let own = condition.conjuncts().len();
            if count > own {
                drop_last(input, count - own);
            }
            *condition = earlier(condition).unwrap_or_else(|| Expr::bool(true));
        }
        Operator::Scan(scan) => scan.filter = scan.filter.as_ref().and_then(earlier),
        _ => {}
    }
}

/// Replaces each item of a [`select_list`] for which `inputs_of` gives inputs by a row of these.
fn replace_items(plan: &mut Plan, inputs_of: &mut dyn FnMut(usize, &Expr) -> Option<Vec<Expr>>) {
    match &mut plan.op {
        Operator::Project { exprs, .. } => {
            for (at, e) in exprs.iter_mut().enumerate() {
                if let Some(inputs) = inputs_of(at, e) {
                    *e = Expr::Row(inputs);
                    Arc::make_mut(&mut plan.types)[at] = DataType::Record;
                }
            }
        }
        Operator::Limit { input, .. } => {
            replace_items(input, inputs_of);
            plan.types = Arc::clone(&input.types);
        }
        _ => {}
    }
}

/// Makes an expression one over a row of `inputs`, without parameters.
fn take_inputs(e: &mut Expr, params: &[Datum], inputs: &mut Vec<Expr>) {
    match e {
        Expr::Param { index, ty } => *e = Expr::Const(params[*index].clone(), ty.clone()),
        Expr::Column { ty, .. } => {
            let field = Expr::column(inputs.len(), ty.clone());
            inputs.push(std::mem::replace(e, field));
        }
        _ => e.for_each_child_mut(&mut |child| take_inputs(child, params, inputs)),
    }
}
