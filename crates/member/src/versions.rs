//! How the cluster's version rises (docs/operate/upgrades.md).
//!
//! ```text
//!   SET CLUSTER SETTING version = n, or a day after the last node was renewed
//!     --> row `version.target` --> each member raises its folder and says so in its record --> row `version`
//! ```
//! Any member commits the last step, and a member that dies in between goes on where it was.
//!
//! Invariant: while the cluster has version `n`, every node that is not decommissioned has a folder of version `n` or above.
//! A node writes its record in a transaction that reads the cluster's version, and the version is written in one that reads
//! all records, so of a node that comes and a version that rises each sees the other or waits for it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meridian_keys::SystemKey;
use meridian_keys::local::NODE_FORMAT;
use meridian_kv::Gateway;
use meridian_kv::nodes::is_decommissioned;
use meridian_kv_api::{Attempts, Kv, KvError, KvTxn, KvWrite, Locking, scan_all, transact};
use meridian_session::{ClusterSettings, VERSION, VERSION_TARGET};
use meridian_storage::{Durability, Engine, Family, StorageError, WriteBatch};
use meridian_types::{ClusterVersion, NodeId, NotSpoken, Spoken, Version};
use serde_json::Value;

/// How often a member looks whether the version is to rise.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How often it looks whether it may rise by itself.
const CONSIDER_EVERY: u32 = 60;

/// A new build that turns out to be bad can be taken back for so long.
const TRIAL: u64 = 86_400;

/// The version of a data folder: older builds refuse to open it.
///
/// # Errors
/// The log engine fails.
pub fn folder_version(log: &dyn Engine) -> Result<Option<Version>, StorageError> {
    let Some(record) = log.get(Family::Node, NODE_FORMAT)? else { return Ok(None) };
    let malformed = |_| StorageError::Corruption { detail: "the directory's version is malformed".into() };
    let number = u64::from_be_bytes(record.as_ref().try_into().map_err(malformed)?);
    Ok(Some(Version::new(u32::try_from(number).unwrap_or(u32::MAX))))
}

/// Raises it, durably; it never falls.
///
/// # Errors
/// The log engine fails.
pub fn raise_folder(log: &dyn Engine, to: Version) -> Result<(), StorageError> {
    if folder_version(log)?.is_some_and(|version| version >= to) {
        return Ok(());
    }
    let mut batch = WriteBatch::new();
    batch.put(Family::Node, NODE_FORMAT, u64::from(to.get()).to_be_bytes().to_vec());
    log.write(batch, Durability::Synced)
}

/// What a node's record says of versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Noted {
    /// The newest that it speaks.
    newest: Version,
    /// Its folder's.
    folder: Version,
    /// When it joined with a newer build, or last started with one that speaks something else, in seconds since 1970.
    renewed: u64,
}

impl Noted {
    /// A record without them is of a build that knew of no versions.
    fn of(record: &Value) -> Noted {
        let number = |name: &str| record[name].as_u64().unwrap_or_default();
        let version =
            |name| Version::new(u32::try_from(number(name)).unwrap_or(u32::MAX)).max(Version::FIRST);
        Noted { newest: version("speaks"), folder: version("folder_version"), renewed: number("renewed") }
    }

    fn write(self, record: &mut Value) {
        record["speaks"] = self.newest.get().into();
        record["folder_version"] = self.folder.get().into();
        record["renewed"] = self.renewed.into();
    }
}

/// [`Noted::renewed`] for a node that starts with a build that speaks `newest`. A cluster can also be upgraded by
/// replacing its nodes, so a new node with a newer build begins a trial too.
fn renewed(before: Option<Noted>, newest: Version, cluster: Version, now: u64) -> u64 {
    match before {
        None if newest <= cluster => 0,
        Some(before) if before.newest == newest => before.renewed,
        None | Some(_) => now,
    }
}

/// The versions of one member.
#[derive(Clone)]
pub(crate) struct Versions {
    pub(crate) cluster: Arc<ClusterVersion>,
    pub(crate) log: Arc<dyn Engine>,
    pub(crate) node: NodeId,
}

impl Versions {
    fn spoken(&self) -> Spoken {
        self.cluster.spoken()
    }

    /// Reads the cluster's version under a lock in the transaction that writes this node's record, raises the folder to it,
    /// and completes the record.
    pub(crate) async fn admit(
        &self,
        txn: &dyn KvTxn,
        record: &Bytes,
        found: Option<&Bytes>,
        now: u64,
    ) -> Result<Result<Bytes, NotSpoken>, KvError> {
        let stored = txn.get(setting(VERSION), Locking::SHARED).await?;
        let cluster = stored.as_deref().and_then(parse).unwrap_or(self.spoken().oldest);
        if let Err(refused) = self.cluster.learn(cluster) {
            return Ok(Err(refused));
        }
        raise_folder(&*self.log, cluster).map_err(internal)?;
        let folder = folder_version(&*self.log).map_err(internal)?.unwrap_or(cluster);
        let newest = self.spoken().newest;
        let before =
            found.and_then(|found| serde_json::from_slice(found).ok()).map(|found| Noted::of(&found));
        let renewed = renewed(before, newest, cluster, now);
        let mut complete: Value = serde_json::from_slice(record).map_err(internal)?;
        Noted { newest, folder, renewed }.write(&mut complete);
        Ok(Ok(Bytes::from(complete.to_string())))
    }

    /// Raises the version when it is to be raised, until dropped.
    pub(crate) async fn run(self, gateway: Gateway, settings: Arc<ClusterSettings>) {
        let mut last_failure = None;
        for look in 1u32.. {
            tokio::time::sleep(LOOK_EVERY).await;
            let step = match settings.version_target() {
                Some(target) if target > self.cluster.get() => self.raise(&gateway, target).await,
                None if look.is_multiple_of(CONSIDER_EVERY) => self.consider(&gateway, &settings).await,
                Some(_) | None => Ok(()),
            };
            // All members take the last step at once, so most lose a conflict.
            let failure = step.err().filter(|e| !matches!(e, KvError::Retry { .. })).map(|e| e.to_string());
            if let Some(error) = failure.as_ref().filter(|_| failure != last_failure) {
                tracing::warn!(%error, "a step towards the cluster's next version failed, and is tried again");
            }
            last_failure = failure;
        }
    }

    /// Has the version raised once every node speaks a newer one and none was renewed lately.
    async fn consider(&self, gateway: &Gateway, settings: &ClusterSettings) -> Result<(), KvError> {
        if self.cluster.get() >= self.spoken().newest {
            return Ok(());
        }
        let all: Vec<Noted> = members(gateway).await?.iter().map(|(_, record)| Noted::of(record)).collect();
        let Some(common) = all.iter().map(|noted| noted.newest).min() else { return Ok(()) };
        let last = all.iter().map(|noted| noted.renewed).max().unwrap_or_default();
        let is_tried = last + TRIAL <= gateway.trusted_time()?.as_nanos() / 1_000_000_000;
        if common > self.cluster.get() && is_tried {
            tracing::info!(
                version = common.get(),
                "every node speaks a newer version, which the cluster takes on"
            );
            settings.set_version_target(gateway, common).await?;
        }
        Ok(())
    }

    /// The next step towards `target`.
    async fn raise(&self, gateway: &Gateway, target: Version) -> Result<(), KvError> {
        if !self.spoken().includes(target) {
            return Ok(());
        }
        let all = members(gateway).await?;
        // No folder is raised in vain: its node could not go back to the build before.
        if all.iter().any(|(_, record)| Noted::of(record).newest < target) {
            return Ok(());
        }
        let own = all.iter().find(|(node, _)| *node == self.node);
        if own.is_some_and(|(_, record)| Noted::of(record).folder < target) {
            raise_folder(&*self.log, target).map_err(internal)?;
            let key = SystemKey::Node(self.node).encode();
            let note = |stored: Vec<Option<Bytes>>| {
                let found = stored.first().and_then(Option::as_ref);
                let Some(mut record) = found.and_then(|r| serde_json::from_slice::<Value>(r).ok()) else {
                    return Ok(Vec::new());
                };
                Noted { folder: target, ..Noted::of(&record) }.write(&mut record);
                Ok(vec![KvWrite { key: key.clone(), value: Some(Bytes::from(record.to_string())) }])
            };
            gateway.update(vec![key.clone()], note).await?;
        }
        transact(gateway, Attempts::ONCE, |txn| async move {
            if !self.commit(&*txn, target).await? {
                return Ok(());
            }
            txn.commit().await?;
            tracing::info!(version = target.get(), "the cluster has a new version");
            self.cluster.learn(target).map_err(internal)
        })
        .await
    }

    /// Writes the new version if every folder has it.
    async fn commit(&self, txn: &dyn KvTxn, target: Version) -> Result<bool, KvError> {
        // The lock comes before the scan: a node that comes has read the version before, and is in the scan, or reads
        // the new one.
        let stored = txn.get(setting(VERSION), Locking::EXCLUSIVE).await?;
        let wanted = txn.get(setting(VERSION_TARGET), Locking::EXCLUSIVE).await?;
        if wanted.as_deref().and_then(parse) != Some(target)
            || stored.as_deref().and_then(parse) >= Some(target)
        {
            return Ok(false);
        }
        let is_behind = |record: &[u8]| {
            !is_decommissioned(record)
                && serde_json::from_slice(record).is_ok_and(|record| Noted::of(&record).folder < target)
        };
        if scan_all(txn, SystemKey::nodes(), Locking::SHARED)
            .await?
            .iter()
            .any(|(_, record)| is_behind(record))
        {
            return Ok(false);
        }
        let value = Some(Bytes::from(target.to_string()));
        txn.write(vec![
            KvWrite { key: setting(VERSION), value },
            KvWrite { key: setting(VERSION_TARGET), value: None },
        ])
        .await?;
        Ok(true)
    }
}

/// The records of nodes that were not decommissioned.
async fn members(gateway: &Gateway) -> Result<Vec<(NodeId, Value)>, KvError> {
    let all = meridian_kv::nodes::records(gateway).await?;
    Ok(all.into_iter().filter(|(_, record)| !is_decommissioned(record.to_string().as_bytes())).collect())
}

/// The write that gives a new cluster the newest version of this build.
pub(crate) fn of_new_cluster() -> KvWrite {
    KvWrite { key: setting(VERSION), value: Some(Spoken::BUILD.newest.to_string().into()) }
}

fn setting(name: &str) -> meridian_types::Key {
    SystemKey::Setting(name.to_owned()).encode()
}

fn parse(value: &[u8]) -> Option<Version> {
    std::str::from_utf8(value).ok()?.parse().ok().map(Version::new)
}

/// Seconds since 1970.
pub(crate) fn seconds(gateway: &Gateway) -> Result<u64, KvError> {
    Ok(Kv::now(gateway)?.midpoint().as_nanos() / 1_000_000_000)
}

fn internal(error: impl std::fmt::Display) -> KvError {
    KvError::Internal { detail: error.to_string() }
}

#[cfg(test)]
mod tests {
    use meridian_storage::MemoryEngine;

    use super::*;

    #[test]
    fn a_folder_s_version_never_falls() {
        let log = MemoryEngine::new();
        assert_eq!(folder_version(&log), Ok(None));
        for (to, is) in [(2, 2), (5, 5), (3, 5)] {
            raise_folder(&log, Version::new(to)).unwrap();
            assert_eq!(folder_version(&log), Ok(Some(Version::new(is))));
        }
    }

    #[test]
    fn a_newer_build_is_on_trial_also_on_a_new_node() {
        let (old, new) = (Version::new(5), Version::new(6));
        let noted = |newest| Some(Noted { newest, folder: old, renewed: 17 });
        assert_eq!(renewed(None, new, old, 99), 99);
        assert_eq!(renewed(None, new, new, 99), 0);
        assert_eq!(renewed(noted(old), new, old, 99), 99);
        assert_eq!(renewed(noted(new), new, old, 99), 17);
    }

    #[test]
    fn a_record_without_versions_is_of_the_first_one() {
        let mut record: Value = serde_json::from_str(r#"{"address":"h:1"}"#).unwrap();
        let first = Noted { newest: Version::FIRST, folder: Version::FIRST, renewed: 0 };
        assert_eq!(Noted::of(&record), first);
        let later = Noted { newest: Version::new(4), folder: Version::new(3), renewed: 17 };
        later.write(&mut record);
        assert_eq!((Noted::of(&record), record["address"].as_str()), (later, Some("h:1")));
    }
}
