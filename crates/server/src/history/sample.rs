//! The numbers that a node records about itself, and how they add up.

use meridian_rpc::admin::NodeStatus;
use prost::Message;

/// A node's numbers over a span of time. The tags are frozen.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Sample {
    /// Milliseconds since 1970, as the node knew them.
    #[prost(uint64, tag = "1")]
    pub(super) end: u64,
    /// Milliseconds since the sample before, by the monotonic clock.
    #[prost(uint64, tag = "2")]
    pub(super) span: u64,
    /// In the order of [`MEASURES`]. Another release may have more or fewer.
    #[prost(uint64, repeated, tag = "3")]
    pub(super) values: Vec<u64>,
    /// The bucket of the first of `latencies`.
    #[prost(uint32, tag = "4")]
    pub(super) first_bucket: u32,
    /// Statements by the bucket of their latency, without the empty buckets at both ends.
    #[prost(uint64, repeated, tag = "5")]
    pub(super) latencies: Vec<u64>,
}

/// How the values of a measure combine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// The growth of a counter. It adds up over time and nodes, and is shown per second.
    Rate,
    /// A level. Its peak stands for a span of time, and the nodes' peaks add up.
    Total,
    /// A level whose greatest value counts, over time and nodes. Zero means that it is unknown.
    Highest,
    /// A level whose least value counts.
    Lowest,
}

/// One series of the charts.
pub(super) struct Measure {
    /// Its name in JSON.
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    /// The stored value of one unit that is shown.
    pub(super) unit: f64,
    read: fn(&Reading) -> u64,
}

const fn measure(name: &'static str, kind: Kind, unit: f64, read: fn(&Reading) -> u64) -> Measure {
    Measure { name, kind, unit, read }
}

/// The order is stored, so a new measure goes at the end.
pub(super) const MEASURES: [Measure; 19] = [
    measure("statements", Kind::Rate, 1.0, |r| r.counter("sql_statements")),
    measure("selects", Kind::Rate, 1.0, |r| r.counter("sql_selects")),
    measure("writes", Kind::Rate, 1.0, |r| r.counter("sql_writes")),
    measure("commits", Kind::Rate, 1.0, |r| r.counter("sql_commits")),
    measure("rollbacks", Kind::Rate, 1.0, |r| r.counter("sql_rollbacks")),
    measure("errors", Kind::Rate, 1.0, |r| r.counter("sql_errors")),
    measure("serialization_failures", Kind::Rate, 1.0, |r| r.counter("serialization_failures")),
    measure("retries", Kind::Rate, 1.0, |r| r.counter("retried_statements") + r.counter("retried_blocks")),
    measure("log_bytes", Kind::Rate, 1.0, |r| r.counter("log_bytes")),
    measure("cpu_cores", Kind::Rate, 1e3, |r| r.cpu_millis),
    measure("sessions", Kind::Total, 1.0, |r| r.status.sessions),
    measure("active_sessions", Kind::Total, 1.0, |r| r.active_sessions),
    measure("leaders", Kind::Total, 1.0, |r| r.leaders),
    measure("memory_bytes", Kind::Total, 1.0, |r| r.memory),
    measure("memory_limit_bytes", Kind::Total, 1.0, |r| r.memory_limit),
    measure("disk_used_bytes", Kind::Total, 1.0, |r| r.status.disk.total.saturating_sub(r.status.disk.free)),
    measure("disk_free_bytes", Kind::Lowest, 1.0, |r| r.status.disk.free),
    measure("disk_delay_seconds", Kind::Highest, 1e9, |r| r.status.disk.delay_ns),
    measure("epsilon_seconds", Kind::Highest, 1e9, |r| {
        r.status
            .clock
            .interval
            .map_or(0, |(earliest, latest)| (latest - earliest).half_up().as_nanos().max(1))
    }),
];

/// The counters and levels of a node at one moment.
#[derive(Default)]
pub(super) struct Reading {
    /// The source of the metrics, too.
    pub(super) status: NodeStatus,
    pub(super) cpu_millis: u64,
    pub(super) memory: u64,
    pub(super) memory_limit: u64,
    pub(super) active_sessions: u64,
    pub(super) leaders: u64,
    /// Statements since the start, by the bucket of their latency.
    pub(super) latencies: Vec<u64>,
}

impl Reading {
    /// Zero for a counter of SQL before SQL is served.
    fn counter(&self, name: &str) -> u64 {
        self.status.counters.iter().find(|(known, _)| known == name).map_or(0, |(_, count)| *count)
    }
}

impl Sample {
    /// The sample of the span between two readings.
    pub(super) fn between(before: &Reading, now: &Reading, end: u64, span: u64) -> Sample {
        let value = |measure: &Measure| match measure.kind {
            Kind::Rate => (measure.read)(now).saturating_sub((measure.read)(before)),
            _ => (measure.read)(now),
        };
        let grown = |(at, count): (usize, &u64)| {
            count.saturating_sub(before.latencies.get(at).copied().unwrap_or_default())
        };
        let mut sample =
            Sample { end, span, values: MEASURES.iter().map(value).collect(), ..Sample::default() };
        sample.set_latencies(now.latencies.iter().enumerate().map(grown).collect());
        sample
    }

    fn set_latencies(&mut self, mut buckets: Vec<u64>) {
        buckets.truncate(buckets.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1));
        let first = buckets.iter().position(|count| *count > 0).unwrap_or_default();
        self.latencies = buckets.split_off(first);
        self.first_bucket = first as u32;
    }

    /// Adds its latencies to a histogram of all buckets.
    pub(super) fn add_latencies_to(&self, buckets: &mut [u64]) {
        for (sum, count) in buckets.iter_mut().skip(self.first_bucket as usize).zip(&self.latencies) {
            *sum = sum.saturating_add(*count);
        }
    }

    /// Extends the sample by another one of the same node.
    pub(super) fn absorb(&mut self, other: &Sample) {
        self.span += other.span;
        for ((own, more), measure) in self.values.iter_mut().zip(&other.values).zip(&MEASURES) {
            *own = match measure.kind {
                Kind::Rate => own.saturating_add(*more),
                Kind::Total | Kind::Highest => (*own).max(*more),
                Kind::Lowest => (*own).min(*more),
            };
        }
        let mut buckets = vec![0; meridian_session::LATENCY_BUCKETS];
        self.add_latencies_to(&mut buckets);
        other.add_latencies_to(&mut buckets);
        self.set_latencies(buckets);
    }
}
