//! Starting tasks without compiling tokio's code for tasks anew for each of them.
//!
//! That code is large, and `tokio::spawn` makes four copies of it for every type of future. Boxed futures share theirs.

use futures::future::BoxFuture;
use tokio::task::{JoinHandle, JoinSet};

/// As [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(Box::pin(work) as BoxFuture<'static, T>)
}

/// As [`JoinSet::spawn`].
pub fn spawn_in<T: Send + 'static>(set: &mut JoinSet<T>, work: impl Future<Output = T> + Send + 'static) {
    set.spawn(Box::pin(work) as BoxFuture<'static, T>);
}
