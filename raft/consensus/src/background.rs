//! Threads of low priority for long work, so that applying entries and answering requests goes first where
//! cores are short.
//!
//! A runtime that ends waits for them, as for all blocking work.

use std::panic::resume_unwind;
use std::thread;

use tokio::task::{JoinHandle, spawn_blocking};

/// Added to the thread's niceness. It then gets about a third of another thread's share of a core, and never
/// starves.
const NICER: i32 = 5;

/// Runs `work` on a thread of its own, called `name`. Panics if there can be no more threads, as
/// `spawn_blocking` does.
pub(crate) fn run<T: Send + 'static>(
    name: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let work = move || {
        // On Linux this concerns only this thread. If it fails, the work is done all the same.
        let _ = rustix::process::nice(NICER);
        work()
    };
    // Not on a thread of the pool: niceness cannot be lowered again, and the thread has other work later.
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
        assert_eq!(found, (before + NICER).min(19));
        assert_eq!(niceness(), before, "whoever asked kept its own");
        assert_eq!(spawn_blocking(niceness).await.unwrap(), before, "and so did the pool");
    }

    #[tokio::test]
    async fn whoever_waits_hears_of_a_panic() {
        let work: fn() = || panic!("planted");
        assert!(run("test", work).await.unwrap_err().is_panic());
    }
}
