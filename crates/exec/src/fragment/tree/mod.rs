//! Trees of operators that run on the nodes that have the rows (docs/decisions/0101).
//!
//! ```text
//!   gateway   offer    is this subtree worth sending?
//!             cut      subtree -> stages, divided where rows change their node
//!             place    stage -> tasks, one for each node
//!             drive    starts each stage when its inputs are complete, and fetches the result
//!   any node  host     keeps tasks and their output under a lease
//!             task     runs the ordinary operators, and splits their rows into partitions
//!             input    pulls one partition from the tasks of an earlier stage
//! ```
//! Invariants:
//! - All tasks read at one timestamp and have no effects, so any of them can run again.
//! - The gateway passes on no row before it has the whole result. After any failure it can still run the subtree itself,
//!   and only that run reports errors.

mod blocks;
mod cut;
mod decode;
mod detached;
mod drive;
mod encode;
mod host;
mod input;
mod offer;
mod place;
mod task;
pub(super) mod wire;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use meridian_plan::{Operator as Op, Plan};
use meridian_tuning::tunable;
use smallvec::{SmallVec, smallvec};

pub use host::{TaskHost, TaskServices};
pub(crate) use offer::offer;

/// A node runs only tasks of its own version. Raise it with any change to the messages, to packed batches, or to the
/// hashes of rows. Version 1 is that of a single scan's fragment.
const VERSION: u32 = 2;

tunable! {
    /// The largest input that is sent to every task of a stage.
    const BROADCAST_BYTES: u64 = 32 << 20, small = 1 << 10;
}

/// Deeper plans would exceed the recursion limit of the protobuf decoder.
const DEPTH_MAX: usize = 32;

/// A statement's part in distributed execution.
#[derive(Default)]
pub(crate) struct Distribution {
    /// Set if the statement is a task of another one.
    assignment: OnceLock<Box<task::Assignment>>,
    /// A subtree has failed elsewhere. Its parts would probably fail too.
    has_failed: AtomicBool,
    /// Bytes that tasks on other nodes have sent to this statement.
    received: AtomicU64,
}

impl Distribution {
    pub(crate) fn assignment(&self) -> Option<&task::Assignment> {
        self.assignment.get().map(|assignment| &**assignment)
    }

    pub(crate) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    fn add_received(&self, bytes: u64) {
        self.received.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// The inputs of an operator that can be sent; none for the others.
fn inputs_of(plan: &Plan) -> SmallVec<[&Plan; 2]> {
    match &plan.op {
        Op::Filter { input, .. }
        | Op::Project { input, .. }
        | Op::Distinct { input }
        | Op::Sort { input, .. }
        | Op::TopN { input, .. }
        | Op::Limit { input, .. } => smallvec![&**input],
        Op::Aggregate(aggregate) => smallvec![&aggregate.input],
        Op::IndexJoin(join) => smallvec![&join.input],
        Op::LookupJoin(join) => smallvec![&join.input],
        Op::HashJoin(join) => smallvec![&join.left, &join.right],
        Op::MergeJoin(join) => smallvec![&join.left, &join.right],
        Op::NestedLoopJoin(join) => smallvec![&join.left, &join.right],
        Op::SetOp { left, right, .. } => smallvec![&**left, &**right],
        _ => SmallVec::new(),
    }
}
