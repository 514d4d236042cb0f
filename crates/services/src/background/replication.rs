//! The state of replication slots and subscriptions.

use std::collections::BTreeMap;

use meridian_catalog::{Slot, Subscription};
use meridian_kv_api::Runs;
use meridian_types::{Duration, Timestamp, TtInterval};
use tokio::time::Instant;

/// A slot that is further behind has its shards asked how far back they reach, at most once in this time.
const CHECK_EVERY: Duration = Duration::from_secs(60);

/// A new attempt clears a subscription's error. It counts as failing for this long, unless it catches up.
const FAILURE_LINGERS: std::time::Duration = std::time::Duration::from_secs(120);

/// A replication slot's state, for metrics and alerts.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct SlotStatus {
    /// It has only lower-case letters, digits and underscores.
    pub name: String,
    /// A session reads it.
    pub is_active: bool,
    /// Changes that its subscriber needs are gone.
    pub is_lost: bool,
    /// The age of its confirmed place, in seconds.
    pub lag: u64,
    /// That age as a share of the time for which changes are kept.
    pub retention_used: f64,
}

/// A subscription's state, for metrics and alerts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SubscriptionStatus {
    /// Its `oid` in `pg_subscription`.
    pub id: u32,
    /// It is enabled, and its last attempt has ended in an error.
    pub is_failing: bool,
    /// `disable_on_error` has disabled it.
    pub is_stopped: bool,
    /// Seconds behind its publisher; 0 while it is disabled, and until its first copy has ended.
    pub lag: u64,
}

/// The answers of [`meridian_exec::Slots::is_lost`], which reads from shards, by the name of the slot.
#[derive(Default)]
pub(super) struct Losses(BTreeMap<String, Check>);

struct Check {
    confirmed: Timestamp,
    is_lost: bool,
    at: Instant,
}

impl Losses {
    /// The slot whose check is most overdue. One that keeps up needs none.
    pub(super) fn next_to_check<'s>(&mut self, slots: &'s [Slot], now: TtInterval) -> Option<&'s Slot> {
        let places: BTreeMap<&str, Timestamp> =
            slots.iter().map(|slot| (slot.name.as_str(), slot.confirmed)).collect();
        self.0.retain(|name, check| places.get(name.as_str()) == Some(&check.confirmed));
        let checked = |slot: &Slot| self.0.get(&slot.name).map(|check| check.at);
        let is_due = |slot: &&Slot| {
            !slot.is_temporary
                && slot.reader(now).is_none()
                && now.latest().since(slot.confirmed) > CHECK_EVERY
                && checked(slot).is_none_or(|at| at.elapsed() >= std::time::Duration::from(CHECK_EVERY))
        };
        slots.iter().filter(is_due).min_by_key(|slot| checked(slot))
    }

    pub(super) fn note(&mut self, slot: &Slot, is_lost: bool) {
        self.0.insert(slot.name.clone(), Check { confirmed: slot.confirmed, is_lost, at: Instant::now() });
    }

    /// `kept` is the time for which changes are kept.
    pub(super) fn statuses(
        &self,
        slots: &[Slot],
        runs: Option<&Runs>,
        now: TtInterval,
        kept: Duration,
    ) -> Vec<SlotStatus> {
        let status = |slot: &Slot| {
            let lag = now.latest().since(slot.confirmed);
            let is_found_lost = self.0.get(&slot.name).is_some_and(|check| check.is_lost);
            SlotStatus {
                name: slot.name.clone(),
                is_active: slot.reader(now).is_some(),
                is_lost: is_found_lost || slot.is_lost(now, kept) || slot.has_forked(runs),
                lag: lag.as_millis() / 1_000,
                retention_used: lag.as_millis() as f64 / kept.as_millis().max(1) as f64,
            }
        };
        slots.iter().filter(|slot| !slot.is_temporary).map(status).collect()
    }
}

/// For each failing subscription: when this node last saw its error, and how far it was then.
#[derive(Default)]
pub(super) struct Failures(BTreeMap<u32, (Instant, Option<Timestamp>)>);

impl Failures {
    pub(super) fn statuses(
        &mut self,
        subscriptions: &[Subscription],
        now: Timestamp,
    ) -> Vec<SubscriptionStatus> {
        let mut before = std::mem::take(&mut self.0);
        let mut statuses = Vec::with_capacity(subscriptions.len());
        for subscription in subscriptions {
            let &Subscription { oid: id, is_enabled, stops_on_error, caught_up, .. } = subscription;
            let has_error = subscription.error.is_some();
            let lingers = |(seen, then): &(Instant, Option<Timestamp>)| {
                seen.elapsed() < FAILURE_LINGERS && caught_up <= *then
            };
            let failure = if has_error {
                Some((Instant::now(), caught_up))
            } else {
                before.remove(&id).filter(lingers)
            };
            let failure = failure.filter(|_| is_enabled);
            self.0.extend(failure.map(|failure| (id, failure)));
            statuses.push(SubscriptionStatus {
                id,
                is_failing: failure.is_some(),
                // An inherited subscription is disabled with an error too, and counts as forked.
                is_stopped: !is_enabled && has_error && stops_on_error && !subscription.has_forked(),
                lag: caught_up.filter(|_| is_enabled).map_or(0, |at| now.since(at).as_millis() / 1_000),
            });
        }
        statuses
    }
}

#[cfg(test)]
mod tests {
    use meridian_catalog::DatabaseId;

    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::ZERO + Duration::from_secs(seconds)
    }

    #[test]
    fn a_subscription_fails_until_it_catches_up() {
        let empty = Subscription::decode(DatabaseId(1), "s", &[]).unwrap();
        let trying =
            Subscription { is_enabled: true, stops_on_error: true, caught_up: Some(at(10)), ..empty };
        let failed = Subscription { error: Some("refused".to_owned()), ..trying.clone() };
        let mut failures = Failures::default();
        let mut state = |subscription: &Subscription| {
            let status = failures.statuses(std::slice::from_ref(subscription), at(50)).remove(0);
            (status.is_failing, status.is_stopped, status.lag)
        };
        assert_eq!(state(&trying), (false, false, 40));
        assert_eq!(state(&failed), (true, false, 40));
        assert_eq!(state(&trying), (true, false, 40));
        assert_eq!(state(&Subscription { caught_up: Some(at(49)), ..trying }), (false, false, 1));
        assert_eq!(state(&Subscription { is_enabled: false, ..failed }), (false, true, 0));
    }
}
