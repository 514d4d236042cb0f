//! Moving a replica from one node to another, one move of a shard at a time.
//!
//! ```text
//!   write the plan -> add the new node without a vote -> it catches up -> promote it -> remove the old one -> delete the plan
//! ```
//! A shard has at most one [`Plan`], a note in the system keyspace. A mover that finds another move's plan carries that out first,
//! beside its author. So a second move waits for the first, and a move whose author has died blocks no other.
//!
//! Each step is chosen from the plan and one descriptor, and the shard takes it only at that descriptor's generation.
//! Invariant: no step leaves fewer members that vote than the plan began with, however late its author is.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_kv_api::{KvError, KvWrite, Locking};
use meridian_paxos::MemberKind::{self, Observer, ReadOnly, Voter, Witness};
use meridian_shard::ShardDescriptor;
use meridian_types::{GroupId, NodeId};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::admin::ClusterAdmin;
use crate::annotations::{self, Annotation};
use crate::call::Tries;
use crate::limits::MOVE_PATIENCE;
use crate::membership::{CATCH_UP_WITHIN, HandOvers, has_spare_vote, kind_of, refused, unavailable, votes};
use crate::planted::Planted;
use crate::repair::Attempts;

/// While a step waits, the plan and the new node are looked at again this often.
pub(crate) const LOOK_EVERY: Duration = Duration::from_secs(2);

/// A move is undone when its new node has not answered for so long, since other moves of the shard wait for it.
pub(crate) const AWAY_MAX: Duration = Duration::from_secs(10);

/// A move that has begun.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Plan {
    from: NodeId,
    to: NodeId,
    /// How many members voted before the move.
    votes: usize,
    /// The new node had a read-only replica before, which it keeps if the move is undone.
    was_reader: bool,
}

/// A node, and the kind of member that it is to be.
type Step = (NodeId, Option<MemberKind>);

/// How a move has ended, where the cluster could be asked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Ending {
    Moved,
    /// The members do not allow it, for this reason.
    Refused(String),
    /// It was rolled back for this reason, and may succeed later.
    Undone(String),
}

impl Plan {
    /// The plan of a move, or its ending where there is nothing to plan.
    fn new(shard: &ShardDescriptor, from: NodeId, to: NodeId) -> Result<Plan, Ending> {
        let (group, now) = (shard.group, votes(shard));
        let target = kind_of(shard, to);
        let votes = match (kind_of(shard, from), target) {
            (None, None) => {
                return Err(Ending::Refused(format!("group {group} has no replica on node {from}")));
            }
            (None, Some(_)) => return Err(Ending::Moved),
            _ if from == to => return Err(Ending::Moved),
            (_, None)
            | (Some(Voter | ReadOnly), Some(ReadOnly))
            | (Some(Witness | Observer), Some(Observer)) => now,
            // A shard that was split off in the middle of a move has both members and no plan.
            (Some(old), Some(new)) if old == new && has_spare_vote(shard) => now - 1,
            (Some(_), Some(_)) => {
                return Err(Ending::Refused(format!("group {group} has a replica on node {to} already")));
            }
        };
        Ok(Plan { from, to, votes, was_reader: target == Some(ReadOnly) })
    }

    /// The next step towards the end of the move; `None` where none is left, or none is safe.
    fn forward(self, shard: &ShardDescriptor) -> Option<Step> {
        let Some(kind) = kind_of(shard, self.from) else {
            // The old replica was removed by hand, and the new one makes up for its vote.
            let learner =
                kind_of(shard, self.to).filter(|kind| !kind.votes() && votes(shard) < self.votes)?;
            return Some((self.to, Some(if learner.holds_data() { Voter } else { Witness })));
        };
        match kind_of(shard, self.to) {
            None => Some((self.to, Some(if kind.holds_data() { ReadOnly } else { Observer }))),
            Some(new) if new == kind => self.can_spare(shard, kind).then_some((self.from, None)),
            Some(new) => {
                (!new.votes() && new.holds_data() == kind.holds_data()).then_some((self.to, Some(kind)))
            }
        }
    }

    /// The step that takes back what the new node was given.
    fn backward(self, shard: &ShardDescriptor) -> Option<Step> {
        kind_of(shard, self.from)?;
        let (kind, before) = (kind_of(shard, self.to)?, self.was_reader.then_some(ReadOnly));
        (Some(kind) != before && self.can_spare(shard, kind)).then_some((self.to, before))
    }

    fn can_spare(self, shard: &ShardDescriptor, kind: MemberKind) -> bool {
        !kind.votes() || votes(shard) > self.votes
    }

    /// Persisted.
    fn encode(self) -> Value {
        json!({ "from": self.from.get(), "to": self.to.get(), "votes": self.votes, "was_reader": self.was_reader })
    }

    fn decode(note: &Value) -> Option<Plan> {
        let node = |name: &str| Some(NodeId::new(u32::try_from(note[name].as_u64()?).ok()?));
        let votes = usize::try_from(note["votes"].as_u64()?).ok()?;
        Some(Plan { from: node("from")?, to: node("to")?, votes, was_reader: note["was_reader"] == true })
    }

    fn of_row(row: Option<&Bytes>) -> Option<Plan> {
        Plan::decode(&serde_json::from_slice(row?).ok()?)
    }
}

impl Ending {
    fn into_result(self) -> Result<(), KvError> {
        match self {
            Ending::Moved => Ok(()),
            Ending::Refused(reason) => refused(reason),
            Ending::Undone(reason) => unavailable(reason),
        }
    }
}

impl ClusterAdmin {
    pub(crate) async fn move_replica_of(&self, group: u64, from: NodeId, to: NodeId) -> Result<(), KvError> {
        self.named_shard(group, Some(to)).await?;
        self.relocate(group, from, to).await?.into_result()
    }

    /// Moves a voter to a node that is to take the shard's load. If the old one leads, it hands over straight to the new.
    ///
    /// # Errors
    /// The members do not allow the move, the shard has no quorum, or a transaction would lose its locks.
    pub fn move_for_load(&self, group: u64, from: NodeId, to: NodeId) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move { self.relocate_with_heir(group, from, to, Some(to)).await?.into_result() })
    }

    /// Moves a replica, after the shard's move that is under way.
    pub(crate) async fn relocate(&self, group: u64, from: NodeId, to: NodeId) -> Result<Ending, KvError> {
        self.relocate_with_heir(group, from, to, None).await
    }

    async fn relocate_with_heir(
        &self,
        group: u64,
        from: NodeId,
        to: NodeId,
        heir: Option<NodeId>,
    ) -> Result<Ending, KvError> {
        if !self.member_nodes().await?.contains(&to) {
            return unavailable(format!("there is no node {to}"));
        }
        if self.gateway.core.has(Planted::MoveUnplanned) {
            for (node, kind) in [(to, Some(Voter)), (from, None)] {
                if kind.is_some() && kind_of(&self.shard_of(group).await?.descriptor, to).is_none() {
                    self.change(group, (to, Some(ReadOnly)), 0).await?;
                }
                self.change(group, (node, kind), 0).await?;
            }
            return Ok(Ending::Moved);
        }
        loop {
            let plan = match self.plan(group, from, to).await? {
                Ok(plan) => plan,
                Err(ending) => return Ok(ending),
            };
            let undone = self.follow(group, plan, heir.filter(|heir| *heir == plan.to)).await?;
            if (plan.from, plan.to) != (from, to) {
                continue;
            }
            let shard = self.shard_of(group).await?;
            if kind_of(&shard.descriptor, from).is_none() {
                return Ok(Ending::Moved);
            }
            let reason = undone.unwrap_or_else(|| "its members were changed meanwhile".to_owned());
            return Ok(Ending::Undone(format!("group {group} keeps its replica on node {from}: {reason}")));
        }
    }

    /// Brings the move of a shard that is under way to its end; whether there was one.
    pub(crate) async fn finish_move(&self, group: u64) -> Result<bool, KvError> {
        let Some(plan) = self.planned(group).await? else { return Ok(false) };
        self.follow(group, plan, None).await.map(|_| true)
    }

    async fn planned(&self, group: u64) -> Result<Option<Plan>, KvError> {
        let note = annotations::get(&self.gateway, Annotation::Move, GroupId::new(group)).await?;
        Ok(note.as_ref().and_then(Plan::decode))
    }

    /// The plan that the shard has, which is this move's if it had none.
    async fn plan(&self, group: u64, from: NodeId, to: NodeId) -> Result<Result<Plan, Ending>, KvError> {
        let key = Annotation::Move.key(GroupId::new(group));
        let mut attempts = Attempts::of(&self.gateway);
        loop {
            let txn = attempts.begin();
            let planned = async {
                if let Some(plan) = Plan::of_row(txn.get(key.clone(), Locking::EXCLUSIVE).await?.as_ref()) {
                    return Ok(Ok(plan));
                }
                // The votes are counted under the note's lock, so that no other move's new voter is among them.
                let plan = Plan::new(&self.shard_of(group).await?.descriptor, from, to);
                if let Ok(plan) = plan {
                    let value = Some(plan.encode().to_string().into());
                    txn.write(vec![KvWrite { key: key.clone(), value }]).await?;
                }
                Ok::<_, KvError>(plan)
            };
            let planned = planned.await;
            if attempts.end(&*txn, planned.clone().map(drop)).await? {
                return planned;
            }
        }
    }

    /// Why a move to a node has to be undone. `answered` is when the node was last heard from.
    async fn obstacle(&self, to: NodeId, answered: &mut Instant) -> Result<Option<String>, KvError> {
        if self.nodes.answers(to).await? {
            *answered = Instant::now();
        } else if answered.elapsed() >= AWAY_MAX {
            return Ok(Some(format!("node {to} does not answer")));
        }
        Ok(self.leaving().await?.contains(&to).then(|| format!("node {to} is being decommissioned")))
    }

    /// Takes the steps of a plan until none is left, and deletes it. Where it was undone here, the reason is answered.
    async fn follow(&self, group: u64, plan: Plan, heir: Option<NodeId>) -> Result<Option<String>, KvError> {
        let mut tries = Tries::within(CATCH_UP_WITHIN);
        let (mut answered, mut hand_overs, mut undone) =
            (Instant::now(), HandOvers::of_move(plan.to, heir), None);
        let mut blocked_since: Option<Instant> = None;
        let ended = loop {
            // The descriptor is read first, so that a step is refused if the members change after the looks below.
            let shard = self.shard_of(group).await?;
            if self.planned(group).await? != Some(plan) {
                return Ok(undone);
            }
            if undone.is_none() {
                undone = self.obstacle(plan.to, &mut answered).await?;
            }
            let step = match undone {
                Some(_) => plan.backward(&shard.descriptor),
                None => plan.forward(&shard.descriptor),
            };
            let Some(step) = step else { break Ok(undone) };
            let watch = async {
                loop {
                    tokio::time::sleep(LOOK_EVERY).await;
                    let is_hindered = undone.is_none()
                        && matches!(self.obstacle(plan.to, &mut answered).await, Ok(Some(_)));
                    if is_hindered || self.planned(group).await.is_ok_and(|now| now != Some(plan)) {
                        return;
                    }
                }
            };
            let changed = tokio::select! {
                biased;
                changed = self.try_change(&shard, step, &mut tries, &mut hand_overs) => changed,
                () = watch => Ok(false),
            };
            match changed {
                Ok(true) => {}
                Ok(false) => {
                    tries.pause(&self.gateway.core, "the members of a shard can't be changed").await?
                }
                // A move for load yields to locks that cannot move. It waits before it gives its copy up.
                Err(KvError::LockNotAvailable) if heir.is_some() && undone.is_none() => {
                    if blocked_since.get_or_insert_with(Instant::now).elapsed() >= MOVE_PATIENCE {
                        undone = Some("the locks of an open transaction cannot move".to_owned());
                    } else {
                        tokio::time::sleep(LOOK_EVERY).await;
                    }
                }
                // A plan that can't be carried out must not stand in the way of the next.
                Err(error) => break Err(error),
            }
        };
        let key = Annotation::Move.key(GroupId::new(group));
        let delete = |stored: Vec<Option<Bytes>>| {
            let is_same = Plan::of_row(stored.first().and_then(Option::as_ref)) == Some(plan);
            Ok(is_same.then(|| KvWrite { key: key.clone(), value: None }).into_iter().collect())
        };
        self.gateway.update(vec![key.clone()], delete).await?;
        ended
    }
}
