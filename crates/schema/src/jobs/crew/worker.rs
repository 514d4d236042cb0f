//! Runs the tasks of other nodes' jobs. A task ends, and is forgotten, once its runner has not called for a lease.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::boxed;
use bytes::Bytes;
use meridian_catalog::{JobState, JobWork};
use meridian_datum::{Result, SqlError};
use meridian_keys::JobId;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Notify, OnceCell, watch};
use tokio::time::timeout;

use super::calls::{Answer, TaskRequest};
use super::{Watch, Work};
use crate::jobs::{LEASE, lost};
use crate::{DdlServices, backfill, backup};

/// A call waits so long for the end of its task.
const CALL_TIME: Duration = Duration::from_millis(250);

/// The job, the claim, and the time at which the crew has begun.
type CrewId = (u64, u64, u64);
/// Made by a crew's first task here, and kept by its tasks.
type Prepared = OnceCell<Arc<dyn Work>>;

struct Task {
    watch: Arc<Watch>,
    called: Notify,
    answer: watch::Receiver<Answer>,
}

/// A node's tasks for other nodes.
#[derive(Debug, Default)]
pub(crate) struct Worker {
    prepared: Mutex<BTreeMap<CrewId, Weak<Prepared>>>,
    tasks: Mutex<BTreeMap<(CrewId, u64), Weak<Task>>>,
}

impl Worker {
    fn prepared_for(&self, crew: CrewId) -> Arc<Prepared> {
        let mut all = self.prepared.lock();
        all.retain(|_, prepared| prepared.strong_count() > 0);
        let prepared = all.get(&crew).and_then(Weak::upgrade).unwrap_or_default();
        all.insert(crew, Arc::downgrade(&prepared));
        prepared
    }
}

impl DdlServices {
    /// Answers a call of another node's runner.
    ///
    /// # Errors
    /// The task is unknown, as after a restart.
    #[boxed]
    pub async fn serve_task(&self, mut request: TaskRequest) -> Result<Vec<u8>> {
        let (worker, orders) = (self.pace.worker(), request.orders());
        let id = ((request.job, request.claim, request.begun), request.number);
        if let Some(input) = request.task.take() {
            let task = self.start_task(request, input, worker.prepared_for(id.0));
            let mut tasks = worker.tasks.lock();
            tasks.retain(|_, task| task.strong_count() > 0);
            tasks.insert(id, task);
        }
        let unknown = || SqlError::internal("the node has lost its task");
        let task = worker.tasks.lock().get(&id).and_then(Weak::upgrade).ok_or_else(unknown)?;
        *task.watch.orders.lock() = orders;
        task.called.notify_one();
        let mut ended = task.answer.clone();
        let answer = match timeout(CALL_TIME, ended.wait_for(|answer| answer.is_over)).await {
            Ok(answer) => answer.map_err(|_| unknown())?.clone(),
            Err(_) => Answer::default(),
        };
        let (rows, steps) =
            (task.watch.rows.load(Ordering::Relaxed), task.watch.steps.load(Ordering::Relaxed));
        Ok(Answer { rows, steps: Some(steps), lanes: self.pace.lanes() as u32, ..answer }.encode_to_vec())
    }

    fn start_task(&self, request: TaskRequest, input: Bytes, prepared: Arc<Prepared>) -> Weak<Task> {
        let (sender, answer) = watch::channel(Answer::default());
        let task = Arc::new(Task { watch: Watch::new(request.orders()), called: Notify::new(), answer });
        let (services, handle) = (self.clone(), Arc::downgrade(&task));
        self.pace.threads().spawn(async move {
            let run = async {
                let ran = match prepared.get_or_try_init(|| services.prepare_work(&request)).await {
                    Ok(work) if !request.is_trial => work.run(request.number, input, &task.watch).await,
                    prepared => prepared.map(|_| None),
                };
                // A message may quote a row, which must not reach the log of another region.
                let error = ran.as_ref().err().map(|error| match request.is_trial {
                    true => error.message.to_string(),
                    false => format!("its task has failed with SQLSTATE {}", error.state.code()),
                });
                sender.send_replace(Answer {
                    is_over: true,
                    result: ran.ok().flatten(),
                    error,
                    ..Answer::default()
                });
                std::future::pending::<()>().await;
            };
            let forsaken = async { while timeout(LEASE.into(), task.called.notified()).await.is_ok() {} };
            tokio::select! {
                biased;
                () = forsaken => {}
                () = run => {}
            }
        });
        handle
    }

    async fn prepare_work(&self, request: &TaskRequest) -> Result<Arc<dyn Work>> {
        let job = self.job(JobId::new(request.job)).await?;
        let job = job
            .filter(|job| job.claim == request.claim && job.state == JobState::Running)
            .ok_or_else(lost)?;
        let work = match job.work {
            JobWork::Backup => backup::prepare_backup(self, &job, &request.setup).await,
            JobWork::Restore => backup::prepare_restore(self, &job).await,
            _ => backfill::prepare(self, request.setup.clone()).await,
        }?;
        tracing::info!(job = request.job, work = job.work.name(), "joined a job of another node");
        Ok(work)
    }
}
