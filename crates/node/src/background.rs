//! Work beside the node's loops: snapshots, erasures.
//!
//! It is written as futures. In a node that threads drive each has a thread of its own, which waits where the future
//! does; in one that tasks drive it is a task. Each ends by itself once the node has stopped. Work that nobody waits for
//! leaves the processors to who is waited for.

use std::sync::mpsc;

use crate::bell::Driving;
use crate::inner::Inner;

/// Whether somebody may be waiting for a work's end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hurry {
    /// Replication or a commit may be.
    Some,
    /// Nobody is.
    None,
}

type Start = Box<dyn FnOnce() + Send>;

/// What starts threads. One that a thread starts begins with its priority, and requests come on threads that give way.
pub(crate) struct Starter(Option<mpsc::Sender<Start>>);

impl Starter {
    /// # Panics
    /// When the operating system has no thread for it.
    pub(crate) fn new(driving: Driving) -> Self {
        if driving == Driving::Tasks {
            return Starter(None);
        }
        let (sender, starts) = mpsc::channel::<Start>();
        let run = move || starts.into_iter().for_each(|start| start());
        // Ends with the node, which has the sender.
        let thread = std::thread::Builder::new().name("starter".to_owned()).spawn(run);
        thread.expect("the operating system has a thread for it");
        Starter(Some(sender))
    }
}

impl Inner {
    /// Starts `work`.
    ///
    /// # Panics
    /// When the operating system has no thread for it.
    pub(crate) fn in_background(
        &self,
        name: String,
        hurry: Hurry,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        let Some(starter) = &self.starter.0 else { return drop(tokio::spawn(work)) };
        let run = move || {
            if hurry == Hurry::None {
                meridian_kernel::give_way();
            }
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            runtime.expect("a runtime without I/O needs nothing of the system").block_on(work);
        };
        let start = move || {
            let thread = std::thread::Builder::new().name(name).spawn(run);
            thread.expect("the operating system has a thread for it");
        };
        starter.send(Box::new(start)).expect("the thread that starts others lives as long as the node");
    }
}
