//! The shard map when it lags behind the shards.
//!
//! A split is in the shard's log before it is in the map. Whoever asked for it writes the map next, and may die first.
//! Then the parent's record stands, the left half answers `WrongShard`, and only the nodes that hold the right half
//! know of it. So whoever finds a record older than what it knows asks the nodes that hold the parent what they hold,
//! and writes the records itself. Two that do it at once write the same: a key goes to greater generations only.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use meridian_keys::{SystemKey, meta_lookup_span, meta_span};
use meridian_kv_api::{Kv, KvError, KvTxn, KvWrite, Locking, ReadWriteOptions, ScanRequest, first_rows};
use meridian_shard::ShardDescriptor;
use meridian_types::{GroupId, Key, NodeId, Span, TxnId};

use crate::call::Tries;
use crate::gateway::{Core, Gateway};
use crate::meta::{Wanted, decode_descriptor, encode_descriptor};
use crate::planted::Planted;
use crate::shard_update::{Claim, ShardUpdate, settle};

/// A transaction that is tried until it succeeds.
pub(crate) struct Attempts<'a> {
    gateway: &'a Gateway,
    tries: Tries,
    retry_of: Option<TxnId>,
}

impl<'a> Attempts<'a> {
    pub(crate) fn of(gateway: &'a Gateway) -> Self {
        Attempts { gateway, tries: Tries::new(), retry_of: None }
    }

    pub(crate) fn begin(&mut self) -> Box<dyn KvTxn> {
        let txn = self.gateway.begin(ReadWriteOptions { retry_of: self.retry_of, ..Default::default() });
        self.retry_of = txn.id();
        txn
    }

    /// Commits where all went well. False when it is to be tried again, after a pause.
    pub(crate) async fn end(&mut self, txn: &dyn KvTxn, done: Result<(), KvError>) -> Result<bool, KvError> {
        let done = match done {
            Ok(()) => txn.commit().await.map(drop),
            Err(error) => Err(error),
        };
        match done {
            Ok(()) => Ok(true),
            Err(KvError::Retry { .. } | KvError::Ambiguous) => {
                let detail = "a record of the system keyspace could not be changed";
                self.tries.pause(&self.gateway.core, detail).await?;
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}

/// What the map claims about keys of `span`. A record's key is the end of its claim, and its value the descriptor as
/// the shard gave it: where newer records have taken keys from it, the claim is smaller than the descriptor's span.
async fn claims_in(
    txn: &dyn KvTxn,
    span: &Span,
    limit: usize,
) -> Result<Vec<Claim<ShardDescriptor>>, KvError> {
    let mut claims: Vec<Claim<ShardDescriptor>> = Vec::new();
    let mut rest = Some(meta_lookup_span(&span.start));
    while let Some(part) = rest {
        let request = ScanRequest { span: part, reverse: false, limit, locking: Locking::EXCLUSIVE };
        let page = txn.scan(request).await?;
        for (key, record) in page.rows {
            let shard = decode_descriptor(&record)?;
            let Ok(SystemKey::Meta { end }) = SystemKey::decode(key.as_bytes()) else {
                return Err(KvError::Internal {
                    detail: format!("malformed key of a shard record: {key:?}"),
                });
            };
            let mut start = shard.span.start.clone();
            if let Some(Claim { span: before, .. }) = claims.last() {
                start = start.max(before.end.clone().expect("the claim that has no end is the last one"));
            } else if start < span.start {
                let neighbour = SystemKey::Meta { end: Some(span.start.clone()) }.encode();
                if txn.get(neighbour, Locking::EXCLUSIVE).await?.is_some() {
                    start.clone_from(&span.start);
                }
            }
            let is_last = match (&end, &span.end) {
                (None, _) => true,
                (Some(_), None) => false,
                (Some(end), Some(wanted)) => end >= wanted,
            };
            claims.push(Claim { span: Span::new(start, end), shard });
            if is_last {
                return Ok(claims);
            }
        }
        rest = page.resume;
    }
    Ok(claims)
}

/// Merges updates with the records of the shard map.
async fn settle_in_map(txn: &dyn KvTxn, update: &ShardDescriptor) -> Result<(), KvError> {
    // One at a time: mostly there is one, and what is read is locked.
    let known = claims_in(txn, &update.span, 1).await?;
    let settled = settle(known.clone(), update);
    write_claims(txn, &known, &settled).await
}

/// The same for many updates, which reads and locks all records from the first of them to the last.
pub(crate) async fn settle_all_in_map(txn: &dyn KvTxn, updates: &[ShardDescriptor]) -> Result<(), KvError> {
    let Some(start) = updates.iter().map(|update| update.span.start.clone()).min() else { return Ok(()) };
    let ends: Option<Vec<Key>> = updates.iter().map(|update| update.span.end.clone()).collect();
    let hull = Span::new(start, ends.and_then(|ends| ends.into_iter().max()));
    let known = claims_in(txn, &hull, crate::limits::META_PAGE_ROWS.get()).await?;
    let mut settled = known.clone();
    for update in updates {
        let touched = settled.extract_if(.., |claim| claim.span.overlaps(&update.span)).collect();
        settled.extend(settle(touched, update));
        settled.sort_by(|a, b| a.span.start.cmp(&b.span.start));
    }
    write_claims(txn, &known, &settled).await
}

async fn write_claims(
    txn: &dyn KvTxn,
    known: &[Claim<ShardDescriptor>],
    settled: &[Claim<ShardDescriptor>],
) -> Result<(), KvError> {
    let key = |claim: &Claim<_>| SystemKey::Meta { end: claim.span.end.clone() }.encode();
    let is_gone = |old: &&Claim<_>| settled.iter().all(|new| new.span.end != old.span.end);
    let gone = known.iter().filter(is_gone).map(|old| KvWrite { key: key(old), value: None });
    let is_new = |new: &&Claim<_>| {
        !known.iter().any(|old: &Claim<_>| old.span.end == new.span.end && old.shard == new.shard)
    };
    let changed = settled.iter().filter(is_new);
    let changed = changed.map(|new| KvWrite { key: key(new), value: Some(encode_descriptor(&new.shard)) });
    txn.write(gone.chain(changed).collect()).await
}

impl Gateway {
    /// Writes descriptors into the shard map, unless it has newer ones.
    pub(crate) async fn publish(&self, updates: &[ShardUpdate]) -> Result<(), KvError> {
        let mut attempts = Attempts::of(self);
        loop {
            let txn = attempts.begin();
            let settled = async {
                for update in updates {
                    settle_in_map(&*txn, update.descriptor()).await?;
                }
                Ok(())
            };
            let settled = settled.await;
            if attempts.end(&*txn, settled).await? {
                return Ok(());
            }
        }
    }

    /// Writes the cluster's initial shards into the shard map, if it is empty. They are not cached, because they are
    /// stale once any shard has changed.
    ///
    /// # Errors
    /// [`KvError::Unavailable`] where the shard of the map does not answer in time.
    pub fn begin_map<'call>(
        &'call self,
        first: &'call [ShardDescriptor],
    ) -> BoxFuture<'call, Result<(), KvError>> {
        Box::pin(async move {
            let mut attempts = Attempts::of(self);
            loop {
                let txn = attempts.begin();
                let begun = async {
                    if !first_rows(&*txn, meta_span(), 1, Locking::SHARED).await?.rows.is_empty() {
                        return Ok(());
                    }
                    let record = |d: &ShardDescriptor| KvWrite {
                        key: SystemKey::Meta { end: d.span.end.clone() }.encode(),
                        value: Some(encode_descriptor(d)),
                    };
                    txn.write(first.iter().map(record).collect()).await
                };
                let begun = begun.await;
                if attempts.end(&*txn, begun).await? {
                    if self.core.has(Planted::LearnRefused) {
                        first.iter().for_each(|descriptor| self.core.router.mislearn(descriptor));
                    }
                    return Ok(());
                }
            }
        })
    }

    /// Reads keys and writes what `change` makes of them, in one transaction that is tried until it succeeds. An
    /// ambiguous end is tried again as well: `change` has to bear being done twice.
    ///
    /// # Errors
    /// What `change` says; [`KvError::Unavailable`] where the shard does not answer in time.
    pub async fn update(
        &self,
        keys: Vec<Key>,
        change: impl Fn(Vec<Option<Bytes>>) -> Result<Vec<KvWrite>, KvError>,
    ) -> Result<(), KvError> {
        self.update_as(None, keys, change).await
    }

    /// Like [`Gateway::update`], with the age of `retry_of`.
    pub(crate) async fn update_as(
        &self,
        retry_of: Option<TxnId>,
        keys: Vec<Key>,
        change: impl Fn(Vec<Option<Bytes>>) -> Result<Vec<KvWrite>, KvError>,
    ) -> Result<(), KvError> {
        let mut attempts = Attempts { retry_of, ..Attempts::of(self) };
        loop {
            let txn = attempts.begin();
            let changed = async {
                let stored = txn.multi_get(keys.clone(), Locking::EXCLUSIVE).await?;
                txn.write(change(stored)?).await
            };
            let changed = changed.await;
            if attempts.end(&*txn, changed).await? {
                return Ok(());
            }
        }
    }
}

impl Core {
    /// Asks the nodes that hold a shard's replicas what they hold. True when the wanted shard was among it.
    pub(crate) async fn repair(&self, wanted: Wanted<'_>, stale: &ShardDescriptor) -> bool {
        let nodes = stale.replicas.iter().map(|(node, _)| *node).collect();
        self.repair_from(nodes, wanted, stale).await
    }

    /// As [`Core::repair`], where these nodes are asked.
    pub(crate) async fn repair_from(
        &self,
        nodes: Vec<NodeId>,
        wanted: Wanted<'_>,
        stale: &ShardDescriptor,
    ) -> bool {
        let Some(admin) = self.admin.get() else { return false };
        let ask = |node| self.while_live(node, admin.replicas_within(node, stale.span.clone()));
        let held = join_all(nodes.into_iter().map(ask)).await;
        let mut newest: BTreeMap<GroupId, ShardUpdate> = BTreeMap::new();
        for update in held.into_iter().flatten().flatten().map(ShardUpdate::of_replica) {
            let descriptor = update.descriptor();
            let known = newest.get(&descriptor.group).map(|known| known.descriptor().generation);
            if descriptor.span.overlaps(&stale.span) && known.is_none_or(|g| g < descriptor.generation) {
                newest.insert(descriptor.group, update);
            }
        }
        let is_newer = |update: &ShardUpdate| update.descriptor().generation > stale.generation;
        let is_found = newest.values().any(|n| wanted.is_held_by(&n.descriptor().span) && is_newer(n));
        for update in newest.values() {
            self.router.learn(update);
        }
        if is_found && let Some(core) = self.me.upgrade() {
            let updates: Vec<ShardUpdate> = newest.into_values().filter(is_newer).collect();
            self.background(async move {
                if let Err(error) = (Gateway { core, is_gated: true }).publish(&updates).await {
                    tracing::warn!(%error, "the shard map could not be repaired; the next lookup tries again");
                }
            });
        }
        is_found
    }
}
