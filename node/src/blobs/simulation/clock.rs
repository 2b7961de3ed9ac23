//! Stands for `tokio::time` in tests: simulated time on the thread of a simulation, and Tokio's everywhere else.

use std::ops::Add;
use std::pin::pin;
use std::sync::LazyLock;
use std::time::Duration;

use futures::future::{Either, select};

use super::scheduler;

/// From when on Tokio's time is counted.
static START: LazyLock<tokio::time::Instant> = LazyLock::new(tokio::time::Instant::now);

/// A point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(Duration);

impl Instant {
    /// This moment.
    pub fn now() -> Instant {
        Instant(if scheduler::is_running() { scheduler::now() } else { START.elapsed() })
    }

    /// The time since then.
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

/// The time was up first.
#[derive(Debug)]
pub struct Elapsed;

/// Waits until then.
pub async fn sleep_until(at: Instant) {
    match scheduler::is_running() {
        true => scheduler::wait_until(at.0).await,
        false => tokio::time::sleep_until(*START + at.0).await,
    }
}

/// Waits so long.
pub async fn sleep(time: Duration) {
    sleep_until(Instant::now() + time).await;
}

/// Waits for `future`, at most until then.
pub async fn timeout_at<T>(at: Instant, future: impl Future<Output = T>) -> Result<T, Elapsed> {
    match select(pin!(future), pin!(sleep_until(at))).await {
        Either::Left((value, _)) => Ok(value),
        Either::Right(_) => Err(Elapsed),
    }
}

/// Waits for `future`, at most so long.
pub async fn timeout<T>(time: Duration, future: impl Future<Output = T>) -> Result<T, Elapsed> {
    timeout_at(Instant::now() + time, future).await
}
