//! Splits off empty spans and gives them other members, with few trips to the shard map (docs/decisions/0131).
//!
//! ```text
//!   add all new members -> promote them -> the map, and a hand-over -> remove the old ones -> the map
//! ```
//! Each step is chosen from one descriptor, and the shard takes it only at that descriptor's generation. So any node can
//! go on with a move, and two can make it at once.
//!
//! Invariant: no voter leaves before the map names all voters. Otherwise a search could miss the shard.

use futures::future::BoxFuture;
use meridian_keys::{family, root_row};
use meridian_kv_api::{KvError, Locking, ReadBound, ReadOnlyOptions, ScanRequest};
use meridian_paxos::MemberKind;
use meridian_shard::{Request, Response, ShardDescriptor, ShardError};
use meridian_types::{Gate, GroupId, Key, NodeId, Span};

use crate::admin::ClusterAdmin;
use crate::call::{Failure, Resend, Tries, unexpected};
use crate::membership::{kind_of, unavailable};
use crate::shard_update::ShardUpdate;
use crate::snapshot::Snapshot;
use crate::urgency::Urgency;

/// Many more steps than a move of seven voters takes. Only movers that disagree get so far.
const STEPS_MAX: usize = 100;

/// The bytes of a border beyond those that all keys of its shard have in common.
const BORDER_BYTES: usize = 2;

type Member = (NodeId, MemberKind);

/// Chooses the members of a shard, the leader first; `None` leaves it as it is.
pub type Chooser<'a> = &'a (dyn Fn(&ShardDescriptor) -> Option<Vec<Member>> + Sync);

/// The next change on the way to `target`. Members come before others go.
fn next_change(shard: &ShardDescriptor, target: &[Member]) -> Option<(NodeId, Option<MemberKind>)> {
    let added = target.iter().find(|(node, _)| kind_of(shard, *node).is_none());
    let added = added.map(|(node, _)| (*node, Some(MemberKind::ReadOnly)));
    let promoted = target.iter().find_map(|(node, wanted)| match kind_of(shard, *node)? {
        MemberKind::ReadOnly if *wanted == MemberKind::Voter => Some((*node, Some(*wanted))),
        // A member without data must leave before it can get any.
        MemberKind::Witness | MemberKind::Observer => Some((*node, None)),
        MemberKind::ReadOnly | MemberKind::Voter => None,
    });
    let removed = shard.replicas.iter().find_map(|(node, kind)| {
        let wanted = target.iter().find(|(member, _)| member == node).map(|(_, wanted)| *wanted);
        (wanted != Some(*kind)).then_some((*node, wanted))
    });
    added.or(promoted).or(removed)
}

/// A key just below `key` that tells little more than what `first` and `last` have in common.
fn blurred(key: &Key, first: &[u8], last: &[u8]) -> Key {
    let bytes = key.as_bytes();
    let short = Key::copy_from(&bytes[..(common(first, last) + BORDER_BYTES).min(bytes.len())]);
    short.max(shortest_above(key, first))
}

/// The shortest prefix of `key` that lies above `below`.
pub(crate) fn shortest_above(key: &Key, below: &[u8]) -> Key {
    let bytes = key.as_bytes();
    Key::copy_from(&bytes[..(common(below, bytes) + 1).min(bytes.len())])
}

fn common(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

impl ClusterAdmin {
    /// The shard of a key as its leader has it now.
    ///
    /// # Errors
    /// The shard has no leader.
    pub fn current<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<ShardDescriptor, KvError>> {
        Box::pin(async move { self.ask_leader(key).await.map(|update| update.descriptor().clone()) })
    }

    async fn ask_leader(&self, key: &Key) -> Result<ShardUpdate, KvError> {
        let (core, mut tries) = (&self.gateway.core, Tries::new());
        // A change that changes nothing is answered with the descriptor.
        let make = || Request::ChangeReplica { node: NodeId::new(u32::MAX), kind: None, generation: None };
        loop {
            let answer = core.ask_key(key, &mut tries, Resend::Always, &make).await?;
            let update = ShardUpdate::of_response(answer).pop();
            let update = update.ok_or_else(|| unexpected("ChangeReplica", &"no descriptor"))?;
            core.router.learn(&update);
            if update.descriptor().span.contains(key.as_bytes()) {
                return Ok(update);
            }
            tries.pause(core, "the shard of a key keeps moving").await?;
        }
    }

    /// The first number above `id` that another node may give to a descriptor.
    pub fn own_ids_end(&self, id: u64) -> u64 {
        let own = self.own_ids.lock();
        if own.contains(&id) { own.end } else { id + 1 }
    }

    /// The first or the last key of a span, of whichever member.
    async fn outermost(&self, span: &Span, reverse: bool) -> Result<Option<Key>, KvError> {
        let mut rest = Some(span.clone());
        while let Some(span) = rest {
            let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true };
            let snapshot = Snapshot::new(self.gateway.core.clone(), options);
            let request = ScanRequest { span, reverse, limit: 1, locking: Locking::SHARED };
            let page = crate::read::page(&snapshot, &request).await?;
            if let Some((key, _)) = page.rows.iter().next() {
                return Ok(Some(Key::copy_from(key)));
            }
            rest = page.resume;
        }
        Ok(None)
    }

    /// Whether a span has no key.
    ///
    /// # Errors
    /// One of its shards has no leader.
    pub fn is_empty<'a>(&'a self, span: &'a Span) -> BoxFuture<'a, Result<bool, KvError>> {
        Box::pin(async move { Ok(self.outermost(span, false).await?.is_none()) })
    }

    /// Splits a shard near a row. The shard map is stored in every region, so a key that has a home is cut short.
    ///
    /// # Errors
    /// As for [`ClusterAdmin::split_by_itself`].
    pub fn split_near(&self, key: Key, urgency: Urgency) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            if !self.gateway.core.has_home(&key) {
                return self.split_by_itself(key, urgency).await;
            }
            let span = self.current(&key).await?.span;
            let (Some(first), Some(last)) =
                (self.outermost(&span, false).await?, self.outermost(&span, true).await?)
            else {
                return unavailable("a shard without rows is not split".into());
            };
            // A tenant that fills its shard is split within its directory.
            let is_border = |root: &Key| *root > first || family::of(root.as_bytes()).is_none();
            let root = root_row(key.as_bytes()).ok().filter(is_border).unwrap_or(key);
            self.split_by_itself(blurred(&root, first.as_bytes(), last.as_bytes()), urgency).await
        })
    }

    /// Makes each key the first of a shard. The shard map and the notes that allow merges follow in the background.
    ///
    /// # Errors
    /// A shard has no leader, or transactions are in the way. The borders above stay.
    pub fn split_all(&self, mut keys: Vec<Key>, urgency: Urgency) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            // From the right, so that no split waits for the election of a new group.
            keys.sort_by(|a, b| b.cmp(a));
            for key in &keys {
                self.split_unmapped(key, urgency).await?;
            }
            Ok(())
        })
    }

    async fn split_unmapped(&self, key: &Key, urgency: Urgency) -> Result<(), KvError> {
        let (core, mut tries, mut allocated) = (&self.gateway.core, Tries::new(), None::<GroupId>);
        loop {
            let shard = core.route(key, &mut tries).await?.shard;
            if shard.descriptor.span.start == *key {
                if allocated == Some(shard.group()) {
                    self.gateway.publish_later(Vec::from_iter(ShardUpdate::of_cached(&shard)), allocated);
                } else if self.ask_leader(key).await?.descriptor().span.start != *key {
                    // A merge has removed the cached border.
                    tries.pause(core, "a shard can't be split").await?;
                    continue;
                }
                return Ok(());
            }
            let new_group = match allocated {
                Some(group) => group,
                None => self.new_group().await?,
            };
            allocated = Some(new_group);
            let (generation, is_lean) = (Some(shard.descriptor.generation), core.is_open(Gate::Replication3));
            let make = || Request::Split { at: key.clone(), new_group, generation, is_lean };
            match core.ask_when_quiet(&shard, urgency, &mut tries, Resend::IfRefused, &make).await {
                Ok(response @ Response::Split { .. }) => {
                    let halves = ShardUpdate::of_response(response);
                    core.router.learn_all(&halves);
                    self.gateway.publish_later(halves, allocated);
                    return Ok(());
                }
                Ok(other) => return Err(unexpected("Split", &other)),
                Err(Failure::Refused(ShardError::WouldBlock)) => {
                    return unavailable("an open transaction keeps new storage from being split off".into());
                }
                Err(Failure::Refused(error @ ShardError::Outdated { .. })) => {
                    core.router.learn_all(ShardUpdate::of_refusal(&error).as_slice());
                }
                Err(Failure::Unanswered | Failure::Moved | Failure::Refused(ShardError::OutcomeUnknown)) => {}
                Err(failure) => return Err(failure.into()),
            }
            tries.pause(core, "a shard can't be split").await?;
        }
    }

    /// Gives the shard of `key` the members that `choose` wants. It copies without a limit on the rate, so the shard
    /// should be empty.
    ///
    /// # Errors
    /// The shard or the shard map has no leader, a new member does not catch up, or no majority would be left.
    pub fn resettle<'a>(&'a self, key: &'a Key, choose: Chooser<'a>) -> BoxFuture<'a, Result<(), KvError>> {
        Box::pin(async move {
            let (core, mut tries) = (&self.gateway.core, Tries::new());
            let mut known = self.ask_leader(key).await?;
            let (mut mapped, mut leader) = (Vec::<Member>::new(), None);
            for steps in 0..STEPS_MAX {
                let shard = known.descriptor().clone();
                let next = choose(&shard)
                    .and_then(|target| Some((next_change(&shard, &target)?, target.first()?.0)));
                let Some(((node, kind), first)) = next else {
                    if steps > 0 {
                        self.gateway.publish_later(vec![known], None);
                    }
                    return Ok(());
                };
                if kind_of(&shard, node).is_some_and(MemberKind::votes) {
                    let is_mapped =
                        shard.replicas.iter().all(|member| !member.1.votes() || mapped.contains(member));
                    let is_due = leader != Some(first) && kind_of(&shard, first) == Some(MemberKind::Voter);
                    let publish = async {
                        if is_mapped { Ok(()) } else { self.gateway.publish_together(known.clone()).await }
                    };
                    let hand_over = async { if is_due { self.hand_over(key, first).await } else { Ok(()) } };
                    let majority = self.check_quorum(&shard, node, kind.is_some_and(MemberKind::votes));
                    futures::try_join!(publish, hand_over, majority)?;
                    if is_due {
                        leader = Some(first);
                    }
                    if !is_mapped {
                        mapped.clone_from(&shard.replicas);
                    }
                }
                let make = || Request::ChangeReplica { node, kind, generation: Some(shard.generation) };
                let update = match core.ask_key(key, &mut tries, Resend::Always, &make).await {
                    Ok(response) => ShardUpdate::of_response(response).pop(),
                    Err(Failure::Refused(error @ ShardError::Outdated { .. })) => {
                        ShardUpdate::of_refusal(&error)
                    }
                    // The leader would lose its own vote, or has changed meanwhile.
                    Err(Failure::Refused(ShardError::UnsoundChange | ShardError::OutcomeUnknown)) => {
                        leader = None;
                        tries.pause(core, "the members of a shard can't be changed").await?;
                        None
                    }
                    Err(failure) => return Err(failure.into()),
                };
                core.router.learn_all(update.as_slice());
                known = match update.filter(|update| update.descriptor().span.contains(key.as_bytes())) {
                    Some(update) => update,
                    None => self.ask_leader(key).await?,
                };
            }
            unavailable("the members of a new shard keep changing".into())
        })
    }

    /// A shard that has moved meanwhile is left alone.
    async fn hand_over(&self, key: &Key, to: NodeId) -> Result<(), KvError> {
        let (core, mut tries) = (&self.gateway.core, Tries::new());
        let shard = core.route(key, &mut tries).await?.shard;
        let make = || Request::TransferLeader { to };
        match core.ask_when_quiet(&shard, Urgency::commanded(), &mut tries, Resend::Always, &make).await {
            Ok(_) => shard.set_leader(to),
            Err(Failure::Moved) => {}
            Err(failure) => return Err(failure.into()),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use MemberKind::{ReadOnly, Voter, Witness};

    use super::*;

    #[test]
    fn members_come_before_others_go() {
        let members = |list: &[(u32, MemberKind)]| -> Vec<Member> {
            list.iter().map(|(node, kind)| (NodeId::new(*node), *kind)).collect()
        };
        let replicas = members(&[(1, Voter), (2, Voter), (3, Witness), (9, ReadOnly)]);
        let mut shard = ShardDescriptor { group: GroupId::new(2), span: Span::ALL, generation: 1, replicas };
        let target = members(&[(2, Voter), (5, Voter), (8, Voter), (1, ReadOnly)]);
        while let Some((node, kind)) = next_change(&shard, &target) {
            shard.replicas.retain(|(member, _)| *member != node);
            shard.replicas.extend(kind.map(|kind| (node, kind)));
            assert!(crate::membership::votes(&shard) >= 3);
        }
        assert!(shard.replicas.len() == 4 && target.iter().all(|member| shard.replicas.contains(member)));
    }

    #[test]
    fn a_border_tells_little_of_its_row() {
        let border = |key: &str, first: &str, last: &str| {
            blurred(&Key::copy_from(key.as_bytes()), first.as_bytes(), last.as_bytes()).into_bytes()
        };
        assert_eq!(border("t/miller@example", "t/adams", "t/young"), "t/mi");
        assert_eq!(border("t/adler@example", "t/adams", "t/young"), "t/adl");
    }
}
