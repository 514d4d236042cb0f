//! Reads many short spans that lie close together with a few scans across all of them.
//!
//! ```text
//!   spans   [a) [b)[c)  [d) [e)                    [x)
//!   pages   [---------)[-------------)  too sparse from here on: a seek for each span
//! ```
//! A locking read sweeps only spans that touch, so it locks nothing that it was not asked for. A sweep stays within
//! one member of a family.

use meridian_kv_api::{KvError, ScanPage, ScanRequest, SpansRequest};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Key, KeyValues, Span, limits};

use crate::limits::PAGE_BYTES;
use crate::read::{self, Reader};

shortcut! {
    /// One scan reads many short spans.
    const SWEEPS;
}

tunable! {
    /// Fewer spans do not repay the request that finds out how dense they are.
    const SPANS_MIN: usize = 64, eager = 2;
    /// Rows of that request.
    const FIRST_ROWS: usize = 128, small = 2;
}

/// Rows that a scan passes in the time of one seek.
const ROWS_PER_SEEK: usize = 16;
/// A sweep ends after so many pages that held hardly any span. One alone may be the end of a shard or of a cached page.
const POOR_PAGES_MAX: usize = 3;

/// Like [`read::pages`]. With `crosses_gaps` it may read the rows between the spans.
pub(crate) async fn pages<R: Reader>(
    reader: &R,
    request: &SpansRequest,
    crosses_gaps: bool,
) -> Result<Vec<ScanPage>, KvError> {
    let spans = &request.spans;
    let mut pages: Vec<Option<ScanPage>> = vec![None; spans.len()];
    if spans.len() >= SPANS_MIN.get() && SWEEPS.is_allowed() {
        reader.before_round(false)?;
        let mut order: Vec<usize> = (0..spans.len()).filter(|at| !spans[*at].is_empty()).collect();
        let members: Vec<_> = spans.iter().map(Span::sole_member).collect();
        order.sort_unstable_by_key(|at| (members[*at], &spans[*at]));
        let runs: Vec<&[usize]> = order
            .chunk_by(|a, b| members[*a] == members[*b] && (crosses_gaps || touch(&spans[*a], &spans[*b])))
            .collect();
        let mut room = PAGE_BYTES.get();
        for run in runs {
            if SPANS_MIN.is_reached_by(run.len()) {
                sweep(reader, request, run, &mut room, &mut pages).await?;
            }
        }
    }
    read::pages(reader, request, pages).await
}

/// True if `next` begins where `span` ends. The end of a prefix lacks the zero bytes that a carry leaves behind.
fn touch(span: &Span, next: &Span) -> bool {
    let rest = span.end.as_ref().and_then(|end| next.start.as_bytes().strip_prefix(end.as_bytes()));
    rest.is_some_and(|rest| rest.iter().all(|byte| *byte == 0))
}

/// Fills the pages of the spans in `run`, which ascend, for as long as that pays and `room` bytes last.
async fn sweep<R: Reader>(
    reader: &R,
    request: &SpansRequest,
    mut run: &[usize],
    room: &mut usize,
    pages: &mut [Option<ScanPage>],
) -> Result<(), KvError> {
    let spans = &request.spans;
    let (mut limit, mut poor_pages) = (FIRST_ROWS.get(), 0);
    while let [first, .., last] = *run
        && *room > 0
        && poor_pages < POOR_PAGES_MAX
    {
        let span = spans[first].hull(&spans[last]);
        let scan = ScanRequest { span, reverse: false, limit, locking: request.locking };
        let page = match read::page_within(reader, &scan, *room).await {
            // The damage may lie between the spans, or beyond their first pages.
            Err(KvError::Damaged { .. }) => break,
            page => page?,
        };
        *room = room.saturating_sub(page.rows.bytes());
        if page.rows.len() >= FIRST_ROWS.get() {
            FIRST_ROWS.note_crossing();
        }
        let covered = page.covered(&scan.span, false);
        let (begun, rest) =
            run.split_at(run.partition_point(|at| covered.encloses(spans[*at].start.as_bytes())));
        let mut wanted_rows = 0;
        for &at in begun {
            if covered.contains_span(&spans[at]) {
                let part = part_of(&page.rows, &spans[at], request.reverse, request.limit);
                wanted_rows += part.rows.len();
                pages[at] = Some(part);
            }
        }
        if page.rows.len() > wanted_rows + ROWS_PER_SEEK * begun.len() {
            break;
        }
        poor_pages += usize::from(begun.len() < 4);
        (run, limit) = (rest, limits::SCAN_PAGE_ROWS.min(ROWS_PER_SEEK * rest.len()));
    }
    Ok(())
}

/// The first page of `span`, out of ascending `rows` that cover all of it.
pub(crate) fn part_of(rows: &KeyValues, span: &Span, reverse: bool, limit: usize) -> ScanPage {
    let from = rows.count_before(span.start.as_bytes());
    let to = span.end.as_ref().map_or(rows.len(), |end| rows.count_before(end.as_bytes())).max(from);
    let count = limit.min(to - from);
    let part: KeyValues = match reverse {
        false => rows.slice(from..from + count),
        true if count <= 1 => rows.slice(to - count..to),
        true => (to - count..to).rev().map(|at| rows.get(at)).collect(),
    };
    let resume = (count < to - from).then(|| match part.last() {
        Some((last, _)) if reverse => span.ending_at(Some(Key::copy_from(last))),
        Some((last, _)) => span.starting_at(Key::copy_from(last).next()),
        None => span.clone(),
    });
    ScanPage { rows: part, resume }
}
