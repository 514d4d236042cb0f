//! `meridian.jobs` and `meridian.schema_changes`.

use meridian_catalog::{Job, JobState, JobWork, SchemaChange};
use meridian_datum::{Datum, Result};
use meridian_kv_api::{ReadBound, ReadOnlyOptions, SessionStatus};
use meridian_types::{Duration, Timestamp};

use super::cluster::{int, text, timestamptz};
use crate::context::Statement;
use crate::kv_error::sql_error;

/// All jobs. One that is on record as over runs until what it has changed takes effect: whoever waits for its end wants to use
/// that.
pub(super) async fn jobs(stmt: &Statement) -> Result<Vec<Job>> {
    let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
    let txn = stmt.kv.begin_read_only(options);
    let mut jobs = Job::all(&*txn).await.map_err(|e| e.into_sql(sql_error))?;
    let now = stmt.kv.now().map_err(sql_error)?.latest();
    for job in jobs.iter_mut().filter(|job| job.finished.is_some_and(|end| end > now)) {
        (job.state, job.finished, job.error) = (JobState::Running, None, None);
    }
    Ok(jobs)
}

/// The rows of `meridian.jobs`: all work in the background.
pub(super) async fn job_rows(stmt: &Statement) -> Result<Vec<Vec<Datum>>> {
    let now = stmt.kv.now().map_err(sql_error)?.latest();
    let row = |job: &Job| {
        let mut row = vec![
            int(job.id.get()),
            text(job.work.name()),
            text(meridian_plan::without_passwords(&job.statement)),
            text(job.state.name()),
            progress(job),
            Datum::Int(i64::from(job.runner.get())),
            timestamptz(job.created),
            opt_time(job.finished),
        ];
        row.extend(tail(job, now));
        row.push(if job.state == JobState::Running { timestamptz(job.lease_end) } else { Datum::Null });
        // A job that the cluster has begun by itself may have neither.
        let named = |name: &str| if name.is_empty() { Datum::Null } else { text(name) };
        row.extend([named(&job.session.database), named(&job.session.user)]);
        row
    };
    Ok(jobs(stmt).await?.iter().map(row).collect())
}

/// The rows of `meridian.schema_changes`: the history of changes, and the jobs that change schemas.
pub(super) async fn schema_change_rows(stmt: &Statement) -> Result<Vec<Vec<Datum>>> {
    let now = stmt.kv.now().map_err(sql_error)?.latest();
    let waiting = super::sessions::waiting_changes(stmt).await?;
    let row = |job: &Job| {
        let mut row = vec![
            int(job.id.get()),
            text(&job.table_name),
            text(meridian_plan::without_passwords(&job.statement)),
            text(job.state.name()),
            progress(job),
            opt_time(job.start_at),
            opt_time(job.started),
            opt_time(job.finished),
        ];
        row.extend(tail(job, now));
        let waits_for = waiting.iter().find(|(session, _)| is_of(job, session)).map(|(_, pids)| pids.clone());
        row.extend([text(&job.session.database), text(&job.session.user), waits_for.unwrap_or(Datum::Null)]);
        row
    };
    let jobs = jobs(stmt).await?;
    let is_change = |job: &&Job| {
        !matches!(job.work, JobWork::Clean { .. } | JobWork::Backup | JobWork::Restore | JobWork::Schedule)
            && !matches!(job.work, JobWork::PartitionedDml { .. } | JobWork::Undrop | JobWork::Flag | JobWork::Sweep)
            // The statements of a committed block have rows of their own.
            && (job.work, job.state) != (JobWork::Scaffold, JobState::Succeeded)
    };
    let listed: std::collections::HashSet<u64> =
        jobs.iter().filter(is_change).map(|job| job.id.get()).collect();
    let txn = stmt.kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false });
    let trusted = stmt.kv.trusted_time().map_err(sql_error)?;
    let history = SchemaChange::all(&*txn, trusted).await.map_err(|e| e.into_sql(sql_error))?;
    let history =
        history.iter().filter(|change| !listed.contains(&change.id)).map(|change| past_row(change, now));
    let without_job =
        waiting.iter().filter(|(session, _)| !jobs.iter().filter(is_change).any(|job| is_of(job, session)));
    let without_job = without_job.map(|(session, pids)| waiting_row(session, pids));
    Ok(history.chain(jobs.iter().filter(is_change).map(row)).chain(without_job).collect())
}

/// `true` if the session runs the job.
fn is_of(job: &Job, session: &SessionStatus) -> bool {
    job.state == JobState::Running
        && match session.pid {
            // The session of an asynchronous or scheduled statement has no client, and so no pid.
            0 => {
                (job.runner, &job.session.database) == (session.node, &session.database)
                    && job.statement.starts_with(&session.query)
            }
            pid => pid == job.session.pid,
        }
}

/// The row of a statement that waits for other transactions, and has no running job.
fn waiting_row(session: &SessionStatus, pids: &Datum) -> Vec<Datum> {
    let mut row =
        vec![Datum::Null, Datum::Null, text(&session.query), text("waiting"), Datum::Null, Datum::Null];
    row.push(Datum::TimestampTz(session.query_started));
    row.extend(std::iter::repeat_n(Datum::Null, 7));
    row.extend([text(&session.database), text(&session.user), pids.clone()]);
    row
}

/// The row of a change that had no job, or whose job is forgotten. Like a job, it runs until it takes effect.
fn past_row(change: &SchemaChange, now: Timestamp) -> Vec<Datum> {
    let finished = Some(Timestamp::from_nanos(change.finished)).filter(|at| *at <= now);
    let state = if finished.is_some() { JobState::Succeeded } else { JobState::Running };
    let mut row = vec![
        int(change.id),
        text(&change.table_name),
        text(&change.statement),
        text(state.name()),
        Datum::Float8(1.0),
        Datum::Null,
        timestamptz(Timestamp::from_nanos(change.started)),
        opt_time(finished),
    ];
    row.extend(std::iter::repeat_n(Datum::Null, 6));
    row.extend([text(&change.database), text(&change.user), Datum::Null]);
    row
}

fn opt_time(t: Option<Timestamp>) -> Datum {
    t.map_or(Datum::Null, timestamptz)
}

/// How far a job is: its share of the rows, as far as their number is known.
fn progress(job: &Job) -> Datum {
    match (job.state, job.rows_total) {
        (JobState::Succeeded, _) => Datum::Float8(1.0),
        (_, None | Some(0)) => Datum::Null,
        (_, Some(total)) => Datum::Float8((job.rows_done as f64 / total as f64).min(1.0)),
    }
}

/// Error, phase, rows done and in all, rows a second, the end as it looks by now.
fn tail(job: &Job, now: Timestamp) -> [Datum; 6] {
    let end = job.finished.unwrap_or(now);
    let seconds = job.started.map_or(0.0, |started| end.since(started).as_nanos() as f64 / 1e9);
    let rate = job.rows_done as f64 / seconds;
    let eta = match job.rows_total {
        Some(total) if job.state == JobState::Running && rate.is_normal() => {
            let left = total.saturating_sub(job.rows_done) as f64 / rate;
            timestamptz(now + Duration::from_nanos((left * 1e9) as u64))
        }
        _ => Datum::Null,
    };
    [
        job.error.as_ref().map_or(Datum::Null, |e| match &e.detail {
            Some(detail) => text(format!("{} ({}): {detail}", e.message, e.code)),
            None => text(format!("{} ({})", e.message, e.code)),
        }),
        text(job.phase.name()),
        int(job.rows_done),
        job.rows_total.map_or(Datum::Null, int),
        if rate.is_finite() { Datum::Float8(rate) } else { Datum::Null },
        eta,
    ]
}
