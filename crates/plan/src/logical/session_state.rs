//! Expressions that change or read the settings or the role of their session.

use meridian_catalog::{CatalogSnapshot, RoutineVolatility};
use meridian_datum::Datum;
use meridian_introspection::CatalogFunction;

use super::Rel;
use crate::cursor::PolicyInputs;
use crate::expr::Expr;

impl Expr {
    /// `true` if the expression names `set_config`, or a volatile routine that uses the session's state.
    pub fn may_set(&self, catalog: &CatalogSnapshot) -> bool {
        self.any(&mut |e| match e {
            Expr::Routine { routine, .. } if routine.desc.volatility == RoutineVolatility::Volatile => {
                catalog.reach(routine.desc.head.id).shares_session_state
            }
            _ => matches!(e, Expr::Session { function: CatalogFunction::SetConfig, .. }),
        })
    }

    /// `true` if the expression runs a routine or a correlated subquery that may read a setting. PostgreSQL computes such
    /// costly expressions last, so they see the setting that their own row has made.
    pub(crate) fn follows_settings(&self) -> bool {
        let reads = |e: &Expr| {
            matches!(
                e,
                Expr::Routine { .. } | Expr::Session { function: CatalogFunction::CurrentSetting, .. }
            )
        };
        self.any(&mut |e| match e {
            Expr::Routine { .. } => true,
            Expr::Unplanned(u) => e.any_with_subqueries(&reads) && !u.rel.free_cols().is_empty(),
            _ => false,
        })
    }

    /// Adds what a policy's condition asks of the session, also in its subqueries and routines.
    pub(crate) fn note_inputs(&self, catalog: &CatalogSnapshot, inputs: &mut PolicyInputs) {
        self.any(&mut |e| {
            match e {
                Expr::Session { function: CatalogFunction::HasRole, args } => inputs.role |= args.len() == 2,
                Expr::Session { function: CatalogFunction::CurrentUser, .. } => inputs.role = true,
                Expr::Session { function: CatalogFunction::CurrentSetting, args } => {
                    if let Some(Datum::Text(name)) = args[0].as_const() {
                        inputs.settings.insert(name.to_ascii_lowercase());
                    }
                }
                Expr::Routine { routine, .. } => {
                    let reach = catalog.reach(routine.desc.head.id);
                    inputs.role |= reach.asks_role && !routine.desc.is_definer;
                    inputs.settings.extend(reach.settings.iter().cloned());
                }
                Expr::Unplanned(u) => u.rel.for_each_expr(&mut |e| e.note_inputs(catalog, inputs)),
                _ => {}
            }
            false
        });
    }

    fn any_with_subqueries(&self, holds: &dyn Fn(&Expr) -> bool) -> bool {
        self.any(&mut |e| {
            let mut found = holds(e);
            if let Expr::Unplanned(u) = e {
                u.rel.for_each_expr(&mut |e| found = found || e.any_with_subqueries(holds));
            }
            found
        })
    }
}

impl Rel {
    /// `true` if an expression of the tree [may change a setting](Expr::may_set).
    pub(crate) fn may_set(&self, catalog: &CatalogSnapshot) -> bool {
        let mut found = false;
        self.for_each_expr(&mut |e| found = found || e.may_set(catalog));
        found
    }
}
