//! Tasks that a node cannot do without.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Spawns a task whose panic ends the process, so that its supervisor starts it anew. A node without the task would
/// look healthy, and never again read its settings or mend a shard. Without loops, as in the simulation, only the task
/// ends.
pub fn spawn_permanent<T: 'static>(task: impl Future<Output = T> + Send + 'static) {
    tokio::spawn(on_panic(task, || {
        if crate::LOOPS.get().is_some() {
            tracing::error!("a permanent task has panicked: this node exits");
            meridian_kernel::exit_at_once(1);
        }
    }));
}

fn on_panic<T>(task: impl Future<Output = T>, react: impl Fn()) -> impl Future<Output = ()> {
    let mut task = Box::pin(task);
    poll_fn(move |cx| match catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(cx))) {
        Ok(polled) => polled.map(drop),
        Err(panic) => {
            react();
            resume_unwind(panic)
        }
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn only_a_panic_has_consequences() {
        for is_sound in [true, false] {
            let has_reacted = Cell::new(false);
            let mut task = Box::pin(on_panic(async { assert!(is_sound) }, || has_reacted.set(true)));
            let poll = || task.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            assert_eq!(
                (catch_unwind(AssertUnwindSafe(poll)).is_ok(), has_reacted.get()),
                (is_sound, !is_sound)
            );
        }
    }
}
