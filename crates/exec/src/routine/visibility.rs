//! Hides the writes of a statement's volatile functions from its stable functions.
//!
//! A stable function sees the tables as they were when the calling statement began, but a transaction reads its own
//! writes. So a statement that calls both kinds keeps the before-images of the keys that its functions write, and its
//! stable functions read through them. Other statements keep nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use bytes::Bytes;
use meridian_catalog::{Object, RoutineVolatility};
use meridian_datum::Result;
use meridian_kv_api::{KvError, KvTxn, KvWrite, Locking, Reads, Savepoint, ScanPage, ScanRequest};
use meridian_plan::StatementPlan;
use meridian_types::{Key, Span, Timestamp, TxnId};
use parking_lot::Mutex;

use crate::context::{Environment, Statement};
use crate::memory::Reservation;

/// The values that keys had before their first write; `None` for a key that was absent.
struct BeforeImages {
    values: BTreeMap<Key, Option<Bytes>>,
    memory: Reservation,
}

type Images = Arc<Mutex<BeforeImages>>;

/// A statement's part in hiding writes.
#[derive(Default)]
pub(crate) struct Visibility {
    /// Decided at the first volatile call; `None` inside if the statement calls no stable function.
    own: OnceLock<Option<Images>>,
    /// The images of enclosing statements, to which this statement's writes add.
    outer: Vec<Images>,
    /// Within a stable function that reads through images, the transaction beneath them.
    beneath: Option<Arc<dyn KvTxn>>,
}

impl Visibility {
    /// The part of a nested statement. A copy of a statement computes a routine's expressions, each of which sees the
    /// writes of those before it.
    pub(crate) fn within(&self, is_copy: bool) -> Visibility {
        let mut outer = self.outer.clone();
        outer.extend(self.own.get().cloned().flatten());
        let own = if is_copy { OnceLock::from(None) } else { OnceLock::new() };
        Visibility { own, outer, beneath: self.beneath.clone() }
    }

    pub(crate) fn keeps_rows(&self) -> bool {
        !self.outer.is_empty()
    }

    /// The statement for a function that this one calls, if it needs another transaction than `host` has.
    pub(super) fn for_call(&self, host: &Statement, only_reads: bool) -> Option<Statement> {
        let images = self.own.get().and_then(Option::as_ref).filter(|_| only_reads);
        if images.is_none_or(|images| images.lock().values.is_empty())
            && (only_reads || self.beneath.is_none())
        {
            return None;
        }
        let newer = host.caught_up();
        let host = newer.as_ref().unwrap_or(host);
        let latest = self.beneath.clone().filter(|_| newer.is_none()).unwrap_or_else(|| host.txn.clone());
        let (txn, beneath): (Arc<dyn KvTxn>, _) = match images {
            Some(images) => {
                (Arc::new(Earlier { txn: host.txn.clone(), images: images.clone() }), Some(latest))
            }
            // A volatile function sees all writes, whichever function calls it.
            None => (latest, None),
        };
        let mut own =
            host.nested(host.planned.clone(), Environment { txn, ..host.within(Vec::new()) }, host.depth);
        own.visibility.beneath = beneath;
        Some(own)
    }
}

impl Statement {
    /// Begins to keep before-images, if the statement calls a stable function besides the volatile one that follows.
    pub(super) fn keep_overwritten_rows(&self) {
        self.visibility.own.get_or_init(|| {
            let is_stable = |id| {
                matches!(self.catalog.object(id), Some(Object::Routine(r)) if r.volatility == RoutineVolatility::Stable)
            };
            // The statement of a CALL or a schema change is the host of whole bodies.
            let is_query = !matches!(self.planned.plan, StatementPlan::Session(_) | StatementPlan::Ddl(_));
            (is_query && self.planned.uses.iter().copied().any(is_stable)).then(|| {
                Arc::new(Mutex::new(BeforeImages { values: BTreeMap::new(), memory: self.memory.reservation() }))
            })
        });
    }

    /// Adds the present values of the keys of `writes` to the images of the enclosing statements.
    pub(crate) async fn keep_before(&self, writes: &[KvWrite]) -> Result<()> {
        for images in &self.visibility.outer {
            let keys: Vec<Key> = {
                let known = images.lock();
                writes
                    .iter()
                    .map(|write| &write.key)
                    .filter(|key| !known.values.contains_key(*key))
                    .cloned()
                    .collect()
            };
            if keys.is_empty() {
                continue;
            }
            let values = self.wait(self.txn.multi_get(keys.clone(), Locking::PLAIN)).await?;
            let mut known = images.lock();
            for (key, value) in keys.into_iter().zip(values) {
                known.memory.grow(meridian_kv_api::write_bytes(&key, value.as_ref()))?;
                known.values.entry(key).or_insert(value);
            }
        }
        Ok(())
    }
}

/// A transaction whose reads show the before-images.
struct Earlier {
    txn: Arc<dyn KvTxn>,
    images: Images,
}

#[async_trait]
impl KvTxn for Earlier {
    fn id(&self) -> Option<TxnId> {
        self.txn.id()
    }

    fn read_timestamp(&self) -> Option<Timestamp> {
        self.txn.read_timestamp()
    }

    fn reads(&self) -> Reads {
        self.txn.reads()
    }

    async fn get(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        Ok(self.multi_get(vec![key], locking).await?.pop().flatten())
    }

    async fn multi_get(&self, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        let values = self.txn.multi_get(keys.clone(), locking).await?;
        let images = self.images.lock();
        Ok(keys
            .iter()
            .zip(values)
            .map(|(key, value)| images.values.get(key).cloned().unwrap_or(value))
            .collect())
    }

    async fn lock_free(
        &self,
        keys: Vec<Key>,
        locking: Locking,
        most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        self.txn.lock_free(keys, locking, most).await
    }

    async fn scan(&self, request: ScanRequest) -> Result<ScanPage, KvError> {
        let (span, reverse, limit) = (request.span.clone(), request.reverse, request.limit.max(1));
        let page = self.txn.scan(request).await?;
        let (covered, images) = (page.covered(&span, reverse), self.images.lock());
        let within = images.values.range(covered.start.clone()..);
        let mut within = within.take_while(|(key, _)| covered.contains(key.as_bytes())).peekable();
        if within.peek().is_none() {
            return Ok(page);
        }
        let ScanPage { rows, mut resume } = page;
        let mut rows: BTreeMap<Key, Bytes> = rows.into_iter().collect();
        for (key, value) in within {
            match value {
                Some(value) => rows.insert(key.clone(), value.clone()),
                None => rows.remove(key),
            };
        }
        let mut rows: Vec<(Key, Bytes)> = rows.into_iter().collect();
        if reverse {
            rows.reverse();
        }
        if rows.len() > limit {
            resume = Some(match reverse {
                true => Span::new(span.start, Some(rows[limit - 1].0.clone())),
                false => Span::new(rows[limit].0.clone(), span.end),
            });
            rows.truncate(limit);
        }
        Ok(ScanPage { rows: rows.iter().map(|(key, value)| (key.as_bytes(), value)).collect(), resume })
    }

    async fn write(&self, writes: Vec<KvWrite>) -> Result<(), KvError> {
        self.txn.write(writes).await
    }

    fn savepoint(&self) -> Savepoint {
        self.txn.savepoint()
    }

    fn release(&self, savepoint: Savepoint) {
        self.txn.release(savepoint);
    }

    async fn rollback_to(&self, savepoint: Savepoint) -> Result<(), KvError> {
        self.txn.rollback_to(savepoint).await
    }

    fn limit_commit_timestamp(&self, max: Timestamp) {
        self.txn.limit_commit_timestamp(max);
    }

    fn raise_commit_timestamp(&self, min: Timestamp) {
        self.txn.raise_commit_timestamp(min);
    }

    async fn commit(&self) -> Result<Option<Timestamp>, KvError> {
        self.txn.commit().await
    }

    async fn rollback(&self) {
        self.txn.rollback().await;
    }
}
