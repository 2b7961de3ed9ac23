//! Lines on their way to standard error, which a thread of its own writes.
//!
//! Nobody waits for the line of a request: those are gathered and written together. For any other line its author waits,
//! since the process may end next, but not for long. So a log that nobody reads holds up no request. What finds no room
//! meanwhile is counted.

use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};
use std::time::Duration;

use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;
use trow_api::http::ACCESS_LOG;

/// How long lines of requests are gathered.
const GATHER: Duration = Duration::from_millis(10);
/// The longest wait for a line. After it nobody waits until the log has been read again.
const PATIENCE: Duration = Duration::from_millis(500);
/// The most bytes that wait with lines of requests, and with other lines.
const REQUESTS_MAX: usize = 4 << 20;
const OTHERS_MAX: usize = 5 << 20;
/// A pipe keeps so many bytes together when others write to it too (`PIPE_BUF`).
const ATOMIC: usize = 4096;

pub(super) struct Queue {
    state: Mutex<State>,
    /// Wakes the thread.
    work: Condvar,
    /// Wakes those who wait for their lines.
    done: Condvar,
}

#[derive(Default)]
struct State {
    lines: Vec<u8>,
    dropped: u64,
    /// How often the thread has taken all lines, and how often it has written them.
    taken: u64,
    written: u64,
    is_awaited: bool,
    is_stalled: bool,
    thread: Option<ThreadId>,
}

impl Queue {
    /// Starts the thread. It tells `report` how many lines were dropped, once `out` takes lines again.
    pub(super) fn start(
        out: impl Write + Send + 'static,
        report: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Arc<Queue>> {
        let queue = Arc::new(Queue { state: Mutex::default(), work: Condvar::new(), done: Condvar::new() });
        let shared = Arc::clone(&queue);
        let thread = thread::Builder::new().name("log".into()).spawn(move || shared.run(out, report))?;
        queue.state().thread = Some(thread.thread().id());
        Ok(queue)
    }

    fn push(&self, line: &[u8], is_request: bool) {
        let mut state = self.state();
        if state.lines.len() >= if is_request { REQUESTS_MAX } else { OTHERS_MAX } {
            state.dropped += 1;
            return;
        }
        let is_first = state.lines.is_empty();
        state.lines.extend_from_slice(line);
        if !is_request {
            self.wait(state);
        } else if is_first {
            drop(state);
            self.work.notify_one();
        }
    }

    /// Waits a moment until all lines are written.
    pub(super) fn flush(&self) {
        self.wait(self.state());
    }

    fn wait(&self, mut state: MutexGuard<'_, State>) {
        if state.is_stalled || state.thread == Some(thread::current().id()) {
            return;
        }
        let round = state.taken + u64::from(!state.lines.is_empty());
        state.is_awaited = true;
        self.work.notify_one();
        let waited = self.done.wait_timeout_while(state, PATIENCE, |state| state.written < round);
        let (mut state, waited) = waited.unwrap_or_else(PoisonError::into_inner);
        state.is_stalled |= waited.timed_out();
    }

    fn run(&self, mut out: impl Write, report: impl Fn(u64)) -> ! {
        let mut lines = Vec::new();
        loop {
            let state = self.work.wait_while(self.state(), |state| state.lines.is_empty());
            let state = state.unwrap_or_else(PoisonError::into_inner);
            let gathered = self.work.wait_timeout_while(state, GATHER, |state| !state.is_awaited);
            let (mut state, _) = gathered.unwrap_or_else(PoisonError::into_inner);
            std::mem::swap(&mut state.lines, &mut lines);
            (state.taken, state.is_awaited) = (state.taken + 1, false);
            let dropped = std::mem::take(&mut state.dropped);
            drop(state);

            // If standard error is closed, there is nobody to tell.
            let _ = write_whole_lines(&mut out, &lines);
            lines.clear();
            lines.shrink_to(256 << 10);

            let mut state = self.state();
            state.written += 1;
            // A reader that is merely slow is not waited for either, until it has caught up.
            state.is_stalled &= state.lines.len() > ATOMIC;
            drop(state);
            self.done.notify_all();
            if dropped > 0 {
                report(dropped);
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Writes `lines` in pieces that end with a line, so that the audit trail can go to the same pipe.
fn write_whole_lines(out: &mut impl Write, mut lines: &[u8]) -> io::Result<()> {
    let is_end = |byte: &u8| *byte == b'\n';
    while !lines.is_empty() {
        let end = lines[..lines.len().min(ATOMIC)]
            .iter()
            .rposition(is_end)
            .or_else(|| lines.iter().position(is_end));
        let (piece, rest) = lines.split_at(end.map_or(lines.len(), |end| end + 1));
        out.write_all(piece)?;
        lines = rest;
    }
    Ok(())
}

/// The queue as `tracing` writes to it.
pub(super) struct Lines(pub(super) Arc<Queue>);

/// Takes one whole line at a time.
pub(super) struct Line<'a> {
    queue: &'a Queue,
    is_request: bool,
}

impl<'a> MakeWriter<'a> for Lines {
    type Writer = Line<'a>;

    fn make_writer(&'a self) -> Line<'a> {
        Line { queue: &self.0, is_request: false }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Line<'a> {
        Line { queue: &self.0, is_request: event.target() == ACCESS_LOG }
    }
}

impl Write for Line<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.queue.push(line, self.is_request);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_line_that_is_no_request_is_written_behind_earlier_ones_before_its_author_goes_on() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let queue = Queue::start(file.reopen().unwrap(), drop).unwrap();
        queue.push(b"request\n", true);
        queue.push(b"other\n", false);
        assert_eq!(std::fs::read_to_string(file.path()).unwrap(), "request\nother\n");
    }

    #[test]
    fn a_log_that_nobody_reads_holds_nobody_up_and_every_line_is_written_or_counted() {
        let ((reader, writer), (report, reports)) = (io::pipe().unwrap(), mpsc::channel());
        let queue = Queue::start(writer, move |lines| report.send(lines).unwrap()).unwrap();
        let (line, all) = ([&[b'x'; 999][..], b"\n"].concat(), 3 * REQUESTS_MAX / 1000);
        (0..all).for_each(|_| queue.push(&line, true));
        (0..1000).for_each(|_| queue.push(b"other\n", false));
        queue.push(b"last\n", false);

        let read = BufReader::new(reader).lines().map(Result::unwrap).take_while(|line| line != "last");
        let (others, requests): (Vec<_>, Vec<_>) = read.partition(|line| line == "other");
        assert_eq!(others.len(), 1000);
        let mut counted = 0;
        while counted < all - requests.len() {
            counted += reports.recv_timeout(Duration::from_secs(60)).unwrap() as usize;
        }
        assert!(counted > 0 && counted + requests.len() == all);
    }
}
