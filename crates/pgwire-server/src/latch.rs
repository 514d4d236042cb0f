//! Polls a rare event only after it has woken the task.
//!
//! A connection waits for its client together with a shutdown, a termination and a timer. Nearly each wake-up is the
//! client's, and a poll of the others would take their locks in vain.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;

/// Stands between a task and one source of events.
pub(crate) struct Latch {
    state: Arc<State>,
    /// The waker of `state`, which the source gets in place of the task's.
    waker: Waker,
}

struct State {
    /// `false` while the source is pending and has not used its waker.
    is_due: AtomicBool,
    task: AtomicWaker,
}

impl Wake for State {
    fn wake(self: Arc<Self>) {
        self.is_due.store(true, Ordering::Release);
        self.task.wake();
    }
}

impl Latch {
    pub(crate) fn new() -> Latch {
        let state = Arc::new(State { is_due: AtomicBool::new(true), task: AtomicWaker::new() });
        Latch { waker: Waker::from(state.clone()), state }
    }

    /// Polls the source if it may be ready. It must be the same source in each call.
    pub(crate) fn poll<T>(
        &self,
        cx: &Context<'_>,
        source: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        // The task registers first, so that no wake-up is lost after the look at the flag.
        self.state.task.register(cx.waker());
        if !self.state.is_due.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        let polled = source(&mut Context::from_waker(&self.waker));
        if polled.is_ready() {
            self.state.is_due.store(true, Ordering::Release);
        }
        polled
    }
}

/// Awaits an event behind a [`Latch`].
pub(crate) async fn latched<F: Future>(event: F) -> F::Output {
    let (mut event, latch) = (pin!(event), Latch::new());
    poll_fn(|cx| latch.poll(cx, |cx| event.as_mut().poll(cx))).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_polled_at_first_after_a_wake_up_and_after_an_event() {
        let (task, latch) = (Latch::new(), Latch::new());
        task.state.is_due.store(false, Ordering::Release);
        let cx = Context::from_waker(&task.waker);
        let mut kept = None;
        let first = latch.poll(&cx, |cx| {
            kept = Some(cx.waker().clone());
            Poll::<u8>::Pending
        });
        assert_eq!(first, Poll::Pending);
        assert_eq!(latch.poll(&cx, |_| Poll::Ready(1)), Poll::Pending);
        kept.expect("the first poll reaches the source").wake();
        assert!(task.state.is_due.load(Ordering::Acquire), "the wake-up reaches the task");
        assert_eq!(latch.poll(&cx, |_| Poll::Ready(2)), Poll::Ready(2));
        assert_eq!(latch.poll(&cx, |_| Poll::Ready(3)), Poll::Ready(3));
    }
}
