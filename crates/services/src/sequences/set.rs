//! `setval`.

use async_trait::boxed;
use meridian_catalog::{CatalogSnapshot, Counter, CounterSite, SequenceDesc, StoredCounter};
use meridian_datum::SqlError;
use meridian_exec::sql_error;
use meridian_kv_api::{Attempts, KvError, KvWrite, transact};
use meridian_types::Timestamp;
use parking_lot::Mutex;

use super::pool::Pools;
use super::store::{Recall, Record, Source};
use crate::planted::{self, Bug};

/// A counter's position, which grows with each draw.
type Place = (i64, bool);

fn place(own: &Source, last: i64, is_called: bool) -> Place {
    (if own.increment < 0 { !last } else { last }, is_called)
}

/// A commit of `setval` whose outcome is unknown.
#[derive(Clone, Copy)]
struct Doubt {
    /// The number of its change. Another node's draw takes the same number if the commit has failed.
    changes: u64,
    /// The counter before that commit.
    from: Place,
}

/// The next step after a commit in doubt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Set,
    /// The counter is where the commit and later draws would have left it. Setting it again would repeat their values.
    Keep,
    /// The counter was to go back and has not, or draws have brought it forward again.
    Fail,
}

impl Doubt {
    /// Judges a counter that is at `now` after so many `changes`.
    fn next_step(self, target: Place, now: Place, changes: u64) -> Step {
        if changes < self.changes || now < target {
            Step::Set
        } else if self.from <= target || now < self.from {
            Step::Keep
        } else {
            Step::Fail
        }
    }
}

/// The writes that set the records of all regions to `counter`. `current` is the session's `currval`.
fn writes(own: &Source, records: &[Record], counter: Counter, current: Option<i64>) -> Vec<KvWrite> {
    let way = |last: i64, is_called: bool| place(own, last, is_called);
    let of_record = |record: &Record| way(record.stored.counter.last, record.stored.counter.is_called);
    let (target, is_spread) =
        (way(counter.last, counter.is_called), matches!(own.site, CounterSite::Buckets { .. }));
    let of_region = records.iter().filter(|record| own.buckets.contains(&record.bucket)).map(of_record).max();
    let is_forward = current.map(|current| way(current, true)).or(of_region) <= Some(target);
    if is_spread
        && is_forward
        && records.iter().any(|record| of_record(record) > target)
        && !planted::has(Bug::SetvalResetsAllParts)
    {
        // The client cannot know that other regions are further. Their parts stay, and no block changes hands.
        let raised = |record: &Record| {
            let Counter { last, is_called, .. } = record.stored.joined_with(counter);
            record.with(Counter { last, is_called, ..counter }).write()
        };
        return records.iter().map(raised).collect();
    }
    let stored = StoredCounter::new(counter, own.site, own.increment).encode();
    // Several parts are joined with their root by the greatest value.
    let keys =
        records.iter().map(|record| record.key.clone()).chain(is_spread.then(|| CounterSite::root(own.id)));
    keys.map(|key| KvWrite { key, value: Some(stored.clone()) }).collect()
}

impl Pools {
    /// Sets the value that a sequence has given last, or gives next. No node gives an earlier lease's values afterwards.
    ///
    /// # Errors
    /// 40003 if the counter does not show whether a commit with an unknown outcome has set it back; those of the store.
    #[boxed]
    pub(super) async fn set(
        &self,
        catalog: &CatalogSnapshot,
        of: &SequenceDesc,
        last: i64,
        is_called: bool,
        current: Option<i64>,
    ) -> Result<(), SqlError> {
        let pool = self.of(of.counter_id());
        let _writing = pool.writing.lock().await;
        let own = &Source::of_sequence(&*self.kv, catalog, of);
        let doubt: &Mutex<Option<Doubt>> = &Mutex::new(None);
        let set = transact(&*self.kv, Attempts::IDEMPOTENT, |txn| async move {
            let (mut records, _) = own.everywhere().lock(&*txn, Some(self)).await?;
            let changes = records.iter().map(|record| record.stored.counter.changes).max().unwrap_or(0);
            for record in &mut records {
                *record = self.recall(own.id, record.clone()).await?;
                self.outwait(record.stored.counter.until).await?;
            }
            let place_of =
                |record: &Record| place(own, record.stored.counter.last, record.stored.counter.is_called);
            let now = records.iter().map(place_of).min().expect("a counter has a record");
            let earlier = *doubt.lock();
            let step = earlier
                .map_or(Step::Set, |earlier| earlier.next_step(place(own, last, is_called), now, changes));
            let counter = Counter { last, is_called, until: Timestamp::ZERO, changes: changes + 1 };
            // A kept record changes too, so that no node puts a rest back below the new value.
            let kept = |record: &Record| {
                let Counter { last, is_called, .. } = record.stored.counter;
                record.with(Counter { last, is_called, ..counter }).write()
            };
            let changed: Vec<KvWrite> = match step {
                Step::Set => writes(own, &records, counter, current),
                Step::Keep => records.iter().map(kept).collect(),
                Step::Fail => return Ok(step),
            };
            txn.write(changed).await?;
            let committed = txn.commit().await;
            if step == Step::Set && matches!(committed, Err(KvError::Ambiguous)) {
                *doubt.lock() = Some(Doubt { changes: counter.changes, from: now });
            }
            committed.map(|_| step)
        });
        if set.await.map_err(sql_error)? == Step::Fail {
            return Err(sql_error(KvError::Ambiguous));
        }
        let mut state = pool.state.lock();
        state.lease.take_if(|lease| lease.is_stopped);
        (state.holder, state.used) = (None, None);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The step after a commit from `from` to `target`, once a change with its number has left the counter at `now`.
    fn step(from: i64, target: i64, now: i64) -> Step {
        Doubt { changes: 7, from: (from, true) }.next_step((target, true), (now, true), 7)
    }

    #[test]
    fn the_draw_of_another_node_does_not_pass_for_the_commit() {
        assert_eq!(step(10, 1_000, 11), Step::Set);
        assert_eq!(step(1_000, 10, 1_001), Step::Fail);
    }

    #[test]
    fn draws_after_the_commit_are_not_taken_back() {
        assert_eq!([step(10, 1_000, 1_000), step(10, 1_000, 1_003), step(1_000, 10, 13)], [Step::Keep; 3]);
    }

    #[test]
    fn an_unchanged_counter_is_set() {
        let doubt = Doubt { changes: 7, from: (1_000, true) };
        assert_eq!(doubt.next_step((10, true), (1_000, true), 6), Step::Set);
    }
}
