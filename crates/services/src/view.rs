//! The session as its statements see it.

mod sequences;
mod waits;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use meridian_catalog::{
    CatalogSnapshot, ClusterTable, Counter, Impact, ObjectId, Relation, SequenceDesc, SessionTable,
    TableDesc, TableId, VirtualTable,
};
use meridian_datum::{ArrayValue, DataType, Datum, PostgresVersion, SqlError};
use meridian_exec::routine::{LinkAnswer, LinkRequest, Query};
use meridian_exec::{
    CancelHandle, Closure, MemoryAccount, Owner, Rows, RunProfile, SequenceCall, SessionView, SlotRead,
    Statement, sql_error,
};
use meridian_introspection::{AdvisoryAction, AdvisoryCall};
use meridian_keys::{AdvisoryKey, DescriptorId};
use meridian_kv_api::{JobWaits, SessionStatus, Signal, Usage, Use};
use meridian_plan::routine::syntax::Level;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::activity::SessionInfo;
use crate::advisory::{SessionLocks, Wanted};
use crate::audit::{AuditTrail, Class, switches_role};
use crate::modes::read_only_violation;
use crate::node::Services;
use crate::notices::{Notices, severity};
use crate::reliances::registry::Courtesy;
use crate::reliances::write_locks::WriteLocks;
use crate::sequences::SessionSequences;
use crate::settings::{Setter, Settings};

/// The one mode of a transaction that a query may change. Its value is not among the [`Settings`].
const READ_ONLY: &str = "transaction_read_only";

/// What functions and virtual tables ask of the session.
pub struct View {
    pub shared: Arc<Services>,
    /// The role that has logged in.
    pub user: Arc<str>,
    /// No role of that name existed at login.
    pub is_unlisted: bool,
    pub database: Arc<str>,
    pub settings: Arc<Mutex<Settings>>,
    pub info: Arc<Mutex<SessionInfo>>,
    pub locks: Arc<SessionLocks>,
    pub write_locks: WriteLocks,
    pub notices: Arc<Notices>,
    pub sequences: Arc<SessionSequences>,
    /// How many row ids the session's temporary tables have taken.
    temporary_rows: AtomicU64,
    /// Set if the session runs a request of another node's client. It ends that visit, and returns the error.
    pub send_home: OnceLock<Box<dyn Fn() -> SqlError + Send + Sync>>,
    pub trail: Arc<AuditTrail>,
    links: crate::links::Links,
    /// How often the open transaction has changed a slot or consumed its changes, or used another server.
    outside_calls: AtomicU32,
    /// The session waits for another server.
    pub is_in_link: Arc<AtomicBool>,
    /// The temporary slots that no stream of the session reads at present.
    pub temporary_slots: Mutex<Vec<crate::replication::keeper::SlotKeeper>>,
    /// The session has been told that a stream's ids do not compare with its snapshots.
    pub(crate) is_warned_of_ids: AtomicBool,
}

meridian_exec::declare_parts!(View {
    shared: (Unobservable, EndsVisit),
    user: (Unchanged, Carried),
    is_unlisted: (Unchanged, Carried),
    database: (Unchanged, Carried),
    settings: (Restored, Carried),
    info: (Unobservable, Carried),
    locks: (Repeated, EndsVisit),
    write_locks: (Repeated, Unobservable),
    notices: (Restored, Carried),
    sequences: (Repeated, Carried),
    temporary_rows: (Unobservable, EndsVisit),
    send_home: (Unchanged, Unobservable),
    trail: (Unobservable, EndsVisit),
    links: (Forbids, EndsVisit),
    outside_calls: (Forbids, EndsVisit),
    is_in_link: (Forbids, EndsVisit),
    temporary_slots: (Forbids, EndsVisit),
    is_warned_of_ids: (Unobservable, Unobservable),
});

impl View {
    pub fn new(shared: Arc<Services>, info: SessionInfo, is_unlisted: bool, mut settings: Settings) -> Self {
        let (user, database): (Arc<str>, Arc<str>) =
            (info.user.as_str().into(), info.database.as_str().into());
        let (node, unlisted) = (shared.clone(), is_unlisted.then(|| user.clone()));
        settings.follow_role(move |name| match node.known_catalog().roles().named(name) {
            Some(role) => role.attributes.superuser,
            None => unlisted.as_deref() == Some(name),
        });
        let locks = SessionLocks::new(shared.locks.clone(), info.id, info.pid);
        let write_locks = WriteLocks::new(shared.reliances.clone(), info.pid);
        let (sequences, notices) =
            (SessionSequences::new(shared.sequences.clone()), Notices::new(shared.server.memory.holding()));
        let (settings, info) = (Arc::new(Mutex::new(settings)), Arc::new(Mutex::new(info)));
        View {
            trail: AuditTrail::new(
                shared.clone(),
                (user.clone(), database.clone()),
                settings.clone(),
                info.clone(),
            ),
            shared,
            user,
            is_unlisted,
            database,
            settings,
            info,
            locks,
            write_locks,
            sequences,
            notices,
            temporary_rows: AtomicU64::new(0),
            send_home: OnceLock::new(),
            links: Default::default(),
            outside_calls: AtomicU32::new(0),
            is_in_link: Arc::default(),
            temporary_slots: Mutex::default(),
            is_warned_of_ids: AtomicBool::new(false),
        }
    }

    /// Precedes a use of state that only the client's own session or node has. A visit ends here.
    pub fn stay(&self) -> Result<(), SqlError> {
        self.send_home.get().map_or(Ok(()), |send_home| Err(send_home()))
    }

    /// Counts the open transaction's calls that have acted outside of it. Work that has made one does not run again.
    #[inline]
    pub fn outside_calls(&self) -> u32 {
        self.outside_calls.load(Ordering::Relaxed)
    }

    /// Forgets the state of the last transaction.
    #[inline]
    pub fn begin_transaction(&self) {
        self.outside_calls.store(0, Ordering::Relaxed);
        // A cancelled call has left it set.
        self.is_in_link.store(false, Ordering::Relaxed);
        self.write_locks.begin();
        self.sequences.begin_transaction();
        self.trail.begin_transaction();
    }

    /// Sets a mode of the transaction from within a query, when it can only become read-only. `None` for other settings.
    fn set_mode(&self, name: &str, value: Option<&str>) -> Result<Option<String>, SqlError> {
        let mut info = self.info.lock();
        let Some((modes, now)) =
            info.modes.as_mut().and_then(|modes| modes.show(name).map(|now| (modes, now)))
        else {
            return Ok(None);
        };
        let flag = value.and_then(crate::settings::parse_bool);
        if name.eq_ignore_ascii_case(READ_ONLY) && flag == Some(true) {
            (modes.read_only, modes.may_begin_writing) = (true, false);
            return Ok(Some("on".to_owned()));
        }
        let wanted = flag.map(|on| if on { "on" } else { "off" }).or(value);
        if wanted.is_none_or(|wanted| wanted.eq_ignore_ascii_case(&now)) {
            return Ok(Some(now));
        }
        let message = format!("{name} must be set before any query");
        Err(SqlError::new(meridian_datum::SqlState::ACTIVE_SQL_TRANSACTION, message))
    }
}

fn text(s: &str) -> Datum {
    Datum::from(s)
}

/// Rows of a virtual table from values by column name; columns that nobody fills are NULL.
fn by_name(table: &VirtualTable, rows: impl IntoIterator<Item = Vec<(&'static str, Datum)>>) -> Rows {
    rows.into_iter()
        .map(|mut row| {
            let mut take = |name: &str| {
                row.iter().position(|(n, _)| *n == name).map_or(Datum::Null, |at| row.swap_remove(at).1)
            };
            table.columns.iter().map(|c| take(c.name)).collect()
        })
        .collect()
}

impl meridian_introspection::SessionInfo for View {
    fn database(&self) -> &str {
        &self.database
    }

    fn user(&self) -> Cow<'_, str> {
        Cow::Owned(self.settings.lock().effective().role.to_string())
    }

    fn session_user(&self) -> Cow<'_, str> {
        Cow::Owned(self.settings.lock().shown_session_user().to_owned())
    }

    fn unlisted_login(&self) -> Option<&str> {
        self.is_unlisted.then_some(&*self.user)
    }

    fn search_path(&self) -> Vec<String> {
        self.settings.lock().effective().search_path.to_vec()
    }

    fn postgres_version(&self) -> PostgresVersion {
        self.settings.lock().effective().postgres_version
    }

    fn backend_pid(&self) -> i32 {
        self.info.lock().pid
    }

    fn client_address(&self) -> Option<SocketAddr> {
        self.info.lock().client
    }

    fn server_address(&self) -> Option<SocketAddr> {
        self.stay().ok().and(self.shared.server.address)
    }

    fn server_start(&self) -> i64 {
        self.stay().map_or(0, |()| self.shared.started)
    }

    fn transaction_id(&self) -> i64 {
        let mut info = self.info.lock();
        info.has_id = true;
        info.take_id(&self.shared, &self.database).show()
    }

    fn assigned_transaction_id(&self) -> Option<i64> {
        let has_id = self.info.lock().has_id;
        has_id.then(|| self.transaction_id())
    }

    fn setting(&self, name: &str) -> Option<String> {
        let mode = self.info.lock().modes.as_ref().and_then(|modes| modes.show(name));
        mode.or_else(|| self.settings.lock().show(name).ok().map(|(_, v)| v.to_string())).or_else(|| {
            let after = self.settings.lock().after_receipt();
            let shown = self.info.lock().causes.show(name, after.as_deref(), &*self.shared.kv);
            shown.filter(|_| self.stay().is_ok())
        })
    }

    fn merge_receipts(&self, first: &str, second: &str) -> Result<String, SqlError> {
        crate::receipts::merge(first, second, &*self.shared.kv)
    }

    fn set_setting(&self, name: &str, value: Option<&str>, local: bool) -> Result<String, SqlError> {
        self.set_setting_as(None, name, value, local)
    }

    fn current_query(&self) -> Option<Arc<str>> {
        Some(self.info.lock().query.clone()).filter(|text| !text.is_empty())
    }

    fn channels(&self) -> Vec<String> {
        self.info.lock().channels.clone()
    }
}

#[async_trait]
impl SessionView for View {
    fn cursor_place(&self, cursor: &str) -> Option<meridian_exec::CursorPlace> {
        self.info.lock().cursors.iter().find(|known| known.name == cursor)?.place.clone()
    }

    fn audit_nested(&self, query: &Query, catalog: &CatalogSnapshot) -> Result<(), SqlError> {
        self.trail.note_nested(&query.planned, &query.text, catalog)
    }

    async fn audit_caught(&self, error: &SqlError) -> Result<(), SqlError> {
        self.trail.note_caught(error).await
    }

    fn set_setting_as(
        &self,
        owner: Option<&Owner>,
        name: &str,
        value: Option<&str>,
        local: bool,
    ) -> Result<String, SqlError> {
        if let Some(mode) = self.set_mode(name, value)? {
            return Ok(mode);
        }
        if switches_role(name) {
            self.trail.note_class(Class::Role);
        }
        let mut settings = self.settings.lock();
        let procedure = settings.owner();
        let owner = owner.or(procedure.as_ref());
        let (catalog, effective) = (self.shared.known_catalog(), settings.effective().clone());
        let at_login = Setter::at_login(&catalog, &self.user, self.is_unlisted);
        let geography = Some(self.shared.kv.geography());
        Setter { session_user: &effective.session_user, role: &effective.role, owner, geography, ..at_login }
            .check(name, value)?;
        settings.set(name, value, local)?;
        let (shown, forbids_writes) =
            (settings.show(name)?.1.to_string(), settings.effective().forbids_writes);
        drop(settings);
        if forbids_writes {
            self.set_mode(READ_ONLY, Some("on"))?;
        }
        Ok(shown)
    }

    fn restore_setting(&self, name: &str, value: Option<&str>) -> Result<(), SqlError> {
        if !name.eq_ignore_ascii_case(READ_ONLY) {
            return self.settings.lock().set(name, value, true);
        }
        self.info.lock().modes.iter_mut().for_each(|modes| modes.read_only = value == Some("on"));
        Ok(())
    }

    fn is_set_locally(&self, name: &str) -> bool {
        name.eq_ignore_ascii_case(READ_ONLY) || self.settings.lock().is_local(name)
    }

    fn profile(&self) -> Arc<RunProfile> {
        self.settings.lock().effective().profile.clone()
    }

    fn mark_settings(&self) -> meridian_exec::routine::SessionMark {
        Box::new(self.settings.lock().moment())
    }

    fn restore_settings(&self, mark: &meridian_exec::routine::SessionMark) {
        let moment: &crate::settings::Moment = mark.downcast_ref().expect("the mark is one of settings");
        self.settings.lock().restore(&moment.mark);
    }

    fn replaced_settings(
        &self,
        mark: &meridian_exec::routine::SessionMark,
    ) -> BTreeMap<String, Option<String>> {
        self.settings.lock().replaced_since(mark.downcast_ref().expect("the mark is one of settings"))
    }

    fn long_statements(&self) -> Option<&Handle> {
        self.shared.admission.threads(self.info.lock().account.role().priority())
    }

    fn is_read_only(&self) -> bool {
        self.info.lock().modes.as_ref().is_some_and(|modes| modes.read_only)
    }

    fn is_replica(&self) -> bool {
        self.settings.lock().effective().is_replica
    }

    fn transaction_bytes_max(&self) -> usize {
        self.shared.server.cluster.transaction_bytes_max()
    }

    fn retention(&self) -> meridian_types::Duration {
        self.shared.server.cluster.gc_ttl()
    }

    fn note_written(&self, table: TableId, rows: u64) {
        self.shared.written.note(table, rows);
    }

    fn note_use(&self, table: TableId, index: u32, uses: &[(Use, u64)]) {
        self.shared.note_use(&self.database, table, index, uses);
    }

    fn usage(&self) -> Vec<Usage> {
        self.shared.counted()
    }

    async fn statements(&self) -> meridian_exec::statements::StatementReport {
        crate::statistics::of_cluster(&self.shared).await
    }

    fn committed_catalog(&self) -> Option<Arc<CatalogSnapshot>> {
        Some(self.shared.catalog.latest())
    }

    async fn reset_usage(&self, oid: u32) -> Result<(), SqlError> {
        self.shared.reset_usage(oid);
        let cluster = &self.shared.cluster;
        for other in cluster.nodes().await.map_err(sql_error)? {
            if other.is_live && other.node != cluster.local_node() {
                cluster
                    .signal_session(other.node, oid.into(), Signal::ResetCounts)
                    .await
                    .map_err(sql_error)?;
            }
        }
        if crate::statistics::is_view(oid) {
            crate::statistics::delete_all(&self.shared).await.map_err(sql_error)?;
        }
        Ok(())
    }

    async fn advisory(
        &self,
        call: AdvisoryCall,
        key: Option<AdvisoryKey>,
        stmt: &Statement,
    ) -> Result<bool, SqlError> {
        self.stay()?;
        let is_exclusive = !call.is_shared;
        let (waits, key) = match (call.action, key) {
            (AdvisoryAction::UnlockAll, _) | (_, None) => {
                self.locks.unlock_all().await;
                return Ok(true);
            }
            (AdvisoryAction::Unlock, Some(key)) => {
                return self.locks.unlock(key, is_exclusive, &self.notices).await;
            }
            (AdvisoryAction::Lock, Some(key)) => (true, key),
            (AdvisoryAction::TryLock, Some(key)) => (false, key),
        };
        meridian_exec::refuse_on_standby(&*self.shared.kv, "advisory locks")?;
        let patience = self.settings.lock().effective().lock_timeout;
        let wanted = Wanted { key, is_exclusive, is_of_transaction: call.is_of_transaction };
        self.locks.lock(wanted, waits, patience, stmt).await
    }

    fn mark_advisory_locks(&self) -> u64 {
        self.locks.savepoint()
    }

    async fn roll_back_advisory_locks(&self, mark: u64) {
        self.locks.roll_back_to(mark).await;
    }

    fn try_lock_for_writing(&self, object: ObjectId) -> bool {
        self.write_locks.try_lock(object, Courtesy::Closures).is_ok()
    }

    async fn lock_for_writing(&self, object: ObjectId, stmt: &Statement) -> Result<(), SqlError> {
        let try_lock = |courtesy| self.write_locks.try_lock(object, courtesy).err();
        let behind = || meridian_exec::sessions_behind(stmt, stmt.txn.id());
        self.await_opening(&stmt.cancel, true, try_lock, behind).await?;
        // The lock's holder may have given a sequence a new counter.
        stmt.cancel.guard(self.shared.catalog.settle()).await
    }

    async fn begin_counter(&self, of: &SequenceDesc, position: Option<Counter>) -> Result<(), SqlError> {
        self.sequences.begin_counter(&self.shared.catalog.latest(), of, position).await
    }

    async fn await_releases(&self) {
        self.shared.locks.await_releases().await;
    }

    async fn sequence(
        &self,
        mut call: SequenceCall,
        catalog: &CatalogSnapshot,
        cancel: &CancelHandle,
    ) -> Result<i64, SqlError> {
        let changes = match &call {
            SequenceCall::Next { of, .. } | SequenceCall::Set { of, .. } if of.head.id.is_temporary() => None,
            SequenceCall::Next { of, .. } => Some(("nextval()", of.head.id)),
            SequenceCall::Set { of, .. } => Some(("setval()", of.head.id)),
            SequenceCall::Hidden { .. } | SequenceCall::Current(_) | SequenceCall::Last => None,
        };
        if let Some((function, sequence)) = changes {
            if self.is_read_only() {
                return Err(read_only_violation(function));
            }
            self.trail.note_sequence_change(function, sequence, catalog)?;
        }
        if matches!(call, SequenceCall::Set { .. }) {
            // No transaction covers it, so a second run could set the sequence back.
            self.stay()?;
        }
        let latest = match &mut call {
            SequenceCall::Next { of, .. } | SequenceCall::Set { of, .. } => self.follow_change(of, catalog),
            SequenceCall::Hidden { .. } | SequenceCall::Current(_) | SequenceCall::Last => None,
        };
        if matches!(&call, SequenceCall::Next { of, .. } if self.sequences.lacks_value(of)) {
            self.stay()?;
        }
        cancel.guard(self.sequences.call(call, latest.as_deref().unwrap_or(catalog))).await?
    }

    fn shown_sequence(&self, mut of: Arc<SequenceDesc>, catalog: &CatalogSnapshot) -> Arc<SequenceDesc> {
        // A dump needs the counter that goes with the rows of its snapshot.
        if !self.is_read_only() {
            self.follow_change(&mut of, catalog);
        }
        of
    }

    fn last_sequence(&self) -> Option<ObjectId> {
        self.sequences.last_sequence()
    }

    fn has_planted(&self, bug: meridian_exec::Planted) -> bool {
        crate::planted::has(crate::planted::Bug::Executor(bug))
    }

    async fn row_ids(
        &self,
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        count: u64,
    ) -> Result<Option<i64>, SqlError> {
        self.shared.row_ids.take(catalog, table, count, &self.temporary_rows).await
    }

    async fn settle_sequences(&self, database: Option<meridian_catalog::DatabaseId>) {
        if self.shared.catalog.latest().has(meridian_types::Gate::Sql5) {
            self.shared.sequences.settle(database).await;
        }
    }

    async fn counter(&self, of: &SequenceDesc, cancel: &CancelHandle) -> Result<Counter, SqlError> {
        cancel.guard(self.sequences.counter(of)).await?
    }

    fn resolve(&self, catalog: &CatalogSnapshot, schema: Option<&str>, name: &str) -> Option<Relation> {
        let effective = self.settings.lock().effective().clone();
        catalog.resolve(&self.database, &effective.search_path, &effective.role, schema, name)
    }

    fn settings_rows(&self, table: &VirtualTable) -> Rows {
        let modes = self.info.lock().modes.clone();
        by_name(table, self.settings.lock().rows(|name| modes.as_ref()?.show(name)))
    }

    fn session_rows(&self, which: SessionTable, table: &VirtualTable) -> Rows {
        if !matches!(which, SessionTable::Settings) && self.stay().is_err() {
            return Vec::new();
        }
        match which {
            SessionTable::PreparedStatements => {
                let prepared = self.info.lock().prepared.clone();
                by_name(
                    table,
                    prepared.into_iter().map(|p| {
                        let types = p.types.iter().map(|ty| Datum::Int(i64::from(ty.oid()))).collect();
                        let results = p.results.as_ref().map_or(Datum::Null, |oids| {
                            let oids = oids.iter().map(|oid| Datum::Int(i64::from(*oid))).collect();
                            Datum::Array(ArrayValue::new(DataType::RegType, oids).into())
                        });
                        vec![
                            ("result_types", results),
                            ("name", text(&p.name)),
                            ("statement", text(&p.statement)),
                            ("prepare_time", Datum::TimestampTz(p.created)),
                            (
                                "parameter_types",
                                Datum::Array(ArrayValue::new(DataType::RegType, types).into()),
                            ),
                            ("from_sql", p.from_sql.into()),
                        ]
                    }),
                )
            }
            SessionTable::Cursors => {
                let cursors = self.info.lock().cursors.clone();
                by_name(
                    table,
                    cursors.into_iter().map(|c| {
                        vec![
                            ("name", text(&c.name)),
                            ("statement", text(&c.statement)),
                            ("is_holdable", c.is_holdable.into()),
                            ("is_binary", c.is_binary.into()),
                            ("is_scrollable", c.is_scrollable.into()),
                            ("creation_time", Datum::TimestampTz(c.created)),
                        ]
                    }),
                )
            }
            SessionTable::AccessRules => {
                by_name(table, self.shared.rule_listing.get().map(|all| all.rules()).unwrap_or_default())
            }
            SessionTable::IdentMappings => {
                by_name(table, self.shared.rule_listing.get().map(|all| all.mappings()).unwrap_or_default())
            }
            SessionTable::Settings => self.settings_rows(table),
        }
    }

    async fn sessions_and_jobs(&self) -> Result<Vec<SessionStatus>, SqlError> {
        let mut sessions = self.shared.sessions();
        sessions.extend(self.shared.cluster.other_sessions().await.map_err(sql_error)?);
        sessions.extend(self.shared.job_work());
        Ok(crate::activity::merge_visitors(sessions))
    }

    fn note_waits_for(&self, pids: &[i32]) {
        self.info.lock().waits_for = pids.to_vec();
        JobWaits::note_waits_for(pids);
    }

    fn note_job(&self, job: Option<u64>) {
        self.info.lock().job = job;
    }

    fn closure(&self, impacts: &BTreeMap<ObjectId, Impact>) -> Option<Box<dyn Closure>> {
        Some(Box::new(crate::reliances::closure::ClusterClosure::new(
            self.shared.clone(),
            self.info.lock().pid,
            impacts,
        )))
    }

    async fn signal(&self, session: &SessionStatus, signal: Signal) -> Result<bool, SqlError> {
        self.trail.note_class(Class::Admin);
        self.stay()?;
        if session.node == self.shared.cluster.local_node() {
            return Ok(self.shared.signal(session.id, signal));
        }
        let cluster = &self.shared.cluster;
        cluster.signal_session(session.node, session.id, signal).await.map_err(sql_error)
    }

    async fn receipt_outcome(&self, receipt: &str) -> Result<&'static str, SqlError> {
        crate::receipts::outcome(receipt, &self.shared).await
    }

    async fn slot_changes(
        &self,
        stmt: &Statement,
        read: SlotRead,
    ) -> Result<Vec<meridian_stream::StreamMessage>, SqlError> {
        self.stay()?;
        let reader = crate::replication::plugin::slot_reader(&self.shared, &self.info.lock());
        self.outside_calls.fetch_add(read.consumes.into(), Ordering::Relaxed);
        crate::replication::functions::read_slot(&self.shared, stmt, reader, read).await
    }

    async fn change_slot(
        &self,
        stmt: &Statement,
        name: &str,
        call: meridian_exec::SlotCall<'_>,
    ) -> Result<Option<meridian_types::Timestamp>, SqlError> {
        self.stay()?;
        let confirmed = crate::replication::functions::change_slot(self, stmt, name, call).await?;
        let is_repeatable = matches!(call, meridian_exec::SlotCall::Advance(_));
        self.outside_calls.fetch_add((!is_repeatable).into(), Ordering::Relaxed);
        Ok(confirmed)
    }

    async fn draw_transaction_id(&self, assigns: bool) -> Result<Option<i64>, SqlError> {
        let id = {
            let mut info = self.info.lock();
            if (assigns || info.has_id) && self.shared.transaction_ids.are_dense(&self.database) {
                info.take_id(&self.shared, &self.database);
            }
            info.transaction_id.clone()
        };
        match id {
            Some(id) => id.draw().await,
            None => Ok(None),
        }
    }

    async fn link(&self, request: LinkRequest, memory: &MemoryAccount) -> Result<LinkAnswer, SqlError> {
        self.stay()?;
        self.outside_calls.fetch_add(1, Ordering::Relaxed);
        self.is_in_link.store(true, Ordering::Relaxed);
        let answer = self.links.serve(request, memory).await;
        self.is_in_link.store(false, Ordering::Relaxed);
        answer
    }

    async fn current_snapshot(
        &self,
        catalog: &CatalogSnapshot,
        at: meridian_types::Timestamp,
    ) -> Result<Arc<[i64]>, SqlError> {
        crate::transaction_ids::snapshot::current(self, catalog, at).await
    }

    async fn queue_usage(&self) -> Result<f64, SqlError> {
        let catalog = self.shared.catalog.latest();
        let database = catalog.database(&self.database).map(|d| DescriptorId::new(u64::from(d.id.0)));
        match database {
            Some(database) => self.shared.notifications.usage(database).await.map_err(sql_error),
            None => Ok(0.0),
        }
    }

    fn warn(&self, warning: SqlError) {
        self.notices.warn(warning);
    }

    fn tell(&self, level: Level, message: SqlError) {
        let wanted = severity(level, self.settings.lock().effective());
        if let Some(severity) = wanted {
            self.notices.tell(severity, message);
        }
    }

    fn cluster_table(&self, which: ClusterTable) -> Rows {
        if self.stay().is_err() {
            return Vec::new();
        }
        match which {
            ClusterTable::Settings => {
                let all = self.shared.server.cluster.all().into_iter();
                all.map(|row| row.iter().map(|s| text(s)).collect()).collect()
            }
            ClusterTable::RoleUsage => crate::role_limits::usage_rows(&self.shared),
            ClusterTable::Copies => self.shared.copies_rows(),
            ClusterTable::Conflicts => self.shared.conflicts.rows(),
            _ => Vec::new(),
        }
    }
}
