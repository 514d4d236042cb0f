//! Asks the shards whether earlier reads still hold at a snapshot's timestamp (docs/decisions/0087).

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use meridian_kv_api::{EarlierRead, KvError, KvTxn};
use meridian_shard::{ReadOp, ReadResult};
use meridian_types::{GroupId, Span};

use super::{Snapshot, second_operation};
use crate::call::{Failure, Tries, unexpected};
use crate::read::{Reader, cut_by_shard};
use crate::router::Shard;
use crate::site::Keys;

/// Spans, each with the position of its read.
type Parts = Vec<(usize, Span)>;

impl Snapshot {
    /// See [`KvTxn::are_unchanged`]. Each shard gets one request for all reads.
    pub(super) async fn compare(&self, reads: &[EarlierRead]) -> Result<Vec<bool>, KvError> {
        self.expect_several_reads()?;
        let shared = reads.iter().find(|read| Keys::Spans(&read.spans).has_shared());
        let keys = Keys::Spans(shared.map_or(&[][..], |read| &read.spans[..]));
        let entered = self.enter(keys).await?;
        self.choose()?;
        let at = self.common_timestamp().ok_or_else(second_operation)?;
        let (mut holds, mut rest, mut tries) = (vec![true; reads.len()], Parts::new(), Tries::new());
        for (position, read) in reads.iter().enumerate().filter(|(_, read)| read.since < at) {
            rest.extend(read.spans.iter().map(|span| (position, span.clone())));
        }
        while !rest.is_empty() {
            let mut by_shard: BTreeMap<GroupId, (Arc<Shard>, Parts)> = BTreeMap::new();
            for (position, span) in std::mem::take(&mut rest) {
                for (shard, spans) in cut_by_shard(&self.core, vec![span], &mut tries).await? {
                    let (_, parts) = by_shard.entry(shard.group()).or_insert((shard, Vec::new()));
                    parts.extend(spans.into_iter().map(|span| (position, span)));
                }
            }
            let mut asks = Vec::with_capacity(by_shard.len());
            for (shard, parts) in by_shard.into_values() {
                let op = |(position, span): &(usize, Span)| ReadOp::Unchanged {
                    span: span.clone(),
                    since: reads[*position].since,
                };
                let ops: Vec<ReadOp> = parts.iter().map(op).collect();
                // No rows travel, so the request goes where a point read would.
                asks.push(
                    async move { (parts, self.read_shard(&shard, ops, true, &mut Tries::new()).await) },
                );
            }
            for (parts, answer) in join_all(asks).await {
                match answer {
                    Ok(results) if results.len() == parts.len() => {
                        for ((position, _), result) in parts.into_iter().zip(results) {
                            holds[position] &= result == ReadResult::Changed(false);
                        }
                    }
                    Ok(results) => return Err(unexpected("Unchanged", &results)),
                    Err(Failure::Moved) => rest.extend(parts),
                    Err(failure) => return Err(failure.into()),
                }
            }
            if !rest.is_empty() {
                tries.pause(&self.core, "the shards of a cached result keep moving").await?;
            }
        }
        self.leave(entered, holds).await
    }
}
