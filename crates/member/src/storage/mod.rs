//! Places new storage before its first row (docs/decisions/0131).
//!
//! ```text
//!   the catalog, drafts ──> pieces ──> first write ──> in place, or has rows? ──yes──> admitted
//!                                                              └──no──> split off, resettle ──┘
//! ```
//! Invariant (W-1): a gateway writes a span that has a home only after it has seen the span with rows, or on replicas
//! that its policy allows. Every gateway checks this for itself, so it holds whichever node dies.

mod pieces;
mod place;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_catalog::{CatalogCache, CatalogSnapshot, NewStorage, Reservation, StoragePlacer};
use meridian_kv::{ClusterAdmin, Gateway, NodeAdmin, Placing, ROOT_GROUP, Residence, Urgency};
use meridian_kv_api::{Kv, KvError};
use meridian_node::Node;
use meridian_session::ClusterSettings;
use meridian_tuning::tunable;
use meridian_types::{Gate, Key, ReadMostly, Span};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::pieces::{Known, Piece, Pieces};
pub(crate) use self::place::nodes;
use crate::policy::{self, Policies};

/// How often a node looks at the pieces that it has not admitted, so that few first writes have to.
const LOOK_EVERY: Duration = Duration::from_millis(500);

tunable! {
    /// The pieces that it looks at, or places, at a time.
    const LOOKS_MAX: usize = 32, small = 4;
}

/// The node that has made a piece places it. The placer's node steps in after so long.
const LEFT_TO_MAKER: Duration = Duration::from_secs(3);

/// A node lists its reservations for so long, and renews the list after a third of that.
const LISTED_FOR: Duration = Duration::from_secs(30);

/// The pieces of one statement that the committed catalog lacks.
#[derive(Debug)]
struct Reserved {
    pieces: Vec<Arc<Piece>>,
    /// Set once they have the borders that they need.
    cut: OnceCell<()>,
    epoch: Arc<AtomicU64>,
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.epoch.fetch_add(1, Ordering::AcqRel);
    }
}

/// The parts of a node that [`Storage`] works with.
pub(crate) struct Means {
    pub(crate) node: Arc<Node>,
    pub(crate) gateway: Gateway,
    pub(crate) cluster: Arc<ClusterAdmin>,
    pub(crate) nodes: Arc<dyn NodeAdmin>,
    pub(crate) catalog: Arc<CatalogCache>,
    pub(crate) settings: Arc<ClusterSettings>,
}

/// A node's service that places new storage.
pub(crate) struct Storage {
    means: Means,
    known: ReadMostly<Arc<Known>>,
    /// The oldest first. The lock also serialises the renewals of `known`.
    reserved: Mutex<Vec<Weak<Reserved>>>,
    /// Counts the changes of `reserved`.
    epoch: Arc<AtomicU64>,
    runtime: Handle,
    shutdown: CancellationToken,
}

impl Storage {
    /// Makes the gateway and the catalog use it, for as long as the caller keeps it.
    pub(crate) fn start(means: Means, shutdown: &CancellationToken) -> Arc<Storage> {
        let this = Arc::new(Storage {
            means,
            known: ReadMostly::default(),
            reserved: Mutex::default(),
            epoch: Arc::default(),
            runtime: Handle::current(),
            shutdown: shutdown.clone(),
        });
        let weak: Weak<Storage> = Arc::downgrade(&this);
        this.means.gateway.set_residence(weak.clone());
        this.means.catalog.set_storage_placer(weak);
        meridian_loops::spawn_permanent(shutdown.clone().run_until_cancelled_owned(this.clone().watch()));
        meridian_loops::spawn_permanent(
            shutdown.clone().run_until_cancelled_owned(this.clone().list_reservations()),
        );
        this
    }

    /// Runs a task until it ends or the node stops, even if the caller stops waiting.
    fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<Option<T>> {
        self.runtime.spawn(self.shutdown.clone().run_until_cancelled_owned(task))
    }

    fn has_regions(&self) -> bool {
        self.means.gateway.geography().spans_regions()
    }

    /// Whether a shard is about to be placed here or by the maker of its storage, which ordinary moves would only delay.
    pub(crate) fn is_placing(&self, shard: &Span) -> bool {
        self.has_regions()
            && self.read(|known| {
                let is_alone = known.within(shard).count() == 1;
                let is_new = |piece: &Piece| piece.since.elapsed() < 2 * LEFT_TO_MAKER;
                known.within(shard).any(|piece| !piece.is_admitted() && (is_alone || is_new(piece)))
            })
    }

    /// Looks at the present pieces.
    fn read<T>(&self, look: impl FnOnce(&Arc<Known>) -> T) -> T {
        {
            let known = self.known.read();
            if known.version == self.means.catalog.version()
                && known.epoch == self.epoch.load(Ordering::Acquire)
            {
                return look(&known);
            }
        }
        look(&self.renew())
    }

    fn known(&self) -> Arc<Known> {
        self.read(Arc::clone)
    }

    fn renew(&self) -> Arc<Known> {
        let mut reserved = self.reserved.lock();
        let old: Arc<Known> = Arc::clone(&self.known.read());
        let (epoch, catalog) = (self.epoch.load(Ordering::Acquire), self.means.catalog.latest());
        let mut stored = old.stored.clone();
        if catalog.version() != old.version {
            let policies =
                if catalog.has(Gate::Regions4) { Policies::new(&catalog) } else { Policies::default() };
            let pieces = policies.into_spans().into_iter().map(|(span, policy)| {
                let earlier = old.within(&span).next();
                Piece::new(span, policy, earlier)
            });
            stored = Arc::new(Pieces::new(pieces));
        }
        reserved.retain(|reservation| reservation.strong_count() > 0);
        let drafted = reserved.iter().rev().filter_map(Weak::upgrade).flat_map(|r| r.pieces.clone());
        let drafts = Pieces::new(drafted.filter(|piece| stored.within(&piece.span).is_empty()));
        let known = Arc::new(Known { version: catalog.version(), epoch, stored, drafts });
        *self.known.write() = known.clone();
        known
    }

    /// Gives the reservations up to that of `piece` their borders. A later split could end the locks of their own block.
    async fn cut_up_to(&self, piece: &Arc<Piece>) -> Result<(), KvError> {
        let all: Vec<Arc<Reserved>> = self.reserved.lock().iter().filter_map(Weak::upgrade).collect();
        let has_piece = |reserved: &Arc<Reserved>| reserved.pieces.iter().any(|own| Arc::ptr_eq(own, piece));
        let Some(last) = all.iter().position(has_piece) else { return Ok(()) };
        for earlier in &all[..last] {
            // It may be another block's, whose failure is not this one's.
            let _ = earlier.cut.get_or_try_init(|| self.cut(&earlier.pieces, Urgency::commanded())).await;
        }
        let own = &all[last];
        own.cut.get_or_try_init(|| self.cut(&own.pieces, Urgency::commanded())).await.map(drop)
    }

    /// Places the pieces of a reservation beside the statement that has made it. Their first writes retry a failure.
    async fn place_ahead(self: Arc<Self>, reserved: Arc<Reserved>) {
        let is_given_up = || {
            let known = self.known();
            Arc::strong_count(&reserved) == 1
                && reserved.pieces.iter().all(|piece| known.stored.within(&piece.span).is_empty())
        };
        let given_up = async {
            while !is_given_up() {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        let is_cut = tokio::select! {
            biased;
            cut = reserved.cut.get_or_try_init(|| self.cut(&reserved.pieces, Urgency::Optional)) => cut.is_ok(),
            () = given_up => false,
        };
        if !is_cut || is_given_up() {
            return;
        }
        let mut moves = JoinSet::new();
        for piece in reserved.pieces.clone() {
            let this = self.clone();
            moves.spawn(async move { this.settle(&piece, &piece.span.start, Some(Urgency::Optional)).await });
        }
        while moves.join_next().await.is_some() {}
    }

    /// Admits the stored pieces that are in place. The placer's node also places those that their makers have left.
    async fn watch(self: Arc<Self>) {
        let mut from = Key::MIN;
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            if !self.has_regions() {
                continue;
            }
            let places = self.means.settings.places_replicas() && self.means.node.leads(ROOT_GROUP);
            let known = self.known();
            let waiting = known.stored.above(from.as_bytes()).iter().filter(|piece| !piece.is_admitted());
            let batch: Vec<Arc<Piece>> = waiting.take(LOOKS_MAX.get()).cloned().collect();
            let last = batch.last().filter(|_| LOOKS_MAX.is_reached_by(batch.len()));
            from = last.and_then(|piece| piece.span.end.clone()).unwrap_or(Key::MIN);
            let mut looks = JoinSet::new();
            for piece in batch {
                let (this, is_due) = (self.clone(), places && piece.since.elapsed() >= LEFT_TO_MAKER);
                looks.spawn(async move { this.look_at(&piece, is_due).await });
            }
            let mut is_done = true;
            while let Some(ended) = looks.join_next().await {
                is_done &= matches!(ended, Ok(Ok(true)));
                if let Ok(Err(error)) = ended {
                    tracing::debug!(%error, "new storage is not placed yet");
                }
            }
            if !is_done && !places {
                // The questions of all nodes would slow the moves down.
                tokio::time::sleep(LEFT_TO_MAKER).await;
            }
        }
    }

    /// Returns whether the piece is admitted now. One that `is_due` is placed if it has a shard of its own, or one with a
    /// move half done. The placer moves the others, so that many empty tables do not get a shard each.
    async fn look_at(&self, piece: &Arc<Piece>, is_due: bool) -> Result<bool, KvError> {
        let mut urgency = None;
        if is_due {
            let shard = self.means.cluster.current(&piece.span.start).await?;
            let votes = shard.replicas.iter().filter(|(_, kind)| kind.votes()).count();
            let wanted =
                piece.policy.votes.map_or(meridian_kv::VOTERS, |votes| votes.voters + votes.witnesses);
            let is_alone = self.known().within(&shard.span).count() == 1;
            urgency = (is_alone || votes > wanted).then(Urgency::commanded);
        }
        self.settle(piece, &piece.span.start, urgency).await?;
        Ok(piece.is_admitted())
    }

    /// Tells the placer of the storages that this node's open blocks and jobs have reserved.
    async fn list_reservations(self: Arc<Self>) {
        let (mut listed, mut at) = (BTreeSet::new(), Instant::now());
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            if !self.has_regions() {
                continue;
            }
            let known = self.known();
            let lasting = known.drafts.all().iter().filter(|piece| piece.since.elapsed() >= LOOK_EVERY);
            let storages: BTreeSet<u64> = lasting.filter_map(|piece| piece.storage()).collect();
            if storages == listed && (storages.is_empty() || at.elapsed() < LISTED_FOR / 3) {
                continue;
            }
            match self.means.cluster.note_reserved(&storages, LISTED_FOR).await {
                Ok(()) => (listed, at) = (storages, Instant::now()),
                Err(error) => tracing::debug!(%error, "the placer does not know of new storage"),
            }
        }
    }
}

impl StoragePlacer for Storage {
    fn reserve(self: Arc<Self>, catalog: &CatalogSnapshot, new: NewStorage<'_>) -> Option<Reservation> {
        if !self.has_regions() || !catalog.has(Gate::Regions4) {
            return None;
        }
        let mut spans = match new {
            NewStorage::Tables(tables) => policy::of_tables(catalog, tables),
            NewStorage::All => Policies::new(catalog).into_spans(),
        };
        spans.retain(|(_, policy)| policy.has_home());
        if spans.is_empty() {
            return None;
        }
        let (known, mut pieces) = (self.known(), Vec::new());
        for (span, policy) in spans.into_iter().filter(|(span, _)| known.stored.within(span).is_empty()) {
            let earlier = known.drafts.within(&span).first();
            // A block that may have written there would lose its locks by another move, and again in each retry.
            let is_used = earlier.is_some_and(|earlier| earlier.is_used());
            let piece = Piece::new(span, policy, earlier);
            if is_used {
                piece.admit();
                piece.try_use();
            }
            pieces.push(piece);
        }
        if pieces.is_empty() {
            return None;
        }
        let reserved = Arc::new(Reserved { pieces, cut: OnceCell::new(), epoch: self.epoch.clone() });
        self.reserved.lock().push(Arc::downgrade(&reserved));
        self.epoch.fetch_add(1, Ordering::AcqRel);
        self.spawn(self.clone().place_ahead(reserved.clone()));
        Some(reserved)
    }
}

impl Residence for Storage {
    fn unplaced(&self, keys: &mut dyn Iterator<Item = &[u8]>) -> Vec<Key> {
        self.read(|known| {
            let (mut found, mut last) = (Vec::<Key>::new(), None::<&Arc<Piece>>);
            for key in keys {
                if last.is_some_and(|piece| piece.span.contains(key)) {
                    continue;
                }
                last = known.at(key);
                if let Some(piece) = last.filter(|piece| !piece.try_use())
                    && !found.iter().any(|other| piece.span.contains(other.as_bytes()))
                {
                    found.push(Key::copy_from(key));
                }
            }
            found
        })
    }

    fn unplaced_in(&self, span: &Span) -> Vec<Key> {
        self.read(|known| {
            let waiting = known.within(span).filter(|piece| !piece.try_use());
            waiting.map(|piece| (&piece.span.start).max(&span.start).clone()).collect()
        })
    }

    fn place(self: Arc<Self>, keys: Vec<Key>) -> Placing {
        let start = |key: Key| {
            let this = self.clone();
            self.spawn(async move { this.admit(&key).await })
        };
        let tasks: Vec<_> = keys.into_iter().map(start).collect();
        Box::pin(async move {
            for task in tasks {
                let stopped = || KvError::Unavailable { detail: "the node is stopping".into() };
                task.await.ok().flatten().ok_or_else(stopped)??;
            }
            Ok(())
        })
    }

    fn has_home(&self, key: &Key) -> bool {
        let is_kept = |piece: &Arc<Piece>| piece.policy.has_home() && piece.storage().is_some();
        self.read(|known| known.at(key.as_bytes()).is_some_and(is_kept))
    }

    fn tolerates(&self, shard: &Span, region: &str) -> bool {
        self.read(|known| known.within(shard).all(|piece| piece.policy.tolerates(region)))
    }

    fn votes_named(&self, shard: &Span) -> usize {
        // Before this gate there are no pieces that could tell.
        if !self.means.catalog.latest().has(Gate::Regions4) {
            return usize::MAX;
        }
        self.read(|known| {
            let named = known.within(shard).filter_map(|piece| piece.policy.votes);
            named.map(|votes| votes.voters + votes.witnesses).max().unwrap_or(0)
        })
    }
}
