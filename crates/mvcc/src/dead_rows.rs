//! How scans find runs of deleted rows, and skip the runs that are known as [`Gaps`].

use meridian_storage::{Cursor, DeadRun, Family, Gaps, Reader, StorageError};
use meridian_tuning::tunable;
use meridian_types::{FamilyMember, Key, Span, Timestamp};

use crate::member::MemberFilter;
use crate::planted::{self, Planted};
use crate::{Marks, leave_row, shown_since, split, split_stored};

tunable! {
    /// A gap is extended when this many dead rows lie beside it. Stepping over fewer is cheaper than a survey.
    const EXTEND_BY: usize = 8, small = 1;
}

/// A part of a span that must be read, and the gap behind it.
pub(crate) struct Stretch {
    pub(crate) versions: Span,
    /// With an upper bound of the times of its deletions.
    pub(crate) gap: Option<(Span, Timestamp)>,
}

/// The member under which the gaps of a read are kept.
fn gap_owner(member: Option<FamilyMember>) -> Option<FamilyMember> {
    member.filter(|_| !planted::has(Planted::GapSpeaksForAll))
}

/// Divides a span at the gaps that a read of `member` at `at` can skip.
pub(crate) fn stretches(
    gaps: Option<&Gaps>,
    member: Option<FamilyMember>,
    versions: Span,
    at: Timestamp,
    reverse: bool,
) -> impl Iterator<Item = Stretch> {
    let mut rest = Some(versions);
    std::iter::from_fn(move || {
        let span = rest.take()?;
        let Some((gap, newest)) = gaps.and_then(|gaps| gaps.first_in(gap_owner(member), &span, at, reverse))
        else {
            return Some(Stretch { versions: span, gap: None });
        };
        let before = Span::new(span.start, Some(gap.start.clone()));
        let behind = Span::new(gap.end.clone().expect("a gap has an end"), span.end);
        let (near, far) = if reverse { (behind, before) } else { (before, behind) };
        rest = Some(far);
        Some(Stretch { versions: near, gap: Some((gap, newest)) })
    })
}

/// Tracks the dead rows and gaps that a scan passes, and collects the runs that are worth a survey.
#[derive(Default)]
pub(crate) struct Runs {
    /// `None` if the reader keeps no gaps.
    rows_min: Option<usize>,
    /// The bounds of the current run.
    start: Vec<u8>,
    end: Vec<u8>,
    rows: usize,
    gaps: usize,
    long: Vec<Span>,
}

impl Runs {
    pub(crate) fn new(gaps: Option<&Gaps>) -> Self {
        Runs { rows_min: gaps.map(Gaps::rows_min), ..Runs::default() }
    }

    fn is_open(&self) -> bool {
        self.rows + self.gaps > 0
    }

    pub(crate) fn pass_row(&mut self, row: &[u8]) {
        if !self.is_open() || row < self.start.as_slice() {
            row.clone_into(&mut self.start);
        }
        if !self.is_open() || row >= self.end.as_slice() {
            row.clone_into(&mut self.end);
            meridian_keys::version::make_row_end(&mut self.end);
        }
        self.rows += 1;
    }

    pub(crate) fn pass_gap(&mut self, gap: &Span) {
        let (start, end) = (gap.start.as_bytes(), gap.end.as_ref().expect("a gap has an end").as_bytes());
        if !self.is_open() || start < self.start.as_slice() {
            start.clone_into(&mut self.start);
        }
        if !self.is_open() || end > self.end.as_slice() {
            end.clone_into(&mut self.end);
        }
        self.gaps += 1;
    }

    /// Ends the current run, at a live row or at the end of the page.
    #[inline]
    pub(crate) fn close(&mut self) {
        if !self.is_open() {
            return;
        }
        let joins = self.gaps > 1 || (self.gaps == 1 && EXTEND_BY.is_reached_by(self.rows));
        if joins || self.rows_min.is_some_and(|min| self.rows >= min) {
            self.long.push(Span::new(Key::copy_from(&self.start), Some(Key::copy_from(&self.end))));
        }
        (self.rows, self.gaps) = (0, 0);
    }

    /// Reads the long runs again, and records them as gaps. The scan's own cursor cannot prove a gap, because nothing
    /// has watched the writes since it was opened.
    pub(crate) fn survey<R: Reader + ?Sized>(
        &mut self,
        reader: &R,
        member: Option<FamilyMember>,
        at: Timestamp,
        marks: Option<&Marks>,
    ) -> Result<(), StorageError> {
        self.close();
        let Some(gaps) = reader.gaps() else { return Ok(()) };
        for span in self.long.drain(..) {
            let survey = gaps.survey(gap_owner(member), span.clone());
            let mut runs = Vec::new();
            for stretch in stretches(Some(gaps), member, span, at, false) {
                let mut cursor = reader.cursor(Family::Data, &stretch.versions);
                MemberFilter::new(member, usize::MAX)
                    .read(&mut *cursor, |cursor| find_runs(cursor, stretch.versions, at, marks, &mut runs))?;
            }
            survey.keep(runs);
        }
        Ok(())
    }
}

/// Adds the runs of rows whose newest version is a tombstone that is committed by `at`.
fn find_runs(
    cursor: &mut dyn Cursor,
    versions: Span,
    at: Timestamp,
    marks: Option<&Marks>,
    runs: &mut Vec<DeadRun>,
) -> Result<(), StorageError> {
    let (mut start, mut rows, mut row) = (versions.start, Vec::new(), Vec::new());
    let mut more = cursor.first()?;
    while more {
        let (prefix, commit) = split(cursor)?;
        prefix.clone_into(&mut row);
        let (mark, value) = split_stored(cursor.value(), cursor.key())?;
        // A read without marks knows only that marked versions are visible at its own timestamp.
        let since =
            if mark.is_some() && marks.is_none() { Some(at) } else { shown_since(mark, commit, marks) };
        let key = Key::copy_from(&row);
        // The reader's own uncommitted versions are shown from timestamp zero.
        match since.filter(|since| value.is_none() && (commit..=at).contains(since)) {
            Some(since) => rows.push((key, since)),
            None => {
                let behind = key.prefix_end().expect("a row's prefix ends with its terminator");
                let (start, rows) = (std::mem::replace(&mut start, behind), std::mem::take(&mut rows));
                runs.push(DeadRun { start, end: key, rows });
            }
        }
        more = leave_row(cursor, &mut row)?;
    }
    runs.push(DeadRun { start, end: versions.end.expect("a run has an end"), rows });
    Ok(())
}
