//! A bounded queue of log lines, which a dedicated thread writes to standard error.
//!
//! Access log lines are batched and never waited for. For other lines, the caller waits briefly, because the process
//! may exit next. A blocked reader therefore delays no request. Lines that do not fit are dropped and counted.
//!
//! `tracing-appender` cannot replace this. It loses queued lines on `process::exit`, including the error that explains
//! the exit, and under load it drops errors as readily as access log lines.

use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};
use std::time::Duration;

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;
use trow_api_oci::http::ACCESS_LOG;

/// The time for which access log lines are batched.
const BATCH_DELAY: Duration = Duration::from_millis(10);
/// The maximum time that a caller waits for its line to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);
/// The largest write that is atomic on a pipe shared with other writers (`PIPE_BUF`).
const PIPE_BUF: usize = 4096;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Urgency {
    Request,
    Other,
    /// An error, which may explain why the process exits.
    Error,
}

impl Urgency {
    /// Returns the queue size in bytes at which lines of this urgency are dropped.
    fn queue_limit(self) -> usize {
        match self {
            Urgency::Request => 4 << 20,
            Urgency::Other => 5 << 20,
            Urgency::Error => 6 << 20,
        }
    }
}

pub(super) struct Queue {
    state: Mutex<State>,
    /// Wakes the thread.
    work: Condvar,
    /// Wakes callers that are waiting for their lines to be written.
    done: Condvar,
}

#[derive(Default)]
struct State {
    lines: Vec<u8>,
    dropped: u64,
    /// The number of batches that the thread has taken, and the number that it has written.
    taken: u64,
    written: u64,
    is_awaited: bool,
    /// Set when a wait times out. `is_stalled` lasts until the reader catches up, and `is_stuck` until it accepts
    /// a batch.
    is_stalled: bool,
    is_stuck: bool,
    thread: Option<ThreadId>,
}

impl Queue {
    /// Starts the thread. Once `out` accepts lines again, it calls `report` with the number dropped.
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

    fn push(&self, line: &[u8], urgency: Urgency) {
        let mut state = self.state();
        let is_report = urgency != Urgency::Request && state.thread == Some(thread::current().id());
        if state.lines.len() >= urgency.queue_limit() && !is_report {
            state.dropped += 1;
            return;
        }
        let is_first = state.lines.is_empty();
        state.lines.extend_from_slice(line);
        match urgency {
            _ if is_report => {}
            Urgency::Error => self.wait(state),
            Urgency::Other if !state.is_stalled => self.wait(state),
            _ if is_first => {
                drop(state);
                self.work.notify_one();
            }
            _ => {}
        }
    }

    /// Waits briefly for all queued lines to be written.
    pub(super) fn flush(&self) {
        self.wait(self.state());
    }

    fn wait(&self, mut state: MutexGuard<'_, State>) {
        if state.is_stuck {
            return;
        }
        let round = state.taken + u64::from(!state.lines.is_empty());
        state.is_awaited = true;
        self.work.notify_one();
        let waited = self.done.wait_timeout_while(state, FLUSH_TIMEOUT, |state| state.written < round);
        let (mut state, waited) = waited.unwrap_or_else(PoisonError::into_inner);
        if waited.timed_out() {
            (state.is_stalled, state.is_stuck) = (true, true);
        }
    }

    fn run(&self, mut out: impl Write, report: impl Fn(u64)) -> ! {
        let mut lines = Vec::new();
        loop {
            let state = self.work.wait_while(self.state(), |state| state.lines.is_empty());
            let state = state.unwrap_or_else(PoisonError::into_inner);
            let gathered = self.work.wait_timeout_while(state, BATCH_DELAY, |state| !state.is_awaited);
            let (mut state, _) = gathered.unwrap_or_else(PoisonError::into_inner);
            std::mem::swap(&mut state.lines, &mut lines);
            (state.taken, state.is_awaited) = (state.taken + 1, false);
            drop(state);

            let unwritten = write_whole_lines(&mut out, &lines);
            let failed = memchr::memchr_iter(b'\n', unwritten).count() as u64;
            lines.clear();
            lines.shrink_to(256 << 10);

            let mut state = self.state();
            (state.written, state.is_stuck) = (state.written + 1, false);
            // Callers do not wait for a slow reader either, until it has caught up.
            state.is_stalled &= state.lines.len() > PIPE_BUF;
            state.dropped += failed;
            let dropped = if failed == 0 { std::mem::take(&mut state.dropped) } else { 0 };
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

/// Writes `lines` in chunks that end on line boundaries, so that the audit log can share the pipe. Returns the
/// lines that could not be written.
fn write_whole_lines<'a>(out: &mut impl Write, mut lines: &'a [u8]) -> &'a [u8] {
    let is_end = |byte: &u8| *byte == b'\n';
    while !lines.is_empty() {
        let end = lines[..lines.len().min(PIPE_BUF)]
            .iter()
            .rposition(is_end)
            .or_else(|| lines.iter().position(is_end));
        let (piece, rest) = lines.split_at(end.map_or(lines.len(), |end| end + 1));
        if out.write_all(piece).is_err() {
            break;
        }
        lines = rest;
    }
    lines
}

/// The `tracing` adapter for the queue.
pub(super) struct QueueMakeWriter(pub(super) Arc<Queue>);

/// A writer that accepts one whole line per write.
pub(super) struct QueueWriter<'a> {
    queue: &'a Queue,
    urgency: Urgency,
}

impl<'a> MakeWriter<'a> for QueueMakeWriter {
    type Writer = QueueWriter<'a>;

    fn make_writer(&'a self) -> QueueWriter<'a> {
        QueueWriter { queue: &self.0, urgency: Urgency::Other }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> QueueWriter<'a> {
        let urgency = match (event.target(), *event.level()) {
            (ACCESS_LOG, _) => Urgency::Request,
            (_, Level::ERROR) => Urgency::Error,
            _ => Urgency::Other,
        };
        QueueWriter { queue: &self.0, urgency }
    }
}

impl Write for QueueWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.queue.push(line, self.urgency);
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
        queue.push(b"request\n", Urgency::Request);
        queue.push(b"other\n", Urgency::Other);
        assert_eq!(std::fs::read_to_string(file.path()).unwrap(), "request\nother\n");
    }

    #[test]
    fn a_log_that_nobody_reads_holds_nobody_up_and_every_line_is_written_or_counted() {
        let ((reader, writer), (report, reports)) = (io::pipe().unwrap(), mpsc::channel());
        let queue = Queue::start(writer, move |lines| report.send(lines).unwrap()).unwrap();
        let (line, all) = ([&[b'x'; 999][..], b"\n"].concat(), 3 * Urgency::Request.queue_limit() / 1000);
        (0..all).for_each(|_| queue.push(&line, Urgency::Request));
        (0..1000).for_each(|_| queue.push(b"other\n", Urgency::Other));
        queue.push(b"last\n", Urgency::Other);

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
