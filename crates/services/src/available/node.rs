//! All logs of a node: starts and ends them, and lends their catalogs to sessions that are cut off.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meridian_available::{Log, VersionVector, Write};
use meridian_catalog::{CatalogSnapshot, DatabaseId};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_kv_api::{CopyHost, SiteRole};
use meridian_types::{ReadMostly, Timestamp};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::gossip::{ROUND, unpack};
use super::monitor::Counters;
use super::state::State;
use super::{LocalCopy, committer, merging};
use crate::node::Services;

/// A node that believes it reaches the leaders counts as cut off if they do not answer for so long.
const CUT_OFF_AFTER: Duration = Duration::from_secs(2);

/// The memory of a logged write beside its bytes.
const WRITE_OVERHEAD: u64 = 400;

pub struct NodeCopies {
    logs: ReadMostly<BTreeMap<DatabaseId, Arc<LocalCopy>>>,
    is_used: AtomicBool,
    pub(super) counters: Arc<Counters>,
}

impl NodeCopies {
    pub(crate) fn new() -> Self {
        NodeCopies { logs: ReadMostly::default(), is_used: AtomicBool::new(false), counters: Arc::default() }
    }

    /// False until some database has copies. Until then statements pay only for this load.
    #[inline]
    pub fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Acquire)
    }

    pub(super) fn all(&self) -> Vec<Arc<LocalCopy>> {
        self.logs.read().values().cloned().collect()
    }

    pub(super) fn get(&self, database: DatabaseId) -> Option<Arc<LocalCopy>> {
        self.logs.read().get(&database).cloned()
    }

    /// The copy that serves the database of this name, and its state.
    pub fn serving(&self, name: &str) -> Option<(Arc<LocalCopy>, Arc<State>)> {
        self.logs.read().values().find_map(|copy| {
            let state = copy.current().filter(|state| state.base.schema.database_name == name)?;
            Some((copy.clone(), state))
        })
    }

    pub fn serves(&self, name: &str) -> bool {
        self.serving(name).is_some()
    }

    /// The state with the newest base.
    fn newest(&self) -> Option<Arc<State>> {
        self.logs.read().values().filter_map(|copy| copy.current()).max_by_key(|state| state.base.at)
    }

    /// Waits until the copies of a starting node have applied their logs.
    pub async fn started(&self) {
        for copy in self.all() {
            copy.until(|| (!copy.is_starting.load(Ordering::Acquire)).then_some(())).await;
        }
    }
}

impl Services {
    /// Runs work that needs a majority. If the node is a copy and is cut off, returns its newest state instead. Work
    /// for a `database` that the node does not serve runs as on any other node.
    pub async fn unless_cut_off<T>(
        &self,
        database: Option<&str>,
        work: impl Future<Output = Result<T>>,
    ) -> Result<Result<T>, Arc<State>> {
        let Some(host) = self.copies.is_used().then(|| self.kv.copy_host()).flatten() else {
            return Ok(work.await);
        };
        let at_base = || async {
            self.copies.started().await;
            self.copies.newest().filter(|_| database.is_none_or(|name| self.copies.serves(name)))
        };
        let cut_off = async {
            let begun = Instant::now();
            while host.reaches_leaders() && begun.elapsed() < CUT_OFF_AFTER {
                sleep(ROUND / 4).await;
            }
            at_base().await
        };
        tokio::select! {
            biased;
            done = work => match done {
                Err(e) if e.state == SqlState::CANNOT_CONNECT_NOW && !self.has_other_primary() => {
                    at_base().await.map_or(Ok(Err(e)), Err)
                }
                done => Ok(done),
            },
            Some(state) = cut_off => Err(state),
        }
    }

    /// True if the node knows that its site has lost the role of the primary. Its clients must go to the other site.
    fn has_other_primary(&self) -> bool {
        self.kv.site_role() == SiteRole::Standby
    }

    /// Runs a step of a login. A copy of the database that is cut off answers it from its newest catalog.
    pub async fn login_step<T>(
        &self,
        database: Option<&str>,
        step: impl Future<Output = Result<T>>,
        cut_off: impl FnOnce(Arc<CatalogSnapshot>) -> T,
    ) -> Result<T> {
        Box::pin(self.unless_cut_off(database, step))
            .await
            .unwrap_or_else(|state| Ok(cut_off(self.newer_catalog(&state))))
    }

    /// A [step of a login](Self::login_step) that concerns no database.
    pub async fn for_login<T>(
        &self,
        step: impl Future<Output = Result<T>>,
        cut_off: impl FnOnce(Arc<CatalogSnapshot>) -> T,
    ) -> Result<T> {
        self.login_step(None, step, cut_off).await
    }

    /// The catalog by which a client is authenticated.
    pub async fn login_catalog(&self) -> Result<Arc<CatalogSnapshot>> {
        Ok(self.catalog_for(None).await?.0)
    }

    /// The catalog by which a client logs in, and whether the node is cut off.
    pub async fn catalog_for(&self, database: Option<&str>) -> Result<(Arc<CatalogSnapshot>, bool)> {
        let leased = async {
            Ok((self.catalog.acquire_in(database).await.map_err(sql_error)?.snapshot().clone(), false))
        };
        self.login_step(database, leased, |known| (known, true)).await
    }

    pub fn newer_catalog(&self, state: &State) -> Arc<CatalogSnapshot> {
        std::cmp::max_by_key(state.base.catalog().clone(), self.catalog.latest(), |catalog| catalog.version())
    }

    /// The newest catalog that the node has, leased or not. A copy that has started alone has only that of its base.
    pub fn known_catalog(&self) -> Arc<CatalogSnapshot> {
        let lacks_lease = self.copies.is_used() && !matches!(self.catalog.try_acquire(), Ok(Some(_)));
        match lacks_lease.then(|| self.copies.newest()).flatten() {
            Some(state) => self.newer_catalog(&state),
            None => self.catalog.latest(),
        }
    }
}

/// A node's part in committing the writes of its log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Duty {
    /// The node is no copy, and passes its hints on.
    HandOff,
    Commit,
    /// The database has no copies any more, so the node has its own log rejected.
    WindUp,
}

struct Running {
    copy: Arc<LocalCopy>,
    tasks: JoinSet<()>,
    duty: Duty,
    on_duty: Option<AbortHandle>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.copy.is_starting.store(false, Ordering::Release);
        self.copy.state.send_replace(None);
    }
}

struct Keeper {
    shared: Arc<Services>,
    host: Arc<dyn CopyHost>,
    running: BTreeMap<u64, Running>,
    /// The logs could not be read.
    is_damaged: bool,
}

impl Services {
    /// Loads the node's logs at once, so that no session misses them, and keeps them until `shutdown`.
    pub fn start_copies(self: &Arc<Self>, shutdown: impl Future<Output = ()> + Send + 'static) {
        let Some(host) = self.kv.copy_host() else { return };
        let mut keeper = Keeper { shared: self.clone(), host, running: BTreeMap::new(), is_damaged: false };
        keeper.load(&[]);
        keeper.follow_placement();
        tokio::spawn(keeper.run(shutdown));
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.shared.copies.logs.write().clear();
    }
}

impl Keeper {
    fn read_logs(&self) -> Result<BTreeMap<u64, Vec<Arc<Write>>>, String> {
        let mut logs: BTreeMap<u64, Vec<Arc<Write>>> = BTreeMap::new();
        for record in self.host.load_logs().map_err(|e| e.to_string())? {
            if !self.running.contains_key(&record.database) {
                let write = Write::decode(&record.value).ok_or("a record is malformed")?;
                logs.entry(record.database).or_default().push(Arc::new(write));
            }
        }
        Ok(logs)
    }

    /// Starts the logs on disk that are not running, and those of the `new` databases.
    fn load(&mut self, new: &[u64]) {
        match self.read_logs() {
            Ok(mut logs) => {
                for database in new {
                    logs.entry(*database).or_default();
                }
                logs.into_iter().for_each(|(database, writes)| self.start(database, Log::recover(writes)));
            }
            // A part of a log would show fewer writes than before.
            Err(problem) => {
                self.is_damaged = true;
                tracing::error!(%problem, "the tentative writes cannot be read, so this node starts no copy");
            }
        }
    }

    fn start(&mut self, database: u64, log: Log) {
        let (copy, tasks) =
            LocalCopy::start(&self.shared, self.host.clone(), DatabaseId(database as u32), log);
        let copies = &self.shared.copies;
        copies.logs.write().insert(copy.database, copy.clone());
        copies.is_used.store(true, Ordering::Release);
        self.running.insert(database, Running { copy, tasks, duty: Duty::HandOff, on_duty: None });
    }

    async fn run(mut self, shutdown: impl Future<Output = ()>) {
        tokio::pin!(shutdown);
        let (host, memory) = (self.host.clone(), self.shared.server.memory.holding());
        let mut rounds = interval(ROUND);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                () = &mut shutdown => return,
                _ = rounds.tick() => {
                    self.follow_placement();
                    memory.set(self.running.values().map(|running| memory_of(&running.copy)).sum());
                }
                (from, bytes) = host.receive() => {
                    if let Some((database, message)) = unpack(bytes)
                        && let Some(running) = self.running.get(&database)
                    {
                        let _unless_full = running.copy.inbox.try_send((from, message));
                    }
                }
            }
        }
    }

    fn follow_placement(&mut self) {
        let sets = self.host.databases();
        let new: Vec<u64> =
            sets.iter().map(|set| set.database).filter(|id| !self.running.contains_key(id)).collect();
        if !new.is_empty() && !self.is_damaged {
            self.load(&new);
        }
        let (shared, node) = (&self.shared, self.host.node());
        self.running.retain(|database, running| {
            let nodes = sets.iter().find(|set| set.database == *database).map(|set| &set.nodes);
            let copy = &running.copy;
            let is_idle = copy.current().is_none() && copy.core.lock().log.status().writes == 0;
            // A site that rejoins as a standby writes its logs out as lost.
            if nodes.is_none() && (is_idle || shared.has_other_primary()) {
                copy.collect_garbage();
                shared.copies.logs.write().remove(&copy.database);
                return false;
            }
            let nodes = nodes.cloned().unwrap_or_default();
            let duty = match nodes.contains(&node) {
                true => Duty::Commit,
                false if nodes.is_empty() && shared.kv.site_role().writes() => Duty::WindUp,
                false => Duty::HandOff,
            };
            copy.core.lock().copies = nodes;
            running.take_duty(shared, duty);
            true
        });
    }
}

fn memory_of(copy: &LocalCopy) -> usize {
    let log = copy.core.lock().log.status();
    (log.bytes + log.writes * WRITE_OVERHEAD) as usize + copy.current().map_or(0, |state| state.bytes)
}

impl Running {
    fn take_duty(&mut self, shared: &Arc<Services>, duty: Duty) {
        while self.tasks.try_join_next().is_some() {}
        let has_panicked = self.on_duty.as_ref().is_some_and(AbortHandle::is_finished);
        if std::mem::replace(&mut self.duty, duty) == duty && !has_panicked {
            return;
        }
        self.on_duty.iter().for_each(AbortHandle::abort);
        let (shared, copy) = (shared.clone(), self.copy.clone());
        self.on_duty = match duty {
            Duty::HandOff => None,
            Duty::Commit => Some(self.tasks.spawn(committer::run(shared, copy))),
            Duty::WindUp => Some(self.tasks.spawn(async move {
                futures::join!(wind_up(&shared, &copy), committer::run(shared.clone(), copy.clone()));
            })),
        };
        self.copy.work.notify_one();
    }
}

/// Empties a log for which no base will come any more.
async fn wind_up(shared: &Services, copy: &LocalCopy) {
    loop {
        sleep(ROUND * 5).await;
        if copy.current().is_none()
            && let Ok(ended) = ended_writes(shared, copy).await
        {
            copy.core.lock().log.rebase(Timestamp::ZERO, &ended);
        }
    }
}

/// The writes that are applied, or all of the log if the database was dropped.
async fn ended_writes(shared: &Services, copy: &LocalCopy) -> Result<VersionVector> {
    let now = shared.kv.now().map_err(sql_error)?.earliest();
    let catalog = shared.catalog.at(now).await.map_err(|e| e.into_sql(sql_error))?;
    if catalog.database_by_id(copy.database).is_none() {
        return Ok(copy.core.lock().log.last_dots().collect());
    }
    merging::applied(&*shared.committed_rows(), copy.database).await
}

impl Services {
    /// Refuses a base that is older than `available.max_age`: other nodes no longer keep what it needs.
    pub fn check_age(&self, copy: &LocalCopy, state: &State) -> Result<()> {
        let age = copy.host.time().aging.since(state.base.at);
        if age <= self.server.cluster.available_max_age() {
            return Ok(());
        }
        let message = "this copy has been cut off for longer than available.max_age";
        Err(SqlError::new(SqlState::CANNOT_CONNECT_NOW, message).with_detail(format!(
            "Its base is {} s old. It keeps its tentative writes.",
            age.as_millis() / 1000
        )))
    }
}
