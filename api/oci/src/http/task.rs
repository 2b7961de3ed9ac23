//! Runs work that must outlive its request.
//!
//! When a client disconnects, its handler is dropped at any `await`. Work that must not be cancelled, or that
//! runs concurrently with the handler, therefore gets its own task. The task keeps the request's ID and span.

use futures::FutureExt as _;
use tokio::task::{JoinError, JoinHandle};
use tracing::Instrument as _;

use super::request_id;

/// Starts `work` on behalf of the current request.
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    // Boxed, so that Tokio's task code is compiled once for each result type.
    let work = work.boxed();
    match request_id::current() {
        Some(id) => tokio::spawn(id.scope(work).in_current_span()),
        None => tokio::spawn(work.in_current_span()),
    }
}

/// Runs `work` to completion, even if the caller is dropped. `stopped` builds the error if the runtime shuts
/// down first.
pub async fn run_to_completion<T: Send + 'static, E: Send + 'static>(
    work: impl Future<Output = Result<T, E>> + Send + 'static,
    stopped: impl FnOnce(JoinError) -> E,
) -> Result<T, E> {
    // A panic terminates the process, so a join error always means shutdown.
    spawn(work).await.unwrap_or_else(|cause| Err(stopped(cause)))
}
