//! The locks of prepared transactions after a change of roles.
//!
//! Holds are state of shards, which a standby does not copy. It copies `PreparedLocks`, and takes the locks from there
//! before it opens. A site that was the primary before may still have holds of transactions that have since ended at
//! the other site. It finds them by its own `Hold` records.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_keys::{SystemKey, home};
use meridian_kv_api::{KvError, KvTxn, KvWrite, Locking, ReadLock};
use meridian_shard::{HeldLocks, LockMode};
use meridian_tuning::tunable;
use meridian_types::{Key, Span};

use super::refresh::{malformed, next_page};
use crate::gateway::Gateway;
use crate::txn::Txn;

tunable! {
    /// Keys in one locking request.
    const KEYS_AT_ONCE: usize = 256, small = 2;
}

const MODES: [(LockMode, ReadLock); 4] = [
    (LockMode::Exclusive, ReadLock::Exclusive),
    (LockMode::NoKeyExclusive, ReadLock::NoKeyExclusive),
    (LockMode::Shared, ReadLock::Shared),
    (LockMode::KeyShare, ReadLock::KeyShare),
];

fn decode(value: Bytes) -> Result<HeldLocks, KvError> {
    HeldLocks::decode(value).map_err(|_| malformed("a prepared transaction's locks"))
}

/// See [`meridian_kv_api::Kv::share_locks`]. The other locks refer to a share by a lock on its key.
pub(crate) fn share(
    locks: Bytes,
    share_of: &mut dyn FnMut(&Key) -> Option<Key>,
) -> Result<(Bytes, Vec<KvWrite>), KvError> {
    let HeldLocks { txn, locks } = decode(locks)?;
    let (mut rest, mut shares) = (Vec::new(), BTreeMap::<Key, Vec<(Span, LockMode)>>::new());
    for lock in locks {
        match share_of(&lock.0.start) {
            Some(key) => shares.entry(key).or_default().push(lock),
            None => rest.push(lock),
        }
    }
    rest.extend(shares.keys().map(|key| (Span::point(key), LockMode::Shared)));
    let writes = shares
        .into_iter()
        .map(|(key, locks)| KvWrite { key, value: Some(HeldLocks { txn, locks }.encode()) });
    Ok((HeldLocks { txn, locks: rest }.encode(), writes.collect()))
}

fn is_share(span: &Span) -> bool {
    home::parse(span.start.as_bytes()).is_some_and(|key| key.kind == home::Kind::Prepared as i64)
}

async fn lock(txn: &Txn, held: &HeldLocks) -> Result<(), KvError> {
    for (mode, lock) in MODES {
        let (locking, mut points) = (Locking { lock, ..Locking::SHARED }, Vec::<Key>::new());
        for (span, held_mode) in &held.locks {
            if *held_mode != mode {
                continue;
            }
            if span.is_point() {
                points.push(span.start.clone());
            } else {
                txn.lock_span(span, locking).await?;
            }
        }
        for keys in points.chunks(KEYS_AT_ONCE.piece_of(points.len())) {
            txn.multi_get(keys.to_vec(), locking).await?;
        }
    }
    Ok(())
}

impl Gateway {
    /// Makes this site's holds those of the prepared transactions in its data. A standby calls it before it opens, when
    /// its data is final. A repeated or late call does no harm.
    ///
    /// # Errors
    /// A shard cannot be reached, or another call is under way. Call it again.
    pub fn restore_holds(&self) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            // Stale holds go first, since they may be in the way.
            for span in [SystemKey::holds(), SystemKey::all_prepared_locks()] {
                let (snapshot, mut rest) = (self.core.present(), Some(span));
                while let Some(rows) = next_page(&snapshot, &mut rest, Locking::PLAIN).await? {
                    // If the site has opened, the page may have transactions that are just being prepared.
                    self.core.refresh_site().await?;
                    if self.core.site.role().writes() {
                        return Ok(());
                    }
                    for (key, value) in rows {
                        match SystemKey::decode(key.as_bytes()) {
                            Ok(SystemKey::Hold(gid)) => self.release_if_ended(gid, value).await?,
                            Ok(SystemKey::PreparedLocks(gid)) => self.hold_again(gid, value).await?,
                            _ => return Err(malformed("a prepared transaction")),
                        }
                    }
                }
            }
            Ok(())
        })
    }

    async fn hold_again(&self, gid: String, record: Bytes) -> Result<(), KvError> {
        let mut held = decode(record)?;
        let shares: Vec<Key> =
            held.locks.extract_if(.., |(span, _)| is_share(span)).map(|(span, _)| span.start).collect();
        for key in shares {
            // A share is gone only if the transaction has ended, which is checked below.
            if let Some(share) = self.core.present().get(key, Locking::PLAIN).await? {
                held.locks.extend(decode(share)?.locks);
            }
        }
        let txn = Txn::resume(Arc::clone(&self.core), held.txn);
        lock(&txn, &held).await?;
        let reach = txn.lock_for_hold().await?.reach;
        let key = SystemKey::Hold(gid.clone()).encode();
        let note = |stored: Vec<Option<Bytes>>| {
            let write = KvWrite { key: key.clone(), value: Some(reach.clone()) };
            Ok(Vec::from_iter(stored[0].is_none().then_some(write)))
        };
        self.update(vec![key.clone()], note).await?;
        let outcome = txn.hold().await;
        // A late call may have overlapped the transaction's end.
        self.release_if_ended(gid, reach).await?;
        outcome.map(drop)
    }

    async fn release_if_ended(&self, gid: String, reach: Bytes) -> Result<(), KvError> {
        let held = decode(reach.clone())?;
        let locks = SystemKey::PreparedLocks(gid.clone()).encode();
        let stored = self.core.present().get(locks, Locking::PLAIN).await?;
        if stored.map(decode).transpose()?.is_some_and(|live| live.txn == held.txn) {
            return Ok(());
        }
        let spans = held.locks.into_iter().map(|(span, _)| span).collect();
        self.core.release_hold(held.txn, spans).await?;
        let key = SystemKey::Hold(gid).encode();
        let delete = |stored: Vec<Option<Bytes>>| {
            let is_unchanged = stored[0].as_ref() == Some(&reach);
            Ok(Vec::from_iter(is_unchanged.then(|| KvWrite { key: key.clone(), value: None })))
        };
        self.update(vec![key.clone()], delete).await
    }
}
