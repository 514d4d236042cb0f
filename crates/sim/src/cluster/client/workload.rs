//! The random choice of a gateway's next transaction.

use super::*;

impl Client {
    pub(super) fn begin(&mut self, w: &mut World<'_>) {
        let Some(tt) = w.tt.filter(|_| !w.is_over) else {
            if !w.is_over {
                self.idle(w);
            }
            return;
        };
        if self.read_past_entry(w) {
            return;
        }
        match w.rng.below(10) {
            0..=5 => self.begin_txn(w),
            6 | 7 => {
                self.begin_reads(None, true, 1, Route::Leader, w);
            }
            8 => {
                let count = 1 + w.rng.below(3);
                self.begin_reads(Some(tt.latest()), true, count, Route::Leader, w);
            }
            _ => {
                let is_present = w.rng.chance(1, 3);
                let staleness = Duration::from_micros(w.rng.below(150_000));
                let at = if is_present { tt.latest() } else { tt.earliest().saturating_sub(staleness) };
                let count = 1 + w.rng.below(3);
                self.begin_reads(Some(at), is_present, count, Route::Any, w);
            }
        }
    }

    pub(super) fn random_keys(count: u64, w: &mut World<'_>) -> Vec<Key> {
        let mut keys = BTreeSet::new();
        for _ in 0..count {
            // Half of the accesses meet on four keys.
            let n = if w.rng.chance(1, 2) { w.rng.below(4) * w.keys / 4 } else { w.rng.below(w.keys) };
            keys.insert(key(n));
        }
        keys.into_iter().collect()
    }

    fn begin_txn(&mut self, w: &mut World<'_>) {
        let guard = if w.has_schema { self.schema.guard(w) } else { None };
        if w.has_schema && guard.is_none() {
            return self.idle(w);
        }
        let has_index = guard.as_ref().is_some_and(|g| Maintenance::of(g.snapshot()).is_some());
        self.seq += 1;
        let count = 1 + w.rng.below(3);
        let mut steps: Vec<Access> = Vec::new();
        for (i, key) in Self::random_keys(count, w).into_iter().enumerate() {
            let value = format!("{}.{}.{i}", self.index, self.seq);
            let write = w.rng.chance(3, 4).then(|| Bytes::from(value.into_bytes()));
            let read = match w.rng.below(4) {
                // The entry of what it replaces has to go.
                _ if write.is_some() && has_index => Some(LockMode::Exclusive),
                0 if write.is_some() => None,
                0 | 1 => Some(LockMode::Shared),
                _ => Some(LockMode::Exclusive),
            };
            let is_plain = read.is_none_or(|mode| mode == LockMode::Shared) && w.rng.chance(1, 2);
            let plain = is_plain.then(|| Self::plain_span(&key, w));
            steps.push(Access { key, read, plain, write });
        }
        if steps.iter().all(|s| s.write.is_none()) {
            let value = format!("{}.{}.w", self.index, self.seq);
            steps[0].write = Some(Bytes::from(value.into_bytes()));
            if has_index {
                steps[0].read = Some(LockMode::Exclusive);
                steps[0].plain = None;
            }
        }
        let weak = levels::Weak::of(u64::from(self.index) + self.seq).filter(|_| w.has_levels);
        if weak.is_some() {
            // Nobody overwrites at these levels what is not locked.
            steps.iter_mut().filter(|s| s.write.is_some()).for_each(|s| s.read = Some(LockMode::Exclusive));
        }
        let id = TxnId { first_start: w.now, node: NodeId::new(100 + self.index), seq: self.seq };
        self.state = State::Txn(Box::new(Txn {
            id,
            begin: w.now,
            steps,
            at: 0,
            registrations: BTreeMap::new(),
            reads: Vec::new(),
            snapshot: None,
            noted: Vec::new(),
            proves: None,
            checks: BTreeMap::new(),
            weak,
            patience: None,
            unanswered: BTreeSet::new(),
            stage: Stage::Reading,
            participants: BTreeMap::new(),
            logged: Vec::new(),
            coordinator: None,
            window: Vote::ANY,
            since: w.latest(),
            is_one_round: false,
            is_doubtful: false,
            is_recorded: false,
            outcome: None,
            load: load::Load::default(),
            guard,
            permit: None,
        }));
        self.next_read(w);
    }
}
