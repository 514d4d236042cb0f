//! How a gateway ends its transactions: in one shard, in two rounds, or in one (docs/decisions/0029).

use std::collections::BTreeMap;

use super::*;

impl Client {
    pub(super) fn finish_txn(&mut self, w: &mut World<'_>) {
        if self.may_vanish(w) || self.compares(w) || (w.loads && self.begin_load(w)) {
            return;
        }
        let txn = self.txn();
        let mut entries = Vec::new();
        let mut limit = Timestamp::MAX;
        if let Some(guard) = txn.guard.clone() {
            if let Some(index) = Maintenance::of(guard.snapshot()) {
                entries = self.entries(&index, w);
            }
            let Some(permit) = self.schema.permit(&guard, w) else { return self.abort(w) };
            limit = permit.limit();
            self.txn().permit = Some(permit);
        }
        let txn = self.txn();
        let mut shards: BTreeMap<GroupId, (Key, Vec<Write>)> = BTreeMap::new();
        for write in entries {
            let group = w.group_of(&write.key);
            shards.entry(group).or_insert_with(|| (write.key.clone(), Vec::new())).1.push(write);
        }
        for step in &txn.steps {
            let Some(value) = &step.write else { continue };
            if let Some(group) = txn.load.group_of(&step.key) {
                shards.entry(group).or_insert_with(|| (step.key.clone(), Vec::new()));
                continue;
            }
            let shard = shards.entry(w.group_of(&step.key)).or_insert_with(|| (step.key.clone(), Vec::new()));
            shard.1.push(Write { key: step.key.clone(), value: Some(value.clone()) });
        }
        for (group, (_, key)) in &txn.registrations {
            shards.entry(*group).or_insert_with(|| (key.clone(), Vec::new()));
        }
        if w.is_thrifty {
            self.spread_checks(&mut shards, w);
        }
        self.txn().unanswered.retain(|group| !shards.contains_key(group));
        let max_ts = match w.tt {
            Some(tt) if w.rng.chance(1, 20) => tt.latest() + Duration::from_micros(w.rng.below(20_000)),
            _ => Timestamp::MAX,
        };
        let max_ts = max_ts.min(limit);
        if shards.len() == 1 {
            let (group, (key, writes)) = shards.pop_first().expect("there is one");
            let txn = self.txn();
            txn.stage = Stage::Committing;
            let (reference, since, reads) = (txn.reference(group), txn.since, txn.read_set());
            txn.coordinator = Some((group, key.clone(), writes.clone()));
            let request = Request::Commit { txn: reference, writes, staged_chunks: 0, max_ts, since, reads };
            self.call_group(group, &key, request, Route::Leader, w);
            return;
        }
        let txn = self.txn();
        let writers: Vec<GroupId> =
            shards.iter().filter(|(g, s)| txn.has_written(**g, &s.1)).map(|(g, _)| *g).collect();
        let coordinator = writers[w.rng.below(writers.len() as u64) as usize];
        let (key, writes) = shards.remove(&coordinator).expect("it was chosen from the map");
        let txn = self.txn();
        txn.coordinator = Some((coordinator, key.clone(), writes));
        txn.window.max_ts = max_ts;
        txn.participants = shards.clone();
        let logged = shards.iter().filter(|(g, s)| txn.has_written(**g, &s.1));
        txn.logged = logged.map(|(_, s)| s.0.clone()).collect();
        // As in the real gateway, no part may be named by the first key of another, which a split after a load can bring.
        let is_misnamed = |(group, (key, _)): (&GroupId, &(Key, Vec<Write>))| {
            writers.contains(group) && w.shards.get(key).is_some_and(|at| at != group && writers.contains(at))
        };
        let has_sure_names = !shards.iter().any(is_misnamed);
        txn.is_one_round = !txn.logged.is_empty() && w.rng.chance(2, 3) && has_sure_names;
        txn.stage = Stage::Preparing;
        if txn.is_one_round {
            shards.retain(|group, (_, writes)| !txn.has_written(*group, writes));
        }
        if shards.is_empty() {
            return self.stage_decision(w);
        }
        for (group, (at, writes)) in shards {
            self.send_prepare(group, at, writes, Vec::new(), w);
        }
    }

    pub(super) fn send_prepare(
        &mut self,
        group: GroupId,
        at: Key,
        writes: Vec<Write>,
        participants: Vec<Key>,
        w: &mut World<'_>,
    ) {
        let txn = self.txn();
        let (_, coordinator, _) = txn.coordinator.clone().expect("it was chosen before");
        // What it has read in other shards may have been in flight then.
        let since = if txn.is_one_round { txn.since.max(txn.window.prepare_ts) } else { txn.since };
        let (reads, is_prompt) = (txn.checks_at(group), txn.is_prompt());
        let (max_ts, txn) = (txn.window.max_ts, txn.reference(group));
        let request = Request::Prepare {
            txn,
            writes,
            staged_chunks: 0,
            coordinator,
            max_ts,
            since,
            participants,
            reads,
            is_prompt,
            is_exact: false,
        };
        self.call_group(group, &at, request, Route::Leader, w);
    }

    /// One round: all written shards prepare at once.
    pub(super) fn stage_decision(&mut self, w: &mut World<'_>) {
        if self.may_vanish(w) {
            return;
        }
        let txn = self.txn();
        txn.stage = Stage::Staging;
        let (group, key, writes) = txn.coordinator.clone().expect("it was chosen before");
        let (logged, others) = (txn.logged.clone(), txn.participants.clone());
        self.send_prepare(group, key, writes, logged, w);
        for (group, (at, writes)) in others {
            if self.txn().has_written(group, &writes) {
                self.send_prepare(group, at, writes, Vec::new(), w);
            }
        }
    }

    /// One round: all have voted, so that the transaction is committed, or aborted, for whoever knows that.
    pub(super) fn on_staged(&mut self, w: &mut World<'_>) {
        let Outcome::Committed(s) = self.txn().window.outcome() else { return self.abort(w) };
        if w.is_thrifty {
            self.conclude_some(s, w);
        }
        if w.tells_early {
            let (id, outcome) = (self.txn().id, Outcome::Committed(s));
            for key in self.txn().logged.clone() {
                let group = w.group_of(&key);
                Self::fire_and_forget(group, Request::Resolve { id, outcome, key: Some(key) }, w);
            }
        }
        if self.may_vanish(w) {
            return;
        }
        if !w.is_thrifty && w.rng.chance(1, 2) {
            // The gateway of the product lets nobody wait for the clock.
            self.tell_coordinator(Outcome::Committed(s), w);
        }
        let dawdle = if w.rng.chance(1, 20) { w.rng.below(1_500_000) } else { 0 };
        let dawdle = Duration::from_micros(dawdle);
        self.txn().stage = Stage::Passing { s, until: w.now + dawdle };
        if dawdle == Duration::ZERO { self.wait_past(s, w) } else { w.sleep(dawdle) }
    }

    pub(super) fn tell_coordinator(&mut self, outcome: Outcome, w: &mut World<'_>) {
        let txn = self.txn();
        let (_, key, _) = txn.coordinator.clone().expect("it was chosen before");
        let resolve = Request::Resolve { id: txn.id, outcome, key: Some(key.clone()) };
        Self::fire_and_forget(w.group_of(&key), resolve, w);
    }

    pub(super) fn wait_past(&mut self, s: Timestamp, w: &mut World<'_>) {
        match w.tt {
            Some(tt) if tt.after(s) => {
                self.record(Known::Committed(s), w);
                match self.may_vanish(w) {
                    true => {}
                    false if w.is_thrifty => self.conclude_all(s, w),
                    false => self.settle(Stage::Settling, Outcome::Committed(s), w),
                }
            }
            Some(tt) => w.sleep(s.next().since(tt.earliest())),
            None => w.sleep(Duration::from_millis(5)),
        }
    }

    /// Has an outcome written into the coordinator's log, unless there is one.
    pub(super) fn settle(&mut self, stage: Stage, outcome: Outcome, w: &mut World<'_>) {
        self.calls.clear();
        let txn = self.txn();
        txn.stage = stage;
        txn.outcome = Some(outcome);
        let (_, key, _) = txn.coordinator.clone().expect("it was chosen before");
        let resolve = Request::Resolve { id: txn.id, outcome, key: Some(key.clone()) };
        self.call(&key, resolve, Route::Leader, w);
    }

    pub(super) fn on_settled(&mut self, answer: Result<Response, ShardError>, w: &mut World<'_>) {
        let txn = self.txn();
        match (&txn.stage, txn.outcome, answer) {
            (Stage::Settling, Some(outcome), Ok(_)) => self.ended(outcome, w),
            (Stage::Withdrawing, _, Ok(_)) => self.ask_outcome(w),
            _ => {
                self.record(Known::Unknown, w);
                self.idle(w);
            }
        }
    }

    /// What the transaction does to the index.
    pub(super) fn entries(&mut self, index: &Maintenance, w: &World<'_>) -> Vec<Write> {
        let txn = self.txn();
        let keeps_old = w.has_bug(SchemaBug::DeleteNotPropagated) && index.state == IndexState::WriteOnly;
        let mut writes = Vec::new();
        for step in &txn.steps {
            let Some(value) = &step.write else { continue };
            let old = txn.reads.iter().find(|(key, _)| *key == step.key).and_then(|(_, old)| old.as_ref());
            let (gone, come) = index.entries(old, value);
            writes.extend(gone.filter(|_| !keeps_old).map(|key| Write { key, value: None }));
            let row = Bytes::copy_from_slice(step.key.as_bytes());
            writes.push(Write { key: come, value: Some(row) });
        }
        writes
    }

    pub(super) fn send_decide(&mut self, w: &mut World<'_>) {
        if self.may_vanish(w) {
            return;
        }
        let txn = self.txn();
        txn.stage = Stage::Deciding;
        let (group, key, writes) = txn.coordinator.clone().expect("a distributed transaction has one");
        let reference = txn.reference(group);
        let (window, participants) = (txn.window, txn.logged.clone());
        let request = Request::Decide {
            txn: reference,
            writes,
            staged_chunks: 0,
            window,
            participants,
            reads: txn.checks_at(group),
        };
        self.call_group(group, &key, request, Route::Leader, w);
    }

    pub(super) fn ask_outcome(&mut self, w: &mut World<'_>) {
        self.calls.clear();
        let txn = self.txn();
        txn.stage = Stage::Asking;
        let (_, key, _) = txn.coordinator.clone().expect("it was chosen before the commit");
        let request = Request::QueryOutcome { id: txn.id, key: key.clone(), abort_unknown: true, sent: None };
        self.call(&key, request, Route::Leader, w);
    }

    pub(super) fn on_vote(&mut self, call: &Call, answer: Result<Response, ShardError>, w: &mut World<'_>) {
        let open = self.calls.len();
        let txn = self.txn();
        let is_staging = matches!(txn.stage, Stage::Staging);
        let vote = match answer {
            // It may be of another record than recovery has counted.
            Ok(Response::Voted(_)) if is_staging && call.is_doubtful => {
                return self.settle(Stage::Withdrawing, Outcome::Aborted, w);
            }
            Ok(Response::Voted(vote)) => vote,
            // Only a refusal of the only copy proves that this shard will never be prepared.
            Err(ShardError::OutcomeUnknown | ShardError::AlreadyDecided { .. }) if is_staging => {
                return self.settle(Stage::Withdrawing, Outcome::Aborted, w);
            }
            _ if is_staging && call.attempts > 1 => {
                return self.settle(Stage::Withdrawing, Outcome::Aborted, w);
            }
            _ => return self.abort(w),
        };
        txn.window = txn.window.and(vote);
        if open > 0 {
            if is_staging && w.concludes_early {
                Self::fire_and_forget(call.group, txn.conclusion(&call.key, txn.window.prepare_ts), w);
            }
            return;
        }
        if is_staging {
            return self.on_staged(w);
        }
        if txn.window.prepare_ts > txn.window.max_ts {
            return self.abort(w);
        }
        if txn.is_one_round {
            return self.stage_decision(w);
        }
        let dawdle = if w.rng.chance(1, 20) { w.rng.below(1_200_000) } else { 0 };
        let dawdle = Duration::from_micros(dawdle);
        self.txn().stage = Stage::Dawdling(w.now + dawdle);
        if dawdle == Duration::ZERO { self.send_decide(w) } else { w.sleep(dawdle) }
    }

    pub(super) fn on_decided(&mut self, answer: Result<Response, ShardError>, w: &mut World<'_>) {
        let is_doubtful = self.txn().is_doubtful;
        match answer {
            Ok(Response::Committed { commit_ts, .. }) => self.ended(Outcome::Committed(commit_ts), w),
            Err(ShardError::AlreadyDecided { outcome: Outcome::Aborted }) => self.ended(Outcome::Aborted, w),
            Err(ShardError::Unproven) if !is_doubtful && matches!(self.txn().stage, Stage::Deciding) => {
                self.abort(w)
            }
            // The only copy of the request: nothing was done.
            Err(ShardError::Unproven) if !is_doubtful => {
                self.txn().coordinator = None;
                self.compare(w);
            }
            Err(ShardError::Aborted { .. }) if !is_doubtful => self.abort(w),
            _ => self.ask_outcome(w),
        }
    }

    pub(super) fn on_outcome(
        &mut self,
        call: &Call,
        answer: Result<Response, ShardError>,
        w: &mut World<'_>,
    ) {
        let (id, asked) = (self.txn().id, self.txn().coordinator.as_ref().expect("it was chosen before").0);
        let is_first = matches!(call.request, Request::QueryOutcome { abort_unknown: true, .. });
        let has_all_records = call.group == asked || !w.is_thrifty || w.trusts_right_half;
        let first_key = w.shards.iter().find(|(_, group)| **group == asked).map(|(key, _)| key.clone());
        match (answer, first_key) {
            (Ok(Response::Outcome(Some(outcome))), _) if has_all_records || outcome != Outcome::Aborted => {
                self.ended(outcome, w)
            }
            (Ok(Response::Outcome(None)), _) if has_all_records && !is_first => {
                self.ended(Outcome::Aborted, w)
            }
            (Ok(Response::Outcome(Some(_))), Some(key)) if is_first => {
                self.call(
                    &key,
                    Request::QueryOutcome { id, key: key.clone(), abort_unknown: false, sent: None },
                    Route::Leader,
                    w,
                );
            }
            _ => {
                self.record(Known::Unknown, w);
                self.idle(w);
            }
        }
    }

    /// The outcome is known; the participants are told.
    pub(super) fn ended(&mut self, outcome: Outcome, w: &mut World<'_>) {
        let known = match outcome {
            Outcome::Committed(s) => Known::Committed(s),
            Outcome::Aborted => Known::Aborted,
        };
        self.record(known, w);
        let txn = self.txn();
        txn.outcome = Some(outcome);
        txn.stage = Stage::Resolving;
        let id = txn.id;
        let participants = std::mem::take(&mut txn.participants);
        self.calls.clear();
        if participants.is_empty() || (w.vanishes && w.rng.chance(1, 15)) {
            return self.idle(w);
        }
        for (group, (key, writes)) in participants {
            // Who only voted is told where it did.
            let (group, of) = match self.txn().has_written(group, &writes) {
                false => (group, None),
                true => (w.group_of(&key), Some(key.clone())),
            };
            self.call_group(group, &key, Request::Resolve { id, outcome, key: of }, Route::Leader, w);
        }
    }

    pub(super) fn on_resolved(&mut self, w: &mut World<'_>) {
        if !self.calls.is_empty() {
            return;
        }
        let txn = self.txn();
        let (id, outcome) = (txn.id, txn.outcome);
        let (_, key, _) = txn.coordinator.clone().expect("a distributed transaction has one");
        if matches!(outcome, Some(Outcome::Committed(_))) && w.rng.chance(9, 10) {
            if w.is_thrifty {
                for key in txn.written_parts() {
                    Self::fire_and_forget(w.group_of(&key), Request::ForgetAll { ids: vec![id] }, w);
                }
            } else {
                Self::fire_and_forget(w.group_of(&key), Request::Forget { id, key }, w);
            }
        }
        self.idle(w);
    }
}
