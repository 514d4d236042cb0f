//! Writes log lines on a thread of their own, because standard error may lie on a disk that hangs.
//!
//! A thread that logs waits for its line, so lines survive a crash that follows them. But it waits only briefly, and not
//! at all while the output is behind. The thread that sends beats can therefore report the disk that holds up its log.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_millis(50);

/// Further lines are dropped and counted.
const QUEUED_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// The lines that were queued and written so far.
    queued: u64,
    written: u64,
    dropped: u64,
    /// A thread has waited in vain, and the queue has not been empty since.
    is_behind: bool,
}

/// Takes one whole line with each write.
#[derive(Default)]
pub(crate) struct LogQueue {
    state: Mutex<State>,
    has_lines: Condvar,
    has_written: Condvar,
}

impl LogQueue {
    /// Starts the thread, which lives as long as the process.
    pub(crate) fn start(output: impl Write + Send + 'static) -> io::Result<Arc<LogQueue>> {
        let queue = Arc::new(LogQueue::default());
        let shared = queue.clone();
        std::thread::Builder::new().name("logger".to_owned()).spawn(move || shared.run(output))?;
        Ok(queue)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, mut output: impl Write) {
        loop {
            let waited = self.has_lines.wait_while(self.lock(), |state| state.lines.is_empty());
            let line = waited.unwrap_or_else(PoisonError::into_inner).lines.pop_front().unwrap_or_default();
            // An error of the log has no place to be reported.
            let _written = output.write_all(&line);
            let mut state = self.lock();
            state.bytes -= line.len();
            state.written += 1;
            state.is_behind &= !state.lines.is_empty();
            let dropped = if state.lines.is_empty() { std::mem::take(&mut state.dropped) } else { 0 };
            // This thread must not wait for its own line.
            state.is_behind |= dropped > 0;
            drop(state);
            self.has_written.notify_all();
            if dropped > 0 {
                tracing::warn!(dropped, "lines of the log were dropped, because its output did not keep up");
                self.lock().is_behind = false;
            }
        }
    }

    /// Waits until the lines so far are written, but no longer than `patience`.
    pub(crate) fn drain(&self, patience: Duration) {
        let state = self.lock();
        let last = state.queued;
        let waited = self.has_written.wait_timeout_while(state, patience, |state| state.written < last);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.is_behind |= state.written < last;
    }
}

impl Write for &LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut state = self.lock();
        if state.bytes >= QUEUED_BYTES_MAX {
            state.dropped += 1;
            return Ok(line.len());
        }
        state.bytes += line.len();
        state.queued += 1;
        state.lines.push_back(line.to_vec());
        let is_behind = state.is_behind;
        drop(state);
        self.has_lines.notify_one();
        if !is_behind {
            self.drain(PATIENCE);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn an_output_that_stands_still_blocks_no_writer_and_gets_the_first_lines_in_order() {
        let (mut reader, writer) = io::pipe().expect("a pipe");
        let queue = LogQueue::start(writer).expect("a thread");
        for number in 0..=u8::MAX {
            (&*queue).write_all(&vec![number; 128 << 10]).expect("the queue takes everything");
        }
        assert!(queue.lock().dropped > 0);
        let mut read = vec![0; QUEUED_BYTES_MAX];
        reader.read_exact(&mut read).expect("the queued lines");
        assert!(read.iter().enumerate().all(|(at, byte)| usize::from(*byte) == at >> 17));
    }
}
