//! Finds the runs of deleted rows before a query meets them (docs/decisions/0076).
//!
//! ```text
//!   rows     o o x x x x x x x x x x x x o o        x dead, o live
//!   sample             ^         ^
//!   forward            ------------------>          to the next live row; further tombstones on the way are done
//!   backward   <-------------------------           only if that has left a gap
//! ```
//! Both are ordinary scans, which record the gaps that they pass. Their rows are dropped.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_keys::{family, version};
use meridian_mvcc::{Marks, ScanOptions};
use meridian_storage::StorageError;
use meridian_types::{FamilyMember, Key, Span, Timestamp};

use super::Upkeep;
use crate::background::Hurry;
use crate::disk::tombstones::Tombstone;
use crate::host::Host;
use crate::replicas::cell::{Cell, Phase};

impl Upkeep {
    /// Starts a round over the sampled tombstones, if there are any and no round is running.
    pub(crate) fn survey(self: &Arc<Self>, host: &dyn Host) {
        let Some(mut sample) = self.disk.tombstones().begin_round() else { return };
        let upkeep = self.clone();
        // The thread takes locks that writes need, so it must not have a low priority.
        host.in_background("survey".to_owned(), Hurry::Some, move |host| async move {
            sample.sort_by(|a, b| a.key.cmp(&b.key));
            let mut left = Vec::new();
            for cell in host.cells().all() {
                if let Err(error) = upkeep.survey_replica(&*host, &cell, &sample, &mut left) {
                    drop(host.read_failed(&cell, &error));
                }
            }
            upkeep.disk.tombstones().end_round(left);
        });
    }

    /// Surveys the replica's part of a sorted sample. Tombstones that are still hidden go to `left`.
    fn survey_replica(
        &self,
        host: &dyn Host,
        cell: &Cell,
        sample: &[Tombstone],
        left: &mut Vec<Tombstone>,
    ) -> Result<(), StorageError> {
        let (span, marks) = {
            let core = cell.core.lock();
            if core.phase != Phase::Serving || !core.replica.holds_data() {
                return Ok(());
            }
            (core.replica.descriptor().span.intersect(&meridian_keys::user_span()), core.replica.marks())
        };
        let sample = &sample[sample.partition_point(|tombstone| tombstone.key < span.start)..];
        let sample = &sample[..sample.partition_point(|tombstone| span.contains(tombstone.key.as_bytes()))];
        // These marks may get old during the round. They then hide too much, which only shortens a gap.
        let Some(marks) = marks else {
            left.extend_from_slice(sample);
            return Ok(());
        };
        // The first live row behind the last run of each member; `None` at the end of the span.
        let mut reached_by_member = BTreeMap::new();
        for tombstone in sample {
            let Tombstone { key, mark } = tombstone;
            let member = FamilyMember::of(key.as_bytes());
            let reached = reached_by_member.entry(member).or_insert(Some(Key::MIN));
            if mark.is_some_and(|mark| marks.shown.get(&mark) == Some(&None)) {
                left.push(tombstone.clone());
            } else if reached.as_ref().is_some_and(|reached| key >= reached) {
                let index = member.and_then(|_| family::index_around(key.as_bytes()));
                let span = span.intersect(&index.unwrap_or(Span::ALL));
                *reached = self.first_live(host, span.starting_at(key.clone()), false, &marks)?;
                if self.is_in_gap(key) {
                    let end = reached.clone().or_else(|| span.end.clone());
                    self.first_live(host, span.ending_at(end), true, &marks)?;
                }
            }
        }
        Ok(())
    }

    fn is_in_gap(&self, key: &Key) -> bool {
        let row = version::versions_in(&Span::point(key));
        let member = FamilyMember::of(key.as_bytes());
        self.disk
            .reader()
            .gaps()
            .is_some_and(|gaps| gaps.first_in(member, &row, Timestamp::MAX, false).is_some())
    }

    /// Scans the newest versions of a span up to its first live row, and returns that row's key.
    fn first_live(
        &self,
        host: &dyn Host,
        span: Span,
        reverse: bool,
        marks: &Marks,
    ) -> Result<Option<Key>, StorageError> {
        let mut rest = Some(span);
        while let Some(span) = rest.filter(|_| !host.is_stopped()) {
            let (at, marks) = (Timestamp::MAX, Some(marks));
            let options = ScanOptions { span: &span, at, reverse, limit_rows: 1, limit_bytes: 1, marks };
            let page = meridian_mvcc::scan(self.disk.reader(), &options)?;
            if let Some((key, _)) = page.rows.last() {
                return Ok(Some(Key::copy_from(key)));
            }
            rest = page.resume;
        }
        Ok(None)
    }
}
