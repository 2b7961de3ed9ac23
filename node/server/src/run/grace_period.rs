//! Divides a Pod's termination grace period between waiting and stopping.

use std::time::Duration;

use tokio::time::Instant;

/// The part of the period that is not spent waiting: the `preStop` hook, an ordinary stop and a margin.
const STOPPING: Duration = Duration::from_secs(60);
/// The part of the period that has passed at the signal, and a margin.
const HOOK_AND_MARGIN: Duration = Duration::from_secs(15);
/// The shortest wait, which is enough to find that there is nothing to wait for.
const WAIT_MIN: Duration = Duration::from_secs(5);
/// The shortest valid `server.shutdown_timeout`.
const STOP_MIN: Duration = Duration::from_secs(15);

/// The deadlines of a Pod that has received SIGTERM.
#[derive(Clone, Copy)]
pub(super) struct Deadlines {
    /// The end of the wait for the quorum or for a drain.
    pub wait: Instant,
    exit: Instant,
}

impl Deadlines {
    pub(super) fn after(signal: Instant, grace_period: Duration) -> Deadlines {
        Deadlines {
            wait: signal + grace_period.saturating_sub(STOPPING).max(WAIT_MIN),
            exit: signal + grace_period.saturating_sub(HOOK_AND_MARGIN),
        }
    }

    /// Shortens the shutdown timeout, so that the node writes its checkpoint before it is killed.
    pub(super) fn limit(self, shutdown_timeout: Duration, now: Instant) -> Duration {
        shutdown_timeout.min(self.exit.saturating_duration_since(now).max(STOP_MIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_and_stopping_fit_into_the_grace_period() {
        let (signal, seconds) = (Instant::now(), Duration::from_secs);
        let deadlines = Deadlines::after(signal, seconds(600));
        assert_eq!(deadlines.wait - signal, seconds(540));
        assert_eq!([30, 600].map(|limit| deadlines.limit(seconds(limit), signal)), [30, 585].map(seconds));
        assert_eq!(deadlines.limit(seconds(600), deadlines.wait), seconds(45));
    }
}
