//! The waits of jobs, which count as those of their clients in the search for deadlocks.
//!
//! A job's work runs inside [`JobWaits::watch`], on whichever node has the job. That node lists the work beside its
//! sessions, and [`merge_jobs`] gives it to the session that names the job's id. A spawned task needs its own `watch`.

use std::sync::{Arc, Weak};

use meridian_types::{NodeId, TxnId};
use parking_lot::Mutex;

use crate::{Awaited, SessionStatus, txn_name};

/// The session number under which a job's work is listed. No session has it.
const WORK: u64 = 0;

tokio::task_local! {
    static CURRENT: Arc<Work>;
}

/// One task of a job.
#[derive(Debug, Default)]
struct Work {
    job: u64,
    txns: Mutex<Vec<TxnId>>,
    waits_for: Mutex<Vec<i32>>,
}

/// The work that a node does for jobs.
#[derive(Debug, Default)]
pub struct JobWaits(Mutex<Vec<Weak<Work>>>);

impl JobWaits {
    /// Runs `task`, and lists its transactions and its waits for sessions as those of `job`.
    pub fn watch<F: Future>(&self, job: u64, task: F) -> impl Future<Output = F::Output> + use<F> {
        let work = Arc::new(Work { job, ..Work::default() });
        let mut all = self.0.lock();
        all.retain(|known| known.strong_count() > 0);
        all.push(Arc::downgrade(&work));
        CURRENT.scope(work, task)
    }

    /// Notes the sessions that the calling task waits for without a lock, if it works for a job.
    pub fn note_waits_for(pids: &[i32]) {
        let _outside_a_job = CURRENT.try_with(|work| *work.waits_for.lock() = pids.to_vec());
    }

    /// The work in the form of sessions, for [`merge_jobs`].
    pub fn statuses(&self, node: NodeId) -> Vec<SessionStatus> {
        let status = |work: Arc<Work>| SessionStatus {
            node,
            id: WORK,
            pid: 0,
            user: String::new(),
            database: String::new(),
            application: String::new(),
            client: None,
            state: String::new(),
            query: String::new(),
            started: 0,
            transaction_started: None,
            query_started: 0,
            state_changed: 0,
            txn: None,
            awaits: Awaited::Nothing,
            written: Vec::new(),
            waits_for: work.waits_for.lock().clone(),
            job: Some(work.job),
            job_txns: work.txns.lock().iter().copied().map(txn_name).collect(),
        };
        self.0.lock().iter().filter_map(Weak::upgrade).map(status).collect()
    }
}

/// Lists a transaction as one of a job until it is dropped.
#[derive(Debug)]
pub struct JobTxn {
    work: Arc<Work>,
    id: TxnId,
}

impl JobTxn {
    /// For a transaction that begins now. `None` unless the calling task works for a job.
    pub fn of(id: TxnId) -> Option<JobTxn> {
        let work = CURRENT.try_with(Arc::clone).ok()?;
        work.txns.lock().push(id);
        Some(JobTxn { work, id })
    }
}

impl Drop for JobTxn {
    fn drop(&mut self) {
        self.work.txns.lock().retain(|id| *id != self.id);
    }
}

impl SessionStatus {
    /// `true` if this is no session, but the work of a job.
    pub fn is_job_work(&self) -> bool {
        self.id == WORK && self.job.is_some()
    }
}

/// Moves the transactions and waits of each job to the sessions that wait for it. Only real sessions remain.
pub fn merge_jobs(listed: Vec<SessionStatus>) -> Vec<SessionStatus> {
    let (works, mut sessions): (Vec<_>, Vec<_>) = listed.into_iter().partition(SessionStatus::is_job_work);
    for work in &works {
        for client in sessions.iter_mut().filter(|session| session.job == work.job) {
            client.job_txns.extend_from_slice(&work.job_txns);
            // A job at its client's node notes its waits in the client's session too.
            client.waits_for.retain(|pid| !work.waits_for.contains(pid));
            client.waits_for.extend_from_slice(&work.waits_for);
        }
    }
    sessions
}

#[cfg(test)]
mod tests {
    use meridian_types::Timestamp;

    use super::*;

    #[tokio::test]
    async fn a_client_gets_the_waits_of_its_own_job_from_another_node() {
        let (jobs, node) = (JobWaits::default(), NodeId::new(2));
        let txn = |seq| TxnId { first_start: Timestamp::ZERO, node, seq };
        assert!(JobTxn::of(txn(1)).is_none());
        let work = async {
            drop(JobTxn::of(txn(2)));
            let _open = JobTxn::of(txn(3));
            JobWaits::note_waits_for(&[40]);
            jobs.statuses(node)
        };
        let mut listed = jobs.watch(7, work).await;
        assert!(jobs.statuses(node).is_empty());

        let idle = SessionStatus { waits_for: Vec::new(), job_txns: Vec::new(), ..listed[0].clone() };
        let client = |id, job| SessionStatus { node: NodeId::new(1), id, job, ..idle.clone() };
        listed.extend([client(1, Some(7)), client(2, Some(8)), client(3, None)]);
        let first =
            SessionStatus { waits_for: vec![40], job_txns: vec![txn_name(txn(3))], ..client(1, Some(7)) };
        assert_eq!(merge_jobs(listed), [first, client(2, Some(8)), client(3, None)]);
    }
}
