//! Keeps a copy's state up with the writes of other nodes and with the base.
//!
//! The next state is built beside the shown one, so statements go on meanwhile. A new base or a late write makes the
//! copy repeat writes. It then rests in proportion to their number, so that a long log is repeated a few times while it
//! drains, and not once a second.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use meridian_available::Write;
use meridian_datum::Result;
use meridian_exec::sql_error;
use meridian_tuning::tunable;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::LocalCopy;
use super::base::Base;
use super::state::{Applier, State};
use crate::node::Services;

const BASE_EVERY: Duration = Duration::from_secs(1);
/// The same while a statement or a held-back write waits, or the copy has no base yet.
const HURRIED_BASE_EVERY: Duration = Duration::from_millis(20);
const REST_PER_REPEATED_WRITE: Duration = Duration::from_micros(200);

tunable! {
    /// The node's own writes wait while at most about this many are added to the next state.
    const LAST_WRITES_MAX: usize = 16, small = 0;
    /// After this many rounds they wait anyway, because they come faster than the next state takes them.
    const CATCH_UPS_MAX: usize = 8, small = 1;
}

struct Follower {
    copy: Arc<LocalCopy>,
    applier: Applier,
    /// The last attempt to move the base.
    advanced: Option<Instant>,
}

pub(super) async fn run(shared: Arc<Services>, copy: Arc<LocalCopy>) {
    let mut follower =
        Follower { copy: copy.clone(), applier: Applier::new(shared, copy.database), advanced: None };
    let mut has_failed = false;
    loop {
        let outcome = follower.step().await;
        if copy.is_starting.swap(false, Ordering::AcqRel) {
            copy.note_change();
        }
        if let (Err(error), false) = (&outcome, has_failed) {
            tracing::warn!(database = copy.id(), %error, "a copy cannot update its tentative state");
        }
        has_failed = outcome.is_err();
        match outcome {
            Ok(repeated) => follower.rest(repeated).await,
            Err(_) => sleep(BASE_EVERY / 5).await,
        }
        let _when_due = timeout_at(follower.next_advance(), copy.work.notified()).await;
    }
}

impl Follower {
    fn has_waiters(&self) -> bool {
        self.copy.waiters.load(Ordering::Relaxed) > 0
    }

    async fn rest(&mut self, repeated: usize) {
        let end = Instant::now() + REST_PER_REPEATED_WRITE * repeated as u32;
        while Instant::now() < end && !self.has_waiters() {
            sleep_until(end.min(Instant::now() + HURRIED_BASE_EVERY)).await;
        }
    }

    fn next_advance(&self) -> Instant {
        let state = self.copy.current();
        let core = self.copy.core.lock();
        let is_behind = state.is_none_or(|state| core.log.wanted_base() > state.base.at);
        let is_hurried = self.has_waiters() || (is_behind && core.copies.contains(&self.copy.host.node()));
        self.advanced
            .map_or_else(Instant::now, |last| last + if is_hurried { HURRIED_BASE_EVERY } else { BASE_EVERY })
    }

    /// The state to build on: the shown one, or an empty one on a newer base. `None` on a node without a base.
    async fn start(&mut self, shown: Option<&State>) -> Result<Option<State>> {
        if self.next_advance() > Instant::now() {
            return Ok(shown.cloned());
        }
        self.advanced = Some(Instant::now());
        let copy = &self.copy;
        let Some(at) = copy.host.advance(copy.id()).await.map_err(sql_error)? else { return Ok(None) };
        if shown.is_some_and(|shown| shown.base.at >= at) {
            return Ok(shown.cloned());
        }
        let base = Base::read(&*copy.host, copy.database, at, shown.map(|shown| &*shown.base)).await?;
        Ok(base.map(|base| State::new(Arc::new(base))))
    }

    fn showable(&self, state: &State) -> Vec<Arc<Write>> {
        self.copy.core.lock().log.showable(state.base.at, &state.base.applied, &state.shown)
    }

    /// The writes that the copy has shown since `next` was begun. Others could be old, and so take long to insert.
    fn shown_since(&self, next: &State) -> Vec<Arc<Write>> {
        let Some(shown) = self.copy.current() else { return Vec::new() };
        let mut writes = self.showable(next);
        writes.retain(|write| shown.shows(write.dot));
        writes
    }

    /// Shows the next state, if there is news. Returns the number of writes that it had to apply again.
    async fn step(&mut self) -> Result<usize> {
        let (copy, shown) = (self.copy.clone(), self.copy.current());
        let Some(mut next) = self.start(shown.as_deref()).await? else {
            let _replacing = copy.replacing.lock().await;
            copy.state.send_replace(None);
            let mut core = copy.core.lock();
            let keeps_hints = !core.copies.contains(&copy.host.node());
            core.log.keep_hints(keeps_hints);
            return Ok(0);
        };
        let has_moved = shown.as_ref().is_none_or(|shown| shown.base.at != next.base.at);
        copy.core.lock().log.keep_hints(false);
        let writes = self.showable(&next);
        if writes.is_empty() && !has_moved {
            return Ok(0);
        }
        let new =
            writes.iter().filter(|write| shown.as_ref().is_none_or(|shown| !shown.shows(write.dot))).count();
        let mut applied = self.applier.insert(&mut next, writes).await?;
        for round in 1.. {
            let writes = self.shown_since(&next);
            if !LAST_WRITES_MAX.is_exceeded_by(writes.len()) || CATCH_UPS_MAX.is_exceeded_by(round) {
                break;
            }
            applied += self.applier.insert(&mut next, writes).await?;
        }
        let replacing = copy.replacing.lock().await;
        let writes = self.shown_since(&next);
        applied += self.applier.insert(&mut next, writes).await?;
        if has_moved {
            copy.core.lock().log.rebase(next.base.at, &next.base.applied);
        }
        let former = copy.state.send_replace(Some(Arc::new(next)));
        // A large state takes a while to free.
        drop(replacing);
        drop(former);
        copy.counters.repeated.fetch_add((applied - new) as u64, Ordering::Relaxed);
        Ok(applied - new)
    }
}
