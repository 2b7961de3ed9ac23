//! Caches an aggregate that is expensive to compute over a large metadata store.
//!
//! Only one computation runs at a time, and slow computations use at most a tenth of the elapsed time. In
//! between, callers get the previous result, unless they require the current one.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};

/// A computation faster than this is not throttled, and is repeated whenever the metadata has changed.
const THROTTLE_THRESHOLD: Duration = Duration::from_millis(20);

type Count<T> = dyn Fn(&View) -> Result<T, StateError> + Send + Sync;

/// A cached aggregate of the metadata store. Cheap to clone.
#[derive(Clone)]
pub struct CachedCount<T> {
    count: Arc<Count<T>>,
    last: watch::Sender<Option<T>>,
    /// The applied index of the last computation, and the earliest start of the next. Locked while one runs.
    schedule: Arc<Mutex<(u64, Instant)>>,
}

impl<T: Clone + Send + Sync + 'static> CachedCount<T> {
    /// Creates an empty cache. The value is first computed when it is requested.
    pub fn new(count: impl Fn(&View) -> Result<T, StateError> + Send + Sync + 'static) -> Self {
        CachedCount {
            count: Arc::new(count),
            last: watch::Sender::new(None),
            schedule: Arc::new(Mutex::new((0, Instant::now()))),
        }
    }

    /// Returns the current value, or the previous one if the computation is throttled or takes longer than `wait`.
    pub async fn get(&self, metadata: &Metadata, wait: Duration) -> Option<T> {
        let _ = timeout(wait, self.update(metadata, true)).await;
        self.last()
    }

    /// Returns the current value without throttling, or `None` if the computation takes longer than `wait`.
    pub async fn current(&self, metadata: &Metadata, wait: Duration) -> Option<T> {
        timeout(wait, self.update(metadata, false)).await.ok().and_then(|()| self.last())
    }

    async fn update(&self, metadata: &Metadata, is_throttled: bool) {
        let asked = *metadata.applied().borrow();
        let mut turn = self.schedule.clone().lock_owned().await;
        if turn.0 >= asked || is_throttled && turn.1 > Instant::now() {
            return;
        }
        let (this, view, began) = (self.clone(), metadata.local(), Instant::now());
        let _ = tokio::task::spawn_blocking(move || {
            // An unreadable metadata store terminates the process elsewhere.
            this.last.send_replace((this.count)(&view).ok());
            let rest = began.elapsed().saturating_sub(THROTTLE_THRESHOLD) * 9;
            *turn = (view.applied().unwrap_or_default(), Instant::now() + rest);
        })
        .await;
    }

    /// Returns the most recently computed value.
    pub fn last(&self) -> Option<T> {
        self.last.borrow().clone()
    }
}
