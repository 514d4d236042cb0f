//! The cluster, its regions and their zones, each with its nodes in the order of what they hold.

use std::collections::{BTreeMap, BTreeSet};

use meridian_types::NodeId;

use crate::cluster::Node;
use crate::view::{NodeState, Place};

/// The sizes of areas.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Scope {
    Cluster,
    Region,
    Zone,
}

impl Scope {
    /// From the widest one on. Arrays by scope are in this order.
    pub(crate) const ALL: [Scope; 3] = [Scope::Cluster, Scope::Region, Scope::Zone];
}

/// More places than a shard has voters make no difference to how well it can be spread.
const ROOM_MAX: usize = 8;

/// The places that an area has for voters, up to [`ROOM_MAX`]. Nodes that are lost do not count.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Room {
    pub(crate) nodes: usize,
    pub(crate) machines: usize,
    pub(crate) zones: usize,
}

/// Nodes that belong together.
#[derive(Debug)]
pub(crate) struct Area {
    pub(crate) scope: Scope,
    /// The living ones, by their loads.
    pub(crate) live: BTreeSet<(u64, NodeId)>,
    /// The sum of these loads.
    pub(crate) load: u64,
    /// How many nodes that are not lost each machine has,
    machines: BTreeMap<String, usize>,
    /// and each zone.
    zones: BTreeMap<usize, usize>,
    nodes: usize,
}

impl Area {
    fn new(scope: Scope) -> Self {
        Area {
            scope,
            live: BTreeSet::new(),
            load: 0,
            machines: BTreeMap::new(),
            zones: BTreeMap::new(),
            nodes: 0,
        }
    }

    pub(crate) fn room(&self) -> Room {
        let [nodes, machines, zones] =
            [self.nodes, self.machines.len(), self.zones.len()].map(|n| n.min(ROOM_MAX));
        Room { nodes, machines, zones }
    }
}

/// All areas that nodes have named. They are known by their numbers.
#[derive(Debug)]
pub(crate) struct Areas {
    all: Vec<Area>,
    regions: BTreeMap<String, usize>,
    zones: BTreeMap<(usize, String), usize>,
}

impl Default for Areas {
    fn default() -> Self {
        Areas { all: vec![Area::new(Scope::Cluster)], regions: BTreeMap::new(), zones: BTreeMap::new() }
    }
}

fn count_down<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) {
    let count = counts.get_mut(key).expect("it was counted");
    *count -= 1;
    if *count == 0 {
        counts.remove(key);
    }
}

impl Areas {
    /// The areas that a place is in, by scope.
    pub(crate) fn of(&mut self, place: &Place) -> [usize; 3] {
        let mut new = |scope| {
            self.all.push(Area::new(scope));
            self.all.len() - 1
        };
        let region = *self.regions.entry(place.region.clone()).or_insert_with(|| new(Scope::Region));
        let zone = *self.zones.entry((region, place.zone.clone())).or_insert_with(|| new(Scope::Zone));
        [0, region, zone]
    }

    pub(crate) fn cluster(&self) -> &Area {
        &self.all[0]
    }

    pub(crate) fn region(&self, name: &str) -> Option<&Area> {
        self.regions.get(name).map(|region| &self.all[*region])
    }

    pub(crate) fn around(&self, node: &Node, scope: Scope) -> &Area {
        &self.all[node.areas[scope as usize]]
    }

    pub(crate) fn with_scope(&self, scope: Scope) -> impl Iterator<Item = &Area> {
        self.all.iter().filter(move |area| area.scope == scope)
    }

    /// The rooms of the areas with these numbers.
    pub(crate) fn rooms(&self, numbers: [usize; 3]) -> [Room; 3] {
        numbers.map(|area| self.all[area].room())
    }

    /// Counts a node that has come, or has changed its place or state.
    pub(crate) fn enter(&mut self, id: NodeId, node: &Node) {
        self.weigh(id, node);
        for area in node.areas.into_iter().filter(|_| node.view.state != NodeState::Lost) {
            let area = &mut self.all[area];
            area.nodes += 1;
            *area.machines.entry(node.view.place.machine.clone()).or_default() += 1;
            *area.zones.entry(node.areas[Scope::Zone as usize]).or_default() += 1;
        }
    }

    /// Undoes [`Areas::enter`].
    pub(crate) fn leave(&mut self, id: NodeId, node: &Node) {
        self.unweigh(id, node);
        for area in node.areas.into_iter().filter(|_| node.view.state != NodeState::Lost) {
            let area = &mut self.all[area];
            area.nodes -= 1;
            count_down(&mut area.machines, &node.view.place.machine);
            count_down(&mut area.zones, &node.areas[Scope::Zone as usize]);
        }
    }

    /// Changes what a node holds, and its place among the others with it.
    pub(crate) fn reweigh(&mut self, id: NodeId, node: &mut Node, change: impl FnOnce(&mut Node)) {
        self.unweigh(id, node);
        change(node);
        self.weigh(id, node);
    }

    fn weigh(&mut self, id: NodeId, node: &Node) {
        for area in node.areas.into_iter().filter(|_| node.view.state == NodeState::Live) {
            self.all[area].live.insert((node.load(), id));
            self.all[area].load += node.load();
        }
    }

    fn unweigh(&mut self, id: NodeId, node: &Node) {
        for area in node.areas.into_iter().filter(|_| node.view.state == NodeState::Live) {
            let was_there = self.all[area].live.remove(&(node.load(), id));
            assert!(was_there, "the load of node {id} has changed behind the back of its areas");
            self.all[area].load -= node.load();
        }
    }
}
