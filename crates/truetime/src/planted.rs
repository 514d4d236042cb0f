//! Bugs that are compiled in under the feature `planted-bugs` only, so that the simulation can prove that it would
//! find them. Without the feature every question is answered `false` at compile time.

/// One wrong behaviour.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(feature = "planted-bugs"), expect(unreachable_pub, reason = "public only under the feature"))]
pub enum Planted {
    /// Epsilon does not grow between polls (breaks I-1).
    NoDrift,
    /// One master is believed, whatever the others say (breaks I-1).
    TrustAnybody,
    /// The oscillator goes on counting after a break as if nothing had happened (breaks I-1).
    BreakIgnored,
    /// The kernel's bound is believed, whatever the daemon told it (breaks I-1).
    TrustKernelBound,
    /// A leap second is not spread: the clock jumps (breaks I-1).
    LeapIgnored,
    /// A large jump of the source is followed (the cluster commits in the future).
    JumpFollowed,
    /// A restart ends a refusal.
    RefusalForgotten,
    /// A refusal stays when the source is right again.
    RefusalKept,
    /// The time after a break that the kernel reported is taken for a jump.
    BreakRefused,
    /// A refusal stays although the peers are sure of the new time.
    VouchingIgnored,
    /// One sure peer ends a refusal.
    OnePeerVouches,
    /// The stored past is not read back (a node without replicas reads old rows).
    PastForgotten,
    /// The past leaves out the commits since it was last stored.
    CommitsForgotten,
    /// A commit that lies in the future by design counts as a time that has passed.
    FutureCommitBelieved,
    /// A time is stored as past although no peer has confirmed it.
    PastUnconfirmed,
    /// Clocks are not compared.
    PeersIgnored,
    /// A starting clock is sure before its peers can answer.
    PeersNotAwaited,
    /// A majority of the peers that are heard dismisses a clock (one wrong node stops another).
    MajorityOfHeard,
    /// A beat is taken to arrive at once (a late one dismisses a right clock).
    LateBeatBelieved,
}

impl crate::ClockConfig {
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn has(&self, bug: Planted) -> bool {
        self.planted == Some(bug)
    }

    #[cfg(not(feature = "planted-bugs"))]
    #[expect(clippy::unused_self, reason = "the question is the same with and without the feature")]
    pub(crate) const fn has(&self, _bug: Planted) -> bool {
        false
    }
}

impl crate::SystemClock {
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn has(&self, bug: Planted) -> bool {
        self.planted == Some(bug)
    }

    #[cfg(not(feature = "planted-bugs"))]
    #[expect(clippy::unused_self, reason = "the question is the same with and without the feature")]
    pub(crate) const fn has(&self, _bug: Planted) -> bool {
        false
    }
}

impl crate::Continuity {
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn has(&self, bug: Planted) -> bool {
        self.planted == Some(bug)
    }

    #[cfg(not(feature = "planted-bugs"))]
    #[expect(clippy::unused_self, reason = "the question is the same with and without the feature")]
    pub(crate) const fn has(&self, _bug: Planted) -> bool {
        false
    }
}
