//! Splitting a shard at a key.
//!
//! ```text
//!   the shard as it is, into the map where that is older (M2 in `membership`)
//!   id for the new group (a transaction on its counter)
//!   Split at the shard's leader                          the truth changes here
//!   both halves into the shard map (a transaction)       a crash before this is made good by `repair`
//! ```

use std::sync::Arc;

use meridian_keys::{SystemKey, meta_span};
use meridian_kv_api::{KvError, check_sizes};
use meridian_shard::{Request, Response, ShardError};
use meridian_types::{Gate, GroupId, Key};

use crate::call::{Failure, Resend, Tries, unexpected};
use crate::gateway::Gateway;
use crate::router::Shard;
use crate::shard_update::ShardUpdate;
use crate::urgency::Urgency;

impl Gateway {
    /// Makes `key` the first key of a shard. Where it was so already, returns that shard's group. `new_group` is called once,
    /// if at all.
    pub(crate) async fn split_at(
        &self,
        key: Key,
        urgency: Urgency,
        new_group: impl Future<Output = Result<GroupId, KvError>>,
    ) -> Result<Option<GroupId>, KvError> {
        if meta_span().end.is_none_or(|end| key < end) {
            // Lookups start at the root shard, which must hold all of the map.
            return Err(KvError::Unavailable { detail: "the shard map itself can't be split".into() });
        }
        // A border that the map cannot store would keep both halves from ever changing again.
        check_sizes(SystemKey::Meta { end: Some(key.clone()) }.encode().as_bytes(), &[])?;
        let mut tries = Tries::new();
        let shard = self.mapped_shard(&key, &mut tries).await?;
        if shard.descriptor.span.start == key {
            return Ok(Some(shard.group()));
        }
        let new_group = new_group.await?;
        loop {
            let shard = self.mapped_shard(&key, &mut tries).await?;
            if shard.descriptor.span.start == key {
                return Ok(Some(shard.group()).filter(|group| *group != new_group));
            }
            let generation = Some(shard.descriptor.generation);
            let is_lean = self.core.is_open(Gate::Replication3);
            let make = || Request::Split { at: key.clone(), new_group, generation, is_lean };
            match self.core.ask_when_quiet(&shard, urgency, &mut tries, Resend::IfRefused, &make).await {
                Ok(response @ Response::Split { .. }) => {
                    let halves = ShardUpdate::of_response(response);
                    self.core.router.learn_all(&halves);
                    return self.publish(&halves).await.map(|()| None);
                }
                Ok(other) => return Err(unexpected("Split", &other)),
                Err(Failure::Refused(ShardError::WouldBlock)) => {
                    let detail = "a large transaction, or a long one, has locks behind the key: the shard can be split when it has ended";
                    return Err(KvError::Unavailable { detail: detail.into() });
                }
                Err(Failure::Refused(error @ ShardError::Outdated { .. })) => {
                    if let Some(update) = ShardUpdate::of_refusal(&error) {
                        self.core.router.learn(&update);
                    }
                    tries.pause(&self.core, "a shard can't be split").await?;
                }
                // Asking again is safe: once split, the shard does not hold the key any more and says so.
                Err(Failure::Unanswered | Failure::Moved | Failure::Refused(ShardError::OutcomeUnknown)) => {
                    tries.pause(&self.core, "a shard can't be split").await?;
                }
                Err(failure) => return Err(failure.into()),
            }
        }
    }

    /// The shard of a key, once the map has it as it is cached.
    pub(crate) async fn mapped_shard(&self, key: &Key, tries: &mut Tries) -> Result<Arc<Shard>, KvError> {
        loop {
            let shard = self.core.route(key, tries).await?.shard;
            match self.core.mapped(key, tries).await? {
                Some(mapped) if mapped.descriptor() == &shard.descriptor => return Ok(shard),
                Some(mapped) if mapped.descriptor().generation > shard.descriptor.generation => {
                    self.core.router.learn(&mapped);
                }
                _ => {
                    // Without a cached descriptor, the map is not written yet.
                    if let Some(update) = ShardUpdate::of_cached(&shard) {
                        self.publish(&[update]).await?;
                    }
                    // A local leader answers at once, so without the pause no timeout could end this loop.
                    tries.pause(&self.core, "the shard map has no shard for a key").await?;
                }
            }
        }
    }
}
