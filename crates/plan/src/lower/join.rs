//! Joins: by key, by hash, by merging, by trying all pairs, or by running the right side for every left row.

use std::borrow::Cow;
use std::sync::Arc;

use meridian_catalog::{IndexDesc, IndexState};
use meridian_datum::{DataType, Result};
use meridian_kv_api::Locking;
use meridian_tuning::tunable;

use super::access::{stored_columns, types_of};
use super::join_keys::{sides, widened_pairs};
use super::merge::Merging;
use super::partial::{self, Row};
use super::{Demand, Lowered, Lowerer, plan};
use crate::expr::{Expr, SharedResult};
use crate::logical::{ColId, ColSet, Conjuncts, Get, Order, Rel, lookup_conditions};
use crate::optimize::{cost, looked_up, said_by_all_arms};
use crate::physical::{Apply, EntryFilter, HashJoin, JoinKind, LookupJoin, NestedLoopJoin, Operator};
use crate::same::same_expr;
use crate::steering::PlanMethod;

/// An equality between the sides: left expression, right expression.
pub(super) type Pair = (Expr, Expr);

tunable! {
    /// A left join keeps its left side in memory where the right one has more rows than this, and several times as many.
    const TURNED_ROWS: f64 = 10_000.0, eager = 0.0;
}

/// A lookup for EXISTS is taken to read entries until so many should have passed its conditions. Keys without a match
/// read all of theirs.
const PROBED_MATCHES: f64 = 16.0;

/// What is asked of a join by key.
#[derive(Clone)]
pub(super) struct Lookups<'n> {
    pub(super) needed: &'n ColSet,
    pub(super) rows: f64,
    /// What the left side is asked for besides its columns.
    pub(super) of_left: Demand,
    /// Whatever it costs.
    is_forced: bool,
}

impl Lowerer<'_> {
    pub(super) fn join(
        &mut self,
        kind: JoinKind,
        left: &Rel,
        right: &Rel,
        on: &[Expr],
        lateral: bool,
        demand: &Demand,
    ) -> Result<Lowered> {
        let on = &Conjuncts::new(on.to_vec()).guards_first()[..];
        let mut needed = demand.needed.clone();
        on.iter().for_each(|c| c.collect_cols(&mut needed));
        // Rows that are looked up come in the order of those that look for them.
        let order_of = |outer: &Rel, inner: &Rel| {
            let cols = outer.col_set();
            let is_own = |col| cols.contains(col) || super::rel::has_expression(outer, col);
            let keeps = !outer.locks() && !inner.locks() && demand.order.iter().all(|o| is_own(o.col));
            keeps.then(|| demand.order.clone())
        };
        if kind == JoinKind::Left
            && let Some(lowered) = self.left_join_of_first((left, right), on, lateral, (demand, &needed))?
        {
            return Ok(lowered);
        }
        if lateral {
            let (own, shared) = right.with_subqueries_of_left_row().unzip();
            let is_one_row = matches!(left, Rel::Project { input, .. } if matches!(&**input, Rel::Values { rows, .. } if rows.len() == 1));
            if is_one_row
                && own.is_none()
                && kind == JoinKind::Inner
                && on.is_empty()
                && !needed.intersects(&left.col_set())
            {
                return self.after_row(left, |lowerer| lowerer.rel(right, demand.clone()));
            }
            let wanted = demand.wanted(&self.est).filter(|_| self.is_enabled(PlanMethod::EarlyRows));
            let of_left = match order_of(left, right) {
                Some(order) => Demand {
                    must_sort: wanted.is_some() && !order.is_empty(),
                    order,
                    likely: wanted,
                    ..Demand::default()
                },
                None => Demand::default(),
            };
            let right = own.as_ref().unwrap_or(right);
            return self.apply_to(kind, (left, of_left), right, on, needed, shared.unwrap_or_default());
        }
        let right = &*without_projection(right, &needed);
        let (lcols, rcols) = (left.all_cols(), right.all_cols());
        let (pairs, rest) = equalities(on, &lcols, &rcols);
        let has_no_nulls =
            rest.is_empty() && pairs.iter().all(|(l, r)| is_never_null(left, l) && is_never_null(right, r));
        let kind = if kind == JoinKind::NullAwareAnti && has_no_nulls { JoinKind::Anti } else { kind };
        let (l_rows, r_rows) = (self.est.rows(left), self.est.rows(right));
        let rows = self.est.join_rows(kind, l_rows, r_rows, on, left, right);
        let swapped: Vec<Pair> = pairs.iter().map(|(l, r)| (r.clone(), l.clone())).collect();
        let turns = kind == JoinKind::Inner && self.est.turns((left, l_rows), (right, r_rows), on);
        let mut ways = [(left, right, &pairs), (right, left, &swapped)];
        if turns {
            ways.reverse();
        }
        let ways = &ways[..if kind == JoinKind::Inner { 2 } else { 1 }];
        let enabled = self.est.guide.enabled_for(left, right);
        if enabled.has(PlanMethod::NestLoop)
            && let Some(found) = self.system_lookup(kind, (left, right), on, (&needed, rows))?
        {
            return Ok(found);
        }
        if let Some(wanted) = demand.wanted(&self.est).filter(|_| {
            enabled.has(PlanMethod::NestLoop) && self.est.guide.enabled.has(PlanMethod::EarlyRows)
        }) {
            for (outer, inner, pairs) in ways {
                let Some(order) = order_of(outer, inner) else { continue };
                let may_have = |key: &Order| {
                    super::limit::is_indexed(outer, key.col)
                        || super::rel::has_expression(outer, key.col)
                        || outer.any(&|rel| matches!(rel, Rel::Sort { .. }))
                };
                if order.first().is_some_and(|key| self.retries == 0 || !may_have(key)) {
                    continue;
                }
                // Twice of what is expected: rows that match may lie together, and late.
                let likely = Some(2.0 * wanted * self.est.rows(outer) / rows).filter(|_| 4.0 * wanted < rows);
                let of_left = Demand { must_sort: !order.is_empty(), order, likely, ..Demand::default() };
                let asked = Lookups { needed: &needed, rows, of_left, is_forced: false };
                if likely.is_none() {
                    break;
                }
                let early = match self.lookup(kind, outer, inner, pairs, &rest, asked.clone())? {
                    None => self.parameterized(kind, (*outer, *inner), on, asked)?,
                    found => found,
                };
                match early {
                    Some(early) if early.ordered || demand.order.is_empty() => return Ok(early),
                    Some(_) => self.note_retry(),
                    None => {}
                }
            }
        }
        let is_forced = !enabled.has(PlanMethod::HashJoin)
            && !enabled.has(PlanMethod::MergeJoin)
            && enabled.has(PlanMethod::NestLoop);
        // Rows that are locked as they are read are better few, whatever is off.
        if enabled.has(PlanMethod::NestLoop) || !is_plain(left) || !is_plain(right) {
            for (outer, inner, pairs) in ways {
                let of_left =
                    Demand { order: order_of(outer, inner).unwrap_or_default(), ..Demand::default() };
                let asked = Lookups { needed: &needed, rows, of_left, is_forced };
                if let Some(l) = self.lookup(kind, outer, inner, pairs, &rest, asked)? {
                    return Ok(l);
                }
            }
            if kind == JoinKind::Semi
                && rest.is_empty()
                && let Some(l) = self.semi_lookup(left, right, &pairs, &demand.needed, rows)?
            {
                return Ok(l);
            }
        }
        // Few rows look for theirs in the partitions where these lie.
        let l_rows = if self.is_claim_of(left, right) { 0.0 } else { l_rows };
        let r_rows = if self.is_claim_of(right, left) { 0.0 } else { r_rows };
        if matches!(kind, JoinKind::Inner | JoinKind::Left) {
            let equal = pairs.iter().map(|(l, r)| equal(l, r)).collect::<Result<Conjuncts>>()?;
            if let Some(right) = looked_up(right, &equal, l_rows, &self.est) {
                return self.apply(kind, left, &right, &rest, needed);
            }
            if kind == JoinKind::Inner
                && let Some(left) = looked_up(left, &equal, r_rows, &self.est)
            {
                return self.apply(kind, right, &left, &rest, needed);
            }
        }
        for (outer, inner, _) in ways.iter().filter(|_| enabled.has(PlanMethod::NestLoop)) {
            let of_left = Demand { order: order_of(outer, inner).unwrap_or_default(), ..Demand::default() };
            let asked = Lookups { needed: &needed, rows, of_left, is_forced: false };
            if !self.is_claim_of(inner, outer)
                && let Some(lowered) = self.parameterized(kind, (*outer, *inner), on, asked)?
            {
                return Ok(lowered);
            }
        }
        // No index leads from the claimed rows to the target, so only its rows that match are locked.
        if self.is_claim_of(left, right) || self.is_claim_of(right, left) {
            let (left, right) = (Box::new(left.clone()), Box::new(right.clone()));
            let join = Rel::Join { kind, left, right, on: on.to_vec(), lateral };
            if let Some(lowered) = self.lock_above(join, demand)? {
                return Ok(lowered);
            }
        }
        let merging = self.merging(kind, (left, right), &pairs, enabled);
        let (left_order, right_order) = merging.as_ref().map(Merging::orders).unwrap_or_default();
        let must_sort = merging.as_ref().is_some_and(|merging| merging.is_forced);
        let l = self.rel(left, Demand { order: left_order, must_sort, ..Demand::columns(needed.clone()) })?;
        let r = self.rel(right, Demand { order: right_order, must_sort, ..Demand::columns(needed) })?;
        if let Some(merging) = merging.filter(|_| must_sort || (l.ordered && r.ordered)) {
            return self.merge(merging, (l, r), &rest, (&demand.order, rows));
        }
        let (l, r) = (l.in_any_order(), r.in_any_order());
        // Wider keys only stand in where the join would try all pairs. NOT IN has no conditions beside its keys.
        let is_keyless = pairs.is_empty() && kind != JoinKind::NullAwareAnti;
        let pairs = if is_keyless { widened_pairs(on, &lcols, &rcols) } else { pairs };
        let swapped: Vec<Pair> = pairs.iter().map(|(l, r)| (r.clone(), l.clone())).collect();
        if pairs.is_empty() || (is_forced && !matches!(kind, JoinKind::Right | JoinKind::Full)) {
            return self.nested_loop(kind, l, r, on, rows);
        }
        // The smaller side is kept in memory.
        match kind {
            JoinKind::Inner if l.plan.rows < r.plan.rows => self.hash(kind, r, l, swapped, &rest, rows),
            // Queries rely on the order of a sorted subquery, although SQL does not promise it.
            JoinKind::Left
                if (!demand.order.is_empty() || super::limit::sort_keys(left).is_empty())
                    && r.plan.rows > 4.0 * l.plan.rows
                    && TURNED_ROWS.is_exceeded_by(r.plan.rows) =>
            {
                self.hash(JoinKind::Right, r, l, swapped, &rest, rows)
            }
            _ => self.hash(kind, l, r, pairs, &rest, rows),
        }
    }

    /// A left join keeps each left row, so its first rows come from the first left rows. `None` if that saves little.
    fn left_join_of_first(
        &mut self,
        (left, right): (&Rel, &Rel),
        on: &[Expr],
        lateral: bool,
        (demand, needed): (&Demand, &ColSet),
    ) -> Result<Option<Lowered>> {
        let (Some(limit), Some(wanted)) = (&demand.limit, demand.wanted(&self.est)) else { return Ok(None) };
        let (cols, shown) = (left.col_set(), wanted - demand.skipped);
        if !self.is_enabled(PlanMethod::LimitPushdown)
            || !demand.order.iter().all(|key| cols.contains(key.col))
            || left.locks()
            || right.locks()
            || 4.0 * shown >= self.est.rows(left)
        {
            return Ok(None);
        }
        let mut input = Box::new(left.clone());
        if !demand.order.is_empty() {
            input = Box::new(Rel::Sort { input, keys: demand.order.clone() });
        }
        let first = Rel::Limit { input, limit: Some(limit.clone()), offset: None };
        let rest = Demand { order: demand.order.clone(), ..Demand::columns(demand.needed.clone()) };
        // OFFSET goes below a lookup by a unique key.
        if let Some((get, conds)) = right.as_table().filter(|_| demand.skipped > 0.0 && !lateral) {
            let (pairs, others) = equalities(on, &cols, &right.col_set());
            let of_left = Demand { skipped: demand.skipped, likely: Some(shown), ..rest.clone() };
            let asked = Lookups { needed, rows: wanted, of_left, is_forced: false };
            if self.est.guide.enabled_for(left, right).has(PlanMethod::NestLoop)
                && self
                    .best_index(get, &pairs, conds, needed)?
                    .is_some_and(|(index, key)| index.unique && key.len() == index.columns.len())
                && let Some(lowered) = self.lookup(JoinKind::Left, &first, right, &pairs, &others, asked)?
            {
                return Ok(Some(lowered));
            }
        }
        self.join(JoinKind::Left, &first, right, on, lateral, &rest).map(Some)
    }

    fn hash(
        &mut self,
        kind: JoinKind,
        l: Lowered,
        r: Lowered,
        pairs: Vec<Pair>,
        rest: &[Expr],
        rows: f64,
    ) -> Result<Lowered> {
        let mut left_keys = Vec::with_capacity(pairs.len());
        let mut right_keys = Vec::with_capacity(pairs.len());
        for (a, b) in &pairs {
            left_keys.push(self.expr(a, &l.cols)?);
            right_keys.push(self.expr(b, &r.cols)?);
        }
        let both: Vec<ColId> = l.cols.iter().chain(&r.cols).copied().collect();
        let on = self.conjunction(rest, &both)?;
        let (types, cols) = output(kind, &l, &r);
        let drops = matches!(kind, JoinKind::Inner | JoinKind::Semi | JoinKind::Right);
        let filters =
            drops && l.plan.rows > r.plan.rows && self.est.guide.enabled.has(PlanMethod::JoinFilter);
        let node = HashJoin { kind, left: l.plan, right: r.plan, left_keys, right_keys, on, filters };
        Ok(Lowered { plan: plan(Operator::HashJoin(Box::new(node)), types, rows), cols, ordered: false })
    }

    pub(super) fn nested_loop(
        &mut self,
        kind: JoinKind,
        l: Lowered,
        r: Lowered,
        on: &[Expr],
        rows: f64,
    ) -> Result<Lowered> {
        let both: Vec<ColId> = l.cols.iter().chain(&r.cols).copied().collect();
        let mut on = self.conjunction(on, &both)?;
        if kind == JoinKind::NullAwareAnti {
            // A comparison that is NULL keeps a row out of NOT IN as one that is true does.
            on = on.map(|c| Expr::IsBool { input: Box::new(c), value: false, negated: true });
        }
        let (types, cols) = output(kind, &l, &r);
        let node = NestedLoopJoin { kind, left: l.plan, right: r.plan, on };
        Ok(Lowered {
            plan: plan(Operator::NestedLoopJoin(Box::new(node)), types, rows),
            cols,
            ordered: false,
        })
    }

    pub(super) fn apply(
        &mut self,
        kind: JoinKind,
        left: &Rel,
        right: &Rel,
        on: &[Expr],
        needed: ColSet,
    ) -> Result<Lowered> {
        self.apply_to(kind, (left, Demand::default()), right, on, needed, Vec::new())
    }

    /// The same where the left side is asked for more than its columns. Its order is kept.
    pub(super) fn apply_to(
        &mut self,
        kind: JoinKind,
        (left, of_left): (&Rel, Demand),
        right: &Rel,
        on: &[Expr],
        needed: ColSet,
        shared: Vec<Arc<SharedResult>>,
    ) -> Result<Lowered> {
        let mut left_needed = needed.clone();
        left_needed.union(&right.free_cols());
        let has_order = !of_left.order.is_empty();
        let l = self.rel(left, Demand { needed: left_needed, ..of_left })?;
        let ordered = has_order && l.ordered;
        self.frames.push(Vec::new());
        let limit = (!kind.emits_right() && on.is_empty()).then(|| super::count(1));
        let r = self.rel(right, Demand { limit, ..Demand::columns(needed) });
        let frame = self.frames.pop().expect("pushed above");
        let r = r?;
        let args = self.frame_args(frame, &l.cols)?;
        let both: Vec<ColId> = l.cols.iter().chain(&r.cols).copied().collect();
        let on = self.conjunction(on, &both)?;
        let rows = (l.plan.rows * r.plan.rows).max(1.0);
        let (types, cols) = output(kind, &l, &r);
        let node = Apply { kind, left: l.plan, right: r.plan, args, shared, on };
        Ok(Lowered { plan: plan(Operator::Apply(Box::new(node)), types, rows), cols, ordered })
    }

    /// A semi join from the other side: the right side's distinct keys look up the rows of the left, a table with an
    /// index on them. Few keys then read few rows, which matters most where rows are locked as they are read.
    fn semi_lookup(
        &mut self,
        left: &Rel,
        right: &Rel,
        pairs: &[Pair],
        needed: &ColSet,
        rows: f64,
    ) -> Result<Option<Lowered>> {
        if pairs.is_empty() || !left.free_cols().is_empty() {
            return Ok(None);
        }
        let mut keys: Vec<(ColId, Expr)> = Vec::with_capacity(pairs.len());
        for (_, r) in pairs {
            let Expr::Column { index, .. } = r else { return Ok(None) };
            if !keys.iter().any(|(c, _)| c == index) {
                keys.push((*index, r.clone()));
            }
        }
        if self.est.rows(right) * 2.0 > self.est.rows(left) && !self.is_claim_of(right, left) {
            return Ok(None);
        }
        let project = Rel::Project { input: Box::new(right.clone()), exprs: keys };
        let distinct = Rel::Distinct { input: Box::new(project) };
        let swapped: Vec<Pair> = pairs.iter().map(|(l, r)| (r.clone(), l.clone())).collect();
        let asked = Lookups { needed, rows, of_left: Demand::default(), is_forced: false };
        self.lookup(JoinKind::Inner, &distinct, left, &swapped, &[], asked)
    }

    /// A join whose inner side is a table with an index on what the rows are joined by, where reading it row by row costs
    /// less than reading all of it.
    fn lookup(
        &mut self,
        kind: JoinKind,
        left: &Rel,
        right: &Rel,
        pairs: &[Pair],
        rest: &[Expr],
        Lookups { needed, rows, of_left, is_forced }: Lookups<'_>,
    ) -> Result<Option<Lowered>> {
        if !matches!(kind, JoinKind::Inner | JoinKind::Left | JoinKind::Semi | JoinKind::Anti) {
            return Ok(None);
        }
        let Some((get, conds)) = right.as_table() else { return Ok(None) };
        if self.est.guide.walked.contains(&get.table.id) || !conds.iter().all(Expr::may_repeat_for_matches) {
            return Ok(None);
        }
        let own = right.col_set();
        // A lookup locks all that it finds, and a scan only what meets its conditions.
        if get.for_update && conds.iter().any(|cond| cond.has_subquery() || !cond.cols().is_subset(&own)) {
            return Ok(None);
        }
        let sides = pairs.iter().flat_map(|(a, b)| [a, b]);
        let Some(after_own) = lookup_conditions(right, sides, rest) else { return Ok(None) };
        // The join's condition may imply the predicate of a partial index.
        let known = conds.assuming(rest.iter().filter_map(|c| said_by_all_arms(c, &own)));
        let Some((index, key)) = self.best_index(get, pairs, &known, needed)? else { return Ok(None) };
        let left_rows = self.est.rows(left);
        let is_point = index.unique && key.len() == index.columns.len();
        let ordinals = get.table.index_ordinals(index);
        let (keys, covers) = (of_left.likely.unwrap_or(left_rows), holds(get, index, needed, conds));
        let is_probe = !kind.emits_right() && rest.is_empty() && pairs.len() == 1;
        let stops = is_probe && !is_point && !get.for_update && get.table.row_region.is_none();
        let mut looked_up = if stops {
            let most = if conds.is_empty() { 1.0 } else { PROBED_MATCHES / self.est.keeps_of(conds, get) };
            self.est.probes(get, &ordinals[..key.len()], keys, (most, covers))
        } else {
            self.est.lookups(get, &ordinals[..key.len()], keys, index.id == get.table.primary.id)
        };
        // A semi join or an anti join would have to hash the whole table, and a hash join loses the order.
        if !covers && kind.emits_right() && of_left.likely.is_none() && of_left.order.is_empty() {
            looked_up += self.est.scattered_matches(get, &ordinals[..key.len()], keys);
        }
        let mut hashed = self.est.access(get, conds) + cost::hash(left_rows, self.est.rows(right));
        if let Some(likely) = of_left.likely.filter(|_| !rest.is_empty() && !kind.emits_right()) {
            // A hash join also compares the pairs of the rows that a LIMIT does not need.
            hashed += self.est.pairs_compared(get, &ordinals[..key.len()], (left_rows - likely).max(0.0));
        }
        // A lookup in regions reads all matches, where a run for each row stops at the first.
        if is_probe
            && !stops
            && conds.is_empty()
            && index.predicate.is_none()
            && index.expressions.is_empty()
            && self.is_enabled(PlanMethod::ParameterizedJoin)
        {
            hashed = hashed.min(4.0 * cost::BATCHED_RUN * of_left.likely.unwrap_or(left_rows).max(1.0));
        }
        // A write that scanned its target would conflict with all of that table's writers at SERIALIZABLE.
        let is_target = get.for_update || (self.finds_target && get.locking != Locking::PLAIN);
        if looked_up >= hashed && !is_forced && !is_target {
            return Ok(None);
        }
        let entry_filter = if covers { None } else { self.entry_filter(get, (index, key.len()), conds)? };
        let (index_id, key_exprs): (_, Vec<Expr>) = (index.id, key.iter().map(|(e, _)| e.clone()).collect());
        let mut left_needed = needed.clone();
        for e in &key_exprs {
            e.collect_cols(&mut left_needed);
        }
        let has_order = !of_left.order.is_empty();
        let l = self.rel(left, Demand { needed: left_needed, ..of_left })?;
        // Conditions beyond the key are checked afterwards. The table's own may be policies, and come first.
        let beyond = pairs.iter().enumerate().filter(|(i, _)| !key.iter().any(|(_, p)| *p == Some(*i)));
        let mut on = beyond.map(|(_, (a, b))| equal(a, b)).collect::<Result<Vec<Expr>>>()?;
        on.extend_from_slice(rest);
        let on = after_own(Conjuncts::new(on));
        self.barriers.validate_read(get, &on[..conds.len()])?;
        let mut read = needed.clone();
        on.iter().for_each(|c| c.collect_cols(&mut read));
        let ordinals: Vec<usize> = (0..get.cols.len()).filter(|i| read.contains(get.cols[*i])).collect();
        let inner_cols: Vec<ColId> = ordinals.iter().map(|o| get.cols[*o]).collect();
        let both: Vec<ColId> = l.cols.iter().chain(&inner_cols).copied().collect();
        let key = self.exprs(&key_exprs, &l.cols)?;
        let on = self.conjunction(&on, &both)?;
        let mut types = l.plan.types.to_vec();
        let mut cols = l.cols;
        if kind.emits_right() {
            types.extend(types_of(get, &ordinals));
            cols.extend(inner_cols);
        }
        let node = LookupJoin {
            alias: get.alias.clone(),
            input: l.plan,
            kind,
            table: get.table.clone(),
            index: index_id,
            key,
            is_point,
            columns: ordinals,
            on,
            entry_filter,
            locking: get.locking,
            for_update: get.for_update,
        };
        let plan = plan(Operator::LookupJoin(Box::new(node)), types, rows);
        Ok(Some(Lowered { plan, cols, ordered: has_order && l.ordered }))
    }

    /// The table's conditions that the entries of an index decide, beyond the `fixed` columns of a lookup.
    fn entry_filter(
        &mut self,
        get: &Get,
        (index, fixed): (&IndexDesc, usize),
        conds: &Conjuncts,
    ) -> Result<Option<EntryFilter>> {
        let (stored, mut columns) = (stored_columns(&get.table, index), get.table.locator_ordinals());
        if get.for_update {
            return Ok(None);
        }
        let chosen = conds.early_copies(|cond| {
            let mut read: Vec<usize> = cond.cols().iter().filter_map(|col| get.ordinal(col)).collect();
            let is_on_entry = read.iter().all(|at| stored.contains(at))
                && read.iter().any(|at| !stored[..fixed].contains(at));
            if is_on_entry {
                read.retain(|at| !columns.contains(at));
                columns.extend(read);
            }
            is_on_entry
        });
        let cols: Vec<ColId> = columns.iter().map(|at| get.col(*at)).collect();
        Ok(self.conjunction(&chosen, &cols)?.map(|condition| EntryFilter { columns, condition }))
    }

    /// The index whose first columns are most fixed by equalities with the left side or with constants, and of those one
    /// that holds the `needed` columns. The key's expressions come with the pair that each stands for.
    fn best_index<'g>(
        &self,
        get: &'g Get,
        pairs: &[Pair],
        conds: &Conjuncts,
        needed: &ColSet,
    ) -> Result<Option<(&'g IndexDesc, Vec<(Expr, Option<usize>)>)>> {
        let own = ColSet::from_cols(get.cols.iter().copied());
        let virtuals = self.virtuals(get)?;
        let mut best: Option<(&IndexDesc, Vec<(Expr, Option<usize>)>, (bool, usize, bool))> = None;
        let indexes = get
            .table
            .all_indexes()
            .filter(|i| !self.est.guide.shuns(get, i, false) && super::collated::is_searchable(get, i));
        for index in indexes.filter(|i| i.state == IndexState::Public && !i.is_inverted()) {
            let mut key = Vec::new();
            let mut joined = false;
            for (o, part) in get.table.index_ordinals(index).into_iter().zip(&index.columns) {
                let col = get.col(o);
                let known = virtuals.iter().find(|(c, _)| *c == col).map(|(_, e)| e);
                let is = |e: &Expr| match known {
                    Some(known) => same_expr(e, known),
                    None => {
                        matches!(crate::optimize::strip_relabel(e), Expr::Column { index, .. } if *index == col)
                    }
                };
                let is = |e: &Expr| crate::collated::searched(e, part.equality()).is_some_and(is);
                let char_typed = matches!(get.table.part_type(o), DataType::Char(_));
                let pair = pairs.iter().position(|(_, r)| is(r)).filter(|_| !char_typed);
                if let Some(p) = pair {
                    key.push((pairs[p].0.clone(), Some(p)));
                    joined = true;
                    continue;
                }
                let constant = conds.iter().find_map(|c| match c {
                    Expr::Call { function, args }
                        if function.def.name == "=" && hashable(&function.arg_types) =>
                    {
                        if is(&args[0]) && args[1].may_copy() && !char_typed {
                            Some(args[1].clone())
                        } else {
                            None
                        }
                    }
                    _ => None,
                });
                match constant {
                    Some(e) if !e.cols().intersects(&own) => key.push((e, None)),
                    _ => break,
                }
            }
            // Which bucket rows are in follows from all columns of the index.
            let is_found = index.buckets == 0 || key.len() == index.columns.len();
            if !joined
                || !is_found
                || !self.has_all(get, index, pairs, conds)?
                || self.may_lack_rows(get, index)?
            {
                continue;
            }
            let whole = index.unique && key.len() == index.columns.len();
            let merit = (whole, key.len(), holds(get, index, needed, conds));
            if best.as_ref().is_none_or(|(_, _, known)| merit > *known) {
                best = Some((index, key, merit));
            }
        }
        Ok(best.map(|(i, k, _)| (i, k)))
    }

    /// Whether an index has an entry for every row that the join may match.
    fn has_all(&self, get: &Get, index: &IndexDesc, pairs: &[Pair], conds: &Conjuncts) -> Result<bool> {
        if index.predicate.is_none() {
            return Ok(true);
        }
        let known = conds.assuming(pairs.iter().map(|(l, r)| equal(l, r)).collect::<Result<Vec<_>>>()?);
        Ok(self.implies(get, &known, &partial::predicate(self.snapshot, Row::of(get), index)?))
    }
}

/// `true` if an index has the table's columns that are `needed`, and those that its conditions read.
fn holds(get: &Get, index: &IndexDesc, needed: &ColSet, conds: &Conjuncts) -> bool {
    if index.id == get.table.primary.id {
        return true;
    }
    let (stored, mut read) = (stored_columns(&get.table, index), needed.clone());
    conds.iter().for_each(|cond| cond.collect_cols(&mut read));
    (0..get.cols.len()).all(|at| !read.contains(get.cols[at]) || stored.contains(&at))
}

/// Whether rows are those of tables, or of joins of such, and are read without locks.
pub(super) fn is_plain(rel: &Rel) -> bool {
    match rel {
        Rel::Get(get) => !get.for_update,
        Rel::Filter { input, .. } | Rel::Guard { input } => is_plain(input),
        Rel::Join { left, right, lateral, .. } => !lateral && is_plain(left) && is_plain(right),
        _ => false,
    }
}

/// `true` for a NOT NULL column that no outer join pads. NOT IN is NOT EXISTS between two such columns.
fn is_never_null(rel: &Rel, e: &Expr) -> bool {
    match rel {
        Rel::Get(get) => {
            let ordinal =
                crate::optimize::strip_relabel(e).as_column().and_then(|col| super::position(&get.cols, col));
            ordinal.is_some_and(|ordinal| !get.table.is_nullable(ordinal))
        }
        Rel::Filter { input, .. } | Rel::Guard { input } | Rel::Distinct { input } => is_never_null(input, e),
        Rel::Join { kind: JoinKind::Right | JoinKind::Full, .. } => false,
        Rel::Join { kind, left, right, .. } => {
            is_never_null(left, e) || (*kind == JoinKind::Inner && is_never_null(right, e))
        }
        _ => false,
    }
}

/// The table below a projection that only passes on the needed columns, so that it can be looked up.
fn without_projection<'r>(rel: &'r Rel, needed: &ColSet) -> Cow<'r, Rel> {
    let is_idle =
        |(col, e): &(ColId, Expr)| e.as_column() == Some(*col) || !needed.contains(*col) && e.may_drop();
    match rel.unguarded() {
        Rel::Project { input, exprs } if input.as_table().is_some() && exprs.iter().all(is_idle) => match rel
        {
            Rel::Guard { .. } => Cow::Owned(Rel::Guard { input: input.clone() }),
            _ => Cow::Borrowed(&**input),
        },
        _ => Cow::Borrowed(rel),
    }
}

/// Equalities between the sides whose values hash alike, and the other conditions.
pub(super) fn equalities(on: &[Expr], left: &ColSet, right: &ColSet) -> (Vec<Pair>, Vec<Expr>) {
    let mut pairs = Vec::new();
    let mut rest = Vec::new();
    for c in on {
        match sides(c, left, right) {
            Some((types, l, r)) if hashable(types) => pairs.push((l.clone(), r.clone())),
            _ => rest.push(c.clone()),
        }
    }
    (pairs, rest)
}

/// Both arguments have one representation, so that equal values hash alike.
pub(crate) fn hashable(types: &[DataType]) -> bool {
    let integer = |t: &DataType| t.is_integer() || t.is_oid_like();
    let text = |t: &DataType| matches!(t, DataType::Text | DataType::Varchar(_) | DataType::Name);
    matches!(types, [a, b] if a.same_type(b) && a.is_comparable() || integer(a) && integer(b) || text(a) && text(b))
}

/// `a = b` again, for a pair that the key of a lookup does not cover.
pub(super) fn equal(a: &Expr, b: &Expr) -> Result<Expr> {
    let function = meridian_datum::lookup_operator("=", Some(&a.ty()), &b.ty())?;
    Ok(Expr::Call { function: std::sync::Arc::new(function), args: vec![a.clone(), b.clone()] })
}

pub(super) fn output(kind: JoinKind, l: &Lowered, r: &Lowered) -> (Vec<DataType>, Vec<ColId>) {
    let mut types = l.plan.types.to_vec();
    let mut cols = l.cols.clone();
    if kind.emits_right() {
        types.extend(r.plan.types.iter().cloned());
        cols.extend(r.cols.iter().copied());
    }
    (types, cols)
}
