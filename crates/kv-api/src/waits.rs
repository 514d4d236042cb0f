//! The waits-for graph, and the one search for deadlocks in it.
//!
//! The gateway searches the waits for rows. Sessions add those for tables, schema changes and advisory locks. The nodes
//! report one by one, so a graph is no snapshot: it may show a cycle that never was. A real deadlock stays.

use std::collections::{BTreeMap, BTreeSet};

type Edges<P> = BTreeMap<P, Vec<P>>;

/// Which parties wait for which.
#[derive(Debug)]
pub struct WaitsFor<P> {
    blockers: Edges<P>,
    waiters: Edges<P>,
}

impl<P: Ord + Copy> WaitsFor<P> {
    /// Each edge leads from a waiter to a party in its way.
    pub fn new(edges: impl IntoIterator<Item = (P, P)>) -> Self {
        let mut graph = WaitsFor { blockers: Edges::new(), waiters: Edges::new() };
        for (waiter, blocker) in edges {
            graph.blockers.entry(waiter).or_default().push(blocker);
            graph.waiters.entry(blocker).or_default().push(waiter);
        }
        graph
    }

    /// The parties that `party` itself waits for.
    pub fn blockers(&self, party: P) -> &[P] {
        self.blockers.get(&party).map(Vec::as_slice).unwrap_or_default()
    }

    /// The parties that wait for `party`, directly or through others.
    pub fn behind(&self, party: P) -> BTreeSet<P> {
        reached(&self.waiters, party)
    }

    /// The parties that share a cycle with `party`, itself included. All of them get the same set, and so can agree on
    /// one victim. It is empty if `party` is in no cycle.
    pub fn deadlock_of(&self, party: P) -> BTreeSet<P> {
        &reached(&self.blockers, party) & &self.behind(party)
    }
}

/// The ends of all paths from `start`.
fn reached<P: Ord + Copy>(edges: &Edges<P>, start: P) -> BTreeSet<P> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![start]);
    while let Some(next) = pending.pop() {
        pending.extend(edges.get(&next).into_iter().flatten().copied().filter(|party| found.insert(*party)));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadlock_has_neither_those_behind_it_nor_those_ahead() {
        let graph = WaitsFor::new([(1, 2), (2, 3), (3, 2), (3, 4), (4, 2), (4, 5)]);
        for member in [2, 3, 4] {
            assert_eq!(graph.deadlock_of(member), BTreeSet::from([2, 3, 4]));
        }
        assert!(graph.deadlock_of(1).is_empty() && graph.deadlock_of(5).is_empty());
        assert_eq!(graph.behind(5), BTreeSet::from([1, 2, 3, 4]));
    }
}
