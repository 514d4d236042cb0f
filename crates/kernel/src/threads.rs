//! Threads that others go before: jobs, for which somebody may wait, and upkeep, for which nobody does.
//!
//! Niceness alone divides a busy processor's time; it does not say who runs first. A thread that wakes waits for the running
//! one to use up its time slice, a millisecond or so, however nice that one is, and a commit wakes a dozen threads one after
//! the other. Linux, from 6.12 on, lets a thread with a shorter slice interrupt one with a longer (`EEVDF`, `PREEMPT_SHORT`).
//! So a thread that gives way asks for a longer slice as well.
//!
//! ```text
//!                niceness   share of a busy processor, beside one of the first kind   time slice
//!   statements       0      .                                                         what the kernel thinks right, up to 3 ms
//!   long, high       5      a third                                                   4 ms
//!   jobs, long      10      a tenth                                                   4 ms
//!   low             15      a thirtieth                                               4 ms
//!   upkeep          15      a thirtieth                                               100 ms
//! ```
//! A job may hold a lock that a statement needs: where it was interrupted meanwhile, and others of its kind are to run, it comes back
//! after a slice of each of them. That is why theirs is no longer than it must be.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use meridian_types::Priority;

thread_local! {
    static IS_LOW: Cell<bool> = const { Cell::new(false) };
}

/// How a thread gives way.
#[derive(Clone, Copy, Debug)]
struct Manner {
    /// How much nicer it is than the main thread. Threads that give way start others, which must not get nicer each time.
    nicer: i32,
    /// Its time slice in nanoseconds.
    slice: u64,
}

const JOB: Manner = Manner { nicer: 10, slice: 4_000_000 };
/// The kernel grants no longer slice.
const UPKEEP: Manner = Manner { nicer: 15, slice: 100_000_000 };
/// The nicest there is.
const NICEST: i32 = 19;

/// From now on the calling thread, and those that it starts, let others go first where processors are short. It can't be taken
/// back. Older kernels heed the niceness only; where the kernel refuses, all stays as it is.
pub fn give_way() {
    behave(JOB);
}

/// The same for a thread whose work can wait for minutes: it lets those that [`give_way`] go first, too.
pub fn give_way_to_jobs() {
    behave(UPKEEP);
}

/// The same for a thread that runs long statements of this priority. The kernel derives its priority at the disk from
/// its niceness.
pub fn give_way_as(priority: Priority) {
    IS_LOW.set(priority == Priority::Low);
    let nicer = match priority {
        Priority::Low => UPKEEP.nicer,
        Priority::Normal => JOB.nicer,
        Priority::High => JOB.nicer / 2,
    };
    behave(Manner { nicer, ..JOB });
}

/// `true` on a thread that works for statements of low priority.
pub fn is_low_thread() -> bool {
    IS_LOW.get()
}

/// The processor time that the calling thread has used.
pub fn thread_time() -> Duration {
    processor_time(libc::CLOCK_THREAD_CPUTIME_ID).expect("every thread has this clock")
}

/// Reads a thread's clock. Returns `None` if the thread has ended.
pub(crate) fn processor_time(clock: libc::clockid_t) -> Option<Duration> {
    // SAFETY: `timespec` is a C structure of integers, for which all zeroes is a value.
    let mut time: libc::timespec = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes one `timespec`, which outlives the call.
    let code = unsafe { libc::clock_gettime(clock, &raw mut time) };
    (code == 0).then(|| Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec as u32))
}

fn behave(manner: Manner) {
    if let Err(error) = ask_for(manner) {
        tracing::debug!(%error, "a thread keeps its priority");
    }
}

fn ask_for(manner: Manner) -> io::Result<()> {
    // SAFETY: `sched_attr` is a C structure of integers, for which all zeroes is a value.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    let size = u32::try_from(size_of::<libc::sched_attr>()).expect("it is a small structure");
    let (this_thread, main_thread, no_flags) = (0, std::process::id(), 0);
    // SAFETY: the kernel writes no more than `size` bytes to the structure, which is as large and outlives the call.
    let code =
        unsafe { libc::syscall(libc::SYS_sched_getattr, main_thread, &raw mut attributes, size, no_flags) };
    if code < 0 {
        return Err(io::Error::last_os_error());
    }
    attributes.size = size;
    attributes.sched_nice = attributes.sched_nice.saturating_add(manner.nicer).min(NICEST);
    attributes.sched_runtime = manner.slice;
    // SAFETY: the kernel reads `size` bytes from the structure, which is as large and outlives the call.
    let code =
        unsafe { libc::syscall(libc::SYS_sched_setattr, this_thread, &raw const attributes, no_flags) };
    if code < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the kernel says of the calling thread, by a way that shares nothing with the code above.
    fn niceness() -> i32 {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").expect("Linux tells of threads");
        // The name, in brackets, may have blanks; the niceness is the 17th field behind it.
        let (_, fields) = stat.rsplit_once(')').expect("the name is in brackets");
        fields.split_whitespace().nth(16).and_then(|n| n.parse().ok()).expect("it is a number")
    }

    #[test]
    fn a_thread_that_gives_way_is_nicer_and_so_are_those_that_it_starts() {
        let before = niceness();
        for (gives_way, manner) in [(give_way as fn(), JOB), (give_way_to_jobs, UPKEEP)] {
            let inner = std::thread::spawn(move || {
                gives_way();
                (niceness(), std::thread::spawn(niceness).join().expect("it does not panic"))
            });
            let after = inner.join().expect("it does not panic");
            let expected = (before + manner.nicer).min(NICEST);
            assert_eq!(after, (expected, expected));
            assert_eq!(niceness(), before, "others stay as they are");
        }
    }
}
