//! Row security at a write's turn. The committer has no session of the author, so it makes one from the write's record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_catalog::{PolicyCommand, Privileges, TableRef};
use meridian_datum::{Datum, Input, Observer, Result, SqlError, SqlState};
use meridian_plan::{Expr, PlanContext, PlannedStatement, plan_policies};
use parking_lot::Mutex;

use super::authors::Author;
use super::table::evaluate;
use crate::context::{Environment, Statement};
use crate::foreign_keys::with_context;
use crate::session_view::SessionView;

/// Makes a session without a client in the reconciler's database.
pub type NewSession = Box<dyn Fn() -> Result<Arc<dyn SessionView>> + Send + Sync>;

/// The plans are dropped once there are so many. Each tenant of a table has its own.
const GUARDS_MAX: usize = 256;

/// The planned policies of authors, by table.
pub(super) struct Policies {
    new_session: NewSession,
    guards: Mutex<BTreeMap<(u32, Author), Arc<Guard>>>,
}

/// A table's policies for one author.
pub(super) struct Guard {
    table: String,
    user: String,
    session: Arc<dyn SessionView>,
    /// The settings that have the author's values in `session`.
    known: Arc<BTreeSet<String>>,
    /// Holds the WITH queries of the conditions.
    planned: Arc<PlannedStatement>,
    using: Vec<Expr>,
    checks: Vec<Expr>,
}

impl Policies {
    pub(super) fn new(new_session: NewSession) -> Policies {
        Policies { new_session, guards: Mutex::default() }
    }

    /// `None` if no policy applies to the author. An insertion gets the policies of ON CONFLICT DO UPDATE.
    pub(super) fn guard(
        &self,
        stmt: &Statement,
        table: &TableRef,
        author: Author,
    ) -> Result<Option<Arc<Guard>>> {
        if !author.authority(stmt)?.is_policed_in(table) {
            return Ok(None);
        }
        let key = (table.id.0, author);
        if let Some(known) = self.guards.lock().get(&key) {
            return Ok(Some(known.clone()));
        }
        let guard = Arc::new(Guard::new(stmt, table, &key.1, (self.new_session)()?)?);
        let mut guards = self.guards.lock();
        if guards.len() >= GUARDS_MAX {
            guards.clear();
        }
        guards.insert(key, guard.clone());
        Ok(Some(guard))
    }
}

/// Notes an input of a policy that the write has not recorded.
#[derive(Debug)]
struct Inputs {
    known: Arc<BTreeSet<String>>,
    missing: Mutex<Option<String>>,
}

impl Observer for Inputs {
    fn note(&self, input: Input<'_>) {
        let missing = match input {
            Input::Setting(name) if !self.known.contains(&name.to_ascii_lowercase()) => {
                format!("the setting \"{name}\"")
            }
            Input::Session => "the state of the session".to_owned(),
            _ => return,
        };
        *self.missing.lock() = Some(missing);
    }
}

impl Guard {
    fn new(
        stmt: &Statement,
        table: &TableRef,
        author: &Author,
        session: Arc<dyn SessionView>,
    ) -> Result<Guard> {
        let (catalog, database) = (&*stmt.catalog, stmt.session.database());
        let (user, login) = (author.user.name(catalog)?, author.login.name(catalog)?);
        session.restore_setting("session_authorization", Some(login))?;
        let mut known: BTreeSet<String> =
            author.unset.iter().filter(|name| session.setting(name).is_none()).cloned().collect();
        for (name, value) in &author.settings {
            if session.setting(name).as_ref() == Some(value)
                || session.restore_setting(name, Some(value)).is_ok()
            {
                known.insert(name.clone());
            }
        }
        let view_owner = author.view_owner.as_ref().map(|owner| owner.name(catalog)).transpose()?;
        let command =
            if author.has_used(Privileges::DELETE) { PolicyCommand::Delete } else { PolicyCommand::Update };
        let reads = author.reads || author.has_used(Privileges::INSERT);
        let plan = with_context(stmt, |ctx| {
            plan_policies(
                &PlanContext {
                    user,
                    is_unlisted: author.user.is_unlisted,
                    session_user: &meridian_datum::Observed::new(login),
                    ..ctx.clone()
                },
                table,
                view_owner,
                command,
                reads,
            )
        })?;
        plan.needs.check(
            &meridian_catalog::Authority::of(catalog, user, database, false),
            1,
            catalog,
            database,
        )?;
        Ok(Guard {
            table: table.name.clone(),
            user: user.to_owned(),
            session,
            known: Arc::new(known),
            planned: Arc::new(PlannedStatement { ctes: plan.ctes, ..PlannedStatement::clone(&stmt.planned) }),
            using: plan.using,
            checks: plan.checks,
        })
    }

    /// `true` if a condition reads one of the columns that `is_meant` selects by ordinal.
    pub(super) fn reads(&self, is_meant: impl Fn(usize) -> bool) -> bool {
        let mut all = self.using.iter().chain(&self.checks);
        all.any(|e| e.any(&mut |e| matches!(e, Expr::Column { index, .. } if is_meant(*index))))
    }

    /// USING, on the row that the write meets.
    pub(super) async fn check_current(&self, stmt: &Statement, row: &[Datum]) -> Result<()> {
        self.require(stmt, &self.using, row, "the row that the write meets").await
    }

    /// WITH CHECK, on the result of the merge.
    pub(super) async fn check_merged(&self, stmt: &Statement, row: &[Datum]) -> Result<()> {
        self.require(stmt, &self.checks, row, "the merged row").await
    }

    async fn require(
        &self,
        stmt: &Statement,
        conditions: &[Expr],
        row: &[Datum],
        subject: &str,
    ) -> Result<()> {
        let denied = |message: String| Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        let inputs = Arc::new(Inputs { known: self.known.clone(), missing: Mutex::default() });
        let mut env = Environment { session: self.session.clone(), ..stmt.within(Vec::new()) };
        env.eval = self.session.profile().govern(env.eval);
        env.eval.observer = Some(inputs.clone());
        // A new statement, because each one keeps the results of its subqueries.
        let as_author = stmt.nested(self.planned.clone(), env, stmt.depth).as_role(&self.user);
        for condition in conditions {
            let settings = self.session.mark_settings();
            let holds = evaluate(&as_author, condition, row).await;
            self.session.restore_settings(&settings);
            let (table, missing) = (&self.table, inputs.missing.lock().take());
            if let Some(missing) = missing {
                return denied(format!(
                    "a policy for table \"{table}\" needs {missing}, which the write lacks"
                ));
            }
            if holds?.as_bool() != Some(true) {
                return denied(format!("{subject} violates row-level security policy for table \"{table}\""));
            }
        }
        Ok(())
    }
}
