//! Brings the two sides of a join together: by range, by broadcast, by exchange, or by sending rows to their keys.

use meridian_catalog::IndexId;
use meridian_plan::Plan;
use meridian_plan::physical::{IndexJoin, JoinKind, LookupJoin};
use meridian_tuning::tunable;

use super::{Cutter, Demand, Home, Stream, are_alike, column_of, first_column};
use crate::fragment::tree::BROADCAST_BYTES;
use crate::fragment::tree::encode::{Index, column, numbers, types};
use crate::fragment::tree::wire::{JOIN_KINDS, Kind, Node, Sink};
use crate::fragment::wire::{Expr, Form};

/// The assumed size of a value. A broadcast that turns out too large is planned again.
const VALUE_BYTES: f64 = 16.0;

/// A side is broadcast if the other one has so many times its rows, or if it has only [`FEW_ROWS`].
const BROADCAST_RATIO: f64 = 3.0;
tunable! {
    const FEW_ROWS: f64 = 1_000.0, small = 1.0;

    /// Fewer lookups are not worth another stage, and go to their shards as ordinary reads.
    const ROUTED_ROWS_MIN: f64 = 256.0, eager = 0.0;
}

/// Moves the columns from `from` on to the right.
fn shift(e: &mut Expr, from: usize, by: usize) {
    if e.form() == Form::Column && e.number as usize >= from {
        e.number += by as u32;
    }
    e.args.iter_mut().for_each(|arg| shift(arg, from, by));
}

/// Notes that an inner join makes each pair of columns equal.
fn equate(by: &mut [Vec<usize>], pairs: impl IntoIterator<Item = (usize, usize)>) {
    for (known, other) in pairs {
        by.iter_mut().filter(|value| value.contains(&known)).for_each(|value| value.push(other));
    }
}

fn begin_alike(a: Index<'_>, b: Index<'_>) -> bool {
    first_column(a).zip(first_column(b)).is_some_and(|(a, b)| are_alike(a.1, b.1) && a.2 == b.2)
}

impl<'a> Cutter<'a> {
    /// The index by whose ranges a stream is divided, if `key` is its first column.
    fn ranged_by(&self, stream: &Stream<'a>, key: &Expr) -> Option<Index<'a>> {
        let (Home::Ranges(all), [value]) = (&stream.home, stream.by.as_slice()) else { return None };
        let scan = self.scans[all[0].scans[0]];
        value.contains(&column_of(key)?).then_some((&scan.table, scan.index))
    }

    /// The right side of a join. The gateway computes one that cannot be sent.
    fn right_side(&mut self, plan: &'a Plan, demand: &Demand) -> Option<Stream<'a>> {
        let (stages, scans, operators) = (self.stages.len(), self.scans.len(), self.operators.len());
        let (unknown, probed) = (self.encoder.unknown.len(), self.encoder.probed.len());
        if let Some(stream) = self.stream(plan, demand) {
            return Some(stream);
        }
        self.stages.truncate(stages);
        self.scans.truncate(scans);
        self.operators.truncate(operators);
        self.encoder.unknown.truncate(unknown);
        self.encoder.probed.truncate(probed);
        let node = Node { types: types(&plan.types)?, rows: plan.rows, ..Node::default() };
        Some(Stream {
            node,
            home: Home::Gateway(plan),
            inputs: Vec::new(),
            by: Vec::new(),
            is_in_order: false,
        })
    }

    fn may_broadcast(&self, kind: JoinKind, right: &Plan) -> bool {
        // No task would know that a right row has no match in any other task.
        !matches!(kind, JoinKind::Right | JoinKind::Full)
            && self.methods.broadcast
            && right.rows * right.types.len() as f64 * VALUE_BYTES <= BROADCAST_BYTES.get() as f64
            && !self.large.iter().any(|large| std::ptr::eq(*large, right))
    }

    pub(super) fn join(
        &mut self,
        plans: (&'a Plan, &'a Plan),
        mut node: Node,
        demand: Demand,
    ) -> Option<Stream<'a>> {
        let (kind, width) = (JOIN_KINDS[node.join as usize], plans.0.types.len());
        let both = demand.and(width + plans.1.types.len(), &node.condition);
        let of_right = Demand { needed: both.needed[width..].to_vec(), ..both }
            .and(plans.1.types.len(), &node.right_keys);
        let of_left = both.and(width, &node.exprs);
        let (mut left, mut right) = (self.stream(plans.0, &of_left)?, self.right_side(plans.1, &of_right)?);

        // NOT IN must compare a NULL with the rows of all tasks.
        let is_divisible = !node.exprs.is_empty() && kind != JoinKind::NullAwareAnti;
        let keys = || node.exprs.iter().zip(&node.right_keys);
        let mut ranges = keys().filter_map(|(l, r)| self.ranged_by(&left, l).zip(self.ranged_by(&right, r)));
        let is_aligned = is_divisible && ranges.any(|(l, r)| begin_alike(l, r));
        let pairs: Vec<(usize, usize)> =
            keys().filter_map(|(l, r)| Some((column_of(l)?, width + column_of(r)?))).collect();
        let may_exchange = is_divisible && self.methods.exchange && !matches!(right.home, Home::Gateway(_));
        let is_small =
            plans.1.rows <= plans.0.rows / BROADCAST_RATIO || !FEW_ROWS.is_exceeded_by(plans.1.rows);
        if is_aligned && let (Home::Ranges(own), Home::Ranges(other)) = (&mut left.home, &mut right.home) {
            own[0].scans.append(&mut other[0].scans);
            own[0].probed.append(&mut other[0].probed);
            own[0].keeps_values_whole = true;
            self.explain(&node, "by range");
        } else if self.may_broadcast(kind, plans.1) && (is_small || !may_exchange) {
            right = self.gather(right.thinned(&of_right));
            self.stages[right.inputs[0]].broadcast = Some(plans.1);
            self.explain(&node, "broadcast");
        } else if may_exchange {
            left = self.exchange(left, &node.exprs, &of_left);
            right = self.exchange(right, &node.right_keys, &of_right);
            self.explain(&node, "exchange");
        } else {
            return None;
        }

        let is_in_order = node.kind() == Kind::MergeJoin && left.is_in_order && right.is_in_order;
        if node.kind() == Kind::MergeJoin && !is_in_order {
            if of_left.is_ordered
                || !pairs.iter().all(|(l, r)| are_alike(&plans.0.types[*l], &plans.1.types[r - width]))
            {
                return None;
            }
            node.set_kind(Kind::HashJoin);
        }
        // Columns that an outer join fills with NULL say nothing about a row's task.
        let mut by = match kind {
            JoinKind::Full => Vec::new(),
            JoinKind::Right => {
                right.by.iter().map(|value| value.iter().map(|at| width + at).collect()).collect()
            }
            _ => left.by,
        };
        if kind == JoinKind::Inner {
            equate(&mut by, pairs);
        }
        node.inputs = vec![left.node, right.node];
        Some(Stream { node, home: left.home, inputs: [left.inputs, right.inputs].concat(), by, is_in_order })
    }

    /// Brings rows to the nodes that have the keys which `node` looks up for them.
    fn near(
        &mut self,
        mut stream: Stream<'a>,
        index: Index<'a>,
        node: &Node,
        demand: &Demand,
    ) -> Option<Stream<'a>> {
        if !self.methods.range {
            return None;
        }
        let is_aligned =
            self.ranged_by(&stream, node.exprs.first()?).is_some_and(|own| begin_alike(own, index));
        if is_aligned && let Home::Ranges(all) = &mut stream.home {
            all[0].probed.push(index);
            self.explain(node, "by range");
        } else if self.methods.exchange
            && !demand.is_ordered
            && ROUTED_ROWS_MIN.is_reached_by(node.rows.max(stream.node.rows))
        {
            let sink = Sink { keys: node.exprs.clone(), ..Sink::default() };
            stream = self.send(stream.thinned(demand), sink, Home::Routed(index));
            self.explain(node, "exchange by range");
        }
        Some(stream)
    }

    pub(super) fn index_join(
        &mut self,
        join: &'a IndexJoin,
        node: Node,
        demand: &Demand,
    ) -> Option<Stream<'a>> {
        let below = demand.only(join.input.types.len(), &node.exprs);
        let entries = self.stream(&join.input, &below)?;
        let entries = self.near(entries, (&join.table, IndexId::PRIMARY), &node, &below)?;
        Some(Stream { by: Vec::new(), ..entries.below(node) })
    }

    pub(super) fn lookup_join(
        &mut self,
        join: &'a LookupJoin,
        node: Node,
        demand: Demand,
    ) -> Option<Stream<'a>> {
        let (table, width) = (&join.table, join.input.types.len());
        let below = demand.and(width, node.exprs.iter().chain(&node.condition));
        let stream = self.stream(&join.input, &below)?;
        let mut stream = self.near(stream, (table, join.index), &node, &below)?;
        if join.kind != JoinKind::Inner {
            return Some(stream.below(node));
        }
        let index = table.index(join.index)?;
        let is_covered = |ordinal: &usize| {
            let id = table.part_id(*ordinal);
            index.columns.iter().chain(&table.primary.columns).any(|c| c.column == id)
                || index.storing.contains(&id)
        };
        if join.index != IndexId::PRIMARY && !join.columns.iter().all(is_covered) {
            return self.through_entries(stream, join, node, below);
        }
        let pairs = node.exprs.iter().zip(&index.columns).filter(|(_, part)| part.collator().is_none());
        let pairs = pairs.filter_map(|(key, part)| {
            let at = join.columns.iter().position(|ordinal| table.part_id(*ordinal) == part.column)?;
            let key = column_of(key)
                .filter(|key| are_alike(&join.input.types[*key], table.part_type(join.columns[at])))?;
            Some((key, width + at))
        });
        equate(&mut stream.by, pairs);
        Some(stream.below(node))
    }

    /// Looks up the entries of a secondary index and their rows in two steps, since other nodes may have the rows.
    fn through_entries(
        &mut self,
        stream: Stream<'a>,
        join: &'a LookupJoin,
        node: Node,
        mut below: Demand,
    ) -> Option<Stream<'a>> {
        let (key, width) = (join.table.key_ordinals(), join.input.types.len());
        let key_types: Vec<_> = key.iter().map(|ordinal| join.table.part_type(*ordinal).clone()).collect();
        let with_key = [&node.types[..width], &types(&key_types)?[..]].concat();
        let mut rows = Node {
            index: IndexId::PRIMARY.0,
            exprs: (width..with_key.len()).map(column).collect(),
            flag: true,
            types: [&with_key[..], &node.types[width..]].concat(),
            ..node.clone()
        };
        rows.condition.iter_mut().for_each(|on| shift(on, width, key.len()));
        let without_key = Node {
            kind: Kind::Project.into(),
            exprs: (0..width).chain(with_key.len()..rows.types.len()).map(column).collect(),
            types: node.types.clone(),
            rows: node.rows,
            ..Node::default()
        };
        below.needed.resize(with_key.len(), true);
        let found = node.rows.max(crate::fragment::tree::offer::rows_found(join));
        let entries =
            Node { id: None, columns: numbers(&key), condition: None, types: with_key, rows: found, ..node };
        let entries = self.near(stream.below(entries), (&join.table, IndexId::PRIMARY), &rows, &below)?;
        Some(entries.below(rows).projected(without_key))
    }
}
