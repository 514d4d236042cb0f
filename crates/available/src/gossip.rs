//! Spreads writes between logs, and counts quorums.
//!
//! ```text
//!   a new write      push ──> reply (pulls, if predecessors are missing) ──> reply with a page ──> reply
//!   anti-entropy     offer ──> reply with a page (pulls) ──> reply with a page ──> reply
//! ```
//! A full page that brings news is answered by another pull. All other exchanges end, so none outlives its purpose.
//!
//! The driver handles received messages in four steps: [`Gossip::admit`], a synced write, [`Log::insert`], and
//! [`Gossip::answer`]. So a message never reports a write that is not on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_tuning::tunable;
use meridian_types::NodeId;

use crate::log::Log;
use crate::message::{Holding, Kind, Message, Status};
use crate::planted::{Bug, is_planted};
use crate::vector::{Dot, Origin, VersionVector};
use crate::write::Write;

tunable! {
    /// A page of writes ends once it has this size. Tests use small pages, so that their logs need several. A receiver
    /// with larger pages than its sender gets one in each round.
    const PAGE_BYTES: usize = if cfg!(test) { 512 } else { 512 << 10 }, small = 256;
}

/// The last news of another node.
#[derive(Debug, Default)]
pub struct Peer {
    pub status: Status,
    /// The rounds since its last message.
    pub silence: u32,
    holdings: BTreeMap<Origin, Holding>,
    /// A push of this round lacked predecessors. One pull fetches them for all such pushes.
    is_pulled: bool,
    /// Its last full page brought news, so the next one is due.
    has_more: bool,
}

impl Peer {
    fn holding(&self, origin: Origin) -> Holding {
        self.holdings.get(&origin).copied().unwrap_or_default()
    }

    /// True if the node has the write on disk.
    pub fn has(&self, dot: Dot) -> bool {
        self.holding(dot.origin).highest >= dot.number
    }
}

#[derive(Debug)]
struct QuorumRead {
    answered: BTreeSet<NodeId>,
    needed: VersionVector,
}

/// One node's part in the gossip about one database.
#[derive(Debug)]
pub struct Gossip {
    peers: BTreeMap<NodeId, Peer>,
    reads: BTreeMap<u64, QuorumRead>,
    last_read: u64,
}

fn message(log: &Log, kind: Kind, writes: Vec<Arc<Write>>, asked: impl Iterator<Item = Origin>) -> Message {
    let mut origins: BTreeSet<Origin> = log.origins().chain(asked).collect();
    origins.extend(writes.iter().flat_map(|write| write.predecessors()).map(|dot| dot.origin));
    let holdings = origins.into_iter().map(|origin| (origin, log.holding(origin))).collect();
    Message { kind, status: log.status(), holdings, writes, pulls: false, read: 0 }
}

/// The writes that a quorum read must show on behalf of this copy.
fn readable(log: &Log) -> VersionVector {
    if is_planted(Bug::ReadSkipsHeldBack) {
        return log.visible();
    }
    let origins = log.origins().chain(log.committed().dots().map(|dot| dot.origin));
    origins.map(|origin| Dot { origin, number: log.holding(origin).highest }).collect()
}

impl Gossip {
    /// `token` is random, so that a reply to an earlier start answers no read of this one.
    pub fn new(token: u64) -> Gossip {
        Gossip { peers: BTreeMap::new(), reads: BTreeMap::new(), last_read: token >> 1 }
    }

    /// The nodes that have sent a message.
    pub fn peers(&self) -> &BTreeMap<NodeId, Peer> {
        &self.peers
    }

    /// Begins a round. The driver then sends an [offer](Gossip::offer) to a random copy.
    pub fn tick(&mut self) {
        for peer in self.peers.values_mut() {
            peer.silence = peer.silence.saturating_add(1);
            peer.is_pulled = false;
        }
    }

    /// Opens an exchange with a copy. A node that keeps hints hands them off in this way.
    pub fn offer(log: &Log) -> Message {
        Message { pulls: log.is_copy(), ..message(log, Kind::Offer, Vec::new(), std::iter::empty()) }
    }

    /// Carries the node's own writes, once they are in its log, to a copy or as hints to another node.
    pub fn push(log: &Log, writes: Vec<Arc<Write>>) -> Message {
        message(log, Kind::Push, writes, std::iter::empty())
    }

    /// Returns the new writes of these messages that may enter the log. They must reach the disk together or in order.
    pub fn admit(&mut self, log: &mut Log, messages: &[(NodeId, Message)]) -> Vec<Arc<Write>> {
        let (mut admitted, mut dots) = (Vec::new(), BTreeSet::new());
        for (from, message) in messages {
            log.learn(message.holdings.iter().map(|(&origin, held)| Dot { origin, number: held.committed }));
            let before = admitted.len();
            for write in message.writes.iter().filter(|write| !log.has(write.dot)) {
                let is_secured =
                    |dot: Dot| dot.number <= log.holding(dot.origin).secured() || dots.contains(&dot);
                let fits = write.predecessors().all(is_secured)
                    || (is_planted(Bug::HintLacksPredecessors) && !log.is_copy());
                if fits && dots.insert(write.dot) {
                    admitted.push(write.clone());
                }
            }
            let is_full = PAGE_BYTES.is_reached_by(message.writes.iter().map(|write| write.bytes()).sum());
            let peer = self.peers.entry(*from).or_default();
            peer.has_more |= is_full && admitted.len() > before;
            (peer.status, peer.silence) = (message.status, 0);
            peer.holdings.extend(&message.holdings);
        }
        admitted
    }

    /// The reply to a message whose admitted writes are in the log by now.
    pub fn answer(&mut self, log: &Log, from: NodeId, received: &Message) -> Option<Message> {
        self.note_read(from, received);
        let peer = self.peers.entry(from).or_default();
        let lacks =
            received.holdings.iter().any(|(origin, held)| held.highest > log.holding(*origin).complete);
        let pulls = match received.kind {
            Kind::Offer => lacks && log.is_copy(),
            Kind::Push => {
                received.writes.iter().any(|write| !log.has(write.dot))
                    && !std::mem::replace(&mut peer.is_pulled, true)
            }
            Kind::Reply => std::mem::take(&mut peer.has_more) && lacks,
        };
        // A gap in the peer's log is filled if possible, since the peer may not reach a base that closes it.
        let start = |origin| {
            let held = peer.holding(origin);
            let next = Dot { origin, number: held.complete.saturating_add(1) };
            if log.get(next).is_some() { held.complete } else { held.secured() }
        };
        let writes = if received.pulls { log.page(start, usize::MAX, PAGE_BYTES.get()) } else { Vec::new() };
        if received.kind == Kind::Reply && received.writes.is_empty() && writes.is_empty() && !pulls {
            return None;
        }
        let mut reply =
            Message { pulls, ..message(log, Kind::Reply, writes, received.holdings.keys().copied()) };
        // A copy without a base does not know yet which writes it has dropped.
        if received.kind == Kind::Offer && received.read != 0 && reply.status.base.as_nanos() > 0 {
            reply.read = received.read;
            let held = |dot: Dot| (dot.origin, Holding { highest: dot.number, ..log.holding(dot.origin) });
            reply.holdings.extend(readable(log).dots().map(held));
        }
        Some(reply)
    }

    /// True if `quorum` nodes, this one included, have a write of this node. A sloppy quorum counts hints, and is also
    /// content with a commit, for which no node keeps a hint.
    pub fn has_quorum(&self, log: &Log, dot: Dot, quorum: usize, is_sloppy: bool) -> bool {
        let holders = self.peers.values().filter(|peer| peer.has(dot) && (is_sloppy || peer.status.is_copy));
        1 + holders.count() >= quorum || (is_sloppy && log.committed().contains(dot))
    }

    /// Begins a quorum read, and returns its number.
    pub fn begin_read(&mut self, log: &Log) -> u64 {
        self.last_read += 1;
        self.reads.insert(self.last_read, QuorumRead { answered: BTreeSet::new(), needed: readable(log) });
        self.last_read
    }

    /// The question of a quorum read to another copy. The exchange that it opens repairs both logs.
    pub fn ask(log: &Log, read: u64) -> Message {
        Message { read, ..Gossip::offer(log) }
    }

    fn note_read(&mut self, from: NodeId, received: &Message) {
        if received.kind == Kind::Reply
            && let Some(read) = self.reads.get_mut(&received.read)
            && read.answered.insert(from)
        {
            for (&origin, held) in &received.holdings {
                read.needed.add(Dot { origin, number: held.highest });
            }
        }
    }

    /// The writes that the read must show (A-6), once `quorum` copies have answered, this one included.
    pub fn read_needs(&self, read: u64, quorum: usize) -> Option<&VersionVector> {
        let own = if is_planted(Bug::ReadAsksTooFew) { 2 } else { 1 };
        self.reads.get(&read).filter(|read| own + read.answered.len() >= quorum).map(|read| &read.needed)
    }

    /// Forgets a quorum read.
    pub fn end_read(&mut self, read: u64) {
        self.reads.remove(&read);
    }
}
