//! The transactions on a counter's records. The first one that finds a counter at another site than its catalog wants
//! moves it there, so no schema change needs to know of counters (docs/decisions/0040).

use std::ops::Range;

use async_trait::async_trait;
use meridian_catalog::{
    CatalogSnapshot, Counter, CounterSite, ObjectId, SequenceDesc, StoredCounter, TableDesc,
};
use meridian_datum::SqlError;
use meridian_exec::sql_error;
use meridian_kv_api::{Attempts, Kv, KvError, KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions, transact};
use meridian_types::{Key, Timestamp};

use crate::planted::{self, Bug};

/// The records of a counter that a node draws from.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub(super) id: ObjectId,
    pub(super) site: CounterSite,
    /// Those of the site's buckets that the node uses.
    pub(super) buckets: Range<u32>,
    /// Where the counter stands while it has no root.
    untouched: Counter,
    pub(super) increment: i64,
}

/// A record that counts: a part, or a root without parts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Record {
    pub(super) key: Key,
    pub(super) bucket: u32,
    pub(super) stored: StoredCounter,
}

impl Record {
    /// The record with another counter, and without a holder.
    pub(super) fn with(&self, counter: Counter) -> Record {
        Record { stored: StoredCounter { counter, holder: None, ..self.stored }, ..self.clone() }
    }

    /// Locks the record's key, and returns its present contents.
    pub(super) async fn lock_anew(&self, txn: &dyn KvTxn) -> Result<Option<Record>, KvError> {
        let found = txn.get(self.key.clone(), Locking::EXCLUSIVE).await?;
        found.map(|bytes| Ok(Record { stored: StoredCounter::decode(&bytes)?, ..self.clone() })).transpose()
    }

    pub(super) fn write(&self) -> KvWrite {
        KvWrite { key: self.key.clone(), value: Some(self.stored.encode()) }
    }
}

#[async_trait]
pub(super) trait Recall: Sync {
    /// Ends the leases that the holder of a locked record and this node have on it. Returns the record with their
    /// rests put back, as far as those are known. Other nodes' batches stay.
    async fn recall(&self, id: ObjectId, record: Record) -> Result<Record, KvError>;
}

/// The records that a transaction locks.
#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    /// Counters of row ids have no leases to recall.
    Source(&'a Source, Option<&'a dyn Recall>),
    /// One record, if it is still like this.
    Unchanged(&'a Record),
}

impl Source {
    /// A gateway outside the database's regions draws as the primary region does.
    pub(super) fn of_sequence(kv: &dyn Kv, catalog: &CatalogSnapshot, of: &SequenceDesc) -> Source {
        let site = catalog.site_of_sequence(of);
        let mut buckets = site.buckets();
        if let CounterSite::Buckets { database, .. } = site
            && let Some(regions) = catalog.regions_with_counters(database)
        {
            let own = kv.geography().own_region().map(|own| regions.buckets_of(&own));
            buckets =
                own.filter(|own| !own.is_empty()).unwrap_or_else(|| regions.buckets_of(&regions.primary));
        }
        Source { id: of.counter_id(), site, buckets, untouched: of.untouched(), increment: of.increment }
    }

    pub(super) fn of_row_ids(catalog: &CatalogSnapshot, table: &TableDesc) -> Source {
        let site = catalog.site_beside(table);
        let untouched = Counter { last: 0, is_called: true, until: Timestamp::ZERO, changes: 0 };
        Source { id: table.id.into(), site, buckets: site.buckets(), untouched, increment: 1 }
    }

    /// The same counter, with the buckets of all regions.
    pub(super) fn everywhere(&self) -> Source {
        Source { buckets: self.site.buckets(), ..self.clone() }
    }

    /// Locks the records, after moving the counter to its site and making the missing parts. `true` if that has
    /// written anything.
    pub(super) async fn lock(
        &self,
        txn: &dyn KvTxn,
        leases: Option<&dyn Recall>,
    ) -> Result<(Vec<Record>, bool), KvError> {
        // Under the planted bug, each range of buckets has records of its own.
        let range = if planted::has(Bug::CounterStaysWithRegion) { self.buckets.start << 24 } else { 0 };
        let keys = self.site.parts(ObjectId(self.id.0 ^ range), self.buckets.clone());
        let mut parts = Vec::with_capacity(keys.len());
        if !keys.is_empty() {
            for part in txn.multi_get(keys.clone(), Locking::EXCLUSIVE).await? {
                let part = part.map(|bytes| StoredCounter::decode(&bytes)).transpose()?;
                parts.push(part.filter(|part| part.site == self.site));
            }
        }
        let (mut root, mut writes) = (None, Vec::new());
        if self.site == CounterSite::System || parts.contains(&None) {
            root = Some(self.lock_root(txn, leases, &mut writes).await?);
        }
        let mut records = Vec::with_capacity(keys.len());
        for ((key, bucket), part) in keys.into_iter().zip(self.buckets.clone()).zip(parts) {
            let stored = part.or(root).expect("the root was read for the missing parts");
            let record = Record { key, bucket, stored };
            writes.extend(part.is_none().then(|| record.write()));
            records.push(record);
        }
        if let Some(stored) = root.filter(|root| root.site == CounterSite::System) {
            records.push(Record { key: CounterSite::root(self.id), bucket: 0, stored });
        }
        let has_written = !writes.is_empty();
        if has_written {
            txn.write(writes).await?;
        }
        Ok((records, has_written))
    }

    /// Locks the root. If it names another site, adds the writes that join that site's parts into it.
    async fn lock_root(
        &self,
        txn: &dyn KvTxn,
        leases: Option<&dyn Recall>,
        writes: &mut Vec<KvWrite>,
    ) -> Result<StoredCounter, KvError> {
        let key = CounterSite::root(self.id);
        let root = match txn.get(key.clone(), Locking::EXCLUSIVE).await? {
            Some(bytes) => StoredCounter::decode(&bytes)?,
            None => StoredCounter::new(self.untouched, CounterSite::System, self.increment),
        };
        if root.site == self.site {
            return Ok(root);
        }
        let mut whole = whole(txn, self.id, root, Locking::EXCLUSIVE).await?;
        if let Some(leases) = leases {
            whole = leases.recall(self.id, whole).await?;
        }
        let whole = whole.stored.counter;
        // No record returns to a state in which a node has left it, so no batch of the old site is put back.
        let moved =
            StoredCounter::new(Counter { changes: whole.changes + 1, ..whole }, self.site, self.increment);
        let old = root.site.parts(self.id, root.site.buckets());
        txn.write(old.into_iter().map(|key| KvWrite { key, value: None }).collect()).await?;
        writes.push(KvWrite { key, value: Some(moved.encode()) });
        Ok(moved)
    }
}

impl Target<'_> {
    async fn lock(self, txn: &dyn KvTxn) -> Result<(Vec<Record>, bool), KvError> {
        match self {
            Target::Source(source, leases) => source.lock(txn, leases).await,
            Target::Unchanged(record) => Ok((
                record.lock_anew(txn).await?.into_iter().filter(|found| found == record).collect(),
                false,
            )),
        }
    }

    /// Changes one of the records, or none. The change may be made again, so only the caller keeps what it returns.
    pub(super) async fn change<T>(
        self,
        kv: &dyn Kv,
        change: impl Fn(&[Record]) -> Result<(Option<Record>, T), KvError>,
    ) -> Result<T, SqlError> {
        let (source, change) = (&self, &change);
        // Values that were taken without an answer are left out.
        transact(kv, Attempts::IDEMPOTENT, |txn| async move {
            let (records, has_written) = source.lock(&*txn).await?;
            let (changed, result) = change(&records)?;
            if let Some(record) = &changed {
                txn.write(vec![record.write()]).await?;
            }
            if has_written || changed.is_some() {
                txn.commit().await?;
            }
            Ok(result)
        })
        .await
        .map_err(sql_error)
    }
}

/// The record that counts for a root, or else the root with the counter that stands for all its parts.
async fn whole(
    txn: &dyn KvTxn,
    id: ObjectId,
    root: StoredCounter,
    locking: Locking,
) -> Result<Record, KvError> {
    if let CounterSite::Bucket { bucket, .. } = root.site
        && let Some(key) = root.site.parts(id, root.site.buckets()).pop()
        && let Some(part) = txn.get(key.clone(), locking).await?
    {
        return Ok(Record { key, bucket, stored: StoredCounter::decode(&part)? });
    }
    let stored = StoredCounter { counter: root.whole(txn, id, locking).await?, ..root };
    Ok(Record { key: CounterSite::root(id), bucket: 0, stored })
}

/// The one counter that stands for all records; `None` if there are none.
pub(super) async fn read(kv: &dyn Kv, id: ObjectId) -> Result<Option<StoredCounter>, KvError> {
    // Most roots have no parts, and are read alone.
    let mut single_operation = true;
    loop {
        let txn = kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation });
        let Some(root) = txn.get(CounterSite::root(id), Locking::SHARED).await? else { return Ok(None) };
        let root = StoredCounter::decode(&root)?;
        if root.site == CounterSite::System || !single_operation {
            return Ok(Some(whole(&*txn, id, root, Locking::SHARED).await?.stored));
        }
        single_operation = false;
    }
}
