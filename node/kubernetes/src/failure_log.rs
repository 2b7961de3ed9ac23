//! Deduplicated logging for the failures of a retrying task.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// The interval at which the same failure is logged again.
const REPEAT: Duration = Duration::from_secs(600);

/// Logs a failure when its cause changes, and periodically while it persists.
#[derive(Default)]
pub(crate) struct FailureLog {
    last: Option<(String, Instant)>,
}

impl FailureLog {
    /// Records the result of the operation `what`, such as "read the StatefulSet".
    pub(crate) fn record<T>(&mut self, what: &str, result: &Result<T, impl Display>) {
        let Err(error) = result else {
            if self.last.take().is_some() {
                tracing::info!(task = what, "Kubernetes operation recovered");
            }
            return;
        };
        let why = error.to_string();
        if self.last.as_ref().is_some_and(|(last, at)| *last == why && at.elapsed() < REPEAT) {
            return;
        }
        tracing::warn!(task = what, cause = why, "Kubernetes operation failed, will retry");
        self.last = Some((why, Instant::now()));
    }
}
