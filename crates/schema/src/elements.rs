//! The statements inside CREATE SCHEMA.

use std::sync::Arc;

use meridian_catalog::CatalogSnapshot;
use meridian_datum::{Result, SqlError};
use meridian_exec::Statement;
use meridian_plan::{ParsedStatement, PlanContext, StatementPlan, plan_statement};

use crate::{DdlOutcome, DdlServices};

impl DdlOutcome {
    /// Adds the outcome of the next step of a statement, and advances `catalog` past that step.
    pub(crate) fn absorb(&mut self, step: DdlOutcome, catalog: &mut Arc<CatalogSnapshot>) {
        self.notices.extend(step.notices);
        self.split_points.extend(step.split_points);
        self.guarded.extend(step.guarded);
        self.made = step.made.or(self.made.take());
        if let Some(next) = step.after {
            *catalog = next.clone();
            self.after = Some(next);
        }
    }
}

impl DdlServices {
    /// Plans and runs each statement as the owner of the new schema, which comes first in the search path.
    pub(crate) async fn run_elements(
        &self,
        schema: &str,
        elements: &[Arc<ParsedStatement>],
        statement: &Statement,
        committed: &CatalogSnapshot,
        outcome: &mut DdlOutcome,
    ) -> Result<()> {
        let mut search_path = vec![schema.to_owned()];
        search_path.extend(self.session.search_path().iter().cloned());
        let mut catalog = outcome.catalog();
        for element in elements {
            self.cancel.check()?;
            let planned = self.context.plan(&catalog, &self.mandate.database, |ctx| {
                // An owner that is no role has never been one.
                let (user, is_unlisted) = (&*self.owner, true);
                plan_statement(&PlanContext { user, is_unlisted, search_path: &search_path, ..ctx }, element)
            });
            let planned = Arc::new(planned?);
            let StatementPlan::Ddl(ddl) = &planned.plan else {
                return Err(SqlError::internal("a statement in CREATE SCHEMA is a schema change"));
            };
            if ddl.is_temporary() {
                return Err(SqlError::unsupported("a temporary object in CREATE SCHEMA"));
            }
            outcome.notices.extend(planned.notices.iter().map(|notice| notice.message.clone()));
            outcome.guarded.extend(planned.guarded_tables(&catalog));
            let step = self.step_of(statement, catalog.clone(), &planned);
            outcome.absorb(self.run_in_transaction(ddl, &step, committed).await?, &mut catalog);
        }
        Ok(())
    }
}
