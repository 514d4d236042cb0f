//! The rows of a restore, cut into *slices* that any node can load.
//!
//! The checkpoint is the start of the first slice that is not loaded. A slice may be loaded twice, which only gives its
//! keys a second, equal version.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_backup::{Checkpoint, RestorePlan, weights};
use meridian_catalog::{Carried, CatalogSnapshot, Landed, NewStorage, Oids, Reservation, TableRef, Wanted};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_exec::table::pieces_span;
use meridian_kv_api::FAR_ROUND_TRIP;
use meridian_tuning::tunable;
use meridian_types::{Key, NodeId, Span};
use parking_lot::Mutex;
use prost::Message;

use super::file_error;
use super::load::Origin;
use super::relocation::Relocation;
use super::rows::{Loaded, Loading, Unsettled};
use crate::DdlServices;
use crate::jobs::crew::{Assignment, AtOnce, Crew, Terms, Watch, Work, decode};
use crate::jobs::{Directive, Running};

/// The greatest size of a slice's rows. Between the least and this, each node gets [`SLICES_PER_NODE`].
const SLICE_BYTES_MAX: u64 = 64 << 20;
const SLICES_PER_NODE: u64 = 8;
tunable! {
    /// The least size of a slice's rows.
    const SLICE_BYTES_MIN: u64 = 2 << 20, small = 128;
    /// A new table is split after so many bytes of rows, ahead of them.
    const SHARD_BYTES: u64 = 256 << 20, small = 4 << 10;
}

/// Keys of one of the backup's storages. In the cluster's own past they are the stored keys. Tags are frozen.
#[derive(Clone, Message)]
struct Slice {
    #[prost(uint32, tag = "1")]
    storage: u32,
    #[prost(bytes = "bytes", tag = "2")]
    start: Bytes,
    #[prost(bytes = "bytes", optional, tag = "3")]
    end: Option<Bytes>,
}

/// The new tables whose rows a backup files under one storage.
#[derive(Default)]
struct Target {
    tables: Vec<TableRef>,
    relocation: Relocation,
    /// Where the old tables had their rows, and then their large values.
    sources: Vec<Span>,
}

/// One node's means of loading the slices of a restore.
pub(super) struct Loader {
    services: DdlServices,
    origin: Arc<Origin>,
    /// The catalog with the new tables.
    catalog: CatalogSnapshot,
    targets: BTreeMap<u32, Target>,
    oids: Option<Arc<Oids>>,
    unsettled: Mutex<Unsettled>,
    /// Each node that writes the new storages must know their places (W-1).
    _reserved: Option<Reservation>,
}

impl Loader {
    pub(super) fn new(
        services: &DdlServices,
        plan: &RestorePlan,
        origin: Arc<Origin>,
        carried: &Carried,
        landed: &Landed,
    ) -> Result<Arc<Loader>> {
        let filed: BTreeMap<u32, u32> = origin.manifest().tables.iter().map(|t| (t.id, t.storage)).collect();
        let mut targets: BTreeMap<u32, Target> = BTreeMap::new();
        for (old, table) in &landed.tables {
            let (Some(storage), Some(then)) = (filed.get(&old.0), carried.snapshot().table(*old)) else {
                let message = format!("the backup has no rows of table \"{}\"", table.name);
                return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message));
            };
            let target = targets.entry(*storage).or_default();
            target.tables.push(table.clone());
            target.relocation.add(then, table);
            target.sources.push(pieces_span(then));
            if then.storage.0 == *storage {
                target.sources.insert(0, then.index_span(&then.primary));
            }
        }
        let oids = match super::load::wanted(plan) {
            Wanted::Tables { database, .. } => Oids::of_tables(carried.snapshot(), landed, database),
            Wanted::Cluster | Wanted::Database { .. } => Some(Oids::of(landed)),
        };
        let oids = oids.map(Arc::new);
        let (services, catalog) = (services.detached(), landed.snapshot.clone());
        Ok(Arc::new(Loader {
            _reserved: services.catalog.reserve(&catalog, NewStorage::All),
            services,
            origin,
            catalog,
            targets,
            oids,
            unsettled: Mutex::default(),
        }))
    }

    fn loading(&self, storage: u32) -> Result<Loading> {
        let Target { tables, relocation, .. } = &self.targets[&storage];
        Loading::new(&self.catalog, tables.clone(), relocation.clone(), self.oids.as_ref())
    }

    /// The tables whose rows must stay in a super region. No record may quote their keys (docs/decisions/0139).
    fn confined(&self, storage: u32) -> impl Iterator<Item = &TableRef> {
        self.targets[&storage].tables.iter().filter(|table| self.catalog.is_confined(table))
    }

    /// `true` if the rows of a storage may pass through a node. Those of a confined table by row have no single home.
    fn may_load(&self, storage: u32, node: NodeId) -> bool {
        let region = self.services.kv.geography().region_of(node);
        self.confined(storage).all(|table| {
            let home = self.catalog.super_region_of(table);
            home.zip(region.as_deref()).is_some_and(|((_, regions), region)| regions.contains(region))
        })
    }

    /// `false` for a node in a distant region, which would fetch the files from afar only to send their rows back.
    fn is_near(&self, node: NodeId) -> bool {
        let geography = self.services.kv.geography();
        !geography.is_abroad(node) || geography.round_trip(node).is_some_and(|trip| trip < FAR_ROUND_TRIP)
    }

    /// Loads all rows behind the plan's checkpoint, and makes those of all runners readable.
    pub(super) async fn load(self: Arc<Self>, running: &Running, mut plan: RestorePlan) -> Result<Directive> {
        let mut checkpoint = plan.checkpoint.clone().unwrap_or_default();
        let mut filled: BTreeSet<u32> =
            self.targets.range(..=checkpoint.storage).map(|(id, _)| *id).collect();
        let tasks = self.slices(&checkpoint, plan.checkpoint.is_some()).await?;
        // The rows of each slice behind the checkpoint, once it is loaded.
        let mut open: BTreeMap<(u32, Bytes), Option<u64>> =
            tasks.iter().map(|one| ((one.task.storage, one.task.start.clone()), None)).collect();
        let terms = Terms { setup: Bytes::new(), at_once: AtOnce::OnePerLane, writes_rows: true };
        let mut crew = Crew::new(running, self.clone(), terms, tasks)?;
        while let Some((Assignment { task, .. }, loaded)) = crew.next::<Loaded>().await? {
            filled.extend(loaded.has_entries.then_some(task.storage));
            if loaded.is_partial && !checkpoint.partial.contains(&task.storage) {
                checkpoint.partial.push(task.storage);
            }
            open.insert((task.storage, task.start), Some(loaded.rows));
            while let Some(first) = open.first_entry().filter(|first| first.get().is_some()) {
                checkpoint.rows += first.remove().unwrap_or_default();
            }
            (checkpoint.storage, checkpoint.key) =
                open.keys().next().cloned().unwrap_or((u32::MAX, Bytes::new()));
            let is_secret = !checkpoint.key.is_empty() && self.confined(checkpoint.storage).next().is_some();
            if plan.checkpoint.is_some() && loaded.has_entries && !is_secret {
                plan.checkpoint = Some(checkpoint.clone());
                running.note_plan(plan.to_bytes());
            }
        }
        let mut directive = crew.directive();
        for storage in filled {
            if directive == Directive::Go {
                let is_partial = checkpoint.partial.contains(&storage);
                directive =
                    self.loading(storage)?.finish(&self.services, running, &self.catalog, is_partial).await?;
            }
        }
        Ok(directive)
    }

    /// The slices from a checkpoint on, ascending.
    async fn slices(&self, from: &Checkpoint, may_spread: bool) -> Result<Vec<Assignment<Slice>>> {
        let cluster = &self.services.cluster;
        let storages: BTreeSet<u32> = self.targets.range(from.storage..).map(|(id, _)| *id).collect();
        let mut weights = self.weights(&storages).await?;
        let total: u64 = weights.values().flatten().map(|(_, bytes)| bytes).sum();
        let mut nodes: Vec<NodeId> = vec![cluster.local_node()];
        if may_spread && SLICE_BYTES_MIN.is_exceeded_by(total.div_ceil(2)) {
            nodes.extend(cluster.live_peers().await.into_iter().filter(|node| self.is_near(*node)));
        }
        let size =
            (total / SLICES_PER_NODE / nodes.len() as u64).clamp(SLICE_BYTES_MIN.get(), SLICE_BYTES_MAX);
        let mut slices = Vec::new();
        for storage in storages {
            let mut samples = weights.remove(&storage).unwrap_or_default();
            let mut start = if storage == from.storage { from.key.clone() } else { Bytes::new() };
            samples.retain(|(key, _)| *key.as_bytes() >= start[..]);
            let mut ends = borders(&samples, size);
            ends.retain(|end| *end.as_bytes() > start[..]);
            if !ends.is_empty() && self.loading(storage)?.needs_order() {
                ends.clear();
            }
            let nodes: Vec<NodeId> =
                nodes.iter().copied().filter(|node| self.may_load(storage, *node)).collect();
            if may_spread && from.storage == 0 {
                let bytes = samples.iter().map(|(_, bytes)| bytes).sum();
                self.split_ahead(storage, borders(&samples, SHARD_BYTES.piece_of(bytes))).await;
            }
            for end in ends.into_iter().map(|end| Some(end.into_bytes())).chain([None]) {
                let start = std::mem::replace(&mut start, end.clone().unwrap_or_default());
                slices.push(Assignment { task: Slice { storage, start, end }, nodes: nodes.clone() });
            }
        }
        Ok(slices)
    }

    /// See [`weights`]. In the cluster's own past, each shard that ends within a storage weighs as much as a slice.
    async fn weights(&self, storages: &BTreeSet<u32>) -> Result<BTreeMap<u32, Vec<(Key, u64)>>> {
        if let Origin::Backup(folder, chain, _) = &*self.origin {
            return weights(&**folder, chain, storages).await.map_err(file_error);
        }
        let mut all = BTreeMap::new();
        for storage in storages {
            let mut samples = Vec::new();
            for span in &self.targets[storage].sources {
                let shards = self.services.cluster.holders(span.bounds(), false).await.map_err(sql_error)?;
                let weigh =
                    |shard: Span| (shard.start, if shard.end == span.end { 0 } else { SLICE_BYTES_MAX });
                samples.extend(shards.into_iter().map(|shard| weigh(shard.span)));
            }
            samples.sort();
            all.insert(*storage, samples);
        }
        Ok(all)
    }

    /// Splits a new table at rows of the backup. It is only a help: shards also split as they grow.
    async fn split_ahead(&self, storage: u32, borders: Vec<Key>) {
        // A border could part a row from those that are nested in it.
        let ([table], Origin::Backup(..)) = (&self.targets[&storage].tables[..], &*self.origin) else {
            return;
        };
        // A border would quote a row in all regions.
        if self.catalog.regions_of(table).is_some() {
            return;
        }
        let relocation = &self.targets[&storage].relocation;
        let borders: BTreeSet<Key> = borders.iter().filter_map(|key| relocation.border(key)).collect();
        for border in borders {
            if let Err(error) = self.services.cluster.split_ahead(border).await {
                return tracing::debug!(%error, "a table is restored without splits ahead");
            }
        }
    }
}

/// The keys that divide weighted samples into pieces of about so many bytes.
fn borders(samples: &[(Key, u64)], size: u64) -> Vec<Key> {
    let (mut borders, mut bytes) = (Vec::new(), 0);
    for (key, weight) in samples {
        if bytes >= size && borders.last() != Some(key) {
            borders.push(key.clone());
            bytes = 0;
        }
        bytes += weight;
    }
    borders
}

#[async_trait]
impl Work for Loader {
    async fn run(&self, _number: u64, task: Bytes, watch: &Watch) -> Result<Option<Bytes>> {
        let Slice { storage, start, end } = decode(task)?;
        let span = Span::new(Key::new(start), end.map(Key::new));
        let pages = self.origin.pages(&self.services, storage, &self.targets[&storage].sources, span)?;
        let loaded = self.loading(storage)?.run(&self.services, watch, pages, &self.unsettled).await?;
        Ok(loaded.map(|loaded| loaded.encode_to_vec().into()))
    }
}
