//! A gateway's calls to shards: sending, timeouts, redirects, and the dispatch of replies.

use super::*;

const CALL_TIMEOUT: Duration = Duration::from_millis(250);
const STALL: Duration = Duration::from_secs(1);
const ATTEMPTS_MAX: u32 = 5;

impl Call {
    /// What is asked of locks that are held concerns the shard that has granted them, whoever has the key by now.
    fn is_bound(&self) -> bool {
        match &self.request {
            Request::Read { mode: ReadMode::Locking { txn, .. }, .. }
            | Request::Hide { txn, .. }
            | Request::OpenMark { txn, .. }
            | Request::HideFile { txn, .. }
            | Request::Withdraw { txn, .. }
            | Request::Commit { txn, .. }
            | Request::Prepare { txn, .. }
            | Request::Decide { txn, .. } => txn.registration.is_some(),
            Request::Read { mode: ReadMode::Own { .. }, .. } => true,
            Request::Resolve { key, .. } => key.is_none(),
            _ => false,
        }
    }

    /// The shard to send it to again.
    fn group_now(&self, w: &World<'_>) -> GroupId {
        // A merged shard must not get two parts of one transaction. The gateway of the product never sends a part elsewhere.
        let stays = match self.request {
            Request::Prepare { .. } | Request::Decide { .. } => w.has_merged || w.is_thrifty,
            // After a lean split, only the first group would recognise a repeated commit.
            Request::Commit { .. } => w.is_thrifty,
            // A late answer to an earlier copy must not count as another group's.
            Request::QueryOutcome { .. } => w.is_thrifty,
            _ => false,
        };
        if self.is_bound() || stays { self.group } else { w.group_of(&self.key) }
    }
}

impl Client {
    pub(super) fn call(&mut self, key: &Key, request: Request, route: Route, w: &mut World<'_>) -> u64 {
        self.call_group(w.group_of(key), key, request, route, w)
    }

    pub(super) fn call_group(
        &mut self,
        group: GroupId,
        key: &Key,
        request: Request,
        route: Route,
        w: &mut World<'_>,
    ) -> u64 {
        *w.next_call += 1;
        let call = *w.next_call;
        w.outbox.push((call, group, route, request.clone()));
        let due = w.now + CALL_TIMEOUT;
        self.calls.insert(
            call,
            Call {
                key: key.clone(),
                group,
                request,
                attempts: 1,
                route,
                due,
                is_refused: false,
                is_doubtful: false,
            },
        );
        w.sleep(CALL_TIMEOUT);
        call
    }

    pub(super) fn fire_and_forget(group: GroupId, request: Request, w: &mut World<'_>) {
        *w.next_call += 1;
        w.outbox.push((*w.next_call, group, Route::Leader, request));
    }

    pub(super) fn timed_out(&mut self, id: u64, w: &mut World<'_>) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        call.attempts += 1;
        call.due = w.now + CALL_TIMEOUT;
        call.is_doubtful |= !std::mem::take(&mut call.is_refused);
        if call.attempts <= ATTEMPTS_MAX {
            let group = call.group_now(w);
            call.group = group;
            if call.route != Route::Any {
                call.route = Route::Leader;
            }
            w.outbox.push((id, group, call.route, call.request.clone()));
            if let State::Txn(txn) = &mut self.state {
                txn.is_doubtful |= matches!(txn.stage, Stage::Committing | Stage::Deciding);
            }
            return;
        }
        self.calls.remove(&id);
        match &mut self.state {
            State::Idle(_) => {}
            State::Reads(_) => self.idle(w),
            State::Txn(txn) => match txn.stage {
                Stage::Committing | Stage::Deciding => self.ask_outcome(w),
                Stage::Staging => self.settle(Stage::Withdrawing, Outcome::Aborted, w),
                Stage::Asking | Stage::Withdrawing => {
                    self.record(Known::Unknown, w);
                    self.idle(w);
                }
                Stage::Settling | Stage::Resolving => self.idle(w),
                Stage::Reading
                | Stage::Hesitating(_)
                | Stage::Thinking(_)
                | Stage::Comparing
                | Stage::Hiding
                | Stage::Sorting(_)
                | Stage::Preparing
                | Stage::Dawdling(_) => self.abort(w),
                Stage::Passing { .. } => panic!("all have voted, so that no call is open"),
            },
        }
    }

    /// An answer arrived.
    pub(in crate::cluster) fn answer(
        &mut self,
        id: u64,
        answer: Result<Response, ShardError>,
        w: &mut World<'_>,
    ) {
        if w.has_schema {
            if self.schema.answer(id, &answer, w) {
                return;
            }
            if self.change.as_mut().is_some_and(|change| change.answer(id, &answer, w)) {
                return self.end_change(w);
            }
        }
        let Some(call) = self.calls.get(&id).cloned() else { return };
        // The gateway misses an answer and stalls, so that a split can come before its question.
        if w.is_thrifty
            && w.has_splits
            && matches!(answer, Ok(Response::Committed { .. }))
            && w.rng.chance(1, 20)
        {
            self.calls.insert(id, Call { due: w.now + STALL, ..call });
            return w.sleep(STALL);
        }
        if let Err(error) = &answer
            && self.tries_again(id, &call, error, w)
        {
            return;
        }
        self.calls.remove(&id);
        match &self.state {
            State::Idle(_) => {}
            State::Reads(_) => self.on_read(&call, answer, w),
            State::Txn(txn) => match txn.stage {
                Stage::Reading if matches!(call.request, Request::Read { mode: ReadMode::At(_), .. }) => {
                    self.on_plain(&call, answer, w);
                }
                Stage::Reading => self.on_locked(&call, answer, w),
                Stage::Comparing => self.on_compared(&call, answer, w),
                Stage::Hiding if matches!(call.request, Request::Read { .. }) => {
                    self.on_own_read(&call, answer, w);
                }
                Stage::Hiding => self.on_hidden(&call, answer, w),
                Stage::Committing | Stage::Deciding => self.on_decided(answer, w),
                Stage::Preparing | Stage::Staging => self.on_vote(&call, answer, w),
                Stage::Settling | Stage::Withdrawing => self.on_settled(answer, w),
                Stage::Asking => self.on_outcome(&call, answer, w),
                Stage::Resolving => self.on_resolved(w),
                Stage::Hesitating(_)
                | Stage::Thinking(_)
                | Stage::Sorting(_)
                | Stage::Dawdling(_)
                | Stage::Passing { .. } => {}
            },
        }
    }

    /// Redirects and refusals that are worth another attempt.
    fn tries_again(&mut self, id: u64, call: &Call, error: &ShardError, w: &mut World<'_>) -> bool {
        let route = match error {
            ShardError::NotLeader { leader: Some(node), .. } => Route::Node(*node),
            ShardError::NotLeader { leader: None, .. } => Route::Any,
            ShardError::Overloaded | ShardError::Unfit { .. } | ShardError::UnknownGroup { .. } => Route::Any,
            // A locking read is made anew, for the shard that has the key now.
            ShardError::WrongShard { .. }
                if matches!(call.request, Request::Read { mode: ReadMode::Locking { .. }, .. }) =>
            {
                return false;
            }
            ShardError::WrongShard { .. } if call.is_bound() => return false,
            ShardError::WrongShard { .. } => Route::Leader,
            // Its record may be in the log, and then the next leader votes.
            ShardError::OutcomeUnknown if matches!(call.request, Request::Prepare { .. }) => Route::Any,
            _ => return false,
        };
        if call.attempts >= ATTEMPTS_MAX {
            return false;
        }
        let call = self.calls.get_mut(&id).expect("the caller looked it up");
        call.is_refused = !matches!(error, ShardError::OutcomeUnknown);
        // The next timeout sends it, to whom this error points.
        call.route = route;
        call.due = w.now + Duration::from_micros(2_000 + w.rng.below(20_000));
        let pause = call.due.since(w.now);
        w.sleep(pause);
        true
    }
}
