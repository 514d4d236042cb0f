//! Bringing back shards that have lost a majority for good: `meridian node recover` (docs/decisions/0057).
//!
//! ```text
//!   what the other nodes hold --> a plan, in words
//!   Survive at one voter of each such shard --> all shards into the map --> the lost nodes leave every shard --> marked
//!   later, by the placer: voters are added as soon as there are nodes for them
//! ```
//! The plan needs no shard map, which may be among the shards without a majority. Each step bears being done twice, so an
//! interrupted recovery is asked for again.

mod give_up;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, try_join, try_join_all};
use meridian_keys::{Counter, Pretty, SystemKey, system_span};
use meridian_kv_api::{KvError, KvWrite, ReplicaChange};
use meridian_paxos::{MemberKind, Membership};
use meridian_shard::{ReplicaStatus, Request, ShardDescriptor};
use meridian_types::{GroupId, Key, NodeId, Slot, Span, Timestamp};

use crate::admin::{ClusterAdmin, decode_counter};
use crate::annotations::Annotation;
use crate::call::Tries;
use crate::departure::destination;
use crate::membership::unavailable;
use crate::meta::ROOT_GROUP;
use crate::shard_update::ShardUpdate;
use crate::{annotations, nodes};

/// The lost nodes may have given out generations and groups that no survivor has heard of. Both go on so much further.
const LEAP: u64 = 10_000;

/// How long a survivor may take to learn what the others have, and to be elected.
const ELECTED_WITHIN: Duration = Duration::from_secs(60);

/// How long the other shards wait for the system shard to record the cut. A sealed one needs its neighbour first.
const CUT_WITHIN: Duration = Duration::from_secs(20);

/// What a recovered shard is brought back to.
pub const VOTERS: usize = 3;

type Replicas = Vec<(NodeId, ReplicaStatus)>;

/// A shard without a majority, and the voter from which it goes on.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Rescue {
    shard: ShardDescriptor,
    voter: NodeId,
    /// The most that any survivor knows as chosen.
    committed: Slot,
    /// The survivors have every commit up to here; zero where they do not know.
    complete: Timestamp,
}

/// What a recovery does.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Plan {
    rescues: Vec<Rescue>,
    /// Keys that no surviving voter can serve.
    gone: Vec<Span>,
}

/// The newest descriptor of each group that still lives, in the order of keys.
fn newest(replicas: &Replicas) -> Vec<&ShardDescriptor> {
    let mut by_group: BTreeMap<GroupId, &ShardDescriptor> = BTreeMap::new();
    for descriptor in replicas.iter().map(|(_, status)| &status.descriptor) {
        let known = by_group.entry(descriptor.group).or_insert(descriptor);
        if descriptor.generation > known.generation {
            *known = descriptor;
        }
    }
    let mut all: Vec<&ShardDescriptor> = by_group.into_values().collect();
    all.sort_by(|a, b| (&a.span.start, b.generation).cmp(&(&b.span.start, a.generation)));
    // A group whose first key a newer shard has was absorbed.
    all.dedup_by(|next, kept| {
        kept.span.contains(next.span.start.as_bytes()) && kept.generation > next.generation
    });
    all
}

fn plan(replicas: &Replicas, lost: &[NodeId]) -> Plan {
    let shards = newest(replicas);
    let (mut plan, mut covered) = (Plan::default(), Some(Key::MIN));
    for (at, shard) in shards.iter().enumerate() {
        let members = Membership::new(shard.replicas.iter().copied());
        if !members.has_quorum(|node| !lost.contains(&node)) {
            let here = || replicas.iter().filter(|(_, status)| status.descriptor.group == shard.group);
            // An odd replica still accepts entries, but refuses to survive.
            let voter = here()
                .filter(|(node, _)| members.is_voter(*node))
                .max_by_key(|(_, status)| (!status.is_distrusted, status.committed));
            // Its survivors have missed a split, and would serve keys that another shard has.
            let is_behind = shards.get(at + 1).is_some_and(|next| next.span.overlaps(&shard.span));
            let Some((voter, _)) = voter.filter(|_| !is_behind) else { continue };
            plan.rescues.push(Rescue {
                shard: (*shard).clone(),
                voter: *voter,
                committed: here().map(|(_, status)| status.committed).max().unwrap_or_default(),
                complete: here().map(|(_, status)| status.safe_time).max().unwrap_or_default(),
            });
        }
        if let Some(from) = covered.take().filter(|from| *from < shard.span.start) {
            plan.gone.push(Span::new(from, Some(shard.span.start.clone())));
        }
        covered.clone_from(&shard.span.end);
    }
    plan.gone.extend(covered.map(|from| Span::new(from, None)));
    plan
}

fn keys(span: &Span) -> String {
    let end = span.end.as_ref().map_or("the end".to_owned(), |end| Pretty(end.as_bytes()).to_string());
    let start = if span.start == Key::MIN {
        "the start".to_owned()
    } else {
        Pretty(span.start.as_bytes()).to_string()
    };
    format!("keys from {start} to {end}")
}

impl Plan {
    fn check_map(&self) -> Result<(), KvError> {
        if self.gone.iter().any(|span| span.start == Key::MIN) {
            return unavailable(
                "no voter of the shard map is left: restore a backup into a new cluster".into(),
            );
        }
        Ok(())
    }

    fn words(&self, now: Timestamp) -> Vec<String> {
        let rescue = |Rescue { shard, voter, complete, .. }: &Rescue| {
            let loss = match *complete {
                at if at.min(now) == Timestamp::ZERO => "its last commits may be lost".to_owned(),
                at => format!(
                    "commits of the last {} s may be lost",
                    now.since(at).as_nanos().div_ceil(1_000_000_000)
                ),
            };
            format!("shard {}, {}: goes on from node {voter}; {loss}", shard.group, keys(&shard.span))
        };
        let gone =
            |span: &Span| format!("{}: no voter is left that has them; they stay out of reach", keys(span));
        self.rescues.iter().map(rescue).chain(self.gone.iter().map(gone)).collect()
    }
}

impl ClusterAdmin {
    /// Says what it costs to go on without `lost`, a line for each loss; with `is_confirmed` it also does so.
    ///
    /// # Errors
    /// [`KvError::Unavailable`] where one of `lost` answers, another node does not, no shard needs it, or the shard map is
    /// beyond help. Nothing is changed then.
    pub fn recover_from<'a>(
        &'a self,
        lost: &'a [NodeId],
        is_confirmed: bool,
    ) -> BoxFuture<'a, Result<Vec<String>, KvError>> {
        Box::pin(async move {
            let plan = self.checked_plan(lost).await?;
            let is_unfinished = async || {
                Ok::<_, KvError>(
                    annotations::get(&self.gateway, Annotation::Recovered, ROOT_GROUP).await?.is_some(),
                )
            };
            if plan.rescues.is_empty() && !is_unfinished().await? {
                let mut lines = plan.words(Timestamp::ZERO);
                lines.push(
                "no shard can be brought back this way; `meridian node decommission` replaces a dead node"
                    .into(),
            );
                if !plan.gone.is_empty() {
                    lines.push(
                        "with --give-up, the cluster goes on without the rows that are out of reach".into(),
                    );
                }
                return unavailable(lines.join("\n"));
            }
            let words = plan.words(self.latest_if_sure());
            if is_confirmed {
                self.carry_out(&plan, lost).await?;
            }
            Ok(words)
        })
    }

    /// True if some shard has no majority without `lost`. It needs no clock.
    ///
    /// # Errors
    /// As for [`ClusterAdmin::recover_from`].
    pub fn needs_recovery<'a>(&'a self, lost: &'a [NodeId]) -> BoxFuture<'a, Result<bool, KvError>> {
        Box::pin(async move { Ok(!self.checked_plan(lost).await?.rescues.is_empty()) })
    }

    /// Zero without a time, since the cluster's keepers may be among the lost nodes.
    fn latest_if_sure(&self) -> Timestamp {
        self.gateway.core.now().map_or(Timestamp::ZERO, |now| now.latest())
    }

    async fn checked_plan(&self, lost: &[NodeId]) -> Result<Plan, KvError> {
        let plan = plan(&self.survivors(lost).await?, lost);
        let known = self.nodes.nodes().await?;
        if let Some(node) = lost.iter().find(|node| known.iter().all(|info| info.node != **node)) {
            return unavailable(format!("there is no node {node}"));
        }
        plan.check_map()?;
        Ok(plan)
    }

    /// The replicas on all other nodes. A node that is left out could have more than those that go on.
    async fn survivors(&self, lost: &[NodeId]) -> Result<Replicas, KvError> {
        let nodes = self.nodes.nodes().await?;
        let mut replicas = Vec::new();
        for info in &nodes {
            match (lost.contains(&info.node), info.is_live) {
                (true, true) => return unavailable(format!("node {} is not lost: it answers", info.node)),
                (false, false) => {
                    return unavailable(format!(
                        "node {} does not answer: start it, or name it as lost",
                        info.node
                    ));
                }
                (true, false) => {}
                (false, true) => {
                    replicas.extend(
                        self.nodes.replicas(info.node).await?.into_iter().map(|status| (info.node, status)),
                    );
                }
            }
        }
        Ok(replicas)
    }

    async fn carry_out(&self, plan: &Plan, lost: &[NodeId]) -> Result<(), KvError> {
        let cut = plan.rescues.iter().map(|rescue| rescue.complete).min();
        let record_cut = || async {
            match cut {
                Some(cut) => self.gateway.cut_history(cut).await,
                None => Ok(()),
            }
        };
        let (system, others): (Vec<&Rescue>, Vec<&Rescue>) =
            plan.rescues.iter().partition(|rescue| rescue.shard.span.overlaps(&system_span()));
        // Followers must find the cut before they can read a shard that has lost commits.
        let cut_and_revive = async {
            let is_recorded = matches!(tokio::time::timeout(CUT_WITHIN, record_cut()).await, Ok(Ok(())));
            // All at once: a sealed shard needs the shard map and its neighbour before it goes on.
            try_join_all(others.into_iter().map(|rescue| self.revive(rescue, lost))).await?;
            Ok::<bool, KvError>(is_recorded)
        };
        let revive_system = try_join_all(system.into_iter().map(|rescue| self.revive(rescue, lost)));
        let (_, is_recorded) = try_join(revive_system, cut_and_revive).await?;
        let replicas = self.survivors(lost).await?;
        let shards = newest(&replicas);
        for shard in &shards {
            let (_, status) =
                replicas.iter().find(|(_, status)| status.descriptor == **shard).expect("it came from there");
            self.gateway.publish(&[ShardUpdate::of_replica(status.clone())]).await?;
        }
        if !is_recorded {
            record_cut().await?;
        }
        annotations::put(&self.gateway, Annotation::Recovered, ROOT_GROUP, &true.into()).await?;
        if plan.rescues.iter().any(|rescue| rescue.shard.group == ROOT_GROUP) {
            self.skip_groups().await?;
        }
        let is_gone =
            |shard: &ShardDescriptor| plan.gone.iter().any(|span| span.contains(shard.span.start.as_bytes()));
        for shard in shards.into_iter().filter(|shard| !is_gone(shard)) {
            let mut leaving: Vec<_> = shard.replicas.iter().filter(|(node, _)| lost.contains(node)).collect();
            // Witnesses go first, since they may never be as many as a quorum.
            leaving.sort_by_key(|(_, kind)| kind.holds_data());
            for (node, _) in leaving {
                self.change_replica_of(shard.group.get(), *node, ReplicaChange::Remove).await?;
            }
        }
        for node in lost {
            nodes::mark(&self.gateway, *node).await?;
        }
        Ok(())
    }

    /// Has one voter lead with the members that are left.
    async fn revive(&self, rescue: &Rescue, lost: &[NodeId]) -> Result<(), KvError> {
        let (core, group, mut tries) =
            (&self.gateway.core, rescue.shard.group, Tries::within(ELECTED_WITHIN));
        // An election hears voting members only. A read-only replica that knows more tells them by itself within a lease.
        let has_all =
            |status: &ReplicaStatus| status.descriptor.group == group && status.committed >= rescue.committed;
        while !self.nodes.replicas(rescue.voter).await?.iter().any(has_all) {
            tokio::time::sleep(crate::limits::READ_MAP_EVERY).await;
            tries.pause(core, "a surviving voter does not learn what a read-only replica has").await?;
        }
        let request = Request::Survive { lost: lost.to_vec(), generation: rescue.shard.generation + LEAP };
        while core.call_patiently(rescue.voter, group, request.clone()).await.is_err() {
            tokio::time::sleep(crate::limits::OVERLOAD_PAUSE).await;
            tries.pause(core, "a surviving voter is not elected").await?;
        }
        Ok(())
    }

    async fn skip_groups(&self) -> Result<(), KvError> {
        let key = SystemKey::Counter(Counter::Group).encode();
        let change = |stored: Vec<Option<Bytes>>| {
            let next = decode_counter(stored.first().and_then(Option::as_ref), Counter::Group)? + LEAP;
            Ok(vec![KvWrite { key: key.clone(), value: Some(Bytes::copy_from_slice(&next.to_be_bytes())) }])
        };
        self.gateway.update(vec![key.clone()], change).await
    }

    /// True from a recovery until [`ClusterAdmin::restore_voters`] has given all shards their voters.
    ///
    /// # Errors
    /// The system shard can't be read.
    pub fn is_recovering(&self) -> BoxFuture<'_, Result<bool, KvError>> {
        Box::pin(async move {
            Ok(annotations::get(&self.gateway, Annotation::Recovered, ROOT_GROUP).await?.is_some())
        })
    }

    /// After a recovery, gives shards with fewer than [`VOTERS`] voters more of them, as far as there are nodes
    /// in their super regions.
    ///
    /// # Errors
    /// A shard, or the shard map, does not answer in time.
    pub fn restore_voters(&self) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            if !self.is_recovering().await? {
                return Ok(());
            }
            let (nodes, mut shards) = (self.nodes.nodes().await?, self.whole_map().await?);
            let mut loads: BTreeMap<NodeId, usize> = BTreeMap::new();
            shards
                .iter()
                .flat_map(|shard| &shard.replicas)
                .for_each(|(node, _)| *loads.entry(*node).or_default() += 1);
            // Those that still name a lost node are out of reach.
            shards.retain(|shard| {
                shard.replicas.iter().all(|(node, _)| nodes.iter().any(|info| info.node == *node))
            });
            let (mut is_done, leaving) = (true, self.leaving().await?);
            for mut shard in shards {
                let mut allowed = self.allowed_for(&shard, &nodes);
                allowed.retain(|info| !leaving.contains(&info.node));
                shard.replicas.retain(|(_, kind)| *kind != MemberKind::ReadOnly);
                while shard.replicas.iter().filter(|(_, kind)| kind.votes()).count() < VOTERS {
                    let Some(to) = destination(&shard, shard.replicas[0].0, &allowed, &loads) else {
                        is_done = false;
                        break;
                    };
                    self.change_replica_of(shard.group.get(), to, ReplicaChange::Add).await?;
                    self.change_replica_of(shard.group.get(), to, ReplicaChange::Promote).await?;
                    shard.replicas.push((to, MemberKind::Voter));
                    *loads.entry(to).or_default() += 1;
                }
            }
            if is_done {
                annotations::remove(&self.gateway, Annotation::Recovered, ROOT_GROUP).await
            } else {
                Ok(())
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::Ballot;

    use super::*;

    fn span(start: &str, end: &str) -> Span {
        Span::new(Key::copy_from(start.as_bytes()), (!end.is_empty()).then(|| Key::copy_from(end.as_bytes())))
    }

    /// A replica on `node`, of a group with a generation, keys and voters, that knows so many slots as chosen.
    fn replica(
        node: u32,
        (group, generation): (u64, u64),
        span: Span,
        voters: &[u32],
        committed: u64,
    ) -> (NodeId, ReplicaStatus) {
        let replicas = voters.iter().map(|node| (NodeId::new(*node), MemberKind::Voter)).collect();
        let status = ReplicaStatus {
            descriptor: ShardDescriptor { group: GroupId::new(group), span, generation, replicas },
            leader: None,
            is_leader: false,
            lease_end: None,
            ballot: Ballot::ZERO,
            committed: Slot::new(committed),
            applied: Slot::new(committed),
            safe_time: Timestamp::ZERO,
            prepared: 0,
            lock_holders: 0,
            lock_waiters: 0,
            is_distrusted: false,
            bytes: 0,
            work: Default::default(),
        };
        (NodeId::new(node), status)
    }

    #[test]
    fn the_plan_prefers_a_sound_voter_to_an_odd_one_that_knows_more() {
        let mut replicas: Vec<_> = [(1, 40), (2, 44)]
            .map(|(node, slot)| replica(node, (1, 1), Span::ALL, &[1, 2, 7, 8, 9], slot))
            .into();
        replicas[1].1.is_distrusted = true;
        assert_eq!(plan(&replicas, &[7, 8, 9].map(NodeId::new)).rescues[0].voter, NodeId::new(1));
    }

    #[test]
    fn the_plan_names_the_voter_that_knows_most_and_the_keys_that_nobody_has() {
        let replicas = vec![
            // It has a majority.
            replica(1, (1, 1), span("", "b"), &[1, 2, 7], 5),
            replica(1, (2, 3), span("b", "d"), &[1, 2, 7, 8, 9], 40),
            replica(2, (2, 3), span("b", "d"), &[1, 2, 7, 8, 9], 44),
            // It was absorbed by group 2.
            replica(3, (3, 2), span("c", "d"), &[3, 7, 8], 9),
            // Node 3 was removed and does not know, so that no voter is left.
            replica(3, (4, 1), span("d", "f"), &[3, 7, 8], 9),
            replica(4, (4, 2), span("d", "f"), &[7, 8], 10),
            // Node 1 has missed the split that made group 6.
            replica(1, (5, 1), span("f", "k"), &[1, 7, 8], 3),
            replica(2, (6, 4), span("h", "k"), &[2, 7, 8], 3),
        ];
        let plan = plan(&replicas, &[7, 8, 9].map(NodeId::new));
        let rescues: Vec<_> = plan.rescues.iter().map(|r| (r.shard.group.get(), r.voter.get())).collect();
        assert_eq!(rescues, [(2, 2), (6, 2)]);
        assert_eq!(plan.gone, [span("d", "h"), span("k", "")]);
    }
}
