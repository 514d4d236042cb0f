//! Merging two neighbours, and the annotations that say which borders may go (docs/decisions/0055).
//!
//! ```text
//!   the right shard's replicas move to the left one's nodes
//!   Seal at the right shard's leader                     from here on that leader asks for the rest, by `recovery`
//!   Absorb at the left shard's leader                    the truth changes here
//!   the merged shard into the shard map, or Unseal       a crash before this is made good by `repair`
//! ```
//! A border that the cluster has made by itself has a note under the group that begins there. All others were asked for,
//! and stay until somebody asks for the merge.

use std::time::Duration;

use futures::future::BoxFuture;
use meridian_kv_api::{Geography, KvError, ReplicaChange};
use meridian_paxos::MemberKind;
use meridian_shard::{Request, Response, ShardDescriptor, ShardError};
use meridian_types::{GroupId, Key, Span};

use crate::admin::ClusterAdmin;
use crate::annotations;
use crate::annotations::Annotation;
use crate::call::{Failure, Resend, Tries, unexpected};
use crate::gateway::Gateway;
use crate::membership::{kind_of, refused, unavailable, votes};
use crate::meta::ROOT_GROUP;
use crate::router::Shard;
use crate::shard_update::ShardUpdate;
use crate::urgency::Urgency;

/// A merge that was refused so often is given up. Each attempt holds up the right shard's clients.
const ATTEMPTS_MAX: u32 = 3;

/// How often the caller looks whether the left shard has decided.
const LOOK_EVERY: Duration = Duration::from_millis(10);

impl Gateway {
    /// Has the left neighbour of a sealed shard decide, and tells the shard map and the sealed shard.
    pub(crate) async fn decide_merge(
        &self,
        right: &ShardDescriptor,
        left_generation: u64,
        gives_up: bool,
    ) -> Result<(), KvError> {
        let (core, mut tries) = (&self.core, Tries::new());
        let make = || Request::Absorb { right: right.clone(), left_generation, gives_up };
        let answer = loop {
            let left = core.route_before(Some(&right.span.start), &mut tries).await?.shard;
            match core.ask(&left, &mut tries, Resend::Always, &make).await {
                Err(Failure::Moved) => {
                    tries.pause(core, "the neighbour of a sealed shard keeps moving").await?
                }
                answer => break answer?,
            }
        };
        let Response::Merge { is_absorbed, .. } = answer else { return Err(unexpected("Absorb", &answer)) };
        let mut updates = ShardUpdate::of_response(answer);
        if !is_absorbed {
            let (shard, make) = (Shard::new(right.clone(), None), || Request::Unseal { left_generation });
            updates
                .extend(ShardUpdate::of_response(core.ask(&shard, &mut tries, Resend::Always, &make).await?));
        }
        core.router.learn_all(&updates);
        self.publish(&updates).await
    }
}

impl ClusterAdmin {
    /// Merges the shard that begins at `key` into the one before it. No error where none begins there.
    pub fn merge<'a>(&'a self, key: &'a Key, urgency: Urgency) -> BoxFuture<'a, Result<(), KvError>> {
        Box::pin(async move {
            let (core, mut tries) = (&self.gateway.core, Tries::new());
            let (mut attempts, mut sealed) = (0, None);
            loop {
                let right = self.gateway.mapped_shard(key, &mut tries).await?;
                if let Some(group) = sealed.filter(|group| *group != right.group()) {
                    return annotations::forget(&self.gateway, group).await;
                }
                if right.descriptor.span.start != *key {
                    return Ok(());
                }
                let before = core.route_before(Some(key), &mut tries).await?;
                let left =
                    self.gateway.mapped_shard(&before.span.start, &mut tries).await?.descriptor.clone();
                if left.span.end.as_ref() != Some(key) {
                    tries.pause(core, "the shard before a key keeps moving").await?;
                    continue;
                }
                self.check_mergeable(&left, &right.descriptor)?;
                if left.replicas != right.descriptor.replicas {
                    match self.align(&right.descriptor, &left).await {
                        // A refusal means that the shard has changed since it was read.
                        Ok(()) | Err(KvError::Refused { .. }) => {}
                        Err(error) => return Err(error),
                    }
                    tries.pause(core, "the members of two shards keep changing").await?;
                    continue;
                }
                if attempts == ATTEMPTS_MAX {
                    let (left, right) = (left.group, right.group());
                    return unavailable(format!(
                        "shards {left} and {right} can't be merged now: a replica lags, or a load is recent"
                    ));
                }
                let generation = right.descriptor.generation;
                let make = || Request::Seal { left: left.clone(), generation };
                match core.ask_when_quiet(&right, urgency, &mut tries, Resend::Always, &make).await {
                    Ok(_) => {
                        (attempts, sealed) = (attempts + 1, Some(right.group()));
                        self.await_decision(&right.descriptor).await?;
                    }
                    Err(Failure::Refused(error @ ShardError::Outdated { .. })) => {
                        core.router.learn_all(ShardUpdate::of_refusal(&error).as_slice());
                        tries.pause(core, "two shards can't be merged").await?;
                    }
                    Err(Failure::Moved) => tries.pause(core, "two shards can't be merged").await?,
                    Err(failure) => return Err(failure.into()),
                }
            }
        })
    }

    fn check_mergeable(&self, left: &ShardDescriptor, right: &ShardDescriptor) -> Result<(), KvError> {
        if left.group == ROOT_GROUP {
            return refused("the shard of the shard map takes in no other".into());
        }
        let core = &self.gateway.core;
        for (node, _) in left.replicas.iter().filter(|(node, _)| kind_of(right, *node).is_none()) {
            if core.region_of(*node).is_some_and(|region| !core.tolerates(&right.span, &region)) {
                return refused(format!(
                    "node {node} lies outside the super region of shard {}",
                    right.group
                ));
            }
        }
        for shard in [left, right] {
            if let Some((_, kind)) = shard.replicas.iter().find(|(_, kind)| !kind.holds_data()) {
                return refused(format!("shard {} has a {}: remove it first", shard.group, kind.name()));
            }
        }
        // A node that is away may return, so the lasting reasons come first.
        for shard in [left, right] {
            for (node, _) in &shard.replicas {
                if *node != core.node && !core.client.is_live(*node) {
                    return unavailable(format!(
                        "node {node}, which has a replica of shard {}, is away",
                        shard.group
                    ));
                }
            }
        }
        Ok(())
    }

    /// Gives a shard the members of another. Voters come before others go, so that it never has fewer than either.
    async fn align(&self, shard: &ShardDescriptor, like: &ShardDescriptor) -> Result<(), KvError> {
        let group = shard.group.get();

        for (node, kind) in &like.replicas {
            if kind_of(shard, *node).is_none() {
                self.change_replica_of(group, *node, ReplicaChange::Add).await?;
            }
            if *kind == MemberKind::Voter && kind_of(shard, *node) != Some(MemberKind::Voter) {
                self.change_replica_of(group, *node, ReplicaChange::Promote).await?;
            }
        }
        for (node, kind) in &shard.replicas {
            match kind_of(like, *node) {
                None => self.change(group, (*node, None), votes(like)).await?,
                Some(MemberKind::ReadOnly) if *kind == MemberKind::Voter => {
                    self.change(group, (*node, Some(MemberKind::ReadOnly)), votes(like)).await?;
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Waits until the map has something newer for the keys of a sealed shard: the merged shard, or the unsealed one.
    async fn await_decision(&self, right: &ShardDescriptor) -> Result<(), KvError> {
        let (core, mut tries) = (&self.gateway.core, Tries::new());
        while !core.is_outdated(right, &mut tries).await? {
            tokio::time::sleep(LOOK_EVERY).await;
            // Whoever has heard the decision may have died before it wrote the map.
            core.repair(crate::meta::Wanted::Key(&right.span.start), right).await;
            tries.pause(core, "a merge is not decided yet; it goes on by itself").await?;
        }
        Ok(())
    }

    /// Splits a shard, and notes that nobody has asked for the border.
    ///
    /// # Errors
    /// [`KvError::Unavailable`] where the shard or the shard map does not answer in time.
    pub fn split_by_itself(&self, key: Key, urgency: Urgency) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            let mut noted = None;
            let group = async {
                let group = self.new_group().await?;
                annotations::put(&self.gateway, Annotation::Automatic, group, &true.into()).await?;
                noted = Some(group);
                Ok(group)
            };
            let split = self.gateway.split_at(key.clone(), urgency, group).await;
            // A refused split is tried again every few seconds, each time with a new group.
            if let Some(group) = noted.filter(|_| split != Ok(None))
                && self.current(&key).await.is_ok_and(|shard| shard.group != group)
            {
                annotations::remove(&self.gateway, Annotation::Automatic, group).await?;
            }
            split.map(drop)
        })
    }

    /// Splits a shard for a user. The border stays, also where the cluster had made it before.
    pub(crate) async fn split_for_good(&self, key: Key) -> Result<(), KvError> {
        match self.gateway.split_at(key, Urgency::commanded(), self.new_group()).await? {
            Some(existing) => annotations::remove(&self.gateway, Annotation::Automatic, existing).await,
            None => Ok(()),
        }
    }

    /// The borders within a span that users have asked for.
    pub(crate) async fn lasting_borders(&self, span: Span) -> Result<Vec<Key>, KvError> {
        let (mut borders, mut next) = (Vec::new(), Some(span.start.clone()));
        while let Some(key) = next.filter(|key| span.contains(key.as_bytes())) {
            let shard = self.gateway.mapped_shard(&key, &mut Tries::new()).await?;
            if shard.descriptor.span.start == key && !self.is_automatic(shard.group()).await? {
                borders.push(key);
            }
            next = shard.descriptor.span.end.clone();
        }
        Ok(borders)
    }

    /// True when the cluster has made the border at which a group begins by itself, and no user has asked for it since.
    ///
    /// # Errors
    /// The system shard can't be read.
    pub fn is_automatic(&self, group: GroupId) -> BoxFuture<'_, Result<bool, KvError>> {
        Box::pin(
            async move { Ok(annotations::get(&self.gateway, Annotation::Automatic, group).await?.is_some()) },
        )
    }
}
