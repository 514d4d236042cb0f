//! Where a counter lies (docs/decisions/0040).
//!
//! A counter's *root* is its record in the system shard. The root either counts itself, or names a site whose *parts*
//! count in its place: one part in a bucket of the table's region, or one in each bucket.
//!
//! Invariants:
//! - only the site that the root names has parts, and a missing part stands where the root does;
//! - a part is made, and the root changes its site, only under a lock on the root;
//! - each value belongs to one part, and only that part gives it.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use meridian_keys::regional::{BLOCK, BUCKETS, bucket_of_number};
use meridian_keys::{DescriptorId, SystemKey, counters};
use meridian_kv_api::{KvError, KvTxn, Locking};
use meridian_types::{Gate, Key, NodeId};
use prost::Message;

use super::{Counter, Run, SequenceDesc};
use crate::descriptor::TableDesc;
use crate::ids::{DatabaseId, ObjectId, TableId};
use crate::notes::Part;
use crate::region::{Locality, Regions};
use crate::snapshot::CatalogSnapshot;

/// The voters of a bucket's shard.
const VOTERS: u8 = 3;

/// The records that count for a counter.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum CounterSite {
    /// The root.
    System,
    /// One part.
    Bucket { database: DatabaseId, bucket: u32 },
    /// A part in each bucket, for the blocks of values that belong to it.
    Buckets { database: DatabaseId, descends: bool },
}

impl CounterSite {
    /// The key of a counter's root.
    pub fn root(id: ObjectId) -> Key {
        SystemKey::Sequence(DescriptorId::new(u64::from(id.0))).encode()
    }

    /// The buckets that have parts.
    pub fn buckets(self) -> Range<u32> {
        match self {
            CounterSite::System => 0..0,
            CounterSite::Bucket { bucket, .. } => bucket..bucket + 1,
            CounterSite::Buckets { .. } => 0..BUCKETS,
        }
    }

    /// The keys of a counter's parts in some of those buckets.
    pub fn parts(self, id: ObjectId, buckets: Range<u32>) -> Vec<Key> {
        match self {
            CounterSite::System => Vec::new(),
            CounterSite::Bucket { database, .. } | CounterSite::Buckets { database, .. } => {
                buckets.map(|bucket| counters::key(database.0, bucket, id.0)).collect()
            }
        }
    }
}

/// A root or a part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredCounter {
    pub counter: Counter,
    pub site: CounterSite,
    /// With [`CounterSite::Buckets`], the value that follows the root's. Its block belongs to bucket 0, so that the
    /// primary region goes on with the very value that START or `setval` has named.
    pub first: i64,
    /// The only node that may give values before `counter.until` (docs/decisions/0040). Needs `Gate::Sql5`.
    pub holder: Option<NodeId>,
}

/// Follows the counter's own fields. It is empty in the system shard's own counters while they have no holder.
#[derive(Clone, PartialEq, Message)]
struct SiteRecord {
    #[prost(uint32, optional, tag = "100")]
    holder: Option<u32>,
    #[prost(uint32, optional, tag = "250")]
    database: Option<u32>,
    /// Absent for all buckets.
    #[prost(uint32, optional, tag = "251")]
    bucket: Option<u32>,
    #[prost(bool, tag = "252")]
    descends: bool,
    #[prost(sint64, tag = "253")]
    first: i64,
}

impl StoredCounter {
    /// A counter as it arrives at a site. `increment` is that of its sequence.
    pub fn new(counter: Counter, site: CounterSite, increment: i64) -> Self {
        let first = match site {
            CounterSite::Buckets { .. } if counter.is_called => counter.last.saturating_add(increment),
            CounterSite::Buckets { .. } => counter.last,
            CounterSite::System | CounterSite::Bucket { .. } => 0,
        };
        StoredCounter { counter, site, first, holder: None }
    }

    /// The record's bytes.
    pub fn encode(&self) -> Bytes {
        let (database, bucket, descends) = match self.site {
            CounterSite::System => (None, None, false),
            CounterSite::Bucket { database, bucket } => (Some(database.0), Some(bucket), false),
            CounterSite::Buckets { database, descends } => (Some(database.0), None, descends),
        };
        let mut bytes = self.counter.encode();
        let holder = self.holder.map(NodeId::get);
        bytes.extend(SiteRecord { holder, database, bucket, descends, first: self.first }.encode_to_vec());
        bytes.into()
    }

    /// Reads a record.
    ///
    /// # Errors
    /// It is damaged.
    pub fn decode(bytes: &[u8]) -> Result<Self, KvError> {
        let (Some(counter), Ok(record)) = (Counter::decode(bytes), SiteRecord::decode(bytes)) else {
            return Err(KvError::Internal { detail: "the counter of a sequence can't be read".to_owned() });
        };
        let site = match (record.database.map(DatabaseId), record.bucket) {
            (None, _) => CounterSite::System,
            (Some(database), Some(bucket)) => CounterSite::Bucket { database, bucket },
            (Some(database), None) => CounterSite::Buckets { database, descends: record.descends },
        };
        Ok(StoredCounter { counter, site, first: record.first, holder: record.holder.map(NodeId::new) })
    }

    /// The counter that stands for this part and for `others`: it lies behind all values that they have given.
    pub fn joined_with(&self, others: Counter) -> Counter {
        let own = self.counter;
        let furthest = match self.site {
            CounterSite::Buckets { descends, .. } => {
                let way = |c: &Counter| (if descends { !c.last } else { c.last }, c.is_called);
                std::cmp::max_by_key(own, others, way)
            }
            CounterSite::System | CounterSite::Bucket { .. } => own,
        };
        Counter { until: own.until.max(others.until), changes: own.changes.max(others.changes), ..furthest }
    }

    /// Reads the parts of this root, and returns the one counter that stands for them.
    ///
    /// # Errors
    /// The store's.
    pub async fn whole(&self, txn: &dyn KvTxn, id: ObjectId, locking: Locking) -> Result<Counter, KvError> {
        let mut whole = self.counter;
        if self.site != CounterSite::System {
            let parts = txn.multi_get(self.site.parts(id, self.site.buckets()), locking).await?;
            for part in parts.into_iter().flatten() {
                whole = StoredCounter::decode(&part)?.joined_with(whole);
            }
        }
        Ok(whole)
    }
}

impl SequenceDesc {
    /// [`SequenceDesc::take`] from the record in a bucket. A part of several gives values of one block.
    pub fn take_from(&self, part: &StoredCounter, bucket: u32, wanted: u64) -> Option<(Run, i64)> {
        if !matches!(part.site, CounterSite::Buckets { .. }) {
            return self.take(&part.counter, wanted);
        }
        assert!(self.may_spread(), "the search for a bucket's next block would not end");
        let mut from = part.counter;
        loop {
            let (_, next) = self.take(&from, 1)?;
            let block = next.div_euclid(BLOCK);
            let end = block * BLOCK + if self.increment > 0 { BLOCK - 1 } else { 0 };
            let in_block = ((end - next) / self.increment).unsigned_abs() + 1;
            let owner = if block == part.first.div_euclid(BLOCK) { 0 } else { bucket_of_number(next) };
            if owner == bucket {
                return self.take(&from, wanted.min(in_block));
            }
            from = Counter { last: self.take(&from, in_block)?.1, is_called: true, ..from };
        }
    }

    /// True if each bucket's values come once, and every block has one.
    fn may_spread(&self) -> bool {
        !self.cycle && self.increment.unsigned_abs() <= BLOCK.unsigned_abs()
    }
}

impl CatalogSnapshot {
    /// The site that a sequence's counter should have. It follows the table that owns the sequence, and those whose
    /// defaults draw from it. Without a common home it stays in the system shard, which outlives any region.
    pub fn site_of_sequence(&self, sequence: &SequenceDesc) -> CounterSite {
        let database = self.schema_by_id(sequence.head.schema).map(|schema| schema.database);
        let Some((database, regions)) = database.and_then(|id| Some((id, self.regions_with_counters(id)?)))
        else {
            return CounterSite::System;
        };
        let drawing =
            self.users(sequence.head.id).iter().filter(|user| matches!(user.from.1, Part::Default(_)));
        let ids =
            drawing.map(|user| TableId(user.from.0.0)).chain(sequence.owned_by.map(|(table, ..)| table));
        let mut tables: Vec<&TableDesc> = Vec::new();
        for id in ids.filter(|id| !id.is_temporary()).collect::<BTreeSet<TableId>>() {
            tables.extend(self.table(id).into_iter().chain(self.partition_tree(id)).map(|table| &**table));
        }
        if regions.all.len() > 1
            && sequence.may_spread()
            && !sequence.keeps_order
            && tables.iter().any(|table| table.row_region.is_some())
        {
            return CounterSite::Buckets { database, descends: sequence.increment < 0 };
        }
        let stored = tables.into_iter().filter(|table| table.partitioning.is_none());
        let mut sites = stored.map(|table| self.site_beside(table));
        let first = sites.next().unwrap_or(CounterSite::System);
        if sites.all(|site| site == first) { first } else { CounterSite::System }
    }

    /// The site of a counter that only this table draws from, such as that of its row ids.
    pub fn site_beside(&self, table: &TableDesc) -> CounterSite {
        let beside = || {
            let database = self.schema_by_id(table.schema)?.database;
            let regions = self.regions_with_counters(database)?;
            let placement = self.placement_of(table, Part::Whole);
            // A bucket would not survive all that such a table does.
            if placement.regions.is_some() || placement.votes.is_some_and(|(voters, _)| voters > VOTERS) {
                return None;
            }
            let home = match self.locality_of(table) {
                Locality::ByRow if table.row_region.is_some() && regions.all.len() > 1 => return None,
                Locality::Regional(home) => placement.leader.or(home),
                Locality::ByRow | Locality::Global => placement.leader,
            };
            let bucket = regions.buckets_of(home.as_ref().unwrap_or(&regions.primary)).next()?;
            Some(CounterSite::Bucket { database, bucket })
        };
        beside().unwrap_or(CounterSite::System)
    }

    /// The regions of a database whose counters may leave the system shard.
    pub fn regions_with_counters(&self, database: DatabaseId) -> Option<&Regions> {
        self.database_by_id(database)?.notes.regions.as_ref().filter(|_| self.has(Gate::Regions4))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::sequence;
    use super::*;

    #[test]
    fn the_buckets_together_give_each_value_once() {
        for (first, increment) in [(1, 1), (100_000, 7), (-1, -3), (5, BLOCK), (i64::MAX - 300_000, 50)] {
            let (min, max) = (first - 300_000, first + 300_000);
            let s = SequenceDesc { min, max, increment, cycle: false, first, start: first, ..sequence() };
            let site = CounterSite::Buckets { database: DatabaseId(5), descends: increment < 0 };
            let root = StoredCounter::new(s.untouched(), site, increment);
            let (mut given, mut whole) = (Vec::new(), root.counter);
            for bucket in site.buckets() {
                let mut part = root;
                while let Some((mut run, last)) = s.take_from(&part, bucket, 1_000) {
                    (part.counter.last, part.counter.is_called) = (last, true);
                    given.extend(std::iter::from_fn(|| run.give()));
                }
                assert_eq!(StoredCounter::decode(&part.encode()).unwrap(), part);
                whole = part.joined_with(whole);
            }
            assert_eq!(given[0], first, "bucket 0 begins");
            given.sort_by_key(|value| value * increment.signum());
            let (mut all, last) = s.take(&s.untouched(), u64::MAX).unwrap();
            assert!(given.into_iter().eq(std::iter::from_fn(|| all.give())), "from {first} by {increment}");
            assert_eq!(whole.last, last);
        }
    }

    #[test]
    fn a_counter_in_the_system_shard_has_the_bytes_of_earlier_releases() {
        let counter = sequence().untouched();
        assert_eq!(StoredCounter::new(counter, CounterSite::System, 1).encode(), counter.encode());
    }
}
