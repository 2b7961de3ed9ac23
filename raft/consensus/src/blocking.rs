//! Runs blocking work, such as a scan of the metadata, outside the async runtime's worker threads.

use std::any::Any;

use tokio::task::JoinHandle;

/// Runs `work` on a blocking thread.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let result = join_blocking(&mut spawn_boxed(Box::new(move || Box::new(work())))).await;
    *result.downcast().expect("the task returns the result of `work`")
}

/// Not generic, so that Tokio's task code is compiled once and not for each of the many callers.
fn spawn_boxed(work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>) -> JoinHandle<Box<dyn Any + Send>> {
    tokio::task::spawn_blocking(work)
}

/// Awaits a blocking task and propagates its panic. If the runtime shuts down without running the task, this
/// future never completes.
pub async fn join_blocking<T>(task: &mut JoinHandle<T>) -> T {
    match task.await {
        Ok(value) => value,
        Err(err) if err.is_panic() => std::panic::resume_unwind(err.into_panic()),
        Err(_) => std::future::pending().await,
    }
}
