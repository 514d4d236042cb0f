//! Bugs that the keepers' simulation must find. Outside of tests every question is answered `false` at compile time.

/// One wrong behaviour. Each breaks T-1.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Bug {
    /// A keeper answers again before its promises have ended.
    NoSilence,
    /// A start forgets the ceiling.
    NoCeiling,
    /// The clock stays below the ceiling, but its promises do not.
    CeilingWithoutPromise,
    /// An asker counts a promise from the receipt.
    PromiseFromReceipt,
    /// The upper bound leaves out the round trip.
    NoRoundTrip,
    /// The bounds leave out the slew.
    NoSlew,
    /// A minority makes a reading.
    Minority,
    /// A joint set ends while promises of the old set alone are in use.
    NoWaitForPromises,
    /// A joint set ends before the new keepers have passed the old time.
    NoWaitForTime,
    /// A start forgets the stored set.
    #[cfg(test)]
    SetForgotten,
    /// A reading replaces the floor while the keeper's own promises last.
    FloorReadEarly,
    /// A reading's `earliest` replaces the floor.
    FloorFromEarliest,
}

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Bugs {
    #[cfg(test)]
    pub(super) planted: Option<Bug>,
}

impl Bugs {
    #[cfg(test)]
    pub(super) fn has(self, bug: Bug) -> bool {
        self.planted == Some(bug)
    }

    #[cfg(not(test))]
    pub(super) const fn has(self, _bug: Bug) -> bool {
        false
    }
}
