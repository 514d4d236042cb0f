//! The cached shard map: which shard holds a key, and who leads it.
//!
//! The cache may be stale. Shards correct it: `WrongShard` carries a descriptor, `NotLeader` a leader hint. The map
//! consists of disjoint pieces of the keyspace, each pointing to a shard. A piece is smaller than its shard's span if a
//! descriptor of a greater generation claims the rest.
//!
//! Invariants: pieces do not overlap; where two descriptors claim a key, the one of the greater generation has it
//! ([`crate::shard_update`]).

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use meridian_kv_api::trips;
use meridian_paxos::MemberKind;
use meridian_shard::ShardDescriptor;
use meridian_types::{GroupId, Key, NodeId, ReadMostly, Span};

use crate::limits::CACHED_PIECES_MAX;
use crate::meta::ROOT_GROUP;
use crate::shard_update::{Claim, Claimant, ShardUpdate, settle};

/// A shard as the gateway knows it.
#[derive(Debug)]
pub(crate) struct Shard {
    pub(crate) descriptor: ShardDescriptor,
    /// The last known leader, or 0.
    leader: AtomicU32,
    /// Held during a leader search, so that concurrent requests wait for its result.
    pub(crate) search: tokio::sync::Mutex<()>,
    pub(crate) described: crate::near::Described,
}

impl Shard {
    pub(crate) fn new(descriptor: ShardDescriptor, leader: Option<NodeId>) -> Self {
        let leader = AtomicU32::new(leader.map_or(0, NodeId::get));
        Shard { descriptor, leader, search: tokio::sync::Mutex::new(()), described: Default::default() }
    }

    pub(crate) fn group(&self) -> GroupId {
        self.descriptor.group
    }

    /// Replaces `known` if `newer` shows that its group has absorbed a neighbour since.
    pub(crate) fn widen(known: &mut Arc<Shard>, newer: &Arc<Shard>) {
        let (old, new) = (&known.descriptor, &newer.descriptor);
        assert!(old.group == new.group, "{new:?} is no later form of {old:?}");
        if new.generation > old.generation && !old.span.contains_span(&new.span) {
            *known = Arc::clone(newer);
        }
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        match self.leader.load(Ordering::Relaxed) {
            0 => None,
            node => Some(NodeId::new(node)),
        }
    }

    pub(crate) fn set_leader(&self, node: NodeId) {
        if self.leader.load(Ordering::Relaxed) != node.get() {
            self.leader.store(node.get(), Ordering::Relaxed);
        }
    }

    /// Forgets the leader if it is still believed to be `node`.
    pub(crate) fn not_leader(&self, node: NodeId) {
        let _ = self.leader.compare_exchange(node.get(), 0, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// The replicas that may lead.
    pub(crate) fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.descriptor.replicas.iter().filter(|(_, kind)| *kind == MemberKind::Voter).map(|(node, _)| *node)
    }

    pub(crate) fn nodes_with_data(&self) -> impl Iterator<Item = NodeId> {
        self.descriptor.replicas.iter().filter(|(_, kind)| kind.holds_data()).map(|(node, _)| *node)
    }

    /// True when a replica with data lives on `node`.
    pub(crate) fn has_data_on(&self, node: NodeId) -> bool {
        self.nodes_with_data().any(|n| n == node)
    }
}

impl Claimant for Arc<Shard> {
    fn descriptor(&self) -> &ShardDescriptor {
        &self.descriptor
    }
}

/// A shard and the part of it that the map gives to it.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub(crate) shard: Arc<Shard>,
    pub(crate) span: Span,
}

/// The end of a piece, ordered with infinity last.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum End {
    At(Key),
    Infinity,
}

impl End {
    fn of(end: Option<&Key>) -> End {
        end.map_or(End::Infinity, |key| End::At(key.clone()))
    }

    fn key(&self) -> Option<Key> {
        match self {
            End::At(key) => Some(key.clone()),
            End::Infinity => None,
        }
    }
}

#[derive(Debug)]
struct Piece {
    start: Key,
    shard: Arc<Shard>,
}

/// The cache.
#[derive(Debug)]
pub(crate) struct Router {
    pieces: ReadMostly<BTreeMap<End, Piece>>,
    /// The shard that holds the shard map. It cannot be looked up in the map.
    root: ReadMostly<Arc<Shard>>,
    /// All known nodes. They are searched for the root shard, which may have left the bootstrap nodes.
    nodes: ReadMostly<Vec<NodeId>>,
    /// Serializes lookups in the shard map. A waiting lookup often finds its answer cached.
    pub(crate) lookup: tokio::sync::Mutex<()>,
    /// The round trips of lookups, for the statements that wait behind them.
    pub(crate) lookup_trips: meridian_kv_api::trips::Shared,
}

impl Router {
    /// A cache that knows only where the root shard is.
    pub(crate) fn new(bootstrap: &[NodeId]) -> Self {
        let mut replicas: Vec<_> = bootstrap.iter().map(|node| (*node, MemberKind::Voter)).collect();
        replicas.sort();
        let root = ShardDescriptor { group: ROOT_GROUP, span: Span::ALL, generation: 0, replicas };
        Router {
            pieces: ReadMostly::new(BTreeMap::new()),
            root: ReadMostly::new(Arc::new(Shard::new(root, None))),
            nodes: ReadMostly::new(bootstrap.to_vec()),
            lookup: tokio::sync::Mutex::new(()),
            lookup_trips: Default::default(),
        }
    }

    pub(crate) fn root(&self) -> Arc<Shard> {
        Arc::clone(&self.root.read())
    }

    pub(crate) fn set_nodes(&self, nodes: Vec<NodeId>) {
        *self.nodes.write() = nodes;
    }

    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.nodes.read().clone()
    }

    /// The nodes that may lead a shard: its known voters. For the root shard, which cannot be looked up, also all other
    /// nodes.
    pub(crate) fn candidates(&self, shard: &Shard) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = shard.voters().collect();
        if shard.group() == ROOT_GROUP {
            nodes.extend(self.nodes.read().iter());
        }
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// The shard of a key, if cached.
    pub(crate) fn shard(&self, key: &Key) -> Option<Arc<Shard>> {
        trips::note_routed(key);
        let pieces = self.pieces.read();
        let (_, piece) = pieces.range((Bound::Excluded(End::At(key.clone())), Bound::Unbounded)).next()?;
        (piece.start <= *key).then(|| Arc::clone(&piece.shard))
    }

    /// The shard of a key and its piece, if cached.
    pub(crate) fn route(&self, key: &Key) -> Option<Route> {
        trips::note_routed(key);
        let pieces = self.pieces.read();
        let (end, piece) = pieces.range((Bound::Excluded(End::At(key.clone())), Bound::Unbounded)).next()?;
        (piece.start <= *key).then(|| piece.route(end))
    }

    /// The shard that holds the keys just before `end`, if cached.
    pub(crate) fn route_before(&self, end: Option<&Key>) -> Option<Route> {
        end.into_iter().for_each(trips::note_routed);
        let wanted = End::of(end);
        let pieces = self.pieces.read();
        let (found, piece) = pieces.range(&wanted..).next()?;
        end.is_none_or(|end| piece.start < *end).then(|| piece.route(found))
    }

    /// Caches a descriptor. Returns `false` if a newer one of the same group is already cached.
    pub(crate) fn learn(&self, update: &ShardUpdate) -> bool {
        self.learn_root(update.descriptor());
        self.insert(update.descriptor())
    }

    pub(crate) fn learn_all(&self, updates: &[ShardUpdate]) {
        for update in updates {
            self.learn(update);
        }
    }

    fn insert(&self, descriptor: &ShardDescriptor) -> bool {
        let mut pieces = self.pieces.write();
        if CACHED_PIECES_MAX.is_exceeded_by(pieces.len()) {
            pieces.clear();
        }
        let span = &descriptor.span;
        let known: Vec<(End, Claim<Arc<Shard>>)> = pieces
            .range((Bound::Excluded(End::At(span.start.clone())), Bound::Unbounded))
            .take_while(|(_, piece)| span.end.as_ref().is_none_or(|end| piece.start < *end))
            .map(|(end, piece)| (end.clone(), piece.claim(end)))
            .collect();
        let same_group =
            known.iter().map(|(_, claim)| &claim.shard).find(|shard| shard.group() == descriptor.group);
        if same_group.is_some_and(|known| known.descriptor.generation > descriptor.generation) {
            return false;
        }
        let leader = same_group.and_then(|known| known.leader());
        let shard = Arc::new(Shard::new(descriptor.clone(), leader));
        let claims = known
            .into_iter()
            .map(|(end, claim)| {
                pieces.remove(&end);
                claim
            })
            .collect();
        for claim in settle(claims, &shard) {
            // The group's newer descriptor no longer covers this piece.
            let is_disowned = claim.shard.group() == descriptor.group
                && claim.shard.descriptor.generation < descriptor.generation;
            if !is_disowned {
                pieces.insert(
                    End::of(claim.span.end.as_ref()),
                    Piece { start: claim.span.start, shard: claim.shard },
                );
            }
        }
        true
    }

    /// Caches the root shard's descriptor, even if it is only the bootstrap guess.
    pub(crate) fn assume_root(&self) {
        let root = self.root();
        self.insert(&root.descriptor);
    }

    /// [`crate::planted::Planted::LearnRefused`]: caches a stale descriptor as if it were the newest.
    pub(crate) fn mislearn(&self, descriptor: &ShardDescriptor) {
        self.insert(&ShardDescriptor { generation: u64::MAX, ..descriptor.clone() });
    }

    fn learn_root(&self, descriptor: &ShardDescriptor) {
        if descriptor.group != ROOT_GROUP {
            return;
        }
        let mut root = self.root.write();
        if descriptor.generation > root.descriptor.generation {
            *root = Arc::new(Shard::new(descriptor.clone(), root.leader()));
        }
    }

    /// Handles `WrongShard`: caches the descriptor in the reply and drops the group's older pieces.
    pub(crate) fn learn_moved(&self, asked: &Shard, update: &ShardUpdate) {
        let descriptor = update.descriptor();
        let is_newer = self.learn(update) && descriptor.generation > asked.descriptor.generation;
        if !is_newer {
            // The reply does not correct the route, so force a new lookup in the shard map.
            return self.forget(asked);
        }
        let is_older =
            |d: &ShardDescriptor| d.group == descriptor.group && d.generation < descriptor.generation;
        self.pieces.write().retain(|_, piece| !is_older(&piece.shard.descriptor));
    }

    /// Drops all cached pieces of a shard's group.
    pub(crate) fn forget(&self, shard: &Shard) {
        self.pieces.write().retain(|_, piece| piece.shard.group() != shard.group());
    }
}

impl Piece {
    fn claim(&self, end: &End) -> Claim<Arc<Shard>> {
        Claim { span: Span::new(self.start.clone(), end.key()), shard: Arc::clone(&self.shard) }
    }

    fn route(&self, end: &End) -> Route {
        Route { shard: Arc::clone(&self.shard), span: Span::new(self.start.clone(), end.key()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn descriptor(group: u64, generation: u64, start: &str, end: Option<&str>) -> ShardUpdate {
        let key = |s: &str| Key::copy_from(s.as_bytes());
        let span = Span::new(key(start), end.map(key));
        let replicas = vec![(NodeId::new(1), MemberKind::Voter)];
        ShardDescriptor { group: GroupId::new(group), span, generation, replicas }.into()
    }

    /// The map as `group[start,end)` pieces.
    fn dump(router: &Router) -> String {
        let pieces = router.pieces.read();
        let text = |k: &Key| k.as_bytes().escape_ascii().to_string();
        let piece = |(end, p): (&End, &Piece)| {
            let end = end.key().map_or("~".into(), |k| text(&k));
            format!("{}[{},{})", p.shard.group(), text(&p.start), end)
        };
        pieces.iter().map(piece).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_newer_descriptor_wins_whatever_the_order() {
        let (parent, left, right) =
            (descriptor(2, 5, "a", None), descriptor(2, 6, "a", Some("m")), descriptor(3, 6, "m", None));
        let orders: [([&ShardUpdate; 3], &str); 4] = [
            ([&parent, &left, &right], "2[a,m) 3[m,~)"),
            ([&parent, &right, &left], "2[a,m) 3[m,~)"),
            ([&right, &parent, &left], "2[a,m) 3[m,~)"),
            ([&left, &right, &parent], "2[a,m) 3[m,~)"),
        ];
        for (order, expected) in orders {
            let router = Router::new(&[]);
            for d in order {
                router.learn(d);
            }
            assert_eq!(dump(&router), expected);
        }
    }

    #[test]
    fn older_pieces_keep_what_nobody_else_claims() {
        let router = Router::new(&[]);
        assert!(router.learn(&descriptor(2, 5, "a", None)));
        assert!(router.learn(&descriptor(3, 6, "f", Some("m"))));
        assert_eq!(dump(&router), "2[a,f) 3[f,m) 2[m,~)");
        // The group's own newer descriptor says that the rest is somebody else's.
        let asked = router.shard(&Key::copy_from(b"z")).unwrap();
        router.learn_moved(&asked, &descriptor(2, 7, "a", Some("f")));
        assert_eq!(dump(&router), "2[a,f) 3[f,m)");
        assert!(!router.learn(&descriptor(2, 6, "a", None)), "older than what is known of the group");
        assert_eq!(dump(&router), "2[a,f) 3[f,m)");
        // A shard that denies holding what its newest known descriptor says it holds is forgotten.
        let asked = router.shard(&Key::copy_from(b"b")).unwrap();
        router.learn_moved(&asked, &descriptor(2, 7, "a", Some("f")));
        assert_eq!(dump(&router), "3[f,m)");
    }

    #[test]
    fn lookups_find_the_piece_and_only_it() {
        let router = Router::new(&[]);
        router.learn(&descriptor(2, 1, "b", Some("f")));
        router.learn(&descriptor(3, 1, "m", None));
        let group = |key: &str| router.shard(&Key::copy_from(key.as_bytes())).map(|s| s.group().get());
        assert_eq!(
            ["a", "b", "e", "f", "l", "m", "z"].map(group),
            [None, Some(2), Some(2), None, None, Some(3), Some(3)]
        );
        let before = |key: Option<&str>| {
            let key = key.map(|k| Key::copy_from(k.as_bytes()));
            router.route_before(key.as_ref()).map(|r| r.shard.group().get())
        };
        assert_eq!(
            [Some("b"), Some("c"), Some("f"), Some("g"), Some("n"), None].map(before),
            [None, Some(2), Some(2), None, Some(3), Some(3)]
        );
        let shard = router.shard(&Key::copy_from(b"c")).unwrap();
        shard.set_leader(NodeId::new(7));
        router.learn(&descriptor(2, 2, "b", Some("e")));
        assert_eq!(
            router.shard(&Key::copy_from(b"c")).unwrap().leader(),
            Some(NodeId::new(7)),
            "the hint survives"
        );
        router.forget(&shard);
        assert_eq!(group("c"), None);
    }

    #[test]
    fn the_root_follows_its_group() {
        let router = Router::new(&[NodeId::new(2), NodeId::new(1)]);
        assert_eq!(router.root().voters().collect::<Vec<_>>(), [NodeId::new(1), NodeId::new(2)]);
        router.learn(&descriptor(ROOT_GROUP.get(), 3, "", Some("m")));
        assert_eq!(router.root().descriptor.generation, 3);
        router.learn(&descriptor(ROOT_GROUP.get(), 2, "", None));
        assert_eq!(router.root().descriptor.generation, 3);
        // Its members may all have changed since it was last heard of.
        router.set_nodes(vec![NodeId::new(9), NodeId::new(1)]);
        assert_eq!(router.candidates(&router.root()), [NodeId::new(1), NodeId::new(9)]);
    }
}
