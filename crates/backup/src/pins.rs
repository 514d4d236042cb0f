//! The moments that garbage collection keeps readable for backups (docs/decisions/0050). Tags are frozen.

use meridian_types::{Duration, Timestamp};
use prost::Message;

use crate::BackupPlan;

/// The moments that one job needs, or that the next backup needs of it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Pin {
    #[prost(uint64, tag = "1")]
    pub job: u64,
    /// A hash of the location and the scope. A later backup of the same series replaces the pin.
    #[prost(fixed32, tag = "2")]
    pub series: u32,
    /// The predecessor's moment while the job runs; otherwise 0.
    #[prost(fixed64, tag = "3")]
    pub since: u64,
    /// The job's own moment.
    #[prost(fixed64, tag = "4")]
    pub until: u64,
    /// When the backup has succeeded; 0 until then.
    #[prost(fixed64, tag = "5")]
    pub ended: u64,
    /// The schedule that will continue the backup; 0 for none.
    #[prost(uint64, tag = "6")]
    pub schedule: u64,
    /// The schedule's period, in nanoseconds.
    #[prost(uint64, tag = "7")]
    pub every: u64,
}

/// The time and the settings by which pins expire.
#[derive(Clone, Copy, Debug)]
pub struct PinLimits {
    pub now: Timestamp,
    /// `gc.ttl`
    pub ttl: Duration,
    /// `backups.pin_max`
    pub age_max: Duration,
}

impl Pin {
    /// The pin of a running backup.
    pub fn of(job: u64, plan: &BackupPlan) -> Pin {
        let series = format!("{} {}", plan.place, plan.scope.clone().unwrap_or_default().text());
        let series = crc32c::crc32c(series.as_bytes());
        Pin { job, series, since: plan.since, until: plan.until, ..Pin::default() }
    }

    /// The moment that it keeps readable. Without a schedule, the next backup may begin up to `gc.ttl` after this one's end.
    pub fn moment(&self, limits: PinLimits) -> Option<Timestamp> {
        let age = |nanos: u64| limits.now.since(Timestamp::from_nanos(nanos));
        let is_needed = self.is_awaited() || age(self.ended) <= limits.ttl;
        let moment = [self.since, self.until].into_iter().find(|at| *at > 0 && age(*at) <= limits.age_max);
        moment.filter(|_| is_needed).map(Timestamp::from_nanos)
    }

    fn is_awaited(&self) -> bool {
        self.ended == 0 || self.schedule != 0
    }
}

/// The cluster's record of all pins.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Pins {
    #[prost(message, repeated, tag = "1")]
    pub all: Vec<Pin>,
    /// When a node last started with salvaged rows. Those have changed without a version, so no older backup is continued.
    #[prost(fixed64, tag = "2")]
    pub salvaged: u64,
}

impl Pins {
    /// The record's name among the settings. A node thus reads it together with `gc.ttl`, before it collects anything.
    pub const NAME: &str = "backup.pins";

    /// The oldest moment that must stay readable.
    pub fn oldest(&self, limits: PinLimits) -> Option<Timestamp> {
        self.all.iter().filter_map(|pin| pin.moment(limits)).min()
    }

    /// The number of jobs and schedules that keep versions for more than their period and twice `gc.ttl`.
    pub fn overdue(&self, limits: PinLimits) -> usize {
        let is_overdue = |pin: &&Pin| {
            let usual = pin.every.saturating_add(limits.ttl.as_nanos().saturating_mul(2));
            pin.is_awaited() && pin.moment(limits).is_some_and(|at| limits.now.since(at).as_nanos() > usual)
        };
        self.all.iter().filter(is_overdue).count()
    }

    /// Sets the pin of a job. Of the finished backups of a series only the newest keeps one, with the series' schedule.
    pub fn put(&mut self, mut pin: Pin) {
        self.all.retain(|other| other.job != pin.job);
        let (series, has_ended) = (pin.series, pin.ended > 0);
        for other in self.all.extract_if(.., |other| has_ended && other.ended > 0 && other.series == series) {
            let Pin { schedule, every, .. } = if pin.schedule == 0 { other } else { pin };
            pin = Pin { schedule, every, ..std::cmp::max_by_key(other, pin, |pin| pin.until) };
        }
        self.all.push(pin);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn look(pins: &Pins, now: u64) -> (Option<u64>, usize) {
        let [ttl, age_max] = [10, 100].map(Duration::from_nanos);
        let limits = PinLimits { now: Timestamp::from_nanos(now), ttl, age_max };
        (pins.oldest(limits).map(Timestamp::as_nanos), pins.overdue(limits))
    }

    #[test]
    fn a_running_backup_keeps_its_predecessors_moment_and_then_its_own_up_to_the_limit() {
        let mut pins = Pins::default();
        let pin = Pin { job: 1, since: 100, until: 110, ..Pin::default() };
        pins.put(pin);
        let seen = [120, 121, 201, 211].map(|now| look(&pins, now));
        assert_eq!(seen, [(Some(100), 0), (Some(100), 1), (Some(110), 1), (None, 0)]);
        pins.put(Pin { since: 0, ended: 150, ..pin });
        assert_eq!([160, 161].map(|now| look(&pins, now)), [(Some(110), 0), (None, 0)]);
    }

    #[test]
    fn a_schedule_keeps_the_moment_of_the_newest_backup_of_its_series() {
        let mut pins = Pins::default();
        pins.put(Pin { job: 1, until: 100, ended: 101, schedule: 9, every: 30, ..Pin::default() });
        assert_eq!([150, 151].map(|now| look(&pins, now)), [(Some(100), 0), (Some(100), 1)]);
        pins.put(Pin { job: 2, until: 160, ended: 161, ..Pin::default() });
        pins.put(Pin { job: 3, until: 120, ended: 162, ..Pin::default() });
        assert_eq!((look(&pins, 200), pins.all.len()), ((Some(160), 0), 1));
    }
}
