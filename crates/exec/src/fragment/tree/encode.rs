//! Encodes operators, with the descriptors of the tables that they read.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use meridian_catalog::{IndexId, TableDesc, TableId, TableRef};
use meridian_datum::{DataType, Datum, decode_values, lookup_aggregate};
use meridian_kv_api::Locking;
use meridian_plan::expr::SubqueryKind;
use meridian_plan::physical::{
    AggregateCall, Aggregation, JoinKind, Scan, SetOpKind, SortKey, SpanBound, SpanKey, Spans,
};
use meridian_plan::{Expr, Operator as Op, Plan};

use super::wire::{self, JOIN_KINDS, Kind, Node};
use super::{DEPTH_MAX, inputs_of};
use crate::context::Ctx;
use crate::fragment::wire::{Call, Expr as Sent, Form, Type};
use crate::fragment::{encoded, expr};
use crate::large::address;

/// An index with its table.
pub(super) type Index<'a> = (&'a TableRef, IndexId);

/// Every method returns `None` for something that another node cannot compute.
pub(super) struct Encoder<'a> {
    pub(super) ctx: Ctx<'a>,
    /// The values of expressions that only the gateway can compute, by address.
    pub(super) known: HashMap<usize, Datum>,
    /// Such expressions whose values are missing. They were encoded as NULL, so the encoding must be repeated.
    pub(super) unknown: Vec<&'a Expr>,
    pub(super) tables: BTreeMap<TableId, Bytes>,
    /// Indexes that are read by keys which only the tasks know.
    pub(super) probed: Vec<Index<'a>>,
}

pub(super) fn types(types: &[DataType]) -> Option<Vec<Type>> {
    types.iter().map(expr::encode_type).collect()
}

pub(super) fn column(at: usize) -> Sent {
    Sent { form: Form::Column.into(), number: at as u32, ..Sent::default() }
}

pub(super) fn constant(value: Datum, ty: Type) -> Sent {
    Sent {
        form: Form::Const.into(),
        values: encoded(&[value]),
        number: 1,
        types: vec![ty],
        ..Sent::default()
    }
}

pub(super) fn numbers(positions: &[usize]) -> Vec<u32> {
    positions.iter().map(|at| *at as u32).collect()
}

fn join(kind: JoinKind) -> u32 {
    JOIN_KINDS.iter().position(|known| *known == kind).expect("all kinds are listed") as u32
}

fn order(keys: &[SortKey]) -> Vec<wire::SortKey> {
    let key = |&SortKey { column, descending, nulls_first }: &SortKey| wire::SortKey {
        column: column as u32,
        descending,
        nulls_first,
    };
    keys.iter().map(key).collect()
}

/// A descriptor for readers that know no users' types and no functions.
fn portable(table: &TableDesc) -> Option<Bytes> {
    let mut table = TableDesc { successor: None, partition: None, materialized: None, ..table.clone() };
    let sent = |ty: &DataType| expr::decode_type(&expr::encode_type(ty)?);
    for column in &mut table.columns {
        let Some(ty) = sent(&column.ty) else { continue };
        if let Some(value) = column.missing.take() {
            column.missing = decode_values(&encoded(&[value]), std::slice::from_ref(&ty)).ok()?.pop();
        }
        column.ty = ty;
    }
    for index in &mut table.indexes {
        index.predicate = None;
        for expression in &mut index.expressions {
            expression.ty = sent(&expression.ty).unwrap_or_else(|| expression.ty.clone());
        }
    }
    table.fault().is_none().then(|| table.into_bytes())
}

impl<'a> Encoder<'a> {
    pub(super) fn new(ctx: Ctx<'a>, known: HashMap<usize, Datum>) -> Self {
        Encoder { ctx, known, unknown: Vec::new(), tables: BTreeMap::new(), probed: Vec::new() }
    }

    fn expr(&mut self, e: &'a Expr) -> Option<Sent> {
        let scope = self.ctx.scope();
        expr::encode_with(scope, e, &mut |e| self.beyond_the_row(e))
    }

    fn exprs(&mut self, exprs: &'a [Expr]) -> Option<Vec<Sent>> {
        exprs.iter().map(|e| self.expr(e)).collect()
    }

    fn optional(&mut self, e: &'a Option<Expr>) -> Option<Option<Sent>> {
        Some(self.exprs(e.as_slice())?.pop())
    }

    /// Encodes subqueries, their arguments, and functions of the session.
    fn beyond_the_row(&mut self, e: &'a Expr) -> Option<Sent> {
        let varies = |e: &Expr| matches!(e, Expr::Column { .. } | Expr::Outer { .. } | Expr::Routine { .. });
        if !e.any(&mut |e| varies(e)) && !e.is_volatile() {
            let (ty, value) = (expr::encode_type(&e.ty())?, self.known.get(&address(e)).cloned());
            if value.is_none() {
                self.unknown.push(e);
            }
            return Some(constant(value.unwrap_or_default(), ty));
        }
        let of = |form: Form| Some(Sent { form: form.into(), types: types(&[e.ty()])?, ..Sent::default() });
        match e {
            Expr::Outer { index, .. } => Some(Sent { number: *index as u32, ..of(Form::Outer)? }),
            Expr::Subquery(s)
                if s.shared.is_none() && matches!(s.kind, SubqueryKind::Scalar | SubqueryKind::Exists) =>
            {
                Some(Sent {
                    flag: matches!(s.kind, SubqueryKind::Exists),
                    args: self.exprs(&s.args)?,
                    plans: vec![self.whole(&s.plan, DEPTH_MAX)?],
                    ..of(Form::Subquery)?
                })
            }
            _ => None,
        }
    }

    /// Encodes the plan of a subquery, which each task runs as a whole.
    fn whole(&mut self, plan: &'a Plan, depth: usize) -> Option<Node> {
        let (mut node, depth) = (self.operator(plan)?, depth.checked_sub(1)?);
        if let Op::Scan(scan) = &plan.op {
            self.probed.push((&scan.table, scan.index));
            self.spans(scan, &mut node)?;
        }
        node.inputs =
            inputs_of(plan).into_iter().map(|input| self.whole(input, depth)).collect::<Option<_>>()?;
        Some(node)
    }

    fn spans(&mut self, scan: &'a Scan, node: &mut Node) -> Option<()> {
        match &scan.spans {
            Spans::All | Spans::Empty => {}
            Spans::Points(points) => {
                node.spans = wire::Spans::Points.into();
                for point in points {
                    node.ranges.push(wire::Range { equal: self.equal(point)?, lower: None, upper: None });
                }
            }
            Spans::Ranges(ranges) => {
                node.spans = wire::Spans::Ranges.into();
                for range in ranges {
                    let (lower, upper) = (self.bound(&range.lower)?, self.bound(&range.upper)?);
                    node.ranges.push(wire::Range { equal: self.equal(&range.equal)?, lower, upper });
                }
            }
        }
        Some(())
    }

    fn equal(&mut self, keys: &'a [SpanKey]) -> Option<Vec<Sent>> {
        keys.iter().map(|key| if let SpanKey::Value(e) = key { self.expr(e) } else { None }).collect()
    }

    fn bound(&mut self, bound: &'a SpanBound) -> Option<Option<wire::Bound>> {
        let value = match bound {
            SpanBound::Unbounded => return Some(None),
            SpanBound::Prefix(_) => return None,
            SpanBound::NotNull => None,
            SpanBound::Included(e) | SpanBound::Excluded(e) => Some(self.expr(e)?),
        };
        Some(Some(wire::Bound { value, is_included: matches!(bound, SpanBound::Included(_)) }))
    }

    /// Adds a table and its ancestors.
    fn add_table(&mut self, table: &TableDesc) -> Option<()> {
        if self.tables.contains_key(&table.id) {
            return Some(());
        }
        self.tables.insert(table.id, portable(table)?);
        let stmt = self.ctx.stmt;
        table.interleave.map_or(Some(()), |interleave| self.add_table(stmt.catalog.table(interleave.parent)?))
    }

    /// The fields of an operator that reads a table.
    fn reading(
        &mut self,
        (table, index): Index<'a>,
        columns: &[usize],
        locking: Locking,
        node: Node,
    ) -> Option<Node> {
        let catalog = &self.ctx.stmt.catalog;
        let is_portable = |ordinal: &usize| expr::encode_type(table.part_type(*ordinal)).is_some();
        if locking != Locking::PLAIN || !columns.iter().chain(&table.key_ordinals()).all(is_portable) {
            return None;
        }
        // A task has no database, and so does not know the regions. It has one descriptor for all reads of a table.
        if table.row_region.is_some() || table.shows_update_mark() {
            return None;
        }
        self.add_table(table)?;
        // One child is enough to make the reader skip the rows of all.
        if catalog.has_rows_of_children(table) && table.notes.nested_storage != Some(table.storage) {
            self.add_table(catalog.children(table.id).next()?)?;
        }
        Some(Node { table: table.id.0, index: index.0, columns: numbers(columns), ..node })
    }

    /// Only aggregates that do not depend on the order of their rows are sent.
    fn call(&mut self, call: &'a AggregateCall) -> Option<Call> {
        let Aggregation::BuiltIn(own) = &call.function else { return None };
        let types = types(&own.arg_types)?;
        let there = lookup_aggregate(own.name, &expr::decode_types(&types)?).ok()?;
        let is_unordered = own.is_mergeable() && !own.collects() && call.order_by.is_empty();
        if !is_unordered || there.state_types() != own.state_types() || there.result_type != own.result_type {
            return None;
        }
        Some(Call {
            name: own.name.into(),
            types,
            args: self.exprs(&call.args)?,
            filter: self.optional(&call.filter)?,
        })
    }

    /// Encodes one operator, without its inputs and without the spans of a scan.
    pub(super) fn operator(&mut self, plan: &'a Plan) -> Option<Node> {
        let types = types(&plan.types)?;
        let of = |kind: Kind| Node { kind: kind.into(), types, rows: plan.rows, ..Node::default() };
        Some(match &plan.op {
            Op::Scan(scan) if scan.ships && !scan.for_update => Node {
                condition: self.optional(&scan.filter)?,
                limit: self.optional(&scan.limit)?,
                spans: if matches!(scan.spans, Spans::All) { wire::Spans::All } else { wire::Spans::Empty }
                    .into(),
                flag: scan.ordered,
                reverse: scan.reverse,
                read: scan.read,
                ..self.reading((&scan.table, scan.index), &scan.columns, scan.locking, of(Kind::Scan))?
            },
            Op::IndexJoin(j) if !j.for_update => {
                self.probed.push((&j.table, IndexId::PRIMARY));
                Node {
                    exprs: j.key.iter().copied().map(column).collect(),
                    condition: self.optional(&j.filter)?,
                    limit: self.optional(&j.enough)?,
                    ..self.reading(
                        (&j.table, IndexId::PRIMARY),
                        &j.columns,
                        j.locking,
                        of(Kind::IndexJoin),
                    )?
                }
            }
            // The writer of an index binds its expressions, for which it needs the catalog.
            Op::LookupJoin(j) if !j.for_update && j.table.index(j.index)?.expressions.is_empty() => {
                self.probed.extend([(&j.table, j.index), (&j.table, IndexId::PRIMARY)]);
                Node {
                    join: join(j.kind),
                    exprs: self.exprs(&j.key)?,
                    condition: self.optional(&j.on)?,
                    flag: j.is_point,
                    ..self.reading((&j.table, j.index), &j.columns, j.locking, of(Kind::LookupJoin))?
                }
            }
            Op::HashJoin(j) => Node {
                join: join(j.kind),
                exprs: self.exprs(&j.left_keys)?,
                right_keys: self.exprs(&j.right_keys)?,
                condition: self.optional(&j.on)?,
                flag: j.filters,
                ..of(Kind::HashJoin)
            },
            Op::MergeJoin(j) => Node {
                join: join(j.kind),
                exprs: j.keys.iter().map(|(left, _)| column(*left)).collect(),
                right_keys: j.keys.iter().map(|(_, right)| column(*right)).collect(),
                condition: self.optional(&j.on)?,
                ..of(Kind::MergeJoin)
            },
            Op::NestedLoopJoin(j) => {
                Node { join: join(j.kind), condition: self.optional(&j.on)?, ..of(Kind::NestedLoop) }
            }
            Op::Filter { condition, .. } => {
                Node { condition: Some(self.expr(condition)?), ..of(Kind::Filter) }
            }
            Op::Project { exprs, .. } => Node { exprs: self.exprs(exprs)?, ..of(Kind::Project) },
            Op::Aggregate(a) if a.grouping_sets.is_none() && !a.twins.are_several() => Node {
                exprs: self.exprs(&a.group_by)?,
                calls: a.aggregates.iter().map(|call| self.call(call)).collect::<Option<_>>()?,
                distinct: a.aggregates.iter().map(|call| call.distinct).collect(),
                flag: a.input_sorted,
                ..of(Kind::Aggregate)
            },
            Op::Distinct { .. } => of(Kind::Distinct),
            Op::Sort { keys, presorted: 0, .. } => Node { order: order(keys), ..of(Kind::Sort) },
            Op::TopN { keys, limit, offset, .. } => Node {
                order: order(keys),
                limit: Some(self.expr(limit)?),
                offset: self.optional(offset)?,
                ..of(Kind::TopN)
            },
            Op::Limit { limit, offset, .. } => {
                Node { limit: self.optional(limit)?, offset: self.optional(offset)?, ..of(Kind::Limit) }
            }
            Op::SetOp { kind: SetOpKind::Union, all: true, .. } => of(Kind::Append),
            _ => return None,
        })
    }
}
