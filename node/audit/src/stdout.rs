//! Copies records to standard output on a dedicated thread, so that a stalled reader cannot block the files.

use std::io::{self, Write as _};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use trow_api_admin::audit::record::AuditRecord;
use trow_raft_types::ClusterId;
use trow_raft_types::clock;

/// The maximum number of bytes queued for the reader.
const QUEUE_MAX: usize = 16 << 20;
/// The time to wait for the reader at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A handle to the output thread, which exits when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Stdout {
    jobs: mpsc::Sender<Job>,
    counts: Arc<Counts>,
}

enum Job {
    Print(ClusterId, Vec<u8>),
    Confirm(mpsc::Sender<()>),
}

#[derive(Default)]
struct Counts {
    queued_bytes: AtomicUsize,
    dropped_lines: AtomicU64,
}

impl Stdout {
    pub(crate) fn start(node: &str) -> io::Result<Stdout> {
        let (jobs, queue) = mpsc::channel();
        let stdout = Stdout { jobs, counts: Arc::default() };
        let (node, counts) = (node.to_owned(), stdout.counts.clone());
        std::thread::Builder::new()
            .name("audit-stdout".to_owned())
            .spawn(move || run(queue, &counts, &node))?;
        Ok(stdout)
    }

    pub(crate) fn print(&self, cluster: ClusterId, lines: &[u8]) {
        if self.counts.queued_bytes.load(Relaxed) > QUEUE_MAX {
            self.counts.dropped_lines.fetch_add(count_lines(lines), Relaxed);
        } else {
            self.counts.queued_bytes.fetch_add(lines.len(), Relaxed);
            let _ = self.jobs.send(Job::Print(cluster, lines.to_vec()));
        }
    }

    /// Waits briefly for all queued records to be printed.
    pub(crate) fn finish(&self) {
        let (confirm, confirmed) = mpsc::channel();
        let _ = self.jobs.send(Job::Confirm(confirm));
        let _ = confirmed.recv_timeout(FLUSH_TIMEOUT);
    }
}

fn run(queue: mpsc::Receiver<Job>, counts: &Counts, node: &str) {
    for job in queue {
        match job {
            Job::Confirm(confirm) => drop(confirm),
            Job::Print(cluster, mut lines) => {
                counts.queued_bytes.fetch_sub(lines.len(), Relaxed);
                if let count @ 1.. = counts.dropped_lines.swap(0, Relaxed) {
                    let why = "records were dropped from standard output because the reader was too slow";
                    let mut gap = AuditRecord::gap(cluster, node, clock::now(), why.to_owned());
                    gap.data.count = Some(count);
                    gap.write(&mut lines);
                }
                // Write each record separately, so that a pipe shared with Trow's own log keeps it intact. If the
                // output is closed, there is nowhere to report the error.
                let mut out = io::stdout().lock();
                let _ = lines.split_inclusive(|byte| *byte == b'\n').try_for_each(|line| out.write_all(line));
            }
        }
    }
}

/// Counts the lines in a buffer.
pub(crate) fn count_lines(lines: &[u8]) -> u64 {
    memchr::memchr_iter(b'\n', lines).count() as u64
}
