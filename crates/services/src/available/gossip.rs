//! Drives a log's [`Gossip`], and waits for read and write quorums.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use meridian_available::{Context, Gossip, Message, Write};
use meridian_kv_api::KvError;
use meridian_tuning::tunable;
use meridian_types::{NodeId, SeededRng};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::LocalCopy;
use super::copy::Core;
use super::state::State;

/// The time between two offers, and between two attempts to reach a quorum.
pub(super) const ROUND: Duration = Duration::from_millis(200);

/// A peer that has been silent for more rounds is not asked for its base.
const SILENCE_MAX: u32 = 15;

/// A base of this age no longer moves by itself.
const STUCK_AFTER: meridian_types::Duration = meridian_types::Duration::from_secs(3);

tunable! {
    /// So many received messages share an fsync at most.
    const BATCH_MAX: usize = 256, small = 1;
}

/// Splits received bytes into the database's id and the message.
pub(super) fn unpack(mut bytes: Bytes) -> Option<(u64, Message)> {
    let database = bytes.try_get_u64().ok()?;
    Some((database, Message::decode(bytes)?))
}

pub(super) async fn run(copy: Arc<LocalCopy>, mut inbox: mpsc::Receiver<(NodeId, Message)>) {
    let (mut rng, mut batch) = (SeededRng::new(copy.host.token()), Vec::new());
    let mut rounds = interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            _ = rounds.tick() => copy.begin_round(&mut rng),
            _ = inbox.recv_many(&mut batch, BATCH_MAX.get()) => {
                if batch.len() == BATCH_MAX.get() {
                    BATCH_MAX.note_crossing();
                }
                copy.receive(&batch).await;
                batch.clear();
            }
        }
    }
}

/// Ends a quorum read, also if its statement is cancelled.
struct Reading<'a>(&'a LocalCopy, u64);

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        self.0.core.lock().gossip.end_read(self.1);
    }
}

impl LocalCopy {
    pub(super) fn send(&self, nodes: impl IntoIterator<Item = NodeId>, message: &Message) {
        let mut packed: Option<Bytes> = None;
        for node in nodes.into_iter().filter(|node| *node != self.host.node()) {
            let pack = || [&self.id().to_be_bytes()[..], &message.encode()[..]].concat().into();
            self.host.send(node, packed.get_or_insert_with(pack).clone());
        }
    }

    fn begin_round(&self, rng: &mut SeededRng) {
        self.collect_garbage();
        let mut core = self.core.lock();
        core.gossip.tick();
        let (own, offer) = (core.log.status(), Gossip::offer(&core.log));
        let others: Vec<NodeId> =
            core.copies.iter().copied().filter(|node| *node != self.host.node()).collect();
        let heard = core.gossip.peers().iter().filter(|(_, peer)| peer.silence <= SILENCE_MAX);
        let newest = heard.map(|(node, peer)| (peer.status.base, *node)).max();
        drop(core);
        if !others.is_empty() && (own.is_copy || own.writes > 0) {
            self.send([others[rng.below(others.len() as u64) as usize]], &offer);
        }
        // One shard without a leader stops the base too, although the node may reach the others.
        let is_stuck =
            || !self.host.reaches_leaders() || self.host.time().aging.since(own.base) > STUCK_AFTER;
        if let Some((base, node)) = newest
            && own.is_copy
            && base > own.base
            && is_stuck()
        {
            self.host.learn_from(self.id(), node);
        }
    }

    async fn receive(&self, messages: &[(NodeId, Message)]) {
        let writes = {
            let Core { log, gossip, .. } = &mut *self.core.lock();
            gossip.admit(log, messages)
        };
        if !writes.is_empty() {
            self.collect_garbage();
            match self.persist(&writes).await {
                Ok(()) => self.core.lock().log.insert(&writes),
                Err(error) => {
                    tracing::debug!(%error, "gossip could not be logged");
                    return;
                }
            }
            self.work.notify_one();
        }
        for (from, message) in messages {
            let reply = {
                let Core { log, gossip, .. } = &mut *self.core.lock();
                gossip.answer(log, *from, message)
            };
            if let Some(reply) = reply {
                self.send([*from], &reply);
            }
        }
        self.note_change();
    }

    /// The other nodes: the live ones first, and among them the nearest.
    fn nearest(&self) -> impl Iterator<Item = NodeId> + use<> {
        let mut peers = self.host.peers();
        peers.sort_by_key(|peer| (!peer.is_live, peer.round_trip.is_none(), peer.round_trip, peer.node));
        peers.into_iter().map(|peer| peer.node)
    }

    /// Waits until `quorum` nodes have a write that was just pushed to the copies. Each round tries one more node.
    pub async fn write_quorum(&self, write: &Arc<Write>, quorum: u32, is_sloppy: bool) {
        let quorum = quorum as usize;
        let is_met = || {
            let core = self.core.lock();
            core.gossip.has_quorum(&core.log, write.dot, quorum, is_sloppy).then_some(())
        };
        for round in 0.. {
            let mut nodes: Vec<NodeId> =
                self.nearest().take(if is_sloppy { quorum - 1 + round } else { 0 }).collect();
            let push = {
                let core = self.core.lock();
                nodes.retain(|node| !core.copies.contains(node));
                nodes.extend(core.copies.iter().filter(|_| round > 0));
                nodes.retain(|node| !core.gossip.peers().get(node).is_some_and(|peer| peer.has(write.dot)));
                Gossip::push(&core.log, vec![write.clone()])
            };
            self.send(nodes, &push);
            if timeout(ROUND, self.until(is_met)).await.is_ok() {
                return;
            }
        }
    }

    /// Returns the writes that `quorum` copies have, and a state that shows them.
    pub(super) async fn read_quorum(
        &self,
        quorum: u32,
        patience: Duration,
    ) -> Result<(Context, Arc<State>), KvError> {
        let mut problem = "too few copies have answered";
        let read = async {
            let needed = self.ask_copies(quorum as usize).await;
            problem = "this copy cannot show all writes of the others yet";
            self.await_context(&needed).await.map(|state| (needed, state))
        };
        let found = timeout(patience, read).await.ok().flatten();
        found
            .ok_or_else(|| KvError::Unavailable { detail: format!("read_quorum is {quorum}, but {problem}") })
    }

    /// The writes that `quorum` nodes have: this one, and other copies.
    pub(super) async fn ask_copies(&self, quorum: usize) -> Context {
        let reading = {
            let Core { log, gossip, .. } = &mut *self.core.lock();
            Reading(self, gossip.begin_read(log))
        };
        let answers = || self.core.lock().gossip.read_needs(reading.1, quorum).cloned();
        let mut asked = quorum - 1;
        loop {
            let (question, copies) = {
                let core = self.core.lock();
                (Gossip::ask(&core.log, reading.1), core.copies.clone())
            };
            self.send(self.nearest().filter(|node| copies.contains(node)).take(asked), &question);
            if let Ok(seen) = timeout(ROUND, self.until(answers)).await {
                return Context { seen, ..Context::default() };
            }
            asked = copies.len();
        }
    }
}
