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
//! A search asks the cached members of the shard, then any leader that they name. The cached members may be stale, so
//! after a failed round the shard map is read again. The map is at most one change behind the shard. Every quorum
//! therefore has a member that the map lists, and that member knows the leader. The root shard, which holds the map, is
//! found by asking all nodes.
//!
//! Only the time spent on failed attempts is limited here. A request that a leader is working on, such as a lock wait,
//! may take any time.

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::boxed;
use futures::stream::{FuturesUnordered, StreamExt};
use meridian_kv_api::trips::Hop;
use meridian_kv_api::{KvError, RetryReason};
use meridian_rpc::{Call, CallError};
use meridian_shard::{AbortReason, Outcome, ReadMode, Request, Response, ShardError, UnfitReason};
use meridian_types::{GroupId, Key, NodeId};
use tokio::time::Instant;

use crate::gateway::Core;
use crate::limits;
use crate::meta::{ROOT_GROUP, Wanted};
use crate::planted::Planted;
use crate::round::Attempt;
use crate::router::Shard;
use crate::shard_update::ShardUpdate;
use crate::wait_limits::WaitLimits;

/// Why a shard did not answer what it was asked.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The keys are not where the cache said. It was corrected; group the keys again.
    Moved,
    /// The request was sent and the connection broke: it may have been carried out.
    Unanswered,
    /// The shard returned a final error.
    Refused(ShardError),
    /// The gateway gave up, for example because it found no leader in time.
    GaveUp(KvError),
}

/// The result of one round of a leader search.
enum SearchResult {
    Leader(NodeId),
    /// No node that was asked has a replica.
    NoReplica,
    /// Some nodes have no replica, and none of the others leads.
    SomeMissing,
    NoLeader,
}

/// Whether a request may be sent again after a connection broke.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Resend {
    /// The request is idempotent.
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

/// Translates a shard's error for the SQL layer.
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
        ShardError::Damaged { key } => KvError::Damaged { key },
        ShardError::OutcomeUnknown => KvError::Ambiguous,
        // The senders of commits handle this error.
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

/// True if resending the request, to any replica, would not help.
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
        | ShardError::Damaged { .. }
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

/// Back-off state and time limit of one operation's retries.
pub(crate) struct Tries {
    within: Duration,
    /// Times of the first and the last failure of the current series.
    failing: Option<(Instant, Instant)>,
    count: u32,
    /// When a leader first refused the request because of its disk.
    no_room: Option<Instant>,
    pub(crate) wait_limits: WaitLimits,
    /// The connection of an attempt broke, so that attempt may take effect at any time.
    pub(crate) has_lost_answer: bool,
    /// A replica has refused an attempt because it does not lead, or no longer does.
    pub(crate) was_redirected: bool,
    /// The first attempt, if a [round](crate::round) has made it.
    first: Option<Box<Attempt>>,
}

impl Tries {
    pub(crate) fn new() -> Self {
        Tries::within(limits::GIVE_UP_AFTER)
    }

    pub(crate) fn within(within: Duration) -> Self {
        Tries {
            within,
            failing: None,
            count: 0,
            no_room: None,
            wait_limits: WaitLimits::default(),
            has_lost_answer: false,
            was_redirected: false,
            first: None,
        }
    }

    pub(crate) fn with(wait_limits: &WaitLimits) -> Self {
        Tries { wait_limits: wait_limits.clone(), ..Tries::new() }
    }

    pub(crate) fn after(self, first: Option<Attempt>) -> Self {
        Tries { first: first.map(Box::new), ..self }
    }

    /// Adds a failure to the current series, and returns the time at which that is given up.
    fn note_failure(&mut self, now: Instant) -> Instant {
        // A long gap means that a shard was working on the request, so a new series starts.
        let began = match self.failing {
            Some((began, last)) if now - last < self.within / 4 => began,
            _ => now,
        };
        self.failing = Some((began, now));
        began + self.within
    }

    /// Backs off exponentially, or fails once the time limit is reached.
    pub(crate) async fn pause(&mut self, core: &Core, detail: &'static str) -> Result<(), KvError> {
        let pause = limits::PAUSE_MIN.saturating_mul(1 << self.count.min(16)).min(limits::PAUSE_MAX);
        self.pause_for(core, pause, detail).await
    }

    /// Waits for another task that does the same work, within this operation's time limit.
    pub(crate) async fn wait_for<T>(
        &mut self,
        other: impl Future<Output = T>,
        detail: &'static str,
    ) -> Result<T, KvError> {
        let deadline = self.note_failure(Instant::now());
        let other = self.wait_limits.unless_stopped(other);
        let done = tokio::time::timeout_at(deadline, other).await;
        // No shard has worked on the request meanwhile, so the wait is no gap in the series.
        self.failing = self.failing.map(|(began, _)| (began, Instant::now()));
        done.unwrap_or_else(|_| Err(KvError::Unavailable { detail: detail.into() }))
    }

    /// Pauses after a leader reported a full disk, or fails with [`KvError::DiskFull`] if that lasts.
    #[boxed]
    async fn pause_for_room(&mut self, core: &Core) -> Result<(), KvError> {
        let now = Instant::now();
        if now - *self.no_room.get_or_insert(now) >= limits::ROOM_PATIENCE {
            return Err(KvError::DiskFull);
        }
        self.wait_limits.unless_stopped(tokio::time::sleep(core.jitter(limits::OVERLOAD_PAUSE))).await
    }

    #[boxed]
    async fn pause_for(&mut self, core: &Core, pause: Duration, detail: &'static str) -> Result<(), KvError> {
        let now = Instant::now();
        self.count += 1;
        if now >= self.note_failure(now) {
            return Err(KvError::Unavailable { detail: detail.into() });
        }
        self.wait_limits.unless_stopped(tokio::time::sleep(core.jitter(pause))).await
    }
}

/// The failed attempts of one request. A search bounds only itself, and ends at once if a leader answers its probes but
/// fails the request.
#[derive(Default)]
struct Setbacks {
    quick: u32,
    slow: u32,
}

impl Setbacks {
    /// Counts the failure of an attempt that began at `asked`. Pauses or gives up if there were many.
    async fn count(&mut self, core: &Core, tries: &mut Tries, asked: Instant) -> Result<(), KvError> {
        if asked.elapsed() < tries.within / 4 {
            self.quick += 1;
            if self.quick > limits::UNPAUSED_MAX {
                tries.pause(core, "the leader of a shard fails a request again and again").await?;
            }
            return Ok(());
        }
        self.slow += 1;
        if self.slow > limits::LOST_LEADERS_MAX {
            return Err(KvError::Unavailable { detail: "a shard loses one leader after another".into() });
        }
        Ok(())
    }
}

impl Core {
    /// Sends a request to one replica and waits for the reply. A node that goes silent counts as unreachable. Returns
    /// `None` if the commit was cancelled first; the request may still take effect.
    pub(crate) async fn call(
        &self,
        node: NodeId,
        group: GroupId,
        request: Request,
        wait_limits: &WaitLimits,
    ) -> Option<Result<Response, CallError>> {
        self.answer_of(node, group, self.client.call(node, group, request), wait_limits).await
    }

    /// The wait of [`Core::call`].
    async fn answer_of(
        &self,
        node: NodeId,
        group: GroupId,
        mut pending: Call,
        wait_limits: &WaitLimits,
    ) -> Option<Result<Response, CallError>> {
        if let Call::Ready(answer) = pending {
            return Some(answer.expect("an answer is taken once"));
        }
        let hop = Hop::begin_if(node != self.node);
        let mut cancel_at = wait_limits.locks.map(|(_, timeout)| Instant::now() + timeout);
        loop {
            let check_at = Instant::now() + limits::LIVENESS_CHECK;
            tokio::select! {
                biased;
                answer = &mut pending => {
                    hop.end();
                    return Some(answer);
                }
                () = wait_limits.stopped() => return None,
                () = tokio::time::sleep_until(cancel_at.map_or(check_at, |at| at.min(check_at))) => {}
            }
            if let Some((id, timeout)) = wait_limits.locks
                && cancel_at.is_some_and(|at| at <= Instant::now())
            {
                // The original request gets the reply. Repeat the cancellation later, in case the request has not
                // started to wait yet.
                drop(self.client.call(node, group, Request::CancelWaits { id }));
                cancel_at = Some(Instant::now() + timeout);
            }
            if node != self.node && !self.client.is_live(node) {
                return Some(Err(CallError::Unreachable { node }));
            }
        }
    }

    /// Awaits the answer to an administrative request until the node goes silent. The request's own timeout is nearly as
    /// long as a statement's patience with the store.
    pub(crate) async fn while_live<T>(
        &self,
        node: NodeId,
        answer: impl Future<Output = Result<T, KvError>>,
    ) -> Result<T, KvError> {
        let mut answer = std::pin::pin!(answer);
        loop {
            if let Ok(answer) = tokio::time::timeout(limits::LIVENESS_CHECK, &mut answer).await {
                return answer;
            }
            if node != self.node && !self.client.is_live(node) {
                return Err(KvError::Unavailable { detail: format!("node {node} is silent") });
            }
        }
    }

    /// Like [`Core::call`], without lock timeout or cancellation.
    pub(crate) async fn call_patiently(
        &self,
        node: NodeId,
        group: GroupId,
        request: Request,
    ) -> Result<Response, CallError> {
        let answer = self.call(node, group, request, &WaitLimits::default()).await;
        answer.expect("nothing ends a patient call but its answer")
    }

    /// The node to try first: the known leader, else the local voter, else any voter.
    pub(crate) fn leader_or_guess(&self, shard: &Shard) -> NodeId {
        if let Some(leader) = shard.leader() {
            return leader;
        }
        let mut voters = shard.voters();
        let first = voters.next().unwrap_or(self.node);
        if first == self.node || voters.any(|node| node == self.node) { self.node } else { first }
    }

    /// Sends a request to a shard's leader, following leader changes.
    pub(crate) async fn ask(
        &self,
        shard: &Shard,
        tries: &mut Tries,
        resend: Resend,
        make: &(dyn Fn() -> Request + Sync),
    ) -> Result<Response, Failure> {
        let (mut redirects, mut setbacks) = (0, Setbacks::default());
        // A commit that is sent to a dead node stays in doubt if its whole shard was given up.
        if resend == Resend::IfRefused
            && tries.first.is_none()
            && let Some(node) = Some(self.leader_or_guess(shard)).filter(|node| self.has_left(*node))
        {
            shard.not_leader(node);
            self.search(shard, tries).await?;
        }
        loop {
            let asked = Instant::now();
            let Attempt { node, call } = match tries.first.take() {
                Some(first) => *first,
                None => {
                    tries.wait_limits.check().map_err(Failure::GaveUp)?;
                    let node = self.leader_or_guess(shard);
                    Attempt { node, call: self.client.call(node, shard.group(), make()) }
                }
            };
            let Some(answer) = self.answer_of(node, shard.group(), call, &tries.wait_limits).await else {
                return Err(match resend {
                    Resend::IfRefused => Failure::Unanswered,
                    Resend::Always => Failure::GaveUp(KvError::Stopped),
                });
            };
            self.suspects.note(shard, &answer);
            let error = match answer {
                Ok(response) => {
                    shard.set_leader(node);
                    return Ok(response);
                }
                Err(CallError::Unreachable { .. }) => {
                    shard.not_leader(node);
                    tries.has_lost_answer = true;
                    if resend == Resend::IfRefused {
                        return Err(Failure::Unanswered);
                    }
                    setbacks.count(self, tries, asked).await.map_err(Failure::GaveUp)?;
                    self.search(shard, tries).await?;
                    continue;
                }
                Err(CallError::Shard(error)) => error,
            };
            tries.was_redirected |= matches!(
                error,
                ShardError::NotLeader { .. } | ShardError::UnknownGroup { .. } | ShardError::Unfit { .. }
            );
            match error {
                ShardError::NotLeader { leader: Some(leader), .. }
                    if leader != node && redirects < limits::REDIRECTS_MAX =>
                {
                    redirects += 1;
                    shard.set_leader(leader);
                }
                ShardError::Unfit { reason: UnfitReason::Disk } => {
                    // The leader hands over to a node with free space, if there is one.
                    tries.pause_for_room(self).await.map_err(Failure::GaveUp)?;
                    shard.not_leader(node);
                    self.search(shard, tries).await?;
                    redirects = 0;
                }
                ShardError::NotLeader { .. } | ShardError::UnknownGroup { .. } | ShardError::Unfit { .. } => {
                    shard.not_leader(node);
                    setbacks.count(self, tries, asked).await.map_err(Failure::GaveUp)?;
                    self.search(shard, tries).await?;
                    redirects = 0;
                }
                ShardError::WrongShard { .. } => {
                    let update = ShardUpdate::of_refusal(&error).expect("it brings a descriptor");
                    self.router.learn_moved(shard, &update);
                    return Err(Failure::Moved);
                }
                ShardError::Overloaded => {
                    let waited = tries.pause_for(self, limits::OVERLOAD_PAUSE, "a shard is overloaded").await;
                    waited.map_err(Failure::GaveUp)?;
                }
                // The horizon has passed the shard's newest commit during the read. The next one is served at the horizon.
                ShardError::BelowHorizon { .. }
                    if matches!(make(), Request::Read { mode: ReadMode::Strong, .. }) =>
                {
                    let waited =
                        tries.pause_for(self, limits::OVERLOAD_PAUSE, "a shard's horizon rises").await;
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
                | ShardError::Damaged { .. }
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

    /// Searches until a replica confirms that it leads the shard. Only one search per shard runs at a time, so that
    /// thousands of waiting transactions do not flood the nodes.
    #[boxed]
    async fn search(&self, shard: &Shard, tries: &mut Tries) -> Result<(), Failure> {
        self.search_in_turn(shard, tries).await.map_err(|failure| self.name_absent_regions(shard, failure))
    }

    async fn search_in_turn(&self, shard: &Shard, tries: &mut Tries) -> Result<(), Failure> {
        let search = tries.wait_for(shard.search.lock(), "a shard has no leader").await;
        let _only_one = search.map_err(Failure::GaveUp)?;
        let mut read_map_at = Instant::now();
        while shard.leader().is_none() {
            let found = self.ask_members(shard).await;
            match found {
                SearchResult::Leader(leader) => {
                    shard.set_leader(leader);
                    self.refresh_if_unknown(shard, leader);
                    return Ok(());
                }
                SearchResult::NoReplica => {
                    self.router.forget(shard);
                    // A map written by an older release may be several changes behind, so ask all nodes.
                    if shard.group() != ROOT_GROUP && !self.has(Planted::AskOldMembers) {
                        let wanted = Wanted::Key(&shard.descriptor.span.start);
                        self.repair_from(self.router.nodes(), wanted, &shard.descriptor).await;
                    }
                    let detail = "no replica of a shard is where it should be";
                    tries.pause(self, detail).await.map_err(Failure::GaveUp)?;
                    return self.search_new_members(shard, tries).await;
                }
                SearchResult::SomeMissing | SearchResult::NoLeader => self.suspects.note_no_leader(shard),
            }
            let may_have_moved = shard.group() != ROOT_GROUP && !self.has(Planted::AskOldMembers);
            if may_have_moved && read_map_at <= Instant::now() {
                // Boxed because of recursion: reading the map may start a search for the root shard.
                let outdated = tokio::select! {
                    biased;
                    outdated = Box::pin(self.is_outdated(&shard.descriptor, tries)) => outdated,
                    // The map's leader may have died with this one, and be replaced later.
                    () = Box::pin(self.await_leader(shard)) => return Ok(()),
                };
                if outdated.map_err(Failure::GaveUp)? {
                    return self.search_new_members(shard, tries).await;
                }
                // The shard may have been merged away without an update of the map. With one member down, that yields
                // `SomeMissing` instead of `NoReplica`.
                let wanted = Wanted::Key(&shard.descriptor.span.start);
                if matches!(found, SearchResult::SomeMissing) && self.repair(wanted, &shard.descriptor).await
                {
                    return Err(Failure::Moved);
                }
                read_map_at = Instant::now() + limits::READ_MAP_EVERY;
            }
            tries.pause(self, "a shard has no leader").await.map_err(Failure::GaveUp)?;
        }
        Ok(())
    }

    /// Goes on with a search whose shard is outdated. [`Failure::Moved`] aborts a transaction that has locks there, but
    /// those locks still stand if only the members have changed.
    async fn search_new_members(&self, shard: &Shard, tries: &mut Tries) -> Result<(), Failure> {
        let old = &shard.descriptor;
        let current = self.router.shard(&old.span.start).filter(|current| {
            let new = &current.descriptor;
            new.group == old.group && new.span == old.span && new.generation > old.generation
        });
        let Some(current) = current.filter(|_| self.passes_locks()) else { return Err(Failure::Moved) };
        // The cached leader may be the one that has just failed.
        if let Some(leader) = current.leader() {
            current.not_leader(leader);
        }
        self.search(&current, tries).await?;
        shard.set_leader(self.leader_or_guess(&current));
        Ok(())
    }

    /// Probes the members until one leads, if reading the shard map takes long.
    async fn await_leader(&self, shard: &Shard) {
        tokio::time::sleep(limits::READ_MAP_EVERY).await;
        loop {
            if let SearchResult::Leader(leader) = self.ask_members(shard).await {
                shard.set_leader(leader);
                return self.refresh_if_unknown(shard, leader);
            }
            tokio::time::sleep(limits::PAUSE_MAX).await;
        }
    }

    /// Probes all members at once, then the leaders that they name.
    async fn ask_members(&self, shard: &Shard) -> SearchResult {
        let mut asked: BTreeSet<NodeId> = self.router.candidates(shard).into_iter().collect();
        let mut probes: FuturesUnordered<_> = asked.iter().map(|node| self.probe(*node, shard)).collect();
        let mut unknown = 0;
        while let Some((node, answer)) = probes.next().await {
            match answer {
                Ok(()) => return SearchResult::Leader(node),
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
            _ if unknown == asked.len() => SearchResult::NoReplica,
            0 => SearchResult::NoLeader,
            _ => SearchResult::SomeMissing,
        }
    }

    /// Rereads the shard map in the background if the leader is not a cached voter. The cached members are then stale,
    /// and follower reads would go to the wrong nodes.
    fn refresh_if_unknown(&self, shard: &Shard, leader: NodeId) {
        let is_known = shard.voters().any(|voter| voter == leader);
        if !is_known
            && shard.group() != ROOT_GROUP
            && let Some(core) = self.me.upgrade()
        {
            let known = shard.descriptor.clone();
            self.background(async move {
                // A failure is harmless: the leader is already known.
                let _read = core.is_outdated(&known, &mut Tries::new()).await;
            });
        }
    }

    /// Asks a replica whether it leads. An empty heartbeat has no effect and succeeds only at a leader.
    async fn probe(&self, node: NodeId, shard: &Shard) -> (NodeId, Result<(), CallError>) {
        let call = self.call_patiently(node, shard.group(), Request::Heartbeat { ids: Vec::new() });
        let answer = tokio::time::timeout(limits::PROBE_TIMEOUT, call).await;
        (node, answer.unwrap_or(Err(CallError::Unreachable { node })).map(|_| ()))
    }
}
