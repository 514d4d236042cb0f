//! A conditional write of one key: a `Commit` that carries its own check (docs/decisions/0021).

use meridian_kv_api::{KvError, KvTxn, Swap};
use meridian_shard::{Expectation, ReadSet};
use meridian_types::{Span, Timestamp};

use super::Txn;

impl Txn {
    /// See [`meridian_kv_api::Kv::swap`]. The transaction must be new.
    pub(crate) async fn swap(&self, swap: Swap) -> Result<Timestamp, KvError> {
        let (key, mut reads) = (swap.write.key.clone(), ReadSet::default());
        match swap.seen {
            Some((since, _)) => (reads.since, reads.spans) = (since, vec![Span::point(&key)]),
            None => reads.expected.push(Expectation { key, exists: false }),
        }
        self.write(vec![swap.write]).await?;
        self.limit_commit_timestamp(swap.until);
        let committed = match self.epoch_for_commit(true, swap.until) {
            Some(epoch) => self.commit_gated(epoch, reads).await?,
            None => self.send_commit(reads).await?,
        };
        Ok(committed.expect("a transaction that has written has a timestamp"))
    }
}
