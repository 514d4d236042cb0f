//! Output whose reader has left.

/// Lets the process end in silence once nobody reads what it prints, as other tools do: `meridian status | head`. Rust has it
/// go on, and then the next line that it prints fails. For commands that print an answer, not for servers.
pub fn end_with_the_reader() {
    let handler: extern "C" fn(libc::c_int) = on_broken_pipe;
    // SAFETY: the handler makes only calls that are safe in a signal handler.
    unsafe {
        libc::signal(libc::SIGPIPE, handler as libc::sighandler_t);
    }
}

/// A socket that a node has closed raises the same signal. The command must outlive that, to report the error.
extern "C" fn on_broken_pipe(signal: libc::c_int) {
    let mut outputs =
        [libc::STDOUT_FILENO, libc::STDERR_FILENO].map(|fd| libc::pollfd { fd, events: 0, revents: 0 });
    // SAFETY: `outputs` has two entries and outlives the call. Without events, `poll` counts only broken descriptors.
    unsafe {
        if libc::poll(outputs.as_mut_ptr(), 2, 0) > 0 {
            libc::signal(signal, libc::SIG_DFL);
            libc::raise(signal);
        }
    }
}
