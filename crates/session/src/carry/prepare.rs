//! Fixes the catalog of a transaction that is being prepared. Its rows are then stored as they are encoded, so it cannot
//! be carried any more, and every change of its objects waits for it.

use std::time::Duration;

use meridian_catalog::{CatalogError, CatalogStore, Claims, ObjectId, TableId};
use meridian_datum::Result;
use meridian_exec::{outdated_plan, sql_error};
use meridian_kv_api::{Kv, KvTxn, LockWait, ReadBound, ReadOnlyOptions, ReadWriteOptions};
use tokio::time::Instant;

use super::{ACTIVATIONS_MAX, to_present};
use crate::client::Client;
use crate::session::Session;

/// The pause between two looks at the catalog.
const PAUSE: Duration = Duration::from_millis(5);
/// A scaffold that stays longer belongs to a block that has lost its claims, and may be waiting to get them back.
const UNDO_WITHIN: Duration = Duration::from_secs(2);

/// Locks the descriptors of the used objects in `txn`, and returns those objects. The transaction is carried over the
/// changes that it has had to wait for.
///
/// # Errors
/// A conflict if it cannot be carried.
pub(crate) async fn lock_descriptors(session: &mut Session, txn: &dyn KvTxn) -> Result<Vec<ObjectId>> {
    txn.leave_locks(false);
    for _ in 0..ACTIVATIONS_MAX {
        let t = &mut session.txn;
        let (used, is_carried) = (t.used(), t.attempt.carry.is_on && t.attempt.kv.is_some());
        let mut claims = Claims::needing(&used);
        if t.attempt.carry.has_missed {
            // The change that they have missed no longer finds them in a session's list.
            claims
                .add(&t.attempt.deferred.footprint(|footprint| Claims::missing_actions(footprint.written())));
        }
        claims.add(&Claims::in_partitions(&used, &session.snapshot()));
        // Changes wait here, before they take the version's lock.
        let claimed =
            session.client.cancel.guard(lock_claims(&*session.client.shared.kv, txn, &claims, &used)).await?;
        claimed.map_err(|error| error.into_sql(sql_error))?;
        // The undo of a scaffold takes no claims, and would wait for the descriptor with the version's lock.
        let has_scaffold = |session: &Session| {
            let latest = session.client.shared.catalog.latest();
            used.iter().any(|id| latest.table(TableId(id.0)).is_some_and(|table| table.scaffold.is_some()))
        };
        let begun = Instant::now();
        while has_scaffold(session) {
            if !is_carried || begun.elapsed() > UNDO_WITHIN {
                return Err(outdated_plan());
            }
            session.client.cancel.guard(tokio::time::sleep(PAUSE)).await?;
        }
        let catalog = session.snapshot();
        let locked = session.client.cancel.guard(CatalogStore::lock_unchanged(txn, &catalog, &used)).await?;
        if locked.map_err(|error| error.into_sql(sql_error))? {
            return Ok(used);
        }
        if !is_carried || has_scaffold(session) {
            break;
        }
        await_stored_version(&mut session.client).await?;
        to_present(session).await?;
    }
    Err(outdated_plan())
}

/// Locks the claims, which include those of `used`. It takes none while it waits for one, because a block that holds that
/// one may go on to ask for the others.
async fn lock_claims(
    kv: &dyn Kv,
    txn: &dyn KvTxn,
    claims: &Claims,
    used: &[ObjectId],
) -> Result<(), CatalogError> {
    // A request that is refused keeps the locks that were free, so another transaction makes the attempts.
    let probe = kv.begin(ReadWriteOptions::default());
    probe.leave_locks(false);
    let is_held = async |claims: &Claims| claims.lock_at_once(&*probe, LockWait::NoWait).await.is_err();
    let mut held = None;
    if is_held(claims).await {
        for claim in used.iter().map(|id| Claims::needing(&[*id])) {
            if is_held(&claim).await {
                held = Some(claim);
                break;
            }
        }
    }
    let lock = async {
        if let Some(claim) = held {
            claim.lock(txn).await?;
        }
        claims.lock(txn).await
    };
    futures::future::join(lock, probe.rollback()).await.0
}

/// Waits until the stored catalog is in force on this node.
async fn await_stored_version(client: &mut Client) -> Result<()> {
    let shared = &client.shared;
    let txn = shared.kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true });
    let in_force = async {
        let version = shared.catalog.newest(CatalogStore::version(&*txn).await?.version).await?.version();
        while shared.catalog.latest().version() < version {
            tokio::time::sleep(PAUSE).await;
        }
        Ok::<_, CatalogError>(())
    };
    client.cancel.guard(in_force).await?.map_err(|error| error.into_sql(sql_error))
}
