//! Keeps the record of pins in step with the jobs (docs/decisions/0050).
//!
//! A runner adds its pin before it reads. Every node then compares the pins with their jobs, so none outlives a crash.

use async_trait::boxed;
use meridian_backup::{Pin, PinLimits, Pins, SchedulePlan};
use meridian_catalog::{JobState, JobWork};
use meridian_datum::Result;
use meridian_exec::sql_error;
use meridian_keys::{JobId, SystemKey};
use meridian_kv_api::{Attempts, Kv, KvError, KvWrite, Locking, transact};
use meridian_types::Timestamp;

use crate::DdlServices;

/// Changes the record, and returns it.
async fn update(kv: &dyn Kv, change: &(dyn Fn(&mut Pins) + Sync)) -> Result<Pins, KvError> {
    let key = &SystemKey::Setting(Pins::NAME.to_owned()).encode();
    transact(kv, Attempts::IDEMPOTENT, |txn| async move {
        let stored = txn.get(key.clone(), Locking::EXCLUSIVE).await?.unwrap_or_default();
        let damaged =
            |error| KvError::Internal { detail: format!("the pins of backups can't be read: {error}") };
        let mut pins = Pins::from_bytes(&stored).map_err(damaged)?;
        change(&mut pins);
        if pins.to_bytes() != stored {
            txn.write(vec![KvWrite { key: key.clone(), value: Some(pins.to_bytes()) }]).await?;
        }
        txn.commit().await?;
        Ok(pins)
    })
    .await
}

/// Records that rows were salvaged, so that the next backups begin new chains.
///
/// # Errors
/// The system shard can't be written.
#[boxed]
pub async fn note_salvage(kv: &dyn Kv) -> Result<(), KvError> {
    let now = kv.now()?.latest().as_nanos();
    update(kv, &|pins| pins.salvaged = now).await.map(drop)
}

impl DdlServices {
    /// Sets the pin of a running job.
    pub(super) async fn pin(&self, pin: Pin) -> Result<()> {
        update(&*self.kv, &|pins| pins.put(pin)).await.map(drop).map_err(sql_error)
    }

    /// `true` if rows were salvaged after a moment.
    pub(super) async fn has_salvaged_since(&self, moment: Timestamp) -> Result<bool> {
        // A time shift may have left the time in the future.
        let now = self.timestamp()?.as_nanos();
        let pins =
            update(&*self.kv, &|pins| pins.salvaged = pins.salvaged.min(now)).await.map_err(sql_error)?;
        Ok(pins.salvaged >= moment.as_nanos())
    }

    /// Moves on the pins of finished backups, and removes those that no backup will need.
    ///
    /// # Errors
    /// The system shard can't be reached.
    #[boxed]
    pub async fn tidy_pins(&self, known: &Pins, limits: PinLimits) -> Result<()> {
        for pin in &known.all {
            let next = self.due_pin(*pin, limits).await?;
            let replace = |pins: &mut Pins| {
                if pins.all.contains(pin) {
                    pins.all.retain(|other| other != pin);
                    next.into_iter().for_each(|next| pins.put(next));
                }
            };
            if next != Some(*pin) {
                update(&*self.kv, &replace).await.map_err(sql_error)?;
            }
        }
        Ok(())
    }

    /// The pin as its job and its schedule have it now.
    async fn due_pin(&self, mut pin: Pin, limits: PinLimits) -> Result<Option<Pin>> {
        if pin.ended == 0 {
            let Some(job) = self.job(JobId::new(pin.job)).await? else { return Ok(None) };
            if job.work != JobWork::Backup || job.state != JobState::Succeeded {
                return Ok(Some(pin).filter(|_| !job.state.is_over()));
            }
            let ended = job.finished.unwrap_or(limits.now).as_nanos();
            pin = Pin { since: 0, ended, schedule: job.session.schedule.map_or(0, JobId::get), ..pin };
        }
        if pin.schedule != 0 {
            let schedule = self.job(JobId::new(pin.schedule)).await?.filter(|job| !job.state.is_over());
            let every = schedule
                .and_then(|job| SchedulePlan::from_bytes(&job.plan).ok())
                .map_or(0, |plan| plan.every);
            // A longer period begins a new chain each time. A job of pg_cron has none.
            let continues = (1..meridian_backup::BASE_EVERY.as_nanos()).contains(&every);
            (pin.schedule, pin.every) = if continues { (pin.schedule, every) } else { (0, 0) };
        }
        // No backup continues one of an earlier primary, or one from before a time shift.
        let now = self.timestamp()?;
        Ok(pin.moment(limits).filter(|at| *at <= now && !self.is_before_view(*at)).map(|_| pin))
    }
}
