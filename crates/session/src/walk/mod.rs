//! Partitioned DML: an UPDATE or DELETE as a job that walks the primary key in short transactions
//! (docs/decisions/0119).
//!
//! This file turns a client's statement into a job. `meridian_background` chooses its batches, and `batches` runs
//! them. `meridian_schema::Walks` starts and ends the job.

pub(crate) mod batches;

use std::fmt::Write as _;
use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_catalog::{
    CatalogSnapshot, Hold, Holds, Job, JobWork, Part, TableDesc, TableId, WalkParameter, WalkPlan,
};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState, write_binary};
use meridian_plan::PlannedStatement;
use meridian_plan::batched::refused;
use meridian_plan::needs::Need;
use meridian_plan::planned::CommandTag;
use meridian_schema::DdlServices;
use meridian_services::modes::read_only_violation;
use meridian_types::Gate;

use crate::api::{ResultSink, Severity};
use crate::cache::CachedPlan;
use crate::client::Client;
use crate::commands::control::not_in_block;
use crate::run::answer::command_tag;
use crate::session::Session;
use crate::txn::Txn;

/// Settings that the batches take from the client, besides those of every job.
const OF_BATCHES: [&str; 4] =
    ["application_name", "session_replication_role", "statement_memory_limit", "temp_file_limit"];

/// `true` if the statement runs as partitioned DML. A routine's statements never do, and a temporary table has no other
/// writers to make room for.
pub(crate) fn applies(client: &Client, txn: &Txn, plan: &CachedPlan) -> bool {
    matches!(plan.planned.tag, CommandTag::Update | CommandTag::Delete)
        && client.settings.effective().partitions_dml
        && txn.open().is_some_and(|t| !t.calls.is_nested())
        && !plan.planned.changed_table().is_some_and(|table| table.id.is_temporary())
}

/// Runs a client's statement as a job, and waits for its end.
pub(crate) fn run<'a>(
    session: &'a mut Session,
    plan: &'a CachedPlan,
    params: Vec<Datum>,
    sink: &'a mut dyn ResultSink,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let runner = session.client.factory.runner()?;
        let job = submit(session, plan, &params).await?;
        let (id, factory) = (job.id, session.client.factory.clone());
        let task = tokio::spawn(runner.walk(factory, job));
        session.client.send_warnings(sink);
        let (notices, mut progress) = tokio::sync::mpsc::unbounded_channel();
        let services = DdlServices { notices: Some(notices), ..session.ddl_services() };
        let walks = services.walks();
        let mut ended = walks.follow(id, task);
        let rows = loop {
            tokio::select! {
                biased;
                rows = &mut ended => break rows,
                Some(text) = progress.recv() => {
                    session.client.notice(sink, Severity::Notice, &SqlError::new(SqlState::SUCCESSFUL_COMPLETION, text));
                    // The job continues if the client has disconnected.
                    let _ = sink.flush().await;
                }
            }
        };
        // The session's receipt covers the batches, also those of a job that has failed.
        if let Ok(now) = session.client.shared.kv.now() {
            session.client.info.lock().causes.note(session.client.shared.kv.site().view, now.latest());
        }
        session.client.complete(sink, command_tag(&plan.planned.tag, 0, rows?));
        Ok(())
    })
}

/// Checks the statement, ends the session's implicit transaction, and stores the job.
pub(crate) async fn submit(session: &mut Session, plan: &CachedPlan, params: &[Datum]) -> Result<Job> {
    session.client.adopt_read_only(&mut session.txn);
    let t = &session.txn;
    if t.is_explicit() || t.attempt.has_run || (t.is_implicit_block && t.has_more) {
        return Err(not_in_block("partitioned DML")
            .with_hint("Send the statement alone, or SET autocommit_dml_mode = 'transactional'."));
    }
    if t.modes.read_only {
        return Err(read_only_violation(if plan.planned.tag == CommandTag::Update {
            "UPDATE"
        } else {
            "DELETE"
        }));
    }
    let (role, catalog) = (session.client.role(), session.snapshot());
    if !catalog.has(Gate::Migrations4) {
        return Err(SqlError::unsupported("partitioned DML below cluster version 4")
            .with_hint("Upgrade all nodes, then run SET CLUSTER SETTING version = 4."));
    }
    let (parsed, _) = plan.source.as_ref().ok_or_else(|| refused("this statement"))?;
    // The job plans the text again, under the present settings.
    if !plan.keeps_literals_under(&session.client.settings.effective().profile) {
        return Err(refused("a statement that was prepared under another DateStyle or TimeZone"));
    }
    let types = &plan.planned.param_types;
    let planned = session.plan(&Arc::new(parsed.in_batches()?), types)?.planned;
    session.client.authorize(&mut session.txn, &planned, &role, &catalog)?;
    if planned.uses.iter().any(|id| id.is_temporary()) {
        return Err(refused("a temporary object"));
    }
    let (write, _) = planned.batched_write().ok_or_else(|| refused("this statement"))?;
    let tables = catalog.written_tables(&write.table, write.routing.is_some());
    let lock_timeout = session.client.settings.effective().lock_timeout.unwrap_or_default();
    let walk = WalkPlan {
        parameters: types
            .iter()
            .zip(params)
            .map(|(ty, value)| parameter(&catalog, ty, value))
            .collect::<Result<_>>()?,
        signature: signature(&planned, &catalog),
        storages: tables.iter().map(|table| (table.id.0, table.storage.0)).collect(),
        lock_timeout: lock_timeout.as_millis() as u64,
    };
    let mut services = DdlServices { statement_text: parsed.text.clone(), ..session.ddl_services() };
    for name in OF_BATCHES {
        let (name, value) = session.client.settings.lock().show(name)?;
        services.mandate.settings.insert(name, value.to_string());
    }
    services.mandate.settings.extend(session.client.settings.lock().client_for_job());
    if let Some(other) = services.walks().equal(write.table.id, &walk).await? {
        let refuses = &*session.client.settings.lock().show("partitioned_dml_duplicates")?.1 == "refuse";
        let state = if refuses { SqlState::OBJECT_IN_USE } else { SqlState::WARNING };
        let duplicate = SqlError::new(state, format!("job {other} is running the same statement")).with_hint(
            "A job goes on when its client is lost, and each job changes every row. See meridian.jobs.",
        );
        if refuses {
            return Err(duplicate);
        }
        session.client.view.notices.warn(duplicate);
    }
    let holds = holds_of(&planned, &write.table, tables.iter().map(|table| table.id), &catalog);
    if session.client.origin.runner().is_none() {
        services.walks().await_holds(&holds).await?;
    }
    // From here on no retry may repeat the statement, so it is no part of any transaction.
    session.commit().await?;
    let parent = session.client.origin.runner();
    let work =
        JobWork::PartitionedDml { is_expiry: parent.is_some_and(|parent| parent.job().table.is_some()) };
    services.walks().create(&write.table, work, &walk, &holds, parent).await
}

/// What the batches rely on: the names in the statement, and the storages of the tables that it walks.
fn holds_of(
    planned: &PlannedStatement,
    table: &TableDesc,
    walked: impl Iterator<Item = TableId>,
    catalog: &CatalogSnapshot,
) -> Holds {
    let mut holds: Holds = walked.map(Hold::Walks).collect();
    holds.extend([Hold::Uses(table.id.into(), Part::Whole)]);
    for need in planned.needs.all() {
        let Need::Rows(access) = need else { continue };
        // Each batch reads the tables of its subqueries, views and policies again.
        if catalog.table(TableId(access.object.0)).is_some() {
            let columns = access.select.iter().chain(&access.update).flatten().map(|id| Part::Column(*id));
            holds.extend(columns.chain([Part::Whole]).map(|part| Hold::Uses(access.object, part)));
        }
    }
    holds.use_objects(planned.uses.iter().copied(), catalog);
    holds
}

fn parameter_type(catalog: &CatalogSnapshot, oid: u32) -> Result<DataType> {
    DataType::from_oid(oid, -1).or_else(|| catalog.user_type(oid)).ok_or_else(|| {
        SqlError::new(SqlState::UNDEFINED_OBJECT, format!("type with OID {oid} does not exist"))
    })
}

fn parameter(catalog: &CatalogSnapshot, ty: &DataType, value: &Datum) -> Result<WalkParameter> {
    parameter_type(catalog, ty.oid()).map_err(|_| refused(format_args!("a parameter of type {ty}")))?;
    let encoded = (!value.is_null()).then(|| {
        let mut bytes = Vec::new();
        write_binary(value, &ty.base(), &mut bytes);
        bytes
    });
    Ok(WalkParameter { oid: ty.oid(), value: encoded })
}

/// The objects and columns that the statement's names stand for. A job stops if its text comes to mean others.
fn signature(planned: &PlannedStatement, catalog: &CatalogSnapshot) -> String {
    let mut text = String::new();
    let target = planned.changed_table().map(|table| table.id);
    for need in planned.needs.all() {
        let Need::Rows(access) = need else { continue };
        let Some(table) = catalog.table(TableId(access.object.0)).filter(|t| Some(t.id) == target) else {
            continue;
        };
        write!(text, "{}", table.id.0).expect("a string takes any text");
        for (verb, ids) in [("reads", &access.select), ("writes", &access.update)] {
            for column in table.columns.iter().filter(|c| ids.iter().flatten().any(|id| *id == c.id)) {
                write!(text, " {verb} {} {} {}", column.id.0, column.ty.oid(), column.name)
                    .expect("a string takes any text");
            }
        }
    }
    text
}
