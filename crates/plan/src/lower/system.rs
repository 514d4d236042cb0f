//! Joins in which few rows look up theirs in system tables.
//!
//! The join's equalities become conditions of the virtual scans on the inner side, which then runs for each outer row.
//! Many more outer rows than estimated still cost linear time, because the executor then hashes the whole table once.

use meridian_catalog::VirtualSource;
use meridian_datum::Result;

use super::join::{Pair, equal, equalities};
use super::{Lowered, Lowerer};
use crate::expr::Expr;
use crate::logical::{ColSet, Rel};
use crate::physical::JoinKind;

/// For more outer rows, a hash join is faster.
const OUTER_ROWS_MAX: f64 = 150.0;

impl Lowerer<'_> {
    /// `None` where neither side can be looked up for the rows of the other.
    pub(super) fn system_lookup(
        &mut self,
        kind: JoinKind,
        (left, right): (&Rel, &Rel),
        on: &[Expr],
        (needed, rows): (&ColSet, f64),
    ) -> Result<Option<Lowered>> {
        if !reads_catalog(left) && !reads_catalog(right) {
            return Ok(None);
        }
        let mut ways = match kind {
            JoinKind::Inner => vec![(kind, left, right), (kind, right, left)],
            JoinKind::Left | JoinKind::Semi | JoinKind::Anti => vec![(kind, left, right)],
            JoinKind::Right => vec![(JoinKind::Left, right, left)],
            JoinKind::Full | JoinKind::NullAwareAnti => return Ok(None),
        };
        let keys = if kind == JoinKind::Semi { distinct_keys(left, right, on) } else { None };
        ways.extend(keys.iter().map(|keys| (JoinKind::Inner, keys, left)));
        // A side that depends on an enclosing row goes first, or the other would be read whole for each such row.
        ways.sort_by_cached_key(|(_, outer, _)| (outer.free_cols().is_empty(), self.est.rows(outer) as u64));
        for (kind, outer, inner) in ways {
            let is_repeated = !outer.free_cols().is_empty();
            let outer_rows = self.est.rows(outer);
            if !is_repeated && (outer_rows > OUTER_ROWS_MAX || self.est.cost(inner) < OUTER_ROWS_MAX) {
                continue;
            }
            if let Some(inner) = joined(outer, inner, on) {
                let mut lowered = self.apply(kind, outer, &inner, on, needed.clone())?;
                lowered.plan.rows = rows;
                return Ok(Some(lowered));
            }
        }
        Ok(None)
    }
}

/// Whether rows come from the catalog alone, by operators that [`restricted`] knows.
fn reads_catalog(rel: &Rel) -> bool {
    match rel {
        Rel::Virtual { table, .. } => table.source == VirtualSource::Catalog,
        Rel::Filter { input, conds } => reads_catalog(input) && conds.iter().all(Expr::may_move),
        Rel::Project { input, exprs } => reads_catalog(input) && exprs.iter().all(|(_, e)| e.may_move()),
        Rel::Distinct { input } | Rel::Guard { input } | Rel::Sort { input, .. } => reads_catalog(input),
        Rel::Aggregate(a) => a.sets.is_none() && reads_catalog(&a.input),
        Rel::Join { left, right, lateral: true, .. } => {
            reads_catalog(left) && matches!(**right, Rel::Function { .. })
        }
        Rel::Join { left, right, .. } => reads_catalog(left) && reads_catalog(right),
        _ => false,
    }
}

/// The distinct keys of a semi join's right side. An inner join with them gives each left row at most once.
fn distinct_keys(left: &Rel, right: &Rel, on: &[Expr]) -> Option<Rel> {
    let (pairs, rest) = equalities(on, &left.all_cols(), &right.all_cols());
    let ([(_, key)], []) = (pairs.as_slice(), rest.as_slice()) else { return None };
    // Distinct values stay distinct under a cast such as that from `regclass` to `oid`.
    let key = match key {
        Expr::Cast { input, .. } if key.unchanged_column().is_some() => input,
        _ => key,
    };
    let Expr::Column { index, .. } = key else { return None };
    let keys = Rel::Project { input: Box::new(right.clone()), exprs: vec![(*index, key.clone())] };
    Some(Rel::Distinct { input: Box::new(keys) })
}

/// `inner` for one row of `outer`.
fn joined(outer: &Rel, inner: &Rel, on: &[Expr]) -> Option<Rel> {
    let (mut pairs, _) = equalities(on, &outer.all_cols(), &inner.all_cols());
    pairs.retain(|(value, _)| value.may_copy());
    if reads_catalog(inner) { restricted(inner, &pairs) } else { None }
}

/// A relation with equalities, each of an outer value and an own column, as conditions of a virtual scan. `None` unless
/// they lead to the rows of all its tables. The caller still checks the equalities, since not all need be used.
fn restricted(rel: &Rel, pairs: &[Pair]) -> Option<Rel> {
    let through = |exprs: &[(usize, Expr)]| -> Vec<Pair> {
        let below = |(value, own): &Pair| {
            let (col, source) = exprs.iter().find(|(col, _)| Some(*col) == own.unchanged_column())?;
            let mut own = own.clone();
            own.substitute(&[(*col, source.clone())].into());
            Some((value.clone(), own))
        };
        pairs.iter().filter_map(below).collect()
    };
    Some(match rel {
        Rel::Virtual { table, cols } => {
            let ordinal = |(_, own): &Pair| cols.iter().position(|col| Some(*col) == own.unchanged_column());
            pairs
                .iter()
                .filter_map(ordinal)
                .find(|at| table.is_key(*at) || table.columns[*at].name == "oid")?;
            let own = pairs.iter().filter(|pair| ordinal(pair).is_some());
            rel.clone().filter(own.map(|(value, own)| equal(own, value).ok()).collect::<Option<Vec<_>>>()?)
        }
        Rel::Filter { input, conds } => match restricted(input, pairs)? {
            Rel::Filter { input, conds: keys } => input.filter(keys.then(conds.clone())),
            other => other.filter(conds.clone()),
        },
        Rel::Project { input, exprs } => {
            Rel::Project { input: Box::new(restricted(input, &through(exprs))?), exprs: exprs.clone() }
        }
        // The equalities compare unchanged columns, and so leak nothing.
        Rel::Guard { input } => Rel::Guard { input: Box::new(restricted(input, pairs)?) },
        Rel::Distinct { input } => Rel::Distinct { input: Box::new(restricted(input, pairs)?) },
        Rel::Sort { input, keys } => {
            Rel::Sort { input: Box::new(restricted(input, pairs)?), keys: keys.clone() }
        }
        Rel::Aggregate(aggregate) => {
            let input = restricted(&aggregate.input, &through(&aggregate.keys))?;
            let mut aggregate = aggregate.clone();
            aggregate.input = input;
            Rel::Aggregate(aggregate)
        }
        Rel::Join { kind: JoinKind::Right | JoinKind::Full | JoinKind::NullAwareAnti, .. } => return None,
        Rel::Join { kind, left, right, on, lateral } => {
            meridian_datum::tick(64);
            let leading = |first: &Rel, second: &Rel| {
                let first = restricted(first, pairs)?;
                (*lateral || joined(&first, second, on).is_some()).then(|| Box::new(first))
            };
            let (left, right) = match leading(left, right) {
                Some(left) => (left, right.clone()),
                None if *kind == JoinKind::Inner && !lateral => (left.clone(), leading(right, left)?),
                None => return None,
            };
            Rel::Join { kind: *kind, left, right, on: on.clone(), lateral: *lateral }
        }
        _ => return None,
    })
}
