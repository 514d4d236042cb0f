//! Bugs that are compiled in under the feature `planted-bugs` only, so that the simulation can prove that it would find
//! them. Without the feature every question is answered `false` at compile time.

use crate::inner::Inner;

/// One wrong behaviour.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(feature = "planted-bugs"), expect(unreachable_pub, reason = "public only under the feature"))]
pub enum Planted {
    /// A node that went back in time votes on (breaks I-3: what it had accepted is forgotten).
    TrustFolder,
    /// A tied request tells its twin that it has started while it still waits (breaks T-1).
    StartedOnArrival,
    /// It does so although its replica cannot serve the timestamp yet (the read waits for the replica that lags).
    StartedBeforeSafeTime,
    /// A copy's base is used before it is durable (breaks A-5).
    UnsyncedBase,
    /// A read is answered although its replica's rows were removed or replaced meanwhile (breaks I-8).
    IgnoreRowsEpoch,
    /// All replicas of the node have this bug.
    #[cfg(feature = "planted-bugs")]
    Shard(meridian_shard::Planted),
}

impl Inner {
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn has(&self, bug: Planted) -> bool {
        self.planted.get() == Some(&bug)
    }

    #[cfg(not(feature = "planted-bugs"))]
    #[expect(clippy::unused_self, reason = "the question is the same with and without the feature")]
    pub(crate) const fn has(&self, _bug: Planted) -> bool {
        false
    }
}
