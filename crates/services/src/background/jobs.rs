//! Finds the jobs that have failed, that stand still, or that a pause holds up.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use meridian_catalog::{Job, JobPhase, JobState, JobWork};
use meridian_datum::SqlState;
use meridian_types::{Duration, Timestamp};
use tokio::time::Instant;

/// How long a failure is reported, unless its statement succeeds meanwhile.
const FAILURE_SHOWN: Duration = Duration::from_secs(3_600);

/// The jobs of one kind.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct JobsStatus {
    /// As `meridian.jobs` names it.
    pub kind: &'static str,
    /// The number that are queued, running or paused.
    pub unfinished: u64,
    /// The number that have failed in the last hour, and whose statements have not succeeded since.
    pub failed: u64,
    /// The most seconds for which one that should work has shown this node no progress.
    pub stalled: u64,
    /// The most seconds for which a pause has held one up.
    pub paused: u64,
}

/// How far each job that should work has come.
#[derive(Default)]
pub(super) struct Progress(BTreeMap<u64, Furthest>);

#[derive(Clone, Copy)]
struct Furthest {
    digest: u64,
    /// The greatest count under this digest. A job that keeps falling back to its checkpoint counts the same rows again.
    rows: u64,
    /// When this node first saw both.
    since: Instant,
}

impl Progress {
    pub(super) fn statuses(&mut self, jobs: &[Job], now: Timestamp) -> Vec<JobsStatus> {
        let before = std::mem::take(&mut self.0);
        let mut kinds = BTreeMap::new();
        for job in jobs {
            let kind = job.work.name();
            let status = kinds.entry(kind).or_insert_with(|| JobsStatus { kind, ..JobsStatus::default() });
            status.unfinished += u64::from(!job.state.is_over());
            status.failed += u64::from(is_open_failure(job, jobs, now));
            if job.state == JobState::Paused && job.work != JobWork::Schedule {
                // A runner's lease ends within seconds of the pause.
                let since = job.created.max(job.lease_end).max(job.start_at.unwrap_or_default());
                status.paused = status.paused.max(now.since(since).as_millis() / 1_000);
            }
            if should_work(job, now) {
                let (id, digest, rows) = (job.id.get(), digest(job), job.rows_done);
                // A count that falls under the first runner is that of the job's next index or constraint.
                let is_reached = |known: &Furthest| rows == known.rows || rows < known.rows && job.claim > 1;
                let known = before.get(&id).filter(|known| known.digest == digest && is_reached(known));
                let furthest = known.copied().unwrap_or(Furthest { digest, rows, since: Instant::now() });
                self.0.insert(id, furthest);
                status.stalled = status.stalled.max(furthest.since.elapsed().as_secs());
            }
        }
        kinds.into_values().collect()
    }
}

/// A schedule reports the failures of its own runs, and a transaction block gets the error of its scaffold.
fn is_open_failure(job: &Job, jobs: &[Job], now: Timestamp) -> bool {
    let is_repetition = |other: &Job| {
        other.state == JobState::Succeeded
            && other.finished > job.finished
            && other.work.name() == job.work.name()
            && (&other.statement, &other.session.database) == (&job.statement, &job.session.database)
    };
    let has_lost_its_table =
        job.table.is_some() && job.error.as_ref().is_some_and(|e| e.code == SqlState::UNDEFINED_TABLE.code());
    job.state == JobState::Failed
        && job.finished.is_some_and(|end| now.since(end) < FAILURE_SHOWN)
        && job.session.schedule.is_none()
        && job.work != JobWork::Scaffold
        && !has_lost_its_table
        && !jobs.iter().any(is_repetition)
}

/// `false` for a job that waits for its time, its operator or its transaction block.
fn should_work(job: &Job, now: Timestamp) -> bool {
    let is_due = job.start_at.is_none_or(|at| at <= now);
    match job.state {
        JobState::Queued => is_due,
        JobState::Running if job.lease_end < now => true,
        // The run of a schedule records no progress. It is overdue once it holds up the next one.
        JobState::Running => is_due && job.work != JobWork::Schedule && job.phase != JobPhase::Ready,
        JobState::Paused | JobState::Succeeded | JobState::Failed | JobState::Cancelled => false,
    }
}

/// Leaves out the lease and the runner: a job that passes from node to node need not get anywhere.
fn digest(job: &Job) -> u64 {
    let mut hasher = DefaultHasher::new();
    (job.work.name(), job.phase.name(), job.rows_total, job.rest.len(), job.start_at).hash(&mut hasher);
    (&job.statement, &job.plan).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use meridian_catalog::{JobWish, Mandate};
    use meridian_keys::JobId;

    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::ZERO + Duration::from_secs(seconds)
    }

    fn backup(id: u64, state: JobState) -> Job {
        Job {
            id: JobId::new(id),
            work: JobWork::Backup,
            transition: None,
            table: None,
            table_name: String::new(),
            statement: "BACKUP".to_owned(),
            session: Mandate::default(),
            state,
            wish: JobWish::Run,
            phase: JobPhase::Backup,
            rows_done: 0,
            rows_total: None,
            created: at(1),
            started: None,
            finished: state.is_over().then(|| at(id)),
            start_at: None,
            runner: meridian_types::NodeId::new(1),
            claim: 1,
            lease_end: at(100),
            rest: Vec::new(),
            error: None,
            plan: Default::default(),
            holds: Default::default(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_work_that_is_due_and_does_not_move_has_stalled() {
        let mut progress = Progress::default();
        let mut after_a_minute = async |job: &Job| {
            tokio::time::advance(std::time::Duration::from_secs(60)).await;
            let status = progress.statuses(std::slice::from_ref(job), at(500)).remove(0);
            (status.stalled, status.paused)
        };
        let running = Job { lease_end: at(505), ..backup(1, JobState::Running) };
        assert_eq!(after_a_minute(&running).await, (0, 0));
        assert_eq!(after_a_minute(&Job { claim: 2, ..running.clone() }).await, (60, 0));
        assert_eq!(after_a_minute(&Job { rows_done: 1, ..running.clone() }).await, (0, 0));
        for (claim, rows_done, stalled) in [(1, 0, 0), (1, 1, 0), (2, 0, 60), (3, 1, 120), (3, 2, 0)] {
            assert_eq!(after_a_minute(&Job { claim, rows_done, ..running.clone() }).await, (stalled, 0));
        }
        assert_eq!(after_a_minute(&backup(1, JobState::Paused)).await, (0, 400));
        let later = Job { start_at: Some(at(900)), ..backup(1, JobState::Queued) };
        after_a_minute(&later).await;
        assert_eq!(after_a_minute(&later).await, (0, 0));
    }

    #[test]
    fn a_failure_counts_for_an_hour_or_until_its_statement_succeeds() {
        let failed = |jobs: &[Job], now| Progress::default().statuses(jobs, at(now))[0].failed;
        let [earlier, later] = [1, 3].map(|id| backup(id, JobState::Succeeded));
        let failure = backup(2, JobState::Failed);
        let other = Job { statement: "BACKUP TABLE t".to_owned(), ..later.clone() };
        let unmended = [earlier, failure.clone(), other];
        assert_eq!((failed(&unmended, 10), failed(&unmended, 4_000)), (1, 0));
        assert_eq!(failed(&[failure, later], 10), 0);
    }
}
