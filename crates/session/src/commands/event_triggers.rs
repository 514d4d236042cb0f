//! Calls event triggers around a schema change, and at a login.
//!
//! A trigger may refuse a change that has been made, so the change and its triggers are one transaction. Changes that
//! have to run online (CREATE INDEX CONCURRENTLY, jobs) commit between the triggers before them and those after them.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_catalog::{CatalogSnapshot, DdlEvent, EventTriggerDesc, IndexId, Object, TableId};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::routine::grown;
use meridian_exec::{Firing, SessionView};
use meridian_plan::StatementPlan;
use meridian_plan::ddl::Ddl;
use meridian_plan::ddl::events::{Made, of_large_objects, reindexed};
use meridian_plan::planned::CommandTag as Tag;
use meridian_plan::routine::Routine;
use meridian_plan::session::LargeObjectChange;

use crate::api::ResultSink;
use crate::cache::CachedPlan;
use crate::client::{Client, Origin};
use crate::commands::routines::Answer;
use crate::session::Session;
use crate::txn::Txn;
use crate::txn::journal::Request;
use crate::txn::redo::Effect;

/// How deep triggers may lie in each other, each with a schema change of its own.
const DEPTH_MAX: u32 = 32;

/// `true` if a command with this tag calls the trigger in this session.
fn fires(client: &Client, trigger: &EventTriggerDesc, tag: &str) -> bool {
    let effective = client.settings.effective().into_owned();
    // REINDEX calls triggers since PostgreSQL 17. Under 15 it calls only those that name it.
    let is_known = tag != "REINDEX" || effective.rights_version.is_18() || !trigger.tags.is_empty();
    effective.fires_event_triggers && is_known && trigger.fires(tag, client.view.is_replica())
}

/// Calls the login triggers of a client's new session, in a transaction of their own.
///
/// # Errors
/// Those of a trigger. The caller must end the session then.
pub fn fire_login_triggers<'a>(
    session: &'a mut Session,
    sink: &'a mut dyn ResultSink,
) -> BoxFuture<'a, Result<(), SqlError>> {
    Box::pin(async move {
        let catalog = session.snapshot();
        let is_called = catalog
            .event_triggers(&session.client.database)
            .any(|t| t.event == DdlEvent::Login && fires(&session.client, t, "LOGIN"));
        if !is_called {
            return Ok(());
        }
        // Notices may overtake the buffer, but must follow AuthenticationOk.
        sink.flush().await.map_err(|e| SqlError::new(SqlState::CONNECTION_FAILURE, e.to_string()))?;
        session.client.begin_statement("".into());
        session.client.open_txn(&mut session.txn, &session.temporary, &session.portals);
        let done = session.submit(Request::Login, sink).await.map(drop);
        if let Err(error) = &done {
            crate::audit::fail(session, error);
            session.fail().await;
        }
        session.client.view.trail.written().await;
        // The greeting reports all settings, with those that a trigger has set.
        session.client.settings.lock().changed_reports();
        session.note_idle();
        done
    })
}

/// Calls the login triggers in the transaction that was opened for them, and commits. Makes one attempt.
pub(crate) fn try_login<'a>(
    session: &'a mut Session,
    sink: &'a mut dyn ResultSink,
) -> BoxFuture<'a, Result<(), SqlError>> {
    Box::pin(async move {
        let attempt = async {
            session.lease().await?;
            session.fire(Firing::new(DdlEvent::Login, "LOGIN", 0), &mut *sink).await?;
            Box::pin(session.commit()).await
        };
        let done = meridian_exec::contained(attempt).await;
        session.client.send_warnings(sink);
        done
    })
}

/// Runs a REINDEX of these indexes between its triggers.
pub(crate) async fn around_reindex(
    session: &mut Session,
    indexes: &[(TableId, IndexId)],
    plan: &CachedPlan,
    sink: &mut dyn ResultSink,
) -> Result<(), SqlError> {
    let catalog = session.snapshot();
    let is_called = catalog
        .event_triggers(&session.client.database)
        .any(|t| matches!(t.event, DdlEvent::Start | DdlEvent::End) && fires(&session.client, t, "REINDEX"));
    session.lease().await?;
    if !is_called {
        return super::reindex::rebuild(session, indexes, plan, sink).await;
    }
    let depth = session.txn.next_event_depth()?;
    session.fire(Firing::new(DdlEvent::Start, "REINDEX", depth), sink).await?;
    let commands = reindexed(&session.snapshot(), indexes);
    super::reindex::rebuild(session, indexes, plan, sink).await?;
    session.fire(Firing { commands, ..Firing::new(DdlEvent::End, "REINDEX", depth) }, sink).await
}

/// Runs ALTER, COMMENT, GRANT or REVOKE on large objects between its triggers.
pub(crate) async fn around_large_objects(
    session: &mut Session,
    (oids, change, tag): (&[u32], &LargeObjectChange, &'static str),
    sink: &mut dyn ResultSink,
) -> Result<(), SqlError> {
    let catalog = session.snapshot();
    let is_called = catalog
        .event_triggers(&session.client.database)
        .any(|t| matches!(t.event, DdlEvent::Start | DdlEvent::End) && fires(&session.client, t, tag));
    if !is_called || session.txn.modes.read_only {
        return session.alter_large_objects(oids, change, tag).await;
    }
    session.lease().await?;
    let depth = session.txn.next_event_depth()?;
    session.fire(Firing::new(DdlEvent::Start, tag, depth), sink).await?;
    session.alter_large_objects(oids, change, tag).await?;
    let commands = of_large_objects(tag, oids);
    session.fire(Firing { commands, ..Firing::new(DdlEvent::End, tag, depth) }, sink).await
}

impl Session {
    /// Runs a schema change with its event triggers.
    pub(crate) async fn run_ddl_with_triggers(
        &mut self,
        ddl: &Ddl,
        plan: &Arc<CachedPlan>,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let tag = match (ddl, &plan.planned.tag) {
            (Ddl::CreateTableAs { .. }, Tag::Plain(tag @ ("CREATE MATERIALIZED VIEW" | "SELECT INTO"))) => {
                *tag
            }
            (Ddl::CreateTableAs { .. }, _) => "CREATE TABLE AS",
            (_, Tag::Plain(tag)) => *tag,
            _ => "",
        };
        if self.txn.modes.read_only || !self.client.has_event_triggers(&self.snapshot(), ddl, tag) {
            return Box::pin(self.run_ddl(ddl, plan, sink)).await;
        }
        let has_more = self.txn.has_more;
        let done = grown(Box::pin(self.run_between_triggers(tag, plan, sink))).await;
        if let Some(t) = self.txn.open_mut() {
            t.has_more = has_more;
        }
        done
    }

    async fn run_between_triggers(
        &mut self,
        tag: &'static str,
        plan: &Arc<CachedPlan>,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let is_online = matches!(self.client.origin, Origin::Job { .. })
            // Dropping an index reads no row, so it can wait in the transaction for the triggers' consent.
            || (plan.stands_alone() && !matches!(change_of(plan)?, Ddl::DropIndex { .. }));
        let is_online = is_online && !self.txn.attempt.has_run;
        self.txn.has_more = !is_online;
        let depth = self.txn.next_event_depth()?;
        let firing = |event| Firing::new(event, tag, depth);
        // Schema changes of the triggers have parameters of their own.
        let params = std::mem::take(&mut self.txn.calls.params);
        self.fire(firing(DdlEvent::Start), sink).await?;
        for rewrite in change_of(plan)?.rewritten() {
            self.fire(Firing { rewrite: Some(rewrite), ..firing(DdlEvent::Rewrite) }, sink).await?;
        }
        if is_online && self.txn.attempt.has_run {
            self.commit_and_go_on().await?;
        }
        self.txn.calls.params = params;
        // The triggers may have changed what the statement names.
        let plan = self.refresh(plan)?;
        let (ddl, before) = (change_of(&plan)?, self.snapshot());
        // The client gets the command's tag only if the remaining triggers agree.
        let mut answer = Answer::new(sink);
        Box::pin(self.run_ddl(ddl, &plan, &mut answer)).await?;
        let completion = answer.tag;
        if is_online {
            self.commit_and_go_on().await?;
        }
        let after = self.snapshot();
        let made = Made { ddl, tag, before: &before, after: &after };
        let (commands, dropped) = (made.commands(), made.dropped());
        if !dropped.is_empty() {
            self.fire(Firing { commands: commands.clone(), dropped, ..firing(DdlEvent::Drop) }, sink).await?;
        }
        self.fire(Firing { commands, ..firing(DdlEvent::End) }, sink).await?;
        if let Some(tag) = completion {
            self.client.complete(sink, tag);
        }
        Ok(())
    }

    /// Continues the statement in a new transaction. From here on it is not retried.
    async fn commit_and_go_on(&mut self) -> Result<(), SqlError> {
        Box::pin(self.commit()).await?;
        self.client.open_txn(&mut self.txn, &self.temporary, &self.portals);
        self.txn.effects.add(Effect::Commit);
        self.lease().await
    }

    /// Calls the triggers of an event in the order of their names.
    async fn fire(&mut self, firing: Firing, sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        let catalog = self.snapshot();
        let mut triggers: Vec<_> = catalog.event_triggers(&self.client.database).collect();
        triggers.retain(|t| t.event == firing.event && fires(&self.client, t, firing.tag));
        triggers.sort_by(|a, b| a.head.name.cmp(&b.head.name));
        let (deferred, firing) = (self.txn.attempt.deferred.clone(), Arc::new(firing));
        let outer = deferred.firing();
        for trigger in triggers {
            let Some(Object::Routine(function)) = catalog.object(trigger.function) else {
                return Err(SqlError::internal("the function of an event trigger is gone"));
            };
            let routine = Arc::new(Routine::new(function.clone(), None));
            deferred.set_firing(Some(firing.clone()));
            let done = grown(Box::pin(self.run_procedure(&routine, &[], Vec::new(), sink))).await;
            deferred.set_firing(outer.clone());
            done?;
        }
        Ok(())
    }
}

impl Client {
    /// `true` if the change may call a trigger.
    pub(crate) fn has_event_triggers(&self, catalog: &Arc<CatalogSnapshot>, ddl: &Ddl, tag: &str) -> bool {
        let may_occur = |event| match event {
            DdlEvent::Start | DdlEvent::End => true,
            DdlEvent::Rewrite => !ddl.rewritten().is_empty(),
            DdlEvent::Drop => tag.starts_with("DROP") || tag.starts_with("ALTER"),
            DdlEvent::Login => false,
        };
        catalog.event_triggers(&self.database).any(|t| may_occur(t.event) && fires(self, t, tag))
            && ddl.calls_event_triggers(tag, catalog)
    }
}

impl Txn {
    fn next_event_depth(&self) -> Result<u32, SqlError> {
        let depth = self.attempt.deferred.firing().map_or(0, |outer| outer.depth + 1);
        if depth > DEPTH_MAX {
            return Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
                .with_hint(format!("Event triggers may call each other {DEPTH_MAX} deep.")));
        }
        Ok(depth)
    }
}

fn change_of(plan: &CachedPlan) -> Result<&Ddl, SqlError> {
    match &plan.planned.plan {
        StatementPlan::Ddl(ddl) => Ok(ddl),
        _ => Err(SqlError::internal("event triggers are called for schema changes")),
    }
}
