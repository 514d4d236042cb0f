//! Removes old entries from the change log.
//!
//! Entries are [abandoned](Kv::abandon) soon after their commit, like the rows of a dropped table. Each shard then keeps
//! them for `gc.ttl`, removes them with one deletion of a range, and refuses the subscribers that still need them.
//!
//! A family's log is abandoned hour by hour. The trimmer has a record of each such family, because its last hours
//! outlive its tables.

use async_trait::boxed;
use bytes::Bytes;
use meridian_catalog::CatalogSnapshot;
use meridian_datum::Result;
use meridian_keys::change_log::{self, Minute, Section};
use meridian_keys::home::{self, Home};
use meridian_kv_api::Kv;
use meridian_types::{Duration, Timestamp};
use prost::Message;

use super::COMMIT_WINDOW;
use super::families::logging_families;
use super::record::damaged;
use crate::kv_error::sql_error;
use crate::records;

/// Trims within one `gc.ttl`. Each leaves a record at its shards for that long.
const TRIMS: u64 = 16;

/// A family whose log is not all abandoned. The times are in nanoseconds, and the tags never change.
#[derive(Clone, PartialEq, Message)]
struct FamilyRecord {
    #[prost(uint32, tag = "1")]
    family: u32,
    /// A time in the first hour that is not abandoned.
    #[prost(fixed64, tag = "2")]
    kept_from: u64,
    /// When a trimmer first found the family without tables.
    #[prost(fixed64, optional, tag = "3")]
    gone_since: Option<u64>,
}

fn family_id(number: u32) -> meridian_keys::TableId {
    meridian_keys::TableId::new(number.into())
}

/// Tells the trimmer of the families in which transactions may log under a catalog. `known` has those that this node
/// has recorded before. `retention` is the setting `gc.ttl`.
///
/// # Errors
/// The store's.
#[boxed]
pub async fn record_logging_families(
    kv: &dyn Kv,
    catalog: &CatalogSnapshot,
    retention: Duration,
    known: &mut Vec<u32>,
) -> Result<()> {
    let families: Vec<u32> = logging_families(catalog, None).iter().map(|id| id.get() as u32).collect();
    for &family in families.iter().filter(|family| !known.contains(family)) {
        let now = kv.now().map_err(sql_error)?.earliest();
        records::change(kv, [change_log::family_record(family_id(family))], |[row], _| {
            if row.is_none() {
                let kept_from = now.saturating_sub(retention).saturating_sub(COMMIT_WINDOW).as_nanos();
                *row = Some(FamilyRecord { family, kept_from, gone_since: None }.encode_to_vec().into());
            }
            Ok(())
        })
        .await?;
    }
    *known = families;
    Ok(())
}

/// Sets the records back over the hours that shards may have abandoned and not yet erased. A time shift makes them forget
/// those.
async fn set_records_back(kv: &dyn Kv, now: Timestamp, retention: Duration) -> Result<()> {
    for (key, _) in records::read_all(kv, change_log::family_records()).await? {
        records::change(kv, [key], |[row], _| {
            if let Some(stored) = row {
                let found = FamilyRecord::decode(stored.clone()).map_err(damaged)?;
                let kept_from = found.kept_from.min(now.as_nanos()).saturating_sub(2 * retention.as_nanos());
                *stored = FamilyRecord { kept_from, gone_since: None, ..found }.encode_to_vec().into();
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Abandons the hours of a family's log in which nothing can commit any more. Returns their number.
async fn trim_family(
    kv: &dyn Kv,
    catalog: &CatalogSnapshot,
    record: Bytes,
    now: Timestamp,
    retention: Duration,
) -> Result<usize> {
    let FamilyRecord { family, kept_from, gone_since } = FamilyRecord::decode(record).map_err(damaged)?;
    let due = Minute::of(now.saturating_sub(COMMIT_WINDOW)).hour();
    let (mut hour, mut abandoned) = (Minute::of(Timestamp::from_nanos(kept_from)).hour(), 0);
    while hour < due {
        let old = hour.heads_of_hour(family_id(family));
        if records::first_key(kv, old.clone()).await?.is_some() {
            kv.abandon(old, false).await.map_err(sql_error)?;
            abandoned += 1;
        }
        hour = hour.next_hour();
    }
    // This node's catalog may be older than the family, so only a later trim takes the absence for a drop.
    let is_gone = catalog.families().all(|known| known.id.0 != family);
    // The record stays until the last hour is erased, for `set_records_back`.
    let erased = due.start().saturating_sub(retention).saturating_sub(retention);
    let is_done = is_gone && gone_since.is_some_and(|since| since < erased.as_nanos());
    let gone_since = is_gone.then(|| gone_since.unwrap_or(now.as_nanos()));
    let next = FamilyRecord { family, kept_from: hour.start().as_nanos(), gone_since };
    records::change(kv, [change_log::family_record(family_id(family))], |[row], _| {
        *row = (!is_done).then(|| next.encode_to_vec().into());
        Ok(abandoned)
    })
    .await
}

/// Trims the logs of all databases, dropped ones included, unless some node has done so lately. Returns the number of
/// spans that it has abandoned. `retention` is the setting `gc.ttl`.
///
/// # Errors
/// The store's. The next trim covers the entries that this one has missed.
#[boxed]
pub async fn trim_change_log(kv: &dyn Kv, catalog: &CatalogSnapshot, retention: Duration) -> Result<usize> {
    let mut rest = change_log::span();
    let now = kv.now().map_err(sql_error)?.earliest();
    // The records of families lie just before the lanes.
    let all = rest.starting_at(change_log::family_records().start);
    if records::first_key(kv, all).await?.is_none() {
        return Ok(0);
    }
    // A time shift deletes this key.
    if records::read(kv, change_log::last_trim()).await?.is_none() {
        set_records_back(kv, now, retention).await?;
    }
    if !claim(kv, now, retention).await? {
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
    // A family that is unavailable holds up no other.
    let mut failure = None;
    for (_, record) in records::read_all(kv, change_log::family_records()).await? {
        match trim_family(kv, catalog, record, now, retention).await {
            Ok(hours) => abandoned += hours,
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(abandoned), Err)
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
