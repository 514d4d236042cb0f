//! Decides which operators of a query are [postponed](Postponed), and takes them out of its plan.
//!
//! A call may change what the rest of its row reads. So the lowest operator with effects waits together with all above it,
//! if these are filters, select lists and limits. They must not read tables, because a fetch does not have the query's
//! snapshot.

use meridian_catalog::{CatalogSnapshot, RoutineVolatility};
use meridian_datum::{DataType, Datum};
use meridian_plan::routine::KEY_COLUMN;
use meridian_plan::{CommandTag, Expr, Operator, Plan, PlannedStatement, StatementPlan};

use super::Wanted;
use super::postponed::{Postponed, Stage};

/// The plan that runs ahead, and the stages that each of its rows then passes.
type Parts = (Plan, Vec<Stage>);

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
        let columns = planned.columns.as_deref().unwrap_or_default();
        let shown = columns.iter().take_while(|column| !column.name.starts_with(KEY_COLUMN)).count();
        // A cursor that locks its rows counts those that it skips before it makes any call.
        let may_reject = only_selects && !planned.cursors.keys.as_ref().is_some_and(|keys| keys.are_locked);
        let may_wait = |stage: &Stage| {
            // The query would read past a limit that waits, and lock rows that it never gives.
            let locks_more = planned.locks_rows && matches!(stage, Stage::Limit { .. });
            (may_reject || !stage.rejects())
                && !locks_more
                && stage.exprs().iter().all(|e| can_wait(e, catalog))
        };
        let with_has_effects = planned.ctes.iter().any(Plan::has_effects);
        let (source, mut stages) = match peel(plan, params, false) {
            Some(parts) if !with_has_effects && parts.1.iter().all(may_wait) => parts,
            _ if wanted == Wanted::AsFetched => calls_of_list(plan, with_has_effects, catalog)?,
            _ => return None,
        };
        if stages.is_empty() || shown == 0 {
            return None;
        }
        stages.iter_mut().flat_map(Stage::exprs_mut).for_each(|e| fill_in(e, params));

        let mut exprs = vec![Expr::null(DataType::Bool); shown];
        exprs[0] = Expr::Row(columns_of(&source));
        exprs.extend(columns_of(plan).into_iter().skip(shown).map(|key| before(&stages, key)));
        let mut rest = planned.clone();
        let StatementPlan::Query(ahead) = &mut rest.plan else { return None };
        let Plan { op, types, .. } = project(source, exprs);
        (ahead.op, ahead.types) = (op, types);

        let calls_wait_alone = wanted == Wanted::AsFetched
            && matches!(stages.last(), Some(Stage::Compute(list))
                if list.iter().any(Expr::has_effects) && !misses_setting(list, catalog, is_steady_item));
        Some((rest, Postponed::new(stages, shown, calls_wait_alone)))
    }

    /// For rows that are too many to wait for their conditions: what is done as they are read, and what still waits.
    pub(super) fn in_two_steps(&self) -> (Postponed, Option<Postponed>) {
        match &self.stages[..] {
            [earlier @ .., Stage::Compute(list)] if self.calls_wait_alone => {
                let (inputs, items) = inputs_and_items(list, |e| !e.is_volatile());
                let mut first = earlier.to_vec();
                first.push(Stage::Compute(vec![Expr::Row(inputs)]));
                let later = Postponed::new(vec![Stage::Compute(items)], self.shown, false);
                (Postponed::new(first, 1, false), Some(later))
            }
            all => (Postponed::new(all.to_vec(), self.shown, false), None),
        }
    }
}

/// Makes stages of the lowest operator with effects and of those above it. `None` if one of them can't be a stage.
///
/// Conditions keep their order behind those that stay, so none sees a row that a policy or a security barrier rejects.
fn peel(plan: &Plan, params: &[Datum], is_limited: bool) -> Option<Parts> {
    if !plan.has_effects() {
        return Some((plan.clone(), Vec::new()));
    }
    match &plan.op {
        Operator::Project { input, exprs } => {
            let (source, mut stages) = peel(input, params, is_limited)?;
            stages.push(Stage::Compute(exprs.clone()));
            Some((source, stages))
        }
        // Under a LIMIT the conditions before the call wait too, because they may fail for a row behind the last.
        Operator::Filter { input, condition } if is_limited || input.has_effects() => {
            let (source, mut stages) = peel(input, params, is_limited)?;
            stages.extend(condition.conjuncts().iter().cloned().map(Stage::Test));
            Some((source, stages))
        }
        Operator::Filter { input, condition } => {
            let (early, stages) = at_first_effect(condition)?;
            let condition = early.unwrap_or_else(|| Expr::bool(true));
            let op = Operator::Filter { input: input.clone(), condition };
            Some((Plan { op, types: plan.types.clone(), rows: plan.rows }, stages))
        }
        Operator::Scan(scan) if scan.limit.is_none() && !scan.for_update => {
            let (early, stages) = at_first_effect(scan.filter.as_ref()?)?;
            let mut scan = scan.clone();
            scan.filter = early;
            Some((Plan { op: Operator::Scan(scan), types: plan.types.clone(), rows: plan.rows }, stages))
        }
        Operator::Limit { input, limit, offset } => {
            let (source, mut stages) = peel(input, params, is_limited || limit.is_some())?;
            let skipped = count_of(offset.as_ref(), params, 0)?;
            let rejects = stages.iter().any(Stage::rejects);
            if skipped == 0 && !rejects {
                return Some((limited(source, limit.clone()), stages));
            }
            let count = count_of(limit.as_ref(), params, u64::MAX).filter(|count| *count > 0)?;
            let last = skipped.saturating_add(count);
            // OFFSET makes the calls of the rows that it skips. Without it the select list may be the last stage.
            let at = match stages.iter().rposition(Stage::rejects) {
                Some(at) if skipped == 0 => at + 1,
                _ => stages.len(),
            };
            stages.insert(at, Stage::Limit { skipped, last });
            let source = match i64::try_from(last) {
                Ok(last) if !rejects => limited(source, Some(Expr::Const(Datum::Int(last), DataType::Int8))),
                _ => source,
            };
            Some((source, stages))
        }
        _ => None,
    }
}

/// The parts of a condition before the first with effects, and stages for the others.
fn at_first_effect(condition: &Expr) -> Option<(Option<Expr>, Vec<Stage>)> {
    let parts = condition.conjuncts();
    let (early, late) = parts.split_at(parts.iter().position(Expr::has_effects)?);
    let early = match early {
        [] => None,
        [only] => Some(only.clone()),
        several => Some(Expr::And(several.to_vec())),
    };
    Some((early, late.iter().cloned().map(Stage::Test).collect()))
}

/// The value of LIMIT or OFFSET; `absent` for none or NULL. `None` if it is negative or has to be computed.
fn count_of(e: Option<&Expr>, params: &[Datum], absent: u64) -> Option<u64> {
    let value = match e {
        None => return Some(absent),
        Some(Expr::Const(value, _)) => value,
        Some(Expr::Param { index, .. }) => &params[*index],
        Some(Expr::Cast { input, from, to: DataType::Int8, .. }) if from.is_integer() => {
            return count_of(Some(&**input), params, absent);
        }
        Some(_) => return None,
    };
    match value {
        Datum::Null => Some(absent),
        Datum::Int(count) => u64::try_from(*count).ok(),
        _ => None,
    }
}

/// For a query that can't be [peeled](peel): only the calls of its select list wait, with the items that can.
fn calls_of_list(plan: &Plan, with_has_effects: bool, catalog: &CatalogSnapshot) -> Option<Parts> {
    match &plan.op {
        Operator::Limit { input, limit, offset: None } => {
            let (source, stages) = calls_of_list(input, with_has_effects, catalog)?;
            Some((limited(source, limit.clone()), stages))
        }
        Operator::Project { input, exprs } => {
            // The effects that stay in the query have happened for all rows when the first one is fetched.
            let follows_effects = input.has_effects() || with_has_effects;
            let stays = |e: &Expr| is_steady_item(e) && (follows_effects || !can_wait(e, catalog));
            let has_effects = exprs.iter().any(Expr::has_effects);
            if !has_effects || exprs.iter().any(is_tied) || misses_setting(exprs, catalog, stays) {
                return None;
            }
            let (inputs, items) = inputs_and_items(exprs, stays);
            Some((project(Plan::clone(input), inputs), vec![Stage::Compute(items)]))
        }
        _ => None,
    }
}

/// `true` for an item of a select list that is computed, and is not volatile.
fn is_steady_item(e: &Expr) -> bool {
    !e.is_volatile() && !matches!(e, Expr::Column { .. } | Expr::Const(..) | Expr::Param { .. })
}

/// `true` if an item that `stays` behind could miss a setting that another item makes.
fn misses_setting(list: &[Expr], catalog: &CatalogSnapshot, stays: impl Fn(&Expr) -> bool) -> bool {
    list.iter().any(|e| e.may_set(catalog)) && list.iter().any(stays)
}

fn can_wait(e: &Expr, catalog: &CatalogSnapshot) -> bool {
    !is_tied(e) && !reads_tables(e, catalog)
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

fn columns_of(plan: &Plan) -> Vec<Expr> {
    plan.types.iter().enumerate().map(|(at, ty)| Expr::column(at, ty.clone())).collect()
}

fn project(input: Plan, exprs: Vec<Expr>) -> Plan {
    let (types, rows) = (exprs.iter().map(Expr::ty).collect(), input.rows);
    Plan { op: Operator::Project { input: Box::new(input), exprs }, types, rows }
}

fn limited(input: Plan, limit: Option<Expr>) -> Plan {
    let (types, rows) = (input.types.clone(), input.rows);
    Plan { op: Operator::Limit { input: Box::new(input), limit, offset: None }, types, rows }
}

/// Divides a select list into inputs that are computed first, and items over those. An item that `stays` is an input.
fn inputs_and_items(list: &[Expr], stays: impl Fn(&Expr) -> bool) -> (Vec<Expr>, Vec<Expr>) {
    let (mut inputs, mut items) = (Vec::new(), list.to_vec());
    let mut take = |e: &mut Expr| {
        let field = Expr::column(inputs.len(), e.ty());
        inputs.push(std::mem::replace(e, field));
    };
    for item in &mut items {
        if stays(item) { take(item) } else { for_each_column(item, &mut take) }
    }
    (inputs, items)
}

/// A cursor's key column as an expression over the rows before the stages. A key makes no calls, so it need not wait.
fn before(stages: &[Stage], mut key: Expr) -> Expr {
    for stage in stages.iter().rev() {
        let Stage::Compute(list) = stage else { continue };
        for_each_column(&mut key, &mut |column| {
            if let Expr::Column { index, .. } = *column {
                *column = list[index].clone();
            }
        });
    }
    key
}

fn for_each_column(e: &mut Expr, f: &mut dyn FnMut(&mut Expr)) {
    match e {
        Expr::Column { .. } => f(e),
        _ => e.for_each_child_mut(&mut |child| for_each_column(child, f)),
    }
}

/// Replaces parameters by their values, because the statement of a fetch does not have them.
fn fill_in(e: &mut Expr, params: &[Datum]) {
    match e {
        Expr::Param { index, ty } => *e = Expr::Const(params[*index].clone(), ty.clone()),
        _ => e.for_each_child_mut(&mut |child| fill_in(child, params)),
    }
}
