//! The journal records a transaction's steps, so that a retry can replay them.
//!
//! A step is a statement with its parameters, the seed of its volatile functions, and a digest of its answer.
//! Savepoints, SET and fetches are steps too. The journal lives in memory and holds at most `transparent_retry_limit`
//! bytes, plus COPY data up to `copy_retry_limit`. A transaction that exceeds either continues, but cannot be replayed.
//!
//! Invariant: either `steps` holds everything that the transaction has done, or it is empty and `lost` gives the
//! reason.

use std::ops::Range;
use std::sync::Arc;

use meridian_datum::{Datum, SqlError, SqlState};
use meridian_exec::is_retry;
use meridian_services::copied::Copied;
use meridian_services::sequences::Drawn;

use crate::api::RowDescription;
use crate::cache::CachedPlan;
use crate::portal::Unopened;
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
}

pub(crate) enum Action {
    /// Runs a statement to its end.
    Run(Call),
    /// Fetches rows from a portal. The first fetch `opens` it, unless DECLARE did.
    Fetch { portal: String, max_rows: u32, opens: Option<Unopened> },
    /// COPY FROM STDIN with the client's data. The digest leaves out CopyInResponse.
    Copy { call: Call, data: Copied },
}

/// How a step ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ending {
    Done,
    /// An error that depends on the data. A replay must meet it again.
    Failed,
    /// An error that does not depend on the data, such as a timeout. A replay skips the step.
    Interrupted,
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

pub(crate) struct Step {
    pub(crate) action: Action,
    pub(crate) seed: Seed,
    /// The sequence values that the step has drawn.
    pub(crate) drawn: Vec<Drawn>,
    /// Digest of the step's answer.
    pub(crate) answer: u64,
    pub(crate) ending: Ending,
}

/// The first Execute of an implicit transaction. Most transactions have no second one, so its answer is not digested.
pub(crate) struct LoneStep {
    pub(crate) request: LoneRequest,
    pub(crate) seed: Seed,
    pub(crate) drawn: Vec<Drawn>,
    /// The position of its answer in the sink.
    pub(crate) output: Range<u64>,
}

/// The actions that can begin an implicit transaction of the extended protocol.
pub(crate) enum LoneRequest {
    Run(Call),
    Fetch { portal: String, max_rows: u32, opens: Unopened },
}

impl LoneRequest {
    pub(crate) fn plan(&self) -> &Arc<CachedPlan> {
        match self {
            LoneRequest::Run(call) => &call.plan,
            LoneRequest::Fetch { opens, .. } => opens.plan(),
        }
    }
}

impl From<LoneRequest> for Action {
    fn from(request: LoneRequest) -> Action {
        match request {
            LoneRequest::Run(call) => Action::Run(call),
            LoneRequest::Fetch { portal, max_rows, opens } => {
                Action::Fetch { portal, max_rows, opens: Some(opens) }
            }
        }
    }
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
    /// A statement has taken or released session-level advisory locks, which a rollback does not undo.
    SessionLock,
    /// The arguments of an EXECUTE have called a user-defined function, which is not recorded.
    Arguments,
    /// COPY data has exceeded `copy_retry_limit` or the node's budget.
    CopyTooLong,
    /// A statement failed before it ran, so its error is not recorded.
    Refused,
    /// The statement that met the conflict had already sent a part of its answer.
    Sent,
    /// A replayed step has answered differently.
    Changed,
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
            Lost::Outside => "It has used dblink or consumed changes of a slot, which must not happen twice.",
            Lost::Snapshot => "It is read-only and therefore not run again unnoticed.",
            Lost::SchemaChange => {
                "It has begun a schema change of its own and is therefore not run again unnoticed."
            }
            Lost::ClusterChange => "It changes the cluster and is therefore not run again unnoticed.",
            Lost::SessionLock => {
                "It has changed advisory locks of the session and is therefore not run again unnoticed."
            }
            Lost::Arguments => {
                "An argument of EXECUTE has called a function, so it is not run again unnoticed."
            }
            Lost::CopyTooLong => {
                "It copies in more data than is kept to run it again unnoticed (copy_retry_limit)."
            }
            Lost::Refused => "A statement was refused in it; it is therefore not run again unnoticed.",
            Lost::Sent => "A part of the statement's answer had been sent.",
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
    steps: Vec<Step>,
    bytes: usize,
    /// Bytes of COPY data, which `bytes` leaves out.
    copied: usize,
    lost: Option<Lost>,
    /// The only step so far of an implicit transaction that waits for Sync.
    pub(crate) lone: Option<LoneStep>,
}

impl Journal {
    /// A journal that is lost from the start.
    pub(crate) fn none(why: Lost) -> Journal {
        Journal { steps: Vec::new(), bytes: 0, copied: 0, lost: Some(why), lone: None }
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
        if let Action::Copy { data, .. } = &step.action {
            self.copied += data.bytes();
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

    pub(crate) fn steps(&self) -> &[Step] {
        &self.steps
    }

    /// Bytes of COPY data that are kept.
    pub(crate) fn copied_bytes(&self) -> usize {
        self.copied
    }

    /// The size of the steps with their data.
    pub(crate) fn held_bytes(&self) -> usize {
        self.bytes + self.copied
    }

    /// `true` if the last step ended with an error.
    pub(crate) fn ends_in_failure(&self) -> bool {
        self.steps.last().is_some_and(|step| step.ending != Ending::Done)
    }
}

impl Step {
    fn bytes(&self) -> usize {
        let held = match &self.action {
            // The data has a limit of its own.
            Action::Run(call) | Action::Copy { call, .. } => call.bytes(),
            Action::Fetch { portal, opens, .. } => {
                portal.len() + opens.as_ref().map_or(0, |p| params_bytes(p.params()))
            }
        };
        STEP_BYTES + held + self.drawn.len() * size_of::<Drawn>()
    }
}

impl Call {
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
    use meridian_datum::SecretKey;

    use super::*;

    fn step(bytes: usize) -> Step {
        let params = vec![Datum::from("x".repeat(bytes).as_str())];
        let call = Call { plan: Arc::new(CachedPlan::empty()), params, rows: None, describes: true };
        let seed = Seed { now: 0, random: 0, key: SecretKey([0; 8]), draws: Default::default() };
        Step { action: Action::Run(call), seed, drawn: Vec::new(), answer: 0, ending: Ending::Done }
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
