//! How a gateway saves rounds: checks go with the commit, and all parts hear of it at once
//! (docs/decisions/0029, 0096).

use meridian_shard::Expectation;

use super::*;

impl Txn {
    pub(super) fn checks_at(&self, group: GroupId) -> ReadSet {
        self.checks.get(&group).cloned().unwrap_or_default()
    }

    /// Only a few ask for full leases, or no leader would ever have a short one.
    pub(super) fn is_prompt(&self) -> bool {
        !self.id.first_start.as_nanos().is_multiple_of(199)
    }

    /// A key of each written shard.
    pub(super) fn written_parts(&self) -> Vec<Key> {
        self.coordinator.iter().map(|(_, key, _)| key).chain(&self.logged).cloned().collect()
    }

    pub(super) fn conclusion(&self, key: &Key, at: Timestamp) -> Request {
        let others = self.written_parts().into_iter().filter(|other| other != key).collect();
        Request::Conclude { id: self.id, at, key: key.clone(), others }
    }
}

impl Client {
    /// Gives the unproved reads to their shards, and makes some blind writes inserts.
    pub(super) fn spread_checks(
        &mut self,
        shards: &mut BTreeMap<GroupId, (Key, Vec<Write>)>,
        w: &mut World<'_>,
    ) {
        // No key is ever deleted, so only early inserts can succeed.
        let inserts = self.seq <= 8 || self.seq.is_multiple_of(32);
        let txn = self.txn();
        txn.checks.clear();
        for span in &txn.noted {
            let group = w.group_of(&span.start);
            shards.entry(group).or_insert_with(|| (span.start.clone(), Vec::new()));
            let checks = txn.checks.entry(group).or_default();
            checks.since = txn.snapshot.expect("it has read at one");
            checks.spans.push(span.clone());
            txn.since = txn.since.max(checks.since.next());
        }
        for step in txn.steps.iter().filter(|step| inserts && step.read.is_none() && step.write.is_some()) {
            if txn.load.group_of(&step.key).is_none() {
                let checks = txn.checks.entry(w.group_of(&step.key)).or_default();
                checks.expected.push(Expectation { key: step.key.clone(), exists: false });
                txn.reads.push((step.key.clone(), None));
            }
        }
    }

    /// Tells most parts of the commit before its timestamp has passed, as a gateway does that may die meanwhile.
    pub(super) fn conclude_some(&mut self, s: Timestamp, w: &mut World<'_>) {
        let txn = self.txn();
        for key in txn.written_parts() {
            if w.rng.chance(3, 4) {
                Self::fire_and_forget(w.group_of(&key), txn.conclusion(&key, s), w);
            }
        }
    }

    /// Tells all parts, and waits for their answers.
    pub(super) fn conclude_all(&mut self, s: Timestamp, w: &mut World<'_>) {
        let (txn, outcome) = (self.txn(), Outcome::Committed(s));
        (txn.stage, txn.outcome) = (Stage::Resolving, Some(outcome));
        let id = txn.id;
        for (group, (key, writes)) in std::mem::take(&mut txn.participants) {
            if !self.txn().has_written(group, &writes) {
                self.call_group(group, &key, Request::Resolve { id, outcome, key: None }, Route::Leader, w);
            }
        }
        for key in self.txn().written_parts() {
            let request = self.txn().conclusion(&key, s);
            self.call(&key, request, Route::Leader, w);
        }
    }
}
