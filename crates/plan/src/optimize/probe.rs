//! Estimates that depend on the values of parameters, or of custom settings.
//!
//! `status = $1` keeps nearly all rows or hardly any. A plan remembers such conditions, so that a prepared statement can tell in a
//! microsecond whether some values need another plan than those before: they do where they keep ten times more or fewer rows.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, ColumnStatistics, TableRef};
use meridian_datum::{DataType, Datum, EvalContext};
use meridian_introspection::CatalogFunction;
use meridian_tuning::tunable;

use super::guide::Guide;
use super::sample::{kept_by, others, settled};
use crate::bounds::Pattern;
use crate::expr::Expr;
use crate::logical::{ColId, Conjuncts};
use crate::same::same_expr;
use crate::steering::CustomSetting;

tunable! {
    /// With fewer rows one plan is as good as another.
    const ROWS_MIN: f64 = 1_000.0, eager = 0.0;
}

/// Equality is worth a look where a value is so many times as frequent as one that is not common, or as another common one.
const SKEW: f64 = 4.0;

/// The rows that a LIMIT is taken to have if its value is unknown.
const LIMIT_ROWS: f64 = 100.0;

/// Something with parameters that an estimate has depended on.
#[derive(Clone, Debug)]
pub struct Probe {
    subject: Subject,
    eval: Arc<EvalContext>,
}

#[derive(Clone, Debug)]
enum Subject {
    Column(Column),
    /// A count of rows, or a condition that reads no column.
    Value(Expr),
}

/// The conditions on one column of a table.
#[derive(Clone, Debug)]
struct Column {
    table: TableRef,
    ordinal: usize,
    col: ColId,
    conds: Conjuncts,
}

impl Probe {
    /// The power of ten of the rows that are expected with these values; `None` where that can't be told. A pattern
    /// with a prefix can use other indexes, and adds 100.
    pub fn magnitude(
        &self,
        snapshot: &CatalogSnapshot,
        values: &[Datum],
        settings: &[CustomSetting],
    ) -> Option<u8> {
        let column = match &self.subject {
            Subject::Column(column) => column,
            Subject::Value(e) => {
                return match settled(e, values, &self.eval).as_const()? {
                    Datum::Int(rows) => Some(rows.checked_ilog10().unwrap_or(0) as u8),
                    Datum::Bool(holds) => Some(u8::from(*holds)),
                    _ => None,
                };
            }
        };
        let statistics = snapshot.statistics(column.table.id)?;
        let known = statistics.column(&column.table.columns[column.ordinal])?;
        let conds: Conjuncts =
            column.conds.iter().map(|cond| expected(cond, (values, settings), &self.eval)).collect();
        let part = kept_by(known, statistics.rows, column.col, &conds, &self.eval)?;
        let mut patterns = conds.iter().filter_map(Pattern::of);
        let has_prefix = patterns
            .any(|(kind, _, pattern)| pattern.as_const().is_some_and(|text| !kind.prefix(text).is_empty()));
        Some((part * statistics.rows).max(1.0).log10() as u8 + 100 * u8::from(has_prefix))
    }

    /// `true` if the magnitude may depend on a setting.
    pub fn reads_setting(&self) -> bool {
        let Subject::Column(column) = &self.subject else { return false };
        column.conds.iter().any(|cond| cond.any(&mut |e| setting_name(e).is_some()))
    }
}

/// The name in `current_setting('name')`.
pub(super) fn setting_name(e: &Expr) -> Option<&str> {
    match e {
        Expr::Session { function: CatalogFunction::CurrentSetting, args } => {
            args.first()?.as_const()?.expect_str()
        }
        _ => None,
    }
}

/// A condition that is [`settled`] with the expected values of parameters and settings.
pub(super) fn expected(
    cond: &Expr,
    (values, settings): (&[Datum], &[CustomSetting]),
    eval: &EvalContext,
) -> Expr {
    fn fill(e: &mut Expr, settings: &[CustomSetting]) {
        let known =
            setting_name(e).and_then(|name| settings.iter().find(|(own, _)| own.eq_ignore_ascii_case(name)));
        match known {
            Some((_, value)) => *e = Expr::Const(Datum::Text(value.clone()), DataType::Text),
            None => e.for_each_child_mut(&mut |child| fill(child, settings)),
        }
    }
    if settings.is_empty() {
        return settled(cond, values, eval);
    }
    let mut filled = cond.clone();
    fill(&mut filled, settings);
    settled(&filled, values, eval)
}

fn is_equality(cond: &Expr) -> bool {
    match cond {
        Expr::Or(arms) => arms.iter().all(is_equality),
        Expr::Call { function, args } => {
            function.def.name == "=" && !matches!(args.last(), Some(Expr::Coalesce { .. }))
        }
        _ => false,
    }
}

impl Guide {
    /// [`Guide::value`] of a count or a condition. Values of another magnitude will get a plan of their own.
    pub(crate) fn probed_value(&self, e: &Expr) -> Option<Datum> {
        if e.any(&mut |e| matches!(e, Expr::Param { .. }))
            && e.is_pure()
            && let Some(mut notes) = self.notes()
            && !notes
                .probes
                .iter()
                .any(|probe| matches!(&probe.subject, Subject::Value(known) if same_expr(known, e)))
        {
            notes.probes.push(Probe { subject: Subject::Value(e.clone()), eval: self.eval.clone() });
        }
        self.value(e)
    }

    /// The rows that a LIMIT is expected to take.
    pub(crate) fn limit_rows(&self, limit: &Expr) -> f64 {
        self.probed_value(limit)
            .and_then(|rows| rows.expect_int())
            .map_or(LIMIT_ROWS, |rows| rows.max(0) as f64)
    }

    /// Notes conditions with parameters, if their values matter.
    pub(super) fn probe(
        &self,
        (table, ordinal, rows): (&TableRef, usize, f64),
        known: &ColumnStatistics,
        (col, conds): (ColId, &[&Expr]),
    ) {
        let conds: Conjuncts = conds.iter().map(|c| (*c).clone()).collect();
        let distinct = known.distinct_of(rows);
        let rare = others(known) / (distinct - known.common.len() as f64).max(1.0);
        let is_skewed = match (known.common.first(), known.common.last()) {
            (Some((_, most)), Some(_)) if distinct > known.common.len() as f64 => *most > SKEW * rare,
            (Some((_, most)), Some((_, least))) => *most > SKEW * least,
            _ => false,
        };
        if ROWS_MIN.is_reached_by(rows)
            && (is_skewed || !conds.iter().any(is_equality))
            && let Some(mut notes) = self.notes()
        {
            let is_it = |probe: &Probe| {
                let Subject::Column(p) = &probe.subject else { return false };
                p.col == col
                    && p.conds.len() == conds.len()
                    && p.conds.iter().zip(&conds).all(|(a, b)| same_expr(a, b))
            };
            if !notes.probes.iter().any(is_it) {
                let subject = Subject::Column(Column { table: table.clone(), ordinal, col, conds });
                notes.probes.push(Probe { subject, eval: self.eval.clone() });
            }
        }
    }
}
