//! The guards that depend on a write's author: policies, the conditions of views, and triggers. The committer has no
//! session of the author, so it makes one from the write's record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_catalog::{Authority, Object, ObjectId, Part, PolicyCommand, Privileges, TableRef};
use meridian_datum::{Datum, Input, Observer, Result, SqlError, SqlState};
use meridian_plan::{
    Expr, PlanContext, PlannedPolicies, PlannedStatement, plan_policies, plan_view_conditions,
};
use meridian_tuning::tunable;
use parking_lot::Mutex;

use super::authors::Author;
use super::sums::guards_sum;
use super::table::evaluate;
use crate::context::{Environment, Statement};
use crate::foreign_keys::with_context;
use crate::session_view::SessionView;

/// Makes a session without a client in the reconciler's database.
pub type NewSession = Box<dyn Fn() -> Result<Arc<dyn SessionView>> + Send + Sync>;

tunable! {
    /// The plans are dropped once there are so many. Each tenant of a table has its own.
    const GUARDS_MAX: usize = 256, small = 1;
}

/// An author's action on a row at the write's turn.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Deed {
    /// It adds the row.
    Insertion,
    /// It updates or deletes the row. An insertion that meets one gets the policies of ON CONFLICT DO UPDATE.
    Change,
    /// It fires triggers, to which no condition applies.
    Firing,
}

/// The planned guards of authors, by table.
pub(super) struct Guards {
    new_session: NewSession,
    planned: Mutex<BTreeMap<(u32, Author, Deed), Arc<Guard>>>,
}

/// A table's guards for one author.
pub(super) struct Guard {
    user: String,
    pub(super) session: Arc<dyn SessionView>,
    /// The settings that have the author's values in `session`.
    known: Arc<BTreeSet<String>>,
    conditions: Vec<Conditions>,
}

/// The conditions of the policies, or of one view.
struct Conditions {
    /// Names them in errors.
    name: String,
    /// The state of an error for the merged row.
    state: SqlState,
    /// Holds their WITH queries.
    planned: Arc<PlannedStatement>,
    using: Vec<Expr>,
    checks: Vec<Expr>,
}

impl Guards {
    pub(super) fn new(new_session: NewSession) -> Guards {
        Guards { new_session, planned: Mutex::default() }
    }

    /// `None` if nothing applies to the author.
    pub(super) fn of(
        &self,
        stmt: &Statement,
        table: &TableRef,
        author: Author,
        deed: Deed,
    ) -> Result<Option<Arc<Guard>>> {
        if author.views.is_empty() && guards_sum(stmt, table, &author)? == 0 {
            return Ok(None);
        }
        let key = (table.id.0, author, deed);
        if let Some(known) = self.planned.lock().get(&key) {
            return Ok(Some(known.clone()));
        }
        let guard = Arc::new(Guard::new(stmt, table, &key.1, deed, (self.new_session)()?)?);
        let mut planned = self.planned.lock();
        if GUARDS_MAX.is_reached_by(planned.len()) {
            planned.clear();
        }
        planned.insert(key, guard.clone());
        Ok(Some(guard))
    }
}

/// The inputs that a guard must not use, unless the write has recorded them.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Watched {
    /// For triggers, which often only copy the session's state into a log.
    Settings,
    SettingsAndSession,
}

/// Notes an input of a guard that the write has not recorded.
#[derive(Debug)]
pub(super) struct Inputs {
    watched: Watched,
    known: Arc<BTreeSet<String>>,
    missing: Mutex<Option<String>>,
}

impl Inputs {
    /// Fails with 42501 if there was such an input since the last check.
    pub(super) fn check(&self, guard: &str) -> Result<()> {
        let Some(missing) = self.missing.lock().take() else { return Ok(()) };
        let message = format!("{guard} needs {missing}, which the write lacks");
        Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
    }
}

impl Observer for Inputs {
    fn note(&self, input: Input<'_>) {
        let missing = match input {
            Input::Setting(name) if !self.known.contains(&name.to_ascii_lowercase()) => {
                format!("the setting \"{name}\"")
            }
            Input::Session if self.watched == Watched::SettingsAndSession => {
                "the state of the session".to_owned()
            }
            _ => return,
        };
        *self.missing.lock() = Some(missing);
    }
}

/// Plans the policies and the views that apply to an author.
fn plan_conditions(
    stmt: &Statement,
    table: &TableRef,
    author: &Author,
    deed: Deed,
) -> Result<Vec<Conditions>> {
    let (catalog, database) = (&*stmt.catalog, stmt.session.database());
    let (user, login) = (author.user.name(catalog)?, author.login.name(catalog)?);
    let view_owner = author.view_owner.as_ref().map(|owner| owner.name(catalog)).transpose()?;
    let who = Authority::of(catalog, user, database, author.user.is_unlisted);
    let (inserts, deletes) = (author.has_used(Privileges::INSERT), author.has_used(Privileges::DELETE));
    let (change, privilege) = match deletes {
        true => (PolicyCommand::Delete, Privileges::DELETE),
        false => (PolicyCommand::Update, Privileges::UPDATE),
    };
    let conditions = |name: String, state: SqlState, plan: PlannedPolicies| -> Result<Conditions> {
        plan.needs.check_anew(&who, catalog, database)?;
        let planned =
            Arc::new(PlannedStatement { ctes: plan.ctes, ..PlannedStatement::clone(&stmt.planned) });
        Ok(Conditions { name, state, planned, using: plan.using, checks: plan.checks })
    };
    with_context(stmt, |ctx| {
        let session_user = meridian_datum::Observed::new(login);
        let ctx = PlanContext {
            user,
            is_unlisted: author.user.is_unlisted,
            session_user: &session_user,
            ..ctx.clone()
        };
        let policies = match deed {
            Deed::Insertion => plan_policies(&ctx, table, view_owner, PolicyCommand::Insert, author.reads)?,
            Deed::Change => plan_policies(&ctx, table, view_owner, change, author.reads || inserts)?,
            Deed::Firing => return Ok(Vec::new()),
        };
        let name = format!("row-level security policy for table \"{}\"", table.name);
        let mut all = vec![conditions(name, SqlState::INSUFFICIENT_PRIVILEGE, policies)?];
        for id in &author.views {
            let Some(Object::View(view)) = catalog.object(ObjectId(*id)) else {
                // A new row is the one that has passed the view at the origin.
                if deed == Deed::Insertion {
                    continue;
                }
                return Err(SqlError::new(
                    SqlState::UNDEFINED_TABLE,
                    "a view that the write has used was dropped",
                ));
            };
            let command = if inserts { PolicyCommand::Insert } else { change };
            let mut plan = plan_view_conditions(&ctx, table, view, command)?;
            // To a role that may change the table itself, the view is only a WHERE condition.
            if who.may(catalog, table.id.into(), Part::Whole).has(privilege) {
                plan.using.clear();
            }
            let name = format!("the condition of view \"{}\"", view.head.name);
            all.push(conditions(name, SqlState::WITH_CHECK_OPTION_VIOLATION, plan)?);
        }
        Ok(all)
    })
}

impl Guard {
    fn new(
        stmt: &Statement,
        table: &TableRef,
        author: &Author,
        deed: Deed,
        session: Arc<dyn SessionView>,
    ) -> Result<Guard> {
        session.restore_setting("session_authorization", Some(author.login.name(&stmt.catalog)?))?;
        let mut known: BTreeSet<String> =
            author.unset.iter().filter(|name| session.setting(name).is_none()).cloned().collect();
        for (name, value) in &author.settings {
            if session.setting(name).as_ref() == Some(value)
                || session.restore_setting(name, Some(value)).is_ok()
            {
                known.insert(name.clone());
            }
        }
        if author.is_replica {
            session.restore_setting("session_replication_role", Some("replica"))?;
        }
        let (user, conditions) =
            (author.user.name(&stmt.catalog)?, plan_conditions(stmt, table, author, deed)?);
        Ok(Guard { user: user.to_owned(), session, known: Arc::new(known), conditions })
    }

    /// The environment of `stmt` with the author's session.
    pub(super) fn environment(&self, stmt: &Statement) -> Environment {
        let mut env = Environment { session: self.session.clone(), ..stmt.within(Vec::new()) };
        env.eval = self.session.profile().govern(env.eval);
        env
    }

    /// Notes from now on which inputs `env` lacks.
    pub(super) fn observe(&self, env: &mut Environment, watched: Watched) -> Arc<Inputs> {
        let inputs = Arc::new(Inputs { watched, known: self.known.clone(), missing: Mutex::default() });
        env.eval.observer = Some(inputs.clone());
        inputs
    }

    /// The author's `current_user`.
    pub(super) fn user(&self) -> &str {
        &self.user
    }

    /// `true` if a condition reads one of the columns that `is_meant` selects by ordinal.
    pub(super) fn reads(&self, is_meant: impl Fn(usize) -> bool) -> bool {
        let mut all = self.conditions.iter().flat_map(|of| of.using.iter().chain(&of.checks));
        all.any(|e| e.any(&mut |e| matches!(e, Expr::Column { index, .. } if is_meant(*index))))
    }

    /// USING and the conditions of views, on the row that the write meets.
    pub(super) async fn check_current(&self, stmt: &Statement, row: &[Datum]) -> Result<()> {
        for of in &self.conditions {
            if !self.all_hold(stmt, of, &of.using, row).await? {
                let message = format!("the row that the write meets violates {}", of.name);
                return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
            }
        }
        Ok(())
    }

    /// WITH CHECK and check options, on the result of the merge.
    pub(super) async fn check_merged(&self, stmt: &Statement, row: &[Datum]) -> Result<()> {
        for of in &self.conditions {
            if !self.all_hold(stmt, of, &of.checks, row).await? {
                return Err(SqlError::new(of.state, format!("the merged row violates {}", of.name)));
            }
        }
        Ok(())
    }

    async fn all_hold(
        &self,
        stmt: &Statement,
        of: &Conditions,
        conditions: &[Expr],
        row: &[Datum],
    ) -> Result<bool> {
        if conditions.is_empty() {
            return Ok(true);
        }
        let mut env = self.environment(stmt);
        let inputs = self.observe(&mut env, Watched::SettingsAndSession);
        // A new statement, because each one keeps the results of its subqueries.
        let as_author = stmt.nested(of.planned.clone(), env, stmt.depth).as_role(&self.user);
        for condition in conditions {
            let settings = self.session.mark_settings();
            let holds = evaluate(&as_author, condition, row).await;
            self.session.restore_settings(&settings);
            inputs.check(&of.name)?;
            if holds?.expect_bool() != Some(true) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
