//! Erases an abandoned member of a family, whose keys lie among those of its neighbours (docs/decisions/0192).
//!
//! ```text
//!   Abandon{at} ... Collect{horizon >= at} --> Purge{first directories} --> ... --> Purge{last directories}
//!   a record        files are settled          the record shrinks                   the record goes
//! ```
//! An entry names directories and no versions, because replicas collect old versions at their own pace. Each replica
//! erases all that it has in the member's sections there (I-6).
//!
//! A member that was never read waits for the horizon too. Until then a late file of its backfill may arrive, which some
//! replicas would put in place before a step and others after it.
//!
//! Invariant (N-2): an entry erases only keys of a stored record that the horizon has passed.

use meridian_keys::{family, local};
use meridian_mvcc::Directories;
use meridian_storage::WriteBatch;
use meridian_tuning::tunable;
use meridian_types::{Key, Slot, Span, Timestamp};

use crate::codec::{CodecError, Decoder, Encoder};
use crate::command::Command;
use crate::fetch::{Purpose, Values, Wanted};
use crate::planted::Planted;
use crate::replica::{Replica, Step};
use crate::state::State;

tunable! {
    /// Steps of a cursor for each entry: a millisecond's work.
    const STEPS_AT_ONCE: usize = 2_048, small = 32;

    /// Fewer erased versions are left to ordinary compactions, because one of their own rewrites all neighbours.
    const COMPACTED_FROM: usize = 1 << 15, small = 8;
}

/// The erased versions whose space the data engine may still hold.
#[derive(Debug)]
pub(crate) struct Purged {
    bounds: Span,
    versions: usize,
    last_step: Slot,
}

/// One step of a member's erasure.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Purge {
    /// The record of the abandoned keys that are left.
    pub(crate) record: (Timestamp, Span),
    pub(crate) directories: Directories,
}

impl Purge {
    pub(crate) fn encode(&self, e: &mut Encoder) {
        let Purge { record: (at, span), directories } = self;
        e.timestamp(*at).span(span).keys(&directories.prefixes).keys(directories.rest.as_slice());
    }

    pub(crate) fn decode(d: &mut Decoder) -> Result<Self, CodecError> {
        let record = (d.timestamp()?, d.span()?);
        Ok(Purge { record, directories: Directories { prefixes: d.keys()?, rest: d.keys()?.pop() } })
    }

    /// The keys to erase. A directory may reach beyond the shard, so its section is cut to the record.
    pub(crate) fn sections(&self) -> Vec<Span> {
        let member = self.record.1.member().expect("only members are purged");
        let bounds = self.record.1.bounds();
        let section = |prefix: &Key| family::section(prefix.as_bytes(), member).intersect(&bounds);
        self.directories.prefixes.iter().map(section).collect()
    }
}

impl Replica {
    /// True once finished purges have erased enough for a compaction.
    pub fn has_purged(&self) -> bool {
        let is_ripe = |purged: &Purged| {
            COMPACTED_FROM.is_reached_by(purged.versions) && purged.last_step <= self.state.confirmed
        };
        self.state.purged.as_ref().is_some_and(is_ripe) && self.state.due_member().is_none()
    }

    /// The keys for that compaction, once.
    pub fn take_purged(&mut self) -> Option<Span> {
        let is_due = self.has_purged();
        self.state.purged.take_if(|_| is_due).map(|purged| purged.bounds)
    }

    /// Proposes the next step, once the last one is applied.
    pub(crate) fn purge_members(&mut self, cx: &mut Step<'_>) {
        let Some((leader, record)) = self.leader.as_ref().zip(self.state.due_member()) else { return };
        let is_free = leader.serving && !leader.is_draining() && leader.frozen.is_none();
        if !is_free || leader.erasing.is_some() || self.state.seal.is_some() || !self.can_propose() {
            return;
        }
        // The search must see the rows of settled files.
        if self.state.confirmed < self.state.purges_from {
            return;
        }
        let record = record.clone();
        let wanted = || Wanted::Directories { span: record.1.clone(), limit: STEPS_AT_ONCE.get() };
        let found = self.fetches.get(Purpose::Purge, self.state.purges_from, wanted, cx);
        let Some(Values::Directories(mut directories)) = found else { return };
        if directories.rest.is_some() {
            STEPS_AT_ONCE.note_crossing();
        }
        if self.config.has(Planted::PurgeEndsEarly) {
            directories.rest = None;
        }
        let slot = self.propose_plain(Command::Purge(Purge { record, directories }), cx);
        self.leader_mut().erasing = Some(slot);
    }
}

impl State {
    /// The first record of a member that the horizon has passed.
    pub(crate) fn due_member(&self) -> Option<&(Timestamp, Span)> {
        let mut due = self.abandoned.iter().take_while(|(at, _)| *at <= self.gc_horizon);
        due.find(|(_, span)| span.member().is_some())
    }

    /// Ends each entry that may make a record due. Kept files may have versions of the member, so they are settled.
    pub(crate) fn prepare_purges(&mut self, batch: &mut WriteBatch) {
        if self.due_member().is_some() {
            batch.settle(local::group_span(self.group));
            self.purges_from = self.emitted.next();
        }
    }

    pub(crate) fn apply_purge(&mut self, purge: Purge, read: Values, batch: &mut WriteBatch) {
        // A standby that is cleared for a new copy drops its records.
        if !self.abandoned.contains(&purge.record) {
            return;
        }
        let Purge { record: (at, span), directories } = purge;
        assert!(at <= self.gc_horizon, "{span:?} is purged while it can be read");
        let Values::Erasure(erasure) = read else { unreachable!("an entry makes its reads first") };
        let mut purged =
            Purged { bounds: span.bounds(), versions: erasure.versions(), last_step: self.emitted.next() };
        if let Some(earlier) = &self.purged {
            purged.bounds = purged.bounds.hull(&earlier.bounds);
            purged.versions += earlier.versions;
        }
        self.purged = Some(purged);
        erasure.write(batch);
        self.forget_abandoned(at, &span, batch);
        if let Some(rest) = directories.rest {
            self.keep_abandoned(at, span.starting_at(rest), batch);
        }
    }
}
