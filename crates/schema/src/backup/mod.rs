//! Backups: the statements, and what their jobs do.
//!
//! A backup is a read of the past: all its rows are those of one moment, whatever is written meanwhile, and nothing is locked.
//! The first one of a chain has all rows. The next one reads the versions since the one before, which a pin has kept. It has
//! the rows that differ, and every version in between, so that any moment of a chain can be restored.
//!
//! A restore writes rows and index entries to storages that no table has yet, beneath any reader, as the backfill of an index
//! does. Then one change of the catalog makes all tables, which have their rows from that moment on.
//!
//! | file | subject |
//! |---|---|
//! | `mod.rs` | `BACKUP`, `RESTORE`, `UNDROP TABLE`: choosing, and waiting for the job |
//! | `names.rs` | what names mean, here and in a backup |
//! | `dependents.rs` | the objects that CASCADE took along with a table |
//! | `qualified.rs` | the session that prints their definitions |
//! | `lost_parts.rs` | the job that gives other tables their parts back |
//! | `pick.rs` | which backup of a folder a statement means |
//! | `keys.rs` | master keys, the keys of new chains, `ALTER BACKUP` |
//! | `omissions.rs` | what is in no backup, so that a restore can say so |
//! | `sequences.rs` | existing sequences that are behind restored rows |
//! | `patience.rs` | how jobs wait for a store that is away |
//! | `source.rs` | the rows of a moment |
//! | `selection.rs` | the tables and sequences of a backup |
//! | `pins.rs` | the moments that garbage collection keeps for backups |
//! | `write.rs` | the job that writes a backup |
//! | `tasks.rs`, `writer.rs` | its division among the nodes, and one task |
//! | `history.rs` | what a backup has of the time since the one before it |
//! | `versions.rs` | the versions of that time in the order of their keys |
//! | `load.rs` | the job that restores one |
//! | `slices.rs` | its division among the nodes, and its checkpoint |
//! | `rows.rs` | rows of a backup on their way into storages |
//! | `relocation.rs` | their keys in the backup, and in the new tables |
//! | `oids.rs` | stored values that name objects |
//! | `template.rs` | `CREATE DATABASE ... TEMPLATE` |
//! | `schedule.rs` | `CREATE SCHEDULE`: backups that are made again and again |
//! | `ownership.rs` | which backups belong to this cluster's history |
//! | `inherited.rs` | schedules and backup jobs in a detached copy |
//! | `look.rs` | `SHOW BACKUPS`, `SHOW BACKUP`, `CHECK BACKUP` |

mod dependents;
mod history;
mod inherited;
mod keys;
mod large_objects;
mod load;
mod look;
mod lost_parts;
mod names;
mod oids;
mod omissions;
mod ownership;
mod patience;
mod pick;
mod pins;
mod qualified;
mod relocation;
mod rows;
mod schedule;
mod selection;
mod sequences;
mod slices;
mod source;
mod tasks;
mod template;
mod versions;
mod write;
mod writer;

pub use keys::{BackupPlace, check_backup_key, parse_backup_key};
pub(crate) use load::{cancelled, prepare as prepare_restore, run as load};
pub use lost_parts::LostParts;
pub use names::Names;
pub(crate) use patience::is_away;
pub use pins::note_salvage;
pub(crate) use write::{remove_failed, run as write};
pub(crate) use writer::prepare as prepare_backup;

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_backup::{
    BASE_EVERY, BackupError, BackupPlan, Folder, KeyError, Manifest, RestorePlan, Scope, Step, Survey,
    backup_name, chain_of, check_sizes, next_step,
};
use meridian_catalog::{CatalogSnapshot, Job, JobPhase, JobState, JobWork, Landing, TableId};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_exec::for_schema::timestamptz;
use meridian_exec::sql_error;
use meridian_keys::{JobId, SystemKey};
use meridian_kv_api::{Attempts, KvWrite, Locking, transact};
use meridian_plan::backup::Things;
use meridian_types::{Duration, Timestamp};

use crate::jobs::{LEASE, Running};
use crate::{DdlServices, catalog_error};

/// The row that tells backups of this cluster from those of others. It is no setting by itself.
const ORIGIN: &str = "backup.origin";

/// The error for clients.
fn file_error(e: BackupError) -> SqlError {
    let message = e.to_string();
    match e {
        BackupError::Address { why, .. } => SqlError::invalid_parameter(message).with_hint(why),
        BackupError::Scheme { .. } => SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Folders are written as file:///path, s3://bucket/path, gs://bucket/path or azure://container/path."),
        BackupError::Secret => SqlError::invalid_parameter(message)
            .with_hint("They would end up in logs and views. The nodes take them from their environment."),
        BackupError::NoCredentials { missing, .. } => {
            SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message)
                .with_detail(format!("The environment of the node lacks {missing}."))
                .with_hint("Start the nodes with these variables: nothing else is asked for servers and credentials.")
        }
        BackupError::Denied { .. } => SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message)
            .with_hint("The credentials are those of the nodes' environment."),
        BackupError::Archived { .. } => SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("Have the store bring the files of the backup's chain back from its archive."),
        BackupError::Missing { name } => {
            let hint = match name.contains("://") {
                true => "Buckets and containers are not made by themselves.",
                false => "Folders are not made by themselves, and must be the same on all nodes.",
            };
            SqlError::new(SqlState::UNDEFINED_FILE, message).with_hint(hint)
        }
        BackupError::Write { is_full: true, .. } => SqlError::new(SqlState::DISK_FULL, message),
        BackupError::Write { .. } | BackupError::Read { .. } => SqlError::new(SqlState::IO_ERROR, message),
        BackupError::Away { .. } => patience::away(message),
        BackupError::Damaged { what, .. } => {
            SqlError::new(SqlState::DATA_CORRUPTED, message).with_detail(what)
        }
        BackupError::Format { .. } => SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("A later release has written it, and can read it."),
        BackupError::Key(KeyError::Silent { .. }) => patience::key_away(message),
        BackupError::Key(_) => SqlError::invalid_parameter(message),
        BackupError::NoKey { .. } => SqlError::invalid_parameter(message)
            .with_hint("Add WITH (key = '...'), or set the cluster setting backups.key."),
        BackupError::WrongKey { .. } => SqlError::invalid_parameter(message)
            .with_hint("Name a key that the backups have. With that one, ALTER BACKUP ... ADD KEY adds another."),
        BackupError::NotEncrypted { .. } => SqlError::invalid_parameter(message)
            .with_hint("A key cannot prove who wrote a plain backup. If you trust the store, read it without WITH (key)."),
        BackupError::LastKey { .. } => {
            SqlError::invalid_parameter(message).with_hint("First add another key, which this node can use.")
        }
        BackupError::UnknownKey { .. } => SqlError::new(SqlState::UNDEFINED_OBJECT, message)
            .with_hint("SHOW BACKUP IN '...' lists the keys of a backup."),
        BackupError::TooManyKeys { .. } => SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message),
    }
}

/// What `UNDROP TABLE` says when it comes too late.
#[cold]
fn forgotten(table: &[String]) -> SqlError {
    let message = format!("the rows of table \"{}\" can't be read any more", table.join("."));
    SqlError::new(SqlState::SNAPSHOT_TOO_OLD, message).with_hint(
        "The settings \"gc.ttl\" and \"gc.dropped_ttl\" say for how long dropped tables are kept. RESTORE TABLE takes them \
         out of a backup.",
    )
}

fn count(n: u64) -> Datum {
    Datum::Int(i64::try_from(n).unwrap_or(i64::MAX))
}

impl DdlServices {
    /// `BACKUP`: the row for the client.
    pub fn back_up<'a>(
        &'a self,
        things: &'a Things,
        place: &'a BackupPlace<'a>,
        at: Option<Timestamp>,
        names: &'a Names<'_>,
    ) -> BoxFuture<'a, Result<Vec<Datum>>> {
        Box::pin(async move {
            let folder = place.open_to_write().await?;
            self.check_keys_are_known(&folder)?;
            let until = match at {
                Some(at) => at,
                None => self.present_moment().await?,
            };
            let catalog = self.catalog.at(until).await.map_err(catalog_error)?;
            let (scope, databases, tables) = names.of_cluster(things, &catalog)?;
            let origin = self.origin().await?;
            let mut survey = Survey::list(&*folder, "").await.map_err(file_error)?;
            let before = self.cancel.guard(place.chain_before(&folder, &survey)).await??;
            let times = (until.saturating_sub(BASE_EVERY), Some(until));
            let is_own = |m: &Manifest| m.origin == origin && m.covers() == scope;
            survey.read_best(&*folder, times, is_own, |m| m.moment() < until).await.map_err(file_error)?;
            let found = survey.found();
            let next = next_step(found, &origin, &scope, until);
            let (next, provenance) = self.own_step(next, until).await?;
            let mut next = self.keyed_step(&folder, next).await?;
            if let Step::After(last) = &next
                && self.has_salvaged_since(last.moment()).await?
            {
                place.warn(
                    "damaged rows were given up: the backup begins a new chain, with all rows".to_owned(),
                );
                next = Step::Base;
            }
            let queued = self.queued(JobWork::Backup, None, "", &self.statement_text).await?;
            let name = backup_name(until, queued.id.get());
            let mut plan = BackupPlan {
                place: place.url.to_owned(),
                key: keys::key_of(&folder),
                chain: name.clone(),
                name,
                previous: String::new(),
                until: until.as_nanos(),
                since: 0,
                base: until.as_nanos(),
                origin,
                provenance,
                scope: Some(scope),
                databases,
                tables,
                attempts: vec![meridian_backup::Attempt::without_files()],
                may_move: at.is_none(),
                ..BackupPlan::default()
            };
            // A backup of an earlier primary may have rows that were lost with it, and no later change removes those.
            if let Step::After(last) = next
                && !self.is_before_view(last.moment())
            {
                let whole = async { check_sizes(&*folder, &chain_of(&*folder, found, &last)?).await };
                match whole.await {
                    Ok(()) => {
                        (plan.chain, plan.previous) = (last.chain.clone(), last.name.clone());
                        (plan.since, plan.base) = (last.until, last.base);
                    }
                    Err(e @ (BackupError::Away { .. } | BackupError::Read { .. })) => {
                        return Err(file_error(e));
                    }
                    Err(e) => self.note(format!("{e}: the backup begins a new chain, with all rows")),
                }
            }
            if !plan.previous.is_empty() {
                plan.lacks_keys = place.warn_of_lacking_keys(&folder, &plan.chain).await?;
            } else if folder.key().is_some() {
                let drawn = self.cancel.guard(folder.draw_key()).await?.map_err(file_error)?;
                let missed = self.begin_chain(&folder, &plan, &drawn, before.as_deref()).await?;
                missed.iter().for_each(|error| place.warn(keys::missed_key(error)));
                plan.lacks_keys = !missed.is_empty();
            }
            write::mark(&*folder, &plan, queued.id, false).await?;
            let id = self.run_apart(queued, JobPhase::Backup, plan.to_bytes()).await?;
            let ended = self.job(id).await?;
            let recorded =
                ended.and_then(|job| BackupPlan::from_bytes(&job.plan).ok()).unwrap_or(plan.clone());
            if recorded.previous.is_empty() && !plan.previous.is_empty() {
                place.warn(
                    "the rows of the last backup's moment can't be read any more: all rows were written, and moments \
                     since then can't be restored"
                        .to_owned(),
                );
                place.warn_of_lacking_keys(&folder, &recorded.chain).await?;
            }
            let manifest = write::manifest(&*folder, &recorded.folder()).await?;
            if !manifest.previous.is_empty() && manifest.history.is_none() {
                place.warn(
                    "old versions can't be read any more: moments since the last backup can't be restored"
                        .to_owned(),
                );
            }
            let kind = if recorded.previous.is_empty() { "full" } else { "incremental" };
            let written = manifest.files.iter().map(|f| f.entries).sum();
            Ok(vec![
                count(id.get()),
                Datum::from(recorded.name.as_str()),
                timestamptz(manifest.moment()),
                Datum::from(kind),
                count(written),
                count(manifest.bytes()),
            ])
        })
    }

    /// `RESTORE`: the row for the client. Without a place it is from the cluster's own past.
    pub fn restore<'a>(
        &'a self,
        things: &'a Things,
        place: Option<&'a BackupPlace<'a>>,
        at: Option<Timestamp>,
        name: Option<&'a [String]>,
        names: &'a Names<'_>,
    ) -> BoxFuture<'a, Result<Vec<Datum>>> {
        Box::pin(async move {
            let now = self.committed().await?;
            let (manifest, plan) = match (place, at) {
                (Some(place), _) => {
                    let location = place.open_to_read().await?;
                    self.check_keys_are_known(&location)?;
                    let folder: Arc<dyn Folder> = location.clone();
                    let mut survey = Survey::list(&*folder, "").await.map_err(file_error)?;
                    survey.read_heads(&*folder).await.map_err(file_error)?;
                    let database = pick::source_database(survey.found(), names.database)?;
                    let is_of = |scope: &Scope| names::may_have(scope, things, &database);
                    let plan = |m: &Manifest| names.of_backup(things, name, m, &database, &now);
                    let picked = self.pick(&folder, &mut survey, at, is_of, plan).await?;
                    self.note_histories(survey.found(), picked.chain.last().unwrap_or(&picked.then)).await?;
                    if at.is_none() {
                        self.warn_of_loss(survey.found(), picked.chain.last().unwrap_or(&picked.then));
                    }
                    let is_unsaid = matches!(things, Things::Tables(all) if all.iter().any(|t| t.len() < 3));
                    if is_unsaid && database != names.database {
                        self.note(format!(
                            "the tables are those of database \"{database}\": the directory has backups of no other"
                        ));
                    }
                    let mut plan = picked.taken;
                    place.warn_if_plain(&location, &picked.then.chain).await?;
                    if location.is_encrypted(&picked.then.chain).await.map_err(file_error)? {
                        plan.key = keys::key_of(&location);
                    }
                    (picked.then, plan)
                }
                (None, Some(at)) => {
                    let manifest = write::past(self, at).await?;
                    let plan = names.of_backup(things, name, &manifest, names.database, &now)?;
                    (manifest, plan)
                }
                (None, None) => {
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, "RESTORE FROM SYSTEM takes a moment")
                        .with_hint("Add AS OF SYSTEM TIME '...'."));
                }
            };
            self.run_restore(&manifest, plan, place.map(|place| place.url), &now).await
        })
    }

    async fn run_restore(
        &self,
        manifest: &Manifest,
        mut plan: RestorePlan,
        place: Option<&str>,
        now: &CatalogSnapshot,
    ) -> Result<Vec<Datum>> {
        let carried = load::carried_to(self, manifest)?;
        (plan.place, plan.backup) = (place.unwrap_or_default().to_owned(), manifest.folder());
        (plan.owner, plan.moment) = (self.owner.to_string(), manifest.until);
        // What is wrong with names is said before there is a job.
        let landing = Landing::new(&carried, &load::wanted(&plan), now)?;
        landing.notices().iter().for_each(|notice| self.note(notice.clone()));
        sequences::warn_if_behind(self, manifest, &carried, &landing, now).await?;
        omissions::notices(manifest, &plan).into_iter().for_each(|notice| self.note(notice));
        omissions::of_autonomy(self, carried.snapshot(), &plan)
            .into_iter()
            .for_each(|notice| self.note(notice));
        let queued = self.queued(JobWork::Restore, None, "", &self.statement_text).await?;
        let id = self.run_apart(queued, JobPhase::Restore, plan.to_bytes()).await?;
        let rows = self.job(id).await?.map_or(0, |job| job.rows_done);
        let moment = timestamptz(manifest.moment());
        Ok(vec![count(id.get()), Datum::from(manifest.name.as_str()), moment, count(rows)])
    }

    /// `UNDROP TABLE`: makes the table as it was when it was dropped, with the objects that went with it. Returns the row
    /// for the client, and the parts that other tables have yet to get back.
    pub fn undrop<'a>(
        &'a self,
        table: &'a [String],
        name: Option<&'a [String]>,
        names: &'a Names<'_>,
    ) -> BoxFuture<'a, Result<(Vec<Datum>, LostParts)>> {
        Box::pin(async move {
            for candidate in crate::drops::candidates(&*self.kv, table, names).await? {
                let crate::drops::Candidate { id, existed_at, has_name } = candidate;
                let then = match self.catalog.at(existed_at).await.map_err(catalog_error) {
                    Err(error) if !has_name && error.state == SqlState::SNAPSHOT_TOO_OLD => break,
                    Err(error) if error.state == SqlState::SNAPSHOT_TOO_OLD => return Err(forgotten(table)),
                    then => then?,
                };
                // A block may have renamed the table before it dropped it. Either name finds it.
                let mut stored = table.to_vec();
                if let (Some(last), Some(desc), true) = (stored.last_mut(), then.table(id), has_name) {
                    last.clone_from(&desc.name);
                }
                let name = name.or((stored != table).then_some(table));
                let things = Things::Tables(vec![stored]);
                // It may have lain in another schema.
                let found =
                    names.of_cluster(&things, &then).is_ok_and(|(_, _, tables)| tables.contains(&id.0));
                if found {
                    let last = self.last_of(id, existed_at).await?;
                    let restored = async {
                        let (manifest, now) = (write::past(self, last).await?, self.committed().await?);
                        let mut plan = names.of_backup(&things, name, &manifest, names.database, &now)?;
                        plan.owner = self.owner.to_string();
                        let carried = load::carried_to(self, &manifest)?;
                        let (.., tables) = names.of_cluster(&things, carried.snapshot())?;
                        let dependents =
                            dependents::Dependents { services: self, carried: &carried, now: &now };
                        let parts = dependents.choose(&tables, &mut plan)?;
                        let parts = self.plan_lost_parts(parts, &mut plan).await?;
                        Ok((self.run_restore(&manifest, plan, None, &now).await?, parts))
                    };
                    return restored.await.map_err(|e: SqlError| {
                        if e.state == SqlState::SNAPSHOT_TOO_OLD { forgotten(table) } else { e }
                    });
                }
            }
            let message = format!("no table \"{}\" was dropped within \"gc.ttl\"", table.join("."));
            Err(SqlError::new(SqlState::UNDEFINED_TABLE, message).with_hint(
            "RESTORE TABLE ... FROM SYSTEM AS OF SYSTEM TIME '...' takes tables out of any moment that can be read.",
        ))
        })
    }

    /// The last moment at which a table was there, which it was at `there`.
    async fn last_of(&self, table: TableId, mut there: Timestamp) -> Result<Timestamp> {
        let mut gone = self.kv.now().map_err(sql_error)?.earliest();
        while there.next() < gone {
            let middle = there + Duration::from_nanos(gone.since(there).as_nanos() / 2);
            let then = self.catalog.at(middle).await.map_err(catalog_error)?;
            if then.table(table).is_some() {
                there = middle;
            } else {
                gone = middle;
            }
        }
        Ok(there)
    }

    /// The catalog as it is, without what only the session has.
    async fn committed(&self) -> Result<Arc<CatalogSnapshot>> {
        Ok(self.catalog.acquire().await.map_err(sql_error)?.snapshot().clone())
    }

    /// Runs a new job in a task of its own, and waits for its end, wherever that is.
    async fn run_apart(&self, queued: Job, phase: JobPhase, plan: Bytes) -> Result<JobId> {
        let now = self.timestamp()?;
        let (state, started, lease_end) = (JobState::Running, Some(now), now + LEASE);
        let job = Job { state, started, claim: 1, lease_end, phase, plan, ..queued };
        let id = self.put_job(&job).await?;
        let runner = self.detached();
        let work = async move { runner.drive_job(&Running::new(&runner, job)).await };
        self.follow(id, self.pace.threads().spawn(work)).await?;
        Ok(id)
    }

    /// The moment for a backup of the present. It is a whole microsecond, so that clients can name it.
    async fn present_moment(&self) -> Result<Timestamp> {
        self.session.settle_sequences(None).await;
        let now = Timestamp::from_nanos((self.timestamp()?.as_nanos() / 1_000 + 1) * 1_000);
        self.wait_until(now).await.map(|()| now)
    }

    /// The random number of the cluster, which its first backup draws.
    async fn origin(&self) -> Result<String> {
        let key = &SystemKey::Setting(ORIGIN.to_owned()).encode();
        transact(&*self.kv, Attempts::ONCE, |txn| async move {
            if let Some(known) = txn.get(key.clone(), Locking::EXCLUSIVE).await? {
                return Ok(String::from_utf8_lossy(&known).into_owned());
            }
            let drawn = format!("{:016x}{:016x}", self.random, self.kv.now()?.latest().as_nanos());
            let value = Some(Bytes::from(drawn.clone()));
            txn.write(vec![KvWrite { key: key.clone(), value }]).await?;
            txn.commit().await?;
            Ok(drawn)
        })
        .await
        .map_err(sql_error)
    }
}

/// What a backup is of, for people.
fn contents(manifest: &Manifest) -> String {
    manifest.scope.as_ref().map_or_else(String::new, Scope::text)
}
