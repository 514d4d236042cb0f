//! The journal records a transaction's steps, so that a retry can replay them.
//!
//! A step is a statement with its parameters, the seed of its volatile functions, and a digest of its answer.
//! Savepoints, SET and fetches are steps too. The journal lives in memory and holds at most `transparent_retry_limit`
//! bytes, plus COPY data up to `copy_retry_limit`. A transaction that exceeds either continues, but cannot be replayed.
//!
//! A lone statement is a journal of one. Its answer is digested only if it may leave before the commit; otherwise a
//! retry withdraws it.
//!
//! Invariant: between two requests the journal holds everything that the transaction has done, or `lost` gives the
//! reason.

use std::ops::Range;
use std::sync::Arc;

use meridian_datum::{Datum, SqlError, SqlState};
use meridian_exec::is_retry;
use meridian_services::advisory::LockCounts;
use meridian_services::copied::Copied;
use meridian_services::sequences::Drawn;
use meridian_services::settings::SettingsMark;
use smallvec::SmallVec;

use crate::api::RowDescription;
use crate::cache::CachedPlan;
use crate::run::portal::Suspension;
use crate::volatile::Seed;

/// Estimated size of a step without its text and parameters.
const STEP_BYTES: usize = 256;
/// Estimated size of a parsed and planned statement, as a multiple of its text.
pub(crate) const PLAN_BYTES_PER_TEXT_BYTE: usize = 16;

/// A statement with its parameters and result formats.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) plan: Arc<CachedPlan>,
    pub(crate) params: Vec<Datum>,
    pub(crate) rows: Option<Arc<RowDescription>>,
    /// RowDescription is sent, as in simple queries.
    pub(crate) describes: bool,
    /// The client's text, if the plan is that of its template.
    pub(crate) literal: Option<Arc<str>>,
    /// Set if the client asks for only some rows.
    pub(crate) suspends: Option<Box<Suspension>>,
}

/// All that the protocol asks of a transaction.
#[derive(Clone)]
pub(crate) enum Request {
    /// Starts a statement.
    Run(Call),
    /// Fetches more rows from a portal; 0 means all.
    Fetch {
        portal: String,
        max_rows: u32,
    },
    /// Feeds the running COPY.
    CopyData(Vec<u8>),
    CopyDone,
    /// Runs the statements of the query string from index `first` to the end of their transaction, which it `begins`.
    Script {
        first: usize,
        begins: bool,
    },
    /// Calls the login triggers, and commits.
    Login,
    Commit,
}

pub(crate) struct Step {
    pub(crate) request: Request,
    /// The client's text, for `current_query()`.
    pub(crate) query: Arc<str>,
    /// The client's data for COPY FROM STDIN. The answer then leaves out CopyInResponse.
    pub(crate) data: Option<Copied>,
    /// `None` for the lone statement of a query string, which is never replayed.
    pub(crate) seed: Option<Seed>,
    /// The sequence values that the step has drawn.
    pub(crate) drawn: Vec<Drawn>,
    /// The session's advisory locks after an interrupted step, which a replay skips.
    pub(crate) locks: Option<LockCounts>,
    /// The number of portals that had been created before the step.
    pub(crate) portals: u64,
    /// The portals that messages of the protocol have closed between this step and the next.
    pub(crate) closed: Vec<String>,
    /// The digest of the step's answer; `None` for a lone statement whose commit is expected at once.
    pub(crate) answer: Option<u64>,
    pub(crate) ending: Ending,
    /// The settings of a [loose read](super::Txn::is_loose_read), as of its first answer. `None` for other steps.
    pub(crate) loose_under: Option<SettingsMark>,
}

/// How a step ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ending {
    Done,
    /// An error that depends on the data. A replay must meet it again.
    Failed,
    /// An error that does not depend on the data, such as a timeout. A replay skips the step.
    Interrupted,
    /// A COPY waits for more data. Its next message starts it again after a retry.
    AwaitsData,
}

impl Ending {
    pub(crate) fn of<T>(result: &Result<T, SqlError>) -> Ending {
        match result {
            Ok(_) => Ending::Done,
            Err(e) if is_transient(e) => Ending::Interrupted,
            Err(_) => Ending::Failed,
        }
    }
}

/// `true` for an error that says nothing about the data: a conflict, a timeout or a lost connection.
pub(crate) fn is_transient(e: &SqlError) -> bool {
    const TRANSIENT: [SqlState; 4] = [
        SqlState::QUERY_CANCELED,
        SqlState::LOCK_NOT_AVAILABLE,
        SqlState::CANNOT_CONNECT_NOW,
        SqlState::CONNECTION_FAILURE,
    ];
    is_retry(e) || TRANSIENT.contains(&e.state)
}

/// The reason why a transaction cannot be replayed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lost {
    /// No journal was started. A lone statement restarts from scratch instead.
    NoBlock,
    /// `transparent_retries` is off.
    Off,
    /// The journal has exceeded `transparent_retry_limit`.
    TooLong,
    /// The block is read-only, and a snapshot never conflicts.
    Snapshot,
    /// It writes under an imported snapshot.
    Imported,
    /// It has used another server, or consumed the changes of a slot.
    Outside,
    /// A schema change has begun that a rollback does not stop.
    SchemaChange,
    /// A statement has changed the cluster, which a rollback does not undo.
    ClusterChange,
    /// A statement has released an advisory lock from before the transaction.
    SessionLock,
    /// A routine or a suspended FETCH has changed prepared statements or held cursors in a way that no retry takes back.
    SessionState,
    /// The arguments of an EXECUTE have called a user-defined function or one with effects, which is not recorded.
    Arguments,
    /// PREPARE or DEALLOCATE has followed a routine's EXECUTE, whose replay might find another statement.
    Prepared,
    /// A parameter may have the type or the oid of an object that the transaction has created.
    NewObject,
    /// COPY data has exceeded `copy_retry_limit` or the node's budget.
    CopyTooLong,
    /// A statement has drawn more sequence values than it remembers, and a later one has drawn too.
    ManyValues,
    /// A statement failed before it ran, so its error is not recorded.
    Refused,
    /// An interrupted step, which a replay would skip, may have had an effect that ROLLBACK TO has left.
    Unfinished,
    /// The statement that met the conflict had already sent a part of its answer.
    Sent,
    /// A replayed step has answered differently.
    Changed,
    /// A schema change has passed over one of its answered writes.
    PassedOver,
    /// The node's lease has lapsed since the transaction took its id.
    LapsedId,
    /// A retry was cancelled, failed or ran out of attempts.
    Interrupted,
}

impl Lost {
    fn why(self) -> &'static str {
        match self {
            Lost::NoBlock => "It is no transaction block.",
            Lost::Off => "Transparent retries are off.",
            Lost::TooLong => "It is too long to be run again unnoticed (transparent_retry_limit).",
            Lost::Imported => {
                "It has imported its snapshot, so a second attempt would meet the same conflict."
            }
            Lost::Outside => "It has used dblink or changed a replication slot, which must not happen twice.",
            Lost::LapsedId => "Snapshots of other sessions may have called its id finished.",
            Lost::Snapshot => "It is read-only and therefore not run again unnoticed.",
            Lost::SchemaChange => {
                "It has begun a schema change of its own and is therefore not run again unnoticed."
            }
            Lost::ClusterChange => "It changes the cluster and is therefore not run again unnoticed.",
            Lost::SessionLock => {
                "It has released an advisory lock of the session and is therefore not run again unnoticed."
            }
            Lost::SessionState => {
                "A routine or a FETCH has changed the session beyond what a retry can take back."
            }
            Lost::Arguments => {
                "An argument of EXECUTE has called a function, so it is not run again unnoticed."
            }
            Lost::Prepared => "It has prepared or deallocated a statement after a routine has executed one.",
            Lost::NewObject => "A parameter may name an object that it has created.",
            Lost::CopyTooLong => {
                "It copies in more data than is kept to run it again unnoticed (copy_retry_limit)."
            }
            Lost::ManyValues => "A statement has drawn more sequence values than are kept for a retry.",
            Lost::Refused => "A statement was refused in it; it is therefore not run again unnoticed.",
            Lost::Unfinished => {
                "An interrupted statement may have moved a cursor or a large object, or set a sequence."
            }
            Lost::Sent => "A part of the statement's answer had been sent.",
            Lost::PassedOver => {
                "A schema change could not wait for this transaction, which had written its table."
            }
            Lost::Changed => "Run again, it would have answered differently than before.",
            Lost::Interrupted => "It was interrupted while it was run again.",
        }
    }

    /// Adds this reason to the detail of a conflict. Other errors pass unchanged.
    pub(crate) fn explain(self, conflict: SqlError) -> SqlError {
        if self == Lost::NoBlock || !is_retry(&conflict) {
            return conflict;
        }
        let detail = match &conflict.detail {
            Some(reason) => format!("{reason} {}", self.why()),
            None => self.why().to_owned(),
        };
        conflict.with_detail(detail)
    }
}

#[derive(Default)]
pub(crate) struct Journal {
    steps: SmallVec<[Step; 1]>,
    bytes: usize,
    /// Bytes of COPY data, which `bytes` leaves out.
    copied: usize,
    lost: Option<Lost>,
    /// The position in the sink of the answer of a lone statement, which is then the only step.
    lone: Option<Range<u64>>,
}

impl Journal {
    /// A journal that is lost from the start.
    pub(crate) fn none(why: Lost) -> Journal {
        Journal { steps: SmallVec::new(), bytes: 0, copied: 0, lost: Some(why), lone: None }
    }

    /// Adds a step, unless the journal is lost or would be greater than `limit` bytes.
    pub(crate) fn push(&mut self, step: Step, limit: usize) {
        if self.lost.is_some() {
            return;
        }
        self.bytes += step.bytes();
        if self.bytes > limit {
            return self.lose(Lost::TooLong);
        }
        self.steps.push(step);
    }

    /// Drops the steps and stops recording. The first reason is kept.
    pub(crate) fn lose(&mut self, why: Lost) {
        if self.lost.is_none() {
            *self = Journal::none(why);
        }
    }

    pub(crate) fn lost(&self) -> Option<Lost> {
        self.lost
    }

    /// Like [`Self::lost`], for a replay ahead of a request that `has_drawn` sequence values.
    ///
    /// A step draws the values anew that it has not remembered. They would come after those that later steps keep.
    pub(crate) fn lost_before(&self, has_drawn: bool) -> Option<Lost> {
        let is_whole = |step: &&Step| step.drawn.len() < Drawn::REMEMBERED_MAX;
        // The values of a running COPY are those of the request.
        let ended = self.steps().iter().filter(|step| step.ending != Ending::AwaitsData);
        let mut rest = ended.skip_while(is_whole);
        let is_reordered = rest.next().is_some() && (has_drawn || rest.any(|step| !step.drawn.is_empty()));
        self.lost.or(is_reordered.then_some(Lost::ManyValues))
    }

    /// The steps whose answers a retry must repeat.
    pub(crate) fn steps(&self) -> &[Step] {
        if self.lone.is_some() { &[] } else { &self.steps }
    }

    /// Records the first statement of an implicit transaction, with the position of its answer.
    pub(crate) fn push_lone(&mut self, step: Step, output: Range<u64>) {
        if self.lost == Some(Lost::NoBlock) {
            self.steps.clear();
            self.steps.push(step);
            self.lone = Some(output);
        }
    }

    /// The position of the lone statement's answer.
    pub(crate) fn lone_output(&self) -> Option<Range<u64>> {
        self.lone.clone()
    }

    pub(crate) fn take_lone(&mut self) -> Option<Step> {
        self.lone.take().and_then(|_| self.steps.pop())
    }

    /// The step of the running COPY.
    pub(crate) fn open_copy(&mut self) -> Option<&mut Step> {
        self.steps.last_mut().filter(|step| step.ending == Ending::AwaitsData)
    }

    /// Keeps data of the running COPY, unless the transaction would then have more than `limit` bytes of it.
    pub(crate) fn add_data(&mut self, bytes: &[u8], limit: usize) {
        let copied = self.copied;
        let Some(data) = self.open_copy().and_then(|step| step.data.as_mut()) else { return };
        let earlier = copied - data.bytes();
        match data.push(bytes, limit.saturating_sub(earlier)) {
            true => self.copied = earlier + data.bytes(),
            false => self.lose(Lost::CopyTooLong),
        }
    }

    /// Keeps the sequence values of a COPY that is about to end. They count as its data.
    pub(crate) fn add_drawn(&mut self, mut drawn: Vec<Drawn>) {
        let Some(step) = self.open_copy() else { return };
        let bytes = drawn.len() * Drawn::CHARGE;
        drawn.iter_mut().for_each(Drawn::show);
        step.drawn = drawn;
        self.copied += bytes;
    }

    /// Ends the step of the running COPY.
    pub(crate) fn end_copy(&mut self, answer: Option<u64>, ending: Ending) {
        if let Some(step) = self.open_copy() {
            (step.answer, step.ending) = (answer, ending);
        }
    }

    /// Records that the protocol has closed a portal. A replay that left it open would compute its other rows.
    pub(crate) fn add_closed(&mut self, portal: &str) {
        if let Some(step) = self.steps.last_mut() {
            step.closed.push(portal.to_owned());
            self.bytes += size_of::<String>() + portal.len();
        }
    }

    /// The size of the steps with their data.
    pub(crate) fn held_bytes(&self) -> usize {
        self.bytes + self.copied
    }

    /// `true` if the last step ended with an error.
    pub(crate) fn ends_in_failure(&self) -> bool {
        self.steps.last().is_some_and(|step| matches!(step.ending, Ending::Failed | Ending::Interrupted))
    }
}

impl Step {
    fn bytes(&self) -> usize {
        let held = match &self.request {
            // The data of COPY has a limit of its own.
            Request::Run(call) => call.bytes(),
            Request::Fetch { portal, .. } => portal.len(),
            _ => 0,
        };
        STEP_BYTES + held + self.drawn.len() * Drawn::CHARGE
    }
}

impl Call {
    /// A statement whose columns the client knows, or does not ask for.
    pub(crate) fn new(plan: Arc<CachedPlan>, params: Vec<Datum>, rows: Option<Arc<RowDescription>>) -> Call {
        Call { plan, params, rows, describes: false, literal: None, suspends: None }
    }

    /// A statement of a query string.
    pub(crate) fn described(plan: Arc<CachedPlan>, params: Vec<Datum>) -> Call {
        let rows = plan.rows.clone();
        Call { describes: true, ..Call::new(plan, params, rows) }
    }

    fn bytes(&self) -> usize {
        // The plans of prepared statements are kept anyway.
        let plan = if self.describes { self.plan.text_bytes() * PLAN_BYTES_PER_TEXT_BYTE } else { 0 };
        plan + params_bytes(&self.params)
    }
}

fn params_bytes(params: &[Datum]) -> usize {
    params.iter().map(|p| size_of::<Datum>() + p.heap_size()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(bytes: usize) -> Step {
        let params = vec![Datum::from("x".repeat(bytes).as_str())];
        let request = Request::Run(Call::described(Arc::new(CachedPlan::empty()), params));
        Step {
            request,
            query: "".into(),
            data: None,
            seed: None,
            drawn: Vec::new(),
            locks: None,
            portals: 0,
            closed: Vec::new(),
            answer: None,
            ending: Ending::Done,
            loose_under: None,
        }
    }

    #[test]
    fn a_journal_beyond_its_limit_is_given_up() {
        let mut journal = Journal::default();
        journal.push(step(1000), 4000);
        journal.push(step(1000), 4000);
        assert_eq!((journal.steps().len(), journal.lost()), (2, None));
        journal.push(step(2000), 4000);
        assert_eq!((journal.steps().len(), journal.lost()), (0, Some(Lost::TooLong)));
        journal.push(step(1), 4000);
        journal.lose(Lost::Changed);
        assert!(journal.steps().is_empty(), "what is lost stays lost");
        assert_eq!(journal.lost(), Some(Lost::TooLong), "for the first reason");
    }
}
