//! What clients are told when the metadata or the storage of blobs refuses or fails.

use http::HeaderValue;
use serde_json::json;
use trow_raft::{Applied, Digest, Outcome, ProposeError, Refusal, StateError};

use crate::http::error::{Error, Problem};
use crate::http::headers::LOG_ID;
use crate::registry::storage::{ReadBlobError, UploadError};

/// What a client reads when a change may have taken effect or not.
const OUTCOME_UNKNOWN: &str = "the outcome is unknown: it may still take effect; look, then try again";

/// The index of the entry that made the change, or why the change was refused.
pub(super) fn outcome(applied: Applied) -> Result<u64, Error> {
    match applied.outcome {
        Outcome::Done => Ok(applied.index),
        Outcome::Refused(refusal) => {
            Err(Error::from(refusal).header(LOG_ID, HeaderValue::from(applied.index)))
        }
    }
}

/// 404: the manifest names blobs or manifests that the repository does not have.
pub(super) fn missing(digests: &[Digest]) -> Error {
    // Programs need to know the error, people need a few digests.
    let shown: Vec<_> = digests.iter().take(50).collect();
    Error::new(
        Problem::ManifestBlobUnknown,
        "the manifest names what the repository does not have; push it first",
    )
    .detail(json!({ "missing": shown, "count": digests.len() }))
}

impl From<StateError> for Error {
    fn from(error: StateError) -> Self {
        Error::internal(&error)
    }
}

impl From<ProposeError> for Error {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NoLeader => Error::new(
                Problem::Unavailable,
                "the cluster has no leader now; nothing was changed, try again",
            ),
            ProposeError::Unknown(why) => {
                tracing::warn!(%why, "a change may or may not take effect, and the client was told to try again; nothing to do unless it repeats, then see `trow cluster status`");
                Error::new(Problem::Unavailable, OUTCOME_UNKNOWN)
            }
            ProposeError::TooLarge(bytes) => {
                Error::new(Problem::ManifestTooLarge, "the manifest is too large with its references")
                    .detail(json!({ "bytes": bytes }))
            }
            ProposeError::Busy => {
                Error::new(Problem::Unavailable, "too many changes at once; nothing was changed, try again")
            }
            error @ ProposeError::Level { .. } => {
                Error::new(Problem::Unavailable, format!("the cluster cannot take this change yet: {error}"))
            }
            error @ ProposeError::Refused(_) => {
                let why = error.to_string();
                tracing::warn!(%why, "a change was refused and the client told to try again; nothing to do unless it repeats, then see `trow cluster status`");
                Error::new(Problem::Unavailable, "the cluster cannot take this change now; try again")
            }
        }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::BlobsUnknown { digests } | Refusal::ManifestsUnknown { digests } => missing(&digests),
            Refusal::NotFound => Error::new(Problem::ManifestUnknown, "not in the repository"),
            Refusal::InUse => Error::new(
                Problem::InUse,
                "a manifest of the repository uses the blob; delete the manifest first",
            ),
            Refusal::ConditionFailed { current } => {
                Error::new(Problem::ConditionFailed, "the tag is not where the condition says")
                    .detail(json!({ "current": current }))
            }
            Refusal::SizeDiffers { known } => {
                Error::new(Problem::SizeInvalid, "the blob is known with another size")
                    .detail(json!({ "known": known }))
            }
            Refusal::Restoring => Error::new(Problem::Unavailable, refusal.to_string()),
            // The other refusals are about the cluster, and a client can only try again.
            other => {
                tracing::warn!(refusal = %other, "the state refused a change and the client was told to try again; nothing to do unless it repeats");
                Error::new(Problem::Unavailable, "the change was refused now; try again")
            }
        }
    }
}

impl From<UploadError> for Error {
    fn from(error: UploadError) -> Self {
        match error {
            UploadError::Unknown => crate::http::upload_token::unknown(),
            UploadError::OutOfOrder { have, .. } => {
                Error::new(Problem::UploadOutOfOrder, "the chunk does not begin where the upload ends")
                    .detail(json!({ "have": have }))
            }
            UploadError::DigestMismatch => {
                Error::new(Problem::DigestInvalid, "the uploaded bytes do not have the digest")
            }
            UploadError::NoSpace => Error::new(
                Problem::NoSpace,
                "the disk is full or out of inodes; free space or add a node, then push again",
            ),
            UploadError::TooMany => {
                Error::new(Problem::TooManyRequests, "too many uploads at once; finish or cancel some")
            }
            UploadError::Unavailable(why) => {
                tracing::warn!(%why, "an upload was refused because too few nodes can be reached; see who is down with `trow cluster status`");
                Error::new(
                    Problem::Unavailable,
                    "too few nodes can be reached to make this durable; try again",
                )
            }
            UploadError::OutcomeUnknown(why) => {
                tracing::warn!(%why, "an upload may or may not be stored, and the client was told to try again; nothing to do unless it repeats, then see `trow cluster status`");
                Error::new(Problem::Unavailable, OUTCOME_UNKNOWN)
            }
            UploadError::ClientGone(cause) => Error::broken_body(&cause),
            UploadError::Failed(_) => Error::internal(&error),
        }
    }
}

impl From<ReadBlobError> for Error {
    fn from(error: ReadBlobError) -> Self {
        match error {
            ReadBlobError::NotHere => {
                Error::new(Problem::Unavailable, "no node that holds the blob can be reached now; try again")
            }
            ReadBlobError::Failed(_) => Error::internal(&error),
        }
    }
}
