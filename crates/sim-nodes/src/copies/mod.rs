//! Available tables under partitions and crashes: A-1 to A-6, and the promise that a cut-off copy goes on.
//!
//! ```text
//!   one copy is cut off -> a second one, with a newer base, joins it -> no time masters, both restart -> random faults
//! ```
//! Nodes 3, 4 and 5 are the copies. The placer gives them the replicas that they lack. In the end one is decommissioned.

mod shop;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use meridian_keys::{DescriptorId, SystemKey};
use meridian_kv_api::{CopyHost, Locking, ScanRequest};
use meridian_truetime::{MasterFault, MasterModel};
use meridian_types::{Key, NodeId, Timestamp};
use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;

use self::shop::{AVAILABLE, Ledger, View, look_anew};
use crate::faults::{Faults, UNCERTAINTY};
use crate::host::Face;
use crate::place::NodePlace;
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::time::absolute;
use crate::world::{PATIENCE_MS, World, stream};

const COPIES: [NodeId; 3] = [NodeId::new(3), NodeId::new(4), NodeId::new(5)];
const FAULTS_MS: u64 = 15_000;

/// The work of a run.
#[derive(Clone, Copy, Debug)]
pub struct Shopped {
    /// Writes that were committed in the end.
    pub writes: usize,
    /// Reads that a quorum has answered.
    pub quorum_reads: usize,
}

/// The rows of `SystemKey::Applied`, which every transaction of the committer changes.
type Applied = Vec<(Key, bytes::Bytes)>;

/// `None` while the replica does not serve.
fn applied_at(face: &Face, database: u64, base: Timestamp) -> Option<Applied> {
    let _entered = face.handle.enter();
    let span = SystemKey::applied_in(DescriptorId::new(database));
    let txn = face.member.copies.read_at(base);
    let page = txn
        .scan(ScanRequest { span, reverse: false, limit: usize::MAX, locking: Locking::PLAIN })
        .now_or_never();
    Some(page?.ok()?.rows.into_iter().collect())
}

struct Run {
    world: World,
    rng: SmallRng,
    ledger: Arc<Mutex<Ledger>>,
    bases: BTreeMap<NodeId, Timestamp>,
    /// Every base with its database, and the rows that it showed first.
    readings: Vec<(u64, Timestamp, Applied)>,
}

impl Run {
    fn place(&self, node: NodeId) -> NodePlace {
        NodePlace { node, faces: self.world.faces.clone() }
    }

    fn step(&mut self) -> Result<(), String> {
        self.world.step();
        for (node, face) in self.world.faces.lock().iter() {
            let set = face.member.copies.databases().pop();
            let (base, before) = (set.as_ref().and_then(|set| set.base), self.bases.get(node).copied());
            if base < before {
                return Err(format!("A-5: the base of node {node} fell from {before:?} to {base:?}"));
            }
            if let Some((set, base)) = set.zip(base).filter(|_| base > before) {
                self.bases.insert(*node, base);
                tracing::debug!(%node, %base, now = self.world.now(), "a base has moved");
                self.readings
                    .extend(applied_at(face, set.database, base).map(|rows| (set.database, base, rows)));
            }
        }
        self.ledger.lock().violation.take().map_or(Ok(()), Err)
    }

    fn until(&mut self, what: &str, is_done: impl Fn(&mut Run) -> bool) -> Result<(), String> {
        for _ in 0..PATIENCE_MS {
            if is_done(self) {
                return Ok(());
            }
            self.step()?;
        }
        Err(format!("it takes too long until {what}; the last error: {}", self.ledger.lock().last_error))
    }

    /// Waits until these copies have bases of the present.
    fn await_bases(&mut self, nodes: &[NodeId]) -> Result<(), String> {
        let now = absolute(self.world.now());
        self.until("the bases advance", |run| nodes.iter().all(|node| run.bases.get(node) > Some(&now)))
    }

    /// Waits until each of these copies has answered new writes, and shows those of the others.
    fn await_trade(&mut self, nodes: &[NodeId]) -> Result<(), String> {
        let before = self.ledger.lock().answered.clone();
        self.until(&format!("{nodes:?} take and show each other's writes"), |run| {
            let ledger = run.ledger.lock();
            let is_shown = |id: &usize| {
                nodes.iter().all(|node| ledger.shown.get(node).is_some_and(|all| all.contains(id)))
            };
            nodes.iter().all(|node| {
                let second = before.get(node).map_or(0, Vec::len) + 1;
                ledger.answered.get(node).and_then(|ids| ids.get(second)).is_some_and(is_shown)
            })
        })
    }

    fn cut_off(&self, side: &[NodeId]) {
        self.world.network.mend();
        for other in self.world.node_ids().into_iter().filter(|node| !side.contains(node)) {
            for node in side {
                self.world.network.cut(*node, other);
                self.world.network.cut(other, *node);
            }
        }
    }

    fn restart(&mut self, node: NodeId) {
        let now = self.world.now();
        self.world.host(node).crash();
        self.world.host(node).start(now);
    }

    /// Restarts the committer, whichever copy it is, while its transaction is prepared.
    fn interrupt_commit(&mut self) -> Result<(), String> {
        self.until("a commit is prepared", |run| {
            run.world.host(NodeId::new(1)).replicas().iter().any(|replica| replica.prepared > 0)
        })?;
        COPIES.into_iter().for_each(|node| self.restart(node));
        self.await_bases(&COPIES)
    }

    fn live_apart(&mut self) -> Result<(), String> {
        let mut order = COPIES;
        order.shuffle(&mut self.rng);
        self.ledger.lock().stays_local = true;
        self.cut_off(&order[..1]);
        self.await_trade(&order[..1])?;
        self.await_trade(&order[1..])?;
        self.await_bases(&order[1..])?;

        self.world.masters.iter().for_each(|master| master.lock().fault = MasterFault::Stop);
        self.cut_off(&order[..2]);
        if self.rng.random() {
            self.await_trade(&order[..2])?;
        }
        order[..2].iter().for_each(|node| self.restart(*node));
        self.await_trade(&order[..2])?;

        self.world.masters.iter().for_each(|master| *master.lock() = MasterModel::gps(UNCERTAINTY));
        self.world.network.mend();
        self.ledger.lock().stays_local = false;
        Ok(())
    }

    /// Decommissions a copy while it takes writes, and switches it off.
    fn retire(&mut self) -> Result<(), String> {
        let [_, helper, leaving] = COPIES;
        self.bases.remove(&leaving);
        let face = self.world.faces.lock()[&helper].clone();
        let member = face.member.clone();
        let retired = face.handle.spawn(async move {
            while !matches!(member.decommission(leaving).await, Ok(None)) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        self.world.until("the decommission", retired)?;
        let left = self.world.faces.lock()[&leaving].member.copies.load_logs();
        self.world.host(leaving).crash();
        match left.map_err(|error| error.to_string())?.len() {
            0 => Ok(()),
            writes => Err(format!("a decommissioned node has {writes} tentative writes")),
        }
    }

    fn check_readings(&self) -> Result<(), String> {
        let face = self.world.faces.lock()[&COPIES[0]].clone();
        for (database, base, first) in
            self.readings.iter().filter(|(_, base, _)| *base <= self.bases[&COPIES[0]])
        {
            if applied_at(&face, *database, *base).is_some_and(|rows| rows != *first) {
                return Err(format!("A-2: a commit has appeared below the base {base}"));
            }
        }
        Ok(())
    }

    fn go(&mut self, seed: u64) -> Result<Shopped, String> {
        let first = self.place(NodeId::new(1));
        let setup = self.world.clients.spawn(shop::set_up(first.clone()));
        self.world.until("to set up", setup)?;
        // The second time, the tentative states have followed too.
        self.await_bases(&COPIES)?;
        self.await_bases(&COPIES)?;
        let mut clients = Vec::new();
        for node in COPIES {
            let client =
                shop::shop(self.place(node), self.ledger.clone(), stream(seed, 40 + u64::from(node.get())));
            clients.push(self.world.clients.spawn(client));
        }
        self.await_trade(&COPIES)?;
        self.interrupt_commit()?;
        clients.push(self.world.clients.spawn(shop::reshape(first, stream(seed, 31))));
        self.live_apart()?;
        self.check_readings()?;

        let mut faults = Faults::new(stream(seed, 32));
        for _ in 0..FAULTS_MS {
            let now = self.world.now();
            faults.tick(&mut self.world, now);
            self.step()?;
        }
        faults.heal_all(&mut self.world);
        self.await_bases(&COPIES)?;
        self.check_readings()?;
        self.await_trade(&COPIES)?;
        self.ledger.lock().leaving = Some(COPIES[2]);
        self.retire()?;
        self.step()?;
        clients.iter().for_each(|client| client.abort());

        let agreed = self.world.clients.spawn(agree([COPIES[0], COPIES[1]].map(|node| self.place(node))));
        let committed =
            self.world.until("A-4: the agreement of all copies with the committed rows", agreed)?;
        let ledger = self.ledger.lock();
        ledger.check(&committed)?;
        let shown: BTreeSet<usize> = ledger.shown.values().flatten().copied().collect();
        match shown.difference(&committed.events).next() {
            Some(id) => Err(format!("A-1: write {id} was answered or shown, and is not committed")),
            None => Ok(Shopped { writes: committed.events.len(), quorum_reads: ledger.quorum_reads }),
        }
    }
}

/// The committed rows, once every copy shows just these.
async fn agree(places: [NodePlace; 2]) -> View {
    'anew: loop {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let Some(committed) = look_anew(&places[0], "SET consistency = strict").await else { continue };
        for place in &places {
            if look_anew(place, AVAILABLE).await.as_ref() != Some(&committed) {
                continue 'anew;
            }
        }
        return committed;
    }
}

/// Runs one seed.
///
/// # Errors
/// One of A-1 to A-6 is broken, or a copy that is cut off stops.
pub fn copies(seed: u64, planted: Planted) -> Result<Shopped, Violation> {
    on_a_thread(seed, move || {
        let mut rng = stream(seed, 30);
        let world = World::with_placer(5, &mut rng, planted);
        let mut run =
            Run { world, rng, ledger: Arc::default(), bases: BTreeMap::new(), readings: Vec::new() };
        run.go(seed).map_err(|what| {
            let (replicas, place) = (run.world.describe(), run.place(NodeId::new(1)));
            let asked = run.world.clients.spawn(shop::committed_side(place));
            format!(
                "{what}\ncommitted: {:?}\nbases: {:?}\n{replicas}",
                run.world.until("a last look", asked),
                run.bases
            )
        })
    })
}
