//! The part of rows that conditions keep, and how many distinct values columns have.
//!
//! Where ANALYZE has looked at a column, a condition on it is tried: on its common values, which are counted, and on the
//! bounds of its histogram, which stand for all others. So any function of one column has an estimate, not only
//! comparisons. Without statistics the guesses are PostgreSQL's.

use meridian_catalog::{ColumnId, GroupStatistics};
use meridian_catalog::{ColumnStatistics, TableDesc};
use meridian_datum::{Datum, EvalContext, cast};

use super::estimate::{Estimator, strip_relabel};
use crate::expr::Expr;
use crate::logical::{ColId, Get, Rel};

/// Distinct values of a column of which nothing is known.
const DISTINCT: f64 = 200.0;
/// Equality with a column of unknown distinct values.
const EQUALITY: f64 = 1.0 / DISTINCT;
/// An inequality.
const RANGE: f64 = 1.0 / 3.0;
/// A pattern.
const PATTERN: f64 = 0.05;
/// Documents and arrays that are searched for something.
const MATCH: f64 = 0.01;
/// No estimate is smaller: statistics may be older than the rows.
const LEAST: f64 = 1e-9;
/// Trying a longer array on each common value would slow planning.
const TRIED_ELEMENTS_MAX: usize = 16;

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

/// `column operator constant`.
struct Comparison<'e> {
    operator: &'static str,
    value: &'e Datum,
}

impl<'e> Comparison<'e> {
    fn of(e: &'e Expr) -> Option<Comparison<'e>> {
        let Expr::Call { function, args } = e else { return None };
        let [a, b] = args.as_slice() else { return None };
        let turned = match function.def.name {
            "=" => "=",
            "<" => ">",
            "<=" => ">=",
            ">" => "<",
            ">=" => "<=",
            _ => return None,
        };
        match (strip_relabel(a), strip_relabel(b)) {
            (Expr::Column { .. }, Expr::Const(value, _)) => {
                Some(Comparison { operator: function.def.name, value })
            }
            (Expr::Const(value, _), Expr::Column { .. }) => Some(Comparison { operator: turned, value }),
            _ => None,
        }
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
        while let Some(combined) = self.take_combined(&mut conds, input) {
            part *= combined;
        }
        (part * self.keeps_apart(conds, input)).clamp(LEAST, 1.0)
    }

    /// The same without the common combinations of values.
    pub(super) fn keeps_apart(&self, conds: Vec<&Expr>, input: Input<'_>) -> f64 {
        let mut parts = Vec::new();
        let mut columns: Vec<(ColId, Vec<&Expr>)> = Vec::new();
        let mut product = 1.0;
        for c in conds {
            match self.known_column(c, input) {
                // Conditions on one column are looked at together: the bounds of a range are one condition.
                Some(col) => match columns.iter_mut().find(|(known, _)| *known == col) {
                    Some((_, group)) => group.push(c),
                    None => columns.push((col, vec![c])),
                },
                None => product *= self.guess(c, input),
            }
        }
        let mut equal = Vec::new();
        for (col, group) in columns {
            let is_equal =
                matches!(group.as_slice(), [c] if Comparison::of(c).is_some_and(|c| c.operator == "="));
            match self.tried(col, &group, input) {
                Some(part) if is_equal => equal.push((col, part)),
                Some(part) => parts.push(part),
                None => product *= group.iter().map(|c| self.guess(c, input)).product::<f64>(),
            }
        }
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

    /// The only column that a condition reads, where there are statistics of it.
    fn known_column(&self, c: &Expr, input: Input<'_>) -> Option<ColId> {
        let cols = c.cols();
        let mut cols = cols.iter();
        let (Some(col), None) = (cols.next(), cols.next()) else { return None };
        let (get, ordinal) = input.origin(col)?;
        self.known(&get.table, ordinal)?;
        (!c.has_subquery() && !c.is_volatile()).then_some(col)
    }

    /// The part of the rows for which conditions on one column are all true; `None` where that can't be told without values
    /// of parameters.
    fn tried(&self, col: ColId, conds: &[&Expr], input: Input<'_>) -> Option<f64> {
        let (get, ordinal) = input.origin(col)?;
        let known = self.known(&get.table, ordinal)?;
        let rows = self.table_rows(&get.table);
        if conds.iter().any(|c| c.any(&mut |e| matches!(e, Expr::Param { .. }))) {
            return self.guide.probe((&get.table, ordinal, rows), known, (col, conds));
        }
        kept_by(known, rows, col, conds)
    }

    /// A guess without trying values.
    fn guess(&self, e: &Expr, input: Input<'_>) -> f64 {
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
            return input.system_distinct(e.unchanged_column()?);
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
        let statistics = self.snapshot.statistics(table.id);
        if let Some(statistics) = statistics.filter(|_| ordinals.len() > 1) {
            let is_among = |id| ordinals.iter().any(|o| table.columns.get(*o).is_some_and(|c| c.id == id));
            let group = statistics
                .groups
                .iter()
                .find(|g| g.columns.len() == ordinals.len() && g.columns.iter().all(|id| is_among(*id)));
            if let Some(group) = group {
                return group.distinct_of(rows);
            }
        }
        let one = |ordinal: &usize| {
            let column = table.columns.get(*ordinal);
            let known = column.and_then(|_| self.known(table, *ordinal)).filter(|k| k.distinct != 0.0);
            known.map_or(DISTINCT, |k| k.distinct_of(rows))
        };
        ordinals.iter().map(one).product::<f64>().min(rows).max(1.0)
    }
}

/// The part of a column's rows for which conditions on it are all true; `None` where that can't be told.
pub(super) fn kept_by(known: &ColumnStatistics, rows: f64, col: ColId, conds: &[&Expr]) -> Option<f64> {
    let compared: Option<Vec<Comparison<'_>>> = conds.iter().map(|c| Comparison::of(c)).collect();
    if let Some(compared) = compared
        && let Some(part) = within(known, rows, &compared)
    {
        return Some(part);
    }
    // The bounds of a histogram are too few to meet the values of an array.
    if !known.bounds.is_empty() && conds.iter().any(|c| c.any(&mut |e| matches!(e, Expr::AnyAll { .. }))) {
        return None;
    }
    let eval = EvalContext::default();
    let holds = |value: &Datum| -> Option<bool> {
        for c in conds {
            if evaluate(c, &[(col, value)], &eval)?.as_bool() != Some(true) {
                return Some(false);
            }
        }
        Some(true)
    };
    let mut part = if holds(&Datum::Null)? { known.null_fraction } else { 0.0 };
    for (value, frequency) in &known.common {
        part += if holds(value)? { *frequency } else { 0.0 };
    }
    let others = others(known);
    if known.bounds.is_empty() {
        return Some(part + if known.common.is_empty() { others * EQUALITY } else { 0.0 });
    }
    let mut found = 0.0;
    for value in &known.bounds {
        found += f64::from(u8::from(holds(value)?));
    }
    // No bound at all still may be some values between them.
    let found = f64::max(found, 0.1) / known.bounds.len() as f64;
    Some((part + others * found).clamp(1.0 / rows.max(1.0), 1.0))
}

/// Whether columns of a table have a whole unique key among them.
pub(super) fn is_unique(get: &Get, ordinals: &[usize]) -> bool {
    let mut keys = get.table.all_indexes().filter(|i| i.unique && i.predicate.is_none());
    keys.any(|i| get.table.index_ordinals(i).iter().all(|o| ordinals.contains(o)))
}

/// The part of the rows that have neither NULL nor a common value.
pub(super) fn others(known: &ColumnStatistics) -> f64 {
    let common: f64 = known.common.iter().map(|(_, frequency)| frequency).sum();
    (1.0 - known.null_fraction - common).max(0.0)
}

/// The part of a column's rows that comparisons with constants keep; `None` without enough to go by.
fn within(known: &ColumnStatistics, rows: f64, compared: &[Comparison<'_>]) -> Option<f64> {
    let is_comparable = |v: &Datum| {
        let like = known.common.first().map(|(value, _)| value).or(known.bounds.first());
        like.is_some_and(|like| std::mem::discriminant(like) == std::mem::discriminant(v))
    };
    if compared.iter().any(|c| c.value.is_null()) {
        return Some(0.0);
    }
    if !compared.iter().all(|c| is_comparable(c.value)) {
        return None;
    }
    if let Some(equal) = compared.iter().find(|c| c.operator == "=") {
        let part = match known.common.iter().find(|(value, _)| value == equal.value) {
            Some((_, frequency)) => *frequency,
            None => {
                let left = (known.distinct_of(rows) - known.common.len() as f64).max(1.0);
                let least = known.common.last().map_or(1.0, |(_, frequency)| *frequency);
                (others(known) / left).min(least)
            }
        };
        return Some(part.max(1.0 / rows.max(1.0)));
    }
    let (mut low, mut high) = (0.0, 1.0 - known.null_fraction);
    for c in compared {
        let includes = matches!(c.operator, "<=" | ">");
        let below = below(known, c.value, includes);
        if c.operator.starts_with('<') { high = f64::min(high, below) } else { low = f64::max(low, below) }
    }
    Some((high - low).max(1.0 / rows.max(1.0)))
}

/// The part of the rows with a value below another, or equal to it where that is `included`.
fn below(known: &ColumnStatistics, value: &Datum, included: bool) -> f64 {
    let is_below = |v: &Datum| v < value || included && v == value;
    let common: f64 = known.common.iter().filter(|(v, _)| is_below(v)).map(|(_, f)| f).sum();
    let bounds = &known.bounds;
    let after = bounds.partition_point(is_below);
    let part = if after == 0 {
        0.0
    } else if after == bounds.len() {
        1.0
    } else {
        let (low, high) = (&bounds[after - 1], &bounds[after]);
        let share = match (number(low), number(high), number(value)) {
            (Some(low), Some(high), Some(value)) if high > low => {
                ((value - low) / (high - low)).clamp(0.0, 1.0)
            }
            _ => 0.5,
        };
        (after as f64 - 1.0 + share) / (bounds.len() as f64 - 1.0)
    };
    common + others(known) * part
}

/// A value as a number, in the order of its type.
fn number(value: &Datum) -> Option<f64> {
    Some(match value {
        Datum::Int(v) | Datum::Time(v) | Datum::Timestamp(v) | Datum::TimestampTz(v) => *v as f64,
        Datum::Float4(v) => f64::from(*v),
        Datum::Float8(v) => *v,
        Datum::Date(v) => f64::from(*v),
        Datum::Numeric(v) => v.to_string().parse().ok()?,
        _ => return None,
    })
}

/// An expression where its columns have these values; `None` where planning can't tell.
pub(super) fn evaluate(e: &Expr, row: &[(ColId, &Datum)], ctx: &EvalContext) -> Option<Datum> {
    let sub = |e: &Expr| evaluate(e, row, ctx);
    let all = |parts: &[Expr], decides: bool| {
        let mut outcome = Datum::Bool(!decides);
        for p in parts {
            match sub(p)?.as_bool() {
                Some(b) if b == decides => return Some(Datum::Bool(decides)),
                Some(_) => {}
                None => outcome = Datum::Null,
            }
        }
        Some(outcome)
    };
    Some(match e {
        Expr::Const(v, _) => v.clone(),
        Expr::Column { index, .. } => row.iter().find(|(col, _)| col == index)?.1.clone(),
        Expr::AnyAll { all, function, left, array } => {
            let (left, array) = (sub(left)?, sub(array)?);
            let mut outcome = Datum::Bool(*all);
            for element in
                array.as_array().filter(|array| array.elements().len() <= TRIED_ELEMENTS_MAX)?.elements()
            {
                match meridian_datum::fold(|| function.call(ctx, &[left.clone(), element.clone()]))
                    .ok()?
                    .as_bool()
                {
                    Some(holds) if holds != *all => return Some(Datum::Bool(holds)),
                    Some(_) => {}
                    None => outcome = Datum::Null,
                }
            }
            outcome
        }
        Expr::Call { function, args } => {
            let args = args.iter().map(sub).collect::<Option<Vec<Datum>>>()?;
            meridian_datum::fold(|| function.call(ctx, &args)).ok()?
        }
        Expr::Cast { input, from, to, context } => cast(ctx, sub(input)?, from, to, *context).ok()?,
        Expr::Array { elements, ty }
            if elements.len() <= TRIED_ELEMENTS_MAX && !elements.first()?.ty().is_array() =>
        {
            let elements = elements.iter().map(sub).collect::<Option<Vec<Datum>>>()?;
            Datum::Array(meridian_datum::ArrayValue::new(ty.element()?, elements).into())
        }
        Expr::And(parts) => all(parts, false)?,
        Expr::Or(parts) => all(parts, true)?,
        Expr::Not(inner) => sub(inner)?.as_bool().map_or(Datum::Null, |b| Datum::Bool(!b)),
        Expr::IsNull { input, negated } => Datum::Bool(sub(input)?.is_null() != *negated),
        Expr::IsBool { input, value, negated } => {
            Datum::Bool((sub(input)?.as_bool() == Some(*value)) != *negated)
        }
        Expr::InSet { input, set, has_null, negated } => {
            let v = sub(input)?;
            match set.binary_search(&v) {
                _ if v.is_null() => Datum::Null,
                Ok(_) => Datum::Bool(!negated),
                Err(_) if *has_null => Datum::Null,
                Err(_) => Datum::Bool(*negated),
            }
        }
        _ => return None,
    })
}
