//! Tracks the activity of a connection, and decides when to close an idle or stalled one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::framing::Position;
use super::limits::Limits;

/// The maximum number of requests that a client may cancel before their response starts. Each response
/// offsets one. HTTP/2 limits only open streams, so without this limit a client could start any number of
/// requests by cancelling them.
const CANCELLED_MAX: usize = 500;

/// Shared by the stream, the requests and the timers of one connection.
#[derive(Clone)]
pub(super) struct Activity(Arc<Inner>);

struct Inner {
    state: Mutex<State>,
    http2: AtomicBool,
    flooded: Notify,
}

#[derive(Debug)]
struct State {
    position: Position,
    /// The time when the current request head started.
    head_since: Option<Instant>,
    /// The number of requests whose response is not complete.
    in_flight: usize,
    /// The number of in-flight requests whose response has started.
    responding: usize,
    /// Cancelled requests minus responses started.
    cancelled: usize,
    /// Whether at least one complete request head was read.
    served: bool,
    /// When bytes were last read or written, or a request ended.
    progress: Instant,
}

/// The action to take on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Nothing,
    /// The connection is idle: close it gracefully.
    Finish,
    /// The client has stalled: close the connection immediately.
    Abort,
}

impl Activity {
    pub(super) fn new() -> Self {
        let state = State {
            position: Position::Between,
            head_since: None,
            in_flight: 0,
            responding: 0,
            cancelled: 0,
            served: false,
            progress: Instant::now(),
        };
        let (state, http2, flooded) = (Mutex::new(state), AtomicBool::new(false), Notify::new());
        Activity(Arc::new(Inner { state, http2, flooded }))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    pub(super) fn is_http2(&self) -> bool {
        self.0.http2.load(Ordering::Relaxed)
    }

    /// Records a read that ended at `position` in the request.
    pub(super) fn read(&self, position: Position) {
        let now = Instant::now();
        if position == Position::Opaque {
            self.0.http2.store(true, Ordering::Relaxed);
        }
        let mut state = self.lock();
        if position != Position::Head {
            state.head_since = None;
        } else if state.position != Position::Head || state.head_since.is_none() {
            state.head_since = Some(now);
        }
        state.served = state.served || matches!(position, Position::Body | Position::Opaque);
        (state.position, state.progress) = (position, now);
    }

    pub(super) fn wrote(&self) {
        self.lock().progress = Instant::now();
    }

    /// Records a request, which is in flight until the guard is dropped.
    pub(super) fn begin(&self) -> RequestGuard {
        let mut state = self.lock();
        state.in_flight += 1;
        state.served = true;
        RequestGuard { activity: self.clone(), responding: false }
    }

    /// Returns when the client has cancelled too many requests.
    pub(super) async fn flooded(&self) {
        self.0.flooded.notified().await;
    }

    /// Returns whether nothing was read or written for the stall timeout.
    pub(super) fn is_stalled(&self, limits: &Limits) -> bool {
        Instant::now().saturating_duration_since(self.lock().progress) >= limits.stall_timeout
    }

    /// Returns the action to take. During shutdown, `draining` holds its start time and the required idle time.
    pub(super) fn next_action(
        &self,
        limits: &Limits,
        draining: Option<(Instant, std::time::Duration)>,
    ) -> Action {
        let (now, state) = (Instant::now(), self.lock());
        let passed = |since: Instant, limit| now.saturating_duration_since(since) >= limit;
        if state.responding > 0 {
            return if passed(state.progress, limits.stall_timeout) {
                Action::Abort
            } else {
                Action::Nothing
            };
        }
        if state.in_flight > 0 {
            // A handler is running, or is waiting for the body, which has its own timeout.
            return Action::Nothing;
        }
        if let Some(since) = state.head_since {
            return if passed(since, limits.head_timeout) { Action::Abort } else { Action::Nothing };
        }
        if let Some((since, quiet)) = draining {
            let over = passed(state.progress.max(since), quiet);
            return if over { Action::Finish } else { Action::Nothing };
        }
        let patience = if state.served { limits.idle_timeout } else { limits.head_timeout };
        if passed(state.progress, patience) { Action::Finish } else { Action::Nothing }
    }
}

/// Counts a request as in flight until dropped.
pub(super) struct RequestGuard {
    activity: Activity,
    responding: bool,
}

impl RequestGuard {
    /// Records that the response has started.
    pub(super) fn start_response(&mut self) {
        if !self.responding {
            self.responding = true;
            let mut state = self.activity.lock();
            state.responding += 1;
            state.cancelled = state.cancelled.saturating_sub(1);
            state.progress = Instant::now();
        }
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let mut state = self.activity.lock();
        state.in_flight -= 1;
        state.responding -= usize::from(self.responding);
        state.progress = Instant::now();
        if !self.responding {
            state.cancelled += 1;
            if state.cancelled > CANCELLED_MAX {
                self.activity.0.flooded.notify_one();
            }
        }
    }
}
