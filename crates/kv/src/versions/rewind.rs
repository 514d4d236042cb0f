//! Erases versions in all shards of a span, a page at a time.

use futures::future::join_all;
use meridian_kv_api::KvError;
use meridian_shard::Rewrite;
use meridian_tuning::tunable;
use meridian_types::{Span, Timestamp};

use super::{LeaseEnd, Rewind, Rewritten, rest_of};
use crate::call::{Failure, Tries};
use crate::gateway::Core;

tunable! {
    /// Shards that are asked at once.
    const SHARDS_AT_ONCE: usize = 32, small = 1;
}

impl Core {
    pub(super) async fn rewind(&self, rewind: Rewind, lease: LeaseEnd<'_>) -> Result<Timestamp, KvError> {
        let Rewind { span, cut, upto, is_full } = rewind;
        self.check_past(cut)?;
        let now = self.now()?.latest();
        let spans = if is_full {
            self.rewrite_spans(vec![span.clone()], Rewrite::Reset { cut }, lease).await?;
            vec![span]
        } else {
            // A shard that an earlier attempt has rewound still counts as changed, so its timestamp is not lost.
            self.changed_spans(cut, now).await?.iter().map(|changed| changed.intersect(&span)).collect()
        };
        Ok(now.max(self.rewrite_spans(spans, Rewrite::Rewind { cut, upto, is_full }, lease).await?))
    }

    /// Asks each shard of the spans until it has no keys left, and returns the greatest timestamp in the answers.
    pub(super) async fn rewrite_spans(
        &self,
        mut left: Vec<Span>,
        how: Rewrite,
        lease: LeaseEnd<'_>,
    ) -> Result<Timestamp, KvError> {
        left.retain(|span| !span.is_empty());
        let (mut tries, mut closed) = (Tries::new(), Timestamp::ZERO);
        while !left.is_empty() {
            let mut parts = Vec::new();
            while !SHARDS_AT_ONCE.is_reached_by(parts.len())
                && let Some(span) = left.pop()
            {
                let route = self.route(&span.start, &mut tries).await?;
                parts.push((route.shard, span.intersect(&route.span)));
                left.extend(rest_of(&span, route.span.end));
            }
            let asked: Vec<_> =
                parts.iter().map(|(shard, keys)| self.rewrite(shard, keys, &how, lease)).collect();
            let (answers, mut has_moved) = (join_all(asked).await, false);
            for ((_, keys), answer) in parts.iter().zip(answers) {
                match answer {
                    Ok(Rewritten { closed: told, rest }) => {
                        closed = closed.max(told);
                        left.extend(rest_of(keys, rest));
                    }
                    Err(Failure::Moved) => {
                        has_moved = true;
                        left.push(keys.clone());
                    }
                    Err(failure) => return Err(failure.into()),
                }
            }
            if has_moved {
                tries.pause(self, "the shards of a span keep moving").await?;
            } else {
                tries = Tries::new();
                // A local leader answers a page without versions at once.
                tokio::task::yield_now().await;
            }
        }
        Ok(closed)
    }
}
