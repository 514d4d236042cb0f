//! The hosts of a run, and time.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_catalog::CatalogSnapshot;
use meridian_member::{number, requests};
use meridian_rpc::admin::{NodeAddress, UtcUse};
use meridian_shard::ShardDescriptor;
use meridian_truetime::MasterModel;
use meridian_types::{ClusterId, GroupId, Key, NodeId};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use crate::faults::UNCERTAINTY;
use crate::globe::{Globe, GlobeOptions, REGIONS, one_way};
use crate::host::{Faces, Host, SiteConfigs, Surroundings, step, still_runtime};
use crate::leftovers::stray_key;
use crate::network::Network;
use crate::own_time::{SYSTEM_ERROR_NS, TimeOrder, TimeSource};
use crate::planted::Planted;
use crate::time::Master;

/// Virtual milliseconds within which a new cluster has to serve, and a healed one to settle.
pub(crate) const PATIENCE_MS: u64 = 120_000;

/// How many time masters there are.
const MASTERS: usize = 3;

/// A cluster, and a host for its clients.
pub(crate) struct World {
    pub(crate) network: Arc<Network>,
    pub(crate) masters: Vec<Master>,
    pub(crate) faces: Faces,
    /// Where clients live.
    pub(crate) clients: Runtime,
    hosts: BTreeMap<NodeId, Host>,
    now: u64,
    /// `None` in a run that stays on UTC, whose sources may be wrong on purpose.
    order: Option<TimeOrder>,
}

impl World {
    /// A new cluster of so many nodes, all of them started.
    pub(crate) fn new(nodes: u32, rng: &mut SmallRng, planted: Planted) -> World {
        World::with_source(nodes, rng, planted, TimeSource::Masters)
    }

    /// The same, with this source of time.
    pub(crate) fn with_source(nodes: u32, rng: &mut SmallRng, planted: Planted, source: TimeSource) -> World {
        World::start(nodes, rng, planted, false, source, None, None)
    }

    /// The same, in which replicas also move by themselves.
    pub(crate) fn with_placer(nodes: u32, rng: &mut SmallRng, planted: Planted) -> World {
        World::start(nodes, rng, planted, true, TimeSource::Masters, None, None)
    }

    /// A calm cluster with a placer, in one region. Each node has a zone of its own, a millisecond from the others.
    pub(crate) fn in_zones(nodes: u32, rng: &mut SmallRng, planted: Planted) -> World {
        let options = GlobeOptions { nodes_per_region: nodes, is_calm: true, planted };
        let world = World::start(nodes, rng, planted, true, TimeSource::Masters, None, Some(options));
        world.network.state.lock().is_calm = true;
        for a in world.node_ids() {
            world
                .node_ids()
                .into_iter()
                .filter(|b| *b != a)
                .for_each(|b| world.network.set_distance(a, b, 1));
        }
        world
    }

    /// A cluster with a placer, in three regions with the world's delays. Each node has a zone of its own.
    pub(crate) fn in_regions(options: GlobeOptions, rng: &mut SmallRng) -> World {
        let nodes = options.nodes_per_region * REGIONS.len() as u32;
        let world = World::start(nodes, rng, options.planted, true, TimeSource::Masters, None, Some(options));
        world.network.state.lock().is_calm = options.is_calm;
        for a in world.node_ids() {
            for b in world.node_ids() {
                world.network.set_distance(a, b, one_way(Globe::region_of(a), Globe::region_of(b)));
            }
        }
        world
    }

    /// One of several clusters. The addresses of its nodes begin with `name`.
    pub(crate) fn at_site(
        nodes: u32,
        rng: &mut SmallRng,
        planted: Planted,
        name: &str,
        site: SiteConfigs,
    ) -> World {
        World::start(nodes, rng, planted, false, TimeSource::Masters, Some((name, site)), None)
    }

    fn start(
        nodes: u32,
        rng: &mut SmallRng,
        planted: Planted,
        has_placer: bool,
        source: TimeSource,
        site: Option<(&str, SiteConfigs)>,
        globe: Option<GlobeOptions>,
    ) -> World {
        let (name, site) = site.map_or(("node", None), |(name, site)| (name, Some(site)));
        let (utc, masters) = match source {
            TimeSource::Keepers => (UtcUse::Never, 0),
            TimeSource::Masters | TimeSource::Changing => (UtcUse::Always, MASTERS),
        };
        let address = |n: u32| {
            let region = |globe: GlobeOptions| REGIONS[((n - 1) % (nodes / globe.nodes_per_region)) as usize];
            let place = globe.map(|globe| (region(globe).to_owned(), format!("zone-{n}")));
            let (region, zone) = place.unwrap_or_default();
            NodeAddress { address: format!("{name}-{n}:7000"), region, zone, utc, ..NodeAddress::default() }
        };
        let book = number((1..=nodes).map(address).collect());
        let network = Network::new(rng.random());
        let model = || Arc::new(Mutex::new(MasterModel::gps(UNCERTAINTY)));
        let masters: Vec<Master> = std::iter::repeat_with(model).take(masters).collect();
        let faces = Faces::default();
        let surroundings = Surroundings {
            network: network.clone(),
            masters: masters.clone(),
            faces: faces.clone(),
            book: book.clone(),
            planted,
            has_placer,
            site,
            globe,
        };
        let host = |(node, request)| (node, Host::new(request, &surroundings, rng.random()));
        let hosts: BTreeMap<NodeId, Host> =
            requests(ClusterId::new(1), &book).into_iter().map(host).collect();
        if source == TimeSource::Keepers {
            for host in hosts.values() {
                host.set_clock_offset(rng.random_range(-SYSTEM_ERROR_NS..SYSTEM_ERROR_NS));
            }
        }
        let order = (source != TimeSource::Masters).then(TimeOrder::default);
        let mut world = World { network, masters, faces, clients: still_runtime(), hosts, now: 0, order };
        world.hosts.values_mut().for_each(|host| host.start(0));
        world
    }

    /// Milliseconds since the beginning.
    pub(crate) fn now(&self) -> u64 {
        self.now
    }

    pub(crate) fn node_ids(&self) -> Vec<NodeId> {
        self.hosts.keys().copied().collect()
    }

    /// The addresses of the nodes, in the order of their ids.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.hosts.values().map(|host| host.me.address.clone()).collect()
    }

    pub(crate) fn host(&mut self, node: NodeId) -> &mut Host {
        self.hosts.get_mut(&node).expect("a node of this cluster")
    }

    /// From now on one in `one_in` reads from memory misses, at every node.
    pub(crate) fn miss_caches(&self, rng: &mut SmallRng, one_in: u64) {
        self.hosts.values().for_each(|host| host.data().miss_by(rng.random(), one_in));
    }

    /// Snapshots installed, and gone on with after a connection broke.
    pub(crate) fn snapshots(&self) -> (u64, u64) {
        let each = self.hosts.values().map(Host::snapshots);
        each.fold((0, 0), |(installed, resumed), (i, r)| (installed + i, resumed + r))
    }

    /// Who leads which shard.
    pub(crate) fn leaders(&self) -> BTreeMap<GroupId, NodeId> {
        let led = |(node, host): (&NodeId, &Host)| {
            let node = *node;
            let led = host.replicas().into_iter().filter(|replica| replica.is_leader);
            led.map(move |replica| (replica.descriptor.group, node)).collect::<Vec<_>>()
        };
        self.hosts.iter().flat_map(led).collect()
    }

    /// Each shard as the replica describes it that knows most.
    pub(crate) fn shards(&self) -> BTreeMap<GroupId, ShardDescriptor> {
        let mut all: Vec<_> = self.hosts.values().flat_map(Host::replicas).map(|r| r.descriptor).collect();
        all.sort_by_key(|shard| shard.generation);
        all.into_iter().map(|shard| (shard.group, shard)).collect()
    }

    /// A key of an index that the catalog does not have, and who keeps it.
    pub(crate) fn stray_key(&self, catalog: &CatalogSnapshot) -> Option<(NodeId, Key)> {
        self.hosts.iter().find_map(|(node, host)| Some((*node, stray_key(host.data(), catalog)?)))
    }

    /// The replicas of all nodes, for whoever wants to know what a run has come to.
    pub(crate) fn describe(&self) -> String {
        let mut text = format!("after {} ms", self.now);
        for (node, host) in &self.hosts {
            for replica in host.replicas() {
                text.push_str(&format!("\nnode {node}: {replica:?}"));
            }
        }
        text
    }

    /// Lets time go on until a task of the clients is done.
    pub(crate) fn until<T>(&mut self, what: &str, task: JoinHandle<T>) -> Result<T, String> {
        let limit = self.now() + PATIENCE_MS;
        while !task.is_finished() {
            if self.now() > limit {
                return Err(format!("{what} takes more than {} s", PATIENCE_MS / 1_000));
            }
            self.step();
        }
        match self.clients.block_on(task) {
            Ok(done) => Ok(done),
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }

    /// The next millisecond.
    pub(crate) fn step(&mut self) {
        self.step_nodes();
        step(&self.clients);
    }

    /// The next millisecond of a cluster whose clients run elsewhere.
    pub(crate) fn step_nodes(&mut self) {
        self.now += 1;
        let mut arrivals = self.network.tick(self.now);
        for (node, host) in &mut self.hosts {
            host.step(arrivals.remove(node));
        }
        if let Some(order) = &mut self.order {
            let readings = self.hosts.iter().filter_map(|(node, host)| Some((*node, host.reading()?)));
            order.check(&readings.collect::<Vec<_>>(), self.now);
        }
    }
}

/// Different streams of random numbers from one seed.
pub(crate) fn stream(seed: u64, name: u64) -> SmallRng {
    SmallRng::seed_from_u64(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(name))
}
