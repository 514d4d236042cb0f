//! The three clusters of a run, and an operator's means to act on them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_kv::Gateway;
use meridian_kv_api::{Kv, SiteStatus};
use meridian_rpc::site::SiteRequest;
use meridian_rpc::site::proto::role_request::Kind as Command;
use meridian_rpc::site::proto::{RoleArbiter, RolePair, RoleRejoin, RoleRequest, site_reply, site_request};
use meridian_site::{LostFiles, SiteConfig};
use meridian_standby::Step;
use meridian_types::{ClusterId, Timestamp};
use meridian_workload::{Place, SiteClients, SiteCounts, SiteOptions};
use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::SmallRng;
use tokio::task::JoinHandle;

use super::wan::Wan;
use super::{EAST, NAMES, VIEWS, WEST};
use crate::host::Face;
use crate::place::NodePlace;
use crate::planted::Planted;
use crate::time::absolute;
use crate::world::{PATIENCE_MS, World, stream};

/// The mean pause of each client.
const PAUSE: Duration = Duration::from_millis(150);

/// Virtual milliseconds before an operator tries again.
const RETRY_MS: u64 = 200;

/// The files of lost changes, by name.
#[derive(Default)]
pub(super) struct Folder(pub(super) Mutex<BTreeMap<String, Bytes>>);

#[async_trait]
impl LostFiles for Folder {
    async fn put(&self, _url: &str, name: &str, content: Bytes) -> Result<(), String> {
        self.0.lock().insert(name.to_owned(), content);
        Ok(())
    }
}

/// Two sites, their view service and their clients.
pub(super) struct Pair {
    pub(super) worlds: [World; 3],
    pub(super) wan: Arc<Wan>,
    pub(super) rng: SmallRng,
    pub(super) lost: Arc<Folder>,
    pub(super) clients: Option<SiteClients>,
    /// The primary when the pair last was whole.
    pub(super) primary: usize,
    /// The views that may lose answered commits.
    pub(super) lossy: BTreeSet<u64>,
    /// The faults and commands so far, for the report of a violation.
    notes: Vec<String>,
}

impl Pair {
    pub(super) fn new(seed: u64, nodes: [u32; 3], planted: Planted) -> Pair {
        let (mut rng, wan, lost) = (stream(seed, 20), Wan::new(stream(seed, 21)), Arc::<Folder>::default());
        let worlds = [EAST, WEST, VIEWS].map(|site| {
            let (cluster, links, files) = (ClusterId::new(site as u128 + 1), wan.clone(), lost.clone());
            let config =
                move |node| SiteConfig { cluster, network: links.end(site, node), files: files.clone() };
            let world = World::at_site(nodes[site], &mut rng, planted, NAMES[site], Arc::new(config));
            wan.connect(site, &world);
            world
        });
        Pair {
            worlds,
            wan,
            rng,
            lost,
            clients: None,
            primary: EAST,
            lossy: BTreeSet::new(),
            notes: Vec::new(),
        }
    }

    /// Starts the clients, and pairs the sites under their load.
    pub(super) fn begin(&mut self) -> Result<(), String> {
        self.retry("to set up", |pair| {
            let place = pair.places(EAST).remove(0);
            let setup = pair.spawn(async move { SiteClients::setup(&*place).await });
            pair.join("to set up", setup)?.map_err(|error| format!("{error:?}"))
        })?;
        let primary = self.worlds[EAST].addresses();
        let (name, primary_name) = (NAMES[WEST].to_owned(), NAMES[EAST].to_owned());
        self.execute(WEST, "SELECT 1")?;
        self.insist(WEST, &Command::Pair(RolePair { primary, name, primary_name, ..RolePair::default() }))?;
        let sites = [EAST, WEST].map(|site| self.places(site));
        let options = SiteOptions { sites, clients: 2, pause: PAUSE, seed: self.rng.random() };
        let clients = self.spawn(async move { SiteClients::start(options) });
        self.clients = Some(self.join("the clients' start", clients)?);
        self.catch_up()?;
        let addresses = self.worlds[VIEWS].addresses();
        self.insist(EAST, &Command::Arbiter(RoleArbiter { addresses, force: false }))?;
        self.await_traffic()
    }

    pub(super) fn now(&self) -> u64 {
        self.worlds[EAST].now()
    }

    pub(super) fn note(&mut self, what: &str) {
        tracing::info!(ms = self.now(), "{what}");
        self.notes.push(format!("{} ms: {what}", self.now()));
    }

    /// Lets virtual time pass. All clients run beside the first cluster, and share none of its faults.
    pub(super) fn wait(&mut self, ms: u64) {
        for _ in 0..ms {
            self.worlds[VIEWS].step_nodes();
            self.worlds[WEST].step_nodes();
            self.worlds[EAST].step();
        }
    }

    /// Lets time pass until a condition holds.
    pub(super) fn until(&mut self, what: &str, holds: impl Fn(&Pair) -> bool) -> Result<(), String> {
        let limit = self.now() + PATIENCE_MS;
        while !holds(self) {
            if let Some(violation) = self.clients.as_ref().and_then(SiteClients::violation) {
                return Err(violation);
            }
            if self.now() > limit {
                return Err(format!("waited in vain for {what}"));
            }
            self.wait(5);
        }
        Ok(())
    }

    /// Repeats an attempt until it succeeds.
    pub(super) fn retry<T>(
        &mut self,
        what: &str,
        mut attempt: impl FnMut(&mut Pair) -> Result<T, String>,
    ) -> Result<T, String> {
        let limit = self.now() + PATIENCE_MS;
        loop {
            match (attempt(self), self.clients.as_ref().and_then(SiteClients::violation)) {
                (Ok(done), _) => return Ok(done),
                (_, Some(violation)) => return Err(violation),
                (Err(error), _) if self.now() > limit => return Err(format!("{what}: {error}")),
                (Err(error), _) => tracing::debug!(ms = self.now(), error, "{what}"),
            }
            self.wait(RETRY_MS);
        }
    }

    /// Starts a task of the clients.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.worlds[EAST].clients.spawn(task)
    }

    /// Starts a task at a site's first running node.
    pub(super) fn spawn_at<F>(&self, site: usize, task: impl FnOnce(Gateway) -> F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let face = self.faces(site).remove(0);
        face.handle.spawn(task(face.member.gateway.clone()))
    }

    pub(super) fn join<T>(&mut self, what: &str, task: JoinHandle<T>) -> Result<T, String> {
        self.until(what, |_| task.is_finished())?;
        self.worlds[EAST].until(what, task)
    }

    /// The running nodes of a site.
    pub(super) fn faces(&self, site: usize) -> Vec<Face> {
        self.worlds[site].faces.lock().values().cloned().collect()
    }

    pub(super) fn places(&self, site: usize) -> Vec<Arc<dyn Place>> {
        let world = &self.worlds[site];
        let place = |node| Arc::new(NodePlace { node, faces: world.faces.clone() }) as Arc<dyn Place>;
        world.node_ids().into_iter().map(place).collect()
    }

    /// The status at a site's first running node.
    pub(super) fn status(&self, site: usize) -> Arc<SiteStatus> {
        self.faces(site)[0].member.gateway.site()
    }

    pub(super) fn step(&self, site: usize) -> Option<Step> {
        Some(self.faces(site).first()?.member.gateway.site_state()?.step)
    }

    pub(super) fn is_deposed(&self, site: usize) -> bool {
        self.step(site) == Some(Step::Deposed)
    }

    pub(super) fn counts(&self) -> SiteCounts {
        self.clients.as_ref().map(SiteClients::counts).unwrap_or_default()
    }

    /// Sends statements to a site, once.
    pub(super) fn send(&self, site: usize, sql: &str) -> JoinHandle<Result<(), tokio_postgres::Error>> {
        let (place, sql) = (self.places(site).remove(0), sql.to_owned());
        self.spawn(async move { place.connect().await?.batch_execute(&sql).await })
    }

    /// Repeats statements until they succeed.
    pub(super) fn execute(&mut self, site: usize, sql: &str) -> Result<(), String> {
        self.retry(sql, |pair| pair.join(sql, pair.send(site, sql))?.map_err(|error| format!("{error:?}")))
    }

    /// Sends an operator's request to any running node of a site.
    pub(super) fn request(
        &mut self,
        site: usize,
        kind: site_request::Kind,
    ) -> JoinHandle<Option<site_reply::Kind>> {
        let faces = self.faces(site);
        let face = &faces[self.rng.random_range(0..faces.len())];
        let node = face.member.site.clone().expect("the nodes of this run have a site");
        face.handle
            .spawn(async move { node.handle(SiteRequest { clock: None, kind: Some(kind) }).await.kind })
    }

    /// Starts a command. It goes on if the handle is dropped.
    pub(super) fn command(&mut self, site: usize, command: Command) -> JoinHandle<Option<site_reply::Kind>> {
        self.request(site, site_request::Kind::Role(RoleRequest { kind: Some(command) }))
    }

    fn run(&mut self, site: usize, command: Command) -> Result<(), String> {
        let reply = self.command(site, command);
        match self.join("a command", reply)? {
            Some(site_reply::Kind::Role(reply)) if reply.refusal.is_empty() => {
                self.note(&format!("{}: {}", NAMES[site], reply.lines.join(" ")));
                Ok(())
            }
            other => Err(format!("{other:?}")),
        }
    }

    /// Repeats a command until it succeeds.
    pub(super) fn insist(&mut self, site: usize, command: &Command) -> Result<(), String> {
        self.retry(&format!("{command:?}"), |pair| pair.run(site, command.clone()))
    }

    /// Sets `standby.synchronous`, and waits until it is in force.
    pub(super) fn set_synchronous(&mut self, is_on: bool) -> Result<(), String> {
        let mode = if is_on { "on" } else { "off" };
        self.execute(self.primary, &format!("SET CLUSTER SETTING standby.synchronous = {mode}"))?;
        self.until("the mode", |pair| pair.status(pair.primary).lossless == is_on)
    }

    /// Crashes all nodes of a site.
    pub(super) fn kill(&mut self, site: usize) {
        let world = &mut self.worlds[site];
        world.node_ids().into_iter().for_each(|node| world.host(node).crash());
    }

    /// Starts or resumes all nodes of a site.
    pub(super) fn revive(&mut self, site: usize) {
        let (now, world) = (self.now(), &mut self.worlds[site]);
        for node in world.node_ids() {
            let host = world.host(node);
            if host.is_up() { host.thaw() } else { host.start(now) }
        }
    }

    fn has_reached(&self, standby: usize, at: Timestamp) -> bool {
        self.step(standby) == Some(Step::Standby)
            && self.faces(standby).iter().all(|face| face.member.gateway.site().frontier >= Some(at))
    }

    /// Waits until the standby has all that is committed now.
    pub(super) fn catch_up(&mut self) -> Result<(), String> {
        let now = absolute(self.now());
        self.until("the standby to catch up", |pair| pair.has_reached(1 - pair.primary, now))
    }

    /// Waits until a site has answered a few more writes.
    pub(super) fn await_commits(&mut self, site: usize) -> Result<(), String> {
        let before = self.counts().commits[site];
        self.until(&format!("commits at {}", NAMES[site]), |pair| pair.counts().commits[site] >= before + 5)
    }

    /// Waits until both sites have served their clients.
    pub(super) fn await_traffic(&mut self) -> Result<(), String> {
        let standby = 1 - self.primary;
        let before = self.counts().frontier_reads[standby];
        self.await_commits(self.primary)?;
        self.until("reads at the standby", |pair| pair.counts().frontier_reads[standby] >= before + 5)
    }

    /// Heals links and nodes, rejoins a deposed site, and waits until the pair is whole.
    pub(super) fn recover(&mut self) -> Result<(), String> {
        self.wan.mend();
        (0..NAMES.len()).for_each(|site| self.revive(site));
        // Only a renewal after the delayed messages have arrived shows that the view will stay.
        let settled = absolute(self.now() + 1_000);
        let is_whole = |pair: &Pair, site: usize| {
            pair.step(site) == Some(Step::Primary)
                && pair.status(site).lease_end > Some(settled + meridian_standby::view::LEASE)
                && pair.has_reached(1 - site, settled)
        };
        self.primary = self.retry("the pair does not recover", |pair| {
            if let Some(site) = [EAST, WEST].into_iter().find(|site| pair.is_deposed(*site)) {
                pair.run(site, rejoin())?;
            }
            let primary = [EAST, WEST].into_iter().find(|site| is_whole(pair, *site));
            primary.ok_or_else(|| "no primary has a lease and a current standby".to_owned())
        })?;
        self.await_traffic()
    }

    /// The course of the run and the state of its nodes.
    pub(super) fn describe(&self) -> String {
        let mut lines = vec![format!("after {} ms: {:?}", self.now(), self.counts())];
        lines.extend_from_slice(&self.notes);
        for site in [EAST, WEST] {
            lines.extend(self.faces(site).iter().map(|face| format!("{:?}", face.member.gateway.site())));
        }
        lines.join("\n")
    }
}

pub(super) fn rejoin() -> Command {
    Command::Rejoin(RoleRejoin { lost_into: "file:///lost".to_owned() })
}
