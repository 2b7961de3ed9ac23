//! Tracks the activity of a connection, and decides when to close an idle or stalled one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tokio::time::Instant;

use super::framing::Position;
use super::limits::Limits;

/// The most requests that a client may cancel before their answer begins. Each answer makes up for one. HTTP/2 limits only the
/// open streams, and a cancelled one is not open, so without this limit a client could start any number of requests.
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
    /// When the head began that is being read.
    head_since: Option<Instant>,
    /// Requests that have not been answered to the last byte.
    in_flight: usize,
    /// Those of them whose answer has begun.
    answering: usize,
    /// Requests that were cancelled, minus those that were answered.
    cancelled: usize,
    /// The head of at least one request was read to its end.
    served: bool,
    /// When bytes were last read or written, or a request ended.
    progress: Instant,
}

/// What to do with the connection now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Due {
    Nothing,
    /// It is idle: close it gracefully.
    Finish,
    /// The client has stalled: close it at once.
    Abort,
}

impl Activity {
    pub(super) fn new() -> Self {
        let state = State {
            position: Position::Between,
            head_since: None,
            in_flight: 0,
            answering: 0,
            cancelled: 0,
            served: false,
            progress: Instant::now(),
        };
        let (state, http2, flooded) = (Mutex::new(state), AtomicBool::new(false), Notify::new());
        Activity(Arc::new(Inner { state, http2, flooded }))
    }

    // Nothing panics while it holds the lock, so the content is usable even if the lock is poisoned.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_http2(&self) -> bool {
        self.0.http2.load(Ordering::Relaxed)
    }

    /// Notes that bytes were read, and where in a request the last one was.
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

    /// Notes a request, which is under way until the returned value is dropped.
    pub(super) fn begin(&self) -> RequestGuard {
        let mut state = self.lock();
        state.in_flight += 1;
        state.served = true;
        RequestGuard { activity: self.clone(), answering: false }
    }

    /// Returns when the client has cancelled too many requests.
    pub(super) async fn flooded(&self) {
        self.0.flooded.notified().await;
    }

    /// Whether nothing was read or written for as long as a body may stand still.
    pub(super) fn stands_still(&self, limits: &Limits) -> bool {
        Instant::now().saturating_duration_since(self.lock().progress) >= limits.stall
    }

    /// What to do now. `draining` is set while the listener closes: since when, and how long a connection must be quiet.
    pub(super) fn due(&self, limits: &Limits, draining: Option<(Instant, std::time::Duration)>) -> Due {
        let (now, state) = (Instant::now(), self.lock());
        let passed = |since: Instant, limit| now.saturating_duration_since(since) >= limit;
        if state.answering > 0 {
            return if passed(state.progress, limits.stall) { Due::Abort } else { Due::Nothing };
        }
        if state.in_flight > 0 {
            // A handler is at work, or waits for the body, whose time is limited elsewhere.
            return Due::Nothing;
        }
        if let Some(since) = state.head_since {
            return if passed(since, limits.head_time) { Due::Abort } else { Due::Nothing };
        }
        if let Some((since, quiet)) = draining {
            let over = passed(state.progress.max(since), quiet);
            return if over { Due::Finish } else { Due::Nothing };
        }
        let patience = if state.served { limits.idle } else { limits.head_time };
        if passed(state.progress, patience) { Due::Finish } else { Due::Nothing }
    }
}

/// Counts one request as long as it lives.
pub(super) struct RequestGuard {
    activity: Activity,
    answering: bool,
}

impl RequestGuard {
    /// Notes that the answer begins.
    pub(super) fn answer(&mut self) {
        if !self.answering {
            self.answering = true;
            let mut state = self.activity.lock();
            state.answering += 1;
            state.cancelled = state.cancelled.saturating_sub(1);
            state.progress = Instant::now();
        }
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let mut state = self.activity.lock();
        state.in_flight -= 1;
        state.answering -= usize::from(self.answering);
        state.progress = Instant::now();
        if !self.answering {
            state.cancelled += 1;
            if state.cancelled > CANCELLED_MAX {
                self.activity.0.flooded.notify_one();
            }
        }
    }
}
