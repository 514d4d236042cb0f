//! What one planning is told: [settings and values](crate::steering), and [hints](super::hints), which come first.

use std::sync::{Arc, LazyLock, Mutex, MutexGuard};

use meridian_catalog::IndexDesc;
use meridian_datum::{Datum, EvalContext};

use super::hints::{Forced, Hints};
use super::probe::Probe;
use crate::ContextReads;
use crate::expr::Expr;
use crate::logical::{ColId, Get, Rel};
use crate::steering::{CustomSetting, EnabledMethods, PlanMethod, Steering};

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Guide {
    pub(crate) enabled: EnabledMethods,
    pub(crate) hints: Hints,
    pub(crate) forced: Forced,
    /// The tables of which partitioned DML scans one window at a time.
    pub(crate) walked: Vec<meridian_catalog::TableId>,
    pub(super) values: Vec<Datum>,
    pub(super) settings: Vec<CustomSetting>,
    /// The time and the session's settings, for estimates and for [`Guide::agrees_with`].
    pub(super) eval: Arc<EvalContext>,
    /// `None` where the guide serves more than one statement.
    notes: Option<Mutex<Notes>>,
    /// The settings that have decided whether an index serves. `None` where the guide serves more than one session.
    compared: Option<Mutex<ContextReads>>,
}

/// A table, and the ordinal of a column.
type TableColumn = (meridian_catalog::TableId, usize);

/// The findings of a statement's planning so far.
#[derive(Debug, Default)]
pub(super) struct Notes {
    /// The estimates that depended on parameters.
    pub(super) probes: Vec<Probe>,
    /// Conditions that were tried on a column of a table, with the part that they keep. Each is asked for many times.
    pub(super) tried: Vec<(TableColumn, Vec<Expr>, Option<f64>)>,
    /// The expected rows of common table expressions.
    pub(super) cte_rows: Vec<f64>,
    /// The ids that were given out after the binder's.
    new_cols: std::ops::Range<ColId>,
}

/// For what is planned alike in every session.
pub(crate) static UNGUIDED: LazyLock<Guide> = LazyLock::new(Guide::default);

impl Guide {
    pub(crate) fn new(
        steering: Steering<'_>,
        hints: Option<&str>,
        eval: &EvalContext,
        next_col: ColId,
    ) -> Self {
        Guide {
            enabled: steering.enabled,
            hints: hints.map(Hints::parse).unwrap_or_default(),
            values: steering.values.to_vec(),
            settings: steering.settings.to_vec(),
            notes: Some(Mutex::new(Notes { new_cols: next_col..next_col, ..Notes::default() })),
            ..Guide::of_session(eval)
        }
    }

    /// Knows only the session's time and the settings that indexes record. For the query of COPY or of a new table.
    pub(crate) fn of_session(eval: &EvalContext) -> Self {
        let (zone, formats) = (eval.time_zone.for_estimates().clone(), *eval.formats.for_estimates());
        let mut own = EvalContext::with_formats(zone, formats, eval.transaction_timestamp, 0);
        *own.date_style = *eval.date_style.for_estimates();
        Guide {
            eval: Arc::new(own.with_postgres_version(eval.postgres_version())),
            compared: Some(Mutex::default()),
            ..Guide::default()
        }
    }

    /// `true` if the session computes an index's expressions as its writers do.
    pub(crate) fn agrees_with(&self, index: &IndexDesc, reads: ContextReads) -> bool {
        if reads.is_empty() {
            return true;
        }
        let Some(mut compared) = self.compared().filter(|_| !reads.is_unrepeatable()) else { return false };
        *compared = compared.with(reads);
        reads.agree(&self.eval, &index.settings)
    }

    /// Reads the compared settings from the session's own context, so that the plan is kept only for equal ones.
    pub(crate) fn depend_on_settings(&self, eval: &EvalContext) {
        for setting in self.compared().map(|compared| *compared).unwrap_or_default().settings() {
            setting.get(eval);
        }
    }

    fn compared(&self) -> Option<MutexGuard<'_, ContextReads>> {
        self.compared.as_ref()?.lock().ok()
    }

    pub(crate) fn into_probes(self) -> Vec<Probe> {
        self.notes().map(|mut notes| std::mem::take(&mut notes.probes)).unwrap_or_default()
    }

    pub(super) fn notes(&self) -> Option<MutexGuard<'_, Notes>> {
        self.notes.as_ref()?.lock().ok()
    }

    /// An id for a value that is computed before a scan.
    pub(super) fn new_col(&self) -> Option<ColId> {
        let mut notes = self.notes()?;
        notes.new_cols.end += 1;
        Some(notes.new_cols.end - 1)
    }

    /// `true` for an id of [`Guide::new_col`].
    pub(crate) fn is_new(&self, col: ColId) -> bool {
        self.notes().is_some_and(|notes| notes.new_cols.contains(&col))
    }

    /// Records the expected rows of the next common table expression.
    pub(crate) fn note_cte(&self, rows: f64) {
        if let Some(mut notes) = self.notes() {
            notes.cte_rows.push(rows.max(1.0));
        }
    }

    /// The value that an expression is expected to have. A plan must be right for any other.
    pub(crate) fn value(&self, e: &Expr) -> Option<Datum> {
        super::sample::settled(e, &self.values, &self.eval).as_const().cloned()
    }

    /// Whether a table had better not be read by an index, `is_whole` or in part.
    pub(crate) fn shuns(&self, get: &Get, index: &IndexDesc, is_whole: bool) -> bool {
        if let Some(forced) = self.forced.index_of(get) {
            return index.id != forced;
        }
        let (enabled, named) = self.hints.of_scan(&get.alias).unwrap_or((self.enabled, &[]));
        if !named.is_empty() {
            return !named.contains(&index.name);
        }
        (is_whole && !enabled.has(PlanMethod::SeqScan))
            || (index.id != get.table.primary.id && !enabled.has(PlanMethod::IndexScan))
    }

    /// The methods enabled for a join.
    pub(crate) fn enabled_for(&self, left: &Rel, right: &Rel) -> EnabledMethods {
        let named = || self.hints.of_join(|| [aliases(left), aliases(right)].concat());
        let forced = self.forced.of_join(left, right).map(|forced| super::hints::only_join(forced.method));
        forced.or_else(named).unwrap_or(self.enabled)
    }
}

/// The tables that are joined in a relation.
pub(super) fn aliases(rel: &Rel) -> Vec<&str> {
    match rel {
        Rel::Get(get) => vec![&get.alias],
        Rel::Join { left, right, .. } => [aliases(left), aliases(right)].concat(),
        Rel::Filter { input, .. } | Rel::Project { input, .. } | Rel::Guard { input } => aliases(input),
        _ => Vec::new(),
    }
}
