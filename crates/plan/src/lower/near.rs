//! `ORDER BY v <-> '[1,2,3]' LIMIT n` by an index of vectors.
//!
//! The index yields rows about in the order wanted, and none that has no vector. They are read until enough meet the
//! conditions, and sorted by their exact distances above.

use meridian_catalog::{CatalogSnapshot, IndexDesc, IndexState};
use meridian_datum::plain::near::Distance;
use meridian_datum::{Datum, Result};

use super::access::types_of;
use super::partial::{self, Row, all_implied};
use super::spans::{IndexSpans, is_value};
use super::{Demand, Lowered, Lowerer, plan};
use crate::expr::Expr;
use crate::logical::{ColSet, Conjuncts, Get, Order};
use crate::optimize::{cost, strip_relabel};
use crate::physical::{InvertedScan, Operator, Scan, Sought, Spans};
use crate::same::same_expr;

/// The rows that are wanted: those nearest to something.
#[derive(Clone, Debug)]
pub(super) struct Near {
    /// A column, or an expression that an index may have.
    vector: Expr,
    distance: Distance,
    pub(super) query: Expr,
    pub(super) limit: Expr,
}

impl Near {
    /// What an order says whose only key is an expression.
    pub(super) fn of(order: &[Order], key: &Expr, limit: Option<&Expr>) -> Option<Near> {
        let ([Order { descending: false, nulls_first: false, .. }], Some(limit)) = (order, limit) else {
            return None;
        };
        // LIMIT NULL
        if limit.as_const().is_some_and(Datum::is_null) {
            return None;
        }
        let Expr::Call { function, args } = key else { return None };
        let distance = Distance::ALL.into_iter().find(|d| d.operator() == function.def.name)?;
        let [a, b] = args.as_slice() else { return None };
        let near = |(vector, query): (&Expr, &Expr)| Near {
            vector: vector.clone(),
            distance,
            query: query.clone(),
            limit: limit.clone(),
        };
        let mut sides = [(a, b), (b, a)]
            .into_iter()
            .filter(|(vector, query)| is_value(query) && !vector.cols().is_empty());
        let of_column =
            sides.clone().find(|(vector, _)| matches!(strip_relabel(vector), Expr::Column { .. }));
        of_column.or_else(|| sides.next()).map(near)
    }

    /// Whether an index finds them.
    fn is_found_by(&self, snapshot: &CatalogSnapshot, get: &Get, index: &IndexDesc) -> Result<bool> {
        let may_serve = index.state == IndexState::Public
            && index.near.as_ref().is_some_and(|near| near.lists.distance() == self.distance)
            && !self.query.cols().intersects(&ColSet::from_cols(get.cols.iter().copied()));
        if !may_serve || partial::is_broken(snapshot, &get.table, index) {
            return Ok(false);
        }
        let column = get.table.ordinal(index.columns[0].column);
        Ok(match partial::expressions(snapshot, Row::of(get), index)?.first() {
            Some(indexed) => same_expr(indexed, &self.vector),
            None => {
                matches!(strip_relabel(&self.vector), Expr::Column { index, .. } if get.ordinal(*index) == Some(column))
            }
        })
    }
}

impl Lowerer<'_> {
    /// The way by an index of vectors, if there is one that costs less than `cost`.
    pub(super) fn nearest(
        &mut self,
        get: &Get,
        conds: &Conjuncts,
        demand: &Demand,
        best_cost: f64,
    ) -> Result<Option<Lowered>> {
        let Some(near) = demand.near.as_deref().filter(|_| !get.for_update) else { return Ok(None) };
        for index in &get.table.indexes {
            if !near.is_found_by(self.snapshot, get, index)? || !self.agrees_with(get, index)? {
                continue;
            }
            let predicate = partial::predicate(self.snapshot, Row::of(get), index)?;
            if !all_implied(Row::of(get), conds, &predicate) {
                continue;
            }
            let total = self.est.table_rows(&get.table);
            let wanted = match near.limit.as_const() {
                Some(Datum::Int(n)) => *n as f64,
                _ => 100.0,
            };
            let lists = index
                .near
                .as_ref()
                .map_or(1.0, |near| near.lists.searched(None) as f64 / near.lists.count() as f64);
            let looked_at = (wanted / self.est.keeps_of(conds, get).max(1e-6)).min(total);
            let abroad = self.cost_abroad(get, index, &IndexSpans::all(), conds);
            if looked_at * (1.0 + cost::FETCH) + total * lists * ENTRY + abroad > best_cost {
                continue;
            }
            return self.nearest_by(get, conds, demand, near, index, wanted).map(Some);
        }
        Ok(None)
    }

    fn nearest_by(
        &mut self,
        get: &Get,
        conds: &Conjuncts,
        demand: &Demand,
        near: &Near,
        index: &IndexDesc,
        rows: f64,
    ) -> Result<Lowered> {
        let columns = get.table.locator_ordinals();
        let types = types_of(get, &columns);
        let whole = Scan {
            alias: get.alias.clone(),
            likely: None,
            read: self.est.table_rows(&get.table),
            table: get.table.clone(),
            index: get.table.primary.id,
            spans: Spans::All,
            columns,
            filter: self.region_filter(get, conds)?,
            reverse: false,
            ordered: false,
            limit: None,
            locking: get.locking,
            for_update: false,
            ships: self.est.guide.enabled.has(crate::PlanMethod::Fragments),
        };
        let wanted = self.expr(&near.limit, &[])?;
        let sought = Sought::Nearest { query: self.expr(&near.query, &[])?, wanted: wanted.clone() };
        let scan = InvertedScan { index: index.id, sought, whole };
        let input = plan(Operator::InvertedScan(Box::new(scan)), types, rows);
        let mut lowered = self.fetched(get, demand, (input, false), conds, rows)?;
        if let Operator::IndexJoin(join) = &mut lowered.plan.op {
            join.enough = Some(wanted);
        }
        Ok(lowered)
    }
}

/// What it costs to look at an entry, compared with a row.
const ENTRY: f64 = 0.3;
