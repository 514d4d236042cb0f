//! One wait for sockets, for other threads, and for a deadline that is exact to microseconds.
//!
//! Commit wait is often shorter than the millisecond by which async runtimes count.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The token of [`Poller::ring`].
const BELL: u64 = u64::MAX;

/// Events of one wait. The next wait reports the rest.
const EVENTS: usize = 64;

/// Sockets that one thread at a time waits for.
#[derive(Debug)]
pub struct Poller {
    epoll: OwnedFd,
    bell: File,
    /// A ring costs a system call only while this is set.
    is_asleep: AtomicBool,
    /// Linux has `epoll_pwait2` from 5.11 on, and some containers forbid it.
    has_exact_wait: AtomicBool,
}

pub(crate) fn checked(code: i32) -> io::Result<i32> {
    if code < 0 { Err(io::Error::last_os_error()) } else { Ok(code) }
}

impl Poller {
    /// A poller without sockets.
    ///
    /// # Errors
    /// The process has no file descriptors left.
    pub fn new() -> io::Result<Poller> {
        // SAFETY: the call takes no pointer, and nobody else owns the descriptor that it returns.
        let epoll = unsafe { OwnedFd::from_raw_fd(checked(libc::epoll_create1(libc::EPOLL_CLOEXEC))?) };
        // SAFETY: the same holds here.
        let bell = unsafe { File::from_raw_fd(checked(libc::eventfd(0, libc::EFD_CLOEXEC))?) };
        let poller = Poller { epoll, bell, is_asleep: false.into(), has_exact_wait: true.into() };
        // Each write is an edge, so the counter need never be read.
        poller.control(libc::EPOLL_CTL_ADD, poller.bell.as_fd(), libc::EPOLLIN | libc::EPOLLET, BELL)?;
        Ok(poller)
    }

    fn control(&self, operation: i32, fd: BorrowedFd<'_>, events: i32, token: u64) -> io::Result<()> {
        let mut event = libc::epoll_event { events: events.cast_unsigned(), u64: token };
        // SAFETY: both descriptors are open, and the event outlives the call.
        let code =
            unsafe { libc::epoll_ctl(self.epoll.as_raw_fd(), operation, fd.as_raw_fd(), &raw mut event) };
        checked(code).map(drop)
    }

    /// Reports `token` for as long as the socket can be read.
    ///
    /// # Errors
    /// The kernel has no room.
    pub fn add(&self, socket: BorrowedFd<'_>, token: u32) -> io::Result<()> {
        self.control(libc::EPOLL_CTL_ADD, socket, libc::EPOLLIN, token.into())
    }

    /// Sets whether the socket is also reported while it can be written.
    ///
    /// # Errors
    /// The socket was removed.
    pub fn watch_writes(&self, socket: BorrowedFd<'_>, token: u32, is_on: bool) -> io::Result<()> {
        let events = libc::EPOLLIN | if is_on { libc::EPOLLOUT } else { 0 };
        self.control(libc::EPOLL_CTL_MOD, socket, events, token.into())
    }

    /// Stops reporting the socket, if it was added.
    pub fn remove(&self, socket: BorrowedFd<'_>) {
        self.control(libc::EPOLL_CTL_DEL, socket, 0, 0).ok();
    }

    /// Ends the present wait. The caller has first stored its news where the waiter's `patience` looks.
    pub fn ring(&self) {
        if self.is_asleep.load(Ordering::SeqCst) && self.is_asleep.swap(false, Ordering::SeqCst) {
            (&self.bell).write_all(&1u64.to_ne_bytes()).expect("the counter has room for centuries of rings");
        }
    }

    /// Waits for a socket, a ring or the end of `patience`, and adds the tokens of ready sockets. No ring is missed
    /// that comes after `patience` was called. The wait may end early.
    pub fn wait(&self, patience: impl FnOnce() -> Duration, ready: &mut Vec<u32>) {
        self.is_asleep.store(true, Ordering::SeqCst);
        let patience = patience();
        if patience.is_zero() {
            self.is_asleep.store(false, Ordering::SeqCst);
        }
        let mut events = [libc::epoll_event { events: 0, u64: 0 }; EVENTS];
        let count = self.events(patience, &mut events);
        self.is_asleep.store(false, Ordering::SeqCst);
        ready.extend(events[..count].iter().filter_map(|event| u32::try_from(event.u64).ok()));
    }

    /// As [`Poller::wait`], but deaf to rings.
    pub fn wait_for_sockets(&self, patience: Duration, ready: &mut Vec<u32>) {
        let mut events = [libc::epoll_event { events: 0, u64: 0 }; EVENTS];
        let count = self.events(patience, &mut events);
        ready.extend(events[..count].iter().filter_map(|event| u32::try_from(event.u64).ok()));
    }

    fn events(&self, patience: Duration, events: &mut [libc::epoll_event; EVENTS]) -> usize {
        let seconds = patience.as_secs().min(3_600).cast_signed();
        let timeout = libc::timespec { tv_sec: seconds, tv_nsec: patience.subsec_nanos().into() };
        let (epoll, list, no_mask) =
            (self.epoll.as_raw_fd(), events.as_mut_ptr(), std::ptr::null::<libc::sigset_t>());
        if self.has_exact_wait.load(Ordering::Relaxed) {
            // SAFETY: the list has room for `EVENTS` events, and it and the timeout outlive the call.
            let count = unsafe {
                libc::syscall(
                    libc::SYS_epoll_pwait2,
                    epoll,
                    list,
                    EVENTS,
                    &raw const timeout,
                    no_mask,
                    0usize,
                )
            };
            if count < 0 && io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
                self.has_exact_wait.store(false, Ordering::Relaxed);
            }
            return usize::try_from(count).unwrap_or(0);
        }
        let mut any = libc::pollfd { fd: epoll, events: libc::POLLIN, revents: 0 };
        // SAFETY: as above; `any` is the one entry that `ppoll` is told of.
        let count = unsafe {
            libc::ppoll(&raw mut any, 1, &raw const timeout, no_mask);
            libc::epoll_wait(epoll, list, EVENTS as i32, 0)
        };
        usize::try_from(count).unwrap_or(0)
    }
}

/// Makes the calling thread's waits end on time. By default the kernel adds up to 50 microseconds.
pub fn wake_on_time() {
    const SLACK_NANOS: libc::c_ulong = 1_000;
    // SAFETY: the call takes no pointer. If it fails, the default stays.
    unsafe { libc::prctl(libc::PR_SET_TIMERSLACK, SLACK_NANOS) };
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn a_wait_ends_by_a_ring_a_socket_or_its_time() -> io::Result<()> {
        for has_exact_wait in [true, false] {
            let poller = Poller { has_exact_wait: has_exact_wait.into(), ..Poller::new()? };
            let ((mut near, far), mut ready) = (UnixStream::pair()?, Vec::new());
            poller.add(far.as_fd(), 7)?;
            poller.wait(|| Duration::from_micros(50), &mut ready);
            for _ in 0..2 {
                let rings = || {
                    poller.ring();
                    Duration::MAX
                };
                poller.wait(rings, &mut ready);
            }
            assert_eq!(ready, []);
            near.write_all(b"x")?;
            poller.wait(|| Duration::MAX, &mut ready);
            assert_eq!(ready, [7]);
        }
        Ok(())
    }
}
