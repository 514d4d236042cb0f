//! Prometheus text from a node's status.

use std::fmt::Write;

use meridian_member::health::{rising_writes, too_few_votes};
use meridian_rpc::admin::NodeStatus;
use meridian_rpc::probes::{Condition, LinkNote};
use meridian_session::Distribution;
use meridian_storage_rocksdb::EngineMetrics;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

pub(super) fn write_gauge(out: &mut String, name: &str, help: &str, value: f64) {
    // Prometheus' own way to write it.
    let value = if value == f64::INFINITY { "+Inf".to_owned() } else { value.to_string() };
    writeln!(out, "# HELP meridian_{name} {help}\n# TYPE meridian_{name} gauge\nmeridian_{name} {value}")
        .expect("a string takes any text");
}

/// A gauge with a series for each set of labels. Its name is announced also while it has none.
pub(super) fn write_family(
    out: &mut String,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = (String, f64)>,
) {
    writeln!(out, "# HELP meridian_{name} {help}\n# TYPE meridian_{name} gauge")
        .expect("a string takes any text");
    for (labels, value) in series {
        writeln!(out, "meridian_{name}{labels} {value}").expect("a string takes any text");
    }
}

/// The labels of a series. Their values may be any text.
pub(super) fn labels(pairs: &[(&str, &str)]) -> String {
    let escaped = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let pairs: Vec<String> =
        pairs.iter().map(|(name, value)| format!("{name}=\"{}\"", escaped(value))).collect();
    format!("{{{}}}", pairs.join(","))
}

pub(crate) fn evictions() -> String {
    let ports = crate::open_files::ports();
    let evicted: u64 = [&ports.sql, &ports.http, &ports.nodes].iter().map(|port| port.evicted()).sum();
    format!(
        "# TYPE meridian_connections_evicted_total counter\nmeridian_connections_evicted_total {evicted}\n"
    )
}

pub(crate) fn result_cache(bytes: usize) -> String {
    let mut out = String::new();
    write_gauge(
        &mut out,
        "result_cache_bytes",
        "Memory that cached results and their keys hold.",
        bytes as f64,
    );
    out
}

/// The metrics of the node's engines and memory. `accounted` is the bytes that statements and sessions hold.
pub(crate) fn resources(engines: &[EngineMetrics], accounted: usize, query_tasks: usize) -> String {
    let mut out = String::new();
    let mut gauge = |name: &str, help: &str, value: usize| write_gauge(&mut out, name, help, value as f64);
    gauge(
        "writes_stopped",
        "Engines whose writes wait for a flush or a compaction.",
        engines.iter().filter(|e| e.write_stopped).count(),
    );
    gauge(
        "writes_delayed",
        "Engines that slow their writes down.",
        engines.iter().filter(|e| e.delayed_write_rate > 0).count(),
    );
    gauge(
        "compaction_debt_bytes",
        "Bytes that compactions have yet to rewrite.",
        engines.iter().map(|e| e.pending_compaction as usize).sum(),
    );
    gauge("memory_limit_bytes", "Memory that the process keeps within.", crate::memory::of_process());
    gauge(
        "memory_resident_bytes",
        "Memory of the process, without mapped files.",
        crate::memory::resident().unwrap_or(0),
    );
    gauge("memory_accounted_bytes", "Memory that statements and sessions hold.", accounted);
    gauge("query_tasks", "Tasks of distributed queries that run here, or whose output is kept.", query_tasks);
    out
}

/// The metrics of this node, which is one of so many.
pub(crate) fn render(status: &NodeStatus, nodes: usize) -> String {
    let mut out = String::with_capacity(4096);
    let mut gauge = |name: &str, help: &str, value: f64| write_gauge(&mut out, name, help, value);
    let leads = status.replicas.iter().filter(|r| r.is_leader).count();
    let sum =
        |f: fn(&meridian_shard::ReplicaStatus) -> usize| status.replicas.iter().map(f).sum::<usize>() as f64;
    gauge("sessions", "Open SQL sessions.", status.sessions as f64);
    gauge("transactions", "Open read-write transactions of this gateway.", status.transactions as f64);
    gauge("replicas", "Shard replicas on this node.", status.replicas.len() as f64);
    gauge("leaders", "Shards that this node leads.", leads as f64);
    gauge(
        "replicas_without_leader",
        "Shard replicas on this node that know of no leader.",
        status.replicas.iter().filter(|r| r.leader.is_none()).count() as f64,
    );
    gauge(
        "shards_short_of_voters",
        "Shards that this node leads with fewer than three voters, in a cluster of three nodes or more.",
        status
            .replicas
            .iter()
            .filter(|r| r.is_leader && too_few_votes(&r.descriptor, nodes).is_some())
            .count() as f64,
    );
    gauge(
        "shards_misplaced",
        "Shards that this node leads, and that have not met their home or survival goal for 90 seconds.",
        status.misplaced.len() as f64,
    );
    gauge(
        "rising_key_writes",
        "The most rows a second that a shard led here takes with rising keys.",
        status.replicas.iter().map(rising_writes).max().unwrap_or(0) as f64,
    );
    gauge("prepared_transactions", "Prepared and undecided transactions.", sum(|r| r.prepared));
    gauge("lock_holders", "Transactions that hold locks here.", sum(|r| r.lock_holders));
    gauge("lock_waiters", "Requests that wait for a lock here.", sum(|r| r.lock_waiters));
    gauge("page_cache_bytes", "Memory of the pages that are kept for scans.", status.page_bytes as f64);
    gauge("disk_failed", "1 when the log cannot be written.", f64::from(u8::from(status.disk_failed)));
    gauge("disk_delay_seconds", "How long operations of the disk take.", status.disk.delay_ns as f64 / 1e9);
    gauge(
        "disk_late",
        "0 while the disk is quick enough, 1 while it is late, 2 while other nodes lead for that reason.",
        f64::from(u8::from(status.disk.is_late) + u8::from(status.disk.is_unfit)),
    );
    let links =
        |holds: fn(&LinkNote) -> bool| status.links.troubled.iter().filter(|note| holds(note)).count() as f64;
    gauge(
        "links_lossy",
        "Links to other nodes that lose packets.",
        links(|note| note.condition == Condition::Lossy),
    );
    gauge("links_bypassed", "Nodes that are called by way of a third.", links(|note| note.via.is_some()));
    gauge(
        "links_unfit",
        "1 while other nodes lead because of this node's links.",
        f64::from(u8::from(status.links.is_unfit)),
    );
    gauge(
        "damaged_ranges",
        "Key ranges that bad blocks have taken, until their repair.",
        status.disk.damaged_ranges as f64,
    );
    gauge(
        "lost_ranges",
        "Damaged key ranges for which no sound copy is found.",
        status.disk.lost_ranges as f64,
    );
    gauge(
        "damaged_replicas",
        "Replicas whose state is damaged, until a copy arrives.",
        status.disk.damaged_replicas as f64,
    );
    gauge("disk_free_bytes", "Free on the device of the data directory.", status.disk.free as f64);
    gauge("disk_total_bytes", "Size of the device of the data directory.", status.disk.total as f64);
    gauge(
        "disk_used_bytes",
        "Used on the device of the data directory, by whatever it is.",
        status.disk.total.saturating_sub(status.disk.free) as f64,
    );
    gauge(
        "disk_short",
        "0 while the disk has room, 1 when the node gives its leaderships away, 2 when it stores only what makes room, 3 when \
         it is full.",
        f64::from(status.disk.room.number()),
    );
    gauge("uptime_seconds", "Seconds since the start.", status.uptime_ns as f64 / 1e9);
    gauge(
        "clock_sure",
        "1 while the clock is bounded.",
        f64::from(u8::from(status.clock.interval.is_some())),
    );
    gauge(
        "clock_detects_migrations",
        "1 if the clock notices a live migration of the machine, through /dev/vmclock0.",
        f64::from(u8::from(meridian_node::detects_migrations())),
    );
    if let Some((earliest, latest)) = status.clock.interval {
        let epsilon = (latest - earliest).half_up().as_nanos();
        gauge("clock_epsilon_seconds", "Half the width of TrueTime's interval.", epsilon as f64 / 1e9);
    }
    if let Some(parts) = status.clock.parts {
        let seconds = |ns: u64| ns as f64 / 1e9;
        gauge(
            "clock_epsilon_masters_seconds",
            "The part of epsilon that the time masters do not know themselves.",
            seconds(parts.masters_ns),
        );
        gauge(
            "clock_epsilon_network_seconds",
            "The part of epsilon that comes from the way to the time masters.",
            seconds(parts.network_ns),
        );
        gauge(
            "clock_epsilon_drift_seconds",
            "The part of epsilon that has grown since the last poll.",
            seconds(parts.drift_ns),
        );
    }
    let rejected = status.clock.sources.iter().filter(|s| !s.accepted).count();
    gauge("clock_masters_rejected", "Time masters that are silent or disagree.", rejected as f64);
    let jump = status.clock.jump_ns.unwrap_or(0) as f64 / 1e9;
    gauge("clock_refused_jump_seconds", "The jump of the time source that this node does not follow.", jump);
    let keeping = status.clock.keeping.clone().unwrap_or_default();
    gauge(
        "clock_keepers",
        "The nodes that keep the cluster's own time; 0 on UTC.",
        keeping.keepers.len() as f64,
    );
    gauge(
        "clock_source_changing",
        "1 while the cluster changes its source of time, or its keepers.",
        f64::from(u8::from(keeping.next.is_some())),
    );
    gauge(
        "clock_lead_seconds",
        "How far the cluster's own time is ahead of most keepers' system clocks.",
        keeping.lead_ns as f64 / 1e9,
    );
    let contradictions = status.clock.contradictions.len() as f64;
    gauge("clock_contradictions", "Nodes whose clocks contradict this node's time source.", contradictions);
    gauge(
        "clock_drift_faults",
        "How often the time masters' agreements contradicted each other.",
        status.clock.drift_faults as f64,
    );
    gauge(
        "region_alone",
        "1 while this node is cut off with its region, and goes on under regional autonomy.",
        f64::from(u8::from(meridian_member::health::stands_alone(status))),
    );
    gauge(
        "trusted_time_lag_seconds",
        "By how much expiry and garbage collection are behind a leap of the clock.",
        (status.trusted_lag_ns / 1_000_000_000) as f64,
    );
    write_family(
        &mut out,
        "clock_master_accepted",
        "1 for masters inside of the majority's interval.",
        status
            .clock
            .sources
            .iter()
            .map(|s| (labels(&[("master", s.master.as_str())]), f64::from(u8::from(s.accepted)))),
    );
    write_family(
        &mut out,
        "forked",
        "Followers that have met another history.",
        status.forked.iter().map(|(kind, count)| (labels(&[("follower", kind.as_str())]), *count as f64)),
    );
    for (name, value) in &status.gauges {
        let value = if *value == u64::MAX { "+Inf".to_owned() } else { value.to_string() };
        writeln!(out, "# TYPE meridian_{name} gauge\nmeridian_{name} {value}")
            .expect("a string takes any text");
    }
    for (name, value) in &status.counters {
        writeln!(out, "# TYPE meridian_{name}_total counter\nmeridian_{name}_total {value}")
            .expect("a string takes any text");
    }
    out
}

/// The histograms of the latencies of statements, by class and part, at one moment. Sessions count them without locks.
#[derive(Debug)]
struct Latencies(Vec<(&'static str, &'static str, Distribution)>);

impl Collector for Latencies {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let (name, help) = ("meridian_statement_seconds", "What the parts of statements' latencies took.");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (class, part, Distribution { buckets, count, seconds }) in &self.0 {
            // The encoder adds the buckets up.
            let mut below = 0;
            let all = buckets.iter().copied().chain([(f64::INFINITY, *count)]);
            let each: Vec<_> = all
                .map(|(bound, upto)| (bound, upto.saturating_sub(std::mem::replace(&mut below, upto))))
                .collect();
            let labels = [("class", *class), ("part", *part)];
            family.encode_family(&labels)?.encode_histogram::<NoLabelSet>(*seconds, *count, &each, None)?;
        }
        Ok(())
    }
}

/// The text of those histograms.
pub(crate) fn latencies(all: Vec<(&'static str, &'static str, Distribution)>) -> String {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Latencies(all)));
    let mut out = String::new();
    text::encode_registry(&mut out, &registry).expect("a string takes any text");
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_engine_that_has_stopped_its_writes_is_shown() {
        let stopped = EngineMetrics { write_stopped: true, ..EngineMetrics::default() };
        let text = resources(&[EngineMetrics::default(), stopped], 0, 0);
        assert!(
            text.contains("\nmeridian_writes_stopped 1\n") && text.contains("\nmeridian_writes_delayed 0\n")
        );
    }

    #[test]
    fn a_label_stays_text() {
        assert_eq!(labels(&[("a", "1"), ("b", "\"} 1\n\\")]), r#"{a="1",b="\"} 1\n\\"}"#);
    }

    #[test]
    fn histograms_have_the_form_that_prometheus_reads() {
        let buckets = vec![(0.000016, 1), (0.000032, 3)];
        let text = latencies(vec![("write", "locks", Distribution { buckets, count: 4, seconds: 1.5 })]);
        let labels = "class=\"write\",part=\"locks\"";
        for line in [
            format!(
                "_bucket{{le=\"0.000032\",{labels}}} 3
"
            ),
            format!(
                "_bucket{{le=\"+Inf\",{labels}}} 4
"
            ),
            format!(
                "_sum{{{labels}}} 1.5
"
            ),
            format!(
                "_count{{{labels}}} 4
"
            ),
        ] {
            assert!(text.contains(&line), "{line} is not in {text}");
        }
        assert!(
            latencies(Vec::new()).ends_with(
                "histogram
"
            ),
            "its name is known before the first statement"
        );
    }
}
