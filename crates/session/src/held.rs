//! Charges the node for the memory that a session keeps between statements.

use std::sync::Arc;

use meridian_datum::SqlError;
use meridian_exec::admission::SessionAccount;
use meridian_exec::{CancelHandle, Holding, Supervisor};
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_services::Services;

use crate::session::Session;
use crate::temporary::Temporaries;

/// A session's two accounts with the node's memory.
pub(crate) struct SessionMemory {
    /// Counts the allocations of the running request.
    pub(crate) supervisor: Arc<Supervisor>,
    /// The bytes kept between statements, other than writes: see [`Session::note_held`].
    held: Holding,
    /// The generation of the role's limits that the session's settings show.
    pub(crate) shown_limits: u64,
}

impl SessionMemory {
    pub(crate) fn new(shared: &Services, cancel: CancelHandle, account: Arc<SessionAccount>) -> Self {
        let supervisor = Supervisor::new(cancel, shared.server.memory.clone(), account);
        SessionMemory { held: supervisor.holding(), supervisor, shown_limits: 0 }
    }
}

impl Session {
    /// Counts pending writes, the journal, temporary tables, prepared statements and portals. Returns their size.
    pub(crate) fn note_held(&self) -> usize {
        // The count of an open transaction includes the temporary tables.
        let writes = match &self.txn.attempt.kv {
            Some(kv) => kv.held_bytes(),
            None => self.temporary.as_ref().map_or(0, Temporaries::bytes),
        };
        let portals: usize = self.portals.all().map(|(_, portal)| portal.held_bytes()).sum();
        let others = self.txn.journal.held_bytes() + portals + self.statements.bytes();
        self.client.memory.supervisor.writes().set(writes);
        self.client.memory.held.set(others);
        writes + others
    }

    /// Fails if the node is short of memory and this session already holds much, or if its role is over its limit.
    pub(crate) fn check_held(&self) -> Result<(), SqlError> {
        // The rows of cursors are already charged through their statements.
        let rows: usize = self.portals.all().map(|(_, portal)| portal.statement_bytes()).sum();
        self.client.shared.server.memory.check(self.note_held() + rows, 0)?;
        self.client.memory.supervisor.account().role().check_memory(0)
    }

    /// Asks if the node has room for a statement. Commands that free memory, such as ROLLBACK, CLOSE and DROP, always
    /// run.
    pub(crate) fn check_room(&self, planned: &PlannedStatement) -> Result<(), SqlError> {
        let Some(keeps_more) = keeps_more(planned) else { return Ok(()) };
        if keeps_more {
            self.check_held()?;
        }
        self.client.memory.supervisor.check_session()
    }
}

/// `true` if the session may hold more memory after the statement; `None` if the statement always runs.
fn keeps_more(planned: &PlannedStatement) -> Option<bool> {
    Some(match &planned.plan {
        StatementPlan::Ddl(_) => return None,
        StatementPlan::Session(command) => match command.as_ref() {
            SessionStatement::Declare { .. }
            | SessionStatement::Prepare { .. }
            | SessionStatement::Copy(_) => true,
            SessionStatement::Set { .. }
            | SessionStatement::Savepoint { .. }
            | SessionStatement::Do { .. }
            | SessionStatement::Call { .. } => false,
            _ => return None,
        },
        _ => !planned.is_read_only,
    })
}
