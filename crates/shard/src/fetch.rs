//! Reads that a step leaves to its driver, because their data is not in memory (docs/decisions/0116).
//!
//! ```text
//!   step: miss --> Outputs::fetch --> the driver reads the disk, without the replica's lock --> Input::Fetched
//! ```
//! A fetch for a request only warms the cache, because a commit may apply meanwhile: the request runs again from its
//! start (`deferred.rs`). A fetch for data that cannot change brings the values, so it needs no room in any cache.
//!
//! Invariant: a failed read never counts as an absent record. Every error is handled as a miss, so that a damaged
//! block fails again in the fetch, where the driver can report it.

use std::sync::Arc;

use bytes::Bytes;
use meridian_keys::local;
use meridian_mvcc::{Directories, Erasure, Hidden, Marks, ScanOptions};
use meridian_storage::{Family, Reader, StorageError};
use meridian_types::{GroupId, Key, Slot, Span, Timestamp, TxnId, limits};

use crate::absorb::Neighbour;
use crate::hidden_locks::Survey;
use crate::replica::Step;
use crate::standby::RewindPage;
use crate::{ShardError, outcomes};

/// One read of the data engine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Wanted {
    /// The outcome record of a transaction, in a shard whose greatest decision is `decided`.
    Outcome {
        group: GroupId,
        txn: TxnId,
        decided: Timestamp,
    },
    /// The newest versions of a row, down to the first one that has no mark.
    Row(Key),
    /// A page of the newest rows.
    Page {
        span: Span,
        reverse: bool,
        limit_rows: usize,
        marks: Arc<Marks>,
    },
    /// The first version of a span.
    First(Span),
    Rewind(Box<RewindPage>),
    /// The hidden versions among the first `limit` of a span. `dropped` names the mark whose erasure needs them.
    Hidden {
        span: Span,
        limit: usize,
        dropped: Option<Timestamp>,
    },
    Survey(Box<Survey>),
    /// The first directories in which a member has versions.
    Directories {
        span: Span,
        limit: usize,
    },
    /// The versions in some sections of a member.
    Erasure(Vec<Span>),
    /// Whether a group has sorted files that are not settled.
    Files(GroupId),
    /// The first `count` staged chunks of a transaction.
    Chunks {
        group: GroupId,
        txn: TxnId,
        count: u32,
    },
    /// The outcome records of a group: those at `places`, or all.
    Outcomes {
        group: GroupId,
        places: Option<Vec<TxnId>>,
    },
    /// The state of a shard that is sealed for `generation`. With `left`, a group and its greatest decision, also the
    /// outcome records that this group takes over.
    Neighbour {
        right: GroupId,
        generation: u64,
        left: Option<(GroupId, Timestamp)>,
    },
}

/// The result of a [`Wanted`] read.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum Values {
    /// The read has only warmed the cache.
    #[default]
    None,
    Hidden(Hidden),
    Survey(Box<Survey>),
    Directories(Directories),
    Erasure(Erasure),
    HasFiles(bool),
    /// A chunk is missing only if the replica was removed or replaced during the read.
    Chunks(Vec<Option<Bytes>>),
    /// Encoded records by their places.
    Outcomes(Vec<(TxnId, Bytes)>),
    Neighbour(Option<Box<Neighbour>>),
}

impl Wanted {
    fn read(&self, reader: &dyn Reader) -> Result<Values, StorageError> {
        Ok(match *self {
            Wanted::Outcome { group, ref txn, decided } => {
                outcomes::stored_outcome(reader, (group, decided), txn)?;
                Values::None
            }
            Wanted::Row(ref key) => {
                meridian_mvcc::marks_of(reader, key.as_bytes())?;
                Values::None
            }
            Wanted::Page { ref span, reverse, limit_rows, ref marks } => {
                meridian_mvcc::scan(reader, &newest_page(span, reverse, limit_rows, marks))?;
                Values::None
            }
            Wanted::First(ref span) => {
                meridian_mvcc::is_empty_within(reader, span, crate::loads::VOID_SKIPS_MAX.get())?;
                Values::None
            }
            Wanted::Rewind(ref page) => {
                page.read(reader)?;
                Values::None
            }
            Wanted::Hidden { ref span, limit, .. } => {
                Values::Hidden(meridian_mvcc::hidden_in(reader, span, limit)?)
            }
            Wanted::Survey(ref survey) => Values::Survey(Box::new(survey.read(reader)?)),
            Wanted::Directories { ref span, limit } => {
                Values::Directories(meridian_mvcc::directories_in(reader, span, limit)?)
            }
            Wanted::Erasure(ref sections) => Values::Erasure(Erasure::of(reader, sections)?),
            Wanted::Files(group) => {
                Values::HasFiles(reader.cursor(Family::Files, &local::group_span(group)).first()?)
            }
            Wanted::Chunks { group, ref txn, count } => {
                let chunk = |number| reader.get(Family::Staged, &local::staged(group, txn, number));
                Values::Chunks((0..count).map(chunk).collect::<Result<_, _>>()?)
            }
            Wanted::Outcomes { group, ref places } => {
                Values::Outcomes(outcomes::records(reader, group, places.as_deref())?)
            }
            Wanted::Neighbour { right, generation, left } => {
                Values::Neighbour(Neighbour::read(reader, right, generation, left)?.map(Box::new))
            }
        })
    }
}

/// The scan of [`Wanted::Page`].
pub(crate) fn newest_page<'a>(
    span: &'a Span,
    reverse: bool,
    limit_rows: usize,
    marks: &'a Marks,
) -> ScanOptions<'a> {
    let limit_bytes = limits::SCAN_PAGE_BYTES;
    ScanOptions { span, at: Timestamp::MAX, reverse, limit_rows, limit_bytes, marks: Some(marks) }
}

/// The reads that must be in memory before a request can go on.
#[derive(Debug)]
pub(crate) struct Missed(pub(crate) Vec<Wanted>);

impl From<Wanted> for Missed {
    fn from(wanted: Wanted) -> Self {
        Missed(vec![wanted])
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FetchId(u64);

/// Reads for the driver to make on a thread that may wait for the disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fetch {
    id: FetchId,
    reads: Vec<Wanted>,
}

/// The result of a [`Fetch`], for [`crate::Input::Fetched`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fetched {
    pub(crate) id: FetchId,
    pub(crate) values: Result<Values, ShardError>,
}

impl Fetch {
    /// At most `parts` fetches that can run side by side. Once all have ended, any one's result stands for the whole.
    pub fn divide(self, parts: usize) -> Vec<Fetch> {
        let size = self.reads.len().div_ceil(parts);
        self.reads.chunks(size).map(|reads| Fetch { id: self.id, reads: reads.to_vec() }).collect()
    }

    /// Makes the reads. `reader` must show at least the slots that were confirmed when the replica asked.
    pub fn run(&self, reader: &dyn Reader) -> Result<Fetched, StorageError> {
        let mut values = Values::None;
        for wanted in &self.reads {
            values = wanted.read(reader)?;
        }
        Ok(Fetched { id: self.id, values: Ok(values) })
    }

    /// The result of a fetch that has met damage. A request that waits for it is refused with `error`. Other work
    /// fetches again, so the driver should pause before it hands this over.
    pub fn failed(&self, error: ShardError) -> Fetched {
        // A transaction whose outcome can't be read may have committed, and overload says nothing about that.
        let is_outcome = self.reads.iter().any(|wanted| matches!(wanted, Wanted::Outcome { .. }));
        Fetched { id: self.id, values: Err(if is_outcome { ShardError::Overloaded } else { error }) }
    }
}

/// The work of a replica that needs values. Each kind has at most one fetch under way.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    Apply,
    Erase,
    Merge,
    Purge,
    Scrub,
}

#[derive(Debug)]
struct Awaited {
    id: FetchId,
    asked: (Slot, Wanted),
    values: Option<Values>,
}

/// A replica's fetches of values.
#[derive(Debug, Default)]
pub(crate) struct Fetches {
    last_id: u64,
    awaited: [Option<Box<Awaited>>; Purpose::Scrub as usize + 1],
}

impl Fetches {
    /// Asks the driver for some reads.
    pub(crate) fn ask(&mut self, Missed(reads): Missed, cx: &mut Step<'_>) -> FetchId {
        assert!(!reads.is_empty(), "a miss names a read");
        self.last_id += 1;
        let id = FetchId(self.last_id);
        cx.out.fetch.push(Fetch { id, reads });
        id
    }

    /// The values of a read, from memory or from a finished fetch; `None` while a fetch is under way. Fetched values
    /// count only for an equal read with an equal `slot`, and must be the same whenever those are.
    pub(crate) fn get(
        &mut self,
        purpose: Purpose,
        slot: Slot,
        wanted: impl FnOnce() -> Wanted,
        cx: &mut Step<'_>,
    ) -> Option<Values> {
        let place = purpose as usize;
        if self.awaited[place].as_ref().is_some_and(|awaited| awaited.values.is_none()) {
            return None;
        }
        let asked = (slot, wanted());
        if let Some(awaited) = self.awaited[place].take().filter(|awaited| awaited.asked == asked) {
            return awaited.values;
        }
        if let Ok(values) = asked.1.read(cx.reader) {
            return Some(values);
        }
        let id = self.ask(asked.1.clone().into(), cx);
        self.awaited[place] = Some(Box::new(Awaited { id, asked, values: None }));
        None
    }

    /// Keeps the values of a fetch for the next [`Fetches::get`], if they are still awaited.
    pub(crate) fn arrive(&mut self, fetched: Fetched) {
        let is_awaited = |place: &&mut Option<Box<Awaited>>| {
            place.as_ref().is_some_and(|awaited| awaited.id == fetched.id)
        };
        let Some(place) = self.awaited.iter_mut().find(is_awaited) else { return };
        match (place.as_mut(), fetched.values) {
            (Some(awaited), Ok(values)) => awaited.values = Some(values),
            _ => *place = None,
        }
    }

    /// Ignores the result of the fetch for `purpose`.
    pub(crate) fn forget(&mut self, purpose: Purpose) {
        self.awaited[purpose as usize] = None;
    }

    /// Ignores the results of all fetches: a snapshot has replaced the data under them.
    pub(crate) fn forget_all(&mut self) {
        self.awaited = Default::default();
    }
}
