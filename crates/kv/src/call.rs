//! One request to one shard: find its leader, follow redirects, pause, give up.
//!
//! ```text
//!          +--------- NotLeader(hint), at most a few times --------+
//!          v                                                       |
//!   ask leader ----> answer                                        |
//!          |                                                       |
//!          +-- NotLeader(nobody), Unreachable, Unfit --> search ---+   one search per shard at a time
//!          +-- WrongShard --> Moved                                    the caller groups its keys again
//!          +-- Overloaded --> pause
//!          +-- anything else --> Refused
//! ```
//! A search asks the members that the cache names, and whom they name as leader. Members change, and the cache is not
//! told. So after a fruitless round the shard map is read again, at its leader. The map is at most one change behind
//! the shard, hence each quorum of the shard has a member that the map names, and that member knows the leader. The
//! shard of the map itself is found by asking all nodes.
//!
//! Time without an answer of a shard that works on the request (waits for a lock, say) is not limited here; time spent
//! without finding anybody who works on it is.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use meridian_kv_api::{KvError, RetryReason};
use meridian_rpc::{Call, CallError};
use meridian_shard::{AbortReason, Outcome, Request, Response, ShardError, UnfitReason};
use meridian_types::{GroupId, Key, NodeId};
use tokio::time::Instant;

use crate::gateway::Core;
use crate::limits;
use crate::meta::{ROOT_GROUP, Wanted};
use crate::news::News;
use crate::patience::Patience;
use crate::planted::Planted;
use crate::router::Shard;

/// Why a shard did not answer what it was asked.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The keys are not where the cache said. It was corrected; group the keys again.
    Moved,
    /// The request was sent and the connection broke: it may have been carried out.
    Unanswered,
    /// The shard's last word.
    Refused(ShardError),
    /// Nobody was found who would answer.
    GaveUp(KvError),
}

/// What the members of a shard have answered.
enum Found {
    Leader(NodeId),
    /// None of them has a replica.
    NoReplica,
    /// Some have none, and no other one leads.
    Fewer,
    Nothing,
}

/// Whether a request may be sent again after a connection broke.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Resend {
    /// Doing it twice is the same as doing it once.
    Always,
    /// Only when it was certainly not carried out.
    IfRefused,
}

impl From<Failure> for KvError {
    fn from(failure: Failure) -> KvError {
        match failure {
            Failure::Moved => KvError::Retry { reason: RetryReason::LocksLost },
            Failure::Unanswered => KvError::Ambiguous,
            Failure::Refused(error) => error_of(error),
            Failure::GaveUp(error) => error,
        }
    }
}

/// What a shard's refusal means above the seam.
pub(crate) fn error_of(error: ShardError) -> KvError {
    match error {
        ShardError::Aborted { reason } => KvError::Retry { reason: reason_of(reason) },
        ShardError::AlreadyDecided { outcome: Outcome::Aborted } => {
            KvError::Retry { reason: RetryReason::Recovered }
        }
        ShardError::WouldBlock => KvError::LockNotAvailable,
        ShardError::LockTimeout => KvError::LockTimeout,
        ShardError::BelowHorizon { at, horizon } => KvError::SnapshotTooOld { at, horizon },
        ShardError::InFuture { at } => KvError::InFuture { at },
        ShardError::OutcomeUnknown => KvError::Ambiguous,
        // Whoever sends a proof deals with it.
        ShardError::Unproven => KvError::Retry { reason: RetryReason::Changed },
        ShardError::Overloaded
        | ShardError::Unfit { .. }
        | ShardError::NotLeader { .. }
        | ShardError::UnknownGroup { .. }
        | ShardError::UnsoundChange
        | ShardError::Outdated { .. }
        | ShardError::WrongShard { .. } => KvError::Unavailable { detail: error.to_string() },
        ShardError::AlreadyDecided { outcome: Outcome::Committed(ts) } => {
            KvError::Internal { detail: format!("a transaction was used after it had committed at {ts}") }
        }
    }
}

/// True for a refusal that no other replica, and no later attempt at the same one, would take back.
pub(crate) fn is_final(error: &ShardError) -> bool {
    match error {
        ShardError::Aborted { .. }
        | ShardError::WouldBlock
        | ShardError::LockTimeout
        | ShardError::AlreadyDecided { .. }
        | ShardError::OutcomeUnknown
        | ShardError::BelowHorizon { .. }
        | ShardError::UnsoundChange
        | ShardError::Unproven
        | ShardError::Outdated { .. }
        | ShardError::InFuture { .. } => true,
        ShardError::NotLeader { .. }
        | ShardError::WrongShard { .. }
        | ShardError::UnknownGroup { .. }
        | ShardError::Overloaded
        | ShardError::Unfit { .. } => false,
    }
}

fn reason_of(reason: AbortReason) -> RetryReason {
    match reason {
        AbortReason::Wounded { by, key } => RetryReason::wounded(by, key),
        AbortReason::LocksLost => RetryReason::LocksLost,
        AbortReason::WouldDeadlock => RetryReason::WouldDeadlock,
        AbortReason::NoTimestamp => RetryReason::NoTimestamp,
        AbortReason::ByRecovery => RetryReason::Recovered,
        AbortReason::Changed => RetryReason::Changed,
    }
}

/// An answer of the wrong kind: a bug of the shard, which must not take the gateway down.
pub(crate) fn unexpected(request: &str, answer: &impl std::fmt::Debug) -> KvError {
    KvError::Internal { detail: format!("unexpected answer to {request}: {answer:?}") }
}

/// How long something has been tried in vain.
pub(crate) struct Tries {
    within: Duration,
    /// When the present row of failures began, and when its last one was.
    failing: Option<(Instant, Instant)>,
    count: u32,
    /// Since when leaders have had no room.
    no_room: Option<Instant>,
    pub(crate) patience: Patience,
}

impl Tries {
    pub(crate) fn new() -> Self {
        Tries::within(limits::GIVE_UP_AFTER)
    }

    pub(crate) fn within(within: Duration) -> Self {
        Tries { within, failing: None, count: 0, no_room: None, patience: Patience::default() }
    }

    pub(crate) fn with(patience: &Patience) -> Self {
        Tries { patience: patience.clone(), ..Tries::new() }
    }

    /// Waits a little, longer each time, or gives up.
    pub(crate) async fn pause(&mut self, core: &Core, detail: &'static str) -> Result<(), KvError> {
        let pause = limits::PAUSE_MIN.saturating_mul(1 << self.count.min(16)).min(limits::PAUSE_MAX);
        self.pause_for(core, pause, detail).await
    }

    /// Waits for somebody else's attempt at the same, no longer than this one would have been tried itself.
    pub(crate) async fn wait_for<T>(
        &mut self,
        other: impl Future<Output = T>,
        detail: &'static str,
    ) -> Result<T, KvError> {
        let now = Instant::now();
        let (began, _) = *self.failing.get_or_insert((now, now));
        let other = self.patience.unless_stopped(other);
        let done = tokio::time::timeout_at(began + self.within, other).await;
        done.unwrap_or_else(|_| Err(KvError::Unavailable { detail: detail.into() }))
    }

    /// Waits a little for a leader with room, or gives up.
    async fn pause_for_room(&mut self, core: &Core) -> Result<(), KvError> {
        let now = Instant::now();
        if now - *self.no_room.get_or_insert(now) >= limits::ROOM_PATIENCE {
            return Err(KvError::DiskFull);
        }
        self.patience.unless_stopped(tokio::time::sleep(core.jitter(limits::OVERLOAD_PAUSE))).await
    }

    async fn pause_for(&mut self, core: &Core, pause: Duration, detail: &'static str) -> Result<(), KvError> {
        let now = Instant::now();
        // A shard that worked on the request in between has not failed since then.
        let began = match self.failing {
            Some((began, last)) if now - last < self.within / 4 => began,
            _ => now,
        };
        self.failing = Some((began, now));
        self.count += 1;
        if now - began >= self.within {
            return Err(KvError::Unavailable { detail: detail.into() });
        }
        self.patience.unless_stopped(tokio::time::sleep(core.jitter(pause))).await
    }
}

impl Core {
    /// Asks a replica and waits for its answer. A node that is not heard from any more counts as unreachable. `None` when
    /// patience ended first: the request may have been carried out, or may still be.
    pub(crate) async fn call(
        &self,
        node: NodeId,
        group: GroupId,
        request: Request,
        patience: &Patience,
    ) -> Option<Result<Response, CallError>> {
        let mut pending = match self.client.call(node, group, request) {
            Call::Ready(answer) => {
                return Some(answer.expect("a call that was just made is not taken yet"));
            }
            pending => pending,
        };
        let mut cancel_at = patience.locks.map(|(_, timeout)| Instant::now() + timeout);
        loop {
            let check_at = Instant::now() + limits::LIVENESS_CHECK;
            tokio::select! {
                biased;
                answer = &mut pending => return Some(answer),
                () = patience.stopped() => return None,
                () = tokio::time::sleep_until(cancel_at.map_or(check_at, |at| at.min(check_at))) => {}
            }
            if let Some((id, timeout)) = patience.locks
                && cancel_at.is_some_and(|at| at <= Instant::now())
            {
                // Not waited for: the request itself is answered. Again later, in case that it begins to wait only then.
                drop(self.client.call(node, group, Request::CancelWaits { id }));
                cancel_at = Some(Instant::now() + timeout);
            }
            if node != self.node && !self.client.is_live(node) {
                return Some(Err(CallError::Unreachable { node }));
            }
        }
    }

    /// As [`Core::call`], however long it takes.
    pub(crate) async fn call_patiently(
        &self,
        node: NodeId,
        group: GroupId,
        request: Request,
    ) -> Result<Response, CallError> {
        let answer = self.call(node, group, request, &Patience::default()).await;
        answer.expect("nothing ends a patient call but its answer")
    }

    /// Whom to ask first: the leader where it is known, else the replica on this node, else any voter.
    pub(crate) fn leader_or_guess(&self, shard: &Shard) -> NodeId {
        if let Some(leader) = shard.leader() {
            return leader;
        }
        let mut voters = shard.voters();
        let first = voters.next().unwrap_or(self.node);
        if first == self.node || voters.any(|node| node == self.node) { self.node } else { first }
    }

    /// Asks the leader of a shard, whoever that is by the time that it answers.
    pub(crate) async fn ask(
        &self,
        shard: &Shard,
        tries: &mut Tries,
        resend: Resend,
        make: &(dyn Fn() -> Request + Sync),
    ) -> Result<Response, Failure> {
        let (mut redirects, mut lost) = (0, 0);
        loop {
            tries.patience.check().map_err(Failure::GaveUp)?;
            let node = self.leader_or_guess(shard);
            let asked = Instant::now();
            let Some(answer) = self.call(node, shard.group(), make(), &tries.patience).await else {
                return Err(match resend {
                    Resend::IfRefused => Failure::Unanswered,
                    Resend::Always => Failure::GaveUp(KvError::Stopped),
                });
            };
            let error = match answer {
                Ok(response) => {
                    shard.set_leader(node);
                    return Ok(response);
                }
                Err(CallError::Unreachable { .. }) => {
                    shard.not_leader(node);
                    if resend == Resend::IfRefused {
                        return Err(Failure::Unanswered);
                    }
                    self.search(shard, tries).await?;
                    continue;
                }
                Err(CallError::Shard(error)) => error,
            };
            match error {
                ShardError::NotLeader { leader: Some(leader), .. }
                    if leader != node && redirects < limits::REDIRECTS_MAX =>
                {
                    redirects += 1;
                    shard.set_leader(leader);
                }
                ShardError::Unfit { reason: UnfitReason::Disk } => {
                    // It gives its leadership to a node with room, if there is one.
                    tries.pause_for_room(self).await.map_err(Failure::GaveUp)?;
                    shard.not_leader(node);
                    self.search(shard, tries).await?;
                    redirects = 0;
                }
                ShardError::NotLeader { .. } | ShardError::UnknownGroup { .. } | ShardError::Unfit { .. } => {
                    // It led when it was asked, and has worked on the request since.
                    lost += u32::from(asked.elapsed() >= tries.within / 4);
                    if lost > limits::LOST_LEADERS_MAX {
                        let detail = "a shard loses one leader after another".into();
                        return Err(Failure::GaveUp(KvError::Unavailable { detail }));
                    }
                    shard.not_leader(node);
                    self.search(shard, tries).await?;
                    redirects = 0;
                }
                ShardError::WrongShard { .. } => {
                    let news = News::of_refusal(&error).expect("it brings a descriptor");
                    self.router.learn_moved(shard, &news);
                    return Err(Failure::Moved);
                }
                ShardError::Overloaded => {
                    let waited = tries.pause_for(self, limits::OVERLOAD_PAUSE, "a shard is overloaded").await;
                    waited.map_err(Failure::GaveUp)?;
                }
                ShardError::Aborted { .. }
                | ShardError::WouldBlock
                | ShardError::LockTimeout
                | ShardError::AlreadyDecided { .. }
                | ShardError::OutcomeUnknown
                | ShardError::BelowHorizon { .. }
                | ShardError::UnsoundChange
                | ShardError::Unproven
                | ShardError::Outdated { .. }
                | ShardError::InFuture { .. } => {
                    shard.set_leader(node);
                    return Err(Failure::Refused(error));
                }
            }
        }
    }

    /// Asks the leader of the shard that holds `key`, wherever it moves.
    pub(crate) async fn ask_key(
        &self,
        key: &Key,
        tries: &mut Tries,
        resend: Resend,
        make: &(dyn Fn() -> Request + Sync),
    ) -> Result<Response, Failure> {
        loop {
            let shard = self.route(key, tries).await.map_err(Failure::GaveUp)?.shard;
            match self.ask(&shard, tries, resend, make).await {
                Err(Failure::Moved) => {
                    tries.pause(self, "the shard of a key keeps moving").await.map_err(Failure::GaveUp)?;
                }
                answer => return answer,
            }
        }
    }

    /// Finds out who leads a shard, again and again until a replica says that it does. One search per shard runs at a
    /// time, so that thousands of transactions that wait for a new leader do not flood the nodes.
    async fn search(&self, shard: &Shard, tries: &mut Tries) -> Result<(), Failure> {
        let search = tries.wait_for(shard.search.lock(), "a shard has no leader").await;
        let _only_one = search.map_err(Failure::GaveUp)?;
        let mut read_map_at = Instant::now();
        while shard.leader().is_none() {
            let found = self.ask_members(shard).await;
            match found {
                Found::Leader(leader) => {
                    shard.set_leader(leader);
                    self.refresh_if_unknown(shard, leader);
                    return Ok(());
                }
                Found::NoReplica => {
                    self.router.forget(shard);
                    // A map that an earlier build has written may be further behind: then any node may have the shard.
                    if shard.group() != ROOT_GROUP && !self.has(Planted::AskOldMembers) {
                        let wanted = Wanted::Key(&shard.descriptor.span.start);
                        self.repair_from(self.router.nodes(), wanted, &shard.descriptor).await;
                    }
                    let detail = "no replica of a shard is where it should be";
                    tries.pause(self, detail).await.map_err(Failure::GaveUp)?;
                    return Err(Failure::Moved);
                }
                Found::Fewer | Found::Nothing => {}
            }
            let may_have_moved = shard.group() != ROOT_GROUP && !self.has(Planted::AskOldMembers);
            if may_have_moved && read_map_at <= Instant::now() {
                // On the heap, since reading the map may take a search itself: that of its own shard.
                let outdated = Box::pin(self.is_outdated(&shard.descriptor, tries)).await;
                if outdated.map_err(Failure::GaveUp)? {
                    return Err(Failure::Moved);
                }
                // A merge may not have got to the map, and the member that does not answer hides that the group is gone.
                let wanted = Wanted::Key(&shard.descriptor.span.start);
                if matches!(found, Found::Fewer) && self.repair(wanted, &shard.descriptor).await {
                    return Err(Failure::Moved);
                }
                read_map_at = Instant::now() + limits::READ_MAP_EVERY;
            }
            tries.pause(self, "a shard has no leader").await.map_err(Failure::GaveUp)?;
        }
        Ok(())
    }

    /// Asks all members at once whether they lead, and then those that they name.
    async fn ask_members(&self, shard: &Shard) -> Found {
        let mut asked: BTreeSet<NodeId> = self.router.candidates(shard).into_iter().collect();
        let mut probes: FuturesUnordered<_> = asked.iter().map(|node| self.probe(*node, shard)).collect();
        let mut unknown = 0;
        while let Some((node, answer)) = probes.next().await {
            match answer {
                Ok(()) => return Found::Leader(node),
                Err(CallError::Shard(ShardError::UnknownGroup { .. })) => unknown += 1,
                Err(CallError::Shard(ShardError::NotLeader { leader: Some(leader), .. }))
                    if !self.has(Planted::AskOldMembers) && asked.insert(leader) =>
                {
                    probes.push(self.probe(leader, shard));
                }
                Err(_) => {}
            }
        }
        match unknown {
            _ if unknown == asked.len() => Found::NoReplica,
            0 => Found::Nothing,
            _ => Found::Fewer,
        }
    }

    /// A leader that the cache does not name as a member shows that the cache is old: reads that any replica can serve
    /// would go the wrong way. The map is read in the background, for the next request.
    fn refresh_if_unknown(&self, shard: &Shard, leader: NodeId) {
        let is_known = shard.voters().any(|voter| voter == leader);
        if !is_known
            && shard.group() != ROOT_GROUP
            && let Some(core) = self.me.upgrade()
        {
            let known = shard.descriptor.clone();
            self.background(async move {
                // Without an answer the cache stays as it is, and the leader is known all the same.
                let _read = core.is_outdated(&known, &mut Tries::new()).await;
            });
        }
    }

    /// Asks a replica whether it leads. A heartbeat of nobody is answered by leaders only and costs nothing.
    async fn probe(&self, node: NodeId, shard: &Shard) -> (NodeId, Result<(), CallError>) {
        let call = self.call_patiently(node, shard.group(), Request::Heartbeat { ids: Vec::new() });
        let answer = tokio::time::timeout(limits::PROBE_TIMEOUT, call).await;
        (node, answer.unwrap_or(Err(CallError::Unreachable { node })).map(|_| ()))
    }
}
