//! Lets strong reads see settled fills (docs/decisions/0019).
//!
//! A leader serves a strong read at its shard's newest commit, and on an idle shard that lies below the fills. So each
//! shard of the span gets a commit that writes nothing:
//!
//! ```text
//!   Stage (an empty chunk) --> Commit at s --> Read of the span at s --WrongShard--> again, by the new routes
//! ```
//! A leader logs no commit without writes unless it has a chunk. The read proves that the shard had all of the span when
//! it committed; later splits and merges pass the newest commit on. Leaders of every release take these requests.
//!
//! Invariant: no version is written. A shard's border, and any key near it, may be the key of a row.

use std::sync::Arc;

use futures::future::join_all;
use meridian_kv_api::KvError;
use meridian_shard::{ReadMode, ReadOp, ReadSet, Request, Response, ShardError, TxnRef};
use meridian_types::{Span, Timestamp, TxnId};

use crate::call::{Failure, Resend, Tries, unexpected};
use crate::gateway::Core;
use crate::read::cut_by_shard;
use crate::router::Shard;
use crate::txn::Touched;

impl Core {
    /// Raises the newest commit of every shard of `span` above its fills, and above what it had closed without them.
    pub(crate) async fn show_fills(&self, span: Span) -> Result<(), KvError> {
        let (mut rest, mut tries) = (vec![span], Tries::new());
        while !rest.is_empty() {
            let parts = cut_by_shard(self, std::mem::take(&mut rest), &mut tries).await?;
            let answers = join_all(parts.iter().map(|(shard, spans)| self.show_at(shard, spans))).await;
            for ((_, spans), answer) in parts.into_iter().zip(answers) {
                match answer {
                    Ok(()) => {}
                    // A second commit does no harm, whatever has become of the first.
                    Err(
                        Failure::Moved
                        | Failure::Refused(
                            ShardError::Aborted { .. }
                            | ShardError::AlreadyDecided { .. }
                            | ShardError::OutcomeUnknown
                            | ShardError::BelowHorizon { .. },
                        ),
                    ) => rest.extend(spans),
                    Err(failure) => return Err(failure.into()),
                }
            }
            if !rest.is_empty() {
                tries.pause(self, "the shards of a backfill keep moving").await?;
            }
        }
        Ok(())
    }

    async fn show_at(&self, shard: &Arc<Shard>, spans: &[Span]) -> Result<(), Failure> {
        let unsure = || KvError::Unavailable { detail: "the node can't bound its clock".into() };
        let id = self.next_id(None).ok_or_else(unsure).map_err(Failure::GaveUp)?;
        let at = self.commit_nothing(id, shard, &spans[0]).await.inspect_err(|_| {
            self.roll_back(id, [Touched { shard: Arc::clone(shard), registration: None }]);
        })?;
        let op =
            |span: &Span| ReadOp::Scan { span: span.clone(), reverse: false, limit_rows: 1, limit_bytes: 1 };
        let read = || Request::Read { mode: ReadMode::At(at), ops: spans.iter().map(op).collect() };
        self.ask(shard, &mut Tries::new(), Resend::Always, &read).await.map(drop)
    }

    async fn commit_nothing(&self, id: TxnId, shard: &Shard, span: &Span) -> Result<Timestamp, Failure> {
        // A chunk must lock something. Borders are often rows, and the key behind one seldom is, so few writers wait.
        let behind = span.start.next();
        let key = if span.encloses(behind.as_bytes()) { &behind } else { &span.start };
        // With the span's member, so that the locks of a family's other tables are not in the way.
        let lock = span.between(key.clone(), Some(key.next()));
        let txn = TxnRef { id, registration: None };
        let stage =
            || Request::Stage { txn, chunk: 0, lock: lock.clone(), writes: Vec::new(), by_keys: false };
        let txn = match self.ask(shard, &mut Tries::new(), Resend::Always, &stage).await? {
            Response::Staged { registration } => TxnRef { id, registration: Some(registration) },
            other => return Err(Failure::GaveUp(unexpected("Stage", &other))),
        };
        let commit = || Request::Commit {
            txn,
            writes: Vec::new(),
            staged_chunks: 1,
            max_ts: Timestamp::MAX,
            since: Timestamp::MAX,
            reads: ReadSet::default(),
        };
        match self.ask(shard, &mut Tries::new(), Resend::Always, &commit).await? {
            Response::Committed { commit_ts, .. } => Ok(commit_ts),
            other => Err(Failure::GaveUp(unexpected("Commit", &other))),
        }
    }
}
