//! Derives the spans of an index to scan from a set of conditions.
//!
//! The columns of an index are walked in order. A column that a condition fixes (equality, a list, NULL) narrows the span
//! and lets the next column narrow it further; a column that conditions bound ends the walk. Conditions that the span
//! expresses exactly are dropped from the filter.

use meridian_catalog::{Direction, IndexDesc, TableDesc};
use meridian_datum::Datum;
use meridian_tuning::tunable;

use super::facts::{Fact, Facts, Known};
use crate::expr::Expr;
use crate::logical::{ColId, Conjuncts, Get};
use crate::optimize::Guide;
use crate::physical::{SpanBound, SpanKey, SpanRange, Spans};

tunable! {
    /// The most spans that lists and disjunctions expand to. Further conditions stay in the filter.
    const SPANS_MAX: usize = 4_096, small = 4;

    /// The limit after an array, whose length is unknown at planning time and multiplies the spans.
    const SPANS_BY_ARRAY_MAX: usize = 16, small = 1;
}

/// The spans of an index.
pub(super) struct IndexSpans {
    pub(super) spans: Spans,
    /// The conditions that the spans express exactly, so the filter can omit them.
    pub(super) consumed: Vec<usize>,
    /// The number of leading columns that are fixed to one value each.
    pub(super) fixed: usize,
    /// All conditions that narrow the spans, exactly or not.
    pub(super) used: Vec<usize>,
    /// A whole unique key is fixed: one row per span.
    pub(super) points: bool,
    /// If the last of `used` is an OR of which the spans express only some parts: the OR of these parts.
    pub(super) wider: Option<Expr>,
}

impl IndexSpans {
    /// All of an index.
    pub(super) fn all() -> Self {
        IndexSpans {
            spans: Spans::All,
            consumed: Vec::new(),
            fixed: 0,
            used: Vec::new(),
            points: false,
            wider: None,
        }
    }
}

/// The spans of `index` under the conditions.
///
/// In the conditions, the index's expressions are columns.
pub(super) fn spans(get: &Get, index: &IndexDesc, conds: &Conjuncts, guide: &Guide) -> IndexSpans {
    if conds.is_empty() {
        return IndexSpans::all();
    }
    let keys: Vec<ColId> = index_key(&get.table, index).into_iter().map(|ordinal| get.col(ordinal)).collect();
    let facts = Facts { get, keys: &keys, guide };
    let known = facts.of_all(conds, 0);
    let direct = walk(index, &keys, &known);
    if direct.points || !(direct.used.is_empty() || facts.derives()) {
        return direct;
    }
    let mut unused =
        (0..conds.len()).filter(|at| matches!(conds[*at], Expr::Or(_)) && !direct.used.contains(at));
    unused.find_map(|at| disjunction(index, (&facts, &known), (conds, at), &direct)).unwrap_or(direct)
}

/// The ordinals of the columns that spans may narrow: the index's own, and then those of the primary key that the
/// entries of a plain secondary index end with.
pub(crate) fn index_key(table: &TableDesc, index: &IndexDesc) -> Vec<usize> {
    let mut key = table.index_ordinals(index);
    if index.unique || index.buckets > 0 {
        return key;
    }
    for part in &table.primary.columns {
        let mut own = index.columns.iter().filter(|own| own.column == part.column);
        if part.direction == Direction::Descending || own.any(|own| own.collator().is_some()) {
            break;
        }
        let ordinal = table.ordinal(part.column);
        if !key.contains(&ordinal) {
            key.push(ordinal);
        }
    }
    key
}

/// `true` if the executor can compute the expression once, before the scan.
pub(super) fn is_value(e: &Expr) -> bool {
    e.is_pure()
}

/// A prefix of key values under construction.
type Prefix = Vec<SpanKey>;

fn walk(index: &IndexDesc, keys: &[ColId], known: &[Known]) -> IndexSpans {
    meridian_datum::tick(64);
    let mut prefixes: Vec<Prefix> = vec![Vec::new()];
    let mut consumed = Vec::new();
    let mut used = Vec::new();
    let mut fixed = 0;
    let mut single = true;
    let mut has_null = false;
    let mut depth = 0;
    // How many conditions were consumed before the first array.
    let mut before_array: Option<usize> = None;
    // From here on the executor may leave columns out of the spans, so the filter keeps their conditions.
    let mut certain = None;
    for &col in keys {
        // Lists of primary keys would multiply the spans of a list, to save few entries.
        if depth >= index.columns.len() && !single {
            break;
        }
        let on_col = || known.iter().filter(move |k| k.col == col);
        let equal = on_col().find(|k| matches!(k.fact, Fact::Equal(_)));
        let list = on_col().find(|k| match &k.fact {
            Fact::In(v) => {
                let spans = prefixes.len().saturating_mul(v.len());
                !match before_array {
                    Some(_) => SPANS_BY_ARRAY_MAX.is_exceeded_by(spans),
                    None => SPANS_MAX.is_exceeded_by(spans),
                }
            }
            Fact::AnyOf(_) => true,
            _ => false,
        });
        let null = on_col().find(|k| matches!(k.fact, Fact::Null));
        let Some(k) = equal.or(null).or(list) else { break };
        match &k.fact {
            Fact::Equal(v) => {
                prefixes.iter_mut().for_each(|p| p.push(SpanKey::Value(v.clone())));
            }
            Fact::Null => {
                prefixes.iter_mut().for_each(|p| p.push(SpanKey::Null));
                has_null = true;
            }
            Fact::AnyOf(a) => {
                if before_array.is_some() || prefixes.len() > 1 {
                    certain.get_or_insert(consumed.len());
                }
                before_array.get_or_insert(consumed.len());
                prefixes.iter_mut().for_each(|p| p.push(SpanKey::AnyOf(a.clone())));
                single = false;
            }
            Fact::In(values) => {
                if let Some(first) = before_array.filter(|_| values.len() > 1) {
                    certain = Some(first);
                }
                single &= values.len() == 1;
                prefixes = prefixes
                    .iter()
                    .flat_map(|p| {
                        values.iter().map(|v| {
                            let mut p = p.clone();
                            p.push(SpanKey::Value(v.clone()));
                            p
                        })
                    })
                    .collect();
            }
            Fact::NotNull | Fact::Lower(..) | Fact::Upper(..) | Fact::Prefix(_) => {
                unreachable!("not searched for above")
            }
        }
        if k.exact {
            consumed.push(k.cond);
        }
        used.push(k.cond);
        depth += 1;
        if single {
            fixed = depth;
        }
    }
    let certain = certain.unwrap_or(usize::MAX);
    consumed.truncate(certain);
    if prefixes.is_empty() {
        return IndexSpans { spans: Spans::Empty, consumed, fixed, used, points: false, wider: None };
    }
    let points = depth == keys.len() && index.unique && !has_null;
    if points {
        return IndexSpans { spans: Spans::Points(prefixes), consumed, fixed, used, points, wider: None };
    }
    let (lower, upper) = match keys.get(depth) {
        Some(col) => bounds(*col, known, &mut consumed, &mut used),
        None => (SpanBound::Unbounded, SpanBound::Unbounded),
    };
    consumed.truncate(certain);
    let open = |b: &SpanBound| matches!(b, SpanBound::Unbounded);
    if depth == 0 && open(&lower) && open(&upper) {
        return IndexSpans::all();
    }
    let ranges = prefixes
        .into_iter()
        .map(|equal| SpanRange { equal, lower: lower.clone(), upper: upper.clone() })
        .collect();
    IndexSpans { spans: Spans::Ranges(ranges), consumed, fixed, used, points: false, wider: None }
}

/// The bounds of the column after the fixed ones.
fn bounds(
    col: ColId,
    known: &[Known],
    consumed: &mut Vec<usize>,
    used: &mut Vec<usize>,
) -> (SpanBound, SpanBound) {
    let on_col = || known.iter().filter(|k| k.col == col);
    let [mut lower, mut upper] = [true, false].map(|is_lower| {
        let mut found: Vec<(&Known, &Expr, bool)> = Vec::new();
        for k in on_col() {
            if let (Fact::Lower(value, inclusive), true) | (Fact::Upper(value, inclusive), false) =
                (&k.fact, is_lower)
            {
                found.push((k, value, *inclusive));
                if !used.contains(&k.cond) {
                    used.push(k.cond);
                }
            }
        }
        match found[..] {
            [] => SpanBound::Unbounded,
            [(k, value, inclusive)] => {
                consumed.extend(k.exact.then_some(k.cond));
                if inclusive {
                    SpanBound::Included(value.clone())
                } else {
                    SpanBound::Excluded(value.clone())
                }
            }
            // Which one is the tightest may depend on parameters. The filter keeps them all.
            [(_, first, _), ..] => {
                let args = found.iter().map(|(_, value, _)| Expr::clone(value)).collect();
                SpanBound::Included(Expr::Extremum { greatest: is_lower, args, ty: first.ty() })
            }
        }
    });
    for k in on_col() {
        match (&k.fact, &lower, &upper) {
            (Fact::Prefix(start), _, SpanBound::Unbounded) => upper = SpanBound::Prefix(start.clone()),
            (Fact::NotNull, SpanBound::Unbounded, SpanBound::Unbounded) => {
                lower = SpanBound::NotNull;
                used.push(k.cond);
                consumed.push(k.cond);
            }
            // A bound on either side already leaves NULLs out.
            (Fact::NotNull, ..) => consumed.push(k.cond),
            _ => {}
        }
    }
    (lower, upper)
}

/// Adds the arms of a condition as conjunctions. An OR that ends a conjunction is multiplied out, because a comparison of
/// rows is `a > x OR a = x AND (b > y OR b = y AND c > z)`.
fn gather_arms<'e>(cond: &'e Expr, before: &[&'e Expr], out: &mut Vec<Vec<&'e Expr>>) {
    meridian_datum::tick(before.len() + 1);
    let parts = cond.conjuncts();
    match parts.split_last() {
        Some((Expr::Or(arms), first)) => {
            let before: Vec<&Expr> = before.iter().copied().chain(first).collect();
            arms.iter().for_each(|arm| gather_arms(arm, &before, out));
        }
        _ => out.push(before.iter().copied().chain(parts).collect()),
    }
}

/// `a = 1 AND (b < 2 OR b = 2 AND c < 3)`: the union of the spans that each arm of condition `at` has together with the
/// other conditions. Every arm must narrow the `direct` spans, which are those of the others alone.
fn disjunction(
    index: &IndexDesc,
    (facts, known): (&Facts<'_>, &[Known]),
    (conds, at): (&[Expr], usize),
    direct: &IndexSpans,
) -> Option<IndexSpans> {
    let mut arms = Vec::new();
    gather_arms(&conds[at], &[], &mut arms);
    let (mut ranges, mut is_whole) = (Vec::new(), true);
    let mut consumed: Vec<usize> = (0..conds.len()).collect();
    let ranges_max = SPANS_MAX.get().max(arms.len());
    for arm in &mut arms {
        let mut all = known.to_vec();
        all.extend(facts.of_all(arm.iter().copied(), conds.len()));
        let found = walk(index, facts.keys, &all);
        let own = conds.len()..conds.len() + arm.len();
        let is_exact = own.clone().all(|part| found.consumed.contains(&part));
        consumed.retain(|cond| found.consumed.contains(cond) || *cond == at && is_exact);
        *arm = own
            .clone()
            .filter(|part| found.used.contains(part))
            .map(|part| arm[part - conds.len()])
            .collect();
        is_whole &= arm.len() == own.len();
        match found.spans {
            Spans::All | Spans::Empty => {}
            Spans::Ranges(more) => ranges.extend(more),
            Spans::Points(points) => ranges.extend(points.into_iter().map(|equal| SpanRange {
                equal,
                lower: SpanBound::Unbounded,
                upper: SpanBound::Unbounded,
            })),
        }
        if arm.is_empty() || ranges.len() > ranges_max {
            return None;
        }
    }
    // The executor widens several ranges with long arrays.
    if ranges.iter().flat_map(|range| &range.equal).any(|key| matches!(key, SpanKey::AnyOf(_))) {
        consumed.clear();
    }
    let conjunction = |arm: Vec<&Expr>| crate::bind::conjunction(arm.into_iter().cloned().collect());
    Some(IndexSpans {
        spans: if ranges.is_empty() { Spans::Empty } else { Spans::Ranges(ranges) },
        consumed,
        fixed: direct.fixed,
        used: direct.used.iter().copied().chain([at]).collect(),
        points: false,
        wider: (!is_whole).then(|| Expr::Or(arms.into_iter().map(conjunction).collect())),
    })
}

/// Whether a constant condition rules out every row.
pub(super) fn never(conds: &Conjuncts) -> bool {
    conds.iter().any(|c| matches!(c, Expr::Const(Datum::Bool(false) | Datum::Null, _)))
}
