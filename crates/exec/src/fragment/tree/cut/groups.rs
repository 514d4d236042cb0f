//! Aggregates, DISTINCT and top-N: each task reduces its own rows, and a second stage combines the results.

use meridian_datum::{DataType, Datum};
use meridian_plan::Plan;
use meridian_plan::physical::{Aggregate, Aggregation};
use meridian_tuning::tunable;

use super::{Cutter, Demand, Home, Stream, has_subquery};
use crate::eval::Row;
use crate::fragment::expr::encode_type;
use crate::fragment::tree::encode::{column, constant, types};
use crate::fragment::tree::wire::{Kind, Node, Sink};
use crate::fragment::wire::{self, Expr};
use crate::ops::partial::is_self_contained;

tunable! {
    /// So few groups are combined by a single task.
    const FEW_GROUPS: f64 = 256.0, small = 1.0;
}

/// The keys, arguments and filters of an aggregate.
fn exprs_of(node: &Node) -> impl Iterator<Item = &Expr> {
    node.exprs.iter().chain(node.calls.iter().flat_map(|call| call.args.iter().chain(&call.filter)))
}

impl<'a> Cutter<'a> {
    /// Sends rows so that those with equal first `keys` columns meet in one task.
    fn regroup(
        &mut self,
        stream: Stream<'a>,
        node: &Node,
        keys: usize,
        partial: Option<wire::Aggregate>,
    ) -> Stream<'a> {
        let sink = Sink { partial, ..Sink::default() };
        if keys == 0 || !FEW_GROUPS.is_exceeded_by(node.rows) || !self.methods.exchange {
            self.explain(node, "gather");
            return self.send(stream, sink, Home::Single);
        }
        self.explain(node, "exchange");
        self.send(stream, Sink { keys: (0..keys).map(column).collect(), ..sink }, Home::Hashed)
    }

    pub(super) fn aggregate(
        &mut self,
        plan: &'a Aggregate,
        mut node: Node,
        demand: &Demand,
    ) -> Option<Stream<'a>> {
        let below = demand.only(plan.input.types.len(), exprs_of(&node)).unordered();
        let mut stream = self.stream(&plan.input, &below)?;
        let has_states = !node.distinct.contains(&true) && !exprs_of(&node).any(has_subquery);
        // Ranges of whole values would give few groups only as many tasks.
        let prefers_states =
            has_states && !FEW_GROUPS.is_exceeded_by(node.rows) && matches!(stream.home, Home::Ranges(_));
        if !prefers_states && stream.keep_together(&node.exprs) {
            self.explain(&node, "in place");
        } else if has_states {
            return self.merge_states(stream.thinned(&below), plan, node);
        } else if !self.methods.exchange {
            return None;
        } else if node.exprs.is_empty() {
            return self.of_distinct_values(stream, plan, node);
        } else {
            stream = self.exchange(stream, &node.exprs, &below);
            self.explain(&node, "exchange");
        }
        node.flag &= stream.is_in_order;
        Some(Stream { is_in_order: false, ..stream.projected(node) })
    }

    fn merge_states(&mut self, stream: Stream<'a>, plan: &Aggregate, mut node: Node) -> Option<Stream<'a>> {
        let keys = node.exprs.len();
        let partial = wire::Aggregate { keys: std::mem::take(&mut node.exprs), calls: node.calls.clone() };
        let mut states = self.regroup(stream, &node, keys, Some(partial));
        states.node.types = node.types[..keys].to_vec();
        for (call, sent) in plan.aggregates.iter().zip(&mut node.calls) {
            let Aggregation::BuiltIn(function) = &call.function else { return None };
            states.node.types.extend(types(&function.state_types())?);
            // Merging evaluates no arguments.
            sent.args = sent.types.iter().map(|ty| constant(Datum::Null, ty.clone())).collect();
            sent.filter = None;
        }
        let exprs = (0..keys).map(column).collect();
        Some(states.projected(Node { kind: Kind::MergeGroups.into(), exprs, flag: false, ..node }))
    }

    /// `count(DISTINCT x)` without GROUP BY becomes `count(x)` over the distinct values.
    fn of_distinct_values(
        &mut self,
        stream: Stream<'a>,
        plan: &Aggregate,
        mut node: Node,
    ) -> Option<Stream<'a>> {
        let wire::Call { args, types, .. } = node.calls.first()?.clone();
        if node.distinct.contains(&false)
            || node.calls.iter().any(|call| call.args != args || call.filter.is_some())
        {
            return None;
        }
        node.distinct.fill(false);
        node.calls.iter_mut().for_each(|call| call.args = (0..args.len()).map(column).collect());
        let distinct = Node { kind: Kind::Distinct.into(), types, rows: plan.input.rows, ..Node::default() };
        let values = stream.projected(Node { kind: Kind::Project.into(), exprs: args, ..distinct.clone() });
        let values = self.distinct(values, distinct);
        self.merge_states(values, plan, node)
    }

    pub(super) fn distinct(&mut self, mut stream: Stream<'a>, node: Node) -> Stream<'a> {
        let keys: Vec<Expr> = (0..node.types.len()).map(column).collect();
        if !stream.keep_together(&keys) {
            stream = self.regroup(stream.below(Node { id: None, ..node.clone() }), &node, keys.len(), None);
        }
        Stream { is_in_order: false, ..stream.below(node) }
    }

    pub(super) fn top(
        &mut self,
        input: &'a Plan,
        (limit, offset): (&meridian_plan::Expr, Option<&meridian_plan::Expr>),
        node: Node,
        demand: Demand,
    ) -> Option<Stream<'a>> {
        let scope = self.encoder.ctx.scope();
        let count = |e: &meridian_plan::Expr| match is_self_contained(e).then(|| scope.datum(e, Row::None)) {
            Some(Ok(Datum::Int(count @ 0..))) => Some(count),
            _ => None,
        };
        let kept = count(limit).filter(|limit| *limit > 0)?.checked_add(offset.map_or(Some(0), count)?)?;
        let keys: Vec<Expr> = node.order.iter().map(|key| column(key.column as usize)).collect();
        let below = demand.and(input.types.len(), &keys).unordered();
        let mut stream = self.stream(input, &below)?;
        if !matches!(stream.home, Home::Single) {
            let limit = Some(constant(Datum::Int(kept), encode_type(&DataType::Int8)?));
            stream = self
                .gather(stream.below(Node { id: None, limit, offset: None, ..node.clone() }).thinned(&below));
            self.explain(&node, "gather");
        }
        Some(Stream { is_in_order: true, ..stream.below(node) })
    }
}
