//! Caches a figure that is expensive to count in a large state.
//!
//! One count runs at a time, and slow counts take at most a tenth of the time. In between, callers get the
//! last result.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};

/// A count that takes less is repeated whenever the state has changed.
const QUICK: Duration = Duration::from_millis(20);

/// Counts one figure. Cheap to clone.
#[derive(Clone)]
pub struct Recount<T> {
    count: fn(&View) -> Result<T, StateError>,
    last: watch::Sender<Option<T>>,
    /// The log index of the last count, and when the next may begin. Locked while one runs.
    turn: Arc<Mutex<(u64, Instant)>>,
}

impl<T: Clone + Send + Sync + 'static> Recount<T> {
    /// Nothing is counted before it is asked for.
    pub fn new(count: fn(&View) -> Result<T, StateError>) -> Self {
        Recount { count, last: watch::Sender::new(None), turn: Arc::new(Mutex::new((0, Instant::now()))) }
    }

    /// The figure as it is now, or the last one if counting takes longer than `wait`.
    pub async fn get(&self, metadata: &Metadata, wait: Duration) -> Option<T> {
        let asked = *metadata.applied().borrow();
        let counted = async {
            let mut turn = self.turn.clone().lock_owned().await;
            if turn.0 >= asked || turn.1 > Instant::now() {
                return;
            }
            let (this, view, began) = (self.clone(), metadata.local(), Instant::now());
            let _ = tokio::task::spawn_blocking(move || {
                // A state that cannot be read ends the process elsewhere.
                this.last.send_replace((this.count)(&view).ok());
                let rest = began.elapsed().saturating_sub(QUICK) * 9;
                *turn = (view.applied().unwrap_or_default(), Instant::now() + rest);
            })
            .await;
        };
        let _ = timeout(wait, counted).await;
        self.last()
    }

    /// The figure as it was last counted.
    pub fn last(&self) -> Option<T> {
        self.last.borrow().clone()
    }
}
