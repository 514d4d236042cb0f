//! Requests that wait at their leader for a fetch (docs/decisions/0116).
//!
//! A request whose step misses is kept unchanged, and runs again from its start when the fetch has ended. It keeps the
//! locks that it has got, like a request whose duplicate arrives.
//!
//! Invariant: the later requests of its transaction wait behind it. A `Rollback` that overtook a request for locks
//! would leave those locks behind.

use meridian_types::{Key, TxnId};

use crate::fetch::{FetchId, Fetched, Missed, Values};
use crate::leader::{Leader, Work};
use crate::load_files::FileStep;
use crate::replica::{Replica, Step};
use crate::{ReadMode, ReadOp, Request, RequestId, ShardError};

/// The most fetches for one request. A cache may be too small for all that the request reads, so each caller has an
/// answer that needs no read.
const FETCHES_MAX: u32 = 6;

#[derive(Debug)]
pub(crate) struct Deferred {
    pub(crate) id: RequestId,
    request: Request,
    /// `None` if the request waits only for an earlier one of its transaction, or its fetch has ended.
    fetch: Option<FetchId>,
    fetches: u32,
}

impl Request {
    /// The first key that a read asks for.
    pub fn first_key_read(&self) -> Option<Key> {
        let Request::Read { ops, .. } = self else { return None };
        match ops.first()? {
            ReadOp::Get(key) => Some(key.clone()),
            op => op.span().map(|span| span.start.clone()),
        }
    }

    /// The transaction whose other requests this one must not overtake.
    pub fn transaction(&self) -> Option<TxnId> {
        match self {
            Request::Read { mode: ReadMode::Locking { txn, .. }, .. }
            | Request::Stage { txn, .. }
            | Request::Hide { txn, .. }
            | Request::OpenMark { txn, .. }
            | Request::HideFile { txn, .. }
            | Request::Withdraw { txn, .. }
            | Request::Commit { txn, .. }
            | Request::Prepare { txn, .. }
            | Request::Decide { txn, .. }
            | Request::EndReads { txn }
            | Request::Hold { txn, .. } => Some(txn.id),
            Request::Resolve { id, .. }
            | Request::Rollback { id }
            | Request::CancelWaits { id }
            | Request::QueryOutcome { id, .. }
            | Request::Release { id, .. } => Some(*id),
            _ => None,
        }
    }
}

impl From<Work> for Request {
    fn from(work: Work) -> Request {
        match work {
            Work::Read { txn, mode, wait, ops, below_layer } => {
                Request::Read { mode: ReadMode::Locking { txn, mode, wait, below_layer }, ops }
            }
            Work::Stage { txn, chunk, lock, writes, by_keys } => {
                Request::Stage { txn, chunk, lock, writes, by_keys }
            }
            Work::Hide { txn, chunk, layer, writes, into_void } => {
                Request::Hide { txn, chunk, layer, writes, into_void }
            }
            Work::File { txn, chunk, keys, step: FileStep::Open { layer } } => {
                Request::OpenMark { txn, chunk, layer, keys }
            }
            Work::File { txn, chunk, keys, step: FileStep::Hide { mark, file } } => {
                Request::HideFile { txn, chunk, mark, keys, file }
            }
            Work::Commit { txn, writes, staged_chunks, max_ts, since, reads } => {
                Request::Commit { txn, writes, staged_chunks, max_ts, since, reads }
            }
            Work::Prepare {
                txn,
                writes,
                staged_chunks,
                coordinator,
                max_ts,
                since,
                participants,
                reads,
                is_prompt,
                is_exact,
            } => Request::Prepare {
                txn,
                writes,
                staged_chunks,
                coordinator,
                max_ts,
                since,
                participants,
                reads,
                is_prompt,
                is_exact,
            },
            Work::Decide { txn, writes, staged_chunks, window, reads, participants } => {
                Request::Decide { txn, writes, staged_chunks, window, participants, reads }
            }
        }
    }
}

impl Step<'_> {
    /// The number of fetches after which a request runs in this step.
    pub(crate) fn fetches_of(&self, id: RequestId) -> u32 {
        self.resumed.filter(|(resumed, _)| *resumed == id).map_or(0, |(_, fetches)| fetches)
    }

    /// False once a request must do without the data that it misses.
    pub(crate) fn may_fetch(&self, id: RequestId) -> bool {
        self.fetches_of(id) < FETCHES_MAX
    }
}

impl Leader {
    /// True if an earlier request of the same transaction waits for a fetch.
    pub(crate) fn is_behind_fetch(&self, request: &Request) -> bool {
        !self.deferred.is_empty()
            && request.transaction().is_some_and(|txn| {
                self.deferred.iter().any(|earlier| earlier.request.transaction() == Some(txn))
            })
    }
}

impl Replica {
    /// Keeps a request until the reads that it missed are in memory. After too many fetches it is refused as overload,
    /// which says nothing about its transaction.
    pub(crate) fn await_fetch(&mut self, id: RequestId, request: Request, missed: Missed, cx: &mut Step<'_>) {
        if !cx.may_fetch(id) || self.leader_mut().deferred.len() >= self.config.waiters_max {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        let (fetch, fetches) = (Some(self.fetches.ask(missed, cx)), cx.fetches_of(id) + 1);
        self.leader_mut().deferred.push(Deferred { id, request, fetch, fetches });
    }

    /// Keeps a request behind a deferred one of its transaction.
    pub(crate) fn queue_behind_fetch(&mut self, id: RequestId, request: Request, cx: &mut Step<'_>) {
        if self.leader_mut().deferred.len() >= 2 * self.config.waiters_max {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        self.leader_mut().deferred.push(Deferred { id, request, fetch: None, fetches: cx.fetches_of(id) });
    }

    /// Handles [`crate::Input::Fetched`].
    pub(crate) fn fetched(&mut self, fetched: Fetched, cx: &mut Step<'_>) {
        let mut deferred = self.leader.iter_mut().flat_map(|leader| &mut leader.deferred);
        match deferred.find(|deferred| deferred.fetch == Some(fetched.id)) {
            Some(deferred) => {
                deferred.fetch = None;
                let (id, txn) = (deferred.id, deferred.request.transaction());
                match fetched.values {
                    Ok(Values::Survey(survey)) => {
                        if let Some(state) = txn.and_then(|txn| self.leader_mut().txns.get_mut(&txn)) {
                            state.survey = Some(survey);
                        }
                        self.resume_deferred(cx);
                    }
                    Ok(_) => self.resume_deferred(cx),
                    Err(error) => {
                        cx.reply(id, Err(error));
                        self.cancel_deferred(id, cx);
                    }
                }
            }
            None => self.fetches.arrive(fetched),
        }
    }

    /// Drops a deferred request whose client has given up.
    pub(crate) fn cancel_deferred(&mut self, id: RequestId, cx: &mut Step<'_>) {
        let Some(leader) = self.leader.as_mut() else { return };
        if let Some(place) = leader.deferred.iter().position(|deferred| deferred.id == id) {
            leader.deferred.remove(place);
            self.resume_deferred(cx);
        }
    }

    /// Runs the requests that have no fetch under way. The list is built anew in its order, so a request finds those
    /// before it that still wait.
    fn resume_deferred(&mut self, cx: &mut Step<'_>) {
        for deferred in std::mem::take(&mut self.leader_mut().deferred) {
            if deferred.fetch.is_some() {
                self.leader_mut().deferred.push(deferred);
                continue;
            }
            cx.resumed = Some((deferred.id, deferred.fetches));
            self.check_and_dispatch(deferred.id, deferred.request, deferred.fetches > 0, cx);
        }
        cx.resumed = None;
    }
}
