//! Makes a pushed blob durable: a write quorum stores it, and then the cluster commits it.
//!
//! An upload's coordinator and its replicas already form a write quorum. Other members are involved only if one
//! of them failed (`replicator`).
//!
//! A commit needs evidence from W members, each in its store's current generation. This applies even to a blob
//! that the metadata already lists, because the new replicas may be the only ones left.

mod evidence;
mod local;
mod replicator;

use std::fmt::Display;
use std::time::{Duration, Instant};

use backon::{BackoffBuilder as _, ExponentialBuilder};
use tracing::{debug, warn};
use trow_api_oci::UploadError;
use trow_raft_consensus::ProposeError;
use trow_raft_types::{Applied, Command, Digest, Outcome, Rejection, RepoName};

use super::ClusterState;
use crate::failpoint::{self, Point};
use crate::peers::wire::StoredBlob;
pub use local::LocalReplicas;
pub use replicator::QuorumReplicator;
use replicator::RequiredReplicas;

/// The delays between commit attempts, after which the client is told to retry. The evidence of a member that has
/// just started counts only once its new generation is committed, which takes several entries.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(50))
    .with_max_delay(Duration::from_secs(1))
    .with_max_times(15);
/// The time after which no further attempt starts.
const RETRY_DEADLINE: Duration = Duration::from_secs(15);

/// Commits the blob to `repo` with the evidence in `finished`, replicating it to more members if necessary.
/// Stale evidence is collected again while members are reachable.
pub async fn commit(
    cluster_state: &ClusterState,
    replicator: &QuorumReplicator,
    repo: &RepoName,
    digest: &Digest,
    finished: StoredBlob,
    actor: &str,
) -> Result<Applied, UploadError> {
    let StoredBlob { size, mut evidence } = finished;
    let mut refused = None;
    let begun = Instant::now();
    let mut missing = None;
    for delay in [None].into_iter().chain(BACKOFF.build().map(Some)) {
        if let Some(delay) = delay {
            if begun.elapsed() > RETRY_DEADLINE {
                break;
            }
            tokio::time::sleep(delay).await;
            evidence = replicator.collect_evidence(digest).await?;
        }
        if let Err(error) = replicator.reach_quorum(digest, &mut evidence, refused).await {
            debug!(%digest, %error, "blob has too few replicas so far");
            missing = Some(error);
            continue;
        }
        let command =
            Command::CommitBlob { repo: repo.clone(), digest: *digest, size, evidence: evidence.clone() };
        failpoint::reached(Point::BeforeCommit).await;
        let applied = match cluster_state.propose(actor, command).await {
            Ok(applied) => applied,
            Err(ProposeError::Unknown(why)) => return Err(UploadError::OutcomeUnknown(why)),
            Err(error) => return Err(UploadError::Unavailable(error.to_string())),
        };
        match &applied.outcome {
            Outcome::Done => {
                failpoint::reached(Point::AfterCommit).await;
                return Ok(applied);
            }
            Outcome::Rejected(Rejection::StaleEvidence { needed: more }) => {
                debug!(%digest, ?evidence, needed = more, "replica confirmations are stale, retrying");
                refused = Some(RequiredReplicas { count: *more as usize, index: applied.index });
            }
            Outcome::Rejected(rejection) => {
                warn!(%digest, %repo, %rejection, "commit of uploaded blob rejected");
                return Ok(applied);
            }
        }
    }
    Err(missing.unwrap_or_else(|| {
        let why = "the replica confirmations expired on every attempt: try again";
        UploadError::Unavailable(why.to_owned())
    }))
}

/// Returns a successful commit if the blob is already in `repo`. This serves a client that retries its final
/// request after the response was lost and the upload has ended.
pub async fn already_committed(
    cluster_state: &ClusterState,
    repo: &RepoName,
    digest: &Digest,
) -> Result<Option<Applied>, UploadError> {
    let view = cluster_state.confirmed().await.map_err(unavailable)?;
    let link = view.link(repo, digest).map_err(unavailable)?;
    let blob = view.blob(digest).map_err(unavailable)?;
    let index = view.applied().map_err(unavailable)?;
    let there = link.is_some() && blob.is_some_and(|blob| !blob.lost);
    Ok(there.then_some(Applied { index, outcome: Outcome::Done }))
}

fn unavailable(error: impl Display) -> UploadError {
    UploadError::Unavailable(error.to_string())
}
