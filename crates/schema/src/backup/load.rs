//! The job that restores a backup.
//!
//! The job's record names each storage before anything is written to it. A node that takes the job over goes on from the
//! checkpoint, with the same ids. Without a usable one it removes what earlier runners have loaded, and draws new ids.

use std::sync::Arc;

use bytes::Bytes;
use meridian_backup::{Checkpoint, Folder, KeyUse, Layers, Manifest, Pin, RestorePlan, Scope};
use meridian_catalog::{
    Carried, CatalogSnapshot, DatabaseId, Family, Hold, Holds, Job, JobPhase, Landed, Landing, TableId,
    Wanted,
};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_keys::large_object::Space;
use meridian_kv_api::KvWrite;
use meridian_tuning::tunable;
use meridian_types::{Gate, Span, Timestamp};

use super::history::described;
use super::keys::open_for_job;
use super::patience::Patience;
use super::rows::Pages;
use super::slices::Loader;
use super::source::Rows;
use super::write::{chain_up_to, counter_key, past};
use super::{file_error, large_objects, omissions};
use crate::jobs::crew::{Work, decode};
use crate::jobs::{Directive, Running, is_outage};
use crate::planted::{self, Bug};
use crate::rows::table_span;
use crate::{DdlServices, foreign_key};

tunable! {
    /// Counters of sequences that are written at a time.
    const COUNTERS: usize = 1_000, small = 2;
}

/// 57014 for what an operator or the client has cancelled.
#[cold]
pub(crate) fn cancelled(what: &str) -> SqlError {
    SqlError::new(SqlState::QUERY_CANCELED, format!("the {what} was cancelled"))
}

/// The catalog of a backup.
pub(super) fn carried(manifest: &Manifest) -> Result<Carried> {
    let roles = manifest.roles.iter().map(|role| (role.name.as_str(), &role.bytes));
    let read = match manifest.is_difference() {
        true => Err(format!("It continues that of backup {}, which can't be read.", manifest.previous)),
        false => Carried::read(manifest.descriptors.iter().map(|record| &record.bytes), roles),
    };
    read.map_err(|what| {
        let message = format!("the catalog of backup {} can't be read", manifest.name);
        SqlError::new(SqlState::DATA_CORRUPTED, message).with_detail(what)
    })
}

/// The same for a restore, which must know whether the backup's roles are this cluster's.
pub(super) fn carried_to(services: &DdlServices, manifest: &Manifest) -> Result<Carried> {
    let mut carried = carried(manifest)?;
    carried.is_own = match &manifest.provenance {
        Some(provenance) => provenance.lineage == services.kv.site().lineage.to_be_bytes(),
        // The cluster's own past has no origin.
        None => manifest.origin.is_empty(),
    };
    Ok(carried)
}

/// What a plan asks for.
pub(super) fn wanted(plan: &RestorePlan) -> Wanted {
    let name = || plan.name.clone().unwrap_or_default();
    match plan.kind {
        Scope::CLUSTER => Wanted::Cluster,
        Scope::DATABASES => {
            let database = plan.objects.first().copied().unwrap_or_default();
            Wanted::Database { database: DatabaseId(database), name: name() }
        }
        _ => Wanted::Tables {
            tables: plan.objects.iter().copied().map(TableId).collect(),
            database: DatabaseId(plan.into),
            rename: plan.name.clone().map(|name| (plan.schema.clone(), name)),
        },
    }
}

/// Restores a backup to the end. Nothing is left of one that fails.
pub(crate) async fn run(services: &DdlServices, running: &Running) -> Result<Directive> {
    let mut patience = Patience::default();
    let loaded = loop {
        let plan = RestorePlan::from_bytes(&running.job().plan);
        let plan =
            plan.map_err(|e| SqlError::internal(format!("the plan of a restore can't be read: {e}")))?;
        let loaded = match running.directive() {
            Directive::Go => restore(services, running, plan).await,
            stopped => Ok(Some(stopped)),
        };
        match loaded {
            Ok(None) => {}
            Ok(Some(directive)) => break Ok(directive),
            Err(e) if patience.outlasts(running, &e).await => {}
            Err(e) => break Err(e),
        }
    };
    let error = match loaded {
        Ok(Directive::Go) => return Ok(Directive::Go),
        Ok(Directive::Cancel | Directive::Pause) => cancelled("restore"),
        Err(e) if is_outage(&e) => return Err(e),
        Err(e) => e,
    };
    if let Ok(plan) = RestorePlan::from_bytes(&running.job().plan) {
        abandon(services, running, &plan).await?;
    }
    running.end(Some(&error)).await?;
    Err(error)
}

/// Removes what the job has loaded so far. This precedes the job's end, so a later runner completes it after a crash.
async fn abandon(services: &DdlServices, running: &Running, plan: &RestorePlan) -> Result<()> {
    if plan.storages.is_empty() && plan.shared_storages.is_empty() {
        return Ok(());
    }
    // The tables appear in the transaction that ends the job. So they have not, and later runners use other storages,
    // because the checkpoint goes first. An abandoned storage is emptied once more after `gc.ttl`.
    running.set_plan(RestorePlan { checkpoint: None, ..plan.clone() }.to_bytes()).await?;
    // A runner of release 0.3 also lists the large objects of existing databases here.
    let live: Vec<Space> = services.committed().await?.databases().map(|d| Space::of(d.id.0)).collect();
    for storage in plan.storages.iter().filter(|storage| !live.contains(&Space::of(**storage))) {
        services.kv.abandon(table_span(TableId(*storage)), true).await.map_err(sql_error)?;
    }
    for (storage, family) in plan.families.iter().filter(|_| !planted::has(Bug::FailedRestoreLeavesMembers)) {
        let span = Family::span_in(TableId(*family), TableId(*storage), None);
        services.kv.abandon(span, true).await.map_err(sql_error)?;
    }
    for storage in &plan.shared_storages {
        large_objects::remove_own(services, running, Space::of(*storage)).await?;
    }
    Ok(())
}

/// What is restored from.
pub(super) enum Origin {
    /// A backup with those that it rests on, and the catalog of the moment that is restored.
    Backup(Arc<dyn Folder>, Vec<Manifest>, Manifest),
    /// The cluster's own past.
    Past(Manifest),
}

impl Origin {
    async fn open(services: &DdlServices, plan: &RestorePlan) -> Result<Origin> {
        if plan.place.is_empty() {
            return Ok(Origin::Past(past(services, Timestamp::from_nanos(plan.moment)).await?));
        }
        let location = open_for_job(&plan.place, &plan.key, KeyUse::Required).await?;
        let folder: Arc<dyn Folder> = location;
        let chain = chain_up_to(&*folder, &plan.backup).await?;
        let then = described(&folder, &chain, Timestamp::from_nanos(plan.moment)).await?;
        Ok(Origin::Backup(folder, chain, then))
    }

    pub(super) fn manifest(&self) -> &Manifest {
        match self {
            Origin::Backup(_, _, manifest) | Origin::Past(manifest) => manifest,
        }
    }

    /// The rows of a span that are filed under a storage. The cluster's own past has them in `sources`.
    pub(super) fn pages(
        &self,
        services: &DdlServices,
        storage: u32,
        sources: &[Span],
        span: Span,
    ) -> Result<Pages> {
        match self {
            Origin::Backup(folder, chain, then) => Ok(Pages::Backup(
                Layers::new(folder, chain, storage, then.moment()).map_err(file_error)?.within(span),
            )),
            Origin::Past(manifest) => {
                let spans =
                    sources.iter().map(|own| own.intersect(&span)).filter(|own| !own.is_empty()).collect();
                Ok(Pages::Past(Rows::of_spans(&*services.kv, manifest.moment(), spans)))
            }
        }
    }
}

fn digest(landed: &Landed) -> u32 {
    let roles = landed.roles.iter().map(|(old, new)| [old.0, new.0]);
    Checkpoint::digest_of(landed.oids.iter().map(|(old, new)| [*old, *new]).chain(roles))
}

/// The new objects under the ids of the plan's checkpoint, if that still holds.
fn land_again(
    services: &DdlServices,
    plan: &RestorePlan,
    carried: &Carried,
    now: &CatalogSnapshot,
) -> Result<Option<Landed>> {
    let Some(checkpoint) = &plan.checkpoint else { return Ok(None) };
    let (landing, ids) = (Landing::new(carried, &wanted(plan), now)?, checkpoint.ids());
    // After a promotion or a recovery the cluster has the job's record, and may lack its rows.
    if landing.numbers() != ids.len() || checkpoint.site != site_of(services) {
        return Ok(None);
    }
    Ok(Some(landing.land(now, &ids)).filter(|landed| digest(landed) == checkpoint.digest))
}

/// The value of [`Checkpoint::site`].
fn site_of(services: &DdlServices) -> Vec<u8> {
    let view = services.kv.site().history.last().map_or(0, |change| change.beginning.as_nanos());
    let since = view.max(services.last_loss().unwrap_or_default().as_nanos());
    [&services.lineage_stamp()[..], &since.to_be_bytes()].concat()
}

/// The new objects under new ids. Gives up the storages of earlier runners, and resets the plan's checkpoint.
async fn land_anew(
    services: &DdlServices,
    running: &Running,
    plan: &mut RestorePlan,
    carried: &Carried,
    now: &CatalogSnapshot,
) -> Result<Landed> {
    abandon(services, running, plan).await?;
    let landing = Landing::new(carried, &wanted(plan), now)?;
    let mut ids = Vec::with_capacity(landing.numbers());
    for _ in 0..landing.numbers() {
        ids.push(services.allocate().await?);
    }
    let landed = landing.land(now, &ids);
    // A runner of release 0.4 would abandon the storages, and might leave the checkpoint.
    plan.checkpoint =
        now.has(Gate::Operations5).then(|| Checkpoint::new(&ids, digest(&landed), site_of(services)));
    Ok(landed)
}

/// Prepares this node for the slices of another node's restore.
pub(crate) async fn prepare(services: &DdlServices, job: &Job) -> Result<Arc<dyn Work>> {
    let plan: RestorePlan = decode(job.plan.clone())?;
    let origin = Arc::new(Origin::open(services, &plan).await?);
    let (carried, now) = (carried_to(services, origin.manifest())?, services.committed().await?);
    let landed = land_again(services, &plan, &carried, &now)?;
    let landed =
        landed.ok_or_else(|| SqlError::internal("the catalog has changed since the restore began"))?;
    Ok(Loader::new(services, &plan, origin, &carried, &landed)?)
}

/// Returns `None` if the restore must begin again: the cluster has given commits up, or a borrowed object has changed.
async fn restore(
    services: &DdlServices,
    running: &Running,
    mut plan: RestorePlan,
) -> Result<Option<Directive>> {
    let site = site_of(services);
    if plan.place.is_empty() {
        services.pin(Pin { job: running.id().get(), until: plan.moment, ..Pin::default() }).await?;
    }
    let origin = Arc::new(Origin::open(services, &plan).await?);
    let last = origin.manifest();
    let carried = carried_to(services, last)?;
    let now = services.committed().await?;
    let (mut landed, is_resumed) = match land_again(services, &plan, &carried, &now)? {
        Some(landed) => (landed, true),
        None => (land_anew(services, running, &mut plan, &carried, &now).await?, false),
    };
    if let Some(checkpoint) = plan.checkpoint.as_ref().filter(|_| is_resumed) {
        tracing::info!(
            job = running.id().get(),
            rows = checkpoint.rows,
            "a restore goes on from its checkpoint"
        );
    }
    let is_copy = !plan.of_copy.is_empty();
    if is_copy {
        super::template::make_own(&mut landed.changes, &plan)?;
    }
    let mut storages: Vec<u32> = landed.tables.values().map(|table| table.storage.0).collect();
    let (mut spaces, mut shared_storages, heir) = (Vec::new(), Vec::new(), plan.owner.clone());
    for (old, new) in &landed.databases {
        let (from, into) = (Space::of(*old).storage(), Space::of(*new));
        if last.tables.iter().any(|table| table.storage == from && table.rows != Some(0)) {
            if is_resumed {
                large_objects::remove_own(services, running, into).await?;
            }
            large_objects::check_empty(services, into).await?;
            if now.has(Gate::Operations5) {
                let ended = meridian_exec::large_object::end_vacancy(&*services.kv, DatabaseId(*new));
                ended.await.map_err(meridian_exec::sql_error)?;
            }
            match now.database_by_id(DatabaseId(*new)) {
                Some(_) => shared_storages.push(into.storage()),
                None => storages.push(into.storage()),
            }
            spaces.push((from, into));
        }
    }
    let mut holds = Holds::of_new(&landed.changes, &now);
    // Large objects name their roles in rows.
    let roles = landed.roles.values().filter(|id| !spaces.is_empty() && now.roles().get(**id).is_some());
    holds.extend(roles.map(|id| Hold::Role(*id)));
    running.hold(&holds).await?;
    if running.directive() != Directive::Go || !holds.are_kept(&now, &*services.committed().await?) {
        return Ok(None);
    }
    let families = landed.tables.values().filter_map(|t| Some((t.storage.0, t.family()?.id.0))).collect();
    let plan = RestorePlan { storages, families, shared_storages, ..plan };
    running.set_plan(plan.to_bytes()).await?;

    // The loader lives until the tables are committed, because it has reserved their places.
    let loader = Loader::new(services, &plan, origin.clone(), &carried, &landed)?;
    let tables = last.tables.iter().filter(|t| carried.snapshot().table(TableId(t.id)).is_some()).count();
    let is_all = landed.tables.len() == tables && last.rows > 0;
    running.begin_phase(JobPhase::Restore, is_all.then_some(last.rows), Vec::new());
    running.count(plan.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.rows));
    match Arc::clone(&loader).load(running, plan.clone()).await? {
        Directive::Go => {}
        stopped => return Ok(Some(stopped)),
    }
    for (from, into) in spaces {
        let pages = origin.pages(services, from, &[Space::of(from).span()], Span::ALL)?;
        match large_objects::load(running, (carried.snapshot(), &landed, &heir), pages, into).await? {
            Directive::Go => {}
            stopped => return Ok(Some(stopped)),
        }
    }
    let counters = last.counters.iter().filter_map(|counter| {
        let key = counter_key(landed.number(counter.sequence)?);
        Some(KvWrite { key, value: Some(Bytes::clone(&counter.bytes)) })
    });
    let counters: Vec<KvWrite> = counters.collect();
    for some in counters.chunks(COUNTERS.piece_of(counters.len())) {
        running.commit(some.to_vec()).await?;
    }
    if site_of(services) != site {
        return Ok(None);
    }
    let latest = services.committed().await?;
    // Below cluster version 6 the job has no holds.
    if !holds.are_kept(&now, &latest) {
        return abandon(services, running, &plan).await.map(|()| None);
    }
    // No hold keeps an extension, or the name of a table's row type.
    if plan.kind == Scope::TABLES {
        Landing::new(&carried, &wanted(&plan), &latest)?;
    }
    // A table that is referred to gets another version, so that its writers know.
    let outside = landed.foreign_keys().filter(|key| now.table(key.parent).is_some());
    let mut changes = foreign_key::parents(&latest, outside, TableId(0))?;
    let of_roles = if is_copy { Vec::new() } else { landed.role_changes(&latest) };
    let fills_database = landed.keep_present(&latest);
    omissions::omit_autonomy(services, &mut landed.changes);
    // A role or a database that another session changes at this very moment is not overwritten: the job begins again.
    let planned_on = (fills_database || !of_roles.is_empty()).then(|| latest.version());
    changes.extend(landed.changes.into_iter().chain(of_roles));
    changes.push(running.over(None)?);
    changes.extend(super::lost_parts::follow_up(services, running, &plan)?);
    DdlServices { planned_on, ..services.clone() }.change(changes).await?;
    Ok(Some(Directive::Go))
}
