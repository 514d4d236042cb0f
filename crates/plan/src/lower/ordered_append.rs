//! Range partitions in the order of their bounds, so that a LIMIT reads only the first ones.
//!
//! ```text
//!   ORDER BY day DESC LIMIT 20      9 | 8 7 | 6 5 4 3 | 2 1       a group begins when the one before it has ended
//! ```
//! The partitions of a group are asked together. Groups double, so that many partitions without a match cost few round
//! trips.

use meridian_catalog::{Bound, Strategy};
use meridian_datum::Result;

use super::limit::limited;
use super::rel::sorted;
use super::{Demand, Lowered, Lowerer, arrange, position};
use crate::PlanMethod;
use crate::logical::{ColId, ColSet, LogicalSetOp, Order, Rel};
use crate::optimize::{Input, Place};
use crate::physical::Plan;

/// The rows of a partition that has no partitions itself.
struct Leaf<'r> {
    rel: &'r Rel,
    /// Its ids for the output columns.
    cols: Vec<ColId>,
}

impl Lowerer<'_> {
    /// The columns `cols` of partitions; `None` unless the first rows in the order of a range key are wanted.
    pub(super) fn ordered_append(
        &mut self,
        s: &LogicalSetOp,
        cols: &[ColId],
        demand: &Demand,
    ) -> Result<Option<Lowered>> {
        let is_early = demand.must_sort && (demand.limit.is_some() || demand.likely.is_some());
        if !s.appends || !is_early || !self.is_enabled(PlanMethod::OrderedAppend) {
            return Ok(None);
        }
        let keys: Option<Vec<usize>> = demand.order.iter().map(|key| position(cols, key.col)).collect();
        let Some(keys) = keys.filter(|keys| !keys.is_empty()) else { return Ok(None) };
        let mut leaves = Vec::new();
        gather_sides(s, cols, &mut leaves);
        let Some(ranks) = ranks(&leaves, &keys) else { return Ok(None) };
        // A default partition has rows anywhere in the order, so only a sort can merge it with the first of the others.
        if ranks.contains(&None) && demand.limit.is_none() {
            return Ok(None);
        }
        let (mut ranges, mut defaults) = (Vec::new(), Vec::new());
        let ranked: Vec<(Option<usize>, Leaf<'_>)> = ranks.into_iter().zip(leaves).collect();
        for range in ranked.chunk_by(|a, b| a.0 == b.0) {
            let (mut plans, mut ordered) = (Vec::new(), range.len() == 1);
            for (_, leaf) in range {
                let lowered = self.first_of_leaf(leaf, &keys, demand)?;
                ordered &= lowered.ordered;
                plans.push(arrange(lowered, &leaf.cols)?);
            }
            let all = Lowered { plan: self.together(plans), cols: cols.to_vec(), ordered };
            match range[0].0 {
                None => defaults.push(all.plan),
                Some(_) if ordered => ranges.push(all.plan),
                Some(_) => ranges.push(self.cut_if_ordered(sorted(all, &demand.order), demand)?.plan),
            }
        }
        if demand.order[0].descending {
            ranges.reverse();
        }
        let (mut plan, ordered) = (self.in_turns(ranges, 1), defaults.is_empty());
        if let Some(limit) = demand.limit.as_ref().filter(|_| !ordered) {
            defaults.insert(0, limited(plan, Some(self.expr(limit, &[])?), None));
            plan = self.together(defaults);
        }
        Ok(Some(Lowered { plan, cols: cols.to_vec(), ordered }))
    }

    /// A partition's first rows, if an index has their order, and otherwise all. `keys` are positions in its columns.
    fn first_of_leaf(&mut self, leaf: &Leaf<'_>, keys: &[usize], demand: &Demand) -> Result<Lowered> {
        let order = demand.order.iter().zip(keys).map(|(key, at)| Order { col: leaf.cols[*at], ..*key });
        let below = Demand {
            order: order.collect(),
            must_sort: true,
            limit: demand.limit.clone(),
            likely: demand.likely,
            ..Demand::columns(ColSet::from_cols(leaf.cols.iter().copied()))
        };
        let lowered = self.rel(leaf.rel, below.clone())?;
        self.cut_if_ordered(lowered, &below)
    }

    /// The rows of at least one plan, one after the other. All begin at once.
    fn together(&self, mut plans: Vec<Plan>) -> Plan {
        if plans.len() == 1 {
            return plans.remove(0);
        }
        let rest = plans.split_off(plans.len() / 2);
        self.both([self.together(plans), self.together(rest)], true, false)
    }

    /// The same where only the `first` plans begin at once, and then twice as many.
    fn in_turns(&self, mut plans: Vec<Plan>, first: usize) -> Plan {
        if plans.len() <= first {
            return self.together(plans);
        }
        let rest = plans.split_off(first);
        self.both([self.together(plans), self.in_turns(rest, 2 * first)], true, true)
    }
}

/// `true` if a column of partitions begins the key of their ranges.
pub(super) fn is_range_key(partitions: &Rel, col: ColId) -> bool {
    Input::Rels(&[partitions]).origin(col).is_some_and(|(get, ordinal)| {
        get.places.iter().flat_map(|places| places.iter()).any(|place| is_ranged_by(place, ordinal))
    })
}

fn is_ranged_by(place: &Place, ordinal: usize) -> bool {
    place.map.strategy() == Strategy::Range
        && place.keys.first() == Some(&Some(ordinal))
        && place.map.collator(0).is_none()
}

fn gather_sides<'r>(s: &'r LogicalSetOp, cols: &[ColId], out: &mut Vec<Leaf<'r>>) {
    for (rel, own) in [(&s.left, &s.left_cols), (&s.right, &s.right_cols)] {
        let at = |col: &ColId| position(&s.cols, *col).expect("a union has the columns that are read");
        gather(rel, cols.iter().map(|col| own[at(col)]).collect(), out);
    }
}

fn gather<'r>(rel: &'r Rel, cols: Vec<ColId>, out: &mut Vec<Leaf<'r>>) {
    match rel {
        Rel::SetOp(s) if s.appends => return gather_sides(s, &cols, out),
        // Pruning leaves a projection in the place of a union that has lost a side.
        Rel::Project { input, exprs } if matches!(&**input, Rel::SetOp(_) | Rel::Project { .. }) => {
            let below = |col: &ColId| exprs.iter().find(|(own, _)| own == col)?.1.as_column();
            if let Some(cols) = cols.iter().map(below).collect::<Option<Vec<ColId>>>()
                && exprs.iter().all(|(_, e)| e.may_drop())
            {
                return gather(input, cols, out);
            }
        }
        _ => {}
    }
    out.push(Leaf { rel, cols });
}

/// The position of each leaf's range among those of the table that all leaves belong to; `None` below its default
/// partition. There is no list unless the ranges ascend in the order of `keys`.
fn ranks(leaves: &[Leaf<'_>], keys: &[usize]) -> Option<Vec<Option<usize>>> {
    let mut origins = Vec::with_capacity(leaves.len());
    for leaf in leaves {
        let rels = [leaf.rel];
        let (get, ordinal) = Input::Rels(&rels).origin(leaf.cols[keys[0]])?;
        // The origin of a union is that of its first arm alone.
        if leaf.rel.any(&|rel| matches!(rel, Rel::SetOp(_))) {
            return None;
        }
        origins.push((get.places.clone()?, ordinal));
    }
    let first = &origins.first()?.0;
    let differs = |level: &usize| {
        origins.iter().any(|(places, _)| places.get(*level).is_none_or(|own| own.at != first[*level].at))
    };
    let level = (0..first.len()).find(differs)?;
    let mut ranks = Vec::with_capacity(origins.len());
    for (places, ordinal) in &origins {
        // Neighbours share values of the first column if the key has more.
        let place = places
            .get(level)
            .filter(|place| is_ranged_by(place, *ordinal) && (place.keys.len() == 1 || keys.len() == 1))?;
        ranks.push((place.map.partitions()[place.at].1 != Bound::Default).then_some(place.at));
    }
    ranks.iter().flatten().is_sorted().then_some(ranks)
}
