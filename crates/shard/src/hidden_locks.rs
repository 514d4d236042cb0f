//! Locks that the lock table does not list: the hidden versions of loads, and their chunks in flight.
//!
//! ```text
//!   a read --> meets a load: waits without new locks, so that the load can return to its rows
//!          --> takes its locks --> looks again, since a load may have come while it waited --> goes on
//! ```
//! Wound-wait decides as in the table: an older transaction ends the load, and a younger one waits for its end. A
//! key-share lock passes the versions of an UPDATE that keeps its keys. Only the leader that has hidden them knows those;
//! after a change of leader, the versions of a prepared load exclude every lock.
//!
//! A span is searched under the replica's lock only for a short way. A [`Survey`] reads the rest.

use std::collections::{BTreeMap, BTreeSet};

use meridian_locks::Ticket;
use meridian_mvcc::{hidden_in, marks_of};
use meridian_storage::{Reader, StorageError};
use meridian_tuning::tunable;
use meridian_types::{Key, Span, Timestamp, TxnId};

use crate::fetch::{Missed, Wanted};
use crate::leader::{Blocked, Leader, Phase, Work};
use crate::loads::Hiding;
use crate::marks::{Fate, Mark};
use crate::planted::Planted;
use crate::replica::{Replica, Step};
use crate::{AbortReason, LockMode, ReadOp, Registration, RequestId, ShardError, TxnRef, WaitPolicy};

tunable! {
    /// The versions of a span that are examined at once.
    const LOOKED_AT_MAX: usize = 512, small = 2;
}

/// A load that is in the way of a request, or may be.
pub(crate) struct Rival {
    load: TxnId,
    /// The first key that both want. A wider span if that key is not known.
    keys: Span,
}

/// The result of a search for hidden locks.
pub(crate) enum Found {
    Nothing,
    Lock(Rival),
    /// Some keys within the marks of this load are not in memory.
    Cold(Rival, Missed),
    /// Some spans reach far into the marks of this load.
    Far(Rival, Box<Survey>),
}

/// A search of long spans, outside the replica's lock.
///
/// Invariant: the transaction has locked the spans before. No load can hide a conflicting version in them, so an empty
/// result holds for as long as the registration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Survey {
    registration: Option<Registration>,
    /// The locks are key-share locks, so the result says nothing about updates.
    is_key_share: bool,
    locked: Vec<Span>,
    /// The parts of `locked` that are left to search.
    unread: Vec<Span>,
    /// The marks to look for.
    marks: BTreeSet<Timestamp>,
    /// The result: the key and the mark of a version there.
    found: Option<(Key, Timestamp)>,
}

impl Survey {
    /// Makes the search, and returns the survey with its result.
    pub(crate) fn read(&self, reader: &dyn Reader) -> Result<Survey, StorageError> {
        let (mut unread, mut found) = (self.unread.clone(), None);
        while found.is_none()
            && let Some(span) = unread.pop()
        {
            let page = hidden_in(reader, &span, LOOKED_AT_MAX.get())?;
            let mut versions = page.versions.into_iter().map(|(key, _, mark)| (key, mark));
            found = versions.find(|(_, mark)| self.marks.contains(mark));
            unread.extend(page.rest);
        }
        Ok(Survey { found, ..self.clone() })
    }
}

/// The search for one request.
struct Search<'a> {
    reader: &'a dyn Reader,
    /// The marks and the chunks in flight whose versions conflict with the request.
    marks: BTreeMap<Timestamp, &'a Mark>,
    chunks: Vec<&'a Hiding>,
    fences: Vec<&'a (Span, TxnId)>,
    survey: Option<&'a Survey>,
    /// A load that may be in the way.
    suspect: Option<Rival>,
    missed: Vec<Wanted>,
    /// The spans that were too long, and their parts that no survey has cleared.
    long: Vec<Span>,
    unread: Vec<Span>,
}

impl Search<'_> {
    /// The rival behind a version, if its mark conflicts with the request.
    fn rival(&self, key: &Key, mark: Timestamp) -> Option<Rival> {
        self.marks.get(&mark).map(|mark| Rival { load: mark.txn, keys: Span::point(key) })
    }

    fn point(&mut self, key: &Key) -> Option<Rival> {
        let rival = |load| Rival { load, keys: Span::point(key) };
        if let Some(chunk) = self.chunks.iter().find(|chunk| chunk.has(key)) {
            return Some(rival(chunk.txn));
        }
        if let Some((_, txn)) = self.fences.iter().find(|(fence, _)| fence.contains(key.as_bytes())) {
            return Some(rival(*txn));
        }
        let suspect = self.marks.values().find(|mark| mark.span.contains(key.as_bytes()))?.txn;
        let Ok(marks) = marks_of(self.reader, key.as_bytes()) else {
            self.suspect.get_or_insert_with(|| rival(suspect));
            self.missed.push(Wanted::Row(key.clone()));
            return None;
        };
        marks.into_iter().find_map(|mark| self.rival(key, mark))
    }

    fn span(&mut self, span: &Span) -> Option<Rival> {
        if let Some((load, keys)) =
            self.chunks.iter().find_map(|chunk| Some((chunk.txn, chunk.first_in(span)?)))
        {
            return Some(Rival { load, keys });
        }
        if let Some((fence, txn)) = self.fences.iter().find(|(fence, _)| fence.overlaps(span)) {
            return Some(Rival { load: *txn, keys: fence.intersect(span) });
        }
        let mut met = self.marks.values().filter(|mark| mark.span.overlaps(span));
        let first = met.next()?;
        let suspect = Rival { load: first.txn, keys: first.span.intersect(span) };
        let hull = met.fold(first.span.clone(), |hull, mark| hull.hull(&mark.span));
        let marked = span.intersect(&hull.bounds());
        let Ok(page) = hidden_in(self.reader, &marked, LOOKED_AT_MAX.get()) else {
            self.suspect.get_or_insert(suspect);
            self.missed.push(Wanted::Hidden { span: marked, limit: LOOKED_AT_MAX.get(), dropped: None });
            return None;
        };
        if let Some(rival) = page.versions.iter().find_map(|(key, _, mark)| self.rival(key, *mark)) {
            return Some(rival);
        }
        let rest = page.rest?;
        LOOKED_AT_MAX.note_crossing();
        self.long.push(span.clone());
        if let Some(Survey { locked, found, .. }) = self.survey {
            if found.is_none() && locked.iter().any(|cleared| cleared.contains_span(span)) {
                return None;
            }
            let version = found.as_ref().filter(|_| locked.contains(span));
            if let Some(rival) = version.and_then(|(key, mark)| self.rival(key, *mark)) {
                return Some(rival);
            }
        }
        self.suspect.get_or_insert(suspect);
        self.unread.push(rest);
        None
    }

    fn work(&mut self, work: &Work) -> Option<Rival> {
        match work {
            Work::Read { ops, .. } => ops.iter().find_map(|op| match op {
                ReadOp::Get(key) => self.point(key),
                _ => self.span(op.span()?),
            }),
            Work::Stage { lock, by_keys: false, .. } => self.span(lock),
            // It goes into a void, or nowhere.
            Work::File { .. } => None,
            Work::Stage { writes, .. }
            | Work::Hide { writes, .. }
            | Work::Commit { writes, .. }
            | Work::Prepare { writes, .. }
            | Work::Decide { writes, .. } => writes.iter().find_map(|write| self.point(&write.key)),
        }
    }
}

impl Leader {
    /// Takes the reads that wait for keys of a chunk out of the lock table, before the chunk's load gives these up. They
    /// start again, and meet its versions.
    pub(crate) fn turn_away_readers(
        &mut self,
        chunk: &Hiding,
        deadline: Timestamp,
        events: &mut Vec<meridian_locks::Event>,
    ) {
        let meets = |op: &ReadOp| match op {
            ReadOp::Get(key) => chunk.has(key),
            _ => op.span().is_some_and(|span| chunk.touches(span)),
        };
        let is_rival = |work: &Work| matches!(work, Work::Read { txn, ops, .. } if txn.id != chunk.txn && ops.iter().any(meets));
        let rivals: Vec<(Ticket, Work)> = self.lock_waits.extract_if(.., |_, work| is_rival(work)).collect();
        for (ticket, work) in rivals {
            self.locks.cancel(ticket, events);
            self.retry.push((RequestId(ticket.0), work, deadline));
        }
    }
}

impl Replica {
    /// Searches the keys of some work for the hidden locks of other transactions.
    pub(crate) fn find_hidden_lock(&self, work: &Work, cx: &Step<'_>) -> Found {
        let Some(leader) = self.leader.as_ref() else { return Found::Nothing };
        let me = work.txn().id;
        // A load that has committed stays registered until its end is in the data engine. Before that, others might get a
        // timestamp below its own.
        let is_other = |txn: &TxnId| *txn != me && leader.txns.contains_key(txn);
        let loads = self.state.marks.txns().filter(|txn| is_other(txn));
        let mut loads = loads.peekable();
        if (loads.peek().is_none() && leader.hiding.is_empty() && leader.fences.is_empty())
            || self.config.has(Planted::OverwriteHidden)
        {
            return Found::Nothing;
        }
        let (is_key_share, passes_updates) = match work {
            Work::Read { mode: LockMode::KeyShare, ops, .. } => {
                (true, !ops.iter().any(|op| matches!(op, ReadOp::Changed { .. })))
            }
            _ => (false, false),
        };
        let passes = |(at, mark): &(Timestamp, &Mark)| {
            let load = || leader.txns[&mark.txn].load.as_ref();
            passes_updates
                && !matches!(mark.fate, Fate::Shown(_))
                && load().is_some_and(|load| load.updates.contains(at))
        };
        let chunks = leader.hiding.values().filter(|chunk| {
            is_other(&chunk.txn)
                && !(passes_updates && chunk.keeps_keys)
                && !self.config.has(Planted::PassOverChunks)
        });
        let registration = leader.registration(&me);
        let holds = |survey: &&Survey| {
            survey.registration == registration && (passes_updates || !survey.is_key_share)
        };
        let mut search = Search {
            reader: cx.reader,
            marks: loads.flat_map(|txn| self.state.marks.of(txn)).filter(|mark| !passes(mark)).collect(),
            chunks: chunks.collect(),
            fences: leader.fences.iter().filter(|(_, txn)| *txn != me).collect(),
            survey: leader.txns.get(&me).and_then(|state| state.survey.as_deref()).filter(holds),
            suspect: None,
            missed: Vec::new(),
            long: Vec::new(),
            unread: Vec::new(),
        };
        if let Some(rival) = search.work(work) {
            return Found::Lock(rival);
        }
        match search.suspect {
            None => Found::Nothing,
            Some(suspect) if !search.missed.is_empty() => Found::Cold(suspect, Missed(search.missed)),
            Some(suspect) => {
                let (locked, unread, marks) =
                    (search.long, search.unread, search.marks.into_keys().collect());
                let survey = Survey { registration, is_key_share, locked, unread, marks, found: None };
                Found::Far(suspect, Box::new(survey))
            }
        }
    }

    /// Returns a request that is about to take locks, unless it has to wait for a load or a fetch first.
    pub(crate) fn look_before_locking(
        &mut self,
        id: RequestId,
        work: Work,
        deadline: Timestamp,
        cx: &mut Step<'_>,
    ) -> Option<Work> {
        if !matches!(
            work,
            Work::Read {
                wait: WaitPolicy::Wait | WaitPolicy::Patient | WaitPolicy::Sparing | WaitPolicy::NoWait,
                ..
            }
        ) {
            return Some(work);
        }
        match self.find_hidden_lock(&work, cx) {
            Found::Lock(rival) => self.meet_load(rival, id, work, deadline, cx),
            Found::Cold(_, missed) if cx.may_fetch(id) => self.await_fetch(id, work.into(), missed, cx),
            Found::Nothing | Found::Cold(..) | Found::Far(..) => return Some(work),
        }
        None
    }

    /// Returns a request that has its locks, unless it has to wait for a load or a fetch. Once it may fetch no more, keys
    /// that it could not examine count as locked.
    pub(crate) fn look_after_locking(
        &mut self,
        id: RequestId,
        work: Work,
        deadline: Timestamp,
        cx: &mut Step<'_>,
    ) -> Option<Work> {
        match self.find_hidden_lock(&work, cx) {
            Found::Nothing => return Some(work),
            Found::Cold(_, missed) if cx.may_fetch(id) => self.await_fetch(id, work.into(), missed, cx),
            Found::Far(_, survey) if cx.may_fetch(id) => {
                self.await_fetch(id, work.into(), Wanted::Survey(survey).into(), cx);
            }
            Found::Lock(rival) | Found::Cold(rival, _) | Found::Far(rival, _) => {
                self.meet_load(rival, id, work, deadline, cx);
            }
        }
        None
    }

    /// True if no hidden lock keeps a transaction from locking a key in this mode.
    pub(crate) fn is_unhidden(
        &self,
        txn: TxnRef,
        key: &Key,
        mode: LockMode,
        cx: &Step<'_>,
    ) -> Result<bool, Missed> {
        let has_fences = self.leader.as_ref().is_some_and(|leader| !leader.fences.is_empty());
        if self.state.marks.iter().next().is_none() && !self.is_hiding() && !has_fences {
            return Ok(true);
        }
        let read = Work::Read {
            txn,
            mode,
            wait: WaitPolicy::SKIP_LOCKED,
            ops: vec![ReadOp::Get(key.clone())],
            below_layer: None,
        };
        match self.find_hidden_lock(&read, cx) {
            Found::Nothing => Ok(true),
            Found::Lock(_) | Found::Far(..) => Ok(false),
            Found::Cold(_, missed) => Err(missed),
        }
    }

    /// Applies wound-wait to work that has met a hidden lock.
    fn meet_load(&mut self, rival: Rival, id: RequestId, work: Work, deadline: Timestamp, cx: &mut Step<'_>) {
        let Rival { load, keys } = rival;
        if self.has_file_under_way(&load) {
            return self.defer(id, work, deadline, cx);
        }
        if matches!(work, Work::Read { wait: WaitPolicy::NoWait, .. }) {
            return cx.reply(id, Err(ShardError::WouldBlock));
        }
        let me = work.txn().id;
        let max = self.config.waiters_max;
        let leader = self.leader_mut();
        let is_pinned =
            leader.txns.get(&load).is_some_and(|t| t.phase != Phase::Active) || leader.locks.is_pinned(&load);
        let is_patient = matches!(work, Work::Read { wait: WaitPolicy::Patient, .. })
            || (load.is_spared() && matches!(work, Work::Read { wait: WaitPolicy::Sparing, .. }));
        if !is_pinned && !is_patient && me.is_older_than(&load) {
            self.drop_txn_for(load, AbortReason::Wounded { by: me, key: None }, cx);
            return self.restart(id, work, deadline, cx);
        }
        // Who may be prepared elsewhere waits for nobody but those who are as far.
        if !is_pinned && matches!(work, Work::Prepare { .. } | Work::Decide { .. }) {
            self.drop_txn(me, cx);
            return cx.abort(id, AbortReason::WouldDeadlock);
        }
        if leader.behind_loads.len() >= max {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        leader.begin_block(&work, cx.now.mono);
        leader.behind_loads.push(Blocked { owner: load, id, work, hidden: Some(keys) });
    }
}
