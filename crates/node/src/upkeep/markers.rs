//! When the vacuum compacts the spans in which it has deleted much.
//!
//! A deletion leaves a marker in the engine, which scans step over, and frees no space before a compaction. But one that
//! the vacuum asks for costs a flush, and hot rows would cause it in every pass. So markers are left for a while.

use meridian_mvcc::Expired;
use meridian_tuning::tunable;
use meridian_types::{Duration, Span, SpanSet, Timestamp};

tunable! {
    /// A step that frees fewer bytes leaves them to ordinary compactions.
    const DENSE_BYTES: usize = 32 << 10, small = 512;

    /// No more deleted versions than this wait for their compaction, nor more of their bytes.
    const VERSIONS_MAX: usize = 1 << 18, small = 64;
    const BYTES_MAX: usize = 256 << 20, small = 4 << 10;
}

/// So many markers of hot rows count as one, since only backward scans and reads near the horizon meet them.
const HOT_MARKERS: usize = 4;

/// Overwritten versions wait if their replica was compacted less than this time ago.
const INTERVAL: Duration = Duration::from_secs(300);

/// The dense runs of one replica's deletion markers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Markers {
    /// Spans of versions.
    spans: SpanSet,
    versions: usize,
    bytes: usize,
    has_dead_rows: bool,
    /// Monotonic time.
    waits_until: Timestamp,
}

impl Markers {
    /// Adds a step through a span of versions, unless a compaction would mostly rewrite rows that stay.
    pub(super) fn note(&mut self, span: Span, step: &Expired) {
        let has_dead_rows = DENSE_BYTES.is_reached_by(step.dead_bytes);
        if has_dead_rows || (step.bytes >= step.kept_bytes / 2 && DENSE_BYTES.is_reached_by(step.bytes)) {
            self.spans.insert(span);
            self.versions += step.versions.len() - step.hot_versions + step.hot_versions / HOT_MARKERS;
            self.bytes += step.bytes;
            self.has_dead_rows |= has_dead_rows;
        }
    }

    /// True if they can't wait for the end of the pass.
    pub(super) fn are_many(&self) -> bool {
        VERSIONS_MAX.is_reached_by(self.versions) || BYTES_MAX.is_reached_by(self.bytes)
    }

    /// True if they should not wait for another pass. Queues can't, since each search for a job begins among dead rows.
    pub(super) fn are_due(&self, now: Timestamp) -> bool {
        self.has_dead_rows || now >= self.waits_until
    }

    pub(super) fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// The spans to compact.
    pub(super) fn take(&mut self, now: Timestamp) -> SpanSet {
        std::mem::replace(self, Markers { waits_until: now + INTERVAL, ..Markers::default() }).spans
    }
}

#[cfg(test)]
mod tests {
    use meridian_mvcc::Pending;

    use super::*;

    fn step(bytes: usize, dead_bytes: usize, kept_bytes: usize) -> Expired {
        let (versions, sample, pending) = (Vec::new(), Vec::new(), Pending::NOTHING);
        let (waiting, waiting_bytes) = (0, 0);
        Expired {
            versions,
            hot_versions: 0,
            bytes,
            dead_bytes,
            kept_bytes,
            waiting,
            waiting_bytes,
            rows: 1,
            pending,
            sample,
            resume: None,
        }
    }

    #[test]
    fn overwrites_are_compacted_at_intervals_and_dead_rows_at_once() {
        let (mut markers, now) = (Markers::default(), Timestamp::ZERO + INTERVAL);
        markers.note(Span::ALL, &step(1 << 20, 0, 3 << 20));
        assert!(markers.is_empty(), "most of the span stays");
        markers.note(Span::ALL, &step(1 << 20, 0, 1 << 20));
        assert!(markers.are_due(now) && !markers.take(now).is_empty(), "one UPDATE of all rows");
        markers.note(Span::ALL, &step(1 << 20, 0, 0));
        assert!(!markers.are_due(now) && !markers.are_many() && markers.are_due(now + INTERVAL));
        markers.note(Span::ALL, &step(DENSE_BYTES.get(), DENSE_BYTES.get(), 3 << 20));
        assert!(markers.are_due(now));
    }

    #[test]
    fn many_versions_or_bytes_do_not_wait_for_the_end_of_a_pass() {
        let half = vec![Default::default(); VERSIONS_MAX.get() / 2];
        let hot_versions = half.len() * HOT_MARKERS;
        let hot =
            Expired { versions: vec![Default::default(); hot_versions], hot_versions, ..step(1 << 20, 0, 0) };
        for half in [step(BYTES_MAX.get() / 2, 0, 0), Expired { versions: half, ..step(1 << 20, 0, 0) }, hot]
        {
            let mut markers = Markers::default();
            markers.note(Span::ALL, &half);
            assert!(!markers.are_many());
            markers.note(Span::ALL, &half);
            assert!(markers.are_many());
            assert!(!markers.take(Timestamp::ZERO).is_empty() && !markers.are_many());
        }
    }
}
