//! Plain connections for the messages on a transaction's way (docs/decisions/0092, 0093 and 0114).
//!
//! | messages | connection | read and written by |
//! |---|---|---|
//! | Paxos, closed timestamps | a *log link* for each turn of the node that has more | one turn at each end |
//! | a loop's calls, draws and answers | one *call link* from it to each peer | that loop, and a loop of the peer |
//! | beats, clock polls | a gRPC stream of their own | the thread of beats |
//! | all others | the gRPC stream | the thread of replication |
//!
//! A link is dialled when it is first wanted. Until it stands, and below [`Gate::Replication3`], its messages take the
//! stream. The dialler closes an idle link, so that links and their probes grow with the work and not with the nodes.
//! No link is dialled to a peer that is reached by a detour, which keeps the third node's tunnels few.
//!
//! Invariant: the handler hears of each call link's end before that link has a successor.

mod calls;
pub(super) mod handshake;
mod link;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::ControlFlow;
use std::os::fd::AsFd;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_kernel::Poller;
use meridian_tuning::{shortcut, tunable};
use meridian_types::{ClusterVersion, Gate, NodeId, ReadMostly};
use parking_lot::{Mutex, RwLock};

pub(crate) use self::handshake::{MAGIC, Socket};
use self::handshake::{OPEN_WITHIN, Purpose};
use self::link::{Flushed, Link};
use super::{GrpcTransport, probing, tunnels};
use crate::peer::{Lane, Links, PeerHandler, PeerMessage, SendError, TURNS_MAX, current_turn, share_of};

shortcut! {
    /// A loop's calls take its own link instead of the stream.
    const CALL_LINKS;
}

/// The pause after a dial, before the next one for the same link.
const DIAL_PAUSE: Duration = Duration::from_millis(250);

tunable! {
    /// A heavier request takes the stream, where it holds up no short one.
    const CALL_BYTES_MAX: usize = 128 << 10, small = 256;
}

/// The use of a link, as seen from this node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Role {
    /// The log link of this number.
    Log(u8),
    Calling(Lane),
    Serving(Lane),
}

impl Role {
    fn is_log(self) -> bool {
        matches!(self, Role::Log(_))
    }
}

/// The links of one role. Different loops share no cache line.
#[derive(Default)]
#[repr(align(128))]
struct Table(RwLock<BTreeMap<NodeId, Arc<Link>>>);

/// The links that one turn reads or has to flush.
#[repr(align(128))]
struct TurnLinks {
    poller: Arc<Poller>,
    /// The log links at the poller, by their tokens.
    polled: RwLock<BTreeMap<u32, (Role, Arc<Link>)>>,
    unsent: Mutex<Vec<(Role, Arc<Link>)>>,
}

/// The number of turns that each peer has named in its last hello.
#[derive(Default)]
pub(crate) struct PeerTurns(ReadMostly<BTreeMap<NodeId, usize>>);

impl PeerTurns {
    pub(crate) fn hear(&self, peer: NodeId, turns: usize) {
        // The number only spreads the work, so an impossible one costs no connection.
        let turns = if turns.is_power_of_two() { turns.min(TURNS_MAX) } else { 1 };
        if self.of(peer) != turns {
            self.0.write().insert(peer, turns);
        }
    }

    fn of(&self, peer: NodeId) -> usize {
        self.0.read().get(&peer).copied().unwrap_or(1)
    }
}

/// The links of one node.
pub(crate) struct TcpLinks {
    transport: Weak<GrpcTransport>,
    node: NodeId,
    version: Arc<ClusterVersion>,
    turns: Vec<TurnLinks>,
    peer_turns: Arc<PeerTurns>,
    tables: Vec<Table>,
    dialling: Mutex<BTreeSet<(NodeId, Role)>>,
    /// Held while a link enters or leaves its table.
    changing: Mutex<()>,
}

impl TcpLinks {
    pub(crate) fn new(transport: &Arc<GrpcTransport>, pollers: &[Arc<Poller>]) -> TcpLinks {
        let turn = |poller: &Arc<Poller>| TurnLinks {
            poller: poller.clone(),
            polled: RwLock::default(),
            unsent: Mutex::default(),
        };
        TcpLinks {
            transport: Arc::downgrade(transport),
            node: transport.config.node,
            version: transport.config.version.clone(),
            turns: pollers.iter().map(turn).collect(),
            peer_turns: transport.peer_turns.clone(),
            tables: std::iter::repeat_with(Table::default).take(2 * Lane::COUNT + TURNS_MAX).collect(),
            dialling: Mutex::default(),
            changing: Mutex::default(),
        }
    }

    pub(crate) fn turns(&self) -> usize {
        self.turns.len()
    }

    /// The turn that reads a log link.
    fn reader(&self, number: u8) -> &TurnLinks {
        &self.turns[usize::from(number) % self.turns.len()]
    }

    fn table(&self, role: Role) -> &RwLock<BTreeMap<NodeId, Arc<Link>>> {
        let index = match role {
            Role::Calling(lane) => lane.index(),
            Role::Serving(lane) => Lane::COUNT + lane.index(),
            Role::Log(number) => 2 * Lane::COUNT + usize::from(number),
        };
        &self.tables[index].0
    }

    fn handler(&self) -> Option<Arc<dyn PeerHandler>> {
        self.transport.upgrade()?.handler()
    }

    /// Queues a message on its link, or gives it back for the stream.
    pub(crate) fn send(
        self: &Arc<Self>,
        to: NodeId,
        message: PeerMessage,
    ) -> ControlFlow<Result<(), SendError>, PeerMessage> {
        let group = message.log_group();
        let role = match (&message, message.calling_lane(), group) {
            (_, Some(lane), _) => Role::Calling(lane),
            (PeerMessage::Answer { id, .. } | PeerMessage::Drawn { id, .. }, ..) => {
                Role::Serving(Lane::of_call(*id))
            }
            (.., Some(group)) => Role::Log(share_of(group, self.log_links(to)) as u8),
            _ => return ControlFlow::Continue(message),
        };
        let Some(link) = self.table(role).read().get(&to).cloned() else {
            match role {
                Role::Log(_) if self.node < to => self.dial(to, role),
                // The peer would cancel this call when it notices the link's end, and the caller would never learn.
                Role::Calling(lane) if lane != Lane::STREAM => {
                    return ControlFlow::Break(Err(SendError::Disconnected));
                }
                _ => {}
            }
            return ControlFlow::Continue(message);
        };
        link.was_used.store(true, Ordering::Relaxed);
        let is_first = link.push(message);
        match (group, current_turn()) {
            // Below the gate, turns share a link. Each flushes it for its own groups, and so waits for no other.
            (Some(group), _) => {
                let turn = share_of(group, self.turns.len());
                if link.listed_by.fetch_or(1 << turn, Ordering::SeqCst) & (1 << turn) == 0 {
                    self.turns[turn].unsent.lock().push((role, link));
                }
            }
            _ if is_first != Ok(true) => {}
            (None, Some(turn)) => self.turns[turn].unsent.lock().push((role, link)),
            (None, None) => link.task.wake(),
        }
        ControlFlow::Break(is_first.map(drop))
    }

    fn flush_each(&self, turn: usize, links: Vec<(Role, Arc<Link>)>) {
        for (role, link) in links {
            if let Role::Log(number) = role {
                // Cleared first, so that a message which misses this flush lists the link again.
                link.listed_by.fetch_and(!(1 << turn), Ordering::SeqCst);
                self.flush_log(number, &link);
            } else if !matches!(link.flush(), Ok(Flushed::All)) {
                link.task.wake();
            }
        }
    }

    fn flush_log(&self, number: u8, link: &Arc<Link>) {
        let mut awaits_room = link.awaits_room.lock();
        let flushed = link.flush().and_then(|flushed| {
            let has_more = flushed != Flushed::All;
            if std::mem::replace(&mut *awaits_room, has_more) == has_more {
                return Ok(());
            }
            self.reader(number).poller.watch_writes(link.socket.as_fd(), link.token, has_more)
        });
        drop(awaits_room);
        if let Err(error) = flushed {
            self.end(Role::Log(number), link, &error);
        }
    }

    fn dial(self: &Arc<Self>, peer: NodeId, role: Role) {
        let Some(transport) = self.transport.upgrade() else { return };
        let is_possible = self.version.has(Gate::Replication3) && transport.detour_to(peer).is_none();
        if !is_possible || !self.dialling.lock().insert((peer, role)) {
            return;
        }
        let runtime =
            meridian_loops::runtime().filter(|_| !role.is_log()).unwrap_or(&transport.runtime).clone();
        let links = self.clone();
        runtime.spawn(async move {
            let dialled = handshake::dial(&transport, peer, role).await;
            if let Err(error) = dialled.and_then(|link| links.adopt(role, link)) {
                tracing::debug!(peer = peer.get(), ?role, %error, "no link to peer");
            }
            tokio::time::sleep(DIAL_PAUSE).await;
            links.dialling.lock().remove(&(peer, role));
        });
    }

    /// Takes a connection that another node has dialled.
    pub(crate) async fn accept(self: &Arc<Self>, mut socket: Socket) {
        let Some(transport) = self.transport.upgrade() else { return };
        let opening = async {
            let (peer, purpose) = handshake::read(&transport, &mut socket).await?;
            if let Some(to) = purpose.far_end() {
                return tunnels::carry(&transport, socket, peer, to).await;
            }
            let role = if purpose == Purpose::PROBES { None } else { Some(purpose.role()?) };
            handshake::greet(&transport, peer, &mut socket, purpose).await?;
            let Some(role) = role else {
                probing::answer(&transport, peer, socket);
                return Ok(());
            };
            self.adopt(role, handshake::into_link(&transport, peer, socket)?)
        };
        let opened = tokio::time::timeout(OPEN_WITHIN, opening).await;
        if let Err(error) = opened.unwrap_or_else(|late| Err(late.into())) {
            tracing::debug!(%error, "refused a link");
        }
    }

    fn adopt(self: &Arc<Self>, role: Role, link: Link) -> io::Result<()> {
        let (link, _changing) = (Arc::new(link), self.changing.lock());
        let handler = self.handler().ok_or(io::ErrorKind::NotConnected)?;
        self.remove(role, link.peer);
        if role.is_log() {
            // The poller does not see frames that were decrypted with the handshake.
            link.receive(|messages| handler.receive_admitted(link.peer, messages))?;
        }
        let mut table = self.table(role).write();
        let task = || calls::drive(self.clone(), role, link.clone(), Arc::downgrade(&handler));
        match role {
            Role::Log(number) => {
                let mut polled = self.reader(number).polled.write();
                self.reader(number).poller.add(link.socket.as_fd(), link.token)?;
                polled.insert(link.token, (role, link.clone()));
            }
            Role::Calling(_) => drop(tokio::spawn(task())),
            Role::Serving(_) => meridian_loops::spawn(task()),
        }
        table.insert(link.peer, link);
        Ok(())
    }

    /// Removes a link from its table and retires it. The caller holds `changing`.
    fn remove(&self, role: Role, peer: NodeId) {
        let Some(link) = self.table(role).write().remove(&peer) else { return };
        self.retire(role, &link);
    }

    /// Closes a link that has left its table, and tells the handler. The caller holds `changing`.
    fn retire(&self, role: Role, link: &Link) {
        link.close();
        match (role, self.handler()) {
            (Role::Log(number), _) => {
                self.reader(number).poller.remove(link.socket.as_fd());
                self.reader(number).polled.write().remove(&link.token);
            }
            (Role::Calling(lane), Some(handler)) => handler.answers_lost(link.peer, lane),
            (Role::Serving(lane), Some(handler)) => handler.callers_lost(link.peer, lane),
            (_, None) => {}
        }
    }

    fn end(&self, role: Role, link: &Arc<Link>, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData {
            tracing::error!(peer = link.peer.get(), %error, "malformed frame");
        }
        tracing::debug!(peer = link.peer.get(), ?role, %error, "a link ended");
        let _changing = self.changing.lock();
        if self.table(role).read().get(&link.peer).is_some_and(|listed| Arc::ptr_eq(listed, link)) {
            self.remove(role, link.peer);
        }
    }

    /// Closes the links of some peers. Their readers then tell the handler.
    pub(crate) fn close(&self, is_gone: impl Fn(NodeId) -> bool) {
        let _changing = self.changing.lock();
        for table in &self.tables {
            table.0.read().values().filter(|link| is_gone(link.peer)).for_each(|link| link.close());
        }
    }
}

impl Links for Arc<TcpLinks> {
    fn lane_to(&self, peer: NodeId, bytes: usize) -> Lane {
        let Some(index) = meridian_loops::current()
            .filter(|_| !CALL_BYTES_MAX.is_exceeded_by(bytes) && CALL_LINKS.is_allowed())
        else {
            return Lane::STREAM;
        };
        let lane = Lane(1 + (index % (Lane::COUNT - 1)) as u8);
        if let Some(link) = self.table(Role::Calling(lane)).read().get(&peer) {
            // Under the table's lock, so that `close_idle` cannot take the link before the call is sent.
            link.was_used.store(true, Ordering::Relaxed);
            return lane;
        }
        self.dial(peer, Role::Calling(lane));
        Lane::STREAM
    }

    fn log_links(&self, peer: NodeId) -> usize {
        if self.version.has(Gate::Replication4) { self.turns.len().max(self.peer_turns.of(peer)) } else { 1 }
    }

    fn has_unsent(&self, turn: usize) -> bool {
        !self.turns[turn].unsent.lock().is_empty()
    }

    fn flush(&self, turn: usize) {
        let unsent = std::mem::take(&mut *self.turns[turn].unsent.lock());
        self.flush_each(turn, unsent);
    }

    fn flush_answers(&self, turn: usize) {
        let unsent = self.turns[turn].unsent.lock().extract_if(.., |(role, _)| !role.is_log()).collect();
        self.flush_each(turn, unsent);
    }

    fn queue_unhurried(&self, to: NodeId, answer: PeerMessage) -> Option<PeerMessage> {
        let PeerMessage::Answer { id, .. } = answer else { return Some(answer) };
        let table = self.table(Role::Serving(Lane::of_call(id))).read();
        let Some(link) = table.get(&to) else { return Some(answer) };
        // The caller fails the calls of a closed link.
        link.push_unhurried(answer).ok();
        None
    }

    fn send_unhurried(&self) {
        for lane in 1..Lane::COUNT {
            let table = self.table(Role::Serving(Lane(lane as u8))).read();
            table.values().filter(|link| link.has_queued()).for_each(|link| link.task.wake());
        }
    }

    fn serve(&self, turn: usize, token: u32, handler: &dyn PeerHandler) {
        let polled = self.turns[turn].polled.read().get(&token).cloned();
        let Some((role @ Role::Log(number), link)) = polled else { return };
        let received = link.receive(|messages| handler.receive_admitted(link.peer, messages));
        let awaits_room = *link.awaits_room.lock();
        match received {
            Ok(_) if awaits_room => self.flush_log(number, &link),
            Ok(_) => {}
            Err(error) => self.end(role, &link, &error),
        }
    }

    fn close_idle(&self, awaited: &BTreeSet<NodeId>) {
        let _changing = self.changing.lock();
        let logs = (0..TURNS_MAX).map(|number| Role::Log(number as u8));
        for role in (1..Lane::COUNT).map(|lane| Role::Calling(Lane(lane as u8))).chain(logs) {
            let is_idle = |peer: &NodeId, link: &mut Arc<Link>| {
                let has_dialled = !role.is_log() || self.node < *peer;
                has_dialled && !awaited.contains(peer) && !link.was_used.swap(false, Ordering::Relaxed)
            };
            let idle: Vec<_> = self.table(role).write().extract_if(.., is_idle).collect();
            idle.iter().for_each(|(_, link)| self.retire(role, link));
        }
    }
}
