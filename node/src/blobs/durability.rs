//! Makes a pushed blob durable: a write quorum of members holds it, and then the cluster commits it.
//!
//! The node that takes an upload (its *home*) and those that write the same bytes (its *mirrors*) are such a quorum
//! already. Other members are asked only if one of these failed (`missing_holders`).
//!
//! A commit needs the evidence of W members, each in the current generation of its store. That is so even for a blob
//! that the state knows: the copies just made may be the only ones left.

mod evidence;
mod local;
mod missing_holders;

use std::fmt::Display;
use std::time::{Duration, Instant};

use tracing::{debug, warn};
use trow_api_oci::UploadError;
use trow_raft_consensus::ProposeError;
use trow_raft_types::{Applied, Command, Digest, Outcome, Rejection, RepoName};

use super::AgreedState;
use crate::blobs::peers::wire::Finished;
use crate::failpoint::{self, Point};
pub use local::LocalHolder;
pub use missing_holders::MissingHolders;
use missing_holders::Needed;

/// How often evidence is gathered before the client is told to come back.
const ATTEMPTS: u32 = 16;
/// The wait before the second attempt. Each further one is twice as long, up to [`LONGEST`]. The evidence of
/// a member that has just started does not count until its new generation is agreed on, which takes some
/// commits of the log.
const PAUSE: Duration = Duration::from_millis(50);
const LONGEST: Duration = Duration::from_secs(1);
/// After this long no further attempt is begun.
const PATIENCE: Duration = Duration::from_secs(15);

/// Commits the blob into `repo`, on the evidence in `finished` and of as many further members as it takes.
/// Evidence that went stale is gathered again as long as members can be reached.
pub async fn commit(
    agreed: &AgreedState,
    missing_holders: &MissingHolders,
    repo: &RepoName,
    digest: &Digest,
    finished: Finished,
    actor: &str,
) -> Result<Applied, UploadError> {
    let Finished { size, mut evidence } = finished;
    let mut refused = None;
    let begun = Instant::now();
    let mut missing = None;
    for attempt in 0..ATTEMPTS {
        if attempt > 0 {
            if begun.elapsed() > PATIENCE {
                break;
            }
            tokio::time::sleep((PAUSE * (1 << (attempt - 1))).min(LONGEST)).await;
            evidence = missing_holders.evidence(digest).await?;
        }
        if let Err(error) = missing_holders.complete(digest, &mut evidence, refused).await {
            debug!(%digest, %error, "blob has too few replicas so far");
            missing = Some(error);
            continue;
        }
        let command =
            Command::CommitBlob { repo: repo.clone(), digest: *digest, size, evidence: evidence.clone() };
        failpoint::reached(Point::BeforeCommit).await;
        let applied = match (agreed.propose)(actor, command).await {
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
                refused = Some(Needed { holders: *more as usize, at: applied.index });
            }
            Outcome::Rejected(refusal) => {
                warn!(%digest, %repo, %refusal, "commit of uploaded blob rejected");
                return Ok(applied);
            }
        }
    }
    Err(missing.unwrap_or_else(|| {
        let why = "the replica confirmations expired on every attempt: try again";
        UploadError::Unavailable(why.to_owned())
    }))
}

/// The commit of an upload that is gone, if the blob is in `repo`: the client repeats a request whose reply
/// it did not see.
pub async fn committed_before(
    agreed: &AgreedState,
    repo: &RepoName,
    digest: &Digest,
) -> Result<Option<Applied>, UploadError> {
    let view = (agreed.confirmed)().await.map_err(unavailable)?;
    let link = view.link(repo, digest).map_err(unavailable)?;
    let blob = view.blob(digest).map_err(unavailable)?;
    let index = view.applied().map_err(unavailable)?;
    let there = link.is_some() && blob.is_some_and(|blob| !blob.lost);
    Ok(there.then_some(Applied { index, outcome: Outcome::Done }))
}

fn unavailable(error: impl Display) -> UploadError {
    UploadError::Unavailable(error.to_string())
}
