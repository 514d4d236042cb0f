//! Confirms the cached routes of a transaction's writes before a commit that must not fail for them.
//!
//! A key that is written without a lock, such as an index entry, has not been to its shard, so its route may be older
//! than the transaction. A refusal corrects the cache, but it aborts a commit that has staged writes or several parts.
//! Most transactions then run again unnoticed, which is cheaper than asking before every commit.

use std::sync::Arc;

use async_trait::boxed;
use futures::future::join_all;
use meridian_tuning::tunable;
use meridian_types::{Key, Span};

use super::Txn;
use super::moved_locks::FOLLOW_WITHIN;
use crate::call::Tries;
use crate::router::Shard;

tunable! {
    /// Beside so many bytes of writes, one more round trip costs little, and a second attempt much.
    const LARGE_BYTES: usize = 256 << 10, small = 300;
}

impl Txn {
    /// Asks the written shards for their spans, if the transaction is large or cannot be run again. A failure is left to
    /// the commit.
    pub(super) async fn confirm_routes(&self) {
        let (is_large, is_last_attempt) = {
            let state = self.live.state.lock();
            (LARGE_BYTES.is_exceeded_by(state.buffer.bytes()), state.is_last_attempt)
        };
        if (is_large || is_last_attempt) && self.core.passes_locks() {
            self.ask_written_shards(is_large).await;
        }
    }

    #[boxed]
    async fn ask_written_shards(&self, is_large: bool) {
        let wait_limits = self.commit_wait_limits(&self.live.state.lock());
        let asked = async {
            let mut shards = self.written_shards().await;
            if !is_large {
                // A lone part is routed again after a refusal. A trip to another region would double the commit's time.
                let is_alone = |shard: &Arc<Shard>| {
                    self.live.state.lock().shards().all(|other| other.group() == shard.group())
                };
                if matches!(&shards[..], [shard] if is_alone(shard)) {
                    return;
                }
                shards.retain(|shard| !self.core.has_distant_leader(shard));
            }
            let mut asks = Vec::with_capacity(shards.len());
            for shard in shards {
                asks.push(self.core.follow_locks(self.open_id(), Arc::clone(&self.live), shard));
            }
            join_all(asks).await;
        };
        // The commit meets a cancellation itself.
        wait_limits.unless_stopped(asked).await.ok();
    }

    /// The shards of the buffered writes, as far as their routes can be found.
    async fn written_shards(&self) -> Vec<Arc<Shard>> {
        let (mut shards, mut from) = (Vec::new(), Some(Key::MIN));
        while let Some(key) = from.and_then(|from| self.first_write_from(from)) {
            let Ok(route) = self.core.route(&key, &mut Tries::within(FOLLOW_WITHIN)).await else { break };
            shards.push(route.shard);
            from = route.span.end;
        }
        shards
    }

    fn first_write_from(&self, from: Key) -> Option<Key> {
        let (state, rest) = (self.live.state.lock(), Span::new(from, None));
        state.buffer.range(&rest).next().map(|(key, _)| key.clone())
    }
}
