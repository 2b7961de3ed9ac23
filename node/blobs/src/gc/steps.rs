//! Splits long-running metadata changes into short steps, with pauses that leave the Raft log to clients.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use trow_raft_consensus::{Metadata, ProposeError, Unconfirmed};
use trow_raft_state::{StateError, View};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Outcome, Rejection, TagPatterns};

use crate::store::blocking;

/// The time that a read waits for a quorum.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a step, as a multiple of the step's duration, and its upper limit.
const PAUSE: (u32, Duration) = (4, Duration::from_millis(500));
/// The bounds on the time limit for one request. The CLI then sends another.
const REQUEST_TIME_LIMIT: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(40));

/// An error that interrupted the operation. The operation can be retried.
#[derive(Debug, thiserror::Error)]
pub enum GcError {
    /// There is no quorum.
    #[error(transparent)]
    Unconfirmed(#[from] Unconfirmed),
    /// The metadata store cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// A step may or may not have been committed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The cluster is below the feature level at which it tracks all layers in use.
    #[error(
        "garbage collection is paused until the upgrade is finished, because layers with `urls` would look unused; {0}"
    )]
    Paused(ProposeError),
    /// A command was rejected because of a concurrent change.
    #[error(transparent)]
    Rejected(#[from] Rejection),
}

/// Executes the steps of one operation.
pub struct StepRunner {
    /// The cluster's metadata.
    pub metadata: Metadata,
    actor: String,
    /// The start of the request, and its deadline, which is counted from the first step.
    end: Option<(Instant, OnceLock<Instant>)>,
}

impl StepRunner {
    /// Creates a runner without a time limit, for a background task.
    pub fn for_system(metadata: &Metadata) -> StepRunner {
        StepRunner { metadata: metadata.clone(), actor: SYSTEM.to_owned(), end: None }
    }

    /// Creates a time-limited runner for one request by `actor`.
    pub fn for_request(metadata: &Metadata, actor: &str) -> StepRunner {
        StepRunner {
            metadata: metadata.clone(),
            actor: actor.to_owned(),
            end: Some((Instant::now(), OnceLock::new())),
        }
    }

    /// Returns whether the time limit has expired, leaving the remaining work to the next request.
    pub fn is_time_up(&self) -> bool {
        self.end.as_ref().is_some_and(|(began, end)| {
            *end.get_or_init(|| Instant::now() + time_limit(began.elapsed())) <= Instant::now()
        })
    }

    /// Performs a linearizable read of the metadata on a blocking thread.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&View) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, GcError> {
        let view = self.metadata.read(READ_TIMEOUT).await?;
        Ok(blocking(move || read(&view)).await?)
    }

    /// Commits a command, then pauses. Returns the command's log index.
    pub async fn commit(&self, command: Command) -> Result<u64, GcError> {
        self.commit_with_immutable_tags(command, TagPatterns::default()).await
    }

    /// Like [`StepRunner::commit`], but the command is rejected if it would move or delete a `fixed` tag.
    pub async fn commit_with_immutable_tags(
        &self,
        command: Command,
        fixed: TagPatterns,
    ) -> Result<u64, GcError> {
        let began = Instant::now();
        let applied = self.metadata.propose_with_immutable_tags(&self.actor, command, fixed).await?;
        if let Outcome::Rejected(rejection) = applied.outcome {
            return Err(rejection.into());
        }
        sleep((began.elapsed() * PAUSE.0).min(PAUSE.1)).await;
        Ok(applied.index)
    }
}

/// Returns the time limit for a request that took `planning` to reach its first step. Every request plans all the
/// remaining work, so with a fixed limit the total planning time would be quadratic.
fn time_limit(planning: Duration) -> Duration {
    (planning * 10).clamp(REQUEST_TIME_LIMIT.0, REQUEST_TIME_LIMIT.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_plans_longer_also_works_longer() {
        let limits = [0, 2, 60].map(|planning| time_limit(Duration::from_secs(planning)).as_secs());
        assert_eq!(limits, [5, 20, 40]);
    }
}
