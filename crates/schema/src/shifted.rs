//! SQL's records after a time shift, which has left the timestamps inside them in the future (docs/decisions/0124).

use bytes::Bytes;
use meridian_backup::{BackupPlan, RestorePlan};
use meridian_catalog::advisory::decode_lease;
use meridian_catalog::notify::Queue;
use meridian_catalog::{CatalogStore, DatabaseId, Job, JobWork, Slot, StoredCounter, Subscription};
use meridian_datum::{Result, SqlError};
use meridian_exec::statements::StatementRecord;
use meridian_exec::two_phase;
use meridian_keys::SystemKey;
use meridian_kv_api::KvError;
use meridian_types::{Duration, Timestamp};

use crate::catalog_error;
use crate::jobs::clamp_schedule;

/// Microseconds from 1970 to 2000, from which SQL's times count.
const POSTGRES_EPOCH_MICROS: i64 = 946_684_800_000_000;

/// A record whose timestamps are clamped to `now`, after all versions were shifted back `by` so much. `None` if it goes.
///
/// # Errors
/// The record is damaged.
pub fn clamp_record(
    key: &SystemKey,
    record: Bytes,
    now: Timestamp,
    by: Duration,
) -> std::result::Result<Option<Bytes>, KvError> {
    clamped(key, record, now, by).map_err(|error| KvError::Internal { detail: error.message.to_string() })
}

fn damaged(key: &SystemKey) -> SqlError {
    SqlError::internal(format!("the record {key:?} can't be read"))
}

/// The match has no wildcard, so that a new kind of record must be judged.
fn clamped(key: &SystemKey, record: Bytes, now: Timestamp, by: Duration) -> Result<Option<Bytes>> {
    Ok(Some(match key {
        SystemKey::Descriptor(_)
        | SystemKey::CatalogVersion
        | SystemKey::CatalogFence
        | SystemKey::SchemaChange { .. } => CatalogStore::clamped(key, record, now).map_err(catalog_error)?,
        // No moment before the shift can be read.
        SystemKey::DroppedTable { .. } => return Ok(None),
        SystemKey::Job(_) => {
            let mut job = Job::read(&key.encode(), &record).map_err(catalog_error)?;
            clamp_job(&mut job, now, by)?;
            job.to_bytes()
        }
        SystemKey::Sequence(_) => {
            let mut root = StoredCounter::decode(&record).map_err(|_| damaged(key))?;
            root.counter.until = root.counter.until.min(now);
            root.encode()
        }
        SystemKey::Slot(name) => {
            let slot = Slot::decode(name, &record)?;
            let [created, confirmed, sent] = [slot.created, slot.confirmed, slot.sent].map(|at| at.min(now));
            Slot { created, confirmed, sent, hold: None, is_forked: true, ..slot }.encode()
        }
        SystemKey::Subscription { database, name } => {
            let database = DatabaseId(u32::try_from(database.get()).map_err(|_| damaged(key))?);
            Subscription { follower: None, ..Subscription::decode(database, name, &record)? }.encode()
        }
        SystemKey::NotificationQueue(_) => {
            // All sessions have ended with their nodes' processes.
            let mut queue = Queue::decode(Some(&record)).map_err(|_| damaged(key))?;
            queue.expire(Timestamp::MAX);
            queue.encode()
        }
        // Only the holder of a prepared transaction's locks has outlived its process. Its lease has no end.
        SystemKey::LockHolder { .. } if decode_lease(&record) == Timestamp::MAX => record,
        SystemKey::LockHolder { .. } | SystemKey::Committer(_) => return Ok(None),
        SystemKey::Prepared(_) => two_phase::clamped(record, now)?,
        SystemKey::Statement { .. } => {
            let mut counts = StatementRecord::from_bytes(&record).ok_or_else(|| damaged(key))?;
            counts.last_seen = counts.last_seen.min((now.as_nanos() / 1_000) as i64 - POSTGRES_EPOCH_MICROS);
            counts.to_bytes()
        }
        // These have no timestamp, or one that is only a name or is only shown.
        SystemKey::Name { .. }
        | SystemKey::Setting(_)
        | SystemKey::Counter(_)
        | SystemKey::Role(_)
        | SystemKey::CatalogJournal(_)
        | SystemKey::Statistics { .. }
        | SystemKey::Turn(_)
        | SystemKey::AdvisoryLock(_)
        | SystemKey::Notification { .. }
        | SystemKey::PreparedWrites(_)
        | SystemKey::PreparedLocks(_)
        | SystemKey::Truncation(_)
        | SystemKey::Followed(_)
        | SystemKey::Applied { .. }
        | SystemKey::Conflict { .. }
        | SystemKey::Copies(_)
        | SystemKey::Checkpoint(_)
| SystemKey::LargeObjects(_)
        | SystemKey::Moved { .. }
        // The store clamps its own.
        | SystemKey::Meta { .. }
        | SystemKey::Node(_)
        | SystemKey::Folder(_)
        | SystemKey::Placement(_)
        | SystemKey::History(_)
        | SystemKey::Filled(_)
        | SystemKey::Abandoned(_)
        | SystemKey::Site
        | SystemKey::Frontier
        | SystemKey::IngestLease
        | SystemKey::SiteNote(_)
        | SystemKey::View(_)
        | SystemKey::Hold(_) => record,
    }))
}

fn clamp_job(job: &mut Job, now: Timestamp, by: Duration) -> Result<()> {
    let key = SystemKey::Job(job.id);
    job.lease_end = job.lease_end.min(now);
    [job.started, job.finished] = [job.started, job.finished].map(|at| at.map(|at| at.min(now)));
    // The vacuum spares the tombstones above an unfinished job's creation, and those have moved.
    job.created = if job.state.is_over() { job.created } else { job.created.shifted_back(by) }.min(now);
    if let Some(transition) = &mut job.transition {
        transition.before.clamp_times(now);
        transition.after.clamp_times(now);
    }
    // A job that needs a moment before the shift fails, instead of waiting for that time to come again.
    let given_up = now.prev().as_nanos();
    match job.work {
        _ if job.state.is_over() => {}
        JobWork::Schedule => clamp_schedule(job, now)?,
        JobWork::Backup => {
            let plan = BackupPlan::from_bytes(&job.plan).map_err(|_| damaged(&key))?;
            job.plan = BackupPlan { until: plan.until.min(given_up), ..plan }.to_bytes();
        }
        JobWork::Restore => {
            let plan = RestorePlan::from_bytes(&job.plan).map_err(|_| damaged(&key))?;
            if plan.place.is_empty() {
                job.plan = RestorePlan { moment: plan.moment.min(given_up), ..plan }.to_bytes();
            }
        }
        _ => {}
    }
    Ok(())
}
