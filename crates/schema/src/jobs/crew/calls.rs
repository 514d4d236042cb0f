//! A runner's calls to a worker. The first one starts a task, and each renews its orders until it has ended. Tags are frozen.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use meridian_catalog::Job;
use meridian_datum::{Result, SqlError};
use meridian_exec::sql_error;
use meridian_types::{NodeId, Timestamp};
use prost::Message;
use tokio::time::timeout;

use super::{Orders, Watch, decode, outwait};
use crate::DdlServices;
use crate::jobs::{Directive, LEASE};

/// A worker that takes longer to open the job's location counts as unable to.
const PREPARED_WITHIN: Duration = Duration::from_secs(20);

/// A call from the runner of a job.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TaskRequest {
    #[prost(uint64, tag = "1")]
    pub(super) job: u64,
    #[prost(uint64, tag = "2")]
    pub(super) claim: u64,
    /// Tells apart the crews of one claim.
    #[prost(fixed64, tag = "3")]
    pub(super) begun: u64,
    #[prost(uint64, tag = "4")]
    pub(super) number: u64,
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) setup: Bytes,
    /// Only in the first call.
    #[prost(bytes = "bytes", optional, tag = "6")]
    pub(super) task: Option<Bytes>,
    /// The worker only prepares for the job, to show that it can.
    #[prost(bool, tag = "7")]
    pub(super) is_trial: bool,
    #[prost(bool, tag = "8")]
    is_paused: bool,
    #[prost(bool, tag = "9")]
    is_cancelled: bool,
    #[prost(fixed64, tag = "10")]
    lease_end: u64,
    #[prost(uint32, tag = "11")]
    all_tasks: u32,
    #[prost(uint32, tag = "12")]
    own_tasks: u32,
}

impl TaskRequest {
    pub(super) fn new(job: &Job, begun: Timestamp, number: u64, setup: Bytes) -> TaskRequest {
        let (job, claim) = (job.id.get(), job.claim);
        TaskRequest { job, claim, begun: begun.as_nanos(), number, setup, ..TaskRequest::default() }
    }

    pub(super) fn orders(&self) -> Orders {
        let directive = match (self.is_cancelled, self.is_paused) {
            (true, _) => Directive::Cancel,
            (false, true) => Directive::Pause,
            (false, false) => Directive::Go,
        };
        Orders {
            directive,
            lease_end: Timestamp::from_nanos(self.lease_end),
            tasks: (self.all_tasks, self.own_tasks),
        }
    }

    fn set_orders(&mut self, Orders { directive, lease_end, tasks }: Orders) {
        (self.is_paused, self.is_cancelled) = (directive == Directive::Pause, directive == Directive::Cancel);
        (self.all_tasks, self.own_tasks) = tasks;
        self.lease_end = self.lease_end.max(lease_end.as_nanos());
    }
}

/// The one variant of `services::peers::Envelope` that this crate sends.
#[derive(Message)]
struct Envelope {
    #[prost(message, required, tag = "80")]
    request: TaskRequest,
}

#[derive(Clone, Message)]
pub(super) struct Answer {
    #[prost(uint64, tag = "1")]
    pub(super) rows: u64,
    #[prost(bool, tag = "2")]
    pub(super) is_over: bool,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub(super) result: Option<Bytes>,
    #[prost(string, optional, tag = "4")]
    pub(super) error: Option<String>,
    /// Grows while the task gets on. Earlier releases send none.
    #[prost(uint64, optional, tag = "5")]
    pub(super) steps: Option<u64>,
    /// The worker's [lanes](crate::Pace::lanes). Earlier releases send 0.
    #[prost(uint32, tag = "6")]
    pub(super) lanes: u32,
}

/// A task on another node.
pub(super) struct Remote {
    pub(super) services: DdlServices,
    pub(super) node: NodeId,
    pub(super) request: TaskRequest,
    pub(super) watch: Arc<Watch>,
}

impl Remote {
    pub(super) async fn run(
        mut self,
        task: Bytes,
        is_proven: bool,
        writes_rows: bool,
    ) -> Result<Option<Bytes>> {
        // A trial writes nothing, so its failure costs no wait for the lease.
        if !is_proven {
            timeout(PREPARED_WITHIN, self.follow(Bytes::new(), true)).await.map_err(|_| silent())??;
        }
        if self.watch.is_stopped() {
            return Ok(None);
        }
        let watch = self.watch.clone();
        let result = watch.guard(self.follow(task, false)).await;
        if result.is_err() && writes_rows {
            outwait(&self.services, Timestamp::from_nanos(self.request.lease_end)).await;
        }
        result
    }

    async fn follow(&mut self, task: Bytes, is_trial: bool) -> Result<Option<Bytes>> {
        let mut task = Some(task);
        loop {
            self.request.set_orders(self.watch.orders());
            let request = TaskRequest { task: task.take(), is_trial, ..self.request.clone() };
            let call =
                self.services.cluster.call_session(self.node, Envelope { request }.encode_to_vec().into());
            let answer = timeout(LEASE.into(), call).await.map_err(|_| silent())?;
            let answer: Answer = decode(answer.map_err(sql_error)?)?;
            self.watch.rows.fetch_max(answer.rows, Ordering::Relaxed);
            self.watch.lanes.store(answer.lanes, Ordering::Relaxed);
            match answer.steps {
                Some(steps) if !is_trial => self.watch.steps.store(steps, Ordering::Relaxed),
                // A trial has a limit of its own. A worker of an earlier release counts as getting on.
                _ => self.watch.step(),
            }
            if answer.is_over || (is_trial && self.watch.is_stopped()) {
                return answer.error.map_or(Ok(answer.result), |message| Err(SqlError::internal(message)));
            }
        }
    }
}

#[cold]
fn silent() -> SqlError {
    SqlError::internal("the node has not answered in time")
}
