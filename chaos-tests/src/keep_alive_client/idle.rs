//! Measures how long a connection may have looked idle to the server.
//!
//! On a busy machine, a request can be written a second after it was queued, and a response can be read a second after
//! it arrived. The clock therefore measures between writes to the socket.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The times of a connection's writes. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct IdleClock(Arc<Mutex<Writes>>);

#[derive(Debug)]
struct Writes {
    last: Instant,
    /// The pause before the first write of the current request, once that has happened.
    pause: Option<Duration>,
}

impl IdleClock {
    /// A clock for a connection that was opened at `connected`.
    pub(super) fn since(connected: Instant) -> Self {
        IdleClock(Arc::new(Mutex::new(Writes { last: connected, pause: None })))
    }

    /// Marks the next write as the start of a request.
    pub(super) fn begin_request(&self) {
        self.lock().pause = None;
    }

    pub(super) fn record_write(&self, now: Instant) {
        let pause = Some(self.before_request(now));
        *self.lock() = Writes { last: now, pause };
    }

    /// How long nothing was written before the current request, or until `now` if it has not been written.
    pub(super) fn before_request(&self, now: Instant) -> Duration {
        let writes = self.lock();
        writes.pause.unwrap_or(now - writes.last)
    }

    fn lock(&self) -> MutexGuard<'_, Writes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pause_before_the_first_write_of_the_current_request_counts() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let clock = IdleClock::since(start);
        assert_eq!(clock.before_request(at(2)).as_secs(), 2, "before the request is written");

        clock.record_write(at(3));
        clock.record_write(at(10));
        assert_eq!(clock.before_request(at(20)).as_secs(), 3, "after a slow body and a slow response");

        clock.begin_request();
        clock.record_write(at(11));
        assert_eq!(clock.before_request(at(30)).as_secs(), 1, "for the next request");
    }
}
