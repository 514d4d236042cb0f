//! CREATE EXTENSION and DROP EXTENSION of the extensions that have ordinary objects. Each runs a script in the
//! statement's transaction.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_catalog::{CatalogSnapshot, PG_CRON, SchemaId, quote_ident};
use meridian_datum::{Result, SqlError};
use meridian_plan::StatementPlan;
use meridian_plan::ddl::Ddl;
use meridian_plan::session::SessionStatement;

use crate::api::ResultSink;
use crate::cache::CachedPlan;
use crate::commands::routines::Answer;
use crate::session::Session;

/// Without CASCADE, so that an object of a user that depends on the extension refuses the statement.
const DROP_CRON: &str = "DO $$ BEGIN
    DROP VIEW cron.writable_jobs, cron.own_jobs, cron.job_ids;
    DROP FUNCTION cron.schedule(text, text), cron.schedule(text, text, text), cron.schedule_in_database,
        cron.alter_job, cron.unschedule(bigint), cron.unschedule(text), cron.store_job, cron.database_name;
    DROP TABLE cron.job, cron.job_run_details;
    DROP SEQUENCE cron.jobid_seq, cron.runid_seq;
    DROP SCHEMA cron;
END $$";

const DROP_TABLEFUNC: &str = "
    DROP FUNCTION @.normal_rand(int, float8, float8), @.crosstab(text), @.crosstab(text, int), @.crosstab(text, text),
        @.crosstab2(text), @.crosstab3(text), @.crosstab4(text), @.connectby(text, text, text, text, int),
        @.connectby(text, text, text, text, int, text), @.connectby(text, text, text, text, text, int),
        @.connectby(text, text, text, text, text, int, text);
    DROP TYPE @.tablefunc_crosstab_2, @.tablefunc_crosstab_3, @.tablefunc_crosstab_4;";

const DROP_DBLINK: &str = "
    DROP FUNCTION @.dblink_connect(text), @.dblink_connect(text, text), @.dblink_disconnect(), @.dblink_disconnect(text),
        @.dblink(text), @.dblink(text, bool), @.dblink(text, text), @.dblink(text, text, bool), @.dblink_exec(text),
        @.dblink_exec(text, bool), @.dblink_exec(text, text), @.dblink_exec(text, text, bool), @.dblink_get_connections();";

/// The statements that create and drop the objects of each library. `@` stands for the extension's schema.
const LIBRARIES: [(&str, &str, &str); 2] = [
    ("tablefunc", include_str!("tablefunc.sql"), DROP_TABLEFUNC),
    ("dblink", include_str!("dblink.sql"), DROP_DBLINK),
];

/// The scripts to run before a change and after it. Each is one DO.
fn scripts(catalog: &Arc<CatalogSnapshot>, ddl: &Ddl) -> [Vec<String>; 2] {
    let [mut before, mut after] = [Vec::new(), Vec::new()];
    let Ddl::Extensions { database, extensions } = ddl else { return [before, after] };
    let had =
        |name: &str| catalog.database_by_id(*database).and_then(|d| d.notes.extensions.get(name).copied());
    match (had(PG_CRON), extensions.get(PG_CRON)) {
        (None, Some(_)) => before.push(include_str!("pg_cron.sql").to_owned()),
        (Some(_), None) => after.push(DROP_CRON.to_owned()),
        _ => {}
    }
    let in_schema = |statements: &str, schema: SchemaId| {
        let schema = catalog.schema_by_id(schema).map(|schema| quote_ident(&schema.name)).unwrap_or_default();
        let body = statements.replace('@', &schema).replace('\\', "\\\\").replace('\'', "''");
        format!("DO E'BEGIN {body} END'")
    };
    for (name, create, drop) in LIBRARIES {
        match (had(name), extensions.get(name)) {
            (None, Some(schema)) => before.push(in_schema(create, *schema)),
            (Some(schema), None) => after.push(in_schema(drop, schema)),
            _ => {}
        }
    }
    [before, after]
}

/// `true` if the change creates or drops such an extension.
pub(crate) fn is_concerned(catalog: &Arc<CatalogSnapshot>, ddl: &Ddl) -> bool {
    scripts(catalog, ddl).iter().any(|scripts| !scripts.is_empty())
}

/// Runs such a change. The script runs while the database lacks the extension, which protects its objects.
pub(crate) fn change<'a>(
    session: &'a mut Session,
    ddl: &'a Ddl,
    plan: &'a Arc<CachedPlan>,
    sink: &'a mut dyn ResultSink,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let [before, after] = scripts(&session.snapshot(), ddl);
        let t = &mut session.txn;
        let has_more = std::mem::replace(&mut t.has_more, true);
        let mut answer = Answer::new(sink);
        let changed = async {
            for script in &before {
                run_script(session, script, &mut answer).await?;
            }
            Box::pin(session.run_ddl_with_triggers(ddl, plan, &mut answer)).await?;
            let tag = answer.tag;
            for script in &after {
                run_script(session, script, &mut answer).await?;
            }
            Ok::<_, SqlError>(tag)
        };
        let tag = changed.await;
        session.txn.has_more = has_more;
        tag?.into_iter().for_each(|tag| session.client.complete(sink, tag));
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
