//! The lists of copies: the leader of the system shard chooses them, and every node watches them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::Copies as Wish;
use meridian_keys::{DescriptorId, SystemKey};
use meridian_kv::ClusterAdmin;
use meridian_kv_api::{
    Cluster, CopyHost, CopySet, Kv, KvError, KvWrite, Locking, ReadBound, ReadOnlyOptions, ScanRequest,
};
use meridian_placement::{Candidate, NodeState, choose_copies};
use meridian_types::{Key, NodeId, Timestamp};
use tokio::time::{Instant, sleep};

use super::Copies;
use super::record::{decode_list, encode_list};
use crate::SYSTEM_GROUP;

/// How often the catalog in memory is looked at. A cluster without available tables does nothing else here.
const GLANCE_EVERY: Duration = Duration::from_millis(250);
const WATCH_EVERY: Duration = Duration::from_secs(1);
const CHOOSE_EVERY: Duration = Duration::from_secs(3);

/// The copies that the catalog asks for.
#[derive(Default)]
struct Wishes {
    version: u64,
    /// `None` for a database that needs none.
    by_database: BTreeMap<u64, Option<Wish>>,
}

impl Wishes {
    /// True if they have changed.
    fn renew(&mut self, copies: &Copies) -> bool {
        let catalog = copies.catalog.latest();
        if std::mem::replace(&mut self.version, catalog.version()) == catalog.version() {
            return false;
        }
        let before = std::mem::take(&mut self.by_database);
        for database in catalog.databases() {
            self.by_database.insert(u64::from(database.id.0), database.copies());
        }
        self.by_database != before
    }

    fn wanting(&self) -> impl Iterator<Item = u64> + '_ {
        self.by_database.iter().filter(|(_, wish)| wish.is_some()).map(|(database, _)| *database)
    }

    fn is_idle(&self, copies: &Copies) -> bool {
        self.wanting().next().is_none() && copies.record.lock().sets.is_empty()
    }
}

/// The key of the time until which all nodes act as if there were no lists.
pub(crate) fn pause_key() -> Key {
    SystemKey::SiteNote("copies.paused".into()).encode()
}

impl Copies {
    /// True at a site that is known to be no primary. Its tentative writes could never be committed.
    pub(super) fn is_demoted(&self) -> bool {
        !self.gateway.site_role().writes() && self.gateway.site_state().is_some_and(|state| !state.leads())
    }

    /// The stored lists, by database.
    pub(crate) async fn lists(&self) -> Result<BTreeMap<u64, Vec<NodeId>>, KvError> {
        let txn = self
            .gateway
            .begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false });
        let (mut rest, mut lists) = (Some(SystemKey::all_copies()), BTreeMap::new());
        while let Some(span) = rest {
            let page = txn
                .scan(ScanRequest { span, reverse: false, limit: usize::MAX, locking: Locking::PLAIN })
                .await?;
            for (key, value) in page.rows.iter() {
                let (Ok(SystemKey::Copies(database)), Some(nodes)) =
                    (SystemKey::decode(key), decode_list(value))
                else {
                    return Err(KvError::Internal { detail: "a list of copies is malformed".into() });
                };
                lists.insert(database.get(), nodes);
            }
            rest = page.resume;
        }
        Ok(lists)
    }

    /// Lets all copies give their bases up and commit their logs. They keep their replicas.
    pub(crate) async fn pause(&self, until: Timestamp) -> Result<(), KvError> {
        if self.lists().await?.is_empty() {
            return Ok(());
        }
        let write = KvWrite { key: pause_key(), value: Some(until.as_nanos().to_be_bytes().to_vec().into()) };
        self.gateway.update(vec![pause_key()], |_| Ok(vec![write.clone()])).await
    }

    async fn is_paused(&self, now: Timestamp) -> Result<bool, KvError> {
        if self.gateway.site_state().is_none() {
            return Ok(false);
        }
        let txn = self
            .gateway
            .begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true });
        let stored = txn.get(pause_key(), Locking::PLAIN).await?;
        let until = stored.and_then(|bytes| bytes.first_chunk().copied()).map_or(0, u64::from_be_bytes);
        Ok(now.as_nanos() < until)
    }

    async fn adopt_lists(&self) -> Result<(), KvError> {
        let now = self.gateway.now()?.earliest();
        let lists = if self.is_demoted() || self.is_paused(now).await? {
            BTreeMap::new()
        } else {
            self.lists().await?
        };
        *self.watched.lock() = now;
        self.change(|sets| {
            let before = std::mem::take(sets);
            for (database, nodes) in lists {
                let known =
                    before.iter().find(|set| set.database == database && nodes.contains(&self.node()));
                sets.push(CopySet { database, base: known.and_then(|set| set.base), nodes });
            }
        })
        .await
    }
}

/// Keeps this node's record of the lists fresh.
pub(crate) async fn watch(copies: Arc<Copies>) {
    let (mut wishes, mut due) = (Wishes::default(), Instant::now());
    loop {
        wishes.renew(&copies);
        let is_awaited = wishes.wanting().any(|database| copies.set_of(database).is_none());
        if !wishes.is_idle(&copies) && (is_awaited || Instant::now() >= due) {
            due = Instant::now() + WATCH_EVERY;
            if let Err(error) = copies.adopt_lists().await {
                tracing::debug!(%error, "the lists of copies could not be read");
            }
        }
        sleep(GLANCE_EVERY).await;
    }
}

/// The memory of the node that chooses. Its successor counts anew, so copies stay too long rather than too briefly.
#[derive(Default)]
struct Chooser {
    away_since: BTreeMap<NodeId, Instant>,
    unwanted_since: BTreeMap<u64, Instant>,
}

/// Chooses the copies whenever this node leads the system shard.
pub(crate) async fn choose(copies: Arc<Copies>, cluster: Arc<ClusterAdmin>) {
    let (mut wishes, mut chooser, mut due) = (Wishes::default(), Chooser::default(), Instant::now());
    loop {
        sleep(GLANCE_EVERY).await;
        let has_changed = wishes.renew(&copies);
        if wishes.is_idle(&copies) || !(has_changed || Instant::now() >= due) {
            continue;
        }
        due = Instant::now() + CHOOSE_EVERY;
        if copies.is_demoted() || !copies.node.led_groups().contains(&SYSTEM_GROUP) {
            chooser = Chooser::default();
        } else if let Err(error) = chooser.look(&copies, &cluster, &mut wishes).await {
            tracing::debug!(%error, "copies can't be chosen now");
        }
    }
}

impl Chooser {
    async fn candidates(
        &mut self,
        copies: &Copies,
        cluster: &ClusterAdmin,
    ) -> Result<Vec<Candidate>, KvError> {
        let (nodes, leaving) = (cluster.nodes().await?, cluster.leaving().await?);
        let max_age = Duration::from(copies.settings.available_max_age());
        let mut candidates = Vec::new();
        for info in nodes.into_iter().filter(|info| !leaving.contains(&info.node)) {
            let state = if info.is_live {
                self.away_since.remove(&info.node);
                NodeState::Live
            } else if self.away_since.entry(info.node).or_insert_with(Instant::now).elapsed() > max_age {
                NodeState::Lost
            } else {
                NodeState::Away
            };
            candidates.push(Candidate { node: info.node, region: info.region, state });
        }
        // A node that has the system shard needs one replica less.
        let system = copies.node.replica_status(SYSTEM_GROUP).map(|status| status.descriptor.replicas);
        let has_it =
            |node| system.iter().flatten().any(|(member, kind)| *member == node && kind.holds_data());
        candidates.sort_by_key(|candidate| (!has_it(candidate.node), candidate.node));
        Ok(candidates)
    }

    async fn look(
        &mut self,
        copies: &Copies,
        cluster: &ClusterAdmin,
        wishes: &mut Wishes,
    ) -> Result<(), KvError> {
        let candidates = self.candidates(copies, cluster).await?;
        let lists = copies.lists().await?;
        // Under a lease the catalog is no older than the lists, so a database that it lacks was dropped.
        drop(copies.catalog.acquire().await?);
        wishes.renew(copies);
        self.unwanted_since.retain(|database, _| matches!(wishes.by_database.get(database), Some(None)));
        let databases: BTreeSet<u64> = wishes.wanting().chain(lists.keys().copied()).collect();
        for database in databases {
            let stored = lists.get(&database);
            let present: BTreeSet<NodeId> = stored.into_iter().flatten().copied().collect();
            let among = |named| choose_copies(&present, &candidates, usize::MAX, Some(named));
            let next = match wishes.by_database.get(&database) {
                Some(Some(Wish::PerRegion(count))) => {
                    Some(choose_copies(&present, &candidates, *count as usize, None))
                }
                Some(Some(Wish::Nodes(named))) => Some(among(named)),
                // A copy that is cut off may still take writes, which a committer has to reject.
                Some(None) => {
                    let since = self.unwanted_since.entry(database).or_insert_with(Instant::now);
                    (since.elapsed() <= Duration::from(copies.settings.available_max_age()))
                        .then(|| among(&present))
                }
                None => None,
            };
            let next: Option<Vec<NodeId>> = next.map(Vec::from_iter);
            if next.as_ref() == stored {
                continue;
            }
            let key = SystemKey::Copies(DescriptorId::new(database)).encode();
            let write = KvWrite { key: key.clone(), value: next.as_deref().map(encode_list) };
            let change = |found: Vec<Option<bytes::Bytes>>| {
                let is_unchanged = found[0].as_deref().and_then(decode_list).as_ref() == stored;
                Ok(Vec::from_iter(is_unchanged.then(|| write.clone())))
            };
            copies.gateway.update(vec![key], change).await?;
            tracing::info!(database, nodes = ?next, "the copies of a database were chosen");
        }
        Ok(())
    }
}
