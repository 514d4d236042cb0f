//! The history of the whole cluster as JSON: `/api/v1/history`.

use std::collections::BTreeMap;

use futures::future::join_all;
use meridian_session::{LATENCY_BUCKETS, latency_bound};
use meridian_types::NodeId;
use serde_json::{Map, Value, json};

use super::sample::{Kind, MEASURES};
use super::window::{Point, Window};
use super::{Heard, PERIOD_MS, Question, ask};
use crate::peers::Peers;

const PERCENTILES: [(&str, f64); 3] = [("p50_seconds", 0.5), ("p95_seconds", 0.95), ("p99_seconds", 0.99)];

/// What is known of one node's past.
struct Past {
    /// `live`, `silent`, `earlier release` or `removed`.
    state: &'static str,
    /// The node that has sent the points.
    source: Option<NodeId>,
    points: Vec<Point>,
}

/// Asks each node for its own past, and the best keeper for that of a node which gives none.
async fn gather(peers: &Peers, window: Window) -> BTreeMap<NodeId, Past> {
    let question = |of: NodeId| Question { of: of.get(), after: 0, window: Some(window) };
    let nodes: Vec<NodeId> = peers.addresses().iter().map(|address| address.node).collect();
    let heard = join_all(nodes.iter().map(|node| ask(peers, *node, question(*node)))).await;
    let (mut pasts, mut keepers) = (BTreeMap::new(), BTreeMap::<NodeId, (u64, NodeId)>::new());
    for (node, heard) in nodes.into_iter().zip(heard) {
        let past = match heard {
            Heard::Answer(answer) => {
                for (of, newest) in answer.copies {
                    let best = keepers.entry(NodeId::new(of)).or_insert((newest, node));
                    *best = (*best).max((newest, node));
                }
                Past { state: "live", source: Some(node), points: answer.points }
            }
            Heard::Silence => Past { state: "silent", source: None, points: Vec::new() },
            Heard::EarlierRelease => Past { state: "earlier release", source: None, points: Vec::new() },
        };
        pasts.insert(node, past);
    }
    let wanted: Vec<(NodeId, NodeId)> = keepers
        .into_iter()
        .filter(|(of, _)| pasts.get(of).is_none_or(|past: &Past| past.source.is_none()))
        .map(|(of, (_, keeper))| (of, keeper))
        .collect();
    let heard = join_all(wanted.iter().map(|pair| ask(peers, pair.1, question(pair.0)))).await;
    for ((of, keeper), heard) in wanted.into_iter().zip(heard) {
        let Heard::Answer(answer) = heard else { continue };
        let state = pasts.get(&of).map(|past| past.state);
        // A node that has left is listed only for the times at which it ran.
        if state.is_some() || !answer.points.is_empty() {
            pasts.insert(
                of,
                Past { state: state.unwrap_or("removed"), source: Some(keeper), points: answer.points },
            );
        }
    }
    pasts
}

/// The series of the cluster and of each node. It needs no quorum.
pub(crate) async fn chart(peers: &Peers, window: Window) -> Value {
    let pasts = gather(peers, window).await;
    let addresses = peers.addresses();
    let node = |(node, past): (&NodeId, &Past)| {
        json!({
            "node": node.get(),
            "region": addresses.iter().find(|address| address.node == *node).map(|address| &address.region),
            "state": past.state,
            "source": past.source.map(|source| source.get()),
            "series": series(window, &[past.points.as_slice()]),
        })
    };
    let all: Vec<&[Point]> = pasts.values().map(|past| past.points.as_slice()).collect();
    json!({
        "from": window.from / 1_000,
        "until": window.until / 1_000,
        "step_seconds": window.step / 1_000,
        "cluster": series(window, &all),
        "nodes": pasts.iter().map(node).collect::<Vec<_>>(),
    })
}

/// Each series of some nodes together, with a value for each step: `null` where none has a sample.
fn series(window: Window, nodes: &[&[Point]]) -> Value {
    let mut steps: Vec<Vec<&Point>> = vec![Vec::new(); window.steps() as usize];
    for point in nodes.iter().copied().flatten() {
        if let Some(step) = steps.get_mut(point.place as usize) {
            step.push(point);
        }
    }
    let mut all = Map::new();
    let mut add = |name: &str, value: &dyn Fn(u64, &[&Point]) -> Option<f64>| {
        let of_step = |(place, points): (usize, &Vec<&Point>)| {
            value(window.length_of(place as u64), points).map_or(Value::Null, shortened)
        };
        all.insert(name.to_owned(), Value::Array(steps.iter().enumerate().map(of_step).collect()));
    };
    for (at, measure) in MEASURES.iter().enumerate() {
        add(measure.name, &|length: u64, points: &[&Point]| {
            Some(combined(at, length, points)? / measure.unit)
        });
    }
    for (name, share) in PERCENTILES {
        add(name, &|_: u64, points: &[&Point]| percentile(points, share));
    }
    add("up", &|length: u64, points: &[&Point]| {
        let share = |point: &&Point| ((point.samples * PERIOD_MS) as f64 / length as f64).min(1.0);
        Some(points.iter().map(share).fold(0.0, |sum, share| sum + share))
    });
    Value::Object(all)
}

/// Five digits are more than a chart shows.
fn shortened(value: f64) -> Value {
    Value::from(format!("{value:.4e}").parse::<f64>().unwrap_or(value))
}

/// One measure over the nodes' points in a step of `length` milliseconds.
fn combined(at: usize, length: u64, points: &[&Point]) -> Option<f64> {
    let values = points.iter().filter_map(|point| Some((*point.sum.values.get(at)? as f64, point.sum.span)));
    // A node that ran for a part of the step has handed its clients to the others, so its rate is spread over all of it.
    let covered = points.iter().map(|point| point.sum.span).max()?.min(length).max(1);
    match MEASURES[at].kind {
        Kind::Rate => values.map(|(count, span)| count * 1e3 / span.max(covered) as f64).reduce(|a, b| a + b),
        Kind::Total => values.map(|(level, _)| level).reduce(|a, b| a + b),
        Kind::Highest => values.map(|(level, _)| level).filter(|level| *level > 0.0).reduce(f64::max),
        Kind::Lowest => values.map(|(level, _)| level).reduce(f64::min),
    }
}

/// The seconds within which a share of the statements ended, from the merged histogram.
fn percentile(points: &[&Point], share: f64) -> Option<f64> {
    let mut buckets = [0u64; LATENCY_BUCKETS];
    points.iter().for_each(|point| point.sum.add_latencies_to(&mut buckets));
    let mut rank = share * buckets.iter().map(|count| *count as f64).sum::<f64>();
    for (bucket, count) in buckets.into_iter().enumerate().filter(|(_, count)| *count > 0) {
        if rank <= count as f64 {
            let (low, high) = (latency_bound(bucket) as f64, latency_bound(bucket + 1) as f64);
            return Some((low + (high - low) * rank / count as f64) / 1e6);
        }
        rank -= count as f64;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::sample::Sample;

    const WINDOW: Window = Window { from: 0, until: 60_000, step: 20_000 };

    /// A point of so many samples, whose statements all fall into one bucket.
    fn point(place: u64, samples: u64, statements: u64, first_bucket: u32) -> Point {
        let (values, latencies) = (vec![statements], vec![statements]);
        Point {
            place,
            samples,
            sum: Sample { end: 0, span: samples * PERIOD_MS, values, first_bucket, latencies },
        }
    }

    #[test]
    fn percentiles_come_from_the_merged_histogram() {
        // The buckets begin at 1,024 µs and at 1.05 s.
        let (quick, slow) = (vec![point(0, 2, 980, 32)], vec![point(0, 2, 20, 72)]);
        let all = series(WINDOW, &[quick.as_slice(), slow.as_slice()]);
        let seconds = |name: &str| all[name][0].as_f64().unwrap();
        assert!((0.001024..0.00128).contains(&seconds("p50_seconds")), "{all}");
        assert!((0.001024..0.00128).contains(&seconds("p95_seconds")), "{all}");
        assert!((1.048..1.311).contains(&seconds("p99_seconds")), "{all}");
    }

    #[test]
    fn a_node_that_stops_is_neither_counted_on_nor_drawn_as_zero() {
        let stays = vec![point(0, 2, 200, 0), point(1, 2, 300, 0)];
        let stops = vec![point(0, 2, 200, 0), point(1, 1, 100, 0)];
        let all = series(WINDOW, &[stays.as_slice(), stops.as_slice()]);
        assert_eq!(all["statements"], json!([20.0, 20.0, null]));
        assert_eq!(all["up"], json!([2.0, 1.5, 0.0]));
        assert_eq!(all["memory_bytes"], json!([null, null, null]), "these samples lack the measure");
    }
}
