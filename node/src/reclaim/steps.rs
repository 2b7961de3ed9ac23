//! Long work on the state in short steps, between which clients have the log to themselves.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use trow_raft_consensus::{Metadata, ProposeError, Unconfirmed};
use trow_raft_state::{StateError, View};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Outcome, Rejection, TagPatterns};

use crate::blobs::store::blocking;

/// How long a read waits for a quorum.
const CONFIRM: Duration = Duration::from_secs(5);
/// After a step it rests so many times as long as that took, up to a limit.
const REST: (u32, Duration) = (4, Duration::from_millis(500));
/// How long one request works. The command line then asks again.
const REQUEST: Duration = Duration::from_secs(5);

/// Why the work did not get to its end. It can be begun again.
#[derive(Debug, thiserror::Error)]
pub enum ReclaimError {
    /// There is no quorum.
    #[error(transparent)]
    Unconfirmed(#[from] Unconfirmed),
    /// The state cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// A step may or may not have been taken.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The cluster is below the feature level at which it knows all layers that are in use.
    #[error(
        "garbage collection is paused until the upgrade is finished, because layers with `urls` would look unused; {0}"
    )]
    Paused(ProposeError),
    /// Something changed meanwhile.
    #[error(transparent)]
    Refused(#[from] Rejection),
}

/// Takes the steps of one piece of work.
pub struct Steps {
    /// What the cluster agrees on.
    pub metadata: Metadata,
    actor: String,
    /// Counted from the first step, since finding out what to do may take long.
    end: Option<OnceLock<Instant>>,
}

impl Steps {
    /// For what a node does by itself, however long it takes.
    pub fn by_system(metadata: &Metadata) -> Steps {
        Steps { metadata: metadata.clone(), actor: SYSTEM.to_owned(), end: None }
    }

    /// For one request of `actor`.
    pub fn of_request(metadata: &Metadata, actor: &str) -> Steps {
        Steps { metadata: metadata.clone(), actor: actor.to_owned(), end: Some(OnceLock::new()) }
    }

    /// Whether the rest is left to the next request.
    pub fn is_time_up(&self) -> bool {
        self.end.as_ref().is_some_and(|end| *end.get_or_init(|| Instant::now() + REQUEST) <= Instant::now())
    }

    /// Reads the state with all that was acknowledged so far, in a thread that may block.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&View) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, ReclaimError> {
        let view = self.metadata.read(CONFIRM).await?;
        Ok(blocking(move || read(&view)).await?)
    }

    /// Commits a command, and rests. Returns its log index.
    pub async fn take(&self, command: Command) -> Result<u64, ReclaimError> {
        self.take_keeping(command, TagPatterns::default()).await
    }

    /// As [`Steps::take`], but the command is refused if it would move or remove one of the `fixed` tags.
    pub async fn take_keeping(&self, command: Command, fixed: TagPatterns) -> Result<u64, ReclaimError> {
        let began = Instant::now();
        let applied = self.metadata.propose_with_immutable_tags(&self.actor, command, fixed).await?;
        if let Outcome::Rejected(refusal) = applied.outcome {
            return Err(refusal.into());
        }
        sleep((began.elapsed() * REST.0).min(REST.1)).await;
        Ok(applied.index)
    }
}
