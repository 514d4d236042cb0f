//! A node that went back in time finds out before it votes.
//!
//! A folder that was restored from a copy, and a machine that was set back to a snapshot, have the right identity and
//! have forgotten promises (I-3). Only the other nodes can tell. So a node draws a *mark* at each start, and in each
//! second in which it has written to its log: the next number, and a random token. It keeps the marks in the log's
//! engine and tells the nodes that share a group with it, and they remember the last one.
//!
//! ```text
//!   connected --> A: "the last mark of yours that I know is b7"      B: is b7 in my history?
//!                 yes: "b7 is mine; the last one of yours that I know is a9" --> A: is a9 in my history? --> "a9 is mine"
//!                 no:  B went back in time: it stops voting, for good
//! ```
//! Until both have agreed, a node keeps what the other one sends and heeds none of it. So it votes for nobody, and
//! follows nobody, whose last mark it has not confirmed; and no leader goes on from a past that others have seen the
//! end of. Numbers alone would not do: a node that went back goes on counting.
//!
//! The others hear of a start's mark before they heed the node, so a copy that was made while the node was stopped is
//! always found. One of a running node is, as soon as that has gone on for a second. Marks that were heard are written
//! once a second, too, so a cluster that was stopped as a whole finds its memory again.
//!
//! Two nodes also agree only if their folders have made the same [time shifts](crate::shift).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use meridian_keys::local;
use meridian_rpc::peer::{Mark, PeerMarks, PeerMessage};
use meridian_storage::{Family, Reader, StorageError, WriteBatch};
use meridian_types::{Duration, NodeId, SeededRng, Timestamp};
use parking_lot::Mutex;

use super::Peers;
use crate::disk::Disk;
use crate::planted::Planted;

/// Own marks that are kept: an hour of a busy node. A peer that remembers an older one is believed.
const KEPT: u64 = 4_096;

/// How long a question is not repeated.
const ASK_EVERY: Duration = Duration::from_millis(100);

/// When so many messages of one peer wait until it has agreed, only calls and their ends are added: protocols send
/// again what is dropped, but the author of a call waits for as long as the connection stands.
const HELD_MAX: usize = 1_024;

/// What is known of another node.
#[derive(Default)]
struct Peer {
    /// Its last mark that was heard.
    heard: Mark,
    is_written: bool,
    /// Both histories agree, as far as the present connection goes.
    agrees: bool,
    /// It has told another total of time shifts, so the messages that are held bear other times, and must be dropped.
    has_other_shift: bool,
    held: Vec<PeerMessage>,
    asked: Timestamp,
}

#[derive(Default)]
struct State {
    own: BTreeMap<u64, u64>,
    peers: BTreeMap<NodeId, Peer>,
    /// How often the log had been written when the last mark was drawn; `None` before the first one of this start.
    log_writes: Option<u64>,
    /// The greatest total of time shifts that any peer has told.
    peers_shift: Duration,
}

impl State {
    fn latest(&self) -> Mark {
        self.own
            .last_key_value()
            .map_or(Mark::NONE, |(number, token)| Mark { number: *number, token: *token })
    }

    /// True for a mark in this node's own past.
    fn has(&self, mark: Mark) -> bool {
        match self.own.get(&mark.number) {
            Some(token) => *token == mark.token,
            None => mark.number < self.own.first_key_value().map_or(1, |(oldest, _)| *oldest),
        }
    }
}

/// The marks of a node, and those that it remembers for others.
#[derive(Default)]
pub(super) struct Marks {
    state: Mutex<State>,
    /// Another node remembers more of this one than it does itself.
    went_back: AtomicBool,
    /// The total of this folder's time shifts.
    shift: Duration,
    /// A peer that has agreed on an earlier mark may have done so before a time shift.
    first_after_shift: u64,
}

fn corrupt(what: &str) -> StorageError {
    StorageError::Corruption { detail: format!("malformed {what}") }
}

/// The last mark of each other node that a log engine has stored.
///
/// # Errors
/// The engine fails.
pub fn heard_marks(log: &dyn Reader) -> Result<BTreeMap<NodeId, Mark>, StorageError> {
    let (mut heard, mut cursor) = (BTreeMap::new(), log.cursor(Family::Node, &local::heard_marks()));
    let mut more = cursor.first()?;
    while more {
        let node = local::decode_heard_mark(cursor.key()).map_err(|_| corrupt("key of a heard mark"))?;
        let (number, token) = cursor.value().split_at_checked(8).ok_or_else(|| corrupt("heard mark"))?;
        let number = number.try_into().map(u64::from_be_bytes).map_err(|_| corrupt("heard mark"))?;
        let token = token.try_into().map(u64::from_be_bytes).map_err(|_| corrupt("heard mark"))?;
        heard.insert(node, Mark { number, token });
        more = cursor.next()?;
    }
    Ok(heard)
}

/// True for a mark in the past of the node that has this log engine. A node stores a mark before it tells it.
///
/// # Errors
/// The engine fails.
pub fn has_drawn(log: &dyn Reader, mark: Mark) -> Result<bool, StorageError> {
    Ok(Marks::load(log)?.state.into_inner().has(mark))
}

impl Marks {
    /// Reads them back.
    pub(super) fn load(log: &dyn Reader) -> Result<Marks, StorageError> {
        let mut state = State::default();
        let mut cursor = log.cursor(Family::Node, &local::marks());
        let mut more = cursor.first()?;
        while more {
            let number = local::decode_mark(cursor.key()).map_err(|_| corrupt("key of a mark"))?;
            let token = cursor.value().try_into().map_err(|_| corrupt("mark"))?;
            state.own.insert(number, u64::from_be_bytes(token));
            more = cursor.next()?;
        }
        for (node, heard) in heard_marks(log)? {
            state.peers.insert(node, Peer { heard, is_written: true, ..Peer::default() });
        }
        let shift = crate::shift::made(log)?;
        let first_after_shift = if shift == Duration::ZERO { 0 } else { state.latest().number + 1 };
        Ok(Marks { state: Mutex::new(state), shift, first_after_shift, ..Marks::default() })
    }

    /// A connection to or from the peer ended, and who is at the other end of the next one must agree again. What came
    /// over one that stands still waits.
    pub(super) fn disconnected(&self, peer: NodeId) {
        if let Some(peer) = self.state.lock().peers.get_mut(&peer) {
            peer.agrees = false;
            peer.asked = Timestamp::ZERO;
            if std::mem::take(&mut peer.has_other_shift) {
                peer.held.clear();
            }
        }
    }

    /// The peer has connected anew. What came over its earlier connection may be of another past.
    pub(super) fn connected(&self, peer: NodeId) {
        self.disconnected(peer);
        if let Some(peer) = self.state.lock().peers.get_mut(&peer) {
            peer.held.clear();
        }
    }

    /// The last mark of a peer that agrees.
    pub(super) fn agreed(&self, peer: NodeId) -> Option<Mark> {
        self.state.lock().peers.get(&peer).filter(|peer| peer.agrees).map(|peer| peer.heard)
    }

    /// True for a mark in this node's own past, unless it is known to have gone back.
    pub(super) fn has(&self, mark: Mark) -> bool {
        mark.number >= self.first_after_shift
            && self.state.lock().has(mark)
            && !self.went_back.load(Ordering::Acquire)
    }

    /// What of a peer's messages may be heeded now; the rest waits until it has agreed.
    fn admit(&self, from: NodeId, messages: Vec<PeerMessage>) -> Vec<PeerMessage> {
        let mut state = self.state.lock();
        let peer = state.peers.entry(from).or_default();
        if peer.agrees {
            return messages;
        }
        let (marks, others): (Vec<_>, Vec<_>) =
            messages.into_iter().partition(|m| matches!(m, PeerMessage::Marks(_)));
        for message in others {
            let is_awaited = matches!(
                message,
                PeerMessage::Call(_)
                    | PeerMessage::Calls(_)
                    | PeerMessage::TiedCall { .. }
                    | PeerMessage::Cancel { .. }
                    | PeerMessage::Answer { .. }
            );
            if is_awaited || peer.held.len() < HELD_MAX {
                peer.held.push(message);
            }
        }
        marks
    }

    /// What has waited, once the peer agrees.
    fn released(&self, from: NodeId) -> Vec<PeerMessage> {
        let mut state = self.state.lock();
        let peer = state.peers.get_mut(&from).filter(|peer| peer.agrees);
        peer.map(|peer| std::mem::take(&mut peer.held)).unwrap_or_default()
    }

    /// A question for a peer that has not agreed yet.
    fn question(&self, to: NodeId, now: Timestamp) -> Option<PeerMarks> {
        let mut state = self.state.lock();
        let latest = state.latest();
        let peer = state.peers.entry(to).or_default();
        let is_due = !peer.agrees && (peer.asked == Timestamp::ZERO || now >= peer.asked + ASK_EVERY);
        is_due.then(|| {
            peer.asked = now;
            PeerMarks { latest, yours: peer.heard, confirms: None, asks: true, shift: self.shift }
        })
    }

    /// A question that any running peer answers.
    pub(super) fn probe(&self, to: NodeId) -> PeerMarks {
        let state = self.state.lock();
        let yours = state.peers.get(&to).map_or(Mark::NONE, |peer| peer.heard);
        PeerMarks { latest: state.latest(), yours, confirms: None, asks: true, shift: self.shift }
    }

    /// Takes in what a peer says; what to answer. `Err` where it remembers a mark that is not in this node's past.
    fn take_in(&self, from: NodeId, marks: PeerMarks) -> Result<Option<PeerMarks>, Mark> {
        let mut state = self.state.lock();
        if !state.has(marks.yours) {
            self.went_back.store(true, Ordering::Release);
            return Err(marks.yours);
        }
        let latest = state.latest();
        state.peers_shift = state.peers_shift.max(marks.shift);
        let peer = state.peers.entry(from).or_default();
        if peer.has_other_shift || marks.shift != self.shift {
            peer.held.clear();
        }
        peer.has_other_shift = marks.shift != self.shift;
        if peer.has_other_shift {
            peer.agrees = false;
            // The answer tells a peer that is behind how far it has to shift.
            let answer =
                PeerMarks { latest, yours: peer.heard, confirms: None, asks: false, shift: self.shift };
            return Ok(marks.asks.then_some(answer));
        }
        peer.agrees |= peer.heard == Mark::NONE || marks.confirms == Some(peer.heard);
        if peer.agrees && marks.latest.number > peer.heard.number {
            peer.heard = marks.latest;
            peer.is_written = false;
        }
        Ok(marks.asks.then_some(PeerMarks {
            latest,
            yours: peer.heard,
            confirms: Some(marks.yours),
            asks: !peer.agrees,
            shift: self.shift,
        }))
    }
}

impl Peers {
    /// See [`meridian_rpc::peer::PeerHandler::agreed_mark`].
    pub(crate) fn agreed_mark(&self, peer: NodeId) -> Option<Mark> {
        self.marks.agreed(peer)
    }

    pub(crate) fn has_mark(&self, mark: Mark) -> bool {
        self.marks.has(mark)
    }

    /// Sends a question that any running peer answers.
    pub(crate) fn probe(&self, peer: NodeId) {
        self.send(peer, PeerMessage::Marks(self.marks.probe(peer)));
    }

    /// True once another node has shown that this one forgot what it had promised.
    pub(crate) fn went_back(&self) -> bool {
        self.marks.went_back.load(Ordering::Acquire)
    }

    /// A peer's messages, in order, as soon as it may be heeded.
    pub(crate) fn admit(&self, from: NodeId, messages: Vec<PeerMessage>, mut heed: impl FnMut(PeerMessage)) {
        self.contacts.heard(from);
        // Whoever went back heeds nothing more, also of what came in one frame with the news.
        let mut heed = |message| {
            if !self.went_back() {
                heed(message);
            }
        };
        if self.bugs.has(Planted::TrustFolder) {
            return messages.into_iter().for_each(heed);
        }
        // Urgent messages have another thread. If that released the held calls, later ones could overtake them.
        let releases = !messages.iter().all(PeerMessage::is_urgent);
        self.marks.admit(from, messages).into_iter().for_each(&mut heed);
        if releases {
            self.marks.released(from).into_iter().for_each(heed);
        }
        self.ask_for_agreement(from);
    }

    /// Asks a peer that has not agreed yet.
    pub(crate) fn ask_for_agreement(&self, peer: NodeId) {
        if self.went_back() {
            return;
        }
        if let Some(question) = self.marks.question(peer, self.clock.mono()) {
            self.send(peer, PeerMessage::Marks(question));
        }
    }

    /// Returns the peer's mark as an error if this node has gone back in time.
    pub(crate) fn on_marks(&self, from: NodeId, marks: PeerMarks) -> Result<(), Mark> {
        if !self.bugs.has(Planted::TrustFolder)
            && let Some(answer) = self.marks.take_in(from, marks)?
        {
            self.send(from, PeerMessage::Marks(answer));
        }
        Ok(())
    }

    /// At the start and once a second: draws a mark if the log was written since, writes it with what was heard of
    /// others, and tells them.
    pub(crate) fn keep_marks(&self, disk: &Disk) -> Result<(), StorageError> {
        if disk.has_failed() || disk.rooms().is_waited_for() {
            return Ok(());
        }
        let peers_shift = self.marks.state.lock().peers_shift;
        if peers_shift > self.marks.shift {
            crate::shift::follow(disk, peers_shift)?;
        }
        let log_writes = self.counters.log_writes.get();
        let mut batch = WriteBatch::new();
        let (drawn, heard) = {
            let state = self.marks.state.lock();
            let drawn = (state.log_writes != Some(log_writes)).then(|| {
                // A machine that was set back has the same seed again, and another time.
                let time = self.clock.mono().as_nanos() ^ log_writes.rotate_left(40);
                let token = SeededRng::new(self.seed ^ time).next_u64();
                Mark { number: state.latest().number + 1, token }
            });
            if let Some(mark) = drawn {
                batch.put(Family::Node, local::mark(mark.number), mark.token.to_be_bytes().to_vec());
                if let Some(old) = mark.number.checked_sub(KEPT) {
                    batch.delete(Family::Node, local::mark(old));
                }
            }
            let unwritten =
                state.peers.iter().filter(|(_, peer)| !peer.is_written && peer.heard != Mark::NONE);
            let heard: Vec<(NodeId, Mark)> = unwritten.map(|(node, peer)| (*node, peer.heard)).collect();
            for (node, mark) in &heard {
                let value = [mark.number.to_be_bytes(), mark.token.to_be_bytes()].concat();
                batch.put(Family::Node, local::heard_mark(*node), value);
            }
            (drawn, heard)
        };
        if drawn.is_none() && heard.is_empty() {
            return Ok(());
        }
        match disk.write_log(&batch) {
            Ok(()) => {}
            // Again in a second.
            Err(StorageError::NoSpace { .. } | StorageError::NoFiles { .. }) => return Ok(()),
            Err(error) => return Err(error),
        }
        let mut state = self.marks.state.lock();
        for (node, mark) in heard {
            if let Some(peer) = state.peers.get_mut(&node).filter(|peer| peer.heard == mark) {
                peer.is_written = true;
            }
        }
        let Some(mark) = drawn else { return Ok(()) };
        state.log_writes = Some(log_writes);
        state.own.insert(mark.number, mark.token);
        state.own.remove(&mark.number.saturating_sub(KEPT));
        let tell: Vec<(NodeId, Mark)> =
            state.peers.iter().filter(|(_, peer)| peer.agrees).map(|(n, peer)| (*n, peer.heard)).collect();
        drop(state);
        // Only what is durable is told: a crash must not look like a way back.
        for (node, yours) in tell.into_iter().filter(|(node, _)| self.contacts.is_partner(*node)) {
            let marks =
                PeerMarks { latest: mark, yours, confirms: None, asks: false, shift: self.marks.shift };
            self.send(node, PeerMessage::Marks(marks));
        }
        Ok(())
    }
}

/// Why the node of this log must not go on as itself: it went back in time.
pub(crate) fn noted(log: &dyn Reader) -> Result<Option<Bytes>, StorageError> {
    log.get(Family::Node, local::NODE_WENT_BACK)
}

#[cfg(test)]
mod tests {
    use meridian_rpc::Tie;
    use meridian_rpc::peer::ShardCall;
    use meridian_shard::{Request, Response};
    use meridian_types::GroupId;

    use super::*;

    const A: NodeId = NodeId::new(1);
    const B: NodeId = NodeId::new(2);

    fn with_marks(tokens: &[u64]) -> Marks {
        let own = tokens.iter().enumerate().map(|(i, token)| (i as u64 + 1, *token)).collect();
        Marks { state: Mutex::new(State { own, ..State::default() }), ..Marks::default() }
    }

    fn remembers(marks: &Marks, peer: NodeId, number: u64, token: u64) {
        marks.state.lock().peers.entry(peer).or_default().heard = Mark { number, token };
    }

    /// Lets both talk until they have no more to say; who finds that it went back.
    fn talk(a: &Marks, b: &Marks) -> Option<NodeId> {
        let mut next = a.question(B, Timestamp::from_nanos(1)).map(|marks| (B, marks));
        while let Some((to, marks)) = next {
            let (receiver, sender) = if to == A { (a, B) } else { (b, A) };
            match receiver.take_in(sender, marks) {
                Ok(answer) => next = answer.map(|marks| (sender, marks)),
                Err(_) => return Some(to),
            }
        }
        None
    }

    fn agree(a: &Marks, b: &Marks) -> (bool, bool) {
        (a.state.lock().peers[&B].agrees, b.state.lock().peers[&A].agrees)
    }

    #[test]
    fn nodes_that_know_each_other_agree_and_so_do_strangers() {
        let (a, b) = (with_marks(&[11, 12]), with_marks(&[21, 22, 23]));
        assert_eq!(talk(&a, &b), None);
        assert_eq!(agree(&a, &b), (true, true));
        a.disconnected(B);
        b.connected(A);
        assert_eq!(a.state.lock().peers[&B].heard, Mark { number: 3, token: 23 });
        assert_eq!(talk(&b, &a).or(talk(&a, &b)), None);
        assert_eq!(agree(&a, &b), (true, true));
    }

    #[test]
    fn a_copy_is_found_also_when_it_has_gone_on_counting() {
        for tokens in [&[21][..], &[21, 22], &[21, 22, 99], &[21, 22, 99, 98, 97]] {
            let (a, b) = (with_marks(&[11]), with_marks(tokens));
            remembers(&a, B, 3, 23);
            assert_eq!(talk(&a, &b), Some(B), "{tokens:?}");
            assert!(!a.state.lock().peers[&B].agrees, "what it sends is not heeded");
        }
    }

    #[test]
    fn nodes_with_different_shifts_do_not_agree() {
        let (a, mut b) = (with_marks(&[11]), with_marks(&[21, 22]));
        (b.shift, b.first_after_shift) = (Duration::from_secs(600), 2);
        assert_eq!(talk(&a, &b), None);
        assert_eq!(agree(&a, &b), (false, false));
        assert!(!b.has(Mark { number: 1, token: 21 }) && b.has(Mark { number: 2, token: 22 }));
    }

    #[test]
    fn messages_wait_until_both_agree() {
        let (a, b) = (with_marks(&[11]), with_marks(&[21]));
        remembers(&a, B, 1, 21);
        let cancel = PeerMessage::Cancel { id: 1 };
        assert_eq!(a.admit(B, vec![cancel.clone()]), []);
        assert_eq!(a.released(B), []);
        assert_eq!(talk(&a, &b), None);
        assert_eq!(a.released(B), std::slice::from_ref(&cancel));
        assert_eq!(a.admit(B, vec![cancel.clone()]), [cancel]);
    }

    #[test]
    fn no_kind_of_call_is_dropped_behind_many_held_messages() {
        let (a, b, group) = (with_marks(&[11]), with_marks(&[21]), GroupId::new(1));
        let request = Request::Heartbeat { ids: Vec::new() };
        let call = ShardCall { id: 1, group, request: request.clone(), trace: None, is_low: false };
        let tie = Tie { gateway: B, number: 1, twin: B, group, is_second: false };
        let awaited = vec![
            PeerMessage::Call(call.clone()),
            PeerMessage::Calls(vec![call]),
            PeerMessage::TiedCall { id: 2, request, tie },
            PeerMessage::Cancel { id: 2 },
            PeerMessage::Answer { id: 3, result: Ok(Response::Done) },
        ];
        a.admit(B, vec![PeerMessage::UnknownGroup { group }; HELD_MAX + 1]);
        a.admit(B, awaited.clone());
        assert_eq!(talk(&a, &b), None);
        assert_eq!(a.released(B)[HELD_MAX..], awaited);
    }
}
