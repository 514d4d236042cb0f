//! Which span the work at hand belongs to.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;

/// A span of a trace that is recorded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Context {
    /// The trace; never 0.
    pub trace: u128,
    /// The span within it; never 0.
    pub span: u64,
}

impl Context {
    /// Reads a `traceparent` of W3C Trace Context. The outer `None` means that it is malformed, the inner one that the client
    /// does not record the trace.
    pub fn parse(text: &str) -> Option<Option<Context>> {
        let mut parts = text.split('-');
        let mut number = |digits: usize| {
            let is_hex = |part: &&str| part.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
            u128::from_str_radix(parts.next().filter(|part| part.len() == digits).filter(is_hex)?, 16).ok()
        };
        let (version, trace, span, flags) = (number(2)?, number(32)?, number(16)?, number(2)?);
        // Later versions may add fields.
        let is_whole = version != 0xff && (version > 0 || parts.next().is_none());
        (is_whole && trace != 0 && span != 0)
            .then_some((flags & 1 == 1).then_some(Context { trace, span: span as u64 }))
    }
}

thread_local! {
    /// `None` outside of any scope.
    static CURRENT: Cell<Option<Option<Context>>> = const { Cell::new(None) };
}

/// The span that the calling task works for.
#[inline]
pub fn current() -> Option<Context> {
    CURRENT.get().flatten()
}

/// Changes [`current`] for the rest of the [`scope`]. Does nothing outside of one, where other tasks would inherit it.
pub fn set_current(context: Option<Context>) {
    CURRENT.set(CURRENT.get().map(|_| context));
}

/// Runs a function for a span.
pub fn with<T>(context: Option<Context>, work: impl FnOnce() -> T) -> T {
    /// Also after a panic.
    struct Restore(Option<Option<Context>>);
    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0);
        }
    }
    let _restore = Restore(CURRENT.replace(Some(context)));
    work()
}

/// Runs a future with a [`current`] span of its own, on whichever threads poll it.
pub async fn scope<F: Future>(mut context: Option<Context>, future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|cx| {
        with(context, || {
            let polled = future.as_mut().poll(cx);
            context = current();
            polled
        })
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::task::{Poll, Waker};

    use super::*;

    #[test]
    fn only_a_well_formed_traceparent_is_read() {
        let good = "00-000000000000000000000000000000a1-00000000000000b2-01";
        assert_eq!(Context::parse(good), Some(Some(Context { trace: 0xa1, span: 0xb2 })));
        assert_eq!(Context::parse(&good.replace("-01", "-00")), Some(None));
        assert!(Context::parse(&format!("01{}-more", &good[2..])).is_some());
        for (from, to) in [
            ("a1", "00"),
            ("b2", "00"),
            ("a1", "A1"),
            ("a1", "a"),
            ("-01", ""),
            ("-01", "-01-x"),
            ("00-", "ff-"),
            ("-01", "-+1"),
        ] {
            assert_eq!(Context::parse(&good.replacen(from, to, 1)), None, "{from} as {to}");
        }
    }

    #[test]
    fn a_context_stays_with_its_task() {
        let context = Some(Context { trace: 1, span: 2 });
        set_current(context);
        assert_eq!(current(), None);
        let mut is_first = true;
        let task = poll_fn(|_| {
            if std::mem::take(&mut is_first) {
                set_current(context);
                return Poll::Pending;
            }
            Poll::Ready(current())
        });
        let (mut task, mut cx) = (pin!(scope(None, task)), std::task::Context::from_waker(Waker::noop()));
        assert_eq!(task.as_mut().poll(&mut cx), Poll::Pending);
        assert_eq!(current(), None, "the thread's next task has none");
        assert_eq!(task.poll(&mut cx), Poll::Ready(context));
    }
}
