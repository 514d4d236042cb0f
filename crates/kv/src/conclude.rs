//! The end of a one-round commit that costs no further round (docs/decisions/0029).
//!
//! All written shards hear of the commit at once, and each keeps a record of it. Once all have applied it, the
//! transaction joins a list of records to drop.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use meridian_shard::{Outcome, Request};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Gate, GroupId, Timestamp, TxnId};
use parking_lot::Mutex;

use crate::call::{Resend, Tries};
use crate::commit::Part;
use crate::gateway::Core;
use crate::router::Shard;
use crate::two_phase::TwoPhase;

shortcut! {
    /// All written shards hear of a commit at once.
    const CONCLUDE;
}

tunable! {
    /// Each record names all other parts, so their total size grows with the square of the parts.
    const PARTS_MAX: usize = 32, small = 2;
}

/// Well below the time after which a shard starts recovery for a record.
const FORGET_EVERY: Duration = Duration::from_millis(500);

tunable! {
    const FORGET_AT_ONCE: usize = 4_096, small = 2;
}

const STRIPES: usize = 16;

type Lists = BTreeMap<GroupId, (Arc<Shard>, Vec<TxnId>)>;

/// The transactions whose records may go, by shard.
#[derive(Default)]
pub(crate) struct Finished {
    stripes: [Mutex<Lists>; STRIPES],
    is_scheduled: AtomicBool,
}

impl TwoPhase {
    pub(crate) fn parts(&self) -> impl Iterator<Item = &Part> {
        self.others.iter().chain([&self.coordinator])
    }

    pub(crate) fn may_conclude(&self) -> bool {
        self.core.is_open(Gate::Replication3)
            && !PARTS_MAX.is_reached_by(self.others.len())
            && CONCLUDE.is_allowed()
    }

    /// Tells every part of the commit. The shards' recovery reaches those that do not answer.
    pub(crate) async fn conclude(&self, at: Timestamp) {
        let (core, id, parts) = (&self.core, self.id, Vec::from_iter(self.parts()));
        let make = |part: &Part| {
            let Some(key) = &part.key else {
                return Request::Resolve { id, outcome: Outcome::Committed(at), key: None };
            };
            let mut others = Vec::with_capacity(self.others.len());
            others.extend(
                self.parts().filter_map(|other| other.key.as_ref()).filter(|other| *other != key).cloned(),
            );
            Request::Conclude { id, at, key: key.clone(), others }
        };
        let told = core.tell_parts(&parts, &make).await;
        let written = || parts.iter().zip(&told).filter(|(part, _)| part.key.is_some());
        if written().all(|(_, was_told)| *was_told) {
            written().for_each(|(part, _)| core.forget_later(id, &part.shard));
        }
    }
}

impl Core {
    fn forget_later(&self, id: TxnId, shard: &Arc<Shard>) {
        let mut lists = self.finished.stripes[shard.group().get() as usize % STRIPES].lock();
        lists.entry(shard.group()).or_insert_with(|| (Arc::clone(shard), Vec::new())).1.push(id);
        drop(lists);
        let is_scheduled = &self.finished.is_scheduled;
        if !is_scheduled.load(Ordering::SeqCst) && !is_scheduled.swap(true, Ordering::SeqCst) {
            let core = self.me.clone();
            self.background(async move {
                tokio::time::sleep(FORGET_EVERY).await;
                if let Some(core) = core.upgrade() {
                    core.forget_finished().await;
                }
            });
        }
    }

    async fn forget_finished(&self) {
        self.finished.is_scheduled.store(false, Ordering::SeqCst);
        let mut lists = Lists::new();
        for stripe in &self.finished.stripes {
            lists.append(&mut stripe.lock());
        }
        join_all(lists.into_values().map(|(shard, ids)| self.forget_at(shard, ids))).await;
    }

    async fn forget_at(&self, shard: Arc<Shard>, ids: Vec<TxnId>) {
        for ids in ids.chunks(FORGET_AT_ONCE.piece_of(ids.len())) {
            let make = || Request::ForgetAll { ids: ids.to_vec() };
            // If this fails, the shard's recovery drops the records.
            let _ = self.ask(&shard, &mut Tries::new(), Resend::Always, &make).await;
        }
    }
}
