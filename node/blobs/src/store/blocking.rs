//! Runs blocking work. In the simulation, its scheduler decides when that work completes.

use tokio::task::JoinHandle;

#[cfg(test)]
use crate::simulation::scheduler;

/// Runs `work` on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    #[cfg(test)]
    if scheduler::is_running() {
        scheduler::wait_for_disk().await;
        return work();
    }
    trow_raft_consensus::blocking(work).await
}

/// Awaits a blocking task and propagates its panic.
pub(super) async fn join_blocking<T>(task: &mut JoinHandle<T>) -> T {
    #[cfg(test)]
    if scheduler::is_running() {
        return scheduler::block_on(task).expect("a blocking task failed");
    }
    trow_raft_consensus::join_blocking(task).await
}
