//! A timer that is exact to microseconds, and that an async runtime can wait for as for a socket.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::time::Duration;

use crate::poller::checked;

/// A descriptor that becomes readable after `delay`.
///
/// # Errors
/// The process has no file descriptors left.
pub fn alarm(delay: Duration) -> io::Result<OwnedFd> {
    // SAFETY: the call takes no pointer, and nobody else owns the descriptor that it returns.
    let timer = unsafe {
        OwnedFd::from_raw_fd(checked(libc::timerfd_create(libc::CLOCK_MONOTONIC, libc::TFD_CLOEXEC))?)
    };
    // A delay of zero would switch the timer off.
    let delay = delay.max(Duration::from_nanos(1));
    let once = libc::itimerspec {
        it_interval: libc::timespec { tv_sec: 0, tv_nsec: 0 },
        it_value: libc::timespec {
            tv_sec: delay.as_secs().cast_signed(),
            tv_nsec: delay.subsec_nanos().into(),
        },
    };
    // SAFETY: the descriptor is open, and the setting outlives the call.
    checked(unsafe { libc::timerfd_settime(timer.as_raw_fd(), 0, &raw const once, std::ptr::null_mut()) })?;
    Ok(timer)
}
