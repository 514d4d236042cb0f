//! Reads the change log of a database in the order of commits.
//!
//! The reader moves through time in stretches. The heads of a stretch's commits have keys in that stretch or at most
//! [`COMMIT_WINDOW`] before it, so a subscriber that is far behind reads no more of the log than it needs.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::BytesMut;
use meridian_catalog::{CatalogSnapshot, ObjectId};
use meridian_datum::Result;
use meridian_keys::change_log::{self, Lane, Section};
use meridian_keys::home::Home;
use meridian_kv_api::{Locking, ReadBound, ReadOnlyOptions, first_rows};
use meridian_stream::{Merge, Next};
use meridian_tuning::tunable;
use meridian_types::{Duration, Labels, Span, Timestamp};
use prost::Message;

use super::decoder::{Decoder, Followed};
use super::families::FollowedFamilies;
use super::record::{Head, MESSAGE_LABEL, Record, Row, damaged, label_of};
use super::{COMMIT_WINDOW, PIECE_BYTES, Progress, Stream, undefined_publication};
use crate::kv_error::sql_error;
use crate::records;

tunable! {
    /// A stretch ends so long after its first head.
    const STRETCH: Duration = Duration::from_secs(30), small = Duration::from_millis(200);

    /// Chunks that are read at once: one megabyte.
    const PAGE_CHUNKS: usize = 64, small = 1;

    /// Records whose rows are fetched from their regions at once.
    const PAGE_RECORDS: usize = 256, small = 2;
}

#[derive(Default)]
pub(super) struct LogReader {
    /// The merge of all lanes and families over the stretch at hand, and the end of that stretch.
    stretch: Option<(Merge, Timestamp)>,
    /// Transactions that the merge has given and that are not fully sent.
    commits: VecDeque<Commit>,
    decoder: Decoder,
    publications: Option<Publications>,
    families: FollowedFamilies,
    /// The publications that have the subscriber's names when it connects. They may have had other names before.
    intended: Vec<Followed>,
    /// The records of `commits` that are not sent yet; `None` where rows get their places without that number.
    unsent: Option<u64>,
}

/// A transaction that is being sent.
struct Commit {
    at: Timestamp,
    /// Transactions with equal timestamps share one Begin and one Commit, which follows the last of them.
    is_last: bool,
    head: Head,
    next_chunk: u64,
    /// The beginning of a record that goes on in the next chunk.
    unread: BytesMut,
}

/// The subscriber's publications at one moment. None of them was dropped between the stream's start and that moment.
struct Publications {
    at: Timestamp,
    catalog_version: u64,
    existing: Vec<String>,
    followed: Vec<Followed>,
    /// `followed` is different after `at`.
    is_ending: bool,
}

impl LogReader {
    pub(super) async fn step(&mut self, stream: &mut Stream, until: Timestamp) -> Result<Progress> {
        if let Some(commit) = self.commits.pop_front() {
            return self.send(stream, commit).await;
        }
        let Some((merge, end)) = &mut self.stretch else {
            if until <= stream.seen {
                return Ok(Progress::CaughtUp);
            }
            let until = self.check_publications(stream, until).await?;
            let until = self.families.advance(stream, until).await?;
            let (first, end) = next_stretch(stream, &self.families, until).await?;
            let sources = [heads(stream, end), self.families.heads(first, end)].concat();
            let merge = Merge::new(sources, stream.seen, end, PIECE_BYTES.get());
            self.stretch = Some((merge.wanting(self.labels(stream)), end));
            return Ok(Progress::Read(0));
        };
        match merge.proceed() {
            Next::Read(requests) => stream.read_pages(merge, requests).await?,
            Next::Piece(piece) => {
                let count = piece.changes.len();
                for (number, (_, change)) in piece.changes.into_iter().enumerate() {
                    let head = Head::decode(change.value.unwrap_or_default()).map_err(damaged)?;
                    let is_last = piece.is_last && number + 1 == count;
                    self.commits.push_back(Commit {
                        at: piece.at,
                        is_last,
                        head,
                        next_chunk: 0,
                        unread: BytesMut::new(),
                    });
                }
                let records = |commit: &Commit| Some(commit.head.records).filter(|records| *records > 0);
                let unsent: Option<u64> = self.commits.iter().map(records).sum();
                self.unsent = unsent.filter(|_| stream.wanted.has_near_places);
            }
            Next::End => (stream.seen, self.stretch) = (*end, None),
        }
        Ok(Progress::Read(0))
    }

    /// The labels of the heads that the subscriber may want in the next stretch.
    fn labels(&self, stream: &Stream) -> Labels {
        let wanted = &stream.wanted;
        if wanted.publications.is_empty() {
            return Labels::default();
        }
        let followed = self.publications.iter().flat_map(|known| &known.followed).map(|(_, name)| name);
        let names = wanted.publications.iter().chain(followed);
        names.map(|name| label_of(name)).chain(wanted.messages.then_some(MESSAGE_LABEL)).collect()
    }

    /// Sends the next page of a transaction.
    async fn send(&mut self, stream: &mut Stream, mut commit: Commit) -> Result<Progress> {
        if commit.next_chunk == 0 {
            self.decoder.begin_transaction();
            stream.output.set_transaction(commit.head.transaction);
        }
        let is_tail = commit.next_chunk == commit.head.chunks;
        if is_tail {
            commit.unread.extend_from_slice(&commit.head.tail);
        } else {
            commit.read_chunks(stream).await?;
        }
        let read = commit.unread.len();
        loop {
            let records = commit.take_records(stream).await?;
            if records.is_empty() {
                break;
            }
            for record in records {
                self.unsent = self.unsent.map(|records| records.saturating_sub(1));
                stream.output.set_following(self.unsent);
                self.decoder.send(record, commit.at, commit.is_last, &stream.wanted, &mut stream.output)?;
            }
        }
        if !is_tail {
            self.commits.push_front(commit);
        } else if !commit.unread.is_empty() {
            return Err(damaged("a transaction ends within a record"));
        } else if commit.is_last {
            stream.output.commit();
        }
        Ok(Progress::Read(read))
    }

    /// Returns how far the stream may go towards `until`. Nothing is logged for a dropped publication, so the stream ends
    /// there with 42704, even if another one has got its name since.
    async fn check_publications(&mut self, stream: &Stream, until: Timestamp) -> Result<Timestamp> {
        let known = match &mut self.publications {
            Some(known) => known,
            unknown => {
                // A slot may be older than its publication, or than the publication's name.
                let last = Publications::at(stream, until, &[]).await?;
                let first = Publications::at(stream, stream.seen, &last.followed).await?;
                let is_missing =
                    |name: &&String| !first.existing.contains(name) && !last.existing.contains(name);
                if let Some(name) = stream.wanted.publications.iter().find(is_missing) {
                    return Err(undefined_publication(name));
                }
                self.intended = last.followed;
                unknown.insert(first)
            }
        };
        if known.is_ending && known.at == stream.seen {
            *known = Publications::at(stream, stream.seen, &self.intended).await?;
        }
        self.decoder.follow(&known.followed);
        if known.at > stream.seen {
            return Ok(known.at.min(until));
        }
        if stream.catalog_after(until).await?.version() != known.catalog_version {
            for moment in stream.catalog_changes(until).await? {
                let next = Publications::at(stream, moment, &self.intended).await?;
                match known.existing.iter().find(|name| !next.existing.contains(name)) {
                    None if next.followed == known.followed => *known = next,
                    None => {
                        (known.at, known.is_ending) = (moment, true);
                        return Ok(known.at);
                    }
                    Some(name) if moment.prev() == stream.seen => return Err(undefined_publication(name)),
                    Some(_) => {
                        known.at = moment.prev();
                        return Ok(known.at);
                    }
                }
            }
        }
        known.at = until;
        Ok(until)
    }
}

impl Publications {
    async fn at(stream: &Stream, at: Timestamp, intended: &[Followed]) -> Result<Publications> {
        let catalog = stream.catalog_after(at).await?;
        let (mut existing, mut followed) = (Vec::new(), Vec::new());
        for name in &stream.wanted.publications {
            match catalog.logged_publications(stream.wanted.database).find(|known| known.head.name == *name) {
                Some(publication) => {
                    existing.push(name.clone());
                    followed.push((publication.head.id.0, name.clone()));
                }
                None => followed.extend(under_former_name(&catalog, name, intended)),
            }
        }
        Ok(Publications { at, catalog_version: catalog.version(), existing, followed, is_ending: false })
    }
}

/// The publication that will be renamed to `name`, if it exists already.
fn under_former_name(catalog: &CatalogSnapshot, name: &str, intended: &[Followed]) -> Option<Followed> {
    let (id, _) = intended.iter().find(|(_, later)| later == name)?;
    Some((*id, catalog.object(ObjectId(*id))?.head().name.clone()))
}

impl Commit {
    /// Some of the whole records that are read, with the rows that lie apart in their places.
    async fn take_records(&mut self, stream: &Stream) -> Result<Vec<Record>> {
        let (mut records, mut keys) = (Vec::new(), Vec::new());
        while !PAGE_RECORDS.is_reached_by(records.len().max(keys.len()))
            && let Some(record) = Record::take_from(&mut self.unread)?
        {
            if let Record::Apart(apart) = &record {
                let home = Home::of_database(stream.wanted.database.0, &apart.region);
                let numbers = apart.first..apart.first + apart.chunks;
                keys.extend(numbers.map(|number| change_log::apart(home, &self.head.apart_at, number)));
            }
            records.push(record);
        }
        if keys.is_empty() {
            return Ok(records);
        }
        let txn = stream
            .kv
            .begin_read_only(ReadOnlyOptions { bound: ReadBound::At(self.at), single_operation: true });
        let mut chunks = txn.multi_get(keys, Locking::PLAIN).await.map_err(sql_error)?.into_iter();
        for record in &mut records {
            let Record::Apart(apart) = &*record else { continue };
            let mut row = BytesMut::new();
            for _ in 0..apart.chunks {
                row.extend_from_slice(&chunks.next().flatten().ok_or_else(super::trimmed)?);
            }
            *record = Record::Row(Row::decode(row.freeze()).map_err(damaged)?);
        }
        Ok(records)
    }

    async fn read_chunks(&mut self, stream: &Stream) -> Result<()> {
        let key = |number| change_log::chunk(&self.head.chunks_at, number);
        let span = Span::new(key(self.next_chunk), Some(key(self.head.chunks)));
        let options = ReadOnlyOptions { bound: ReadBound::At(self.at), single_operation: true };
        let limit = PAGE_CHUNKS.piece_of(self.head.chunks.saturating_sub(self.next_chunk) as usize);
        let txn = stream.kv.begin_read_only(options);
        let page = first_rows(&*txn, span, limit, Locking::PLAIN).await.map_err(sql_error)?;
        let first = self.next_chunk;
        for (found, chunk) in page.rows {
            if found == key(self.next_chunk) {
                self.unread.extend_from_slice(&chunk);
                self.next_chunk += 1;
            }
        }
        // Chunks are trimmed by the time at which their transaction began to write, which may be long before its head.
        if self.next_chunk == first { Err(super::trimmed()) } else { Ok(()) }
    }
}

/// For each lane, the keys that heads have if they commit after the stream's place and up to `until`.
fn heads(stream: &Stream, until: Timestamp) -> Vec<Span> {
    let times: Range<Timestamp> = stream.seen.saturating_sub(COMMIT_WINDOW)..until.next();
    Lane::all(stream.wanted.database.0).map(|lane| lane.during(Section::Heads, times.clone())).collect()
}

/// The earliest time in the keys of the next stretch's heads, and the stretch's end. It passes over any length of time
/// without commits.
async fn next_stretch(
    stream: &Stream,
    families: &FollowedFamilies,
    until: Timestamp,
) -> Result<(Timestamp, Timestamp)> {
    if until <= stream.seen + STRETCH.get() {
        return Ok((stream.seen.saturating_sub(COMMIT_WINDOW), until));
    }
    STRETCH.note_crossing();
    let mut first = until;
    for span in heads(stream, until) {
        if let Some(key) = records::first_key(&*stream.kv, span).await? {
            first = first.min(change_log::parse(key.as_bytes()).map_err(damaged)?.1);
        }
    }
    let first = families.first_head(stream, first).await?;
    Ok((first, until.min(first.max(stream.seen) + STRETCH.get())))
}
