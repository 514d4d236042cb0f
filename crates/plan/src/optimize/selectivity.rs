//! The part of rows that conditions keep, and how many distinct values columns have.
//!
//! Where ANALYZE has looked at a column, a condition on it is tried: on its common values, which are counted, and on the
//! bounds of its histogram, which stand for all others. So any function of one column has an estimate, not only
//! comparisons. Without statistics the guesses are PostgreSQL's.

use meridian_catalog::{ColumnId, GroupStatistics};
use meridian_catalog::{ColumnStatistics, TableDesc};
use meridian_datum::Datum;

use super::estimate::{Estimator, strip_relabel};
use super::probe::{expected, setting_name};
use super::sample::{Comparison, kept_by};
use crate::expr::Expr;
use crate::logical::{ColId, Get, Rel};
use crate::physical::JoinKind;
use crate::same::same_expr;

/// Distinct values of a column of which nothing is known.
const DISTINCT: f64 = 200.0;
/// Equality with a column of unknown distinct values.
pub(super) const EQUALITY: f64 = 1.0 / DISTINCT;
/// An inequality.
const RANGE: f64 = 1.0 / 3.0;
/// Two inequalities that bound a column from both sides.
const BETWEEN: f64 = 0.005;
/// The most estimates that one planning remembers.
const TRIED_MAX: usize = 64;
/// A pattern.
const PATTERN: f64 = 0.05;
/// Documents and arrays that are searched for something.
const MATCH: f64 = 0.01;
/// No estimate is smaller: statistics may be older than the rows.
const LEAST: f64 = 1e-9;

/// Where the columns of conditions come from.
#[derive(Clone, Copy)]
pub(crate) enum Input<'r> {
    /// A table.
    Table(&'r Get),
    /// The columns of several relations.
    Rels(&'r [&'r Rel]),
}

impl<'r> Input<'r> {
    /// The table and the ordinal that a column is a copy of.
    pub(crate) fn origin(self, col: ColId) -> Option<(&'r Get, usize)> {
        match self {
            Input::Table(get) => column_of(get, col),
            Input::Rels(rels) => rels.iter().find_map(|rel| origin(rel, col)),
        }
    }
}

/// The ordinal of a column of the table itself, not of an index's expression.
fn column_of(get: &Get, col: ColId) -> Option<(&Get, usize)> {
    get.cols.iter().position(|c| *c == col).map(|ordinal| (get, ordinal))
}

/// The same of an expression over some rows.
fn behind<'r>(input: &'r Rel, e: &Expr) -> Option<(&'r Get, usize)> {
    match strip_relabel(e) {
        Expr::Column { index, .. } => origin(input, *index),
        _ => None,
    }
}

fn origin(rel: &Rel, col: ColId) -> Option<(&Get, usize)> {
    match rel {
        Rel::Get(get) => column_of(get, col),
        Rel::Filter { input, .. }
        | Rel::Guard { input }
        | Rel::Lock { input, .. }
        | Rel::Distinct { input }
        | Rel::DistinctOn { input, .. }
        | Rel::Sort { input, .. }
        | Rel::Limit { input, .. }
        | Rel::Window { input, .. } => origin(input, col),
        Rel::Project { input, exprs } => behind(input, &exprs.iter().find(|(c, _)| *c == col)?.1),
        Rel::Aggregate(a) => behind(&a.input, &a.keys.iter().find(|(c, _)| *c == col)?.1),
        Rel::Join { left, right, .. } => origin(left, col).or_else(|| origin(right, col)),
        // Partitions are alike.
        Rel::SetOp(s) => origin(&s.left, s.left_cols[s.cols.iter().position(|c| *c == col)?]),
        _ => None,
    }
}

impl Estimator<'_> {
    /// What is known of a column of a table.
    fn known(&self, table: &TableDesc, ordinal: usize) -> Option<&ColumnStatistics> {
        self.snapshot.statistics(table.id)?.column(&table.columns[ordinal])
    }

    /// The part of the rows for which all conditions are true.
    pub(crate) fn keeps<'e>(&self, conds: impl IntoIterator<Item = &'e Expr>, input: Input<'_>) -> f64 {
        let (mut conds, mut part) = (Vec::from_iter(conds), 1.0);
        conds.retain(|c| !input.is_about_all_objects(c));
        while let Some(combined) = self.take_combined(&mut conds, input) {
            part *= combined;
        }
        (part * self.keeps_apart(conds, input)).clamp(LEAST, 1.0)
    }

    /// The same without the common combinations of values.
    pub(super) fn keeps_apart(&self, conds: Vec<&Expr>, input: Input<'_>) -> f64 {
        let ends = conds
            .iter()
            .enumerate()
            .filter_map(|(at, c)| Some((at, super::row_range::first_bound(c, conds.iter().copied())?)));
        let ends: Vec<(usize, Expr)> = ends.collect();
        let mut parts = Vec::new();
        let mut columns: Vec<(ColId, Vec<&Expr>)> = Vec::new();
        let mut guessed = Vec::new();
        for (at, c) in conds.into_iter().enumerate() {
            let c = ends.iter().find(|(of, _)| *of == at).map_or(c, |(_, end)| end);
            if let Some(part) = self.unmatched(c, input) {
                parts.push(part);
                continue;
            }
            match self.known_column(c, input) {
                // Conditions on one column are looked at together: the bounds of a range are one condition.
                Some(col) => match columns.iter_mut().find(|(known, _)| *known == col) {
                    Some((_, group)) => group.push(c),
                    None => columns.push((col, vec![c])),
                },
                None => guessed.push(c),
            }
        }
        let mut equal = Vec::new();
        for (col, group) in columns {
            let is_equal =
                matches!(group.as_slice(), [c] if Comparison::of(c).is_some_and(|c| c.operator == "="));
            match self.tried(col, &group, input) {
                Some(part) if is_equal => equal.push((col, part)),
                Some(part) => parts.push(part),
                None => guessed.extend(group),
            }
        }
        let mut product: f64 = guessed.iter().map(|c| self.guess(c, input)).product();
        let mut sides: Vec<(ColId, bool)> = guessed.iter().filter_map(|c| bounded_side(c, input)).collect();
        sides.sort_unstable();
        sides.dedup();
        let ranges = sides.windows(2).filter(|pair| pair[0].0 == pair[1].0).count();
        product *= (BETWEEN / (RANGE * RANGE)).powi(ranges as i32);
        parts.extend(self.together(equal, input));
        // Columns depend on each other: the most selective condition counts in full, the next one by its square root, and so
        // on.
        parts.sort_by(f64::total_cmp);
        let mut weight = 1.0;
        for part in parts {
            product *= part.powf(weight);
            weight /= 2.0;
        }
        product.clamp(LEAST, 1.0)
    }

    /// The parts of the rows that equalities keep, each of one column. Those of columns whose combinations ANALYZE has counted
    /// become one: there are fewer combinations than independent columns would have, and each is as much more frequent.
    fn together(&self, mut equal: Vec<(ColId, f64)>, input: Input<'_>) -> Vec<f64> {
        let mut parts = Vec::new();
        while let Some((col, part)) = equal.pop() {
            let counted = input.origin(col).and_then(|(get, own)| {
                let place = |id: &ColumnId| {
                    let is_it = |other| {
                        input.origin(other).is_some_and(|(of, at)| {
                            std::ptr::eq(of, get) && get.table.columns.get(at).is_some_and(|c| c.id == *id)
                        })
                    };
                    equal.iter().position(|(other, _)| is_it(*other))
                };
                let own = get.table.columns.get(own)?.id;
                let groups = self
                    .snapshot
                    .statistics(get.table.id)?
                    .groups
                    .iter()
                    .filter(|g| g.columns.contains(&own));
                let others = |g: &GroupStatistics| {
                    g.columns.iter().filter(|id| **id != own).map(place).collect::<Option<Vec<_>>>()
                };
                let (group, others) =
                    groups.filter_map(|g| Some((g, others(g)?))).max_by_key(|(_, others)| others.len())?;
                let apart = |id: &ColumnId| self.distinct_together(get, &[get.table.ordinal(*id)]);
                Some((
                    others,
                    group.columns.iter().map(apart).product::<f64>()
                        / group.distinct_of(self.table_rows(&get.table)),
                ))
            });
            let (mut others, more_frequent) = counted.unwrap_or((Vec::new(), 1.0));
            others.sort_unstable();
            let all: Vec<f64> = others.into_iter().rev().map(|at| equal.remove(at).1).chain([part]).collect();
            parts.push(
                all.iter().fold(all.iter().product::<f64>() * more_frequent, |least, part| least.min(*part)),
            );
        }
        parts
    }

    /// `a LEFT JOIN b ... WHERE b.id IS NULL` keeps the rows without a match, of which `b`'s statistics know nothing.
    fn unmatched(&self, cond: &Expr, input: Input<'_>) -> Option<f64> {
        let (Expr::IsNull { input: column, negated: false }, Input::Rels([rel])) = (cond, input) else {
            return None;
        };
        let (col, mut rel) = (column.as_column()?, *rel);
        loop {
            let Rel::Join { kind: JoinKind::Left, left, right, on, .. } = rel else { return None };
            if let Some((get, ordinal)) = origin(right, col) {
                // The part does not depend on the left rows, whose estimate would cost a walk at each level.
                const ROWS: f64 = 1e6;
                let kept = self.join_rows(JoinKind::Anti, ROWS, self.rows(right), on, left, right) / ROWS;
                return Some(
                    self.known(&get.table, ordinal).map_or(kept, |known| known.null_fraction.max(kept)),
                );
            }
            rel = &**left;
        }
    }

    /// The only column that a condition reads, where there are statistics of it.
    fn known_column(&self, c: &Expr, input: Input<'_>) -> Option<ColId> {
        let cols = c.cols();
        let mut cols = cols.iter();
        let (Some(col), None) = (cols.next(), cols.next()) else { return None };
        let (get, ordinal) = input.origin(col)?;
        self.known(&get.table, ordinal)?;
        c.is_pure().then_some(col)
    }

    /// The part of the rows for which conditions on one column are all true; `None` where that can't be told without values
    /// of parameters.
    fn tried(&self, col: ColId, conds: &[&Expr], input: Input<'_>) -> Option<f64> {
        let (get, ordinal) = input.origin(col)?;
        let known = self.known(&get.table, ordinal)?;
        let rows = self.table_rows(&get.table);
        let key = (get.table.id, ordinal);
        let is_same =
            |then: &[Expr]| then.len() == conds.len() && then.iter().zip(conds).all(|(a, b)| same_expr(a, b));
        if let Some(notes) = self.guide.notes()
            && let Some((.., part)) = notes.tried.iter().find(|(of, then, _)| *of == key && is_same(then))
        {
            return *part;
        }
        if conds.iter().any(|c| c.any(&mut |e| matches!(e, Expr::Param { .. }) || setting_name(e).is_some()))
        {
            self.guide.probe((&get.table, ordinal, rows), known, (col, conds));
        }
        let given = (self.guide.values.as_slice(), self.guide.settings.as_slice());
        let constant: Vec<Expr> = conds.iter().map(|c| expected(c, given, &self.guide.eval)).collect();
        let part = kept_by(known, rows, col, &constant, &self.guide.eval);
        if let Some(mut notes) = self.guide.notes().filter(|notes| notes.tried.len() < TRIED_MAX) {
            notes.tried.push((key, conds.iter().copied().cloned().collect(), part));
        }
        part
    }

    /// A guess without trying values.
    fn guess(&self, e: &Expr, input: Input<'_>) -> f64 {
        if e.is_row_independent()
            && !e.has_subquery()
            && let Some(Datum::Bool(holds)) = self.guide.probed_value(e)
        {
            return f64::from(u8::from(holds));
        }
        match e {
            Expr::Const(Datum::Bool(true), _) => 1.0,
            Expr::Const(..) => 0.0,
            Expr::Call { function, args } => match function.def.name {
                "=" => {
                    let distinct = args.iter().filter_map(|a| self.distinct(a, input));
                    distinct.reduce(f64::max).map_or(EQUALITY, |n| 1.0 / n)
                }
                "<>" => 1.0 - EQUALITY,
                "<" | "<=" | ">" | ">=" => RANGE,
                "~~" | "~~*" | "~" | "~*" => PATTERN,
                "^@" | "starts_with" => BETWEEN,
                "@>" | "<@" | "&&" | "?" | "?|" | "?&" | "@?" | "@@" => MATCH,
                _ => RANGE,
            },
            Expr::And(parts) => self.keeps(parts, input),
            Expr::Or(parts) => {
                let none: f64 = parts.iter().map(|p| 1.0 - self.keeps([p], input)).product();
                1.0 - none
            }
            Expr::Not(inner) => 1.0 - self.keeps([&**inner], input),
            Expr::InSet { input: of, set, negated, .. } => {
                let one = self.distinct(of, input).map_or(EQUALITY, |n| 1.0 / n);
                let inside = (set.len() as f64 * one).min(1.0);
                if *negated { 1.0 - inside } else { inside }
            }
            Expr::AnyAll { all: true, function, .. } if function.def.name == "<>" => 1.0 - 10.0 * EQUALITY,
            Expr::AnyAll { left, .. } => {
                let one = self.distinct(left, input).map_or(EQUALITY, |n| 1.0 / n);
                (10.0 * one).min(1.0)
            }
            Expr::IsNull { negated, .. } => {
                if *negated {
                    1.0 - EQUALITY
                } else {
                    EQUALITY
                }
            }
            Expr::IsBool { .. } | Expr::Column { .. } => 0.5,
            _ => RANGE,
        }
    }

    /// Distinct values of an expression that is a column of a table; `None` for any other, and where nothing is known.
    fn distinct(&self, e: &Expr, input: Input<'_>) -> Option<f64> {
        let Expr::Column { index, .. } = strip_relabel(e) else {
            if let Some(col) = e.unchanged_column() {
                return input.system_distinct(col);
            }
            // Expressions have no statistics, and are indexed because they tell rows apart.
            let (get, _) = input.origin(e.cols().iter().next()?)?;
            let rows = self.snapshot.statistics(get.table.id)?.rows;
            let indexed = crate::lower::partial::virtuals(self.snapshot, get).ok()?;
            return indexed.iter().any(|(_, known)| same_expr(known, e)).then(|| DISTINCT.max(rows / 10.0));
        };
        let Some((get, ordinal)) = input.origin(*index) else { return input.system_distinct(*index) };
        let is_key = is_unique(get, &[ordinal]);
        (is_key || self.known(&get.table, ordinal).is_some()).then(|| self.distinct_together(get, &[ordinal]))
    }

    /// How many rows have the most frequent values of some columns, at most; any number where nobody has counted.
    pub(crate) fn most_of_a_key(&self, get: &Get, ordinals: &[usize]) -> f64 {
        if is_unique(get, ordinals) {
            return 1.0;
        }
        let rows = self.table_rows(&get.table);
        let known =
            ordinals.iter().filter(|o| **o < get.cols.len()).filter_map(|o| self.known(&get.table, *o));
        let most = |known: &ColumnStatistics| match known.common.first() {
            Some((_, frequency)) => frequency * rows,
            None => rows / known.distinct_of(rows).max(1.0),
        };
        known.map(most).fold(f64::MAX, f64::min)
    }

    /// Distinct values that some columns of a table have together, where no condition takes any away.
    pub(crate) fn distinct_together(&self, get: &Get, ordinals: &[usize]) -> f64 {
        let table = &get.table;
        let rows = self.table_rows(table);
        if is_unique(get, ordinals) {
            return rows;
        }
        // The largest groups among the columns count as one column each.
        let groups = self.snapshot.statistics(table.id).map_or(&[][..], |known| known.groups.as_slice());
        let (mut rest, mut together) = (ordinals.to_vec(), 1.0_f64);
        let id_of = |ordinal: &usize| table.columns.get(*ordinal).map(|column| column.id);
        while rest.len() > 1 {
            let is_among = |id: &ColumnId| rest.iter().any(|ordinal| id_of(ordinal) == Some(*id));
            let among = groups.iter().rev().filter(|g| g.columns.len() > 1 && g.columns.iter().all(is_among));
            let Some(group) = among.max_by_key(|g| g.columns.len()) else { break };
            together *= group.distinct_of(rows);
            rest.retain(|ordinal| id_of(ordinal).is_none_or(|id| !group.columns.contains(&id)));
        }
        let one = |ordinal: &usize| {
            let column = table.columns.get(*ordinal);
            let known = column.and_then(|_| self.known(table, *ordinal)).filter(|k| k.distinct != 0.0);
            known.map_or(DISTINCT, |k| k.distinct_of(rows))
        };
        (together * rest.iter().map(one).product::<f64>()).min(rows).max(1.0)
    }
}

/// The column of a table that a condition bounds by a value from elsewhere, and whether it does so from below.
fn bounded_side(cond: &Expr, input: Input<'_>) -> Option<(ColId, bool)> {
    let Expr::Call { function, args } = cond else { return None };
    let ([a, b], "<" | "<=" | ">" | ">=") = (args.as_slice(), function.def.name) else { return None };
    let is_greater = function.def.name.starts_with('>');
    [(a, b, is_greater), (b, a, !is_greater)].into_iter().find_map(|(column, value, is_lower)| {
        let col = strip_relabel(column).as_column()?;
        input.origin(col)?;
        value.cols().iter().all(|col| input.origin(col).is_none()).then_some((col, is_lower))
    })
}

/// Whether columns of a table have a whole unique key among them.
pub(super) fn is_unique(get: &Get, ordinals: &[usize]) -> bool {
    let mut keys = get.table.all_indexes().filter(|i| i.unique && i.predicate.is_none());
    keys.any(|i| get.table.index_ordinals(i).iter().all(|o| ordinals.contains(o)))
}
