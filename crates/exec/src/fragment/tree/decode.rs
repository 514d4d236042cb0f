//! Turns the operators of a task back into a plan. Every function returns `None` for a malformed message.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, IndexId, TableId};
use meridian_datum::{DataType, lookup_aggregate};
use meridian_kv_api::Locking;
use meridian_plan::expr::{Subquery, SubqueryKind};
use meridian_plan::physical::{
    Aggregate, AggregateCall, Aggregation, HashJoin, IndexJoin, LookupJoin, MergeJoin, NestedLoopJoin, Scan,
    SetOpKind, SortKey, SpanBound, SpanKey, SpanRange, Spans,
};
use meridian_plan::{Expr, Operator as Op, Plan};

use super::wire::{self, JOIN_KINDS, Kind, Node};
use crate::fragment::expr;
use crate::fragment::wire::{self as sent, Form};
use crate::ops::partial::{Partial, PartialCall};

/// Decodes over the tables that came with the task.
pub(super) struct Decoder<'a>(pub(super) &'a CatalogSnapshot);

fn positions(columns: &[sent::Expr]) -> impl Iterator<Item = usize> {
    columns.iter().map(|column| column.number as usize)
}

fn order(node: &Node) -> Vec<SortKey> {
    let key = |key: &wire::SortKey| SortKey {
        column: key.column as usize,
        descending: key.descending,
        nulls_first: key.nulls_first,
    };
    node.order.iter().map(key).collect()
}

impl Decoder<'_> {
    pub(super) fn exprs(&self, exprs: &[sent::Expr], row: &[DataType]) -> Option<Vec<Expr>> {
        exprs
            .iter()
            .map(|e| expr::decode_with(e, row, &|e, args, ty| self.beyond_the_row(e, args, ty)))
            .collect()
    }

    fn optional(&self, e: &Option<sent::Expr>, row: &[DataType]) -> Option<Option<Expr>> {
        Some(self.exprs(e.as_slice(), row)?.pop())
    }

    fn beyond_the_row(&self, e: &sent::Expr, args: Vec<Expr>, ty: DataType) -> Option<Expr> {
        if e.form() == Form::Outer {
            return Some(Expr::Outer { index: e.number as usize, ty });
        }
        let kind = if e.flag { SubqueryKind::Exists } else { SubqueryKind::Scalar };
        let plan = Arc::new(self.plan(e.plans.first()?)?);
        Some(Expr::Subquery(Box::new(Subquery {
            kind,
            plan,
            args,
            is_volatile: false,
            reads_work: false,
            shared: None,
            ty,
        })))
    }

    fn call(&self, call: &sent::Call, row: &[DataType]) -> Option<PartialCall> {
        let function = Arc::new(lookup_aggregate(&call.name, &expr::decode_types(&call.types)?).ok()?);
        Some(PartialCall {
            function,
            args: self.exprs(&call.args, row)?,
            filter: self.optional(&call.filter, row)?,
        })
    }

    pub(super) fn partial(&self, aggregate: &sent::Aggregate, row: &[DataType]) -> Option<Partial> {
        let calls = aggregate.calls.iter().map(|call| self.call(call, row)).collect::<Option<_>>()?;
        Some(Partial { keys: self.exprs(&aggregate.keys, row)?, calls, rows: 0.into() })
    }

    fn aggregate(&self, node: &Node, input: Plan) -> Option<Aggregate> {
        let mut aggregates = Vec::with_capacity(node.calls.len());
        for (call, distinct) in node.calls.iter().zip(&node.distinct) {
            let PartialCall { function, args, filter } = self.call(call, &input.types)?;
            aggregates.push(AggregateCall {
                name: function.name.into(),
                function: Aggregation::BuiltIn(function),
                args,
                distinct: *distinct,
                filter,
                order_by: Vec::new(),
                order_args: Vec::new(),
            });
        }
        Some(Aggregate {
            group_by: self.exprs(&node.exprs, &input.types)?,
            input,
            grouping_sets: None,
            direct_arguments: Vec::new(),
            aggregates,
            input_sorted: node.flag,
            partial: node.kind() == Kind::MergeGroups,
            twins: Arc::default(),
        })
    }

    fn spans(&self, node: &Node) -> Option<Spans> {
        let bound = |bound: &Option<wire::Bound>| {
            let Some(bound) = bound else { return Some(SpanBound::Unbounded) };
            Some(match self.optional(&bound.value, &[])? {
                None => SpanBound::NotNull,
                Some(value) if bound.is_included => SpanBound::Included(value),
                Some(value) => SpanBound::Excluded(value),
            })
        };
        let range = |range: &wire::Range| {
            let equal = self.exprs(&range.equal, &[])?.into_iter().map(SpanKey::Value).collect();
            Some(SpanRange { equal, lower: bound(&range.lower)?, upper: bound(&range.upper)? })
        };
        let ranges: Vec<SpanRange> = node.ranges.iter().map(range).collect::<Option<_>>()?;
        Some(match node.spans() {
            wire::Spans::Empty => Spans::Empty,
            wire::Spans::All => Spans::All,
            wire::Spans::Points => Spans::Points(ranges.into_iter().map(|range| range.equal).collect()),
            wire::Spans::Ranges => Spans::Ranges(ranges),
        })
    }

    /// The input from an earlier stage becomes a `CteScan` with that stage's number.
    pub(super) fn plan(&self, node: &Node) -> Option<Plan> {
        let types = expr::decode_types(&node.types)?;
        let inputs: Vec<Plan> = node.inputs.iter().map(|input| self.plan(input)).collect::<Option<_>>()?;
        Some(Plan { op: self.operator(node, &types, inputs)?, types: types.into(), rows: node.rows })
    }

    fn operator(&self, node: &Node, types: &[DataType], inputs: Vec<Plan>) -> Option<Op> {
        let mut row: Vec<DataType> = inputs.iter().flat_map(|input| input.types.iter().cloned()).collect();
        let mut inputs = inputs.into_iter();
        let (left, right) = (inputs.next(), inputs.next());
        let (table, index) = (self.0.table(TableId(node.table)).cloned(), IndexId(node.index));
        let columns: Vec<usize> = node.columns.iter().map(|ordinal| *ordinal as usize).collect();
        let (kind, locking, for_update) = (*JOIN_KINDS.get(node.join as usize)?, Locking::PLAIN, false);
        match (node.kind(), &table) {
            (Kind::Scan | Kind::IndexJoin, _) => row = types.to_vec(),
            (Kind::LookupJoin, Some(table)) => {
                row.extend(columns.iter().map(|at| table.part_type(*at).clone()))
            }
            _ => {}
        }
        let on = self.optional(&node.condition, &row)?;
        let (limit, offset) = (self.optional(&node.limit, &[])?, self.optional(&node.offset, &[])?);
        Some(match Kind::try_from(node.kind).ok()? {
            Kind::Scan => Op::Scan(Box::new(Scan {
                alias: "".into(),
                table: table?,
                index,
                spans: self.spans(node)?,
                columns,
                filter: on,
                reverse: node.reverse,
                ordered: node.flag,
                limit,
                likely: None,
                read: node.read,
                locking,
                for_update,
                ships: true,
            })),
            Kind::Input => Op::CteScan { index: node.slot? as usize },
            Kind::Filter => Op::Filter { input: Box::new(left?), condition: on? },
            Kind::Project => Op::Project { input: Box::new(left?), exprs: self.exprs(&node.exprs, &row)? },
            Kind::IndexJoin => Op::IndexJoin(Box::new(IndexJoin {
                input: left?,
                table: table?,
                key: positions(&node.exprs).collect(),
                columns,
                filter: on,
                locking,
                for_update,
                enough: limit,
                intersection: None,
            })),
            Kind::LookupJoin => Op::LookupJoin(Box::new(LookupJoin {
                alias: "".into(),
                input: left?,
                kind,
                table: table?,
                index,
                key: self.exprs(&node.exprs, &row)?,
                is_point: node.flag,
                entry_filter: None,
                columns,
                on,
                locking,
                for_update,
            })),
            Kind::HashJoin => {
                let (left, right) = (left?, right?);
                let left_keys = self.exprs(&node.exprs, &left.types)?;
                let right_keys = self.exprs(&node.right_keys, &right.types)?;
                Op::HashJoin(Box::new(HashJoin {
                    kind,
                    left,
                    right,
                    left_keys,
                    right_keys,
                    on,
                    filters: node.flag,
                }))
            }
            Kind::MergeJoin => {
                let keys = positions(&node.exprs).zip(positions(&node.right_keys)).collect();
                Op::MergeJoin(Box::new(MergeJoin { kind, left: left?, right: right?, keys, on }))
            }
            Kind::NestedLoop => {
                Op::NestedLoopJoin(Box::new(NestedLoopJoin { kind, left: left?, right: right?, on }))
            }
            Kind::Aggregate | Kind::MergeGroups => Op::Aggregate(Box::new(self.aggregate(node, left?)?)),
            Kind::Distinct => Op::Distinct { input: Box::new(left?) },
            Kind::Sort => Op::Sort { input: Box::new(left?), keys: order(node), presorted: 0 },
            Kind::TopN => Op::TopN { input: Box::new(left?), keys: order(node), limit: limit?, offset },
            Kind::Limit => Op::Limit { input: Box::new(left?), limit, offset },
            Kind::Append => {
                let (left, right) = (Box::new(left?), Box::new(right?));
                Op::SetOp { kind: SetOpKind::Union, all: true, appends: false, is_lazy: false, left, right }
            }
        })
    }
}
