//! What happened between two backups of a chain: the catalogs that were in force, and every version of their tables' rows.
//!
//! A storage that the backup before lacks is read whole at its first moment, since rewrites and restores fill storages
//! beneath the timestamps that changes are read by. A node that takes the job over writes the history from its beginning.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_backup::{
    BackupPlan, Counter, Epoch, File, Folder, History, Layers, Manifest, RowsWriter, Scope,
};
use meridian_catalog::{CatalogSnapshot, CatalogStore, CounterSite, StoredCounter, TableId};
use meridian_datum::{Result, SqlState};
use meridian_exec::sql_error;
use meridian_exec::table::IndexReader;
use meridian_kv_api::{Locking, ReadBound, ReadOnlyOptions};
use meridian_types::{Span, SpanSet, Timestamp};

use super::file_error;
use super::source::Rows;
use super::versions::{PIECE_BYTES, Versions};
use super::write::{FILE_BYTES, counter_key, describe, families, sequence_of, sequences};
use crate::jobs::{Directive, Running};
use crate::{DdlServices, catalog_error};

/// How the writing of a history has ended.
pub(super) enum Written {
    Whole(History),
    /// Old versions are gone. The backup restores its own moment all the same.
    Forgotten,
    Stopped(Directive),
}

/// A storage for as long as the backup's tables had it.
struct Life {
    /// Ascending.
    spans: Vec<Span>,
    first: Timestamp,
    last: Timestamp,
    /// The backup before lacks one of its tables.
    is_new: bool,
    /// Tells the rows of the backup's tables from others that are interleaved with them.
    readers: BTreeMap<TableId, IndexReader>,
    has_others: bool,
}

impl Life {
    fn wants(&self, key: &[u8]) -> Result<bool> {
        if meridian_keys::pieces::contains(key) {
            return Ok(true);
        }
        if self.has_others {
            for reader in self.readers.values() {
                if reader.is_row(key)? {
                    return Ok(true);
                }
            }
        }
        Ok(!self.has_others)
    }
}

/// The counters of the backup's sequences.
type Counted = BTreeSet<u32>;

/// Numbered files of one kind.
struct Files<'a> {
    folder: &'a dyn Folder,
    path: &'a str,
    /// The start of their names.
    kind: String,
    open: RowsWriter,
    done: Vec<File>,
}

impl Files<'_> {
    /// Writes the open file, if it has at least so many bytes.
    async fn write_from(&mut self, bytes: usize) -> Result<()> {
        if self.open.bytes() >= bytes {
            let (bytes, index) = std::mem::take(&mut self.open).finish(None);
            let name = format!("{}-{:06}", self.kind, self.done.len() + 1);
            self.done.push(File::made(&name, &bytes, &index));
            self.folder.put(&format!("{}/{name}", self.path), bytes).await.map_err(file_error)?;
        }
        Ok(())
    }
}

/// Writes the history of one backup.
pub(super) struct Historian<'a> {
    pub(super) services: &'a DdlServices,
    pub(super) running: &'a Running,
    pub(super) folder: &'a dyn Folder,
    /// The backup's folder.
    pub(super) path: &'a str,
    pub(super) plan: &'a BackupPlan,
    pub(super) previous: &'a Manifest,
}

impl Historian<'_> {
    pub(super) async fn write(&self) -> Result<Written> {
        match self.write_all().await {
            Err(e) if e.state == SqlState::SNAPSHOT_TOO_OLD => Ok(Written::Forgotten),
            other => other,
        }
    }

    async fn write_all(&self) -> Result<Written> {
        let (mut lives, mut counted) = (BTreeMap::new(), Counted::default());
        let epochs = self.write_epochs(&mut lives, &mut counted).await?;
        let (folder, path, kv) = (self.folder, self.path, &*self.services.kv);
        let files = |kind: &str| {
            let kind = format!("{}{kind}", self.plan.prefix());
            Files { folder, path, kind, open: RowsWriter::default(), done: Vec::new() }
        };
        let (mut first_rows, mut versions) = (files("first"), files("versions"));

        let between = (self.previous.moment(), Timestamp::from_nanos(self.plan.until));
        // Only the buckets that a root has named can have parts. The others may lie in a region that is away.
        let mut buckets = SpanSet::default();
        let snapshot =
            kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::At(between.0), single_operation: false });
        let roots: Vec<_> = counted.iter().map(|id| counter_key(*id)).collect();
        for some in roots.chunks(super::write::COUNTERS) {
            let found = snapshot.multi_get(some.to_vec(), Locking::PLAIN).await.map_err(sql_error)?;
            found.iter().flatten().try_for_each(|root| note_buckets(root, &mut buckets))?;
        }
        let (mut next, mut later) = (Some(Span::new(counter_key(0), Some(counter_key(u32::MAX)))), None);
        while let Some(span) = next
            .take()
            .or_else(|| later.get_or_insert_with(|| buckets.iter().collect::<Vec<_>>().into_iter()).next())
        {
            let mut changed = Versions::new(kv, span, between, PIECE_BYTES);
            while let Some(changes) = changed.next().await? {
                for change in &changes {
                    if sequence_of(&change.key).is_some_and(|id| counted.contains(&id)) {
                        change.value.iter().try_for_each(|stored| note_buckets(stored, &mut buckets))?;
                        let (key, value) = (change.key.as_bytes(), change.value.as_deref());
                        versions.open.push_version(History::COUNTERS, key, change.at, value);
                    }
                }
                versions.write_from(FILE_BYTES).await?;
            }
        }

        let (mut pages, mut throttle) = (0, self.services.pace.of_backup());
        let spans: Vec<(u32, &Life, &Span)> = lives
            .iter()
            .flat_map(|(storage, life)| life.spans.iter().map(move |span| (*storage, life, span)))
            .collect();
        for (storage, life, span) in spans {
            let mut rows = life.is_new.then(|| Rows::new(kv, life.first, span.clone()));
            let mut changed = Versions::new(kv, span.clone(), (life.first, life.last), PIECE_BYTES);
            loop {
                match self.running.directive() {
                    Directive::Go => {}
                    stopped => return Ok(Written::Stopped(stopped)),
                }
                if let Some(rows) = &mut rows
                    && let Some(page) = rows.next_page().await?
                {
                    for (key, value) in page.iter() {
                        if life.wants(key)? {
                            first_rows.open.push(storage, key, Some(value));
                        }
                    }
                    first_rows.write_from(FILE_BYTES).await?;
                    throttle.spend(page.iter().map(|(key, value)| key.len() + value.len()).sum()).await;
                } else if let Some(changes) = changed.next().await? {
                    for change in &changes {
                        if life.wants(change.key.as_bytes())? {
                            versions.open.push_version(
                                storage,
                                change.key.as_bytes(),
                                change.at,
                                change.value.as_deref(),
                            );
                        }
                    }
                    versions.write_from(FILE_BYTES).await?;
                    let sizes = changes
                        .iter()
                        .map(|c| c.key.as_bytes().len() + c.value.as_ref().map_or(0, |v| v.len()));
                    throttle.spend(sizes.sum()).await;
                } else {
                    break;
                }
                self.services.pace.before_page(pages).await;
                pages += 1;
            }
        }
        first_rows.write_from(1).await?;
        versions.write_from(1).await?;
        let new_storages =
            lives.iter().filter(|(_, life)| life.is_new).map(|(storage, _)| *storage).collect();
        Ok(Written::Whole(History {
            epochs,
            versions: versions.done,
            new_storages,
            first_rows: first_rows.done,
        }))
    }

    /// Writes the catalogs, and notes the storages of their tables and their sequences' counters.
    async fn write_epochs(
        &self,
        lives: &mut BTreeMap<u32, Life>,
        counted: &mut Counted,
    ) -> Result<Vec<Epoch>> {
        let (since, until) = (self.previous.moment(), Timestamp::from_nanos(self.plan.until));
        let moments = CatalogStore::moments(&*self.services.kv, since, until).await.map_err(catalog_error)?;
        // A version of the catalog takes effect at its commit or just after it.
        let starts = moments.into_iter().flat_map(|moment| [moment, moment.next()]).filter(|at| *at < until);
        let starts: BTreeSet<Timestamp> = starts.chain([since, since.next()]).collect();
        let (mut epochs, mut version, mut last) = (Vec::new(), None, None::<Manifest>);
        for from in starts {
            let catalog = self.services.catalog.at(from).await.map_err(catalog_error)?;
            if version.replace(catalog.version()) == Some(catalog.version()) {
                continue;
            }
            let plan = self.plan_at(&catalog, from);
            let families = families(&catalog, &plan);
            let manifest = describe(self.services, &catalog, &plan, &families).await?;
            // Statistics and the schemas of other databases make versions, too.
            let is_same = |last: &Manifest| {
                (&last.descriptors, &last.roles, &last.tables)
                    == (&manifest.descriptors, &manifest.roles, &manifest.tables)
            };
            if last.as_ref().is_some_and(is_same) {
                continue;
            }
            for (_, life) in lives.iter_mut().filter(|(storage, _)| !families.contains_key(storage)) {
                life.last = life.last.min(from.prev());
            }
            for (&storage, family) in &families {
                let (spans, readers) = (Vec::new(), BTreeMap::new());
                let life =
                    Life { spans, first: from, last: until, is_new: false, readers, has_others: false };
                let life = lives.entry(storage).or_insert(life);
                life.spans.extend(family.spans(&catalog, storage)?);
                life.spans.sort_by(|a, b| a.start.cmp(&b.start));
                life.spans.dedup();
                life.last = until;
                life.has_others |= family.has_others;
                life.is_new |= !family.is_in(self.previous, storage);
                for table in &family.tables {
                    life.readers.insert(table.id, IndexReader::new(&catalog, table, &table.primary, &[])?);
                }
            }
            counted.extend(sequences(&catalog, &plan).iter().map(|sequence| sequence.counter_id().0));
            let file = format!("{}catalog-{:06}", self.plan.prefix(), epochs.len() + 1);
            self.folder
                .put(&format!("{}/{file}", self.path), manifest.to_bytes())
                .await
                .map_err(file_error)?;
            epochs.push(Epoch { from: from.as_nanos(), file });
            last = Some(manifest);
        }
        Ok(epochs)
    }

    /// What the backup is of at an earlier moment. That includes databases and tables that were dropped since.
    fn plan_at(&self, catalog: &CatalogSnapshot, at: Timestamp) -> BackupPlan {
        let mut plan = BackupPlan { until: at.as_nanos(), ..self.plan.clone() };
        let scope = self.previous.covers();
        if scope.kind == Scope::TABLES {
            plan.tables.extend(self.previous.tables.iter().map(|table| table.id));
            let partitions = plan.tables.iter().flat_map(|id| {
                [catalog.partition_tree(TableId(*id)), catalog.descendants(TableId(*id))].concat()
            });
            let partitions: Vec<u32> = partitions.map(|table| table.id.0).collect();
            plan.tables.extend(partitions);
        } else {
            let is_in =
                |name: &str| scope.kind == Scope::CLUSTER || scope.names.iter().any(|own| own == name);
            plan.databases.extend(catalog.databases().filter(|d| is_in(&d.name)).map(|d| d.id.0));
        }
        plan
    }
}

/// The catalog at a moment that the last backup of a chain covers, as a manifest. Its sequences stand where they stood then.
pub(super) async fn described(
    folder: &Arc<dyn Folder>,
    chain: &[Manifest],
    at: Timestamp,
) -> Result<Manifest> {
    let last = chain.last().expect("a chain has a backup");
    let history = last.history.as_ref().filter(|_| at < last.moment());
    let Some(epoch) = history.and_then(|history| history.epoch_at(at)) else { return Ok(last.clone()) };
    let name = format!("{}/{}", last.folder(), epoch.file);
    let bytes = folder.get(&name).await.map_err(file_error)?;
    let mut manifest = Manifest::from_bytes(&folder.full_name(&name), &bytes).map_err(file_error)?;
    // The file's place decides whether it was authenticated, so it must not speak for another backup.
    (manifest.chain, manifest.name) = (last.chain.clone(), last.name.clone());
    manifest.until = at.as_nanos();
    manifest.omissions.clone_from(&last.omissions);
    let mut counters: BTreeMap<u32, Counter> = manifest.counters.drain(..).map(|c| (c.sequence, c)).collect();
    let mut changed = Layers::new(folder, chain, History::COUNTERS, at).map_err(file_error)?;
    while let Some(page) = changed.next_page(usize::MAX, PIECE_BYTES).await.map_err(file_error)? {
        for (key, bytes) in page {
            let Some(sequence) = sequence_of(&key) else { continue };
            // Roots come first, and replace the epoch's counter. Their parts are then joined with them.
            let stored = StoredCounter::decode(&bytes).map_err(sql_error)?;
            let whole = match counters.get(&sequence).filter(|_| key != counter_key(sequence)) {
                Some(known) => {
                    stored.joined_with(StoredCounter::decode(&known.bytes).map_err(sql_error)?.counter)
                }
                None => stored.counter,
            };
            counters.insert(sequence, Counter { sequence, bytes: whole.encode().into() });
        }
    }
    manifest.counters = counters.into_values().collect();
    Ok(manifest)
}

/// Adds the buckets of the site that a counter's record names.
fn note_buckets(record: &[u8], spans: &mut SpanSet) -> Result<()> {
    let site = StoredCounter::decode(record).map_err(sql_error)?.site;
    if let CounterSite::Bucket { database, .. } | CounterSite::Buckets { database, .. } = site {
        spans.insert(meridian_keys::counters::span(database.0, site.buckets()));
    }
    Ok(())
}
