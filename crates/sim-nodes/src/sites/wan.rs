//! The network between sites. It also carries the calls that the site drivers make within their own site.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use meridian_rpc::site::{SiteNetwork, SiteReply, SiteRequest};
use meridian_types::NodeId;
use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::SmallRng;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::host::Faces;
use crate::network::Network;
use crate::world::World;

/// A message waits so long for a cut link. That is longer than a view lease, so it can arrive in a later view.
const HELD_FOR: Duration = Duration::from_secs(30);

/// The period with which such a message is sent again.
const RETRANSMIT: Duration = Duration::from_millis(50);

#[derive(Clone)]
struct Port {
    site: usize,
    node: NodeId,
    faces: Faces,
    local: Arc<Network>,
}

/// The links of all sites.
pub(super) struct Wan {
    ports: Mutex<BTreeMap<String, Port>>,
    cut: Mutex<BTreeSet<(usize, usize)>>,
    rng: Mutex<SmallRng>,
}

impl Wan {
    pub(super) fn new(rng: SmallRng) -> Arc<Wan> {
        Arc::new(Wan { ports: Mutex::default(), cut: Mutex::default(), rng: Mutex::new(rng) })
    }

    /// Makes the nodes of a site reachable at their addresses.
    pub(super) fn connect(&self, site: usize, world: &World) {
        for (node, address) in world.node_ids().into_iter().zip(world.addresses()) {
            let port = Port { site, node, faces: world.faces.clone(), local: world.network.clone() };
            self.ports.lock().insert(address, port);
        }
    }

    /// The network as one node uses it.
    pub(super) fn end(self: &Arc<Self>, site: usize, node: NodeId) -> Arc<dyn SiteNetwork> {
        Arc::new(End { wan: self.clone(), site, node })
    }

    /// Stops the messages from one site to another.
    pub(super) fn cut(&self, from: usize, to: usize) {
        self.cut.lock().insert((from, to));
    }

    /// Cuts both directions.
    pub(super) fn separate(&self, one: usize, other: usize) {
        self.cut.lock().extend([(one, other), (other, one)]);
    }

    /// Separates a site from both others.
    pub(super) fn isolate(&self, site: usize) {
        (0..super::NAMES.len()).filter(|other| *other != site).for_each(|other| self.separate(site, other));
    }

    pub(super) fn mend(&self) {
        self.cut.lock().clear();
    }

    /// A round trip between sites takes about 40 ms, and now and then much longer.
    fn delay(&self, is_local: bool) -> Duration {
        let mut rng = self.rng.lock();
        let range = match (is_local, rng.random_ratio(1, 100)) {
            (true, _) => 1..3,
            (false, false) => 15..25,
            (false, true) => 25..300,
        };
        Duration::from_millis(rng.random_range(range))
    }
}

#[derive(Clone)]
struct End {
    wan: Arc<Wan>,
    site: usize,
    node: NodeId,
}

impl End {
    /// Waits for a message to or from `port` to pass the link between two sites.
    async fn travel(&self, port: &Port, link: (usize, usize)) -> Result<(), String> {
        let is_local = port.site == self.site;
        let is_open = || match is_local {
            true => port.local.is_reachable(self.node, port.node),
            false => !self.wan.cut.lock().contains(&link),
        };
        sleep(self.wan.delay(is_local)).await;
        let passage = async {
            while !is_open() {
                sleep(RETRANSMIT).await;
            }
        };
        timeout(HELD_FOR, passage).await.map_err(|_| "connection timed out".to_owned())
    }
}

#[async_trait]
impl SiteNetwork for End {
    async fn call(&self, address: &str, request: SiteRequest) -> Result<SiteReply, String> {
        let port = self.wan.ports.lock().get(address).cloned().ok_or("unknown address")?;
        let face = port.faces.lock().get(&port.node).cloned();
        let Some(face) = face else {
            sleep(self.wan.delay(port.site == self.site)).await;
            return Err("connection refused".to_owned());
        };
        let site = face.member.site.clone().ok_or("unknown service")?;
        // A request whose caller has left is either cancelled, or carried out late.
        let is_cancellable: bool = self.wan.rng.lock().random();
        let (mut sender, receiver) = oneshot::channel();
        let (end, target) = (self.clone(), port.clone());
        face.handle.spawn(async move {
            let served = async {
                end.travel(&target, (end.site, target.site)).await?;
                Ok::<_, String>(site.handle(request).await)
            };
            let reply = tokio::select! {
                biased;
                () = sender.closed(), if is_cancellable => return,
                reply = served => reply,
            };
            let _caller_has_left = sender.send(reply);
        });
        let reply = receiver.await.map_err(|_| "connection reset")??;
        self.travel(&port, (port.site, self.site)).await?;
        Ok(reply)
    }
}
