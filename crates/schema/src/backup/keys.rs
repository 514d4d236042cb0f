//! The master keys of statements and jobs, the keys of new chains, and `ALTER BACKUP` (docs/decisions/0149).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_backup::{
    BackupError, BackupPlan, Folder, KeyChange, KeyUse, Location, Manifest, MasterKey, Step, Survey,
};
use meridian_catalog::{Job, JobState, JobWork};
use meridian_datum::{Result, SqlError};
use meridian_exec::sql_error;
use meridian_keys::SystemKey;
use meridian_kv_api::{KvError, LockWait, Locking, ReadWriteOptions};
use meridian_types::Gate;
use tokio::sync::mpsc::UnboundedSender;

use super::file_error;
use crate::DdlServices;

/// The row whose lock lets one statement at a time write keys. It is never stored.
const KEYS_LOCK: &str = "backup.keys";
/// How often a statement asks for that lock.
const LOCK_EVERY: Duration = Duration::from_millis(50);

/// Reads the URL of a master key. Nothing is opened or sent.
///
/// # Errors
/// 22023, without the text: it may be a key that was pasted by mistake.
pub fn parse_backup_key(url: &str) -> Result<MasterKey> {
    MasterKey::parse(url).map_err(|error| file_error(error.into()))
}

/// Checks that this node can use a master key.
///
/// # Errors
/// Those of a backup with that key.
pub async fn check_backup_key(url: &str) -> Result<()> {
    parse_backup_key(url)?.check().await.map_err(|error| file_error(error.into()))
}

/// The location that a statement names, with its master key.
pub struct BackupPlace<'a> {
    /// The address of the folder.
    pub url: &'a str,
    /// The URL in `WITH (key = ...)`.
    pub named_key: Option<&'a str>,
    /// The value of `backups.key`.
    pub default_key: Option<&'a str>,
    /// Sends warnings to the client.
    pub warnings: &'a UnboundedSender<String>,
}

impl BackupPlace<'_> {
    fn key(&self) -> Result<Option<MasterKey>> {
        self.named_key.or(self.default_key).map(parse_backup_key).transpose()
    }

    /// Opens it for a statement that returns or restores what it reads. A named key refuses plain chains.
    pub(super) async fn open_to_read(&self) -> Result<Arc<Location>> {
        let key_use = if self.named_key.is_some() { KeyUse::Required } else { KeyUse::Preferred };
        let key_use = self.key()?.map_or(KeyUse::None, key_use);
        Location::open(self.url, key_use).await.map_err(file_error)
    }

    /// Opens it for a statement that writes, and only needs to know of plain chains.
    pub(super) async fn open_to_write(&self) -> Result<Arc<Location>> {
        let key_use = self.key()?.map_or(KeyUse::None, KeyUse::Preferred);
        Location::open(self.url, key_use).await.map_err(file_error)
    }

    /// Schedules have no client, so the log gets the warning too.
    pub(super) fn warn(&self, text: String) {
        tracing::warn!("{text}");
        // A client that has gone away does not stop the statement.
        let _ = self.warnings.send(text);
    }

    /// Warns if a plain chain was read under `backups.key`.
    pub(super) async fn warn_if_plain(&self, location: &Location, chain: &str) -> Result<()> {
        if location.key().is_some() && !location.is_encrypted(chain).await.map_err(file_error)? {
            let name = location.full_name(chain);
            self.warn(format!("\"{name}\" is not encrypted, so nothing proves who wrote it"));
        }
        Ok(())
    }

    /// The chain whose keys a new one inherits: the newest encrypted one that has a whole backup.
    ///
    /// # Errors
    /// The location's newest chain is encrypted, and the key is missing or does not open it. Otherwise a wrong key would
    /// silently begin a chain that the location's keys can't open.
    pub(super) async fn chain_before(&self, location: &Location, survey: &Survey) -> Result<Option<String>> {
        for (age, chain) in survey.chains_with_backups().into_iter().rev().enumerate() {
            match location.keys(&chain).await {
                Ok(Some(_)) => return Ok(Some(chain)),
                Ok(None) if location.key().is_none() => break,
                Ok(None) => {}
                Err(error) if error.is_about_one_backup() && !(age == 0 && error.is_about_keys()) => {
                    self.warn(format!("{error}: a new chain does not get the keys of that one"));
                }
                Err(error) => return Err(file_error(error)),
            }
        }
        Ok(None)
    }

    /// Warns of the keys that a chain lacks. Returns `true` if there is one.
    pub(super) async fn warn_of_lacking_keys(&self, location: &Location, chain: &str) -> Result<bool> {
        let Some(keys) = location.keys(chain).await.map_err(file_error)? else { return Ok(false) };
        let lacking: Vec<&str> = keys.urls().filter(|(_, opens)| !opens).map(|(url, _)| url).collect();
        for url in &lacking {
            self.warn(format!("key \"{url}\" does not open this chain: ALTER BACKUP ... ADD KEY adds it"));
        }
        Ok(!lacking.is_empty())
    }
}

/// The warning for a key that a new chain should have inherited.
pub(super) fn missed_key(error: &BackupError) -> String {
    format!("{error}: that key does not open the new chain")
}

/// The value of a plan's `key` for a job in this location.
pub(super) fn key_of(location: &Location) -> String {
    location.key().map(|key| key.url().to_owned()).unwrap_or_default()
}

/// Opens the location of a job's plan, whose `key` is empty for a plain chain.
pub(super) async fn open_for_job(
    place: &str,
    key: &str,
    key_use: fn(MasterKey) -> KeyUse,
) -> Result<Arc<Location>> {
    let key_use = if key.is_empty() { KeyUse::None } else { key_use(parse_backup_key(key)?) };
    Location::open(place, key_use).await.map_err(file_error)
}

impl DdlServices {
    /// The number of locations and scopes whose last backup lacks a master key. `jobs` are in order of their age.
    pub fn backups_lacking_keys(&self, jobs: &[Job]) -> usize {
        let done = jobs.iter().filter(|job| job.work == JobWork::Backup && job.state == JobState::Succeeded);
        let mut last = BTreeMap::new();
        for plan in done.filter_map(|job| BackupPlan::from_bytes(&job.plan).ok()) {
            last.insert((plan.place, plan.scope.unwrap_or_default().text()), plan.lacks_keys);
        }
        last.into_values().filter(|lacks_keys| *lacks_keys).count()
    }

    /// Refuses a key while a node of the previous release could run the job without it.
    pub(super) fn check_keys_are_known(&self, location: &Location) -> Result<()> {
        if location.key().is_some() && !self.catalog.latest().has(Gate::Operations4) {
            return Err(SqlError::unsupported("a key for backups before the cluster's upgrade is complete"));
        }
        Ok(())
    }

    /// Lets a backup with a key continue only an encrypted chain that has lost no key.
    pub(super) async fn keyed_step(&self, location: &Location, next: Step) -> Result<Step> {
        let Step::After(last) = &next else { return Ok(next) };
        let Manifest { name, chain, .. } = &**last;
        let why = match location.keys(chain).await.map_err(file_error)? {
            None if location.key().is_some() => format!("backup {name} is not encrypted"),
            Some(keys) if keys.is_closed() => format!("a key of backup {name} was dropped"),
            _ => return Ok(next),
        };
        self.note(format!("{why}: the backup begins a new chain, with all rows"));
        Ok(Step::Base)
    }

    /// Writes the keys of the chain that a plan begins. Returns the errors of inherited keys that are out of reach.
    pub(super) async fn begin_chain(
        &self,
        location: &Location,
        plan: &BackupPlan,
        drawn: &[u8],
        before: Option<&str>,
    ) -> Result<Vec<BackupError>> {
        self.with_keys_locked(location.begin_chain(&plan.chain, drawn, before)).await
    }

    /// `ALTER BACKUP IN ... ADD KEY` or `DROP KEY`.
    pub fn alter_backup<'a>(
        &'a self,
        place: &'a BackupPlace<'a>,
        key: &'a str,
        adds: bool,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let key = parse_backup_key(key)?;
            let change = if adds { KeyChange::Add(key) } else { KeyChange::Drop(key) };
            let location = place.open_to_write().await?;
            let rekeyed = self.with_keys_locked(location.change_keys(&change)).await?;
            if rekeyed.changed == 0 {
                return Err(super::pick::nothing(&*location, None));
            }
            for error in rekeyed.passed_over {
                place.warn(format!("{error}: that chain is left as it is"));
            }
            let chains = if rekeyed.changed == 1 { "chain" } else { "chains" };
            self.note(format!("the keys of {} {chains} were changed", rekeyed.changed));
            Ok(())
        })
    }

    /// Runs `work` while no other statement of the cluster writes keys. Otherwise one change could undo another, or a
    /// new chain could inherit a key that is being dropped.
    async fn with_keys_locked<T>(&self, work: BoxFuture<'_, meridian_backup::Result<T>>) -> Result<T> {
        let key = SystemKey::Setting(KEYS_LOCK.to_owned()).encode();
        // A request that waits would take the lock from a younger holder, whose files can't be rolled back.
        let locking = Locking { wait: LockWait::NoWait, ..Locking::EXCLUSIVE };
        let holder = loop {
            let txn = self.kv.begin(ReadWriteOptions::default());
            let Err(refusal) = txn.get(key.clone(), locking).await else { break txn };
            txn.rollback().await;
            match refusal {
                KvError::LockNotAvailable | KvError::Retry { .. } => {
                    self.cancel.guard(tokio::time::sleep(LOCK_EVERY)).await?;
                }
                error => return Err(sql_error(error)),
            }
        };
        let done = self.cancel.guard(work).await;
        holder.rollback().await;
        done?.map_err(file_error)
    }
}
