//! Joins storage tasks, whose failure is fatal to the node.

use tokio::task::{JoinError, JoinHandle};

/// Waits for a task that is never aborted. Call it only from a task of the same runtime.
///
/// Such a task is cancelled only when the runtime shuts down, which is not a storage failure. The future then stays
/// pending, so that nothing is acknowledged before the runtime drops the caller.
///
/// # Errors
/// The task panicked.
pub(super) async fn join<T>(task: JoinHandle<T>) -> Result<T, JoinError> {
    match task.await {
        Err(error) if error.is_cancelled() => std::future::pending().await,
        result => result,
    }
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn a_panic_is_an_error() {
        let work: fn() = || panic!("expected");
        assert!(super::join(tokio::task::spawn_blocking(work)).await.unwrap_err().is_panic());
    }
}
