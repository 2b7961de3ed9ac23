//! Request coalescing: concurrent callers with the same key share one operation and its result.
//!
//! The operation continues if its callers are cancelled. Its effects are visible before the next one for that
//! key can start, so a new operation should first check whether it is still needed.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

type Outcome<T> = Shared<BoxFuture<'static, Option<T>>>;

/// The running operations, by key.
pub struct SingleFlight<K, T> {
    open: Arc<Mutex<HashMap<K, Flight<T>>>>,
}

/// A handle to a running operation. Awaiting it is optional.
#[derive(Clone)]
pub struct Flight<T> {
    begun: Instant,
    outcome: Outcome<T>,
}

impl<K, T> Default for SingleFlight<K, T> {
    fn default() -> Self {
        SingleFlight { open: Arc::default() }
    }
}

impl<K, T> SingleFlight<K, T>
where
    K: Clone + Eq + Hash + Send + 'static,
    T: Clone + Send + Sync + 'static,
{
    /// Joins the running operation for `key`, or starts one with `begin`. Must be called within a Tokio runtime.
    pub fn join<F>(&self, key: K, begin: impl FnOnce() -> F) -> Flight<T>
    where
        F: Future<Output = T> + Send + 'static,
    {
        let mut open = self.open.lock();
        if let Some(flight) = open.get(&key) {
            return flight.clone();
        }
        let (done, outcome) = oneshot::channel();
        let flight = Flight { begun: Instant::now(), outcome: outcome.map(Result::ok).boxed().shared() };
        open.insert(key.clone(), flight.clone());
        let (work, all) = (begin(), self.open.clone());
        tokio::spawn(async move {
            let outcome = work.await;
            all.lock().remove(&key);
            // There may be no waiters.
            let _ = done.send(outcome);
        });
        flight
    }

    /// Returns the number of running operations.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.open.lock().len()
    }
}

impl<T: Clone> Flight<T> {
    /// Waits for the result. Returns `None` if this node is shutting down.
    pub async fn outcome(self) -> Option<T> {
        self.outcome.await
    }

    /// Waits for the result until `limit` after the start of the operation, not of this call. Returns `None`
    /// on timeout.
    pub async fn within(self, limit: Duration) -> Option<T> {
        tokio::time::timeout_at(self.begun + limit, self.outcome).await.ok().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::sync::Notify;

    #[tokio::test]
    async fn who_comes_meanwhile_shares_and_who_leaves_ends_nothing() {
        let flights: SingleFlight<u32, usize> = SingleFlight::default();
        let (count, go) = (Arc::new(AtomicUsize::new(0)), Arc::new(Notify::new()));
        let begin = || {
            let (count, go) = (count.clone(), go.clone());
            move || async move {
                go.notified().await;
                count.fetch_add(1, Ordering::SeqCst) + 1
            }
        };
        let first = flights.join(1, begin());
        let others: Vec<_> = (0..100).map(|_| flights.join(1, begin())).collect();
        assert_eq!(first.within(Duration::from_millis(1)).await, None, "it waits no longer than that");
        go.notify_one();
        for other in others {
            assert_eq!(other.outcome().await, Some(1));
        }
        assert_eq!(flights.len(), 0);
        go.notify_one();
        assert_eq!(flights.join(1, begin()).outcome().await, Some(2), "what is over is over");
    }
}
