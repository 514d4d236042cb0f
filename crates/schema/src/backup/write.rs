//! The job that writes a backup.
//!
//! Files are written in order, and each begins where the previous one ends. The history follows, and the manifest comes
//! last. After a takeover, a pause or an outage, a new *attempt* continues behind the last whole file. It records the
//! names of its files in the job before it writes any, so a late upload of an earlier attempt replaces nothing.
//!
//! All attempts share the name `manifest`. An attempt *seals* the plan before it uploads that file, and the files of a
//! sealed backup are never removed. So every manifest that arrives describes the same rows, in files that exist.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use meridian_backup::{
    BackupError, BackupPlan, Counter, File, Folder, KeyUse, Manifest, Position, Record, RowsWriter, Scope,
    Table, check_written, finished_files, open, remove_unfinished,
};
use meridian_catalog::{
    CatalogSnapshot, DatabaseId, JobPhase, JobState, Object, ObjectId, SequenceDesc, StoredCounter, TableId,
    TableRef,
};
use meridian_datum::{Result, SqlError};
use meridian_exec::sql_error;
use meridian_exec::table::{IndexReader, Prefix, pieces_span};
use meridian_keys::large_object::Space;
use meridian_keys::{DescriptorId, JobId, SystemKey};
use meridian_kv_api::{Locking, ReadBound, ReadOnlyOptions};
use meridian_types::{Key, Span, Timestamp};
use tokio::task::JoinSet;

use super::history::{Historian, Written};
use super::keys::{missed_key, open_for_job};
use super::patience::Patience;
use super::source::{Changes, Step};
use super::{file_error, omissions};
use crate::jobs::{Directive, Running, is_outage};
use crate::{DdlServices, catalog_error};

/// A file is written once it has so many bytes. It is made in memory.
pub(super) const FILE_BYTES: usize = 32 << 20;
/// Counters of sequences that are read at a time.
pub(super) const COUNTERS: usize = 1_000;

/// Writes the file that says what the backup's folder is. The first time that makes the folder.
pub(super) async fn mark(
    folder: &dyn Folder,
    plan: &BackupPlan,
    job: JobId,
    is_completed: bool,
) -> Result<()> {
    let scope = plan.scope.as_ref().map_or_else(String::new, Scope::text);
    let text = format!(
        "A backup of Meridian ({scope}), written by job {job}.\n\
         It is complete once there is a file \"manifest\" beside this one. docs/backup-format.md describes the files.\n"
    );
    meridian_backup::mark(folder, &plan.folder(), &text, is_completed).await.map_err(file_error)
}

/// Reads the manifest of a backup.
pub(super) async fn manifest(folder: &dyn Folder, path: &str) -> Result<Manifest> {
    let name = format!("{path}/manifest");
    let bytes = folder.get(&name).await.map_err(file_error)?;
    Manifest::from_bytes(&folder.full_name(&name), &bytes).map_err(file_error)
}

/// Writes a backup, and records the job's end. [`remove_failed`] follows a failure.
pub(crate) async fn run(services: &DdlServices, running: &Running) -> Result<Directive> {
    let (mut patience, mut is_first) = (Patience::default(), running.job().claim == 1);
    let written = loop {
        let written = match running.directive() {
            Directive::Go => write(services, running, std::mem::take(&mut is_first)).await,
            stopped => Ok(stopped),
        };
        match written {
            Err(e) if patience.outlasts(running, &e).await => {}
            ended => break ended,
        }
    };
    let error = match written {
        Ok(Directive::Go) => None,
        Ok(Directive::Cancel) => Some(super::load::cancelled("backup")),
        Ok(Directive::Pause) => return Ok(Directive::Pause),
        // The lease runs out, and another node goes on.
        Err(e) if is_outage(&e) => return Err(e),
        Err(e) => Some(e),
    };
    running.end(error.as_ref()).await?;
    error.map_or(Ok(Directive::Go), Err)
}

fn read_plan(running: &Running) -> Result<BackupPlan> {
    let plan = BackupPlan::from_bytes(&running.job().plan);
    plan.map_err(|e| SqlError::internal(format!("the plan of a backup can't be read: {e}")))
}

/// Removes the files of a backup if its job's record says that it has failed or was cancelled. The record decides,
/// because another runner may have completed what this one has given up.
pub(crate) async fn remove_failed(services: &DdlServices, id: JobId) {
    match services.job(id).await {
        Ok(Some(job)) if matches!(job.state, JobState::Failed | JobState::Cancelled) => {
            if let Ok(plan) = BackupPlan::from_bytes(&job.plan) {
                remove(&plan).await;
            }
        }
        Ok(_) => {}
        Err(error) => {
            tracing::warn!(%error, job = id.get(), "the end of a backup is unknown, and its files stay")
        }
    }
}

/// Removes the files of a plan that the job's record has given up. Files that stay show as an unfinished backup.
async fn remove(plan: &BackupPlan) {
    let removed = async { remove_unfinished(&*open(&plan.place).await?, plan).await };
    if let Err(error) = removed.await {
        tracing::warn!(%error, "files of a backup that has failed are left");
    }
}

/// Tables whose rows lie in one range of keys: a root with what is interleaved in it.
pub(super) struct Family {
    /// `None` for the large objects of a database, which are in no table.
    root: Option<TableRef>,
    pub(super) tables: Vec<TableRef>,
    /// Rows of tables that are not in the backup lie there, too.
    pub(super) has_others: bool,
}

impl Family {
    /// The keys of its rows and of their large values, ascending.
    pub(super) fn spans(&self, catalog: &CatalogSnapshot, storage: u32) -> Result<Vec<Span>> {
        let Some(root) = &self.root else { return Ok(vec![Space::of(storage).span()]) };
        let mut spans = vec![Span::prefix(&Prefix::of(catalog, root, &root.primary)?.start().finish())];
        spans.extend(self.tables.iter().map(|table| pieces_span(table)));
        spans.sort_by(|a, b| a.start.cmp(&b.start));
        Ok(spans)
    }

    /// Whether an earlier backup has all of it under this storage.
    pub(super) fn is_in(&self, previous: &Manifest, storage: u32) -> bool {
        let mut ids =
            self.tables.iter().map(|table| table.id.0).chain(self.root.is_none().then_some(storage));
        ids.all(|id| previous.tables.iter().any(|t| t.storage == storage && t.id == id))
    }
}

fn root_of(catalog: &CatalogSnapshot, table: &TableRef) -> TableRef {
    let mut root = table;
    while let Some(parent) = root.interleave.and_then(|i| catalog.table(i.parent)) {
        root = parent;
    }
    root.clone()
}

/// The tables of a backup by the storages that their rows are filed under.
pub(super) fn families(catalog: &CatalogSnapshot, plan: &BackupPlan) -> BTreeMap<u32, Family> {
    let is_in = |t: &TableRef| {
        let schema = catalog.schema_by_id(t.schema);
        let is_there = schema.is_some_and(|s| plan.databases.contains(&s.database.0));
        is_there && (plan.tables.is_empty() || plan.tables.contains(&t.id.0))
    };
    let mut families = BTreeMap::new();
    for table in catalog.tables() {
        let root = root_of(catalog, table);
        let storage = root.storage.0;
        let family = families.entry(storage).or_insert_with(|| Family {
            root: Some(root),
            tables: Vec::new(),
            has_others: false,
        });
        match is_in(table) {
            true => family.tables.push(table.clone()),
            false => family.has_others = true,
        }
    }
    families.retain(|_, family| !family.tables.is_empty());
    for database in catalog.databases().filter(|d| plan.tables.is_empty() && plan.databases.contains(&d.id.0))
    {
        families.insert(
            Space::of(database.id.0).storage(),
            Family { root: None, tables: Vec::new(), has_others: false },
        );
    }
    families
}

/// At most one file that is on its way. Dropping it stops the upload.
#[derive(Default)]
struct Writing(JoinSet<std::result::Result<(), BackupError>>);

impl Writing {
    /// Waits for the file before, and writes the next one beside what is read.
    async fn put(&mut self, folder: &std::sync::Arc<dyn Folder>, name: String, bytes: Bytes) -> Result<()> {
        self.settle().await?;
        let folder = folder.clone();
        self.0.spawn(async move { folder.put(&name, bytes).await });
        Ok(())
    }

    async fn settle(&mut self) -> Result<()> {
        let Some(written) = self.0.join_next().await else { return Ok(()) };
        written.map_err(|e| SqlError::internal(format!("a file was not written: {e}")))?.map_err(file_error)
    }
}

/// One attempt. `is_first` says that the job has made none before.
async fn write(services: &DdlServices, running: &Running, is_first: bool) -> Result<Directive> {
    loop {
        let mut writing = Writing::default();
        let written = write_once(services, running, &mut writing, is_first).await;
        // The store may complete an upload that its sender has stopped, even after the removal of the backup.
        if let Err(error) = writing.settle().await {
            tracing::debug!(%error, "the last upload of an attempt that has stopped has failed");
        }
        if let Some(directive) = written? {
            return Ok(directive);
        }
        // The previous backup's moment cannot be read any more. So all rows are written, and a chain begins.
        let mut plan = read_plan(running)?;
        let mut next = BackupPlan {
            chain: plan.name.clone(),
            previous: String::new(),
            since: 0,
            base: plan.until,
            attempts: Vec::new(),
            is_sealed: false,
            drawn_key: Vec::new(),
            ..plan.clone()
        };
        let folder = open_for_job(&plan.place, &plan.key, KeyUse::Required).await?;
        if folder.key().is_some() && plan.drawn_key.is_empty() {
            plan.drawn_key = folder.draw_key().await.map_err(file_error)?;
        }
        // This also confirms the claim.
        running.set_plan(plan.to_bytes()).await?;
        if folder.key().is_some() {
            let missed =
                services.begin_chain(&folder, &next, &plan.drawn_key, Some(plan.chain.as_str())).await?;
            missed.iter().for_each(|error| tracing::warn!("{}", missed_key(error)));
            next.lacks_keys = !missed.is_empty();
        }
        mark(&*folder, &next, running.job().id, false).await?;
        running.set_plan(next.to_bytes()).await?;
        remove(&plan).await;
    }
}

/// Writes what is left of a backup; `None` where the moment that it is compared with is forgotten.
async fn write_once(
    services: &DdlServices,
    running: &Running,
    writing: &mut Writing,
    is_first: bool,
) -> Result<Option<Directive>> {
    let mut plan = read_plan(running)?;
    let location = open_for_job(&plan.place, &plan.key, KeyUse::Required).await?;
    let folder: std::sync::Arc<dyn Folder> = location;
    let path = plan.folder();
    let there = folder.list(&path).await.map_err(file_error)?;
    if there.is_empty() {
        let lost = BackupError::Missing { name: folder.full_name(&path) };
        return Err(file_error(lost)
            .with_detail("The node that began the backup wrote to another disk than this one."));
    }
    if there.iter().any(|(name, _)| name.ends_with("/manifest")) {
        return Ok(Some(complete(&*folder, &plan, running).await));
    }
    let done = finished_files(&*folder, &path, |number| plan.rows_file(number)).await.map_err(file_error)?;
    if !is_first {
        // The time tells apart the attempts of one claim, and equal claims at two sites.
        let prefix = format!("{}-{}-", running.job().claim, services.timestamp()?.as_nanos());
        plan.begin_attempt(prefix, done.len());
        running.set_plan(plan.to_bytes()).await?;
    }
    let plan = &plan;
    let until = Timestamp::from_nanos(plan.until);
    let catalog = services.catalog.at(until).await.map_err(catalog_error)?;
    let previous = match plan.previous.is_empty() {
        true => None,
        false => Some(manifest(&*folder, &format!("{}/{}", plan.chain, plan.previous)).await?),
    };
    // A table that has got another storage since then is read whole.
    let is_known =
        |storage: u32, family: &Family| previous.as_ref().is_some_and(|m| family.is_in(m, storage));
    let families = families(&catalog, plan);
    let mut next = done.last().map(|(_, index)| index.next.clone());
    let mut files: Vec<File> = Vec::with_capacity(done.len());
    let mut seen: BTreeMap<u32, u64> = BTreeMap::new();
    for (file, index) in done {
        files.push(file);
        index.seen.iter().for_each(|s| *seen.entry(s.storage).or_default() += s.rows);
    }
    let statistics =
        families.values().flat_map(|f| &f.tables).map(|t| Some(catalog.statistics(t.id)?.rows as u64));
    running.begin_phase(JobPhase::Backup, statistics.sum::<Option<u64>>(), Vec::new());
    running.count(seen.values().sum());
    let mut file = RowsWriter::default();
    let (mut pages, mut throttle) = (0, services.pace.of_backup());
    // Where the last file was the last one, nothing but the manifest is missing.
    let is_read = next == Some(None);
    for (&storage, family) in families.iter().filter(|_| !is_read) {
        let from = match next.as_ref().and_then(Option::as_ref) {
            Some(from) if from.storage > storage => continue,
            Some(from) if from.storage == storage => Some(Key::new(from.key.clone())),
            _ => None,
        };
        next = None;
        let mut spans = family.spans(&catalog, storage)?;
        if let Some(from) = from {
            let rest = Span::new(from, None);
            spans = spans.iter().map(|span| span.intersect(&rest)).filter(|span| !span.is_empty()).collect();
        }
        let is_whole = !is_known(storage, family);
        let since = (!is_whole).then(|| Timestamp::from_nanos(plan.since));
        let reader = |table: &TableRef| IndexReader::new(&catalog, table, &table.primary, &[]);
        let wanted = family.has_others.then(|| family.tables.iter().map(reader).collect::<Result<Vec<_>>>());
        let mut changes = Changes::new(&*services.kv, until, since, &spans, wanted.transpose()?);
        loop {
            match running.directive() {
                Directive::Go => {}
                stopped => return Ok(Some(stopped)),
            }
            match changes.next(storage, &mut file).await? {
                Step::Rows { rows, bytes } => {
                    *seen.entry(storage).or_default() += rows;
                    running.count(rows);
                    throttle.spend(bytes).await;
                }
                Step::End => break,
                Step::Forgotten => return Ok(None),
            }
            services.pace.before_page(pages).await;
            pages += 1;
            if file.bytes() >= FILE_BYTES {
                let key = Key::copy_from(&changes.last).next().into_bytes();
                let whole = std::mem::take(&mut file).finish(Some(Position { storage, key }));
                let name = plan.rows_file(files.len() + 1);
                files.push(File::made(&name, &whole.0, &whole.1));
                writing.put(&folder, format!("{path}/{name}"), whole.0).await?;
            }
        }
    }
    if !is_read {
        let whole = file.finish(None);
        let name = plan.rows_file(files.len() + 1);
        files.push(File::made(&name, &whole.0, &whole.1));
        writing.put(&folder, format!("{path}/{name}"), whole.0).await?;
    }
    writing.settle().await?;
    let mut manifest = describe(services, &catalog, plan, &families).await?;
    for table in &mut manifest.tables {
        let family = &families[&table.storage];
        table.is_whole = !is_known(table.storage, family);
        let is_alone = family.tables.len() <= 1 && !family.has_others;
        table.rows = is_alone.then(|| seen.get(&table.storage).copied().unwrap_or_default());
    }
    (manifest.rows, manifest.files) = (seen.values().sum(), files);
    if let Some(previous) = &previous {
        match (Historian { services, running, folder: &*folder, path: &path, plan, previous }).write().await?
        {
            Written::Whole(history) => manifest.history = Some(history),
            Written::Forgotten => {}
            Written::Stopped(directive) => return Ok(Some(directive)),
        }
    }
    manifest.omissions = Some(omissions::find(services, plan).await?);
    publish(&*folder, plan, running, &manifest).await.map(Some)
}

/// Writes the manifest, unless the user has stopped the job.
async fn publish(
    folder: &dyn Folder,
    plan: &BackupPlan,
    running: &Running,
    manifest: &Manifest,
) -> Result<Directive> {
    check_written(folder, manifest).await.map_err(file_error)?;
    running.set_plan(BackupPlan { is_sealed: true, ..plan.clone() }.to_bytes()).await?;
    let put = match running.directive() {
        Directive::Go => {
            let put = folder.put(&format!("{}/manifest", plan.folder()), manifest.to_bytes()).await;
            put.map(|()| Directive::Go)
        }
        stopped => Ok(stopped),
    };
    match put {
        Ok(Directive::Go) => return Ok(complete(folder, plan, running).await),
        // The store may still carry the request out.
        Err(BackupError::Away { .. }) => {}
        // No manifest of this attempt will arrive. The seal of an earlier one stays.
        Ok(_) | Err(_) => running.set_plan(plan.to_bytes()).await?,
    }
    put.map_err(file_error)
}

/// Notes that a backup has its manifest. It is good without that, and some stores let no file be written twice.
async fn complete(folder: &dyn Folder, plan: &BackupPlan, running: &Running) -> Directive {
    if let Err(error) = mark(folder, plan, running.job().id, true).await {
        tracing::warn!(error = %error.message, "a backup is not marked as completed");
    }
    Directive::Go
}

/// The catalog of a moment as a manifest has it. Which rows there are is not known here.
pub(super) async fn describe(
    services: &DdlServices,
    catalog: &CatalogSnapshot,
    plan: &BackupPlan,
    families: &BTreeMap<u32, Family>,
) -> Result<Manifest> {
    let until = Timestamp::from_nanos(plan.until);
    let counters = counters(services, catalog, plan, until).await?;
    let table = |storage, t: &TableRef| Table {
        id: t.id.0,
        storage,
        name: super::names::full_name(catalog, t.schema, &t.name),
        is_whole: true,
        rows: None,
    };
    let tables = families.iter().flat_map(|(storage, f)| f.tables.iter().map(|t| table(*storage, t)));
    let large_objects = catalog.databases().filter_map(|d| {
        let (storage, name) = (Space::of(d.id.0).storage(), format!("{}.pg_catalog.pg_largeobject", d.name));
        families.contains_key(&storage).then_some(Table {
            id: storage,
            storage,
            name,
            is_whole: true,
            rows: None,
        })
    });
    let scope = plan.scope.clone().unwrap_or_default();
    let databases = plan.databases.iter().copied().map(DatabaseId).collect();
    let record = |bytes| Record { name: String::new(), bytes };
    let roles = catalog.role_records(&databases, scope.kind == Scope::CLUSTER).into_iter();
    Ok(Manifest {
        name: plan.name.clone(),
        chain: plan.chain.clone(),
        previous: plan.previous.clone(),
        until: plan.until,
        base: plan.base,
        origin: plan.origin.clone(),
        provenance: plan.provenance.clone(),
        scope: Some(scope),
        release: env!("CARGO_PKG_VERSION").to_owned(),
        descriptors: catalog.records_of(&databases).into_iter().map(record).collect(),
        roles: roles.map(|(name, bytes)| Record { name, bytes }).collect(),
        counters,
        tables: tables.chain(large_objects).collect(),
        rows: 0,
        files: Vec::new(),
        history: None,
        omissions: None,
    })
}

/// The cluster's own past as if it were a backup; its rows are read from the cluster.
pub(super) async fn past(services: &DdlServices, at: Timestamp) -> Result<Manifest> {
    let catalog = services.catalog.at(at).await.map_err(catalog_error)?;
    let plan = BackupPlan {
        name: "system".to_owned(),
        until: at.as_nanos(),
        scope: Some(Scope { kind: Scope::CLUSTER, names: Vec::new() }),
        databases: catalog.databases().map(|d| d.id.0).collect(),
        ..BackupPlan::default()
    };
    let manifest = describe(services, &catalog, &plan, &families(&catalog, &plan)).await?;
    Ok(Manifest { omissions: Some(omissions::find(services, &plan).await?), ..manifest })
}

/// The sequences of the databases. A backup of some tables has only those that a restore of them can bring, because the
/// others may lie in a region that is away.
pub(super) fn sequences<'c>(catalog: &'c CatalogSnapshot, plan: &BackupPlan) -> Vec<&'c SequenceDesc> {
    let (mut open, mut reached): (Vec<ObjectId>, _) =
        (plan.tables.iter().copied().map(ObjectId).collect(), BTreeSet::new());
    while let Some(id) = open.pop() {
        let table = catalog.table(TableId(id.0)).filter(|_| plan.tables.contains(&id.0));
        let references =
            table.map(|table| table.references()).or_else(|| catalog.object(id).map(Object::references));
        open.extend(
            references.iter().flatten().map(|reference| reference.to.0).filter(|id| reached.insert(*id)),
        );
    }
    let is_wanted = |sequence: &SequenceDesc| {
        let is_owned = sequence.owned_by.is_some_and(|(table, ..)| plan.tables.contains(&table.0));
        catalog.schema_by_id(sequence.head.schema).is_some_and(|s| plan.databases.contains(&s.database.0))
            && (plan.tables.is_empty() || is_owned || reached.contains(&sequence.head.id))
    };
    let wanted = |object: &'c Object| match object {
        Object::Sequence(sequence) if is_wanted(sequence) => Some(&**sequence),
        _ => None,
    };
    catalog.objects().filter_map(wanted).collect()
}

/// Where the sequences of the databases stood. The parts of a counter are joined into one.
async fn counters(
    services: &DdlServices,
    catalog: &CatalogSnapshot,
    plan: &BackupPlan,
    until: Timestamp,
) -> Result<Vec<Counter>> {
    let ids: Vec<u32> = sequences(catalog, plan).iter().map(|sequence| sequence.counter_id().0).collect();
    let options = ReadOnlyOptions { bound: ReadBound::At(until), single_operation: false };
    let txn = services.kv.begin_read_only(options);
    let mut counters = Vec::new();
    for some in ids.chunks(COUNTERS) {
        let keys = some.iter().map(|id| counter_key(*id)).collect();
        let found = txn.multi_get(keys, Locking::PLAIN).await.map_err(sql_error)?;
        for (sequence, root) in some.iter().copied().zip(found) {
            let Some(root) = root else { continue };
            let root = StoredCounter::decode(&root).map_err(sql_error)?;
            let whole = root.whole(&*txn, ObjectId(sequence), Locking::PLAIN).await.map_err(sql_error)?;
            counters.push(Counter { sequence, bytes: whole.encode().into() });
        }
    }
    Ok(counters)
}

/// The key of a sequence's counter.
pub(super) fn counter_key(id: u32) -> Key {
    SystemKey::Sequence(DescriptorId::new(u64::from(id))).encode()
}

/// The number in the key of a counter's root, or of one of its parts.
pub(super) fn sequence_of(key: &Key) -> Option<u32> {
    match SystemKey::decode(key.as_bytes()) {
        Ok(SystemKey::Sequence(id)) => u32::try_from(id.get()).ok(),
        _ => meridian_keys::counters::counter_of(key.as_bytes()),
    }
}

/// The storage of a table's rows among those of a backup.
pub(super) fn storage_of(manifest: &Manifest, table: TableId) -> Option<u32> {
    manifest.tables.iter().find(|t| t.id == table.0).map(|t| t.storage)
}
