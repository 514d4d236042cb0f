//! Wire conversions of read modes, read operations and their results.

use meridian_shard::{Digest, LockMode, ReadMode, ReadOp, ReadResult, WaitPolicy};
use meridian_types::{Change, ChangePosition, ChangesPage, Key, KeyValues, Timestamp};

use super::{ts, txn, unless_present};
use crate::wire::{WireError, need, proto};

impl From<LockMode> for proto::LockMode {
    fn from(m: LockMode) -> Self {
        match m {
            LockMode::KeyShare => proto::LockMode::KeyShare,
            LockMode::NoKeyExclusive => proto::LockMode::NoKeyExclusive,
            LockMode::Shared => proto::LockMode::Shared,
            LockMode::Exclusive => proto::LockMode::Exclusive,
        }
    }
}

impl TryFrom<proto::LockMode> for LockMode {
    type Error = WireError;
    fn try_from(m: proto::LockMode) -> Result<Self, WireError> {
        match m {
            proto::LockMode::KeyShare => Ok(LockMode::KeyShare),
            proto::LockMode::NoKeyExclusive => Ok(LockMode::NoKeyExclusive),
            proto::LockMode::Shared => Ok(LockMode::Shared),
            proto::LockMode::Exclusive => Ok(LockMode::Exclusive),
            proto::LockMode::Unspecified => Err(WireError::Missing { field: "lock_mode" }),
        }
    }
}

impl From<WaitPolicy> for proto::WaitPolicy {
    fn from(w: WaitPolicy) -> Self {
        match w {
            WaitPolicy::Wait | WaitPolicy::Patient | WaitPolicy::Sparing => proto::WaitPolicy::Wait,
            WaitPolicy::NoWait => proto::WaitPolicy::NoWait,
            WaitPolicy::SkipLocked { .. } => proto::WaitPolicy::SkipLocked,
        }
    }
}

fn wait_policy(l: &proto::read_mode::Locking) -> Result<WaitPolicy, WireError> {
    match l.wait() {
        proto::WaitPolicy::Wait if l.is_patient => Ok(WaitPolicy::Patient),
        proto::WaitPolicy::Wait if l.is_sparing => Ok(WaitPolicy::Sparing),
        proto::WaitPolicy::Wait => Ok(WaitPolicy::Wait),
        proto::WaitPolicy::NoWait => Ok(WaitPolicy::NoWait),
        proto::WaitPolicy::SkipLocked => Ok(WaitPolicy::SkipLocked {
            most: l.most.unwrap_or(u32::MAX),
            since: l.since.map_or(Timestamp::MAX, ts),
        }),
        proto::WaitPolicy::Unspecified => Err(WireError::Missing { field: "wait_policy" }),
    }
}

impl From<ReadMode> for proto::ReadMode {
    fn from(m: ReadMode) -> Self {
        use proto::read_mode::{Kind as K, Locking, Own, Past};
        let kind = match m {
            ReadMode::Locking { txn, mode, wait, below_layer } => {
                let (most, since) = match wait {
                    WaitPolicy::SkipLocked { most, since } => {
                        (Some(most).filter(|most| *most < u32::MAX), unless_present(since))
                    }
                    WaitPolicy::Wait | WaitPolicy::Patient | WaitPolicy::Sparing | WaitPolicy::NoWait => {
                        (None, None)
                    }
                };
                K::Locking(Locking {
                    txn: Some(txn.into()),
                    mode: proto::LockMode::from(mode).into(),
                    wait: proto::WaitPolicy::from(wait).into(),
                    is_patient: wait == WaitPolicy::Patient,
                    is_sparing: wait == WaitPolicy::Sparing,
                    most,
                    since,
                    below_layer,
                })
            }
            ReadMode::Strong => K::Strong(proto::Empty {}),
            ReadMode::At(at) => K::At(at.as_nanos()),
            ReadMode::Past { at, safe } => K::Past(Past { at: at.as_nanos(), safe: safe.as_nanos() }),
            ReadMode::Own { txn, at, below_layer } => {
                K::Own(Own { txn: Some(txn.into()), at: at.as_nanos(), below_layer })
            }
        };
        proto::ReadMode { kind: Some(kind) }
    }
}

impl TryFrom<proto::ReadMode> for ReadMode {
    type Error = WireError;
    fn try_from(m: proto::ReadMode) -> Result<Self, WireError> {
        use proto::read_mode::Kind as K;
        Ok(match need(m.kind, "read_mode.kind")? {
            K::Locking(l) => ReadMode::Locking {
                mode: l.mode().try_into()?,
                wait: wait_policy(&l)?,
                below_layer: l.below_layer,
                txn: txn(l.txn, "read_mode.txn")?,
            },
            K::Strong(_) => ReadMode::Strong,
            K::At(at) => ReadMode::At(ts(at)),
            K::Past(p) => ReadMode::Past { at: ts(p.at), safe: ts(p.safe) },
            K::Own(o) => {
                ReadMode::Own { at: ts(o.at), below_layer: o.below_layer, txn: txn(o.txn, "read_mode.txn")? }
            }
        })
    }
}

impl From<ReadOp> for proto::ReadOp {
    fn from(op: ReadOp) -> Self {
        use proto::read_op::{Changed, Changes, Kind as K, Scan, Versions};
        let kind = match op {
            ReadOp::Get(key) => K::Get(key.into_bytes()),
            ReadOp::Versions { span, after, first_until, max_bytes } => K::Versions(Versions {
                span: Some(span.into()),
                after: after.map(Timestamp::as_nanos),
                first_until: first_until.as_nanos(),
                max_bytes: max_bytes as u64,
            }),
            ReadOp::Digest { span, limit_bytes } => {
                K::Digest(proto::read_op::Digest { span: Some(span.into()), limit_bytes: limit_bytes as u64 })
            }
            ReadOp::Scan { span, reverse, limit_rows, limit_bytes } => K::Scan(Scan {
                span: Some(span.into()),
                reverse,
                limit_rows: limit_rows as u64,
                limit_bytes: limit_bytes as u64,
            }),
            ReadOp::Unchanged { span, since } => {
                K::Unchanged(Changed { span: Some(span.into()), since: since.as_nanos() })
            }
            ReadOp::Changed { span, since } => {
                K::Changed(Changed { span: Some(span.into()), since: since.as_nanos() })
            }
            ReadOp::Changes { span, after, end, max_bytes, labels } => K::Changes(Changes {
                labels: labels.into_vec(),
                span: Some(span.into()),
                after: Some(after.into()),
                end: Some(end.into()),
                max_bytes: max_bytes as u64,
            }),
        };
        proto::ReadOp { kind: Some(kind) }
    }
}

impl TryFrom<proto::ReadOp> for ReadOp {
    type Error = WireError;
    fn try_from(op: proto::ReadOp) -> Result<Self, WireError> {
        use proto::read_op::Kind as K;
        Ok(match need(op.kind, "read_op.kind")? {
            K::Get(key) => ReadOp::Get(Key::new(key)),
            K::Versions(v) => ReadOp::Versions {
                span: need(v.span, "versions.span")?.into(),
                after: v.after.map(ts),
                first_until: ts(v.first_until),
                max_bytes: size(v.max_bytes, "versions.max_bytes")?,
            },
            K::Digest(d) => ReadOp::Digest {
                span: need(d.span, "digest.span")?.into(),
                limit_bytes: size(d.limit_bytes, "digest.limit_bytes")?,
            },
            K::Scan(s) => ReadOp::Scan {
                span: need(s.span, "scan.span")?.into(),
                reverse: s.reverse,
                limit_rows: size(s.limit_rows, "scan.limit_rows")?,
                limit_bytes: size(s.limit_bytes, "scan.limit_bytes")?,
            },
            K::Unchanged(c) => {
                ReadOp::Unchanged { span: need(c.span, "unchanged.span")?.into(), since: ts(c.since) }
            }
            K::Changed(c) => {
                ReadOp::Changed { span: need(c.span, "changed.span")?.into(), since: ts(c.since) }
            }
            K::Changes(c) => ReadOp::Changes {
                span: need(c.span, "changes.span")?.into(),
                after: need(c.after, "changes.after")?.into(),
                end: need(c.end, "changes.end")?.into(),
                max_bytes: size(c.max_bytes, "changes.max_bytes")?,
                labels: c.labels.into_iter().collect(),
            },
        })
    }
}

impl From<ChangePosition> for proto::ChangePosition {
    fn from(place: ChangePosition) -> Self {
        proto::ChangePosition { at: place.at.as_nanos(), key: place.key.map(Key::into_bytes) }
    }
}

impl From<proto::ChangePosition> for ChangePosition {
    fn from(place: proto::ChangePosition) -> Self {
        ChangePosition { at: ts(place.at), key: place.key.map(Key::new) }
    }
}

impl From<Change> for proto::read_result::Change {
    fn from(change: Change) -> Self {
        let Change { at, key, value, before } = change;
        proto::read_result::Change { at: at.as_nanos(), key: key.into_bytes(), value, before }
    }
}

impl From<proto::read_result::Change> for Change {
    fn from(change: proto::read_result::Change) -> Self {
        let proto::read_result::Change { at, key, value, before } = change;
        Change { at: ts(at), key: Key::new(key), value, before }
    }
}

impl From<ReadResult> for proto::ReadResult {
    fn from(r: ReadResult) -> Self {
        use proto::read_result::{Changes, Kind as K, Rows, Value};
        let kind = match r {
            ReadResult::Value(value) => K::Value(Value { value }),
            ReadResult::Rows { rows, resume } => {
                let (keys, values, lengths) = rows.into_lengths();
                K::Rows(Rows { keys, values, lengths, resume: resume.map(Into::into) })
            }
            ReadResult::Changed(changed) => K::Changed(changed),
            ReadResult::Versions(page) => K::Versions(page.into()),
            ReadResult::Digest(Digest { checksum, rows, bytes, rest }) => {
                K::Digest(proto::read_result::Digest {
                    checksum,
                    rows,
                    bytes,
                    rest: rest.map(Key::into_bytes),
                })
            }
            ReadResult::Changes { page, rest } => K::Changes(Changes {
                changes: page.changes.into_iter().map(Into::into).collect(),
                seen: Some(page.seen.into()),
                rest: rest.map(Into::into),
            }),
        };
        proto::ReadResult { kind: Some(kind) }
    }
}

impl TryFrom<proto::ReadResult> for ReadResult {
    type Error = WireError;
    fn try_from(r: proto::ReadResult) -> Result<Self, WireError> {
        use proto::read_result::Kind as K;
        Ok(match need(r.kind, "read_result.kind")? {
            K::Value(v) => ReadResult::Value(v.value),
            K::Changed(changed) => ReadResult::Changed(changed),
            K::Versions(page) => ReadResult::Versions(page.into()),
            K::Digest(proto::read_result::Digest { checksum, rows, bytes, rest }) => {
                ReadResult::Digest(Digest { checksum, rows, bytes, rest: rest.map(Key::new) })
            }
            K::Changes(c) => ReadResult::Changes {
                page: ChangesPage {
                    changes: c.changes.into_iter().map(Into::into).collect(),
                    seen: need(c.seen, "changes.seen")?.into(),
                },
                rest: c.rest.map(Into::into),
            },
            K::Rows(r) => ReadResult::Rows {
                rows: KeyValues::from_lengths(r.keys, r.values, &r.lengths)
                    .ok_or(WireError::OutOfRange { field: "rows.lengths" })?,
                resume: r.resume.map(Into::into),
            },
        })
    }
}

fn size(n: u64, field: &'static str) -> Result<usize, WireError> {
    usize::try_from(n).map_err(|_| WireError::OutOfRange { field })
}
