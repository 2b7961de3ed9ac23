//! Running work that blocks.

use tokio::task::JoinHandle;

#[cfg(test)]
use crate::blobs::simulation::scheduler;

/// Runs `work` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    #[cfg(test)]
    if scheduler::is_running() {
        scheduler::wait_for_disk().await;
        return work();
    }
    joined(&mut tokio::task::spawn_blocking(work)).await
}

/// The result of a blocking task. If the task panicked, this panics too. If the runtime shuts down and did not run the
/// task, this waits until it is dropped.
pub(super) async fn joined<T>(task: &mut JoinHandle<T>) -> T {
    #[cfg(test)]
    if scheduler::is_running() {
        return scheduler::block_on(task).expect("a blocking task failed");
    }
    match task.await {
        Ok(value) => value,
        Err(err) if err.is_panic() => std::panic::resume_unwind(err.into_panic()),
        Err(_) => std::future::pending().await,
    }
}
