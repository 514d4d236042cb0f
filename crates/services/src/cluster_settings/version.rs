//! Raises the cluster's version.

use std::time::Duration;

use async_trait::boxed;
use bytes::Bytes;
use meridian_datum::{SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_keys::SystemKey;
use meridian_kv_api::{Kv, KvError};
use meridian_types::Version;

use super::{ClusterSettings, VERSION_TARGET};
use crate::system_rows::{self, Change};

/// How long `SET CLUSTER SETTING version` waits for the new version, and how often it checks.
const RAISE_TIMEOUT: Duration = Duration::from_secs(20);
const RAISE_POLL: Duration = Duration::from_millis(200);

impl ClusterSettings {
    /// `SET CLUSTER SETTING version`: requests the version, and waits until the members have raised it.
    pub(super) async fn raise(&self, kv: &dyn Kv, target: Version) -> Result<(), SqlError> {
        let (now, spoken) = (self.version.get(), self.version.spoken());
        if target < now {
            let message = format!("the cluster's version can't be lowered from {now} to {target}");
            return Err(SqlError::invalid_parameter(message));
        }
        if target > spoken.newest {
            let message = format!("the cluster can't have version {target}: this node speaks {spoken}");
            let hint =
                "Start every node with a newer build first; `meridian upgrade check` shows what each speaks.";
            return Err(SqlError::invalid_parameter(message).with_hint(hint));
        }
        if target == now {
            return Ok(());
        }
        self.set_version_target(kv, target).await.map_err(sql_error)?;
        let until = tokio::time::Instant::now() + RAISE_TIMEOUT;
        while self.version.get() < target && tokio::time::Instant::now() < until {
            tokio::time::sleep(RAISE_POLL).await;
            self.refresh(kv).await.map_err(sql_error)?;
        }
        if self.version.get() >= target {
            return Ok(());
        }
        let key = SystemKey::Setting(VERSION_TARGET.to_owned());
        system_rows::change(kv, &key, |_| Ok(Change::Delete)).await?;
        let message =
            format!("the cluster's version stays {now}: not every node could take on version {target}");
        let hint = "`meridian upgrade check` shows which nodes are away or run an older build.";
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint))
    }

    /// Asks the members to raise the cluster's version.
    ///
    /// # Errors
    /// The system shard can't be written.
    #[boxed]
    pub async fn set_version_target(&self, kv: &dyn Kv, target: Version) -> Result<(), KvError> {
        let key = SystemKey::Setting(VERSION_TARGET.to_owned());
        let row = Bytes::from(target.to_string());
        let written = system_rows::change(kv, &key, |_| Ok(Change::Put(row.clone()))).await;
        written.map(drop).map_err(|error| KvError::Internal { detail: error.message.to_string() })
    }
}
