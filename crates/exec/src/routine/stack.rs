//! Functions that call each other take stack: a future is polled through all those around it.

use std::future::Future;
use std::pin::pin;

/// What a call takes at most, with what it calls that is no function.
const ROOM: usize = 256 << 10;
/// What is added where there is less.
const SEGMENT: usize = 4 << 20;

/// Awaits a future on a stack that has room for it.
pub async fn grown<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    std::future::poll_fn(|cx| stacker::maybe_grow(ROOM, SEGMENT, || future.as_mut().poll(cx))).await
}
