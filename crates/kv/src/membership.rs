//! Changing the members of a shard, one at a time. `relocation` makes moves of these changes.
//!
//! Each is one change in the shard's own log, followed by the shard map. A member that is to vote is added without a vote
//! first, and catches up.
//!
//! A change names the generation that the map has, and a leader whose own is another refuses it. So the map is never
//! more than one change behind the shard: whoever looks for the leader finds, in each quorum, a member that the map
//! names.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use meridian_kv_api::{KvError, ReplicaChange};
use meridian_paxos::MemberKind;
use meridian_shard::{Request, Response, ShardDescriptor, ShardError};
use meridian_types::{GroupId, NodeId};
use tokio::time::Instant;

use crate::admin::{ClusterAdmin, newest};
use crate::call::{Failure, Resend, Tries, unexpected};
use crate::limits::{MOVE_PATIENCE, PROBE_TIMEOUT};
use crate::relocation::{AWAY_MAX, LOOK_EVERY};
use crate::rescue::VOTERS;
use crate::router::Shard;
use crate::shard_update::ShardUpdate;
use crate::urgency::Urgency;

/// How long a new voter may take to get the data. Whoever asked for it may give up earlier, and ask again.
pub(crate) const CATCH_UP_WITHIN: Duration = Duration::from_secs(3_600);
/// While a change waits, its shard is asked this often whether it has a leader.
const PROBE_EVERY: Duration = Duration::from_secs(5);
/// A hand-over looks so often at a node that has just restarted. Together the pauses outlast one restart's abstention.
const SETTLING_LOOKS: u32 = 40;
const SETTLING_PAUSE: Duration = Duration::from_millis(250);

/// An error after which a client may try again.
pub(crate) fn unavailable<T>(detail: String) -> Result<T, KvError> {
    Err(KvError::Unavailable { detail })
}

/// An error that tells a client not to try again.
pub(crate) fn refused<T>(reason: String) -> Result<T, KvError> {
    Err(KvError::Refused { reason })
}

pub(crate) fn kind_of(descriptor: &ShardDescriptor, node: NodeId) -> Option<MemberKind> {
    descriptor.replicas.iter().find(|(n, _)| *n == node).map(|(_, kind)| *kind)
}

/// How many members vote, with data or without.
pub(crate) fn votes(descriptor: &ShardDescriptor) -> usize {
    descriptor.replicas.iter().filter(|(_, kind)| kind.votes()).count()
}

/// True for a voter without which the witnesses would be a quorum, which has no rows.
fn outvotes_witnesses(descriptor: &ShardDescriptor, node: NodeId) -> bool {
    let witnesses = descriptor.replicas.iter().filter(|(_, kind)| *kind == MemberKind::Witness).count();
    kind_of(descriptor, node) == Some(MemberKind::Voter) && 2 * witnesses >= votes(descriptor)
}

/// An even number of votes bears no more failures than one less, so that one is what a move has left behind.
pub(crate) fn has_spare_vote(descriptor: &ShardDescriptor) -> bool {
    let votes = votes(descriptor);
    votes > VOTERS && votes.is_multiple_of(2)
}

/// The hand-overs by which a leader makes way for the loss of its own vote.
#[derive(Default)]
pub(crate) struct HandOvers {
    count: u32,
    /// The node that takes the shard's load over, and so is to lead next.
    heir: Option<NodeId>,
    /// The replica that a move has just made. It abstains for a lease if its node has had the shard before, and a
    /// hand-over to it would stop the shard for that long.
    newcomer: Option<NodeId>,
}

impl HandOvers {
    pub(crate) fn of_move(to: NodeId, heir: Option<NodeId>) -> Self {
        HandOvers { count: 0, heir, newcomer: Some(to) }
    }
}

impl ClusterAdmin {
    /// The shard of a group that existed a moment ago.
    pub(crate) async fn shard_of(&self, group: u64) -> Result<Shard, KvError> {
        self.find_shard(group).await?.map_or_else(|| unavailable(format!("there is no group {group}")), Ok)
    }

    /// The shard that an operator has named, with the node that is to get a replica of it.
    pub(crate) async fn named_shard(&self, group: u64, target: Option<NodeId>) -> Result<Shard, KvError> {
        if let Some(node) = target
            && !self.member_nodes().await?.contains(&node)
        {
            return refused(format!("there is no node {node}"));
        }
        self.find_shard(group).await?.map_or_else(|| refused(format!("there is no group {group}")), Ok)
    }

    /// The shard map is ordered by keys, so all of it is read for a group that is not known yet.
    async fn find_shard(&self, group: u64) -> Result<Option<Shard>, KvError> {
        let group = GroupId::new(group);
        let start = self.starts.lock().get(&group).cloned();
        if let Some(start) = start
            && let Some(mapped) = self.gateway.core.mapped(&start, &mut Tries::new()).await?
            && mapped.descriptor().group == group
        {
            return Ok(Some(Shard::new(mapped.descriptor().clone(), None)));
        }
        let all = self.descriptors().await?;
        let newest = newest(&all);
        *self.starts.lock() =
            newest.iter().map(|(group, shard)| (*group, shard.span.start.clone())).collect();
        Ok(newest.get(&group).map(|&descriptor| Shard::new(descriptor.clone(), None)))
    }

    /// Removes a member that is one too many, after the shard's move that is under way. What was one too many when the caller
    /// looked may be needed by now, so `votes_min` members have to vote afterwards.
    ///
    /// # Errors
    /// [`KvError::Unavailable`] where fewer would, and where the shard has no quorum.
    pub fn remove_surplus(
        &self,
        group: u64,
        node: NodeId,
        votes_min: usize,
    ) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            self.finish_move(group).await?;
            self.change(group, (node, None), votes_min).await
        })
    }

    pub(crate) async fn change_replica_of(
        &self,
        group: u64,
        node: NodeId,
        change: ReplicaChange,
    ) -> Result<(), KvError> {
        let shard = self.named_shard(group, (change != ReplicaChange::Remove).then_some(node)).await?;
        let kind = match (change, kind_of(&shard.descriptor, node)) {
            (ReplicaChange::Add, Some(MemberKind::Voter)) => {
                return refused(format!("group {group} has a voter on node {node} already"));
            }
            (ReplicaChange::AddWitness, Some(kind)) if kind.holds_data() => {
                let kind = kind.name();
                return refused(format!(
                    "group {group} has a {kind} replica on node {node}: remove it first"
                ));
            }
            (
                ReplicaChange::Add | ReplicaChange::Promote | ReplicaChange::Demote,
                Some(MemberKind::Witness | MemberKind::Observer),
            ) => {
                return refused(format!(
                    "group {group} has a witness on node {node}, which has no data: remove it first"
                ));
            }
            (ReplicaChange::AddWitness, None) => {
                self.change(group, (node, Some(MemberKind::Observer)), 0).await?;
                let promoted = self.change(group, (node, Some(MemberKind::Witness)), 0).await;
                // An observer that stayed would keep the shard from merging, and other replicas from its node.
                if promoted.is_err() {
                    self.change(group, (node, None), 0).await?;
                }
                return promoted;
            }
            (ReplicaChange::AddWitness, Some(_)) => Some(MemberKind::Witness),
            (ReplicaChange::Promote | ReplicaChange::Demote, None) => {
                return refused(format!("group {group} has no replica on node {node}"));
            }
            (ReplicaChange::Add | ReplicaChange::Demote, _) => Some(MemberKind::ReadOnly),
            (ReplicaChange::Promote, Some(_)) => Some(MemberKind::Voter),
            (ReplicaChange::Remove, _) => None,
        };
        self.change(group, (node, kind), 0).await
    }

    /// Takes the vote from a node that keeps its replica, and gives it to `to` first. `votes_min` votes must remain.
    ///
    /// # Errors
    /// The shard has no quorum, or needs that vote.
    pub fn pass_vote(
        &self,
        group: u64,
        from: NodeId,
        to: Option<NodeId>,
        votes_min: usize,
    ) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            if let Some(to) = to {
                if kind_of(&self.shard_of(group).await?.descriptor, to).is_none() {
                    self.change_replica_of(group, to, ReplicaChange::Add).await?;
                }
                self.change_replica_of(group, to, ReplicaChange::Promote).await?;
            }
            self.change(group, (from, Some(MemberKind::ReadOnly)), votes_min).await
        })
    }

    /// Makes a node a member of a kind, or none. It loses its vote only if `votes_min` others have one.
    pub(crate) async fn change(
        &self,
        group: u64,
        (node, kind): (NodeId, Option<MemberKind>),
        votes_min: usize,
    ) -> Result<(), KvError> {
        let nodes = self.member_nodes().await?;
        if kind.is_some() && !nodes.contains(&node) {
            return unavailable(format!("there is no node {node}"));
        }
        let mut tries = Tries::within(CATCH_UP_WITHIN);
        let mut hand_overs = HandOvers::default();
        let mut silence = Box::pin(self.silence_of(node));
        loop {
            let shard = self.shard_of(group).await?;
            let before = kind_of(&shard.descriptor, node);
            let (voted, will_vote) =
                (before.is_some_and(MemberKind::votes), kind.is_some_and(MemberKind::votes));
            if voted && !will_vote && votes(&shard.descriptor) <= votes_min {
                return unavailable(format!("group {group} needs its voter on node {node}"));
            }
            let gains = (before.is_none() && kind.is_some()) || (will_vote && !voted);
            if gains && self.leaving().await?.contains(&node) {
                return unavailable(format!("node {node} is being decommissioned"));
            }
            let is_changed = tokio::select! {
                biased;
                changed = self.try_change(&shard, (node, kind), &mut tries, &mut hand_overs) => changed?,
                // A member gets its vote once it has caught up, which a dead one never does.
                () = &mut silence, if will_vote && !voted => {
                    return unavailable(format!("node {node} does not answer"));
                }
            };
            if is_changed {
                // A decommission may have found the node empty since the check above.
                if gains && before.is_none() && self.leaving().await?.contains(&node) {
                    Box::pin(self.change(group, (node, None), 0)).await?;
                    return unavailable(format!("node {node} is being decommissioned"));
                }
                return Ok(());
            }
            tries.pause(&self.gateway.core, "the members of a shard can't be changed").await?;
        }
    }

    /// True if a node answers now. The gateway's own belief lags, and lacks the nodes that it has not talked to.
    pub(crate) async fn answers(&self, node: NodeId) -> bool {
        node == self.gateway.core.node || self.nodes.answers(node).await == Ok(true)
    }

    /// Resolves once a node has not answered for [`AWAY_MAX`].
    async fn silence_of(&self, node: NodeId) {
        let mut answered = Instant::now();
        while answered.elapsed() < AWAY_MAX {
            tokio::time::sleep(LOOK_EVERY).await;
            if self.answers(node).await {
                answered = Instant::now();
            }
        }
    }

    /// Waits until a restarted node votes again. A hand-over to it would leave the shard without a leader until then.
    pub(crate) async fn await_settled(&self, node: NodeId) -> Result<(), KvError> {
        for _ in 0..SETTLING_LOOKS {
            if tokio::time::timeout(PROBE_TIMEOUT, self.nodes.is_settling(node)).await != Ok(true) {
                return Ok(());
            }
            tokio::time::sleep(SETTLING_PAUSE).await;
        }
        Err(KvError::Unavailable { detail: format!("node {node} is still starting") })
    }

    /// Refuses a change of votes after which no majority would answer. The old members would log it, and the shard could
    /// then neither serve nor take it back.
    pub(crate) async fn check_quorum(
        &self,
        shard: &ShardDescriptor,
        node: NodeId,
        will_vote: bool,
    ) -> Result<(), KvError> {
        let mut voters: Vec<NodeId> =
            shard.replicas.iter().filter(|(_, kind)| kind.votes()).map(|(voter, _)| *voter).collect();
        // The shard itself keeps its last voter.
        if voters.contains(&node) == will_vote || voters == [node] {
            return Ok(());
        }
        voters.retain(|voter| *voter != node);
        voters.extend(will_vote.then_some(node));
        let (count, mut live) = (voters.len(), 0);
        let mut answers = FuturesUnordered::new();
        for voter in voters {
            answers.push(self.answers(voter));
        }
        while let Some(is_live) = answers.next().await {
            live += usize::from(is_live);
            if 2 * live > count {
                return Ok(());
            }
        }
        // A recovery takes the votes of lost nodes away one by one, and each step brings a majority nearer.
        if self.answers(node).await == will_vote {
            return Ok(());
        }
        unavailable(format!(
            "group {} would have no majority: only {live} of its {count} voters would be live",
            shard.group
        ))
    }

    /// Resolves once a shard has had no leader for as long as a statement would wait. The time limit of a change is that
    /// of a new voter's copy, and much too long for this.
    async fn loss_of_quorum(&self, descriptor: &ShardDescriptor) -> KvError {
        let (core, probe) = (&self.gateway.core, || Request::Heartbeat { ids: Vec::new() });
        // A shard of its own, so that the probe does not queue behind the change's search.
        let shard = Shard::new(descriptor.clone(), None);
        loop {
            tokio::time::sleep(PROBE_EVERY).await;
            let answer = core.ask(&shard, &mut Tries::new(), Resend::Always, &probe).await;
            if let Err(Failure::GaveUp(KvError::Unavailable { detail })) = answer {
                let detail = format!("the members of group {} can't be changed: {detail}", descriptor.group);
                return KvError::Unavailable { detail };
            }
        }
    }

    /// One change in the log of a shard that still is as described, and then in the map; false where it has to be decided anew.
    /// A leader that would lose its own vote hands over instead. A hand-over to an heir fails with
    /// [`KvError::LockNotAvailable`] while locks cannot move.
    pub(crate) async fn try_change(
        &self,
        shard: &Shard,
        (node, kind): (NodeId, Option<MemberKind>),
        tries: &mut Tries,
        hand_overs: &mut HandOvers,
    ) -> Result<bool, KvError> {
        let (core, group) = (&self.gateway.core, shard.group());
        self.check_quorum(&shard.descriptor, node, kind.is_some_and(MemberKind::votes)).await?;
        let generation = Some(shard.descriptor.generation);
        let make = || Request::ChangeReplica { node, kind, generation };
        let answer = tokio::select! {
            biased;
            answer = core.ask(shard, tries, Resend::Always, &make) => answer,
            error = Box::pin(self.loss_of_quorum(&shard.descriptor)) => return Err(error),
        };
        match answer {
            Ok(response @ Response::Changed { .. }) => {
                let updates = ShardUpdate::of_response(response);
                self.gateway.publish(&updates).await?;
                core.router.learn_all(&updates);
                return Ok(true);
            }
            Ok(other) => return Err(unexpected("ChangeReplica", &other)),
            Err(Failure::Refused(ShardError::UnsoundChange)) => {
                if shard.voters().all(|voter| voter == node) {
                    return refused(format!("group {group} has its last voter on node {node}"));
                }
                if kind == Some(MemberKind::Witness) {
                    return refused(format!("group {group} has too few voters for another witness"));
                }
                if kind != Some(MemberKind::Voter) && outvotes_witnesses(&shard.descriptor, node) {
                    return refused(format!(
                        "group {group} needs its voter on node {node}: remove a witness first"
                    ));
                }
                let is_leader = shard.leader() == Some(node) && kind != Some(MemberKind::Voter);
                let others = shard.voters().filter(|voter| *voter != node);
                let successor = others.min_by_key(|&voter| {
                    let is_new = hand_overs.newcomer == Some(voter);
                    (!core.client.is_live(voter), core.client.is_lossy(voter), is_new)
                });
                let (true, Some(successor), true) = (is_leader, successor, hand_overs.count < 3) else {
                    return unavailable(format!("the members of group {group} can't be changed so"));
                };
                let to_heir = match hand_overs.heir.filter(|heir| *heir != node) {
                    Some(heir) => Some(self.lead_for_load(group, heir).await),
                    None => None,
                };
                match to_heir {
                    Some(Ok(())) => {}
                    // A move for load ends no transaction, and the hand-over below would.
                    Some(Err(KvError::LockNotAvailable)) => return Err(KvError::LockNotAvailable),
                    Some(Err(_)) | None => {
                        match self.transfer(group.get(), successor, Urgency::within(MOVE_PATIENCE)).await {
                            // A refusal means that the members have changed, so the caller decides anew.
                            Ok(()) | Err(KvError::Refused { .. }) => {}
                            Err(error) => return Err(error),
                        }
                    }
                }
                hand_overs.count += 1;
            }
            Err(Failure::Refused(error @ ShardError::Outdated { .. })) => {
                // The author of an earlier change did not get to the map.
                let updates: Vec<ShardUpdate> = ShardUpdate::of_refusal(&error).into_iter().collect();
                self.gateway.publish(&updates).await?;
            }
            Err(Failure::Moved | Failure::Unanswered | Failure::Refused(ShardError::OutcomeUnknown)) => {}
            Err(failure) => return Err(failure.into()),
        }
        Ok(false)
    }
}
