//! The interface through which a node's services reach the rest of it.
//!
//! Upkeep, snapshots and copies own their state, and keep the disk and the clock. They reach replicas, peers and threads
//! through [`Host`] alone, so they depend on nothing that depends on them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_rpc::CallError;
use meridian_rpc::peer::PeerMessage;
use meridian_shard::{Fetch, Input, Request, Response, ShardError};
use meridian_storage::StorageError;
use meridian_types::{GroupId, NodeId};
use tokio::sync::oneshot;

use crate::background::Hurry;
use crate::copies::Records;
use crate::disk::readers::Readers;
use crate::driver::DiskOp;
use crate::inner::Inner;
use crate::planted::Planted;
use crate::replicas::cell::{Cell, Core, Waiter};
use crate::replicas::cells::Cells;
use crate::replicas::driver::RequestState;
use crate::replicas::{Parts, Replicas};
use crate::snapshots::Snapshots;
use crate::turn::Turns;
use crate::upkeep::Upkeep;

type Answer = oneshot::Sender<Result<Response, CallError>>;

/// The node, as its services see it.
pub(crate) trait Host: Send + Sync + 'static {
    fn replicas(&self) -> &Replicas;
    fn cells(&self) -> &Cells {
        self.replicas().cells()
    }
    fn readers(&self) -> &Readers {
        self.replicas().readers()
    }
    fn step(&self, cell: &Arc<Cell>, input: Input);
    /// Submits a request of this node. `answer` gets a reply that is not immediate.
    fn request(&self, cell: &Arc<Cell>, request: Request, answer: Answer) -> RequestState;
    fn deliver(&self, waiter: Waiter, answer: Result<Response, ShardError>);
    /// Tells a resting replica what the beats have carried.
    fn take_over(&self, core: &mut Core);
    /// Loads and lists a replica whose state is on the disk.
    fn start_replica(&self, group: GroupId) -> Result<(), StorageError>;
    fn remove_replica(&self, cell: &Arc<Cell>, generation: u64);
    /// True while a snapshot replaces some of the data.
    fn is_installing(&self) -> bool;
    /// See [`Snapshots::between`].
    fn between_snapshots(
        &self,
        drops_streams: bool,
        work: &dyn Fn() -> Result<(), StorageError>,
    ) -> Result<(), StorageError>;

    fn send(&self, to: NodeId, message: PeerMessage);
    fn is_live(&self, node: NodeId) -> bool;
    /// True if the address book has other nodes.
    fn has_peers(&self) -> bool;

    /// Adds records to the next batch of the log.
    fn push_records(&self, records: Records);
    /// Stops voting and leading.
    fn disk_failed(&self, error: &StorageError);
    /// Handles an error of a read of a replica's data, and returns the answer for its client. Damage stops nothing else.
    fn read_failed(&self, cell: &Arc<Cell>, error: &StorageError) -> ShardError;
    /// The same for the fetch of a step.
    fn fetch_failed(&self, cell: &Arc<Cell>, fetch: &Fetch, error: &StorageError);

    /// A handle for work that outlives the call.
    fn share(&self) -> Arc<dyn Host>;
    fn start(&self, name: String, hurry: Hurry, work: BoxFuture<'static, ()>);
    /// See [`crate::Driver::disk_job`].
    fn disk_job(&self, op: DiskOp, job: Box<dyn FnOnce() + Send>);
    fn cores(&self) -> usize;
    fn is_stopped(&self) -> bool;
    fn has(&self, bug: Planted) -> bool;
}

impl dyn Host {
    /// Starts `work`, which must end by itself once the node has stopped.
    pub(crate) fn in_background<F>(&self, name: String, hurry: Hurry, work: impl FnOnce(Arc<dyn Host>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.start(name, hurry, Box::pin(work(self.share())));
    }

    /// Lets others run until `is_over`. Returns `false` if the node stops first.
    pub(crate) async fn until(&self, is_over: impl Fn() -> bool) -> bool {
        const PAUSE: Duration = Duration::from_micros(100);
        while !is_over() {
            if self.is_stopped() {
                return false;
            }
            tokio::time::sleep(PAUSE).await;
        }
        true
    }
}

impl Parts for Arc<Inner> {
    fn turns(&self) -> &Turns {
        &self.turns
    }

    fn upkeep(&self) -> &Arc<Upkeep> {
        &self.upkeep
    }

    fn snapshots(&self) -> &Arc<Snapshots> {
        &self.snapshots
    }
}

impl Host for Arc<Inner> {
    fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    fn step(&self, cell: &Arc<Cell>, input: Input) {
        self.replicas.step(self, cell, input);
    }

    fn request(&self, cell: &Arc<Cell>, request: Request, answer: Answer) -> RequestState {
        self.replicas.request(self, cell, request, self.node, || Waiter::Local(answer))
    }

    fn deliver(&self, waiter: Waiter, answer: Result<Response, ShardError>) {
        self.peers.deliver(waiter, answer);
    }

    fn take_over(&self, core: &mut Core) {
        self.replicas.take_over(core, self.clock.now());
    }

    fn start_replica(&self, group: GroupId) -> Result<(), StorageError> {
        self.replicas
            .insert(self, &self.replicas.load(group)?.expect("the caller has written the group's state"));
        Ok(())
    }

    fn remove_replica(&self, cell: &Arc<Cell>, generation: u64) {
        self.replicas.remove_replica(self, cell, generation);
    }

    fn is_installing(&self) -> bool {
        self.snapshots.is_installing()
    }

    fn between_snapshots(
        &self,
        drops_streams: bool,
        work: &dyn Fn() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.snapshots.between(drops_streams, work)
    }

    fn has_peers(&self) -> bool {
        !self.peers.others().is_empty()
    }

    fn send(&self, to: NodeId, message: PeerMessage) {
        self.peers.send(to, message);
    }

    fn is_live(&self, node: NodeId) -> bool {
        self.peers.transport().is_live(node)
    }

    fn push_records(&self, records: Records) {
        self.turns.persist_records(records);
    }

    fn disk_failed(&self, error: &StorageError) {
        Inner::disk_failed(self, error);
    }

    fn read_failed(&self, cell: &Arc<Cell>, error: &StorageError) -> ShardError {
        self.repairs.read_failed(self, cell, error)
    }

    fn fetch_failed(&self, cell: &Arc<Cell>, fetch: &Fetch, error: &StorageError) {
        self.repairs.fetch_failed(self, cell, fetch, error);
    }

    fn share(&self) -> Arc<dyn Host> {
        Arc::new(self.clone())
    }

    fn start(&self, name: String, hurry: Hurry, work: BoxFuture<'static, ()>) {
        self.driver.spawn(name, hurry, work);
    }

    fn disk_job(&self, op: DiskOp, job: Box<dyn FnOnce() + Send>) {
        self.driver.disk_job(op, job);
    }

    fn cores(&self) -> usize {
        self.driver.cores()
    }

    fn is_stopped(&self) -> bool {
        Inner::is_stopped(self)
    }

    fn has(&self, bug: Planted) -> bool {
        Inner::has(self, bug)
    }
}
