//! The tasks that a node runs for distributed queries, and their output.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_catalog::TableId;
use meridian_datum::{Result, SqlError};
use meridian_kv_api::{Cluster, Kv, Use};
use parking_lot::Mutex;
use prost::Message;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::VERSION;
use super::task::{self, Finished};
use super::wire::{Report, Request, Verb};
use crate::admission::{Admission, SessionAccount};
use crate::fragment::{malformed, role_of_work};
use crate::run::AbortOnDrop;
use crate::{CancelHandle, MemoryAccount, NodeMemory, Supervisor, TemporaryFiles};

/// A query that no request has named for so long has lost its gateway.
const LEASE: Duration = Duration::from_secs(15);

/// The interval at which a gateway renews the lease.
pub(super) const RENEWAL: Duration = Duration::from_secs(2);

/// A poll is answered after this time at the latest, well within the timeout of a call.
const POLL: Duration = Duration::from_secs(1);

type Counts = [(Use, u64)];
type NoteUse = dyn Fn(&str, TableId, u32, &Counts) + Send + Sync;

/// The parts of a node that tasks use.
#[derive(Clone)]
pub struct TaskServices {
    /// The store.
    pub kv: Arc<dyn Kv>,
    /// Reaches the other nodes.
    pub cluster: Arc<dyn Cluster>,
    /// The threads of long statements.
    pub threads: Handle,
    /// Has the accounts of roles, and the threads of each priority.
    pub admission: Arc<Admission>,
    /// The account that tasks and their output draw on.
    pub memory: Arc<NodeMemory>,
    /// The place for rows that do not fit into memory.
    pub files: Option<TemporaryFiles>,
    /// Counts reads for the `pg_stat_*` views, by database, table and index.
    pub note_use: Arc<NoteUse>,
}

/// A node's part in distributed queries. Cheap to clone.
#[derive(Clone, Default)]
pub struct TaskHost(Arc<Mutex<HashMap<Bytes, Query>>>);

struct Query {
    expires: Instant,
    /// An ended query stays until its lease expires, so that a late message starts nothing.
    has_ended: bool,
    /// All of its tasks on this node share the limits of one statement.
    memory: Arc<OnceLock<MemoryAccount>>,
    /// By stage and number.
    tasks: HashMap<(u32, u32), Task>,
}

type Outcome = watch::Receiver<Option<Arc<Finished>>>;

struct Task {
    outcome: Outcome,
    cancel: CancelHandle,
    _running: AbortOnDrop<()>,
}

impl Drop for Task {
    /// An abort alone would not stop an expression that is being evaluated.
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

fn unknown() -> SqlError {
    SqlError::internal("this node has no such task of a distributed query")
}

impl Task {
    fn start(services: &TaskServices, request: &Request, memory: Arc<OnceLock<MemoryAccount>>) -> Task {
        let ((sender, outcome), cancel) = (watch::channel(None), CancelHandle::default());
        let role = services.admission.role(role_of_work(&request.task));
        let threads = services.admission.threads(role.priority()).unwrap_or(&services.threads).clone();
        let services = TaskServices { threads, ..services.clone() };
        let work = task::run(services.clone(), request.clone(), memory, cancel.clone());
        let work = async move {
            sender.send_replace(Some(Arc::new(work.await)));
        };
        let account = SessionAccount::new(services.admission.clone(), role);
        let supervisor = Supervisor::new(cancel.clone(), services.memory.clone(), account);
        Task { outcome, cancel, _running: AbortOnDrop(services.threads.spawn(supervisor.task(work))) }
    }
}

impl TaskHost {
    /// The tasks that are running or whose output is kept.
    pub fn tasks(&self) -> usize {
        self.0.lock().values().map(|query| query.tasks.len()).sum()
    }

    /// Answers a message of [`Cluster::call_executor`].
    ///
    /// # Errors
    /// XX000 for a message of another version, or about a task that is gone. The gateway then avoids this node.
    pub fn answer(&self, services: TaskServices, message: Bytes) -> BoxFuture<'_, Result<Bytes>> {
        Box::pin(async move {
            let request = Request::decode(message).ok().filter(|request| request.version == VERSION);
            let request = request.ok_or_else(malformed)?;
            let outcome = self.apply(&services, &request);
            if matches!(request.verb(), Verb::Renew | Verb::End) {
                return Ok(Bytes::new());
            }
            let mut outcome = outcome.ok_or_else(unknown)?;
            if timeout(POLL, outcome.wait_for(Option::is_some)).await.is_ok_and(|ended| ended.is_err()) {
                return Err(unknown());
            }
            let finished = outcome.borrow().clone();
            let answer = match (request.verb(), finished) {
                (Verb::Fetch, Some(finished)) => {
                    let page = async move { finished.page(request.partition, request.batch).await };
                    AbortOnDrop(services.threads.spawn(crate::contained(page))).await?.encode_to_vec()
                }
                (Verb::Fetch, None) => return Err(unknown()),
                (_, Some(finished)) => finished.report.encode_to_vec(),
                (_, None) => Report::default().encode_to_vec(),
            };
            Ok(answer.into())
        })
    }

    /// Starts and drops tasks as a request says. Returns the outcome of the task that it names.
    fn apply(&self, services: &TaskServices, request: &Request) -> Option<Outcome> {
        let (mut queries, expires) = (self.0.lock(), Instant::now() + LEASE);
        // The name is copied, because it shares its buffer with the whole message.
        let name = Bytes::copy_from_slice(&request.query);
        let query = queries.entry(name.clone()).or_insert_with(|| {
            services.threads.spawn(self.clone().expire(name, expires));
            Query { expires, has_ended: false, memory: Arc::default(), tasks: HashMap::new() }
        });
        query.expires = expires;
        query.has_ended |= request.verb() == Verb::End;
        let has_ended = query.has_ended;
        let spent: Vec<_> =
            query.tasks.extract_if(|(stage, _), _| has_ended || request.spent.contains(stage)).collect();
        if !spent.is_empty() {
            spent.iter().for_each(|(_, task)| task.cancel.cancel());
            // Freeing rows and files would delay the other calls of this thread.
            services.threads.spawn(async move { drop(spent) });
        }
        let task = (request.stage, request.number);
        if request.verb() == Verb::Start && !has_ended {
            query.tasks.entry(task).or_insert_with(|| Task::start(services, request, query.memory.clone()));
        }
        query.tasks.get(&task).map(|task| task.outcome.clone())
    }

    async fn expire(self, name: Bytes, mut expires: Instant) {
        while expires > Instant::now() {
            sleep_until(expires).await;
            expires = self.0.lock().get(&name).map_or(expires, |query| query.expires);
        }
        let _freed_outside_the_lock = self.0.lock().remove(&name);
    }
}
