//! The session of a task, which has none. The gateway evaluates every expression that would ask for one.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use meridian_catalog::{
    CatalogSnapshot, ClusterTable, Counter, Relation, SequenceDesc, SessionTable, TableId, VirtualTable,
};
use meridian_datum::{PostgresVersion, Result, SqlError};
use meridian_introspection::{AdvisoryCall, SessionInfo};
use meridian_keys::AdvisoryKey;
use meridian_kv_api::{SessionStatus, Signal, Use};
use meridian_plan::routine::syntax::Level;
use meridian_types::Duration;
use tokio::runtime::Handle;

use super::host::TaskServices;
use crate::routine::SessionMark;
use crate::{CancelHandle, Owner, Rows, RunProfile, SequenceCall, SessionView};

pub(super) struct Detached {
    pub(super) services: TaskServices,
    pub(super) database: String,
    pub(super) postgres_version: PostgresVersion,
}

/// Fails the task, so that the gateway does the work. A made-up answer could change the result.
fn absent() -> ! {
    panic!("a task of a distributed query has no session")
}

impl SessionInfo for Detached {
    fn database(&self) -> &str {
        &self.database
    }

    fn postgres_version(&self) -> PostgresVersion {
        self.postgres_version
    }

    /// All `enable_*` settings count as on.
    fn setting(&self, _: &str) -> Option<String> {
        None
    }

    fn user(&self) -> Cow<'_, str> {
        absent()
    }

    fn session_user(&self) -> Cow<'_, str> {
        absent()
    }

    fn unlisted_login(&self) -> Option<&str> {
        absent()
    }

    fn search_path(&self) -> Vec<String> {
        absent()
    }

    fn backend_pid(&self) -> i32 {
        absent()
    }

    fn client_address(&self) -> Option<SocketAddr> {
        absent()
    }

    fn server_address(&self) -> Option<SocketAddr> {
        absent()
    }

    fn server_start(&self) -> i64 {
        absent()
    }

    fn transaction_id(&self) -> i64 {
        absent()
    }

    fn assigned_transaction_id(&self) -> Option<i64> {
        absent()
    }

    fn set_setting(&self, _: &str, _: Option<&str>, _: bool) -> Result<String> {
        absent()
    }
}

#[async_trait]
impl SessionView for Detached {
    fn long_statements(&self) -> Option<&Handle> {
        Some(&self.services.threads)
    }

    fn is_read_only(&self) -> bool {
        true
    }

    fn note_use(&self, table: TableId, index: u32, uses: &[(Use, u64)]) {
        (self.services.note_use)(&self.database, table, index, uses);
    }

    fn set_setting_as(&self, _: Option<&Owner>, _: &str, _: Option<&str>, _: bool) -> Result<String> {
        absent()
    }

    fn restore_setting(&self, _: &str, _: Option<&str>) -> Result<()> {
        absent()
    }

    fn is_set_locally(&self, _: &str) -> bool {
        absent()
    }

    fn profile(&self) -> Arc<RunProfile> {
        absent()
    }

    fn mark_settings(&self) -> SessionMark {
        absent()
    }

    fn restore_settings(&self, _: &SessionMark) {
        absent()
    }

    fn replaced_settings(&self, _: &SessionMark) -> BTreeMap<String, Option<String>> {
        absent()
    }

    fn retention(&self) -> Duration {
        absent()
    }

    fn transaction_bytes_max(&self) -> usize {
        absent()
    }

    async fn reset_usage(&self, _: u32) -> Result<()> {
        absent()
    }

    fn resolve(&self, _: &CatalogSnapshot, _: Option<&str>, _: &str) -> Option<Relation> {
        absent()
    }

    async fn advisory(&self, _: AdvisoryCall, _: Option<AdvisoryKey>, _: &crate::Statement) -> Result<bool> {
        absent()
    }

    async fn sequence(&self, _: SequenceCall, _: &CatalogSnapshot, _: &CancelHandle) -> Result<i64> {
        absent()
    }

    async fn counter(&self, _: &SequenceDesc, _: &CancelHandle) -> Result<Counter> {
        absent()
    }

    fn settings_rows(&self, _: &VirtualTable) -> Rows {
        absent()
    }

    fn session_rows(&self, _: SessionTable, _: &VirtualTable) -> Rows {
        absent()
    }

    async fn sessions_and_jobs(&self) -> Result<Vec<SessionStatus>> {
        absent()
    }

    async fn signal(&self, _: &SessionStatus, _: Signal) -> Result<bool> {
        absent()
    }

    async fn receipt_outcome(&self, _: &str) -> Result<&'static str> {
        absent()
    }

    async fn current_snapshot(
        &self,
        _: &CatalogSnapshot,
        _: meridian_types::Timestamp,
    ) -> Result<Arc<[i64]>> {
        absent()
    }

    async fn queue_usage(&self) -> Result<f64> {
        absent()
    }

    fn warn(&self, _: SqlError) {
        absent()
    }

    fn tell(&self, _: Level, _: SqlError) {
        absent()
    }

    fn cluster_table(&self, _: ClusterTable) -> Rows {
        absent()
    }
}
