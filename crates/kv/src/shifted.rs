//! Completes a time shift in the records of the system keyspace (docs/decisions/0124).
//!
//! Nodes shift the timestamps of versions, and know nothing of values. Before any node serves again, one transaction
//! clamps the timestamps inside records to the present, begins a new history, and notes that the past is given up.

use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use meridian_keys::{SystemKey, change_log, system_span};
use meridian_kv_api::{Kv, KvError, KvWrite, Locking, ReadBound, ReadOnlyOptions, Runs, ScanRequest};
use meridian_standby::frontier::IngestLease;
use meridian_standby::view::View;
use meridian_standby::{FrontierRecord, History, SiteState, view};
use meridian_types::{Duration, Key, Timestamp, TxnId};

use crate::gateway::{Core, Gateway};
use crate::planted::Planted;
use crate::site::{SpanRecord, StoredRuns};
use crate::{annotations, trusted};

/// Clamps a record of the layers above to the given present, after a shift by the given duration. `None` deletes it.
pub type ClampRecord = fn(&SystemKey, Bytes, Timestamp, Duration) -> Result<Option<Bytes>, KvError>;

/// The record of the last shift that is complete.
#[derive(Clone, Copy, Default)]
struct Completed {
    /// The total of all shifts.
    total: Duration,
    /// Earlier moments cannot be read.
    past_begins: Timestamp,
}

impl Completed {
    fn key() -> Key {
        SystemKey::SiteNote("shift".into()).encode()
    }

    fn encode(self) -> Bytes {
        [self.total.as_nanos(), self.past_begins.as_nanos()].into_iter().flat_map(u64::to_be_bytes).collect()
    }

    fn decode(mut bytes: &[u8]) -> Option<Completed> {
        let total = Duration::from_nanos(bytes.try_get_u64().ok()?);
        Some(Completed { total, past_begins: Timestamp::from_nanos(bytes.try_get_u64().ok()?) })
    }
}

fn malformed(key: &SystemKey) -> KvError {
    KvError::Internal { detail: format!("the record {key:?} is malformed") }
}

/// Clamps timestamps to `now`. [`Timestamp::MAX`] stands for no bound, and stays.
fn clamp<const N: usize>(times: [&mut Timestamp; N], now: Timestamp) {
    times.into_iter().filter(|at| **at < Timestamp::MAX).for_each(|at| *at = now.min(*at));
}

/// The store's own records, clamped to `now`. The outer `None` says that a record is malformed.
fn clamp_own(key: &SystemKey, value: Bytes, now: Timestamp) -> Option<Option<Bytes>> {
    Some(Some(match key {
        SystemKey::Site => {
            let clamp_state = |s: &mut SiteState| {
                clamp([&mut s.lease_end, &mut s.alone_until, &mut s.deadline], now);
                clamp([&mut s.cut, &mut s.previous_end, &mut s.beginning], now);
            };
            SiteState::decode(&value)?.changed(clamp_state).encode()
        }
        SystemKey::Frontier => {
            let mut record = FrontierRecord::decode(&value)?;
            clamp([&mut record.frontier, &mut record.safe, &mut record.first_copy], now);
            record.encode()
        }
        SystemKey::History(_) => {
            let mut record = History::decode(&value)?;
            clamp([&mut record.cut, &mut record.lease_end, &mut record.beginning], now);
            record.encode()
        }
        SystemKey::IngestLease => {
            let lease = IngestLease::decode(&value)?;
            IngestLease { end: lease.end.min(now), ..lease }.encode()
        }
        SystemKey::View(_) => {
            let mut row = View::decode(&value)?;
            // A primary whose clock is right may rely on its lease.
            clamp([&mut row.lease_end, &mut row.alone_until], now + view::LEASE);
            clamp([&mut row.renewed, &mut row.previous_end], now);
            row.encode()
        }
        SystemKey::Filled(_) | SystemKey::Abandoned(_) => {
            let record = SpanRecord::decode(&value)?;
            SpanRecord { at: record.at.min(now), ..record }.encode()
        }
        SystemKey::SiteNote(name) if name == trusted::NOTE => {
            trusted::encode(trusted::decode(Some(&value))?.min(now))
        }
        SystemKey::Placement(name) if annotations::is_ahead(name, &value, now) => return Some(None),
        _ => value,
    }))
}

impl Core {
    /// Zero unless the cluster has made a time shift.
    pub(crate) fn past_begins(&self) -> Timestamp {
        self.past_begins.get().copied().unwrap_or_default()
    }

    /// Refuses a moment before the last time shift. Its versions are there, but bear the timestamps of other moments.
    pub(crate) fn check_past(&self, at: Timestamp) -> Result<(), KvError> {
        let horizon = self.past_begins();
        if at < horizon { Err(KvError::SnapshotTooOld { at, horizon }) } else { Ok(()) }
    }
}

impl Gateway {
    /// The first moment after the last time shift; zero without one.
    pub fn past_begins(&self) -> Timestamp {
        self.core.past_begins()
    }

    /// Completes the shifts up to `total`, which this node's folder has made, unless another node has. Call it before the
    /// node runs any other transaction.
    ///
    /// # Errors
    /// The system keyspace cannot be read or written, or another node was quicker. Call it again.
    pub fn complete_shift(
        &self,
        total: Duration,
        clamp_record: ClampRecord,
    ) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            let gateway = self.ungated();
            let snapshot = gateway
                .begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false });
            let keys = [&[Completed::key()][..], &StoredRuns::keys()].concat();
            let stored = snapshot.multi_get(keys.clone(), Locking::PLAIN).await?;
            let mut completed = stored[0].as_deref().and_then(Completed::decode).unwrap_or_default();
            if completed.total < total {
                let (now, by) = (self.core.now()?.earliest(), total.saturating_sub(completed.total));
                completed = Completed { total, past_begins: now };
                let mut writes = vec![
                    KvWrite { key: Completed::key(), value: Some(completed.encode()) },
                    KvWrite { key: change_log::last_trim(), value: None },
                ];
                if !self.core.has(Planted::ShiftKeepsRuns) {
                    let runs = Runs::first(self.new_run_id(), Timestamp::ZERO).cut(
                        Timestamp::ZERO,
                        now,
                        self.new_run_id(),
                    );
                    writes.extend(StoredRuns::writes(&stored[1..], Some(&runs)));
                }
                let mut rest = Some(system_span()).filter(|_| !self.core.has(Planted::ShiftSkipsRecords));
                while let Some(span) = rest {
                    let request =
                        ScanRequest { span, reverse: false, limit: usize::MAX, locking: Locking::PLAIN };
                    let page = snapshot.scan(request).await?;
                    for (key, value) in page.rows {
                        // A key that this build does not know has no timestamps that it could clamp.
                        let Ok(name) = SystemKey::decode(key.as_bytes()) else { continue };
                        let clamped = clamp_own(&name, value.clone(), now).ok_or_else(|| malformed(&name))?;
                        let clamped =
                            clamped.map(|value| clamp_record(&name, value, now, by)).transpose()?.flatten();
                        writes.extend(
                            (clamped.as_ref() != Some(&value)).then_some(KvWrite { key, value: clamped }),
                        );
                    }
                    rest = page.resume;
                }
                // No node writes records before the shift is complete, so the snapshot holds while these three are unchanged.
                let overtaken =
                    || KvError::Unavailable { detail: "another node has completed the time shift".into() };
                // Prepared transactions hold their tables' descriptors, and cannot end before a node serves.
                let finisher = self.core.next_id(None).map(TxnId::finisher);
                gateway
                    .update_as(finisher, keys, |found| {
                        if found == stored { Ok(writes.clone()) } else { Err(overtaken()) }
                    })
                    .await?;
                tracing::warn!(
                    ?by,
                    "the time shift is complete: a new history begins, and the past before it is given up"
                );
            }
            self.core.wait_past(completed.past_begins).await;
            if !self.core.has(Planted::ShiftKeepsPast) {
                self.core.past_begins.get_or_init(|| completed.past_begins);
            }
            Ok(())
        })
    }
}
