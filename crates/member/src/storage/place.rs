//! The work on one piece: its borders, and the members of its shards.

use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::FIRST_USER_OID;
use meridian_keys::{TableId, table_span};
use meridian_kv::{NodeAdmin, Urgency};
use meridian_kv_api::KvError;
use meridian_node::Node;
use meridian_paxos::MemberKind;
use meridian_placement::{NodeState, NodeView, Nodes, Place, Policy};
use meridian_rpc::ShardClient;
use meridian_shard::ShardDescriptor;
use meridian_types::{Key, NodeId, Span};
use tokio::time::Instant;

use super::Storage;
use super::pieces::{Known, Piece};

/// A first write fails if its span cannot be placed for so long.
const PLACE_WITHIN: Duration = Duration::from_secs(20);

/// The pause between its attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// The nodes as this one sees them. No message is sent.
pub(crate) async fn nodes(admin: &dyn NodeAdmin, here: &Node) -> Result<Nodes, KvError> {
    let views = admin.places().await?.into_iter().map(|report| {
        let is_live = report.node == here.local_node() || here.is_live(report.node);
        let place = Place { region: report.region, zone: report.zone, machine: report.machine };
        let state = if is_live { NodeState::Live } else { NodeState::Away };
        (report.node, NodeView { place, state, takes: true, free: 0, total: 0 })
    });
    Ok(views.collect())
}

/// Whether no piece in a shard is a reason to move it.
fn is_in_place(shard: &ShardDescriptor, known: &Known, nodes: &Nodes) -> bool {
    let homed = known.within(&shard.span).filter(|piece| piece.storage().is_some());
    let mut policies: Vec<&Arc<Policy>> = homed.map(|piece| &piece.policy).collect();
    policies.dedup();
    policies.iter().all(|policy| policy.admits(&shard.replicas, nodes))
}

/// The first key of a span behind a shard.
fn behind(shard: &ShardDescriptor, span: &Span) -> Option<Key> {
    shard.span.end.clone().filter(|end| span.contains(end.as_bytes()))
}

fn storage_start(storage: u64) -> Key {
    table_span(TableId::new(storage)).start
}

impl Storage {
    /// Returns when the piece of a key may be written.
    pub(super) async fn admit(&self, key: &Key) -> Result<(), KvError> {
        let deadline = Instant::now() + PLACE_WITHIN;
        loop {
            let Some(piece) = self.known().at(key.as_bytes()).cloned() else { return Ok(()) };
            let placed = async {
                self.cut_up_to(&piece).await?;
                self.settle(&piece, key, Some(Urgency::commanded())).await
            };
            let error = match placed.await {
                Ok(()) if piece.try_use() => return Ok(()),
                Ok(()) => KvError::Unavailable { detail: "new storage is not in its region yet".into() },
                Err(error) => error,
            };
            if Instant::now() >= deadline {
                return Err(error);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Admits a piece that is in place or has rows, as the shard of `key` mostly shows. With `urgency` it places any other.
    pub(super) async fn settle(
        &self,
        piece: &Arc<Piece>,
        key: &Key,
        urgency: Option<Urgency>,
    ) -> Result<(), KvError> {
        let _turn = piece.turn.lock().await;
        if piece.is_admitted() || self.is_replaced(piece) {
            return Ok(());
        }
        let (cluster, mut nodes) =
            (&self.means.cluster, self::nodes(&*self.means.nodes, &self.means.node).await?);
        let shard = cluster.current(key).await?;
        let known = self.known();
        let is_placed = shard.span.contains_span(&piece.span) && is_in_place(&shard, &known, &nodes);
        if is_placed {
            // One answer serves all tables of the shard, but for those that are being placed.
            let inside = known.within(&shard.span).filter(|other| shard.span.contains_span(&other.span));
            inside.filter(|other| other.turn.try_lock().is_ok()).for_each(|other| other.admit());
        }
        // The near shard is asked first, since others may be unavailable.
        if is_placed
            || !cluster.is_empty(&shard.span.intersect(&piece.span)).await?
            || (!shard.span.contains_span(&piece.span) && !cluster.is_empty(&piece.span).await?)
        {
            piece.admit();
            return Ok(());
        }
        let mut next = Some(piece.span.start.clone());
        while let Some(key) = next {
            let mut shard = cluster.current(&key).await?;
            let head = self.head(&shard, piece).filter(|head| !Arc::ptr_eq(&head.turn, &piece.turn));
            let _head_turn = match &head {
                Some(head) => {
                    let turn = head.turn.lock().await;
                    shard = cluster.current(&key).await?;
                    Some(turn)
                }
                None => None,
            };
            if !is_in_place(&shard, &self.known(), &nodes) {
                let Some(urgency) = urgency else { return Ok(()) };
                let (cut, leaving) =
                    tokio::join!(self.cut(std::slice::from_ref(piece), urgency), cluster.leaving());
                cut?;
                for node in leaving? {
                    nodes.entry(node).and_modify(|view| view.takes = false);
                }
                shard = self.resettle(piece, &key, &nodes).await?;
            }
            next = behind(&shard, &piece.span);
        }
        if !self.is_replaced(piece) {
            piece.admit();
        }
        Ok(())
    }

    /// The table that begins a shard, if it is on its way to where the table `piece` belongs too. They go together.
    fn head(&self, shard: &ShardDescriptor, piece: &Piece) -> Option<Arc<Piece>> {
        let goes_along = |head: &Arc<Piece>| {
            head.span.start == shard.span.start
                && head.span.start < piece.span.start
                && head.policy == piece.policy
                && !head.is_admitted()
                && head.is_whole_table()
                && piece.is_whole_table()
                && head.storage().is_some_and(|storage| self.reach(storage) > piece.span.start)
        };
        self.known().at(shard.span.start.as_bytes()).cloned().filter(goes_along)
    }

    /// The first key above a table that may belong to another node's new table.
    fn reach(&self, storage: u64) -> Key {
        let first = u64::from(FIRST_USER_OID);
        let own_end = storage.checked_sub(first).map(|id| self.means.cluster.own_ids_end(id) + first);
        storage_start(own_end.unwrap_or(storage + 1))
    }

    /// Whether its keys have got another policy.
    fn is_replaced(&self, piece: &Piece) -> bool {
        let is_other = |other: &Arc<Piece>| other.policy != piece.policy && other.policy.has_home();
        self.known().within(&piece.span).any(is_other)
    }

    /// Moves the shard of `key`, which was split off for the piece, unless it is in place.
    async fn resettle(&self, piece: &Piece, key: &Key, nodes: &Nodes) -> Result<ShardDescriptor, KvError> {
        let (cluster, policy) = (&self.means.cluster, &piece.policy);
        let shard = cluster.current(key).await?;
        let target =
            |shard: &ShardDescriptor| policy.first_members(&shard.replicas, nodes, shard.group.get());
        if policy.admits(&shard.replicas, nodes) {
            return Ok(shard);
        }
        if target(&shard).is_none() {
            let home = policy.home.as_deref().unwrap_or_default();
            let detail = format!("new storage can't be placed: too few nodes of region \"{home}\" answer");
            return Err(KvError::Unavailable { detail });
        }
        let choose = |shard: &ShardDescriptor| {
            // Storage that was made meanwhile goes along, unless it is in use under another policy.
            let may_move = (shard.span.start >= piece.span.start || self.head(shard, piece).is_some())
                && self
                    .known()
                    .within(&shard.span)
                    .all(|other| other.policy == *policy || !other.is_admitted());
            target(shard).filter(|_| may_move && !self.is_replaced(piece))
        };
        cluster.resettle(key, &choose).await?;
        let shard = cluster.current(key).await?;
        let is_reached = |target: Vec<(NodeId, MemberKind)>| {
            target.len() == shard.replicas.len()
                && target.iter().all(|member| shard.replicas.contains(member))
        };
        match policy.admits(&shard.replicas, nodes) || target(&shard).is_some_and(is_reached) {
            true => Ok(shard),
            false => Err(KvError::Unavailable { detail: "the move of new storage was interrupted".into() }),
        }
    }

    /// Gives pieces shards of their own, wherever a shard is not in place.
    pub(super) async fn cut(&self, pieces: &[Arc<Piece>], urgency: Urgency) -> Result<(), KvError> {
        let (cluster, nodes) =
            (&self.means.cluster, self::nodes(&*self.means.nodes, &self.means.node).await?);
        let (mut borders, mut last) = (Vec::new(), None::<(ShardDescriptor, bool)>);
        for piece in pieces.iter().filter(|piece| !piece.is_admitted()) {
            let mut next = Some(piece.span.start.clone());
            while let Some(key) = next {
                let (shard, is_placed) = match last.take().filter(|(s, _)| s.span.contains(key.as_bytes())) {
                    Some(known) => known,
                    None => {
                        let shard = cluster.current(&key).await?;
                        let is_placed = is_in_place(&shard, &self.known(), &nodes);
                        (shard, is_placed)
                    }
                };
                if !is_placed {
                    let own =
                        self.borders(piece).into_iter().skip(usize::from(self.head(&shard, piece).is_some()));
                    borders.extend(
                        own.filter(|key| shard.span.contains(key.as_bytes()) && *key != shard.span.start),
                    );
                }
                next = behind(&shard, &piece.span);
                last = Some((shard, is_placed));
            }
        }
        borders.sort();
        borders.dedup();
        cluster.split_all(borders, urgency).await
    }

    /// The borders that part a piece from all others, also from those that other nodes have drafted. Its start is the first.
    ///
    /// Its shard reaches to the next piece of its table. A table of one piece also takes the ids that this node has yet to
    /// give out, so that the next tables with its policy need no move. The next piece gets a border too: storage that is
    /// made in between later can then be split off without ending any locks.
    fn borders(&self, piece: &Piece) -> Vec<Key> {
        let (Some(storage), Some(end)) = (piece.storage(), &piece.span.end) else { return Vec::new() };
        let reach = if piece.is_whole_table() { self.reach(storage) } else { storage_start(storage + 1) };
        let goes_along = |next: &&Arc<Piece>| {
            next.policy == piece.policy
                && !next.is_admitted()
                && next.is_whole_table()
                && next.span.start < reach
        };
        let known = self.known();
        let mut next = known.next(end.as_bytes());
        while let Some(along) = next.filter(|_| piece.is_whole_table()).filter(goes_along) {
            next = along.span.end.as_ref().and_then(|end| known.next(end.as_bytes()));
        }
        let next = next.map(|next| next.span.start.clone());
        let reach = Some(reach).filter(|reach| next.as_ref().is_none_or(|next| reach < next));
        [Some(piece.span.start.clone()), reach, next].into_iter().flatten().collect()
    }
}
