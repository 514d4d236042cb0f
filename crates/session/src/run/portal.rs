//! A portal is a statement with bound parameters and a position in its result. Cursors are portals too.

use std::collections::VecDeque;
use std::sync::Arc;

use meridian_catalog::{SchemaId, TableId};
use meridian_datum::{Datum, SqlError};
use meridian_exec::CursorPlace;
use meridian_plan::modify::{InsertSource, ModifyAction};
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};

use crate::api::{CommandTag, Format, RowDescription};
use crate::cache::CachedPlan;
use crate::protocol::statements::Prepared;
use crate::run::answer::command_tag;
use crate::run::running::{Position, Running};
use crate::run::step_kind::Kind;
use crate::txn::journal::{Call, Lost};

pub(crate) struct Portal {
    pub(crate) prepared: Arc<Prepared>,
    pub(crate) plan: Arc<CachedPlan>,
    pub(crate) params: Vec<Datum>,
    /// The result columns, in the requested formats.
    pub(crate) rows: Option<Arc<RowDescription>>,
    pub(crate) state: PortalState,
    /// The rows of a command such as EXPLAIN, which is done, that a row limit has held back.
    pub(crate) unsent: VecDeque<Vec<Datum>>,
    hold: Hold,
    /// For a held cursor that a routine has moved in the open transaction, the position to which a retry returns.
    unmoved: Option<Box<Position>>,
    /// Creation order within the session, from 1. It is 0 until the portal is first stored.
    pub(crate) serial: u64,
}

/// How long a portal lives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Hold {
    /// Until its transaction ends.
    Transaction,
    /// WITH HOLD: becomes `Session` if the transaction commits.
    IfCommitted,
    /// Until it is closed.
    Session,
}

pub(crate) enum PortalState {
    New,
    /// Started, and suspended between fetches.
    Running(Box<Running>),
    Done(CommandTag),
    /// A fetch has failed. The portal can still be named after ROLLBACK TO.
    Failed,
}

impl Portal {
    /// A portal that has not started, and ends with the transaction.
    pub(crate) fn new(
        prepared: Arc<Prepared>,
        plan: Arc<CachedPlan>,
        params: Vec<Datum>,
        rows: Option<Arc<RowDescription>>,
    ) -> Self {
        Portal {
            prepared,
            plan,
            params,
            rows,
            state: PortalState::New,
            unsent: VecDeque::new(),
            hold: Hold::Transaction,
            unmoved: None,
            serial: 0,
        }
    }

    /// A portal whose statement has begun.
    pub(crate) fn running(
        prepared: Arc<Prepared>,
        plan: Arc<CachedPlan>,
        running: Running,
        hold: Hold,
    ) -> Self {
        let rows = plan.rows.clone();
        let state = PortalState::Running(Box::new(running));
        Portal { state, hold, ..Portal::new(prepared, plan, Vec::new(), rows) }
    }

    /// Gives its parameters to the call that starts it. A `max_rows` of 0 means no limit.
    pub(crate) fn call(&mut self, name: &str, max_rows: u32) -> Call {
        let mut call = Call::new(self.plan.clone(), std::mem::take(&mut self.params), self.rows.clone());
        // pgJDBC sends a limit of 1 with every write. It means nothing for a statement without rows.
        if max_rows > 0 && self.rows.is_some() && may_suspend(&self.plan.planned, max_rows) {
            let (prepared, serial) = (self.prepared.clone(), self.serial);
            call.suspends = Some(Box::new(Suspension { name: name.to_owned(), max_rows, prepared, serial }));
        }
        call
    }

    /// `true` for a cursor WITH HOLD.
    pub(crate) fn is_holdable(&self) -> bool {
        self.hold != Hold::Transaction
    }

    /// `true` for a cursor WITH HOLD that has rows left to compute before its transaction commits.
    pub(crate) fn delays_commit(&self) -> bool {
        self.hold == Hold::IfCommitted
            && matches!(&self.state, PortalState::Running(running) if !running.is_complete())
    }

    /// An estimate of its memory, without [`Portal::statement_bytes`].
    pub(crate) fn held_bytes(&self) -> usize {
        let PortalState::Running(running) = &self.state else {
            return self.params.iter().chain(self.unsent.iter().flatten()).map(Datum::heap_size).sum();
        };
        running.batch_bytes
    }

    /// The bytes charged to its statement's memory account.
    pub(crate) fn statement_bytes(&self) -> usize {
        let PortalState::Running(running) = &self.state else { return 0 };
        running.statement.memory.used()
    }

    /// The cursor's position, for `WHERE CURRENT OF`.
    pub(crate) fn place(&self) -> CursorPlace {
        let PortalState::Running(running) = &self.state else { return CursorPlace::default() };
        running.place()
    }

    /// `true` for a cursor of the open transaction that knows its rows by their primary keys.
    pub(crate) fn has_keys(&self) -> bool {
        !self.is_held_over() && matches!(&self.state, PortalState::Running(running) if running.has_keys())
    }

    /// `true` if a FETCH of the simple protocol gives its rows in the binary format.
    pub(crate) fn is_binary(&self) -> bool {
        let first = self.rows.as_ref().and_then(|rows| rows.fields.first());
        self.prepared.from_sql && first.is_some_and(|field| field.format == Format::Binary)
    }

    pub(crate) fn is_scrollable(&self) -> bool {
        matches!(&self.state, PortalState::Running(running) if running.is_scrollable())
    }

    /// The plan, if the portal keeps its objects in use. A declared cursor does so until it is closed, even after its
    /// last row.
    pub(crate) fn open_plan(&self) -> Option<&meridian_plan::PlannedStatement> {
        let is_open = match self.state {
            PortalState::Running(_) => true,
            PortalState::Done(_) | PortalState::Failed => self.prepared.from_sql,
            PortalState::New => false,
        };
        (is_open && !self.is_held_over()).then_some(&*self.plan.planned)
    }

    /// Makes all later fetches fail.
    pub(crate) fn fail(&mut self) {
        self.state = PortalState::Failed;
    }

    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.state, PortalState::Failed)
    }

    /// Refuses a fetch of rows that a policy has chosen for another role or setting. A held cursor outlives both.
    pub(crate) fn check_reader(&self) -> Result<(), SqlError> {
        match &self.state {
            PortalState::Running(running) if self.hold != Hold::Session => {
                running.readers.check(&running.statement, running.is_at_start())
            }
            _ => Ok(()),
        }
    }

    /// See [`Running::has_met_conflict`].
    pub(crate) fn has_met_conflict(&self) -> bool {
        matches!(&self.state, PortalState::Running(running) if running.has_met_conflict())
    }

    /// `true` if the portal still has rows to read from a transaction that may write.
    pub(crate) fn has_pending_reads(&self) -> bool {
        let PortalState::Running(running) = &self.state else { return false };
        // A read-only transaction has no id, and its snapshot never changes. Temporary tables are not in it.
        let txn = &running.statement.txn;
        let is_snapshot = txn.id().is_none() && txn.read_timestamp().is_some();
        let (planned, catalog) = (&running.statement.planned, &running.statement.catalog);
        let may_read_temporary = || {
            planned.uses.iter().any(|id| id.is_temporary())
                || (planned.runs_routines && catalog.schema_by_id(SchemaId::TEMPORARY).is_some())
        };
        running.is_reading() && (!is_snapshot || may_read_temporary())
    }

    /// `true` if a policy may have chosen its first rows by the role and the settings. It must read the others before
    /// those change.
    pub(crate) fn reads_under_policy(&self) -> bool {
        let PortalState::Running(running) = &self.state else { return false };
        let (planned, catalog) = (&running.statement.planned, &running.statement.catalog);
        let mut tables = planned.uses.iter().filter_map(|id| catalog.table(TableId(id.0)));
        running.has_computed_rows()
            && self.has_pending_reads()
            && tables.any(|table| table.notes.security.enabled)
    }

    /// Applies the end of the transaction. Returns `true` if the portal stays open.
    pub(crate) fn survives(&mut self, committed: bool) -> bool {
        self.unmoved = None;
        if committed && self.hold == Hold::IfCommitted {
            self.hold = Hold::Session;
            // It may stay for long, and must not hold off schema changes meanwhile.
            if let Some(running) = self.as_running() {
                running.reliance = None;
            }
        }
        self.hold == Hold::Session
    }

    pub(crate) fn as_running(&mut self) -> Option<&mut Running> {
        match &mut self.state {
            PortalState::Running(running) => Some(running),
            PortalState::New | PortalState::Done(_) | PortalState::Failed => None,
        }
    }

    /// `true` if the portal has outlived the transaction that created it.
    pub(crate) fn is_held_over(&self) -> bool {
        self.hold == Hold::Session
    }

    /// How the journal treats a fetch by the client.
    pub(crate) fn kind(&self) -> Kind {
        match self.state {
            // A retry would move the cursor back over rows that the client has got.
            _ if self.is_moved_by_routine() => Kind::Once(Lost::SessionState),
            // The answer does not depend on the open transaction.
            _ if self.is_held_over() => Kind::NoStep,
            PortalState::Done(_) | PortalState::Failed => Kind::NoStep,
            PortalState::New | PortalState::Running(_) => Kind::of(&self.plan.planned),
        }
    }

    /// Precedes a routine's fetch. A retry declares other cursors again, but must move a held one back.
    pub(crate) fn before_routine_moves(&mut self) {
        if let (PortalState::Running(running), Hold::Session) = (&self.state, self.hold) {
            self.unmoved.get_or_insert_with(|| Box::new(running.mark()));
        }
    }

    pub(crate) fn is_moved_by_routine(&self) -> bool {
        self.unmoved.is_some()
    }

    /// Takes back the moves of routines.
    pub(crate) fn rewind(&mut self) {
        if let (Some(position), PortalState::Running(running)) = (self.unmoved.take(), &mut self.state) {
            running.rewind(*position);
        }
    }

    /// `true` if the portal has started in the open transaction and has not finished.
    pub(crate) fn is_suspended(&self) -> bool {
        !self.is_held_over() && matches!(self.state, PortalState::Running(_))
    }
}

/// `true` if a statement may have more rows than the limit of an Execute message.
pub(crate) fn may_suspend(planned: &PlannedStatement, max_rows: u32) -> bool {
    match &planned.plan {
        StatementPlan::Query(_) | StatementPlan::Explain(_) => true,
        StatementPlan::PointInsert(insert) => matches!(
            &insert.action,
            ModifyAction::Insert { source: InsertSource::Rows(rows), .. } if rows.len() > max_rows as usize
        ),
        StatementPlan::Session(command) => matches!(
            **command,
            SessionStatement::Execute { .. }
                | SessionStatement::Fetch { is_move: false, .. }
                | SessionStatement::ShowAll
        ),
        _ => false,
    }
}

/// The portal that a statement leaves, once it has sent its first `max_rows` rows.
#[derive(Clone)]
pub(crate) struct Suspension {
    pub(crate) name: String,
    /// With 0 the statement only starts.
    pub(crate) max_rows: u32,
    pub(crate) prepared: Arc<Prepared>,
    /// The number that Bind has given it.
    pub(crate) serial: u64,
}

impl Suspension {
    /// The portal of the `call`, with the rows that it has yet to send.
    pub(crate) fn portal(&self, call: &Call, running: Running) -> Portal {
        let portal = Portal::running(self.prepared.clone(), call.plan.clone(), running, Hold::Transaction);
        Portal { rows: call.rows.clone(), serial: self.serial, ..portal }
    }

    /// The portal of a command that has computed these rows.
    pub(crate) fn listing(&self, call: &Call, rows: Vec<Vec<Datum>>) -> Portal {
        let state = PortalState::Done(command_tag(&call.plan.planned.tag, 0, 0));
        let portal = Portal::new(self.prepared.clone(), call.plan.clone(), Vec::new(), call.rows.clone());
        Portal { state, unsent: rows.into(), serial: self.serial, ..portal }
    }
}
