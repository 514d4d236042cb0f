//! Fragments of other nodes' queries, which belong to no session here.

use std::sync::Arc;

use async_trait::boxed;
use meridian_datum::{Result, SqlError};
use meridian_exec::TaskServices;
use meridian_kv_api::{FragmentPage, FragmentRequest};
use meridian_types::Priority;

use crate::node::Services;

impl Services {
    /// The tasks of distributed queries that run here, or whose output is kept here.
    pub fn query_tasks(&self) -> usize {
        self.tasks.tasks()
    }

    fn task_services(self: &Arc<Self>) -> Result<TaskServices> {
        let (shared, server) = (self.clone(), &self.server);
        let threads = shared.admission.threads(Priority::Normal).cloned();
        Ok(TaskServices {
            kv: shared.kv.clone(),
            cluster: shared.cluster.clone(),
            threads: threads.ok_or_else(|| SqlError::internal("this node has no threads for tasks"))?,
            admission: shared.admission.clone(),
            memory: server.memory.clone(),
            files: server.temporary.clone(),
            note_use: Arc::new(move |database, table, index, uses| {
                shared.note_use(database, table, index, uses)
            }),
        })
    }

    /// `true` for a fragment of a role with low priority.
    pub fn is_low(&self, request: &FragmentRequest) -> bool {
        self.follow_limits();
        let role = if request.is_message() { 0 } else { meridian_exec::role_of_work(&request.fragment) };
        self.admission.role(role).priority() == Priority::Low
    }

    /// Runs a fragment on the threads of long statements.
    ///
    /// # Errors
    /// Whatever keeps it from being run. The node that asks does the work itself then.
    #[boxed]
    pub async fn run_fragment(self: &Arc<Self>, request: FragmentRequest) -> Result<FragmentPage> {
        self.follow_limits();
        if request.is_message() {
            let output = self.tasks.answer(self.task_services()?, request.fragment).await?;
            return Ok(FragmentPage { output, rows_read: 0, resume: None });
        }
        let shared = self;
        meridian_exec::serve_fragment(shared.kv.clone(), &shared.admission, &shared.server.memory, request)
            .await
    }
}
