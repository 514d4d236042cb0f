//! Decides which statements become steps of the journal.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, TableId};
use meridian_datum::{DataType, Datum};
use meridian_plan::ddl::CopyDirection;
use meridian_plan::session::{ArgumentCalls, Discard, SessionStatement};
use meridian_plan::{CommandTag, Expr, PlannedStatement, StatementPlan};

use crate::cache::CachedPlan;
use crate::commands::routines::is_routine;
use crate::protocol::extended::has_names;
use crate::run::portal::Portal;
use crate::run::portals::Portals;
use crate::txn::Txn;
use crate::txn::journal::{Call, Lost};

/// How the journal treats a statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// Recorded and replayed.
    Step,
    /// Not recorded: it begins or ends the transaction, or is independent of it. For EXECUTE, the prepared statement is
    /// the step.
    NoStep,
    /// Cannot be repeated, so the journal is lost.
    Once(Lost),
}

impl Kind {
    pub(crate) fn of(planned: &PlannedStatement) -> Kind {
        match &planned.plan {
            StatementPlan::Query(_) if planned.changes_cluster() => Kind::Once(Lost::ClusterChange),
            StatementPlan::Query(_)
            | StatementPlan::PointSelect(_)
            | StatementPlan::PointUpdate(_)
            | StatementPlan::PointDelete(_)
            | StatementPlan::PointInsert(_)
            | StatementPlan::Explain(_) => Kind::Step,
            // `Session::kind` overrides this for a change inside the transaction.
            StatementPlan::Ddl(_) => Kind::Once(Lost::SchemaChange),
            StatementPlan::Session(s) => Kind::of_control(s),
        }
    }

    fn of_control(statement: &SessionStatement) -> Kind {
        match statement {
            // A replay of the prepared statement would leave out the functions' reads and writes.
            SessionStatement::Execute { calls: ArgumentCalls::Read | ArgumentCalls::Write, .. } => {
                Kind::Once(Lost::Arguments)
            }
            // It would also leave out the effects of `nextval`, `set_config` and their like.
            SessionStatement::Execute { args, .. } if args.iter().any(Expr::has_effects) => {
                Kind::Once(Lost::Arguments)
            }
            SessionStatement::Savepoint(_)
            | SessionStatement::Release(_)
            | SessionStatement::RollbackTo(_)
            | SessionStatement::SetTransaction(_)
            | SessionStatement::SetSessionCharacteristics(_)
            | SessionStatement::SetConstraints { .. }
            | SessionStatement::Set { .. }
            | SessionStatement::Reset(_)
            | SessionStatement::Show(_)
            | SessionStatement::ShowCluster(_)
            | SessionStatement::ShowAll
            | SessionStatement::Declare { .. }
            | SessionStatement::Fetch { .. }
            | SessionStatement::Close(_)
            | SessionStatement::Discard(Discard::Sequences | Discard::Temp)
            | SessionStatement::Copy(_)
            | SessionStatement::Do { .. }
            | SessionStatement::Call { .. }
            | SessionStatement::Listen(_)
            | SessionStatement::Notify { .. }
            | SessionStatement::LargeObjects { .. }
            | SessionStatement::Maintenance { command: "REINDEX" | "CLUSTER", .. }
            | SessionStatement::LockTable { .. } => Kind::Step,
            SessionStatement::Empty
            | SessionStatement::Subscription(_)
            | SessionStatement::Backup(_)
            | SessionStatement::Begin(_)
            | SessionStatement::Batch(_)
            | SessionStatement::Commit { .. }
            | SessionStatement::Rollback { .. }
            | SessionStatement::PrepareTransaction(_)
            | SessionStatement::CommitPrepared(_)
            | SessionStatement::RollbackPrepared(_)
            | SessionStatement::SetCluster { .. }
            | SessionStatement::Prepare { .. }
            | SessionStatement::Execute { .. }
            | SessionStatement::Deallocate(_)
            | SessionStatement::Discard(Discard::All | Discard::Plans)
            | SessionStatement::Maintenance { .. }
            | SessionStatement::Job { .. } => Kind::NoStep,
        }
    }
}

impl Txn {
    /// `true` if a write has a parameter such as a `regclass`, which may name an object that the transaction has created.
    /// A retry would give the object another oid, and store the old one. A read would answer differently instead.
    pub(crate) fn may_store_new_oid(&self, call: &Call) -> bool {
        let planned = &call.plan.planned;
        if self.attempt.changed_catalog.is_none() || planned.is_read_only {
            return false;
        }
        let Some(lease) = &self.attempt.lease else { return false };
        let is_old = |value: &Datum| match value {
            Datum::Int(oid) => lease.base().table(TableId(*oid as u32)).is_some(),
            other => other.is_null(),
        };
        call.params.iter().zip(&planned.param_types).any(|(value, ty)| has_names(ty) && !is_old(value))
    }

    /// `true` for a type that the transaction has created, or an array of one. A retry would give it another oid.
    pub(crate) fn has_created(&self, ty: &DataType) -> bool {
        let attempt = &self.attempt;
        attempt.lease.as_ref().filter(|_| attempt.changed_catalog.is_some()).is_some_and(|lease| {
            let ty = ty.element().unwrap_or_else(|| ty.clone());
            ty.user_type().is_some() && lease.base().user_type(ty.oid()).is_none()
        })
    }

    /// Follows the preparation of a statement. Its parameters keep their types, so a retry must not replace one.
    pub(crate) fn note_parameters(&mut self, planned: &PlannedStatement) {
        if planned.param_types.iter().any(|ty| self.has_created(ty)) {
            self.journal.lose(Lost::NewObject);
        }
    }

    /// Like [`Kind::of`], but a schema change, a BEGIN or a change of a subscription inside the open transaction is a step.
    pub(crate) fn kind_of(
        &self,
        portals: &Portals,
        plan: &CachedPlan,
        catalog: impl Fn() -> Arc<CatalogSnapshot>,
    ) -> Kind {
        let includes = |ddl| self.open().is_some_and(|t| t.includes(ddl, &catalog()));
        match &plan.planned.plan {
            StatementPlan::Ddl(ddl) if plan.defer.is_none() && includes(ddl) => Kind::Step,
            StatementPlan::Session(command) => match &**command {
                // BEGIN in a block changes its modes. After the reads of a pipeline, it has them replayed.
                SessionStatement::Begin(_) if self.is_explicit() || self.attempt.kv_serves_reads => {
                    Kind::Step
                }
                SessionStatement::Subscription(_) if self.is_block() => Kind::Step,
                // In the client's own block, a batch is a savepoint.
                SessionStatement::Batch(_) if self.is_explicit() && !self.is_batch => Kind::Step,
                SessionStatement::Fetch { name, .. } | SessionStatement::Close(Some(name))
                    if portals.get(name).is_some_and(Portal::is_held_over) =>
                {
                    portals.get(name).map_or(Kind::NoStep, Portal::kind)
                }
                _ => Kind::of(&plan.planned),
            },
            _ => Kind::of(&plan.planned),
        }
    }
}

impl Portals {
    /// `true` for a routine's command whose effect no retry takes back. The client's own commands of this kind are no
    /// steps, but a routine's would run again with the statement that has called it.
    pub(crate) fn is_irrevocable(&self, planned: &PlannedStatement) -> bool {
        let StatementPlan::Session(command) = &planned.plan else { return false };
        match &**command {
            SessionStatement::Close(Some(name)) => self.get(name).is_some_and(Portal::is_held_over),
            SessionStatement::Close(None) => self.any(Portal::is_held_over),
            // These only run other statements, or may happen twice.
            SessionStatement::Empty
            | SessionStatement::Execute { .. }
            | SessionStatement::Discard(Discard::Plans)
            | SessionStatement::Maintenance { .. } => false,
            other => Kind::of_control(other) != Kind::Step,
        }
    }
}

/// `true` for a schema change or a command of the session, which no operator runs.
pub(crate) fn is_command(planned: &PlannedStatement) -> bool {
    matches!(planned.plan, StatementPlan::Ddl(_) | StatementPlan::Session(_))
}

/// `true` for COPY FROM STDIN.
pub(crate) fn copies_in(planned: &PlannedStatement) -> bool {
    let StatementPlan::Session(statement) = &planned.plan else { return false };
    match &**statement {
        SessionStatement::Copy(copy) => matches!(copy.direction, CopyDirection::From { .. }),
        _ => false,
    }
}

/// `true` if the statement may be restarted from scratch when it is alone in its transaction. Of the commands, only those
/// may that work on rows: a rollback does not undo all the others.
pub(crate) fn restarts_alone(planned: &PlannedStatement) -> bool {
    let StatementPlan::Session(statement) = &planned.plan else { return true };
    match **statement {
        SessionStatement::Execute { .. }
        | SessionStatement::Declare { .. }
        | SessionStatement::Maintenance { command: "REINDEX", .. }
        | SessionStatement::LargeObjects { .. } => true,
        SessionStatement::Copy(_) => !copies_in(planned),
        _ => is_routine(planned),
    }
}

/// `false` if the statement's answer depends on no stored row.
pub(crate) fn may_read_rows(planned: &PlannedStatement) -> bool {
    match &planned.plan {
        StatementPlan::Query(_) => !planned.uses.is_empty() || planned.runs_routines || planned.has_effects,
        StatementPlan::Session(_) => !matches!(planned.tag, CommandTag::Plain("SET" | "RESET" | "SHOW")),
        _ => true,
    }
}
