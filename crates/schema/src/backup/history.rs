//! The catalogs that were in force between two backups of a chain, and the versions of their sequences' counters.
//!
//! Each catalog is stored as its difference from the one before. Their tables tell which storages' versions the backup's
//! tasks must write. A storage that the backup before lacks is also read whole at its first moment, since rewrites and
//! restores fill storages beneath the timestamps that changes are read by.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_backup::{BackupPlan, Contents, Counter, Epoch, File, Folder, History, Layers, Manifest, Scope};
use meridian_catalog::{CatalogSnapshot, CatalogStore, CounterSite, DatabaseId, SchemaId, StoredCounter};
use meridian_datum::Result;
use meridian_exec::sql_error;
use meridian_kv_api::{Locking, ReadBound, ReadOnlyOptions};
use meridian_types::{Span, SpanSet, Timestamp};
use prost::Message;

use super::file_error;
use super::selection::{Earlier, Keys, Selection};
use super::versions::{PIECE_BYTES, Versions};
use super::write::{COUNTERS, counter_key, counters, descriptor, head, roles, sequence_of};
use super::writer::{FILE_BYTES, Files, Writer};
use crate::catalog_error;

/// A storage for as long as the backup's tables had it.
pub(super) struct Life {
    pub(super) keys: Keys,
    /// Its first and its last moment.
    pub(super) times: (u64, u64),
    /// The backup before lacks one of its tables.
    pub(super) is_new: bool,
}

/// A catalog, and what the backup has of it.
struct Moment {
    catalog: Arc<CatalogSnapshot>,
    selection: Selection,
}

/// Writes the history of one backup, but for the rows.
pub(super) struct Historian<'a> {
    writer: &'a Writer,
    plan: &'a BackupPlan,
    previous: &'a Manifest,
    earlier: Earlier<'a>,
    /// The catalog of the last epoch.
    contents: Contents,
    lives: BTreeMap<u32, Life>,
    /// The counters of the backup's sequences.
    counted: BTreeSet<u32>,
}

impl<'a> Historian<'a> {
    pub(super) fn new(writer: &'a Writer, plan: &'a BackupPlan, previous: &'a Manifest) -> Self {
        let (earlier, contents) = (Earlier::of(Some(previous)), Contents::before_epochs(previous));
        Historian {
            writer,
            plan,
            previous,
            earlier,
            contents,
            lives: BTreeMap::new(),
            counted: BTreeSet::new(),
        }
    }

    /// Returns the history without the files of rows, and the storages that it needs them of.
    pub(super) async fn write(mut self, in_differences: bool) -> Result<(History, BTreeMap<u32, Life>)> {
        let epochs = self.write_epochs(in_differences).await?;
        let versions = self.write_counters().await?;
        let new_storages =
            self.lives.iter().filter(|(_, life)| life.is_new).map(|(storage, _)| *storage).collect();
        Ok((History { epochs, versions, new_storages, first_rows: Vec::new() }, self.lives))
    }

    async fn write_epochs(&mut self, in_differences: bool) -> Result<Vec<Epoch>> {
        let services = &self.writer.services;
        let (since, until) = (self.previous.moment(), Timestamp::from_nanos(self.plan.until));
        let moments = CatalogStore::moments(&*services.kv, since, until).await.map_err(catalog_error)?;
        // A version of the catalog takes effect at its commit or just after it.
        let starts = moments.into_iter().flat_map(|moment| [moment, moment.next()]).filter(|at| *at < until);
        let starts: BTreeSet<Timestamp> = starts.chain([since, since.next()]).collect();
        let (mut epochs, mut last) = (Vec::new(), None::<Moment>);
        let (mut file, mut bytes) = (Manifest::default(), 0);
        for from in starts {
            let catalog = services.catalog.at(from).await.map_err(catalog_error)?;
            if last.as_ref().is_some_and(|last| last.catalog.version() == catalog.version()) {
                continue;
            }
            let now = Moment { selection: self.selection_in(&catalog), catalog };
            self.follow(last.as_ref(), &now, from).await?;
            // Statistics and the schemas of other databases make versions, too.
            if last.replace(now).is_some() && !self.contents.has_changed() {
                continue;
            }
            let until = from.as_nanos();
            let difference = self.contents.take_difference(Manifest { until, ..Manifest::default() });
            if !in_differences {
                self.put_epoch(&self.contents.whole(Manifest { until, ..head(self.plan) }), &mut epochs)
                    .await?;
                continue;
            }
            if FILE_BYTES.is_reached_by(bytes) {
                self.put_epoch(&std::mem::take(&mut file), &mut epochs).await?;
                bytes = 0;
            }
            bytes += difference.encoded_len();
            file.differences.push(difference);
        }
        if in_differences {
            self.put_epoch(&file, &mut epochs).await?;
        }
        Ok(epochs)
    }

    async fn put_epoch(&self, file: &Manifest, epochs: &mut Vec<Epoch>) -> Result<()> {
        let from = file.differences.first().unwrap_or(file).until;
        let file = self.writer.put(&format!("catalog-{:06}", epochs.len() + 1), file.to_bytes()).await?;
        epochs.push(Epoch { from, file });
        Ok(())
    }

    /// The backup's objects at an earlier moment. They include databases and tables that were dropped since.
    fn selection_in(&self, catalog: &CatalogSnapshot) -> Selection {
        let (mut selection, scope) = (Selection::of(self.plan), self.previous.covers());
        if scope.kind == Scope::TABLES {
            selection.tables.extend(self.previous.tables.iter().map(|table| table.id));
        }
        selection.widen(&scope, catalog);
        selection
    }

    /// The descriptors whose entries may differ between two catalogs.
    fn touched(&self, last: Option<&Moment>, now: &Moment) -> BTreeSet<u32> {
        if let Some(last) = last {
            let mut ids = BTreeSet::from_iter(now.catalog.changed_since(&last.catalog));
            let name = |catalog: &CatalogSnapshot, id| {
                let database = catalog.database_by_id(DatabaseId(id)).map(|database| database.name.clone());
                database.or_else(|| catalog.schema_by_id(SchemaId(id)).map(|schema| schema.name.clone()))
            };
            // These names are part of the tables' names, and decide which databases the backup has.
            let is_renamed =
                |id: &u32| name(&last.catalog, *id).zip(name(&now.catalog, *id)).is_some_and(|(a, b)| a != b);
            if !ids.iter().any(is_renamed) {
                ids.extend(now.selection.tables.symmetric_difference(&last.selection.tables));
                return ids;
            }
        }
        now.catalog.descriptor_ids().chain(self.contents.descriptors.keys().copied()).collect()
    }

    /// Brings the contents and the lives from one catalog to the next, which is in force `from` then on.
    async fn follow(&mut self, last: Option<&Moment>, now: &Moment, from: Timestamp) -> Result<()> {
        let (Moment { catalog, selection }, touched) = (now, self.touched(last, now));
        for id in &touched {
            self.contents.descriptors.set(*id, descriptor(catalog, selection, *id));
        }
        self.follow_roles(last, now);
        self.follow_tables(last, now, &touched, from);
        // A table may have begun to use a sequence that has not changed itself.
        let mut sequences = match selection.tables.is_empty() {
            true => selection.sequences(catalog, touched.iter().copied()),
            false => selection.sequences(catalog, catalog.descriptor_ids()),
        };
        sequences.retain(|one| self.counted.insert(one.counter_id().0) || touched.contains(&one.head.id.0));
        for (id, counter) in counters(&self.writer.services, &sequences, from).await? {
            self.contents.counters.set(id, counter);
        }
        Ok(())
    }

    fn follow_roles(&mut self, last: Option<&Moment>, Moment { catalog, selection }: &Moment) {
        // A role's record has its settings in the backup's databases.
        let (ids, names): (_, Vec<String>) = match last
            .filter(|last| last.selection.databases == selection.databases)
        {
            Some(last) => {
                let ids: Vec<_> = catalog.roles().differing(last.catalog.roles()).collect();
                let names =
                    ids.iter().filter_map(|id| Some(last.catalog.roles().get(*id)?.name.clone())).collect();
                (Some(ids), names)
            }
            None => (None, self.contents.roles.keys().cloned().collect()),
        };
        let mut records: BTreeMap<_, _> = names.into_iter().map(|name| (name, None)).collect();
        records.extend(
            roles(catalog, selection, self.plan, ids).into_iter().map(|role| (role.name.clone(), Some(role))),
        );
        records.into_iter().for_each(|(name, record)| self.contents.roles.set(name, record));
    }

    fn follow_tables(
        &mut self,
        last: Option<&Moment>,
        now: &Moment,
        touched: &BTreeSet<u32>,
        from: Timestamp,
    ) {
        let before =
            last.map(|last| last.selection.nests(&last.catalog, touched.iter().copied())).unwrap_or_default();
        let relatives = before.values().flat_map(|nest| &nest.entries).map(|entry| entry.id);
        let mut entries: BTreeMap<u32, _> =
            touched.iter().copied().chain(relatives).map(|id| (id, None)).collect();
        for storage in before.keys() {
            self.lives.entry(*storage).and_modify(|life| life.times.1 = from.prev().as_nanos());
        }
        for (storage, nest) in now.selection.nests(&now.catalog, entries.keys().copied()) {
            let new = Life { keys: Keys::default(), times: (from.as_nanos(), 0), is_new: false };
            let life = self.lives.entry(storage).or_insert(new);
            life.keys.add(nest.keys());
            life.times.1 = self.plan.until;
            life.is_new |= !self.earlier.has(&nest);
            entries.extend(nest.entries.into_iter().map(|entry| (entry.id, Some(entry))));
        }
        entries.into_iter().for_each(|(id, entry)| self.contents.tables.set(id, entry));
    }

    async fn write_counters(&self) -> Result<Vec<File>> {
        let (kv, mut versions) = (&*self.writer.services.kv, Files::named("counters", 1));
        let between = (self.previous.moment(), Timestamp::from_nanos(self.plan.until));
        // Only the buckets that a root has named can have parts. The others may lie in a region that is away.
        let mut buckets = SpanSet::default();
        let snapshot =
            kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::At(between.0), single_operation: false });
        let roots: Vec<_> = self.counted.iter().map(|id| counter_key(*id)).collect();
        for some in roots.chunks(COUNTERS.piece_of(roots.len())) {
            let found = snapshot.multi_get(some.to_vec(), Locking::PLAIN).await.map_err(sql_error)?;
            found.iter().flatten().try_for_each(|root| note_buckets(root, &mut buckets))?;
        }
        let (mut next, mut later) = (Some(Span::new(counter_key(0), Some(counter_key(u32::MAX)))), None);
        while let Some(span) = next
            .take()
            .or_else(|| later.get_or_insert_with(|| buckets.iter().collect::<Vec<_>>().into_iter()).next())
        {
            let mut changed = Versions::new(kv, span, between, PIECE_BYTES.get());
            while let Some(changes) = changed.next().await? {
                for change in &changes {
                    if sequence_of(&change.key).is_some_and(|id| self.counted.contains(&id)) {
                        change.value.iter().try_for_each(|stored| note_buckets(stored, &mut buckets))?;
                        let (key, value) = (change.key.as_bytes(), change.value.as_deref());
                        versions.open.push_version(History::COUNTERS, key, change.at, value);
                    }
                }
                versions.write_from(self.writer, FILE_BYTES.get()).await?;
            }
        }
        versions.write_from(self.writer, 1).await?;
        Ok(versions.done)
    }
}

/// The catalog at a moment between two backups. `epochs` are those of the later one that have begun by then.
async fn catalog_at(
    folder: &dyn Folder,
    [previous, last]: &[Manifest; 2],
    epochs: &[Epoch],
    at: Timestamp,
) -> Result<Manifest> {
    let mut differences = Vec::new();
    for epoch in epochs.iter().rev() {
        let name = format!("{}/{}", last.folder(), epoch.file);
        let bytes = folder.get(&name).await.map_err(file_error)?;
        let file = Manifest::from_bytes(&folder.full_name(&name), &bytes).map_err(file_error)?;
        if file.differences.is_empty() {
            return Ok(file);
        }
        differences.extend(file.differences.into_iter().rev().filter(|one| one.moment() <= at));
    }
    let mut contents = Contents::before_epochs(previous);
    differences.iter().rev().for_each(|difference| contents.apply(difference));
    Ok(contents.whole(Manifest { files: Vec::new(), rows: 0, history: None, ..last.clone() }))
}

/// The catalog at a moment that the last backup of a chain covers, as a manifest. Its sequences stand where they stood then.
pub(super) async fn described(
    folder: &Arc<dyn Folder>,
    chain: &[Manifest],
    at: Timestamp,
) -> Result<Manifest> {
    let last = chain.last().expect("a chain has a backup");
    let history = last.history.as_ref().filter(|_| at < last.moment());
    let epochs = history.map_or(&[][..], |history| &history.epochs);
    let begun = &epochs[..epochs.partition_point(|epoch| epoch.from <= at.as_nanos())];
    let Some(pair) = chain.last_chunk().filter(|_| !begun.is_empty()) else { return Ok(last.clone()) };
    let mut manifest = catalog_at(&**folder, pair, begun, at).await?;
    // The file's place decides whether it was authenticated, so it must not speak for another backup.
    (manifest.chain, manifest.name) = (last.chain.clone(), last.name.clone());
    manifest.until = at.as_nanos();
    manifest.omissions.clone_from(&last.omissions);
    let mut counters: BTreeMap<u32, Counter> = manifest.counters.drain(..).map(|c| (c.sequence, c)).collect();
    let mut changed = Layers::new(folder, chain, History::COUNTERS, at).map_err(file_error)?;
    while let Some(page) = changed.next_page(usize::MAX, PIECE_BYTES.get()).await.map_err(file_error)? {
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
