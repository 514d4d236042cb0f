//! The job that writes a backup.
//!
//! The catalogs of the history come first. Then the nodes write the rows (`tasks`), and the manifest comes last. After a
//! takeover, a pause or an outage, a new *attempt* does the parts that have no receipt. Its files have names of their own,
//! so a late upload of an earlier attempt replaces nothing.
//!
//! All attempts share the name `manifest`. An attempt *seals* the plan before it uploads that file, and the files of a
//! sealed backup are never removed. So every manifest that arrives describes the same rows, in files that exist.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_backup::{
    BackupError, BackupPlan, Counter, Folder, History, KeyUse, Manifest, Pin, Receipt, Record, Scope, Step,
    Survey, backup_name, chain_of, check_written, open, receipts, remove_unfinished,
};
use meridian_catalog::{
    CatalogSnapshot, JobPhase, JobState, ObjectId, RoleId, SequenceDesc, StoredCounter, TableId,
};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_keys::{DescriptorId, JobId, SystemKey};
use meridian_kv_api::{Locking, ReadBound, ReadOnlyOptions};
use meridian_tuning::tunable;
use meridian_types::{Gate, Key, Timestamp};

use super::history::Historian;
use super::keys::{missed_key, open_for_job};
use super::patience::Patience;
use super::selection::{Earlier, Nest, Selection};
use super::writer::Writer;
use super::{file_error, omissions, tasks};
use crate::jobs::{Directive, Running, is_outage};
use crate::{DdlServices, catalog_error};

tunable! {
    /// Counters of sequences that are read at a time.
    pub(super) const COUNTERS: usize = 1_000, small = 2;
}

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
         It is complete once there is a file \"manifest\" beside this one. \
         docs/internals/backup-format.md describes the files.\n"
    );
    meridian_backup::mark(folder, &plan.folder(), &text, is_completed).await.map_err(file_error)
}

/// Reads the manifests of a chain up to a backup; see [`chain_of`].
pub(super) async fn chain_up_to(folder: &dyn Folder, path: &str) -> Result<Vec<Manifest>> {
    let last = manifest(folder, path).await?;
    let survey = Survey::list(folder, &last.chain).await.map_err(file_error)?;
    chain_of(folder, &survey.read_all(folder).await.map_err(file_error)?, &last).map_err(file_error)
}

/// Reads the manifest of a backup as it is stored.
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

/// One attempt. `is_first` says that the job has made none before.
async fn write(services: &DdlServices, running: &Running, is_first: bool) -> Result<Directive> {
    loop {
        let plan = read_plan(running)?;
        match write_once(services, running, &plan, is_first).await {
            Err(e) if e.state == SqlState::SNAPSHOT_TOO_OLD && plan.previous.is_empty() => {
                return Err(e.with_hint(
                    "A backup keeps its moment readable for backups.pin_max, unless a disk is nearly full, \
                     gc.dropped_ttl removes a table from one of its shards, or one of them is lost and given up.",
                ));
            }
            Err(e) if e.state == SqlState::SNAPSHOT_TOO_OLD => begin_chain(services, running, plan).await?,
            written => return written,
        }
    }
}

/// Replaces the plan of a backup whose predecessor's moment can't be read any more by that of a full backup.
async fn begin_chain(services: &DdlServices, running: &Running, mut plan: BackupPlan) -> Result<()> {
    let moved = at_present(services, running.id(), &plan).await?.unwrap_or_else(|| plan.clone());
    let mut next = BackupPlan {
        chain: moved.name.clone(),
        previous: String::new(),
        since: 0,
        base: moved.until,
        attempts: vec![meridian_backup::Attempt::without_files()],
        is_sealed: false,
        drawn_key: Vec::new(),
        ..moved
    };
    let folder = open_for_job(&plan.place, &plan.key, KeyUse::Required).await?;
    if folder.key().is_some() && plan.drawn_key.is_empty() {
        plan.drawn_key = folder.draw_key().await.map_err(file_error)?;
    }
    // This also confirms the claim.
    running.set_plan(plan.to_bytes()).await?;
    if folder.key().is_some() {
        let missed = services.begin_chain(&folder, &next, &plan.drawn_key, Some(plan.chain.as_str())).await?;
        missed.iter().for_each(|error| tracing::warn!("{}", missed_key(error)));
        next.lacks_keys = !missed.is_empty();
    }
    mark(&*folder, &next, running.id(), false).await?;
    running.set_plan(next.to_bytes()).await?;
    remove(&plan).await;
    Ok(())
}

/// The plan for the present, with the databases and partitions that have come since. `None` if the statement has named
/// its moment, or if something that it has named is gone.
async fn at_present(services: &DdlServices, job: JobId, plan: &BackupPlan) -> Result<Option<BackupPlan>> {
    let until = services.present_moment().await?;
    let catalog = services.catalog.at(until).await.map_err(catalog_error)?;
    let (mut selection, scope) = (Selection::of(plan), plan.scope.clone().unwrap_or_default());
    let is_there = selection.tables.iter().all(|id| catalog.table(TableId(*id)).is_some())
        && selection.databases.iter().all(|id| catalog.database_by_id(*id).is_some());
    if !(plan.may_move && (is_there || scope.kind == Scope::CLUSTER)) {
        return Ok(None);
    }
    selection.widen(&scope, &catalog);
    let (_, provenance) = services.own_step(Step::Base, until).await?;
    Ok(Some(BackupPlan {
        name: backup_name(until, job.get()),
        until: until.as_nanos(),
        provenance,
        databases: selection.databases.iter().map(|id| id.0).collect(),
        tables: selection.tables.into_iter().collect(),
        ..plan.clone()
    }))
}

/// Writes what is left of a backup.
async fn write_once(
    services: &DdlServices,
    running: &Running,
    plan: &BackupPlan,
    is_first: bool,
) -> Result<Directive> {
    services.pin(Pin::of(running.id().get(), plan)).await?;
    let folder: Arc<dyn Folder> = open_for_job(&plan.place, &plan.key, KeyUse::Required).await?;
    let path = plan.folder();
    let there = folder.list(&path).await.map_err(file_error)?;
    if there.is_empty() {
        let lost = BackupError::Missing { name: folder.full_name(&path) };
        return Err(file_error(lost)
            .with_detail("The node that began the backup wrote to another disk than this one."));
    }
    if there.iter().any(|(name, _)| name.ends_with("/manifest")) {
        return Ok(complete(&*folder, plan, running).await);
    }
    let (mut done, mut prefix) = (Vec::new(), String::new());
    if !is_first {
        done = receipts(&*folder, &path).await.map_err(file_error)?;
        // The time tells apart the attempts of one claim, and equal claims at two sites.
        prefix = format!("{}-{}-", running.job().claim, services.timestamp()?.as_nanos());
        running.confirm().await?;
    }
    let writer = Arc::new(Writer { services: services.detached(), folder: folder.clone(), path, prefix });
    let previous = match plan.previous.is_empty() {
        true => None,
        false => chain_up_to(&*folder, &format!("{}/{}", plan.chain, plan.previous)).await?.pop(),
    };
    let catalog = services.catalog.at(Timestamp::from_nanos(plan.until)).await.map_err(catalog_error)?;
    let mut manifest = describe(services, &catalog, plan).await?;
    let nests = Selection::of(plan).nests(&catalog, catalog.descriptor_ids());
    let statistics =
        nests.values().flat_map(|f| &f.tables).map(|t| Some(catalog.statistics(t.id)?.rows as u64));
    let total = statistics.sum::<Option<u64>>().filter(|_| previous.is_none());
    running.begin_phase(JobPhase::Backup, total, Vec::new());
    running
        .count(done.iter().flat_map(|receipt| &receipt.counts).map(|count| count.rows.unsigned_abs()).sum());

    let (in_differences, mut lives) = (services.catalog.latest().has(Gate::Operations5), BTreeMap::new());
    if let Some(previous) = &previous {
        match Historian::new(&writer, plan, previous).write(in_differences).await {
            Ok(written) => (manifest.history, lives) = (Some(written.0), written.1),
            // The backup restores its own moment all the same.
            Err(e) if e.state == SqlState::SNAPSHOT_TOO_OLD => {}
            Err(e) => return Err(e),
        }
    }
    let earlier = Earlier::of(previous.as_ref());
    let parts = tasks::parts(plan, &nests, &earlier, lives);
    match tasks::write(running, writer, parts, manifest.history.is_none(), &mut done).await? {
        Directive::Go => add_rows(&mut manifest, done, &nests, &earlier),
        stopped => return Ok(stopped),
    }
    if let Some(previous) = previous.as_ref().filter(|_| in_differences) {
        manifest = manifest.as_difference(previous);
    }
    publish(&*folder, plan, running, &manifest).await
}

/// Enters the files of ascending receipts, and the tables with their total counts.
fn add_rows(
    manifest: &mut Manifest,
    receipts: Vec<Receipt>,
    nests: &BTreeMap<u32, Nest>,
    earlier: &Earlier<'_>,
) {
    let mut counts: BTreeMap<u32, i64> = BTreeMap::new();
    for receipt in receipts {
        receipt.counts.iter().for_each(|count| *counts.entry(count.storage).or_default() += count.rows);
        manifest.files.extend(receipt.rows);
        if receipt.lacks_history {
            manifest.history = None;
        } else if let Some(History { first_rows, versions, .. }) = &mut manifest.history {
            first_rows.extend(receipt.first_rows);
            versions.extend(receipt.versions);
        }
    }
    for (storage, nest) in nests {
        let before = earlier.rows_of(nest);
        let rows = before.unwrap_or(0).saturating_add_signed(counts.get(storage).copied().unwrap_or(0));
        manifest.tables.extend(nest.counted(rows, before.is_none()));
        manifest.rows += rows;
    }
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

/// A manifest that says only which backup it is.
pub(super) fn head(plan: &BackupPlan) -> Manifest {
    Manifest {
        name: plan.name.clone(),
        chain: plan.chain.clone(),
        previous: plan.previous.clone(),
        until: plan.until,
        base: plan.base,
        origin: plan.origin.clone(),
        provenance: plan.provenance.clone(),
        scope: Some(plan.scope.clone().unwrap_or_default()),
        release: env!("CARGO_PKG_VERSION").to_owned(),
        ..Manifest::default()
    }
}

/// The record of a descriptor, if the backup has it.
pub(super) fn descriptor(catalog: &CatalogSnapshot, selection: &Selection, id: u32) -> Option<Record> {
    let (rank, bytes) = catalog.record_of(id, &selection.databases)?;
    Some(Record { name: String::new(), bytes, id, rank })
}

/// The records of some roles, or of all.
pub(super) fn roles(
    catalog: &CatalogSnapshot,
    selection: &Selection,
    plan: &BackupPlan,
    ids: Option<Vec<RoleId>>,
) -> Vec<Record> {
    let ids = ids.unwrap_or_else(|| catalog.roles().iter().map(|role| role.id).collect());
    let is_cluster = plan.scope.as_ref().is_some_and(|scope| scope.kind == Scope::CLUSTER);
    let roles = catalog.role_records(&ids, &selection.databases, is_cluster).into_iter();
    roles.map(|(name, bytes)| Record { name, bytes, ..Record::default() }).collect()
}

/// The manifest of a plan's moment, without tables and files.
async fn describe(services: &DdlServices, catalog: &CatalogSnapshot, plan: &BackupPlan) -> Result<Manifest> {
    let selection = Selection::of(plan);
    let sequences = selection.sequences(catalog, catalog.descriptor_ids());
    let counters = counters(services, &sequences, Timestamp::from_nanos(plan.until)).await?;
    let omissions = Some(omissions::find(services, plan).await?);
    Ok(Manifest {
        descriptors: catalog.descriptor_ids().filter_map(|id| descriptor(catalog, &selection, id)).collect(),
        roles: roles(catalog, &selection, plan, None),
        counters: counters.into_values().flatten().collect(),
        omissions,
        ..head(plan)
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
    let manifest = describe(services, &catalog, &plan).await?;
    let nests = Selection::of(&plan).nests(&catalog, catalog.descriptor_ids());
    Ok(Manifest { tables: nests.into_values().flat_map(|nest| nest.entries).collect(), ..manifest })
}

/// Where sequences stood, by their counters' ids; `None` before the first value. The parts of a counter are joined into one.
pub(super) async fn counters(
    services: &DdlServices,
    sequences: &[&SequenceDesc],
    until: Timestamp,
) -> Result<BTreeMap<u32, Option<Counter>>> {
    let ids: Vec<u32> = sequences.iter().map(|sequence| sequence.counter_id().0).collect();
    let options = ReadOnlyOptions { bound: ReadBound::At(until), single_operation: false };
    let txn = services.kv.begin_read_only(options);
    let mut counters: BTreeMap<_, _> = ids.iter().map(|id| (*id, None)).collect();
    for some in ids.chunks(COUNTERS.piece_of(ids.len())) {
        let keys = some.iter().map(|id| counter_key(*id)).collect();
        let found = txn.multi_get(keys, Locking::PLAIN).await.map_err(sql_error)?;
        for (sequence, root) in some.iter().copied().zip(found) {
            let Some(root) = root else { continue };
            let root = StoredCounter::decode(&root).map_err(sql_error)?;
            let whole = root.whole(&*txn, ObjectId(sequence), Locking::PLAIN).await.map_err(sql_error)?;
            counters.insert(sequence, Some(Counter { sequence, bytes: whole.encode().into() }));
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
