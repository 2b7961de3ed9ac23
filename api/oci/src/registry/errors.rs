//! Converts rejections and errors from the metadata store and blob storage into client errors.

use http::HeaderValue;
use serde_json::json;
use trow_api_spec::{Error, Problem};
use trow_raft_consensus::ProposeError;
use trow_raft_types::{Applied, Digest, Outcome, Rejection};

use crate::http::headers::LOG_ID;
use crate::registry::storage::{ReadBlobError, UploadError};

/// The error message for a change that may or may not have taken effect.
const OUTCOME_UNKNOWN: &str =
    "the outcome is unknown and the change may still take effect; check before you try again";

/// Returns the index of the applied entry, or an error if the change was rejected.
pub(super) fn outcome(applied: Applied) -> Result<u64, Error> {
    match applied.outcome {
        Outcome::Done => Ok(applied.index),
        Outcome::Rejected(rejection) => {
            Err(from_rejection(rejection).header(LOG_ID, HeaderValue::from(applied.index)))
        }
    }
}

/// Returns the 404 error for a manifest that references blobs or manifests missing from the repository.
pub(super) fn missing(digests: &[Digest]) -> Error {
    // Programs only need the error code, and a few digests are enough for people.
    let shown: Vec<_> = digests.iter().take(50).collect();
    Error::new(
        Problem::ManifestBlobUnknown,
        "the manifest refers to content that is not in the repository; push that first",
    )
    .detail(json!({ "missing": shown, "count": digests.len() }))
}

/// Converts a failed proposal into an error response.
pub(super) fn from_propose_error(error: ProposeError) -> Error {
    match error {
        ProposeError::NoLeader => {
            Error::new(Problem::Unavailable, "the cluster has no leader and nothing was changed; try again")
        }
        ProposeError::Unknown(why) => {
            tracing::warn!(%why, "write outcome unknown, client asked to retry");
            Error::new(Problem::Unavailable, OUTCOME_UNKNOWN)
        }
        ProposeError::TooLarge(bytes) => {
            Error::new(Problem::ManifestTooLarge, "the manifest and its references are too large")
                .detail(json!({ "bytes": bytes }))
        }
        ProposeError::Busy => {
            Error::new(Problem::Unavailable, "too many concurrent writes and nothing was changed; try again")
        }
        error @ ProposeError::Level { .. } => {
            Error::new(Problem::Unavailable, format!("the cluster does not support this change yet: {error}"))
        }
        error @ ProposeError::Rejected(_) => {
            let why = error.to_string();
            tracing::warn!(%why, "write rejected, client asked to retry");
            Error::new(Problem::Unavailable, "the cluster cannot accept this change now; try again")
        }
    }
}

/// Converts the state machine's rejection of a command into an error response.
pub(crate) fn from_rejection(rejection: Rejection) -> Error {
    match rejection {
        Rejection::BlobsUnknown { digests } | Rejection::ManifestsUnknown { digests } => missing(&digests),
        Rejection::NotFound => Error::new(Problem::ManifestUnknown, "not found in the repository"),
        Rejection::InUse => Error::new(
            Problem::InUse,
            "the blob is referenced by a manifest in the repository; delete the manifest first",
        ),
        Rejection::ConditionFailed { current } => {
            Error::new(Problem::ConditionFailed, "the tag does not match the precondition")
                .detail(json!({ "current": current }))
        }
        Rejection::SizeDiffers { known } => {
            Error::new(Problem::SizeInvalid, "the blob already exists with a different size")
                .detail(json!({ "known": known }))
        }
        Rejection::Secondary { .. } => Error::new(Problem::Unsupported, rejection.to_string()),
        Rejection::Restoring => Error::new(Problem::Unavailable, rejection.to_string()),
        // The remaining rejections concern the cluster, so the client can only retry.
        other => {
            tracing::warn!(rejection = %other, "write rejected by the metadata store, client asked to retry");
            Error::new(Problem::Unavailable, "the change was rejected; try again")
        }
    }
}

impl From<UploadError> for Error {
    fn from(error: UploadError) -> Self {
        match error {
            UploadError::Unknown => trow_api_spec::upload_token::unknown(),
            UploadError::OutOfOrder { have, .. } => {
                Error::new(Problem::UploadOutOfOrder, "the chunk does not start at the current upload offset")
                    .detail(json!({ "have": have }))
            }
            UploadError::DigestMismatch => {
                Error::new(Problem::DigestInvalid, "the uploaded content does not match the digest")
            }
            UploadError::NoSpace => Error::new(
                Problem::NoSpace,
                "the disk is full or out of inodes; free space or add a node, then push again",
            ),
            UploadError::TooMany => Error::new(
                Problem::TooManyRequests,
                "upload limit reached (uploads.max_sessions or uploads.max_bytes); finish or cancel some uploads",
            ),
            UploadError::TooLarge { limit } => Error::new(
                Problem::BlobTooLarge,
                "the blob is larger than uploads.max_bytes; raise that setting on every node, or split the layer",
            )
            .detail(json!({ "limit": limit })),
            UploadError::Unavailable(why) => {
                tracing::warn!(%why, "upload rejected, too few nodes reachable");
                Error::new(
                    Problem::Unavailable,
                    "too few nodes are reachable to store this durably; try again",
                )
            }
            UploadError::OutcomeUnknown(why) => {
                tracing::warn!(%why, "upload outcome unknown, client asked to retry");
                Error::new(Problem::Unavailable, OUTCOME_UNKNOWN)
            }
            UploadError::ClientGone(cause) => Error::interrupted_body(&cause),
            UploadError::Failed(_) => Error::internal(&error),
        }
    }
}

impl From<ReadBlobError> for Error {
    fn from(error: ReadBlobError) -> Self {
        match error {
            ReadBlobError::NotHere => {
                Error::new(Problem::Unavailable, "no replica of the blob is reachable; try again")
            }
            ReadBlobError::Failed(_) => Error::internal(&error),
        }
    }
}
