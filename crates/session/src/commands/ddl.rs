//! Runs a schema change: inside the open transaction, online, or deferred to a job.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::boxed;
use meridian_catalog::{CatalogSnapshot, ColumnId, Draft, Stated, TableId, TableRef};
use meridian_datum::{DataType, Datum, EvalContext, SqlError, SqlState};
use meridian_exec::Statement;
use meridian_plan::ddl::{Ddl, needs_transaction};
use meridian_plan::planned::{CommandTag as Tag, Explain, OutputColumn};
use meridian_plan::role::RoleChange;
use meridian_plan::{ParsedStatement, PlannedStatement, StatementPlan};
use meridian_schema::{BlockChange, DdlOutcome, DdlServices, Scaffolding, Unsplit};
use meridian_services::modes::read_only_violation;
use meridian_services::planted;
use meridian_services::planted::Bug;
use meridian_tuning::shortcut;

use crate::api::{CommandTag, ResultSink, Severity};
use crate::cache::{CachedPlan, Defer};
use crate::client::{Client, Origin};
use crate::commands::control::not_in_block;
use crate::session::Session;
use crate::txn::Txn;
use crate::txn::journal::Call;
use crate::txn::redo::Effect;

shortcut! {
    /// Consecutive CREATE INDEX statements share a scan.
    const MERGED_INDEXES;
}

impl Txn {
    /// `true` if the schema change runs inside this transaction. Otherwise it runs online, in store transactions of its
    /// own.
    pub(crate) fn includes(&self, ddl: &Ddl, catalog: &CatalogSnapshot) -> bool {
        match ddl {
            // These are refused after other statements. Later statements of a pipeline commit separately.
            Ddl::CreateDatabase { .. } | Ddl::DropDatabase { .. } => false,
            _ if planted::has(Bug::ChangeRunsAlone) && !self.attempt.has_run => false,
            // Scaffolds build all of its parts online, and the commit publishes them together.
            _ if ddl.is_made_on_scaffolds()
                && self
                    .attempt
                    .lease
                    .as_ref()
                    .is_some_and(|lease| lease.committed().has(meridian_types::Gate::Migrations4)) =>
            {
                true
            }
            _ if self
                .attempt
                .lease
                .as_ref()
                .is_some_and(|lease| ddl.may_replace_key_index(lease.committed())) =>
            {
                true
            }
            _ => is_never_alone(ddl, catalog) || self.is_explicit() || self.attempt.has_run || self.has_more,
        }
    }

    /// Gives a schema change the transaction's draft and scaffolds.
    fn share_with(&mut self, services: DdlServices, may_wait: bool) -> DdlServices {
        let services = self.guards.share_with(services);
        let lease = self.attempt.lease.as_ref().expect("the catalog is leased");
        let begin = || BlockChange::new(Draft::new(lease.base().clone()).into());
        let scaffolding = Scaffolding {
            block: Some(self.scaffolds.get_or_insert_default().clone()),
            locked: self.guards.locked_tables(),
            guarded: self.guards.tables(),
            may_wait,
            ..services.scaffolding
        };
        let block = Some(self.attempt.changed_catalog.get_or_insert_with(begin).clone());
        DdlServices { planned_on: Some(lease.committed().version()), block, scaffolding, ..services }
    }

    /// Refuses a statement that can't be a part of a larger transaction.
    pub(crate) fn check_alone(&self, statement: &ParsedStatement) -> Result<(), SqlError> {
        let alone = if self.is_block() || self.attempt.has_run { statement.stands_alone() } else { None };
        alone.map_or(Ok(()), |what| Err(not_in_block(what)))
    }
}

/// `true` for a change that runs in the session's transaction even if it is the only statement.
fn is_never_alone(ddl: &Ddl, catalog: &CatalogSnapshot) -> bool {
    match ddl {
        Ddl::CreateTableAs { .. } | Ddl::Refresh { .. } | Ddl::Truncate { .. } => true,
        // Scaffolds build its parts online, and the commit publishes them together.
        Ddl::Several(_) => true,
        Ddl::AlterTable { table, actions } if needs_transaction(table, actions) => true,
        Ddl::AlterTable { actions, .. } if actions.iter().any(|action| action.needs_session(catalog)) => true,
        // It may lock and rewrite its parent.
        Ddl::CreateTable(_) if ddl.possible_root().is_some() => true,
        // These change large objects too, which are rows.
        Ddl::DropOwned { .. } => true,
        // It locks the large objects, of which none may name the role.
        Ddl::Roles(changes) => changes.iter().any(|change| matches!(change, RoleChange::Drop { .. })),
        // It locks the region's rows, of which there must be none.
        Ddl::Regions { dropped: Some(_), .. } => true,
        Ddl::ChangeOwner { from, .. } if !from.is_empty() => true,
        _ => ddl.is_temporary(),
    }
}

impl CachedPlan {
    /// `true` for a statement that is refused in a transaction block, such as one with CONCURRENTLY.
    pub(crate) fn stands_alone(&self) -> bool {
        self.defer.is_some()
            || self.source.as_ref().is_some_and(|(parsed, _)| parsed.stands_alone().is_some())
    }
}

impl Client {
    /// [`Session::ddl_services`] without the session's temporary objects.
    pub(crate) fn ddl_services(&self, txn: &Txn) -> DdlServices {
        let effective = self.settings.effective().into_owned();
        let (statement_job, activate_at) = match &self.origin {
            Origin::Job { job, activate_at } => (Some(job.clone()), *activate_at),
            Origin::Client | Origin::Node | Origin::Runner(_) => (None, None),
        };
        DdlServices {
            kv: self.shared.kv.clone(),
            cluster: self.shared.cluster.clone(),
            catalog: self.shared.catalog.clone(),
            cancel: self.cancel.clone(),
            owner: effective.role.clone(),
            shards_per_table: effective.shards_per_table,
            session: self.view.clone(),
            context: self.context(txn),
            random: self.volatile.seed(self.clock.started).random,
            memory: self.shared.memory_limits(&effective, self.memory.supervisor.account()),
            pace: self.shared.server.cluster.pace(),
            statement_text: "".into(),
            mandate: self.mandate(),
            notices: None,
            claimants: None,
            statement_job,
            activate_at,
            planned_on: None,
            block: None,
            is_last: false,
            lock_timeout: effective.lock_timeout,
            scaffolding: Scaffolding { refuses_locking: effective.refuses_locking, ..Default::default() },
            temporary: None,
        }
    }
}

impl Session {
    /// Collects the node's services and the session's settings for a schema change.
    pub fn ddl_services(&self) -> DdlServices {
        let temporary = self.temporary.as_ref().map(|temporary| temporary.objects.clone());
        DdlServices { temporary, ..self.client.ddl_services(&self.txn) }
    }

    /// Runs a schema change, inside the transaction or online as [`Txn::includes`] decides.
    pub(crate) async fn run_ddl(
        &mut self,
        ddl: &Ddl,
        plan: &CachedPlan,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let planned = &plan.planned;
        let t = &self.txn;
        let name = match &planned.tag {
            Tag::Plain(s) => s,
            _ => "CREATE TABLE AS",
        };
        if t.modes.read_only {
            return Err(read_only_violation(name));
        }
        if matches!(ddl, Ddl::CreateDatabase { .. } | Ddl::DropDatabase { .. })
            && (t.is_block() || t.attempt.has_run)
        {
            return Err(not_in_block(name));
        }
        let is_part = t.includes(ddl, &self.snapshot());
        if matches!(self.client.origin, Origin::Job { .. }) {
            self.ddl_services().check_deferred(ddl, &self.snapshot())?;
        }
        self.client.check_role_exists(&self.snapshot())?;
        self.client.check_settings_of_roles(&self.snapshot(), ddl)?;
        crate::audit::check_role_settings(&self.client, &self.snapshot(), ddl)?;
        // This precedes every method, and every effect: DROP DATABASE ... FORCE ends other sessions.
        self.authorize_ddl(planned)?;
        if let Ddl::DropDatabase { database, force } = ddl {
            self.client.refuse_prepared_in(*database).await?;
            self.client.wait_until_unused(&self.snapshot(), *database, *force).await?;
        }
        if let Ddl::RenameDatabase { database, .. } = ddl {
            self.client.refuse_prepared_in(*database).await?;
            self.client.wait_until_unused(&self.snapshot(), *database, false).await?;
        }
        // Fails if an advisory lock of this session may have passed to another.
        self.client.locks.bound()?;
        Box::pin(self.include_large_objects(ddl, planned)).await?;
        Box::pin(self.include_subscriptions(ddl, planned)).await?;
        let before = self.snapshot();
        let outcome = if is_part {
            self.run_ddl_in_block(ddl, plan, sink).await?
        } else {
            self.txn.release_lease().await;
            let outcome = self.client.run_ddl_online(self.ddl_services(), ddl, plan, sink).await?;
            // The change is committed, so a cancellation has come too late.
            self.client.cancel.forget_cancellation();
            outcome
        };
        self.client.identity.note_made(ddl);
        self.client.send_warnings(sink);
        for notice in &outcome.notices {
            let notice = SqlError::new(SqlState::SUCCESSFUL_COMPLETION, notice.clone());
            self.client.notice(sink, Severity::Notice, &notice);
        }
        for notice in super::lost_order::notices(&before, &self.snapshot(), &self.client.database, ddl) {
            self.client.notice(sink, Severity::Notice, &notice);
        }
        if let Ddl::CreateIndex { more, .. } = ddl {
            // Each merged statement gets its own tag.
            more.iter().for_each(|_| sink.complete(CommandTag::Plain(name)));
        }
        sink.complete(match (ddl, &planned.tag) {
            (Ddl::CreateTableAs { with_data: true, .. }, _) => CommandTag::Select(outcome.rows),
            (_, Tag::Plain(s)) => CommandTag::Plain(s),
            _ => CommandTag::Plain("CREATE TABLE AS"),
        });
        Ok(())
    }

    /// Checks the privileges on what a change evaluates. The binder has checked those on the objects that it changes.
    fn authorize_ddl(&mut self, planned: &PlannedStatement) -> Result<(), SqlError> {
        let (role, catalog) = (self.client.role(), self.snapshot());
        self.client.authorize(&mut self.txn, planned, &role, &catalog)
    }

    /// Merges a CREATE INDEX with those on the same table that follow it directly. One scan then builds all the
    /// indexes, or none. Also returns the number of statements merged into the first.
    pub(crate) fn merge_following_indexes(
        &self,
        plan: CachedPlan,
        following: &[Arc<ParsedStatement>],
    ) -> (CachedPlan, usize) {
        let Some(Ddl::CreateIndex { table, .. }) = index_change(&plan) else { return (plan, 0) };
        if index_change(&plan)
            .is_some_and(|ddl| self.client.has_event_triggers(&self.snapshot(), ddl, "CREATE INDEX"))
        {
            return (plan, 0);
        }
        let mut names = BTreeSet::new();
        let mut more = Vec::new();
        for next in following {
            // A statement with an error or a repeated index name is left to run by itself.
            let Ok(found) = self.plan(next, &[]) else { break };
            let Some(Ddl::CreateIndex { table: same, index, .. }) = index_change(&found) else { break };
            let is_new = names.insert(index.name.clone());
            if same.id != table.id
                || !is_new
                || is_name_of(&plan, &index.name)
                || !MERGED_INDEXES.is_allowed()
            {
                break;
            }
            more.push(found);
        }
        let taken = more.len();
        if taken == 0 { (plan, 0) } else { (plan.with_indexes(&more, &following[..taken]), taken) }
    }

    pub(super) async fn run_ddl_in_block(
        &mut self,
        ddl: &Ddl,
        plan: &CachedPlan,
        sink: &mut dyn ResultSink,
    ) -> Result<DdlOutcome, SqlError> {
        let planned = &plan.planned;
        let t = &self.txn;
        let may_wait = !t.is_explicit() && !t.attempt.has_run;
        if may_wait {
            // This transaction holds no locks yet, so waiting cannot deadlock.
            self.ddl_services().wait_for(ddl).await?;
        }
        if ddl.is_temporary() {
            self.begin_temporary();
        }
        let params = self.txn.open_mut().map(|t| std::mem::take(&mut t.calls.params));
        let mut statement = self.statement(planned, params.unwrap_or_default())?;
        self.validate_unlocked_reads().await?;
        let services = self.ddl_services();
        let t = &mut self.txn;
        if !ddl.is_temporary() {
            statement.txn.take_precedence();
            t.attempt.change_timeout =
                t.attempt.change_timeout.into_iter().chain(services.lock_timeout).min();
        }
        // The guards come first, because triggers and functions of the change itself may read rows.
        let tables =
            if plan.stands_alone() { BTreeSet::new() } else { planned.guarded_tables(&statement.catalog) };
        self.client.view.write_locks.note_guarded(tables.iter().map(|id| (*id).into()));
        if let Some(txn) = t.guard(tables, &services, &self.client.view.notices) {
            let observer = statement.eval.observer.clone();
            statement = statement.observed(txn, observer);
        }
        let guarded = t.guards.current();
        if let (true, Some(lease)) = (ddl.is_temporary(), &mut t.attempt.lease) {
            // PREPARE TRANSACTION refuses a transaction that has used a temporary object.
            lease.note_used(&[meridian_catalog::SchemaId::TEMPORARY.into()]);
        }
        if !matches!(ddl, Ddl::Truncate { .. }) {
            t.effects.add(Effect::Command);
        }
        t.guards.refuse_locks(services.scaffolding.refuses_locking);
        let committed = t.attempt.lease.as_ref().expect("the catalog is leased").committed().clone();
        let is_last = !t.is_explicit() && !t.has_more && !t.calls.is_nested();
        let (notices, mut progress) = tokio::sync::mpsc::unbounded_channel();
        let sends_notices = self.client.settings.effective().sends_notices;
        let (statement_text, notices) = (plan.text(), Some(notices));
        let services = DdlServices { statement_text, is_last, notices, ..t.share_with(services, may_wait) };
        let mut change = services.run_in_transaction(ddl, &statement, &committed);
        let begun = tokio::time::Instant::now();
        let outcome = loop {
            let next = std::pin::pin!(async {
                tokio::select! {
                    biased;
                    outcome = &mut change => Ok(outcome),
                    Some(text) = progress.recv() => Err(text),
                }
            });
            match self.serve(next).await {
                Ok(outcome) => break outcome,
                Err(text) => send_progress(text, sends_notices, sink).await,
            }
        };
        while let Ok(text) = progress.try_recv() {
            send_progress(text, sends_notices, sink).await;
        }
        let outcome = outcome?;
        if let Some(guarded) = guarded {
            statement.wait(guarded.lock_tables_read()).await?;
        }
        if !outcome.guarded.is_empty() {
            Box::pin(guard_tables(self, outcome.guarded.clone())).await?;
        }
        // It may have waited for rows.
        services.check_client_since(begun)?;
        if let (true, Some(temporary)) = (ddl.is_temporary(), &mut self.temporary) {
            temporary.note_change();
        }
        let t = &mut self.txn;
        // A table created in an explicit block starts with one shard.
        if !t.is_explicit() {
            t.attempt.new_tables.extend(outcome.made.clone().map(Unsplit::Table));
        }
        t.attempt.new_tables.extend(outcome.split_points.iter().cloned().map(Unsplit::At));
        Ok(outcome)
    }

    /// The lines of EXPLAIN for a schema change. In a transaction they depend on the statements before.
    pub(crate) async fn explain_ddl(
        &mut self,
        ddl: &Ddl,
        explain: &Explain,
        statement: &Statement,
    ) -> Result<Vec<String>, SqlError> {
        let services = self.ddl_services();
        let t = &mut self.txn;
        if t.modes.read_only
            || ddl.is_temporary()
            || !(t.is_block() || is_never_alone(ddl, &statement.catalog))
        {
            return Ok(explain.lines.clone());
        }
        let committed = t.attempt.lease.as_ref().expect("the catalog is leased").committed().clone();
        let services = t.share_with(services, false);
        let reasons =
            self.serve(std::pin::pin!(services.locking_reasons(ddl, statement, &committed))).await?;
        Ok(match reasons.is_empty() {
            true => explain.lines.clone(),
            false => meridian_plan::explain_locking(ddl, explain.form, &statement.catalog, &reasons),
        })
    }

    /// ANALYZE of the named tables, or of all. It reads committed rows, so a table that this transaction has created or
    /// altered is left to the background.
    pub(crate) async fn analyze_tables(
        &mut self,
        named: &[TableRef],
        columns: &[(TableId, Vec<ColumnId>)],
    ) -> Result<(), SqlError> {
        let (own, shared) = (self.snapshot(), self.client.shared.catalog.latest());
        let shared = shared.without_scaffolds().unwrap_or(shared);
        let is_committed =
            |table: &&TableRef| shared.table(table.id).is_some_and(|t| t.version >= table.version);
        let all: Vec<&TableRef> =
            if named.is_empty() { own.tables().collect() } else { named.iter().collect() };
        let mut complete = Vec::new();
        for table in all {
            if self.txn.has_draft() || !is_committed(&table) {
                self.client.shared.written.ask(table.id);
            } else if columns.iter().all(|(id, _)| *id != table.id) {
                complete.push(table.id);
            }
        }
        let now: Vec<TableRef> = named.iter().filter(is_committed).cloned().collect();
        if named.is_empty() || !now.is_empty() {
            self.ddl_services().analyze(&self.client.database, &now, columns).await?;
            let after = self.client.shared.catalog.latest();
            for id in complete {
                let [before, after] =
                    [&shared, &after].map(|at| at.statistics(id).map_or(0, |known| known.rows as u64));
                self.client.shared.written.deduct(id, before.abs_diff(after));
            }
            self.client.shared.note_upkeep_of(&self.client.database, &now, meridian_kv_api::Upkeep::Analyze);
            let analyzed: Vec<&TableRef> =
                if named.is_empty() { own.tables().collect() } else { now.iter().collect() };
            self.client
                .shared
                .learner
                .note(&self.client.shared.catalog.latest(), analyzed.into_iter().map(|table| table.id));
        }
        Ok(())
    }

    /// Stores the statistics that a transaction has restored. It has committed, so a failure is only a warning.
    #[boxed]
    pub(crate) async fn store_statistics(&mut self, stated: Vec<(TableId, Arc<Stated>)>) {
        let services = self.ddl_services();
        if let Err(error) = services.state_statistics(stated).await {
            let warning = SqlError::new(SqlState::WARNING, "the restored statistics were not stored");
            self.client.view.notices.warn(warning.with_detail(error.message.to_string()));
        }
    }

    /// Splits newly created and truncated tables. A failure is only logged, since the table works unsplit.
    #[boxed]
    pub(crate) async fn split_new_tables(&mut self, made: Vec<Unsplit>) {
        let services = self.ddl_services();
        for table in made {
            if let Err(error) = services.split(table).await {
                tracing::warn!(%error, "a new or truncated table was not split");
            }
        }
    }
}

impl Client {
    /// Decides whether the statement is deferred to a job. If so, its result becomes the job's id.
    pub(crate) fn defer(
        &self,
        txn: &Txn,
        parsed: &ParsedStatement,
        planned: &mut PlannedStatement,
        eval: &EvalContext,
    ) -> Result<Option<Defer>, SqlError> {
        let scheduled = parsed.scheduled(eval)?;
        let mode = self.settings.effective().defers_schema_changes;
        let defer = match (scheduled, &planned.plan) {
            (Some((at, statement)), StatementPlan::Ddl(ddl)) => match **ddl {
                Ddl::CreateTableAs { .. } | Ddl::Refresh { .. } | Ddl::Truncate { .. } => {
                    return Err(SqlError::unsupported("AT TIMESTAMP with a statement that changes rows"));
                }
                Ddl::Regions { dropped: Some(_), .. } => {
                    return Err(SqlError::unsupported("AT TIMESTAMP with DROP REGION"));
                }
                _ => Some(Defer { statement, at: Some(at) }),
            },
            (Some(_), _) => return Err(SqlError::unsupported("AT TIMESTAMP with this statement")),
            (None, StatementPlan::Ddl(ddl)) if mode => {
                let is_long =
                    matches!(**ddl, Ddl::AlterTable { .. } | Ddl::CreateIndex { .. } | Ddl::DropIndex { .. });
                let is_in_block = txn.is_explicit();
                (is_long && !is_in_block).then(|| Defer { statement: parsed.text.clone(), at: None })
            }
            (None, _) => None,
        };
        if defer.is_some() {
            // The job plans the text again in a session of its own, where a name could find a permanent namesake.
            if matches!(&planned.plan, StatementPlan::Ddl(ddl) if ddl.is_temporary())
                || planned.uses.iter().any(|id| id.is_temporary())
            {
                return Err(SqlError::unsupported(
                    "a scheduled or asynchronous change with a temporary object",
                )
                .with_hint("Run it without AT TIMESTAMP, and with schema_change_mode = 'sync'."));
            }
            let id = OutputColumn::new("job_id", DataType::Int8);
            planned.columns = Some([id].into());
        }
        Ok(defer)
    }

    /// Creates the job of a deferred schema change, and sends its id.
    pub(crate) async fn defer_ddl(
        &mut self,
        services: DdlServices,
        txn: &Txn,
        defer: &Defer,
        call: &Call,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let plan = &call.plan;
        let (&Tag::Plain(name), StatementPlan::Ddl(ddl)) = (&plan.planned.tag, &plan.planned.plan) else {
            return Err(SqlError::internal("schema changes have plain tags"));
        };
        if txn.modes.read_only {
            return Err(read_only_violation(name));
        }
        // The job is committed at once, so no rollback of other statements could take it back.
        if txn.is_explicit() || txn.attempt.has_run || (txn.is_implicit_block && txn.has_more) {
            return Err(not_in_block("a schema change that becomes a job"));
        }
        let statement_text = defer.statement.clone();
        let services = DdlServices { statement_text, ..services };
        let id = services.defer(ddl, defer.at).await?;
        call.send([vec![Datum::Int(id.get() as i64)]], &self.eval_context(txn), sink)?;
        self.complete(sink, CommandTag::Plain(name));
        Ok(())
    }

    /// Runs a schema change online, and sends its progress as notices.
    async fn run_ddl_online(
        &mut self,
        services: DdlServices,
        ddl: &Ddl,
        plan: &CachedPlan,
        sink: &mut dyn ResultSink,
    ) -> Result<DdlOutcome, SqlError> {
        let (notices, mut progress) = tokio::sync::mpsc::unbounded_channel();
        let sends_notices = self.settings.effective().sends_notices;
        let (claimants, mut claiming) = tokio::sync::mpsc::unbounded_channel();
        let (statement_text, planned_on) = (plan.text(), Some(plan.catalog_version()));
        let (notices, claimants) = (Some(notices), Some(claimants));
        let services = DdlServices { statement_text, planned_on, notices, claimants, ..services };
        let change = services.run(ddl, &plan.planned);
        tokio::pin!(change);
        loop {
            tokio::select! {
                biased;
                outcome = &mut change => return outcome,
                Some(txn) = claiming.recv() => self.info.lock().txn = Some(txn),
                Some(text) = progress.recv() => send_progress(text, sends_notices, sink).await,
            }
        }
    }
}

impl Txn {
    /// Releases the schema lease and the store's transaction, and keeps the settings. An online change waits for all
    /// transactions on the old catalog, so it would wait for its own.
    pub(crate) async fn release_lease(&mut self) {
        assert!(!self.attempt.has_run, "a transaction that has done something has the change as its part");
        self.attempt.lease = None;
        // An earlier attempt may have run the statement as a part of the transaction.
        self.undo_scaffolds().await;
        self.attempt.changed_catalog = None;
        if let Some(kv) = self.attempt.kv.take() {
            kv.rollback().await;
        }
    }
}

async fn send_progress(text: String, is_wanted: bool, sink: &mut dyn ResultSink) {
    if is_wanted {
        sink.progress(&SqlError::new(SqlState::SUCCESSFUL_COMPLETION, text)).await;
    }
}

/// Guards tables of an open block that a statement's plan does not name as those of a schema change.
pub(crate) async fn guard_tables(session: &mut Session, tables: BTreeSet<TableId>) -> Result<(), SqlError> {
    if session.txn.open().is_none_or(|t| !t.is_block() || t.modes.read_only) {
        return Ok(());
    }
    let statement =
        session.statement(&Arc::new(meridian_services::unattended::write_placeholder()), Vec::new())?;
    session.validate_unlocked_reads().await?;
    let (services, t) = (session.ddl_services(), &mut session.txn);
    session.client.view.write_locks.note_guarded(tables.iter().map(|id| (*id).into()));
    t.guard(tables, &services, &session.client.view.notices);
    match t.guards.current() {
        Some(guarded) => statement.wait(guarded.lock_tables_read()).await,
        None => Ok(()),
    }
}

/// The plan's schema change, unless it is deferred or has notices. Those are never merged.
fn index_change(plan: &CachedPlan) -> Option<&Ddl> {
    match &plan.planned.plan {
        StatementPlan::Ddl(ddl) if plan.defer.is_none() && plan.planned.notices.is_empty() => Some(ddl),
        _ => None,
    }
}

fn is_name_of(plan: &CachedPlan, name: &str) -> bool {
    matches!(index_change(plan), Some(Ddl::CreateIndex { index, .. }) if index.name == name)
}
