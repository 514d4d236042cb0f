//! Snapshot reads that follow each other, as those of a loop or of a trigger do (docs/decisions/0079).
//!
//! - From the third read at one timestamp on, this node's replica answers instead of a leader elsewhere.
//! - In a long series, a read also fetches the rows that follow its key. This *window* answers later reads. It grows
//!   while it is used, and is fetched ever more rarely while it is not.
//!
//! Neither changes an answer: all replicas show the same rows at one timestamp, for ever (I-8).

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use meridian_keys::family;
use meridian_kv_api::{KvError, Locking, ScanPage, ScanRequest, SpansRequest};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Key, KeyValues, Span, Timestamp};
use parking_lot::Mutex;

use crate::snapshot::Snapshot;
use crate::{read, sweep};

shortcut! {
    /// Rows that were fetched beside an earlier read answer a later one.
    const READ_AHEAD;
}

tunable! {
    /// The first read of the local replica costs a round trip too, to close the timestamp. Fewer reads would not repay it.
    const LOCAL_FROM: usize = 3, eager = 1;
}

/// A request for so many keys counts as one more read.
const KEYS_PER_READ: usize = 16;
/// Reads that go to the leader after the local replica was late.
const READS_AFTER_LAG: usize = 256;

tunable! {
    /// Reads before the first window.
    const WINDOWS_FROM: usize = 16, eager = 0;
    /// Indexes that get a window.
    const WINDOWS_MAX: usize = 16, small = 2;
    const WINDOW_ROWS_MIN: usize = 32, small = 2;
    const WINDOW_ROWS_MAX: usize = 2048, small = 4;
    const WINDOW_BYTES: usize = 128 << 10, small = 200;
}

/// Rows that a scan passes in the time of one read by key.
const ROWS_PER_READ: usize = 8;
/// A scan costs about as much as this many reads by key before its first row.
const READS_PER_SCAN: usize = 3;

tunable! {
    /// Misses between two attempts at a window.
    const PAUSE_MIN: usize = 8, eager = 1;
}

const PAUSE_MAX: usize = 8192;

/// A transaction's memory of its snapshot reads.
#[derive(Default)]
pub(crate) struct Series {
    is_on: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    reads: usize,
    /// The timestamp of the last read.
    at: Timestamp,
    /// The value of `reads` from which the local replica is asked.
    local_from: usize,
    windows: Vec<Window>,
}

/// The rows that were read ahead in one index.
struct Window {
    index: Span,
    /// All rows of a span at a timestamp.
    page: Option<(Timestamp, Span, KeyValues)>,
    /// The work that `page` has saved, in reads by key.
    saved: usize,
    /// The size of the next page.
    rows: usize,
    /// Misses that pass before the next page is fetched.
    wait: usize,
    /// The last value that `wait` started from.
    pause: usize,
}

/// The keys of one read.
#[derive(Clone, Copy)]
enum Wanted<'a> {
    Key(&'a Key),
    Span(&'a Span),
}

impl<'a> Wanted<'a> {
    fn start(self) -> &'a Key {
        match self {
            Wanted::Key(key) => key,
            Wanted::Span(span) => &span.start,
        }
    }
}

impl Window {
    fn answer(&mut self, at: Timestamp, wanted: Wanted<'_>) -> Option<KeyValues> {
        let (_, covered, rows) = self.page.as_ref().filter(|page| page.0 == at)?;
        self.saved += match wanted {
            Wanted::Key(key) => covered.contains(key.as_bytes()).then_some(1)?,
            Wanted::Span(span) => covered.contains_span(span).then_some(READS_PER_SCAN)?,
        };
        Some(rows.clone())
    }

    /// Handles a miss. Returns `true` if a page is to be fetched.
    fn miss(&mut self) -> bool {
        if let Some((_, _, rows)) = self.page.take() {
            if std::mem::take(&mut self.saved) > READS_PER_SCAN + rows.len() / ROWS_PER_READ {
                (self.rows, self.pause) = (WINDOW_ROWS_MAX.cap(4 * self.rows), PAUSE_MIN.get());
            } else {
                (self.rows, self.pause) = (WINDOW_ROWS_MIN.get(), (4 * self.pause).min(PAUSE_MAX));
                self.wait = self.pause;
            }
        }
        self.wait = self.wait.saturating_sub(1);
        self.wait == 0
    }
}

impl State {
    fn window_of(&mut self, key: &Key) -> Option<&mut Window> {
        if let Some(at) = self.windows.iter().position(|window| window.index.contains(key.as_bytes())) {
            return self.windows.get_mut(at);
        }
        if WINDOWS_MAX.is_reached_by(self.windows.len()) {
            return None;
        }
        let index = index_of(key)?;
        self.windows.push(Window {
            index,
            page: None,
            saved: 0,
            rows: WINDOW_ROWS_MIN.get(),
            wait: PAUSE_MIN.get(),
            pause: PAUSE_MIN.get(),
        });
        self.windows.last_mut()
    }
}

/// The span of the index that a key belongs to; `None` outside of tables.
pub(crate) fn index_of(key: &Key) -> Option<Span> {
    family::index_around(key.as_bytes())
}

impl Series {
    pub(crate) fn switch(&self, on: bool) {
        self.is_on.store(on, Ordering::Relaxed);
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Counts reads, and tells the snapshot which replica to ask. Returns the timestamp if the series is long.
    fn count(&self, snapshot: &Snapshot, reads: usize) -> Option<Timestamp> {
        let at = snapshot.common_timestamp().filter(|_| self.is_on())?;
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.at, at) != at {
            state.local_from = state.local_from.max(state.reads + LOCAL_FROM.get());
        }
        state.reads += reads;
        let is_local = state.reads >= state.local_from;
        if is_local {
            LOCAL_FROM.note_crossing();
        }
        snapshot.prefer_local(is_local);
        (WINDOWS_FROM.is_exceeded_by(state.reads) && READ_AHEAD.is_allowed()).then_some(at)
    }

    fn note_lag(&self, snapshot: &Snapshot) {
        if snapshot.take_lag() {
            let mut state = self.state.lock();
            state.local_from = state.reads + READS_AFTER_LAG;
        }
    }

    /// Rows that cover what is wanted, if a window has them or is due.
    async fn window(
        &self,
        snapshot: &Snapshot,
        at: Timestamp,
        wanted: Wanted<'_>,
    ) -> Result<Option<KeyValues>, KvError> {
        let request = {
            let mut state = self.state.lock();
            let Some(window) = state.window_of(wanted.start()) else { return Ok(None) };
            let rows = window.answer(at, wanted);
            if rows.is_some() || !window.miss() {
                return Ok(rows);
            }
            let span = window.index.starting_at(wanted.start().clone());
            ScanRequest { span, reverse: false, limit: window.rows, locking: Locking::PLAIN }
        };
        let page = match Box::pin(read::page_within(snapshot, &request, WINDOW_BYTES.get())).await {
            // The damage may lie beyond the wanted keys, which only a read of those can tell.
            Err(KvError::Damaged { .. }) => return Ok(None),
            page => page?,
        };
        PAUSE_MIN.note_crossing();
        if page.rows.len() >= WINDOW_ROWS_MIN.get() {
            WINDOW_ROWS_MIN.note_crossing();
        }
        if page.rows.bytes() >= WINDOW_BYTES.get() {
            WINDOW_BYTES.note_crossing();
        }
        let mut state = self.state.lock();
        let Some(window) = state.window_of(wanted.start()) else { return Ok(None) };
        window.page = Some((at, page.covered(&request.span, false), page.rows));
        Ok(window.answer(at, wanted))
    }

    /// Counts a read by key, and answers it if a window can.
    pub(crate) async fn get_ahead(
        &self,
        snapshot: &Snapshot,
        key: &Key,
    ) -> Result<Option<Option<Bytes>>, KvError> {
        let Some(at) = self.count(snapshot, 1) else { return Ok(None) };
        let Some(rows) = self.window(snapshot, at, Wanted::Key(key)).await? else { return Ok(None) };
        let place = rows.count_before(key.as_bytes());
        let found = (place < rows.len()).then(|| rows.get(place)).filter(|row| row.0 == key.as_bytes());
        Ok(Some(found.map(|(_, value)| Bytes::copy_from_slice(value))))
    }

    pub(crate) async fn get(&self, snapshot: &Snapshot, key: &Key) -> Result<Option<Bytes>, KvError> {
        if let Some(value) = self.get_ahead(snapshot, key).await? {
            return Ok(value);
        }
        let value = snapshot.read_key(key).await;
        self.note_lag(snapshot);
        value
    }

    pub(crate) async fn points(
        &self,
        snapshot: &Snapshot,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        if let [key] = keys
            && self.is_on()
        {
            return Ok(vec![self.get(snapshot, key).await?]);
        }
        self.count(snapshot, 1 + (keys.len() / KEYS_PER_READ).min(LOCAL_FROM.get()));
        let values = read::points(snapshot, keys).await;
        self.note_lag(snapshot);
        values
    }

    pub(crate) async fn page(&self, snapshot: &Snapshot, request: &ScanRequest) -> Result<ScanPage, KvError> {
        if let Some(at) = self.count(snapshot, 1)
            && let Some(rows) = self.window(snapshot, at, Wanted::Span(&request.span)).await?
        {
            return Ok(sweep::part_of(&rows, &request.span, request.reverse, request.limit));
        }
        let page = read::page(snapshot, request).await;
        self.note_scan(snapshot);
        page
    }

    pub(crate) async fn pages(
        &self,
        snapshot: &Snapshot,
        request: &SpansRequest,
    ) -> Result<Vec<ScanPage>, KvError> {
        if !self.is_on() {
            return read::pages(snapshot, request, Vec::new()).await;
        }
        // Rows between the spans are not worth sending over the network.
        let is_local = request.spans.first().is_some_and(|span| snapshot.has_local_replica(&span.start));
        let pages = sweep::pages(snapshot, request, is_local).await;
        self.note_scan(snapshot);
        pages
    }

    /// Scans go to the local replica anyway. It has then closed the timestamp, and answers reads by key at once.
    fn note_scan(&self, snapshot: &Snapshot) {
        self.count(snapshot, LOCAL_FROM.get() - 1);
    }
}
