//! CREATE EXTENSION and DROP EXTENSION of pg_cron: each runs a script in the statement's transaction.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_catalog::PG_CRON;
use meridian_datum::{Result, SqlError};
use meridian_plan::StatementPlan;
use meridian_plan::ddl::Ddl;
use meridian_plan::session::SessionStatement;

use crate::api::ResultSink;
use crate::cache::CachedPlan;
use crate::routines::Answer;
use crate::session::Session;

const CREATE: &str = include_str!("pg_cron.sql");

/// Without CASCADE, so that an object of a user that depends on the extension refuses the statement.
const DROP: &str = "DO $$ BEGIN
    DROP VIEW cron.writable_jobs, cron.own_jobs, cron.job_ids;
    DROP FUNCTION cron.schedule(text, text), cron.schedule(text, text, text), cron.schedule_in_database,
        cron.alter_job, cron.unschedule(bigint), cron.unschedule(text), cron.store_job, cron.database_name;
    DROP TABLE cron.job, cron.job_run_details;
    DROP SEQUENCE cron.jobid_seq, cron.runid_seq;
    DROP SCHEMA cron;
END $$";

/// `true` if the change creates or drops pg_cron.
pub(crate) fn is_concerned(session: &Session, ddl: &Ddl) -> bool {
    let Ddl::Extensions { database, extensions } = ddl else { return false };
    let catalog = session.snapshot();
    let before = catalog.database_by_id(*database).is_some_and(|d| d.notes.extensions.contains_key(PG_CRON));
    before != extensions.contains_key(PG_CRON)
}

/// Runs such a change. The script runs while the database lacks the extension, which protects its objects.
pub(crate) fn change<'a>(
    session: &'a mut Session,
    ddl: &'a Ddl,
    plan: &'a Arc<CachedPlan>,
    sink: &'a mut dyn ResultSink,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let creates = matches!(ddl, Ddl::Extensions { extensions, .. } if extensions.contains_key(PG_CRON));
        let t = session.transaction.as_mut().expect("every statement runs in a transaction of the session");
        let has_more = std::mem::replace(&mut t.has_more, true);
        let mut answer = Answer::new(sink);
        let changed = async {
            if creates {
                run_script(session, CREATE, &mut answer).await?;
            }
            Box::pin(session.run_ddl_with_triggers(ddl, plan, &mut answer)).await?;
            let tag = answer.tag;
            if !creates {
                run_script(session, DROP, &mut answer).await?;
            }
            Ok::<_, SqlError>(tag)
        };
        let tag = changed.await;
        session.transaction.iter_mut().for_each(|t| t.has_more = has_more);
        tag?.into_iter().for_each(|tag| session.complete(sink, tag));
        Ok(())
    })
}

async fn run_script(session: &mut Session, script: &str, sink: &mut dyn ResultSink) -> Result<()> {
    let parsed = meridian_plan::parse(script)?.pop().expect("a script is one DO");
    let planned = session.plan(&Arc::new(parsed), &[])?.planned;
    let StatementPlan::Session(statement) = &planned.plan else { panic!("a script is one DO") };
    let SessionStatement::Do { block } = &**statement else { panic!("a script is one DO") };
    Box::pin(session.run_do(block, sink)).await.map_err(SqlError::without_position)
}
