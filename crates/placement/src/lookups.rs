//! Three ways to find the node of a key among 10,000, side by side: the table of docs/decisions/0058 is what this computes.

use std::collections::BTreeSet;

use meridian_types::SeededRng;

const NODES: usize = 10_000;
const SHARDS: u64 = 1_000_000;
const VIRTUAL_NODES: usize = 100;
const LOOKUPS: usize = 20_000;
const JOINS: usize = 20;

/// Keys that one scan reads.
const SCANNED: usize = 100;

/// An entry of a ring or of a finger table: a position and a node.
const POINT_BYTES: usize = 12;

/// A record of the shard map with three replicas and two keys of 20 bytes.
const RECORD_BYTES: usize = 85;

/// Records that one read of the map brings.
const PAGE: u64 = 64;

/// Positions on a circle of 2^64, ascending, each with its node.
struct Ring(Vec<(u64, usize)>);

impl Ring {
    fn new(points_each: usize, rng: &mut SeededRng) -> Ring {
        let mut points: Vec<_> = (0..NODES * points_each).map(|n| (rng.next_u64(), n % NODES)).collect();
        points.sort_unstable();
        Ring(points)
    }

    /// The first point at or after a position.
    fn successor(&self, position: u64) -> usize {
        self.0.partition_point(|(at, _)| *at < position) % self.0.len()
    }

    /// The greatest share of the circle that a node has, as a multiple of the mean.
    fn fullest(&self) -> f64 {
        let mut shares = vec![0.0; NODES];
        for (at, (position, node)) in self.0.iter().enumerate() {
            let before = self.0[(at + self.0.len() - 1) % self.0.len()].0;
            shares[*node] += position.wrapping_sub(before) as f64;
        }
        shares.into_iter().fold(0.0, f64::max) * NODES as f64 / u64::MAX as f64
    }

    /// Chord's table of a point: the successors of the positions 1, 2, 4, ... behind it.
    fn fingers(&self, point: usize) -> impl DoubleEndedIterator<Item = usize> + '_ {
        (0..64).map(move |bit| self.successor(self.0[point].0.wrapping_add(1 << bit)))
    }

    /// Chord's lookup: each node passes the question to its farthest finger before the key.
    fn hops(&self, mut point: usize, key: u64) -> usize {
        let (owner, mut hops) = (self.successor(key), 0);
        while point != owner {
            let ahead = |to: u64| to.wrapping_sub(self.0[point].0);
            let before_key =
                self.fingers(point).rev().find(|finger| (1..ahead(key)).contains(&ahead(self.0[*finger].0)));
            point = before_key.unwrap_or(owner);
            hops += 1;
        }
        hops
    }

    /// How many nodes hold the keys of a scan, which hashing scatters.
    fn scanned_nodes(&self, rng: &mut SeededRng) -> usize {
        (0..SCANNED).map(|_| self.0[self.successor(rng.next_u64())].1).collect::<BTreeSet<_>>().len()
    }
}

/// The mean number of hops of a gateway that uses so many shards alike, after [`LOOKUPS`] lookups. A miss reads the map first.
fn hops_with_cache(used: u64, rng: &mut SeededRng) -> f64 {
    let (mut cache, mut hops) = (BTreeSet::new(), 0);
    for lookup in 0..2 * LOOKUPS {
        let shard = rng.below(used);
        let misses = !cache.contains(&shard);
        if misses {
            cache.extend(shard..shard + PAGE);
        }
        hops += if lookup < LOOKUPS { 0 } else { 1 + usize::from(misses) };
    }
    hops as f64 / LOOKUPS as f64
}

fn table() -> String {
    let rng = &mut SeededRng::new(1);
    let (hashed, chord) = (Ring::new(VIRTUAL_NODES, rng), Ring::new(1, rng));
    let hops: usize = (0..LOOKUPS).map(|n| chord.hops(n % NODES, rng.next_u64())).sum();
    let fingers: usize = (0..NODES).map(|point| chord.fingers(point).collect::<BTreeSet<_>>().len()).sum();
    // A node has to hear of a join when one of its fingers points into the arc that the new node takes.
    let told_of_join = |_| {
        let new = rng.next_u64();
        let before = chord.0[(chord.successor(new) + NODES - 1) % NODES].0;
        let is_taken = |target: u64| (1..=new.wrapping_sub(before)).contains(&target.wrapping_sub(before));
        chord.0.iter().filter(|(at, _)| (0..64).any(|bit| is_taken(at.wrapping_add(1 << bit)))).count()
    };
    let told: usize = (0..JOINS).map(told_of_join).sum();
    [
        format!(
            "| hops to a key | 1 | {:.1} | {:.1} for 10,000 shards in use, {:.1} for all |",
            hops as f64 / LOOKUPS as f64,
            hops_with_cache(10_000, rng),
            hops_with_cache(SHARDS, rng)
        ),
        format!(
            "| state at each node | {} MB | {} bytes | up to {} MB |",
            hashed.0.len() * POINT_BYTES / 1_000_000,
            fingers * POINT_BYTES / NODES,
            SHARDS as usize * RECORD_BYTES / 1_000_000
        ),
        format!(
            "| nodes that must hear of a join | all | {} | the members of the shards that move |",
            told / JOINS
        ),
        format!(
            "| fullest node, in means | {:.1} | {:.1} | chosen by the placer |",
            hashed.fullest(),
            chord.fullest()
        ),
        format!(
            "| nodes for a scan of {SCANNED} keys | {} | {} | 1 or 2 |",
            hashed.scanned_nodes(rng),
            chord.scanned_nodes(rng)
        ),
    ]
    .join("\n")
}

#[test]
fn the_decision_has_the_table_that_is_computed_here() {
    let (page, table) = (include_str!("../../../docs/decisions/0058-keys-are-found-by-a-map.md"), table());
    assert!(page.contains(&table), "the table should be:\n{table}");
}
