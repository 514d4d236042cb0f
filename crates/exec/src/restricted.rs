//! Security-restricted operations: an owner's code runs in another role's session, and leaves nothing there.
//!
//! Anything left behind would later run, or be trusted, with that other role's privileges. Settings and cursors are
//! taken back at the end. Everything else is refused with 42501.

use meridian_datum::{Result, SqlError, SqlState};
use meridian_plan::ddl::Ddl;
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};

use crate::DeferredMark;
use crate::context::Statement;
use crate::routine::{Cursors, SessionMark, name_of};
use crate::run_context::Owner;

/// A running operation. Dropping it restores the session, also after an error or a cancellation.
pub(crate) struct Restricted {
    /// The statement in which the owner's code runs.
    pub(crate) statement: Statement,
    settings: SessionMark,
    deferred: DeferredMark,
    /// The cursors of the caller's functions, which the owner's code must not read.
    cursors: Cursors,
}

impl Restricted {
    pub(crate) fn begin(caller: &Statement, owner: &str) -> Result<Restricted> {
        let settings = caller.session.mark_settings();
        // Since PostgreSQL 17 the caller's search path cannot choose what the owner's functions call.
        if caller.session.profile().rights_version.is_18() {
            caller.session.set_setting_as(None, "search_path", Some("pg_catalog, pg_temp"), true)?;
        }
        Ok(Restricted {
            statement: caller.as_owner(Owner { role: owner.into(), is_restricted: true }),
            settings,
            deferred: caller.deferred.mark(),
            cursors: caller.deferred.cursors(std::mem::take),
        })
    }

    /// Ends an operation that has succeeded.
    ///
    /// # Errors
    /// 42501 if it has deferred a trigger or a constraint, which the commit would run as the caller.
    pub(crate) fn end(self) -> Result<()> {
        if self.statement.deferred.has_grown_since(&self.deferred) {
            return Err(refused("fire deferred trigger")
                .with_hint("Make the constraint immediate, or write to its table outside of the query."));
        }
        Ok(())
    }
}

impl Drop for Restricted {
    fn drop(&mut self) {
        self.statement.session.restore_settings(&self.settings);
        self.statement.deferred.cursors(|cursors| std::mem::swap(cursors, &mut self.cursors));
    }
}

fn refused(action: &str) -> SqlError {
    let message = format!("cannot {action} within security-restricted operation");
    SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
}

/// Refuses a statement of restricted code that would use or change the state of the session.
pub(crate) fn check(planned: &PlannedStatement) -> Result<()> {
    use SessionStatement as S;
    match &planned.plan {
        StatementPlan::Ddl(ddl) if creates_temporary(ddl) => Err(refused("create temporary object")),
        StatementPlan::Session(statement) => match **statement {
            S::Declare { .. }
            | S::Fetch { .. }
            | S::Close(_)
            | S::Prepare { .. }
            | S::Execute { .. }
            | S::Deallocate(_)
            | S::Discard(_)
            | S::Listen(_) => Err(refused(&format!("execute {}", name_of(planned)))),
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

fn creates_temporary(ddl: &Ddl) -> bool {
    match ddl {
        Ddl::CreateTable(_) | Ddl::CreateTableAs { .. } | Ddl::CreateObject(_) | Ddl::ReplaceObject(_) => {
            ddl.is_temporary()
        }
        Ddl::Several(changes) => changes.iter().any(creates_temporary),
        _ => false,
    }
}
