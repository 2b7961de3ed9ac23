//! Replaces `tokio::time` in tests: simulated time on a simulation's thread, and Tokio's time elsewhere.

use std::ops::Add;
use std::pin::pin;
use std::sync::LazyLock;
use std::time::Duration;

use futures::future::{Either, select};

use super::scheduler;

/// The origin of Tokio's time.
static START: LazyLock<tokio::time::Instant> = LazyLock::new(tokio::time::Instant::now);

/// A point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(Duration);

impl Instant {
    /// Returns the current time.
    pub fn now() -> Instant {
        Instant(if scheduler::is_running() { scheduler::now() } else { START.elapsed() })
    }

    /// Returns the time since this instant.
    pub fn elapsed(self) -> Duration {
        Instant::now().0.saturating_sub(self.0)
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    fn add(self, time: Duration) -> Instant {
        Instant(self.0 + time)
    }
}

/// The timeout elapsed.
#[derive(Debug)]
pub struct Elapsed;

/// Sleeps until `at`.
pub async fn sleep_until(at: Instant) {
    match scheduler::is_running() {
        true => scheduler::wait_until(at.0).await,
        false => tokio::time::sleep_until(*START + at.0).await,
    }
}

/// Sleeps for `time`.
pub async fn sleep(time: Duration) {
    sleep_until(Instant::now() + time).await;
}

/// Awaits `future` until the deadline `at`.
pub async fn timeout_at<T>(at: Instant, future: impl Future<Output = T>) -> Result<T, Elapsed> {
    match select(pin!(future), pin!(sleep_until(at))).await {
        Either::Left((value, _)) => Ok(value),
        Either::Right(_) => Err(Elapsed),
    }
}

/// Awaits `future` for at most `time`.
pub async fn timeout<T>(time: Duration, future: impl Future<Output = T>) -> Result<T, Elapsed> {
    timeout_at(Instant::now() + time, future).await
}
