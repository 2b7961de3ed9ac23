//! Low-priority threads for long-running work, so that applying entries and serving requests take
//! precedence when CPU is scarce.
//!
//! Runtime shutdown waits for these threads, as for all blocking work.

use std::panic::resume_unwind;
use std::thread;

use tokio::task::{JoinHandle, spawn_blocking};

/// The name of the thread that verifies the metadata store. The database panics on some corrupt pages. On
/// this thread, a panic is reported as corruption and need not terminate the process.
pub const CHECKING_THREAD: &str = "check-state";
/// The increment to the thread's niceness. The thread gets about a third of a normal thread's CPU share,
/// and never starves.
const NICE_INCREMENT: i32 = 5;

/// Runs `work` on a dedicated thread called `name`. Like `spawn_blocking`, panics if no thread can be spawned.
pub(crate) fn run<T: Send + 'static>(
    name: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let work = move || {
        // On Linux, this affects only the current thread. A failure is harmless.
        let _ = rustix::process::nice(NICE_INCREMENT);
        work()
    };
    // Do not renice a pool thread: it is reused for other work, and niceness cannot be lowered again.
    spawn_blocking(move || {
        let thread = thread::Builder::new().name(name.to_owned()).spawn(work);
        thread.expect("no thread can be made").join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn niceness() -> i32 {
        rustix::process::nice(0).unwrap()
    }

    #[tokio::test]
    async fn what_may_wait_has_a_lower_priority_and_nothing_else_has() {
        let before = niceness();
        let found = run("test", niceness).await.unwrap();
        assert_eq!(found, (before + NICE_INCREMENT).min(19));
        assert_eq!(niceness(), before, "whoever asked kept its own");
        assert_eq!(spawn_blocking(niceness).await.unwrap(), before, "and so did the pool");
    }

    #[tokio::test]
    async fn whoever_waits_hears_of_a_panic() {
        let work: fn() = || panic!("planted");
        assert!(run("test", work).await.unwrap_err().is_panic());
    }
}
