//! The statistics of statements as nodes store and exchange them, and `meridian.statements` (docs/decisions/0120).

mod extension;
mod plans;
mod rehearsal;
mod sample;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use meridian_datum::{ArrayValue, DataType, Datum, Result, SqlError, SqlState};
use prost::Message;

pub(crate) use extension::extension_rows;
pub use plans::PlanRecord;
pub(crate) use plans::plan_rows;
pub(crate) use rehearsal::{broken_rows, plan_known_statements};
pub use sample::{SAMPLE_BYTES_MAX, Sample, stable_hash};

use crate::context::Statement;

/// The counts of the statements of one text and one source. It holds no literal. The tags are frozen.
#[derive(Clone, PartialEq, Message)]
pub struct StatementRecord {
    /// A hash of the whole text and of the source, the same on all nodes.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The start of the text, with `_` for each literal.
    #[prost(string, tag = "2")]
    pub statement: String,
    /// `None` for COMMIT, which is counted for all sessions together.
    #[prost(message, optional, tag = "3")]
    pub source: Option<StatementSource>,
    /// The place of the statement's class among those of the latency metrics.
    #[prost(uint32, tag = "4")]
    pub class: u32,
    /// Executions, failures, retries, rows and plans. From version 5 on also trips to other nodes, written and voting
    /// shards of commits, and nanoseconds of waits for other transactions.
    #[prost(uint64, repeated, tag = "5")]
    pub counts: Vec<u64>,
    /// Nanoseconds of all runs, and then of each part of the latency.
    #[prost(uint64, repeated, tag = "6")]
    pub nanos: Vec<u64>,
    /// Nanoseconds of the longest run.
    #[prost(uint64, tag = "7")]
    pub max_nanos: u64,
    /// Hits, misses and shared executions of the result cache.
    #[prost(uint64, repeated, tag = "8")]
    pub cached: Vec<u64>,
    /// Why the last result was not cached.
    #[prost(string, optional, tag = "9")]
    pub not_cached_because: Option<String>,
    /// When its node last noticed an execution, in microseconds of the PostgreSQL epoch.
    #[prost(int64, tag = "10")]
    pub last_seen: i64,
    /// `None` for statements that are not rehearsed, such as schema changes.
    #[prost(message, optional, tag = "11")]
    pub sample: Option<Sample>,
    /// The round trips between regions that its executions have waited for, by cause and region.
    #[prost(btree_map = "string, uint64", tag = "200")]
    pub trips: BTreeMap<String, u64>,
    /// The plans that it has run with.
    #[prost(message, repeated, tag = "420")]
    pub plans: Vec<PlanRecord>,
}

/// The sessions that send a statement. The tags are frozen.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StatementSource {
    /// The database's oid.
    #[prost(uint32, tag = "1")]
    pub database_id: u32,
    /// The database's name at the first execution.
    #[prost(string, tag = "2")]
    pub database: String,
    /// `current_user`
    #[prost(string, tag = "3")]
    pub role: String,
    /// The client was let in without a role of that name.
    #[prost(bool, tag = "4")]
    pub is_unlisted: bool,
    /// The setting `search_path`.
    #[prost(string, repeated, tag = "5")]
    pub search_path: Vec<String>,
    /// The setting `application_name`.
    #[prost(string, tag = "6")]
    pub application: String,
}

/// The records of one node, or of several.
#[derive(Clone, PartialEq, Message)]
pub struct StatementReport {
    /// One for each text and source.
    #[prost(message, repeated, tag = "1")]
    pub records: Vec<StatementRecord>,
    /// `false` if stored records are missing from it.
    #[prost(bool, tag = "2")]
    pub is_complete: bool,
    /// In a report of the cluster: the nodes that gave no answer.
    #[prost(uint32, repeated, tag = "421")]
    pub silent: Vec<u32>,
}

impl StatementRecord {
    /// How often the statement has run.
    pub fn executions(&self) -> u64 {
        nth(&self.counts, 0)
    }

    fn failures(&self) -> u64 {
        nth(&self.counts, 1)
    }

    /// The length of [`StatementRecord::to_bytes`].
    pub fn size(&self) -> usize {
        self.encoded_len()
    }

    /// The stored form.
    pub fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// Returns `None` for bytes that are no record.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Self::decode(bytes).ok()
    }

    /// Adds the counts of another node. The later execution gives the sample.
    fn add(&mut self, other: StatementRecord) {
        let pairs = [
            (&mut self.counts, &other.counts),
            (&mut self.nanos, &other.nanos),
            (&mut self.cached, &other.cached),
        ];
        for (own, more) in pairs {
            own.resize(own.len().max(more.len()), 0);
            own.iter_mut().zip(more).for_each(|(own, more)| *own = own.saturating_add(*more));
        }
        for (cause, count) in other.trips {
            *self.trips.entry(cause).or_default() += count;
        }
        plans::add(&mut self.plans, other.plans);
        self.max_nanos = self.max_nanos.max(other.max_nanos);
        if other.last_seen > self.last_seen {
            (self.last_seen, self.not_cached_because) = (other.last_seen, other.not_cached_because);
            self.sample = other.sample.or(self.sample.take());
        } else if self.sample.is_none() {
            self.sample = other.sample;
        }
    }

    /// The id as text, because JSON's readers round large numbers.
    fn shown_id(&self) -> Datum {
        Datum::from(format!("{:016x}", self.id))
    }

    fn row(&self) -> Vec<Datum> {
        let seconds = |nanos: u64| Datum::Float8(nanos as f64 / 1e9);
        let mut row = vec![Datum::from(&*self.statement)];
        row.extend((0..4).map(|at| count(nth(&self.counts, at))));
        row.extend([seconds(nth(&self.nanos, 0)), seconds(self.max_nanos)]);
        row.extend((1..=8).map(|part| seconds(nth(&self.nanos, part))));
        row.extend((0..3).map(|at| count(nth(&self.cached, at))));
        row.push(self.not_cached_because.clone().into());
        let of_source = |source: &StatementSource| {
            [&source.database, &source.role, &source.search_path.join(", "), &source.application]
                .map(|text| Datum::from(text.as_str()))
        };
        row.extend(self.source.as_ref().map(of_source).unwrap_or_default());
        let of_sample = |sample: &Sample| {
            let types = sample.type_names.iter().map(|name| Datum::from(name.as_str())).collect();
            [Datum::from(&*sample.text), Datum::Array(ArrayValue::new(DataType::Text, types).into())]
        };
        row.extend(self.sample.as_ref().filter(|s| !s.text.is_empty()).map(of_sample).unwrap_or_default());
        row.push(Datum::TimestampTz(self.last_seen));
        let causes: Vec<String> =
            self.trips.iter().map(|(cause, count)| format!("{count} {cause}")).collect();
        row.push(count(self.trips.values().sum()));
        row.push((!causes.is_empty()).then(|| causes.join(", ")).into());
        row.push(self.shown_id());
        row.extend((5..8).map(|at| count(nth(&self.counts, at))));
        row.push(seconds(nth(&self.counts, 8)));
        row
    }
}

impl StatementReport {
    /// The form in which a node answers another.
    pub fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// Returns `None` for bytes that are no report.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Self::decode(bytes).ok()
    }
}

/// A later release may store more counts, and an earlier one fewer.
fn nth(counts: &[u64], at: usize) -> u64 {
    counts.get(at).copied().unwrap_or_default()
}

fn count(n: u64) -> Datum {
    Datum::Int(i64::try_from(n).unwrap_or(i64::MAX))
}

/// `n2, n5`
fn names(nodes: &[u32]) -> String {
    nodes.iter().map(|node| format!("n{node}")).collect::<Vec<_>>().join(", ")
}

/// The records of all nodes. Warns the client of those that may be missing.
async fn report(stmt: &Statement) -> Result<StatementReport> {
    let report = stmt.cancel.guard(stmt.session.statements()).await?;
    if !report.silent.is_empty() {
        let message = format!(
            "the latest statements are missing from nodes that run an earlier release or do not answer: {}",
            names(&report.silent)
        );
        stmt.session.warn(SqlError::new(SqlState::WARNING, message));
    }
    if !report.is_complete {
        let message = "statements may be missing, because their stored statistics could not be read";
        stmt.session.warn(SqlError::new(SqlState::WARNING, message));
    }
    Ok(report)
}

/// The records of the cluster, each summed over the nodes.
async fn of_cluster(stmt: &Statement) -> Result<Vec<StatementRecord>> {
    Ok(summed(report(stmt).await?.records))
}

fn summed(records: Vec<StatementRecord>) -> Vec<StatementRecord> {
    let mut sums = BTreeMap::new();
    for record in records {
        match sums.entry(record.id) {
            Entry::Vacant(entry) => _ = entry.insert(record),
            Entry::Occupied(mut entry) => entry.get_mut().add(record),
        }
    }
    sums.into_values().collect()
}

/// The rows of `meridian.statements`.
pub(crate) async fn rows(stmt: &Statement) -> Result<Vec<Vec<Datum>>> {
    Ok(of_cluster(stmt).await?.iter().map(StatementRecord::row).collect())
}
