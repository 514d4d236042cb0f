//! The gateway's way to the shards. It counts the round trips between regions that a session waits for
//! (docs/decisions/0130).

use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use meridian_keys::SystemKey;
use meridian_kv_api::Geography;
use meridian_kv_api::trips::{Cause, Trip, Wait};
use meridian_rpc::{Call, CallError, ShardClient, Tie};
use meridian_shard::{ReadMode, ReadOp, Request, Response, ShardError};
use meridian_types::{GroupId, Key, NodeId};
use tokio::time::Instant;

use crate::gateway::Core;
use crate::router::Shard;

/// A wait for a leader that is nearer than this cannot be told from a slow read.
const NOTICEABLE: Duration = Duration::from_millis(5);

type Answer = Result<Response, CallError>;

/// A [`ShardClient`] whose calls are counted.
pub(crate) struct MeteredClient {
    inner: Arc<dyn ShardClient>,
    core: Weak<Core>,
}

impl Deref for MeteredClient {
    type Target = dyn ShardClient;

    fn deref(&self) -> &Self::Target {
        &*self.inner
    }
}

impl MeteredClient {
    pub(crate) fn new(inner: Arc<dyn ShardClient>, core: Weak<Core>) -> Self {
        MeteredClient { inner, core }
    }

    /// See [`ShardClient::call`].
    pub(crate) fn call(&self, node: NodeId, group: GroupId, request: Request) -> Call {
        match self.journey(node, group, &request) {
            None => self.inner.call(node, group, request),
            Some(journey) if is_commit(&request) && journey.wait.refuses_commit(&journey.trips) => {
                self.refuse(node, group, &request, journey)
            }
            Some(journey) => journey.follow(self.inner.call(node, group, request)),
        }
    }

    /// See [`ShardClient::call_all`].
    pub(crate) fn call_all(&self, node: NodeId, parts: Vec<(GroupId, Request)>) -> Vec<Call> {
        if !self.inner.spans_regions() {
            return self.inner.call_all(node, parts);
        }
        let journeys: Vec<_> =
            parts.iter().map(|(group, request)| self.journey(node, *group, request)).collect();
        if journeys.iter().flatten().any(|journey| journey.wait.refuses_commit(&journey.trips)) {
            return parts.into_iter().map(|(group, request)| self.call(node, group, request)).collect();
        }
        let follow = |(call, journey): (Call, Option<Journey>)| match journey {
            Some(journey) => journey.follow(call),
            None => call,
        };
        self.inner.call_all(node, parts).into_iter().zip(journeys).map(follow).collect()
    }

    /// See [`ShardClient::call_tied`].
    pub(crate) fn call_tied(&self, node: NodeId, request: Request, tie: Tie) -> Call {
        match self.journey(node, tie.group, &request) {
            None => self.inner.call_tied(node, request, tie),
            Some(journey) => journey.follow(self.inner.call_tied(node, request, tie)),
        }
    }

    /// Returns `None` in one region, and for background work.
    fn journey(&self, node: NodeId, group: GroupId, request: &Request) -> Option<Journey> {
        if !self.inner.spans_regions() {
            return None;
        }
        let (wait, core) = (Wait::begin()?, self.core.upgrade()?);
        let key = first_key(request);
        let shard = key.and_then(|key| core.router.shard(key)).filter(|shard| shard.group() == group);
        let subject = key.and_then(subject_of);
        let is_abroad = core.is_abroad(node);
        let mut trips = Vec::new();
        if is_abroad {
            trips.push(trip_to(&core, node, request));
        }
        let mut closing = None;
        match shard {
            Some(shard) if is_logged(request) => {
                let quorum = far_quorum(&core, &shard, node);
                trips.extend(quorum.map(|trip| Trip { cause: subject.unwrap_or(trip.cause), ..trip }));
            }
            Some(shard) if !is_abroad && cause_of(request) == Cause::Read => {
                closing = far_leader(&core, &shard).map(|(region, round_trip)| {
                    let trip = Trip::new(subject.unwrap_or(Cause::SafeTime), Some(region));
                    (Instant::now() + round_trip * 3 / 4, trip)
                });
            }
            _ => {}
        }
        Some(Journey { wait, trips, is_abroad, closing })
    }

    /// Answers a commit that must stay in the region, without sending it. The route may be stale, so a far replica is
    /// first asked for one of the keys. Its redirect then corrects the route as the commit's would have.
    fn refuse(&self, node: NodeId, group: GroupId, request: &Request, journey: Journey) -> Call {
        let probe = first_key(request).filter(|_| journey.is_abroad).map(|key| {
            let read = Request::Read { mode: ReadMode::Strong, ops: vec![ReadOp::Get(key.clone())] };
            self.inner.call(node, group, read)
        });
        Call::Watched(Box::pin(async move {
            if let Some(probe) = probe {
                let answer = probe.await;
                if is_redirect(&answer) {
                    journey.end(&answer);
                    return answer;
                }
            }
            journey.wait.refuse(&journey.trips);
            Err(ShardError::WouldBlock.into())
        }))
    }
}

/// A session's call, with the trips that it takes if it succeeds.
struct Journey {
    wait: Wait,
    trips: Vec<Trip>,
    /// The first of `trips` is the way to the replica.
    is_abroad: bool,
    /// A near follower does not say that it has asked its leader. An answer after this time shows it.
    closing: Option<(Instant, Trip)>,
}

impl Journey {
    fn follow(self, mut call: Call) -> Call {
        if matches!(call, Call::Ready(_)) || (self.trips.is_empty() && self.closing.is_none()) {
            return call;
        }
        Call::Watched(Box::pin(async move {
            // An answer that is there when it is first wanted was not waited for.
            if let Poll::Ready(answer) = futures::poll!(&mut call) {
                return answer;
            }
            let answer = call.await;
            self.end(&answer);
            answer
        }))
    }

    fn end(mut self, answer: &Answer) {
        if answer.is_err() {
            self.trips.truncate(usize::from(self.is_abroad));
        }
        if is_redirect(answer) {
            self.trips.iter_mut().for_each(|trip| trip.cause = Cause::Routing);
        }
        self.trips.extend(self.closing.filter(|(late, _)| Instant::now() >= *late).map(|(_, trip)| trip));
        self.wait.end(&self.trips);
    }
}

/// The trip of a request to a node of another region.
pub(crate) fn trip_to(core: &Core, node: NodeId, request: &Request) -> Trip {
    let cause = first_key(request).and_then(subject_of).unwrap_or_else(|| cause_of(request));
    Trip::new(cause, core.region_of(node))
}

/// The trip of a leader whose region has no majority of the voters.
fn far_quorum(core: &Core, shard: &Shard, leader: NodeId) -> Option<Trip> {
    let voters = || shard.descriptor.replicas.iter().filter(|(_, kind)| kind.votes()).map(|(node, _)| *node);
    let home = core.region_of(leader);
    let mut far: Vec<NodeId> = voters().filter(|node| core.region_of(*node) != home).collect();
    let missing = (voters().count() / 2 + 1).saturating_sub(voters().count() - far.len());
    far.sort_by_key(|node| core.round_trip(*node).unwrap_or(Duration::MAX));
    let last = *far.get(missing.checked_sub(1)?)?;
    // The distances of another region are not known here.
    Some(Trip::new(Cause::Quorum, core.region_of(last).filter(|_| !core.is_abroad(leader))))
}

/// The region of a shard's leader and the round trip to it, if that is noticeably far.
fn far_leader(core: &Core, shard: &Shard) -> Option<(Arc<str>, Duration)> {
    let leader = shard.leader().or_else(|| shard.voters().next()).filter(|node| core.is_abroad(*node))?;
    core.region_of(leader).zip(core.round_trip(leader).filter(|round_trip| *round_trip >= NOTICEABLE))
}

fn is_redirect(answer: &Answer) -> bool {
    matches!(
        answer,
        Err(CallError::Shard(
            ShardError::NotLeader { .. } | ShardError::WrongShard { .. } | ShardError::UnknownGroup { .. }
        ))
    )
}

/// True for the requests without which a transaction cannot commit.
fn is_commit(request: &Request) -> bool {
    matches!(request, Request::Commit { .. } | Request::Prepare { .. } | Request::Decide { .. })
}

/// True if the leader answers only after a quorum has the request. A shard that was only read logs no vote.
fn is_logged(request: &Request) -> bool {
    match request {
        Request::Prepare { writes, .. } => !writes.is_empty(),
        Request::Split { .. } | Request::Resolve { .. } => true,
        _ => matches!(cause_of(request), Cause::Write | Cause::Commit),
    }
}

fn cause_of(request: &Request) -> Cause {
    match request {
        Request::Read { mode: ReadMode::Locking { .. }, .. }
        | Request::EndReads { .. }
        | Request::Rollback { .. } => Cause::Lock,
        Request::Read { .. } => Cause::Read,
        Request::Stage { .. }
        | Request::Hide { .. }
        | Request::OpenMark { .. }
        | Request::HideFile { .. }
        | Request::Fill { .. }
        | Request::FillFile { .. } => Cause::Write,
        Request::Prepare { .. } | Request::VoteClosed { .. } => Cause::Prepare,
        Request::Commit { .. } | Request::Decide { .. } => Cause::Commit,
        Request::CloseTimestamp { .. } => Cause::SafeTime,
        // A search for the leader sends empty heartbeats.
        Request::Heartbeat { .. } | Request::Describe => Cause::Routing,
        _ => Cause::Call,
    }
}

/// A key by which the request's shard can be found.
fn first_key(request: &Request) -> Option<&Key> {
    match request {
        Request::Read { ops, .. } => match ops.first()? {
            ReadOp::Get(key) => Some(key),
            ReadOp::Scan { span, .. } | ReadOp::Changed { span, .. } | ReadOp::Unchanged { span, .. } => {
                Some(&span.start)
            }
            _ => None,
        },
        Request::Stage { writes, .. }
        | Request::Hide { writes, .. }
        | Request::Fill { writes, .. }
        | Request::Commit { writes, .. }
        | Request::Prepare { writes, .. }
        | Request::Decide { writes, .. } => writes.first().map(|write| &write.key),
        Request::OpenMark { keys, .. } | Request::HideFile { keys, .. } | Request::FillFile { keys, .. } => {
            Some(&keys.start)
        }
        Request::Split { at, .. } => Some(at),
        Request::Resolve { key, .. } => key.as_ref(),
        _ => None,
    }
}

/// The feature that owns a key of the system. It tells a user more than the kind of call does.
fn subject_of(key: &Key) -> Option<Cause> {
    let bytes = key.as_bytes();
    if meridian_keys::meta_span().contains(bytes) {
        return Some(Cause::Routing);
    }
    if !meridian_keys::is_system_key(bytes) {
        return meridian_keys::counters::counter_of(bytes).map(|_| Cause::Sequence);
    }
    Some(match SystemKey::decode(bytes) {
        Ok(SystemKey::Sequence(_)) => Cause::Sequence,
        Ok(SystemKey::AdvisoryLock(_) | SystemKey::LockHolder { .. }) => Cause::AdvisoryLock,
        Ok(SystemKey::NotificationQueue(_) | SystemKey::Notification { .. }) => Cause::Notification,
        _ => Cause::Catalog,
    })
}
