//! Cuts a plan into stages. The planner's join order and access paths stay; only the place of each operator is chosen.
//!
//! A [`Stream`] is a stage under construction. An operator joins it if each task has all rows that the operator must see
//! together. Otherwise the stream ends as a [`Stage`], and a new one begins with its output.

mod groups;
mod joins;

use meridian_catalog::Direction;
use meridian_datum::{DataType, Datum, key_is_exact};
use meridian_plan::physical::Scan;
use meridian_plan::{Operator as Op, Plan};

use super::encode::{Encoder, Index, column, constant};
use super::wire::{Kind, Node, Sink};
use super::{DEPTH_MAX, inputs_of};
use crate::fragment::expr::decode_types;
use crate::fragment::wire::{Expr, Form};

/// The session's switches.
#[derive(Clone, Copy)]
pub(super) struct Methods {
    pub(super) broadcast: bool,
    pub(super) range: bool,
    pub(super) exchange: bool,
}

/// The rule by which a stage's rows are divided among its tasks.
pub(super) enum Home<'a> {
    /// By ranges of keys. Each arm of a UNION ALL has its own.
    Ranges(Vec<Aligned<'a>>),
    /// By a hash.
    Hashed,
    /// By the shard of this index in which a row looks up its key.
    Routed(Index<'a>),
    /// One task has all rows.
    Single,
    /// The gateway runs this plan, which cannot be sent.
    Gateway(&'a Plan),
}

/// Indexes whose keys begin alike. A task reads the same ranges of all.
pub(super) struct Aligned<'a> {
    /// Positions in [`Cutter::scans`].
    pub(super) scans: Vec<usize>,
    /// Indexes that are read by key. They only influence the choice of a node.
    pub(super) probed: Vec<Index<'a>>,
    /// No range may end between two keys with the same first column.
    pub(super) keeps_values_whole: bool,
}

/// Operators that run together, as one task on each of several nodes.
pub(super) struct Stage<'a> {
    pub(super) root: Node,
    pub(super) home: Home<'a>,
    /// Earlier stages. No stage is the input of two others.
    pub(super) inputs: Vec<usize>,
    /// Its partitions are filled in once the next stage is placed.
    pub(super) sink: Sink,
    /// The plan that it computes, if every task of the next stage gets all of its rows.
    pub(super) broadcast: Option<&'a Plan>,
}

struct Stream<'a> {
    node: Node,
    home: Home<'a>,
    inputs: Vec<usize>,
    /// The values that decide a row's task, each as the columns that hold it. Empty if they are unknown.
    by: Vec<Vec<usize>>,
    /// Each task has its rows in the order that the plan promises.
    is_in_order: bool,
}

/// A parent's demands on the rows of its input.
#[derive(Clone)]
struct Demand {
    /// By column: whether anything above reads it.
    needed: Vec<bool>,
    /// The outputs of the tasks, one after another, must have the plan's order.
    is_ordered: bool,
    depth: usize,
}

/// Every method returns `None` for a plan that cannot be distributed.
pub(super) struct Cutter<'a> {
    pub(super) encoder: Encoder<'a>,
    methods: Methods,
    /// Inputs that have proved too large to broadcast.
    large: Vec<&'a Plan>,
    /// The last one yields the result.
    pub(super) stages: Vec<Stage<'a>>,
    pub(super) scans: Vec<&'a Scan>,
    /// The operators by their ids, each with its method for EXPLAIN.
    pub(super) operators: Vec<(&'a Plan, Option<&'static str>)>,
}

/// `true` if equal values of the two types have the same key and the same hash.
fn are_alike(a: &DataType, b: &DataType) -> bool {
    let (a, b) = (a.base(), b.base());
    let is_text = |ty: &DataType| matches!(ty, DataType::Text | DataType::Varchar(_));
    (a.is_integer() && b.is_integer()) || (is_text(&a) && is_text(&b)) || a.same_type(&b)
}

/// The column whose value an expression has.
fn column_of(e: &Expr) -> Option<usize> {
    match (e.form(), decode_types(&e.types)?.as_slice()) {
        (Form::Column, _) => Some(e.number as usize),
        (Form::Cast, [from, to]) if (to.is_integer() || *to == DataType::Text) && are_alike(from, to) => {
            column_of(e.args.first()?)
        }
        _ => None,
    }
}

/// [`Stream::by`] for rows that are divided by these keys.
fn by_keys(keys: &[Expr]) -> Vec<Vec<usize>> {
    keys.iter().map(|key| column_of(key).into_iter().collect()).collect()
}

/// The ordinal, type and direction of an index's first column, if ranges of keys are ranges of its values.
fn first_column((table, index): Index<'_>) -> Option<(usize, &DataType, Direction)> {
    let index = table.index(index).filter(|index| index.buckets == 0 && !index.is_inverted())?;
    let first = index.columns.first().filter(|first| first.collator().is_none())?;
    let ordinal = table.ordinal(first.column);
    let ty = table.part_type(ordinal);
    key_is_exact(ty).then_some((ordinal, ty, first.direction))
}

fn has_subquery(e: &Expr) -> bool {
    e.form() == Form::Subquery || e.args.iter().any(has_subquery)
}

fn mark(needed: &mut [bool], e: &Expr) {
    if let (Form::Column, Some(needed)) = (e.form(), needed.get_mut(e.number as usize)) {
        *needed = true;
    }
    e.args.iter().for_each(|arg| mark(needed, arg));
}

impl Demand {
    /// Keeps the demands on the first `width` columns, and adds the columns of `exprs`.
    fn and<'e>(mut self, width: usize, exprs: impl IntoIterator<Item = &'e Expr>) -> Demand {
        self.needed.resize(width, false);
        exprs.into_iter().for_each(|e| mark(&mut self.needed, e));
        self
    }

    /// Demands only the columns of `exprs`.
    fn only<'e>(&self, width: usize, exprs: impl IntoIterator<Item = &'e Expr>) -> Demand {
        Demand { needed: Vec::new(), ..*self }.and(width, exprs)
    }

    fn unordered(self) -> Demand {
        Demand { is_ordered: false, ..self }
    }
}

impl Stream<'_> {
    /// Adds an operator that leaves the columns in their places.
    fn below(self, node: Node) -> Self {
        Stream { node: Node { inputs: vec![self.node], ..node }, ..self }
    }

    /// Adds an operator whose first columns are its expressions.
    fn projected(mut self, node: Node) -> Self {
        for value in &mut self.by {
            let holds =
                |at: &usize| column_of(&node.exprs[*at]).is_some_and(|column| value.contains(&column));
            *value = (0..node.exprs.len()).filter(holds).collect();
        }
        self.below(node)
    }

    /// Replaces the columns that no operator reads by NULL, which costs next to nothing to send.
    fn thinned(self, demand: &Demand) -> Self {
        if demand.needed.iter().all(|needed| *needed) {
            return self;
        }
        let (types, rows) = (self.node.types.clone(), self.node.rows);
        let value =
            |at: usize| if demand.needed[at] { column(at) } else { constant(Datum::Null, types[at].clone()) };
        let exprs = (0..types.len()).map(value).collect();
        self.projected(Node { kind: Kind::Project.into(), exprs, types, rows, ..Node::default() })
    }

    /// Makes sure that rows with equal `keys` are in one task, if that takes no exchange.
    fn keep_together(&mut self, keys: &[Expr]) -> bool {
        let is_key = |value: &Vec<usize>| keys.iter().filter_map(column_of).any(|key| value.contains(&key));
        let are_together = !self.by.is_empty() && self.by.iter().all(is_key);
        if let (Home::Ranges(all), true) = (&mut self.home, are_together) {
            all.iter_mut().for_each(|aligned| aligned.keeps_values_whole = true);
        }
        are_together || matches!(self.home, Home::Single)
    }
}

impl<'a> Cutter<'a> {
    pub(super) fn new(encoder: Encoder<'a>, methods: Methods, large: Vec<&'a Plan>) -> Self {
        Cutter { encoder, methods, large, stages: Vec::new(), scans: Vec::new(), operators: Vec::new() }
    }

    pub(super) fn cut(mut self, plan: &'a Plan, is_ordered: bool) -> Option<Self> {
        let stream = self
            .stream(plan, &Demand { needed: vec![true; plan.types.len()], is_ordered, depth: DEPTH_MAX })?;
        self.gather(stream);
        Some(self)
    }

    /// Ends a stage, and begins one that reads its output.
    fn send(&mut self, stream: Stream<'a>, sink: Sink, home: Home<'a>) -> Stream<'a> {
        let (number, by) = (self.stages.len(), by_keys(&sink.keys));
        let (types, rows) = (stream.node.types.clone(), stream.node.rows);
        let node =
            Node { kind: Kind::Input.into(), slot: Some(number as u32), types, rows, ..Node::default() };
        self.stages.push(Stage {
            root: stream.node,
            home: stream.home,
            inputs: stream.inputs,
            sink,
            broadcast: None,
        });
        Stream { node, home, inputs: vec![number], by, is_in_order: false }
    }

    fn gather(&mut self, stream: Stream<'a>) -> Stream<'a> {
        self.send(stream, Sink::default(), Home::Single)
    }

    /// Divides rows by the hash of `keys`, unless they are divided so already.
    fn exchange(&mut self, stream: Stream<'a>, keys: &[Expr], demand: &Demand) -> Stream<'a> {
        let is_key =
            |(value, key): (&Vec<usize>, &Expr)| column_of(key).is_some_and(|key| value.contains(&key));
        if matches!(stream.home, Home::Hashed)
            && stream.by.len() == keys.len()
            && stream.by.iter().zip(keys).all(is_key)
        {
            return stream;
        }
        self.send(stream.thinned(demand), Sink { keys: keys.to_vec(), ..Sink::default() }, Home::Hashed)
    }

    fn explain(&mut self, node: &Node, method: &'static str) {
        if let Some(id) = node.id {
            self.operators[id as usize].1 = Some(method);
        }
    }

    fn stream(&mut self, plan: &'a Plan, demand: &Demand) -> Option<Stream<'a>> {
        let demand = Demand { depth: demand.depth.checked_sub(1)?, ..demand.clone() };
        let node = Node { id: Some(self.operators.len() as u32), ..self.encoder.operator(plan)? };
        self.operators.push((plan, None));
        let inputs = inputs_of(plan);
        let width = inputs.first().map_or(0, |input| input.types.len());
        match &plan.op {
            Op::Scan(scan) => self.scan(scan, node, &demand),
            Op::Filter { input, .. } => {
                Some(self.stream(input, &demand.and(width, &node.condition))?.below(node))
            }
            Op::Project { input, .. } => {
                let used = node
                    .exprs
                    .iter()
                    .zip(&demand.needed)
                    .filter(|(e, needed)| **needed || e.form() != Form::Column);
                let below = demand.only(width, used.map(|(e, _)| e));
                Some(self.stream(input, &below)?.projected(node))
            }
            Op::Sort { input, .. } if !demand.is_ordered => {
                Some(Stream { is_in_order: false, ..self.stream(input, &demand)? })
            }
            Op::SetOp { .. } if !demand.is_ordered => self.append((inputs[0], inputs[1]), node, &demand),
            Op::IndexJoin(join) if join.enough.is_none() => self.index_join(join, node, &demand),
            Op::LookupJoin(join) => self.lookup_join(join, node, demand),
            Op::HashJoin(_) | Op::MergeJoin(_) | Op::NestedLoopJoin(_) => {
                self.join((inputs[0], inputs[1]), node, demand)
            }
            Op::Aggregate(aggregate) => self.aggregate(aggregate, node, &demand),
            Op::Distinct { input } => {
                let below = Demand { needed: vec![true; width], ..demand.unordered() };
                let stream = self.stream(input, &below)?;
                Some(self.distinct(stream, node))
            }
            Op::TopN { input, limit, offset, .. } => self.top(input, (limit, offset.as_ref()), node, demand),
            _ => None,
        }
    }

    fn scan(&mut self, scan: &'a Scan, node: Node, demand: &Demand) -> Option<Stream<'a>> {
        let has_buckets = scan.table.index(scan.index)?.buckets > 0;
        if scan.limit.is_some() || scan.likely.is_some() || (demand.is_ordered && has_buckets) {
            return None;
        }
        let slot = self.scans.len();
        self.scans.push(scan);
        let first = first_column((&scan.table, scan.index)).filter(|_| self.methods.range);
        let first = first.and_then(|(ordinal, ..)| scan.columns.iter().position(|read| *read == ordinal));
        Some(Stream {
            node: Node { slot: Some(slot as u32), ..node },
            home: Home::Ranges(vec![Aligned {
                scans: vec![slot],
                probed: Vec::new(),
                keeps_values_whole: false,
            }]),
            inputs: Vec::new(),
            by: first.map(|at| vec![at]).into_iter().collect(),
            is_in_order: true,
        })
    }

    fn append(
        &mut self,
        (left, right): (&'a Plan, &'a Plan),
        node: Node,
        demand: &Demand,
    ) -> Option<Stream<'a>> {
        let (left, right) = (self.stream(left, demand)?, self.stream(right, demand)?);
        let (Home::Ranges(mut all), Home::Ranges(more)) = (left.home, right.home) else { return None };
        all.extend(more);
        Some(Stream {
            node: Node { inputs: vec![left.node, right.node], ..node },
            home: Home::Ranges(all),
            inputs: [left.inputs, right.inputs].concat(),
            by: Vec::new(),
            is_in_order: false,
        })
    }
}
