//! Divides stages into tasks, and chooses their nodes.
//!
//! Any node can run any task, because it reads through its own gateway. An outdated shard map only costs traffic.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use meridian_datum::Result;
use meridian_keys::KeyReader;
use meridian_kv_api::Holders;
use meridian_tuning::tunable;
use meridian_types::{Key, NodeId, Span};

use super::cut::{Aligned, Cutter, Home};
use super::encode::Index;
use super::wire::Route;
use crate::context::Statement;
use crate::ops::index_of;
use crate::table::{Prefix, key_direction};

tunable! {
    /// An exchange has two partitions, and one more for so many rows, up to the number of nodes.
    const PARTITION_ROWS: f64 = 1_000.0, small = 1.0;
}

/// The tasks of a stage.
#[derive(Default)]
pub(super) struct Placed {
    pub(super) tasks: Vec<Share>,
    /// Tells the stage before which task gets a row.
    pub(super) route: Option<Route>,
}

/// One task's node, and its spans by the scans' slots.
pub(super) struct Share {
    pub(super) node: NodeId,
    pub(super) spans: BTreeMap<usize, Vec<Span>>,
}

/// The shards of an index, each by its first key without the index's prefix.
struct Shards {
    prefix: Key,
    starts: Vec<(Vec<u8>, Vec<NodeId>)>,
}

struct Placer<'a> {
    stmt: &'a Statement,
    cutter: &'a Cutter<'a>,
    spans: &'a [Vec<Span>],
    lost: &'a [NodeId],
    /// The nodes that hold any of the rows, with the number of ranges that each has got.
    load: BTreeMap<NodeId, usize>,
}

/// All keys of an index.
pub(super) fn span_of(stmt: &Statement, (table, index): Index<'_>) -> Result<Span> {
    Ok(Prefix::of(&stmt.catalog, table, index_of(table, index)?)?.span())
}

/// The least span that covers ascending spans.
pub(super) fn hull(spans: &[Span]) -> Option<Span> {
    Some(spans.first()?.hull(spans.last()?))
}

/// Places all stages. `spans` has the ascending spans of each scan.
pub(super) async fn place(
    stmt: &Statement,
    cutter: &Cutter<'_>,
    spans: &[Vec<Span>],
    lost: &[NodeId],
    is_ordered: bool,
) -> Result<Vec<Placed>> {
    let mut placer = Placer { stmt, cutter, spans, lost, load: BTreeMap::new() };
    let mut all = Vec::with_capacity(cutter.stages.len());
    for (number, stage) in cutter.stages.iter().enumerate() {
        let (mut placed, is_last) = (Placed::default(), number + 1 == cutter.stages.len());
        match &stage.home {
            Home::Ranges(arms) => {
                for aligned in arms {
                    placer.by_ranges(aligned, is_last && is_ordered, &mut placed).await?;
                }
            }
            Home::Routed(index) => placer.by_shards(*index, &mut placed).await?,
            Home::Single if is_last => placed.tasks.push(Share::on(stmt.cluster.local_node())),
            Home::Single => placed.tasks = placer.anywhere(1),
            Home::Hashed => {
                let rows: f64 = stage.inputs.iter().map(|input| cutter.stages[*input].root.rows).sum();
                placed.tasks = placer.anywhere((2.0 + rows / PARTITION_ROWS.piece_of(rows)) as usize);
            }
            Home::Gateway(_) => {}
        }
        all.push(placed);
    }
    Ok(all)
}

impl Share {
    fn on(node: NodeId) -> Share {
        Share { node, spans: BTreeMap::new() }
    }
}

impl Placed {
    /// The number of a node's task. To keep the order of ranges, only the last task may be extended.
    fn task_on(&mut self, node: NodeId, keeps_order: bool) -> usize {
        let known = self.tasks.iter().rposition(|task| task.node == node);
        known.filter(|at| !keeps_order || at + 1 == self.tasks.len()).unwrap_or_else(|| {
            self.tasks.push(Share::on(node));
            self.tasks.len() - 1
        })
    }
}

impl Shards {
    fn nodes_at(&self, start: &[u8]) -> &[NodeId] {
        let at = self.starts.partition_point(|(own, _)| own.as_slice() <= start);
        self.starts.get(at.saturating_sub(1)).map_or(&[], |(_, nodes)| nodes)
    }

    /// The parts of ascending spans between two borders.
    fn between(&self, spans: &[Span], start: &[u8], end: Option<&[u8]>) -> Vec<Span> {
        let key = |suffix: &[u8]| Key::new([self.prefix.as_bytes(), suffix].concat());
        let range = Span::new(key(start), end.map(key).or_else(|| self.prefix.prefix_end()));
        let first = spans.partition_point(|span| span.end.as_ref().is_some_and(|end| *end <= range.start));
        spans[first..]
            .iter()
            .take_while(|span| span.overlaps(&range))
            .map(|span| span.intersect(&range))
            .collect()
    }
}

impl Placer<'_> {
    async fn holders(&mut self, span: Span) -> Result<Vec<Holders>> {
        let mut all = self.stmt.wait(self.stmt.cluster.holders(span, false)).await?;
        for holders in &mut all {
            holders.nodes.retain(|node| !self.lost.contains(node));
            for node in &holders.nodes {
                self.load.entry(*node).or_default();
            }
        }
        Ok(all)
    }

    /// With `by_values`, each border moves back to the first key that has its first column.
    async fn shards(&mut self, index: Index<'_>, span: Option<Span>, by_values: bool) -> Result<Shards> {
        let mut shards = Shards { prefix: span_of(self.stmt, index)?.start, starts: Vec::new() };
        let Some(span) = span else { return Ok(shards) };
        let (direction, _) = key_direction(index_of(index.0, index.1)?.columns[0].direction);
        for Holders { span, nodes } in self.holders(span).await? {
            let suffix = span.start.as_bytes().strip_prefix(shards.prefix.as_bytes()).unwrap_or_default();
            let mut reader = KeyReader::new(suffix);
            if shards.starts.is_empty() {
                shards.starts.push((Vec::new(), nodes));
            } else if !by_values {
                shards.starts.push((suffix.to_vec(), nodes));
            } else if reader.skip_value(direction).is_ok() {
                shards.starts.push((suffix[..reader.position()].to_vec(), nodes));
            }
        }
        Ok(shards)
    }

    /// Chooses one of the first list's nodes, preferably one that is in the others too. The gateway comes last: it has
    /// the client and the rest of the plan to serve.
    fn choose(&mut self, holders: &[&[NodeId]]) -> NodeId {
        let local = self.stmt.cluster.local_node();
        let rank = |node: &NodeId| {
            let held = holders.iter().filter(|nodes| nodes.contains(node)).count();
            (*node == local, Reverse(held), self.load.get(node).copied(), *node)
        };
        let first = holders.iter().find(|nodes| !nodes.is_empty());
        let node = first.and_then(|nodes| nodes.iter().copied().min_by_key(rank)).unwrap_or(local);
        *self.load.entry(node).or_default() += 1;
        node
    }

    fn anywhere(&self, most: usize) -> Vec<Share> {
        let local = self.stmt.cluster.local_node();
        let mut nodes: Vec<NodeId> = self.load.keys().copied().filter(|node| *node != local).collect();
        // The nodes that have worked most already have most of the input.
        nodes.sort_by_key(|node| Reverse(self.load[node]));
        if nodes.is_empty() {
            nodes.push(local);
        }
        nodes.into_iter().take(most).map(Share::on).collect()
    }

    async fn by_ranges(
        &mut self,
        aligned: &Aligned<'_>,
        keeps_order: bool,
        placed: &mut Placed,
    ) -> Result<()> {
        let (scans, spans, mut slots) = (&self.cutter.scans, self.spans, aligned.scans.clone());
        slots.sort_by(|a, b| scans[*b].read.total_cmp(&scans[*a].read));
        let mut indexes = Vec::new();
        for slot in &slots {
            let index = (&scans[*slot].table, scans[*slot].index);
            indexes.push(self.shards(index, hull(&spans[*slot]), aligned.keeps_values_whole).await?);
        }
        for index in &aligned.probed {
            let whole = span_of(self.stmt, *index)?;
            indexes.push(self.shards(*index, Some(whole), true).await?);
        }
        let borders: BTreeSet<&[u8]> =
            indexes.iter().flat_map(|shards| &shards.starts).map(|(start, _)| start.as_slice()).collect();
        let mut borders = borders.into_iter().peekable();
        while let Some(start) = borders.next() {
            let end = borders.peek().copied();
            let parts: Vec<Vec<Span>> = slots
                .iter()
                .zip(&indexes)
                .map(|(slot, shards)| shards.between(&spans[*slot], start, end))
                .collect();
            if parts.iter().all(Vec::is_empty) {
                continue;
            }
            let holders: Vec<&[NodeId]> = indexes.iter().map(|shards| shards.nodes_at(start)).collect();
            let task = placed.task_on(self.choose(&holders), keeps_order);
            for (slot, part) in slots.iter().zip(parts) {
                placed.tasks[task].spans.entry(*slot).or_default().extend(part);
            }
        }
        if keeps_order && scans[aligned.scans[0]].reverse {
            placed.tasks.reverse();
        }
        Ok(())
    }

    async fn by_shards(&mut self, index: Index<'_>, placed: &mut Placed) -> Result<()> {
        let mut route = Route { table: index.0.id.0, index: index.1.0, ..Route::default() };
        let whole = span_of(self.stmt, index)?;
        for Holders { span, nodes } in self.holders(whole).await? {
            route.starts.push(span.start.into_bytes());
            route.partitions.push(placed.task_on(self.choose(&[nodes.as_slice()]), false) as u32);
        }
        placed.route = Some(route);
        Ok(())
    }
}
