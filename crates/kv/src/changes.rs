//! What was committed between two moments, over all shards of a span.
//!
//! Each shard answers for the first of its keys, as far as a page goes. What is left of the keys is asked for again, and no further
//! than the page can reach by then.

use std::sync::Arc;

use futures::future::join_all;
use meridian_kv_api::{ChangePosition, ChangesPage, ChangesRequest, KvError, check_member};
use meridian_shard::{ReadMode, ReadOp, ReadResult, Request, Response};
use meridian_tuning::tunable;
use meridian_types::{FirstChanges, Span, Timestamp};

use crate::call::{Failure, Resend, Tries, unexpected};
use crate::gateway::{Core, Gateway};
use crate::read::cut_by_shard;
use crate::router::Shard;

tunable! {
    /// So many shards are asked at once: each may answer a whole page.
    const SHARDS_AT_ONCE: usize = 16, small = 1;
}

/// The keys of a request that its page is about.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    AllKeys,
    /// The keys that one answer of the first shard covers.
    FirstKeys,
}

impl Gateway {
    /// A page of changes, and the keys that it is not about.
    pub(crate) async fn read_changes(
        &self,
        request: ChangesRequest,
        reach: Reach,
    ) -> Result<(ChangesPage, Option<Span>), KvError> {
        check_member(&request.span)?;
        match self.is_gated {
            true => self.core.gated_changes(request, reach).await,
            false => self.core.changes(request, reach, Timestamp::ZERO).await,
        }
    }
}

impl Core {
    /// See [`meridian_kv_api::Kv::changes`]. Replicas wait until their safe time has reached `safe`.
    pub(crate) async fn changes(
        &self,
        request: ChangesRequest,
        reach: Reach,
        safe: Timestamp,
    ) -> Result<(ChangesPage, Option<Span>), KvError> {
        self.check_past(request.after.at)?;
        self.catch_up(request.until).await?;
        match reach {
            Reach::FirstKeys if !request.span.is_empty() => self.changes_of_first_keys(request, safe).await,
            Reach::FirstKeys | Reach::AllKeys => Ok((self.changes_of_all_keys(request, safe).await?, None)),
        }
    }

    async fn changes_of_first_keys(
        &self,
        request: ChangesRequest,
        safe: Timestamp,
    ) -> Result<(ChangesPage, Option<Span>), KvError> {
        let ChangesRequest { span, after, until, max_bytes, labels } = request;
        let mut tries = Tries::new();
        loop {
            let route = self.route(&span.start, &mut tries).await?;
            let (part, end) = (span.intersect(&route.span), ChangePosition::end_of(until));
            let op = ReadOp::Changes {
                span: part.clone(),
                after: after.clone(),
                end,
                max_bytes,
                labels: labels.clone(),
            };
            match self.changes_of(route.shard, ReadMode::at(until, safe), vec![op]).await {
                Ok(mut found) => {
                    let (page, left) = found.remove(0);
                    let rest = left.map(|left| left.start).or(part.end).map(|start| span.starting_at(start));
                    return Ok((page, rest.filter(|rest| !rest.is_empty())));
                }
                Err(Failure::Moved) => tries.pause(self, "the shards of changes keep moving").await?,
                Err(failure) => return Err(failure.into()),
            }
        }
    }

    async fn changes_of_all_keys(
        &self,
        request: ChangesRequest,
        safe: Timestamp,
    ) -> Result<ChangesPage, KvError> {
        let ChangesRequest { span, after, until, max_bytes, labels } = request;
        let mut page = FirstChanges::new(after.clone(), ChangePosition::end_of(until), max_bytes);
        let (mut rest, mut tries) = (vec![span], Tries::new());
        while !rest.is_empty() {
            let parts = cut_by_shard(self, std::mem::take(&mut rest), &mut tries).await?;
            let mut has_moved = false;
            for parts in parts.chunks(SHARDS_AT_ONCE.piece_of(parts.len())) {
                let (after, end) = (&after, page.end().clone());
                let ask = |(shard, spans): &(Arc<Shard>, Vec<Span>)| {
                    let op = |span: &Span| {
                        let (span, after, end) = (span.clone(), after.clone(), end.clone());
                        ReadOp::Changes { span, after, end, max_bytes, labels: labels.clone() }
                    };
                    self.changes_of(shard.clone(), ReadMode::at(until, safe), spans.iter().map(op).collect())
                };
                for ((_, spans), answer) in parts.iter().zip(join_all(parts.iter().map(ask)).await) {
                    match answer {
                        Ok(found) => {
                            for (found, left) in found {
                                page.add(found);
                                rest.extend(left);
                            }
                        }
                        Err(Failure::Moved) => {
                            has_moved = true;
                            rest.extend(spans.iter().cloned());
                        }
                        Err(failure) => return Err(failure.into()),
                    }
                }
            }
            if has_moved {
                tries.pause(self, "the shards of changes keep moving").await?;
            }
        }
        Ok(page.finish())
    }

    /// Asks the leader, which knows what has changed lately.
    async fn changes_of(
        &self,
        shard: Arc<Shard>,
        mode: ReadMode,
        ops: Vec<ReadOp>,
    ) -> Result<Vec<(ChangesPage, Option<Span>)>, Failure> {
        let make = || Request::Read { mode, ops: ops.clone() };
        let results = match self.ask(&shard, &mut Tries::new(), Resend::Always, &make).await? {
            Response::Read { results, .. } if results.len() == ops.len() => results,
            other => return Err(Failure::GaveUp(unexpected("a read of changes", &other))),
        };
        let found = results.into_iter().map(|result| match result {
            ReadResult::Changes { page, rest } => Ok((page, rest)),
            other => Err(Failure::GaveUp(unexpected("Changes", &other))),
        });
        found.collect()
    }
}
