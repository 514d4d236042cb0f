//! Stops synchronous computations that take too long or allocate too much.
//!
//! A computation runs in a [`scope`], and its loops call [`tick`]. Ticks and allocations use up fuel. When the fuel is gone,
//! the next tick compares the bytes that the scope holds with its allowance, and asks the thread's [`Check`]. A refusal
//! unwinds to the scope, so comparisons, printers and tree walks need neither a context nor a `Result`.
//!
//! Code in a scope must not leave shared state half changed at a tick. It uses [`shielded`] where it would, and `OnceLock`
//! instead of `LazyLock`, which unwinding poisons.

mod heap;

use std::any::Any;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

pub use heap::{note_allocated, note_freed, process_bytes, take_thread_peak, thread_bytes};

/// Work between two checks. A unit is about a nanosecond, or a byte that is allocated.
const FUEL: usize = 256 << 10;

/// Decides if a computation may go on. The argument is the bytes that it holds or is about to allocate.
pub type Check = fn(usize) -> Result<(), Box<dyn Any + Send>>;

/// The reason why a scope ended early.
#[derive(Debug)]
pub enum Stop {
    /// The scope needed more bytes than its allowance.
    Exceeded,
    /// The error of the thread's [`Check`].
    Refused(Box<dyn Any + Send>),
}

#[derive(Clone, Copy)]
struct Scope {
    /// [`thread_bytes`] when the scope began.
    base: isize,
    allowance: usize,
}

thread_local! {
    static LEFT: Cell<usize> = const { Cell::new(FUEL) };
    static SCOPE: Cell<Option<Scope>> = const { Cell::new(None) };
    static CHECK: Cell<Option<Check>> = const { Cell::new(None) };
}

/// Installs the check of this thread, with fresh fuel.
pub fn set_check(check: Option<Check>) {
    CHECK.set(check);
    LEFT.set(FUEL);
}

/// Counts work, and may unwind to the enclosing scope.
pub fn tick(units: usize) {
    if burn(units) {
        check(0);
    }
}

/// Announces an allocation, and unwinds to the enclosing scope if there is no room for it.
pub fn reserve(bytes: usize) {
    if burn(bytes) {
        check(bytes);
    }
}

/// `true` if the fuel is gone.
fn burn(units: usize) -> bool {
    let left = LEFT.get().saturating_sub(units);
    LEFT.set(left);
    left == 0
}

#[cold]
fn check(more: usize) {
    LEFT.set(FUEL);
    let scope = SCOPE.get().filter(|_| !std::thread::panicking());
    let bytes = scope.map_or(0, |scope| {
        thread_bytes().wrapping_sub(scope.base).max(0).unsigned_abs().saturating_add(more)
    });
    if scope.is_some_and(|scope| bytes > scope.allowance) {
        resume_unwind(Box::new(Stop::Exceeded));
    }
    // Outside of a scope nothing can be stopped, but the check may still hand the thread's other work away.
    if let Some(check) = CHECK.get()
        && let Err(reason) = shielded(|| check(bytes))
        && scope.is_some()
    {
        resume_unwind(Box::new(Stop::Refused(reason)));
    }
}

/// Puts the enclosing scope back when dropped.
struct Restore(Option<Scope>);

impl Drop for Restore {
    fn drop(&mut self) {
        SCOPE.set(self.0);
    }
}

/// Begins a scope, unless the thread is in one.
fn enter(allowance: usize) -> Option<Restore> {
    SCOPE.get().is_none().then(|| Restore(SCOPE.replace(Some(Scope { base: thread_bytes(), allowance }))))
}

/// Runs a computation that may hold `allowance` bytes. A scope within another one is a part of the outer one, so that code in
/// between cannot mistake a stop for an error of its data.
///
/// # Errors
/// A tick has stopped the computation.
pub fn scope<T>(allowance: usize, work: impl FnOnce() -> T) -> Result<T, Stop> {
    let Some(_outermost) = enter(allowance) else { return Ok(work()) };
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload| match payload.downcast() {
        Ok(stop) => *stop,
        Err(panic) => resume_unwind(panic),
    })
}

/// Runs code that the enclosing scope must not interrupt.
pub fn shielded<T>(work: impl FnOnce() -> T) -> T {
    let _enclosing = Restore(SCOPE.take());
    work()
}

/// Runs code that draws conclusions from the errors of its scopes. Only their allowances stop them: the thread's [`Check`]
/// depends on the moment, and its refusal would be mistaken for a property of the data.
pub fn unchecked<T>(work: impl FnOnce() -> T) -> T {
    struct RestoreCheck(Option<Check>);
    impl Drop for RestoreCheck {
        fn drop(&mut self) {
            CHECK.set(self.0);
        }
    }
    let _check = RestoreCheck(CHECK.take());
    work()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bytes_that_a_scope_still_holds_count() {
        let run = |freed| {
            scope(10 * FUEL, || {
                for _ in 0..20 {
                    note_allocated(FUEL);
                    tick(1);
                    note_freed(freed);
                }
            })
        };
        assert!(matches!(run(0), Err(Stop::Exceeded)));
        assert!(run(FUEL).is_ok());
    }

    #[test]
    fn a_refusal_ends_the_outermost_scope_and_nothing_else() {
        set_check(Some(|_| Err(Box::new(()))));
        tick(FUEL);
        assert!(unchecked(|| scope(0, || tick(FUEL))).is_ok());
        assert!(scope(0, || shielded(|| tick(FUEL))).is_ok());
        assert!(matches!(scope(0, || scope(0, || tick(FUEL)).is_ok()), Err(Stop::Refused(_))));
        set_check(None);
    }
}
