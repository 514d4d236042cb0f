//! Waits until the commits of a receipt can be read at this cluster.

use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::{DatabaseId, Followed};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::{Subscriptions, sql_error};
use meridian_kv_api::{Kv, SiteRole};
use meridian_stream::Lsn;
use meridian_types::Timestamp;

use super::outcome::Outcome;
use super::token::Receipt;

/// The pause between two looks at a state that sends no signal.
const POLL: Duration = Duration::from_millis(20);

/// Returns the timestamp from which snapshots have the commits. `awaited` names the current wait, for the caller's
/// timeout.
pub async fn arrival(
    kv: &Arc<dyn Kv>,
    receipt: &Receipt,
    database: Option<DatabaseId>,
    awaited: &mut String,
) -> Result<Timestamp> {
    // Strong reads and commits then lie above every stamp.
    let newest = receipt.stamps().map(|stamp| stamp.at).max().unwrap_or_default();
    *awaited = "The clock".to_owned();
    loop {
        let now = kv.now().map_err(sql_error)?;
        if now.after(newest) {
            break;
        }
        tokio::time::sleep(newest.next().since(now.earliest()).into()).await;
    }
    *awaited = "The standby's frontier".to_owned();
    let lineage = kv.site().lineage;
    let own = receipt.stamps().filter(|stamp| stamp.lineage == lineage).map(|stamp| stamp.at).max();
    let own = own.unwrap_or_default();
    at_site(&**kv, receipt, own).await?;
    let has_foreign = receipt.stamps().any(|stamp| stamp.lineage != lineage);
    if has_foreign && at_subscriptions(kv, receipt, database, awaited).await? {
        let site = kv.site();
        let present = kv.now().map_err(sql_error)?.latest();
        return Ok(site.frontier.filter(|_| !site.role.writes()).unwrap_or(present));
    }
    Ok(own)
}

async fn at_site(kv: &dyn Kv, receipt: &Receipt, newest: Timestamp) -> Result<()> {
    let refusal = |message| SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    loop {
        let site = kv.site();
        match Outcome::of(receipt, &site) {
            None | Some(Outcome::Committed | Outcome::Tentative | Outcome::Rejected) => return Ok(()),
            Some(Outcome::Lost) => {
                return Err(refusal("a commit of the receipt was lost in a failover")
                    .with_hint("RESET after_receipt, and repeat the work that is missing."));
            }
            Some(Outcome::Unknown)
                if receipt.stamps().all(|s| s.lineage != site.lineage || s.view <= site.view) =>
            {
                return Err(refusal(
                    "the receipt comes from a time whose commits this cluster may have lost",
                )
                .with_detail("Its data directories were set back, or it has gone on without a majority.")
                .with_hint("RESET after_receipt, and repeat the work that is missing."));
            }
            Some(Outcome::Unknown) => {
                return Err(refusal(
                    "the receipt comes from a later view, so this primary has been replaced",
                )
                .with_hint("Connect to the other site."));
            }
            Some(Outcome::Pending) => {
                let is_behind = site.role == SiteRole::Standby && site.frontier < Some(newest);
                tokio::select! {
                    biased;
                    () = kv.await_frontier(newest), if is_behind => {}
                    () = tokio::time::sleep(POLL) => {}
                }
            }
        }
    }
}

/// Returns `true` if the database subscribes to a cluster of the receipt.
async fn at_subscriptions(
    kv: &Arc<dyn Kv>,
    receipt: &Receipt,
    database: Option<DatabaseId>,
    awaited: &mut String,
) -> Result<bool> {
    let store = Subscriptions::new(kv.clone());
    *awaited = "A subscription".to_owned();
    let mut subscribes = false;
    for subscription in store.list().await? {
        if Some(subscription.database) != database {
            continue;
        }
        *awaited = format!("Subscription \"{}\"", subscription.name);
        loop {
            let followed = store.followed(subscription.oid).await?;
            let stamps = receipt.stamps().filter(|stamp| Some(stamp.lineage) == followed.lineage);
            let needed = stamps.map(|stamp| stamp.at).max();
            subscribes |= needed.is_some();
            // Before its first connection a subscription does not know its publisher.
            let is_known = followed.lineage.is_some() || !subscription.is_enabled;
            if needed.map_or(is_known, |at| has_applied(&followed, at)) {
                break;
            }
            tokio::time::sleep(POLL).await;
        }
    }
    Ok(subscribes)
}

fn has_applied(followed: &Followed, at: Timestamp) -> bool {
    Lsn(followed.place).seen() >= at && followed.tables.iter().all(|table| table.copied.is_some())
}
