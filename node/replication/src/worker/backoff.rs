//! Exponential backoff while a remote or the cluster is failing.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::CopyError;

pub(super) const DELAY_MAX: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Backoff {
    failures: u32,
    /// The last error, and the time until which nothing is started.
    last: Option<(String, Instant)>,
}

/// Returns the delay after `failures` earlier failures: one second, doubled each time.
pub(super) fn delay(failures: u32, max: Duration) -> Duration {
    Duration::from_secs(1 << failures.min(20)).min(max)
}

impl Backoff {
    pub(super) fn record(&mut self, result: Result<(), CopyError>, max: Duration) {
        match result {
            // Tasks that ran concurrently with the failed one say nothing new.
            _ if !self.is_over() => {}
            Ok(()) => *self = Backoff::default(),
            Err(error) => {
                let requested =
                    if let CopyError::Outage(_, requested) = error { requested } else { Duration::ZERO };
                let until = Instant::now() + delay(self.failures, max).max(requested);
                *self = Backoff {
                    failures: self.failures.saturating_add(1),
                    last: Some((error.to_string(), until)),
                };
            }
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.last.as_ref().is_none_or(|(_, until)| *until <= Instant::now())
    }

    pub(super) fn problem(&self) -> Option<&str> {
        self.last.as_ref().map(|(why, _)| why.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_failures_count_once_and_a_requested_delay_is_respected() {
        let (mut backoff, began) = (Backoff::default(), Instant::now());
        for _ in 0..16 {
            backoff.record(Err(CopyError::Outage("429".into(), Duration::from_secs(900))), DELAY_MAX);
        }
        backoff.record(Ok(()), DELAY_MAX);
        assert_eq!((backoff.failures, backoff.problem()), (1, Some("429")));
        assert!(backoff.last.unwrap().1 >= began + Duration::from_secs(900));
        assert_eq!([0, 3, 99].map(|failures| delay(failures, DELAY_MAX).as_secs()), [1, 8, 300]);
    }
}
