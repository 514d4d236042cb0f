//! A portal: a statement with its parameters, on its way through its rows. Cursors are portals, too.

use std::borrow::Cow;
use std::sync::Arc;

use meridian_catalog::{CursorPlace, TableId};
use meridian_datum::{Batch, Datum, SqlError};
use meridian_exec::{Execution, Statement};

use crate::api::{CommandTag, RowDescription};
use crate::cache::CachedPlan;
use crate::cursor::KeyColumns;
use crate::statements::Prepared;
use crate::step_kind::Kind;

/// Batches that a suspended statement is assumed to hold: the one being fetched, and those that its scan has read ahead.
const BATCHES_HELD: usize = 4;

/// A statement with its parameters.
pub(crate) struct Portal {
    pub(crate) prepared: Arc<Prepared>,
    pub(crate) plan: Arc<CachedPlan>,
    pub(crate) params: Vec<Datum>,
    /// Its result, in the formats asked for.
    pub(crate) rows: Option<Arc<RowDescription>>,
    pub(crate) state: PortalState,
    hold: Hold,
    /// Its number among the session's portals, which the first one to be kept gets; 0 before.
    pub(crate) born: u64,
}

/// How long a portal lives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Hold {
    /// Until its transaction ends.
    Transaction,
    /// It outlives its transaction if that commits.
    IfCommitted,
    /// Until it is closed.
    Session,
}

/// How far a portal is.
pub(crate) enum PortalState {
    New,
    /// Suspended: what still runs, rows fetched and not sent, the environment of the statement.
    Running(Box<Running>),
    Done(CommandTag),
    /// It has met an error, and a savepoint has kept its transaction.
    Failed,
}

pub(crate) struct Running {
    pub(crate) source: Source,
    pub(crate) statement: Arc<Statement>,
    pub(crate) pending: Option<Batch>,
    /// Rows that were fetched.
    pub(crate) passed: u64,
    /// Where its rows have their keys, for `WHERE CURRENT OF`.
    pub(crate) keys: Option<KeyColumns>,
    /// The key of the row on which it stands, as text.
    pub(crate) current: Option<Vec<Option<String>>>,
    /// The rows that FETCH has passed, while they are few enough to be kept for a FETCH BACKWARD.
    pub(crate) behind: Option<Vec<Batch>>,
    /// An estimate for the batches that suspended operators hold.
    pub(crate) batch_bytes: usize,
}

/// Where the rows of a portal come from.
pub(crate) enum Source {
    /// They are made as they are fetched.
    Execution(Execution),
    /// All were made at once, and are passed in either direction.
    Rows(crate::cursor::Rows),
    /// What was left was made before the transaction wrote.
    Kept(crate::cursor::Kept),
}

impl Running {
    pub(crate) fn new(source: Source, statement: Arc<Statement>, keys: Option<KeyColumns>) -> Self {
        Running {
            source,
            statement,
            pending: None,
            passed: 0,
            keys,
            current: None,
            behind: None,
            batch_bytes: 0,
        }
    }

    /// What the client sees of rows that it is given. The cursor stands on the last of them then.
    pub(crate) fn give<'r>(&mut self, rows: &'r Batch) -> Cow<'r, Batch> {
        let Some(keys) = &self.keys else { return Cow::Borrowed(rows) };
        if !rows.is_empty() {
            self.current = Some(keys.at(rows, rows.len() - 1, &self.statement));
        }
        Cow::Owned(keys.shown(rows))
    }

    /// The next rows; `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Batch>, SqlError> {
        if let Some(batch) = self.pending.take() {
            return Ok(Some(batch));
        }
        match &mut self.source {
            Source::Execution(execution) => {
                let rows = execution.next().await;
                execution.leave_place();
                self.batch_bytes = rows.iter().flatten().map(|batch| BATCHES_HELD * batch.heap_size()).sum();
                rows
            }
            Source::Rows(rows) => Ok(rows.rest()),
            Source::Kept(kept) => kept.next(),
        }
    }
}

impl Portal {
    /// A portal that is to run in the transaction at hand.
    pub(crate) fn new(
        prepared: Arc<Prepared>,
        plan: Arc<CachedPlan>,
        params: Vec<Datum>,
        rows: Option<Arc<RowDescription>>,
    ) -> Self {
        Portal { prepared, plan, params, rows, state: PortalState::New, hold: Hold::Transaction, born: 0 }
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
        Portal { prepared, plan, params: Vec::new(), rows, state, hold, born: 0 }
    }

    /// Whether it outlives its transaction, once that has committed.
    pub(crate) fn is_holdable(&self) -> bool {
        self.hold != Hold::Transaction
    }

    /// An estimate of its memory, without [`Portal::statement_bytes`].
    pub(crate) fn held_bytes(&self) -> usize {
        let PortalState::Running(running) = &self.state else {
            return self.params.iter().map(Datum::heap_size).sum();
        };
        running.batch_bytes
    }

    /// The bytes on the account of its statement.
    pub(crate) fn statement_bytes(&self) -> usize {
        let PortalState::Running(running) = &self.state else { return 0 };
        running.statement.memory.used()
    }

    /// Where it stands.
    pub(crate) fn place(&self) -> CursorPlace {
        let PortalState::Running(running) = &self.state else { return CursorPlace::Nowhere };
        match (&running.keys, &running.current) {
            (Some(keys), Some(key)) => CursorPlace::Row { table: keys.table, key: key.clone() },
            (Some(_), None) => CursorPlace::Nowhere,
            (None, _) => CursorPlace::OtherRow,
        }
    }

    /// Whether its rows can be fetched in either direction.
    pub(crate) fn is_scrollable(&self) -> bool {
        matches!(&self.state, PortalState::Running(running) if matches!(running.source, Source::Rows(_)))
    }

    /// Whether its transaction holds its tables: until it is closed, where it was declared.
    pub(crate) fn uses(&self, table: TableId) -> bool {
        let is_open = match self.state {
            PortalState::Running(_) => true,
            PortalState::Done(_) | PortalState::Failed => self.prepared.from_sql,
            PortalState::New => false,
        };
        is_open && !self.outlives() && self.plan.planned.uses.contains(&table.into())
    }

    /// It is not to be fetched from any more.
    pub(crate) fn fail(&mut self) {
        self.state = PortalState::Failed;
    }

    /// Whether it has failed.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.state, PortalState::Failed)
    }

    /// Whether its rows are yet to be read, by the transaction that may come to write.
    pub(crate) fn reads_on(&self) -> bool {
        let PortalState::Running(running) = &self.state else { return false };
        // A read-only transaction has no id. Its snapshot stays as it is, and nothing is written over it.
        let txn = &running.statement.txn;
        let is_snapshot = txn.id().is_none() && txn.read_timestamp().is_some();
        matches!(running.source, Source::Execution(_)) && !is_snapshot
    }

    /// Its transaction ends; says whether it stays.
    pub(crate) fn survives(&mut self, committed: bool) -> bool {
        if committed && self.hold == Hold::IfCommitted {
            self.hold = Hold::Session;
        }
        self.hold == Hold::Session
    }

    /// What runs; `None` where nothing does any more, or yet.
    pub(crate) fn as_running(&mut self) -> Option<&mut Running> {
        match &mut self.state {
            PortalState::Running(running) => Some(running),
            PortalState::New | PortalState::Done(_) | PortalState::Failed => None,
        }
    }

    /// It has no more rows.
    pub(crate) fn end(&mut self) {
        self.state = PortalState::Done(CommandTag::Select(0));
    }

    /// Whether it has outlived the transaction that made it.
    pub(crate) fn outlives(&self) -> bool {
        self.hold == Hold::Session
    }

    /// Whether what it answers may still depend on its transaction. A portal at its end answers that it is.
    pub(crate) fn reads(&self) -> bool {
        !self.outlives() && !matches!(self.state, PortalState::Done(_) | PortalState::Failed)
    }

    /// What its statement means for the journal.
    pub(crate) fn kind(&self) -> Kind {
        Kind::of(&self.plan.planned)
    }

    /// Whether it has begun to run in its transaction and is not at its end.
    pub(crate) fn is_midway(&self) -> bool {
        !self.outlives() && matches!(self.state, PortalState::Running(_))
    }

    /// What the portal is made of; `None` once it runs.
    pub(crate) fn unopened(&self) -> Option<Unopened> {
        matches!(self.state, PortalState::New).then(|| Unopened {
            prepared: self.prepared.clone(),
            plan: self.plan.clone(),
            params: self.params.clone(),
            rows: self.rows.clone(),
        })
    }
}

/// A portal before it runs, from which it can be made any number of times.
#[derive(Clone)]
pub(crate) struct Unopened {
    prepared: Arc<Prepared>,
    plan: Arc<CachedPlan>,
    params: Vec<Datum>,
    rows: Option<Arc<RowDescription>>,
}

impl Unopened {
    pub(crate) fn params(&self) -> &[Datum] {
        &self.params
    }

    /// The portal.
    pub(crate) fn open(&self) -> Portal {
        let Unopened { prepared, plan, params, rows } = self.clone();
        Portal::new(prepared, plan, params, rows)
    }
}
