//! Replaces the operator tree by a point plan if a statement touches one row by primary key.

use std::sync::Arc;

use meridian_tuning::shortcut;

use crate::expr::Expr;
use crate::modify::{InsertSource, Modify, ModifyAction, PointDelete, PointSelect, PointUpdate};
use crate::physical::{Operator, Plan, Scan, SpanKey, Spans};
use crate::planned::StatementPlan;

shortcut! {
    /// A statement on one primary key runs without operators.
    const POINT_PLANS;
}

/// Returns a point plan if the statement qualifies, and otherwise the operator tree.
pub(crate) fn shorten(plan: Plan) -> StatementPlan {
    if !POINT_PLANS.is_allowed() {
        return StatementPlan::Query(plan);
    }
    match plan.op {
        Operator::Scan(scan) if point_key(&scan).is_some() => {
            let exprs = identity(&scan, &plan.types);
            point_select(*scan, exprs, true)
        }
        Operator::Project { input, exprs } => match input.op {
            Operator::Scan(scan) if point_key(&scan).is_some() && !exprs.iter().any(Expr::has_subquery) => {
                point_select(*scan, exprs, false)
            }
            op => {
                let input = Box::new(Plan { op, types: input.types, rows: input.rows });
                StatementPlan::Query(Plan {
                    op: Operator::Project { input, exprs },
                    types: plan.types,
                    rows: plan.rows,
                })
            }
        },
        Operator::Modify(m) => modify(*m, plan.types, plan.rows),
        op => StatementPlan::Query(Plan { op, types: plan.types, rows: plan.rows }),
    }
}

fn identity(scan: &Scan, types: &Arc<[meridian_datum::DataType]>) -> Vec<Expr> {
    scan.columns.iter().enumerate().map(|(i, _)| Expr::column(i, types[i].clone())).collect()
}

/// The key that a scan reads, if it reads a single row by primary key.
fn point_key(scan: &Scan) -> Option<Vec<Expr>> {
    if scan.index != scan.table.primary.id || scan.filter.as_ref().is_some_and(Expr::has_subquery) {
        return None;
    }
    let Spans::Points(points) = &scan.spans else { return None };
    let [key] = points.as_slice() else { return None };
    key.iter()
        .map(|k| match k {
            SpanKey::Value(e) => Some(e.clone()),
            SpanKey::AnyOf(_) | SpanKey::Null => None,
        })
        .collect()
}

fn point_select(scan: Scan, exprs: Vec<Expr>, is_identity: bool) -> StatementPlan {
    let key = point_key(&scan).expect("checked by the caller");
    StatementPlan::PointSelect(Box::new(PointSelect {
        alias: scan.alias,
        table: scan.table,
        key,
        columns: scan.columns,
        filter: scan.filter,
        exprs,
        is_identity,
        locking: scan.locking,
        for_update: scan.for_update,
    }))
}

fn modify(m: Modify, types: Arc<[meridian_datum::DataType]>, rows: f64) -> StatementPlan {
    if !is_point(&m) {
        return StatementPlan::Query(Plan { op: Operator::Modify(Box::new(m)), types, rows });
    }
    match m.action {
        ModifyAction::Merge { .. } => unreachable!("checked by is_point"),
        ModifyAction::Insert { .. } => StatementPlan::PointInsert(Box::new(m)),
        ModifyAction::Update { input, assignments } => {
            let Operator::Scan(scan) = input.op else { unreachable!("checked by is_point") };
            let key = point_key(&scan).expect("checked by is_point");
            StatementPlan::PointUpdate(Box::new(PointUpdate {
                table: m.table,
                key,
                filter: scan.filter,
                assignments,
                checks: m.checks,
                returning: m.returning,
                returns_old: m.returns_old,
            }))
        }
        ModifyAction::Delete { input } => {
            let Operator::Scan(scan) = input.op else { unreachable!("checked by is_point") };
            let key = point_key(&scan).expect("checked by is_point");
            StatementPlan::PointDelete(Box::new(PointDelete {
                table: m.table,
                key,
                filter: scan.filter,
                returning: m.returning,
            }))
        }
    }
}

fn is_point(m: &Modify) -> bool {
    let plain = |e: &Expr| !e.has_subquery();
    let returning = m.returning.iter().flatten().all(plain);
    let whole_row = |p: &Plan| match &p.op {
        // The scan must produce exactly the table's columns, in order.
        Operator::Scan(s) => {
            point_key(s).is_some()
                && s.columns.len() == m.table.columns.len()
                && s.columns.iter().enumerate().all(|(i, o)| i == *o)
        }
        _ => false,
    };
    returning
        && match &m.action {
            ModifyAction::Merge { .. } => false,
            ModifyAction::Insert { source: InsertSource::Rows(rows), on_conflict } => {
                rows.iter().flatten().all(plain)
                    && on_conflict.is_none()
                    && m.parent.is_none()
                    && m.table.notes.triggers.is_empty()
                    // A partition's ancestors may have row triggers.
                    && m.table.partition.is_none()
            }
            ModifyAction::Insert { .. } => false,
            ModifyAction::Update { input, assignments } => {
                let keys = m.table.key_ordinals();
                whole_row(input)
                    && m.routing.is_none()
                    && !m.has_keys
                    && !keys.iter().any(|&k| m.table.columns[k].generated)
                    && assignments.iter().all(|(o, e)| plain(e) && !keys.contains(o))
            }
            ModifyAction::Delete { input } => {
                whole_row(input) && m.routing.is_none() && m.children.is_empty() && !m.has_keys
            }
        }
}

/// `true` if the operators of a read-only statement read one list of keys or one range. Expressions are not examined.
pub(crate) fn is_single_operation(plan: &StatementPlan) -> bool {
    match plan {
        StatementPlan::PointSelect(_) => true,
        StatementPlan::Query(p) => is_single_read(p),
        _ => false,
    }
}

fn is_single_read(p: &Plan) -> bool {
    match &p.op {
        Operator::Scan(s) => match &s.spans {
            Spans::All | Spans::Points(_) => true,
            Spans::Ranges(r) => {
                r.len() == 1 && r.iter().all(|r| r.equal.iter().all(|k| !matches!(k, SpanKey::AnyOf(_))))
            }
            Spans::Empty => true,
        },
        Operator::Aggregate(a) => is_single_read(&a.input),
        Operator::Filter { input, .. }
        | Operator::Project { input, .. }
        | Operator::Distinct { input }
        | Operator::DistinctOn { input, .. }
        | Operator::Sort { input, .. }
        | Operator::TopN { input, .. }
        | Operator::Head { input, .. }
        | Operator::Limit { input, .. } => is_single_read(input),
        Operator::Window(w) => is_single_read(&w.input),
        _ => false,
    }
}
