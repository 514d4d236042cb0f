//! The session as an owner's code sees it.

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
use meridian_kv_api::{SessionStatus, Signal};
use meridian_plan::routine::syntax::Level;
use tokio::runtime::Handle;

use crate::cancel::CancelHandle;
use crate::current_of::CursorPlace;
use crate::run_context::{NO_LOGIN, Owner, RunProfile};
use crate::session_view::{Rows, SequenceCall, SessionView};

/// A session in whose place the owner of a function, a table or a view acts.
pub(crate) struct AsOwner {
    pub(crate) session: Arc<dyn SessionView>,
    pub(crate) owner: Owner,
}

impl SessionInfo for AsOwner {
    fn merge_receipts(&self, first: &str, second: &str) -> Result<String> {
        self.session.merge_receipts(first, second)
    }

    fn database(&self) -> &str {
        self.session.database()
    }

    fn user(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.owner.role)
    }

    fn session_user(&self) -> Cow<'_, str> {
        let login = self.session.session_user();
        if login == NO_LOGIN { self.user() } else { login }
    }

    fn unlisted_login(&self) -> Option<&str> {
        self.session.unlisted_login()
    }

    fn search_path(&self) -> Vec<String> {
        self.session.search_path()
    }

    fn postgres_version(&self) -> PostgresVersion {
        self.session.postgres_version()
    }

    fn backend_pid(&self) -> i32 {
        self.session.backend_pid()
    }

    fn client_address(&self) -> Option<SocketAddr> {
        self.session.client_address()
    }

    fn server_address(&self) -> Option<SocketAddr> {
        self.session.server_address()
    }

    fn server_start(&self) -> i64 {
        self.session.server_start()
    }

    fn transaction_id(&self) -> i64 {
        self.session.transaction_id()
    }

    fn assigned_transaction_id(&self) -> Option<i64> {
        self.session.assigned_transaction_id()
    }

    fn setting(&self, name: &str) -> Option<String> {
        if name.eq_ignore_ascii_case("session_authorization") {
            return Some(self.session_user().into_owned());
        }
        self.session.setting(name)
    }

    fn set_setting(&self, name: &str, value: Option<&str>, local: bool) -> Result<String> {
        self.session.set_setting_as(Some(&self.owner), name, value, local)
    }

    fn current_query(&self) -> Option<Arc<str>> {
        self.session.current_query()
    }

    fn channels(&self) -> Vec<String> {
        self.session.channels()
    }
}

#[async_trait]
impl SessionView for AsOwner {
    fn audit_nested(&self, query: &super::Query, catalog: &meridian_catalog::CatalogSnapshot) -> Result<()> {
        self.session.audit_nested(query, catalog)
    }

    async fn audit_caught(&self, error: &meridian_datum::SqlError) -> Result<()> {
        self.session.audit_caught(error).await
    }

    fn cursor_place(&self, cursor: &str) -> Option<CursorPlace> {
        self.session.cursor_place(cursor)
    }

    fn long_statements(&self) -> Option<&Handle> {
        self.session.long_statements()
    }

    fn set_setting_as(
        &self,
        owner: Option<&Owner>,
        name: &str,
        value: Option<&str>,
        local: bool,
    ) -> Result<String> {
        self.session.set_setting_as(owner.or(Some(&self.owner)), name, value, local)
    }

    fn restore_setting(&self, name: &str, value: Option<&str>) -> Result<()> {
        self.session.restore_setting(name, value)
    }

    fn is_set_locally(&self, name: &str) -> bool {
        self.session.is_set_locally(name)
    }

    fn profile(&self) -> Arc<RunProfile> {
        Arc::new(self.session.profile().as_owner(&self.owner))
    }

    fn mark_settings(&self) -> super::SessionMark {
        self.session.mark_settings()
    }

    fn restore_settings(&self, mark: &super::SessionMark) {
        self.session.restore_settings(mark);
    }

    fn replaced_settings(&self, mark: &super::SessionMark) -> BTreeMap<String, Option<String>> {
        self.session.replaced_settings(mark)
    }

    fn mark_advisory_locks(&self) -> u64 {
        self.session.mark_advisory_locks()
    }

    async fn roll_back_advisory_locks(&self, mark: u64) {
        self.session.roll_back_advisory_locks(mark).await;
    }

    fn owner(&self) -> Option<&Owner> {
        Some(&self.owner)
    }

    fn is_replica(&self) -> bool {
        self.session.is_replica()
    }

    fn is_read_only(&self) -> bool {
        self.session.is_read_only()
    }

    async fn slot_changes(
        &self,
        stmt: &crate::Statement,
        read: crate::SlotRead,
    ) -> Result<Vec<meridian_stream::StreamMessage>> {
        self.session.slot_changes(stmt, read).await
    }

    async fn change_slot(
        &self,
        stmt: &crate::Statement,
        name: &str,
        call: crate::SlotCall<'_>,
    ) -> Result<Option<meridian_types::Timestamp>> {
        self.session.change_slot(stmt, name, call).await
    }

    async fn draw_transaction_id(&self, assigns: bool) -> Result<Option<i64>> {
        self.session.draw_transaction_id(assigns).await
    }

    async fn link(
        &self,
        request: super::LinkRequest,
        memory: &crate::MemoryAccount,
    ) -> Result<super::LinkAnswer> {
        self.session.link(request, memory).await
    }

    fn transaction_bytes_max(&self) -> usize {
        self.session.transaction_bytes_max()
    }

    fn retention(&self) -> meridian_types::Duration {
        self.session.retention()
    }

    fn note_written(&self, table: TableId, rows: u64) {
        self.session.note_written(table, rows);
    }

    fn note_use(&self, table: TableId, index: u32, uses: &[(meridian_kv_api::Use, u64)]) {
        self.session.note_use(table, index, uses);
    }

    fn usage(&self) -> Vec<meridian_kv_api::Usage> {
        self.session.usage()
    }

    async fn statements(&self) -> crate::statements::StatementReport {
        self.session.statements().await
    }

    fn committed_catalog(&self) -> Option<Arc<CatalogSnapshot>> {
        self.session.committed_catalog()
    }

    async fn reset_usage(&self, oid: u32) -> Result<()> {
        self.session.reset_usage(oid).await
    }

    fn resolve(&self, catalog: &CatalogSnapshot, schema: Option<&str>, name: &str) -> Option<Relation> {
        self.session.resolve(catalog, schema, name)
    }

    async fn advisory(
        &self,
        call: AdvisoryCall,
        key: Option<AdvisoryKey>,
        stmt: &crate::Statement,
    ) -> Result<bool> {
        self.session.advisory(call, key, stmt).await
    }

    fn try_lock_for_writing(&self, object: meridian_catalog::ObjectId) -> bool {
        self.session.try_lock_for_writing(object)
    }

    async fn lock_for_writing(
        &self,
        object: meridian_catalog::ObjectId,
        stmt: &crate::Statement,
    ) -> Result<()> {
        self.session.lock_for_writing(object, stmt).await
    }

    fn shown_sequence(&self, of: Arc<SequenceDesc>, catalog: &CatalogSnapshot) -> Arc<SequenceDesc> {
        self.session.shown_sequence(of, catalog)
    }

    fn last_sequence(&self) -> Option<meridian_catalog::ObjectId> {
        self.session.last_sequence()
    }

    async fn begin_counter(&self, of: &SequenceDesc, position: Option<Counter>) -> Result<()> {
        self.session.begin_counter(of, position).await
    }

    async fn sequence(
        &self,
        call: SequenceCall,
        catalog: &CatalogSnapshot,
        cancel: &CancelHandle,
    ) -> Result<i64> {
        self.session.sequence(call, catalog, cancel).await
    }

    async fn row_ids(
        &self,
        catalog: &CatalogSnapshot,
        table: &meridian_catalog::TableDesc,
        count: u64,
    ) -> Result<Option<i64>> {
        self.session.row_ids(catalog, table, count).await
    }

    async fn await_releases(&self) {
        self.session.await_releases().await;
    }

    async fn settle_sequences(&self, database: Option<meridian_catalog::DatabaseId>) {
        self.session.settle_sequences(database).await;
    }

    async fn counter(&self, of: &SequenceDesc, cancel: &CancelHandle) -> Result<Counter> {
        self.session.counter(of, cancel).await
    }

    fn settings_rows(&self, table: &VirtualTable) -> Rows {
        self.session.settings_rows(table)
    }

    fn session_rows(&self, which: SessionTable, table: &VirtualTable) -> Rows {
        self.session.session_rows(which, table)
    }

    async fn sessions_and_jobs(&self) -> Result<Vec<SessionStatus>> {
        self.session.sessions_and_jobs().await
    }

    fn note_job(&self, job: Option<u64>) {
        self.session.note_job(job);
    }

    async fn signal(&self, session: &SessionStatus, signal: Signal) -> Result<bool> {
        self.session.signal(session, signal).await
    }

    async fn receipt_outcome(&self, receipt: &str) -> Result<&'static str> {
        self.session.receipt_outcome(receipt).await
    }

    async fn current_snapshot(
        &self,
        catalog: &CatalogSnapshot,
        at: meridian_types::Timestamp,
    ) -> Result<Arc<[i64]>> {
        self.session.current_snapshot(catalog, at).await
    }

    async fn queue_usage(&self) -> Result<f64> {
        self.session.queue_usage().await
    }

    fn warn(&self, warning: SqlError) {
        self.session.warn(warning);
    }

    fn tell(&self, level: Level, message: SqlError) {
        self.session.tell(level, message);
    }

    fn cluster_table(&self, which: ClusterTable) -> Rows {
        self.session.cluster_table(which)
    }
}
