//! `pg_stat_progress_create_index`, from the jobs that fill indexes.

use meridian_catalog::{IndexDesc, IndexState, Job, JobPhase, JobState, JobWork, TableDesc};
use meridian_datum::{Datum, Result};

use super::cluster::{int, text};
use crate::context::Statement;

/// One row for each index that a job builds. As in PostgreSQL, a role sees no details of other roles' builds.
pub(super) async fn rows(stmt: &Statement) -> Result<Vec<Vec<Datum>>> {
    // The session's own catalog may be older than a build.
    let catalog = stmt.session.committed_catalog().unwrap_or_else(|| stmt.catalog.clone());
    let reader = stmt.authority();
    let mut rows = Vec::new();
    let jobs = super::jobs::jobs(stmt).await?;
    let is_at_work = |job: &&Job| {
        matches!(job.state, JobState::Running | JobState::Paused)
            && matches!(job.work, JobWork::AddIndexes { .. } | JobWork::Alter | JobWork::Scaffold)
    };
    for job in jobs.iter().filter(is_at_work) {
        let (Some(table), Some(phase)) = (job.table.and_then(|id| catalog.table(id)), phase(job)) else {
            continue;
        };
        let database = catalog.schema_by_id(table.schema).and_then(|s| catalog.database_by_id(s.database));
        // The finished indexes of a block stay write-only until its commit.
        let is_unfilled = |index: &&IndexDesc| {
            index.state == IndexState::WriteOnly
                && table.scaffold.as_ref().is_none_or(|scaffold| scaffold.unfilled.contains(&index.id))
        };
        for index in table.indexes.iter().filter(is_unfilled) {
            let mut row = vec![
                if job.session.pid == 0 { Datum::Null } else { Datum::Int(job.session.pid.into()) },
                database.map_or(Datum::Null, |database| int(database.id.0.into())),
                database.map_or(Datum::Null, |database| text(&database.name)),
            ];
            let details = details(job, table, index, phase);
            let may_see = reader.is(&job.session.user) || reader.is("pg_read_all_stats");
            row.extend(details.map(|detail| if may_see { detail } else { Datum::Null }));
            rows.push(row);
        }
    }
    Ok(rows)
}

/// PostgreSQL's name for the phase; `None` once the index is filled and waits for a block's commit.
fn phase(job: &Job) -> Option<&'static str> {
    match job.phase {
        JobPhase::Waiting | JobPhase::Constraints => Some("initializing"),
        JobPhase::Backfill => Some("building index: scanning table"),
        JobPhase::Validation => Some("index validation: scanning table"),
        _ => None,
    }
}

/// The columns from `relid` on. There are no blocks, and no sessions to wait for.
fn details(job: &Job, table: &TableDesc, index: &IndexDesc, phase: &str) -> [Datum; 13] {
    let is_concurrent =
        job.statement.split_whitespace().take(4).any(|w| w.eq_ignore_ascii_case("concurrently"));
    let has_begun = matches!(job.phase, JobPhase::Backfill | JobPhase::Validation);
    let (total, done) = if has_begun { (job.rows_total.unwrap_or_default(), job.rows_done) } else { (0, 0) };
    [
        int(table.id.0.into()),
        int(index.oid.into()),
        text(if is_concurrent { "CREATE INDEX CONCURRENTLY" } else { "CREATE INDEX" }),
        text(phase),
        int(0),
        int(0),
        int(0),
        int(0),
        int(0),
        int(total),
        int(done),
        int(0),
        int(0),
    ]
}
