//! The trusted time, from which all retentions count back (docs/decisions/0123).
//!
//! It is the clock's time, except after a leap of the clock: a jump, or a pause of the whole cluster, which look alike.
//! It then goes on from where it was, [`RATE`] times as fast as the node's running time, until it has caught up. Each
//! node keeps its own, and exchanges it with one stored record, which carries it across restarts and to new nodes.
//!
//! Invariant: the trusted time is never ahead of the clock, and leaps by more than [`GRACE`] only if an operator agrees.

use std::time::Duration as StdDuration;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_keys::SystemKey;
use meridian_kv_api::{Kv, KvError, KvWrite, Locking, ReadBound, ReadOnlyOptions};
use meridian_types::{Duration, Key, Timestamp, TtInterval};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::gateway::Gateway;
use crate::planted::Planted;

/// While it lags, the trusted time advances by this many seconds in each second.
const RATE: u32 = 10;

/// A smaller lag is made up at once, so that an ordinary restart delays nothing.
const GRACE: Duration = Duration::from_secs(60);

/// The stored record trails a node's trusted time by about this much.
const STORE_EVERY: Duration = Duration::from_secs(30);

const ADVANCE_EVERY: StdDuration = StdDuration::from_secs(1);

/// A node's trusted time at one moment of its running time.
#[derive(Clone, Copy, Debug)]
struct Anchor {
    trusted: Timestamp,
    /// The clock's time, or an estimate while the clock is unsure.
    clock: Timestamp,
    taken: Instant,
    /// The value of the stored record, as far as the node knows.
    stored: Timestamp,
}

impl Anchor {
    /// The greatest trusted time that the rate allows by now.
    fn bound(&self) -> Timestamp {
        self.trusted + (self.taken.elapsed() * RATE).into()
    }

    fn at(&self, now: Timestamp) -> Timestamp {
        let bound = self.bound();
        if now <= bound + GRACE { now } else { bound }
    }

    /// The anchor of the present. Without a clock the trusted time gains nothing, since it may not be lagging.
    fn advanced(&self, now: Option<Timestamp>) -> Anchor {
        let (taken, elapsed) = (Instant::now(), Duration::from(self.taken.elapsed()));
        match now {
            Some(now) => Anchor { trusted: self.at(now), clock: now, taken, ..*self },
            None => Anchor { trusted: self.trusted + elapsed, clock: self.clock + elapsed, taken, ..*self },
        }
    }
}

/// A gateway's trusted time. Until [`Gateway::load_trusted_time`] it is zero, so nothing expires.
#[derive(Default)]
pub(crate) struct TrustedTime {
    anchor: Mutex<Option<Anchor>>,
    /// A time that an operator has agreed to, until the clock is sure and the anchor has taken it.
    accepted: Mutex<Option<Timestamp>>,
}

impl TrustedTime {
    /// The trusted time when the clock's is `now`.
    pub(crate) fn at(&self, now: Timestamp) -> Timestamp {
        self.anchor.lock().map_or(Timestamp::ZERO, |anchor| anchor.at(now))
    }

    fn change(&self, change: impl FnOnce(&mut Anchor)) -> Option<Anchor> {
        let mut anchor = self.anchor.lock();
        change(anchor.as_mut()?);
        *anchor
    }
}

/// The name of the record among the site's notes. Each site has its own clocks, and so its own record.
pub(crate) const NOTE: &str = "trusted";

fn key() -> Key {
    SystemKey::SiteNote(NOTE.into()).encode()
}

pub(crate) fn decode(stored: Option<&Bytes>) -> Option<Timestamp> {
    Some(Timestamp::from_nanos(u64::from_be_bytes(*stored?.first_chunk()?)))
}

pub(crate) fn encode(trusted: Timestamp) -> Bytes {
    Bytes::copy_from_slice(&trusted.as_nanos().to_be_bytes())
}

impl Gateway {
    async fn stored_trusted_time(&self) -> Result<Option<Timestamp>, KvError> {
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true };
        let txn = self.ungated().begin_read_only(options);
        Ok(decode(txn.get(key(), Locking::PLAIN).await?.as_ref()))
    }

    /// Reads the record at a node's start. A cluster without one is new or of an older release, and trusts its clock.
    ///
    /// # Errors
    /// The system shard or the clock cannot be read.
    pub fn load_trusted_time(&self) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            let stored = self.stored_trusted_time().await?.filter(|_| !self.core.has(Planted::TrustAtStart));
            let clock = self.core.now()?.earliest();
            *self.core.trusted.anchor.lock() = Some(Anchor {
                trusted: stored.map_or(clock, |stored| stored.min(clock)),
                clock,
                taken: Instant::now(),
                stored: stored.unwrap_or_default(),
            });
            Ok(())
        })
    }

    /// Lets the trusted time leap to `time`, which an operator has found right. It is stored within a second.
    pub fn trust(&self, time: Timestamp) {
        *self.core.trusted.accepted.lock() = Some(time);
    }

    /// Advances and stores the trusted time for ever.
    pub fn keep_trusted_time(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut was_lagging = false;
            loop {
                let now = self.core.now().ok().map(TtInterval::earliest);
                let advanced = self.core.trusted.change(|anchor| {
                    *anchor = anchor.advanced(now);
                    let accepted = self.core.trusted.accepted.lock().take_if(|_| now.is_some());
                    anchor.trusted = anchor.trusted.max(accepted.unwrap_or_default().min(anchor.clock));
                });
                if let Some(Anchor { trusted, clock, stored, .. }) = advanced.filter(|_| now.is_some()) {
                    let lag = clock.since(trusted);
                    match (std::mem::replace(&mut was_lagging, lag > GRACE), lag > GRACE) {
                        (false, true) => tracing::warn!(
                            ?lag,
                            "the clock has leapt, or the cluster has paused: expiry and garbage collection catch up \
                         gradually, or at once after `meridian clock accept`"
                        ),
                        (true, false) => {
                            tracing::info!("expiry and garbage collection have caught up with the clock")
                        }
                        _ => {}
                    }
                    if trusted >= stored + STORE_EVERY
                        && let Err(error) = self.exchange_trusted_time(trusted).await
                    {
                        tracing::debug!(%error, "the trusted time could not be stored");
                    }
                }
                tokio::time::sleep(ADVANCE_EVERY).await;
            }
        })
    }

    /// Raises the record to `trusted` unless another node has just done so, and adopts a greater one.
    async fn exchange_trusted_time(&self, trusted: Timestamp) -> Result<(), KvError> {
        let mut stored = self.stored_trusted_time().await?.unwrap_or_default();
        if trusted >= stored + STORE_EVERY {
            let raise = |found: Vec<Option<Bytes>>| {
                let is_lower = decode(found[0].as_ref()) < Some(trusted);
                Ok(Vec::from_iter(is_lower.then(|| KvWrite { key: key(), value: Some(encode(trusted)) })))
            };
            self.ungated().update(vec![key()], raise).await?;
            stored = trusted;
        }
        self.core.trusted.change(|anchor| {
            (anchor.stored, anchor.trusted) = (stored, anchor.trusted.max(stored.min(anchor.clock)));
        });
        Ok(())
    }

    /// An upper bound of the trusted time, for a caller that compares with the clock later.
    pub fn trusted_ceiling(&self) -> Timestamp {
        let Some(anchor) = *self.core.trusted.anchor.lock() else { return Timestamp::ZERO };
        match self.core.now().map(TtInterval::earliest) {
            Ok(now) if anchor.at(now) == now => now + GRACE,
            Ok(now) => anchor.at(now),
            Err(_) => anchor.trusted,
        }
    }

    /// How far the trusted time is behind the clock. Zero while either is unknown.
    pub fn trusted_lag(&self) -> Duration {
        let (anchor, now) =
            (*self.core.trusted.anchor.lock(), self.core.now().ok().map(TtInterval::earliest));
        anchor.zip(now).map_or(Duration::ZERO, |(anchor, now)| now.since(anchor.at(now)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::ZERO + Duration::from_secs(seconds)
    }

    #[tokio::test(start_paused = true)]
    async fn it_follows_small_steps_and_gains_on_a_leap_at_its_rate() {
        let pass = |seconds| tokio::time::advance(StdDuration::from_secs(seconds));
        let start = at(1_000);
        let mut anchor = Anchor { trusted: start, clock: start, taken: Instant::now(), stored: start };
        assert_eq!([1_060, 1_061].map(|now| anchor.at(at(now))), [at(1_060), start]);
        pass(100).await;
        anchor = anchor.advanced(None);
        assert_eq!(anchor.trusted, at(1_100), "an unsure clock earns no credit");
        let mut lags = Vec::new();
        for step in 0..5 {
            anchor = anchor.advanced(Some(at(4_700 + 100 * step)));
            lags.push(anchor.clock.since(anchor.trusted).as_millis() / 1_000);
            pass(100).await;
        }
        assert_eq!(lags, [3_600, 2_700, 1_800, 900, 0]);
    }
}
