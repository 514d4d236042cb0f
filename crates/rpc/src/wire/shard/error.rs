//! Wire conversions of a shard's errors.

use meridian_shard::{AbortReason, ShardError, UnfitReason};
use meridian_types::{GroupId, Key, NodeId};

use super::ts;
use crate::wire::proto::shard_error as e;
use crate::wire::{WireError, need, proto};

impl From<AbortReason> for e::AbortReason {
    fn from(reason: AbortReason) -> Self {
        use e::abort_reason::Kind as K;
        let mut wounded_over = None;
        let kind = match reason {
            AbortReason::Wounded { by, key } => {
                wounded_over = key.map(Key::into_bytes);
                K::WoundedBy(by.into())
            }
            AbortReason::LocksLost => K::LocksLost(proto::Empty {}),
            AbortReason::WouldDeadlock => K::WouldDeadlock(proto::Empty {}),
            AbortReason::NoTimestamp => K::NoTimestamp(proto::Empty {}),
            AbortReason::ByRecovery => K::ByRecovery(proto::Empty {}),
            AbortReason::Changed => K::Changed(proto::Empty {}),
        };
        e::AbortReason { kind: Some(kind), wounded_over }
    }
}

impl TryFrom<e::AbortReason> for AbortReason {
    type Error = WireError;
    fn try_from(reason: e::AbortReason) -> Result<Self, WireError> {
        use e::abort_reason::Kind as K;
        Ok(match need(reason.kind, "abort_reason.kind")? {
            K::WoundedBy(by) => {
                AbortReason::Wounded { by: by.into(), key: reason.wounded_over.map(Key::new) }
            }
            K::LocksLost(_) => AbortReason::LocksLost,
            K::WouldDeadlock(_) => AbortReason::WouldDeadlock,
            K::NoTimestamp(_) => AbortReason::NoTimestamp,
            K::ByRecovery(_) => AbortReason::ByRecovery,
            K::Changed(_) => AbortReason::Changed,
        })
    }
}

impl From<ShardError> for proto::ShardError {
    fn from(error: ShardError) -> Self {
        use e::Kind as K;
        let kind = match error {
            ShardError::NotLeader { group, leader } => {
                K::NotLeader(e::NotLeader { group: group.get(), leader: leader.map(NodeId::get) })
            }
            ShardError::WrongShard { descriptor } => K::WrongShard(descriptor.into()),
            ShardError::Outdated { descriptor } => K::Outdated(descriptor.into()),
            ShardError::UnknownGroup { group } => K::UnknownGroup(group.get()),
            ShardError::Aborted { reason } => K::Aborted(reason.into()),
            ShardError::WouldBlock => K::WouldBlock(proto::Empty {}),
            ShardError::LockTimeout => K::LockTimeout(proto::Empty {}),
            ShardError::AlreadyDecided { outcome } => K::AlreadyDecided(outcome.into()),
            ShardError::OutcomeUnknown => K::OutcomeUnknown(proto::Empty {}),
            ShardError::BelowHorizon { at, horizon } => {
                K::BelowHorizon(e::BelowHorizon { at: at.as_nanos(), horizon: horizon.as_nanos() })
            }
            ShardError::Overloaded => K::Overloaded(proto::Empty {}),
            ShardError::Unproven => K::Unproven(proto::Empty {}),
            ShardError::UnsoundChange => K::UnsoundChange(proto::Empty {}),
            ShardError::InFuture { at } => K::InFuture(at.as_nanos()),
            ShardError::Damaged { key } => K::Damaged(key.into_bytes()),
            ShardError::Unfit { reason } => K::Unfit(
                match reason {
                    UnfitReason::Clock => e::UnfitReason::Clock,
                    UnfitReason::Disk => e::UnfitReason::Disk,
                }
                .into(),
            ),
        };
        proto::ShardError { kind: Some(kind) }
    }
}

impl TryFrom<proto::ShardError> for ShardError {
    type Error = WireError;
    fn try_from(error: proto::ShardError) -> Result<Self, WireError> {
        use e::Kind as K;
        Ok(match need(error.kind, "shard_error.kind")? {
            K::NotLeader(m) => {
                ShardError::NotLeader { group: GroupId::new(m.group), leader: m.leader.map(NodeId::new) }
            }
            K::WrongShard(d) => ShardError::WrongShard { descriptor: d.try_into()? },
            K::Outdated(d) => ShardError::Outdated { descriptor: d.try_into()? },
            K::UnknownGroup(g) => ShardError::UnknownGroup { group: GroupId::new(g) },
            K::Aborted(reason) => ShardError::Aborted { reason: reason.try_into()? },
            K::WouldBlock(_) => ShardError::WouldBlock,
            K::LockTimeout(_) => ShardError::LockTimeout,
            K::AlreadyDecided(o) => ShardError::AlreadyDecided { outcome: o.try_into()? },
            K::OutcomeUnknown(_) => ShardError::OutcomeUnknown,
            K::BelowHorizon(m) => ShardError::BelowHorizon { at: ts(m.at), horizon: ts(m.horizon) },
            K::Overloaded(_) => ShardError::Overloaded,
            K::Unproven(_) => ShardError::Unproven,
            K::UnsoundChange(_) => ShardError::UnsoundChange,
            K::InFuture(at) => ShardError::InFuture { at: ts(at) },
            K::Damaged(key) => ShardError::Damaged { key: Key::new(key) },
            K::Unfit(reason) => ShardError::Unfit {
                reason: match e::UnfitReason::try_from(reason) {
                    Ok(e::UnfitReason::Clock) => UnfitReason::Clock,
                    Ok(e::UnfitReason::Disk) => UnfitReason::Disk,
                    Ok(e::UnfitReason::Unspecified) | Err(_) => {
                        return Err(WireError::Missing { field: "shard_error.unfit" });
                    }
                },
            },
        })
    }
}
