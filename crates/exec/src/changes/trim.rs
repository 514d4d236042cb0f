//! Removes old entries from the change log.
//!
//! Entries are [abandoned](Kv::abandon) soon after their commit, like the rows of a dropped table. Each shard then keeps
//! them for `gc.ttl`, removes them with one deletion of a range, and refuses the subscribers that still need them.

use async_trait::boxed;
use bytes::Bytes;
use meridian_datum::Result;
use meridian_keys::change_log::{self, Section};
use meridian_keys::home::{self, Home};
use meridian_kv_api::Kv;
use meridian_types::{Duration, Timestamp};

use super::COMMIT_WINDOW;
use super::record::damaged;
use crate::kv_error::sql_error;
use crate::records;

/// Trims within one `gc.ttl`. Each leaves a record at its shards for that long.
const TRIMS: u64 = 16;

/// Trims the logs of all databases, dropped ones included, unless some node has done so lately. Returns the number of
/// spans that it has abandoned. `retention` is the setting `gc.ttl`.
///
/// # Errors
/// The store's. The next trim covers the entries that this one has missed.
#[boxed]
pub async fn trim_change_log(kv: &dyn Kv, retention: Duration) -> Result<usize> {
    let mut rest = change_log::span();
    let now = kv.now().map_err(sql_error)?.earliest();
    if records::first_key(kv, rest.clone()).await?.is_none() || !claim(kv, now, retention).await? {
        return Ok(0);
    }
    let mut abandoned = 0;
    while let Some(key) = records::first_key(kv, rest.clone()).await? {
        let (lane, _) = change_log::parse(key.as_bytes()).map_err(damaged)?;
        for section in [Section::Heads, Section::Chunks] {
            let old = lane.during(section, Timestamp::ZERO..now.saturating_sub(COMMIT_WINDOW));
            if records::first_key(kv, old.clone()).await?.is_some() {
                kv.abandon(old, false).await.map_err(sql_error)?;
                abandoned += 1;
            }
        }
        rest.start = lane.span().end.expect("a lane has an end");
    }
    // Rows that lie apart are older than their heads, so none is left when the lanes are empty.
    let mut rest = home::span();
    while let Some(key) = records::first_key(kv, rest.clone()).await? {
        let parsed = home::parse(key.as_bytes()).ok_or_else(|| damaged("a key belongs to no region"))?;
        let own = Home::of_database(parsed.database, &parsed.region);
        let old = change_log::apart_before(own, now.saturating_sub(COMMIT_WINDOW));
        if records::first_key(kv, old.clone()).await?.is_some() {
            kv.abandon(old, false).await.map_err(sql_error)?;
            abandoned += 1;
        }
        rest.start = own.span().end.expect("a home has an end");
    }
    Ok(abandoned)
}

/// `true` for the one node that finds a trim due.
async fn claim(kv: &dyn Kv, now: Timestamp, retention: Duration) -> Result<bool> {
    records::change(kv, [change_log::last_trim()], |[row], _| {
        let last = row.as_deref().and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_be_bytes);
        let is_due = now.as_nanos() >= last + retention.as_nanos() / TRIMS;
        if is_due {
            *row = Some(Bytes::copy_from_slice(&now.as_nanos().to_be_bytes()));
        }
        Ok(is_due)
    })
    .await
}
