//! One task of a backup: reads its parts until a file is full, and writes the files. It needs no catalog.

use std::cell::Cell;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_backup::{
    BackupPlan, Count, File, Folder, KeyUse, Part, Pass, Receipt, RowsWriter, check_begun,
};
use meridian_catalog::Job;
use meridian_datum::{Result, SqlState};
use meridian_exec::table::corrupted;
use meridian_keys::{KeyBuilder, pieces};
use meridian_kv_api::Change;
use meridian_tuning::tunable;
use meridian_types::{Key, Span, Timestamp};
use prost::Message;

use super::file_error;
use super::keys::open_for_job;
use super::relocation::filed;
use super::source::Rows;
use super::versions::{Lookout, PIECE_BYTES, Versions};
use crate::DdlServices;
use crate::jobs::crew::{Watch, Work, decode};
use crate::pace::Throttle;

tunable! {
    /// A task ends once its files have so many bytes. They are made in memory.
    pub(super) const FILE_BYTES: usize = 32 << 20, small = 512;
}
/// A step through many unchanged rows counts as so many bytes for the backup's rate.
const SEARCHED_BYTES: usize = 256 << 10;
tunable! {
    /// A task with more parts first looks which of them have changed, with one request for many.
    const PARTS_ASKED_SINGLY: usize = 8, eager = 0;
}

/// Consecutive parts in one shard. Tags are frozen.
#[derive(Message)]
pub(super) struct Task {
    #[prost(message, repeated, tag = "1")]
    pub(super) parts: Vec<Part>,
    /// The runner has left out the parts of the history.
    #[prost(bool, tag = "2")]
    pub(super) lacks_history: bool,
}

/// One node's means of writing the files of an attempt.
pub(super) struct Writer {
    pub(super) services: DdlServices,
    pub(super) folder: Arc<dyn Folder>,
    /// The backup's folder.
    pub(super) path: String,
    /// The start of the names of the attempt's files.
    pub(super) prefix: String,
}

/// Prepares this node for the tasks of another node's backup. Fails unless it sees the same folder, and has the key.
pub(crate) async fn prepare(services: &DdlServices, job: &Job, prefix: &[u8]) -> Result<Arc<dyn Work>> {
    let plan: BackupPlan = decode(job.plan.clone())?;
    let folder = open_for_job(&plan.place, &plan.key, KeyUse::Required).await?;
    check_begun(&*folder, &plan.folder()).await.map_err(file_error)?;
    let prefix = String::from_utf8_lossy(prefix).into_owned();
    Ok(Arc::new(Writer { services: services.clone(), folder, path: plan.folder(), prefix }))
}

impl Writer {
    /// Writes a file, and returns its name with the attempt's prefix.
    pub(super) async fn put(&self, name: &str, bytes: Bytes) -> Result<String> {
        let name = format!("{}{name}", self.prefix);
        self.folder.put(&format!("{}/{name}", self.path), bytes).await.map_err(file_error)?;
        Ok(name)
    }

    pub(super) async fn put_rows(
        &self,
        name: &str,
        rows: RowsWriter,
        receipt: Option<Receipt>,
    ) -> Result<File> {
        let (bytes, index) = rows.finish(receipt);
        Ok(File::made(&self.put(name, bytes.clone()).await?, &bytes, &index))
    }
}

/// Consecutive files of a history.
pub(super) struct Files {
    name: String,
    pub(super) open: RowsWriter,
    pub(super) done: Vec<File>,
}

impl Files {
    pub(super) fn named(kind: &str, number: u64) -> Files {
        Files { name: format!("{kind}-{number:06}"), open: RowsWriter::default(), done: Vec::new() }
    }

    /// Writes the open file, if it has at least so many bytes.
    pub(super) async fn write_from(&mut self, writer: &Writer, bytes: usize) -> Result<()> {
        if self.open.bytes() >= bytes {
            let name = match self.done.len() {
                0 => self.name.clone(),
                written => format!("{}-{}", self.name, written + 1),
            };
            self.done.push(writer.put_rows(&name, std::mem::take(&mut self.open), None).await?);
        }
        Ok(())
    }
}

#[async_trait]
impl Work for Writer {
    async fn run(&self, number: u64, task: Bytes, watch: &Watch) -> Result<Option<Bytes>> {
        let Task { parts, lacks_history } = decode(task)?;
        let mut reading = Reading {
            writer: self,
            watch,
            throttle: self.services.pace.of_backup(),
            pages: 0,
            key_buffer: KeyBuilder::new(),
            rows: RowsWriter::default(),
            first_rows: Files::named("first", number),
            versions: Files::named("versions", number),
            receipt: Receipt { from: parts[0].start.clone(), lacks_history, ..Receipt::default() },
        };
        reading.read_parts(&parts).await?;
        if watch.is_stopped() {
            return Ok(None);
        }
        let Reading { rows, mut first_rows, mut versions, mut receipt, .. } = reading;
        first_rows.write_from(self, 1).await?;
        versions.write_from(self, 1).await?;
        (receipt.first_rows, receipt.versions) = (first_rows.done, versions.done);
        // An unchanged shard costs no file. The first task writes one anyway, since the format asks for one.
        if number == 1 || rows.bytes() + receipt.first_rows.len() + receipt.versions.len() > 0 {
            receipt.rows = Some(self.put_rows(&File::name_of(number), rows, Some(receipt.clone())).await?);
        }
        Ok(Some(receipt.encode_to_vec().into()))
    }
}

/// The state of a task.
struct Reading<'a> {
    writer: &'a Writer,
    watch: &'a Watch,
    throttle: Throttle,
    pages: usize,
    key_buffer: KeyBuilder,
    rows: RowsWriter,
    first_rows: Files,
    versions: Files,
    receipt: Receipt,
}

impl Reading<'_> {
    async fn read_parts(&mut self, parts: &[Part]) -> Result<()> {
        let (kv, mut lookout) = (&*self.writer.services.kv, Lookout::default());
        let end = parts.iter().map(|part| part.span().end).max().flatten();
        for part in parts {
            let pass = part.start.pass();
            let is_unchanged = pass == Pass::Changed
                && PARTS_ASKED_SINGLY.is_exceeded_by(parts.len())
                && lookout.is_unchanged(kv, &part.span(), end.clone(), times(part)).await?;
            let read = match pass {
                _ if is_unchanged => Ok(None),
                Pass::Whole | Pass::First => self.read_rows(part).await,
                Pass::Changed | Pass::Versions => self.read_changes(part).await,
            };
            let rest = match read {
                // The backup restores its own moment all the same.
                Err(e)
                    if e.state == SqlState::SNAPSHOT_TOO_OLD
                        && matches!(pass, Pass::First | Pass::Versions) =>
                {
                    self.receipt.lacks_history = true;
                    None
                }
                read => read?,
            };
            self.watch.step();
            let is_cut = rest.is_some();
            self.receipt.to = part.at(rest.map_or(part.end.clone(), Key::into_bytes));
            if is_cut || self.is_enough() {
                break;
            }
        }
        Ok(())
    }

    fn is_enough(&self) -> bool {
        let bytes = self.rows.bytes() + self.first_rows.open.bytes() + self.versions.open.bytes();
        FILE_BYTES.is_reached_by(bytes) || !self.versions.done.is_empty() || self.watch.is_stopped()
    }

    /// This and the next method return the first key that they have not read, if there is one.
    async fn read_rows(&mut self, part: &Part) -> Result<Option<Key>> {
        let (storage, is_first) = (part.start.storage, part.start.pass() == Pass::First);
        let mut pages = Rows::new(&*self.writer.services.kv, times(part).1, part.span());
        while let Some(page) = pages.next_page().await? {
            let (file, mut rows) = (if is_first { &mut self.first_rows.open } else { &mut self.rows }, 0);
            for (key, value) in page.iter() {
                if is_wanted(part, key)? {
                    file.push(storage, filed(key, &mut self.key_buffer), Some(value));
                    rows += i64::from(!is_first && !pieces::contains(key));
                }
            }
            self.count(storage, rows);
            self.watch.count(rows.unsigned_abs());
            self.pause(page.bytes()).await;
            if self.is_enough() {
                return Ok(page.last().map(|(key, _)| Key::copy_from(key).next()));
            }
        }
        Ok(None)
    }

    async fn read_changes(&mut self, part: &Part) -> Result<Option<Key>> {
        let (writer, storage) = (self.writer, part.start.storage);
        let mut changed = Versions::new(&*writer.services.kv, part.span(), times(part), PIECE_BYTES.get());
        // All changes of the last key as one. More of them may follow.
        let mut open: Option<Change> = None;
        let mut rest: Option<Span> = None;
        while rest.is_none()
            && !self.watch.is_stopped()
            && let Some(changes) = changed.next().await?
        {
            let bytes: usize = changes.iter().map(Change::bytes).sum();
            self.watch.count(changes.len() as u64);
            for change in changes {
                if !is_wanted(part, change.key.as_bytes())? {
                    continue;
                }
                if part.with_versions {
                    self.versions.open.push_version(
                        storage,
                        filed(change.key.as_bytes(), &mut self.key_buffer),
                        change.at,
                        change.value.as_deref(),
                    );
                }
                match open.as_mut().filter(|open| open.key == change.key) {
                    Some(open) => open.value = change.value,
                    None => self.push_difference(part, open.replace(change)),
                }
            }
            self.versions.write_from(writer, FILE_BYTES.get()).await?;
            self.pause(if changed.rest().is_some() { bytes.max(SEARCHED_BYTES) } else { bytes }).await;
            rest = changed.rest().filter(|_| self.is_enough()).cloned();
        }
        self.push_difference(part, open);
        Ok(rest.map(|rest| rest.start))
    }

    /// Adds a row that differs between the two moments.
    fn push_difference(&mut self, part: &Part, change: Option<Change>) {
        let Some(Change { key, value, before, .. }) = change else { return };
        if part.start.pass() == Pass::Changed && value != before {
            self.rows.push(part.start.storage, filed(key.as_bytes(), &mut self.key_buffer), value.as_deref());
            if !pieces::contains(key.as_bytes()) {
                self.count(part.start.storage, i64::from(value.is_some()) - i64::from(before.is_some()));
            }
        }
    }

    fn count(&mut self, storage: u32, rows: i64) {
        match self.receipt.counts.last_mut().filter(|count| count.storage == storage) {
            Some(count) => count.rows += rows,
            None => self.receipt.counts.push(Count { storage, rows }),
        }
    }

    async fn pause(&mut self, bytes: usize) {
        let pace = &self.writer.services.pace;
        let (all, here) = self.watch.orders().tasks;
        let sharers = if pace.caps_all_backup_tasks() { all } else { here };
        self.throttle.spend(bytes * sharers as usize).await;
        pace.before_page(self.pages).await;
        self.pages += 1;
    }
}

fn times(part: &Part) -> (Timestamp, Timestamp) {
    (Timestamp::from_nanos(part.after), Timestamp::from_nanos(part.until))
}

/// `false` for a row of a nested table that is not in the backup.
fn is_wanted(part: &Part, key: &[u8]) -> Result<bool> {
    if part.only.is_empty() || pieces::contains(key) {
        return Ok(true);
    }
    // A row's own table is the last one that its key names.
    let own = Cell::new(0);
    let note = |table: meridian_keys::TableId| {
        own.set(table.get());
        Some(table)
    };
    KeyBuilder::with_capacity(key.len()).push_row_of(key, &note).map_err(corrupted)?;
    Ok(part.only.iter().any(|storage| u64::from(*storage) == own.get()))
}
