//! What EXPLAIN says of the whole statement, below its plan.

use std::time::Duration;

use meridian_kv_api::Traffic;
use meridian_kv_api::trips::{Spread, Trips};

use super::document::{Fields, Value, field, milliseconds};
use super::node::{Property, buffer_fields};
use super::{Form, PlanStats, Serialize};

/// What came of a statement that was run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Rows that it gave.
    pub rows: u64,
    /// Rows that it wrote.
    pub written: u64,
    /// How long it took.
    pub took: Duration,
    /// Where its reads have gone, if that was asked for.
    pub traffic: Option<Traffic>,
    /// The round trips between regions that it has waited for; `None` in a cluster of one region.
    pub trips: Option<Trips>,
    /// Its trips to other nodes, its waits for other transactions, and the shards of its commit.
    pub spread: Option<Spread>,
    /// The conversion of its rows under `SERIALIZE`.
    pub serialized: Serialized,
}

/// The cost of converting a result for the client.
#[derive(Clone, Copy, Debug, Default)]
pub struct Serialized {
    /// The time of the conversion.
    pub took: Duration,
    /// The size of the messages' bodies.
    pub bytes: u64,
}

/// The cost of making a plan. The planner has no clock, so its caller measures this.
#[derive(Clone, Copy, Debug)]
pub struct Planning {
    /// The time of binding, optimizing and lowering.
    pub took: Duration,
    /// The memory that planning has allocated and not freed.
    pub bytes: u64,
}

/// All that EXPLAIN shows besides the plan itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct Facts<'a> {
    /// Under ANALYZE: the operators' statistics, and the statement's outcome.
    pub run: Option<(&'a PlanStats, &'a Outcome)>,
    /// The verdict of the result cache on a query.
    pub cache: Option<&'a str>,
    /// The cost of planning.
    pub planning: Option<Planning>,
    /// The names and values for `SETTINGS`.
    pub settings: &'a [(String, String)],
}

fn time(name: &str, took: Duration) -> Property {
    Property { line: Some(format!("{name}: {} ms", milliseconds(took))), fields: vec![field(name, took)] }
}

fn only_fields(fields: Fields) -> Property {
    Property { line: None, fields }
}

/// The summary in PostgreSQL's order, with Meridian's own parts before the execution time.
pub(super) fn properties(form: Form, facts: &Facts<'_>) -> Vec<Property> {
    let mut all = Vec::new();
    if form.settings {
        let pairs: Vec<String> =
            facts.settings.iter().map(|(name, value)| format!("{name} = '{value}'")).collect();
        let group = facts.settings.iter().map(|(name, value)| field(name, value.as_str())).collect();
        let line = (!pairs.is_empty()).then(|| format!("Settings: {}", pairs.join(", ")));
        all.push(Property { line, fields: vec![field("Settings", Value::Group(group))] });
    }
    planning(form, facts.planning, &mut all);
    if let Some((stats, outcome)) = facts.run {
        triggers(form, stats, &mut all);
        all.extend(form.serialize.map(|format| serialization(form, format, outcome.serialized)));
        cluster(form, outcome, &mut all);
    }
    let is_news = |verdict: &&str| form.native || !verdict.starts_with("not cached");
    all.extend(facts.cache.filter(is_news).map(|verdict| Property::text("Result Cache", verdict)));
    all.extend(facts.run.filter(|_| form.summary).map(|(_, outcome)| time("Execution Time", outcome.took)));
    all
}

fn planning(form: Form, planning: Option<Planning>, all: &mut Vec<Property>) {
    // The planner reads the catalog from memory, and no blocks.
    let mut group = if form.buffers { buffer_fields([0; 3]) } else { Vec::new() };
    if let Some(Planning { bytes, .. }) = planning.filter(|_| form.memory) {
        let kilobytes = bytes.div_ceil(1024);
        group.extend([field("Memory Used", kilobytes), field("Memory Allocated", kilobytes)]);
        let lines =
            ["Planning:".to_owned(), format!("  Memory: used={kilobytes}kB  allocated={kilobytes}kB")];
        all.extend(lines.map(|line| Property { line: Some(line), fields: Vec::new() }));
    }
    if !group.is_empty() {
        all.push(only_fields(vec![field("Planning", Value::Group(group))]));
    }
    all.extend(planning.filter(|_| form.summary).map(|planning| time("Planning Time", planning.took)));
}

fn triggers(form: Form, stats: &PlanStats, all: &mut Vec<Property>) {
    let mut groups = Vec::new();
    for trigger in stats.triggers() {
        let timed = if form.timing { format!(" time={}", milliseconds(trigger.took)) } else { String::new() };
        let line = format!("Trigger {}:{timed} calls={}", trigger.name, trigger.calls);
        all.push(Property { line: Some(line), fields: Vec::new() });
        let mut group =
            vec![field("Trigger Name", trigger.name.as_str()), field("Relation", trigger.table.as_str())];
        group.extend(form.timing.then(|| field("Time", trigger.took)));
        group.push(field("Calls", trigger.calls));
        groups.push(group);
    }
    all.push(only_fields(vec![field("Triggers", Value::Groups("Trigger", groups))]));
}

fn serialization(form: Form, format: Serialize, Serialized { took, bytes }: Serialized) -> Property {
    let (format, kilobytes) =
        (if format == Serialize::Text { "text" } else { "binary" }, bytes.div_ceil(1024));
    let timed = if form.timing { format!("time={} ms  ", milliseconds(took)) } else { String::new() };
    let mut group: Fields = form.timing.then(|| field("Time", took)).into_iter().collect();
    group.extend([field("Output Volume", kilobytes), field("Format", format)]);
    if form.buffers {
        group.extend(buffer_fields([0; 3]));
    }
    let line = format!("Serialization: {timed}output={kilobytes}kB  format={format}");
    Property { line: Some(line), fields: vec![field("Serialization", Value::Group(group))] }
}

/// The rows, shards and round trips of the statement.
fn cluster(form: Form, outcome: &Outcome, all: &mut Vec<Property>) {
    let mut add = |line: String, fields: Fields| all.push(Property { line: Some(line), fields });
    let Outcome { rows, written, .. } = *outcome;
    if form.native {
        add(
            format!("Actual rows: {rows}, written: {written}"),
            vec![field("Actual Rows", rows), field("Rows Written", written)],
        );
    }
    if let Some(Traffic { shards, remote_bytes, locks, tied }) = outcome.traffic.filter(|_| form.native) {
        let line = format!("Shards: {shards}  From Other Nodes: {}kB", remote_bytes.div_ceil(1024));
        add(line, vec![field("Shards", shards), field("Bytes From Other Nodes", remote_bytes)]);
        if tied > 0 {
            add(format!("Tied Reads: {tied}"), vec![field("Tied Reads", tied)]);
        }
        add(format!("Lock Time: {} ms", milliseconds(locks)), vec![field("Lock Time", locks)]);
    }
    if let Some(spread) = outcome.spread.filter(|_| form.native && form.summary) {
        let Spread { node_trips, shards_written, shards_voting, blocked } = spread;
        add(format!("Node Trips: {node_trips}"), vec![field("Node Trips", node_trips)]);
        if shards_written > 0 {
            add(
                format!("Commit Shards: {shards_written} written, {shards_voting} voting"),
                vec![field("Shards Written", shards_written), field("Shards Voting", shards_voting)],
            );
        }
        if !blocked.is_zero() {
            add(format!("Blocked Time: {} ms", milliseconds(blocked)), vec![field("Blocked Time", blocked)]);
        }
    }
    if let Some(trips) = &outcome.trips {
        let causes = trips.counts().iter().map(|(trip, count)| (trip.to_string(), Value::from(*count)));
        let mut fields = vec![field("Round Trips", trips.total())];
        fields
            .extend((trips.total() > 0).then(|| field("Round Trip Causes", Value::Group(causes.collect()))));
        add(format!("Round Trips: {trips}"), fields);
    }
}
