//! Guesses about numbers of rows.
//!
//! Where ANALYZE has looked, tables have their counts and columns their statistics; otherwise a table is taken to be large
//! enough for an index to be worth using.

use meridian_catalog::{CatalogSnapshot, Family, TableDesc};
use meridian_datum::Datum;

use super::join_order::said_by_all_arms;
use super::selectivity::{Input, is_unique};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Conjuncts, Get, Rel};
use crate::physical::{JoinKind, SetOpKind};

/// Rows of a table that nobody has counted.
const UNKNOWN_ROWS: f64 = 10_000.0;
/// Distinct values of what is no column of a table.
const UNKNOWN_DISTINCT: f64 = 200.0;
/// The part of the matches of a semi join that further conditions leave.
const FURTHER: f64 = 0.7;
/// An anti join keeps at least this part of its rows: it is hard to tell, and too few cost more than too many.
const ANTI_LEAST: f64 = 0.05;

/// Estimates rows and costs of logical plans.
#[derive(Clone, Copy)]
pub(crate) struct Estimator<'a> {
    pub(crate) snapshot: &'a CatalogSnapshot,
    pub(crate) guide: &'a super::Guide,
}

impl Estimator<'_> {
    /// Rows of a table.
    pub(crate) fn table_rows(&self, table: &TableDesc) -> f64 {
        let rows = self.snapshot.statistics(table.id).map_or(UNKNOWN_ROWS, |s| s.rows.max(1.0));
        if self.guide.walked.contains(&table.id) { rows.min(crate::batched::BATCH_ROWS) } else { rows }
    }

    /// The tenants of a family: the rows of its largest table whose key is the tenant. Zero until ANALYZE has seen one.
    pub(crate) fn tenants(&self, family: Family) -> f64 {
        let members = self.snapshot.family_tables(family.id);
        let roots = members.filter(|table| table.primary.columns.len() == family.tenant_columns);
        roots.filter_map(|root| self.snapshot.statistics(root.id)).map(|known| known.rows).fold(0.0, f64::max)
    }

    /// Rows that an operator yields.
    pub(crate) fn rows(&self, rel: &Rel) -> f64 {
        meridian_datum::tick(64);
        match rel {
            Rel::Get(g) => self.table_rows(&g.table),
            Rel::Virtual { table, .. } => table.assumed_rows(),
            Rel::Values { rows, .. } => rows.len() as f64,
            Rel::Function { function: crate::physical::SetFunction::GenerateSeries(_), args, .. } => {
                self.series_rows(args).unwrap_or(100.0)
            }
            Rel::Function { function: crate::physical::SetFunction::Moment(query), .. } => query.plan().rows,
            // `pg_dump` joins the catalog with `unnest` of the oids of all tables.
            Rel::Function { args, .. } => match args.first() {
                Some(Expr::Const(Datum::Array(array), _)) => array.elements().len().max(100) as f64,
                _ => 100.0,
            },
            Rel::Cte { index, .. } => {
                self.guide.notes().and_then(|notes| notes.cte_rows.get(*index).copied()).unwrap_or(1_000.0)
            }
            Rel::Work { .. } => 10.0,
            Rel::Recursive(r) => recursive_rows(self.rows(&r.base)),
            Rel::Filter { input, conds } => {
                let base = self.rows(input);
                let is_one = matches!(&**input, Rel::Get(get) if fixes_unique_key(get, conds));
                if is_one { 1.0 } else { (base * self.keeps(conds, Input::Rels(&[input]))).max(1.0) }
            }
            Rel::Project { input, .. } | Rel::Sort { input, .. } | Rel::Window { input, .. } => {
                self.rows(input)
            }
            Rel::Join { kind, left, right, on, lateral } => {
                let (l, r) = (self.rows(left), self.rows(right));
                // What a lateral side says of the left one is in its own estimate.
                if *lateral { (l * r).max(1.0) } else { self.join_rows(*kind, l, r, on, left, right) }
            }
            Rel::Aggregate(a) => {
                let keys: Vec<&Expr> = a.keys.iter().map(|(_, e)| e).collect();
                self.groups(&keys, Input::Rels(&[&a.input]), self.rows(&a.input))
            }
            Rel::Lock { input, .. } | Rel::Guard { input } => self.rows(input),
            Rel::Distinct { input } => {
                let cols: Vec<Expr> =
                    input.typed_cols().into_iter().map(|(c, ty)| Expr::column(c, ty)).collect();
                let cols: Vec<&Expr> = cols.iter().collect();
                self.groups(&cols, Input::Rels(&[input]), self.rows(input))
            }
            Rel::DistinctOn { input, .. } => (self.rows(input) / 10.0).max(1.0),
            Rel::Limit { input, limit, .. } => {
                let rows = self.rows(input);
                limit.as_ref().map_or(rows, |limit| rows.min(self.guide.limit_rows(limit)))
            }
            Rel::SetOp(s) => match s.kind {
                SetOpKind::Union => self.rows(&s.left) + self.rows(&s.right),
                SetOpKind::Intersect => self.rows(&s.left).min(self.rows(&s.right)),
                SetOpKind::Except => self.rows(&s.left),
            },
            Rel::Modify(_) => 1.0,
        }
    }

    /// The rows of `generate_series`, if no parameter decides on them.
    fn series_rows(&self, args: &[Expr]) -> Option<f64> {
        let number = |e: &Expr| match super::sample::settled(e, &[], &self.guide.eval).as_const()? {
            Datum::Int(n) | Datum::Timestamp(n) | Datum::TimestampTz(n) => Some(*n as f64),
            Datum::Interval(i) => {
                Some((30.0 * f64::from(i.months) + f64::from(i.days)) * 86_400e6 + i.us as f64)
            }
            _ => None,
        };
        let [start, stop, step] = args else { return None };
        let steps = (number(stop)? - number(start)?) / number(step)?;
        steps.is_finite().then(|| steps.floor().max(0.0) + 1.0)
    }

    /// Groups that rows make by some expressions.
    pub(crate) fn groups(&self, keys: &[&Expr], input: Input<'_>, rows: f64) -> f64 {
        self.groups_by_columns(keys, input, rows).unwrap_or_else(|| self.groups_by_keys(keys, input, rows))
    }

    /// Expressions make no more groups than the columns of one analyzed table that they read. `None` where that says
    /// little, because the columns have many values.
    fn groups_by_columns(&self, keys: &[&Expr], input: Input<'_>, rows: f64) -> Option<f64> {
        if keys.iter().any(|key| !key.may_move() || values_at_most(key).is_some()) {
            return None;
        }
        let mut cols = ColSet::new();
        keys.iter().for_each(|key| key.collect_cols(&mut cols));
        let (get, _) = input.origin(cols.iter().next()?)?;
        self.snapshot.statistics(get.table.id).filter(|known| known.has_columns())?;
        let ordinal = |col| input.origin(col).filter(|(of, _)| std::ptr::eq(*of, get)).map(|(_, at)| at);
        let distinct = self.distinct_together(get, &cols.iter().map(ordinal).collect::<Option<Vec<_>>>()?);
        let is_whole = matches!(input, Input::Rels([Rel::Get(_)]));
        (distinct <= UNKNOWN_DISTINCT.powi(keys.len().min(2) as i32))
            .then(|| if is_whole { distinct } else { drawn(distinct, rows) })
    }

    fn groups_by_keys(&self, keys: &[&Expr], input: Input<'_>, rows: f64) -> f64 {
        if keys.is_empty() {
            return 1.0;
        }
        if let Some(most) = keys.iter().map(|key| values_at_most(key)).product::<Option<f64>>() {
            return drawn(most, rows);
        }
        let mut tables: Vec<(&Get, Vec<usize>)> = Vec::new();
        let mut distinct = 1.0;
        let mut is_known = false;
        for key in keys {
            let origin = match strip_relabel(key) {
                Expr::Column { index, .. } => input.origin(*index),
                _ => None,
            };
            match origin {
                Some((get, ordinal)) => {
                    is_known |= self.snapshot.statistics(get.table.id).is_some_and(|s| s.has_columns());
                    match tables.iter_mut().find(|(known, _)| std::ptr::eq(*known, get)) {
                        Some((_, ordinals)) => ordinals.push(ordinal),
                        None => tables.push((get, vec![ordinal])),
                    }
                }
                None => distinct *= values_at_most(key).unwrap_or(UNKNOWN_DISTINCT),
            }
        }
        if !is_known {
            return (rows / 10.0).max(1.0);
        }
        for (get, ordinals) in tables {
            distinct *= self.distinct_together(get, &ordinals);
        }
        drawn(distinct, rows)
    }

    /// Rows of a join.
    pub(crate) fn join_rows(
        &self,
        kind: JoinKind,
        l: f64,
        r: f64,
        on: &[Expr],
        left: &Rel,
        right: &Rel,
    ) -> f64 {
        match kind {
            JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti => {
                self.semi_rows(kind, l, r, on, Input::Rels(&[left]), Input::Rels(&[right]))
            }
            _ => {
                let rows = l * r * self.joins(on, Input::Rels(&[left, right]));
                match kind {
                    JoinKind::Left => rows.max(l),
                    JoinKind::Right => rows.max(r),
                    JoinKind::Full => rows.max(l + r),
                    _ => rows.max(1.0),
                }
            }
        }
    }

    /// The part of all pairs of rows that meet a join's conditions.
    pub(crate) fn joins(&self, on: &[Expr], input: Input<'_>) -> f64 {
        let mut pairs: Vec<Pair<'_>> = Vec::new();
        let mut rest = Vec::new();
        let mut part = 1.0;
        for c in on {
            let Some((a, b)) = equality_columns(c) else {
                rest.push(c);
                continue;
            };
            match (input.origin(a), input.origin(b)) {
                (Some(a), Some(b)) => add_pair(&mut pairs, a, b),
                (Some((get, ordinal)), None) | (None, Some((get, ordinal))) => {
                    part /= self.distinct_together(get, &[ordinal]);
                }
                (None, None) => {
                    let known = [a, b].into_iter().filter_map(|col| input.system_distinct(col));
                    part /= known.reduce(f64::max).unwrap_or(UNKNOWN_DISTINCT);
                }
            }
        }
        for p in pairs {
            let left = self.distinct_together(p.left, &p.left_ordinals);
            let right = self.distinct_together(p.right, &p.right_ordinals);
            // The side with more values has each of the other's.
            part /= left.max(right).max(1.0);
        }
        for c in rest {
            // What all arms of a disjunction say of one input was a condition there, and is not counted again.
            let counted: f64 = own_parts(c, input).iter().map(|own| self.keeps([own], input)).product();
            part *= (self.keeps([c], input) / counted).min(1.0);
        }
        part
    }

    /// Rows of the left side that a semi join or an anti join keeps.
    pub(crate) fn semi_rows(
        &self,
        kind: JoinKind,
        l: f64,
        r: f64,
        on: &[Expr],
        left: Input<'_>,
        right: Input<'_>,
    ) -> f64 {
        let mut matched = 1.0;
        for c in on {
            let sides = equality_columns(c).and_then(|(a, b)| {
                let turned = || Some((left.origin(b)?, right.origin(a)?));
                left.origin(a).zip(right.origin(b)).or_else(turned)
            });
            matched *= match sides {
                Some(((get, ordinal), (other, of_other))) => {
                    let own = self.distinct_together(get, &[ordinal]);
                    let others = self.distinct_together(other, &[of_other]);
                    (drawn(others, r) / own).min(1.0)
                }
                None => match equality_columns(c) {
                    Some((a, b)) => left
                        .system_distinct(a)
                        .or(left.system_distinct(b))
                        .or_else(|| {
                            left.origin(a)
                                .or(left.origin(b))
                                .map(|(get, at)| self.distinct_together(get, &[at]))
                        })
                        .map_or(0.5, |own| (r / own).min(0.5)),
                    None => FURTHER,
                },
            };
        }
        let part = if kind == JoinKind::Semi { matched } else { (1.0 - matched).max(ANTI_LEAST) };
        (l * part).max(1.0)
    }
}

/// Columns of two tables that are equal.
struct Pair<'r> {
    left: &'r Get,
    left_ordinals: Vec<usize>,
    right: &'r Get,
    right_ordinals: Vec<usize>,
}

fn add_pair<'r>(pairs: &mut Vec<Pair<'r>>, a: (&'r Get, usize), b: (&'r Get, usize)) {
    let is = |x: &Get, y: &Get| std::ptr::eq(x, y);
    for p in pairs.iter_mut() {
        let (a, b) = if is(p.left, a.0) && is(p.right, b.0) {
            (a.1, b.1)
        } else if is(p.left, b.0) && is(p.right, a.0) {
            (b.1, a.1)
        } else {
            continue;
        };
        p.left_ordinals.push(a);
        p.right_ordinals.push(b);
        return;
    }
    pairs.push(Pair { left: a.0, left_ordinals: vec![a.1], right: b.0, right_ordinals: vec![b.1] });
}

/// What a disjunction says of each table by itself.
fn own_parts(c: &Expr, input: Input<'_>) -> Vec<Expr> {
    if !matches!(c, Expr::Or(_)) {
        return Vec::new();
    }
    let mut tables: Vec<(&Get, ColSet)> = Vec::new();
    for col in c.cols().iter() {
        let Some((get, _)) = input.origin(col) else { continue };
        match tables.iter_mut().find(|(known, _)| std::ptr::eq(*known, get)) {
            Some((_, cols)) => cols.insert(col),
            None => tables.push((get, ColSet::from_cols([col]))),
        }
    }
    tables.iter().filter_map(|(_, cols)| said_by_all_arms(c, cols)).collect()
}

/// How many values an expression can have by its form alone: a CASE of constants has one for each arm.
fn values_at_most(e: &Expr) -> Option<f64> {
    let Expr::Case { branches, otherwise, .. } = e else { return None };
    let arms = branches.iter().map(|(_, result)| result).chain([&**otherwise]);
    arms.map(|arm| if arm.is_row_independent() { Some(1.0) } else { values_at_most(arm) }).sum()
}

/// How many of so many distinct values are among some rows that were drawn from all.
fn drawn(distinct: f64, rows: f64) -> f64 {
    let distinct = distinct.max(1.0);
    (distinct * (1.0 - (-rows / distinct).exp())).clamp(1.0, rows.max(1.0))
}

/// Rows of a recursive query, of which nobody knows how often it recurs: ten times, as PostgreSQL has it.
pub(crate) fn recursive_rows(base: f64) -> f64 {
    base * 10.0
}

fn fixes_unique_key(get: &Get, conds: &Conjuncts) -> bool {
    let mut fixed = Vec::new();
    for c in conds {
        if let Expr::Call { function, args } = c
            && function.def.name == "="
            && let [a, b] = args.as_slice()
        {
            for (a, b) in [(a, b), (b, a)] {
                if let Expr::Column { index, .. } = strip_relabel(a)
                    && let Some(ordinal) = get.ordinal(*index)
                    && !b.cols().iter().any(|c| get.ordinal(c).is_some())
                {
                    fixed.push(ordinal);
                }
            }
        }
    }
    !fixed.is_empty() && is_unique(get, &fixed)
}

/// The equalities between columns among conditions.
pub(crate) fn equalities(on: &[Expr]) -> Vec<(ColId, ColId)> {
    on.iter().filter_map(equality_columns).collect()
}

/// `column = column`.
pub(crate) fn equality_columns(e: &Expr) -> Option<(usize, usize)> {
    let Expr::Call { function, args } = e else { return None };
    if function.def.name != "=" || args.len() != 2 {
        return None;
    }
    match (strip_relabel(&args[0]), strip_relabel(&args[1])) {
        (Expr::Column { index: a, .. }, Expr::Column { index: b, .. }) => Some((*a, *b)),
        _ => None,
    }
}

/// The expression under casts that change no value and no order, as to `text` or to a wider integer.
pub(crate) fn strip_relabel(e: &Expr) -> &Expr {
    match e {
        Expr::Cast { input, from, to, .. } => {
            // The kinds of oid have one value, but each prints in its own way.
            let keeps_values = meridian_datum::cast::is_no_op(from, to) && !to.is_oid_like();
            let unmodified = from.same_type(to) && to.type_modifier() < 0;
            if keeps_values || unmodified { strip_relabel(input) } else { e }
        }
        _ => e,
    }
}
