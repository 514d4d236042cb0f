//! Tries conditions on what ANALYZE has kept of a column: its common values, and the bounds of its histogram.

use meridian_catalog::ColumnStatistics;
use meridian_datum::{Datum, EvalContext, cast};

use super::estimate::strip_relabel;
use super::selectivity::EQUALITY;
use crate::bounds::{Pattern, text_after, time_edge};
use crate::expr::Expr;
use crate::logical::ColId;

/// Trying a longer array on each common value would slow planning.
const TRIED_ELEMENTS_MAX: usize = 16;

/// `column operator constant`.
pub(super) struct Comparison<'e> {
    pub(super) operator: &'static str,
    value: &'e Datum,
}

impl<'e> Comparison<'e> {
    pub(super) fn of(e: &'e Expr) -> Option<Comparison<'e>> {
        let Expr::Call { function, args } = e else { return None };
        let [a, b] = args.as_slice() else { return None };
        let turned = super::prune::turned(function.def.name)?;
        match (strip_relabel(a), strip_relabel(b)) {
            (Expr::Column { .. }, Expr::Const(value, _)) => {
                Some(Comparison { operator: function.def.name, value })
            }
            (Expr::Const(value, _), Expr::Column { .. }) => Some(Comparison { operator: turned, value }),
            _ => None,
        }
    }
}

/// A copy in which the parts that read no column are constants, as far as planning can tell their values.
pub(super) fn settled(e: &Expr, values: &[Datum], eval: &EvalContext) -> Expr {
    fn settle(e: &mut Expr, values: &[Datum], eval: &EvalContext) {
        let mut is_constant = true;
        e.for_each_child_mut(&mut |child| {
            settle(child, values, eval);
            is_constant &= child.as_const().is_some();
        });
        let chosen = match &*e {
            Expr::Case { branches, otherwise, .. }
                if branches.iter().all(|(test, _)| test.as_const().is_some()) =>
            {
                let taken =
                    branches.iter().find(|(test, _)| matches!(test, Expr::Const(Datum::Bool(true), _)));
                Some(taken.map_or(&**otherwise, |(_, value)| value))
            }
            Expr::Coalesce { args, .. } if args.len() == 2 => {
                args[0].as_const().map(|first| &args[usize::from(first.is_null())])
            }
            _ => None,
        };
        if let Some(chosen) = chosen.cloned() {
            *e = chosen;
            return;
        }
        let value = match &*e {
            Expr::Const(..) => None,
            Expr::Param { index, .. } => values.get(*index).cloned(),
            _ if is_constant && e.may_move() && !e.is_slow() => evaluate(e, &[], eval),
            _ => None,
        };
        if let Some(value) = value {
            *e = Expr::Const(value, e.ty());
        }
    }
    let mut copy = e.clone();
    settle(&mut copy, values, eval);
    copy
}

/// The part of a column's rows for which [`settled`] conditions on it are all true; `None` where that can't be told.
pub(super) fn kept_by(
    known: &ColumnStatistics,
    rows: f64,
    col: ColId,
    conds: &[Expr],
    eval: &EvalContext,
) -> Option<f64> {
    if let Some(part) = compared(known, rows, conds, eval) {
        return Some(part);
    }
    // The bounds of a histogram are too few to meet the values of a list, or a narrow range.
    let narrow = conds.iter().filter_map(|cond| counted(known, rows, cond, eval)).reduce(f64::min);
    if conds.len() == 1 && narrow.is_some() || conds.iter().any(Expr::is_slow) {
        return narrow;
    }
    let holds = |value: &Datum| -> Option<bool> {
        for c in conds {
            if evaluate(c, &[(col, value)], eval)?.expect_bool() != Some(true) {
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
    // No bound at all still may be some values between them. A function, such as `lower`, makes few values equal.
    let mut between = f64::max(found, 0.1) / known.bounds.len() as f64;
    if found <= 1.0
        && conds.iter().any(|c| matches!(c, Expr::Call { function, .. } if function.def.name == "="))
    {
        between = between.min(10.0 / known.distinct_of(rows));
    }
    Some((part + others * between).min(narrow.unwrap_or(1.0)).clamp(1.0 / rows.max(1.0), 1.0))
}

/// [`within`] for conditions that are all comparisons. Times are converted to the column's type.
fn compared(known: &ColumnStatistics, rows: f64, conds: &[Expr], eval: &EvalContext) -> Option<f64> {
    let all: Vec<Comparison<'_>> = conds.iter().map(Comparison::of).collect::<Option<_>>()?;
    within(known, rows, &all).or_else(|| {
        let kind = match known.common.first().map(|(value, _)| value).or(known.bounds.first())? {
            Datum::Date(_) => "date",
            Datum::Timestamp(_) => "timestamp",
            Datum::TimestampTz(_) => "timestamptz",
            _ => return None,
        };
        let values: Vec<Datum> = all.iter().map(|c| time_edge(eval, c.value, kind, true)).collect();
        let all: Vec<_> =
            all.iter().zip(&values).map(|(c, value)| Comparison { operator: c.operator, value }).collect();
        within(known, rows, &all)
    })
}

/// The part that a list, a prefix, a test for NULL or an OR of ranges keeps of a column with a histogram.
fn counted(known: &ColumnStatistics, rows: f64, cond: &Expr, eval: &EvalContext) -> Option<f64> {
    let is_column = |e: &Expr| strip_relabel(e).as_column().is_some();
    // Some values of a long list stand for all.
    let listed = |values: &[Datum]| -> Option<f64> {
        let some = values.iter().step_by(values.len() / TRIED_ELEMENTS_MAX + 1);
        let scale = values.len() as f64 / some.len().max(1) as f64;
        Some(
            scale
                * some
                    .map(|value| within(known, rows, &[Comparison { operator: "=", value }]))
                    .sum::<Option<f64>>()?,
        )
    };
    let part = match cond {
        _ if known.bounds.is_empty() => return None,
        Expr::Const(value, _) => f64::from(u8::from(value.expect_bool() == Some(true))),
        Expr::IsNull { input, negated } if is_column(input) => {
            if *negated {
                1.0 - known.null_fraction
            } else {
                known.null_fraction
            }
        }
        Expr::InSet { input, set, negated: false, .. } if is_column(input) => listed(set)?,
        Expr::AnyAll { all: false, function, left, array } if function.def.name == "=" && is_column(left) => {
            listed(array.as_const()?.expect_array()?.elements())?
        }
        Expr::Or(arms) => {
            let of_arm = |arm: &Expr| {
                compared(known, rows, arm.conjuncts(), eval).or_else(|| counted(known, rows, arm, eval))
            };
            arms.iter().map(of_arm).sum::<Option<f64>>()?
        }
        _ => {
            let (kind, _, pattern) = Pattern::of(cond).filter(|(_, text, _)| is_column(text))?;
            let prefix = kind.prefix(pattern.as_const()?);
            let (end, start) = (Datum::text(text_after(&prefix)?), Datum::text(prefix));
            let range =
                [Comparison { operator: ">=", value: &start }, Comparison { operator: "<", value: &end }];
            // Words are not spread evenly between two bounds, so a bound with the prefix counts for a whole bucket.
            let met = known.bounds.iter().filter(|bound| start <= **bound && **bound < end).count();
            within(known, rows, &range)?.max(others(known) * met as f64 / known.bounds.len() as f64)
        }
    };
    Some(part.clamp(1.0 / rows.max(1.0), 1.0))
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
            _ => text_share([low, value, high]).unwrap_or(0.5),
        };
        (after as f64 - 1.0 + share) / (bounds.len() as f64 - 1.0)
    };
    common + others(known) * part
}

/// How far the second of three ascending texts lies from the first towards the third. Behind their common beginning, bytes
/// count as digits, of which there are as many as occur.
fn text_share(texts: [&Datum; 3]) -> Option<f64> {
    let [Datum::Text(low), Datum::Text(value), Datum::Text(high)] = texts else { return None };
    let texts = [low.as_bytes(), value.as_bytes(), high.as_bytes()];
    let common = texts[0].iter().zip(texts[2]).take_while(|(a, b)| a == b).count();
    let texts = texts.map(|text| text.iter().copied().skip(common).take(10));
    let mut digits: Vec<u8> = texts.iter().flat_map(Clone::clone).collect();
    digits.sort_unstable();
    digits.dedup();
    let digit = |byte: u8| digits.partition_point(|digit| *digit < byte) as f64;
    let [low, value, high] =
        texts.map(|text| text.rfold(0.0_f64, |rest, byte| (digit(byte) + rest) / digits.len() as f64));
    (high > low).then(|| ((value - low) / (high - low)).clamp(0.0, 1.0))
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
            match sub(p)?.expect_bool() {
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
                array.expect_array().filter(|array| array.elements().len() <= TRIED_ELEMENTS_MAX)?.elements()
            {
                match meridian_datum::fold(|| function.call(ctx, &[left.clone(), element.clone()]))
                    .ok()?
                    .expect_bool()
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
        Expr::Array { elements, ty } if !elements.first()?.ty().is_array() => {
            let elements = elements.iter().map(sub).collect::<Option<Vec<Datum>>>()?;
            Datum::Array(meridian_datum::ArrayValue::new(ty.element()?, elements).into())
        }
        Expr::Extremum { greatest, args, ty } if ty.is_integer() => {
            let values = args.iter().map(sub).collect::<Option<Vec<Datum>>>()?;
            let values = values.iter().filter_map(Datum::expect_int);
            Datum::Int(if *greatest { values.max()? } else { values.min()? })
        }
        Expr::NullIf { equal, .. } if sub(equal)?.expect_bool() == Some(true) => Datum::Null,
        Expr::NullIf { value, .. } => sub(value)?,
        Expr::And(parts) => all(parts, false)?,
        Expr::Or(parts) => all(parts, true)?,
        Expr::Not(inner) => sub(inner)?.expect_bool().map_or(Datum::Null, |b| Datum::Bool(!b)),
        Expr::IsNull { input, negated } => Datum::Bool(sub(input)?.is_null() != *negated),
        Expr::IsBool { input, value, negated } => {
            Datum::Bool((sub(input)?.expect_bool() == Some(*value)) != *negated)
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
