//! Rate-limited logging of the reason why a node is not a member yet.

use std::time::{Duration, Instant};

use crate::peers::discovery::HelloFailure;

/// The interval at which an unchanged reason is logged again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// The last reason logged, and its time.
#[derive(Default)]
pub(super) struct WaitLog {
    last: Option<(String, Instant)>,
}

impl WaitLog {
    /// Logs a reason that is likely to be transient.
    pub(super) fn waiting(&mut self, why: &str, failures: &[HelloFailure]) {
        // Waiting does not fix a wrong cluster directory.
        let needs_help = failures.iter().any(|failure| failure.other_directory);
        self.log(why, failures, needs_help);
    }

    /// Logs a reason that requires an operator.
    pub(super) fn needs_operator(&mut self, why: &str, failures: &[HelloFailure]) {
        self.log(why, failures, true);
    }

    fn log(&mut self, why: &str, failures: &[HelloFailure], needs_help: bool) {
        let is_new = self.last.as_ref().is_none_or(|(text, _)| text != why);
        if !is_new && self.last.as_ref().is_some_and(|(_, at)| at.elapsed() < REPEAT_INTERVAL) {
            return;
        }
        let unanswered: Vec<&str> = failures.iter().map(|failure| failure.why.as_str()).collect();
        match (is_new, needs_help) {
            (true, false) => {
                tracing::info!(waiting_for = why, ?unanswered, "waiting to join a cluster");
            }
            (true, true) => {
                tracing::warn!(waiting_for = why, ?unanswered, "waiting to join a cluster");
            }
            (false, _) => {
                tracing::warn!(waiting_for = why, ?unanswered, "still waiting to join a cluster");
            }
        }
        self.last = Some((why.to_owned(), Instant::now()));
    }
}
